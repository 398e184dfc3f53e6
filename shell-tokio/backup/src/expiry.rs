//! Deletes the *runs*, the earlier executions of the backup, that are older than `--keep`. Also
//! deletes the contents of the objects that existed only in those runs.
//!
//! No other module deletes the content of an object, and the backup may have the last copy. So
//! nothing expires in these cases:
//!
//! * The source is only a part of the store, may have lost data, or may have a wrong clock.
//! * A catalog, the index of a bucket's versions, cannot be read. It may hide a large deletion.
//! * The file of a run cannot be read.
//!
//! If most of a bucket has vanished, the backup asks the owner whether that was meant. Until the
//! owner answers, the bucket has an *open question*, and none of its objects expire. The old runs
//! must then stay, but only for that bucket. The old objects of all other buckets are still
//! deleted, and each old run lists those buckets as expired. A bucket that a restore has not
//! finished keeps all its runs in the same way, because the restore may be of any of them. So does
//! a bucket that `--bucket` leaves out, because the `--keep` of such a run may be meant to erase.
//!
//! The last run that has listed a bucket to its end also stays. An interrupted run has seen only a
//! part of a deletion, which may be too small for a question. After ransomware has filled the disk,
//! the originals would otherwise expire part by part.
//!
//! The order is: update or delete the files of the runs, delete the contents, and delete their
//! lines in the catalog. So no run offers an object that is gone, and the next run finishes an
//! interrupted expiry.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::OpenOptions,
    io::Write,
    time::Duration,
};

use mews_base::{shell::quote, time::Timestamp};

use crate::{
    catalog::{self, Catalog, Segment},
    deletion,
    durable::Access,
    error::BackupError,
    folder::Folder,
    format::{self, CATALOG_DIR, DAMAGED_LINES_FILE, Entry, Identity, RUNS_DIR, RunRecord},
    kept::KeptRuns,
    report::{RunReport, format_pause},
    retention::Retention,
    source::Coverage,
};

/// The oldest run whose objects must stay, for each bucket. The default value keeps everything.
#[derive(Default)]
struct Cutoffs {
    /// The oldest run that `--keep` demands.
    by_age: u64,
    /// For each bucket that needs runs before `by_age`, the oldest run that it needs. A bucket with
    /// an open question does, for example.
    awaited: BTreeMap<String, u64>,
}

impl Cutoffs {
    /// The oldest run whose objects must stay in this bucket.
    fn find_for_bucket(&self, bucket: &str) -> u64 {
        self.awaited.get(bucket).map_or(self.by_age, |awaited| self.by_age.min(*awaited))
    }

    /// The oldest run that any bucket needs.
    fn find_oldest_run(&self) -> u64 {
        self.awaited.values().copied().fold(self.by_age, u64::min)
    }
}

/// Everything that decides how far the buckets may expire.
struct ExpiryFacts {
    /// Whether the source is the whole store, and without a reported loss.
    coverage: Coverage,
    /// Whether the store reports lost data or a wrong clock, or the file of a run is unreadable.
    is_store_doubtful: bool,
    /// The oldest run that `--keep` demands. `None` if no run is older than `--keep`.
    oldest_by_age: Option<u64>,
    /// For each bucket that needs older runs, such as one with an open question, the oldest run
    /// that it needs. `None` if these buckets are unknown, as when a catalog cannot be read.
    awaited: Option<BTreeMap<String, u64>>,
}

/// Decides how far each bucket may expire.
fn choose_cutoffs(facts: ExpiryFacts) -> Cutoffs {
    let trusts_source = facts.coverage == Coverage::Whole && !facts.is_store_doubtful;
    match (facts.oldest_by_age, facts.awaited) {
        (Some(by_age), Some(awaited)) if trusts_source => Cutoffs { by_age, awaited },
        _ => Cutoffs::default(),
    }
}

