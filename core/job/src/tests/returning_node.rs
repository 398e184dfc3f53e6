//! A node returns with old rows: it had no role for a while, or its database was restored from a
//! copy. Deleted rows stay deleted, and rows that may be the only copy are held back for the
//! operator.

use std::assert_matches;

use mews_cluster::view::Consistency;
use mews_core::testing::cluster::PeerCall;
use mews_store::table::{
    object::{Content, Meta, ObjectRow},
    upload::{PartRow, RowRef, UploadRow},
};

use super::{
    tombstones::{BUCKET, blocks_content, data_ops, merge_op, object_op, shard_position},
    *,
};
use crate::repair::Repair;

const DAY: Duration = Duration::from_hours(24);

/// Three nodes with an object that has been there for long, and that have compared their rows
/// since.
pub(super) fn cluster_with_old_object() -> Cluster {
    let mut cluster = three_replicas();
    cluster.apply_on_replicas([data_ops(5), vec![object_op(1, blocks_content(5))]].concat());
    for _ in 0..3 {
        cluster.sync_all();
        cluster.elapse(DAY);
    }
    cluster.sync_all();
    cluster
}

/// Node 3 takes the place of node 2, and gives it back days later.
fn replace_and_readd_node(cluster: &mut Cluster) {
    cluster.down.insert(2);
    cluster.activate_layouts(&[layout_held_by(1, &[0, 1, 2]), layout_held_by(2, &[0, 1, 3])]);
    cluster.sync_all();
    cluster.activate_layouts(&[layout_held_by(2, &[0, 1, 3])]);
    cluster.run_jobs_for_days();
    cluster.activate_layouts(&[layout_held_by(3, &[0, 1, 2])]);
    cluster.down.clear();
    cluster.hosts[2].view_mut().recovering = true;
}

fn finish_recovery(cluster: &mut Cluster) {
    assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
    cluster.set_recovering(&[]);
    cluster.run_jobs_for_days();
}

/// Asserts that a node holds one row back, and publishes it as its operator would.
fn publish_held_row(cluster: &mut Cluster, at: usize) {
    assert_eq!(cluster.run(at, Job::Watch), JobOutcome::Done);
    assert_eq!(cluster.hosts[at].watch_report.as_ref().map(|watched| watched.held_rows), Some(1));
    cluster.publish_held(at);
}

#[test]
#[ignore = "left to .ci/run"]
fn an_object_that_was_deleted_while_a_node_was_replaced_stays_deleted() {
    let mut cluster = cluster_with_old_object();
    for at in [0, 1] {
        cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
    }
    replace_and_readd_node(&mut cluster);
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Object)), [0, 0, 1]);
    finish_recovery(&mut cluster);
    cluster.assert_empty();
}

/// A write has reached only node 2, and was never acknowledged. The others have dropped its data.
#[test]
#[ignore = "left to .ci/run"]
fn an_unacknowledged_write_does_not_replace_an_acknowledged_one() {
    let mut cluster = cluster_with_old_object();
    let acknowledged = cluster.replicated_rows(0);
    cluster.hosts[2].apply_ops(vec![object_op(2, blocks_content(6))]);
    replace_and_readd_node(&mut cluster);
    finish_recovery(&mut cluster);
    for at in 0..3 {
        assert_eq!(cluster.replicated_rows(at), acknowledged, "{at}");
    }
}

/// The same for two completions of one upload. Their rows are in two tables.
#[test]
#[ignore = "left to .ci/run"]
fn an_unacknowledged_completion_does_not_replace_an_acknowledged_one() {
    let mut cluster = cluster_with_old_object();
    let upload = test_id(7);
    let key = key::object(BUCKET, 0, b"completed");
    cluster.apply_on_replicas(completion_ops(key.clone(), upload, test_id(8)));
    let acknowledged = cluster.replicated_rows(0);
    cluster.hosts[2].apply_ops(completion_ops(key, upload, test_id(9)));
    replace_and_readd_node(&mut cluster);
    finish_recovery(&mut cluster);
    for at in 0..3 {
        assert_eq!(cluster.replicated_rows(at), acknowledged, "{at}");
    }
}

