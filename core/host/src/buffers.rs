//! Futures for the memory of blocks on their way to or from clients. [`mews_core::daemon::buffers`] makes the
//! decisions.

use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
    thread,
};

use bytes::Bytes;
use mews_core::daemon::{
    bounds::Bounds,
    buffers::{Buffers, CHECK, ClientId, Direction, MemoryRequest, Ticket},
};

use crate::{abort::AbortOnPanic, clock::Clock};

/// The memory for blocks, by use.
pub struct Memory {
    uploads: Pool,
    downloads: Pool,
    loads: Pool,
}

impl Memory {
    /// Allocates within these bounds, and starts the threads that close slow clients while others wait for memory.
    pub fn new(bounds: &Bounds, clock: Clock) -> io::Result<Self> {
        Ok(Self {
            uploads: Pool::guarded(Direction::Up, bounds.upload_bytes, clock)?,
            downloads: Pool::guarded(Direction::Down, bounds.download_bytes, clock)?,
            loads: Pool::new(Direction::Within, bounds.load_bytes, clock),
        })
    }

    pub fn client(&self) -> Duplex {
        Duplex { up: self.uploads.client(), down: self.downloads.client() }
    }

    /// Waits for memory for a block that is not sent to a client.
    pub async fn load(&self, bytes: usize) -> Permit {
        self.loads.client().reserve(bytes, false).await
    }
}

/// The two directions of a client's connection.
#[derive(Clone)]
pub struct Duplex {
    /// From the client.
    pub up: Client,
    /// To the client.
    pub down: Client,
}

#[derive(Clone)]
pub struct Pool(Arc<Shared>);

struct Shared {
    clock: Clock,
    state: Mutex<State>,
    /// Signalled when a task waits for memory.
    short: Condvar,
    clients: AtomicU64,
}

struct State {
    buffers: Buffers,
    /// Tasks that wait for memory; `None` once it is reserved.
    waiting: BTreeMap<Ticket, Option<Waker>>,
    /// Tasks that wait for clients which hold memory.
    awaiting: BTreeMap<ClientId, Waker>,
}

impl State {
    /// Assigns free memory to waiting tasks. Wake the returned wakers after releasing the lock.
    fn serve(&mut self) -> Vec<Waker> {
        let mut served = Vec::new();
        while let Some(ticket) = self.buffers.serve() {
            served.extend(self.waiting.insert(ticket, None).flatten());
        }
        served
    }
}

impl Pool {
    pub fn new(direction: Direction, bytes: usize, clock: Clock) -> Self {
        let buffers = Buffers::new(direction, bytes);
        let state = State { buffers, waiting: BTreeMap::new(), awaiting: BTreeMap::new() };
        let (short, clients) = (Condvar::new(), AtomicU64::new(0));
        Self(Arc::new(Shared { clock, state: Mutex::new(state), short, clients }))
    }

    /// Also starts a thread that closes slow clients while others wait.
    pub fn guarded(direction: Direction, bytes: usize, clock: Clock) -> io::Result<Self> {
        let pool = Self::new(direction, bytes, clock);
        let guarded = pool.clone();
        let thread = thread::Builder::new().name("buffers".to_owned());
        thread.spawn(move || {
            let _abort = AbortOnPanic::new("the thread that closes slow clients");
            guarded.guard();
        })?;
        Ok(pool)
    }

