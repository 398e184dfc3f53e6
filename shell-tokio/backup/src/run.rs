//! One run of a backup, in five steps:
//!
//! 1. Apply the options that the backup remembers, and the owner's answers about deletions.
//! 2. Let old runs expire. This comes before the copy, so that a run can free a full disk.
//! 3. Record the run as unfinished, and mark the objects of vanished buckets as deleted. This comes
//!    before the copy, so that a run that fails there has already raised the question about them.
//! 4. Record the run without those buckets, and copy the others.
//! 5. Look for large deletions to ask the owner about, and record the run as finished.

use std::{
    cell::OnceCell,
    collections::BTreeSet,
    sync::atomic::Ordering,
    time::{Duration, Instant, SystemTime},
};

use mews_admin_api::api::BucketRecord;
use mews_base::{date, span::spell_duration, time::Timestamp};

use crate::{
    buckets::{BucketPlan, copy_buckets, plan_buckets, retire_buckets},
    catalog,
    context::{Operator, RunContext, Transfer},
    deletion::{self, Answer},
    error::BackupError,
    expiry,
    folder::Folder,
    format::{BucketState, Identity, KeyRecord, RunRecord},
    report::RunReport,
    rollback::{self, Recovery},
    shared_files,
    source::{Coverage, Source},
};

/// The file of a run counts all *omissions*, the items that the run could not copy, but describes
/// only this many.
const DESCRIBED_OMISSIONS_MAX: usize = 100;

pub struct RunOptions {
    /// All buckets of the store.
    pub buckets: Vec<BucketRecord>,
    /// The names of the buckets to copy; empty for all. The others stay in the backup as they are.
    pub selection: Vec<String>,
    /// The access keys to store with this run.
    pub keys: Option<Vec<KeyRecord>>,
    /// How long deleted objects stay. `None` uses the value that the backup remembers. With a
    /// `selection`, the backup remembers only a longer one, because it holds for all buckets.
    pub keep: Option<Duration>,
    /// The present time by each available clock, such as the store's and this machine's. The expiry
    /// uses the earliest, and the run is dated by the latest. So one wrong clock expires nothing
    /// early.
    pub clocks: Vec<Timestamp>,
    /// The number of keys that are copied at the same time.
    pub threads: usize,
    /// The limit of the transfer, in bytes per second.
    pub rate: Option<u64>,
    /// Whether to read all files, and copy damaged ones again.
    pub repairs: bool,
    /// Whether the operator agrees that objects with SSE-S3 are stored decrypted. The backup
    /// remembers an agreement.
    pub decrypts: bool,
    /// What the caller already knows to be missing, such as access keys that it could not read.
    pub omissions: Vec<String>,
    /// The problem because of which the source may have lost data, or may have a wrong clock. With
    /// such a problem, nothing expires.
    pub doubt: Option<String>,
    /// Whether an object that the source does not list counts as deleted.
    pub coverage: Coverage,
    /// The IDs of the buckets that a restore has not finished. The backup may have the only copies
    /// of their missing objects, so these neither count as deleted nor expire.
    pub unfinished: BTreeSet<String>,
    /// The owner's answers to questions about large deletions.
    pub answers: Vec<Answer>,
}

impl RunOptions {
    /// The time by which the run is dated.
    pub(crate) fn find_start_time(&self) -> Timestamp {
        self.clocks.iter().max().copied().unwrap_or_default()
    }
}

