//! A write that cannot succeed reaches no replica.

use std::time::Duration;

use super::{get_object, put_object, superseded::delete_many, test_bytes};
use crate::{
    store::Table,
    testing::{
        Req,
        cluster::{Cluster, Delivery, build_layout, node_id},
    },
};

pub(super) const UNAVAILABLE: &str = "503 ServiceUnavailable";

/// One request for each way in which a client's row is written, with the objects that they need.
pub(super) fn prepare_writes(cluster: &mut Cluster) -> Vec<Req> {
    put_object(cluster, 0, "k", "old");
    let created = cluster.send(0, Req::new("POST", "/bucket/k?uploads"));
    let upload = format!("/bucket/k?uploadId={}", created.element("UploadId").unwrap());
    let part = cluster.send(0, Req::put(&format!("{upload}&partNumber=1"), "part"));
    let completion = format!(
        "<CompleteMultipartUpload><Part><ETag>{}</ETag><PartNumber>1</PartNumber></Part>\
         </CompleteMultipartUpload>",
        part.header("etag").unwrap()
    );
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    cluster.send(0, Req::put("/versions", ""));
    cluster.send(0, Req::put("/versions?versioning", versioning));
    let stored = cluster.send(0, Req::put("/versions/k", "old"));
    let version = format!("/versions/k?versionId={}", stored.header("x-amz-version-id").unwrap());
    let copy = |to| Req::put(to, "").header("x-amz-copy-source", "/bucket/k");
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    vec![
        Req::put("/bucket/k", "new"),
        Req::put("/bucket/k", test_bytes(2500)),
        Req::new("DELETE", "/bucket/k"),
        delete_many("k"),
        copy("/bucket/copy"),
        copy("/bucket/k").header("x-amz-metadata-directive", "REPLACE"),
        Req::put("/bucket/k?tagging", tags).with_md5(),
        Req::new("DELETE", &version),
        Req::new("POST", "/bucket/k?uploads"),
        Req::put(&format!("{upload}&partNumber=2"), ""),
        Req::new("POST", &upload).body(completion),
        Req::new("DELETE", &upload),
    ]
}

/// The rows of a node that clients can see.
pub(super) fn list_visible_rows(cluster: &Cluster, at: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let tables = [Table::Object, Table::Upload, Table::Part].into_iter();
    let rows = tables.flat_map(|table| cluster.hosts[at].store.rows(table));
    rows.map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
}

/// Changes only the view of node `at`, not the network.
pub(super) fn set_connected(cluster: &mut Cluster, at: usize, peer: usize, is_up: bool) {
    cluster.hosts[at].view_mut().peers.get_mut(&node_id(peer)).unwrap().up = is_up;
}

#[test]
fn write_without_a_connected_quorum_changes_no_replica() {
    // Node 2 is a gateway.
    for writer in [0, 2] {
        let mut cluster = Cluster::new(3, &build_layout(1, 3, |_| vec![0, 1]));
        let writes = prepare_writes(&mut cluster);
        let before = list_visible_rows(&cluster, 0);
        cluster.set_down(&[1]);
        set_connected(&mut cluster, writer, 1, false);
        for write in writes {
            let case = format!("at node {writer}: {write:?}");
            let reply = cluster.send(writer, write);
            assert_eq!(reply.outcome(), UNAVAILABLE, "{case}");
            assert_eq!(reply.header("retry-after"), Some("5"), "{case}");
            assert!(list_visible_rows(&cluster, 0) == before, "{case}");
        }
    }
}

#[test]
fn write_during_a_layout_change_needs_a_connected_quorum_of_each_set() {
    let old = build_layout(1, 5, |_| vec![0, 1, 2]);
    let mut cluster = Cluster::new(5, &old);
    cluster.set_layouts(&[&old, &build_layout(2, 5, |_| vec![0, 3, 4])], 1);
    cluster.set_down(&[3, 4]);
    [3, 4].into_iter().for_each(|peer| set_connected(&mut cluster, 0, peer, false));
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "new")).outcome(), UNAVAILABLE);
    assert!(cluster.hosts.iter().all(|host| host.count(Table::Object) == 0));
}

#[test]
fn upload_succeeds_if_a_replica_connects_before_its_row_is_due() {
    let mut cluster = Cluster::replicated(2);
    set_connected(&mut cluster, 0, 1, false);
    let mut put = cluster.begin(0, Req::put("/bucket/k", test_bytes(2500)));
    set_connected(&mut cluster, 0, 1, true);
    put.run(&mut cluster);
    assert_eq!(put.running.reply.outcome(), "200");
}

#[test]
fn long_upload_writes_no_row_if_its_quorum_has_disconnected_meanwhile() {
    let mut cluster = Cluster::replicated(2);
    cluster.set_network(|call| match call.effect.contains("intent done") {
        true => Delivery::Unreachable,
        false => Delivery::Slow(Duration::from_secs(2)),
    });
    let mut put = cluster.begin(0, Req::put("/bucket/k", test_bytes(2500)));
    set_connected(&mut cluster, 0, 1, false);
    put.run(&mut cluster);
    assert_eq!(put.running.reply.outcome(), UNAVAILABLE);
    assert_eq!(cluster.hosts[0].count(Table::Object), 0);
}

#[test]
fn small_write_is_not_sent_while_a_needed_replica_is_late_and_silent() {
    for write in [Req::put("/bucket/k", "new"), Req::new("DELETE", "/bucket/k"), delete_many("k")] {
        let mut cluster = Cluster::replicated(2);
        put_object(&mut cluster, 0, "k", "old");
        cluster.hosts[0].view_mut().late_nodes.insert(node_id(1));
        cluster.set_network(|_| Delivery::Lost);
        assert_eq!(cluster.send(0, write).outcome(), UNAVAILABLE);
        cluster.set_down(&[]);
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"old".to_vec()));
    }
}

#[test]
fn small_write_succeeds_while_one_of_two_replicas_is_late_and_recovers() {
    for writer in [0, 1] {
        let mut cluster = Cluster::replicated(2);
        cluster.hosts[1].view_mut().recovering = true;
        cluster.hosts[writer].view_mut().late_nodes.insert(node_id(1));
        put_object(&mut cluster, writer, "k", "new");
    }
}
