//! The commands of tasks about other nodes.

use mews_base::{id::NodeId, time::Now};

use crate::node::{Contact, Node, control::Command};

/// Looks for nodes at these addresses from now on.
#[derive(Debug)]
pub struct Connect(pub Vec<Contact>);

impl Command for Connect {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        for contact in self.0 {
            node.connect(now, contact);
        }
    }
}

/// Asks whether this node has saved a layout, or has learned from this peer that none exists.
#[derive(Debug)]
pub struct KnowsLayoutOf(pub NodeId);

impl Command for KnowsLayoutOf {
    type Answer = bool;

    fn execute(self, node: &mut Node, _: Now) -> bool {
        let own = node.cluster.layouts.summary().digest;
        let theirs = node.cluster.membership.peers.get(&self.0).and_then(|peer| peer.digest);
        node.cluster.layouts.saved().version() > 0 || theirs == Some(own)
    }
}

/// Tells the other members that they lack rows of this node.
#[derive(Debug)]
pub struct AskPeersToSync;

impl Command for AskPeersToSync {
    type Answer = ();

    fn execute(self, node: &mut Node, _: Now) {
        for member in node.lineage().members() {
            node.cluster.membership.record_missed_write(member, 0);
        }
    }
}

/// Reports that these replicas, which may include this node, lack a write that others may have.
#[derive(Debug)]
pub struct ReportMissedWrite(pub Vec<NodeId>);

impl Command for ReportMissedWrite {
    type Answer = ();

    fn execute(self, node: &mut Node, _: Now) {
        for replica in self.0 {
            if replica == node.cluster.view.node {
                node.cluster.membership.record_own_missed_write();
            } else {
                node.cluster.membership.record_missed_write(replica, 0);
            }
        }
    }
}

/// Reports that this node has failed to commit rows of the full-copy tables.
#[derive(Debug)]
pub struct DistrustFullCopies;

impl Command for DistrustFullCopies {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.cluster.membership.full_copy_sync.record_failed_commit(now.mono);
    }
}
