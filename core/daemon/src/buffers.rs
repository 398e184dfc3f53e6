//! Allocates the memory for blocks that are received from or sent to clients. Decides which request
//! is served next, and who gives memory back while others wait: a download shrinks, a stalled
//! upload is closed. Performs no IO; `mews-host` wraps it for both daemons.

mod pace;
mod shrinking;
mod small_uploads;

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    time::Duration,
};

use mews_base::{id::Tenant, time::Instant};
use pace::ClientPace;

/// Bytes in one read from a client at most. Each upload keeps a few such buffers outside the pools,
/// also while it waits.
pub const READ_BUFFER: usize = 64 << 10;

/// The part of a response that the kernel buffers in addition to the bytes in flight. By default,
/// it buffers up to 4 MiB. Linux rations all TCP buffers from about 6 % of the memory, which a
/// crowd of slow clients would soon reach.
pub const UNSENT_BYTES_MAX: u32 = 64 << 10;

/// The kernel's buffer for the requests of a nearby client while the node's uplink is slow. By
/// default, it takes a whole part at once. The client would then wait for its answer without any
/// sign of progress, and time out.
pub const SLOW_UPLINK_RECV_BUFFER: usize = 64 << 10;

/// The block of an upload is [lent](Buffers::lend_block) if its client needs longer than this to
/// fill it. Fast clients stay within the working memory: more of their blocks would only queue for
/// the disk or the uplink.
pub fn select_lending_delay(urgency: Urgency) -> Duration {
    match urgency {
        Urgency::Normal | Urgency::Urgent => Duration::from_millis(250),
        // Each lent block admits a further patient upload, which can time out from then on. Wi-Fi
        // or a busy processor must not admit them all before the first blocks have shown that the
        // uplink is slow.
        Urgency::Deferred | Urgency::Admitted => Duration::from_secs(5),
    }
}

/// Whether a client is in the node's own network, where a small buffer costs no speed.
pub fn is_nearby(client: IpAddr) -> bool {
    match client.to_canonical() {
        IpAddr::V4(ip) => ip.is_private() || ip.is_loopback() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local(),
    }
}

/// The waiting time for memory after which stalled uploads are evicted. At 1 Gbit/s, a buffer is
/// released every 8 ms.
const EVICTION_DELAY: Duration = Duration::from_millis(500);

/// After stalled uploads were evicted, one part in this many of the memory is free, so that the
/// next requests do not wait, too.
const HEADROOM_DIVISOR: usize = 8;

/// The interval of [`Buffers::evict_stalled_uploads`] while requests wait.
pub const EVICTION_INTERVAL: Duration = Duration::from_millis(250);

/// Blocks that an upload may hold while others need the memory: as many as keep a near disk busy,
/// and one that is being received. More are for nodes that are far away.
const UPLOAD_BLOCKS_MAX: usize = 4;

/// Stays free for tenants without memory, so that their requests do not wait for the slow line of
/// another tenant.
const NEWCOMER_BYTES: usize = 1 << 20;

/// Requests up to this size are [urgent](Urgency::Urgent): their memory returns soon.
const SMALL_REQUEST_MAX: usize = 256 << 10;

/// Identifies a client of one [`Buffers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId(pub u64);

/// Identifies a request for memory, or a lent block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The direction in which blocks move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From clients. A client may hold several blocks, because they are written to disk without its
    /// help. It gets more than `UPLOAD_BLOCKS_MAX` only while a quarter of the working memory is
    /// free.
    Upload,
    /// To clients. A client that holds a block gets another one only while half of the working
    /// memory is free.
    Download,
    /// To other nodes and background jobs. Served strictly in order.
    Internal,
}

/// The place of a request among those of its tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Urgency {
    /// In order of arrival.
    #[default]
    Normal,
    /// Such requests get every second grant.
    Urgent,
    /// The first of several blocks from a [patient](mews_http::patience) client, which has not
    /// begun to send. It waits while an [admitted](Self::Admitted) client waits without any memory,
    /// so about as many such uploads run as the memory holds.
    Deferred,
    /// A block from a patient client that has begun to send. Heartbeats no longer keep that client
    /// from timing out.
    Admitted,
}

/// A request for memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryRequest {
    pub client: ClientId,
    pub tenant: Tenant,
    pub urgency: Urgency,
    pub bytes: usize,
}

