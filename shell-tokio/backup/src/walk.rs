//! One *pass* over a bucket: compares the store's listing with the backup's catalog, key by key.
//!
//! The calling thread decides which keys need work. Most need none, which costs only a look at the
//! size and the time of a file. The others go to copying threads, which fetch the new contents into
//! temporary files. The calling thread then commits the results in batches, so an interrupted run
//! keeps most of its work.
//!
//! The *catalog* is the backup's index; it has an *entry* for each version, also for deleted ones.
//! The *tree* is the ordinary folders of the backup, which have the current versions. A *folder
//! marker* is an empty object whose key ends with a slash; in the tree, it is a folder.
//!
//! When a key gets a new path in the tree, an empty temporary file of that name *reserves* the path
//! until the commit. So two keys never choose names that the file system takes for equal.

use std::{
    fs::Metadata,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Mutex, PoisonError,
        atomic::Ordering,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    time::{Duration, Instant},
};

use mews_admin_api::api::{BucketRecord, ObjectRecord};

use crate::{
    catalog::{Catalog, KeyChanges},
    context::RunContext,
    durable::parent_of,
    error::BackupError,
    fetch::{KeyFetcher, has_size_of, has_time_of},
    folder::RESERVE_FILE,
    format::{BucketState, Entry, STAGING_DIR, has_content, is_folder_marker, is_in_tree},
    journal::Journal,
    merge::{
        add_lost_history, is_cut_short, is_rolled_back, list_present_versions, unite_versions,
    },
    names::PathChooser,
    placement::{KeyOutcome, KeyTask},
    report::RunReport,
    source::{Coverage, KeyListing, ListError},
};

/// A batch is committed once it has this many entries. The queue of the copying threads may hold
/// the same number of entries, so that the threads have work during a commit.
const BATCH_ENTRIES: usize = if cfg!(test) { 8 } else { 2000 };

/// A batch is also committed after this time. A killed run loses only the copies since that commit.
const COMMIT_INTERVAL: Duration = Duration::from_secs(10);

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// The disk space that a pass reserves for its last commit, in case the disk becomes full. It is
/// enough for a few files of the catalog, the journal, and new folders.
const RESERVE_LEN: usize = if cfg!(test) { 1 << 10 } else { 4 << 20 };

const DAMAGED_RECORD: &str =
    "its record in the store is damaged; see `mews status`, or upload or delete the object";

/// Whether this run has passed over the bucket before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassKind {
    /// Besides copying changes, this pass checks the files of unchanged keys. It also tries again
    /// to copy the versions that earlier runs could not read.
    First,
    /// Only looks for keys that have changed since the previous pass.
    Repeated,
}

/// How a pass over a bucket has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassEnd {
    /// The catalog had exactly the listed versions already.
    Unchanged,
    Changed,
    /// The listing was not read to its end.
    Incomplete,
}

/// Travels with a task to a copying thread and back, so that the result can be committed.
struct Ticket {
    key: String,
    /// The number of old entries and listed versions, as a measure of the memory that the task
    /// needs.
    entries: usize,
    /// If the key's file goes away, the folders above it are removed while they are empty. That
    /// removal stops at this folder: the nearest one that has a folder marker, or else the bucket's
    /// folder.
    kept_folder: String,
}

type TaskQueue = Mutex<Receiver<(Ticket, KeyTask)>>;
type TaskResult = (Ticket, Result<KeyOutcome, BackupError>);

/// What a pass does with one key.
enum KeyPlan {
    /// The backup is up to date.
    Skip,
    Fetch {
        /// The path in the tree for the current version. `None` if the key has no current object.
        place: Option<String>,
        /// Whether the key has no file at `place` yet, so that an empty temporary file reserves
        /// that path.
        is_reserved: bool,
    },
}

/// The results that are not committed yet.
#[derive(Default)]
struct Batch {
    changes: KeyChanges,
    journal: Journal,
    /// The sum of [`Ticket::entries`].
    entries: usize,
}

