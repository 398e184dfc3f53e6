//! Reads and verifies every block periodically, because disks lose data that is never read.
//!
//! A pass takes as long as the operator has set, however large the store is. Hashes are evenly
//! distributed, so after a third of that time, the scrub should be through a third of all possible
//! hashes. It catches up in one batch a day, so that the disks can sleep in between. A row stores
//! the position, and the scrub continues from there after a restart.
//!
//! After a fetch, the job also makes a quick check of the files (`presence`), because a lost disk
//! cannot wait for the end of a pass.

mod lag;

use std::time::Duration;

use mews_base::{id::Hash, time::Timestamp};
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    task::Cx,
    view::{Tuning, View},
};
use mews_domain::{clock::assess_clock, meta::MetaRow, pager::Pager};
use mews_store::{
    Table,
    block::{
        chore::{BlockChore, BlockHealth, ChoreReport, ListedFile},
        status::DiskState,
    },
    table::{key, names::MetaKey},
};
use serde::{Deserialize, Serialize};

use crate::{
    JobOutcome,
    pacing::{TimeSlice, yield_to_requests},
    pass::FilePass,
    report::note,
    rows::{commit_if, get_value, is_referenced, load_progress_row, parse_block},
};

/// The default duration of a pass.
#[cfg(test)]
pub(crate) const DEFAULT_INTERVAL: Duration = Duration::from_hours(30 * 24);

pub(crate) const PROGRESS_ROW: MetaRow<ScrubRow> = MetaRow::new(MetaKey::Scrub);

/// Blocks between two commits of the position. After a crash, at most this many are checked again.
const PAGE_BLOCKS: usize = 32;

/// The time between two batches.
const BATCH_MILLIS: u64 = 24 * 3600 * 1000;

/// The rest after each block, as a multiple of the rest of other jobs. So the scrub leaves two
/// thirds of the disk to clients. Like every job, it does not rest without clients.
const REST_FACTOR: u32 = 2;

const CLOCK_IN_DOUBT: &str = "the clock has jumped by over a day; correct it, or if it is right, \
     run `mews node confirm clock`";

/// The progress of the scrub: the value of the row at [`PROGRESS_ROW`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScrubRow {
    #[serde(rename = "s")]
    pub started: Timestamp,
    /// The last block that was checked.
    #[serde(rename = "a")]
    pub after: Option<Hash>,
    /// Whether the pass is complete. The next one begins when the interval is over.
    #[serde(rename = "e")]
    pub ended: bool,
    #[serde(rename = "c")]
    pub checked: u64,
    /// Damaged and missing blocks in this pass.
    #[serde(rename = "b")]
    pub bad_blocks: u64,
}

impl ScrubRow {
    fn new(started: Timestamp) -> Self {
        Self { started, after: None, ended: false, checked: 0, bad_blocks: 0 }
    }

    /// The time whose blocks the present batch checks; `None` outside the hours of the scrub.
    fn find_batch_time(&self, now: Timestamp, tuning: Tuning) -> Option<Timestamp> {
        match tuning.scrub_hours {
            Some(hours) => hours.find_end(now),
            None if now >= self.started.after(tuning.scrub_interval) => Some(now),
            None => Some(Timestamp(now.0 - now.0.saturating_sub(self.started.0) % BATCH_MILLIS)),
        }
    }

