//! Cleanup after uploads, unfinished writes and crashes.

use mews_base::id::BucketId;
use mews_store::{
    DAMAGED_COUNT_KEY, Writer as _,
    table::{
        access::BucketRow,
        upload::{ManifestPart, ManifestRow, PartRow, UploadRow},
    },
};

use super::*;
use crate::gc::blocks::quarantine::read_quarantined_bytes;

const UPLOAD_ID: u64 = 77;

fn part_row(data: u64) -> PartRow {
    PartRow {
        data: test_id(data),
        size: 8,
        block_max: 8,
        etag: "e".to_owned(),
        checksum: None,
        salt: None,
        finished: None,
    }
}

fn merge_op<T: serde::Serialize>(table: Table, key: Vec<u8>, row: &T) -> Op {
    Op::Merge { table, key, value: table::encode(row), inline: None }
}

/// An upload of parts 1 to `parts`, each a block of its own, data ids like part numbers.
fn upload_parts(host: &mut Host, parts: u64) {
    for n in 1..=parts {
        host.put_data(POSITION, test_id(n), &[test_block(n)]);
        let number = u16::try_from(n).unwrap();
        let key = key::part(POSITION, test_id(UPLOAD_ID), number);
        host.apply_ops(vec![merge_op(Table::Part, key, &part_row(n))]);
    }
}

/// A manifest that names these parts, in pages.
fn write_manifest(host: &mut Host, parts: &[u64]) {
    for (page, numbers) in parts.chunks(ManifestRow::PARTS_PER_PAGE).enumerate() {
        let part = |n: &u64| ManifestPart {
            number: u16::try_from(*n).unwrap(),
            offset: 8 * n,
            part: part_row(*n),
        };
        let row = ManifestRow { parts: numbers.iter().map(part).collect(), completion: None };
        let key = key::manifest(POSITION, test_id(UPLOAD_ID), u16::try_from(page).unwrap());
        host.apply_ops(vec![merge_op(Table::Manifest, key, &row)]);
    }
}

fn enqueue_cleanup(host: &mut Host, tidy: bool) {
    let position = POSITION;
    let upload = test_id(UPLOAD_ID);
    let job = if tidy {
        QueueItem::TidyUpload { position, upload }
    } else {
        QueueItem::DropUpload { position, upload, unless: None, aborted: None }
    };
    let due = host.now.wall;
    host.apply_ops(vec![Op::Enqueue { due, job }]);
}

fn assert_empty(host: &Host) {
    use Table::{BlockCount, BlockList, BlockRef, Intent, Manifest, Part, Queue, Upload};
    for table in [Upload, Part, Manifest, Intent, BlockList, BlockRef, BlockCount, Queue] {
        assert_eq!(host.count(table), 0, "{table:?}");
    }
    assert_eq!(host.blocks().len(), 0);
}

