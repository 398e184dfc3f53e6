//! The policy of a form: until when, and with which fields, its signer allows an upload.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-HTTPPOSTConstructPolicy.html>

use core::ops::RangeInclusive;

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_base::{date, time::Timestamp};
use serde_json::Value;

use crate::{
    error::{Code, S3Error},
    refusal::Refusal,
};

/// Fields that need no condition.
const EXEMPT_FIELDS: &[&str] =
    &["awsaccesskeyid", "signature", "x-amz-signature", "policy", "file"];

#[derive(Debug, PartialEq, Eq)]
struct PostPolicy {
    expiration: Timestamp,
    conditions: Vec<PostCondition>,
}

#[derive(Debug, PartialEq, Eq)]
enum PostCondition {
    /// The name in lower case.
    Equals(String, String),
    StartsWith(String, String),
    Length(RangeInclusive<u64>),
}

/// Checks the fields of a form. Returns the allowed lengths of the file. `fields` has the name of
/// the bucket, too.
pub(super) fn check(
    policy: &str,
    fields: &[(String, String)],
    now: Timestamp,
) -> Result<Option<RangeInclusive<u64>>, S3Error> {
    let policy = parse_policy(policy)?;
    if policy.expiration < now {
        let refusal = Refusal::SignatureExpired { at: policy.expiration, now };
        return Err(policy_violation("Policy expired.").because(refusal));
    }
    let value = |name: &str| {
        let found = fields.iter().find(|(each, _)| each == name);
        found.map_or_default(|(_, value)| value.as_str())
    };
    let mut lengths: Option<RangeInclusive<u64>> = None;
    // Errors name no value, because it may be a secret and errors are logged.
    for condition in &policy.conditions {
        let (holds, shown) = match condition {
            PostCondition::Equals(name, wanted) => (value(name) == wanted, format!("eq ${name}")),
            PostCondition::StartsWith(name, prefix) => {
                let holds = match name.as_str() {
                    // Browsers use the last type of a list. They skip what has no slash, as in
                    // `codecs=vp8,opus`.
                    "content-type" => {
                        let mut types = value(name).split(',').filter(|kind| kind.contains('/'));
                        value(name).starts_with(prefix)
                            && types.all(|kind| kind.trim_start().starts_with(prefix))
                    }
                    _ => value(name).starts_with(prefix),
                };
                (holds, format!("starts-with ${name}"))
            }
            PostCondition::Length(range) => {
                let (low, high) = lengths.map_or((0, u64::MAX), RangeInclusive::into_inner);
                lengths = Some(low.max(*range.start())..=high.min(*range.end()));
                continue;
            }
        };
        if !holds {
            return Err(policy_violation(&format!("Policy Condition failed: {shown}")));
        }
    }
    for (name, _) in fields {
        let is_exempt = EXEMPT_FIELDS.contains(&name.as_str())
            || name.starts_with("x-ignore-")
            || name.starts_with("x-amz-checksum-");
        let is_named = policy.conditions.iter().any(|condition| match condition {
            PostCondition::Equals(each, _) | PostCondition::StartsWith(each, _) => each == name,
            PostCondition::Length(_) => false,
        });
        if !is_exempt && !is_named {
            return Err(policy_violation(&format!("Extra input fields: {name}")));
        }
    }
    Ok(lengths)
}

fn policy_violation(reason: &str) -> S3Error {
    S3Error::new(Code::AccessDenied, format!("Invalid according to Policy: {reason}"))
        .because(Refusal::FormPolicy)
}

fn invalid_policy(reason: &str) -> S3Error {
    S3Error::new(
        Code::InvalidPolicyDocument,
        format!(
            "The content of the form does not meet the conditions specified in the policy \
             document: {reason}."
        ),
    )
}

fn parse_policy(policy: &str) -> Result<PostPolicy, S3Error> {
    let bytes = STANDARD.decode(policy.trim()).map_err(|_| invalid_policy("it is not Base64"))?;
    let text = String::from_utf8(bytes).map_err(|_| invalid_policy("it is not UTF-8"))?;
    let document: Value = serde_json::from_str(&unescape_json(&text))
        .map_err(|error| invalid_policy(&error.to_string()))?;
    let expiration =
        document["expiration"].as_str().ok_or_else(|| invalid_policy("expiration is missing"))?;
    // The parser would also accept other separators and offsets.
    let is_utc = expiration.get(10..11) == Some("T") && expiration.ends_with('Z');
    let expiration = date::parse_iso8601(expiration.as_bytes()).filter(|_| is_utc);
    let conditions = document["conditions"]
        .as_array()
        .ok_or_else(|| invalid_policy("conditions are missing"))?;
    let mut parsed = Vec::new();
    for condition in conditions {
        if let Value::Array(parts) = condition {
            parsed.push(parse_condition(parts)?);
            continue;
        }
        let members = condition.as_object().filter(|members| !members.is_empty());
        let reason = "a condition is empty, or neither an object nor a list";
        for (name, value) in members.ok_or_else(|| invalid_policy(reason))? {
            let value = value.as_str().ok_or_else(|| invalid_policy("a value is not a text"))?;
            parsed.push(PostCondition::Equals(name.to_ascii_lowercase(), value.to_owned()));
        }
    }
    let expiration = expiration
        .ok_or_else(|| invalid_policy("expiration is not a date like 2030-01-01T12:00:00Z"))?;
    Ok(PostPolicy { expiration, conditions: parsed })
}

