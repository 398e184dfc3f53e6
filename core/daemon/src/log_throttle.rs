//! Limits log lines about refused requests to one per kind and minute, so that a client that keeps
//! retrying does not fill the disk.

use std::{collections::BTreeMap, time::Duration};

use log::{Record, kv::Key};
use mews_base::time::Timestamp;
use mews_domain::request_log::REFUSED_LOG;

/// The field with the kind of a line.
const KIND_FIELD: &str = "kind";

/// After a line is logged, others of its kind are suppressed for this time.
const THROTTLE_INTERVAL: Duration = Duration::from_mins(1);

/// The maximum number of separate kinds, of about 100 bytes each. Further ones count as one kind.
const KINDS_MAX: usize = 256;

/// Recently logged kinds.
#[derive(Debug, Default)]
pub struct LogThrottle(BTreeMap<String, ThrottleEntry>);

#[derive(Debug)]
struct ThrottleEntry {
    logged_at: Timestamp,
    /// Lines suppressed since then.
    suppressed: u64,
}

impl LogThrottle {
    /// Decides whether to log a line. If so, returns the number of similar lines suppressed before
    /// it.
    pub fn admit(&mut self, kind: &str, now: Timestamp) -> Option<u64> {
        let expired = |kind: &ThrottleEntry| {
            now >= kind.logged_at.after(THROTTLE_INTERVAL) || now < kind.logged_at
        };
        if self.0.len() >= KINDS_MAX && !self.0.contains_key(kind) {
            self.0.retain(|_, kind| !expired(kind));
        }
        let kind = if self.0.len() < KINDS_MAX || self.0.contains_key(kind) { kind } else { "" };
        match self.0.get_mut(kind) {
            Some(known) if !expired(known) => {
                known.suppressed += 1;
                None
            }
            Some(known) => {
                known.logged_at = now;
                Some(std::mem::take(&mut known.suppressed))
            }
            None => {
                self.0.insert(kind.to_owned(), ThrottleEntry { logged_at: now, suppressed: 0 });
                Some(0)
            }
        }
    }
}

/// The kind of a line that is limited; `None` for all others.
pub fn find_kind(record: &Record<'_>) -> Option<String> {
    let kind =
        record.key_values().get(Key::from(KIND_FIELD)).filter(|_| record.target() == REFUSED_LOG);
    kind.map(|kind| kind.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_lines_are_logged_once_a_minute_with_a_count() {
        let mut repeats = LogThrottle::default();
        let at = |seconds: u64| Timestamp(1000 * seconds);
        assert_eq!(repeats.admit("a", at(0)), Some(0));
        assert_eq!(repeats.admit("b", at(1)), Some(0));
        assert_eq!([repeats.admit("a", at(2)), repeats.admit("a", at(59))], [None, None]);
        assert_eq!([repeats.admit("a", at(60)), repeats.admit("a", at(120))], [Some(2), Some(0)]);
    }

    #[test]
    fn log_throttle_memory_is_bounded() {
        let mut repeats = LogThrottle::default();
        for kind in 0..2 * KINDS_MAX {
            repeats.admit(&kind.to_string(), Timestamp(0));
        }
        assert_eq!(repeats.0.len(), KINDS_MAX + 1, "the last is for all others");
        assert_eq!(repeats.admit("new", Timestamp(1)), None);
        assert_eq!(repeats.admit("new", Timestamp(60_000)), Some(0));
        assert_eq!(repeats.0.len(), 1);
    }
}
