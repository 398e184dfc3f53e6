//! The runtime of a daemon.
//!
//! Channels, semaphores and notifications come from `tokio::sync`, which works on any runtime.

use std::{
    future::{Future, poll_fn},
    io,
    net::{SocketAddr, TcpListener, TcpStream},
    os::fd::BorrowedFd,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::{self, Duration},
};

use bytes::BytesMut;
use hyper::rt::{Read, Write};
use mews_core::{effect::PeerError, time::Instant};
pub use tokio::sync::Notify;

use crate::clock::Clock;

/// The runtime of a daemon. It can be used from any thread.
pub trait Runtime: Clone + Send + Sync + 'static {
    /// A running task, which is cancelled on drop.
    type Task: Send + 'static;

    /// A timer that can be set again.
    type Timer: Future + Unpin + Send + 'static;

    type Listener: Send + Sync + 'static;

    type Stream: Read + Write + Unpin + Send + Sync + 'static;

    /// Runs a task to its end. A panic ends only this task.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static);

    /// Like [`Runtime::spawn`], for the task of a connection. A runtime that keeps tasks on the
    /// thread that has started them must spread these over its threads.
    fn spawn_connection(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(task);
    }

    /// Like [`Runtime::spawn`], for a task that can be cancelled.
    fn spawn_cancellable(&self, task: impl Future<Output = ()> + Send + 'static) -> Self::Task;

    /// Runs blocking work on a thread for such work.
    ///
    /// # Errors
    /// [`PeerError::Disk`]: the work has panicked.
    fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, PeerError>> + Send;

    /// Waits once. [`Deadline`] is cheaper for many waits.
    fn sleep_until(at: time::Instant) -> impl Future<Output = ()> + Send;

    fn create_timer(at: time::Instant) -> Self::Timer;

    /// Sets a timer again, whether or not it has fired.
    fn reset_timer(timer: &mut Self::Timer, at: time::Instant);

    /// Ready after SIGTERM or SIGINT.
    fn wait_for_stop_signal() -> io::Result<impl Future<Output = ()> + Send>;

    /// Handles SIGHUP from now on. The task passes each one on.
    fn forward_hangups(to: Arc<Notify>) -> io::Result<impl Future<Output = ()> + Send + 'static>;

    /// Converts a listener, which must be non-blocking.
    fn wrap_listener(listener: TcpListener) -> io::Result<Self::Listener>;

    fn accept(
        listener: &Self::Listener,
    ) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;

    /// Converts a non-blocking socket that has begun to connect, once it is writable: connected, or
    /// failed.
    fn wait_for_connect(stream: TcpStream)
    -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// The file descriptor of a connection.
    fn socket_fd(stream: &Self::Stream) -> BorrowedFd<'_>;

    /// Appends received bytes to `input`, and returns their number. Allocates no memory while there
    /// are none.
    fn poll_read(
        stream: &Self::Stream,
        cx: &mut Context<'_>,
        input: &mut BytesMut,
    ) -> Poll<io::Result<usize>>;
}

/// The next connection of a listener. `what` names it in the log.
pub async fn accept_next<R: Runtime>(
    listener: &R::Listener,
    what: &str,
) -> (R::Stream, SocketAddr) {
    loop {
        match R::accept(listener).await {
            Ok(accepted) => return accepted,
            Err(error) => log::warn!("cannot accept {what}: {error}"),
        }
        // Out of descriptors, or the other end disconnected first. An immediate retry would not
        // help.
        R::sleep_until(time::Instant::now() + Duration::from_millis(50)).await;
    }
}

/// Waits until `at`; for `None`, for ever.
pub async fn sleep<R: Runtime>(clock: Clock, at: Option<Instant>) {
    match at {
        Some(at) => R::sleep_until(clock.to_std(at)).await,
        None => std::future::pending().await,
    }
}

/// The result of the future that is ready first; of `first` if both are.
pub async fn race<T>(first: impl Future<Output = T>, second: impl Future<Output = T>) -> T {
    let mut first = pin!(first);
    let mut second = pin!(second);
    poll_fn(|cx| match first.as_mut().poll(cx) {
        Poll::Pending => second.as_mut().poll(cx),
        ready @ Poll::Ready(_) => ready,
    })
    .await
}

/// Polls a request's work within the task of its connection. A panic, which is logged already, ends
/// only that work.
pub fn poll_catching_panic<F>(work: Pin<&mut F>, cx: &mut Context<'_>) -> Poll<()>
where
    F: Future<Output = ()> + ?Sized,
{
    catch_unwind(AssertUnwindSafe(|| work.poll(cx))).unwrap_or(Poll::Ready(()))
}

/// Lets the other tasks of this thread run.
pub async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The result of `future`; `None` if it takes longer than `limit`.
pub async fn timeout<R: Runtime, T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    let late = async {
        R::sleep_until(time::Instant::now() + limit).await;
        None
    };
    race(async { Some(future.await) }, late).await
}

/// The timer of a connection, whose deadline moves often. The runtime's timer is set only when it
/// has fired or would be late.
pub struct Deadline<R: Runtime> {
    clock: Clock,
    timer: Option<R::Timer>,
    /// When the timer fires, if it is set.
    armed: Option<Instant>,
}

impl<R: Runtime> Deadline<R> {
    /// Creates no timer before it is needed.
    pub fn new(clock: Clock) -> Self {
        Self { clock, timer: None, armed: None }
    }

    /// Ready once the timer has fired. That may be before `until`, if the timer was set for an
    /// earlier deadline.
    pub fn poll(&mut self, cx: &mut Context<'_>, until: Option<Instant>) -> Poll<()> {
        let Some(until) = until else { return Poll::Pending };
        let at = self.clock.to_std(until);
        let is_late = self.armed.is_none_or(|armed| armed > until);
        let timer = match &mut self.timer {
            Some(timer) if is_late => {
                R::reset_timer(timer, at);
                timer
            }
            Some(timer) => timer,
            None => self.timer.insert(R::create_timer(at)),
        };
        if is_late {
            self.armed = Some(until);
        }
        ready!(Pin::new(timer).poll(cx));
        self.armed = None;
        Poll::Ready(())
    }

    /// Whether `until` has passed. If not, the task is woken by then.
    pub fn has_passed(&mut self, cx: &mut Context<'_>, until: Instant) -> bool {
        while self.poll(cx, Some(until)).is_ready() {
            if self.clock.mono() >= until {
                return true;
            }
        }
        false
    }
}
