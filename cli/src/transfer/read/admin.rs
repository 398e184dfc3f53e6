//! Reads the access keys and buckets of an import's source through its Admin API.
//!
//! Garage and Mews describe them in the same way, so the cluster that receives a transfer is parsed
//! here, too.

use mews_admin_api::call::Call;
use serde_json::Value;

use super::settings::website_from_config;
use crate::{
    admin::{
        Client, LIST_PAGE_SIZE,
        value::{as_list, to_text},
    },
    client::{S3Bucket, S3Store},
    failure::Failure,
    transfer::model::{
        grant::{Grant, Permissions},
        inventory::{Inventory, InventoryKey, SourceBucket},
        setting::WEBSITE,
        source::ObjectSource,
    },
};

/// A key or a bucket that the store lists, but for whose details it answers with an error.
pub struct UnreadableItem {
    /// `GetKeyInfo` or `GetBucketInfo`.
    pub call: Call,
    /// The item in the answer to `ListKeys` or `ListBuckets`.
    pub listed: Value,
    pub error: String,
}

/// Lists all keys and buckets, and fetches the details of the keys and the wanted buckets. Those
/// whose details the store refuses are returned separately.
pub fn fetch_readable(
    client: &Client,
    mut wants_bucket: impl FnMut(&SourceBucket) -> bool,
) -> Result<(AdminResponses, Vec<UnreadableItem>), Failure> {
    let mut unreadable = Vec::new();
    let mut fetch_all = |noun: &str, items: &[Value], call, parameters: &[(&str, &str)]| {
        let mut answers = Vec::new();
        for item in items {
            let id = to_text(&item["id"]);
            let response = client.get_response(call, &[&[("id", &*id)], parameters].concat())?;
            match client.parse_response(&response) {
                Ok(answer) => answers.push(answer),
                Err(failure) => unreadable.push(UnreadableItem {
                    call,
                    listed: item.clone(),
                    error: format!("cannot read {noun} {id}: {failure}"),
                }),
            }
        }
        Ok::<_, Failure>(answers)
    };
    // Only Mews tells the public access of a listed bucket. Its earlier releases refuse an ID as
    // the offset of a page.
    let first = client.send(Call::ListBuckets, &[], None)?;
    let is_mews = as_list(&first).iter().any(|listed| listed["publicAccess"].is_object());
    let pager = if is_mews { client.clone() } else { client.clone().with_pages_by_id() };
    let mut buckets = match as_list(&first) {
        all if all.len() < LIST_PAGE_SIZE => all.to_vec(),
        _ => as_list(&pager.send_for_pages(Call::ListBuckets, LIST_PAGE_SIZE)?).to_vec(),
    };
    let keys = pager.send_for_pages(Call::ListKeys, LIST_PAGE_SIZE)?;
    let keys = fetch_all("key", as_list(&keys), Call::GetKeyInfo, &[("showSecretKey", "true")])?;
    // Only the wanted buckets are fetched, because Garage spends tens of milliseconds on the token
    // of each request.
    buckets.retain(|listed| wants_bucket(&parse_listed_bucket(listed)));
    let buckets = fetch_all("bucket", &buckets, Call::GetBucketInfo, &[])?;
    Ok((AdminResponses { keys, buckets }, unreadable))
}

/// The answers to `GetKeyInfo` for each key, and to `GetBucketInfo` for each bucket.
#[derive(Default)]
pub struct AdminResponses {
    pub keys: Vec<Value>,
    pub buckets: Vec<Value>,
}

impl AdminResponses {
    /// Converts the answers. The buckets keep their order. `store` is the S3 API of the same store.
    pub fn to_inventory(&self, store: &S3Store) -> Inventory {
        let mut inventory = Inventory { is_complete: true, ..Inventory::default() };
        for key in &self.keys {
            if key["secretAccessKey"].is_null() {
                let id = to_text(&key["accessKeyId"]);
                let name = to_text(&key["name"]);
                inventory.notes.report_omission(format!(
                    "key {id} ({name}): the token may not read its secret"
                ));
            } else {
                inventory.keys.push(parse_key(key));
            }
        }
        inventory.buckets =
            self.buckets.iter().map(|info| self.parse_bucket(info, store)).collect();
        inventory
    }

    /// Converts an answer to `GetBucketInfo`, and finds an access key for the bucket's objects.
    fn parse_bucket(&self, info: &Value, store: &S3Store) -> SourceBucket {
        let mut bucket = parse_bucket_info(info);
        // The objects are read with one of the store's own access keys. An owner is preferred,
        // because only an owner may read the settings, too.
        let mut readers: Vec<&Grant> =
            bucket.grants.iter().filter(|it| it.permissions.read).collect();
        readers.sort_by_key(|grant| !grant.permissions.owner);
        let opened = readers.into_iter().find_map(|grant| {
            Some((self.open_with_grant(&bucket, grant, store)?, grant.permissions.owner))
        });
        if let Some((s3_bucket, is_owner)) = opened {
            bucket.object_source = Some(ObjectSource::Store(s3_bucket.into()));
            bucket.has_owner_access = is_owner;
        }
        bucket
    }

