//! The queue: dropping, reaping, collecting, failing.

use super::*;
use crate::{
    id::BucketId,
    store::{DAMAGED_KEY, Found, claim::ClaimRow},
    table::{
        encode,
        object::{Content, Meta, ObjectRow},
    },
    testing::CommitFault,
};

#[test]
fn dropped_data_goes_with_its_blocks_and_spares_what_others_have() {
    let mut world = world(1);
    // Three pages of block list, some blocks in it twice.
    let blocks: Vec<Payload> = (0..600).map(|n| block(n % 500)).collect();
    world.put_data(HERE, id(1), &blocks);
    world.put_data(HERE, id(2), &blocks[10..20]);
    world.change(vec![drop_data_op(world.now.wall, id(1))]);
    assert_eq!(world.run(Job::Queue), Verdict::Done);
    world.check();
    assert_eq!((world.count(Table::BlockList), world.count(Table::BlockRef)), (10, 10));
    assert_eq!(world.blocks().len(), 500, "nothing is unlinked before the delay");
    assert_eq!(world.count(Table::Queue), 490);
    world.pass(DELAYS.block);
    assert_eq!(world.run(Job::Queue), Verdict::Done);
    assert_eq!((world.count(Table::BlockCount), world.count(Table::Queue)), (10, 0));
    assert_eq!(world.blocks(), blocks[10..20].iter().map(Payload::hash).collect());
}

#[test]
fn a_drop_broken_off_anywhere_is_finished_by_the_next() {
    let blocks: Vec<Payload> = (0..300).map(block).collect();
    for after in 0.. {
        let mut world = world(2);
        world.put_data(HERE, id(1), &blocks);
        world.put_data(HERE, id(2), &blocks[..1]);
        world.change(vec![drop_data_op(world.now.wall, id(1))]);
        let broken = world.break_off(Job::Queue, after);
        world.crash();
        world.check();
        world.settle();
        world.check();
        assert_eq!(world.blocks(), BTreeSet::from([block(0).hash()]));
        for table in [Table::BlockList, Table::BlockRef, Table::BlockCount] {
            assert_eq!(world.count(table), 1, "{table:?}");
        }
        assert_eq!(world.count(Table::Queue), 0);
        if !broken {
            assert!(after > 6, "two pages are more than {after} effects");
            break;
        }
    }
}

#[test]
fn a_block_that_is_referred_to_again_is_not_reaped() {
    let mut world = world(3);
    world.put_data(HERE, id(1), &[block(1)]);
    world.change(vec![drop_data_op(world.now.wall, id(1))]);
    world.run(Job::Queue);
    world.pass(DELAYS.block);
    world.put_data(HERE, id(2), &[block(1)]);
    world.run(Job::Queue);
    world.check();
    assert_eq!(world.count(Table::Queue), 0);
    assert!(world.files.load(block(1).hash()).is_ok());
}

#[test]
fn a_tombstone_is_forgotten_after_its_delay_unless_the_key_was_written_again() {
    let mut world = world(4);
    let row = |version, content| table::encode(&ObjectRow::new(id(version), content));
    let op = |key: &[u8], value| Op::Merge {
        table: Table::Object,
        key: [&[0; 20], key].concat(),
        value,
        inline: None,
    };
    let again = op(b"b", row(5, Content::Deleted));
    world.change(vec![op(b"a", row(1, Content::Deleted)), op(b"b", row(1, Content::Deleted))]);
    world.run(Job::Queue);
    assert_eq!(world.count(Table::Object), 2, "not before its time");
    world.pass(Duration::from_secs(3600));
    world.change(vec![again]);
    world.pass(DELAYS.tombstone - Duration::from_secs(3600));
    assert_eq!(world.run(Job::Queue), Verdict::Done);
    assert_eq!(world.count(Table::Object), 1);
    assert_eq!(world.count(Table::Queue), 1, "the later tombstone waits for its own time");
    world.pass(Duration::from_secs(3600));
    world.run(Job::Queue);
    assert_eq!((world.count(Table::Object), world.count(Table::Queue)), (0, 0));
}

#[test]
fn a_database_that_fails_keeps_the_queue_as_it_is() {
    let mut world = world(5);
    world.put_data(HERE, id(1), &[block(1)]);
    world.change(vec![drop_data_op(world.now.wall, id(1))]);
    let before = world.store.clone();
    let failure = PeerError::Store(StoreError::Engine("injected".to_owned()));
    world.faults.commit = Some((0, CommitFault::Nothing(failure)));
    assert_eq!(world.run(Job::Queue), Verdict::Failed);
    assert_eq!(world.store, before);
    assert_eq!(world.run(Job::Queue), Verdict::Done);
    assert_eq!(world.count(Table::BlockRef), 0);
}

#[test]
fn a_job_that_meets_damage_is_put_off_and_does_not_keep_the_others() {
    let mut world = world(6);
    world.put_data(HERE, id(1), &[block(1)]);
    world.put_data(HERE, id(2), &[block(2)]);
    let damaged_row = key::block_list(HERE, id(1), 0);
    let sound = world.store.get(Table::BlockList, &damaged_row).unwrap().unwrap();
    crate::store::Writer::put(&mut world.store, Table::BlockList, &damaged_row, b"?").unwrap();
    let now = world.now.wall;
    world.change(vec![drop_data_op(now, id(1)), drop_data_op(now, id(2))]);
    assert_eq!(world.run(Job::Queue), Verdict::Done);
    assert_eq!(world.count(Table::BlockRef), 1, "the second is dropped");
    let performed = world.trace.len();
    assert_eq!(world.run(Job::Queue), Verdict::Done);
    assert_eq!(world.trace.len(), performed + 3, "nothing is due now: a look, no spinning");
    crate::store::Writer::put(&mut world.store, Table::BlockList, &damaged_row, &sound).unwrap();
    world.settle();
    assert_eq!((world.count(Table::BlockRef), world.count(Table::Queue)), (0, 0));
    assert_eq!(world.blocks().len(), 0);
}

