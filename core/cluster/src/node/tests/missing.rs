//! How all nodes know which copies are missing, and when a node that has left may be switched off.

use std::time::Duration;

use mews_base::{id::ClusterId, time::Now};

use super::layouts::{apply_layout, role_in_zone, start_quickstart_mesh, use_only_version};
use crate::{
    effect::EffectId,
    job::{BlockCheck, FetchProgress, Job},
    node::{
        Node, NodeEffect, NodeEvent, control,
        gossip::{DiskReport, MissingBlocks},
        status::NodeStatus,
        tests::net::host_id,
    },
    problem::code,
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn removed_node_is_drained_only_once_all_blocks_are_copied() {
    let mut net = start_quickstart_mesh(4);
    let version = apply_layout(&mut net, 0, &[0, 1, 2, 3], 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1, 2, 3], version));
    let version = apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1, 2, 3], version));
    let mut copying = |counts: [(u64, u64); 3]| {
        for (host, (version, queued)) in counts.into_iter().enumerate() {
            let missing = Some(MissingBlocks { version, queued, ..MissingBlocks::default() });
            net.with_node(host, |node, _| node.cluster.membership.info.missing = missing);
        }
        net.run_for(SECOND * 5);
        let status = net.with_node(3, |node, now| node.status(now));
        assert_eq!(status.former_holders().into_iter().collect::<Vec<_>>(), [host_id(3)]);
        status.copy_progress()
    };
    let before = copying([(version, 0), (version - 1, 0), (version, 0)]);
    assert_eq!(before.unknown, [host_id(1)], "it has counted before it knew what it is to have");
    assert!(!before.is_complete());
    let lacking = copying([(version, 0), (version, 5), (version, 2)]);
    assert_eq!((lacking.blocks, lacking.is_complete()), (7, false));
    assert!(copying([(version, 0); 3]).is_complete());
    for (handed_over, is_drained) in [(0, false), (version - 1, false), (version, true)] {
        net.with_node(3, |node, _| node.cluster.membership.info.handed_over = Some(handed_over));
        net.run_for(SECOND * 5);
        let mut status = net.with_node(0, |node, now| node.status(now));
        let left = status.nodes.iter().find(|node| node.id == host_id(3)).expect("it is up");
        let left = left.clone();
        // No fetch has ended in this network, so its nodes are still catching up.
        assert!(!status.is_drained(&left));
        status.nodes.iter_mut().for_each(|node| node.network.is_comparing = false);
        assert_eq!(status.is_drained(&left), is_drained, "{handed_over}");
        net.with_node(3, |node, now| node.control(now, control::ReportWithheldRow));
        let own = net.with_node(3, |node, now| node.status(now));
        let damaged = own.nodes.iter().find(|node| node.id == host_id(3)).expect("it is up");
        let damaged = NodeStatus { damaged_rows: damaged.damaged_rows, ..left };
        assert!(!status.is_drained(&damaged), "it may have the only block of an object");
        net.with_node(3, |node, _| node.cluster.membership.info.damaged = 0);
    }
    net.stop(2);
    net.run_for(SECOND * 20);
    let status = net.with_node(3, |node, now| node.status(now));
    assert_eq!(status.copy_progress().unknown, [host_id(2)], "a node that is down says nothing");
}

#[test]
fn removed_node_is_recorded_as_gone_while_the_status_is_polled() {
    let mut net = start_quickstart_mesh(2);
    let version = apply_layout(&mut net, 0, &[0], 1) + 1;
    let mut gateway = role_in_zone(1);
    gateway.capacity = None;
    let added = net.with_node(0, |node, now| {
        node.change_layout(now, |lineage| {
            lineage.stage_role(host_id(1), Some(gateway), now.wall).unwrap();
            lineage.apply(lineage.draft()?, ClusterId([9; 16]), now.wall)
        })
    });
    added.unwrap();
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1], version));
    apply_layout(&mut net, 0, &[0], 1);
    for _ in 0..60 {
        for host in 0..2 {
            net.with_node(host, |node, now| node.control(now, control::ReadStatus));
        }
        net.run_for(SECOND);
    }
    assert!(net.node(0).lineage().is_gone(host_id(1)));
}

#[test]
fn one_replica_that_is_catching_up_does_not_prove_that_blocks_are_readable() {
    let mut net = start_quickstart_mesh(3);
    let version = apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1, 2], version));
    for (is_catching_up, failed, is_readable) in
        [(true, 1, false), (true, 0, true), (false, 1, true)]
    {
        let mut status = net.with_node(0, |node, now| node.status(now));
        for node in &mut status.nodes {
            let failed = if node.id == host_id(2) { failed } else { 0 };
            node.missing = Some(MissingBlocks { version, failed, ..MissingBlocks::default() });
            node.notices.may_lack_writes = is_catching_up;
            node.network.is_comparing = is_catching_up;
        }
        let claim = status.assess_with(|node| node != host_id(1));
        assert_eq!(claim.readable > 0, is_readable, "{is_catching_up}, {failed}");
    }
}

