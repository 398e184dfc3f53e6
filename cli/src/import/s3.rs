//! Reads the buckets of any S3 store.

use serde::Deserialize;

use super::{
    args::S3,
    inventory::{Grant, Inventory, InventoryBucket, InventoryKey},
    settings,
};
use crate::{
    client::{
        DEFAULT_REGION, HttpResponse, S3Connection, S3Request, S3Store, key_from_args,
        key_from_env, read_env,
    },
    failure::Failure,
};

/// An access key from the arguments or the environment.
pub fn find_credentials(
    id: Option<&str>,
    secret: Option<&str>,
) -> Result<(String, String), Failure> {
    let missing = "missing access key of the source. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or --access-key and --secret-key";
    key_from_args(id, secret)?.or_else(key_from_env).ok_or_else(|| Failure::usage(missing))
}

/// `mews import s3`.
pub fn read_source(args: S3) -> Result<Inventory, Failure> {
    let (id, secret) = find_credentials(args.access_key.as_deref(), args.secret_key.as_deref())?;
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
) -> Result<S3Store, Failure> {
    let store = S3Store::resolve(url, region.as_deref().unwrap_or(DEFAULT_REGION))?;
    let store = store.with_key(id, secret);
    if region.is_some() {
        Ok(store)
    } else {
        detect_region(store, id, secret).map_err(Failure::Failed)
    }
}

/// The store with the region that it demands, if it demands another one. `id` and `secret` are its key.
pub fn detect_region(store: S3Store, id: &str, secret: &str) -> Result<S3Store, String> {
    let response = request_bucket_list(&store)?;
    match response.element("Region").filter(|region| !region.is_empty() && !response.is_success()) {
        Some(region) => Ok(store.with_region(region, id, secret)),
        None => Ok(store),
    }
}

fn request_bucket_list(store: &S3Store) -> Result<HttpResponse, String> {
    smol::block_on(S3Connection::new(store).send(&store.bucket(""), &S3Request::bucket("GET")))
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
    let answer = request_bucket_list(store);
    let failed = |reason| Failure::Failed(format!("{}: cannot list buckets: {reason}", store.url));
    let text = answer.and_then(HttpResponse::require_success).map_err(failed)?.text();
    let answer: BucketListXml =
        quick_xml::de::from_str(&text).map_err(|error| failed(error.to_string()))?;
    Ok(answer.buckets.all.into_iter().map(|line| line.name).collect())
}

impl Inventory {
    /// Adds a bucket that this store's key can read.
    pub fn add_bucket(&mut self, name: String, store: &S3Store) {
        let access = store.bucket(&name);
        let mut bucket = InventoryBucket { aliases: vec![name], ..InventoryBucket::default() };
        settings::read_all(&access, &mut bucket.settings, &mut self.notes);
        (bucket.access, bucket.has_owner_access) = (Some(access), true);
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
