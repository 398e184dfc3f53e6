//! Gossip: sends this node's state to peers, and handles theirs.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use mews_base::{
    id::{ClusterId, NodeId},
    level::Level,
    span::format_seconds,
    time::{Now, Timestamp},
};
use mews_wire::Message;

use super::{
    DeferredGossip, GOSSIP_ADDRESSES_MAX, GossipExchange, LineageSummary, Membership,
    TRACKER_GOSSIP_DELAY, URGENT_FANOUT, URGENT_INTERVAL, duplicates::MACHINES_MAX,
    news::CLOCK_JUMP_MIN,
};
use crate::{
    effect::{EffectId, PeerError},
    node::{
        LinkId, NodeEffect,
        effects::Effects,
        gossip::{Gossip, Known},
        links::Link,
        peers::PeerState,
    },
    rpc::{self, Reply, Request},
    view::PeerClock,
};

/// The timeout of an exchange.
pub(super) const GOSSIP_TIMEOUT: Duration = Duration::from_secs(10);

/// A greater clock difference causes a warning. Signatures of requests tolerate 15 minutes, but the
/// last writer wins by its clock.
const CLOCK_SKEW_MAX_MILLIS: i64 = 3_000;

/// The number of peers listed in a message. The first one on a connection lists all.
const GOSSIP_PEERS_MAX: usize = 16;

/// How long to avoid a node of another cluster.
const FOREIGN_PEER_BACKOFF: Duration = Duration::from_mins(5);

/// The result of a gossip message.
pub(in crate::node) struct ReceivedGossip {
    pub(in crate::node) peer: NodeId,
    /// The peer's lineage, if included.
    pub(in crate::node) lineage: Bytes,
    /// The first sign that this node has lost rows.
    pub(in crate::node) has_lost_rows: bool,
}

impl Membership {
    pub(super) fn sample_peers(&mut self, mut from: Vec<NodeId>, count: usize) -> Vec<NodeId> {
        let mut chosen = Vec::with_capacity(count.min(from.len()));
        while chosen.len() < count && !from.is_empty() {
            let at = self.seed.below(from.len() as u64);
            chosen.push(from.swap_remove(usize::try_from(at).unwrap_or(0)));
        }
        chosen.sort_unstable();
        chosen
    }

    /// Sends a new lineage to all peers that do not have it: at once if some lack a layout,
    /// otherwise soon.
    pub(in crate::node) fn broadcast_lineage(&mut self, now: Now, summary: &LineageSummary) {
        let behind = self.gossip_peers().filter(|(_, peer)| peer.digest != Some(summary.digest));
        let (behind, lacks): (BTreeSet<NodeId>, Vec<bool>) =
            behind.map(|(id, peer)| (id, peer.layouts_hash != summary.layouts_hash)).unzip();
        if lacks.contains(&true) {
            self.urgent_at = self.urgent_at.min(now.mono.after(URGENT_INTERVAL));
        } else if self.urgent_peers.is_empty() {
            self.urgent_at = now.mono.after(TRACKER_GOSSIP_DELAY);
        }
        self.urgent_peers = behind;
    }

    /// Sends to some urgent peers, first those that are new or lack a layout. If there are none,
    /// the pause until the next round grows with the cluster, because every node reports its
    /// progress. Peers that are told later hear it from others.
    pub(super) fn send_urgent_gossip(
        &mut self,
        now: Now,
        summary: &LineageSummary,
        effects: &mut Effects,
    ) {
        let lacks = |peer: &PeerState| {
            peer.clock_skew.is_none() || peer.layouts_hash != summary.layouts_hash
        };
        let mut urgent: Vec<NodeId> = self.urgent_peers.iter().copied().collect();
        let first = urgent
            .iter()
            .filter(|id| self.links.is_up(**id) && self.peers.get(id).is_some_and(lacks));
        let first: Vec<NodeId> = first.copied().collect();
        let rounds =
            if first.is_empty() { self.up_peers().count().div_ceil(URGENT_FANOUT) } else { 1 };
        self.urgent_at = now.mono.after(URGENT_INTERVAL * rounds.max(1) as u32);
        if urgent.len() > URGENT_FANOUT && !first.is_empty() {
            urgent = first;
        }
        for peer in self.sample_peers(urgent, URGENT_FANOUT) {
            self.urgent_peers.remove(&peer);
            self.send_gossip_to(peer, now, summary, effects);
        }
    }

    /// Call this after merging a peer's lineage. If the peer lacks something that was not sent to
    /// it yet, it gets that at once.
    pub(in crate::node) fn push_lineage_if_behind(
        &mut self,
        peer: NodeId,
        summary: &LineageSummary,
    ) {
        let Some(entry) = self.peers.get(&peer) else { return };
        let behind = entry.digest != Some(summary.digest) && entry.sent_digest != summary.digest;
        if behind && summary.digest.is_some() {
            self.urgent_peers.insert(peer);
        }
    }