/// Deletes all runs and contents that are due at the time `now`. In any case, the function moves
/// damaged lines out of the catalogs, so that this run copies their versions again. `unfinished`
/// has the folders of the buckets that a restore has not finished, and `unselected` has those that
/// `--bucket` leaves out.
pub fn expire_runs(
    folder: &Folder,
    identity: &Identity,
    now: Timestamp,
    (unfinished, unselected): (&BTreeSet<String>, &BTreeSet<String>),
    report: &mut RunReport,
) -> Result<(), BackupError> {
    let mut cutoffs = choose_cutoffs(gather_facts(folder, identity, now, unselected, report)?);
    cutoffs.awaited.extend(unfinished.iter().map(|bucket| (bucket.clone(), 0)));
    let oldest_run = cutoffs.find_oldest_run();
    for &[run, next_run] in folder.list_runs()?.array_windows() {
        if run < oldest_run {
            folder.remove_run(run, next_run)?;
            report.expired.runs += 1;
        }
    }
    folder.root.sync_folder(RUNS_DIR)?;
    let shortened = list_partly_expired_runs(folder, &cutoffs)?;
    let rewrite_runs = || shortened.iter().try_for_each(|run| folder.rewrite_old_run(run));
    // Rewriting a run needs free space. On a full disk, the rewriting must wait until the contents
    // are deleted.
    let is_disk_full = match rewrite_runs() {
        Ok(()) => false,
        Err(BackupError::DiskFull(_)) => true,
        Err(error) => return Err(error),
    };
    for bucket in catalog::list_buckets(folder)? {
        let expired = expire_bucket(folder, &bucket, cutoffs.find_for_bucket(&bucket), report);
        report.contain_error(&bucket, expired)?;
    }
    if is_disk_full { rewrite_runs() } else { Ok(()) }
}

/// Reads the ages of the runs, and the open questions. The report gets the reasons for any delay.
fn gather_facts(
    folder: &Folder,
    identity: &Identity,
    now: Timestamp,
    unselected: &BTreeSet<String>,
    report: &mut RunReport,
) -> Result<ExpiryFacts, BackupError> {
    let mut starts = Vec::new();
    for number in folder.list_runs()? {
        match folder.read_sound_run(number) {
            Ok(Some(run)) => starts.push((number, run.start_time())),
            // A run with a damaged file has no known age. It expires once a later run is old
            // enough.
            Ok(None) => {}
            Err(error) => {
                report.doubt.get_or_insert(error.to_string());
                report.unreadable_run = Some(error);
            }
        }
    }
    let retention = Retention { starts: &starts, now, keep: report.keep };
    if report.coverage == Coverage::Whole
        && let Some(pause) = retention.find_uncounted_pause()
    {
        report.notes.push(format!(
            "The {} since the last run do not count for --keep, in case a clock has jumped.",
            format_pause(pause)
        ));
    }
    let mut facts = ExpiryFacts {
        coverage: report.coverage,
        is_store_doubtful: report.doubt.is_some(),
        oldest_by_age: retention.find_oldest_kept(),
        awaited: None,
    };
    // The search for open questions reads all catalogs, which is wasted if no run is old enough.
    let Some(oldest_by_age) = facts.oldest_by_age else { return Ok(facts) };
    let kept = KeptRuns::read(folder)?;
    let deletions = deletion::list_open_deletions(folder, identity, &kept)?;
    if let Some(error) = deletions.unreadable {
        report.doubt.get_or_insert(error.to_string());
        return Ok(facts);
    }
    let awaited = deletions.found.into_iter().map(|open| (open.shown.bucket, open.first_run));
    let awaited = facts.awaited.insert(awaited.collect());
    let remembered = Retention { keep: Duration::from_secs(identity.keep_secs), ..retention };
    for bucket in unselected {
        // Without a deleted object, the old runs have only the bucket's former settings. They
        // expire as usual, or a bucket that no run selects any more would keep all runs for ever.
        let mut oldest = kept.find_oldest(bucket);
        let has_history = Catalog::open(folder, bucket).and_then(|it| it.may_have_old_versions());
        if matches!(has_history, Ok(false)) {
            oldest = oldest.max(remembered.find_oldest_kept().unwrap_or(0));
        }
        let needed = awaited.entry(bucket.clone()).or_insert(oldest);
        *needed = oldest.min(*needed);
    }
    for (bucket, run) in kept.list_outdated_listings() {
        let turns_over = identity.consents.get(bucket).is_some_and(|it| it.turns_over);
        let oldest = awaited.get(bucket).map_or(oldest_by_age, |first| oldest_by_age.min(*first));
        if run < oldest && !turns_over {
            awaited.insert(bucket.clone(), run);
            report.notes.push(format!(
                "The bucket {bucket} has not expired beyond run {run}, because no later run has \
                 seen all its objects. If its deletions are routine, add --turns-over {}.",
                quote(bucket)
            ));
        }
    }
    Ok(facts)
}

