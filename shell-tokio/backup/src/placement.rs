//! Decides in which file each version of a key ends up, and plans the renames for that.
//!
//! The content of the current version belongs in the *tree*, the ordinary folders that people
//! browse: `photos/cat.jpg`. All other contents belong in `.mews/versions`. So if `cat.jpg` was
//! overwritten, its old file must leave the tree, and the new content must enter it.
//!
//! New contents are *staged* already: they wait in temporary files. The caller commits the renames
//! through a journal: first those in `leave`, which make room, then those in `enter`. Each *entry*,
//! the line of a version in the backup's catalog, gets the final path of its content.
//!
//! A *folder marker* is an empty object whose key ends with a slash. In the tree, it is a folder.

use std::collections::HashMap;

use mews_admin_api::api::ObjectRecord;

use crate::{
    content::{ContentFacts, ContentVerifier},
    durable::{Root, parent_of},
    error::BackupError,
    format::{self, Entry, MissingReason, STAGING_DIR, has_content, identify_content, is_in_tree},
    journal::Journal,
};

/// The work on one key whose listing differs from the catalog, or whose files need a check.
pub struct KeyTask {
    pub key: String,
    /// The key's entries in the catalog.
    pub old: Vec<Entry>,
    /// The key's versions in the store, the oldest first. Empty if the key was deleted.
    pub listed: Vec<ObjectRecord>,
    /// The path in the tree for the current version; with a final slash for a folder marker. `None`
    /// if the key is deleted, or ends with a delete marker.
    pub place: Option<String>,
    /// Whether `place` is new for this key. An empty temporary file with the same name then
    /// *reserves* that path, so that no other key of this run chooses it, too.
    pub is_reserved: bool,
    /// Whether objects with SSE-S3 may be stored decrypted.
    pub decrypts: bool,
}

/// The result of a [`KeyTask`], ready for a commit.
#[derive(Default)]
pub struct KeyOutcome {
    /// The key's new entries for the catalog.
    pub entries: Vec<Entry>,
    /// Whether the new entries differ from the old ones.
    pub is_changed: bool,
    pub renames: Journal,
    /// The folders that may be empty after the renames.
    pub vacated: Vec<String>,
    /// The number of versions that were copied.
    pub copied: u64,
    /// The number of those copies that replace a missing or damaged file.
    pub repaired: u64,
}

/// Where the bytes of one content are before the commit. Versions with equal bytes share a content.
#[derive(Default)]
pub struct Content {
    /// The file that has the content according to the catalog. That file may be missing or damaged.
    pub stored: Option<String>,
    /// The temporary file, if this run has fetched the content.
    pub staged: Option<String>,
    pub facts: ContentFacts,
    /// Whether this run has found `stored` or `staged` to have the right bytes.
    pub is_intact: bool,
}

/// The contents of a key, by the ID from `identify_content`.
pub type Contents = HashMap<String, Content>;

/// Plans the files of one key.
pub struct KeyPlacer<'a> {
    pub root: &'a Root,
    /// The name of the bucket's folder.
    pub bucket_folder: &'a str,
    /// The number of this run.
    pub run: u64,
    pub task: &'a KeyTask,
}

