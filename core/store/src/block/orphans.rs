//! Orphaned block files: no row counts their block. They are quarantined until the operator frees
//! them.
//!
//! The database may be the wrong one, and the next start may bring back the right one. So a
//! quarantined file is restored as soon as its block is needed, and each step checks again that no
//! row counts it.

use std::time::Duration;

use mews_base::{error::PeerError, id::Hash, time::Timestamp};

use super::{
    chore::OrphanState,
    dirs::{CORRUPTED_SUFFIX, ORPHAN_SUFFIX},
    disk::{Disk, DiskError},
    files::{BlockStore, ReferenceCheck, to_peer_error},
};

/// Younger files are no orphans. Pins should protect files that this process is writing. This limit
/// covers cases in which they do not. It is longer than any write takes from its file to its row.
const ORPHAN_AGE_MIN: Duration = Duration::from_hours(1);

/// A file dated further into the future than this was written under a wrong clock.
const FUTURE_MTIME_MAX: Duration = Duration::from_hours(24);

impl BlockStore {
    /// Finds out whether a block's files are orphans. With `act`, also quarantines them, or unlinks
    /// them after `retention` in quarantine.
    pub(super) fn handle_orphan(
        &self,
        hash: Hash,
        now: Timestamp,
        retention: Duration,
        act: bool,
        is_referenced: ReferenceCheck,
    ) -> Result<OrphanState, PeerError> {
        // Runs while the block cannot be pinned. Later pins see the result. Earlier pins that have
        // ended have committed a row, which `is_referenced` finds.
        let if_unused = |then: &dyn Fn() -> Result<OrphanState, PeerError>| {
            let done = self.pins.unless_pinned(hash, 0, || {
                if is_referenced(hash)? { Ok(OrphanState::No) } else { then() }
            });
            done.unwrap_or(Ok(OrphanState::No))
        };
        let found = if_unused(&|| self.orphan_state(hash, now, retention))?;
        match found {
            OrphanState::No | OrphanState::Kept => Ok(found),
            OrphanState::Found | OrphanState::Expired if !act => Ok(found),
            OrphanState::Found => {
                // The block may be pinned meanwhile, because this waits for a sync.
                self.touch_orphan(hash)?;
                if_unused(&|| self.quarantine_orphan(hash).map(|()| OrphanState::Found))
            }
            OrphanState::Expired => {
                if_unused(&|| self.unlink_all(hash).map(|_| OrphanState::Expired))
            }
        }
    }

    fn orphan_state(
        &self,
        hash: Hash,
        now: Timestamp,
        retention: Duration,
    ) -> Result<OrphanState, PeerError> {
        let mut state = OrphanState::No;
        for file in self.block_file_paths(hash) {
            if let Some(written) = self.modified_time(&file)? {
                if (now.before(ORPHAN_AGE_MIN)..now.after(FUTURE_MTIME_MAX)).contains(&written) {
                    return Ok(OrphanState::No);
                }
                state = OrphanState::Found;
            }
        }
        if state == OrphanState::Found {
            return Ok(state);
        }
        for file in self.block_file_paths(hash) {
            state = match (state, self.modified_time(&format!("{file}{ORPHAN_SUFFIX}"))?) {
                (_, None) => state,
                // The date is from a wrong clock: restart the quarantine.
                (_, Some(since)) if since >= now.after(FUTURE_MTIME_MAX) => {
                    return Ok(OrphanState::Found);
                }
                (_, Some(since)) if since.after(retention) > now => OrphanState::Kept,
                (OrphanState::Kept, Some(_)) => OrphanState::Kept,
                (_, Some(_)) => OrphanState::Expired,
            };
        }
        Ok(state)
    }

    pub(super) fn measure_orphans(&self, blocks: &[Hash]) -> Result<u64, PeerError> {
        let mut bytes = 0;
        for file in blocks.iter().flat_map(|block| self.block_file_paths(*block)) {
            let file = format!("{file}{ORPHAN_SUFFIX}");
            let entry = self.dirs.disk.stat(&file).map_err(|error| to_peer_error(&file, error))?;
            bytes += entry.map_or(0, |entry| entry.len);
        }
        Ok(bytes)
    }

    /// When a file was last written; `None` if it does not exist.
    pub(super) fn modified_time(&self, file: &str) -> Result<Option<Timestamp>, PeerError> {
        let stat = self.dirs.disk.stat(file).map_err(|error| to_peer_error(file, error))?;
        Ok(stat.map(|entry| Timestamp(entry.modified)))
    }

    /// Every name that a file of the block may have, unless it is set aside as an orphan.
    fn block_file_paths(&self, hash: Hash) -> impl Iterator<Item = String> + use<> {
        let places = self.dirs.candidate_paths(hash).into_iter();
        places.flat_map(|(_, _, file)| [format!("{file}{CORRUPTED_SUFFIX}"), file])
    }

    /// Sets the modification time of the block's files to now. Their time as orphans counts from
    /// it.
    fn touch_orphan(&self, hash: Hash) -> Result<(), PeerError> {
        for file in
            self.block_file_paths(hash).flat_map(|file| [format!("{file}{ORPHAN_SUFFIX}"), file])
        {
            match self.dirs.disk.touch(&file) {
                Ok(()) | Err(DiskError::NotFound) => {}
                Err(error) => return Err(to_peer_error(&file, error)),
            }
        }
        Ok(())
    }

    fn quarantine_orphan(&self, hash: Hash) -> Result<(), PeerError> {
        self.block_file_paths(hash)
            .try_for_each(|file| self.rename_if_exists(&file, &format!("{file}{ORPHAN_SUFFIX}")))
    }

    /// Restores the names of a block's files that were set aside as orphans, unless the block is
    /// being written. Returns whether there were any.
    pub(super) fn restore_orphan(&self, hash: Hash) -> Result<bool, PeerError> {
        let orphaned_at = |file: &String| self.modified_time(&format!("{file}{ORPHAN_SUFFIX}"));
        let mut found = Vec::new();
        for file in self.block_file_paths(hash) {
            if orphaned_at(&file)?.is_some() {
                found.push(file);
            }
        }
        if found.is_empty() {
            return Ok(false);
        }
        let restored = self.pins.unless_pinned(hash, 0, || {
            for file in &found {
                // A file written since is as good or better.
                if self.modified_time(file)?.is_none() {
                    self.rename_if_exists(&format!("{file}{ORPHAN_SUFFIX}"), file)?;
                    log::info!("{file}: restored an orphan that is in use again");
                }
            }
            Ok(true)
        });
        restored.unwrap_or(Ok(false))
    }

    fn rename_if_exists(&self, from: &str, to: &str) -> Result<(), PeerError> {
        match self.dirs.disk.rename(from, to) {
            Ok(()) | Err(DiskError::NotFound) => Ok(()),
            Err(error) => Err(to_peer_error(from, error)),
        }
    }
}
