//! Fetches the contents that the backup lacks for one object key. Several threads do this at the
//! same time, each for another key.
//!
//! The *catalog* is the backup's index; it has an *entry* for each version. A content is fetched
//! only if the backup has no intact file with the same bytes, so new tags cost no transfer. A
//! fetched content is *staged*: it is verified, and waits in a temporary file until a commit
//! renames it. A version that cannot be read does not stop the run: its entry in the catalog
//! records the reason, and the next run tries again.
//!
//! A new key arrives here with a *reservation*: an empty temporary file that has the key's future
//! file name. While that file exists, no other key can choose the same name, as `README` would
//! beside `readme` on exFAT.

use std::{
    fs::{File, FileTimes, Metadata},
    io::{self, ErrorKind, Write},
    time::{Duration, SystemTime},
};

use mews_admin_api::api::{BucketRecord, ObjectRecord};

use crate::{
    content::{ContentFacts, ContentVerifier},
    context::Transfer,
    durable::Root,
    error::BackupError,
    format::{self, Entry, MissingReason, STAGING_DIR, has_content, identify_content},
    merge::merge_listing,
    names::mirror_file,
    placement::{Content, Contents, KeyOutcome, KeyPlacer, KeyTask},
    source::{ObjectReader, ReadError},
};

/// How often a key is listed again because it has changed during its copy.
const SOURCE_CHANGES_MAX: u32 = 5;

/// By how much the time of a file may be off. FAT stores times in steps of two seconds.
const TIME_SLACK: Duration = Duration::from_secs(2);

/// The modification time that the file of a version gets: its `Last-Modified`.
fn file_time(object: &ObjectRecord) -> SystemTime {
    let shown = mews_base::date::round_to_second(format::parse_time(&object.modified));
    SystemTime::UNIX_EPOCH + Duration::from_millis(shown.0)
}

/// Sets the time of access, too, because exfat-fuse silently ignores a modification time alone.
pub fn set_file_time(file: &File, time: SystemTime) -> io::Result<()> {
    file.set_times(FileTimes::new().set_accessed(time).set_modified(time))
}

/// Whether `found` is an ordinary file with the size of this version.
pub fn has_size_of(found: &Metadata, object: &ObjectRecord) -> bool {
    found.is_file() && found.len() == object.size
}

/// Whether `found` has the modification time of this version. An edited file has another one.
pub fn has_time_of(found: &Metadata, object: &ObjectRecord) -> bool {
    let Ok(time) = found.modified() else { return false };
    let distance = match time.duration_since(file_time(object)) {
        Ok(later) => later,
        Err(earlier) => earlier.duration(),
    };
    distance <= TIME_SLACK
}

/// Why a content was not staged.
enum StageError {
    /// The version was deleted or replaced after the listing.
    Changed,
    /// The backup goes on without this version.
    Skipped(MissingReason),
    /// The error ends the work on the bucket.
    Fatal(BackupError),
}

impl From<ReadError> for StageError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Changed => Self::Changed,
            ReadError::Failed(reason) => Self::Skipped(MissingReason::NotCopied(reason)),
            ReadError::Unreachable(reason) => Self::Fatal(BackupError::SourceUnreachable(reason)),
        }
    }
}

/// The state of one copying thread.
pub struct KeyFetcher<'a> {
    pub root: &'a Root,
    /// The name of the bucket's folder.
    pub bucket_folder: &'a str,
    pub bucket: &'a BucketRecord,
    pub reader: Box<dyn ObjectReader + 'a>,
    pub transfer: &'a Transfer,
    /// The number of this run.
    pub run: u64,
    /// Whether to read the files that the backup has, instead of trusting their size and time.
    pub repairs: bool,
}

