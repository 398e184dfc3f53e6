//! Days without a changed replicated row: they make no snapshot, unless the last one is worse than
//! a new one.

use mews_cluster::effect::SnapshotId;
use mews_core::testing::{START, YEAR};
use mews_domain::backup::{BackupReport, REPORTS};
use mews_store::{DAMAGED_COUNT_KEY, Writer, table::access::SettingRow};

use super::{
    daily_holds::run_jobs,
    snapshot::{change_a_row, drop_data},
    *,
};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// It has one block, and a daily snapshot.
fn host_with_snapshot() -> Host {
    let mut host = bare_host(1);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    assert_eq!(count_new_snapshots(&mut host, 1), 1);
    host
}

/// Runs the jobs twice a day.
fn count_new_snapshots(host: &mut Host, days: u32) -> usize {
    let before: BTreeSet<SnapshotId> = host.snapshots.iter().copied().collect();
    let mut seen = before.clone();
    for _ in 0..2 * days {
        run_jobs(host);
        seen.extend(&host.snapshots);
        host.elapse(DAY / 2);
    }
    seen.len() - before.len()
}

#[test]
fn only_days_with_a_change_make_a_snapshot() {
    for hold in [5 * DAY, Duration::ZERO] {
        let mut host = host_with_snapshot();
        host.view_mut().config.tuning.snapshot_hold = hold;
        assert_eq!(count_new_snapshots(&mut host, 10), 0);
        for _ in 0..3 {
            change_a_row(&mut host);
            assert_eq!(count_new_snapshots(&mut host, 1), 1);
        }
        assert_eq!(count_new_snapshots(&mut host, 10), 0);
        assert_eq!(host.snapshots.len(), 1, "the earlier ones are removed");
    }
}

#[test]
fn the_report_of_a_backup_is_no_change_but_another_setting_is() {
    let mut host = host_with_snapshot();
    let mut write_setting = |row_key: Vec<u8>| {
        let now = host.now.wall;
        let mut row = SettingRow::default();
        REPORTS.set(&mut row, Some(&BackupReport { last_run: now, ..Default::default() }), now);
        host.apply_ops(vec![Op::merge(row_key, &row)]);
        count_new_snapshots(&mut host, 1)
    };
    assert_eq!([0; 3].map(|_| write_setting(REPORTS.key("daily"))), [0; 3]);
    assert_eq!(write_setting(key::setting(mews_base::id::BucketId([5; 16]), "cors")), 1);
}

#[test]
fn change_after_an_unchanged_day_waits_for_the_next_day() {
    let mut host = host_with_snapshot();
    run_jobs(&mut host);
    change_a_row(&mut host);
    assert_eq!([1, 1].map(|days| count_new_snapshots(&mut host, days)), [0, 1]);
}

#[test]
fn requested_and_configured_snapshots_need_no_change() {
    let mut host = host_with_snapshot();
    host.run_flow(|cx| async move { crate::snapshot::take(&cx, false).await.unwrap() });
    assert_eq!(host.snapshots.len(), 2);
    host.view_mut().config.snapshot_interval = Some(DAY);
    host.elapse(DAY);
    assert_eq!(count_new_snapshots(&mut host, 3), 3);
}

#[test]
#[ignore = "left to .ci/run"]
fn unchanged_days_shorten_no_hold() {
    // The next snapshot follows the deletion after a day, or at once.
    for is_early in [false, true] {
        let mut host = host_with_snapshot();
        count_new_snapshots(&mut host, 10);
        run_jobs(&mut host);
        drop_data(&mut host, test_id(1));
        if is_early {
            host.run_flow(|cx| async move { crate::snapshot::take(&cx, true).await.unwrap() });
        }
        for hour in 0..120 {
            let since = run_jobs(&mut host).since;
            assert_eq!((since, host.blocks().len()), (Some(START), 1), "after {hour} hours");
            host.elapse(HOUR);
        }
        count_new_snapshots(&mut host, 2);
        assert_eq!(host.blocks(), BTreeSet::new());
    }
}

#[test]
fn deleted_snapshot_is_replaced_without_a_change() {
    let mut host = host_with_snapshot();
    host.snapshots.clear();
    assert_eq!(count_new_snapshots(&mut host, 3), 1);
}

#[test]
fn snapshot_of_damaged_rows_is_replaced_after_their_repair() {
    let mut host = bare_host(1);
    host.store.put(Table::Meta, DAMAGED_COUNT_KEY, &table::encode(&1_u64)).unwrap();
    count_new_snapshots(&mut host, 1);
    host.store.delete(Table::Meta, DAMAGED_COUNT_KEY).unwrap();
    assert_eq!(count_new_snapshots(&mut host, 3), 1);
}

#[test]
fn tight_disk_alone_makes_no_snapshot() {
    let mut host = host_with_snapshot();
    host.faults.shortage.bytes = u64::MAX;
    assert_eq!(count_new_snapshots(&mut host, 3), 0);
    assert_eq!(run_jobs(&mut host).offered.len(), 1);
}

#[test]
fn snapshot_without_a_hold_is_replaced_as_soon_as_holds_are_wanted() {
    let mut host = host_with_snapshot();
    host.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
    assert_eq!(run_jobs(&mut host).offered.len(), 0);
    host.view_mut().config.tuning.snapshot_hold = 3 * DAY;
    assert_eq!(run_jobs(&mut host).offered.len(), 1);
    assert_eq!(count_new_snapshots(&mut host, 3), 0);
}

#[test]
fn new_layout_gets_a_snapshot() {
    let mut cluster = fully_replicated(1);
    count_new_snapshots(&mut cluster.hosts[0], 1);
    cluster.activate_layouts(&[layout_held_by(2, &[0])]);
    assert_eq!(count_new_snapshots(&mut cluster.hosts[0], 3), 1);
}

#[test]
fn snapshot_with_a_wrong_date_is_replaced_without_a_change() {
    for wrong in [START.after(YEAR), START.before(YEAR)] {
        let mut host = bare_host(1);
        host.set_date(wrong);
        host.run(Job::Snapshot);
        host.set_date(START);
        host.run(Job::Snapshot);
        assert_eq!(host.snapshots.last().map(|id| id.at), Some(START));
    }
}
