//! Lets small uploads pass large ones, whose full blocks can overdraw the working memory for
//! minutes on a slow uplink.

use super::{Buffers, Direction, MemoryRequest, SMALL_REQUEST_MAX, Ticket, Urgency, Waiter};

/// Small uploads pass while they hold one part in this many of the working memory. A large request
/// needs at most half of that memory, so they cannot starve it.
const ALLOWANCE_DIVISOR: usize = 4;

impl Buffers {
    /// Serves a small upload out of turn, if the request whose turn it is lacks only working
    /// memory.
    pub(super) fn grant_small_upload(&mut self, blocked: MemoryRequest) -> Option<Ticket> {
        if self.direction != Direction::Upload || self.free < self.count_needed_bytes(&blocked) {
            return None;
        }
        let requests = self.queue.iter().map(|waiter| &waiter.request).enumerate();
        let (next, request) = requests
            .filter(|(_, request)| self.may_pass(request))
            .min_by_key(|(_, request)| self.tenants.get(&request.tenant).map(|it| it.bytes))?;
        if self.count_small_bytes() + request.bytes > self.capacity.working / ALLOWANCE_DIVISOR {
            return None;
        }
        let Waiter { ticket, request, .. } = self.queue.remove(next)?;
        self.allocate(&request);
        Some(ticket)
    }

    fn may_pass(&self, request: &MemoryRequest) -> bool {
        request.bytes <= SMALL_REQUEST_MAX
            && request.urgency != Urgency::Deferred
            && self.is_eligible(request)
            && self.free >= self.count_needed_bytes(request)
    }

    /// The working memory of the clients with small blocks.
    fn count_small_bytes(&self) -> usize {
        let small = self.clients.values().filter(|it| it.bytes <= it.blocks * SMALL_REQUEST_MAX);
        small.map(|usage| usage.bytes - usage.lent_bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffers::{
        Capacity,
        tests::{at_millis, signed_request},
    };

    const MIB: usize = 1 << 20;
    const VIDEOS: u64 = 48;

    fn build_request(client: u64, bytes: usize) -> MemoryRequest {
        MemoryRequest { bytes, ..signed_request(client) }
    }

    /// A full block of each video waits for the uplink. Also returns the ticket of a further video.
    fn overdraw_buffers(total_mib: usize) -> (Buffers, Ticket) {
        let capacity = Capacity { total: total_mib * MIB, working: 16 * MIB };
        let mut buffers = Buffers::new(Direction::Upload, capacity);
        let lend = |client| {
            buffers.enqueue(at_millis(0), build_request(client, MIB));
            buffers.grant_next().unwrap();
            buffers.lend_block(build_request(client, MIB))
        };
        let lent: Vec<_> = (0..VIDEOS).map(lend).collect();
        for ticket in lent {
            buffers.take_back_block(ticket);
        }
        let waiting = buffers.enqueue(at_millis(0), build_request(VIDEOS, MIB));
        (buffers, waiting)
    }

    #[test]
    fn upload_of_up_to_256_kib_does_not_wait_for_the_working_memory_of_larger_ones() {
        let (mut buffers, _) = overdraw_buffers(128);
        buffers.enqueue(at_millis(0), build_request(100, (256 << 10) + 1));
        let small = buffers.enqueue(at_millis(0), build_request(101, 256 << 10));
        assert_eq!([buffers.grant_next(), buffers.grant_next()], [Some(small), None]);
    }

    #[test]
    fn small_upload_leaves_the_last_block_to_other_keys() {
        let (mut buffers, _) = overdraw_buffers(49);
        let small = buffers.enqueue(at_millis(0), build_request(100, 100_000));
        assert_eq!(buffers.grant_next(), None);
        buffers.release(build_request(0, MIB));
        assert_eq!(buffers.grant_next(), Some(small));
    }

    #[test]
    fn flood_of_small_uploads_does_not_starve_a_large_one() {
        let (mut buffers, large) = overdraw_buffers(128);
        for client in 100..1000 {
            buffers.enqueue(at_millis(0), build_request(client, SMALL_REQUEST_MAX));
        }
        assert_eq!(std::iter::from_fn(|| buffers.grant_next()).count(), 16);
        let next = (0..VIDEOS).find_map(|client| {
            buffers.release(build_request(client, MIB));
            buffers.grant_next()
        });
        assert_eq!(next, Some(large));
    }
}
