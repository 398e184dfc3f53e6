//! Decides when the hold of a daily snapshot ends.
//!
//! A hold lasts until four days (the setting, less a day) after the next snapshot. So the newest
//! snapshot always holds its blocks, however late the next one is. A tight disk deletes single
//! blocks, in the module `parked`.
//!
//! A hold is *extended* once it has outlasted the duration of the holds that never yield. Only such
//! a hold ends for room, except when a pause leaves no other way to end a refusal of writes.

use std::time::Duration;

use mews_base::{date::to_iso8601, time::Timestamp};
use mews_cluster::{
    effect::PeerError,
    node::control,
    task::Cx,
    view::{AgreedTime, CorrectedTime},
};
use mews_domain::clock::{ClockState, TrustedTime, assess_clock};
use mews_store::{snapshots::HoldRow, table::key};

use super::{
    DAY,
    hold::{StoredHold, edit_daily, edit_hold, list_daily_holds, remove_daily},
};
use crate::{Job, gc::pause::Boundary, report::note};

/// The facts that decide whether the hold of a daily snapshot has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HoldFacts {
    /// A later daily snapshot is complete.
    pub is_replaced: bool,
    /// When a review has first seen the later snapshot.
    pub replaced_at: Option<Timestamp>,
    /// When the hold has begun, or was last renewed.
    pub since: Timestamp,
    /// The setting `metadata-snapshot-hold`.
    pub duration: Duration,
    pub clock: ClockState,
    pub corrected_time: CorrectedTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HoldVerdict {
    Lasts,
    /// The hold lasts, and the present time must be stored as the time of its replacement.
    NeedsDate,
    Ended,
}

pub(crate) fn judge_hold(facts: HoldFacts) -> HoldVerdict {
    // A clock that is behind must not date the replacement: the hold would end as soon as the clock
    // is corrected.
    if !facts.is_replaced || matches!(facts.clock, ClockState::Behind(_)) {
        return HoldVerdict::Lasts;
    }
    let Some(replaced_at) = facts.replaced_at else { return HoldVerdict::NeedsDate };
    if facts.corrected_time.is_misdated(replaced_at) {
        // The stored date is from a clock that was ahead. Replace it, or the hold would last until
        // that date.
        return HoldVerdict::NeedsDate;
    }
    let end_after_replacement = replaced_at.after(facts.duration.saturating_sub(DAY));
    // A snapshot that was replaced within a day, as by an undo, still holds for the whole duration.
    let end_after_start = facts.since.min(replaced_at).after(facts.duration);
    let end = end_after_replacement.max(end_after_start);
    let agreed = facts.clock.trusted_time().and_then(TrustedTime::agreed);
    if agreed.is_some_and(|now| now.has_reached(end)) {
        HoldVerdict::Ended
    } else {
        HoldVerdict::Lasts
    }
}

/// Whether a hold that never yields has lasted for its `duration`. Without an agreed time, no hold
/// ends.
pub(crate) fn has_firm_hold_ended(
    hold: &HoldRow,
    duration: Duration,
    now: Option<AgreedTime>,
) -> bool {
    now.is_some_and(|now| now.has_reached(hold.since.after(duration)))
}

/// The number of extended holds at the front of these daily holds.
pub(crate) async fn count_extended(cx: &Cx, holds: &[StoredHold]) -> Result<usize, PeerError> {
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
        };
        judge_hold(facts) == HoldVerdict::Ended && !hold.needs_adoption()
    };
    Ok(holds.iter().take_while(is_extended).count())
}

/// The number of spared holds, which are at the front of these daily holds.
pub(crate) fn count_spared(holds: &[StoredHold], boundary: Option<Boundary>) -> usize {
    holds.iter().take_while(|hold| boundary.is_some_and(|it| it.spares_hold(&hold.row))).count()
}

/// Ends the oldest hold that is not spared, so that the job `snapshot` removes its file. The hold
/// must be extended. With `is_urgent`, it is enough that a later snapshot has replaced the hold's
/// own. Returns whether a hold has ended.
pub(super) async fn end_hold_for_room(
    cx: &Cx,
    boundary: Option<Boundary>,
    is_urgent: bool,
) -> Result<bool, PeerError> {
    let holds = list_daily_holds(cx).await?;
    let holds = &holds[count_spared(&holds, boundary)..];
    let [oldest, next, ..] = holds else { return Ok(false) };
    let may_end = is_urgent && oldest.daily().replaced_at.is_some();
    if !may_end && count_extended(cx, holds).await? == 0 {
        return Ok(false);
    }
    note!("giving up the daily snapshot of {}: a disk is nearly full", to_iso8601(oldest.at));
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

/// Lets the hold of the next daily snapshot, named `next_at`, keep the blocks of `hold`, and
/// records there that the snapshot of `hold` is gone. A repetition changes nothing.
pub(crate) async fn pass_blocks_on(
    cx: &Cx,
    hold: &StoredHold,
    next_at: Timestamp,
) -> Result<(), PeerError> {
    edit_hold(cx, key::daily_snapshot(next_at), |next| {
        let daily = next.daily.get_or_insert_default();
        if hold.row.first_epoch < next.first_epoch {
            next.first_epoch = hold.row.first_epoch;
            daily.bytes = daily.bytes.saturating_add(hold.daily().bytes);
        }
        daily.shortened_until = daily.shortened_until.max(hold.daily().shortened_until);
        daily.removed_until = daily.removed_until.max(hold.daily().replaced_at);
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::times;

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
            clock: ClockState::Trusted(times::trusted(day(number))),
            corrected_time: times::corrected(day(number)),
        };
        let without_majority = ClockState::Trusted(TrustedTime::assume(day(7), None));
        let behind = ClockState::Behind(day(7));
        for (facts, verdict) in [
            (on_day(6), HoldVerdict::Lasts),
            (on_day(7), HoldVerdict::Ended),
            (HoldFacts { is_replaced: false, ..on_day(7) }, HoldVerdict::Lasts),
            (HoldFacts { since: day(5), ..on_day(7) }, HoldVerdict::Lasts),
            (HoldFacts { since: day(400), ..on_day(8) }, HoldVerdict::Ended),
            (HoldFacts { clock: without_majority, ..on_day(7) }, HoldVerdict::Lasts),
            (HoldFacts { clock: ClockState::Ahead(day(0)), ..on_day(7) }, HoldVerdict::Lasts),
            (HoldFacts { replaced_at: None, ..on_day(7) }, HoldVerdict::NeedsDate),
            (HoldFacts { replaced_at: None, clock: behind, ..on_day(7) }, HoldVerdict::Lasts),
            (on_day(4), HoldVerdict::NeedsDate),
        ] {
            assert_eq!(judge_hold(facts), verdict, "{facts:?}");
        }
    }
}
