//! Orphaned block files: no row counts their block. They are quarantined for some days, and then unlinked.
//!
//! The database may be the wrong one, and the next start may bring back the right one. So a quarantined file is
//! restored as soon as its block is needed, and each step checks again that no row counts it.

use std::time::Duration;

use mews_base::{error::PeerError, id::Hash, time::Timestamp};

use super::{
    chore::Orphan,
    dirs::{CORRUPTED, ORPHANED},
    disk::DiskError,
    files::{Counted, Files, failed},
};

/// Younger files are no orphans. Pins should protect files that this process is writing. This limit covers cases in
/// which they do not. It is longer than any write takes from its file to its row.
const YOUNG: Duration = Duration::from_secs(3600);

/// A file dated further into the future than this was written under a wrong clock.
const FUTURE: Duration = Duration::from_secs(24 * 3600);

impl Files {
    /// Finds out whether a block's files are orphans. With `act`, also quarantines them, or unlinks them after
    /// `keep` in quarantine.
    pub(super) fn orphan(
        &self,
        hash: Hash,
        now: Timestamp,
        keep: Duration,
        act: bool,
        counted: Counted,
    ) -> Result<Orphan, PeerError> {
        // Runs under the lock of the pins. Later pins see the result. Earlier pins that have ended have committed a
        // row, which `counted` finds.
        let unused = |then: &dyn Fn() -> Result<Orphan, PeerError>| {
            let done = self.pins.unless_pinned(hash, 0, || {
                if counted(hash).map_err(PeerError::Store)? { Ok(Orphan::No) } else { then() }
            });
            done.unwrap_or(Ok(Orphan::No))
        };
        let found = unused(&|| self.orphan_state(hash, now, keep))?;
        match found {
            Orphan::No | Orphan::Kept => Ok(found),
            Orphan::Found | Orphan::Expired if !act => Ok(found),
            Orphan::Found => {
                // Outside of the lock, because it waits for the disk.
                self.date_orphan(hash)?;
                unused(&|| self.set_orphan_aside(hash).map(|()| Orphan::Found))
            }
            Orphan::Expired => unused(&|| self.unlink_all(hash).map(|_| Orphan::Expired)),
        }
    }

    fn orphan_state(
        &self,
        hash: Hash,
        now: Timestamp,
        keep: Duration,
    ) -> Result<Orphan, PeerError> {
        let mut state = Orphan::No;
        for file in self.names(hash) {
            if let Some(written) = self.written(&file)? {
                if (now.before(YOUNG).0..now.after(FUTURE).0).contains(&written.0) {
                    return Ok(Orphan::No);
                }
                state = Orphan::Found;
            }
        }
        if state == Orphan::Found {
            return Ok(state);
        }
        for file in self.names(hash) {
            state = match (state, self.written(&format!("{file}{ORPHANED}"))?) {
                (_, None) => state,
                // The date is from a wrong clock: restart the quarantine.
                (_, Some(since)) if since >= now.after(FUTURE) => return Ok(Orphan::Found),
                (_, Some(since)) if since.after(keep) > now => Orphan::Kept,
                (Orphan::Kept, Some(_)) => Orphan::Kept,
                (_, Some(_)) => Orphan::Expired,
            };
        }
        Ok(state)
    }

    /// When a file was last written; `None` if it does not exist.
    fn written(&self, file: &str) -> Result<Option<Timestamp>, PeerError> {
        let stat = self.dirs.disk.stat(file).map_err(|error| failed(file, error))?;
        Ok(stat.map(|entry| Timestamp(entry.modified)))
    }

    /// Every name that a file of the block may have, unless it is set aside as an orphan.
    fn names(&self, hash: Hash) -> impl Iterator<Item = String> + use<> {
        let places = self.dirs.places(hash).into_iter();
        places.flat_map(|(_, _, file)| [format!("{file}{CORRUPTED}"), file])
    }

    /// Sets the modification time of the block's files to now. Their time as orphans counts from it.
    fn date_orphan(&self, hash: Hash) -> Result<(), PeerError> {
        for file in self.names(hash).flat_map(|file| [format!("{file}{ORPHANED}"), file]) {
            match self.dirs.disk.touch(&file) {
                Ok(()) | Err(DiskError::NotFound) => {}
                Err(error) => return Err(failed(&file, error)),
            }
        }
        Ok(())
    }

    fn set_orphan_aside(&self, hash: Hash) -> Result<(), PeerError> {
        self.names(hash)
            .try_for_each(|file| self.move_if_there(&file, &format!("{file}{ORPHANED}")))
    }

    /// Restores the names of a block's files that were set aside as orphans, unless the block is being written. Returns
    /// whether there were any.
    pub(super) fn bring_back(&self, hash: Hash) -> Result<bool, PeerError> {
        let aside = |file: &String| self.written(&format!("{file}{ORPHANED}"));
        let mut found = Vec::new();
        for file in self.names(hash) {
            if aside(&file)?.is_some() {
                found.push(file);
            }
        }
        if found.is_empty() {
            return Ok(false);
        }
        let back = self.pins.unless_pinned(hash, 0, || {
            for file in &found {
                // A file written since is as good or better.
                if self.written(file)?.is_none() {
                    self.move_if_there(&format!("{file}{ORPHANED}"), file)?;
                    log::info!("{file}: restored an orphan that is in use again");
                }
            }
            Ok(true)
        });
        back.unwrap_or(Ok(false))
    }

    fn move_if_there(&self, from: &str, to: &str) -> Result<(), PeerError> {
        match self.dirs.disk.rename(from, to) {
            Ok(()) | Err(DiskError::NotFound) => Ok(()),
            Err(error) => Err(failed(from, error)),
        }
    }
}
