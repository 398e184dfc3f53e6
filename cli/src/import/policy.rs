//! Maps policies of users to permissions of keys, and to statements of bucket policies. The result allows nothing that the
//! policies do not allow.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::admin::value::to_text;

const ARN_PREFIX: &str = "arn:aws:s3:::";

/// Actions of MinIO that are no actions of S3, or that need no permission in Mews. They are dropped from an Allow.
const IGNORED_ACTIONS: [&str; 4] = [
    "s3:ListAllMyBuckets",
    "s3:ListenBucketNotification",
    "s3:ListenNotification",
    "s3:HeadBucket",
];

/// The permissions and bucket policy statements that replace a user's policies.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MappedPolicy {
    pub creates_buckets: bool,
    /// Buckets for which the user gets all permissions.
    pub owned: BTreeSet<String>,
    /// Statements for the policies of other buckets.
    pub statements: BTreeMap<String, Vec<Value>>,
    /// Warnings about statements without a counterpart in Mews.
    pub notes: BTreeSet<String>,
    /// Buckets without any access, because a Deny for them is lost.
    blocked_buckets: BTreeSet<String>,
    /// Whether a Deny covers the creation of buckets.
    denies_creation: bool,
}

/// Whether a policy has a statement that denies something.
pub fn has_deny(statements: &[Value]) -> bool {
    statements.iter().any(|statement| statement["Effect"] == "Deny")
}

/// A statement that allows everything in a bucket. Together with a Deny, it replaces a permission: a bucket policy is
/// applied as a whole or not at all.
pub fn full_access(key: &str, bucket: &str) -> Value {
    json!({
        "Effect": "Allow",
        "Principal": { "AWS": [principal_arn(key)] },
        "Action": ["s3:*"],
        "Resource": [format!("{ARN_PREFIX}{bucket}"), format!("{ARN_PREFIX}{bucket}/*")],
    })
}

fn principal_arn(key: &str) -> String {
    format!("arn:aws:iam:::user/{key}")
}

/// Actions that MinIO allows together with others.
const IMPLIED_ACTIONS: [(&str, &str); 2] =
    [("s3:GetObject", "s3:GetObjectVersion"), ("s3:DeleteObject", "s3:DeleteObjectVersion")];

/// Adds the actions that these imply in MinIO.
fn add_implied_actions(mut actions: Vec<String>) -> Vec<String> {
    for (action, other) in IMPLIED_ACTIONS {
        let has = |name: &str| actions.iter().any(|it| it == name);
        if has(action) && !has(other) {
            actions.push(other.to_owned());
        }
    }
    actions
}

/// A bucket policy of MinIO, as it has to be in Mews.
pub fn convert_bucket_policy(document: &str) -> String {
    let Ok(mut policy) = serde_json::from_str::<Value>(document) else {
        return document.to_owned();
    };
    for statement in policy["Statement"].as_array_mut().into_iter().flatten() {
        if !statement["Action"].is_null() {
            statement["Action"] = json!(add_implied_actions(to_string_list(&statement["Action"])));
        }
    }
    policy.to_string()
}

/// A text, or a list of texts.
fn to_string_list(value: &Value) -> Vec<String> {
    match value {
        Value::Array(list) => list.iter().map(to_text).collect(),
        Value::String(text) => vec![text.clone()],
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => Vec::new(),
    }
}

/// Whether a pattern with `*` and `?` matches a whole text.
fn matches_glob(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern.split_first(), text.split_first()) {
        (None, None) => true,
        (Some((b'*', rest)), None) => matches_glob(rest, text),
        (Some((b'*', rest)), Some((_, later))) => {
            matches_glob(rest, text) || matches_glob(pattern, later)
        }
        (Some((b'?', rest)), Some((_, later))) => matches_glob(rest, later),
        (Some((one, rest)), Some((other, later))) => one == other && matches_glob(rest, later),
        (None, Some(_)) | (Some(_), None) => false,
    }
}

