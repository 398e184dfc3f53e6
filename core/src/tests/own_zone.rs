//! A write that needs another zone reaches its own zone last.

use std::time::Duration;

use super::{
    get_object, put_object,
    refused_writes::{UNAVAILABLE, list_visible_rows, prepare_writes, set_connected},
};
use crate::{
    placement::layout::Layout,
    rpc::ACK_LIFETIME,
    store::Table,
    testing::{
        Req,
        cluster::{Cluster, Delivery, PeerCall, RTT, build_layout, node_id},
    },
};

const SECOND: Duration = Duration::from_secs(1);

/// Each letter is the zone of a node. The `holders` have everything, and the others are gateways.
fn build_homes_layout(version: u64, zones: &str, holders: &[usize]) -> Layout {
    let mut layout = build_layout(version, zones.len(), |_| holders.to_vec());
    for (at, zone) in zones.chars().enumerate() {
        layout.roles.get_mut(&node_id(at)).unwrap().zone = zone.to_string();
    }
    layout
}

fn build_homes(zones: &str, holders: &[usize]) -> Cluster {
    Cluster::new(zones.len(), &build_homes_layout(1, zones, holders))
}

fn put_new() -> Req {
    Req::put("/bucket/k", "new")
}

/// Whether the call commits a row that clients can see.
fn writes_visible_row(call: &PeerCall) -> bool {
    let ops = call.effect.strip_prefix("Commit: ").unwrap_or_default();
    let ops = ops.split(" if ").next().unwrap_or_default();
    [Table::Object, Table::Upload, Table::Part].iter().any(|table| ops.contains(table.name()))
}

fn has_reported_missed_write(cluster: &Cluster, at: usize, missed: usize) -> bool {
    let report = format!("ReportMissedWrite([{:?}])", node_id(missed));
    cluster.hosts[at].trace.iter().any(|line| line.contains(&report))
}

#[test]
fn write_that_fails_on_a_silent_line_leaves_no_row_in_its_home() {
    let cases: [(_, &[usize], _); 3] =
        [("abc", &[0, 1, 2], 0), ("abca", &[0, 1, 2], 3), ("ab", &[0, 1], 0)];
    for (zones, holders, writer) in cases {
        let mut cluster = build_homes(zones, holders);
        let writes = prepare_writes(&mut cluster);
        let before = list_visible_rows(&cluster, 0);
        cluster.set_network(|call| match call.to != 0 && writes_visible_row(call) {
            true => Delivery::Lost,
            false => Delivery::Answered,
        });
        for write in writes {
            let case = format!("in {zones}: {write:?}");
            assert_eq!(cluster.send(writer, write).outcome(), UNAVAILABLE, "{case}");
            assert!(list_visible_rows(&cluster, 0) == before, "{case}");
        }
    }
}

#[test]
fn failed_upload_does_not_replace_a_later_conditional_write() {
    let mut cluster = build_homes("abc", &[0, 1, 2]);
    put_object(&mut cluster, 0, "k", "first");
    cluster.set_network(|_| Delivery::Lost);
    assert_eq!(cluster.send(0, put_new()).outcome(), UNAVAILABLE);
    cluster.set_down(&[0]);
    let update = Req::put("/bucket/k", "update").header("if-match", "*");
    assert_eq!(cluster.send(1, update).outcome(), "200");
    cluster.set_down(&[]);
    assert_eq!(get_object(&mut cluster, 0, "k"), Ok(b"update".to_vec()));
}

#[test]
fn small_write_between_homes_takes_one_round_trip_and_reaches_all_replicas() {
    for (zones, holders) in [("abc", &[0, 1, 2][..]), ("ab", &[0, 1])] {
        let mut cluster = build_homes(zones, holders);
        assert_eq!(cluster.send_timed(0, put_new()), ("200".to_owned(), 1));
        assert!(cluster.hosts.iter().all(|host| host.count(Table::Object) == 1));
    }
}

#[test]
fn zone_holds_nothing_while_its_connected_nodes_are_a_quorum() {
    for is_neighbour_up in [true, false] {
        let mut cluster = build_homes("aab", &[0, 1, 2]);
        set_connected(&mut cluster, 0, 1, is_neighbour_up);
        cluster.set_network(move |call| match call.to {
            1 if is_neighbour_up => Delivery::Answered,
            1 => Delivery::Unreachable,
            _ if writes_visible_row(call) => Delivery::Lost,
            _ => Delivery::Answered,
        });
        let outcome = cluster.send(0, put_new()).outcome();
        let expected = if is_neighbour_up { ("200", 1) } else { (UNAVAILABLE, 0) };
        assert_eq!((&*outcome, cluster.hosts[0].count(Table::Object)), expected);
    }
}

