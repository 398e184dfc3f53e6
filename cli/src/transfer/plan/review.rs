//! The limits for the objects of one bucket: how public they may become, and which tags and ACLs
//! need the user's consent.

use mews_domain::bucket::readers::{Object, Readers};
use mews_store::table::object::Tags;

use crate::transfer::model::{
    access::AccessSettings, attributes::Attributes, setting::POLICY, version::VersionInfo,
};

/// The default has no limits.
#[derive(Clone, Debug, Default)]
pub struct AccessReview {
    /// The readers that the objects had in the backup. `None` if they may have any readers.
    pub(super) limit: Option<Readers>,
    /// Whether no consent could lift that limit.
    pub is_limit_final: bool,
    /// The readers of the bucket after a restore.
    pub(super) outcome: Option<Readers>,
    /// `None` if no tag decides about access, or if nobody can have changed the tags in the
    /// cluster.
    pub(super) tag_rules: Option<TagRules>,
    /// Whether objects get no ACL and no tag that gives access. The owner may have made an object
    /// private after the backup, and its deletion has left no trace of that.
    pub lacks_consent: bool,
    /// Describes the public access that the restore adds to the bucket.
    pub gains: Vec<String>,
}

/// The readers of a bucket whose policy names tags.
#[derive(Clone, Debug)]
pub(super) struct TagRules {
    of_bucket: Readers,
    /// Other settings can hide the effect of a tag until the owner removes them.
    of_policy: Readers,
}

impl TagRules {
    pub(super) fn find(settings: &AccessSettings) -> Option<Self> {
        let of_policy = settings.keep_only(POLICY).find_readers();
        of_policy.list_deciding_tags().next()?;
        Some(Self { of_bucket: settings.find_readers(), of_policy })
    }
}

fn describe_object<'a>(key: &'a str, attributes: &'a Attributes) -> Object<'a> {
    Object { key: key.as_bytes(), tags: &attributes.tags, acl: attributes.acl.unwrap_or_default() }
}

/// Whether somebody would gain access to an object with the `present` attributes by the `wanted`
/// ACL. The bucket's settings do not count, because they can only hide that gain for now.
pub fn gives_access_by_acl(wanted: &Attributes, present: &Attributes) -> bool {
    if wanted.acl == present.acl {
        return false;
    }
    let readers = Readers::default();
    let [after, before] = [wanted, present].map(|it| readers.narrow(describe_object("", it)));
    !after.list_gains(&before).is_empty()
}

impl AccessReview {
    /// Whether somebody would gain access to an object with the `present` attributes by the
    /// `wanted` tags.
    pub fn gives_access_by_tags(
        &self,
        key: &str,
        wanted: &Attributes,
        present: &Attributes,
    ) -> bool {
        let Some(TagRules { of_bucket, of_policy }) = &self.tag_rules else { return false };
        if of_policy.list_deciding_tags().all(|it| wanted.tags.get(it) == present.tags.get(it)) {
            return false;
        }
        [(of_bucket, wanted.acl.or(present.acl)), (of_policy, None)].iter().any(|(readers, acl)| {
            let object = Object { acl: acl.unwrap_or_default(), ..describe_object(key, present) };
            let after = readers.narrow(Object { tags: &wanted.tags, ..object });
            !after.list_gains(&readers.narrow(object)).is_empty()
        })
    }

    /// The `tags`, but those that the policy names are as in `others`.
    pub fn replace_deciding_tags(&self, tags: &Tags, others: &Tags) -> Tags {
        let mut tags = tags.clone();
        for name in self.tag_rules.iter().flat_map(|rules| rules.of_policy.list_deciding_tags()) {
            match others.get(name) {
                Some(value) => tags.insert(name.to_owned(), value.clone()),
                None => tags.remove(name),
            };
        }
        tags
    }

    /// The tags of a new copy of `original` that has no consent to further access. Nobody gains by
    /// them, compared with the `present` object and with the original. `None` if there are no such
    /// tags.
    ///
    /// The present values alone would not do: they may be a thief's, or lack the tag of a `Deny`.
    pub fn choose_safe_tags(
        &self,
        key: &str,
        original: &Attributes,
        present: &Attributes,
    ) -> Option<Tags> {
        let exceeds = |tags: &Tags, other: &Attributes| {
            let copy = Attributes { tags: tags.clone(), ..original.clone() };
            self.gives_access_by_tags(key, &copy, other)
        };
        let keep_harmless_values = |base: &Tags| {
            let mut tags = self.replace_deciding_tags(&original.tags, base);
            for (name, value) in &original.tags {
                let mut closer = tags.clone();
                if closer.insert(name.clone(), value.clone()).as_ref() != Some(value)
                    && !exceeds(&closer, present)
                {
                    tags = closer;
                }
            }
            tags
        };
        let no_tags = Tags::new();
        let mut choices = [&present.tags, &no_tags].into_iter().map(keep_harmless_values);
        choices.find(|tags| !exceeds(tags, present) && !exceeds(tags, original))
    }

    /// Whether a version must not be copied, because it would be more public than in the backup, or
    /// because it has no [safe tags](Self::choose_safe_tags). `present` has the attributes of the
    /// object that it replaces.
    pub fn withholds_version(
        &self,
        key: &str,
        version: &VersionInfo,
        present: &Attributes,
    ) -> bool {
        if version.listed.is_marker {
            return false;
        }
        let original = &version.attributes;
        let mut copy = original.clone();
        if self.lacks_consent {
            copy.acl = None;
            if self.gives_access_by_tags(key, original, present) {
                let Some(tags) = self.choose_safe_tags(key, original, present) else { return true };
                copy.tags = tags;
            }
        }
        let (Some(limit), Some(outcome)) = (&self.limit, &self.outcome) else { return false };
        let before = limit.narrow(describe_object(key, original));
        !outcome.narrow(describe_object(key, &copy)).list_public_gains(&before).is_empty()
    }

