//! Connection attempts: direct ones, and the legs of those through a relay.

use std::{collections::BTreeMap, time::Duration};

use mews_core::{
    id::NodeId,
    node::{LinkId, RelayLeg, Ticket},
};

use super::{ConnectionEnd, Net, NetConditions, NetEvent, PORT, SimConnection, lines};
use crate::{
    host::Host,
    world::{self, World},
};

/// The timeout of a connection attempt without an answer.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The beginning of addresses that work only within a zone.
const LOCAL_PREFIX: &str = "local-";

pub struct DialAttempt {
    pub host: usize,
    /// The host's id for the connection.
    pub link: LinkId,
    pub address: String,
    /// The node that must answer.
    pub expected: Option<NodeId>,
    pub leg: Option<RelayLeg>,
}

/// Whether two running hosts accept each other.
fn shake_hands(world: &World, hosts: &mut [Host], one: usize, other: usize) -> bool {
    let find_secret = |host: usize| Some(hosts[host].keyring()?.secret()?.0);
    let proven = find_secret(one).filter(|secret| Some(*secret) == find_secret(other));
    [(other, one), (one, other)].into_iter().all(|(host, peer)| {
        let peer = hosts[peer].node;
        hosts[host].admit_peer(world, peer, proven)
    })
}

impl Net {
    /// The host at its public address, or at the one in its own network.
    fn find_host(&self, address: &str) -> Option<usize> {
        if let Ok(socket) = address.parse() {
            return self.find_host_by_socket(socket);
        }
        if self.do_names_fail {
            return None;
        }
        let (name, port) = address.rsplit_once(':')?;
        let host = name.strip_prefix("host-").or(name.strip_prefix(LOCAL_PREFIX))?.parse().ok()?;
        (port.parse() == Ok(PORT) && host < self.zones.len()).then_some(host)
    }

    /// Whether a host accepts connections at its public address.
    pub fn is_open(&self, host: usize) -> bool {
        let NetConditions { has_nat, open_zones, .. } = &self.conditions;
        let zone = self.zones[host];
        !has_nat || open_zones.contains(&zone) || (open_zones.is_empty() && zone == self.zones[0])
    }

    /// Opens the zone of a host.
    pub fn forward_port(&mut self, host: usize) {
        let open = (0..self.zones.len()).filter(|it| *it == host || self.is_open(*it));
        let zones: Vec<usize> = open.map(|it| self.zones[it]).collect();
        self.conditions.open_zones.extend(zones);
    }

    /// Whether two hosts can have a direct connection.
    pub fn can_link(&self, one: usize, other: usize) -> bool {
        let has_route =
            self.zones[one] == self.zones[other] || self.is_open(one) || self.is_open(other);
        has_route && !self.is_blocked(one, other)
    }

    /// Whether a connection attempt would arrive.
    pub fn can_dial_address(&self, from: usize, address: &str) -> bool {
        let Some(to) = self.find_host(address) else { return false };
        let has_route = if address.starts_with(LOCAL_PREFIX) {
            self.zones[to] == self.zones[from]
        } else {
            self.is_open(to)
        };
        has_route && !self.is_blocked(from, to)
    }

    pub(super) fn begin_dial(&mut self, world: &mut World, dial: DialAttempt) {
        let DialAttempt { host, link, ref address, .. } = dial;
        self.dials.insert((host, link));
        let to = self.find_host(address).filter(|_| self.can_dial_address(host, address));
        let wait = to.map_or(DIAL_TIMEOUT, |to| self.latency(host, to, 0) * 4);
        world.trace.record_unhashed(world.now, || format!("host {host} dials {address}"));
        world.schedule(
            wait,
            world::WorldEvent::Net(NetEvent::DialArrives(dial, self.crash_counts[host])),
        );
    }

    /// Whether the process that has dialled still waits.
    fn is_dial_pending(&self, dial: &DialAttempt, crash_count: u64) -> bool {
        self.crash_counts[dial.host] == crash_count && self.dials.contains(&(dial.host, dial.link))
    }

    fn fail_dial(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        dial: &DialAttempt,
        reason: &str,
    ) {
        self.dials.remove(&(dial.host, dial.link));
        hosts[dial.host].link_down(world, dial.link, reason);
    }