struct BucketWalk<'a> {
    run: &'a RunContext<'a>,
    report: &'a mut RunReport,
    /// The name of the bucket's folder.
    bucket_folder: &'a str,
    bucket: &'a BucketRecord,
    kind: PassKind,
    catalog: Catalog<'a>,
    paths: PathChooser<'a>,
    tasks: Sender<(Ticket, KeyTask)>,
    results: Receiver<TaskResult>,
    /// The sum of [`Ticket::entries`] for the tasks that have not returned yet.
    queued_entries: usize,
    batch: Batch,
    last_commit: Instant,
    last_progress: Instant,
    /// The key and the folder of each folder marker above the present key, the outermost first.
    markers: Vec<(String, String)>,
    /// Whether the disk space for the last commit is reserved. A pass without work writes nothing.
    has_reserve: bool,
    /// Whether any key differed from the catalog.
    has_changes: bool,
}

/// Updates the catalog and the files of a bucket, so that they match this listing.
pub fn walk_bucket(
    run: &RunContext<'_>,
    state: &BucketState,
    listing: KeyListing<'_>,
    kind: PassKind,
    report: &mut RunReport,
) -> Result<PassEnd, BackupError> {
    let RunContext { source, transfer, repairs, .. } = run;
    let root = &run.folder.root;
    let name = state.folder.as_str();
    let number = report.run;
    let (tasks, queue) = mpsc::channel();
    let (finished, results) = mpsc::channel();
    let queue = &Mutex::new(queue);
    std::thread::scope(|scope| {
        for finished in std::iter::repeat_n(finished, run.threads) {
            scope.spawn(move || {
                let fetcher = KeyFetcher {
                    root,
                    bucket_folder: name,
                    bucket: &state.bucket,
                    reader: source.open_reader(),
                    transfer,
                    run: number,
                    repairs: *repairs,
                };
                serve_tasks(fetcher, queue, &finished);
            });
        }
        let mut walk = BucketWalk {
            run,
            report,
            bucket_folder: name,
            bucket: &state.bucket,
            kind,
            catalog: Catalog::open(run.folder, name)?,
            paths: PathChooser::new(root, name, number)?,
            tasks,
            results,
            queued_entries: 0,
            batch: Batch::default(),
            last_commit: Instant::now(),
            last_progress: Instant::now(),
            markers: Vec::new(),
            has_reserve: false,
            has_changes: false,
        };
        // Once an error is stored in `abort`, the copying threads skip their remaining tasks.
        walk.run_pass(listing).map_err(|error| transfer.abort.get_or_init(|| error).clone())
    })
}

/// The loop of a copying thread. It answers each task, until the pass closes the queue. The first
/// error of any thread aborts all later tasks.
fn serve_tasks(mut fetcher: KeyFetcher<'_>, queue: &TaskQueue, finished: &Sender<TaskResult>) {
    let abort = &fetcher.transfer.abort;
    loop {
        let received = queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok((ticket, task)) = received else { return };
        let result = match abort.get() {
            Some(error) => Err(error.clone()),
            // A panic must become a result, or the pass would wait for this task for ever.
            None => catch_unwind(AssertUnwindSafe(|| fetcher.fetch_key(task)))
                .unwrap_or(Err(BackupError::ThreadsEnded)),
        };
        if let Err(error) = &result {
            abort.get_or_init(|| error.clone());
        }
        if finished.send((ticket, result)).is_err() {
            return;
        }
    }
}

