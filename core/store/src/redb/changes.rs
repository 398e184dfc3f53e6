//! Follows the changes of the database, so that a copy of it needs no long read transaction: redb
//! reuses no page while one is open.

use std::{
    collections::BTreeSet,
    sync::{MutexGuard, PoisonError},
};

use super::{Db, DbSnapshot};
use crate::{StoreError, Table};

/// Bytes of keys that are remembered between two steps of a copy, before the last commit's. Those
/// of 5,000 PUTs.
const KEY_BYTES_MAX: usize = if cfg!(test) { 16 << 10 } else { 2 << 20 };

/// Bytes that the set needs beside each key.
const KEY_OVERHEAD_BYTES: usize = 64;

/// The keys of changed rows.
pub(crate) type ChangedKeys = BTreeSet<(Table, Vec<u8>)>;

/// The rows that were written or deleted since the last step of a copy.
#[derive(Default)]
pub(super) struct ChangeLog {
    keys: ChangedKeys,
    bytes: usize,
    /// The state at which the log became full. Later changes are not recorded.
    last_state: Option<DbSnapshot>,
}

impl ChangeLog {
    pub(super) fn record(&mut self, table: Table, key: &[u8]) {
        if self.last_state.is_none() && self.keys.insert((table, key.to_vec())) {
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
    }
}

/// A state of the database, and its difference to that of the previous step.
pub(crate) struct FollowedState {
    pub(crate) rows: DbSnapshot,
    pub(crate) changed: ChangedKeys,
    /// The writer is faster than the copy, so the copy has to be finished from this state.
    pub(crate) is_last: bool,
}

/// Records changes for as long as it lives.
pub(crate) struct ChangeFollower<'a>(&'a Db);

impl ChangeFollower<'_> {
    pub(crate) fn take_state(&self) -> Result<FollowedState, StoreError> {
        let _no_commit = self.0.lock_journal();
        let log = self.0.lock_change_log().as_mut().map(std::mem::take);
        let ChangeLog { keys: changed, last_state, .. } =
            log.expect("it lasts as long as its follower");
        let is_last = last_state.is_some();
        let rows = last_state.map_or_else(|| self.0.snapshot(), Ok)?;
        Ok(FollowedState { rows, changed, is_last })
    }
}

impl Drop for ChangeFollower<'_> {
    fn drop(&mut self) {
        *self.0.lock_change_log() = None;
    }
}

impl Db {
    pub(super) fn lock_change_log(&self) -> MutexGuard<'_, Option<ChangeLog>> {
        self.change_log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn follow_changes(&self) -> Result<ChangeFollower<'_>, StoreError> {
        let mut log = self.lock_change_log();
        if log.is_some() {
            return Err(StoreError::Engine("another copy is being made".to_owned()));
        }
        *log = Some(ChangeLog::default());
        Ok(ChangeFollower(self))
    }

    /// Call after each commit. Bounds the memory of the log.
    pub(super) fn end_change_log_if_full(&self) -> Result<(), StoreError> {
        if let Some(log) = &mut *self.lock_change_log()
            && log.bytes >= KEY_BYTES_MAX
            && log.last_state.is_none()
        {
            log.last_state = Some(self.snapshot()?);
        }
        Ok(())
    }
}
