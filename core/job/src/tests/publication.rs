//! A hand-over has held rows back, and the operator publishes or discards them.

use mews_cluster::node::gossip::DoubtState;
use mews_store::table::object::BlockListRef;

use super::{
    hand_over::{BUCKET, DAY, HandingOver, inline_content, object_op, version_now},
    offload::Offloading,
    *,
};

/// The skipped nodes have an old object of one block, which the others lack.
fn return_with_an_object_in_doubt() -> (Cluster, Hash) {
    let mut cluster = Cluster::with_old_layout();
    let data = version_now(&cluster, 1);
    let block = test_block(7);
    let content =
        Content::Blocks(Meta { size: 8, ..Meta::default() }, BlockListRef { data, block_max: 8 });
    for index in [0, 1] {
        assert_eq!(cluster.hosts[index].files.store(std::slice::from_ref(&block)), [Ok(())]);
    }
    let list = block_list_op(Position::of_shard(BUCKET, 0), data, 0, &block);
    cluster.write_to_old_quorum(&[ref_row(data, &block), list, object_op(b"key", data, content)]);
    cluster.elapse(DAY);
    cluster.apply_forced_layout();
    cluster.run_jobs_for_hours(3);
    assert_eq!(cluster.row_counts(Table::Object), [0; 5]);
    assert_eq!(cluster.count_held(0), 2, "the object, and the reference to its block");
    let progress = cluster.run_to_end(0, Job::Offload).offloaded;
    assert_eq!(progress, Some(OffloadProgress::default()), "it is not drained");
    assert!(cluster.hosts[0].is_block_intact(block.hash()));
    (cluster, block.hash())
}

#[test]
fn publishing_held_rows_hands_them_over_with_their_blocks() {
    let (mut cluster, block) = return_with_an_object_in_doubt();
    cluster.publish_held(0);
    cluster.run_jobs_for_hours(3);
    assert_eq!((cluster.row_counts(Table::Object), cluster.count_held(0)), ([0, 0, 1, 1, 1], 0));
    assert_eq!(cluster.row_counts(Table::BlockList), [0, 1, 1, 1, 1]);
    assert!((2..5).all(|index| cluster.hosts[index].is_block_intact(block)));
}

#[test]
fn a_damaged_held_row_blocks_neither_a_publication_nor_a_discard() {
    let (mut cluster, block) = return_with_an_object_in_doubt();
    let data = version_now(&Cluster::with_old_layout(), 1);
    let held_key = key::held_row(Table::BlockRef, &key::block_ref(block, data));
    mews_store::Writer::put(&mut cluster.hosts[0].store, Table::Meta, &held_key, b"").unwrap();
    let requested =
        cluster.run_flow(0, |cx| async move { held_rows::request_publication(&cx).await });
    assert_eq!(requested, Ok(true));
    cluster.run_jobs_for_hours(3);
    assert_eq!((cluster.row_counts(Table::Object), cluster.count_held(0)), ([1, 0, 1, 1, 1], 1));
    let discarded = cluster.run_flow(0, |cx| async move { held_rows::discard_rows(&cx).await });
    assert_eq!(discarded, Ok(1));
}

#[test]
fn a_held_object_whose_data_was_dropped_is_reported_as_unrestorable() {
    let data = version_now(&Cluster::with_old_layout(), 1);
    let (mut cluster, block) = return_with_an_object_in_doubt();
    let read_doubt = |cluster: &mut Cluster| {
        cluster.run(0, Job::Watch);
        cluster.hosts[0].watch_report.as_ref().map(|report| report.notices.doubt)
    };
    assert_eq!(read_doubt(&mut cluster), Some(DoubtState::Open));
    for index in [2, 3, 4] {
        let dropped = intent_op(Position::of_shard(BUCKET, 0), data, IntentRow::Dropped);
        cluster.hosts[index].apply_ops(vec![dropped]);
    }
    let requested =
        cluster.run_flow(0, |cx| async move { held_rows::request_publication(&cx).await });
    assert_eq!(requested, Ok(true));
    cluster.run_to_end(0, Job::Offload);
    assert_eq!(cluster.count_held(0), 1, "the object is held again");
    assert_eq!(read_doubt(&mut cluster), Some(DoubtState::Unrestorable));
    assert!(cluster.hosts[0].is_block_intact(block));
}

