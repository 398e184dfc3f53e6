//! The state of one import or restore: the inventories of both sides, and the plan made from them.
//!
//! An *inventory* lists the access keys and buckets of a store. The *target* is the cluster. All
//! steps refer to a bucket by its `position` in the inventory of the source.

use std::{cell::RefCell, collections::BTreeMap};

use mews_admin_api::{api::BucketRecord, call};
use serde_json::Value;

use super::{
    copy::pair::BucketPair,
    model::{
        inventory::{Inventory, InventoryBucket},
        options::TransferOptions,
        parsed::Encryption,
        setting::{ENCRYPTION, Setting, VERSIONING},
    },
    plan::{
        TransferPlan,
        access::review_plan,
        changes::plan_changes,
        review::AccessReview,
        settings::{SettingsPlan, TargetFeatures, plan_settings},
    },
    read::{
        cluster::{fetch_bucket_records, fetch_secrets},
        settings::convert_cluster_settings,
    },
    temporary_key::TemporaryKey,
};
use crate::{
    admin::{Client, value::as_list},
    client::{S3Bucket, S3Store},
    failure::Failure,
};

pub struct Session<'a> {
    /// The Admin API of the cluster.
    pub(super) client: &'a Client,
    /// The S3 API of the cluster.
    pub(super) cluster: S3Store,
    /// The Admin API again, for the records of objects.
    admin: S3Store,
    /// The records of buckets that [`Self::read_settings`] has fetched, but not used yet.
    unused_records: RefCell<BTreeMap<String, BucketRecord>>,
    pub(super) source: Inventory,
    pub(super) target: Inventory,
    pub(super) options: TransferOptions,
    pub(super) plan: TransferPlan,
    /// How public the objects of each bucket may become. Empty until an import is revised.
    pub(super) reviews: Vec<AccessReview>,
    /// Whether the cluster has an encryption key for SSE-S3.
    can_encrypt: bool,
    /// The access key with which an import reads and writes the cluster's buckets. It is created on
    /// demand, and only once the user has agreed to changes or has asked for `--verify`.
    key: Option<TemporaryKey<'a>>,
}

impl<'a> Session<'a> {
    /// Plans the transfer of `source` into the cluster, whose inventory is `target`. Changes
    /// nothing.
    pub fn new(
        client: &'a Client,
        cluster: S3Store,
        mut source: Inventory,
        mut target: Inventory,
        options: TransferOptions,
    ) -> Result<Self, Failure> {
        select_buckets(&mut source, &target, &options);
        fetch_secrets(client, &source, &mut target)?;
        // The token may lack the scope for the status. The default is then safe: the cluster may
        // have an encryption key.
        let status = client.call(call::GetClusterStatus, &[]).map_or_default(Value::from);
        let can_encrypt = has_encryption_key(&status);
        for bucket in &mut source.buckets {
            note_obstacles(bucket, can_encrypt);
        }
        let overwrites_buckets = options.overwrite && !options.objects_only;
        let mut plan = plan_changes(&mut source, &target, overwrites_buckets);
        plan.consent = options.consent;
        let mut reviews = Vec::new();
        if source.purpose.is_restore() {
            reviews = review_plan(&mut plan, &source, &target);
        }
        Ok(Self {
            client,
            cluster,
            admin: client.open_store()?,
            unused_records: RefCell::default(),
            source,
            target,
            options,
            plan,
            reviews,
            can_encrypt,
            key: None,
        })
    }

    /// Deletes the temporary access key, if an import has created one.
    pub fn close(self) -> Result<(), Failure> {
        match self.key {
            Some(key) => key.delete(),
            None => Ok(()),
        }
    }

    /// The remarks about `--exclude`. `has_compared_all` is whether every bucket was listed.
    pub(super) fn describe_exclusions(&self, has_compared_all: bool) -> Vec<String> {
        // `--lost` looks only at the lost objects, which a correct pattern need not match.
        self.options.exclude.describe(has_compared_all && !self.source.purpose.only_heals())
    }

    pub(super) fn has_temporary_key(&self) -> bool {
        self.key.is_some()
    }

    /// The name of a bucket of the source, as messages and planned changes have it.
    pub(super) fn name_bucket(&self, position: usize) -> String {
        self.source.buckets[position].name()
    }

    /// The cluster's bucket that a bucket of the source goes into, if it existed before this
    /// command.
    pub(super) fn find_target_bucket(&self, position: usize) -> Option<&InventoryBucket> {
        self.plan.destinations[position].find_bucket(&self.target)
    }

    /// Whether an import lifts the quota of the cluster's bucket while it copies. It does so only
    /// if the bucket is to have the source's quota afterwards. After an interruption, a repeated
    /// import can set that quota again, whereas any other one would be lost.
    pub(super) fn lifts_quota(&self, position: usize) -> bool {
        let present = self.find_target_bucket(position).map_or_default(InventoryBucket::quotas);
        !self.source.purpose.is_restore()
            && self.source.is_complete
            && present != (None, None)
            && (self.plan.overwrites || present == self.source.buckets[position].quotas())
    }

