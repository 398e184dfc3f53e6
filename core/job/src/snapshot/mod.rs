//! Snapshots of the metadata: copies of the database, made while the node serves.
//!
//! A snapshot replaces a lost database, and undoes deletions. For the undo, a snapshot has a
//! *hold*: the node keeps each block that the snapshot refers to. This file is the job `snapshot`,
//! which decides when a snapshot is due.
//!
//! | module | decides |
//! |---|---|
//! | `take` | the order of the steps that make one snapshot |
//! | `renewal` | whether yesterday's snapshot can stand for today |
//! | `unreadable` | whether a snapshot's file is lost, and needs an early replacement |
//! | `earlier` | which snapshot of an earlier cluster is still to be restored |
//! | `own`, `rotation` | which snapshots this database may remove, and when |
//! | [`offer`] | which snapshots an undo may read |
//!
//! The holds themselves are in [`crate::gc::blocks`].

pub(crate) mod earlier;
pub mod offer;
pub(crate) mod own;
mod renewal;
mod rotation;
mod take;
pub(crate) mod unreadable;

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_cluster::{
    effect::PeerError,
    node::control,
    problem::{self, Problem, Subject, code},
    task::Cx,
    view::{Tuning, View},
};
use mews_domain::{
    clock::{ClockState, assess_clock},
    meta,
};
use mews_store::snapshots::OwnSnapshot;

use crate::{
    Job, JobOutcome,
    gc::{
        blocks::{DAY, expiry, hold, trashed},
        pause::read_boundary,
    },
    report::note,
    rows::commit_if,
};

pub use rotation::apply_settings;
pub use take::take;

/// Each kind has its own directory, schedule and rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotKind {
    /// The operator has asked for the snapshot, by a command or in the configuration. Its blocks
    /// never yield to a tight disk.
    Explicit,
    /// The node makes the snapshot by default. Nobody has planned room for its blocks, so they
    /// yield to a tight disk.
    Daily,
}

impl SnapshotKind {
    fn from_daily_flag(is_daily: bool) -> Self {
        if is_daily { Self::Daily } else { Self::Explicit }
    }

    fn is_daily(self) -> bool {
        self == Self::Daily
    }

    /// The number of snapshots that the settings keep. Further daily snapshots stay while they hold
    /// blocks.
    fn count_kept(self, tuning: Tuning) -> usize {
        let kept = usize::try_from(tuning.snapshots_kept).unwrap_or(usize::MAX);
        match self {
            Self::Explicit => kept,
            Self::Daily if tuning.daily_snapshot => kept.min(1),
            Self::Daily => 0,
        }
    }

    /// The time between two scheduled snapshots. `None` if the node schedules none now.
    fn find_interval(self, view: &View) -> Option<Duration> {
        if self.count_kept(view.config.tuning) == 0 {
            return None;
        }
        match self {
            Self::Explicit => view.config.snapshot_interval,
            // Before its first layout, and while it fetches lost rows, a node has nothing worth
            // restoring.
            Self::Daily if view.ring.version() == 0 || view.recovering => None,
            Self::Daily => Some(DAY),
        }
    }
}

/// Whether the settings ask for daily snapshots that hold their blocks. Otherwise the undo is off.
pub fn wants_daily_holds(tuning: Tuning) -> bool {
    SnapshotKind::Daily.count_kept(tuning) > 0 && !tuning.snapshot_hold.is_zero()
}

/// Whether the node makes daily snapshots now, and lets them hold their blocks. Only such a
/// snapshot serves an undo.
fn can_serve_request(view: &View) -> bool {
    SnapshotKind::Daily.find_interval(view).is_some() && wants_daily_holds(view.config.tuning)
}

/// Makes the snapshot that an undo has requested, removes surplus snapshots, and makes the
/// snapshots that are due.
pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let mut outcome = serve_request(cx).await?;
    let mut failures = Vec::new();
    // Before the schedules, because the next snapshot may need the room.
    if let Err(error) = rotation::remove_daily_surplus(cx).await {
        failures.push((SnapshotKind::Daily, error));
    }
    // The two kinds may be on different disks, so one kind may work although the other fails.
    for kind in [SnapshotKind::Explicit, SnapshotKind::Daily] {
        match follow_schedule(cx, kind).await {
            Ok(followed) => outcome = outcome.and(followed),
            // Another task is making a snapshot of this kind.
            Err(PeerError::Busy) => {}
            Err(error) => failures.push((kind, error)),
        }
    }
    let failure = failures.into_iter().next();
    let problem = failure.as_ref().map(|(kind, error)| describe_failure(*kind, error));
    problem::report(cx, code::SNAPSHOT_FAILING, problem).await;
    match failure {
        Some((_, error)) => Err(error),
        None => Ok(outcome),
    }
}

