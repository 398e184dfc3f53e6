//! Reads keys and buckets through the Admin API of Garage, which Mews has, too.

use std::rc::Rc;

use serde_json::Value;

use super::{
    args::Garage,
    inventory::{Access, Bucket, Grant, Inventory, Key},
    s3::variable,
    settings,
    store::Store,
};
use crate::admin::{
    Client, Failure,
    value::{list, text},
};

/// `mews import garage`.
pub fn import(args: Garage) -> Result<Inventory, Failure> {
    let token = args.token.or_else(|| variable("GARAGE_ADMIN_TOKEN")).ok_or_else(|| {
        Failure::Usage(
            "missing admin token of Garage. Set --token or GARAGE_ADMIN_TOKEN".to_owned(),
        )
    })?;
    let client = Client::of_source(&args.url, token)?;
    let endpoint = args.s3.unwrap_or_else(|| client.s3());
    let mut store = Store::new(&endpoint, "", "", "garage")?;
    smol::block_on(store.learn_region("", "")).map_err(|reason| {
        Failure::Failed(format!("{reason}. Set --s3 to the S3 endpoint of Garage"))
    })?;
    let mut inventory = read(&client, &store)?;
    for bucket in &mut inventory.buckets {
        match &bucket.access {
            Some(access) if access.owns => {
                settings::read(access, &mut bucket.settings, &mut inventory.notes);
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
pub fn read(client: &Client, store: &Store) -> Result<Inventory, Failure> {
    let mut answers = Answers::default();
    for key in list(&client.get("ListKeys", &[])?) {
        let query = [("id", &*text(&key["id"])), ("showSecretKey", "true")];
        answers.keys.push(client.get("GetKeyInfo", &query)?);
    }
    for bucket in list(&client.get("ListBuckets", &[])?) {
        answers.buckets.push(client.get("GetBucketInfo", &[("id", &text(&bucket["id"]))])?);
    }
    Ok(answers.inventory(store))
}

/// The answers of `GetKeyInfo` and `GetBucketInfo`.
#[derive(Default)]
pub struct Answers {
    pub keys: Vec<Value>,
    pub buckets: Vec<Value>,
}

impl Answers {
    pub fn inventory(&self, store: &Store) -> Inventory {
        let mut inventory = Inventory::default();
        for key in &self.keys {
            if key["expired"] == true {
                inventory.notes.push(format!("key {}: expired", named(key)));
            } else if key["secretAccessKey"].is_null() {
                let reason = "the token may not read its secret";
                inventory.notes.push(format!("key {}: {reason}", named(key)));
            } else {
                inventory.keys.push(key_of(key));
            }
        }
        for info in &self.buckets {
            let bucket = self.bucket(info, store);
            // Only Mews has this.
            if info["publicRead"]["enabled"] == true {
                let note = "public read access is not imported; see `mews bucket public`";
                inventory.notes.push(format!("bucket {}: {note}", bucket.name()));
            }
            inventory.buckets.push(bucket);
        }
        inventory
    }

    fn bucket(&self, info: &Value, store: &Store) -> Bucket {
        let mut bucket = Bucket {
            id: text(&info["id"]),
            aliases: strings(&info["globalAliases"]),
            grants: list(&info["keys"]).iter().map(grant).collect(),
            max_size: info["quotas"]["maxSize"].as_u64(),
            max_objects: info["quotas"]["maxObjects"].as_u64(),
            objects: info["objects"].as_u64(),
            settings: settings::website(&info["websiteConfig"]).into_iter().collect(),
            access: None,
        };
        bucket.access = self.access(&bucket, store);
        bucket
    }

    /// A key that may read the bucket, preferably one that may read its settings, too.
    fn access(&self, bucket: &Bucket, store: &Store) -> Option<Access> {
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
                list(&key["buckets"]).iter().any(|other| {
                    other["id"] != bucket.id.as_str()
                        && strings(&other["localAliases"]).contains(name)
                })
            };
            let shared = bucket.aliases.iter().filter(|name| !hidden(name));
            let name = grant.aliases.iter().chain(shared).next()?.clone();
            let store = Rc::new(store.with_key(&grant.key, secret));
            Some(Access { store, name, owns: grant.permissions[2] })
        })
    }
}

fn named(key: &Value) -> String {
    format!("{} ({})", text(&key["accessKeyId"]), text(&key["name"]))
}

fn key_of(key: &Value) -> Key {
    Key {
        id: text(&key["accessKeyId"]),
        name: text(&key["name"]),
        secret: text(&key["secretAccessKey"]),
        creates_buckets: key["permissions"]["createBucket"] == true,
        expiration: key["expiration"].as_str().map(str::to_owned),
    }
}

fn grant(key: &Value) -> Grant {
    let may = |what: &Value, name: &str| what[name] == true;
    let permissions = &key["permissions"];
    let prefix = |part: &Value| (text(&part["prefix"]), ["read", "write"].map(|it| may(part, it)));
    Grant {
        key: text(&key["accessKeyId"]),
        permissions: ["read", "write", "owner"].map(|name| may(permissions, name)),
        prefixes: list(&key["prefixes"]).iter().map(prefix).collect(),
        aliases: strings(&key["bucketLocalAliases"]),
    }
}

fn strings(value: &Value) -> Vec<String> {
    list(value).iter().map(text).collect()
}
