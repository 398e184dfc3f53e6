//! `skip-dead-nodes` leaves out nodes that were only cut off: two of three holders go on by the old layout and acknowledge writes,
//! while the third hands everything to others. What the two have written must not be lost when they are back.

use super::*;
use crate::{
    id::BucketId,
    job::{
        offload::restore,
        repair::{Repair, launch},
    },
    placement::layout::Layout,
    table::{
        access::{AliasRow, Lww},
        object::{Content, Data, Meta, ObjectRow},
    },
};

const BUCKET: BucketId = BucketId([5; 16]);

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The version that a write makes now.
fn now(cluster: &Cluster, number: u8) -> VersionId {
    VersionId::new(Stamp::from_wall(cluster.hosts[0].now.wall), [number; 8])
}

fn object(key: &[u8], version: VersionId, content: Content) -> Op {
    let inline = matches!(content, Content::Inline(_)).then(|| b"x".to_vec().into());
    let (key, value) =
        (key::object(BUCKET, 0, key), table::encode(&ObjectRow::new(version, content)));
    Op::Merge { table: Table::Object, key, value, inline }
}

fn inline() -> Content {
    Content::Inline(Meta { size: 1, ..Meta::default() })
}

/// Five nodes. The first three hold everything at first, the last three by the new layout.
fn layouts() -> (Layout, Layout) {
    (layout(1, 5, |_| vec![0, 1, 2]), layout(2, 5, |_| vec![2, 3, 4]))
}

impl Cluster {
    fn before() -> Self {
        let mut cluster = Self::bare(5, &layouts().0);
        cluster.hosts.iter_mut().for_each(|host| host.view_mut().complete = 0);
        cluster.sync();
        cluster.adopt(&[layouts().0]);
        cluster
    }

    /// A write quorum of the old layout: 200 OK.
    fn acknowledge(&mut self, ops: &[Op]) {
        for index in [0, 1] {
            self.hosts[index].change(ops.to_vec());
        }
    }

    /// The two are back, and learn that they were skipped.
    fn skipped(&mut self) {
        self.set_layouts(&[&layouts().1], 2);
        for host in &mut self.hosts {
            let view = host.view_mut();
            view.ring = view.ring.clone().with_forced(2);
        }
    }

    fn work(&mut self, hours: u64) {
        for _ in 0..hours {
            for index in 0..5 {
                for job in [Job::Sync, Job::Queue, Job::Fetch, Job::Offload] {
                    while self.run(index, job) == Verdict::Paused {}
                }
            }
            self.pass(Duration::from_secs(3600));
        }
    }

    fn rows(&self, table: Table) -> [usize; 5] {
        [0, 1, 2, 3, 4].map(|index| self.hosts[index].count(table))
    }
}

#[test]
fn acknowledged_writes_of_a_cut_off_side_are_handed_over_with_their_blocks() {
    let mut cluster = Cluster::before();
    let (data, block) = (now(&cluster, 1), block(7));
    let position = Position::of_shard(BUCKET, 0);
    let content = Content::Blocks(Meta { size: 8, ..Meta::default() }, Data { data, block_max: 8 });
    for index in [0, 1] {
        assert_eq!(cluster.hosts[index].files.store(std::slice::from_ref(&block)), [Ok(())]);
    }
    cluster.acknowledge(&[ref_row(data, &block), list_row(position, data, 0, &block)]);
    cluster.acknowledge(&[object(b"large", data, content), object(b"small", data, inline())]);
    cluster.skipped();
    cluster.work(48);
    assert_eq!(cluster.rows(Table::Object), [0, 0, 2, 2, 2]);
    for table in [Table::Inline, Table::BlockList, Table::BlockRef, Table::BlockCount] {
        assert_eq!(cluster.rows(table), [0, 0, 1, 1, 1], "{table:?}");
    }
    let sound = [0, 1, 2, 3, 4].map(|index| cluster.hosts[index].is_sound(block.hash()));
    assert_eq!(sound, [false, false, true, true, true]);
}

/// A write that reached only a node that was about to leave the layout, and was never acknowledged: the new holders knew of
/// its data, and have dropped it.
#[test]
fn an_object_whose_data_was_dropped_is_not_handed_over() {
    let mut cluster = Cluster::before();
    let (data, position) = (now(&cluster, 1), Position::of_shard(BUCKET, 0));
    let content = Content::Blocks(Meta { size: 8, ..Meta::default() }, Data { data, block_max: 8 });
    cluster.hosts[0].change(vec![object(b"key", data, content)]);
    for index in [2, 3, 4] {
        cluster.hosts[index].change(vec![intent_row(position, data, IntentRow::Dropped)]);
    }
    cluster.set_layouts(&[&layouts().1], 2);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
    assert_eq!(cluster.rows(Table::Object), [0; 5]);
}

