//! The network between hosts: connections, message delays and partitions.
//!
//! It models TCP with the wire's session on top. Messages arrive complete and once, and requests of
//! one connection may overtake each other. A lost message eventually breaks its connection. With
//! [`NetConditions::uplink_rate`], the real wire protocol runs over lines with a rate and a queue
//! instead.

mod addresses;
mod calls;
mod dial;
mod lines;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use mews_core::{
    effect::{EffectId, PeerError},
    id::NodeId,
    node::{LinkId, Ticket},
    rpc::ExpectedReply,
    time::Instant,
    wire::{Message, Priority, RequestTimeout},
};

use crate::{
    host::Host,
    rng::Rng,
    world::{self, World},
};
pub use dial::DialAttempt;
use lines::WireEnd;
pub use lines::ZoneLine;

/// The timeout of a silent connection, as in the wire protocol.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// The bytes per second of a line without a limit.
const FAST_RATE: u64 = 100_000_000;

/// The port on which every node listens.
pub const PORT: u16 = 3901;

/// The caller of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// The effect of a task.
    Task(u64, EffectId),
    /// The node itself.
    Node(EffectId),
}

/// Identifies a request that a host serves, for its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallToken {
    conn: u64,
    stream: u64,
    /// The end that sent the request.
    from: usize,
}

/// Output of a host to the network.
pub enum NetOutput {
    Dial(DialAttempt),
    Close {
        host: usize,
        link: LinkId,
    },
    Call(OutgoingCall),
    Reply(CallToken, Message),
    /// Stop waiting for the answer to a task's call.
    Cancel {
        host: usize,
        caller: Caller,
    },
}

/// A request to send.
pub struct OutgoingCall {
    pub host: usize,
    pub link: LinkId,
    pub caller: Caller,
    /// The kind of answer that a task expects.
    pub expect: Option<ExpectedReply>,
    pub message: Message,
    pub priority: Priority,
    pub timeout: RequestTimeout,
}

/// A scheduled event in the network.
pub enum NetEvent {
    /// A connection attempt arrives. The number identifies the process that made it: the count of
    /// processes that had ended on its host.
    DialArrives(DialAttempt, u64),
    /// A relay stops waiting for the second leg.
    RelayTimeout(Ticket),
    /// The next bytes from one end of a connection have passed a hop.
    Bytes {
        conn: u64,
        from: usize,
        hop: usize,
    },
    /// A timer of the wire protocol at one end of a connection.
    WireTimer(u64, usize),
    Request(CallToken, Priority, Message),
    Reply(CallToken, Message),
    CallTimeout(CallToken),
    /// Checks whether a connection has been silent for too long.
    SilenceCheck(u64),
    /// One end of a connection learns that it is broken.
    Disconnected(u64, usize),
}

/// The latency, bandwidth and reliability of the network.
#[derive(Clone, Debug)]
pub struct NetConditions {
    /// One-way latency between zones, in microseconds.
    pub far_us: u64,
    /// One-way latency within a zone, in microseconds.
    pub near_us: u64,
    /// One message in this many is delayed by up to half a second; 0 for none.
    pub late_every: u64,
    /// One message in this many breaks its connection; 0 for none.
    pub reset_every: u64,
    /// The bytes per second that can leave each zone, if that is limited.
    pub uplink_rate: Option<u64>,
    /// The zones whose lines differ from that.
    pub lines: BTreeMap<usize, ZoneLine>,
    /// Whether only the hosts of the open zones accept connections at their public addresses.
    pub has_nat: bool,
    /// The zones with a forwarded port. If it is empty, that is the zone of the first host.
    pub open_zones: BTreeSet<usize>,
}

impl Default for NetConditions {
    fn default() -> Self {
        Self {
            far_us: 5_000,
            near_us: 300,
            late_every: 64,
            reset_every: 0,
            uplink_rate: None,
            lines: BTreeMap::new(),
            has_nat: false,
            open_zones: BTreeSet::new(),
        }
    }
}

/// Messages that were sent, and their bytes without framing and encryption.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub messages: u64,
    pub bytes: u64,
}

impl std::ops::Sub for Traffic {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        Self { messages: self.messages - before.messages, bytes: self.bytes - before.bytes }
    }
}

