//! Reads keys and buckets through the Admin API of Garage, which Mews has, too.

use serde_json::Value;

use super::{
    args::Garage,
    inventory::{Grant, Inventory, InventoryBucket, InventoryKey},
    s3, settings,
};
use crate::{
    admin::{
        Client,
        value::{as_list, to_text},
    },
    client::{S3Bucket, S3Store, read_env},
    failure::Failure,
};

/// `mews import garage`.
pub fn read_source(args: Garage) -> Result<Inventory, Failure> {
    let token = args.token.or_else(|| read_env("GARAGE_ADMIN_TOKEN")).ok_or_else(|| {
        Failure::usage("missing admin token of Garage. Set --token or GARAGE_ADMIN_TOKEN")
    })?;
    let client = Client::for_import_source(&args.url, token)?;
    let endpoint = args.s3.unwrap_or_else(|| client.default_s3_endpoint());
    let store =
        s3::detect_region(S3Store::resolve(&endpoint, "garage")?, "", "").map_err(|reason| {
            Failure::Failed(format!("{reason}. Set --s3 to the S3 endpoint of Garage"))
        })?;
    let mut inventory = read_inventory(&client, &store)?;
    for bucket in &mut inventory.buckets {
        match &bucket.access {
            Some(access) if bucket.has_owner_access => {
                settings::read_all(access, &mut bucket.settings, &mut inventory.notes);
            }
            // The preview says that no key may read it.
            None => {}
            Some(_) => inventory.notes.push(format!(
                "bucket {}: no key owns it, so its CORS and lifecycle rules cannot be read",
                bucket.name()
            )),
        }
    }
    Ok(inventory)
}

/// Reads the keys and buckets from the Admin API. `store` is the S3 API.
pub fn read_inventory(client: &Client, store: &S3Store) -> Result<Inventory, Failure> {
    let mut answers = AdminResponses::default();
    for key in as_list(&client.get("ListKeys", &[])?) {
        let query = [("id", &*to_text(&key["id"])), ("showSecretKey", "true")];
        answers.keys.push(client.get("GetKeyInfo", &query)?);
    }
    for bucket in as_list(&client.get("ListBuckets", &[])?) {
        answers.buckets.push(client.get("GetBucketInfo", &[("id", &to_text(&bucket["id"]))])?);
    }
    Ok(answers.to_inventory(store))
}

/// The answers of `GetKeyInfo` and `GetBucketInfo`.
#[derive(Default)]
pub struct AdminResponses {
    pub keys: Vec<Value>,
    pub buckets: Vec<Value>,
}

impl AdminResponses {
    pub fn to_inventory(&self, store: &S3Store) -> Inventory {
        let mut inventory = Inventory::default();
        for key in &self.keys {
            if key["expired"] == true {
                inventory.notes.push(format!("key {}: expired", format_id_and_name(key)));
            } else if key["secretAccessKey"].is_null() {
                let reason = "the token may not read its secret";
                inventory.notes.push(format!("key {}: {reason}", format_id_and_name(key)));
            } else {
                inventory.keys.push(parse_key(key));
            }
        }
        for info in &self.buckets {
            let bucket = self.parse_bucket(info, store);
            // Only Mews has this.
            if info["publicRead"]["enabled"] == true {
                let note = "public read access is not imported; see `mews bucket public`";
                inventory.notes.push(format!("bucket {}: {note}", bucket.name()));
            }
            inventory.buckets.push(bucket);
        }
        inventory
    }

    fn parse_bucket(&self, info: &Value, store: &S3Store) -> InventoryBucket {
        let mut bucket = InventoryBucket {
            id: to_text(&info["id"]),
            aliases: to_strings(&info["globalAliases"]),
            grants: as_list(&info["keys"]).iter().map(parse_grant).collect(),
            max_size: info["quotas"]["maxSize"].as_u64(),
            max_objects: info["quotas"]["maxObjects"].as_u64(),
            objects: info["objects"].as_u64(),
            settings: settings::website_from_config(&info["websiteConfig"]).into_iter().collect(),
            ..InventoryBucket::default()
        };
        if let Some((access, is_owner)) = self.find_access(&bucket, store) {
            (bucket.access, bucket.has_owner_access) = (Some(access), is_owner);
        }
        bucket
    }

    /// A key that may read the bucket, and whether it is an owner. Owners come first, because they may read the settings.
    fn find_access(&self, bucket: &InventoryBucket, store: &S3Store) -> Option<(S3Bucket, bool)> {
        let usable = |grant: &&Grant| grant.permissions[0];
        let mut grants: Vec<&Grant> = bucket.grants.iter().filter(usable).collect();
        grants.sort_by_key(|grant| !grant.permissions[2]);
        grants.into_iter().find_map(|grant| {
            let key = self
                .keys
                .iter()
                .find(|key| key["accessKeyId"] == grant.key.as_str() && key["expired"] != true)?;
            let secret = key["secretAccessKey"].as_str()?;
            // A key's local alias for another bucket hides the global alias.
            let hidden = |name: &&String| {
                as_list(&key["buckets"]).iter().any(|other| {
                    other["id"] != bucket.id.as_str()
                        && to_strings(&other["localAliases"]).contains(name)
                })
            };
            let shared = bucket.aliases.iter().filter(|name| !hidden(name));
            let name = grant.aliases.iter().chain(shared).next()?;
            Some((store.with_key(&grant.key, secret).bucket(name), grant.permissions[2]))
        })
    }
}

fn format_id_and_name(key: &Value) -> String {
    format!("{} ({})", to_text(&key["accessKeyId"]), to_text(&key["name"]))
}

fn parse_key(key: &Value) -> InventoryKey {
    InventoryKey {
        id: to_text(&key["accessKeyId"]),
        name: to_text(&key["name"]),
        secret: to_text(&key["secretAccessKey"]),
        creates_buckets: key["permissions"]["createBucket"] == true,
        expiration: key["expiration"].as_str().map(str::to_owned),
    }
}

fn parse_grant(key: &Value) -> Grant {
    let may = |what: &Value, name: &str| what[name] == true;
    let permissions = &key["permissions"];
    let prefix =
        |part: &Value| (to_text(&part["prefix"]), ["read", "write"].map(|it| may(part, it)));
    Grant {
        key: to_text(&key["accessKeyId"]),
        permissions: ["read", "write", "owner"].map(|name| may(permissions, name)),
        prefixes: as_list(&key["prefixes"]).iter().map(prefix).collect(),
        aliases: to_strings(&key["bucketLocalAliases"]),
    }
}

fn to_strings(value: &Value) -> Vec<String> {
    as_list(value).iter().map(to_text).collect()
}