impl BucketWalk<'_> {
    /// Compares all keys, waits for the copying threads, and commits the last batch. If a thread
    /// has failed, the keys that were finished before are still committed.
    fn run_pass(&mut self, listing: KeyListing<'_>) -> Result<PassEnd, BackupError> {
        let is_complete = self.compare_keys(listing)?;
        self.report.set_aside += self.paths.set_aside;
        // No task may stay queued, so this call waits for all copying threads.
        self.collect_results(0)?;
        self.run.folder.root.remove_file(RESERVE_FILE)?;
        self.commit_batch()?;
        if let Some(error) = self.run.transfer.abort.get() {
            return Err(error.clone());
        }
        Ok(match (is_complete, self.has_changes) {
            (false, _) => PassEnd::Incomplete,
            (true, true) => PassEnd::Changed,
            (true, false) => PassEnd::Unchanged,
        })
    }

    /// Reads the listing and the catalog side by side; both are sorted by key. Returns false if the
    /// listing was not read to its end. The remaining keys of the catalog then stay as they are.
    fn compare_keys(&mut self, listing: KeyListing<'_>) -> Result<bool, BackupError> {
        let mut stored = self.catalog.read_keys("");
        let mut previous_key: Option<String> = None;
        for listed in listing {
            let key = match check_order(&listed, previous_key.as_ref()) {
                Ok(key) => key,
                Err(reason) => {
                    let name = self.bucket_folder;
                    self.report.omissions.add(format!("bucket {name}: cannot list it: {reason}"));
                    return Ok(false);
                }
            };
            let key = previous_key.insert(key).as_str();
            // The store no longer has the keys that come before this one in the catalog.
            while stored.peek_key()?.is_some_and(|stored_key| stored_key < key) {
                self.compare_key(stored.next_key()?.unwrap_or_default(), Vec::new())?;
            }
            let old = if stored.peek_key()? == Some(key) { stored.next_key()? } else { None };
            let old = old.unwrap_or_default();
            match listed {
                Ok(versions) => self.compare_key(old, versions)?,
                // Any other error has ended the pass above.
                Err(_) => self.omit_key(key, &old, DAMAGED_RECORD),
            }
            if self.run.transfer.is_aborted() {
                return Ok(false);
            }
        }
        while let Some(old) = stored.next_key()? {
            self.compare_key(old, Vec::new())?;
        }
        Ok(true)
    }

    /// Compares one key, and hands it to a copying thread if it needs work. `old` has its entries
    /// in the catalog, and `listed` its versions in the store. Either may be empty.
    fn compare_key(
        &mut self,
        old: Vec<Entry>,
        listed: Vec<ObjectRecord>,
    ) -> Result<(), BackupError> {
        let listed = self.add_unlisted_versions(&old, listed);
        let Some(object) = listed.first().or(old.first().map(|entry| &entry.object)) else {
            return Ok(());
        };
        let key = object.key.clone();
        match self.plan_key(&key, &old, &listed) {
            Ok(KeyPlan::Skip) => self.report.count_entries(self.bucket_folder, &old),
            Ok(KeyPlan::Fetch { place, is_reserved }) => {
                self.has_changes |= !matches_catalog(&old, &listed);
                let decrypts = self.run.allows_decryption(&listed);
                self.queue_task(KeyTask { key, old, listed, place, is_reserved, decrypts })?;
            }
            Err(error) if error.is_local() => self.omit_key(&key, &old, &error.to_string()),
            Err(error) => return Err(error),
        }
        self.collect_results(BATCH_ENTRIES)
    }

    /// Reports a key that this run cannot copy. Its `old` entries stay present, so they do not
    /// expire.
    fn omit_key(&mut self, key: &str, old: &[Entry], reason: &str) {
        self.report.omissions.add(format!("{}/{key}: {reason}", self.bucket_folder));
        self.report.count_entries(self.bucket_folder, old);
    }

    /// The versions that a key shall have in the backup. Usually, these are the `listed` versions.
    ///
    /// An export from only some nodes (`Partial`), a store that reports lost data (`AfterLoss`) and
    /// a bucket with an unfinished restore may fail to list versions that nobody has deleted. Such
    /// versions are added from `old`, the key's entries in the catalog.
    fn add_unlisted_versions(
        &mut self,
        old: &[Entry],
        listed: Vec<ObjectRecord>,
    ) -> Vec<ObjectRecord> {
        let wanted = match self.run.coverage {
            Coverage::Partial if !old.is_empty() => unite_versions(old, listed.clone()),
            Coverage::Whole | Coverage::AfterLoss if self.may_be_lost(old, &listed) => {
                list_present_versions(old).cloned().collect()
            }
            // A client may have written the key again since the rollback. Its lost versions must
            // still count as missing, or the run would end the warning about the rollback, and the
            // owner would never learn of their loss.
            Coverage::AfterLoss if self.report.is_rolled_back => add_lost_history(old, &listed),
            Coverage::Whole | Coverage::AfterLoss | Coverage::Partial => return listed,
        };
        if wanted != listed {
            self.report.left_in_place += 1;
        }
        wanted
    }

    /// Whether the store lacks the newest versions of a key, and these are taken for lost, not for
    /// deleted. `old` has the key's entries in the catalog.
    fn may_be_lost(&self, old: &[Entry], listed: &[ObjectRecord]) -> bool {
        let Some(entry) = old.first() else { return false };
        let is_outdated = match self.run.coverage {
            Coverage::AfterLoss => is_rolled_back(old, listed),
            // The unfinished restore may have yet to override this delete marker.
            Coverage::Whole | Coverage::Partial => {
                listed.last().is_some_and(|newest| newest.delete_marker)
                    && list_present_versions(old).last().is_some_and(|it| !it.delete_marker)
            }
        };
        self.run.keeping_vanished_keys.contains(self.bucket_folder)
            && (is_cut_short(old, listed) || is_outdated)
            && !self.run.source.excludes_key(self.bucket, &entry.object.key)
    }

    /// Decides whether a key needs work, and chooses the path for its current version.
    fn plan_key(
        &mut self,
        key: &str,
        old: &[Entry],
        listed: &[ObjectRecord],
    ) -> Result<KeyPlan, BackupError> {
        // Forgets the folder markers that are not above this key.
        while self.markers.last().is_some_and(|(marker, _)| !key.starts_with(marker.as_str())) {
            self.markers.pop();
        }
        let mut files = old.iter().filter_map(|entry| entry.file.as_deref());
        let old_place = files.find(|file| is_in_tree(file));
        let found = match old_place {
            Some(path) => self.run.folder.root.examine(path)?,
            None => None,
        };
        let place = match listed.last() {
            Some(current) if !current.delete_marker => {
                Some(self.choose_place(current, old_place.zip(found.as_ref()))?)
            }
            Some(_) | None => None,
        };
        let has_disappeared = old_place.is_some() && found.is_none();
        let is_in_place = place.as_deref() == old_place && !has_disappeared;
        let looks_edited = match (listed.last(), &found) {
            (Some(current), Some(found)) if has_content(current) => {
                !has_size_of(found, current) || !has_time_of(found, current)
            }
            _ => false,
        };

        if matches_catalog(old, listed) {
            if self.kind == PassKind::Repeated {
                return Ok(KeyPlan::Skip);
            }
            let must_read_files = self.run.repairs && !listed.is_empty();
            if is_in_place && !looks_edited && !must_read_files && self.has_all_files(old)? {
                return Ok(KeyPlan::Skip);
            }
        }
        if let Some(path) = old_place {
            self.paths.check_parents(path)?;
        }
        Ok(KeyPlan::Fetch { place, is_reserved: !is_in_place })
    }

    /// Chooses the path in the tree for the current version of a key. `existing` is the path that
    /// the key has in the tree already, with the metadata of that file.
    ///
    /// The preferred path is `BUCKET/KEY`, and a key that has this path keeps it. A key may have
    /// another path because the preferred one was taken. The preferred path is then tried again, in
    /// case it has become free.
    fn choose_place(
        &mut self,
        current: &ObjectRecord,
        existing: Option<(&str, &Metadata)>,
    ) -> Result<String, BackupError> {
        let key = current.key.as_str();
        if is_folder_marker(current) {
            let place = match existing {
                Some((path, _)) if self.paths.is_plain(key, path) => path.to_owned(),
                Some(_) | None => self.paths.create_folder(key)?,
            };
            self.markers.push((key.to_owned(), parent_of(&place).to_owned()));
            return Ok(place);
        }
        let own_file = existing.filter(|(_, found)| found.is_file()).map(|(path, _)| path);
        match own_file {
            Some(path) if self.paths.is_plain(key, path) => Ok(path.to_owned()),
            Some(_) | None => self.paths.choose_file(key, own_file),
        }
    }

    /// Whether each version that the store still has is in the backup. Files outside the tree must
    /// have the right size; the caller has examined the file in the tree.
    fn has_all_files(&self, entries: &[Entry]) -> Result<bool, BackupError> {
        for entry in entries {
            if !entry.is_present() || !has_content(&entry.object) {
                continue;
            }
            let (Some(file), None) = (&entry.file, &entry.missing) else { return Ok(false) };
            if is_in_tree(file) {
                continue;
            }
            let found = self.run.folder.root.examine(file)?;
            if !found.is_some_and(|found| has_size_of(&found, &entry.object)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Hands a key to the copying threads. Before the first key of a pass, the function writes a
    /// filler file. If the disk becomes full, deleting that file makes room for the last commit.
    fn queue_task(&mut self, task: KeyTask) -> Result<(), BackupError> {
        if !self.has_reserve {
            self.has_reserve = true;
            self.run.folder.root.create_folders(STAGING_DIR)?;
            self.run.folder.root.stage_file(RESERVE_FILE, &vec![0xff; RESERVE_LEN])?;
        }
        let kept_folder =
            self.markers.last().map_or(self.bucket_folder, |(_, path)| path).to_owned();
        let entries = task.old.len() + task.listed.len();
        self.queued_entries += entries;
        let ticket = Ticket { key: task.key.clone(), entries, kept_folder };
        self.tasks.send((ticket, task)).map_err(|_| BackupError::ThreadsEnded)
    }

    /// Takes the results that the copying threads have finished, and commits a batch when it is
    /// due. Waits for further results while the threads have more than `queued_max` entries to do.
    fn collect_results(&mut self, queued_max: usize) -> Result<(), BackupError> {
        loop {
            self.show_progress_if_due();
            let is_commit_due = self.batch.entries >= BATCH_ENTRIES
                || self.last_commit.elapsed() >= COMMIT_INTERVAL;
            // An abort may mean a full disk. Then the commit must wait until the filler file
            // `RESERVE_FILE` is deleted.
            if is_commit_due && !self.run.transfer.is_aborted() {
                self.commit_batch()?;
            }
            let must_wait = self.queued_entries > queued_max;
            let timeout = if must_wait { PROGRESS_INTERVAL } else { Duration::ZERO };
            match self.results.recv_timeout(timeout) {
                Ok((ticket, result)) => {
                    self.queued_entries -= ticket.entries;
                    // An error can be ignored here. The thread has also stored it in
                    // `transfer.abort`, from where `run_pass` returns it.
                    if let Ok(outcome) = result {
                        self.add_outcome(ticket, outcome);
                    }
                }
                Err(RecvTimeoutError::Timeout) if must_wait => {}
                Err(RecvTimeoutError::Timeout) => return Ok(()),
                Err(RecvTimeoutError::Disconnected) => return Err(BackupError::ThreadsEnded),
            }
        }
    }

    fn show_progress_if_due(&mut self) {
        if self.last_progress.elapsed() < PROGRESS_INTERVAL {
            return;
        }
        self.last_progress = Instant::now();
        self.report.progress.copied_bytes = self.run.transfer.copied_bytes.load(Ordering::Relaxed);
        self.run.operator.show_progress(&self.report.progress);
    }

    /// Counts the result for one key in the report, and adds it to the next commit.
    fn add_outcome(&mut self, ticket: Ticket, outcome: KeyOutcome) {
        let KeyOutcome { entries, is_changed, renames, vacated, copied, repaired } = outcome;
        self.report.count_entries(self.bucket_folder, &entries);
        self.report.progress.copied += copied;
        self.report.repaired += repaired;
        self.has_changes |= is_changed;
        let batch = &mut self.batch;
        batch.entries += ticket.entries;
        batch.journal.leave.extend(renames.leave);
        batch.journal.enter.extend(renames.enter);
        for folder in vacated {
            batch.journal.vacated.insert(folder, ticket.kept_folder.clone());
        }
        if is_changed && !entries.is_empty() {
            batch.changes.insert(ticket.key, entries);
        }
    }

    /// Puts the new files and the changed parts of the catalog into place, as one transaction.
    fn commit_batch(&mut self) -> Result<(), BackupError> {
        let Batch { changes, mut journal, .. } = std::mem::take(&mut self.batch);
        journal.enter.extend(self.catalog.stage_changes(changes)?);
        if !journal.enter.is_empty() {
            journal.commit(&self.run.folder.root)?;
        }
        self.last_commit = Instant::now();
        Ok(())
    }
}

/// The key of an item of a listing, if that key sorts after the previous one. In a listing that is
/// out of order, existing keys would look deleted.
fn check_order(
    listed: &Result<Vec<ObjectRecord>, ListError>,
    previous_key: Option<&String>,
) -> Result<String, String> {
    let key = match listed {
        Ok(versions) => versions.first().map(|first| &first.key),
        Err(ListError::DamagedKey(key)) => Some(key),
        Err(ListError::Failed(reason)) => return Err(reason.clone()),
    };
    match key {
        Some(key) if previous_key < Some(key) => Ok(key.clone()),
        Some(_) | None => Err("its keys are out of order".to_owned()),
    }
}

/// Whether the `listed` versions of a key are exactly those that its `entries` in the catalog
/// record as present.
fn matches_catalog(entries: &[Entry], listed: &[ObjectRecord]) -> bool {
    list_present_versions(entries).eq(listed)
}
