//! Full-copy rows: buckets, aliases, access keys and their permissions.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{
    id::BucketId,
    time::{Stamp, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{
    event::NotificationRule,
    lifecycle::LifecycleRule,
    lock::ObjectLock,
    object::VersionSlot,
    public::{Acl, Ownership, PublicAccessBlock},
    reshard::Reshard,
};

/// A last-writer-wins register: the later stamp wins; of two values with one stamp, the greater.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lww<T> {
    #[serde(rename = "t")]
    pub at: Stamp,
    #[serde(rename = "v")]
    pub value: T,
}

impl<T: PartialEq> Lww<T> {
    /// Sets the value with a later stamp, even if the clock has gone back. An equal value keeps its
    /// stamp.
    pub fn set(&mut self, value: T, now: Timestamp) {
        if value != self.value {
            *self = Self { at: Stamp::later_than(now, self.at), value };
        }
    }

    /// Stamps the value even if it is unchanged, so that it wins against an earlier, failed write
    /// that only an absent node has. Idempotent for one `now`, as edits require.
    ///
    /// Only for calls that withdraw something. Some stamps also serve as dates, such as those of an
    /// expiry and of public access, and clients write equal settings again at each start.
    pub fn renew(&mut self, now: Timestamp) {
        self.at = self.at.max(Stamp::from_wall(now));
    }
}

impl<T: Default + PartialEq> Lww<T> {
    /// The register of a new row. For the default value, it is that of rows without this field.
    pub fn initial(at: Stamp, value: T) -> Self {
        if value == T::default() { Self::default() } else { Self { at, value } }
    }

    /// Whether it equals the default of rows without this field.
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }
}

/// The value of a row in [`Table::Alias`](crate::Table::Alias), keyed by the alias.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasRow {
    /// The bucket with this alias, if any.
    #[serde(rename = "b")]
    pub bucket: Lww<Option<BucketId>>,
}

/// The value of a row in [`Table::Bucket`](crate::Table::Bucket), keyed by its id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRow {
    /// When it was created; the earlier wins.
    #[serde(rename = "c")]
    pub created: Timestamp,
    /// The number of index shards with which it was created.
    #[serde(rename = "s")]
    pub shards: u16,
    /// Its move to more shards, also after the end of the move.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub reshard: Option<Box<Reshard>>,
    /// Permanent: true wins every merge.
    #[serde(rename = "x")]
    pub deleted: bool,
    /// Its aliases: true where the alias is in use.
    #[serde(rename = "n")]
    pub aliases: BTreeMap<String, Lww<bool>>,
    /// Deletions in progress: for each alias under which one has started, the stamp of the alias at
    /// that time. The bucket is sealed until the alias is set again. The later wins.
    #[serde(rename = "d", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub seals: BTreeMap<String, Stamp>,
    /// The quota.
    #[serde(rename = "q", default, skip_serializing_if = "Lww::is_unset")]
    pub quotas: Lww<Quotas>,
    /// Website configuration.
    #[serde(rename = "w", default, skip_serializing_if = "Lww::is_unset")]
    pub website: Lww<Option<Website>>,
    /// Which objects are public.
    #[serde(rename = "p", default, skip_serializing_if = "Lww::is_unset")]
    pub public_read: Lww<Option<PublicRead>>,
    /// CORS rules; the first match applies. `None` allows nothing.
    #[serde(rename = "o", default, skip_serializing_if = "Lww::is_unset")]
    pub cors: Lww<Vec<CorsRule>>,
    #[serde(rename = "v", default, skip_serializing_if = "Lww::is_unset")]
    pub versioning: Lww<Versioning>,
    #[serde(rename = "l", default, skip_serializing_if = "Lww::is_unset")]
    pub lifecycle: Lww<Vec<LifecycleRule>>,
    /// Which events are reported to which webhook.
    #[serde(rename = "t", default, skip_serializing_if = "Lww::is_unset")]
    pub notifications: Lww<Vec<NotificationRule>>,
    /// `None` in a bucket without object lock.
    #[serde(rename = "k", default, skip_serializing_if = "Lww::is_unset")]
    pub lock: Lww<Option<ObjectLock>>,
    #[serde(rename = "a", default, skip_serializing_if = "Lww::is_unset")]
    pub acl: Lww<Acl>,
    #[serde(rename = "e", default, skip_serializing_if = "Lww::is_unset")]
    pub ownership: Lww<Option<Ownership>>,
    #[serde(rename = "b", default, skip_serializing_if = "Lww::is_unset")]
    pub public_access_block: Lww<Option<PublicAccessBlock>>,
    /// Whether new objects are encrypted by default.
    #[serde(rename = "f", default, skip_serializing_if = "Lww::is_unset")]
    pub encryption: Lww<bool>,
    #[serde(rename = "h", default, skip_serializing_if = "Lww::is_unset")]
    pub encryption_options: Lww<EncryptionOptions>,
    /// The bucket policy, as sent.
    #[serde(rename = "y", default, skip_serializing_if = "Lww::is_unset")]
    pub policy: Lww<Option<String>>,
    /// The ID of the access key that has created it, and its name at that time.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<(String, String)>,
    /// The `LocationConstraint` with which it was created.
    #[serde(rename = "g", default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
}

