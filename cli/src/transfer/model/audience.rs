//! Works out what the public may do in a bucket, and compares two such *audiences*.
//!
//! A restore needs this comparison to keep private objects private. Say that `passport.jpg` was
//! backed up while its bucket was private, and was deleted before the bucket became a website.
//! Restoring that object into the bucket would publish it.
//!
//! The analysis errs towards "public": for example, each condition of a policy counts as met.

use std::collections::BTreeSet;

use mews_domain::policy::BucketPolicy;
use serde_json::{Value, json};

use super::{
    parsed::{AccessBlock, Ownership, Website, parse_setting},
    setting::{ACL, POLICY, Setting, find_document},
    statement::{list_texts, list_values},
};

/// The kind of setting that gives the public access.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Way {
    /// `mews bucket public`.
    Prefix,
    Website,
    /// The bucket's ACL with this name, such as `public-read`. It lets everybody list the keys.
    Acl(String),
    /// This statement of the bucket's policy.
    Statement(Value),
}

/// One way in which the public has access to the objects with a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Opening {
    prefix: String,
    way: Way,
}

impl Opening {
    /// Puts this opening into words, for the preview of a restore.
    fn describe_access(&self) -> String {
        let objects = match &*self.prefix {
            "" => "all objects".to_owned(),
            prefix => format!("objects with the prefix {prefix}"),
        };
        match &self.way {
            Way::Prefix => format!("everybody can read {objects}"),
            Way::Website => format!("the website serves {objects}"),
            Way::Acl(name) => format!("the ACL is {name}"),
            Way::Statement(_) => format!("the policy allows everybody access to {objects}"),
        }
    }
}

/// All access to a bucket that needs no permission. The default is that of a private bucket.
#[derive(Clone, Debug, Default)]
pub struct Audience {
    openings: Vec<Opening>,
    /// The statements of the policy with `Deny`. They may limit any opening.
    denials: Vec<Value>,
    /// Whether the ACLs of the bucket and of its objects have no effect.
    pub ignores_acls: bool,
}

impl Audience {
    /// The audience of a bucket with these settings. `public_prefixes` are those of `mews bucket
    /// public`; an empty list publishes all objects.
    pub fn new(settings: &[Setting], public_prefixes: Option<&[String]>) -> Self {
        let block: AccessBlock = parse_setting(settings).unwrap_or_default();
        let ownership: Ownership = parse_setting(settings).unwrap_or_default();
        let ignores_acls = block.ignores_public_acls || ownership.disables_acls;
        let policy = find_document(settings, POLICY).unwrap_or_default();
        let policy: Value = serde_json::from_str(policy).unwrap_or_default();
        let statements = list_values(&policy["Statement"]);

        let mut openings = Vec::new();
        let mut open = |prefix: &str, way| openings.push(Opening { prefix: prefix.into(), way });
        if !ignores_acls && let Some(name) = find_document(settings, ACL) {
            open("", Way::Acl(name.to_owned()));
        }
        if !block.restricts_public_access {
            match public_prefixes {
                None => {}
                Some([]) => open("", Way::Prefix),
                Some(prefixes) => prefixes.iter().for_each(|prefix| open(prefix, Way::Prefix)),
            }
            if parse_setting::<Website>(settings).is_some_and(|site| !site.redirects_all) {
                open("", Way::Website);
            }
            for statement in statements.iter().filter(|statement| is_public(&policy, statement)) {
                for prefix in list_prefixes(statement) {
                    open(&prefix, Way::Statement(statement.clone()));
                }
            }
        }
        let denials = statements.iter().filter(|statement| statement["Effect"] == "Deny");
        Self { openings, denials: denials.cloned().collect(), ignores_acls }
    }

    /// The ways in which the public has access to the object with this key.
    fn list_openings<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Opening> {
        self.openings.iter().filter(move |opening| key.starts_with(&opening.prefix))
    }

    /// Whether the bucket's settings give the public any access to the object with this key.
    pub fn opens_key(&self, key: &str) -> bool {
        self.list_openings(key).next().is_some()
    }

    /// Whether each `Deny` of the `earlier` audience is still in force.
    pub fn keeps_denials_of(&self, earlier: &Self) -> bool {
        earlier.denials.iter().all(|denial| self.denials.contains(denial))
    }

    /// Whether the public has some access to this key that it did not have `earlier`.
    pub fn opens_beyond(&self, earlier: &Self, key: &str) -> bool {
        if !self.keeps_denials_of(earlier) {
            // The removed `Deny` may have protected this key from all earlier openings.
            return self.opens_key(key);
        }
        // A public prefix or a website has let everybody read the object, so no new opening reveals
        // more. An ACL or a policy statement may have allowed less than reading. So such an old
        // opening covers a new one only if the two are identical.
        let covers = |old: &Opening, new: &Opening| {
            matches!(old.way, Way::Prefix | Way::Website) || old.way == new.way
        };
        self.list_openings(key).any(|new| !earlier.list_openings(key).any(|old| covers(old, new)))
    }