/// The size of a [`Buffers`], in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    pub total: usize,
    /// The part for blocks that are not [lent](Buffers::lend_block): they are being loaded or
    /// stored, or are prefetched.
    pub working: usize,
}

/// The same size for both limits.
impl From<usize> for Capacity {
    fn from(total: usize) -> Self {
        Self { total, working: total }
    }
}

/// The memory of one direction, and its holders.
#[derive(Debug)]
pub struct Buffers {
    direction: Direction,
    capacity: Capacity,
    /// The unused part of [`Capacity::total`].
    free: usize,
    /// The oldest first.
    lent: BTreeMap<Ticket, LentBlock>,
    lent_bytes: usize,
    clients: BTreeMap<ClientId, ClientUsage>,
    /// The tenants of these clients.
    tenants: BTreeMap<Tenant, TenantUsage>,
    queue: VecDeque<Waiter>,
    /// Whether the next grant may go to another request than the oldest.
    may_overtake: bool,
    /// Whether an evicted client has released memory since the last such grant.
    is_flooded: bool,
    last_ticket: u64,
}

#[derive(Debug)]
struct Waiter {
    ticket: Ticket,
    request: MemoryRequest,
    since: Instant,
}

#[derive(Debug)]
struct LentBlock {
    client: ClientId,
    bytes: usize,
    /// Together with the client's prefetched blocks. A download prefetches before it lends its
    /// block.
    held_bytes: usize,
    /// Set once its download must shrink: the bytes that it may keep.
    shrink_to: Option<usize>,
}

#[derive(Debug, Default)]
struct TenantUsage {
    clients: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
struct ClientUsage {
    /// That of the request with which the connection began to hold memory.
    tenant: Tenant,
    blocks: usize,
    bytes: usize,
    lent_bytes: usize,
    pace: ClientPace,
    evicted: bool,
}

impl Buffers {
    /// All memory is free.
    pub fn new(direction: Direction, capacity: Capacity) -> Self {
        Self {
            direction,
            capacity,
            free: capacity.total,
            lent: BTreeMap::new(),
            lent_bytes: 0,
            clients: BTreeMap::new(),
            tenants: BTreeMap::new(),
            queue: VecDeque::new(),
            may_overtake: false,
            is_flooded: false,
            last_ticket: 0,
        }
    }

    /// Takes memory for prefetching, if half of the working memory remains free. Returns whether it
    /// did.
    pub fn try_prefetch(&mut self, request: MemoryRequest) -> bool {
        let spare = self.queue.is_empty()
            && self.count_spare_bytes() >= request.bytes + self.capacity.working / 2;
        if spare {
            self.allocate(&request);
        }
        spare
    }

    /// Requests memory. It is assigned once [`Buffers::grant_next`] returns the ticket.
    pub fn enqueue(&mut self, now: Instant, request: MemoryRequest) -> Ticket {
        let ticket = self.issue_ticket();
        let request = MemoryRequest { bytes: self.clamp_size(request.bytes), ..request };
        self.queue.push_back(Waiter { ticket, request, since: now });
        ticket
    }

    fn issue_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        Ticket(self.last_ticket)
    }

    /// The size that a request for this many bytes takes. Even a block that is larger than the
    /// memory must be served.
    pub fn clamp_size(&self, bytes: usize) -> usize {
        match self.direction {
            Direction::Upload | Direction::Internal => bytes.min(self.capacity.total),
            // The other downloads shrink, but never to nothing.
            Direction::Download => bytes.min(self.capacity.total / 4 * 3),
        }
    }

    /// Cancels a request that was not served yet.
    pub fn cancel(&mut self, ticket: Ticket) {
        self.queue.retain(|waiter| waiter.ticket != ticket);
    }

    /// A [deferred](Urgency::Deferred) client has begun to send without waiting for its turn.
    pub fn admit_client(&mut self, client: ClientId) {
        for Waiter { request, .. } in &mut self.queue {
            if request.client == client && request.urgency == Urgency::Deferred {
                request.urgency = Urgency::Admitted;
            }
        }
    }

    pub fn release(&mut self, request: MemoryRequest) {
        self.free += request.bytes;
        debug_assert!(self.free <= self.capacity.total, "more memory was released than allocated");
        let usage = self.clients.get_mut(&request.client).expect("it holds what it gives back");
        let tenant = self.tenants.get_mut(&usage.tenant).expect("each client has a tenant");
        usage.blocks -= 1;
        usage.bytes -= request.bytes;
        tenant.bytes -= request.bytes;
        self.is_flooded |= usage.evicted;
        if usage.blocks == 0 {
            tenant.clients -= 1;
            if tenant.clients == 0 {
                self.tenants.remove(&usage.tenant);
            }
            self.clients.remove(&request.client);
        }
    }

