//! The catalog: the backup's index of one bucket, with an [`Entry`] for each version of each key.
//!
//! The entries are sorted by key, and divided among *segments*: numbered files that each cover a
//! range of keys, with one entry per line. A change rewrites only the segments of the changed keys,
//! and a reader has only one segment in memory. So memory does not grow with the size of the
//! bucket.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs::File,
    io::{BufRead, BufReader},
};

use crate::{
    durable::parent_of,
    error::BackupError,
    folder::Folder,
    format::{self, CATALOG_DIR, Entry, STAGING_DIR},
    journal::Rename,
};

/// The usual size of a segment in bytes. A segment is split once it has about twice this size.
const SEGMENT_LEN: usize = if cfg!(test) { 1 << 10 } else { 512 << 10 };

/// For each changed key, the entries that replace all its earlier ones.
pub type KeyChanges = BTreeMap<String, Vec<Entry>>;

pub struct Catalog<'a> {
    folder: &'a Folder,
    /// The directory that contains the segment files, relative to the backup.
    dir: String,
    /// The number of each segment, by its first key. A segment covers all keys before the first key
    /// of the next one. The first segment also covers all smaller keys.
    segments: BTreeMap<String, u64>,
    /// The numbers of the segments in which every line is damaged. Their range of keys is unknown.
    unreadable: Vec<u64>,
    /// The number for the next new segment.
    next_number: u64,
}

/// The parsed file of a segment.
#[derive(Default)]
pub struct Segment {
    pub entries: Vec<Entry>,
    /// The lines that have a wrong checksum, or are no valid entries.
    pub damaged: Vec<Vec<u8>>,
    /// The keys that have a damaged line directly after one of their entries.
    pub keys_before_damage: BTreeSet<String>,
}

impl Segment {
    /// Sorts the lines of a segment's file into valid entries and damaged lines.
    pub fn parse(text: &[u8]) -> Self {
        let mut segment = Self::default();
        for line in split_lines(text) {
            match parse_entry(line) {
                Some(entry) => segment.entries.push(entry),
                None => {
                    segment.damaged.push(line.to_vec());
                    let previous = segment.entries.last().map(|entry| entry.object.key.clone());
                    segment.keys_before_damage.extend(previous);
                }
            }
        }
        segment
    }
}

pub fn split_lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split_inclusive(|byte| *byte == b'\n')
}

/// Returns `None` for a damaged line, and for an entry whose file would be outside the backup.
fn parse_entry(line: &[u8]) -> Option<Entry> {
    let entry: Entry = format::parse_line(line)?;
    match &entry.file {
        Some(file) if !format::is_contained(file) => None,
        Some(_) | None => Some(entry),
    }
}

/// The folder names of all buckets that have a catalog, also of deleted buckets.
pub fn list_buckets(folder: &Folder) -> Result<Vec<String>, BackupError> {
    let mut names = BTreeSet::from_iter(folder.root.list_names(CATALOG_DIR)?);
    // An interrupted run may have committed a bucket's first segment, without renaming it into
    // place.
    for file in folder.pending.keys() {
        if let Some(below_catalog) = file.strip_prefix(CATALOG_DIR) {
            names.insert(parent_of(below_catalog).trim_start_matches('/').to_owned());
        }
    }
    // Hidden files, such as `.DS_Store`, come from file managers.
    Ok(names.into_iter().filter(|name| !name.starts_with('.')).collect())
}

impl<'a> Catalog<'a> {
    /// Finds the segments of a bucket, and reads the first key of each. `bucket` is its folder
    /// name.
    pub fn open(folder: &'a Folder, bucket: &str) -> Result<Self, BackupError> {
        let dir = format!("{CATALOG_DIR}/{bucket}");
        let mut names = BTreeSet::from_iter(folder.root.list_names(&dir)?);
        // An interrupted run may have committed segments without renaming them into place.
        let pending = folder.pending.keys().filter(|file| parent_of(file) == dir);
        names.extend(pending.map(|file| file[dir.len() + 1..].to_owned()));
        let segments = BTreeMap::new();
        let unreadable = Vec::new();
        let mut catalog = Self { folder, dir, segments, unreadable, next_number: 1 };
        for number in names.iter().filter_map(|name| name.strip_suffix(".jsonl")?.parse().ok()) {
            catalog.next_number = catalog.next_number.max(u64::saturating_add(number, 1));
            match catalog.read_first_key(number)? {
                Some(key) => drop(catalog.segments.insert(key, number)),
                None => catalog.unreadable.push(number),
            }
        }
        Ok(catalog)
    }

