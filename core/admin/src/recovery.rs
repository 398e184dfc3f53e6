//! `RecoverClusterLayout`: continues with the remaining nodes after others were lost for good.

use mews_admin_api::api::{self, RecoverRequest};
use mews_base::id::NodeId;
use mews_cluster::{
    effect::PeerError,
    node::{
        control,
        status::{NodeStatus, Status},
    },
    placement::{lineage::Draft, survivors::Survivors},
    task::Cx,
    view::Consistency,
};
use mews_job::{facts::loss, watch};
use mews_store::redb::is_page_damage;

use crate::{
    cluster::{self, parse_node_id},
    error::AdminError,
    kept, keyring, layout,
    remedy::snapshots::warn_of_snapshot,
};

pub(super) async fn recover_layout(
    cx: &Cx,
    recover: RecoverRequest,
) -> Result<api::RecoverClusterLayoutResponse, AdminError> {
    let lost =
        recover.lost_nodes.iter().map(|id| parse_node_id(id)).collect::<Result<Vec<_>, _>>()?;
    if lost.is_empty() {
        return Err(AdminError::invalid("lostNodes: expected the IDs of permanently lost nodes"));
    }
    let status = cluster::read_status(cx).await;
    if let Some(alive) = lost.iter().find(|node| status.is_up(**node)) {
        return Err(AdminError::invalid(format!(
            "node {alive} is up, so it cannot be removed as lost"
        )));
    }
    if let Some(unknown) = lost.iter().find(|node| !status.lineage.members().contains(node)) {
        return Err(AdminError::invalid(format!("node {unknown} has no role in an active layout")));
    }
    status.check_may_be_lost(&lost)?;
    let lineage = &status.lineage;
    let checked = recover.version.map_or(Ok(()), |version| lineage.check_next_version(version));
    let draft = checked.and_then(|()| lineage.draft_without(lost));
    let draft = draft.map_err(|error| AdminError::invalid(error.to_string()))?;
    let lost = draft.lost.clone();
    let survivors = count_survivors(&status, &lost);
    let mut message = describe_recovery(&status, &draft, &survivors);
    message.extend(kept::describe_kept(cx, &lost, |node| format_node(&status, node)).await);
    let answer = api::RecoverClusterLayoutResponse {
        message,
        version: draft.layout.version,
        lost_nodes: draft.lost.iter().map(ToString::to_string).collect(),
        partitions: survivors.partitions(),
        partitions_lost: survivors.lost_partitions(),
        partitions_stale: survivors.stale,
        applied: recover.version.is_some(),
    };
    if recover.version.is_some() {
        if answer.partitions_lost + answer.partitions_stale > 0 {
            give_up_nodes(cx, draft, answer.partitions_lost > 0).await?;
        } else {
            layout::apply_draft(cx, draft).await?;
            cluster::wait_for_save(cx).await?;
        }
        kept::wait_for_restoration(cx, &lost, answer.version).await;
    }
    Ok(answer)
}

/// Applies a draft that loses writes, or may lose some.
///
/// The record of the loss comes first. A crash or a full disk between the two steps can therefore
/// leave a warning without a loss, but never a loss without a warning.
pub(super) async fn give_up_nodes(
    cx: &Cx,
    draft: Draft,
    is_certain: bool,
) -> Result<(), AdminError> {
    // A declaration that the node refuses must leave no warning.
    cx.ask(control::CheckApply(draft.clone())).await?;
    record_loss(cx, is_certain).await?;
    layout::apply_draft(cx, draft).await?;
    cluster::wait_for_save(cx).await?;
    // The next status must show the warning.
    watch::run(cx).await?;
    Ok(())
}

async fn record_loss(cx: &Cx, is_certain: bool) -> Result<(), AdminError> {
    let earlier_progress = cx.take_progress();
    let recorded = loss::record_given_up(cx, is_certain).await;
    // Discard the progress of this commit. The record alone declares no node lost, so its failure
    // must be reported as a refusal, and not as an unknown outcome.
    cx.take_progress();
    cx.note_progress(earlier_progress);
    let Err(error) = recorded else { return Ok(()) };
    let advice = if matches!(error, PeerError::MetadataFull) {
        "free space on that disk"
    } else if matches!(&error, PeerError::Store(error) if is_page_damage(error)) {
        // Advise a manual salvage, because the automatic one may be waiting for the very nodes that
        // are destroyed.
        "stop this node, run `mewsd salvage`, start it again"
    } else {
        "check its metadata disk with `mews status`"
    };
    Err(AdminError::internal(format!(
        "the layout is unchanged, because this node cannot record the loss ({error}); {advice}, \
         then repeat the command"
    )))
}

