//! Lines with a rate and a queue. The real wire protocol runs over them, with its scheduler,
//! timeouts and measurements.
//!
//! All connections of a zone share its uplink and its downlink. Each keeps the queue filled, as TCP
//! does.

use std::{
    assert_matches,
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

/// A zone's connection to the internet.
#[derive(Clone, Copy, Debug)]
pub struct ZoneLine {
    /// Bytes per second.
    pub up: u64,
    pub down: u64,
    /// The longest random delay in each direction.
    pub jitter_us: u64,
}

impl ZoneLine {
    /// From 0.5 to 1,000 Mbit/s in each direction.
    pub fn draw(rng: &mut Rng) -> Self {
        const KBITS: [u64; 11] =
            [500, 1_000, 2_000, 5_000, 10_000, 16_000, 20_000, 50_000, 100_000, 250_000, 1_000_000];
        let [up, down] = [(); 2].map(|()| rng.pick(&KBITS) * 125);
        Self { up, down, jitter_us: rng.pick(&[0, 2_000, 10_000, 20_000]) }
    }
}

pub(super) struct WireEnd {
    connection: Connection,
    input: BytesMut,
    /// The send buffer of the socket.
    output: BytesMut,
    /// The simulator's numbers of the own requests, and the streams of the peer's.
    own_requests: BTreeMap<StreamId, u64>,
    peer_requests: BTreeMap<u64, StreamId>,
    /// The bytes from this end on each hop, and their sum. An event takes the first ones, so the
    /// order holds.
    in_flight: [VecDeque<Bytes>; 4],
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
        output: BytesMut::new(),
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
    /// Whether a working connection carries bytes, such as a ping.
    pub(crate) fn has_bytes_in_flight(&self) -> bool {
        let working = self.conns.values().filter(|conn| self.is_working(conn));
        let mut wires = working.filter_map(|conn| conn.wire.as_deref());
        wires.any(|ends| ends.iter().any(|end| end.bytes_in_flight > 0))
    }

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
            assert_matches!(error, WireError::Silent | WireError::HandshakeTimedOut, "{error}");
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
        let rtt = wire.connection.rtt();
        let rates = wire.connection.rates();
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
            wire::Event::Request { stream, priority, mut message } => {
                let token = CallToken { conn, stream: message.head.get_u64(), from: 1 - end };
                wire.peer_requests.insert(token.stream, stream);
                self.deliver_request(world, hosts, token, priority, message);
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

    /// The uplink, the downlink and the jitter between two hosts.
    fn find_path(&self, (a, b): (usize, usize)) -> Option<ZoneLine> {
        let up = self.conditions.uplink_rate.filter(|_| self.zones[a] != self.zones[b])?;
        let usual = ZoneLine { up, down: u64::MAX, jitter_us: 0 };
        let [a, b] = [a, b].map(|it| self.conditions.lines.get(&self.zones[it]).unwrap_or(&usual));
        Some(ZoneLine { up: a.up, down: b.down, jitter_us: a.jitter_us + b.jitter_us })
    }

    fn send_output(&mut self, world: &mut World, conn: u64, end: usize) {
        let Some(hops) = self.conns.get(&conn).map(|conn| conn.list_hops(end)) else { return };
        let paths = hops.iter().filter_map(|hop| self.find_path(*hop));
        let delays = paths.clone().map(|path| 2 * self.conditions.far_us + path.jitter_us);
        let micros = delays.sum::<u64>() + u64::from(QUEUE_DELAY.subsec_micros());
        let rate = paths.map(|path| path.up.min(path.down)).min();
        let window = rate.map_or(LOCAL_WINDOW, |rate| rate * micros / 1_000_000);
        let piece_max = usize::try_from(window / 4).unwrap_or(RECORD_MAX).clamp(1400, RECORD_MAX);
        let mut schedule = self.schedules.remove(&hops[0].0).unwrap_or_default();
        while let Some(wire) = self.find_wire(conn, end)
            && wire.bytes_in_flight < window
            && (!wire.output.is_empty()
                || wire.connection.poll_limited_output(
                    read_clock(world),
                    &mut wire.output,
                    &mut schedule,
                ))
        {
            let piece = wire.output.split_to(wire.output.len().min(piece_max)).freeze();
            wire.bytes_in_flight += piece.len() as u64;
            self.enter_hop(world, conn, end, 0, piece);
        }
        self.schedules.insert(hops[0].0, schedule);
    }

    /// Even hops are an uplink and the internet. Odd ones are a downlink.
    fn enter_hop(&mut self, world: &mut World, number: u64, from: usize, hop: usize, piece: Bytes) {
        let (a, b) = self.conns[&number].list_hops(from)[hop / 2];
        let is_uplink = hop.is_multiple_of(2);
        let bytes = piece.len() as u64;
        let mut wait = if is_uplink { self.latency(a, b, 0) } else { Duration::ZERO };
        if let Some(path) = self.find_path((a, b)) {
            let (free, rate) = if is_uplink {
                *self.uploaded.entry(self.zones[a]).or_default() += bytes;
                wait += Duration::from_micros(self.rng.below(path.jitter_us + 1));
                (self.uplinks_free.entry(self.zones[a]).or_default(), path.up)
            } else {
                (self.downlinks_free.entry(self.zones[b]).or_default(), path.down)
            };
            *free = world.now.max(*free).after(Duration::from_nanos(bytes * 1_000_000_000 / rate));
            wait += free.since(world.now);
        }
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
        let next = if self.conditions.lines.is_empty() { hop + 2 } else { hop + 1 };
        if next < if conn.relay.is_some() { 4 } else { 2 } {
            return self.enter_hop(world, number, from, next, piece);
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
