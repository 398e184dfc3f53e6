//! Answers of single nodes: about themselves, their workers and their blocks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::WorkerStateResp;

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LocalGetNodeInfoResponse {
    pub node_id: String,
    pub garage_version: String,
    pub commit: Option<String>,
    pub garage_features: Vec<String>,
    pub rust_version: String,
    pub db_engine: String,
    pub program: String,
    pub metadata_fsync: bool,
    pub allow_public_access: bool,
    pub region: String,
    pub s3_api: NodeEndpoint,
    pub s3_web: NodeEndpoint,
    /// By node ID: the `HOST:PORT` at which this node knows each other one, and its own in its
    /// local network.
    #[serde(default)]
    pub node_addresses: BTreeMap<String, Vec<String>>,
}

/// The S3 API or the websites. Only the S3 API has `publicUrl`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Endpoint"))]
#[serde(rename_all = "camelCase")]
pub struct NodeEndpoint {
    #[cfg_attr(test, schemars(with = "Option<i32>"))]
    pub port: Option<u16>,
    #[cfg_attr(test, schemars(with = "Option<i32>"))]
    pub tls_port: Option<u16>,
    pub root_domain: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_url: Option<Option<String>>,
}

/// Columns: a day has 1,440 samples, and names in each would be most of the answer.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LocalGetNodeHistoryResponse {
    #[cfg_attr(test, schemars(with = "i32"))]
    pub interval_secs: u64,
    #[cfg_attr(test, schemars(with = "Vec<i64>"))]
    pub time: Vec<u64>,
    #[cfg_attr(test, schemars(with = "Vec<i64>"))]
    pub requests: Vec<u64>,
    #[cfg_attr(test, schemars(with = "Vec<i64>"))]
    pub errors: Vec<u64>,
    #[cfg_attr(test, schemars(with = "Vec<i64>"))]
    pub received: Vec<u64>,
    #[cfg_attr(test, schemars(with = "Vec<i64>"))]
    pub sent: Vec<u64>,
    pub median_millis: Vec<Option<f64>>,
    pub slow_millis: Vec<Option<f64>>,
    pub commit_millis: Vec<Option<f64>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalGetNodeStatisticsResponse {
    pub freeform: String,
    pub objects: u64,
    pub bytes: u64,
    pub uploads: u64,
    /// `null` if the node cannot read the metadata for it; its log says why.
    pub usage: Option<super::SpaceUsage>,
    /// The size of the node's newest daily snapshot. Null without one.
    #[serde(rename = "snapshotBytes")]
    pub snapshot_bytes: Option<u64>,
}

/// A job or a running repair. Repairs lack `bytesLeft` and `unrepaired`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct WorkerInfoResp {
    pub id: u64,
    pub name: String,
    pub state: WorkerStateResp,
    pub errors: u64,
    pub consecutive_errors: u64,
    pub last_error: Option<WorkerLastError>,
    // The pause after a step, as a multiple of the step's duration.
    pub tranquility: Option<u64>,
    pub progress: Option<String>,
    pub queue_length: Option<u64>,
    pub persistent_errors: Option<u64>,
    pub freeform: Vec<String>,
    // Not in Garage's API: what is still to be fetched, extrapolated from the blocks checked so
    // far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_left: Option<Option<u64>>,
    #[cfg_attr(test, schemars(skip_serializing_if = "Option::is_none"))]
    pub secs_left: Option<u64>,
    /// For the worker `repair`: what the last run of each repair has left unrepaired, by the name
    /// of the repair.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unrepaired: Option<Option<BTreeMap<String, String>>>,
    /// For the worker `repair`: the unclaimed data that the last run of each repair has found, by
    /// the name of the repair.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unclaimed: Option<BTreeMap<String, String>>,
    /// For the worker `scrub`: its latest pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scrub: Option<ScrubPass>,
    /// Why its last run has made no progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ScrubPass {
    /// `scheduled` or `requested` while it runs; then `complete` or `cancelled`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub state: super::ScrubState,
    pub checked: u64,
    /// Damaged and missing blocks.
    pub bad_blocks: u64,
    /// The rest of a pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_for_secs: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct WorkerLastError {
    pub message: String,
    pub secs_ago: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BlockError"))]
#[serde(rename_all = "camelCase")]
pub struct BlockErrorResp {
    pub block_hash: String,
    pub refcount: u64,
    pub error_count: u64,
    pub last_try_secs_ago: u64,
    pub next_try_in_secs: u64,
    pub reason: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LocalGetBlockInfoResponse {
    pub block_hash: String,
    pub refcount: u64,
    pub held: bool,
    pub queued: bool,
    pub error: Option<BlockErrorResp>,
    pub versions: Vec<BlockVersion>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct BlockVersion {
    pub version_id: String,
    pub ref_deleted: bool,
    pub version_deleted: bool,
    pub garbage_collected: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalRetryBlockResyncResponse {
    pub count: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LocalPurgeBlocksResponse {
    // The blocks that no object contains any more. A locked version keeps its block.
    pub blocks_purged: usize,
    // Not in Garage's API: the blocks that only locked versions contain. They count as lost for
    // good.
    #[serde(default)]
    pub blocks_given_up: usize,
    // The references of the deleted objects and uploads to the given blocks.
    pub block_refs_purged: u64,
    pub objects_deleted: u64,
    pub uploads_deleted: u64,
    pub versions_deleted: u64,
    // Not in Garage's API: references without the position of their data.
    pub refs_without_owner: u64,
    // Not in Garage's API: whether to repeat the call.
    pub more: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalPreviewPurgeBlocksResponse {
    // Objects, versions and uploads, as text for operators.
    pub names: Vec<String>,
    // Whether the purge would delete others, too.
    pub more: bool,
    // Some of the locked versions, which stay, but whose data is given up.
    #[serde(default)]
    pub locked: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalConfirmNodeWarningResponse {
    pub message: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalListHeldObjectsResponse {
    /// All rows that the node holds back, including references to blocks.
    pub rows: u64,
    pub objects: Vec<HeldObject>,
    /// The objects of this page that are not listed, because the store has the same contents.
    #[serde(default)]
    pub present: u64,
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct HeldObject {
    pub bucket: String,
    pub key: String,
    pub version_id: Option<String>,
    pub upload_id: Option<String>,
    /// Null if no obstacle to its restoration is known.
    #[serde(default)]
    pub obstacle: Option<super::HeldObstacle>,
    /// The bucket in which `mewsd export` on its node has the object. Null for an upload.
    #[serde(default)]
    pub export_bucket: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalListObjectsWithOldKeyResponse {
    pub objects: Vec<ObjectWithOldKey>,
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ObjectWithOldKey {
    pub bucket: String,
    pub key: String,
    pub version_id: Option<String>,
    pub upload_id: Option<String>,
    pub encryption_key: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalCreateMetadataSnapshotResponse {
    pub snapshot: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LocalSetWorkerVariableResponse {
    pub variable: String,
    pub value: String,
    // Not in Garage's API: the snapshots that the new value has removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_snapshots: Vec<String>,
}

/// Begins the line in `freeform` that says why a job stalls. Never reword it: `mews` looks for it.
pub const STALL_PREFIX: &str = "no progress: ";
