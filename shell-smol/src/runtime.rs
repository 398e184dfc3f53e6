//! The smol runtime for `mews-host`.

use std::{
    cell::RefCell,
    future::Future,
    io::{self, IoSlice},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    os::fd::{AsFd, BorrowedFd},
    os::unix::net::UnixStream,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Instant,
};

use async_io::{Async, Timer};
use bytes::BytesMut;
use hyper::rt::{Read, ReadBufCursor, Write};
use mews_core::effect::PeerError;
use mews_host::{
    peer::READ_BYTES_MAX,
    runtime::{Notify, Runtime},
};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGTERM},
    low_level::pipe,
};
use smol::{
    Task,
    io::{AsyncRead, AsyncWrite},
    lock::Semaphore,
};

use crate::workers::Workers;

thread_local! {
    /// A read buffer for each thread instead of each connection, because the length of a read is
    /// unknown beforehand.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES_MAX]);
}

/// The worker threads, and a bounded number of threads for blocking work. These start on demand and
/// end soon after.
#[derive(Clone)]
pub struct Smol {
    workers: &'static Workers,
    blocking_permits: Arc<Semaphore>,
}

impl Smol {
    /// Uses at most `threads` threads for blocking work.
    pub fn new(workers: &'static Workers, threads: usize) -> Self {
        Self { workers, blocking_permits: Arc::new(Semaphore::new(threads)) }
    }
}

impl Runtime for Smol {
    type Task = Task<()>;
    type Timer = Timer;
    type Listener = Async<TcpListener>;
    type Stream = Stream;

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_cancellable(task).detach();
    }

    fn spawn_connection(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.workers.spawn_on_next(task).detach();
    }

    fn spawn_cancellable(&self, task: impl Future<Output = ()> + Send + 'static) -> Task<()> {
        self.workers.spawn_here(task)
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PeerError> {
        let permit = self.blocking_permits.acquire_arc().await;
        let result = smol::unblock(move || {
            // Held by the work and not by the waiting task, because cancelling the wait does not
            // stop the thread.
            let _permit = permit;
            catch_unwind(AssertUnwindSafe(work))
        });
        // The panic has been logged already.
        result.await.map_err(|_| PeerError::Disk("the work was not finished".to_owned()))
    }

    async fn sleep_until(at: Instant) {
        Timer::at(at).await;
    }

    fn create_timer(at: Instant) -> Timer {
        Timer::at(at)
    }

    fn reset_timer(timer: &mut Timer, at: Instant) {
        timer.set_at(at);
    }

    fn wait_for_stop_signal() -> io::Result<impl Future<Output = ()> + Send> {
        // Becomes readable with the first signal.
        let (ours, theirs) = UnixStream::pair()?;
        pipe::register(SIGTERM, theirs.try_clone()?)?;
        pipe::register(SIGINT, theirs)?;
        let ours = Async::new(ours)?;
        Ok(async move { drop(ours.readable().await) })
    }

    fn forward_hangups(to: Arc<Notify>) -> io::Result<impl Future<Output = ()> + Send + 'static> {
        let (ours, theirs) = UnixStream::pair()?;
        pipe::register(SIGHUP, theirs)?;
        let mut ours = Async::new(ours)?;
        Ok(async move {
            while let Ok(1..) = smol::io::AsyncReadExt::read(&mut ours, &mut [0; 16]).await {
                to.notify_one();
            }
        })
    }

    fn wrap_listener(listener: TcpListener) -> io::Result<Async<TcpListener>> {
        Async::new_nonblocking(listener)
    }

    async fn accept(listener: &Async<TcpListener>) -> io::Result<(Self::Stream, SocketAddr)> {
        let (stream, peer) = listener.accept().await?;
        Ok((Stream(Arc::new(stream)), peer))
    }

    async fn wait_for_connect(stream: TcpStream) -> io::Result<Self::Stream> {
        let stream = Async::new_nonblocking(stream)?;
        stream.writable().await?;
        Ok(Stream(Arc::new(stream)))
    }

    fn socket_fd(stream: &Stream) -> BorrowedFd<'_> {
        stream.0.as_fd()
    }

    fn poll_read(
        stream: &Stream,
        cx: &mut Context<'_>,
        input: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        SCRATCH.with_borrow_mut(|scratch| {
            let count = ready!(Pin::new(&mut &*stream.0).poll_read(cx, scratch))?;
            input.extend_from_slice(&scratch[..count]);
            Poll::Ready(Ok(count))
        })
    }
}

/// A TCP connection for hyper. `smol-hyper` would zero each buffer first, and copy vectored writes
/// into one buffer.
pub struct Stream(Arc<Async<TcpStream>>);

impl Read for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        SCRATCH.with_borrow_mut(|scratch| {
            let room = buffer.remaining().min(scratch.len());
            let count = ready!(Pin::new(&mut &*self.0).poll_read(cx, &mut scratch[..room]))?;
            buffer.put_slice(&scratch[..count]);
            Poll::Ready(Ok(()))
        })
    }
}

impl Write for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut &*self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut &*self.0).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Writes go directly to the socket.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.get_ref().shutdown(Shutdown::Write))
    }
}
