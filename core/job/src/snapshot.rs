//! Snapshots of the metadata: copies of the database, made while the node serves.
//!
//! Snapshots are for the loss of the database, and undo deletions: see [`hold`]. Operators or the configuration request
//! some. The daily ones are made by default, so they yield to a full disk. A day without a change makes none
//! (`renewal`).
//!
//! **Invariant:** a database removes only snapshots that it has made, in the order in which it has made them. Any other
//! snapshot may be the last copy of a lost database, and the time in a name may be from a wrong clock.

pub(crate) mod daily;
pub mod hold;
mod renewal;

use std::time::Duration;

use mews_cluster::{
    effect::{PeerError, SnapshotCommand, SnapshotId},
    node::control,
    problem::{self, Problem, Subject, code},
    task::Cx,
    view::{Pace, Tuning},
};
use mews_domain::meta;
use mews_store::snapshots::OwnSnapshot;

use crate::{
    Job, JobOutcome, commit_if, repair,
    watch::{ClockState, assess_clock, salvage::read_salvage},
};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Makes the snapshots that are due.
pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    let tuning = view.config.tuning;
    // Before its first layout, and while it fetches lost rows, a node has nothing worth restoring.
    let wants_daily = tuning.daily_snapshot && view.ring.version() > 0 && !view.recovering;
    let schedules = [(false, view.config.snapshot_interval), (true, wants_daily.then_some(DAY))];
    // Each start in 1970 would otherwise replace two snapshots: one at once, and one after the correction of the clock.
    let known_time = match assess_clock(cx).await? {
        ClockState::Behind(time) => Some(time),
        ClockState::Trusted | ClockState::Ahead => None,
    };
    let mut failure = None;
    if count_kept(tuning, true) > 0 {
        // First, because the next snapshot may need their room.
        failure = remove_surplus(cx, tuning, true).await.err().map(|error| (true, error));
    }
    for (is_daily, every) in schedules {
        let Some(every) = every.filter(|_| tuning.snapshots_kept > 0) else { continue };
        let (own, _) = load_own(cx).await?;
        let last = own.iter().rfind(|own| own.is_daily == is_daily && own.is_complete);
        let last_at = last.map(|last| last.state.map_or(last.at, |state| state.seen_at));
        let is_pending = |now| last_at.is_some_and(|at| at.after(every).is_pending(now, every));
        if is_pending(cx.now().wall) || known_time.is_some_and(is_pending) {
            continue;
        }
        if is_daily && renewal::renew_if_unchanged(cx, &own).await? {
            continue;
        }
        // The two kinds may be on different disks, so one may still work.
        let error = take(cx, is_daily).await.err();
        if is_daily && error == Some(PeerError::Full) && daily::list_holding(cx).await?.len() > 1 {
            // An older one now yields its room, and this job runs again. That may happen each day, and needs nobody.
            continue;
        }
        failure = failure
            .or(error.filter(|error| *error != PeerError::Busy).map(|error| (is_daily, error)));
    }
    let problem = failure.as_ref().map(|(is_daily, error)| describe_failure(*is_daily, error));
    problem::report(cx, code::SNAPSHOT_FAILING, problem).await;
    failure.map_or(Ok(JobOutcome::Done), |(_, error)| Err(error))
}

fn describe_failure(is_daily: bool, error: &PeerError) -> Problem {
    let kind = if is_daily { "daily" } else { "configured" };
    let cause = if *error == PeerError::Full {
        "not enough space, which must be twice the size of the database".to_owned()
    } else {
        error.to_string()
    };
    let seen = format!("The {kind} snapshot of the metadata has failed: {cause}.");
    code::SNAPSHOT_FAILING.report(Subject::Job(Job::Snapshot.name().to_owned()), seen)
}

/// Makes a snapshot, and removes the oldest ones of its kind beyond the limit. Fails with [`PeerError::Busy`] while
/// another one of its kind is being made.
pub async fn take(cx: &Cx, is_daily: bool) -> Result<SnapshotId, PeerError> {
    let on_disk = cx.snapshot(SnapshotCommand::List { is_daily }).await?;
    let (own, _) = load_own(cx).await?;
    let mut id = SnapshotId { at: cx.now().wall, is_daily };
    while on_disk.contains(&id) || own.iter().any(|own| to_id(own) == id) {
        id.at = id.at.after(Duration::from_millis(1));
    }
    // Recorded first, so that a snapshot is rotated even if a crash follows it at once.
    let begun = OwnSnapshot { at: id.at, is_daily, is_complete: false, state: None };
    edit_own(cx, |own| own.push(begun)).await?;
    // Before the hold and the copy, so that a change during them counts for the next day.
    let state = if is_daily { renewal::read_state(cx, id.at).await } else { None };
    hold::begin(cx, id).await?;
    let rest = choose_rest(cx);
    let on_disk = match cx.snapshot(SnapshotCommand::Take { id, rest }).await {
        Ok(on_disk) => on_disk,
        Err(error) => {
            if is_daily {
                daily::abandon_hold(cx, id.at).await?;
            }
            forget_snapshot(cx, id).await?;
            if is_daily && error == PeerError::Full {
                cx.ask(control::ReportRefusedSnapshot).await;
            }
            return Err(error);
        }
    };
    hold::finish(cx, id).await?;
    // A copy of damaged rows must not outlast their repair.
    let is_sound = repair::read_damage_count(cx).await == Ok(None);
    let state = state.filter(|_| is_sound);
    edit_own(cx, |own| {
        own.retain(|own| to_id(own) != id);
        own.push(OwnSnapshot { is_complete: true, state, ..begun });
    })
    .await?;
    // An operator has deleted these, or a crash has interrupted them.
    for gone in own.iter().map(to_id).filter(|id| id.is_daily == is_daily && !on_disk.contains(id))
    {
        forget_snapshot(cx, gone).await?;
    }
    remove_surplus(cx, cx.view().config.tuning, is_daily).await?;
    Ok(id)
}

