//! Decides which peers get gossip: those that lack news of this node. An idle cluster is nearly silent.

use std::time::Duration;

use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};

use super::{Brief, Membership, talk::PATIENCE};
use crate::{
    node::{
        gossip::{NodeInfo, Space},
        peers::Peer,
    },
    view::PeerClock,
};

/// Without news, a peer gets the exact figures this often, and its clock is compared.
const IDLE_GAP: Duration = Duration::from_secs(60);

/// A smaller jump of a clock causes no gossip.
pub(super) const CLOCK_JUMP: Duration = Duration::from_secs(2);

/// Other programs change the free space all the time.
const SPACE_STEP: u64 = 64 << 20;

/// The state whose changes cause gossip, and the time of its last change.
#[derive(Default)]
pub(super) struct News {
    card: NodeInfo,
    /// The connected peers, with the number of their addresses.
    peers: Vec<(NodeId, usize)>,
    clock: Option<PeerClock>,
    changed: Instant,
}

impl Membership {
    /// The description of this node for others. Also records whether it has changed enough to cause gossip.
    pub(super) fn describe_self(&mut self, now: Now) -> NodeInfo {
        let mut card = self.card.clone();
        card.network.lines = self.list_lines();
        let rough = round_figures(card.clone());
        let peers: Vec<_> = self.up().map(|(id, peer)| (id, peer.addresses.len())).collect();
        let clock = PeerClock::new(now.wall, now.mono);
        let has_jumped = self.news.clock.is_none_or(|old| old.distance_to(clock) >= CLOCK_JUMP);
        if has_jumped || rough != self.news.card || peers != self.news.peers {
            self.news = News { card: rough, peers, clock: Some(clock), changed: now.mono };
        }
        card
    }

    pub(super) fn list_untold(&mut self, now: Now, brief: &Brief) -> Vec<NodeId> {
        self.describe_self(now);
        // An older reply of this node may arrive after the update. So repeat the update once all replies have timed
        // out.
        let (changed, settled) = (self.news.changed, self.news.changed.after(PATIENCE));
        let wanted = if now.mono >= settled { settled } else { changed };
        let is_untold = |peer: &Peer| {
            peer.missed
                || peer.digest != Some(brief.digest)
                || peer.told_at.is_none_or(|at| at < wanted || now.mono >= at.after(IDLE_GAP))
        };
        self.up().filter(|(_, peer)| is_untold(peer)).map(|(id, _)| id).collect()
    }
}

fn round_figures(mut card: NodeInfo) -> NodeInfo {
    for space in [&mut card.disk, &mut card.condition.metadata].into_iter().flatten() {
        let available = if space.is_full() { 0 } else { 1 + space.available / SPACE_STEP };
        *space = Space { total: space.total / SPACE_STEP, available };
    }
    for line in &mut card.network.lines {
        line.rtt_micros = line.rtt_micros.map(|_| 0);
    }
    card
}
