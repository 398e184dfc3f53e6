//! The owner's ordinary work: edits, a deletion, a sync and a log. To a node, these look like an
//! attack.

use super::{AttackStory, FOLDER, changes::Author};
use crate::{
    rng::Rng,
    scripts::undo::{BLOCK_SIZE, ledger::Encryption, requests::Shape},
};

const DOCUMENTS: usize = 12;
const SYNCED_FILES: usize = 4;

/// The programs that write before, during and after an attack.
#[derive(Clone, Copy, Debug)]
pub(super) struct Programs {
    has_sync: bool,
    has_log: bool,
}

impl Programs {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self { has_sync: rng.one_in(2), has_log: rng.one_in(2) }
    }
}

impl AttackStory<'_> {
    pub(super) fn write_first_files(&mut self) -> Result<(), String> {
        for _ in 0..DOCUMENTS {
            self.create_file("doc")?;
        }
        if self.programs.has_sync {
            for _ in 0..SYNCED_FILES {
                // These files are not encrypted. Otherwise each upload would have another salt, and
                // a repeated one would count as other contents.
                let key = self.add_key("sync", Encryption::Plain);
                self.overwrite_file(key, Author::Owner)?;
            }
        }
        if self.programs.has_log {
            self.create_file("log")?;
        }
        self.edit_document()?;
        self.run_programs()
    }

    /// Returns the index of its key.
    pub(super) fn create_file(&mut self, kind: &str) -> Result<usize, String> {
        let encryption = self.story.stress.rng.pick(&Encryption::ALL);
        let key = self.add_key(kind, encryption);
        self.overwrite_file(key, Author::Owner)?;
        Ok(key)
    }

    /// Writes bytes that no other write has.
    pub(super) fn overwrite_file(&mut self, key: usize, author: Author) -> Result<(), String> {
        if self.list_files("sync").contains(&key) {
            let len = self.story.stress.rng.pick(&[48, BLOCK_SIZE as usize + 10]);
            let content = self.story.create_content(len);
            return self.upload_content(key, author, content);
        }
        let shape = self.story.stress.rng.pick(&Shape::ALL);
        self.write_key(key, author, shape)
    }

    pub(super) fn edit_document(&mut self) -> Result<(), String> {
        let documents = self.list_files("doc");
        let key = self.story.stress.rng.pick(&documents);
        self.overwrite_file(key, Author::Owner)
    }

    pub(super) fn delete_some_documents(&mut self) -> Result<(), String> {
        let documents = self.list_files("doc");
        documents[..3].iter().try_for_each(|key| self.delete_key(*key, Author::Owner))
    }

    pub(super) fn run_programs(&mut self) -> Result<(), String> {
        self.run_sync()?;
        self.write_log()
    }

    /// Over an attack, the log gets more versions than a listing of the trash shows.
    pub(super) fn write_log(&mut self) -> Result<(), String> {
        for key in self.list_files("log") {
            for _ in 0..self.story.stress.rng.range(1, 3) {
                self.write_key(key, Author::Owner, Shape::Inline)?;
            }
        }
        Ok(())
    }

    /// Uploads edited files, and repeats some earlier uploads. The last upload may be ciphertext,
    /// as on a computer that the ransomware has reached.
    pub(super) fn run_sync(&mut self) -> Result<(), String> {
        for key in self.list_files("sync") {
            let mut uploads = self.changes[key].iter().rev().filter_map(|change| change.upload);
            let repeated = match self.story.stress.rng.below(4) {
                0 => continue,
                1 => uploads.next(),
                2 => uploads.find(|content| !self.is_ciphertext(key, &content.bytes())),
                _ => None,
            };
            match repeated {
                Some(content) if self.may_upload_again(key, &content.bytes()) => {
                    self.upload_content(key, Author::Owner, content)?;
                }
                Some(_) | None => self.overwrite_file(key, Author::Owner)?,
            }
        }
        Ok(())
    }

    /// Whether the sync may upload these bytes again. It repeats ciphertext only while the key
    /// still has it, because a recovery also cleans the owner's computer.
    fn may_upload_again(&self, key: usize, bytes: &[u8]) -> bool {
        let is_present = self.changes[key].last().is_some_and(|last| last.has_bytes(bytes));
        is_present || !self.is_ciphertext(key, bytes)
    }

    fn list_files(&self, kind: &str) -> Vec<usize> {
        self.list_keys(&format!("{FOLDER}{kind}-"))
    }
}
