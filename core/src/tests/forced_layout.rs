//! After the loss of a write quorum, only the replicas of the next layout may have an acknowledged
//! row. A later write must replace that row, although its node's clock is behind.

use std::time::Duration;

use super::{
    get_object,
    multipart::{complete_upload, create_upload, expect_etag, upload_part},
    put_object, test_bytes,
};
use crate::{
    placement::layout::Layout,
    testing::{
        Req,
        cluster::{Cluster, Delivery, build_layout, node_id},
    },
};

/// The only node of the old layout that is left.
const SURVIVOR: usize = 2;

fn build_new_layout() -> Layout {
    build_layout(2, 6, |_| vec![3, 4, 5])
}

/// The survivor misses an object and a part. Then its two peers are lost, and the new replicas are
/// slow. Also returns the upload.
fn lose_write_quorum() -> (Cluster, String) {
    let old = build_layout(1, 6, |_| vec![0, 1, SURVIVOR]);
    let mut cluster = Cluster::new(6, &old);
    cluster.set_layouts(&[&old, &build_new_layout()], 1);
    let upload = create_upload(&mut cluster, 0);
    cluster.skew[0] = 600_000;
    cluster.set_down(&[SURVIVOR]);
    put_object(&mut cluster, 0, "big", "earlier");
    expect_etag(&upload_part(&mut cluster, 0, &upload, 1, b"earlier".to_vec()));
    let left = (SURVIVOR..6).map(node_id).collect::<std::collections::BTreeSet<_>>();
    for host in &mut cluster.hosts {
        let view = host.view_mut();
        let ring = view.ring.clone().without_lost(&|node, _| !left.contains(&node), &left);
        view.ring = ring.with_forced(2);
    }
    cluster.set_network(|call| match call.to {
        0 | 1 => Delivery::Unreachable,
        _ => Delivery::Slow(Duration::from_millis(200)),
    });
    (cluster, upload)
}

fn read_after_change(cluster: &mut Cluster) -> Result<Vec<u8>, String> {
    cluster.set_layouts(&[&build_new_layout()], 2);
    get_object(cluster, 3, "big")
}

#[test]
fn large_write_replaces_a_row_that_reads_miss() {
    let (mut cluster, _) = lose_write_quorum();
    put_object(&mut cluster, SURVIVOR, "big", test_bytes(2500));
    assert_eq!(read_after_change(&mut cluster).map(|body| body.len()), Ok(2500));
}

#[test]
fn small_writes_beside_a_late_replica_replace_a_row_that_reads_miss() {
    let deletion = "<Delete><Object><Key>big</Key></Object></Delete>";
    for (req, left) in [
        (Req::put("/bucket/big", "later"), Ok(b"later".to_vec())),
        (
            Req::new("POST", "/bucket?delete").body(deletion).with_md5(),
            Err("404 NoSuchKey".to_owned()),
        ),
    ] {
        let (mut cluster, _) = lose_write_quorum();
        cluster.hosts[SURVIVOR].view_mut().late_nodes.insert(node_id(5));
        assert_eq!(cluster.send(SURVIVOR, req).outcome(), "200");
        assert_eq!(read_after_change(&mut cluster), left);
    }
}

#[test]
fn completion_replaces_a_row_that_reads_miss() {
    let (mut cluster, _) = lose_write_quorum();
    let upload = create_upload(&mut cluster, SURVIVOR);
    let etag = expect_etag(&upload_part(&mut cluster, SURVIVOR, &upload, 1, b"later".to_vec()));
    assert_eq!(complete_upload(&mut cluster, SURVIVOR, &upload, &[etag]).outcome(), "200");
    assert_eq!(read_after_change(&mut cluster), Ok(b"later".to_vec()));
}

#[test]
fn part_replaces_a_row_that_reads_miss() {
    let (mut cluster, upload) = lose_write_quorum();
    let etag = expect_etag(&upload_part(&mut cluster, SURVIVOR, &upload, 1, b"later".to_vec()));
    cluster.set_layouts(&[&build_new_layout()], 2);
    assert_eq!(complete_upload(&mut cluster, 3, &upload, &[etag]).outcome(), "200");
}

#[test]
fn large_write_does_not_wait_for_the_recovery_of_new_replicas() {
    let (mut cluster, _) = lose_write_quorum();
    for host in &mut cluster.hosts[3..5] {
        host.view_mut().recovering = true;
    }
    put_object(&mut cluster, SURVIVOR, "big", test_bytes(2500));
    for host in &mut cluster.hosts[3..5] {
        host.view_mut().recovering = false;
    }
    assert_eq!(read_after_change(&mut cluster).map(|body| body.len()), Ok(2500));
}
