//! Repairs: complete checks of data that is otherwise assumed to be right, launched by an operator or periodically.
//!
//! Launching a repair writes a row. The job continues from the position in that row, one time slice at a time, and
//! removes the row at the end. So a repair survives a restart, and delays a change of the layout by no more than a
//! slice. Any node can watch and cancel it.

mod counts;
pub mod encryption_keys;
mod files;
mod objects;
mod orphaned_data;
pub(super) mod refs;
mod rows;
pub mod withheld;

use std::time::Duration;

use mews_base::{id::Position, sort, time::Timestamp};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::Cx, view::View};
use mews_domain::{
    loss::{WITNESS_KEY, Witness},
    meta::{self, MetaRow, MetaRows},
};
use mews_store::{
    Batch, Op, Outcome, Stored, Table,
    table::{self, key, names::MetaPrefix},
};
#[cfg(test)]
pub(super) use rows::list_verified_tables;
pub(super) use rows::{describe_row, read_damage_count};
use serde::{Deserialize, Serialize};

use crate::{
    JobOutcome, NO_AGREED_TIME, TimeSlice, commit_local,
    gc::veto::{self, Deletion, Doubt, Scope},
    remove_op, scan_meta, watch, yield_to_requests,
};

mews_base::named_enum! {
    /// The names appear on the command line and in the keys of their rows.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Repair {
        /// Verifies the checksum of every row, and fetches damaged rows from other replicas. Then recomputes the
        /// fingerprints, and compares every table with the other replicas.
        Tables = "tables",
        /// Looks for the file of every referenced block, and fetches missing blocks.
        Blocks = "blocks",
        /// Drops data that no object and no part refers to.
        Versions = "versions",
        /// Drops parts whose upload is gone.
        Uploads = "uploads",
        /// Restores missing references of listed blocks, and drops references whose data is gone.
        BlockRefs = "block-refs",
        /// Recounts the objects and bytes of buckets, and the references of blocks.
        Counters = "counters",
        /// Moves every block file to the data directory where it belongs.
        Rebalance = "rebalance",
        /// Lists objects and versions that cannot be read, finishes interrupted undeletes, and finds the encryption keys in use.
        Objects = "objects",
        /// Encrypts objects with the current key of the cluster that have an older one.
        Encryption = "encryption",
    }
}

impl Repair {
    /// What the repair deletes.
    fn deletion(self) -> Option<Deletion> {
        match self {
            Self::Versions | Self::Uploads | Self::BlockRefs => Some(Deletion::OrphanedData),
            Self::Tables
            | Self::Blocks
            | Self::Counters
            | Self::Rebalance
            | Self::Objects
            | Self::Encryption => None,
        }
    }

    fn progress_row(self) -> MetaRow<RepairRow> {
        PROGRESS_ROWS.named(self.name())
    }

    /// The fields of the [`Unrepaired`] of its last run.
    pub(super) fn unrepaired_row(self) -> MetaRow<(u64, Vec<String>)> {
        MetaRows::new(MetaPrefix::Unrepaired).named(self.name())
    }

    /// The time at which it last ended.
    fn ended_row(self) -> MetaRow<Timestamp> {
        MetaRows::new(MetaPrefix::Repaired).named(self.name())
    }
}

/// Periodic repairs, with the interval between the end of one and the start of the next. A row that is never read may
/// rot unnoticed. A lost disk may take the only row that refers to some data: that of a write that was not
/// acknowledged.
const PERIODIC_REPAIRS: [(Repair, Duration); 6] = [
    (Repair::Objects, MONTH),
    (Repair::Tables, MONTH),
    (Repair::Versions, MONTH),
    (Repair::Uploads, MONTH),
    (Repair::BlockRefs, MONTH),
    (Repair::Rebalance, MONTH),
];

const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);

/// Younger data is skipped, because its writer may still be active. Final commits are refused a day after the data was
/// begun. The second day is for clocks that differ.
const ORPHAN_AGE_MIN: Duration = Duration::from_secs(2 * 24 * 3600);

/// The name of the row with the time of the last loss for which references were restored.
const HANDLED_LOSS: &str = "block-refs/loss";

/// A repair pauses for these doubts, which usually end by themselves. The others can last until the operator acts, and lost
/// references must be restored meanwhile. So the repair goes on, and leaves the data in doubt to its next run.
const PASSING_DOUBTS: [Doubt; 2] = [Doubt::Damage, Doubt::HandOver];

/// Unrepaired items whose names are kept. The log has all.
const NAMES_MAX: usize = 100;

/// The items that the last run of a repair could not repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unrepaired {
    /// Zero if that is unknown, because the run was cancelled.
    pub count: u64,
    /// The names of the first items, if they are objects.
    pub names: Vec<String>,
}

const PROGRESS_ROWS: MetaRows<RepairRow> = MetaRows::new(MetaPrefix::Repair);