/// The versioning status of a bucket.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Versioning {
    /// The replaced version is deleted.
    #[default]
    #[serde(rename = "n")]
    Never,
    /// The replaced version is kept if it has an id. New versions have none.
    #[serde(rename = "s")]
    Suspended,
    /// The replaced version is kept. New versions have an id.
    #[serde(rename = "e")]
    Enabled,
}

impl Versioning {
    /// The status in documents of S3 and of the Admin API. `None` if there never was one.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::Never => None,
            Self::Suspended => Some("Suspended"),
            Self::Enabled => Some("Enabled"),
        }
    }

    /// The inverse of [`Versioning::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Suspended, Self::Enabled].into_iter().find(|status| status.name() == Some(name))
    }
}

/// The value of a row in [`Table::Setting`](crate::Table::Setting), keyed by
/// [`key::setting`](super::key::setting). Settings that object requests need are in the
/// [`BucketRow`], which they read anyway. Those of the cluster have a bucket ID of zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingRow {
    /// The document as clients get it. `None` if it was deleted.
    #[serde(rename = "d")]
    pub document: Lww<Option<String>>,
}

/// The elements of a bucket's encryption configuration beside the default encryption. `None` if one
/// was not sent.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct EncryptionOptions {
    /// Whether new objects with SSE-C are refused.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub blocks_customer_keys: Option<bool>,
    /// `BucketKeyEnabled`. It has no effect without KMS, but Terraform compares it with the value
    /// that it has sent.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub bucket_key: Option<bool>,
}

/// The quota of a bucket or of an access key.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Quotas {
    /// Total bytes of all objects.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub max_size: Option<u64>,
    /// Number of objects.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub max_objects: Option<u64>,
}

/// A bucket's website configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Website {
    /// The index document: the suffix that is added to keys of folders. Empty in a website that
    /// only redirects.
    #[serde(rename = "i")]
    pub index: String,
    /// The key of the error document.
    #[serde(rename = "e", default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Redirects every request. Such a website has neither documents nor rules.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub redirect_all: Option<RedirectAll>,
    /// Routing rules; the first match applies.
    #[serde(rename = "r", default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<RoutingRule>,
}

/// The target of a redirect of all requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RedirectAll {
    /// Host name, with a port if necessary.
    #[serde(rename = "h")]
    pub host: String,
    /// `None` keeps the scheme of the request.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
}

/// A URL scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Protocol {
    #[serde(rename = "h")]
    Http,
    #[serde(rename = "s")]
    Https,
}

/// A routing rule of a website: a redirect, or another object in place of an object or an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RoutingRule {
    /// The prefix of the keys that the rule matches. `None` matches all.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The error status that the rule matches. `None`: the rule applies before the object is read.
    #[serde(rename = "e", default, skip_serializing_if = "Option::is_none")]
    pub error: Option<u16>,
    /// The host to redirect to. `None` keeps the host of the request.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// `None` keeps the scheme of the request.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
    /// The status of the response: of a redirect, or 200 or 404 to return another object without
    /// one. `None`: 301.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// How the key changes. `None` keeps it.
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
    pub replace: Option<KeyRewrite>,
}

/// How a rule changes a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyRewrite {
    /// Replaces the prefix that the rule matches.
    #[serde(rename = "p")]
    Prefix(String),
    /// Replaces the whole key.
    #[serde(rename = "k")]
    Key(String),
}

/// The public objects of a bucket, readable without a signature.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublicRead {
    /// Key prefixes. An empty set covers every object.
    #[serde(rename = "p", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub prefixes: BTreeSet<String>,
}

