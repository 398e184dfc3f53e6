//! `skip-dead-nodes` leaves out nodes that were only cut off: two of three holders go on by the old
//! layout and acknowledge writes, while the third hands everything to others. What the two have
//! written must not be lost when they are back.

use std::assert_matches;

use mews_base::id::BucketId;
use mews_cluster::placement::layout::Layout;
use mews_store::table::{
    access::{AliasRow, Lww},
    object::{BlockListRef, Content, Meta, ObjectRow, VersionSlot},
};

use super::{
    damaged_rows::{count_reported_rows, damage_table},
    repair::{finish_repairs, run_repair},
    *,
};
use crate::repair::Repair;

pub(super) const BUCKET: BucketId = BucketId([5; 16]);

pub(super) const DAY: Duration = Duration::from_hours(24);

/// The version that a write makes now.
pub(super) fn version_now(cluster: &Cluster, number: u8) -> VersionId {
    VersionId::new(Stamp::from_wall(cluster.hosts[0].now.wall), [number; 8])
}

pub(super) fn object_op(key: &[u8], version: VersionId, content: Content) -> Op {
    let inline = matches!(content, Content::Inline(_)).then(|| b"x".to_vec().into());
    let key = key::object(BUCKET, 0, key);
    let value = table::encode(&ObjectRow::new(version, content));
    Op::Merge { table: Table::Object, key, value, inline }
}

pub(super) fn inline_content() -> Content {
    Content::Inline(Meta { size: 1, ..Meta::default() })
}

/// Five nodes. The first three hold everything at first, the last three by the new layout.
fn old_and_new_layouts() -> (Layout, Layout) {
    (build_layout(1, 5, |_| vec![0, 1, 2]), build_layout(2, 5, |_| vec![2, 3, 4]))
}

pub(super) trait HandingOver {
    fn with_old_layout() -> Self;
    /// A write quorum of the old layout: 200 OK.
    fn write_to_old_quorum(&mut self, ops: &[Op]);
    /// The two are back, and learn that they were skipped.
    fn apply_forced_layout(&mut self);
    fn run_jobs_for_hours(&mut self, hours: u64);
    fn row_counts(&self, table: Table) -> [usize; 5];
}

impl HandingOver for Cluster {
    fn with_old_layout() -> Self {
        let mut cluster = Self::without_rows(5, &old_and_new_layouts().0);
        cluster.hosts.iter_mut().for_each(|host| host.view_mut().complete_version = 0);
        cluster.sync_all();
        cluster.activate_layouts(&[old_and_new_layouts().0]);
        cluster
    }

    fn write_to_old_quorum(&mut self, ops: &[Op]) {
        for index in [0, 1] {
            self.hosts[index].apply_ops(ops.to_vec());
        }
    }

    fn apply_forced_layout(&mut self) {
        self.set_layouts(&[&old_and_new_layouts().1], 2);
        for host in &mut self.hosts {
            let view = host.view_mut();
            view.ring = view.ring.clone().with_forced(2);
        }
    }

    fn run_jobs_for_hours(&mut self, hours: u64) {
        for _ in 0..hours {
            for index in 0..5 {
                for job in [Job::Sync, Job::Queue, Job::Repair, Job::Fetch, Job::Offload] {
                    while self.run(index, job) == JobOutcome::Paused {}
                }
            }
            self.elapse(Duration::from_hours(1));
        }
    }

