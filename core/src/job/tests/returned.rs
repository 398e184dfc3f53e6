//! A node returns with old rows: it had no role for a while, or its database was restored from a copy.
//! Deleted rows stay deleted, and rows that may be the only copy are held back for the operator.

use super::{
    tombstones::{BUCKET, blocks, data, merge, object, position},
    *,
};
use crate::{
    job::repair::Repair,
    table::{
        object::{Content, Meta, ObjectRow},
        upload::{PartRow, RowRef, UploadRow},
    },
    testing::cluster::Call,
    view::Consistency,
};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Three nodes with an object that has been there for long, and that have compared their rows since.
fn before() -> Cluster {
    let mut cluster = three();
    cluster.everywhere([data(5), vec![object(1, blocks(5))]].concat());
    for _ in 0..3 {
        cluster.sync();
        cluster.pass(DAY);
    }
    cluster.sync();
    cluster
}

/// Node 3 takes the place of node 2, and gives it back days later.
fn replaced_and_back(cluster: &mut Cluster) {
    cluster.down.insert(2);
    cluster.adopt(&[held_by(1, &[0, 1, 2]), held_by(2, &[0, 1, 3])]);
    cluster.sync();
    cluster.adopt(&[held_by(2, &[0, 1, 3])]);
    cluster.settle();
    cluster.adopt(&[held_by(3, &[0, 1, 2])]);
    cluster.down.clear();
    cluster.hosts[2].view_mut().recovering = true;
}

fn come_back(cluster: &mut Cluster) {
    assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
    cluster.recover(&[]);
    cluster.settle();
}

/// Asserts that a node holds one row back, and publishes it as its operator would.
fn publish_held_row(cluster: &mut Cluster, at: usize) {
    assert_eq!(cluster.run(at, Job::Watch), Verdict::Done);
    assert_eq!(cluster.hosts[at].watched.as_ref().map(|watched| watched.held_rows), Some(1));
    let published = cluster.flow(at, |cx, view| async move { held::publish_rows(cx, &view).await });
    assert_eq!(published, Ok(1));
}

#[test]
fn an_object_that_was_deleted_while_a_node_was_replaced_stays_deleted() {
    let mut cluster = before();
    for at in [0, 1] {
        cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
    }
    replaced_and_back(&mut cluster);
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Object)), [0, 0, 1]);
    come_back(&mut cluster);
    cluster.is_empty();
}

/// A write has reached only node 2, and was never acknowledged. The others have dropped its data.
#[test]
fn an_unacknowledged_write_does_not_replace_an_acknowledged_one() {
    let mut cluster = before();
    let acknowledged = cluster.rows_of(0);
    cluster.hosts[2].change(vec![object(2, blocks(6))]);
    replaced_and_back(&mut cluster);
    come_back(&mut cluster);
    for at in 0..3 {
        assert_eq!(cluster.rows_of(at), acknowledged, "{at}");
    }
}

/// The same for two completions of one upload. Their rows are in two tables.
#[test]
fn an_unacknowledged_completion_does_not_replace_an_acknowledged_one() {
    let mut cluster = before();
    let (upload, key) = (id(7), key::object(BUCKET, 0, b"completed"));
    cluster.everywhere(completion(key.clone(), upload, id(8)));
    let acknowledged = cluster.rows_of(0);
    cluster.hosts[2].change(completion(key, upload, id(9)));
    replaced_and_back(&mut cluster);
    come_back(&mut cluster);
    for at in 0..3 {
        assert_eq!(cluster.rows_of(at), acknowledged, "{at}");
    }
}

/// Node 3 holds the object's partition instead of node 2, which still holds others. Later, node 2 gets it back.
fn lent() -> [Layout; 2] {
    let here = usize::from(position().0 >> 8);
    let lent = |partition| if partition == here { vec![0, 1, 3] } else { vec![0, 1, 2] };
    [layout(2, 4, lent), held_by(3, &[0, 1, 2])]
}

#[test]
fn an_object_that_was_deleted_while_its_partition_was_elsewhere_stays_deleted() {
    // After many changes, nobody knows the layout by which node 2 was a holder.
    for is_forgotten in [false, true] {
        let mut cluster = before();
        let [lent, back] = lent();
        cluster.down.insert(2);
        cluster.adopt(&[held_by(1, &[0, 1, 2]), lent.clone()]);
        cluster.sync();
        if is_forgotten {
            cluster.forget_layouts(2);
        }
        cluster.adopt(&[lent]);
        for at in [0, 1, 3] {
            cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
        }
        cluster.settle();
        cluster.adopt(&[back]);
        cluster.down.clear();
        cluster.sync();
        cluster.settle();
        cluster.is_empty();
    }
}

