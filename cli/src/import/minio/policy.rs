//! Translates the policies of a MinIO user into statements for the policy of one bucket in Mews.
//!
//! The statements cannot simply be copied, because MinIO checks other actions than AWS for some
//! operations. So for each action, the translation works out which requests MinIO would allow, and
//! then writes new statements for those. Where the result cannot be exact, it allows less.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    actions::{Subject, is_object_action, list_source_actions},
    rules::{ActionRules, Coverage, KeyPatterns},
    statement::{PatternList, Sender, SourceStatement, parse_statement, tests_object_tags},
};
use crate::transfer::model::{
    notes::Notes,
    statement::{ARN_PREFIX, list_values},
};

/// The statements of all policies of a user, or of the one policy of a service account or a bucket.
#[derive(Clone, Debug)]
pub struct SourcePolicy(Vec<SourceStatement>);

impl SourcePolicy {
    /// Joins policy documents, as they apply to `sender`. What Mews cannot enforce goes into
    /// `notes`.
    pub fn parse(documents: &[&Value], sender: Sender<'_>, notes: &mut Notes) -> Self {
        let statements = documents.iter().flat_map(|policy| list_values(&policy["Statement"]));
        Self(statements.filter_map(|json| parse_statement(json, sender, notes)).collect())
    }

    /// The policy that allows everything, as for the root user.
    pub fn unlimited() -> Self {
        Self(vec![SourceStatement {
            allows: true,
            actions: PatternList::all(),
            resources: PatternList::all(),
            condition: String::new(),
        }])
    }

    /// What this policy allows and denies for one action of MinIO in a bucket. For an action on the
    /// bucket itself, `resource` is the text that MinIO matches patterns against. It is `None` for
    /// objects.
    fn select_rules(&self, action: &str, bucket: &str, resource: Option<&str>) -> ActionRules {
        let mut rules = ActionRules::default();
        for statement in self.0.iter().filter(|statement| statement.covers_action(action)) {
            let keys = match resource {
                Some(resource) if statement.covers_bucket(bucket, resource) => {
                    Some(KeyPatterns::all())
                }
                Some(_) => None,
                None => statement.select_keys(bucket),
            };
            let Some(keys) = keys else { continue };
            let mut coverage = Coverage { keys, condition: statement.condition.clone() };
            if statement.allows {
                rules.allows.insert(coverage);
                continue;
            }
            // For most actions, Mews does not read the object's tags. A `Deny` that depends on them
            // would then never apply, so it is made unconditional.
            let reads_tags = action == "GetObject" || action.ends_with("ObjectTagging");
            if !reads_tags && tests_object_tags(&coverage.condition) {
                coverage.condition.clear();
            }
            rules.denies.insert(coverage);
        }
        rules
    }

    /// Whether the policy allows everything in any bucket beyond the existing `buckets`. Only an
    /// access key with such a policy may create buckets in Mews. There, the creator owns the new
    /// bucket, and so would escape any limit of its policy.
    pub fn owns_new_buckets(&self, buckets: &[String]) -> bool {
        let allows_everything = |statement: &SourceStatement| {
            let PatternList { patterns, is_negated } = &statement.resources;
            let is_everywhere = !is_negated && patterns.iter().any(|it| it == "*" || it == "*/*");
            statement.allows
                && is_everywhere
                && statement.condition.is_empty()
                && list_source_actions().all(|action| statement.covers_action(action.name))
        };
        let denies_something = |statement: &SourceStatement| {
            !statement.allows
                && statement.covers_new_buckets(buckets)
                && list_source_actions().any(|action| statement.covers_action(action.name))
        };
        self.0.iter().any(allows_everything) && !self.0.iter().any(denies_something)
    }

    /// Whether the policy allows creating some bucket that is not among the existing `buckets`.
    pub fn may_create_buckets(&self, buckets: &[String]) -> bool {
        self.0.iter().any(|statement| {
            statement.allows
                && statement.covers_action("CreateBucket")
                && statement.covers_new_buckets(buckets)
        })
    }
}

