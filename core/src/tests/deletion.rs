//! A bucket is deleted while an object is written to it: one of the two fails, whatever the order
//! of their calls.

use mews_golden::search;
use serde_json::json;

use super::{
    deletion_race::{DeletionRace, RacedBucket, cluster_with_gateways, session_outcomes},
    get_path, put_object,
    schedules::run_in_random_order,
    spread_cluster, test_bytes,
};
use crate::testing::{
    KEY_ID, Req,
    cluster::{Cluster, Delivery, PeerCall, Session, build_layout},
};

const BUCKET: RacedBucket = RacedBucket { name: "bucket", others: &[] };

/// The write of the object `k` in a race. The size of a PUT determines how the object is stored.
#[derive(Clone, Copy, Debug)]
enum WriteKind {
    Put(usize),
    Complete,
    Copy,
}

impl WriteKind {
    const ALL: [Self; 5] =
        [Self::Put(10), Self::Put(600), Self::Put(3500), Self::Complete, Self::Copy];

    /// Begins this write on one node, and the deletion on another.
    fn begin_race(self, mut cluster: Cluster, [at, delete]: [usize; 2]) -> DeletionRace {
        let (made, body) = self.begin_write(&mut cluster, at);
        let sessions = [made, cluster.begin(delete, BUCKET.delete())];
        DeletionRace { cluster, sessions, body }
    }

    /// Prepares the write, and begins its last request.
    fn begin_write(self, cluster: &mut Cluster, at: usize) -> (Session, Vec<u8>) {
        match self {
            Self::Put(len) => {
                (cluster.begin(at, BUCKET.put("k", test_bytes(len))), test_bytes(len))
            }
            Self::Complete => {
                let created = cluster.send(at, Req::new("POST", "/bucket/k?uploads"));
                let upload = created.element("UploadId").expect("an upload").to_owned();
                let part = Req::put(
                    &format!("/bucket/k?partNumber=1&uploadId={upload}"),
                    test_bytes(1500),
                );
                let etag = cluster.send(at, part).header("etag").expect("an etag").to_owned();
                let list = format!(
                    "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></\
                     Part></CompleteMultipartUpload>"
                );
                let complete = Req::new("POST", &format!("/bucket/k?uploadId={upload}"));
                (cluster.begin(at, complete.body(list)), test_bytes(1500))
            }
            Self::Copy => {
                assert_eq!(cluster.send(at, Req::put("/other", "")).status, 200);
                assert_eq!(cluster.send(at, Req::put("/other/k", test_bytes(600))).status, 200);
                let copy = Req::put("/bucket/k", "").header("x-amz-copy-source", "/other/k");
                (cluster.begin(at, copy), test_bytes(600))
            }
        }
    }
}

fn race_in_every_order(write: WriteKind, storage: usize, depth: usize) {
    let by = [storage, storage + 1];
    let (made, deleted) =
        BUCKET.race_in_every_order(depth, || write.begin_race(cluster_with_gateways(storage), by));
    assert!(search::is_quick() || (made > 10 && deleted > 10), "{made}, {deleted}");
}

#[test]
fn put_and_bucket_deletion_have_one_winner_on_two_nodes() {
    race_in_every_order(WriteKind::Put(10), 2, search::size(2, 6));
}

#[test]
fn completion_and_bucket_deletion_have_one_winner() {
    race_in_every_order(WriteKind::Complete, 2, search::size(2, 5));
}

#[test]
fn put_and_bucket_deletion_have_one_winner_on_three_nodes() {
    race_in_every_order(WriteKind::Put(10), 3, search::size(1, 4));
}

#[test]
#[ignore = "left to .ci/run"]
fn write_and_bucket_deletion_have_one_winner_in_random_orders() {
    let mut made = 0;
    for seed in 0..search::size(15, 150_u64) {
        let write = WriteKind::ALL[(seed % 5) as usize];
        let cluster = match seed % 3 {
            0 => Cluster::replicated(3),
            1 => spread_cluster(),
            _ => cluster_with_gateways(3),
        };
        let last = cluster.hosts.len() - 1;
        let mut race = write.begin_race(cluster, [last, 1]);
        run_in_random_order(&mut race.cluster, &mut race.sessions, seed);
        let what = format!("{write:?} seed {seed}");
        made += usize::from(BUCKET.assert_one_winner(&mut race, &what));
    }
    assert!(search::is_quick() || (made > 0 && made < 150), "{made}");
}

