//! Parses one statement of a MinIO policy, and tells which actions and objects it applies to.
//!
//! A statement may use something that Mews lacks, such as a condition on an OpenID claim. The
//! parser then errs towards less access: such an `Allow` is dropped, and such a `Deny` applies to
//! more requests.

use std::collections::BTreeSet;

use mews_domain::policy::PolicyError;
use serde_json::{Map, Value, json};

use super::rules::KeyPatterns;
use crate::{
    admin::value::object_fields,
    transfer::{
        model::{
            glob,
            notes::Notes,
            statement::{ARN_PREFIX, list_texts},
        },
        plan::policy::check_statement,
    },
};

/// The variable for the user's name in a policy. In Mews, its value is the ID of the access key.
const USERNAME: &str = "${aws:username}";

/// Whose requests a policy decides.
#[derive(Clone, Copy, Debug)]
pub enum Sender<'a> {
    /// The user with this name, which becomes the ID of a key in Mews.
    User(&'a str),
    /// A service account of the user with this name. MinIO's policies know the account by that
    /// name, but in Mews it is a key with another ID.
    ServiceAccount(&'a str),
    /// Unsigned requests. The bucket policies of MinIO apply only to them.
    Anonymous,
}

impl<'a> Sender<'a> {
    /// The value of [`USERNAME`] in MinIO; empty for unsigned requests.
    fn user_name(self) -> &'a str {
        match self {
            Self::User(name) | Self::ServiceAccount(name) => name,
            Self::Anonymous => "",
        }
    }

    /// Replaces the variables for the user in a text by the user's name.
    fn insert_name(self, text: &str) -> String {
        let text = unify_variables(text);
        if self.user_name().is_empty() { text } else { text.replace(USERNAME, self.user_name()) }
    }

    /// Like [`Self::insert_name`], but keeps the variable where it has the same value in Mews. Many
    /// users can then share one statement, which keeps the bucket's policy small.
    fn adapt_variables(self, text: &str) -> String {
        match self {
            Self::User(_) => unify_variables(text),
            Self::ServiceAccount(_) | Self::Anonymous => self.insert_name(text),
        }
    }
}

/// In MinIO, `${aws:userid}` is another way to write [`USERNAME`].
fn unify_variables(text: &str) -> String {
    text.replace("${aws:userid}", USERNAME)
}

/// The patterns of `Action` or `Resource`, or else those of `NotAction` or `NotResource`.
#[derive(Clone, Debug)]
pub struct PatternList {
    pub patterns: Vec<String>,
    /// Whether the statement applies to all that matches none of the patterns.
    pub is_negated: bool,
}

impl PatternList {
    pub fn all() -> Self {
        Self { patterns: vec!["*".to_owned()], is_negated: false }
    }

    /// Reads the element `name` of a statement, or its negation.
    fn parse(statement: &Value, name: &str) -> Self {
        let negated = &statement[format!("Not{name}")];
        let is_negated = !negated.is_null();
        Self {
            patterns: list_texts(if is_negated { negated } else { &statement[name] }),
            is_negated,
        }
    }

    /// Whether the statement applies, if `matches` tells which patterns match the request.
    fn applies(&self, matches: impl Fn(&String) -> bool) -> bool {
        self.patterns.iter().any(matches) != self.is_negated
    }
}

#[derive(Clone, Debug)]
pub struct SourceStatement {
    /// Whether the effect is `Allow`, and not `Deny`.
    pub allows: bool,
    pub actions: PatternList,
    /// Patterns such as `photos/2026/*`, without `arn:aws:s3:::`.
    pub resources: PatternList,
    /// The `Condition` as JSON; empty for none.
    pub condition: String,
}

impl SourceStatement {
    /// Whether the statement applies to an action of MinIO, such as `GetObject`.
    pub fn covers_action(&self, action: &str) -> bool {
        let name = format!("s3:{action}");
        self.actions.applies(|pattern| {
            // MinIO treats `s3:GetObjectVersion` as including `s3:GetObject`.
            glob::matches(pattern, &name)
                || (action == "GetObject" && pattern == "s3:GetObjectVersion")
        })
    }

