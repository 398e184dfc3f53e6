//! Measures the cost of the node protocol: `cargo run --release -p mews-core --example wire`.
//!
//! Streams messages of 1 MiB from one connection to another in memory, on one thread, for both
//! ciphers. Then measures the memory of an idle connection, as the connection and as the kernel
//! report it.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "an example is a shell")]

use std::{
    fs,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use mews_core::{
    seed::Seed,
    time::Now,
    wire::{Connection, Event, Identity, Message, Priority, WireError},
};

const BLOCK: usize = 1 << 20;
const ROUNDS: usize = 1024;
/// The number of messages that fill the flow-control window of their priority.
const IN_FLIGHT_MAX: usize = 8;

fn build_identity(name: u8, aes: bool) -> Identity {
    Identity::new([name; 32], [42; 32], aes)
}

struct ConnectionPair {
    dialer: Connection,
    acceptor: Connection,
    to_acceptor: BytesMut,
    to_dialer: BytesMut,
}

impl ConnectionPair {
    fn new(aes: bool) -> Result<Self, WireError> {
        let one = build_identity(1, aes);
        let other = build_identity(2, aes);
        let now = Now::default();
        let mut pair = Self {
            dialer: Connection::dial(&one, Some(other.id), Seed::new([3; 32]), now),
            acceptor: Connection::accept(&other, Seed::new([4; 32]), now),
            to_acceptor: BytesMut::new(),
            to_dialer: BytesMut::new(),
        };
        while pair.step()? {}
        Ok(pair)
    }

    fn step(&mut self) -> Result<bool, WireError> {
        let now = Now::default();
        let moved = self.dialer.poll_output(now, &mut self.to_acceptor)
            | self.acceptor.poll_output(now, &mut self.to_dialer);
        self.acceptor.handle_input(now, &mut self.to_acceptor)?;
        self.dialer.handle_input(now, &mut self.to_dialer)?;
        Ok(moved)
    }
}

/// The CPU time of this thread; zero if the kernel does not report it.
fn read_cpu_time() -> Duration {
    let stat = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanos = stat.split(' ').next().and_then(|nanos| nanos.parse().ok());
    Duration::from_nanos(nanos.unwrap_or(0))
}

fn read_resident_bytes() -> usize {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok());
    pages.unwrap_or(0) * 4096
}

fn measure_throughput(aes: bool) -> Result<(), WireError> {
    let now = Now::default();
    let mut pair = ConnectionPair::new(aes)?;
    let cipher = pair.dialer.negotiated().map(|(_, cipher)| cipher);
    assert!(cipher.is_some(), "the handshake is over");
    let block = Bytes::from(vec![7; BLOCK]);
    let begun = Instant::now();
    let cpu = read_cpu_time();
    let mut sent = 0;
    let mut done = 0;
    while done < ROUNDS {
        while sent < ROUNDS && sent - done < IN_FLIGHT_MAX {
            let message = Message { head: Bytes::from_static(b"store"), payload: block.clone() };
            let timeout = Duration::from_mins(1);
            match pair.dialer.request(now, Priority::Bulk, message, timeout) {
                Ok(_) => sent += 1,
                Err(error) => {
                    eprintln!("not taken: {error}");
                    break;
                }
            }
        }
        pair.step()?;
        while let Some(event) = pair.acceptor.poll_event() {
            if let Event::Request { stream, message, .. } = event {
                assert_eq!(message.payload.len(), BLOCK);
                pair.acceptor.respond(now, stream, Message::default());
            }
        }
        while let Some(event) = pair.dialer.poll_event() {
            done += usize::from(matches!(event, Event::Response { result: Ok(_), .. }));
        }
    }
    let wall = begun.elapsed();
    let cpu = read_cpu_time().saturating_sub(cpu);
    let bytes = (ROUNDS * BLOCK) as f64;
    println!(
        "{}: {:.0} MB/s of messages, sealed and opened on one thread; {:.0} us of CPU per MiB, \
         both ends",
        if aes { "AES-256-GCM" } else { "ChaCha20-Poly1305" },
        bytes / 1e6 / wall.as_secs_f64(),
        cpu.as_secs_f64() * 1e6 / ROUNDS as f64
    );
    Ok(())
}

fn measure_idle_memory() -> Result<(), WireError> {
    const PAIRS: usize = 2000;
    let before = read_resident_bytes();
    let pairs = (0..PAIRS).map(|_| ConnectionPair::new(true)).collect::<Result<Vec<_>, _>>()?;
    let each = read_resident_bytes().saturating_sub(before) / (2 * PAIRS);
    let own = pairs.first().map_or(0, |pair| pair.dialer.memory_bytes());
    println!(
        "idle connection: {own} bytes of its own; {each} in memory with a drained buffer each way"
    );
    Ok(())
}

fn main() -> Result<(), WireError> {
    measure_throughput(true)?;
    measure_throughput(false)?;
    measure_idle_memory()
}
