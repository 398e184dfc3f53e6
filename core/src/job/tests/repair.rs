//! Repairs correct damage, survive restarts, and can be cancelled.

use super::*;
use crate::{
    block::files::{DataDir, DataFsync, Files, FilesOptions},
    id::BucketId,
    job::{
        blocks::resync,
        repair::{DAMAGED_ROWS, Leftovers, Repair, cancel, launch, list, list_failures},
    },
    store::{DAMAGED_KEY, Writer as _, digest::Question},
    table::{
        CounterRow,
        access::BucketRow,
        object::{Content, Data, Meta, ObjectRow},
        upload::{ManifestRow, PartRow, UploadRow},
    },
};

const DAYS: Duration = Duration::from_secs(3 * 24 * 3600);

pub(super) fn repair(cluster: &mut Cluster, index: usize, which: Repair) {
    let launched =
        cluster.flow(index, move |cx, view| async move { launch(cx, &view, which).await });
    assert_eq!(launched, Ok(true));
    run_out(cluster, index);
}

pub(super) fn run_out(cluster: &mut Cluster, index: usize) {
    for _ in 0..10_000 {
        match cluster.run(index, Job::Repair) {
            Verdict::Done | Verdict::Stalled(DAMAGED_ROWS) => return,
            verdict => assert_eq!(verdict, Verdict::Paused),
        }
    }
    panic!("a repair does not end");
}

/// A data ID with the current time.
fn now_id(cluster: &Cluster, number: u64) -> VersionId {
    VersionId::new(Stamp::from_wall(cluster.hosts[0].now.wall), number.to_be_bytes())
}

fn live(data: VersionId, block: &Payload) -> Op {
    ref_row(data, block)
}

#[test]
fn files_that_are_missing_are_found_and_fetched() {
    let blocks: Vec<Payload> = (0..600).map(block).collect();
    let mut cluster = replicated(2);
    for world in &mut cluster.hosts {
        world.put_data(HERE, id(1), &blocks);
    }
    (0..2).for_each(|index| assert_eq!(cluster.run(index, Job::Fetch), Verdict::Done));
    blocks[..300].iter().for_each(|block| cluster.hosts[1].lose(block.hash()));
    repair(&mut cluster, 1, Repair::Blocks);
    assert_eq!(cluster.hosts[1].count(Table::Fetch), 300);
    let missing = cluster.end(1, Job::Repair).missing;
    assert_eq!(missing.map(|missing| missing.queued), Some(300), "told before they are fetched");
    while cluster.hosts[1].count(Table::Fetch) > 0 {
        cluster.run(1, Job::Fetch);
    }
    cluster.hosts[1].check();
}

#[test]
fn a_replaced_data_disk_is_filled_again_at_once() {
    let blocks: Vec<Payload> = (0..400).map(block).collect();
    let mut cluster = replicated(3);
    for world in &mut cluster.hosts {
        world.put_data(HERE, id(1), &blocks);
    }
    for index in 0..3 {
        assert_eq!(cluster.run(index, Job::Fetch), Verdict::Done);
        while cluster.run(index, Job::Scrub) == Verdict::Paused {}
        assert_eq!(
            cluster.flow(index, |cx, view| async move { list(cx, &view).await }),
            Ok(vec![])
        );
    }
    blocks.iter().for_each(|block| cluster.hosts[1].lose(block.hash()));
    while cluster.run(1, Job::Scrub) == Verdict::Paused {}
    run_out(&mut cluster, 1);
    while cluster.hosts[1].count(Table::Fetch) > 0 {
        cluster.run(1, Job::Fetch);
    }
    cluster.hosts[1].check();
    while cluster.run(1, Job::Scrub) == Verdict::Paused {}
    let repairs = cluster.flow(1, |cx, view| async move { list(cx, &view).await });
    assert_eq!(repairs, Ok(vec![]), "nothing is missing any more");
}

