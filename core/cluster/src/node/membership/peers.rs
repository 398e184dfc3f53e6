//! The state of a peer, and its addresses.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use mews_base::{
    backoff::Backoff,
    id::{ClusterId, Hash, NodeId},
    level::Level,
    seed::Seed,
    sort,
    time::{Instant, Now, Timestamp},
};
use mews_wire::Rates;

use super::{
    PathMtu, PeerSide, Separation,
    address_memory::AddressMemory,
    gossip::{LineageDigest, NodeInfo},
};
use crate::node::status::Machine;
use crate::{
    effect::EffectId,
    view::{PeerClock, SlowRates},
};

/// The maximum number of addresses of a node: the operator's, some that peers have seen, and some
/// outdated ones.
pub(in crate::node) const ADDRESSES_MAX: usize = 8;

/// The maximum length of `HOST:PORT`: a domain name has at most 253 characters (RFC 1035 §2.3.4).
const ADDRESS_LEN_MAX: usize = 253 + 6;

/// Doubles with each round through the addresses. A home line that was cut is in use again within a
/// minute of its recovery, and fifty disconnected nodes cost two attempts per second.
pub(in crate::node) const DIAL_BACKOFF: Backoff = Backoff::from_secs(1, 30);

/// A connection that has lasted this long counts as stable. Longer than it takes to notice a silent
/// peer.
const STABLE_LINK_AGE: Duration = Duration::from_secs(30);

/// The number of consecutive failures after which all addresses of a peer count as outdated, and
/// the log says so.
pub(in crate::node) const FAILURES_UNTIL_DOWN: u32 = 5;

/// Whether this could be the address of a node.
pub(in crate::node) fn is_address(text: &str) -> bool {
    text.len() <= ADDRESS_LEN_MAX
        && text.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty()
                && host.chars().all(|c| c.is_ascii_graphic() && c != '@')
                && matches!(port.parse::<u16>(), Ok(1..))
        })
}

/// The canonical form of an address. A node that listens on `[::]` sees IPv4 addresses mapped to
/// IPv6 ones (RFC 4291 §2.5.5.2), which hosts without IPv6 cannot dial.
pub(in crate::node) fn canonicalize_address(address: &str) -> String {
    match address.parse::<SocketAddr>() {
        Ok(socket) if socket.ip().to_canonical() != socket.ip() => {
            SocketAddr::new(socket.ip().to_canonical(), socket.port()).to_string()
        }
        Ok(_) | Err(_) => address.to_owned(),
    }
}

/// Decides when to retry a failed attempt.
#[derive(Clone, Debug, Default)]
pub(in crate::node) struct DialBackoff {
    pub(in crate::node) failures: u32,
    pub(in crate::node) retry_at: Instant,
}

impl DialBackoff {
    /// Records a failure. The wait doubles after `round` attempts.
    pub(in crate::node) fn record_failure(&mut self, now: Instant, round: usize, seed: &mut Seed) {
        self.record_failure_capped(DIAL_BACKOFF.max, now, round, seed);
    }

    /// The same, with a custom limit of the wait.
    pub(in crate::node) fn record_failure_capped(
        &mut self,
        limit: Duration,
        now: Instant,
        round: usize,
        seed: &mut Seed,
    ) {
        let rounds = self.failures / u32::try_from(round.max(1)).unwrap_or(u32::MAX);
        self.failures = self.failures.saturating_add(1);
        let wait = Backoff { max: limit, ..DIAL_BACKOFF }.delay(rounds);
        // Half of the wait is random, so that nodes which lost each other at the same time do not
        // retry at the same time.
        let wait = wait / 2 + Duration::from_millis(seed.below(1 + half_millis(wait)));
        self.retry_at = self.retry_at.max(now.after(wait));
    }

