//! Admits peers that have the required level and the keyring, are on this side of any fork, and run
//! on one machine.

use mews_base::{
    id::NodeId,
    level::{FULL_STOP_ADVICE, Level},
    time::Now,
};

use super::{Membership, PeerSide, Separation};
use crate::node::{
    effects::Effects,
    links::Link,
    peers::{DIAL_BACKOFF, PeerState},
    status::format_node_name,
};

/// The lowest level of the peers that a node admits, and its reason.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) enum LevelRequirement {
    /// The cluster requires it. A refused peer only needs its own upgrade.
    OfCluster(Level),
    /// The cluster's level is outdated, so it cannot be upgraded node by node.
    OwnRelease(Level),
}

impl LevelRequirement {
    pub(super) fn is_met_by(self, peer: Level) -> bool {
        let (Self::OfCluster(required) | Self::OwnRelease(required)) = self;
        peer >= required
    }
}

impl Membership {
    /// Closes the connections to a peer with another protocol version than its newest one. They
    /// belong to the process of another release, which has ended.
    pub(super) fn close_links_of_other_release(
        &mut self,
        newest: &Link,
        now: Now,
        effects: &mut Effects,
    ) {
        let others =
            self.links.of_peer(newest.peer).filter(|(_, link)| link.protocol != newest.protocol);
        for link in others.map(|(link, _)| link).collect::<Vec<_>>() {
            self.close_link(link, now, effects);
        }
    }

    /// Records the level of a connected peer, and admits it if nothing else is missing.
    pub(super) fn record_level(&mut self, id: NodeId, level: Level, now: Now) {
        self.peers.entry(id).or_default().level = Some(level);
        self.update_admission(id, now);
    }

    /// Admits a connected peer, or ends its admission.
    pub(super) fn update_admission(&mut self, id: NodeId, now: Now) {
        if self.obeys_nobody() {
            return;
        }
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let is_on_this_side = match peer.side {
            PeerSide::Same => true,
            PeerSide::Other { .. } => false,
            PeerSide::Unknown | PeerSide::Lagging { .. } => {
                peer.is_admitted || !(self.has_recovery || peer.separation == Separation::Forked)
            }
        };
        // An admitted peer gets each change at once, and stays.
        let has_keyring = peer.is_admitted || peer.keyring_digest == self.keyring.digest;
        let is_admitted = is_on_this_side
            && has_keyring
            && !peer.has_rival_ban
            && peer.level.is_some_and(|level| self.required_level.is_met_by(level))
            && self.links.list_concurrent(id).is_empty();
        if is_admitted && !peer.is_admitted {
            log::info!("node {id} is up");
            self.needs_sync = true;
        } else if peer.is_admitted && !is_admitted {
            peer.last_seen = now.wall;
            peer.down_since = now.mono;
        }
        peer.is_admitted = is_admitted;
    }

    /// Refuses peers below this level from now on.
    pub(in crate::node) fn require_level(
        &mut self,
        level: LevelRequirement,
        now: Now,
        effects: &mut Effects,
    ) {
        self.required_level = level;
        let lower = self.up_peers().filter(|(_, peer)| self.is_below_level(peer));
        for id in lower.map(|(id, _)| id).collect::<Vec<_>>() {
            self.refuse_peer(id, now, effects);
        }
    }

    fn is_below_level(&self, peer: &PeerState) -> bool {
        peer.level.is_some_and(|level| !self.required_level.is_met_by(level))
    }

    /// Why a peer is refused, and what to do; `None` if it is not refused.
    pub(in crate::node) fn explain_refusal(&self, id: NodeId) -> Option<String> {
        let peer = self.peers.get(&id).filter(|peer| self.is_below_level(peer))?;
        let name = format_node_name(id, peer.hostname.as_deref());
        let level = peer.level?;
        let advice = match self.required_level {
            LevelRequirement::OfCluster(required) => {
                format!("but this cluster needs {} or later; upgrade it first", required.release())
            }
            LevelRequirement::OwnRelease(own) => format!(
                "and this cluster cannot be upgraded to {} node by node; {FULL_STOP_ADVICE}",
                own.release()
            ),
        };
        Some(format!("node {name} runs {}, {advice}", level.release()))
    }

    /// Disconnects a peer below the required level. After its upgrade, it dials this node or is
    /// dialled again.
    pub(super) fn refuse_peer(&mut self, id: NodeId, now: Now, effects: &mut Effects) {
        let reason = self.explain_refusal(id).expect("only peers below the level are refused");
        self.log_refusal(now, true, format_args!("refused a peer: {reason}"));
        self.close_links_to(id, now, effects);
        let retry_at = now.mono.after(DIAL_BACKOFF.max);
        self.peers.entry(id).and_modify(|peer| peer.backoff.retry_at = retry_at);
        for bootstrap in &mut self.bootstrap {
            if bootstrap.expected.or(bootstrap.last_peer) == Some(id) {
                bootstrap.backoff.retry_at = retry_at;
                bootstrap.error = Some(reason.clone());
            }
        }
    }
}
