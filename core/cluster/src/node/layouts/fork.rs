//! Decides whether this node adopts a peer's lineage, or stays on its side of a [fork](Fork).

use std::{collections::BTreeSet, sync::Arc};

use mews_base::{id::NodeId, time::Now};

use super::{
    Layouts,
    commands::{CommandError, DEAD_AFTER},
};
use crate::node::membership::{Membership, PeerSide};
use crate::placement::lineage::{
    ApplyError, ClusterMismatch, Fork, Lineage, Relation, Resolution, Side,
};

impl Layouts {
    /// Handles the lineage in a peer's gossip. `bytes` is empty if the peer has sent only its hash.
    pub(in crate::node) fn receive_lineage(
        &mut self,
        now: Now,
        peer: NodeId,
        bytes: &[u8],
        membership: &mut Membership,
    ) -> Result<(), ClusterMismatch> {
        let Some(theirs) = self.decode_lineage(bytes, peer) else {
            let digest = membership.peers.get(&peer).and_then(|peer| peer.digest);
            if digest.is_some_and(|it| it.is_none() || it == self.summary().digest) {
                membership.record_same_side(peer, now);
            }
            return Ok(());
        };
        // Without a layout, this node would take the side of a fork that answers first.
        let inviter = membership.keyring.file().inviter.as_ref().map(|(id, _)| *id);
        let is_joining = self.working().version() == 0;
        if is_joining && inviter.is_some_and(|id| id != peer && membership.is_reachable(id)) {
            return Ok(());
        }
        match self.working().compare(&theirs, self.me) {
            Relation::Same => self.merge(&theirs, peer)?,
            Relation::Chosen => self.adopt_chosen(&theirs, peer)?,
            Relation::Ahead if self.may_follow_recovery(now, peer, &theirs, membership) => {
                self.merge(&theirs, peer)?;
            }
            Relation::Behind if self.is_expected_to_follow(peer, &theirs) => {
                membership.record_lagging(peer, theirs, now);
                return Ok(());
            }
            Relation::Ahead | Relation::Behind | Relation::Diverged => {
                membership.record_other_side(peer, theirs, now);
                return Ok(());
            }
        }
        membership.record_same_side(peer, now);
        Ok(())
    }

    /// Whether this node adopts a lineage that continues its own with a recovery.
    fn may_follow_recovery(
        &self,
        now: Now,
        peer: NodeId,
        theirs: &Lineage,
        membership: &mut Membership,
    ) -> bool {
        let lineage = self.working();
        let mut own_side = membership.list_own_side();
        own_side.remove(&peer);
        let other_side = self.list_other_side(peer, theirs, &own_side);
        let mut losses = theirs.list_losses_unknown_to(lineage);
        let is_disputed = losses.any(|(node, _)| node != peer && membership.is_reachable(node));
        let has_kept_quorum = membership.has_kept_quorum_without(&other_side);
        if is_disputed && (has_kept_quorum || lineage.has_quorum_among(&own_side)) {
            membership.record_forked(&other_side, now);
            return false;
        }
        // The rest of a quorum may be starting, or reconnecting.
        !(is_disputed || has_kept_quorum) || membership.time_on_other_side(peer, now) >= DEAD_AFTER
    }

    /// The members that may have gone on with the recovery in the lineage of `peer`. If none has,
    /// the peer stands for that side: a node without a role can make a recovery, and members that
    /// are merely down are no side.
    fn list_other_side(
        &self,
        peer: NodeId,
        theirs: &Lineage,
        own_side: &BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        let lineage = self.working();
        let mut members: BTreeSet<NodeId> = &theirs.members() & &lineage.members();
        members.retain(|node| !own_side.contains(node));
        let has_recovery = |node: &NodeId| *node == peer || theirs.has_followed(*node, lineage);
        if members.iter().any(has_recovery) { members } else { BTreeSet::from([peer]) }
    }

    /// Whether a peer that lacks a recovery has no reason to refuse it.
    fn is_expected_to_follow(&self, peer: NodeId, theirs: &Lineage) -> bool {
        let mut losses = self.working().list_losses_unknown_to(theirs);
        losses.all(|(node, _)| node != peer) && !theirs.has_diverged_from(self.working())
    }

    /// Adopts the lineage that the operator has chosen. A merge would mix the layouts of both
    /// sides.
    fn adopt_chosen(&mut self, chosen: &Lineage, from: NodeId) -> Result<(), ClusterMismatch> {
        if chosen.is_left_out(self.me) {
            log::warn!(
                "the other side of the fork continues, with layout version {}. This node has no \
                 role there, and hands over its writes",
                chosen.version()
            );
        }
        if self.working().has_diverged_from(chosen) {
            self.switch_to(chosen.clone());
            return Ok(());
        }
        self.merge(chosen, from)
    }

    /// See [`EndFork`](super::commands::EndFork).
    pub(super) fn end_fork(&mut self, end: &Resolution) -> Result<(), CommandError> {
        let me = self.me;
        let changed = CommandError::Apply(ApplyError::Changed);
        if self.working().compare(&end.lineage, me) != Relation::Chosen {
            return Err(changed);
        }
        self.adopt_chosen(&end.lineage, me).map_err(|_| changed)
    }

    /// The fork, while this node is connected to another side.
    pub(in crate::node) fn find_fork(&self, membership: &Membership) -> Option<Fork> {
        let others = membership.peers.iter().filter_map(|(id, peer)| match &peer.side {
            PeerSide::Other { lineage, .. } => Some((*id, lineage)),
            PeerSide::Unknown | PeerSide::Same | PeerSide::Lagging { .. } => None,
        });
        let mut others = others.peekable();
        others.peek()?;
        let lineage = Arc::new(self.working().clone());
        let nodes = membership.up_peers().map(|(id, _)| id).chain([self.me]).collect();
        let mut fork = Fork { sides: vec![Side { lineage, nodes }] };
        // A side that has the decision has ended the fork, and only waits for the others to learn
        // it.
        let is_decided = |id: NodeId, theirs: &Lineage| {
            matches!(theirs.compare(self.working(), id), Relation::Chosen | Relation::Same)
        };
        for (id, theirs) in others.filter(|(id, theirs)| !is_decided(*id, theirs)) {
            fork.add_node(id, theirs);
        }
        (fork.sides.len() > 1).then_some(fork)
    }
}