    fn segment_file(&self, number: u64) -> String {
        format!("{}/{number:06}.jsonl", self.dir)
    }

    /// The files of all segments.
    pub(crate) fn list_files(&self) -> impl Iterator<Item = String> {
        self.segments.values().chain(&self.unreadable).map(|number| self.segment_file(*number))
    }

    /// Whether any key has a deleted, replaced or versioned entry. The function searches the text
    /// for the JSON fields `goneInRun` and `versionId`, which is much faster than parsing the
    /// catalog. The search may give a false yes, but never a false no.
    pub(crate) fn may_have_old_versions(&self) -> Result<bool, BackupError> {
        for file in self.list_files() {
            let text = self.folder.root.read_file(&file)?.unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            if text.contains("\"goneInRun\"") || text.contains("\"versionId\"") {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The key of the first sound line of a segment. `None` if all lines are damaged.
    fn read_first_key(&self, number: u64) -> Result<Option<String>, BackupError> {
        let file = self.segment_file(number);
        self.folder.root.attempt("read", &file, |_| {
            for line in BufReader::new(File::open(self.folder.locate_file(&file))?).split(b'\n') {
                if let Some(entry) = parse_entry(&line?) {
                    return Ok(Some(entry.object.key));
                }
            }
            Ok(None)
        })
    }

    /// The first key and the number of the segment that covers a key.
    fn find_segment(&self, key: &str) -> Option<(&String, &u64)> {
        let before = (std::ops::Bound::Unbounded, std::ops::Bound::Included(key));
        self.segments.range::<str, _>(before).next_back().or(self.segments.first_key_value())
    }

    /// Compares the lines for a *run*, one execution of the backup, with the number of versions
    /// that the run has `recorded` for the bucket. Only this reveals that the file of a segment has
    /// disappeared, or that a copy of the backup has kept one that has expired. A damaged line
    /// explains a difference, because each reader of its segment reports it.
    pub fn compare_lines(&self, run: u64, recorded: u64) -> Result<Ordering, BackupError> {
        let mut reader = self.read_keys("");
        let mut found = 0;
        while let Some(entries) = reader.next_key()? {
            found += entries.iter().filter(|entry| entry.is_in_run(run)).count() as u64;
        }
        Ok(recorded.clamp(found, found + reader.damaged_lines).cmp(&recorded))
    }

    /// Opens a reader for the keys that begin with `prefix`.
    pub fn read_keys(&self, prefix: &str) -> CatalogReader<'a> {
        // An unreadable segment may have contained keys with the prefix, so the reader must count
        // its damaged lines.
        let mut numbers = self.unreadable.clone();
        let start = self.find_segment(prefix).map(|(first_key, _)| first_key);
        for (first_key, number) in &self.segments {
            if Some(first_key) == start || first_key.starts_with(prefix) {
                numbers.push(*number);
            }
        }
        CatalogReader {
            folder: self.folder,
            prefix: prefix.to_owned(),
            files: numbers.into_iter().map(|number| self.segment_file(number)).collect(),
            entries: VecDeque::new(),
            keys_before_damage: BTreeSet::new(),
            damaged_lines: 0,
        }
    }

    /// Writes the segments that these changes affect to temporary files. Returns the renames that
    /// put the files into place; the caller commits them together with the objects.
    pub(crate) fn stage_changes(
        &mut self,
        mut changes: KeyChanges,
    ) -> Result<Vec<Rename>, BackupError> {
        let mut renames = Vec::new();
        // Each round handles the segment of the last remaining key. Going backwards ensures that
        // the segments of the remaining keys are not split yet, so their files are still valid.
        while let Some((last_key, _)) = changes.last_key_value() {
            let Some((first_key, &number)) = self.find_segment(last_key) else {
                // The catalog is empty.
                self.stage_segments(changes, None, &mut renames)?;
                break;
            };
            let first_key = first_key.clone();
            let is_first_segment = self.segments.keys().next() == Some(&first_key);
            let mut changed = if is_first_segment {
                std::mem::take(&mut changes)
            } else {
                changes.split_off(&first_key)
            };
            let mut keys = KeyChanges::new();
            for entry in read_segment(self.folder, &self.segment_file(number))?.entries {
                keys.entry(entry.object.key.clone()).or_default().push(entry);
            }
            keys.append(&mut changed);
            self.segments.remove(&first_key);
            self.stage_segments(keys, Some(number), &mut renames)?;
        }
        Ok(renames)
    }

    /// Writes these keys as one or more segments to temporary files, and adds their renames. The
    /// first new segment takes the number, and so the file, of the `replaced` segment.
    fn stage_segments(
        &mut self,
        keys: KeyChanges,
        mut replaced: Option<u64>,
        renames: &mut Vec<Rename>,
    ) -> Result<(), BackupError> {
        for (first_key, text) in split_segment(keys) {
            let number = replaced.take().unwrap_or_else(|| self.take_number());
            let staged = format!("{STAGING_DIR}/{number}.jsonl");
            self.folder.root.stage_file(&staged, &text)?;
            self.segments.insert(first_key, number);
            renames.push((staged, self.segment_file(number)));
        }
        Ok(())
    }

    /// Allocates the number of a new segment.
    fn take_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }
}

/// Divides keys among segments of about [`SEGMENT_LEN`] bytes. The entries of one key stay
/// together. Returns the first key and the text of each segment.
fn split_segment(keys: KeyChanges) -> Vec<(String, Vec<u8>)> {
    let mut segments: Vec<(String, Vec<u8>)> = Vec::new();
    for (key, entries) in keys {
        if segments.last().is_none_or(|(_, text)| text.len() >= SEGMENT_LEN) {
            segments.push((key, Vec::new()));
        }
        if let Some((_, text)) = segments.last_mut() {
            entries.iter().for_each(|entry| format::push_line(text, entry));
        }
    }
    // A short last segment joins the one before it. Otherwise, a full segment would shed a tiny
    // file whenever a key is added to it.
    if let [.., (_, before), (_, rest)] = &mut segments[..]
        && rest.len() < SEGMENT_LEN
    {
        before.append(rest);
        segments.pop();
    }
    segments
}

fn read_segment(folder: &Folder, file: &str) -> Result<Segment, BackupError> {
    let text = folder.root.attempt("read", file, |_| std::fs::read(folder.locate_file(file)))?;
    Ok(Segment::parse(&text))
}

/// Reads a catalog key by key, in ascending order.
pub struct CatalogReader<'a> {
    folder: &'a Folder,
    prefix: String,
    /// The segments that are not read yet.
    files: VecDeque<String>,
    /// The rest of the present segment.
    entries: VecDeque<Entry>,
    /// The [`Segment::keys_before_damage`] of the present segment.
    keys_before_damage: BTreeSet<String>,
    /// The number of damaged lines that the reader has skipped so far.
    pub damaged_lines: u64,
}

