//! Tells in which periods the trash of each node is incomplete.

use std::time::Duration;

use mews_admin_api::api::{UndoGap, UndoGapKind};
use mews_base::{
    date,
    id::{NodeId, Position},
    time::Timestamp,
};
use mews_cluster::{node::control, task::Cx, view::Ring};
use mews_store::{
    table::access::BucketRow,
    trash::{EarlierCoverage, RangeRelease},
};

use super::{bucket::UndoSource, coverage::has_quorums, listing::KeyPage, period::Period};

/// A script may create a bucket a moment before the trash of a new store begins, as `quickstart`
/// did up to 0.11.0. That is not worth a gap in each plan.
const START_DELAY_MAX: Duration = Duration::from_secs(2);

/// The time after the horizon in which a gap is ignored. Each trash begins at the horizon, which
/// moves on, and which each node reads from its own clock. Without this margin, every undo that
/// reaches back to the horizon would seem to have a gap.
const HORIZON_MARGIN: Duration = Duration::from_mins(15);

/// The trash of a successor begins a moment after its predecessor has given up the partition, and
/// each node dates that by its own clock.
const HANDOVER_MARGIN: Duration = Duration::from_mins(15);

/// The trash of one node, as far as it concerns one bucket.
#[derive(Clone, Debug)]
pub(super) struct TrashSource {
    pub node: NodeId,
    /// `None` while the node keeps nothing.
    pub complete_since: Option<Timestamp>,
    pub earlier: Vec<EarlierCoverage>,
    /// Empty if the node has given up no range. Other nodes tell theirs only once all are upgraded.
    pub releases: Vec<RangeRelease>,
    /// Includes the loss of a snapshot, whose rows the trash has skipped.
    pub rows_evicted_until: Option<Timestamp>,
    pub blocks_evicted_until: Option<Timestamp>,
    /// The last row of the bucket before its deletion.
    pub bucket: Option<BucketRow>,
}

impl TrashSource {
    pub(super) fn covers_bucket(&self, bucket: &BucketRow, since: Timestamp) -> bool {
        self.complete_since.is_some_and(|start| begins_in_time(start, bucket, since))
    }

    fn covers_shard(&self, bucket: &BucketRow, shard: Position, since: Timestamp) -> bool {
        let mut earlier = self.earlier.iter().filter(|earlier| earlier.includes(shard));
        self.covers_bucket(bucket, since)
            || earlier.any(|it| begins_in_time(it.complete_since, bucket, since))
    }

    /// Whether the node still has each row of the bucket that was replaced since this time.
    pub(super) fn has_all_rows(&self, bucket: &BucketRow, since: Timestamp) -> bool {
        self.covers_bucket(bucket, since)
            && self.rows_evicted_until < Some(since.max(bucket.created))
    }
}

fn begins_in_time(start: Timestamp, bucket: &BucketRow, since: Timestamp) -> bool {
    start <= since.max(bucket.created.after(START_DELAY_MAX))
}

/// The time up to which the trash has expired. 0 without a trash, or without an agreed time. While
/// some nodes have stopped expiry, it goes by the node that stopped first.
pub(crate) async fn find_horizon(cx: &Cx) -> Timestamp {
    let view = cx.view();
    let status = cx.ask(control::ReadStatus).await;
    let running = status.nodes.iter().filter(|node| node.up);
    let stops = running.filter_map(|node| node.notices.holds.stopped_at);
    // The unknown time of a new node counts only if no node knows its time.
    let stopped_at = stops.min_by_key(|at| (*at == Timestamp(0), *at));
    match (view.agreed_time(cx.now()), view.config.tuning.trash_lifetime()) {
        (Some(now), Some(lifetime)) => {
            stopped_at.map_or(now.date(), |at| at.min(now.date())).before(lifetime)
        }
        _ => Timestamp(0),
    }
}

