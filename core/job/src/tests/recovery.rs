//! Nodes are lost for good, and the others go on without them.

use mews_base::id::{BucketId, ClusterId};
use mews_cluster::placement::{
    layout::Layout, lineage::Lineage, survivors::Survivors, trackers::Step as Tracker,
};
use mews_store::table::{
    self,
    block::BlockRefRow,
    object::{Content, Meta, ObjectRow},
};

use super::*;

/// Four nodes in two pairs. Each pair holds half of the partitions.
fn paired_layout() -> Layout {
    build_layout(1, 4, |partition| if partition < 128 { vec![0, 1] } else { vec![2, 3] })
}

fn synced_lineage(layout: &Layout) -> Lineage {
    let mut lineage = Lineage::new(ClusterId([1; 16]), layout.clone());
    for step in [Tracker::Ack, Tracker::Sync, Tracker::Read] {
        (0..4).for_each(|index| assert!(lineage.record_step(step, node_id(index), 1)));
    }
    lineage
}

pub(super) fn adopt_lineage(host: &mut Host, lineage: &Lineage) {
    let view = host.view_mut();
    let me = view.node;
    let active: Vec<&Layout> = lineage.active().map(AsRef::as_ref).collect();
    let near = |other: NodeId| (u64::from(other != me), other);
    let ring = Ring::new(&active, lineage.read_version(), &[], Default::default(), &near);
    view.ring =
        ring.without_lost(&|node, version| lineage.is_lost(node, version), &lineage.members());
    view.complete_version = view.ring.read_version();
    view.is_left_out = lineage.is_left_out(me);
}

/// Three nodes with a copy of everything, which go on without those that are lost.
fn cluster_without(lost: &[usize]) -> (Cluster, Lineage) {
    let mut cluster = fully_replicated(3);
    let mut lineage = Lineage::new(ClusterId([1; 16]), build_layout(1, 3, |_| vec![0, 1, 2]));
    for step in [Tracker::Ack, Tracker::Sync, Tracker::Read] {
        (0..3).for_each(|index| assert!(lineage.record_step(step, node_id(index), 1)));
    }
    let draft = lineage.draft_without(lost.iter().copied().map(node_id).collect()).unwrap();
    lineage.apply(draft, ClusterId([1; 16]), Timestamp(1)).unwrap();
    cluster.hosts.iter_mut().for_each(|host| adopt_lineage(host, &lineage));
    cluster.set_down(lost);
    (cluster, lineage)
}

/// Nodes 0 and 2 have acknowledged an object while node 1 was away. Then node 0 is lost.
#[test]
fn an_acknowledged_write_is_read_after_one_of_its_nodes_was_lost() {
    let (mut cluster, _) = cluster_without(&[0]);
    let bucket = BucketId([7; 16]);
    let row = ObjectRow::new(test_id(1), Content::Inline(Meta { size: 1, ..Meta::default() }));
    let table = Table::Object;
    let key = key::object(bucket, 0, b"key");
    let value = table::encode(&row);
    let inline = Some(b"x".to_vec().into());
    cluster.hosts[2].apply_ops(vec![Op::Merge { table, key: key.clone(), value, inline }]);
    let read = |cluster: &mut Cluster| {
        let position = Position::of_shard(bucket, 0);
        let key = key.clone();
        let read = Read::Object { key, payload: false };
        cluster.run_flow(1, |cx| async move { quorum::read(&cx, position, read).await })
    };
    cluster.set_down(&[0, 2]);
    assert_eq!(read(&mut cluster), Err(PeerError::Unreachable), "node 1 does not know it");
    assert_eq!(cluster.run(1, Job::Sync), JobOutcome::Failed, "nor may it vouch for its rows");
    cluster.set_down(&[0]);
    assert!(read(&mut cluster).expect("it is read").into_object().is_some());
    assert_eq!(cluster.run(1, Job::Sync), JobOutcome::Synced { version: 2 });
    assert_eq!(cluster.hosts[1].count(Table::Object), 1);
}

/// Nodes 0 and 2 are back after node 1 has continued alone.
fn cluster_after_return() -> Cluster {
    let (mut cluster, mut lineage) = cluster_without(&[0, 2]);
    for step in [Tracker::Ack, Tracker::Sync, Tracker::Read] {
        lineage.record_step(step, node_id(1), 2);
    }
    assert!(lineage.retire_versions());
    cluster.hosts.iter_mut().for_each(|host| adopt_lineage(host, &lineage));
    cluster.set_down(&[]);
    cluster
}