/// Node 3 holds the object's partition instead of node 2, which still holds others. Later, node 2
/// gets it back.
fn lending_layouts() -> [Layout; 2] {
    let here = usize::from(shard_position().0 >> 8);
    let lent = |partition| if partition == here { vec![0, 1, 3] } else { vec![0, 1, 2] };
    [build_layout(2, 4, lent), layout_held_by(3, &[0, 1, 2])]
}

#[test]
#[ignore = "left to .ci/run"]
fn an_object_that_was_deleted_while_its_partition_was_elsewhere_stays_deleted() {
    // After many changes, nobody knows the layout by which node 2 was a holder.
    for is_forgotten in [false, true] {
        let mut cluster = cluster_with_old_object();
        let [lent, back] = lending_layouts();
        cluster.down.insert(2);
        cluster.activate_layouts(&[layout_held_by(1, &[0, 1, 2]), lent.clone()]);
        cluster.sync_all();
        if is_forgotten {
            cluster.forget_layouts(2);
        }
        cluster.activate_layouts(&[lent]);
        for at in [0, 1, 3] {
            cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
        }
        cluster.run_jobs_for_days();
        cluster.activate_layouts(&[back]);
        cluster.down.clear();
        cluster.sync_all();
        cluster.run_jobs_for_days();
        cluster.assert_empty();
    }
}

/// The others were down while it acknowledged the object alone.
#[test]
fn recovery_keeps_single_copy_in_dangerous_mode() {
    for (mode, left) in [(Consistency::Consistent, 1), (Consistency::Dangerous, 2)] {
        let mut cluster = cluster_with_old_object();
        cluster.down = [0, 1].into();
        let written = inline_object_op(b"other", cluster.now.wall);
        cluster.hosts[2].apply_ops(vec![written]);
        cluster.elapse(2 * DAY);
        cluster.down.clear();
        cluster.set_recovering(&[2]);
        cluster.hosts[2].view_mut().config.consistency = mode;
        assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
        assert_eq!(cluster.hosts[2].count(Table::Object), left, "{mode:?}");
    }
}

/// Node 2 comes back with other partitions, and gets this one before it has offloaded its old rows.
#[test]
#[ignore = "left to .ci/run"]
fn deleted_object_stays_deleted_when_returned_node_gains_partitions() {
    let mut cluster = cluster_with_old_object();
    for at in [0, 1] {
        cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
    }
    cluster.down.insert(2);
    cluster.activate_layouts(&[layout_held_by(1, &[0, 1, 2]), layout_held_by(2, &[0, 1, 3])]);
    cluster.sync_all();
    cluster.activate_layouts(&[layout_held_by(2, &[0, 1, 3])]);
    cluster.run_jobs_for_days();
    let here = usize::from(shard_position().0 >> 8);
    let others = |partition| if partition == here { vec![0, 1, 3] } else { vec![0, 1, 2] };
    cluster.activate_layouts(&[build_layout(3, 4, others)]);
    cluster.down.clear();
    cluster.hosts[2].view_mut().recovering = true;
    assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
    cluster.set_recovering(&[]);
    cluster.activate_layouts(&[layout_held_by(4, &[0, 1, 2])]);
    cluster.sync_all();
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

/// The write has reached only node 2, which has not offloaded it when it gets the partition back.
#[test]
#[ignore = "left to .ci/run"]
fn data_stays_while_a_former_holder_refers_to_it() {
    let mut cluster = cluster_with_old_object();
    let [lent, back] = lending_layouts();
    cluster.activate_layouts(&[layout_held_by(1, &[0, 1, 2]), lent.clone()]);
    cluster.sync_all();
    cluster.activate_layouts(&[lent]);
    let named_by = RowRef { table: Table::Object, key: key::object(BUCKET, 0, b"key") };
    let intent = IntentRow::writing(cluster.hosts[0].view.boot, node_id(0), Some(named_by));
    for at in [0, 1, 3] {
        cluster.hosts[at].apply_ops(data_ops(6));
        cluster.hosts[at].apply_ops(vec![intent_op(shard_position(), test_id(6), intent.clone())]);
    }
    cluster.hosts[2].apply_ops([data_ops(6), vec![object_op(2, blocks_content(6))]].concat());
    cluster.restart();
    cluster.run_jobs_for_days();
    cluster.activate_layouts(&[back]);
    cluster.sync_all();
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 1);
    cluster.assert_rows(Table::BlockList, 2);
    cluster.assert_rows(Table::BlockRef, 2);
}

