//! Ends the holds of daily snapshots, and decides how far back the status promises an undo.
//!
//! **Invariant:** the status stops offering a snapshot before its hold expires. So the job `watch`
//! first reports the summary of a [`HoldReview`], and then removes the rows of the ended holds.
//! After a crash in between, the review is repeated.
use mews_base::time::Timestamp;
use mews_cluster::{
    effect::PeerError,
    node::{control, gossip::HoldSummary},
    task::Cx,
};
use mews_domain::clock::assess_clock;
use mews_store::snapshots::{DailyHold, OwnSnapshot};

use crate::{
    Job,
    gc::blocks::{
        entries::has_waiting_blocks,
        expiry::{HoldFacts, HoldVerdict, count_spared, judge_hold, pass_blocks_on},
        hold::{StoredHold, edit_daily, list_daily_holds, remove_daily},
        trashed::{TrashLedger, is_metadata_disk_full, read_evicted_until},
    },
    gc::pause::{OwnFindings, PauseReview, review_pause},
    snapshot::{SnapshotKind, own::list_own, unreadable::list_unreadable, wants_daily_holds},
    trash,
};

/// The status rounds the moving start of the trash's window to this, because each change causes
/// gossip.
const WINDOW_STEP_MILLIS: u64 = 3_600_000;

/// During a pause, at most this many daily snapshots stay after the boundary, unless more are
/// within the undo period. A pause can last for ever, and each further snapshot slows an undo,
/// which reads all of them for each page.
const LATER_SNAPSHOTS_MAX: usize = 14;

/// A hold that lasts, as the status sees it.
#[derive(Clone, Copy, Debug)]
struct LastingHold {
    /// The time in the name of its snapshot.
    at: Timestamp,
    daily: DailyHold,
    /// The snapshot is complete, and was not removed for room.
    has_file: bool,
    /// The snapshot was complete, but is gone or unreadable.
    is_lost: bool,
}

/// The summary of these holds, which are oldest first. `layout_version` is the version of the
/// newest layout.
fn summarize_holds(holds: &[LastingHold], layout_version: u64, now: Timestamp) -> HoldSummary {
    let mut summary = HoldSummary::default();
    let mut shortened_until = None;
    for hold in holds {
        summary.bytes = summary.bytes.saturating_add(hold.daily.bytes);
        shortened_until = shortened_until.max(hold.daily.shortened_until);
        if hold.is_lost || hold.daily.removed_until.is_some() {
            // This snapshot or the one before it is gone, and the earlier ones lack the objects
            // that were new in it.
            summary.since = None;
        }
        if hold.is_lost || !hold.has_file {
            continue;
        }
        summary.offered.push(hold.at);
        // A snapshot from an earlier layout may lack partitions that the node has now.
        if hold.daily.has_all_partitions || hold.daily.layout_version == layout_version {
            summary.since = Some(summary.since.map_or(hold.at, |since| since.min(hold.at)));
        }
    }
    if let Some(shortened_until) = shortened_until {
        summary.is_yielding = true;
        // A time in the future is from a clock that was ahead, so it counts as now.
        summary.since = summary.since.map(|since| since.max(shortened_until.min(now)));
    }
    summary
}

/// The summary of the holds that last, and the holds that end once the status has that summary.
#[derive(Default)]
pub(crate) struct HoldReview {
    pub(crate) summary: HoldSummary,
    withdrawn: Vec<StoredHold>,
}

impl HoldReview {
    /// Removes the rows of the ended holds. Call after the report of the summary.
    pub(crate) async fn end_withdrawn(self, cx: &Cx) -> Result<(), PeerError> {
        for hold in &self.withdrawn {
            // Keep a row that is not converted yet, because only it says where its blocks are
            // queued. A review after the conversion removes it.
            if hold.needs_adoption() {
                continue;
            }
            remove_daily(cx, hold.at).await?;
            // The job `snapshot` removes the file.
            cx.ask(control::StartJob(Job::Snapshot)).detach();
        }
        Ok(())
    }
}

