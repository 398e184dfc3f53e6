//! Proves that no row refers to a piece of data. Every holder is asked, and every holder has to answer.
//!
//! Data is deleted on proof that nothing refers to it, not because no reference is known. An intent records for one day
//! only that rows referred to its data (*done*). An old intent may come back after that: with a replaced node that is
//! switched on again, or with a snapshot. The rows that refer to data live as long as the data, so this module reads
//! them. A holder that is away, or that is recovering lost rows, may be the only one that has such a row.

use std::collections::BTreeSet;

use mews_base::id::{NodeId, VersionId};
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Read, Stored, Table,
    claim::ClaimRow,
    find_kept_version,
    table::{
        self,
        access::BucketRow,
        key::{self, RowRange},
        object::{Content, ObjectRow},
        upload::{IntentRow, ManifestRow, PartRow, RowRef, UploadRow},
    },
};

use crate::{gc::drop_replicated::DataRef, malformed_key, page_limit, rest_after_page};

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

    /// Whether a row on this holder refers to the data. With `referrer`, the row that was to refer to it, this takes one or
    /// two lookups. Without, as in intents of earlier releases, it reads all rows of the position.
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
                    for id in list_referenced_ids(*table, row_key, &value, IdKind::Data)? {
                        unreferenced.remove(&id);
                    }
                }
                // In a bucket with versioning, another version may have replaced the object that refers to it.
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
            remove_referenced(cx, holder, rows, IdKind::Data, &mut unreferenced).await?;
        }
        Ok(unreferenced.is_empty())
    }

    /// The object rows of a holder in this range that name the data or upload, with their keys. Each completion leaves at most two.
    pub(crate) async fn list_naming_rows(
        self,
        holder: NodeId,
        range: RowRange,
    ) -> Result<Vec<(Vec<u8>, ObjectRow)>, PeerError> {
        let mut rows = Vec::new();
        let mut pager = Pager::holder(self.cx, holder, Table::Object, range);
        while let Some((row_key, value)) = pager.next_row().await? {
            let row: ObjectRow = table::decode(Table::Object, &value)?;
            if row.content.data_id() == Some(self.id) {
                rows.push((row_key, row));
            }
        }
        Ok(rows)
    }

    /// Whether one of these rows of a single holder can still spread, and become a version of its object.
    pub(crate) async fn may_become_version(
        self,
        holder: NodeId,
        rows: Vec<(Vec<u8>, ObjectRow)>,
    ) -> Result<bool, PeerError> {
        for (row_key, row) in rows {
            let id =
                key::bucket_of(&row_key).ok_or_else(|| malformed_key(Table::Object, &row_key))?;
            let keys = vec![(Table::Bucket, id.0.to_vec())];
            // The holder may merge the later rows before it learns of a change of the bucket's versioning, or after.
            let mut buckets = self.cx.read(holder, Read::Get(keys.clone())).await?.into_values();
            buckets.extend(quorum::get_confirmed(self.cx, keys).await?);
            buckets.dedup();
            for value in buckets {
                let bucket = table::decode_optional(Table::Bucket, value)?;
                if !self.is_superseded(bucket, row_key.clone(), row.clone()).await? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether a write quorum has later rows that leave nothing of this row, wherever the rows meet. A holder that cannot
    /// write keeps such a row for as long as its fault lasts.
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

/// The kind of ids to look for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdKind {
    Data,
    Uploads,
}

/// Removes from `ids` those that rows in this range refer to on this holder.
pub(crate) async fn remove_referenced(
    cx: &Cx,
    holder: NodeId,
    (table, range): (Table, RowRange),
    kind: IdKind,
    ids: &mut BTreeSet<VersionId>,
) -> Result<(), PeerError> {
    let mut pager = Pager::holder(cx, holder, table, range).limit(page_limit(table));
    while !ids.is_empty()
        && let Some(rows) = pager.next_page().await?
    {
        for (row_key, value) in &rows {
            for id in list_referenced_ids(table, row_key, value, kind)? {
                ids.remove(&id);
            }
        }
        rest_after_page(&pager, WorkKind::Maintenance).await;
    }
    Ok(())
}

/// The ids of the data, or of the uploads, that a row refers to.
pub(crate) fn list_referenced_ids(
    table: Table,
    row_key: &[u8],
    value: &Stored,
    kind: IdKind,
) -> Result<Vec<VersionId>, PeerError> {
    let uploads = kind == IdKind::Uploads;
    #[allow(clippy::wildcard_enum_match_arm, reason = "callers name the table")]
    let named = match table {
        Table::Object => match table::decode::<ObjectRow>(table, value)?.content {
            Content::Parts(_, parts) => Vec::from_iter(uploads.then_some(parts.upload)),
            Content::Blocks(_, data) => Vec::from_iter((!uploads).then_some(data.data)),
            Content::Deleted | Content::Marker | Content::Inline(_) => Vec::new(),
        },
        Table::Claim => match table::decode::<ClaimRow>(table, value)?.accepted {
            Some((_, found)) => {
                list_referenced_ids(Table::Object, row_key, &Stored::Sound(found.row), kind)?
            }
            None => Vec::new(),
        },
        Table::Part => vec![table::decode::<PartRow>(table, value)?.data],
        Table::Manifest => {
            let parts = table::decode::<ManifestRow>(table, value)?.parts;
            parts.iter().map(|part| part.part.data).collect()
        }
        // A closed upload refers to nothing: the object of a completed one does.
        Table::Upload => {
            let (_, id) =
                key::parse_key_and_id(row_key).ok_or_else(|| malformed_key(table, row_key))?;
            Vec::from_iter(table::decode::<UploadRow>(table, value)?.is_open().then_some(id))
        }
        _ => panic!("rows of {table:?} name no data"),
    };
    Ok(named)
}