    /// Whether the statement can apply to a bucket that is not among the existing `buckets`.
    pub fn covers_new_buckets(&self, buckets: &[String]) -> bool {
        let names_existing_bucket =
            |pattern: &String| buckets.iter().any(|name| pattern.split('/').next() == Some(name));
        self.resources.is_negated || !self.resources.patterns.iter().all(names_existing_bucket)
    }

    /// Whether the statement applies to a bucket itself. `resource` is the text that MinIO matches
    /// the patterns against for that bucket.
    pub fn covers_bucket(&self, bucket: &str, resource: &str) -> bool {
        self.resources.applies(|pattern| pattern == bucket || glob::matches(pattern, resource))
    }

    /// The objects of a bucket that the statement applies to. `None` if there are none.
    pub fn select_keys(&self, bucket: &str) -> Option<KeyPatterns> {
        let prefix = format!("{bucket}/");
        let mut patterns = BTreeSet::new();
        for resource in &self.resources.patterns {
            for key in
                glob::strip_prefix(resource, &prefix).into_iter().filter(|key| !key.is_empty())
            {
                patterns.insert(key.to_owned());
                // MinIO ignores a final slash of a key, so the pattern `a` also matches the key
                // `a/`.
                if !key.contains(['*', '?']) && !key.ends_with('/') {
                    patterns.insert(format!("{key}/"));
                }
            }
        }
        let is_negated = self.resources.is_negated;
        if patterns.contains("*") {
            if is_negated { None } else { Some(KeyPatterns::all()) }
        } else if patterns.is_empty() {
            if is_negated { Some(KeyPatterns::all()) } else { None }
        } else {
            Some(KeyPatterns { patterns, is_negated })
        }
    }
}

/// Parses a statement for one sender, and notes what Mews lacks. Returns `None` if the statement
/// never applies to this sender, or if it is an `Allow` that Mews cannot enforce.
pub fn parse_statement(
    json: &Value,
    sender: Sender<'_>,
    notes: &mut Notes,
) -> Option<SourceStatement> {
    let allows = json["Effect"] == "Allow";
    let actions = PatternList::parse(json, "Action");
    if allows {
        note_foreign_actions(&actions, notes);
    }
    let resources = parse_resources(json, sender);
    let mut statement = SourceStatement { allows, actions, resources, condition: String::new() };
    let mut note_loss = |what: &str| {
        let result = if allows { "its Allow is not imported" } else { "its Deny applies always" };
        notes.report_omission(format!("{what}, so {result}"));
    };

    let has_unknown_variable = |pattern: &&String| pattern.replace(USERNAME, "").contains("${");
    if let Some(pattern) = statement.resources.patterns.iter().find(has_unknown_variable) {
        note_loss(&format!("the variable in {pattern} has no counterpart"));
        if allows {
            return None;
        }
        statement.resources = PatternList::all();
    }
    let condition = convert_condition(&json["Condition"], sender)?;
    let loss = match check_condition(condition) {
        Ok(condition) => {
            statement.condition = condition;
            let writes =
                statement.covers_action("PutObject") || statement.covers_action("DeleteObject");
            if !writes || !tests_object_tags(&statement.condition) {
                return Some(statement);
            }
            "the tags of an object cannot decide about its replacement or deletion".to_owned()
        }
        Err(reason) => reason,
    };
    note_loss(&loss);
    if allows { None } else { Some(statement) }
}

/// Notes the allowed actions that do not belong to S3, such as `admin:ServerInfo`.
fn note_foreign_actions(actions: &PatternList, notes: &mut Notes) {
    let is_foreign = |action: &&str| !action.starts_with("s3:") && *action != "*";
    let foreign: Vec<_> = actions.patterns.iter().map(String::as_str).filter(is_foreign).collect();
    if !actions.is_negated && !foreign.is_empty() {
        notes.report_omission(format!("the actions {} have no counterpart", foreign.join(", ")));
    }
}

