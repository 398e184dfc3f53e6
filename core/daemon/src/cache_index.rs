//! The slots of blocks in the file of the block cache. The file is a ring: new blocks overwrite the
//! oldest.

use std::collections::{BTreeMap, VecDeque};

use mews_base::id::Hash;

/// Slots are multiples of this, which bounds the index to a hundredth of the file.
const SLOT_ALIGNMENT: u64 = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheSlot {
    pub offset: u64,
    pub len: u32,
}

#[derive(Debug, Default)]
pub struct CacheIndex {
    slots: BTreeMap<Hash, CacheSlot>,
    /// Oldest first.
    order: VecDeque<(Hash, u64)>,
    next_offset: u64,
    /// The length that the file has reached.
    file_len: u64,
}

impl CacheIndex {
    pub fn find_slot(&self, block: Hash) -> Option<CacheSlot> {
        self.slots.get(&block).copied()
    }

    /// Allocates a slot in a file of at most `size` bytes that may grow by `room`. `None` if the
    /// block does not fit.
    pub fn allocate_slot(
        &mut self,
        block: Hash,
        len: u32,
        size: u64,
        room: u64,
    ) -> Option<CacheSlot> {
        let needed = u64::from(len).next_multiple_of(SLOT_ALIGNMENT);
        let size = size.min(self.file_len.saturating_add(room));
        if needed > size {
            return None;
        }
        if self.next_offset + needed > size {
            self.evict_until(u64::MAX);
            self.next_offset = 0;
        }
        self.evict_until(self.next_offset + needed);
        let slot = CacheSlot { offset: self.next_offset, len };
        self.next_offset += needed;
        debug_assert!(self.next_offset <= size, "the slot ends beyond the file's limit");
        self.file_len = self.file_len.max(self.next_offset);
        self.slots.insert(block, slot);
        self.order.push_back((block, slot.offset));
        Some(slot)
    }

    /// Forgets the blocks that begin between the next slot and `end`.
    fn evict_until(&mut self, end: u64) {
        while let Some(&(block, offset)) =
            self.order.front().filter(|(_, offset)| (self.next_offset..end).contains(offset))
        {
            self.order.pop_front();
            // The block may have got a newer slot meanwhile.
            if self.find_slot(block).is_some_and(|slot| slot.offset == offset) {
                self.slots.remove(&block);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_slots_stay_within_the_file_and_never_overlap() {
        for (size, room) in
            [(10 * SLOT_ALIGNMENT, u64::MAX), (100 * SLOT_ALIGNMENT, 10 * SLOT_ALIGNMENT)]
        {
            let mut index = CacheIndex::default();
            for number in 0..200_u32 {
                let block = Hash::of(&(number % 7).to_be_bytes());
                let len = 1 + number * 7919 % 60_000;
                let slot =
                    index.allocate_slot(block, len, size, room.saturating_sub(index.file_len));
                assert!(slot.is_some() && index.find_slot(block) == slot);
                let mut spans: Vec<_> = index
                    .slots
                    .values()
                    .map(|at| (at.offset, at.offset + u64::from(at.len)))
                    .collect();
                spans.sort_unstable();
                assert!(spans.array_windows().all(|[one, next]| one.1 <= next.0), "{spans:?}");
                assert!(index.file_len <= 10 * SLOT_ALIGNMENT && index.order.len() <= 10);
            }
            assert_eq!(index.allocate_slot(Hash::of(b"long"), 11 << 14, size, 0), None);
        }
    }
}
