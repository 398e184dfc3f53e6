//! Reads an old shard from a fixed set of its replicas.
//!
//! Rows of one key depend on each other: a replica makes a version of an object row that another one replaces, and has a
//! manifest only with its object. Quorum reads may each ask other replicas, and so miss both rows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Move, RowRange, each};
use crate::{
    effect::PeerError,
    id::{NodeId, Position, VersionId},
    job::{PAGE, Page, proof::ask},
    store::{
        Answer, Batch, Op, Read, Rows, Snapshot, StoreError, Table,
        apply::{Delays, apply},
        digest::{self, Findings, Question, RowKey},
        is_damaged,
        map::MapStore,
    },
    table::{
        self, merge,
        object::{Content, ObjectRow},
    },
    task::Cx,
    time::Timestamp,
    view::View,
};

/// Payloads per read, of 8 KiB at most.
const PAYLOADS: usize = 64;

/// Replicas of a shard, at least a read quorum, and their object rows in a range.
pub(super) struct Source<'a> {
    cx: Cx,
    view: &'a View,
    range: RowRange,
    /// Otherwise, clients may change the rows between two reads.
    is_frozen: bool,
    replicas: Vec<(NodeId, Rows)>,
}

/// Version rows of each replica of a [`Source`].
pub(super) struct Versions {
    rows: Vec<Rows>,
    /// The row keys of which all replicas have reported their rows.
    pub range: RowRange,
}

impl<'a> Source<'a> {
    /// Reads the object rows from the first `need` replicas that have them undamaged.
    pub async fn open(
        mover: &Move<'a>,
        position: Position,
        range: RowRange,
        need: usize,
        is_frozen: bool,
    ) -> Result<Self, PeerError> {
        let Move { cx, view, .. } = *mover;
        let mut source = Self { cx, view, range, is_frozen, replicas: Vec::new() };
        let (mut nodes, mut failure) = (view.ring.replicas(position).nodes, PeerError::Unreachable);
        while source.replicas.len() < need {
            let missing = need - source.replicas.len();
            let next = nodes.split_off(..missing).ok_or_else(|| failure.clone())?;
            let reading = &source;
            let read = |node| async move { Ok((node, reading.objects(node).await)) };
            for (node, rows) in each(need, next.iter().copied().map(read).collect()).await? {
                match rows {
                    Ok(rows) => source.replicas.push((node, rows)),
                    Err(error) => failure = error,
                }
            }
        }
        Ok(source)
    }

    async fn objects(&self, node: NodeId) -> Result<Rows, PeerError> {
        let (mut all, mut from) = (Vec::new(), Some(self.range.0.clone()));
        while let Some(first) = from {
            let page = self.scan(node, (first, self.range.1.clone()), PAGE).await?;
            all.extend(page.rows);
            from = page.next;
        }
        Ok(all)
    }

    async fn scan(&self, node: NodeId, range: RowRange, limit: usize) -> Result<Page, PeerError> {
        let read = Read::Scan { table: Table::Object, from: range.0, until: Some(range.1), limit };
        let Answer::Rows(rows) = ask(self.cx, self.view, node, read).await? else {
            return Err(PeerError::Malformed);
        };
        match rows.iter().find(|(_, value)| is_damaged(Table::Object, value)) {
            Some((row_key, _)) => Err(super::super::damaged(Table::Object, row_key)),
            None => Ok(Page::new(rows, limit)),
        }
    }

    /// Reads a page of version rows. [`PeerError::Busy`] if the keys are frozen, and these rows may be newer than the object
    /// rows.
    pub async fn versions(&self, range: RowRange, limit: usize) -> Result<Versions, PeerError> {
        let asked = &range;
        let read = |at: usize| async move {
            let (node, objects) = &self.replicas[at];
            let page = self.scan(*node, asked.clone(), limit).await?;
            let is_checked = self.is_frozen && !page.rows.is_empty();
            if !is_checked || self.objects(*node).await? == *objects {
                Ok(page)
            } else {
                Err(PeerError::Busy)
            }
        };
        let count = self.replicas.len();
        let pages = each(count.max(1), (0..count).map(read).collect()).await?;
        let until = pages.iter().filter_map(|page| page.next.clone()).min();
        let range = (range.0, until.unwrap_or(range.1));
        Ok(Versions { rows: pages.into_iter().map(|page| page.rows).collect(), range })
    }

