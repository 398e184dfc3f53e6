//! Bucket quotas.
//!
//! A request that creates an object is checked against the quotas before its body is read and, if the body is long,
//! again before the object becomes visible. Concurrent writes are not counted. So a bucket may exceed its quota by the
//! size of all concurrent uploads.

use mews_cluster::{
    quorum::{self, BucketUsage},
    task::Cx,
    view::View,
};
use mews_domain::{bucket::find::ResolvedBucket, data::Target, object::row};
use mews_store::table::{
    access::{Quotas, Versioning},
    object::VersionSlot,
};

use crate::error::{Code, S3Error};

/// Fails if an object of at least `size` bytes would exceed the bucket's quotas. Does not count the object that it
/// replaces, unless that stays as a version.
///
/// With `replaced_part`, the bytes are a part that replaces one of this size. It is accepted if the final object would
/// be, although the replaced object is stored until the completion.
pub(crate) async fn check(
    cx: Cx,
    view: &View,
    bucket: &ResolvedBucket,
    target: &Target,
    replaced_part: Option<u64>,
    size: u64,
) -> Result<(), S3Error> {
    let quotas = bucket.row.quotas.value;
    if quotas == Quotas::default() {
        return Ok(());
    }
    Box::pin(async {
        let shards = bucket.row.all_shards();
        let usage = quorum::read_usage_nearby(cx, view, bucket.id, &shards).await?;
        let replaced = row::read(cx, view, target, false).await?;
        let replaced = replaced.and_then(|stored| {
            let is_kept = match bucket.row.versioning.value {
                Versioning::Never => false,
                Versioning::Suspended => stored.row.slot == Some(VersionSlot::Id),
                Versioning::Enabled => true,
            };
            stored.row.content.meta().map(|meta| if is_kept { 0 } else { meta.size })
        });
        match find_violation(quotas, usage, replaced, replaced_part, size) {
            None => Ok(()),
            Some(reason) => Err(S3Error::new(
                Code::QuotaExceeded,
                format!(
                    "The request exceeds the quota of this bucket: {reason}. Delete objects, abort incomplete uploads, or ask the operator for a higher quota."
                ),
            )
            .detail("BucketName", bucket.name.clone())),
        }
    })
    .await
}

/// Explains why `size` more bytes exceed the quotas. They are an object that frees `replaced` bytes of another, or a
/// part of it that replaces one of `replaced_part` bytes.
fn find_violation(
    quotas: Quotas,
    usage: BucketUsage,
    replaced: Option<u64>,
    replaced_part: Option<u64>,
    size: u64,
) -> Option<String> {
    let BucketUsage { objects, bytes, parts, .. } = usage;
    if let Some(max) = quotas.max_objects
        && replaced.is_none()
        && objects >= max
    {
        return Some(format!("it has {objects} objects, and the quota is {max}"));
    }
    let used = bytes.saturating_add(parts);
    let replaced = replaced.unwrap_or_default();
    let after = used.saturating_sub(replaced).saturating_sub(replaced_part.unwrap_or_default());
    let after = after.saturating_add(size);
    match quotas.max_size {
        // A write that does not increase the size is allowed, even if the bucket already exceeds its quota.
        Some(max) if after > max && size > replaced_part.unwrap_or(replaced) => Some(format!(
            "it has {used} bytes ({parts} of them in incomplete uploads), would have {after}, and the quota is {max}"
        )),
        Some(_) | None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_within_quota(
        max: (Option<u64>, Option<u64>),
        used: (u64, u64),
        new: (Option<u64>, u64),
    ) -> bool {
        let quotas = Quotas { max_objects: max.0, max_size: max.1 };
        let usage = BucketUsage { objects: used.0, bytes: used.1, ..BucketUsage::default() };
        find_violation(quotas, usage, new.0, None, new.1).is_none()
    }

    #[test]
    fn upload_parts_count_toward_size_quota() {
        let allowed = |replaced, part, size| {
            let quotas = Quotas { max_objects: None, max_size: Some(1000) };
            let usage = BucketUsage { objects: 1, bytes: 500, uploads: 1, parts: 400 };
            find_violation(quotas, usage, replaced, part, size).is_none()
        };
        assert!(allowed(None, None, 100) && !allowed(None, None, 101));
        assert!(allowed(None, Some(0), 100) && !allowed(None, Some(0), 101));
        assert!(allowed(None, Some(400), 500) && !allowed(None, Some(400), 501), "sent again");
        // The object will replace one of 300 bytes.
        assert!(allowed(Some(300), Some(0), 400) && !allowed(Some(300), Some(0), 401));
    }

    #[test]
    fn object_count_quota_is_enforced() {
        assert!(is_within_quota((Some(3), None), (2, 900), (None, 1 << 40)));
        assert!(!is_within_quota((Some(3), None), (3, 900), (None, 0)));
        assert!(is_within_quota((Some(3), None), (3, 900), (Some(5), 1 << 40)), "it replaces one");
        assert!(!is_within_quota((Some(0), None), (0, 0), (None, 0)));
    }

    #[test]
    fn size_quota_is_enforced() {
        assert!(is_within_quota((None, Some(1000)), (2, 900), (None, 100)));
        assert!(!is_within_quota((None, Some(1000)), (2, 900), (None, 101)));
        assert!(is_within_quota((None, Some(1000)), (2, 900), (Some(50), 150)), "it replaces some");
        assert!(!is_within_quota((None, Some(1000)), (2, 900), (Some(50), 151)));
    }

    #[test]
    fn overwrite_without_growth_is_allowed_over_quota() {
        assert!(is_within_quota((Some(1), Some(1000)), (9, 5000), (Some(50), 50)));
        assert!(!is_within_quota((Some(1), Some(1000)), (9, 5000), (Some(50), 51)));
        assert!(!is_within_quota((None, Some(1000)), (9, u64::MAX), (None, u64::MAX)));
    }
}
