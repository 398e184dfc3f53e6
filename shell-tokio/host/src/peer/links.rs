//! Connections to other nodes: a loop for each, and the requests through it.

mod dial;

use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    io::ErrorKind,
    mem::DropGuard,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use futures_util::FutureExt;
use hyper::rt::Write;
use mews_core::{
    daemon::{messages, startup::StartupError},
    effect::{Completion, PeerError},
    id::NodeId,
    node::{LinkId, PeerAccess, PeerResponse},
    rpc::{self, Call, Origin, ReplySlot},
    seed::Seed,
    time::Instant,
    wire::{
        Connection, Message, PREAMBLE_LEN, Priority, Rates, RequestTimeout, StreamId, WireError,
    },
};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use crate::{
    clock::Clock,
    disk::workers::run_with_permit,
    drive::drive_task,
    host::Host,
    http::unproven::{UnprovenEntry, UnprovenLimiter},
    mutex::Mutex,
    peer::{
        self, ACCEPTED_LINKS_MAX, CloseReason, HANDSHAKES_MAX,
        rate_limits::LimitsPoller,
        record_call_failure,
        relay::{self, Greeting},
        request_limiter::RequestLimiter,
        response_or_busy,
        shared_connection::{LinkEvent, SharedConnection},
    },
    runtime::{Deadline, Runtime, accept_next, poll_catching_panic, race, sleep, yield_now},
    start::machine::{configure_socket, random_bytes},
    system::read_tcp_buffer_max,
};

pub(crate) use dial::dial_peer;

/// A permit for one of [`ACCEPTED_LINKS_MAX`].
type ConnectionPermit = OwnedSemaphorePermit;

type RuntimeLinkEnd<R> = peer::LinkEnd<UnprovenEntry<Arc<Link<R>>>, ConnectionPermit>;

type ResponseWaiter = oneshot::Sender<Result<Message, PeerError>>;

pub struct Link<R: Runtime> {
    connection: SharedConnection<ResponseWaiter, R::Task>,
    limiter: RequestLimiter,
    /// Wakes its loop.
    wake: Notify,
    is_relayed: bool,
    /// Tells its requests that the node uses another connection now.
    replaced: Notify,
}

impl<R: Runtime> Link<R> {
    fn new(host: &Host<R>, connection: Connection) -> Self {
        let limiter = RequestLimiter::new(host.blocks.upload_bytes);
        Self {
            connection: SharedConnection::new(connection),
            limiter,
            wake: Notify::new(),
            is_relayed: false,
            replaced: Notify::new(),
        }
    }

    /// Makes its loop close the connection.
    fn close(&self) {
        self.connection.request_close();
        self.wake.notify_one();
    }
}

/// All connections that are open or being opened.
pub struct Links<R: Runtime>(Mutex<BTreeMap<LinkId, Arc<Link<R>>>>);

impl<R: Runtime> Default for Links<R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<R: Runtime> Links<R> {
    pub(crate) fn close(&self, link: LinkId) {
        if let Some(link) = self.0.lock().remove(&link) {
            link.close();
        }
    }

    fn find_relayed(&self, link: LinkId) -> Option<Arc<Link<R>>> {
        self.0.lock().get(&link).filter(|link| link.is_relayed).cloned()
    }

    /// Sends a request and waits for the response. Dropping the future cancels the request. While
    /// it still waits for room for its `memory`, it fails with [`PeerError::Busy`] as soon as
    /// `abandoned` is ready.
    pub(crate) async fn send_request(
        &self,
        clock: Clock,
        link: LinkId,
        priority: Priority,
        (message, memory): (Message, usize),
        timeout: RequestTimeout,
        abandoned: impl Future<Output = ()>,
    ) -> Result<Message, PeerError> {
        let link = self.0.lock().get(&link).cloned().ok_or(PeerError::Unreachable)?;
        let began = clock.now().mono;
        let abandoned = async {
            abandoned.await;
            Err(PeerError::Busy)
        };
        let timed_out = async {
            loop {
                let until = timeout.deadline(began, link.connection.last_progress());
                if until <= clock.now().mono {
                    return Err(PeerError::TimedOut);
                }
                sleep::<R>(clock, Some(until)).await;
            }
        };
        let room = link.limiter.acquire(priority, memory);
        let _room = race(room, race(abandoned, timed_out)).await?;
        let timeout = timeout.minus_waited(clock.now().mono.since(began));
        let (waiter, answer) = oneshot::channel();
        let stream =
            link.connection.send_request(clock.now(), priority, message, timeout, waiter)?;
        link.wake.notify_one();
        let _asked = DropGuard::new(stream, |stream| {
            if link.connection.cancel_request(clock.now(), stream) {
                link.wake.notify_one();
            }
        });
        answer.await.unwrap_or(Err(PeerError::Unreachable))
    }
}

