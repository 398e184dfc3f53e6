//! When a node trusts its own copy of keys and buckets.

use std::time::Duration;

use mews_base::{id::ClusterId, time::Now};
use mews_store::block::status::{DiskState, DiskStatus};

use super::{
    layouts::{apply_layout, role_in_zone, start_quickstart_mesh, use_only_version},
    net::{Net, host_id},
};
use crate::{
    node::{Node, control, gossip::DiskReport},
    placement::layout::Parameters,
    problem::{Subject, code},
    rpc::ACK_LIFETIME,
    testing::{create_disk, create_single_node},
    view::AccessRows::{self, Current, CutOff, Unavailable, Unconfirmed},
};

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn assess_access_rows(net: &Net, host: usize) -> AccessRows {
    net.node(host).cluster.build_request_view(false).access_rows
}

fn are_all_current(net: &Net) -> bool {
    (0..3).all(|host| assess_access_rows(net, host) == Current)
}

pub(super) fn start_three_nodes() -> Net {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    net.run_for(SECOND * 40);
    assert!(are_all_current(&net));
    net
}

fn report_metadata_disk(node: &mut Node, now: Now, state: DiskState) {
    let disk = DiskStatus { state, is_metadata: true, ..create_disk("/meta") };
    node.record_disks(now, DiskReport { disks: vec![disk], ..DiskReport::default() });
}

#[test]
fn new_cluster_repeats_the_comparison_until_it_succeeds() {
    let net = &mut Net::running(3);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1, 2]));
    net.machines[0].access_job_fails = true;
    apply_layout(net, 0, &[0, 1, 2], 3);
    net.run_for(SECOND * 2);
    assert_eq!(
        [0, 1, 2].map(|host| assess_access_rows(net, host)),
        [Unconfirmed, Current, Current]
    );
    net.machines[0].access_job_fails = false;
    net.run_until(SECOND * 3, are_all_current);
}

#[test]
fn returning_node_trusts_its_rows_only_after_a_comparison() {
    let net = &mut start_three_nodes();
    net.stop(2);
    for _ in 0..2 {
        net.stop(1);
        net.run_for(SECOND * 2);
        assert_eq!(assess_access_rows(net, 0), Unavailable);
        net.start(1);
        net.run_until(SECOND * 60, |net| assess_access_rows(net, 0) != Unavailable);
        assert_eq!(assess_access_rows(net, 0), Unconfirmed);
        net.run_for(SECOND * 2);
        assert_eq!(assess_access_rows(net, 0), Current, "one absent node costs no round trips");
    }
}

#[test]
fn missed_write_of_a_returning_peer_costs_round_trips_only_for_a_moment() {
    let net = &mut start_three_nodes();
    [0, 1].into_iter().for_each(|host| net.set_cut(host, 2, true));
    net.run_until(SECOND * 60, |net| !net.node(0).view().is_up(host_id(2)));
    net.with_node(2, |node, _| node.record_missed_write(host_id(0), 1));
    net.cut_pairs.clear();
    net.run_until(SECOND * 60, |net| assess_access_rows(net, 0) == Unconfirmed);
    net.run_until(SECOND * 2, |net| assess_access_rows(net, 0) == Current);
}

#[test]
fn node_distrusts_its_rows_while_its_metadata_disk_takes_no_writes() {
    let net = &mut start_three_nodes();
    for state in [DiskState::Hung, DiskState::Full, DiskState::Failing] {
        net.with_node(0, |node, now| report_metadata_disk(node, now, state));
        assert_eq!(assess_access_rows(net, 0), Unconfirmed, "{state:?}");
        net.run_for(SECOND * 10);
        assert_eq!(assess_access_rows(net, 0), Unconfirmed, "{state:?}");
        net.with_node(0, |node, now| report_metadata_disk(node, now, DiskState::Ok));
        assert_eq!(assess_access_rows(net, 0), Unconfirmed, "it has not compared them yet");
        net.run_until(SECOND * 2, are_all_current);
    }
}

#[test]
fn node_distrusts_a_damaged_database() {
    let net = &mut start_three_nodes();
    let damage = code::DATABASE_DAMAGED.report(Subject::Node, "");
    net.with_node(0, |node, now| {
        node.control(now, control::ReportProblems(code::DATABASE_DAMAGED, vec![damage]))
    });
    net.run_for(SECOND * 5);
    assert_eq!(assess_access_rows(net, 0), Unconfirmed);
    [1, 2].into_iter().for_each(|host| net.stop(host));
    net.run_for(SECOND * 2);
    assert_eq!(assess_access_rows(net, 0), Unavailable);
}

