//! Who can use a bucket apart from the permissions of access keys, and who gains access between two
//! states of it. The summaries, the undo, the restore, the import and the website port all ask
//! here.
//!
//! Each setting becomes policy statements, and only these are compared. A comparison always takes
//! whole buckets, because access is not monotone: removing the last public `Allow` lets a website
//! serve all objects, and under `RestrictPublicBuckets`, it wakes the statements for named keys.
//!
//! Permissions count as equal in both states. Otherwise, each new access key would be a gain.
//!
//! **Invariant:** each request that the authorizer of `mews-s3` allows without a permission has a
//! [`Way`], and each request that it newly allows has a gain. In doubt, there is one. A property
//! test in that crate checks this. Two things are not covered: a date in a condition that has
//! passed between the states, and requests that exceed the budget of a policy's evaluation.

mod rules;
mod way;

use std::{collections::BTreeSet, sync::Arc};

use mews_store::table::{access::BucketRow, object::Tags, public::Acl};
use rules::{Permission, Requester};
use way::WayCollector;
pub use way::{Objects, Way, WaySetting, Who};

use super::public::{effective_acl, is_restricted};
use crate::policy::{
    self, BucketPolicy, Budget, ParsedPolicy, STEPS_MAX, Statement,
    action::{ActionScope, ActionSet, READS_AND_LISTINGS},
    clause::Sender,
};

/// The steps for one answer. Only a policy that is made to be slow needs more. Everybody then
/// counts as having access.
const ANSWER_STEPS_MAX: usize = 8 * STEPS_MAX;

const ACL_LISTINGS: &[&str] = &["ListBucket", "ListBucketVersions", "ListBucketMultipartUploads"];

const ACL_WRITES: &[&str] =
    &["PutObject", "DeleteObject", "AbortMultipartUpload", "ListMultipartUploadParts"];

const ACL_READS: &[&str] = &["GetObject", "GetObjectVersion"];

/// The properties of an object on which access to it depends.
#[derive(Clone, Copy, Debug)]
pub struct Object<'a> {
    pub key: &'a [u8],
    pub tags: &'a Tags,
    pub acl: Acl,
}

/// The access that the settings of a bucket give. The default is that of a new bucket.
#[derive(Clone, Debug, PartialEq)]
pub struct Readers {
    policy: Option<ParsedPolicy>,
    /// The document of a setting that this release cannot read.
    unreadable: Option<String>,
    /// The statements for all settings but the policy.
    statements: Arc<[(WaySetting, Statement)]>,
    /// Whether `RestrictPublicBuckets` limits each `Allow` of the policy to keys with a permission.
    is_policy_restricted: bool,
    allows_unsigned: bool,
    object: Option<SelectedObject>,
}

#[derive(Clone, Debug, PartialEq)]
struct SelectedObject {
    /// `/KEY`, as the resources of a policy match it.
    resource: String,
    tags: Tags,
    acl: Acl,
}

impl Default for Readers {
    fn default() -> Self {
        Self::of(&BucketRow::default(), true)
    }
}

/// Whether the website port answers for this bucket, if only with redirects.
pub fn serves_website(row: &BucketRow, allows_unsigned: bool) -> bool {
    allows_unsigned && row.website.value.is_some() && !is_restricted(row)
}

