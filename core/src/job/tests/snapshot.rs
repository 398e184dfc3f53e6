//! Snapshots of the metadata: their retention, and their hold on dropped blocks.

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn world(seed: u8) -> Host {
    let mut world = super::world(seed);
    world.view_mut().config.snapshot_interval = Some(DAY);
    world
}

fn drop_data(world: &mut Host, data: VersionId) {
    world.change(vec![drop_data_op(world.now.wall, data)]);
    world.run(Job::Queue);
}

#[test]
fn blocks_that_a_snapshot_names_stay_until_it_is_too_old() {
    let mut world = world(1);
    for n in [1, 2] {
        world.put_data(HERE, id(n), &[block(n)]);
    }
    drop_data(&mut world, id(1));
    world.pass(2 * HOUR);
    assert_eq!(world.run(Job::Snapshot), Verdict::Done);
    assert_eq!(world.snapshots.len(), 1);
    drop_data(&mut world, id(2));
    world.pass(DAY);
    world.run(Job::Queue);
    assert_eq!(world.blocks(), [block(2).hash()].into(), "the first was dropped before it");
    // One that was made after the block was dropped does not keep it any longer.
    assert_eq!(world.run(Job::Snapshot), Verdict::Done);
    world.pass(2 * DAY - HOUR);
    world.run(Job::Queue);
    assert_eq!(world.blocks(), [block(2).hash()].into(), "the hold is three days");
    world.pass(2 * HOUR);
    world.run(Job::Queue);
    assert_eq!(world.blocks(), BTreeSet::new());
    assert_eq!(world.count(Table::Queue), 0, "nothing is put off any more");
}

#[test]
fn a_removed_snapshot_keeps_nothing() {
    let mut world = world(2);
    world.put_data(HERE, id(1), &[block(1)]);
    world.run(Job::Snapshot);
    drop_data(&mut world, id(1));
    world.view_mut().config.tuning.snapshots_kept = 1;
    world.pass(DAY + HOUR);
    world.run(Job::Snapshot);
    assert_eq!(world.snapshots.len(), 1);
    world.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
    world.run(Job::Queue);
    assert_eq!(world.blocks(), BTreeSet::new());
}

#[test]
fn the_newest_are_kept_and_one_is_made_when_it_is_due() {
    let mut world = world(3);
    for _ in 0..10 {
        assert_eq!(world.run(Job::Snapshot), Verdict::Done);
        world.pass(DAY / 2);
    }
    let made: Vec<Timestamp> = world.snapshots.clone();
    assert_eq!(made.len(), 2, "{made:?}");
    assert_eq!(made[1].0 - made[0].0, u64::try_from(DAY.as_millis()).unwrap());
    let prefix = b"snapshot/".to_vec();
    let mut cursor = world.store.cursor(Table::Meta, &prefix, None).unwrap();
    let mut rows = 0;
    while cursor.advance().unwrap() && cursor.key().starts_with(&prefix) {
        rows += 1;
    }
    assert_eq!(rows, 2, "a row for each");
}

#[test]
fn the_snapshot_of_an_upgrade_holds_blocks_while_later_ones_are_removed() {
    let mut world = world(4);
    world.put_data(HERE, id(1), &[block(1)]);
    let (key, value) = (key::upgrade_snapshot(world.now.wall), table::encode(&()));
    world.change(vec![Op::Merge { table: Table::Meta, key, value, inline: None }]);
    drop_data(&mut world, id(1));
    world.view_mut().config.tuning.snapshots_kept = 1;
    for _ in 0..2 {
        world.pass(DAY);
        world.run(Job::Snapshot);
        world.run(Job::Queue);
    }
    assert_eq!(world.blocks(), [block(1).hash()].into());
    world.pass(DAY + HOUR);
    world.run(Job::Queue);
    assert_eq!(world.blocks(), BTreeSet::new());
}