    /// Where the pass should be by now: the first hash that need not be checked yet, or `None` for
    /// all of them.
    fn scheduled_hash(&self, now: Timestamp, interval: Duration) -> Option<Hash> {
        let elapsed = u128::from(now.0.saturating_sub(self.started.0));
        let share = (elapsed << 64) / interval.as_millis().max(1);
        let share = u64::try_from(share).ok()?;
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&share.to_be_bytes());
        Some(Hash(hash))
    }

    /// The progress of the pass in tenths.
    fn tenths(&self) -> u8 {
        if self.ended { 10 } else { self.after.map_or(0, |hash| hash.0[0] / 26) }
    }

    /// Whether the interval of a complete pass is over. Also if the pass began under a wrong clock:
    /// it would wait for that date, or read all blocks at once to catch up.
    fn is_new_pass_due(&self, now: Timestamp, interval: Duration) -> bool {
        let is_misdated = now < self.started || (now.is_set() && !self.started.is_set());
        is_misdated || (self.ended && now >= self.started.after(interval))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrubRequest {
    /// Start a pass at once, and check all blocks instead of a daily share.
    Start,
    Pause(Duration),
    Resume,
    /// End this pass. The next one begins on schedule.
    Cancel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubStatus {
    /// The start of the pass; `None` before the first.
    pub started: Option<Timestamp>,
    /// Whether the pass is complete.
    pub ended: bool,
    /// Whether an operator has requested the pass, and it has not ended.
    pub is_requested: bool,
    pub is_cancelled: bool,
    /// The progress of the pass.
    pub thousandths: u16,
    pub checked: u64,
    /// Damaged and missing blocks in this pass.
    pub bad_blocks: u64,
    pub paused_until: Option<Timestamp>,
    /// The remaining time of the pass: by its schedule, or extrapolated from its speed if an
    /// operator started it.
    pub time_left: Option<Duration>,
}

/// The default length of a pause. It ends by itself, in case the operator forgets it.
pub const DEFAULT_PAUSE: Duration = Duration::from_hours(24);

pub const PAUSE_MAX: Duration = Duration::from_hours(90 * 24);

/// Separate from the progress, because a run of the job keeps that row in memory.
const CONTROL_ROW: MetaRow<ScrubControl> = MetaRow::new(MetaKey::ScrubControl);

/// The commands of the operator: the value of the row at [`CONTROL_ROW`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ScrubControl {
    /// When a pass was requested.
    #[serde(rename = "s")]
    start: Option<Timestamp>,
    /// When the pass was cancelled.
    #[serde(rename = "c")]
    cancel: Option<Timestamp>,
    #[serde(rename = "p")]
    paused_until: Option<Timestamp>,
}

mews_store::impl_decode!(ScrubRow, ScrubControl);

impl ScrubControl {
    fn is_paused(self, now: Timestamp) -> bool {
        self.paused_until.is_some_and(|until| until.is_pending(now, PAUSE_MAX))
    }

    /// Without the commands that a wrong clock has dated in the future. They would restart or
    /// cancel each pass until then.
    fn without_misdated(self, now: Timestamp) -> Self {
        Self {
            start: self.start.filter(|at| *at <= now),
            cancel: self.cancel.filter(|at| *at <= now),
            paused_until: self.paused_until.filter(|at| !at.is_ahead_of(now.after(PAUSE_MAX))),
        }
    }

    /// Whether this pass was cancelled.
    fn has_cancelled(self, row: &ScrubRow) -> bool {
        self.cancel.is_some_and(|at| at >= row.started)
    }

    fn wants_new_pass(self, row: &ScrubRow) -> bool {
        self.start.is_some_and(|at| at > row.started)
    }

    /// Whether an operator requested this pass.
    fn has_requested(self, row: &ScrubRow) -> bool {
        self.start.is_some_and(|at| at <= row.started)
    }
}

/// Stores a command. The scrub follows it within a minute.
pub async fn store_command(cx: &Cx, command: ScrubRequest) -> Result<(), PeerError> {
    let mut control = load_control(cx).await?;
    let now = cx.own_time().date();
    let unset = ScrubControl::default();
    match command {
        ScrubRequest::Start => control = ScrubControl { start: Some(now), ..unset },
        ScrubRequest::Pause(time) => control.paused_until = Some(now.after(time.min(PAUSE_MAX))),
        ScrubRequest::Resume => control.paused_until = None,
        ScrubRequest::Cancel => control = ScrubControl { cancel: Some(now), ..unset },
    }
    CONTROL_ROW.save(cx, &control).await
}

pub async fn read_status(cx: &Cx) -> Result<ScrubStatus, PeerError> {
    // In this order, because the end of a pass removes its request.
    let control = load_control(cx).await?;
    let row = load_progress(cx).await?.filter(|row| !control.wants_new_pass(row));
    let row = row.or(control.start.map(ScrubRow::new));
    let started = row.map(|row| row.started);
    let row = row.unwrap_or_else(|| ScrubRow::new(Timestamp(0)));
    let share = row.after.map_or(0, |hash| key::thousandths_before(&hash.0));
    let thousandths = if row.ended { 1000 } else { share };
    Ok(ScrubStatus {
        started,
        ended: row.ended,
        is_requested: !row.ended && control.has_requested(&row),
        is_cancelled: control.has_cancelled(&row),
        thousandths,
        checked: row.checked,
        bad_blocks: row.bad_blocks,
        time_left: time_left(&row, thousandths.into(), control, cx.view(), cx.own_time().date()),
        paused_until: control.paused_until.filter(|_| control.is_paused(cx.own_time().date())),
    })
}

fn time_left(
    row: &ScrubRow,
    thousandths: u32,
    control: ScrubControl,
    view: &View,
    now: Timestamp,
) -> Option<Duration> {
    if row.ended || row.started == Timestamp(0) {
        return None;
    }
    let taken = Duration::from_millis(now.0.saturating_sub(row.started.0));
    if control.has_requested(row) {
        return taken.saturating_mul(1000 - thousandths.min(1000)).checked_div(thousandths);
    }
    Some(view.config.tuning.scrub_interval.saturating_sub(taken))
}

async fn load_control(cx: &Cx) -> Result<ScrubControl, PeerError> {
    let stored = CONTROL_ROW.get(cx).await?.unwrap_or_default();
    let control = stored.without_misdated(cx.own_time().date());
    // If this clock is the wrong one, the commands apply again after its correction.
    if control != stored && assess_clock(cx).await?.trusted_time().is_some() {
        CONTROL_ROW.save(cx, &control).await?;
    }
    Ok(control)
}

/// Checks the blocks that are due, for one time slice. Then reports whether the scrub falls behind.
pub async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let outcome = check_due_blocks(cx).await?;
    if !matches!(outcome, JobOutcome::Stalled(_)) {
        lag::report_lag(cx).await?;
    }
    Ok(outcome)
}