impl PublicRead {
    /// Whether the object with this key is public.
    pub fn covers(&self, key: &[u8]) -> bool {
        let mut prefixes = self.prefixes.iter();
        self.prefixes.is_empty() || prefixes.any(|prefix| key.starts_with(prefix.as_bytes()))
    }
}

/// A CORS rule of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CorsRule {
    /// An optional ID for users.
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Allowed origins, such as `https://www.example.org`. A `*` stands for any text, including
    /// none.
    #[serde(rename = "o")]
    pub origins: Vec<String>,
    #[serde(rename = "m")]
    pub methods: Vec<CorsMethod>,
    /// Allowed request headers, beside those that CORS always allows. A `*` as in origins.
    #[serde(rename = "h", default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// Response headers that scripts may read, beside those that CORS always exposes.
    #[serde(rename = "x", default, skip_serializing_if = "Vec::is_empty")]
    pub expose_headers: Vec<String>,
    /// For how many seconds browsers cache the answer to a preflight request.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub max_age: Option<u32>,
}

/// A method that a CORS rule can allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CorsMethod {
    #[serde(rename = "g")]
    Get,
    #[serde(rename = "p")]
    Put,
    #[serde(rename = "o")]
    Post,
    #[serde(rename = "d")]
    Delete,
    #[serde(rename = "h")]
    Head,
}

impl BucketRow {
    /// The last change of each setting that decides who may read without a permission.
    pub fn list_access_stamps(&self) -> [Stamp; 6] {
        [
            self.public_read.at,
            self.website.at,
            self.policy.at,
            self.acl.at,
            self.ownership.at,
            self.public_access_block.at,
        ]
    }

    /// Differs after any change of these settings. Their latest stamp does not, if a slow clock has
    /// dated the change.
    pub fn sum_access_stamps(&self) -> u64 {
        self.list_access_stamps().iter().fold(0, |sum, stamp| sum.wrapping_add(stamp.0))
    }

    /// The marks of a restore come last, because messages and events use the first alias.
    pub fn global_aliases(&self) -> impl Iterator<Item = &str> {
        let used = self.aliases.iter().filter(|(_, used)| used.value);
        let all = used.map(|(name, _)| name.as_str()).filter(|name| !is_internal_alias(name));
        let is_mark = |name: &&str| name.starts_with(RESTORE_MARK_PREFIX);
        all.clone().filter(move |name| !is_mark(name)).chain(all.filter(is_mark))
    }

    /// Its first global alias. If none is in use, the one that was given up last.
    pub fn find_last_name(&self) -> Option<&str> {
        let names = self.aliases.iter().filter(|(name, _)| !is_internal_alias(name));
        let last = names.max_by_key(|(_, used)| used.at).map(|(name, _)| name.as_str());
        self.global_aliases().next().or(last)
    }

    /// Where versions written now are kept. With object lock, each has an ID, even if versioning
    /// was suspended at the same moment: a null version would be replaced by the next one.
    pub fn new_version_slot(&self) -> Option<VersionSlot> {
        match self.versioning.value {
            _ if self.lock.value.is_some() => Some(VersionSlot::Id),
            Versioning::Never => None,
            Versioning::Suspended => Some(VersionSlot::Null),
            Versioning::Enabled => Some(VersionSlot::Id),
        }
    }

    /// When the rules by which versions are placed, kept, locked and reported were last changed.
    pub fn rules_changed_at(&self) -> Stamp {
        let moved = self.reshard.as_ref().map_or(Stamp(0), |reshard| reshard.since);
        self.versioning.at.max(self.lock.at).max(self.notifications.at).max(moved)
    }

    /// The date for a change of these rules. It is later than [`Self::rules_changed_at`] even by a
    /// slow clock, because replicas recognise an outdated writer by that stamp alone.
    pub fn next_rule_change_time(&self, now: Timestamp) -> Timestamp {
        now.max(Timestamp(self.rules_changed_at().wall().0.saturating_add(1)))
    }

    /// Whether a deletion is in progress, so that the bucket accepts no objects.
    pub fn is_sealed(&self) -> bool {
        let is_active = |(name, at): (&String, &Stamp)| {
            self.aliases.get(name).is_none_or(|used| used.at <= *at)
        };
        self.seals.iter().any(is_active)
    }
}

/// An internal alias that no client can use. Deletions of a bucket are decided under one of its
/// aliases, and it may have no global one.
pub fn internal_alias(bucket: BucketId) -> String {
    format!("id:{bucket}")
}