#[test]
#[ignore = "left to .ci/run"]
fn restoring_snapshot_does_not_revive_deleted_object() {
    let mut cluster = cluster_with_old_object();
    let snapshot = cluster.hosts[2].store.clone();
    cluster.apply_on_replicas(vec![object_op(2, Content::Deleted)]);
    cluster.run_jobs_for_days();
    cluster.assert_empty();
    cluster.hosts[2].store = snapshot;
    cluster.hosts[2].view_mut().recovering = true;
    finish_recovery(&mut cluster);
    cluster.assert_empty();
}

#[test]
#[ignore = "left to .ci/run"]
fn recovery_waits_until_peers_report_deletions() {
    let mut cluster = cluster_with_old_object();
    let snapshot = cluster.hosts[2].store.clone();
    cluster.apply_on_replicas(vec![object_op(2, Content::Deleted)]);
    cluster.run_jobs_for_days();
    cluster.hosts[2].store = snapshot;
    cluster.hosts[2].view_mut().recovering = true;
    // A question about several rows asks which of them were deleted.
    let is_late = |call: &PeerCall| {
        let is_about_rows = !call.effect.starts_with("Read meta meta");
        call.to == 0 && call.effect.starts_with("Read meta ") && is_about_rows
    };
    cluster
        .set_network(move |call| if is_late(call) { Delivery::Lost } else { Delivery::Answered });
    assert_eq!(cluster.run(2, Job::Sync), JobOutcome::Failed);
    cluster.set_down(&[]);
    finish_recovery(&mut cluster);
    cluster.assert_empty();
}

#[test]
#[ignore = "left to .ci/run"]
fn restoring_snapshot_does_not_revive_aborted_upload() {
    let mut cluster = cluster_with_old_object();
    let upload = key::upload(BUCKET, 0, b"key", test_id(7));
    let open = UploadRow::Open(Default::default());
    let part = PartRow {
        data: test_id(8),
        size: 2,
        block_max: 1,
        etag: String::new(),
        checksum: None,
        salt: None,
        finished: None,
    };
    let part = merge_op(key::part(shard_position(), test_id(7), 1), &part);
    cluster.apply_on_replicas([data_ops(8), vec![merge_op(upload.clone(), &open), part]].concat());
    let snapshot = cluster.hosts[2].store.clone();
    cluster.apply_on_replicas(vec![merge_op(upload, &UploadRow::Closed { etag: None })]);
    cluster.run_jobs_for_days();
    cluster.hosts[2].store = snapshot;
    cluster.hosts[2].view_mut().recovering = true;
    finish_recovery(&mut cluster);
    for (table, rows) in [(Table::Upload, 0), (Table::Part, 0), (Table::BlockList, 2)] {
        cluster.assert_rows(table, rows);
    }
    cluster.assert_rows(Table::BlockRef, 2);
}

/// Nodes 1 and 2 were cut off, and have acknowledged a write.
#[test]
#[ignore = "left to .ci/run"]
fn object_written_by_skipped_nodes_is_held_back() {
    let mut cluster = cluster_with_old_object();
    let version = VersionId::new(Stamp::from_wall(cluster.now.wall), [7; 8]);
    let content = Content::Inline(Meta { size: 1, ..Meta::default() });
    let written = merge_op(key::object(BUCKET, 0, b"other"), &ObjectRow::new(version, content));
    let Op::Merge { table, key, value, .. } = written else { panic!("a row") };
    let written = Op::Merge { table, key, value, inline: Some(b"x".to_vec().into()) };
    cluster.hosts[2].apply_ops(vec![written]);
    cluster.forced_version = 2;
    replace_and_readd_node(&mut cluster);
    finish_recovery(&mut cluster);
    cluster.assert_rows(Table::Object, 1);
    publish_held_row(&mut cluster, 2);
    cluster.sync_all();
    cluster.assert_rows(Table::Object, 2);
    cluster.assert_rows(Table::Inline, 1);
}