    /// Schedules an exchange with a peer that has news for this node.
    pub(in crate::node) fn schedule_gossip(&mut self, peer: NodeId) {
        if self.is_up(peer) {
            self.urgent_peers.insert(peer);
        }
    }

    pub(super) fn send_gossip_to(
        &mut self,
        id: NodeId,
        now: Now,
        summary: &LineageSummary,
        effects: &mut Effects,
    ) {
        let Some(link) = self.link_to(id) else { return };
        if self.peers.get(&id).is_none_or(|peer| peer.pending_gossip.is_some()) {
            // One exchange per peer at a time. Its reply starts the next one, if needed.
            return;
        }
        self.send_gossip_through(link, now, summary, effects);
    }

    pub(super) fn send_gossip_through(
        &mut self,
        link: LinkId,
        now: Now,
        summary: &LineageSummary,
        effects: &mut Effects,
    ) {
        let Some(id) = self.peer_of(link) else { return };
        let (gossip, payload) = self.build_gossip(id, now, summary);
        let reported_missed = gossip.missed_write;
        let progress = gossip.info.progress;
        let message = rpc::encode_request(&Request::Gossip(Box::new(gossip)), payload);
        let effect = effects.call(link, message, GOSSIP_TIMEOUT);
        let exchange =
            GossipExchange { peer: id, link, sent_at: now.mono, reported_missed, progress };
        self.exchanges.insert(effect, exchange);
        self.peers.entry(id).and_modify(|peer| peer.pending_gossip = Some(effect));
    }

    /// The other nodes that a message to a peer names.
    fn choose_listed_peers(
        &mut self,
        to: NodeId,
        is_introduced: bool,
        summary: &LineageSummary,
    ) -> Vec<NodeId> {
        let candidates = self.peers.iter().filter(|(id, peer)| {
            **id != to
                && !peer.addresses.is_empty()
                && peer.foreign_cluster.is_none()
                && (summary.members.contains(id) || self.is_up(**id) || self.is_suspect(**id))
        });
        let candidates: Vec<NodeId> = candidates.map(|(id, _)| *id).collect();
        if is_introduced { self.sample_peers(candidates, GOSSIP_PEERS_MAX) } else { candidates }
    }

    /// Composes a message to a peer.
    fn build_gossip(&mut self, to: NodeId, now: Now, summary: &LineageSummary) -> (Gossip, Bytes) {
        let mut info = self.describe_self(now);
        if !self.links.is_direct(to) {
            info.network.local_addresses.clone_from(&self.local_addresses);
        }
        let introduced = self.peers.get(&to).is_some_and(|peer| peer.has_peer_list);
        let is_brief = self.has_current_lists(to, now);
        let named = if is_brief {
            info.network.lines.clear();
            Vec::new()
        } else {
            self.choose_listed_peers(to, introduced, summary)
        };
        let peer = self.peers.get(&to);
        if introduced && peer.is_some_and(|peer| !peer.lacks_options) {
            info.options.0.clear();
        }
        let theirs = peer.and_then(|peer| peer.info.as_ref());
        let lacks_options = theirs.is_some_and(|info| info.lacks_options());
        let known = |id: NodeId| {
            let peer = self.peers.get(&id)?;
            let addresses = peer.addresses.iter().take(GOSSIP_ADDRESSES_MAX).cloned().collect();
            // A node that is up tells its name itself.
            let hostname = peer.hostname.as_ref().filter(|_| !peer.is_admitted).cloned();
            Some(Known { id, addresses, progress: peer.progress, hostname, ..Known::default() })
        };
        let gossip = Gossip {
            keyring_digest: self.keyring.digest,
            keyring: self.find_keyring_for(to),
            process: Some(self.process),
            duplicates: self.list_duplicates(to),
            lacks_options,
            is_brief,
            info,
            clock: now.wall,
            cluster: summary.cluster,
            peers: named.into_iter().filter_map(known).collect(),
            missed_write: self.peers.get(&to).is_some_and(|peer| peer.missed_write),
            lineage_digest: summary.digest,
            layouts_hash: summary.layouts_hash,
            receiver_progress: self.peers.get(&to).map_or(0, |peer| peer.progress),
        };
        let Some(peer) = self.peers.get_mut(&to) else { return (gossip, Bytes::new()) };
        peer.has_peer_list = true;
        if !is_brief {
            peer.lists_sent_at = now.mono;
        }
        // Before the peer has sent its hash, send no lineage: usually, it has the same one.
        if summary.digest.is_some() && peer.digest.is_some_and(|theirs| theirs != summary.digest) {
            peer.sent_digest = summary.digest;
            let same = summary.layouts_hash.is_some() && peer.layouts_hash == summary.layouts_hash;
            return (gossip, if same { summary.delta.clone() } else { summary.bytes.clone() });
        }
        (gossip, Bytes::new())
    }