/// The same after more than a day: the holders have also forgotten that they dropped the data.
#[test]
fn an_old_object_without_its_data_does_not_replace_an_earlier_one() {
    let mut cluster = Cluster::before();
    let earlier = object(b"key", now(&cluster, 1), inline());
    cluster.pass(Duration::from_secs(1));
    let data = now(&cluster, 2);
    let content = Content::Blocks(Meta { size: 8, ..Meta::default() }, Data { data, block_max: 8 });
    cluster.hosts[0].change(vec![earlier.clone(), object(b"key", data, content)]);
    for index in [2, 3, 4] {
        cluster.hosts[index].change(vec![earlier.clone()]);
    }
    cluster.pass(2 * DAY);
    let before =
        cluster.hosts[2].store.rows(Table::Object).map(|(key, row)| (key.to_vec(), row.to_vec()));
    let before: Vec<_> = before.collect();
    cluster.set_layouts(&[&layouts().1], 2);
    cluster.down(&[4]);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Failed, "one may know its data");
    cluster.down(&[]);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
    assert_eq!(cluster.rows(Table::Object), [0, 0, 1, 1, 1]);
    let after =
        cluster.hosts[2].store.rows(Table::Object).map(|(key, row)| (key.to_vec(), row.to_vec()));
    assert_eq!(after.collect::<Vec<_>>(), before);
}

/// The holders have forgotten the data of the later completion, or are about to.
#[test]
fn an_unacknowledged_completion_does_not_replace_an_acknowledged_one() {
    for age in [Duration::from_secs(60), 2 * DAY] {
        let mut cluster = Cluster::before();
        let completed = |cluster: &mut Cluster, number| {
            cluster.pass(Duration::from_secs(1));
            let upload = VersionId::new(Stamp::from_wall(crate::testing::START), [1; 8]);
            completion(key::object(BUCKET, 0, b"key"), upload, now(cluster, number))
        };
        let earlier = completed(&mut cluster, 2);
        for index in [0, 2, 3, 4] {
            cluster.hosts[index].change(earlier.clone());
        }
        let later = completed(&mut cluster, 3);
        cluster.hosts[0].change(later);
        cluster.pass(age);
        let acknowledged = cluster.rows_of(2);
        cluster.set_layouts(&[&layouts().1], 2);
        assert_eq!(cluster.run(0, Job::Offload), Verdict::Done, "{age:?}");
        assert_eq!(cluster.rows_of(2), acknowledged, "{age:?}");
        assert_eq!(cluster.rows(Table::Object), [0, 0, 1, 1, 1], "{age:?}");
    }
}

/// The holders have lost their databases meanwhile. That they lack a row does not show that it was deleted.
#[test]
fn the_only_copy_stays_where_it_is() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    cluster.set_layouts(&[&layouts().1], 2);
    cluster.recover(&[2, 3, 4]);
    for index in [2, 3, 4] {
        cluster.hosts[index].store = MapStore::default();
        assert!(matches!(cluster.run(index, Job::Sync), Verdict::Synced { .. }));
    }
    cluster.recover(&[]);
    cluster.pass(7 * DAY);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Kept { rows: 1 });
    assert_eq!(cluster.rows(Table::Object), [1, 1, 0, 0, 0]);
}

/// All nodes have compared their rows since the loss. Later, the holders have changed, and the object was deleted.
#[test]
fn a_loss_before_the_last_comparison_does_not_matter() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    cluster.recover(&[2, 3, 4]);
    for index in [2, 3, 4] {
        cluster.hosts[index].store = MapStore::default();
        assert!(matches!(cluster.run(index, Job::Sync), Verdict::Synced { .. }));
    }
    cluster.recover(&[]);
    for _ in 0..3 {
        for index in 0..5 {
            assert_eq!(cluster.run(index, Job::Offload), Verdict::Done);
            assert!(matches!(cluster.run(index, Job::Sync), Verdict::Synced { .. }));
        }
        cluster.pass(DAY);
    }
    cluster.pass(7 * DAY);
    for index in [2, 3, 4] {
        let (table, key) = (Table::Object, key::object(BUCKET, 0, b"key"));
        cluster.hosts[index].change(vec![Op::Forget { table, key }]);
    }
    cluster.set_layouts(&[&layouts().1], 2);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
    assert_eq!(cluster.rows(Table::Object), [0, 1, 0, 0, 0]);
}

