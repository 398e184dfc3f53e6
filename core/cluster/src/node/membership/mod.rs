//! Membership: connections to all other nodes, their addresses, and gossip.
//!
//! Every node keeps a connection to every other one (a full mesh). It starts with one address,
//! where it learns of the other nodes. A node whose address has changed dials the others itself,
//! and they tell the rest. Every second, a node exchanges its state with a few others that lack
//! some of it; after a layout change, it does so at once.

mod address_memory;
mod admission;
mod ban_mark;
mod bootstrap;
pub mod commands;
mod dial;
mod duplicates;
mod exchange;
pub mod gossip;
mod hearing;
mod keyring;
mod lines;
pub(super) mod links;
pub(super) mod missed_writes;
mod news;
pub(super) mod peers;
mod peers_file;
mod probe;
mod progress;
mod relay;
mod relay_choice;
pub(super) mod revocations;
mod sides;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;

pub(super) use admission::LevelRequirement;
pub(super) use ban_mark::MarkState;
use bootstrap::Bootstrap;
use dial::{DIAL_TIMEOUT, DialAttempt, DialTarget};
pub(super) use exchange::ReceivedGossip;
pub(super) use hearing::DeferredGossip;
use hearing::Hearing;
pub(super) use keyring::KeyringState;
use news::Announcement;
pub use probe::SMALL_SEGMENT;
pub(super) use probe::{PathMtu, answer_probe};
use progress::ProgressCounter;
use relay::Relays;
pub use relay::{Meeting, RelayLeg, Ticket};
use relay_choice::RelaySurvey;
use revocations::FullCopySync;
pub(super) use sides::{PeerSide, Separation};

use super::{
    Contact, NodeEffect,
    effects::Effects,
    gossip::{Known, LineageDigest, NodeInfo},
    links::{Link, LinkId, Links},
    peers::{DialBackoff, PeerState, canonicalize_address},
};
use crate::{address::parse_ip, effect::EffectId};
use mews_base::{
    id::{ClusterId, Hash, NodeId},
    level::Level,
    seed::Seed,
    time::{Instant, Now},
};
use mews_wire::WireError;

/// The maximum number of nodes to remember. Clusters have a hundred at most; the limit bounds the
/// memory that a faulty peer can use.
pub(super) const PEERS_MAX: usize = 512;

/// The maximum length of a host name to remember (RFC 1035 §2.3.4).
const HOSTNAME_LEN_MAX: usize = 253;

/// The minimum time between log lines about refused connections.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_mins(1);

/// The interval between rounds of gossip.
const GOSSIP_INTERVAL: Duration = Duration::from_secs(1);

/// The number of peers asked per round.
const GOSSIP_FANOUT: usize = 3;

/// The number of peers per round of urgent gossip, after a change.
const URGENT_FANOUT: usize = 8;

/// The interval between urgent rounds. Peers forward the change, so it reaches a hundred nodes
/// within three rounds.
const URGENT_INTERVAL: Duration = Duration::from_millis(50);

/// The same for changes without a new layout, which only report the progress of nodes. Many of them
/// happen at once, so they are collected for a moment. Late nodes take the steps of a layout at
/// most a second later.
const TRACKER_GOSSIP_DELAY: Duration = Duration::from_millis(200);

/// The number of addresses sent for each peer.
pub(super) const GOSSIP_ADDRESSES_MAX: usize = 4;

/// The minimum age of two connections before a superfluous one is closed: all requests through it
/// have been answered by then.
const REDUNDANT_LINK_AGE: Duration = Duration::from_mins(1);

/// A node without a role is forgotten after it has been disconnected for this long.
const FORGET_PEER_AFTER: Duration = Duration::from_hours(1);

/// How long a node of another cluster may stay connected, so that it learns of the mistake.
const FOREIGN_LINK_AGE: Duration = Duration::from_secs(5);

/// The error of a connection attempt that has reached this node itself.
const OWN_ADDRESS_ERROR: &str = "this is the address of this node itself";

/// The lineage, prepared for gossip.
#[derive(Clone, Debug, Default)]
pub(super) struct LineageSummary {
    pub(super) cluster: Option<ClusterId>,
    pub(super) digest: Option<LineageDigest>,
    /// The encoded lineage.
    pub(super) bytes: Bytes,
    /// The hash of the layouts in it, and the encoded lineage without them.
    pub(super) layouts_hash: Option<Hash>,
    pub(super) delta: Bytes,
    /// All nodes with a role.
    pub(super) members: BTreeSet<NodeId>,
    /// The members without storage.
    pub(super) gateways: BTreeSet<NodeId>,
}