struct ConnectionEnd {
    host: usize,
    /// The host may be another node by now.
    node: NodeId,
    link: LinkId,
    alive: bool,
    /// The round-trip time, smoothed as in the wire protocol.
    rtt: Option<Duration>,
}

struct OpenCall {
    /// The end that sent the request.
    from: usize,
    begun: Instant,
    caller: Caller,
    expect: Option<ExpectedReply>,
}

struct SimConnection {
    ends: [ConnectionEnd; 2],
    calls: BTreeMap<u64, OpenCall>,
    /// Messages that are held back by a partition.
    held_events: Vec<NetEvent>,
    /// The host through which it goes, if any.
    relay: Option<usize>,
    /// The relay's process has ended, or an address on the path has changed.
    is_severed: bool,
    /// The real wire protocol, which runs only if uplinks have a rate.
    wire: Option<Box<[WireEnd; 2]>>,
}

impl SimConnection {
    /// The pairs of hosts that the bytes from one end pass.
    fn list_hops(&self, from: usize) -> Vec<(usize, usize)> {
        let first = self.ends[from].host;
        let last = self.ends[1 - from].host;
        self.relay.map_or(vec![(first, last)], |relay| vec![(first, relay), (relay, last)])
    }
}

pub struct Net {
    pub conditions: NetConditions,
    rng: Rng,
    zones: Vec<usize>,
    node_ids: Vec<NodeId>,
    /// By host.
    ips: BTreeMap<usize, IpAddr>,
    /// Whether no name resolves.
    pub do_names_fail: bool,
    /// The number of processes that have ended on each host. A connection attempt ends with its
    /// process. The next process uses the same ids again, so a late answer would be taken for
    /// another connection.
    crash_counts: Vec<u64>,
    /// The connection attempts that their nodes have not given up.
    dials: BTreeSet<(usize, LinkId)>,
    /// Legs that wait at their relay, each with the number of its process, and with the relay.
    waiting_legs: BTreeMap<Ticket, (DialAttempt, u64, usize)>,
    /// When the queue of each zone's uplink will be empty.
    uplinks_free: BTreeMap<usize, Instant>,
    downlinks_free: BTreeMap<usize, Instant>,
    /// The bytes that have crossed each zone's uplink, if that has a rate.
    pub uploaded: BTreeMap<usize, u64>,
    conns: BTreeMap<u64, SimConnection>,
    ends: BTreeMap<(usize, LinkId), (u64, usize)>,
    callers: BTreeMap<(usize, Caller), CallToken>,
    /// Pairs of hosts (from, to) whose messages do not arrive.
    blocked: BTreeSet<(usize, usize)>,
    /// The number of bytes of blocks sent, by (from, to).
    pub block_bytes: BTreeMap<(usize, usize), u64>,
    /// The traffic of requests and jobs.
    pub task_traffic: Traffic,
    gossip_traffic: Traffic,
    /// Pairs of hosts whose messages are slower by this factor.
    slowdowns: BTreeMap<(usize, usize), u32>,
    /// By host.
    schedules: BTreeMap<usize, mews_core::wire::TrafficSchedule>,
    next_id: u64,
}

impl Net {
    /// A network of hosts with these zones and node ids.
    pub fn new(
        rng: Rng,
        conditions: NetConditions,
        zones: Vec<usize>,
        node_ids: Vec<NodeId>,
    ) -> Self {
        Self {
            conditions,
            rng,
            crash_counts: vec![0; zones.len()],
            zones,
            node_ids,
            ips: BTreeMap::new(),
            do_names_fail: false,
            dials: BTreeSet::new(),
            waiting_legs: BTreeMap::new(),
            uplinks_free: BTreeMap::new(),
            downlinks_free: BTreeMap::new(),
            uploaded: BTreeMap::new(),
            conns: BTreeMap::new(),
            ends: BTreeMap::new(),
            callers: BTreeMap::new(),
            blocked: BTreeSet::new(),
            block_bytes: BTreeMap::new(),
            task_traffic: Traffic::default(),
            gossip_traffic: Traffic::default(),
            slowdowns: BTreeMap::new(),
            schedules: BTreeMap::new(),
            next_id: 0,
        }
    }