/// Makes the snapshot that an undo has requested before it overwrites objects, if there is such a
/// request.
///
/// A failed snapshot ends the request too, and the undo then refuses to overwrite. A request never
/// makes room, because the undo is about to read the older snapshots and their blocks.
async fn serve_request(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let Some(request) = meta::SNAPSHOT_REQUEST.read_encoded(cx).await? else {
        return Ok(JobOutcome::Done);
    };
    if can_serve_request(cx.view()) {
        match take::take_for_undo(cx).await {
            Ok(_) => {}
            Err(PeerError::Busy) => return Ok(JobOutcome::Done),
            Err(error) => note!("cannot make the snapshot that an undo needs: {error}"),
        }
    }
    // A request that has arrived during the copy has another value, and gets a snapshot of its own.
    let unchanged = meta::SNAPSHOT_REQUEST.guard_encoded(Some(request));
    let is_served = commit_if(cx, vec![meta::SNAPSHOT_REQUEST.remove_op()], unchanged).await?;
    Ok(if is_served { JobOutcome::Done } else { JobOutcome::Paused })
}

/// The facts that decide whether a snapshot of one kind is due.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    kind: SnapshotKind,
    interval: Duration,
    /// When the last complete snapshot was made or renewed.
    last_at: Option<Timestamp>,
    /// The last snapshot should hold its blocks, but does not. For example, the hold was `0s` until
    /// now.
    lacks_hold: bool,
    now: Timestamp,
    /// The last known time, while this node's clock is far behind it.
    known_time: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Wait,
    /// Let the last snapshot stand for today if nothing has changed. Otherwise take a new one.
    Renew,
    Take,
}

fn choose_step(schedule: Schedule) -> Step {
    let Schedule { kind, interval, last_at, lacks_hold, now, known_time } = schedule;
    let Some(last_at) = last_at else { return Step::Take };
    if lacks_hold {
        return Step::Take;
    }
    let is_too_early = |time: Timestamp| last_at.after(interval).is_pending(time, interval);
    // Without the known time, each start in 1970 would replace two snapshots: one at once, and one
    // after the correction of the clock.
    if is_too_early(now) || known_time.is_some_and(is_too_early) {
        return Step::Wait;
    }
    match kind {
        SnapshotKind::Explicit => Step::Take,
        SnapshotKind::Daily => Step::Renew,
    }
}

/// Takes or renews a snapshot of this kind, if one is due.
async fn follow_schedule(cx: &Cx, kind: SnapshotKind) -> Result<JobOutcome, PeerError> {
    let Some(interval) = kind.find_interval(cx.view()) else { return Ok(JobOutcome::Done) };
    let known_time = match assess_clock(cx).await? {
        ClockState::Behind(time) => Some(time),
        ClockState::Trusted(_) | ClockState::Ahead(_) => None,
    };
    let own = own::list_own(cx, kind).await?;
    let last = own.iter().rfind(|own| own.is_complete).copied();
    let last_at = last.map(|last| last.state.map_or(last.at, |state| state.seen_at));
    let lacks_hold = is_hold_missing(cx, last).await?;
    let now = cx.own_time().date();
    let needs_copy =
        match choose_step(Schedule { kind, interval, last_at, lacks_hold, now, known_time }) {
            Step::Wait => false,
            Step::Renew => !renewal::renew_if_unchanged(cx, &own).await?,
            Step::Take => true,
        };
    if !needs_copy {
        if let Some(last) = last
            && last.is_daily
        {
            unreadable::replace_if_unreadable(cx, last.at).await?;
        }
        return Ok(JobOutcome::Done);
    }
    match take::take_and_rotate(cx, kind).await {
        Ok(_) => Ok(JobOutcome::Done),
        Err(PeerError::Full) if kind.is_daily() => make_room_for_daily(cx).await,
        Err(error) => Err(error),
    }
}

