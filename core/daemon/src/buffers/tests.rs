use super::*;

pub(super) fn at_millis(millis: u64) -> Instant {
    Instant::default().after(Duration::from_millis(millis))
}

pub(super) fn signed_request(client: u64) -> MemoryRequest {
    MemoryRequest {
        client: ClientId(client),
        tenant: Tenant::default(),
        urgency: Urgency::Normal,
        bytes: 10,
    }
}

/// Returns memory for this many blocks, all held by clients that have stalled since the start.
/// Client 1 was first.
fn stalled_buffers(blocks: u64) -> Buffers {
    let mut buffers =
        Buffers::new(Direction::Upload, Capacity::from(usize::try_from(blocks).unwrap() * 10));
    for client in 1..=blocks {
        buffers.enqueue(at_millis(0), signed_request(client));
        assert!(buffers.grant_next().is_some());
        buffers.lend_block(signed_request(client));
        buffers.wait_for_client(at_millis(client), ClientId(client));
    }
    buffers
}

#[test]
fn grants_alternate_between_oldest_and_newest_request_while_clients_are_evicted() {
    let mut buffers = Buffers::new(Direction::Upload, Capacity::from(10));
    let tickets: Vec<Ticket> =
        (0..5).map(|client| buffers.enqueue(at_millis(0), signed_request(client))).collect();
    let mut served = Vec::new();
    for client in [0, 4, 1, 3, 2] {
        served.push(buffers.grant_next().unwrap());
        assert_eq!(buffers.grant_next(), None, "there is memory for one");
        buffers.wait_for_client(at_millis(0), ClientId(client));
        buffers.evict_stalled_uploads(at_millis(60_000));
        buffers.release(signed_request(client));
    }
    assert_eq!(served, [0, 4, 1, 3, 2].map(|at| tickets[at]));
    assert!(!buffers.has_waiters());
}

#[test]
fn internal_requests_are_granted_in_fifo_order() {
    let mut buffers = Buffers::new(Direction::Internal, Capacity::from(20));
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
    let mut buffers = Buffers::new(Direction::Upload, Capacity::from(20));
    buffers.enqueue(at_millis(0), signed_request(1));
    buffers.grant_next().unwrap();
    let large = buffers.enqueue(at_millis(0), MemoryRequest { bytes: 1000, ..signed_request(2) });
    buffers.enqueue(at_millis(0), signed_request(3));
    buffers.may_overtake = false;
    assert_eq!(buffers.grant_next(), None);
    buffers.release(signed_request(1));
    assert_eq!(buffers.grant_next(), Some(large));
    buffers.release(MemoryRequest { bytes: buffers.clamp_size(1000), ..signed_request(2) });
    assert!(buffers.grant_next().is_some());
}

#[test]
fn downloads_prefetch_only_while_half_of_memory_is_free() {
    let mut buffers = Buffers::new(Direction::Download, Capacity::from(40));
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
        let mut buffers = Buffers::new(Direction::Upload, Capacity::from(blocks * 10));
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
    let mut buffers = Buffers::new(Direction::Upload, Capacity::from(100));
    for client in [1, 1, 1, 2, 2, 2, 3, 3, 3] {
        buffers.enqueue(at_millis(0), signed_request(client));
        assert!(buffers.grant_next().is_some());
    }
    buffers.enqueue(at_millis(0), MemoryRequest { bytes: 1, ..signed_request(1) });
    assert!(buffers.grant_next().is_some());
}

#[test]
fn only_as_many_stalled_uploads_as_needed_are_evicted() {
    let mut buffers = stalled_buffers(4);
    assert_eq!(buffers.evict_stalled_uploads(at_millis(60_000)), [], "nobody waits");
    buffers.enqueue(at_millis(60_000), signed_request(8));
    buffers.enqueue(at_millis(60_000), signed_request(9));
    assert_eq!(
        buffers.evict_stalled_uploads(at_millis(60_499)),
        [],
        "some memory may come back by itself"
    );
    assert_eq!(
        buffers.evict_stalled_uploads(at_millis(60_500)),
        [1, 2, 3].map(ClientId),
        "two, and headroom"
    );
    assert!(buffers.is_evicted(ClientId(1)) && !buffers.is_evicted(ClientId(4)));
    assert_eq!(
        buffers.evict_stalled_uploads(at_millis(62_000)),
        [],
        "that much is about to come back"
    );
}

#[test]
fn client_at_minimum_rate_is_not_evicted() {
    let mut buffers = stalled_buffers(2);
    buffers.enqueue(at_millis(0), signed_request(9));
    let slow = ClientId(1);
    let steady = ClientId(2);
    for turn in 1..=10 {
        for (client, bytes) in [(slow, 1000), (steady, 2000)] {
            buffers.record_progress(at_millis(turn * 2000), client, bytes);
            buffers.wait_for_client(at_millis(turn * 2000), client);
        }
    }
    assert_eq!(buffers.evict_stalled_uploads(at_millis(21_900)), [slow]);
    assert!(!buffers.is_evicted(steady));
}

#[test]
fn server_delays_evict_no_client() {
    let mut buffers = stalled_buffers(1);
    buffers.record_progress(at_millis(100), ClientId(1), 10);
    buffers.enqueue(at_millis(100), signed_request(9));
    assert_eq!(
        buffers.evict_stalled_uploads(at_millis(60_000)),
        [],
        "its block is on the way to the disk"
    );
}

#[test]
fn cancelled_memory_request_leaves_the_queue() {
    let mut buffers = stalled_buffers(1);
    let ticket = buffers.enqueue(at_millis(0), signed_request(9));
    buffers.cancel(ticket);
    assert!(!buffers.has_waiters());
    assert_eq!(buffers.evict_stalled_uploads(at_millis(60_000)), []);
}