#[test]
fn a_lost_node_hands_over_but_erases_nothing_while_its_loss_is_remembered() {
    let mut cluster = cluster_after_return();
    let version = VersionId::new(Stamp::from_wall(cluster.now.wall), [1; 8]);
    let row = ObjectRow::new(version, Content::Inline(Meta { size: 1, ..Meta::default() }));
    let key = key::object(BucketId([7; 16]), 0, b"key");
    let value = table::encode(&row);
    let inline = Some(b"x".to_vec().into());
    cluster.hosts[0].apply_ops(vec![Op::Merge { table: Table::Object, key, value, inline }]);
    for (is_left_out, rows) in [(true, 1), (true, 1), (false, 0)] {
        assert!(cluster.hosts[0].view.is_left_out);
        cluster.hosts[0].view_mut().is_left_out = is_left_out;
        let JobResult { outcome, offloaded, .. } = cluster.run_to_end(0, Job::Offload);
        assert_eq!((outcome, offloaded.map(|it| it.handed_over)), (JobOutcome::Done, Some(2)));
        assert_eq!([0, 1].map(|index| cluster.hosts[index].count(Table::Object)), [rows, 1]);
    }
}

#[test]
fn a_new_layout_raises_no_question_about_the_kept_copy_of_a_deleted_object() {
    use super::hand_over::HandingOver;
    let mut cluster = Cluster::with_old_layout();
    let object = super::returning_node::inline_object_op(b"key", cluster.now.wall);
    cluster.hosts.iter_mut().for_each(|host| host.apply_ops(vec![object.clone()]));
    for version in [2, 3] {
        cluster.elapse(PAST_ALL_DELAYS);
        cluster.activate_layouts(&[layout_held_by(version, &[2, 3, 4])]);
        for host in &mut cluster.hosts {
            let view = host.view_mut();
            view.ring = view.ring.clone().with_forced(2);
        }
        cluster.hosts[0].view_mut().is_left_out = true;
        cluster.sync_all();
        (2..5).for_each(|at| super::repair::finish_repairs(&mut cluster, at));
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
        assert_eq!(cluster.count_held(0), 0);
        // The holders delete the object, and collect its tombstone.
        let Op::Merge { table, key, .. } = object.clone() else { panic!("a row") };
        for host in &mut cluster.hosts[2..] {
            host.apply_ops(vec![Op::Forget { table, key: key.clone() }]);
        }
    }
}

#[test]
fn cleanup_after_a_drop_on_a_lost_node_keeps_the_references_of_the_present_holders() {
    for is_left_out in [true, false] {
        let mut cluster = cluster_after_return();
        cluster.hosts[0].view_mut().is_left_out = is_left_out;
        let data = VersionId::new(Stamp::from_wall(cluster.now.wall), [1; 8]);
        let position = Position(7);
        let block = test_block(7);
        cluster.hosts[1].apply_ops(vec![ref_row(data, &block)]);
        cluster.hosts[0].apply_ops(vec![block_list_op(position, data, 0, &block)]);
        cluster.hosts[0].apply_ops(vec![intent_op(position, data, IntentRow::Dropped)]);
        cluster.elapse(Duration::from_hours(1));
        cluster.run(0, Job::Queue);
        assert_eq!(cluster.hosts[0].count(Table::BlockList), 0);
        let is_live = |row| table::decode(Table::BlockRef, row).is_ok_and(BlockRefRow::is_live);
        let is_kept = cluster.hosts[1].store.rows(Table::BlockRef).any(|(_, row)| is_live(row));
        assert_eq!(is_kept, is_left_out);
    }
}

