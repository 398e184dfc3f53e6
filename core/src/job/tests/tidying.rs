//! Cleanup after uploads, unfinished writes and crashes.

use super::*;
use crate::{
    id::BucketId,
    store::{DAMAGED_KEY, Writer as _},
    table::{
        access::BucketRow,
        upload::{ManifestPart, ManifestRow, PartRow, UploadRow},
    },
};

const UPLOAD: u64 = 77;

fn part_row(data: u64) -> PartRow {
    PartRow {
        data: id(data),
        size: 8,
        block_max: 8,
        etag: "e".to_owned(),
        checksum: None,
        salt: None,
        finished: None,
    }
}

fn merge<T: serde::Serialize>(table: Table, key: Vec<u8>, row: &T) -> Op {
    Op::Merge { table, key, value: table::encode(row), inline: None }
}

/// An upload of parts 1 to `parts`, each a block of its own, data ids like part numbers.
fn upload_parts(world: &mut Host, parts: u64) {
    for n in 1..=parts {
        world.put_data(HERE, id(n), &[block(n)]);
        let number = u16::try_from(n).unwrap();
        let key = key::part(HERE, id(UPLOAD), number);
        world.change(vec![merge(Table::Part, key, &part_row(n))]);
    }
}

/// A manifest that names these parts, in pages.
fn complete(world: &mut Host, parts: &[u64]) {
    for (page, numbers) in parts.chunks(ManifestRow::PAGE).enumerate() {
        let part = |n: &u64| ManifestPart {
            number: u16::try_from(*n).unwrap(),
            offset: 8 * n,
            part: part_row(*n),
        };
        let row = ManifestRow { parts: numbers.iter().map(part).collect(), completion: None };
        let key = key::manifest(HERE, id(UPLOAD), u16::try_from(page).unwrap());
        world.change(vec![merge(Table::Manifest, key, &row)]);
    }
}

fn enqueue(world: &mut Host, tidy: bool) {
    let (position, upload) = (HERE, id(UPLOAD));
    let job = if tidy {
        QueueItem::TidyUpload { position, upload }
    } else {
        QueueItem::DropUpload { position, upload, unless: None, aborted: None }
    };
    let due = world.now.wall;
    world.change(vec![Op::Enqueue { due, job }]);
}

fn assert_empty(world: &Host) {
    use Table::{BlockCount, BlockList, BlockRef, Intent, Manifest, Part, Queue, Upload};
    for table in [Upload, Part, Manifest, Intent, BlockList, BlockRef, BlockCount, Queue] {
        assert_eq!(world.count(table), 0, "{table:?}");
    }
    assert_eq!(world.blocks().len(), 0);
}

#[test]
fn an_aborted_upload_leaves_nothing_wherever_the_job_is_broken_off() {
    for after in 0.. {
        let mut world = world(1);
        upload_parts(&mut world, 5);
        enqueue(&mut world, false);
        let broken = world.break_off(Job::Queue, after);
        world.crash();
        world.settle();
        assert_empty(&world);
        if !broken {
            break;
        }
    }
}

#[test]
fn a_completed_upload_keeps_what_its_manifest_names_wherever_the_job_is_broken_off() {
    for after in 0.. {
        let mut world = world(2);
        upload_parts(&mut world, 6);
        complete(&mut world, &[2, 3, 5]);
        enqueue(&mut world, true);
        let broken = world.break_off(Job::Queue, after);
        world.crash();
        world.check();
        world.settle();
        world.check();
        assert_eq!(world.count(Table::Part), 0);
        assert_eq!(world.blocks(), [2, 3, 5].map(|n| block(n).hash()).into());
        // Later the object is deleted.
        enqueue(&mut world, false);
        world.settle();
        assert_empty(&world);
        if !broken {
            break;
        }
    }
}

#[test]
fn tidying_and_deleting_may_come_in_any_order_and_twice() {
    for order in [[true, false, true], [false, true, false], [false, true, true]] {
        let mut world = world(3);
        upload_parts(&mut world, 600);
        complete(&mut world, &(1..=590).collect::<Vec<_>>());
        for tidy in order {
            enqueue(&mut world, tidy);
            world.break_off(Job::Queue, 4);
        }
        world.settle();
        assert_empty(&world);
    }
}

