//! The damaged rows that an open database has met. A read cannot write, so the next commit records
//! them.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use mews_base::time::Timestamp;

use crate::{Batch, Table};

/// Bounds the memory to about 4 MiB. A further row counts as new at each read, which only repeats a
/// repair.
const KNOWN_ROWS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct DamagedRows(Mutex<State>);

#[derive(Clone, Debug, Default)]
struct State {
    /// Each row counts once. Otherwise, the reads of the repair of tables would restart that repair
    /// for ever.
    known: BTreeSet<(Table, Vec<u8>)>,
    is_unrecorded: bool,
}

impl DamagedRows {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, table: Table, key: &[u8]) {
        let mut state = self.lock();
        let row = (table, key.to_vec());
        state.is_unrecorded |= !state.known.contains(&row);
        if state.known.len() < KNOWN_ROWS_MAX {
            state.known.insert(row);
        }
    }

    /// Call when a row changes: damage to its next value is new damage.
    pub(crate) fn forget(&self, table: Table, key: &[u8]) {
        let mut state = self.lock();
        if !state.known.is_empty() {
            state.known.remove(&(table, key.to_vec()));
        }
    }

    pub(crate) fn is_unrecorded(&self) -> bool {
        self.lock().is_unrecorded
    }

    /// The batches that record the damage met since the last call, if any.
    pub(crate) fn take_record(&self) -> Option<[Batch; 2]> {
        if std::mem::take(&mut self.lock().is_unrecorded) {
            // The batches queue no work, so their time does not matter.
            Some(Batch::record_damage(Timestamp(0)))
        } else {
            None
        }
    }
}

impl Clone for DamagedRows {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.lock().clone()))
    }
}