/// Node 0 was cut off, and the operator went on with it alone. Nodes 1 and 2 went on, too. They get
/// a role again before anybody has decided about the rows that only they have.
#[test]
fn writes_of_skipped_quorum_are_held_back_when_it_rejoins() {
    let mut cluster = cluster_with_old_object();
    cluster.down = [1, 2].into();
    cluster.forced_version = 2;
    cluster.activate_layouts(&[layout_held_by(2, &[0])]);
    cluster.sync_all();
    cluster.elapse(2 * DAY);
    let written = inline_object_op(b"other", cluster.now.wall);
    for at in [1, 2] {
        cluster.hosts[at].apply_ops(vec![written.clone()]);
    }
    cluster.elapse(2 * DAY);
    cluster.down.clear();
    cluster.activate_layouts(&[layout_held_by(2, &[0]), layout_held_by(3, &[0, 1, 2])]);
    cluster.set_recovering(&[1, 2]);
    for at in [1, 2] {
        assert_matches!(cluster.run(at, Job::Sync), JobOutcome::Synced { .. });
        cluster.hosts[at].view_mut().recovering = false;
    }
    publish_held_row(&mut cluster, 1);
    cluster.sync_all();
    cluster.assert_rows(Table::Object, 2);
}

/// The others have lost their databases meanwhile. That they lack a row does not show that it was
/// deleted.
fn return_with_the_only_copy() -> Cluster {
    let mut cluster = cluster_with_old_object();
    for at in [0, 1] {
        cluster.hosts[at].store = MapStore::default();
    }
    replace_and_readd_node(&mut cluster);
    finish_recovery(&mut cluster);
    cluster.assert_rows(Table::Object, 0);
    cluster
}

#[test]
#[ignore = "left to .ci/run"]
fn the_only_copy_is_held_back_with_its_data() {
    let mut cluster = return_with_the_only_copy();
    (0..3).for_each(|at| super::repair::run_repair(&mut cluster, at, Repair::Versions));
    cluster.run_jobs_for_days();
    publish_held_row(&mut cluster, 2);
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 1);
    cluster.assert_rows(Table::BlockList, 2);
}

#[test]
#[ignore = "left to .ci/run"]
fn discarding_held_back_row_drops_its_data() {
    let mut cluster = return_with_the_only_copy();
    let discarded = cluster.run_flow(2, |cx| async move { held_rows::discard_rows(&cx).await });
    assert_eq!(discarded, Ok(1));
    (0..3).for_each(|at| super::repair::run_repair(&mut cluster, at, Repair::Versions));
    cluster.run_jobs_for_days();
    cluster.assert_empty();
}

/// The others have not fetched it when its node is cut off and replaced again.
#[test]
#[ignore = "left to .ci/run"]
fn the_only_copy_stays_if_its_node_is_replaced_again() {
    for have_fetched in [false, true] {
        let mut cluster = cluster_with_old_object();
        for at in [0, 1] {
            cluster.hosts[at].store = MapStore::default();
        }
        replace_and_readd_node(&mut cluster);
        assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
        cluster.set_recovering(&[]);
        publish_held_row(&mut cluster, 2);
        for _ in 0..2 {
            cluster.elapse(DAY);
            if have_fetched {
                cluster.sync_all();
            }
            assert_eq!(cluster.run(2, Job::Offload), JobOutcome::Done);
            assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
        }
        cluster.down.insert(2);
        cluster.activate_layouts(&[layout_held_by(3, &[0, 1, 2]), layout_held_by(4, &[0, 1, 3])]);
        cluster.sync_all();
        cluster.activate_layouts(&[layout_held_by(4, &[0, 1, 3])]);
        if have_fetched {
            // It is deleted, and the node has no role, so nobody tells it.
            for at in [0, 1, 3] {
                cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
            }
            cluster.run_jobs_for_days();
        }
        cluster.down.clear();
        assert_eq!(cluster.run(2, Job::Offload), JobOutcome::Done);
        let left = (cluster.hosts[2].count(Table::Object), cluster.count_held(2));
        // The object, and the references to its two blocks.
        assert_eq!(left, (0, 3 * u64::from(!have_fetched)), "{have_fetched}");
    }
}

