//! Deletions of the current version by its ID, beside rivals and failures.

use std::time::Duration;

use mews_golden::search;

use super::{
    conditional::cluster_with_replicas,
    conditional_races::{begin_until, is_proposal, is_row_write, run_to_outcome},
    deletion_race::cluster_with_gateways,
    get_object, put_object,
    schedules::SeededRandom,
    test_bytes,
    versions::{delete_version, enable_versioning, list_versions, put_version},
};
use crate::{
    domain::version::object_row_ops,
    effect::PeerError,
    id::VersionId,
    job::{Job, JobOutcome},
    store::{Op, Table, claim::WRITE_DURATION_MAX},
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
    testing::{
        CommitFault, Req,
        cluster::{Cluster, Delivery, Session},
    },
    time::Stamp,
};

const NO_KEY: &str = "404 NoSuchKey";

/// The length of a version that is stored in blocks.
const LONG: usize = 2500;

fn versioned_cluster() -> Cluster {
    let mut cluster = cluster_with_gateways(3);
    enable_versioning(&mut cluster);
    cluster
}

fn read_current(cluster: &mut Cluster) -> Result<Vec<u8>, String> {
    get_object(cluster, 1, "k")
}

fn put_if(name: &str, body: &'static str) -> Req {
    Req::put("/bucket/k", body).header(name, "*")
}

/// Delivers the oldest call of a request. False if it has none.
fn deliver_next(cluster: &mut Cluster, session: &mut Session) -> bool {
    let Some((id, _)) = session.pending_calls().into_iter().next() else { return false };
    session.deliver(cluster, id);
    true
}

/// Gives the jobs the time to end promotions, to resolve claims, and to drop the data of deleted
/// versions.
fn run_queues(cluster: &mut Cluster) {
    for wait in [2 * WRITE_DURATION_MAX, 2 * WRITE_DURATION_MAX, Duration::from_hours(1)] {
        cluster.elapse(wait);
        for at in 0..3 {
            assert_ne!(cluster.run(at, Job::Queue), JobOutcome::Failed);
        }
    }
}

fn count_claims(cluster: &Cluster) -> usize {
    cluster.hosts.iter().map(|host| host.count(Table::Claim)).sum()
}

/// Gives promoted rows the stored form that names no promoted version.
fn forget_promoted_versions(cluster: &mut Cluster) {
    for host in &mut cluster.hosts {
        host.store.rewrite_rows(Table::Object, |row: &mut ObjectRow| row.promoted = None);
    }
}

/// The versions "oldest", a long one, and the one that a test deletes first.
#[derive(Clone, Copy, Debug)]
enum Stack {
    Objects,
    /// The long version is the null version.
    NullInTheMiddle,
    /// The newest version is a delete marker whose tombstone is collected, so there is no object
    /// row.
    OldMarker,
}

impl Stack {
    const ALL: [Self; 3] = [Self::Objects, Self::NullInTheMiddle, Self::OldMarker];

    /// Returns the IDs of the long version and of the newest one.
    fn build(self) -> (Cluster, [String; 2]) {
        let mut cluster = versioned_cluster();
        put_version(&mut cluster, 0, "oldest");
        let middle = if let Self::NullInTheMiddle = self {
            let status = "<Status>Suspended</Status>";
            let document = format!("<VersioningConfiguration>{status}</VersioningConfiguration>");
            assert_eq!(cluster.send(0, Req::put("/bucket?versioning", document)).status, 200);
            put_object(&mut cluster, 0, "k", test_bytes(LONG));
            enable_versioning(&mut cluster);
            "null".to_owned()
        } else {
            put_version(&mut cluster, 0, test_bytes(LONG))
        };
        let Self::OldMarker = self else {
            let newest = put_version(&mut cluster, 0, "newest");
            return (cluster, [middle, newest]);
        };
        let reply = cluster.send(0, Req::new("DELETE", "/bucket/k"));
        let marker = reply.header("x-amz-version-id").expect("an ID").to_owned();
        cluster.elapse(Duration::from_hours(26));
        cluster.gossip_clocks();
        run_queues(&mut cluster);
        assert_eq!(cluster.hosts[0].count(Table::Object), 3, "only the rows of the versions");
        (cluster, [middle, marker])
    }

