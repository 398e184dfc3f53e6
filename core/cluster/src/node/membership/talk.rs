//! Gossip: sends this node's state to peers, and handles theirs.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use mews_base::{
    id::{ClusterId, NodeId},
    level::{Item, Level},
    time::{Now, Timestamp},
};
use mews_wire::{Message, Priority};

use super::{
    Brief, CLAIMS_GAP, Exchange, Membership, NAMED_ADDRESSES, URGENT_FANOUT, URGENT_GAP,
    news::CLOCK_JUMP,
};
use crate::{
    effect::{EffectId, PeerError},
    node::{
        LinkId, NodeEffect,
        effects::Effects,
        gossip::{Gossip, Known, Network, Notices},
        links::Link,
        peers::Peer,
    },
    rpc::{self, Reply, Request},
    view::PeerClock,
};

/// The timeout of an exchange.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// A greater clock difference causes a warning. Signatures of requests tolerate 15 minutes, but the last writer wins by
/// its clock.
const SKEW_MAX: i64 = 3_000;

/// The number of peers listed in a message. The first one on a connection lists all.
const NAMED: usize = 16;

/// How long to avoid a node of another cluster.
const SHUN: Duration = Duration::from_secs(300);

/// The result of a gossip message.
pub(in crate::node) struct Heard {
    pub(in crate::node) peer: NodeId,
    /// The peer's history, if included.
    pub(in crate::node) history: Bytes,
    /// The first sign that this node has lost rows.
    pub(in crate::node) lost: bool,
}

impl Membership {
    pub(super) fn choose(&mut self, mut from: Vec<NodeId>, count: usize) -> Vec<NodeId> {
        let mut chosen = Vec::with_capacity(count.min(from.len()));
        while chosen.len() < count && !from.is_empty() {
            let at = self.seed.below(from.len() as u64);
            chosen.push(from.swap_remove(usize::try_from(at).unwrap_or(0)));
        }
        chosen.sort_unstable();
        chosen
    }

    /// Sends a new history to all peers that do not have it: at once if some lack a layout, otherwise soon.
    pub(in crate::node) fn tell_all(&mut self, now: Now, brief: &Brief) {
        let behind = self.up().filter(|(_, peer)| peer.digest != Some(brief.digest));
        let (behind, lacks): (BTreeSet<NodeId>, Vec<bool>) =
            behind.map(|(id, peer)| (id, peer.layouts != brief.layouts)).unzip();
        if lacks.contains(&true) {
            self.urgent_at = self.urgent_at.min(now.mono.after(URGENT_GAP));
        } else if self.urgent.is_empty() {
            self.urgent_at = now.mono.after(CLAIMS_GAP);
        }
        self.urgent = behind;
    }

    /// Sends to some urgent peers, first those that are new or lack a layout. If there are none, the pause until
    /// the next round grows with the cluster, because every node reports its progress. Peers that are told later hear
    /// it from others.
    pub(super) fn tell_urgent(&mut self, now: Now, brief: &Brief, effects: &mut Effects) {
        let lacks = |peer: &Peer| peer.skew.is_none() || peer.layouts != brief.layouts;
        let mut urgent: Vec<NodeId> = self.urgent.iter().copied().collect();
        let first = urgent
            .iter()
            .filter(|id| self.links.is_up(**id) && self.peers.get(id).is_some_and(lacks));
        let first: Vec<NodeId> = first.copied().collect();
        let rounds = if first.is_empty() { self.up().count().div_ceil(URGENT_FANOUT) } else { 1 };
        self.urgent_at = now.mono.after(URGENT_GAP * rounds.max(1) as u32);
        if urgent.len() > URGENT_FANOUT && !first.is_empty() {
            urgent = first;
        }
        for peer in self.choose(urgent, URGENT_FANOUT) {
            self.urgent.remove(&peer);
            self.exchange(peer, now, brief, effects);
        }
    }

    /// Call this after merging a peer's history. If the peer lacks something that was not sent to it yet, it gets that
    /// at once.
    pub(in crate::node) fn answer_back(&mut self, peer: NodeId, brief: &Brief) {
        let Some(entry) = self.peers.get(&peer) else { return };
        let behind = entry.digest != Some(brief.digest) && entry.sent != brief.digest;
        if behind && brief.digest.is_some() {
            self.urgent.insert(peer);
        }
    }

    /// Schedules an exchange with a peer that has news for this node.
    pub(in crate::node) fn ask(&mut self, peer: NodeId) {
        if self.is_up(peer) {
            self.urgent.insert(peer);
        }
    }

