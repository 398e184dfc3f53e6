//! Many uploads to a board, over one line.

use super::{
    tests::{at_millis, signed_request},
    *,
};

const MIB: usize = 1 << 20;

/// In bytes per second.
const MBIT: usize = 125_000;
const TICKS_PER_SECOND: usize = 4;

fn block_request(client: u64, urgency: Urgency) -> MemoryRequest {
    MemoryRequest { bytes: MIB, urgency, ..signed_request(client) }
}

#[derive(Clone, Debug, Default)]
struct Upload {
    tenant: Tenant,
    is_patient: bool,
    /// A limit of the client itself, in bytes per second.
    rate_max: Option<usize>,
    sent: usize,
    waiting: Option<(Ticket, Instant)>,
    held: Option<MemoryRequest>,
    /// The longest wait for memory that counts towards the client's timeout.
    longest_wait: Duration,
    closed_at: Option<Instant>,
}

/// Runs uploads of eight blocks to their end. Those with memory get equal parts of the line.
fn run_uploads(rate: usize, mut uploads: Vec<Upload>) -> Vec<Upload> {
    let mut buffers = Buffers::new(Direction::Upload, Capacity::from(16 * MIB));
    let mut now = at_millis(0);
    let build_request = |client, upload: &Upload| {
        let urgency = match (upload.is_patient, upload.sent) {
            (false, _) => Urgency::Normal,
            (true, 0) => Urgency::Deferred,
            (true, _) => Urgency::Admitted,
        };
        MemoryRequest { tenant: upload.tenant, ..block_request(client, urgency) }
    };
    for (client, upload) in (0..).zip(&mut uploads) {
        upload.waiting = Some((buffers.enqueue(now, build_request(client, upload)), now));
    }
    while buffers.has_waiters() || !buffers.clients.is_empty() {
        let granted: Vec<_> = std::iter::from_fn(|| buffers.grant_next()).collect();
        let share = rate / buffers.clients.len();
        for (client, upload) in (0..).zip(&mut uploads) {
            if let Some((_, since)) = upload.waiting.take_if(|(it, _)| granted.contains(it)) {
                upload.held = Some(build_request(client, upload));
                if !upload.is_patient || upload.sent > 0 {
                    upload.longest_wait = upload.longest_wait.max(now.since(since));
                }
            }
            let Some(held) = upload.held else { continue };
            let room = MIB - upload.sent % MIB;
            let bytes = room.min(upload.rate_max.unwrap_or(share) / TICKS_PER_SECOND);
            upload.sent += bytes;
            buffers.record_progress(now, held.client, bytes);
            buffers.wait_for_client(now, held.client);
            if buffers.is_evicted(held.client) {
                upload.closed_at = Some(now);
            } else if bytes < room {
                continue;
            } else if upload.sent < 8 * MIB {
                upload.waiting = Some((buffers.enqueue(now, build_request(client, upload)), now));
            }
            upload.held = None;
            buffers.release(held);
        }
        now = now.after(EVICTION_INTERVAL);
        buffers.evict_stalled_uploads(now);
        assert!(now < at_millis(10_000_000), "the uploads never end");
    }
    assert!(buffers.tenants.is_empty());
    uploads
}

#[test]
fn uploads_that_share_a_line_are_not_closed_and_never_wait_for_a_minute() {
    for (rate, is_patient) in [(10 * MBIT, false), (10 * MBIT, true), (MBIT, true)] {
        for upload in run_uploads(rate, vec![Upload { is_patient, ..Upload::default() }; 64]) {
            assert_eq!(upload.closed_at, None, "{rate} B/s");
            assert!(upload.longest_wait < Duration::from_mins(1), "{rate} B/s: {upload:?}");
        }
    }
}

#[test]
fn single_upload_of_another_key_on_the_same_line_is_neither_closed_nor_delayed() {
    let mut uploads = vec![Upload::default(); 32];
    uploads[31].tenant = Tenant::of("other");
    let uploads = run_uploads(5 * MBIT, uploads);
    assert!(uploads.iter().all(|upload| upload.closed_at.is_none()));
    assert!(uploads[31].longest_wait <= EVICTION_INTERVAL);
}

