//! Connection attempts: to peers, to configured addresses, and to relays.

use std::{net::SocketAddr, time::Duration};

use mews_base::{
    id::NodeId,
    sort,
    time::{Instant, Now},
};

use super::{Membership, OWN_ADDRESS_ERROR, RelayLeg};
use crate::node::{
    NodeEffect,
    effects::Effects,
    links::{Link, LinkId},
    peers::{DIAL_BACKOFF, FAILURES_UNTIL_DOWN, PeerState},
};

/// The maximum number of concurrent connection attempts.
pub(super) const DIALS_MAX: usize = 16;

/// The timeout of an attempt without a report from the host. Longer than TCP and the handshake may
/// take together.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest wait before this node retries an address at which it has met itself. A name may
/// stand for all nodes of a cluster, so another node may answer next time. That happens soon
/// enough, because the first waits are short.
const SELF_DIAL_BACKOFF_MAX: Duration = Duration::from_mins(5);

/// The longest wait between attempts at a member that lacks the ban. It may be unable to dial this
/// node, and its [hearing](super::hearing) is short.
const UNAWARE_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The target of a connection attempt.
pub(super) enum DialTarget {
    Peer(NodeId),
    Bootstrap(usize),
    Relayed { peer: NodeId, relay: NodeId, leg: RelayLeg },
}

pub(super) struct DialAttempt {
    pub(super) target: DialTarget,
    pub(super) address: String,
    pub(super) deadline: Instant,
    segment_size: Option<u16>,
    /// The node that has answered in place of the expected one.
    wrong_peer: Option<NodeId>,
    /// The IP address that has accepted the connection.
    reached: Option<SocketAddr>,
}

