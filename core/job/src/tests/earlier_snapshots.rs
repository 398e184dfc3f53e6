//! What a node reports about the snapshots of an earlier cluster.

use mews_base::id::ClusterId;
use mews_cluster::{effect::SnapshotId, node::gossip::EarlierSnapshots};
use mews_store::{
    Writer,
    table::origin::{ORIGIN_KEY, OriginRow, RestoredRow},
};

use super::{daily_holds::host_after_days, *};
use crate::facts::loss::record_loss;

const EARLIER: ClusterId = ClusterId([8; 16]);
const PRESENT: ClusterId = ClusterId([9; 16]);

/// It has a snapshot of its own.
fn create_host() -> Host {
    let mut host = host_after_days(1);
    host.view_mut().cluster = Some(PRESENT);
    host
}

/// Adds a snapshot that the host's database has not made.
fn add_snapshot(host: &mut Host, at: u64, cluster: Option<ClusterId>) -> SnapshotId {
    let id = SnapshotId { at: Timestamp(at), is_daily: at.is_multiple_of(2) };
    let mut rows = MapStore::default();
    let origin = table::encode(&OriginRow { cluster, foreign_since: None });
    rows.put(Table::Meta, ORIGIN_KEY, &origin).unwrap();
    host.snapshots.push(id);
    host.snapshot_rows.insert(id, rows);
    id
}

fn record_restore(host: &mut Host, at: u64, cluster: ClusterId) {
    let row = RestoredRow { cluster, at: Timestamp(at), is_accepted: false };
    host.apply_ops(vec![meta::RESTORED.set_op(&row), record_loss(Timestamp(at), "restored")]);
}

/// Lets the node search, as after a start.
fn search(host: &mut Host) -> EarlierSnapshots {
    host.view_mut().dir_changes += 1;
    for _ in 0..2 {
        assert_eq!(host.run(Job::Watch), JobOutcome::Done);
    }
    host.watch_report.clone().unwrap().notices.snapshots
}

fn complete(restored_at: Option<u64>, unrestored: Option<SnapshotId>) -> EarlierSnapshots {
    EarlierSnapshots { restored_at: restored_at.map(Timestamp), unrestored, is_complete: true }
}

#[test]
fn newest_snapshot_of_another_cluster_is_reported_until_it_is_restored() {
    let mut host = create_host();
    assert_eq!(search(&mut host), complete(None, None));
    let newest = add_snapshot(&mut host, 21, Some(EARLIER));
    add_snapshot(&mut host, 10, Some(EARLIER));
    add_snapshot(&mut host, 30, Some(PRESENT));
    add_snapshot(&mut host, 40, None);
    assert_eq!(search(&mut host), complete(None, Some(newest)));
    record_restore(&mut host, 10, EARLIER);
    assert_eq!(search(&mut host), complete(Some(10), Some(newest)));
    record_restore(&mut host, 21, EARLIER);
    assert_eq!(search(&mut host), complete(Some(21), None));
}

#[test]
fn accepted_loss_ends_the_restore_and_leaves_its_snapshot_restored() {
    let mut host = create_host();
    add_snapshot(&mut host, 10, Some(EARLIER));
    record_restore(&mut host, 10, EARLIER);
    assert!(host.run_flow(|cx| async move { watch::confirm_loss(&cx).await.unwrap() }));
    assert_eq!(search(&mut host), complete(None, None));
}

#[test]
fn restore_within_the_cluster_is_not_reported() {
    let mut host = create_host();
    record_restore(&mut host, 10, PRESENT);
    assert_eq!(search(&mut host), complete(None, None));
}

#[test]
fn damaged_snapshot_or_missing_disk_leaves_the_search_incomplete() {
    let mut host = create_host();
    let older = add_snapshot(&mut host, 10, Some(EARLIER));
    let damaged = add_snapshot(&mut host, 20, Some(EARLIER));
    host.snapshot_rows.remove(&damaged);
    let incomplete = EarlierSnapshots { is_complete: false, ..complete(None, Some(older)) };
    assert_eq!(search(&mut host), incomplete);
    host.faults.hidden_snapshots = vec![older, damaged];
    assert_eq!(search(&mut host), incomplete, "the missing disk still has the snapshot");
    host.faults.hidden_snapshots.clear();
    host.snapshots.retain(|id| ![older, damaged].contains(id));
    assert_eq!(search(&mut host), complete(None, None));
}

#[test]
fn earlier_cluster_is_reported_for_joins_until_its_loss_is_accepted() {
    let read_cluster = |host: &mut Host| {
        search(host);
        host.watch_report.clone().unwrap().restored_from
    };
    let mut host = create_host();
    assert_eq!(read_cluster(&mut host), None);
    record_restore(&mut host, 20, PRESENT);
    assert_eq!(read_cluster(&mut host), None);
    record_restore(&mut host, 20, EARLIER);
    assert_eq!(read_cluster(&mut host), Some(EARLIER));
    let accepted = RestoredRow { cluster: EARLIER, at: Timestamp(20), is_accepted: true };
    host.apply_ops(vec![meta::RESTORED.set_op(&accepted)]);
    assert_eq!(read_cluster(&mut host), None);
}
