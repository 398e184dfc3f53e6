//! Finds out facts about a *run*, one execution of the backup, from the *catalogs*, the indexes of
//! the buckets' versions. That is needed where the run's own file is damaged, or lacks the detail.
//!
//! The file of a run has the settings of the buckets, and counts the *omissions*: things that the
//! run could not copy. The catalog of each bucket says independently which versions belong to which
//! run, and which of them lack their content. So objects can be restored even if a run's file is
//! damaged.

use mews_admin_api::api::BucketRecord;
use mews_domain::bucket::name;

use crate::{
    catalog::{self, Catalog},
    error::BackupError,
    folder::Folder,
    format::{BucketState, Entry, MissingReason, RunRecord},
};

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const OBJECT_LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
     </ObjectLockConfiguration>";

impl Folder {
    /// The number of the last run. If the files of all runs are lost, `backup.json` still has that
    /// number.
    pub fn find_last_run(&self) -> Result<Option<u64>, BackupError> {
        let last_begun = self.identity.as_ref().map(|identity| identity.last_run);
        Ok(self.list_runs()?.pop().or(last_begun.filter(|number| *number > 0)))
    }

    /// The ID of the store that a run was made of. If the run has not recorded it, this is the
    /// store that the backup belongs to now, which `--adopt` may have changed.
    pub fn find_cluster_id<'a>(&'a self, run: &'a RunRecord) -> Option<&'a str> {
        run.backup.as_ref().or(self.identity.as_ref()).map(|identity| identity.cluster_id.as_str())
    }

    /// Builds a stand-in for the damaged file of a run. It has each bucket that had objects in that
    /// run, but no permissions, and only the settings without which the versions cannot be
    /// restored.
    pub fn rebuild_run(&self, number: u64) -> Result<RunRecord, BackupError> {
        // The catalogs lack the IDs of the buckets. The IDs come from the nearest run whose file is
        // sound.
        let mut others = self.list_runs()?;
        others.sort_by_key(|other| other.abs_diff(number));
        let nearest = others.into_iter().find_map(|other| self.read_run(other).ok());
        let known = nearest.unwrap_or_default().buckets;
        let mut buckets = Vec::new();
        for folder in catalog::list_buckets(self)? {
            let Some(mut state) = self.rebuild_bucket(folder, number) else { continue };
            if let Some(same) = known.iter().find(|other| other.folder == state.folder) {
                state.bucket.id.clone_from(&same.bucket.id);
            }
            buckets.push(state);
        }
        Ok(RunRecord { number, buckets, ..RunRecord::default() })
    }

    /// Builds a stand-in for a *stranded* bucket, as [`Self::rebuild_run`] does: the catalog
    /// `name` has objects of `run`, but the file of that run lacks the bucket. A stored run can be
    /// like that if it failed after the bucket had vanished. `None` for any other name.
    pub fn rebuild_stranded_bucket(
        &self,
        run: &RunRecord,
        name: &String,
    ) -> Result<Option<BucketState>, BackupError> {
        let mut recorded = run.buckets.iter().chain(&run.expired_buckets);
        if recorded.any(|state| state.is_named(name))
            || !catalog::list_buckets(self)?.contains(name)
        {
            return Ok(None);
        }
        Ok(self.rebuild_bucket(name.clone(), run.number))
    }

    /// The state of a bucket in a run, as far as its catalog tells. `None` if it had no objects.
    fn rebuild_bucket(&self, folder: String, run: u64) -> Option<BucketState> {
        let mut bucket = BucketRecord::default();
        let mut has_objects = false;
        let read = self.visit_entries(&folder, |entry| {
            if entry.is_in_run(run) {
                has_objects = true;
                add_needed_settings(&mut bucket, entry);
            }
        });
        // A bucket with an unreadable catalog is included, so that its restore reports the error.
        if !has_objects && read.is_ok() {
            return None;
        }
        if name::check(&folder).is_ok() {
            bucket.global_aliases.push(folder.clone());
        }
        Some(BucketState { folder, bucket, copied_in_run: run, ..BucketState::default() })
    }

    /// Whether each omission of a run can be traced to a certain version or bucket. A restore of
    /// other objects is then complete. Otherwise, as after an export without some nodes, any object
    /// may be missing.
    pub fn locates_all_omissions(&self, run: &RunRecord) -> Result<bool, BackupError> {
        let mut located = 0;
        for state in &run.buckets {
            if located >= run.omissions {
                break;
            }
            located += self.count_omissions(run, state)?;
        }
        Ok(located >= run.omissions)
    }

    /// The number of a run's omissions that can be traced to the bucket `state`.
    pub(crate) fn count_omissions(
        &self,
        run: &RunRecord,
        state: &BucketState,
    ) -> Result<u64, BackupError> {
        if state.copied_in_run != run.number {
            return Ok(0);
        }
        // A finished run has counted one omission for each bucket that it could not list.
        let mut count = u64::from(run.finished.is_some() && state.objects.is_none());
        self.visit_entries(&state.folder, |entry| {
            if is_omission_of_run(entry, run.number) {
                count += 1;
            }
        })?;
        Ok(count)
    }

    /// Calls `visit` for each entry in the catalog of a bucket.
    fn visit_entries(
        &self,
        bucket: &str,
        mut visit: impl FnMut(&Entry),
    ) -> Result<(), BackupError> {
        let mut reader = Catalog::open(self, bucket)?.read_keys("");
        while let Some(entries) = reader.next_key()? {
            entries.iter().for_each(&mut visit);
        }
        Ok(())
    }
}

/// Whether a run has reported this version as an omission. If the backup has lost the version's
/// file, the run that finds the version deleted reports it, too, because it can no longer be copied
/// again.
fn is_omission_of_run(entry: &Entry, run: u64) -> bool {
    match entry.missing {
        Some(MissingReason::LostFile) => entry.is_in_run(run) || entry.gone_in_run == Some(run),
        Some(_) => entry.is_in_run(run),
        None => false,
    }
}

/// Enables versioning and object lock for a bucket, as far as this version needs them.
fn add_needed_settings(bucket: &mut BucketRecord, Entry { object, .. }: &Entry) {
    let is_locked = object.retention.is_some() || object.legal_hold;
    if is_locked || object.version_id.is_some() || object.delete_marker {
        bucket.settings.insert("versioning".to_owned(), VERSIONING.to_owned());
    }
    if is_locked {
        bucket.settings.insert("object-lock".to_owned(), OBJECT_LOCK.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use mews_admin_api::api::ObjectRecord;

    use super::*;
    use crate::format::{self, CATALOG_DIR};

    #[test]
    fn gap_without_an_entry_in_the_catalog_may_concern_any_object() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::open_for_run(dir.path(), "cluster", false).unwrap();
        let object = ObjectRecord { key: "a".to_owned(), ..ObjectRecord::default() };
        let missing = Some(MissingReason::NotCopied("lost".to_owned()));
        let mut line = Vec::new();
        format::push_line(&mut line, &Entry { object, first_run: 1, missing, ..Entry::default() });
        let catalog = dir.path().join(CATALOG_DIR).join("photos");
        std::fs::create_dir_all(&catalog).unwrap();
        std::fs::write(catalog.join("000001.jsonl"), line).unwrap();
        let mut run = folder.rebuild_run(1).unwrap();
        run.buckets[0].objects = Some(1);
        for (omissions, is_located) in [(0, true), (1, true), (2, false)] {
            run.omissions = omissions;
            assert_eq!(folder.locates_all_omissions(&run).unwrap(), is_located);
        }
    }
}
