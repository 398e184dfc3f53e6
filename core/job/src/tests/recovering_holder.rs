//! Requests while a partition moves to a node that is recovering, and so cannot rule out later
//! rows.

use mews_base::id::BucketId;
use mews_cluster::quorum::LatestWrite;

use super::{
    tombstones::{blocks_content, merge_op},
    *,
};

const BUCKET: BucketId = BucketId([5; 16]);

fn build_object(version: u64) -> Op {
    let row = ObjectRow::new(test_id(version), blocks_content(version));
    merge_op(key::object(BUCKET, 0, b"key"), &row)
}

/// The only copy moves from node 0 to the recovering node 1.
fn move_only_copy(read_version: u64) -> Cluster {
    let old = build_layout(1, 2, |_| vec![0]);
    let new = build_layout(2, 2, |_| vec![1]);
    let mut cluster = Cluster::without_rows(2, &old);
    cluster.set_layouts(&[&old, &new], read_version);
    cluster.set_recovering(&[1]);
    cluster
}

fn write_object(cluster: &mut Cluster, at: usize) -> LatestWrite {
    let written = cluster.run_flow(at, |cx| async move {
        let batch = Batch::new(cx.now().wall, vec![build_object(1)]);
        quorum::write_as_latest(&cx, Position::of_shard(BUCKET, 0), batch).await
    });
    written.unwrap()
}

#[test]
fn a_row_stands_while_its_only_copy_moves_to_a_recovering_node() {
    for writer in [0, 1] {
        assert_eq!(write_object(&mut move_only_copy(1), writer), LatestWrite::Done);
    }
}

#[test]
fn a_row_does_not_stand_on_a_recovering_node_that_reads_use() {
    for writer in [0, 1] {
        assert_eq!(write_object(&mut move_only_copy(2), writer), LatestWrite::Undecided);
    }
}

#[test]
fn a_row_does_not_stand_if_the_old_or_the_recovering_holder_has_a_later_one() {
    for holder in [0, 1] {
        let mut cluster = move_only_copy(1);
        cluster.hosts[holder].apply_ops(vec![build_object(2)]);
        assert_ne!(write_object(&mut cluster, 0), LatestWrite::Done);
    }
}
