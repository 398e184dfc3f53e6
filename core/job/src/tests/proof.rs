//! Data is deleted on proof that nothing refers to it, not because its intent is missing.

use std::assert_matches;

use mews_base::id::BucketId;
use mews_cluster::view::Consistency;
use mews_store::table::{
    block::BlockListRow,
    object::{Content, ObjectRow},
    upload::RowRef,
};

use super::{
    tombstones::{
        BUCKET, blocks_content, completed_upload_ops, data_ops, merge_op, object_op,
        shard_position, two_byte_part,
    },
    *,
};
use crate::repair::RepairRow;

/// The intent of data 5, whose writer was node 0. A stored intent may not say which row is to name
/// the data.
pub(super) fn writing_intent(named_by: Option<RowRef>) -> Op {
    intent_op(shard_position(), test_id(5), IntentRow::writing(1, node_id(0), named_by))
}

pub(super) fn object_referrer() -> Option<RowRef> {
    Some(RowRef { table: Table::Object, key: key::object(BUCKET, 0, b"key") })
}

fn part_referrer() -> Option<RowRef> {
    Some(RowRef { table: Table::Part, key: key::part(shard_position(), test_id(3), 1) })
}

fn done_intent() -> Op {
    intent_op(shard_position(), test_id(5), IntentRow::Done)
}

/// Node 2 was replaced by node 3 while data was being written, and is switched on again days later.
#[test]
#[ignore = "left to .ci/run"]
fn a_replaced_node_that_comes_back_drops_no_live_data() {
    for named_by in [None, object_referrer()] {
        let old = layout_held_by(1, &[0, 1, 2]);
        let new = layout_held_by(2, &[0, 1, 3]);
        let mut cluster = cluster_with_layouts(&[old.clone(), new.clone()]);
        cluster.activate_layouts(&[old]);
        cluster.apply_on_replicas([vec![writing_intent(named_by)], data_ops(5)].concat());
        cluster.down.insert(2);
        for at in [0, 1] {
            cluster.hosts[at].apply_ops(vec![done_intent(), object_op(1, blocks_content(5))]);
        }
        cluster.activate_layouts(&[new]);
        cluster.run_jobs_for_days();
        assert_eq!(cluster.hosts[0].count(Table::Intent), 0, "that it is named is forgotten");
        cluster.down.clear();
        assert_eq!(cluster.run(2, Job::Intents), JobOutcome::Done);
        cluster.run_jobs_for_days();
        for at in [0, 1, 3] {
            assert_eq!(cluster.hosts[at].count(Table::BlockList), 2, "{at}");
        }
    }
}

/// A snapshot of node 2 was made while data was being written, and is put back days later.
#[test]
#[ignore = "left to .ci/run"]
fn restored_snapshot_drops_no_live_data() {
    let whole = |named: Vec<Op>| [vec![done_intent()], named].concat();
    let of_part = merge_op(key::part(shard_position(), test_id(3), 1), &two_byte_part(5));
    for (named_by, named) in [
        (None, vec![object_op(1, blocks_content(5))]),
        (object_referrer(), vec![object_op(1, blocks_content(5))]),
        (part_referrer(), vec![of_part.clone()]),
        (part_referrer(), completed_upload_ops()),
        (None, completed_upload_ops()),
    ] {
        for judge in [1, 2] {
            let mut cluster = three_replicas();
            cluster
                .apply_on_replicas([vec![writing_intent(named_by.clone())], data_ops(5)].concat());
            let snapshot = cluster.hosts[2].store.clone();
            cluster.apply_on_replicas(whole(named.clone()));
            cluster.run_jobs_for_days();
            cluster.assert_rows(Table::Intent, 0);
            cluster.hosts[2].store = snapshot;
            // The restored node itself judges the old intent, or a peer that syncs from it.
            cluster.hosts[2].view_mut().recovering = true;
            assert_matches!(cluster.run(judge, Job::Sync), JobOutcome::Synced { .. });
            cluster.run(judge, Job::Intents);
            cluster.set_recovering(&[]);
            cluster.run_jobs_for_days();
            cluster.assert_rows(Table::BlockList, 2);
        }
    }
}

