//! DeleteObjects works in pages, whose size follows the disks.

use std::{cell::Cell, rc::Rc, time::Duration};

use mews_cluster::flow::CONCURRENT_CALLS;

use super::{get_object, put_object, spread_cluster};
use crate::testing::{
    Host, Req,
    cluster::{Cluster, Delivery, PeerCall},
};

/// A request for these keys. Each entry also gets the elements `extra`.
fn delete_keys(numbers: impl Iterator<Item = usize>, extra: &str) -> Req {
    let entries: String =
        numbers.map(|n| format!("<Object><Key>k{n}</Key>{extra}</Object>")).collect();
    Req::new("POST", "/bucket?delete").body(format!("<Delete>{entries}</Delete>")).with_md5()
}

fn count_object_rows(call: &PeerCall) -> u32 {
    let ops = call.effect.strip_prefix("Commit: ").unwrap_or_default();
    u32::try_from(ops.matches("object").count()).unwrap()
}

/// The deletions in the history that have succeeded, and those whose outcome is unknown.
fn count_recorded(host: &Host) -> (usize, usize) {
    let lines = host.history.iter().filter(|record| record.line.contains("DeleteObjects"));
    let (failed, deleted): (Vec<_>, Vec<_>) =
        lines.partition(|record| record.line.contains("ServiceUnavailable"));
    (deleted.len(), failed.len())
}

fn enable_versioning(cluster: &mut Cluster) {
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.send(0, Req::put("/bucket?versioning", document)).outcome(), "200");
}

#[test]
fn thousand_keys_take_four_round_trips_on_fast_disks() {
    for (mut cluster, at) in [(Cluster::replicated(3), 0), (spread_cluster(), 6)] {
        let keys = ["k0", "k16", "k500", "k999"];
        keys.iter().for_each(|key| put_object(&mut cluster, 0, key, "x"));
        assert_eq!(cluster.send_timed(at, delete_keys(0..1000, "")), ("200".to_owned(), 4));
        assert_eq!(count_recorded(&cluster.hosts[at]), (1000, 0));
        for key in keys {
            assert_eq!(get_object(&mut cluster, 1, key), Err("404 NoSuchKey".to_owned()));
        }
    }
}

#[test]
fn commits_stay_small_on_hard_disks() {
    let mut cluster = Cluster::replicated(3);
    let largest = Rc::new(Cell::new(0));
    let seen = Rc::clone(&largest);
    cluster.set_network(move |call| {
        seen.set(seen.get().max(count_object_rows(call)));
        Delivery::Slow(Duration::from_millis(25) * count_object_rows(call).max(1))
    });
    let reply = cluster.send(0, delete_keys(0..300, ""));
    assert_eq!(reply.elements("Deleted").len(), 300);
    assert!((16..=40).contains(&largest.get()), "{} rows in one commit", largest.get());
}

#[test]
fn entries_with_a_version_run_in_pages_that_stay_large_on_slow_disks() {
    let mut cluster = Cluster::replicated(3);
    (0..200).for_each(|n| put_object(&mut cluster, 0, &format!("k{n}"), "x"));
    enable_versioning(&mut cluster);
    cluster.set_network(|call| match count_object_rows(call) {
        0 => Delivery::Answered,
        _ => Delivery::Slow(Duration::from_secs(2)),
    });
    let mut session = cluster.begin(0, delete_keys(0..200, "<VersionId>null</VersionId>"));
    let mut most = 0;
    while session.step(&mut cluster) {
        let calls = session.pending_calls().into_iter();
        most = most.max(calls.filter(|(_, it)| it.to == 1 && count_object_rows(it) > 0).count());
    }
    assert_eq!(session.running.reply.elements("Deleted").len(), 200);
    assert_eq!(most, CONCURRENT_CALLS, "commits at a time");
    assert_eq!(cluster.send(1, Req::get("/bucket?versions")).elements("Key"), [""; 0]);
}

