//! Connections to other nodes: a loop for each, and the requests through it.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::{Future, poll_fn},
    io::ErrorKind,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::{self, Duration},
};

use bytes::{Buf, BytesMut};
use hyper::rt::Write;
use mews_core::{
    daemon::{startup::StartupError, texts},
    effect::{Completion, PeerError},
    id::NodeId,
    node::{Leg, LinkId, Served},
    rpc::{self, Call, Origin, Slot},
    seed::Seed,
    time::Instant,
    wire::{Connection, Message, PREAMBLE, Patience, Priority, StreamId, WireError},
};
use socket2::SockRef;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use crate::{
    clock::Clock,
    drive::drive,
    host::Host,
    machine::{prepare, random, tcp_buffer},
    peers::{self, ACCEPTED, HANDSHAKES, Over, note, reply},
    relay::{self, Greeting},
    room::Room,
    runtime::{Deadline, Runtime, either, sleep, yield_now},
    shared_connection::{News, SharedConnection},
    unproven::{Entrance, Entry},
};

/// A permit for one of [`ACCEPTED`].
type ConnectionPermit = OwnedSemaphorePermit;

type End<R> = peers::End<Entry<Arc<Link<R>>>, ConnectionPermit>;

type Waiter = oneshot::Sender<Result<Message, PeerError>>;

pub struct Link<R: Runtime> {
    line: SharedConnection<Waiter, R::Task>,
    room: Room,
    /// Wakes its loop.
    wake: Notify,
}

impl<R: Runtime> Link<R> {
    fn new(host: &Host<R>, connection: Connection) -> Self {
        let room = Room::new(host.blocks.upload_bytes);
        Self { line: SharedConnection::new(connection), room, wake: Notify::new() }
    }

    /// Makes its loop close the connection.
    fn close(&self) {
        self.line.shut();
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
    fn lock(&self) -> MutexGuard<'_, BTreeMap<LinkId, Arc<Link<R>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn close(&self, link: LinkId) {
        if let Some(link) = self.lock().remove(&link) {
            link.close();
        }
    }

    /// Sends a request and waits for the response. Dropping the future cancels the request. While it still waits for
    /// room for its `memory`, it fails with [`PeerError::Busy`] as soon as `unwanted` is ready.
    pub(crate) async fn ask(
        &self,
        clock: Clock,
        link: LinkId,
        priority: Priority,
        (message, memory): (Message, usize),
        patience: Patience,
        unwanted: impl Future<Output = ()>,
    ) -> Result<Message, PeerError> {
        struct CancelOnDrop<'a, R: Runtime>(Clock, &'a Link<R>, StreamId);
        impl<R: Runtime> Drop for CancelOnDrop<'_, R> {
            fn drop(&mut self) {
                if self.1.line.give_up(self.0.now(), self.2) {
                    self.1.wake.notify_one();
                }
            }
        }
        let link = self.lock().get(&link).cloned().ok_or(PeerError::Unreachable)?;
        let began = clock.now().mono;
        let unwanted = async {
            unwanted.await;
            Err(PeerError::Busy)
        };
        let late = async {
            loop {
                let until = patience.find_deadline(began, link.line.last_progress());
                if until <= clock.now().mono {
                    return Err(PeerError::TimedOut);
                }
                sleep::<R>(clock, Some(until)).await;
            }
        };
        let room = link.room.enter(priority, memory);
        let _room = either(room, either(unwanted, late)).await?;
        let patience = patience.deduct(clock.now().mono.since(began));
        let (waiter, answer) = oneshot::channel();
        let stream = link.line.ask(clock.now(), priority, message, patience, waiter)?;
        link.wake.notify_one();
        let _asked = CancelOnDrop(clock, &link, stream);
        answer.await.unwrap_or(Err(PeerError::Unreachable))
    }
}

/// Performs an effect at another node. Fails if it waits for room when `unwanted` is ready.
pub(crate) async fn call<R: Runtime>(
    host: &Arc<Host<R>>,
    call: Call,
    unwanted: impl Future<Output = ()>,
) -> Completion {
    let Call { to, priority, patience, message, memory, expect } = call;
    let bytes = message.len();
    let link = host.with_node(|node| node.link_to(to));
    let answer = match link {
        Some(link) => {
            host.links.ask(host.clock, link, priority, (message, memory), patience, unwanted).await
        }
        None => Err(PeerError::Unreachable),
    };
    let completion = match answer {
        // Verifies the block on a thread for blocking work.
        Ok(message) if !message.payload.is_empty() => {
            let verified =
                host.runtime.blocking(move || rpc::completion(expect, Ok(message))).await;
            verified.unwrap_or_else(|error| rpc::completion(expect, Err(error)))
        }
        answer => rpc::completion(expect, answer),
    };
    if completion.failure().is_some() {
        let now = host.clock.now();
        host.with_node(|node| note(node, now, to, (expect, bytes), &completion));
        host.nudge.notify_one();
    }
    completion
}

