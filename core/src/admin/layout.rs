//! Calls about the layout: show, stage, preview, apply.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    cluster::{self, NodeRequest, parse_node_id, role_json},
    error::AdminError,
    usage,
};
use crate::{
    id::NodeId,
    node::{
        control::{Command, Report},
        status::Status,
    },
    placement::{
        explain::{LayoutPlan, RoundSize, ToleratedFailures},
        history::{ApplyError, Draft, History, PendingStep},
        layout::{self, Layout, Parameters, Redundancy, Role},
        solve,
        trackers::Step,
    },
    task::Cx,
    view::View,
};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct UpdateLayoutRequest {
    #[serde(default)]
    roles: Vec<RoleChange>,
    #[serde(default)]
    parameters: Option<ParametersChange>,
    /// Accepts roles of nodes that this node does not know. Not in Garage's API.
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RoleChange {
    id: String,
    #[serde(default)]
    remove: bool,
    #[serde(default)]
    zone: Option<String>,
    #[serde(default)]
    capacity: Option<u64>,
    #[serde(default)]
    tags: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ParametersChange {
    #[serde(default)]
    zone_redundancy: Option<ZoneRedundancy>,
    /// Not in Garage's API, because it cannot be changed there.
    #[serde(default)]
    replication_factor: Option<u16>,
    /// From 256 to 4096, and only before the first layout. Not in Garage's API.
    #[serde(default)]
    partitions: Option<u16>,
    /// `null` removes it. Not in Garage's API.
    #[serde(default, deserialize_with = "read_nullable")]
    primary_zone: Option<Option<String>>,
}

/// Distinguishes `null` from a missing field.
fn read_nullable<'de, D: serde::Deserializer<'de>>(
    field: D,
) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum ZoneRedundancy {
    Maximum,
    AtLeast(u16),
}

impl RoleChange {
    pub(super) fn parse(self) -> Result<(NodeId, Option<Role>), AdminError> {
        let id = parse_node_id(&self.id)?;
        if self.remove {
            let more = self.zone.is_some() || self.capacity.is_some() || !self.tags.is_empty();
            return if more {
                Err(AdminError::invalid(format!(
                    "{id}: use either `remove` or the fields of a role"
                )))
            } else {
                Ok((id, None))
            };
        }
        let zone =
            self.zone.ok_or_else(|| AdminError::invalid(format!("{id}: `zone` is missing")))?;
        Ok((id, Some(Role { zone, capacity: self.capacity, tags: self.tags })))
    }
}

impl ParametersChange {
    fn parse(self) -> Result<layout::ParametersChange, AdminError> {
        let redundancy = self.zone_redundancy.map(|zones| match zones {
            ZoneRedundancy::Maximum => Redundancy::Maximum,
            ZoneRedundancy::AtLeast(zones) => Redundancy::AtLeast(zones),
        });
        let bits = match self.partitions {
            None => None,
            Some(n) if n.is_power_of_two() => Some(u8::try_from(n.ilog2()).unwrap_or(u8::MAX)),
            Some(n) => {
                return Err(AdminError::invalid(format!(
                    "{n} partitions: it must be a power of two"
                )));
            }
        };
        Ok(layout::ParametersChange {
            replication: self.replication_factor,
            redundancy,
            bits,
            primary_zone: self.primary_zone,
        })
    }
}

/// The layout in force, and the staged changes.
pub(super) fn get(status: &Status) -> Value {
    let layout = status.history.current().map(AsRef::as_ref);
    layout_json(&status.history, &status.parameters, layout)
}

fn layout_json(history: &History, parameters: &Parameters, layout: Option<&Layout>) -> Value {
    let staged = history.staged();
    let staged_roles = staged.roles().map(|(node, role)| match role {
        Some(role) => merge_fields(json!({ "id": node.to_string() }), role_json(role)),
        None => json!({ "id": node.to_string(), "remove": true }),
    });
    json!({
        "version": layout.map_or(0, |layout| layout.version),
        "roles": layout.map(roles_json).unwrap_or_default(),
        "parameters": parameters_json(parameters),
        "partitionSize": layout.map_or(0, Layout::partition_size),
        "stagedRoleChanges": staged_roles.collect::<Vec<_>>(),
        "stagedParameters": staged.parameters().as_ref().map(parameters_json),
    })
}

fn roles_json(layout: &Layout) -> Vec<Value> {
    let loads = layout.partitions_per_node();
    let size = layout.partition_size();
    let roles = layout.roles.iter().map(|(node, role)| {
        let load = layout.storage.binary_search(node).ok().map(|index| loads[index]);
        let stored = json!({
            "id": node.to_string(),
            "storedPartitions": load,
            "usableCapacity": load.map(|load| load * size),
        });
        merge_fields(stored, role_json(role))
    });
    roles.collect()
}

fn parameters_json(parameters: &Parameters) -> Value {
    json!({
        "zoneRedundancy": match parameters.redundancy {
            Redundancy::Maximum => json!("maximum"),
            Redundancy::AtLeast(zones) => json!({ "atLeast": zones }),
        },
        "replicationFactor": parameters.replication,
        "partitions": 1_u32 << parameters.bits,
        "primaryZone": parameters.primary_zone,
    })
}

/// Adds the fields of `more` to `object`.
fn merge_fields(mut object: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut object, more) {
        fields.extend(more);
    }
    object
}

pub(super) async fn update(cx: Cx, update: UpdateLayoutRequest) -> Result<Value, AdminError> {
    let roles = update.roles.into_iter().map(RoleChange::parse).collect::<Result<_, _>>()?;
    let parameters = update.parameters.map(ParametersChange::parse).transpose()?;
    stage_change(cx, Command::Stage { roles, parameters, force: update.force }).await
}

async fn stage_change(cx: Cx, command: Command) -> Result<Value, AdminError> {
    cx.control(command).await?;
    Ok(get(&cluster::wait_for_save(cx).await?))
}

pub(super) async fn revert(cx: Cx) -> Result<Value, AdminError> {
    stage_change(cx, Command::Revert).await
}

pub(super) async fn drain_node(cx: Cx, request: NodeRequest) -> Result<Value, AdminError> {
    stage_change(cx, Command::Drain(parse_node_id(&request.node)?)).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReplaceNodeRequest {
    old: String,
    new: String,
}

pub(super) async fn replace_node(cx: Cx, request: ReplaceNodeRequest) -> Result<Value, AdminError> {
    let (old, new) = (parse_node_id(&request.old)?, parse_node_id(&request.new)?);
    stage_change(cx, Command::Replace { old, new }).await
}

pub(super) async fn preview(cx: Cx, view: &View) -> Result<Value, AdminError> {
    // Computed here and not under the node's lock, because it takes a while with a hundred nodes.
    let status = cluster::read_status(cx).await?;
    match status.history.draft() {
        Ok(Draft { layout, mut plan, .. }) => {
            plan.stored_bytes = usage::estimate_cluster_bytes(cx, view, &status).await?;
            let mut message = describe_plan(&plan, &status);
            message.extend(
                describe_proposal(&layout).into_iter().flat_map(|text| [String::new(), text]),
            );
            Ok(json!({
                "message": message,
                "newLayout": layout_json(&History::default(), &layout.parameters, Some(&layout)),
                "plan": plan_json(&plan),
            }))
        }
        Err(error @ (ApplyError::NothingStaged | ApplyError::Unsolvable(_))) => {
            Ok(json!({ "error": error.to_string() }))
        }
        Err(
            error @ (ApplyError::WrongVersion { .. }
            | ApplyError::InTransition
            | ApplyError::Changed),
        ) => Err(AdminError::invalid(error.to_string())),
    }
}

fn describe_proposal(layout: &Layout) -> Option<String> {
    let proposed = solve::propose_primary_zone(layout)?;
    let usable = |layout: &Layout| {
        RoundSize(layout.partition_size().saturating_mul(layout.partitions() as u64))
    };
    Some(format!(
        "If the line between the two zones is cut, neither works. With `mews layout config --primary-zone {}`, that zone would work alone, and the usable capacity would be {} instead of {}.",
        crate::shell::quote(proposed.parameters.primary_zone.as_deref()?),
        usable(&proposed),
        usable(layout),
    ))
}

/// Describes a plan, and the nodes that it will wait for.
pub(super) fn describe_plan(plan: &LayoutPlan, status: &Status) -> Vec<String> {
    let mut lines: Vec<String> = plan.to_string().lines().map(str::to_owned).collect();
    let missing = plan.nodes.iter().map(|node| node.node).filter(|node| !status.is_up(*node));
    let missing = missing.map(|id| {
        let has_connected = status.nodes.iter().any(|node| node.id == id && node.version.is_some());
        let state = if has_connected { "is down" } else { "has never connected" };
        format!(
            "Node {id} {state}, and the layout change waits for it. If it is permanently lost, run `mews layout skip-dead-nodes` after `mews layout apply`."
        )
    });
    let missing: Vec<String> = missing.collect();
    if !missing.is_empty() {
        lines.push(String::new());
        lines.extend(missing);
    }
    lines
}

pub(super) fn plan_json(plan: &LayoutPlan) -> Value {
    let failures =
        |failures: ToleratedFailures| json!({ "zones": failures.zones, "nodes": failures.nodes });
    json!({
        "version": plan.version,
        "replicationFactor": plan.replication,
        "zones": plan.zones,
        "partitions": plan.partitions,
        "partitionSize": plan.partition_size.1,
        "usableCapacity": plan.usable_capacity(),
        "usableCapacityBefore": plan.old_usable_capacity(),
        "partitionsMoved": plan.copies_moved(),
        "bytesStored": plan.stored_bytes,
        "bytesMoved": plan.estimate_bytes(plan.copies_moved()),
        "survives": {
            "writes": failures(plan.tolerance.writes),
            "reads": failures(plan.tolerance.reads),
            "data": failures(plan.tolerance.data),
        },
        "nodes": plan.nodes.iter().map(|node| json!({
            "id": node.node.to_string(),
            "before": node.before.as_ref().map(role_json),
            "after": node.after.as_ref().map(role_json),
            "partitions": node.partitions(),
            "kept": node.kept,
            "gained": node.gained,
            "lost": node.lost,
            "bytesGained": plan.estimate_bytes(node.gained),
        })).collect::<Vec<_>>(),
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ApplyLayoutRequest {
    version: u64,
}

pub(super) async fn apply(
    cx: Cx,
    view: &View,
    request: ApplyLayoutRequest,
) -> Result<Value, AdminError> {
    let status = cluster::read_status(cx).await?;
    let stored = usage::estimate_cluster_bytes(cx, view, &status).await?;
    let history = &status.history;
    let draft = history.check_can_apply(request.version).and_then(|()| history.draft());
    let draft = draft.map_err(|error| AdminError::invalid(error.to_string()))?;
    match cx.control(Command::Apply(Box::new(draft))).await? {
        Report::Applied(mut plan) => {
            plan.stored_bytes = stored;
            Ok(json!({
                "message": describe_plan(&plan, &status),
                "layout": get(&cluster::wait_for_save(cx).await?),
                "plan": plan_json(&plan),
            }))
        }
        Report::Done
        | Report::Status(_)
        | Report::Skipped(_)
        | Report::Rest(_)
        | Report::Admission(_)
        | Report::Rates(_)
        | Report::Lookup(_)
        | Report::History(_)
        | Report::Names(_)
        | Report::Renewed(..) => {
            Err(AdminError::internal("unexpected answer of the node to a layout request"))
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct SkipDeadRequest {
    version: u64,
    #[serde(default)]
    allow_missing_data: bool,
    /// The permanently lost nodes; by default, all that have been down for a minute. Not in Garage's API.
    #[serde(default)]
    nodes: Vec<String>,
}

pub(super) async fn skip_dead(cx: Cx, skip: SkipDeadRequest) -> Result<Value, AdminError> {
    let SkipDeadRequest { version, allow_missing_data: missing_data, nodes } = skip;
    let nodes = nodes.iter().map(|id| parse_node_id(id)).collect::<Result<_, _>>()?;
    match cx.control(Command::SkipDead { version, nodes, missing_data }).await? {
        Report::Skipped(nodes) => {
            cluster::wait_for_save(cx).await?;
            let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            let synced = if missing_data { ids.clone() } else { Vec::new() };
            Ok(json!({ "ackUpdated": ids, "syncUpdated": synced }))
        }
        Report::Done
        | Report::Status(_)
        | Report::Applied(_)
        | Report::Rest(_)
        | Report::Admission(_)
        | Report::Rates(_)
        | Report::Lookup(_)
        | Report::History(_)
        | Report::Names(_)
        | Report::Renewed(..) => {
            Err(AdminError::internal("unexpected answer of the node to a request for lost nodes"))
        }
    }
}

/// The layout versions, newest first, and the progress of each node.
pub(super) fn get_history(status: &Status) -> Value {
    let history = &status.history;
    let current = history.version();
    let version = |layout: &Layout, state: &str| {
        json!({
            "version": layout.version,
            "status": state,
            "storageNodes": layout.storage.len(),
            "gatewayNodes": layout.roles.len() - layout.storage.len(),
        })
    };
    let active = history.active().rev().map(|layout| {
        version(layout, if layout.version == current { "Current" } else { "Draining" })
    });
    let retired = history.retired().map(|layout| version(layout, "Historical"));
    let trackers: serde_json::Map<String, Value> = history
        .members()
        .into_iter()
        .map(|node| {
            let at = |step| history.trackers().get(step, node);
            let of = json!({
                "ack": at(Step::Ack),
                "sync": at(Step::Sync),
                "syncAck": at(Step::Read),
            });
            (node.to_string(), of)
        })
        .collect();
    json!({
        "currentVersion": current,
        "minAck": history.min_version(Step::Ack),
        "readVersion": history.read_version(),
        "versions": active.chain(retired).collect::<Vec<_>>(),
        "updateTrackers": trackers,
        "waitingFor": history.waiting_for().iter().map(waiting_json).collect::<Vec<_>>(),
        "copying": cluster::copying_json(&status.copy_progress()),
        "conflicts": history.conflicts().collect::<Vec<_>>(),
    })
}

pub(super) fn waiting_json(waiting: &PendingStep) -> Value {
    json!({
        "version": waiting.version,
        "step": match waiting.step {
            Step::Ack => "ack",
            Step::Sync => "sync",
            Step::Read => "syncAck",
            Step::Offload => "offload",
        },
        "nodes": waiting.nodes.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}
