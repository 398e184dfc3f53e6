//! No answer waits for the repair that its read has begun.

use super::{get_object, put_object, test_bytes};
use crate::{
    store::{Table, Writer},
    testing::cluster::Cluster,
};

/// Three nodes with the object `k`. The first one commits nothing more.
fn build_cluster() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", test_bytes(2500));
    cluster.hung_disk = Some(0);
    cluster
}

#[test]
fn download_does_not_wait_for_the_repair_of_a_block() {
    let mut cluster = build_cluster();
    cluster.hosts[0].lose_blocks();
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(test_bytes(2500)));
}

#[test]
fn peer_does_not_wait_for_the_repair_of_a_block() {
    let mut cluster = build_cluster();
    cluster.hosts[0].lose_blocks();
    cluster.hosts[1].lose_blocks();
    cluster.hosts[0].trace.clear();
    assert_eq!(get_object(&mut cluster, 1, "k"), Ok(test_bytes(2500)));
    assert!(cluster.hosts[0].trace.iter().any(|line| line == "LoadBlock"));
}

#[test]
fn download_does_not_wait_for_the_repair_of_a_row() {
    let mut cluster = build_cluster();
    let store = &mut cluster.hosts[0].store;
    let key = store.rows(Table::Object).next().unwrap().0.to_vec();
    store.put(Table::Object, &key, b"").unwrap();
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(test_bytes(2500)));
}
