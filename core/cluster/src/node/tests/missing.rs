//! How all nodes know which copies are missing, and when a node that has left may be switched off.

use std::time::Duration;

use mews_base::time::{Now, Timestamp};

use super::layouts::{apply, grown, settled};
use crate::{
    job::Job,
    node::{NodeEffect, NodeEvent, gossip::MissingBlocks, tests::net::id},
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_node_that_has_left_is_needed_until_the_others_have_all_blocks() {
    let mut net = grown(4);
    let version = apply(&mut net, 0, &[0, 1, 2, 3], 3);
    net.until(SECOND * 20, |net| settled(net, &[0, 1, 2, 3], version));
    let version = apply(&mut net, 0, &[0, 1, 2], 3);
    net.until(SECOND * 20, |net| settled(net, &[0, 1, 2, 3], version));
    let mut copying = |counts: [(u64, u64); 3]| {
        for (host, (version, queued)) in counts.into_iter().enumerate() {
            let missing = Some(MissingBlocks { version, queued, ..MissingBlocks::default() });
            net.with(host, |node, _| node.membership.card.missing = missing);
        }
        net.run(SECOND * 5);
        let status = net.with(3, |node, now| node.status(now));
        assert_eq!(status.former_holders().into_iter().collect::<Vec<_>>(), [id(3)]);
        status.copying()
    };
    let before = copying([(version, 0), (version - 1, 0), (version, 0)]);
    assert_eq!(before.unknown, [id(1)], "it has counted before it knew what it is to have");
    assert!(!before.is_complete());
    let lacking = copying([(version, 0), (version, 5), (version, 2)]);
    assert_eq!((lacking.blocks, lacking.is_complete()), (7, false));
    assert!(copying([(version, 0); 3]).is_complete());
    for (handed_over, is_drained) in [(0, false), (version - 1, false), (version, true)] {
        net.with(3, |node, _| node.membership.card.handed_over = Some(handed_over));
        net.run(SECOND * 5);
        let status = net.with(0, |node, now| node.status(now));
        let left = status.nodes.iter().find(|node| node.id == id(3)).expect("it is up");
        assert_eq!(status.is_drained(left), is_drained, "{handed_over}");
    }
    net.stop(2);
    net.run(SECOND * 20);
    let status = net.with(3, |node, now| node.status(now));
    assert_eq!(status.copying().unknown, [id(2)], "a node that is down says nothing");
}

#[test]
fn a_data_disk_that_was_replaced_is_noticed_in_the_first_seconds() {
    let now = Now { wall: Timestamp(1_700_000_000_000), ..Now::default() };
    let mut node = crate::testing::alone(now);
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
