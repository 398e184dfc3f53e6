//! Builds the policy that an imported bucket gets in the cluster.
//!
//! If the source has a policy for the bucket, that one is taken over as far as Mews can enforce it.
//! Otherwise, a policy is *generated* from the rights of single access keys, as for the users of
//! MinIO.
//!
//! Where something cannot be carried over, the result allows less: an `Allow` is left out, and a
//! `Deny` that cannot be imported closes the bucket to everybody.
//!
//! The nodes' option `trusted_proxies` lists the reverse proxies in front of them. Without that
//! option, a node cannot know a client's real address, and refuses policies that depend on it.

use std::collections::BTreeMap;

use mews_base::shell::quote;
use mews_domain::{digest, policy::PolicyError};
use mews_s3::bucket::document::{POLICY_SIZE_MAX, check_policy};
use serde_json::{Value, json};

use crate::transfer::model::{
    inventory::{KeyStatement, SourceBucket},
    setting::{POLICY, WEBSITE},
    statement::{ARN_PREFIX, list_texts, parse_statements},
};

/// Followed by the ID of an access key, this text is the principal that stands for that access key
/// in a policy.
const USER_PREFIX: &str = "arn:aws:iam:::user/";

/// Whether two policies differ only in white space and in the order of lists, which MinIO does not
/// keep.
pub fn is_equal(one: &str, other: &str) -> bool {
    one == other || normalize(one).is_some_and(|one| Some(one) == normalize(other))
}

/// The policy with sorted lists; `None` if it is no JSON.
pub fn normalize(document: &str) -> Option<Value> {
    serde_json::from_str(document).map(sort_arrays).ok()
}

/// The policy with `name` in place of each name in its resources that `is_former`. `None` if it
/// has no such name. A condition stays as it is, although the name of a website may occur there,
/// too.
pub fn rename_bucket(
    document: &str,
    is_former: impl Fn(&str) -> bool,
    name: &str,
) -> Option<String> {
    let rename = |resource: &mut Value| {
        let rest = resource.as_str().and_then(|it| it.strip_prefix(ARN_PREFIX)).unwrap_or_default();
        let (bucket, keys) = rest.split_at(rest.find(['/', '*', '?', '$']).unwrap_or(rest.len()));
        if !bucket.is_empty() && is_former(bucket) {
            *resource = json!(format!("{ARN_PREFIX}{name}{keys}"));
        }
    };
    let original = parse_statements(document);
    let mut statements = original.clone();
    for statement in &mut statements {
        for element in ["Resource", "NotResource"] {
            match statement.get_mut(element) {
                Some(Value::Array(resources)) => resources.iter_mut().for_each(rename),
                Some(resource) => rename(resource),
                None => {}
            }
        }
    }
    if statements == original {
        return None;
    } else if is_generated(document) {
        return Some(seal_policy(&statements));
    }
    let mut policy: Value = serde_json::from_str(document).ok()?;
    policy["Statement"] = json!(statements);
    Some(policy.to_string())
}

/// Sorts each array in this JSON, at any depth.
fn sort_arrays(json: Value) -> Value {
    match json {
        Value::Array(list) => {
            let mut list: Vec<Value> = list.into_iter().map(sort_arrays).collect();
            list.sort_by_key(Value::to_string);
            Value::Array(list)
        }
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, sort_arrays(value))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => json,
    }
}

/// Generates a policy with these statements. Its `Id` has a hash of the statements, so that a later
/// import can tell whether somebody has edited the policy since.
fn seal_policy(statements: &[Value]) -> String {
    let hash = digest::sha256_hex(json!(statements).to_string().as_bytes());
    let id = format!("mews-import-{}", &hash[..16]);
    json!({ "Version": "2012-10-17", "Id": id, "Statement": statements }).to_string()
}

/// Whether an import has generated this policy, and nobody has edited it.
pub fn is_generated(document: &str) -> bool {
    is_equal(document, &seal_policy(&parse_statements(document)))
}

/// Whether an import has generated this policy, and it has no statement for unsigned requests.
pub fn is_only_for_keys(document: &str) -> bool {
    is_generated(document) && parse_statements(document).iter().all(|it| it["Principal"] != "*")
}

/// Checks that Mews accepts a statement, which has no principal yet, for the bucket with this name.
/// Returns whether the statement needs the option `trusted_proxies`.
pub fn check_statement(statement: &Value, bucket: &str) -> Result<bool, PolicyError> {
    let mut statement = statement.clone();
    statement["Principal"] = json!("*");
    check_policy(&seal_policy(&[statement]), &[bucket.to_owned()])
}

