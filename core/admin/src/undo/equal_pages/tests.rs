//! Digests save the traffic of equal pages, and change no sighting.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{id::BucketId, level::Level};
use mews_cluster::effect::SnapshotId;
use mews_core::testing::{
    Req,
    cluster::{Cluster, Delivery, build_layout},
};
use mews_domain::undo::{rule::Sighting, source::SnapshotSource};
use mews_store::{Snapshot, Table, table};
use serde_json::Value;

use crate::undo::{bucket::UndoSource, listing::read_keys, period::Period, snapshots::Offers};

/// The last level at which every source sends its whole page.
const WITHOUT_DIGESTS: Level = Level(9);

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
    fn read_bucket(&mut self, at: usize, level: Level) -> (Vec<SeenPage>, u64) {
        self.cluster.hosts[at].view_mut().level = level;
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
    let [before, now] = [WITHOUT_DIGESTS, Level::CURRENT].map(|level| {
        // An undo reads the bucket for its plan, and again for its work.
        2 * store.read_bucket(0, level).1 / OBJECTS as u64
    });
    assert!(now < 200 && before > 2000, "{now} bytes, and {before} without digests");
}

#[test]
fn digests_change_no_sighting() {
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
            // A thin line makes the pages short.
            for peer in store.cluster.hosts[at].view_mut().peers.values_mut() {
                peer.slow_rates.incoming = Some(1);
            }
            let (expected, whole_bytes) = store.read_bucket(at, WITHOUT_DIGESTS);
            let (pages, bytes) = store.read_bucket(at, Level::CURRENT);
            assert!(expected.len() > 2 && expected[0].missing_nodes.len() == 1);
            assert!(pages == expected, "at node {at}");
            assert!(bytes < whole_bytes, "at node {at}: {bytes} of {whole_bytes} bytes");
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
    let (expected, _) = store.read_bucket(0, WITHOUT_DIGESTS);
    assert_eq!((expected[0].snapshots.len(), expected[0].missing_nodes.len()), (1, 1));
    assert_eq!(store.read_bucket(0, Level::CURRENT).0, expected);
}

#[test]
fn no_digest_is_requested_until_all_nodes_are_upgraded() {
    let mut store = Store::new(Cluster::replicated(3), 1);
    store.take_snapshot(1);
    store.cluster.set_network(|call| {
        assert!(!call.effect.ends_with("digest"), "{call:?}");
        Delivery::Answered
    });
    assert_eq!(store.read_bucket(0, WITHOUT_DIGESTS).0[0].snapshots.len(), 1);
}
