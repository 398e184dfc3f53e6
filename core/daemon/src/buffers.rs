//! Allocates the memory for blocks that are received from or sent to clients. Decides which request is served next, and
//! which slow clients are evicted while others wait: a download pauses, an upload is closed.
//! Performs no IO; `mews-host` wraps it for both daemons.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    time::Duration,
};

use mews_base::time::Instant;

/// The minimum throughput, in bytes per second, of a client that holds memory while others wait for it. 1 Mbit/s: a
/// block of 1 MiB takes 8 s.
const CLIENT_RATE_MIN: u64 = 128 << 10;

/// The part of a response that the kernel buffers in addition to the bytes in flight. By default, it buffers up to 4
/// MiB and then reports no progress until a third of that is sent, which hides a stalled client for long.
pub const UNSENT_BYTES_MAX: u32 = 512 << 10;

/// The kernel's buffer for the requests of a nearby client while the node's uplink is slow. By default, it takes a whole
/// part at once. The client would then wait for its answer without any sign of progress, and time out.
pub const SLOW_UPLINK_RECV_BUFFER: usize = 64 << 10;

/// Whether a client is in the node's own network, where a small buffer costs no speed.
pub fn is_nearby(client: IpAddr) -> bool {
    match client.to_canonical() {
        IpAddr::V4(ip) => ip.is_private() || ip.is_loopback() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local(),
    }
}

/// The maximum delay of a client behind [`CLIENT_RATE_MIN`]. The kernel requests more once half of [`UNSENT_BYTES_MAX`] is sent: every 2 s
/// at that pace.
const CLIENT_LAG_MAX: Duration = Duration::from_secs(2);

/// The waiting time for memory after which slow clients are evicted. At 1 Gbit/s, a buffer is released every 8 ms.
const EVICTION_DELAY: Duration = Duration::from_millis(500);

/// After slow clients were evicted, one part in this many of the memory is free, so that the next requests do not wait,
/// too.
const HEADROOM_DIVISOR: usize = 8;

/// The interval of [`Buffers::evict_slow_clients`] while requests wait. Behind clients that have just stalled, a wait ends after
/// `CLIENT_LAG_MAX` plus one interval. Behind clients that stalled earlier, it ends after `EVICTION_DELAY` plus one interval.
pub const EVICTION_INTERVAL: Duration = Duration::from_millis(250);

/// Blocks that an upload may hold while others need the memory: as many as keep a near disk busy, and one that is being
/// received. More are for nodes that are far away.
const UPLOAD_BLOCKS_MAX: usize = 4;

/// Identifies a client of one [`Buffers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId(pub u64);

/// Identifies a request for memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The direction in which blocks move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From clients. A client may hold several blocks, because they are written to disk without its help. It gets more
    /// than `UPLOAD_BLOCKS_MAX` only while a quarter of the memory is free.
    Upload,
    /// To clients. A client that holds a block gets another one only while half of the memory is free.
    Download,
    /// To other nodes, copies and background jobs. Served strictly in order: a copy may hold a block while it waits for
    /// an earlier one, which it requested first. In any other order, copies could deadlock.
    Internal,
}

/// A request for memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryRequest {
    pub client: ClientId,
    pub bytes: usize,
    /// Whether the client is unsigned. All unsigned clients together get half of the memory.
    pub is_anonymous: bool,
}

/// The memory of one direction, and its holders.
#[derive(Debug)]
pub struct Buffers {
    direction: Direction,
    capacity: usize,
    free: usize,
    /// Bytes held by unsigned clients.
    anonymous_bytes: usize,
    clients: BTreeMap<ClientId, ClientUsage>,
    queue: VecDeque<Waiter>,
    /// Whether the newest request is served next.
    newest_first: bool,
    last_ticket: u64,
}

#[derive(Debug)]
struct Waiter {
    ticket: Ticket,
    request: MemoryRequest,
    since: Instant,
}

#[derive(Debug, Default)]
struct ClientUsage {
    blocks: usize,
    bytes: usize,
    anonymous_bytes: usize,
    /// The time since which the daemon waits for the client.
    waiting_since: Option<Instant>,
    /// The delay behind [`CLIENT_RATE_MIN`] at that time.
    lag: Duration,
    evicted: bool,
}