/// The other side of a fork had missed the object that names the data, and took it for that of a
/// failed upload.
#[test]
fn data_that_a_lost_node_has_dropped_stays_on_the_present_holders() {
    let mut cluster = cluster_after_return();
    let data = VersionId::new(Stamp::from_wall(cluster.now.wall), [1; 8]);
    let position = Position(7);
    let block = test_block(7);
    cluster.hosts[1]
        .apply_ops(vec![ref_row(data, &block), block_list_op(position, data, 0, &block)]);
    let key = key::block_ref(block.hash(), data);
    let value = table::encode(&BlockRefRow::Dropped);
    let reference = Op::Merge { table: Table::BlockRef, key, value, inline: None };
    cluster.hosts[0].apply_ops(vec![reference, intent_op(position, data, IntentRow::Dropped)]);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    let count = |index: usize, tables: [Table; 2]| tables.map(|it| cluster.hosts[index].count(it));
    assert_eq!(
        count(0, [Table::Intent, Table::BlockRef]),
        [0, 0],
        "a later role would spread them"
    );
    assert_eq!(count(1, [Table::Intent, Table::BlockList]), [0, 1]);
    let mut references = cluster.hosts[1].store.rows(Table::BlockRef);
    assert!(
        references
            .all(|(_, row)| table::decode(Table::BlockRef, row).is_ok_and(BlockRefRow::is_live))
    );
}

/// A write has failed during the cut, and its cleanup could not reach the holders of the blocks.
#[test]
fn a_lost_node_hands_over_no_list_of_data_that_it_has_dropped() {
    let mut cluster = cluster_after_return();
    let stamp = Stamp::from_wall(cluster.now.wall);
    let [failed, written] = [1, 2].map(|number| VersionId::new(stamp, [number; 8]));
    let position = Position(7);
    let block = test_block(7);
    for data in [failed, written] {
        cluster.hosts[0].apply_ops(vec![block_list_op(position, data, 0, &block)]);
    }
    cluster.hosts[0].apply_ops(vec![intent_op(position, failed, IntentRow::Dropped)]);
    let outcome = cluster.run(0, Job::Offload);
    assert_eq!(outcome, JobOutcome::Waiting, "the holder restores the references of the sent list");
    for host in &cluster.hosts[..2] {
        let lists = host.store.rows(Table::BlockList).map(|(row_key, _)| key::data_of(row_key));
        assert_eq!(Vec::from_iter(lists), [Some(written)]);
    }
}

#[test]
fn the_last_of_three_nodes_serves_alone() {
    let (cluster, lineage) = cluster_without(&[0, 2]);
    let ring = &cluster.hosts[1].view.ring;
    for replicas in [ring.replicas(Position(0)), ring.full_copy()] {
        assert_eq!((replicas.read_quorum(), replicas.write_quorum()), (1, 1));
    }
    assert_eq!(lineage.members(), BTreeSet::from([node_id(1)]));
}

#[test]
fn surviving_copies_are_counted_per_partition() {
    let lineage = synced_lineage(&paired_layout());
    let count = |lost: &[usize], recovering: Option<usize>| {
        let lost: Vec<NodeId> = lost.iter().map(|index| node_id(*index)).collect();
        let left = Survivors::count(&lineage, &lost, |id| recovering.map(node_id) != Some(id));
        (left.copies, left.stale)
    };
    assert_eq!(count(&[1], None), (vec![0, 128, 128], 0));
    assert_eq!(count(&[2, 3], None), (vec![128, 0, 128], 0));
    assert_eq!(count(&[1], Some(0)), (vec![128, 0, 128], 0), "it has lost its rows");
}

#[test]
fn last_of_three_copies_is_reported_as_stale() {
    let lineage = synced_lineage(&build_layout(1, 4, |_| vec![0, 1, 2]));
    let left = Survivors::count(&lineage, &[node_id(0), node_id(1)], |_| true);
    assert_eq!((left.copies, left.stale), (vec![0, 256, 0, 0], 256));
}