    /// Addresses a bucket with the access key of a grant. Returns `None` if that key has expired,
    /// if its secret is unknown, or if it has no name for the bucket.
    fn open_with_grant(
        &self,
        bucket: &SourceBucket,
        grant: &Grant,
        store: &S3Store,
    ) -> Option<S3Bucket> {
        let is_usable =
            |key: &&Value| key["accessKeyId"] == grant.key.as_str() && key["expired"] != true;
        let key = self.keys.iter().find(is_usable)?;
        let secret = key["secretAccessKey"].as_str()?;
        // If the key has a local alias for another bucket, that hides a global alias of the same
        // name.
        let is_hidden = |name: &String| {
            as_list(&key["buckets"]).iter().any(|other| {
                other["id"] != bucket.id.as_str()
                    && to_strings(&other["localAliases"]).contains(name)
            })
        };
        let global = bucket.aliases.iter().filter(|name| !is_hidden(name));
        let name = grant.aliases.iter().chain(global).next()?;
        Some(store.with_key(&grant.key, secret).bucket(name))
    }
}

/// Converts an answer to `GetBucketInfo`. Of the settings, that answer only has the website.
pub fn parse_bucket_info(info: &Value) -> SourceBucket {
    let mut bucket = SourceBucket {
        id: to_text(&info["id"]),
        origin_id: Some(to_text(&info["id"])),
        aliases: to_strings(&info["globalAliases"]),
        grants: as_list(&info["keys"]).iter().map(parse_grant).collect(),
        max_size: info["quotas"]["maxSize"].as_u64(),
        max_objects: info["quotas"]["maxObjects"].as_u64(),
        objects: info["objects"].as_u64(),
        ..SourceBucket::default()
    };
    if info["publicRead"]["enabled"] == true {
        bucket.public_prefixes = Some(to_strings(&info["publicRead"]["prefixes"]));
    }
    bucket.replace_setting(WEBSITE, website_from_config(&info["websiteConfig"]));
    bucket
}

/// Converts an item in the answer to `ListBuckets`, which has only the ID and the names of a
/// bucket.
pub fn parse_listed_bucket(listed: &Value) -> SourceBucket {
    let to_grant = |local: &Value| Grant {
        key: to_text(&local["accessKeyId"]),
        aliases: vec![to_text(&local["alias"])],
        ..Grant::default()
    };
    SourceBucket {
        id: to_text(&listed["id"]),
        origin_id: Some(to_text(&listed["id"])),
        aliases: to_strings(&listed["globalAliases"]),
        grants: as_list(&listed["localAliases"]).iter().map(to_grant).collect(),
        ..SourceBucket::default()
    }
}

/// Converts an answer to `GetKeyInfo`. The secret stays empty if the answer lacks it.
pub fn parse_key(key: &Value) -> InventoryKey {
    let has_expired = key["expired"] == true;
    InventoryKey {
        id: to_text(&key["accessKeyId"]),
        name: to_text(&key["name"]),
        secret: key["secretAccessKey"].as_str().unwrap_or_default().to_owned(),
        creates_buckets: key["permissions"]["createBucket"] == true,
        quotas: (key["quotas"]["maxSize"].as_u64(), key["quotas"]["maxObjects"].as_u64()),
        expiration: key["expiration"].as_str().map(str::to_owned),
        disabled_reason: if has_expired { Some("it has expired".to_owned()) } else { None },
        ..InventoryKey::default()
    }
}

fn parse_permissions(flags: &Value) -> Permissions {
    Permissions {
        read: flags["read"] == true,
        write: flags["write"] == true,
        owner: flags["owner"] == true,
    }
}

/// Converts one of the `keys` in an answer to `GetBucketInfo`.
fn parse_grant(key: &Value) -> Grant {
    let parse_prefix = |part: &Value| {
        (to_text(&part["prefix"]), Permissions { owner: false, ..parse_permissions(part) })
    };
    Grant {
        key: to_text(&key["accessKeyId"]),
        permissions: parse_permissions(&key["permissions"]),
        prefixes: as_list(&key["prefixes"]).iter().map(parse_prefix).collect(),
        aliases: to_strings(&key["bucketLocalAliases"]),
    }
}

fn to_strings(value: &Value) -> Vec<String> {
    as_list(value).iter().map(to_text).collect()
}
