//! The public settings of a bucket: which of them are in force, and how they are closed.

use std::collections::BTreeSet;

use mews_base::time::Timestamp;
use mews_store::table::{
    access::{BucketRow, PublicRead},
    public::{Acl, Ownership, PublicAccessBlock},
};

use super::readers::{Readers, WaySetting, Who, serves_website};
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

/// The settings that make a bucket public as AWS defines it. That leaves out some [ways](Readers),
/// such as a policy that allows one network to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicAccess {
    pub settings: Vec<PublicSetting>,
    /// Whether single objects are public if their own ACL says so.
    pub has_object_acls: bool,
}

/// The reason why a public setting is stored, but not in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Override {
    PublicAccessBlock,
    /// The option `allow_public_access` of this node.
    Configuration,
}

impl Override {
    pub fn describe(self) -> &'static str {
        match self {
            Self::PublicAccessBlock => "the public access block of the bucket overrides it",
            Self::Configuration => "the configuration of this node has allow_public_access = false",
        }
    }
}

/// A list for people. A prefix with a comma is quoted, because it would otherwise look like two.
pub fn join_prefixes<'a>(prefixes: impl IntoIterator<Item = &'a String>) -> String {
    let quote = |it: &String| if it.contains(',') { format!("\"{it}\"") } else { it.clone() };
    prefixes.into_iter().map(quote).collect::<Vec<_>>().join(", ")
}

/// The public settings that are stored but not in force, by their [names](PublicSetting::name).
/// `allows_unsigned` is the option `allow_public_access`.
pub fn list_overridden(row: &BucketRow, allows_unsigned: bool) -> Vec<(&'static str, Override)> {
    if allows_unsigned && row.public_access_block.value.is_none() {
        return Vec::new();
    }
    let list_in_force = |row: &BucketRow, allows_unsigned: bool| {
        let ways = Readers::of(row, allows_unsigned).list_public_ways().into_iter();
        let names =
            ways.filter(|way| way.who == Who::Anybody).filter_map(|way| match way.setting {
                WaySetting::Prefixes => Some("prefixes"),
                WaySetting::Policy => Some("policy"),
                WaySetting::BucketAcl => Some("acl"),
                WaySetting::Website | WaySetting::ObjectAcl => None,
            });
        // A website that only redirects has no way, but is overridden all the same.
        let website = serves_website(row, allows_unsigned).then_some(PublicSetting::Website.name());
        names.chain(website).collect::<BTreeSet<_>>()
    };
    let mut unblocked = row.clone();
    unblocked.public_access_block.value = None;
    let despite_block = list_in_force(row, true);
    let explain = |name: &&'static str| match despite_block.contains(name) {
        true => (*name, Override::Configuration),
        false => (*name, Override::PublicAccessBlock),
    };
    let stored = list_in_force(&unblocked, true);
    stored.difference(&list_in_force(row, allows_unsigned)).map(explain).collect()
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
                let prefixes = join_prefixes(prefixes);
                return format!("everybody can read objects with the prefix {prefixes}");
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
    /// `allows_unsigned` is the option `allow_public_access`.
    pub fn of(row: &BucketRow, allows_unsigned: bool) -> Self {
        let ways = Readers::of(row, allows_unsigned).list_public_ways();
        let is_open_to = |who, wanted| ways.iter().any(|it| it.setting == wanted && it.who == who);
        let mut settings = Vec::new();
        if is_open_to(Who::Anybody, WaySetting::Prefixes) {
            settings.extend(row.public_read.value.clone().map(PublicSetting::Prefixes));
        }
        if allows_unsigned && !is_restricted(row) && policy::is_public(row) == Some(true) {
            settings.push(PublicSetting::Policy);
        }
        let acl = row.acl.value;
        let grantee = if acl == Acl::AuthenticatedRead { Who::EveryKey } else { Who::Anybody };
        if is_open_to(grantee, WaySetting::BucketAcl) {
            settings.push(PublicSetting::Acl(acl));
        }
        if serves_website(row, allows_unsigned) && serves_objects(row) {
            settings.push(match has_limited_website(row) {
                true => PublicSetting::LimitedWebsite,
                false => PublicSetting::Website,
            });
        }
        Self { settings, has_object_acls: is_open_to(Who::Anybody, WaySetting::ObjectAcl) }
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
