//! Forwards the bytes of relayed connections. `node::membership::relay` in the core arranges them.
//!
//! A leg begins with a greeting: `MEWR` and the ticket. The relay has sent its preamble by then, as on any connection,
//! and the leg skips that. All further bytes are those of the other end.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io::{self, ErrorKind},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use hyper::rt::Write;
use mews_core::{
    node::Ticket,
    wire::limits::{HANDSHAKE_TIMEOUT, PING_INTERVAL, PONG_TIMEOUT},
};
use socket2::SockRef;
use tokio::sync::{Semaphore, oneshot};

use crate::{
    clock::Clock,
    mutex::Mutex,
    runtime::{Deadline, Runtime, timeout, yield_now},
};

const MAGIC: &[u8; 4] = b"MEWR";

/// Connections that this node relays at most. Each holds 128 KiB, and the kernel's buffers.
const RELAYED_LINKS_MAX: usize = 256;

/// The kernel's buffer for a leg. Urgent frames cannot overtake it if the other leg is slower.
const RECEIVE_BUFFER: usize = 256 << 10;

/// Both peers have closed a connection that is silent for this long.
const IDLE_TIMEOUT: Duration = PING_INTERVAL.saturating_add(PONG_TIMEOUT);

pub fn encode_greeting(ticket: Ticket) -> BytesMut {
    BytesMut::from(&[&MAGIC[..], &ticket.0].concat()[..])
}

/// What the first bytes of an incoming connection are.
#[derive(Debug, PartialEq, Eq)]
pub enum Greeting {
    Incomplete,
    Leg(Ticket),
    Other,
}

/// Takes the greeting of a leg from `input`, and leaves all other bytes.
pub fn take_greeting(input: &mut BytesMut) -> Greeting {
    if !input.iter().zip(MAGIC).all(|(byte, wanted)| byte == wanted) {
        return Greeting::Other;
    }
    let Some(ticket) = input.get(MAGIC.len()..).and_then(<[u8]>::first_chunk).copied() else {
        return Greeting::Incomplete;
    };
    input.advance(MAGIC.len() + ticket.len());
    Greeting::Leg(Ticket(ticket))
}

/// A connection to this relay, and the bytes from it that the other leg has not got yet.
pub struct Leg<R: Runtime> {
    pub stream: R::Stream,
    pub unsent: BytesMut,
}

pub struct Relay<R: Runtime> {
    /// Legs that wait for the other one. The node's tickets bound them.
    waiting: Mutex<BTreeMap<Ticket, oneshot::Sender<Leg<R>>>>,
    permits: Semaphore,
}

impl<R: Runtime> Default for Relay<R> {
    fn default() -> Self {
        Self { waiting: Mutex::default(), permits: Semaphore::new(RELAYED_LINKS_MAX) }
    }
}

impl<R: Runtime> Relay<R> {
    /// Joins an admitted leg with the other one. The task of the first one moves the bytes, until either leg ends.
    pub async fn join_leg(&self, clock: Clock, ticket: Ticket, leg: Leg<R>) -> io::Result<()> {
        let (sender, second) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if let Some(first) = waiting.remove(&ticket) {
                return first.send(leg).map_err(|_| ErrorKind::TimedOut.into());
            }
            waiting.insert(ticket, sender);
        }
        let second = timeout::<R, _>(HANDSHAKE_TIMEOUT, second).await;
        self.waiting.lock().remove(&ticket);
        let second = second.and_then(Result::ok).ok_or(ErrorKind::TimedOut)?;
        let _permit = self
            .permits
            .try_acquire()
            .map_err(|_| io::Error::other("too many relayed connections"))?;
        forward_bytes::<R>(clock, [leg, second]).await
    }
}

async fn forward_bytes<R: Runtime>(clock: Clock, mut legs: [Leg<R>; 2]) -> io::Result<()> {
    for leg in &legs {
        let socket = R::socket_fd(&leg.stream);
        SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER)?;
        // No message may outlive its connection, so the end discards what is queued.
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
    }
    let mut deadline = Deadline::<R>::new(clock);
    loop {
        let until = clock.mono().after(IDLE_TIMEOUT);
        let step = poll_fn(|cx| {
            let [one, other] = &mut legs;
            let (there, back) = (poll_direction(cx, one, other)?, poll_direction(cx, other, one)?);
            if there.is_ready() || back.is_ready() {
                Poll::Ready(Ok(()))
            } else if deadline.has_passed(cx, until) {
                Poll::Ready(Err(io::Error::from(ErrorKind::TimedOut)))
            } else {
                Poll::Pending
            }
        });
        step.await?;
        yield_now().await;
    }
}

/// Ready if any bytes were moved.
fn poll_direction<R: Runtime>(
    cx: &mut Context<'_>,
    from: &mut Leg<R>,
    to: &mut Leg<R>,
) -> Poll<io::Result<()>> {
    if from.unsent.is_empty() {
        from.unsent = BytesMut::new();
        let count = ready!(R::poll_read(&from.stream, cx, &mut from.unsent))?;
        return Poll::Ready(if count == 0 { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) });
    }
    let count = ready!(Pin::new(&mut to.stream).poll_write(cx, &from.unsent))?;
    from.unsent.advance(count);
    Poll::Ready(Ok(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_greeting_is_parsed_from_partial_input() {
        let ticket = Ticket([7; 16]);
        let mut whole = encode_greeting(ticket);
        for len in 0..whole.len() {
            assert_eq!(take_greeting(&mut BytesMut::from(&whole[..len])), Greeting::Incomplete);
        }
        whole.extend_from_slice(b"MEWS");
        assert_eq!(
            [take_greeting(&mut whole), take_greeting(&mut whole)],
            [Greeting::Leg(ticket), Greeting::Other]
        );
        assert_eq!(whole, "MEWS");
    }
}