#[test]
fn discarding_held_rows_lets_a_removed_node_drain() {
    let (mut cluster, block) = return_with_an_object_in_doubt();
    let discarded = cluster.run_flow(0, |cx| async move { held_rows::discard_rows(&cx).await });
    assert_eq!(discarded, Ok(2));
    cluster.run_jobs_for_hours(3);
    let progress = cluster.run_to_end(0, Job::Offload).offloaded;
    assert_eq!(progress, Some(OffloadProgress { handed_over: 2, completed: 2 }));
    assert_eq!(cluster.row_counts(Table::BlockList), [0, 1, 0, 0, 0]);
    assert!(!cluster.hosts[0].is_block_intact(block));
}

#[test]
fn an_object_that_is_deleted_while_rows_are_held_raises_no_second_question() {
    let mut cluster = Cluster::with_old_layout();
    let version = version_now(&cluster, 1);
    cluster.write_to_old_quorum(&[object_op(b"in doubt", version, inline_content())]);
    let version = version_now(&cluster, 2);
    for host in &mut cluster.hosts {
        host.apply_ops(vec![object_op(b"deleted later", version, inline_content())]);
    }
    cluster.elapse(DAY);
    cluster.apply_forced_layout();
    cluster.sync_all();
    cluster.run_jobs_for_hours(3);
    assert_eq!(cluster.count_held(0), 1);
    // The holders have deleted the object, and collected its tombstone.
    for index in [2, 3, 4] {
        let key = key::object(BUCKET, 0, b"deleted later");
        cluster.hosts[index].apply_ops(vec![Op::Forget { table: Table::Object, key }]);
    }
    let discarded = cluster.run_flow(0, |cx| async move { held_rows::discard_rows(&cx).await });
    assert_eq!(discarded, Ok(1));
    cluster.run_jobs_for_hours(3);
    assert_eq!((cluster.count_held(0), cluster.hosts[0].count(Table::Object)), (0, 0));
}

#[test]
fn a_restoration_revives_no_object_that_was_deleted_while_rows_were_held() {
    let mut cluster = Cluster::with_old_layout();
    let version = version_now(&cluster, 1);
    cluster.write_to_old_quorum(&[object_op(b"in doubt", version, inline_content())]);
    for host in &mut cluster.hosts {
        host.apply_ops(vec![object_op(b"deleted later", version, inline_content())]);
    }
    cluster.elapse(DAY);
    cluster.apply_forced_layout();
    cluster.sync_all();
    cluster.run_jobs_for_hours(3);
    assert_eq!(cluster.count_held(0), 1);
    // The holders have deleted the object, and collected its tombstone.
    for index in [2, 3, 4] {
        let key = key::object(BUCKET, 0, b"deleted later");
        cluster.hosts[index].apply_ops(vec![Op::Forget { table: Table::Object, key }]);
    }
    let requested =
        cluster.run_flow(0, |cx| async move { held_rows::request_publication(&cx).await });
    assert_eq!(requested, Ok(true));
    cluster.run_to_end(0, Job::Offload);
    assert_eq!(cluster.row_counts(Table::Object)[2..], [1, 1, 1]);
    assert_eq!(cluster.count_held(0), 1, "the deleted object gets a question of its own");
    cluster.run(0, Job::Watch);
    let doubt = cluster.hosts[0].watch_report.as_ref().map(|report| report.notices.doubt);
    assert_eq!(doubt, Some(DoubtState::Open));
    let (from, until) = key::published_range();
    let marks = from..until.unwrap();
    assert!(
        !cluster.hosts[0].store.rows(Table::Meta).any(|(key, _)| marks.contains(&key.to_vec()))
    );
}

