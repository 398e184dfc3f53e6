//! Purges blocks that are lost for good, with every object and open upload that contains them.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{Hash, NodeId, Position, VersionId};
use mews_cluster::{effect::PeerError, flow, quorum, task::Cx};
use mews_domain::{
    data::{Target, Version},
    object::{lock, lock_time::LockTime, promotion},
    pager::{Pager, page_limit},
};
use mews_store::{
    Batch, Guard, Op, Outcome, Stored, Table,
    filter::list_named_ids,
    table::{
        self,
        block::BlockRefRow,
        key,
        object::{Content, ObjectRow},
        upload::UploadRow,
    },
};

use crate::{
    facts::received::build_lost_id,
    report::note,
    rows::{malformed_key, parse_block_ref},
    version_name::{VersionName, name_version},
};

/// Live references per block and purge. More references take another purge.
pub const REFS_MAX: usize = 10_000;

/// References per read. The pages of all blocks of a purge are in memory at once.
const REFS_PER_READ: usize = 1000;

/// The least share of a request's concurrent calls that a shard takes, because its scans have large
/// pages.
const SHARD_WEIGHT_MIN: usize = flow::CONCURRENT_CALLS / 16;

/// The objects and uploads that a preview names. It counts all.
const NAMES_MAX: usize = 1000;

/// What a purge has done, or what its preview has found.
#[derive(Clone, Debug, Default)]
pub struct Purge {
    /// Deleted objects.
    pub objects: u64,
    /// Aborted uploads.
    pub uploads: u64,
    /// The references of these objects and uploads to the purged blocks.
    pub references: u64,
    /// Stored references that lack the position of their data.
    pub unknown: u64,
    /// Whether references are left for another purge.
    pub more: bool,
    /// The blocks that no object contains any more.
    pub unneeded: Vec<Hash>,
    /// The blocks that only locked versions still contain.
    pub locked: Vec<Hash>,
    /// In a preview, some of the objects and uploads.
    pub names: Vec<VersionName>,
    /// In a preview, some of the locked versions.
    pub locked_names: Vec<VersionName>,
    pub locked_versions: u64,
}

#[derive(Clone, Copy)]
enum Mode {
    /// Changes nothing, and names at most this many rows of each shard.
    Preview(usize),
    Delete,
}

/// The live references to one block.
#[derive(Default)]
struct References {
    /// The data that contains the block, with its position.
    owned: Vec<(Position, VersionId)>,
    unknown: u64,
    more: bool,
}

/// The row of an object or open upload that contains lost blocks.
struct AffectedRow {
    key: Vec<u8>,
    value: Stored,
    /// `None` for an upload.
    object: Option<ObjectRow>,
    /// Its data with these blocks.
    data: Vec<VersionId>,
}

impl AffectedRow {
    fn table(&self) -> Table {
        if self.object.is_some() { Table::Object } else { Table::Upload }
    }
}

/// The part of a purge in one shard.
#[derive(Default)]
struct ShardPurge {
    objects: u64,
    uploads: u64,
    names: Vec<VersionName>,
    locked_names: Vec<VersionName>,
    locked_versions: u64,
    /// The data of the versions that stay, because they are locked.
    locked: Vec<VersionId>,
    /// The data of the objects and uploads that stay, because they have just changed.
    changed: Vec<VersionId>,
}

/// Why a block does not count as lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Survival {
    /// This node has a sound copy.
    Sound(NodeId),
    /// This node may have one, and has answered with this error.
    Unknown(NodeId, PeerError),
}

