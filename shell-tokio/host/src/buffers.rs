//! Futures for the memory of blocks on their way to or from clients. [`mews_core::daemon::buffers`]
//! makes the decisions.

use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc, Condvar, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
    thread,
    time::Duration,
};

use bytes::Bytes;
use mews_core::{
    daemon::{
        bounds::ResourceLimits,
        buffers::{
            Buffers, Capacity, ClientId, Direction, EVICTION_INTERVAL, MemoryRequest, Ticket,
            Urgency,
        },
    },
    id::Tenant,
};

use crate::{
    clock::Clock, http::timed_stream::IdleTracker, mutex::Mutex, start::abort::AbortOnPanic,
};

/// The memory for blocks, by use.
pub struct BlockMemory {
    uploads: MemoryPool,
    downloads: MemoryPool,
    loads: MemoryPool,
}

impl BlockMemory {
    /// Allocates within these bounds, and starts the thread that evicts stalled uploads while
    /// others wait for memory. That thread tells `report_exhaustion` whether uploads wait for their
    /// turn.
    pub fn new(
        bounds: &ResourceLimits,
        clock: Clock,
        report_exhaustion: impl Fn(bool) + Send + 'static,
    ) -> io::Result<Self> {
        let uploads = Capacity { total: bounds.direction_bytes, working: bounds.upload_bytes };
        let downloads = Capacity { working: bounds.download_bytes, ..uploads };
        Ok(Self {
            uploads: MemoryPool::with_watchdog(uploads, clock, report_exhaustion)?,
            downloads: MemoryPool::new(Direction::Download, downloads, clock),
            loads: MemoryPool::new(Direction::Internal, bounds.load_bytes.into(), clock),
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
}

struct PoolState {
    buffers: Buffers,
    /// Tasks that wait for memory; `None` once it is reserved.
    memory_waiters: BTreeMap<Ticket, Option<Waker>>,
    /// Downloads that wait for their clients, by their lent block.
    shrink_waiters: BTreeMap<Ticket, Waker>,
    connections: DownloadConnections,
    /// Uploads that hold memory, and wait for their clients.
    client_waiters: BTreeMap<ClientId, Waker>,
}

/// The connections of downloads, by their lent block.
struct DownloadConnections {
    clock: Clock,
    by_block: BTreeMap<Ticket, IdleTracker>,
}

impl DownloadConnections {
    fn measure_silence(&self) -> impl Fn(Ticket) -> Duration {
        let now = self.clock.mono();
        move |lent| self.by_block.get(&lent).map_or(Duration::ZERO, |it| it.silent_time(now))
    }
}

impl PoolState {
    fn take_back_block(&mut self, lent: Ticket) {
        self.shrink_waiters.remove(&lent);
        self.connections.by_block.remove(&lent);
        self.buffers.take_back_block(lent);
    }

    /// Assigns free memory to waiting tasks, and asks downloads for the rest. Wake the returned
    /// wakers after releasing the lock.
    fn grant_to_waiters(&mut self) -> Vec<Waker> {
        let mut wakers = Vec::new();
        while let Some(ticket) = self.buffers.grant_next() {
            wakers.extend(self.memory_waiters.insert(ticket, None).flatten());
        }
        for lent in self.buffers.shrink_downloads(&self.connections.measure_silence()) {
            wakers.extend(self.shrink_waiters.remove(&lent));
        }
        wakers
    }
}

impl MemoryPool {
    pub fn new(direction: Direction, capacity: Capacity, clock: Clock) -> Self {
        let buffers = Buffers::new(direction, capacity);
        let state = PoolState {
            buffers,
            memory_waiters: BTreeMap::new(),
            shrink_waiters: BTreeMap::new(),
            connections: DownloadConnections { clock, by_block: BTreeMap::new() },
            client_waiters: BTreeMap::new(),
        };
        Self(Arc::new(SharedPool {
            clock,
            state: Mutex::new(state),
            shortage: Condvar::new(),
            next_client_id: AtomicU64::new(0),
        }))
    }

    /// A pool for uploads, with a thread that evicts stalled ones while others wait.
    fn with_watchdog(
        capacity: Capacity,
        clock: Clock,
        report_exhaustion: impl Fn(bool) + Send + 'static,
    ) -> io::Result<Self> {
        let pool = Self::new(Direction::Upload, capacity, clock);
        let guarded = pool.clone();
        let thread = thread::Builder::new().name("buffers".to_owned());
        thread.spawn(move || {
            let _abort = AbortOnPanic::new("the thread that evicts stalled uploads");
            guarded.run_watchdog(report_exhaustion);
        })?;
        Ok(pool)
    }

    pub fn new_client(&self) -> PoolClient {
        let id = ClientId(self.0.next_client_id.fetch_add(1, Ordering::Relaxed));
        PoolClient(Arc::new(ClientState {
            pool: self.clone(),
            id,
            held_bytes: AtomicUsize::new(0),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.0.state.lock()
    }

    /// Makes a change that may let waiting tasks go on.
    fn update_state(&self, change: impl FnOnce(&mut PoolState)) {
        let mut state = self.lock();
        change(&mut state);
        let wakers = state.grant_to_waiters();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// See [`Buffers::shrink_silent_downloads`].
    fn shrink_silent_downloads(&self) {
        let mut state = self.lock();
        let PoolState { buffers, connections, shrink_waiters, .. } = &mut *state;
        let chosen = buffers.shrink_silent_downloads(&connections.measure_silence());
        let wakers: Vec<_> = chosen.iter().filter_map(|lent| shrink_waiters.remove(lent)).collect();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    fn run_watchdog(&self, report_exhaustion: impl Fn(bool)) -> ! {
        let mut state = self.lock();
        loop {
            // Sleeps while no task waits for memory.
            let short = self.0.shortage.wait_while(state, |state| !state.buffers.has_waiters());
            drop(short.unwrap_or_else(PoisonError::into_inner));
            thread::sleep(EVICTION_INTERVAL);
            state = self.lock();
            let evicted = state.buffers.evict_stalled_uploads(self.0.clock.mono());
            let wakers: Vec<Waker> =
                evicted.iter().filter_map(|client| state.client_waiters.remove(client)).collect();
            if !wakers.is_empty() {
                drop(state);
                log::info!(
                    "closed {} stalled uploads, because others wait for their memory",
                    wakers.len()
                );
                wakers.into_iter().for_each(Waker::wake);
                state = self.lock();
            }
            report_exhaustion(state.buffers.is_exhausted());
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
}

impl PoolClient {
    /// Waits for this many bytes.
    pub fn reserve(&self, bytes: usize, claim: Claim) -> ReserveFuture {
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
        let Claim { tenant, urgency } = claim;
        MemoryRequest { client: self.0.id, tenant, urgency, bytes }
    }

    pub fn holds_memory(&self) -> bool {
        self.0.held_bytes.load(Ordering::Relaxed) > 0
    }

    /// See [`Buffers::admit_client`].
    pub fn admit_client(&self) {
        self.0.pool.lock().buffers.admit_client(self.0.id);
    }

    /// Poll this while waiting for an upload. Ready once the client must give up its memory,
    /// because others wait for it.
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

    /// Records that the client has sent this many bytes.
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
        self.client.0.pool.update_state(|state| match state.memory_waiters.remove(&ticket) {
            // Memory that was assigned but never handed over.
            Some(None) => state.buffers.release(self.request),
            Some(Some(_)) | None => state.buffers.cancel(ticket),
        });
    }
}

/// A reserved part of the memory, released on drop.
pub struct MemoryPermit {
    client: PoolClient,
    request: MemoryRequest,
    lent: Option<Ticket>,
}

impl MemoryPermit {
    fn new(client: PoolClient, request: MemoryRequest) -> Self {
        client.0.held_bytes.fetch_add(request.bytes, Ordering::Relaxed);
        Self { client, request, lent: None }
    }

    pub fn size(&self) -> usize {
        self.request.bytes
    }

    pub fn is_lent(&self) -> bool {
        self.lent.is_some()
    }

    /// See [`Buffers::lend_block`].
    pub fn lend_block(&mut self) {
        if self.lent.is_none() {
            let pool = &self.client.0.pool;
            pool.update_state(|state| self.lent = Some(state.buffers.lend_block(self.request)));
        }
    }

    /// Lends `bytes` of a block to the download on this connection, and releases the rest.
    pub fn lend_to_download(&mut self, bytes: usize, connection: IdleTracker) {
        if bytes < self.size() {
            self.reduce_size(bytes);
        }
        self.client.0.pool.update_state(|state| {
            let lent = state.buffers.lend_block(self.request);
            state.connections.by_block.insert(lent, connection);
            self.lent = Some(lent);
        });
    }

    /// See [`Buffers::take_back_block`].
    pub fn take_back_block(&mut self) {
        if let Some(lent) = self.lent.take() {
            self.client.0.pool.lock().take_back_block(lent);
        }
    }

    /// Ready once the download of this lent block must shrink, with the bytes that it may keep.
    pub fn poll_shrink_target(&self, cx: &Context<'_>) -> Poll<usize> {
        let Some(lent) = self.lent else { return Poll::Pending };
        let mut state = self.client.0.pool.lock();
        state.shrink_waiters.insert(lent, cx.waker().clone());
        state.buffers.find_shrink_target(lent).map_or(Poll::Pending, Poll::Ready)
    }

    /// Takes the block back, and releases all but `bytes`.
    pub fn reduce_size(&mut self, bytes: usize) {
        let ClientState { pool, held_bytes, .. } = &*self.client.0;
        held_bytes.fetch_sub(self.request.bytes.saturating_sub(bytes), Ordering::Relaxed);
        pool.update_state(|state| {
            if let Some(lent) = self.lent.take() {
                state.take_back_block(lent);
            }
            state.buffers.reduce_grant(&mut self.request, bytes);
        });
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        let ClientState { pool, held_bytes, .. } = &*self.client.0;
        held_bytes.fetch_sub(self.request.bytes, Ordering::Relaxed);
        pool.update_state(|state| {
            if let Some(lent) = self.lent {
                state.take_back_block(lent);
            }
            state.buffers.release(self.request);
        });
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

    /// Performs [`ClientEffect::Reserve`](mews_core::effect::ClientEffect::Reserve) for spare
    /// memory.
    pub fn reserve_spare(&self, bytes: u32, claim: Claim) -> bool {
        let permit = self.client.reserve_spare(bytes as usize, claim);
        let reserved = permit.is_some();
        self.permits.lock().extend(permit);
        if !reserved {
            self.client.0.pool.shrink_silent_downloads();
        }
        reserved
    }

    /// Performs [`ClientEffect::AskShare`](mews_core::effect::ClientEffect::AskShare).
    pub fn find_share(&self) -> u32 {
        let state = self.client.0.pool.lock();
        let share = state.buffers.find_share(&state.connections.measure_silence());
        u32::try_from(share).unwrap_or(u32::MAX)
    }

    /// Performs [`ClientEffect::Reserve`](mews_core::effect::ClientEffect::Reserve) for memory that
    /// is worth waiting for.
    pub async fn reserve(self, bytes: u32, claim: Claim) {
        // A response waits only while it has no loaded block. Any reservation left is from a block
        // that could not be loaded. Responses that kept theirs would wait for each other.
        self.release_reservations();
        let permit = self.client.reserve(bytes as usize, claim).await;
        self.permits.lock().push_back(permit);
    }

    fn release_reservations(&self) {
        let unused = std::mem::take(&mut *self.permits.lock());
        drop(unused);
    }

    pub fn has_reserved(&self) -> bool {
        !self.permits.lock().is_empty()
    }

    /// The earliest reservation, for the next bytes to send.
    pub fn take_next_permit(&self) -> Option<MemoryPermit> {
        self.permits.lock().pop_front()
    }

    /// Makes `bytes` of `permit` the only reservation. A new one could have to wait for this very
    /// download.
    pub fn shrink_reservations(&self, mut permit: MemoryPermit, bytes: usize) {
        self.release_reservations();
        permit.reduce_size(bytes);
        self.permits.lock().push_back(permit);
    }
}

#[cfg(test)]
mod tests;
