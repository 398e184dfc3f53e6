//! Plans that change the number or the places of copies, and their description in plain words.

use std::time::Duration;

use mews_admin_api::node_names::NodeNames;
use mews_base::{
    id::NodeId,
    plural::format_count,
    size::{BinarySize, RoundSize},
};
use mews_cluster::{
    flow::{Either, either},
    node::{
        layouts::{growth, spare},
        status::Status,
    },
    placement::{
        explain::{LayoutPlan, NodePlan},
        layout::REPLICATION_MAX,
        lineage::{ApplyError, Draft},
    },
    problem::{format_id, format_ids},
    task::{Cx, Reason},
};

use super::action::{Operation, Plan};
use crate::{error::AdminError, kept, space, usage};

/// A plan is needed most when a disk hangs.
const ESTIMATE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn format_copies(copies: u16) -> String {
    format_count(copies, "copy", "copies")
}

/// Refuses a change while the sides of a fork would not follow it, or before the first layout.
pub(super) fn check_can_change(status: &Status) -> Result<(), AdminError> {
    if status.fork.is_some() {
        return Err(AdminError::invalid(
            "two groups of nodes are running separately; run `mews fix` first",
        ));
    }
    if status.lineage.version() == 0 {
        return Err(AdminError::invalid("no node stores data yet; run `mews fix` first"));
    }
    Ok(())
}

pub(super) async fn plan_copies(cx: &Cx, status: &Status, wanted: u16) -> Result<Plan, AdminError> {
    if !(1..=REPLICATION_MAX).contains(&wanted) {
        let message = format!("the number of copies must be from 1 to {REPLICATION_MAX}");
        return Err(AdminError::invalid(message));
    }
    check_can_change(status)?;
    let lineage = &status.lineage;
    let change = growth::choose_copies(status, wanted, spare::list_spare_nodes(status));
    let is_same = change.copies == Some(lineage.copies())
        && wanted == lineage.wanted_copies()
        && wanted == growth::find_goal(lineage);
    if is_same {
        let mut result = format!("Each object already has {}.", format_copies(lineage.copies()));
        if wanted > lineage.copies() {
            result += " More copies require more nodes; see `mews fix`.";
        }
        return Ok(Plan { lines: vec![result.clone()], result, ..Plan::default() });
    }
    plan_layout(cx, status, lineage.draft_change(&change)).await
}

/// The plan that applies a draft.
pub(crate) async fn plan_layout(
    cx: &Cx,
    status: &Status,
    draft: Result<Draft, ApplyError>,
) -> Result<Plan, AdminError> {
    let refuse = |error: ApplyError| AdminError::invalid(error.to_string());
    let mut draft = draft.map_err(refuse)?;
    let interruption = status.review_draft(&mut draft);
    // A loss is a fact, so its plan only names an interruption.
    if draft.lost.is_empty() {
        if let Some(interruption) = interruption {
            let interruption = NodeNames::from_status(status).replace_ids(&interruption);
            return Err(AdminError::invalid(format!(
                "nothing was changed. {interruption} Resolve that first with `mews fix`"
            )));
        }
        status.lineage.check_can_apply(draft.layout.version).map_err(refuse)?;
        kept::check_offers_stay(status, &draft.layout)?;
    }
    draft.plan.stored_bytes = estimate_stored_bytes(cx, status).await;
    let copies = draft.plan.replication;
    let wanted = draft.layout.parameters.to_wanted().replication;
    let mut lines = Vec::from_iter((copies < wanted).then(|| {
        format!(
            "Objects will have fewer than the {wanted} configured copies until more nodes join."
        )
    }));
    let mut down = status.list_down_members();
    down.retain(|node| !draft.lost.contains(node));
    match down[..] {
        [] => lines.extend(describe_outcome(status, &draft.plan, None)),
        _ => {
            lines.push(format!(
                "The change will wait for {}. Start these nodes, or decide what to do about them \
                 next.",
                format_ids(&down)
            ));
            lines.extend(draft.plan.cautions.iter().cloned());
        }
    }
    if let Some(gap) = draft.layout.find_zone_gap() {
        if gap.zones < gap.wanted_zones {
            lines.push(format!(
                "The copies will span fewer than the {} configured zones.",
                gap.wanted_zones
            ));
        }
        lines.extend(gap.primary_zone.map(|zone| format!("The zone {zone} will not work alone.")));
    }
    let may_not_fit =
        draft.plan.stored_bytes.is_some() && !growth::has_room(status, &draft.plan, None);
    if may_not_fit {
        lines.push(
            "The data may not fit, and writes fail on full disks. It is safer to add space or a \
             node first."
                .to_owned(),
        );
    }
    let result = match down[..] {
        [_, ..] => format!("The change is waiting for {}.", format_ids(&down)),
        [] if copies < wanted => format!("For now, objects will have {copies} of {wanted} copies."),
        [] => format!("Each object will have {}.", format_copies(copies)),
    };
    Ok(Plan { may_not_fit, ..Plan::new(lines, Operation::Apply(Box::new(draft)), result) })
}

