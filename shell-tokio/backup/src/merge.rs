//! Decides what the catalog says about one key, after a run has listed the key's versions.
//!
//! The *catalog* is the backup's index, with an *entry* for each version, and a *run* is one
//! execution of the backup. The catalog never forgets a version here. A version that the store no
//! longer lists is *retired*: its entry gets the number of the run that has noticed that. For
//! example:
//!
//! | run | the store lists | the entries afterwards |
//! |---|---|---|
//! | 1 | a, b | a (from run 1), b (from run 1) |
//! | 2 | b, c | a (from run 1, gone in run 2), b (from run 1), c (from run 2) |

use std::collections::{HashMap, HashSet};

use mews_admin_api::api::ObjectRecord;

use crate::format::Entry;

/// The entries of a key after the run with the number `run`, which has listed these versions.
/// New entries have no file yet.
///
/// **Invariant:** the entries that belong to any one run are in the order of that run's listing. So
/// a version whose tags or position have changed is retired, and gets a new entry.
pub fn merge_listing(old: &[Entry], listed: &[ObjectRecord], run: u64) -> Vec<Entry> {
    let present = old.iter().enumerate().filter(|(_, entry)| entry.is_present());
    let positions: HashMap<_, usize> =
        present.map(|(position, entry)| (&entry.object.version_id, position)).collect();
    let retire =
        |entry: &Entry| Entry { gone_in_run: entry.gone_in_run.or(Some(run)), ..entry.clone() };
    let mut entries = Vec::new();
    // All old entries before this position are in `entries` already.
    let mut next_old = 0;
    for object in listed {
        match positions.get(&object.version_id) {
            Some(&position) if position >= next_old && old[position].object == *object => {
                entries.extend(old[next_old..position].iter().map(retire));
                entries.push(old[position].clone());
                next_old = position + 1;
            }
            Some(_) | None => {
                entries.push(Entry { object: object.clone(), first_run: run, ..Entry::default() });
            }
        }
    }
    entries.extend(old[next_old..].iter().map(retire));
    entries
}

/// The versions that the store had in the last run, the oldest first.
pub fn list_present_versions(entries: &[Entry]) -> impl Iterator<Item = &ObjectRecord> {
    entries.iter().filter(|entry| entry.is_present()).map(|entry| &entry.object)
}

/// Whether the store lists only the oldest of the backup's versions, or none. A restored version
/// has a new ID and date, so the contents are compared.
pub fn is_cut_short(old: &[Entry], listed: &[ObjectRecord]) -> bool {
    let mut present = list_present_versions(old);
    let is_next = |copy: &ObjectRecord| {
        present.next().is_some_and(|version| {
            (version.delete_marker, version.size, &version.etag)
                == (copy.delete_marker, copy.size, &copy.etag)
        })
    };
    listed.iter().all(is_next) && present.next().is_some()
}

/// Whether the store's current version is older than the backup's, as after the restore of a
/// snapshot.
pub fn is_rolled_back(old: &[Entry], listed: &[ObjectRecord]) -> bool {
    match (list_present_versions(old).last(), listed.last()) {
        (Some(saved), Some(current)) => current.modified < saved.modified,
        (None, _) | (_, None) => false,
    }
}

/// Returns the `listed` versions, plus the backup's versions whose contents the store lacks, which
/// go below the current version. A rollback may have lost them before a client wrote or deleted the
/// key again.
pub fn add_lost_history(old: &[Entry], listed: &[ObjectRecord]) -> Vec<ObjectRecord> {
    let Some((current, older)) = listed.split_last() else { return Vec::new() };
    // A restored version has a new ID, so the contents are compared.
    let contents: HashSet<_> = listed.iter().map(|copy| (copy.size, &copy.etag)).collect();
    let is_lost = |version: &&ObjectRecord| {
        version.version_id.as_deref().is_some_and(|id| id != "null")
            && !version.delete_marker
            && !contents.contains(&(version.size, &version.etag))
    };
    // If a client has deleted the key after the rollback, it has seen only an older version than
    // the lost one. As without versioning, the lost version then stays current in the backup, so
    // that a restore brings it back.
    let saved: HashSet<_> = list_present_versions(old).map(|it| (it.size, &it.etag)).collect();
    if current.delete_marker
        && list_present_versions(old).last().is_some_and(|it| is_lost(&it))
        && older.iter().all(|it| it.delete_marker || saved.contains(&(it.size, &it.etag)))
    {
        return list_present_versions(old).cloned().collect();
    }
    let lost = list_present_versions(old).filter(is_lost);
    let mut versions: Vec<_> = older.iter().chain(lost).cloned().collect();
    if versions.len() > older.len() {
        versions.sort_by(|one, other| one.modified.cmp(&other.modified));
    }
    versions.push(current.clone());
    versions
}

