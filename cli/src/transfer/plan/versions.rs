//! Decides which versions of one object key the cluster lacks, and whether they may be copied.
//!
//! A copy has a version ID of its own, so versions are matched by their data and their order. And a
//! new version always becomes the current one, so missing versions can only be appended:
//!
//! | source | cluster | appended |
//! |---|---|---|
//! | a b c | a b | c |
//! | b c | a b | c |
//! | a | a b | a, so that it is current again |
//!
//! All lists of versions begin with the oldest one. The *target* is the cluster.

use crate::transfer::model::version::VersionInfo;

/// How the versions of the source and of the target correspond.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionMatch {
    /// For each version that the target has already: its position in the source, and that of its
    /// copy.
    pub matched: Vec<(usize, usize)>,
    /// The position in the source of the first version to append. All later ones are appended, too.
    pub first_missing: usize,
    /// The positions of the target's versions that match no version of the source.
    pub extra: Vec<usize>,
}

/// Finds the copies of the source's versions in the target.
pub fn match_versions(source: &[VersionInfo], target: &[VersionInfo]) -> VersionMatch {
    // The key is up to date if the target has all versions, and the right one is current.
    let mut matched =
        match_in_order(source, target, (0..source.len()).rev(), (0..target.len()).rev());
    let is_current_right = matched.first().is_none_or(|(_, copy)| copy + 1 == target.len());
    if matched.len() < source.len() || !is_current_right {
        // Otherwise, the source's current version must be appended in any case. Of the older ones,
        // the target may have the first few.
        let older = 0..source.len().saturating_sub(1);
        matched = match_in_order(source, target, older, 0..target.len());
    }
    let mut is_matched = vec![false; target.len()];
    for (_, copy) in &matched {
        is_matched[*copy] = true;
    }
    let extra = (0..target.len()).filter(|position| !is_matched[*position]).collect();
    VersionMatch { first_missing: matched.len(), matched, extra }
}

/// Goes through the positions `originals` of the source, and finds for each the next copy among the
/// positions `candidates` of the target. Stops at the first version without a copy.
fn match_in_order(
    source: &[VersionInfo],
    target: &[VersionInfo],
    originals: impl Iterator<Item = usize>,
    mut candidates: impl Iterator<Item = usize>,
) -> Vec<(usize, usize)> {
    let mut matched = Vec::new();
    for original in originals {
        match candidates.find(|candidate| source[original].is_copied_by(&target[*candidate])) {
            Some(copy) => matched.push((original, copy)),
            None => break,
        }
    }
    matched
}

/// What stands in the way of appending the missing versions of a key. Only `--overwrite` overrides
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// A client of the cluster has written the key; for a restore, later than the source has.
    NewerInCluster,
    /// The cluster has the right current version, but lacks older ones. To get them in order, all
    /// versions would have to be appended again.
    LacksOlderVersions,
}

/// Looks for a reason not to append the missing versions. They would become the newest ones, and
/// so hide either a later write in the cluster, or the right current version. `is_unfinished` tells
/// that an interrupted restore may have written all of the target's versions.
pub fn find_conflict(
    source: &[VersionInfo],
    target: &[VersionInfo],
    found: &VersionMatch,
    is_unfinished: bool,
) -> Option<Conflict> {
    let original = source.last()?;
    let current = target.last()?;
    let is_current_unmatched = found.extra.last() == Some(&(target.len() - 1));
    let is_newer = is_current_unmatched && is_later_write(original, current);
    let has_missing = found.first_missing < source.len();
    let is_revived = has_missing && !is_unfinished && is_revived(original, current);
    if !is_newer && !is_revived {
        None
    } else if original.is_from_backup() && original.is_copied_by(current) {
        // The cluster's current version is the backup's own, so nobody has written the key since.
        Some(Conflict::LacksOlderVersions)
    } else {
        Some(Conflict::NewerInCluster)
    }
}

