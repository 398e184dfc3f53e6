//! Limits unproven connections: those of nodes before their handshake, and those of clients before their first
//! successful request. At the limit, the oldest is closed instead of refusing the newest, because a real client proves
//! itself soon.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
};

/// Connections are counted per network: an IPv4 address, or an IPv6 /64, the smallest allocation of a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subnet(IpAddr);

impl From<IpAddr> for Subnet {
    fn from(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V4(address) => address.into(),
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        })
    }
}

/// Up to `max` unproven connections. `C` is the handle that closes a connection.
#[derive(Debug)]
pub struct UnprovenConnections<C> {
    max: usize,
    next_id: u64,
    /// Sorted by age.
    open: BTreeMap<u64, (Subnet, C)>,
    /// The number of connections per network.
    networks: BTreeMap<Subnet, usize>,
}

impl<C> UnprovenConnections<C> {
    pub fn new(max: usize) -> Self {
        Self { max, next_id: 0, open: BTreeMap::new(), networks: BTreeMap::new() }
    }

    /// Adds a connection. Returns its ID and, at the limit, the connection to close: the oldest one of the network with
    /// the most connections. So each network keeps its share, however many connections another one opens.
    pub fn add(&mut self, from: IpAddr, connection: C) -> (u64, Option<C>) {
        let (id, network) = (self.next_id, Subnet::from(from));
        self.next_id += 1;
        self.open.insert(id, (network, connection));
        *self.networks.entry(network).or_default() += 1;
        let crowded = self.open.len() > self.max;
        (id, crowded.then(|| self.choose_victim()).and_then(|oldest| self.remove(oldest)))
    }

    /// Removes a connection that has proven itself or ended. `None` if it was closed before.
    pub fn remove(&mut self, id: u64) -> Option<C> {
        let (network, connection) = self.open.remove(&id)?;
        let count = self.networks.get_mut(&network).expect("it is counted");
        *count -= 1;
        if *count == 0 {
            self.networks.remove(&network);
        }
        Some(connection)
    }

    fn choose_victim(&self) -> u64 {
        let most = self.networks.values().max();
        let of_most = |(network, _): &(Subnet, C)| self.networks.get(network) == most;
        let oldest = self.open.iter().find(|(_, connection)| of_most(connection));
        *oldest.expect("one has just been added").0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn oldest_unproven_connection_is_closed_at_the_limit() {
        let mut open = UnprovenConnections::new(2);
        assert_eq!(open.add(parse_ip("10.0.0.1"), 'a'), (0, None));
        assert_eq!(open.add(parse_ip("10.0.0.1"), 'b'), (1, None));
        assert_eq!(open.add(parse_ip("10.0.0.1"), 'c'), (2, Some('a')));
        assert_eq!(open.remove(0), None, "it was closed");
        assert_eq!(open.remove(1), Some('b'), "it has proven itself");
        assert_eq!(open.add(parse_ip("10.0.0.1"), 'd'), (3, None));
    }

    #[test]
    fn one_address_cannot_evict_connections_of_others() {
        let mut open = UnprovenConnections::new(4);
        open.add(parse_ip("10.0.0.1"), 0);
        open.add(parse_ip("10.0.0.2"), 1);
        let closed: Vec<i32> =
            (2..100).filter_map(|each| open.add(parse_ip("10.0.0.3"), each).1).collect();
        assert_eq!(closed, (2..98).collect::<Vec<_>>());
    }

    #[test]
    fn ipv6_addresses_are_grouped_by_64_bit_prefix() {
        let network = |text| Subnet::from(parse_ip(text));
        assert_eq!(network("2001:db8:1:2::1"), network("2001:db8:1:2:ffff::"));
        assert_ne!(network("2001:db8:1:2::1"), network("2001:db8:1:3::1"));
        assert_eq!(network("::ffff:10.0.0.1"), network("10.0.0.1"));
        assert_ne!(network("10.0.0.1"), network("10.0.0.2"));
    }
}