/// The access of one key, or of unsigned requests, to one bucket.
#[derive(Debug, PartialEq, Eq)]
pub struct BucketRights {
    /// Whether everything is allowed, so that permissions can replace the statements.
    pub is_unlimited: bool,
    /// Whether the statements allow all that the policies do. Otherwise, they allow less.
    pub is_exact: bool,
    /// Statements for the bucket's policy, still without their `Principal`.
    pub statements: Vec<Value>,
}

/// Translates what all of these policies together allow in a bucket: each must allow a request.
/// `is_anonymous` tells that the policy is the bucket's own one, for unsigned requests.
pub fn translate_policies(
    policies: &[SourcePolicy],
    bucket: &str,
    is_anonymous: bool,
) -> BucketRights {
    // In the policies of users, MinIO matches the bucket as `BUCKET/`. So `BUCKET/*` covers the
    // bucket, too.
    let bucket_resource = if is_anonymous { bucket.to_owned() } else { format!("{bucket}/") };
    let mut by_action = BTreeMap::<&str, ActionRules>::new();
    let mut is_exact = true;
    for action in list_source_actions() {
        let resource = match action.subject {
            Subject::Bucket => Some(bucket_resource.as_str()),
            Subject::Object => None,
        };
        let of_each =
            policies.iter().map(|it| it.select_rules(action.name, bucket, resource).simplify());
        let rules =
            of_each.reduce(|one, other| one.intersect(other, &mut is_exact)).unwrap_or_default();
        // Several actions of MinIO can lead to one of Mews. A request is then allowed if any of
        // those MinIO actions allows it.
        for counterpart in action.counterparts {
            let before = by_action.remove(counterpart).unwrap_or_default();
            by_action.insert(counterpart, before.unite(rules.clone(), &mut is_exact));
        }
    }
    // To delete a version, a user of MinIO needs only `DeleteObject`. But a `Deny` of
    // `DeleteObjectVersion` still forbids it.
    if !is_anonymous && let Some(rules) = by_action.get_mut("DeleteObjectVersion") {
        for policy in policies {
            rules.denies.extend(policy.select_rules("DeleteObjectVersion", bucket, None).denies);
        }
        *rules = std::mem::take(rules).simplify();
    }
    let is_unlimited = by_action.values().all(ActionRules::is_unlimited);
    BucketRights { is_unlimited, is_exact, statements: format_statements(&by_action, bucket) }
}

/// Writes the rules for each action of Mews as statements. Actions share a statement if they have
/// the same effect, the same kind of resource, and the same objects and condition.
fn format_statements(by_action: &BTreeMap<&str, ActionRules>, bucket: &str) -> Vec<Value> {
    let mut groups: BTreeMap<(&str, bool, &Coverage), Vec<String>> = BTreeMap::new();
    for (action, rules) in by_action {
        for (effect, coverages) in [("Allow", &rules.allows), ("Deny", &rules.denies)] {
            for coverage in coverages {
                let group = groups.entry((effect, is_object_action(action), coverage));
                group.or_default().push(format!("s3:{action}"));
            }
        }
    }
    let bucket_arn = format!("{ARN_PREFIX}{bucket}");
    let mut statements = Vec::new();
    for ((effect, is_for_objects, Coverage { keys, condition }), mut actions) in groups {
        let all_of_kind =
            by_action.keys().filter(|action| is_object_action(action) == is_for_objects);
        if actions.len() == all_of_kind.count() {
            actions = vec!["s3:*".to_owned()];
        }
        let objects = keys.patterns.iter().map(|pattern| format!("{bucket_arn}/{pattern}"));
        let (element, resources): (_, Vec<String>) = match (is_for_objects, keys.is_negated) {
            (false, _) => ("Resource", vec![bucket_arn.clone()]),
            (true, false) => ("Resource", objects.collect()),
            // The bucket itself must be excepted, too, or `s3:*` would cover the actions on it.
            (true, true) => ("NotResource", objects.chain([bucket_arn.clone()]).collect()),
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