/// Without another copy, the blocks stay missing; they are known, and not looked for again each minute.
#[test]
fn blocks_that_cannot_be_fetched_are_not_searched_for_again() {
    let blocks: Vec<Payload> = (0..40).map(block).collect();
    let mut cluster = replicated(1);
    cluster.hosts[0].put_data(HERE, id(1), &blocks);
    assert_eq!(cluster.run(0, Job::Fetch), Verdict::Done);
    blocks.iter().for_each(|block| cluster.hosts[0].lose(block.hash()));
    cluster.run(0, Job::Scrub);
    run_out(&mut cluster, 0);
    while cluster.hosts[0].count(Table::Fetch) > 0 {
        cluster.run(0, Job::Fetch);
    }
    assert_eq!(cluster.hosts[0].count(Table::BlockError), 40);
    cluster.run(0, Job::Scrub);
    let repairs = cluster.flow(0, |cx, view| async move { list(cx, &view).await });
    assert_eq!(repairs, Ok(vec![]));
    // Once their data is deleted, the blocks no longer count as missing.
    let now = cluster.hosts[0].now.wall;
    cluster.hosts[0].change(vec![drop_data_op(now, id(1))]);
    while cluster.run(0, Job::Queue) == Verdict::Paused {}
    assert_eq!(cluster.hosts[0].count(Table::BlockError), 0);
}

#[test]
fn references_whose_data_is_gone_are_dropped_and_others_spared() {
    for replicas in [1, 3] {
        let mut cluster = replicated(replicas);
        let blocks: Vec<Payload> = (0..4).map(block).collect();
        let being_written = id(3);
        for index in 0..replicas {
            let world = &mut cluster.hosts[index];
            world.put_data(HERE, id(1), &blocks[..1]);
            let writing = IntentRow::writing(1, node(0), None);
            world.change(vec![
                live(id(2), &blocks[1]),
                live(being_written, &blocks[2]),
                intent_row(HERE, being_written, writing),
            ]);
        }
        let fresh = now_id(&cluster, 4);
        (0..replicas).for_each(|index| cluster.hosts[index].change(vec![live(fresh, &blocks[3])]));
        for index in 0..replicas {
            repair(&mut cluster, index, Repair::BlockRefs);
        }
        for world in &cluster.hosts {
            let refs = world.store.rows(Table::BlockRef).filter_map(|(row_key, value)| {
                let row: BlockRefRow = table::decode(Table::BlockRef, value).unwrap();
                row.is_live().then(|| VersionId::from_slice(&row_key[32..]).unwrap())
            });
            let left: BTreeSet<VersionId> = refs.collect();
            assert_eq!(left, BTreeSet::from([id(1), being_written, fresh]));
        }
        cluster.pass(DAYS);
        repair(&mut cluster, 0, Repair::BlockRefs);
        let info = cluster.flow(0, {
            let hash = blocks[3].hash();
            move |cx, view| async move { crate::job::blocks::info(cx, &view, hash).await }
        });
        assert!(info.unwrap().referrers.iter().all(|referrer| !referrer.row.is_live()), "now old");
    }
}

/// A write was interrupted between a block's reference and its list row. Dropping the data only follows the list.
#[test]
fn a_broken_off_write_leaves_no_reference_that_nothing_lists() {
    let mut cluster = replicated(3);
    let blocks: Vec<Payload> = (0..2).map(block).collect();
    for world in &mut cluster.hosts {
        world.put_data(HERE, id(1), &blocks[..1]);
        let writing = IntentRow::writing(1, node(0), None);
        world.change(vec![live(id(1), &blocks[1]), intent_row(HERE, id(1), writing)]);
        world.view_mut().boot = 2;
    }
    (0..3).for_each(|index| repair(&mut cluster, index, Repair::BlockRefs));
    for world in &mut cluster.hosts {
        let mut refs = world.store.rows(Table::BlockRef);
        let is_dropped = |value| table::decode(Table::BlockRef, value) == Ok(BlockRefRow::Dropped);
        assert!(refs.all(|(_, value)| is_dropped(value)));
    }
}