/// Makes a generated policy acceptable to a cluster without the option `trusted_proxies`, which
/// cannot judge a client's address or TLS. An `Allow` with such a condition is dropped. A `Deny`
/// loses all its conditions, so it always applies. Returns `None` if this changes nothing, or
/// leaves nothing.
pub fn remove_connection_conditions(document: &str) -> Option<String> {
    let mut statements = parse_statements(document);
    if !is_generated(document) || !statements.iter().any(depends_on_connection) {
        return None;
    }
    statements.retain(|it| it["Effect"] == "Deny" || !depends_on_connection(it));
    for statement in statements.iter_mut().filter(|it| depends_on_connection(it)) {
        statement.as_object_mut()?.remove("Condition");
        // The removal has also dropped the condition that limits the statement to unsigned
        // requests, so that condition is added again.
        if statement["Principal"] == "*" {
            limit_to_anonymous(statement);
        }
    }
    if statements.is_empty() { None } else { Some(seal_policy(&statements)) }
}

/// Whether a statement has a condition on the client's address or on TLS. The whole text of the
/// condition is searched, because these names can also occur as variables in its values.
fn depends_on_connection(statement: &Value) -> bool {
    let condition = statement["Condition"].to_string().to_ascii_lowercase();
    ["aws:sourceip", "aws:securetransport", "s3:tlsversion"].iter().any(|it| condition.contains(it))
}

/// Makes a statement apply only to unsigned requests: these have no `aws:username`.
fn limit_to_anonymous(statement: &mut Value) {
    statement["Principal"] = json!("*");
    statement["Condition"]["Null"]["aws:username"] = json!("true");
}

/// Gives each statement its principal. Keys with equal statements share one, which keeps the policy
/// within its size limit.
fn merge_statements(statements: &[KeyStatement]) -> Vec<Value> {
    // The statements and their principals. Those for keys are grouped apart from anonymous ones.
    let mut groups: BTreeMap<(bool, String), (Value, Vec<String>)> = BTreeMap::new();
    for KeyStatement { key, statement } in statements {
        let group = groups.entry((key.is_some(), statement.to_string()));
        let (_, principals) = group.or_insert_with(|| (statement.clone(), Vec::new()));
        principals.extend(key.iter().map(|key| format!("{USER_PREFIX}{key}")));
    }
    let add_principal = |(mut statement, mut principals): (Value, Vec<String>)| {
        // Garage lists its keys in any order. Unsorted, a repeated import would see a changed
        // policy.
        principals.sort();
        if principals.is_empty() {
            limit_to_anonymous(&mut statement);
        } else {
            statement["Principal"] = json!({ "AWS": principals });
        }
        statement
    };
    groups.into_values().map(add_principal).collect()
}

/// Sets the final policy of an imported bucket. `keys` are the IDs of the access keys that the
/// cluster gets or has; the policy may mention no other access keys.
pub fn finish_policy(bucket: &mut SourceBucket, keys: &[&str]) {
    let document = match bucket.find_setting(POLICY).map(str::to_owned) {
        Some(own) => convert_own_policy(bucket, &own, keys),
        None => generate_policy(bucket, keys),
    };
    if let Some(document) = &document
        && let Ok(needs_trusted_proxies) = check_policy(document, &bucket.list_policy_names())
        && needs_trusted_proxies
    {
        bucket.notes.hint("its policy needs the option trusted_proxies on the nodes");
    }
    bucket.replace_setting(POLICY, document);
}

/// Generates a policy from the bucket's statements for these keys and for unsigned requests. While
/// the policy is invalid or too large, the last key is left out. Returns `None` if no statement
/// remains.
fn generate_policy(bucket: &mut SourceBucket, keys: &[&str]) -> Option<String> {
    let mut statements = std::mem::take(&mut bucket.statements);
    statements.retain(|statement| statement.key.as_deref().is_none_or(|key| keys.contains(&key)));
    loop {
        let last_key = statements.last()?.key.clone();
        let document = seal_policy(&merge_statements(&statements));
        let reason = match check_policy(&document, &bucket.list_policy_names()) {
            Ok(_) if document.len() <= POLICY_SIZE_MAX => return Some(document),
            Ok(_) => format!("the policy would exceed {} KiB", POLICY_SIZE_MAX >> 10),
            Err(error) => error.to_string(),
        };
        statements.retain(|statement| statement.key != last_key);
        // The key also loses its permissions, because a dropped `Deny` may have limited them.
        bucket.withhold_grants(|key| Some(key) == last_key.as_deref());
        let who = last_key.map_or("anonymous clients".to_owned(), |key| format!("key {key}"));
        bucket.notes.report_omission(format!("no access for {who}: {reason}"));
    }
}

