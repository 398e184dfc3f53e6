//! The job `trash`: switches the hooks of [`mews_store::trash`], records since when they have
//! missed nothing, and starts a sweep when entries have expired or lack room. A run without any
//! change writes nothing.

mod budget;
mod gaps;
mod survey;
mod sweep;

use std::{collections::BTreeSet, ops::ControlFlow, time::Duration};

use mews_base::{
    id::Position,
    time::{Instant, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    node::{control, pace::WorkKind},
    task::Cx,
    view::{LatestTime, View},
};
use mews_domain::{
    clock::{ClockState, assess_clock},
    meta::{MetaRow, TRASH_SWITCH},
    pager::{Pager, Paging},
};
use mews_store::{
    Table,
    table::{key, names::MetaKey},
    trash::{self, EarlierCoverage, RangeRelease, TrashState, TrashSwitch},
};

use self::{
    budget::{BASE_BUDGET, choose_budget, lacks_room},
    sweep::Sweep,
};
use crate::{
    JobOutcome,
    facts::released::list_released_ranges,
    gc::pause::read_expiry_time,
    pacing::{TimeSlice, yield_to_requests},
    rows::{commit_local, remove_op},
    snapshot::offer,
};

pub(crate) use gaps::remove_damaged_row;

const STATE_ROW: MetaRow<TrashState> = MetaRow::new(MetaKey::TrashState);
const ADDED_ROW: MetaRow<u64> = MetaRow::new(MetaKey::TrashAdded);

/// A row may reach a node this much later than its stamp says.
const ARRIVAL_DELAY_MAX: Duration = Duration::from_hours(1);

/// Entries may outlast their lifetime by this part of it, three hours by default. So expiry needs
/// few sweeps.
const GRACE_DIVISOR: u32 = 32;

/// The rows in a read or a commit. An entry may have a payload, and a full disk takes only small
/// transactions.
const PAGE_ENTRIES: usize = 128;

/// The rows of this node's trash, for the status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowSummary {
    pub bytes: u64,
    pub complete_since: Option<Timestamp>,
    /// The end of the latest gap of any bucket.
    pub evicted_until: Option<Timestamp>,
}

pub(crate) async fn read_summary(cx: &Cx) -> Result<RowSummary, PeerError> {
    let Some((switch, added)) = read_switch(cx).await? else { return Ok(RowSummary::default()) };
    Ok(RowSummary {
        bytes: switch.estimate_weight(added),
        complete_since: STATE_ROW.read_sound(cx).await?.and_then(|state| state.complete_since),
        evicted_until: gaps::find_latest(cx).await?,
    })
}

async fn read_switch(cx: &Cx) -> Result<Option<(TrashSwitch, u64)>, PeerError> {
    let Some(switch) = TRASH_SWITCH.read_sound(cx).await? else { return Ok(None) };
    Ok(ADDED_ROW.read_sound(cx).await?.map(|added| (switch, added)))
}

/// The times by which a run judges dates.
#[derive(Clone, Copy)]
struct Times {
    now: Timestamp,
    /// Whether the clocks of most storage nodes show that `now` is much too late.
    is_ahead: bool,
    /// Earlier dates have expired. It is 0 without an agreed time, and while data is in doubt.
    horizon: Timestamp,
    /// `None` if this node's clock is behind.
    latest: Option<LatestTime>,
}

impl Times {
    async fn read(cx: &Cx, lifetime: Duration) -> Result<Self, PeerError> {
        let view = cx.view();
        let now = view.corrected_time(cx.now()).date();
        let is_ahead = view.is_clock_ahead(cx.now());
        let clock = assess_clock(cx).await?;
        if let ClockState::Behind(known) = clock {
            return Ok(Self { now: now.max(known), is_ahead, horizon: Timestamp(0), latest: None });
        }
        let expiry_time = read_expiry_time(cx, clock).await;
        let horizon = expiry_time.map_or(Timestamp(0), |time| time.before(lifetime));
        Ok(Self { now, is_ahead, horizon, latest: Some(view.latest_time(cx.now())) })
    }

    /// Whether a date is from a clock that was ahead, and has been corrected since.
    fn is_misdated(self, date: Timestamp) -> bool {
        date.is_ahead_of(self.now) && self.latest.is_some_and(|latest| latest.is_misdated(date))
    }
}

pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    // A run that does not continue the sweep ends it, and frees its memory.
    let paused = cx.ask(control::TakeRemembered::<Sweep>::default()).await;
    match view.config.tuning.trash_lifetime() {
        // Without a layout, no client can write, and the rows must stay until the node has one.
        _ if view.ring.version() == 0 => Ok(JobOutcome::Done),
        Some(lifetime) => maintain_rows(cx, lifetime, paused).await,
        None => remove_all_rows(cx).await,
    }
}

