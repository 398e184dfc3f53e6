//! Finds the changes of a bucket since its backup that can do harm: a thief may have added a policy
//! or a lifecycle rule.

use crate::transfer::model::{
    access::AccessGuard,
    cluster::ClusterBucket,
    inventory::SourceBucket,
    setting::{SettingEffect, SettingKind, WEBSITE},
};

/// The names of the settings that a thief may have changed in the cluster's bucket, `present`. Each
/// differs from the bucket in the `backup`, and may delete objects, give more access, or redirect a
/// website. A setting that only restricts access is not among them.
pub fn list_risky_changes(present: &ClusterBucket, backup: &SourceBucket) -> Vec<&'static str> {
    let access = present.find_access();
    let mut guard = AccessGuard::new(backup.find_access());
    let mut names = Vec::new();
    // The website comes before the policy, because the removal of both gives no access.
    let others = SettingKind::ALL.into_iter().filter(|kind| *kind != WEBSITE);
    for kind in [WEBSITE].into_iter().chain(others) {
        let now = present.find_setting(kind);
        let redirects_or_deletes = (kind == WEBSITE
            || kind.effect() == SettingEffect::DeletesObjects)
            && now.is_some()
            && now != backup.find_setting(kind);
        if redirects_or_deletes || guard.gives_access(kind, &access) {
            let is_prefixes = kind == SettingKind::PublicRead;
            names.push(if is_prefixes { "public prefixes" } else { kind.title() });
        } else {
            guard.record_change(kind, &access);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::model::{
        access::samples::{REDIRECT, SITE, build_block, build_policy},
        setting::{ACCESS_BLOCK, CORS, LIFECYCLE, POLICY},
    };

    fn build_bucket(settings: &[(SettingKind, Option<&str>)]) -> SourceBucket {
        let mut bucket = SourceBucket::default();
        for (kind, document) in settings {
            bucket.replace_setting(*kind, document.map(str::to_owned));
        }
        bucket
    }

    #[test]
    fn only_changes_that_delete_open_or_redirect_are_risky() {
        let allow = build_policy(&[("Allow", "*", "*")]);
        let deny = build_policy(&[("Deny", "*", "*")]);
        let block = build_block("BlockPublicAcls");
        for (kind, now, before, is_risky) in [
            (LIFECYCLE, Some("thief"), None, true),
            (LIFECYCLE, Some("thief"), Some("own"), true),
            (LIFECYCLE, Some("own"), Some("own"), false),
            (LIFECYCLE, None, Some("own"), false),
            (WEBSITE, Some(REDIRECT), Some(SITE), true),
            (POLICY, Some(&allow), None, true),
            (POLICY, Some(&deny), None, false),
            (POLICY, None, Some(&deny), true),
            (ACCESS_BLOCK, None, Some(&block), true),
            (CORS, Some("other"), None, false),
        ] {
            let names = list_risky_changes(
                &build_bucket(&[(kind, now)]).into(),
                &build_bucket(&[(kind, before)]),
            );
            let expected = if is_risky { vec![kind.title()] } else { Vec::new() };
            assert_eq!(names, expected, "{now:?} {before:?}");
        }
        let private = SourceBucket::default();
        let public = SourceBucket { public_prefixes: Some(Vec::new()), ..private.clone() };
        assert_eq!(list_risky_changes(&public.clone().into(), &private), ["public prefixes"]);
        assert_eq!(list_risky_changes(&private.into(), &public), [""; 0]);
    }

    #[test]
    fn removed_policy_is_risky_if_it_has_limited_a_website() {
        let policy = build_policy(&[("Allow", "*", "public/*")]);
        let backup = build_bucket(&[(POLICY, Some(&policy)), (WEBSITE, Some(SITE))]);
        assert_eq!(
            list_risky_changes(&build_bucket(&[(WEBSITE, Some(SITE))]).into(), &backup),
            ["policy"]
        );
        assert_eq!(list_risky_changes(&build_bucket(&[]).into(), &backup), [""; 0]);
    }
}
