//! Commits many renames as one transaction, so that the files of the objects always agree with the
//! *catalog*, the backup's index of them.
//!
//! To replace `photos/cat.jpg`, a run first *stages* the new content and the new catalog file: it
//! writes them to a temporary folder. Then it writes the journal, a file that lists three renames:
//!
//! | list | from | to |
//! |---|---|---|
//! | `leave` | `photos/cat.jpg` | `.mews/versions/…` |
//! | `enter` | the staged content | `photos/cat.jpg` |
//! | `enter` | the staged catalog file | `.mews/catalog/photos/…` |
//!
//! The transaction is committed once the journal is on disk. After a crash, the next run performs
//! the remaining renames, and a reader uses the journal to find the files meanwhile. Hard links
//! would be simpler, but exFAT has none.

use std::{collections::BTreeMap, fs};

use serde::{Deserialize, Serialize};

use crate::{
    durable::{Access, Root, parent_of},
    error::BackupError,
    format::{self, JOURNAL_FILE},
};

/// The old and the new path of a file, relative to the backup.
pub type Rename = (String, String);

/// The renames of one transaction.
///
/// **Invariant:** a destination in `leave` does not exist before the transaction, and is no source
/// in `enter`. So after a crash, the files themselves show which renames are done.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Journal {
    /// Renames that move an old file out of the way. Such a rename is done if its destination
    /// exists.
    pub leave: Vec<Rename>,
    /// Renames that put a file into its place. They come after the renames in `leave`, and may use
    /// a path that those have freed. Such a rename is done if its source is gone.
    pub enter: Vec<Rename>,
    /// Folders that may be empty after the renames. Each is removed with its empty parents. For
    /// each such folder, the map has the parent folder at which the removal stops.
    pub vacated: BTreeMap<String, String>,
}

impl Journal {
    /// Reads the journal that an interrupted run has left. Returns `None` if there is none.
    pub fn read(root: &Root) -> Result<Option<Self>, BackupError> {
        let Some(line) = root.read_file(JOURNAL_FILE)? else { return Ok(None) };
        match format::parse_line::<Self>(&line) {
            Some(journal) if journal.stays_inside_backup() => Ok(Some(journal)),
            Some(_) | None => Err(BackupError::DamagedJournal(root.join(JOURNAL_FILE))),
        }
    }

    fn stays_inside_backup(&self) -> bool {
        let vacated = self.vacated.keys().map(String::as_str);
        let mut paths = list_paths(&self.leave).chain(list_paths(&self.enter)).chain(vacated);
        paths.all(format::is_contained)
    }

    /// Makes the staged files durable, writes the journal, and performs the renames.
    pub fn commit(&self, root: &Root) -> Result<(), BackupError> {
        root.sync_changes(self.enter.iter().map(|(from, _)| from.as_str()))?;
        root.write_document(JOURNAL_FILE, self, Access::Usual)?;
        self.replay(root)
    }

    /// Performs the renames that are not done yet, and deletes the journal. Repeating the call
    /// after a crash is safe.
    pub fn replay(&self, root: &Root) -> Result<(), BackupError> {
        for (from, to) in &self.leave {
            if root.examine(to)?.is_none() {
                rename_if_present(root, from, to)?;
            }
        }
        if !self.leave.is_empty() {
            // Without this sync, a power cut could undo the move of an old file, but keep the
            // rename that overwrites it.
            root.sync_changes(list_paths(&self.leave))?;
        }
        for (from, to) in &self.enter {
            rename_if_present(root, from, to)?;
        }
        self.remove_vacated_folders(root)?;
        root.sync_changes(list_paths(&self.enter))?;
        root.remove_file(JOURNAL_FILE)?;
        root.sync_folder(parent_of(JOURNAL_FILE))
    }

    /// Removes the folders that have become empty, the deepest first. The top folder of a bucket,
    /// whose path has no slash, always stays.
    fn remove_vacated_folders(&self, root: &Root) -> Result<(), BackupError> {
        for (folder, kept_parent) in self.vacated.iter().rev() {
            let mut folder = folder.as_str();
            while folder != kept_parent && folder.contains('/') {
                if !root.remove_empty_folder(folder)? {
                    break;
                }
                folder = parent_of(folder);
            }
        }
        Ok(())
    }

    /// The renames that are not done yet, as a map from the destination to the source.
    pub fn list_pending(self, root: &Root) -> Result<BTreeMap<String, String>, BackupError> {
        let mut pending = BTreeMap::new();
        for (from, to) in self.leave {
            if root.examine(&to)?.is_none() {
                pending.insert(to, from);
            }
        }
        for (from, to) in self.enter {
            if root.examine(&from)?.is_some() {
                pending.insert(to, from);
            }
        }
        Ok(pending)
    }
}

/// The sources and the destinations of these renames.
fn list_paths(renames: &[Rename]) -> impl Iterator<Item = &str> {
    renames.iter().flat_map(|(from, to)| [from.as_str(), to.as_str()])
}

/// Renames a file, and creates the folders of its destination. Does nothing if `from` is gone.
fn rename_if_present(root: &Root, from: &str, to: &str) -> Result<(), BackupError> {
    let rename = |to: &std::path::Path| fs::rename(root.join(from), to);
    let is_renamed = root.attempt_if_present("write", to, rename)?.is_some();
    // "Not found" means that the source is missing, or else the folder of the destination.
    if !is_renamed && root.examine(from)?.is_some() {
        root.create_folders(parent_of(to))?;
        root.attempt("write", to, rename)?;
    }
    Ok(())
}
