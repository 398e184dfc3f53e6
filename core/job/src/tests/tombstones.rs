//! Deleted rows stay deleted on all replicas. Their tombstones are collected once every replica has
//! them.

use std::assert_matches;

use mews_base::id::BucketId;
use mews_store::table::{
    block::BlockListRow,
    merge::Row,
    object::{BlockListRef, Content, ManifestRef, Meta, ObjectRow},
    queue::QueueItem,
    upload::{ManifestPart, ManifestRow, PartRow, UploadRow},
};

use super::*;

pub(super) const BUCKET: BucketId = BucketId([4; 16]);

pub(super) fn merge_op<R: Row>(key: Vec<u8>, row: &R) -> Op {
    Op::Merge { table: R::TABLE, key, value: table::encode(row), inline: None }
}

pub(super) fn shard_position() -> Position {
    Position::of_shard(BUCKET, 0)
}

pub(super) fn object_op(at: u64, content: Content) -> Op {
    let key = key::object(BUCKET, 0, b"key");
    merge_op(key, &ObjectRow::new(test_id(at), content))
}

/// Two blocks of data, as a writer leaves them.
pub(super) fn data_ops(number: u64) -> Vec<Op> {
    let mut ops = Vec::new();
    for (offset, hash) in [[0x12; 32], [0xf0; 32]].into_iter().enumerate() {
        let row = BlockListRow { block: Hash(hash), len: 1 };
        ops.push(merge_op(key::block_list(shard_position(), test_id(number), offset as u64), &row));
        let row = BlockRefRow::Live { owner: Some(shard_position()) };
        ops.push(merge_op(key::block_ref(Hash(hash), test_id(number)), &row));
    }
    ops
}

pub(super) fn blocks_content(number: u64) -> Content {
    let meta = Meta { size: 2, ..Meta::default() };
    Content::Blocks(meta, BlockListRef { data: test_id(number), block_max: 1 })
}

#[test]
fn deleted_object_leaves_no_rows_on_any_replica() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([data_ops(5), vec![object_op(1, blocks_content(5))]].concat());
    cluster.apply_on_replicas(vec![object_op(2, Content::Deleted)]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn dropped_data_is_removed_although_the_queue_has_lost_its_job() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(data_ops(5));
    cluster.apply_on_replicas(vec![intent_op(shard_position(), test_id(5), IntentRow::Dropped)]);
    for host in &mut cluster.hosts[1..3] {
        let is_drop = |(_, value): &(&[u8], &[u8])| {
            matches!(table::decode(Table::Queue, value), Ok(QueueItem::DropData { .. }))
        };
        let lost = host.store.rows(Table::Queue).find(is_drop).unwrap().0.to_vec();
        host.apply_ops(vec![remove_op(Table::Queue, lost)]);
    }
    cluster.run_jobs_for_days();
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
#[ignore = "left to .ci/run"]
fn returning_replica_does_not_revive_deleted_object() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([data_ops(5), vec![object_op(1, blocks_content(5))]].concat());
    cluster.down.insert(2);
    for at in [0, 1] {
        cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
    }
    // For weeks.
    for _ in 0..4 {
        cluster.run_jobs_for_days();
    }
    for at in [0, 1] {
        assert_eq!(cluster.hosts[at].count(Table::BlockList), 0);
        assert_eq!(cluster.hosts[at].count(Table::Object), 1, "the tombstone waits");
        assert_eq!(cluster.hosts[at].count(Table::BlockRef), 2, "these too");
        assert_eq!(cluster.hosts[at].count(Table::Intent), 1);
    }
    cluster.down.clear();
    cluster.sync_all();
    let value = cluster.hosts[2].store.get(Table::Object, &key::object(BUCKET, 0, b"key"));
    let row: ObjectRow = table::decode(Table::Object, value.unwrap().unwrap()).unwrap();
    assert_eq!(row.content, Content::Deleted);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

/// A node returns, and a peer reads its old row. Before the peer merges that row, the node gets the
/// tombstone, and all replicas collect it.
#[test]
fn row_in_flight_does_not_revive_after_tombstone_collection() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(vec![object_op(1, blocks_content(5))]);
    for at in [0, 1] {
        cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
    }
    cluster.elapse(PAST_ALL_DELAYS);
    cluster.before_merge = Some(Box::new(|cluster| {
        assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
        assert_eq!(cluster.run(0, Job::Queue), JobOutcome::Done);
        cluster.assert_rows(Table::Object, 0);
    }));
    assert_matches!(cluster.run(1, Job::Sync), JobOutcome::Synced { .. });
    assert!(cluster.before_merge.is_none(), "the old row was on its way");
    cluster.assert_rows(Table::Object, 0);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

/// Of six nodes, each three hold some positions. Their tombstones are not collected one group after
/// the other.
#[test]
fn tombstones_of_different_holders_are_collected_concurrently() {
    let mut cluster =
        cluster_with_layouts(&[build_layout(1, 6, |p| (p..p + 3).map(|at| at % 6).collect())]);
    for number in 0..60_u8 {
        let bucket = BucketId([number; 16]);
        let row = ObjectRow::new(test_id(2), Content::Deleted);
        let tombstone = merge_op(key::object(bucket, 0, b"key"), &row);
        let holders = cluster.hosts[0].view.ring.holders(Position::of_shard(bucket, 0));
        for holder in holders {
            cluster.hosts[usize::from(holder.0[0]) - 1].apply_ops(vec![tombstone.clone()]);
        }
    }
    cluster.elapse(PAST_ALL_DELAYS);
    for at in 0..6 {
        assert_eq!(cluster.run(at, Job::Queue), JobOutcome::Done);
    }
    assert!((0..6).all(|at| cluster.hosts[at].count(Table::Object) == 0));
    // A node shares positions with three groups.
    assert_eq!(cluster.traffic.max_in_flight, 3);
}

/// The clock of one node is days ahead. If the others believed it, nothing would delete the old row
/// of a node that has been away since this morning.
#[test]
fn one_wrong_clock_collects_no_tombstone_early() {
    let mut cluster = three_replicas();
    let written = cluster.now.wall.0;
    cluster.apply_on_replicas(vec![object_op(written, Content::Deleted)]);
    cluster.skew[1] = PAST_ALL_DELAYS.as_millis() as u64;
    cluster.elapse(Duration::from_mins(1));
    assert_eq!(cluster.run(1, Job::Queue), JobOutcome::Done);
    assert_eq!([0, 2].map(|at| cluster.hosts[at].count(Table::Object)), [1, 1]);
    cluster.skew[1] = 0;
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 0);
}