/// The others may have lost rows that only their former replicas had.
#[test]
#[ignore = "left to .ci/run"]
fn object_from_before_forced_layout_is_held_back() {
    for split in [false, true] {
        let mut cluster = cluster_with_old_object();
        cluster.forced_version = 2 * u64::from(split);
        replace_and_readd_node(&mut cluster);
        for at in [0, 1] {
            let table = Table::Object;
            let key = key::object(BUCKET, 0, b"key");
            cluster.hosts[at].apply_ops(vec![Op::Forget { table, key }]);
        }
        assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
        let held = cluster.count_held(2);
        assert_eq!((cluster.hosts[2].count(Table::Object), held), (0, u64::from(split)));
    }
}

/// Two replicas lose their databases at once, and the third is away. What they had in common is
/// lost, until a copy is put back.
#[test]
fn object_lost_by_other_replicas_is_held_back() {
    let mut cluster = cluster_with_old_object();
    let snapshot = cluster.hosts[2].store.clone();
    let table = Table::Object;
    let key = key::object(BUCKET, 0, b"key");
    cluster.hosts[0].apply_ops(vec![Op::Forget { table, key }]);
    for at in [1, 2] {
        cluster.hosts[at].store = MapStore::default();
        cluster.hosts[at].view_mut().recovering = true;
    }
    cluster.sync_all();
    cluster.set_recovering(&[]);
    cluster.assert_rows(Table::Object, 0);
    cluster.elapse(DAY);
    cluster.sync_all();
    cluster.hosts[2].store = snapshot;
    cluster.hosts[2].view_mut().recovering = true;
    finish_recovery(&mut cluster);
    publish_held_row(&mut cluster, 2);
    cluster.sync_all();
    cluster.assert_rows(Table::Object, 1);
    cluster.assert_rows(Table::BlockList, 2);
}

#[test]
#[ignore = "left to .ci/run"]
fn sync_does_not_pull_from_recovering_node() {
    let mut cluster = cluster_with_old_object();
    for at in [0, 1] {
        cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
    }
    replace_and_readd_node(&mut cluster);
    for at in [0, 1] {
        assert_matches!(cluster.run(at, Job::Sync), JobOutcome::Synced { .. });
    }
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Object)), [0, 0, 1]);
}

#[test]
#[ignore = "left to .ci/run"]
fn recovery_removes_no_rows_while_too_few_holders_respond() {
    let mut cluster = cluster_with_old_object();
    for at in [0, 1] {
        cluster.hosts[at].apply_ops(vec![object_op(2, Content::Deleted)]);
    }
    replace_and_readd_node(&mut cluster);
    cluster.down = [0].into();
    assert_eq!(cluster.run(2, Job::Sync), JobOutcome::Failed);
    assert_eq!(cluster.hosts[2].count(Table::Object), 1);
}

/// An inline object that was written now.
pub(super) fn inline_object_op(name: &[u8], made: Timestamp) -> Op {
    let version = VersionId::new(Stamp::from_wall(made), [7; 8]);
    let content = Content::Inline(Meta { size: 1, ..Meta::default() });
    let written = merge_op(key::object(BUCKET, 0, name), &ObjectRow::new(version, content));
    let Op::Merge { table, key, value, .. } = written else { panic!("a row") };
    Op::Merge { table, key, value, inline: Some(b"x".to_vec().into()) }
}

const MINUTE: Duration = Duration::from_mins(1);

/// Node 0 was away for two hours. It is back, and the others have compared their rows with it, but
/// it has not fetched yet what was written meanwhile.
fn rejoin_without_sync(cluster: &mut Cluster) {
    cluster.down.insert(0);
    let row = inline_object_op(b"other", cluster.now.wall);
    for at in [1, 2] {
        cluster.hosts[at].apply_ops(vec![row.clone()]);
    }
    cluster.elapse(MINUTE * 120);
    cluster.down.clear();
    for at in [1, 2] {
        assert_matches!(cluster.run(at, Job::Sync), JobOutcome::Synced { .. });
    }
}

