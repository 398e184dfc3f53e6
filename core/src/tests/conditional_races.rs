//! Conditional writes that meet a rival, a sick node, or the proposal of a failed writer.

use std::time::Duration;

use super::{
    conditional::{cluster_with_replicas, put_if_absent},
    deletion_race::cluster_with_gateways,
    get_object, put_object, test_bytes,
};
use crate::{
    job::Job,
    store::{
        Table,
        block::disk::Disk,
        claim::{WRITE_DURATION_MAX, suspend_claims},
    },
    table::conditional::PREDECESSORS_MAX,
    testing::{
        Req,
        cluster::{Cluster, Delivery, PeerCall, Session},
    },
};

const LOST: &str = "412 PreconditionFailed";

fn put_if_present(body: &'static str) -> Req {
    Req::put("/bucket/k", body).header("if-match", "*")
}

pub(super) fn is_row_write(call: &PeerCall) -> bool {
    call.effect.starts_with("Commit") && call.effect.contains("object")
}

pub(super) fn is_proposal(call: &PeerCall) -> bool {
    call.effect.contains("propos")
}

/// Runs a request until it has sent such a call.
pub(super) fn begin_until(
    cluster: &mut Cluster,
    at: usize,
    request: Req,
    is_awaited: fn(&PeerCall) -> bool,
) -> Session {
    let mut session = cluster.begin(at, request);
    while !session.pending_calls().iter().any(|(_, call)| is_awaited(call)) {
        assert!(session.step(cluster), "{}", session.running.reply.outcome());
    }
    session
}

pub(super) fn run_to_outcome(cluster: &mut Cluster, mut session: Session) -> String {
    session.run(cluster);
    session.running.reply.outcome()
}

/// The proposal of gateway 3 is accepted, and its row meets this fate.
fn fail_after_proposal(cluster: &mut Cluster, request: Req, fate: Delivery) {
    cluster.set_network(move |call| if is_row_write(call) { fate } else { Delivery::Answered });
    assert_eq!(cluster.send(3, request).status, 503);
    cluster.set_network(|_| Delivery::Answered);
}

fn enable_versioning(cluster: &mut Cluster) {
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.send(0, Req::put("/bucket?versioning", document)).outcome(), "200");
}

fn delete_current_version(cluster: &mut Cluster) {
    let reply = cluster.send(0, Req::get("/bucket/k"));
    let id = reply.header("x-amz-version-id").expect("an ID");
    let delete = Req::new("DELETE", &format!("/bucket/k?versionId={id}"));
    assert_eq!(cluster.send(0, delete).outcome(), "204");
}

#[test]
fn refused_round_does_not_wait_for_a_hung_replica() {
    let mut cluster = Cluster::replicated(3);
    // Its ballots are ahead, so both healthy replicas refuse the first round of node 0.
    cluster.skew[1] = 60_000;
    assert_eq!(cluster.send(1, put_if_absent("a")).outcome(), "200");
    cluster.set_network(|call| if call.to == 2 { Delivery::Lost } else { Delivery::Answered });
    let mut session = cluster.begin(0, put_if_present("b"));
    session.run_until_response(&mut cluster);
    assert_eq!(session.running.reply.outcome(), "200");
    assert!(session.latency() < Duration::from_secs(1), "{:?}", session.latency());
}

#[test]
fn claim_waits_for_a_late_replica_that_its_quorum_needs() {
    let mut cluster = Cluster::replicated(3);
    let late = cluster.hosts[1].view.node;
    cluster.hosts[0].view_mut().late_nodes = [late].into();
    let slow = Delivery::Slow(Duration::from_secs(3));
    cluster.set_network(move |call| if call.to == 1 { slow } else { Delivery::Unreachable });
    assert_eq!(cluster.send(0, put_if_absent("a")).outcome(), "200");
}

#[test]
fn proposal_of_a_dead_node_is_completed_at_once() {
    let mut cluster = cluster_with_gateways(3);
    fail_after_proposal(&mut cluster, put_if_absent("a"), Delivery::Unreachable);
    assert_eq!(cluster.send(4, put_if_absent("b")).outcome(), LOST);
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"a".to_vec()));
}

#[test]
fn retry_after_a_dropped_line_succeeds_at_once() {
    let mut cluster = cluster_with_gateways(3);
    let request = || put_if_absent("a").header("amz-sdk-invocation-id", "1");
    fail_after_proposal(&mut cluster, request(), Delivery::Unreachable);
    assert_eq!(cluster.send(3, request()).outcome(), "200");
}

