//! Compares the access keys and buckets of the source with those of the cluster, and plans the
//! changes.
//!
//! An *inventory* lists the access keys and buckets of a store, and a *grant* is what one access
//! key may do in one bucket. Whatever the cluster lacks is added: buckets, names and permissions.
//! Taking something away, or changing the limits of a bucket that is in use, needs `--overwrite`.
//! The module `access` reviews this plan afterwards, and takes out the access that lacks consent.

use mews_domain::bucket::mark;

use super::{
    keys::{is_usable, plan_key},
    list::{Destination, TransferPlan},
    policy,
};
use crate::{
    admin::change::{Change, KeyAccess},
    transfer::model::{
        grant::{Grant, subtract_grant},
        inventory::{Inventory, InventoryBucket, InventoryKey, TEMPORARY_KEY_NAME, Treatment},
    },
};

/// Plans the transfer of `source` into the cluster, whose inventory is `target`.
///
/// An import also finishes the policy of each bucket in `source` here, because a policy may only
/// mention the access keys that are transferred.
pub fn plan_changes(source: &mut Inventory, target: &Inventory, overwrites: bool) -> TransferPlan {
    if !source.purpose.is_restore() {
        let usable_keys = list_usable_keys(&source.keys, target);
        for bucket in &mut source.buckets {
            policy::finish_policy(bucket, &usable_keys);
            policy::remove_revealing_website(bucket);
        }
    }
    plan_with_final_policies(source, target, overwrites)
}

/// The IDs of those of the source's `keys` that may get permissions in the cluster, `target`.
fn list_usable_keys<'a>(keys: &'a [InventoryKey], target: &Inventory) -> Vec<&'a str> {
    let usable = keys.iter().filter(|key| is_usable(key, target.find_key(&key.id)));
    usable.map(|key| key.id.as_str()).collect()
}

/// Like [`plan_changes`], for a `source` whose policies that function has finished already.
pub fn plan_with_final_policies(
    source: &Inventory,
    target: &Inventory,
    overwrites: bool,
) -> TransferPlan {
    let mut plan = TransferPlan { notes: source.notes.clone(), overwrites, ..Default::default() };
    for key in &source.keys {
        plan_key(&mut plan, key, target.find_key(&key.id), source.is_complete);
    }
    let usable_keys = list_usable_keys(&source.keys, target);
    for bucket in &source.buckets {
        plan.notes.append(format_args!("bucket {}", bucket.name()), &bucket.notes);
        let position = find_target_bucket(bucket, target);
        let mut planner = BucketPlanner {
            plan: &mut plan,
            source,
            target,
            usable_keys: &usable_keys,
            bucket,
            existing: position.map(|position| &target.buckets[position]),
        };
        let destination = match position {
            Some(position) if bucket.treatment == Treatment::ObjectsOnly => {
                Destination::Existing(position)
            }
            _ if bucket.is_refused || !planner.plan_bucket() => Destination::Nowhere,
            Some(position) => Destination::Existing(position),
            None => Destination::New,
        };
        plan.destinations.push(destination);
    }
    plan
}

/// The position of the cluster's bucket that a bucket of the source goes into. `None` if it is new.
///
/// A bucket from a backup is first sought by its ID, because it may have been renamed since. Next,
/// it is sought by its global aliases, and by the temporary aliases (*marks*) that an interrupted
/// restore gives its new buckets. Only a bucket without a global alias is sought by its local
/// aliases.
pub fn find_target_bucket(bucket: &InventoryBucket, target: &Inventory) -> Option<usize> {
    let mut aliases = bucket.aliases.clone();
    if bucket.is_from_files() {
        if let Some(position) = target.buckets.iter().position(|other| other.id == bucket.id) {
            return Some(position);
        }
        aliases.push(mark::build_creation_mark(&bucket.name()));
        aliases.push(mark::build_access_mark(&bucket.name()));
    }
    for alias in &aliases {
        if let Some(position) =
            target.buckets.iter().position(|other| has_alias(other, alias, None))
        {
            return Some(position);
        }
    }
    if !bucket.aliases.is_empty() {
        return None;
    }
    target.buckets.iter().position(|other| {
        let is_shared = |grant: &Grant| {
            grant.aliases.iter().any(|alias| has_alias(other, alias, Some(&grant.key)))
        };
        bucket.grants.iter().any(is_shared)
    })
}

