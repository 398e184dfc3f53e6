//! Keeps daily holds and the trash from expiring while data is in doubt, or a node recovers.
//!
//! **Invariant:** only `review_pause` advances the time by which deleted data expires. It reads
//! the agreed time first, and then looks for doubts. So no job acts on a time for which nobody has
//! looked, whichever event has brought the agreed time back.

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
use mews_store::{Op, table::names::MetaKey};
use serde::{Deserialize, Serialize};

use crate::rows::commit_if;

const PAUSE_ROW: MetaRow<PauseRow> = MetaRow::new(MetaKey::ExpiryPause);

/// A warning that nobody answers must not keep deleted data for ever.
const PAUSE_MAX: Duration = Duration::from_hours(14 * 24);

/// The pause outlasts the last problem by this time.
const AFTER_DOUBT: Duration = Duration::from_hours(24);

/// A peer reports a loss up to one run of its job `watch` after the end of its recovery.
const AFTER_RECOVERY: Duration = Duration::from_secs(15);

/// A wrong drop in a longer recovery may be overdue before the check that follows the recovery.
const SHORT_RECOVERY_MAX: Duration = Duration::from_hours(24);

/// The interval between writes of the row while data expires. Each wakes the disk.
const SAVE_INTERVAL: Duration = Duration::from_hours(1);

/// A shortening of the undo that arrives later than this was not meant for an undated pause.
const SHORTENING_AGE_MAX: Duration = Duration::from_hours(1);

/// The local row with the dates of the pause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseRow {
    /// Nothing has expired by a later time. 0 if unknown.
    #[serde(rename = "t")]
    expiry_bound: Timestamp,
    /// The last layout version without lost nodes that this node has seen.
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
    /// The period of a late check after a recovery. An outage may have used up the pause of
    /// `doubt`, and renewing that pause would give an unanswered warning another 14 days.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    late_check: Option<DoubtPeriod>,
}

mews_store::impl_decode!(PauseRow);

/// Lasts from the first doubt until a day without one, so it can outlast its pause.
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
    /// See [`OwnFindings::has_open_finding`].
    has_open_finding: bool,
    /// See [`OwnFindings::is_check_late`].
    is_check_late: bool,
    /// The dates of the reported losses.
    loss_dates: Vec<Timestamp>,
    /// `None` before the first layout.
    loss_version: Option<u64>,
    /// Also true just after a start.
    is_recovering: bool,
    /// This node's time, if a running node fetches lost rows, or hands rows over after its loss.
    recovery_seen_at: Option<Timestamp>,
    is_peer_paused: bool,
}

impl DoubtPeriod {
    /// `None` until a time is agreed.
    fn find_pause_end(&self) -> Option<Timestamp> {
        let latest = self.since?.after(PAUSE_MAX);
        Some(self.clear_since.map_or(latest, |clear| latest.min(clear.after(AFTER_DOUBT))))
    }

    fn is_pausing(&self, now: Option<Timestamp>) -> bool {
        !self.is_cut_short && self.find_pause_end().zip(now).is_none_or(|(end, now)| now < end)
    }

    fn has_new_loss(&self, facts: &Facts) -> bool {
        let (Some(since), Some(now)) = (self.since, facts.now) else { return false };
        // A date in the future would otherwise begin a new period with each review.
        let has_later_date = facts.loss_dates.iter().any(|date| since < *date && *date <= now);
        // Unreadable objects have no date. During the pause, they count as part of its incident.
        let is_first_finding = has_unreadable(&facts.problems) && !has_unreadable(&self.problems);
        has_later_date || (is_first_finding && !self.is_pausing(facts.now))
    }

    fn record_dates(&mut self, now: Option<Timestamp>, is_in_doubt: bool) {
        self.since = self.since.or(now);
        self.clear_since = if is_in_doubt { None } else { self.clear_since.or(now) };
    }

    fn record_facts(&mut self, facts: &Facts, is_in_doubt: bool) {
        self.record_dates(facts.now, is_in_doubt);
        for problem in &facts.problems {
            if !self.problems.contains(problem) {
                self.problems.push(problem.clone());
            }
        }
        self.forget_unreadable(facts);
    }

