//! Pinned blocks. They are in use, so their files are not unlinked.

use std::{
    collections::BTreeMap,
    mem::DropGuard,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use mews_base::id::Hash;

/// Never locked during IO, so a disk that hangs holds up only the block whose file it is changing.
#[derive(Default)]
pub(super) struct PinCounts(Mutex<Pins>);

#[derive(Default)]
struct Pins {
    /// Bounded by the requests in flight, times the blocks that each may use at once.
    counts: BTreeMap<Hash, usize>,
    /// The blocks in [`PinCounts::unless_pinned`], which holds their lock.
    changing: BTreeMap<Hash, Arc<Mutex<()>>>,
}

impl PinCounts {
    fn lock(&self) -> MutexGuard<'_, Pins> {
        // Each change is a single step on a map: a panic elsewhere leaves it whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn try_pin(self: &Arc<Self>, hash: Hash) -> Option<BlockPin> {
        let mut pins = self.lock();
        if pins.changing.contains_key(&hash) {
            return None;
        }
        *pins.counts.entry(hash).or_default() += 1;
        Some(BlockPin { pins: self.clone(), hash })
    }

    pub(super) fn pin(self: &Arc<Self>, hash: Hash) -> BlockPin {
        loop {
            if let Some(pin) = self.try_pin(hash) {
                return pin;
            }
            let change = self.lock().changing.get(&hash).cloned();
            if let Some(change) = change {
                drop(change.lock());
            }
        }
    }

    /// Runs `f` if the block has at most `own_pins` pins, and no other such call. It cannot be
    /// pinned before `f` is done.
    pub(super) fn unless_pinned<R>(
        &self,
        hash: Hash,
        own_pins: usize,
        f: impl FnOnce() -> R,
    ) -> Option<R> {
        let change = Arc::new(Mutex::new(()));
        let _held = change.lock();
        let mut pins = self.lock();
        if pins.counts.get(&hash).is_some_and(|count| *count > own_pins)
            || pins.changing.contains_key(&hash)
        {
            return None;
        }
        pins.changing.insert(hash, Arc::clone(&change));
        drop(pins);
        let _end = DropGuard::new(hash, |hash| {
            let change = self.lock().changing.remove(&hash);
            debug_assert!(change.is_some(), "a block has one change at a time");
        });
        Some(f())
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
        debug_assert!(pins.counts.contains_key(&self.hash), "each pin is counted");
        match pins.counts.get_mut(&self.hash) {
            Some(1) | None => drop(pins.counts.remove(&self.hash)),
            Some(count) => *count -= 1,
        }
    }
}