/// The new files for the old runs that stay only for an open question. Each bucket without a
/// question moves to the run's list of expired buckets. A restore of such a run then says that the
/// bucket has expired, and does not report a damaged backup.
///
/// The run also forgets its *omissions* in those buckets, the objects that it could not copy. Their
/// entries are about to leave the catalog, and an omission without an entry would make the restore
/// of each remaining bucket fail.
fn list_partly_expired_runs(
    folder: &Folder,
    cutoffs: &Cutoffs,
) -> Result<Vec<RunRecord>, BackupError> {
    let mut runs = Vec::new();
    for number in folder.list_runs()?.into_iter().filter(|number| *number < cutoffs.by_age) {
        let Some(mut run) = folder.read_sound_run(number)? else { continue };
        let (expired, kept): (Vec<_>, Vec<_>) = std::mem::take(&mut run.buckets)
            .into_iter()
            .partition(|state| number < cutoffs.find_for_bucket(&state.folder));
        if expired.is_empty() {
            continue;
        }
        for state in &expired {
            if run.omissions > 0 {
                // An unreadable catalog is reported by the expiry of its bucket.
                let in_bucket = folder.count_omissions(&run, state).unwrap_or(0);
                run.omissions = run.omissions.saturating_sub(in_bucket);
            }
        }
        if run.omissions == 0 {
            run.omission_texts.clear();
        }
        run.buckets = kept;
        run.expired_buckets.extend(expired);
        runs.push(run);
    }
    Ok(runs)
}

/// Deletes the versions of a bucket that the store had lost or deleted by the time of the run
/// `oldest_kept`. The folder of its catalog is removed once nothing is left in it.
fn expire_bucket(
    folder: &Folder,
    bucket: &str,
    oldest_kept: u64,
    report: &mut RunReport,
) -> Result<(), BackupError> {
    for file in Catalog::open(folder, bucket)?.list_files() {
        expire_segment(folder, &file, oldest_kept, report)?;
    }
    folder.root.remove_empty_folder(&format!("{CATALOG_DIR}/{bucket}")).map(drop)
}

/// Rewrites a *segment*, one file of a catalog, without its expired entries and its damaged lines.
fn expire_segment(
    folder: &Folder,
    file: &str,
    oldest_kept: u64,
    report: &mut RunReport,
) -> Result<(), BackupError> {
    let mut text = folder.root.read_file(file)?.unwrap_or_default();
    if text.is_empty() {
        // No run writes an empty segment, so the file has lost its lines. It counts as one damaged
        // line.
        text.push(b'\n');
    }
    if can_skip_segment(&text) {
        return Ok(());
    }
    let Segment { entries, damaged, .. } = Segment::parse(&text);
    let is_expired = |entry: &Entry| entry.gone_in_run.is_some_and(|gone| gone <= oldest_kept);
    let (expired, kept): (Vec<_>, Vec<_>) = entries.into_iter().partition(is_expired);
    if !damaged.is_empty() {
        // No content is deleted here, because a damaged line may refer to any of the files.
        save_damaged_lines(folder, file, &damaged, report)?;
    } else if expired.is_empty() {
        return Ok(());
    } else {
        delete_contents(folder, &expired, &kept, report)?;
    }
    if kept.is_empty() {
        return folder.root.remove_file(file);
    }
    let mut new_text = Vec::new();
    for entry in &kept {
        format::push_line(&mut new_text, entry);
    }
    folder.root.replace_file(file, &new_text, Access::Usual)
}