/// The row of the first writer arrives, and is changed, while another writer completes its
/// proposal.
fn change_during_completion(cluster: &mut Cluster, request: Req, change: impl Fn(&mut Cluster)) {
    fail_after_proposal(cluster, request, Delivery::Delayed);
    cluster.elapse(WRITE_DURATION_MAX);
    cluster.skew[4] = 5000;
    let completion = begin_until(cluster, 4, put_if_absent("rival"), is_row_write);
    cluster.deliver_delayed();
    change(cluster);
    assert_eq!(run_to_outcome(cluster, completion), LOST);
}

#[test]
fn completion_keeps_new_tags() {
    let mut cluster = cluster_with_gateways(3);
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    change_during_completion(&mut cluster, put_if_absent("a"), |cluster| {
        assert_eq!(cluster.send(0, Req::put("/bucket/k?tagging", tags).with_md5()).status, 200);
    });
    assert_eq!(cluster.send(1, Req::get("/bucket/k?tagging")).elements("Value"), ["b"]);
}

#[test]
fn completion_keeps_a_copy_onto_itself() {
    let mut cluster = cluster_with_gateways(3);
    change_during_completion(&mut cluster, put_if_absent("a"), |cluster| {
        let copy = Req::put("/bucket/k", "").header("x-amz-copy-source", "bucket/k");
        let copy = copy.header("x-amz-metadata-directive", "REPLACE").header("x-amz-meta-a", "b");
        assert_eq!(cluster.send(0, copy).outcome(), "200");
    });
    assert_eq!(cluster.send(1, Req::get("/bucket/k")).header("x-amz-meta-a"), Some("b"));
}

#[test]
fn completion_brings_no_deleted_version_back() {
    let mut cluster = cluster_with_gateways(3);
    enable_versioning(&mut cluster);
    put_object(&mut cluster, 0, "k", "old");
    change_during_completion(&mut cluster, put_if_present("new"), delete_current_version);
    assert_eq!(get_object(&mut cluster, 1, "k"), Ok(b"old".to_vec()));
}

#[test]
fn write_whose_base_is_deleted_before_its_row_arrives_becomes_current() {
    let mut cluster = cluster_with_gateways(3);
    enable_versioning(&mut cluster);
    put_object(&mut cluster, 0, "k", "oldest");
    put_object(&mut cluster, 0, "k", "base");
    fail_after_proposal(&mut cluster, put_if_present("new"), Delivery::Delayed);
    cluster.skew[0] = 5000;
    delete_current_version(&mut cluster);
    // The promotions that the deletion has queued find nothing to do.
    cluster.elapse(2 * WRITE_DURATION_MAX);
    cluster.run(1, Job::Queue);
    cluster.deliver_delayed();
    cluster.elapse(2 * WRITE_DURATION_MAX);
    cluster.run(1, Job::Queue);
    assert_eq!(get_object(&mut cluster, 1, "k"), Ok(b"new".to_vec()));
}

#[test]
fn replica_that_has_lost_its_promises_vouches_for_no_older_proposal() {
    let mut cluster = cluster_with_gateways(3);
    fail_after_proposal(&mut cluster, put_if_absent("a"), Delivery::Unreachable);
    let suspension = suspend_claims(cluster.now.wall);
    cluster.hosts[2].apply_ops(vec![suspension]);
    cluster.elapse(WRITE_DURATION_MAX);
    cluster.set_down(&[1]);
    assert_eq!(cluster.send(4, put_if_absent("b")).outcome(), "503 SlowDown");
    cluster.set_down(&[]);
    assert_eq!(cluster.send(4, put_if_absent("b")).outcome(), LOST);
}

/// With one replica down, a writer cannot know that nobody has accepted its proposal. These writes
/// overtake the proposal.
fn lose_race(rivals: impl IntoIterator<Item = Req>) -> String {
    let mut cluster = cluster_with_gateways(3);
    cluster.set_down(&[2]);
    let loser = begin_until(&mut cluster, 3, put_if_absent("loser"), is_proposal);
    assert_eq!(cluster.send(4, put_if_absent("winner")).outcome(), "200");
    for rival in rivals {
        assert_eq!(cluster.send(4, rival).outcome(), "200");
    }
    run_to_outcome(&mut cluster, loser)
}

