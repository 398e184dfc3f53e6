//! Offloads rows and blocks of partitions that other nodes hold after a change of the layout.
//!
//! First, `job::rebalance::hand_over` sends rows to the present holders that lack them. Only after
//! all are handed over, this node removes its own. It removes a reference only when every present
//! holder of the block has answered, and each of them that needs the block has its file. The hook
//! then queues the block to be deleted. Until then, this node is a source for holders that still
//! have to fetch it.
//!
//! Usually, a new holder has just verified the copy that replaces this one. If the number of copies
//! falls, there is no such holder. So the remaining ones verify their files first, and replace a
//! damaged one.
//!
//! A node that a recovery has called lost removes nothing: its disks may have data whose rows are
//! lost. Neither does a node that [withholds](damage) damaged rows: a salvage restores a reference
//! from the list of its data.

use mews_base::id::Position;
use mews_cluster::{
    effect::PeerError,
    node::{control, pace::WorkKind},
    task::Cx,
};
use mews_domain::pager::Pager;
use mews_store::{
    Op, Table,
    digest::SHARDED_TABLES,
    table::key::{self, RowRange},
};

use super::hand_over::HandOver;
use crate::{
    JobOutcome, OffloadProgress,
    facts::{
        damage,
        offload_progress::{
            HandOverProgress, OffloadRow, PROGRESS_ROW, Phase, ResumePoint, load_progress,
        },
        recheck::record_recovery_op,
        references::is_restoring_anywhere,
        released::{has_released_rows, list_released_ranges},
    },
    gc::blocks::holders::release_page,
    outcome::wait_or_fail,
    pacing::{TimeSlice, rest_after_page},
    returning::{
        evidence::Purpose,
        held_rows,
        judge::{Judge, find_received_time},
    },
    rows::{commit_local, commit_quorum},
};

/// Tables whose rows are removed once they are handed over. Inline payloads go with their objects.
const OFFLOADED_TABLES: [Table; 6] =
    [Table::Object, Table::Upload, Table::Part, Table::Manifest, Table::Intent, Table::BlockList];

/// Hands over and removes rows for one time slice.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    let version = view.ring.version();
    // Without a layout, no other node holds anything.
    if version == 0 || view.recovering {
        return Ok(JobOutcome::Done);
    }
    let slice = TimeSlice::begin(cx);
    if publish_held_rows(cx, slice).await? == JobOutcome::Paused {
        return Ok(JobOutcome::Paused);
    }
    let stored = load_progress(cx).await?;
    let mut row = stored.clone();
    row.follow_layouts(view);
    // Rows also arrive after the end: from requests that began under an older layout, and from
    // detached calls.
    let is_clean = !has_released_rows(cx, view.node, &SHARDED_TABLES).await?;
    if row.stays_ended(view, is_clean) {
        return Ok(JobOutcome::Done);
    }
    if row.phase() == Phase::AwaitingHolders {
        row.hand_over = rewind_pass(cx, &row.hand_over).await;
    }
    let held = held_rows::count_rows(cx).await?;
    row.begin_run(held, damage::is_withholding(cx).await?, is_clean);
    let outcome = run_phases(cx, slice, &mut row, is_clean).await;
    if stored.restore && !row.restore {
        held_rows::remove_marks(cx).await?;
    }
    if row != stored {
        PROGRESS_ROW.save(cx, &row).await?;
    }
    outcome
}

/// The progress from which the attempt after `ended` begins.
async fn rewind_pass(cx: &Cx, ended: &HandOverProgress) -> HandOverProgress {
    let point = cx.ask(control::Recall::<ResumePoint>::default()).await;
    if let Some(before) = point.resume(cx.view(), cx.now().mono) {
        let HandOverProgress { held, damaged, blocked, .. } = *ended;
        return HandOverProgress { held, damaged, blocked, ..before };
    }
    cx.ask(control::Remember(ResumePoint::default())).await;
    HandOverProgress { blocked: ended.blocked, ..HandOverProgress::default() }
}

/// Goes from phase to phase, until one has to wait. `is_clean` says that the run has begun without
/// rows to offload.
async fn run_phases(
    cx: &Cx,
    slice: TimeSlice,
    row: &mut OffloadRow,
    is_clean: bool,
) -> Result<JobOutcome, PeerError> {
    loop {
        match row.phase() {
            Phase::Comparing => {
                if !compare_rows(cx, slice, row).await? {
                    return Ok(JobOutcome::Paused);
                }
                debug_assert_ne!(row.phase(), Phase::Comparing);
                if row.phase().has_judged_all() && row.follows_loss(cx.view(), is_clean) {
                    schedule_recheck(cx, row).await?;
                }
            }
            Phase::AwaitingHolders => {
                let waiting = row.hand_over.waiting;
                let mut point = cx.ask(control::Recall::<ResumePoint>::default()).await;
                point.record_end_of_attempt(cx.now().mono);
                cx.ask(control::Remember(point)).await;
                log::info!(
                    "offload: keeping {waiting} rows until enough of their new nodes have them"
                );
                return Ok(wait_or_fail(cx).await);
            }
            Phase::AwaitingOperator => {
                row.record_examination(cx.view());
                if row.restore {
                    row.end_partial_restoration(held_rows::count_unrestorable(cx).await?);
                }
                return Ok(JobOutcome::Done);
            }
            Phase::Removing => {
                row.record_examination(cx.view());
                if !is_clean
                    && row.awaits_references(cx.view())
                    && is_restoring_anywhere(cx).await?
                {
                    return Ok(JobOutcome::Waiting);
                }
                if !is_clean && !cx.view().is_left_out {
                    let outcome = remove_released_rows(cx, slice, row).await?;
                    if outcome != JobOutcome::Done {
                        return Ok(outcome);
                    }
                }
                row.record_end(cx.view(), cx.own_time().date(), is_clean);
            }
            Phase::Ended => return Ok(JobOutcome::Done),
        }
    }
}

