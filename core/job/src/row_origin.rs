//! Reads from a row of any replicated table when it was written, and which data it names.

use mews_base::{id::VersionId, time::Timestamp};
use mews_cluster::effect::PeerError;
use mews_store::{
    Table,
    digest::FULL_COPY_TABLES,
    table::{
        self, key, merge,
        object::{Content, ObjectRow},
        upload::{ManifestRow, PartRow},
    },
};

use crate::rows::malformed_key;

/// When a row was written, and the data that it names.
pub(crate) struct RowOrigin {
    /// `None` for rows whose tombstones are never collected.
    pub written: Option<Timestamp>,
    /// The data of an object or a part, or the upload with its parts.
    pub data: Option<VersionId>,
    /// The completion that has selected the upload's parts.
    pub completion: Option<VersionId>,
}

/// When a row was written. `None` for rows that do not decode.
pub(crate) fn find_write_time(table: Table, row_key: &[u8], value: &[u8]) -> Option<Timestamp> {
    parse_origin(table, row_key, value).ok()?.written
}

#[allow(clippy::wildcard_enum_match_arm)]
pub(crate) fn parse_origin(
    table: Table,
    row_key: &[u8],
    value: &[u8],
) -> Result<RowOrigin, PeerError> {
    // Fail for a row that the holders could not merge, so that it counts as damaged and is not
    // sent.
    merge::merge_encoded(table, value.to_vec(), value.to_vec())?;
    let made = |row, data| RowOrigin { written: row, data, completion: None };
    if FULL_COPY_TABLES.contains(&table) {
        return Ok(made(None, None));
    }
    if table == Table::Object {
        let row: ObjectRow = table::decode(table, value)?;
        let written = Some(row.stamped_at());
        return Ok(match row.content {
            Content::Blocks(_, data) => made(written, Some(data.data)),
            Content::Parts(_, parts) => {
                RowOrigin { completion: parts.completion, ..made(written, Some(parts.upload)) }
            }
            Content::Inline(_) | Content::Deleted | Content::Marker => made(written, None),
        });
    }
    if table == Table::Part {
        let data = table::decode::<PartRow>(table, value)?.data;
        return Ok(made(Some(data.stamp().wall()), Some(data)));
    }
    let id = match table {
        Table::Upload => key::parse_key_and_id(row_key).map(|parts| parts.1),
        Table::BlockRef => key::parse_block_ref(row_key).map(|parts| parts.1),
        _ => key::data_of(row_key),
    };
    let id = id.ok_or_else(|| malformed_key(table, row_key))?;
    if table == Table::Manifest {
        let completion = table::decode::<ManifestRow>(table, value)?.completion;
        let written = completion.unwrap_or(id).stamp().wall();
        return Ok(RowOrigin { completion, ..made(Some(written), Some(id)) });
    }
    Ok(made(Some(id.stamp().wall()), None))
}