/// Whether a segment needs no rewriting: it lists no deleted version, and each line has the right
/// checksum. That is true for most segments, and this check is much faster than parsing them.
fn can_skip_segment(segment: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(segment) else { return false };
    !text.contains("\"goneInRun\"") && catalog::split_lines(segment).all(format::is_sealed)
}

/// Deletes the files of the `expired` entries. A file stays if a `kept` entry shares it, or if it
/// is outside `.mews`, where only current versions are.
fn delete_contents(
    folder: &Folder,
    expired: &[Entry],
    kept: &[Entry],
    report: &mut RunReport,
) -> Result<(), BackupError> {
    let used: BTreeSet<&str> = kept.iter().filter_map(Entry::content_file).collect();
    let mut deleted = BTreeSet::new();
    for entry in expired {
        let Some(file) = entry.content_file() else { continue };
        if used.contains(file) || format::is_in_tree(file) || deleted.contains(file) {
            continue;
        }
        folder.root.remove_file(file)?;
        deleted.insert(file);
        report.expired.objects += 1;
        report.expired.bytes += entry.object.size;
    }
    Ok(())
}

/// Appends the damaged lines of a segment to a file where a person can examine them, and reports
/// the damage.
fn save_damaged_lines(
    folder: &Folder,
    segment: &str,
    lines: &[Vec<u8>],
    report: &mut RunReport,
) -> Result<(), BackupError> {
    folder.root.attempt("write", DAMAGED_LINES_FILE, |path| {
        let mut saved = OpenOptions::new().append(true).create(true).open(path)?;
        saved.write_all(&lines.concat())?;
        saved.sync_all()
    })?;
    report.omissions.add(format!(
        "{}: check its disk. Versions that the store still has are copied again. The damaged lines \
         are in {DAMAGED_LINES_FILE}",
        folder.build_damage_error(segment)
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Coverage::*, *};

    #[test]
    fn buckets_expire_only_on_the_word_of_a_sound_store_and_never_past_their_question() {
        let no_question = || Some(BTreeMap::new());
        let question_since = |run: u64| Some(BTreeMap::from([("emptied".to_owned(), run)]));
        // The last column has the oldest run that stays for `emptied`, and for any other bucket.
        for (row, (coverage, is_store_doubtful, oldest_by_age, awaited, expected)) in (1..).zip([
            (Whole, false, Some(5), no_question(), [5, 5]),
            (Whole, false, Some(5), question_since(2), [2, 5]),
            (Whole, false, Some(5), question_since(7), [5, 5]),
            (Whole, false, Some(5), None, [0, 0]),
            (Whole, false, None, no_question(), [0, 0]),
            (Whole, true, Some(5), no_question(), [0, 0]),
            (AfterLoss, false, Some(5), no_question(), [0, 0]),
            (Partial, false, Some(5), no_question(), [0, 0]),
        ]) {
            let cutoffs =
                choose_cutoffs(ExpiryFacts { coverage, is_store_doubtful, oldest_by_age, awaited });
            let found = ["emptied", "other"].map(|bucket| cutoffs.find_for_bucket(bucket));
            assert_eq!((found, cutoffs.find_oldest_run()), (expected, expected[0]), "row {row}");
        }
    }
}