/// The resources of a bucket that a pattern means. `None` if that cannot be said for this bucket alone.
fn expand_resource(pattern: &str, bucket: &str) -> Option<Vec<String>> {
    let pattern = pattern.strip_prefix(ARN_PREFIX).unwrap_or(pattern);
    let (name, key) = pattern.split_once('/').unzip();
    let name = name.unwrap_or(pattern);
    // An asterisk matches slashes, too.
    let is_open = name.ends_with('*');
    let (stem, _) = name.split_once('*').unwrap_or((name, ""));
    if name.trim_end_matches('*').contains('*') && bucket.starts_with(stem) {
        return None;
    }
    if !matches_glob(name.as_bytes(), bucket.as_bytes()) {
        return Some(Vec::new());
    }
    let name = format!("{ARN_PREFIX}{bucket}");
    Some(match key {
        None if is_open => vec![name.clone(), format!("{name}/*")],
        None => vec![name],
        Some(key) if is_open => vec![format!("{name}/{key}"), format!("{name}/*/{key}")],
        Some(key) => vec![format!("{name}/{key}")],
    })
}

/// Maps the policies of a user, who is `key` in the cluster.
pub fn map_user_policies(key: &str, policies: &[Value], buckets: &[String]) -> MappedPolicy {
    let mut mapped = MappedPolicy::default();
    for policy in policies {
        let statements = &policy["Statement"];
        let one = std::slice::from_ref(statements);
        let statements = statements.as_array().map_or(one, Vec::as_slice);
        for statement in statements {
            mapped.add_statement(key, statement, buckets);
        }
    }
    mapped.creates_buckets &= !mapped.denies_creation;
    mapped.owned.retain(|bucket| !mapped.blocked_buckets.contains(bucket));
    mapped.statements.retain(|bucket, _| !mapped.blocked_buckets.contains(bucket));
    // A permission needs no statement that allows less.
    for bucket in &mapped.owned {
        if let Some(statements) = mapped.statements.get_mut(bucket) {
            statements.retain(|statement| statement["Effect"] == "Deny");
        }
    }
    mapped.statements.retain(|_, statements| !statements.is_empty());
    mapped
}

impl MappedPolicy {
    fn add_statement(&mut self, key: &str, statement: &Value, buckets: &[String]) {
        let allows = statement["Effect"] == "Allow";
        let (actions, others): (Vec<_>, Vec<_>) = to_string_list(&statement["Action"])
            .into_iter()
            .partition(|action| action.starts_with("s3:") || action == "*");
        if !others.is_empty() {
            self.notes.insert(format!("{} have no counterpart", others.join(", ")));
        }
        let patterns = to_string_list(&statement["Resource"]);
        let is_plain = statement["NotAction"].is_null() && statement["NotResource"].is_null();
        if !is_plain {
            self.skip_statement(allows, buckets, "a statement with NotAction or NotResource");
            return;
        }
        let actions: Vec<_> = actions
            .into_iter()
            .filter(|action| !allows || !IGNORED_ACTIONS.contains(&action.as_str()))
            .collect();
        if actions.is_empty() {
            return;
        }
        let actions = add_implied_actions(actions);
        let creates = |action: &String| matches_glob(action.as_bytes(), b"s3:CreateBucket");
        self.denies_creation |= !allows && actions.iter().any(creates);
        let is_all = actions.iter().any(|action| action == "s3:*" || action == "*");
        let is_full = allows && is_all && statement["Condition"].is_null();
        let everything =
            |pattern: &String| pattern.strip_prefix(ARN_PREFIX).unwrap_or(pattern) == "*";
        self.creates_buckets |= is_full && patterns.iter().any(everything);
        for bucket in buckets {
            let found: Option<Vec<_>> =
                patterns.iter().map(|pattern| expand_resource(pattern, bucket)).collect();
            let Some(found) = found else {
                let what = "a resource with * inside a name";
                self.skip_statement(allows, std::slice::from_ref(bucket), what);
                continue;
            };
            let found: BTreeSet<String> = found.into_iter().flatten().collect();
            let name = format!("{ARN_PREFIX}{bucket}");
            if found.is_empty() {
                continue;
            }
            if is_full && found.contains(&name) && found.contains(&format!("{name}/*")) {
                self.owned.insert(bucket.clone());
                continue;
            }
            let mut new = json!({
                "Effect": statement["Effect"],
                "Principal": { "AWS": [principal_arn(key)] },
                "Action": actions,
                "Resource": found,
            });
            if !statement["Condition"].is_null() {
                new["Condition"] = statement["Condition"].clone();
            }
            self.statements.entry(bucket.clone()).or_default().push(new);
        }
    }

