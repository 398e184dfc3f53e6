//! Translates the policies of MinIO to statements of bucket policies.
//!
//! MinIO checks other actions than AWS for some operations, and matches a bucket as `BUCKET/`. So the translation asks,
//! for each action of Mews, which statements MinIO would apply. Where the result cannot be exact, it allows less.

use std::collections::{BTreeMap, BTreeSet};

use mews_domain::policy::PolicyError;
use serde_json::{Map, Value, json};

use super::{
    bucket_policy::{ARN_PREFIX, check_statement, list_texts, list_values},
    glob,
    inventory::Notes,
};
use crate::admin::value::object_fields;

const USERNAME: &str = "${aws:username}";

/// Each action of MinIO on buckets, and the actions of Mews whose operations it allows.
const BUCKET_ACTIONS: &[(&str, &[&str])] = &[
    ("CreateBucket", &["CreateBucket"]),
    ("DeleteBucket", &["DeleteBucket"]),
    ("DeleteBucketPolicy", &["DeleteBucketPolicy"]),
    ("GetBucketCors", &["GetBucketCORS"]),
    ("GetBucketLocation", &["GetBucketLocation"]),
    ("GetBucketNotification", &["GetBucketNotification"]),
    ("GetBucketObjectLockConfiguration", &["GetBucketObjectLockConfiguration"]),
    (
        "GetBucketPolicy",
        &[
            "GetAccelerateConfiguration",
            "GetBucketAcl",
            "GetBucketLogging",
            "GetBucketOwnershipControls",
            "GetBucketPolicy",
            "GetBucketPublicAccessBlock",
            "GetBucketRequestPayment",
            "GetBucketWebsite",
            "GetObjectAcl",
            "GetObjectVersionAcl",
        ],
    ),
    ("GetBucketPolicyStatus", &["GetBucketPolicyStatus"]),
    ("GetBucketTagging", &["GetBucketTagging"]),
    ("GetBucketVersioning", &["GetBucketVersioning"]),
    ("GetEncryptionConfiguration", &["GetEncryptionConfiguration"]),
    ("GetLifecycleConfiguration", &["GetLifecycleConfiguration"]),
    ("GetReplicationConfiguration", &["GetReplicationConfiguration"]),
    ("ListBucket", &["ListBucket", "ListBucketVersions"]),
    ("ListBucketMultipartUploads", &["ListBucketMultipartUploads"]),
    ("ListBucketVersions", &["ListBucketVersions"]),
    ("PutBucketCors", &["PutBucketCORS"]),
    ("PutBucketNotification", &["PutBucketNotification"]),
    ("PutBucketObjectLockConfiguration", &["PutBucketObjectLockConfiguration"]),
    (
        "PutBucketPolicy",
        &[
            "DeleteBucketWebsite",
            "PutBucketAcl",
            "PutBucketOwnershipControls",
            "PutBucketPolicy",
            "PutBucketPublicAccessBlock",
            "PutBucketWebsite",
        ],
    ),
    ("PutBucketTagging", &["PutBucketTagging"]),
    ("PutBucketVersioning", &["PutBucketVersioning"]),
    ("PutEncryptionConfiguration", &["PutEncryptionConfiguration"]),
    ("PutLifecycleConfiguration", &["PutLifecycleConfiguration"]),
];

/// The same for objects.
const OBJECT_ACTIONS: &[(&str, &[&str])] = &[
    ("AbortMultipartUpload", &["AbortMultipartUpload"]),
    ("BypassGovernanceRetention", &["BypassGovernanceRetention"]),
    ("DeleteObject", &["DeleteObject", "DeleteObjectVersion"]),
    ("DeleteObjectTagging", &["DeleteObjectTagging", "DeleteObjectVersionTagging"]),
    ("GetObject", &["GetObject", "GetObjectVersion"]),
    ("GetObjectAttributes", &["GetObjectAttributes"]),
    ("GetObjectLegalHold", &["GetObjectLegalHold"]),
    ("GetObjectRetention", &["GetObjectRetention"]),
    ("GetObjectTagging", &["GetObjectTagging", "GetObjectVersionTagging"]),
    ("GetObjectVersionAttributes", &["GetObjectVersionAttributes"]),
    ("ListMultipartUploadParts", &["ListMultipartUploadParts"]),
    // Many clients send an ACL with each upload. The imported bucket ignores it, as MinIO does.
    ("PutObject", &["PutObject", "PutObjectAcl"]),
    ("PutObjectLegalHold", &["PutObjectLegalHold"]),
    ("PutObjectRetention", &["PutObjectRetention"]),
    ("PutObjectTagging", &["PutObjectTagging", "PutObjectVersionTagging"]),
];

