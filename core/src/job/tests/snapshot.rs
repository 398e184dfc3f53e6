//! Snapshots of the metadata: their retention, and their hold on dropped blocks.

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn snapshotting_host(seed: u8) -> Host {
    let mut host = super::bare_host(seed);
    host.view_mut().config.snapshot_interval = Some(DAY);
    host
}

fn drop_data(host: &mut Host, data: VersionId) {
    host.apply_ops(vec![drop_data_op(host.now.wall, data)]);
    host.run(Job::Queue);
}

#[test]
fn snapshot_holds_dropped_blocks_until_its_hold_expires() {
    let mut host = snapshotting_host(1);
    for n in [1, 2] {
        host.put_data(POSITION, test_id(n), &[test_block(n)]);
    }
    drop_data(&mut host, test_id(1));
    host.elapse(2 * HOUR);
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
    assert_eq!(host.snapshots.len(), 1);
    drop_data(&mut host, test_id(2));
    host.elapse(DAY);
    host.run(Job::Queue);
    assert_eq!(host.blocks(), [test_block(2).hash()].into(), "the first was dropped before it");
    // One that was made after the block was dropped does not keep it any longer.
    assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
    host.elapse(2 * DAY - HOUR);
    host.run(Job::Queue);
    assert_eq!(host.blocks(), [test_block(2).hash()].into(), "the hold is three days");
    host.elapse(2 * HOUR);
    host.run(Job::Queue);
    assert_eq!(host.blocks(), BTreeSet::new());
    assert_eq!(host.count(Table::Queue), 0, "nothing is put off any more");
}

#[test]
fn removed_snapshot_holds_no_blocks() {
    let mut host = snapshotting_host(2);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.run(Job::Snapshot);
    drop_data(&mut host, test_id(1));
    host.view_mut().config.tuning.snapshots_kept = 1;
    host.elapse(DAY + HOUR);
    host.run(Job::Snapshot);
    assert_eq!(host.snapshots.len(), 1);
    host.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
    host.run(Job::Queue);
    assert_eq!(host.blocks(), BTreeSet::new());
}

#[test]
fn snapshots_are_taken_on_schedule_and_oldest_are_removed() {
    let mut host = snapshotting_host(3);
    for _ in 0..10 {
        assert_eq!(host.run(Job::Snapshot), JobOutcome::Done);
        host.elapse(DAY / 2);
    }
    let made: Vec<Timestamp> = host.snapshots.clone();
    assert_eq!(made.len(), 2, "{made:?}");
    assert_eq!(made[1].0 - made[0].0, u64::try_from(DAY.as_millis()).unwrap());
    let prefix = b"snapshot/".to_vec();
    let mut cursor = host.store.cursor(Table::Meta, &prefix, None).unwrap();
    let mut rows = 0;
    while cursor.advance().unwrap() && cursor.key().starts_with(&prefix) {
        rows += 1;
    }
    assert_eq!(rows, 2, "a row for each");
}

#[test]
fn the_snapshot_of_an_upgrade_holds_blocks_while_later_ones_are_removed() {
    let mut host = snapshotting_host(4);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    let (key, value) = (key::upgrade_snapshot(host.now.wall), table::encode(&()));
    host.apply_ops(vec![Op::Merge { table: Table::Meta, key, value, inline: None }]);
    drop_data(&mut host, test_id(1));
    host.view_mut().config.tuning.snapshots_kept = 1;
    for _ in 0..2 {
        host.elapse(DAY);
        host.run(Job::Snapshot);
        host.run(Job::Queue);
    }
    assert_eq!(host.blocks(), [test_block(1).hash()].into());
    host.elapse(DAY + HOUR);
    host.run(Job::Queue);
    assert_eq!(host.blocks(), BTreeSet::new());
}