impl KeyPlacer<'_> {
    /// Sets the file of each entry, and plans the renames that put the contents there.
    pub fn place_entries(
        &self,
        mut entries: Vec<Entry>,
        mut contents: Contents,
    ) -> Result<KeyOutcome, BackupError> {
        let mut outcome = KeyOutcome::default();
        // The final file of each content that the backup has, by the ID of the content.
        let mut placed: HashMap<String, (String, Content)> = HashMap::new();
        for entry in &mut entries {
            if !has_content(&entry.object) {
                self.place_marker(entry, &mut outcome);
                continue;
            }
            let id = identify_content(self.bucket_folder, &entry.object);
            // Only the first entry with this content moves the file.
            if let Some(content) = contents.remove(&id) {
                let file = self.choose_file(&id, &content);
                if self.move_content(&entry.object, &content, &file, &mut outcome)? {
                    placed.insert(id.clone(), (file, content));
                }
            }
            match placed.get(&id) {
                Some((file, content)) => record_file(entry, file, content),
                None => record_absence(entry),
            }
        }
        Ok(KeyOutcome { is_changed: entries != self.task.old, entries, ..outcome })
    }

    /// The file for a content: the key's place in the tree, if the content is intact and current.
    ///
    /// The place was chosen when the key was first listed. If the key was a folder marker then, and
    /// a client has given it a content since, the place is a folder and cannot hold that content.
    /// The content then waits in `.mews/versions` for the next run.
    fn choose_file(&self, id: &str, content: &Content) -> String {
        let is_current = self.task.listed.last().is_some_and(|current| {
            has_content(current) && identify_content(self.bucket_folder, current) == id
        });
        match &self.task.place {
            Some(place) if is_current && content.is_intact && !place.ends_with('/') => {
                place.clone()
            }
            Some(_) | None => format::version_file(id),
        }
    }

    /// Handles a delete marker or a folder marker. Neither has a file, but the entry of a current
    /// folder marker records the path of its folder.
    fn place_marker(&self, entry: &mut Entry, outcome: &mut KeyOutcome) {
        // A marker has no content to transfer, but the report counts a new marker as a copied
        // object. A run may list a bucket several times, and so may handle this key again. If an
        // old entry is from this very run, the key's markers were counted then, and must not count
        // twice.
        let is_counted = self.task.old.iter().any(|old| old.first_run == self.run);
        if entry.first_run == self.run && !is_counted {
            outcome.copied += 1;
        }
        let folder = self.task.place.as_ref().filter(|place| place.ends_with('/'));
        if let Some(old_folder) = entry.file.take()
            && Some(&old_folder) != folder
        {
            outcome.vacated.push(parent_of(&old_folder).to_owned());
        }
        let is_current = entry.is_present() && self.task.listed.last() == Some(&entry.object);
        if is_current && !entry.object.delete_marker {
            entry.file = folder.cloned();
        }
    }

    /// Plans the renames that put a content into `file`. Returns whether the backup has the
    /// content.
    fn move_content(
        &self,
        object: &ObjectRecord,
        content: &Content,
        file: &str,
        outcome: &mut KeyOutcome,
    ) -> Result<bool, BackupError> {
        let has_old_file = match content.stored.as_deref() {
            None => false,
            Some(old) if old == file => true,
            Some(old) => self.move_old_file(object, content, old, file, outcome)?,
        };
        let Some(staged) = &content.staged else { return Ok(has_old_file) };
        outcome.renames.enter.push((staged.clone(), file.to_owned()));
        outcome.copied += 1;
        if content.stored.is_some() {
            outcome.repaired += 1;
        }
        Ok(true)
    }

    /// Plans the move of a content from `old`, where the catalog has it, to `file`. Returns false
    /// if neither path has a file for the content.
    fn move_old_file(
        &self,
        object: &ObjectRecord,
        content: &Content,
        old: &str,
        file: &str,
        outcome: &mut KeyOutcome,
    ) -> Result<bool, BackupError> {
        if is_in_tree(old) {
            outcome.vacated.push(parent_of(old).to_owned());
        }
        // If the journal of an interrupted commit was lost, the move may have happened without the
        // catalog knowing. `old` may then have a newer version, which must not overwrite `file`.
        let verifier = ContentVerifier::new(object, &content.facts);
        let has_moved = !is_in_tree(file)
            && verifier.matches_file(&self.root.join(file), drop).unwrap_or(false);
        let old_exists = self.root.examine(old)?.is_some_and(|found| found.is_file());
        if !old_exists {
            return Ok(has_moved);
        }
        let Journal { leave, enter, .. } = &mut outcome.renames;
        if content.staged.is_some() || has_moved {
            // A newly fetched file, or `file` itself, has the content already. So the old file is
            // not needed. It moves among the temporary files, which are deleted after the commit.
            let id = identify_content(self.bucket_folder, object);
            leave.push((old.to_owned(), format!("{STAGING_DIR}/{id}.damaged")));
        } else if is_in_tree(file) {
            enter.push((old.to_owned(), file.to_owned()));
        } else {
            // A rename in `leave` counts as done if its destination exists, so a leftover file at
            // the destination must be removed first.
            self.root.remove_file(file)?;
            leave.push((old.to_owned(), file.to_owned()));
        }
        Ok(true)
    }
}

/// Notes in an entry that `file` has its content.
fn record_file(entry: &mut Entry, file: &str, content: &Content) {
    entry.file = Some(file.to_owned());
    entry.parts.clone_from(&content.facts.parts);
    entry.crc64nvme.clone_from(&content.facts.crc64nvme);
    if content.is_intact {
        entry.missing = None;
    }
}

/// Notes in an entry that the backup has no file for it. If the entry had a file before, that file
/// is recorded as lost.
fn record_absence(entry: &mut Entry) {
    let had_file = entry.file.take().is_some();
    if had_file && entry.missing.is_none() {
        entry.missing = Some(MissingReason::LostFile);
    }
}