#[test]
fn a_row_that_may_have_been_deleted_meanwhile_stays_where_it_is() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    cluster.pass(DAY);
    cluster.skipped();
    cluster.work(3);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Kept { rows: 1 });
    assert_eq!(cluster.rows(Table::Object), [1, 1, 0, 0, 0]);
    // The operator decides.
    let restored = cluster.flow(0, |cx, view| async move { restore(cx, &view).await });
    assert_eq!(restored, Ok(true));
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
    assert_eq!(cluster.rows(Table::Object), [0, 1, 1, 1, 1]);
}

#[test]
fn a_later_deletion_stands() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    cluster.pass(Duration::from_secs(60));
    let deleted = object(b"key", now(&cluster, 2), Content::Deleted);
    for index in [2, 3] {
        cluster.hosts[index].change(vec![deleted.clone()]);
    }
    cluster.skipped();
    cluster.work(48);
    assert_eq!(cluster.rows(Table::Object), [0; 5]);
}

/// A node that was switched off after an ordinary change, and for a week: its objects were deleted meanwhile.
#[test]
fn without_skipped_nodes_a_row_that_nobody_has_was_deleted() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    cluster.pass(7 * DAY);
    cluster.set_layouts(&[&layouts().1], 2);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
    assert_eq!(cluster.rows(Table::Object), [0, 1, 0, 0, 0]);
}

/// The same, but the node has no clock of its own, and starts with the time at which it was switched off.
#[test]
fn a_slow_clock_does_not_make_old_rows_young() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    cluster.set_layouts(&[&layouts().1], 2);
    cluster.skew[1..].fill((7 * DAY).as_millis() as u64);
    cluster.compare_clocks();
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
    assert_eq!(cluster.rows(Table::Object), [0, 1, 0, 0, 0]);
}

/// The same, but the run begins while the node has no connections, and so knows no other clock.
#[test]
fn rows_wait_for_the_clocks_of_their_holders() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    cluster.set_layouts(&[&layouts().1], 2);
    for peer in cluster.hosts[0].view_mut().peers.values_mut() {
        (peer.up, peer.clock) = (false, None);
    }
    cluster.skew[1..].fill((7 * DAY).as_millis() as u64);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Failed);
    assert_eq!(cluster.rows(Table::Object), [1, 1, 0, 0, 0]);
}

/// While the old layout is in force, the node has nothing to hand over. That says nothing about the time after it.
#[test]
fn a_hand_over_counts_only_after_the_old_layout_has_retired() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    let handed_over = |cluster: &mut Cluster| {
        cluster.end(0, Job::Offload).offloaded.map(|offloaded| offloaded.handed_over)
    };
    cluster.set_layouts(&[&layouts().0, &layouts().1], 1);
    assert_eq!(handed_over(&mut cluster), Some(1));
    cluster.skipped();
    assert_eq!(handed_over(&mut cluster), Some(2));
    assert_eq!(cluster.rows(Table::Object), [0, 1, 1, 1, 1]);
}

#[test]
fn rows_stay_while_too_few_holders_answer() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    cluster.skipped();
    cluster.down(&[3, 4]);
    let Ended { verdict, offloaded, .. } = cluster.end(0, Job::Offload);
    assert_eq!((verdict, offloaded), (Verdict::Failed, Some(Offloaded::default())));
    assert_eq!(cluster.rows(Table::Object), [1, 1, 1, 0, 0]);
    cluster.down(&[]);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Done);
    assert_eq!(cluster.rows(Table::Object), [0, 1, 1, 1, 1]);
}

/// Damages all object rows of a node.
fn rot(world: &mut Host) {
    let keys: Vec<Vec<u8>> = world.store.rows(Table::Object).map(|(key, _)| key.to_vec()).collect();
    for key in keys {
        crate::store::Writer::put(&mut world.store, Table::Object, &key, b"").unwrap();
    }
}