/// One request uses only the old layout, the other one uses both.
#[test]
fn put_and_bucket_deletion_have_one_winner_during_layout_change() {
    let old = build_layout(1, 7, |_| vec![0, 1, 2]);
    let new = build_layout(2, 7, |_| vec![2, 3, 4]);
    for seed in 0..search::size(8, 80_u64) {
        let mut cluster = Cluster::new(7, &old);
        let body = test_bytes(10);
        let ask = || BUCKET.put("k", test_bytes(10));
        let sessions = if seed % 2 == 0 {
            let made = cluster.begin(5, ask());
            cluster.set_layouts(&[&old, &new], 1);
            [made, cluster.begin(6, BUCKET.delete())]
        } else {
            let deleted = cluster.begin(6, BUCKET.delete());
            cluster.set_layouts(&[&old, &new], 1);
            [cluster.begin(5, ask()), deleted]
        };
        let mut race = DeletionRace { cluster, sessions, body };
        run_in_random_order(&mut race.cluster, &mut race.sessions, seed);
        BUCKET.assert_one_winner(&mut race, &format!("seed {seed}"));
    }
}

#[test]
fn interrupted_bucket_deletion_is_atomic() {
    BUCKET.interrupt_deletion(|| Cluster::replicated(3));
}

/// Each replica has missed the deletion of another object. So no replica is empty, but the bucket
/// is.
#[test]
fn empty_bucket_is_deleted_though_each_replica_missed_a_delete() {
    let mut cluster = Cluster::replicated(3);
    for key in ["a", "b", "c"] {
        put_object(&mut cluster, 0, key, "x");
    }
    for (at, key) in ["a", "b", "c"].into_iter().enumerate() {
        cluster.set_down(&[at]);
        let by = (at + 1) % 3;
        assert_eq!(cluster.send(by, Req::new("DELETE", &format!("/bucket/{key}"))).status, 204);
    }
    cluster.set_down(&[]);
    assert_eq!(cluster.send(0, BUCKET.delete()).outcome(), "204");
    BUCKET.assert_gone(&mut cluster, "");
}

/// Only one replica has an object, whose writer got no answer. A reader that returns the object
/// must not copy it to replicas that have just been found empty. Otherwise it would be deleted with
/// the bucket.
#[test]
fn read_repair_during_bucket_deletion_keeps_the_bucket() {
    let mut cluster = cluster_with_gateways(3);
    cluster.set_network(|call| {
        let is_cut = call.effect.starts_with("Commit: object") && call.to != 2;
        if is_cut { Delivery::Lost } else { Delivery::Answered }
    });
    assert_eq!(cluster.send(3, BUCKET.put("k", "read")).outcome(), "503 ServiceUnavailable");
    // The deleting node reaches only the other two replicas, and the reader reaches this one.
    cluster.set_network(|call| {
        let is_cut = [(4, 2), (3, 0)].contains(&(call.from, call.to));
        if is_cut { Delivery::Unreachable } else { Delivery::Answered }
    });
    let mut deleted = cluster.begin(4, BUCKET.delete());
    let decides = |(_, call): &(_, PeerCall)| call.effect.contains("ballot");
    while !deleted.pending_calls().iter().any(decides) {
        assert!(deleted.step(&mut cluster), "it is decided by ballot");
    }
    assert_eq!(cluster.send(3, Req::get("/bucket/k")).body, b"read");
    deleted.run(&mut cluster);
    assert_eq!(deleted.running.reply.outcome(), "409 BucketNotEmpty");
    assert_eq!(cluster.send(0, Req::get("/bucket/k")).body, b"read");
}

/// Adds a bucket with two aliases, and grants one of the keys all permissions on it.
fn with_two_aliases(mut cluster: Cluster) -> Cluster {
    let created = cluster.admin(0, "CreateBucket", &json!({ "globalAlias": "first" })).ok();
    let id = &created["id"];
    cluster.admin(0, "AddBucketAlias", &json!({ "bucketId": id, "globalAlias": "second" })).ok();
    let permissions = json!({ "read": true, "write": true, "owner": true });
    let allow = json!({ "bucketId": id, "accessKeyId": KEY_ID, "permissions": permissions });
    cluster.admin(0, "AllowBucketKey", &allow).ok();
    cluster
}

/// The deletion removes no alias before it is certain.
#[test]
fn bucket_keeps_aliases_if_write_beats_deletion() {
    let mut made = 0;
    for seed in 0..search::size(6, 60_u64) {
        let mut cluster = with_two_aliases(Cluster::replicated(3));
        let put = cluster.begin(2, Req::put("/second/k", test_bytes(10)));
        let sessions = [put, cluster.begin(1, Req::new("DELETE", "/first"))];
        let mut race = DeletionRace { cluster, sessions, body: test_bytes(10) };
        run_in_random_order(&mut race.cluster, &mut race.sessions, seed);
        if session_outcomes(&race.sessions)[0] == "200" {
            made += 1;
            for path in ["/first/k", "/second/k"] {
                let found = get_path(&mut race.cluster, 0, path);
                assert_eq!(found, Ok(test_bytes(10)), "{path} seed {seed}");
            }
        }
    }
    assert!(search::is_quick() || made > 0);
}