/// After a start, the job can run before the clocks of the other nodes are known.
#[test]
fn old_intent_of_another_node_is_tried_again_once_the_clocks_are_known() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([vec![writing_intent(object_referrer())], data_ops(5)].concat());
    cluster.elapse(PAST_ALL_DELAYS);
    cluster.hosts[1].view_mut().peers.values_mut().for_each(|peer| peer.clock = None);
    assert_eq!(cluster.run(1, Job::Intents), JobOutcome::Waiting);
    cluster.gossip_clocks();
    assert_eq!(cluster.run(1, Job::Intents), JobOutcome::Done);
    cluster.run(1, Job::Queue);
    assert_eq!(cluster.hosts[1].count(Table::BlockList), 0);
}

/// While the holders are asked whether the data is in use, batches that name it are accepted as
/// before.
#[test]
fn stale_intent_does_not_block_completion_of_its_part() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas(
        [
            data_ops(5),
            vec![merge_op(key::part(shard_position(), test_id(3), 1), &two_byte_part(5))],
        ]
        .concat(),
    );
    cluster.hosts[1].apply_ops(vec![writing_intent(part_referrer())]);
    cluster.elapse(PAST_ALL_DELAYS);
    cluster.down.insert(2);
    cluster.run(1, Job::Intents);
    let wanted = mews_store::Guard::Wanted { position: shard_position(), data: test_id(5) };
    let batch = Batch::new(Timestamp(0), completed_upload_ops()).with_guard(wanted);
    for at in [0, 1] {
        let outcome = cluster.hosts[at].apply(&batch);
        assert_matches!(outcome, Ok(Outcome::Applied(_)));
    }
}

#[test]
fn jobs_that_need_a_node_that_is_down_wait_instead_of_failing() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([vec![writing_intent(object_referrer())], data_ops(5)].concat());
    cluster.restart();
    cluster.set_down(&[1, 2]);
    for job in [Job::Intents, Job::Sync] {
        // Only the sync of a recovering node needs the other replicas.
        cluster.hosts[0].view_mut().recovering = job == Job::Sync;
        for (is_up, outcome) in [(true, JobOutcome::Failed), (false, JobOutcome::Waiting)] {
            cluster.hosts[0].view_mut().peers.values_mut().for_each(|peer| peer.up = is_up);
            assert_eq!(cluster.run(0, job), outcome, "{job:?}");
        }
    }
}

/// An interrupted search for references needs the referrer when it is resumed.
#[test]
fn abandoned_intent_keeps_its_referrer() {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([vec![writing_intent(object_referrer())], data_ops(5)].concat());
    cluster.restart();
    refuse_commits_at(&mut cluster, 2);
    assert_eq!(cluster.run(0, Job::Intents), JobOutcome::Failed);
    let value =
        cluster.hosts[1].store.get(Table::Intent, &key::intent(shard_position(), test_id(5)));
    let row: IntentRow = table::decode(Table::Intent, value.unwrap().unwrap()).unwrap();
    assert!(row.is_abandoned_or_dropped());
    assert_matches!(row, IntentRow::Writing { referrer, .. } if referrer == object_referrer());
    cluster.set_down(&[]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

/// Such an intent may be that of an aborted upload, whose parts would stay for good if it counted
/// as done.
#[test]
fn abandoned_data_waits_for_the_end_of_a_salvage() {
    use mews_store::snapshots::{SALVAGED_KEY, SalvageRow};
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([vec![writing_intent(None)], data_ops(5)].concat());
    cluster.restart();
    cluster.hosts[2].apply_ops(vec![meta::SALVAGED.set_op(&SalvageRow::default())]);
    assert_matches!(cluster.run(0, Job::Intents), JobOutcome::Stalled(_));
    cluster.assert_rows(Table::BlockList, 2);
    cluster.hosts[2].apply_ops(vec![crate::rows::remove_op(Table::Meta, SALVAGED_KEY.to_vec())]);
    assert_eq!(cluster.run(0, Job::Intents), JobOutcome::Done);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

/// An abort raced with a completion while several nodes held the upload. Now one node holds it, and
/// it is complete.
#[test]
fn sole_holder_keeps_referenced_data_despite_queued_drop() {
    let position = shard_position();
    let upload = test_id(3);
    let unless = Some(key::object(BUCKET, 0, b"key"));
    for (job, named) in [
        (
            QueueItem::DropUpload { position, upload, unless: None, aborted: None },
            completed_upload_ops(),
        ),
        (
            QueueItem::DropPart { position, upload, data: test_id(5), since: None },
            completed_upload_ops(),
        ),
        (
            QueueItem::DropData { position, data: test_id(5), unless },
            vec![object_op(1, blocks_content(5))],
        ),
    ] {
        let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0])]);
        cluster.hosts[0].apply_ops([data_ops(5), named].concat());
        cluster.hosts[0].apply_ops(vec![Op::Enqueue { due: Timestamp(0), job }]);
        cluster.run_jobs_for_days();
        assert_eq!(cluster.hosts[0].count(Table::BlockList), 2);
    }
}

