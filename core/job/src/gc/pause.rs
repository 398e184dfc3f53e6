//! Keeps daily holds and the trash from expiring while data is in doubt, or a node recovers.
//!
//! **Invariant:** only `review_pause` advances the time by which deleted data expires. It reads
//! the agreed time first, and then looks for doubts. So no job acts on a time for which nobody has
//! looked, whichever event has brought the agreed time back.
//!
//! A pause lasts as long as its doubt. A `Boundary` decides what a tight disk takes meanwhile.

#[cfg(test)]
mod tests;

use std::time::Duration;

use mews_base::time::{Instant, Timestamp};
use mews_cluster::{
    effect::PeerError,
    node::{
        control,
        gossip::PauseSummary,
        status::{NodeStatus, Status},
    },
    problem::{DataState, Problem, code},
    task::Cx,
    view::AgreedTime,
};
use mews_domain::{
    clock::{ClockState, TrustedTime},
    meta::MetaRow,
};
use mews_store::{Op, Stored, snapshots::HoldRow, table::names::MetaKey};
use serde::{Deserialize, Serialize};

use super::blocks::{entries::read_first_due, hold::read_epoch};
use crate::rows::commit_if;

const PAUSE_ROW: MetaRow<PauseRow> = MetaRow::new(MetaKey::ExpiryPause);

/// The time from the start of a pause to its boundary. A block of a lost object loses its reference
/// only once a write quorum is back, which may be after the pause began. Deletions within this time
/// are therefore spared too.
const BEFORE_BOUNDARY: Duration = Duration::from_hours(24);

/// A node places no boundary until it has run for this long. If it was off during the first day of
/// the pause, it learns of that day's drops only from its first syncs, and must spare them too.
const CATCH_UP_TIME: Duration = Duration::from_hours(1);

/// The moving end of a pause is rounded to this, because each change causes gossip.
const END_STEP_MILLIS: u64 = 3_600_000;

/// The pause outlasts the last problem by this time.
const AFTER_DOUBT: Duration = Duration::from_hours(24);

/// Expiry waits this long after the end of a peer's recovery, because the peer reports a loss only
/// in the next run of its job `watch`.
const AFTER_RECOVERY: Duration = Duration::from_secs(15);

/// A recovery that takes longer starts a pause. The files of data that it has wrongly dropped could
/// otherwise expire before the check that follows the recovery.
const SHORT_RECOVERY_MAX: Duration = Duration::from_hours(24);

/// The interval between writes of the row while data expires. Each wakes the disk.
const SAVE_INTERVAL: Duration = Duration::from_hours(1);

/// If the pause has no date yet, a shortening of the undo ends it only if the operator has set that
/// shortening within this time. An older one was not meant for this pause.
const SHORTENING_AGE_MAX: Duration = Duration::from_hours(1);

/// The local row with the dates of the pause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseRow {
    /// Nothing has expired by a later time. 0 if unknown.
    #[serde(rename = "t")]
    expiry_bound: Timestamp,
    /// The newest layout version that has declared nodes lost, as of the last review. A higher one
    /// is a new loss.
    #[serde(rename = "v")]
    loss_version: Option<u64>,
    #[serde(rename = "d")]
    doubt: Option<DoubtPeriod>,
    /// The operator has shortened the undo during the present recovery, or a peer's present pause.
    #[serde(rename = "w")]
    skips_wait: bool,
    /// When this node first saw the present recovery of lost rows, or hand-over of a lost node.
    #[serde(rename = "r")]
    recovery_since: Option<Timestamp>,
    /// That recovery or hand-over was still seen after [`SHORT_RECOVERY_MAX`].
    #[serde(rename = "l")]
    is_recovery_long: bool,
    /// Only release 0.10.0 sets it, for a late check after a recovery. It continues as `doubt`.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    late_check: Option<DoubtPeriod>,
    /// The first agreed time after the last new loss, in this node's pause or one that it follows.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    paused_at: Option<Timestamp>,
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    boundary: Option<Boundary>,
}

mews_store::impl_decode!(PauseRow);

/// Blocks that were deleted, and snapshots that were taken, up to this point of a pause are
/// *spared*. They may be all that is left of an object, so only refused writes make them yield.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Boundary {
    #[serde(rename = "e")]
    pub epoch: u64,
    /// Of the blocks that were deleted in `epoch`, only those from before this time are spared.
    #[serde(rename = "t")]
    pub time: Timestamp,
}

