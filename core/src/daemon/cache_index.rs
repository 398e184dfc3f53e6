//! The slots of blocks in the file of the block cache. The file is a ring: new blocks overwrite the oldest.

use std::collections::{BTreeMap, VecDeque};

use crate::id::Hash;

/// Slots are multiples of this, which bounds the index to a hundredth of the file.
const UNIT: u64 = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub offset: u64,
    pub len: u32,
}

#[derive(Debug, Default)]
pub struct CacheIndex {
    places: BTreeMap<Hash, Place>,
    /// Oldest first.
    order: VecDeque<(Hash, u64)>,
    next: u64,
    /// The length that the file has reached.
    end: u64,
}

impl CacheIndex {
    pub fn find_place(&self, block: Hash) -> Option<Place> {
        self.places.get(&block).copied()
    }

    /// Allocates a slot in a file of at most `size` bytes that may grow by `room`. `None` if the block does not fit.
    pub fn take_place(&mut self, block: Hash, len: u32, size: u64, room: u64) -> Option<Place> {
        let (needed, size) =
            (u64::from(len).next_multiple_of(UNIT), size.min(self.end.saturating_add(room)));
        if needed > size {
            return None;
        }
        if self.next + needed > size {
            self.evict_until(u64::MAX);
            self.next = 0;
        }
        self.evict_until(self.next + needed);
        let place = Place { offset: self.next, len };
        self.next += needed;
        debug_assert!(self.next <= size, "the slot ends beyond the file's limit");
        self.end = self.end.max(self.next);
        self.places.insert(block, place);
        self.order.push_back((block, place.offset));
        Some(place)
    }

    /// Forgets the blocks that begin between the next slot and `end`.
    fn evict_until(&mut self, end: u64) {
        while let Some(&(block, offset)) =
            self.order.front().filter(|(_, offset)| (self.next..end).contains(offset))
        {
            self.order.pop_front();
            // The block may have got a newer slot meanwhile.
            if self.find_place(block).is_some_and(|place| place.offset == offset) {
                self.places.remove(&block);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_stay_within_the_limits_and_never_overlap() {
        for (size, room) in [(10 * UNIT, u64::MAX), (100 * UNIT, 10 * UNIT)] {
            let mut index = CacheIndex::default();
            for number in 0..200_u32 {
                let (block, len) =
                    (Hash::of(&(number % 7).to_be_bytes()), 1 + number * 7919 % 60_000);
                let place = index.take_place(block, len, size, room.saturating_sub(index.end));
                assert!(place.is_some() && index.find_place(block) == place);
                let mut spans: Vec<_> = index
                    .places
                    .values()
                    .map(|at| (at.offset, at.offset + u64::from(at.len)))
                    .collect();
                spans.sort_unstable();
                assert!(spans.windows(2).all(|pair| pair[0].1 <= pair[1].0), "{spans:?}");
                assert!(index.end <= 10 * UNIT && index.order.len() <= 10);
            }
            assert_eq!(index.take_place(Hash::of(b"long"), 11 << 14, size, 0), None);
        }
    }
}