/// The others were down while it acknowledged the object alone.
#[test]
fn an_object_on_one_node_stays_in_dangerous_mode() {
    for (mode, left) in [(Consistency::Consistent, 1), (Consistency::Dangerous, 2)] {
        let mut cluster = before();
        cluster.down = [0, 1].into();
        let written = small(b"other", cluster.now.wall);
        cluster.hosts[2].change(vec![written]);
        cluster.pass(2 * DAY);
        cluster.down.clear();
        cluster.recover(&[2]);
        cluster.hosts[2].view_mut().config.consistency = mode;
        assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
        assert_eq!(cluster.hosts[2].count(Table::Object), left, "{mode:?}");
    }
}

/// Node 2 comes back with other partitions, and gets this one before it has offloaded its old rows.
#[test]
fn an_object_that_was_deleted_while_a_node_was_away_stays_deleted_when_it_gets_more_partitions() {
    let mut cluster = before();
    for at in [0, 1] {
        cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
    }
    cluster.down.insert(2);
    cluster.adopt(&[held_by(1, &[0, 1, 2]), held_by(2, &[0, 1, 3])]);
    cluster.sync();
    cluster.adopt(&[held_by(2, &[0, 1, 3])]);
    cluster.settle();
    let here = usize::from(position().0 >> 8);
    let others = |partition| if partition == here { vec![0, 1, 3] } else { vec![0, 1, 2] };
    cluster.adopt(&[layout(3, 4, others)]);
    cluster.down.clear();
    cluster.hosts[2].view_mut().recovering = true;
    assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
    cluster.recover(&[]);
    cluster.adopt(&[held_by(4, &[0, 1, 2])]);
    cluster.sync();
    cluster.settle();
    cluster.is_empty();
}

/// The write has reached only node 2, which has not offloaded it when it gets the partition back.
#[test]
fn data_stays_while_a_former_holder_refers_to_it() {
    let mut cluster = before();
    let [lent, back] = lent();
    cluster.adopt(&[held_by(1, &[0, 1, 2]), lent.clone()]);
    cluster.sync();
    cluster.adopt(&[lent]);
    let named_by = RowRef { table: Table::Object, key: key::object(BUCKET, 0, b"key") };
    let intent = IntentRow::writing(cluster.hosts[0].view.boot, node(0), Some(named_by));
    for at in [0, 1, 3] {
        cluster.hosts[at].change(data(6));
        cluster.hosts[at].change(vec![intent_row(position(), id(6), intent.clone())]);
    }
    cluster.hosts[2].change([data(6), vec![object(2, blocks(6))]].concat());
    cluster.restart();
    cluster.settle();
    cluster.adopt(&[back]);
    cluster.sync();
    cluster.settle();
    cluster.has(Table::Object, 1);
    cluster.has(Table::BlockList, 2);
    cluster.has(Table::BlockRef, 2);
}

#[test]
fn an_object_that_was_deleted_after_a_snapshot_stays_deleted_when_that_is_put_back() {
    let mut cluster = before();
    let snapshot = cluster.hosts[2].store.clone();
    cluster.everywhere(vec![object(2, Content::Deleted)]);
    cluster.settle();
    cluster.is_empty();
    cluster.hosts[2].store = snapshot;
    cluster.hosts[2].view_mut().recovering = true;
    come_back(&mut cluster);
    cluster.is_empty();
}

#[test]
fn a_recovery_does_not_end_before_the_others_have_said_what_was_deleted() {
    let mut cluster = before();
    let snapshot = cluster.hosts[2].store.clone();
    cluster.everywhere(vec![object(2, Content::Deleted)]);
    cluster.settle();
    cluster.hosts[2].store = snapshot;
    cluster.hosts[2].view_mut().recovering = true;
    // A question about several rows asks which of them were deleted.
    let is_late = |call: &Call| call.to == 0 && call.what.starts_with("Read meta ");
    cluster.network(move |call| if is_late(call) { Fate::Lost } else { Fate::Answered });
    assert_eq!(cluster.run(2, Job::Sync), Verdict::Failed);
    cluster.down(&[]);
    come_back(&mut cluster);
    cluster.is_empty();
}