/// Whether this snapshot is a daily one without a hold, although the settings ask for holds.
async fn is_hold_missing(cx: &Cx, snapshot: Option<OwnSnapshot>) -> Result<bool, PeerError> {
    let Some(snapshot) = snapshot else { return Ok(false) };
    if !snapshot.is_daily || !wants_daily_holds(cx.view().config.tuning) {
        return Ok(false);
    }
    let holds = hold::list_daily_holds(cx).await?;
    Ok(!holds.iter().any(|hold| hold.at == snapshot.at))
}

/// Call after the scheduled daily snapshot has found no room. That can happen each day on a small
/// disk, and is no problem while an older snapshot can give up its file.
async fn make_room_for_daily(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let boundary = read_boundary(cx).await?;
    let Some(oldest) = rotation::find_oldest_removable(cx, boundary).await? else {
        // Each report deletes some held blocks. Otherwise they could keep the next snapshot out for
        // ever, and only the next snapshot ends their hold. On another disk than that of the
        // snapshots, the deletion would free no room.
        if !cx.view().config.has_snapshots_dir {
            cx.ask(control::ReportRefusedSnapshot).await;
        }
        return Err(PeerError::Full);
    };
    let shortage = cx.ask(control::MeasureShortage).await;
    if shortage.refusing_for.is_some() || shortage.is_undo_running {
        // A disk that refuses writes first loses held blocks, and an undo may be reading the file.
        // A later run tries again.
        return Ok(JobOutcome::Done);
    }
    // During a pause, do not wait for cheaper room. Its blocks may all be spared, and the snapshot
    // would then wait for ever.
    if boundary.is_none() && has_cheaper_room(cx, oldest.at, shortage.step).await? {
        cx.ask(control::ReportRefusedSnapshot).await;
        return Ok(JobOutcome::Done);
    }
    rotation::remove_for_room(cx, oldest).await?;
    Ok(JobOutcome::Paused)
}

/// Whether extended holds or the trash should yield `step` bytes before the daily snapshot named
/// `at` gives up its file.
async fn has_cheaper_room(cx: &Cx, at: Timestamp, step: u64) -> Result<bool, PeerError> {
    let holds = hold::list_daily_holds(cx).await?;
    let extended = &holds[..expiry::count_extended(cx, &holds).await?];
    if cx.view().config.has_snapshots_dir || extended.iter().any(|hold| hold.at == at) {
        return Ok(false);
    }
    let trashed = trashed::TrashLedger::load(cx).await?.count_bytes();
    let bytes = extended.iter().map(|hold| hold.daily().bytes).fold(trashed, u64::saturating_add);
    // With fewer bytes, other held blocks would yield too, and steady deletions could delay the
    // snapshot for ever.
    Ok(bytes > step)
}

fn describe_failure(kind: SnapshotKind, error: &PeerError) -> Problem {
    let kind = match kind {
        SnapshotKind::Explicit => "configured",
        SnapshotKind::Daily => "daily",
    };
    let cause = if *error == PeerError::Full {
        "not enough space (it needs twice the size of the database)".to_owned()
    } else {
        error.to_string()
    };
    let seen = format!("The {kind} metadata snapshot failed: {cause}.");
    code::SNAPSHOT_FAILING.report(Subject::Job(Job::Snapshot.name().to_owned()), seen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_is_due_after_its_interval_or_without_a_hold() {
        let last_at = Timestamp(1_700_000_000_000);
        let early = Schedule {
            kind: SnapshotKind::Daily,
            interval: DAY,
            last_at: Some(last_at),
            lacks_hold: false,
            now: last_at.after(DAY / 2),
            known_time: None,
        };
        let late = Schedule { now: last_at.after(DAY), ..early };
        let in_1970 = Schedule { now: Timestamp(0), ..early };
        for (schedule, step) in [
            (early, Step::Wait),
            (Schedule { last_at: None, ..early }, Step::Take),
            (Schedule { lacks_hold: true, ..early }, Step::Take),
            (late, Step::Renew),
            (Schedule { kind: SnapshotKind::Explicit, ..late }, Step::Take),
            (Schedule { known_time: Some(early.now), ..in_1970 }, Step::Wait),
            (Schedule { known_time: Some(late.now), ..in_1970 }, Step::Renew),
        ] {
            assert_eq!(choose_step(schedule), step, "{schedule:?}");
        }
    }
}
