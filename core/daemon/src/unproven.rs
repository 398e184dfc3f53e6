//! Limits unproven connections: those of nodes before their handshake, and those of clients before their first
//! successful request. At the limit, the oldest is closed instead of refusing the newest, because a real client proves
//! itself soon.
//!
//! Tenants share the places of proven connections. A connection beyond its tenant's share is served, but stays unproven.
//! So one tenant may use nearly the whole port, and yet a newcomer finds room.
//!
//! Connections that have been idle for long keep their places only while the port has room.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use mews_base::id::Tenant;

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
    /// The limits of proven connections, and of these together with the unproven ones.
    proven_max: usize,
    total_max: usize,
    /// The tenant of each proven connection.
    proven: BTreeMap<u64, Tenant>,
    shares: BTreeMap<Tenant, BTreeMap<u64, (Subnet, C)>>,
}

impl<C> UnprovenConnections<C> {
    pub fn new(max: usize) -> Self {
        Self {
            max,
            next_id: 0,
            open: BTreeMap::new(),
            networks: BTreeMap::new(),
            proven_max: usize::MAX,
            total_max: usize::MAX,
            proven: BTreeMap::new(),
            shares: BTreeMap::new(),
        }
    }

    /// Shares a port with so many connections between tenants. A margin stays for newcomers, and another one for
    /// connections that are closing.
    #[must_use]
    pub fn with_shares(self, connections: usize) -> Self {
        let margin = (connections / 8).min(64);
        Self { total_max: connections - margin, proven_max: connections - 2 * margin, ..self }
    }

    /// Adds a connection. Returns its ID and, at the limit, the connection to close: the oldest one of the network with
    /// the most connections. So each network keeps its share, however many connections another one opens.
    pub fn add(&mut self, from: IpAddr, connection: C) -> (u64, Option<C>) {
        let id = self.next_id;
        let network = Subnet::from(from);
        self.next_id += 1;
        self.insert_unproven(id, (network, connection));
        let crowded =
            self.open.len() > self.max || self.open.len() + self.proven.len() > self.total_max;
        (id, crowded.then(|| self.choose_victim()).and_then(|oldest| self.remove(oldest)))
    }

    /// Call it before [`Self::add`], for a port with so many `places`. Once three quarters are taken, removes the connection
    /// to close: the one that has been idle for the longest time, if that is at least `idle_min`.
    pub fn evict_idle(
        &mut self,
        places: usize,
        idle_min: Duration,
        idle_time: impl Fn(&C) -> Duration,
    ) -> Option<C> {
        if (self.open.len() + self.proven.len() + 1) * 4 <= places * 3 {
            return None;
        }
        let all = self.open.iter().chain(self.shares.values().flatten());
        let (time, id) = all.map(|(id, (_, connection))| (idle_time(connection), *id)).max()?;
        if time < idle_min { None } else { self.remove(id) }
    }

    /// Protects a connection from being closed. If all places are taken, it gets one of the tenant with the most.
    pub fn prove(&mut self, id: u64, tenant: Tenant) {
        if !self.open.contains_key(&id)
            || (self.proven.len() >= self.proven_max && self.free_place(tenant).is_none())
        {
            return;
        }
        let connection = self.remove_unproven(id).expect("checked above");
        self.proven.insert(id, tenant);
        self.shares.entry(tenant).or_default().insert(id, connection);
    }

    /// `None` if this tenant has its share already.
    fn free_place(&mut self, tenant: Tenant) -> Option<()> {
        let own = self.shares.get(&tenant).map_or(0, BTreeMap::len);
        let largest = self.shares.values().max_by_key(|share| share.len());
        let newest = *largest.filter(|share| share.len() > own + 1)?.keys().next_back()?;
        let connection = self.remove_proven(newest)?;
        self.insert_unproven(newest, connection);
        Some(())
    }

    /// Removes a connection that has ended, or needs no limit any more. `None` if it was closed before.
    pub fn remove(&mut self, id: u64) -> Option<C> {
        self.remove_unproven(id).or_else(|| self.remove_proven(id)).map(|(_, handle)| handle)
    }

    fn remove_proven(&mut self, id: u64) -> Option<(Subnet, C)> {
        let tenant = self.proven.remove(&id)?;
        let share = self.shares.get_mut(&tenant)?;
        let connection = share.remove(&id);
        if share.is_empty() {
            self.shares.remove(&tenant);
        }
        connection
    }

    fn insert_unproven(&mut self, id: u64, connection: (Subnet, C)) {
        *self.networks.entry(connection.0).or_default() += 1;
        self.open.insert(id, connection);
    }

    fn remove_unproven(&mut self, id: u64) -> Option<(Subnet, C)> {
        let (network, connection) = self.open.remove(&id)?;
        let count = self.networks.get_mut(&network).expect("it is counted");
        *count -= 1;
        if *count == 0 {
            self.networks.remove(&network);
        }
        Some((network, connection))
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
    fn tenants_get_equal_shares_of_a_full_port() {
        let mut open = UnprovenConnections::new(32).with_shares(64);
        let mut connect = |name: &'static str, count| {
            let each = (0..count).filter_map(|_| {
                let (id, closed) = open.add(parse_ip("10.0.0.1"), name);
                open.prove(id, Tenant::of(name));
                closed
            });
            each.collect::<Vec<_>>()
        };
        assert_eq!(connect("tablet", 80), ["tablet"; 24]);
        assert_eq!(connect("phone", 24), ["tablet"; 24]);
        assert_eq!(connect("tablet", 80), ["tablet"; 80]);
        assert_eq!((0..184).filter_map(|id| open.remove(id)).count(), 56);
        assert!(open.shares.is_empty() && open.networks.is_empty());
    }

    #[test]
    fn idle_connections_yield_to_new_ones_only_on_a_crowded_port() {
        let mut open = UnprovenConnections::new(4);
        // A connection is the number of seconds for which it has been idle.
        let mut connect = |idle: u64| {
            let closed = open.evict_idle(8, Duration::from_secs(30), |it| Duration::from_secs(*it));
            let (id, _) = open.add(parse_ip("10.0.0.1"), idle);
            open.prove(id, Tenant::default());
            closed
        };
        assert_eq!([40, 120, 0, 29, 30, 0].map(&mut connect), [None; 6]);
        assert_eq!([0; 4].map(&mut connect), [Some(120), Some(40), Some(30), None]);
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