impl Boundary {
    /// Spares everything, as on the first day of a pause.
    const END: Self = Self { epoch: u64::MAX, time: Timestamp(0) };

    pub(crate) fn spares_hold(self, hold: &HoldRow) -> bool {
        hold.first_epoch <= self.epoch
    }
}

/// Lasts from the first doubt, or the last new loss, until a day without doubt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct DoubtPeriod {
    /// The first agreed time in the period.
    #[serde(rename = "s")]
    since: Option<Timestamp>,
    /// The first agreed time after the last problem.
    #[serde(rename = "c")]
    clear_since: Option<Timestamp>,
    /// The codes of its problems, each once, in the order of their appearance.
    #[serde(rename = "p")]
    problems: Vec<String>,
    /// The first agreed time after the last report of unreadable objects, for a day.
    #[serde(rename = "u")]
    readable_since: Option<Timestamp>,
    /// The operator has ended the pause by shortening the undo.
    #[serde(rename = "e")]
    is_cut_short: bool,
}

/// The findings of one review.
#[derive(Clone, Debug, Default)]
struct Facts {
    /// The agreed time.
    now: Option<Timestamp>,
    /// The codes of the problems that put data in doubt.
    problems: Vec<String>,
    /// See [`OwnFindings::awaits_check`].
    awaits_check: bool,
    /// The dates of the reported losses.
    loss_dates: Vec<Timestamp>,
    /// `None` before the first layout.
    loss_version: Option<u64>,
    /// This node or a running peer is recovering, so expiry waits. Also true just after a start.
    is_recovering: bool,
    /// This node's time, if a running node fetches lost rows, or hands rows over after its loss.
    recovery_seen_at: Option<Timestamp>,
    is_peer_paused: bool,
    epoch: u64,
    /// The due time of the first entry in the queue.
    first_due: Option<Timestamp>,
    /// This node has not yet run for [`CATCH_UP_TIME`] since its start or its recovery.
    is_catching_up: bool,
}

impl DoubtPeriod {
    fn has_new_loss(&self, facts: &Facts) -> bool {
        // A date in the future would otherwise begin a new period with each review.
        let has_later_date = self.since.zip(facts.now).is_some_and(|(since, now)| {
            facts.loss_dates.iter().any(|date| since < *date && *date <= now)
        });
        // The report of unreadable objects has no date, so its first appearance in the period
        // counts as a new loss.
        has_later_date || (has_unreadable(&facts.problems) && !has_unreadable(&self.problems))
    }

    fn record_facts(&mut self, facts: &Facts, is_in_doubt: bool) {
        self.since = self.since.or(facts.now);
        self.clear_since = if is_in_doubt { None } else { self.clear_since.or(facts.now) };
        for problem in &facts.problems {
            if !self.problems.contains(problem) {
                self.problems.push(problem.clone());
            }
        }
        self.forget_unreadable(facts);
    }

    /// Removes the problem of unreadable objects from the period, so that a later report counts as
    /// a new loss although another problem keeps the period open. The report must have been absent
    /// for a day, because each restart of the reporting node hides it for a moment.
    fn forget_unreadable(&mut self, facts: &Facts) {
        if has_unreadable(&facts.problems) || !has_unreadable(&self.problems) {
            self.readable_since = None;
            return;
        }
        self.readable_since = self.readable_since.or(facts.now);
        let times = self.readable_since.zip(facts.now);
        if times.is_some_and(|(since, now)| !since.after(AFTER_DOUBT).is_pending(now, AFTER_DOUBT))
        {
            self.problems.retain(|problem| problem != code::UNREADABLE_OBJECTS.name);
        }
    }
}

fn has_unreadable(codes: &[String]) -> bool {
    codes.iter().any(|problem| problem == code::UNREADABLE_OBJECTS.name)
}

impl PauseRow {
    /// Ends the present pause and the present wait.
    pub fn cut_short(&mut self) {
        self.adopt_late_check();
        self.skips_wait = true;
        self.clear_boundary();
        if let Some(doubt) = &mut self.doubt {
            doubt.is_cut_short = true;
        }
    }

    fn adopt_late_check(&mut self) {
        if let Some(late_check) = self.late_check.take() {
            self.doubt.get_or_insert(late_check).clear_since = None;
        }
    }

    fn clear_boundary(&mut self) {
        self.paused_at = None;
        self.boundary = None;
    }

