//! Versions of an object, in buckets with versioning.
//!
//! The object row has the current version. Each version with an id, and the null version once
//! another one has replaced it, also has a row of its own ([`key::version`]). To delete a version
//! is to write a tombstone there. If the object row has that version, the newest one that is left
//! replaces it.

use bytes::Bytes;
use mews_base::{
    id::{Position, VersionId},
    time::Timestamp,
};
use mews_cluster::{effect::PeerError, quorum, task::Cx, view::View};
use mews_store::{
    ObjectReply, Op, Read, Table,
    filter::{FilterQuery, RowFilter},
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
};

use crate::{
    data::{Target, Version},
    pager::read_filtered,
};

/// Version rows in each read of a search. A row has about 300 bytes.
const PAGE_ROWS: usize = 100;

/// The change that deletes a version for good, given its row. A
/// [promotion](crate::object::promotion) must follow.
///
/// The place of the tombstone is directly after the version. So it never deletes a later null
/// version, whatever the clocks of their writers.
pub fn deletion_op(cx: &Cx, target: &Target, version: Version, row: &ObjectRow) -> Op {
    let id = cx.new_version_after(row.stamp());
    let tombstone = ObjectRow::conditional(
        id,
        Content::Deleted,
        Some(row),
        id,
        oldest_place_time(cx.view(), id),
    );
    let date = cx.view().choose_date(id.stamp(), cx.now());
    Op::merge(target.version_key(version), &ObjectRow { date, ..tombstone })
}

/// See [`ObjectRow::conditional`].
pub(super) fn oldest_place_time(view: &View, ballot: VersionId) -> Timestamp {
    ballot.stamp().wall().before(view.config.tombstone_delay / 2)
}

/// The changes that write an object row, and in a bucket with versioning also the row that keeps
/// this version.
pub fn object_row_ops(
    row_key: &[u8],
    row: &ObjectRow,
    inline: Option<Bytes>,
) -> impl Iterator<Item = Op> + use<> {
    let version_row = row.to_version_row(row_key, false).map(|(key, row)| Op::merge(key, &row));
    let table = Table::Object;
    let key = row_key.to_vec();
    let current = Op::Merge { table, key, value: table::encode(row), inline };
    [current].into_iter().chain(version_row)
}

pub(crate) type RowWithPayload = (ObjectRow, Option<Bytes>);

/// Reads a row of objects or versions, and its inline payload if requested.
pub async fn read_row(
    cx: &Cx,
    position: Position,
    key: Vec<u8>,
    payload: bool,
) -> Result<Option<RowWithPayload>, PeerError> {
    let read = Read::Object { key, payload };
    let found = quorum::read(cx, position, read).await?.into_object();
    let Some(ObjectReply { row, inline, .. }) = found else { return Ok(None) };
    let row = table::decode(Table::Object, &row).map_err(PeerError::Store)?;
    Ok(Some((row, inline)))
}

/// The newest version with a row of its own, delete markers included.
///
/// # Errors
/// [`PeerError`] if too few replicas answer.
pub async fn newest_version(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
) -> Result<Option<ObjectRow>, PeerError> {
    find_newest(cx, position, row_key, None).await
}

/// See [`read_versions`] for `resume`.
pub(crate) async fn find_newest(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    resume: Option<VersionId>,
) -> Result<Option<ObjectRow>, PeerError> {
    let has_id = |rows: &[ObjectRow]| rows.iter().any(|row| Version::of(row) != Version::Null);
    let rows = read_versions(cx, position, row_key, resume, has_id).await?;
    Ok(rows.into_iter().max_by_key(ObjectRow::version_rank))
}

/// Whether the object has exactly one version with a row of its own, delete markers included.
///
/// # Errors
/// [`PeerError`] if too few replicas answer.
pub async fn has_single_version(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
) -> Result<bool, PeerError> {
    Ok(read_versions(cx, position, row_key, None, |rows| rows.len() > 1).await?.len() == 1)
}

/// Versions in the order of their rows, until they are enough. The null version comes first,
/// whatever its age, and then the newest one. After the first page, skips the versions that are
/// newer than `resume`.
async fn read_versions(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    resume: Option<VersionId>,
    are_enough: impl Fn(&[ObjectRow]) -> bool,
) -> Result<Vec<ObjectRow>, PeerError> {
    let (mut from, until) = key::prefix_range(key::versions_prefix(row_key));
    let resume = resume.map_or_default(|id| key::version(row_key, Some(id)));
    let mut versions = Vec::new();
    loop {
        let read =
            Read::Scan { table: Table::Object, from, until: until.clone(), limit: PAGE_ROWS };
        let rows = quorum::read(cx, position, read).await?.into_rows();
        for (_, value) in &rows {
            let row: ObjectRow = table::decode(Table::Object, value).map_err(PeerError::Store)?;
            versions.extend(Some(row).filter(|row| row.content != Content::Deleted));
            if are_enough(&versions) {
                return Ok(versions);
            }
        }
        let Some((last, _)) = rows.last().filter(|_| rows.len() == PAGE_ROWS) else { break };
        from = key::successor(last).max(resume.clone());
        if from != resume {
            let live = Box::pin(skip_tombstones(cx, position, (from, until.clone()))).await?;
            let Some(live) = live else { break };
            from = live;
        }
    }
    Ok(versions)
}

/// A key before which a read quorum has only tombstones in this range. `None` if it has only
/// tombstones up to the end.
async fn skip_tombstones(
    cx: &Cx,
    position: Position,
    range: key::RowRange,
) -> Result<Option<Vec<u8>>, PeerError> {
    let query = FilterQuery::new(Table::Object, range, RowFilter::UntilLive);
    let pages =
        quorum::ask_read_quorum(cx, position, |node| read_filtered(cx, node, &query)).await?;
    Ok(pages.into_iter().filter_map(|(_, page)| page.next).min())
}
