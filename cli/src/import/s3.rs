//! `mews import s3`: reads the buckets of any store through the S3 API alone.
//!
//! That API shows no access keys, permissions or quotas. So only the buckets are imported, with
//! their settings and objects.

use super::{
    args::S3,
    leading_slash::deny_leading_slashes,
    minio_defaults::apply_defaults,
    store::{Credentials, add_own_key, find_address, list_buckets, send_get, skip_bucket},
};
use crate::{
    client::{S3Bucket, read_env},
    failure::Failure,
    transfer::{
        model::{
            census::HiddenKeys,
            inventory::{Inventory, SourceBucket},
            options::TransferOptions,
            setting::list_imported_kinds,
            source::ObjectSource,
        },
        read::settings::read_from_source,
    },
};

/// Reads the selected buckets. With `--bucket`, the key need not be allowed to list all buckets.
pub fn read_source(args: S3, options: &TransferOptions) -> Result<Inventory, Failure> {
    let key =
        Credentials::find(args.access_key, args.secret_key, args.session_token, args.import_key)?;
    let store = key.open_store(&args.url, args.region.or_else(|| read_env("AWS_REGION")))?;
    let mut names = if args.bucket.is_empty() { list_buckets(&store)? } else { args.bucket };
    names.sort();
    names.dedup();
    // Temporary credentials have another ID at each import.
    let access_key_id = key.session_token.is_none().then(|| key.id.clone());
    let mut inventory =
        Inventory { address: find_address(&store), access_key_id, ..Inventory::default() };
    for name in names {
        let unread = SourceBucket { aliases: vec![name.clone()], ..SourceBucket::default() };
        if !options.selects_name(&name) {
            inventory.other_buckets.push(unread);
            continue;
        }
        match read_bucket(&key, store.bucket(&name)) {
            Ok(Some(bucket)) => inventory.buckets.push(bucket),
            Ok(None) => return Err(Failure::Failed(format!("the source has no bucket {name}"))),
            Err(reason) => {
                skip_bucket(&mut inventory, &store, &name, &reason)?;
                inventory.other_buckets.push(unread);
            }
        }
    }
    if args.import_key {
        add_own_key(&mut inventory, &key);
    } else {
        inventory.notes.hint("no access key is imported. See --import-key, or `mews bucket allow`");
    }
    Ok(inventory)
}

/// Reads the settings of one bucket, from the bucket's own region. `None` if the bucket does not
/// exist.
fn read_bucket(key: &Credentials, s3_bucket: S3Bucket) -> Result<Option<SourceBucket>, String> {
    let name = s3_bucket.name.clone();
    let probe = "list-type=2&max-keys=1";
    let store = key.follow_region(s3_bucket, probe).map_err(|failure| failure.to_string())?;
    let s3_bucket = store.bucket(&name);
    let listed = send_get(&s3_bucket, probe)?;
    if listed.code() == "NoSuchBucket" {
        return Ok(None);
    } else if !listed.is_success() {
        return Err(format!("cannot list it: {}", listed.error_text()));
    }
    let mut bucket = SourceBucket { aliases: vec![name], ..SourceBucket::default() };
    read_from_source(&mut bucket, &s3_bucket, &list_imported_kinds())?;
    if listed.header("server") == Some("MinIO") {
        apply_defaults(&mut bucket, &s3_bucket, &serde_json::Value::Null);
        deny_leading_slashes(&mut bucket);
        bucket.hidden_keys = HiddenKeys::Uncounted("the S3 API has no count of them".to_owned());
    }
    // A setting that could not be read may be what keeps the public out.
    if !bucket.knows_restrictions() {
        bucket.close_public_access();
    }
    // On AWS, a website serves only public objects.
    bucket.has_limited_website = true;
    bucket.object_source = Some(ObjectSource::Store(s3_bucket.into()));
    bucket.has_owner_access = true;
    Ok(Some(bucket))
}
