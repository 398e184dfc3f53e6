//! Gives the source of an import the form in which it can arrive in this cluster: without the keys
//! and the names that it cannot have, and with policies for the remaining ones.

use mews_domain::bucket::name;

use super::{
    cutover::Placements,
    decision::{Step, Verdicts},
    keys::list_usable_keys,
    pairing::Candidate,
    policy,
};
use crate::transfer::model::{
    cluster::{ClusterBucket, ClusterInventory},
    inventory::{Inventory, SourceBucket},
    options::Flags,
    setting::POLICY,
};

/// The name by which an import's requests and a bucket's policy address a bucket of the cluster.
pub enum BucketAddress {
    Global(String),
    /// The bucket has no global alias, so the import's temporary key needs this local one.
    Local(String),
}

/// `copy` is the cluster's bucket for `bucket`, unless the import creates it.
pub fn find_address(bucket: &SourceBucket, copy: Option<&ClusterBucket>) -> BucketAddress {
    let aliases = copy.map_or(&bucket.aliases, |copy| &copy.aliases);
    match (aliases.iter().find(|alias| name::check(alias).is_ok()), copy) {
        (Some(alias), _) => BucketAddress::Global(alias.clone()),
        (None, Some(copy)) if bucket.id.is_empty() => {
            BucketAddress::Local(SourceBucket::name_by_id(&copy.id))
        }
        (None, _) => BucketAddress::Local(SourceBucket::name_by_id(&bucket.id)),
    }
}

pub fn translate_source(
    mut source: Inventory,
    cluster: &ClusterInventory,
    (candidates, placements): (&[Candidate], &Placements),
    flags: Flags,
) -> Inventory {
    let may_add_keys = Verdicts::new(placements.stance, flags).allows(Step::GiveAccess);
    for key in source.keys.iter_mut().filter(|key| cluster.find_key(&key.id).is_none()) {
        if cluster.deleted_keys.contains(&key.id) {
            key.disabled_reason = Some("it was deleted in the cluster".to_owned());
        }
        key.is_withheld = !may_add_keys;
    }
    let usable_keys = list_usable_keys(&source.keys, cluster);
    for (bucket, candidate) in source.buckets.iter_mut().zip(candidates) {
        policy::finish_policy(bucket, &usable_keys);
        policy::remove_revealing_website(bucket);
        let former_names = bucket.list_policy_names();
        // A request for a taken name would reach another bucket.
        if let Candidate::New { taken_names } = candidate
            && taken_names.len() < bucket.aliases.len()
        {
            // The patterns of `--exclude` must go on matching all names of the source.
            bucket.former_names = bucket.list_pattern_names();
            for alias in bucket.aliases.extract_if(.., |alias| taken_names.contains(alias)) {
                bucket
                    .notes
                    .report_omission(format!("the alias {alias} belongs to another bucket"));
            }
        }
        let copy = candidate.position().map(|position| &cluster.buckets[position]);
        rename_policy(bucket, former_names, copy);
    }
    source
}

/// Lets the policy use only names that the bucket has in the cluster, which refuses any other.
fn rename_policy(bucket: &mut SourceBucket, mut lost: Vec<String>, copy: Option<&ClusterBucket>) {
    let (BucketAddress::Global(name) | BucketAddress::Local(name)) = find_address(bucket, copy);
    let aliases = copy.map_or(&bucket.aliases, |copy| &copy.aliases);
    lost.retain(|former| *former != name && !aliases.contains(former));
    let is_lost = |former: &str| lost.iter().any(|it| it == former);
    let renamed =
        bucket.find_setting(POLICY).and_then(|it| policy::rename_bucket(it, is_lost, &name));
    if renamed.is_some() {
        bucket.replace_setting(POLICY, renamed);
    }
}
