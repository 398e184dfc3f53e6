//! The bodies of requests.
//!
//! A daemon refuses a field that it does not know, even if it is `null`. A new field is therefore
//! omitted unless it is set, so that the previous release accepts the request.

use mews_domain::{
    cors::CorsRuleSpec,
    limits::KEY_MAX,
    website::{RedirectTarget, WebsiteRule},
};
use mews_store::table::access::Permissions;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{KeyFlags, NewQuotas, PermissionFlags, ZoneRedundancy};

/// Blocks per call of `PurgeBlocks`. For each block, all rows of the shards that refer to it are
/// read.
pub const PURGE_MAX: usize = 100;

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NodeChoice"))]
#[serde(deny_unknown_fields)]
pub struct NodeRequest {
    pub node: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "UpdateClusterLayoutRequest"))]
pub struct UpdateLayoutRequest {
    /// The roles to stage. Those of other nodes stay unchanged.
    pub roles: Vec<RoleChange>,
    /// If omitted, they stay unchanged.
    pub parameters: Option<ParametersChange>,
    /// Accept roles of nodes that this node does not know, and of nodes that were declared lost and
    /// have not handed over their writes. False by default. Not in Garage.
    pub force: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NodeRoleChange"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RoleChange {
    pub id: String,
    /// Remove the role, instead of replacing it. False by default.
    #[serde(default)]
    pub remove: bool,
    /// Required unless `remove` is set.
    pub zone: Option<String>,
    /// In bytes. If omitted, the node becomes a gateway, and stores no data.
    pub capacity: Option<u64>,
    /// If omitted, the present tags are removed.
    #[serde(default)]
    pub tags: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LayoutParametersChange"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ParametersChange {
    /// If omitted, it stays unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone_redundancy: Option<ZoneRedundancy>,
    /// If omitted, it stays unchanged. Not in Garage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<u16>,
    /// From 256 to 4096, and only before the first layout. If omitted, unchanged. Not in Garage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u16>,
    /// Null removes it. If omitted, it stays unchanged. Not in Garage.
    #[serde(default, deserialize_with = "read_nullable")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary_zone: Option<Option<String>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplaceNodeRequest {
    pub old: String,
    pub new: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ApplyClusterLayoutRequest"))]
#[serde(deny_unknown_fields)]
pub struct ApplyLayoutRequest {
    pub version: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "ClusterLayoutSkipDeadNodesRequest"))]
pub struct SkipDeadRequest {
    pub version: u64,
    /// Also skip nodes whose data has not been copied. False by default.
    #[serde(default)]
    pub allow_missing_data: bool,
    /// The permanently lost nodes; by default, all that have been down for a minute. Not in Garage.
    #[serde(default)]
    pub nodes: Vec<String>,
}

/// Distinguishes `null` from a missing field.
fn read_nullable<'de, D: serde::Deserializer<'de>>(
    field: D,
) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "RecoverClusterLayoutRequest"))]
pub struct RecoverRequest {
    pub lost_nodes: Vec<String>,
    /// The layout version to create. Without it, the call is a dry run.
    pub version: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "ContinueClusterLayoutRequest"))]
pub struct ContinueRequest {
    /// A node of the side that continues.
    pub node: String,
    /// The layout version to create. Without it, the call is a dry run.
    pub version: Option<u64>,
}

/// The body of CreateAdminToken and UpdateAdminToken.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "UpdateAdminTokenRequestBody"))]
pub struct TokenChange {
    /// If omitted, it stays unchanged. A new token is named `Unnamed token`.
    pub name: Option<String>,
    /// If omitted, it stays unchanged. A new token never expires.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub expiration: Option<String>,
    /// Remove the expiration. False by default.
    pub never_expires: Option<bool>,
    /// The permitted calls. If omitted, they stay unchanged, and a new token gets `*`, all calls.
    pub scope: Option<Vec<String>>,
    /// For a new token: it ends with the token of this request, and never permits more. Not in
    /// Garage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub session: bool,
}