    /// Returns whether deleted data may expire by the time of these facts.
    fn advance(&mut self, facts: &Facts) -> bool {
        self.adopt_late_check();
        self.forget_ended_doubt(facts.now);
        self.advance_doubt(facts);
        // Waiting for a recovery or for a peer starts no stored period, so a restart does not
        // prolong the pause. A node follows a peer's pause only if it has no period of its own.
        // Otherwise, a node that has learned of the doubt late would extend the pauses of all
        // others.
        let follows_peer = facts.is_peer_paused && self.doubt.is_none();
        let Some(now) = facts.now else { return false };
        self.skips_wait &= facts.is_recovering || follows_peer;
        let is_paused = self.find_pause().is_some() || (follows_peer && !self.skips_wait);
        if is_paused {
            self.place_boundary(now, facts);
        }
        if is_paused || (facts.is_recovering && !self.skips_wait) {
            self.expiry_bound = self.expiry_bound.min(now);
            return false;
        }
        self.clear_boundary();
        if !self.expiry_bound.is_pending(now, SAVE_INTERVAL) {
            self.expiry_bound = now.after(SAVE_INTERVAL);
        }
        true
    }

    fn place_boundary(&mut self, now: Timestamp, facts: &Facts) {
        let paused_at = self.paused_at.filter(|at| !at.is_ahead_of(now)).unwrap_or(now);
        self.paused_at = Some(paused_at);
        // Place the boundary only once the queue has worked through the first day. A node that was
        // off carries out that day's deletions late, and they must be spared too.
        let reached = facts.first_due.map_or(now, |due| due.min(now));
        if reached >= paused_at.after(BEFORE_BOUNDARY) && !facts.is_catching_up {
            self.boundary.get_or_insert(Boundary { epoch: facts.epoch, time: now });
        } else if let Some(early) = self.boundary.as_mut().filter(|it| it.time.is_ahead_of(now)) {
            // Clocks that jumped ahead have cut the first day short, so spare the rest of it. The
            // wrong time stays, because the deletions during the jump have such dates too.
            early.epoch = early.epoch.max(facts.epoch);
        }
    }

    fn find_boundary(&self) -> Option<Boundary> {
        let is_paused = self.paused_at.is_some() || self.find_pause().is_some();
        is_paused.then(|| self.boundary.unwrap_or(Boundary::END))
    }

    fn forget_ended_doubt(&mut self, now: Option<Timestamp>) {
        let (Some(doubt), Some(now)) = (&mut self.doubt, now) else { return };
        // Dates from clocks that were ahead would prolong the pause, and hide a new loss.
        for date in [&mut doubt.since, &mut doubt.clear_since].into_iter().flatten() {
            if date.is_ahead_of(now) {
                *date = now;
            }
        }
        if doubt.clear_since.is_some_and(|clear| clear.after(AFTER_DOUBT) <= now) {
            self.doubt = None;
        }
    }

    fn advance_doubt(&mut self, facts: &Facts) {
        // The layout that declares nodes lost starts a period by itself. It can bring the agreed
        // time back, and with it expiry, long before the declaring node's report of the loss
        // arrives.
        let has_lost_nodes = self.loss_version.is_some() && facts.loss_version > self.loss_version;
        self.loss_version = facts.loss_version.or(self.loss_version);
        let has_ended_long_recovery = self.follow_recovery(facts);
        let is_in_doubt = !facts.problems.is_empty() || facts.awaits_check || self.is_recovery_long;
        let has_new_doubt = match &self.doubt {
            Some(doubt) => doubt.has_new_loss(facts),
            None => is_in_doubt,
        };
        if has_lost_nodes || has_ended_long_recovery || has_new_doubt {
            self.doubt = Some(DoubtPeriod::default());
            self.skips_wait = false;
            self.clear_boundary();
        }
        if let Some(doubt) = &mut self.doubt {
            doubt.record_facts(facts, is_in_doubt);
        }
    }

    /// Returns whether a long recovery has just ended. Data that it has wrongly dropped may not
    /// have been dropped on all nodes yet, so its end counts as a new loss. That does not restart a
    /// pause that the operator has ended.
    fn follow_recovery(&mut self, facts: &Facts) -> bool {
        if let Some(seen_at) = facts.recovery_seen_at {
            let since = self.recovery_since.map_or(seen_at, |since| since.min(seen_at));
            self.recovery_since = Some(since);
            self.is_recovery_long |= since.after(SHORT_RECOVERY_MAX) <= seen_at;
            return false;
        }
        // A node that has just started does not know yet whether the recovery goes on.
        if facts.is_recovering || facts.now.is_none() {
            return false;
        }
        self.recovery_since = None;
        std::mem::take(&mut self.is_recovery_long) && self.find_pause().is_some()
    }