#[test]
fn an_upload_that_was_aborted_after_a_snapshot_stays_aborted() {
    let mut cluster = before();
    let upload = key::upload(BUCKET, 0, b"key", id(7));
    let open = UploadRow::Open(Default::default());
    let part = PartRow {
        data: id(8),
        size: 2,
        block_max: 1,
        etag: String::new(),
        checksum: None,
        salt: None,
        finished: None,
    };
    let part = merge(key::part(position(), id(7), 1), &part);
    cluster.everywhere([data(8), vec![merge(upload.clone(), &open), part]].concat());
    let snapshot = cluster.hosts[2].store.clone();
    cluster.everywhere(vec![merge(upload, &UploadRow::Closed { etag: None })]);
    cluster.settle();
    cluster.hosts[2].store = snapshot;
    cluster.hosts[2].view_mut().recovering = true;
    come_back(&mut cluster);
    for (table, rows) in [(Table::Upload, 0), (Table::Part, 0), (Table::BlockList, 2)] {
        cluster.has(table, rows);
    }
    cluster.has(Table::BlockRef, 2);
}

/// Nodes 1 and 2 were cut off, and have acknowledged a write.
#[test]
fn an_object_that_was_written_on_the_other_side_is_held_back() {
    let mut cluster = before();
    let version = VersionId::new(Stamp::from_wall(cluster.now.wall), [7; 8]);
    let content = Content::Inline(Meta { size: 1, ..Meta::default() });
    let written = merge(key::object(BUCKET, 0, b"other"), &ObjectRow::new(version, content));
    let Op::Merge { table, key, value, .. } = written else { panic!("a row") };
    let written = Op::Merge { table, key, value, inline: Some(b"x".to_vec().into()) };
    cluster.hosts[2].change(vec![written]);
    cluster.forced = 2;
    replaced_and_back(&mut cluster);
    come_back(&mut cluster);
    cluster.has(Table::Object, 1);
    publish_held_row(&mut cluster, 2);
    cluster.sync();
    cluster.has(Table::Object, 2);
    cluster.has(Table::Inline, 1);
}

/// Node 0 was cut off, and the operator went on with it alone. Nodes 1 and 2 went on, too. They get a role again before anybody has decided
/// about the rows that only they have.
#[test]
fn what_two_nodes_acknowledged_without_the_third_is_held_back_when_they_have_a_role_again() {
    let mut cluster = before();
    cluster.down = [1, 2].into();
    cluster.forced = 2;
    cluster.adopt(&[held_by(2, &[0])]);
    cluster.sync();
    cluster.pass(2 * DAY);
    let written = small(b"other", cluster.now.wall);
    for at in [1, 2] {
        cluster.hosts[at].change(vec![written.clone()]);
    }
    cluster.pass(2 * DAY);
    cluster.down.clear();
    cluster.adopt(&[held_by(2, &[0]), held_by(3, &[0, 1, 2])]);
    cluster.recover(&[1, 2]);
    for at in [1, 2] {
        assert!(matches!(cluster.run(at, Job::Sync), Verdict::Synced { .. }));
        cluster.hosts[at].view_mut().recovering = false;
    }
    publish_held_row(&mut cluster, 1);
    cluster.sync();
    cluster.has(Table::Object, 2);
}

/// The others have lost their databases meanwhile. That they lack a row does not show that it was deleted.
fn return_with_the_only_copy() -> Cluster {
    let mut cluster = before();
    for at in [0, 1] {
        cluster.hosts[at].store = MapStore::default();
    }
    replaced_and_back(&mut cluster);
    come_back(&mut cluster);
    cluster.has(Table::Object, 0);
    cluster
}

#[test]
fn the_only_copy_is_held_back_with_its_data() {
    let mut cluster = return_with_the_only_copy();
    (0..3).for_each(|at| super::repair::repair(&mut cluster, at, Repair::Versions));
    cluster.settle();
    publish_held_row(&mut cluster, 2);
    cluster.settle();
    cluster.has(Table::Object, 1);
    cluster.has(Table::BlockList, 2);
}

#[test]
fn the_data_of_a_discarded_row_is_dropped() {
    let mut cluster = return_with_the_only_copy();
    let discarded = cluster.flow(2, |cx, view| async move { held::discard_rows(cx, &view).await });
    assert_eq!(discarded, Ok(1));
    (0..3).for_each(|at| super::repair::repair(&mut cluster, at, Repair::Versions));
    cluster.settle();
    cluster.is_empty();
}