/// Brings a backup up to date. `folder` must come from [`Folder::open_for_run`].
///
/// An error means that no run was recorded. If a recorded run ends early, the report says why.
pub fn run_backup(
    folder: &mut Folder,
    source: &dyn Source,
    mut options: RunOptions,
    operator: &dyn Operator,
) -> Result<RunReport, BackupError> {
    let begun = Instant::now();
    let begun_by_wall_clock = SystemTime::now();
    let mut identity = folder.identity.clone().ok_or(BackupError::ReadOnly)?;
    options.coverage = rollback::choose_coverage(&mut identity, options.coverage);
    let coverage = options.coverage;
    let previous = folder.read_last_run()?.buckets;
    let BucketPlan {
        mut states,
        selected,
        keeping_vanished_keys,
        objects_left_in_place,
        unfinished,
        left_out,
        mut vanished,
    } = plan_buckets(&folder.root, source, &options, previous)?;
    let mut report = begin_run(folder, &mut identity, &options, &states, &selected)?;
    report.left_in_place = objects_left_in_place;
    report.lacks_keys = options.keys.is_none() && !folder.has_keys()?;
    note_unfinished_restores(&unfinished, &left_out, &mut report);

    let earliest = options.clocks.iter().min().copied().unwrap_or_default();
    let unselected = states.iter().map(|state| state.folder.clone());
    let mut unselected = BTreeSet::from_iter(unselected.chain(catalog::list_buckets(folder)?));
    unselected.retain(|bucket| report.is_selective && !selected.contains(bucket));
    expiry::expire_runs(folder, &identity, earliest, (&unfinished, &unselected), &mut report)?;
    shared_files::separate_after_move(folder, &mut identity)?;
    folder.update_identity(identity.clone())?;

    let started = options.find_start_time();
    for state in states.iter_mut().filter(|state| selected.contains(&state.folder)) {
        state.copied_in_run = report.run;
        state.during_restore = unfinished.contains(&state.folder);
    }
    let mut record = RunRecord {
        number: report.run,
        started: date::to_iso8601(started),
        after_loss: coverage == Coverage::AfterLoss,
        buckets: join_states(&states, &vanished),
        backup: Some(identity.clone()),
        ..RunRecord::default()
    };
    record_omissions(&mut record, &report);
    folder.write_run(&record)?;
    if let Some(keys) = options.keys
        && let Err(error) = folder.write_keys(report.run, keys)
    {
        report.omissions.add(format!("access keys: {error}"));
    }
    let mut run = RunContext {
        folder,
        source,
        operator,
        transfer: Transfer { rate: options.rate, ..Transfer::default() },
        threads: options.threads,
        repairs: options.repairs,
        coverage,
        keeping_vanished_keys,
        decrypts: if identity.decrypts { OnceCell::from(true) } else { OnceCell::new() },
    };
    let copied = retire_buckets(&mut run, &states, &mut vanished, &mut report).and_then(|()| {
        if record.buckets.len() > states.len() + vanished.len() {
            // Record the run without the retired buckets now. If it is killed during the copy, a
            // restore of it would otherwise create these buckets, empty.
            record.buckets = join_states(&states, &vanished);
            run.folder.write_run(&record)?;
        }
        copy_buckets(&mut run, &mut states, &selected, &mut report)
    });
    record.buckets = join_states(&states, &vanished);
    report.progress.copied_bytes = run.transfer.copied_bytes.load(Ordering::Relaxed);
    identity.decrypts = run.decrypts.get() == Some(&true);

    if copied.is_ok() {
        // A restore relies on the run having nothing from after its end, so the longer of two
        // durations counts. Only the wall clock runs while a laptop sleeps, and only the monotonic
        // clock is safe from being set back.
        let elapsed = begun.elapsed().max(begun_by_wall_clock.elapsed().unwrap_or_default());
        record.finished = Some(date::to_iso8601(started.after(elapsed)));
    }
    if copied.is_ok() && left_out.is_empty() {
        rollback::end_if_nothing_is_missing(&mut identity, &mut record, &mut report);
    }
    let recorded = end_run(folder, identity, record, earliest.after(begun.elapsed()), &mut report);
    report.abort = copied.and(recorded).err();
    Ok(report)
}

/// The buckets for the file of a run, sorted by the names of their folders.
fn join_states(kept: &[BucketState], vanished: &[BucketState]) -> Vec<BucketState> {
    let mut states = [kept, vanished].concat();
    states.sort_by(|one, other| one.folder.cmp(&other.folder));
    states
}

