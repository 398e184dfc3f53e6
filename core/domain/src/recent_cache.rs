//! A small per-thread cache for the results of a pure function whose arguments repeat.

use std::collections::VecDeque;

/// More than the number of clients that are busy at the same time in a usual store.
const CACHE_CAPACITY: usize = 16;

/// Arguments and results.
#[derive(Debug, Default)]
pub struct RecentCache<K, V>(VecDeque<(K, V)>);

impl<K, V: Clone> RecentCache<K, V> {
    pub const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub fn get(&self, is_same: impl Fn(&K) -> bool) -> Option<V> {
        self.0.iter().find(|(key, _)| is_same(key)).map(|(_, value)| value.clone())
    }

    /// Replaces the oldest result if there are too many.
    pub fn add(&mut self, key: K, value: V) {
        self.0.truncate(CACHE_CAPACITY - 1);
        self.0.push_front((key, value));
    }
}

impl<K: AsRef<[u8]>, V> RecentCache<K, V> {
    /// Forgets the oldest results until their arguments have at most this size.
    pub(crate) fn limit_bytes(&mut self, max: usize) {
        let mut bytes = 0;
        self.0.retain(|(key, _)| {
            bytes += key.as_ref().len();
            bytes <= max
        });
    }
}