/// Decides which daily holds have ended, and summarizes the others.
pub(crate) async fn review_holds(
    cx: &Cx,
    findings: OwnFindings<'_>,
) -> Result<HoldReview, PeerError> {
    let view = cx.view();
    let holds = list_daily_holds(cx).await?;
    if !wants_daily_holds(view.config.tuning) {
        return Ok(HoldReview { summary: HoldSummary::default(), withdrawn: holds });
    }
    let own = list_own(cx, SnapshotKind::Daily).await?;
    let newest_complete = holds.iter().rposition(|hold| is_complete(&own, hold.at)).unwrap_or(0);
    // Read the stored time, because the view does not know of a jump of the clock in the first run
    // after a start.
    let clock = assess_clock(cx).await?;
    let PauseReview { stopped_at, pause, boundary } = review_pause(cx, clock, findings).await?;
    let first_later = count_spared(&holds, boundary);
    let has_surplus = boundary.is_some() && holds.len() - first_later > LATER_SNAPSHOTS_MAX;
    let corrected_time = view.corrected_time(cx.now());
    let now = corrected_time.date();
    let unreadable = list_unreadable(cx).await;
    let mut lasting = Vec::new();
    let mut withdrawn = Vec::new();
    for (index, hold) in holds.iter().enumerate() {
        let verdict = judge_hold(HoldFacts {
            is_replaced: index < newest_complete,
            replaced_at: hold.daily().replaced_at,
            since: hold.row.since,
            duration: view.config.tuning.snapshot_hold,
            clock,
            corrected_time,
        });
        let mut daily = hold.daily();
        match verdict {
            HoldVerdict::Lasts => {}
            HoldVerdict::NeedsDate => {
                edit_daily(cx, hold.at, |daily| daily.replaced_at = Some(now)).await?;
                daily.replaced_at = Some(now);
            }
            HoldVerdict::Ended if has_surplus && index == first_later => {
                pass_blocks_on(cx, hold, holds[index + 1].at).await?;
                withdrawn.push(hold.clone());
                // `holds` was read before `pass_blocks_on` recorded the gap in the next hold. This
                // entry puts the gap into the summary all the same.
                lasting.push(LastingHold { at: hold.at, daily, has_file: false, is_lost: true });
                continue;
            }
            // No hold ends while expiry is stopped. `judge_hold` does not check that, because its
            // verdict also chooses the holds that end for a tight disk, even in a pause.
            HoldVerdict::Ended if stopped_at.is_some() => {}
            HoldVerdict::Ended => {
                withdrawn.push(hold.clone());
                continue;
            }
        }
        let has_file = is_complete(&own, hold.at);
        let is_gone = !has_file && daily.removed_until.is_some();
        let is_lost = is_gone || unreadable.contains(&hold.at);
        lasting.push(LastingHold { at: hold.at, daily, has_file, is_lost });
    }
    let mut summary = summarize_holds(&lasting, view.ring.version(), now);
    summary.stopped_at = stopped_at;
    summary.pause = pause;
    add_trash(cx, &mut summary, now).await?;
    for hold in &lasting {
        // The trash has no copy of the rows that a daily snapshot had. If that snapshot is gone,
        // the trash is therefore complete only from the next snapshot on.
        let gap_end = if hold.is_lost { hold.daily.replaced_at } else { hold.daily.removed_until };
        summary.trash_since = match gap_end {
            Some(end) => summary.trash_since.map(|since| since.max(end.min(now))),
            None => summary.trash_since.filter(|_| !hold.is_lost),
        };
    }
    if cx.ask(control::MeasureShortage).await.bytes > 0 {
        summary.is_yielding = true;
        if !has_waiting_blocks(cx, boundary).await? {
            // The disk is tight without any held block, so the blocks of the next deletion would
            // yield at once.
            summary.since = None;
            summary.trash_since = None;
        }
    }
    Ok(HoldReview { summary, withdrawn })
}

/// Adds the size and the reach of the trash.
async fn add_trash(cx: &Cx, summary: &mut HoldSummary, now: Timestamp) -> Result<(), PeerError> {
    let Some(window) = cx.view().config.tuning.trash_lifetime() else { return Ok(()) };
    let rows = trash::read_summary(cx).await?;
    let block_bytes = TrashLedger::load(cx).await?.count_bytes();
    summary.bytes = summary.bytes.saturating_add(block_bytes);
    summary.trash_bytes = rows.bytes.saturating_add(block_bytes);
    let evicted_until = read_evicted_until(cx).await?.max(rows.evicted_until).unwrap_or_default();
    let stopped_at = summary.stopped_at.filter(|at| *at != Timestamp(0));
    let horizon = stopped_at.map_or(now, |at| at.min(now)).before(window);
    summary.has_dropped_early = evicted_until > horizon;
    if is_metadata_disk_full(cx).await? {
        return Ok(());
    }
    let Some(complete_since) = rows.complete_since else { return Ok(()) };
    let expired_until = Timestamp(horizon.0.next_multiple_of(WINDOW_STEP_MILLIS));
    summary.trash_since = Some(complete_since.max(expired_until).max(evicted_until).min(now));
    Ok(())
}

fn is_complete(own: &[OwnSnapshot], at: Timestamp) -> bool {
    own.iter().any(|own| own.at == at && own.is_complete)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gc::blocks::DAY;

    fn day(number: u32) -> Timestamp {
        Timestamp(1_700_000_000_000).after(DAY * number)
    }

    #[test]
    fn summary_promises_only_deletions_whose_rows_and_blocks_are_there() {
        let daily = DailyHold { layout_version: 2, ..DailyHold::default() };
        let oldest = LastingHold { at: day(1), daily, has_file: true, is_lost: false };
        let newest = LastingHold { at: day(3), ..oldest };
        let with = |daily| LastingHold { daily, ..oldest };
        let shortened = |number| with(DailyHold { shortened_until: Some(day(number)), ..daily });
        let old_layout = DailyHold { layout_version: 1, ..daily };
        for (hold, since, is_yielding) in [
            (oldest, 1, false),
            (LastingHold { has_file: false, ..oldest }, 3, false),
            (with(old_layout), 3, false),
            (with(DailyHold { has_all_partitions: true, ..old_layout }), 1, false),
            (shortened(2), 2, true),
            (shortened(400), 4, true),
        ] {
            let summary = summarize_holds(&[hold, newest], 2, day(4));
            let expected = (Some(day(since)), is_yielding);
            assert_eq!((summary.since, summary.is_yielding), expected, "{hold:?}");
        }
    }
}
