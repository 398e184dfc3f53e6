//! The metrics of the quotas of buckets and access keys. The usage is this node's part, so a scrape
//! waits for no other node.

use std::cmp::Reverse;

use mews_base::metrics::{BUCKETS_MAX, family, page::MetricsPage};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Table,
    table::{
        self, CounterRow,
        access::{AccessKeyRow, Quotas},
        key,
    },
};

use crate::{bucket_metrics::CountedBuckets, metric_labels::Labels};

/// One of the two limits of a quota.
struct Limit {
    /// The kind, ID and name of its holder, and its resource.
    labels: [String; 4],
    max: u64,
    used: u64,
}

fn list_limits([kind, id, name]: [&str; 3], quotas: Quotas, usage: CounterRow) -> Vec<Limit> {
    let resources = [
        ("bytes", quotas.max_size, usage.bytes.saturating_add(usage.parts)),
        ("objects", quotas.max_objects, usage.objects),
    ];
    let limits = resources.into_iter().filter_map(|(resource, max, used)| {
        Some(Limit { max: max?, used, labels: [kind, id, name, resource].map(str::to_owned) })
    });
    limits.collect()
}

/// Skips damaged rows, which the status reports by themselves.
async fn read_key_limits(
    cx: &Cx,
    buckets: &CountedBuckets,
    labels: &Labels,
) -> Result<Vec<Limit>, PeerError> {
    let mut limits = Vec::new();
    let mut pager = Pager::local(cx, Table::AccessKey, key::ALL).limit(quorum::FULL_COPY_PAGE);
    while let Some((id, value)) = pager.next_row().await? {
        if let Ok(row) = table::decode::<AccessKeyRow>(Table::AccessKey, &value)
            && !row.deleted
        {
            let owned = row.buckets.iter().filter(|(_, granted)| granted.value.owner);
            let usages = owned.filter_map(|(id, _)| Some(buckets.get(id)?.usage));
            let usage = usages.fold(CounterRow::default(), quorum::add_usage);
            let id = String::from_utf8_lossy(&id);
            let holder = ["key", &id, labels.show_name(&row.name.value)];
            limits.extend(list_limits(holder, row.quotas.value, usage));
        }
    }
    Ok(limits)
}

/// Writes the fullest limits, because tenants may have any number of buckets.
pub(super) async fn write_quotas(
    page: &mut MetricsPage,
    cx: &Cx,
    buckets: &CountedBuckets,
    labels: &Labels,
) -> Result<(), PeerError> {
    let mut limits = read_key_limits(cx, buckets, labels).await?;
    for (id, bucket) in buckets {
        let holder = ["bucket", &id.to_string(), labels.show_name(&bucket.name)];
        limits.extend(list_limits(holder, bucket.limits, bucket.usage));
    }
    limits.sort_by_key(|it| Reverse(u128::from(it.used) * 1000 / u128::from(it.max.max(1))));
    limits.truncate(BUCKETS_MAX);
    for limit in &limits {
        page.sample(&family::QUOTA_LIMIT, &limit.labels.each_ref().map(String::as_str), limit.max);
    }
    for limit in &limits {
        page.sample(&family::QUOTA_USED, &limit.labels.each_ref().map(String::as_str), limit.used);
    }
    Ok(())
}
