//! Calls about the layout: show, stage, preview, apply.

use std::collections::BTreeMap;

use mews_admin_api::{
    api::{
        self, ApplyLayoutRequest, NodeRequest, ParametersChange, ReplaceNodeRequest, RoleChange,
        SkipDeadRequest, UpdateLayoutRequest, ZoneRedundancy,
    },
    node_names::NodeNames,
    value::SHORT_ID_LEN,
};
use mews_base::{
    id::NodeId,
    size::{BinarySize, RoundSize},
};
use mews_cluster::{
    node::{control, status::Status},
    placement::{
        explain::{LayoutPlan, NodePlan, ToleratedFailures},
        layout::{self, Layout, Parameters, Redundancy, Role},
        lineage::{ApplyError, Draft, Lineage, PendingStep},
        solve,
        trackers::Step,
    },
    task::Cx,
};

use crate::{
    cluster::{self, describe_role, parse_node_id},
    error::AdminError,
    kept, usage,
};

pub(super) fn parse_role_change(change: RoleChange) -> Result<(NodeId, Option<Role>), AdminError> {
    let id = parse_node_id(&change.id)?;
    if change.remove {
        let more = change.zone.is_some() || change.capacity.is_some() || !change.tags.is_empty();
        return if more {
            Err(AdminError::invalid(format!("{id}: use either `remove` or the fields of a role")))
        } else {
            Ok((id, None))
        };
    }
    let zone =
        change.zone.ok_or_else(|| AdminError::invalid(format!("{id}: `zone` is missing")))?;
    Ok((id, Some(Role { zone, capacity: change.capacity, tags: change.tags })))
}

fn parse_parameters(change: ParametersChange) -> Result<layout::ParametersChange, AdminError> {
    let redundancy = change.zone_redundancy.map(|zones| match zones {
        ZoneRedundancy::Maximum => Redundancy::Maximum,
        ZoneRedundancy::AtLeast(zones) => Redundancy::AtLeast(zones),
    });
    let bits = match change.partitions {
        None => None,
        Some(n) if n.is_power_of_two() => Some(u8::try_from(n.ilog2()).unwrap_or(u8::MAX)),
        Some(n) => {
            return Err(AdminError::invalid(format!("{n} partitions: it must be a power of two")));
        }
    };
    Ok(layout::ParametersChange {
        replication: change.replication_factor,
        redundancy,
        bits,
        primary_zone: change.primary_zone,
    })
}

/// The layout in force, and the staged changes.
pub(super) fn get(status: &Status) -> api::GetClusterLayoutResponse {
    let layout = status.lineage.current().map(AsRef::as_ref);
    describe_layout(&status.lineage, &status.parameters, layout)
}

fn describe_layout(
    lineage: &Lineage,
    parameters: &Parameters,
    layout: Option<&Layout>,
) -> api::GetClusterLayoutResponse {
    let staged = lineage.staged();
    let staged_roles = staged.roles().map(|(node, role)| api::StagedRole {
        id: node.to_string(),
        remove: role.is_none(),
        role: role.map(describe_role),
    });
    api::GetClusterLayoutResponse {
        version: layout.map_or(0, |layout| layout.version),
        roles: layout.map_or_default(describe_roles),
        parameters: describe_parameters(parameters),
        partition_size: layout.map_or(0, Layout::partition_size),
        staged_role_changes: staged_roles.collect(),
        staged_parameters: staged.parameters().as_ref().map(describe_parameters),
    }
}

fn describe_roles(layout: &Layout) -> Vec<api::LayoutNodeRole> {
    let loads = layout.partitions_per_node();
    let size = layout.partition_size();
    let roles = layout.roles.iter().map(|(node, role)| {
        let load = layout.storage.binary_search(node).ok().map(|index| loads[index]);
        api::LayoutNodeRole {
            id: node.to_string(),
            zone: role.zone.clone(),
            capacity: role.capacity,
            tags: role.tags.clone(),
            stored_partitions: load,
            usable_capacity: load.map(|load| load * size),
        }
    });
    roles.collect()
}

fn describe_parameters(parameters: &Parameters) -> api::LayoutParameters {
    api::LayoutParameters {
        zone_redundancy: match parameters.redundancy {
            Redundancy::Maximum => ZoneRedundancy::Maximum,
            Redundancy::AtLeast(zones) => ZoneRedundancy::AtLeast(zones),
        },
        replication_factor: parameters.replication.into(),
        partitions: 1 << parameters.bits,
        primary_zone: parameters.primary_zone.clone(),
    }
}

