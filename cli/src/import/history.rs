//! Decides which versions of a key the cluster lacks.
//!
//! A copy has a version ID of its own, and a new version is always the current one. So versions are matched by their
//! data and their order, and missing ones can only be appended.

use super::version::VersionInfo;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryPlan {
    /// The positions of versions in the source, and of their copies in the cluster.
    pub matched: Vec<(usize, usize)>,
    /// The first version to append. All later ones follow.
    pub first_missing: usize,
    /// The positions of the cluster's other versions.
    pub extra: Vec<usize>,
    /// Whether a client of the cluster has written the current version, later than the source's.
    pub is_newer_in_target: bool,
}

/// Both lists begin with the oldest version.
pub fn plan_history(source: &[VersionInfo], target: &[VersionInfo]) -> HistoryPlan {
    let is_copy = |from: usize, to: usize| source[from].is_copied_by(&target[to]);
    let match_in_order = |sources: Vec<usize>, targets: Vec<usize>| -> Vec<_> {
        let mut targets = targets.into_iter();
        let find = |from| targets.find(|to| is_copy(from, *to)).map(|to| (from, to));
        sources.into_iter().map_while(find).collect()
    };
    let newest_first = |list: &[VersionInfo]| (0..list.len()).rev().collect();
    let mut matched = match_in_order(newest_first(source), newest_first(target));
    let is_current = matched.first().is_none_or(|(_, to)| to + 1 == target.len());
    if matched.len() < source.len() || !is_current {
        let older = (0..source.len().saturating_sub(1)).collect();
        matched = match_in_order(older, (0..target.len()).collect());
    }
    let mut is_matched = vec![false; target.len()];
    matched.iter().for_each(|(_, to)| is_matched[*to] = true);
    // Times alone cannot tell: an upload has the time of its beginning, so a new object may look older than our copy.
    let is_foreign = |(own, other): (&VersionInfo, &VersionInfo)| {
        let lacks_only_encryption = own.has_data_of(other) && !own.is_copied_by(other);
        // A restore exists to undo deletions, and cannot tell what an import has copied since.
        let counts = if own.listed.file.is_some() {
            !other.listed.is_marker
        } else {
            other.origin.is_none()
        };
        counts && own.listed.modified <= other.listed.modified && !lacks_only_encryption
    };
    HistoryPlan {
        first_missing: matched.len(),
        matched,
        extra: (0..target.len()).filter(|to| !is_matched[*to]).collect(),
        is_newer_in_target: is_matched.last() == Some(&false)
            && source.last().zip(target.last()).is_some_and(is_foreign),
    }
}

#[cfg(test)]
mod tests {
    use mews_base::time::Timestamp;

    use super::*;
    use crate::import::listing::ListedVersion;

    /// A version for each letter, and a delete marker for `-`. An import has written those in lower case.
    fn build_history(letters: &str, modified: u64) -> Vec<VersionInfo> {
        let build = |letter: char| {
            let etag = letter.to_ascii_lowercase().to_string();
            let modified = Timestamp(modified);
            let origin = letter.is_ascii_lowercase().then(|| etag.clone());
            let listed =
                ListedVersion { is_marker: letter == '-', etag, modified, ..Default::default() };
            VersionInfo { listed, origin, ..VersionInfo::default() }
        };
        letters.chars().map(build).collect()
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
            let plan = plan_history(&build_history(source, 1), &build_history(target, 2));
            let found = (&source[plan.first_missing..], plan.extra.len(), plan.is_newer_in_target);
            assert_eq!(found, (missing, extra, false), "{source} {target}");
        }
    }

    #[test]
    fn only_a_later_write_of_a_client_is_newer() {
        for (target, modified, is_newer) in
            [("b", 9, false), ("B", 9, true), ("B", 1, false), ("a-", 9, true), ("A", 9, false)]
        {
            let plan = plan_history(&build_history("a", 5), &build_history(target, modified));
            assert_eq!(plan.is_newer_in_target, is_newer, "{target} {modified}");
        }
    }
}
