//! Data that a conditional write proposes, while writers die and jobs look for data without a
//! writer.

use std::{collections::BTreeSet, time::Duration};

use mews_golden::search;

use super::{
    conditional::forget_bases_of_proposals, deletion_race::cluster_with_gateways, get_object,
    schedules::SeededRandom, test_bytes,
};
use crate::{
    job::{Job, JobOutcome},
    store::{Table, claim::WRITE_DURATION_MAX},
    testing::{
        Req,
        cluster::{Cluster, Session, node_id},
    },
};

const PAST_ALL_DELAYS: Duration = Duration::from_hours(26);

/// The data that some replica lists.
fn collect_listed_data(cluster: &Cluster) -> BTreeSet<Vec<u8>> {
    let rows = cluster.hosts[..3].iter().flat_map(|host| host.store.rows(Table::BlockList));
    rows.map(|(key, _)| key[2..18].to_vec()).collect()
}

fn run_jobs_for_days(cluster: &mut Cluster) {
    for _ in 0..4 {
        for job in [Job::Intents, Job::Queue] {
            for at in 0..3 {
                assert_ne!(cluster.run(at, job), JobOutcome::Failed, "{job:?} at {at}");
            }
        }
        cluster.elapse(PAST_ALL_DELAYS);
    }
}

struct ConditionalWriter {
    at: usize,
    session: Session,
    body: Vec<u8>,
}

/// Delivers a call of a writer, crashes a writer, or runs the intents job.
fn take_random_step(
    cluster: &mut Cluster,
    writers: &mut Vec<ConditionalWriter>,
    random: &mut SeededRandom,
) {
    let next = random.below(writers.len());
    match random.below(30) {
        0 => {
            // Its process ends, and starts again.
            let at = writers.swap_remove(next).at;
            cluster.hosts[at].view_mut().boot += 1;
        }
        1 => drop(cluster.run(random.below(3), Job::Intents)),
        _ => {
            let session = &mut writers[next].session;
            let calls = session.pending_calls();
            if calls.is_empty() {
                session.fire_timer(cluster);
            } else {
                session.deliver(cluster, calls[random.below(calls.len())].0);
            }
        }
    }
}

#[test]
fn conditional_write_data_is_kept_only_while_referenced() {
    let mut won = 0;
    let mut dead = 0;
    for seed in 0..search::size(6, SEEDS) {
        let mut random = SeededRandom::new(seed);
        let mut cluster = cluster_with_gateways(3);
        let mut writers = Vec::new();
        for (at, len) in [(random.below(3), 2500), (3, 900)] {
            let body = test_bytes(len);
            let create = Req::put("/bucket/k", body.clone()).header("if-none-match", "*");
            writers.push(ConditionalWriter { at, session: cluster.begin(at, create), body });
        }
        let mut created = None;
        while !writers.is_empty() {
            take_random_step(&mut cluster, &mut writers, &mut random);
            writers.retain_mut(|ConditionalWriter { session, body, .. }| {
                if session.is_done() {
                    session.run(&mut cluster);
                    match &session.running.reply.outcome()[..] {
                        "200" => assert_eq!(created.replace(body.clone()), None, "{seed}"),
                        "412 PreconditionFailed" | "503 ServiceUnavailable" | "503 SlowDown" => {}
                        other => panic!("{other} with seed {seed}"),
                    }
                }
                !session.is_done()
            });
        }
        cluster.elapse(WRITE_DURATION_MAX);
        run_jobs_for_days(&mut cluster);
        // A later writer completes whatever some replica has accepted.
        let last = cluster.send(4, Req::put("/bucket/k", "last").header("if-none-match", "*"));
        let found =
            (last.status == 412).then(|| get_object(&mut cluster, 4, "k").expect("an object"));
        assert!(created.is_none() || created == found, "{seed}");
        assert_eq!(collect_listed_data(&cluster).len(), usize::from(found.is_some()), "{seed}");
        won += usize::from(created.is_some());
        dead += usize::from(created.is_none() && found.is_some());
    }
    assert!(
        search::is_quick() || (won > 0 && dead > 0),
        "{won} writers have won, and {dead} of those that died"
    );
}

/// If jobs ignore proposals, they drop the data of the final object with one seed in thirty.
const SEEDS: u64 = 60;

#[test]
fn writer_restart_ends_wait_for_its_proposal_without_a_base() {
    for has_restarted in [false, true] {
        let mut cluster = cluster_with_gateways(3);
        let create = |body| Req::put("/bucket/k", body).header("if-none-match", "*");
        let mut writer = cluster.begin(3, create("first"));
        // The process ends before it writes the accepted row.
        while let Some((id, _)) =
            writer.pending_calls().into_iter().find(|(_, call)| !call.effect.contains("object"))
        {
            writer.deliver(&mut cluster, id);
        }
        forget_bases_of_proposals(&mut cluster);
        assert_eq!(get_object(&mut cluster, 4, "k"), Err("404 NoSuchKey".to_owned()));
        let boot = cluster.hosts[3].view.boot + u64::from(has_restarted);
        cluster.hosts[4].view_mut().peers.get_mut(&node_id(3)).unwrap().boot = boot;
        let second = cluster.send(4, create("second")).outcome();
        if has_restarted {
            assert_eq!(second, "412 PreconditionFailed");
            assert_eq!(get_object(&mut cluster, 4, "k"), Ok(b"first".to_vec()));
        } else {
            assert_eq!(second, "503 SlowDown");
        }
    }
}