/// The body of CreateKey and UpdateKey.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "UpdateKeyRequestBody"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UpdateKeyRequest {
    /// If omitted, it stays unchanged. A new key has an empty name.
    pub name: Option<String>,
    /// If omitted, it stays unchanged. A new key never expires.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub expiration: Option<String>,
    /// Remove the expiration. False by default.
    #[serde(default)]
    pub never_expires: bool,
    /// The permissions to grant. By default, none.
    pub allow: Option<KeyFlags>,
    /// The permissions to revoke. By default, none.
    pub deny: Option<KeyFlags>,
    /// Replaces both quotas of the buckets that the key owns. If omitted, they stay unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quotas: Option<super::NewQuotas>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImportKeyRequest {
    pub access_key_id: String,
    pub secret_access_key: String,
    /// Empty by default.
    pub name: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CreateBucketRequest {
    /// If omitted, the bucket has no global name.
    pub global_alias: Option<String>,
    /// If omitted, the bucket has no local alias.
    pub local_alias: Option<LocalAliasRequest>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "CreateBucketLocalAlias"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LocalAliasRequest {
    pub access_key_id: String,
    pub alias: String,
    /// The permissions of that key. By default, it gets none.
    pub allow: Option<PermissionFlags>,
}

/// The body of UpdateBucket. Omitted fields stay unchanged.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "UpdateBucketRequestBody"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UpdateBucketRequest {
    /// If omitted, the website stays unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub website_access: Option<WebsiteAccess>,
    /// Replaces both quotas. If omitted, they stay unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quotas: Option<NewQuotas>,
    /// If omitted, public read access stays unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_read: Option<NewPublicRead>,
    /// Replaces all CORS rules. If omitted, they stay unchanged.
    #[cfg_attr(test, schemars(length(max = 100)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cors_rules: Option<Vec<CorsRuleSpec>>,
    /// Only an empty list is accepted, which removes all rules. If omitted, they stay unchanged.
    #[cfg_attr(
        test,
        schemars(with = "Option<Vec<serde_json::Map<String, Value>>>", length(max = 0))
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifecycle_rules: Option<Vec<Value>>,
    /// If omitted, it stays unchanged.
    #[cfg_attr(test, schemars(extend("enum" = ["Enabled", "Suspended", null])))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub versioning: Option<String>,
    /// Remove the public prefixes, the public statements of the policy, the ACL and the website,
    /// and ignore the ACLs of objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub close_public_access: Option<bool>,
    /// For a restore. It is refused if the bucket has another creator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub creator: Option<NewCreator>,
    /// For an import. A recorded `id` stays, and another one is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import_origin: Option<super::ImportOrigin>,
    /// The `revision` from GetBucketInfo. If the bucket has another one now, the call fails
    /// with 409.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<String>,
}

// Backups store a `BucketCreator`, so that type must accept unknown fields. A request must not.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewCreator {
    pub access_key_id: String,
    /// The name that the key had when it created the bucket.
    pub name: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "UpdateBucketPublicRead"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewPublicRead {
    pub enabled: bool,
    /// The public key prefixes. An empty list makes all objects public. If omitted, the present
    /// prefixes stay, and a bucket that has none becomes public as a whole.
    #[cfg_attr(test, schemars(length(max = PREFIXES_MAX), inner(length(min = 1, max = KEY_MAX))))]
    pub prefixes: Option<Vec<String>>,
}

/// Bounds the size of the bucket's row: every read of the row loads all prefixes.
const PREFIXES_MAX: usize = 100;

impl NewPublicRead {
    pub fn check(&self) -> Result<(), String> {
        let prefixes = self.prefixes.as_deref().unwrap_or_default();
        let fits = |prefix: &String| (1..=KEY_MAX).contains(&prefix.len());
        if !self.enabled && !prefixes.is_empty() {
            return Err("`prefixes` requires `enabled: true`".to_owned());
        }
        if prefixes.len() > PREFIXES_MAX || !prefixes.iter().all(fits) {
            return Err(format!(
                "`prefixes` must be at most {PREFIXES_MAX} key prefixes of 1 to {KEY_MAX} bytes; \
                 if empty, all objects are public"
            ));
        }
        Ok(())
    }
}

/// The field `websiteAccess` of UpdateBucket.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "UpdateBucketWebsiteAccess"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WebsiteAccess {
    pub enabled: bool,
    /// If omitted, it is reset to `index` from the node's configuration.
    pub index_document: Option<String>,
    /// If omitted, the present one is removed.
    pub error_document: Option<String>,
    /// If omitted, the present rules stay unless the website is disabled.
    #[cfg_attr(test, schemars(length(max = mews_domain::website::RULES_MAX)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_rules: Option<Vec<WebsiteRule>>,
    /// Excludes documents and rules. If omitted, the website serves its objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect_all_requests_to: Option<RedirectTarget>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "BucketKeyPermChangeRequest"))]
pub struct PermissionChange {
    pub bucket_id: String,
    pub access_key_id: String,
    pub permissions: PermissionFlags,
    /// Limits the change to this key prefix. If omitted, it applies to the whole bucket.
    #[cfg_attr(test, schemars(length(min = 1, max = KEY_MAX)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
}

/// The body of AddBucketAlias and RemoveBucketAlias.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BucketAliasRequest"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AliasRequest {
    pub bucket_id: String,
    /// Set either this, or `localAlias` and `accessKeyId`.
    pub global_alias: Option<String>,
    /// Omitted for a global alias.
    pub local_alias: Option<String>,
    /// The key that has the local alias. Omitted for a global alias.
    pub access_key_id: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "CleanupIncompleteUploadsRequest"))]
pub struct CleanupRequest {
    pub bucket_id: String,
    pub older_than_secs: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "LocalLaunchRepairOperationRequest"))]
