//! Repairs correct damage, survive restarts, and can be cancelled.

use mews_base::id::BucketId;
use mews_store::{
    Writer as _,
    block::files::{BlockStore, BlockStoreOptions, DataDir, DataFsync},
    digest::CompareQuery,
    table::{
        CounterRow,
        access::BucketRow,
        object::{BlockListRef, Content, Meta, ObjectRow},
        upload::{ManifestRow, PartRow, UploadRow},
    },
};

use super::*;
use crate::repair::{
    Repair, Unrepaired, cancel, launch, list_failures, list_running,
    unclaimed::{Freeing, launch_search},
};

const DAMAGED_ROWS: &str = gc::veto::Doubt::Damage.describe_wait();
const HELD_ROWS: &str = gc::veto::Doubt::HeldRows.describe_wait();

const THREE_DAYS: Duration = Duration::from_hours(3 * 24);

/// `mews repair`, with `--yes` where that applies. Returns false if the repair is running already.
pub(super) fn order_repair(cluster: &mut Cluster, index: usize, which: Repair) -> bool {
    let order = move |cx| async move {
        match which.searches_unclaimed_data() {
            true => launch_search(&cx, which, Freeing::Confirmed).await,
            false => launch(&cx, which).await,
        }
    };
    cluster.run_flow(index, order).unwrap()
}

pub(super) fn run_repair(cluster: &mut Cluster, index: usize, which: Repair) {
    assert!(order_repair(cluster, index, which));
    finish_repairs(cluster, index);
}

pub(super) fn finish_repairs(cluster: &mut Cluster, index: usize) {
    for _ in 0..10_000 {
        match cluster.run(index, Job::Repair) {
            JobOutcome::Done | JobOutcome::Stalled(DAMAGED_ROWS | HELD_ROWS) => return,
            verdict => assert_eq!(verdict, JobOutcome::Paused),
        }
    }
    panic!("a repair does not end");
}

/// A data ID with the current time.
fn now_id(cluster: &Cluster, number: u64) -> VersionId {
    VersionId::new(Stamp::from_wall(cluster.hosts[0].now.wall), number.to_be_bytes())
}

fn live_reference(data: VersionId, block: &Payload) -> Op {
    ref_row(data, block)
}

#[test]
#[ignore = "left to .ci/run"]
fn block_repair_finds_and_fetches_missing_files() {
    let blocks: Vec<Payload> = (0..600).map(test_block).collect();
    let mut cluster = fully_replicated(2);
    for host in &mut cluster.hosts {
        host.put_data(POSITION, test_id(1), &blocks);
    }
    (0..2).for_each(|index| assert_eq!(cluster.run(index, Job::Fetch), JobOutcome::Done));
    blocks[..300].iter().for_each(|block| cluster.hosts[1].lose_block(block.hash()));
    run_repair(&mut cluster, 1, Repair::Blocks);
    assert_eq!(cluster.hosts[1].count(Table::Fetch), 300);
    let missing = cluster.run_to_end(1, Job::Repair).missing;
    assert_eq!(missing.map(|missing| missing.queued), Some(300), "told before they are fetched");
    while cluster.hosts[1].count(Table::Fetch) > 0 {
        cluster.run(1, Job::Fetch);
    }
    cluster.hosts[1].assert_blocks_sound();
}

#[test]
#[ignore = "left to .ci/run"]
fn replaced_data_disk_is_detected_and_refilled() {
    let blocks: Vec<Payload> = (0..400).map(test_block).collect();
    let mut cluster = fully_replicated(3);
    for host in &mut cluster.hosts {
        host.put_data(POSITION, test_id(1), &blocks);
    }
    for index in 0..3 {
        assert_eq!(cluster.run(index, Job::Fetch), JobOutcome::Done);
    }
    blocks.iter().for_each(|block| cluster.hosts[1].lose_block(block.hash()));
    cluster.hosts[1].view_mut().boot += 1;
    cluster.run(1, Job::Fetch);
    while cluster.hosts[1].count(Table::Fetch) > 0 {
        cluster.run(1, Job::Fetch);
    }
    cluster.hosts[1].assert_blocks_sound();
}

