//! Membership: connections to all other nodes, their addresses, and gossip.
//!
//! Every node keeps a connection to every other one (a full mesh). It starts with one address, where it learns of the
//! other nodes. A node whose address has changed dials the others itself, and they tell the rest. Every second, a node
//! exchanges its state with a few others; after a layout change, it does so at once.

mod admission;
mod file;
mod places;
mod progress;
mod talk;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;

use places::Bootstrap;
use progress::Progress;
pub(super) use talk::Heard;

use super::{
    Contact, NodeEffect,
    effects::Effects,
    gossip::{Digest, Known, NodeInfo},
    links::{Link, LinkId, Links},
    peers::{FAILURES_DOWN, Peer, canonical},
};
use crate::effect::EffectId;
use mews_base::{
    id::{ClusterId, Hash, NodeId},
    level::Level,
    seed::Seed,
    time::{Instant, Now},
};
use mews_wire::WireError;

/// The maximum number of nodes to remember. Clusters have a hundred at most; the limit bounds the memory that a faulty
/// peer can use.
pub(super) const PEERS_MAX: usize = 512;

/// The maximum number of concurrent connection attempts.
const DIALS_MAX: usize = 16;

/// The timeout of an attempt without a report from the host. Longer than TCP and the handshake may take together.
const DIAL_MAX: Duration = Duration::from_secs(30);

/// The minimum time between log lines about refused connections.
const REFUSED: Duration = Duration::from_secs(60);

/// The interval between rounds of gossip.
const TICK: Duration = Duration::from_secs(1);

/// The number of peers asked per round.
const FANOUT: usize = 3;

/// After a change, this many peers are told at a time.
const URGENT_FANOUT: usize = 8;

/// The pause after that. Peers tell others: a hundred nodes know within three such rounds.
const URGENT_GAP: Duration = Duration::from_millis(50);

/// The same for changes without a new layout, which only report the progress of nodes. Many of them happen at once, so
/// they are collected for a moment. Late nodes take the steps of a layout at most a second later.
const CLAIMS_GAP: Duration = Duration::from_millis(200);

/// The number of addresses sent for each peer.
pub(super) const NAMED_ADDRESSES: usize = 4;

/// The minimum age of two connections before a superfluous one is closed: all requests through it have been answered by
/// then.
const SUPERFLUOUS: Duration = Duration::from_secs(60);

/// The longest wait before this node retries an address at which it has met itself. A name may stand for all nodes of a
/// cluster, so another node may answer next time. That happens soon enough, because the first waits are short.
const MYSELF_MAX: Duration = Duration::from_secs(300);

/// A node without a role is forgotten after it has been disconnected for this long.
const FORGET: Duration = Duration::from_secs(3600);

/// How long a node of another cluster may stay connected, so that it learns of the mistake.
const FOREIGN: Duration = Duration::from_secs(5);

/// What is said of an attempt that has reached this very node.
const OWN_ADDRESS: &str = "this is the address of this node itself";

/// The summary of the layouts that peers get.
#[derive(Clone, Debug, Default)]
pub(super) struct Brief {
    pub(super) cluster: Option<ClusterId>,
    pub(super) digest: Option<Digest>,
    /// The encoded history.
    pub(super) bytes: Bytes,
    /// The hash of the layouts in it, and the encoded history without them.
    pub(super) layouts: Option<Hash>,
    pub(super) news: Bytes,
    /// All nodes with a role.
    pub(super) members: BTreeSet<NodeId>,
}

/// The target of a connection attempt.
enum Target {
    Peer(NodeId),
    Bootstrap(usize),
}

struct Attempt {
    target: Target,
    address: String,
    until: Instant,
}

struct Exchange {
    peer: NodeId,
    link: LinkId,
    sent: Instant,
    /// The peer has been told that it has missed a write.
    told: bool,
}