/// Power failure of node 2 with `metadata_fsync = false`, or any other reason to recover.
#[test]
fn a_replica_that_has_not_fetched_an_object_yet_does_not_prove_its_deletion() {
    let mut cluster = cluster_with_old_object();
    rejoin_without_sync(&mut cluster);
    cluster.hosts[2].view_mut().recovering = true;
    assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Object)), [1, 2, 2]);
}

/// Both nodes that have acknowledged the object recover, one after the other.
#[test]
fn an_object_survives_the_recovery_of_both_its_replicas() {
    let mut cluster = cluster_with_old_object();
    rejoin_without_sync(&mut cluster);
    cluster.set_recovering(&[1, 2]);
    for at in [1, 2] {
        let _ = cluster.run(at, Job::Sync);
    }
    cluster.set_recovering(&[]);
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 2);
}

/// The clock of the gateway that wrote the object is five hours behind.
#[test]
fn object_written_with_slow_clock_survives_recovery() {
    let mut cluster = cluster_with_old_object();
    cluster.down.insert(0);
    let made = Timestamp(cluster.now.wall.0 - 5 * 3_600_000);
    let row = inline_object_op(b"other", made);
    for at in [1, 2] {
        cluster.hosts[at].apply_ops(vec![row.clone()]);
    }
    cluster.elapse(MINUTE);
    cluster.down.clear();
    cluster.set_recovering(&[1, 2]);
    for at in [1, 2] {
        let _ = cluster.run(at, Job::Sync);
    }
    cluster.set_recovering(&[]);
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 2);
}

/// Nodes 0 and 1 were holders, have forgotten their rows after the second layout, and are holders
/// again by the third. They have not fetched the rows of the second one yet.
#[test]
fn a_replica_that_has_offloaded_an_object_does_not_prove_its_deletion() {
    let mut cluster = cluster_with_old_object();
    for at in 3..6 {
        let store = cluster.hosts[0].store.clone();
        cluster.hosts[at].store = store;
    }
    cluster.activate_layouts(&[layout_held_by(2, &[3, 4, 5]), layout_held_by(3, &[0, 1, 2])]);
    for at in [0, 1] {
        let table = Table::Object;
        let key = key::object(BUCKET, 0, b"key");
        cluster.hosts[at].apply_ops(vec![Op::Forget { table, key }]);
    }
    cluster.hosts[2].view_mut().recovering = true;
    assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
    assert_eq!(cluster.hosts[2].count(Table::Object), 1);
}

/// One of four nodes leaves, and the three others take over its share: an ordinary change, in which
/// each of them gets new rows.
#[test]
#[ignore = "left to .ci/run"]
fn a_layout_change_ends_if_every_node_gains_partitions() {
    let old = build_layout(1, 4, |partition| (0..3).map(|at| (partition + at) % 4).collect());
    let new = build_layout(2, 3, |_| vec![0, 1, 2]);
    let mut cluster = Cluster::without_rows(4, &old);
    for _ in 0..4 {
        for index in 0..4 {
            assert_eq!(cluster.run(index, Job::Sync), JobOutcome::Synced { version: 1 });
        }
        cluster.elapse(DAY);
    }
    cluster.set_layouts(&[&old, &new], 1);
    for _ in 0..5 {
        for index in 0..4 {
            let _ = cluster.run(index, Job::Sync);
        }
    }
    for index in 0..3 {
        assert_eq!(cluster.run(index, Job::Sync), JobOutcome::Synced { version: 2 }, "{index}");
    }
}

/// A damaged row is neither present nor absent: it must not stop the recovery of another node.
#[test]
fn a_damaged_row_of_a_replica_does_not_stop_a_recovery() {
    let mut cluster = cluster_with_old_object();
    for at in [1, 2] {
        cluster.hosts[at].apply_ops(vec![inline_object_op(b"other", cluster.now.wall)]);
    }
    let key = key::object(BUCKET, 0, b"key");
    mews_store::Writer::put(&mut cluster.hosts[0].store, Table::Object, &key, b"").unwrap();
    cluster.hosts[2].view_mut().recovering = true;
    assert_matches!(cluster.run(2, Job::Sync), JobOutcome::Synced { .. });
    assert_eq!(cluster.hosts[2].count(Table::Object), 2);
}