    /// Stops the deletion of the newest version after each of its calls. `check` also gets the IDs
    /// of [`Stack::build`].
    fn stop_after_each_call(self, check: impl Fn(&mut Cluster, Session, &[String; 2], &str)) {
        let (mut base, ids) = self.build();
        for calls in 0.. {
            let mut cluster = base.fork();
            // Its ballots win against those of later requests, unless they learn of them.
            cluster.skew[3] = 5000;
            let mut deletion = cluster.begin(3, delete_version(&ids[1]));
            if !(0..calls).all(|_| deliver_next(&mut cluster, &mut deletion)) {
                assert!(calls > 20, "{self:?} has ended after {calls} calls");
                return;
            }
            check(&mut cluster, deletion, &ids, &format!("{self:?} after {calls} calls"));
        }
    }
}

#[test]
fn deletion_of_its_base_does_not_hide_an_accepted_conditional_write() {
    for has_older_version in [false, true] {
        let mut cluster = versioned_cluster();
        if has_older_version {
            put_version(&mut cluster, 0, "older");
        }
        let base = put_version(&mut cluster, 0, "base");
        let write = begin_until(&mut cluster, 3, put_if("if-match", "new"), is_row_write);
        assert_eq!(cluster.send(4, delete_version(&base)).outcome(), "204");
        assert_eq!(run_to_outcome(&mut cluster, write), "200");
        assert_eq!(read_current(&mut cluster), Ok(b"new".to_vec()));
        assert_eq!(cluster.send(0, put_if("if-none-match", "third")).status, 412);
    }
}

#[test]
fn conditional_write_that_loses_to_a_promotion_checks_its_condition_again() {
    let mut cluster = versioned_cluster();
    let base = put_version(&mut cluster, 0, "base");
    let write = begin_until(&mut cluster, 3, put_if("if-match", "new"), is_proposal);
    assert_eq!(cluster.send(4, delete_version(&base)).outcome(), "204");
    assert_eq!(run_to_outcome(&mut cluster, write), NO_KEY);
    assert_eq!(read_current(&mut cluster), Err(NO_KEY.to_owned()));
}

#[test]
fn slow_plain_write_is_current_once_the_later_version_is_deleted() {
    let mut cluster = versioned_cluster();
    put_version(&mut cluster, 0, "oldest");
    let slow = Req::put("/bucket/k", test_bytes(LONG));
    let slow = begin_until(&mut cluster, 3, slow, |call| call.effect.contains("object,"));
    cluster.elapse(Duration::from_millis(10));
    let later = put_version(&mut cluster, 0, "later");
    assert_eq!(cluster.send(4, delete_version(&later)).outcome(), "204");
    assert_eq!(read_current(&mut cluster), Ok(b"oldest".to_vec()));
    assert_eq!(run_to_outcome(&mut cluster, slow), "200");
    assert_eq!(read_current(&mut cluster), Ok(test_bytes(LONG)));
}

#[test]
fn only_a_row_that_must_change_among_several_replicas_is_claimed() {
    for replicas in [1, 3] {
        let mut cluster = cluster_with_replicas(replicas);
        enable_versioning(&mut cluster);
        let [a, _, c, d] = ["a", "b", "c", "d"].map(|body| put_version(&mut cluster, 0, body));
        assert_eq!(cluster.send_timed(1, delete_version(&c)), ("204".to_owned(), 4));
        assert_eq!(count_claims(&cluster), 0);
        assert_eq!(cluster.send(1, delete_version(&d)).outcome(), "204");
        assert_eq!(count_claims(&cluster), if replicas == 1 { 0 } else { 3 });
        run_queues(&mut cluster);
        // The current version is a promoted one now.
        assert_eq!(cluster.send(1, delete_version(&a)).outcome(), "204");
        assert_eq!(count_claims(&cluster), 0);
        assert_eq!(read_current(&mut cluster), Ok(b"b".to_vec()));
    }
}

#[test]
fn queue_ends_a_deletion_that_crashes_after_any_step() {
    for stack in Stack::ALL {
        stack.stop_after_each_call(|cluster, deletion, [_, newest], case| {
            drop(deletion);
            let before = read_current(cluster);
            // This read spreads a tombstone that only one replica has.
            let path = format!("/bucket/k?versionId={newest}");
            let is_deleted = cluster.send(0, Req::get(&path)).status == 404;
            run_queues(cluster);
            let expected = if is_deleted { Ok(test_bytes(LONG)) } else { before };
            assert_eq!(read_current(cluster), expected, "{case}");
            assert_eq!(list_versions(cluster, 0).len(), 3 - usize::from(is_deleted), "{case}");
        });
    }
}