    fn row_counts(&self, table: Table) -> [usize; 5] {
        [0, 1, 2, 3, 4].map(|index| self.hosts[index].count(table))
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn acknowledged_writes_of_a_cut_off_side_are_handed_over_with_their_blocks() {
    let mut cluster = Cluster::with_old_layout();
    let data = version_now(&cluster, 1);
    let block = test_block(7);
    let position = Position::of_shard(BUCKET, 0);
    let content =
        Content::Blocks(Meta { size: 8, ..Meta::default() }, BlockListRef { data, block_max: 8 });
    for index in [0, 1] {
        assert_eq!(cluster.hosts[index].files.store(std::slice::from_ref(&block)), [Ok(())]);
    }
    cluster.write_to_old_quorum(&[ref_row(data, &block), block_list_op(position, data, 0, &block)]);
    cluster.write_to_old_quorum(&[
        object_op(b"large", data, content),
        object_op(b"small", data, inline_content()),
    ]);
    cluster.apply_forced_layout();
    cluster.run_jobs_for_hours(48);
    assert_eq!(cluster.row_counts(Table::Object), [0, 0, 2, 2, 2]);
    for table in [Table::Inline, Table::BlockList, Table::BlockRef, Table::BlockCount] {
        assert_eq!(cluster.row_counts(table), [0, 0, 1, 1, 1], "{table:?}");
    }
    let sound = [0, 1, 2, 3, 4].map(|index| cluster.hosts[index].is_block_intact(block.hash()));
    assert_eq!(sound, [false, false, true, true, true]);
}

fn build_version(version: VersionId, content: Content) -> ObjectRow {
    ObjectRow { slot: Some(VersionSlot::Id), ..ObjectRow::new(version, content) }
}

/// The row that makes `kept` current after the deletion of the version `deleted`.
fn build_promotion(kept: ObjectRow, deleted: VersionId, ballot: VersionId) -> ObjectRow {
    let base = build_version(deleted, inline_content());
    ObjectRow::promotion(kept, Some(&base), ballot, Timestamp(0))
}

/// Hands over a week-old row, which `build_row` makes from five ascending versions. The holders
/// have the second version. Returns the number of holders that then have the row's version.
fn count_handed_over_versions(build_row: impl Fn([VersionId; 5]) -> ObjectRow) -> usize {
    let mut cluster = Cluster::with_old_layout();
    let versions = [1, 2, 3, 4, 5].map(|number| version_now(&cluster, number));
    for index in [2, 3, 4] {
        cluster.hosts[index].apply_ops(vec![object_op(b"key", versions[1], inline_content())]);
    }
    let row_key = key::object(BUCKET, 0, b"key");
    let row = build_row(versions);
    let (version_key, version) = row.to_version_row(&row_key, false).unwrap();
    let merge_op = |key: &[u8], row: &ObjectRow| Op::Merge {
        table: Table::Object,
        key: key.to_vec(),
        value: table::encode(row),
        inline: matches!(row.content, Content::Inline(_)).then(|| b"x".to_vec().into()),
    };
    cluster.write_to_old_quorum(&[merge_op(&row_key, &row), merge_op(&version_key, &version)]);
    cluster.elapse(7 * DAY);
    cluster.apply_forced_layout();
    cluster.run(0, Job::Offload);
    let has_version = |index: &usize| {
        let version_key = version_key.clone();
        let found = cluster.run_flow(*index, |cx| async move {
            crate::rows::get_value(&cx, Table::Object, &version_key).await
        });
        found.unwrap().is_some()
    };
    (2..5).filter(has_version).count()
}

#[test]
fn an_old_object_that_replaces_that_of_the_holders_brings_its_version() {
    assert_eq!(count_handed_over_versions(|ids| build_version(ids[2], inline_content())), 3);
}

#[test]
fn an_old_promotion_revives_no_version_that_the_holders_lack() {
    for content in [inline_content(), Content::Marker] {
        let promote = |ids: [VersionId; 5]| {
            build_promotion(build_version(ids[0], content.clone()), ids[1], ids[2])
        };
        assert_eq!(count_handed_over_versions(promote), 0, "{content:?}");
    }
}

#[test]
fn a_promoted_delete_marker_that_the_holders_never_had_stays_in_force() {
    let promote = |ids: [VersionId; 5]| {
        build_promotion(build_version(ids[2], Content::Marker), ids[3], ids[4])
    };
    assert_eq!(count_handed_over_versions(promote), 3);
}

/// A write that reached only a node that was about to leave the layout, and was never acknowledged:
/// the new holders knew of its data, and have dropped it.
#[test]
fn an_object_whose_data_was_dropped_is_not_handed_over() {
    let mut cluster = Cluster::with_old_layout();
    let data = version_now(&cluster, 1);
    let position = Position::of_shard(BUCKET, 0);
    let content =
        Content::Blocks(Meta { size: 8, ..Meta::default() }, BlockListRef { data, block_max: 8 });
    cluster.hosts[0].apply_ops(vec![object_op(b"key", data, content)]);
    for index in [2, 3, 4] {
        cluster.hosts[index].apply_ops(vec![intent_op(position, data, IntentRow::Dropped)]);
    }
    cluster.set_layouts(&[&old_and_new_layouts().1], 2);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Object), [0; 5]);
}

