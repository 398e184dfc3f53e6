//! Answers about buckets and objects.

use mews_domain::website::{RedirectTarget, WebsiteRule};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListBucketsResponseItem {
    pub id: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub created: String,
    pub global_aliases: Vec<String>,
    pub local_aliases: Vec<BucketLocalAlias>,
    pub public_access: PublicAccessResp,
    /// All access to the bucket that needs no permission for it.
    pub ways: Vec<AccessWay>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct BucketLocalAlias {
    pub access_key_id: String,
    pub alias: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct GetBucketInfoResponse {
    pub id: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub created: String,
    pub global_aliases: Vec<String>,
    pub website_access: bool,
    pub website_config: Option<GetBucketInfoWebsiteResponse>,
    pub keys: Vec<GetBucketInfoKey>,
    pub objects: u64,
    pub bytes: u64,
    /// Current and older versions, and delete markers.
    pub versions: u64,
    /// The names, headers and tags of objects, versions and unfinished uploads, as a quota counts
    /// them.
    pub metadata_bytes: u64,
    pub unfinished_uploads: u64,
    pub unfinished_multipart_uploads: u64,
    pub unfinished_multipart_upload_parts: u64,
    pub unfinished_multipart_upload_bytes: u64,
    pub quotas: NewQuotas,
    pub public_access: PublicAccessResp,
    /// All access to the bucket that needs no permission for it. `keys` has the permissions.
    pub ways: Vec<AccessWay>,
    pub public_read: GetBucketInfoPublicRead,
    #[cfg_attr(test, schemars(extend("enum" = ["Enabled", "Suspended", null])))]
    pub versioning: Option<String>,
    pub object_lock: bool,
    /// The lock that a new version gets, unless its upload has another one.
    pub default_retention: Option<BucketRetention>,
    /// Whether new objects get SSE-S3 by default.
    pub default_encryption: bool,
    pub notification_rules: Vec<BucketNotificationRule>,
    #[cfg_attr(test, schemars(with = "i32", range(min = 1)))]
    pub index_shards: u16,
    /// The index is moving to `indexShards` shards. Meanwhile, `objects` and `bytes` count recently
    /// moved objects twice.
    pub resharding: bool,
    #[cfg_attr(test, schemars(extend("enum" = ["private", "public-read", "public-read-write", "authenticated-read"])))]
    pub acl: String,
    #[cfg_attr(test, schemars(extend("enum" = ["private", "public", null])))]
    pub policy: Option<String>,
    #[cfg_attr(test, schemars(length(max = 100)))]
    pub cors_rules: Option<Vec<CorsRuleResponse>>,
    #[cfg_attr(test, schemars(with = "Option<Vec<serde_json::Map<String, Value>>>"))]
    pub lifecycle_rules: Option<Vec<Value>>,
    /// Changes with `corsRules`, `publicRead`, `websiteConfig` and `quotas`. See `ifRevision` of
    /// UpdateBucket.
    pub revision: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, schemars(rename = "cors.RuleResponse", extend("required" = ["AllowedOrigin", "AllowedMethod"])))]
pub struct CorsRuleResponse {
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_seconds: Option<i64>,
    pub allowed_origin: Vec<String>,
    pub allowed_method: Vec<String>,
    pub allowed_header: Vec<String>,
    pub expose_header: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "PublicAccess"))]
