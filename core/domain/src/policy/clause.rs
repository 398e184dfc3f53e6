//! Evaluates statements as far as possible without a request, so that they can be compared.
//!
//! The sender is known, and perhaps the object. The rest of a statement, such as a condition on the
//! client's address, stays *open*. An open condition equals only itself.

use mews_store::table::object::Tags;

use super::{
    BucketPolicy, Budget, Effect, Principals, Statement, Truth,
    action::{ActionScope, ActionSet},
    condition::PolicyCondition,
    key::{ConditionKey, KeyValues, RequestValues, access_key_arn},
    pattern::Pattern,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender<'a> {
    Unsigned,
    /// The access key with this ID.
    Key(&'a str),
    /// Any access key that [`BucketPolicy::list_named_keys`] lacks.
    OtherKey,
}

/// The facts about a group of requests.
#[derive(Clone, Copy)]
pub(crate) struct KnownFacts<'a> {
    pub(crate) sender: Sender<'a>,
    /// Each statement must have all of these actions, or none.
    pub(crate) actions: ActionSet,
    pub(crate) scope: ActionScope,
    /// The object's resource, which is `/KEY`, and its tags.
    pub(crate) object: Option<(&'a str, &'a Tags)>,
    pub(crate) budget: &'a Budget,
}

impl KnownFacts<'_> {
    fn is_unknown(&self, key: &ConditionKey) -> bool {
        (self.sender == Sender::OtherKey && key.has_key_id())
            || self.values(key) == KeyValues::Unread
    }

    fn evaluate_condition(&self, condition: &PolicyCondition) -> Truth {
        if self.sender == Sender::OtherKey && condition.key().has_key_id() {
            condition.evaluate_for_other_keys()
        } else if self.sender == Sender::Unsigned && condition.needs_username() {
            Truth::False
        } else if condition.refers_to(|key| self.is_unknown(key)) {
            Truth::Unknown
        } else {
            condition.evaluate(self)
        }
    }

    fn match_resource(&self, pattern: &Pattern) -> Truth {
        if self.sender == Sender::Unsigned && pattern.needs_username() {
            return Truth::False;
        }
        let resource = match (self.scope, self.object) {
            (ActionScope::Bucket, _) => "",
            (ActionScope::Object, Some((resource, _))) => resource,
            (ActionScope::Object, None) if pattern.matches_all_objects() => return Truth::True,
            (ActionScope::Object, None) if pattern.fixed_text() == Some("") => return Truth::False,
            (ActionScope::Object, None) => return Truth::Unknown,
        };
        if !pattern.has_variable(|key| self.is_unknown(key)) {
            Truth::from(pattern.matches(resource, self))
        } else if pattern.may_match_within(resource, self.budget) {
            Truth::Unknown
        } else {
            Truth::False
        }
    }
}

impl RequestValues for KnownFacts<'_> {
    fn sender(&self) -> Option<&str> {
        match self.sender {
            Sender::Unsigned => None,
            Sender::Key(id) => Some(id),
            // No principal has an empty ID.
            Sender::OtherKey => Some(""),
        }
    }

    fn budget(&self) -> &Budget {
        self.budget
    }

    fn knows_source_ip(&self) -> bool {
        false
    }

    fn values(&self, key: &ConditionKey) -> KeyValues {
        let Some(tag) = key.existing_tag() else { return key.read_from_sender(self.sender()) };
        match (self.scope, self.object) {
            (ActionScope::Bucket, _) => KeyValues::Known(Vec::new()),
            (ActionScope::Object, Some((_, tags))) => {
                KeyValues::Known(tags.get(tag).cloned().into_iter().collect())
            }
            (ActionScope::Object, None) => KeyValues::Unread,
        }
    }
}

/// The open part of a statement's resources.
#[derive(Clone, Debug, Default)]
enum Resources<'a> {
    #[default]
    All,
    Only(&'a Pattern),
    AllBut(Vec<&'a Pattern>),
}

/// The open part of a statement, for one of its resources. The default applies to each request.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clause<'a> {
    resources: Resources<'a>,
    conditions: Vec<&'a PolicyCondition>,
}