/// See the [module](self).
pub(super) struct Membership {
    me: NodeId,
    pub(super) started: Instant,
    pub(super) card: NodeInfo,
    /// The `HOST:PORT` at which this node listens: for people on this machine, if no other address is known.
    pub(super) listens_at: Option<String>,
    pub(super) links: Links,
    pub(super) peers: BTreeMap<NodeId, Peer>,
    /// Peers below this level are refused.
    required_level: Level,
    bootstrap: Vec<Bootstrap>,
    attempts: BTreeMap<LinkId, Attempt>,
    exchanges: BTreeMap<EffectId, Exchange>,
    tick: Instant,
    /// The peers to tell at once, and when.
    urgent: BTreeSet<NodeId>,
    urgent_at: Instant,
    save_at: Option<Instant>,
    pub(super) progress: Progress,
    /// This node may lack rows that others have: it was disconnected from one of them, or a peer says so.
    pub(super) behind: bool,
    /// When the next refused connection may be logged.
    refused_at: Instant,
    seed: Seed,
}

impl Membership {
    pub(super) fn new(
        me: NodeId,
        card: NodeInfo,
        contacts: Vec<Contact>,
        saved: Option<&[u8]>,
        seed: Seed,
        now: Now,
    ) -> Self {
        let mut this = Self {
            me,
            started: now.mono,
            card,
            listens_at: None,
            links: Links::default(),
            peers: BTreeMap::new(),
            required_level: Level::OLDEST_PEER,
            bootstrap: Vec::new(),
            attempts: BTreeMap::new(),
            exchanges: BTreeMap::new(),
            tick: now.mono,
            urgent: BTreeSet::new(),
            urgent_at: now.mono,
            save_at: None,
            progress: Progress::default(),
            behind: false,
            refused_at: now.mono,
            seed,
        };
        // The file only saves time, because peers send the same. A damaged one must not prevent a start. The next save
        // replaces it.
        match saved.map_or(Ok(Vec::new()), file::decode_peers) {
            Ok(known) => {
                let own = known.iter().find(|known| known.id == me);
                this.progress.saved_before(own.map_or(0, |own| own.progress));
                known.iter().for_each(|known| this.learn(known, now));
            }
            Err(reason) => log::warn!(
                "cannot read the peer list: {reason}. Starting with bootstrap_peers only"
            ),
        }
        for contact in contacts {
            this.contact(contact, now);
        }
        this.save_at = None;
        this
    }

    /// Forgets a peer. If it is still running, it reconnects by itself, or is found at a configured address.
    pub(super) fn forget(&mut self, peer: NodeId, now: Now, effects: &mut Effects) {
        let links: Vec<LinkId> = self.links.of(peer).map(|(link, _)| link).collect();
        for link in links {
            self.close(link, now, effects);
        }
        if self.peers.remove(&peer).is_some() {
            self.save_soon(now);
        }
    }