    /// Describes the access that this audience has beyond the `present` one.
    pub fn describe_gains(&self, present: &Self) -> Vec<String> {
        // If a `Deny` goes, each opening may allow more than before.
        let loses_denial = !self.keeps_denials_of(present);
        let is_gain = |opening: &&Opening| loses_denial || !present.openings.contains(opening);
        let mut gains: BTreeSet<_> =
            self.openings.iter().filter(is_gain).map(Opening::describe_access).collect();
        if present.ignores_acls && !self.ignores_acls {
            gains.insert("the public ACLs of its objects take effect".to_owned());
        }
        gains.into_iter().collect()
    }
}

/// Whether one statement of a policy allows the public something. An `Allow` that this release
/// cannot parse counts as public.
fn is_public(policy: &Value, statement: &Value) -> bool {
    let mut alone = json!({ "Statement": [statement] });
    if let Some(version) = policy.get("Version") {
        alone["Version"] = version.clone();
    }
    let parsed = BucketPolicy::parse(&alone.to_string(), |_| true).ok();
    statement["Effect"] == "Allow" && parsed.is_none_or(|policy| policy.is_public())
}

/// The prefixes of the keys that a statement can concern: `web/` for
/// `arn:aws:s3:::photos/web/*.jpg`. A statement about the bucket itself, or with `NotResource`,
/// gives the empty prefix.
fn list_prefixes(statement: &Value) -> Vec<String> {
    let to_prefix = |resource: &String| {
        let before_wildcard = resource.split(['*', '?', '$']).next().unwrap_or_default();
        before_wildcard.split_once('/').map_or("", |(_, prefix)| prefix).to_owned()
    };
    match &list_texts(&statement["Resource"])[..] {
        [] => vec![String::new()],
        resources => resources.iter().map(to_prefix).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::model::setting::{ACCESS_BLOCK, SettingKind, WEBSITE};

    fn build_audience(prefixes: Option<&[&str]>, settings: &[(SettingKind, &str)]) -> Audience {
        let prefixes: Option<Vec<_>> =
            prefixes.map(|all| all.iter().map(|&it| it.into()).collect());
        let to_setting = |&(kind, text): &(_, &str)| Setting { kind, document: text.to_owned() };
        Audience::new(&settings.iter().map(to_setting).collect::<Vec<_>>(), prefixes.as_deref())
    }

    fn build_policy(effect: &str, principal: Value) -> String {
        let statement = json!({
            "Effect": effect, "Principal": principal,
            "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/web/*",
        });
        json!({ "Statement": statement }).to_string()
    }

    #[test]
    fn each_way_to_publish_exceeds_a_private_bucket() {
        let site = "<WebsiteConfiguration><IndexDocument><Suffix>i</Suffix></IndexDocument>\
                    </WebsiteConfiguration>";
        let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true\
                     </RestrictPublicBuckets></PublicAccessBlockConfiguration>";
        let public = build_policy("Allow", json!("*"));
        let for_key = build_policy("Allow", json!({ "AWS": "arn:aws:iam:::user/GK1" }));
        for (audience, expected) in [
            (build_audience(Some(&[]), &[]), [true, true]),
            (build_audience(Some(&["web/"]), &[]), [true, false]),
            (build_audience(None, &[(WEBSITE, site)]), [true, true]),
            (build_audience(None, &[(ACL, "public-read")]), [true, true]),
            (build_audience(None, &[(POLICY, &public)]), [true, false]),
            (build_audience(None, &[(POLICY, &for_key)]), [false, false]),
            (build_audience(Some(&[]), &[(ACCESS_BLOCK, block)]), [false, false]),
        ] {
            let private = Audience::default();
            let found = ["web/a", "passport"].map(|key| audience.opens_beyond(&private, key));
            assert_eq!(found, expected, "{audience:?}");
            assert_eq!(audience.describe_gains(&private).is_empty(), !expected[0]);
            assert!(!audience.opens_beyond(&audience, "web/a"));
        }
    }

    #[test]
    fn removed_denial_counts_as_a_publication() {
        let denial = build_policy("Deny", json!("*"));
        let guarded = build_audience(Some(&[]), &[(POLICY, &denial)]);
        let open = build_audience(Some(&[]), &[]);
        assert!(open.opens_beyond(&guarded, "web/a") && !guarded.opens_beyond(&open, "web/a"));
    }
}
