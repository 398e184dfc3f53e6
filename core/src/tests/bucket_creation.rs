//! Two nodes create a bucket of the same name concurrently. One succeeds and the other gets an
//! error, whatever the order of their calls.

use mews_golden::search;

use super::schedules::{run_in_random_order, run_schedule, try_every_order};
use crate::{
    store::{Snapshot, Table, Writer},
    table::{self, access::AliasRow},
    testing::{
        Req,
        cluster::{Cluster, Delivery, Session, build_layout},
    },
};

const SECRET: &str = "another secret";

fn create_bucket(key: Option<&str>) -> Req {
    match key {
        Some(id) => Req::put("/wanted", "").key(id, SECRET),
        None => Req::put("/wanted", ""),
    }
}

fn cluster_with_rival(nodes: usize) -> Cluster {
    let mut cluster =
        Cluster::without_bucket(nodes, &build_layout(1, nodes, |_| (0..nodes).collect()));
    cluster.hosts.iter_mut().for_each(|host| host.add_key("rival", SECRET, true));
    cluster
}

/// Both responses, sorted.
fn sorted_outcomes(a: &Session, b: &Session) -> Vec<String> {
    let mut outcomes = vec![a.running.reply.outcome(), b.running.reply.outcome()];
    outcomes.sort();
    outcomes
}

/// Checks that the name belongs to the same bucket on all these nodes.
fn assert_one_bucket(cluster: &mut Cluster, nodes: &[usize]) {
    let alias = |cluster: &Cluster, at: usize| {
        let value = cluster.hosts[at].store.get(Table::Alias, b"wanted").expect("a map");
        let row: AliasRow = table::decode(Table::Alias, value.expect("an alias")).expect("a row");
        row.bucket.value.expect("a bucket")
    };
    let bucket = alias(cluster, nodes[0]);
    for at in nodes {
        assert_eq!(alias(cluster, *at), bucket);
        assert!(cluster.hosts[*at].store.get(Table::Bucket, &bucket.0).expect("a map").is_some());
    }
}

/// Plays one schedule: the index of the next call among the pending ones of both requests. Returns
/// how many calls were pending at each step.
fn race_creations(nodes: usize, schedule: &[usize], same_owner: bool) -> Vec<usize> {
    let mut cluster = cluster_with_rival(nodes);
    let rival = (!same_owner).then_some("rival");
    let mut sessions =
        [cluster.begin(0, create_bucket(None)), cluster.begin(1, create_bucket(rival))];
    let choices = run_schedule(&mut cluster, &mut sessions, schedule);
    let [a, b] = &sessions;
    let loser = if same_owner { "200" } else { "409 BucketAlreadyExists" };
    assert_eq!(sorted_outcomes(a, b), ["200", loser], "{schedule:?}");
    assert_one_bucket(&mut cluster, &(0..nodes).collect::<Vec<_>>());
    choices
}

/// A majority of two is both nodes, so each call counts. This covers every order.
#[test]
fn concurrent_bucket_creations_have_one_winner_on_two_nodes() {
    let mut owner = false;
    let played = try_every_order(usize::MAX, |schedule| {
        owner = !owner;
        race_creations(2, schedule, owner)
    });
    assert!(played >= 20, "{played} orders");
}

#[test]
fn concurrent_bucket_creations_have_one_winner_on_three_nodes() {
    let mut owner = false;
    let played = try_every_order(search::size(3, 8), |schedule| {
        owner = !owner;
        race_creations(3, schedule, owner)
    });
    assert!(search::is_quick() || played > 288, "{played} orders");
}

#[test]
fn concurrent_bucket_creations_have_one_winner_in_random_orders() {
    for seed in 0..search::size(20, 300_u64) {
        let mut cluster = cluster_with_rival(3);
        let mut sessions =
            [cluster.begin(0, create_bucket(None)), cluster.begin(1, create_bucket(Some("rival")))];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        let [a, b] = &sessions;
        assert_eq!(sorted_outcomes(a, b), ["200", "409 BucketAlreadyExists"], "seed {seed}");
        assert_one_bucket(&mut cluster, &[0, 1, 2]);
    }
}

/// A proposer that fails midway has either created the bucket or not. The next one finds out, and
/// completes the decision.
#[test]
fn interrupted_bucket_creation_is_resolved_by_the_next() {
    for after in 0..12 {
        let mut cluster = cluster_with_rival(3);
        let mut first = cluster.begin(0, create_bucket(None));
        for _ in 0..after {
            let Some((id, _)) = first.pending_calls().first().cloned() else { break };
            first.deliver(&mut cluster, id);
        }
        let finished = first.running.reply.status == 200;
        drop(first);
        cluster.set_down(&[0]);
        let second = cluster.send(1, create_bucket(Some("rival")));
        if finished {
            assert_eq!(second.outcome(), "409 BucketAlreadyExists", "after {after}");
        }
        assert_one_bucket(&mut cluster, &[1, 2]);
        let owner = if second.status == 200 { Some("rival") } else { None };
        let put = match owner {
            Some(id) => Req::put("/wanted/k", "x").key(id, SECRET),
            None => Req::put("/wanted/k", "x"),
        };
        assert_eq!(cluster.send(2, put).outcome(), "200", "after {after}");
    }
}

/// After a failed creation, one node may know the bucket and accept objects. From then on, no
/// client may be told that the bucket does not exist.
#[test]
fn object_in_half_created_bucket_is_readable_on_all_nodes() {
    let mut taken = 0;
    for after in 0..12 {
        let mut cluster = cluster_with_rival(3);
        let mut first = cluster.begin(0, create_bucket(None));
        for _ in 0..after {
            let Some((id, _)) = first.pending_calls().first().cloned() else { break };
            first.deliver(&mut cluster, id);
        }
        drop(first);
        if cluster.send(0, Req::put("/wanted/k", "x")).status == 200 {
            taken += 1;
            cluster.set_down(&[0]);
            for node in [1, 2] {
                assert_eq!(
                    cluster.send(node, Req::get("/wanted/k")).outcome(),
                    "200",
                    "after {after}"
                );
            }
        }
    }
    assert!(taken > 1, "{taken}");
}

#[test]
fn creator_may_use_bucket_whose_name_has_arrived_before_the_grant() {
    let mut cluster = cluster_with_rival(3);
    assert_eq!(cluster.send(0, create_bucket(Some("rival"))).outcome(), "200");
    for host in &mut cluster.hosts[1..] {
        host.store.delete(Table::AccessKey, b"rival").expect("a map");
        host.add_key("rival", SECRET, true);
    }
    cluster.set_down(&[0]);
    let get = Req::get("/wanted/k");
    assert_eq!(cluster.send(2, get.clone().key("rival", SECRET)).outcome(), "404 NoSuchKey");
    assert_eq!(cluster.send(2, get).outcome(), "403 AccessDenied");
}

#[test]
fn minority_cannot_create_bucket() {
    let mut cluster = cluster_with_rival(5);
    cluster
        .set_network(|call| if call.to < 2 { Delivery::Answered } else { Delivery::Unreachable });
    assert_eq!(cluster.send(0, create_bucket(None)).outcome(), "503 ServiceUnavailable");
    cluster.set_down(&[0, 1]);
    assert_eq!(cluster.send(2, create_bucket(Some("rival"))).outcome(), "200");
    cluster.set_down(&[]);
    assert_eq!(cluster.send(0, create_bucket(None)).outcome(), "409 BucketAlreadyExists");
}
