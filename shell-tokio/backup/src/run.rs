//! One run of a backup, bucket by bucket.

use std::{
    cell::OnceCell,
    collections::BTreeSet,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use mews_admin_api::api::{BucketRecord, ObjectRecord};
use mews_base::{date, time::Timestamp};

use crate::{
    catalog,
    error::BackupError,
    expiry,
    fetch::Transfer,
    folder::Folder,
    format::{BucketState, Identity, KeyRecord, RunRecord},
    names::{PathChooser, name_bucket},
    report::{RunProgress, RunReport},
    source::Source,
    walk::walk_bucket,
};

pub struct RunOptions {
    /// All buckets of the store.
    pub buckets: Vec<BucketRecord>,
    /// The names of the buckets to copy; empty for all. The others stay in the backup as they are.
    pub selection: Vec<String>,
    pub keys: Option<Vec<KeyRecord>>,
    /// `None` keeps the value of the last run.
    pub keep: Option<Duration>,
    /// The times of all clocks at hand. Expiry follows the earliest, and the run is dated by the latest.
    pub clocks: Vec<Timestamp>,
    pub threads: usize,
    /// In bytes per second.
    pub rate: Option<u64>,
    /// Whether to read all files, and copy damaged ones again.
    pub repairs: bool,
    /// Whether the operator has agreed to decrypted copies of SSE-S3 objects. The backup remembers that.
    pub decrypts: bool,
    /// Reasons that are known beforehand why the run is incomplete.
    pub omissions: Vec<String>,
}

/// The person or program that has started a run.
pub trait Operator {
    /// Called about four times a second.
    fn show_progress(&self, progress: &RunProgress);

    /// Asks whether SSE-S3 objects may be stored decrypted. Called once at most, at the first of them.
    fn confirm_decryption(&self) -> bool;
}

/// The state that the buckets of a run share.
pub struct Run<'a> {
    pub folder: &'a Folder,
    pub source: &'a dyn Source,
    pub operator: &'a dyn Operator,
    pub transfer: Transfer,
    pub threads: usize,
    pub repairs: bool,
    decrypts: OnceCell<bool>,
}

impl Run<'_> {
    pub fn allows_decryption(&self, versions: &[ObjectRecord]) -> bool {
        if versions.iter().any(|it| it.encryption.as_deref() == Some(ObjectRecord::SSE_S3)) {
            self.decrypts.get_or_init(|| self.operator.confirm_decryption());
        }
        self.decrypts.get() == Some(&true)
    }

    fn copy_buckets(
        &self,
        record: &mut RunRecord,
        selected: &BTreeSet<String>,
        report: &mut RunReport,
    ) -> Result<(), BackupError> {
        let root = &self.folder.root;
        for state in record.buckets.iter_mut().filter(|state| selected.contains(&state.folder)) {
            PathChooser::new(root, &state.folder, report.run)?.create_folder("")?;
            let before = report.progress;
            if walk_bucket(self, state, self.source.list_keys(&state.bucket), report)? {
                state.objects = Some(report.progress.objects - before.objects);
                state.bytes = report.progress.bytes - before.bytes;
            }
            self.folder.recover()?;
        }
        let kept: BTreeSet<&String> = record.buckets.iter().map(|state| &state.folder).collect();
        for folder in
            catalog::list_buckets(self.folder)?.into_iter().filter(|it| !kept.contains(it))
        {
            let deleted = BucketState { folder, ..BucketState::default() };
            walk_bucket(self, &deleted, Box::new(std::iter::empty()), report)?;
            root.remove_empty_folder(&deleted.folder)?;
        }
        Ok(())
    }
}