fn list_source_actions() -> impl Iterator<Item = (&'static str, &'static [&'static str], bool)> {
    let of_buckets = BUCKET_ACTIONS.iter().map(|(source, own)| (*source, *own, false));
    of_buckets.chain(OBJECT_ACTIONS.iter().map(|(source, own)| (*source, *own, true)))
}

/// Whether the resource of this action of Mews is an object.
fn is_object_action(action: &str) -> bool {
    matches!(action, "GetObjectAcl" | "GetObjectVersionAcl")
        || OBJECT_ACTIONS.iter().any(|(_, own)| own.contains(&action))
}

/// Whose requests a policy decides.
#[derive(Clone, Copy, Debug)]
pub enum Sender<'a> {
    User(&'a str),
    /// A service account of this user. Policies know it by the user's name, which it does not have in Mews.
    ServiceAccount(&'a str),
    /// Unsigned requests. The bucket policies of MinIO apply only to them.
    Anonymous,
}

/// A statement of MinIO.
#[derive(Clone, Debug)]
struct SourceStatement {
    allows: bool,
    /// The patterns of actions, and whether they are those of `NotAction`.
    actions: (Vec<String>, bool),
    /// The same for resources, without the prefix of an ARN.
    resources: (Vec<String>, bool),
    /// As JSON; empty for none.
    condition: String,
}

impl SourceStatement {
    fn covers_action(&self, action: &str) -> bool {
        let (patterns, is_negated) = &self.actions;
        let name = format!("s3:{action}");
        let matches = |pattern: &String| {
            glob::matches(pattern, &name)
                || (action == "GetObject" && pattern == "s3:GetObjectVersion")
        };
        patterns.iter().any(matches) != *is_negated
    }

    /// Whether a resource can be in a bucket that does not exist yet.
    fn covers_new_buckets(&self, buckets: &[String]) -> bool {
        let (patterns, is_negated) = &self.resources;
        let is_old = |it: &String| buckets.iter().any(|name| it.split('/').next() == Some(name));
        *is_negated || !patterns.iter().all(is_old)
    }

    /// The objects of a bucket that it covers; all of them if it covers the bucket itself. `bucket_resource` is the text
    /// that stands for the bucket.
    fn select_keys(&self, bucket: &str, bucket_resource: Option<&str>) -> Option<KeyPatterns> {
        let (patterns, is_negated) = &self.resources;
        if let Some(resource) = bucket_resource {
            let matches = patterns.iter().any(|it| it == bucket || glob::matches(it, resource));
            return (matches != *is_negated).then(KeyPatterns::all);
        }
        let prefix = format!("{bucket}/");
        let rests = patterns.iter().flat_map(|pattern| glob::strip_prefix(pattern, &prefix));
        let mut keys = BTreeSet::new();
        for rest in rests.filter(|rest| !rest.is_empty()) {
            keys.insert(rest.to_owned());
            // MinIO also compares a pattern with the key without its last slash.
            if !rest.contains(['*', '?']) && !rest.ends_with('/') {
                keys.insert(format!("{rest}/"));
            }
        }
        match (keys.contains("*"), keys.is_empty(), *is_negated) {
            (true, _, false) | (_, true, true) => Some(KeyPatterns::all()),
            (true, _, true) | (_, true, false) => None,
            (false, false, is_negated) => Some(KeyPatterns { patterns: keys, is_negated }),
        }
    }
}

/// Objects, by the patterns of their keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyPatterns {
    patterns: BTreeSet<String>,
    is_negated: bool,
}

impl KeyPatterns {
    fn all() -> Self {
        Self { patterns: ["*".to_owned()].into(), is_negated: false }
    }
}

/// The requests that a statement covers, for one action in one bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Coverage {
    keys: KeyPatterns,
    condition: String,
}

impl Coverage {
    fn all() -> Self {
        Self { keys: KeyPatterns::all(), condition: String::new() }
    }
}

/// Decides one action in one bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ActionRules {
    allows: BTreeSet<Coverage>,
    denies: BTreeSet<Coverage>,
}

impl ActionRules {
    fn simplify(mut self) -> Self {
        if self.allows.is_empty() || self.denies.contains(&Coverage::all()) {
            return Self::default();
        }
        if self.allows.contains(&Coverage::all()) {
            self.allows = [Coverage::all()].into();
        }
        self
    }