/// Whether a bucket has this local alias of the access key `key`, or without a key this global
/// alias.
fn has_alias(bucket: &InventoryBucket, alias: &String, key: Option<&String>) -> bool {
    match key {
        None => bucket.aliases.contains(alias),
        Some(key) => bucket.find_grant(key).is_some_and(|grant| grant.aliases.contains(alias)),
    }
}

/// Plans the changes for one bucket of the source.
struct BucketPlanner<'a> {
    plan: &'a mut TransferPlan,
    source: &'a Inventory,
    /// The inventory of the cluster.
    target: &'a Inventory,
    /// The IDs of the source's keys that the cluster gets or has. Only these get permissions.
    usable_keys: &'a [&'a str],
    bucket: &'a InventoryBucket,
    /// The cluster's bucket that `bucket` goes into, unless it is new.
    existing: Option<&'a InventoryBucket>,
}

impl<'a> BucketPlanner<'a> {
    /// Plans names, limits and permissions. Returns false if the bucket cannot be created.
    fn plan_bucket(&mut self) -> bool {
        if !self.plan_names() {
            return false;
        }
        if self.source.is_complete {
            self.plan_limits();
        }
        if let Some(existing) = self.existing {
            if self.source.purpose.is_restore() {
                self.note_added_access(existing);
            } else if self.source.is_complete {
                self.plan_revocations(existing);
            }
        }
        self.plan_permissions();
        true
    }