/// Asks each node that may have the block for it. `None` if all of them say that they have no sound
/// copy.
pub async fn find_survival(cx: &Cx, block: Hash) -> Option<Survival> {
    let mut unknown = None;
    for node in cx.view().ring.sources(Position::of_block(block)) {
        match cx.load_block(node, block).await {
            Ok(_) => return Some(Survival::Sound(node)),
            Err(PeerError::Missing | PeerError::Corrupt) => {}
            // A former holder without a role may be gone for good.
            Err(error)
                if !matches!(error, PeerError::Disk(_))
                    && !cx.view().ring.members().contains(&node) => {}
            Err(error) => unknown = unknown.or(Some(Survival::Unknown(node, error))),
        }
    }
    for node in cx.view().list_unexpected_sources(Position::of_block(block)) {
        if cx.load_block(node, block).await.is_ok() {
            return Some(Survival::Sound(node));
        }
    }
    unknown
}

/// What [`purge_blocks`] would delete, with the names of some objects and uploads.
pub async fn preview_purge(cx: &Cx, blocks: &[Hash]) -> Result<Purge, PeerError> {
    run_purge(cx, blocks, Mode::Preview(NAMES_MAX)).await
}

/// Deletes every object that contains one of these blocks, and aborts every open upload that does.
/// Reads all index rows of the shards that these are in, once. After an error, what was purged
/// stays purged, and the purge may be repeated.
pub async fn purge_blocks(cx: &Cx, blocks: &[Hash]) -> Result<Purge, PeerError> {
    run_purge(cx, blocks, Mode::Delete).await
}

async fn run_purge(cx: &Cx, blocks: &[Hash], mut mode: Mode) -> Result<Purge, PeerError> {
    let cx = &cx.for_deletion();
    let reads = blocks.iter().map(|block| read_references(cx, *block)).collect();
    let references = flow::try_join_bounded(reads).await?;
    let mut by_owner: BTreeMap<Position, BTreeSet<VersionId>> = BTreeMap::new();
    for (owner, data) in references.iter().flat_map(|it| &it.owned) {
        by_owner.entry(*owner).or_default().insert(*data);
    }
    let mut shards = Vec::new();
    for (position, data) in &by_owner {
        shards.push((data.len().max(SHARD_WEIGHT_MIN), purge_shard(cx, *position, data, mode)));
        if let Mode::Preview(names_left) = &mut mode {
            *names_left = names_left.saturating_sub(data.len());
        }
    }
    let mut purge = Purge::default();
    let (mut locked, mut changed) = (BTreeSet::new(), BTreeSet::new());
    for shard in flow::try_join_weighted(shards).await? {
        purge.objects += shard.objects;
        purge.uploads += shard.uploads;
        purge.locked_versions += shard.locked_versions;
        purge.names.extend(shard.names);
        purge.locked_names.extend(shard.locked_names);
        locked.extend(shard.locked);
        changed.extend(shard.changed);
    }
    for (block, References { owned, unknown, more }) in blocks.iter().zip(references) {
        let has_any = |kept: &BTreeSet<_>| owned.iter().any(|(_, data)| kept.contains(data));
        let is_purged = |data| !locked.contains(data) && !changed.contains(data);
        purge.references += owned.iter().filter(|(_, data)| is_purged(data)).count() as u64;
        purge.unknown += unknown;
        purge.more |= more;
        if !more && unknown == 0 && !has_any(&changed) {
            let list = if has_any(&locked) { &mut purge.locked } else { &mut purge.unneeded };
            list.push(*block);
        }
    }
    Ok(purge)
}

async fn read_references(cx: &Cx, block: Hash) -> Result<References, PeerError> {
    let range = key::prefix_range(key::block_count(block));
    let pager = Pager::quorum(cx, Position::of_block(block), Table::BlockRef, range);
    let mut pager = pager.limit(REFS_PER_READ);
    let mut references = References::default();
    // Dropped references do not count. Those of an earlier purge would otherwise hide the rest.
    while references.owned.len() as u64 + references.unknown < REFS_MAX as u64 {
        let Some((row_key, value)) = pager.next_row().await? else { return Ok(references) };
        let (_, data) = parse_block_ref(&row_key)?;
        match table::decode(Table::BlockRef, &value)? {
            BlockRefRow::Live { owner: Some(owner) } => references.owned.push((owner, data)),
            BlockRefRow::Live { owner: None } => references.unknown += 1,
            BlockRefRow::Dropped => {}
        }
    }
    Ok(References { more: true, ..references })
}

