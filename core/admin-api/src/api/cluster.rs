//! Answers about the cluster and its nodes.

use std::collections::BTreeMap;

use mews_base::size::BinarySize;
use serde::{Deserialize, Serialize};

use super::{HealthStatus, ProblemSeverity};

use super::{BackupResp, GoneNodeResp, LayoutWait, RemedyResp, UndoOffers};

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct GetClusterStatusResponse {
    pub layout_version: u64,
    pub cluster_id: Option<String>,
    pub node: String,
    pub waiting_for: Vec<LayoutWait>,
    pub consistency_mode: ConsistencyMode,
    pub copying: CopyingResp,
    pub level: ClusterLevel,
    pub copies: Option<u64>,
    /// More than `copies` after a loss of nodes, until others have joined.
    pub wanted_copies: Option<u64>,
    /// The copies of each object that are known to be complete and reachable.
    pub complete_copies: Option<u64>,
    /// Further reachable copies, which are being checked: after a restart or a lost connection, or
    /// while clients write.
    pub copies_being_checked: Option<u64>,
    /// The copies of each object on reachable nodes, unless they are known to be incomplete. It
    /// also counts them without a quorum, when they may lack the latest writes.
    pub reachable_copies: Option<u64>,
    pub staged: Option<StagedLayout>,
    pub zones: Vec<ZoneResp>,
    pub lines: Vec<ZoneLineResp>,
    pub relayed: Vec<RelayedPair>,
    pub nodes: Vec<NodeResp>,
    /// They are not among `nodes`, and are remembered for at least an hour.
    pub gone_nodes: Vec<GoneNodeResp>,
    /// The IDs of the nodes that were declared lost and have no role, as far as the last layouts
    /// remember them, and of removed nodes that have left `nodes` without being drained. Absent if
    /// there never was such a loss.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_nodes: Option<Vec<String>>,
    pub jobs: Vec<JobResp>,
    /// The reports of backups that this node has.
    pub backups: Vec<BackupResp>,
    /// Whether alerts go to a URL or a command. Null if this node cannot tell.
    pub has_alert_target: Option<bool>,
    pub undo: Option<UndoResp>,
    pub advice: Vec<Advice>,
    /// Everything that needs attention, the most severe first. `advice` has each as a warning.
    pub problems: Vec<ProblemResp>,
    /// The weaknesses that the operator has accepted. They cause no alert.
    pub accepted_problems: Vec<ProblemResp>,
}

/// How far back a deletion can be undone.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct UndoResp {
    /// From this time on, the daily snapshots of running nodes have all objects. Null if they keep
    /// no deleted data.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub since: Option<String>,
    /// The IDs of the nodes whose snapshots reach that far.
    pub nodes: Vec<String>,
    /// The IDs of the nodes that give up deleted data early, because a disk is nearly full.
    pub nearly_full_nodes: Vec<String>,
    /// Always true: all nodes support `UndoDeletions`.
    #[serde(default)]
    pub is_available: bool,
    /// The settings of this node turn the undo off, and the other nodes cannot make up for that.
    #[serde(default)]
    pub is_off: bool,
    /// From this time on, the trash also has the objects that are too young for a snapshot. Null if
    /// it keeps none.
    #[serde(default)]
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub trash_since: Option<String>,
    /// An estimate of the space that the trash takes on all running nodes together.
    #[serde(default)]
    pub trash_bytes: u64,
    /// Some deletions from before `trashSince` were dropped early, for lack of room or after
    /// damage.
    #[serde(default)]
    pub has_dropped_early: bool,
    /// Null unless deleted data is kept from expiring because data is in doubt, or recently was.
    #[serde(default)]
    pub pause: Option<UndoPauseResp>,
    /// The IDs of the nodes whose recovery keeps deleted data from expiring.
    #[serde(default)]
    pub recovering_nodes: Vec<String>,
    /// By ID, the removed nodes whose trash reaches further back than that of the present nodes,
    /// each with the time until which an undo may need it.
    #[serde(default)]
    pub former_holders: BTreeMap<String, String>,
}

