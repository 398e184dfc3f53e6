//! Data that a conditional write proposes, while writers die and jobs look for data without a writer.

use std::{collections::BTreeSet, time::Duration};

use super::{bytes, contest::asked_through_gateways, get, orders::Chance};
use crate::{
    job::{Job, Verdict},
    store::{Table, claim::LONGEST_WRITE},
    testing::{
        Ask,
        cluster::{Cluster, Session, node},
    },
};

const DAY: Duration = Duration::from_secs(26 * 3600);

/// The data that some replica lists.
fn listed(cluster: &Cluster) -> BTreeSet<Vec<u8>> {
    let rows = cluster.hosts[..3].iter().flat_map(|host| host.store.rows(Table::BlockList));
    rows.map(|(key, _)| key[2..18].to_vec()).collect()
}

fn settle(cluster: &mut Cluster) {
    for _ in 0..4 {
        for job in [Job::Intents, Job::Queue] {
            for at in 0..3 {
                assert_ne!(cluster.run(at, job), Verdict::Failed, "{job:?} at {at}");
            }
        }
        cluster.pass(DAY);
    }
}

struct Writer {
    at: usize,
    session: Session,
    body: Vec<u8>,
}

/// Delivers a call of a writer, crashes a writer, or runs the intents job.
fn happen(cluster: &mut Cluster, writers: &mut Vec<Writer>, chance: &mut Chance) {
    let next = chance.below(writers.len());
    match chance.below(30) {
        0 => {
            // Its process ends, and starts again.
            let at = writers.swap_remove(next).at;
            cluster.hosts[at].view_mut().boot += 1;
        }
        1 => drop(cluster.run(chance.below(3), Job::Intents)),
        _ => {
            let session = &mut writers[next].session;
            let calls = session.calls();
            if calls.is_empty() {
                session.wake(cluster);
            } else {
                session.deliver(cluster, calls[chance.below(calls.len())].0);
            }
        }
    }
}

#[test]
fn data_of_conditional_writes_stays_exactly_while_an_object_has_it() {
    let (mut won, mut dead) = (0, 0);
    for seed in 0..SEEDS {
        let mut chance = Chance::new(seed);
        let mut cluster = asked_through_gateways(3);
        let mut writers = Vec::new();
        for (at, len) in [(chance.below(3), 2500), (3, 900)] {
            let body = bytes(len);
            let create = Ask::put("/bucket/k", body.clone()).header("if-none-match", "*");
            writers.push(Writer { at, session: cluster.begin(at, create), body });
        }
        let mut created = None;
        while !writers.is_empty() {
            happen(&mut cluster, &mut writers, &mut chance);
            writers.retain_mut(|Writer { session, body, .. }| {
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
        cluster.pass(LONGEST_WRITE);
        settle(&mut cluster);
        // A later writer completes whatever some replica has accepted.
        let last = cluster.ask(4, Ask::put("/bucket/k", "last").header("if-none-match", "*"));
        let found = (last.status == 412).then(|| get(&mut cluster, 4, "k").expect("an object"));
        assert!(created.is_none() || created == found, "{seed}");
        assert_eq!(listed(&cluster).len(), usize::from(found.is_some()), "{seed}");
        won += usize::from(created.is_some());
        dead += usize::from(created.is_none() && found.is_some());
    }
    assert!(won > 0 && dead > 0, "{won} writers have won, and {dead} of those that died");
}

/// If jobs ignore proposals, they drop the data of the final object with one seed in thirty.
const SEEDS: u64 = 60;

#[test]
fn a_restart_of_its_writer_ends_the_wait_for_a_proposal() {
    for has_restarted in [false, true] {
        let mut cluster = asked_through_gateways(3);
        let create = |body| Ask::put("/bucket/k", body).header("if-none-match", "*");
        let mut writer = cluster.begin(3, create("first"));
        // The process ends before it writes the accepted row.
        while let Some((id, _)) =
            writer.calls().into_iter().find(|(_, call)| !call.what.contains("object"))
        {
            writer.deliver(&mut cluster, id);
        }
        assert_eq!(get(&mut cluster, 4, "k"), Err("404 NoSuchKey".to_owned()));
        let boot = cluster.hosts[3].view.boot + u64::from(has_restarted);
        cluster.hosts[4].view_mut().peers.get_mut(&node(3)).unwrap().boot = boot;
        let second = cluster.ask(4, create("second")).outcome();
        if has_restarted {
            assert_eq!(second, "412 PreconditionFailed");
            assert_eq!(get(&mut cluster, 4, "k"), Ok(b"first".to_vec()));
        } else {
            assert_eq!(second, "503 SlowDown");
        }
    }
}