async fn check_due_blocks(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    if view.faulty_dirs.values().any(|state| *state == DiskState::Hung) {
        // Its blocks would all count as bad, and be fetched again.
        return Ok(JobOutcome::Stalled("a data disk does not answer"));
    }
    super::presence::run_requested_check(cx).await?;
    let slice = TimeSlice::begin(cx);
    let interval = view.config.tuning.scrub_interval;
    let control = load_control(cx).await?;
    if control.is_paused(cx.own_time().date()) {
        return Ok(JobOutcome::Done);
    }
    if control.start.is_none() && assess_clock(cx).await?.trusted_time().is_none() {
        return Ok(JobOutcome::Stalled(CLOCK_IN_DOUBT));
    }
    let is_current = |row: &ScrubRow| {
        !row.is_new_pass_due(cx.own_time().date(), interval) && !control.wants_new_pass(row)
    };
    let mut row = match load_progress(cx).await?.filter(is_current) {
        Some(row) => row,
        None => {
            log::info!("scrub: starting a new pass");
            FilePass::Scrub.forget_list(cx).await;
            let row = ScrubRow::new(cx.own_time().date());
            PROGRESS_ROW.save(cx, &row).await?;
            row
        }
    };
    while !row.ended {
        let before = row;
        let control = load_control(cx).await?;
        if control.is_paused(cx.own_time().date()) || control.wants_new_pass(&row) {
            return Ok(JobOutcome::Paused);
        }
        if control.has_cancelled(&row) {
            log::info!("scrub: cancelled");
            row.ended = true;
            PROGRESS_ROW.save(cx, &row).await?;
            break;
        }
        let is_requested = control.has_requested(&row);
        let target = if is_requested {
            None
        } else {
            // The clock may jump during a run, too.
            let Some(now) = assess_clock(cx).await?.trusted_time() else { break };
            let Some(time) = row.find_batch_time(now.date(), view.config.tuning) else { break };
            row.scheduled_hash(time, interval)
        };
        let page = list_next_blocks(cx, &row, target).await?;
        for file in FilePass::Scrub.sort_by_position(cx, &page).await {
            let began = cx.now().mono;
            row.checked += 1;
            row.bad_blocks += u64::from(!verify_block(cx, file).await?);
            yield_to_requests(cx, WorkKind::Maintenance, began, REST_FACTOR).await;
        }
        row.after = page.last().copied().or(row.after);
        let caught_up = page.len() < PAGE_BLOCKS;
        row.ended = caught_up && target.is_none();
        if row != before {
            PROGRESS_ROW.save(cx, &row).await?;
            log_progress(&before, &row, cx.own_time().date(), interval);
        }
        if row.ended && is_requested {
            // The next pass runs on schedule. A command that arrived just now stays.
            let ops = vec![CONTROL_ROW.remove_op()];
            commit_if(cx, ops, CONTROL_ROW.guard(&control)).await?;
        }
        if caught_up {
            break;
        }
        if slice.is_over(cx) {
            return Ok(JobOutcome::Paused);
        }
    }
    Ok(JobOutcome::Done)
}

