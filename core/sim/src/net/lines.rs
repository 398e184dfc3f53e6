//! Lines with a rate and a queue. The real wire protocol runs over them, with its scheduler, timeouts and measurements.
//!
//! All connections that leave a zone share its uplink. Each keeps the queue filled, as TCP does. Downlinks have no limit.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use mews_core::{
    time::{Instant, Now},
    wire::{self, Connection, Identity, Message, Rates, StreamId, WireError, limits::RECORD_MAX},
};

use super::{CallToken, Net, NetEvent, OutgoingCall};
use crate::{
    host::Host,
    rng::Rng,
    world::{self, World},
};

/// The queueing delay that one connection causes on an uplink.
const QUEUE_DELAY: Duration = Duration::from_millis(100);

/// The bytes in flight within a zone.
const LOCAL_WINDOW: u64 = 1 << 20;

pub(super) struct WireEnd {
    connection: Connection,
    input: BytesMut,
    /// The simulator's numbers of the own requests, and the streams of the peer's.
    own_requests: BTreeMap<StreamId, u64>,
    peer_requests: BTreeMap<u64, StreamId>,
    /// The bytes from this end on each hop, and their sum. An event takes the first ones, so the order holds.
    in_flight: [VecDeque<Bytes>; 2],
    bytes_in_flight: u64,
    timer: Instant,
    /// As last reported to the node.
    rtt: Option<Duration>,
    rates: Rates,
}

/// The wire needs no wall clock.
fn read_clock(world: &World) -> Now {
    Now { mono: world.now, ..Now::default() }
}

/// The two ends of a new connection. The nodes' own keys do not matter here.
pub(super) fn open_wire(world: &mut World, rng: &mut Rng, conn: u64) -> Box<[WireEnd; 2]> {
    let identity = |name| Identity::new([name; 32], [9; 32], true);
    let dialer = Connection::dial(&identity(1), None, rng.seed(), read_clock(world));
    let acceptor = Connection::accept(&identity(2), rng.seed(), read_clock(world));
    for end in [0, 1] {
        world.schedule(Duration::ZERO, world::WorldEvent::Net(NetEvent::WireTimer(conn, end)));
    }
    Box::new([dialer, acceptor].map(|connection| WireEnd {
        connection,
        input: BytesMut::new(),
        own_requests: BTreeMap::new(),
        peer_requests: BTreeMap::new(),
        in_flight: Default::default(),
        bytes_in_flight: 0,
        timer: world.now,
        rtt: None,
        rates: Rates::default(),
    }))
}

impl Net {
    fn find_wire(&mut self, conn: u64, end: usize) -> Option<&mut WireEnd> {
        let conn = self.conns.get_mut(&conn).filter(|conn| conn.ends[end].alive)?;
        Some(&mut conn.wire.as_mut()?[end])
    }

    pub(super) fn request_by_wire(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        token: CallToken,
        call: OutgoingCall,
    ) {
        let Some(wire) = self.find_wire(token.conn, token.from) else { return };
        let head = [&token.stream.to_be_bytes()[..], &call.message.head].concat().into();
        let message = Message { head, ..call.message };
        match wire.connection.request(read_clock(world), call.priority, message, call.timeout) {
            Ok(stream) => drop(wire.own_requests.insert(stream, token.stream)),
            Err(error) => self.finish_call(world, hosts, token, Err(error)),
        }
        self.drive_wire(world, hosts, token.conn, token.from);
    }

    pub(super) fn respond_by_wire(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        token: CallToken,
        message: Message,
    ) {
        if let Some(wire) = self.find_wire(token.conn, 1 - token.from)
            && let Some(stream) = wire.peer_requests.remove(&token.stream)
        {
            wire.connection.respond(read_clock(world), stream, message);
            self.drive_wire(world, hosts, token.conn, 1 - token.from);
        }
    }

    pub(super) fn cancel_by_wire(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        token: CallToken,
    ) {
        if let Some(wire) = self.find_wire(token.conn, token.from)
            && let Some((&stream, _)) =
                wire.own_requests.iter().find(|(_, number)| **number == token.stream)
        {
            wire.own_requests.remove(&stream);
            wire.connection.cancel(read_clock(world), stream);
            self.drive_wire(world, hosts, token.conn, token.from);
        }
    }

    /// Does at one end what a shell's loop would: timeouts, output, events and measurements.
    pub(super) fn drive_wire(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        conn: u64,
        end: usize,
    ) {
        let Some(ends) = self.conns.get(&conn).map(|conn| &conn.ends) else { return };
        let limits =
            hosts[ends[end].host].find_rate_limits(world, self.node_ids[ends[1 - end].host]);
        let Some(wire) = self.find_wire(conn, end) else { return };
        wire.connection.set_limits(limits);
        if let Err(error) = wire.connection.handle_timeout(read_clock(world)) {
            assert!(matches!(error, WireError::Silent | WireError::HandshakeTimedOut), "{error}");
            return self.report_broken(world, hosts, conn, end);
        }
        self.send_output(world, conn, end);
        while let Some(event) =
            self.find_wire(conn, end).and_then(|wire| wire.connection.poll_event())
        {
            self.handle_wire_event(world, hosts, conn, end, event);
        }
        self.send_output(world, conn, end);
        let Some(wire) = self.find_wire(conn, end) else { return };
        if let Some((at, _)) = wire.connection.poll_timeout()
            && (at < wire.timer || wire.timer <= world.now)
        {
            wire.timer = at;
            world.schedule(
                at.since(world.now),
                world::WorldEvent::Net(NetEvent::WireTimer(conn, end)),
            );
        }
        let (rtt, rates) = (wire.connection.rtt(), wire.connection.rates());
        let before =
            (std::mem::replace(&mut wire.rtt, rtt), std::mem::replace(&mut wire.rates, rates));
        let own = &self.conns[&conn].ends[end];
        if let Some(rtt) = rtt.filter(|_| rtt != before.0) {
            hosts[own.host].record_rtt(world, own.link, rtt);
        }
        if rates != before.1 {
            hosts[own.host].record_rates(world, own.link, rates);
        }
    }

