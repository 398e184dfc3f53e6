//! Limits unproven connections: those of nodes before their handshake, and those of clients before
//! their first successful request. At the limit, the oldest is closed instead of refusing the
//! newest, because a real client proves itself soon.
//!
//! Tenants share the places of proven connections. A connection beyond its tenant's share is
//! served, but stays unproven. So one tenant may use nearly the whole port, and yet a newcomer
//! finds room. Such a tenant loses its stalled connections first.
//!
//! Connections that have been idle for long keep their places only while the port has room.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use mews_base::id::Tenant;

use crate::downloads::SILENCE_MIN;

/// Connections are counted per network: an IPv4 address, or an IPv6 /64, the smallest allocation of
/// a subscriber.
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

/// At the limit, the group with the most unproven connections loses one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    /// The connections from a network that have sent no valid request.
    Network(Subnet),
    /// The connections beyond a tenant's share. If they counted by network, a crowd of visitors
    /// would displace any client that opens two connections at once.
    Tenant(Tenant),
}

#[derive(Debug)]
struct Connection<C> {
    network: Subnet,
    group: Group,
    handle: C,
}

/// Up to `max` unproven connections. `C` is the handle that closes a connection.
#[derive(Debug)]
pub struct UnprovenConnections<C> {
    max: usize,
    next_id: u64,
    /// Sorted by age.
    open: BTreeMap<u64, Connection<C>>,
    /// The number of unproven connections in each group.
    groups: BTreeMap<Group, usize>,
    /// The limits of proven connections, and of these together with the unproven ones.
    proven_max: usize,
    total_max: usize,
    /// The tenant of each proven connection.
    proven: BTreeMap<u64, Tenant>,
    shares: BTreeMap<Tenant, BTreeMap<u64, Connection<C>>>,
}

impl<C> UnprovenConnections<C> {
    pub fn new(max: usize) -> Self {
        Self {
            max,
            next_id: 0,
            open: BTreeMap::new(),
            groups: BTreeMap::new(),
            proven_max: usize::MAX,
            total_max: usize::MAX,
            proven: BTreeMap::new(),
            shares: BTreeMap::new(),
        }
    }

    /// Shares a port with so many connections between tenants. A margin stays for newcomers, and
    /// another one for connections that are closing.
    #[must_use]
    pub fn with_shares(self, connections: usize) -> Self {
        let margin = (connections / 8).min(64);
        Self { total_max: connections - margin, proven_max: connections - 2 * margin, ..self }
    }

    /// Adds a connection. Returns its ID and, at the limit, the connection to close. On a full
    /// port, that is a stalled connection of the tenant with the most. Otherwise it is from the
    /// largest group, so each network keeps its share, however many connections another one opens.
    /// `stall_time` is the time for which a client has kept the node waiting.
    pub fn add(
        &mut self,
        from: IpAddr,
        handle: C,
        stall_time: impl Fn(&C) -> Duration,
    ) -> (u64, Option<C>) {
        let id = self.next_id;
        let network = Subnet::from(from);
        self.next_id += 1;
        self.insert_unproven(id, Connection { network, group: Group::Network(network), handle });
        let closed = if self.open.len() > self.max {
            // Closing a proven connection would leave too many unproven ones.
            self.evict_from_largest_group(stall_time)
        } else if self.open.len() + self.proven.len() > self.total_max {
            self.evict_stalled_of_largest_tenant(&stall_time)
                .or_else(|| self.evict_from_largest_group(stall_time))
        } else {
            None
        };
        (id, closed)
    }