/// Returns the source's own policy without the statements that cannot be imported. If one of those
/// is a `Deny`, the bucket is closed instead, and there is no policy.
fn convert_own_policy(bucket: &mut SourceBucket, document: &str, keys: &[&str]) -> Option<String> {
    let mut policy: Value = serde_json::from_str(document).unwrap_or_default();
    let original = parse_statements(document);
    let names = bucket.list_policy_names();
    if original.is_empty() {
        close_bucket(bucket, "it has no statement that can be read");
        return None;
    }
    let mut statements = Vec::new();
    for (number, mut statement) in (1..).zip(original.clone()) {
        let unknown = remove_unknown_principals(&mut statement, keys);
        if !unknown.is_empty() {
            let unknown = unknown.join(", ");
            bucket
                .notes
                .report_omission(format!("policy: statement {number}: not imported for {unknown}"));
            if statement["Principal"]["AWS"] == json!([]) {
                continue;
            }
        }
        // Each statement is checked as a policy of its own.
        policy["Statement"] = json!([statement]);
        let Err(mut error) = check_policy(&policy.to_string(), &names) else {
            statements.push(statement);
            continue;
        };
        // The message must have the number of the statement in the source's policy.
        if let PolicyError::Statement { number: reported, .. } = &mut error {
            *reported = number;
        }
        if statement["Effect"] != "Allow" {
            close_bucket(bucket, &error.to_string());
            return None;
        }
        bucket.notes.report_omission(format!("policy: not imported: {error}"));
    }
    if statements == original {
        return Some(document.to_owned());
    }
    policy["Statement"] = json!(statements);
    if statements.is_empty() { None } else { Some(policy.to_string()) }
}

/// Withholds all access to a bucket, from keys and from the public, because its policy is lost.
fn close_bucket(bucket: &mut SourceBucket, reason: &str) {
    bucket.notes.report_omission(format!("policy: not imported, so nobody gets access: {reason}"));
    bucket.close_public_access();
    bucket.withhold_all_grants();
}

/// Drops a website that would serve more objects in the cluster than at the source. The bucket must
/// have its final policy.
pub fn remove_revealing_website(bucket: &mut SourceBucket) {
    if !bucket.has_limited_website {
        return;
    }
    // The other settings do not count, because the owner may remove them later.
    let settings = bucket.find_access();
    let policy = settings.keep_only(POLICY);
    let website = policy.take_setting(WEBSITE, &settings);
    if website.find_readers().list_public_gains(&policy.find_readers()).is_empty() {
        return;
    }
    bucket.replace_setting(WEBSITE, None);
    bucket.notes.report_omission(format!(
        "website: not imported, because it would publish all objects, and the policy does not. \
         To publish them: mews bucket website {} --allow",
        quote(&bucket.name())
    ));
}