/// Puts held rows back into their tables, if the operator has asked for it. The hand-over then
/// begins again.
async fn publish_held_rows(cx: &Cx, slice: TimeSlice) -> Result<JobOutcome, PeerError> {
    let version = cx.view().ring.version();
    let oldest = cx.view().ring.oldest();
    let OffloadRow { clean_version, examined_for, .. } = load_progress(cx).await?;
    let row = OffloadRow {
        version,
        oldest,
        restore: true,
        clean_version,
        examined_for,
        ..OffloadRow::default()
    };
    while held_rows::publish_page(cx, PROGRESS_ROW.set_op(&row)).await? {
        if slice.is_over(cx) {
            return Ok(JobOutcome::Paused);
        }
    }
    Ok(JobOutcome::Done)
}

/// Continues the pass of the hand-over. Returns false if the time slice ends first.
async fn compare_rows(cx: &Cx, slice: TimeSlice, row: &mut OffloadRow) -> Result<bool, PeerError> {
    let judge = Judge::load(cx).await?;
    let received = find_received_time(cx, judge, row).await?;
    let OffloadRow { restore, judged_since, .. } = *row;
    let purpose = if restore { Purpose::Publication } else { Purpose::Offload };
    let hand_over = HandOver { cx, slice, judge, purpose, judged_since, received };
    hand_over.run(&mut row.hand_over).await
}

/// Stores the time of this hand-over on storage nodes, because this node may be switched off next.
/// If that fails, the next run repeats the last table of the pass, and then this step.
async fn schedule_recheck(cx: &Cx, row: &mut OffloadRow) -> Result<(), PeerError> {
    let result = commit_quorum(cx, Position(0), vec![record_recovery_op(cx)]).await;
    if result.is_err() {
        row.hand_over.tables_done -= 1;
    }
    result
}

/// Removes all rows at positions that this node does not hold, references last.
async fn remove_released_rows(
    cx: &Cx,
    slice: TimeSlice,
    row: &mut OffloadRow,
) -> Result<JobOutcome, PeerError> {
    debug_assert_eq!(row.phase(), Phase::Removing);
    debug_assert!(row.is_current(cx.view()), "a hand-over proves nothing for other layouts");
    debug_assert!(!cx.view().recovering, "rows may still arrive");
    let released = list_released_ranges(cx.view()).into_iter();
    let released: Vec<RowRange> = released.map(key::partition_range).collect();
    for table in OFFLOADED_TABLES {
        for range in &released {
            let mut pager = Pager::local(cx, table, range.clone());
            while let Some(rows) = pager.next_page().await? {
                let ops = rows.into_iter().map(|(key, _)| Op::Forget { table, key });
                commit_local(cx, ops.collect()).await?;
                if pager.has_more() && slice.is_over(cx) {
                    return Ok(JobOutcome::Paused);
                }
                rest_after_page(&pager, WorkKind::Maintenance).await;
            }
        }
    }
    release_references(cx, slice, &released, row).await
}

pub async fn read_state(cx: &Cx) -> Result<OffloadProgress, PeerError> {
    let row = load_progress(cx).await?;
    // A holder that has not verified its files does not know yet that it needs those of this node.
    let has_handed_over = match row.phase() {
        Phase::Comparing | Phase::AwaitingHolders | Phase::AwaitingOperator => false,
        Phase::Removing => !row.needs_verification(cx.view()) && !row.awaits_references(cx.view()),
        Phase::Ended => true,
    };
    // Only a node that holds nothing has passed all its rows on. The version of a holder would
    // count as a proof if the other side of a fork has lost this node in a version with the same
    // number.
    let view = cx.view();
    let has_left = row.is_current(view) && !view.ring.list_storage_nodes().contains(&view.node);
    let handed_over = if has_handed_over && has_left { row.oldest } else { 0 };
    Ok(OffloadProgress { handed_over, completed: row.clean_version })
}

/// Continues the pass over references.
async fn release_references(
    cx: &Cx,
    slice: TimeSlice,
    released: &[RowRange],
    row: &mut OffloadRow,
) -> Result<JobOutcome, PeerError> {
    for (first, until) in released {
        if until.as_ref().is_some_and(|until| *until <= row.after) {
            continue;
        }
        let range = (first.clone().max(row.after.clone()), until.clone());
        let mut pager = Pager::local(cx, Table::BlockRef, range);
        while let Some(rows) = pager.next_page().await? {
            row.kept += release_page(cx, rows, row.needs_verification(cx.view())).await?;
            let Some(next) = &pager.next else { break };
            row.after.clone_from(next);
            if slice.is_over(cx) {
                return Ok(JobOutcome::Paused);
            }
            rest_after_page(&pager, WorkKind::Maintenance).await;
        }
    }
    let kept = std::mem::take(&mut row.kept);
    row.after.clear();
    if kept > 0 {
        log::info!("offload: keeping {kept} references until the new nodes have their blocks");
        return Ok(wait_or_fail(cx).await);
    }
    Ok(JobOutcome::Done)
}
