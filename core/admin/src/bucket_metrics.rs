//! The metrics of each bucket. They come from this node alone, so a scrape waits for no other.

use std::{cmp::Reverse, collections::BTreeMap};

use mews_base::{
    id::BucketId,
    metrics::{BUCKETS_MAX, BucketMetrics, family, page::MetricsPage, value::Counter},
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Read, Table,
    table::{self, CounterRow, access::BucketRow, key},
};

/// The labels of all buckets beyond the bound.
const OTHER_LABELS: [&str; 2] = ["other", ""];

/// The first global alias of each bucket that exists for this node; empty if it has none.
pub(super) async fn read_names(
    cx: &Cx,
    ids: Vec<BucketId>,
) -> Result<BTreeMap<BucketId, String>, PeerError> {
    let keys = ids.iter().map(|id| (Table::Bucket, id.0.to_vec())).collect();
    let values = quorum::read_local(cx, Read::Get(keys)).await?.into_values();
    let mut names = BTreeMap::new();
    for (id, value) in ids.into_iter().zip(values) {
        let row: Option<BucketRow> = table::decode_optional(Table::Bucket, value)?;
        if let Some(row) = row.filter(|row| !row.deleted) {
            names.insert(id, row.global_aliases().next().unwrap_or_default().to_owned());
        }
    }
    Ok(names)
}

/// The bytes and objects of each bucket, largest first.
async fn read_sizes(cx: &Cx) -> Result<Vec<(BucketId, [u64; 2])>, PeerError> {
    let mut pager = Pager::local(cx, Table::Counter, key::ALL);
    let mut sizes = Vec::new();
    while let Some((row_key, value)) = pager.next_row().await? {
        if let Some(id) = BucketId::from_slice(&row_key) {
            let row: CounterRow = table::decode(Table::Counter, &value)?;
            sizes.push((id, [row.bytes, row.objects]));
        }
    }
    sizes.sort_by_key(|(_, size)| Reverse(*size));
    Ok(sizes)
}

/// The end of the metrics page. Only readers with a token may learn the names of buckets.
pub(super) async fn format_samples(cx: &Cx, shows_names: bool) -> Result<String, PeerError> {
    let sizes = read_sizes(cx).await?;
    let (largest, others) = sizes.split_at(sizes.len().min(BUCKETS_MAX));
    let traffic: Vec<_> = cx.view().metrics.buckets.iter().collect();
    let mut ids: Vec<_> =
        largest.iter().map(|(id, _)| *id).chain(traffic.iter().filter_map(|(id, _)| *id)).collect();
    ids.sort();
    ids.dedup();
    let names = read_names(cx, ids).await?;
    let mut page = MetricsPage::default();
    let mut write_sample =
        |family, id: Option<BucketId>, value: u64| match id.map(|id| (id, names.get(&id))) {
            None => page.sample(family, &OTHER_LABELS, value),
            Some((id, Some(name))) => {
                page.sample(family, &[&id.to_string(), if shows_names { name } else { "" }], value)
            }
            Some((_, None)) => {}
        };
    for (at, family) in [&family::BUCKET_BYTES, &family::BUCKET_OBJECTS].into_iter().enumerate() {
        largest.iter().for_each(|(id, size)| write_sample(family, Some(*id), size[at]));
        if !others.is_empty() {
            write_sample(family, None, others.iter().map(|(_, size)| size[at]).sum());
        }
    }
    let mut write_counters = |family, select: fn(&BucketMetrics) -> &Counter| {
        traffic.iter().for_each(|(id, counters)| write_sample(family, *id, select(counters).get()));
    };
    write_counters(&family::BUCKET_REQUESTS, |bucket| &bucket.requests);
    write_counters(&family::BUCKET_RECEIVED, |bucket| &bucket.received);
    write_counters(&family::BUCKET_SENT, |bucket| &bucket.sent);
    Ok(page.finish())
}