/// Parses a condition such as `["starts-with", "$key", "user/"]`. As on AWS, one with a wrong text
/// fails like an unmet one.
fn parse_condition(parts: &[Value]) -> Result<PostCondition, S3Error> {
    let [operator, first, second] = parts else {
        return Err(invalid_policy("a condition does not have three parts"));
    };
    let operator = operator.as_str().unwrap_or_default().to_ascii_lowercase();
    if operator == "content-length-range" {
        let number = |value: &Value| match value.as_str() {
            Some(text) => text.parse().map_err(|_| {
                policy_violation(
                    "Policy Condition failed: content-length-range has a text for a number",
                )
            }),
            None => value
                .as_u64()
                .ok_or_else(|| invalid_policy("content-length-range needs two numbers")),
        };
        return Ok(PostCondition::Length(number(first)?..=number(second)?));
    }
    let field = first.as_str().map(|name| name.trim_start_matches('\\'));
    let field = field.and_then(|name| name.strip_prefix('$'));
    let field = field
        .ok_or_else(|| policy_violation("Policy Condition failed: its field has no $"))?
        .to_ascii_lowercase();
    let value = second.as_str().ok_or_else(|| invalid_policy("a value is not a text"))?.to_owned();
    match operator.as_str() {
        "eq" => Ok(PostCondition::Equals(field, value)),
        "starts-with" => Ok(PostCondition::StartsWith(field, value)),
        other => Err(invalid_policy(&format!("the operator {other} is unknown"))),
    }
}

/// Replaces the escapes `\$` and `\v`, which AWS knows and JSON does not.
fn unescape_json(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        match (next, if next == '\\' { chars.next() } else { None }) {
            ('\\', Some('$')) => plain.push('$'),
            ('\\', Some('v')) => plain.push_str("\\u000b"),
            (next, escaped) => {
                plain.push(next);
                plain.extend(escaped);
            }
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form_fields(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        let pairs = [&[("bucket", "b"), ("key", "user/k")], pairs].concat();
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn check_conditions(
        conditions: &str,
        pairs: &[(&str, &str)],
    ) -> Result<Option<RangeInclusive<u64>>, Code> {
        let known = r#"{"bucket": "b"}, ["starts-with", "$key", "user/"]"#;
        let document = format!(
            r#"{{"expiration": "2030-01-01T12:00:00.000Z", "conditions": [{known}{conditions}]}}"#
        );
        let checked = check(&STANDARD.encode(document), &form_fields(pairs), Timestamp(0));
        checked.map_err(|error| error.code)
    }

    #[test]
    fn every_form_field_needs_a_satisfied_policy_condition() {
        assert_eq!(check_conditions("", &[]), Ok(None));
        assert_eq!(check_conditions("", &[("acl", "private")]), Err(Code::AccessDenied));
        let acl = r#", {"ACL": "private"}"#;
        assert_eq!(check_conditions(acl, &[("acl", "private")]), Ok(None));
        assert_eq!(check_conditions(acl, &[("acl", "public-read")]), Err(Code::AccessDenied));
        assert_eq!(check_conditions(acl, &[]), Err(Code::AccessDenied));
        assert_eq!(check_conditions(r#", ["starts-with", "\$x-amz-meta-a", ""]"#, &[]), Ok(None));
        let exempt = [("x-ignore-a", ""), ("policy", ""), ("x-amz-checksum-crc32", "")];
        assert_eq!(check_conditions("", &exempt), Ok(None));
        let lengths = r#", ["content-length-range", 5, 10], ["content-length-range", 0, 7]"#;
        assert_eq!(check_conditions(lengths, &[]), Ok(Some(5..=7)));
    }

    #[test]
    fn malformed_or_expired_post_policy_is_refused() {
        for conditions in [
            ", {}",
            r#", {"acl": 1}"#,
            r#", ["is", "$acl", "private"]"#,
            r#", ["eq", "$acl"]"#,
            r#", ["content-length-range", -1, 5]"#,
            r#", ["content-length-range", 5]"#,
        ] {
            assert_eq!(
                check_conditions(conditions, &[]),
                Err(Code::InvalidPolicyDocument),
                "{conditions}"
            );
        }
        for wrong_text in
            [r#", ["eq", "bucket", "b"]"#, r#", ["content-length-range", "few", "10"]"#]
        {
            assert_eq!(check_conditions(wrong_text, &[]), Err(Code::AccessDenied), "{wrong_text}");
        }
        for document in [
            "",
            "{}",
            r#"{"conditions": []}"#,
            r#"{"expiration": "2030-01-01T12:00:00Z"}"#,
            r#"{"expiration": "2030-01-01 12:00:00+00:00", "conditions": []}"#,
        ] {
            let error = check(&STANDARD.encode(document), &[], Timestamp(0)).expect_err(document);
            assert_eq!(error.code, Code::InvalidPolicyDocument, "{document}");
        }
        let old = r#"{"expiration": "2020-01-01T12:00:00Z", "conditions": []}"#;
        let error =
            check(&STANDARD.encode(old), &[], Timestamp(1_700_000_000_000)).expect_err("old");
        assert_eq!(error.code, Code::AccessDenied);
    }
}
