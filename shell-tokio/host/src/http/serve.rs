//! Listeners and connections of the APIs.

use std::{
    future::poll_fn,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::server::conn::http1;
use mews_core::{
    daemon::{
        buffers::{self, UNSENT_BYTES_MAX},
        cuts, messages,
        setup::max_unproven,
        visitors::VisitorKind,
    },
    http::{limits::Limits, reject::Reject},
    node::Api,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use super::{
    request::RequestService,
    timed_stream::{IdleTracker, TimedStream},
};
use crate::{
    host::Host,
    http::{
        connection::ConnectionHandle,
        request_client::{ConnectionPlace, ConnectionSlot},
        unproven::UnprovenLimiter,
    },
    runtime::{Runtime, accept_next, race, timeout},
    start::machine,
    tls::{MaybeTlsStream, TlsAcceptError, TlsAcceptor},
};

/// Concurrent refusals. Beyond that, connections are closed without a response.
const REFUSALS_MAX: usize = 64;

/// Connections of visitors that were replaced, and are still closing.
const REPLACED_MAX: usize = 64;

/// How long a visitor waits for one of these to close. A burst is accepted faster than the replaced
/// connections end.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// The interval between checks whether the node is ready to serve.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a connection that was opened after the stop may wait with its request.
const LATE_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves one API.
pub struct Server<R: Runtime> {
    pub host: Arc<Host<R>>,
    pub api: Api,
    pub limits: Limits,
    pub max_connections: usize,
    /// Whether websites share this port. Each of their requests then takes the place of a visitor.
    pub is_shared: bool,
    /// `None` for plain HTTP.
    pub tls: Option<Arc<TlsAcceptor>>,
}

struct ConnectionLimits {
    open: Arc<Semaphore>,
    refusals: Arc<Semaphore>,
    /// `None` on a port for websites, whose connections take the places of visitors.
    unproven: Option<UnprovenLimiter<ConnectionHandle>>,
}

impl<R: Runtime> Server<R> {
    /// Serves until `stop` becomes true, and gives requests in flight `grace_period` to finish.
    /// Returns the number of connections that were cut off.
    ///
    /// The port is closed last. While requests are in flight, each new connection gets one
    /// response.
    pub async fn run(
        self: Arc<Self>,
        listener: R::Listener,
        mut stop: watch::Receiver<bool>,
        grace_period: Duration,
    ) -> usize {
        let unproven_max = max_unproven(self.max_connections);
        let open_max = self.max_connections + if self.api == Api::Web { REPLACED_MAX } else { 0 };
        let limits = ConnectionLimits {
            open: Arc::new(Semaphore::new(open_max)),
            refusals: Arc::new(Semaphore::new(REFUSALS_MAX)),
            unproven: match self.api {
                Api::Web => None,
                Api::S3 | Api::Admin => {
                    Some(UnprovenLimiter::with_shares(unproven_max, self.max_connections))
                }
            },
        };
        let stopping = stop.clone();
        let stopped = async { drop(stop.wait_for(|stop| *stop).await) };
        let (open, mut closed) = mpsc::channel(1);
        let serving = async {
            self.wait_until_ready().await;
            self.accept_connections(&listener, &limits, open, &stopping).await;
        };
        race(stopped, serving).await;
        let count_open = || open_max - limits.open.available_permits();
        log::info!("{}", messages::stopping_message(self.api, count_open()));
        let end = Instant::now() + grace_period;
        let (late, mut late_closed) = mpsc::channel(1);
        let ended = async {
            closed.recv().await;
        };
        let half_time = R::sleep_until(end - grace_period / 2);
        race(ended, race(half_time, self.accept_connections(&listener, &limits, late, &stopping)))
            .await;
        drop(listener);
        let ended = async {
            closed.recv().await;
            late_closed.recv().await;
        };
        // The connections that are left are counted.
        race(ended, R::sleep_until(end)).await;
        count_open()
    }

    /// Waits until clients may be served. The Admin API serves at once, because the node may wait
    /// for an operator.
    async fn wait_until_ready(&self) {
        let is_ready = || {
            let now = self.host.clock.now();
            self.api == Api::Admin || self.host.with_node(|node| node.is_ready(now))
        };
        while !is_ready() {
            R::sleep_until(Instant::now() + READY_POLL_INTERVAL).await;
        }
    }

    /// Accepts and serves until it is dropped.
    async fn accept_connections(
        self: &Arc<Self>,
        listener: &R::Listener,
        limits: &ConnectionLimits,
        open: mpsc::Sender<!>,
        stop: &watch::Receiver<bool>,
    ) {
        loop {
            let (stream, peer) = accept_next::<R>(listener, "a connection").await;
            let handle = ConnectionHandle::new(self.host.clock.mono());
            let open_permits = Arc::clone(&limits.open);
            let admitted = match &limits.unproven {
                Some(unproven) => self.admit_client(open_permits, unproven, peer, handle.clone()),
                None => self.admit_visitor(open_permits, peer, handle.clone()).await,
            };
            let Some((permit, place)) = admitted else {
                self.host.with_node(|node| node.record_api_overload(self.api));
                self.record_reject(peer, messages::TOO_MANY_CONNECTIONS);
                if let Ok(permit) = Arc::clone(&limits.refusals).try_acquire_owned() {
                    self.host.runtime.spawn(Arc::clone(self).refuse_connection(stream, permit));
                }
                continue;
            };
            let slot = ConnectionSlot { place, handle, _permit: permit, _open: open.clone() };
            let connection = Arc::clone(self).serve_connection(stream, peer, slot, stop.clone());
            self.host.runtime.spawn_connection(connection);
        }
    }

    /// Admits a connection to the S3 API or the Admin API. `None` if the port is full.
    fn admit_client(
        &self,
        permits: Arc<Semaphore>,
        unproven: &UnprovenLimiter<ConnectionHandle>,
        peer: SocketAddr,
        handle: ConnectionHandle,
    ) -> Option<(OwnedSemaphorePermit, ConnectionPlace)> {
        let now = self.host.clock.mono();
        let idle_time = |connection: &ConnectionHandle| connection.idle.idle_time(now);
        let idle_min = self.limits.idle_timeout;
        if let Some(idle) = unproven.evict_idle(self.max_connections, idle_min, idle_time) {
            idle.request_close(cuts::CONNECTION_LIMIT);
        }
        let permit = permits.try_acquire_owned().ok()?;
        let stall_time = |connection: &ConnectionHandle| connection.idle.stall_time(now);
        let (entry, replaced) = unproven.admit(peer.ip(), handle, stall_time);
        if let Some(replaced) = replaced {
            // On a full port, the metric also counts the replacement of an idle connection.
            self.count_cut(&replaced);
            replaced.request_close(cuts::CONNECTION_LIMIT);
        }
        Some((permit, ConnectionPlace::Api(entry)))
    }

    /// Admits a connection to a port for websites. `None` if no visitor makes room.
    async fn admit_visitor(
        &self,
        permits: Arc<Semaphore>,
        peer: SocketAddr,
        handle: ConnectionHandle,
    ) -> Option<(OwnedSemaphorePermit, ConnectionPlace)> {
        let permit = timeout::<R, _>(REPLACEMENT_TIMEOUT, permits.acquire_owned()).await?.ok()?;
        let now = self.host.clock.mono();
        let place =
            self.host.visitors.take_place(now, VisitorKind::Connection, peer.ip(), handle)?;
        Some((permit, ConnectionPlace::Website { _visitor: place }))
    }

    /// Closes a connection that a limit has chosen.
    fn cut_connection(
        &self,
        connection: http1::Connection<TimedStream<R>, RequestService<R>>,
        peer: SocketAddr,
        handle: &ConnectionHandle,
        cut: Reject,
    ) {
        let is_recorded = self.record_cut(peer, handle, cut);
        let stream = connection.into_parts().io;
        // The kernel would keep the rest of a small response for minutes, beyond all limits. Ports
        // for websites are exempt: they replace idle connections first, so a reset would often hit
        // a client that is still reading.
        let discards_unsent = self.api != Api::Web && stream.has_unsent_bytes();
        if discards_unsent && !is_recorded {
            self.count_cut(handle);
            self.record_reject(peer, cut);
        }
        stream.close_at_once(discards_unsent);
    }

    /// Call this before the connection closes, so that its running request finds the reason.
    /// Returns false for an idle connection, which is neither counted nor traced here.
    fn record_cut(&self, peer: SocketAddr, handle: &ConnectionHandle, cut: Reject) -> bool {
        log::debug!("{peer}: {}", cut.reason);
        let is_cut = handle.idle.record_cut(self.host.clock.mono(), cut);
        if is_cut {
            self.count_cut(handle);
        }
        self.trace_pending_cut(peer, &handle.idle);
        is_cut
    }

    fn count_cut(&self, handle: &ConnectionHandle) {
        if handle.mark_counted() {
            self.host.with_node(|node| node.record_api_overload(self.api));
        }
    }

    fn trace_pending_cut(&self, peer: SocketAddr, idle: &IdleTracker) {
        if let Some(cut) = idle.pending_cut().end_connection() {
            self.record_reject(peer, cut);
        }
    }

    fn record_reject(&self, peer: SocketAddr, reject: Reject) {
        self.host.with_node_now(|node, now| node.record_reject(now, self.api, peer.ip(), reject));
    }

    async fn refuse_connection(self: Arc<Self>, stream: R::Stream, _permit: OwnedSemaphorePermit) {
        // A handshake would cost more than a connection that is served.
        if self.tls.is_none() {
            self.send_rejection(stream, messages::TOO_MANY_CONNECTIONS).await;
        }
    }

    /// Answers a connection without reading its request, and closes it.
    async fn send_rejection(&self, stream: R::Stream, reject: Reject) {
        let clock = self.host.clock;
        let idle = IdleTracker::new(clock.mono());
        let memory = self.host.blocks.new_connection_memory();
        let mut stream = TimedStream::<R>::new(
            MaybeTlsStream::Plain(stream),
            clock,
            &self.limits,
            idle,
            memory.upload,
        );
        let refusal = reject.to_wire();
        let written = timeout::<R, _>(self.limits.linger_timeout, stream.write_all(&refusal)).await;
        if let Some(Ok(())) = written {
            stream.close_lingering().await;
        }
    }

    fn prepare_socket(&self, stream: &R::Stream, peer: SocketAddr) -> std::io::Result<()> {
        let socket = R::socket_fd(stream);
        if buffers::is_nearby(peer.ip()) && self.host.is_uplink_slow() {
            socket2::SockRef::from(&socket)
                .set_recv_buffer_size(buffers::SLOW_UPLINK_RECV_BUFFER)?;
        }
        machine::configure_socket(&socket, UNSENT_BYTES_MAX)
    }

    async fn serve_connection(
        self: Arc<Self>,
        stream: R::Stream,
        peer: SocketAddr,
        slot: ConnectionSlot,
        mut stop: watch::Receiver<bool>,
    ) {
        if let Err(error) = self.prepare_socket(&stream, peer) {
            log::debug!("{peer}: {error}");
            return;
        }
        let handle = slot.handle.clone();
        let idle = &handle.idle;
        // Rare steps are boxed, because a future is as large as its largest step for its whole
        // life.
        let stream = match &self.tls {
            None => MaybeTlsStream::Plain(stream),
            Some(tls) => {
                match Box::pin(self.accept_tls(tls, stream, peer, &handle, &mut stop)).await {
                    Some(stream) => stream,
                    None => return,
                }
            }
        };
        let clock = self.host.clock;
        idle.mark_idle(clock.mono());
        // A connection opened after the stop gets one response.
        let is_late = *stop.borrow();
        let memory = self.host.blocks.new_connection_memory();
        let io =
            TimedStream::<R>::new(stream, clock, &self.limits, idle.clone(), memory.upload.clone());
        let requests = RequestService {
            host: Arc::clone(&self.host),
            api: self.api,
            is_shared: self.is_shared,
            limits: self.limits,
            slot: Arc::new(slot),
            idle: idle.clone(),
            memory,
            peer: peer.to_string(),
            peer_ip: peer.ip(),
            is_secure: self.tls.is_some(),
        };
        let mut connection = http1::Builder::new()
            // The stream enforces the time limits, with one timer for each connection instead of
            // each request.
            .header_read_timeout(None)
            .keep_alive(!is_late)
            .max_headers(self.limits.header_count)
            .max_header_size(self.limits.head_bytes)
            .max_buf_size(buffers::READ_BUFFER)
            .serve_connection(io, requests);
        let stopping = async {
            match is_late {
                true => R::sleep_until(Instant::now() + LATE_REQUEST_TIMEOUT).await,
                false => drop(stop.wait_for(|stop| *stop).await),
            }
            ConnectionEvent::Stop
        };
        let closing = async { ConnectionEvent::Close(handle.wait_for_close_request().await) };
        // Polled in this order, so that requests from before the stop are served.
        let served = async { ConnectionEvent::End(serve_requests(&mut connection).await) };
        let result = match race(served, race(closing, stopping)).await {
            ConnectionEvent::End(result) => result,
            ConnectionEvent::Close(cut) => {
                return self.cut_connection(connection, peer, &handle, cut);
            }
            ConnectionEvent::Stop if idle.is_idle() => {
                return connection.into_parts().io.close_idle().await;
            }
            ConnectionEvent::Stop => {
                Pin::new(&mut connection).graceful_shutdown();
                serve_requests(&mut connection).await
            }
        };
        self.trace_pending_cut(peer, idle);
        if let Err(error) = result {
            log::debug!("{peer}: {error}");
            // hyper answers these itself.
            if error.is_parse_too_large() {
                self.record_reject(peer, messages::HEAD_TOO_LARGE);
            } else if error.is_parse() {
                self.record_reject(peer, messages::NOT_HTTP);
            }
        }
        let parts = connection.into_parts();
        let closing = async {
            handle.wait_for_close_request().await;
        };
        race(Box::pin(parts.io.close_lingering()), closing).await;
    }

    /// `None` if the handshake fails, if the connection is evicted for a newer one, or at a stop.
    async fn accept_tls(
        &self,
        tls: &TlsAcceptor,
        stream: R::Stream,
        peer: SocketAddr,
        handle: &ConnectionHandle,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<MaybeTlsStream<R>> {
        let secured = async {
            let handshake = tls.accept(&self.host, stream);
            let secured = timeout::<R, _>(self.limits.head_timeout, handshake).await;
            if secured.is_none() {
                self.record_reject(peer, cuts::HEAD_TIMEOUT);
            }
            secured
        };
        let closing = async {
            self.record_cut(peer, handle, handle.wait_for_close_request().await);
            None
        };
        let stopping = async {
            drop(stop.wait_for(|stop| *stop).await);
            R::sleep_until(Instant::now() + LATE_REQUEST_TIMEOUT).await;
            None
        };
        match race(secured, race(closing, stopping)).await {
            Some(Ok(stream)) => return Some(stream),
            Some(Err(TlsAcceptError::Plain(stream))) => {
                log::debug!("{peer}: a request without TLS");
                self.record_reject(peer, messages::NEEDS_TLS);
                self.send_rejection(stream, messages::NEEDS_TLS).await;
            }
            Some(Err(TlsAcceptError::AcmeChallenge)) => {
                log::info!("{peer} has checked a domain for a certificate")
            }
            Some(Err(TlsAcceptError::Failed(error))) => log::debug!("{peer}: no TLS: {error}"),
            None => log::debug!("{peer}: closed before the end of the TLS handshake"),
        }
        None
    }
}

/// What ends the wait of a connection.
enum ConnectionEvent {
    End(hyper::Result<()>),
    Close(Reject),
    Stop,
}

/// Serves the requests of a connection and leaves its socket open.
async fn serve_requests<R: Runtime>(
    connection: &mut http1::Connection<TimedStream<R>, RequestService<R>>,
) -> hyper::Result<()> {
    poll_fn(|cx| connection.poll_without_shutdown(cx)).await
}