impl Readers {
    /// `allows_unsigned` is the option `allow_public_access`. A comparison must pass true, because
    /// the option belongs to one node, and a reload can change it.
    pub fn of(row: &BucketRow, allows_unsigned: bool) -> Self {
        let policy = row.policy.value.as_deref().map(policy::parse_cached);
        let parsed = policy.as_deref().and_then(|policy| policy.as_ref().ok());
        let mut statements = Vec::new();
        if let Some(public) = &row.public_read.value
            && !is_restricted(row)
        {
            let mut statement = Statement::allow_everybody(&["GetObject"]);
            if !public.prefixes.is_empty() {
                statement = statement.limit_to_prefixes(public.prefixes.iter());
            }
            statements.push((WaySetting::Prefixes, statement));
        }
        let listing = Statement::allow_everybody(ACL_LISTINGS);
        match effective_acl(row, row.acl.value) {
            Acl::Private => {}
            Acl::AuthenticatedRead => {
                statements.push((WaySetting::BucketAcl, listing.limit_to_access_keys()));
            }
            Acl::PublicRead => statements.push((WaySetting::BucketAcl, listing)),
            Acl::PublicReadWrite => {
                statements.push((WaySetting::BucketAcl, listing));
                statements.push((WaySetting::BucketAcl, Statement::allow_everybody(ACL_WRITES)));
            }
        }
        // If the policy publishes any object, the website serves only those that are public anyway.
        if serves_website(row, allows_unsigned)
            && row.website.value.as_ref().is_some_and(|site| site.redirect_all.is_none())
            && !parsed.is_some_and(BucketPolicy::publishes_objects)
        {
            statements.push((WaySetting::Website, Statement::allow_everybody(&["GetObject"])));
        }
        if effective_acl(row, Acl::PublicRead) != Acl::Private {
            statements.push((WaySetting::ObjectAcl, Statement::allow_everybody(ACL_READS)));
        }
        Self {
            unreadable: if parsed.is_none() { row.policy.value.clone() } else { None },
            statements: statements.into(),
            is_policy_restricted: is_restricted(row) && parsed.is_some_and(BucketPolicy::is_public),
            allows_unsigned,
            object: None,
            policy,
        }
    }

    /// The readers of a bucket with a setting that cannot be parsed. In a comparison, such a state
    /// has nobody if it is the earlier one, and everybody if it is the later one.
    pub fn of_unreadable(document: &str) -> Self {
        Self { unreadable: Some(document.to_owned()), ..Self::default() }
    }

    /// Keeps only the access that reads or lists this object.
    #[must_use]
    pub fn narrow(&self, object: Object<'_>) -> Self {
        let resource = format!("/{}", String::from_utf8_lossy(object.key));
        let object = SelectedObject { resource, tags: object.tags.clone(), acl: object.acl };
        Self { object: Some(object), ..self.clone() }
    }

    /// The keys of the tags that can decide who has access to an object.
    pub fn list_deciding_tags(&self) -> impl Iterator<Item = &str> {
        self.readable_policy().into_iter().flat_map(BucketPolicy::list_object_tags)
    }

    /// Each way in which somebody has access without a permission for it.
    pub fn list_ways(&self) -> Vec<Way> {
        let keys = list_named_keys(&[self]);
        let permissions = [Permission::None, Permission::ForOtherActions];
        self.collect_ways(&list_requesters(&keys, &permissions))
    }

    /// The ways that are open to the access key with this ID. `has_permission` tells whether the
    /// key has any permission for the whole bucket.
    pub fn list_ways_of_key(&self, id: &str, has_permission: bool) -> Vec<Way> {
        let permission =
            if has_permission { Permission::ForOtherActions } else { Permission::None };
        let key = Requester { sender: Sender::Key(id), permission };
        // The holder of a key can send unsigned requests too, which alone reach a website.
        self.collect_ways(&[Requester::UNSIGNED, key])
    }

    /// Those of the [ways](Self::list_ways) that are for everybody, or for every access key. Its
    /// cost does not grow with the number of keys that a policy names.
    pub fn list_public_ways(&self) -> Vec<Way> {
        let mut ways = self.collect_ways(&PUBLIC);
        ways.retain(Way::is_public);
        ways
    }

    /// Whether there may be a way for everybody, or for every access key.
    pub fn may_be_public(&self) -> bool {
        self.unreadable.is_some() || !self.list_public_ways().is_empty()
    }

    /// The access that this state has beyond the earlier one, for anybody. Both states must be
    /// whole, or narrowed to the same key.
    pub fn list_gains(&self, before: &Self) -> Vec<Way> {
        let keys = list_named_keys(&[self, before]);
        let permissions = [Permission::None, Permission::ForOtherActions, Permission::ForAction];
        self.collect_gains(before, &list_requesters(&keys, &permissions))
    }

    /// Those of the [gains](Self::list_gains) that are for everybody, or for every access key.
    pub fn list_public_gains(&self, before: &Self) -> Vec<Way> {
        let mut gains = self.collect_gains(before, &PUBLIC);
        gains.retain(Way::is_public);
        gains
    }