pub(super) async fn update(
    cx: &Cx,
    update: UpdateLayoutRequest,
) -> Result<api::GetClusterLayoutResponse, AdminError> {
    let roles = update.roles.into_iter().map(parse_role_change).collect::<Result<_, _>>()?;
    let parameters = update.parameters.map(parse_parameters).transpose()?;
    stage_change(cx, control::Stage { roles, parameters, force: update.force }).await
}

async fn stage_change(
    cx: &Cx,
    command: impl control::Command<Answer = Result<(), control::CommandError>>,
) -> Result<api::GetClusterLayoutResponse, AdminError> {
    cx.ask(command).await?;
    Ok(get(&cluster::wait_for_save(cx).await?))
}

pub(super) async fn revert(cx: &Cx) -> Result<api::GetClusterLayoutResponse, AdminError> {
    stage_change(cx, control::Revert).await
}

pub(super) async fn drain_node(
    cx: &Cx,
    request: NodeRequest,
) -> Result<api::GetClusterLayoutResponse, AdminError> {
    stage_change(cx, control::Drain(parse_node_id(&request.node)?)).await
}

pub(super) async fn replace_node(
    cx: &Cx,
    request: ReplaceNodeRequest,
) -> Result<api::GetClusterLayoutResponse, AdminError> {
    let old = parse_node_id(&request.old)?;
    let new = parse_node_id(&request.new)?;
    stage_change(cx, control::Replace { old, new }).await
}

pub(super) async fn preview(
    cx: &Cx,
) -> Result<api::PreviewClusterLayoutChangesResponse, AdminError> {
    // Computed here and not under the node's lock, because it takes a while with a hundred nodes.
    let status = cluster::read_status(cx).await;
    match status.lineage.draft() {
        Ok(mut draft) => {
            status.review_draft(&mut draft);
            let Draft { layout, mut plan, .. } = draft;
            plan.stored_bytes = usage::estimate_cluster_bytes(cx, &status).await?;
            let mut message = describe_plan(&plan, &status);
            message.extend(
                describe_proposal(&layout).into_iter().flat_map(|text| [String::new(), text]),
            );
            Ok(api::PreviewClusterLayoutChangesResponse::Planned {
                message,
                new_layout: describe_layout(&Lineage::default(), &layout.parameters, Some(&layout))
                    .into(),
                plan: summarize_plan(&plan).into(),
            })
        }
        Err(error @ (ApplyError::NothingStaged | ApplyError::Unsolvable(_))) => {
            Ok(api::PreviewClusterLayoutChangesResponse::Impossible { error: error.to_string() })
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
        "If the two zones lose their connection, neither works. With `mews layout config \
         --primary-zone {}`, that zone would work alone, and the usable capacity would be {} \
         instead of {}.",
        mews_base::shell::quote(proposed.parameters.primary_zone.as_deref()?),
        usable(&proposed),
        usable(layout),
    ))
}

/// Describes a plan, and the nodes that it will wait for.
pub(super) fn describe_plan(plan: &LayoutPlan, status: &Status) -> Vec<String> {
    let names = NodeNames::from_status(status);
    let mut lines = format_plan(plan, &names);
    let missing = plan.nodes.iter().map(|node| node.node).filter(|node| !status.is_up(*node));
    let missing = missing.map(|id| {
        if status.check_may_be_lost(&[id]).is_err() {
            return format!(
                "The layout change waits for node {id}, and for the end of the upgrade."
            );
        }
        let has_connected = status.nodes.iter().any(|node| node.id == id && node.version.is_some());
        let state = if has_connected { "is down" } else { "has never connected" };
        format!(
            "Node {id} {state}, and the layout change waits for it. If you know it to be \
             destroyed, run `mews fix`."
        )
    });
    let idle = plan.nodes.iter().filter_map(|node| explain_idle_node(plan, node));
    let is_complete = status.assess().complete_copies.0 >= plan.replication.into();
    let is_pending = plan.version > 1 && (plan.copies_moved() > 0 || !is_complete);
    let pending = is_pending.then(|| {
        "The layout survives these failures only once all copies are complete. Until `mews status` \
         says so, keep all nodes and their disks."
            .to_owned()
    });
    let early = plan.nodes.iter().filter_map(|node| warn_of_early_role(status, node));
    let notes: Vec<String> = plan
        .cautions
        .iter()
        .cloned()
        .chain(early)
        .chain(pending)
        .chain(idle)
        .chain(missing)
        .collect();
    if !notes.is_empty() {
        lines.push(String::new());
        lines.extend(notes.iter().map(|note| names.replace_ids(note)));
    }
    lines
}

