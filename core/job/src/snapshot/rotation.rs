//! Decides which snapshot files are removed: those beyond the configured number, and daily ones
//! whose room a disk needs.
//!
//! A snapshot may be the last copy of some rows. So the newest daily snapshot stays even on a full
//! disk, and so do the snapshots from before a salvage, and the oldest one from before damage.

use mews_base::{date, time::Timestamp};
use mews_cluster::{
    effect::{PeerError, SnapshotCommand, SnapshotId},
    node::control,
    task::Cx,
    view::Tuning,
};
use mews_store::{StoreError, snapshots::OwnSnapshot};

use super::{
    SnapshotKind,
    own::{forget_snapshot, list_own, to_id},
};
use crate::{
    Job,
    facts::{damage::read_damage_count, loss::read_salvage},
    gc::{
        blocks::{entries, expiry::count_spared, hold},
        pause::Boundary,
    },
    report::note,
};

/// The daily snapshots that stay for damage: those that a node has by default when it finds the
/// damage, and two of undos. The bound keeps lasting damage from filling the disk.
const DAILY_SPARED_FOR_DAMAGE: usize = 7;

/// The reasons to keep snapshots of one kind.
#[derive(Clone, Debug)]
struct Retention {
    kind: SnapshotKind,
    /// The number of snapshots that the settings keep. With 0, no other reason counts.
    kept: usize,
    /// The times of the daily snapshots that hold blocks.
    holding: Vec<Timestamp>,
    /// The times of the snapshots from before a salvage, which the operator may still restore.
    before_salvage: Vec<Timestamp>,
    /// The number of further snapshots that stay because the database has damaged rows.
    spared_for_damage: usize,
}

impl Retention {
    async fn load(cx: &Cx, tuning: Tuning, kind: SnapshotKind) -> Result<Self, PeerError> {
        let holding = hold::list_daily_holds(cx).await?.iter().map(|hold| hold.at).collect();
        let before_salvage = read_salvage(cx).await?.unwrap_or_default().snapshots;
        let has_damage = match read_damage_count(cx).await {
            Ok(count) => count.is_some(),
            Err(PeerError::Store(StoreError::Damaged { .. })) => true,
            Err(error) => return Err(error),
        };
        let kept = kind.count_kept(tuning);
        let spared_for_damage = match kind {
            _ if !has_damage => 0,
            SnapshotKind::Explicit => kept,
            SnapshotKind::Daily => DAILY_SPARED_FOR_DAMAGE,
        };
        Ok(Self { kind, kept, holding, before_salvage, spared_for_damage })
    }
}

/// The snapshots that need not stay, oldest first. `own` has the snapshots of the retention's kind,
/// oldest first.
fn select_surplus(own: &[OwnSnapshot], retention: &Retention) -> Vec<SnapshotId> {
    let mut surplus: Vec<SnapshotId> = own.iter().map(to_id).collect();
    if retention.kept == 0 {
        return surplus;
    }
    match retention.kind {
        SnapshotKind::Explicit => surplus.truncate(own.len().saturating_sub(retention.kept)),
        SnapshotKind::Daily => {
            let newest_complete = own.iter().rposition(|own| own.is_complete).unwrap_or(0);
            surplus.truncate(newest_complete);
            surplus.retain(|id| !retention.holding.contains(&id.at));
        }
    }
    surplus.retain(|id| !retention.before_salvage.contains(&id.at));
    // The later snapshots have copied the damage, and the oldest one may be older than a damaged
    // row.
    surplus.into_iter().skip(retention.spared_for_damage).collect()
}

/// Like [`select_surplus`], but counts only the snapshots that have a file.
async fn find_surplus_files(
    cx: &Cx,
    mut own: Vec<OwnSnapshot>,
    retention: &Retention,
) -> Result<Vec<SnapshotId>, PeerError> {
    // The job asks each minute, and must not wake a sleeping disk for nothing.
    if select_surplus(&own, retention).is_empty() {
        return Ok(Vec::new());
    }
    let is_daily = retention.kind.is_daily();
    let on_disk = cx.snapshot(SnapshotCommand::List { is_daily }).await?.ids;
    own.retain(|own| on_disk.contains(&to_id(own)));
    Ok(select_surplus(&own, retention))
}

async fn remove_snapshot(cx: &Cx, id: SnapshotId) -> Result<(), PeerError> {
    cx.snapshot(SnapshotCommand::Remove { id }).await?;
    forget_snapshot(cx, id).await
}

/// Removes the snapshots of one kind that these settings do not keep, and returns them.
pub(super) async fn remove_surplus(
    cx: &Cx,
    tuning: Tuning,
    kind: SnapshotKind,
) -> Result<Vec<SnapshotId>, PeerError> {
    // The list is read before the holds, so the hold of each complete snapshot in the list is seen.
    let own = list_own(cx, kind).await?;
    let retention = Retention::load(cx, tuning, kind).await?;
    let surplus = find_surplus_files(cx, own, &retention).await?;
    for id in &surplus {
        remove_snapshot(cx, *id).await?;
    }
    Ok(surplus)
}