    pub(super) fn exchange(&mut self, id: NodeId, now: Now, brief: &Brief, effects: &mut Effects) {
        let Some(link) = self.link_to(id) else { return };
        if self.peers.get(&id).is_none_or(|peer| peer.call.is_some()) {
            // One exchange per peer at a time. Its reply starts the next one, if needed.
            return;
        }
        let (gossip, payload) = self.speak(id, now, brief);
        let (told, progress) = (gossip.missed, gossip.card.progress);
        let message = rpc::encode_request(&Request::Gossip(Box::new(gossip)), payload);
        let call =
            NodeEffect::Call { link, priority: Priority::Control, message, patience: PATIENCE };
        let effect = effects.push(call);
        self.exchanges.insert(effect, Exchange { peer: id, link, sent: now.mono, told, progress });
        self.peers.entry(id).and_modify(|peer| peer.call = Some(effect));
    }

    /// Composes a message to a peer.
    fn speak(&mut self, to: NodeId, now: Now, brief: &Brief) -> (Gossip, Bytes) {
        let mut card = self.describe_self(now);
        if !self.links.is_direct(to) {
            card.network.local_addresses.clone_from(&self.local_addresses);
        }
        let introduced = self.peers.get(&to).is_some_and(|peer| peer.introduced);
        let worth = self.peers.iter().filter(|(id, peer)| {
            **id != to
                && !peer.addresses.is_empty()
                && peer.foreign.is_none()
                && (brief.members.contains(id) || self.is_up(**id))
        });
        let worth: Vec<NodeId> = worth.map(|(id, _)| *id).collect();
        let named = if introduced { self.choose(worth, NAMED) } else { worth };
        let known = |id: NodeId| {
            let peer = self.peers.get(&id)?;
            let addresses = peer.addresses.iter().take(NAMED_ADDRESSES).cloned().collect();
            Some(Known { id, addresses, progress: peer.progress })
        };
        // Not the recorded level: the peer may have gone back to the release before.
        let protocol = self.links.of(to).map(|(_, link)| link.protocol).min();
        let level = protocol.and_then(Level::of_protocol).unwrap_or_default();
        if level < (Item::Field { of: "NodeInfo", name: "n" }).level() {
            (card.notices, card.network) = (Notices::default(), Network::default());
        }
        let gossip = Gossip {
            card,
            clock: now.wall,
            cluster: brief.cluster,
            peers: named.into_iter().filter_map(known).collect(),
            missed: self.peers.get(&to).is_some_and(|peer| peer.missed),
            layout: brief.digest,
            layouts: brief.layouts,
            yours: self.peers.get(&to).map_or(0, |peer| peer.progress),
        };
        let Some(peer) = self.peers.get_mut(&to) else { return (gossip, Bytes::new()) };
        peer.introduced = true;
        // Before the peer has sent its hash, send no history: usually, it has the same one.
        if brief.digest.is_some() && peer.digest.is_some_and(|theirs| theirs != brief.digest) {
            peer.sent = brief.digest;
            let same = brief.layouts.is_some() && peer.layouts == brief.layouts;
            return (gossip, if same { brief.news.clone() } else { brief.bytes.clone() });
        }
        (gossip, Bytes::new())
    }

    /// Handles gossip that came through `link`. Returns its news; `None` if the peer belongs to another cluster, or is
    /// refused.
    pub(in crate::node) fn hear(
        &mut self,
        now: Now,
        link: LinkId,
        gossip: Gossip,
        history: Bytes,
        brief: &Brief,
        effects: &mut Effects,
    ) -> Option<Heard> {
        let Link { peer, protocol, outbound, address: from, relay, .. } =
            self.links.get(link)?.clone();
        if let (Some(ours), Some(theirs)) = (brief.cluster, gossip.cluster)
            && ours != theirs
        {
            self.shun(peer, ours, theirs, now);
            return None;
        }
        for dead in self.links.booted(link, gossip.card.boot) {
            effects.push(NodeEffect::Close { link: dead });
        }
        let guess = gossip.card.port.filter(|_| !outbound && relay.is_none()).and_then(|port| {
            let (host, _) = from.rsplit_once(':')?;
            Some(format!("{host}:{port}"))
        });
        let local = gossip.card.network.local_addresses.iter().cloned();
        let told = gossip.card.address.clone().into_iter().chain(guess).chain(local).collect();
        self.learn(&Known { id: peer, addresses: told, progress: gossip.card.progress }, now);
        let level = Level::of_protocol(protocol).unwrap_or(gossip.card.level_of_protocol_1());
        let (boot, is_recovering) = (gossip.card.boot, gossip.card.recovering);
        let is_comparing = gossip.card.network.is_comparing;
        let before = self.peers.get_mut(&peer)?.card.replace(gossip.card);
        // Syncs have skipped it while it was recovering, or during a restart that no connection has shown.
        self.behind |=
            before.is_some_and(|card| card.boot != boot || card.recovering && !is_recovering);
        self.record_level(peer, level);
        if !self.is_up(peer) {
            self.refuse_peer(peer, now, effects);
            return None;
        }
        for known in &gossip.peers {
            self.learn(known, now);
        }
        let entry = self.peers.get_mut(&peer)?;
        self.behind |= gossip.missed;
        if !is_comparing && !entry.missed {
            entry.missed_bytes = 0;
        }
        // Only the end that asks can compare the clocks.
        let theirs = PeerClock::new(gossip.clock, now.mono);
        if entry.clock.is_none_or(|known| known.distance_to(theirs) >= CLOCK_JUMP) {
            entry.told_at = None;
        }
        (entry.foreign, entry.digest) = (None, Some(gossip.layout));
        entry.layouts = gossip.layouts;
        let lost = self.progress.hear(gossip.yours);
        Some(Heard { peer, history, lost })
    }

