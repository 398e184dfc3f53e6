//! Makes the policy of a bucket: of statements for single keys, or of the source's own policy.

use std::collections::BTreeMap;

use mews_domain::{digest, policy::PolicyError};
use mews_s3::bucket::document::{POLICY_SIZE_MAX, check_policy};
use serde_json::{Value, json};

use super::{
    inventory::{InventoryBucket, KeyStatement, Permissions},
    parsed::Website,
    settings::{POLICY, WEBSITE},
};
use crate::admin::value::{as_list, to_text};

pub const ARN_PREFIX: &str = "arn:aws:s3:::";
const USER_PREFIX: &str = "arn:aws:iam:::user/";

/// A value, or the elements of a list. Policies allow both in most places.
pub fn list_values(value: &Value) -> &[Value] {
    if value.is_array() || value.is_null() { as_list(value) } else { std::slice::from_ref(value) }
}

pub fn list_texts(value: &Value) -> Vec<String> {
    list_values(value).iter().map(to_text).collect()
}

fn parse_statements(document: &str) -> Vec<Value> {
    let policy: Value = serde_json::from_str(document).unwrap_or_default();
    list_values(&policy["Statement"]).to_vec()
}

pub fn has_deny(document: &str) -> bool {
    parse_statements(document).iter().any(|statement| statement["Effect"] == "Deny")
}

/// Whether a principal or a condition of the policy has the ARN of this access key.
pub fn names_key(document: &str, key: &str) -> bool {
    let suffix = format!(":user/{key}");
    parse_statements(document).iter().any(|statement| has_text_with_suffix(statement, &suffix))
}