/// The number of calls that a request makes, on a copy of the cluster.
fn count_calls(cluster: &mut Cluster, request: Req) -> usize {
    let mut copy = cluster.fork();
    let calls = Rc::new(Cell::new(0));
    let counted = Rc::clone(&calls);
    copy.set_network(move |_| {
        counted.update(|count| count + 1);
        Delivery::Answered
    });
    copy.send(0, request);
    calls.get()
}

#[test]
fn outage_after_the_first_page_returns_503_and_sends_no_third() {
    let with_versions = ("<VersionId>null</VersionId>", CONCURRENT_CALLS, CONCURRENT_CALLS);
    for (extra, first_page, second_page) in [("", 16, 64), with_versions] {
        let mut cluster = Cluster::replicated(3);
        (0..300).for_each(|n| put_object(&mut cluster, 0, &format!("k{n}"), "x"));
        enable_versioning(&mut cluster);
        let answered = count_calls(&mut cluster, delete_keys(0..first_page, extra));
        let mut calls = 0;
        cluster.set_network(move |_| {
            calls += 1;
            if calls > answered { Delivery::Unreachable } else { Delivery::Answered }
        });
        let reply = cluster.send(0, delete_keys(0..300, extra));
        assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{extra}");
        assert_eq!(count_recorded(&cluster.hosts[0]), (first_page, second_page), "{extra}");
        cluster.set_down(&[]);
        assert_eq!(get_object(&mut cluster, 0, "k15"), Err("404 NoSuchKey".to_owned()));
        assert_eq!(get_object(&mut cluster, 0, "k280"), Ok(b"x".to_vec()));
    }
}

#[test]
fn page_is_in_the_history_before_the_next_one_is_committed() {
    let mut host = Host::new();
    for n in 0..20 {
        host.send(Req::put(&format!("/bucket/k{n}"), "x"));
    }
    let mut running = host.begin(delete_keys(0..20, ""));
    running.run_until(&mut host, "Commit");
    running.step(&mut host);
    running.run_until(&mut host, "Commit");
    assert_eq!(count_recorded(&host), (16, 0));
}

#[test]
fn key_that_is_named_in_two_pages_gets_one_delete_marker() {
    let mut cluster = Cluster::replicated(3);
    enable_versioning(&mut cluster);
    let reply = cluster.send(0, delete_keys((0..30).chain([0]), ""));
    let markers = reply.elements("DeleteMarkerVersionId");
    assert_eq!((markers.len(), markers[0]), (31, markers[30]));
    let versions = cluster.send(1, Req::get("/bucket?versions"));
    assert_eq!(versions.elements("DeleteMarker").len(), 30);
}

#[test]
fn replicas_that_time_out_do_not_delay_every_page() {
    let mut cluster = spread_cluster();
    cluster.set_network(|call| if call.to < 2 { Delivery::Lost } else { Delivery::Answered });
    let mut session = cluster.begin(6, delete_keys(0..1000, ""));
    session.run(&mut cluster);
    let reply = &session.running.reply;
    let [deleted, failed] = ["Deleted", "Error"].map(|name| reply.elements(name).len());
    assert!(deleted > 0 && failed > 0 && deleted + failed == 1000, "{deleted} and {failed}");
    assert!(session.latency() < Duration::from_secs(25), "{:?}", session.latency());
}

#[test]
fn failing_entry_with_a_condition_does_not_stop_the_plain_keys() {
    let mut cluster = Cluster::replicated(3);
    ["a", "b"].iter().for_each(|key| put_object(&mut cluster, 0, key, "x"));
    cluster.set_network(|call| match call.effect.contains("claim") {
        true => Delivery::Unreachable,
        false => Delivery::Answered,
    });
    let entries = "<Object><Key>a</Key><ETag>*</ETag></Object><Object><Key>b</Key></Object>";
    let request = Req::new("POST", "/bucket?delete").body(format!("<Delete>{entries}</Delete>"));
    let reply = cluster.send(0, request.with_md5());
    assert_eq!((reply.status, reply.elements("Code")), (200, vec!["ServiceUnavailable"]));
    assert_eq!(get_object(&mut cluster, 1, "b"), Err("404 NoSuchKey".to_owned()));
}
