//! Compares two states of a bucket for the differences that can do harm: more access, or other
//! lifecycle rules.
//!
//! A restore needs both directions. The backup may give access that the owner has withdrawn since.
//! And the cluster may have a policy or a lifecycle rule that a thief has added since the backup.

use serde_json::Value;

use crate::transfer::model::{
    inventory::InventoryBucket,
    parsed::{ParsedSetting, Website},
    setting::{POLICY, SettingEffect, SettingKind, WEBSITE},
    statement::{is_covered, parse_statements},
};

/// Whether the document `one` of a setting may allow something that the document `other`
/// does not. `None` means that the setting is absent. In doubt, the answer is yes.
pub fn may_allow_more(kind: SettingKind, one: Option<&str>, other: Option<&str>) -> bool {
    if one == other {
        return false;
    }
    match kind.effect() {
        SettingEffect::GivesAccess if kind == POLICY => {
            let one = parse_statements(one.unwrap_or_default());
            let other = parse_statements(other.unwrap_or_default());
            let is_deny = |statement: &Value| statement["Effect"] == "Deny";
            let adds_allow = one.iter().any(|it| !is_deny(it) && !is_covered(it, &other));
            let lacks_deny = other.iter().any(|it| is_deny(it) && !is_covered(it, &one));
            adds_allow || lacks_deny
        }
        // A website shows all objects, unless it only redirects to another host.
        SettingEffect::GivesAccess if kind == WEBSITE => {
            one.is_some() && other.is_none_or(|other| Website::parse(other).redirects_all)
        }
        SettingEffect::GivesAccess => one.is_some(),
        SettingEffect::RestrictsAccess => other.is_some(),
        SettingEffect::Harmless | SettingEffect::DeletesObjects | SettingEffect::SendsEvents => {
            false
        }
    }
}

/// Whether the public prefixes `one` publish an object that those in `other` do not. An empty list
/// publishes all objects, and `None` publishes none.
pub fn publishes_more(one: Option<&[String]>, other: Option<&[String]>) -> bool {
    match (one, other) {
        (None, _) | (_, Some([])) => false,
        (Some(_), None) | (Some([]), _) => true,
        (Some(one), Some(other)) => {
            one.iter().any(|prefix| !other.iter().any(|shorter| prefix.starts_with(shorter)))
        }
    }
}

/// The names of the settings that a thief may have changed in the cluster's bucket, `present`. Each
/// differs from the bucket in the `backup`, and may delete objects, give more access, or redirect a
/// website. A setting that only restricts access is not among them.
pub fn list_risky_changes(
    present: &InventoryBucket,
    backup: &InventoryBucket,
) -> Vec<&'static str> {
    let mut names = Vec::new();
    for kind in SettingKind::list_documents() {
        let now = present.find_setting(kind);
        let before = backup.find_setting(kind);
        let is_risky = if kind == WEBSITE || kind.effect() == SettingEffect::DeletesObjects {
            now.is_some() && now != before
        } else {
            may_allow_more(kind, now, before)
        };
        if is_risky {
            names.push(kind.title());
        }
    }
    if publishes_more(present.public_prefixes.as_deref(), backup.public_prefixes.as_deref()) {
        names.push("public prefixes");
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::model::setting::{ACCESS_BLOCK, ACL, CORS, LIFECYCLE};

    const ALLOW: Option<&str> = Some(r#"{"Statement": {"Effect": "Allow"}}"#);
    const REDIRECT: &str = "<WebsiteConfiguration><RedirectAllRequestsTo/></WebsiteConfiguration>";
    const DENY: Option<&str> = Some(r#"{"Statement": {"Effect": "Deny"}}"#);
    const BOTH: Option<&str> = Some(r#"{"Statement": [{"Effect": "Allow"}, {"Effect": "Deny"}]}"#);

    #[test]
    fn setting_allows_more_if_it_adds_an_opening_or_lacks_a_restriction() {
        for (kind, one, other, allows_more) in [
            (POLICY, ALLOW, ALLOW, false),
            (POLICY, ALLOW, None, true),
            (POLICY, None, ALLOW, false),
            (POLICY, None, DENY, true),
            (POLICY, DENY, None, false),
            (POLICY, BOTH, ALLOW, false),
            (POLICY, ALLOW, BOTH, true),
            (ACL, Some("public-read"), None, true),
            (ACL, None, Some("public-read"), false),
            (WEBSITE, Some("one"), Some("other"), false),
            (WEBSITE, Some("one"), None, true),
            (WEBSITE, None, Some("one"), false),
            (WEBSITE, Some("one"), Some(REDIRECT), true),
            (ACCESS_BLOCK, None, Some("block"), true),
            (ACCESS_BLOCK, Some("block"), None, false),
        ] {
            let row = (kind.title(), one, other);
            assert_eq!(may_allow_more(kind, one, other), allows_more, "{row:?}");
        }
    }

    #[test]
    fn only_changes_that_delete_open_or_redirect_are_risky() {
        let build_bucket = |kind, document: Option<&str>| {
            let mut bucket = InventoryBucket::default();
            bucket.replace_setting(kind, document.map(str::to_owned));
            bucket
        };
        for (kind, now, before, is_risky) in [
            (LIFECYCLE, Some("thief"), None, true),
            (LIFECYCLE, Some("thief"), Some("own"), true),
            (LIFECYCLE, Some("own"), Some("own"), false),
            (LIFECYCLE, None, Some("own"), false),
            (WEBSITE, Some("thief"), Some("own"), true),
            (POLICY, ALLOW, None, true),
            (POLICY, DENY, None, false),
            (ACCESS_BLOCK, None, Some("block"), true),
            (CORS, Some("other"), None, false),
        ] {
            let names = list_risky_changes(&build_bucket(kind, now), &build_bucket(kind, before));
            let expected = if is_risky { vec![kind.title()] } else { Vec::new() };
            assert_eq!(names, expected, "{now:?} {before:?}");
        }
        let private = InventoryBucket::default();
        let public = InventoryBucket { public_prefixes: Some(Vec::new()), ..private.clone() };
        assert_eq!(list_risky_changes(&public, &private), ["public prefixes"]);
        assert_eq!(list_risky_changes(&private, &public), [""; 0]);
    }
}