pub struct RepairRequest {
    pub repair_type: RepairType,
    /// Cancel the repair instead of starting it. False by default. Not in Garage.
    #[serde(default)]
    pub cancel: bool,
    /// The length of a pause of the scrub, by default a day. Not in Garage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_secs: Option<u64>,
    /// Whether `versions`, `multipartUploads` or `blockRefs` frees unclaimed data, or only counts
    /// it. By default, it frees the data unless the cluster's status has `lostNodes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub free_unclaimed: Option<bool>,
}

impl RepairRequest {
    pub fn start(repair_type: RepairType) -> Self {
        Self { repair_type, cancel: false, pause_secs: None, free_unclaimed: None }
    }
}

impl RepairType {
    /// The repairs that free unclaimed data.
    pub const FREEING: [Self; 3] = [Self::MultipartUploads, Self::Versions, Self::BlockRefs];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(transform = list_repair_names))]
#[serde(rename_all = "camelCase")]
pub enum RepairType {
    Tables,
    Blocks,
    Versions,
    #[serde(alias = "uploads")]
    MultipartUploads,
    BlockRefs,
    #[serde(alias = "counters")]
    BlockRc,
    Rebalance,
    // Not in Garage's API.
    HandOver,
    // Not in Garage's API.
    Objects,
    // Not in Garage's API.
    Encryption,
    Scrub(ScrubAction),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ScrubCommand"))]
#[serde(rename_all = "camelCase")]
pub enum ScrubAction {
    Start,
    Pause,
    Resume,
    Cancel,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LocalListWorkersRequest"))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct WorkerFilter {
    /// List only busy workers.
    pub busy_only: bool,
    /// List only workers with errors.
    pub error_only: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LocalGetWorkerInfoRequest"))]
#[serde(deny_unknown_fields)]
pub struct WorkerRequest {
    pub id: u64,
}

/// The body of GetWorkerVariable. Without a name, the answer contains all variables.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "LocalGetWorkerVariableRequest"))]
pub struct GetVariableRequest {
    /// By default, all variables.
    pub variable: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "LocalSetWorkerVariableRequest"))]
pub struct SetVariableRequest {
    pub variable: String,
    pub value: String,
}

/// Derived schemas omit aliases.
#[cfg(test)]
fn list_repair_names(schema: &mut schemars::Schema) {
    if let Some(serde_json::Value::Array(names)) = schema.pointer_mut("/oneOf/0/enum") {
        for (name, alias) in [("multipartUploads", "uploads"), ("blockRc", "counters")] {
            let at = names.iter().position(|known| known == name).map_or(0, |at| at + 1);
            names.insert(at, alias.into());
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "LocalConfirmNodeWarningRequest"))]
pub struct Confirmation {
    pub warning: Warning,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "camelCase")]
pub enum Warning {
    // The clock is right.
    Clock,
    // The operator has acknowledged the data loss.
    Loss,
    // The rows that are held back were deleted.
    Deletion,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "LocalListHeldObjectsRequest"))]
pub struct HeldListRequest {
    /// The value of `next` in the last answer.
    pub after: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "LocalListObjectsWithOldKeyRequest"))]
pub struct OldKeyListRequest {
    /// The value of `next` in the last answer.
    pub after: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ListLostObjectsRequest"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LostListRequest {
    /// Check only the objects of this bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket_id: Option<String>,
    /// Check only the keys with this prefix. It needs `bucketId`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The value of `next` in the last answer.
    pub after: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LocalGetBlockInfoRequest"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BlockRequest {
    pub block_hash: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schemars(rename = "LocalRetryBlockResyncRequest"))]
pub struct RetryRequest {
    /// Retry all blocks. Set either this or `blockHashes`.
    pub all: bool,
    /// The blocks to retry. Omitted with `all`.
    pub block_hashes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LocalPurgeBlocksRequest"))]
pub struct PurgeRequest(
    #[cfg_attr(test, schemars(length(min = 1, max = PURGE_MAX)))] pub Vec<String>,
);

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RenewCertificateRequest {
    pub domain: String,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "CreateShareLinkRequest"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ShareLinkRequest {
    pub bucket_id: String,
    pub key: String,
    /// By default, the current version.
    pub version_id: Option<String>,
    // The key that signs the link. The link ends with it, or with its permission.
    pub access_key_id: String,
    // The URL of the S3 API as the recipient reaches it: `https://s3.example.org`.
    pub endpoint: String,
    #[cfg_attr(test, schemars(range(min = 1, max = mews_domain::limits::EXPIRES_MAX.as_secs())))]
    pub expires_in_secs: u64,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "CreateObjectTicketRequest"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TicketRequest {
    pub bucket_id: String,
    pub key: String,
    /// By default, the current version.
    pub version_id: Option<String>,
}

impl From<PermissionFlags> for Permissions {
    fn from(PermissionFlags { read, write, owner }: PermissionFlags) -> Self {
        Self { read, write, owner }
    }
}
