//! Finds the daily snapshots that the node cannot read, as after the replacement of a disk.
//!
//! The trash skips the rows that the newest snapshot has. Without that file, no old object could
//! come back. So the trash then keeps all rows, the status withdraws its promise, and a new
//! snapshot is due at once.
//!
//! The findings stay in memory, because a missing disk may return with its snapshots.

use std::time::Duration;

use mews_base::{date, time::Timestamp};
use mews_cluster::{
    effect::{PeerError, SnapshotCommand, SnapshotId},
    flow::{Either, either},
    node::control,
    task::{Cx, Reason},
};
use mews_store::{Read, Table, block::status::DiskState, snapshots::EPOCH_KEY};

use super::{SnapshotKind, own, take};
use crate::{
    Job,
    gc::blocks::{
        DAY,
        hold::{self, StoredHold},
    },
    report::note,
};

/// Longer than a disk takes to spin up.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// After this many losses among the snapshots of the last day, the node takes no further
/// replacement. Otherwise each restart would write another copy to a disk that keeps nothing.
const RECENT_LOSSES_MAX: usize = 3;

/// The files are checked after a start, and when any of this changes. A regular check would wake
/// sleeping disks.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Occasion {
    dir_changes: u64,
    /// Whether each disk is faulty.
    disk_faults: Vec<bool>,
    /// An undo wakes the disks anyway.
    is_undo_running: bool,
}

#[derive(Clone, Debug, Default)]
struct LastCheck {
    /// `None` after a start.
    occasion: Option<Occasion>,
    findings: Findings,
}

/// Snapshots, by the times in their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Findings {
    missing: Vec<Timestamp>,
    /// The newest snapshot, if its file is there but does not open.
    damaged: Option<Timestamp>,
}

impl LastCheck {
    fn has_faulty_disk(&self) -> bool {
        self.occasion.as_ref().is_some_and(|occasion| occasion.disk_faults.contains(&true))
    }
}

/// The occasion on which a replacement has failed while a disk was faulty.
#[derive(Clone, Debug, Default)]
struct AbandonedReplacement(Option<Occasion>);

async fn recall_check(cx: &Cx) -> LastCheck {
    cx.ask(control::Recall::<LastCheck>::default()).await
}

/// The times in the names of the daily snapshots that the last check could not read.
pub(crate) async fn list_unreadable(cx: &Cx) -> Vec<Timestamp> {
    let Findings { missing, damaged } = recall_check(cx).await.findings;
    missing.into_iter().chain(damaged).collect()
}

/// Whether the last check could not open this snapshot although all disks work, and a second read
/// fails too.
pub(super) async fn is_damaged(cx: &Cx, id: SnapshotId) -> bool {
    let check = recall_check(cx).await;
    let is_suspect =
        id.is_daily && check.findings.damaged == Some(id.at) && !check.has_faulty_disk();
    // The verdict is final, and the first error may have been a hiccup of USB or NFS.
    is_suspect && fails_to_open(cx, id).await
}

/// Checks the files of the daily snapshots, if there is a new occasion. The job `watch` calls this,
/// because the trash relies on the newest snapshot from the start, and the job `snapshot` begins
/// only a minute later.
pub(crate) async fn check_files(cx: &Cx) -> Result<(), PeerError> {
    let states = cx.ask(control::ListDiskStates).await;
    let occasion = Some(Occasion {
        dir_changes: cx.view().dir_changes,
        disk_faults: states.iter().map(|state| state.is_faulty()).collect(),
        is_undo_running: cx.ask(control::MeasureShortage).await.is_undo_running,
    });
    let last = recall_check(cx).await;
    // A hung disk would block the check, and a new snapshot too.
    if last.occasion == occasion || states.contains(&DiskState::Hung) {
        return Ok(());
    }
    let timeout = cx.sleep(CHECK_TIMEOUT, Reason("the disks of the snapshots"));
    let findings = match either(examine_files(cx), timeout).await {
        Either::Left(found) => found?,
        Either::Right(()) => {
            note!("cannot check the daily snapshots: a disk does not answer");
            last.findings.clone()
        }
    };
    let has_changed = findings != last.findings;
    cx.ask(control::Remember(LastCheck { occasion, findings })).await;
    if has_changed {
        for job in [Job::Trash, Job::Watch, Job::Snapshot] {
            cx.ask(control::StartJob(job)).await;
        }
    }
    Ok(())
}