/// Reads the resources of a statement as patterns for `BUCKET/KEY`. The bucket's part gets the
/// user's real name for a variable, because the import must know which buckets the statement
/// concerns.
fn parse_resources(json: &Value, sender: Sender<'_>) -> PatternList {
    let mut resources = PatternList::parse(json, "Resource");
    for pattern in &mut resources.patterns {
        let path = pattern.trim_prefix(ARN_PREFIX);
        let (bucket, key) = path.split_at(path.find('/').unwrap_or(path.len()));
        *pattern = sender.insert_name(bucket) + &sender.adapt_variables(key);
    }
    resources
}

/// Returns a condition as JSON if Mews accepts it, and otherwise the reason for the refusal.
fn check_condition(condition: Map<String, Value>) -> Result<String, String> {
    if condition.is_empty() {
        return Ok(String::new());
    }
    let sample = json!({
        "Effect": "Allow",
        "Action": "s3:*",
        "Resource": format!("{ARN_PREFIX}sample"),
        "Condition": condition,
    });
    match check_statement(&sample, "sample") {
        Ok(_) => Ok(sample["Condition"].to_string()),
        Err(PolicyError::Document(reason) | PolicyError::Statement { reason, .. }) => Err(reason),
    }
}

/// Whether a `Condition`, given as JSON, has a key such as `s3:ExistingObjectTag/NAME`.
pub fn tests_object_tags(condition: &str) -> bool {
    let operators: Value = serde_json::from_str(condition).unwrap_or_default();
    let mut keys =
        object_fields(&operators).into_iter().flat_map(|(_, tests)| object_fields(&tests));
    keys.any(|(key, _)| key.split([':', '/']).nth(1) == Some("ExistingObjectTag"))
}

/// Evaluates the tests of a `Condition` that concern the user's name, and returns the other tests.
/// Returns `None` if a test of the name fails, because the statement then never applies to this
/// sender.
fn convert_condition(condition: &Value, sender: Sender<'_>) -> Option<Map<String, Value>> {
    let mut remaining = json!({});
    for (operator, keys) in object_fields(condition) {
        for (key, values) in object_fields(&keys) {
            let values: Vec<String> =
                list_texts(&values).iter().map(|value| sender.adapt_variables(value)).collect();
            let outcome = match &*key {
                "aws:username" | "aws:userid" => {
                    test_user_name(&operator, &values, sender.user_name())
                }
                // MinIO has other types of principals than Mews, so this test cannot be carried
                // over.
                "aws:principaltype" => None,
                _ => {
                    remaining[&operator][key] = json!(values);
                    continue;
                }
            };
            match outcome {
                Some(true) => {}
                Some(false) => return None,
                // The test cannot be evaluated here. It is kept under an invented condition key,
                // such as "aws:username with NumericEquals". Mews refuses that unknown key later,
                // and its error message then shows the user both the key and the operator.
                None => remaining[&operator][format!("{key} with {operator}")] = json!(values),
            }
        }
    }
    Some(object_fields(&remaining))
}

/// Whether the name `user` passes a test such as `StringNotEquals` with these values. `None` for an
/// operator that this function does not know.
fn test_user_name(operator: &str, values: &[String], user: &str) -> Option<bool> {
    let mut values = values.iter().map(|value| value.replace(USERNAME, user));
    let has_match = match &*operator.replace("Not", "") {
        "StringEquals" => values.any(|name| name == user),
        "StringEqualsIgnoreCase" => values.any(|name| name.eq_ignore_ascii_case(user)),
        "StringLike" => values.any(|pattern| glob::matches(&pattern, user)),
        _ => return None,
    };
    Some(has_match != operator.contains("Not"))
}