/// A write that began under the old layout has reached only the skipped node, after its pass over
/// all rows.
#[test]
fn a_row_that_arrives_while_rows_are_held_is_not_discarded_with_them() {
    let mut cluster = Cluster::with_old_layout();
    let version = version_now(&cluster, 1);
    cluster.write_to_old_quorum(&[object_op(b"in doubt", version, inline_content())]);
    cluster.elapse(DAY);
    cluster.apply_forced_layout();
    cluster.sync_all();
    cluster.run_jobs_for_hours(3);
    assert_eq!(cluster.count_held(0), 1);
    let version = version_now(&cluster, 2);
    cluster.hosts[0].apply_ops(vec![object_op(b"late", version, inline_content())]);
    cluster.elapse(DAY);
    let discarded = cluster.run_flow(0, |cx| async move { held_rows::discard_rows(&cx).await });
    assert_eq!(discarded, Ok(1));
    cluster.run_jobs_for_hours(3);
    assert_eq!(cluster.count_held(0), 1, "the late row gets a question of its own");
}

#[test]
fn held_rows_do_not_delay_the_hand_over_of_young_ones() {
    let (mut cluster, _) = return_with_an_object_in_doubt();
    cluster.write_to_old_quorum(&[object_op(b"new", version_now(&cluster, 2), inline_content())]);
    cluster.set_layouts(&[&build_layout(3, 5, |_| vec![2, 3, 4])], 3);
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!((cluster.row_counts(Table::Object), cluster.count_held(0)), ([1; 5], 2));
}

/// Node 0 gave up its reference before the block's holders were destroyed. It still has the file,
/// and the object, whose list gives the new holders their reference only after the hand-over.
fn return_with_a_released_file(absence: Duration) -> (Cluster, Hash) {
    let mut cluster = Cluster::with_old_layout();
    let data = version_now(&cluster, 1);
    let block = test_block(7);
    let content =
        Content::Blocks(Meta { size: 8, ..Meta::default() }, BlockListRef { data, block_max: 8 });
    let list = block_list_op(Position::of_shard(BUCKET, 0), data, 0, &block);
    assert_eq!(cluster.hosts[0].files.store(std::slice::from_ref(&block)), [Ok(())]);
    cluster.hosts[0].apply_ops(vec![ref_row(data, &block), list, object_op(b"key", data, content)]);
    let key = key::block_ref(block.hash(), data);
    cluster.hosts[0].apply_ops(vec![Op::Forget { table: Table::BlockRef, key }]);
    cluster.elapse(absence);
    cluster.apply_forced_layout();
    cluster.elapse(Duration::from_hours(1));
    cluster.sync_all();
    for index in 0..5 {
        cluster.run_to_end(index, Job::Repair);
    }
    (cluster, block.hash())
}

#[test]
fn released_file_stays_until_the_references_of_a_hand_over_are_restored() {
    let (mut cluster, block) = return_with_a_released_file(Duration::ZERO);
    for job in [Job::Queue, Job::Offload, Job::Queue] {
        cluster.run(0, job);
        assert_eq!(cluster.list_sound_copies(block), [0], "{job:?}");
        cluster.elapse(Duration::from_hours(1));
    }
    cluster.run_jobs_for_hours(6);
    assert_eq!(cluster.list_sound_copies(block), [2, 3, 4]);
}

#[test]
fn released_file_stays_while_its_object_is_held_back() {
    let (mut cluster, block) = return_with_a_released_file(DAY);
    cluster.run_jobs_for_hours(6);
    assert_eq!(cluster.count_held(0), 1);
    assert_eq!(cluster.list_sound_copies(block), [0]);
    cluster.publish_held(0);
    cluster.run_jobs_for_hours(6);
    assert_eq!(cluster.list_sound_copies(block), [2, 3, 4]);
}