/// The same after more than a day: the holders have also forgotten that they dropped the data.
#[test]
fn an_old_object_without_its_data_does_not_replace_an_earlier_one() {
    let mut cluster = Cluster::with_old_layout();
    let earlier = object_op(b"key", version_now(&cluster, 1), inline_content());
    cluster.elapse(Duration::from_secs(1));
    let data = version_now(&cluster, 2);
    let content =
        Content::Blocks(Meta { size: 8, ..Meta::default() }, BlockListRef { data, block_max: 8 });
    cluster.hosts[0].apply_ops(vec![earlier.clone(), object_op(b"key", data, content)]);
    for index in [2, 3, 4] {
        cluster.hosts[index].apply_ops(vec![earlier.clone()]);
    }
    cluster.elapse(2 * DAY);
    let before =
        cluster.hosts[2].store.rows(Table::Object).map(|(key, row)| (key.to_vec(), row.to_vec()));
    let before: Vec<_> = before.collect();
    cluster.set_layouts(&[&old_and_new_layouts().1], 2);
    cluster.set_down(&[4]);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Failed, "one may know its data");
    cluster.set_down(&[]);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Object), [0, 0, 1, 1, 1]);
    let after =
        cluster.hosts[2].store.rows(Table::Object).map(|(key, row)| (key.to_vec(), row.to_vec()));
    assert_eq!(after.collect::<Vec<_>>(), before);
}

/// The holders have forgotten the data of the later completion, or are about to.
#[test]
#[ignore = "left to .ci/run"]
fn an_unacknowledged_completion_does_not_replace_an_acknowledged_one() {
    for age in [Duration::from_mins(1), 2 * DAY] {
        let mut cluster = Cluster::with_old_layout();
        let completed = |cluster: &mut Cluster, number| {
            cluster.elapse(Duration::from_secs(1));
            let upload = VersionId::new(Stamp::from_wall(mews_core::testing::START), [1; 8]);
            completion_ops(key::object(BUCKET, 0, b"key"), upload, version_now(cluster, number))
        };
        let earlier = completed(&mut cluster, 2);
        for index in [0, 2, 3, 4] {
            cluster.hosts[index].apply_ops(earlier.clone());
        }
        let later = completed(&mut cluster, 3);
        cluster.hosts[0].apply_ops(later);
        cluster.elapse(age);
        let acknowledged = cluster.replicated_rows(2);
        cluster.set_layouts(&[&old_and_new_layouts().1], 2);
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done, "{age:?}");
        assert_eq!(cluster.replicated_rows(2), acknowledged, "{age:?}");
        assert_eq!(cluster.row_counts(Table::Object), [0, 0, 1, 1, 1], "{age:?}");
    }
}

/// The holders have lost their databases meanwhile. That they lack a row does not show that it was
/// deleted.
#[test]
fn only_copy_is_kept_after_holders_lose_their_databases() {
    let mut cluster = Cluster::with_old_layout();
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    cluster.set_layouts(&[&old_and_new_layouts().1], 2);
    cluster.set_recovering(&[2, 3, 4]);
    for index in [2, 3, 4] {
        cluster.hosts[index].store = MapStore::default();
        assert_matches!(cluster.run(index, Job::Sync), JobOutcome::Synced { .. });
    }
    cluster.set_recovering(&[]);
    cluster.elapse(7 * DAY);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!((cluster.row_counts(Table::Object), cluster.count_held(0)), ([0, 1, 0, 0, 0], 1));
}

