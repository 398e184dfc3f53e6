//! Background blocks on a line with a queue, in virtual time.

use std::collections::VecDeque;

use super::*;

const MILLI: u64 = 1_000_000;

/// A connection whose dialer loads blocks without end.
struct Flow {
    pair: ConnectionPair,
    /// Packets and their arrival: to the dialer, and back.
    packets: [VecDeque<(u64, BytesMut)>; 2],
    open_requests: usize,
    bytes: usize,
}

#[derive(Default)]
struct Line {
    mbits: f64,
    rtt_millis: u64,
    /// Each packet is late by up to this, and holds up those behind it.
    jitter_millis: u64,
    return_queue_millis: u64,
    /// An ordinary upload keeps the queue this long.
    foreign_queue_millis: u64,
    /// Of the receiver's clock.
    drift_ppm: i64,
    block: Message,
    /// The receiver asks for no further blocks.
    is_paused: bool,
    flows: Vec<Flow>,
    now: u64,
    free_at: u64,
    random: u64,
}

/// The share of the line that blocks took, and the 95th percentile of the queue in milliseconds.
#[derive(Debug)]
struct Usage(f64, u64);

impl Line {
    fn new(mbits: f64, rtt_millis: u64) -> Self {
        Self { mbits, rtt_millis, block: new_message(b"", 256 << 10), ..Self::default() }
    }

    fn connect(mut self) -> Self {
        let receiver = identity_of(1);
        let mut pair = ConnectionPair::new(&receiver, &identity_of(2), None);
        pair.dialer = Connection::dial(&receiver, None, Seed::new([1; 32]), self.read_clocks()[0]);
        self.flows.push(Flow { pair, packets: Default::default(), open_requests: 0, bytes: 0 });
        self
    }

    /// The receiver's and the sender's.
    fn read_clocks(&self) -> [Now; 2] {
        let drift = (self.now / MILLI) as i64 * self.drift_ppm;
        let other = (self.now + 777_000 * MILLI).saturating_add_signed(drift);
        [other, self.now].map(|nanos| Now { mono: Instant(nanos), ..Now::default() })
    }

    fn pass_seconds(&mut self, seconds: f64) -> Usage {
        let mut flows = std::mem::take(&mut self.flows);
        let mut queues = Vec::new();
        flows.iter_mut().for_each(|flow| flow.bytes = 0);
        for _ in 0..(seconds * 500.0) as u64 {
            self.now += 2 * MILLI;
            self.free_at = self.free_at.max(self.now + self.foreign_queue_millis * MILLI);
            flows.iter_mut().for_each(|flow| self.step_flow(flow));
            queues.push((self.free_at - self.now) / MILLI);
        }
        queues.sort_unstable();
        let bytes: usize = flows.iter().map(|flow| flow.bytes).sum();
        self.flows = flows;
        Usage(bytes as f64 / (seconds * self.mbits * 125_000.0), queues[queues.len() * 95 / 100])
    }

    /// Like a shell, it polls an end only after input or a timeout.
    fn step_flow(&mut self, flow: &mut Flow) {
        let ConnectionPair { dialer, acceptor, to_dialer, to_acceptor, .. } = &mut flow.pair;
        let ends = [(dialer, to_dialer), (acceptor, to_acceptor)];
        for (side, (end, input)) in ends.into_iter().enumerate() {
            let now = self.read_clocks()[side];
            let before = input.len();
            while flow.packets[side].front().is_some_and(|(at, _)| *at <= self.now) {
                input.unsplit(flow.packets[side].pop_front().unwrap().1);
            }
            let arrived = input.len() - before;
            if arrived == 0 && end.peer().is_some() && end.poll_timeout().unwrap().0 > now.mono {
                continue;
            }
            end.handle_input(now, input).unwrap();
            end.handle_timeout(now).unwrap();
            while let Some(event) = end.poll_event() {
                match event {
                    Event::Request { stream, .. } => end.respond(now, stream, self.block.clone()),
                    Event::Response { .. } => flow.open_requests -= 1,
                    _ => {}
                }
            }
            while side == 0 && !self.is_paused && flow.open_requests < 32 {
                end.request(now, Priority::Background, Message::default(), Duration::MAX).unwrap();
                flow.open_requests += 1;
            }
            let mut output = BytesMut::new();
            while end.poll_output(now, &mut output) {}
            if side == 1 {
                self.send_packets(output, &mut flow.packets[0]);
            } else {
                flow.bytes += arrived;
                let delay = self.rtt_millis / 2 + self.return_queue_millis;
                flow.packets[1].push_back((self.now + delay * MILLI, output));
            }
        }
    }