    /// Records the end of a connection that had been up for `lifetime`. After a stable connection,
    /// the next attempt is made at once. Otherwise it waits as after a first failure, because the
    /// cause may end the next connection too.
    pub(in crate::node) fn record_disconnect(
        &mut self,
        lifetime: Duration,
        now: Instant,
        seed: &mut Seed,
    ) {
        self.failures = 0;
        match lifetime >= STABLE_LINK_AGE {
            true => self.retry_at = Instant(0),
            false => self.record_failure(now, 1, seed),
        }
    }
}

fn half_millis(wait: Duration) -> u64 {
    u64::try_from(wait.as_millis() / 2).unwrap_or(u64::MAX)
}

#[derive(Clone, Debug, Default)]
pub(in crate::node) struct PeerState {
    /// Its latest description of itself.
    pub(in crate::node) info: Option<NodeInfo>,
    /// Its level at its latest connection, or this node's if that is lower.
    pub(in crate::node) level: Option<Level>,
    /// Its latest known host name, which outlasts a restart of this node.
    pub(in crate::node) hostname: Option<String>,
    /// It is connected, has the required level, and is on this side of any fork. Otherwise, only
    /// gossip passes.
    pub(in crate::node) is_admitted: bool,
    pub(in crate::node) side: PeerSide,
    pub(in crate::node) separation: Separation,
    /// The machines that it has found running with the ID of this node.
    pub(in crate::node) own_duplicates: Vec<Machine>,
    /// The greatest [`NodeInfo::progress`] ever received from it.
    pub(in crate::node) progress: u64,
    /// How far its clock is ahead of this node's, in milliseconds.
    pub(in crate::node) clock_skew: Option<i64>,
    /// Its clock at the same comparison.
    pub(in crate::node) clock: Option<PeerClock>,
    /// The smoothed round-trip time of the connection in use.
    pub(in crate::node) rtt: Option<Duration>,
    /// The latest measurements of the connection in use.
    pub(in crate::node) rates: Rates,
    pub(in crate::node) slow_rates: SlowRates,
    /// When the next relay may be asked for a connection to it, and how many have been asked in
    /// this round.
    pub(in crate::node) relay_at: Instant,
    pub(in crate::node) relays_asked: usize,
    /// The relay of the latest connection in use.
    pub(in crate::node) relay: Option<NodeId>,
    /// When a faster relay may be asked, and the number of recent attempts.
    pub(in crate::node) move_at: Instant,
    pub(in crate::node) moves: u32,
    /// Its own speed as a relay, in bytes per second.
    pub(in crate::node) relay_rate: Option<u64>,
    pub(in crate::node) mtu: PathMtu,
    /// The last error at each of its addresses, since its latest connection.
    pub(in crate::node) dial_errors: BTreeMap<String, String>,
    /// The node that answers at its best address instead, since its latest connection.
    pub(in crate::node) wrong_peer: Option<NodeId>,
    /// When the latest gossip that it has answered was sent.
    pub(in crate::node) gossiped_at: Option<Instant>,
    /// Possible addresses: the one that has worked most recently, then lasting ones, then guesses.
    pub(in crate::node) addresses: Vec<String>,
    pub(in crate::node) memory: AddressMemory,
    /// A name that has just failed. The next attempt goes to the last IP address behind it.
    pub(in crate::node) failed_name: Option<String>,
    /// The index of the next address to try.
    pub(in crate::node) address_index: usize,
    pub(in crate::node) backoff: DialBackoff,
    /// An attempt to connect to it is in progress.
    pub(in crate::node) dialling: bool,
    /// The gossip exchange with it in progress.
    pub(in crate::node) pending_gossip: Option<EffectId>,
    /// It has received the list of all peers since this connection was established.
    pub(in crate::node) has_peer_list: bool,
    /// When the latest gossip to it was sent that was not [brief](super::gossip::Gossip::is_brief).
    pub(in crate::node) lists_sent_at: Instant,
    /// It has asked for this node's options of the store.
    pub(in crate::node) lacks_options: bool,
    /// The hash of its lineage, as last received; `None` before it has sent any.
    pub(in crate::node) digest: Option<Option<LineageDigest>>,
    /// The hash of the layouts in its lineage.
    pub(in crate::node) layouts_hash: Option<Hash>,
    /// The hash of this node's lineage as last sent to it.
    pub(in crate::node) sent_digest: Option<LineageDigest>,
    /// The hash of its keyring, as last received through a present connection.
    pub(in crate::node) keyring_digest: Option<Hash>,
    pub(in crate::node) has_rival_ban: bool,
    /// It belongs to this other cluster.
    pub(in crate::node) foreign_cluster: Option<ClusterId>,
    /// A write has not reached it, and it does not know yet.
    pub(in crate::node) missed_write: bool,
    /// The bytes of such writes, until it has caught up.
    pub(in crate::node) missed_bytes: u64,
    /// When its last connection ended, or when it was first heard of.
    pub(in crate::node) last_seen: Timestamp,
    /// The same by the monotonic clock.
    pub(in crate::node) down_since: Instant,
    /// The beginning of a member's present absence, which outlasts a restart of this node.
    pub(in crate::node) absent_since: Option<Timestamp>,
}

