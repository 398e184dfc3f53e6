//! The tokio runtime for `mews-host`.

use std::{
    any::Any,
    future::{self, Future},
    io::{self, ErrorKind},
    net::SocketAddr,
    os::fd::{AsFd, BorrowedFd},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Instant,
};

use bytes::BytesMut;
use hyper_util::rt::TokioIo;
use mews_core::effect::PeerError;
use mews_host::{
    peer::READ_BYTES_MAX,
    runtime::{Runtime, race},
};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
    signal::unix::{SignalKind, signal},
    sync::Notify,
    task::{JoinError, JoinHandle},
    time::{self, Sleep},
};

#[derive(Clone)]
pub struct Tokio(pub Handle);

type AnyOutput = Box<dyn Any + Send>;

// Tokio's code for a task is compiled again for each type of task, so all tasks have one of two
// types.
impl Tokio {
    fn spawn_boxed(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
        self.0.spawn(task)
    }

    fn spawn_blocking_boxed(
        &self,
        work: Box<dyn FnOnce() -> AnyOutput + Send>,
    ) -> JoinHandle<AnyOutput> {
        self.0.spawn_blocking(work)
    }
}

/// A task that is aborted when this is dropped.
pub struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Runtime for Tokio {
    type Task = AbortOnDrop;
    type Timer = Pin<Box<Sleep>>;
    type Listener = TcpListener;
    type Stream = TokioIo<TcpStream>;

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.spawn_boxed(Box::pin(task)));
    }

    fn spawn_cancellable(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortOnDrop {
        AbortOnDrop(self.spawn_boxed(Box::pin(task)))
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PeerError> {
        let result = self.spawn_blocking_boxed(Box::new(|| Box::new(work()))).await;
        if result.as_ref().is_err_and(JoinError::is_cancelled) {
            // The runtime is shutting down and will drop the caller, which would log an error as a
            // disk fault.
            return future::pending().await;
        }
        // Any other failure is a panic, which has been logged already.
        let output = result.ok().and_then(|output| output.downcast().ok());
        output
            .map(|output| *output)
            .ok_or_else(|| PeerError::Disk("the work was not finished".to_owned()))
    }

    fn sleep_until(at: Instant) -> impl Future<Output = ()> + Send {
        time::sleep_until(at.into())
    }

    fn create_timer(at: Instant) -> Self::Timer {
        Box::pin(time::sleep_until(at.into()))
    }

    fn reset_timer(timer: &mut Self::Timer, at: Instant) {
        timer.as_mut().reset(at.into());
    }

    fn wait_for_stop_signal() -> io::Result<impl Future<Output = ()> + Send> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        Ok(async move {
            race(terminate.recv(), interrupt.recv()).await;
        })
    }

    fn forward_hangups(to: Arc<Notify>) -> io::Result<impl Future<Output = ()> + Send + 'static> {
        let mut hangup = signal(SignalKind::hangup())?;
        Ok(async move {
            while hangup.recv().await.is_some() {
                to.notify_one();
            }
        })
    }

    fn wrap_listener(listener: std::net::TcpListener) -> io::Result<TcpListener> {
        TcpListener::from_std(listener)
    }

    async fn accept(listener: &TcpListener) -> io::Result<(Self::Stream, SocketAddr)> {
        let (stream, peer) = listener.accept().await?;
        Ok((TokioIo::new(stream), peer))
    }

    async fn wait_for_connect(stream: std::net::TcpStream) -> io::Result<Self::Stream> {
        let stream = TcpStream::from_std(stream)?;
        stream.writable().await?;
        Ok(TokioIo::new(stream))
    }

    fn socket_fd(stream: &Self::Stream) -> BorrowedFd<'_> {
        stream.inner().as_fd()
    }

    fn poll_read(
        stream: &Self::Stream,
        cx: &mut Context<'_>,
        input: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        let stream = stream.inner();
        loop {
            ready!(stream.poll_read_ready(cx))?;
            input.reserve(READ_BYTES_MAX);
            match stream.try_read_buf(input) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }
}
