//! Reads the access keys, buckets and settings of the cluster that receives an import or a restore.
//!
//! Each of the three lists takes one request for a thousand items or more. Only a secret needs a
//! request of its own, so secrets are fetched only for the access keys that the source has, too.

use std::collections::BTreeMap;

use mews_admin_api::{
    api::{BucketRecord, ImportOrigin, Refusal},
    call::{self, Call},
};

use super::{
    admin::{parse_bucket_info, parse_key},
    settings::convert_cluster_settings,
};
use crate::{
    admin::{Client, follow_pages, value::as_list},
    failure::Failure,
    transfer::model::{
        cluster::{ClusterBucket, ClusterInventory},
        inventory::{Inventory, Purpose},
    },
};

/// Reads the cluster's buckets with their settings, and its access keys without their secrets.
pub fn fetch_inventory(client: &Client, purpose: Purpose) -> Result<ClusterInventory, Failure> {
    let keys = client.send_for_large_pages(Call::ListKeysInfo)?;
    let infos = client.send_for_large_pages(Call::ListBucketsInfo)?;
    let mut records = fetch_bucket_records(client, purpose)?;
    let keys = as_list(&keys).iter().map(parse_key).collect();
    let mut inventory = ClusterInventory { keys, ..ClusterInventory::default() };
    for mut bucket in as_list(&infos).iter().map(parse_bucket_info).map(ClusterBucket::from) {
        // A bucket without a record was deleted between the two lists.
        let Some((record, origin)) = records.remove(&bucket.id) else { continue };
        bucket.settings = convert_cluster_settings(&record, purpose);
        bucket.creator = record.creator;
        bucket.origin = origin;
        inventory.buckets.push(bucket);
    }
    Ok(inventory)
}

/// The records of buckets by their IDs, for an import with their origins.
pub type BucketRecords = BTreeMap<String, (BucketRecord, Option<ImportOrigin>)>;

pub fn fetch_bucket_records(client: &Client, purpose: Purpose) -> Result<BucketRecords, Failure> {
    let mut records = BTreeMap::new();
    follow_pages(|after: Option<String>| {
        let mut query = Vec::from_iter(after.as_deref().map(|after| ("after", after)));
        if !purpose.is_restore() {
            query.push(("showOrigins", "true"));
        }
        let mut page = client.fetch(call::ListBucketRecords, &query).map_err(|failure| {
            if purpose.is_restore() || !matches!(failure, Failure::Api { status: 400, .. }) {
                return failure;
            }
            failure.map_reason(|it| format!("{it}. An import needs a node of 0.12.0 or later"))
        })?;
        for record in page.buckets {
            let origin = page.import_origins.remove(&record.id);
            records.insert(record.id.clone(), (record, origin));
        }
        Ok(page.next)
    })?;
    Ok(records)
}

/// The IDs of those of the source's keys that the `cluster` has deleted.
pub fn fetch_deleted_keys(
    client: &Client,
    source: &Inventory,
    cluster: &ClusterInventory,
) -> Result<Vec<String>, Failure> {
    let mut deleted = Vec::new();
    let missing = source.keys.iter().filter(|key| cluster.find_key(&key.id).is_none());
    for key in missing.filter(|key| key.disabled_reason.is_none() && !key.id.is_empty()) {
        match client.call(call::GetKeyInfo, &[("id", &key.id)]) {
            Err(failure) if failure.is_refusal(Refusal::DeletedKey) => deleted.push(key.id.clone()),
            // The plan reports an ID that Mews refuses.
            Ok(_) | Err(Failure::Api { status: 400 | 404, .. }) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(deleted)
}

/// Adds its secret to each access key of `target`, the cluster, that `source` has as well. The plan
/// compares the two secrets, because a key with another secret belongs to somebody else.
pub fn fetch_secrets(
    client: &Client,
    source: &Inventory,
    target: &mut ClusterInventory,
) -> Result<(), Failure> {
    for key in &source.keys {
        // A restore has taken a key without a secret from the cluster itself, only to give it its
        // permissions. There are no two secrets to compare.
        if source.purpose.is_restore() && key.secret.is_empty() {
            continue;
        }
        let id = &key.id;
        let Some(existing) = target.keys.iter_mut().find(|it| it.id == *id) else { continue };
        let failed = |reason: &str| format!("cannot read key {id}: {reason}");
        let info = client.fetch(call::GetKeyInfo, &[("id", id), ("showSecretKey", "true")]);
        let secret = info.map_err(|failure| failure.map_reason(failed))?.secret_access_key;
        existing.secret =
            secret.ok_or_else(|| Failure::Failed(failed("the token may not read its secret")))?;
    }
    Ok(())
}
