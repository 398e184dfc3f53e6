//! Changes the cluster as planned.

use std::{collections::BTreeMap, time::Duration};

use mews_core::{s3::date, time::Timestamp};
use serde_json::json;

use super::plan::ImportChange;
use crate::{
    admin::{
        Client, Failure,
        value::{as_list, to_text},
    },
    client::wall_clock,
};

/// The name of the key that copies the objects.
const TEMPORARY_KEY_NAME: &str = "mews-import (temporary)";

/// How long this key is valid, which limits the duration of one import. An interrupted one leaves the key behind, whose
/// secret nobody knows.
const TEMPORARY_KEY_LIFETIME: Duration = Duration::from_secs(7 * 86_400);

/// Applies changes. Returns the IDs of the new buckets, by their names in the source.
pub fn apply_changes(
    client: &Client,
    changes: &[ImportChange],
    mut ids: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Failure> {
    for change in changes {
        apply_change(client, change, &mut ids).map_err(|failure| match failure {
            Failure::Failed(reason) => Failure::Failed(format!(
                "{change}\n{reason}\nEarlier changes were applied. Fix the problem, then repeat the command"
            )),
            other @ (Failure::Usage(_) | Failure::Unconfirmed(_)) => other,
        })?;
    }
    Ok(ids)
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
            client.post("ImportKey", &body)?;
            if let Some(at) = expiration {
                client.post_with_query("UpdateKey", &[("id", id)], &json!({ "expiration": at }))?;
            }
        }
        ImportChange::CreateBuckets { key } => {
            let body = json!({ "allow": { "createBucket": true } });
            client.post_with_query("UpdateKey", &[("id", key)], &body)?;
        }
        ImportChange::MakeBucket { bucket, alias, key } => {
            let body = match key {
                None => json!({ "globalAlias": alias }),
                Some(key) => json!({ "localAlias": { "accessKeyId": key, "alias": alias } }),
            };
            let made = client.post("CreateBucket", &body)?;
            ids.insert(bucket.clone(), to_text(&made["id"]));
        }
        ImportChange::Quotas { bucket, max_size, max_objects } => {
            let quotas = json!({ "maxSize": max_size, "maxObjects": max_objects });
            let body = json!({ "quotas": quotas });
            client.post_with_query("UpdateBucket", &[("id", &id(bucket))], &body)?;
        }
        ImportChange::Alias { bucket, alias, key } => {
            let body = match key {
                None => json!({ "bucketId": id(bucket), "globalAlias": alias }),
                Some(key) => {
                    json!({ "bucketId": id(bucket), "accessKeyId": key, "localAlias": alias })
                }
            };
            client.post("AddBucketAlias", &body)?;
        }
        ImportChange::Allow { bucket, key, permissions, prefix } => {
            allow_key(client, &id(bucket), key, *permissions, prefix.as_deref())?;
        }
    }
    Ok(())
}

fn allow_key(
    client: &Client,
    bucket: &str,
    key: &str,
    [read, write, owner]: [bool; 3],
    prefix: Option<&str>,
) -> Result<(), Failure> {
    let permissions = json!({ "read": read, "write": write, "owner": owner });
    let mut body = json!({ "bucketId": bucket, "accessKeyId": key, "permissions": permissions });
    if let Some(prefix) = prefix {
        body["prefix"] = json!(prefix);
    }
    client.post("AllowBucketKey", &body).map(|_| ())
}

/// A key for copying the objects, which exists only during the import.
pub struct TemporaryKey<'a> {
    client: &'a Client,
    pub id: String,
    pub secret: String,
}

impl<'a> TemporaryKey<'a> {
    pub fn new(client: &'a Client) -> Result<Self, Failure> {
        for key in as_list(&client.get("ListKeys", &[])?) {
            if key["name"] == TEMPORARY_KEY_NAME && key["expired"] == true {
                client.post_empty("DeleteKey", &[("id", &to_text(&key["id"]))])?;
            }
        }
        let validity = u64::try_from(TEMPORARY_KEY_LIFETIME.as_millis()).unwrap_or(u64::MAX);
        let end = date::to_iso8601(Timestamp(wall_clock().0.saturating_add(validity)));
        let key =
            client.post("CreateKey", &json!({ "name": TEMPORARY_KEY_NAME, "expiration": end }))?;
        Ok(Self {
            client,
            id: to_text(&key["accessKeyId"]),
            secret: to_text(&key["secretAccessKey"]),
        })
    }

    /// Gives the key access to a bucket. Returns the bucket's name for this key.
    pub fn grant_access(&self, bucket: &str, alias: Option<&String>) -> Result<String, Failure> {
        allow_key(self.client, bucket, &self.id, [true; 3], None)?;
        if let Some(alias) = alias {
            return Ok(alias.clone());
        }
        // The bucket's ID is a valid and unique name, but too long.
        let alias: String = bucket.chars().take(40).collect();
        let body = json!({ "bucketId": bucket, "accessKeyId": self.id, "localAlias": alias });
        self.client.post("AddBucketAlias", &body)?;
        Ok(alias)
    }

    pub fn delete(self) -> Result<(), Failure> {
        self.client.post_empty("DeleteKey", &[("id", &self.id)]).map(|_| ())
    }
}
