//! Bucket quotas.
//!
//! A request that creates an object is checked against the quotas before its body is read and, if the body is long,
//! again before the object becomes visible. Concurrent writes are not counted. So a bucket may exceed its quota by the
//! size of all concurrent uploads.

use super::{
    call::{Call, Target},
    error::{Code, S3Error},
    object::row,
};
use crate::{
    quorum::{self, Usage},
    table::access::Quotas,
    task::Cx,
};

/// Fails if an object of at least `size` bytes would exceed the bucket's quotas. Does not count the object that it
/// replaces.
pub(crate) async fn check(cx: Cx, call: &Call, target: &Target, size: u64) -> Result<(), S3Error> {
    refuse(cx, call, target, None, size).await
}

/// Like [`check`], for a part of `size` bytes that replaces one of `before` bytes. Does not count the object that the
/// upload will replace, although both are stored until the completion: a part is accepted if the final object would be.
pub(crate) async fn check_part(
    cx: Cx,
    call: &Call,
    target: &Target,
    before: u64,
    size: u64,
) -> Result<(), S3Error> {
    refuse(cx, call, target, Some(before), size).await
}

async fn refuse(
    cx: Cx,
    call: &Call,
    target: &Target,
    part: Option<u64>,
    size: u64,
) -> Result<(), S3Error> {
    let bucket = call.bucket();
    let quotas = bucket.row.quotas.value;
    if quotas == Quotas::default() {
        return Ok(());
    }
    Box::pin(async {
        let shards = bucket.row.all_shards();
        let usage = quorum::usage_near(cx, &call.view, bucket.id, &shards).await?;
        let replaced = row::read(cx, &call.view, target, false).await?;
        let replaced = replaced.and_then(|stored| stored.row.content.meta().map(|meta| meta.size));
        match exceeded(quotas, usage, replaced, part, size) {
            None => Ok(()),
            Some(why) => Err(S3Error::new(
                Code::QuotaExceeded,
                format!(
                    "The request exceeds the quota of this bucket: {why}. Delete objects, abort incomplete uploads, or ask the operator for a higher quota."
                ),
            )
            .detail("BucketName", bucket.name.clone())),
        }
    })
    .await
}

/// Explains why `size` more bytes exceed the quotas. They are an object that replaces one of `replaced` bytes, or a
/// part of it that replaces one of `part` bytes.
fn exceeded(
    quotas: Quotas,
    usage: Usage,
    replaced: Option<u64>,
    part: Option<u64>,
    size: u64,
) -> Option<String> {
    let Usage { objects, bytes, parts, .. } = usage;
    if let Some(max) = quotas.max_objects
        && replaced.is_none()
        && objects >= max
    {
        return Some(format!("it has {objects} objects, and the quota is {max}"));
    }
    let held = bytes.saturating_add(parts);
    let replaced = replaced.unwrap_or_default();
    let after = held.saturating_sub(replaced).saturating_sub(part.unwrap_or_default());
    let after = after.saturating_add(size);
    match quotas.max_size {
        // A write that does not increase the size is allowed, even if the bucket already exceeds its quota.
        Some(max) if after > max && size > part.unwrap_or(replaced) => Some(format!(
            "it has {held} bytes ({parts} of them in incomplete uploads), would have {after}, and the quota is {max}"
        )),
        Some(_) | None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(
        max: (Option<u64>, Option<u64>),
        holds: (u64, u64),
        new: (Option<u64>, u64),
    ) -> bool {
        let quotas = Quotas { max_objects: max.0, max_size: max.1 };
        let usage = Usage { objects: holds.0, bytes: holds.1, ..Usage::default() };
        exceeded(quotas, usage, new.0, None, new.1).is_none()
    }

    #[test]
    fn parts_are_counted() {
        let allowed = |replaced, part, size| {
            let quotas = Quotas { max_objects: None, max_size: Some(1000) };
            let usage = Usage { objects: 1, bytes: 500, uploads: 1, parts: 400 };
            exceeded(quotas, usage, replaced, part, size).is_none()
        };
        assert!(allowed(None, None, 100) && !allowed(None, None, 101));
        assert!(allowed(None, Some(0), 100) && !allowed(None, Some(0), 101));
        assert!(allowed(None, Some(400), 500) && !allowed(None, Some(400), 501), "sent again");
        // The object will replace one of 300 bytes.
        assert!(allowed(Some(300), Some(0), 400) && !allowed(Some(300), Some(0), 401));
    }

    #[test]
    fn objects_are_counted() {
        assert!(allowed((Some(3), None), (2, 900), (None, 1 << 40)));
        assert!(!allowed((Some(3), None), (3, 900), (None, 0)));
        assert!(allowed((Some(3), None), (3, 900), (Some(5), 1 << 40)), "it replaces one");
        assert!(!allowed((Some(0), None), (0, 0), (None, 0)));
    }

    #[test]
    fn bytes_are_counted() {
        assert!(allowed((None, Some(1000)), (2, 900), (None, 100)));
        assert!(!allowed((None, Some(1000)), (2, 900), (None, 101)));
        assert!(allowed((None, Some(1000)), (2, 900), (Some(50), 150)), "it replaces some");
        assert!(!allowed((None, Some(1000)), (2, 900), (Some(50), 151)));
    }

    #[test]
    fn what_makes_nothing_longer_is_allowed_in_a_bucket_that_is_too_full() {
        assert!(allowed((Some(1), Some(1000)), (9, 5000), (Some(50), 50)));
        assert!(!allowed((Some(1), Some(1000)), (9, 5000), (Some(50), 51)));
        assert!(!allowed((None, Some(1000)), (9, u64::MAX), (None, u64::MAX)));
    }
}