/// Without another copy, the blocks stay missing; they are known, and not looked for again each
/// minute.
#[test]
fn unfetchable_blocks_do_not_repeat_the_full_check() {
    let blocks: Vec<Payload> = (0..40).map(test_block).collect();
    let mut cluster = fully_replicated(1);
    cluster.hosts[0].put_data(POSITION, test_id(1), &blocks);
    assert_eq!(cluster.run(0, Job::Fetch), JobOutcome::Done);
    blocks.iter().for_each(|block| cluster.hosts[0].lose_block(block.hash()));
    cluster.run(0, Job::Scrub);
    cluster.run(0, Job::Fetch);
    while cluster.hosts[0].count(Table::Fetch) > 0 {
        cluster.run(0, Job::Fetch);
    }
    assert_eq!(cluster.hosts[0].count(Table::BlockError), 40);
    cluster.run(0, Job::Scrub);
    let check = cluster.run_to_end(0, Job::Repair).missing.map(|missing| missing.check);
    assert_eq!(check, Some(mews_cluster::job::BlockCheck::Passed));
    // Once their data is deleted, the blocks no longer count as missing.
    let now = cluster.hosts[0].now.wall;
    cluster.hosts[0].apply_ops(vec![drop_data_op(now, test_id(1))]);
    while cluster.run(0, Job::Queue) == JobOutcome::Paused {}
    assert_eq!(cluster.hosts[0].count(Table::BlockError), 0);
}

#[test]
fn reference_repair_drops_only_orphaned_references() {
    for replicas in [1, 3] {
        let mut cluster = fully_replicated(replicas);
        let blocks: Vec<Payload> = (0..4).map(test_block).collect();
        let being_written = test_id(3);
        for host in &mut cluster.hosts[..replicas] {
            host.put_data(POSITION, test_id(1), &blocks[..1]);
            let writing = IntentRow::writing(1, node_id(0), None);
            host.apply_ops(vec![
                live_reference(test_id(2), &blocks[1]),
                live_reference(being_written, &blocks[2]),
                intent_op(POSITION, being_written, writing),
            ]);
        }
        let fresh = now_id(&cluster, 4);
        (0..replicas).for_each(|index| {
            cluster.hosts[index].apply_ops(vec![live_reference(fresh, &blocks[3])])
        });
        for index in 0..replicas {
            run_repair(&mut cluster, index, Repair::BlockRefs);
        }
        for host in &cluster.hosts {
            let refs = host.store.rows(Table::BlockRef).filter_map(|(row_key, value)| {
                let row: BlockRefRow = table::decode(Table::BlockRef, value).unwrap();
                row.is_live().then(|| VersionId::from_slice(&row_key[32..]).unwrap())
            });
            let left: BTreeSet<VersionId> = refs.collect();
            assert_eq!(left, BTreeSet::from([test_id(1), being_written, fresh]));
        }
        cluster.elapse(THREE_DAYS);
        run_repair(&mut cluster, 0, Repair::BlockRefs);
        let info = cluster.run_flow(0, {
            let hash = blocks[3].hash();
            move |cx| async move { crate::block::inspect::read_info(&cx, hash).await }
        });
        assert!(info.unwrap().referrers.iter().all(|referrer| !referrer.row.is_live()), "now old");
    }
}

/// A write was interrupted between a block's reference and its list row. Dropping the data only
/// follows the list.
#[test]
fn reference_repair_drops_references_of_interrupted_write() {
    let mut cluster = fully_replicated(3);
    let blocks: Vec<Payload> = (0..2).map(test_block).collect();
    for host in &mut cluster.hosts {
        host.put_data(POSITION, test_id(1), &blocks[..1]);
        let writing = IntentRow::writing(1, node_id(0), None);
        host.apply_ops(vec![
            live_reference(test_id(1), &blocks[1]),
            intent_op(POSITION, test_id(1), writing),
        ]);
        host.view_mut().boot = 2;
    }
    (0..3).for_each(|index| run_repair(&mut cluster, index, Repair::BlockRefs));
    for host in &mut cluster.hosts {
        let mut refs = host.store.rows(Table::BlockRef);
        let is_dropped = |value| table::decode(Table::BlockRef, value) == Ok(BlockRefRow::Dropped);
        assert!(refs.all(|(_, value)| is_dropped(value)));
    }
}

#[test]
fn reference_repair_restores_missing_references() {
    let mut cluster = fully_replicated(3);
    let blocks: Vec<Payload> = (0..20).map(test_block).collect();
    for host in &mut cluster.hosts {
        host.put_data(POSITION, test_id(1), &blocks);
        let lost = blocks[5..9].iter().map(|block| Op::Remove {
            table: Table::BlockRef,
            key: key::block_ref(block.hash(), test_id(1)),
        });
        let lost = lost.collect();
        host.apply_ops(lost);
        assert_eq!(host.count(Table::BlockRef), 16);
    }
    (0..3).for_each(|index| run_repair(&mut cluster, index, Repair::BlockRefs));
    for host in &mut cluster.hosts {
        assert_eq!(host.count(Table::BlockRef), 20);
        host.elapse(DELAYS.block);
        assert_eq!(host.run(Job::Queue), JobOutcome::Done);
        host.assert_blocks_sound();
    }
}