    /// Whether the public has access to an object with these attributes after a restore.
    pub fn is_public_afterwards(&self, key: &str, attributes: &Attributes) -> bool {
        let object = describe_object(key, attributes);
        self.outcome.as_ref().is_some_and(|outcome| outcome.narrow(object).may_be_public())
    }
}

#[cfg(test)]
mod tests {
    use mews_store::table::public::Acl;
    use serde_json::json;

    use super::*;
    use crate::transfer::model::{
        access::samples::{SITE, build_policy, build_statement},
        setting::WEBSITE,
    };

    fn review_restore(backup: &AccessSettings, present: &AccessSettings) -> AccessReview {
        AccessReview {
            limit: Some(backup.find_readers()),
            outcome: Some(present.find_readers()),
            tag_rules: TagRules::find(present),
            lacks_consent: true,
            ..AccessReview::default()
        }
    }

    fn tag_with(tags: &[(&str, &str)]) -> Attributes {
        let tags = tags.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Attributes { tags: tags.collect(), ..Attributes::default() }
    }

    /// A policy with a statement for each effect and tag, which applies if that tag is `yes`.
    fn decide_by_tags(rules: &[(&str, &str)]) -> AccessSettings {
        let build = |(effect, tag): &(&str, &str)| {
            let mut statement = build_statement(effect, "*", "*");
            let key = format!("s3:ExistingObjectTag/{tag}");
            statement["Condition"] = json!({ "StringEquals": { key: "yes" } });
            statement
        };
        let policy = json!({ "Statement": rules.iter().map(build).collect::<Vec<_>>() });
        AccessSettings::from_document(POLICY, &policy.to_string())
    }

    #[test]
    fn private_object_of_a_limited_website_stays_out_of_a_public_bucket() {
        let site = AccessSettings::from_document(WEBSITE, SITE);
        let publish = |keys| {
            let policy = build_policy(&[("Allow", "*", keys)]);
            site.take_setting(POLICY, &AccessSettings::from_document(POLICY, &policy))
        };
        for present in [publish("*"), site.clone(), AccessSettings::new(&[], Some(&[]))] {
            let review = review_restore(&publish("public/*"), &present);
            let is_withheld =
                |key| review.withholds_version(key, &VersionInfo::default(), &tag_with(&[]));
            assert!(is_withheld("drafts/passport.jpg"), "{present:?}");
            assert!(!is_withheld("public/index.html"), "{present:?}");
        }
    }

    #[test]
    fn only_tags_that_publish_or_lift_a_deny_give_access() {
        let bucket = decide_by_tags(&[("Allow", "public"), ("Deny", "secret")]);
        let review = review_restore(&bucket, &bucket);
        for (wanted, present, expected) in [
            (&[("public", "yes")][..], &[][..], true),
            (&[("public", "yes")], &[("public", "no")], true),
            (&[], &[("secret", "yes")], true),
            (&[("public", "no"), ("colour", "red")], &[], false),
            (&[], &[("public", "yes")], false),
            (&[("public", "yes"), ("secret", "yes")], &[], false),
        ] {
            let gives_access =
                review.gives_access_by_tags("a", &tag_with(wanted), &tag_with(present));
            assert_eq!(gives_access, expected, "{wanted:?} {present:?}");
        }
    }

    #[test]
    fn copy_without_consent_gets_no_tags_by_which_anybody_gains() {
        let rules = [
            ("Allow", "alice", "audit"),
            ("Allow", "carol", "thief"),
            ("Deny", "bob", "secret"),
            ("Allow", "alice", "both"),
            ("Deny", "bob", "both"),
        ];
        let statements = rules.map(|(effect, key, tag)| {
            let mut statement = build_statement(effect, key, "*");
            let condition = format!("s3:ExistingObjectTag/{tag}");
            statement["Condition"] = json!({ "StringEquals": { condition: "yes" } });
            statement
        });
        let policy = json!({ "Statement": statements }).to_string();
        let bucket = AccessSettings::from_document(POLICY, &policy);
        let review = AccessReview { limit: None, ..review_restore(&bucket, &bucket) };
        let tag = |names: &[&str]| tag_with(&Vec::from_iter(names.iter().map(|it| (*it, "yes"))));
        for (original, present, expected) in [
            (&["audit", "secret", "colour"][..], &[][..], Some(&["secret", "colour"][..])),
            (&["audit"], &["thief"], Some(&[])),
            (&["both"], &[], None),
        ] {
            let [original, present] = [original, present].map(tag);
            let chosen = review.choose_safe_tags("a", &original, &present);
            assert_eq!(chosen, expected.map(|names| tag(names).tags), "{original:?}");
            let version = VersionInfo { attributes: original, ..VersionInfo::default() };
            assert_eq!(review.withholds_version("a", &version, &present), expected.is_none());
        }
    }

    #[test]
    fn acl_gives_access_only_to_further_readers() {
        use Acl::*;
        for (wanted, present, expected) in [
            (Some(PublicRead), None, true),
            (Some(AuthenticatedRead), None, true),
            (Some(PublicRead), Some(AuthenticatedRead), true),
            (Some(AuthenticatedRead), Some(PublicRead), false),
            (None, Some(PublicRead), false),
        ] {
            let [wanted, present] =
                [wanted, present].map(|acl| Attributes { acl, ..Attributes::default() });
            assert_eq!(gives_access_by_acl(&wanted, &present), expected, "{wanted:?} {present:?}");
        }
    }
}