impl ClientUsage {
    fn lag_at(&self, now: Instant) -> Duration {
        self.lag + self.waiting_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

impl Buffers {
    /// All memory is free.
    pub fn new(direction: Direction, capacity: usize) -> Self {
        Self {
            direction,
            capacity,
            free: capacity,
            anonymous_bytes: 0,
            clients: BTreeMap::new(),
            queue: VecDeque::new(),
            newest_first: false,
            last_ticket: 0,
        }
    }

    /// Takes memory for prefetching, if half of the memory remains free. Returns whether it did.
    pub fn try_prefetch(&mut self, request: MemoryRequest) -> bool {
        let spare = self.queue.is_empty()
            && self.free >= request.bytes + self.capacity / 2
            && self.fits_anonymous_share(&request);
        if spare {
            self.allocate(&request);
        }
        spare
    }

    /// Requests memory. It is assigned once [`Buffers::grant_next`] returns the ticket.
    pub fn enqueue(&mut self, now: Instant, request: MemoryRequest) -> Ticket {
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        // A request for more than all memory gets all of it.
        let request = MemoryRequest { bytes: self.clamp_size(request.bytes), ..request };
        self.queue.push_back(Waiter { ticket, request, since: now });
        ticket
    }

    /// The size that a request for this many bytes takes.
    pub fn clamp_size(&self, bytes: usize) -> usize {
        bytes.min(self.capacity)
    }

    /// Cancels a request that was not served yet.
    pub fn cancel(&mut self, ticket: Ticket) {
        self.queue.retain(|waiter| waiter.ticket != ticket);
    }

    pub fn release(&mut self, request: MemoryRequest) {
        self.free += request.bytes;
        debug_assert!(self.free <= self.capacity, "more memory was released than allocated");
        let usage = self.clients.get_mut(&request.client).expect("it holds what it gives back");
        usage.blocks -= 1;
        usage.bytes -= request.bytes;
        if request.is_anonymous {
            self.anonymous_bytes -= request.bytes;
            usage.anonymous_bytes -= request.bytes;
        }
        if usage.blocks == 0 {
            self.clients.remove(&request.client);
        }
    }

    /// Returns the next request for which there is enough memory. Call it until it returns `None` after
    /// [`Buffers::enqueue`], [`Buffers::cancel`] and [`Buffers::release`].
    pub fn grant_next(&mut self) -> Option<Ticket> {
        // Alternates between the oldest and the newest request. Otherwise, a flood of stalling clients would keep all
        // others from the front of the queue.
        let may = |waiter: &Waiter| self.is_eligible(&waiter.request);
        let next = match self.newest_first {
            true => self.queue.iter().rposition(may),
            false => self.queue.iter().position(may),
        };
        // Smaller requests do not overtake, or a large one might wait forever.
        let next = next.filter(|at| self.queue[*at].request.bytes <= self.free)?;
        let Waiter { ticket, request, .. } = self.queue.remove(next)?;
        self.allocate(&request);
        self.newest_first = !self.newest_first && self.direction != Direction::Internal;
        Some(ticket)
    }

    /// Whether requests wait for memory.
    pub fn has_waiters(&self) -> bool {
        !self.queue.is_empty()
    }

    /// The daemon starts to wait for a client, to send or to receive.
    pub fn wait_for_client(&mut self, now: Instant, client: ClientId) {
        if let Some(usage) = self.clients.get_mut(&client) {
            usage.waiting_since.get_or_insert(now);
        }
    }

    /// A client has moved this many bytes. The wait for it ends until the next [`Buffers::wait_for_client`], because the
    /// daemon's own delays do not count.
    pub fn record_progress(&mut self, now: Instant, client: ClientId, bytes: usize) {
        if let Some(usage) = self.clients.get_mut(&client) {
            let credit = Duration::from_millis(bytes as u64 * 1000 / CLIENT_RATE_MIN);
            usage.lag = usage.lag_at(now).saturating_sub(credit);
            usage.waiting_since = None;
        }
    }

    /// Whether [`Buffers::evict_slow_clients`] evicted the client.
    pub fn is_evicted(&self, client: ClientId) -> bool {
        self.clients.get(&client).is_some_and(|usage| usage.evicted)
    }

    /// Evicts clients slower than `CLIENT_RATE_MIN`, the slowest first. Evicts only as many as hold the memory for overdue
    /// requests and some headroom.
    pub fn evict_slow_clients(&mut self, now: Instant) -> Vec<ClientId> {
        // A client that already holds memory can release it itself, so its requests evict no other client.
        let waits = |waiter: &&Waiter| !self.clients.contains_key(&waiter.request.client);
        let waiting = || self.queue.iter().filter(waits);
        if !waiting().any(|waiter| now.since(waiter.since) >= EVICTION_DELAY) {
            return Vec::new();
        }
        let sum = |waiter: &Waiter| waiter.request.bytes;
        let wanted = waiting().map(sum).sum::<usize>() + self.capacity / HEADROOM_DIVISOR;
        let public = waiting().filter(|waiter| waiter.request.is_anonymous).map(sum).sum::<usize>();
        let evicted = || self.clients.values().filter(|usage| usage.evicted);
        let freeing: usize = evicted().map(|usage| usage.bytes).sum();
        let anonymous_freeing: usize = evicted().map(|usage| usage.anonymous_bytes).sum();
        let share = (self.capacity / 2).saturating_sub(self.anonymous_bytes);
        let mut deficit = wanted.saturating_sub(self.free + freeing);
        let mut anonymous_deficit = public.saturating_sub(share + anonymous_freeing);
        let mut slow: Vec<(Duration, ClientId)> = self
            .clients
            .iter()
            .filter(|(_, usage)| !usage.evicted && usage.waiting_since.is_some())
            .map(|(client, usage)| (usage.lag_at(now), *client))
            .filter(|(behind, _)| *behind >= CLIENT_LAG_MAX)
            .collect();
        slow.sort_unstable_by(|a, b| b.cmp(a));
        let mut chosen = Vec::new();
        for (_, client) in slow {
            let usage = self.clients.get_mut(&client).expect("found there");
            if deficit > 0 || (anonymous_deficit > 0 && usage.anonymous_bytes > 0) {
                usage.evicted = true;
                deficit = deficit.saturating_sub(usage.bytes);
                anonymous_deficit = anonymous_deficit.saturating_sub(usage.anonymous_bytes);
                chosen.push(client);
            }
        }
        chosen
    }

    fn allocate(&mut self, request: &MemoryRequest) {
        self.free -= request.bytes;
        let usage = self.clients.entry(request.client).or_default();
        usage.blocks += 1;
        usage.bytes += request.bytes;
        if request.is_anonymous {
            self.anonymous_bytes += request.bytes;
            usage.anonymous_bytes += request.bytes;
        }
    }

    /// Whether a request may be served if there is enough memory.
    fn is_eligible(&self, request: &MemoryRequest) -> bool {
        let held = self.clients.get(&request.client).map_or(0, |usage| usage.blocks);
        let (ahead, reserve) = match self.direction {
            Direction::Upload => (held >= UPLOAD_BLOCKS_MAX, self.capacity / 4),
            Direction::Download => (held > 0, self.capacity / 2),
            Direction::Internal => (false, 0),
        };
        (!ahead || self.free >= request.bytes + reserve) && self.fits_anonymous_share(request)
    }

    fn fits_anonymous_share(&self, request: &MemoryRequest) -> bool {
        !request.is_anonymous
            || self.anonymous_bytes == 0
            || self.anonymous_bytes + request.bytes <= self.capacity / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_millis(millis: u64) -> Instant {
        Instant::default().after(Duration::from_millis(millis))
    }

    fn signed_request(client: u64) -> MemoryRequest {
        MemoryRequest { client: ClientId(client), bytes: 10, is_anonymous: false }
    }

    fn anonymous_request(client: u64) -> MemoryRequest {
        MemoryRequest { is_anonymous: true, ..signed_request(client) }
    }

    /// Returns memory for this many blocks, all held by clients that have stalled since the start. Client 1 was first.
    fn stalled_buffers(direction: Direction, blocks: u64) -> Buffers {
        let mut buffers = Buffers::new(direction, usize::try_from(blocks).unwrap() * 10);
        for client in 1..=blocks {
            buffers.enqueue(at_millis(0), signed_request(client));
            assert!(buffers.grant_next().is_some());
            buffers.wait_for_client(at_millis(client), ClientId(client));
        }
        buffers
    }

    #[test]
    fn grants_alternate_between_oldest_and_newest_request() {
        let mut buffers = Buffers::new(Direction::Upload, 10);
        let tickets: Vec<Ticket> =
            (0..5).map(|client| buffers.enqueue(at_millis(0), signed_request(client))).collect();
        let mut served = Vec::new();
        for client in [0, 4, 1, 3, 2] {
            served.push(buffers.grant_next().unwrap());
            assert_eq!(buffers.grant_next(), None, "there is memory for one");
            buffers.release(signed_request(client));
        }
        assert_eq!(served, [0, 4, 1, 3, 2].map(|at| tickets[at]));
        assert!(!buffers.has_waiters());
    }

    #[test]
    fn internal_requests_are_granted_in_fifo_order() {
        let mut buffers = Buffers::new(Direction::Internal, 20);
        let tickets: Vec<Ticket> =
            (0..5).map(|client| buffers.enqueue(at_millis(0), signed_request(client))).collect();
        let served = (0..5).map(|client| {
            let ticket = buffers.grant_next().unwrap();
            buffers.release(signed_request(client));
            ticket
        });
        assert_eq!(served.collect::<Vec<_>>(), tickets);
    }

    #[test]
    fn large_request_is_not_overtaken_and_is_capped_at_capacity() {
        let mut buffers = Buffers::new(Direction::Upload, 20);
        buffers.enqueue(at_millis(0), signed_request(1));
        buffers.grant_next().unwrap();
        let large =
            buffers.enqueue(at_millis(0), MemoryRequest { bytes: 1000, ..signed_request(2) });
        buffers.enqueue(at_millis(0), signed_request(3));
        buffers.newest_first = false;
        assert_eq!(buffers.grant_next(), None);
        buffers.release(signed_request(1));
        assert_eq!(buffers.grant_next(), Some(large));
        buffers.release(MemoryRequest { bytes: buffers.clamp_size(1000), ..signed_request(2) });
        assert!(buffers.grant_next().is_some());
    }

    #[test]
    fn downloads_prefetch_only_while_half_of_memory_is_free() {
        let mut buffers = Buffers::new(Direction::Download, 40);
        assert!(buffers.try_prefetch(signed_request(1)) && buffers.try_prefetch(signed_request(1)));
        assert!(!buffers.try_prefetch(signed_request(1)), "less than half would be free");
        buffers.enqueue(at_millis(0), signed_request(1));
        assert_eq!(buffers.grant_next(), None, "it holds some");
        let other = buffers.enqueue(at_millis(0), signed_request(2));
        assert_eq!(buffers.grant_next(), Some(other));
        buffers.release(signed_request(1));
        buffers.release(signed_request(1));
        assert!(buffers.grant_next().is_some(), "it holds none");
    }

    #[test]
    fn upload_gets_extra_blocks_only_while_a_quarter_of_memory_is_free() {
        let all = |blocks: usize| {
            let mut buffers = Buffers::new(Direction::Upload, blocks * 10);
            for _ in 0..blocks {
                buffers.enqueue(at_millis(0), signed_request(1));
            }
            let held = std::iter::from_fn(|| buffers.grant_next()).count();
            buffers.enqueue(at_millis(0), signed_request(2));
            (held, buffers.grant_next().is_some())
        };
        assert_eq!(all(4), (4, false), "they leave for the disk");
        assert_eq!(all(6), (4, true));
        assert_eq!(all(20), (15, true));
    }

    #[test]
    fn the_short_last_block_of_an_upload_waits_no_longer_than_the_others() {
        let mut buffers = Buffers::new(Direction::Upload, 100);
        for client in [1, 1, 1, 2, 2, 2, 3, 3, 3] {
            buffers.enqueue(at_millis(0), signed_request(client));
            assert!(buffers.grant_next().is_some());
        }
        buffers.enqueue(at_millis(0), MemoryRequest { bytes: 1, ..signed_request(1) });
        assert!(buffers.grant_next().is_some());
    }

    #[test]
    fn anonymous_requests_get_at_most_half_of_memory() {
        let mut buffers = Buffers::new(Direction::Download, 40);
        for client in 1..=3 {
            buffers.enqueue(at_millis(0), anonymous_request(client));
        }
        assert!(buffers.grant_next().is_some() && buffers.grant_next().is_some());
        assert_eq!(buffers.grant_next(), None);
        let signed = buffers.enqueue(at_millis(0), signed_request(4));
        assert_eq!(buffers.grant_next(), Some(signed));
        let mut small = Buffers::new(Direction::Download, 10);
        small.enqueue(at_millis(0), anonymous_request(1));
        assert!(small.grant_next().is_some(), "one block is never too much");
    }

    #[test]
    fn only_as_many_slow_clients_as_needed_are_evicted() {
        for direction in [Direction::Upload, Direction::Download] {
            let mut buffers = stalled_buffers(direction, 4);
            assert_eq!(buffers.evict_slow_clients(at_millis(60_000)), [], "nobody waits");
            buffers.enqueue(at_millis(60_000), signed_request(8));
            buffers.enqueue(at_millis(60_000), signed_request(9));
            assert_eq!(
                buffers.evict_slow_clients(at_millis(60_499)),
                [],
                "some memory may come back by itself"
            );
            assert_eq!(
                buffers.evict_slow_clients(at_millis(60_500)),
                [1, 2, 3].map(ClientId),
                "two, and headroom"
            );
            assert!(buffers.is_evicted(ClientId(1)) && !buffers.is_evicted(ClientId(4)));
            assert_eq!(
                buffers.evict_slow_clients(at_millis(62_000)),
                [],
                "that much is about to come back"
            );
            buffers.release(signed_request(1));
            buffers.release(signed_request(2));
            assert!(buffers.grant_next().is_some() && buffers.grant_next().is_some());
        }
    }

    #[test]
    fn client_at_minimum_rate_is_not_evicted() {
        let mut buffers = stalled_buffers(Direction::Download, 2);
        buffers.enqueue(at_millis(0), signed_request(9));
        let slow = ClientId(1);
        let steady = ClientId(2);
        // The steady client moves what the kernel requests at once, just in time. The slow one moves half of that.
        for turn in 1..=5 {
            for (client, bytes) in [(slow, UNSENT_BYTES_MAX / 4), (steady, UNSENT_BYTES_MAX / 2)] {
                buffers.record_progress(at_millis(turn * 2000), client, bytes as usize);
                buffers.wait_for_client(at_millis(turn * 2000), client);
            }
        }
        assert_eq!(buffers.evict_slow_clients(at_millis(11_900)), [slow]);
        assert!(!buffers.is_evicted(steady));
    }

    #[test]
    fn server_delays_evict_no_client() {
        let mut buffers = stalled_buffers(Direction::Upload, 1);
        buffers.record_progress(at_millis(100), ClientId(1), 10);
        buffers.enqueue(at_millis(100), signed_request(9));
        assert_eq!(
            buffers.evict_slow_clients(at_millis(60_000)),
            [],
            "its block is on the way to the disk"
        );
    }

    #[test]
    fn anonymous_waiters_evict_only_anonymous_clients() {
        let mut buffers = Buffers::new(Direction::Download, 60);
        for wanted in
            [signed_request(1), anonymous_request(2), anonymous_request(3), anonymous_request(4)]
        {
            buffers.enqueue(at_millis(0), wanted);
            buffers.grant_next().unwrap();
            buffers.wait_for_client(at_millis(0), wanted.client);
        }
        buffers.enqueue(at_millis(0), anonymous_request(5));
        assert_eq!(buffers.grant_next(), None);
        assert_eq!(buffers.evict_slow_clients(at_millis(5000)), [ClientId(4)]);
    }

    #[test]
    fn cancelled_memory_request_leaves_the_queue() {
        let mut buffers = stalled_buffers(Direction::Upload, 1);
        let ticket = buffers.enqueue(at_millis(0), signed_request(9));
        buffers.cancel(ticket);
        assert!(!buffers.has_waiters());
        assert_eq!(buffers.evict_slow_clients(at_millis(60_000)), []);
    }
}
