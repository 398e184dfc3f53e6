//! Allocates the memory for blocks that are received from or sent to clients. Decides which request is served next, and
//! which slow clients are closed while others wait. Performs no IO; `mews-host` wraps it for both daemons.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    time::Duration,
};

use crate::time::Instant;

/// The minimum throughput, in bytes per second, of a client that holds memory while others wait for it. 1 Mbit/s: a
/// block of 1 MiB takes 8 s.
const PACE: u64 = 128 << 10;

/// The part of a response that the kernel buffers in addition to the bytes in flight. By default, it buffers up to 4
/// MiB and then reports no progress until a third of that is sent, which hides a stalled client for long.
pub const UNSENT: u32 = 512 << 10;

/// The kernel's buffer for the requests of a nearby client while the node's uplink is slow. By default, it takes a whole
/// part at once. The client would then wait for its answer without any sign of progress, and time out.
pub const UNREAD_ON_SLOW_UPLINK: usize = 64 << 10;

/// Whether a client is in the node's own network, where a small buffer costs no speed.
pub fn is_nearby(client: IpAddr) -> bool {
    match client.to_canonical() {
        IpAddr::V4(ip) => ip.is_private() || ip.is_loopback() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local(),
    }
}

/// The maximum delay of a client behind [`PACE`]. The kernel requests more once half of [`UNSENT`] is sent: every 2 s
/// at that pace.
const PATIENCE: Duration = Duration::from_secs(2);

/// The waiting time for memory after which slow clients are closed. At 1 Gbit/s, a buffer is released every 8 ms.
const WAIT: Duration = Duration::from_millis(500);

/// After slow clients were closed, one part in this many of the memory is free, so that the next requests do not wait,
/// too.
const HEADROOM: usize = 8;

/// The interval of [`Buffers::relieve`] while requests wait. Behind clients that have just stalled, a wait ends after
/// `PATIENCE` plus one interval. Behind clients that stalled earlier, it ends after `WAIT` plus one interval.
pub const CHECK: Duration = Duration::from_millis(250);

/// Blocks that an upload may hold while others need the memory: as many as keep a near disk busy, and one that is being
/// received. More are for nodes that are far away.
const UPLOAD: usize = 4;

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
    /// than `UPLOAD` only while a quarter of the memory is free.
    Up,
    /// To clients. A client that holds a block gets another one only while half of the memory is free.
    Down,
    /// To other nodes, copies and background jobs. Served strictly in order: a copy may hold a block while it waits for
    /// an earlier one, which it requested first. In any other order, copies could deadlock.
    Within,
}

/// A request for memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryRequest {
    pub client: ClientId,
    pub bytes: usize,
    /// Whether the client is unsigned. All unsigned clients together get half of the memory.
    pub public: bool,
}

/// The memory of one direction, and its holders.
#[derive(Debug)]
pub struct Buffers {
    direction: Direction,
    all: usize,
    free: usize,
    /// Bytes held by unsigned clients.
    public: usize,
    holders: BTreeMap<ClientId, Holder>,
    queue: VecDeque<Waiter>,
    /// Whether the newest request is served next.
    last_first: bool,
    tickets: u64,
}

#[derive(Debug)]
struct Waiter {
    ticket: Ticket,
    wanted: MemoryRequest,
    since: Instant,
}

#[derive(Debug, Default)]
struct Holder {
    blocks: usize,
    bytes: usize,
    public: usize,
    /// The time since which the daemon waits for the client.
    since: Option<Instant>,
    /// The delay behind [`PACE`] at that time.
    behind: Duration,
    closed: bool,
}

