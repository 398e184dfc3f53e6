//! Buckets without a global alias, deleted while an object is written to them. Only one key has a
//! local alias for them.

use mews_golden::search;
use serde_json::json;

use super::{
    deletion_race::{DeletionRace, RacedBucket, cluster_with_gateways, session_outcomes},
    schedules::run_in_random_order,
    test_bytes,
};
use crate::testing::{KEY_ID, cluster::Cluster};

/// The bucket, by its local alias.
const LOCAL_BUCKET: RacedBucket = RacedBucket { name: "mine", others: &["bucket"] };

fn with_bucket(mut cluster: Cluster) -> Cluster {
    let allow = json!({ "read": true, "write": true, "owner": true });
    let local = json!({ "accessKeyId": KEY_ID, "alias": LOCAL_BUCKET.name, "allow": allow });
    cluster.admin(0, "CreateBucket", &json!({ "localAlias": local })).ok();
    cluster
}

/// Begins a PUT of `len` bytes on one node, and the deletion on another.
fn begin_race(cluster: Cluster, len: usize, [put, delete]: [usize; 2]) -> DeletionRace {
    let mut cluster = with_bucket(cluster);
    let body = test_bytes(len);
    let put = cluster.begin(put, LOCAL_BUCKET.put("k", body.clone()));
    let sessions = [put, cluster.begin(delete, LOCAL_BUCKET.delete())];
    DeletionRace { cluster, sessions, body }
}

fn race_in_every_order(storage: usize, depth: usize) {
    let by = [storage, storage + 1];
    let (made, deleted) = LOCAL_BUCKET
        .race_in_every_order(depth, || begin_race(cluster_with_gateways(storage), 10, by));
    // The deletion takes far more calls, so it rarely wins.
    assert!(search::is_quick() || (made > 10 && deleted > 3), "{made}, {deleted}");
}

#[test]
fn put_and_local_bucket_deletion_have_one_winner_on_two_nodes() {
    race_in_every_order(2, search::size(2, 6));
}

#[test]
fn put_and_local_bucket_deletion_have_one_winner_on_three_nodes() {
    race_in_every_order(3, search::size(1, 3));
}

#[test]
fn put_and_local_bucket_deletion_have_one_winner_in_random_orders() {
    let mut made = 0;
    for seed in 0..search::size(6, 90_u64) {
        let cluster = match seed % 2 {
            0 => Cluster::replicated(3),
            _ => cluster_with_gateways(3),
        };
        let len = [10, 600, 3500][(seed % 3) as usize];
        let last = cluster.hosts.len() - 1;
        let mut race = begin_race(cluster, len, [last, 1]);
        run_in_random_order(&mut race.cluster, &mut race.sessions, seed);
        made += usize::from(LOCAL_BUCKET.assert_one_winner(&mut race, &format!("seed {seed}")));
    }
    assert!(search::is_quick() || (made > 0 && made < 90), "{made}");
}

/// Both deletions give the bucket an alias for their ballot, and agree.
#[test]
fn concurrent_deletions_of_local_bucket_agree() {
    for seed in 0..search::size(5, 60_u64) {
        let mut cluster = with_bucket(cluster_with_gateways(3));
        let mut sessions =
            [cluster.begin(3, LOCAL_BUCKET.delete()), cluster.begin(4, LOCAL_BUCKET.delete())];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        let outcomes = session_outcomes(&sessions);
        let what = format!("seed {seed}: {outcomes:?}");
        let fair = ["204", "404 NoSuchBucket", "409 OperationAborted"];
        assert!(outcomes.iter().all(|outcome| fair.contains(&&outcome[..])), "{what}");
        if outcomes.iter().all(|outcome| outcome.starts_with("409")) {
            assert_eq!(cluster.send(0, LOCAL_BUCKET.delete()).outcome(), "204", "{what}");
        }
        LOCAL_BUCKET.assert_gone(&mut cluster, &what);
    }
}

#[test]
fn interrupted_deletion_of_local_bucket_is_atomic() {
    LOCAL_BUCKET.interrupt_deletion(|| with_bucket(Cluster::replicated(3)));
}
