//! The metrics of each bucket. They come from this node alone, so a scrape waits for no other.

use std::{cmp::Reverse, collections::BTreeMap};

use mews_base::{
    id::BucketId,
    metrics::{BUCKETS_MAX, BucketMetrics, family, page::MetricsPage, value::Counter},
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Table,
    table::{
        self, CounterRow,
        access::{BucketRow, Quotas},
        key,
    },
};

use crate::{metric_labels::Labels, quota_metrics};

/// The labels of all buckets beyond the bound.
const OTHER_LABELS: [&str; 2] = ["other", ""];

pub(super) struct CountedBucket {
    /// The first global alias; empty if it has none.
    pub name: String,
    pub limits: Quotas,
    /// The part of the bucket whose metadata this node has.
    pub usage: CounterRow,
}

pub(super) type CountedBuckets = BTreeMap<BucketId, CountedBucket>;

/// Skips damaged bucket rows, which the status reports by themselves.
async fn read_buckets(cx: &Cx) -> Result<CountedBuckets, PeerError> {
    let mut buckets = CountedBuckets::new();
    let mut pager = Pager::local(cx, Table::Bucket, key::ALL).limit(quorum::FULL_COPY_PAGE);
    while let Some((id, value)) = pager.next_row().await? {
        if let Some(id) = BucketId::from_slice(&id)
            && let Ok(row) = table::decode::<BucketRow>(Table::Bucket, &value)
            && !row.deleted
        {
            let name = row.global_aliases().next().unwrap_or_default().to_owned();
            let usage = CounterRow::default();
            buckets.insert(id, CountedBucket { name, limits: row.quotas.value, usage });
        }
    }
    let mut pager = Pager::local(cx, Table::Counter, key::ALL);
    while let Some((id, value)) = pager.next_row().await? {
        if let Some(bucket) = BucketId::from_slice(&id).and_then(|id| buckets.get_mut(&id)) {
            bucket.usage = table::decode(Table::Counter, &value)?;
        }
    }
    Ok(buckets)
}

/// Formats the metrics of buckets and quotas, which end the metrics page.
pub(super) async fn format_samples(cx: &Cx, labels: &Labels) -> Result<String, PeerError> {
    let buckets = read_buckets(cx).await?;
    let mut page = MetricsPage::default();
    write_buckets(&mut page, cx, &buckets, labels);
    quota_metrics::write_quotas(&mut page, cx, &buckets, labels).await?;
    Ok(page.finish())
}

fn write_buckets(page: &mut MetricsPage, cx: &Cx, buckets: &CountedBuckets, labels: &Labels) {
    let sizes = buckets.iter().map(|(id, it)| (*id, [it.usage.bytes, it.usage.objects]));
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by_key(|(_, size)| Reverse(*size));
    let (largest, others) = sizes.split_at(sizes.len().min(BUCKETS_MAX));
    let mut write_sample =
        |family, id: Option<BucketId>, value: u64| match id.map(|id| (id, buckets.get(&id))) {
            None => page.sample(family, &OTHER_LABELS, value),
            Some((id, Some(bucket))) => {
                page.sample(family, &[&id.to_string(), labels.show_name(&bucket.name)], value);
            }
            Some((_, None)) => {}
        };
    for (at, family) in [&family::BUCKET_BYTES, &family::BUCKET_OBJECTS].into_iter().enumerate() {
        largest.iter().for_each(|(id, size)| write_sample(family, Some(*id), size[at]));
        if !others.is_empty() {
            write_sample(family, None, others.iter().map(|(_, size)| size[at]).sum());
        }
    }
    let idle = BucketMetrics::default();
    let mut traffic = BTreeMap::from_iter(cx.view().metrics.buckets.iter());
    // Idle buckets get counters of 0, because Prometheus misses the first increase of a series that
    // does not begin at 0. That stops once a series sums up the other buckets: a bucket without
    // counters of its own may be counted there, so 0 would be wrong.
    if !traffic.contains_key(&None) {
        for (id, _) in largest {
            if traffic.len() < BUCKETS_MAX {
                traffic.entry(Some(*id)).or_insert(&idle);
            }
        }
    }
    let mut write_counters = |family, select: fn(&BucketMetrics) -> &Counter| {
        traffic.iter().for_each(|(id, counters)| write_sample(family, *id, select(counters).get()));
    };
    write_counters(&family::BUCKET_REQUESTS, |bucket| &bucket.requests);
    write_counters(&family::BUCKET_RECEIVED, |bucket| &bucket.received);
    write_counters(&family::BUCKET_SENT, |bucket| &bucket.sent);
}
