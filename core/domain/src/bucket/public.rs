//! Whether a bucket is public, and by which settings. The Admin API, `mews` and the console all use
//! this module.

use mews_base::time::Timestamp;
use mews_cluster::view::Config;
use mews_store::table::{
    access::{BucketRow, PublicRead},
    public::{Acl, Ownership, PublicAccessBlock},
};

use crate::policy::{self, BucketPolicy};

/// A setting that makes a bucket public.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PublicSetting {
    Prefixes(PublicRead),
    Policy,
    Acl(Acl),
    /// A website that serves all objects.
    Website,
    /// See [`has_limited_website`].
    LimitedWebsite,
}

/// The access that a bucket's settings give to clients without a permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicAccess {
    pub settings: Vec<PublicSetting>,
    /// Whether single objects are public if their own ACL says so.
    pub has_object_acls: bool,
}

impl PublicSetting {
    /// The name of the setting.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Prefixes(_) => "prefixes",
            Self::Policy => "policy",
            Self::Acl(_) => "acl",
            Self::Website | Self::LimitedWebsite => "website",
        }
    }

    pub fn describe(&self) -> String {
        match self {
            Self::Prefixes(PublicRead { prefixes }) if !prefixes.is_empty() => {
                let prefixes: Vec<&str> = prefixes.iter().map(String::as_str).collect();
                return format!(
                    "everybody can read objects with the prefix {}",
                    prefixes.join(", ")
                );
            }
            Self::Prefixes(_) => "everybody can read all objects",
            Self::Policy => "the policy allows something to everybody",
            Self::Acl(Acl::PublicReadWrite) => {
                "the ACL lets everybody list, write and delete objects"
            }
            Self::Acl(Acl::AuthenticatedRead) => "the ACL lets every access key list objects",
            Self::Acl(Acl::PublicRead | Acl::Private) => "the ACL lets everybody list objects",
            Self::Website => "the website serves all objects to everybody",
            Self::LimitedWebsite => {
                "the website serves only the objects that the policy, a public prefix or an ACL \
                 publishes"
            }
        }
        .to_owned()
    }
}

impl PublicAccess {
    pub fn of(row: &BucketRow, config: &Config) -> Self {
        let is_open = config.allow_public_access && !is_restricted(row);
        let prefixes =
            row.public_read.value.clone().filter(|_| is_open).map(PublicSetting::Prefixes);
        let policy =
            (is_open && policy::is_public(row) == Some(true)).then_some(PublicSetting::Policy);
        let acl = match effective_acl(row, row.acl.value) {
            Acl::Private => None,
            Acl::PublicRead | Acl::PublicReadWrite if !config.allow_public_access => None,
            acl @ (Acl::PublicRead | Acl::PublicReadWrite | Acl::AuthenticatedRead) => {
                Some(PublicSetting::Acl(acl))
            }
        };
        let website = (is_open && serves_objects(row)).then(|| {
            if has_limited_website(row) {
                PublicSetting::LimitedWebsite
            } else {
                PublicSetting::Website
            }
        });
        let openings = [prefixes, policy, acl, website];
        let has_object_acls =
            config.allow_public_access && effective_acl(row, Acl::PublicRead) == Acl::PublicRead;
        Self { settings: openings.into_iter().flatten().collect(), has_object_acls }
    }

    pub fn is_public(&self) -> bool {
        !self.settings.is_empty()
    }
}

/// Whether the bucket has a website that does more than redirect.
fn serves_objects(row: &BucketRow) -> bool {
    row.website.value.as_ref().is_some_and(|site| site.redirect_all.is_none())
}

/// Whether the bucket's policy keeps its website from serving all objects. A public access block
/// does not count, because the website returns when the block is removed.
pub fn has_limited_website(row: &BucketRow) -> bool {
    let is_narrow = |it: &BucketPolicy| it.publishes_objects() && !it.publishes_all_objects();
    // Only a prefix for the whole bucket covers the empty key.
    let is_all_public = row.public_read.value.as_ref().is_some_and(|public| public.covers(b""));
    serves_objects(row) && !is_all_public && policy::has_property(row, is_narrow)
}

/// Removes every public setting of the bucket, and ignores the ACLs of its objects. The other
/// statements of its policy stay. Fails if the policy cannot be read.
pub fn make_private(row: &mut BucketRow, now: Timestamp) -> Result<(), policy::PolicyError> {
    if let (Some(text), Some(true)) = (&row.policy.value, policy::is_public(row)) {
        row.policy.set(policy::remove_public_statements(text)?, now);
    }
    if serves_objects(row) {
        row.website.set(None, now);
    }
    row.public_read.set(None, now);
    row.acl.set(Acl::Private, now);
    let block = row.public_access_block.value.unwrap_or_default();
    row.public_access_block.set(Some(PublicAccessBlock { ignore_acls: true, ..block }), now);
    Ok(())
}

/// Whether ACLs are enabled for this bucket and its objects.
pub fn has_acls(row: &BucketRow) -> bool {
    row.ownership.value != Some(Ownership::BucketOwnerEnforced)
}

/// `acl` is that of the bucket, or of an object in it.
pub fn effective_acl(row: &BucketRow, acl: Acl) -> Acl {
    let is_ignored = row.public_access_block.value.is_some_and(|block| block.ignore_acls);
    if is_ignored || !has_acls(row) { Acl::Private } else { acl }
}

/// Whether `RestrictPublicBuckets` overrides the bucket's public settings.
pub fn is_restricted(row: &BucketRow) -> bool {
    row.public_access_block.value.is_some_and(|block| block.restrict)
}

pub(super) fn has_open_website(row: &BucketRow) -> bool {
    row.website.value.is_some() && !is_restricted(row)
}