impl PeerState {
    /// The number of the start of its process; 0 if that is unknown.
    pub(in crate::node) fn boot(&self) -> u64 {
        self.info.as_ref().map_or(0, |info| info.boot)
    }

    pub(in crate::node) fn holds_rows_back(&self) -> bool {
        self.info.as_ref().is_some_and(|info| info.unconfirmed > 0)
    }

    pub(in crate::node) fn is_on_other_side(&self) -> bool {
        matches!(self.side, PeerSide::Other { .. })
    }

    /// A peer of which this node has just heard.
    pub(in crate::node) fn new(now: Now) -> Self {
        Self { last_seen: now.wall, down_since: now.mono, ..Self::default() }
    }

    /// Adds an address. Returns whether it was new.
    pub(in crate::node) fn add_address(&mut self, address: &str) -> bool {
        let address = canonicalize_address(address);
        if !is_address(&address) || self.addresses.contains(&address) {
            return false;
        }
        if self.addresses.len() >= ADDRESSES_MAX {
            self.addresses.pop();
        }
        // Insert it after the address that is known to work.
        self.addresses.insert(self.addresses.len().min(1), address.clone());
        self.sort_addresses();
        debug_assert!(self.addresses.len() <= ADDRESSES_MAX);
        // A new address may be right, so it does not wait for the backoff of the old ones.
        self.address_index = self.addresses.iter().position(|it| *it == address).unwrap_or(0);
        self.backoff.retry_at = Instant(0);
        true
    }

    /// Puts the lasting addresses before the guesses. Otherwise, the guesses at a home whose IP
    /// address changes each night would delay its name, and finally displace that name.
    fn sort_addresses(&mut self) {
        self.memory.resolved.retain(|name, _| self.addresses.contains(name));
        if let Some(others) = self.addresses.get_mut(1..) {
            sort::by_key(others, |address| self.memory.rank_address(address));
        }
    }

    pub(in crate::node) fn restore_memory(&mut self, memory: AddressMemory) {
        self.memory = memory;
        self.sort_addresses();
    }

    /// Records the address that the peer announces itself.
    pub(in crate::node) fn set_configured_address(&mut self, address: Option<&str>) {
        let address = address.filter(|address| is_address(address)).map(canonicalize_address);
        if self.memory.configured != address {
            self.memory.configured = address;
            self.sort_addresses();
        }
    }

    /// Records that the peer was reached at this address. Returns whether the address has changed.
    pub(in crate::node) fn confirm_address(&mut self, address: &str) -> bool {
        let changed = self.addresses.first().is_none_or(|first| first != address);
        self.addresses.retain(|known| known != address);
        self.addresses.insert(0, address.to_owned());
        self.sort_addresses();
        self.addresses.truncate(ADDRESSES_MAX);
        changed
    }