/// The others have not fetched it when its node is cut off and replaced again.
#[test]
fn the_only_copy_stays_if_its_node_is_replaced_again() {
    for have_fetched in [false, true] {
        let mut cluster = before();
        for at in [0, 1] {
            cluster.hosts[at].store = MapStore::default();
        }
        replaced_and_back(&mut cluster);
        assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
        cluster.recover(&[]);
        publish_held_row(&mut cluster, 2);
        for _ in 0..2 {
            cluster.pass(DAY);
            if have_fetched {
                cluster.sync();
            }
            assert_eq!(cluster.run(2, Job::Offload), Verdict::Done);
            assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
        }
        cluster.down.insert(2);
        cluster.adopt(&[held_by(3, &[0, 1, 2]), held_by(4, &[0, 1, 3])]);
        cluster.sync();
        cluster.adopt(&[held_by(4, &[0, 1, 3])]);
        if have_fetched {
            // It is deleted, and the node has no role, so nobody tells it.
            for at in [0, 1, 3] {
                cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
            }
            cluster.settle();
        }
        cluster.down.clear();
        let verdict = cluster.run(2, Job::Offload);
        assert_eq!(verdict == Verdict::Done, have_fetched, "{verdict:?}");
        let left = usize::from(!have_fetched);
        assert_eq!(cluster.hosts[2].count(Table::Object), left, "{have_fetched}");
    }
}

/// The others may have lost rows that only their former replicas had.
#[test]
fn an_object_from_before_a_split_is_held_back() {
    for split in [false, true] {
        let mut cluster = before();
        cluster.forced = 2 * u64::from(split);
        replaced_and_back(&mut cluster);
        for at in [0, 1] {
            let (table, key) = (Table::Object, key::object(BUCKET, 0, b"key"));
            cluster.hosts[at].change(vec![Op::Forget { table, key }]);
        }
        assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
        let held = cluster.flow(2, |cx, view| async move { held::count_rows(cx, &view).await });
        assert_eq!((cluster.hosts[2].count(Table::Object), held), (0, Ok(u64::from(split))));
    }
}

/// Two replicas lose their databases at once, and the third is away. What they had in common is lost, until a copy is put back.
#[test]
fn an_object_that_others_lost_together_is_held_back() {
    let mut cluster = before();
    let snapshot = cluster.hosts[2].store.clone();
    let (table, key) = (Table::Object, key::object(BUCKET, 0, b"key"));
    cluster.hosts[0].change(vec![Op::Forget { table, key }]);
    for at in [1, 2] {
        cluster.hosts[at].store = MapStore::default();
        cluster.hosts[at].view_mut().recovering = true;
    }
    cluster.sync();
    cluster.recover(&[]);
    cluster.has(Table::Object, 0);
    cluster.pass(DAY);
    cluster.sync();
    cluster.hosts[2].store = snapshot;
    cluster.hosts[2].view_mut().recovering = true;
    come_back(&mut cluster);
    publish_held_row(&mut cluster, 2);
    cluster.sync();
    cluster.has(Table::Object, 1);
    cluster.has(Table::BlockList, 2);
}

#[test]
fn nobody_fetches_rows_of_a_node_that_is_recovering() {
    let mut cluster = before();
    for at in [0, 1] {
        cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
    }
    replaced_and_back(&mut cluster);
    for at in [0, 1] {
        assert!(matches!(cluster.run(at, Job::Sync), Verdict::Synced { .. }));
    }
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Object)), [0, 0, 1]);
}

#[test]
fn nothing_is_removed_while_too_few_holders_answer() {
    let mut cluster = before();
    for at in [0, 1] {
        cluster.hosts[at].change(vec![object(2, Content::Deleted)]);
    }
    replaced_and_back(&mut cluster);
    cluster.down = [0].into();
    assert_eq!(cluster.run(2, Job::Sync), Verdict::Failed);
    assert_eq!(cluster.hosts[2].count(Table::Object), 1);
}

/// An inline object that was written now.
fn small(name: &[u8], made: Timestamp) -> Op {
    let version = VersionId::new(Stamp::from_wall(made), [7; 8]);
    let content = Content::Inline(Meta { size: 1, ..Meta::default() });
    let written = merge(key::object(BUCKET, 0, name), &ObjectRow::new(version, content));
    let Op::Merge { table, key, value, .. } = written else { panic!("a row") };
    Op::Merge { table, key, value, inline: Some(b"x".to_vec().into()) }
}

const MINUTE: Duration = Duration::from_secs(60);

