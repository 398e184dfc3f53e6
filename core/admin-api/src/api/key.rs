//! Answers about access keys and admin tokens.

use serde::{Deserialize, Serialize};

use super::{AccessWay, GetBucketInfoKeyPrefix, NewQuotas, PermissionFlags};

/// A token of the configuration has no `id` and no `created`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetAdminTokenInfoResponse {
    pub id: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub created: Option<String>,
    pub name: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub expiration: Option<String>,
    pub expired: bool,
    pub scope: Vec<String>,
    /// For a session: the ID of the token with which it ends, or `admin_token` for that of the
    /// configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct CreateAdminTokenResponse {
    #[serde(flatten)]
    pub info: GetAdminTokenInfoResponse,
    pub secret_token: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListKeysResponseItem {
    pub id: String,
    pub name: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub created: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub expiration: Option<String>,
    pub expired: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct GetKeyInfoResponse {
    pub access_key_id: String,
    pub secret_access_key: Option<String>,
    /// When the secret before the last rotation ends. Absent once it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_secret_expiration: Option<String>,
    pub name: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub created: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub expiration: Option<String>,
    pub expired: bool,
    pub permissions: KeyFlags,
    pub buckets: Vec<KeyInfoBucketResponse>,
    /// Only with `showWays`: the key's access that needs no permission, without the ACLs of
    /// objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ways: Option<Vec<KeyInfoWay>>,
    pub quotas: NewQuotas,
    /// Only for a key with a quota, and if the nodes of its buckets answer.
    pub usage: Option<KeyUsage>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct KeyInfoWay {
    pub bucket_id: String,
    pub global_aliases: Vec<String>,
    pub way: AccessWay,
}

/// The contents of all buckets that a key owns.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct KeyUsage {
    pub objects: u64,
    /// Includes older versions and the parts of unfinished uploads.
    pub bytes: u64,
    pub metadata_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct KeyInfoBucketResponse {
    pub id: String,
    pub global_aliases: Vec<String>,
    pub local_aliases: Vec<String>,
    pub permissions: PermissionFlags,
    pub prefixes: Vec<GetBucketInfoKeyPrefix>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "KeyPerm"))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyFlags {
    /// In a request, this permission stays unchanged if false or omitted.
    pub create_bucket: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct RotateKeyRequest {
    /// How long the present secret stays valid, at most a year. By default, it ends at once.
    pub overlap_secs: u64,
}