#[test]
fn deletion_that_crashes_after_any_step_blocks_no_conditional_write() {
    Stack::Objects.stop_after_each_call(|cluster, deletion, _, case| {
        drop(deletion);
        assert_eq!(cluster.send(4, put_if("if-match", "new")).outcome(), "200", "{case}");
        assert_eq!(read_current(cluster), Ok(b"new".to_vec()), "{case}");
        run_queues(cluster);
        assert_eq!(read_current(cluster), Ok(b"new".to_vec()), "{case}");
    });
}

fn assert_stays_deleted(cluster: &mut Cluster, id: &str, case: &str) {
    assert_ne!(read_current(cluster), Ok(test_bytes(LONG)), "{case}");
    let version = get_object(cluster, 1, &format!("k?versionId={id}"));
    assert_eq!(version.err().as_deref(), Some("404 NoSuchVersion"), "{case}");
}

#[test]
fn version_that_is_deleted_during_its_promotion_does_not_return() {
    for stack in Stack::ALL {
        stack.stop_after_each_call(|cluster, mut deletion, [middle, _], case| {
            assert_eq!(cluster.send(4, delete_version(middle)).outcome(), "204", "{case}");
            while deliver_next(cluster, &mut deletion) {
                assert_stays_deleted(cluster, middle, case);
            }
            assert_eq!(run_to_outcome(cluster, deletion), "204", "{case}");
            assert_eq!(read_current(cluster), Ok(b"oldest".to_vec()), "{case}");
            assert_eq!(list_versions(cluster, 0).len(), 1, "{case}");
        });
    }
}

#[test]
fn completion_of_a_crashed_promotion_brings_no_deleted_version_back() {
    for stack in Stack::ALL {
        stack.stop_after_each_call(|cluster, deletion, [middle, _], case| {
            drop(deletion);
            // Replica 0 is the first to accept a proposal, and may be the only one.
            cluster.set_down(&[0]);
            assert_eq!(cluster.send(4, delete_version(middle)).outcome(), "204", "{case}");
            cluster.set_down(&[2]);
            let rival = Req::put("/bucket/k", "rival").header("if-match", "\"none\"");
            let status = cluster.send(4, rival).status;
            assert!([404, 412].contains(&status), "{case}: {status}");
            assert_stays_deleted(cluster, middle, case);
            cluster.set_down(&[]);
            run_queues(cluster);
            assert_stays_deleted(cluster, middle, case);
        });
    }
}

#[test]
fn replicas_replace_a_promoted_version_whose_deleter_has_crashed() {
    let (mut cluster, [middle, newest]) = Stack::Objects.build();
    let mut first = begin_until(&mut cluster, 3, delete_version(&newest), is_proposal);
    while !first.pending_calls().iter().any(|(_, call)| is_row_write(call)) {
        assert!(first.step(&mut cluster));
    }
    let mut second = begin_until(&mut cluster, 4, delete_version(&middle), is_row_write);
    for (id, _) in second.pending_calls() {
        second.deliver(&mut cluster, id);
    }
    // Without the entries of the first deletion, only the arrival of the row can queue a promotion.
    for host in &mut cluster.hosts {
        let entries = host.store.rows(Table::Queue).map(|(key, _)| key.to_vec());
        let remove = |key| Op::Remove { table: Table::Queue, key };
        let removals = entries.map(remove).collect();
        host.apply_ops(removals);
    }
    for (id, _) in first.pending_calls() {
        first.deliver(&mut cluster, id);
    }
    assert_eq!(read_current(&mut cluster), Ok(test_bytes(LONG)));
    run_queues(&mut cluster);
    assert_eq!(read_current(&mut cluster), Ok(b"oldest".to_vec()));
}

/// The key and the value of the object row on replica 0.
fn find_object_row(cluster: &Cluster) -> (Vec<u8>, ObjectRow) {
    let mut rows = cluster.hosts[0].store.rows(Table::Object);
    let (row_key, value) = rows.find(|(row_key, _)| !key::is_version(row_key)).unwrap();
    (row_key.to_vec(), table::decode(Table::Object, value).unwrap())
}

