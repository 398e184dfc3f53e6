//! Reads the buckets of any S3 store.

use std::rc::Rc;

use serde::Deserialize;

use super::{
    args::S3,
    inventory::{BucketAccess, Grant, Inventory, InventoryBucket, InventoryKey},
    settings,
    store::{Request, S3Connection, S3Store},
};
use crate::admin::Failure;

/// An access key from the arguments or the environment.
pub fn find_credentials(
    id: Option<String>,
    secret: Option<String>,
) -> Result<(String, String), Failure> {
    match (id, secret) {
        (Some(id), Some(secret)) => Ok((id, secret)),
        (None, None) => read_env("AWS_ACCESS_KEY_ID")
            .zip(read_env("AWS_SECRET_ACCESS_KEY"))
            .ok_or_else(|| {
                Failure::Usage(
                    "missing access key of the source. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or --access-key and --secret-key"
                        .to_owned(),
                )
            }),
        (Some(_), None) | (None, Some(_)) => {
            Err(Failure::Usage("--access-key and --secret-key must be used together".to_owned()))
        }
    }
}

pub fn read_env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// `mews import s3`.
pub fn read_source(args: S3) -> Result<Inventory, Failure> {
    let (id, secret) = find_credentials(args.access_key, args.secret_key)?;
    let region = args.region.or_else(|| read_env("AWS_REGION"));
    let store = open_store(&args.url, &id, &secret, region)?;
    let names = if args.bucket.is_empty() { list_buckets(&store)? } else { args.bucket };
    let mut inventory = Inventory::default();
    for name in names {
        inventory.add_bucket(name, &store);
    }
    if args.import_key {
        inventory.add_key(&id, &secret);
    } else {
        let hint = "no access key is imported. See --import-key, or `mews bucket allow`";
        inventory.notes.push(hint.to_owned());
    }
    Ok(inventory)
}

/// The store with its region.
pub fn open_store(
    url: &str,
    id: &str,
    secret: &str,
    region: Option<String>,
) -> Result<Rc<S3Store>, Failure> {
    let learns = region.is_none();
    let mut store = S3Store::new(url, id, secret, &region.unwrap_or("us-east-1".to_owned()))?;
    if learns {
        smol::block_on(store.detect_region(id, secret)).map_err(Failure::Failed)?;
    }
    Ok(Rc::new(store))
}

/// The names of the buckets that the key can list.
pub fn list_buckets(store: &S3Store) -> Result<Vec<String>, Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct BucketListXml {
        buckets: BucketsXml,
    }
    #[derive(Deserialize)]
    struct BucketsXml {
        #[serde(rename = "Bucket", default)]
        all: Vec<BucketXml>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct BucketXml {
        name: String,
    }
    let mut connection = S3Connection::new(store);
    let answer = smol::block_on(connection.send(store, &Request::new("GET", "", None)));
    let failed = |reason| Failure::Failed(format!("{}: cannot list buckets: {reason}", store.url));
    let text = answer.and_then(|answer| answer.require_success()).map_err(failed)?.text();
    let answer: BucketListXml =
        quick_xml::de::from_str(&text).map_err(|error| failed(error.to_string()))?;
    Ok(answer.buckets.all.into_iter().map(|line| line.name).collect())
}

impl Inventory {
    /// Adds a bucket that this store's key can read.
    pub fn add_bucket(&mut self, name: String, store: &Rc<S3Store>) {
        let access = BucketAccess { store: store.clone(), name: name.clone(), is_owner: true };
        let mut bucket = InventoryBucket { aliases: vec![name], ..InventoryBucket::default() };
        settings::read_all(&access, &mut bucket.settings, &mut self.notes);
        bucket.access = Some(access);
        self.buckets.push(bucket);
    }

    /// Adds a key with all permissions for all buckets.
    pub fn add_key(&mut self, id: &str, secret: &str) {
        let (id, secret) = (id.to_owned(), secret.to_owned());
        for bucket in &mut self.buckets {
            let permissions = [true; 3];
            bucket.grants.push(Grant { key: id.clone(), permissions, ..Grant::default() });
        }
        let (name, creates_buckets) = (id.clone(), true);
        self.keys.push(InventoryKey { id, name, secret, creates_buckets, expiration: None });
    }
}
