//! How far back the daily snapshots and the trash can undo a deletion.

use std::{collections::BTreeMap, time::Duration};

use mews_admin_api::api;
use mews_base::{date, id::NodeId, time::Timestamp};
use mews_cluster::{
    node::{gossip::HoldSummary, status::Status},
    view::View,
};
use mews_job::snapshot::wants_daily_holds;

pub(crate) fn describe_reach(status: &Status) -> api::UndoResp {
    let since = find_reach(status, |holds| holds.since);
    let running = status.nodes.iter().filter(|node| node.up);
    let trash_sizes = running.map(|node| node.notices.holds.trash_bytes);
    let list_nodes = |is_listed: &dyn Fn(&HoldSummary) -> bool| -> Vec<String> {
        let nodes = status.nodes.iter().filter(|node| node.up && is_listed(&node.notices.holds));
        nodes.map(|node| node.id.to_string()).collect()
    };
    let trash_since = find_reach(status, |holds| holds.trash_since);
    // A node whose deletions other replicas still have does not limit the undo.
    let limits_reach = |holds: &HoldSummary| {
        trash_since.is_none_or(|reach| holds.trash_since.is_some_and(|own| own <= reach))
    };
    let dropping = list_nodes(&|holds| holds.has_dropped_early && limits_reach(holds));
    api::UndoResp {
        since: since.map(date::to_iso8601),
        nodes: list_nodes(&|holds| holds.since.is_some() && holds.since <= since),
        nearly_full_nodes: list_nodes(&|holds| holds.is_yielding),
        is_available: true,
        // The caller sets this, because it depends on settings that the status lacks.
        is_off: false,
        trash_since: trash_since.map(date::to_iso8601),
        trash_bytes: trash_sizes.fold(0, u64::saturating_add),
        has_dropped_early: !dropping.is_empty(),
        pause: describe_pause(status),
        recovering_nodes: list_awaited_nodes(status),
        // The caller sets these too, with `date_former_holders`.
        former_holders: BTreeMap::new(),
    }
}

/// The value of [`api::UndoResp::former_holders`], for a trash with this lifetime.
pub(crate) fn date_former_holders(status: &Status, lifetime: Duration) -> BTreeMap<String, String> {
    // The trash of a new holder begins a moment after the hand-over. Until it reports a reach,
    // assume that it begins now.
    let reach = find_reach(status, |holds| holds.trash_since).unwrap_or(status.now.wall);
    let mut dates = BTreeMap::new();
    let former_holders = status.former_holders();
    for node in status.nodes.iter().filter(|node| node.up && former_holders.contains(&node.id)) {
        let holds = &node.notices.holds;
        if holds.trash_since.or(holds.since).is_some_and(|own| own < reach) {
            let pause_end = holds.pause.as_ref().and_then(|pause| pause.until);
            let until = reach.after(lifetime).max(pause_end.unwrap_or_default());
            dates.insert(node.id.to_string(), date::to_iso8601(until));
        }
    }
    dates
}

/// The reason why neither a snapshot nor a trash has the deleted objects of a bucket.
pub(super) fn explain_lack_of_sources(view: &View) -> &'static str {
    if !wants_daily_holds(view.config.tuning) {
        "the undo is off, so the deleted objects of this bucket are not kept. To be able to undo \
         later deletions, run `mews settings undo 4d`"
    } else {
        "no snapshot contains this bucket, and no node keeps a trash, which requires free space \
         and daily snapshots that keep deleted data; see `mews status` and `mews settings undo`"
    }
}

/// The pause that ends last. One without an end counts only if no node knows an end.
fn describe_pause(status: &Status) -> Option<api::UndoPauseResp> {
    let running = status.nodes.iter().filter(|node| node.up);
    let pauses = running.filter_map(|node| node.notices.holds.pause.as_ref());
    let pause = pauses.max_by_key(|pause| pause.until)?;
    let until = pause.until.map(date::to_iso8601);
    Some(api::UndoPauseResp { until, problem: pause.problem.clone() })
}

/// The nodes whose recovery keeps deleted data from expiring.
fn list_awaited_nodes(status: &Status) -> Vec<String> {
    let running = || status.nodes.iter().filter(|node| node.up);
    if running().all(|node| node.notices.holds.stopped_at.is_none()) {
        return Vec::new();
    }
    running().filter(|node| node.recovering).map(|node| node.id.to_string()).collect()
}

/// An undo needs one source for each partition.
fn find_reach(
    status: &Status,
    read_since: fn(&HoldSummary) -> Option<Timestamp>,
) -> Option<Timestamp> {
    let layout = status.lineage.current()?;
    let find_oldest =
        |id: NodeId| read_since(&status.find_node(id).filter(|it| it.up)?.notices.holds);
    let mut reach = None;
    for partition in 0..layout.partitions() {
        let oldest = layout.replicas(partition).into_iter().filter_map(find_oldest).min()?;
        reach = reach.max(Some(oldest));
    }
    reach
}
