//! The search of a hand-over for rows in doubt ends on a line that keeps breaking, and is reported
//! until then.

use mews_base::id::BucketId;
use mews_cluster::node::gossip::DoubtState;

use super::{
    hand_over::HandingOver,
    tombstones::{blocks_content, merge_op},
    *,
};
use crate::facts::offload_progress::{OffloadRow, PROGRESS_ROW};

const OBJECTS: u8 = 20;

/// The skipped nodes have old objects in many partitions, which the holders lack.
fn return_with_objects() -> Cluster {
    let mut cluster = Cluster::with_old_layout();
    for number in 0..OBJECTS {
        let row_key = key::object(BucketId([number; 16]), 0, b"key");
        let row = ObjectRow::new(test_id(1), blocks_content(5));
        cluster.write_to_old_quorum(&[merge_op(row_key, &row)]);
        // Held rows leave their table. These rows stay, and each pass from the beginning asks about
        // them again.
        let position = Position::of_shard(BucketId([number; 16]), 0);
        cluster.write_to_old_quorum(&[block_list_op(position, test_id(5), 0, &test_block(1))]);
    }
    cluster.apply_forced_layout();
    cluster
}

/// Runs the offload, during which the connection to a holder breaks after some calls.
fn offload_until_break(cluster: &mut Cluster) -> JobOutcome {
    let mut calls = 0;
    cluster.set_network(move |call| {
        calls += usize::from(call.to == 4);
        if call.to == 4 && calls > 12 { Delivery::Unreachable } else { Delivery::Answered }
    });
    cluster.run(0, Job::Offload)
}

fn read_doubt(cluster: &mut Cluster) -> DoubtState {
    cluster.run(0, Job::Watch);
    cluster.hosts[0].watch_report.as_ref().unwrap().notices.doubt
}

#[test]
fn search_ends_although_a_connection_breaks_in_each_attempt() {
    let mut cluster = return_with_objects();
    assert_eq!(offload_until_break(&mut cluster), JobOutcome::Failed);
    assert!((0..2 * OBJECTS).any(|_| offload_until_break(&mut cluster) == JobOutcome::Done));
    assert_eq!(cluster.count_held(0), u64::from(OBJECTS));
    assert_eq!(read_doubt(&mut cluster), DoubtState::Open);
}

#[test]
fn search_goes_on_at_once_after_a_short_break() {
    let mut cluster = return_with_objects();
    let mut calls = 0;
    cluster.set_network(move |call| {
        let is_lookup = call.to == 4 && call.question.is_none();
        calls += usize::from(is_lookup);
        if is_lookup && calls == 5 { Delivery::Unreachable } else { Delivery::Answered }
    });
    assert_eq!(cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(cluster.count_held(0), u64::from(OBJECTS));
}

#[test]
fn search_is_reported_before_it_has_found_a_row() {
    let mut cluster = return_with_objects();
    assert_eq!(cluster.count_held(0), 0);
    assert_eq!(read_doubt(&mut cluster), DoubtState::Growing);
}

#[test]
fn restored_rows_are_reported_until_their_hand_over_without_a_forced_layout() {
    let mut cluster = return_with_objects();
    let clean_version = cluster.hosts[0].view_mut().ring.version();
    for (restore, doubt) in [(false, DoubtState::Open), (true, DoubtState::Growing)] {
        let row = OffloadRow { clean_version, restore, ..OffloadRow::default() };
        cluster.hosts[0].apply_ops(vec![PROGRESS_ROW.set_op(&row)]);
        assert_eq!(read_doubt(&mut cluster), doubt);
    }
}

/// The holders lose a delivered row during `outage`, while the pass waits at a later one.
fn assert_earlier_rows_are_sent_again(outage: impl FnOnce(&mut Cluster)) {
    let mut cluster = return_with_objects();
    let young = VersionId::new(Stamp::from_wall(cluster.now.wall), [1; 8]);
    cluster.hosts[0].apply_ops(vec![ref_row(young, &test_block(2))]);
    cluster.set_down(&[4]);
    cluster.run(0, Job::Offload);
    assert_eq!(cluster.row_counts(Table::BlockRef), [1, 0, 1, 1, 0]);
    for host in &mut cluster.hosts[2..4] {
        let key = key::block_ref(test_block(2).hash(), young);
        host.apply_ops(vec![Op::Forget { table: Table::BlockRef, key }]);
    }
    outage(&mut cluster);
    cluster.set_down(&[]);
    cluster.run(0, Job::Offload);
    assert_eq!(cluster.row_counts(Table::BlockRef), [1, 0, 1, 1, 1]);
}

#[test]
fn search_begins_again_after_a_long_wait() {
    assert_earlier_rows_are_sent_again(|cluster| cluster.elapse(Duration::from_hours(1)));
}

#[test]
fn search_begins_again_after_the_restart_of_a_holder() {
    assert_earlier_rows_are_sent_again(|cluster| {
        cluster.hosts[0].view_mut().peers.get_mut(&node_id(2)).unwrap().boot += 1;
    });
}