pub(super) fn bucket_rows(bucket: BucketId) -> Vec<Op> {
    let meta = Meta { size: 5, ..Meta::default() };
    let content = Content::Blocks(meta, BlockListRef { data: test_id(1), block_max: 8 });
    let row =
        BucketRow { created: Timestamp(1), shards: 1, deleted: false, ..BucketRow::default() };
    let merge = |table, key: Vec<u8>, value| Op::Merge { table, key, value, inline: None };
    vec![
        merge(Table::Bucket, bucket.0.to_vec(), table::encode(&row)),
        merge(
            Table::Object,
            key::object(bucket, 0, b"key"),
            table::encode(&ObjectRow::new(test_id(9), content)),
        ),
    ]
}

/// An open upload with a part of 20 bytes.
fn upload_rows(bucket: BucketId) -> Vec<Op> {
    let open = UploadRow::Open(Default::default());
    let data = test_id(3);
    let etag = String::new();
    let part =
        PartRow { data, size: 20, block_max: 8, etag, checksum: None, salt: None, finished: None };
    let merge = |table, key, value| Op::Merge { table, key, value, inline: None };
    let part_key = key::part(Position::of_shard(bucket, 0), test_id(5), 1);
    vec![
        merge(Table::Upload, key::upload(bucket, 0, b"key", test_id(5)), table::encode(&open)),
        merge(Table::Part, part_key, table::encode(&part)),
    ]
}

#[test]
fn repairs_correct_wrong_counters_and_fingerprints() {
    let mut cluster = fully_replicated(1);
    let bucket = BucketId([5; 16]);
    let host = &mut cluster.hosts[0];
    let blocks: Vec<Payload> = (0..100).map(test_block).collect();
    host.put_data(POSITION, test_id(1), &blocks);
    host.put_data(POSITION, test_id(2), &blocks[..7]);
    host.apply_ops(bucket_rows(bucket));
    host.apply_ops(upload_rows(bucket));
    let right = host.store.clone();
    let count = |refs| table::encode(&BlockCountRow { refs, ..BlockCountRow::default() });
    for (block, refs) in [(3, 9), (50, 0)] {
        let key = key::block_count(blocks[block].hash());
        host.store.put(Table::BlockCount, &key, &count(refs)).unwrap();
    }
    host.store.delete(Table::BlockCount, &key::block_count(blocks[80].hash())).unwrap();
    let wrong = CounterRow { objects: 4, bytes: 1, uploads: 2, parts: 3, versions: 5, metadata: 6 };
    host.store.put(Table::Counter, &bucket.0, &table::encode(&wrong)).unwrap();
    let upload = key::intent(Position::of_shard(bucket, 0), test_id(5));
    host.store.delete(Table::OpenUpload, &upload).unwrap();
    let fingerprints: Vec<Vec<u8>> =
        right.rows(Table::Fingerprint).map(|(key, _)| key.to_vec()).collect();
    let position = fingerprints.iter().find(|key| key[1..] == POSITION.0.to_be_bytes()).unwrap();
    host.store.delete(Table::Fingerprint, position).unwrap();
    for which in [Repair::Counters, Repair::Tables] {
        run_repair(&mut cluster, 0, which);
    }
    let host = &cluster.hosts[0];
    for table in [Table::BlockCount, Table::Counter, Table::OpenUpload, Table::Fingerprint] {
        let rows = |store: &MapStore| -> Vec<(Vec<u8>, Vec<u8>)> {
            store.rows(table).map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
        };
        assert_eq!(rows(&host.store), rows(&right), "{table:?}");
    }
    host.assert_blocks_sound();
    let question = CompareQuery::Positions(vec![(Table::BlockList, POSITION, POSITION)]);
    assert!(answer_read(&Read::Compare(question), &host.store).is_ok());
}

