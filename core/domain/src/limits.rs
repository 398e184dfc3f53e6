//! Limits on names, texts and times, shared by all APIs.

use std::time::Duration;

/// The most bytes that a key may have.
/// <https://docs.aws.amazon.com/AmazonS3/latest/userguide/object-keys.html>
pub const KEY_MAX: usize = 1024;

/// The most bytes in the name of an access key or an admin token.
pub const NAME_MAX: usize = 1024;

/// The most global aliases of a bucket, and the most local ones that it has for one access key.
pub const ALIASES_MAX: usize = 100;

/// The most prefixes of one bucket for which an access key has permissions.
pub const GRANTED_PREFIXES_MAX: usize = 1000;

/// The most buckets for which an access key has permissions or local aliases. Each of its requests
/// reads them all.
pub const BUCKETS_PER_KEY_MAX: usize = 10_000;

/// An access key with a quota creates no bucket once it owns this many. Each of its writes sums
/// their usage, and their settings count towards no quota.
pub const BUCKETS_PER_QUOTA_MAX: usize = 100;

/// The maximum lifetime of a presigned URL: seven days.
pub const EXPIRES_MAX: Duration = Duration::from_hours(7 * 24);

/// Whether XML 1.0 allows every character of `text`.
pub fn is_xml_text(text: &str) -> bool {
    // Without branches, many bytes are compared at a time: a listing has hundreds of kilobytes.
    // 0xEF begins the encoding of U+FFFE and U+FFFF, among others.
    let (control, rare) = text.bytes().fold((false, false), |(control, rare), byte| {
        let is_blank = (byte == b'\t') | (byte == b'\n') | (byte == b'\r');
        (control | ((byte < b' ') & !is_blank), rare | (byte == 0xEF))
    });
    !(control || (rare && text.contains(['\u{FFFE}', '\u{FFFF}'])))
}

/// The maximum size of one PUT: 5 GiB.
/// <https://docs.aws.amazon.com/AmazonS3/latest/userguide/qfacts.html>
pub const PUT_SIZE_MAX: u64 = 5 << 30;

/// The storage classes with immediate access. Objects keep the name, and are all stored alike.
pub const STORAGE_CLASSES: &[&str] = &[
    "STANDARD",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER_IR",
    "REDUCED_REDUNDANCY",
];

/// The greatest part number, and thus the greatest number of parts.
pub const PARTS_MAX: u16 = 10_000;