    pub fn client(&self) -> Client {
        let id = ClientId(self.0.clients.fetch_add(1, Ordering::Relaxed));
        Client(Arc::new(Holder { pool: self.clone(), id, held: AtomicUsize::new(0) }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn guard(&self) -> ! {
        let mut state = self.lock();
        loop {
            // Sleeps while no task waits for memory.
            let short = self.0.short.wait_while(state, |state| !state.buffers.is_short());
            drop(short.unwrap_or_else(PoisonError::into_inner));
            thread::sleep(CHECK);
            state = self.lock();
            let closed = state.buffers.relieve(self.0.clock.mono());
            let wakers: Vec<Waker> =
                closed.iter().filter_map(|client| state.awaiting.remove(client)).collect();
            if !wakers.is_empty() {
                drop(state);
                log::info!(
                    "closed the connections of {} slow clients to free memory",
                    wakers.len()
                );
                wakers.into_iter().for_each(Waker::wake);
                state = self.lock();
            }
        }
    }
}

/// A client of a [`Pool`]: one connection.
#[derive(Clone)]
pub struct Client(Arc<Holder>);

struct Holder {
    pool: Pool,
    id: ClientId,
    /// In bytes. Read without the lock, because most connections never hold any.
    held: AtomicUsize,
}

impl Client {
    /// Waits for this many bytes. `public` if the request is anonymous.
    pub fn reserve(&self, bytes: usize, public: bool) -> Reserving {
        let bytes = self.0.pool.lock().buffers.size(bytes);
        let wanted = MemoryRequest { client: self.0.id, bytes, public };
        Reserving { client: self.clone(), wanted, ticket: None }
    }

    /// Reserves this many bytes, if that leaves plenty for others.
    pub fn reserve_spare(&self, bytes: usize, public: bool) -> Option<Permit> {
        let wanted = MemoryRequest { client: self.0.id, bytes, public };
        let taken = self.0.pool.lock().buffers.take_spare(wanted);
        taken.then(|| Permit::new(self.clone(), wanted))
    }

    /// Poll this while waiting for the client. Ready once the client must be closed, because others wait for the memory
    /// that it holds.
    pub fn poll_closed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let Holder { pool, id, held } = &*self.0;
        if held.load(Ordering::Relaxed) == 0 {
            return Poll::Pending;
        }
        let mut state = pool.lock();
        if state.buffers.is_closed(*id) {
            return Poll::Ready(());
        }
        state.buffers.await_client(pool.0.clock.mono(), *id);
        state.awaiting.insert(*id, cx.waker().clone());
        Poll::Pending
    }

    /// Records that the client has sent or received this many bytes.
    pub fn moved(&self, bytes: usize) {
        let Holder { pool, id, held } = &*self.0;
        if held.load(Ordering::Relaxed) > 0 {
            let mut state = pool.lock();
            state.buffers.moved(pool.0.clock.mono(), *id, bytes);
            state.awaiting.remove(id);
        }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.pool.lock().awaiting.remove(&self.id);
    }
}

pub struct Reserving {
    client: Client,
    wanted: MemoryRequest,
    /// `None` before the request, and after the memory was handed over.
    ticket: Option<Ticket>,
}

impl Future for Reserving {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Permit> {
        let pool = self.client.0.pool.clone();
        let mut state = pool.lock();
        let asked = self.ticket;
        let ticket = asked.unwrap_or_else(|| state.buffers.ask(pool.0.clock.mono(), self.wanted));
        self.ticket = Some(ticket);
        let served = if asked.is_none() { state.serve() } else { Vec::new() };
        let there = matches!(state.waiting.get(&ticket), Some(None));
        if there {
            state.waiting.remove(&ticket);
            self.ticket = None;
        } else {
            state.waiting.insert(ticket, Some(cx.waker().clone()));
            pool.0.short.notify_one();
        }
        drop(state);
        served.into_iter().for_each(Waker::wake);
        if !there {
            return Poll::Pending;
        }
        Poll::Ready(Permit::new(self.client.clone(), self.wanted))
    }
}

impl Drop for Reserving {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut state = self.client.0.pool.lock();
        match state.waiting.remove(&ticket) {
            // Memory that was assigned but never handed over.
            Some(None) => state.buffers.give_back(self.wanted),
            Some(Some(_)) | None => state.buffers.withdraw(ticket),
        }
        let served = state.serve();
        drop(state);
        served.into_iter().for_each(Waker::wake);
    }
}

/// A reserved part of the memory, released on drop.
pub struct Permit {
    client: Client,
    wanted: MemoryRequest,
}

impl Permit {
    fn new(client: Client, wanted: MemoryRequest) -> Self {
        client.0.held.fetch_add(wanted.bytes, Ordering::Relaxed);
        Self { client, wanted }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Holder { pool, held, .. } = &*self.client.0;
        held.fetch_sub(self.wanted.bytes, Ordering::Relaxed);
        let mut state = pool.lock();
        state.buffers.give_back(self.wanted);
        let served = state.serve();
        drop(state);
        served.into_iter().for_each(Waker::wake);
    }
}

struct Held {
    bytes: Bytes,
    _permit: Box<dyn Send>,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The same bytes, which hold `permit` until their last copy is dropped.
pub fn hold(bytes: Bytes, permit: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Held { bytes, _permit: Box::new(permit) })
}

/// The memory for the blocks of one response, in sending order.
#[derive(Clone)]
pub struct Response {
    client: Client,
    permits: Arc<Mutex<VecDeque<Permit>>>,
}

impl Response {
    pub fn new(client: Client) -> Self {
        Self { client, permits: Arc::default() }
    }

    /// Performs [`Effect::Reserve`](mews_core::effect::Effect::Reserve) for spare memory.
    pub fn reserve_spare(&self, bytes: u32, public: bool) -> bool {
        let permit = self.client.reserve_spare(bytes as usize, public);
        let reserved = permit.is_some();
        self.lock().extend(permit);
        reserved
    }