/// Node 0 was away for two hours. It is back, and the others have compared their rows with it, but it has not fetched yet what was
/// written meanwhile.
fn back_but_behind(cluster: &mut Cluster) {
    cluster.down.insert(0);
    let row = small(b"other", cluster.now.wall);
    for at in [1, 2] {
        cluster.hosts[at].change(vec![row.clone()]);
    }
    cluster.pass(MINUTE * 120);
    cluster.down.clear();
    for at in [1, 2] {
        assert!(matches!(cluster.run(at, Job::Sync), Verdict::Synced { .. }));
    }
}

/// Power failure of node 2 with `metadata_fsync = false`, or any other reason to recover.
#[test]
fn a_replica_that_has_not_fetched_an_object_yet_does_not_prove_its_deletion() {
    let mut cluster = before();
    back_but_behind(&mut cluster);
    cluster.hosts[2].view_mut().recovering = true;
    assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
    assert_eq!([0, 1, 2].map(|at| cluster.hosts[at].count(Table::Object)), [1, 2, 2]);
}

/// Both nodes that have acknowledged the object recover, one after the other.
#[test]
fn an_object_survives_the_recovery_of_both_its_replicas() {
    let mut cluster = before();
    back_but_behind(&mut cluster);
    cluster.recover(&[1, 2]);
    for at in [1, 2] {
        let _ = cluster.run(at, Job::Sync);
    }
    cluster.recover(&[]);
    cluster.settle();
    cluster.has(Table::Object, 2);
}

/// The clock of the gateway that wrote the object is five hours behind.
#[test]
fn an_object_written_with_a_late_clock_survives() {
    let mut cluster = before();
    cluster.down.insert(0);
    let made = Timestamp(cluster.now.wall.0 - 5 * 3_600_000);
    let row = small(b"other", made);
    for at in [1, 2] {
        cluster.hosts[at].change(vec![row.clone()]);
    }
    cluster.pass(MINUTE);
    cluster.down.clear();
    cluster.recover(&[1, 2]);
    for at in [1, 2] {
        let _ = cluster.run(at, Job::Sync);
    }
    cluster.recover(&[]);
    cluster.settle();
    cluster.has(Table::Object, 2);
}

/// Nodes 0 and 1 were holders, have forgotten their rows after the second layout, and are holders again by the third. They have not
/// fetched the rows of the second one yet.
#[test]
fn a_replica_that_has_offloaded_an_object_does_not_prove_its_deletion() {
    let mut cluster = before();
    for at in 3..6 {
        let store = cluster.hosts[0].store.clone();
        cluster.hosts[at].store = store;
    }
    cluster.adopt(&[held_by(2, &[3, 4, 5]), held_by(3, &[0, 1, 2])]);
    for at in [0, 1] {
        let (table, key) = (Table::Object, key::object(BUCKET, 0, b"key"));
        cluster.hosts[at].change(vec![Op::Forget { table, key }]);
    }
    cluster.hosts[2].view_mut().recovering = true;
    assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
    assert_eq!(cluster.hosts[2].count(Table::Object), 1);
}

/// One of four nodes leaves, and the three others take over its share: an ordinary change, in which each of them gets new rows.
#[test]
fn a_layout_change_ends_if_every_node_gains_partitions() {
    let old = layout(1, 4, |partition| (0..3).map(|at| (partition + at) % 4).collect());
    let new = layout(2, 3, |_| vec![0, 1, 2]);
    let mut cluster = Cluster::bare(4, &old);
    for _ in 0..4 {
        for index in 0..4 {
            assert_eq!(cluster.run(index, Job::Sync), Verdict::Synced { version: 1 });
        }
        cluster.pass(DAY);
    }
    cluster.set_layouts(&[&old, &new], 1);
    for _ in 0..5 {
        for index in 0..4 {
            let _ = cluster.run(index, Job::Sync);
        }
    }
    for index in 0..3 {
        assert_eq!(cluster.run(index, Job::Sync), Verdict::Synced { version: 2 }, "{index}");
    }
}

/// A damaged row is neither present nor absent: it must not stop the recovery of another node.
#[test]
fn a_damaged_row_of_a_replica_does_not_stop_a_recovery() {
    let mut cluster = before();
    for at in [1, 2] {
        cluster.hosts[at].change(vec![small(b"other", cluster.now.wall)]);
    }
    let key = key::object(BUCKET, 0, b"key");
    crate::store::Writer::put(&mut cluster.hosts[0].store, Table::Object, &key, b"").unwrap();
    cluster.hosts[2].view_mut().recovering = true;
    assert!(matches!(cluster.run(2, Job::Sync), Verdict::Synced { .. }));
    assert_eq!(cluster.hosts[2].count(Table::Object), 2);
}