/// Each such cleanup would queue one on every holder, for as long as the queues lag by more than
/// the life of a done intent.
#[test]
fn cleanup_of_an_upload_after_the_collection_of_its_intent_queues_no_further_one() {
    let mut cluster = three_replicas();
    for host in &mut cluster.hosts {
        host.apply_ops([data_ops(5), completed_upload_ops()].concat());
    }
    cluster.run_jobs_for_days();
    assert_eq!(cluster.hosts[1].count(Table::Intent), 0);
    let queued = cluster.hosts[1].count(Table::Queue);
    let job = QueueItem::TidyUpload { position: shard_position(), upload: test_id(3) };
    cluster.hosts[0].apply_ops(vec![Op::Enqueue { due: Timestamp(0), job }]);
    assert_eq!(cluster.run(0, Job::Queue), JobOutcome::Done);
    assert_eq!(cluster.hosts[1].count(Table::Intent), 0);
    assert_eq!(cluster.hosts[1].count(Table::Queue), queued);
}

/// Node 0 has lost its database and fetches it again. Its repair of references is due when it has
/// the references, and not yet the lists.
#[test]
fn reference_repair_asks_all_holders_in_every_consistency_mode() {
    for mode in [Consistency::Consistent, Consistency::Degraded, Consistency::Dangerous] {
        let mut cluster = three_replicas();
        cluster.mode = mode;
        cluster.activate_layouts(&[layout_held_by(1, &[0, 1, 2])]);
        // Rows are fetched by position.
        let at = |bucket: BucketId| Position::of_shard(bucket, 0);
        let buckets = || (0..=255).map(|number| BucketId([number; 16]));
        let late = buckets().find(|bucket| at(*bucket).0 >= 0xc000).unwrap();
        let early = buckets().find(|bucket| at(*bucket).0 < 0x4000).unwrap();
        let named = |bucket, content| {
            merge_op(key::object(bucket, 0, b"key"), &ObjectRow::new(test_id(9), content))
        };
        let mut ops = vec![named(late, blocks_content(5)), named(early, Content::Deleted)];
        for (offset, hash) in [[0x12; 32], [0x13; 32]].into_iter().enumerate() {
            let list = BlockListRow { block: Hash(hash), len: 1 };
            ops.push(merge_op(key::block_list(at(late), test_id(5), offset as u64), &list));
            let row = BlockRefRow::Live { owner: Some(at(late)) };
            ops.push(merge_op(key::block_ref(Hash(hash), test_id(5)), &row));
        }
        for replica in [1, 2] {
            cluster.hosts[replica].apply_ops(ops.clone());
        }
        cluster.before_merge = Some(Box::new(|cluster| {
            let value = table::encode(&RepairRow::new(Timestamp(1)));
            let key = b"repair/block-refs".to_vec();
            cluster.hosts[0].apply_ops(vec![Op::Merge {
                table: Table::Meta,
                key,
                value,
                inline: None,
            }]);
            let there =
                [Table::BlockRef, Table::BlockList].map(|table| cluster.hosts[0].count(table));
            assert_eq!(there, [2, 0]);
            while cluster.run(0, Job::Repair) == JobOutcome::Paused {}
        }));
        assert_matches!(cluster.run(0, Job::Sync), JobOutcome::Synced { .. });
        assert!(cluster.before_merge.is_none());
        cluster.sync_all();
        for replica in [0, 1, 2] {
            let rows = cluster.hosts[replica].store.rows(Table::BlockRef);
            let live = rows.filter(|(_, value)| {
                table::decode::<BlockRefRow>(Table::BlockRef, value).unwrap().is_live()
            });
            assert_eq!(live.count(), 2, "{mode:?}: the object still names the data");
        }
    }
}
