//! Decides when the hold of a daily snapshot ends, and how far back the status promises an undo.
//!
//! A hold lasts until four days (the setting, less a day) after the next snapshot. So the newest snapshot always holds its
//! blocks, however late the next one is. A tight disk deletes single blocks, in the module `parked`.
//!
//! A hold is *extended* once it has outlasted the duration of the holds that never yield. Only such a hold ends for room.
//!
//! **Invariant:** the status stops offering a snapshot before its hold expires. So the job `watch` first reports the summary
//! of a [`HoldReview`], and then removes the rows of the ended holds. After a crash in between, the review is repeated.

use std::time::Duration;

use mews_base::{date::to_iso8601, time::Timestamp};
use mews_cluster::{
    effect::PeerError,
    node::{control, gossip::HoldSummary},
    task::Cx,
};
use mews_store::snapshots::{DailyHold, OwnSnapshot};

use super::{
    DAY, SnapshotKind,
    entries::has_waiting_blocks,
    hold::{StoredHold, edit_daily, list_daily_holds, remove_daily},
    own::list_own,
    trashed::{TrashLedger, is_metadata_disk_full, read_evicted_until},
    unreadable::list_unreadable,
    wants_daily_holds,
};
use crate::{
    Job, trash,
    watch::{ClockState, assess_clock},
};

/// The status rounds the moving start of the trash's window to this, because each change causes gossip.
const WINDOW_STEP_MILLIS: u64 = 3_600_000;