/// Performs an effect at another node. Fails if it waits for room when `abandoned` is ready.
pub(crate) async fn call_peer<R: Runtime>(
    host: &Arc<Host<R>>,
    call: Call,
    abandoned: impl Future<Output = ()>,
) -> Completion {
    let Call { to, priority, timeout, message, memory, expected, is_movable } = call;
    let bytes = message.len();
    let mut abandoned = pin!(abandoned);
    let answer = loop {
        let Some(link) = host.with_node(|node| node.link_to(to)) else {
            break Err(PeerError::Unreachable);
        };
        // Blocks may queue for minutes at a thin relay.
        let relayed = if is_movable { host.links.find_relayed(link) } else { None };
        let send = |message, abandoned| {
            host.links.send_request(
                host.clock,
                link,
                priority,
                (message, memory),
                timeout,
                abandoned,
            )
        };
        let Some(relayed) = relayed else { break send(message, abandoned.as_mut()).await };
        let answered = send(message.clone(), abandoned.as_mut()).map(Some);
        if let Some(answer) =
            Box::pin(race(answered, relayed.replaced.notified().map(|()| None))).await
        {
            break answer;
        }
    };
    let completion = match answer {
        // Many compressed blocks can arrive at once, and each verification needs the memory of a
        // plain one.
        Ok(message) if !message.payload.is_empty() => {
            let verify = move || rpc::to_completion(expected, Ok(message));
            let verified = run_with_permit(&host.runtime, &host.blocks.hash_permits, verify).await;
            verified.unwrap_or_else(|error| rpc::to_completion(expected, Err(error)))
        }
        answer => rpc::to_completion(expected, answer),
    };
    if completion.failure().is_some() {
        let sent = (expected, bytes);
        host.with_node_now(|node, now| record_call_failure(node, now, to, sent, &completion));
        host.wake_node.notify_one();
    }
    completion
}

/// Accepts connections of other nodes, for ever.
pub async fn accept_peers<R: Runtime>(host: Arc<Host<R>>, listener: R::Listener) {
    let handshakes = UnprovenLimiter::new(HANDSHAKES_MAX);
    let accepted = Arc::new(Semaphore::new(ACCEPTED_LINKS_MAX));
    loop {
        let (stream, peer) = accept_next::<R>(&listener, "a connection from another node").await;
        let Ok(open) = Arc::clone(&accepted).try_acquire_owned() else {
            host.with_node(|node| node.record_link_overload(&peer.to_string()));
            continue;
        };
        if let Err(error) = accept_peer(&host, stream, peer, &handshakes, open) {
            log::warn!("{peer}: {error}");
        }
    }
}

fn accept_peer<R: Runtime>(
    host: &Arc<Host<R>>,
    mut stream: R::Stream,
    peer: SocketAddr,
    handshakes: &UnprovenLimiter<Arc<Link<R>>>,
    open: ConnectionPermit,
) -> Result<(), StartupError> {
    let identity = host.with_node(|node| node.complete_identity(&host.identity, true));
    let connection = Connection::accept(&identity, Seed::new(random_bytes()?), host.clock.now());
    let link = Arc::new(Link::new(host, connection));
    let (handshake, oldest) = handshakes.admit(peer.ip(), Arc::clone(&link), |_| Duration::ZERO);
    if let Some(oldest) = oldest {
        host.with_node(|node| node.record_link_overload(&peer.to_string()));
        oldest.close();
    }
    let end = RuntimeLinkEnd::accepted(peer.to_string(), handshake, open);
    let host = Arc::clone(host);
    host.runtime.clone().spawn_connection(async move {
        let mut run = LinkLoop::new(&host, &link, end);
        run.prefix = LinkPrefix::MaybeRelayGreeting;
        run.run_until_closed(&mut stream).await;
        let CloseReason::RelayLeg(ticket) = run.close_reason else { return };
        let leg = relay::Leg { stream, unsent: std::mem::take(&mut run.input) };
        drop(run);
        if let Err(error) = host.relay.join_leg(&host, ticket, leg).await {
            log::debug!("the relayed connection of {peer} has ended: {error}");
        }
    });
    Ok(())
}