#[test]
fn repairs_drop_orphaned_data_and_uploads() {
    let mut cluster = fully_replicated(1);
    let bucket = BucketId([5; 16]);
    let position = Position::of_shard(bucket, 0);
    let blocks: Vec<Payload> = (0..6).map(test_block).collect();
    let leaked = test_id(2);
    let of_part = test_id(3);
    let fresh = now_id(&cluster, 4);
    let host = &mut cluster.hosts[0];
    host.apply_ops(bucket_rows(bucket));
    for (data, blocks) in [
        (test_id(1), &blocks[..2]),
        (leaked, &blocks[2..3]),
        (of_part, &blocks[3..4]),
        (fresh, &blocks[4..5]),
    ] {
        host.put_data(position, data, blocks);
    }
    let part = PartRow {
        data: of_part,
        size: 8,
        block_max: 8,
        etag: "ab".to_owned(),
        checksum: None,
        salt: None,
        finished: None,
    };
    let key = key::part(position, test_id(8), 1);
    host.apply_ops(vec![Op::Merge {
        table: Table::Part,
        key,
        value: table::encode(&part),
        inline: None,
    }]);
    run_repair(&mut cluster, 0, Repair::Versions);
    assert_eq!(cluster.run(0, Job::Queue), JobOutcome::Done);
    let listed = |cluster: &Cluster| -> BTreeSet<VersionId> {
        let rows = cluster.hosts[0].store.rows(Table::BlockList);
        rows.map(|(key, _)| VersionId::from_slice(&key[2..18]).unwrap()).collect()
    };
    assert_eq!(listed(&cluster), BTreeSet::from([test_id(1), of_part, fresh]));
    run_repair(&mut cluster, 0, Repair::Uploads);
    (0..2).for_each(|_| assert_eq!(cluster.run(0, Job::Queue), JobOutcome::Done));
    assert_eq!(listed(&cluster), BTreeSet::from([test_id(1), fresh]));
    assert_eq!(cluster.hosts[0].count(Table::Part), 0);
}