#[test]
fn interrupted_cleanup_of_aborted_upload_leaves_no_garbage() {
    for after in 0.. {
        let mut host = bare_host(1);
        upload_parts(&mut host, 5);
        enqueue_cleanup(&mut host, false);
        let broken = host.interrupt_job(Job::Queue, after);
        host.crash();
        host.run_jobs_for_days();
        assert_empty(&host);
        if !broken {
            break;
        }
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn interrupted_cleanup_of_completed_upload_keeps_used_parts() {
    for after in 0.. {
        let mut host = bare_host(2);
        upload_parts(&mut host, 6);
        write_manifest(&mut host, &[2, 3, 5]);
        enqueue_cleanup(&mut host, true);
        let broken = host.interrupt_job(Job::Queue, after);
        host.crash();
        host.assert_blocks_sound();
        host.run_jobs_for_days();
        host.assert_blocks_sound();
        assert_eq!(host.count(Table::Part), 0);
        assert_eq!(host.blocks(), [2, 3, 5].map(|n| test_block(n).hash()).into());
        // Later the object is deleted.
        enqueue_cleanup(&mut host, false);
        host.run_jobs_for_days();
        assert_empty(&host);
        if !broken {
            break;
        }
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn upload_cleanups_are_idempotent_in_any_order() {
    for order in [[true, false, true], [false, true, false], [false, true, true]] {
        let mut host = bare_host(3);
        upload_parts(&mut host, 600);
        write_manifest(&mut host, &(1..=590).collect::<Vec<_>>());
        for tidy in order {
            enqueue_cleanup(&mut host, tidy);
            host.interrupt_job(Job::Queue, 4);
        }
        host.run_jobs_for_days();
        assert_empty(&host);
    }
}

#[test]
fn only_intents_of_earlier_processes_are_dropped() {
    let mut host = bare_host(4);
    for (data, boot) in [(1, 1), (2, 2)] {
        host.put_data(POSITION, test_id(data), &[test_block(data)]);
        host.apply_ops(vec![intent_op(
            POSITION,
            test_id(data),
            IntentRow::writing(boot, NodeId([1; 32]), None),
        )]);
    }
    host.apply_ops(vec![intent_op(POSITION, test_id(3), IntentRow::Done)]);
    host.view_mut().boot = 2;
    host.run_jobs_for_days();
    host.assert_blocks_sound();
    assert_eq!(host.blocks(), [test_block(2).hash()].into());
    assert_eq!(host.count(Table::Intent), 1, "closed ones are collected");
    host.view_mut().boot = 3;
    host.run_jobs_for_days();
    assert_empty(&host);
}

#[test]
fn intent_completed_during_cleanup_keeps_its_data() {
    let mut host = bare_host(5);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    host.apply_ops(vec![intent_op(
        POSITION,
        test_id(1),
        IntentRow::writing(0, NodeId([1; 32]), None),
    )]);
    let seed = host.seed.child();
    let (task, slot) = create_task(Job::Intents, host.view.clone(), seed);
    let mut running = host.start_task(task);
    // The job reads its saved position first.
    running.advance(&mut host, 0);
    running.advance(&mut host, 0);
    // The page has been read; the writer's last batch overtakes the job's.
    host.apply_ops(vec![intent_op(POSITION, test_id(1), IntentRow::Done)]);
    while !running.is_done() {
        running.advance(&mut host, 0);
    }
    assert_eq!(slot.get().map(|ended| ended.outcome), Some(JobOutcome::Done));
    host.run_jobs_for_days();
    host.assert_blocks_sound();
    assert_eq!(host.blocks(), [test_block(1).hash()].into());
}

#[test]
fn only_uploads_of_deleted_buckets_are_aborted() {
    let mut host = bare_host(6);
    host.view_mut().config.upload_idle_max = None;
    let buckets = [(BucketId([1; 16]), false), (BucketId([2; 16]), true)];
    for (bucket, deleted) in buckets {
        let row = BucketRow { created: host.now.wall, shards: 1, deleted, ..BucketRow::default() };
        host.apply_ops(vec![merge_op(Table::Bucket, bucket.0.to_vec(), &row)]);
        for n in 0..70_u64 {
            let name = format!("key-{n}");
            let shard = key::shard_of(name.as_bytes(), 1);
            let open = UploadRow::Open(Default::default());
            let upload = key::upload(bucket, shard, name.as_bytes(), test_id(n));
            host.apply_ops(vec![merge_op(Table::Upload, upload, &open)]);
            let position = Position::of_shard(bucket, shard);
            let data = test_id(1000 + n + 1000 * u64::from(deleted));
            host.put_data(position, data, &[test_block(n)]);
            let part = key::part(position, test_id(n), 1);
            let row = PartRow { data, ..part_row(0) };
            host.apply_ops(vec![merge_op(Table::Part, part, &row)]);
        }
    }
    assert_eq!(host.run(Job::Uploads), JobOutcome::Done);
    host.run_jobs_for_days();
    host.assert_blocks_sound();
    assert_eq!((host.count(Table::Upload), host.count(Table::Part)), (70, 70));
    assert_eq!(host.count(Table::BlockRef), 70);
}

#[test]
#[ignore = "left to .ci/run"]
fn only_orphaned_blocks_are_quarantined() {
    let mut host = bare_host(7);
    let blocks: Vec<Payload> = (0..1000).map(test_block).collect();
    let (kept, orphans) = blocks.split_at(600);
    host.put_data(POSITION, test_id(1), kept);
    assert!(host.files.store(orphans).iter().all(Result::is_ok));
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    assert_eq!(host.blocks().len(), 1000, "too young");
    host.elapse(Duration::from_secs(3601));
    let young = test_block(5000);
    assert_eq!(host.files.store(std::slice::from_ref(&young)), [Ok(())]);
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    host.assert_blocks_sound();
    assert_eq!(host.blocks().len(), 601);
    assert_eq!(host.disk.list_files().len(), 1002, "they are kept, and the marker is there");
    host.elapse(Duration::from_hours(7 * 24));
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    assert_eq!(host.blocks().len(), 600, "the young one is set aside now");
}

/// With an empty database, or that of another store, every block looks orphaned.
#[test]
#[ignore = "left to .ci/run"]
fn wrong_database_does_not_delete_blocks() {
    for (blocks, verdict) in [(100, JobOutcome::Done), (1100, JobOutcome::Failed)] {
        let mut host = bare_host(9);
        host.put_data(POSITION, test_id(1), &(0..blocks).map(test_block).collect::<Vec<_>>());
        let right = std::mem::take(&mut host.store);
        for _ in 0..10 {
            host.elapse(Duration::from_hours(24));
            assert_eq!(host.run(Job::Orphans), verdict);
        }
        let unclaimed = host.run_flow(|cx| async move { read_quarantined_bytes(&cx).await });
        assert!(unclaimed.unwrap() > 0, "the statistics explain the space");
        host.store = right;
        host.assert_blocks_sound();
    }
}

/// An operator puts an older snapshot back, and the next day the latest database again.
#[test]
fn undone_snapshot_restore_loses_no_blocks() {
    let mut host = bare_host(10);
    host.put_data(POSITION, test_id(1), &(0..200).map(test_block).collect::<Vec<_>>());
    let older = host.store.clone();
    host.put_data(POSITION, test_id(2), &(200..300).map(test_block).collect::<Vec<_>>());
    let latest = std::mem::replace(&mut host.store, older);
    host.elapse(Duration::from_hours(24));
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    assert_eq!(host.blocks().len(), 200);
    host.elapse(Duration::from_hours(6 * 24));
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    host.store = latest;
    host.assert_blocks_sound();
    assert_eq!(host.blocks().len(), 300);
}

/// Runs the orphan job with a temporarily changed view. Returns the number of blocks left.
fn run_orphans_with_view(host: &mut Host, change: impl FnOnce(&mut View)) -> usize {
    let right = host.view.clone();
    change(host.view_mut());
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    host.view = right;
    host.blocks().len()
}

/// A node that has left the layout is not complete by any later one. It has no rows that might
/// still come.
#[test]
fn node_without_role_quarantines_its_orphans() {
    let mut host = bare_host(12);
    assert!(
        host.files.store(&(0..5).map(test_block).collect::<Vec<_>>()).iter().all(Result::is_ok)
    );
    host.elapse(Duration::from_hours(24));
    let without = |view: &mut View| {
        let other = View::single(NodeId([9; 32]), 1, Config::default());
        view.ring = other.ring;
        view.complete_version = 0;
    };
    assert_eq!(run_orphans_with_view(&mut host, without), 0);
}

#[test]
fn orphan_scan_is_skipped_while_rows_may_be_missing() {
    let mut host = bare_host(11);
    assert!(
        host.files.store(&(0..5).map(test_block).collect::<Vec<_>>()).iter().all(Result::is_ok)
    );
    host.elapse(Duration::from_hours(24));
    let lacks: [fn(&mut View); 3] = [
        |view| view.recovering = true,
        |view| view.complete_version = 0,
        |view| view.ring = Ring::empty(),
    ];
    for lack in lacks {
        assert_eq!(run_orphans_with_view(&mut host, lack), 5);
    }
    // A damaged row may be the one that counts them.
    host.store.put(Table::Meta, DAMAGED_COUNT_KEY, &table::encode(&1_u64)).unwrap();
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    assert_eq!(host.blocks().len(), 5);
    host.store.delete(Table::Meta, DAMAGED_COUNT_KEY).unwrap();
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    assert_eq!(host.blocks().len(), 0);
}

#[test]
fn damaged_row_does_not_block_intent_cleanup() {
    let mut host = bare_host(8);
    for n in [1, 3] {
        host.put_data(POSITION, test_id(n), &[test_block(n)]);
        host.apply_ops(vec![intent_op(
            POSITION,
            test_id(n),
            IntentRow::writing(0, NodeId([1; 32]), None),
        )]);
    }
    let damaged = key::intent(POSITION, test_id(2));
    mews_store::Writer::put(&mut host.store, Table::Intent, &damaged, b"?").unwrap();
    let bucket = [0; 16];
    mews_store::Writer::put(&mut host.store, Table::Bucket, &bucket, b"?").unwrap();
    let upload = key::upload(BucketId(bucket), 0, b"key", test_id(3));
    let open = UploadRow::Open(Default::default());
    host.apply_ops(vec![merge_op(Table::Upload, upload, &open)]);
    assert_eq!(host.run(Job::Intents), JobOutcome::Failed);
    assert_eq!(host.run(Job::Uploads), JobOutcome::Failed);
    host.run(Job::Queue);
    assert_eq!(host.count(Table::BlockRef), 0);
}
