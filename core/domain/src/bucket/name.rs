//! Validation of bucket names, and the names that Mews chooses itself.

use mews_base::id::BucketId;
use mews_store::table::access::BucketRow;

const LENGTH_MAX: usize = 63;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The specified bucket is not valid: {rule}.")]
pub struct InvalidName {
    pub name: String,
    /// The rule that it breaks.
    pub rule: &'static str,
}

/// Checks a name for a new bucket against AWS's rules for general purpose buckets.
/// <https://docs.aws.amazon.com/AmazonS3/latest/userguide/bucketnamingrules.html>
///
/// # Errors
/// The rule that it breaks.
pub fn check(name: &str) -> Result<(), InvalidName> {
    match find_broken_rule(name) {
        None => Ok(()),
        Some(rule) => Err(InvalidName { name: name.to_owned(), rule }),
    }
}

/// The name of a bucket that has lost `name` to another bucket, such as `photos-1a2b3c4d`.
pub fn build_new_name(name: &str, id: BucketId) -> String {
    append_suffix(name, &format!("-{}", abbreviate_id(id)))
}

/// The name under which an export has the held objects of a bucket, such as `photos-held-1a2b3c4d`.
pub fn build_export_name(id: BucketId, row: &BucketRow) -> String {
    let name = row.find_last_name().unwrap_or("bucket");
    append_suffix(name, &format!("-held-{}", abbreviate_id(id)))
}

fn abbreviate_id(id: BucketId) -> String {
    id.to_string().chars().take(8).collect()
}

/// Shortens `name` as far as necessary to keep the result valid.
pub fn append_suffix(name: &str, suffix: &str) -> String {
    let stem: String = name.chars().take(LENGTH_MAX - suffix.len()).collect();
    format!("{}{suffix}", stem.trim_end_matches(['.', '-']))
}

const RESERVED_PREFIXES: [&str; 2] = ["sthree-", "amzn-s3-demo-"];
const RESERVED_SUFFIXES: [&str; 5] = ["-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3"];

fn find_broken_rule(name: &str) -> Option<&'static str> {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    if !(3..=LENGTH_MAX).contains(&name.len()) {
        return Some("bucket names must have 3 to 63 characters");
    }
    if !name.bytes().all(|byte| allowed(byte) || byte == b'.' || byte == b'-') {
        return Some("bucket names must consist of lowercase letters, digits, dots and hyphens");
    }
    if !name.bytes().next().is_some_and(allowed) || !name.bytes().last().is_some_and(allowed) {
        return Some("bucket names must begin and end with a letter or digit");
    }
    if ["..", ".-", "-."].iter().any(|pair| name.contains(pair)) {
        return Some("each part between dots must begin and end with a letter or digit");
    }
    if name.parse::<core::net::Ipv4Addr>().is_ok() {
        return Some("bucket names must not be IP addresses");
    }
    if RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || RESERVED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
    {
        return Some("this prefix or suffix is reserved");
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_bucket_names_are_accepted() {
        for name in ["abc", "a.b.c", "my-bucket", "123", "1.2.3", &"a".repeat(63)] {
            assert!(check(name).is_ok(), "{name}");
        }
    }

    #[test]
    fn chosen_names_are_valid_wherever_they_are_cut() {
        let id = BucketId([0x1a; 16]);
        assert_eq!(build_new_name("photos", id), "photos-1a1a1a1a");
        assert_eq!(build_export_name(id, &BucketRow::default()), "bucket-held-1a1a1a1a");
        for dot in 1..62 {
            let name = format!("{}.{}", "a".repeat(dot), "b".repeat(62 - dot));
            let mut row = BucketRow::default();
            row.aliases.entry(name.clone()).or_default().value = true;
            assert_eq!(check(&build_new_name(&name, id)), Ok(()));
            assert_eq!(check(&build_export_name(id, &row)), Ok(()));
        }
    }

    #[test]
    fn invalid_bucket_names_are_refused() {
        let long = "a".repeat(64);
        let names = [
            "",
            "ab",
            &long,
            "Abc",
            "a_b",
            "-ab",
            "ab-",
            ".ab",
            "ab.",
            "a..b",
            "a.-b",
            "a-.b",
            "192.168.0.1",
            "sthree-abc",
            "abc-s3alias",
            "abc--x-s3",
            "a b",
            "büro",
        ];
        for name in names {
            assert!(check(name).is_err(), "{name}");
        }
    }
}
