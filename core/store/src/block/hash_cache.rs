//! Remembers the hashes of the pieces of recently read blocks. A block's hash determines them, so
//! they are never stale.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use mews_base::id::Hash;

use super::pieces::PieceHashes;

/// The memory of an entry besides its hashes.
const ENTRY_BYTES: usize = 128;

/// Keeps at least the last 900 blocks of 1 MiB: one for each download of a small board.
pub const HASH_CACHE_BYTES_MIN: usize = 4 << 20;

pub struct HashCache(Mutex<Generations>);

/// Each use moves an entry to `recent`. Once `recent` has half of the memory, it replaces `older`.
#[derive(Default)]
struct Generations {
    recent: BTreeMap<Hash, PieceHashes>,
    older: BTreeMap<Hash, PieceHashes>,
    recent_bytes: usize,
    capacity: usize,
}

impl HashCache {
    /// A cache of at most `capacity` bytes.
    pub fn new(capacity: usize) -> Self {
        Self(Mutex::new(Generations { capacity, ..Generations::default() }))
    }

    pub fn find_hashes(&self, block: Hash) -> Option<PieceHashes> {
        let mut generations = self.lock();
        if let Some(hashes) = generations.older.remove(&block) {
            generations.insert(block, hashes);
        }
        generations.recent.get(&block).cloned()
    }

    pub fn remember_hashes(&self, block: Hash, hashes: PieceHashes) {
        let mut generations = self.lock();
        generations.older.remove(&block);
        generations.insert(block, hashes);
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generations {
    fn insert(&mut self, block: Hash, hashes: PieceHashes) {
        let bytes = ENTRY_BYTES + hashes.count_bytes();
        if !self.recent.contains_key(&block) {
            if self.recent_bytes + bytes > self.capacity / 2 {
                self.older = std::mem::take(&mut self.recent);
                self.recent_bytes = 0;
            }
            self.recent_bytes += bytes;
        }
        self.recent.insert(block, hashes);
    }
}