/// Rests after the page that began at `began`. Breaks at the end of the time slice, and as soon as
/// a layout change waits for this run: the node would abort the run only seconds later, and its
/// sweep would have to begin again.
async fn rest_or_pause(cx: &Cx, slice: TimeSlice, began: Instant) -> ControlFlow<()> {
    yield_to_requests(cx, WorkKind::Backlog, began, 1).await;
    let list_versions = |view: &View| (view.ring.version(), view.ring.read_version());
    let newest = cx.ask(control::ReadView).await;
    if slice.is_over(cx) || list_versions(&newest) != list_versions(cx.view()) {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}

async fn remove_all_rows(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let slice = TimeSlice::begin(cx);
    let mut pager = Pager::local(cx, Table::Meta, trash::full_range())
        .limit_at_most(PAGE_ENTRIES)
        .paging(Paging::Draining);
    while let Some(rows) = pager.next_page().await? {
        commit_local(cx, rows.into_iter().map(|(key, _)| remove_op(Table::Meta, key)).collect())
            .await?;
        if pager.has_more() && rest_or_pause(cx, slice, pager.began).await.is_break() {
            return Ok(JobOutcome::Paused);
        }
    }
    Ok(JobOutcome::Done)
}

async fn maintain_rows(
    cx: &Cx,
    lifetime: Duration,
    mut paused: Option<Sweep>,
) -> Result<JobOutcome, PeerError> {
    let recount = paused.take_if(|sweep| sweep.added_before.is_none());
    let (switch, added) = match read_switch(cx).await? {
        Some((before, added)) => {
            let switch = adapt_switch(cx, before).await?;
            if switch != before {
                TRASH_SWITCH.save(cx, &switch).await?;
            }
            (switch, added)
        }
        None => {
            paused = None;
            let Some(switch) = create_switch(cx, lifetime, recount).await? else {
                return Ok(JobOutcome::Paused);
            };
            (switch, 0)
        }
    };
    // After the switch, because the trash is complete only from that commit on.
    let times = Times::read(cx, lifetime).await?;
    let stored = STATE_ROW.read_sound(cx).await?;
    let mut state = advance_state(stored.clone().unwrap_or_default(), cx.view(), times);
    let weight = switch.estimate_weight(added);
    let needs_sweep =
        is_sweep_due(cx, (weight, switch.budget), state.oldest, times, lifetime).await?;
    if needs_sweep {
        state.complete_since = state.complete_since.map(|since| since.max(times.horizon));
        for earlier in &mut state.earlier {
            earlier.complete_since = earlier.complete_since.max(times.horizon);
        }
    }
    if stored.as_ref() != Some(&state) {
        STATE_ROW.save(cx, &state).await?;
    }
    if !needs_sweep {
        return Ok(JobOutcome::Done);
    }
    let may_evict = lacks_room(weight, switch.budget);
    let sweep = paused.unwrap_or_else(|| Sweep::new(Some(added), may_evict, times));
    let added_before = sweep.added_before.unwrap_or(0);
    let Some(remains) = sweep.advance(cx, switch.budget, times).await? else {
        return Ok(JobOutcome::Paused);
    };
    let switch = TrashSwitch { counted: remains.weight, added_before, ..switch };
    state.oldest = remains.oldest;
    commit_local(cx, vec![TRASH_SWITCH.set_op(&switch), STATE_ROW.set_op(&state)]).await?;
    Ok(JobOutcome::Done)
}

/// Updates the job's instructions to the hooks. The budget follows the free space of the metadata
/// disk, and the hooks may skip the rows that the newest daily snapshot already has.
async fn adapt_switch(cx: &Cx, before: TrashSwitch) -> Result<TrashSwitch, PeerError> {
    let room = cx.ask(control::MeasureMetadataRoom).await;
    let budget = room.map_or(before.budget, choose_budget).min(cx.view().config.trash_budget);
    let snapshot = offer::find_newest_daily(cx).await?;
    let keeps_from = snapshot.unwrap_or_default().before(ARRIVAL_DELAY_MAX);
    Ok(TrashSwitch { budget, keeps_from, ..before })
}

/// Switches the hooks on. After damage to the switch, entries of an unknown weight remain, so a
/// sweep counts them first. Returns `None` if that sweep has paused.
async fn create_switch(
    cx: &Cx,
    lifetime: Duration,
    paused: Option<Sweep>,
) -> Result<Option<TrashSwitch>, PeerError> {
    let unmeasured = TrashSwitch { budget: BASE_BUDGET, ..TrashSwitch::default() };
    let mut switch = adapt_switch(cx, unmeasured).await?;
    let times = Times::read(cx, lifetime).await?;
    // Without a sound switch, the weight that the hooks have added is unknown (`None`). This sweep
    // only has to count the entries, so it evicts none for room (`false`).
    let sweep = paused.unwrap_or_else(|| Sweep::new(None, false, times));
    let Some(remains) = sweep.advance(cx, switch.budget, times).await? else { return Ok(None) };
    switch.counted = remains.weight;
    let state = TrashState { oldest: remains.oldest, ..TrashState::default() };
    let ops = vec![TRASH_SWITCH.set_op(&switch), ADDED_ROW.set_op(&0), STATE_ROW.set_op(&state)];
    commit_local(cx, ops).await?;
    Ok(Some(switch))
}

/// Restarts the complete period if the hooks may have missed changes.
fn advance_state(before: TrashState, view: &View, times: Times) -> TrashState {
    let released = list_released_ranges(view);
    // A start in which this job has not run may have deleted rows without the hooks. An offline
    // command or a refused start looks the same, and so causes a gap although nothing is lost.
    let has_seen_each_start = (before.boot..=before.boot + 1).contains(&view.boot);
    let has_gained_ranges = !are_within(&before.released, &released);
    let mut releases = before.releases.clone();
    // A release that a fast clock dates gets the time 0, now or when that comes to light.
    // Otherwise, an undo would rely on this node for a time after it has left.
    for release in releases.iter_mut().filter(|it| times.is_misdated(it.at)) {
        release.at = Timestamp(0);
    }
    if !are_within(&released, &before.released) {
        // No undo reaches beyond the horizon, so it needs no release from before that.
        releases.retain(|it| it.at >= times.horizon);
        let at = if times.is_ahead { Timestamp(0) } else { times.now };
        releases.push(RangeRelease { at, lacked: before.released.clone() });
    }
    let is_unbroken = has_seen_each_start && !has_gained_ranges;
    // A node also counts as recovering after each start, until a peer has confirmed its database.
    let has_lost_rows = view.recovering && view.complete_version < view.ring.oldest();
    let complete_since = match before.complete_since {
        _ if has_lost_rows => None,
        Some(since) if is_unbroken && !times.is_misdated(since) => Some(since),
        // Writers with the old layout may still bypass a new holder.
        Some(_) | None if view.recovering || view.ring.oldest() < view.ring.version() => None,
        Some(_) | None => Some(times.now),
    };
    let oldest = before.oldest;
    let mut earlier =
        if has_gained_ranges { exclude_gained_ranges(before, times) } else { before.earlier };
    earlier.retain(|it| {
        has_seen_each_start && !has_lost_rows && !times.is_misdated(it.complete_since)
    });
    TrashState { complete_since, boot: view.boot, released, oldest, earlier, releases }
}

fn are_within(inner: &[(Position, Position)], outer: &[(Position, Position)]) -> bool {
    inner.iter().all(|(first, last)| outer.iter().any(|(from, to)| from <= first && last <= to))
}

/// The periods that remain when the node gains ranges.
fn exclude_gained_ranges(before: TrashState, times: Times) -> Vec<EarlierCoverage> {
    let mut periods = before.earlier;
    let begin = |complete_since| EarlierCoverage { complete_since, excluded: BTreeSet::new() };
    periods.extend(before.complete_since.map(begin));
    // No undo reaches beyond the horizon, so one period that began before it is enough.
    let first_needed = periods.iter().rposition(|it| it.complete_since <= times.horizon);
    periods.drain(..first_needed.unwrap_or(0));
    for period in &mut periods {
        period.excluded.extend(&before.released);
    }
    periods
}

async fn is_sweep_due(
    cx: &Cx,
    (weight, budget): (u64, u64),
    oldest: Timestamp,
    times: Times,
    lifetime: Duration,
) -> Result<bool, PeerError> {
    let mut grace = lifetime / GRACE_DIVISOR;
    if budget > 0 && cx.ask(control::MeasureShortage).await.pauses_eviction() {
        // Undos in a loop must not keep deleted data for ever.
        grace *= 2;
    } else if lacks_room(weight, budget) {
        return Ok(true);
    }
    if oldest.after(grace) < times.horizon || times.is_misdated(oldest) {
        // An interrupted sweep may have removed the last entry without storing its count.
        let pager = Pager::local(cx, Table::Meta, key::prefix_range(trash::PREFIX));
        return Ok(weight > 0 || pager.has_rows().await?);
    }
    Ok(gaps::find_latest(cx).await?.is_some_and(|date| times.is_misdated(date)))
}