/// `None` if it is unknown.
async fn estimate_stored_bytes(cx: &Cx, status: &Status) -> Option<u64> {
    let estimate = Box::pin(usage::estimate_cluster_bytes(cx, status));
    match either(estimate, cx.sleep(ESTIMATE_TIMEOUT, Reason("the stored bytes"))).await {
        Either::Left(Ok(bytes)) => bytes,
        Either::Left(Err(error)) => {
            log::warn!("cannot estimate the stored bytes for a plan: {error}");
            None
        }
        Either::Right(()) => None,
    }
}

/// Where the copies are after a change, what moves, and which failure the cluster then survives.
/// `reusing` has its copies on its disks already.
pub(crate) fn describe_outcome(
    status: &Status,
    plan: &LayoutPlan,
    reusing: Option<NodeId>,
) -> Vec<String> {
    let stores = plan.nodes.iter().filter(|node| node.partitions() > 0);
    let nodes: Vec<NodeId> = stores.map(|node| node.node).collect();
    let zones = format_count(plan.zones, "zone", "zones");
    let room = match space::estimate_room(status, plan, reusing) {
        Some(bytes) => format!(", with room for {} of new data", BinarySize(bytes)),
        None => "; `mews stats` shows the room for new data".to_owned(),
    };
    let mut lines = vec![format!(
        "Each object will have {}, in {zones}. Data will be stored on {}{room}.",
        format_copies(plan.replication),
        format_ids(&nodes),
    )];
    lines.extend(plan.nodes.iter().filter_map(describe_node_change));
    let moved = plan.estimate_bytes(plan.copies_moved()).filter(|bytes| *bytes > 0);
    lines.extend(moved.map(|bytes| {
        format!(
            "About {} will be copied. Keep all nodes running until that is done.",
            BinarySize(bytes)
        )
    }));
    lines.push(describe_tolerance(plan).to_owned());
    lines.extend(plan.cautions.iter().cloned());
    lines
}

fn describe_tolerance(plan: &LayoutPlan) -> &'static str {
    let tolerance = plan.tolerance;
    if tolerance.writes.zones > 0 {
        "Once all copies are made, everything keeps working if any one zone fails."
    } else if tolerance.writes.nodes > 0 {
        "Once all copies are made, everything keeps working if any one node fails, but not \
         necessarily if a whole zone does."
    } else if tolerance.data.nodes > 0 {
        "Writes may fail while any node is down."
    } else {
        "A single disk failure will lose data."
    }
}

fn describe_node_change(node: &NodePlan) -> Option<String> {
    let name = format_id(node.node);
    match (&node.before, &node.after) {
        (Some(_), None) => Some(format!("{name} leaves the cluster.")),
        (before, Some(after)) if before.as_ref() != Some(after) => {
            let space = after.capacity.map_or("no storage".to_owned(), |it| {
                format!("a total capacity of {}", RoundSize(it))
            });
            Some(format!("{name} is in zone {}, with {space}.", after.zone))
        }
        (_, Some(_)) | (None, None) => None,
    }
}
