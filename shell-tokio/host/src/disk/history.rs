//! The files of the [history](mews_core::history): a current and a previous one for each section.
//!
//! Requests only append to memory. A thread writes the files, and never syncs them.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{self, SyncSender},
    },
    thread,
    time::{Duration, Instant},
};

use mews_core::{
    block::status::DiskStatus,
    daemon::plan,
    history::{
        Backlog, EntryKind, Record, Section,
        search::{Filter, Search, SearchResult},
    },
    store::reserve::SpaceReserve,
};
use tokio::sync::Semaphore;

use crate::{disk, mutex::Mutex, start::abort::AbortOnPanic};

/// The time for which entries gather, so that many share one write.
const WRITE_DELAY: Duration = Duration::from_secs(1);

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A failure that lasts counts again after this time, so that it returns after `mews disk clear`.
const RECOUNT_INTERVAL: Duration = Duration::from_hours(1);

const CURRENT: &str = "log";
const PREVIOUS: &str = "old";

pub struct HistoryFiles {
    dir: PathBuf,
    reserve: Arc<SpaceReserve>,
    /// Never locked during IO.
    backlogs: Mutex<BTreeMap<Section, Backlog>>,
    /// Lines whose write has failed. Locked while the files change.
    unwritten: Mutex<BTreeMap<Section, String>>,
    /// Never locked during IO.
    failures: Mutex<Option<WriteFailures>>,
    wake: SyncSender<()>,
    /// Searches take turns, because each occupies a thread.
    pub search_permit: Arc<Semaphore>,
}

struct WriteFailures {
    count: u64,
    counted_at: Instant,
    text: String,
}

impl HistoryFiles {
    fn new(meta: &Path, reserve: Arc<SpaceReserve>, wake: SyncSender<()>) -> Self {
        let (backlogs, unwritten, failures) = Default::default();
        let dir = meta.join(plan::HISTORY_DIR);
        let search_permit = Arc::new(Semaphore::new(1));
        Self { dir, reserve, backlogs, unwritten, failures, wake, search_permit }
    }

    /// Starts the thread, which ends with the process.
    pub fn start(meta: &Path, reserve: Arc<SpaceReserve>) -> io::Result<Arc<Self>> {
        let (wake, wakes) = mpsc::sync_channel(2);
        let history = Arc::new(Self::new(meta, reserve, wake));
        let files = Arc::clone(&history);
        thread::Builder::new().name("history".to_owned()).spawn(move || {
            let _abort = AbortOnPanic::new("the thread that writes the history");
            for () in &wakes {
                // A second wake ends the delay.
                let _ = wakes.recv_timeout(WRITE_DELAY);
                if let Err(error) = files.write_backlogs() {
                    log::warn!("{error}. New entries wait in memory; check the disk");
                    while files.write_backlogs().is_err() {
                        thread::sleep(RETRY_DELAY);
                    }
                }
            }
        })?;
        Ok(history)
    }

    pub fn append_record(&self, record: &Record) {
        let mut backlogs = self.backlogs.lock();
        // If the channel is full, the thread wakes anyway.
        let wake = || {
            let _ = self.wake.try_send(());
        };
        let backlog = backlogs.entry(record.section).or_insert_with(|| {
            wake();
            Backlog::default()
        });
        backlog.push(&record.line);
        if backlog.is_filling_up() || record.section.kind == EntryKind::Change {
            wake();
        }
    }

    pub fn write_backlogs(&self) -> Result<(), String> {
        let mut unwritten = self.unwritten.lock();
        let mut result = Ok(());
        for section in Section::list_all() {
            let take_backlog = || self.backlogs.lock().remove(&section).map(Backlog::into_text);
            let earlier = unwritten.remove(&section).into_iter();
            for text in earlier.chain(std::iter::once_with(take_backlog).flatten()) {
                if let Err(error) = self.write_lines(section, &text) {
                    unwritten.insert(section, text);
                    let text = format!("cannot write to {}: {error}", self.dir.display());
                    // A full disk is a problem of its own, and no damage.
                    if !matches!(
                        error.kind(),
                        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
                    ) {
                        self.count_failure(&text);
                    }
                    result = Err(text);
                    break;
                }
            }
        }
        result
    }

    fn count_failure(&self, text: &str) {
        let mut failures = self.failures.lock();
        if failures.as_ref().is_none_or(|known| known.counted_at.elapsed() >= RECOUNT_INTERVAL) {
            let count = failures.as_ref().map_or(0, |known| known.count) + 1;
            *failures =
                Some(WriteFailures { count, counted_at: Instant::now(), text: text.into() });
        }
    }

    /// Adds the failed writes to the errors of the metadata disk.
    pub fn add_failures_to(&self, disk: &mut DiskStatus) {
        if let Some(WriteFailures { count, text, .. }) = &*self.failures.lock() {
            disk.errors.write += count;
            disk.seen.get_or_insert_with(|| text.clone());
        }
    }

    fn locate_file(&self, Section { kind, actor }: Section, extension: &str) -> PathBuf {
        self.dir.join(format!("{}-{}.{extension}", actor.name(), kind.name()))
    }