#[test]
fn fast_clock_collects_no_tombstone_in_the_last_hours_of_its_day() {
    let mut cluster = three_replicas();
    let written = cluster.now.wall.0;
    cluster.apply_on_replicas(vec![object_op(written, Content::Deleted)]);
    cluster.skew[1] = PAST_ALL_DELAYS.as_millis() as u64;
    cluster.elapse(Duration::from_hours(22));
    assert_eq!(cluster.run(1, Job::Queue), JobOutcome::Done);
    cluster.assert_rows(Table::Object, 1);

    // The postponed job now looks misdated, and runs at once.
    cluster.skew[1] = 0;
    cluster.elapse(Duration::from_mins(1));
    assert_eq!(cluster.run(1, Job::Queue), JobOutcome::Done);
    cluster.assert_rows(Table::Object, 1);
}

/// Such a tombstone deletes an object whose writer's clock was ahead.
#[test]
fn future_dated_tombstone_is_collected_eventually() {
    let mut cluster = three_replicas();
    let late = cluster.now.wall.after(Duration::from_hours(8));
    cluster.apply_on_replicas(vec![object_op(late.0, Content::Deleted)]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn a_tombstone_that_one_replica_lacks_is_kept() {
    let mut cluster = three_replicas();
    for at in [0, 1] {
        cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
    }
    cluster.elapse(PAST_ALL_DELAYS);
    for at in 0..3 {
        assert_eq!(cluster.run(at, Job::Queue), JobOutcome::Done);
    }
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Object)), [1, 1, 0]);
    cluster.sync_all();
    cluster.assert_rows(Table::Object, 1);
}

