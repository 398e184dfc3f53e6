//! The keys and buckets of a store.

use super::settings::Setting;
use crate::client::S3Bucket;

#[derive(Default)]
pub struct Inventory {
    pub keys: Vec<InventoryKey>,
    pub buckets: Vec<InventoryBucket>,
    /// Warnings about items that cannot be imported.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InventoryKey {
    pub id: String,
    pub name: String,
    pub secret: String,
    pub creates_buckets: bool,
    /// The end of its validity, as in the Admin API.
    pub expiration: Option<String>,
}

/// The permissions of a key for a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The key's ID.
    pub key: String,
    /// To read, to write, and to own.
    pub permissions: [bool; 3],
    /// Permissions to read and to write objects with a prefix.
    pub prefixes: Vec<(String, [bool; 2])>,
    /// The key's local aliases for the bucket.
    pub aliases: Vec<String>,
}

#[derive(Clone, Default)]
pub struct InventoryBucket {
    /// The ID in the Admin API.
    pub id: String,
    /// The global aliases.
    pub aliases: Vec<String>,
    pub grants: Vec<Grant>,
    pub max_size: Option<u64>,
    pub max_objects: Option<u64>,
    pub settings: Vec<Setting>,
    pub objects: Option<u64>,
    /// How to read its objects.
    pub access: Option<S3Bucket>,
    /// Whether the key of `access` may read the settings.
    pub has_owner_access: bool,
}

impl InventoryBucket {
    /// The display name: a global alias, or else a local one.
    pub fn name(&self) -> String {
        let own = self.grants.iter().flat_map(|grant| {
            grant.aliases.iter().map(move |alias| format!("{}:{alias}", grant.key))
        });
        self.aliases.iter().cloned().chain(own).next().unwrap_or_else(|| self.id.clone())
    }

    /// Whether `name` is one of its global aliases, or the whole name of a bucket without one.
    pub fn has_name(&self, name: &str) -> bool {
        self.aliases.iter().any(|alias| alias == name) || self.name() == name
    }

    /// Whether a key has permissions for it, or is in its policy.
    pub fn mentions_key(&self, key: &str) -> bool {
        let principal = format!(":user/{key}\"");
        self.find_grant(key).is_some()
            || self.settings.iter().any(|it| it.document.contains(&principal))
    }

    pub fn find_grant(&self, key: &str) -> Option<&Grant> {
        self.grants.iter().find(|grant| grant.key == key)
    }
}
