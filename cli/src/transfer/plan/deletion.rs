//! Decides in which buckets `mews import --delete` may delete, and which versions of a key.

use crate::transfer::model::{
    census::Census, inventory::InventoryBucket, setting::VERSIONING, version::VersionInfo,
};

/// Why nothing may be deleted from the copy of `bucket`. `census` is `None` if a listing has
/// failed.
pub fn find_refusal(bucket: &InventoryBucket, census: Option<&Census>) -> Option<String> {
    let Some(census) = census else { return Some("a listing is incomplete".to_owned()) };
    if bucket.unknown_settings.contains(&VERSIONING) {
        Some("its versioning at the source is unknown".to_owned())
    } else if let Some(key) = &census.client_write {
        // A client's write shows that the cutover has happened. The old store may since have
        // expired objects, or been emptied by its owner, and the cluster must not follow that.
        Some(format!("a client has written to it in the cluster ({key})"))
    } else if !census.has_common_object {
        // The mark of an import does not name its source, so only a common object shows that the
        // copies came from this one.
        Some("it has no object in common with the source, which may be emptied or wrong".to_owned())
    } else {
        None
    }
}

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

    #[test]
    fn deletion_needs_complete_listings_of_all_versions() {
        let census = Census { has_common_object: true, ..Census::default() };
        let mut bucket = InventoryBucket::default();
        assert_eq!(find_refusal(&bucket, Some(&census)), None);
        assert!(find_refusal(&bucket, None).is_some());
        bucket.unknown_settings.push(VERSIONING);
        assert!(find_refusal(&bucket, Some(&census)).is_some());
    }
}
