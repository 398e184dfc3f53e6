//! Finds the replicas that answer commits late, or fail them. Requests avoid waiting for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};

use crate::view::View;

/// The time for a commit, beside its round trip: that of a checkpoint. A false alarm costs small
/// writes one more round trip.
const COMMIT_TIME: Duration = Duration::from_millis(250);

/// A longer round trip shows a saturated line, not a distant node.
const RTT_MAX: Duration = Duration::from_millis(500);

/// How long a node stays late after an answer. On a full disk or a thin line, only some commits
/// fail or are slow.
const LATE_PERIOD: Duration = Duration::from_secs(5);

impl View {
    /// After this time without an answer to a commit, a node is late.
    pub(crate) fn estimate_commit_time(&self, node: NodeId) -> Duration {
        let rtt = self.peers.get(&node).and_then(|peer| peer.rtt).unwrap_or_default();
        COMMIT_TIME + rtt.min(RTT_MAX)
    }
}

#[derive(Default)]
pub(in crate::node) struct CommitWatch {
    /// When the next answer of each node is due. Any answer counts, so a cancelled commit needs no
    /// report.
    due_at: BTreeMap<NodeId, Instant>,
    late_until: BTreeMap<NodeId, Instant>,
}

impl CommitWatch {
    pub(in crate::node) fn record_start(&mut self, now: Now, at: NodeId, view: &View) {
        self.due_at.entry(at).or_insert_with(|| now.mono.after(view.estimate_commit_time(at)));
    }

    pub(in crate::node) fn record_end(&mut self, now: Now, at: NodeId, has_failed: bool) {
        let is_overdue = self.due_at.remove(&at).is_some_and(|due| due < now.mono);
        if is_overdue || has_failed {
            self.late_until.insert(at, now.mono.after(LATE_PERIOD));
        }
    }

    pub(super) fn list_late_nodes(&mut self, now: Now) -> BTreeSet<NodeId> {
        self.late_until.retain(|_, until| now.mono < *until);
        let overdue = self.due_at.iter().filter(|(_, due)| **due < now.mono);
        overdue.chain(&self.late_until).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        node::Node,
        testing::{create_single_node, node_id},
    };

    fn at(millis: u64) -> Now {
        Now { mono: Instant(0).after(Duration::from_millis(millis)), ..Now::default() }
    }

    fn is_late(node: &mut Node, millis: u64) -> bool {
        node.flow.publish_late_nodes(at(millis), &mut node.cluster);
        node.view().late_nodes.contains(&node_id(1))
    }

    #[test]
    fn a_silent_node_is_late_until_some_time_after_its_answer() {
        let node = &mut create_single_node(at(0));
        node.record_commit_start(at(0), node_id(1));
        node.record_commit_start(at(200), node_id(1));
        assert_eq!([is_late(node, 250), is_late(node, 251)], [false, true]);
        node.record_commit_end(at(9000), node_id(1), false);
        assert_eq!([is_late(node, 13_999), is_late(node, 14_000)], [true, false]);
    }

    #[test]
    fn a_prompt_answer_makes_a_node_late_only_if_it_is_a_failure() {
        let node = &mut create_single_node(at(0));
        for (time, has_failed) in [(0, false), (1000, true)] {
            node.record_commit_start(at(time), node_id(1));
            node.record_commit_end(at(time + 10), node_id(1), has_failed);
            assert_eq!(is_late(node, time + 900), has_failed);
        }
    }
}