/// Removes each principal of a statement that is neither everybody nor one of these access keys,
/// such as an AWS account or service. Returns the names of the removed principals.
fn remove_unknown_principals(statement: &mut Value, keys: &[&str]) -> Vec<String> {
    let is_known = |name: &String| match name.strip_prefix(USER_PREFIX) {
        Some(key) => keys.contains(&key),
        None => name == "*",
    };
    let (known, mut unknown): (Vec<_>, Vec<_>) =
        list_texts(&statement["Principal"]["AWS"]).into_iter().partition(is_known);
    for (kind, names) in statement["Principal"].as_object().into_iter().flatten() {
        if kind != "AWS" {
            unknown.extend(list_texts(names));
        }
    }
    if !unknown.is_empty() {
        statement["Principal"] = json!({ "AWS": known });
    }
    unknown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::model::access::samples::SITE;
    use crate::transfer::model::{
        grant::{Grant, Permissions},
        statement::ARN_PREFIX,
    };

    fn bucket_with_policy(statements: Value) -> SourceBucket {
        let aliases = vec!["old".to_owned()];
        let grants = vec![Grant::full("app")];
        let mut bucket = SourceBucket { aliases, grants, ..SourceBucket::default() };
        bucket.replace_setting(POLICY, Some(json!({ "Statement": statements }).to_string()));
        bucket.replace_setting(WEBSITE, Some(SITE.to_owned()));
        bucket
    }

    /// A statement about reading the objects of the bucket `old` that match the pattern `keys`.
    fn read_statement(effect: &str, principal: Value, keys: &str) -> Value {
        let resource = format!("{ARN_PREFIX}old/{keys}");
        json!({ "Effect": effect, "Principal": principal, "Action": "s3:GetObject", "Resource": resource })
    }

    #[test]
    fn limited_website_is_imported_only_if_it_serves_no_further_objects() {
        let public = |keys| read_statement("Allow", json!("*"), keys);
        let mut unsupported = public("site/*");
        unsupported["Condition"] = json!({ "StringEquals": { "aws:Colour": "red" } });
        for (statement, is_imported) in [
            (public("*"), true),
            (public("site/*"), true),
            (read_statement("Deny", json!("*"), "private/*"), false),
            (unsupported, false),
        ] {
            let mut bucket = bucket_with_policy(statement.clone());
            bucket.has_limited_website = true;
            finish_policy(&mut bucket, &[]);
            remove_revealing_website(&mut bucket);
            assert_eq!(bucket.find_setting(WEBSITE).is_some(), is_imported, "{statement}");
            assert_eq!(bucket.notes.omissions.is_empty(), is_imported, "{statement}");
        }
    }

    #[test]
    fn renamed_policy_changes_only_its_resources_and_stays_generated() {
        let mut statement = read_statement("Allow", json!("*"), "old/*");
        statement["Condition"] = json!({ "StringLike": { "aws:Referer": "https://old/*" } });
        let generated = seal_policy(&[statement.clone()]);
        let renamed = rename_bucket(&generated, |name| name == "old", "new").expect("a change");
        statement["Resource"] = json!(format!("{ARN_PREFIX}new/old/*"));
        assert_eq!(renamed, seal_policy(&[statement]));
        assert_eq!(rename_bucket(&generated, |name| name == "ol", "new"), None);
    }

    #[test]
    fn foreign_principal_costs_only_its_own_statement() {
        let public = read_statement("Allow", json!("*"), "*");
        let service = read_statement("Allow", json!({ "Service": "cdn.example" }), "*");
        let account = read_statement("Deny", json!({ "AWS": "arn:aws:iam::123:root" }), "*");
        let mut bucket = bucket_with_policy(json!([service, public, account]));
        finish_policy(&mut bucket, &["app"]);
        assert_eq!(parse_statements(bucket.find_setting(POLICY).expect("a policy")), [public]);
        assert_eq!(bucket.notes.omissions.len(), 2);
    }

    #[test]
    fn deny_that_cannot_be_imported_closes_the_bucket() {
        let mut deny = read_statement("Deny", json!("*"), "*");
        deny["Condition"] = json!({ "StringEquals": { "aws:Colour": "red" } });
        let mut bucket =
            bucket_with_policy(json!([read_statement("Allow", json!("*"), "*"), deny]));
        finish_policy(&mut bucket, &["app"]);
        assert!(bucket.settings.is_empty() && bucket.grants[0].permissions == Permissions::NONE);
        assert!(bucket.notes.omissions[0].contains("statement 2"), "{:?}", bucket.notes);
    }

    #[test]
    fn too_many_statements_cost_only_the_last_keys() {
        let ids: Vec<String> = (0..200).map(|number| format!("user-{number}")).collect();
        let mut bucket = SourceBucket { aliases: vec!["old".to_owned()], ..Default::default() };
        for id in &ids {
            let statement = read_statement("Allow", Value::Null, &format!("{id}/*"));
            bucket.statements.push(KeyStatement { key: Some(id.clone()), statement });
        }
        finish_policy(&mut bucket, &ids.iter().map(String::as_str).collect::<Vec<_>>());
        let document = bucket.find_setting(POLICY).expect("a policy");
        assert!(is_only_for_keys(document) && !is_generated(&document.replace("r-1/", "r-2/")));
        assert_eq!(parse_statements(document).len() + bucket.notes.omissions.len(), 200);
        assert!(bucket.notes.omissions[0].contains("user-199"), "{:?}", bucket.notes);
    }

    #[test]
    fn policy_without_connection_conditions_allows_less() {
        let from_home = |effect| {
            let mut statement = read_statement(effect, json!({ "AWS": [USER_PREFIX] }), "*");
            statement["Condition"] = json!({ "IpAddress": { "aws:SourceIp": "10.0.0.0/8" } });
            statement
        };
        let stricter =
            remove_connection_conditions(&seal_policy(&["Allow", "Deny"].map(from_home)));
        let expected = read_statement("Deny", json!({ "AWS": [USER_PREFIX] }), "*");
        assert_eq!(stricter, Some(seal_policy(&[expected])));
    }
}
