//! Pinned blocks. They are in use, so their files are not unlinked.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use mews_base::id::Hash;

/// The number of pins on each block. Bounded by the requests in flight, times the blocks that each may use at once.
#[derive(Default)]
pub(super) struct PinCounts(Mutex<BTreeMap<Hash, usize>>);

impl PinCounts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Hash, usize>> {
        // Each change is a single step on the map: a panic elsewhere leaves it whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn pin(self: &Arc<Self>, hash: Hash) -> BlockPin {
        *self.lock().entry(hash).or_default() += 1;
        BlockPin { pins: self.clone(), hash }
    }

    /// Runs `f` if the block has at most `own_pins` pins. Nothing can be pinned before `f` is done, so `f` must be short: a
    /// system call or two.
    pub(super) fn unless_pinned<R>(
        &self,
        hash: Hash,
        own_pins: usize,
        f: impl FnOnce() -> R,
    ) -> Option<R> {
        let pins = self.lock();
        (pins.get(&hash).copied().unwrap_or(0) <= own_pins).then(f)
    }
}

/// Keeps all files of its block from being unlinked or set aside, for as long as it lives. From
/// [`BlockStore::pin`](super::files::BlockStore::pin).
#[must_use = "a pin that is dropped at once protects nothing"]
pub struct BlockPin {
    pins: Arc<PinCounts>,
    hash: Hash,
}

impl Drop for BlockPin {
    fn drop(&mut self) {
        let mut pins = self.pins.lock();
        match pins.get_mut(&self.hash) {
            Some(1) | None => drop(pins.remove(&self.hash)),
            Some(count) => *count -= 1,
        }
    }
}