    /// Call it before [`Self::add`], for a port with so many `places`. Once three quarters are
    /// taken, removes the connection to close: the one that has been idle for the longest time, if
    /// that is at least `idle_min`.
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
        let (time, id) = all.map(|(id, connection)| (idle_time(&connection.handle), *id)).max()?;
        if time < idle_min { None } else { self.remove(id) }
    }

    /// Protects a connection from being closed. If all places are taken, it gets one of the tenant
    /// with the most.
    pub fn prove(&mut self, id: u64, tenant: Tenant) {
        let Some(connection) = self.remove_unproven(id) else { return };
        let connection = Connection { group: Group::Tenant(tenant), ..connection };
        if self.proven.len() >= self.proven_max && self.free_place(tenant).is_none() {
            return self.insert_unproven(id, connection);
        }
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

    /// Removes a connection that has ended, or needs no limit any more. `None` if it was closed
    /// before.
    pub fn remove(&mut self, id: u64) -> Option<C> {
        self.remove_unproven(id).or_else(|| self.remove_proven(id)).map(|removed| removed.handle)
    }

    fn remove_proven(&mut self, id: u64) -> Option<Connection<C>> {
        let tenant = self.proven.remove(&id)?;
        let share = self.shares.get_mut(&tenant)?;
        let connection = share.remove(&id);
        if share.is_empty() {
            self.shares.remove(&tenant);
        }
        connection
    }

    fn insert_unproven(&mut self, id: u64, connection: Connection<C>) {
        *self.groups.entry(connection.group).or_default() += 1;
        self.open.insert(id, connection);
    }

    fn remove_unproven(&mut self, id: u64) -> Option<Connection<C>> {
        let connection = self.open.remove(&id)?;
        let count = self.groups.get_mut(&connection.group).expect("it is counted");
        *count -= 1;
        if *count == 0 {
            self.groups.remove(&connection.group);
        }
        Some(connection)
    }

    /// Removes the longest-stalled connection of the tenants with the most connections, unless it
    /// may just be slow. Groups alone would not find it: the connections beyond the shares of many
    /// tenants form groups that are smaller than that of one newcomer.
    fn evict_stalled_of_largest_tenant(
        &mut self,
        stall_time: impl Fn(&C) -> Duration,
    ) -> Option<C> {
        let mut counts = self.groups.clone();
        counts.retain(|group, _| matches!(group, Group::Tenant(_)));
        for (tenant, share) in &self.shares {
            *counts.entry(Group::Tenant(*tenant)).or_default() += share.len();
        }
        let most = counts.values().max()?;
        let all = self.open.iter().chain(self.shares.values().flatten());
        let of_largest = all.filter(|(_, connection)| counts.get(&connection.group) == Some(most));
        let (time, id, group) =
            of_largest.map(|(id, each)| (stall_time(&each.handle), *id, each.group)).max()?;
        if time < SILENCE_MIN {
            return None;
        }
        let closed = self.remove(id);
        // A freed place stays with its tenant, whose oldest unproven connection takes it.
        let oldest = self.open.iter().find(|(_, connection)| connection.group == group);
        if let (Some((&oldest, _)), Group::Tenant(tenant)) = (oldest, group) {
            self.prove(oldest, tenant);
        }
        closed
    }

    /// Leaves one unproven connection fewer, and returns the connection to close.
    fn evict_from_largest_group(&mut self, stall_time: impl Fn(&C) -> Duration) -> Option<C> {
        let most = self.groups.values().max();
        let (&oldest, connection) =
            self.open.iter().find(|(_, connection)| self.groups.get(&connection.group) == most)?;
        let Group::Tenant(tenant) = connection.group else { return self.remove(oldest) };
        let Some(stalled) = self.find_stalled_in_share(tenant, &stall_time) else {
            return self.remove(self.choose_beyond_share(tenant, stall_time)?);
        };
        let closed = self.remove(stalled);
        self.prove(oldest, tenant);
        closed
    }

    /// The proven connection of a tenant that has stalled longest, unless it may just be slow.
    fn find_stalled_in_share(
        &self,
        tenant: Tenant,
        stall_time: impl Fn(&C) -> Duration,
    ) -> Option<u64> {
        let share = self.shares.get(&tenant)?.iter();
        let (time, id) = share.map(|(id, proven)| (stall_time(&proven.handle), *id)).max()?;
        if time < SILENCE_MIN { None } else { Some(id) }
    }

    /// Among the unproven connections of a tenant, the one of the network with the most that has
    /// stalled longest.
    fn choose_beyond_share(
        &self,
        tenant: Tenant,
        stall_time: impl Fn(&C) -> Duration,
    ) -> Option<u64> {
        // The number of connections of each network, and its longest stall.
        let mut networks = BTreeMap::<Subnet, (usize, Option<_>)>::new();
        for (id, connection) in &self.open {
            if connection.group == Group::Tenant(tenant) {
                let (count, longest) = networks.entry(connection.network).or_default();
                *count += 1;
                *longest = Some((stall_time(&connection.handle), Reverse(*id))).max(*longest);
            }
        }
        let (_, longest) = networks.into_values().max()?;
        longest.map(|(_, Reverse(id))| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn never_stalled<C>(_: &C) -> Duration {
        Duration::ZERO
    }

    /// A port with 48 places for proven connections, and 8 for others. A connection is the number
    /// of seconds for which it has stalled.
    struct Port(UnprovenConnections<u64>);

    impl Port {
        /// Serves a visitor from each of 56 networks. `stalls` has the positions of stalled ones.
        fn fill(stalls: &[(u8, u64)]) -> Self {
            let mut port = Self(UnprovenConnections::new(32).with_shares(64));
            for network in 0..56 {
                let stall = stalls.iter().find(|(at, _)| *at == network).map_or(0, |it| it.1);
                assert_eq!(port.serve_visitor(network, stall), None);
            }
            port
        }

        fn connect(&mut self, network: u8, seconds: u64) -> (u64, Option<u64>) {
            self.0.add([10, 0, 0, network].into(), seconds, |it| Duration::from_secs(*it))
        }

        fn serve_visitor(&mut self, network: u8, seconds: u64) -> Option<u64> {
            let (id, closed) = self.connect(network, seconds);
            self.0.prove(id, Tenant::default());
            closed
        }
    }

    #[test]
    fn full_tenant_loses_its_stalled_connections_before_the_active_ones() {
        let mut port = Port::fill(&[(3, 10), (4, 9), (5, 60), (50, 1), (52, 2)]);
        let closed = [100, 101, 102, 103, 104].map(|network| port.serve_visitor(network, 0));
        assert_eq!(closed, [60, 10, 2, 1, 0].map(Some));
    }

    #[test]
    fn parallel_connections_of_a_newcomer_displace_the_crowd_and_not_each_other() {
        let mut port = Port::fill(&[]);
        assert_eq!([1; 4].map(|client| port.connect(200, client).1), [Some(0); 4]);
    }

    #[test]
    fn network_with_the_most_visitors_beyond_the_share_displaces_only_its_own() {
        let mut port = Port::fill(&[(55, 5), (54, 6), (53, 4)]);
        assert_eq!([0; 2].map(|seconds| port.serve_visitor(200, seconds)), [Some(6), Some(5)]);
        assert_eq!([0; 20].map(|seconds| port.serve_visitor(200, seconds)), [Some(0); 20]);
        assert_eq!([100, 101].map(|network| port.serve_visitor(network, 0)), [Some(0), Some(4)]);
    }

    #[test]
    fn crowd_of_visitors_never_displaces_the_paused_download_of_a_key() {
        let mut port = Port::fill(&[]);
        let (paused, _) = port.connect(200, 500);
        port.0.prove(paused, Tenant::of("key"));
        for network in 0..200 {
            assert_ne!(port.serve_visitor(network, 20), Some(500));
            assert_ne!(port.connect(network, 0).1, Some(500));
        }
    }

    /// Fills a port with these connections: the key of each, and its seconds of stall.
    fn fill_with_keys(connections: impl Iterator<Item = (u8, u64)>) -> Port {
        let mut port = Port(UnprovenConnections::new(32).with_shares(64));
        for (key, seconds) in connections {
            let (id, closed) = port.connect(1, seconds);
            assert_eq!(closed, None);
            port.0.prove(id, Tenant::of(&key.to_string()));
        }
        port
    }

    #[test]
    fn idle_pools_of_many_keys_yield_to_the_parallel_connections_of_a_newcomer() {
        let mut port = fill_with_keys((0..56).map(|number| (number % 8, 10 + u64::from(number))));
        let closed = [0; 10].map(|seconds| port.connect(200, seconds).1);
        assert_eq!(closed, [65, 64, 63, 62, 61, 60, 59, 58, 57, 56].map(Some));
    }

    #[test]
    fn only_the_key_with_the_most_connections_loses_one_for_a_stall_of_ten_seconds() {
        // The key 0 has the first 14 connections, and each other key has 7.
        let close_first = |stall_of_largest: u64| {
            let stall = |number| match number {
                0 => stall_of_largest,
                14 => 500,
                _ => 1,
            };
            let key = |number: u8| if number < 14 { 0 } else { number / 7 };
            let mut port = fill_with_keys((0..56).map(|number| (key(number), stall(number))));
            port.connect(200, 0).1
        };
        assert_eq!([10, 9].map(close_first), [Some(10), Some(1)]);
    }

    #[test]
    fn silent_newcomers_beyond_their_limit_displace_only_each_other() {
        let mut port = fill_with_keys((0..24).map(|_| (0, 60)));
        let closed: Vec<u64> = (0..40).filter_map(|_| port.connect(200, 0).1).collect();
        assert_eq!(closed, [0; 8]);
    }

    #[test]
    fn oldest_unproven_connection_is_closed_at_the_limit() {
        let mut open = UnprovenConnections::new(2);
        assert_eq!(open.add(parse_ip("10.0.0.1"), 'a', never_stalled), (0, None));
        assert_eq!(open.add(parse_ip("10.0.0.1"), 'b', never_stalled), (1, None));
        assert_eq!(open.add(parse_ip("10.0.0.1"), 'c', never_stalled), (2, Some('a')));
        assert_eq!(open.remove(0), None, "it was closed");
        assert_eq!(open.remove(1), Some('b'), "it has proven itself");
        assert_eq!(open.add(parse_ip("10.0.0.1"), 'd', never_stalled), (3, None));
    }

    #[test]
    fn one_address_cannot_evict_connections_of_others() {
        let mut open = UnprovenConnections::new(4);
        open.add(parse_ip("10.0.0.1"), 0, never_stalled);
        open.add(parse_ip("10.0.0.2"), 1, never_stalled);
        let closed: Vec<i32> = (2..100)
            .filter_map(|each| open.add(parse_ip("10.0.0.3"), each, never_stalled).1)
            .collect();
        assert_eq!(closed, (2..98).collect::<Vec<_>>());
    }

    #[test]
    fn tenants_get_equal_shares_of_a_full_port() {
        let mut open = UnprovenConnections::new(32).with_shares(64);
        let mut connect = |name: &'static str, count| {
            let each = (0..count).filter_map(|_| {
                let (id, closed) = open.add(parse_ip("10.0.0.1"), name, never_stalled);
                open.prove(id, Tenant::of(name));
                closed
            });
            each.collect::<Vec<_>>()
        };
        assert_eq!(connect("tablet", 80), ["tablet"; 24]);
        assert_eq!(connect("phone", 24), ["tablet"; 24]);
        assert_eq!(connect("tablet", 80), ["tablet"; 80]);
        assert_eq!((0..184).filter_map(|id| open.remove(id)).count(), 56);
        assert!(open.shares.is_empty() && open.groups.is_empty());
    }

    #[test]
    fn idle_connections_yield_to_new_ones_only_on_a_crowded_port() {
        let mut open = UnprovenConnections::new(4);
        // A connection is the number of seconds for which it has been idle.
        let mut connect = |idle: u64| {
            let closed = open.evict_idle(8, Duration::from_secs(30), |it| Duration::from_secs(*it));
            let (id, _) = open.add(parse_ip("10.0.0.1"), idle, never_stalled);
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
