//! Changes the cluster as planned.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_core::{admin::call::Call, s3::date, time::Timestamp};
use serde_json::{Value, json};

use super::plan::ImportChange;
use crate::{
    admin::{
        Client, Failure,
        value::{as_list, to_text},
    },
    client::wall_clock,
};

/// The name of the key that copies the objects.
pub const TEMPORARY_KEY_NAME: &str = "mews-import (temporary)";

/// How long this key is valid, which limits the duration of one import. An interrupted one leaves the key behind, whose
/// secret nobody knows.
const TEMPORARY_KEY_LIFETIME: Duration = Duration::from_secs(7 * 86_400);

/// Applies changes. One that fails costs only those that need its key or its bucket.
pub struct ChangeApplier<'a> {
    client: &'a Client,
    /// The IDs of the cluster's buckets, by their names in the source.
    pub bucket_ids: BTreeMap<String, String>,
    failed_keys: BTreeSet<String>,
    pub failures: Vec<String>,
}

impl<'a> ChangeApplier<'a> {
    pub fn new(client: &'a Client, bucket_ids: BTreeMap<String, String>) -> Self {
        Self { client, bucket_ids, failed_keys: BTreeSet::new(), failures: Vec::new() }
    }

    pub fn apply_changes<'c>(&mut self, changes: impl Iterator<Item = &'c ImportChange>) {
        for change in changes {
            let (key, bucket) = change.list_subjects();
            let lacks_bucket = bucket.is_some_and(|name| !self.bucket_ids.contains_key(name))
                && !matches!(change, ImportChange::MakeBucket { .. });
            if lacks_bucket || key.is_some_and(|key| self.failed_keys.contains(key)) {
                continue;
            }
            if let Err(failure) = apply_change(self.client, change, &mut self.bucket_ids) {
                self.failures.push(format!("failed: {change}: {}", describe_failure(failure)));
                if let ImportChange::ImportKey { id, .. } = change {
                    self.failed_keys.insert(id.clone());
                }
            }
        }
    }
}

pub fn describe_failure(failure: Failure) -> String {
    let (Failure::Usage(reason) | Failure::Unconfirmed(reason) | Failure::Failed(reason)) = failure;
    reason
}

fn apply_change(
    client: &Client,
    change: &ImportChange,
    ids: &mut BTreeMap<String, String>,
) -> Result<(), Failure> {
    let id = |bucket: &String| ids.get(bucket).cloned().unwrap_or_default();
    match change {
        ImportChange::ImportKey { id, name, secret, expiration } => {
            let body = json!({ "accessKeyId": id, "secretAccessKey": secret, "name": name });
            client.post(Call::ImportKey, &body)?;
            if let Some(at) = expiration {
                client.post_with_query(
                    Call::UpdateKey,
                    &[("id", id)],
                    &json!({ "expiration": at }),
                )?;
            }
        }
        ImportChange::CreateBuckets { key } => {
            let body = json!({ "allow": { "createBucket": true } });
            client.post_with_query(Call::UpdateKey, &[("id", key)], &body)?;
        }
        ImportChange::MakeBucket { bucket, alias, key } => {
            let body = match key {
                None => json!({ "globalAlias": alias }),
                Some(key) => json!({ "localAlias": { "accessKeyId": key, "alias": alias } }),
            };
            let made = client.post(Call::CreateBucket, &body)?;
            ids.insert(bucket.clone(), to_text(&made["id"]));
        }
        ImportChange::Quotas { bucket, max_size, max_objects } => {
            let quotas = json!({ "maxSize": max_size, "maxObjects": max_objects });
            let body = json!({ "quotas": quotas });
            client.post_with_query(Call::UpdateBucket, &[("id", &id(bucket))], &body)?;
        }
        ImportChange::Alias { bucket, alias, key } => {
            let body = match key {
                None => json!({ "bucketId": id(bucket), "globalAlias": alias }),
                Some(key) => {
                    json!({ "bucketId": id(bucket), "accessKeyId": key, "localAlias": alias })
                }
            };
            client.post(Call::AddBucketAlias, &body)?;
        }
        ImportChange::Allow { bucket, key, permissions, prefix } => {
            let body = format_grant(&id(bucket), key, *permissions, prefix.as_deref());
            client.post(Call::AllowBucketKey, &body)?;
        }
        ImportChange::Revoke { bucket, key, permissions, prefix } => {
            let body = format_grant(&id(bucket), key, *permissions, prefix.as_deref());
            client.post(Call::DenyBucketKey, &body)?;
        }
        ImportChange::RevokeCreateBuckets { key } => {
            let body = json!({ "deny": { "createBucket": true } });
            client.post_with_query(Call::UpdateKey, &[("id", key)], &body)?;
        }
        ImportChange::Expiry { key, expiration } => {
            let body = json!({ "expiration": expiration, "neverExpires": expiration.is_none() });
            client.post_with_query(Call::UpdateKey, &[("id", key)], &body)?;
        }
        ImportChange::Public { bucket, prefixes } => {
            let public = json!({ "enabled": prefixes.is_some(), "prefixes": prefixes });
            let body = json!({ "publicRead": public });
            client.post_with_query(Call::UpdateBucket, &[("id", &id(bucket))], &body)?;
        }
    }
    Ok(())
}

fn format_grant(
    bucket: &str,
    key: &str,
    [read, write, owner]: [bool; 3],
    prefix: Option<&str>,
) -> Value {
    let permissions = json!({ "read": read, "write": write, "owner": owner });
    let mut body = json!({ "bucketId": bucket, "accessKeyId": key, "permissions": permissions });
    if let Some(prefix) = prefix {
        body["prefix"] = json!(prefix);
    }
    body
}

/// A key for copying the objects, which exists only during the import.
pub struct TemporaryKey<'a> {
    client: &'a Client,
    pub id: String,
    pub secret: String,
}

impl<'a> TemporaryKey<'a> {
    pub fn new(client: &'a Client) -> Result<Self, Failure> {
        for key in as_list(&client.get(Call::ListKeys, &[])?) {
            if key["name"] == TEMPORARY_KEY_NAME && key["expired"] == true {
                client.send(Call::DeleteKey, &[("id", &to_text(&key["id"]))], None)?;
            }
        }
        let validity = u64::try_from(TEMPORARY_KEY_LIFETIME.as_millis()).unwrap_or(u64::MAX);
        let end = date::to_iso8601(Timestamp(wall_clock().0.saturating_add(validity)));
        let key = client
            .post(Call::CreateKey, &json!({ "name": TEMPORARY_KEY_NAME, "expiration": end }))?;
        Ok(Self {
            client,
            id: to_text(&key["accessKeyId"]),
            secret: to_text(&key["secretAccessKey"]),
        })
    }

    /// Gives the key access to a bucket. `local_alias` is for a bucket without a global one.
    pub fn grant_access(&self, bucket: &str, local_alias: Option<&str>) -> Result<(), Failure> {
        self.client.post(Call::AllowBucketKey, &format_grant(bucket, &self.id, [true; 3], None))?;
        if let Some(alias) = local_alias {
            let body = json!({ "bucketId": bucket, "accessKeyId": self.id, "localAlias": alias });
            self.client.post(Call::AddBucketAlias, &body)?;
        }
        Ok(())
    }

    pub fn delete(self) -> Result<(), Failure> {
        self.client.send(Call::DeleteKey, &[("id", &self.id)], None).map(|_| ())
    }
}
