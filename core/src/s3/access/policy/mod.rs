//! Bucket policies: who may do what under which conditions.
//!
//! [`Policy::parse`] refuses unknown elements, so that an evaluation never meets one.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/bucket-policies.html>

pub(super) mod action;
mod budget;
mod condition;
mod context;
pub(crate) mod denials;
mod document;
mod key;
mod pattern;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, sync::Arc};

pub(super) use budget::Budget;
pub(in crate::s3) use budget::STEPS_MAX;
pub(crate) use condition::network;
pub(in crate::s3) use context::client;
pub(super) use context::{Context, KnownTags};

use action::Actions;
use condition::Condition;
use key::Key;
use pattern::Pattern;

use crate::{s3::recent::Recent, table::access::BucketRow};

/// The maximum size of a document.
pub(in crate::s3) const SIZE_MAX: usize = 20 << 10;

#[derive(Clone, Debug, PartialEq)]
pub(in crate::s3) struct Policy {
    statements: Vec<Statement>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Allow,
    Deny,
}

/// The flags of resources and principals are true for `NotResource` and `NotPrincipal`.
#[derive(Clone, Debug, PartialEq)]
struct Statement {
    effect: Effect,
    principals: (bool, Principals),
    actions: Actions,
    /// After the name of the bucket: empty for the bucket itself, and `/KEY` for an object.
    resources: (bool, Vec<Pattern>),
    conditions: Vec<Condition>,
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
pub(super) enum Decision {
    Allow,
    Deny,
    /// No statement applies.
    Silent,
    /// It depends on tags that are not read yet.
    Open,
    /// The request exceeds the [`Budget`].
    TooCostly,
}

impl Decision {
    /// The decision about two actions that a request needs.
    pub(super) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Deny, _) | (_, Self::Deny) => Self::Deny,
            (Self::TooCostly, _) | (_, Self::TooCostly) => Self::TooCostly,
            (Self::Open, _) | (_, Self::Open) => Self::Open,
            (Self::Silent, _) | (_, Self::Silent) => Self::Silent,
            (Self::Allow, Self::Allow) => Self::Allow,
        }
    }
}

/// Whether the bucket has a policy that allows something to everybody. `None`: it has no policy.
pub(crate) fn is_public(row: &BucketRow) -> Option<bool> {
    let text = row.policy.value.as_ref()?;
    Some(Policy::parse(text, |_| true).is_ok_and(|policy| policy.is_public()))
}

/// The document without the statements that allow something to everybody; `None` if no other one is left.
pub(super) fn remove_public_statements(text: &str) -> Result<Option<String>, String> {
    let policy = Policy::parse(text, |_| true)?;
    if policy.statements.iter().all(Statement::is_public) {
        return Ok(None);
    }
    let mut document: serde_json::Value =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    if let Some(list) = document["Statement"].as_array_mut() {
        let mut statements = policy.statements.iter();
        list.retain(|_| !statements.next().is_some_and(Statement::is_public));
    }
    Ok(Some(document.to_string()))
}

/// A stored policy, or why this release cannot read it.
type Parsed = Arc<Result<Policy, String>>;

/// The total size of the documents whose policies one thread caches.
const REMEMBERED_BYTES: usize = 128 << 10;

pub(in crate::s3) fn read_stored(text: &str) -> Parsed {
    thread_local! {
        static POLICIES: RefCell<Recent<String, Parsed>> = const { RefCell::new(Recent::new()) };
    }
    POLICIES.with_borrow_mut(|policies| {
        policies.get(|known| known == text).unwrap_or_else(|| {
            let parsed = Arc::new(Policy::parse(text, |_| true));
            policies.add(text.to_owned(), Arc::clone(&parsed));
            policies.limit_bytes(REMEMBERED_BYTES);
            parsed
        })
    })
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

impl Policy {
    /// The predicate accepts the names of the policy's bucket.
    pub(in crate::s3) fn parse(
        document: &str,
        is_own: impl Fn(&str) -> bool,
    ) -> Result<Self, String> {
        document::parse(document, &is_own)
    }

    /// Decides about one action, named without `s3:`, on the bucket or on the object with this key. A denial has
    /// precedence over everything that is allowed.
    pub(super) fn decide(
        &self,
        action: &str,
        key: Option<&str>,
        context: &Context<'_>,
    ) -> Decision {
        let resource = key.map(|key| format!("/{key}")).unwrap_or_default();
        let action = Actions::named(action);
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
            _ if context.budget.is_exceeded() => Decision::TooCostly,
            (Truth::True, _) => Decision::Deny,
            (Truth::Unknown, _) | (Truth::False, Truth::Unknown) => Decision::Open,
            (Truth::False, Truth::True) => Decision::Allow,
            (Truth::False, Truth::False) => Decision::Silent,
        }
    }

    /// Whether the policy allows something to everybody, without a condition that restricts the senders.
    pub(in crate::s3) fn is_public(&self) -> bool {
        self.statements.iter().any(Statement::is_public)
    }

    /// Whether a condition depends on facts that only a proxy in front of the store may know.
    pub(in crate::s3) fn needs_proxies(&self) -> bool {
        self.has_condition_on(Key::is_of_connection)
    }

    /// Whether the tags of an object can decide who may use it.
    pub(super) fn depends_on_object_tags(&self) -> bool {
        self.has_condition_on(|key| matches!(key, Key::ExistingTag(_)))
    }

    /// Whether a condition is about encryption with a key of the cluster.
    pub(in crate::s3) fn depends_on_encryption(&self) -> bool {
        self.has_condition_on(|key| *key == Key::Write("x-amz-server-side-encryption"))
    }

    fn has_condition_on(&self, is_meant: impl Fn(&Key) -> bool) -> bool {
        let mut conditions = self.statements.iter().flat_map(|statement| &statement.conditions);
        conditions.any(|condition| is_meant(condition.key()))
    }
}

impl Statement {
    fn is_public(&self) -> bool {
        let (others, resources) = &self.resources;
        self.effect == Effect::Allow
            && (*others || !resources.iter().all(Pattern::needs_username))
            && self.principals.1 == Principals::Everybody
            && !self.conditions.iter().any(Condition::fixes_sender)
    }

    fn applies(&self, action: Actions, resource: &str, context: &Context<'_>) -> Truth {
        let (others, resources) = &self.resources;
        if !self.actions.overlap(action)
            || !self.is_about(context.sender)
            || resources.iter().any(|pattern| pattern.fits(resource, context)) == *others
        {
            return Truth::False;
        }
        let mut holds = Truth::True;
        for condition in &self.conditions {
            match condition.holds(context) {
                Truth::True => {}
                Truth::Unknown => holds = Truth::Unknown,
                Truth::False => return Truth::False,
            }
        }
        holds
    }

    fn is_about(&self, sender: Option<&str>) -> bool {
        let (others, principals) = &self.principals;
        let is_named = match principals {
            Principals::Everybody => true,
            Principals::Account => sender.is_some(),
            Principals::Named { keys, .. } => {
                sender.is_some_and(|sender| keys.iter().any(|key| key == sender))
            }
        };
        is_named != *others
    }
}