/// What the first bytes of a connection may be, before those of the wire protocol.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LinkPrefix {
    /// The greeting of a leg, if this node is to be a relay.
    MaybeRelayGreeting,
    /// The preamble of the relay.
    RelayPreamble,
    Done,
}

/// Steps of a connection before it lets other tasks run: it reads 1 MiB at most in these. If the
/// network is faster than the cipher, the socket never makes it wait.
const STEPS_PER_YIELD: usize = 16;

/// Requests up to this size begin in the connection's loop. Longer ones would delay it, to verify a
/// block or decode rows.
const INLINE_REQUEST_MAX: usize = 2 << 10;

/// The loop of a connection.
struct LinkLoop<'a, R: Runtime> {
    host: &'a Arc<Host<R>>,
    link: &'a Arc<Link<R>>,
    end: RuntimeLinkEnd<R>,
    close_reason: CloseReason,
    prefix: LinkPrefix,
    input: BytesMut,
    output: BytesMut,
    deadline: Deadline<R>,
    /// The address that has accepted a dialled connection.
    reached: Option<SocketAddr>,
    /// `None` before the handshake.
    peer: Option<NodeId>,
    /// How often the round-trip time was measured.
    rtt_samples: u32,
    limits: LimitsPoller,
    rates: Rates,
}

impl<'a, R: Runtime> LinkLoop<'a, R> {
    fn new(host: &'a Arc<Host<R>>, link: &'a Arc<Link<R>>, end: RuntimeLinkEnd<R>) -> Self {
        let input = BytesMut::new();
        let output = BytesMut::new();
        let close_reason = CloseReason::Wire(WireError::Closed);
        let deadline = Deadline::new(host.clock);
        Self {
            host,
            link,
            end,
            close_reason,
            prefix: LinkPrefix::Done,
            input,
            output,
            deadline,
            reached: None,
            peer: None,
            rtt_samples: 0,
            limits: LimitsPoller::default(),
            rates: Rates::default(),
        }
    }

    async fn run_until_closed(&mut self, stream: &mut R::Stream) {
        let Err(close_reason) = self.run(stream).await;
        self.close_reason = close_reason;
    }

    async fn run(&mut self, stream: &mut R::Stream) -> Result<!, CloseReason> {
        let mut configured = 0;
        loop {
            for _ in 0..STEPS_PER_YIELD {
                let unsent = u32::try_from(self.rates.limit_unsent_bytes()).unwrap_or(u32::MAX);
                if std::mem::replace(&mut configured, unsent) != unsent {
                    configure_socket(&R::socket_fd(stream), unsent)?;
                }
                self.step(stream).await?;
            }
            yield_now().await;
        }
    }

    /// Handles events, and waits for bytes to move, a new event or a deadline.
    async fn step(&mut self, stream: &mut R::Stream) -> Result<(), CloseReason> {
        let link = self.link;
        let timeout = self.process_events()?;
        let woken = async {
            link.wake.notified().await;
            Ok(())
        };
        let moved = poll_fn(|cx| match self.poll_io(cx, stream) {
            Poll::Pending => self.deadline.poll(cx, timeout).map(Ok),
            moved @ Poll::Ready(_) => moved,
        });
        race(moved, woken).await
    }