/// Whether `current`, which is no copy of `original`, is a later write of a client of the cluster.
fn is_later_write(original: &VersionInfo, current: &VersionInfo) -> bool {
    let is_from_client = if original.listed.file.is_some() {
        // A restore exists to undo deletions, so a delete marker does not stand in its way.
        !current.listed.is_marker
    } else {
        // An import records the `origin` in each of its copies, so a version without an origin is
        // from a client. The time alone would not tell that: a slow upload to the source is dated
        // by its beginning, so it may look older than the outdated copy that it must replace.
        current.origin.is_none()
    };
    // Replacing an unencrypted copy by an encrypted one with the same data loses nothing.
    let lacks_only_encryption = original.has_data_of(current) && !original.is_copied_by(current);
    // After the cutover, even an earlier write of a client is no outdated copy. A delete marker may
    // be the copy of an import, so only its time tells.
    let is_imported_over_object = original.listed.file.is_none() && !current.listed.is_marker;
    let is_later = is_imported_over_object || original.listed.modified <= current.listed.modified;
    is_from_client && is_later && !lacks_only_encryption
}

/// Whether somebody has undeleted or rewritten the key after the backup. The cluster's `current`
/// version may then equal an older version in the backup, and still be the user's latest decision.
fn is_revived(original: &VersionInfo, current: &VersionInfo) -> bool {
    original.is_from_backup()
        && !current.listed.is_marker
        && (original.listed.is_marker || original.listed.modified < current.listed.modified)
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use mews_base::time::Timestamp;

    use super::*;
    use crate::transfer::model::version::{ListedVersion, SourceFile};

    /// A version for each letter, and a delete marker for `-`, all with the time `modified`. An
    /// import has written the versions in lower case, and a client those in upper case.
    fn build_versions(letters: &str, modified: u64) -> Vec<VersionInfo> {
        let build = |letter: char| {
            let etag = letter.to_ascii_lowercase().to_string();
            let modified = Timestamp(modified);
            let origin = if letter.is_ascii_lowercase() { Some(etag.clone()) } else { None };
            let listed =
                ListedVersion { is_marker: letter == '-', etag, modified, ..Default::default() };
            VersionInfo { listed, origin, ..VersionInfo::default() }
        };
        letters.chars().map(build).collect()
    }

    fn judge(
        source: &[VersionInfo],
        target: &[VersionInfo],
        is_unfinished: bool,
    ) -> Option<Conflict> {
        find_conflict(source, target, &match_versions(source, target), is_unfinished)
    }

    #[test]
    fn missing_versions_are_appended_in_order() {
        for (source, target, missing, extra) in [
            ("ab-c", "", "ab-c", 0),
            ("ab-c", "ab", "-c", 0),
            ("aba", "a", "ba", 0),
            ("aa", "aa", "", 0),
            // The source has expired its oldest version, or deleted its newest one.
            ("bc", "ab", "c", 1),
            ("a", "ab", "a", 2),
            ("a", "aba", "", 2),
            ("", "a", "", 1),
        ] {
            let originals = build_versions(source, 1);
            let copies = build_versions(target, 2);
            let found = match_versions(&originals, &copies);
            let outcome = (&source[found.first_missing..], found.extra.len());
            assert_eq!(outcome, (missing, extra), "{source} {target}");
            assert_eq!(judge(&originals, &copies, false), None, "{source} {target}");
        }
    }

    #[test]
    fn only_a_write_of_a_client_stops_an_import() {
        let original = build_versions("a", 5);
        for (target, modified, is_newer) in [
            ("b", 9, false),
            ("B", 9, true),
            ("B", 1, true),
            ("b-", 1, false),
            ("a-", 9, true),
            ("A", 9, false),
        ] {
            let conflict = judge(&original, &build_versions(target, modified), false);
            assert_eq!(conflict.is_some(), is_newer, "{target} {modified}");
        }
    }

    #[test]
    fn restore_undoes_a_deletion_but_no_later_write() {
        use Conflict::*;
        for (backup, cluster, is_unfinished, conflict) in [
            ("A", "A-", false, None),
            ("A", "B", false, Some(NewerInCluster)),
            // Somebody has removed the delete marker, or gone back to the older content.
            ("A-", "A", false, Some(NewerInCluster)),
            ("AB", "A", false, Some(NewerInCluster)),
            // The same states are normal after an interrupted restore.
            ("A-", "A", true, None),
            ("AB", "A", true, None),
            ("AB", "B", false, Some(LacksOlderVersions)),
        ] {
            let mut originals = build_versions(backup, 5);
            for version in &mut originals {
                let file =
                    SourceFile { entry: Default::default(), path: None, is_from_backup: true };
                version.listed.file = Some(Rc::new(file));
            }
            let found = judge(&originals, &build_versions(cluster, 9), is_unfinished);
            assert_eq!(found, conflict, "{backup} {cluster} {is_unfinished}");
        }
    }
}
