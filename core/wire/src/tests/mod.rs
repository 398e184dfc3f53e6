//! Two connections in memory, and helpers for tests with them.

mod bounds;
mod golden;
mod handshake;
mod hostile;
mod keepalive;
mod slow_line;
mod streams;
mod traffic;
mod yielding;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mews_base::{
    error::PeerError,
    id::NodeId,
    seed::Seed,
    time::{Instant, Now},
};

use super::{Connection, Event, Identity, Message, Priority, StreamId, WireError};

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn at_ms(millis: u64) -> Now {
    Now { mono: Instant(millis * 1_000_000), ..Now::default() }
}

pub(super) fn identity_of(name: u8) -> Identity {
    Identity::new([name; 32], [42; 32], true)
}

pub(super) fn new_message(head: &[u8], payload: usize) -> Message {
    let mut bytes = Vec::from_iter(0..251_u8).repeat(payload.div_ceil(251));
    bytes.truncate(payload);
    Message { head: Bytes::copy_from_slice(head), payload: Bytes::from(bytes) }
}

/// Both ends of a connection, and the bytes in flight between them.
pub(super) struct ConnectionPair {
    pub dialer: Connection,
    pub acceptor: Connection,
    pub to_acceptor: BytesMut,
    pub to_dialer: BytesMut,
    pub now: Now,
}

impl ConnectionPair {
    pub fn new(dialer: &Identity, acceptor: &Identity, expected: Option<NodeId>) -> Self {
        let now = at_ms(1);
        Self {
            dialer: Connection::dial(dialer, expected, Seed::new([1; 32]), now),
            acceptor: Connection::accept(acceptor, Seed::new([2; 32]), now),
            to_acceptor: BytesMut::new(),
            to_dialer: BytesMut::new(),
            now,
        }
    }

    /// An established pair, whose first events are taken.
    pub fn established() -> Self {
        let mut pair = Self::new(&identity_of(1), &identity_of(2), Some(identity_of(2).id));
        pair.flush().expect("an honest pair");
        let established =
            |peer| Some(Event::Established { peer, protocol: crate::PROTOCOL_VERSIONS.1 });
        assert_eq!(pair.dialer.poll_event(), established(identity_of(2).id));
        assert_eq!(pair.acceptor.poll_event(), established(identity_of(1).id));
        pair
    }

    /// Moves bytes until none are left.
    pub fn flush(&mut self) -> Result<(), WireError> {
        for _ in 0..100_000 {
            let sent = self.dialer.poll_output(self.now, &mut self.to_acceptor)
                | self.acceptor.poll_output(self.now, &mut self.to_dialer);
            if !sent {
                return Ok(());
            }
            self.acceptor.handle_input(self.now, &mut self.to_acceptor)?;
            self.dialer.handle_input(self.now, &mut self.to_dialer)?;
        }
        panic!("two honest ends never come to rest");
    }

    pub fn request(&mut self, priority: Priority, message: Message) -> StreamId {
        self.dialer.request(self.now, priority, message, TIMEOUT).expect("room for a request")
    }

    /// Flushes, and echoes requests until there are none. Returns the dialer's events.
    pub fn echo_requests(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        loop {
            self.flush().expect("an honest pair");
            let before = events.len();
            events.extend(std::iter::from_fn(|| self.dialer.poll_event()));
            let mut answered = false;
            while let Some(event) = self.acceptor.poll_event() {
                if let Event::Request { stream, message, .. } = event {
                    self.acceptor.respond(self.now, stream, message);
                    answered = true;
                }
            }
            if !answered && events.len() == before {
                return events;
            }
        }
    }
}
