//! The round trips of copies that share their blocks do not grow with the number of blocks or
//! parts.

use super::{get_object, put_object, spread_cluster, test_bytes};
use crate::{
    store::Table,
    testing::{Req, cluster::Cluster},
};

const BLOCK_SIZE: usize = 1000;

/// Copies `k` to `copy`, checks the copy, and returns its round trips.
fn copy_object(cluster: &mut Cluster, at: usize, body: &[u8]) -> u32 {
    let ask = Req::put("/bucket/copy", "").header("x-amz-copy-source", "bucket/k");
    let (outcome, trips) = cluster.send_timed(at, ask);
    assert_eq!(outcome, "200");
    assert!(get_object(cluster, at, "copy").is_ok_and(|copy| copy == body), "other bytes");
    trips
}

/// Stores `k` in parts, which `build_part` makes from their URL and index.
fn upload_in_parts(cluster: &mut Cluster, count: usize, build_part: impl Fn(&str, usize) -> Req) {
    cluster.hosts[0].view_mut().config.part_min = 1;
    let created = cluster.send(0, Req::new("POST", "/bucket/k?uploads"));
    let id = created.element("UploadId").expect("an ID");
    let mut parts = String::new();
    for number in 1..=count {
        let url = format!("/bucket/k?partNumber={number}&uploadId={id}");
        let reply = cluster.send(0, build_part(&url, number - 1));
        let etag = reply.header("etag").or_else(|| reply.element("ETag")).expect("an ETag");
        parts += &format!("<Part><ETag>{etag}</ETag><PartNumber>{number}</PartNumber></Part>");
    }
    let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    let complete = Req::new("POST", &format!("/bucket/k?uploadId={id}")).body(body);
    assert_eq!(cluster.send(0, complete).outcome(), "200");
}

fn count_references(cluster: &Cluster) -> usize {
    cluster.hosts.iter().map(|host| host.count(Table::BlockRef)).sum()
}

#[test]
#[ignore = "left to .ci/run"]
fn copy_writes_references_once_for_each_replica_set() {
    for build in [|| Cluster::replicated(3), spread_cluster] {
        let trips = [4, 40, 400].map(|blocks| {
            let mut cluster = build();
            let body = test_bytes(blocks * BLOCK_SIZE);
            put_object(&mut cluster, 0, "k", body.clone());
            cluster.traffic.stored_blocks = 0;
            let trips = copy_object(&mut cluster, 1, &body);
            assert_eq!(cluster.traffic.stored_blocks, 0);
            assert_eq!(count_references(&cluster), 2 * 3 * blocks);
            trips
        });
        // Only a short block list comes with the object's row.
        assert_eq!(trips, [6, 6, 7]);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn each_further_page_of_a_copy_adds_one_round_trip() {
    let mut cluster = spread_cluster();
    // As many blocks as the largest copy has. They repeat, so that the upload needs few files.
    let body = test_bytes(20 * BLOCK_SIZE).repeat(256);
    put_object(&mut cluster, 0, "k", body.clone());
    assert_eq!(copy_object(&mut cluster, 6, &body), 9);
}

#[test]
#[ignore = "left to .ci/run"]
fn copy_reads_the_block_lists_of_all_parts_together() {
    const PART_SIZE: usize = 2500;
    let trips = [6, 60, 600].map(|parts| {
        let mut cluster = spread_cluster();
        let body = test_bytes(parts * PART_SIZE);
        let part = |url: &str, at| Req::put(url, body[at * PART_SIZE..][..PART_SIZE].to_vec());
        upload_in_parts(&mut cluster, parts, part);
        copy_object(&mut cluster, 6, &body)
    });
    assert_eq!(trips, [8, 8, 8]);
}

#[test]
#[ignore = "left to .ci/run"]
fn parts_that_begin_with_a_cut_block_add_one_round_trip() {
    const PART_SIZE: usize = 3000;
    let mut cluster = spread_cluster();
    let body = test_bytes(500 + 40 * PART_SIZE);
    put_object(&mut cluster, 0, "source", body.clone());
    upload_in_parts(&mut cluster, 40, |url, at| {
        let first = 500 + at * PART_SIZE;
        let range = format!("bytes={first}-{}", first + PART_SIZE - 1);
        let ask = Req::put(url, "").header("x-amz-copy-source", "bucket/source");
        ask.header("x-amz-copy-source-range", range)
    });
    assert_eq!(copy_object(&mut cluster, 6, &body[500..]), 9);
}

#[test]
#[ignore = "left to .ci/run"]
fn one_block_that_a_replica_lacks_is_found_without_a_round_trip_for_each() {
    let mut cluster = Cluster::replicated(3);
    let body = test_bytes(200 * BLOCK_SIZE);
    put_object(&mut cluster, 0, "most", body[BLOCK_SIZE..].to_vec());
    cluster.set_down(&[2]);
    put_object(&mut cluster, 0, "k", body.clone());
    cluster.set_down(&[1]);
    cluster.traffic.stored_blocks = 0;
    let trips = copy_object(&mut cluster, 0, &body);
    assert!(trips <= 14, "{trips}");
    assert!((1..=2).contains(&cluster.traffic.stored_blocks), "one block, for each peer");
    assert_eq!(cluster.hosts[2].count(Table::BlockRef), 199 + 200);
}