#[test]
fn listed_blocks_get_their_references_back() {
    let mut cluster = replicated(3);
    let blocks: Vec<Payload> = (0..20).map(block).collect();
    for world in &mut cluster.hosts {
        world.put_data(HERE, id(1), &blocks);
        let lost = blocks[5..9].iter().map(|block| Op::Remove {
            table: Table::BlockRef,
            key: key::block_ref(block.hash(), id(1)),
        });
        let lost = lost.collect();
        world.change(lost);
        assert_eq!(world.count(Table::BlockRef), 16);
    }
    (0..3).for_each(|index| repair(&mut cluster, index, Repair::BlockRefs));
    for world in &mut cluster.hosts {
        assert_eq!(world.count(Table::BlockRef), 20);
        world.pass(DELAYS.block);
        assert_eq!(world.run(Job::Queue), Verdict::Done);
        world.check();
    }
}

fn bucket_rows(bucket: BucketId) -> Vec<Op> {
    let meta = Meta { size: 5, ..Meta::default() };
    let content = Content::Blocks(meta, Data { data: id(1), block_max: 8 });
    let row =
        BucketRow { created: Timestamp(1), shards: 1, deleted: false, ..BucketRow::default() };
    let merge = |table, key: Vec<u8>, value| Op::Merge { table, key, value, inline: None };
    vec![
        merge(Table::Bucket, bucket.0.to_vec(), table::encode(&row)),
        merge(
            Table::Object,
            key::object(bucket, 0, b"key"),
            table::encode(&ObjectRow::new(id(9), content)),
        ),
    ]
}

/// An open upload with a part of 20 bytes.
fn upload_rows(bucket: BucketId) -> Vec<Op> {
    let open = UploadRow::Open(Default::default());
    let (data, etag) = (id(3), String::new());
    let part =
        PartRow { data, size: 20, block_max: 8, etag, checksum: None, salt: None, finished: None };
    let merge = |table, key, value| Op::Merge { table, key, value, inline: None };
    let part_key = key::part(Position::of_shard(bucket, 0), id(5), 1);
    vec![
        merge(Table::Upload, key::upload(bucket, 0, b"key", id(5)), table::encode(&open)),
        merge(Table::Part, part_key, table::encode(&part)),
    ]
}

#[test]
fn counts_and_fingerprints_that_are_wrong_are_put_right() {
    let mut cluster = replicated(1);
    let bucket = BucketId([5; 16]);
    let world = &mut cluster.hosts[0];
    let blocks: Vec<Payload> = (0..100).map(block).collect();
    world.put_data(HERE, id(1), &blocks);
    world.put_data(HERE, id(2), &blocks[..7]);
    world.change(bucket_rows(bucket));
    world.change(upload_rows(bucket));
    let right = world.store.clone();
    let count = |refs| table::encode(&BlockCountRow { refs, dropped: None });
    for (block, refs) in [(3, 9), (50, 0)] {
        let key = key::block_count(blocks[block].hash());
        world.store.put(Table::BlockCount, &key, &count(refs)).unwrap();
    }
    world.store.delete(Table::BlockCount, &key::block_count(blocks[80].hash())).unwrap();
    let wrong = CounterRow { objects: 4, bytes: 1, uploads: 2, parts: 3, versions: 5 };
    world.store.put(Table::Counter, &bucket.0, &table::encode(&wrong)).unwrap();
    let upload = key::intent(Position::of_shard(bucket, 0), id(5));
    world.store.delete(Table::OpenUpload, &upload).unwrap();
    let fingerprints: Vec<Vec<u8>> =
        right.rows(Table::Fingerprint).map(|(key, _)| key.to_vec()).collect();
    let position = fingerprints.iter().find(|key| key[1..] == HERE.0.to_be_bytes()).unwrap();
    world.store.delete(Table::Fingerprint, position).unwrap();
    for which in [Repair::Counters, Repair::Tables] {
        repair(&mut cluster, 0, which);
    }
    let world = &cluster.hosts[0];
    for table in [Table::BlockCount, Table::Counter, Table::OpenUpload, Table::Fingerprint] {
        let rows = |store: &MapStore| -> Vec<(Vec<u8>, Vec<u8>)> {
            store.rows(table).map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
        };
        assert_eq!(rows(&world.store), rows(&right), "{table:?}");
    }
    world.check();
    let question = Question::Positions(vec![(Table::BlockList, HERE, HERE)]);
    assert!(read(&Read::Compare(question), &world.store).is_ok());
}