    /// Handles gossip that came through `link`. Returns its news; `None` if the peer belongs to
    /// another cluster, is refused, or has to wait for the hearing.
    pub(in crate::node) fn handle_gossip(
        &mut self,
        now: Now,
        link: LinkId,
        gossip: Gossip,
        lineage: Bytes,
        summary: &LineageSummary,
        effects: &mut Effects,
    ) -> Option<ReceivedGossip> {
        let Link { peer, protocol, outbound, address: from, relay, .. } =
            self.links.get(link)?.clone();
        if let (Some(ours), Some(theirs)) = (summary.cluster, gossip.cluster)
            && ours != theirs
        {
            self.reject_foreign_peer(peer, ours, theirs, now);
            return None;
        }
        if self.obeys_nobody() {
            self.defer_gossip(peer, DeferredGossip { link, gossip, lineage });
            return None;
        }
        if !self.receive_keyring(now, peer, &gossip, effects) {
            return None;
        }
        self.record_process(link, &gossip, now);
        if self.refuse_if_duplicate(peer, now) {
            return None;
        }
        for dead in self.links.record_boot(link, gossip.info.boot) {
            effects.push(NodeEffect::Close { link: dead });
            self.path_probes.retain(|_, probed| *probed != dead);
            self.track_relay(peer);
        }
        self.peers.get_mut(&peer)?.set_configured_address(gossip.info.address.as_deref());
        let guess = gossip.info.port.filter(|_| !outbound && relay.is_none()).and_then(|port| {
            let (host, _) = from.rsplit_once(':')?;
            Some(format!("{host}:{port}"))
        });
        let local = gossip.info.network.local_addresses.iter().cloned();
        let advertised =
            gossip.info.address.clone().into_iter().chain(guess).chain(local).collect();
        let progress = gossip.info.progress;
        self.merge_peer(
            &Known { id: peer, addresses: advertised, progress, ..Known::default() },
            now,
        );
        let hostname = Some(gossip.info.hostname.clone());
        if std::mem::replace(&mut self.peers.get_mut(&peer)?.hostname, hostname.clone()) != hostname
        {
            self.save_by(now.mono);
        }
        let level = Level::of_protocol(protocol);
        let boot = gossip.info.boot;
        let is_recovering = gossip.info.recovering;
        let is_comparing = gossip.info.network.is_comparing;
        let missing = gossip.info.missing;
        let entry = self.peers.get_mut(&peer)?;
        entry.lacks_options = gossip.lacks_options;
        let mut info = gossip.info;
        let known = entry.info.as_ref().filter(|old| old.options_digest == info.options_digest);
        if let Some(old) = known.filter(|_| info.lacks_options()) {
            info.options.clone_from(&old.options);
        }
        if let Some(old) = entry.info.as_ref().filter(|_| gossip.is_brief) {
            info.network.lines.clone_from(&old.network.lines);
        }
        let before = entry.info.replace(info);
        let counts = before.as_ref().and_then(|info| info.missing).zip(missing);
        let has_fetched = counts.is_some_and(|(earlier, later)| later.bytes < earlier.bytes);
        // Syncs have skipped it while it was recovering, or during a restart that no connection has
        // shown.
        self.needs_sync |=
            before.is_some_and(|info| info.boot != boot || info.recovering && !is_recovering);
        self.record_level(peer, level, now);
        if !self.required_level.is_met_by(level) {
            self.refuse_peer(peer, now, effects);
            return None;
        }
        for known in &gossip.peers {
            self.merge_peer(known, now);
        }
        if gossip.missed_write {
            self.record_own_missed_write();
        }
        let entry = self.peers.get_mut(&peer)?;
        // Only on a new connection: a saturated line misses writes of objects all the time.
        if gossip.missed_write && (entry.digest.is_none() || entry.gossiped_at.is_none()) {
            self.full_copy_sync.distrust_rows();
        }
        // On a line that drops, the peer never stops comparing. Once it fetches, its own count has
        // what it still lacks.
        if (!is_comparing || has_fetched) && !entry.missed_write {
            entry.missed_bytes = 0;
        }
        // Only the end that asks can compare the clocks.
        let theirs = PeerClock::new(gossip.clock, now.mono);
        if entry.clock.is_none_or(|known| known.distance_to(theirs) >= CLOCK_JUMP_MIN) {
            entry.gossiped_at = None;
        }
        entry.foreign_cluster = None;
        entry.digest = Some(gossip.lineage_digest);
        entry.layouts_hash = gossip.layouts_hash;
        entry.own_duplicates = gossip.duplicates.into_iter().take(MACHINES_MAX).collect();
        let has_lost_rows = self.progress.handle_peer_report(gossip.receiver_progress);
        Some(ReceivedGossip { peer, lineage, has_lost_rows })
    }