impl Holder {
    fn behind(&self, now: Instant) -> Duration {
        self.behind + self.since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

impl Buffers {
    /// All memory is free.
    pub fn new(direction: Direction, all: usize) -> Self {
        Self {
            direction,
            all,
            free: all,
            public: 0,
            holders: BTreeMap::new(),
            queue: VecDeque::new(),
            last_first: false,
            tickets: 0,
        }
    }

    /// Takes memory for prefetching, if half of the memory remains free. Returns whether it did.
    pub fn take_spare(&mut self, wanted: MemoryRequest) -> bool {
        let spare = self.queue.is_empty()
            && self.free >= wanted.bytes + self.all / 2
            && self.has_share(&wanted);
        if spare {
            self.take(&wanted);
        }
        spare
    }

    /// Requests memory. It is assigned once [`Buffers::serve`] returns the ticket.
    pub fn ask(&mut self, now: Instant, wanted: MemoryRequest) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        // A request for more than all memory gets all of it.
        let wanted = MemoryRequest { bytes: self.size(wanted.bytes), ..wanted };
        self.queue.push_back(Waiter { ticket, wanted, since: now });
        ticket
    }

    /// The size that a request for this many bytes takes.
    pub fn size(&self, bytes: usize) -> usize {
        bytes.min(self.all)
    }

    /// Cancels a request that was not served yet.
    pub fn withdraw(&mut self, ticket: Ticket) {
        self.queue.retain(|waiter| waiter.ticket != ticket);
    }

    pub fn give_back(&mut self, given: MemoryRequest) {
        self.free += given.bytes;
        debug_assert!(self.free <= self.all, "more memory was released than allocated");
        let holder = self.holders.get_mut(&given.client).expect("it holds what it gives back");
        holder.blocks -= 1;
        holder.bytes -= given.bytes;
        if given.public {
            self.public -= given.bytes;
            holder.public -= given.bytes;
        }
        if holder.blocks == 0 {
            self.holders.remove(&given.client);
        }
    }

    /// Returns the next request for which there is enough memory. Call it until it returns `None` after
    /// [`Buffers::ask`], [`Buffers::withdraw`] and [`Buffers::give_back`].
    pub fn serve(&mut self) -> Option<Ticket> {
        // Alternates between the oldest and the newest request. Otherwise, a flood of stalling clients would keep all
        // others from the front of the queue.
        let may = |waiter: &Waiter| self.may_have(&waiter.wanted);
        let next = match self.last_first {
            true => self.queue.iter().rposition(may),
            false => self.queue.iter().position(may),
        };
        // Smaller requests do not overtake, or a large one might wait forever.
        let next = next.filter(|at| self.queue[*at].wanted.bytes <= self.free)?;
        let Waiter { ticket, wanted, .. } = self.queue.remove(next)?;
        self.take(&wanted);
        self.last_first = !self.last_first && self.direction != Direction::Within;
        Some(ticket)
    }

    /// Whether requests wait for memory.
    pub fn is_short(&self) -> bool {
        !self.queue.is_empty()
    }

    /// The daemon starts to wait for a client, to send or to receive.
    pub fn await_client(&mut self, now: Instant, client: ClientId) {
        if let Some(holder) = self.holders.get_mut(&client) {
            holder.since.get_or_insert(now);
        }
    }

    /// A client has moved this many bytes. The wait for it ends until the next [`Buffers::await_client`], because the
    /// daemon's own delays do not count.
    pub fn moved(&mut self, now: Instant, client: ClientId, bytes: usize) {
        if let Some(holder) = self.holders.get_mut(&client) {
            let worth = Duration::from_millis(bytes as u64 * 1000 / PACE);
            holder.behind = holder.behind(now).saturating_sub(worth);
            holder.since = None;
        }
    }

    /// Whether [`Buffers::relieve`] closed the client.
    pub fn is_closed(&self, client: ClientId) -> bool {
        self.holders.get(&client).is_some_and(|holder| holder.closed)
    }

    /// Closes clients slower than `PACE`, the slowest first. Closes only as many as hold the memory for overdue
    /// requests and some headroom.
    pub fn relieve(&mut self, now: Instant) -> Vec<ClientId> {
        // A client that already holds memory can release it itself, so its requests evict no other client.
        let waits = |waiter: &&Waiter| !self.holders.contains_key(&waiter.wanted.client);
        let waiting = || self.queue.iter().filter(waits);
        if !waiting().any(|waiter| now.since(waiter.since) >= WAIT) {
            return Vec::new();
        }
        let sum = |waiter: &Waiter| waiter.wanted.bytes;
        let wanted = waiting().map(sum).sum::<usize>() + self.all / HEADROOM;
        let public = waiting().filter(|waiter| waiter.wanted.public).map(sum).sum::<usize>();
        let closed = || self.holders.values().filter(|holder| holder.closed);
        let coming: usize = closed().map(|holder| holder.bytes).sum();
        let public_coming: usize = closed().map(|holder| holder.public).sum();
        let share = (self.all / 2).saturating_sub(self.public);
        let mut short = wanted.saturating_sub(self.free + coming);
        let mut public_short = public.saturating_sub(share + public_coming);
        let mut slow: Vec<(Duration, ClientId)> = self
            .holders
            .iter()
            .filter(|(_, holder)| !holder.closed && holder.since.is_some())
            .map(|(client, holder)| (holder.behind(now), *client))
            .filter(|(behind, _)| *behind >= PATIENCE)
            .collect();
        slow.sort_unstable_by(|a, b| b.cmp(a));
        let mut closing = Vec::new();
        for (_, client) in slow {
            let holder = self.holders.get_mut(&client).expect("found there");
            if short > 0 || (public_short > 0 && holder.public > 0) {
                holder.closed = true;
                short = short.saturating_sub(holder.bytes);
                public_short = public_short.saturating_sub(holder.public);
                closing.push(client);
            }
        }
        closing
    }

    fn take(&mut self, wanted: &MemoryRequest) {
        self.free -= wanted.bytes;
        let holder = self.holders.entry(wanted.client).or_default();
        holder.blocks += 1;
        holder.bytes += wanted.bytes;
        if wanted.public {
            self.public += wanted.bytes;
            holder.public += wanted.bytes;
        }
    }

    /// Whether a request may be served if there is enough memory.
    fn may_have(&self, wanted: &MemoryRequest) -> bool {
        let held = self.holders.get(&wanted.client).map_or(0, |holder| holder.blocks);
        let (ahead, spared) = match self.direction {
            Direction::Up => (held >= UPLOAD, self.all / 4),
            Direction::Down => (held > 0, self.all / 2),
            Direction::Within => (false, 0),
        };
        (!ahead || self.free >= wanted.bytes + spared) && self.has_share(wanted)
    }

    fn has_share(&self, wanted: &MemoryRequest) -> bool {
        !wanted.public || self.public == 0 || self.public + wanted.bytes <= self.all / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::default().after(Duration::from_millis(millis))
    }

    fn block(client: u64) -> MemoryRequest {
        MemoryRequest { client: ClientId(client), bytes: 10, public: false }
    }

    fn public(client: u64) -> MemoryRequest {
        MemoryRequest { public: true, ..block(client) }
    }

    /// Returns memory for this many blocks, all held by clients that have stalled since the start. Client 1 was first.
    fn stalled(direction: Direction, blocks: u64) -> Buffers {
        let mut buffers = Buffers::new(direction, usize::try_from(blocks).unwrap() * 10);
        for client in 1..=blocks {
            buffers.ask(at(0), block(client));
            assert!(buffers.serve().is_some());
            buffers.await_client(at(client), ClientId(client));
        }
        buffers
    }

    #[test]
    fn old_and_new_requests_take_turns() {
        let mut buffers = Buffers::new(Direction::Up, 10);
        let tickets: Vec<Ticket> = (0..5).map(|client| buffers.ask(at(0), block(client))).collect();
        let mut served = Vec::new();
        for client in [0, 4, 1, 3, 2] {
            served.push(buffers.serve().unwrap());
            assert_eq!(buffers.serve(), None, "there is memory for one");
            buffers.give_back(block(client));
        }
        assert_eq!(served, [0, 4, 1, 3, 2].map(|at| tickets[at]));
        assert!(!buffers.is_short());
    }

    #[test]
    fn copies_are_served_strictly_in_turn() {
        let mut buffers = Buffers::new(Direction::Within, 20);
        let tickets: Vec<Ticket> = (0..5).map(|client| buffers.ask(at(0), block(client))).collect();
        let served = (0..5).map(|client| {
            let ticket = buffers.serve().unwrap();
            buffers.give_back(block(client));
            ticket
        });
        assert_eq!(served.collect::<Vec<_>>(), tickets);
    }

    #[test]
    fn a_large_request_is_not_overtaken_and_gets_all_at_most() {
        let mut buffers = Buffers::new(Direction::Up, 20);
        buffers.ask(at(0), block(1));
        buffers.serve().unwrap();
        let large = buffers.ask(at(0), MemoryRequest { bytes: 1000, ..block(2) });
        buffers.ask(at(0), block(3));
        buffers.last_first = false;
        assert_eq!(buffers.serve(), None);
        buffers.give_back(block(1));
        assert_eq!(buffers.serve(), Some(large));
        buffers.give_back(MemoryRequest { bytes: buffers.size(1000), ..block(2) });
        assert!(buffers.serve().is_some());
    }

    #[test]
    fn clients_read_ahead_only_while_half_is_free() {
        let mut buffers = Buffers::new(Direction::Down, 40);
        assert!(buffers.take_spare(block(1)) && buffers.take_spare(block(1)));
        assert!(!buffers.take_spare(block(1)), "less than half would be free");
        buffers.ask(at(0), block(1));
        assert_eq!(buffers.serve(), None, "it holds some");
        let other = buffers.ask(at(0), block(2));
        assert_eq!(buffers.serve(), Some(other));
        buffers.give_back(block(1));
        buffers.give_back(block(1));
        assert!(buffers.serve().is_some(), "it holds none");
    }

    #[test]
    fn an_upload_takes_more_than_a_few_blocks_only_while_a_quarter_is_free() {
        let all = |blocks: usize| {
            let mut buffers = Buffers::new(Direction::Up, blocks * 10);
            for _ in 0..blocks {
                buffers.ask(at(0), block(1));
            }
            let held = std::iter::from_fn(|| buffers.serve()).count();
            buffers.ask(at(0), block(2));
            (held, buffers.serve().is_some())
        };
        assert_eq!(all(4), (4, false), "they leave for the disk");
        assert_eq!(all(6), (4, true));
        assert_eq!(all(20), (15, true));
    }

    #[test]
    fn the_short_last_block_of_an_upload_waits_no_longer_than_the_others() {
        let mut buffers = Buffers::new(Direction::Up, 100);
        for client in [1, 1, 1, 2, 2, 2, 3, 3, 3] {
            buffers.ask(at(0), block(client));
            assert!(buffers.serve().is_some());
        }
        buffers.ask(at(0), MemoryRequest { bytes: 1, ..block(1) });
        assert!(buffers.serve().is_some());
    }

    #[test]
    fn unsigned_requests_share_half() {
        let mut buffers = Buffers::new(Direction::Down, 40);
        for client in 1..=3 {
            buffers.ask(at(0), public(client));
        }
        assert!(buffers.serve().is_some() && buffers.serve().is_some());
        assert_eq!(buffers.serve(), None);
        let signed = buffers.ask(at(0), block(4));
        assert_eq!(buffers.serve(), Some(signed));
        let mut small = Buffers::new(Direction::Down, 10);
        small.ask(at(0), public(1));
        assert!(small.serve().is_some(), "one block is never too much");
    }

    #[test]
    fn the_slowest_are_closed_and_no_more_than_needed() {
        for direction in [Direction::Up, Direction::Down] {
            let mut buffers = stalled(direction, 4);
            assert_eq!(buffers.relieve(at(60_000)), [], "nobody waits");
            buffers.ask(at(60_000), block(8));
            buffers.ask(at(60_000), block(9));
            assert_eq!(buffers.relieve(at(60_499)), [], "some memory may come back by itself");
            assert_eq!(buffers.relieve(at(60_500)), [1, 2, 3].map(ClientId), "two, and headroom");
            assert!(buffers.is_closed(ClientId(1)) && !buffers.is_closed(ClientId(4)));
            assert_eq!(buffers.relieve(at(62_000)), [], "that much is about to come back");
            buffers.give_back(block(1));
            buffers.give_back(block(2));
            assert!(buffers.serve().is_some() && buffers.serve().is_some());
        }
    }

    #[test]
    fn a_client_that_keeps_the_pace_stays() {
        let mut buffers = stalled(Direction::Down, 2);
        buffers.ask(at(0), block(9));
        let (slow, steady) = (ClientId(1), ClientId(2));
        // The steady client moves what the kernel requests at once, just in time. The slow one moves half of that.
        for turn in 1..=5 {
            for (client, bytes) in [(slow, UNSENT / 4), (steady, UNSENT / 2)] {
                buffers.moved(at(turn * 2000), client, bytes as usize);
                buffers.await_client(at(turn * 2000), client);
            }
        }
        assert_eq!(buffers.relieve(at(11_900)), [slow]);
        assert!(!buffers.is_closed(steady));
    }

    #[test]
    fn our_own_slowness_closes_nobody() {
        let mut buffers = stalled(Direction::Up, 1);
        buffers.moved(at(100), ClientId(1), 10);
        buffers.ask(at(100), block(9));
        assert_eq!(buffers.relieve(at(60_000)), [], "its block is on the way to the disk");
    }

    #[test]
    fn for_the_unsigned_only_the_unsigned_are_closed() {
        let mut buffers = Buffers::new(Direction::Down, 60);
        for wanted in [block(1), public(2), public(3), public(4)] {
            buffers.ask(at(0), wanted);
            buffers.serve().unwrap();
            buffers.await_client(at(0), wanted.client);
        }
        buffers.ask(at(0), public(5));
        assert_eq!(buffers.serve(), None);
        assert_eq!(buffers.relieve(at(5000)), [ClientId(4)]);
    }

    #[test]
    fn a_request_can_be_withdrawn() {
        let mut buffers = stalled(Direction::Up, 1);
        let ticket = buffers.ask(at(0), block(9));
        buffers.withdraw(ticket);
        assert!(!buffers.is_short());
        assert_eq!(buffers.relieve(at(60_000)), []);
    }
}
