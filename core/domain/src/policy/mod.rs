//! Bucket policies: who may do what under which conditions.
//!
//! [`BucketPolicy::parse`] refuses unknown elements, so that an evaluation never meets one.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/bucket-policies.html>

pub mod action;
mod budget;
pub(crate) mod clause;
mod condition;
pub mod denials;
mod document;
pub mod key;
mod pattern;

use std::{cell::RefCell, sync::Arc};

use action::ActionSet;
pub use budget::{Budget, STEPS_MAX};
use condition::PolicyCondition;
pub use condition::parse_network;
use key::{ConditionKey, RequestValues};
use mews_store::table::access::BucketRow;
use pattern::Pattern;

use crate::recent_cache::RecentCache;

/// The maximum size of a document.
pub const SIZE_MAX: usize = 20 << 10;

#[derive(Clone, Debug, PartialEq)]
pub struct BucketPolicy {
    statements: Vec<Statement>,
}

/// Why a document is no valid policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// The fault is outside the statements.
    #[error("{0}")]
    Document(String),
    /// The first statement has the number 1.
    #[error("statement {number}: {reason}")]
    Statement { number: usize, reason: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Allow,
    Deny,
}

/// The flags of resources and principals are true for `NotResource` and `NotPrincipal`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Statement {
    effect: Effect,
    principals: (bool, Principals),
    actions: ActionSet,
    /// After the name of the bucket: empty for the bucket itself, and `/KEY` for an object.
    resources: (bool, Vec<Pattern>),
    conditions: Vec<PolicyCondition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Principals {
    /// Everybody, also without a signature.
    Everybody,
    /// Every access key.
    Account,
    Named {
        /// The IDs of access keys.
        keys: Vec<String>,
        /// Accounts, roles and users of other accounts. No request is from them.
        foreign: Vec<String>,
    },
}

/// What a policy says about an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Allow,
    Deny,
    /// No statement applies.
    NoMatch,
    /// It depends on tags or a document that are not read yet.
    NeedsTags,
    /// The request exceeds the [`Budget`].
    OverBudget,
}

impl Decision {
    /// The decision about two actions that a request needs.
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Deny, _) | (_, Self::Deny) => Self::Deny,
            (Self::OverBudget, _) | (_, Self::OverBudget) => Self::OverBudget,
            (Self::NeedsTags, _) | (_, Self::NeedsTags) => Self::NeedsTags,
            (Self::NoMatch, _) | (_, Self::NoMatch) => Self::NoMatch,
            (Self::Allow, Self::Allow) => Self::Allow,
        }
    }
}

/// Whether the bucket has a policy that allows something to everybody. `None`: it has no policy.
pub fn is_public(row: &BucketRow) -> Option<bool> {
    let text = row.policy.value.as_ref()?;
    Some(BucketPolicy::parse(text, |_| true).is_ok_and(|policy| policy.is_public()))
}

/// The document without the statements that allow something to everybody; `None` if no other one is
/// left.
pub fn remove_public_statements(text: &str) -> Result<Option<String>, PolicyError> {
    let policy = BucketPolicy::parse(text, |_| true)?;
    if policy.statements.iter().all(Statement::is_public) {
        return Ok(None);
    }
    let mut document: serde_json::Value =
        serde_json::from_str(text).map_err(|error| PolicyError::Document(error.to_string()))?;
    if let Some(list) = document["Statement"].as_array_mut() {
        let mut statements = policy.statements.iter();
        list.retain(|_| !statements.next().is_some_and(Statement::is_public));
    }
    Ok(Some(document.to_string()))
}

/// A stored policy, or why this release cannot read it.
pub(crate) type ParsedPolicy = Arc<Result<BucketPolicy, PolicyError>>;

/// The total size of the documents whose policies one thread caches.
const CACHE_BYTES_MAX: usize = 128 << 10;