#[test]
fn a_damaged_object_with_a_claim_does_not_keep_the_queue() {
    let mut world = world(8);
    let object = key::object(BucketId([1; 16]), 0, b"key");
    crate::store::Writer::put(&mut world.store, Table::Object, &object, b"?").unwrap();
    let promised = VersionId::new(Stamp::from_wall(world.now.wall), [1; 8]);
    let claim = ClaimRow { at: world.now.wall, promised, accepted: None, writer: None };
    crate::store::Writer::put(&mut world.store, Table::Claim, &object, &encode(&claim)).unwrap();
    world.pass(DELAYS.tombstone);
    world.put_data(HERE, id(1), &[block(1)]);
    world.change(vec![drop_data_op(world.now.wall, id(1))]);
    assert_eq!(world.run(Job::Queue), Verdict::Done);
    assert_eq!((world.count(Table::BlockRef), world.count(Table::Claim)), (0, 1));
    assert!(world.store.get(Table::Meta, DAMAGED_KEY).unwrap().is_some(), "it will be repaired");
}

/// The clock of this node was ahead when it promised, so the promise stays for long.
#[test]
fn a_tombstone_stays_until_no_conditional_write_of_its_object_can_be_completed() {
    let mut world = world(9);
    let key = key::object(BucketId([1; 16]), 0, b"key");
    let version = VersionId::new(Stamp::from_wall(world.now.wall), [2; 8]);
    let row = ObjectRow::new(version, Content::Deleted);
    world.change(vec![Op::merge(key.clone(), &row)]);
    // By a fast clock, which must not keep it for ever.
    let ahead = world.now.wall.after(DELAYS.tombstone * 300);
    let claim = ClaimRow { at: ahead, promised: version, accepted: None, writer: None };
    crate::store::Writer::put(&mut world.store, Table::Claim, &key, &encode(&claim)).unwrap();
    for left in [1, 0] {
        world.pass(DELAYS.tombstone * 2);
        assert_eq!(world.run(Job::Queue), Verdict::Done);
        assert_eq!((world.count(Table::Object), world.count(Table::Claim)), (left, left));
    }
}

/// The layout has changed since. The present holders complete the write.
#[test]
fn a_former_holder_has_no_part_in_conditional_writes() {
    let mut cluster = replicas(&[held_by(1, &[0, 1, 2])]);
    let key = key::object(BucketId([1; 16]), 0, b"key");
    let version = VersionId::new(Stamp::from_wall(cluster.now.wall), [2; 8]);
    let row = encode(&ObjectRow::new(version, Content::Inline(Meta::default())));
    let found = Found { row, inline: Some("".into()), blocks: Vec::new() };
    let claim = ClaimRow {
        writer: None,
        at: cluster.now.wall,
        promised: version,
        accepted: Some((cluster.now.wall, found)),
    };
    let store = &mut cluster.hosts[5].store;
    crate::store::Writer::put(store, Table::Claim, &key, &encode(&claim)).unwrap();
    cluster.pass(Duration::from_secs(61));
    assert_eq!(cluster.run(5, Job::Queue), Verdict::Done);
    assert_eq!([0, 1, 2, 5].map(|at| cluster.hosts[at].count(Table::Claim)), [0; 4]);
}

#[test]
fn a_queued_row_that_cannot_be_read_stays_and_does_not_keep_the_others() {
    let mut world = world(7);
    let due = world.now.wall.0.to_be_bytes();
    crate::store::Writer::put(&mut world.store, Table::Queue, &due, b"\x09later").unwrap();
    world.put_data(HERE, id(1), &[block(1)]);
    world.change(vec![drop_data_op(world.now.wall, id(1))]);
    assert_eq!(world.run(Job::Queue), Verdict::Failed);
    assert_eq!(world.count(Table::BlockRef), 0);
    assert!(world.store.get(Table::Queue, &due).unwrap().is_some());
}

#[test]
fn more_than_a_page_is_worked_off_in_one_run() {
    let mut world = world(8);
    for n in 0..700 {
        world.put_data(HERE, id(n), &[block(n)]);
        world.change(vec![drop_data_op(world.now.wall, id(n))]);
    }
    world.run(Job::Queue);
    assert_eq!(world.count(Table::BlockRef), 0);
    world.pass(DELAYS.block + Duration::from_secs(60));
    world.run(Job::Queue);
    assert_eq!((world.count(Table::Queue), world.blocks().len()), (0, 0));
}

#[test]
fn what_a_wrong_clock_has_queued_for_another_century_is_done_now() {
    let mut world = world(9);
    for (data, days) in [(1, 1), (2, 365 * 50)] {
        world.put_data(HERE, id(data), &[block(data)]);
        let due = world.now.wall.after(Duration::from_secs(24 * 3600 * days));
        world.change(vec![drop_data_op(due, id(data))]);
    }
    assert_eq!(world.run(Job::Queue), Verdict::Done);
    let left = world.store.rows(Table::BlockRef).map(|(key, _)| key[32..].to_vec());
    assert_eq!(left.collect::<Vec<_>>(), [id(1).0], "tomorrow's is left for tomorrow");
}