/// Looks for each snapshot, and opens the newest.
async fn examine_files(cx: &Cx) -> Result<Findings, PeerError> {
    let mut findings = Findings::default();
    let mut own = own::list_own(cx, SnapshotKind::Daily).await?;
    own.retain(|own| own.is_complete);
    let Some(newest) = own.last().map(own::to_id) else { return Ok(findings) };
    let on_disk = cx.snapshot(SnapshotCommand::List { is_daily: true }).await?.ids;
    for id in own.iter().map(own::to_id).filter(|id| !on_disk.contains(id)) {
        note!("the daily snapshot of {} is on no writable disk", date::to_iso8601(id.at));
        findings.missing.push(id.at);
    }
    if on_disk.contains(&newest) && fails_to_open(cx, newest).await {
        findings.damaged = Some(newest.at);
    }
    Ok(findings)
}

/// Reads one row, in the way that an undo does.
async fn fails_to_open(cx: &Cx, id: SnapshotId) -> bool {
    let read = Read::Get(vec![(Table::Meta, EPOCH_KEY.to_vec())]);
    match cx.read_snapshot(cx.view().node, id, read).await {
        // A lack of memory or of file descriptors says nothing about the file.
        Ok(_) | Err(PeerError::Busy) => false,
        Err(error) => {
            note!("cannot read the daily snapshot of {}: {error}", date::to_iso8601(id.at));
            true
        }
    }
}

/// Takes a daily snapshot early if the newest one, named `newest`, is unreadable.
///
/// It never makes room, because an undo now depends on the older snapshots and their blocks.
pub(super) async fn replace_if_unreadable(cx: &Cx, newest: Timestamp) -> Result<(), PeerError> {
    let check = recall_check(cx).await;
    let unreadable = list_unreadable(cx).await;
    if !unreadable.contains(&newest) {
        return Ok(());
    }
    let AbandonedReplacement(abandoned) =
        cx.ask(control::Recall::<AbandonedReplacement>::default()).await;
    if abandoned == check.occasion
        || count_recent_losses(cx, &unreadable).await? >= RECENT_LOSSES_MAX
    {
        return Ok(());
    }
    match take::take_and_rotate(cx, SnapshotKind::Daily).await {
        Ok(_) => Ok(()),
        // The status reports the disk already, and its repair is a new occasion.
        Err(error) if check.has_faulty_disk() => {
            note!("cannot replace the unreadable daily snapshot: {error}");
            cx.ask(control::Remember(AbandonedReplacement(check.occasion))).await;
            Ok(())
        }
        Err(error) => Err(error),
    }
}

/// The number of times that snapshots of the last day were lost. Snapshots that were lost together
/// should count once, but no row says which those are.
///
/// Counting the lost snapshots comes close, because the schedule takes only one each day, and each
/// loss adds one replacement. Undos take further snapshots, so theirs are left out.
async fn count_recent_losses(cx: &Cx, unreadable: &[Timestamp]) -> Result<usize, PeerError> {
    let now = cx.own_time().date();
    let holds = hold::list_daily_holds(cx).await?;
    let recent = holds.iter().filter(|hold| hold.at.after(DAY).is_pending(now, DAY));
    let lost = recent.filter(|hold| find_gap_end(hold, unreadable, now).is_some());
    Ok(lost.filter(|hold| !hold.is_for_undo()).count())
}

/// The time up to which an undo may miss deletions, because the snapshot of this hold is gone or
/// unreadable.
pub(super) fn find_gap_end(
    hold: &StoredHold,
    unreadable: &[Timestamp],
    now: Timestamp,
) -> Option<Timestamp> {
    let daily = hold.daily();
    if unreadable.contains(&hold.at) {
        daily.removed_until.max(daily.replaced_at.or(Some(now)))
    } else {
        daily.removed_until
    }
}
