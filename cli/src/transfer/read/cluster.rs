//! Reads the access keys, buckets and settings of the cluster that receives an import or a restore.
//!
//! Each of the three lists takes one request for a thousand items or more. Only a secret needs a
//! request of its own, so secrets are fetched only for the access keys that the source has, too.

use std::collections::BTreeMap;

use mews_admin_api::{
    api::BucketRecord,
    call::{self, Call},
};

use super::{
    admin::{parse_bucket_info, parse_key},
    settings::convert_cluster_settings,
};
use crate::{
    admin::{Client, follow_pages, value::as_list},
    failure::Failure,
    transfer::model::inventory::{Inventory, Purpose},
};

/// Reads the cluster's buckets with their settings, and its access keys without their secrets.
pub fn fetch_inventory(client: &Client, purpose: Purpose) -> Result<Inventory, Failure> {
    let keys = client.send_for_large_pages(Call::ListKeysInfo)?;
    let infos = client.send_for_large_pages(Call::ListBucketsInfo)?;
    let mut records = fetch_bucket_records(client)?;
    let mut inventory = Inventory { is_complete: true, ..Inventory::default() };
    inventory.keys = as_list(&keys).iter().map(parse_key).collect();
    for mut bucket in as_list(&infos).iter().map(parse_bucket_info) {
        // A bucket without a record was deleted between the two lists.
        let Some(record) = records.remove(&bucket.id) else { continue };
        bucket.settings = convert_cluster_settings(&record, purpose);
        bucket.creator = record.creator;
        inventory.buckets.push(bucket);
    }
    Ok(inventory)
}

/// The records of all buckets, by their IDs.
pub fn fetch_bucket_records(client: &Client) -> Result<BTreeMap<String, BucketRecord>, Failure> {
    let mut records = BTreeMap::new();
    follow_pages(|after: Option<String>| {
        let query = Vec::from_iter(after.as_deref().map(|after| ("after", after)));
        let page = client.fetch(call::ListBucketRecords, &query)?;
        records.extend(page.buckets.into_iter().map(|record| (record.id.clone(), record)));
        Ok(page.next)
    })?;
    Ok(records)
}

/// Adds its secret to each access key of `target`, the cluster, that `source` has as well. The plan
/// compares the two secrets, because a key with another secret belongs to somebody else.
pub fn fetch_secrets(
    client: &Client,
    source: &Inventory,
    target: &mut Inventory,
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