    /// Performs [`Effect::Reserve`](mews_core::effect::Effect::Reserve) for memory that is worth waiting for.
    pub async fn reserve(self, bytes: u32, public: bool) {
        // A response waits only while it has no loaded block. Any reservation left is from a block that could not be
        // loaded. Responses that kept theirs would wait for each other.
        let unused = std::mem::take(&mut *self.lock());
        drop(unused);
        let permit = self.client.reserve(bytes as usize, public).await;
        self.lock().push_back(permit);
    }

    pub fn has_reserved(&self) -> bool {
        !self.lock().is_empty()
    }

    /// The bytes to send, together with the earliest reservation.
    pub fn send(&self, bytes: Bytes) -> Bytes {
        match self.lock().pop_front() {
            Some(permit) => hold(bytes, permit),
            None => bytes,
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Permit>> {
        self.permits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::atomic::AtomicBool, task::Wake};

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    impl Woken {
        fn poll<F: Future + Unpin>(self: &Arc<Self>, future: &mut F) -> Option<F::Output> {
            let waker = Waker::from(Arc::clone(self));
            match Pin::new(future).poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(output) => Some(output),
                Poll::Pending => None,
            }
        }

        fn take(&self) -> bool {
            self.0.swap(false, Ordering::Relaxed)
        }
    }

    fn pool() -> Pool {
        Pool::new(Direction::Up, 10, Clock::start())
    }

    #[test]
    fn who_waits_is_woken_when_memory_comes_back() {
        let (pool, woken) = (pool(), Arc::new(Woken::default()));
        let first = woken.poll(&mut pool.client().reserve(100, false)).expect("all is free");
        let mut second = pool.client().reserve(10, false);
        assert!(woken.poll(&mut second).is_none() && !woken.take());
        drop(first);
        assert!(woken.take());
        assert!(woken.poll(&mut second).is_some());
    }

    #[test]
    fn memory_that_nobody_takes_goes_to_the_next() {
        let (pool, woken) = (pool(), Arc::new(Woken::default()));
        let first = woken.poll(&mut pool.client().reserve(10, false)).expect("all is free");
        let (mut second, mut third) =
            (pool.client().reserve(10, false), pool.client().reserve(10, false));
        assert!(woken.poll(&mut second).is_none() && woken.poll(&mut third).is_none());
        // The last of the two is served first, and then dropped.
        drop(first);
        drop(third);
        assert!(woken.poll(&mut second).is_some());
        let mut withdrawn = pool.client().reserve(10, false);
        assert!(woken.poll(&mut withdrawn).is_some());
    }

    #[test]
    fn bytes_hold_their_memory_until_the_last_part_is_gone() {
        let (pool, woken) = (pool(), Arc::new(Woken::default()));
        let response = Response::new(pool.client());
        assert!(!response.reserve_spare(10, false), "it would take more than half");
        let mut reserving = Box::pin(response.clone().reserve(10, false));
        assert!(woken.poll(&mut reserving).is_some());
        let sent = response.send(Bytes::from_static(b"0123456789"));
        let rest = sent.slice(9..);
        drop((sent, reserving, response));
        let mut next = pool.client().reserve(10, false);
        assert!(woken.poll(&mut next).is_none());
        drop(rest);
        assert!(woken.poll(&mut next).is_some());
    }

    #[test]
    fn memory_of_a_block_that_could_not_be_loaded_is_given_back() {
        let (pool, woken) = (pool(), Arc::new(Woken::default()));
        let response = Response::new(pool.client());
        for _ in 0..2 {
            let mut reserving = Box::pin(response.clone().reserve(10, false));
            assert!(woken.poll(&mut reserving).is_some(), "it is all that there is");
        }
    }

    #[test]
    fn a_client_that_stalls_is_closed_when_others_wait() {
        let pool = Pool::guarded(Direction::Down, 10, Clock::start()).expect("a thread");
        let (stalled, woken) = (pool.client(), Arc::new(Woken::default()));
        let held = woken.poll(&mut stalled.reserve(10, false)).expect("all is free");
        let mut next = pool.client().reserve(10, false);
        assert!(woken.poll(&mut next).is_none());
        let mut closed = std::future::poll_fn(|cx| stalled.poll_closed(cx));
        while woken.poll(&mut closed).is_none() {
            thread::sleep(CHECK);
        }
        drop(held);
        assert!(woken.poll(&mut next).is_some());
    }
}
