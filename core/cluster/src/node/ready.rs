//! Decides when a node that has just started begins to serve clients.
//!
//! Until it is connected to the others, it could only answer with 503. Meanwhile, the operating system holds the
//! clients' connections. So they wait a moment, but no request fails.

use std::time::Duration;

use mews_base::{id::NodeId, time::Now};

use crate::{node::Node, view::Replicas};

/// After this time, a node serves in any case, and reports errors to clients itself. Clients usually wait a minute for
/// an answer.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    /// Whether to accept requests to the S3 API and to websites. Once true, it stays true.
    ///
    /// All nodes with a role must be connected, because after a rolling restart of one node, the next one may stop. A
    /// node that is unreachable at all its addresses is not waited for if there are quorums without it.
    pub fn is_ready(&self, now: Now) -> bool {
        let members = &self.layouts.summary().members;
        let others: Vec<NodeId> =
            members.iter().copied().filter(|id| *id != self.view.node).collect();
        if others.is_empty()
            || others.len() == members.len()
            || now.mono >= self.membership.started_at.after(STARTUP_TIMEOUT)
        {
            return true;
        }
        let missing: Vec<&NodeId> =
            others.iter().filter(|id| !self.membership.is_up(**id)).collect();
        !self.membership.is_peer_report_pending(now)
            && missing.iter().all(|id| self.membership.is_unreachable(**id))
            && (missing.is_empty() || self.has_quorums())
    }

    /// Whether every row and block can be read and written.
    fn has_quorums(&self) -> bool {
        let ring = &self.view.ring;
        let is_reachable = |id: &&NodeId| self.is_reachable(**id);
        let reached = |set: Replicas<'_>| {
            set.nodes.iter().filter(is_reachable).count()
                >= set.write_quorum().max(set.read_quorum())
        };
        ring.full_copy_write_sets().into_iter().all(reached)
            && ring.partitions().all(|(first, _)| ring.write_sets(first).into_iter().all(reached))
    }
}
