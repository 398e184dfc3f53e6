//! Decides whether this node adopts a peer's history, or stays on its side of a [fork](Fork).

use std::{collections::BTreeSet, sync::Arc};

use mews_base::{id::NodeId, time::Now};

use super::{
    Node,
    control::{CommandError, DEAD_AFTER},
    membership::PeerSide,
};
use crate::placement::history::{
    ApplyError, ClusterMismatch, Fork, History, Relation, Resolution, Side,
};

impl Node {
    /// Handles the history in a peer's gossip. `bytes` is empty if the peer has sent only its hash.
    pub(super) fn receive_history(
        &mut self,
        now: Now,
        peer: NodeId,
        bytes: &[u8],
    ) -> Result<(), ClusterMismatch> {
        let Some(theirs) = self.layouts.decode_history(bytes, peer) else {
            let digest = self.membership.peers.get(&peer).and_then(|peer| peer.digest);
            if digest.is_some_and(|it| it.is_none() || it == self.layouts.summary().digest) {
                self.membership.record_same_side(peer, now);
            }
            return Ok(());
        };
        match self.history().compare(&theirs, self.view.node) {
            Relation::Same => self.layouts.merge(&theirs, peer)?,
            Relation::Chosen => self.adopt_chosen(&theirs, peer)?,
            Relation::Ahead if self.may_follow_recovery(now, peer, &theirs) => {
                self.layouts.merge(&theirs, peer)?;
            }
            Relation::Behind if self.is_expected_to_follow(peer, &theirs) => {
                self.membership.record_lagging(peer, theirs, now);
                return Ok(());
            }
            Relation::Ahead | Relation::Behind | Relation::Diverged => {
                self.membership.record_other_side(peer, theirs, now);
                return Ok(());
            }
        }
        self.membership.record_same_side(peer, now);
        Ok(())
    }

    /// Whether this node adopts a history that continues its own with a recovery.
    fn may_follow_recovery(&mut self, now: Now, peer: NodeId, theirs: &History) -> bool {
        let history = self.layouts.working();
        let mut own_side = self.membership.list_own_side();
        own_side.remove(&peer);
        let mut other_side: BTreeSet<NodeId> = &theirs.members() & &history.members();
        other_side.retain(|node| !own_side.contains(node));
        if other_side.is_empty() {
            other_side.insert(peer);
        }
        let mut losses = theirs.list_losses_unknown_to(history);
        let is_disputed = losses.any(|(node, _)| node != peer && self.is_reachable(node));
        let has_kept_quorum = self.membership.has_kept_quorum_without(&other_side);
        if is_disputed && (has_kept_quorum || history.has_quorum_among(&own_side)) {
            self.membership.record_forked(&other_side, now);
            return false;
        }
        // The rest of a quorum may be starting, or reconnecting.
        !(is_disputed || has_kept_quorum)
            || self.membership.time_on_other_side(peer, now) >= DEAD_AFTER
    }

    /// Whether a peer that lacks a recovery has no reason to refuse it.
    fn is_expected_to_follow(&self, peer: NodeId, theirs: &History) -> bool {
        let mut losses = self.history().list_losses_unknown_to(theirs);
        losses.all(|(node, _)| node != peer) && !theirs.has_diverged_from(self.history())
    }

    /// Adopts the history that the operator has chosen. A merge would mix the layouts of both sides.
    fn adopt_chosen(&mut self, chosen: &History, from: NodeId) -> Result<(), ClusterMismatch> {
        if chosen.is_left_out(self.view.node) {
            log::warn!(
                "the other side of the fork continues, with layout version {}. This node has no \
                 role there, and hands over its writes",
                chosen.version()
            );
        }
        if self.history().has_diverged_from(chosen) {
            self.layouts.switch_to(chosen.clone());
            return Ok(());
        }
        self.layouts.merge(chosen, from)
    }

    /// See [`Command::Continue`](super::control::Command::Continue).
    pub(super) fn end_fork(&mut self, now: Now, end: &Resolution) -> Result<(), CommandError> {
        let me = self.view.node;
        let changed = CommandError::Apply(ApplyError::Changed);
        if self.history().compare(&end.history, me) != Relation::Chosen {
            return Err(changed);
        }
        self.adopt_chosen(&end.history, me).map_err(|_| changed)?;
        self.reconcile(now);
        Ok(())
    }

    /// The fork, while this node is connected to another side.
    pub(super) fn find_fork(&self) -> Option<Fork> {
        let others = self.membership.peers.iter().filter_map(|(id, peer)| match &peer.side {
            PeerSide::Other { history, .. } => Some((*id, history)),
            PeerSide::Unknown | PeerSide::Same | PeerSide::Lagging { .. } => None,
        });
        let mut others = others.peekable();
        others.peek()?;
        let history = Arc::new(self.history().clone());
        let nodes = self.membership.up_peers().map(|(id, _)| id).chain([self.view.node]).collect();
        let mut fork = Fork { sides: vec![Side { history, nodes }] };
        // A side that has the decision has ended the fork, and only waits for the others to learn it.
        let is_decided = |id: NodeId, theirs: &History| {
            matches!(theirs.compare(self.history(), id), Relation::Chosen | Relation::Same)
        };
        for (id, theirs) in others.filter(|(id, theirs)| !is_decided(*id, theirs)) {
            fork.add_node(id, theirs);
        }
        (fork.sides.len() > 1).then_some(fork)
    }
}
