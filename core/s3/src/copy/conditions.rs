//! The conditions of a copy on its source: `x-amz-copy-source-if-*`.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CopyObject.html>

use mews_http::RequestHead;

use crate::{
    error::S3Error,
    object::preconditions::{
        COPY_SOURCE_HEADERS, ConditionResult, Validators, evaluate, failed_error,
    },
};

/// Checks the four conditions against the source. For a copy, "not modified" is a failure, too.
pub fn check(head: &RequestHead, source: Validators<'_>) -> Result<(), S3Error> {
    match evaluate(head, COPY_SOURCE_HEADERS, source) {
        ConditionResult::Holds => Ok(()),
        ConditionResult::NotModified(header) | ConditionResult::Failed(header) => {
            Err(failed_error(header))
        }
    }
}

#[cfg(test)]
mod tests {
    use mews_base::time::Timestamp;

    use super::*;
    use crate::{error::Code, tests::build_head};

    const ETAG: &str = "0cc175b9c0f1b6a831c399e269772661";
    const QUOTED: &str = "\"0cc175b9c0f1b6a831c399e269772661\"";
    /// Wed, 21 Oct 2015 07:28:00.5 GMT.
    const MODIFIED: Timestamp = Timestamp(1_445_412_480_500);
    const BEFORE: &str = "Wed, 21 Oct 2015 07:27:59 GMT";
    const SAME: &str = "Wed, 21 Oct 2015 07:28:00 GMT";
    const AFTER: &str = "Wed, 21 Oct 2015 07:28:01 GMT";

    fn conditions_hold(conditions: &[(&str, &str)]) -> bool {
        let mut head = build_head("PUT", b"/b/k", conditions);
        head.headers.iter_mut().for_each(|(name, _)| name.insert_str(0, "x-amz-copy-source-if-"));
        match check(&head, Validators { etag: ETAG, modified: MODIFIED, now: Timestamp(u64::MAX) })
        {
            Ok(()) => true,
            Err(error) => {
                assert_eq!(error.code, Code::PreconditionFailed);
                false
            }
        }
    }

    #[test]
    fn each_copy_source_condition_is_evaluated() {
        assert!(conditions_hold(&[]));
        for (name, value, expected) in [
            ("match", QUOTED, true),
            ("match", ETAG, true),
            ("match", "*", true),
            ("match", "\"other\"", false),
            ("none-match", "\"other\"", true),
            ("none-match", QUOTED, false),
            ("none-match", "*", false),
            ("none-match", &format!("\"other\", {QUOTED}"), false),
            ("modified-since", BEFORE, true),
            ("modified-since", SAME, false),
            ("modified-since", AFTER, false),
            ("unmodified-since", BEFORE, false),
            ("unmodified-since", SAME, true),
            ("unmodified-since", AFTER, true),
            ("modified-since", "yesterday", true),
        ] {
            assert_eq!(conditions_hold(&[(name, value)]), expected, "{name}: {value}");
        }
    }

    #[test]
    fn copy_source_etag_conditions_override_date_conditions() {
        assert!(conditions_hold(&[("match", QUOTED), ("unmodified-since", BEFORE)]));
        assert!(!conditions_hold(&[("match", "\"other\""), ("unmodified-since", AFTER)]));
        assert!(!conditions_hold(&[("none-match", QUOTED), ("modified-since", BEFORE)]));
        assert!(conditions_hold(&[("none-match", "\"other\""), ("modified-since", AFTER)]));
    }

    #[test]
    fn all_copy_source_conditions_must_hold() {
        assert!(!conditions_hold(&[("match", QUOTED), ("none-match", QUOTED)]));
        assert!(!conditions_hold(&[("match", QUOTED), ("modified-since", AFTER)]));
    }
}
