//! Commits the renames of files and of the catalog as one transaction.
//!
//! The journal is written once the staged files are durable, and is the commit. After a crash, the next run replays it, and
//! readers look through it. It needs no hard links, which exFAT lacks.

use std::{collections::BTreeMap, fs};

use serde::{Deserialize, Serialize};

use crate::{
    durable::{Access, Root, parent_of},
    error::BackupError,
    format::{self, JOURNAL_FILE},
};

/// From, and to.
pub type Rename = (String, String);

/// **Invariant:** no destination of `leave` exists beforehand, or is a source of `enter`. So a replay can tell what is done.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Journal {
    /// Files that leave the ordinary folders. Each is done once its destination exists.
    pub leave: Vec<Rename>,
    /// All others, which may take the places of those. Each is done once its source is gone.
    pub enter: Vec<Rename>,
    /// Folders to remove if they are empty then, each with the one above it that stays.
    pub vacated: BTreeMap<String, String>,
}

impl Journal {
    /// The journal of an interrupted run.
    pub fn read(root: &Root) -> Result<Option<Self>, BackupError> {
        let Some(line) = root.read_file(JOURNAL_FILE)? else { return Ok(None) };
        let journal = format::parse_line::<Self>(&line);
        match journal.filter(|journal| journal.list_paths().all(format::is_contained)) {
            Some(journal) => Ok(Some(journal)),
            None => Err(BackupError::DamagedJournal(root.join(JOURNAL_FILE))),
        }
    }

    fn list_paths(&self) -> impl Iterator<Item = &str> {
        let vacated = self.vacated.keys().map(String::as_str);
        list_paths(&self.leave).chain(list_paths(&self.enter)).chain(vacated)
    }

    pub fn commit(&self, root: &Root) -> Result<(), BackupError> {
        root.sync_changes(self.enter.iter().map(|(from, _)| from.as_str()))?;
        root.write_document(JOURNAL_FILE, self, Access::Usual)?;
        self.replay(root)
    }

    pub fn replay(&self, root: &Root) -> Result<(), BackupError> {
        for rename in &self.leave {
            if root.examine(&rename.1)?.is_none() {
                rename_if_present(root, rename)?;
            }
        }
        if !self.leave.is_empty() {
            // Otherwise, a power cut could keep the replacement of a file, and lose its move.
            root.sync_changes(list_paths(&self.leave))?;
        }
        self.enter.iter().try_for_each(|rename| rename_if_present(root, rename))?;
        for (folder, kept) in self.vacated.iter().rev() {
            let mut folder = folder.as_str();
            while folder != kept && folder.contains('/') && root.remove_empty_folder(folder)? {
                folder = parent_of(folder);
            }
        }
        root.sync_changes(list_paths(&self.enter))?;
        root.remove_file(JOURNAL_FILE)?;
        root.sync_folder(parent_of(JOURNAL_FILE))
    }

    /// The renames that are not done: the source for each destination.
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

fn list_paths(renames: &[Rename]) -> impl Iterator<Item = &str> {
    renames.iter().flat_map(|(from, to)| [from.as_str(), to.as_str()])
}

fn rename_if_present(root: &Root, (from, to): &Rename) -> Result<(), BackupError> {
    let rename = || root.attempt_if_present("write", to, |to| fs::rename(root.join(from), to));
    if rename()?.is_none() && root.examine(from)?.is_some() {
        root.create_folders(parent_of(to))?;
        root.attempt("write", to, |to| fs::rename(root.join(from), to))?;
    }
    Ok(())
}
