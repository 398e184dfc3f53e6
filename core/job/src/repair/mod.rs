//! Repairs: complete checks of data that is otherwise assumed to be right, launched by an operator
//! or periodically.
//!
//! Launching a repair writes a row. The job continues from the position in that row, one time slice
//! at a time, and removes the row at the end. So a repair survives a restart, and delays a change
//! of the layout by no more than a slice. Any node can watch and cancel it.

mod counts;
pub mod encryption_keys;
mod files;
mod lookup;
mod missing_refs;
mod objects;
mod orphaned_data;
mod quarantine;
mod refs;
mod rows;
pub mod unclaimed;

use std::time::Duration;

use mews_base::{
    id::{Position, VersionId},
    sort,
    time::Timestamp,
};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::Cx, view::View};
use mews_domain::{
    clock::{TrustedTime, assess_clock},
    meta,
};
use mews_store::{
    Batch, Op, Outcome, Stored, Table,
    table::{self, names::MetaPrefix},
};
use unclaimed::{SearchRow, StepError};

use crate::{
    JobOutcome,
    facts::{damage::read_damage_count, repairs::PROGRESS_ROWS},
    outcome::report_error,
    pacing::{TimeSlice, yield_to_requests},
    pass::PassMemory,
    report::note,
    rows::{commit_local, remove_op, scan_meta},
};

pub use crate::facts::repairs::{Repair, RepairRow};

pub(super) use rows::describe_row;
#[cfg(test)]
pub(super) use rows::list_verified_tables;

/// Periodic repairs, with the interval between the end of one and the start of the next. A row that
/// is never read may rot unnoticed.
const PERIODIC_REPAIRS: [(Repair, Duration); 4] = [
    (Repair::Objects, MONTH),
    (Repair::Tables, MONTH),
    (Repair::References, MONTH),
    (Repair::Rebalance, MONTH),
];

const MONTH: Duration = Duration::from_hours(30 * 24);

/// Younger data is skipped, because its writer may still be active. Final commits are refused a day
/// after the data was begun. The second day is for clocks that differ.
const ORPHAN_AGE_MIN: Duration = Duration::from_hours(2 * 24);

/// The longest time between two saves of a mere position. A save after each page would write about
/// 25 kB, because the next page pushes the changed ones out of the database's cache.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);

/// The items that the last run of a repair could not repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unrepaired {
    /// Zero if that is unknown, because the run was cancelled.
    pub count: u64,
    /// The names of the first items, if they are objects.
    pub names: Vec<String>,
}

/// Launches a repair on this node. Returns false if it is already running. Only
/// [`unclaimed::launch_search`] lets it free data.
pub async fn launch(cx: &Cx, repair: Repair) -> Result<bool, PeerError> {
    if is_running(cx, repair).await? {
        return Ok(false);
    }
    let mut ops = vec![repair.progress_row().set_op(&RepairRow::new(cx.own_time().date()))];
    if repair == Repair::Tables {
        ops.push(meta::NEW_DAMAGE.remove_op());
    }
    commit_local(cx, ops).await?;
    Ok(true)
}

/// Cancels a repair. Returns false if it is not running. What it has repaired stays repaired.
pub async fn cancel(cx: &Cx, repair: Repair) -> Result<bool, PeerError> {
    let running = is_running(cx, repair).await?;
    if running {
        let mut ops = vec![repair.progress_row().remove_op()];
        if read_unrepaired(cx, repair).await?.is_none() {
            ops.push(repair.unrepaired_row().set_op(&(0, Vec::<String>::new())));
        }
        commit_local(cx, ops).await?;
    }
    Ok(running)
}