    fn shun(&mut self, peer: NodeId, ours: ClusterId, theirs: ClusterId, now: Now) {
        let entry = self.peers.entry(peer).or_default();
        if entry.foreign.replace(theirs).is_none() {
            log::error!(
                "node {peer} belongs to another cluster ({theirs}, not {ours}), and clusters cannot be merged. To move it to this cluster, stop it and empty its metadata and data directories. Otherwise, remove its address from the configuration"
            );
        }
        entry.backoff.at = now.mono.after(SHUN);
        for place in self.bootstrap.iter_mut().filter(|place| place.met == Some(peer)) {
            place.backoff.at = now.mono.after(SHUN);
        }
    }

    /// Handles the end of an exchange. Returns the news in the peer's answer.
    pub(in crate::node) fn answered(
        &mut self,
        now: Now,
        effect: EffectId,
        answer: Result<Message, PeerError>,
        brief: &Brief,
        effects: &mut Effects,
    ) -> Option<Heard> {
        let Exchange { peer, link, sent, told, progress } = self.exchanges.remove(&effect)?;
        let entry = self.peers.get_mut(&peer)?;
        if entry.call == Some(effect) {
            entry.call = None;
        }
        let answered =
            answer.and_then(|message| Ok((rpc::decode_reply(&message)?, message.payload)));
        let (gossip, history) = match answered {
            Ok((Reply::Gossip(gossip), history)) => (*gossip, history),
            Ok((other, _)) => {
                log::warn!("unexpected answer of node {peer} to gossip: {other:?}");
                return None;
            }
            Err(error) => {
                log::debug!("no answer of node {peer} to gossip: {error}");
                // The message may not have arrived.
                (entry.sent, entry.introduced, entry.told_at) = (None, false, None);
                return None;
            }
        };
        entry.missed &= !told;
        entry.told_at = Some(sent);
        if progress != self.card.progress {
            // Peers must learn the counter of a start at once, and this exchange has delayed that.
            self.ask(peer);
        }
        self.links.answered(link, sent);
        // Half of the round trip is a guess, but good enough to detect wrong clocks.
        let theirs = gossip.clock.after(now.mono.since(sent) / 2);
        self.compare_clocks(peer, theirs, now);
        let heard = self.hear(now, link, gossip, history, brief, effects);
        if heard.is_none() && self.peers.get(&peer).is_some_and(|peer| peer.foreign.is_some()) {
            // The peer learns from this node's message what this node learns from the answer.
            self.close(link, now, effects);
        }
        heard
    }

    fn compare_clocks(&mut self, peer: NodeId, theirs: Timestamp, now: Now) {
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        let signed = |time: Timestamp| i64::try_from(time.0).unwrap_or(i64::MAX);
        let skew = signed(theirs).saturating_sub(signed(now.wall));
        entry.clock = Some(PeerClock::new(theirs, now.mono));
        let before = entry.skew.replace(skew);
        if skew.abs() > SKEW_MAX && before.is_none_or(|before| before.abs() <= SKEW_MAX) {
            let seconds = skew.abs() / 1000;
            let which = if skew > 0 { "ahead of" } else { "behind" };
            log::warn!(
                "the clock of node {peer} is {seconds} s {which} the clock of this node; run NTP on both. For concurrent writes to an object, the node whose clock is ahead wins"
            );
        }
    }

    pub(in crate::node) fn reply(&mut self, to: NodeId, now: Now, brief: &Brief) -> Message {
        let (gossip, payload) = self.speak(to, now, brief);
        rpc::encode_reply(&Reply::Gossip(Box::new(gossip)), payload)
    }
}
