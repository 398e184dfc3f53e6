//! Digests save the traffic of equal pages, and change no answer.

use std::{collections::BTreeMap, time::Duration};

use mews_base::id::BucketId;
use mews_cluster::effect::{PeerError, SnapshotId};
use mews_core::testing::{
    Req,
    cluster::{Cluster, Delivery, build_layout, node_id},
};
use mews_domain::{
    index::ListKind,
    undo::{rule::Sighting, source::SnapshotSource},
};
use mews_store::{ListQuery, Read, Snapshot, Table, table};
use serde_json::Value;

use super::{ListAnswer, ListSource, read_pages};
use crate::undo::{bucket::UndoSource, listing::read_keys, period::Period, snapshots::Offers};

/// All that the sources of a page give to the rule.
#[derive(Debug, PartialEq)]
struct SeenPage {
    sightings: Vec<(Vec<u8>, Vec<Sighting>)>,
    last_key: Option<Vec<u8>>,
    snapshots: Vec<SnapshotSource>,
    missing_nodes: BTreeMap<String, String>,
}

struct Store {
    cluster: Cluster,
    bucket: BucketId,
    snapshots: Vec<SnapshotSource>,
}

impl Store {
    fn new(mut cluster: Cluster, objects: usize) -> Self {
        let info = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
        let bucket = BucketId::from_hex(info["id"].as_str().unwrap()).unwrap();
        let mut store = Self { cluster, bucket, snapshots: Vec::new() };
        (0..objects).for_each(|number| store.put(number));
        store
    }

    fn put(&mut self, number: usize) {
        let reply = self.cluster.send(0, Req::put(&format!("/bucket/{number:032}.jpg"), "x"));
        assert_eq!(reply.status, 200);
    }

    fn delete(&mut self, number: usize) {
        let reply = self.cluster.send(0, Req::new("DELETE", &format!("/bucket/{number:032}.jpg")));
        assert_eq!(reply.status, 204);
    }

    fn take_snapshot(&mut self, at: usize) {
        self.cluster.elapse(Duration::from_secs(1));
        let id = SnapshotId { at: self.cluster.now.wall, is_daily: true };
        let host = &mut self.cluster.hosts[at];
        host.snapshots.push(id);
        host.snapshot_rows.insert(id, host.store.clone());
        self.snapshots.push(SnapshotSource {
            node: host.view.node,
            id,
            number: host.snapshots.len() as u64,
            dated: id.at,
            layout_version: 1,
            has_all_partitions: true,
            bucket: None,
        });
    }

    /// Reads the whole bucket at a node. Also returns the bytes between the nodes.
    fn read_bucket(&mut self, at: usize) -> (Vec<SeenPage>, u64) {
        let bytes_before = self.cluster.traffic.bytes;
        let mut pages = vec![self.read_page(at, None)];
        while let Some(after) = pages.last().unwrap().last_key.clone() {
            pages.push(self.read_page(at, Some(after)));
        }
        (pages, self.cluster.traffic.bytes - bytes_before)
    }

    fn read_page(&mut self, at: usize, after: Option<Vec<u8>>) -> SeenPage {
        let row = self.cluster.hosts[0].store.get(Table::Bucket, &self.bucket.0).unwrap().unwrap();
        let source =
            UndoSource { id: self.bucket, row: table::decode(Table::Bucket, &row).unwrap() };
        let offers = Offers {
            snapshots: self.snapshots.clone(),
            trashes: Vec::new(),
            busy: [].into(),
            missing: BTreeMap::new(),
        };
        let period = Period { since: self.cluster.now.wall, until: None };
        self.cluster.run_flow(at, |cx| async move {
            let page = read_keys(&cx, &source, offers, period, b"", after.as_deref()).await;
            let page = page.expect("a quorum answers");
            SeenPage {
                sightings: page.records.into_iter().map(|it| (it.key, it.sightings)).collect(),
                last_key: page.last_key,
                snapshots: page.snapshots,
                missing_nodes: page.missing_nodes,
            }
        })
    }

    /// Reads the first page of each snapshot and replica at a node: whole, and then by digests.
    fn read_both_ways(&mut self, at: usize) -> [Vec<ListAnswer>; 2] {
        let row = self.cluster.hosts[0].store.get(Table::Bucket, &self.bucket.0).unwrap().unwrap();
        let source =
            UndoSource { id: self.bucket, row: table::decode(Table::Bucket, &row).unwrap() };
        let shards = source.list_shard_groups().into_iter().flatten().collect();
        let query =
            ListQuery { shards, merged: true, ..ListKind::Objects.first_page(self.bucket, 45) };
        [false, true].map(|uses_digests| {
            let snapshots = self.snapshots.clone();
            let query = query.clone();
            self.cluster.run_flow(at, |cx| async move {
                let replicas = (0..3).map(|host| ListSource::Replica(node_id(host)));
                let sources = snapshots.iter().map(ListSource::Snapshot).chain(replicas);
                let queries = Vec::from_iter(sources.map(|source| (source, query.clone())));
                if uses_digests {
                    return read_pages(&cx, &queries).await;
                }
                let mut answers = Vec::new();
                for (source, query) in &queries {
                    answers.push(source.read(&cx, Read::List(query.clone())).await);
                }
                answers
            })
        })
    }
}

#[test]
fn an_undo_sends_under_200_bytes_for_each_untouched_object() {
    const OBJECTS: usize = 300;
    let mut store = Store::new(Cluster::replicated(3), OBJECTS);
    for day in 0..5 {
        store.put(OBJECTS + day);
        (0..3).for_each(|at| store.take_snapshot(at));
    }
    store.delete(0);
    // An undo reads the bucket for its plan, and again for its work.
    let bytes = 2 * store.read_bucket(0).1 / OBJECTS as u64;
    assert!(bytes < 200, "{bytes} bytes");
}

#[test]
fn digests_change_no_answer() {
    // The fourth node is a gateway, or each node lacks some shards.
    let on_three = build_layout(1, 4, |_| vec![0, 1, 2]);
    let spread = build_layout(1, 4, |partition| (0..3).map(|it| (partition + it) % 4).collect());
    for layout in [on_three, spread] {
        let mut store = Store::new(Cluster::new(4, &layout), 100);
        for round in 0..3 {
            for at in 0..3 {
                store.take_snapshot(at);
                // The third node misses some changes, so its replica differs too.
                store.cluster.set_down(if round == 1 { &[2] } else { &[] });
                store.put(40 + round);
                store.delete(45 + 3 * round + at);
            }
        }
        // One snapshot has vanished since its offer.
        store.cluster.hosts[1].snapshots.remove(0);
        for at in [0, 2, 3] {
            let [expected, answers] = store.read_both_ways(at);
            assert!(expected.contains(&Err(PeerError::Missing)), "{expected:?}");
            assert!(answers == expected, "at node {at}");
        }
    }
}

#[test]
fn a_page_comes_from_another_source_if_the_first_fails_after_its_digest() {
    let mut store = Store::new(Cluster::replicated(3), 10);
    [1, 2].into_iter().for_each(|at| store.take_snapshot(at));
    store.delete(0);
    store.cluster.set_network(|call| {
        let is_lost = call.to == 1 && call.effect == "ReadSnapshot list object";
        if is_lost { Delivery::Lost } else { Delivery::Answered }
    });
    let (pages, _) = store.read_bucket(0);
    assert_eq!((pages[0].snapshots.len(), pages[0].missing_nodes.len()), (1, 1));
    let [expected, answers] = store.read_both_ways(0);
    assert!(expected[0].is_err() && expected[1].is_ok());
    assert_eq!(answers[1..], expected[1..]);
}