/// The repairs that are running on this node.
pub async fn list_running(cx: &Cx) -> Result<Vec<(Repair, RepairRow)>, PeerError> {
    let mut repairs = Vec::new();
    for (key, value) in scan_meta(cx, MetaPrefix::Repair.bytes(), Repair::ALL.len()).await?.rows {
        let repair = Repair::ALL.into_iter().find(|repair| repair.progress_row().key() == key);
        match (repair, PROGRESS_ROWS.decode(&value)) {
            (Some(repair), Ok(row)) => repairs.push((repair, row)),
            // The row is damaged or from another release. It contains only progress, so it can go.
            (_, row) => {
                let name = String::from_utf8_lossy(&key).into_owned();
                note!("cancelling the unknown or damaged repair {name}: {row:?}");
                commit_local(cx, vec![remove_op(Table::Meta, key)]).await?;
            }
        }
    }
    Ok(repairs)
}

/// The repairs whose last run on this node left something unrepaired.
pub async fn list_failures(cx: &Cx) -> Result<Vec<(Repair, Unrepaired)>, PeerError> {
    let mut failures = Vec::new();
    for repair in Repair::ALL {
        failures.extend(read_unrepaired(cx, repair).await?.map(|left| (repair, left)));
    }
    Ok(failures)
}

pub(super) async fn read_unrepaired(
    cx: &Cx,
    repair: Repair,
) -> Result<Option<Unrepaired>, PeerError> {
    // A damaged row proves no success, and must not hide the other jobs.
    if repair == Repair::Tables
        && let Some(count) = meta::DAMAGED_COUNT.read(cx).await?
    {
        return Ok(Some(Unrepaired { count: count.sound_or_default(), names: Vec::new() }));
    }
    let row = repair.unrepaired_row().read(cx).await?.map(Stored::sound_or_default);
    Ok(row.map(|(count, names)| Unrepaired { count, names }))
}

/// Whether a repair that begins with the first start has ended once.
pub(super) async fn has_ended(cx: &Cx, repair: Repair) -> Result<bool, PeerError> {
    repair.ended_row().exists(cx).await
}

/// With `has_new_damage`, a repair of tables that has left nothing is followed by another.
fn unrepaired_ops(repair: Repair, row: &RepairRow, has_new_damage: bool) -> Vec<Op> {
    let mut ops = vec![repair.unrepaired_row().remove_op()];
    match (repair == Repair::Tables, row.failed) {
        (true, 0) if !has_new_damage => {
            ops.extend([meta::DAMAGED_COUNT.remove_op(), meta::WITHHELD.remove_op()]);
        }
        (true, count) => ops.push(meta::DAMAGED_COUNT.set_op(&count)),
        (false, 0) => {}
        (false, count) => ops.push(repair.unrepaired_row().set_op(&(count, row.names.clone()))),
    }
    ops
}

/// Continues the launched repairs in turn, until one has used up its time slice.
pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    launch_due(cx).await?;
    missing_refs::launch_requested_pass(cx).await?;
    counts::launch_due_recount(cx).await?;
    if read_damage_count(cx).await? == Some(0) {
        launch(cx, Repair::Tables).await?;
    }
    let mut verdict = JobOutcome::Done;
    for (repair, row) in list_in_turn(cx).await? {
        let mut run = RepairRun { cx, row, search: SearchRow::default() };
        let outcome = run.continue_repair(TimeSlice::begin(cx), repair).await;
        record_turn(cx, repair, outcome == Ok(JobOutcome::Paused)).await;
        match outcome {
            Ok(JobOutcome::Paused) => return Ok(JobOutcome::Paused),
            Ok(outcome) => verdict = verdict.and(outcome),
            // A repair that fails does not block the others, and continues from the same position.
            Err(error) => {
                let outcome = report_error(cx, &format!("repair {}", repair.name()), &error).await;
                if verdict != JobOutcome::Failed {
                    verdict = outcome;
                }
            }
        }
    }
    Ok(verdict)
}

