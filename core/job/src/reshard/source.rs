//! Reads an old shard from a fixed set of its replicas.
//!
//! Rows of one key depend on each other: a replica makes a version of an object row that another
//! one replaces, and has a manifest only with its object. Quorum reads may each ask other replicas,
//! and so miss both rows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mews_base::{
    id::{NodeId, Position, VersionId},
    time::Timestamp,
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::pager::{PAGE_ROWS, RowPage};
use mews_store::{
    Answer, Batch, Guard, Op, Outcome, Read, Rows, Snapshot, StoreError, Stored, Table,
    apply::{DeletionDelays, apply_batch},
    digest::{self, CompareQuery, CompareResult, RowKey},
    map::MapStore,
    table::{
        self, merge,
        object::{Content, ObjectRow},
    },
};

use super::{BucketMove, ShardRange, run_concurrently};
use crate::rows::malformed_key;

/// Each payload has at most 8 KiB.
const PAYLOADS_PER_READ: usize = 64;

/// Replicas of a shard, at least a read quorum, and their object rows in a range.
pub(super) struct ShardReader<'a> {
    cx: &'a Cx,
    range: ShardRange,
    /// If false, clients may change the rows between two reads.
    is_frozen: bool,
    replicas: Vec<(NodeId, Rows)>,
}

/// Version rows of each replica of a [`ShardReader`].
pub(super) struct ReplicaVersions {
    rows: Vec<Rows>,
    /// The row keys of which all replicas have reported their rows.
    pub range: ShardRange,
}

impl<'a> ShardReader<'a> {
    /// Reads the object rows from the first `need` replicas that have them undamaged.
    ///
    /// Once the keys are frozen, current versions that some of these lack are written back first.
    /// Otherwise, a run that fails could leave an unacknowledged version in the new shard, and the
    /// next one an older object row beside it.
    pub async fn open(
        mover: &BucketMove<'a>,
        position: Position,
        range: ShardRange,
        need: usize,
        is_frozen: bool,
    ) -> Result<Self, PeerError> {
        let mut written = BTreeSet::new();
        loop {
            let source =
                Self::read_replicas(mover, position, range.clone(), need, is_frozen).await?;
            let mut disputed = if is_frozen { source.list_disputed()? } else { Vec::new() };
            disputed.retain(|(_, row_key, value)| {
                written.insert((row_key.clone(), value.clone().sound()))
            });
            if disputed.is_empty() {
                return Ok(source);
            }
            for (node, row_key, _) in disputed {
                write_back(mover, position, node, row_key).await?;
            }
        }
    }

    /// The latest object rows with a version that not all replicas have, each with a replica that
    /// does.
    fn list_disputed(&self) -> Result<Vec<DisputedRow>, PeerError> {
        let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (node, rows) in &self.replicas {
            for (row_key, value) in rows {
                let row: ObjectRow = table::decode(Table::Object, value)?;
                by_key.entry(row_key).or_default().push((*node, value, row));
            }
        }
        let disputed = by_key.into_iter().filter_map(|(row_key, rows)| {
            let (node, value, latest) = rows.iter().max_by_key(|(.., row)| row.write_order())?;
            let agreeing =
                rows.iter().filter(|(.., row)| row.write_order() == latest.write_order()).count();
            (latest.slot.is_some() && agreeing < self.replicas.len())
                .then(|| (*node, row_key.clone(), (*value).clone()))
        });
        Ok(disputed.collect())
    }

    async fn read_replicas(
        mover: &BucketMove<'a>,
        position: Position,
        range: ShardRange,
        need: usize,
        is_frozen: bool,
    ) -> Result<Self, PeerError> {
        let BucketMove { cx, .. } = *mover;
        let mut source = Self { cx, range, is_frozen, replicas: Vec::new() };
        let mut nodes = cx.view().ring.replicas(position).nodes;
        let mut failure = PeerError::Unreachable;
        while source.replicas.len() < need {
            let missing = need - source.replicas.len();
            let next = nodes.split_off(..missing).ok_or_else(|| failure.clone())?;
            let reading = &source;
            let read =
                |node| async move { Ok::<_, PeerError>((node, reading.read_objects(node).await)) };
            for (node, rows) in
                run_concurrently(need, next.iter().copied().map(read).collect()).await?
            {
                match rows {
                    Ok(rows) => source.replicas.push((node, rows)),
                    Err(error) => failure = error,
                }
            }
        }
        Ok(source)
    }

    async fn read_objects(&self, node: NodeId) -> Result<Rows, PeerError> {
        let mut all = Vec::new();
        let mut from = Some(self.range.0.clone());
        while let Some(first) = from {
            let page = self.scan(node, (first, self.range.1.clone()), PAGE_ROWS).await?;
            all.extend(page.rows);
            from = page.next;
        }
        Ok(all)
    }

    async fn scan(
        &self,
        node: NodeId,
        range: ShardRange,
        limit: usize,
    ) -> Result<RowPage, PeerError> {
        let read = Read::Scan { table: Table::Object, from: range.0, until: Some(range.1), limit };
        let Answer::Rows(rows) = quorum::read_holder(self.cx, node, read).await? else {
            return Err(PeerError::Malformed);
        };
        match rows.iter().find(|(_, value)| value.is_damaged()) {
            Some((row_key, _)) => Err(malformed_key(Table::Object, row_key)),
            None => Ok(RowPage::new(rows, limit)),
        }
    }