#[test]
fn comparison_after_a_failed_commit_waits_for_the_end_of_that_write() {
    let net = &mut start_three_nodes();
    net.with_node(0, |node, now| node.control(now, control::DistrustFullCopies));
    net.run_for(ACK_LIFETIME - SECOND);
    assert_eq!(assess_access_rows(net, 0), Unconfirmed);
    net.run_until(SECOND * 4, are_all_current);
}

/// Seven nodes, of which 0 and 1 are the primary zone.
pub(super) fn start_two_sites() -> Net {
    let hosts: Vec<usize> = (0..7).collect();
    let mut net = start_quickstart_mesh(hosts.len());
    let applied = net.with_node(0, |node, now| {
        node.change_layout(now, |lineage| {
            for host in &hosts {
                let role = role_in_zone(usize::from(*host > 1));
                lineage.stage_role(host_id(*host), Some(role), now.wall).unwrap();
            }
            let primary_zone = Some(role_in_zone(0).zone);
            let parameters = Parameters { primary_zone, ..Parameters::default() };
            lineage.stage_parameters(parameters, now.wall).unwrap();
            let draft = lineage.draft()?;
            lineage.apply(draft, ClusterId([9; 16]), now.wall)
        })
    });
    applied.unwrap();
    net.run_until(SECOND * 20, |net| use_only_version(net, &hosts, 2));
    net.run_for(SECOND * 40);
    net
}

#[test]
fn minority_serves_only_after_a_comparison_with_its_present_side() {
    let net = &mut start_two_sites();
    net.machines[0].access_job_fails = true;
    (2..7).for_each(|host| net.stop(host));
    net.run_for(SECOND * 2);
    assert_eq!([0, 1].map(|host| assess_access_rows(net, host)), [Unavailable, CutOff]);

    net.machines[1].access_job_fails = true;
    net.start(2);
    net.run_until(SECOND * 60, |net| net.is_mesh(&[0, 1, 2]));
    net.run_for(SECOND * 10);
    assert_eq!(assess_access_rows(net, 1), Unavailable, "node 2 may know of a revocation");
    net.machines[1].access_job_fails = false;
    net.run_until(SECOND * 60, |net| assess_access_rows(net, 1) == CutOff);

    net.machines[1].access_job_fails = true;
    net.stop(2);
    net.run_for(SECOND * 2);
    assert_eq!(assess_access_rows(net, 1), CutOff, "a node that leaves takes no rows away");
    net.stop(0);
    net.run_for(SECOND * 2);
    assert_eq!(assess_access_rows(net, 1), Unavailable, "it lacks the quorums");
}

#[test]
fn primary_zone_serves_from_a_full_disk_but_not_from_a_failing_one() {
    for (state, expected) in [(DiskState::Full, CutOff), (DiskState::Failing, Unavailable)] {
        let net = &mut start_two_sites();
        net.with_node(0, |node, now| report_metadata_disk(node, now, state));
        (2..7).for_each(|host| net.stop(host));
        net.run_for(SECOND * 5);
        assert_eq!(assess_access_rows(net, 0), expected, "{state:?}");
    }
}

#[test]
fn failed_comparisons_with_the_other_site_do_not_delay_the_one_with_the_own() {
    let net = &mut start_two_sites();
    net.machines[0].access_job_fails = true;
    net.with_node(0, |node, now| node.control(now, control::DistrustFullCopies));
    net.run_for(SECOND * 100);
    net.machines[0].access_job_fails = false;
    (2..7).for_each(|host| net.stop(host));
    net.run_for(SECOND * 2);
    assert_eq!(assess_access_rows(net, 0), CutOff);
}

#[test]
fn comparison_with_a_side_does_not_hold_for_a_majority() {
    let net = &mut start_two_sites();
    (3..7).for_each(|host| net.stop(host));
    net.run_until(SECOND * 10, |net| assess_access_rows(net, 0) == CutOff);
    net.machines[0].access_job_fails = true;
    net.start(3);
    net.run_until(SECOND * 60, |net| net.is_mesh(&[0, 1, 2, 3]));
    net.run_for(SECOND * 10);
    assert_eq!(assess_access_rows(net, 0), Unconfirmed);
}

#[test]
fn minority_with_only_some_quorums_serves_nothing() {
    let hosts = [0, 1, 2, 3, 4];
    let net = &mut start_quickstart_mesh(5);
    apply_layout(net, 0, &hosts, 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &hosts, 2));
    (2..5).for_each(|host| net.stop(host));
    net.run_for(SECOND * 60);
    assert_eq!([0, 1].map(|host| assess_access_rows(net, host)), [Unavailable; 2]);
}

#[test]
fn single_node_trusts_its_rows_on_a_hung_disk() {
    let mut node = create_single_node(Now::default());
    report_metadata_disk(&mut node, Now::default(), DiskState::Hung);
    assert_eq!(node.cluster.build_request_view(false).access_rows, Current);
}