async fn purge_shard(
    cx: &Cx,
    position: Position,
    data: &BTreeSet<VersionId>,
    mode: Mode,
) -> Result<ShardPurge, PeerError> {
    let mut purge = ShardPurge::default();
    let (mut rows, mut locked) = (Vec::new(), Vec::new());
    for row in find_affected_rows(cx, position, data).await? {
        match &row.object {
            // The row that keeps this version follows, and only that has the present lock. Once it
            // is deleted, an older version may become current again.
            Some(object) if !key::is_version(&row.key) && object.slot.is_some() => {}
            Some(object) if is_locked(cx, object).await? => locked.push(row),
            Some(_) | None => rows.push(row),
        }
    }
    let are_purged = match mode {
        Mode::Preview(names_max) => {
            purge.names = name_rows(cx, &rows, names_max).await?;
            let names_left = names_max.saturating_sub(rows.len());
            purge.locked_names = name_rows(cx, &locked, names_left).await?;
            vec![true; rows.len()]
        }
        Mode::Delete => {
            let deletions = rows.iter().map(|row| delete_row(cx, position, row)).collect();
            flow::try_join_bounded(deletions).await?
        }
    };
    for (row, is_purged) in rows.into_iter().zip(are_purged) {
        match row.object {
            Some(_) if is_purged => purge.objects += 1,
            None if is_purged => purge.uploads += 1,
            // The row has changed, so its blocks may still be in use, as after a completion.
            Some(_) | None => purge.changed.extend(row.data),
        }
    }
    purge.locked_versions = locked.len() as u64;
    purge.locked.extend(locked.into_iter().flat_map(|row| row.data));
    Ok(purge)
}

async fn name_rows(
    cx: &Cx,
    rows: &[AffectedRow],
    names_max: usize,
) -> Result<Vec<VersionName>, PeerError> {
    let names = rows.iter().take(names_max).map(|row| name_version(cx, row.table(), &row.key));
    let names = flow::try_join_bounded(names.collect()).await?;
    Ok(names.into_iter().flatten().collect())
}

async fn find_affected_rows(
    cx: &Cx,
    position: Position,
    data: &BTreeSet<VersionId>,
) -> Result<Vec<AffectedRow>, PeerError> {
    let scan = |table| {
        Pager::quorum(cx, position, table, key::position_range(position)).limit(page_limit(table))
    };
    let mut data_by_upload: BTreeMap<VersionId, Vec<VersionId>> = BTreeMap::new();
    for table in [Table::Manifest, Table::Part] {
        let mut pager = scan(table);
        while let Some((row_key, value)) = pager.next_row().await? {
            let named = list_named_ids(table, &row_key, &value)?;
            for id in named.iter().filter(|id| data.contains(id)) {
                let upload = key::data_of(&row_key);
                let upload = upload.ok_or_else(|| malformed_key(table, &row_key))?;
                data_by_upload.entry(upload).or_default().push(*id);
            }
        }
    }
    let mut rows = Vec::new();
    let mut pager = scan(Table::Object);
    while let Some((key, value)) = pager.next_row().await? {
        let row: ObjectRow = table::decode(Table::Object, &value)?;
        let affected = match &row.content {
            Content::Blocks(_, listed) => data.get(&listed.data).map(|id| vec![*id]),
            Content::Parts(_, parts) => data_by_upload.get(&parts.upload).cloned(),
            Content::Deleted | Content::Marker | Content::Inline(_) => None,
        };
        rows.extend(affected.map(|data| AffectedRow { key, value, object: Some(row), data }));
    }
    let mut pager = scan(Table::Upload);
    while let Some((row_key, value)) = pager.next_row().await? {
        let row: UploadRow = table::decode(Table::Upload, &value)?;
        let parts = key::parse_key_and_id(&row_key);
        let (_, upload) = parts.ok_or_else(|| malformed_key(Table::Upload, &row_key))?;
        if let Some(data) = data_by_upload.remove(&upload).filter(|_| row.is_open()) {
            rows.push(AffectedRow { key: row_key, value, object: None, data });
        }
    }
    Ok(rows)
}