    /// The grants of the bucket whose keys may get permissions.
    fn list_usable_grants(&self) -> Vec<&'a Grant> {
        let is_usable = |grant: &&Grant| self.usable_keys.contains(&grant.key.as_str());
        self.bucket.grants.iter().filter(is_usable).collect()
    }

    /// Plans the global and local aliases. A new bucket is created under the first valid one.
    /// Returns whether the cluster has the bucket afterwards.
    fn plan_names(&mut self) -> bool {
        let bucket = self.bucket;
        let name = bucket.name();
        let mut aliases: Vec<_> = bucket.aliases.iter().map(|alias| (alias, None)).collect();
        for grant in self.list_usable_grants() {
            aliases.extend(grant.aliases.iter().map(|alias| (alias, Some(&grant.key))));
        }
        let mut exists = self.existing.is_some();
        for (alias, key) in aliases {
            if let Err(invalid) = mews_domain::bucket::name::check(alias) {
                let rule = invalid.rule;
                self.plan
                    .notes
                    .report_omission(format!("bucket {name}: the name {alias} is invalid: {rule}"));
            } else if exists {
                self.plan_alias(alias, key);
            } else {
                let change = Change::MakeBucket {
                    bucket: name.clone(),
                    alias: alias.clone(),
                    key: key.cloned(),
                };
                self.plan.changes.push(change);
                exists = true;
            }
        }
        if !exists {
            self.plan.notes.report_omission(format!(
                "bucket {name}: not imported, because it has no valid name"
            ));
        }
        exists
    }

    /// Plans a further alias: a local one of the access key `key`, or else a global one. An alias
    /// is never taken away from another bucket.
    fn plan_alias(&mut self, alias: &String, key: Option<&String>) {
        let bucket = self.bucket.name();
        if self.existing.is_some_and(|existing| has_alias(existing, alias, key)) {
            return;
        }
        if self.target.buckets.iter().any(|other| has_alias(other, alias, key)) {
            self.plan.notes.report_omission(format!(
                "bucket {bucket}: the alias {alias} belongs to another bucket"
            ));
        } else {
            self.plan.changes.push(Change::Alias {
                bucket,
                alias: alias.clone(),
                key: key.cloned(),
            });
        }
    }

    /// Plans the quotas and the public prefixes. In a bucket that is in use, a quota could stop the
    /// clients' writes, and a prefix could publish their objects, so both need `--overwrite`. There
    /// are two exceptions:
    ///
    /// * An import adds a missing quota, which an interrupted import may have lifted.
    /// * Where a prefix needs consent, it needs `--overwrite` only to replace another one.
    fn plan_limits(&mut self) {
        let InventoryBucket { max_size, max_objects, .. } = *self.bucket;
        let name = self.bucket.name();
        let is_in_use = self.existing.is_some() && !self.bucket.treatment.is_unfinished();
        let mut plan_change = |change, needs_overwrite| match needs_overwrite {
            true => self.plan.plan_overwrite(change),
            false => self.plan.changes.push(change),
        };
        let present_quotas = self.existing.map_or_default(InventoryBucket::quotas);
        if present_quotas != (max_size, max_objects) {
            let is_addition = present_quotas == (None, None) && !self.source.purpose.is_restore();
            let change = Change::Quotas { bucket: name.clone(), max_size, max_objects };
            plan_change(change, is_in_use && !is_addition);
        }
        let prefixes = self.bucket.public_prefixes.clone();
        let present = self.existing.and_then(|existing| existing.public_prefixes.clone());
        if present != prefixes {
            let needs_consent = self.source.purpose.is_restore() || self.bucket.has_client_writes;
            let needs_overwrite = if needs_consent { present.is_some() } else { is_in_use };
            plan_change(Change::Public { bucket: name, prefixes }, needs_overwrite);
        }
    }

    /// Plans the permissions that the keys have at the source, but lack in the cluster.
    fn plan_permissions(&mut self) {
        for grant in self.list_usable_grants() {
            let mut granted = self.existing.and_then(|existing| existing.find_grant(&grant.key));
            // With `--overwrite`, the plan may revoke a permission that this access key has only in
            // the cluster. Revoking a permission also revokes it for all longer prefixes, even for
            // those that the source allows. So the key is treated as having no permissions, and the
            // plan gives it all those of the source again.
            let has_excess =
                granted.is_some_and(|old| !subtract_grant(old, Some(grant)).is_empty());
            if self.plan.overwrites && has_excess && !grant.prefixes.is_empty() {
                granted = None;
            }
            for (permissions, prefix) in subtract_grant(grant, granted) {
                self.plan.changes.push(Change::Allow(KeyAccess {
                    bucket: self.bucket.name(),
                    key: grant.key.clone(),
                    permissions: permissions.into(),
                    prefix,
                }));
            }
        }
    }

    /// Notes the keys that have more access in the cluster than in the backup. A restore never
    /// revokes that access: the keys of a new cluster are in no backup, and must keep working.
    fn note_added_access(&mut self, existing: &InventoryBucket) {
        for grant in &existing.grants {
            if !subtract_grant(grant, self.bucket.find_grant(&grant.key)).is_empty() {
                let bucket = self.bucket.name();
                let key = &grant.key;
                self.plan.notes.hint(format!(
                    "bucket {bucket}: key {key} has more access than in the backup. See `mews \
                     bucket deny`"
                ));
            }
        }
    }

    /// Plans to revoke the permissions that an imported key has in the cluster, but no longer at
    /// the source. If the source does not know an access key at all, its permissions are reported,
    /// but not revoked.
    fn plan_revocations(&mut self, existing: &InventoryBucket) {
        let name = self.bucket.name();
        for grant in &existing.grants {
            let id = &grant.key;
            let in_cluster = self.target.find_key(id);
            let is_harmless = |key: &InventoryKey| {
                key.disabled_reason.is_some() || key.name == TEMPORARY_KEY_NAME
            };
            if in_cluster.is_some_and(is_harmless) {
                continue;
            }
            let secret = in_cluster.map(|key| &key.secret);
            match self.source.keys.iter().find(|key| key.id == *id && Some(&key.secret) == secret) {
                // The plan lets such a key expire, which ends its access to all buckets.
                Some(at_source) if at_source.disabled_reason.is_some() => {}
                Some(_) => {
                    for (permissions, prefix) in subtract_grant(grant, self.bucket.find_grant(id)) {
                        let permissions = permissions.into();
                        let access = KeyAccess {
                            bucket: name.clone(),
                            key: id.clone(),
                            permissions,
                            prefix,
                        };
                        self.plan.plan_overwrite(Change::Revoke(access));
                    }
                }
                None => {
                    if grant.has_permissions() && !self.bucket.unreadable_keys.contains(id) {
                        self.plan.notes.report_omission(format!(
                            "bucket {name}: key {id} has access, but is no key of the source. See \
                             `mews bucket deny`"
                        ));
                    }
                }
            }
        }
    }
}
