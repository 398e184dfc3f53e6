//! A connection's stream, with deadlines. Clients that send no request, send their head slowly, or
//! do not read their response must not keep a connection for ever.

use std::{
    future::poll_fn,
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Buf;
use hyper::rt::{Read, ReadBuf, ReadBufCursor, Write};
use mews_core::{
    daemon::{cuts, visitors::Activity},
    http::{
        limits::{Limits, ProgressDeadline},
        patience::Heartbeats,
        reject::Reject,
    },
    time::Instant,
};

use crate::{
    buffers::PoolClient,
    clock::Clock,
    http::{connection::PendingCut, outbox::Outbox},
    mutex::Mutex,
    runtime::{Deadline, Runtime, timeout},
    system,
    tls::MaybeTlsStream,
};

const CONTINUE_RESPONSE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// Whether a connection waits for a request, and since when. Shared by its stream and its requests.
#[derive(Clone)]
pub struct IdleTracker(Arc<IdleState>);

#[derive(Default)]
struct IdleState {
    since: AtomicU64,
    /// Whether a part of the last response is unsent. hyper drops a response once it has buffered
    /// its last block.
    writing: AtomicBool,
    /// While `writing`: since when the stream has accepted no bytes.
    blocked_since: AtomicU64,
    /// The unsent bytes of [`CONTINUE_RESPONSE`].
    continue_left: AtomicUsize,
    is_heartbeat_due: AtomicBool,
    has_body_begun: AtomicBool,
    is_kept_alive: AtomicBool,
    outbox: Mutex<Outbox>,
    opened_at: Instant,
    /// Whether any request has got its answer, or has begun its download.
    is_answered: AtomicBool,
    /// When the first bytes of an incomplete head arrived; otherwise zero.
    head_since: AtomicU64,
    cut: PendingCut,
}

impl IdleTracker {
    const BUSY: u64 = u64::MAX;

    /// A connection that waits for its first request.
    pub fn new(now: Instant) -> Self {
        Self(Arc::new(IdleState {
            since: AtomicU64::new(now.0),
            opened_at: now,
            ..IdleState::default()
        }))
    }

    /// From now on, the connection may be idle for [`Limits::keep_alive_timeout`].
    pub fn keep_alive(&self) {
        self.0.is_kept_alive.store(true, Ordering::Relaxed);
    }

    fn select_timeout(&self, limits: &Limits) -> Duration {
        let is_kept_alive = self.0.is_kept_alive.load(Ordering::Relaxed);
        if is_kept_alive { limits.keep_alive_timeout } else { limits.idle_timeout }
    }

    /// Zero while the connection serves a request.
    pub fn idle_time(&self, now: Instant) -> Duration {
        self.idle_since().map_or(Duration::ZERO, |since| now.since(since))
    }

    /// For how long the client has accepted no bytes. Zero while the daemon has none to send.
    pub fn silent_time(&self, now: Instant) -> Duration {
        if !self.0.writing.load(Ordering::Acquire) {
            return Duration::ZERO;
        }
        now.since(Instant(self.0.blocked_since.load(Ordering::Relaxed)))
    }

    /// For how long the client has neither sent its next request nor accepted bytes.
    pub fn stall_time(&self, now: Instant) -> Duration {
        self.idle_time(now).max(self.silent_time(now))
    }

    pub fn find_activity(&self, now: Instant) -> Activity {
        if !self.0.is_answered.load(Ordering::Relaxed) {
            return Activity::Unanswered(now.since(self.0.opened_at));
        }
        if self.0.writing.load(Ordering::Relaxed) {
            return Activity::Silent(self.silent_time(now));
        }
        match (self.idle_since(), self.0.head_since.load(Ordering::Relaxed)) {
            (None, _) => Activity::Busy,
            (Some(since), 0) => Activity::Idle(now.since(since)),
            (Some(_), head_since) => Activity::Unanswered(now.since(Instant(head_since))),
        }
    }

    pub fn mark_answered(&self) {
        self.0.is_answered.store(true, Ordering::Relaxed);
    }

    fn record_head_start(&self, now: Instant) {
        self.0.head_since.store(now.0, Ordering::Relaxed);
    }

    pub fn forget_head(&self) {
        self.0.head_since.store(0, Ordering::Relaxed);
    }

    pub fn pending_cut(&self) -> &PendingCut {
        &self.0.cut
    }

    /// See [`PendingCut::record_reason`].
    pub fn record_cut(&self, now: Instant, reason: Reject) -> bool {
        self.0.cut.record_reason(self.find_activity(now), reason)
    }

    pub fn lock_outbox(&self) -> MutexGuard<'_, Outbox> {
        self.0.outbox.lock()
    }

    /// A request has arrived.
    pub fn mark_busy(&self) {
        self.0.since.store(Self::BUSY, Ordering::Relaxed);
        self.forget_head();
        self.0.has_body_begun.store(false, Ordering::Relaxed);
    }

    /// Whether a heartbeat has found bytes of the request's body in the socket.
    pub fn has_body_begun(&self) -> bool {
        self.0.has_body_begun.load(Ordering::Relaxed)
    }

    /// Makes the stream send `100 Continue`, which hyper omits for a request without a body.
    /// Without it, some releases of botocore misread the next response on the connection.
    pub fn queue_continue(&self) {
        self.0.continue_left.store(CONTINUE_RESPONSE.len(), Ordering::Relaxed);
    }

    /// The unsent rest of a queued `100 Continue`. The response must wait for it.
    pub fn unsent_continue(&self) -> Option<&'static [u8]> {
        let left = self.0.continue_left.load(Ordering::Relaxed);
        (left > 0).then(|| &CONTINUE_RESPONSE[CONTINUE_RESPONSE.len() - left..])
    }

    /// Makes the stream send one of its [`Heartbeats`]. Withdraw it before hyper gets the response.
    pub fn set_heartbeat_due(&self, is_due: bool) {
        self.0.is_heartbeat_due.store(is_due, Ordering::Relaxed);
    }

    /// The request was answered.
    pub fn mark_idle(&self, now: Instant) {
        self.0.since.store(now.0, Ordering::Relaxed);
    }

    /// Records whether the stream currently accepts bytes.
    fn record_write(&self, now: Instant, pending: bool) {
        let waited = self.0.writing.load(Ordering::Relaxed);
        if pending && !waited {
            self.0.blocked_since.store(now.0, Ordering::Relaxed);
        }
        self.0.writing.store(pending, Ordering::Release);
        if waited && !pending && self.is_idle() {
            self.mark_idle(now);
        }
    }

    /// Whether the connection waits for a request.
    pub fn is_idle(&self) -> bool {
        self.idle_since().is_some()
    }

    fn idle_since(&self) -> Option<Instant> {
        match self.0.since.load(Ordering::Relaxed) {
            Self::BUSY => None,
            _ if self.0.writing.load(Ordering::Relaxed) => None,
            since => Some(Instant(since)),
        }
    }
}

