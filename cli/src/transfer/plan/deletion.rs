//! Decides which versions of a key `mews import --delete` may delete.

use crate::transfer::model::version::VersionInfo;

pub fn is_locked(version: &VersionInfo) -> bool {
    version.attributes.has_legal_hold || version.attributes.retention.is_some()
}

/// Divides the `versions` of a key that the source has deleted into those to delete and those that
/// stay. All lists begin with the oldest version. Deleting in that order, and keeping the current
/// version above a locked one, never makes an older version current.
pub fn select_deletions(versions: &[VersionInfo]) -> (Vec<&VersionInfo>, Vec<&VersionInfo>) {
    let has_lock = versions.iter().any(is_locked);
    let may_delete = |version: &&VersionInfo| {
        let is_current = versions.last().is_some_and(|last| last.listed.id == version.listed.id);
        // A delete marker with the ID `null` stays. It has no ETag that could be a condition, so
        // its deletion could hit an object that a client has just written under that ID.
        let is_null_marker =
            version.listed.is_marker && version.listed.id.as_deref() == Some("null");
        let must_stay = is_locked(version) || is_null_marker || (has_lock && is_current);
        !must_stay
    };
    versions.iter().partition(may_delete)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::model::{attributes::Attributes, version::ListedVersion};

    #[test]
    fn locked_version_stays_and_does_not_become_current() {
        // Upper case is locked, `-` is a delete marker, and `0` one with the ID `null`.
        let build_version = |name: char| {
            let id = Some(if name == '0' { "null".to_owned() } else { name.to_string() });
            let is_marker = !name.is_alphabetic();
            let listed = ListedVersion { id, is_marker, etag: name.into(), ..Default::default() };
            let attributes =
                Attributes { has_legal_hold: name.is_uppercase(), ..Default::default() };
            VersionInfo { listed, attributes, ..VersionInfo::default() }
        };
        for (names, expected) in
            [("ab-", "ab-"), ("aBcd", "ac"), ("Ab-", "b"), ("A", ""), ("a0", "a")]
        {
            let versions: Vec<_> = names.chars().map(build_version).collect();
            let (deleted, _) = select_deletions(&versions);
            let deleted: String = deleted.iter().map(|it| it.listed.etag.as_str()).collect();
            assert_eq!(deleted, expected, "{names}");
        }
    }
}