#[serde(rename_all = "camelCase")]
pub struct PublicAccessResp {
    pub is_public: bool,
    pub openings: Vec<PublicAccessOpening>,
    /// Single objects are public if their own ACL says so.
    pub object_acls: bool,
    /// The public settings that are stored, but not in force.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overridden: Vec<OverriddenSetting>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OverriddenSetting {
    #[cfg_attr(test, schemars(extend("enum" = ["prefixes", "policy", "acl", "website"])))]
    pub setting: String,
    /// For people: a public access block, or the configuration of the node that answers.
    pub reason: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct PublicAccessOpening {
    #[cfg_attr(test, schemars(extend("enum" = ["prefixes", "policy", "acl", "website"])))]
    pub setting: String,
    pub text: String,
    /// Set for a website that serves only the objects that the policy, a public prefix or an ACL
    /// publishes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_limited: bool,
}

/// One way in which somebody has access to a bucket without a permission for that.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct AccessWay {
    pub who: Grantee,
    /// Set if `who` is `key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key_id: Option<String>,
    pub setting: AccessSetting,
    /// As a policy names them, such as `s3:GetObject`.
    pub actions: Vec<String>,
    /// A condition, a `Deny` or a `NotResource` may keep some of these requests out.
    pub is_limited: bool,
    pub text: String,
}

/// `anybody` needs no access key. `keysById` is every key, but only for names that contain its ID.
/// `permittedKeys` have some permission for the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum Grantee {
    Anybody,
    EveryKey,
    KeysById,
    Key,
    PermittedKeys,
}

/// `objectAcl` means that the bucket obeys the ACLs of objects, whether or not any is public. A
/// website that a policy limits is no way of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum AccessSetting {
    Prefixes,
    Policy,
    Acl,
    Website,
    ObjectAcl,
}

/// It has either `days` or `years`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketRetention {
    #[cfg_attr(test, schemars(extend("enum" = ["GOVERNANCE", "COMPLIANCE"])))]
    pub mode: String,
    pub days: Option<u64>,
    pub years: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketNotificationRule {
    pub id: String,
    /// The ARN of the webhook.
    pub arn: String,
    pub events: Vec<String>,
    pub prefix: Option<String>,
    pub suffix: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetBucketInfoPublicRead {
    pub enabled: bool,
    pub prefixes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct GetBucketInfoWebsiteResponse {
    pub index_document: String,
    pub error_document: Option<String>,
    pub routing_rules: Vec<WebsiteRule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "RedirectTarget"))]
    pub redirect_all_requests_to: Option<RedirectTarget>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct GetBucketInfoKey {
    pub access_key_id: String,
    pub name: String,
    pub permissions: PermissionFlags,
    pub bucket_local_aliases: Vec<String>,
    pub prefixes: Vec<GetBucketInfoKeyPrefix>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetBucketInfoKeyPrefix {
    pub prefix: String,
    pub read: bool,
    pub write: bool,
}

/// In a request, the permissions to grant or revoke. Those that are `false` stay unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ApiBucketKeyPerm"))]
#[serde(default, deny_unknown_fields)]
pub struct PermissionFlags {
    /// In a request, this permission stays unchanged if false or omitted.
    pub read: bool,
    /// In a request, this permission stays unchanged if false or omitted.
    pub write: bool,
    /// In a request, this permission stays unchanged if false or omitted.
    pub owner: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ApiBucketQuotas"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewQuotas {
    /// In bytes. If null or omitted, there is no limit: a request removes the present one.
    pub max_size: Option<u64>,
    /// If null or omitted, there is no limit: a request removes the present one.
    pub max_objects: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct CleanupIncompleteUploadsResponse {
    pub uploads_deleted: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CreateObjectTicketResponse {
    pub ticket: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub expiration: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CreateShareLinkResponse {
    pub url: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub expiration: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct InspectObjectResponse {
    pub bucket_id: String,
    pub key: String,
    pub versions: Vec<InspectObjectVersion>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct InspectObjectVersion {
    pub uuid: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub timestamp: String,
    pub encrypted: bool,
    pub uploading: bool,
    pub aborted: bool,
    pub delete_marker: bool,
    pub inline: bool,
    pub size: Option<u64>,
    pub etag: Option<String>,
    pub blocks: Vec<InspectObjectBlock>,
    pub headers: Vec<[String; 2]>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct InspectObjectBlock {
    pub part_number: u64,
    pub offset: u64,
    pub hash: String,
    pub size: u64,
}
