//! Compares the access keys and buckets of the source with those of the cluster, and plans the
//! changes.
//!
//! An *inventory* lists the access keys and buckets of a store, and a *grant* is what one access
//! key may do in one bucket. Whatever the cluster lacks is added: buckets, names and permissions.
//! Taking something away, or changing the limits of a bucket that is in use, needs `--overwrite`.
//! The module `access` reviews this plan afterwards, and takes out the access that lacks consent.

use super::{
    cutover::Placements,
    decision::{Reason, Step, Verdict, Verdicts},
    keys::{list_usable_keys, plan_key},
    origin::GivenAccess,
    transfer_plan::{BucketPlan, TransferPlan},
};
use crate::{
    admin::change::{Change, KeyAccess},
    transfer::model::{
        cluster::{ClusterBucket, ClusterInventory},
        grant::{Grant, subtract_grant},
        inventory::{Inventory, InventoryKey, SourceBucket, TEMPORARY_KEY_NAME},
        options::Flags,
        placement::{Destination, Treatment},
        setting::VERSIONING,
    },
};

/// Plans the transfer of `source` into the cluster, whose inventory is `target`.
pub fn plan_changes(
    source: &Inventory,
    target: &ClusterInventory,
    placements: Placements,
    flags: Flags,
) -> TransferPlan {
    let verdicts = Verdicts::new(placements.stance, flags);
    let mut plan = TransferPlan { notes: source.notes.clone(), verdicts, ..Default::default() };
    plan.notes.extend(&placements.notes);
    for key in &source.keys {
        plan_key(&mut plan, key, target.find_key(&key.id), source.is_complete);
    }
    let usable_keys = list_usable_keys(&source.keys, target);
    for (bucket, mut placement) in source.buckets.iter().zip(placements.buckets) {
        let name = bucket.name();
        plan.notes.append(format_args!("bucket {name}"), &bucket.notes);
        let mut verdicts = Verdicts::new(placement.stance, flags);
        if bucket.unknown_settings.contains(&VERSIONING) {
            verdicts = verdicts.forbid_deletions(Reason::UnknownVersioning);
        }
        let mut planner = BucketPlanner {
            plan: &mut plan,
            source,
            target,
            usable_keys: &usable_keys,
            bucket,
            existing: placement.destination.find_bucket(target),
            treatment: placement.treatment,
            verdicts,
        };
        let mut is_withheld = false;
        let is_transferred = match (placement.destination, verdicts.decide(Step::CreateBucket)) {
            (Destination::Nowhere, _) => false,
            (Destination::New, Verdict::Needs(..) | Verdict::Never(_)) => {
                is_withheld = true;
                let note = format!("bucket {name}: missing; created only with --after-cutover");
                plan.notes.report_omission(note);
                false
            }
            (Destination::Existing(_), _) if placement.treatment == Treatment::ObjectsOnly => true,
            (Destination::New | Destination::Existing(_), _) => planner.plan_bucket(),
        };
        if !is_transferred {
            placement.destination = Destination::Nowhere;
        }
        plan.buckets.push(BucketPlan { placement, verdicts, is_withheld, ..BucketPlan::default() });
    }
    plan
}

/// Plans the changes for one bucket of the source.
struct BucketPlanner<'a> {
    plan: &'a mut TransferPlan,
    source: &'a Inventory,
    /// The inventory of the cluster.
    target: &'a ClusterInventory,
    /// The IDs of the source's keys that the cluster gets or has. Only these get permissions.
    usable_keys: &'a [&'a str],
    bucket: &'a SourceBucket,
    /// The cluster's bucket that `bucket` goes into, unless it is new.
    existing: Option<&'a ClusterBucket>,
    treatment: Treatment,
    verdicts: Verdicts,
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
        if self.existing.is_some_and(|existing| existing.has_alias(alias, key)) {
            return;
        }
        if self.target.buckets.iter().any(|other| other.has_alias(alias, key)) {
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
    /// * Before the cutover, an import adds a missing quota, which an interrupted import may have
    ///   lifted.
    /// * A prefix that needs consent, or is for an empty bucket, needs `--overwrite` only to
    ///   replace another one.
    fn plan_limits(&mut self) {
        let SourceBucket { max_size, max_objects, .. } = *self.bucket;
        let name = self.bucket.name();
        let is_in_use = self.existing.is_some() && !self.treatment.is_unfinished();
        let mut plan_change = |change, needs_overwrite| match needs_overwrite {
            true => self.plan.plan_overwrite(change),
            false => self.plan.changes.push(change),
        };
        let present_quotas = self.existing.map_or_default(|existing| existing.quotas);
        if present_quotas != (max_size, max_objects) {
            let is_addition = present_quotas == (None, None)
                && !self.source.purpose.is_restore()
                && !self.verdicts.is_after_cutover();
            let change = Change::Quotas { bucket: name.clone(), max_size, max_objects };
            plan_change(change, is_in_use && !is_addition);
        }
        let prefixes = self.bucket.public_prefixes.clone();
        let present = self.existing.and_then(|existing| existing.public_prefixes.clone());
        if present != prefixes {
            let change = Change::Public { bucket: name, prefixes };
            let needs_consent = self.verdicts.guards(Step::GiveAccess)
                || GivenAccess::collect(self.existing).includes(&change);
            let has_objects = self.existing.is_some_and(ClusterBucket::may_have_objects);
            plan_change(change, present.is_some() || (!needs_consent && has_objects));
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
            if self.verdicts.allows(Step::ReplaceSetting)
                && has_excess
                && !grant.prefixes.is_empty()
            {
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
    fn note_added_access(&mut self, existing: &ClusterBucket) {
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
    fn plan_revocations(&mut self, existing: &ClusterBucket) {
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