/// Refuses while a declaration waits for its save. Its warning is already raised, but requests
/// still use the old layout, so the operator cannot know yet what is lost.
pub(super) async fn check_declarations_saved(cx: &Cx) -> Result<(), AdminError> {
    let Status { lineage, pending_save, .. } = cluster::read_status(cx).await;
    let version_in_use = cx.view().ring.version();
    let is_pending = |node| lineage.lost_since(node) > Some(version_in_use);
    if !lineage.list_left_out().into_iter().any(is_pending)
        || keyring::wait_until(cx, |status, _| status.last_save >= pending_save).await?
    {
        return Ok(());
    }
    Err(AdminError::invalid(
        "this node has not yet saved that nodes are gone, so the loss cannot be checked; free \
         space on its metadata disk or see its log, then retry",
    ))
}

/// The replicas that have their rows. They may still lack blocks.
pub(super) fn count_survivors(status: &Status, lost: &[NodeId]) -> Survivors {
    let has_rows = |id: NodeId| !status.nodes.iter().any(|node| node.id == id && node.recovering);
    let mut survivors = Survivors::count(&status.lineage, lost, has_rows);
    if status.consistency == Consistency::Dangerous {
        // One replica acknowledges a write.
        let reduced = survivors.copies.iter().take(survivors.replication).skip(1);
        survivors.stale = reduced.sum();
    }
    survivors
}

/// Describes what is lost, what is left, and what may be missing.
pub(super) fn describe_recovery(
    status: &Status,
    draft: &Draft,
    survivors: &Survivors,
) -> Vec<String> {
    let Draft { lost, layout, .. } = draft;
    let replication = survivors.replication;
    let partitions = survivors.partitions();
    let names: Vec<String> = lost.iter().map(|node| format_node(status, *node)).collect();
    let mut lines = vec![format!("Lost nodes: {}.", names.join(", "))];
    for (copies, count) in survivors.copies.iter().enumerate().filter(|(_, count)| **count > 0) {
        lines.push(format!(
            "{count} of {partitions} partitions have {copies} of {replication} replicas left."
        ));
    }
    if survivors.lost_partitions() > 0 {
        let percent = (survivors.lost_partitions() * 100).div_ceil(partitions);
        lines.push(format!(
            "About {percent} % of all objects are lost, and large objects with blocks in these \
             partitions."
        ));
    }
    if survivors.stale > 0 {
        lines.push(format!(
            "{} partitions may lack recent writes that only lost nodes had.",
            survivors.stale
        ));
    }
    let lacking = status.count_partitions_lacking_blocks();
    if lacking > 0 {
        lines.push(format!(
            "In {lacking} partitions, no remaining node is known to have all blocks. The lost \
             nodes may have the only copies, so keep their disks."
        ));
    }
    let warn = |node: &NodeId| warn_of_snapshot(status, *node, &format_node(status, *node));
    let warnings: Vec<String> = lost.iter().filter_map(warn).collect();
    let is_proven = survivors.lost_partitions() + survivors.stale == 0
        && warnings.is_empty()
        && status.assess().readable == partitions;
    lines.extend(warnings);
    lines.push(match is_proven {
        true => "No acknowledged write is lost.".to_owned(),
        false => "Acknowledged writes may be lost. `mews lost` lists the objects that the \
                  remaining nodes cannot serve."
            .to_owned(),
    });
    let members = layout.roles.keys();
    let members: Vec<&NodeStatus> =
        members.filter_map(|id| status.nodes.iter().find(|node| node.id == *id)).collect();
    for node in &members {
        let name = format_node(status, node.id);
        if !node.up {
            lines.push(format!("{name} is also down. Start it, or add it to the lost nodes."));
        } else if node.recovering {
            lines.push(format!(
                "{name} is still fetching lost rows. The numbers above exclude its replicas."
            ));
        } else if layout.storage.contains(&node.id)
            && !node.has_all_blocks(status.lineage.read_version())
        {
            lines.push(format!("{name} may lack blocks, so its replicas are no complete copies."));
        }
    }
    lines.push(format!(
        "Layout version {} has {} storage nodes and a replication factor of {}.",
        layout.version,
        layout.storage.len(),
        layout.parameters.replication
    ));
    lines
}

fn format_node(status: &Status, id: NodeId) -> String {
    let node = status.nodes.iter().find(|node| node.id == id);
    match node.and_then(|node| node.hostname.as_ref()).filter(|name| !name.is_empty()) {
        Some(hostname) => format!("{hostname} ({:.16})", id.to_string()),
        None => id.to_string(),
    }
}