impl KeyFetcher<'_> {
    /// Stages the missing contents of a key, and returns its new entries and renames. If the key
    /// changes meanwhile, it is listed again. An error ends the work on the whole bucket.
    pub fn fetch_key(&mut self, mut task: KeyTask) -> Result<KeyOutcome, BackupError> {
        let mut contents = self.list_stored_contents(&task.old);
        let mut source_changes = 0;
        loop {
            let mut entries = merge_listing(&task.old, &task.listed, self.run);
            let is_listing_valid = self.stage_contents(&task, &mut entries, &mut contents)?;
            if is_listing_valid || source_changes == SOURCE_CHANGES_MAX {
                let Self { root, bucket_folder, run, .. } = *self;
                return KeyPlacer { root, bucket_folder, run, task: &task }
                    .place_entries(entries, contents);
            }
            source_changes += 1;
            let listed = self.reader.look_up_key(self.bucket, &task.key);
            task.listed = listed.map_err(BackupError::SourceUnreachable)?;
        }
    }

    /// The contents that have a file in the backup, according to these entries of the catalog.
    fn list_stored_contents(&self, entries: &[Entry]) -> Contents {
        let mut contents = Contents::new();
        for entry in entries {
            let Some(file) = entry.content_file() else { continue };
            let stored = Some(file.to_owned());
            let content = Content { stored, facts: ContentFacts::of(entry), ..Content::default() };
            contents.insert(identify_content(self.bucket_folder, &entry.object), content);
        }
        contents
    }

    /// Ensures that each listed version has an intact content, or a reason why it is missing.
    /// Returns false if a version has disappeared from the store, so that the listing is outdated.
    fn stage_contents(
        &mut self,
        task: &KeyTask,
        entries: &mut [Entry],
        contents: &mut Contents,
    ) -> Result<bool, BackupError> {
        let mut is_listing_valid = true;
        // The newest version comes first. Older versions with the same bytes share its file, so
        // that file gets the time of the newest version.
        let newest_first = entries.iter_mut().filter(|entry| entry.is_present()).rev();
        for (position, entry) in newest_first.enumerate() {
            if !has_content(&entry.object) {
                continue;
            }
            entry.missing = match self.ensure_content(task, entry, position == 0, contents) {
                Ok(()) => None,
                Err(StageError::Changed) => {
                    is_listing_valid = false;
                    Some(MissingReason::NotCopied("it changes during each copy".to_owned()))
                }
                Err(StageError::Skipped(reason)) => Some(reason),
                Err(StageError::Fatal(error)) => return Err(error),
            };
        }
        Ok(is_listing_valid)
    }

    /// Stages the content of one version, unless the backup has an intact file with these bytes.
    fn ensure_content(
        &mut self,
        task: &KeyTask,
        entry: &Entry,
        is_current: bool,
        contents: &mut Contents,
    ) -> Result<(), StageError> {
        let id = identify_content(self.bucket_folder, &entry.object);
        let staged = choose_staging_file(task, &id, is_current, contents);
        let content = contents.entry(id).or_default();
        let is_intact = content.is_intact
            || self.check_stored_file(content, entry, is_current).map_err(StageError::Fatal)?;
        if !is_intact {
            check_encryption(&entry.object, task.decrypts)?;
            content.facts = self.stage_content(&entry.object, &staged)?;
            content.staged = Some(staged);
        }
        content.is_intact = true;
        Ok(())
    }

    /// Whether the backup's existing file for a content is intact.
    ///
    /// Usually, the right size is enough, and for the current version also the right time.
    /// Otherwise the file is read. If only its time was wrong, as after `touch`, the time is
    /// corrected.
    fn check_stored_file(
        &self,
        content: &Content,
        entry: &Entry,
        is_current: bool,
    ) -> Result<bool, BackupError> {
        let object = &entry.object;
        let Some(file) = &content.stored else { return Ok(false) };
        let Some(found) = self.root.examine(file)? else { return Ok(false) };
        if !has_size_of(&found, object) {
            return Ok(false);
        }
        let has_wrong_time = is_current && !has_time_of(&found, object);
        let must_read = has_wrong_time || self.repairs || entry.missing.is_some();
        if !must_read {
            return Ok(true);
        }
        let verifier = ContentVerifier::new(object, &content.facts);
        // A file that cannot be read is replaced like a file with wrong bytes.
        let is_right = verifier.matches_file(&self.root.join(file), drop).unwrap_or(false);
        if is_right && has_wrong_time {
            let time = file_time(object);
            self.root.attempt("write", file, |path| set_file_time(&File::open(path)?, time))?;
        }
        Ok(is_right)
    }

    /// Copies a version into the temporary file `staged`, and gives the file the version's time.
    /// Returns what later verifications need to know.
    fn stage_content(
        &mut self,
        object: &ObjectRecord,
        staged: &str,
    ) -> Result<ContentFacts, StageError> {
        let mut facts = ContentFacts::default();
        let has_multipart_etag = object.etag.contains('-');
        if has_multipart_etag {
            facts.parts = self.reader.list_parts(self.bucket, object)?;
        }
        let root = self.root;
        let write_error = |error| classify_write_error(root, staged, error);
        let file = File::create(root.join(staged)).map_err(write_error)?;
        facts.crc64nvme = match self.download_content(object, &facts, &file, staged) {
            Ok(new_checksum) => new_checksum,
            Err(error) => {
                // The partial content is dropped, but the file stays. It may be the key's
                // reservation, and deleting it would let another key take the same file name.
                file.set_len(0).map_err(write_error)?;
                return Err(error);
            }
        };
        match set_file_time(&file, file_time(object)) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(StageError::Fatal(BackupError::NoFileTimes(root.path.clone())));
            }
            result => result.map_err(write_error)?,
        }
        root.sync_staged_file(&file).map_err(write_error)?;
        Ok(facts)
    }

    /// Writes a version to `file`, whose path is `staged`, and verifies the bytes. Returns a new
    /// checksum if the store has none that could verify them.
    fn download_content(
        &mut self,
        object: &ObjectRecord,
        facts: &ContentFacts,
        file: &File,
        staged: &str,
    ) -> Result<Option<String>, StageError> {
        let verifier = ContentVerifier::new(object, facts);
        let mut sink = ContentSink { file, verifier, transfer: self.transfer, error: None };
        let read = self.reader.read_content(self.bucket, object, &mut sink);
        // A failed write also fails the read, so the error of the write is the real cause.
        if let Some(error) = sink.error {
            return Err(classify_write_error(self.root, staged, error));
        }
        read?;
        let verdict = sink.verifier.finish();
        if !verdict.is_right {
            let reason = "its content does not match its checksum".to_owned();
            return Err(StageError::Skipped(MissingReason::NotCopied(reason)));
        }
        Ok(verdict.new_checksum)
    }
}

