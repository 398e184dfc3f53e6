//! Proves that no row refers to a piece of data. Every holder is asked, and every holder has to
//! answer.
//!
//! Data is deleted on proof that nothing refers to it, not because no reference is known. An intent
//! records for one day only that rows referred to its data (*done*). An old intent may come back
//! after that: with a replaced node that is switched on again, or with a snapshot. The rows that
//! refer to data live as long as the data, so this module reads them. A holder that is away, or
//! that is recovering lost rows, may be the only one that has such a row.

use std::collections::BTreeSet;

use mews_base::id::{NodeId, VersionId};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::Cx};
use mews_domain::pager::read_filtered;
use mews_store::{
    Read, Table,
    filter::{FilterQuery, RowFilter, list_named_ids},
    find_kept_version,
    table::{
        self,
        access::BucketRow,
        key::{self, RowRange},
        object::ObjectRow,
        upload::{IntentRow, RowRef},
    },
};

use super::drop_replicated::DataRef;
use crate::{pacing::yield_to_requests, rows::malformed_key};

/// A longer list of IDs would be larger than the list of all IDs that a filtered page names.
const ASKED_IDS_MAX: usize = 8192;

impl DataRef<'_> {
    /// The intent of the data on this holder.
    pub(crate) async fn read_intent_at(
        self,
        holder: NodeId,
    ) -> Result<Option<IntentRow>, PeerError> {
        let Self { cx, position, id } = self;
        let read = Read::Get(vec![(Table::Intent, key::intent(position, id))]);
        let values = quorum::read_holder(cx, holder, read).await?.into_values();
        Ok(table::decode_optional(Table::Intent, values.into_iter().flatten().next())?)
    }

    /// Whether a row on this holder refers to the data. With `referrer`, the row that was to refer
    /// to it, this takes one or two lookups. A stored intent may name no such row; then it reads
    /// all rows of the position.
    pub(crate) async fn is_referenced_at(
        self,
        holder: NodeId,
        referrer: Option<&RowRef>,
    ) -> Result<bool, PeerError> {
        let Self { cx, position, .. } = self;
        let mut unreferenced = BTreeSet::from([self.id]);
        let mut ranges = Vec::new();
        match referrer {
            Some(RowRef { table: table @ (Table::Object | Table::Part), key: row_key }) => {
                let read = Read::Get(vec![(*table, row_key.clone())]);
                let values = quorum::read_holder(cx, holder, read).await?.into_values();
                for value in values.into_iter().flatten() {
                    for id in list_named_ids(*table, row_key, &value)? {
                        unreferenced.remove(&id);
                    }
                }
                // In a bucket with versioning, another version may have replaced the object that
                // refers to it.
                if *table == Table::Object && !key::is_version(row_key) {
                    ranges.push((Table::Object, key::prefix_range(key::versions_prefix(row_key))));
                }
                // The completion of its upload moves a part into the manifest.
                if let (Table::Part, Some(upload)) = (table, key::intent_of(row_key)) {
                    ranges.push((Table::Manifest, key::prefix_range(upload)));
                }
            }
            Some(_) | None => {
                let tables = [Table::Object, Table::Part, Table::Manifest];
                ranges.extend(tables.map(|table| (table, key::position_range(position))));
            }
        }
        for rows in ranges {
            remove_referenced(cx, holder, rows, &mut unreferenced).await?;
        }
        Ok(unreferenced.is_empty())
    }

    /// Whether this row of a single holder is a version of its object, or can still spread and
    /// become one.
    pub(crate) async fn may_become_version(
        self,
        holder: NodeId,
        row_key: &[u8],
        row: &ObjectRow,
    ) -> Result<bool, PeerError> {
        let id = key::bucket_of(row_key).ok_or_else(|| malformed_key(Table::Object, row_key))?;
        let keys = vec![(Table::Bucket, id.0.to_vec())];
        // The holder may merge the later rows before it learns of a change of the bucket's
        // versioning, or after.
        let mut buckets = self.cx.read(holder, Read::Get(keys.clone())).await?.into_values();
        buckets.extend(quorum::get_confirmed(self.cx, keys).await?);
        buckets.dedup();
        for value in buckets {
            let bucket = table::decode_optional(Table::Bucket, value)?;
            if !self.is_superseded(bucket, row_key.to_vec(), row.clone()).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a write quorum has later rows that leave nothing of this row, wherever the rows
    /// meet. A holder that cannot write keeps such a row for as long as its fault lasts.
    async fn is_superseded(
        self,
        bucket: Option<BucketRow>,
        row_key: Vec<u8>,
        row: ObjectRow,
    ) -> Result<bool, PeerError> {
        let Self { cx, position, .. } = self;
        // A replaced row may live on as the null version, and a replaced null version under its ID.
        let mut remainder = Some((row_key, row));
        while let Some((row_key, row)) = remainder {
            let read = Read::Object { key: row_key.clone(), payload: false };
            let answer = quorum::read_from_write_quorum(cx, position, read).await?;
            let Some(found) = answer.into_object() else { return Ok(false) };
            let winner: ObjectRow = table::decode(Table::Object, &found.row)?;
            if winner.write_order() <= row.write_order()
                || winner.content.data_id() == Some(self.id)
            {
                return Ok(false);
            }
            remainder = find_kept_version(|_| Ok(bucket.clone()), &row_key, &row, &winner)?;
        }
        Ok(true)
    }
}

/// Removes from `ids` those that rows in this range refer to on this holder. Reads each row once,
/// however many IDs there are.
pub(crate) async fn remove_referenced(
    cx: &Cx,
    holder: NodeId,
    (table, range): (Table, RowRange),
    ids: &mut BTreeSet<VersionId>,
) -> Result<(), PeerError> {
    let mut query = FilterQuery::new(table, range, RowFilter::AllIds);
    while !ids.is_empty() {
        let began = cx.now().mono;
        if ids.len() <= ASKED_IDS_MAX {
            query.filter = RowFilter::Ids(ids.clone());
        }
        let page = read_filtered(cx, holder, &query).await?;
        for id in &page.ids {
            ids.remove(id);
        }
        let Some(next) = page.next else { break };
        query.from = next;
        yield_to_requests(cx, WorkKind::Maintenance, began, 1).await;
    }
    Ok(())
}
