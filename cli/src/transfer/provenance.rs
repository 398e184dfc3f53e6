//! Writes the origins of an import's buckets to the cluster.

use std::collections::BTreeMap;

use mews_admin_api::{api::UpdateBucketRequest, call};

use super::{
    model::cluster::{ClusterBucket, ClusterInventory},
    plan::{cutover::records_origin, origin::build_origin},
    session::Session,
};
use crate::failure::Failure;

/// Gives each bucket its origin, with the access of the source that it has in `cluster`. `ids` are
/// the IDs of the buckets by their names in the plan; one that `cluster` lacks is new. Returns the
/// failures by the names of the buckets.
pub fn record_origins(
    session: &Session<'_>,
    cluster: &ClusterInventory,
    ids: &BTreeMap<String, String>,
) -> BTreeMap<String, Failure> {
    let mut failures = BTreeMap::new();
    if session.source.purpose.is_restore() {
        return failures;
    }
    let by_id: BTreeMap<_, _> = cluster.buckets.iter().map(|copy| (&copy.id, copy)).collect();
    let new = ClusterBucket::default();
    for (bucket, plan) in session.source.buckets.iter().zip(&session.plan.buckets) {
        let name = bucket.name();
        let Some(id) = ids.get(&name) else { continue };
        let copy = by_id.get(id).copied().unwrap_or(&new);
        let origin = Some(build_origin((&session.source, bucket), (cluster, copy)));
        if origin == copy.origin || !records_origin(&plan.placement, plan.verdicts) {
            continue;
        }
        let request = UpdateBucketRequest { import_origin: origin, ..Default::default() };
        if let Err(failure) =
            session.client.post_with_query(call::UpdateBucket, &[("id", id)], &request)
        {
            failures
                .insert(name, failure.map_reason(|it| format!("cannot record its origin: {it}")));
        }
    }
    failures
}