#[test]
fn lost_race_gets_412_while_the_row_remembers_the_winner() {
    let later_writes = |count| (0..count).map(|_| put_if_present("later"));
    assert_eq!(lose_race(later_writes(PREDECESSORS_MAX)), LOST);
    assert_eq!(lose_race(later_writes(PREDECESSORS_MAX + 1)), "503 ServiceUnavailable");
    assert_eq!(lose_race([Req::put("/bucket/k", "plain")]), "503 ServiceUnavailable");
}

#[test]
fn loser_leaves_its_data_if_a_replica_may_have_accepted_its_proposal() {
    let mut cluster = cluster_with_gateways(3);
    cluster.set_down(&[2]);
    let request = Req::put("/bucket/k", test_bytes(900)).header("if-none-match", "*");
    let loser = begin_until(&mut cluster, 3, request, is_proposal);
    assert_eq!(cluster.send(4, put_if_absent("winner")).outcome(), "200");
    assert_eq!(run_to_outcome(&mut cluster, loser), LOST);
    cluster.run(0, Job::Queue);
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 1);

    cluster.set_down(&[]);
    cluster.elapse(Duration::from_hours(26));
    cluster.gossip_clocks();
    cluster.run(0, Job::Intents);
    cluster.run(0, Job::Queue);
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 0);
}

#[test]
fn retry_gets_its_success_after_later_conditional_writes() {
    for (replicas, len) in [(1, 10), (1, 2500), (3, 10), (3, 2500)] {
        let mut cluster = cluster_with_replicas(replicas);
        let create = |len| {
            let request = Req::put("/bucket/k", test_bytes(len)).header("if-none-match", "*");
            request.header("amz-sdk-invocation-id", "first")
        };
        assert_eq!(cluster.send(0, create(len)).outcome(), "200");
        for _ in 0..3 {
            assert_eq!(cluster.send(1, put_if_present("later")).outcome(), "200");
        }
        assert_eq!(cluster.send(2, create(len)).outcome(), "200", "{replicas}, {len}");
        assert_eq!(cluster.send(2, create(len + 1)).outcome(), LOST, "other bytes");
        assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"later".to_vec()));
    }
}

/// The only replica refuses the commit of a block, because a rival was faster. Returns the files
/// that it keeps for good.
fn count_files_after_refusal(prepare: impl Fn(&mut Cluster)) -> usize {
    let mut cluster = cluster_with_replicas(1);
    prepare(&mut cluster);
    let request = Req::put("/bucket/k", test_bytes(900)).header("if-none-match", "*");
    let loser = begin_until(&mut cluster, 1, request, |call| call.effect.starts_with("StoreBlock"));
    assert_eq!(cluster.send(2, put_if_absent("winner")).outcome(), "200");
    assert_eq!(run_to_outcome(&mut cluster, loser), LOST);
    cluster.elapse(Duration::from_hours(1));
    cluster.run(0, Job::Queue);
    let files = cluster.hosts[0].disk.list_files();
    files.iter().filter(|path| path.contains("/blocks/")).count()
}

#[test]
fn refused_write_frees_only_a_file_that_it_has_made() {
    let store_twin = |cluster: &mut Cluster| put_object(cluster, 0, "twin", test_bytes(900));
    let lose_count = |cluster: &mut Cluster| {
        let rows = cluster.hosts[0].store.clone();
        store_twin(cluster);
        cluster.hosts[0].store = rows;
    };
    let quarantine = |cluster: &mut Cluster| {
        lose_count(cluster);
        let disk = &cluster.hosts[0].disk;
        let file = disk.list_files().into_iter().find(|path| path.contains("/blocks/")).unwrap();
        disk.rename(&file, &format!("{file}.orphan")).unwrap();
    };
    assert_eq!(count_files_after_refusal(|_| {}), 0);
    assert_eq!(count_files_after_refusal(store_twin), 1, "counted");
    assert_eq!(count_files_after_refusal(lose_count), 1, "of a lost database");
    assert_eq!(count_files_after_refusal(quarantine), 2, "in quarantine");
}

#[test]
fn bucket_is_created_beside_a_node_that_reads_but_cannot_commit() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_network(|call| match call.to {
        1 if call.effect.starts_with("Commit") => Delivery::Lost,
        2 => Delivery::Slow(Duration::from_millis(50)),
        _ => Delivery::Answered,
    });
    assert_eq!(cluster.send(0, Req::put("/other", "")).outcome(), "200");
}