    /// Releases all but `bytes` of a granted request that is not lent.
    pub fn reduce_grant(&mut self, request: &mut MemoryRequest, bytes: usize) {
        self.release(*request);
        request.bytes = request.bytes.min(bytes);
        self.allocate(request);
    }

    /// Takes a granted block out of the working memory, while its client sends or reads it. Take it
    /// back before its release.
    pub fn lend_block(&mut self, request: MemoryRequest) -> Ticket {
        let MemoryRequest { client, bytes, .. } = request;
        let ticket = self.issue_ticket();
        let usage = self.clients.get_mut(&client).expect("it holds the block");
        usage.lent_bytes += bytes;
        self.lent_bytes += bytes;
        let block = LentBlock { client, bytes, held_bytes: usage.bytes, shrink_to: None };
        self.lent.insert(ticket, block);
        ticket
    }

    /// Never waits, so it may overdraw the working memory. Large requests then wait until that has
    /// drained.
    pub fn take_back_block(&mut self, ticket: Ticket) {
        if let Some(LentBlock { client, bytes, .. }) = self.lent.remove(&ticket) {
            self.lent_bytes -= bytes;
            self.clients.get_mut(&client).expect("it holds the block").lent_bytes -= bytes;
        }
    }

    /// Returns the next request for which there is enough memory. After each change of the requests
    /// or the blocks, call it until it returns `None`, and then call [`Buffers::shrink_downloads`].
    pub fn grant_next(&mut self) -> Option<Ticket> {
        let next = self.choose_waiter()?;
        // The request keeps its turn, or a large one might wait forever.
        if !self.has_room_for(&self.queue[next].request) {
            return self.grant_small_upload(self.queue[next].request);
        }
        let Waiter { ticket, request, .. } = self.queue.remove(next)?;
        self.allocate(&request);
        if self.may_overtake {
            self.is_flooded = false;
        }
        self.may_overtake = !self.may_overtake && self.direction != Direction::Internal;
        Some(ticket)
    }

    /// The index of the next request: one of the tenant with the least memory.
    fn choose_waiter(&self) -> Option<usize> {
        let requests = self.queue.iter().map(|waiter| &waiter.request).enumerate();
        let eligible = requests.filter(|(_, request)| self.is_eligible(request));
        let tenants = eligible.clone().map(|(_, request)| request.tenant);
        let tenant = tenants.min_by_key(|it| self.tenants.get(it).map(|usage| usage.bytes))?;
        let of_tenant = eligible.filter(|(_, request)| request.tenant == tenant);
        let defers = of_tenant.clone().any(|(_, request)| {
            request.urgency == Urgency::Admitted && !self.clients.contains_key(&request.client)
        });
        let mut due =
            of_tenant.filter(|(_, request)| !defers || request.urgency != Urgency::Deferred);
        let chosen = match (self.may_overtake, self.is_flooded) {
            (false, _) => due.next(),
            // A flood of stalling clients would keep all others from the front of the queue.
            (true, true) => due.next_back(),
            (true, false) => due.min_by_key(|(_, request)| {
                request.urgency != Urgency::Urgent && request.bytes > SMALL_REQUEST_MAX
            }),
        };
        chosen.map(|(at, _)| at)
    }

    fn has_room_for(&self, request: &MemoryRequest) -> bool {
        let needed = self.count_needed_bytes(request);
        let is_newcomer = needed <= NEWCOMER_BYTES && !self.tenants.contains_key(&request.tenant);
        // Stalled downloads may keep half of the working memory for prefetched blocks. A large
        // block must not wait for them.
        let working = needed.min(self.capacity.working / 2);
        self.free >= needed && (is_newcomer || self.count_spare_bytes() >= working)
    }

    /// The bytes of a request, and those that it must leave to newcomers.
    fn count_needed_bytes(&self, request: &MemoryRequest) -> usize {
        // A pool of a few large blocks has none to spare.
        let leaves_room = self.direction != Direction::Internal
            && self.tenants.contains_key(&request.tenant)
            && request.bytes.max(NEWCOMER_BYTES) <= self.capacity.total / HEADROOM_DIVISOR;
        request.bytes + if leaves_room { NEWCOMER_BYTES } else { 0 }
    }