/// Such a role is staged only with `--force`, but somebody else may apply it.
fn warn_of_early_role(status: &Status, node: &NodePlan) -> Option<String> {
    node.after.as_ref().filter(|_| status.may_have_unseen_writes(node.node))?;
    Some(format!(
        "{} was declared lost, and may have the only copies of some objects. A role can destroy \
         them. First wait for its hand-over, and answer the questions of `mews fix`.",
        node.node
    ))
}

/// Why a storage node gets no data; `None` for other nodes.
fn explain_idle_node(plan: &LayoutPlan, node: &NodePlan) -> Option<String> {
    let capacity = node.after.as_ref()?.capacity.filter(|_| node.partitions() == 0)?;
    let size = plan.partition_size.1;
    let reason = match &list_limiting_zones(plan).join(" and zone ")[..] {
        _ if capacity < size => format!(
            "its capacity of {} is below the size of one partition, {}. Raise its capacity, or \
             make it a gateway",
            RoundSize(capacity),
            BinarySize(size)
        ),
        "" => "moving data to it would not raise the usable capacity".to_owned(),
        zones => format!(
            "the usable capacity is limited by zone {zones}, so moving data gains nothing. Add \
             capacity there"
        ),
    };
    Some(format!("{} gets no data: {reason}.", node.node))
}

/// The zones whose share would not fit if the partitions were larger.
fn list_limiting_zones(plan: &LayoutPlan) -> Vec<&str> {
    let mut zones: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for node in &plan.nodes {
        let Some(Role { zone, capacity: Some(capacity), .. }) = &node.after else { continue };
        let (held, fitting) = zones.entry(zone).or_default();
        *held += node.partitions();
        *fitting += (capacity / plan.partition_size.1.saturating_add(1)).min(plan.partitions);
    }
    zones.into_iter().filter(|(_, (held, fitting))| fitting < held).map(|(zone, _)| zone).collect()
}

/// The lines of a plan, with names in the first column of its table.
fn format_plan(plan: &LayoutPlan, names: &NodeNames) -> Vec<String> {
    let text = plan.to_string();
    let (summary, table) = text.split_once("\n\n").unwrap_or((&text, ""));
    let rows = table.lines().map(|row| row.split_at_checked(SHORT_ID_LEN).unwrap_or((row, "")));
    let rows = rows.map(|(id, rest)| (names.get(id.trim_end()), rest));
    let width = rows.clone().map(|(name, _)| name.len()).max().unwrap_or(0);
    let rows = rows.map(|(name, rest)| format!("{name:width$}{rest}"));
    summary.lines().chain([""]).map(str::to_owned).chain(rows).collect()
}

fn summarize_plan(plan: &LayoutPlan) -> api::LayoutPlanResp {
    let failures = |failures: ToleratedFailures| api::LayoutFailures {
        zones: failures.zones,
        nodes: failures.nodes,
    };
    let nodes = plan.nodes.iter().map(|node| api::LayoutPlanNode {
        id: node.node.to_string(),
        before: node.before.as_ref().map(describe_role),
        after: node.after.as_ref().map(describe_role),
        partitions: node.partitions(),
        kept: node.kept,
        gained: node.gained,
        lost: node.lost,
        bytes_gained: plan.estimate_bytes(node.gained),
    });
    api::LayoutPlanResp {
        version: plan.version,
        replication_factor: plan.replication.into(),
        zones: plan.zones,
        partitions: plan.partitions,
        partition_size: plan.partition_size.1,
        usable_capacity: plan.usable_capacity(),
        usable_capacity_before: plan.old_usable_capacity(),
        partitions_moved: plan.copies_moved(),
        bytes_stored: plan.stored_bytes,
        bytes_moved: plan.estimate_bytes(plan.copies_moved()),
        survives: api::LayoutSurvives {
            writes: failures(plan.tolerance.writes),
            reads: failures(plan.tolerance.reads),
            data: failures(plan.tolerance.data),
        },
        nodes: nodes.collect(),
    }
}