    /// Skips a statement. If it is a Deny, the user gets no access to these buckets at all.
    fn skip_statement(&mut self, allows: bool, buckets: &[String], what: &str) {
        self.notes.insert(format!("{what} has no counterpart"));
        if allows {
            return;
        }
        self.denies_creation = true;
        for bucket in buckets {
            self.notes.insert(format!("no access to {bucket}, because a Deny cannot be imported"));
            self.blocked_buckets.insert(bucket.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map_statements(statements: Value) -> MappedPolicy {
        let policy = json!({ "Version": "2012-10-17", "Statement": statements });
        map_user_policies("alice", &[policy], &["logs".to_owned(), "photos".to_owned()])
    }

    fn allow_statement(actions: Value, resources: Value) -> Value {
        json!({ "Effect": "Allow", "Action": actions, "Resource": resources })
    }

    #[test]
    fn full_access_becomes_a_permission() {
        let all =
            map_statements(json!([allow_statement(json!(["s3:*"]), json!("arn:aws:s3:::*"))]));
        assert!(all.creates_buckets && all.owned.len() == 2 && all.statements.is_empty());
        let one = json!(["arn:aws:s3:::logs", "arn:aws:s3:::logs/*"]);
        let one = map_statements(json!([allow_statement(json!("s3:*"), one)]));
        assert!(!one.creates_buckets && one.owned.iter().eq(["logs"]), "{one:?}");
        let objects =
            map_statements(json!([allow_statement(json!("s3:*"), json!("arn:aws:s3:::logs/*"))]));
        assert!(objects.owned.is_empty() && objects.statements.len() == 1, "{objects:?}");
    }

    #[test]
    fn partial_access_becomes_a_bucket_policy_statement() {
        let found = map_statements(json!([
            allow_statement(
                json!(["s3:GetObject", "s3:ListAllMyBuckets"]),
                json!(["arn:aws:s3:::ph*/a/*"])
            ),
            allow_statement(json!(["admin:*"]), json!("arn:aws:s3:::*")),
        ]));
        let expected = json!([{
            "Effect": "Allow",
            "Principal": { "AWS": ["arn:aws:iam:::user/alice"] },
            "Action": ["s3:GetObject", "s3:GetObjectVersion"],
            "Resource": ["arn:aws:s3:::photos/*/a/*", "arn:aws:s3:::photos/a/*"],
        }]);
        assert_eq!(json!(found.statements["photos"]), expected);
        assert_eq!(found.statements.len(), 1);
        assert!(found.notes.iter().eq(["admin:* have no counterpart"]), "{found:?}");
    }

    #[test]
    fn deny_is_imported_or_blocks_all_access() {
        let all = allow_statement(json!("s3:*"), json!("arn:aws:s3:::*"));
        let deny = |resource: &str| json!({ "Effect": "Deny", "Action": "s3:DeleteObject", "Resource": resource });
        let found = map_statements(json!([all, deny("arn:aws:s3:::logs/*")]));
        assert_eq!(found.statements["logs"][0]["Effect"], "Deny");
        assert!(found.owned.len() == 2 && found.creates_buckets);
        let never =
            json!({ "Effect": "Deny", "Action": "s3:Create*", "Resource": "arn:aws:s3:::*" });
        assert!(!map_statements(json!([all, never])).creates_buckets);
        // What is denied cannot be expressed, so there is no access.
        let found = map_statements(json!([all, deny("arn:aws:s3:::p*s/*")]));
        assert!(found.owned.iter().eq(["logs"]), "{found:?}");
    }
}