    fn reject_foreign_peer(&mut self, peer: NodeId, ours: ClusterId, theirs: ClusterId, now: Now) {
        let entry = self.peers.entry(peer).or_default();
        if entry.foreign_cluster.replace(theirs).is_none() {
            log::error!(
                "node {peer} belongs to another cluster ({theirs}, not {ours}), and clusters \
                 cannot be merged. To move it to this cluster, stop it and empty its metadata and \
                 data directories. Otherwise, remove its address from the configuration"
            );
        }
        entry.backoff.retry_at = now.mono.after(FOREIGN_PEER_BACKOFF);
        for bootstrap in
            self.bootstrap.iter_mut().filter(|bootstrap| bootstrap.last_peer == Some(peer))
        {
            bootstrap.backoff.retry_at = now.mono.after(FOREIGN_PEER_BACKOFF);
        }
    }

    /// Handles the end of an exchange. Returns the news in the peer's answer.
    pub(in crate::node) fn handle_gossip_reply(
        &mut self,
        now: Now,
        effect: EffectId,
        answer: Result<Message, PeerError>,
        summary: &LineageSummary,
        effects: &mut Effects,
    ) -> Option<ReceivedGossip> {
        let GossipExchange { peer, link, sent_at, reported_missed, progress } =
            self.exchanges.remove(&effect)?;
        let entry = self.peers.get_mut(&peer)?;
        if entry.pending_gossip == Some(effect) {
            entry.pending_gossip = None;
        }
        let decoded =
            answer.and_then(|message| Ok((rpc::decode_reply(&message)?, message.payload)));
        let (gossip, lineage) = match decoded {
            Ok((Reply::Gossip(gossip), lineage)) => (*gossip, lineage),
            Ok((other, _)) => {
                log::warn!("unexpected answer of node {peer} to gossip: {other:?}");
                return None;
            }
            Err(error) => {
                log::debug!("no answer of node {peer} to gossip: {error}");
                // The message may not have arrived.
                entry.sent_digest = None;
                entry.has_peer_list = false;
                entry.gossiped_at = None;
                return None;
            }
        };
        entry.missed_write &= !reported_missed;
        entry.gossiped_at = Some(sent_at);
        if progress != self.info.progress {
            // Peers must learn the counter of a start at once, and this exchange has delayed that.
            self.schedule_gossip(peer);
        }
        self.links.record_reply(link, sent_at);
        // Half of the round trip is a guess, but good enough to detect wrong clocks.
        let theirs = gossip.clock.after(now.mono.since(sent_at) / 2);
        self.compare_clocks(peer, theirs, now);
        let received = self.handle_gossip(now, link, gossip, lineage, summary, effects);
        if received.is_none()
            && self.peers.get(&peer).is_some_and(|peer| peer.foreign_cluster.is_some())
        {
            // The peer learns from this node's message what this node learns from the answer.
            self.close_link(link, now, effects);
        }
        received
    }

    fn compare_clocks(&mut self, peer: NodeId, theirs: Timestamp, now: Now) {
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        let signed = |time: Timestamp| i64::try_from(time.0).unwrap_or(i64::MAX);
        let skew = signed(theirs).saturating_sub(signed(now.wall));
        entry.clock = Some(PeerClock::new(theirs, now.mono));
        let before = entry.clock_skew.replace(skew);
        if skew.abs() > CLOCK_SKEW_MAX_MILLIS
            && before.is_none_or(|before| before.abs() <= CLOCK_SKEW_MAX_MILLIS)
        {
            let span = format_seconds(skew.unsigned_abs() / 1000);
            let which = if skew > 0 { "ahead of" } else { "behind" };
            // Both nodes notice the difference, and one warning is enough.
            let level = if self.me < peer { log::Level::Warn } else { log::Level::Info };
            log::log!(
                level,
                "the clock of node {peer} is {span} {which} the clock of this node; run NTP on \
                 both. For concurrent writes to an object, the node whose clock is ahead wins"
            );
        }
    }

    pub(in crate::node) fn build_gossip_reply(
        &mut self,
        to: NodeId,
        now: Now,
        summary: &LineageSummary,
    ) -> Message {
        let (gossip, payload) = self.build_gossip(to, now, summary);
        rpc::encode_reply(&Reply::Gossip(Box::new(gossip)), payload)
    }
}