/// Gives the run its number, and enters the options and the owner's answers into `identity`, the
/// state that the backup remembers. Returns the report, so far without any copy. Writes nothing.
///
/// `buckets` and `selected` are the `states` and `selected` of the [`BucketPlan`].
fn begin_run(
    folder: &Folder,
    identity: &mut Identity,
    options: &RunOptions,
    buckets: &[BucketState],
    selected: &BTreeSet<String>,
) -> Result<RunReport, BackupError> {
    let last_recorded = folder.list_runs()?.last().copied().unwrap_or(0);
    let run = identity.last_run.max(last_recorded) + 1;
    deletion::end_turnover_of_vanished_buckets(identity, buckets);
    let notes = deletion::apply_answers(folder, identity, &options.answers, buckets)?;
    deletion::bind_turnover_to_buckets(identity, buckets, selected, run);
    identity.purges_from_run.get_or_insert(run);
    let is_after_loss = options.coverage == Coverage::AfterLoss;
    let mut report = RunReport {
        run,
        keep: options.keep.unwrap_or(Duration::from_secs(identity.keep_secs)),
        doubt: options.doubt.clone(),
        coverage: options.coverage,
        is_selective: !options.selection.is_empty(),
        is_rolled_back: is_after_loss && identity.is_rolled_back(),
        recovery: is_after_loss.then(|| Recovery::plan(folder, identity)).transpose()?,
        notes,
        ..RunReport::default()
    };
    report.notes.extend_from_slice(&folder.opening_notes);
    for omission in &options.omissions {
        report.omissions.add(omission.clone());
    }
    if report.is_selective && report.keep.as_secs() < identity.keep_secs {
        report.notes.push(format!(
            "--keep applies only to this run and its buckets. The backup remembers {}.",
            spell_duration(Duration::from_secs(identity.keep_secs))
        ));
    } else {
        identity.keep_secs = report.keep.as_secs();
    }
    identity.decrypts |= options.decrypts;
    identity.last_run = report.run;
    Ok(report)
}

/// `unfinished` and `left_out` are the fields of the [`BucketPlan`].
fn note_unfinished_restores(
    unfinished: &BTreeSet<String>,
    left_out: &[String],
    report: &mut RunReport,
) {
    for bucket in unfinished {
        report.notes.push(format!(
            "The restore of the bucket {bucket} has not finished, so nothing in it expires; see \
             `mews fix`."
        ));
    }
    let advice = if report.coverage == Coverage::Partial {
        "; export it into a new folder"
    } else if report.is_rolled_back {
        // The store does not know of its rollback, so `mews fix` has nothing to say about it.
        ""
    } else {
        "; see `mews fix`"
    };
    for bucket in left_out {
        report.omissions.add(format!(
            "bucket {bucket}: not copied, because it may lack objects of the backup, and its \
             access settings differ from the backup's{advice}"
        ));
        report.lasting_omissions += 1;
    }
}

/// Adds the questions about large deletions to the report, and writes the final file of the run.
fn end_run(
    folder: &mut Folder,
    mut identity: Identity,
    mut record: RunRecord,
    now: Timestamp,
    report: &mut RunReport,
) -> Result<(), BackupError> {
    record.earliest_end = Some(date::to_iso8601(now));
    folder.recover()?;
    if report.coverage != Coverage::Partial {
        for open in deletion::ask_about_deletions(folder, &mut identity, now)? {
            report.vanished_keys.insert(open.shown.bucket.clone(), open.vanished_keys);
            report.deletions.push(open.shown);
        }
    }
    record_omissions(&mut record, report);
    record.backup = Some(identity.clone());
    folder.update_identity(identity)?;
    folder.write_run(&record)
}

/// Copies what the run has left out so far from its report into its file, for later restores.
fn record_omissions(record: &mut RunRecord, report: &RunReport) {
    record.omissions = report.omissions.count;
    record.omission_texts =
        report.omissions.texts.iter().take(DESCRIBED_OMISSIONS_MAX).cloned().collect();
}