    fn write_lines(&self, section: Section, text: &str) -> io::Result<()> {
        // The database needs the reserve for the deletions that free the disk.
        if self.reserve.is_disk_full().map_err(io::Error::other)? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let path = self.locate_file(section, CURRENT);
        let mut len = disk::if_found(fs::metadata(&path))?.map_or(0, |file| file.len());
        if len == 0 {
            disk::create_dirs(&self.dir)?;
        } else if len + text.len() as u64 > section.max_file_bytes() as u64 {
            fs::rename(&path, self.locate_file(section, PREVIOUS))?;
            len = 0;
        }
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(plan::SECRET_MODE)
            .open(path)?;
        // A power failure may have torn the last line.
        let mut last = *b"\n";
        file.read_at(&mut last, len.saturating_sub(1))?;
        if last != *b"\n" {
            file.write_all_at(b"\n", len)?;
            len += 1;
        }
        // A retry must not repeat lines.
        file.write_all_at(text.as_bytes(), len).or_else(|error| file.set_len(len).and(Err(error)))
    }

    /// Also finds the entries that are not written yet.
    pub fn search_entries(&self, filter: Filter) -> Result<SearchResult, String> {
        let mut search = Search::new(filter);
        for section in Section::list_all() {
            if search.needs_section(section) {
                let searched = self.search_section(section, &mut search);
                searched.map_err(|error| format!("cannot read {}: {error}", self.dir.display()))?;
            }
        }
        Ok(search.finish())
    }

    fn search_section(&self, section: Section, search: &mut Search) -> io::Result<()> {
        let open = |extension| {
            let file = disk::if_found(File::open(self.locate_file(section, extension)))?;
            file.map(|file| file.metadata().map(|metadata| file.take(metadata.len()))).transpose()
        };
        let unwritten = self.unwritten.lock();
        let files = [open(PREVIOUS)?, open(CURRENT)?];
        let backlog = self.backlogs.lock().get(&section).cloned().unwrap_or_default();
        let waiting = unwritten.get(&section).cloned().unwrap_or_default() + &backlog.into_text();
        drop(unwritten);
        let is_rotated = files[0].is_some();
        for line in files.into_iter().flatten().flat_map(|file| BufReader::new(file).split(b'\n')) {
            search.add_line(section, is_rotated, &line?);
        }
        waiting.lines().for_each(|line| search.add_line(section, is_rotated, line.as_bytes()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mews_core::{
        block::checks::{CommitState, describe_metadata_dir},
        history::{Action, ActorKind, RequestFacts},
        time::Timestamp,
    };

    use super::*;

    fn open_files(meta: &Path, reserved_bytes: u64) -> HistoryFiles {
        let reserve =
            SpaceReserve::new(Arc::new(disk::StdDisk::new(meta)), ".", Some(reserved_bytes));
        HistoryFiles::new(meta, Arc::new(reserve), mpsc::sync_channel(1).0)
    }

    fn encode_change(actor: ActorKind, key: &str) -> Record {
        let action =
            Action { kind: EntryKind::Change, operation: "Put", key, detail: "", failure: "" };
        Record::encode(
            Timestamp(1),
            None,
            &RequestFacts { actor, ..RequestFacts::default() },
            action,
        )
    }

    fn search_key(files: &HistoryFiles) -> SearchResult {
        files
            .search_entries(Filter { key: Some("k".to_owned()), limit: 9, ..Filter::default() })
            .unwrap()
    }

    #[test]
    fn a_flood_displaces_only_its_own_section() {
        let meta = tempfile::tempdir().unwrap();
        let files = open_files(meta.path(), 0);
        files.append_record(&encode_change(ActorKind::Admin, "k"));
        files.append_record(&encode_change(ActorKind::Client, "k"));
        let flood = encode_change(ActorKind::Client, &"x".repeat(1000));
        for _ in 0..3 {
            (0..1100).for_each(|_| files.append_record(&flood));
            files.write_backlogs().unwrap();
        }
        let found = search_key(&open_files(meta.path(), 0));
        assert!(found.entries.iter().map(|entry| entry.section.actor).eq([ActorKind::Admin]));
        assert!(found.beginnings.into_keys().eq([flood.section]));
    }

    #[test]
    fn entries_wait_in_memory_while_the_disk_is_full() {
        let meta = tempfile::tempdir().unwrap();
        let mut files = open_files(meta.path(), u64::MAX / 2);
        for count in 1..=3 {
            files.append_record(&encode_change(ActorKind::Admin, "k"));
            assert!(files.write_backlogs().is_err());
            assert_eq!(search_key(&files).entries.len(), count);
        }
        files.reserve = open_files(meta.path(), 0).reserve;
        files.write_backlogs().unwrap();
        for files in [files, open_files(meta.path(), 0)] {
            assert_eq!(search_key(&files).entries.len(), 3);
        }
    }

    #[test]
    fn failed_write_is_a_disk_error_unless_the_disk_is_full() {
        for (reserved_bytes, errors) in [(0, 1), (u64::MAX / 2, 0)] {
            let meta = tempfile::tempdir().unwrap();
            let files = open_files(meta.path(), reserved_bytes);
            fs::write(&files.dir, "no folder").unwrap();
            files.append_record(&encode_change(ActorKind::Admin, "k"));
            assert!(files.write_backlogs().is_err() && files.write_backlogs().is_err());
            let unmeasured = Err("not measured".to_owned());
            let mut disk =
                describe_metadata_dir("", &unmeasured, Timestamp(1), CommitState::Flowing, None);
            files.add_failures_to(&mut disk);
            assert_eq!(disk.errors.write, errors);
        }
    }

    #[test]
    fn a_torn_line_spares_the_next_entry() {
        let meta = tempfile::tempdir().unwrap();
        let files = open_files(meta.path(), 0);
        let record = encode_change(ActorKind::Admin, "k");
        files.write_lines(record.section, &record.line[..9]).unwrap();
        files.write_lines(record.section, &record.line).unwrap();
        let found = search_key(&files);
        assert_eq!((found.entries.len(), found.damaged_lines), (1, 1));
    }
}