/// Delivers the write of a job that has read `source` earlier, as a lifecycle rule or a
/// re-encryption makes it.
fn write_self_copy(cluster: &mut Cluster, source: &ObjectRow, payload: Option<&'static str>) {
    let (row_key, _) = find_object_row(cluster);
    let version = VersionId::new(Stamp(source.stamp().0 + 1), [1; 8]);
    let content = if payload.is_some() { source.content.clone() } else { Content::Deleted };
    let copy = ObjectRow::self_copy(source, version, content);
    for host in &mut cluster.hosts[..3] {
        host.apply_ops(object_row_ops(&row_key, &copy, payload.map(Into::into)).collect());
    }
}

#[test]
fn void_promotion_above_the_marker_of_a_lifecycle_rule_blocks_no_conditional_write() {
    let (mut cluster, [middle, newest]) = Stack::Objects.build();
    let (_, expired) = find_object_row(&cluster);
    let mut deletion = begin_until(&mut cluster, 3, delete_version(&newest), is_proposal);
    while !deletion.pending_calls().iter().any(|(_, call)| is_row_write(call)) {
        assert!(deletion.step(&mut cluster));
    }
    drop(deletion);
    write_self_copy(&mut cluster, &expired, None);
    assert_eq!(cluster.send(4, delete_version(&middle)).outcome(), "204");
    assert_eq!(cluster.send(4, put_if("if-none-match", "new")).outcome(), "200");
    assert_eq!(read_current(&mut cluster), Ok(b"new".to_vec()));
}

#[test]
fn queue_rescues_a_late_version_behind_the_promotion_of_a_conditional_writes_base() {
    let mut cluster = versioned_cluster();
    put_version(&mut cluster, 0, "base");
    let reply = cluster.send(0, put_if("if-match", "new"));
    let (_, source) = find_object_row(&cluster);
    let id = reply.header("x-amz-version-id").unwrap();
    assert_eq!(cluster.send(4, delete_version(id)).outcome(), "204");
    write_self_copy(&mut cluster, &source, Some("new"));
    run_queues(&mut cluster);
    assert_eq!(read_current(&mut cluster), Ok(b"new".to_vec()));
}

#[test]
fn promotion_of_a_single_replica_names_no_version() {
    let mut cluster = cluster_with_replicas(1);
    enable_versioning(&mut cluster);
    put_version(&mut cluster, 0, "older");
    let newest = put_version(&mut cluster, 0, "newest");
    assert_eq!(cluster.send(0, delete_version(&newest)).outcome(), "204");
    assert_eq!(find_object_row(&cluster).1.promoted, None);
}

#[test]
fn promoted_row_that_names_no_version_goes_on_working() {
    let (mut cluster, [_, newest]) = Stack::NullInTheMiddle.build();
    assert_eq!(cluster.send(3, delete_version(&newest)).outcome(), "204");
    forget_promoted_versions(&mut cluster);
    assert_eq!(read_current(&mut cluster), Ok(test_bytes(LONG)));
    let later = put_version(&mut cluster, 0, "later");
    assert_eq!(cluster.send(3, delete_version(&later)).outcome(), "204");
    assert_eq!(read_current(&mut cluster), Ok(test_bytes(LONG)));
    assert_eq!(cluster.send(3, delete_version("null")).outcome(), "204");
    assert_eq!(read_current(&mut cluster), Ok(b"oldest".to_vec()));
}

#[test]
fn queue_rescues_a_write_that_a_promotion_without_a_claim_has_hidden() {
    let (mut cluster, [_, newest]) = Stack::Objects.build();
    // In this copy of the cluster, the promotion meets no proposal.
    let mut undisturbed = cluster.fork();
    undisturbed.skew[4] = 5000;
    assert_eq!(undisturbed.send(4, delete_version(&newest)).outcome(), "204");
    forget_promoted_versions(&mut undisturbed);

    let write = begin_until(&mut cluster, 3, put_if("if-match", "new"), is_row_write);
    for (row_key, value) in undisturbed.hosts[0].store.rows(Table::Object) {
        for host in &mut cluster.hosts[..3] {
            host.merge(Table::Object, row_key, value.to_vec());
        }
    }
    assert_eq!(run_to_outcome(&mut cluster, write), "200");
    assert_eq!(read_current(&mut cluster), Ok(test_bytes(LONG)));
    run_queues(&mut cluster);
    assert_eq!(read_current(&mut cluster), Ok(b"new".to_vec()));
}

