//! Versions of an object, in buckets with versioning.
//!
//! The object row has the current version. Each version with an id, and the null version once another one has replaced
//! it, also has a row of its own ([`key::version`]). To delete a version is to write a tombstone there. If the object
//! row has that version, the newest one that is left replaces it.

use bytes::Bytes;
use mews_base::{
    id::{Position, VersionId},
    level::Feature,
    time::{Stamp, Timestamp},
};
use mews_cluster::{effect::PeerError, quorum, task::Cx, view::View};
use mews_store::{
    Batch, ObjectReply, Op, Outcome, Read, Table,
    filter::{FilterQuery, RowFilter},
    table::{
        self, key,
        lock::Lock,
        object::{Content, ObjectRow, VersionSlot},
    },
};

use crate::{
    data::{Target, Version},
    pager::read_filtered,
};

/// Version rows in each read of a search. A row has about 300 bytes.
const PAGE_ROWS: usize = 100;

/// Version rows in each read after the second, unless the replicas skip their tombstones.
const LATER_PAGE_ROWS: usize = 1000;

/// Limits the retries of [`promote_newest_version`]. Each means that another version was deleted or written at the same time.
const RETRIES_MAX: usize = 64;

/// The change that deletes a version for good, given its row. [`promote_newest_version`] must follow.
///
/// The place of the tombstone is directly after the version. So it never deletes a later null version, whatever the
/// clocks of their writers.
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

/// Makes the newest version current if the object row has a deleted one, or an older one that a concurrent call has put
/// there.
///
/// Of two concurrent deletions, at least one finds what the other has written, because each writes its tombstone before
/// it reads. If the node fails in between, a queued job does the same: see [`promote_with_full_scan`].
///
/// Tombstones of versions stay for a day. The search reads the newest rows and then skips to the current version.
/// Otherwise, deleting all versions newest first would take quadratic time.
///
/// # Errors
/// [`PeerError`] if too few replicas answer; [`PeerError::Busy`] if others write too fast.
pub async fn promote_newest_version(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
) -> Result<(), PeerError> {
    promote_newest(cx, position, row_key, SearchScope::FromCurrent).await
}