/// With two copies, one is a read quorum. But its damaged row may have a sound copy on the node that is away.
#[test]
fn new_holders_do_not_take_a_damaged_row_for_an_absent_one() {
    let (old, new) = (layout(1, 4, |_| vec![0, 1]), layout(2, 4, |_| vec![2, 3]));
    let mut cluster = Cluster::bare(4, &old);
    cluster.hosts.iter_mut().for_each(|host| host.view_mut().complete = 0);
    cluster.sync();
    cluster.adopt(std::slice::from_ref(&old));
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    rot(&mut cluster.hosts[0]);
    cluster.down(&[1]);
    cluster.adopt(&[old, new]);
    assert_eq!(cluster.run(2, Job::Sync), Verdict::Failed);
    cluster.down(&[]);
    assert_eq!(cluster.run(2, Job::Sync), Verdict::Synced { version: 2 });
    assert_eq!(cluster.hosts[2].count(Table::Object), 1);
}

#[test]
fn a_damaged_row_of_a_holder_is_no_copy() {
    let mut cluster = Cluster::before();
    let row = object(b"key", now(&cluster, 1), inline());
    // A second one, so that the fingerprints differ and rows are compared.
    cluster.acknowledge(&[row.clone(), object(b"other", now(&cluster, 2), inline())]);
    for index in [2, 3, 4] {
        cluster.hosts[index].change(vec![row.clone()]);
        rot(&mut cluster.hosts[index]);
    }
    cluster.skipped();
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Failed);
    assert_eq!(cluster.rows(Table::Object), [2, 2, 1, 1, 1]);
}

/// Nobody can read it any more. So it does not keep the node, and the status says that it is lost.
#[test]
fn a_damaged_row_that_no_other_node_has_is_reported_and_removed() {
    let mut cluster = Cluster::before();
    let (data, block) = (now(&cluster, 1), block(7));
    let position = Position::of_shard(BUCKET, 0);
    let content = Content::Blocks(Meta { size: 8, ..Meta::default() }, Data { data, block_max: 8 });
    assert_eq!(cluster.hosts[0].files.store(std::slice::from_ref(&block)), [Ok(())]);
    let rows = [ref_row(data, &block), list_row(position, data, 0, &block)];
    cluster.hosts[0].change([&rows[..], &[object(b"key", data, content)]].concat());
    rot(&mut cluster.hosts[0]);
    cluster.skipped();
    cluster.down(&[4]);
    assert_eq!(cluster.run(0, Job::Offload), Verdict::Failed, "one may have it");
    cluster.down(&[]);
    cluster.work(2);
    let lost = |cluster: &mut Cluster| {
        while cluster.run(0, Job::Repair) == Verdict::Paused {}
        let resync = cluster.flow(0, |cx, view| async move { blocks::resync(cx, &view).await });
        resync.unwrap().damaged_rows
    };
    assert_eq!(lost(&mut cluster), 1);
    for table in SHARDED.into_iter().chain([Table::Fingerprint]) {
        assert_eq!(cluster.hosts[0].count(table), 0, "{table:?}");
    }
    // The operator has uploaded the object again.
    let launched =
        cluster.flow(0, |cx, view| async move { launch(cx, &view, Repair::Tables).await });
    assert_eq!(launched, Ok(true));
    assert_eq!(lost(&mut cluster), 0);
}

#[test]
fn a_damaged_row_is_handed_over_by_another_node_that_has_it() {
    let mut cluster = Cluster::before();
    cluster.acknowledge(&[object(b"key", now(&cluster, 1), inline())]);
    rot(&mut cluster.hosts[0]);
    cluster.skipped();
    for index in [0, 1] {
        assert_eq!(cluster.run(index, Job::Offload), Verdict::Done);
    }
    assert_eq!(cluster.rows(Table::Object), [0, 0, 1, 1, 1]);
}

#[test]
fn a_node_without_a_role_hands_its_buckets_over() {
    let (old, new) = (layout(1, 5, |_| vec![2, 3, 4]), layout(2, 3, |_| vec![0, 1, 2]));
    let mut cluster = Cluster::bare(5, &old);
    let at = now(&cluster, 1).stamp();
    let row = AliasRow { bucket: Lww { at, value: Some(BUCKET) } };
    let (key, value) = (b"photos".to_vec(), table::encode(&row));
    let bucket = Op::Merge { table: Table::Alias, key, value, inline: None };
    for index in [3, 4] {
        cluster.hosts[index].change(vec![bucket.clone()]);
    }
    cluster.pass(30 * DAY);
    cluster.set_layouts(&[&new], 2);
    assert_eq!(cluster.run(4, Job::Offload), Verdict::Done);
    assert_eq!(cluster.rows(Table::Alias), [1; 5]);
}
