//! A connection's stream, with deadlines. Clients that send no request, send their head slowly, or do not read their
//! response must not keep a connection for ever.

use std::{
    future::poll_fn,
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use hyper::rt::{Read, ReadBuf, ReadBufCursor, Write};
use mews_core::{
    http::limits::{Limits, Pace},
    time::Instant,
};

use super::tls::Stream;
use crate::{
    buffers::Client,
    clock::Clock,
    runtime::{Deadline, Runtime, timeout},
};

/// Whether a connection waits for a request, and since when. Shared by its stream and its requests.
#[derive(Clone)]
pub struct Idle(Arc<Waiting>);

struct Waiting {
    since: AtomicU64,
    /// Whether a part of the last response is unsent. hyper drops a response once it has buffered its last block.
    writing: AtomicBool,
}

impl Idle {
    const BUSY: u64 = u64::MAX;

    /// A connection that waits for its first request.
    pub fn since(now: Instant) -> Self {
        let (since, writing) = (AtomicU64::new(now.0), AtomicBool::new(false));
        Self(Arc::new(Waiting { since, writing }))
    }

    /// A request has arrived.
    pub fn end(&self) {
        self.0.since.store(Self::BUSY, Ordering::Relaxed);
    }

    /// The request was answered.
    pub fn begin(&self, now: Instant) {
        self.0.since.store(now.0, Ordering::Relaxed);
    }

    /// Records whether the stream currently accepts bytes.
    fn write(&self, now: Instant, pending: bool) {
        let waited = self.0.writing.swap(pending, Ordering::Relaxed);
        if waited && !pending && self.is_idle() {
            self.begin(now);
        }
    }

    /// Whether the connection waits for a request.
    pub fn is_idle(&self) -> bool {
        self.get().is_some()
    }

    fn get(&self) -> Option<Instant> {
        match self.0.since.load(Ordering::Relaxed) {
            Self::BUSY => None,
            _ if self.0.writing.load(Ordering::Relaxed) => None,
            since => Some(Instant(since)),
        }
    }
}

/// A client's stream with deadlines for heads and writes. [`IncomingBody`](super::body::IncomingBody) has the deadline for
/// bodies.
pub struct Paced<R: Runtime> {
    stream: Stream<R>,
    clock: Clock,
    limits: Limits,
    idle: Idle,
    /// When the first bytes of the next head arrived, and the idle period that this ended.
    head: Option<(Instant, Instant)>,
    write: Pace,
    /// The memory of the responses.
    memory: Client,
    read_deadline: Deadline<R>,
    write_deadline: Deadline<R>,
}

fn too_slow(what: &'static str) -> io::Error {
    io::Error::new(ErrorKind::TimedOut, what)
}

impl<R: Runtime> Paced<R> {
    /// The service must keep `idle` up to date. Responses hold `memory`.
    pub fn new(
        stream: Stream<R>,
        clock: Clock,
        limits: &Limits,
        idle: Idle,
        memory: Client,
    ) -> Self {
        let write = Pace::of_write(limits);
        let (read_deadline, write_deadline) = (Deadline::new(clock), Deadline::new(clock));
        let (limits, head) = (*limits, None);
        Self { stream, clock, limits, idle, head, write, memory, read_deadline, write_deadline }
    }

    pub async fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match poll_fn(|cx| Pin::new(&mut self.stream).poll_write(cx, bytes)).await? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => bytes = &bytes[count..],
            }
        }
        Ok(())
    }

    /// Closes the sending side and reads the rest of the input, within bounds. Otherwise a reset could destroy the last
    /// response before the client reads it.
    pub async fn linger(mut self) {
        let patience = self.limits.linger;
        let read = async {
            poll_fn(|cx| Pin::new(&mut self.stream).poll_shutdown(cx)).await?;
            let mut left = self.limits.linger_bytes;
            let mut buffer = [0; 4096];
            while left > 0 {
                let mut buffer = ReadBuf::new(&mut buffer);
                poll_fn(|cx| Pin::new(&mut self.stream).poll_read(cx, buffer.unfilled())).await?;
                match buffer.filled().len() {
                    0 => break,
                    n => left = left.saturating_sub(n as u64),
                }
            }
            Ok::<(), io::Error>(())
        };
        if let Some(Err(error)) = timeout::<R, _>(patience, read).await {
            log::trace!("lingering close: {error}");
        }
    }

    /// Shuts an idle connection down (TLS `close_notify`), if that is possible without waiting.
    pub async fn end(mut self) {
        poll_fn(|cx| {
            drop(Pin::new(&mut self.stream).poll_shutdown(cx));
            Poll::Ready(())
        })
        .await;
    }

    /// The deadline for the next request.
    fn head_deadline(&self) -> Option<Instant> {
        let since = self.idle.get()?;
        Some(match self.head {
            Some((first, awaited)) if awaited == since => first.after(self.limits.head),
            _ => since.after(self.limits.idle),
        })
    }

    /// Records the progress of a write, or fails after the deadline.
    fn written(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let now = self.clock.mono();
        self.idle.write(now, written.is_pending());
        match &written {
            Poll::Ready(Ok(n)) => {
                self.write.progress(now, *n as u64);
                self.memory.moved(*n);
            }
            Poll::Ready(Err(_)) => {}
            Poll::Pending => {
                self.write.wait(now);
                let until = self.write.deadline().expect("waiting has begun");
                if self.memory.poll_closed(cx).is_ready() || self.write_deadline.is_over(cx, until)
                {
                    return Poll::Ready(Err(too_slow("the client reads too slowly")));
                }
            }
        }
        written
    }
}

impl<R: Runtime> Read for Paced<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if read.is_ready() {
            if let Some(since) = self.idle.get()
                && self.head.is_none_or(|(_, awaited)| awaited != since)
            {
                self.head = Some((self.clock.mono(), since));
            }
            return read;
        }
        if let Some(until) = self.head_deadline()
            && self.read_deadline.is_over(cx, until)
        {
            return Poll::Ready(Err(too_slow("timed out waiting for a request")));
        }
        Poll::Pending
    }
}

impl<R: Runtime> Write for Paced<R> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.written(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.written(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if let Stream::Plain(_) = self.stream {
            return flushed;
        }
        // TLS may still have bytes that it has accepted.
        let flushed = flushed.map_ok(|()| 0);
        self.written(cx, flushed).map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_idle_once_the_client_has_its_answer() {
        let idle = Idle::since(Instant(0));
        idle.end();
        idle.write(Instant(1), true);
        idle.begin(Instant(2));
        assert!(!idle.is_idle(), "hyper has the last block, and the client not all of it");
        idle.write(Instant(9), false);
        assert_eq!(idle.get(), Some(Instant(9)));
    }
}