/// The row has only progress, so starting over loses nothing.
async fn load_progress(cx: &Cx) -> Result<Option<ScrubRow>, PeerError> {
    let warning = "scrub: cannot read the saved progress, starting over";
    load_progress_row(cx, &PROGRESS_ROW, warning).await
}

/// The next blocks with a reference count, in order of hash, up to the target.
async fn list_next_blocks(
    cx: &Cx,
    row: &ScrubRow,
    target: Option<Hash>,
) -> Result<Vec<Hash>, PeerError> {
    let from = row.after.map_or_else(Vec::new, |after| key::successor(&after.0));
    let until = target.map(|target| target.0.to_vec());
    let pager = Pager::local(cx, Table::BlockCount, (from, until)).limit(PAGE_BLOCKS);
    let rows = pager.first_page().await?.rows;
    rows.iter().map(|(row_key, _)| parse_block(Table::BlockCount, row_key)).collect()
}

/// Removes leftover files only if the list shows some, because each disk has twelve names to try.
async fn read_health(cx: &Cx, file: ListedFile) -> Result<BlockHealth, PeerError> {
    let chore = if file.has_quarantined_file { BlockChore::Verify } else { BlockChore::Scrub };
    cx.run_chore(chore(file.block)).await.map(ChoreReport::into_health)
}

/// Whether the block is sound, under way, or no longer needed. Otherwise queues it to be fetched.
async fn verify_block(cx: &Cx, file: ListedFile) -> Result<bool, PeerError> {
    let block = file.block;
    let mut health = read_health(cx, file).await;
    if matches!(health, Ok(BlockHealth::Missing)) {
        if get_value(cx, Table::Fetch, &key::block_count(block)).await?.is_some() {
            return Ok(true);
        }
        // Its fetch may have ended since the first look.
        health = read_health(cx, file).await;
    }
    let what = match health {
        Ok(BlockHealth::Sound) => return Ok(true),
        Ok(BlockHealth::Damaged) => "damaged",
        Ok(BlockHealth::Missing) => "missing",
        // A read error counts as damage, and the scrub continues with the other blocks.
        Err(PeerError::Disk(reason)) => {
            note!("scrub: block {block}: {reason}");
            super::inspect::queue_retry(cx, &[block]).await?;
            return Ok(false);
        }
        Err(error) => return Err(error),
    };
    if !is_referenced(cx, block).await? {
        // The block was dropped, and perhaps deleted, since the page was read.
        return Ok(true);
    }
    note!("scrub: block {block} is {what} and still in use");
    super::inspect::queue_retry(cx, &[block]).await?;
    Ok(false)
}

/// Logs the progress at every tenth of the pass.
fn log_progress(before: &ScrubRow, row: &ScrubRow, now: Timestamp, interval: Duration) {
    let ScrubRow { checked, bad_blocks, .. } = row;
    if row.ended {
        log::info!(
            "scrub: pass complete: {checked} blocks checked, {bad_blocks} damaged or missing"
        );
    } else if row.tenths() > before.tenths() {
        let end = row.started.after(interval);
        let days = Duration::from_millis(end.0.saturating_sub(now.0)).as_secs() / 86400;
        log::info!(
            "scrub: {} % of the pass: {checked} blocks checked, {bad_blocks} damaged or missing; \
             {days} days left",
            u32::from(row.tenths()) * 10
        );
    }
}
