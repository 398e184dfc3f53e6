//! Searches a backup for all versions of some object keys, also for deleted versions.
//!
//! Each bucket has a *catalog*, an index with a line for each version. A *run* is one execution of
//! the backup.

use std::{cmp::Ordering, collections::BTreeMap, path::PathBuf};

use crate::{
    catalog::{self, Catalog},
    error::BackupError,
    folder::Folder,
    format::Entry,
    report::Findings,
};

pub struct FoundVersion {
    /// The name of the bucket's folder.
    pub bucket: String,
    pub entry: Entry,
    /// Whether this was the current version of its key in the last run.
    pub is_current: bool,
    /// The start of the run that has found the version deleted or changed. `None` if the store
    /// still has the version, or if the file of that run is gone.
    pub gone_since: Option<String>,
    /// The last run that has this version, for `mews restore --at`.
    pub last_run: u64,
    /// The file with the content.
    pub file: Option<PathBuf>,
}

/// Calls `take` for each version of each key for which `is_wanted(bucket, key)` holds. The versions
/// of a key come together, the newest first. Returns the damage that may hide further versions.
pub fn find_versions(
    folder: &Folder,
    is_wanted: &dyn Fn(&str, &str) -> bool,
    take: &mut dyn FnMut(FoundVersion),
) -> Result<Findings, BackupError> {
    let numbers = folder.list_runs()?;
    let runs = numbers.iter().filter_map(|number| folder.read_run(*number).ok());
    let mut search = Search {
        folder,
        starts: runs.map(|run| (run.number, run.started)).collect(),
        last_run: numbers.last().copied().unwrap_or(0),
        is_wanted,
        take,
    };
    let mut damage = Findings::default();
    let last = folder.read_last_run()?;
    for state in &last.buckets {
        let Some(recorded) = state.objects else { continue };
        // A catalog that cannot be read is reported by the second loop, which searches it.
        let catalog = Catalog::open(folder, &state.folder);
        let fault = match catalog.and_then(|it| it.compare_lines(last.number, recorded)) {
            Ok(Ordering::Less) => "lacks objects",
            Ok(Ordering::Greater) => "has objects that were deleted",
            Ok(Ordering::Equal) | Err(_) => continue,
        };
        damage.add(format!("bucket {}: its catalog {fault}", state.folder));
    }
    for bucket in catalog::list_buckets(folder)? {
        match search.search_bucket(&bucket) {
            Ok(0) => {}
            Ok(lines) => {
                damage.add(format!("bucket {bucket}: damaged lines in its catalog: {lines}"))
            }
            Err(error) => damage.add(format!("bucket {bucket}: {error}")),
        }
    }
    Ok(damage)
}

/// The state of one call of [`find_versions`].
struct Search<'a> {
    folder: &'a Folder,
    /// The start time of each run, by its number.
    starts: BTreeMap<u64, String>,
    last_run: u64,
    is_wanted: &'a dyn Fn(&str, &str) -> bool,
    take: &'a mut dyn FnMut(FoundVersion),
}

impl Search<'_> {
    /// Passes on the wanted keys of one bucket. Returns the number of damaged lines in its catalog.
    fn search_bucket(&mut self, bucket: &str) -> Result<u64, BackupError> {
        let mut reader = Catalog::open(self.folder, bucket)?.read_keys("");
        while let Some(entries) = reader.next_key()? {
            if entries.first().is_some_and(|first| (self.is_wanted)(bucket, &first.object.key)) {
                self.take_key(bucket, entries);
            }
        }
        Ok(reader.damaged_lines)
    }

    /// Passes on all versions of one key, the newest first.
    fn take_key(&mut self, bucket: &str, mut entries: Vec<Entry>) {
        let current = entries.iter().rfind(|entry| entry.is_present()).cloned();
        entries.sort_by_key(|entry| (entry.object.modified.clone(), entry.first_run));
        for entry in entries.into_iter().rev() {
            (self.take)(FoundVersion {
                bucket: bucket.to_owned(),
                is_current: current.as_ref() == Some(&entry),
                gone_since: entry.gone_in_run.and_then(|run| self.starts.get(&run).cloned()),
                last_run: entry.gone_in_run.map_or(self.last_run, |run| run.saturating_sub(1)),
                file: entry.file.as_deref().map(|file| self.folder.locate_file(file)),
                entry,
            });
        }
    }
}