    pub(super) fn end_dial(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        dial: DialAttempt,
        crash_count: u64,
    ) {
        if !hosts[dial.host].is_up() || !self.is_dial_pending(&dial, crash_count) {
            return;
        }
        let Some(to) = self.find_host(&dial.address) else {
            return self.fail_dial(world, hosts, &dial, "no such host");
        };
        let is_welcome = hosts[to].is_up()
            && match dial.leg {
                Some(leg) => hosts[to].admit_leg(world, leg.ticket),
                None => dial.expected.is_none_or(|id| id == hosts[to].node),
            };
        if !self.can_dial_address(dial.host, &dial.address) {
            self.fail_dial(world, hosts, &dial, "timed out");
        } else if !is_welcome {
            hosts[dial.host].record_refused_dial(dial.link);
            self.fail_dial(world, hosts, &dial, "refused");
        } else if let Some(leg) = dial.leg {
            self.join_leg(world, hosts, leg.ticket, (dial, crash_count, to));
        } else if !shake_hands(world, hosts, dial.host, to) {
            self.fail_dial(world, hosts, &dial, "locked out");
        } else {
            let from = dial.host;
            let protocol = hosts[dial.host].protocol().min(hosts[to].protocol());
            let source = self.format_source(from, 40_000 + (self.next_id % 20_000) as u16);
            let dialler = hosts[from].node;
            let theirs = hosts[to].link_accepted(world, dialler, protocol, source);
            self.add_connection(world, [(from, dial.link), (to, theirs)], None);
            if let Some(reached) = self.find_socket(to) {
                hosts[from].record_reached_address(dial.link, reached);
            }
            self.report_link_up(world, hosts, dial, to);
        }
    }

    fn join_leg(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        ticket: Ticket,
        leg: (DialAttempt, u64, usize),
    ) {
        let Some((first, crash_count, relay)) = self.waiting_legs.remove(&ticket) else {
            self.waiting_legs.insert(ticket, leg);
            return world
                .schedule(DIAL_TIMEOUT, world::WorldEvent::Net(NetEvent::RelayTimeout(ticket)));
        };
        let (second, ..) = leg;
        if !self.is_dial_pending(&first, crash_count) {
            return self.fail_dial(world, hosts, &second, "closed");
        }
        let one = first.host;
        let other = second.host;
        if !shake_hands(world, hosts, one, other) {
            self.fail_dial(world, hosts, &first, "locked out");
            return self.fail_dial(world, hosts, &second, "locked out");
        }
        world.stats.relayed += 1;
        self.add_connection(world, [(one, first.link), (other, second.link)], Some(relay));
        self.report_link_up(world, hosts, first, other);
        self.report_link_up(world, hosts, second, one);
    }

    pub(super) fn drop_leg(&mut self, world: &mut World, hosts: &mut [Host], ticket: Ticket) {
        if let Some((dial, crash_count, _)) = self.waiting_legs.remove(&ticket)
            && self.is_dial_pending(&dial, crash_count)
        {
            self.fail_dial(world, hosts, &dial, "timed out");
        }
    }

    fn report_link_up(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        dial: DialAttempt,
        peer: usize,
    ) {
        let DialAttempt { host, link, address, .. } = dial;
        self.dials.remove(&(host, link));
        if self.conditions.has_nat {
            hosts[host].record_local_address(format!("{LOCAL_PREFIX}{host}:{PORT}"));
        }
        let protocol = hosts[host].protocol().min(hosts[peer].protocol());
        hosts[host].link_up(world, link, self.node_ids[peer], protocol, address);
    }

    fn add_connection(
        &mut self,
        world: &mut World,
        ends: [(usize, LinkId); 2],
        relay: Option<usize>,
    ) {
        let number = self.next_id;
        self.next_id += 1;
        self.ends.extend([(ends[0], (number, 0)), (ends[1], (number, 1))]);
        let [(from, _), (to, _)] = ends;
        world.trace.record_lazily(world.now, &[2, from as u64, to as u64], || {
            let through = relay.map_or_default(|relay| format!(" through {relay}"));
            format!("host {from} is connected to {to}{through} by connection {number}")
        });
        let ends = ends.map(|(host, link)| ConnectionEnd {
            host,
            node: self.node_ids[host],
            link,
            alive: true,
            rtt: None,
        });
        let wire =
            self.conditions.uplink_rate.map(|_| lines::open_wire(world, &mut self.rng, number));
        let calls = BTreeMap::new();
        let held_events = Vec::new();
        self.conns.insert(
            number,
            SimConnection { ends, calls, held_events, relay, is_severed: false, wire },
        );
    }
}
