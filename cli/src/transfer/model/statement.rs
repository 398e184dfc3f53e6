//! Reads the JSON of bucket policies, tolerantly: the policies of other stores need not be valid in
//! Mews. A document that is no JSON has no statements.

use serde_json::Value;

use crate::admin::value::{as_list, to_text};

/// Begins the name of a bucket or an object in a policy, as in `arn:aws:s3:::photos/*`.
pub const ARN_PREFIX: &str = "arn:aws:s3:::";

/// The elements of a list, or a single value as a list of one. Policies allow both in most places.
pub fn list_values(value: &Value) -> &[Value] {
    if value.is_array() || value.is_null() { as_list(value) } else { std::slice::from_ref(value) }
}

/// Like [`list_values`], with each value as a text.
pub fn list_texts(value: &Value) -> Vec<String> {
    list_values(value).iter().map(to_text).collect()
}

pub fn parse_statements(document: &str) -> Vec<Value> {
    let policy: Value = serde_json::from_str(document).unwrap_or_default();
    list_values(&policy["Statement"]).to_vec()
}

/// Whether a policy has a statement that denies something.
pub fn has_deny(document: &str) -> bool {
    parse_statements(document).iter().any(|statement| statement["Effect"] == "Deny")
}

/// The statements with `Deny` in the policy `old` that the policy `new` may not enforce in full.
pub fn list_dropped_denials(old: &str, new: &str) -> Vec<Value> {
    let kept = parse_statements(new);
    let is_dropped =
        |statement: &Value| statement["Effect"] == "Deny" && !is_covered(statement, &kept);
    parse_statements(old).into_iter().filter(is_dropped).collect()
}

/// Whether the `others` have the effect of `statement` on each request that it applies to. In
/// doubt, the answer is no. An import merges the statements of several keys, so each principal may
/// be covered by another statement.
fn is_covered(statement: &Value, others: &[Value]) -> bool {
    let is_within = |other: &&Value| {
        let is_equal = |name: &&str| statement[*name] == other[*name];
        let is_subset = |name: &&str| {
            let all = list_values(&other[*name]);
            list_values(&statement[*name]).iter().all(|item| all.contains(item))
        };
        ["Effect", "Condition", "NotAction", "NotPrincipal", "NotResource"].iter().all(is_equal)
            && ["Action", "Resource"].iter().all(is_subset)
    };
    let wider: Vec<_> = others.iter().filter(is_within).map(|other| &other["Principal"]).collect();
    let principal = &statement["Principal"];
    let has_only_keys = principal.as_object().is_some_and(|kinds| kinds.keys().eq(["AWS"]));
    let is_named = |name| wider.iter().any(|other| list_values(&other["AWS"]).contains(name));
    wider.contains(&principal)
        || (has_only_keys && list_values(&principal["AWS"]).iter().all(is_named))
}

/// Whether the principal of a statement is everybody: `"*"`, or `{"AWS": "*"}`.
pub fn is_for_everybody(statement: &Value) -> bool {
    let principal = &statement["Principal"];
    principal == "*" || list_texts(&principal["AWS"]).iter().any(|name| name == "*")
}

/// Whether a policy mentions the access key with this ID, as a principal or in a condition.
pub fn names_key(document: &str, key: &str) -> bool {
    let suffix = format!(":user/{key}");
    parse_statements(document).iter().any(|statement| has_text_with_suffix(statement, &suffix))
}

/// Whether any string in this JSON, at any depth, ends with `suffix`.
fn has_text_with_suffix(json: &Value, suffix: &str) -> bool {
    match json {
        Value::String(text) => text.ends_with(suffix),
        Value::Array(list) => list.iter().any(|item| has_text_with_suffix(item, suffix)),
        Value::Object(fields) => fields.values().any(|field| has_text_with_suffix(field, suffix)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn statement_is_covered_only_for_all_its_principals_and_resources() {
        let deny = |keys: &[&str], resources: &[&str]| {
            let principal = json!({ "AWS": keys });
            json!({ "Effect": "Deny", "Principal": principal, "Resource": resources })
        };
        let statement = deny(&["a", "b"], &["x"]);
        let mut conditional = statement.clone();
        conditional["Condition"] = json!({ "Bool": { "aws:SecureTransport": "false" } });
        for (others, expected) in [
            (vec![deny(&["a", "b", "c"], &["x", "y"])], true),
            (vec![deny(&["a"], &["x"]), deny(&["b"], &["x", "y"])], true),
            (vec![deny(&["a"], &["x"]), deny(&["b"], &["y"])], false),
            (vec![conditional], false),
            (vec![], false),
        ] {
            assert_eq!(is_covered(&statement, &others), expected, "{others:?}");
        }
    }
}