/// All nodes have compared their rows since the loss. Later, the holders have changed, and the
/// object was deleted.
#[test]
fn loss_before_last_full_sync_does_not_block_offload() {
    let mut cluster = Cluster::with_old_layout();
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    cluster.set_recovering(&[2, 3, 4]);
    for index in [2, 3, 4] {
        cluster.hosts[index].store = MapStore::default();
        assert_matches!(cluster.run(index, Job::Sync), JobOutcome::Synced { .. });
    }
    cluster.set_recovering(&[]);
    for _ in 0..3 {
        for index in 0..5 {
            assert_eq!(cluster.run(index, Job::Offload), JobOutcome::Done);
            assert_matches!(cluster.run(index, Job::Sync), JobOutcome::Synced { .. });
        }
        cluster.elapse(DAY);
    }
    cluster.elapse(7 * DAY);
    for index in [2, 3, 4] {
        let table = Table::Object;
        let key = key::object(BUCKET, 0, b"key");
        cluster.hosts[index].apply_ops(vec![Op::Forget { table, key }]);
    }
    cluster.set_layouts(&[&old_and_new_layouts().1], 2);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Object), [0, 1, 0, 0, 0]);
}

/// The holders have the object, but all copies of its block were on the skipped nodes.
#[test]
fn an_old_reference_of_a_listed_object_is_handed_over() {
    let mut cluster = Cluster::with_old_layout();
    let data = version_now(&cluster, 1);
    let block = test_block(7);
    assert_eq!(cluster.hosts[0].files.store(std::slice::from_ref(&block)), [Ok(())]);
    cluster.hosts[0].apply_ops(vec![ref_row(data, &block)]);
    for index in [2, 3, 4] {
        cluster.hosts[index].apply_ops(vec![block_list_op(POSITION, data, 0, &block)]);
    }
    cluster.elapse(DAY);
    cluster.apply_forced_layout();
    let has_unjudged = |cluster: &mut Cluster| {
        cluster
            .run_flow(0, |cx| async move { facts::offload_progress::has_unjudged_rows(&cx).await })
    };
    assert_eq!(has_unjudged(&mut cluster), Ok(true));
    cluster.run_jobs_for_hours(3);
    assert_eq!((has_unjudged(&mut cluster), cluster.count_held(0)), (Ok(false), 0));
    assert!((2..5).all(|index| cluster.hosts[index].is_block_intact(block.hash())));
}

/// It has acknowledged the object alone.
#[test]
fn hand_over_holds_an_only_copy_back_in_dangerous_mode() {
    let mut cluster = Cluster::with_old_layout();
    let written = object_op(b"key", version_now(&cluster, 1), inline_content());
    cluster.hosts[0].apply_ops(vec![written]);
    cluster.elapse(7 * DAY);
    cluster.set_layouts(&[&old_and_new_layouts().1], 2);
    cluster.hosts[0].view_mut().config.consistency = mews_cluster::view::Consistency::Dangerous;
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.count_held(0), 1);
}

#[test]
#[ignore = "left to .ci/run"]
fn hand_over_does_not_revive_deleted_object() {
    let mut cluster = Cluster::with_old_layout();
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    cluster.elapse(Duration::from_mins(1));
    let deleted = object_op(b"key", version_now(&cluster, 2), Content::Deleted);
    for index in [2, 3] {
        cluster.hosts[index].apply_ops(vec![deleted.clone()]);
    }
    cluster.apply_forced_layout();
    cluster.run_jobs_for_hours(48);
    assert_eq!(cluster.row_counts(Table::Object), [0; 5]);
}

/// A node that was switched off after an ordinary change, and for a week: its objects were deleted
/// meanwhile.
#[test]
fn old_row_unknown_to_holders_is_dropped_if_no_node_was_skipped() {
    let mut cluster = Cluster::with_old_layout();
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    cluster.elapse(7 * DAY);
    cluster.set_layouts(&[&old_and_new_layouts().1], 2);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Object), [0, 1, 0, 0, 0]);
}

/// The same, but the node has no clock of its own, and starts with the time at which it was
/// switched off.
#[test]
fn slow_clock_does_not_hand_over_old_rows() {
    let mut cluster = Cluster::with_old_layout();
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    cluster.set_layouts(&[&old_and_new_layouts().1], 2);
    cluster.skew[1..].fill((7 * DAY).as_millis() as u64);
    cluster.gossip_clocks();
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Object), [0, 1, 0, 0, 0]);
}

