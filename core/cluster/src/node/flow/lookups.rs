//! Limits the requests to other nodes that unknown clients can cause. An unknown access key may be
//! so new that this node has not heard of it yet, so a majority of the nodes is asked. Made-up keys
//! cost the same, hence the limit.
//!
//! New keys still work at once: `CreateKey` and `ImportKey` answer when every reachable node has
//! the row. Only a node that was unreachable has to ask. It may refuse the key for `ABSENT_KEY_TTL`
//! if it was asked for the same id just before. That only happens to imported keys, because nobody
//! knows the id of a created key in advance.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{id::Hash, time::Instant};

/// How long a key counts as absent after a majority of the nodes did not have it.
const ABSENT_KEY_TTL: Duration = Duration::from_secs(5);

/// The maximum number of lookups per second. Each is a message of some hundred bytes to half of the
/// nodes.
const LOOKUPS_PER_SECOND: u32 = 50;

/// Whether to ask the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupDecision {
    Ask,
    /// A recent lookup has found no such key.
    Absent,
    /// The rate limit is reached.
    Later,
}

#[derive(Clone, Debug, Default)]
pub struct LookupLimiter {
    /// The time until which a key counts as absent, by the hash of its id. At most
    /// [`LOOKUPS_PER_SECOND`] for each second of [`ABSENT_KEY_TTL`].
    absent_until: BTreeMap<Hash, Instant>,
    /// The start of the present second, and the number of lookups in it.
    current_second: (Instant, u32),
}

impl LookupLimiter {
    /// Decides about a lookup for an unknown access key, or for a request without a key.
    pub fn admit_lookup(&mut self, now: Instant, key: Option<&[u8]>) -> LookupDecision {
        self.absent_until.retain(|_, until| *until > now);
        if key.is_some_and(|id| self.absent_until.contains_key(&Hash::of(id))) {
            return LookupDecision::Absent;
        }
        let (began, count) = &mut self.current_second;
        if now.since(*began) >= Duration::from_secs(1) {
            *began = now;
            *count = 0;
        }
        if *count >= LOOKUPS_PER_SECOND {
            return LookupDecision::Later;
        }
        *count += 1;
        LookupDecision::Ask
    }

    /// Records that a majority of the nodes does not know a key with this id.
    pub fn record_absent(&mut self, now: Instant, key: &[u8]) {
        self.absent_until.insert(Hash::of(key), now.after(ABSENT_KEY_TTL));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Instant {
        Instant(millis * 1_000_000)
    }

    #[test]
    fn absent_key_is_not_looked_up_again_for_five_seconds() {
        let mut lookups = LookupLimiter::default();
        assert_eq!(lookups.admit_lookup(at(0), Some(b"a")), LookupDecision::Ask);
        assert_eq!(
            lookups.admit_lookup(at(1), Some(b"a")),
            LookupDecision::Ask,
            "nobody has answered yet"
        );
        lookups.record_absent(at(2), b"a");
        assert_eq!(lookups.admit_lookup(at(5001), Some(b"a")), LookupDecision::Absent);
        assert_eq!(lookups.admit_lookup(at(5001), Some(b"b")), LookupDecision::Ask);
        assert_eq!(lookups.admit_lookup(at(5002), Some(b"a")), LookupDecision::Ask);
        assert!(lookups.absent_until.is_empty());
    }

    #[test]
    fn lookups_are_rate_limited_per_second() {
        let mut lookups = LookupLimiter::default();
        let mut begun = |millis, key| {
            (0..1000)
                .filter(|_| lookups.admit_lookup(at(millis), key) == LookupDecision::Ask)
                .count()
        };
        assert_eq!(begun(0, None), LOOKUPS_PER_SECOND as usize);
        assert_eq!(begun(999, Some(b"a")), 0);
        assert_eq!(begun(1000, Some(b"a")), LOOKUPS_PER_SECOND as usize);
    }
}