    /// A host that has lost its key starts as another node.
    pub fn set_node_id(&mut self, host: usize, node: NodeId) {
        self.node_ids[host] = node;
    }

    pub fn add_host(&mut self, zone: usize, name: NodeId) {
        self.zones.push(zone);
        self.node_ids.push(name);
        self.crash_counts.push(0);
    }

    pub fn zone(&self, host: usize) -> usize {
        self.zones[host]
    }

    /// All traffic so far.
    pub fn traffic(&self) -> Traffic {
        let tasks = self.task_traffic;
        let gossip = self.gossip_traffic;
        Traffic { messages: tasks.messages + gossip.messages, bytes: tasks.bytes + gossip.bytes }
    }

    /// The address at which a host listens.
    pub fn address(host: usize) -> String {
        format!("host-{host}:{PORT}")
    }

    /// Counts a message that is sent now. Payloads of tasks' messages are blocks.
    fn count_message(&mut self, token: CallToken, from: usize, caller: Caller, message: &Message) {
        let is_task = matches!(caller, Caller::Task(..));
        let traffic = if is_task { &mut self.task_traffic } else { &mut self.gossip_traffic };
        traffic.messages += 1;
        traffic.bytes += message.len() as u64;
        if is_task && !message.payload.is_empty() {
            let ends = &self.conns[&token.conn].ends;
            let hosts = (ends[from].host, ends[1 - from].host);
            *self.block_bytes.entry(hosts).or_default() += message.payload.len() as u64;
        }
    }

    fn draw_delay(&mut self, world: &World, conn: u64, from: usize, bytes: usize) -> Duration {
        if world.has_exact_timing {
            return Duration::from_micros(self.conditions.far_us);
        }
        let hops = self.conns[&conn].list_hops(from);
        hops.into_iter().map(|(a, b)| self.latency(a, b, bytes)).sum()
    }

    fn is_cut(&self, conn: &SimConnection) -> bool {
        conn.list_hops(0).into_iter().any(|(a, b)| self.is_blocked(a, b))
    }

    fn is_working(&self, conn: &SimConnection) -> bool {
        conn.ends.iter().all(|end| end.alive) && !conn.is_severed && !self.is_cut(conn)
    }

    /// The connections of a host that carry messages both ways: the peer and the number of each.
    pub(crate) fn list_working_connections(
        &self,
        host: usize,
    ) -> impl Iterator<Item = (usize, u64)> {
        let working = self.conns.iter().filter(|(_, conn)| self.is_working(conn));
        working.filter_map(move |(number, conn)| {
            let own = conn.ends.iter().position(|end| end.host == host)?;
            Some((conn.ends[1 - own].host, *number))
        })
    }

    fn latency(&mut self, from: usize, to: usize, bytes: usize) -> Duration {
        let conditions = &self.conditions;
        let base =
            if self.zones[from] == self.zones[to] { conditions.near_us } else { conditions.far_us };
        let late_every = conditions.late_every;
        let mut micros = base + self.rng.below(base / 4 + 2) + bytes as u64 * 1_000_000 / FAST_RATE;
        if self.rng.one_in(late_every) {
            micros += self.rng.below(500_000);
        }
        let slow = self.slowdowns.get(&(from.min(to), from.max(to))).copied().unwrap_or(1);
        Duration::from_micros(micros * u64::from(slow))
    }

    fn is_blocked(&self, a: usize, b: usize) -> bool {
        self.blocked.contains(&(a, b)) || self.blocked.contains(&(b, a))
    }