/// See [`SnapshotCommand::Take`].
fn choose_rest(cx: &Cx) -> u32 {
    match cx.view().config.tuning.pace {
        Pace::Idle => 9,
        Pace::Normal => 1,
        Pace::Fast => 0,
    }
}

/// Applies changed settings at once: removes snapshots, and releases blocks. The task's view has the settings from before.
/// Returns the removed snapshots.
pub async fn apply_settings(cx: &Cx, tuning: Tuning) -> Result<Vec<SnapshotId>, PeerError> {
    let before = cx.view().config.tuning;
    let mut removed = Vec::new();
    for is_daily in [false, true] {
        if count_kept(tuning, is_daily) < count_kept(before, is_daily) {
            removed.extend(remove_surplus(cx, tuning, is_daily).await?);
        }
    }
    if tuning.snapshot_hold < before.snapshot_hold {
        hold::recheck_all(cx).await?;
    }
    // That job ends the holds of daily snapshots.
    cx.ask(control::StartJob(Job::Watch)).detach();
    Ok(removed)
}

/// Further daily snapshots stay while they hold blocks.
fn count_kept(tuning: Tuning, is_daily: bool) -> usize {
    let kept = usize::try_from(tuning.snapshots_kept).unwrap_or(usize::MAX);
    if is_daily { kept.min(tuning.daily_snapshot.into()) } else { kept }
}

/// Removes this database's oldest snapshots of one kind beyond the limit, and returns them.
async fn remove_surplus(
    cx: &Cx,
    tuning: Tuning,
    is_daily: bool,
) -> Result<Vec<SnapshotId>, PeerError> {
    let (mut own, _) = load_own(cx).await?;
    own.retain(|own| own.is_daily == is_daily);
    // The job asks each minute, and must not wake a disk for nothing.
    if select_surplus(cx, tuning, is_daily, &own).await?.is_empty() {
        return Ok(Vec::new());
    }
    let on_disk = cx.snapshot(SnapshotCommand::List { is_daily }).await?;
    own.retain(|own| on_disk.contains(&to_id(own)));
    let surplus = select_surplus(cx, tuning, is_daily, &own).await?;
    for id in &surplus {
        cx.snapshot(SnapshotCommand::Remove { id: *id }).await?;
        forget_snapshot(cx, *id).await?;
    }
    Ok(surplus)
}

/// Those of these snapshots, all of one kind, that need not stay.
async fn select_surplus(
    cx: &Cx,
    tuning: Tuning,
    is_daily: bool,
    own: &[OwnSnapshot],
) -> Result<Vec<SnapshotId>, PeerError> {
    let kept = count_kept(tuning, is_daily);
    let mut surplus: Vec<SnapshotId> = own.iter().map(to_id).collect();
    if is_daily && kept > 0 {
        surplus.truncate(own.iter().rposition(|own| own.is_complete).unwrap_or(0));
        let holding = daily::list_holding(cx).await?;
        surplus.retain(|id| !holding.contains(&id.at));
    } else {
        surplus.truncate(surplus.len().saturating_sub(kept));
    }
    if let Some(salvage) = read_salvage(cx).await?.filter(|_| kept > 0) {
        surplus.retain(|id| !salvage.snapshots.contains(&id.at));
    }
    if kept > 0 && !surplus.is_empty() && repair::read_damage_count(cx).await?.is_some() {
        // The later snapshots have copied the damage. The oldest may have the last sound copy of those rows.
        surplus.remove(0);
    }
    Ok(surplus)
}

/// Removes the rows of a snapshot that is not on disk. The hold of a daily one ends by its own rules.
async fn forget_snapshot(cx: &Cx, id: SnapshotId) -> Result<(), PeerError> {
    edit_own(cx, |own| own.retain(|own| to_id(own) != id)).await?;
    if id.is_daily { Ok(()) } else { hold::release(cx, id.at).await }
}

fn to_id(own: &OwnSnapshot) -> SnapshotId {
    SnapshotId { at: own.at, is_daily: own.is_daily }
}

/// The snapshots that this database has made, oldest first, and the value of their row.
async fn load_own(cx: &Cx) -> Result<(Vec<OwnSnapshot>, Option<Vec<u8>>), PeerError> {
    let value = meta::OWN_SNAPSHOTS.read_encoded(cx).await?;
    let own = match &value {
        // With a damaged row, all snapshots stay.
        Some(value) => meta::OWN_SNAPSHOTS.decode(value).unwrap_or_default(),
        // Releases before 0.4.0 have recorded only the holds.
        None => {
            let times = hold::list_rotated(cx).await?.into_iter();
            times
                .map(|at| OwnSnapshot { at, is_daily: false, is_complete: true, state: None })
                .collect()
        }
    };
    Ok((own, value))
}

/// The job and the calls of operators may change the list at the same time.
async fn edit_own(cx: &Cx, change: impl Fn(&mut Vec<OwnSnapshot>)) -> Result<(), PeerError> {
    loop {
        let (mut own, before) = load_own(cx).await?;
        change(&mut own);
        let ops = vec![meta::OWN_SNAPSHOTS.set_op(&own)];
        if commit_if(cx, ops, meta::OWN_SNAPSHOTS.guard_encoded(before)).await? {
            return Ok(());
        }
    }
}
