//! The usage of quotas. That of an access key is the usage of all buckets which it owns.

pub mod findings;

use mews_cluster::{
    effect::PeerError,
    quorum::{self, BucketShards, BucketUsage},
    task::Cx,
};
use mews_store::{
    Table,
    table::{
        self,
        access::{AccessKeyRow, BucketRow, Permissions},
    },
};

use crate::{bucket::find::RowSource, policy};

/// The metadata that even the smallest quota allows.
const METADATA_MIN: u64 = 1_000_000;

/// Metadata has a limit of its own, so that objects of exactly `max_size` bytes fit.
pub fn limit_metadata(max_size: u64) -> u64 {
    max_size.max(METADATA_MIN)
}

/// The usage reveals the size and the time of each upload. So it is only for a key that may read
/// every object, and for an owner, which can give itself that permission.
pub fn may_see_usage(key_id: &str, permissions: Permissions, bucket: &BucketRow) -> bool {
    let hides_nothing = bucket.policy.value.is_none()
        || policy::has_property(bucket, |policy| policy.hides_nothing_from(key_id));
    permissions.owner || (permissions.read && hides_nothing)
}

/// The buckets of an owner with their index shards, by this node's rows.
pub async fn list_owned(cx: &Cx, key: &AccessKeyRow) -> Result<Vec<BucketShards>, PeerError> {
    let owned = key.buckets.iter().filter(|(_, granted)| granted.value.owner);
    let ids = Vec::from_iter(owned.map(|(id, _)| *id));
    let mut buckets = Vec::new();
    for page in ids.chunks(quorum::FULL_COPY_PAGE) {
        let keys = page.iter().map(|id| (Table::Bucket, id.0.to_vec())).collect();
        for (id, value) in page.iter().zip(quorum::get_local(cx, keys).await?) {
            let row: Option<BucketRow> = table::decode_optional(Table::Bucket, value)?;
            buckets.extend(row.filter(|row| !row.deleted).map(|row| (*id, row.all_shards())));
        }
    }
    Ok(buckets)
}

pub async fn read_key_usage(cx: &Cx, key: &AccessKeyRow) -> Result<BucketUsage, PeerError> {
    sum_usage(cx, &list_owned(cx, key).await?, RowSource::Local).await
}

/// The usage of buckets with their index shards. With [`RowSource::Local`], it asks other nodes
/// only for shards that this node does not hold.
pub async fn sum_usage(
    cx: &Cx,
    buckets: &[BucketShards],
    source: RowSource,
) -> Result<BucketUsage, PeerError> {
    match source {
        RowSource::Local => quorum::read_usage_or_bound(cx, buckets, &|_| false).await,
        RowSource::Quorum => {
            let usages = quorum::read_usages(cx, buckets).await?;
            Ok(usages.into_iter().fold(BucketUsage::default(), quorum::add_usage))
        }
    }
}