/// The buckets after the run, and the folders of those that it copies.
fn plan_buckets(
    buckets: Vec<BucketRecord>,
    selection: &[String],
    previous: Vec<BucketState>,
) -> Result<(Vec<BucketState>, BTreeSet<String>), BackupError> {
    let to_state = |bucket: BucketRecord| BucketState {
        folder: name_bucket(&bucket, &previous),
        bucket,
        ..BucketState::default()
    };
    let mut states: Vec<_> = buckets.into_iter().map(to_state).collect();
    if let Some(name) = selection.iter().find(|name| !states.iter().any(|it| it.is_named(name))) {
        return Err(BackupError::UnknownBucket(name.clone()));
    }
    states.retain(|it| selection.is_empty() || selection.iter().any(|name| it.is_named(name)));
    let mut selected = BTreeSet::new();
    for state in &mut states {
        // Two buckets claim one alias while that is being moved.
        if !selected.insert(state.folder.clone()) {
            let nameless = BucketRecord { global_aliases: Vec::new(), ..state.bucket.clone() };
            state.folder = name_bucket(&nameless, &[]);
            selected.insert(state.folder.clone());
        }
    }
    let is_carried = |it: &BucketState| !selection.is_empty() && !selected.contains(&it.folder);
    states.extend(previous.into_iter().filter(is_carried));
    states.sort_by(|one, other| one.folder.cmp(&other.folder));
    Ok((states, selected))
}

/// Brings a folder that was opened for a run up to date. An error means that no run was recorded.
pub fn run_backup(
    folder: &mut Folder,
    source: &dyn Source,
    options: RunOptions,
    operator: &dyn Operator,
) -> Result<RunReport, BackupError> {
    let begun = Instant::now();
    let identity = folder.identity.clone().ok_or(BackupError::ReadOnly)?;
    let numbers = folder.list_runs()?;
    let previous = numbers.iter().rev().find_map(|number| folder.read_run(*number).ok());
    let (mut buckets, selected) =
        plan_buckets(options.buckets, &options.selection, previous.unwrap_or_default().buckets)?;
    let keep = options.keep.unwrap_or(Duration::from_secs(identity.keep_secs));
    let number = identity.last_run.max(numbers.last().copied().unwrap_or(0)) + 1;
    let mut report = RunReport { run: number, keep, ..RunReport::default() };
    report.is_selective = !options.selection.is_empty();
    options.omissions.into_iter().for_each(|text| report.omissions.add(text));
    let earliest = options.clocks.iter().min().copied().unwrap_or_default();
    expiry::expire_runs(folder, earliest, keep, &mut report.omissions)?;
    let decrypts = identity.decrypts || options.decrypts;
    let identity = Identity { last_run: number, keep_secs: keep.as_secs(), decrypts, ..identity };
    folder.update_identity(identity.clone())?;

    let started = options.clocks.iter().max().copied().unwrap_or_default();
    for state in buckets.iter_mut().filter(|state| selected.contains(&state.folder)) {
        state.copied_in_run = number;
    }
    let time = date::to_iso8601(started);
    let mut record = RunRecord { number, started: time, buckets, ..RunRecord::default() };
    folder.write_run(&record)?;
    if let Some(Err(error)) = options.keys.map(|keys| folder.write_keys(number, keys)) {
        report.omissions.add(format!("access keys: {error}"));
    }
    let run = Run {
        folder,
        source,
        operator,
        transfer: Transfer { rate: options.rate, ..Transfer::default() },
        threads: options.threads,
        repairs: options.repairs,
        decrypts: if decrypts { true.into() } else { OnceCell::new() },
    };
    let copied = run.copy_buckets(&mut record, &selected, &mut report);
    report.progress.copied_bytes = run.transfer.copied_bytes.load(Ordering::Relaxed);
    let decrypts = run.decrypts.get() == Some(&true);
    record.omissions = report.omissions.count;
    record.finished = copied.is_ok().then(|| date::to_iso8601(started.after(begun.elapsed())));
    let recorded = folder
        .recover()
        .and_then(|()| folder.update_identity(Identity { decrypts, ..identity }))
        .and_then(|()| folder.write_run(&record));
    report.abort = copied.and(recorded).err();
    Ok(report)
}
