//! `mews import`: moves keys, buckets and objects from another store into the cluster.

mod apply;
mod args;
mod copy;
mod garage;
mod inventory;
mod listing;
mod minio;
mod object;
mod parts;
mod plan;
mod policy;
mod progress;
mod report;
mod s3;
mod settings;
mod zip;

use std::collections::BTreeMap;

pub use args::ImportArgs;
use args::{CommonArgs, Source};

use crate::{
    admin::{Client, Output, confirm::require_confirmation},
    client::{DEFAULT_REGION, S3Store},
    failure::Failure,
};
use apply::TemporaryKey;
use copy::BucketDiff;
use inventory::{Inventory, InventoryBucket};
use listing::BucketPair;
use plan::ImportPlan;
use report::Preview;
use settings::TargetState;

/// `mews import`.
pub fn run_import(client: Client, args: ImportArgs) -> Result<Output, Failure> {
    let common = args.source.common();
    if !(1..=1024).contains(&common.connections) {
        return Err(Failure::Usage("--connections must be from 1 to 1024".to_owned()));
    }
    let endpoint = common.endpoint.clone().unwrap_or_else(|| client.default_s3_endpoint());
    // Each bucket gets its own key.
    let cluster = S3Store::resolve(&endpoint, DEFAULT_REGION)?;
    let mut source = match args.source {
        Source::Garage(args) => garage::read_source(args)?,
        Source::Minio(args) => minio::read_source(args)?,
        Source::S3(args) => s3::read_source(args)?,
    };
    select_buckets(&mut source, &common.bucket)?;
    let target = garage::read_inventory(&client, &cluster)?;
    let plan = plan::plan_import(&source, &target);
    let import = ImportRun { client, cluster, source, target, plan, common };
    import.run()
}

/// Removes everything that does not belong to the selected buckets.
fn select_buckets(source: &mut Inventory, names: &[String]) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    for name in names {
        if !source.buckets.iter().any(|bucket| bucket.has_name(name)) {
            return Err(Failure::Failed(format!("the source has no bucket {name}")));
        }
    }
    source.buckets.retain(|bucket| names.iter().any(|name| bucket.has_name(name)));
    let buckets = &source.buckets;
    source.keys.retain(|key| buckets.iter().any(|bucket| bucket.mentions_key(&key.id)));
    Ok(())
}

struct ImportRun {
    client: Client,
    cluster: S3Store,
    source: Inventory,
    target: Inventory,
    plan: ImportPlan,
    common: CommonArgs,
}

impl ImportRun {
    /// The bucket of the cluster that a bucket of the source becomes, if it exists.
    fn find_target_bucket(&self, at: usize) -> Option<&InventoryBucket> {
        self.target.buckets.get((*self.plan.target_buckets.get(at)?)?)
    }

    fn run(self) -> Result<Output, Failure> {
        let diffs = self.diff_buckets()?;
        let preview = Preview::new(&self.source, &self.plan, &diffs);
        if self.common.diff {
            return Ok(preview.into_output());
        }
        preview.show();
        if preview.has_work() {
            require_confirmation(self.common.yes, &preview.question(&self.cluster.url))?;
        }
        let name = |(at, bucket): (usize, &InventoryBucket)| {
            self.find_target_bucket(at).map(|existing| (bucket.name(), existing.id.clone()))
        };
        let ids = self.source.buckets.iter().enumerate().filter_map(name).collect();
        let ids = apply::apply_changes(&self.client, &self.plan.changes, ids)?;
        let mut notes = Vec::new();
        let key = TemporaryKey::new(&self.client)?;
        let copied = self.copy_buckets(&key, &ids, diffs, &mut notes);
        let deleted = key.delete();
        let summary = copied?;
        deleted?;
        Ok(report::summary_output(&summary, notes))
    }

    /// Compares the objects, as far as they can be read. This changes nothing.
    fn diff_buckets(&self) -> Result<Vec<Option<BucketDiff>>, Failure> {
        let buckets = self.source.buckets.iter().enumerate().map(|(at, bucket)| {
            let existing = self.find_target_bucket(at);
            let target = existing.and_then(|existing| existing.access.as_ref());
            // A bucket without objects needs no key.
            let is_known =
                target.is_some() || existing.is_none_or(|existing| existing.objects == Some(0));
            bucket.access.as_ref().map(|source| (source, target)).filter(|_| is_known)
        });
        let buckets: Vec<_> = buckets.collect();
        copy::diff_buckets(&buckets, &self.common).map_err(Failure::Failed)
    }

    /// Copies the settings, then the objects.
    fn copy_buckets(
        &self,
        key: &TemporaryKey<'_>,
        ids: &BTreeMap<String, String>,
        diffs: Vec<Option<BucketDiff>>,
        notes: &mut Vec<String>,
    ) -> Result<copy::CopySummary, Failure> {
        let store = self.cluster.with_key(&key.id, &key.secret);
        let (mut pairs, mut refused) = (Vec::new(), Vec::new());
        for ((at, bucket), diff) in self.source.buckets.iter().enumerate().zip(diffs) {
            let Some(id) = ids.get(&bucket.name()) else { continue };
            let existing = self.find_target_bucket(at);
            let alias = existing.unwrap_or(bucket).aliases.first();
            let target = store.bucket(&key.grant_access(id, alias)?);
            let state = match existing.map(|existing| existing.objects) {
                None => TargetState::New,
                Some(Some(0)) => TargetState::Empty,
                Some(_) => TargetState::Used,
            };
            let written = settings::write_all(&target, state, &bucket.settings);
            let written = smol::block_on(written).map_err(Failure::Failed)?;
            notes.extend(written.kept);
            refused.extend(written.refused);
            let Some(source) = bucket.access.clone() else { continue };
            let has_object_lock = settings::has_object_lock(&target);
            pairs.push((BucketPair { name: bucket.name(), source, target, has_object_lock }, diff));
        }
        let mut summary = copy::copy_buckets(pairs, &self.common);
        refused.into_iter().for_each(|reason| summary.record_failure(reason));
        Ok(summary)
    }
}