    /// Reads a page of version rows. [`PeerError::Busy`] if the keys are frozen, and these rows may
    /// be newer than the object rows.
    pub async fn read_versions(
        &self,
        range: ShardRange,
        limit: usize,
    ) -> Result<ReplicaVersions, PeerError> {
        let asked = &range;
        let read = |at: usize| async move {
            let (node, objects) = &self.replicas[at];
            let page = self.scan(*node, asked.clone(), limit).await?;
            let is_checked = self.is_frozen && !page.rows.is_empty();
            if !is_checked || self.read_objects(*node).await? == *objects {
                Ok(page)
            } else {
                Err(PeerError::Busy)
            }
        };
        let count = self.replicas.len();
        let pages = run_concurrently(count.max(1), (0..count).map(read).collect()).await?;
        let until = pages.iter().filter_map(|page| page.next.clone()).min();
        let range = (range.0, until.unwrap_or(range.1));
        Ok(ReplicaVersions { rows: pages.into_iter().map(|page| page.rows).collect(), range })
    }

    /// The version rows and the object rows that a replica would have after merging those of all.
    pub fn merge_rows(&self, versions: &ReplicaVersions) -> Result<[Vec<KeyedRow>; 2], StoreError> {
        let mut store = MapStore::default();
        let delays = DeletionDelays { block: Default::default(), tombstone: Default::default() };
        let objects = self.replicas.iter().map(|(_, rows)| rows);
        for (key, value) in objects.chain(&versions.rows).flatten().cloned() {
            let value = value.require(Table::Object)?;
            let row: ObjectRow = table::decode(Table::Object, &value)?;
            let inline = matches!(row.content, Content::Inline(_)).then(Bytes::new);
            let op = Op::Merge { table: Table::Object, key, value, inline };
            apply_batch(&Batch::new(Timestamp(0), vec![op]), &mut store, &delays)?;
        }
        Ok([decode_range(&store, &versions.range)?, decode_range(&store, &self.range)?])
    }

    /// The payloads of these versions, as far as a replica has them. Until the keys are frozen, a
    /// version that was replaced meanwhile gets an empty one.
    pub async fn read_payloads(
        &self,
        versions: &ReplicaVersions,
        wanted: &BTreeSet<VersionId>,
    ) -> Result<BTreeMap<VersionId, Bytes>, PeerError> {
        let version = |value: &[u8]| {
            table::decode::<ObjectRow>(Table::Object, value).ok().map(|row| row.version)
        };
        let mut payloads = BTreeMap::new();
        for ((node, objects), versions) in self.replicas.iter().zip(&versions.rows) {
            let rows = objects.iter().chain(versions);
            let rows =
                rows.filter_map(|(key, value)| Some((version(value.as_slice().sound()?)?, key)));
            let rows = rows.filter(|(id, _)| wanted.contains(id) && !payloads.contains_key(id));
            let asked: Vec<_> = rows.collect::<BTreeMap<_, _>>().into_iter().collect();
            for asked in asked.chunks(PAYLOADS_PER_READ) {
                let keys = asked.iter().map(|(_, key)| RowKey::from(key.as_slice())).collect();
                let question = CompareQuery::Rows { table: Table::Object, keys, bytes: 2 << 20 };
                let answer = quorum::read_holder(self.cx, *node, Read::Compare(question)).await?;
                let Answer::Compared(CompareResult::Rows(rows)) = answer else {
                    return Err(PeerError::Malformed);
                };
                for ((id, _), row) in asked.iter().zip(rows) {
                    let Some((value, inline)) = row else { continue };
                    let payload = if version(&value) == Some(*id) {
                        digest::to_inline_bytes(inline)
                    } else if self.is_frozen {
                        return Err(PeerError::Busy);
                    } else {
                        Some(Bytes::new())
                    };
                    payloads.extend(payload.map(|payload| (*id, payload)));
                }
            }
        }
        Ok(payloads)
    }

    /// The rows at these keys, merged.
    pub async fn read_merged(
        &self,
        keys: Vec<(Table, Vec<u8>)>,
    ) -> Result<Vec<Option<Stored>>, PeerError> {
        let mut merged = Answer::Values(vec![None; keys.len()]);
        let read = Read::Get(keys);
        for (node, _) in &self.replicas {
            let answer = quorum::read_holder(self.cx, *node, read.clone()).await?;
            if !matches!(answer, Answer::Values(_)) {
                return Err(PeerError::Malformed);
            }
            merged = merge::answers(&read, merged, answer)?;
        }
        Ok(merged.into_values())
    }
}

/// A replica, and the key and value of its row.
type DisputedRow = (NodeId, Vec<u8>, Stored);

/// Brings the object row of one replica to a write quorum, with all that belongs to it.
async fn write_back(
    mover: &BucketMove<'_>,
    position: Position,
    node: NodeId,
    row_key: Vec<u8>,
) -> Result<(), PeerError> {
    let BucketMove { cx, .. } = *mover;
    let read = Read::Object { key: row_key.clone(), payload: true };
    let Answer::Object(found) = quorum::read_holder(cx, node, read).await? else {
        return Err(PeerError::Malformed);
    };
    let Some(found) = found else { return Ok(()) };
    let ops = quorum::build_object_ops(cx, position, &row_key, &found).await?;
    let batch = Batch::new(cx.now().wall, ops).with_guard(Guard::Unsealed { bucket: mover.id });
    if let Outcome::Applied(_) = quorum::write(cx, position, batch).await? {
        return Ok(());
    }
    Err(super::lift_seal(mover, position).await)
}

/// A row of an object or a version, and its key.
pub(super) type KeyedRow = (Vec<u8>, ObjectRow);

fn decode_range(store: &MapStore, (from, until): &ShardRange) -> Result<Vec<KeyedRow>, StoreError> {
    let mut rows = Vec::new();
    let mut cursor = store.cursor(Table::Object, from, Some(until))?;
    while cursor.advance()? {
        rows.push((cursor.key().to_vec(), table::decode(Table::Object, cursor.value())?));
    }
    Ok(rows)
}