/// The progress of a repair: the value of its row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRow {
    #[serde(rename = "s")]
    pub started: Timestamp,
    /// The current pass. Some repairs have several.
    #[serde(rename = "p")]
    pub pass: u8,
    /// The key up to which this pass has come.
    #[serde(rename = "a", with = "serde_bytes")]
    pub after: Vec<u8>,
    #[serde(rename = "c")]
    pub checked: u64,
    #[serde(rename = "r")]
    pub repaired: u64,
    #[serde(rename = "f", default)]
    pub failed: u64,
    /// See [`Unrepaired::names`].
    #[serde(rename = "n", default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

mews_store::impl_decode!(RepairRow);

impl RepairRow {
    pub fn new(started: Timestamp) -> Self {
        Self { started, ..Self::default() }
    }

    /// Counts an object that stays unrepaired.
    pub(super) fn record_unrepaired(&mut self, name: String) {
        self.failed += 1;
        if self.names.len() < NAMES_MAX {
            self.names.push(name);
        }
    }

    /// Stores the start of the next page. Returns false if there is none.
    pub(super) fn advance_to(&mut self, next: Option<Vec<u8>>) -> bool {
        let more = next.is_some();
        self.after = next.unwrap_or_default();
        more
    }

    /// The progress of this pass in thousandths.
    pub fn thousandths(&self) -> u16 {
        key::thousandths_before(&self.after)
    }

    /// The remaining time of this pass, extrapolated; `None` while it cannot be estimated.
    pub fn time_left(&self, now: Timestamp) -> Option<Duration> {
        let done = u64::from(self.thousandths());
        let taken = now.0.checked_sub(self.started.0)?;
        (self.pass == 0 && done > 0).then(|| Duration::from_millis(taken * (1000 - done) / done))
    }
}

/// Launches a repair on this node. Returns false if it is already running.
pub async fn launch(cx: &Cx, repair: Repair) -> Result<bool, PeerError> {
    if is_running(cx, repair).await? {
        return Ok(false);
    }
    let mut ops = vec![repair.progress_row().set_op(&RepairRow::new(cx.now().wall))];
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
                log::warn!("cancelling the unknown or damaged repair {name}: {row:?}");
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

/// Continues the launched repairs for one time slice.
pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let slice = TimeSlice::begin(cx);
    launch_due(cx).await?;
    counts::launch_due_recount(cx).await?;
    if rows::read_damage_count(cx).await? == Some(0) {
        launch(cx, Repair::Tables).await?;
    }
    let mut verdict = JobOutcome::Done;
    let mut repairs = list_running(cx).await?;
    // The repair of tables reads every row, which may take days. The others run first: they stop at a damaged row
    // themselves.
    sort::by_key(&mut repairs, |(repair, _)| *repair == Repair::Tables);
    for (repair, row) in repairs {
        let mut run = RepairRun { cx, row };
        match run.continue_repair(slice, repair).await {
            Ok(JobOutcome::Paused) => return Ok(JobOutcome::Paused),
            Ok(outcome) => verdict = verdict.and(outcome),
            // A repair that fails does not block the others, and continues from the same position.
            Err(error) => {
                let outcome = crate::judge_error(cx, &error).await;
                let level = crate::choose_level(outcome, &error);
                log::log!(level, "repair {}: {error}", repair.name());
                if verdict != JobOutcome::Failed {
                    verdict = outcome;
                }
            }
        }
    }
    Ok(verdict)
}

/// A running repair. Each step advances its row.
struct RepairRun<'a> {
    cx: &'a Cx,
    row: RepairRow,
}

impl RepairRun<'_> {
    /// Continues a repair, until it ends, stalls, or has used up the time slice.
    async fn continue_repair(
        &mut self,
        slice: TimeSlice,
        repair: Repair,
    ) -> Result<JobOutcome, PeerError> {
        let Self { cx, .. } = *self;
        loop {
            if let Some(reason) = find_stall(cx, repair).await? {
                return Ok(JobOutcome::Stalled(reason));
            }
            let began = cx.now().mono;
            let before = self.row.clone();
            let more = match repair {
                Repair::Tables => self.repair_tables().await?,
                Repair::Counters => self.repair_counters().await?,
                Repair::Blocks => self.queue_missing().await?,
                Repair::Rebalance => self.rebalance_page().await?,
                Repair::BlockRefs => self.repair_references().await?,
                Repair::Versions => self.drop_orphaned_data().await?,
                Repair::Uploads => self.drop_orphaned_uploads().await?,
                Repair::Objects => self.check_object_page().await?,
                Repair::Encryption => self.rewrite_next().await?,
            };
            let batch = if more {
                Batch::new(cx.now().wall, vec![repair.progress_row().set_op(&self.row)])
            } else {
                self.build_last_batch(repair).await?
            };
            // If the row has changed, the repair was cancelled.
            let unchanged = repair.progress_row().guard(&before);
            let outcome = cx.commit(cx.view().node, batch.with_guard(unchanged)).await?;
            if !more || !matches!(outcome, Outcome::Applied(_)) {
                return Ok(JobOutcome::Done);
            }
            if slice.is_over(cx) {
                return Ok(JobOutcome::Paused);
            }
            // After the loss of a disk, this repair finds the missing copies.
            let work =
                if repair == Repair::Blocks { WorkKind::Recovery } else { WorkKind::Maintenance };
            yield_to_requests(cx, work, began, 1).await;
        }
    }

    /// The batch that ends a repair. If it is refused because of new damage, the next run repeats the last step.
    async fn build_last_batch(&self, repair: Repair) -> Result<Batch, PeerError> {
        let Self { cx, row } = self;
        let RepairRow { checked, repaired, .. } = row;
        log::info!("repair {}: {checked} checked, {repaired} repaired", repair.name());
        let new_damage = meta::NEW_DAMAGE.read_encoded(cx).await?;
        let mut ops = unrepaired_ops(repair, row, new_damage.is_some());
        ops.push(repair.progress_row().remove_op());
        let is_restoration = repair == Repair::BlockRefs && row.pass == refs::PASS_AFTER_LOSS;
        if !is_restoration {
            ops.push(repair.ended_row().set_op(&cx.view().corrected_time(cx.now())));
        }
        let batch = Batch::new(cx.now().wall, ops);
        Ok(match new_damage {
            None => batch.with_guard(meta::NEW_DAMAGE.guard_encoded(None)),
            Some(_) => batch,
        })
    }
}

