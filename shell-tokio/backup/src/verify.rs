//! `mews backup verify`: reads a whole backup, and compares it with its own checksums and counts.
//!
//! The result has two lists. *Damage* is what has happened to the backup's disk: flipped bits and
//! lost files. *Omissions* are what the runs could not copy from the store in the first place.
//!
//! The *catalog* of a bucket has an entry for each version. Each run also records how many versions
//! the bucket had, which reveals a catalog that has lost a whole file.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
};

use crate::{
    catalog::{self, Catalog},
    content::{ContentFacts, ContentVerifier},
    error::BackupError,
    folder::Folder,
    format::{CATALOG_DIR, Entry, IDENTITY_FILE, MissingReason, RunRecord, format_version},
    kept::KeptRuns,
    report::Findings,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyReport {
    /// The number of files that were read.
    pub files: u64,
    pub bytes: u64,
    /// Files and lines that have a wrong checksum, or are missing.
    pub damage: Findings,
    /// What the last run could not copy. A lost file is listed here once a run has noticed its
    /// loss.
    pub omissions: Findings,
}

/// By the folder of a bucket and the number of a run: how many versions that run has recorded.
type RecordedCounts = BTreeMap<String, BTreeMap<u64, u64>>;

/// Verifies all runs that have not expired. Calls `show_progress` after each piece that it has
/// read.
pub fn verify_backup(
    folder: &Folder,
    show_progress: &mut dyn FnMut(&VerifyReport),
) -> Result<VerifyReport, BackupError> {
    let mut report = VerifyReport::default();
    let mut counts = verify_runs(folder, &mut report)?;
    for bucket in catalog::list_buckets(folder)? {
        counts.entry(bucket).or_default();
    }
    let kept = KeptRuns::read(folder)?;
    for (bucket, recorded) in counts {
        let oldest = kept.find_oldest(&bucket);
        let verified =
            verify_bucket(folder, &bucket, &recorded, oldest, &mut report, show_progress);
        if let Err(error) = verified {
            report.damage.add(format!("bucket {bucket}: {error}"));
        }
    }
    let last = folder.read_last_run()?;
    add_recorded_omissions(&last, &mut report.omissions);
    add_earlier_omissions(folder, &last, &mut report.omissions);
    Ok(report)
}

/// Verifies the files of one bucket, and that its catalog has as many versions as each run has
/// `recorded`. `oldest` is the oldest run for which the backup still keeps the objects of this
/// bucket.
fn verify_bucket(
    folder: &Folder,
    bucket: &str,
    recorded: &BTreeMap<u64, u64>,
    oldest: u64,
    report: &mut VerifyReport,
    show_progress: &mut dyn FnMut(&VerifyReport),
) -> Result<(), BackupError> {
    let mut reader = Catalog::open(folder, bucket)?.read_keys("");
    // For each run, the versions that it has added minus those that it has found gone.
    let mut growth: BTreeMap<u64, i64> = BTreeMap::new();
    while let Some(mut entries) = reader.next_key()? {
        // An interrupted expiry may leave expired entries whose files it has deleted. That is no
        // damage.
        entries.retain(|entry| entry.gone_in_run.is_none_or(|gone| gone > oldest));
        for entry in &entries {
            *growth.entry(entry.first_run).or_default() += 1;
            if let Some(gone) = entry.gone_in_run {
                *growth.entry(gone).or_default() -= 1;
            }
        }
        verify_key(folder, bucket, &entries, report, show_progress);
    }
    let count_versions = |run: u64| growth.range(..=run).map(|(_, added)| added).sum::<i64>();
    let short_run =
        recorded.iter().rfind(|(run, count)| count_versions(**run) < count.cast_signed());
    let long_run =
        recorded.iter().rfind(|(run, count)| count_versions(**run) > count.cast_signed());
    let damage = folder.build_damage_error(&format!("{CATALOG_DIR}/{bucket}"));
    if let Some((run, _)) = long_run {
        report.damage.add(format!(
            "{damage}: it has objects that were deleted before run {run}. If this backup is a \
             copy, update it with a tool that deletes files too, such as `rsync --delete`"
        ));
    } else if let Some((run, _)) = short_run {
        report.damage.add(format!("{damage}: it lacks objects of run {run}"));
    } else if reader.damaged_lines > 0 {
        report.damage.add(damage.to_string());
    }
    Ok(())
}

/// Adds the omissions that the file of a run describes, unless the check of the catalogs has added
/// the same omissions already.
fn add_recorded_omissions(run: &RunRecord, omissions: &mut Findings) {
    for text in &run.omission_texts {
        if !omissions.texts.contains(text) {
            omissions.add(text.clone());
        }
    }
    // A stored run may have the number of its omissions, but no descriptions.
    if omissions.count < run.omissions {
        let RunRecord { number, omissions: count, .. } = run;
        omissions.add(format!("run {number} has ended with omissions: {count}"));
    }
}

/// Adds the omissions of earlier runs that still matter. If the last run was only for some buckets,
/// each other bucket is as incomplete as the earlier run that has copied it.
fn add_earlier_omissions(folder: &Folder, last: &RunRecord, omissions: &mut Findings) {
    let mut numbers: BTreeSet<_> = last.buckets.iter().map(|state| state.copied_in_run).collect();
    numbers.remove(&last.number);
    // Errors are ignored here, because `verify_runs` and `verify_bucket` have reported them.
    for run in numbers.into_iter().filter_map(|number| folder.read_run(number).ok()) {
        if !folder.locates_all_omissions(&run).unwrap_or(false) {
            let number = run.number;
            omissions.add(format!("run {number} is incomplete; repeat it for all buckets"));
            add_recorded_omissions(&run, omissions);
        }
    }
}

/// Verifies `backup.json` and the files of all runs, and that the last run has listed each bucket
/// to its end. Returns the numbers of versions that the runs have recorded.
fn verify_runs(folder: &Folder, report: &mut VerifyReport) -> Result<RecordedCounts, BackupError> {
    if folder.identity.is_none() {
        report.damage.add(folder.build_damage_error(IDENTITY_FILE).to_string());
    }
    if let Err(error) = folder.check_spare_run() {
        report.damage.add(error.to_string());
    }
    let numbers = folder.list_runs()?;
    let mut counts = RecordedCounts::new();
    if numbers.is_empty() {
        report.omissions.add("no run is recorded".to_owned());
    }
    for number in &numbers {
        let run = match folder.read_keys(*number).and_then(|_| folder.read_run(*number)) {
            Ok(run) => run,
            Err(error) => {
                report.damage.add(error.to_string());
                continue;
            }
        };
        let is_last = Some(number) == numbers.last();
        if is_last && run.finished.is_none() {
            report.omissions.add(format!("the last run, of {}, was interrupted", run.started));
        }
        for state in run.buckets {
            if is_last && run.finished.is_some() && state.objects.is_none() {
                report.omissions.add(format!("bucket {}: not listed to its end", state.folder));
            }
            let counts_of_bucket = counts.entry(state.folder).or_default();
            if let Some(objects) = state.objects {
                counts_of_bucket.insert(*number, objects);
            }
        }
    }
    Ok(counts)
}

/// Reads the files of all versions of one key, and reports the versions whose content the backup
/// lacks.
fn verify_key(
    folder: &Folder,
    bucket: &str,
    entries: &[Entry],
    report: &mut VerifyReport,
    show_progress: &mut dyn FnMut(&VerifyReport),
) {
    // Versions with equal bytes share a file, which is read only once.
    let mut files = BTreeMap::new();
    for entry in entries {
        if let Some(file) = entry.content_file() {
            files.insert(file, entry);
        }
        // A version that was never copied stops being an omission when the store deletes it.
        if let Some(reason) = &entry.missing
            && (entry.is_present() || *reason == MissingReason::LostFile)
        {
            report.omissions.add(format!("{}: {reason}", format_version(bucket, &entry.object)));
        }
    }
    for (file, entry) in files {
        let path = folder.locate_file(file);
        let facts = ContentFacts::of(entry);
        let read = ContentVerifier::new(&entry.object, &facts).matches_file(&path, |len| {
            report.bytes += len;
            show_progress(report);
        });
        report.files += 1;
        let fault = match read {
            Ok(true) => continue,
            Ok(false) => "does not match its checksum".to_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound => "is missing".to_owned(),
            Err(error) => format!("cannot be read: {error}"),
        };
        let version = format_version(bucket, &entry.object);
        report.damage.add(format!("{version}: {} {fault}", path.display()));
    }
}
