//! The statements of a bucket for one requester and one group of actions, and their comparison.

use mews_store::table::public::Acl;

use super::{Readers, WaySetting, Who};
use crate::policy::{
    Budget,
    action::{ActionScope, ActionSet},
    clause::{Clause, KnownFacts, Sender},
};

/// The permissions of an access key, as far as they matter for one action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permission {
    None,
    /// The key may only write, say, and wants to read. `RestrictPublicBuckets` spares such a key.
    ForOtherActions,
    /// Only a `Deny` can stop the key.
    ForAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Requester<'a> {
    pub(super) sender: Sender<'a>,
    pub(super) permission: Permission,
}

impl Requester<'_> {
    pub(super) const UNSIGNED: Self =
        Self { sender: Sender::Unsigned, permission: Permission::None };

    pub(super) const OTHER_KEY: Self =
        Self { sender: Sender::OtherKey, permission: Permission::None };

    /// The requesters whose access this one can have as well, the widest first.
    pub(super) fn list_wider_groups(self) -> impl Iterator<Item = Self> {
        let groups = [
            Self::UNSIGNED,
            Self::OTHER_KEY,
            Self { permission: Permission::None, ..self },
            Self { sender: Sender::OtherKey, ..self },
        ];
        groups.into_iter().take_while(move |group| *group != self)
    }

    /// Who has the access of an `Allow` that applies to this requester.
    pub(super) fn name_group(self, allow: &Allow<'_>) -> Who {
        match (self.sender, self.permission) {
            (Sender::Unsigned, _) => Who::Anybody,
            (_, Permission::ForAction) | (Sender::OtherKey, Permission::ForOtherActions) => {
                Who::PermittedKeys
            }
            (Sender::Key(id), _) => Who::Key(id.to_owned()),
            (Sender::OtherKey, _) if allow.clause.needs_username() => Who::KeysById,
            (Sender::OtherKey, _) => Who::EveryKey,
        }
    }
}

pub(super) struct Allow<'a> {
    pub(super) setting: WaySetting,
    pub(super) clause: Clause<'a>,
    /// The position of its statement among those of all settings.
    statement: usize,
    /// Whether it applies only to objects whose own ACL shares them.
    needs_object_acl: bool,
}

impl Allow<'_> {
    fn covers(&self, other: &Self) -> bool {
        (!self.needs_object_acl || other.needs_object_acl) && self.clause.covers(&other.clause)
    }
}

/// A request is allowed if any of the `allows` applies to it, and none of the `denies`.
pub(super) struct Rules<'a> {
    allows: Vec<Allow<'a>>,
    denies: Vec<Clause<'a>>,
    budget: &'a Budget,
}

impl Readers {
    pub(super) fn select_rules<'a>(
        &'a self,
        requester: Requester<'_>,
        (actions, scope): (ActionSet, ActionScope),
        budget: &'a Budget,
    ) -> Rules<'a> {
        let Requester { sender, permission } = requester;
        let mut rules = Rules { allows: Vec::new(), denies: Vec::new(), budget };
        // The authorizer refuses all requests for a bucket whose policy it cannot read.
        if self.unreadable.is_some() || (sender == Sender::Unsigned && !self.allows_unsigned) {
            return rules;
        }
        let object = self.object.as_ref().map(|object| (&*object.resource, &object.tags));
        let facts = KnownFacts { sender, actions, scope, object, budget };
        for (position, (setting, statement)) in self.list_statements().enumerate() {
            if budget.spend(0).is_none() {
                break;
            } else if statement.is_denial() {
                rules.denies.extend(statement.list_clauses(&facts));
            } else if self.is_open_to(setting, requester) {
                let needs_object_acl = setting == WaySetting::ObjectAcl && object.is_none();
                let build_allow =
                    |clause| Allow { setting, clause, statement: position, needs_object_acl };
                rules.allows.extend(statement.list_clauses(&facts).into_iter().map(build_allow));
            }
        }
        if permission == Permission::ForAction {
            // The key can gain only by a lifted `Deny`, so a gain is due to the policy.
            rules.allows = vec![Allow {
                setting: WaySetting::Policy,
                clause: Clause::default(),
                statement: 0,
                needs_object_acl: false,
            }];
        }
        rules
    }

    /// Whether the `Allow` statements of a setting can apply to this requester.
    fn is_open_to(&self, setting: WaySetting, requester: Requester<'_>) -> bool {
        let is_signed = requester.sender != Sender::Unsigned;
        match setting {
            WaySetting::Prefixes | WaySetting::BucketAcl => true,
            WaySetting::Policy => {
                !self.is_policy_restricted || requester.permission != Permission::None
            }
            // The website port reads no signature.
            WaySetting::Website => !is_signed,
            WaySetting::ObjectAcl => match self.object.as_ref().map(|object| object.acl) {
                None | Some(Acl::PublicRead | Acl::PublicReadWrite) => true,
                Some(Acl::AuthenticatedRead) => is_signed,
                Some(Acl::Private) => false,
            },
        }
    }
}