    /// The version rows and the object rows that a replica would have after merging those of all.
    pub fn merged(&self, versions: &Versions) -> Result<[Vec<KeyedRow>; 2], StoreError> {
        let mut store = MapStore::default();
        let delays = Delays { block: Default::default(), tombstone: Default::default() };
        let objects = self.replicas.iter().map(|(_, rows)| rows);
        for (key, value) in objects.chain(&versions.rows).flatten().cloned() {
            let row: ObjectRow = table::decode(Table::Object, &value)?;
            let inline = matches!(row.content, Content::Inline(_)).then(Bytes::new);
            let op = Op::Merge { table: Table::Object, key, value, inline };
            apply(&Batch::new(Timestamp(0), vec![op]), &mut store, &delays)?;
        }
        Ok([decoded(&store, &versions.range)?, decoded(&store, &self.range)?])
    }

    /// The payloads of these versions, as far as a replica has them. Until the keys are frozen, a version that was replaced
    /// meanwhile gets an empty one.
    pub async fn payloads(
        &self,
        versions: &Versions,
        wanted: &BTreeSet<VersionId>,
    ) -> Result<BTreeMap<VersionId, Bytes>, PeerError> {
        let version = |value: &[u8]| {
            table::decode::<ObjectRow>(Table::Object, value).ok().map(|row| row.version)
        };
        let mut payloads = BTreeMap::new();
        for ((node, objects), versions) in self.replicas.iter().zip(&versions.rows) {
            let rows = objects.iter().chain(versions);
            let rows = rows.filter_map(|(key, value)| Some((version(value)?, key)));
            let rows = rows.filter(|(id, _)| wanted.contains(id) && !payloads.contains_key(id));
            let asked: Vec<_> = rows.collect::<BTreeMap<_, _>>().into_iter().collect();
            for asked in asked.chunks(PAYLOADS) {
                let keys = asked.iter().map(|(_, key)| RowKey::from(key.as_slice())).collect();
                let question = Question::Rows { table: Table::Object, keys, bytes: 2 << 20 };
                let answer = ask(self.cx, self.view, *node, Read::Compare(question)).await?;
                let Answer::Compared(Findings::Rows(rows)) = answer else {
                    return Err(PeerError::Malformed);
                };
                for ((id, _), row) in asked.iter().zip(rows) {
                    let Some((value, inline)) = row else { continue };
                    let payload = if version(&value) == Some(*id) {
                        digest::payload(inline)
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
    pub async fn get(
        &self,
        keys: Vec<(Table, Vec<u8>)>,
    ) -> Result<Vec<Option<Vec<u8>>>, PeerError> {
        let (mut merged, read) = (Answer::Values(vec![None; keys.len()]), Read::Get(keys));
        for (node, _) in &self.replicas {
            let answer = ask(self.cx, self.view, *node, read.clone()).await?;
            if !matches!(answer, Answer::Values(_)) {
                return Err(PeerError::Malformed);
            }
            merged = merge::answers(&read, merged, answer).map_err(PeerError::Store)?;
        }
        Ok(merged.into_values())
    }
}

/// A row of an object or a version, and its key.
pub(super) type KeyedRow = (Vec<u8>, ObjectRow);

fn decoded(store: &MapStore, (from, until): &RowRange) -> Result<Vec<KeyedRow>, StoreError> {
    let (mut rows, mut cursor) = (Vec::new(), store.cursor(Table::Object, from, Some(until))?);
    while cursor.advance()? {
        rows.push((cursor.key().to_vec(), table::decode(Table::Object, cursor.value())?));
    }
    Ok(rows)
}