/// Completes the listing of a source that may lack versions, such as an export from only some
/// nodes, so that nothing is retired by mistake.
///
/// The result has the listed versions, and also the versions in the backup that the listing lacks.
///
/// The listing and the backup may have two different versions with the same ID. That happens in a
/// bucket without versioning, where each write of a key has the same ID. The result then has only
/// the version that was written later.
pub fn unite_versions(old: &[Entry], listed: Vec<ObjectRecord>) -> Vec<ObjectRecord> {
    let mut versions: Vec<ObjectRecord> = list_present_versions(old).cloned().collect();
    let ids = versions.iter().map(|version| version.version_id.clone());
    let positions: HashMap<_, usize> = ids.zip(0..).collect();

    let listed_ids: HashSet<_> = listed.iter().map(|version| &version.version_id).collect();
    let lacks_version = versions.iter().any(|version| !listed_ids.contains(&version.version_id));
    let has_older_write = listed.iter().any(|version| {
        let position = positions.get(&version.version_id);
        position.is_some_and(|position| versions[*position].modified > version.modified)
    });
    if !lacks_version && !has_older_write {
        // The listing has the true order. Sorting by dates, as below, is only a guess.
        return listed;
    }

    let mut is_changed = false;
    for version in listed {
        match positions.get(&version.version_id) {
            Some(&position) if version.modified > versions[position].modified => {
                versions[position] = version;
            }
            Some(_) => continue,
            None => versions.push(version),
        }
        is_changed = true;
    }
    if is_changed {
        versions.sort_by(|one, other| one.modified.cmp(&other.modified));
    }
    versions
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a version for each letter. `B` is the version `b` with a legal hold.
    fn list_versions(letters: &str) -> Vec<ObjectRecord> {
        let build = |letter: char| ObjectRecord {
            version_id: Some(letter.to_ascii_lowercase().to_string()),
            legal_hold: letter.is_ascii_uppercase(),
            ..ObjectRecord::default()
        };
        letters.chars().map(build).collect()
    }

    #[test]
    fn each_run_keeps_its_versions_in_order() {
        let listings = ["ab", "abc", "aBc", "c", "dca", "acd", "", "a"];
        let mut entries = Vec::new();
        for (run, letters) in (1..).zip(listings) {
            entries = merge_listing(&entries, &list_versions(letters), run);
        }
        for (run, letters) in (1..).zip(listings) {
            let seen = entries.iter().filter(|it| it.is_in_run(run)).map(|it| it.object.clone());
            assert_eq!(seen.collect::<Vec<_>>(), list_versions(letters), "run {run}");
        }
    }

    #[test]
    fn united_versions_have_the_later_write_of_an_unversioned_key() {
        let write = |at: &str| vec![ObjectRecord { modified: at.to_owned(), ..Default::default() }];
        let entries = merge_listing(&[], &write("2"), 1);
        assert_eq!(unite_versions(&entries, write("1")), write("2"));
        assert_eq!(unite_versions(&entries, write("3")), write("3"));
    }

    #[test]
    fn only_an_earlier_write_is_a_rollback() {
        let write = |at: &str| vec![ObjectRecord { modified: at.to_owned(), ..Default::default() }];
        let entries = merge_listing(&[], &write("2"), 1);
        let found = ["1", "2", "3"].map(|at| is_rolled_back(&entries, &write(at)));
        assert_eq!(found, [true, false, false]);
    }

    #[test]
    fn expiry_of_the_oldest_version_adds_no_entry() {
        let entries = merge_listing(&[], &list_versions("abc"), 1);
        assert_eq!(merge_listing(&entries, &list_versions("bc"), 2).len(), 3);
    }
}