/// Connects to another node and serves the connection to its end.
pub(crate) fn dial<R: Runtime>(
    host: &Arc<Host<R>>,
    id: LinkId,
    address: String,
    expected: Option<NodeId>,
    leg: Option<Leg>,
) {
    let now = host.clock.now();
    let seed = match random() {
        Ok(seed) => Seed::new(seed),
        Err(error) => return host.with_node(|node| node.link_down(now, id, &error.to_string())),
    };
    let connection = if leg.is_none_or(|leg| leg.is_dialer) {
        Connection::dial(&host.identity, expected, seed, now)
    } else {
        Connection::accept(&host.identity, seed, now)
    };
    let link = Arc::new(Link::new(host, connection));
    host.links.lock().insert(id, Arc::clone(&link));
    let host = Arc::clone(host);
    host.runtime.clone().spawn_connection(async move {
        let mut run = Run::new(&host, &link, End::dialled(id, address));
        if let Some(leg) = leg {
            (run.output, run.opening) = (relay::encode_greeting(leg.ticket), Opening::OfRelay);
        }
        match run.connect().await {
            Ok(mut stream) => {
                report_local_address(&host, &stream);
                run.run_until_over(&mut stream).await;
            }
            Err(over) => run.over = over,
        }
    });
}

/// Reports the local address of an outgoing connection to the node, if the node listens on it.
fn report_local_address<R: Runtime>(host: &Arc<Host<R>>, stream: &R::Stream) {
    let own = SockRef::from(&R::socket(stream)).local_addr().ok().and_then(|own| own.as_socket());
    let bound = host.rpc_address.ip();
    let ip =
        if bound.is_unspecified() { own.map(|own| own.ip().to_canonical()) } else { Some(bound) };
    if let Some(ip) = ip.filter(|ip| !ip.is_loopback() && (ip.is_ipv4() || bound.is_ipv6())) {
        let address = SocketAddr::new(ip, host.rpc_address.port()).to_string();
        host.with_node(|node| node.record_local_address(address));
    }
}

/// Accepts connections of other nodes, for ever.
pub async fn listen<R: Runtime>(host: Arc<Host<R>>, listener: R::Listener) {
    let handshakes = Entrance::new(HANDSHAKES);
    let accepted = Arc::new(Semaphore::new(ACCEPTED));
    loop {
        let (stream, peer) = match R::accept(&listener).await {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors, or the peer disconnected first. An immediate retry would not help.
                log::warn!("cannot accept a connection from another node: {error}");
                R::sleep_until(time::Instant::now() + Duration::from_millis(50)).await;
                continue;
            }
        };
        let Ok(open) = Arc::clone(&accepted).try_acquire_owned() else {
            host.with_node(|node| node.link_crowded(&peer.to_string()));
            continue;
        };
        if let Err(error) = accept(&host, stream, peer, &handshakes, open) {
            log::warn!("{peer}: {error}");
        }
    }
}

fn accept<R: Runtime>(
    host: &Arc<Host<R>>,
    mut stream: R::Stream,
    peer: SocketAddr,
    handshakes: &Entrance<Arc<Link<R>>>,
    open: ConnectionPermit,
) -> Result<(), StartupError> {
    let line = Connection::accept(&host.identity, Seed::new(random()?), host.clock.now());
    let link = Arc::new(Link::new(host, line));
    let (handshake, oldest) = handshakes.enter(peer.ip(), Arc::clone(&link));
    if let Some(oldest) = oldest {
        host.with_node(|node| node.link_crowded(&peer.to_string()));
        oldest.close();
    }
    let end = End::accepted(peer.to_string(), handshake, open);
    let host = Arc::clone(host);
    host.runtime.clone().spawn_connection(async move {
        let mut run = Run::new(&host, &link, end);
        run.opening = Opening::MayBeLeg;
        run.run_until_over(&mut stream).await;
        let Over::Leg(ticket) = run.over else { return };
        let leg = relay::Leg { stream, unsent: std::mem::take(&mut run.input) };
        drop(run);
        if let Err(error) = host.relay.join_leg(host.clock, ticket, leg).await {
            log::debug!("the relayed connection of {peer} has ended: {error}");
        }
    });
    Ok(())
}