#[test]
fn missed_bytes_do_not_add_up_while_a_peer_fetches_and_keeps_comparing() {
    let mut net = start_quickstart_mesh(3);
    let version = apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_until(SECOND * 20, |net| use_only_version(net, &[0, 1, 2], version));
    let mut count_lag_after = |missed: usize, bytes: u64| {
        if missed > 0 {
            net.with_node(0, |node, _| node.record_missed_write(host_id(1), missed));
        }
        let missing = Some(MissingBlocks { version, queued: 1, failed: 0, bytes });
        net.with_node(1, |node, _| node.cluster.membership.info.missing = missing);
        net.run_for(SECOND * 20);
        let status = net.with_node(0, |node, now| node.status(now));
        let peer = status.nodes.iter().find(|node| node.id == host_id(1)).expect("it is up");
        assert!(peer.network.is_comparing, "no fetch ends in this network");
        status.count_lag_bytes(peer)
    };
    for _cycle in 0..3 {
        assert_eq!(count_lag_after(5000, 900), 5000, "it has not found them all yet");
        assert_eq!(count_lag_after(0, 800), 800);
    }
}

/// The gossiped flag, whether the node counts as a complete copy, and whether a problem explains
/// that.
fn describe_claims(node: &mut Node) -> (bool, bool, bool) {
    let own = node.status(Now::default()).nodes.remove(0);
    let is_explained = own.problems.iter().any(|it| it.is(code::UNCHECKED_BLOCKS));
    (own.notices.may_lack_writes, own.has_all_blocks(1), is_explained)
}

fn start_fetch(node: &mut Node) -> EffectId {
    node.handle_timeout(Now::default());
    let mut effects = std::iter::from_fn(|| node.poll_effect());
    let is_fetch =
        |it: &NodeEffect| matches!(it, NodeEffect::Run(task) if task.name() == Job::Fetch.name());
    effects.find(|(_, effect)| is_fetch(effect)).expect("it is due at once").0
}

fn report_check(node: &mut Node, check: BlockCheck) {
    let progress = FetchProgress { check, ..FetchProgress::default() };
    node.control(Now::default(), control::ReportMissing(progress));
}

#[test]
fn single_node_is_complete_only_while_its_block_check_is_current() {
    use mews_store::block::status::DiskStatus;
    let mut node = crate::testing::create_single_node(Now::default());
    node.jobs.require_block_check(Now::default(), &mut node.cluster, &mut node.health.problems);
    assert_eq!(describe_claims(&mut node), (true, false, false));
    let run = start_fetch(&mut node);
    report_check(&mut node, BlockCheck::Full { percent: 40 });
    assert_eq!(describe_claims(&mut node), (true, false, true));
    report_check(&mut node, BlockCheck::Passed);
    assert_eq!(describe_claims(&mut node), (false, true, false));
    let disks = vec![DiskStatus { returns: 1, ..crate::testing::create_disk("data") }];
    node.record_disks(Now::default(), DiskReport { disks, ..DiskReport::default() });
    assert_eq!(describe_claims(&mut node), (true, false, false));
    report_check(&mut node, BlockCheck::Passed);
    assert_eq!(describe_claims(&mut node), (true, false, false), "that run is older than the disk");
    node.handle_event(Now::default(), run, NodeEvent::Done);
    start_fetch(&mut node);
    report_check(&mut node, BlockCheck::Passed);
    assert_eq!(describe_claims(&mut node), (false, true, false));
}

#[test]
fn node_that_owes_references_leaves_the_copies_unproven_but_counts_as_one() {
    let mut node = crate::testing::create_single_node(Now::default());
    node.jobs.require_block_check(Now::default(), &mut node.cluster, &mut node.health.problems);
    start_fetch(&mut node);
    for owes_references in [true, false] {
        let progress = FetchProgress { owes_references, ..FetchProgress::default() };
        node.control(Now::default(), control::ReportMissing(progress));
        assert_eq!(describe_claims(&mut node), (owes_references, true, false));
    }
}

#[test]
fn jobs_learn_when_a_data_directory_fails_or_returns() {
    use mews_store::block::status::{DiskState, DiskStatus};
    let mut node = crate::testing::create_single_node(Now::default());
    let states = [DiskState::Full, DiskState::Missing, DiskState::Missing, DiskState::Ok];
    let changes = states.map(|state| {
        let disks = vec![DiskStatus { state, ..crate::testing::create_disk("data") }];
        node.record_disks(Now::default(), DiskReport { disks, ..Default::default() });
        node.cluster.view.dir_changes
    });
    assert_eq!(changes, [0, 1, 1, 2]);
}