/// The facts that decide whether the hold of a daily snapshot has ended.
#[derive(Clone, Copy, Debug)]
struct HoldFacts {
    /// A later daily snapshot is complete.
    is_replaced: bool,
    /// When a review has first seen the later snapshot.
    replaced_at: Option<Timestamp>,
    /// When the hold has begun, or was last renewed.
    since: Timestamp,
    /// The setting `metadata-snapshot-hold`.
    duration: Duration,
    clock: ClockState,
    /// The present time, corrected if this node's clock is behind.
    corrected_time: Timestamp,
    /// The time that the clocks of a majority have reached, if enough nodes are up.
    agreed_time: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HoldVerdict {
    Lasts,
    /// The hold lasts, and the present time must be stored as the time of its replacement.
    NeedsDate,
    Ended,
}

fn judge_hold(facts: HoldFacts) -> HoldVerdict {
    // A clock that is behind must not date the replacement: the hold would end as soon as the clock is corrected.
    if !facts.is_replaced || matches!(facts.clock, ClockState::Behind(_)) {
        return HoldVerdict::Lasts;
    }
    let Some(replaced_at) = facts.replaced_at else { return HoldVerdict::NeedsDate };
    if replaced_at.is_ahead_of(facts.corrected_time) {
        // The stored date is from a clock that was ahead.
        return HoldVerdict::NeedsDate;
    }
    let end_after_replacement = replaced_at.after(facts.duration.saturating_sub(DAY));
    // A snapshot that was replaced within a day, as by an undo, still holds for the whole duration.
    let end_after_start = facts.since.min(replaced_at).after(facts.duration);
    let end = end_after_replacement.max(end_after_start);
    let is_over = facts.agreed_time.is_some_and(|agreed| end <= agreed);
    if is_over && facts.clock == ClockState::Trusted {
        HoldVerdict::Ended
    } else {
        HoldVerdict::Lasts
    }
}

/// The number of extended holds at the front of these daily holds.
pub(super) async fn count_extended(cx: &Cx, holds: &[StoredHold]) -> Result<usize, PeerError> {
    let view = cx.view();
    let clock = assess_clock(cx).await?;
    let is_extended = |hold: &&StoredHold| {
        let facts = HoldFacts {
            is_replaced: hold.daily().replaced_at.is_some(),
            replaced_at: hold.daily().replaced_at,
            since: hold.row.since,
            duration: view.config.tuning.firm_hold(),
            clock,
            corrected_time: view.corrected_time(cx.now()),
            agreed_time: view.agreed_time(cx.now()),
        };
        judge_hold(facts) == HoldVerdict::Ended && !hold.needs_adoption()
    };
    Ok(holds.iter().take_while(is_extended).count())
}

/// Ends the oldest hold if it is extended, so that the job `snapshot` removes its file. Returns whether a hold has ended.
pub(super) async fn end_extended_hold(cx: &Cx) -> Result<bool, PeerError> {
    let holds = list_daily_holds(cx).await?;
    let [oldest, next, ..] = &holds[..] else { return Ok(false) };
    if count_extended(cx, &holds).await? == 0 {
        return Ok(false);
    }
    log::warn!("giving up the daily snapshot of {}: a disk is nearly full", to_iso8601(oldest.at));
    let until = oldest.daily().shortened_until.max(Some(next.at));
    edit_daily(cx, next.at, |daily| {
        daily.shortened_until = daily.shortened_until.max(until);
        daily.removed_until = daily.removed_until.max(oldest.daily().replaced_at);
    })
    .await?;
    remove_daily(cx, oldest.at).await?;
    cx.ask(control::StartJob(Job::Snapshot)).detach();
    Ok(true)
}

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

/// The summary of these holds, which are oldest first. `layout_version` is the version of the newest layout.
fn summarize_holds(holds: &[LastingHold], layout_version: u64, now: Timestamp) -> HoldSummary {
    let mut summary = HoldSummary::default();
    let mut shortened_until = None;
    for hold in holds {
        summary.bytes = summary.bytes.saturating_add(hold.daily.bytes);
        shortened_until = shortened_until.max(hold.daily.shortened_until);
        if hold.is_lost {
            // The earlier snapshots lack the objects that were new in this one.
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
        // A time in the future is from a clock that was ahead.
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
            // Only such a row says where release 0.5.0 has queued its blocks. A later review removes the converted row.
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
pub(crate) async fn review_holds(cx: &Cx) -> Result<HoldReview, PeerError> {
    let view = cx.view();
    let holds = list_daily_holds(cx).await?;
    if !wants_daily_holds(view.config.tuning) {
        return Ok(HoldReview { summary: HoldSummary::default(), withdrawn: holds });
    }
    let own = list_own(cx, SnapshotKind::Daily).await?;
    let newest_complete = holds.iter().rposition(|hold| is_complete(&own, hold.at)).unwrap_or(0);
    // The view does not know of a jump of the clock in the first run after a start.
    let clock = assess_clock(cx).await?;
    let now = cx.now();
    let corrected_time = view.corrected_time(now);
    let unreadable = list_unreadable(cx).await;
    let mut lasting = Vec::new();
    let mut withdrawn = Vec::new();
    for (index, hold) in holds.into_iter().enumerate() {
        let verdict = judge_hold(HoldFacts {
            is_replaced: index < newest_complete,
            replaced_at: hold.daily().replaced_at,
            since: hold.row.since,
            duration: view.config.tuning.snapshot_hold,
            clock,
            corrected_time,
            agreed_time: view.agreed_time(now),
        });
        let mut daily = hold.daily();
        match verdict {
            HoldVerdict::Lasts => {}
            HoldVerdict::NeedsDate => {
                edit_daily(cx, hold.at, |daily| daily.replaced_at = Some(corrected_time)).await?;
                daily.replaced_at = Some(corrected_time);
            }
            HoldVerdict::Ended => {
                withdrawn.push(hold);
                continue;
            }
        }
        let has_file = is_complete(&own, hold.at);
        let is_gone = !has_file && daily.removed_until.is_some();
        let is_lost = is_gone || unreadable.contains(&hold.at);
        lasting.push(LastingHold { at: hold.at, daily, has_file, is_lost });
    }
    let mut summary = summarize_holds(&lasting, view.ring.version(), corrected_time);
    add_trash(cx, &mut summary, corrected_time).await?;
    for lost in lasting.iter().filter(|hold| hold.is_lost) {
        // The trash has skipped the rows of the lost snapshot, so its promise begins with the next snapshot.
        summary.trash_since = match (summary.trash_since, lost.daily.replaced_at) {
            (Some(since), Some(replaced_at)) => Some(since.max(replaced_at.min(corrected_time))),
            (None, _) | (_, None) => None,
        };
    }
    if cx.ask(control::MeasureShortage).await.bytes > 0 {
        summary.is_yielding = true;
        if !has_waiting_blocks(cx).await? {
            // The disk is tight without any held block, so the blocks of the next deletion would yield at once.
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
    if is_metadata_disk_full(cx).await? {
        return Ok(());
    }
    let Some(complete_since) = rows.complete_since else { return Ok(()) };
    let expired_until = Timestamp(now.before(window).0.next_multiple_of(WINDOW_STEP_MILLIS));
    let evicted_until = read_evicted_until(cx).await?.max(rows.evicted_until).unwrap_or_default();
    summary.trash_since = Some(complete_since.max(expired_until).max(evicted_until).min(now));
    Ok(())
}

fn is_complete(own: &[OwnSnapshot], at: Timestamp) -> bool {
    own.iter().any(|own| own.at == at && own.is_complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: u32) -> Timestamp {
        Timestamp(1_700_000_000_000).after(DAY * number)
    }

    #[test]
    fn hold_of_three_days_ends_two_days_after_its_replacement_by_a_trusted_clock() {
        let on_day = |number| HoldFacts {
            is_replaced: true,
            replaced_at: Some(day(5)),
            since: day(0),
            duration: 3 * DAY,
            clock: ClockState::Trusted,
            corrected_time: day(number),
            agreed_time: Some(day(number)),
        };
        let behind = ClockState::Behind(day(7));
        for (facts, verdict) in [
            (on_day(6), HoldVerdict::Lasts),
            (on_day(7), HoldVerdict::Ended),
            (HoldFacts { is_replaced: false, ..on_day(7) }, HoldVerdict::Lasts),
            (HoldFacts { since: day(5), ..on_day(7) }, HoldVerdict::Lasts),
            (HoldFacts { since: day(400), ..on_day(8) }, HoldVerdict::Ended),
            (HoldFacts { agreed_time: None, ..on_day(7) }, HoldVerdict::Lasts),
            (HoldFacts { clock: ClockState::Ahead, ..on_day(7) }, HoldVerdict::Lasts),
            (HoldFacts { replaced_at: None, ..on_day(7) }, HoldVerdict::NeedsDate),
            (HoldFacts { replaced_at: None, clock: behind, ..on_day(7) }, HoldVerdict::Lasts),
            (on_day(4), HoldVerdict::NeedsDate),
        ] {
            assert_eq!(judge_hold(facts), verdict, "{facts:?}");
        }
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