#[test]
fn what_an_earlier_process_was_writing_is_dropped_and_what_this_one_writes_is_not() {
    let mut world = world(4);
    for (data, boot) in [(1, 1), (2, 2)] {
        world.put_data(HERE, id(data), &[block(data)]);
        world.change(vec![intent_row(
            HERE,
            id(data),
            IntentRow::writing(boot, NodeId([1; 32]), None),
        )]);
    }
    world.change(vec![intent_row(HERE, id(3), IntentRow::Done)]);
    world.view_mut().boot = 2;
    world.settle();
    world.check();
    assert_eq!(world.blocks(), [block(2).hash()].into());
    assert_eq!(world.count(Table::Intent), 1, "closed ones are collected");
    world.view_mut().boot = 3;
    world.settle();
    assert_empty(&world);
}

#[test]
fn an_intent_that_is_closed_in_the_meantime_keeps_its_data() {
    let mut world = world(5);
    world.put_data(HERE, id(1), &[block(1)]);
    world.change(vec![intent_row(HERE, id(1), IntentRow::writing(0, NodeId([1; 32]), None))]);
    let seed = world.seed.child();
    let (task, slot) = task(Job::Intents, world.view.clone(), seed);
    let mut running = world.start(task);
    running.advance(&mut world, 0);
    // The page has been read; the writer's last batch overtakes the job's.
    world.change(vec![intent_row(HERE, id(1), IntentRow::Done)]);
    while !running.is_done() {
        running.advance(&mut world, 0);
    }
    assert_eq!(slot.get().map(|ended| ended.verdict), Some(Verdict::Done));
    world.settle();
    world.check();
    assert_eq!(world.blocks(), [block(1).hash()].into());
}

#[test]
fn open_uploads_of_a_deleted_bucket_are_aborted_and_others_are_not() {
    let mut world = world(6);
    world.view_mut().config.upload_idle_max = None;
    let buckets = [(BucketId([1; 16]), false), (BucketId([2; 16]), true)];
    for (bucket, deleted) in buckets {
        let row = BucketRow { created: world.now.wall, shards: 1, deleted, ..BucketRow::default() };
        world.change(vec![merge(Table::Bucket, bucket.0.to_vec(), &row)]);
        for n in 0..70_u64 {
            let name = format!("key-{n}");
            let shard = key::shard_of(name.as_bytes(), 1);
            let open = UploadRow::Open(Default::default());
            let upload = key::upload(bucket, shard, name.as_bytes(), id(n));
            world.change(vec![merge(Table::Upload, upload, &open)]);
            let position = Position::of_shard(bucket, shard);
            let data = id(1000 + n + 1000 * u64::from(deleted));
            world.put_data(position, data, &[block(n)]);
            let part = key::part(position, id(n), 1);
            let row = PartRow { data, ..part_row(0) };
            world.change(vec![merge(Table::Part, part, &row)]);
        }
    }
    assert_eq!(world.run(Job::Uploads), Verdict::Done);
    world.settle();
    world.check();
    assert_eq!((world.count(Table::Upload), world.count(Table::Part)), (70, 70));
    assert_eq!(world.count(Table::BlockRef), 70);
}

#[test]
fn orphans_are_set_aside_page_by_page_and_nothing_else() {
    let mut world = world(7);
    let blocks: Vec<Payload> = (0..1000).map(block).collect();
    let (kept, orphans) = blocks.split_at(600);
    world.put_data(HERE, id(1), kept);
    assert!(world.files.store(orphans).iter().all(Result::is_ok));
    assert_eq!(world.run(Job::Orphans), Verdict::Done);
    assert_eq!(world.blocks().len(), 1000, "too young");
    world.pass(Duration::from_secs(3601));
    let young = block(5000);
    assert_eq!(world.files.store(std::slice::from_ref(&young)), [Ok(())]);
    assert_eq!(world.run(Job::Orphans), Verdict::Done);
    world.check();
    assert_eq!(world.blocks().len(), 601);
    assert_eq!(world.disk.files().len(), 1002, "they are kept for a week, and the marker is there");
    world.pass(Duration::from_secs(7 * 24 * 3600));
    assert_eq!(world.run(Job::Orphans), Verdict::Done);
    assert_eq!(world.disk.files().len(), 602, "the young one is set aside now");
}