/// The same, but the run begins while the node has no connections, and so knows no other clock.
#[test]
fn hand_over_waits_until_holder_clocks_are_known() {
    let mut cluster = Cluster::with_old_layout();
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    cluster.set_layouts(&[&old_and_new_layouts().1], 2);
    for peer in cluster.hosts[0].view_mut().peers.values_mut() {
        peer.up = false;
        peer.clock = None;
    }
    cluster.skew[1..].fill((7 * DAY).as_millis() as u64);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Waiting);
    assert_eq!(cluster.row_counts(Table::Object), [1, 1, 0, 0, 0]);
}

/// While the old layout is in force, the node has nothing to hand over. That says nothing about the
/// time after it.
#[test]
fn a_hand_over_counts_only_after_the_old_layout_has_retired() {
    let mut cluster = Cluster::with_old_layout();
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    let handed_over = |cluster: &mut Cluster| {
        cluster.run_to_end(0, Job::Offload).offloaded.map(|offloaded| offloaded.handed_over)
    };
    cluster.set_layouts(&[&old_and_new_layouts().0, &old_and_new_layouts().1], 1);
    assert_eq!(handed_over(&mut cluster), Some(0));
    cluster.apply_forced_layout();
    assert_eq!(handed_over(&mut cluster), Some(2));
    assert_eq!(cluster.row_counts(Table::Object), [0, 1, 1, 1, 1]);
}

#[test]
fn offload_keeps_rows_while_too_few_holders_respond() {
    let mut cluster = Cluster::with_old_layout();
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    cluster.apply_forced_layout();
    cluster.set_down(&[3, 4]);
    let JobResult { outcome, offloaded, .. } = cluster.run_to_end(0, Job::Offload);
    assert_eq!((outcome, offloaded), (JobOutcome::Failed, Some(OffloadProgress::default())));
    assert_eq!(cluster.row_counts(Table::Object), [1, 1, 1, 0, 0]);
    cluster.set_down(&[]);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Object), [0, 1, 1, 1, 1]);
}

/// Damages all object rows of a node.
fn damage_object_rows(host: &mut Host) {
    let keys: Vec<Vec<u8>> = host.store.rows(Table::Object).map(|(key, _)| key.to_vec()).collect();
    for key in keys {
        mews_store::Writer::put(&mut host.store, Table::Object, &key, b"").unwrap();
    }
}

/// With two copies, one is a read quorum. But its damaged row may have a sound copy on the node
/// that is away.
#[test]
fn sync_does_not_treat_damaged_row_as_absent() {
    let old = build_layout(1, 4, |_| vec![0, 1]);
    let new = build_layout(2, 4, |_| vec![2, 3]);
    let mut cluster = Cluster::without_rows(4, &old);
    cluster.hosts.iter_mut().for_each(|host| host.view_mut().complete_version = 0);
    cluster.sync_all();
    cluster.activate_layouts(std::slice::from_ref(&old));
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    damage_object_rows(&mut cluster.hosts[0]);
    cluster.set_down(&[1]);
    cluster.activate_layouts(&[old, new]);
    assert_eq!(cluster.run(2, Job::Sync), JobOutcome::Failed);
    cluster.set_down(&[]);
    assert_eq!(cluster.run(2, Job::Sync), JobOutcome::Synced { version: 2 });
    assert_eq!(cluster.hosts[2].count(Table::Object), 1);
}

#[test]
fn damaged_row_of_holder_does_not_count_as_replica() {
    let mut cluster = Cluster::with_old_layout();
    let row = object_op(b"key", version_now(&cluster, 1), inline_content());
    // A second one, so that the fingerprints differ and rows are compared.
    cluster.write_to_old_quorum(&[
        row.clone(),
        object_op(b"other", version_now(&cluster, 2), inline_content()),
    ]);
    for index in [2, 3, 4] {
        cluster.hosts[index].apply_ops(vec![row.clone()]);
        damage_object_rows(&mut cluster.hosts[index]);
    }
    cluster.apply_forced_layout();
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Failed);
    assert_eq!(cluster.row_counts(Table::Object), [2, 2, 1, 1, 1]);
}