fn has_text_with_suffix(json: &Value, suffix: &str) -> bool {
    match json {
        Value::String(text) => text.ends_with(suffix),
        Value::Array(list) => list.iter().any(|it| has_text_with_suffix(it, suffix)),
        Value::Object(fields) => fields.values().any(|it| has_text_with_suffix(it, suffix)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Whether two policies differ only in white space and order. MinIO lists actions in any order.
pub fn is_equal(one: &str, other: &str) -> bool {
    let normalize = |text| serde_json::from_str(text).map(sort_arrays).ok();
    one == other || normalize(one).is_some_and(|one| Some(one) == normalize(other))
}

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

/// A policy whose `Id` has a hash of its statements, so that a later import can tell whether somebody has edited it.
fn seal_policy(statements: &[Value]) -> String {
    let hash = digest::sha256_hex(json!(statements).to_string().as_bytes());
    let id = format!("mews-import-{}", &hash[..16]);
    json!({ "Version": "2012-10-17", "Id": id, "Statement": statements }).to_string()
}

/// Whether an import has made exactly this policy.
pub fn is_generated(document: &str) -> bool {
    is_equal(document, &seal_policy(&parse_statements(document)))
}

/// Whether an import has made this policy, and it publishes nothing.
pub fn is_only_for_keys(document: &str) -> bool {
    is_generated(document) && parse_statements(document).iter().all(|it| it["Principal"] != "*")
}

/// Checks a statement without a principal. Returns whether it needs the option `trusted_proxies`.
pub fn check_statement(statement: &Value, bucket: &str) -> Result<bool, PolicyError> {
    let mut statement = statement.clone();
    statement["Principal"] = json!("*");
    check_policy(&seal_policy(&[statement]), &[bucket.to_owned()])
}

/// For a cluster without `trusted_proxies`: a generated policy in which each `Allow` that needs the option is missing,
/// and each such `Deny` always applies. `None` if there is no such policy.
pub fn remove_connection_conditions(document: &str) -> Option<String> {
    let mut statements = parse_statements(document);
    if !is_generated(document) || !statements.iter().any(depends_on_connection) {
        return None;
    }
    statements.retain(|it| it["Effect"] == "Deny" || !depends_on_connection(it));
    for statement in statements.iter_mut().filter(|it| depends_on_connection(it)) {
        statement.as_object_mut()?.remove("Condition");
        if statement["Principal"] == "*" {
            limit_to_anonymous(statement);
        }
    }
    (!statements.is_empty()).then(|| seal_policy(&statements))
}

/// Searches the whole condition, because these keys can also be variables in its values.
fn depends_on_connection(statement: &Value) -> bool {
    let condition = statement["Condition"].to_string().to_ascii_lowercase();
    ["aws:sourceip", "aws:securetransport", "s3:tlsversion"].iter().any(|it| condition.contains(it))
}

fn limit_to_anonymous(statement: &mut Value) {
    statement["Principal"] = json!("*");
    statement["Condition"]["Null"]["aws:username"] = json!("true");
}

/// One statement for all keys that have an equal one.
fn merge_statements(statements: &[KeyStatement]) -> Vec<Value> {
    let mut groups: BTreeMap<(bool, String), (Value, Vec<String>)> = BTreeMap::new();
    for KeyStatement { key, statement } in statements {
        let group = groups.entry((key.is_some(), statement.to_string()));
        let (_, principals) = group.or_insert_with(|| (statement.clone(), Vec::new()));
        principals.extend(key.iter().map(|key| format!("{USER_PREFIX}{key}")));
    }
    let add_principal = |(mut statement, mut principals): (Value, Vec<String>)| {
        // Garage lists its keys in any order, and equal rights must give an equal policy.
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

impl InventoryBucket {
    /// Sets the policy that the bucket gets in the cluster. `keys` are the IDs that mean the same key in both stores.
    pub fn finish_policy(&mut self, keys: &[&str]) {
        let document = match self.find_setting(POLICY).map(str::to_owned) {
            Some(own) => self.convert_own_policy(&own, keys),
            None => self.generate_policy(keys),
        };
        if let Some(document) = &document
            && check_policy(document, &self.list_policy_names()) == Ok(true)
        {
            self.notes.hint("its policy needs the option trusted_proxies on the nodes");
        }
        self.replace_setting(POLICY, document);
    }

    fn generate_policy(&mut self, keys: &[&str]) -> Option<String> {
        let mut statements = std::mem::take(&mut self.statements);
        statements.retain(|it| it.key.as_deref().is_none_or(|key| keys.contains(&key)));
        loop {
            let last = statements.last()?.key.clone();
            let document = seal_policy(&merge_statements(&statements));
            let reason = match check_policy(&document, &self.list_policy_names()) {
                Ok(_) if document.len() <= POLICY_SIZE_MAX => return Some(document),
                Ok(_) => format!("the policy would exceed {} KiB", POLICY_SIZE_MAX >> 10),
                Err(error) => error.to_string(),
            };
            // Without its statements, the permission of a key could allow too much.
            statements.retain(|it| it.key != last);
            self.withhold_grants(|key| Some(key) == last.as_deref());
            let who = last.map_or("anonymous clients".to_owned(), |key| format!("key {key}"));
            self.notes.omit(format!("no access for {who}: {reason}"));
        }
    }

    /// The source's policy without the statements that cannot be imported. If one of them denies, the bucket is closed.
    fn convert_own_policy(&mut self, document: &str, keys: &[&str]) -> Option<String> {
        let mut policy: Value = serde_json::from_str(document).unwrap_or_default();
        let original = parse_statements(document);
        let names = self.list_policy_names();
        if original.is_empty() {
            return self.close_bucket("it has no statement that can be read");
        }
        let mut statements = Vec::new();
        for (number, mut statement) in (1..).zip(original.clone()) {
            let unknown = remove_unknown_principals(&mut statement, keys);
            if !unknown.is_empty() {
                let unknown = unknown.join(", ");
                self.notes.omit(format!("policy: statement {number}: not imported for {unknown}"));
                if statement["Principal"]["AWS"] == json!([]) {
                    continue;
                }
            }
            policy["Statement"] = json!([statement]);
            match check_policy(&policy.to_string(), &names) {
                Ok(_) => statements.push(statement),
                Err(mut error) => {
                    // It was checked alone, as the first statement.
                    if let PolicyError::Statement { number: checked, .. } = &mut error {
                        *checked = number;
                    }
                    if statement["Effect"] != "Allow" {
                        return self.close_bucket(&error.to_string());
                    }
                    self.notes.omit(format!("policy: not imported: {error}"));
                }
            }
        }
        if statements == original {
            return Some(document.to_owned());
        }
        policy["Statement"] = json!(statements);
        (!statements.is_empty()).then(|| policy.to_string())
    }

    fn close_bucket(&mut self, reason: &str) -> Option<String> {
        self.notes.omit(format!("policy: not imported, so nobody gets access: {reason}"));
        self.close_public_access();
        self.withhold_grants(|_| true);
        None
    }

    /// Removes the permissions of some keys. Their local aliases stay, because they may be the bucket's only names.
    pub fn withhold_grants(&mut self, is_selected: impl Fn(&str) -> bool) {
        for grant in self.grants.iter_mut().filter(|grant| is_selected(&grant.key)) {
            grant.permissions = Permissions::NONE;
            grant.prefixes = Vec::new();
        }
    }

    /// On AWS, a website shows only public objects. In Mews, it shows all that the policy does not deny.
    pub fn remove_partly_public_website(&mut self) {
        let shows_objects = self.parse_setting::<Website>().is_some_and(|it| !it.redirects_all);
        let all = format!("{ARN_PREFIX}{}/*", self.name());
        let publishes_all = |statement: &Value| {
            let reads = |action: &String| super::glob::matches(action, "s3:GetObject");
            statement["Effect"] == "Allow"
                && statement["Condition"].is_null()
                && (statement["Principal"] == "*"
                    || list_texts(&statement["Principal"]["AWS"]).iter().any(|it| it == "*"))
                && list_texts(&statement["Action"]).iter().any(reads)
                && list_texts(&statement["Resource"]).contains(&all)
        };
        let statements = parse_statements(self.find_setting(POLICY).unwrap_or_default());
        if shows_objects && !statements.iter().any(publishes_all) {
            self.replace_setting(WEBSITE, None);
            self.notes.omit(format!(
                "website: not imported, because it would publish all objects, and the policy does \
                 not. To publish them: mews bucket website {} --allow",
                self.name()
            ));
        }
    }
}

/// Removes the principals that are no imported keys, and returns them.
fn remove_unknown_principals(statement: &mut Value, keys: &[&str]) -> Vec<String> {
    let is_known = |name: &String| match name.strip_prefix(USER_PREFIX) {
        Some(key) => keys.contains(&key),
        None => name == "*",
    };
    let (known, mut unknown): (Vec<_>, Vec<_>) =
        list_texts(&statement["Principal"]["AWS"]).into_iter().partition(is_known);
    let others = statement["Principal"].as_object().into_iter().flatten();
    unknown.extend(others.filter(|(kind, _)| *kind != "AWS").flat_map(|it| list_texts(it.1)));
    if !unknown.is_empty() {
        statement["Principal"] = json!({ "AWS": known });
    }
    unknown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::inventory::Grant;

    fn bucket_with_policy(statements: Value) -> InventoryBucket {
        let aliases = vec!["old".to_owned()];
        let grants = vec![Grant::full("app")];
        let mut bucket = InventoryBucket { aliases, grants, ..InventoryBucket::default() };
        bucket.replace_setting(POLICY, Some(json!({ "Statement": statements }).to_string()));
        bucket.replace_setting(WEBSITE, Some("<WebsiteConfiguration/>".to_owned()));
        bucket
    }

    fn read_statement(effect: &str, principal: Value, keys: &str) -> Value {
        let resource = format!("{ARN_PREFIX}old/{keys}");
        json!({ "Effect": effect, "Principal": principal, "Action": "s3:GetObject", "Resource": resource })
    }

    #[test]
    fn website_is_imported_only_if_all_objects_are_public() {
        for (keys, is_imported) in [("*", true), ("site/*", false)] {
            let mut bucket = bucket_with_policy(read_statement("Allow", json!("*"), keys));
            bucket.remove_partly_public_website();
            assert_eq!(bucket.find_setting(WEBSITE).is_some(), is_imported, "{keys}");
            assert_eq!(bucket.notes.omissions.is_empty(), is_imported, "{keys}");
        }
    }

    #[test]
    fn foreign_principal_costs_only_its_own_statement() {
        let public = read_statement("Allow", json!("*"), "*");
        let service = read_statement("Allow", json!({ "Service": "cdn.example" }), "*");
        let account = read_statement("Deny", json!({ "AWS": "arn:aws:iam::123:root" }), "*");
        let mut bucket = bucket_with_policy(json!([service, public, account]));
        bucket.finish_policy(&["app"]);
        assert_eq!(parse_statements(bucket.find_setting(POLICY).expect("a policy")), [public]);
        assert_eq!(bucket.notes.omissions.len(), 2);
    }

    #[test]
    fn deny_that_cannot_be_imported_closes_the_bucket() {
        let mut deny = read_statement("Deny", json!("*"), "*");
        deny["Condition"] = json!({ "StringEquals": { "aws:Colour": "red" } });
        let mut bucket =
            bucket_with_policy(json!([read_statement("Allow", json!("*"), "*"), deny]));
        bucket.finish_policy(&["app"]);
        assert!(bucket.settings.is_empty() && bucket.grants[0].permissions == Permissions::NONE);
        assert!(bucket.notes.omissions[0].contains("statement 2"), "{:?}", bucket.notes);
    }

    #[test]
    fn too_many_statements_cost_only_the_last_keys() {
        let ids: Vec<String> = (0..200).map(|number| format!("user-{number}")).collect();
        let mut bucket = InventoryBucket { aliases: vec!["old".to_owned()], ..Default::default() };
        for id in &ids {
            let statement = read_statement("Allow", Value::Null, &format!("{id}/*"));
            bucket.statements.push(KeyStatement { key: Some(id.clone()), statement });
        }
        bucket.finish_policy(&ids.iter().map(String::as_str).collect::<Vec<_>>());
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
