//! The state of one import or restore: the inventories of both sides, and the plan made from them.
//!
//! An *inventory* lists the access keys and buckets of a store. The *target* is the cluster. All
//! steps refer to a bucket by its `position` in the inventory of the source.

use std::cell::RefCell;

use mews_admin_api::call;
use serde_json::Value;

use super::{
    census::take_censuses,
    copy::pair::BucketPair,
    model::{
        cluster::{ClusterBucket, ClusterInventory},
        inventory::{Inventory, SourceBucket},
        options::TransferOptions,
        parsed::Encryption,
        placement::Treatment,
        setting::{ENCRYPTION, Setting, VERSIONING},
    },
    plan::{
        TransferPlan,
        cutover::{Placements, place_buckets},
        decision::Step,
        pairing::find_candidates,
        plan_transfer,
        settings::{SettingsPlan, TargetFeatures, plan_settings},
        translation::{BucketAddress, find_address, translate_source},
    },
    read::{
        cluster::{BucketRecords, fetch_bucket_records, fetch_deleted_keys, fetch_secrets},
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
    pub(super) admin: S3Store,
    /// The records of buckets that [`Self::read_settings`] has fetched, but not used yet.
    unused_records: RefCell<BucketRecords>,
    pub(super) source: Inventory,
    pub(super) target: ClusterInventory,
    pub(super) options: TransferOptions,
    pub(super) plan: TransferPlan,
    /// Whether the cluster has an encryption key for SSE-S3.
    can_encrypt: bool,
    /// The access key with which an import reads and writes the cluster's buckets. It is created on
    /// demand, and only once the user has agreed to changes or has asked for `--verify`.
    key: Option<TemporaryKey<'a>>,
}

impl<'a> Session<'a> {
    /// Reads the remaining facts about an import of `source` into the cluster, whose inventory is
    /// `target`, and plans it. Changes nothing.
    pub fn for_import(
        client: &'a Client,
        cluster: S3Store,
        mut source: Inventory,
        mut target: ClusterInventory,
        options: TransferOptions,
    ) -> Result<Self, Failure> {
        let unselected = source.buckets.extract_if(.., |bucket| !options.selects_bucket(bucket));
        source.other_buckets.extend(unselected);
        let candidates = find_candidates(&source, &target);
        if !options.bucket.is_empty() {
            // A key counts if it has access to a selected bucket, at the source or in the cluster.
            let copies = candidates.iter().filter_map(|it| Some(&target.buckets[it.position()?]));
            let copies: Vec<_> = copies.collect();
            source.keys.retain(|key| {
                source.buckets.iter().any(|bucket| bucket.mentions_key(&key.id))
                    || copies.iter().any(|copy| copy.mentions_key(&key.id))
            });
        }
        fetch_secrets(client, &source, &mut target)?;
        target.deleted_keys = fetch_deleted_keys(client, &source, &target)?;
        let admin = client.open_store()?;
        let censuses = take_censuses(&admin, (&source, &target), &candidates, &options);
        let placements = place_buckets(&source, &target, (&candidates, &censuses), options.flags);
        let source = translate_source(source, &target, (&candidates, &placements), options.flags);
        Self::new(client, cluster, (source, target), placements, options)
    }

    /// Plans a restore whose buckets are placed already. Changes nothing.
    pub fn for_restore(
        client: &'a Client,
        cluster: S3Store,
        (source, mut target): (Inventory, ClusterInventory),
        placements: Placements,
        options: TransferOptions,
    ) -> Result<Self, Failure> {
        fetch_secrets(client, &source, &mut target)?;
        Self::new(client, cluster, (source, target), placements, options)
    }

    fn new(
        client: &'a Client,
        cluster: S3Store,
        (mut source, target): (Inventory, ClusterInventory),
        placements: Placements,
        options: TransferOptions,
    ) -> Result<Self, Failure> {
        // The token may lack the scope for the status. The default is then safe: the cluster may
        // have an encryption key.
        let status = client.call(call::GetClusterStatus, &[]).map_or_default(Value::from);
        let can_encrypt = has_encryption_key(&status);
        for bucket in &mut source.buckets {
            note_obstacles(bucket, can_encrypt);
        }
        let plan = plan_transfer(&source, &target, placements, options.flags);
        Ok(Self {
            client,
            cluster,
            admin: client.open_store()?,
            unused_records: RefCell::default(),
            source,
            target,
            options,
            plan,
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

    /// Refuses to replace or delete objects that `--exclude` was meant to spare.
    pub(super) fn check_exclusions(&self, has_compared_all: bool) -> Result<(), Failure> {
        let TransferOptions { flags, exclude, .. } = &self.options;
        match exclude.find_mistake(has_compared_all) {
            Some(mistake) if flags.overwrite || flags.delete => Err(Failure::Usage(mistake)),
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn has_temporary_key(&self) -> bool {
        self.key.is_some()
    }

    /// The name of a bucket of the source, as messages and planned changes have it.
    pub(super) fn name_bucket(&self, position: usize) -> String {
        self.source.buckets[position].name()
    }

    pub(super) fn find_treatment(&self, position: usize) -> Treatment {
        self.plan.buckets[position].placement.treatment
    }

    /// The cluster's bucket that a bucket of the source goes into, if it existed before this
    /// command.
    pub(super) fn find_target_bucket(&self, position: usize) -> Option<&ClusterBucket> {
        self.plan.buckets[position].placement.destination.find_bucket(&self.target)
    }

    /// Whether an import lifts the quota of the cluster's bucket while it copies. It does so only
    /// if the bucket is to have the source's quota afterwards. After an interruption, a repeated
    /// import can set that quota again, whereas any other one would be lost.
    pub(super) fn lifts_quota(&self, position: usize) -> bool {
        let present = self.find_target_bucket(position).map_or_default(|bucket| bucket.quotas);
        let verdicts = self.plan.buckets[position].verdicts;
        let is_equal = present == self.source.buckets[position].quotas();
        !self.source.purpose.is_restore()
            && self.source.is_complete
            && present != (None, None)
            && (verdicts.allows(Step::ReplaceSetting) || (is_equal && !verdicts.is_after_cutover()))
    }

    /// Gets S3 access to the cluster's bucket with the ID `id`, which receives the source's bucket
    /// at `position`. A restore uses the admin token. An import allows its temporary key to use the
    /// bucket.
    pub(super) fn open_target(&mut self, position: usize, id: &str) -> Result<S3Bucket, Failure> {
        if self.source.purpose.is_restore() {
            return Ok(self.cluster.bucket(id));
        }
        let address =
            find_address(&self.source.buckets[position], self.find_target_bucket(position));
        let key = match self.key.take() {
            Some(key) => key,
            None => TemporaryKey::new(self.client)?,
        };
        let key = self.key.insert(key);
        let (name, local_alias) = match &address {
            BucketAddress::Global(name) => (name, None),
            BucketAddress::Local(name) => (name, Some(name.as_str())),
        };
        key.grant_access(id, local_alias)?;
        Ok(self.cluster.with_key(&key.id, &key.secret).bucket(name))
    }

    /// The settings of the cluster's bucket with this ID, which may have changed since the preview.
    /// One request fetches those of all buckets. Each answer is used only once, because the
    /// transfer then changes the settings.
    pub(super) fn read_settings(&self, id: &str) -> Result<Vec<Setting>, String> {
        let mut records = self.unused_records.borrow_mut();
        if !records.contains_key(id) {
            *records = fetch_bucket_records(self.client, self.source.purpose)
                .map_err(|failure| format!("cannot read its settings in the cluster: {failure}"))?;
        }
        let (record, _) = records.remove(id).ok_or("it was deleted in the cluster meanwhile")?;
        Ok(convert_cluster_settings(&record, self.source.purpose))
    }

    /// Plans the settings of a bucket, whose counterpart in the cluster has the `existing` ones.
    pub(super) fn plan_settings(&self, position: usize, existing: &[Setting]) -> SettingsPlan {
        let target = self.find_target_bucket(position);
        plan_settings(
            &self.source.buckets[position],
            existing,
            target,
            &self.plan.buckets[position],
        )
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
        let plan = &self.plan.buckets[position];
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
            is_unfinished: plan.placement.treatment.is_unfinished(),
            can_encrypt: self.can_encrypt,
            verdicts: plan.verdicts,
            access_review: plan.review.clone(),
        })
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
fn note_obstacles(bucket: &mut SourceBucket, can_encrypt: bool) {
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
