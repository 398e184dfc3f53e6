//! Conditional requests (`If-Match` and related headers), evaluated in the order of RFC 9110,
//! section 13.2.2, like AWS.

use mews_base::{date, time::Timestamp};
use mews_http::RequestHead;

use crate::error::{Code, S3Error};

/// The version that conditions are compared with.
#[derive(Clone, Copy, Debug)]
pub struct Validators<'a> {
    /// Without quotes.
    pub etag: &'a str,
    /// The time of the write.
    pub modified: Timestamp,
    pub now: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionResult {
    Holds,
    /// The client's copy is current: 304 for GET and HEAD, 412 for other methods. Contains the name
    /// of the deciding header.
    NotModified(&'static str),
    /// A condition does not hold: 412. Contains the name of its header.
    Failed(&'static str),
}

/// The names of four related headers.
#[derive(Clone, Copy, Debug)]
pub struct ConditionHeaders {
    matches: &'static str,
    unmodified: &'static str,
    none_match: &'static str,
    modified: &'static str,
}

/// Conditions on the requested object.
pub const OBJECT_HEADERS: ConditionHeaders = ConditionHeaders {
    matches: "if-match",
    unmodified: "if-unmodified-since",
    none_match: "if-none-match",
    modified: "if-modified-since",
};

/// Conditions on the source of a copy.
pub const COPY_SOURCE_HEADERS: ConditionHeaders = ConditionHeaders {
    matches: "x-amz-copy-source-if-match",
    unmodified: "x-amz-copy-source-if-unmodified-since",
    none_match: "x-amz-copy-source-if-none-match",
    modified: "x-amz-copy-source-if-modified-since",
};

/// Compares the conditions of a request with an existing object. Invalid dates are ignored (RFC
/// 9110, 13.1.3), and for `If-Modified-Since` those in the future, too, as on AWS.
pub fn evaluate(
    head: &RequestHead,
    names: ConditionHeaders,
    current: Validators<'_>,
) -> ConditionResult {
    if head.get(names.matches).is_some() {
        if !header_has_etag(head, names.matches, current.etag, Comparison::Strong) {
            return ConditionResult::Failed(names.matches);
        }
    } else if let Some(date) = find_date(head, names.unmodified)
        && current.modified.seconds() > date.seconds()
    {
        return ConditionResult::Failed(names.unmodified);
    }
    if head.get(names.none_match).is_some() {
        if header_has_etag(head, names.none_match, current.etag, Comparison::Weak) {
            return ConditionResult::NotModified(names.none_match);
        }
    } else if let Some(date) = find_date(head, names.modified)
        && (current.modified.seconds()..=current.now.seconds()).contains(&date.seconds())
    {
        return ConditionResult::NotModified(names.modified);
    }
    ConditionResult::Holds
}

/// Whether the `Range` header applies: `If-Range`, if present, must match the current version (RFC
/// 9110, 13.1.5).
pub fn range_applies(head: &RequestHead, current: Validators<'_>) -> bool {
    if head.get("if-range").is_none() {
        return true;
    }
    match find_date(head, "if-range") {
        Some(date) => date.seconds() == current.modified.seconds(),
        None => header_has_etag(head, "if-range", current.etag, Comparison::Strong),
    }
}

/// Whether the value of `If-Match` has this entity tag.
pub fn matches_strongly(value: &[u8], etag: &str) -> bool {
    has_etag(value, etag, Comparison::Strong)
}

/// Whether the value of `If-None-Match` has this entity tag.
pub fn matches_weakly(value: &[u8], etag: &str) -> bool {
    has_etag(value, etag, Comparison::Weak)
}

/// The 412 for a header whose condition does not hold. `header` is in lower case.
pub fn failed_error(header: &str) -> S3Error {
    let message = "At least one of the pre-conditions you specified did not hold";
    S3Error::new(Code::PreconditionFailed, message).detail("Condition", capitalize_header(header))
}

/// Uses AWS's capitalisation: `If-Match`, but `x-amz-copy-source-If-Match`.
fn capitalize_header(header: &str) -> String {
    let mut spelled = String::with_capacity(header.len());
    let at = header.find("if-").unwrap_or_default();
    spelled.push_str(&header[..at]);
    for (index, word) in header[at..].split('-').enumerate() {
        if index > 0 {
            spelled.push('-');
        }
        let (first, rest) = word.split_at(word.len().min(1));
        spelled.push_str(&first.to_ascii_uppercase());
        spelled.push_str(rest);
    }
    spelled
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    /// Weak tags never match (RFC 9110, 8.8.3.2).
    Strong,
    /// Weak tags match, too.
    Weak,
}

fn header_has_etag(head: &RequestHead, name: &str, etag: &str, comparison: Comparison) -> bool {
    head.get_all(name).any(|value| has_etag(value, etag, comparison))
}

fn has_etag(value: &[u8], etag: &str, comparison: Comparison) -> bool {
    value.split(|byte| *byte == b',').any(|tag| {
        let tag = tag.trim_ascii();
        let (tag, weak) = match tag.strip_prefix(b"W/") {
            Some(tag) => (tag, true),
            None => (tag, false),
        };
        // S3 also accepts tags without quotes, or with one of them.
        let inner = tag.trim_prefix(b"\"");
        let inner = inner.trim_suffix(b"\"");
        tag == b"*" || (inner == etag.as_bytes() && !(weak && comparison == Comparison::Strong))
    })
}

fn find_date(head: &RequestHead, name: &str) -> Option<Timestamp> {
    date::parse_http(head.get(name)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::build_head;

    const CURRENT: Validators<'static> = Validators {
        etag: "abc",
        modified: Timestamp(1_700_000_000_500),
        now: Timestamp(u64::MAX),
    };
    const SAME_SECOND: &str = "Tue, 14 Nov 2023 22:13:20 GMT";
    const BEFORE: &str = "Tue, 14 Nov 2023 22:13:19 GMT";

    fn request_head(headers: &[(&str, &str)]) -> RequestHead {
        build_head("GET", b"/b/k", headers)
    }

    fn evaluate_headers(headers: &[(&str, &str)]) -> ConditionResult {
        evaluate(&request_head(headers), OBJECT_HEADERS, CURRENT)
    }

    #[test]
    fn etag_matches_with_and_without_quotes() {
        for tag in ["\"abc\"", "abc", "abc\"", "*", "\"x\", \"abc\""] {
            assert_eq!(evaluate_headers(&[("if-match", tag)]), ConditionResult::Holds, "{tag}");
            let none = evaluate_headers(&[("if-none-match", tag)]);
            assert_eq!(none, ConditionResult::NotModified("if-none-match"), "{tag}");
        }
        assert_eq!(evaluate_headers(&[("if-match", "\"x\"")]), ConditionResult::Failed("if-match"));
        assert_eq!(evaluate_headers(&[("if-none-match", "\"x\"")]), ConditionResult::Holds);
    }

    #[test]
    fn weak_etag_matches_if_none_match_but_not_if_match() {
        assert_eq!(
            evaluate_headers(&[("if-match", "W/\"abc\"")]),
            ConditionResult::Failed("if-match")
        );
        let none = evaluate_headers(&[("if-none-match", "W/\"abc\"")]);
        assert_eq!(none, ConditionResult::NotModified("if-none-match"));
    }

    #[test]
    fn date_conditions_compare_whole_seconds() {
        assert_eq!(
            evaluate_headers(&[("if-unmodified-since", SAME_SECOND)]),
            ConditionResult::Holds
        );
        let failed = evaluate_headers(&[("if-unmodified-since", BEFORE)]);
        assert_eq!(failed, ConditionResult::Failed("if-unmodified-since"));
        let unmodified = evaluate_headers(&[("if-modified-since", SAME_SECOND)]);
        assert_eq!(unmodified, ConditionResult::NotModified("if-modified-since"));
        assert_eq!(evaluate_headers(&[("if-modified-since", BEFORE)]), ConditionResult::Holds);
        assert_eq!(evaluate_headers(&[("if-modified-since", "yesterday")]), ConditionResult::Holds);
    }

    #[test]
    fn etag_conditions_override_date_conditions() {
        let both = [("if-match", "\"abc\""), ("if-unmodified-since", BEFORE)];
        assert_eq!(evaluate_headers(&both), ConditionResult::Holds);
        let both = [("if-none-match", "\"x\""), ("if-modified-since", SAME_SECOND)];
        assert_eq!(evaluate_headers(&both), ConditionResult::Holds);
    }

    #[test]
    fn failed_condition_header_is_capitalized_as_on_aws() {
        assert_eq!(capitalize_header("if-unmodified-since"), "If-Unmodified-Since");
        assert_eq!(
            capitalize_header(COPY_SOURCE_HEADERS.none_match),
            "x-amz-copy-source-If-None-Match"
        );
    }

    #[test]
    fn if_range_must_name_the_current_version() {
        let counts = |value: &str| range_applies(&request_head(&[("if-range", value)]), CURRENT);
        assert!(range_applies(&request_head(&[]), CURRENT));
        assert!(counts("\"abc\"") && counts(SAME_SECOND));
        assert!(!counts("\"x\"") && !counts("W/\"abc\"") && !counts(BEFORE));
    }
}
