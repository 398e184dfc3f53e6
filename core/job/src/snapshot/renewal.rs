//! A day without a changed replicated row renews the newest daily snapshot, instead of copying the database again.
//!
//! **Invariant:** a renewed snapshot is equivalent to a new one. It has the same replicated rows and layout, its file is
//! sound, and its hold begins again. The database's rows are verified too, as a copy would. Any doubt makes a new one.
//!
//! The reports of backups are the exception: each run of `mews backup` replaces its report, also one that copies nothing.

use std::time::Duration;

use mews_base::{date, id::Position, time::Timestamp};
use mews_cluster::{
    effect::{PeerError, SnapshotCommand},
    node::control,
    quorum,
    task::Cx,
};
use mews_domain::backup;
use mews_store::{
    Read, Table,
    digest::{CompareQuery, FULL_COPY_TABLES, Fingerprint, RowKey, SHARDED_TABLES},
    snapshots::{CopiedState, OwnSnapshot},
    table::key,
};

use super::{choose_rest, daily, edit_own, hold, to_id};

/// After a longer gap, the snapshot's name may be from a clock that was behind. Exports choose by that name.
const GAP_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The present state of the database. `None` during a layout change, and if it cannot be read.
pub(super) async fn read_state(cx: &Cx, now: Timestamp) -> Option<CopiedState> {
    let layout_version = daily::create_hold(cx.view()).layout_version;
    if layout_version == 0 {
        return None;
    }
    let tables = SHARDED_TABLES.into_iter().chain(FULL_COPY_TABLES);
    let ranges = tables.map(|table| (table, Position(0), Position(u16::MAX))).collect();
    let all = sum_fingerprints(cx, CompareQuery::Positions(ranges)).await?;
    // A report that changes between the two reads gives a state that equals no other.
    let (from, until) = key::prefix_range(backup::REPORTS.key(""));
    let ranges = vec![(from.into(), until.map(RowKey::from))];
    let reports = CompareQuery::Ranges { table: Table::Setting, ranges, rows: None };
    let fingerprint = all.minus(sum_fingerprints(cx, reports).await?);
    Some(CopiedState { fingerprint, layout_version, seen_at: now })
}

async fn sum_fingerprints(cx: &Cx, question: CompareQuery) -> Option<Fingerprint> {
    let answer = quorum::read_local(cx, Read::Compare(question)).await;
    let answer = answer.inspect_err(|error| log::warn!("cannot read the fingerprints: {error}"));
    let each = answer.ok()?.into_compared().into_fingerprints()?;
    Some(each.into_iter().fold(Fingerprint::default(), Fingerprint::plus))
}

/// Lets the newest daily snapshot stand for today, if it can. Returns whether it does.
pub(super) async fn renew_if_unchanged(cx: &Cx, own: &[OwnSnapshot]) -> Result<bool, PeerError> {
    let now = cx.now().wall;
    let dailies = || own.iter().filter(|own| own.is_daily);
    let Some(last @ &OwnSnapshot { state: Some(copied), .. }) = dailies().next_back() else {
        return Ok(false);
    };
    let is_dated_right = (copied.seen_at..copied.seen_at.after(GAP_MAX)).contains(&now)
        && dailies().all(|other| other.at <= last.at);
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
        log::warn!("replacing the daily snapshot of {date}: {error}");
        return Ok(false);
    }
    let since = cx.view().corrected_time(cx.now());
    hold::edit_hold(cx, key::daily_snapshot(id.at), Vec::new(), |hold| hold.since = since).await?;
    edit_own(cx, |own| {
        own.iter_mut().filter(|own| to_id(own) == id).for_each(|own| own.state = Some(renewed));
    })
    .await?;
    log::info!("the metadata has not changed since the daily snapshot of {date}");
    Ok(true)
}

/// Whether the hold has ended, or keeps deleted blocks, which only a later snapshot frees. That does not matter while a new
/// hold would end at once.
async fn needs_new_hold(cx: &Cx, at: Timestamp) -> Result<bool, PeerError> {
    let fresh = Some(daily::create_hold(cx.view()));
    let holds = hold::list_holds(cx).await?;
    Ok(!holds.iter().any(|hold| hold.at == at && hold.row.daily == fresh)
        && !cx.view().config.tuning.snapshot_hold.is_zero()
        && !cx.ask(control::CheckLackOfRoom).await)
}