pub fn parse_cached(text: &str) -> ParsedPolicy {
    thread_local! {
        static POLICIES: RefCell<RecentCache<String, ParsedPolicy>> =
            const { RefCell::new(RecentCache::new()) };
    }
    POLICIES.with_borrow_mut(|policies| {
        policies.get(|known| known == text).unwrap_or_else(|| {
            let parsed = Arc::new(BucketPolicy::parse(text, |_| true));
            policies.add(text.to_owned(), Arc::clone(&parsed));
            policies.limit_bytes(CACHE_BYTES_MAX);
            parsed
        })
    })
}

/// Whether the bucket has a readable policy with this property.
pub fn has_property(row: &BucketRow, property: impl Fn(&BucketPolicy) -> bool) -> bool {
    let policy = row.policy.value.as_deref().map(parse_cached);
    policy.is_some_and(|policy| policy.as_ref().as_ref().is_ok_and(property))
}

/// The result of a condition, which may depend on tags that are not read yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Truth {
    True,
    False,
    Unknown,
}

impl From<bool> for Truth {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

impl BucketPolicy {
    /// The predicate accepts the names of the policy's bucket.
    pub fn parse(
        document: &str,
        is_own_bucket: impl Fn(&str) -> bool,
    ) -> Result<Self, PolicyError> {
        document::parse(document, &is_own_bucket)
    }

    /// Decides about one action, named without `s3:`, on the bucket or on the object with this key.
    /// A denial has precedence over everything that is allowed.
    pub fn evaluate(
        &self,
        action: &str,
        key: Option<&str>,
        context: &dyn RequestValues,
    ) -> Decision {
        let resource = key.map_or_default(|key| format!("/{key}"));
        let action = ActionSet::from_name(action);
        let applies = |effect| {
            let statements = self.statements.iter().filter(move |each| each.effect == effect);
            let mut applies = Truth::False;
            for statement in statements {
                match statement.applies(action, &resource, context) {
                    Truth::True => return Truth::True,
                    Truth::Unknown => applies = Truth::Unknown,
                    Truth::False => {}
                }
            }
            applies
        };
        match (applies(Effect::Deny), applies(Effect::Allow)) {
            _ if context.budget().is_exceeded() => Decision::OverBudget,
            (Truth::True, _) => Decision::Deny,
            (Truth::Unknown, _) | (Truth::False, Truth::Unknown) => Decision::NeedsTags,
            (Truth::False, Truth::True) => Decision::Allow,
            (Truth::False, Truth::False) => Decision::NoMatch,
        }
    }

    /// The number of the first statement that denies the action, from 1.
    pub fn find_denial(
        &self,
        action: &str,
        key: Option<&str>,
        context: &dyn RequestValues,
    ) -> Option<usize> {
        let resource = key.map_or_default(|key| format!("/{key}"));
        let action = ActionSet::from_name(action);
        let denies = |each: &Statement| {
            each.effect == Effect::Deny && each.applies(action, &resource, context) == Truth::True
        };
        self.statements.iter().position(denies).map(|index| index + 1)
    }

    /// Whether a statement allows something to this access key, and not to the public.
    pub fn has_private_allow_for(&self, key_id: &str) -> bool {
        self.statements.iter().any(|each| {
            each.effect == Effect::Allow && !each.is_public() && each.matches_sender(Some(key_id))
        })
    }

    /// Whether no statement can keep this access key from reading or listing any object or version,
    /// under any condition.
    pub fn hides_nothing_from(&self, key_id: &str) -> bool {
        let reads = ActionSet::from_names(action::READS_AND_LISTINGS);
        !self.statements.iter().any(|each| {
            each.effect == Effect::Deny
                && each.actions.intersects(reads)
                && each.matches_sender(Some(key_id))
        })
    }

    /// Whether the policy allows something to everybody, without a condition that restricts the
    /// senders.
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(Statement::is_public)
    }

    /// Whether a statement allows GetObject to everybody, for any objects and under any conditions.
    /// A website then serves only published objects. [`Self::is_public`] would miss a policy for
    /// one network.
    pub fn publishes_objects(&self) -> bool {
        self.statements.iter().any(Statement::publishes_objects)
    }