/// An inline object of three bytes.
fn small(bucket: BucketId) -> Op {
    let meta = Meta { size: 3, ..Meta::default() };
    let value = table::encode(&ObjectRow::new(id(9), Content::Inline(meta)));
    let key = key::object(bucket, 0, b"small");
    Op::Merge { table: Table::Object, key, value, inline: Some("abc".into()) }
}

/// Damages every row of a table.
fn rot(world: &mut Host, table: Table) {
    let keys: Vec<Vec<u8>> = world.store.rows(table).map(|(key, _)| key.to_vec()).collect();
    assert!(!keys.is_empty(), "{table:?}");
    keys.iter().for_each(|key| world.store.put(table, key, b"").unwrap());
}

const REPLICATED: [Table; 5] =
    [Table::Bucket, Table::Object, Table::Inline, Table::BlockList, Table::BlockRef];

fn with_rows(replicas: usize) -> (Cluster, BucketId) {
    let mut cluster = replicated(replicas);
    let (bucket, blocks) = (BucketId([5; 16]), [block(1), block(2)]);
    for world in &mut cluster.hosts {
        world.put_data(HERE, id(1), &blocks);
        world.change(bucket_rows(bucket));
        world.change(vec![small(bucket)]);
    }
    (cluster, bucket)
}

#[test]
fn damaged_rows_are_replaced_by_those_of_other_replicas() {
    replaced(false);
}

/// The others have answered before the node learns that its own row is damaged.
#[test]
fn damaged_rows_on_a_slow_disk_are_replaced() {
    replaced(true);
}

fn replaced(slow_disks: bool) {
    let (mut cluster, _) = with_rows(3);
    cluster.slow_disks = slow_disks;
    let right = cluster.hosts[0].store.clone();
    let counted = [Table::BlockCount, Table::Counter, Table::Fingerprint];
    let all = || REPLICATED.into_iter().chain(counted);
    all().for_each(|table| rot(&mut cluster.hosts[0], table));
    repair(&mut cluster, 0, Repair::Tables);
    // The repair of tables has launched the repair of counters.
    run_out(&mut cluster, 0);
    for table in all() {
        let rows = |store: &MapStore| -> Vec<(Vec<u8>, Vec<u8>)> {
            store.rows(table).map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
        };
        assert_eq!(rows(&cluster.hosts[0].store), rows(&right), "{table:?}");
    }
    cluster.hosts[0].check();
}

#[test]
fn a_read_repairs_the_damaged_row_that_it_meets() {
    let (mut cluster, bucket) = with_rows(3);
    let mut right = cluster.hosts[0].store.clone();
    // The read also records the damage, which launches the repair of tables.
    right.put(Table::Meta, DAMAGED_KEY, &table::encode(&0_u64)).unwrap();
    for damaged in [Table::Object, Table::Inline] {
        rot(&mut cluster.hosts[0], damaged);
        for name in [&b"small"[..], b"key"] {
            let key = key::object(bucket, 0, name);
            let found = cluster.flow(0, move |cx, view| async move {
                let position = Position::of_shard(bucket, 0);
                crate::quorum::read(cx, &view, position, Read::Object { key, payload: true }).await
            });
            let Ok(crate::store::Answer::Object(Some(found))) = found else { panic!("{found:?}") };
            assert_eq!(found.inline.is_some(), name == b"small");
        }
        assert_eq!(cluster.hosts[0].store, right, "{damaged:?}");
    }
}