    fn learn(&mut self, known: &Known, now: Now) {
        if known.id == self.me
            || (self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&known.id))
        {
            return;
        }
        let peer = self.peers.entry(known.id).or_insert_with(|| Peer::new(now));
        let mut news = false;
        for address in known.addresses.iter().take(NAMED_ADDRESSES) {
            news |= peer.learn(address);
        }
        if news {
            self.save_soon(now);
        }
        self.remember_progress(known.id, known.progress, now);
    }

    /// The admitted peers of this cluster.
    pub(super) fn up(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        let up = self.peers.iter().filter(|(_, peer)| peer.is_admitted && peer.foreign.is_none());
        up.map(|(id, peer)| (*id, peer))
    }

    /// Whether a peer is connected and admitted.
    pub(super) fn is_up(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.is_admitted)
    }

    /// Whether a peer is refused, or attempts at all its known addresses have failed.
    pub(super) fn is_away(&self, peer: NodeId) -> bool {
        let failed = |peer: &Peer| peer.backoff.failures as usize >= peer.addresses.len().max(1);
        self.peers.get(&peer).is_some_and(failed) || self.explain_refusal(peer).is_some()
    }

    pub(super) fn link_to(&self, peer: NodeId) -> Option<LinkId> {
        self.links.to(self.me, peer)
    }

    /// The peer of this cluster at the other end of `link`, if that is up.
    pub(super) fn peer_of(&self, link: LinkId) -> Option<NodeId> {
        self.links.get(link).map(|link| link.peer)
    }

    /// Records that a peer lacks rows that others have. It is told once it is connected, and fetches them.
    pub(super) fn missed(&mut self, peer: NodeId) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.missed = true;
        }
    }

    /// Handles a successful attempt.
    pub(super) fn link_up(
        &mut self,
        now: Now,
        link: LinkId,
        peer: NodeId,
        protocol: u8,
        address: String,
        effects: &mut Effects,
    ) {
        let Some(attempt) = self.attempts.remove(&link) else {
            // The attempt had timed out.
            effects.push(NodeEffect::Close { link });
            return;
        };
        if peer == self.me {
            effects.push(NodeEffect::Close { link });
            return self.met_myself(now, attempt);
        }
        match attempt.target {
            Target::Peer(id) => {
                self.peers.entry(id).and_modify(|peer| peer.dialling = false);
            }
            Target::Bootstrap(index) => {
                let bootstrap = &mut self.bootstrap[index];
                (bootstrap.dialling, bootstrap.met) = (false, Some(peer));
                bootstrap.trouble = None;
            }
        }
        self.insert(link, Link::new(peer, protocol, true, address.clone(), now.mono), now, effects);
        if self.peers.get_mut(&peer).is_some_and(|peer| peer.reached(&address)) {
            self.save_soon(now);
        }
    }

    /// Handles an attempt that has reached this node itself.
    fn met_myself(&mut self, now: Now, attempt: Attempt) {
        match attempt.target {
            // The peer is not there. Keep the address: others that believe in it would send it again and again.
            Target::Peer(_) => self.failed(now, attempt, OWN_ADDRESS),
            Target::Bootstrap(index) => {
                log::debug!("{} is the address of this node itself", attempt.address);
                let bootstrap = &mut self.bootstrap[index];
                (bootstrap.dialling, bootstrap.met) = (false, Some(self.me));
                bootstrap.backoff.fail_up_to(MYSELF_MAX, now.mono, 1, &mut self.seed);
            }
        }
    }

    /// Handles an incoming connection.
    pub(super) fn link_accepted(
        &mut self,
        now: Now,
        peer: NodeId,
        protocol: u8,
        address: &str,
        effects: &mut Effects,
    ) -> LinkId {
        let link = self.links.fresh();
        if peer != self.me {
            self.insert(
                link,
                Link::new(peer, protocol, false, canonical(address), now.mono),
                now,
                effects,
            );
        }
        link
    }

    fn insert(&mut self, id: LinkId, link: Link, now: Now, effects: &mut Effects) {
        self.close_links_of_other_release(&link, now, effects);
        let Link { peer, protocol, .. } = link;
        let was_up = self.links.is_up(peer);
        log::debug!("connected to {peer} at {}", link.address);
        self.links.insert(id, link);
        let entry = self.peers.entry(peer).or_insert_with(|| Peer::new(now));
        entry.turn = 0;
        let expected = self.bootstrap.iter_mut().filter(|place| place.expected == Some(peer));
        expected.for_each(|place| place.trouble = None);
        if !was_up {
            // It may have restarted without its state.
            (entry.digest, entry.sent, entry.introduced) = (None, None, false);
        }
        if let Some(level) = Level::of_protocol(protocol) {
            self.record_level(peer, level);
        }
        self.urgent.insert(peer);
    }

    /// How long this node has been disconnected from `id`, or has known it without ever being connected.
    pub(super) fn away(&self, id: NodeId, now: Now) -> Duration {
        if self.is_up(id) {
            return Duration::ZERO;
        }
        now.mono.since(self.peers.get(&id).map_or(self.started, |peer| peer.lost))
    }

    /// Records the round-trip time of a connection, as measured by pings. Gossip would include the processing time of
    /// both ends.
    pub(super) fn link_measured(&mut self, link: LinkId, rtt: Duration) {
        if let Some(peer) = self.peer_of(link)
            && self.link_to(peer) == Some(link)
            && let Some(entry) = self.peers.get_mut(&peer)
        {
            entry.rtt = Some(rtt);
        }
    }

    /// Handles the end of a connection, or a failed attempt.
    pub(super) fn link_down(&mut self, now: Now, link: LinkId, reason: &str) {
        if let Some(attempt) = self.attempts.remove(&link) {
            log::debug!("cannot connect to {}: {reason}", attempt.address);
            self.failed(now, attempt, reason);
        }
        let Some(Link { peer, address, since, .. }) = self.links.remove(link) else { return };
        log::debug!("connection to {peer} at {address} closed: {reason}");
        if !self.links.is_up(peer)
            && let Some(entry) = self.peers.get_mut(&peer)
        {
            if std::mem::take(&mut entry.is_admitted) {
                log::info!("node {peer} is down: {reason}");
                (entry.seen, entry.lost) = (now.wall, now.mono);
                // It may have ended before its last writes have reached this node.
                self.behind = true;
            }
            (entry.rtt, entry.skew, entry.clock, entry.call) = (None, None, None, None);
            let (lived, seed) = (now.mono.since(since), &mut self.seed);
            entry.backoff.fell(lived, now.mono, seed);
            for place in self.bootstrap.iter_mut().filter(|place| place.met == Some(peer)) {
                place.backoff.fell(lived, now.mono, seed);
            }
        }
    }

    /// Logs a refused incoming connection. If the secrets differ, only this end knows the reason.
    pub(super) fn link_refused(&mut self, now: Now, address: &str, error: &WireError) {
        let by_mistake = matches!(error, WireError::Secret | WireError::Version { .. });
        let line = format_args!("refused a connection from {address}: {error}");
        self.log_refusal(now, by_mistake, line);
    }

    /// Logs a refusal. Refused nodes retry, so only some that the operator can mend are warnings.
    fn log_refusal(&mut self, now: Now, by_mistake: bool, line: std::fmt::Arguments<'_>) {
        if by_mistake && self.refused_at <= now.mono {
            log::warn!("{line}");
            self.refused_at = now.mono.after(REFUSED);
        } else {
            log::debug!("{line}");
        }
    }

    fn failed(&mut self, now: Now, attempt: Attempt, reason: &str) {
        match attempt.target {
            Target::Peer(id) => {
                let Some(peer) = self.peers.get_mut(&id) else { return };
                peer.dialling = false;
                let round = peer.addresses.len();
                peer.backoff.fail(now.mono, round, &mut self.seed);
                if peer.backoff.failures == FAILURES_DOWN {
                    let tried = peer.addresses.join(", ");
                    log::warn!("cannot reach node {id} ({tried}): {reason}; retrying");
                }
                self.failed_at(id, &attempt.address, reason);
            }
            Target::Bootstrap(index) => {
                let bootstrap = &mut self.bootstrap[index];
                (bootstrap.dialling, bootstrap.trouble) = (false, Some(reason.to_owned()));
                bootstrap.backoff.fail(now.mono, 1, &mut self.seed);
                if bootstrap.backoff.failures == FAILURES_DOWN {
                    log::warn!("cannot reach a node at {}: {reason}; retrying", attempt.address);
                }
            }
        }
    }

    fn close(&mut self, link: LinkId, now: Now, effects: &mut Effects) {
        effects.push(NodeEffect::Close { link });
        self.link_down(now, link, "closed by this node");
    }

    pub(super) fn handle_timeout(&mut self, now: Now, brief: &Brief, effects: &mut Effects) {
        let late =
            |(link, attempt): (&LinkId, &Attempt)| (attempt.until <= now.mono).then_some(*link);
        let late: Vec<LinkId> = self.attempts.iter().filter_map(late).collect();
        for link in late {
            effects.push(NodeEffect::Close { link });
            self.link_down(now, link, "timed out");
        }
        self.dial(now, effects);
        if self.tick <= now.mono {
            self.tick = now.mono.after(TICK);
            self.tidy(now, brief, effects);
            self.count_progress(now);
            let up: Vec<NodeId> = self.up().map(|(id, _)| id).collect();
            for peer in self.choose(up, FANOUT) {
                self.exchange(peer, now, brief, effects);
            }
        }
        if !self.urgent.is_empty() && self.urgent_at <= now.mono {
            self.tell_urgent(now, brief, effects);
        }
        if self.save_at.is_some_and(|at| at <= now.mono) {
            self.save(effects);
        }
    }

    /// When [`Membership::handle_timeout`] has something to do.
    pub(super) fn next_timeout(&self) -> Instant {
        let attempts = self.attempts.values().map(|attempt| attempt.until);
        let urgent = (!self.urgent.is_empty()).then_some(self.urgent_at);
        let mut next = attempts.chain(urgent).chain(self.save_at).fold(self.tick, Instant::min);
        if self.attempts.len() < DIALS_MAX {
            let bootstrap = self.bootstrap.iter().filter(|place| self.wants_bootstrap(place));
            let due = self.to_dial().map(|(_, peer)| peer.backoff.at);
            next = due.chain(bootstrap.map(|place| place.backoff.at)).fold(next, Instant::min);
        }
        next
    }

    /// The peers without a connection or an attempt at one.
    fn to_dial(&self) -> impl Iterator<Item = (&NodeId, &Peer)> {
        let mut is_up = self.links.are_up();
        let peers = self.peers.iter();
        peers.filter(move |(id, peer)| !is_up(id) && !peer.dialling && !peer.addresses.is_empty())
    }

    /// Starts the attempts that are due, up to the limit. The one that has waited longest goes first, so that
    /// unreachable peers do not use up the limit.
    fn dial(&mut self, now: Now, effects: &mut Effects) {
        let places = self.bootstrap.iter().enumerate();
        let places = places.filter(|(_, place)| self.wants_bootstrap(place));
        let places = places.map(|(at, place)| (place.backoff.at, Target::Bootstrap(at)));
        let peers = self.to_dial().map(|(id, peer)| (peer.backoff.at, Target::Peer(*id)));
        let mut due: Vec<_> = places.chain(peers).filter(|(at, _)| *at <= now.mono).collect();
        due.sort_by_key(|(at, _)| *at);
        for (_, target) in due.into_iter().take(DIALS_MAX.saturating_sub(self.attempts.len())) {
            let (address, expected) = match target {
                Target::Bootstrap(index) => {
                    let place = &mut self.bootstrap[index];
                    place.dialling = true;
                    (place.address.clone(), place.expected)
                }
                Target::Peer(id) => {
                    let peer = self.peers.get_mut(&id).expect("it is due");
                    peer.dialling = true;
                    (peer.next_address().expect("it wants to be dialled"), Some(id))
                }
            };
            self.attempt(target, address, expected, now, effects);
        }
    }

    fn attempt(
        &mut self,
        target: Target,
        address: String,
        expected: Option<NodeId>,
        now: Now,
        effects: &mut Effects,
    ) {
        let link = self.links.fresh();
        let until = now.mono.after(DIAL_MAX);
        self.attempts.insert(link, Attempt { target, address: address.clone(), until });
        effects.push(NodeEffect::Dial { link, address, expected });
    }

    /// Closes unused connections, and forgets nodes that have long been gone.
    fn tidy(&mut self, now: Now, brief: &Brief, effects: &mut Effects) {
        let before = |age| Instant(now.mono.0.saturating_sub(nanos(age)));
        let mut close = self.links.superfluous(self.me, before(SUPERFLUOUS), DIAL_MAX);
        // A peer of another cluster closes the connection itself as soon as it knows. If it does not, this node does.
        let foreign = self.peers.iter().filter(|(_, peer)| peer.foreign.is_some());
        for (link, of) in foreign.flat_map(|(id, _)| self.links.of(*id)) {
            if of.since < before(FOREIGN) {
                close.push(link);
            }
        }
        for link in close {
            self.close(link, now, effects);
        }
        // By the monotonic clock: a board without a battery starts in 1970, and then jumps to the present.
        let gone = self.peers.iter().filter(|(id, peer)| {
            peer.lost < before(FORGET) && !brief.members.contains(id) && !self.links.is_up(**id)
        });
        let gone: Vec<NodeId> = gone.map(|(id, _)| *id).collect();
        for id in gone {
            log::info!("forgetting node {id}, which has no role and was down for an hour");
            self.forget(id, now, effects);
        }
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