#[test]
#[ignore = "left to .ci/run"]
fn tombstone_collection_backs_off_while_replica_is_down() {
    for away in [1, 10, 1_000] {
        let mut cluster = three_replicas();
        for at in [0, 1] {
            cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
        }
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.down.insert(2);
        let queued = |cluster: &Cluster| {
            cluster.hosts[0].store.rows(Table::Queue).next().map(|(key, _)| key.to_vec())
        };
        let minutes = |cluster: &mut Cluster, minutes: u64| {
            let mut looks = 0;
            for _ in 0..minutes {
                let before = queued(cluster);
                cluster.elapse(Duration::from_mins(1));
                cluster.run(0, Job::Queue);
                looks += u64::from(queued(cluster) != before);
            }
            looks
        };
        let looks = minutes(&mut cluster, away);
        assert!(looks <= 20, "{looks} looks in {away} minutes");
        assert_eq!(cluster.hosts[0].count(Table::Object), 1);
        cluster.down.clear();
        cluster.sync_all();
        minutes(&mut cluster, away / 2 + 1);
        assert_eq!(cluster.hosts[0].count(Table::Object), 0, "away for {away} minutes");
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn late_queued_drop_creates_no_new_tombstone() {
    let unless = Some(key::object(BUCKET, 0, b"key"));
    let position = shard_position();
    let upload = test_id(3);
    for late in [
        QueueItem::DropData { position, data: test_id(5), unless },
        QueueItem::DropData { position, data: test_id(5), unless: None },
        QueueItem::DropPart { position, upload, data: test_id(5), since: None },
        QueueItem::DropUpload {
            position,
            upload,
            unless: Some(key::object(BUCKET, 0, b"key")),
            aborted: None,
        },
    ] {
        let mut cluster = three_replicas();
        cluster.apply_on_replicas([data_ops(5), vec![object_op(1, blocks_content(5))]].concat());
        cluster.apply_on_replicas(vec![object_op(2, Content::Deleted)]);
        cluster.run_jobs_for_days();
        cluster.hosts[1].apply_ops(vec![Op::Enqueue { due: Timestamp(0), job: late }]);
        assert_eq!(cluster.run(1, Job::Queue), JobOutcome::Done);
        cluster.assert_empty();
    }
}

/// Only one replica has the tombstone. Without it, the others would keep referring to dropped data.
#[test]
fn replacing_row_reaches_quorum_before_data_is_dropped() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([data_ops(5), vec![object_op(1, blocks_content(5))]].concat());
    cluster.hosts[1].apply_ops(vec![object_op(2, Content::Deleted)]);
    cluster.elapse(Duration::from_hours(1));
    assert_eq!(cluster.run(1, Job::Queue), JobOutcome::Done);
    let row = |at: usize| {
        let stored = cluster.hosts[at].store.get(Table::Object, &key::object(BUCKET, 0, b"key"));
        stored.unwrap()
    };
    assert!(row(0) == row(1) || row(2) == row(1));
}

/// An upload was marked as dropped while the layout changed from several replicas to one.
#[test]
fn sole_holder_clears_upload_marked_dropped() {
    let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0])]);
    let manifest = completed_upload_ops().swap_remove(0);
    cluster.hosts[0].apply_ops([part_ops(), vec![manifest]].concat());
    cluster.hosts[0].apply_ops(vec![intent_op(shard_position(), test_id(3), IntentRow::Dropped)]);
    cluster.run_jobs_for_days();
    for table in mews_store::digest::SHARDED_TABLES {
        assert_eq!(cluster.hosts[0].count(table), 0, "{table:?}");
    }
}

#[test]
fn sync_rejects_block_lists_of_dropped_data() {
    let mut cluster = three_replicas();
    cluster.hosts[0].apply_ops(data_ops(5));
    for at in [1, 2] {
        cluster.hosts[at].apply_ops(vec![intent_op(
            shard_position(),
            test_id(5),
            IntentRow::Dropped,
        )]);
    }
    assert_eq!(cluster.run(1, Job::Sync), JobOutcome::Synced { version: 1 });
    assert_eq!(cluster.hosts[1].count(Table::BlockList), 0);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn data_referenced_again_is_kept() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([data_ops(5), vec![object_op(1, blocks_content(5))]].concat());
    // A deletion came in between, and the writer repeated its commit with a later version.
    cluster.apply_on_replicas(vec![object_op(2, Content::Deleted)]);
    cluster.apply_on_replicas(vec![object_op(3, blocks_content(5))]);
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 1);
    cluster.assert_rows(Table::BlockList, 2);
    cluster.assert_rows(Table::BlockRef, 2);
    cluster.assert_rows(Table::Queue, 0);
}

pub(super) fn two_byte_part(number: u64) -> PartRow {
    PartRow {
        data: test_id(number),
        size: 2,
        block_max: 1,
        etag: String::new(),
        checksum: None,
        salt: None,
        finished: None,
    }
}