#[test]
fn without_replicas_a_damaged_object_is_an_error_until_it_is_written_again() {
    let (mut cluster, bucket) = with_rows(1);
    let key = key::object(bucket, 0, b"small");
    let plan = Read::Object { key, payload: true };
    for damaged in [Table::Object, Table::Inline] {
        rot(&mut cluster.hosts[0], damaged);
        repair(&mut cluster, 0, Repair::Tables);
        assert!(matches!(read(&plan, &cluster.hosts[0].store), Err(StoreError::Damaged { .. })));
        cluster.hosts[0].change(vec![small(bucket)]);
        assert!(read(&plan, &cluster.hosts[0].store).is_ok(), "{damaged:?}");
    }
}

#[test]
fn damaged_rows_are_counted_once_one_is_read_until_they_are_written_again() {
    let (mut cluster, bucket) = with_rows(1);
    let count = |cluster: &mut Cluster| {
        let resync = cluster.flow(0, |cx, view| async move { resync(cx, &view).await });
        resync.unwrap().damaged_rows
    };
    rot(&mut cluster.hosts[0], Table::Object);
    run_out(&mut cluster, 0);
    assert_eq!(count(&mut cluster), 0, "nobody has met one");
    let key = key::object(bucket, 0, b"small");
    let found = cluster.flow(0, move |cx, view| async move {
        let position = Position::of_shard(bucket, 0);
        crate::quorum::read(cx, &view, position, Read::Object { key, payload: true }).await
    });
    assert!(found.is_err());
    assert!(cluster.hosts[0].break_off(Job::Repair, 200), "it goes on with fingerprints");
    assert_eq!(count(&mut cluster), 2);
    run_out(&mut cluster, 0);
    assert_eq!(count(&mut cluster), 2);
    // A damaged row may refer to data that looks orphaned.
    repair(&mut cluster, 0, Repair::Versions);
    let waits = |cluster: &mut Cluster| {
        let repairs = cluster.flow(0, |cx, view| async move { list(cx, &view).await });
        repairs.unwrap().iter().any(|(repair, _)| *repair == Repair::Versions)
    };
    assert!(waits(&mut cluster));
    let world = &mut cluster.hosts[0];
    world.change(bucket_rows(bucket));
    world.change(vec![small(bucket)]);
    repair(&mut cluster, 0, Repair::Tables);
    assert_eq!(count(&mut cluster), 0);
    run_out(&mut cluster, 0);
    assert!(!waits(&mut cluster));
}