/// The running repairs. Those that have used up a slice come last, in the order of these slices.
async fn list_in_turn(cx: &Cx) -> Result<Vec<(Repair, RepairRow)>, PeerError> {
    let mut repairs = list_running(cx).await?;
    let running: Vec<&str> = repairs.iter().map(|(repair, _)| repair.name()).collect();
    let tidy = |memory: &mut PassMemory| {
        memory.retain_repairs(&running);
        memory.paused_repairs.clone()
    };
    let paused = PassMemory::edit(cx, tidy).await;
    sort::by_key(&mut repairs, |(repair, _)| {
        let turn = paused.iter().position(|name| *name == repair.name());
        // The repair of tables takes longest. Missing copies and references are more urgent than
        // unclaimed data.
        (turn, *repair == Repair::Tables, repair.searches_unclaimed_data())
    });
    Ok(repairs)
}

async fn record_turn(cx: &Cx, repair: Repair, is_paused: bool) {
    let record = |memory: &mut PassMemory| {
        memory.paused_repairs.retain(|name| *name != repair.name());
        if is_paused {
            memory.paused_repairs.push(repair.name());
        }
    };
    PassMemory::edit(cx, record).await;
}

/// A running repair. Each step advances its row.
struct RepairRun<'a> {
    cx: &'a Cx,
    row: RepairRow,
    /// Only for a repair that searches unclaimed data.
    search: SearchRow,
}

impl RepairRun<'_> {
    /// Continues a repair, until it ends, stalls, or has used up the time slice.
    async fn continue_repair(
        &mut self,
        slice: TimeSlice,
        repair: Repair,
    ) -> Result<JobOutcome, PeerError> {
        let Self { cx, .. } = *self;
        let mut stored = self.row.clone();
        if repair.searches_unclaimed_data() {
            self.load_search(repair).await?;
        }
        // The first step is always saved, so that a run that is aborted early still advances.
        let mut save_at = cx.now().mono;
        loop {
            let began = cx.now().mono;
            let row_before = self.row.clone();
            let search_before = self.search.clone();
            let more = match self.take_step(repair).await {
                Ok(more) => more,
                Err(StepError::Failed(error)) => {
                    // Keep the earlier steps, or an unreliable peer would allow only one step for
                    // each retry.
                    if row_before != stored {
                        self.row = row_before;
                        self.search = search_before;
                        self.save_progress(repair, &stored, true).await?;
                    }
                    return Err(error);
                }
                Err(StepError::Wait(reason)) => {
                    if self.search != search_before || self.row != stored {
                        self.save_progress(repair, &stored, true).await?;
                    }
                    return Ok(JobOutcome::Stalled(reason));
                }
            };
            if !more {
                self.save_progress(repair, &stored, false).await?;
                return Ok(JobOutcome::Done);
            }
            let is_over = slice.is_over(cx);
            let has_news = self.row.has_news(&stored) || self.search.has_news(&search_before);
            if is_over || has_news || cx.now().mono >= save_at {
                if !self.save_progress(repair, &stored, true).await? {
                    return Ok(JobOutcome::Done);
                }
                stored.clone_from(&self.row);
                save_at = cx.now().mono.after(SAVE_INTERVAL);
            } else if repair.progress_row().read_sound(cx).await?.as_ref() != Some(&stored) {
                // The repair was cancelled, or launched anew.
                return Ok(JobOutcome::Done);
            }
            // After the loss of a disk, this repair finds the missing copies.
            let work =
                if repair == Repair::Blocks { WorkKind::Recovery } else { WorkKind::Maintenance };
            // Also at the end of a slice, because the next one may begin at once.
            yield_to_requests(cx, work, began, 1).await;
            if is_over {
                return Ok(JobOutcome::Paused);
            }
        }
    }

    /// Returns false after the last step.
    async fn take_step(&mut self, repair: Repair) -> Result<bool, StepError> {
        Ok(match repair {
            Repair::Tables => self.repair_tables().await?,
            Repair::Counters => self.repair_counters().await?,
            Repair::Blocks => self.queue_missing().await?,
            Repair::Rebalance => self.rebalance_page().await?,
            Repair::References => self.restore_references().await?,
            Repair::Versions | Repair::Uploads | Repair::BlockRefs => {
                Box::pin(self.take_search_step(repair)).await?
            }
            Repair::Objects => self.check_object_page().await?,
            Repair::Encryption => self.rewrite_next().await?,
        })
    }

    /// Returns false if the row is no longer `stored`: the repair was cancelled, or launched anew.
    async fn save_progress(
        &self,
        repair: Repair,
        stored: &RepairRow,
        has_more: bool,
    ) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        let mut batch = if has_more {
            Batch::new(cx.now().wall, vec![repair.progress_row().set_op(&self.row)])
        } else {
            self.build_last_batch(repair).await?
        };
        if repair.searches_unclaimed_data() {
            batch.ops.push(unclaimed::search_row(repair).set_op(&self.search));
        }
        let batch = batch.with_guard(repair.progress_row().guard(stored));
        Ok(matches!(cx.commit(cx.view().node, batch).await?, Outcome::Applied(_)))
    }

    /// The batch that ends a repair. If it is refused because of new damage, the next run repeats
    /// the last step.
    async fn build_last_batch(&self, repair: Repair) -> Result<Batch, PeerError> {
        let Self { cx, row, .. } = self;
        let RepairRow { checked, repaired, .. } = row;
        log::info!("repair {}: {checked} checked, {repaired} repaired", repair.name());
        let new_damage = meta::NEW_DAMAGE.read_encoded(cx).await?;
        let mut ops = unrepaired_ops(repair, row, new_damage.is_some());
        ops.push(repair.progress_row().remove_op());
        ops.push(repair.ended_row().set_op(&cx.view().corrected_time(cx.now()).date()));
        let batch = Batch::new(cx.now().wall, ops);
        Ok(match new_damage {
            None => batch.with_guard(meta::NEW_DAMAGE.guard_encoded(None)),
            Some(_) => batch,
        })
    }
}