/// Why a repair cannot take its next step now.
async fn find_stall(cx: &Cx, repair: Repair) -> Result<Option<&'static str>, PeerError> {
    let Some(deletion) = repair.deletion() else { return Ok(None) };
    if let Some(doubt) = veto::find_veto(cx, deletion, Scope::Node, &PASSING_DOUBTS).await? {
        return Ok(Some(doubt.describe_wait()));
    }
    // Without an agreed time, no data would count as old, and the repair would end without checking any.
    if cx.view().agreed_time(cx.now()).is_none() {
        return Ok(Some(NO_AGREED_TIME));
    }
    Ok(None)
}

/// Launches the periodic repairs that are due, and the restoration of references after a loss.
async fn launch_due(cx: &Cx) -> Result<(), PeerError> {
    let mut keys = PERIODIC_REPAIRS
        .map(|(repair, _)| (Table::Meta, repair.ended_row().key().to_vec()))
        .to_vec();
    keys.push((Table::Meta, WITNESS_KEY.to_vec()));
    let mut ended = quorum::get_local(cx, keys).await?;
    let witness = Witness::decode(ended.pop().flatten().as_ref()).unwrap_or_default();
    let is_trusted = watch::assess_clock(cx).await? == watch::ClockState::Trusted;
    let now = cx.now().wall;
    for ((repair, every), value) in PERIODIC_REPAIRS.into_iter().zip(ended) {
        match value.map(|value| table::decode::<Timestamp>(Table::Meta, &value)) {
            Some(_) if !is_trusted => {}
            Some(Ok(ended)) if ended <= now && ended.is_set() == now.is_set() => {
                if now >= ended.after(every) {
                    launch(cx, repair).await?;
                }
            }
            // An earlier release may have stored the rows.
            None if repair == Repair::Objects => drop(launch(cx, repair).await?),
            // The node is new, and its first interval begins now. Or a clock was wrong.
            Some(Ok(_) | Err(_)) | None => {
                repair.ended_row().save(cx, &now).await?;
            }
        }
    }
    // The losses of other nodes count too, because the block lists of their references may be here.
    launch_restoration(cx, witness.since.max(witness.compared)).await
}

/// Cancels the repair of references, and begins its interval again.
pub(crate) fn postpone_reference_repair_ops() -> [Op; 2] {
    [Repair::BlockRefs.progress_row().remove_op(), Repair::BlockRefs.ended_row().remove_op()]
}

/// Launches the pass that restores references, once for each loss: files without a reference are kept for only a week. The
/// other pass drops data, which a snapshot may still bring back.
async fn launch_restoration(cx: &Cx, lost_at: Timestamp) -> Result<(), PeerError> {
    // The pass skips younger data.
    if !lost_at.is_set() || !cx.view().has_reached(lost_at.after(ORPHAN_AGE_MIN), cx.now()) {
        return Ok(());
    }
    let handled_loss: MetaRow<Timestamp> = MetaRows::new(MetaPrefix::Repaired).named(HANDLED_LOSS);
    // A running repair may have begun too early, so the restoration follows it.
    if handled_loss.read_sound(cx).await? == Some(lost_at)
        || is_running(cx, Repair::BlockRefs).await?
    {
        return Ok(());
    }
    let row = RepairRow { pass: refs::PASS_AFTER_LOSS, ..RepairRow::new(cx.now().wall) };
    let ops = vec![Repair::BlockRefs.progress_row().set_op(&row), handled_loss.set_op(&lost_at)];
    commit_local(cx, ops).await
}

/// Whether this node is responsible among the holders of a position. The others need not repeat its checks.
pub(super) fn is_first_holder(view: &View, position: Position) -> bool {
    view.ring.holders(position).into_iter().min() == Some(view.node)
}

async fn is_running(cx: &Cx, repair: Repair) -> Result<bool, PeerError> {
    Ok(list_running(cx).await?.iter().any(|(each, _)| *each == repair))
}