/// The only node that knew the object has lost its database, and with it the work that the object's
/// replacement had left.
#[test]
fn a_manifest_without_an_object_is_dropped() {
    let mut cluster = fully_replicated(3);
    let bucket = BucketId([5; 16]);
    let position = Position::of_shard(bucket, 0);
    let merge = |table, key, value| Op::Merge { table, key, value, inline: None };
    let closed = UploadRow::Closed { etag: Some("ab".to_owned()) };
    let manifest = ManifestRow { completion: None, parts: vec![] };
    for host in &mut cluster.hosts {
        host.apply_ops(vec![
            merge(
                Table::Upload,
                key::upload(bucket, 0, b"key", test_id(8)),
                table::encode(&closed),
            ),
            merge(
                Table::Manifest,
                key::manifest(position, test_id(8), 0),
                table::encode(&manifest),
            ),
            intent_op(position, test_id(8), IntentRow::Done),
        ]);
    }
    (0..3).for_each(|index| run_repair(&mut cluster, index, Repair::Uploads));
    for index in 0..3 {
        while cluster.run(index, Job::Queue) == JobOutcome::Paused {}
        assert_eq!(cluster.hosts[index].count(Table::Manifest), 0);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn repair_resumes_after_restart_and_can_be_cancelled() {
    let mut cluster = fully_replicated(1);
    finish_repairs(&mut cluster, 0);
    cluster.hosts[0].put_data(POSITION, test_id(1), &(0..2000).map(test_block).collect::<Vec<_>>());
    let start = |cluster: &mut Cluster| {
        cluster.run_flow(0, |cx| async move { launch(&cx, Repair::Blocks).await })
    };
    let running = |cluster: &mut Cluster| {
        cluster.run_flow(0, |cx| async move { list_running(&cx).await }).unwrap()
    };
    assert_eq!(start(&mut cluster), Ok(true));
    assert_eq!(start(&mut cluster), Ok(false), "it is under way");
    assert!(cluster.hosts[0].interrupt_job(Job::Repair, 16));
    cluster.hosts[0].crash();
    let [(Repair::Blocks, row)] = &running(&mut cluster)[..] else { panic!("one repair") };
    assert!(row.checked > 0 && row.checked < 2000 && row.thousandths() > 0, "{row:?}");
    finish_repairs(&mut cluster, 0);
    assert_eq!(running(&mut cluster), []);
    assert_eq!(start(&mut cluster), Ok(true));
    assert!(cluster.hosts[0].interrupt_job(Job::Repair, 16));
    let called_off = cluster.run_flow(0, |cx| async move { cancel(&cx, Repair::Blocks).await });
    assert_eq!(called_off, Ok(true));
    finish_repairs(&mut cluster, 0);
    assert_eq!(running(&mut cluster), []);
}

#[test]
fn periodic_repairs_run_after_a_month() {
    let mut host = bare_host(7);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    assert_eq!(host.run(Job::Repair), JobOutcome::Done);
    let performed = host.trace.len();
    assert_eq!(host.run(Job::Repair), JobOutcome::Done);
    let idle = host.trace.len() - performed;
    host.elapse(Duration::from_hours(31 * 24));
    let performed = host.trace.len();
    while host.run(Job::Repair) != JobOutcome::Done {}
    assert!(host.trace.len() - performed > idle + 4, "references and files were gone through");
    host.assert_blocks_sound();
}

#[test]
fn purge_deletes_only_objects_that_contain_the_block() {
    let mut cluster = fully_replicated(3);
    let bucket = BucketId([5; 16]);
    let position = Position::of_shard(bucket, 0);
    let blocks: Vec<Payload> = (0..3).map(test_block).collect();
    let object = |key: &[u8], number: u64, data: u64| Op::Merge {
        table: Table::Object,
        key: key::object(bucket, 0, key),
        value: table::encode(&ObjectRow::new(
            test_id(number),
            Content::Blocks(Meta::default(), BlockListRef { data: test_id(data), block_max: 8 }),
        )),
        inline: None,
    };
    for host in &mut cluster.hosts {
        for (data, blocks) in [(21, &blocks[..2]), (22, &blocks[1..]), (23, &blocks[2..])] {
            let refs: Vec<Op> = blocks
                .iter()
                .map(|block| Op::Merge {
                    table: Table::BlockRef,
                    key: key::block_ref(block.hash(), test_id(data)),
                    value: table::encode(&BlockRefRow::Live { owner: Some(position) }),
                    inline: None,
                })
                .collect();
            host.apply_ops(refs);
        }
        host.apply_ops(vec![object(b"a", 11, 21), object(b"b", 12, 22), object(b"c", 13, 23)]);
    }
    let lost = blocks[1].hash();
    let purged = cluster.run_flow(0, move |cx| async move {
        crate::block::purge::purge_blocks(&cx, &[lost]).await
    });
    let purged = purged.unwrap();
    assert_eq!((purged.objects, purged.uploads, purged.unknown, purged.more), (2, 0, 0, false));
    assert_eq!(purged.unneeded, [lost]);
    for host in &cluster.hosts {
        let live = host.store.rows(Table::Object).filter(|(_, value)| {
            let row: ObjectRow = table::decode(Table::Object, value).unwrap();
            row.content != Content::Deleted
        });
        let keys: Vec<Vec<u8>> =
            live.map(|(row_key, _)| key::parse_object_key(row_key).to_vec()).collect();
        assert_eq!(keys, [b"c"]);
    }
}

#[test]
fn purge_reads_past_the_references_that_an_earlier_one_has_dropped() {
    let mut cluster = fully_replicated(1);
    let lost = test_block(0).hash();
    let dropped = (0..=crate::block::purge::REFS_MAX as u64).map(|number| Op::Merge {
        table: Table::BlockRef,
        key: key::block_ref(lost, test_id(number)),
        value: table::encode(&BlockRefRow::Dropped),
        inline: None,
    });
    cluster.hosts[0].apply_ops(dropped.collect());
    let purged = cluster.run_flow(0, move |cx| async move {
        crate::block::purge::purge_blocks(&cx, &[lost]).await
    });
    assert_eq!(purged.unwrap().unneeded, [lost]);
}

#[test]
fn rebalance_reports_unmoved_blocks_until_it_succeeds() {
    let mut cluster = fully_replicated(1);
    let host = &mut cluster.hosts[0];
    let open = |dirs: &[(&str, bool)]| {
        let dir = |(path, read_only): &(&str, bool)| DataDir {
            path: (*path).to_owned(),
            capacity: 1,
            read_only: *read_only,
        };
        let options = BlockStoreOptions {
            fsync: DataFsync::Batch,
            reserve: Some(0),
            ..BlockStoreOptions::default()
        };
        Arc::new(
            BlockStore::open(host.disk.clone(), dirs.iter().map(dir).collect(), options).unwrap(),
        )
    };
    assert_eq!(open(&[("old", false)]).store(&[test_block(1), test_block(2)]), [Ok(()), Ok(())]);
    host.files = open(&[("old", true), ("new", false)]);
    for (total, expected) in
        [(0, vec![(Repair::Rebalance, Unrepaired { count: 2, names: vec![] })]), (1 << 30, vec![])]
    {
        cluster.hosts[0].disk.set_capacity(total);
        run_repair(&mut cluster, 0, Repair::Rebalance);
        let failures = cluster.run_flow(0, |cx| async move { list_failures(&cx).await });
        assert_eq!(failures, Ok(expected));
    }
}

#[test]
fn a_cancelled_rebalance_counts_as_unfinished() {
    let failures = fully_replicated(1).run_flow(0, |cx| async move {
        launch(&cx, Repair::Rebalance).await?;
        cancel(&cx, Repair::Rebalance).await?;
        list_failures(&cx).await
    });
    assert_eq!(failures, Ok(vec![(Repair::Rebalance, Unrepaired::default())]));
}