    fn handle_wire_event(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        conn: u64,
        end: usize,
        event: wire::Event,
    ) {
        let host = self.conns[&conn].ends[end].host;
        let Some(wire) = self.find_wire(conn, end) else { return };
        match event {
            wire::Event::Established { .. } => {}
            wire::Event::Request { stream, mut message, .. } => {
                let token = CallToken { conn, stream: message.head.get_u64(), from: 1 - end };
                wire.peer_requests.insert(token.stream, stream);
                self.deliver_request(world, hosts, token, message);
            }
            wire::Event::Response { stream, result } => {
                let stream =
                    wire.own_requests.remove(&stream).expect("a cancelled request has no result");
                self.finish_call(world, hosts, CallToken { conn, stream, from: end }, result);
            }
            wire::Event::Cancelled { stream } => {
                let found = wire.peer_requests.iter().find(|(_, served)| **served == stream);
                if let Some((&stream, _)) = found {
                    wire.peer_requests.remove(&stream);
                    hosts[host]
                        .cancel_peer_request(world, CallToken { conn, stream, from: 1 - end });
                }
            }
        }
    }

    fn send_output(&mut self, world: &mut World, conn: u64, end: usize) {
        let Some(hops) = self.conns.get(&conn).map(|conn| conn.list_hops(end)) else { return };
        let far_hops = hops.iter().filter(|(a, b)| self.zones[*a] != self.zones[*b]).count() as u64;
        let micros = far_hops * 2 * self.conditions.far_us + u64::from(QUEUE_DELAY.subsec_micros());
        let window = self
            .conditions
            .uplink_rate
            .filter(|_| far_hops > 0)
            .map_or(LOCAL_WINDOW, |rate| rate * micros / 1_000_000);
        let mut output = BytesMut::new();
        let mut schedule = self.schedules.remove(&hops[0].0).unwrap_or_default();
        while let Some(wire) = self.find_wire(conn, end)
            && wire.bytes_in_flight < window
            && wire.connection.poll_limited_output(read_clock(world), &mut output, &mut schedule)
        {
            wire.bytes_in_flight += output.len() as u64;
            while !output.is_empty() {
                let piece = output.split_to(output.len().min(RECORD_MAX)).freeze();
                self.enter_hop(world, conn, end, 0, piece);
            }
        }
        self.schedules.insert(hops[0].0, schedule);
    }

    fn enter_hop(&mut self, world: &mut World, number: u64, from: usize, hop: usize, piece: Bytes) {
        let (a, b) = self.conns[&number].list_hops(from)[hop];
        let mut leaves = world.now;
        if let Some(rate) = self.conditions.uplink_rate.filter(|_| self.zones[a] != self.zones[b]) {
            let (zone, bytes) = (self.zones[a], piece.len() as u64);
            let free = self.uplinks_free.entry(zone).or_default();
            leaves = leaves.max(*free).after(Duration::from_nanos(bytes * 1_000_000_000 / rate));
            *free = leaves;
            *self.uploaded.entry(zone).or_default() += bytes;
        }
        let wait = leaves.since(world.now) + self.latency(a, b, 0);
        world.schedule(wait, world::WorldEvent::Net(NetEvent::Bytes { conn: number, from, hop }));
        if let Some(wire) = self.conns.get_mut(&number).and_then(|conn| conn.wire.as_mut()) {
            wire[from].in_flight[hop].push_back(piece);
        }
    }

    pub(super) fn pass_hop(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        number: u64,
        from: usize,
        hop: usize,
    ) {
        if self
            .hold_if_blocked(world, number, from, NetEvent::Bytes { conn: number, from, hop })
            .is_none()
        {
            return;
        }
        let conn = self.conns.get_mut(&number).expect("it is not held");
        let wire = &mut conn.wire.as_mut().expect("it has sent bytes")[from];
        let piece = wire.in_flight[hop].pop_front().expect("one for each event");
        if hop == 0 && conn.relay.is_some() {
            return self.enter_hop(world, number, from, 1, piece);
        }
        wire.bytes_in_flight -= piece.len() as u64;
        if let Some(wire) = self.find_wire(number, 1 - from) {
            wire.input.extend_from_slice(&piece);
            wire.connection
                .handle_input(read_clock(world), &mut wire.input)
                .expect("an honest peer");
        }
        self.drive_wire(world, hosts, number, 1 - from);
        self.drive_wire(world, hosts, number, from);
    }
}
