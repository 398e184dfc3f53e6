//! Backpressure for requests to a peer. Callers wait: otherwise, many requests at once would fail
//! if the peer is far away.

use mews_core::{
    effect::PeerError,
    wire::{
        Priority,
        limits::{MEDIUM_MESSAGE_MAX, STREAMS_MAX, WINDOW_BYTES},
    },
};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::runtime::race;

/// The slots of a request without a payload. With fewer, a block of 1 MiB and its head would take
/// the room of two.
const SLOTS_PER_STREAM: usize = 8;

/// Short blocks of clients that need not wait for long ones.
const SHORT_BLOCK_SLOTS: usize = 4;

/// The requests of each class that are queued or not yet answered. Together, they stay within the
/// bounds beyond which a [`Connection`](mews_core::wire::Connection) refuses requests.
pub struct RequestLimiter {
    free: [Semaphore; 4],
    slots: [usize; 4],
    short_blocks: Semaphore,
}

impl RequestLimiter {
    /// `uploads` is the memory for the blocks of clients.
    pub fn new(uploads: usize) -> Self {
        let slots = Priority::ALL.map(|priority| count_slots(priority, uploads));
        Self {
            free: slots.map(Semaphore::new),
            slots,
            short_blocks: Semaphore::new(SHORT_BLOCK_SLOTS),
        }
    }

    /// Waits for the slots of a request of `len` bytes, in order of arrival. Dropping the permit
    /// frees them.
    pub async fn acquire(
        &self,
        priority: Priority,
        len: usize,
    ) -> Result<SemaphorePermit<'_>, PeerError> {
        let wanted = len
            .div_ceil(bytes_per_slot(priority))
            .clamp(SLOTS_PER_STREAM, self.slots[priority as usize]);
        let wanted = u32::try_from(wanted).expect("at most some thousand places");
        let in_order = self.free[priority as usize].acquire_many(wanted);
        let permit = if priority == Priority::Bulk && len <= MEDIUM_MESSAGE_MAX {
            race(in_order, self.short_blocks.acquire()).await
        } else {
            in_order.await
        };
        permit.map_err(|_| PeerError::Unreachable)
    }

    /// Ends all waiting, because the connection has ended.
    pub fn close(&self) {
        self.free.iter().chain([&self.short_blocks]).for_each(Semaphore::close);
    }
}

/// A stream's share of the window has [`SLOTS_PER_STREAM`] slots.
fn bytes_per_slot(priority: Priority) -> usize {
    WINDOW_BYTES[priority as usize] as usize
        / usize::from(STREAMS_MAX[priority as usize])
        / SLOTS_PER_STREAM
}

/// A window in flight, and a quarter of one behind it, which keeps the network busy. More would
/// hold memory for a replica that lags behind. Its slots must run out before an upload runs out of
/// memory, because the upload gives up only the copies that still wait for slots.
fn count_slots(priority: Priority, uploads: usize) -> usize {
    let window = SLOTS_PER_STREAM * usize::from(STREAMS_MAX[priority as usize]);
    let most = window + window / 4;
    match priority {
        Priority::Bulk => most.min((uploads / 4).max(8 << 20) / bytes_per_slot(priority)),
        Priority::Control | Priority::Request | Priority::Background => most,
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::Future,
        pin::pin,
        task::{Context, Poll, Waker},
    };

    use mews_core::{
        daemon::buffers::{Buffers, Capacity, ClientId, Direction, MemoryRequest, Urgency},
        id::Tenant,
        time::Instant,
    };

    use super::*;

    const MIB: usize = 1 << 20;

    fn poll_once<F: Future>(future: F) -> Option<F::Output> {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    #[test]
    fn blocks_wait_once_the_send_window_is_full() {
        let room = RequestLimiter::new(256 * MIB);
        let block = MIB + 500;
        let mut inside = Vec::new();
        while let Some(entered) = poll_once(room.acquire(Priority::Bulk, block)) {
            inside.push(entered.expect("it is open"));
        }
        let window = WINDOW_BYTES[Priority::Bulk as usize] as usize;
        let bytes = inside.len() * block;
        assert!(bytes > window && bytes <= window + window / 4, "{bytes}");
        assert!(
            poll_once(room.acquire(Priority::Request, 100)).is_some(),
            "other classes have their own"
        );
        inside.pop();
        assert!(poll_once(room.acquire(Priority::Bulk, block)).is_some());
    }

    #[test]
    fn a_short_block_does_not_wait_for_the_long_ones() {
        let room = RequestLimiter::new(256 * MIB);
        let _all = poll_once(room.acquire(Priority::Bulk, usize::MAX));
        let short: Vec<_> =
            std::iter::from_fn(|| poll_once(room.acquire(Priority::Bulk, 100_000))).collect();
        assert_eq!(short.len(), SHORT_BLOCK_SLOTS);
    }

    #[test]
    fn slow_replica_runs_out_of_slots_before_upload_memory_runs_out() {
        for memory in [16, 32, 64, 256] {
            let room = RequestLimiter::new(memory * MIB);
            let enter = || poll_once(room.acquire(Priority::Bulk, MIB + 500));
            let queued: Vec<_> = std::iter::from_fn(enter).collect();
            let mut buffers = Buffers::new(Direction::Upload, Capacity::from(memory * MIB));
            let wanted = MemoryRequest {
                client: ClientId(1),
                tenant: Tenant::default(),
                urgency: Urgency::Normal,
                bytes: MIB,
            };
            let held = std::iter::from_fn(|| {
                buffers.enqueue(Instant::default(), wanted);
                buffers.grant_next()
            });
            assert!(held.count() >= queued.len() + 4, "{memory} MiB");
        }
    }

    #[test]
    fn closing_the_limiter_fails_waiting_requests() {
        let room = RequestLimiter::new(256 * MIB);
        let all = poll_once(room.acquire(Priority::Bulk, usize::MAX));
        let mut next = Box::pin(room.acquire(Priority::Bulk, MIB));
        assert!(all.is_some() && poll_once(next.as_mut()).is_none());
        room.close();
        assert_eq!(
            poll_once(next).map(|entered| entered.err()),
            Some(Some(PeerError::Unreachable))
        );
    }
}
