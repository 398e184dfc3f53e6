//! The keys of recently changed rows, which tell anti-entropy where to look first.
//!
//! They are only hints, kept in memory. A missing key costs a full comparison, and a needless one,
//! such as that of an aborted transaction, costs a read.

use std::collections::{BTreeSet, VecDeque};

use mews_base::id::Position;

use crate::{Table, digest::fingerprint_position};

/// The keys of some 10,000 small PUTs.
const BYTES_MAX: usize = 1 << 20;

/// The memory of an entry beside its key, including that of the allocator.
const ENTRY_BYTES: usize = 48;

#[derive(Clone, Debug)]
pub struct RecentChanges {
    /// Oldest first.
    keys: VecDeque<(Table, Position, Box<[u8]>)>,
    bytes: usize,
    bytes_max: usize,
}

impl Default for RecentChanges {
    fn default() -> Self {
        Self::with_limit(BYTES_MAX)
    }
}

impl RecentChanges {
    pub fn with_limit(bytes_max: usize) -> Self {
        Self { keys: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Ignores rows that replicas do not compare.
    pub(crate) fn record(&mut self, table: Table, row_key: &[u8]) {
        let Ok(Some(position)) = fingerprint_position(table, row_key) else { return };
        self.keys.push_back((table, position, row_key.into()));
        self.bytes += row_key.len() + ENTRY_BYTES;
        while self.bytes > self.bytes_max
            && let Some((_, _, oldest)) = self.keys.pop_front()
        {
            self.bytes -= oldest.len() + ENTRY_BYTES;
        }
    }

    /// The newest keys of a table at a position, at most `limit`.
    pub(crate) fn list_keys(
        &self,
        table: Table,
        position: Position,
        limit: usize,
    ) -> BTreeSet<Vec<u8>> {
        let mut found = BTreeSet::new();
        for (of, at, row_key) in self.keys.iter().rev() {
            if found.len() >= limit {
                break;
            }
            if *of == table && *at == position {
                found.insert(row_key.to_vec());
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_changes_list_the_newest_keys_of_a_position_within_their_limit() {
        let mut recent = RecentChanges::with_limit(5 * (3 + ENTRY_BYTES));
        for row_key in [[0, 1, 1], [0, 1, 2], [0, 1, 3], [0, 2, 4], [0, 1, 3]] {
            recent.record(Table::Object, &row_key);
            recent.record(Table::Inline, &row_key);
        }
        recent.record(Table::Intent, &[0, 1, 5]);
        let list = |limit| Vec::from_iter(recent.list_keys(Table::Object, Position(1), limit));
        assert_eq!(list(1), [[0, 1, 3]]);
        assert_eq!(list(2), [[0, 1, 2], [0, 1, 3]]);
        assert_eq!(list(9), list(2), "the oldest is evicted");
    }
}
