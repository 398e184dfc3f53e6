//! Listeners and connections of the APIs.

use std::{
    convert::Infallible,
    future::poll_fn,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::server::conn::http1;
use mews_core::{
    daemon::{
        buffers::{self, UNSENT},
        setup::unproven,
        texts,
    },
    http::{limits::Limits, reject::Reject},
    node::Api,
};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};

use super::{
    io::{Idle, Paced},
    request::Requests,
    tls::{NoTls, Stream, Tls},
};
use crate::{
    client::Admission,
    host::Host,
    machine,
    runtime::{Runtime, either, timeout},
    unproven::Entrance,
};

/// Concurrent refusals. Beyond that, connections are closed without a response.
const REFUSALS: usize = 64;

/// The interval between checks whether the node is ready to serve.
const READY: Duration = Duration::from_millis(20);

/// How long a connection that was opened after the stop may wait with its request.
const LATE: Duration = Duration::from_secs(1);

/// Serves one API.
pub struct Server<R: Runtime> {
    pub host: Arc<Host<R>>,
    pub api: Api,
    pub limits: Limits,
    pub connections: usize,
    /// `None` for plain HTTP.
    pub tls: Option<Arc<Tls>>,
}

struct Places {
    open: Arc<Semaphore>,
    refusals: Arc<Semaphore>,
    unproven: Entrance<Arc<Notify>>,
}

impl<R: Runtime> Server<R> {
    /// Serves until `stop` becomes true, and gives requests in flight `patience` to finish. Returns the number of
    /// connections that were cut off.
    ///
    /// The port is closed last. While requests are in flight, each new connection gets one response.
    pub async fn run(
        self: Arc<Self>,
        listener: R::Listener,
        mut stop: watch::Receiver<bool>,
        patience: Duration,
    ) -> usize {
        let places = Places {
            open: Arc::new(Semaphore::new(self.connections)),
            refusals: Arc::new(Semaphore::new(REFUSALS)),
            unproven: Entrance::new(unproven(self.connections)),
        };
        let stopping = stop.clone();
        let stopped = async { drop(stop.wait_for(|stop| *stop).await) };
        let (open, mut closed) = mpsc::channel(1);
        let serving = async {
            self.ready().await;
            self.accept(&listener, &places, open, &stopping).await;
        };
        either(stopped, serving).await;
        let left = || self.connections - places.open.available_permits();
        log::info!("{}", texts::stopping(self.api, left()));
        let end = Instant::now() + patience;
        let (late, mut late_closed) = mpsc::channel(1);
        let ended = async {
            closed.recv().await;
        };
        let long = R::sleep_until(end - patience / 2);
        either(ended, either(long, self.accept(&listener, &places, late, &stopping))).await;
        drop(listener);
        let ended = async {
            closed.recv().await;
            late_closed.recv().await;
        };
        // The connections that are left are counted.
        either(ended, R::sleep_until(end)).await;
        left()
    }

    /// Waits until clients may be served. The Admin API serves at once, because the node may wait for an operator.
    async fn ready(&self) {
        let is_ready = || {
            let now = self.host.clock.now();
            self.api == Api::Admin || self.host.with_node(|node| node.is_ready(now))
        };
        while !is_ready() {
            R::sleep_until(Instant::now() + READY).await;
        }
    }

    /// Accepts and serves until it is dropped.
    async fn accept(
        self: &Arc<Self>,
        listener: &R::Listener,
        places: &Places,
        open: mpsc::Sender<Infallible>,
        stop: &watch::Receiver<bool>,
    ) {
        loop {
            match R::accept(listener).await {
                Ok((stream, peer)) => match Arc::clone(&places.open).try_acquire_owned() {
                    Ok(permit) => {
                        let close = Arc::new(Notify::new());
                        let (entry, oldest) = places.unproven.enter(peer.ip(), Arc::clone(&close));
                        if let Some(oldest) = oldest {
                            self.host.with_node(|node| node.crowded(self.api));
                            oldest.notify_one();
                        }
                        let _open = open.clone();
                        let admission = Admission { entry, close, _permit: permit, _open };
                        let server = Arc::clone(self);
                        let connection = server.connection(stream, peer, admission, stop.clone());
                        self.host.runtime.spawn_connection(connection);
                    }
                    Err(_) => {
                        self.host.with_node(|node| node.crowded(self.api));
                        if let Ok(permit) = Arc::clone(&places.refusals).try_acquire_owned() {
                            self.host.runtime.spawn(Arc::clone(self).refuse(stream, permit));
                        }
                    }
                },
                Err(error) => {
                    // Out of descriptors, or the client disconnected before it was accepted. An immediate retry would
                    // not help.
                    log::warn!("cannot accept a connection: {error}");
                    R::sleep_until(Instant::now() + Duration::from_millis(50)).await;
                }
            }
        }
    }

    async fn refuse(self: Arc<Self>, stream: R::Stream, _permit: OwnedSemaphorePermit) {
        // A handshake would cost more than a connection that is served.
        if self.tls.is_none() {
            self.answer(stream, texts::CROWDED).await;
        }
    }