    /// From now on, nothing gets from `from` to `to`, and no connection between them survives.
    pub fn cut(&mut self, world: &mut World, from: &[usize], to: &[usize]) {
        for a in from {
            self.blocked.extend(to.iter().filter(|b| *b != a).map(|b| (*a, *b)));
        }
        world.trace.record(world.now, format_args!("nothing gets from {from:?} to {to:?}"));
        let across = self.conns.iter().filter(|(_, conn)| self.is_cut(conn));
        for conn in across.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            world.schedule(SILENCE_TIMEOUT, world::WorldEvent::Net(NetEvent::SilenceCheck(conn)));
        }
    }

    /// Removes all partitions and slowdowns.
    pub fn heal(&mut self, world: &mut World) {
        self.blocked.clear();
        self.slowdowns.clear();
        world.trace.record(world.now, format_args!("the network is whole"));
        let held: Vec<NetEvent> = self
            .conns
            .values_mut()
            .flat_map(|conn| std::mem::take(&mut conn.held_events))
            .collect();
        for event in held {
            let wait = Duration::from_micros(200 + self.rng.below(1_000_000));
            world.schedule(wait, world::WorldEvent::Net(event));
        }
    }

    /// From now on, all messages between the two hosts are slower by this factor.
    pub fn slow_down(&mut self, world: &mut World, a: usize, b: usize, times: u32) {
        world.trace.record(world.now, format_args!("between {a} and {b} all takes {times} times"));
        self.slowdowns.insert((a.min(b), a.max(b)), times);
    }

    /// Whether no calls are in flight.
    pub fn is_idle(&self) -> bool {
        self.conns.values().all(|conn| conn.calls.is_empty())
    }

    /// Breaks all connections of a host, as the restart of its router does.
    pub(crate) fn reset_connections_of(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        host: usize,
    ) {
        let own =
            self.conns.iter().filter(|(_, conn)| conn.ends.iter().any(|end| end.host == host));
        for conn in own.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.reset_connection(world, hosts, conn);
        }
    }

    /// Breaks a random connection, if there is any.
    pub fn reset_random_connection(&mut self, world: &mut World, hosts: &mut [Host]) {
        let conns: Vec<u64> = self.conns.keys().copied().collect();
        if !conns.is_empty() {
            let conn = self.rng.pick(&conns);
            self.reset_connection(world, hosts, conn);
        }
    }

    fn reset_connection(&mut self, world: &mut World, hosts: &mut [Host], conn: u64) {
        world.stats.resets += 1;
        world.last_reset = Some(world.now);
        self.report_broken(world, hosts, conn, 0);
        self.report_broken(world, hosts, conn, 1);
    }

    /// Handles the end of a host's process. Its peers learn of it now, or after the timeout.
    pub fn handle_crash(&mut self, world: &mut World, host: usize) {
        self.crash_counts[host] += 1;
        self.callers.retain(|(of, _), _| *of != host);
        let mut gone = Vec::new();
        for (number, conn) in &mut self.conns {
            if conn.relay == Some(host) {
                conn.is_severed = true;
                gone.extend([(*number, 0), (*number, 1)]);
            }
            for at in [0, 1] {
                if conn.ends[at].host == host && conn.ends[at].alive {
                    conn.ends[at].alive = false;
                    self.ends.remove(&(host, conn.ends[at].link));
                    conn.calls.retain(|_, open| open.from != at);
                    gone.push((*number, 1 - at));
                }
            }
        }
        let silent = self.rng.one_in(2);
        for (conn, end) in gone {
            let wait = if silent {
                SILENCE_TIMEOUT
            } else {
                Duration::from_micros(self.rng.below(50_000))
            };
            world.schedule(wait, world::WorldEvent::Net(NetEvent::Disconnected(conn, end)));
        }
    }

    /// Handles a host's output.
    pub fn handle_output(&mut self, world: &mut World, hosts: &mut [Host], out: NetOutput) {
        match out {
            NetOutput::Dial(dial) => self.begin_dial(world, dial),
            NetOutput::Close { host, link } => {
                self.dials.remove(&(host, link));
                if let Some((conn, end)) = self.ends.get(&(host, link)).copied() {
                    world.trace.record_unhashed(world.now, || {
                        format!("host {host} closes connection {conn}")
                    });
                    self.close_end(world, hosts, conn, end);
                    world.schedule(
                        SILENCE_TIMEOUT,
                        world::WorldEvent::Net(NetEvent::Disconnected(conn, 1 - end)),
                    );
                }
            }
            NetOutput::Call(call) => self.send_call(world, hosts, call),
            NetOutput::Reply(token, message) => {
                let Some(conn) = self.conns.get(&token.conn) else { return };
                let Some(open) = conn.calls.get(&token.stream) else { return };
                self.count_message(token, 1 - token.from, open.caller, &message);
                self.check_ban(world, hosts, token.conn, 1 - token.from);
                if self.conditions.uplink_rate.is_some() {
                    return self.respond_by_wire(world, hosts, token, message);
                }
                let wait = self.draw_delay(world, token.conn, 1 - token.from, message.len());
                world.schedule(wait, world::WorldEvent::Net(NetEvent::Reply(token, message)));
            }
            NetOutput::Cancel { host, caller } => {
                if let Some(token) = self.callers.remove(&(host, caller))
                    && let Some(conn) = self.conns.get_mut(&token.conn)
                    && let Some(open) = conn.calls.remove(&token.stream)
                {
                    // The abandoned request may be aborted there, or not.
                    let there = conn.ends[1 - open.from].host;
                    if conn.wire.is_some() {
                        self.cancel_by_wire(world, hosts, token);
                    } else if self.rng.one_in(2) {
                        hosts[there].cancel_peer_request(world, token);
                    }
                }
            }
        }
    }

    /// Handles a scheduled event.
    pub fn handle_event(&mut self, world: &mut World, hosts: &mut [Host], event: NetEvent) {
        match event {
            NetEvent::DialArrives(dial, ended) => self.end_dial(world, hosts, dial, ended),
            NetEvent::RelayTimeout(ticket) => self.drop_leg(world, hosts, ticket),
            NetEvent::Bytes { conn, from, hop } => self.pass_hop(world, hosts, conn, from, hop),
            NetEvent::WireTimer(conn, end) => self.drive_wire(world, hosts, conn, end),
            NetEvent::Request(token, priority, message) => {
                self.deliver_request(world, hosts, token, priority, message)
            }
            NetEvent::Reply(token, message) => self.deliver_reply(world, hosts, token, message),
            NetEvent::CallTimeout(token) => {
                self.finish_call(world, hosts, token, Err(PeerError::TimedOut))
            }
            NetEvent::SilenceCheck(number) => {
                if self.conns.get(&number).is_some_and(|conn| self.is_cut(conn)) {
                    self.reset_connection(world, hosts, number);
                }
            }
            NetEvent::Disconnected(conn, end) => self.report_broken(world, hosts, conn, end),
        }
    }

    /// Holds back an event from one end if a partition blocks it; otherwise returns it.
    fn hold_if_blocked(
        &mut self,
        world: &mut World,
        number: u64,
        from: usize,
        event: NetEvent,
    ) -> Option<NetEvent> {
        let conn = self.conns.get_mut(&number).filter(|conn| !conn.is_severed)?;
        if !self.blocked.is_empty()
            && conn.list_hops(from).iter().any(|hop| self.blocked.contains(hop))
        {
            conn.held_events.push(event);
            world.schedule(SILENCE_TIMEOUT, world::WorldEvent::Net(NetEvent::SilenceCheck(number)));
            return None;
        }
        Some(event)
    }

    /// Tells one end that the connection is broken.
    fn report_broken(&mut self, world: &mut World, hosts: &mut [Host], number: u64, end: usize) {
        let Some(conn) = self.conns.get(&number) else { return };
        if conn.ends[end].alive {
            let host = conn.ends[end].host;
            let link = conn.ends[end].link;
            self.close_end(world, hosts, number, end);
            hosts[host].link_down(world, link, "reset");
        }
        if let Some(conn) = self.conns.get(&number)
            && conn.ends.iter().all(|end| !end.alive)
        {
            self.conns.remove(&number);
        }
    }

    fn close_end(&mut self, world: &mut World, hosts: &mut [Host], number: u64, end: usize) {
        let Some(conn) = self.conns.get_mut(&number) else { return };
        let host = conn.ends[end].host;
        let link = conn.ends[end].link;
        conn.ends[end].alive = false;
        self.ends.remove(&(host, link));
        let streams = conn.calls.iter().filter(|(_, open)| open.from == end);
        let streams: Vec<u64> = streams.map(|(stream, _)| *stream).collect();
        for stream in streams {
            let token = CallToken { conn: number, stream, from: end };
            self.finish_call(world, hosts, token, Err(PeerError::Unreachable));
        }
    }
}