fn owes_references(cluster: &mut Cluster) -> bool {
    cluster.run_to_end(0, Job::Fetch).missing.unwrap().owes_references
}

#[test]
fn a_damaged_row_that_no_other_node_has_is_reported_and_keeps_its_block() {
    for table in [Table::BlockRef, Table::BlockList, Table::Object] {
        let mut cluster = Cluster::with_old_layout();
        let data = version_now(&cluster, 1);
        let block = test_block(7);
        let meta = Meta { size: 8, ..Meta::default() };
        let object =
            object_op(b"key", data, Content::Blocks(meta, BlockListRef { data, block_max: 8 }));
        let list = block_list_op(Position::of_shard(BUCKET, 0), data, 0, &block);
        let rows = vec![ref_row(data, &block), list, object];
        assert_eq!(cluster.hosts[0].files.store(std::slice::from_ref(&block)), [Ok(())]);
        cluster.hosts[0].apply_ops(rows.clone());
        damage_table(&mut cluster.hosts[0], table);
        cluster.apply_forced_layout();
        cluster.set_down(&[4]);
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Failed, "one may have it");
        cluster.set_down(&[]);
        let progress = cluster.run_to_end(0, Job::Offload).offloaded;
        assert_eq!(progress, Some(OffloadProgress::default()), "it is not drained");
        assert_eq!(count_reported_rows(&mut cluster), 1, "before any repair");
        finish_repairs(&mut cluster, 0);
        cluster.run_jobs_for_hours(2);
        assert_eq!(count_reported_rows(&mut cluster), 1);
        for table in [Table::BlockRef, Table::BlockList, Table::Object] {
            assert_eq!(cluster.hosts[0].count(table), 1, "{table:?}");
        }
        assert!(cluster.hosts[0].is_block_intact(block.hash()));
        cluster.hosts[0].apply_ops(rows);
        run_repair(&mut cluster, 0, Repair::Tables);
        assert!(owes_references(&mut cluster), "the hand-over has not begun");
        cluster.set_down(&[3, 4]);
        assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Failed);
        assert!(owes_references(&mut cluster), "the hand-over waits");
        cluster.set_down(&[]);
        cluster.run_jobs_for_hours(2);
        assert!(!owes_references(&mut cluster));
        assert_eq!(count_reported_rows(&mut cluster), 0);
        assert_eq!(cluster.row_counts(table), [0, 0, 1, 1, 1], "{table:?}");
    }
}

#[test]
fn a_damaged_row_is_handed_over_by_another_node_that_has_it() {
    let mut cluster = Cluster::with_old_layout();
    cluster.write_to_old_quorum(&[object_op(b"key", version_now(&cluster, 1), inline_content())]);
    damage_object_rows(&mut cluster.hosts[0]);
    cluster.apply_forced_layout();
    for index in [0, 1] {
        assert_eq!(cluster.run(index, Job::Offload), JobOutcome::Done);
    }
    // The second run proves that no damage is left.
    (0..2).for_each(|_| finish_repairs(&mut cluster, 0));
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Object), [0, 0, 1, 1, 1]);
}

#[test]
fn a_node_without_a_role_hands_its_buckets_over() {
    let old = build_layout(1, 5, |_| vec![2, 3, 4]);
    let new = build_layout(2, 3, |_| vec![0, 1, 2]);
    let mut cluster = Cluster::without_rows(5, &old);
    let at = version_now(&cluster, 1).stamp();
    let row = AliasRow { bucket: Lww { at, value: Some(BUCKET) } };
    let key = b"photos".to_vec();
    let value = table::encode(&row);
    let bucket = Op::Merge { table: Table::Alias, key, value, inline: None };
    for index in [3, 4] {
        cluster.hosts[index].apply_ops(vec![bucket.clone()]);
    }
    cluster.elapse(30 * DAY);
    cluster.set_layouts(&[&new], 2);
    assert_eq!(cluster.run(4, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.row_counts(Table::Alias), [1; 5]);
}