impl Clause<'_> {
    /// Whether it applies to each request to which `other` applies. In doubt, the answer is no.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let covers_resources = match (&self.resources, &other.resources) {
            (Resources::All, _) => true,
            (Resources::Only(own), Resources::Only(others)) => own.covers(others),
            (Resources::AllBut(own), Resources::Only(others)) => {
                own.iter().all(|own| own.excludes(others))
            }
            (Resources::AllBut(own), Resources::AllBut(others)) => {
                own.iter().all(|own| others.iter().any(|others| others.covers(own)))
            }
            (Resources::Only(_), Resources::AllBut(_)) | (_, Resources::All) => false,
        };
        covers_resources && self.conditions.iter().all(|own| other.conditions.contains(own))
    }

    /// Whether both never apply to the same request. In doubt, the answer is no.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        match (&self.resources, &other.resources) {
            (Resources::Only(own), Resources::Only(others)) => own.excludes(others),
            (Resources::Only(only), Resources::AllBut(exceptions))
            | (Resources::AllBut(exceptions), Resources::Only(only)) => {
                exceptions.iter().any(|exception| exception.covers(only))
            }
            (Resources::All, _)
            | (_, Resources::All)
            | (Resources::AllBut(_), Resources::AllBut(_)) => false,
        }
    }

    /// The number of patterns and conditions, which bounds the work of a comparison.
    pub(crate) fn count_parts(&self) -> usize {
        1 + self.list_patterns().len() + self.conditions.len()
    }

    pub(crate) fn has_conditions(&self) -> bool {
        !self.conditions.is_empty()
    }

    /// Whether its resources depend on the request.
    pub(crate) fn has_variables(&self) -> bool {
        self.list_patterns().iter().any(|pattern| pattern.has_variable(|_| true))
    }

    /// Whether it applies only to objects or listings that contain the ID of the sender's key.
    pub(crate) fn needs_username(&self) -> bool {
        matches!(self.resources, Resources::Only(pattern) if pattern.needs_username())
            || self.conditions.iter().any(|condition| condition.needs_username())
    }

    /// Whether it comes from a `NotResource` that leaves out some objects.
    pub(crate) fn has_exceptions(&self) -> bool {
        matches!(self.resources, Resources::AllBut(_))
    }

    /// The pattern for the keys of its objects, such as `web/*`, if there is one.
    pub(crate) fn print_pattern(&self) -> Option<String> {
        let Resources::Only(pattern) = self.resources else { return None };
        Some(pattern.to_string().trim_prefix('/').to_owned())
    }

    fn list_patterns(&self) -> &[&Pattern] {
        match &self.resources {
            Resources::All => &[],
            Resources::Only(pattern) => std::slice::from_ref(pattern),
            Resources::AllBut(patterns) => patterns,
        }
    }
}

impl Statement {
    /// An `Allow` of these actions for all access keys and unsigned requests, in the whole bucket.
    pub(crate) fn allow_everybody(actions: &[&str]) -> Self {
        Self {
            effect: Effect::Allow,
            principals: (false, Principals::Everybody),
            actions: ActionSet::from_names(actions),
            resources: (true, Vec::new()),
            conditions: Vec::new(),
        }
    }

    pub(crate) fn limit_to_access_keys(self) -> Self {
        Self { principals: (false, Principals::Account), ..self }
    }

    pub(crate) fn limit_to_prefixes<'a>(self, prefixes: impl Iterator<Item = &'a String>) -> Self {
        let patterns = prefixes.map(|prefix| Pattern::from_prefix(format!("/{prefix}")));
        Self { resources: (false, patterns.collect()), ..self }
    }

    pub(crate) fn is_denial(&self) -> bool {
        self.effect == Effect::Deny
    }

    pub(crate) fn actions(&self) -> ActionSet {
        self.actions
    }

    /// The statement applies to a request with these facts if any of the clauses does.
    pub(crate) fn list_clauses<'a>(&'a self, facts: &KnownFacts<'_>) -> Vec<Clause<'a>> {
        if !self.actions.intersects(facts.actions) || !self.matches_sender(facts.sender()) {
            return Vec::new();
        }
        let mut conditions = Vec::new();
        for condition in &self.conditions {
            match facts.evaluate_condition(condition) {
                Truth::True => {}
                Truth::False => return Vec::new(),
                Truth::Unknown => conditions.push(condition),
            }
        }
        let build_clause = |resources| Clause { resources, conditions: conditions.clone() };
        self.list_open_resources(facts).into_iter().map(build_clause).collect()
    }

    fn list_open_resources(&self, facts: &KnownFacts<'_>) -> Vec<Resources<'_>> {
        let (is_negated, patterns) = &self.resources;
        let mut open = Vec::new();
        for pattern in patterns {
            if facts.budget.spend(0).is_none() {
                break;
            }
            match facts.match_resource(pattern) {
                Truth::True if *is_negated => return Vec::new(),
                Truth::True => return vec![Resources::All],
                Truth::False => {}
                Truth::Unknown => open.push(pattern),
            }
        }
        if !is_negated {
            open.into_iter().map(Resources::Only).collect()
        } else if open.is_empty() {
            vec![Resources::All]
        } else {
            vec![Resources::AllBut(open)]
        }
    }
}

impl BucketPolicy {
    pub(crate) fn statements(&self) -> &[Statement] {
        &self.statements
    }

    /// The IDs of the access keys that a principal or a condition names exactly.
    pub(crate) fn list_named_keys(&self) -> Vec<String> {
        let mut ids = Vec::new();
        for statement in &self.statements {
            if let Principals::Named { keys, .. } = &statement.principals.1 {
                ids.extend(keys.iter().cloned());
            }
        }
        let arn_prefix = access_key_arn("");
        for condition in self.conditions() {
            for name in [true, false].into_iter().flat_map(|holds| condition.list_senders(holds)) {
                if *condition.key() == ConditionKey::Username {
                    ids.push(name);
                } else {
                    ids.extend(name.strip_prefix(&arn_prefix).map(str::to_owned));
                }
            }
        }
        ids
    }
}