    fn find_pause(&self) -> Option<&DoubtPeriod> {
        self.doubt.as_ref().or(self.late_check.as_ref()).filter(|doubt| !doubt.is_cut_short)
    }

    /// A peer follows only a pause with an end, so the end moves along while the doubt lasts.
    fn summarize_pause(&self, facts: &Facts, corrected_time: Timestamp) -> Option<PauseSummary> {
        let doubt = self.find_pause()?;
        let problem = facts.problems.first().or(doubt.problems.first()).cloned();
        let now = facts.now.unwrap_or(corrected_time);
        let soon = Timestamp(now.0.next_multiple_of(END_STEP_MILLIS));
        let until = doubt.clear_since.unwrap_or(soon).after(AFTER_DOUBT);
        Some(PauseSummary { until: Some(until), problem })
    }
}

/// The result of the last review. A start forgets it, so nothing expires before the first one.
#[derive(Clone, Copy, Debug, Default)]
struct PauseMemory {
    expiry_time: Option<AgreedTime>,
    /// When a peer was last seen recovering.
    peer_recovery_at: Option<Instant>,
    is_paused: bool,
    /// The first agreed time since this node's start or recovery.
    running_since: Option<Timestamp>,
}

/// The findings of the present run of the job `watch`, which the status does not have yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnFindings<'a> {
    pub problems: &'a [Problem],
    pub held_rows: u64,
    /// The check after a recovery should long have ended, or has met a wrong drop that is no
    /// problem yet.
    pub awaits_check: bool,
}

pub(crate) struct PauseReview {
    /// Set while nothing may expire: the time by which data has last expired, or 0 if unknown.
    pub stopped_at: Option<Timestamp>,
    pub pause: Option<PauseSummary>,
    pub boundary: Option<Boundary>,
}

/// Decides whether deleted data may expire by the time of `clock`, and tells the other jobs.
pub(crate) async fn review_pause(
    cx: &Cx,
    clock: ClockState,
    own: OwnFindings<'_>,
) -> Result<PauseReview, PeerError> {
    let agreed = clock.trusted_time().and_then(TrustedTime::agreed);
    let status = cx.ask(control::ReadStatus).await;
    let mut memory = cx.ask(control::Recall::<PauseMemory>::default()).await;
    let mono = cx.now().mono;
    if list_running_peers(&status).any(|peer| peer.recovering) {
        memory.peer_recovery_at = Some(mono);
    }
    let is_recovering = cx.view().recovering
        || memory.peer_recovery_at.is_some_and(|at| mono.since(at) < AFTER_RECOVERY);
    let mut facts = collect_facts(&status, own, agreed.map(AgreedTime::date), is_recovering);
    let corrected_time = cx.view().corrected_time(cx.now()).date();
    if has_unchecked_recovery(&status) {
        // Use the corrected time, because the recovery may be waiting for the very nodes without
        // which no time is agreed.
        facts.recovery_seen_at = Some(corrected_time);
    }
    let earliest = memory.running_since.into_iter().chain(facts.now).min();
    memory.running_since = earliest.filter(|_| !cx.view().recovering);
    facts.is_catching_up =
        memory.running_since.is_none_or(|since| facts.now < Some(since.after(CATCH_UP_TIME)));
    facts.epoch = read_epoch(cx).await?;
    facts.first_due = read_first_due(cx).await?;
    let (row, may_expire) = advance_stored_row(cx, &facts).await?;
    let pause = row.summarize_pause(&facts, corrected_time);
    match (memory.is_paused, pause.is_some()) {
        (false, true) => log::info!("keeping deleted data, because data is in doubt"),
        (true, false) => log::info!("no longer keeping deleted data for a doubt"),
        (false, false) | (true, true) => {}
    }
    memory.is_paused = pause.is_some();
    memory.expiry_time = if may_expire { agreed } else { None };
    cx.ask(control::Remember(memory)).await;
    let stopped_at = if may_expire { None } else { Some(row.expiry_bound) };
    Ok(PauseReview { stopped_at, pause, boundary: row.find_boundary() })
}