/// A client's stream with deadlines for heads and writes.
/// [`IncomingBody`](super::body::IncomingBody) has the deadline for bodies.
pub struct TimedStream<R: Runtime> {
    stream: MaybeTlsStream<R>,
    clock: Clock,
    limits: Limits,
    idle: IdleTracker,
    /// When the first bytes of the next head arrived, and the idle period that this ended.
    head_start: Option<(Instant, Instant)>,
    write_pace: ProgressDeadline,
    heartbeats: Heartbeats,
    /// The next bytes from hyper that were written from the [`Outbox`] already.
    skip: usize,
    upload_memory: PoolClient,
    read_deadline: Deadline<R>,
    write_deadline: Deadline<R>,
}

impl<R: Runtime> TimedStream<R> {
    /// The service must keep `idle` up to date.
    pub fn new(
        stream: MaybeTlsStream<R>,
        clock: Clock,
        limits: &Limits,
        idle: IdleTracker,
        upload_memory: PoolClient,
    ) -> Self {
        let write_pace = ProgressDeadline::of_write(limits);
        let read_deadline = Deadline::new(clock);
        let write_deadline = Deadline::new(clock);
        let limits = *limits;
        let head_start = None;
        Self {
            stream,
            clock,
            limits,
            idle,
            head_start,
            write_pace,
            heartbeats: Heartbeats::default(),
            skip: 0,
            upload_memory,
            read_deadline,
            write_deadline,
        }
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

    /// Closes the sending side and reads the rest of the input, within bounds. Otherwise a reset
    /// could destroy the last response before the client reads it.
    pub async fn close_lingering(mut self) {
        let limit = self.limits.linger_timeout;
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
        if let Some(Err(error)) = timeout::<R, _>(limit, read).await {
            log::trace!("lingering close: {error}");
        }
    }

    /// Shuts an idle connection down (TLS `close_notify`), if that is possible without waiting.
    pub async fn close_idle(mut self) {
        poll_fn(|cx| {
            drop(Pin::new(&mut self.stream).poll_shutdown(cx));
            Poll::Ready(())
        })
        .await;
    }

    /// Whether the kernel still has bytes to send. Only for a connection that is about to close.
    pub fn has_unsent_bytes(&self) -> bool {
        let socket = self.stream.socket_fd();
        system::has_unsent_bytes(&socket2::SockRef::from(&socket)).unwrap_or_else(|error| {
            log::debug!("cannot examine the buffer of a connection: {error}");
            false
        })
    }

    /// Closes a connection to make room for a newer one. If its response is incomplete anyway, or
    /// if `discards_unsent` is set, the connection is reset, which also frees the kernel's buffer.
    pub fn close_at_once(self, discards_unsent: bool) {
        let socket = self.stream.socket_fd();
        if (discards_unsent || self.idle.0.writing.load(Ordering::Relaxed))
            && let Err(error) = socket2::SockRef::from(&socket).set_linger(Some(Duration::ZERO))
        {
            log::debug!("cannot reset a connection: {error}");
        }
    }

    /// Returns the error that ends the connection.
    fn record_timeout(&self, cut: Reject) -> io::Error {
        self.idle.record_cut(self.clock.mono(), cut);
        io::Error::new(ErrorKind::TimedOut, cut.reason)
    }

    /// The deadline for the next request.
    fn head_deadline(&self) -> Option<Instant> {
        let since = self.idle.idle_since()?;
        Some(match self.head_start {
            Some((first, idle_since)) if idle_since == since => {
                first.after(self.limits.head_timeout)
            }
            _ => since.after(self.idle.select_timeout(&self.limits)),
        })
    }

    /// Fails after that deadline. Otherwise, the task is woken by then.
    fn check_head_deadline(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.head_deadline().is_some_and(|until| self.read_deadline.has_passed(cx, until)) {
            return Err(self.record_timeout(cuts::HEAD_TIMEOUT));
        }
        Ok(())
    }

    /// How many of hyper's next `len` bytes the client has already, if any.
    fn take_overlap(&mut self, len: usize) -> Option<usize> {
        let count = self.skip.min(len);
        self.skip -= count;
        (count > 0).then_some(count).or_else(|| self.heartbeats.take_overlap())
    }

    /// Writes the piece in the outbox, and flushes the stream.
    fn flush_outbox(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let idle = self.idle.clone();
        let mut outbox = idle.lock_outbox();
        if let Outbox::Writing { piece, written } = &mut *outbox {
            let mut rest = piece.rest.lock();
            while !rest.is_empty() {
                let result = Pin::new(&mut self.stream).poll_write(cx, &rest);
                let count = ready!(self.record_write(result))?;
                if count == 0 {
                    return Poll::Ready(Err(ErrorKind::WriteZero.into()));
                }
                rest.advance(count);
                *written += count;
            }
        }
        self.skip += outbox.end_piece(cx);
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if let MaybeTlsStream::Plain(_) = self.stream {
            return flushed;
        }
        // TLS may still have bytes that it has accepted.
        self.record_write(flushed.map_ok(|()| 0)).map_ok(drop)
    }

    fn is_write_overdue(&mut self, cx: &mut Context<'_>) -> bool {
        self.write_pace.deadline().is_some_and(|until| self.write_deadline.has_passed(cx, until))
    }

    /// For bytes that cannot be taken back: fails after the deadline.
    fn track_write(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let written = self.record_write(written);
        if written.is_pending() && self.is_write_overdue(cx) {
            return Poll::Ready(Err(self.record_timeout(cuts::WRITE_TIMEOUT)));
        }
        written
    }

    fn record_write(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        let now = self.clock.mono();
        self.idle.record_write(now, written.is_pending());
        match &written {
            Poll::Ready(Ok(n)) => self.write_pace.record_progress(now, *n as u64),
            Poll::Ready(Err(_)) => {}
            Poll::Pending => self.write_pace.resume(now),
        }
        written
    }
}

impl<R: Runtime> Read for TimedStream<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if read.is_ready() {
            if let Some(since) = self.idle.idle_since()
                && self.head_start.is_none_or(|(_, idle_since)| idle_since != since)
            {
                let now = self.clock.mono();
                self.head_start = Some((now, since));
                self.idle.record_head_start(now);
            }
            return read;
        }
        self.check_head_deadline(cx)?;
        Poll::Pending
    }
}

