//! Futures for the memory of blocks on their way to or from clients. [`mews_core::daemon::buffers`] makes the
//! decisions.

use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc, Condvar, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
    thread,
};

use bytes::Bytes;
use mews_core::{
    daemon::{
        bounds::ResourceLimits,
        buffers::{
            Buffers, ClientId, Direction, EVICTION_INTERVAL, MemoryRequest, Ticket, Urgency,
        },
    },
    id::Tenant,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{clock::Clock, mutex::Mutex, start::abort::AbortOnPanic};

/// The memory for blocks, by use.
pub struct BlockMemory {
    uploads: MemoryPool,
    downloads: MemoryPool,
    loads: MemoryPool,
}

impl BlockMemory {
    /// Allocates within these bounds, and starts the threads that evict slow clients while others wait for memory.
    pub fn new(bounds: &ResourceLimits, clock: Clock) -> io::Result<Self> {
        let downloads =
            MemoryPool::with_watchdog(Direction::Download, bounds.download_bytes, clock)?;
        downloads.0.signed_pauses.add_permits(bounds.signed_pauses);
        downloads.0.anonymous_pauses.add_permits(bounds.anonymous_pauses);
        Ok(Self {
            uploads: MemoryPool::with_watchdog(Direction::Upload, bounds.upload_bytes, clock)?,
            downloads,
            loads: MemoryPool::new(Direction::Internal, bounds.load_bytes, clock),
        })
    }

    pub fn new_connection_memory(&self) -> ConnectionMemory {
        ConnectionMemory {
            upload: self.uploads.new_client(),
            download: self.downloads.new_client(),
        }
    }

    /// Waits for memory for a block that is not sent to a client.
    pub async fn reserve_for_load(&self, bytes: usize) -> MemoryPermit {
        self.loads.new_client().reserve(bytes, Claim::default()).await
    }

    /// Whether uploads wait for their turn.
    pub fn are_uploads_waiting(&self) -> bool {
        self.uploads.lock().buffers.is_exhausted()
    }
}

/// The sender and the rank of a [`MemoryRequest`].
#[derive(Clone, Copy, Default)]
pub struct Claim {
    pub tenant: Tenant,
    pub urgency: Urgency,
    pub is_anonymous: bool,
}

/// The two directions of a client's connection, or of a task's leases.
#[derive(Clone)]
pub struct ConnectionMemory {
    /// From the client.
    pub upload: PoolClient,
    /// To the client.
    pub download: PoolClient,
}

#[derive(Clone)]
pub struct MemoryPool(Arc<SharedPool>);

struct SharedPool {
    clock: Clock,
    state: Mutex<PoolState>,
    /// Signalled when a task waits for memory.
    shortage: Condvar,
    next_client_id: AtomicU64,
    /// The places for paused downloads.
    signed_pauses: Arc<Semaphore>,
    anonymous_pauses: Arc<Semaphore>,
}

struct PoolState {
    buffers: Buffers,
    /// Tasks that wait for memory; `None` once it is reserved.
    memory_waiters: BTreeMap<Ticket, Option<Waker>>,
    /// Tasks that wait for clients which hold memory.
    client_waiters: BTreeMap<ClientId, Waker>,
}

impl PoolState {
    /// Assigns free memory to waiting tasks. Wake the returned wakers after releasing the lock.
    fn grant_to_waiters(&mut self) -> Vec<Waker> {
        let mut wakers = Vec::new();
        while let Some(ticket) = self.buffers.grant_next() {
            wakers.extend(self.memory_waiters.insert(ticket, None).flatten());
        }
        wakers
    }
}

impl MemoryPool {
    pub fn new(direction: Direction, bytes: usize, clock: Clock) -> Self {
        let buffers = Buffers::new(direction, bytes);
        let state =
            PoolState { buffers, memory_waiters: BTreeMap::new(), client_waiters: BTreeMap::new() };
        Self(Arc::new(SharedPool {
            clock,
            state: Mutex::new(state),
            shortage: Condvar::new(),
            next_client_id: AtomicU64::new(0),
            signed_pauses: Arc::new(Semaphore::new(0)),
            anonymous_pauses: Arc::new(Semaphore::new(0)),
        }))
    }

    /// Also starts a thread that evicts slow clients while others wait.
    pub fn with_watchdog(direction: Direction, bytes: usize, clock: Clock) -> io::Result<Self> {
        let pool = Self::new(direction, bytes, clock);
        let guarded = pool.clone();
        let thread = thread::Builder::new().name("buffers".to_owned());
        thread.spawn(move || {
            let _abort = AbortOnPanic::new("the thread that evicts slow clients");
            guarded.run_watchdog();
        })?;
        Ok(pool)
    }

    pub fn new_client(&self) -> PoolClient {
        let id = ClientId(self.0.next_client_id.fetch_add(1, Ordering::Relaxed));
        PoolClient(Arc::new(ClientState {
            pool: self.clone(),
            id,
            held_bytes: AtomicUsize::new(0),
            is_signed: AtomicBool::new(false),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.0.state.lock()
    }

    fn run_watchdog(&self) -> ! {
        let mut state = self.lock();
        loop {
            // Sleeps while no task waits for memory.
            let short = self.0.shortage.wait_while(state, |state| !state.buffers.has_waiters());
            drop(short.unwrap_or_else(PoisonError::into_inner));
            thread::sleep(EVICTION_INTERVAL);
            state = self.lock();
            let evicted = state.buffers.evict_slow_clients(self.0.clock.mono());
            let wakers: Vec<Waker> =
                evicted.iter().filter_map(|client| state.client_waiters.remove(client)).collect();
            if !wakers.is_empty() {
                drop(state);
                log::info!(
                    "freed the memory of {} slow clients: uploads are closed, downloads pause up \
                     to their limit",
                    wakers.len()
                );
                wakers.into_iter().for_each(Waker::wake);
                state = self.lock();
            }
        }
    }
}

/// A client of a [`MemoryPool`]: one connection.
#[derive(Clone)]
pub struct PoolClient(Arc<ClientState>);

struct ClientState {
    pool: MemoryPool,
    id: ClientId,
    /// In bytes. Read without the lock, because most connections never hold any.
    held_bytes: AtomicUsize,
    /// Whether its latest request for memory was signed.
    is_signed: AtomicBool,
}

impl PoolClient {
    /// Waits for this many bytes.
    pub fn reserve(&self, bytes: usize, claim: Claim) -> ReserveFuture {
        self.0.is_signed.store(!claim.is_anonymous, Ordering::Relaxed);
        let bytes = self.0.pool.lock().buffers.clamp_size(bytes);
        let request = self.build_request(bytes, claim);
        ReserveFuture { client: self.clone(), request, ticket: None }
    }

    /// Reserves this many bytes, if that leaves plenty for others.
    pub fn reserve_spare(&self, bytes: usize, claim: Claim) -> Option<MemoryPermit> {
        let request = self.build_request(bytes, claim);
        let taken = self.0.pool.lock().buffers.try_prefetch(request);
        taken.then(|| MemoryPermit::new(self.clone(), request))
    }

    fn build_request(&self, bytes: usize, claim: Claim) -> MemoryRequest {
        let Claim { tenant, urgency, is_anonymous } = claim;
        MemoryRequest { client: self.0.id, tenant, urgency, bytes, is_anonymous }
    }

    pub fn holds_memory(&self) -> bool {
        self.0.held_bytes.load(Ordering::Relaxed) > 0
    }

    /// See [`Buffers::admit_client`].
    pub fn admit_client(&self) {
        self.0.pool.lock().buffers.admit_client(self.0.id);
    }

    /// See [`Buffers::cancel_eviction`].
    pub fn cancel_eviction(&self) {
        self.0.pool.lock().buffers.cancel_eviction(self.0.id);
    }

    /// Takes a place among the paused downloads, if one is free.
    pub fn reserve_pause(&self) -> Option<OwnedSemaphorePermit> {
        let pool = &self.0.pool.0;
        let is_signed = self.0.is_signed.load(Ordering::Relaxed);
        let places = if is_signed { &pool.signed_pauses } else { &pool.anonymous_pauses };
        Arc::clone(places).try_acquire_owned().ok()
    }

    /// Poll this while waiting for the client. Ready once the client must give up its memory, because others wait
    /// for it.
    pub fn poll_evicted(&self, cx: &mut Context<'_>) -> Poll<()> {
        let ClientState { pool, id, held_bytes, .. } = &*self.0;
        if held_bytes.load(Ordering::Relaxed) == 0 {
            return Poll::Pending;
        }
        let mut state = pool.lock();
        if state.buffers.is_evicted(*id) {
            return Poll::Ready(());
        }
        state.buffers.wait_for_client(pool.0.clock.mono(), *id);
        state.client_waiters.insert(*id, cx.waker().clone());
        Poll::Pending
    }

    /// Records that the client has sent or received this many bytes.
    pub fn record_progress(&self, bytes: usize) {
        let ClientState { pool, id, held_bytes, .. } = &*self.0;
        if held_bytes.load(Ordering::Relaxed) > 0 {
            let mut state = pool.lock();
            state.buffers.record_progress(pool.0.clock.mono(), *id, bytes);
            state.client_waiters.remove(id);
        }
    }
}

impl Drop for ClientState {
    fn drop(&mut self) {
        self.pool.lock().client_waiters.remove(&self.id);
    }
}

pub struct ReserveFuture {
    client: PoolClient,
    request: MemoryRequest,
    /// `None` before the request, and after the memory was handed over.
    ticket: Option<Ticket>,
}

impl Future for ReserveFuture {
    type Output = MemoryPermit;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<MemoryPermit> {
        let pool = self.client.0.pool.clone();
        let mut state = pool.lock();
        let asked = self.ticket;
        let ticket =
            asked.unwrap_or_else(|| state.buffers.enqueue(pool.0.clock.mono(), self.request));
        self.ticket = Some(ticket);
        let wakers = if asked.is_none() { state.grant_to_waiters() } else { Vec::new() };
        let is_granted = matches!(state.memory_waiters.get(&ticket), Some(None));
        if is_granted {
            state.memory_waiters.remove(&ticket);
            self.ticket = None;
        } else {
            state.memory_waiters.insert(ticket, Some(cx.waker().clone()));
            pool.0.shortage.notify_one();
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        if !is_granted {
            return Poll::Pending;
        }
        Poll::Ready(MemoryPermit::new(self.client.clone(), self.request))
    }
}

impl Drop for ReserveFuture {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut state = self.client.0.pool.lock();
        match state.memory_waiters.remove(&ticket) {
            // Memory that was assigned but never handed over.
            Some(None) => state.buffers.release(self.request),
            Some(Some(_)) | None => state.buffers.cancel(ticket),
        }
        let wakers = state.grant_to_waiters();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// A reserved part of the memory, released on drop.
pub struct MemoryPermit {
    client: PoolClient,
    request: MemoryRequest,
}

impl MemoryPermit {
    fn new(client: PoolClient, request: MemoryRequest) -> Self {
        client.0.held_bytes.fetch_add(request.bytes, Ordering::Relaxed);
        Self { client, request }
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        let ClientState { pool, held_bytes, .. } = &*self.client.0;
        held_bytes.fetch_sub(self.request.bytes, Ordering::Relaxed);
        let mut state = pool.lock();
        state.buffers.release(self.request);
        let wakers = state.grant_to_waiters();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

struct BytesWithPermit {
    bytes: Bytes,
    _permit: Box<dyn Send>,
}

impl AsRef<[u8]> for BytesWithPermit {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The same bytes, which hold `permit` until their last copy is dropped.
pub fn attach_permit(bytes: Bytes, permit: impl Send + 'static) -> Bytes {
    Bytes::from_owner(BytesWithPermit { bytes, _permit: Box::new(permit) })
}

/// The memory for the blocks of one response, in sending order.
#[derive(Clone)]
pub struct ResponseMemory {
    client: PoolClient,
    permits: Arc<Mutex<VecDeque<MemoryPermit>>>,
}

impl ResponseMemory {
    pub fn new(client: PoolClient) -> Self {
        Self { client, permits: Arc::default() }
    }

    /// Performs [`ClientEffect::Reserve`](mews_core::effect::ClientEffect::Reserve) for spare memory.
    pub fn reserve_spare(&self, bytes: u32, claim: Claim) -> bool {
        let permit = self.client.reserve_spare(bytes as usize, claim);
        let reserved = permit.is_some();
        self.permits.lock().extend(permit);
        reserved
    }

    /// Performs [`ClientEffect::Reserve`](mews_core::effect::ClientEffect::Reserve) for memory that is worth waiting for.
    pub async fn reserve(self, bytes: u32, claim: Claim) {
        // A response waits only while it has no loaded block. Any reservation left is from a block that could not be
        // loaded. Responses that kept theirs would wait for each other.
        self.release_reservations();
        let permit = self.client.reserve(bytes as usize, claim).await;
        self.permits.lock().push_back(permit);
    }

    pub fn release_reservations(&self) {
        let unused = std::mem::take(&mut *self.permits.lock());
        drop(unused);
    }

    pub fn has_reserved(&self) -> bool {
        !self.permits.lock().is_empty()
    }

    /// The bytes to send, together with the earliest reservation.
    pub fn attach_next_permit(&self, bytes: Bytes) -> Bytes {
        match self.permits.lock().pop_front() {
            Some(permit) => attach_permit(bytes, permit),
            None => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct WakeFlag(AtomicBool);

    impl Wake for WakeFlag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    impl WakeFlag {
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

    fn new_pool() -> MemoryPool {
        MemoryPool::new(Direction::Upload, 10, Clock::start())
    }

    #[test]
    fn waiter_is_woken_when_memory_is_released() {
        let pool = new_pool();
        let woken = Arc::new(WakeFlag::default());
        let first =
            woken.poll(&mut pool.new_client().reserve(100, Claim::default())).expect("all is free");
        let mut second = pool.new_client().reserve(10, Claim::default());
        assert!(woken.poll(&mut second).is_none() && !woken.take());
        drop(first);
        assert!(woken.take());
        assert!(woken.poll(&mut second).is_some());
    }

    #[test]
    fn cancelled_reservation_passes_memory_to_next_waiter() {
        let pool = new_pool();
        let woken = Arc::new(WakeFlag::default());
        let first =
            woken.poll(&mut pool.new_client().reserve(10, Claim::default())).expect("all is free");
        let mut second = pool.new_client().reserve(10, Claim::default());
        let mut third = pool.new_client().reserve(10, Claim::default());
        assert!(woken.poll(&mut second).is_none() && woken.poll(&mut third).is_none());
        // The second is served, and then dropped.
        drop(first);
        drop(second);
        assert!(woken.poll(&mut third).is_some());
        let mut withdrawn = pool.new_client().reserve(10, Claim::default());
        assert!(woken.poll(&mut withdrawn).is_some());
    }

    #[test]
    fn bytes_hold_their_permit_until_the_last_slice_is_dropped() {
        let pool = new_pool();
        let woken = Arc::new(WakeFlag::default());
        let response = ResponseMemory::new(pool.new_client());
        assert!(!response.reserve_spare(10, Claim::default()), "it would take more than half");
        let mut reserving = Box::pin(response.clone().reserve(10, Claim::default()));
        assert!(woken.poll(&mut reserving).is_some());
        let sent = response.attach_next_permit(Bytes::from_static(b"0123456789"));
        let rest = sent.slice(9..);
        drop((sent, reserving, response));
        let mut next = pool.new_client().reserve(10, Claim::default());
        assert!(woken.poll(&mut next).is_none());
        drop(rest);
        assert!(woken.poll(&mut next).is_some());
    }

    #[test]
    fn anonymous_and_signed_downloads_pause_within_separate_limits() {
        let bounds = mews_core::daemon::bounds::compute_limits(1 << 20, 1 << 30, 1);
        let memory = BlockMemory::new(&bounds, Clock::start()).expect("threads");
        let pause = |is_anonymous| {
            let client = memory.new_connection_memory().download;
            drop(client.reserve(1, Claim { is_anonymous, ..Claim::default() }));
            client.reserve_pause()
        };
        let fill = |is_anonymous| (0..200).filter_map(|_| pause(is_anonymous)).collect::<Vec<_>>();
        let anonymous = fill(true);
        let signed = fill(false);
        assert_eq!((anonymous.len(), signed.len()), (32, 128));
        drop(signed);
        assert!(pause(true).is_none() && pause(false).is_some());
    }

    #[test]
    fn failed_block_load_releases_its_reservation() {
        let pool = new_pool();
        let woken = Arc::new(WakeFlag::default());
        let response = ResponseMemory::new(pool.new_client());
        for _ in 0..2 {
            let mut reserving = Box::pin(response.clone().reserve(10, Claim::default()));
            assert!(woken.poll(&mut reserving).is_some(), "it is all that there is");
        }
    }

    #[test]
    fn stalled_client_is_evicted_when_others_wait_for_memory() {
        let pool =
            MemoryPool::with_watchdog(Direction::Download, 10, Clock::start()).expect("a thread");
        let stalled = pool.new_client();
        let woken = Arc::new(WakeFlag::default());
        let held = woken.poll(&mut stalled.reserve(10, Claim::default())).expect("all is free");
        let mut next = pool.new_client().reserve(10, Claim::default());
        assert!(woken.poll(&mut next).is_none());
        let mut evicted = std::future::poll_fn(|cx| stalled.poll_evicted(cx));
        while woken.poll(&mut evicted).is_none() {
            thread::sleep(EVICTION_INTERVAL);
        }
        drop(held);
        assert!(woken.poll(&mut next).is_some());
    }
}
