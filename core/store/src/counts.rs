//! Metrics of the database.

use std::time::Duration;

use mews_base::metrics::Metrics;

use super::{Batch, Op, Read, Table};

/// Counts a read of the own database.
pub fn count_read(metrics: &Metrics, read: &Read) {
    match read {
        Read::Get(keys) => {
            keys.iter().for_each(|(table, _)| metrics.table(*table).gets.increment())
        }
        Read::Object { .. } | Read::ObjectDigest(_) => {
            metrics.table(Table::Object).gets.increment()
        }
        Read::Scan { table, .. } => metrics.table(*table).gets.increment(),
        Read::Filter(query) => metrics.table(query.table).gets.increment(),
        Read::List(list) | Read::ListDigest(list) => metrics.table(list.table).gets.increment(),
        // Reads of whole tables, by background jobs and not by requests.
        Read::Count(_) | Read::Compare(_) | Read::Recount(_) | Read::Trash(_) => {}
    }
}

/// Counts batches that were applied in one durable transaction.
pub fn count_commit(metrics: &Metrics, batches: &[Batch], took: Duration) {
    metrics.commits.duration.record_duration(took);
    metrics.commits.batches.record(batches.len() as u64);
    for op in batches.iter().flat_map(|batch| &batch.ops) {
        if let Op::Merge { table, .. } = op {
            metrics.table(*table).puts.increment();
        }
    }
}