/// What the first bytes of a connection may be, before those of the wire protocol.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Opening {
    /// The greeting of a leg, if this node is to be a relay.
    MayBeLeg,
    /// The preamble of the relay.
    OfRelay,
    Over,
}

/// Steps of a connection before it lets other tasks run: it reads 1 MiB at most in these. If the network is faster than the
/// cipher, the socket never makes it wait.
const STEPS: usize = 16;

/// What the kernel buffers beside the bytes in flight. Urgent frames cannot overtake it.
const UNSENT: u32 = 64 << 10;

/// The loop of a connection.
struct Run<'a, R: Runtime> {
    host: &'a Arc<Host<R>>,
    link: &'a Arc<Link<R>>,
    end: End<R>,
    over: Over,
    opening: Opening,
    input: BytesMut,
    output: BytesMut,
    deadline: Deadline<R>,
    /// `None` before the handshake.
    peer: Option<NodeId>,
    /// How often the round-trip time was measured.
    measured: u32,
}

impl<'a, R: Runtime> Run<'a, R> {
    fn new(host: &'a Arc<Host<R>>, link: &'a Arc<Link<R>>, end: End<R>) -> Self {
        let (input, output) = (BytesMut::new(), BytesMut::new());
        let over = Over::Wire(WireError::Closed);
        let deadline = Deadline::new(host.clock);
        Self {
            host,
            link,
            end,
            over,
            opening: Opening::Over,
            input,
            output,
            deadline,
            peer: None,
            measured: 0,
        }
    }

    /// Opens the TCP connection. Fails if that takes longer than a handshake may, or if the connection is no longer
    /// needed.
    async fn connect(&mut self) -> Result<R::Stream, Over> {
        let mut connecting = pin!(R::connect(self.end.address().to_owned()));
        loop {
            let timeout = self.turn()?;
            let connected = async { Some(connecting.as_mut().await) };
            let woken = async {
                self.link.wake.notified().await;
                None
            };
            let late = poll_fn(|cx| self.deadline.poll(cx, timeout).map(|()| None));
            if let Some(stream) = either(connected, either(woken, late)).await {
                return Ok(stream?);
            }
        }
    }

    async fn run_until_over(&mut self, stream: &mut R::Stream) {
        let Err(over) = self.run(stream).await;
        self.over = over;
    }

    async fn run(&mut self, stream: &mut R::Stream) -> Result<Infallible, Over> {
        prepare(&R::socket(stream), UNSENT)?;
        loop {
            for _ in 0..STEPS {
                self.step(stream).await?;
            }
            yield_now().await;
        }
    }

    /// Handles events, and waits for bytes to move, a new event or a deadline.
    async fn step(&mut self, stream: &mut R::Stream) -> Result<(), Over> {
        let (link, timeout) = (self.link, self.turn()?);
        let woken = async {
            link.wake.notified().await;
            Ok(())
        };
        let moved = poll_fn(|cx| match self.poll_move(cx, stream) {
            Poll::Pending => self.deadline.poll(cx, timeout).map(Ok),
            moved @ Poll::Ready(_) => moved,
        });
        either(moved, woken).await
    }

