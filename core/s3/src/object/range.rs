//! Byte ranges of a GET or HEAD (RFC 9110, section 14). Like AWS, only single ranges.

use std::ops::Range;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeRequest {
    /// The whole object. The header is absent, or RFC 9110 says to ignore it (other unit,
    /// malformed), or it has several ranges, which S3 answers with the whole object.
    Whole,
    /// At least one byte.
    Part(Range<u64>),
    Unsatisfiable,
}

/// Parses a `Range` header for an object of `size` bytes.
pub fn resolve_header(value: Option<&[u8]>, size: u64) -> RangeRequest {
    let Some(value) = value else { return RangeRequest::Whole };
    let Some((first, last)) = parse_bounds(value) else { return RangeRequest::Whole };
    match (first, last) {
        (Some(first), Some(last)) if first > last => RangeRequest::Whole,
        (Some(first), _) if first >= size => RangeRequest::Unsatisfiable,
        (Some(first), last) => {
            let end = last.map_or(size, |last| last.saturating_add(1).min(size));
            RangeRequest::Part(first..end)
        }
        (None, Some(0)) => RangeRequest::Unsatisfiable,
        // RFC 9110 calls this range satisfiable, but no `Content-Range` can describe zero bytes.
        (None, Some(_)) if size == 0 => RangeRequest::Whole,
        (None, Some(suffix)) => RangeRequest::Part(size - suffix.min(size)..size),
        (None, None) => RangeRequest::Whole,
    }
}

/// Returns the first and last position. A suffix range has only the second value, its length.
fn parse_bounds(value: &[u8]) -> Option<(Option<u64>, Option<u64>)> {
    let text = std::str::from_utf8(value).ok()?;
    let (unit, set) = text.split_once('=')?;
    if !unit.trim().eq_ignore_ascii_case("bytes") {
        return None;
    }
    // A list with empty elements is still one range (RFC 9110, section 5.6.1).
    let mut specs = set.split(',').map(str::trim).filter(|spec| !spec.is_empty());
    let (spec, None) = (specs.next()?, specs.next()) else { return None };
    let (first, last) = spec.split_once('-')?;
    Some((parse_position(first)?, parse_position(last)?))
}

/// Parses digits, or an empty string. Numbers that overflow become the maximum: no object is that
/// long.
fn parse_position(digits: &str) -> Option<Option<u64>> {
    if digits.is_empty() {
        return Some(None);
    }
    let only_digits = digits.bytes().all(|byte| byte.is_ascii_digit());
    only_digits.then(|| Some(digits.parse().unwrap_or(u64::MAX)))
}

pub fn content_range(range: &Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", range.start, range.end - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve_text(value: &str, size: u64) -> RangeRequest {
        resolve_header(Some(value.as_bytes()), size)
    }

    #[test]
    fn range_is_clamped_to_object_size() {
        assert_eq!(resolve_text("bytes=0-0", 10), RangeRequest::Part(0..1));
        assert_eq!(resolve_text("bytes=3-5", 10), RangeRequest::Part(3..6));
        assert_eq!(resolve_text("bytes=3-", 10), RangeRequest::Part(3..10));
        assert_eq!(resolve_text("bytes=9-99", 10), RangeRequest::Part(9..10));
        assert_eq!(resolve_text("bytes=0-99999999999999999999999", 10), RangeRequest::Part(0..10));
        assert_eq!(content_range(&(3..6), 10), "bytes 3-5/10");
    }

    #[test]
    fn suffix_range_counts_from_the_end() {
        assert_eq!(resolve_text("bytes=-3", 10), RangeRequest::Part(7..10));
        assert_eq!(resolve_text("bytes=-30", 10), RangeRequest::Part(0..10));
        assert_eq!(resolve_text("bytes=-0", 10), RangeRequest::Unsatisfiable);
        assert_eq!(resolve_text("bytes=-1", 0), RangeRequest::Whole);
    }

    #[test]
    fn a_range_past_the_end_is_unsatisfiable() {
        assert_eq!(resolve_text("bytes=10-", 10), RangeRequest::Unsatisfiable);
        assert_eq!(resolve_text("bytes=0-", 0), RangeRequest::Unsatisfiable);
    }

    #[test]
    fn malformed_range_header_is_ignored() {
        for value in ["", "bytes", "bytes=", "bytes=-", "bytes=a-b", "bytes=+1-2", "bytes=5-3"] {
            assert_eq!(resolve_text(value, 10), RangeRequest::Whole, "{value}");
        }
        assert_eq!(resolve_text("lines=1-2", 10), RangeRequest::Whole);
        assert_eq!(resolve_header(Some(b"bytes=\xff-"), 10), RangeRequest::Whole);
    }

    #[test]
    fn multiple_ranges_select_the_whole_object() {
        assert_eq!(resolve_text("bytes=0-1,4-5", 10), RangeRequest::Whole);
        assert_eq!(resolve_text("bytes=0-1, ", 10), RangeRequest::Part(0..2));
    }
}