/// Three of four nodes are lost: one half of the partitions has a copy left, the other half none.
/// What is left is read at once, moves to where the new layout wants it, and the rest is empty and
/// takes writes.
#[test]
fn layout_recovery_keeps_surviving_partitions_and_empties_lost_ones() {
    let old = paired_layout();
    let mut cluster = Cluster::without_rows(4, &old);
    let buckets: Vec<BucketId> = (0..16).map(|number| BucketId([number; 16])).collect();
    let mut kept = 0;
    for bucket in &buckets {
        let row = ObjectRow::new(test_id(1), Content::Inline(Meta { size: 1, ..Meta::default() }));
        let op = Op::Merge {
            table: Table::Object,
            key: key::object(*bucket, 0, b"key"),
            value: table::encode(&row),
            inline: Some(b"x".to_vec().into()),
        };
        let first = Position::of_shard(*bucket, 0).0 < 0x8000;
        kept += usize::from(first);
        for index in if first { [0, 1] } else { [2, 3] } {
            cluster.hosts[index].apply_ops(vec![op.clone()]);
        }
    }
    assert!((1..16).contains(&kept), "{kept} of 16");

    let mut lineage = synced_lineage(&old);
    let draft = lineage.draft_without([0, 2, 3].map(node_id).to_vec()).unwrap();
    assert_eq!(draft.layout.storage, [node_id(1)]);
    assert_eq!(draft.layout.parameters.replication, 1);
    lineage.apply(draft, ClusterId([1; 16]), Timestamp(1)).unwrap();
    assert_eq!(lineage.members(), BTreeSet::from([node_id(1)]));
    adopt_lineage(&mut cluster.hosts[1], &lineage);
    let ring = &cluster.hosts[1].view.ring;
    for position in [Position(0), Position(0xffff)] {
        assert_eq!(ring.replicas(position).nodes, [node_id(1)]);
        assert_eq!(ring.write_sets(position).len(), 1);
    }
    cluster.set_down(&[0, 2, 3]);
    assert_eq!(cluster.run(1, Job::Sync), JobOutcome::Synced { version: 2 });
    assert_eq!(cluster.hosts[1].count(Table::Object), kept);
    lineage.record_step(Tracker::Ack, node_id(1), 2);
    lineage.record_step(Tracker::Sync, node_id(1), 2);
    lineage.record_step(Tracker::Read, node_id(1), 2);
    assert!(lineage.retire_versions());
    assert_eq!(lineage.oldest(), 2);
}

#[test]
fn a_list_that_a_lost_node_hands_over_gets_its_references_at_once() {
    let mut cluster = cluster_after_return();
    let data = VersionId::new(Stamp::from_wall(cluster.now.wall), [1; 8]);
    cluster.hosts[0].apply_ops(vec![block_list_op(POSITION, data, 0, &test_block(7))]);
    let hand_over = |cluster: &mut Cluster| cluster.run_to_end(0, Job::Offload).offloaded.unwrap();
    assert_eq!(hand_over(&mut cluster).handed_over, 0, "no holder misses the block yet");
    cluster.run(1, Job::Repair);
    assert_eq!(cluster.hosts[1].count(Table::BlockRef), 1);
    assert_eq!(hand_over(&mut cluster).handed_over, 2);
}

#[test]
fn deletions_that_only_a_returning_node_has_stay_in_force() {
    let mut before = Cluster::replicated(3);
    let paths = super::old_drops::delete_only_on(&mut before, 0);
    let mut cluster = cluster_after_return();
    for (host, earlier) in cluster.hosts.iter_mut().zip(before.hosts) {
        host.store = earlier.store;
    }
    cluster.run_to_end(0, Job::Offload);
    cluster.set_down(&[0, 2]);
    super::old_drops::assert_deleted_on(&mut cluster, 1, &paths);
}

#[test]
fn a_lost_node_that_becomes_a_gateway_hands_over_no_drop() {
    let mut cluster = cluster_after_return();
    let data = VersionId::new(Stamp::from_wall(cluster.now.wall), [1; 8]);
    cluster.hosts[1].apply_ops(vec![block_list_op(POSITION, data, 0, &test_block(7))]);
    cluster.hosts[0].apply_ops(vec![intent_op(POSITION, data, IntentRow::Dropped)]);
    let view = cluster.hosts[0].view_mut();
    view.is_left_out = false;
    view.must_forget_drops = true;
    for job in [Job::Sync, Job::Queue, Job::Offload] {
        cluster.run(0, job);
    }
    assert_eq!([Table::Intent, Table::BlockList].map(|it| cluster.hosts[1].count(it)), [0, 1]);
}

#[test]
fn a_hand_over_after_a_loss_schedules_a_check_on_the_holders() {
    use super::recheck::read_last_recovery;
    for is_left_out in [true, false] {
        let mut cluster = cluster_after_return();
        cluster.hosts[0].view_mut().is_left_out = is_left_out;
        let object = super::returning_node::inline_object_op(b"key", cluster.now.wall);
        cluster.hosts.iter_mut().for_each(|host| host.apply_ops(vec![object.clone()]));
        refuse_commits_at(&mut cluster, 1);
        assert_eq!(cluster.run(0, Job::Offload) == JobOutcome::Done, !is_left_out);
        cluster.set_down(&[]);
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
        assert_eq!(read_last_recovery(&mut cluster, 1).is_some(), is_left_out);
    }
}