/// The temporary file for the content with this ID. If the key has a reservation, the current
/// version is written into that empty file, which saves creating another file.
fn choose_staging_file(task: &KeyTask, id: &str, is_current: bool, contents: &Contents) -> String {
    if let Some(place) = &task.place
        && task.is_reserved
        && is_current
    {
        let reservation = mirror_file(place);
        // If the key has changed during its copy, the previous current version is in that file.
        let is_used = contents.values().any(|other| other.staged.as_ref() == Some(&reservation));
        if !is_used {
            return reservation;
        }
    }
    format!("{STAGING_DIR}/{id}")
}

/// Fails for an encrypted version that the backup cannot, or may not, store decrypted.
fn check_encryption(object: &ObjectRecord, decrypts: bool) -> Result<(), StageError> {
    match object.encryption.as_deref() {
        Some(ObjectRecord::SSE_C) => Err(StageError::Skipped(MissingReason::ClientKey)),
        Some(_) if !decrypts => Err(StageError::Skipped(MissingReason::NotDecrypted)),
        Some(_) | None => Ok(()),
    }
}

/// An object that exceeds the file system's limit, such as 4 GiB on FAT, is skipped, and the run
/// goes on. Any other failed write ends the work on the bucket.
fn classify_write_error(root: &Root, staged: &str, error: io::Error) -> StageError {
    if error.kind() == ErrorKind::FileTooLarge {
        StageError::Skipped(MissingReason::TooLarge)
    } else {
        StageError::Fatal(root.build_error("write", staged, error))
    }
}

/// Receives a content from the source: writes it to a file, hashes it, and obeys the rate limit.
struct ContentSink<'a> {
    file: &'a File,
    verifier: ContentVerifier<'a>,
    transfer: &'a Transfer,
    /// Why a write has failed. The source only learns that it must stop.
    error: Option<io::Error>,
}

impl Write for ContentSink<'_> {
    /// Writes all of `bytes`, or fails and keeps the cause in `self.error`.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = match self.transfer.abort.get() {
            // Another thread has failed, so this one must not finish a large object first.
            Some(reason) => Err(io::Error::other(reason.clone())),
            None => self.file.write_all(bytes),
        };
        if let Err(error) = written {
            self.error = Some(error);
            return Err(io::Error::other("the backup cannot be written"));
        }
        self.verifier.update(bytes);
        self.transfer.admit_bytes(bytes.len() as u64);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