    /// Whether one statement allows GetObject to everybody, for all objects and unconditionally.
    pub fn publishes_all_objects(&self) -> bool {
        self.statements.iter().any(|each| {
            let (is_negated, resources) = &each.resources;
            each.publishes_objects()
                && each.conditions.is_empty()
                && !is_negated
                && resources.iter().any(Pattern::matches_all_objects)
        })
    }

    /// Whether a statement depends on facts that only a proxy in front of the store may know.
    pub fn needs_trusted_proxies(&self) -> bool {
        self.refers_to(ConditionKey::is_connection_key)
    }

    /// Whether the key of a condition, or any variable, passes `predicate`.
    fn refers_to(&self, predicate: impl Fn(&ConditionKey) -> bool) -> bool {
        let mut resources = self.statements.iter().flat_map(|statement| &statement.resources.1);
        resources.any(|pattern| pattern.has_variable(&predicate))
            || self.conditions().any(|condition| condition.refers_to(&predicate))
    }

    /// Whether the tags of an object can decide who may use it.
    pub fn depends_on_object_tags(&self) -> bool {
        self.list_object_tags().next().is_some()
    }

    /// The keys of the tags that can decide who may use an object.
    pub(crate) fn list_object_tags(&self) -> impl Iterator<Item = &str> {
        self.conditions().filter_map(|condition| condition.key().existing_tag())
    }

    /// Whether a condition is about encryption with a key of the cluster.
    pub fn depends_on_encryption(&self) -> bool {
        let header = ConditionKey::WriteHeader("x-amz-server-side-encryption");
        self.conditions().any(|condition| *condition.key() == header)
    }

    fn conditions(&self) -> impl Iterator<Item = &PolicyCondition> {
        self.statements.iter().flat_map(|statement| &statement.conditions)
    }
}

impl Statement {
    fn is_public(&self) -> bool {
        let (is_negated, resources) = &self.resources;
        self.effect == Effect::Allow
            && (*is_negated || !resources.iter().all(Pattern::needs_username))
            && self.principals.1 == Principals::Everybody
            && !self.conditions.iter().any(PolicyCondition::restricts_sender)
    }

    fn publishes_objects(&self) -> bool {
        self.effect == Effect::Allow
            && self.principals.1 == Principals::Everybody
            && self.actions.intersects(ActionSet::from_name("GetObject"))
    }

    /// A part that depends on an unknown `aws:SourceIp` holds in a `Deny`, and fails in an `Allow`.
    /// So the request gets no more access than it would get from any address.
    fn applies(&self, action: ActionSet, resource: &str, context: &dyn RequestValues) -> Truth {
        if !self.actions.intersects(action)
            || !self.matches_sender(context.sender())
            || !self.covers_resource(resource, context)
        {
            return Truth::False;
        }
        let mut holds = Truth::True;
        for condition in &self.conditions {
            let is_undecidable =
                condition.refers_to(ConditionKey::is_source_ip) && !context.knows_source_ip();
            let truth = if is_undecidable {
                Truth::from(self.effect == Effect::Deny)
            } else {
                condition.evaluate(context)
            };
            match truth {
                Truth::True => {}
                Truth::Unknown => holds = Truth::Unknown,
                Truth::False => return Truth::False,
            }
        }
        holds
    }

    fn covers_resource(&self, resource: &str, context: &dyn RequestValues) -> bool {
        let (is_negated, resources) = &self.resources;
        let is_match_stricter = (self.effect == Effect::Deny) != *is_negated;
        let matches = |pattern: &Pattern| {
            if pattern.has_variable(ConditionKey::is_source_ip) && !context.knows_source_ip() {
                is_match_stricter && pattern.may_match_within(resource, context.budget())
            } else {
                pattern.matches(resource, context)
            }
        };
        resources.iter().any(matches) != *is_negated
    }

    fn matches_sender(&self, sender: Option<&str>) -> bool {
        let (is_negated, principals) = &self.principals;
        let is_named = match principals {
            Principals::Everybody => true,
            Principals::Account => sender.is_some(),
            Principals::Named { keys, .. } => {
                sender.is_some_and(|sender| keys.iter().any(|key| key == sender))
            }
        };
        is_named != *is_negated
    }
}
