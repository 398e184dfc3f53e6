//! An object is written while a lifecycle rule removes it.

use std::time::Duration;

use mews_golden::search;

use super::{
    dates::put_under_fast_clock, deletion_race::cluster_with_gateways, get_object, put_object,
    schedules::run_in_random_order, test_bytes,
};
use crate::{
    job::Job,
    testing::{
        Req,
        cluster::{Cluster, Session},
    },
};

const EXPIRE_RULE: &str =
    "<Rule><Prefix/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>";

/// A cluster in which the object `k` is due, and the job that has found it.
fn begin_expiration(body: Vec<u8>, versioning: bool) -> (Cluster, Session) {
    begin_expiration_in(cluster_with_gateways(3), body, versioning)
}

fn begin_expiration_in(
    mut cluster: Cluster,
    body: Vec<u8>,
    versioning: bool,
) -> (Cluster, Session) {
    assert_eq!(cluster.send(0, Req::put_lifecycle(EXPIRE_RULE)).outcome(), "200");
    if versioning {
        let status = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        assert_eq!(cluster.send(0, Req::put("/bucket?versioning", status)).outcome(), "200");
    }
    put_object(&mut cluster, 0, "k", body);
    cluster.elapse(Duration::from_hours(3 * 24));
    for at in 0..3 {
        let mut job = cluster.begin_job(at, Job::Lifecycle);
        while !job.is_done() && job.pending_calls().is_empty() {
            job.step(&mut cluster);
        }
        if !job.is_done() {
            return (cluster, job);
        }
    }
    panic!("no holder reads the shard of the object");
}

/// Checks on every node that the object has this content. Returns whether there is one.
fn read_on_all_nodes(cluster: &mut Cluster, what: &str) -> Option<Vec<u8>> {
    let first = get_object(cluster, 0, "k");
    for at in 1..5 {
        assert_eq!(get_object(cluster, at, "k"), first, "{what} at {at}");
    }
    assert!(first.is_ok() || first == Err("404 NoSuchKey".to_owned()), "{first:?} {what}");
    first.ok()
}

#[test]
fn concurrent_write_survives_expiration() {
    for seed in 0..search::size(2, 10) {
        for versioning in [false, true] {
            for len in [5, 3500] {
                let (mut cluster, job) = begin_expiration(test_bytes(10), versioning);
                let write = cluster.begin(4, Req::put("/bucket/k", test_bytes(len)));
                let mut sessions = [job, write];
                run_in_random_order(&mut cluster, &mut sessions, seed);
                let what = format!("seed {seed}, versioning {versioning}, {len} bytes");
                assert_eq!(sessions[1].running.reply.outcome(), "200", "{what}");
                assert_eq!(read_on_all_nodes(&mut cluster, &what), Some(test_bytes(len)), "{what}");
            }
        }
    }
}

/// Such a copy makes an object young again. It comes at the same place in the order of versions as
/// the expiration.
#[test]
fn concurrent_copy_onto_itself_survives_expiration() {
    let mut copied = 0;
    let mut expired = 0;
    for seed in 0..search::size(2, 24) {
        for (len, had_fast_clock) in [(5, false), (3500, false), (5, true), (3500, true)] {
            let mut cluster = cluster_with_gateways(3);
            if had_fast_clock {
                put_under_fast_clock(&mut cluster);
            }
            let (mut cluster, job) = begin_expiration_in(cluster, test_bytes(len), false);
            let copy = Req::put("/bucket/k", "")
                .header("x-amz-copy-source", "/bucket/k")
                .header("x-amz-metadata-directive", "REPLACE");
            let mut sessions = [job, cluster.begin(4, copy)];
            run_in_random_order(&mut cluster, &mut sessions, seed);
            let what = format!("seed {seed}, {len} bytes, fast clock {had_fast_clock}");
            let found = read_on_all_nodes(&mut cluster, &what);
            match &sessions[1].running.reply.outcome()[..] {
                "200" => {
                    copied += 1;
                    assert_eq!(found, Some(test_bytes(len)), "{what}");
                }
                "404 NoSuchKey" => {
                    expired += 1;
                    assert_eq!(found, None, "{what}");
                }
                other => panic!("{other} {what}"),
            }
        }
    }
    assert!(search::is_quick() || (copied > 0 && expired > 0), "{copied} {expired}");
}
