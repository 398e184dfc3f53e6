//! Revisions of bucket settings, which prevent lost updates. An editor sends the revision that it
//! has read with its write.
//!
//! A revision is a hash of the value, so no row stores it, and all nodes agree on it.

use mews_base::id::Hash;
use mews_store::table::{self, access::BucketRow};
use serde::Serialize;

/// In the response to an operator's GET of a document, even if the document is not set.
pub const REVISION_HEADER: &str = "x-mews-revision";

/// The precondition of a PUT or DELETE. Unlike `ETag` and `If-Match`, proxies neither change nor
/// evaluate these headers.
pub const IF_REVISION_HEADER: &str = "x-mews-if-revision";

pub fn compute_revision(value: &impl Serialize) -> String {
    hex::encode(&Hash::of(&table::encode(value)).0[..16])
}

/// Covers the settings that editors read with `GetBucketInfo`, and write back with `UpdateBucket`.
pub fn compute_bucket_revision(row: &BucketRow) -> String {
    compute_revision(&(
        &row.cors.value,
        &row.public_read.value,
        &row.website.value,
        &row.quotas.value,
    ))
}
