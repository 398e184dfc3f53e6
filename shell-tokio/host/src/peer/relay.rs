//! Forwards the bytes of relayed connections. `node::membership::relay` in the core arranges them.
//!
//! A leg begins with a greeting: `MEWR` and the ticket. The relay has sent its preamble by then, as
//! on any connection, and the leg skips that. All further bytes are those of the other end.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io::{self, ErrorKind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use hyper::rt::Write;
use mews_core::{
    node::Ticket,
    time::Instant,
    wire::{
        TrafficShare,
        limits::{HANDSHAKE_TIMEOUT, PING_INTERVAL, PONG_TIMEOUT},
    },
};
use socket2::SockRef;
use tokio::sync::{Semaphore, oneshot};

use crate::{
    host::Host,
    mutex::Mutex,
    peer::rate_limits::LimitsPoller,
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
    /// Joins an admitted leg with the other one. The task of the first one moves the bytes, until
    /// either leg ends.
    pub async fn join_leg(
        &self,
        host: &Arc<Host<R>>,
        ticket: Ticket,
        leg: Leg<R>,
    ) -> io::Result<()> {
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
        forward_bytes::<R>(host, [leg, second]).await
    }
}

async fn forward_bytes<R: Runtime>(host: &Arc<Host<R>>, mut legs: [Leg<R>; 2]) -> io::Result<()> {
    for leg in &legs {
        let socket = R::socket_fd(&leg.stream);
        // No message may outlive its connection, so the end discards what is queued.
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
    }
    let mut deadline = Deadline::<R>::new(host.clock);
    let mut poller = LimitsPoller::default();
    let mut shares: [TrafficShare; 2] = Default::default();
    loop {
        if let Some(limits) = poller.poll(host, None) {
            // Under a limit, a quarter of a second.
            let buffer = limits.total.and_then(|rate| usize::try_from(rate / 4).ok());
            let buffer = buffer.map_or(RECEIVE_BUFFER, |bytes| bytes.min(RECEIVE_BUFFER));
            for (leg, share) in legs.iter().zip(&mut shares) {
                share.limits = limits;
                SockRef::from(&R::socket_fd(&leg.stream)).set_recv_buffer_size(buffer)?;
            }
        }
        let until = host.clock.mono().after(IDLE_TIMEOUT);
        let step = poll_fn(|cx| {
            let [one, other] = &mut legs;
            let mut wake_at = until;
            let there = poll_direction(cx, host, (one, other), &mut shares[0], &mut wake_at)?;
            let back = poll_direction(cx, host, (other, one), &mut shares[1], &mut wake_at)?;
            if there.is_ready() || back.is_ready() {
                Poll::Ready(Ok(()))
            } else if deadline.has_passed(cx, wake_at) {
                let is_idle = wake_at == until;
                Poll::Ready(if is_idle {
                    Err(io::Error::from(ErrorKind::TimedOut))
                } else {
                    Ok(())
                })
            } else {
                Poll::Pending
            }
        });
        step.await?;
        yield_now().await;
    }
}

/// Ready if any bytes were moved. Lowers `wake_at` if bytes wait for the limit.
fn poll_direction<R: Runtime>(
    cx: &mut Context<'_>,
    host: &Host<R>,
    (from, to): (&mut Leg<R>, &mut Leg<R>),
    share: &mut TrafficShare,
    wake_at: &mut Instant,
) -> Poll<io::Result<()>> {
    if from.unsent.is_empty() {
        from.unsent = BytesMut::new();
        let count = ready!(R::poll_read(&from.stream, cx, &mut from.unsent))?;
        return Poll::Ready(if count == 0 { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) });
    }
    let now = host.clock.mono();
    let piece = match share.find_piece(now) {
        Ok(len) => &from.unsent[..len.min(from.unsent.len())],
        Err(at) => {
            *wake_at = at.min(*wake_at);
            return Poll::Pending;
        }
    };
    let count = ready!(Pin::new(&mut to.stream).poll_write(cx, piece))?;
    share.record_sent(now, &mut host.traffic.lock(), count);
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