struct GossipExchange {
    peer: NodeId,
    link: LinkId,
    sent_at: Instant,
    /// The peer has been told that it has missed a write.
    reported_missed: bool,
    /// This node's progress counter in the message.
    progress: u64,
}

/// See the [module](self).
pub(super) struct Membership {
    me: NodeId,
    pub(super) started_at: Instant,
    pub(super) info: NodeInfo,
    /// The `HOST:PORT` at which this node listens: for people on this machine, if no other address
    /// is known.
    pub(super) listen_address: Option<String>,
    /// Its addresses in its own network, the latest first.
    pub(super) local_addresses: Vec<String>,
    pub(super) links: Links,
    relays: Relays,
    survey: RelaySurvey,
    /// The first probe of each open connection, until its answer.
    path_probes: BTreeMap<EffectId, LinkId>,
    pub(super) keyring: KeyringState,
    hearing: Option<Hearing>,
    announcement: Announcement,
    /// The last change of the addresses, names, counters or connections of peers.
    peers_changed_at: Instant,
    pub(super) peers: BTreeMap<NodeId, PeerState>,
    /// Peers below this level are refused.
    required_level: LevelRequirement,
    /// The layouts have a recovery. So a peer may be on another side of a fork, and is admitted
    /// only after its gossip.
    pub(super) has_recovery: bool,
    /// Lost nodes that may be the other side of a fork. Their addresses are kept and passed on, so
    /// that the sides meet.
    pub(super) suspects: BTreeSet<NodeId>,
    /// See [`Gossip::process`](super::gossip::Gossip::process).
    process: u64,
    bootstrap: Vec<Bootstrap>,
    attempts: BTreeMap<LinkId, DialAttempt>,
    exchanges: BTreeMap<EffectId, GossipExchange>,
    next_round_at: Instant,
    /// The peers that get urgent gossip, and the time of its next round.
    urgent_peers: BTreeSet<NodeId>,
    urgent_at: Instant,
    save_at: Option<Instant>,
    pub(super) progress: ProgressCounter,
    /// This node may lack rows that others have: it was disconnected from one of them, or a peer
    /// says so.
    pub(super) needs_sync: bool,
    pub(super) missed_writes: missed_writes::MissedWrites,
    pub(super) full_copy_sync: FullCopySync,
    /// When the next refused connection may be logged.
    next_warning_at: Instant,
    seed: Seed,
}

impl Membership {
    pub(super) fn new(
        me: NodeId,
        info: NodeInfo,
        contacts: Vec<Contact>,
        saved: Option<&[u8]>,
        seed: Seed,
        now: Now,
    ) -> Self {
        let mut this = Self {
            me,
            started_at: now.mono,
            info,
            listen_address: None,
            local_addresses: Vec::new(),
            links: Links::default(),
            relays: Relays::default(),
            survey: RelaySurvey::default(),
            path_probes: BTreeMap::new(),
            keyring: KeyringState::default(),
            hearing: None,
            announcement: Announcement::default(),
            peers_changed_at: now.mono,
            peers: BTreeMap::new(),
            required_level: LevelRequirement::OfCluster(Level::OLDEST_PEER),
            has_recovery: false,
            suspects: BTreeSet::new(),
            process: seed.clone().child().below(u64::MAX),
            bootstrap: Vec::new(),
            attempts: BTreeMap::new(),
            exchanges: BTreeMap::new(),
            next_round_at: now.mono,
            urgent_peers: BTreeSet::new(),
            urgent_at: now.mono,
            save_at: None,
            progress: ProgressCounter::default(),
            needs_sync: false,
            missed_writes: Default::default(),
            full_copy_sync: FullCopySync::default(),
            next_warning_at: now.mono,
            seed,
        };
        // Peers send the same addresses, so a damaged file must not prevent a start. The next save
        // replaces it.
        match saved.map_or(Ok(Vec::new()), peers_file::decode_peers) {
            Ok(known) => {
                let own = known.iter().find(|known| known.id == me);
                this.progress.restore_count(own.map_or(0, |own| own.progress));
                for known in &known {
                    this.merge_peer(known, now);
                    if let Some(peer) = this.peers.get_mut(&known.id) {
                        peer.absent_since = known.absent_since;
                        peer.restore_memory(known.memory.clone());
                    }
                }
                let forked = known.iter().filter(|known| known.is_forked);
                this.record_forked(&forked.map(|known| known.id).collect(), now);
            }
            Err(reason) => log::warn!(
                "cannot read the peer list: {reason}. Starting with bootstrap_peers only"
            ),
        }
        for contact in contacts {
            this.add_contact(contact, now);
        }
        this.save_at = None;
        this
    }