    /// The bytes that are free within both limits.
    fn count_spare_bytes(&self) -> usize {
        let working = self.capacity.total - self.free - self.lent_bytes;
        self.capacity.working.saturating_sub(working).min(self.free)
    }

    /// Whether a client without any memory waits for some.
    pub fn is_exhausted(&self) -> bool {
        self.queue.iter().any(|waiter| !self.clients.contains_key(&waiter.request.client))
    }

    /// Whether requests wait for memory.
    pub fn has_waiters(&self) -> bool {
        !self.queue.is_empty()
    }

    /// The daemon starts to wait for the next bytes of an upload.
    pub fn wait_for_client(&mut self, now: Instant, client: ClientId) {
        if let Some(usage) = self.clients.get_mut(&client) {
            usage.pace.begin_wait(now);
        }
    }

    /// A client has sent this many bytes. The wait for it ends until the next
    /// [`Buffers::wait_for_client`], because the daemon's own delays do not count.
    pub fn record_progress(&mut self, now: Instant, client: ClientId, bytes: usize) {
        if let Some(usage) = self.clients.get_mut(&client) {
            usage.pace.record_progress(now, bytes as u64);
        }
    }

    /// Whether [`Buffers::evict_stalled_uploads`] evicted the client.
    pub fn is_evicted(&self, client: ClientId) -> bool {
        self.clients.get(&client).is_some_and(|usage| usage.evicted)
    }

    /// Evicts stalled uploads, the slowest first. Of those with a lent block, it evicts only as
    /// many as hold the memory for the waiting requests and some headroom.
    pub fn evict_stalled_uploads(&mut self, now: Instant) -> Vec<ClientId> {
        // A client that already holds memory can release it itself, so its requests evict no other
        // client.
        let waits = |waiter: &&Waiter| !self.clients.contains_key(&waiter.request.client);
        let waiting = || self.queue.iter().filter(waits);
        if !waiting().any(|waiter| now.since(waiter.since) >= EVICTION_DELAY) {
            return Vec::new();
        }
        let sum = |waiter: &Waiter| waiter.request.bytes;
        let wanted = waiting().map(sum).sum::<usize>() + self.capacity.working / HEADROOM_DIVISOR;
        let evicted = self.clients.values().filter(|usage| usage.evicted);
        let freeing: usize = evicted.map(|usage| usage.bytes).sum();
        let mut deficit = wanted.saturating_sub(self.free + freeing);
        let mut slow: Vec<(Duration, ClientId)> = self
            .clients
            .iter()
            .filter(|(_, usage)| !usage.evicted)
            .filter_map(|(client, usage)| Some((usage.pace.find_excess_lag(now)?, *client)))
            .collect();
        slow.sort_unstable_by(|a, b| b.cmp(a));
        let mut chosen = Vec::new();
        for (_, client) in slow {
            let usage = self.clients.get_mut(&client).expect("found there");
            // A stalled document takes working memory, however much else is free.
            if deficit > 0 || usage.lent_bytes == 0 {
                usage.evicted = true;
                deficit = deficit.saturating_sub(usage.bytes);
                chosen.push(client);
            }
        }
        chosen
    }

    fn allocate(&mut self, request: &MemoryRequest) {
        self.free -= request.bytes;
        let usage = self.clients.entry(request.client).or_default();
        if usage.blocks == 0 {
            usage.tenant = request.tenant;
        }
        let tenant = self.tenants.entry(usage.tenant).or_default();
        tenant.clients += usize::from(usage.blocks == 0);
        tenant.bytes += request.bytes;
        usage.blocks += 1;
        usage.bytes += request.bytes;
    }

    /// Whether a request may be served if there is enough memory.
    fn is_eligible(&self, request: &MemoryRequest) -> bool {
        let held = self.clients.get(&request.client).map_or(0, |usage| usage.blocks);
        let (ahead, reserve) = match self.direction {
            Direction::Upload => (held >= UPLOAD_BLOCKS_MAX, self.capacity.working / 4),
            Direction::Download => (held > 0, self.capacity.working / 2),
            Direction::Internal => (false, 0),
        };
        !ahead || self.count_spare_bytes() >= request.bytes + reserve
    }
}

#[cfg(test)]
mod crowd_tests;
#[cfg(test)]
mod line_tests;
#[cfg(test)]
mod tests;
