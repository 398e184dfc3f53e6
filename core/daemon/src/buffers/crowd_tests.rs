//! Many slow clients, each on a line of its own.

use super::{
    tests::{at_millis, signed_request},
    *,
};

const MIB: usize = 1 << 20;

/// The memory of a node, and the host's part of the protocol.
struct Crowd {
    buffers: Buffers,
    lent: BTreeMap<Ticket, MemoryRequest>,
    shrunk: Vec<ClientId>,
    /// The clients below this ID have been silent for ten seconds.
    silent_below: u64,
}

impl Crowd {
    fn new(direction: Direction, total_mib: usize) -> Self {
        let capacity = Capacity { total: total_mib * MIB, working: 12 * MIB };
        Self {
            buffers: Buffers::new(direction, capacity),
            lent: BTreeMap::new(),
            shrunk: Vec::new(),
            silent_below: 0,
        }
    }

    fn measure_silence(&self) -> impl Fn(Ticket) -> Duration + use<> {
        let lent = self.lent.clone();
        let silent_below = self.silent_below;
        move |it| Duration::from_secs(if lent[&it].client.0 < silent_below { 10 } else { 9 })
    }

    /// Whether a request gets its memory, although no client makes any progress.
    fn try_reserve(&mut self, request: MemoryRequest) -> bool {
        self.buffers.enqueue(at_millis(0), request);
        let silence = self.measure_silence();
        let chosen = self.buffers.shrink_downloads(&silence);
        assert_eq!(self.buffers.shrink_downloads(&silence), [], "enough memory is about to return");
        for ticket in chosen {
            let kept = self.buffers.find_shrink_target(ticket).unwrap();
            let mut held = self.lent.remove(&ticket).unwrap();
            self.buffers.take_back_block(ticket);
            self.buffers.reduce_grant(&mut held, kept);
            self.lent.insert(self.buffers.lend_block(held), held);
            self.shrunk.push(held.client);
        }
        self.buffers.grant_next().is_some()
    }

    fn add_slow_clients(&mut self, clients: std::ops::Range<u64>, block_mib: usize) {
        for client in clients {
            let bytes = self.buffers.clamp_size(block_mib * MIB);
            let request = MemoryRequest { bytes, ..signed_request(client) };
            assert!(self.try_reserve(request), "client {client} waits");
            self.lent.insert(self.buffers.lend_block(request), request);
        }
    }
}

fn block_request(client: u64) -> MemoryRequest {
    MemoryRequest { bytes: MIB, ..signed_request(client) }
}

#[test]
fn downloads_shrink_only_on_demand_and_the_oldest_first() {
    let mut crowd = Crowd::new(Direction::Download, 128);
    crowd.add_slow_clients(0..127, 1);
    assert_eq!(crowd.shrunk, []);
    crowd.add_slow_clients(127..128, 1);
    assert_eq!(crowd.shrunk, [0, 1, 2, 3].map(ClientId));
    crowd.add_slow_clients(128..500, 1);
    assert!(crowd.lent.values().all(|held| held.bytes > MIB / 6));
}

#[test]
fn paused_downloads_keep_a_few_kib_and_leave_whole_blocks_to_viewers() {
    let mut crowd = Crowd::new(Direction::Download, 32);
    crowd.add_slow_clients(0..200, 1);
    crowd.silent_below = 200;
    crowd.add_slow_clients(200..220, 1);
    for held in crowd.lent.values() {
        assert_eq!(held.bytes, if held.client.0 < 200 { 4 << 10 } else { MIB });
    }
    assert!(crowd.buffers.find_share(&crowd.measure_silence()) > MIB);
}

#[test]
fn paused_download_keeps_its_block_while_memory_is_plentiful() {
    let mut crowd = Crowd::new(Direction::Download, 32);
    crowd.silent_below = 10;
    crowd.add_slow_clients(0..20, 1);
    assert_eq!(crowd.shrunk, []);
}

#[test]
fn stalled_downloads_block_no_newcomer_with_any_block_size() {
    for (total_mib, block_mib) in [(16, 1), (32, 1), (32, 4), (16, 16), (32, 16), (128, 64)] {
        Crowd::new(Direction::Download, total_mib).add_slow_clients(0..250, block_mib);
    }
}

#[test]
fn large_block_does_not_wait_for_the_prefetched_blocks_of_a_stalled_download() {
    let mut crowd = Crowd::new(Direction::Download, 128);
    crowd.add_slow_clients(0..1, 1);
    assert_eq!((0..100).filter(|_| crowd.buffers.try_prefetch(block_request(0))).count(), 6);
    crowd.add_slow_clients(1..2, 16);
}

#[test]
fn fast_uploads_have_the_same_memory_with_and_without_slow_ones() {
    for phones in [0, 100] {
        let mut crowd = Crowd::new(Direction::Upload, 128);
        crowd.add_slow_clients(0..phones, 1);
        assert_eq!(
            (100..164).filter(|client| crowd.try_reserve(block_request(*client))).count(),
            11
        );
    }
}

#[test]
fn full_or_overdrawn_memory_locks_out_no_other_key() {
    for is_overdrawn in [false, true] {
        let mut crowd = Crowd::new(Direction::Upload, 32);
        crowd.add_slow_clients(0..31, 1);
        if is_overdrawn {
            crowd.lent.keys().for_each(|ticket| crowd.buffers.take_back_block(*ticket));
        }
        assert!(!crowd.try_reserve(block_request(31)));
        assert!(
            crowd.try_reserve(MemoryRequest { tenant: Tenant::of("other"), ..block_request(32) })
        );
    }
}

#[test]
fn lack_of_working_memory_closes_a_stalled_document_but_no_lent_upload() {
    let mut crowd = Crowd::new(Direction::Upload, 128);
    crowd.add_slow_clients(0..1, 1);
    assert!(!(1..20).all(|client| crowd.try_reserve(block_request(client))));
    crowd.buffers.wait_for_client(at_millis(0), ClientId(0));
    crowd.buffers.wait_for_client(at_millis(0), ClientId(1));
    assert_eq!(crowd.buffers.evict_stalled_uploads(at_millis(20_000)), [ClientId(1)]);
}
