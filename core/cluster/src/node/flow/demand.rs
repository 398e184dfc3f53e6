//! Decides when the ranges of a distant block justify loading all of it into the block cache.

use std::collections::{BTreeMap, VecDeque};

use mews_base::id::Hash;

use crate::view::Config;

/// A block is worth caching once requests have asked for one part in this many.
const CACHED_FROM_DIVISOR: u32 = 8;

/// Bounds the counts to about half a MiB.
const COUNTED_BLOCKS_MAX: u64 = 4096;

/// The bytes of each block that requests have asked for.
#[derive(Default)]
pub struct BlockDemand {
    requested: BTreeMap<Hash, u32>,
    /// Oldest first.
    order: VecDeque<Hash>,
}

impl BlockDemand {
    /// Counts a request for `bytes` of a block, and returns whether the block is worth caching.
    pub fn count_request(&mut self, config: &Config, block: Hash, len: u32, bytes: u32) -> bool {
        // With more counts than the cache has blocks, scattered reads of a large file would come to
        // load each block whole.
        let cached_blocks = config.block_cache_size / u64::from(config.block_size.max(1));
        if !self.requested.contains_key(&block) {
            if self.order.len() as u64 >= cached_blocks.min(COUNTED_BLOCKS_MAX)
                && let Some(oldest) = self.order.pop_front()
            {
                self.requested.remove(&oldest);
            }
            self.order.push_back(block);
        }
        let requested = self.requested.entry(block).or_default();
        *requested = requested.saturating_add(bytes);
        *requested >= len / CACHED_FROM_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of 4 KiB ranges that go round `blocks` blocks until one is cached, with room for
    /// four.
    fn count_ranges_until_cached(blocks: u8) -> Option<usize> {
        let config = Config { block_cache_size: 4 << 20, ..Config::default() };
        let mut demand = BlockDemand::default();
        let mut numbers = (0..blocks).cycle().take(1000);
        let is_cached = |number| demand.count_request(&config, Hash([number; 32]), 1 << 20, 4096);
        numbers.position(is_cached).map(|at| at + 1)
    }

    #[test]
    fn block_is_cached_once_an_eighth_was_requested() {
        assert_eq!(count_ranges_until_cached(1), Some(32));
        assert_eq!(count_ranges_until_cached(4), Some(125));
    }

    #[test]
    fn scattered_ranges_of_more_blocks_than_the_cache_holds_load_none_whole() {
        assert_eq!(count_ranges_until_cached(5), None);
    }
}
