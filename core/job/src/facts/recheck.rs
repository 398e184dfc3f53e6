//! Repeats the repairs `references` and `objects` on all nodes, an hour after a recovery of lost
//! rows or a hand-over after a loss. This *check* finds data that was dropped although an object
//! still needs it (a *wrong drop*), and reports it while its block files still exist.
//!
//! Each sync adopts the latest recovery time that its peers know, so a node that was down runs the
//! check too.

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::meta::{MetaRow, MetaRows};
use mews_store::{
    Op,
    table::names::{MetaKey, MetaPrefix},
};

use super::{
    references::{AT_ONCE, DUE_ROW, request_restoration_op},
    repairs::Repair,
};
use crate::rows::commit_local;

/// Long enough for a drop to spread by anti-entropy, and for its cleanup to run.
const RECHECK_DELAY: Duration = Duration::from_hours(1);

/// A check that has not ended this long after the recovery is late, and pauses expiry. This is well
/// within the day for which a long recovery pauses expiry, so the two pauses leave no gap.
const RECHECK_DEADLINE: Duration = Duration::from_hours(12);

/// The time of the latest recovery, or hand-over after a loss, on any node.
pub(crate) const LAST_RECOVERY_ROW: MetaRow<Timestamp> = MetaRow::new(MetaKey::LastRecovery);

/// The value of [`LAST_RECOVERY_ROW`] for which this node has requested the repairs.
fn handled_row() -> MetaRow<Timestamp> {
    MetaRows::new(MetaPrefix::Repaired).named("recheck")
}

fn read_time(cx: &Cx) -> Timestamp {
    cx.view().corrected_time(cx.now()).date()
}

/// Makes the node that commits this change, and then its peers, repeat the repairs in an hour.
pub(crate) fn record_recovery_op(cx: &Cx) -> Op {
    LAST_RECOVERY_ROW.set_op(&read_time(cx))
}

/// The change that adopts the latest of the peers' times, if it is news. A time in the future is
/// from a wrong clock, and would hide later recoveries.
pub(crate) async fn follow_peers_op(
    cx: &Cx,
    times: impl Iterator<Item = Timestamp>,
) -> Result<Option<Op>, PeerError> {
    let now = read_time(cx);
    let Some(latest) = times.filter(|time| !time.is_ahead_of(now)).max() else { return Ok(None) };
    let own = LAST_RECOVERY_ROW.read_sound(cx).await?;
    if own.is_some_and(|own| own >= latest && !own.is_ahead_of(now)) {
        return Ok(None);
    }
    Ok(Some(LAST_RECOVERY_ROW.set_op(&latest)))
}

/// The time of the recovery whose check this node must now request, if there is one.
pub(crate) async fn find_due_check(cx: &Cx) -> Result<Option<Timestamp>, PeerError> {
    let Some(last) = LAST_RECOVERY_ROW.read_sound(cx).await? else { return Ok(None) };
    let is_due = !last.after(RECHECK_DELAY).is_pending(read_time(cx), RECHECK_DELAY)
        && handled_row().read_sound(cx).await? != Some(last);
    Ok(is_due.then_some(last))
}

/// Requests the check that follows this recovery. Call only after a review of the pause. Otherwise,
/// a late check could end before any review has seen it, and expiry would not pause for the checks
/// of the other nodes.
pub(crate) async fn request_check(cx: &Cx, recovery: Timestamp) -> Result<(), PeerError> {
    commit_local(cx, vec![request_restoration_op(), handled_row().set_op(&recovery)]).await
}

/// Whether this storage node should long have ended its check, as after an outage that followed the
/// recovery. The files of a wrong drop may then be due for deletion, so the caller pauses expiry.
pub(crate) async fn is_check_late(cx: &Cx) -> Result<bool, PeerError> {
    let view = cx.view();
    let Some(last) = LAST_RECOVERY_ROW.read_sound(cx).await? else { return Ok(false) };
    if read_time(cx) < last.after(RECHECK_DEADLINE)
        || !view.ring.list_storage_nodes().contains(&view.node)
    {
        return Ok(false);
    }
    // Read in the order of the stages, so that no step falls between two reads: the check is not
    // yet requested, is requested, or runs. A cancelled check is in none of them.
    let is_to_begin =
        handled_row().read_sound(cx).await? != Some(last) || DUE_ROW.exists(cx).await?;
    for repair in [Repair::References, Repair::Objects] {
        let is_pending = is_to_begin || repair.progress_row().exists(cx).await?;
        // A new node adopts the time of an old recovery, but has no file from that time. So the
        // check is late only on a node whose last repair ended before the check was due.
        let ended = repair.ended_row().read_sound(cx).await?;
        if is_pending && ended.is_some_and(|ended| ended < last.after(RECHECK_DELAY)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a check has met a wrong drop that no problem reports yet. A dropped reference of listed
/// data can only be restored once its tombstone is collected, which waits for every holder. And
/// unreadable objects are reported only when their pass ends, which may wait for a quorum.
pub(crate) async fn has_open_finding(cx: &Cx) -> Result<bool, PeerError> {
    let awaits_retry = DUE_ROW.read_sound(cx).await?.is_some_and(|due| due != AT_ONCE);
    let pass = Repair::Objects.progress_row().read_sound(cx).await?;
    Ok(awaits_retry || pass.is_some_and(|pass| pass.failed > 0))
}
