//! GetBucketTagging, PutBucketTagging, DeleteBucketTagging.

use bytes::Bytes;
use mews_store::table::{
    access::{Lww, SettingRow},
    object::Tags,
};

use crate::{
    bucket::setting::Setting,
    error::{Code, S3Error},
    request::tagging::{TagSet, collect_tags, parse_tags, to_xml},
};

const BUCKET_TAGS_MAX: usize = 50;

/// The tags of a bucket, stored as their XML document.
pub(crate) struct BucketTagging;

impl Setting for BucketTagging {
    type Value = Option<String>;
    type Row = SettingRow;
    const NAME: &str = "tagging";
    const PUT_STATUS: u16 = 204;
    const UNSET_ERROR: Option<(Code, &str)> =
        Some((Code::NoSuchTagSet, "The TagSet does not exist"));

    fn field_mut(row: &mut SettingRow) -> &mut Lww<Option<String>> {
        &mut row.document
    }

    fn parse(document: &[u8]) -> Result<Option<String>, S3Error> {
        to_bucket_document(&parse_tags(document, BUCKET_TAGS_MAX)?)
    }

    fn to_xml(document: &Option<String>) -> Result<Bytes, S3Error> {
        Ok(document.clone().unwrap_or_default().into())
    }
}

/// The stored form of the tags in a `CreateBucketConfiguration`.
pub(crate) fn of_new_bucket(tag_set: TagSet) -> Result<Option<String>, S3Error> {
    to_bucket_document(&collect_tags(tag_set, BUCKET_TAGS_MAX)?)
}

/// Whether a bucket has each wanted tag. Both arguments are in the stored form.
pub(super) fn contains_all(stored: Option<&str>, wanted: &str) -> Result<bool, S3Error> {
    let Some(stored) = stored else { return Ok(false) };
    let stored = parse_tags(stored.as_bytes(), BUCKET_TAGS_MAX)?;
    let wanted = parse_tags(wanted.as_bytes(), BUCKET_TAGS_MAX)?;
    Ok(wanted.iter().all(|(key, value)| stored.get(key) == Some(value)))
}

fn to_bucket_document(tags: &Tags) -> Result<Option<String>, S3Error> {
    if tags.is_empty() {
        return Ok(None);
    }
    Ok(Some(String::from_utf8_lossy(&to_xml(tags)?).into_owned()))
}