    fn send_packets(&mut self, mut bytes: BytesMut, packets: &mut VecDeque<(u64, BytesMut)>) {
        while !bytes.is_empty() {
            let packet = bytes.split_to(bytes.len().min(1448.max(self.mbits as usize * 40)));
            self.free_at += (packet.len() as f64 * 8000.0 / self.mbits) as u64;
            self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let delay = self.rtt_millis / 2 + (self.random >> 33) % (self.jitter_millis + 1);
            packets.push_back((self.free_at + delay * MILLI, packet));
        }
    }

    #[track_caller]
    fn assert_filled(&mut self, seconds: f64) {
        let Usage(share, queue) = self.pass_seconds(seconds);
        let Self { mbits, rtt_millis, .. } = self;
        assert!(share > 0.9 && queue < 50, "{mbits} Mbit/s, {rtt_millis} ms: {share}, {queue} ms");
    }
}

#[test]
fn blocks_fill_an_idle_line_with_a_short_queue() {
    for (mbits, rtt) in [(0.5, 5), (0.5, 250), (1.0, 30), (20.0, 30), (50.0, 250), (1000.0, 5)] {
        let mut line = Line::new(mbits, rtt).connect();
        // With the handshake, and the time in which the queue of slow start drains.
        line.pass_seconds(1.2 + 0.018 * rtt as f64);
        line.assert_filled((100.0 / mbits).min(10.0));
    }
}

#[test]
fn blocks_of_any_size_yield_to_an_upload() {
    for (mbits, len) in [(1.0, 3000), (20.0, 99_000), (5.0, 99_000)] {
        let mut line = Line { block: new_message(b"", len), ..Line::new(mbits, 30) }.connect();
        line.pass_seconds(4.0);
        assert_eq!(line.flows[0].pair.acceptor.rates().yielded_at, None);
        line.foreign_queue_millis = 100;
        line.pass_seconds(5.0);
        let Usage(share, _) = line.pass_seconds(10.0);
        assert!((0.01..0.05).contains(&share), "{mbits} Mbit/s: {share}");
        assert!(line.flows[0].pair.acceptor.rates().yielded_at.is_some());
        line.foreign_queue_millis = 0;
        line.pass_seconds(4.0);
        line.assert_filled(2.0);
    }
}

#[test]
fn blocks_keep_their_rate_after_a_pause_on_a_route_that_has_become_longer() {
    let mut line = Line::new(20.0, 30).connect();
    line.pass_seconds(3.0);
    // The added delay looks like a short queue, which rules out a slow start.
    line.rtt_millis += 26;
    line.pass_seconds(1.0);
    line.is_paused = true;
    line.pass_seconds(5.0);
    line.is_paused = false;
    while line.flows[0].open_requests == 0 {
        line.pass_seconds(0.1);
    }
    line.assert_filled(2.0);
}

#[test]
fn two_connections_share_a_bottleneck() {
    let mut line = Line::new(5.0, 30).connect().connect();
    line.pass_seconds(3.0);
    line.assert_filled(10.0);
    assert!(line.flows.iter().all(|flow| flow.bytes > 1_000_000));
}

#[test]
fn jitter_is_no_queue() {
    let mut line = Line { jitter_millis: 80, ..Line::new(30.0, 40) }.connect();
    line.pass_seconds(5.0);
    let usage = line.pass_seconds(10.0);
    assert!(usage.0 > 0.7, "{usage:?}");
}

#[test]
#[ignore = "left to .ci/run"]
fn a_full_return_path_and_drifting_clocks_change_nothing() {
    for (drift_ppm, return_queue_millis) in [(100, 400), (-100, 400), (2000, 0)] {
        let mut line = Line { drift_ppm, ..Line::new(1.0, 30) }.connect();
        line.pass_seconds(3.0);
        line.return_queue_millis = return_queue_millis;
        line.assert_filled(5.0);
        line.pass_seconds(200.0);
        line.assert_filled(30.0);
    }
}
