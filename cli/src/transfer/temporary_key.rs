//! The access key with which an import writes to the cluster. It exists only during that import, so
//! the import needs no key of the user, and leaves no access behind.

use std::time::Duration;

use mews_admin_api::{api, call};

use super::model::{grant::Permissions, inventory::TEMPORARY_KEY_NAME};
use crate::admin::{
    Client, Failure, LIST_PAGE_SIZE,
    change::{Change, ChangeApplier, KeyAccess},
    expire, key,
};

/// The access key expires after this time, so no import can take longer. A killed import cannot
/// delete its key, but nobody knows that key's secret.
const TEMPORARY_KEY_LIFETIME: Duration = Duration::from_hours(7 * 24);

pub struct TemporaryKey<'a> {
    client: &'a Client,
    pub id: String,
    pub secret: String,
}

impl<'a> TemporaryKey<'a> {
    /// Creates the key. First deletes the expired keys that killed imports have left behind.
    pub fn new(client: &'a Client) -> Result<Self, Failure> {
        for key in client.get_all(call::ListKeys, LIST_PAGE_SIZE)?.parse()? {
            if key.name == TEMPORARY_KEY_NAME && key.expired {
                client.call(call::DeleteKey, &[("id", &key.id)])?;
            }
        }
        let never_expires = false;
        let expiration = expire::to_expiration(Some(TEMPORARY_KEY_LIFETIME), never_expires)?;
        let api::GetKeyInfoResponse { access_key_id: id, secret_access_key, .. } =
            key::create_key(client, TEMPORARY_KEY_NAME, expiration)?.parse()?;
        Ok(Self { client, id, secret: secret_access_key.unwrap_or_default() })
    }

    /// Gives the key all permissions for the bucket with this ID. A bucket without a global alias
    /// needs a `local_alias`, by which the key can address it.
    pub fn grant_access(&self, bucket: &str, local_alias: Option<&str>) -> Result<(), Failure> {
        let mut applier = ChangeApplier::new(self.client);
        let key = self.id.clone();
        let permissions = Permissions::ALL.into();
        let access = KeyAccess { bucket: bucket.into(), key, permissions, prefix: None };
        applier.apply_change(&Change::Allow(access.clone()))?;
        let Some(alias) = local_alias.map(str::to_owned) else { return Ok(()) };
        applier.apply_change(&Change::Alias { bucket: access.bucket, alias, key: Some(access.key) })
    }

    pub fn delete(self) -> Result<(), Failure> {
        self.client.call(call::DeleteKey, &[("id", &self.id)]).map(|_| ())
    }
}
