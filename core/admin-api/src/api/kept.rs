//! The earlier contents of objects, which a site keeps while it lags.

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "LocalListKeptObjectsRequest"))]
pub struct KeptListRequest {
    /// The value of `next` in the last answer.
    pub after: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "LocalRestoreKeptObjectsRequest"))]
pub struct KeptRestoreRequest {
    /// Undelete only the objects of this bucket.
    pub bucket_id: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LocalListKeptObjectsResponse {
    pub objects: Vec<KeptObjectResp>,
    pub next: Option<String>,
    /// The node is still restoring or discarding them.
    pub is_busy: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct KeptObjectResp {
    pub bucket_id: String,
    /// The bucket's name. Null if it is deleted; then the object cannot be restored.
    pub bucket: Option<String>,
    pub key: String,
    /// The size of all kept versions.
    pub bytes: u64,
    /// When the newest kept version was written.
    pub last_modified: String,
    /// The object was deleted, and not only overwritten.
    pub is_deleted: bool,
    /// It was kept when nodes were lost, and stays until it is restored or discarded.
    pub is_offered: bool,
}