    /// Answers a connection without reading its request, and closes it.
    async fn answer(&self, stream: R::Stream, reject: Reject) {
        let clock = self.host.clock;
        let (idle, memory) = (Idle::since(clock.mono()), self.host.blocks.client().down);
        let mut stream = Paced::<R>::new(Stream::Plain(stream), clock, &self.limits, idle, memory);
        let refusal = reject.to_wire();
        let written = timeout::<R, _>(self.limits.linger, stream.write_all(&refusal)).await;
        if let Some(Ok(())) = written {
            stream.linger().await;
        }
    }

    fn prepare_socket(&self, stream: &R::Stream, peer: SocketAddr) -> std::io::Result<()> {
        let socket = R::socket(stream);
        let is_uplink_slow = || {
            self.host.with_node(|node| {
                node.view().peers.values().any(|peer| peer.slow.outgoing.is_some())
            })
        };
        if buffers::is_nearby(peer.ip()) && is_uplink_slow() {
            socket2::SockRef::from(&socket).set_recv_buffer_size(buffers::UNREAD_ON_SLOW_UPLINK)?;
        }
        machine::prepare(&socket, UNSENT)
    }

    async fn connection(
        self: Arc<Self>,
        stream: R::Stream,
        peer: SocketAddr,
        admission: Admission,
        mut stop: watch::Receiver<bool>,
    ) {
        if let Err(error) = self.prepare_socket(&stream, peer) {
            log::debug!("{peer}: {error}");
            return;
        }
        let close = Arc::clone(&admission.close);
        // Rare steps are boxed, because a future is as large as its largest step for its whole life.
        let stream = match &self.tls {
            None => Stream::Plain(stream),
            Some(tls) => match Box::pin(self.secure(tls, stream, peer, &close, &mut stop)).await {
                Some(stream) => stream,
                None => return,
            },
        };
        let clock = self.host.clock;
        let idle = Idle::since(clock.mono());
        // A connection opened after the stop gets one response.
        let is_late = *stop.borrow();
        let memory = self.host.blocks.client();
        let io = Paced::<R>::new(stream, clock, &self.limits, idle.clone(), memory.down.clone());
        let requests = Requests {
            host: Arc::clone(&self.host),
            api: self.api,
            limits: self.limits,
            admission: Arc::new(admission),
            idle: idle.clone(),
            memory,
            peer: peer.to_string(),
            is_secure: self.tls.is_some(),
        };
        let mut connection = http1::Builder::new()
            // The stream enforces the time limits, with one timer for each connection instead of each request.
            .header_read_timeout(None)
            .keep_alive(!is_late)
            .max_headers(self.limits.header_count)
            .max_header_size(self.limits.head_bytes)
            .max_buf_size(R::READ_BUFFER)
            .serve_connection(io, requests);
        let stopping = async {
            match is_late {
                true => R::sleep_until(Instant::now() + LATE).await,
                false => drop(stop.wait_for(|stop| *stop).await),
            }
            Event::Stop
        };
        let closing = async {
            close.notified().await;
            Event::Close
        };
        // Polled in this order, so that requests from before the stop are served.
        let served = async { Event::End(serve(&mut connection).await) };
        let result = match either(served, either(closing, stopping)).await {
            Event::End(result) => result,
            Event::Close => {
                log::debug!("{peer}: closed an unused connection, because there are too many");
                return;
            }
            Event::Stop if idle.is_idle() => return connection.into_parts().io.end().await,
            Event::Stop => {
                Pin::new(&mut connection).graceful_shutdown();
                serve(&mut connection).await
            }
        };
        if let Err(error) = result {
            log::debug!("{peer}: {error}");
        }
        Box::pin(connection.into_parts().io.linger()).await;
    }
}

impl<R: Runtime> Server<R> {
    /// `None` if the handshake fails, if the connection is evicted for a newer one, or at a stop.
    async fn secure(
        &self,
        tls: &Tls,
        stream: R::Stream,
        peer: SocketAddr,
        close: &Notify,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<Stream<R>> {
        let secured = timeout::<R, _>(self.limits.head, tls.accept(&self.host, stream));
        let closing = async {
            close.notified().await;
            None
        };
        let stopping = async {
            drop(stop.wait_for(|stop| *stop).await);
            R::sleep_until(Instant::now() + LATE).await;
            None
        };
        match either(secured, either(closing, stopping)).await {
            Some(Ok(stream)) => return Some(stream),
            Some(Err(NoTls::Plain(stream))) => {
                log::debug!("{peer}: a request without TLS");
                self.answer(stream, texts::NEEDS_TLS).await;
            }
            Some(Err(NoTls::Checked)) => {
                log::info!("{peer} has checked a domain for a certificate")
            }
            Some(Err(NoTls::Failed(error))) => log::debug!("{peer}: no TLS: {error}"),
            None => log::debug!("{peer}: closed before the end of the TLS handshake"),
        }
        None
    }
}

/// What ends the wait of a connection.
enum Event {
    End(hyper::Result<()>),
    Close,
    Stop,
}

/// Serves the requests of a connection and leaves its socket open.
async fn serve<R: Runtime>(
    connection: &mut http1::Connection<Paced<R>, Requests<R>>,
) -> hyper::Result<()> {
    poll_fn(|cx| connection.poll_without_shutdown(cx)).await
}