pub(super) async fn apply(
    cx: &Cx,
    request: ApplyLayoutRequest,
) -> Result<api::ApplyClusterLayoutResponse, AdminError> {
    let status = cluster::read_status(cx).await;
    let stored = usage::estimate_cluster_bytes(cx, &status).await?;
    let lineage = &status.lineage;
    let draft = lineage.check_can_apply(request.version).and_then(|()| lineage.draft());
    let mut draft = draft.map_err(|error| AdminError::invalid(error.to_string()))?;
    // Scripts rely on this call to apply whatever is staged, so an interruption is only a warning
    // of the plan.
    status.review_draft(&mut draft);
    kept::check_offers_stay(&status, &draft.layout)?;
    let mut plan = apply_draft(cx, draft).await?;
    plan.stored_bytes = stored;
    let layout = get(&cluster::wait_for_save(cx).await?);
    Ok(api::ApplyClusterLayoutResponse {
        message: describe_plan(&plan, &status),
        layout,
        plan: summarize_plan(&plan),
    })
}

pub(super) async fn skip_dead(
    cx: &Cx,
    skip: SkipDeadRequest,
) -> Result<api::ClusterLayoutSkipDeadNodesResponse, AdminError> {
    let SkipDeadRequest { version, allow_missing_data: missing_data, nodes } = skip;
    let nodes = nodes.iter().map(|id| parse_node_id(id)).collect::<Result<_, _>>()?;
    let command = control::SkipDead { version, nodes, missing_data };
    let nodes = cx.ask(command).await?;
    cluster::wait_for_save(cx).await?;
    let ack_updated: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let sync_updated = if missing_data { ack_updated.clone() } else { Vec::new() };
    Ok(api::ClusterLayoutSkipDeadNodesResponse { ack_updated, sync_updated })
}

/// The layout versions, newest first, and the progress of each node.
pub(super) fn get_history(status: &Status) -> api::GetClusterLayoutHistoryResponse {
    let lineage = &status.lineage;
    let current = lineage.version();
    let version = |layout: &Layout, status| api::ClusterLayoutVersion {
        version: layout.version,
        status,
        storage_nodes: layout.storage.len(),
        gateway_nodes: layout.roles.len() - layout.storage.len(),
    };
    let active = lineage.active().rev().map(|layout| {
        version(
            layout,
            if layout.version == current {
                api::ClusterLayoutVersionStatus::Current
            } else {
                api::ClusterLayoutVersionStatus::Draining
            },
        )
    });
    let retired = lineage
        .retired()
        .map(|layout| version(layout, api::ClusterLayoutVersionStatus::Historical));
    let trackers = lineage.members().into_iter().map(|node| {
        let at = |step| lineage.trackers().get(step, node);
        let ack = at(Step::Ack);
        let sync = at(Step::Sync);
        let sync_ack = at(Step::Read);
        (node.to_string(), api::NodeUpdateTrackers { ack, sync, sync_ack })
    });
    api::GetClusterLayoutHistoryResponse {
        current_version: current,
        min_ack: lineage.min_version(Step::Ack),
        read_version: lineage.read_version(),
        versions: active.chain(retired).collect(),
        update_trackers: trackers.collect(),
        waiting_for: lineage.waiting_for().iter().map(describe_wait).collect(),
        copying: cluster::describe_copying(&status.copy_progress()),
        conflicts: lineage.conflicts().collect(),
    }
}

pub(super) fn describe_wait(waiting: &PendingStep) -> api::LayoutWait {
    let step = match waiting.step {
        Step::Ack => api::WaitingStep::Ack,
        Step::Sync => api::WaitingStep::Sync,
        Step::Read => api::WaitingStep::SyncAck,
        // The OpenAPI document does not list it.
        Step::Offload => "offload".into(),
    };
    api::LayoutWait {
        version: waiting.version,
        step,
        nodes: waiting.nodes.iter().map(ToString::to_string).collect(),
    }
}

pub(super) async fn apply_draft(cx: &Cx, draft: Draft) -> Result<Box<LayoutPlan>, AdminError> {
    Ok(Box::new(cx.ask(control::Apply(draft)).await?))
}
