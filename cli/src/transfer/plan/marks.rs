//! Marks the buckets that a restore has created but not finished.
//!
//! A restore treats an existing bucket with care, because people may have changed it on purpose.
//! But if an interrupted restore has created that bucket, the repeated restore must complete it. So
//! a new bucket gets two extra aliases, its *marks*:
//!
//! | alias | is removed when |
//! |---|---|
//! | `unfinished-restore-HASH-access` | the bucket has its permissions. From then on, the owner may withdraw some |
//! | `unfinished-restore-HASH` | the bucket has all its objects and settings |

use mews_domain::digest;

use crate::admin::change::Change;

const MARK_PREFIX: &str = "unfinished-restore-";

/// The alias which says that the bucket with this name in the backup may still lack objects.
pub fn build_mark(bucket: &str) -> String {
    format!("{MARK_PREFIX}{}", &digest::sha256_hex(bucket.as_bytes())[..16])
}

/// The alias which says that the bucket with this name in the backup still lacks its permissions.
pub fn build_access_mark(bucket: &str) -> String {
    format!("{}-access", build_mark(bucket))
}

/// Whether an alias is one of the two marks, of any bucket.
pub fn is_mark(alias: &str) -> bool {
    alias.starts_with(MARK_PREFIX)
}

/// The change that gives an existing bucket this mark.
pub fn add_mark(bucket: &str, mark: String) -> Change {
    Change::Alias { bucket: bucket.to_owned(), alias: mark, key: None }
}

/// Rewrites the creation of a bucket, so that the bucket is created under a mark, and gets its real
/// name last. So after an interruption at any point, the bucket has a mark. Other changes stay as
/// they are.
pub fn mark_creation(change: &Change) -> Vec<Change> {
    let Change::MakeBucket { bucket, alias, key } = change.clone() else {
        return vec![change.clone()];
    };
    vec![
        Change::MakeBucket { bucket: bucket.clone(), alias: build_access_mark(&bucket), key: None },
        add_mark(&bucket, build_mark(&bucket)),
        Change::Alias { bucket, alias, key },
    ]
}