impl CatalogReader<'_> {
    /// The key whose entries the next call of [`Self::next_key`] returns.
    pub fn peek_key(&mut self) -> Result<Option<&str>, BackupError> {
        while self.entries.is_empty() {
            let Some(file) = self.files.pop_front() else { break };
            let Segment { mut entries, damaged, keys_before_damage } =
                read_segment(self.folder, &file)?;
            self.keys_before_damage = keys_before_damage;
            entries.retain(|entry| entry.object.key.starts_with(&self.prefix));
            self.damaged_lines += damaged.len() as u64;
            self.entries = entries.into();
        }
        Ok(self.entries.front().map(|entry| entry.object.key.as_str()))
    }

    /// Whether a damaged line may have had a newer version than `entry`, which must come from the
    /// last call of [`Self::next_key`]. An entry whose file is outside `.mews` has no newer
    /// version, because only current versions are stored there.
    pub fn may_lack_newer_version(&self, entry: &Entry) -> bool {
        self.keys_before_damage.contains(&entry.object.key)
            && entry.content_file().is_some_and(|file| !format::is_in_tree(file))
    }

    /// All entries of the next key. The entries that belong to one run of the backup are in the
    /// order of the key's versions, the oldest first. Returns `None` at the end.
    pub fn next_key(&mut self) -> Result<Option<Vec<Entry>>, BackupError> {
        self.peek_key()?;
        let Some(first) = self.entries.front() else { return Ok(None) };
        let has_same_key = |entry: &&Entry| entry.object.key == first.object.key;
        let count = self.entries.iter().take_while(has_same_key).count();
        Ok(Some(self.entries.drain(..count).collect()))
    }
}