/// The gaps that reach beyond `since` and the creation of the bucket.
pub(super) fn list_gaps(
    ring: &Ring,
    trashes: &[TrashSource],
    bucket: &BucketRow,
    since: Timestamp,
) -> Vec<UndoGap> {
    let from = since.max(bucket.created);
    let mut gaps = Vec::new();
    for trash in trashes {
        let mut add_gap = |kind, until: Option<Timestamp>| {
            let until = until.map(date::to_iso8601);
            gaps.push(UndoGap { node: trash.node.to_string(), kind, until });
        };
        // Each storage node may have blocks of the bucket. Other nodes have nothing to keep.
        if !trash.covers_bucket(bucket, since) && ring.full_copy().nodes.contains(&trash.node) {
            add_gap(UndoGapKind::NotKept, trash.complete_since);
        }
        if trash.rows_evicted_until >= Some(from) {
            add_gap(UndoGapKind::RowsEvicted, trash.rows_evicted_until);
        }
        if trash.blocks_evicted_until >= Some(from) {
            add_gap(UndoGapKind::BlocksEvicted, trash.blocks_evicted_until);
        }
    }
    gaps
}

/// Whether the trashes of some shard's present and former holders leave a gap in the requested part
/// of the undo period. A quorum would be too much to ask: after a node has joined, or has replaced
/// another one, each undo would fail for four days.
pub(super) fn has_uncovered_gap(
    cx: &Cx,
    source: &UndoSource,
    trashes: &[TrashSource],
    horizon: Timestamp,
    period: Period,
) -> bool {
    let view = cx.view();
    let period_start = match view.config.tuning.trash_lifetime() {
        // No time is agreed, so the horizon is unknown.
        Some(lifetime) if horizon == Timestamp(0) => cx.now().wall.before(lifetime),
        Some(_) | None => horizon,
    };
    let start = period.since.max(period_start.after(HORIZON_MARGIN));
    let now = cx.now().wall;
    let end = period.until.map_or(now, |until| until.min(now));
    let is_covered = |shard| {
        let (holders, sources) = (view.ring.holders(shard), view.ring.sources(shard));
        // A former holder knows nothing of the time after it left, so another must take over.
        let find_end = |trash: &TrashSource| {
            if holders.contains(&trash.node) || trash.releases.is_empty() {
                return Timestamp(u64::MAX);
            }
            trash.releases.iter().rfind(|it| it.has_held(shard)).map_or(Timestamp(0), |it| it.at)
        };
        let mut from = start;
        loop {
            let covering = trashes.iter().filter(|trash| {
                sources.contains(&trash.node) && trash.covers_shard(&source.row, shard, from)
            });
            let Some(reached) = covering.map(find_end).max().filter(|at| from <= *at) else {
                return false;
            };
            from = reached.after(HANDOVER_MARGIN);
            if from >= end {
                return true;
            }
        }
    };
    !source.list_positions().into_iter().all(is_covered)
}

/// The end of the last gap between `horizon` and `since`. Such a gap costs this undo no object, but
/// may hide overwrites from its count.
pub(super) fn find_earlier_gap(
    ring: &Ring,
    source: &UndoSource,
    listed: &KeyPage,
    horizon: Timestamp,
    since: Timestamp,
) -> Option<Timestamp> {
    let has_answered =
        |trash: &&TrashSource| !listed.missing_nodes.contains_key(&trash.node.to_string());
    let (complete, incomplete): (Vec<&TrashSource>, Vec<&TrashSource>) = listed
        .trashes
        .iter()
        .filter(has_answered)
        .partition(|trash| trash.has_all_rows(&source.row, horizon));
    let complete: Vec<NodeId> = complete.iter().map(|trash| trash.node).collect();
    // A gap counts only if no quorum has a complete trash. Otherwise, each new node would add a
    // warning to all plans for four days.
    if has_quorums(ring, &source.list_positions(), &complete) {
        return None;
    }
    let earlier = incomplete.iter().filter(|trash| trash.has_all_rows(&source.row, since));
    earlier.filter_map(|trash| trash.complete_since.max(trash.rows_evicted_until)).max()
}
