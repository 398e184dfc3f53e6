//! Answers about the layout.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClusterLayoutVersionStatus, WaitingStep};

use super::{CopyingResp, NodeAssignedRole};

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct GetClusterLayoutResponse {
    pub version: u64,
    pub roles: Vec<LayoutNodeRole>,
    pub parameters: LayoutParameters,
    pub partition_size: u64,
    #[cfg_attr(test, schemars(with = "Vec<super::RoleChange>"))]
    pub staged_role_changes: Vec<StagedRole>,
    pub staged_parameters: Option<LayoutParameters>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LayoutNodeRole {
    pub id: String,
    pub zone: String,
    pub capacity: Option<u64>,
    pub tags: Vec<String>,
    pub stored_partitions: Option<u64>,
    pub usable_capacity: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LayoutParameters {
    pub zone_redundancy: ZoneRedundancy,
    pub replication_factor: u64,
    pub partitions: u64,
    pub primary_zone: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(transform = reverse_variants))]
#[serde(rename_all = "camelCase")]
pub enum ZoneRedundancy {
    Maximum,
    AtLeast(u16),
}

/// Generated clients number the variants, so their published order must stay.
#[cfg(test)]
fn reverse_variants(schema: &mut schemars::Schema) {
    if let Some(serde_json::Value::Array(variants)) = schema.get_mut("oneOf") {
        variants.reverse();
    }
}

/// Either `remove` or the fields of a role.
#[derive(Debug, Serialize, Deserialize)]
pub struct StagedRole {
    pub id: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remove: bool,
    #[serde(flatten)]
    pub role: Option<NodeAssignedRole>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged, rename_all_fields = "camelCase")]
pub enum PreviewClusterLayoutChangesResponse {
    Impossible {
        error: String,
    },
    Planned {
        message: Vec<String>,
        new_layout: Box<GetClusterLayoutResponse>,
        plan: Box<LayoutPlanResp>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ApplyClusterLayoutResponse {
    pub message: Vec<String>,
    pub layout: GetClusterLayoutResponse,
    pub plan: LayoutPlanResp,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LayoutPlan"))]
#[serde(rename_all = "camelCase")]
pub struct LayoutPlanResp {
    pub version: u64,
    pub replication_factor: u64,
    pub zones: usize,
    pub partitions: u64,
    pub partition_size: u64,
    pub usable_capacity: u64,
    pub usable_capacity_before: Option<u64>,
    pub partitions_moved: u64,
    pub bytes_stored: Option<u64>,
    pub bytes_moved: Option<u64>,
    pub survives: LayoutSurvives,
    pub nodes: Vec<LayoutPlanNode>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LayoutSurvives {
    pub writes: LayoutFailures,
    pub reads: LayoutFailures,
    pub data: LayoutFailures,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LayoutFailures {
    pub zones: usize,
    pub nodes: usize,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LayoutPlanNode {
    pub id: String,
    pub before: Option<NodeAssignedRole>,
    pub after: Option<NodeAssignedRole>,
    pub partitions: u64,
    pub kept: u64,
    pub gained: u64,
    pub lost: u64,
    pub bytes_gained: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct GetClusterLayoutHistoryResponse {
    pub current_version: u64,
    pub min_ack: u64,
    pub read_version: u64,
    pub versions: Vec<ClusterLayoutVersion>,
    pub waiting_for: Vec<LayoutWait>,
    pub copying: CopyingResp,
    pub conflicts: Vec<u64>,
    pub update_trackers: BTreeMap<String, NodeUpdateTrackers>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ClusterLayoutVersion {
    pub version: u64,
    pub status: ClusterLayoutVersionStatus,
    pub storage_nodes: usize,
    pub gateway_nodes: usize,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeUpdateTrackers {
    pub ack: u64,
    pub sync: u64,
    pub sync_ack: u64,
}

/// A step that a layout change waits for.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Waiting"))]
pub struct LayoutWait {
    pub version: u64,
    pub step: WaitingStep,
    pub nodes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ClusterLayoutSkipDeadNodesResponse {
    pub ack_updated: Vec<String>,
    pub sync_updated: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ContinueClusterLayoutResponse {
    pub message: Vec<String>,
    pub version: u64,
    pub continuing_nodes: Vec<String>,
    /// The nodes that lose their roles, and hand over their writes.
    pub yielding_nodes: Vec<String>,
    pub applied: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct RecoverClusterLayoutResponse {
    pub message: Vec<String>,
    pub version: u64,
    pub lost_nodes: Vec<String>,
    #[cfg_attr(test, schemars(with = "i32", range(min = 0)))]
    pub partitions: usize,
    #[cfg_attr(test, schemars(with = "i32", range(min = 0)))]
    pub partitions_lost: usize,
    #[cfg_attr(test, schemars(with = "i32", range(min = 0)))]
    pub partitions_stale: usize,
    pub applied: bool,
}
