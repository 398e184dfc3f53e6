//! Decides whether the newest daily snapshot can stand for today. Such a *renewal* saves a copy of
//! the database on each day without a changed replicated row.
//!
//! **Invariant:** a renewed snapshot is equivalent to a new one. It has the same replicated rows
//! and layout, its file is sound, and its hold begins again. The database's rows are verified too,
//! as a copy would. Any doubt makes a new snapshot.
//!
//! A changed report of a backup is no change, because each run of `mews backup` replaces its
//! report, even if it copies nothing.

use std::time::Duration;

use mews_base::{date, id::Position, time::Timestamp};
use mews_cluster::{
    effect::{PeerError, SnapshotCommand},
    quorum,
    task::Cx,
    view::Pace,
};
use mews_domain::backup;
use mews_store::{
    Read, Table,
    digest::{CompareQuery, FULL_COPY_TABLES, Fingerprint, RowKey, SHARDED_TABLES},
    snapshots::{CopiedState, OwnSnapshot},
    table::key,
};

use super::own::{edit_own, to_id};
use crate::{gc::blocks::hold, report::note};

/// After a longer gap, the snapshot's name may be from a clock that was behind. Exports choose by
/// that name.
const GAP_MAX: Duration = Duration::from_hours(7 * 24);

/// How long the host rests during a copy or a verification, in multiples of the time that it works.
pub(super) fn choose_rest(cx: &Cx) -> u32 {
    match cx.view().config.tuning.pace {
        Pace::Idle => 9,
        Pace::Normal => 1,
        Pace::Fast => 0,
    }
}

/// The present state of the database. `None` during a layout change, and if the fingerprints cannot
/// be read.
pub(super) async fn read_state(cx: &Cx, now: Timestamp) -> Option<CopiedState> {
    let layout_version = hold::create_daily_hold(cx.view()).layout_version;
    if layout_version == 0 {
        return None;
    }
    let tables = SHARDED_TABLES.into_iter().chain(FULL_COPY_TABLES);
    let ranges = tables.map(|table| (table, Position(0), Position(u16::MAX))).collect();
    let all = sum_fingerprints(cx, CompareQuery::Positions(ranges)).await?;
    // If a report changes between the two reads, the state equals no other state, and the next day
    // makes a snapshot.
    let (from, until) = key::prefix_range(backup::REPORTS.key(""));
    let ranges = vec![(from.into(), until.map(RowKey::from))];
    let reports = CompareQuery::Ranges { table: Table::Setting, ranges, rows: None };
    let fingerprint = all.minus(sum_fingerprints(cx, reports).await?);
    Some(CopiedState { fingerprint, layout_version, seen_at: now })
}

async fn sum_fingerprints(cx: &Cx, question: CompareQuery) -> Option<Fingerprint> {
    let answer = quorum::read_local(cx, Read::Compare(question)).await;
    let answer = answer.inspect_err(|error| note!("cannot read the fingerprints: {error}"));
    let each = answer.ok()?.into_compared().into_fingerprints()?;
    Some(each.into_iter().fold(Fingerprint::default(), Fingerprint::plus))
}

/// Renews the newest of these daily snapshots, which are oldest first. Returns false if a new
/// snapshot is needed instead.
pub(super) async fn renew_if_unchanged(cx: &Cx, own: &[OwnSnapshot]) -> Result<bool, PeerError> {
    let now = cx.own_time().date();
    let Some(last) = own.last() else { return Ok(false) };
    let Some(copied) = last.state else { return Ok(false) };
    let is_dated_right = (copied.seen_at..copied.seen_at.after(GAP_MAX)).contains(&now)
        && own.iter().all(|other| other.at <= last.at);
    let renewed = CopiedState { seen_at: now, ..copied };
    if !is_dated_right
        || read_state(cx, now).await != Some(renewed)
        || needs_new_hold(cx, last.at).await?
    {
        return Ok(false);
    }
    let id = to_id(last);
    let date = date::to_iso8601(id.at);
    if let Err(error) = cx.snapshot(SnapshotCommand::Verify { id, rest: choose_rest(cx) }).await {
        note!("replacing the daily snapshot of {date}: {error}");
        return Ok(false);
    }
    let since = cx.view().corrected_time(cx.now()).date();
    hold::edit_hold(cx, key::daily_snapshot(id.at), |hold| hold.since = since).await?;
    edit_own(cx, |own| {
        own.iter_mut().filter(|own| to_id(own) == id).for_each(|own| own.state = Some(renewed));
    })
    .await?;
    log::info!("the metadata has not changed since the daily snapshot of {date}");
    Ok(true)
}

/// Whether the hold of the daily snapshot named `at` differs from the hold that a new snapshot
/// would get.
///
/// A hold differs once it keeps deleted blocks, or has given some up. Only a later snapshot ends
/// such a hold, so a renewal would keep its blocks for ever. With a hold of `0s`, no snapshot has a
/// hold, so nothing differs.
async fn needs_new_hold(cx: &Cx, at: Timestamp) -> Result<bool, PeerError> {
    if cx.view().config.tuning.snapshot_hold.is_zero() {
        return Ok(false);
    }
    let fresh = hold::create_daily_hold(cx.view());
    let holds = hold::list_daily_holds(cx).await?;
    Ok(!holds.iter().any(|hold| hold.at == at && hold.daily() == fresh))
}