#[test]
fn only_uploads_below_eight_kilobits_are_closed() {
    let mut uploads = vec![Upload::default(); 32];
    uploads[0].rate_max = Some(0);
    uploads[1].rate_max = Some(500);
    uploads[2].rate_max = Some(1000);
    let uploads = run_uploads(10 * MBIT, uploads);
    assert_eq!(uploads[0].closed_at, Some(at_millis(10_000)));
    assert!(uploads[1].closed_at.is_some_and(|at| at < at_millis(40_000)));
    assert!(uploads[2..].iter().all(|upload| upload.closed_at.is_none()));
}

#[test]
fn uploads_that_fill_a_larger_node_survive_one_megabit_and_a_hiccup() {
    let mut buffers = Buffers::new(Direction::Upload, Capacity::from(64 * MIB));
    for client in 0..80 {
        buffers.enqueue(at_millis(0), block_request(client, Urgency::Normal));
    }
    let holders = std::iter::from_fn(|| buffers.grant_next()).count();
    for second in (0..60).chain(68..90) {
        let now = at_millis(second * 1000);
        assert_eq!(buffers.evict_stalled_uploads(now), [], "after {second} s");
        for client in (0..).take(holders).map(ClientId) {
            buffers.record_progress(now, client, MBIT / holders);
            buffers.wait_for_client(now, client);
        }
    }
}

/// Clients 0 to 14 of one tenant hold a block each, and the next five wait with this urgency.
fn fill_buffers(direction: Direction, urgency: Urgency) -> (Buffers, Vec<Ticket>) {
    let mut buffers = Buffers::new(direction, Capacity::from(16 * MIB));
    let enqueue = |client| buffers.enqueue(at_millis(0), block_request(client, urgency));
    let tickets = (0..20).map(enqueue).collect();
    assert_eq!(std::iter::from_fn(|| buffers.grant_next()).count(), 15);
    (buffers, tickets)
}

fn pass_block_on(buffers: &mut Buffers, client: u64) -> Option<Ticket> {
    buffers.release(block_request(client, Urgency::Normal));
    buffers.grant_next()
}

#[test]
fn another_key_gets_a_block_at_once_and_further_ones_first() {
    for direction in [Direction::Upload, Direction::Download] {
        let (mut buffers, _) = fill_buffers(direction, Urgency::Normal);
        let [first, second] = [30, 31].map(|client| {
            let request = block_request(client, Urgency::Normal);
            buffers.enqueue(at_millis(0), MemoryRequest { tenant: Tenant::of("other"), ..request })
        });
        assert_eq!(buffers.grant_next(), Some(first));
        assert_eq!(pass_block_on(&mut buffers, 0), None, "that block is for a third key");
        assert_eq!(pass_block_on(&mut buffers, 1), Some(second));
    }
}

#[test]
fn small_and_urgent_requests_get_every_second_grant() {
    let (mut buffers, tickets) = fill_buffers(Direction::Upload, Urgency::Normal);
    let urgent = buffers.enqueue(at_millis(0), block_request(30, Urgency::Urgent));
    let small = buffers.enqueue(at_millis(0), signed_request(31));
    let served = [0, 1, 2].map(|client| pass_block_on(&mut buffers, client));
    assert_eq!(served, [urgent, tickets[15], small].map(Some));
}

#[test]
fn deferred_upload_waits_for_admitted_ones_unless_its_client_begins_to_send() {
    let (mut buffers, tickets) = fill_buffers(Direction::Upload, Urgency::Deferred);
    let admitted = buffers.enqueue(at_millis(0), block_request(0, Urgency::Admitted));
    buffers.admit_client(ClientId(19));
    let served = [0, 1, 2].map(|client| pass_block_on(&mut buffers, client));
    assert_eq!(served, [tickets[19], admitted, tickets[15]].map(Some));
}

#[test]
fn deferred_upload_does_not_wait_for_further_blocks_of_admitted_ones() {
    let (mut buffers, tickets) = fill_buffers(Direction::Upload, Urgency::Deferred);
    buffers.enqueue(at_millis(0), block_request(0, Urgency::Admitted));
    assert_eq!(pass_block_on(&mut buffers, 1), Some(tickets[15]));
}
