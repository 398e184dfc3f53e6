//! Summarises the *kept runs*, the earlier executions of the backup that have not expired, bucket
//! by bucket.
//!
//! Usually, each kept run can restore all its buckets. But if most of one bucket has vanished, the
//! backup asks the owner whether that was meant, and keeps the old runs until the answer comes.
//! Those runs stay for that one bucket. The old objects of the other buckets are deleted as usual,
//! and each old run lists those buckets as *expired*.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::time::Timestamp;

use crate::{error::BackupError, folder::Folder, format::parse_time};

/// The lifecycle configuration that a bucket had from one run on, until the next period begins.
pub struct LifecyclePeriod {
    pub first_run: u64,
    /// The XML document; `None` if the bucket had no rules.
    pub document: Option<String>,
    /// When the backup first saw the document. `None` if the bucket had it from the beginning.
    pub since: Option<Timestamp>,
}

/// The maps with a text as their key are indexed by the name of a bucket's folder.
#[derive(Default)]
pub struct KeptRuns {
    /// The number of the oldest run that has a file; 0 if there is none.
    first: u64,
    /// For each bucket, the newest kept run that lists the bucket as expired.
    last_expired: BTreeMap<String, u64>,
    lifecycles: BTreeMap<String, Vec<LifecyclePeriod>>,
    /// For each bucket, the runs that have listed it to its end.
    full_listings: BTreeMap<String, BTreeSet<u64>>,
    /// The buckets that the last run has not listed to their end.
    unlisted: Vec<String>,
    /// When each run has ended, by its number. If the end is unknown, the start stands in for it.
    pub end_times: BTreeMap<u64, Timestamp>,
}

impl KeptRuns {
    /// Reads the files of all runs. Damaged ones are skipped.
    pub fn read(folder: &Folder) -> Result<Self, BackupError> {
        let numbers = folder.list_runs()?;
        let mut kept = Self { first: numbers.first().copied().unwrap_or(0), ..Self::default() };
        for run in numbers.into_iter().filter_map(|number| folder.read_run(number).ok()) {
            let end = run.earliest_end.as_ref().unwrap_or(&run.started);
            kept.end_times.insert(run.number, parse_time(end));
            for state in run.expired_buckets {
                kept.last_expired.insert(state.folder, run.number);
            }
            kept.unlisted.clear();
            for mut state in run.buckets {
                if state.objects.is_some() {
                    kept.full_listings.entry(state.folder.clone()).or_default().insert(run.number);
                } else {
                    kept.unlisted.push(state.folder.clone());
                }
                let since = state.lifecycle_since.as_deref().map(parse_time);
                let document = state.bucket.settings.remove("lifecycle");
                let periods = kept.lifecycles.entry(state.folder).or_default();
                if periods
                    .last()
                    .is_none_or(|last| last.document != document || last.since != since)
                {
                    periods.push(LifecyclePeriod { first_run: run.number, document, since });
                }
            }
        }
        Ok(kept)
    }

    /// The oldest run for which the backup still has all versions of this bucket.
    pub fn find_oldest(&self, bucket: &str) -> u64 {
        self.last_expired.get(bucket).map_or(self.first, |expired| expired + 1)
    }

    /// The runs that have listed a bucket to its end.
    pub fn list_full_listings(&self, bucket: &str) -> BTreeSet<u64> {
        self.full_listings.get(bucket).cloned().unwrap_or_default()
    }

    /// The buckets that the last run has not listed to their end, each with the last run that has.
    pub fn list_outdated_listings(&self) -> impl Iterator<Item = (&String, u64)> {
        self.unlisted
            .iter()
            .filter_map(|bucket| Some((bucket, *self.full_listings.get(bucket)?.last()?)))
    }

    /// The lifecycle configurations that the runs have stored for a bucket, the oldest first.
    pub fn list_lifecycles(&self, bucket: &str) -> &[LifecyclePeriod] {
        self.lifecycles.get(bucket).map_or(&[], Vec::as_slice)
    }
}