/// Returns the new row, and whether deleted data may expire. A damaged row counts as missing.
async fn advance_stored_row(cx: &Cx, facts: &Facts) -> Result<(PauseRow, bool), PeerError> {
    loop {
        let encoded = PAUSE_ROW.read_encoded(cx).await?;
        let before = encoded.as_ref().and_then(|value| PAUSE_ROW.decode(value).ok());
        let mut row = before.clone().unwrap_or_default();
        let may_expire = row.advance(facts);
        // A shortening, or a review by an admin call, may have changed the row since the read.
        if before.as_ref() == Some(&row)
            || commit_if(cx, vec![PAUSE_ROW.set_op(&row)], PAUSE_ROW.guard_encoded(encoded)).await?
        {
            return Ok((row, may_expire));
        }
    }
}

fn list_running_peers(status: &Status) -> impl Iterator<Item = &NodeStatus> {
    status.nodes.iter().filter(|node| node.up && node.id != status.node)
}

/// Whether a running node fetches lost rows, or was declared lost and has yet to judge its rows.
/// The check for wrong drops runs only after that has ended. An ordinary restart does not count.
fn has_unchecked_recovery(status: &Status) -> bool {
    let hands_over = |node: &NodeStatus| {
        status.lineage.is_left_out(node.id)
            && !status.has_handed_over(node)
            && node.unconfirmed_rows == 0
    };
    status.nodes.iter().any(|node| node.up && (node.recovering || hands_over(node)))
}

fn collect_facts(
    status: &Status,
    own: OwnFindings<'_>,
    now: Option<Timestamp>,
    is_recovering: bool,
) -> Facts {
    // A single node reports a jump after each long outage, and an outage must add no time. No
    // time is agreed during a jump, so nothing expires anyway.
    let casts_doubt = |problem: &&Problem| {
        problem.kind().is_some_and(|kind| kind.data != DataState::Sound)
            && !problem.is(code::CLOCK_JUMP)
    };
    let listed = status.list_problems();
    let doubts = listed.iter().chain(own.problems).filter(casts_doubt);
    let mut problems: Vec<String> = doubts.map(|problem| problem.code.clone()).collect();
    if own.held_rows > 0 {
        problems.push(code::HELD_ROWS.name.to_owned());
    }
    // Take the dates from the nodes' own reports, because `listed` has the present time in place of
    // a date in the future, and that would look like a new loss in each review.
    let reporters = status.nodes.iter().filter(|node| !status.is_locked_out(node.id));
    let reports = reporters.flat_map(|node| &node.problems).chain(own.problems);
    let losses = reports.filter(|problem| problem.is(code::DATA_LOSS));
    let mut peer_ends =
        list_running_peers(status).filter_map(|peer| peer.notices.holds.pause.as_ref()?.until);
    let has_layout = status.lineage.version() > 0;
    Facts {
        now,
        problems,
        awaits_check: own.awaits_check,
        loss_dates: losses.filter_map(|loss| loss.since).collect(),
        loss_version: if has_layout { Some(status.lineage.last_loss_version()) } else { None },
        is_recovering,
        is_peer_paused: now.is_some_and(|now| peer_ends.any(|end| now < end)),
        ..Facts::default()
    }
}

/// `None` unless expiry pauses. A damaged row spares everything until the next review.
pub(crate) async fn read_boundary(cx: &Cx) -> Result<Option<Boundary>, PeerError> {
    Ok(match PAUSE_ROW.read(cx).await? {
        Some(Stored::Sound(row)) => row.find_boundary(),
        Some(Stored::Damaged) => Some(Boundary::END),
        None => None,
    })
}

/// The time by which the trash expires. `None` during a pause, and while no time is agreed.
pub(crate) async fn read_expiry_time(cx: &Cx, clock: ClockState) -> Option<AgreedTime> {
    let agreed = clock.trusted_time()?.agreed()?;
    let reviewed = cx.ask(control::Recall::<PauseMemory>::default()).await.expiry_time?;
    Some(if agreed.has_reached(reviewed.date()) { reviewed } else { agreed })
}

/// The change that ends the pause, for a shortening of the undo at `set_at`. `None` if that was
/// before the pause: a restored node adopts old settings, and must keep its deleted data.
pub(crate) async fn prepare_end_of_pause(
    cx: &Cx,
    set_at: Timestamp,
) -> Result<Option<Op>, PeerError> {
    let mut row = PAUSE_ROW.read_sound(cx).await?.unwrap_or_default();
    let since = row.doubt.as_ref().and_then(|doubt| doubt.since);
    if set_at < since.unwrap_or(cx.own_time().date().before(SHORTENING_AGE_MAX)) {
        return Ok(None);
    }
    row.cut_short();
    Ok(Some(PAUSE_ROW.set_op(&row)))
}