    fn collect_ways(&self, requesters: &[Requester<'_>]) -> Vec<Way> {
        let budget = &Budget::new(ANSWER_STEPS_MAX);
        let mut ways = WayCollector::new(self.object.is_some());
        for actions in self.split_actions(self) {
            for requester in requesters {
                let rules = self.select_rules(*requester, actions, budget);
                if rules.is_empty() {
                    continue;
                }
                let wider: Vec<_> = requester
                    .list_wider_groups()
                    .map(|group| (group, self.select_rules(group, actions, budget)))
                    .collect();
                for allow in rules.list_effective() {
                    // A way belongs to the widest group to which its statement gives as much.
                    let shared = wider.iter().find(|(_, wider)| wider.shares(allow, &rules));
                    let (group, rules) = shared.map_or((requester, &rules), |it| (&it.0, &it.1));
                    ways.add(*group, actions.0, allow, rules);
                }
            }
        }
        if budget.is_exceeded() { vec![ways.assume_everybody()] } else { ways.finish() }
    }

    fn collect_gains(&self, before: &Self, requesters: &[Requester<'_>]) -> Vec<Way> {
        let mut gains = WayCollector::new(self.object.is_some());
        if self == before {
            return Vec::new();
        } else if self.unreadable.is_some() {
            return vec![gains.assume_everybody()];
        }
        let budget = &Budget::new(ANSWER_STEPS_MAX);
        for actions in self.split_actions(before) {
            let public = before.select_rules(Requester::UNSIGNED, actions, budget);
            let mut winners = Vec::new();
            for requester in requesters {
                // The gain of a wider group includes this requester.
                if requester.list_wider_groups().any(|group| winners.contains(&group)) {
                    continue;
                }
                let rules = self.select_rules(*requester, actions, budget);
                let earlier = before.select_rules(*requester, actions, budget);
                for allow in rules.list_effective() {
                    // The holder of a key can send an unsigned request, too.
                    if earlier.permits(allow, &rules) || public.permits_always(allow) {
                        continue;
                    }
                    gains.add(*requester, actions.0, allow, &rules);
                    if requester.name_group(allow) != Who::KeysById {
                        winners.push(*requester);
                    }
                }
            }
        }
        if budget.is_exceeded() { vec![gains.assume_everybody()] } else { gains.finish() }
    }

    /// Splits the actions into groups, so that each statement of both states has a whole group or
    /// nothing of it. A usual policy gives a few groups for the hundred actions.
    fn split_actions(&self, other: &Self) -> Vec<(ActionSet, ActionScope)> {
        let select_group = |wanted| {
            let is_member = |name: &str, scope| {
                scope == wanted && (self.object.is_none() || READS_AND_LISTINGS.contains(&name))
            };
            (ActionSet::select(is_member), wanted)
        };
        let mut groups = vec![select_group(ActionScope::Object), select_group(ActionScope::Bucket)];
        for (_, statement) in self.list_statements().chain(other.list_statements()) {
            let named = statement.actions();
            for position in 0..groups.len() {
                let (actions, scope) = groups[position];
                if actions.intersects(named) && actions.intersects(named.complement()) {
                    groups[position].0 = actions.intersection(named);
                    groups.push((actions.intersection(named.complement()), scope));
                }
            }
        }
        groups
    }

    fn list_statements(&self) -> impl Iterator<Item = (WaySetting, &Statement)> {
        let of_policy = self.readable_policy().map_or_default(BucketPolicy::statements);
        let of_others = self.statements.iter().map(|(setting, statement)| (*setting, statement));
        of_others.chain(of_policy.iter().map(|statement| (WaySetting::Policy, statement)))
    }

    fn readable_policy(&self) -> Option<&BucketPolicy> {
        self.policy.as_deref()?.as_ref().ok()
    }
}

const PUBLIC: [Requester<'static>; 2] = [Requester::UNSIGNED, Requester::OTHER_KEY];

fn list_named_keys(states: &[&Readers]) -> BTreeSet<String> {
    let policies = states.iter().filter_map(|state| state.readable_policy());
    policies.flat_map(BucketPolicy::list_named_keys).collect()
}

/// All requesters that a bucket can tell apart, each after its wider groups.
fn list_requesters<'a>(
    named_keys: &'a BTreeSet<String>,
    permissions: &[Permission],
) -> Vec<Requester<'a>> {
    let mut requesters = vec![Requester::UNSIGNED];
    for sender in [Sender::OtherKey].into_iter().chain(named_keys.iter().map(|id| Sender::Key(id)))
    {
        requesters.extend(permissions.iter().map(|&permission| Requester { sender, permission }));
    }
    requesters
}