    /// Writes and reads without blocking; ready if any bytes were moved.
    fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut R::Stream,
    ) -> Poll<Result<(), CloseReason>> {
        let mut moved = Poll::Pending;
        if !self.output.is_empty()
            && let Poll::Ready(count) = Pin::new(&mut *stream).poll_write(cx, &self.output)
        {
            self.output.advance(count?);
            if self.output.is_empty() {
                // An idle connection holds no buffers.
                self.output = BytesMut::new();
            }
            moved = Poll::Ready(Ok(()));
        }
        match R::poll_read(stream, cx, &mut self.input) {
            Poll::Ready(Ok(0)) => {
                return Poll::Ready(Err(CloseReason::Socket(ErrorKind::UnexpectedEof.into())));
            }
            Poll::Ready(Ok(_)) => {
                if self.consume_prefix()? {
                    self.link.connection.handle_input(self.host.clock.now(), &mut self.input)?;
                }
                moved = Poll::Ready(Ok(()));
            }
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error.into())),
            Poll::Pending => {}
        }
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        moved
    }

    /// Returns whether the remaining input belongs to the wire protocol.
    fn consume_prefix(&mut self) -> Result<bool, CloseReason> {
        match self.prefix {
            LinkPrefix::Done => {}
            LinkPrefix::RelayPreamble if self.input.len() < PREAMBLE_LEN => return Ok(false),
            LinkPrefix::RelayPreamble => self.input.advance(PREAMBLE_LEN),
            LinkPrefix::MaybeRelayGreeting => match relay::take_greeting(&mut self.input) {
                Greeting::Incomplete => return Ok(false),
                Greeting::Other => {}
                Greeting::Leg(ticket) => {
                    let now = self.host.clock.now();
                    // The leg skips the preamble, so that must have been written.
                    let is_admitted = self.output.is_empty()
                        && self.host.with_node(|node| node.admit_relay_leg(now, ticket));
                    return Err(if is_admitted {
                        CloseReason::RelayLeg(ticket)
                    } else {
                        WireError::NotMews.into()
                    });
                }
            },
        }
        self.prefix = LinkPrefix::Done;
        Ok(true)
    }

    /// Runs timeouts and handles events. Returns the next deadline.
    fn process_events(&mut self) -> Result<Option<Instant>, WireError> {
        let clock = self.host.clock;
        let link = self.link;
        if let Some(limits) = self.peer.and_then(|peer| self.limits.poll(self.host, Some(peer))) {
            link.connection.set_limits(limits, &self.host.traffic);
        }
        let mut output = std::mem::take(&mut self.output);
        let timeout = link.connection.process_events(
            || clock.now(),
            &mut output,
            |event| self.handle_event(event),
        );
        self.output = output;
        timeout
    }

    fn handle_event(&mut self, event: LinkEvent<ResponseWaiter, R::Task>) {
        match event {
            LinkEvent::Established { peer, protocol, secret } => {
                self.handle_established(peer, protocol, secret)
            }
            LinkEvent::RttChanged(rtt) => {
                let now = self.host.clock.now();
                let end = &self.end;
                let peer = self.peer;
                let is_in_use = self.host.with_node(|node| {
                    end.report_rtt(node, now, rtt);
                    peer.and_then(|peer| node.link_to(peer)) == end.id()
                });
                self.rtt_samples = self.rtt_samples.saturating_add(1);
                // Nodes may have several connections at first. Later measurements include the
                // queues of a busy link.
                if self.rtt_samples == 2 && is_in_use {
                    self.log_buffer_hint(rtt);
                }
            }
            LinkEvent::RatesChanged(rates) => {
                self.rates = rates;
                if let Some(id) = self.end.id() {
                    self.host.with_node_now(|node, now| node.record_rates(now, id, rates));
                }
            }
            LinkEvent::Request(stream, priority, message) => {
                self.serve_request(stream, priority, message)
            }
            // A request without a waiter was cancelled.
            LinkEvent::Response(waiter, answer) => drop(waiter.send(answer)),
            LinkEvent::Cancelled(serving) => drop(serving),
        }
    }

    /// Logs if the kernel's buffers are too small for this distance.
    fn log_buffer_hint(&self, rtt: Duration) {
        let buffer = read_tcp_buffer_max();
        let hint =
            buffer.and_then(|buffer| messages::slow_connection(self.end.address(), rtt, buffer));
        if let Some(hint) = hint {
            log::info!("{hint}");
        }
    }

    fn handle_established(&mut self, peer: NodeId, protocol: u8, secret: Option<[u8; 32]>) {
        self.peer = Some(peer);
        let now = self.host.clock.now();
        let enter = |id| drop(self.host.links.0.lock().insert(id, Arc::clone(self.link)));
        self.host.with_node(|node| match node.screen_peer(now, peer, secret) {
            PeerAccess::Member => {
                let before = node.link_to(peer);
                self.end.report_up(node, now, peer, protocol, enter);
                let old = before.filter(|old| node.link_to(peer) != Some(*old));
                if let Some(old) = old.and_then(|old| self.host.links.find_relayed(old)) {
                    old.replaced.notify_waiters();
                }
            }
            PeerAccess::Guest(id) => enter(*self.end.id.insert(id)),
            PeerAccess::LockedOut => self.link.close(),
        });
        self.host.wake_node.notify_one();
    }

    fn serve_request(&self, stream: StreamId, priority: Priority, message: Message) {
        // A peer that is locked out may have sent a request with its handshake.
        let Some(id) = self.end.id() else { return };
        let now = self.host.clock.now();
        let is_short = message.len() <= INLINE_REQUEST_MAX;
        match self.host.with_node(|node| node.serve_peer(now, id, message)) {
            PeerResponse::Reply(message) => {
                drop(self.link.connection.respond(now, stream, message))
            }
            PeerResponse::LockedOut => {}
            PeerResponse::Run(task, slot) => {
                let host = Arc::clone(self.host);
                let link = Arc::clone(self.link);
                let served = ServedRequest { host, link, stream, origin: task.origin(), slot };
                let task = task.with_origin(Origin {
                    background: priority == Priority::Background,
                    ..served.origin
                });
                let mut serving = Box::pin(async move {
                    drive_task(&served.host, task, None).await;
                    drop(served);
                });
                // Most reads end here, without a task of the runtime, and their responses share one
                // write.
                let mut cx = Context::from_waker(Waker::noop());
                if is_short && poll_catching_panic(serving.as_mut(), &mut cx).is_ready() {
                    return;
                }
                let serving = self.host.runtime.spawn_cancellable(serving);
                drop(self.link.connection.set_serving_task(stream, serving));
            }
        }
    }
}

