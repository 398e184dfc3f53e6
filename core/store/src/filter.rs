//! Scans that the answering node filters, so that only the findings cross the network.

use std::collections::BTreeSet;

use mews_base::id::VersionId;
use serde::{Deserialize, Serialize};

use crate::{
    Encoded, Rows, Snapshot, StoreError, Table,
    claim::ClaimRow,
    hook::short_key_error,
    serial,
    table::{
        self,
        key::{self, RowRange},
        object::{Content, ObjectRow},
        upload::{ManifestRow, PartRow, UploadRow},
    },
};

/// A page ends after this many bytes of rows: some 8,000 versions. That bounds the duration of a
/// read, and its answer.
const PAGE_BYTES: usize = 2 << 20;

/// The tables whose rows name data or uploads.
const NAMING_TABLES: [Table; 5] =
    [Table::Object, Table::Claim, Table::Part, Table::Manifest, Table::Upload];

/// One page of a filtered scan. A damaged row fails it, because that row may be a match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterQuery {
    pub table: Table,
    #[serde(with = "serde_bytes")]
    pub from: Vec<u8>,
    /// The first key after the range.
    #[serde(with = "serde_bytes")]
    pub until: Option<Vec<u8>>,
    pub filter: RowFilter,
}

impl FilterQuery {
    pub fn new(table: Table, (from, until): RowRange, filter: RowFilter) -> Self {
        Self { table, from, until, filter }
    }

    /// Whether the filter fits the table.
    pub(crate) fn is_valid(&self) -> bool {
        match self.filter {
            RowFilter::Ids(_) | RowFilter::AllIds => NAMING_TABLES.contains(&self.table),
            RowFilter::Naming(_) | RowFilter::UntilLive => self.table == Table::Object,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowFilter {
    /// Those of these IDs that a row names. The scan ends once it has found them all.
    Ids(BTreeSet<VersionId>),
    /// Each ID that a row names.
    AllIds,
    /// The object rows that name one of these IDs.
    Naming(BTreeSet<VersionId>),
    /// The page ends before the first object row that is no tombstone.
    UntilLive,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilteredPage {
    pub ids: BTreeSet<VersionId>,
    #[serde(with = "serial::rows")]
    pub rows: Rows,
    /// Whether the scan has met any row, matching or not.
    pub has_rows: bool,
    /// The first key of the next page; `None` after the last page.
    #[serde(with = "serde_bytes")]
    pub next: Option<Vec<u8>>,
}

impl FilteredPage {
    /// Examines the next row. Returns false if the page ends, and has set [`Self::next`] then.
    pub fn add_row(
        &mut self,
        query: &FilterQuery,
        row_key: &[u8],
        value: impl Encoded,
    ) -> Result<bool, StoreError> {
        let list_ids = || list_named_ids(query.table, row_key, value.as_stored());
        self.has_rows = true;
        match &query.filter {
            RowFilter::Ids(wanted) => {
                self.ids.extend(list_ids()?.into_iter().filter(|id| wanted.contains(id)));
                if self.ids.len() == wanted.len() {
                    self.next = None;
                    return Ok(false);
                }
            }
            RowFilter::AllIds => self.ids.extend(list_ids()?),
            RowFilter::Naming(wanted) => {
                if list_ids()?.iter().any(|id| wanted.contains(id)) {
                    self.rows.push((row_key.to_vec(), value.as_stored().cloned()));
                }
            }
            RowFilter::UntilLive => {
                let row: ObjectRow = table::decode(Table::Object, value.as_stored())?;
                if row.content != Content::Deleted {
                    self.next = Some(row_key.to_vec());
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

pub(crate) fn filter_page(
    query: &FilterQuery,
    snapshot: &dyn Snapshot,
) -> Result<FilteredPage, StoreError> {
    let mut page = FilteredPage::default();
    let mut bytes = 0;
    let mut cursor = snapshot.cursor(query.table, &query.from, query.until.as_deref())?;
    while cursor.advance()? {
        let value = cursor.value().require(query.table)?;
        if !page.add_row(query, cursor.key(), value)? {
            break;
        }
        bytes += cursor.key().len() + value.len();
        if bytes >= PAGE_BYTES {
            page.next = Some(key::successor(cursor.key()));
            break;
        }
    }
    Ok(page)
}

/// The IDs of the data and the uploads that a row refers to.
pub fn list_named_ids(
    table: Table,
    row_key: &[u8],
    value: impl Encoded,
) -> Result<Vec<VersionId>, StoreError> {
    let list_of_object = |row: ObjectRow| Vec::from_iter(row.content.data_id());
    #[allow(clippy::wildcard_enum_match_arm, reason = "callers name the table")]
    let named = match table {
        Table::Object => list_of_object(table::decode(table, value)?),
        Table::Claim => match table::decode::<ClaimRow>(table, value)?.accepted {
            Some((_, found)) => list_of_object(table::decode(Table::Object, &found.row)?),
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
                key::parse_key_and_id(row_key).ok_or_else(|| short_key_error(table, row_key))?;
            Vec::from_iter(table::decode::<UploadRow>(table, value)?.is_open().then_some(id))
        }
        _ => panic!("rows of {table:?} name no data"),
    };
    Ok(named)
}