impl<R: Runtime> Write for TimedStream<R> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(count) = self.take_overlap(buf.len()) {
            return Poll::Ready(Ok(count));
        }
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.track_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(count) = self.take_overlap(bufs.iter().map(|buf| buf.len()).sum()) {
            return Poll::Ready(Ok(count));
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.track_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper flushes only with an empty buffer (see `hyper_tests`), so these bytes cannot land
        // inside an earlier response.
        while let Some(rest) = self.idle.unsent_continue() {
            match ready!(self.as_mut().poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                count => self.idle.0.continue_left.store(rest.len() - count, Ordering::Relaxed),
            }
            // The waiting response belongs to the same task.
            cx.waker().wake_by_ref();
        }
        if self.idle.0.is_heartbeat_due.load(Ordering::Relaxed)
            && let Some(byte) = self.heartbeats.next_byte()
        {
            let written = Pin::new(&mut self.stream).poll_write(cx, &[byte]);
            let count = ready!(self.track_write(cx, written))?;
            self.heartbeats.record_sent(count);
            self.idle.set_heartbeat_due(false);
            // On a congested line, the first heartbeat may come too late to hold the body back.
            if rustix::io::ioctl_fionread(self.stream.socket_fd())? > 0 {
                self.idle.0.has_body_begun.store(true, Ordering::Relaxed);
                self.upload_memory.admit_client();
            }
        }
        if self.flush_outbox(cx)?.is_ready() {
            // If hyper has found nothing to read during the request, it reads again only when it is
            // woken.
            return Poll::Ready(self.check_head_deadline(cx));
        }
        if self.is_write_overdue(cx) {
            if !self.write_pace.extend() {
                return Poll::Ready(Err(self.record_timeout(cuts::WRITE_TIMEOUT)));
            }
            // The next turn starts the timer again.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_is_idle_only_after_response_is_fully_written() {
        let idle = IdleTracker::new(Instant(0));
        idle.mark_busy();
        idle.record_write(Instant(1), true);
        idle.mark_idle(Instant(2));
        assert!(!idle.is_idle(), "hyper has the last block, and the client not all of it");
        idle.record_write(Instant(9), false);
        assert_eq!(idle.idle_since(), Some(Instant(9)));
    }

    #[test]
    fn only_connections_that_are_kept_alive_outlast_the_idle_pool_of_caddy() {
        let idle = IdleTracker::new(Instant(0));
        assert!(idle.select_timeout(&Limits::default()).as_secs() <= 30);
        idle.keep_alive();
        assert!(idle.select_timeout(&Limits::default()).as_secs() > 120);
    }

    #[test]
    fn silence_lasts_from_the_first_blocked_write_to_the_next_progress() {
        let idle = IdleTracker::new(Instant(0));
        idle.record_write(Instant(1000), true);
        idle.record_write(Instant(5000), true);
        assert_eq!(idle.silent_time(Instant(9000)), Instant(9000).since(Instant(1000)));
        idle.record_write(Instant(9000), false);
        assert_eq!(idle.silent_time(Instant(20_000)), Duration::ZERO);
    }

    #[test]
    fn connection_counts_as_idle_only_between_an_answer_and_the_next_head() {
        let now = Instant(9000);
        let since = |then| now.since(Instant(then));
        let idle = IdleTracker::new(Instant(1000));
        assert_eq!(idle.find_activity(now), Activity::Unanswered(since(1000)));
        idle.record_head_start(Instant(2000));
        idle.mark_busy();
        assert_eq!(idle.find_activity(now), Activity::Unanswered(since(1000)));
        idle.mark_answered();
        assert_eq!(idle.find_activity(now), Activity::Busy);
        idle.mark_idle(Instant(3000));
        idle.record_write(Instant(4000), true);
        assert_eq!(idle.find_activity(now), Activity::Silent(since(4000)));
        idle.record_write(Instant(5000), false);
        assert_eq!(idle.find_activity(now), Activity::Idle(since(5000)));
        idle.record_head_start(Instant(6000));
        assert_eq!(idle.find_activity(now), Activity::Unanswered(since(6000)));
    }

    #[test]
    fn busy_connection_has_no_idle_time() {
        let idle = IdleTracker::new(Instant(0));
        let later = Instant(0).after(Duration::from_secs(40));
        assert_eq!(idle.idle_time(later), Duration::from_secs(40));
        idle.mark_busy();
        assert_eq!(idle.idle_time(later), Duration::ZERO);
    }
}