/// Cleans up however the loop ends, even after a panic.
impl<R: Runtime> Drop for LinkLoop<'_, R> {
    fn drop(&mut self) {
        self.link.limiter.close();
        let (closed, event) = self.link.connection.close();
        for event in event {
            match event {
                LinkEvent::Established { .. }
                | LinkEvent::RttChanged(_)
                | LinkEvent::RatesChanged(_)
                | LinkEvent::Request(..) => {}
                LinkEvent::Response(waiter, answer) => drop(waiter.send(answer)),
                LinkEvent::Cancelled(serving) => drop(serving),
            }
        }
        if closed == WireError::Abandoned && matches!(self.close_reason, CloseReason::Socket(_)) {
            self.close_reason = CloseReason::Wire(WireError::Abandoned);
        }
        let mut reason = self.close_reason.describe(&closed);
        if let (Some(reached), None) = (self.reached, self.peer) {
            reason = format!("failed handshake with {reached}: {reason}");
        }
        if let Some(id) = self.end.id() {
            self.host.links.0.lock().remove(&id);
        }
        self.host.with_node_now(|node, now| {
            self.end.report_down(node, now, &self.close_reason, &reason)
        });
        self.host.wake_node.notify_one();
    }
}

/// A peer's request while it is served. Dropping it sends the response, even if the task has
/// panicked.
struct ServedRequest<R: Runtime> {
    host: Arc<Host<R>>,
    link: Arc<Link<R>>,
    stream: StreamId,
    origin: Origin,
    slot: ReplySlot,
}

impl<R: Runtime> Drop for ServedRequest<R> {
    fn drop(&mut self) {
        let now = self.host.clock.now();
        self.host.with_node(|node| node.end_peer_request(now, self.origin));
        drop(self.link.connection.respond(now, self.stream, response_or_busy(&self.slot)));
        self.link.wake.notify_one();
    }
}
