//! The access keys and buckets of the cluster that receives a transfer.

use mews_admin_api::api::{BucketCreator, ImportOrigin};

use super::{
    access::AccessSettings,
    grant::Grant,
    inventory::{InventoryKey, SourceBucket},
    setting::{POLICY, Setting, SettingKind, find_document},
    statement,
};

#[derive(Default)]
pub struct ClusterInventory {
    pub keys: Vec<InventoryKey>,
    /// The IDs of an import's keys that the cluster has deleted. Such a key can never return.
    pub deleted_keys: Vec<String>,
    pub buckets: Vec<ClusterBucket>,
}

impl ClusterInventory {
    pub fn find_key(&self, id: &str) -> Option<&InventoryKey> {
        self.keys.iter().find(|key| key.id == id)
    }
}

#[derive(Clone, Default)]
pub struct ClusterBucket {
    pub id: String,
    /// The global aliases: the names by which all keys know the bucket.
    pub aliases: Vec<String>,
    pub grants: Vec<Grant>,
    /// The maximum number of bytes, and of objects.
    pub quotas: (Option<u64>, Option<u64>),
    /// The prefixes of `mews bucket public`. An empty list publishes all objects, and `None` none.
    pub public_prefixes: Option<Vec<String>>,
    pub settings: Vec<Setting>,
    pub creator: Option<BucketCreator>,
    /// The number of current objects, if it is known.
    pub objects: Option<u64>,
    /// Only an import reads it.
    pub origin: Option<ImportOrigin>,
}

/// The Admin API describes the cluster's buckets as it does those of an import's source.
impl From<SourceBucket> for ClusterBucket {
    fn from(bucket: SourceBucket) -> Self {
        Self {
            quotas: bucket.quotas(),
            id: bucket.id,
            aliases: bucket.aliases,
            grants: bucket.grants,
            public_prefixes: bucket.public_prefixes,
            settings: bucket.settings,
            creator: bucket.creator,
            objects: bucket.objects,
            origin: None,
        }
    }
}

impl ClusterBucket {
    /// The name in messages: a global alias, or else the ID.
    pub fn name(&self) -> &str {
        self.aliases.first().unwrap_or(&self.id)
    }

    /// Whether the bucket has objects, or may have some because their number is unknown.
    pub fn may_have_objects(&self) -> bool {
        self.objects != Some(0)
    }

    /// Whether the bucket has this local alias of the access key `key`, or without a key this
    /// global alias.
    pub fn has_alias(&self, alias: &String, key: Option<&String>) -> bool {
        match key {
            None => self.aliases.contains(alias),
            Some(key) => self.find_grant(key).is_some_and(|grant| grant.aliases.contains(alias)),
        }
    }

    /// Whether the access key with this ID has a grant for the bucket, or occurs in its policy.
    pub fn mentions_key(&self, key: &str) -> bool {
        self.find_grant(key).is_some()
            || self.find_setting(POLICY).is_some_and(|policy| statement::names_key(policy, key))
    }

    pub fn find_grant(&self, key: &str) -> Option<&Grant> {
        self.grants.iter().find(|grant| grant.key == key)
    }

    pub fn find_setting(&self, kind: SettingKind) -> Option<&str> {
        find_document(&self.settings, kind)
    }

    pub fn find_access(&self) -> AccessSettings {
        AccessSettings::new(&self.settings, self.public_prefixes.as_deref())
    }
}