    /// Gets S3 access to the cluster's bucket with the ID `id`, which receives the source's bucket
    /// at `position`. A restore uses the admin token. An import allows its temporary key to use the
    /// bucket.
    pub(super) fn open_target(&mut self, position: usize, id: &str) -> Result<S3Bucket, Failure> {
        if self.source.purpose.is_restore() {
            return Ok(self.cluster.bucket(id));
        }
        let source = &self.source.buckets[position];
        let aliases = &self.find_target_bucket(position).unwrap_or(source).aliases;
        let is_valid = |name: &&String| mews_domain::bucket::name::check(name).is_ok();
        let global_alias = aliases.iter().find(is_valid).cloned();
        // S3 requests address a bucket by a name. If the bucket has no global alias, the temporary
        // access key gets a local alias for it.
        let local_alias = if global_alias.is_none() { Some(source.name_by_id()) } else { None };
        let key = match self.key.take() {
            Some(key) => key,
            None => TemporaryKey::new(self.client)?,
        };
        let key = self.key.insert(key);
        key.grant_access(id, local_alias.as_deref())?;
        let name = global_alias.or(local_alias).unwrap_or_default();
        Ok(self.cluster.with_key(&key.id, &key.secret).bucket(&name))
    }

    /// The settings of the cluster's bucket with this ID, which may have changed since the preview.
    /// One request fetches those of all buckets. Each answer is used only once, because the
    /// transfer then changes the settings.
    pub(super) fn read_settings(&self, id: &str) -> Result<Vec<Setting>, String> {
        let mut records = self.unused_records.borrow_mut();
        if !records.contains_key(id) {
            *records = fetch_bucket_records(self.client)
                .map_err(|failure| format!("cannot read its settings in the cluster: {failure}"))?;
        }
        let record = records.remove(id).ok_or("it was deleted in the cluster meanwhile")?;
        Ok(convert_cluster_settings(&record, self.source.purpose))
    }

    /// Plans the settings of a bucket, whose counterpart in the cluster has the `existing` ones.
    pub(super) fn plan_settings(&self, position: usize, existing: &[Setting]) -> SettingsPlan {
        let target = self.find_target_bucket(position);
        plan_settings(&self.source.buckets[position], existing, target, &self.plan)
    }

    /// Describes the copy of a bucket's objects into the cluster's bucket with the ID `id`, to
    /// which `target` gives access. `None` if nobody may read those objects.
    pub(super) fn pair_buckets(
        &self,
        position: usize,
        id: Option<&str>,
        target: Option<S3Bucket>,
        target_features: TargetFeatures,
    ) -> Option<BucketPair> {
        let bucket = &self.source.buckets[position];
        let mut source_features = bucket.features;
        // At the source, a `Deny` in the policy may override the public ACLs of objects. If the
        // cluster's bucket lacks that `Deny`, the ACLs must not be copied.
        if target_features.lacks_denial {
            source_features.has_acls = false;
        }
        Some(BucketPair {
            name: bucket.name(),
            pattern_names: bucket.list_pattern_names(),
            source: bucket.object_source.clone()?,
            cluster: self.cluster.clone(),
            target,
            records: id.map(|id| self.admin.bucket(id)),
            lists_versions: bucket.find_setting(VERSIONING).is_some(),
            source_features,
            target_features,
            is_unfinished: bucket.treatment.is_unfinished(),
            can_encrypt: self.can_encrypt,
            has_client_writes: bucket.has_client_writes,
            access_review: self.reviews.get(position).cloned().unwrap_or_default(),
        })
    }
}

/// Removes the buckets from `source` that the options do not select. With `--bucket`, it also
/// removes the access keys that have no access to a selected bucket, neither at the source nor in
/// the cluster.
fn select_buckets(source: &mut Inventory, target: &Inventory, options: &TransferOptions) {
    source.buckets.retain(|bucket| options.selects_bucket(bucket));
    if !options.bucket.is_empty() {
        let is_selected = |bucket: &&InventoryBucket| options.selects_bucket(bucket);
        let buckets: Vec<_> =
            source.buckets.iter().chain(&target.buckets).filter(is_selected).collect();
        source.keys.retain(|key| buckets.iter().any(|bucket| bucket.mentions_key(&key.id)));
    }
}

/// Whether the cluster may have an encryption key for SSE-S3. The answer is no only if the status
/// shows that all nodes lack one. A wrong yes is safe, because the cluster then refuses each
/// encrypted copy.
fn has_encryption_key(status: &Value) -> bool {
    let nodes = as_list(&status["nodes"]);
    let lacks_key =
        |node: &Value| node["encryptionKeys"]["configured"].as_array().is_some_and(Vec::is_empty);
    nodes.is_empty() || !nodes.iter().all(lacks_key)
}

/// Notes that a bucket's objects cannot be read, and drops a default encryption that the cluster
/// cannot do.
fn note_obstacles(bucket: &mut InventoryBucket, can_encrypt: bool) {
    if bucket.object_source.is_none() && bucket.may_have_objects() {
        bucket.notes.report_omission(
            "no key may read its objects. Allow it to one, and repeat the command",
        );
    }
    let encrypts = bucket.parse_setting::<Encryption>().is_some_and(|it| it.encrypts_uploads);
    if encrypts && !can_encrypt {
        let note = "default encryption: not imported, because the cluster has no encryption_key";
        bucket.notes.report_omission(note);
        bucket.replace_setting(ENCRYPTION, None);
        bucket.default_settings.retain(|(kind, _)| *kind != ENCRYPTION);
    }
}