    /// Writes and reads without blocking; ready if any bytes were moved.
    fn poll_move(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut R::Stream,
    ) -> Poll<Result<(), Over>> {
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
                return Poll::Ready(Err(Over::Socket(ErrorKind::UnexpectedEof.into())));
            }
            Poll::Ready(Ok(_)) => {
                if self.pass_opening()? {
                    self.link.line.input(self.host.clock.now(), &mut self.input)?;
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
    fn pass_opening(&mut self) -> Result<bool, Over> {
        match self.opening {
            Opening::Over => {}
            Opening::OfRelay if self.input.len() < PREAMBLE => return Ok(false),
            Opening::OfRelay => self.input.advance(PREAMBLE),
            Opening::MayBeLeg => match relay::take_greeting(&mut self.input) {
                Greeting::Incomplete => return Ok(false),
                Greeting::Other => {}
                Greeting::Leg(ticket) => {
                    let now = self.host.clock.now();
                    // The leg skips the preamble, so that must have been written.
                    let is_admitted = self.output.is_empty()
                        && self.host.with_node(|node| node.admit_leg(now, ticket));
                    return Err(if is_admitted {
                        Over::Leg(ticket)
                    } else {
                        WireError::NotMews.into()
                    });
                }
            },
        }
        self.opening = Opening::Over;
        Ok(true)
    }

    /// Runs timeouts and handles events. Returns the next deadline.
    fn turn(&mut self) -> Result<Option<Instant>, WireError> {
        let (clock, link) = (self.host.clock, self.link);
        let mut output = std::mem::take(&mut self.output);
        let timeout = link.line.work(|| clock.now(), &mut output, |news| self.handle(news));
        self.output = output;
        timeout
    }

    fn handle(&mut self, news: News<Waiter, R::Task>) {
        match news {
            News::Up { peer, protocol } => self.up(peer, protocol),
            News::Measured(rtt) => {
                let now = self.host.clock.now();
                let (end, peer) = (&self.end, self.peer);
                let is_in_use = self.host.with_node(|node| {
                    end.measured(node, now, rtt);
                    peer.and_then(|peer| node.link_to(peer)) == end.id()
                });
                self.measured = self.measured.saturating_add(1);
                // Nodes may have several connections at first. Later measurements include the queues of a busy link.
                if self.measured == 2 && is_in_use {
                    self.hint(rtt);
                }
            }
            News::Rated(rates) => {
                if let Some(id) = self.end.id() {
                    let now = self.host.clock.now();
                    self.host.with_node(|node| node.record_rates(now, id, rates));
                }
            }
            News::Asked(stream, priority, message) => self.serve(stream, priority, message),
            // A request without a waiter was cancelled.
            News::Answered(waiter, answer) => drop(waiter.send(answer)),
            News::Cancelled(serving) => drop(serving),
        }
    }

    /// Logs if the kernel's buffers are too small for this distance.
    fn hint(&self, rtt: Duration) {
        let buffer = tcp_buffer();
        let hint =
            buffer.and_then(|buffer| texts::slow_connection(self.end.address(), rtt, buffer));
        if let Some(hint) = hint {
            log::info!("{hint}");
        }
    }

    fn up(&mut self, peer: NodeId, protocol: u8) {
        self.peer = Some(peer);
        let now = self.host.clock.now();
        let enter = |id| drop(self.host.links.lock().insert(id, Arc::clone(self.link)));
        self.host.with_node(|node| self.end.up(node, now, peer, protocol, enter));
        self.host.nudge.notify_one();
    }

    fn serve(&self, stream: StreamId, priority: Priority, message: Message) {
        let id = self.end.id().expect("requests come after the handshake");
        let now = self.host.clock.now();
        match self.host.with_node(|node| node.serve(now, id, message)) {
            Served::Reply(message) => drop(self.link.line.respond(now, stream, message)),
            Served::Run(task, slot) => {
                let (host, link) = (Arc::clone(self.host), Arc::clone(self.link));
                let served = Request { host, link, stream, origin: task.origin(), slot };
                let task = task
                    .of(Origin { background: priority == Priority::Background, ..served.origin });
                let serving = self.host.runtime.spawn_cancellable(async move {
                    drive(&served.host, task, None).await;
                    drop(served);
                });
                drop(self.link.line.serving(stream, serving));
            }
        }
    }
}

/// Cleans up however the loop ends, even after a panic.
impl<R: Runtime> Drop for Run<'_, R> {
    fn drop(&mut self) {
        self.link.room.close();
        let (closed, news) = self.link.line.close();
        for news in news {
            match news {
                News::Up { .. } | News::Measured(_) | News::Rated(_) | News::Asked(..) => {}
                News::Answered(waiter, answer) => drop(waiter.send(answer)),
                News::Cancelled(serving) => drop(serving),
            }
        }
        let reason = self.over.reason(&closed);
        if let Some(id) = self.end.id() {
            self.host.links.lock().remove(&id);
        }
        let now = self.host.clock.now();
        self.host.with_node(|node| self.end.down(node, now, &self.over, &reason));
        self.host.nudge.notify_one();
    }
}

/// A peer's request while it is served. Dropping it sends the response, even if the task has panicked.
struct Request<R: Runtime> {
    host: Arc<Host<R>>,
    link: Arc<Link<R>>,
    stream: StreamId,
    origin: Origin,
    slot: Slot,
}

impl<R: Runtime> Drop for Request<R> {
    fn drop(&mut self) {
        let now = self.host.clock.now();
        self.host.with_node(|node| node.served(now, self.origin));
        drop(self.link.line.respond(now, self.stream, reply(&self.slot)));
        self.link.wake.notify_one();
    }
}
