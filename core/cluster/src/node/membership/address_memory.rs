//! What a node remembers about the addresses of a peer: which of them last, and which have changed.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use mews_base::{
    id::NodeId,
    time::{Now, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{Membership, links::Link};
use crate::{
    address::{is_local, is_public_ip, parse_ip},
    node::gossip::{LINES_MAX, MovedPeer},
};

/// A guessed address that has changed within this time is expected to change again.
const CHANGE_PERIOD: Duration = Duration::from_hours(30 * 24);

/// Kept in the file of peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressMemory {
    /// The address that the operator has set at the peer.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub(super) configured: Option<String>,
    /// The `IP:PORT` at which the peer has last answered for each name among its addresses.
    #[serde(rename = "r", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) resolved: BTreeMap<String, String>,
    /// The public IP address at which this node has last reached the peer without a name. Sources
    /// of incoming connections do not count: the peer may send from another address.
    #[serde(rename = "g", default, skip_serializing_if = "Option::is_none")]
    guess: Option<IpAddr>,
    /// When `guess` has last changed.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    changed_at: Option<Timestamp>,
    /// The source of the peer's last incoming connection, unless the peer has moved on since.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub(super) caller: Option<IpAddr>,
}

impl AddressMemory {
    /// Records that the peer has answered at `reached` when this node dialled `address`.
    pub(super) fn record_dial(&mut self, address: &str, reached: SocketAddr, now: Timestamp) {
        let ip = reached.ip().to_canonical();
        let is_name = parse_ip(address).is_none();
        if is_name {
            self.resolved.insert(address.to_owned(), reached.to_string());
        }
        if !is_public_ip(ip) {
            self.guess = None;
            self.changed_at = None;
        } else if !is_name {
            self.record_guess(ip, now);
        }
    }

    fn record_guess(&mut self, ip: IpAddr, now: Timestamp) {
        let before = self.guess.replace(ip);
        // A peer can have an address of each family at once.
        if before.is_some_and(|before| before != ip && before.is_ipv4() == ip.is_ipv4()) {
            self.changed_at = Some(now);
            self.caller.take_if(|caller| *caller != ip);
        }
    }

    /// Whether this node reaches the peer only at a guessed address that has changed recently.
    fn has_moved(&self, now: Timestamp) -> bool {
        // A change far in the future is not recent either, because the clock may have been far
        // ahead when it was recorded.
        let is_recent =
            |at: Timestamp| now < at.after(CHANGE_PERIOD) && at < now.after(CHANGE_PERIOD);
        let mut named = self.resolved.values().filter_map(|address| parse_ip(address));
        let has_lasting_address =
            self.configured.as_deref().is_some_and(may_work_elsewhere) || named.any(is_public_ip);
        !has_lasting_address && self.changed_at.is_some_and(is_recent)
    }

    /// The rank of an address among the peer's others: the configured one, names, then guesses.
    pub(super) fn rank_address(&self, address: &str) -> u8 {
        if self.configured.as_deref() == Some(address) {
            0
        } else if self.resolved.contains_key(address) {
            1
        } else {
            2
        }
    }
}

/// Whether nodes in other networks may find a node at the address that it announces. A node also
/// announces the local IP address of an invitation, and that must not silence the warning about
/// changing addresses.
fn may_work_elsewhere(address: &str) -> bool {
    parse_ip(address).is_none() || !is_local(address)
}

impl Membership {
    /// Puts the peers whose addresses have changed into this node's gossip.
    pub(super) fn publish_moved_peers(&mut self, now: Now) {
        // Any peer can find a node that has a configured address.
        if self.info.address.as_deref().is_some_and(may_work_elsewhere) {
            self.info.network.moved_peers.clear();
            return;
        }
        let moved = self.up_peers().filter(|(_, peer)| peer.memory.has_moved(now.wall));
        let moved = moved
            .map(|(id, peer)| MovedPeer { peer: id, has_called: peer.memory.caller.is_some() });
        self.info.network.moved_peers = moved.take(LINES_MAX).collect();
    }

    /// The address for a leg to a relay. The IP address of the connection to the relay is known to
    /// work, whereas its name may have stopped resolving.
    pub(super) fn find_relay_address(&self, id: NodeId) -> Option<String> {
        let relay = self.peers.get(&id)?;
        let best = relay.addresses.first()?;
        let Some(last) = relay.memory.resolved.get(best) else { return Some(best.clone()) };
        let uses_last = |link: &Link| link.outbound || parse_ip(&link.address) == parse_ip(last);
        let link = self.link_to(id).and_then(|link| self.links.get(link));
        Some(if link.is_some_and(uses_last) { last } else { best }.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_hours(24);
    const NOW: Timestamp = Timestamp(1_750_000_000_000);

    fn dial_in_turn(addresses: &[&str]) -> AddressMemory {
        let mut memory = AddressMemory::default();
        for address in addresses {
            memory.record_dial(address, address.parse().unwrap(), NOW);
        }
        memory
    }

    #[test]
    fn only_a_new_public_address_is_a_move() {
        for (addresses, has_moved) in [
            (&["203.0.113.1:1", "203.0.113.2:1"][..], true),
            (&["203.0.113.1:1", "203.0.113.1:2"], false),
            (&["203.0.113.1:1", "[2001:db8::1]:1"], false),
            (&["192.168.1.1:1", "203.0.113.1:1"], false),
            (&["100.64.0.1:1", "100.64.0.2:1"], false),
            (&["203.0.113.1:1", "203.0.113.2:1", "10.0.0.1:1"], false),
        ] {
            assert_eq!(dial_in_turn(addresses).has_moved(NOW), has_moved, "{addresses:?}");
        }
    }

    #[test]
    fn move_counts_for_30_days_or_until_a_public_name_works() {
        let mut memory = dial_in_turn(&["203.0.113.1:1", "203.0.113.2:1"]);
        assert!(memory.has_moved(NOW.after(29 * DAY)));
        assert!(!memory.has_moved(NOW.after(30 * DAY)) && !memory.has_moved(NOW.before(30 * DAY)));
        memory.record_dial("office.example.org:1", "203.0.113.2:1".parse().unwrap(), NOW);
        assert!(!memory.has_moved(NOW));
    }

    #[test]
    fn configured_address_hides_a_move_unless_it_is_a_local_ip_address() {
        let mut memory = dial_in_turn(&["203.0.113.1:1", "203.0.113.2:1"]);
        for (configured, has_moved) in
            [("office:1", false), ("100.64.0.1:1", false), ("192.168.1.7:1", true)]
        {
            memory.configured = Some(configured.to_owned());
            assert_eq!(memory.has_moved(NOW), has_moved, "{configured}");
        }
    }

    #[test]
    fn call_from_the_previous_address_is_forgotten() {
        for (caller, is_kept) in [("203.0.113.1:1", false), ("203.0.113.2:1", true)] {
            let mut memory = dial_in_turn(&["203.0.113.1:1"]);
            memory.caller = parse_ip(caller);
            memory.record_dial("203.0.113.2:1", "203.0.113.2:1".parse().unwrap(), NOW);
            assert_eq!(memory.caller.is_some(), is_kept);
        }
    }
}