    fn is_unlimited(&self) -> bool {
        self.denies.is_empty() && self.allows.contains(&Coverage::all())
    }

    /// The denial of all requests that it does not allow, if a single statement can say that.
    fn complement_allows(&self) -> Option<Coverage> {
        let is_plain = |it: &Coverage| it.condition.is_empty() && !it.keys.is_negated;
        let keys = match &self.allows.iter().collect::<Vec<_>>()[..] {
            [one] if one.condition.is_empty() && one.keys.is_negated => {
                KeyPatterns { patterns: one.keys.patterns.clone(), is_negated: false }
            }
            all if all.iter().all(|it| is_plain(it)) => {
                let patterns = all.iter().flat_map(|it| it.keys.patterns.clone()).collect();
                KeyPatterns { patterns, is_negated: true }
            }
            _ => return None,
        };
        Some(Coverage { keys, condition: String::new() })
    }

    /// Allows what both allow. Clears `is_exact` if it allows less.
    fn intersect(self, other: Self, is_exact: &mut bool) -> Self {
        let mut denies = &self.denies | &other.denies;
        let is_within = |one: &Self, outer: &Self| {
            outer.allows.contains(&Coverage::all()) || one.allows.is_subset(&outer.allows)
        };
        let allows = if is_within(&self, &other) {
            self.allows
        } else if is_within(&other, &self) {
            other.allows
        } else if let Some(rest) = self.complement_allows() {
            denies.insert(rest);
            other.allows
        } else if let Some(rest) = other.complement_allows() {
            denies.insert(rest);
            self.allows
        } else {
            *is_exact = false;
            &self.allows & &other.allows
        };
        Self { allows, denies }.simplify()
    }

    /// Allows what either allows. Clears `is_exact` if it allows less.
    fn unite(self, other: Self, is_exact: &mut bool) -> Self {
        if other.allows.is_empty() || self.is_unlimited() {
            return self;
        }
        if self.allows.is_empty() || other.is_unlimited() {
            return other;
        }
        *is_exact &= self.denies == other.denies;
        Self { allows: &self.allows | &other.allows, denies: &self.denies | &other.denies }
            .simplify()
    }
}

/// The statements of all policies of a user, or of the policy of a service account or a bucket.
#[derive(Clone, Debug)]
pub struct SourcePolicy(Vec<SourceStatement>);

impl SourcePolicy {
    /// `notes` gets what has no counterpart.
    pub fn parse(documents: &[&Value], sender: Sender<'_>, notes: &mut Notes) -> Self {
        let statements = documents.iter().flat_map(|policy| list_values(&policy["Statement"]));
        Self(statements.filter_map(|it| parse_statement(it, sender, notes)).collect())
    }

    /// The policy of the root user.
    pub fn unlimited() -> Self {
        let all = (vec!["*".to_owned()], false);
        let actions = all.clone();
        let resources = all;
        let condition = String::new();
        Self(vec![SourceStatement { allows: true, actions, resources, condition }])
    }

    fn select_rules(&self, action: &str, bucket: &str, resource: Option<&str>) -> ActionRules {
        let mut rules = ActionRules::default();
        for statement in &self.0 {
            let keys = statement.select_keys(bucket, resource);
            let Some(keys) = keys.filter(|_| statement.covers_action(action)) else { continue };
            let mut condition = statement.condition.clone();
            // Mews decides a write without reading the tags of the object.
            let reads_tags = action == "GetObject" || action.ends_with("ObjectTagging");
            if !reads_tags && !statement.allows && tests_object_tags(&condition) {
                condition.clear();
            }
            let list = if statement.allows { &mut rules.allows } else { &mut rules.denies };
            list.insert(Coverage { keys, condition });
        }
        rules
    }

    /// Whether it allows everything in each bucket that does not exist yet. A key of Mews owns the buckets that it creates.
    pub fn owns_new_buckets(&self, buckets: &[String]) -> bool {
        let actions = || list_source_actions().map(|(action, ..)| action);
        let allows_all = |it: &SourceStatement| {
            let (patterns, is_negated) = &it.resources;
            let is_everywhere = !is_negated && patterns.iter().any(|it| it == "*" || it == "*/*");
            it.allows
                && is_everywhere
                && it.condition.is_empty()
                && actions().all(|action| it.covers_action(action))
        };
        let limits = |it: &SourceStatement| {
            !it.allows
                && it.covers_new_buckets(buckets)
                && actions().any(|action| it.covers_action(action))
        };
        self.0.iter().any(allows_all) && !self.0.iter().any(limits)
    }

