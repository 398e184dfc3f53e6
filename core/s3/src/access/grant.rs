//! The smallest grant that would allow a refused request.

use mews_base::id::BucketId;
use mews_domain::{bucket::find::ResolvedBucket, policy};
use mews_store::table::access::Permissions;

use super::AccessCheck;
use crate::{
    refusal::Refusal,
    request::{Operation, Requirement},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MissingGrant {
    pub(crate) key_id: String,
    /// The name or the ID by which `mews` finds the bucket.
    pub(crate) bucket: String,
    pub(crate) operation: &'static str,
    /// Whether the bucket has the source of a copy.
    pub(crate) is_for_source: bool,
    pub(crate) scope: GrantScope,
    pub(crate) permissions: Permissions,
}

/// How far a grant may reach without lifting a limit of the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GrantScope {
    Bucket,
    /// The longest prefix of the key that covers the request.
    Prefix(String),
    /// Any grant would reach beyond the key's prefixes.
    OutsidePrefixes {
        first: String,
    },
    /// Only the policy gives the key access, and a grant would bypass the policy's limits.
    Policy,
}

impl MissingGrant {
    /// The permissions by their names in `mews bucket allow`.
    pub(crate) fn list_names(&self) -> Vec<&'static str> {
        let Permissions { read, write, owner } = self.permissions;
        let names = [("read", read), ("write", write), ("owner", owner)];
        names.into_iter().filter(|(_, is_missing)| *is_missing).map(|(name, _)| name).collect()
    }
}

impl AccessCheck<'_> {
    /// Only for a request that the key's permissions do not allow. The sender's signature is
    /// verified.
    pub(crate) fn find_missing_grant(&self, sender: &str) -> Refusal {
        let granted = self.collect_permissions();
        let mut permissions = Permissions::default();
        match self.op.needs() {
            // The bucket exists, so the permission to create buckets would not help.
            Requirement::CreateBucket => permissions.write = true,
            needs if needs.is_met_by(granted) => {}
            Requirement::Signature => {}
            Requirement::Any | Requirement::Read | Requirement::ReadOrWrite => {
                permissions.read = true;
            }
            Requirement::Write => permissions.write = true,
            Requirement::Owner => permissions.owner = true,
        }
        permissions.read |= !granted.read && self.has_revealing_condition();
        Refusal::MissingPermission(MissingGrant {
            key_id: sender.to_owned(),
            bucket: name_for_commands(self.bucket),
            operation: self.request.op.name(),
            is_for_source: self.request.op.is_copy()
                && matches!(self.op, Operation::GetObject | Operation::GetObjectTagging),
            scope: self.find_scope(sender),
            permissions,
        })
    }

    fn find_scope(&self, sender: &str) -> GrantScope {
        let ResolvedBucket { row, permissions, prefixes, .. } = self.bucket;
        if let Some((prefix, _)) = self.list_covering_prefixes().max_by_key(|(it, _)| it.len()) {
            return GrantScope::Prefix(prefix.clone());
        }
        if let Some(first) = prefixes.keys().next()
            && !(permissions.read && permissions.write)
        {
            return GrantScope::OutsidePrefixes { first: first.clone() };
        }
        if *permissions == Permissions::default()
            && policy::has_property(row, |policy| policy.has_private_allow_for(sender))
        {
            return GrantScope::Policy;
        }
        GrantScope::Bucket
    }
}

/// For `mews`, a key's local alias or a name in the form of an ID may mean another bucket, and
/// `help` is an option.
pub(crate) fn name_for_commands(bucket: &ResolvedBucket) -> String {
    let name = &bucket.name;
    let is_global = bucket.row.aliases.get(name).is_some_and(|alias| alias.value);
    if is_global && name != "help" && BucketId::from_hex(name).is_none() {
        return name.clone();
    }
    bucket.id.to_string()
}
