//! How all nodes know the state of each disk.

use std::time::Duration;

use mews_base::time::{Now, Timestamp};
use mews_store::block::status::{DiskErrors, DiskState, DiskStatus, ErrorRecord};

use super::net::Net;
use crate::{
    node::{
        Node,
        control::{ClearDiskErrors, MergeDiskErrors},
        gossip::DiskReport,
        health::disks::limit_disks,
    },
    problem::Subject,
    testing::{create_disk, create_single_node},
};

const SECOND: Duration = Duration::from_secs(1);

fn report(disk: DiskStatus) -> DiskReport {
    let unwritable = disk.state.is_faulty().into();
    DiskReport { disks: vec![disk], unwritable, ..DiskReport::default() }
}

fn list_disk_codes(node: &mut Node, now: Now) -> Vec<String> {
    let problems = node.status(now).list_problems().into_iter();
    problems.filter(|it| matches!(it.subject, Subject::Disk(_))).map(|it| it.code).collect()
}

#[test]
fn a_hung_disk_is_known_everywhere_within_two_seconds() {
    let mut net = Net::new(12);
    (0..12).for_each(|host| net.start(host));
    net.run_for(30 * SECOND);
    let hung = DiskStatus { state: DiskState::Hung, ..create_disk("/a") };
    net.with_node(0, |node, now| node.record_disks(now, report(hung)));
    net.run_for(2 * SECOND);
    for host in 0..12 {
        assert_eq!(net.with_node(host, list_disk_codes), ["disk-hung"]);
    }
}

#[test]
fn space_and_time_of_verification_cause_no_gossip() {
    let count_messages = |step: u64| {
        let mut net = Net::running(3);
        for figure in (0..50).map(|second| second * step) {
            let verified_at = Some(Timestamp(figure));
            let disk = DiskStatus { available: figure, verified_at, ..create_disk("/a") };
            net.with_node(0, |node, now| node.record_disks(now, report(disk)));
            net.run_for(SECOND);
        }
        net.sent.0
    };
    assert_eq!(count_messages(1 << 30), count_messages(0));
}

#[test]
fn errors_add_up_over_restarts_until_they_are_cleared() {
    let now = Now::default();
    let errors = |checksum| DiskErrors { checksum, ..DiskErrors::default() };
    let record = |count| ErrorRecord::from([("/a".to_owned(), errors(count))]);
    let observe = |node: &mut Node, count| {
        node.record_disks(now, report(DiskStatus { errors: errors(count), ..create_disk("/a") }));
        node.status(now).nodes[0].disks[0].errors.checksum
    };
    let node = &mut create_single_node(now);
    assert_eq!([observe(node, 2), observe(node, 2)], [2, 2]);
    assert_eq!(node.control(now, MergeDiskErrors(record(40))), record(42));
    assert_eq!(node.control(now, MergeDiskErrors(record(42))), record(42));
    node.control(now, ClearDiskErrors(vec!["/b".to_owned()]));
    assert_eq!(observe(node, 3), 43);
    node.control(now, ClearDiskErrors(vec!["/a".to_owned()]));
    assert_eq!(list_disk_codes(node, now), [""; 0]);
    assert_eq!(node.control(now, MergeDiskErrors(record(43))), ErrorRecord::new());
    assert_eq!([observe(node, 3), observe(node, 4)], [0, 1]);
}

#[test]
fn gossip_about_many_disks_is_bounded_and_has_the_faulty_ones() {
    let long = "€".repeat(1000);
    let mut disks = vec![DiskStatus { seen: Some(long.clone()), ..create_disk(&long) }; 100];
    disks[99].state = DiskState::Missing;
    limit_disks(&mut disks);
    assert_eq!(disks[0].state, DiskState::Missing);
    assert!(crate::cbor::append_encoded(Vec::new(), &disks).len() < 16 << 10);
}

#[test]
fn a_node_says_why_it_stops() {
    let mut net = super::slowness::start_three_members();
    let time = net.with_node(2, |node, now| {
        let sound = || report(DiskStatus { is_metadata: true, ..create_disk("/meta") });
        node.record_disks(now, sound());
        let time = node.announce_database_failure(now, "IO error".to_owned());
        node.record_disks(now, sound());
        time
    });
    net.run_for(time);
    net.stop(2);
    net.run_for(20 * SECOND);
    let problems = net.node(0).status(net.clock(0)).list_problems();
    let seen = &problems.iter().find(|it| it.code == "node-down").unwrap().seen;
    assert!(seen.contains("metadata disk /meta") && seen.contains("IO error."), "{seen}");
}