impl<'a> Rules<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.allows.is_empty()
    }

    /// The allows that no single `Deny` overrides completely.
    pub(super) fn list_effective(&self) -> impl Iterator<Item = &Allow<'a>> {
        self.allows.iter().filter(|allow| !self.denies_all_of(&allow.clause))
    }

    /// Whether a `Deny` may override this `Allow` for some requests.
    pub(super) fn may_deny(&self, allow: &Allow<'_>) -> bool {
        self.denies.iter().any(|deny| !deny.excludes(&allow.clause))
    }

    /// Whether these rules allow each request that `allow` lets through among the `later` rules.
    pub(super) fn permits(&self, allow: &Allow<'_>, later: &Rules<'_>) -> bool {
        self.list_covering(allow).next().is_some() && self.denies_no_more(allow, later)
    }

    /// Like [`Self::permits`] for the rules of another requester, and only by the same statement.
    pub(super) fn shares(&self, allow: &Allow<'_>, others: &Rules<'_>) -> bool {
        self.list_covering(allow).any(|own| own.statement == allow.statement)
            && self.denies_no_more(allow, others)
    }

    /// Whether these rules allow the objects of `allow` whatever else a request contains. Only such
    /// an answer carries over to another sender, for whom an open condition may differ.
    pub(super) fn permits_always(&self, allow: &Allow<'_>) -> bool {
        let is_certain = |own: &Allow<'_>| {
            !own.needs_object_acl && !own.clause.has_conditions() && !own.clause.has_variables()
        };
        self.list_covering(allow).any(is_certain)
            && self.denies.iter().all(|deny| !deny.has_variables() && deny.excludes(&allow.clause))
    }

    fn list_covering(&self, allow: &Allow<'_>) -> impl Iterator<Item = &Allow<'a>> {
        let affordable = self.allows.iter().take_while(|own| self.pay(&own.clause, &allow.clause));
        affordable.filter(|own| own.covers(allow))
    }

    /// Whether the `others` deny each request of `allow` that these rules deny.
    fn denies_no_more(&self, allow: &Allow<'_>, others: &Rules<'_>) -> bool {
        self.denies.iter().all(|deny| {
            self.pay(deny, &allow.clause)
                && (deny.excludes(&allow.clause) || others.denies_all_of(deny))
        })
    }

    fn denies_all_of(&self, clause: &Clause<'_>) -> bool {
        self.denies.iter().take_while(|deny| self.pay(deny, clause)).any(|deny| deny.covers(clause))
    }

    /// Returns whether the budget has room for the comparison of two clauses.
    fn pay(&self, one: &Clause<'_>, other: &Clause<'_>) -> bool {
        self.budget.spend(one.count_parts() * other.count_parts()).is_some()
    }
}