    /// Forgets a peer. If it is still running, it reconnects by itself, or is found at a configured
    /// address.
    pub(super) fn forget_peer(&mut self, peer: NodeId, now: Now, effects: &mut Effects) {
        self.close_links_to(peer, now, effects);
        if self.peers.remove(&peer).is_some() {
            self.save_soon(now);
        }
    }

    fn merge_peer(&mut self, known: &Known, now: Now) {
        if known.id == self.me
            || (self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&known.id))
        {
            return;
        }
        let peer = self.peers.entry(known.id).or_insert_with(|| PeerState::new(now));
        let had_no_address = peer.addresses.is_empty();
        let mut has_new_address = false;
        for address in known.addresses.iter().take(GOSSIP_ADDRESSES_MAX) {
            has_new_address |= peer.add_address(address);
        }
        let mut has_news = has_new_address;
        // What a peer has said itself is newer than what others remember.
        if peer.hostname.is_none() {
            peer.hostname = known.hostname.clone().filter(|name| name.len() <= HOSTNAME_LEN_MAX);
            has_news |= peer.hostname.is_some();
        }
        if has_new_address && had_no_address {
            // The first address is the one that has worked last.
            peer.address_index = 0;
            // Behind NAT, this peer may be the only way back into the cluster after a restart.
            self.save_by(now.mono);
        } else if has_news {
            self.save_soon(now);
        }
        self.remember_progress(known.id, known.progress, now);
    }

    /// The admitted peers of this cluster.
    pub(super) fn up_peers(&self) -> impl Iterator<Item = (NodeId, &PeerState)> {
        let up = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.is_admitted && peer.foreign_cluster.is_none());
        up.map(|(id, peer)| (*id, peer))
    }

    /// The peers that get gossip: the admitted ones, and those that may be admitted after it.
    fn gossip_peers(&self) -> impl Iterator<Item = (NodeId, &PeerState)> {
        let connected = self.peers.iter().filter(|(id, peer)| {
            peer.foreign_cluster.is_none() && (peer.is_admitted || self.links.is_up(**id))
        });
        connected.map(|(id, peer)| (*id, peer))
    }

    /// Whether this is the own node or a connected one.
    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.me || self.is_up(node)
    }

    /// Whether a peer is connected and admitted.
    pub(super) fn is_up(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.is_admitted)
    }

    /// Whether a peer is refused, or attempts at all its known addresses have failed.
    pub(super) fn is_unreachable(&self, peer: NodeId) -> bool {
        let failed =
            |peer: &PeerState| peer.backoff.failures as usize >= peer.addresses.len().max(1);
        self.peers.get(&peer).is_some_and(|peer| failed(peer) || peer.is_on_other_side())
            || self.explain_refusal(peer).is_some()
            || self.is_locked_out(peer)
    }

    pub(super) fn link_to(&self, peer: NodeId) -> Option<LinkId> {
        self.links.choose_link(self.me, peer)
    }

    /// The peer of this cluster at the other end of `link`, if that is up.
    pub(super) fn peer_of(&self, link: LinkId) -> Option<NodeId> {
        self.links.get(link).map(|link| link.peer)
    }

    /// Records that a peer lacks rows that others have. It is told once it is connected, and
    /// fetches them.
    pub(super) fn record_missed_write(&mut self, peer: NodeId, bytes: usize) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.missed_write = true;
            peer.missed_bytes = peer.missed_bytes.saturating_add(bytes as u64);
        }
    }

    /// Handles an incoming connection.
    pub(super) fn accept_link(
        &mut self,
        now: Now,
        peer: NodeId,
        protocol: u8,
        address: &str,
        effects: &mut Effects,
    ) -> LinkId {
        let link = self.links.allocate_id();
        if peer != self.me {
            let state = Link::new(peer, protocol, false, canonicalize_address(address), now.mono);
            self.insert_link(link, state, now, effects);
            let caller = parse_ip(address);
            if let Some(entry) = self.peers.get_mut(&peer)
                && std::mem::replace(&mut entry.memory.caller, caller) != caller
            {
                self.save_soon(now);
            }
        }
        link
    }

    fn insert_link(&mut self, id: LinkId, link: Link, now: Now, effects: &mut Effects) {
        if self.is_locked_out(link.peer) {
            effects.push(NodeEffect::Close { link: id });
            return;
        }
        self.close_links_of_other_release(&link, now, effects);
        let Link { peer, protocol, .. } = link;
        let was_up = self.links.is_up(peer);
        if link.relay.is_none() && !self.links.is_direct(peer) {
            self.restart_relay_search();
            self.peers.entry(peer).and_modify(|peer| peer.relay_rate = None);
        }
        log::debug!("connected to {peer} at {}", link.address);
        self.links.insert(id, link);
        self.peers_changed_at = self.peers_changed_at.max(now.mono);
        let entry = self.peers.entry(peer).or_insert_with(|| PeerState::new(now));
        entry.address_index = 0;
        entry.relays_asked = 0;
        entry.gossiped_at = None;
        entry.dial_errors.clear();
        entry.wrong_peer = None;
        let expected =
            self.bootstrap.iter_mut().filter(|bootstrap| bootstrap.expected == Some(peer));
        expected.for_each(|bootstrap| bootstrap.error = None);
        if !was_up {
            // It may have restarted without its state.
            entry.digest = None;
            entry.sent_digest = None;
            entry.has_peer_list = false;
        }
        self.record_level(peer, Level::of_protocol(protocol), now);
        self.urgent_peers.insert(peer);
        self.track_relay(peer);
        self.probe_path(id, effects);
    }

    /// How long this node has been disconnected from `id`, or has known it without ever being
    /// connected.
    pub(super) fn downtime(&self, id: NodeId, now: Now) -> Duration {
        if self.is_up(id) {
            return Duration::ZERO;
        }
        now.mono.since(self.peers.get(&id).map_or(self.started_at, |peer| peer.down_since))
    }

    /// Handles the end of a connection, or a failed attempt.
    pub(super) fn handle_link_down(&mut self, now: Now, link: LinkId, reason: &str) {
        if let Some(attempt) = self.attempts.remove(&link) {
            log::debug!("cannot connect to {}: {reason}", attempt.address);
            self.handle_dial_failure(now, attempt, reason);
        }
        let Some(ended) = self.links.remove(link) else { return };
        self.detect_stall(link, &ended, now);
        let Link { peer, address, since, relay, .. } = ended;
        self.track_relay(peer);
        log::debug!("connection to {peer} at {address} closed: {reason}");
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        let is_up = self.links.is_up(peer);
        if !is_up {
            if std::mem::take(&mut entry.is_admitted) {
                log::info!("node {peer} is down: {reason}");
                entry.last_seen = now.wall;
                entry.down_since = now.mono;
                // It may have ended before its last writes have reached this node.
                self.needs_sync = true;
            }
            entry.rtt = None;
            entry.clock_skew = None;
            entry.clock = None;
            entry.pending_gossip = None;
            entry.keyring_digest = None;
            entry.has_rival_ban = false;
            entry.side = PeerSide::Unknown;
            entry.own_duplicates = Vec::new();
        }
        if !is_up && relay.is_some() {
            // The relay may have ended, and the direct path may have recovered since the last
            // attempt.
            entry.backoff = DialBackoff::default();
            entry.address_index = 0;
        } else if !is_up || (relay.is_none() && !self.links.is_direct(peer)) {
            let lifetime = now.mono.since(since);
            let seed = &mut self.seed;
            entry.backoff.record_disconnect(lifetime, now.mono, seed);
            for bootstrap in
                self.bootstrap.iter_mut().filter(|bootstrap| bootstrap.last_peer == Some(peer))
            {
                bootstrap.backoff.record_disconnect(lifetime, now.mono, seed);
            }
        }
    }

    /// Logs a refused incoming connection. If the secrets differ, only this end knows the reason.
    pub(super) fn log_refused_link(&mut self, now: Now, address: &str, error: &WireError) {
        let by_mistake = matches!(error, WireError::Secret | WireError::Version { .. });
        let line = format_args!("refused a connection from {address}: {error}");
        self.log_refusal(now, by_mistake, line);
    }

    /// Logs a refusal. Refused nodes retry, so warnings are rate-limited, and only for
    /// misconfigurations.
    pub(super) fn log_refusal(
        &mut self,
        now: Now,
        by_mistake: bool,
        line: std::fmt::Arguments<'_>,
    ) {
        if by_mistake && self.next_warning_at <= now.mono {
            log::warn!("{line}");
            self.next_warning_at = now.mono.after(REFUSAL_LOG_INTERVAL);
        } else {
            log::debug!("{line}");
        }
    }

    fn close_link(&mut self, link: LinkId, now: Now, effects: &mut Effects) {
        effects.push(NodeEffect::Close { link });
        self.handle_link_down(now, link, "closed by this node");
    }

    fn close_links_to(&mut self, peer: NodeId, now: Now, effects: &mut Effects) {
        for link in self.links.of_peer(peer).map(|(link, _)| link).collect::<Vec<_>>() {
            self.close_link(link, now, effects);
        }
    }

    pub(super) fn handle_timeout(
        &mut self,
        now: Now,
        summary: &LineageSummary,
        effects: &mut Effects,
    ) {
        let late = |(link, attempt): (&LinkId, &DialAttempt)| {
            (attempt.deadline <= now.mono).then_some(*link)
        };
        let late: Vec<LinkId> = self.attempts.iter().filter_map(late).collect();
        for link in late {
            effects.push(NodeEffect::Close { link });
            self.handle_link_down(now, link, "timed out");
        }
        self.start_due_dials(now, effects);
        self.keyring.save_if_due(now, effects);
        if self.is_round_due(now) {
            self.next_round_at = now.mono.after(GOSSIP_INTERVAL);
            self.prune_links_and_peers(now, summary, effects);
            self.increment_progress(now);
            self.record_absences(now, summary);
            self.classify_lines(now.mono);
            self.publish_moved_peers(now);
            self.search_relays(now, summary, effects);
            self.improve_relays(now, summary, effects);
            self.probe_processes(now, summary, effects);
            let due = self.list_outdated_peers(now, summary);
            for peer in self.sample_peers(due, GOSSIP_FANOUT) {
                self.send_gossip_to(peer, now, summary, effects);
            }
        }
        if !self.urgent_peers.is_empty() && self.urgent_at <= now.mono {
            self.send_urgent_gossip(now, summary, effects);
        }
        if self.save_at.is_some_and(|at| at <= now.mono) {
            self.save_peers(effects);
        }
    }

    /// Whether [`Membership::handle_timeout`] begins a round of gossip now.
    pub(super) fn is_round_due(&self, now: Now) -> bool {
        self.next_round_at <= now.mono
    }

    /// When [`Membership::handle_timeout`] has something to do.
    pub(super) fn next_timeout(&self) -> Instant {
        let attempts = self.attempts.values().map(|attempt| attempt.deadline);
        let urgent = (!self.urgent_peers.is_empty()).then_some(self.urgent_at);
        let timers = attempts.chain(urgent).chain(self.save_at).chain(self.find_next_dial());
        let timers = timers.chain(self.hearing.as_ref().map(|hearing| hearing.deadline));
        timers.fold(self.next_round_at, Instant::min)
    }

    /// Closes unused connections, and forgets nodes that have long been gone.
    fn prune_links_and_peers(&mut self, now: Now, summary: &LineageSummary, effects: &mut Effects) {
        let before = |age| Instant(now.mono.0.saturating_sub(to_nanos(age)));
        let mut close =
            self.links.list_redundant(self.me, before(REDUNDANT_LINK_AGE), DIAL_TIMEOUT);
        // A peer of another cluster closes the connection itself as soon as it knows. If it does
        // not, this node does.
        let foreign = self.peers.iter().filter(|(_, peer)| peer.foreign_cluster.is_some());
        for (link, state) in foreign.flat_map(|(id, _)| self.links.of_peer(*id)) {
            if state.since < before(FOREIGN_LINK_AGE) {
                close.push(link);
            }
        }
        for link in close {
            self.close_link(link, now, effects);
        }
        // By the monotonic clock: a board without a battery starts in 1970, and then jumps to the
        // present.
        let gone = self.peers.iter().filter(|(id, peer)| {
            peer.down_since < before(FORGET_PEER_AFTER)
                && !summary.members.contains(id)
                && !self.is_suspect(**id)
                && !self.links.is_up(**id)
        });
        let gone: Vec<NodeId> = gone.map(|(id, _)| *id).collect();
        for id in gone {
            log::info!("forgetting node {id}, which has no role and was down for an hour");
            self.forget_peer(id, now, effects);
        }
    }
}

fn to_nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