impl Membership {
    /// Handles a successful attempt.
    pub(in crate::node) fn handle_link_up(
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
            return self.handle_self_dial(now, attempt);
        }
        let mut failed_name = None;
        match attempt.target {
            DialTarget::Peer(id) => {
                if let Some(peer) = self.peers.get_mut(&id) {
                    peer.dialling = false;
                    failed_name = peer.failed_name.take();
                }
            }
            DialTarget::Bootstrap(index) => {
                let bootstrap = &mut self.bootstrap[index];
                bootstrap.dialling = false;
                bootstrap.last_peer = Some(peer);
                bootstrap.error = None;
            }
            DialTarget::Relayed { relay, leg, .. } => {
                let mut relayed = Link::new(peer, protocol, leg.is_dialer, address, now.mono);
                relayed.relay = Some(relay);
                relayed.segment_size = attempt.segment_size;
                return self.insert_link(link, relayed, now, effects);
            }
        }
        let mut state = Link::new(peer, protocol, true, address.clone(), now.mono);
        state.segment_size = attempt.segment_size;
        self.insert_link(link, state, now, effects);
        if let Some(name) = &failed_name {
            log::info!("node {peer} does not answer at {name}, but at its last address {address}");
        }
        // Record the name, and not the IP address that was dialled in its place, so that this IP
        // address displaces none of the peer's addresses.
        self.record_successful_dial(peer, &failed_name.unwrap_or(address), attempt.reached, now);
    }

    fn record_successful_dial(
        &mut self,
        id: NodeId,
        address: &str,
        reached: Option<SocketAddr>,
        now: Now,
    ) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let is_new = peer.confirm_address(address);
        let before = peer.memory.clone();
        if let Some(reached) = reached {
            peer.memory.record_dial(address, reached, now.wall);
        }
        if is_new || peer.memory != before {
            self.save_soon(now);
        }
    }

    pub(in crate::node) fn record_reached_address(&mut self, link: LinkId, reached: SocketAddr) {
        if let Some(attempt) = self.attempts.get_mut(&link) {
            attempt.reached = Some(reached);
        }
    }

    pub(in crate::node) fn record_wrong_peer(&mut self, link: LinkId, found: NodeId) {
        if let Some(attempt) = self.attempts.get_mut(&link) {
            attempt.wrong_peer = Some(found);
        }
    }

    /// Whether an unknown node answers at the last address of a peer. A member there only means
    /// that the address is outdated.
    pub(in crate::node) fn is_displaced(&self, peer: &PeerState) -> bool {
        peer.wrong_peer.is_some_and(|found| !self.peers.contains_key(&found))
    }

    /// Handles an attempt that has reached this node itself.
    fn handle_self_dial(&mut self, now: Now, attempt: DialAttempt) {
        match attempt.target {
            // The peer is not there. Keep the address: otherwise, gossip would add it again and
            // again.
            DialTarget::Peer(_) | DialTarget::Relayed { .. } => {
                self.handle_dial_failure(now, attempt, OWN_ADDRESS_ERROR)
            }
            DialTarget::Bootstrap(index) => {
                log::debug!("{} is the address of this node itself", attempt.address);
                let bootstrap = &mut self.bootstrap[index];
                bootstrap.dialling = false;
                bootstrap.last_peer = Some(self.me);
                let backoff = &mut bootstrap.backoff;
                backoff.record_failure_capped(SELF_DIAL_BACKOFF_MAX, now.mono, 1, &mut self.seed);
            }
        }
    }

    pub(super) fn handle_dial_failure(&mut self, now: Now, attempt: DialAttempt, reason: &str) {
        match attempt.target {
            DialTarget::Peer(id) => {
                let Some(peer) = self.peers.get_mut(&id) else { return };
                peer.dialling = false;
                if peer.failed_name.take().is_some() {
                    // This attempt was at the last IP address of a name that had just failed. That
                    // failure is recorded already, and counts for both attempts.
                    return;
                }
                // The name may have stopped resolving, or may lead elsewhere. Whatever the error
                // was, an attempt at its last working IP address therefore follows at once.
                if peer.memory.resolved.contains_key(&attempt.address) && !self.links.is_direct(id)
                {
                    peer.failed_name = Some(attempt.address.clone());
                }
                // The other addresses are guesses, and may well lead to strangers.
                if peer.addresses.first() == Some(&attempt.address) {
                    peer.wrong_peer = attempt.wrong_peer;
                }
                peer.dial_errors.insert(attempt.address.clone(), reason.to_owned());
                peer.dial_errors.retain(|address, _| peer.addresses.contains(address));
                let round = peer.addresses.len();
                let is_unaware = self.keyring.lacks_ban(id);
                let limit = if is_unaware { UNAWARE_BACKOFF_MAX } else { DIAL_BACKOFF.max };
                peer.backoff.record_failure_capped(limit, now.mono, round, &mut self.seed);
                let is_expected = !peer.is_admitted && !self.suspects.contains(&id);
                if peer.backoff.failures == FAILURES_UNTIL_DOWN && is_expected {
                    let tried = peer.addresses.join(", ");
                    let reasons = peer.list_dial_errors().join("; ");
                    log::warn!("cannot reach node {id} ({tried}): {reasons}; retrying");
                }
                self.record_contact_error(id, &attempt.address, reason);
            }
            DialTarget::Bootstrap(index) => {
                let bootstrap = &mut self.bootstrap[index];
                bootstrap.dialling = false;
                bootstrap.error = Some(reason.to_owned());
                bootstrap.backoff.record_failure(now.mono, 1, &mut self.seed);
                if bootstrap.backoff.failures == FAILURES_UNTIL_DOWN {
                    log::warn!("cannot reach a node at {}: {reason}; retrying", attempt.address);
                }
            }
            // The next round of the search asks another relay.
            DialTarget::Relayed { .. } => {}
        }
    }

    /// The peers without a direct connection or an attempt at one.
    fn peers_to_dial(&self) -> impl Iterator<Item = (&NodeId, &PeerState)> {
        let mut is_direct = self.links.direct_checker();
        let peers = self.peers.iter();
        peers.filter(move |(id, peer)| {
            !is_direct(id)
                && !peer.dialling
                && !peer.addresses.is_empty()
                && !self.is_locked_out(**id)
        })
    }

    /// Starts the attempts that are due, up to the limit. The one that has waited longest goes
    /// first, so that unreachable peers do not use up the limit.
    pub(super) fn start_due_dials(&mut self, now: Now, effects: &mut Effects) {
        let places = self.bootstrap.iter().enumerate();
        let places = places.filter(|(_, place)| self.should_dial(place));
        let places = places.map(|(at, place)| (place.backoff.retry_at, DialTarget::Bootstrap(at)));
        let peers =
            self.peers_to_dial().map(|(id, peer)| (peer.next_dial_at(), DialTarget::Peer(*id)));
        let mut due: Vec<_> = places.chain(peers).filter(|(at, _)| *at <= now.mono).collect();
        sort::by_key(&mut due, |(at, _)| *at);
        for (_, target) in due.into_iter().take(DIALS_MAX.saturating_sub(self.attempts.len())) {
            let (address, expected) = match target {
                DialTarget::Bootstrap(index) => {
                    let place = &mut self.bootstrap[index];
                    place.dialling = true;
                    (place.address.clone(), place.expected)
                }
                DialTarget::Peer(id) => {
                    let peer = self.peers.get_mut(&id).expect("it is due");
                    peer.dialling = true;
                    (peer.next_address().expect("it wants to be dialled"), Some(id))
                }
                DialTarget::Relayed { .. } => unreachable!("these begin with a meeting"),
            };
            self.start_dial(target, address, expected, now, effects);
        }
    }

    pub(super) fn start_dial(
        &mut self,
        target: DialTarget,
        address: String,
        expected: Option<NodeId>,
        now: Now,
        effects: &mut Effects,
    ) {
        let link = self.links.allocate_id();
        let deadline = now.mono.after(DIAL_TIMEOUT);
        let leg = if let DialTarget::Relayed { leg, .. } = target { Some(leg) } else { None };
        let segment_size = self.choose_segment_size(&target);
        let attempt = DialAttempt {
            target,
            address: address.clone(),
            deadline,
            segment_size,
            wrong_peer: None,
            reached: None,
        };
        self.attempts.insert(link, attempt);
        effects.push(NodeEffect::Dial { link, address, expected, leg, segment_size });
    }

    pub(super) fn find_next_dial(&self) -> Option<Instant> {
        if self.attempts.len() >= DIALS_MAX {
            return None;
        }
        let bootstrap = self.bootstrap.iter().filter(|place| self.should_dial(place));
        let due = self.peers_to_dial().map(|(_, peer)| peer.next_dial_at());
        due.chain(bootstrap.map(|place| place.backoff.retry_at)).min()
    }
}
