//! How all nodes know which copies are missing, and when a node that has left may be switched off.

use std::time::Duration;

use mews_base::time::{Now, Timestamp};

use super::layouts::{apply_layout, start_quickstart_mesh, use_only_version};
use crate::{
    job::Job,
    node::{NodeEffect, NodeEvent, gossip::MissingBlocks, tests::net::host_id},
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
            net.with_node(host, |node, _| node.membership.info.missing = missing);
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
        net.with_node(3, |node, _| node.membership.info.handed_over = Some(handed_over));
        net.run_for(SECOND * 5);
        let mut status = net.with_node(0, |node, now| node.status(now));
        let left = status.nodes.iter().find(|node| node.id == host_id(3)).expect("it is up");
        let left = left.clone();
        // No fetch has ended in this network, so its nodes are still catching up.
        assert!(!status.is_drained(&left));
        status.nodes.iter_mut().for_each(|node| node.network.is_comparing = false);
        assert_eq!(status.is_drained(&left), is_drained, "{handed_over}");
    }
    net.stop(2);
    net.run_for(SECOND * 20);
    let status = net.with_node(3, |node, now| node.status(now));
    assert_eq!(status.copy_progress().unknown, [host_id(2)], "a node that is down says nothing");
}

#[test]
fn scrub_and_repair_run_within_ten_seconds_of_the_start() {
    let now = Now { wall: Timestamp(1_700_000_000_000), ..Now::default() };
    let mut node = crate::testing::create_single_node(now);
    node.has_synced = true;
    let mut begun = Vec::new();
    for second in 0..10 {
        let at = SECOND * second;
        node.handle_timeout(Now { mono: now.mono.after(at), wall: now.wall.after(at) });
        while let Some((id, effect)) = node.poll_effect() {
            if let NodeEffect::Run(task) = effect {
                begun.push(task.name());
                node.handle_event(now, id, NodeEvent::Done);
            }
        }
    }
    // This detects a replaced data disk: the scrub takes a sample, and the repair then checks all blocks.
    for job in [Job::Scrub, Job::Repair] {
        assert!(begun.contains(&job.name()), "{begun:?}");
    }
}

#[test]
fn jobs_learn_when_a_data_directory_fails_or_returns() {
    use mews_store::block::status::{DiskState, DiskStatus};
    let mut node = crate::testing::create_single_node(Now::default());
    let states = [DiskState::Full, DiskState::Missing, DiskState::Missing, DiskState::Ok];
    let changes = states.map(|state| {
        let disks = vec![DiskStatus { state, ..crate::testing::create_disk("data") }];
        node.record_disks(
            Now::default(),
            crate::node::gossip::DiskReport { disks, ..Default::default() },
        );
        node.view.dir_changes
    });
    assert_eq!(changes, [0, 1, 1, 2]);
}