#[test]
fn data_and_uploads_that_nothing_names_are_dropped() {
    let mut cluster = replicated(1);
    let bucket = BucketId([5; 16]);
    let position = Position::of_shard(bucket, 0);
    let blocks: Vec<Payload> = (0..6).map(block).collect();
    let (leaked, of_part, fresh) = (id(2), id(3), now_id(&cluster, 4));
    let world = &mut cluster.hosts[0];
    world.change(bucket_rows(bucket));
    for (data, blocks) in [
        (id(1), &blocks[..2]),
        (leaked, &blocks[2..3]),
        (of_part, &blocks[3..4]),
        (fresh, &blocks[4..5]),
    ] {
        world.put_data(position, data, blocks);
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
    let key = key::part(position, id(8), 1);
    world.change(vec![Op::Merge {
        table: Table::Part,
        key,
        value: table::encode(&part),
        inline: None,
    }]);
    repair(&mut cluster, 0, Repair::Versions);
    assert_eq!(cluster.run(0, Job::Queue), Verdict::Done);
    let listed = |cluster: &Cluster| -> BTreeSet<VersionId> {
        let rows = cluster.hosts[0].store.rows(Table::BlockList);
        rows.map(|(key, _)| VersionId::from_slice(&key[2..18]).unwrap()).collect()
    };
    assert_eq!(listed(&cluster), BTreeSet::from([id(1), of_part, fresh]));
    repair(&mut cluster, 0, Repair::Uploads);
    (0..2).for_each(|_| assert_eq!(cluster.run(0, Job::Queue), Verdict::Done));
    assert_eq!(listed(&cluster), BTreeSet::from([id(1), fresh]));
    assert_eq!(cluster.hosts[0].count(Table::Part), 0);
}

/// The only node that knew the object has lost its database, and with it the work that the object's replacement had left.
#[test]
fn a_manifest_without_an_object_is_dropped() {
    let mut cluster = replicated(3);
    let bucket = BucketId([5; 16]);
    let position = Position::of_shard(bucket, 0);
    let merge = |table, key, value| Op::Merge { table, key, value, inline: None };
    let closed = UploadRow::Closed { etag: Some("ab".to_owned()) };
    let manifest = ManifestRow { completion: None, parts: vec![] };
    for world in &mut cluster.hosts {
        world.change(vec![
            merge(Table::Upload, key::upload(bucket, 0, b"key", id(8)), table::encode(&closed)),
            merge(Table::Manifest, key::manifest(position, id(8), 0), table::encode(&manifest)),
            intent_row(position, id(8), IntentRow::Done),
        ]);
    }
    (0..3).for_each(|index| repair(&mut cluster, index, Repair::Uploads));
    for index in 0..3 {
        while cluster.run(index, Job::Queue) == Verdict::Paused {}
        assert_eq!(cluster.hosts[index].count(Table::Manifest), 0);
    }
}

#[test]
fn a_repair_goes_on_after_a_restart_and_ends_when_called_off() {
    let mut cluster = replicated(1);
    run_out(&mut cluster, 0);
    cluster.hosts[0].put_data(HERE, id(1), &(0..2000).map(block).collect::<Vec<_>>());
    let start = |cluster: &mut Cluster| {
        cluster.flow(0, |cx, view| async move { launch(cx, &view, Repair::Blocks).await })
    };
    let running = |cluster: &mut Cluster| {
        cluster.flow(0, |cx, view| async move { list(cx, &view).await }).unwrap()
    };
    assert_eq!(start(&mut cluster), Ok(true));
    assert_eq!(start(&mut cluster), Ok(false), "it is under way");
    assert!(cluster.hosts[0].break_off(Job::Repair, 16));
    cluster.hosts[0].crash();
    let [(Repair::Blocks, row)] = &running(&mut cluster)[..] else { panic!("one repair") };
    assert!(row.checked > 0 && row.checked < 2000 && row.thousandths() > 0, "{row:?}");
    run_out(&mut cluster, 0);
    assert_eq!(running(&mut cluster), []);
    assert_eq!(start(&mut cluster), Ok(true));
    assert!(cluster.hosts[0].break_off(Job::Repair, 16));
    let called_off =
        cluster.flow(0, |cx, view| async move { cancel(cx, &view, Repair::Blocks).await });
    assert_eq!(called_off, Ok(true));
    run_out(&mut cluster, 0);
    assert_eq!(running(&mut cluster), []);
}

#[test]
fn files_are_moved_to_where_they_belong_once_a_month() {
    let mut world = world(7);
    world.put_data(HERE, id(1), &[block(1)]);
    assert_eq!(world.run(Job::Repair), Verdict::Done);
    let performed = world.trace.len();
    assert_eq!(world.run(Job::Repair), Verdict::Done);
    let idle = world.trace.len() - performed;
    world.pass(Duration::from_secs(31 * 24 * 3600));
    let performed = world.trace.len();
    while world.run(Job::Repair) != Verdict::Done {}
    assert!(world.trace.len() - performed > idle + 4, "references and files were gone through");
    world.check();
}

#[test]
fn a_block_that_is_given_up_takes_its_objects_with_it_and_no_others() {
    let mut cluster = replicated(3);
    let bucket = BucketId([5; 16]);
    let position = Position::of_shard(bucket, 0);
    let blocks: Vec<Payload> = (0..3).map(block).collect();
    let object = |key: &[u8], number: u64, data: u64| Op::Merge {
        table: Table::Object,
        key: key::object(bucket, 0, key),
        value: table::encode(&ObjectRow::new(
            id(number),
            Content::Blocks(Meta::default(), Data { data: id(data), block_max: 8 }),
        )),
        inline: None,
    };
    for world in &mut cluster.hosts {
        for (data, blocks) in [(21, &blocks[..2]), (22, &blocks[1..]), (23, &blocks[2..])] {
            let refs: Vec<Op> = blocks
                .iter()
                .map(|block| Op::Merge {
                    table: Table::BlockRef,
                    key: key::block_ref(block.hash(), id(data)),
                    value: table::encode(&BlockRefRow::Live { owner: Some(position) }),
                    inline: None,
                })
                .collect();
            world.change(refs);
        }
        world.change(vec![object(b"a", 11, 21), object(b"b", 12, 22), object(b"c", 13, 23)]);
    }
    let lost = blocks[1].hash();
    let purged = cluster
        .flow(0, move |cx, view| async move { crate::job::purge::purge(cx, &view, lost).await });
    let purged = purged.unwrap();
    assert_eq!((purged.objects, purged.uploads, purged.unknown, purged.more), (2, 0, 0, false));
    for world in &cluster.hosts {
        let live = world.store.rows(Table::Object).filter(|(_, value)| {
            let row: ObjectRow = table::decode(Table::Object, value).unwrap();
            row.content != Content::Deleted
        });
        let keys: Vec<Vec<u8>> =
            live.map(|(row_key, _)| key::object_key(row_key).to_vec()).collect();
        assert_eq!(keys, [b"c"]);
    }
}

#[test]
fn a_rebalance_reports_the_blocks_that_it_could_not_move_until_one_succeeds() {
    let mut cluster = replicated(1);
    let host = &mut cluster.hosts[0];
    let open = |dirs: &[(&str, bool)]| {
        let dir = |(path, read_only): &(&str, bool)| DataDir {
            path: (*path).to_owned(),
            capacity: 1,
            read_only: *read_only,
        };
        let options =
            FilesOptions { fsync: DataFsync::Batch, reserve: Some(0), used_before: false };
        Arc::new(Files::open(host.disk.clone(), dirs.iter().map(dir).collect(), options).unwrap())
    };
    assert_eq!(open(&[("old", false)]).store(&[block(1), block(2)]), [Ok(()), Ok(())]);
    host.files = open(&[("old", true), ("new", false)]);
    for (total, expected) in
        [(0, vec![(Repair::Rebalance, Leftovers { count: 2, names: vec![] })]), (1 << 30, vec![])]
    {
        cluster.hosts[0].disk.set_total(total);
        repair(&mut cluster, 0, Repair::Rebalance);
        let failures = cluster.flow(0, |cx, view| async move { list_failures(cx, &view).await });
        assert_eq!(failures, Ok(expected));
    }
}

#[test]
fn a_cancelled_rebalance_counts_as_unfinished() {
    let failures = replicated(1).flow(0, |cx, view| async move {
        launch(cx, &view, Repair::Rebalance).await?;
        cancel(cx, &view, Repair::Rebalance).await?;
        list_failures(cx, &view).await
    });
    assert_eq!(failures, Ok(vec![(Repair::Rebalance, Leftovers::default())]));
}
