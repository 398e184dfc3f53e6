//! Converts rows to the records that backups store. The functions need no node, so they also serve
//! for the rows of stopped ones.

use std::collections::BTreeMap;

use mews_admin_api::api::{
    BucketCreator, BucketRecord, ChecksumRecord, GrantRecord, HeaderRecord, ObjectRecord,
    PrefixGrantRecord, RetentionRecord,
};
use mews_base::{date, id::BucketId};
use mews_domain::{bucket::public::effective_acl, data::Version};
use mews_s3::{
    bucket::document::print_settings,
    error::S3Error,
    request::{acl::canned_name, lock::mode_name},
};
use mews_store::table::{
    access::{AccessKeyRow, BucketRow, Permissions, SettingRow},
    lock::Lock,
    object::{Meta, MutableAttrs, ObjectRow, SseKey},
    public::Acl,
};

pub use mews_s3::list::versions::order_versions;

/// The record of a bucket. `setting_rows` has its rows of `Table::Setting`, by their names. `keys`
/// are access keys with their IDs; deleted ones, and those without access to the bucket, are
/// skipped.
///
/// # Errors
/// If the document of a setting cannot be printed.
pub fn describe_bucket<'a>(
    id: BucketId,
    row: &BucketRow,
    setting_rows: &BTreeMap<String, SettingRow>,
    keys: impl IntoIterator<Item = (&'a String, &'a AccessKeyRow)>,
) -> Result<BucketRecord, S3Error> {
    let grants = keys.into_iter().filter_map(|(key_id, key)| describe_grant(id, key_id, key));
    let public = row.public_read.value.as_ref();
    Ok(BucketRecord {
        id: id.to_string(),
        global_aliases: row.global_aliases().map(str::to_owned).collect(),
        grants: grants.collect(),
        max_size: row.quotas.value.max_size,
        max_objects: row.quotas.value.max_objects,
        public_prefixes: public.map(|public| public.prefixes.iter().cloned().collect()),
        settings: print_settings(row, setting_rows)?,
        creator: row
            .owner
            .clone()
            .map(|(access_key_id, name)| BucketCreator { access_key_id, name }),
    })
}

fn describe_grant(bucket: BucketId, key_id: &str, key: &AccessKeyRow) -> Option<GrantRecord> {
    let Permissions { read, write, owner } = key.permissions(bucket);
    let prefixes = key.prefix_permissions(bucket).into_iter().map(|(prefix, granted)| {
        PrefixGrantRecord { prefix, read: granted.read, write: granted.write }
    });
    let grant = GrantRecord {
        access_key_id: String::new(),
        read,
        write,
        owner,
        prefixes: prefixes.collect(),
        local_aliases: key.local_aliases(bucket).map(str::to_owned).collect(),
    };
    let is_granted = !key.deleted && grant != GrantRecord::default();
    is_granted.then(|| GrantRecord { access_key_id: key_id.to_owned(), ..grant })
}

/// The record of a version or a delete marker. `row` is one of [`order_versions`]: an object row
/// alone may have an outdated lock.
pub fn describe_object(key: &[u8], row: &ObjectRow, bucket: &BucketRow) -> ObjectRecord {
    let version = ObjectRecord {
        key: String::from_utf8_lossy(key).into_owned(),
        version_id: Version::of(row).id().map(|id| id.to_string()),
        modified: date::to_iso8601(row.last_modified()),
        ..ObjectRecord::default()
    };
    let Some(meta) = row.content.meta() else {
        return ObjectRecord { delete_marker: true, ..version };
    };
    // Nothing here is elided with `..`, so a new property does not compile until backups record it.
    let Meta { size, etag, headers, checksum: _, sse } = meta;
    let MutableAttrs { tags, acl } = &row.attrs;
    let Lock { retention, legal_hold, ballot: _ } = row.lock.unwrap_or_default();
    let encryption = sse.map(|sse| match sse.key {
        SseKey::Customer(_) => ObjectRecord::SSE_C,
        SseKey::Cluster(_) => ObjectRecord::SSE_S3,
    });
    let headers =
        headers.iter().map(|(name, value)| (name.clone(), HeaderRecord::from_bytes(value)));
    let acl = effective_acl(bucket, acl.value);
    ObjectRecord {
        size: *size,
        etag: etag.clone(),
        // A checksum would confirm a guess of the content that the client's key hides.
        checksum: describe_checksum(meta).filter(|_| encryption != Some(ObjectRecord::SSE_C)),
        encryption: encryption.map(str::to_owned),
        headers: headers.collect(),
        tags: tags.value.clone(),
        acl: (acl != Acl::Private).then(|| canned_name(acl).to_owned()),
        retention: retention.map(|retention| RetentionRecord {
            mode: mode_name(retention.mode).to_owned(),
            until: date::to_iso8601(retention.until),
        }),
        legal_hold: legal_hold == Some(true),
        ..version
    }
}

fn describe_checksum(meta: &Meta) -> Option<ChecksumRecord> {
    meta.checksum.as_ref().map(|checksum| ChecksumRecord {
        algorithm: checksum.algorithm.name().to_owned(),
        scope: checksum.scope.name().to_owned(),
        value: checksum.to_base64(None),
    })
}