/// Why deleted data does not expire, and until when.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct UndoPauseResp {
    /// The end of the pause. While the doubt lasts, it stays about a day ahead. Null only if
    /// the pausing nodes run 0.10.0, and do not agree on the time yet.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub until: Option<String>,
    /// The code of a problem that has put data in doubt. Null if a loss or a recovery has raised
    /// no such problem yet.
    pub problem: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Problem"))]
pub struct ProblemResp {
    /// The kind of problem. Codes never change; later releases add more.
    pub code: String,
    pub severity: ProblemSeverity,
    pub subject: ProblemSubject,
    /// When it began, or when a running node first saw it.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub since: String,
    /// What was seen.
    pub seen: String,
    /// What to do: the step of the remedy.
    pub advice: String,
    pub remedy: Option<RemedyResp>,
}

impl ProblemResp {
    /// What was seen, then what to do.
    pub fn text(&self) -> String {
        format!("{} {}", self.seen, self.advice).trim_end().to_owned()
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProblemSubject {
    #[cfg_attr(test, schemars(extend("enum" = ["cluster", "node", "disk", "bucket", "job", "backup", "key", "token"])))]
    pub kind: String,
    /// The ID of the node that has the problem, or has reported it.
    pub node: Option<String>,
    /// The name of the disk, the bucket, the job or the backup, or the ID of the key or the token.
    pub name: Option<String>,
}

/// Changes of the layout that are not applied yet.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StagedLayout {
    /// The nodes whose roles change.
    pub nodes: Vec<String>,
    /// The replication factor, if parameters are staged.
    pub copies: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ZoneResp {
    pub name: String,
    pub is_primary: bool,
    pub has_only_copies: bool,
    pub bytes_only_here: u64,
    pub without: WithoutZone,
}

/// The partitions and operations that remain available if a zone fails.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct WithoutZone {
    pub partitions: usize,
    pub partitions_readable: usize,
    /// Partitions with a read quorum, of which no other node is known to have all blocks. They do
    /// not count as readable.
    pub partitions_lacking_blocks: usize,
    pub partitions_writable: usize,
    pub can_change_buckets: bool,
}

/// The measurements from the nodes of one zone to those of another.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ZoneLine"))]
#[serde(rename_all = "camelCase")]
pub struct ZoneLineResp {
    pub from: String,
    pub to: String,
    pub rtt_millis: Option<f64>,
    pub bytes_per_second: Option<u64>,
    /// Whether copies are slowed down in favour of other traffic on the line.
    #[serde(default)]
    pub yielding: bool,
}

/// Two nodes that talk through a third.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RelayedPair {
    pub nodes: Vec<String>,
    pub relay: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ClusterLevel {
    pub current: u64,
    pub supported: u64,
    pub release: String,
    pub waiting_for: Vec<LevelObstacle>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LevelObstacle {
    pub node: String,
    pub reason: String,
}

/// A sentence about the state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Advice {
    // Whether the operator has to act, or should at least know.
    pub is_warning: bool,
    pub text: String,
}

/// The copies that the nodes of the newest layout still lack.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Copying"))]
pub struct CopyingResp {
    pub complete: bool,
    pub blocks: u64,
    pub failed: u64,
    pub bytes: u64,
    pub unknown: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MissingBlocks"))]
pub struct MissingBlocksResp {
    pub blocks: u64,
    pub failed: u64,
    pub bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(extend("enum" = ["consistent", "degraded", "dangerous"])))]
pub struct ConsistencyMode(pub String);

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeResp {
    pub id: String,
    pub garage_version: Option<String>,
    pub commit: Option<String>,
    /// Its daemon was compiled without optimisation.
    #[serde(default)]
    pub is_unoptimised: bool,
    pub refusal: Option<String>,
    pub addr: Option<String>,
    pub hostname: Option<String>,
    /// Its name in sentences, such as "the old office" while two nodes have one host name. Commands
    /// need its ID then.
    pub display_name: String,
    pub is_up: bool,
    pub last_seen_secs_ago: Option<u64>,
    pub role: Option<NodeAssignedRole>,
    pub draining: bool,
    pub data_partition: Option<FreeSpaceResp>,
    pub metadata_partition: Option<FreeSpaceResp>,
    pub disks: Vec<super::DiskResp>,
    pub rtt_millis: Option<f64>,
    pub clock_skew_millis: Option<i64>,
    pub recovering: bool,
    pub unconfirmed_rows: u64,
    pub damaged_rows: u64,
    pub unwritable_directories: u64,
    pub failed_requests: u64,
    pub lacks_encryption_key: bool,
    pub encryption_keys: NodeEncryptionKeys,
    pub may_lack_writes: bool,
    pub lag_bytes: u64,
    pub catch_up_secs: Option<u64>,
    pub problems: Vec<NodeProblem>,
    pub certificate: Option<CertificateResp>,
    pub missing_blocks: Option<MissingBlocksResp>,
    pub may_be_switched_off: Option<bool>,
    /// It has left and handed over its data, but other nodes reach each other only through it.
    pub is_needed_as_relay: bool,
    /// The time that it may be away without an alert; see `SetNodeAbsence`.
    pub may_be_away_secs: Option<u64>,
    /// Whether it is down, and that time has not run out.
    #[serde(default)]
    pub is_away_on_purpose: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeEncryptionKeys {
    pub configured: Vec<String>,
    pub in_use: Vec<String>,
    pub is_counted: bool,
    pub missing: Vec<String>,
    pub only_here: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeProblem {
    pub kind: String,
    pub text: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct CertificateResp {
    pub name: String,
    pub expires_in_secs: Option<u64>,
    pub warning: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeAssignedRole {
    pub zone: String,
    pub capacity: Option<u64>,
    pub tags: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FreeSpaceResp {
    pub available: u64,
    pub total: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct JobResp {
    pub name: String,
    pub running: bool,
    pub due_in_secs: Option<u64>,
    pub failures: u64,
    pub stall: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct GetClusterHealthResponse {
    pub status: HealthStatus,
    pub message: String,
    pub known_nodes: usize,
    pub connected_nodes: usize,
    pub storage_nodes: usize,
    pub storage_nodes_up: usize,
    // The former name of `storageNodesUp`.
    pub storage_nodes_ok: usize,
    // Nodes that are up and have a full disk, for data or metadata.
    pub storage_nodes_full: usize,
    pub unwritable_directories: u64,
    pub failed_requests: u64,
    // Nodes that are up and need their operator: they report a problem, or rows that only they
    // have.
    pub nodes_with_problems: usize,
    pub nodes_with_unreadable_data: usize,
    // Storage nodes that are up and may lack recent writes.
    pub nodes_catching_up: usize,
    pub partitions: usize,
    // Partitions with the quorums that the consistency mode requires, in every layout version in
    // force.
    pub partitions_quorum: usize,
    // Those that also have a quorum of nodes with free disk space.
    pub partitions_writable: usize,
    // Partitions whose nodes are all up.
    pub partitions_all_ok: usize,
    /// Partitions with a read quorum, of which no reachable node is known to have all blocks.
    pub partitions_lacking_blocks: usize,
    pub blocks_missing: u64,
    pub blocks_failed: u64,
    pub bytes_missing: u64,
    /// Null unless the cluster is healthy.
    pub survival: Option<SurvivalResp>,
    /// Whether a health check should keep the node in service. Disks that uploads have filled leave
    /// it true, so that deletions still arrive.
    pub is_serving: Option<bool>,
}

/// The failures that the cluster survives now.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Survival"))]
#[serde(rename_all = "camelCase")]
pub struct SurvivalResp {
    /// There is no problem, not even an accepted one, and any one node or zone may fail.
    pub is_safe: bool,
    /// The least number of zones that the copies of an object are in.
    pub zones: usize,
    /// The IDs of running nodes that reach too few others, and so cannot serve all objects.
    pub cut_off_nodes: Vec<String>,
    /// Without any one of these, some objects cannot be read or written.
    pub needed_for_objects: WeakPointsResp,
    /// Without any one of these, objects work, but buckets and keys cannot be changed.
    pub needed_for_buckets: WeakPointsResp,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "WeakPoints"))]
pub struct WeakPointsResp {
    /// The IDs of nodes. Their zones are needed, too.
    pub nodes: Vec<String>,
    /// The names of further zones.
    pub zones: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct GetClusterStatisticsResponse {
    pub freeform: String,
    /// The bytes of new data that fit with all their copies.
    pub data_avail: u64,
    pub usable_capacity: u64,
    /// The resource that runs out first.
    pub limited_by: Option<SpaceLimit>,
    /// Only with `showUsage`, and if a storage node reports it.
    pub usage: Option<SpaceUsage>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SpaceLimit {
    pub node: String,
    /// `data`, `metadata`, `inodes` or `unwritable`.
    pub resource: String,
    pub text: String,
}

/// The bytes of one copy, before compression and deduplication.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct SpaceUsage {
    pub current_objects: u64,
    pub old_versions: u64,
    pub open_uploads: u64,
    /// Deleted data that is kept for the undo, by snapshots or the trash. An estimate.
    pub held_by_snapshots: u64,
    /// Data that was deleted in the last minutes, and is not kept for the undo. An estimate.
    pub free_soon: u64,
    /// The files in quarantine, or too many to be put there, as of their daily search. Unlike the
    /// other sizes, it is the sum over all disks.
    #[serde(default)]
    pub quarantined: u64,
    /// Old versions, or nodes without an answer, are extrapolated.
    pub is_estimate: bool,
    /// There is more deleted data than was counted.
    pub has_more_deleted: bool,
}

impl SpaceUsage {
    /// One of the sizes of deleted data, as the status and the statistics show it.
    pub fn format_deleted(&self, bytes: u64) -> String {
        match bytes {
            _ if self.has_more_deleted => format!("{} (counted in part)", BinarySize(bytes)),
            0 => BinarySize(0).to_string(),
            _ => format!("up to {}", BinarySize(bytes)),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConnectNodeResponse {
    pub success: bool,
    pub error: Option<String>,
    pub node: Option<String>,
}

/// No object is lost if no page has an object or a doubt.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListLostObjectsResponse {
    pub objects: Vec<LostObject>,
    /// The number of objects and versions that this call has checked.
    pub checked: u64,
    /// The IDs of nodes that may have data, and could not be asked.
    pub unreachable_nodes: Vec<String>,
    /// Reasons why objects may be lost that are not listed.
    pub doubts: Vec<String>,
    /// The undos that bring back earlier contents of these objects.
    #[serde(default)]
    pub undo: UndoOffers,
    /// The progress of the whole check.
    pub thousandths: u16,
    /// Null on the last page.
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LostObject {
    pub bucket: String,
    pub key: String,
    pub version_id: Option<String>,
    /// Some of its blocks, the list of its blocks or parts, or the metadata of its bucket.
    #[cfg_attr(test, schemars(extend("enum" = ["blocks", "list", "bucket"])))]
    pub missing: String,
}

impl LostObject {
    pub const MISSING_BUCKET: &str = "bucket";

    pub fn lacks_bucket(&self) -> bool {
        self.missing == Self::MISSING_BUCKET
    }

    /// What to do about this number of objects that [lack their bucket](Self::lacks_bucket).
    pub fn describe_missing_buckets(count: u64) -> Option<String> {
        if count == 0 {
            return None;
        }
        Some(format!(
            "Objects whose bucket has lost its metadata: {count}. They are listed under the \
             bucket's ID, and no client can reach them. Before you accept the loss, recover them \
             with `mewsd export` or `mewsd restore` from a snapshot that still has the bucket, or \
             restore a backup."
        ))
    }
}

impl GetClusterHealthResponse {
    /// Whether everything can be read, and written where disks have space.
    pub fn is_available(&self) -> bool {
        self.partitions > 0 && self.partitions_quorum == self.partitions
    }

    /// Whether everything can be written.
    pub fn is_writable(&self) -> bool {
        self.partitions > 0 && self.partitions_writable == self.partitions
    }
}
