//! Connection attempts: to peers, to configured addresses, and to relays.

use std::time::Duration;

use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};

use super::{Leg, Membership, OWN_ADDRESS};
use crate::node::{
    NodeEffect,
    effects::Effects,
    links::{Link, LinkId},
    peers::{FAILURES_DOWN, Peer},
};

/// The maximum number of concurrent connection attempts.
pub(super) const DIALS_MAX: usize = 16;

/// The timeout of an attempt without a report from the host. Longer than TCP and the handshake may take together.
pub(super) const DIAL_MAX: Duration = Duration::from_secs(30);

/// The longest wait before this node retries an address at which it has met itself. A name may stand for all nodes of a
/// cluster, so another node may answer next time. That happens soon enough, because the first waits are short.
const MYSELF_MAX: Duration = Duration::from_secs(300);

/// The target of a connection attempt.
pub(super) enum Target {
    Peer(NodeId),
    Bootstrap(usize),
    Relayed { peer: NodeId, relay: NodeId, leg: Leg },
}

pub(super) struct Attempt {
    pub(super) target: Target,
    pub(super) address: String,
    pub(super) until: Instant,
}

impl Membership {
    /// Handles a successful attempt.
    pub(in crate::node) fn link_up(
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
            Target::Relayed { relay, leg, .. } => {
                if !self.links.is_up(peer) {
                    log::info!("node {peer} is reached through node {relay}");
                }
                let mut relayed = Link::new(peer, protocol, leg.is_dialer, address, now.mono);
                relayed.relay = Some(relay);
                return self.insert(link, relayed, now, effects);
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
            // The peer is not there. Keep the address: otherwise, gossip would add it again and again.
            Target::Peer(_) | Target::Relayed { .. } => self.failed(now, attempt, OWN_ADDRESS),
            Target::Bootstrap(index) => {
                log::debug!("{} is the address of this node itself", attempt.address);
                let bootstrap = &mut self.bootstrap[index];
                (bootstrap.dialling, bootstrap.met) = (false, Some(self.me));
                bootstrap.backoff.fail_up_to(MYSELF_MAX, now.mono, 1, &mut self.seed);
            }
        }
    }

    pub(super) fn failed(&mut self, now: Now, attempt: Attempt, reason: &str) {
        match attempt.target {
            Target::Peer(id) => {
                let Some(peer) = self.peers.get_mut(&id) else { return };
                peer.dialling = false;
                let round = peer.addresses.len();
                peer.backoff.fail(now.mono, round, &mut self.seed);
                if peer.backoff.failures == FAILURES_DOWN && !peer.is_admitted {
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
            // The next round of the search asks another relay.
            Target::Relayed { .. } => {}
        }
    }

    /// The peers without a direct connection or an attempt at one.
    fn to_dial(&self) -> impl Iterator<Item = (&NodeId, &Peer)> {
        let mut is_direct = self.links.are_direct();
        let peers = self.peers.iter();
        peers.filter(move |(id, peer)| {
            !is_direct(id) && !peer.dialling && !peer.addresses.is_empty()
        })
    }

    /// Starts the attempts that are due, up to the limit. The one that has waited longest goes first, so that
    /// unreachable peers do not use up the limit.
    pub(super) fn dial(&mut self, now: Now, effects: &mut Effects) {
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
                Target::Relayed { .. } => unreachable!("these begin with a meeting"),
            };
            self.attempt(target, address, expected, now, effects);
        }
    }

    pub(super) fn attempt(
        &mut self,
        target: Target,
        address: String,
        expected: Option<NodeId>,
        now: Now,
        effects: &mut Effects,
    ) {
        let link = self.links.fresh();
        let until = now.mono.after(DIAL_MAX);
        let leg = if let Target::Relayed { leg, .. } = target { Some(leg) } else { None };
        self.attempts.insert(link, Attempt { target, address: address.clone(), until });
        effects.push(NodeEffect::Dial { link, address, expected, leg });
    }

    pub(super) fn find_next_dial(&self) -> Option<Instant> {
        if self.attempts.len() >= DIALS_MAX {
            return None;
        }
        let bootstrap = self.bootstrap.iter().filter(|place| self.wants_bootstrap(place));
        let due = self.to_dial().map(|(_, peer)| peer.backoff.at);
        due.chain(bootstrap.map(|place| place.backoff.at)).min()
    }
}