/// Like [`promote_newest_version`], but also finds a version among many deleted ones that are newer than the current one. Only a write
/// that has failed or lost a race leaves it there.
///
/// # Errors
/// As [`promote_newest_version`]'s.
pub async fn promote_with_full_scan(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
) -> Result<(), PeerError> {
    promote_newest(cx, position, row_key, SearchScope::AllRows).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SearchScope {
    FromCurrent,
    AllRows,
}

async fn promote_newest(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    search: SearchScope,
) -> Result<(), PeerError> {
    for _ in 0..RETRIES_MAX {
        let current = read_row(cx, position, row_key.to_vec(), false).await?.map(|(row, _)| row);
        let is_gone = match &current {
            Some(row) => is_deleted(cx, position, row_key, row).await?,
            None => false,
        };
        let is_plain = |row: &ObjectRow| row.content == Content::Deleted && row.slot.is_none();
        let is_absent = current.as_ref().is_none_or(is_plain);
        if !is_gone && !is_absent && !current.as_ref().is_some_and(ObjectRow::is_restored) {
            // An ordinary write is newer than all versions. Skip the search, which is slow if many were deleted.
            return Ok(());
        }
        let resume = current.as_ref().filter(|_| search == SearchScope::FromCurrent && !is_absent);
        let newest = find_newest(cx, position, row_key, resume.map(|row| row.version)).await?;
        let is_live = newest.as_ref().is_some_and(|row| row.content.meta().is_some());
        // A conditional write has followed the deleted version, too, and lost to an earlier round of this loop.
        let later = |row: &ObjectRow| {
            newest.as_ref().is_some_and(|newest| newest.version_rank() > row.version_rank())
        };
        let is_older = !is_absent && current.as_ref().is_some_and(later);
        let is_wrong = is_gone || is_older || (is_absent && is_live);
        if !is_wrong {
            return Ok(());
        }
        let seen = current.as_ref().map_or(Stamp(0), ObjectRow::stamp);
        let ballot = cx.new_version_after(seen);
        let current = current.as_ref();
        let oldest = oldest_place_time(cx.view(), ballot);
        let (row, inline) = match newest {
            None => (ObjectRow::final_tombstone(current, ballot, oldest), None),
            Some(newest) => {
                let found = read_successor(cx, position, row_key, newest).await?;
                let Some((
                    ObjectRow { version, content, attrs, slot, lock, written_at, date, .. },
                    inline,
                )) = found
                else {
                    continue;
                };
                let row = ObjectRow::conditional(version, content, current, ballot, oldest);
                // The null version has another place than its own row, and must not replace that one.
                let lock = lock.filter(|_| slot == Some(VersionSlot::Id));
                let lock = lock.map(|lock| Lock { ballot: None, ..lock });
                (ObjectRow { attrs, slot, lock, written_at, date, ..row }, inline)
            }
        };
        let found = ObjectReply { row: table::encode(&row), inline, blocks: Vec::new() };
        let ops = quorum::build_object_ops(cx, position, row_key, &found).await?;
        let batch = Batch::new(cx.now().wall, ops);
        if let Outcome::Refused { .. } = quorum::write(cx, position, batch).await? {
            panic!("a batch without guards was refused");
        }
    }
    Err(PeerError::Busy)
}

/// The changes that write an object row, and in a bucket with versioning also the row that keeps this version.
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

type RowWithPayload = (ObjectRow, Option<Bytes>);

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

/// The row for an object whose newest version is `newest`, with its payload. `None` if that has been deleted meanwhile.
async fn read_successor(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    newest: ObjectRow,
) -> Result<Option<RowWithPayload>, PeerError> {
    if newest.content == Content::Marker {
        return Ok(Some((ObjectRow { content: Content::Deleted, ..newest }, None)));
    }
    let id = Version::of(&newest).id();
    // Its writer may have reached too few replicas. This read repairs the row and its dependent rows on the others.
    let found = read_row(cx, position, key::version(row_key, id), true).await?;
    Ok(found.filter(|(row, _)| row.version == newest.version))
}

/// Whether the version of an object row was deleted by its id.
async fn is_deleted(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    row: &ObjectRow,
) -> Result<bool, PeerError> {
    let Some((key, row)) = row.to_version_row(row_key, true) else { return Ok(false) };
    let version_row = read_row(cx, position, key, false).await?;
    Ok(version_row.is_some_and(|(version_row, _)| {
        version_row.content == Content::Deleted && version_row.write_order() > row.write_order()
    }))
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

async fn find_newest(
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

/// Versions in the order of their rows, until they are enough. The null version comes first, whatever its age, and then
/// the newest one. After the first page, skips the versions that are newer than `resume`.
async fn read_versions(
    cx: &Cx,
    position: Position,
    row_key: &[u8],
    resume: Option<VersionId>,
    are_enough: impl Fn(&[ObjectRow]) -> bool,
) -> Result<Vec<ObjectRow>, PeerError> {
    let (mut from, until) = key::prefix_range(key::versions_prefix(row_key));
    let resume = resume.map(|id| key::version(row_key, Some(id))).unwrap_or_default();
    let mut versions = Vec::new();
    let skips_tombstones = cx.view().supports(Feature::FilteredScans);
    for page in 0.. {
        let limit = if page < 2 || skips_tombstones { PAGE_ROWS } else { LATER_PAGE_ROWS };
        let read = Read::Scan { table: Table::Object, from, until: until.clone(), limit };
        let rows = quorum::read(cx, position, read).await?.into_rows();
        for (_, value) in &rows {
            let row: ObjectRow = table::decode(Table::Object, value).map_err(PeerError::Store)?;
            versions.extend(Some(row).filter(|row| row.content != Content::Deleted));
            if are_enough(&versions) {
                return Ok(versions);
            }
        }
        let Some((last, _)) = rows.last().filter(|_| rows.len() == limit) else { break };
        from = key::successor(last).max(resume.clone());
        if skips_tombstones && from != resume {
            let live = Box::pin(skip_tombstones(cx, position, (from, until.clone()))).await?;
            let Some(live) = live else { break };
            from = live;
        }
    }
    Ok(versions)
}

/// A key before which a read quorum has only tombstones in this range. `None` if it has only tombstones up to the end.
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
