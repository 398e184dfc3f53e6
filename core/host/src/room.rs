//! Backpressure for requests to a peer. Callers wait: otherwise, many requests at once would fail if the peer is far
//! away.

use mews_core::{
    effect::PeerError,
    wire::{
        Priority,
        limits::{SHORT, STREAMS, WINDOWS},
    },
};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::runtime::either;

/// The slots of a request without a payload. With fewer, a block of 1 MiB and its head would take the room of two.
const PLACES: usize = 8;

/// Short blocks of clients that need not wait for long ones.
const SHORT_BLOCKS: usize = 4;

/// The requests of each class that are queued or not yet answered. Together, they stay within the bounds beyond which a
/// [`Connection`](mews_core::wire::Connection) refuses requests.
pub struct Room {
    free: [Semaphore; 4],
    places: [usize; 4],
    short_blocks: Semaphore,
}

impl Room {
    /// `uploads` is the memory for the blocks of clients.
    pub fn new(uploads: usize) -> Self {
        let places = Priority::ALL.map(|priority| places(priority, uploads));
        Self {
            free: places.map(Semaphore::new),
            places,
            short_blocks: Semaphore::new(SHORT_BLOCKS),
        }
    }

    /// Waits for the slots of a request of `len` bytes, in order of arrival. Dropping the permit frees them.
    pub async fn enter(
        &self,
        priority: Priority,
        len: usize,
    ) -> Result<SemaphorePermit<'_>, PeerError> {
        let wanted = len.div_ceil(place(priority)).clamp(PLACES, self.places[priority as usize]);
        let wanted = u32::try_from(wanted).expect("at most some thousand places");
        let in_order = self.free[priority as usize].acquire_many(wanted);
        let permit = if priority == Priority::Bulk && len <= SHORT {
            either(in_order, self.short_blocks.acquire()).await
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

/// A stream's share of the window has [`PLACES`] slots.
fn place(priority: Priority) -> usize {
    WINDOWS[priority as usize] as usize / usize::from(STREAMS[priority as usize]) / PLACES
}

/// A window in flight, and a quarter of one behind it, which keeps the network busy. More would hold memory for a
/// replica that lags behind. Its slots must run out before an upload runs out of memory, because the upload gives up
/// only the copies that still wait for slots.
fn places(priority: Priority, uploads: usize) -> usize {
    let window = PLACES * usize::from(STREAMS[priority as usize]);
    let most = window + window / 4;
    match priority {
        Priority::Bulk => most.min((uploads / 4).max(8 << 20) / place(priority)),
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
        daemon::buffers::{Buffers, ClientId, Direction, MemoryRequest},
        time::Instant,
    };

    use super::*;

    const MIB: usize = 1 << 20;

    fn now<F: Future>(future: F) -> Option<F::Output> {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    #[test]
    fn blocks_wait_once_more_than_a_window_is_under_way() {
        let (room, block) = (Room::new(256 * MIB), MIB + 500);
        let mut inside = Vec::new();
        while let Some(entered) = now(room.enter(Priority::Bulk, block)) {
            inside.push(entered.expect("it is open"));
        }
        let (window, bytes) = (WINDOWS[Priority::Bulk as usize] as usize, inside.len() * block);
        assert!(bytes > window && bytes <= window + window / 4, "{bytes}");
        assert!(now(room.enter(Priority::Request, 100)).is_some(), "other classes have their own");
        inside.pop();
        assert!(now(room.enter(Priority::Bulk, block)).is_some());
    }

    #[test]
    fn a_short_block_does_not_wait_for_the_long_ones() {
        let room = Room::new(256 * MIB);
        let _all = now(room.enter(Priority::Bulk, usize::MAX));
        let short: Vec<_> =
            std::iter::from_fn(|| now(room.enter(Priority::Bulk, 100_000))).collect();
        assert_eq!(short.len(), SHORT_BLOCKS);
    }

    #[test]
    fn a_replica_that_lags_behind_has_no_room_before_an_upload_has_no_memory() {
        for memory in [16, 32, 64, 256] {
            let room = Room::new(memory * MIB);
            let enter = || now(room.enter(Priority::Bulk, MIB + 500));
            let queued: Vec<_> = std::iter::from_fn(enter).collect();
            let mut buffers = Buffers::new(Direction::Up, memory * MIB);
            let wanted = MemoryRequest { client: ClientId(1), bytes: MIB, public: false };
            let held = std::iter::from_fn(|| {
                buffers.ask(Instant::default(), wanted);
                buffers.serve()
            });
            assert!(held.count() >= queued.len() + 4, "{memory} MiB");
        }
    }

    #[test]
    fn the_end_of_the_connection_ends_the_wait() {
        let room = Room::new(256 * MIB);
        let all = now(room.enter(Priority::Bulk, usize::MAX));
        let mut next = Box::pin(room.enter(Priority::Bulk, MIB));
        assert!(all.is_some() && now(next.as_mut()).is_none());
        room.close();
        assert_eq!(now(next).map(|entered| entered.err()), Some(Some(PeerError::Unreachable)));
    }
}