    pub fn may_create_buckets(&self, buckets: &[String]) -> bool {
        let creates = |it: &&SourceStatement| it.allows && it.covers_action("CreateBucket");
        self.0.iter().filter(creates).any(|it| it.covers_new_buckets(buckets))
    }
}

/// `None` if the statement never applies, or is an `Allow` without a counterpart. Such a `Deny` applies more often.
fn parse_statement(json: &Value, sender: Sender<'_>, notes: &mut Notes) -> Option<SourceStatement> {
    let allows = json["Effect"] == "Allow";
    let read = |name: &str| {
        let negated = &json[format!("Not{name}")];
        if negated.is_null() {
            (list_texts(&json[name]), false)
        } else {
            (list_texts(negated), true)
        }
    };
    let actions = read("Action");
    let mut resources = read("Resource");
    let is_foreign = |action: &&str| !action.starts_with("s3:") && *action != "*";
    let foreign: Vec<_> = actions.0.iter().map(String::as_str).filter(is_foreign).collect();
    if allows && !actions.1 && !foreign.is_empty() {
        notes.omit(format!("the actions {} have no counterpart", foreign.join(", ")));
    }
    let name = match sender {
        Sender::User(name) | Sender::ServiceAccount(name) => name,
        Sender::Anonymous => "",
    };
    let expand = |text: &str, is_bucket_name: bool| {
        let text = text.replace("${aws:userid}", USERNAME);
        // As a variable, one statement serves many users.
        let is_kept = matches!(sender, Sender::User(_)) && !is_bucket_name;
        if is_kept || name.is_empty() { text } else { text.replace(USERNAME, name) }
    };
    for pattern in &mut resources.0 {
        let rest = pattern.strip_prefix(ARN_PREFIX).unwrap_or(pattern);
        let (bucket, key) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        *pattern = expand(bucket, true) + &expand(key, false);
    }
    let mut statement = SourceStatement { allows, actions, resources, condition: String::new() };
    let mut note_loss = |what: &str| {
        let result = if allows { "its Allow is not imported" } else { "its Deny applies always" };
        notes.omit(format!("{what}, so {result}"));
    };
    let has_variable = |it: &&String| it.replace(USERNAME, "").contains("${");
    if let Some(pattern) = statement.resources.0.iter().find(has_variable) {
        note_loss(&format!("the variable in {pattern} has no counterpart"));
        statement.resources = (!allows).then(|| (vec!["*".to_owned()], false))?;
    }
    let condition = convert_condition(&json["Condition"], name, |text| expand(text, false))?;
    if !condition.is_empty() {
        let sample = json!({
            "Effect": "Allow", "Action": "s3:*", "Resource": format!("{ARN_PREFIX}sample"), "Condition": condition,
        });
        match check_statement(&sample, "sample") {
            Ok(_) => statement.condition = sample["Condition"].to_string(),
            Err(PolicyError::Document(reason) | PolicyError::Statement { reason, .. }) => {
                note_loss(&reason);
                return (!allows).then_some(statement);
            }
        }
    }
    let writes = ["PutObject", "DeleteObject"].iter().any(|it| statement.covers_action(it));
    if writes && tests_object_tags(&statement.condition) {
        note_loss("the tags of an object cannot decide about its replacement or deletion");
        return (!allows).then_some(statement);
    }
    Some(statement)
}

/// Whether a `Condition`, as JSON, has a key such as `s3:ExistingObjectTag/NAME`.
fn tests_object_tags(condition: &str) -> bool {
    let operators: Value = serde_json::from_str(condition).unwrap_or_default();
    let mut keys =
        object_fields(&operators).into_iter().flat_map(|(_, tests)| object_fields(&tests));
    keys.any(|(key, _)| key.split([':', '/']).nth(1) == Some("ExistingObjectTag"))
}