/// Deletes the version or closes the upload in this row. Returns whether it did.
async fn delete_row(cx: &Cx, position: Position, row: &AffectedRow) -> Result<bool, PeerError> {
    let key = row.key.clone();
    let value = row.value.clone();
    match &row.object {
        Some(object) => delete_version(cx, position, key, value, object).await,
        None => {
            let closed = table::encode(&UploadRow::Closed { etag: None });
            replace_if_unchanged(cx, position, Table::Upload, key, value, closed).await
        }
    }
}

/// Whether object lock keeps the version in this row. If so, logs the reason.
async fn is_locked(cx: &Cx, row: &ObjectRow) -> Result<bool, PeerError> {
    let now = LockTime::read(cx, row.lock).await?;
    let is_locked_at =
        |time: LockTime| row.lock.is_some_and(|lock| time.forbids_deletion(lock, false));
    if is_locked_at(now.without_doubt()) {
        note!("a version with lost data stays, because it is protected by object lock");
    } else if is_locked_at(now) {
        note!(
            "a version with lost data stays, because its retention has ended only by a clock that \
             has jumped, or while the node was off; if the clock is right, run \
             `mews node confirm clock`"
        );
    }
    Ok(is_locked_at(now))
}

/// Deletes the version in this row, unless it was locked or has changed meanwhile. Returns whether
/// it did.
async fn delete_version(
    cx: &Cx,
    position: Position,
    row_key: Vec<u8>,
    value: Stored,
    row: &ObjectRow,
) -> Result<bool, PeerError> {
    let version_of =
        if key::is_version(&row_key) { key::current_of_version(&row_key) } else { None };
    let is_deleted = if let (Some(current), Some(_)) = (&version_of, row.lock) {
        let target = Target::from_row_key(current.clone());
        let target = target.ok_or_else(|| malformed_key(Table::Object, &row_key))?;
        lock::delete_if_unlocked(cx, &target, Version::of(row)).await?
    } else {
        let id = build_lost_id(cx.new_version_after(row.stamp()).stamp(), row.version);
        // A plain tombstone would keep the object as a version if the bucket has versioning by now.
        let tombstone = match version_of {
            None => ObjectRow::self_copy(row, id, Content::Deleted),
            Some(_) => ObjectRow::new(id, Content::Deleted),
        };
        let date = cx.view().choose_date(id.stamp(), cx.now());
        let tombstone = table::encode(&ObjectRow { date, ..tombstone });
        replace_if_unchanged(cx, position, Table::Object, row_key, value, tombstone).await?
    };
    if let Some(current) = version_of {
        promotion::promote_newest_version(cx, position, &current).await?;
    }
    Ok(is_deleted)
}

/// Replaces a row unless it has changed since it was read. A newer row has other blocks.
async fn replace_if_unchanged(
    cx: &Cx,
    position: Position,
    table: Table,
    key: Vec<u8>,
    before: Stored,
    value: Vec<u8>,
) -> Result<bool, PeerError> {
    let unchanged = Guard::Unchanged { table, key: key.clone(), value: before };
    let op = Op::Merge { table, key, value, inline: None };
    let batch = Batch::new(cx.now().wall, vec![op]).with_guard(unchanged);
    let outcome = quorum::write(cx, position, batch).await?;
    Ok(matches!(outcome, Outcome::Applied(_)))
}
