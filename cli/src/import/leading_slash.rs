//! Keeps keys with a leading slash from escaping a policy of MinIO.
//!
//! MinIO drops that slash before it checks a policy, so a `Deny` for `private/*` also covers the
//! upload of `/private/x`. In Mews, as on AWS, the slash belongs to the key. No object of MinIO has
//! such a key, so denying them all takes no object away from anybody.

use serde_json::{Value, json};

use crate::transfer::model::{
    inventory::SourceBucket,
    setting::POLICY,
    statement::{ARN_PREFIX, list_texts, parse_statements},
};

/// Extends the statements and the policy of a bucket from MinIO, and notes that.
pub fn deny_leading_slashes(bucket: &mut SourceBucket) {
    let name = bucket.name();
    let mut is_extended = false;
    for each in &mut bucket.statements {
        is_extended |= extend_statement(&mut each.statement, &name);
    }
    let document = bucket.find_setting(POLICY).unwrap_or_default();
    let original = parse_statements(document);
    let mut statements = original.clone();
    for statement in &mut statements {
        is_extended |= extend_statement(statement, &name);
    }
    if statements != original
        && let Ok(mut policy) = serde_json::from_str::<Value>(document)
    {
        policy["Statement"] = json!(statements);
        bucket.replace_setting(POLICY, Some(policy.to_string()));
    }
    if is_extended {
        bucket.notes.hint(format!(
            "where its policy denies a folder, it also denies {name}//*, because Mews keeps the \
             leading slash of a key"
        ));
    }
}

/// Adds all keys with a leading slash to the objects that a statement protects: those that it
/// denies, or that it excepts from an `Allow`. Returns whether that was necessary.
fn extend_statement(statement: &mut Value, bucket: &str) -> bool {
    let element = if statement["Effect"] == "Deny" { "Resource" } else { "NotResource" };
    let mut resources = list_texts(&statement[element]);
    let with_slash = format!("{ARN_PREFIX}{bucket}//*");
    // A pattern that begins with a star matches the slash, too.
    let is_anchored = |resource: &String| {
        resource.split_once('/').is_some_and(|(_, keys)| !keys.is_empty() && !keys.starts_with('*'))
    };
    if !resources.iter().any(is_anchored) || resources.contains(&with_slash) {
        return false;
    }
    resources.push(with_slash);
    statement[element] = json!(resources);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::model::inventory::KeyStatement;

    #[test]
    fn only_statements_that_a_slash_could_escape_are_extended() {
        for (effect, element, keys, is_extended) in [
            ("Deny", "Resource", "/private/*", true),
            ("Deny", "Resource", "/secret.txt", true),
            ("Allow", "NotResource", "/private/*", true),
            ("Deny", "Resource", "/*.txt", false),
            ("Deny", "Resource", "", false),
            ("Deny", "NotResource", "/public/*", false),
            ("Allow", "Resource", "/public/*", false),
        ] {
            let statement = json!({ "Effect": effect, element: format!("{ARN_PREFIX}app{keys}") });
            let mut bucket = SourceBucket { aliases: vec!["app".into()], ..Default::default() };
            bucket.replace_setting(POLICY, Some(json!({ "Statement": statement }).to_string()));
            bucket.statements.push(KeyStatement { key: Some("alice".into()), statement });
            deny_leading_slashes(&mut bucket);
            let outcomes = [
                bucket.statements[0].statement[element].to_string().contains(":app//*"),
                bucket.find_setting(POLICY).is_some_and(|policy| policy.contains(":app//*")),
                !bucket.notes.hints.is_empty(),
            ];
            assert_eq!(outcomes, [is_extended; 3], "{effect} {element} {keys}");
        }
    }
}