#[test]
fn promotion_reports_a_full_database_at_once() {
    let (mut cluster, [_, newest]) = Stack::Objects.build();
    let mut deletion = begin_until(&mut cluster, 3, delete_version(&newest), is_proposal);
    for (id, call) in deletion.pending_calls() {
        if !is_proposal(&call) {
            deletion.deliver(&mut cluster, id);
        }
    }
    for host in &mut cluster.hosts[..3] {
        host.faults.commit = Some((0, CommitFault::NotApplied(PeerError::MetadataFull)));
    }
    deletion.run(&mut cluster);
    assert!(deletion.running.reply.text().contains("The metadata disk is full"));
    run_queues(&mut cluster);
    assert_eq!(read_current(&mut cluster), Ok(test_bytes(LONG)));
}

#[test]
fn promotion_needs_no_third_replica() {
    let (mut cluster, [_, newest]) = Stack::Objects.build();
    cluster.set_network(|call| if call.to == 0 { Delivery::Lost } else { Delivery::Answered });
    assert_eq!(cluster.send(3, delete_version(&newest)).outcome(), "204");
    assert_eq!(read_current(&mut cluster), Ok(test_bytes(LONG)));
}

fn delete_versions<'a>(ids: impl Iterator<Item = &'a String>) -> Req {
    let entry = |id| format!("<Object><Key>k</Key><VersionId>{id}</VersionId></Object>");
    let entries: String = ids.map(entry).collect();
    Req::new("POST", "/bucket?delete").body(format!("<Delete>{entries}</Delete>")).with_md5()
}

/// Runs the requests, `parallel` at a time and at all nodes. Each turn gives a random one the
/// answers of one round trip.
fn run_deletions(cluster: &mut Cluster, requests: Vec<Req>, parallel: usize) {
    let mut random = SeededRandom::new(requests.len() as u64);
    let mut waiting = requests.into_iter();
    let mut sessions = Vec::new();
    loop {
        for request in waiting.by_ref().take(parallel - sessions.len()) {
            sessions.push(cluster.begin(random.below(5), request));
        }
        if sessions.is_empty() {
            return;
        }
        let at = random.below(sessions.len());
        let session: &mut Session = &mut sessions[at];
        let calls = session.pending_calls();
        if calls.is_empty() {
            session.fire_timer(cluster);
        }
        for (id, _) in calls {
            if session.is_awaiting(id) {
                session.deliver(cluster, id);
            }
        }
        if session.is_done() {
            session.run(cluster);
            let reply = sessions.swap_remove(at).running.reply;
            assert!(reply.status < 300 && !reply.text().contains("<Error>"), "{}", reply.text());
        }
    }
}

#[test]
fn concurrent_requests_delete_a_thousand_versions_each_without_a_503() {
    let mut cluster = versioned_cluster();
    let oldest = put_version(&mut cluster, 0, "oldest");
    let count = search::size(2, 4);
    let ids: Vec<String> = (0..1000 * count).map(|_| put_version(&mut cluster, 0, "x")).collect();
    // Each request has every n-th version, newest first, so each deletes versions that another one
    // promotes.
    let share = |first| delete_versions(ids.iter().rev().skip(first).step_by(count));
    let requests = (0..count).chain([0]).map(share).collect();
    run_deletions(&mut cluster, requests, count + 1);
    assert_eq!(read_current(&mut cluster), Ok(b"oldest".to_vec()));
    assert_eq!(list_versions(&mut cluster, 0), [oldest]);
}

#[test]
fn parallel_workers_delete_versions_newest_first_without_a_503() {
    let mut cluster = versioned_cluster();
    let ids: Vec<String> = (0..200).map(|_| put_version(&mut cluster, 0, "x")).collect();
    run_deletions(&mut cluster, ids.iter().rev().map(|id| delete_version(id)).collect(), 16);
    assert_eq!(read_current(&mut cluster), Err(NO_KEY.to_owned()));
}