    /// Lets a later finding count as a new loss, although another warning keeps the period open.
    /// That takes a day, because each restart of the reporting node hides its report for a moment.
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
        self.skips_wait = true;
        for period in [&mut self.doubt, &mut self.late_check].into_iter().flatten() {
            period.is_cut_short = true;
        }
    }

    /// Returns whether deleted data may expire by the time of these facts.
    fn advance(&mut self, facts: &Facts) -> bool {
        self.forget_ended_periods(facts.now);
        self.advance_doubt(facts);
        self.follow_check(facts);
        // A wait is not stored, so a restart adds no time. A peer's pause binds only a node that
        // has missed the doubt, so a node that has learned of it late extends no other pause.
        let must_wait = facts.is_recovering || (facts.is_peer_paused && self.doubt.is_none());
        let Some(now) = facts.now else { return false };
        self.skips_wait &= must_wait;
        let is_paused = self.find_longest_pause(facts.now).is_some();
        if is_paused || (must_wait && !self.skips_wait) {
            self.expiry_bound = self.expiry_bound.min(now);
            return false;
        }
        if !self.expiry_bound.is_pending(now, SAVE_INTERVAL) {
            self.expiry_bound = now.after(SAVE_INTERVAL);
        }
        true
    }

    fn forget_ended_periods(&mut self, now: Option<Timestamp>) {
        let Some(now) = now else { return };
        for slot in [&mut self.doubt, &mut self.late_check] {
            let Some(period) = slot else { continue };
            // Dates from clocks that were ahead would prolong the pause.
            for date in [&mut period.since, &mut period.clear_since].into_iter().flatten() {
                if date.is_ahead_of(now) {
                    *date = now;
                }
            }
            if period.clear_since.is_some_and(|clear| clear.after(AFTER_DOUBT) <= now) {
                *slot = None;
            }
        }
    }

    fn advance_doubt(&mut self, facts: &Facts) {
        // The layout that declares nodes lost can bring the agreed time back, and it may arrive
        // long before the problem, which only the declaring node reports.
        let has_lost_nodes = self.loss_version.is_some() && facts.loss_version > self.loss_version;
        self.loss_version = facts.loss_version.or(self.loss_version);
        let has_ended_long_recovery = self.follow_recovery(facts);
        let is_in_doubt =
            !facts.problems.is_empty() || facts.has_open_finding || self.is_recovery_long;
        let has_new_doubt = match &self.doubt {
            Some(doubt) => doubt.has_new_loss(facts),
            None => is_in_doubt,
        };
        if has_lost_nodes || has_ended_long_recovery || has_new_doubt {
            self.doubt = Some(DoubtPeriod::default());
            self.skips_wait = false;
        }
        if let Some(doubt) = &mut self.doubt {
            doubt.record_facts(facts, is_in_doubt);
        }
    }

    /// Returns whether a long recovery has just ended. Its check is yet to come, so it needs a day
    /// of its own, even after a pause of 14 days. A pause that the operator has ended stays so.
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
        std::mem::take(&mut self.is_recovery_long) && !self.is_cut_short()
    }

    /// Keeps the period of a late check open until the check has ended, and its findings are
    /// repaired or reported. A pause that the operator has ended stays so.
    fn follow_check(&mut self, facts: &Facts) {
        if facts.is_check_late && self.late_check.is_none() {
            let is_cut_short = self.is_cut_short();
            self.late_check = Some(DoubtPeriod { is_cut_short, ..DoubtPeriod::default() });
        }
        if let Some(period) = &mut self.late_check {
            period.record_dates(facts.now, facts.is_check_late || facts.has_open_finding);
        }
    }

    fn find_longest_pause(&self, now: Option<Timestamp>) -> Option<&DoubtPeriod> {
        let periods = self.late_check.iter().chain(&self.doubt);
        let pausing = periods.filter(|period| period.is_pausing(now));
        pausing.max_by_key(|period| period.find_pause_end())
    }

    fn is_cut_short(&self) -> bool {
        self.doubt.as_ref().is_some_and(|doubt| doubt.is_cut_short)
    }

    fn summarize_pause(&self, facts: &Facts) -> Option<PauseSummary> {
        let doubt = self.find_longest_pause(facts.now)?;
        let problem = facts.problems.first().or(doubt.problems.first()).cloned();
        Some(PauseSummary { until: doubt.find_pause_end(), problem })
    }
}

/// The result of the last review. A start forgets it, so nothing expires before the first one.
#[derive(Clone, Copy, Debug, Default)]
struct PauseMemory {
    expiry_time: Option<AgreedTime>,
    /// When a peer was last seen recovering.
    peer_recovery_at: Option<Instant>,
    is_paused: bool,
}

/// The findings of the present run of the job `watch`, which the status does not have yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnFindings<'a> {
    pub problems: &'a [Problem],
    pub held_rows: u64,
    /// A repair has met a wrong drop that is no problem yet.
    pub has_open_finding: bool,
    /// The check after a recovery should long have ended.
    pub is_check_late: bool,
}

pub(crate) struct PauseReview {
    /// Set while nothing may expire: the time by which data has last expired, or 0 if unknown.
    pub stopped_at: Option<Timestamp>,
    pub pause: Option<PauseSummary>,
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
    if has_unchecked_recovery(&status) {
        // A recovery may wait for the very nodes without which no time is agreed.
        facts.recovery_seen_at = Some(cx.view().corrected_time(cx.now()).date());
    }
    let (row, may_expire) = advance_stored_row(cx, &facts).await?;
    let pause = row.summarize_pause(&facts);
    match (memory.is_paused, pause.is_some()) {
        (false, true) => log::info!("keeping deleted data, because data is in doubt"),
        (true, false) => log::info!("no longer keeping deleted data for a doubt"),
        (false, false) | (true, true) => {}
    }
    memory.is_paused = pause.is_some();
    memory.expiry_time = if may_expire { agreed } else { None };
    cx.ask(control::Remember(memory)).await;
    let stopped_at = if may_expire { None } else { Some(row.expiry_bound) };
    Ok(PauseReview { stopped_at, pause })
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
/// The check for wrong drops follows only afterwards. A restart causes neither.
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
    // The reports themselves, because the list replaces a date in the future by the present time.
    let reporters = status.nodes.iter().filter(|node| !status.is_locked_out(node.id));
    let reports = reporters.flat_map(|node| &node.problems).chain(own.problems);
    let losses = reports.filter(|problem| problem.is(code::DATA_LOSS));
    let mut peer_ends =
        list_running_peers(status).filter_map(|peer| peer.notices.holds.pause.as_ref()?.until);
    let has_layout = status.lineage.version() > 0;
    Facts {
        now,
        problems,
        has_open_finding: own.has_open_finding,
        is_check_late: own.is_check_late,
        loss_dates: losses.filter_map(|loss| loss.since).collect(),
        loss_version: if has_layout { Some(status.lineage.last_loss_version()) } else { None },
        is_recovering,
        recovery_seen_at: None,
        is_peer_paused: now.is_some_and(|now| peer_ends.any(|end| end.is_pending(now, PAUSE_MAX))),
    }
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