#[test]
fn own_zone_waits_for_an_answer_from_each_set_of_a_layout_change() {
    let old = build_homes_layout(1, "abcde", &[0, 1, 2]);
    let mut cluster = Cluster::new(5, &old);
    cluster.set_layouts(&[&old, &build_homes_layout(2, "abcde", &[0, 3, 4])], 1);
    cluster.set_network(|call| if call.to < 3 { Delivery::Answered } else { Delivery::Lost });
    assert_eq!(cluster.send(0, put_new()).outcome(), UNAVAILABLE);
    assert_eq!(cluster.hosts[0].count(Table::Object), 0);
    cluster.set_down(&[2, 4]);
    assert_eq!(cluster.send(0, put_new()).outcome(), "200");
}

#[test]
fn superseded_write_is_released_and_repeated() {
    let mut cluster = build_homes("ab", &[0, 1]);
    cluster.skew[1] = 60_000;
    put_object(&mut cluster, 1, "k", "old");
    put_object(&mut cluster, 0, "k", "new");
    assert_eq!(get_object(&mut cluster, 1, "k"), Ok(b"new".to_vec()));
}

#[test]
fn write_that_the_other_zones_refuse_never_reaches_the_own_zone() {
    let mut cluster = build_homes("abc", &[0, 1, 2]);
    cluster.set_down(&[0]);
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.send(1, Req::put("/bucket?versioning", versioning)).outcome(), "200");
    cluster.set_down(&[]);
    assert_eq!(cluster.send(0, put_new()).outcome(), UNAVAILABLE);
    assert_eq!(cluster.hosts[0].count(Table::Object), 0);
    assert!(!has_reported_missed_write(&cluster, 0, 0), "no replica has the row");
}

#[test]
fn held_replica_has_missed_a_write_whose_answer_is_lost() {
    for writer in [0, 2] {
        let mut cluster = build_homes("aba", &[0, 1]);
        cluster.set_network(
            |call| if call.to == 1 { Delivery::AnswerLost } else { Delivery::Answered },
        );
        assert_eq!(cluster.send(writer, put_new()).outcome(), UNAVAILABLE);
        assert_eq!([0, 1].map(|at| cluster.hosts[at].count(Table::Object)), [0, 1]);
        assert!(has_reported_missed_write(&cluster, writer, 0));
    }
}

#[test]
fn gateway_answers_only_once_the_replica_of_its_home_has_the_row() {
    let mut cluster = build_homes("abca", &[0, 1, 2]);
    // It was slow a moment ago.
    cluster.hosts[3].view_mut().late_nodes.insert(node_id(0));
    let mut put = cluster.begin(3, put_new());
    put.run_until_response(&mut cluster);
    assert_eq!(cluster.hosts[0].count(Table::Object), 1);
}

#[test]
fn hung_own_disk_delays_a_write_only_until_it_is_late() {
    let mut cluster = build_homes("abc", &[0, 1, 2]);
    cluster.hung_disk = Some(0);
    let mut put = cluster.begin(0, put_new());
    put.run(&mut cluster);
    assert_eq!(put.running.reply.outcome(), "200");
    assert!((2 * RTT..SECOND).contains(&put.latency()), "{:?}", put.latency());
}

#[test]
fn release_does_not_extend_the_time_of_a_write() {
    let mut cluster = build_homes("aba", &[0, 1]);
    cluster.set_network(|call| match call.to {
        1 => Delivery::Slow(ACK_LIFETIME - SECOND),
        _ => Delivery::Lost,
    });
    let mut put = cluster.begin(2, put_new());
    put.run(&mut cluster);
    assert_eq!((&*put.running.reply.outcome(), put.latency()), (UNAVAILABLE, ACK_LIFETIME));
}

#[test]
fn answer_after_the_deadline_releases_nothing() {
    let mut cluster = build_homes("ab", &[0, 1]);
    cluster.set_network(|_| Delivery::Slow(ACK_LIFETIME + SECOND));
    assert_eq!(cluster.send(0, put_new()).outcome(), UNAVAILABLE);
    assert_eq!(cluster.hosts[0].count(Table::Object), 0);
}

#[test]
fn accepted_proposal_is_not_held() {
    let mut cluster = build_homes("abc", &[0, 1, 2]);
    let mut put = cluster.begin(0, put_new().header("if-none-match", "*"));
    while !put.pending_calls().iter().any(|(_, call)| writes_visible_row(call)) {
        assert!(put.step(&mut cluster));
    }
    assert_eq!(cluster.hosts[0].count(Table::Object), 1);
}

#[test]
fn write_does_not_wait_for_a_hung_replica_in_its_zone() {
    let time_write = |is_reported: bool| {
        let mut cluster = build_homes("abca", &[0, 1, 2]);
        cluster.hosts[3].view_mut().hung_nodes.extend(is_reported.then(|| node_id(0)));
        cluster.set_network(|call| match call.to == 0 && writes_visible_row(call) {
            true => Delivery::Lost,
            false => Delivery::Answered,
        });
        let (outcome, round_trips) = cluster.send_timed(3, put_new());
        assert_eq!(outcome, "200");
        round_trips
    };
    assert!(time_write(true) < time_write(false));
}