/// The conditions that remain after those on the user's name are evaluated; `None` if one of these does not hold.
fn convert_condition(
    condition: &Value,
    user: &str,
    expand: impl Fn(&str) -> String,
) -> Option<Map<String, Value>> {
    let mut remaining = json!({});
    for (operator, keys) in object_fields(condition) {
        for (key, values) in object_fields(&keys) {
            let values: Vec<String> = list_texts(&values).iter().map(|it| expand(it)).collect();
            // MinIO has other types of principals than Mews.
            let is_type = key == "aws:principaltype";
            if !is_type && !matches!(&*key, "aws:username" | "aws:userid") {
                remaining[&operator][key] = json!(values);
                continue;
            }
            let names = || values.iter().map(|value| value.replace(USERNAME, user));
            let holds = match (&*operator.replace("Not", ""), is_type) {
                ("StringEquals", false) => names().any(|name| name == user),
                ("StringEqualsIgnoreCase", false) => {
                    names().any(|name| name.eq_ignore_ascii_case(user))
                }
                ("StringLike", false) => names().any(|pattern| glob::matches(&pattern, user)),
                _ => {
                    // An unknown key, so that the statement counts as one without a counterpart.
                    remaining[&operator][format!("{key} with {operator}")] = json!(values);
                    continue;
                }
            };
            if holds == operator.contains("Not") {
                return None;
            }
        }
    }
    Some(object_fields(&remaining))
}

/// The access of one sender to one bucket.
#[derive(Debug, PartialEq, Eq)]
pub struct BucketRights {
    /// Whether everything is allowed.
    pub is_unlimited: bool,
    /// Whether the statements allow all that the policies do.
    pub is_exact: bool,
    /// Without principals.
    pub statements: Vec<Value>,
}

/// Translates what all of these policies allow in a bucket.
pub fn translate_policies(
    policies: &[SourcePolicy],
    bucket: &str,
    is_anonymous: bool,
) -> BucketRights {
    let bucket_resource = if is_anonymous { bucket.to_owned() } else { format!("{bucket}/") };
    let mut by_action = BTreeMap::<&str, ActionRules>::new();
    let mut is_exact = true;
    for (source, own, is_for_objects) in list_source_actions() {
        let resource = (!is_for_objects).then_some(bucket_resource.as_str());
        let all = policies.iter().map(|it| it.select_rules(source, bucket, resource).simplify());
        let rules = all.reduce(|one, other| one.intersect(other, &mut is_exact));
        for action in own {
            let before = by_action.remove(action).unwrap_or_default();
            by_action
                .insert(action, before.unite(rules.clone().unwrap_or_default(), &mut is_exact));
        }
    }
    // For the deletion of a version, MinIO needs only `DeleteObject`, but obeys a Deny of `DeleteObjectVersion`.
    if let Some(rules) = by_action.get_mut("DeleteObjectVersion").filter(|_| !is_anonymous) {
        for policy in policies {
            rules.denies.extend(policy.select_rules("DeleteObjectVersion", bucket, None).denies);
        }
        *rules = std::mem::take(rules).simplify();
    }
    let is_unlimited = by_action.values().all(ActionRules::is_unlimited);
    BucketRights { is_unlimited, is_exact, statements: format_statements(&by_action, bucket) }
}

/// One statement for all actions with an equal coverage.
fn format_statements(by_action: &BTreeMap<&str, ActionRules>, bucket: &str) -> Vec<Value> {
    let mut groups: BTreeMap<(&str, bool, &Coverage), Vec<String>> = BTreeMap::new();
    for (action, rules) in by_action {
        for (effect, list) in [("Allow", &rules.allows), ("Deny", &rules.denies)] {
            for coverage in list {
                let group = groups.entry((effect, is_object_action(action), coverage));
                group.or_default().push(format!("s3:{action}"));
            }
        }
    }
    let name = format!("{ARN_PREFIX}{bucket}");
    let mut statements = Vec::new();
    for ((effect, is_for_objects, Coverage { keys, condition }), mut actions) in groups {
        let count = by_action.keys().filter(|it| is_object_action(it) == is_for_objects).count();
        if actions.len() == count {
            actions = vec!["s3:*".to_owned()];
        }
        let objects = keys.patterns.iter().map(|pattern| format!("{name}/{pattern}"));
        let (element, resources): (_, Vec<String>) = match (is_for_objects, keys.is_negated) {
            (false, _) => ("Resource", vec![name.clone()]),
            (true, false) => ("Resource", objects.collect()),
            (true, true) => ("NotResource", objects.chain([name.clone()]).collect()),
        };
        let mut statement = json!({ "Effect": effect, "Action": actions, element: resources });
        if let Ok(condition) = serde_json::from_str::<Value>(condition) {
            statement["Condition"] = condition;
        }
        statements.push(statement);
    }
    statements
}

#[cfg(test)]
mod tests;