    /// Makes this address the next to try, without a wait.
    pub(in crate::node) fn try_next(&mut self, address: &str) {
        if let Some(at) = self.addresses.iter().position(|known| known == address) {
            self.address_index = at;
            self.backoff = DialBackoff::default();
        }
    }

    /// In the order of its addresses.
    pub(in crate::node) fn list_dial_errors(&self) -> Vec<String> {
        self.addresses.iter().filter_map(|address| self.dial_errors.get(address).cloned()).collect()
    }

    /// When the next attempt is due. One in place of a failed name does not wait.
    pub(in crate::node) fn next_dial_at(&self) -> Instant {
        if self.failed_name.is_some() { Instant(0) } else { self.backoff.retry_at }
    }

    pub(in crate::node) fn next_address(&mut self) -> Option<String> {
        if let Some(last) = self.failed_name.as_ref().and_then(|it| self.memory.resolved.get(it)) {
            return Some(last.clone());
        }
        self.failed_name = None;
        let address = self.addresses[self.address_index.checked_rem(self.addresses.len())?].clone();
        self.address_index = (self.address_index + 1) % self.addresses.len();
        Some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dial_backoff_doubles_each_round_up_to_its_limit() {
        let mut backoff = DialBackoff::default();
        let mut seed = Seed::new([1; 32]);
        let mut waits = Vec::new();
        for _ in 0..14 {
            let before = backoff.retry_at;
            backoff.record_failure(before, 2, &mut seed);
            waits.push(backoff.retry_at.since(before).as_millis());
        }
        for (at, wait) in waits.iter().enumerate() {
            let full = (1000 << (at / 2)).min(30_000);
            assert!((full / 2..=full).contains(wait), "{waits:?}");
        }
        let now = backoff.retry_at;
        let second = Duration::from_secs(1);
        backoff.record_disconnect(second * 20, now, &mut seed);
        assert_eq!(backoff.failures, 1, "it was up, and did not stay");
        assert!((now.after(second / 2)..=now.after(second)).contains(&backoff.retry_at));
        backoff.record_disconnect(second * 60, now, &mut seed);
        assert_eq!((backoff.failures, backoff.retry_at), (0, Instant(0)));
    }

    #[test]
    fn new_address_is_tried_next_and_evicts_the_oldest() {
        let mut peer = PeerState::default();
        for port in 1..=9 {
            assert!(peer.add_address(&format!("host:{port}")));
        }
        assert_eq!(peer.addresses.len(), ADDRESSES_MAX);
        assert_eq!(peer.addresses[..2], ["host:1", "host:9"]);
        assert_eq!(peer.next_address().as_deref(), Some("host:9"));
        assert!(
            !peer.add_address("host:9")
                && !peer.add_address("nonsense")
                && !peer.add_address("a@b:1")
        );
        assert!(peer.confirm_address("host:9") && !peer.confirm_address("host:9"));
        assert_eq!(peer.addresses[..2], ["host:9", "host:1"]);
    }

    #[test]
    fn guesses_never_displace_the_configured_address() {
        let mut peer = PeerState::default();
        peer.set_configured_address(Some("office:1"));
        peer.add_address("office:1");
        for serial in 1..=20 {
            let guess = format!("203.0.113.{serial}:1");
            peer.add_address(&guess);
            assert_eq!(peer.next_address().as_ref(), Some(&guess));
            peer.confirm_address(&guess);
            assert_eq!(peer.addresses[..2], [guess.as_str(), "office:1"]);
        }
    }

    #[test]
    fn ipv4_mapped_addresses_are_canonicalized() {
        let mut peer = PeerState::default();
        assert!(peer.add_address("[::ffff:10.0.0.1]:3901") && !peer.add_address("10.0.0.1:3901"));
        assert!(
            peer.add_address("[2001:db8::1]:3901")
                && peer.add_address("häuschen:1") == peer.add_address("a b:1")
        );
        assert_eq!(peer.addresses, ["10.0.0.1:3901", "[2001:db8::1]:3901"]);
    }
}