/// With an empty database, or that of another store, every block looks orphaned.
#[test]
fn a_wrong_database_costs_no_block() {
    for (blocks, verdict) in [(100, Verdict::Done), (1100, Verdict::Failed)] {
        let mut world = world(9);
        world.put_data(HERE, id(1), &(0..blocks).map(block).collect::<Vec<_>>());
        let right = std::mem::take(&mut world.store);
        for _ in 0..10 {
            world.pass(Duration::from_secs(24 * 3600));
            assert_eq!(world.run(Job::Orphans), verdict);
        }
        world.store = right;
        world.check();
    }
}

/// An operator puts an older snapshot back, and the next day the latest database again.
#[test]
fn a_restore_that_is_taken_back_costs_no_block() {
    let mut world = world(10);
    world.put_data(HERE, id(1), &(0..200).map(block).collect::<Vec<_>>());
    let older = world.store.clone();
    world.put_data(HERE, id(2), &(200..300).map(block).collect::<Vec<_>>());
    let latest = std::mem::replace(&mut world.store, older);
    world.pass(Duration::from_secs(24 * 3600));
    assert_eq!(world.run(Job::Orphans), Verdict::Done);
    assert_eq!(world.blocks().len(), 200);
    world.pass(Duration::from_secs(6 * 24 * 3600));
    assert_eq!(world.run(Job::Orphans), Verdict::Done);
    world.store = latest;
    world.check();
    assert_eq!(world.blocks().len(), 300);
}

/// Runs the orphan job with a temporarily changed view. Returns the number of blocks left.
fn look_for_orphans(world: &mut Host, change: impl FnOnce(&mut View)) -> usize {
    let right = world.view.clone();
    change(world.view_mut());
    assert_eq!(world.run(Job::Orphans), Verdict::Done);
    world.view = right;
    world.blocks().len()
}

/// A node that has left the layout is not complete by any later one. It has no rows that might still come.
#[test]
fn a_node_without_a_role_sets_its_orphans_aside() {
    let mut world = world(12);
    assert!(world.files.store(&(0..5).map(block).collect::<Vec<_>>()).iter().all(Result::is_ok));
    world.pass(Duration::from_secs(24 * 3600));
    let without = |view: &mut View| {
        let other = View::single(NodeId([9; 32]), 1, Config::default());
        (view.ring, view.complete) = (other.ring, 0);
    };
    assert_eq!(look_for_orphans(&mut world, without), 0);
}

#[test]
fn no_orphan_is_looked_for_while_rows_may_be_missing() {
    let mut world = world(11);
    assert!(world.files.store(&(0..5).map(block).collect::<Vec<_>>()).iter().all(Result::is_ok));
    world.pass(Duration::from_secs(24 * 3600));
    let lacks: [fn(&mut View); 3] =
        [|view| view.recovering = true, |view| view.complete = 0, |view| view.ring = Ring::empty()];
    for lack in lacks {
        assert_eq!(look_for_orphans(&mut world, lack), 5);
    }
    // A damaged row may be the one that counts them.
    world.store.put(Table::Meta, DAMAGED_KEY, &table::encode(&1_u64)).unwrap();
    assert_eq!(world.run(Job::Orphans), Verdict::Done);
    assert_eq!(world.blocks().len(), 5);
    world.store.delete(Table::Meta, DAMAGED_KEY).unwrap();
    assert_eq!(world.run(Job::Orphans), Verdict::Done);
    assert_eq!(world.blocks().len(), 0);
}

#[test]
fn a_damaged_row_does_not_keep_the_others() {
    let mut world = world(8);
    for n in [1, 3] {
        world.put_data(HERE, id(n), &[block(n)]);
        world.change(vec![intent_row(HERE, id(n), IntentRow::writing(0, NodeId([1; 32]), None))]);
    }
    let damaged = key::intent(HERE, id(2));
    crate::store::Writer::put(&mut world.store, Table::Intent, &damaged, b"?").unwrap();
    let bucket = [0; 16];
    crate::store::Writer::put(&mut world.store, Table::Bucket, &bucket, b"?").unwrap();
    let upload = key::upload(BucketId(bucket), 0, b"key", id(3));
    let open = UploadRow::Open(Default::default());
    world.change(vec![merge(Table::Upload, upload, &open)]);
    assert_eq!(world.run(Job::Intents), Verdict::Failed);
    assert_eq!(world.run(Job::Uploads), Verdict::Failed);
    world.run(Job::Queue);
    assert_eq!(world.count(Table::BlockRef), 0);
}
