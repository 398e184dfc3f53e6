//! Limits the requests to other nodes that unknown clients can cause. An unknown access key may be so new that this
//! node has not heard of it yet, so a majority of the nodes is asked. Made-up keys cost the same, hence the limit.
//!
//! New keys still work at once: `CreateKey` and `ImportKey` answer when every reachable node has the row. Only a node
//! that was unreachable has to ask. It may refuse the key for `ABSENT` if it was asked for the same id just before.
//! That only happens to imported keys, because nobody knows the id of a created key in advance.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{id::Hash, time::Instant};

/// How long a key counts as absent after a majority of the nodes did not have it.
const ABSENT: Duration = Duration::from_secs(5);

/// The maximum number of lookups per second. Each is a message of some hundred bytes to half of the nodes.
const RATE: u32 = 50;

/// Whether to ask the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    Ask,
    /// A recent lookup has found no such key.
    Absent,
    /// The rate limit is reached.
    Later,
}

#[derive(Clone, Debug, Default)]
pub struct Lookups {
    /// The time until which a key counts as absent, by the hash of its id. At most [`RATE`] for each second of
    /// [`ABSENT`].
    absent: BTreeMap<Hash, Instant>,
    /// The start of the present second, and the number of lookups in it.
    second: (Instant, u32),
}

impl Lookups {
    /// Decides about a lookup for an unknown access key, or for a request without a key.
    pub fn begin(&mut self, now: Instant, key: Option<&[u8]>) -> Lookup {
        self.absent.retain(|_, until| *until > now);
        if key.is_some_and(|id| self.absent.contains_key(&Hash::of(id))) {
            return Lookup::Absent;
        }
        let (began, count) = &mut self.second;
        if now.since(*began) >= Duration::from_secs(1) {
            (*began, *count) = (now, 0);
        }
        if *count >= RATE {
            return Lookup::Later;
        }
        *count += 1;
        Lookup::Ask
    }

    /// Records that a majority of the nodes does not know a key with this id.
    pub fn absent(&mut self, now: Instant, key: &[u8]) {
        self.absent.insert(Hash::of(key), now.after(ABSENT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Instant {
        Instant(millis * 1_000_000)
    }

    #[test]
    fn a_key_that_nobody_knows_is_asked_for_once_in_a_while() {
        let mut lookups = Lookups::default();
        assert_eq!(lookups.begin(at(0), Some(b"a")), Lookup::Ask);
        assert_eq!(lookups.begin(at(1), Some(b"a")), Lookup::Ask, "nobody has answered yet");
        lookups.absent(at(2), b"a");
        assert_eq!(lookups.begin(at(5001), Some(b"a")), Lookup::Absent);
        assert_eq!(lookups.begin(at(5001), Some(b"b")), Lookup::Ask);
        assert_eq!(lookups.begin(at(5002), Some(b"a")), Lookup::Ask);
        assert!(lookups.absent.is_empty());
    }

    #[test]
    fn there_are_so_many_lookups_in_a_second() {
        let mut lookups = Lookups::default();
        let mut begun = |millis, key| {
            (0..1000).filter(|_| lookups.begin(at(millis), key) == Lookup::Ask).count()
        };
        assert_eq!(begun(0, None), RATE as usize);
        assert_eq!(begun(999, Some(b"a")), 0);
        assert_eq!(begun(1000, Some(b"a")), RATE as usize);
    }
}
