//! Counts the requests that each access key has signed.

use std::collections::BTreeMap;

use mews_base::{
    sort,
    time::{Instant, Now},
};

use super::{TRAFFIC_BYTES_MAX, TraceEntry, measure_allocation};
use crate::task::TransferredBytes;

#[derive(Clone, Copy, Debug)]
pub struct KeyCounts {
    pub requests: u64,
    pub transferred: TransferredBytes,
    pub last_used: Now,
    /// The beginning of these counts.
    pub since: Instant,
}

#[derive(Clone, Debug)]
pub struct KeyTraffic {
    /// By access key ID.
    pub keys: BTreeMap<Box<str>, KeyCounts>,
    /// An absent key has signed no request after this instant. Not a date, because the clock may be
    /// wrong at the start.
    pub complete_since: Instant,
    bytes: usize,
}

/// The nodes of a B-tree may be less than half full.
fn measure_key(id: &str) -> usize {
    3 * size_of::<(Box<str>, KeyCounts)>() + measure_allocation(id.len())
}

impl KeyTraffic {
    pub(super) fn new(now: Instant) -> Self {
        Self { keys: BTreeMap::new(), complete_since: now, bytes: 0 }
    }

    pub(super) fn count_request(&mut self, entry: &TraceEntry) {
        let TraceEntry { ended, transferred, .. } = *entry;
        let id = entry.facts.actor_id.as_str();
        if let Some(counts) = self.keys.get_mut(id) {
            counts.requests += 1;
            counts.transferred.received += transferred.received;
            counts.transferred.sent += transferred.sent;
            counts.last_used = ended;
            return;
        }
        if self.bytes + measure_key(id) > TRAFFIC_BYTES_MAX {
            self.forget_idle_keys();
        }
        let since = self.complete_since;
        self.keys
            .insert(id.into(), KeyCounts { requests: 1, transferred, last_used: ended, since });
        self.bytes += measure_key(id);
    }

    /// Forgets a quarter at once, so that few requests pay for the search.
    fn forget_idle_keys(&mut self) {
        let mut uses: Vec<_> = self.keys.values().map(|counts| counts.last_used.mono).collect();
        sort::by_key(&mut uses, |at| *at);
        let Some(&until) = uses.get(uses.len() / 4) else { return };
        self.keys.retain(|_, counts| counts.last_used.mono > until);
        self.complete_since = self.complete_since.max(until);
        self.bytes = self.keys.keys().map(|id| measure_key(id)).sum();
    }
}
