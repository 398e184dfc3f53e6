//! Complete descriptions of buckets and objects. Backups store them as they are, so a field never
//! changes its meaning.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListBucketRecordsResponse {
    /// Identifies the cluster for its whole life.
    pub cluster_id: String,
    /// The clock of the node.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub time: String,
    /// The codes of the problems that suggest lost data or a wrong clock. A backup expires nothing
    /// then.
    pub doubts: Option<Vec<String>>,
    pub buckets: Vec<BucketRecord>,
    /// Only with `showOrigins`: by the IDs of those of the buckets that an import fills. Backups do
    /// not store them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub import_origins: BTreeMap<String, ImportOrigin>,
    /// The parameter `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// The bucket of another store from which `mews import` fills a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ImportOrigin {
    /// The URL of that store's S3 API.
    pub address: String,
    /// The key that has read it, if that store has no IDs.
    pub access_key_id: Option<String>,
    /// The name of the bucket there.
    pub bucket: String,
    /// Identifies that bucket among those of all stores, if its store has IDs.
    pub id: Option<String>,
    /// A digest for each item of access that imports have given, and that the source still gives.
    pub given: Vec<String>,
}

/// A bucket with all its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct BucketRecord {
    pub id: String,
    pub global_aliases: Vec<String>,
    pub grants: Vec<GrantRecord>,
    pub max_size: Option<u64>,
    pub max_objects: Option<u64>,
    /// The prefixes of objects that anybody may read. Empty for all objects, null for none.
    pub public_prefixes: Option<Vec<String>>,
    /// The documents that S3 returns, by their query parameters, such as `lifecycle`. `acl` is the
    /// name of a canned ACL.
    pub settings: BTreeMap<String, String>,
    /// Missing if no access key has created the bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub creator: Option<BucketCreator>,
}

/// The access key that has created a bucket. While it owns the bucket, its quota applies to
/// everybody's writes there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct BucketCreator {
    pub access_key_id: String,
    /// The name that the key had at that time.
    pub name: String,
}

/// The permissions and local aliases of an access key for a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct GrantRecord {
    pub access_key_id: String,
    pub read: bool,
    pub write: bool,
    pub owner: bool,
    pub prefixes: Vec<PrefixGrantRecord>,
    pub local_aliases: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PrefixGrantRecord {
    pub prefix: String,
    pub read: bool,
    pub write: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListObjectRecordsResponse {
    /// In the order of their keys' bytes. The versions of a key begin with the current one, and may
    /// continue on the next page.
    pub versions: Vec<ObjectRecord>,
    /// With `skipDamaged`: the keys of this page that have a damaged record, in order. Their
    /// versions on earlier pages are incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<String>,
    /// The parameter `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A version of an object, or a delete marker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ObjectRecord {
    pub key: String,
    /// Absent for the null version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    /// With milliseconds.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub modified: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delete_marker: bool,
    pub size: u64,
    /// Without quotes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub etag: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<ChecksumRecord>,
    /// `SSE-S3` or `SSE-C`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<String>,
    /// The stored header fields, user metadata included.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, HeaderRecord>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// A canned ACL other than `private`, if the settings of the bucket let it take effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acl: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionRecord>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub legal_hold: bool,
}

impl ObjectRecord {
    /// The value of `encryption` for the cluster's key.
    pub const SSE_S3: &str = "SSE-S3";
    /// The same for a client's key.
    pub const SSE_C: &str = "SSE-C";
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChecksumRecord {
    /// As in `x-amz-checksum-algorithm`.
    pub algorithm: String,
    /// `FULL_OBJECT` or `COMPOSITE`.
    #[serde(rename = "type")]
    pub scope: String,
    /// In Base64, without the number of parts.
    pub value: String,
}

/// The value of a header field: a text, or its bytes if they are not UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum HeaderRecord {
    Text(String),
    Bytes(Vec<u8>),
}

impl HeaderRecord {
    pub fn from_bytes(bytes: &[u8]) -> Self {
        String::from_utf8(bytes.to_vec())
            .map_or_else(|error| Self::Bytes(error.into_bytes()), Self::Text)
    }

    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RetentionRecord {
    /// `GOVERNANCE` or `COMPLIANCE`.
    pub mode: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub until: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListObjectPartsResponse {
    /// The ETag of the version, without quotes.
    pub etag: String,
    /// The lengths of its parts, in order. Empty unless it was uploaded in parts.
    pub sizes: Vec<u64>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn creator_in_a_backup_may_have_fields_of_a_later_release() {
        let stored = json!({ "accessKeyId": "GK1", "name": "app", "later": true });
        let creator: BucketCreator = serde_json::from_value(stored).unwrap();
        assert_eq!(creator.name, "app");
    }
}