/// Launches the periodic repairs that are due.
async fn launch_due(cx: &Cx) -> Result<(), PeerError> {
    let keys = PERIODIC_REPAIRS.map(|(repair, _)| (Table::Meta, repair.ended_row().key().to_vec()));
    let ended = quorum::get_local(cx, keys.to_vec()).await?;
    let trusted = assess_clock(cx).await?.trusted_time();
    let now = cx.own_time().date();
    for ((repair, every), value) in PERIODIC_REPAIRS.into_iter().zip(ended) {
        match (value.map(|value| table::decode::<Timestamp>(Table::Meta, &value)), trusted) {
            (Some(_), None) => {}
            (Some(Ok(ended)), Some(trusted)) if is_plausible_end(ended, trusted) => {
                if trusted.date() < ended.after(every) {
                    continue;
                }
                if repair == Repair::Rebalance && !files::needs_rebalance(cx).await? {
                    repair.ended_row().save(cx, &now).await?;
                } else {
                    launch(cx, repair).await?;
                }
            }
            // The stored objects have never been checked.
            (None, _) if repair == Repair::Objects => drop(launch(cx, repair).await?),
            // The node is new, and its first interval begins now. Or a clock was wrong.
            (Some(_), Some(_)) | (None, _) => {
                repair.ended_row().save(cx, &now).await?;
            }
        }
    }
    Ok(())
}

/// Whether the stored end of a repair is in the past, and neither it nor the present is from a
/// clock that was never set.
fn is_plausible_end(ended: Timestamp, now: TrustedTime) -> bool {
    ended <= now.date() && ended.is_set() == now.date().is_set()
}

/// Whether the data or upload has reached [`ORPHAN_AGE_MIN`].
fn is_old(cx: &Cx, id: VersionId) -> bool {
    let now = cx.view().agreed_time(cx.now());
    now.is_some_and(|now| now.has_reached(id.stamp().wall().after(ORPHAN_AGE_MIN)))
}

/// Whether this node is responsible among the holders of a position. The others need not repeat its
/// checks.
pub(super) fn is_first_holder(view: &View, position: Position) -> bool {
    view.ring.holders(position).into_iter().min() == Some(view.node)
}

async fn is_running(cx: &Cx, repair: Repair) -> Result<bool, PeerError> {
    Ok(list_running(cx).await?.iter().any(|(each, _)| *each == repair))
}