/// An upload of two parts, of which the object is made of the first.
pub(super) fn completed_upload_ops() -> Vec<Op> {
    let named = ManifestPart { number: 1, offset: 0, part: two_byte_part(5) };
    let parts = ManifestRef {
        upload: test_id(3),
        count: 1,
        pages: vec![0],
        completion: None,
        has_own_pages: false,
    };
    let meta = Meta { size: 2, ..Meta::default() };
    vec![
        merge_op(
            key::manifest(shard_position(), test_id(3), 0),
            &ManifestRow { parts: vec![named], completion: None },
        ),
        object_op(9, Content::Parts(meta, parts)),
        merge_op(
            key::upload(BUCKET, 0, b"key", test_id(3)),
            &UploadRow::Closed { etag: Some("e".into()) },
        ),
    ]
}

pub(super) fn part_ops() -> Vec<Op> {
    let row =
        |number, of| merge_op(key::part(shard_position(), test_id(3), number), &two_byte_part(of));
    [data_ops(5), data_ops(6), vec![row(1, 5), row(2, 6)]].concat()
}

/// An unacknowledged deletion reached a node that was about to leave, but not its successor.
/// The cleanup that the first node has queued must not affect the successor's rows.
#[test]
fn former_holder_drops_nothing_on_new_sole_holder() {
    for late in
        [object_op(10, Content::Deleted), completed_upload_ops().pop().expect("a closed upload")]
    {
        let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0]), layout_held_by(2, &[1])]);
        let is_deletion = late != completed_upload_ops().pop().expect("a closed upload");
        let there =
            if is_deletion { [part_ops(), completed_upload_ops()].concat() } else { part_ops() };
        for at in [0, 1] {
            cluster.hosts[at].apply_ops(there.clone());
        }
        cluster.hosts[0].apply_ops(vec![late]);
        cluster.activate_layouts(&[layout_held_by(2, &[1])]);
        cluster.elapse(PAST_ALL_DELAYS);
        let rows = cluster.replicated_rows(1);
        cluster.run(0, Job::Queue);
        let after = cluster.replicated_rows(1);
        for table in [Table::Object, Table::Part, Table::Manifest, Table::BlockList] {
            assert_eq!(after[&table], rows[&table], "{table:?}");
        }
    }
}

pub(super) fn writing_intent_op(boot: u64) -> Op {
    intent_op(shard_position(), test_id(5), IntentRow::writing(boot, node_id(0), None))
}

#[test]
fn unfinished_data_of_restarted_node_is_dropped_everywhere() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([vec![writing_intent_op(1)], data_ops(5)].concat());
    cluster.restart();
    assert_eq!(cluster.run(0, Job::Intents), JobOutcome::Done);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

#[test]
fn data_referenced_on_one_replica_is_kept() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([vec![writing_intent_op(1)], data_ops(5)].concat());
    let named = vec![
        intent_op(shard_position(), test_id(5), IntentRow::Done),
        object_op(1, blocks_content(5)),
    ];
    cluster.hosts[2].apply_ops(named);
    cluster.restart();
    cluster.down.insert(2);
    assert_eq!(cluster.run(0, Job::Intents), JobOutcome::Failed, "all have to say");
    cluster.down.clear();
    assert_eq!(cluster.run(0, Job::Intents), JobOutcome::Done);
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::BlockList, 2);
    cluster.assert_rows(Table::Object, 1);
    cluster.assert_rows(Table::Intent, 0);
}

#[test]
fn commit_of_abandoned_data_is_refused() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([vec![writing_intent_op(1)], data_ops(5)].concat());
    cluster.restart();
    refuse_commits_at(&mut cluster, 2);
    cluster.run(0, Job::Intents);
    let ops = vec![
        intent_op(shard_position(), test_id(5), IntentRow::Done),
        object_op(1, blocks_content(5)),
    ];
    let wanted = mews_store::Guard::Wanted { position: shard_position(), data: test_id(5) };
    let batch = Batch::new(Timestamp(0), ops).with_guard(wanted);
    let mut outcome = |at: usize| cluster.hosts[at].apply(&batch);
    assert_eq!(outcome(0), Ok(Outcome::Refused { guard: 0 }));
    assert_eq!(outcome(1), Ok(Outcome::Refused { guard: 0 }));
    assert_matches!(outcome(2), Ok(Outcome::Applied(_)), "it has not heard");
}
