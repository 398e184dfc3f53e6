//! The hearing: a node that starts may have missed a ban. So it collects the keyrings of the
//! members that it can reach, before it admits any peer or handles any gossip. Otherwise, a thief
//! with the shorter line would win.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use mews_base::{
    id::NodeId,
    sort,
    time::{Instant, Now},
};

use super::{DialTarget, Membership};
use crate::{
    node::{LinkId, effects::Effects, gossip::Gossip},
    problem::format_ids,
    trust::Keyring,
};

/// Long enough for a member that can only dial in, and shorter than the wait for a peer's count of
/// progress.
const HEARING_TIMEOUT: Duration = Duration::from_secs(4);

/// From this number of heard peers on, only those with a role are added: a thief can make any
/// number of IDs.
const HEARD_MAX: usize = 16;

pub(super) struct Hearing {
    pub(super) deadline: Instant,
    /// The other nodes with a role.
    expected: BTreeSet<NodeId>,
    /// The addresses of these at which no process listens.
    refusals: BTreeSet<(NodeId, String)>,
    heard: BTreeMap<NodeId, DeferredGossip>,
}

/// The latest gossip of a peer, which waits for the end of the hearing.
pub(in crate::node) struct DeferredGossip {
    pub(in crate::node) link: LinkId,
    pub(in crate::node) gossip: Gossip,
    pub(in crate::node) lineage: Bytes,
}

impl Membership {
    /// Begins the hearing of these nodes, unless there is no other one.
    pub(in crate::node) fn begin_hearing(&mut self, now: Now, mut expected: BTreeSet<NodeId>) {
        expected.retain(|id| *id != self.me && !self.is_locked_out(*id));
        self.hearing = (!expected.is_empty()).then(|| Hearing {
            deadline: now.mono.after(HEARING_TIMEOUT),
            expected,
            refusals: BTreeSet::new(),
            heard: BTreeMap::new(),
        });
    }

    pub(in crate::node) fn is_hearing(&self) -> bool {
        self.hearing.is_some()
    }

    /// Whether the hearing goes on, or has found rival bans.
    pub(in crate::node) fn obeys_nobody(&self) -> bool {
        self.is_hearing() || !self.keyring.file().rivals.is_empty()
    }

    /// Takes gossip while this node [obeys nobody](Self::obeys_nobody).
    pub(super) fn defer_gossip(&mut self, peer: NodeId, held: DeferredGossip) {
        // The peer says that only once.
        if held.gossip.missed_write {
            self.record_own_missed_write();
            self.full_copy_sync.distrust_rows();
        }
        let Some(hearing) = &mut self.hearing else { return };
        let digest = held.gossip.keyring_digest;
        // Otherwise, the peer believes that this node has its keyring, until the next exchange.
        let is_complete =
            held.gossip.keyring.is_some() || digest.is_none() || digest == self.keyring.digest;
        if is_complete && (hearing.expected.contains(&peer) || hearing.heard.len() < HEARD_MAX) {
            hearing.heard.insert(peer, held);
        }
    }

    /// Records that no process listens at the address of this attempt.
    pub(in crate::node) fn record_refused_dial(&mut self, link: LinkId) {
        if let Some(hearing) = &mut self.hearing
            && let Some(attempt) = self.attempts.get(&link)
            && let DialTarget::Peer(id) = attempt.target
        {
            hearing.refusals.insert((id, attempt.address.clone()));
        }
    }

    /// Whether a member has answered, or is known not to run. After any other failure, it may still
    /// dial in.
    fn is_heard_or_off(&self, hearing: &Hearing, id: NodeId) -> bool {
        let refuses = |address: &String| hearing.refusals.contains(&(id, address.clone()));
        let is_off = self.peers.get(&id).is_some_and(|peer| {
            let is_closed = !peer.addresses.is_empty() && peer.addresses.iter().all(refuses);
            peer.foreign_cluster.is_some() || (is_closed && !self.links.is_up(id))
        });
        is_off || hearing.heard.contains_key(&id) || self.is_locked_out(id)
    }

    /// Ends the hearing if it is time to, and merges the keyrings. Returns the gossip that can be
    /// handled now. After that, call [`Self::admit_connected_peers`].
    pub(in crate::node) fn end_hearing_if_due(
        &mut self,
        now: Now,
        effects: &mut Effects,
    ) -> Option<Vec<DeferredGossip>> {
        let hearing = self.hearing.as_ref()?;
        let is_complete = hearing.expected.iter().all(|id| self.is_heard_or_off(hearing, *id));
        if !is_complete && now.mono < hearing.deadline {
            return None;
        }
        let heard = self.hearing.take()?.heard;
        let own = &self.keyring.file().keyring;
        let mut keyrings: Vec<(NodeId, &Keyring)> = heard
            .iter()
            .filter_map(|(id, held)| Some((*id, held.gossip.keyring.as_ref()?)))
            // Bans that this node has are no choice: the operator may have settled their rivalry
            // here.
            .filter(|(_, theirs)| own.lacks_ban_of(theirs))
            .filter(|(id, theirs)| !self.is_locked_out(*id) && !self.is_rival(*id, theirs))
            .collect();
        let has_rival = |one: &Keyring| keyrings.iter().any(|(_, other)| one.is_rival_of(other));
        let rivals: Vec<NodeId> =
            keyrings.iter().filter(|(_, it)| has_rival(it)).map(|(id, _)| *id).collect();
        if !rivals.is_empty() {
            log::error!(
                "rival bans are in force on {}. This node obeys none of them until you repeat your \
                 `mews node ban` here",
                format_ids(&rivals)
            );
            self.change_keyring(now, effects, |file| file.rivals.extend(rivals));
        }
        if self.obeys_nobody() {
            return Some(Vec::new());
        }
        // The latest ban comes first, because it locks out the senders of other keyrings. It counts
        // even if its connection has ended since.
        sort::by_key(&mut keyrings, |(_, theirs)| Reverse(theirs.count_bans()));
        for (id, theirs) in keyrings {
            if !self.is_locked_out(id) {
                self.merge_keyring(now, id, theirs, effects);
            }
        }
        Some(heard.into_values().collect())
    }

    pub(in crate::node) fn admit_connected_peers(&mut self, now: Now) {
        for id in self.links.list_peers().collect::<Vec<_>>() {
            self.update_admission(id, now);
        }
    }
}