/// The beginning of the aliases with which `mews restore` marks the buckets that it is filling.
pub const RESTORE_MARK_PREFIX: &str = "unfinished-restore-";

/// Whether an alias is internal: aliases of clients have no colon.
pub fn is_internal_alias(name: &str) -> bool {
    name.contains(':')
}

/// The value of a row in [`Table::AccessKey`](crate::Table::AccessKey), keyed by the access key id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyRow {
    /// When it was created; the earlier wins.
    #[serde(rename = "c")]
    pub created: Timestamp,
    /// The first secret. Never changed; signatures use [`Self::current_secret`].
    #[serde(rename = "s")]
    pub secret: String,
    #[serde(rename = "r", default, skip_serializing_if = "Lww::is_unset")]
    pub rotation: Lww<Option<KeyRotation>>,
    /// A name for users.
    #[serde(rename = "n")]
    pub name: Lww<String>,
    /// Permanent: true wins every merge.
    #[serde(rename = "x")]
    pub deleted: bool,
    #[serde(rename = "w")]
    pub create_bucket: Lww<bool>,
    /// The quota of all buckets that it owns together.
    #[serde(rename = "q", default, skip_serializing_if = "Lww::is_unset")]
    pub quotas: Lww<Quotas>,
    /// Its permissions for each bucket.
    #[serde(rename = "b")]
    pub buckets: BTreeMap<BucketId, Lww<Permissions>>,
    /// Its permissions for the objects with a prefix, for each bucket.
    #[serde(rename = "f", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub prefixes: BTreeMap<BucketId, Lww<PrefixPermissions>>,
    /// When it expires, if ever.
    #[serde(rename = "e", default, skip_serializing_if = "Lww::is_unset")]
    pub expiration: Lww<Option<Timestamp>>,
    /// Local aliases: names of buckets for this key only. They take precedence over global aliases.
    #[serde(rename = "a", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub aliases: BTreeMap<String, Lww<Option<BucketId>>>,
}

/// The latest replacement of an access key's secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyRotation {
    #[serde(rename = "s")]
    pub secret: String,
    /// The replaced secret and its expiry. `None` without an overlap, so that no wrong clock
    /// revives it.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<(String, Timestamp)>,
}

pub type PrefixPermissions = BTreeMap<String, Permissions>;

impl AccessKeyRow {
    pub fn current_secret(&self) -> &str {
        self.rotation.value.as_ref().map_or(&self.secret, |rotation| &rotation.secret)
    }

    /// The replaced secret and its expiry, while the overlap lasts.
    pub fn previous_secret(&self, now: Timestamp) -> Option<&(String, Timestamp)> {
        self.rotation.value.as_ref()?.previous.as_ref().filter(|(_, expires)| now < *expires)
    }

    pub fn prefix_permissions(&self, bucket: BucketId) -> PrefixPermissions {
        self.prefixes.get(&bucket).map_or_default(|granted| granted.value.clone())
    }

    pub fn permissions(&self, bucket: BucketId) -> Permissions {
        self.buckets.get(&bucket).map_or_default(|granted| granted.value)
    }

    /// The bucket with this local alias. It may be deleted.
    pub fn resolve_local_alias(&self, name: &str) -> Option<BucketId> {
        self.aliases.get(name).and_then(|alias| alias.value)
    }

    pub fn local_aliases(&self, bucket: BucketId) -> impl Iterator<Item = &str> {
        let names = self.aliases.iter().filter(move |(_, alias)| alias.value == Some(bucket));
        names.map(|(name, _)| name.as_str())
    }

    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expiration.value.is_some_and(|at| at <= now)
    }
}

/// Permissions of an access key for one bucket.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Permissions {
    /// Get, head, list.
    #[serde(rename = "r")]
    pub read: bool,
    /// Put, delete, multipart.
    #[serde(rename = "w")]
    pub write: bool,
    /// Configuration and deletion of the bucket itself.
    #[serde(rename = "o")]
    pub owner: bool,
}

impl Permissions {
    pub const ALL: Self = Self { read: true, write: true, owner: true };

    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self {
            read: self.read || other.read,
            write: self.write || other.write,
            owner: self.owner || other.owner,
        }
    }

    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self {
            read: self.read && !other.read,
            write: self.write && !other.write,
            owner: self.owner && !other.owner,
        }
    }
}