/// Removes the daily snapshots whose holds have ended. Also removes the oldest one with a hold, if
/// nothing else can end a refusal of writes.
pub(super) async fn remove_daily_surplus(cx: &Cx) -> Result<(), PeerError> {
    let tuning = cx.view().config.tuning;
    if SnapshotKind::Daily.count_kept(tuning) == 0 {
        // Only a change of the settings removes all daily snapshots: see `apply_settings`.
        return Ok(());
    }
    remove_surplus(cx, tuning, SnapshotKind::Daily).await?;
    // A deleted object frees its blocks after two delays. Another program may also give the room
    // back in that time.
    let refusal_max = cx.view().config.block_delay.saturating_mul(2);
    // The checks below ignore the boundary of a pause, because the job `queue` has ended the holds
    // after it within `refusal_max`, and only spared snapshots are left.
    let refusing_for = cx.ask(control::MeasureShortage).await.refusing_for;
    if refusing_for.is_some_and(|time| time >= refusal_max)
        && !entries::has_waiting_blocks(cx, None).await?
        && let Some(oldest) = find_oldest_removable(cx, None).await?
    {
        remove_for_room(cx, oldest).await?;
    }
    Ok(())
}

/// The oldest daily snapshot that may give up its file for room, with or without a hold, unless the
/// `boundary` spares it.
pub(super) async fn find_oldest_removable(
    cx: &Cx,
    boundary: Option<Boundary>,
) -> Result<Option<SnapshotId>, PeerError> {
    let own = list_own(cx, SnapshotKind::Daily).await?;
    let mut retention = Retention::load(cx, cx.view().config.tuning, SnapshotKind::Daily).await?;
    let holds = hold::list_daily_holds(cx).await?;
    retention.holding = holds[..count_spared(&holds, boundary)].iter().map(|it| it.at).collect();
    retention.spared_for_damage = retention.spared_for_damage.min(1);
    Ok(find_surplus_files(cx, own, &retention).await?.first().copied())
}

/// Removes the file of a daily snapshot early. Its hold stays, and records that an undo now begins
/// with the next snapshot.
pub(super) async fn remove_for_room(cx: &Cx, id: SnapshotId) -> Result<(), PeerError> {
    let own = list_own(cx, SnapshotKind::Daily).await?;
    let next_at = find_next_complete(&own, id);
    note!("removing the daily snapshot of {}: its disk lacks room", date::to_iso8601(id.at));
    hold::edit_daily(cx, id.at, |daily| {
        daily.shortened_until = daily.shortened_until.max(next_at);
        daily.removed_until = daily.replaced_at.max(next_at);
    })
    .await?;
    remove_snapshot(cx, id).await
}

/// The time of the first complete snapshot that was made after this one.
fn find_next_complete(own: &[OwnSnapshot], id: SnapshotId) -> Option<Timestamp> {
    let index = own.iter().position(|own| to_id(own) == id)?;
    own[index + 1..].iter().find(|later| later.is_complete).map(|next| next.at)
}

/// Applies changed settings at once: removes snapshots, and releases blocks. The task's view still
/// has the old settings. Returns the removed snapshots.
pub async fn apply_settings(cx: &Cx, tuning: Tuning) -> Result<Vec<SnapshotId>, PeerError> {
    let before = cx.view().config.tuning;
    let mut removed = Vec::new();
    for kind in [SnapshotKind::Explicit, SnapshotKind::Daily] {
        if kind.count_kept(tuning) < kind.count_kept(before) {
            removed.extend(remove_surplus(cx, tuning, kind).await?);
        }
    }
    if tuning.firm_hold() < before.firm_hold() {
        hold::recheck_explicit_holds(cx).await?;
    }
    // The job `watch` ends the holds of daily snapshots.
    cx.ask(control::StartJob(Job::Watch)).detach();
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surplus_spares_each_snapshot_that_has_a_reason_to_stay() {
        // The fourth snapshot is still being made.
        let own = [1, 2, 3, 4].map(|at| OwnSnapshot {
            at: Timestamp(at),
            is_daily: true,
            is_complete: at < 4,
            state: None,
        });
        let daily = || Retention {
            kind: SnapshotKind::Daily,
            kept: 1,
            holding: Vec::new(),
            before_salvage: Vec::new(),
            spared_for_damage: 0,
        };
        let first = || vec![Timestamp(1)];
        for (retention, expected) in [
            (daily(), vec![1, 2]),
            (Retention { holding: vec![Timestamp(2)], ..daily() }, vec![1]),
            (Retention { before_salvage: first(), ..daily() }, vec![2]),
            (Retention { spared_for_damage: 1, ..daily() }, vec![2]),
            (Retention { spared_for_damage: 7, ..daily() }, vec![]),
            (Retention { kind: SnapshotKind::Explicit, kept: 3, ..daily() }, vec![1]),
            (
                Retention { kept: 0, holding: first(), spared_for_damage: 1, ..daily() },
                vec![1, 2, 3, 4],
            ),
        ] {
            let surplus: Vec<u64> =
                select_surplus(&own, &retention).iter().map(|id| id.at.0).collect();
            assert_eq!(surplus, expected, "{retention:?}");
        }
    }
}
