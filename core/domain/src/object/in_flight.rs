//! The number of blocks that one upload or download has in flight. It grows with the distance of
//! the nodes that store or load them, and with the speed of the stream.

use std::time::Duration;

use mews_base::time::Instant;
use mews_cluster::{flow::Window, task::Cx};
use mews_wire::{Priority, limits::WINDOW_BYTES};

/// The longest round trip that needs more blocks: halfway around the earth. A longer one is due to
/// full queues in the network, and more blocks would only lengthen these.
const RTT_MAX: Duration = Duration::from_millis(300);

/// The maximum number of blocks in flight of one stream. It matters for small blocks only.
pub const BLOCKS_IN_FLIGHT_MAX: usize = 32;

/// A block in flight.
#[derive(Clone, Copy, Debug)]
pub struct BlockTiming {
    began: Instant,
    /// The round-trip time to the nodes that store or load the block.
    rtt: Duration,
}

impl BlockTiming {
    pub fn begin(cx: &Cx, rtt: Duration) -> Self {
        Self { began: cx.now().mono, rtt }
    }

    /// Adapts the `window` of a stream that has just taken this block from it. `min_window` blocks
    /// keep a near disk busy.
    pub fn adapt_window<F: Future>(&self, cx: &Cx, window: &mut Window<F>, min_window: usize) {
        let took = cx.now().mono.since(self.began);
        // The connection to a node has no room for more blocks, of all streams together.
        let max_window = WINDOW_BYTES[Priority::Bulk as usize] / cx.view().config.block_size.max(1);
        let max_window = usize::try_from(max_window)
            .unwrap_or(BLOCKS_IN_FLIGHT_MAX)
            .min(BLOCKS_IN_FLIGHT_MAX)
            .max(min_window);
        let wanted = target_window_size(min_window, window.max(), took, self.rtt).min(max_window);
        // Shrinks slowly, because the next block may be on a farther node.
        window.resize(wanted.max(window.max() - 1));
    }
}

/// `min_window`, and twice the blocks that the stream moves during a round trip: with only as many
/// as it moves now, it could not become faster. A block is delayed by two round trips at most, even
/// behind a slow line, disk or client.
fn target_window_size(min_window: usize, in_flight: usize, took: Duration, rtt: Duration) -> usize {
    // Little's law: `in_flight` blocks, each in flight for `took`, are `open / took` blocks per
    // second.
    let moved = 2 * in_flight as u128 * rtt.min(RTT_MAX).as_nanos() / took.as_nanos().max(1);
    min_window.saturating_add(usize::try_from(moved).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of blocks in flight in the end, if each takes `rtt`, and the stream moves one in
    /// `block`. Both in milliseconds.
    fn converged_window_size(rtt: u64, block: u64) -> usize {
        let mut open = 2;
        for _ in 0..100 {
            let took = (open as u64 * block).max(rtt + block);
            open = target_window_size(
                2,
                open,
                Duration::from_millis(took),
                Duration::from_millis(rtt),
            )
            .min(BLOCKS_IN_FLIGHT_MAX);
        }
        open
    }

    #[test]
    fn block_window_grows_with_latency_and_throughput() {
        assert_eq!(converged_window_size(0, 10), 2, "the own disk");
        assert_eq!(converged_window_size(1, 10), 2, "the same site");
        assert_eq!(
            converged_window_size(100, 10),
            22,
            "100 MB/s over 100 ms: ten, and as many to become faster"
        );
        assert_eq!(converged_window_size(100, 1000), 2, "a slow line or client");
        assert_eq!(converged_window_size(5000, 1000), 2, "a slow line with full queues");
    }
}
