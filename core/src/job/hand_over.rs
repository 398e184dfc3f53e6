//! Hands rows over to their new holders before this node removes them.
//!
//! Rows may go once a write quorum of their present holders has each of them, or something later. After an ordinary
//! change of the layout, that is already so. The comparison then costs a fingerprint for each partition, or the hashes
//! of its rows where something was written since. After `skip-dead-nodes`, it may not be so: a side that was only cut
//! off has continued to acknowledge writes.
//!
//! *Tombstones.* The present holders collect tombstones without asking this node. So a row that all of them lack either
//! never reached them, or was deleted. Its age tells which: a tombstone is later than the row that it deletes, and
//! lives for [`tombstone_delay`](crate::view::Config::tombstone_delay). A younger row never reached them, and is sent
//! to them. An older row is not sent, because that might revive a deleted object. It was deleted if fewer nodes than a
//! write quorum were skipped, because these cannot acknowledge a row alone, and if the holders are its
//! [witnesses](is_witnessed), because they have not lost it. Otherwise its fate is unknown, and this node keeps it.
//!
//! *Unreferenced data.* Where a holder has an earlier row at the same key, nothing was deleted, and even an old row is
//! sent. But then its data must be there. If no holder's row names old data, the write was not acknowledged by a write
//! quorum of the holders. They may have dropped the data, and forgotten that they did. The same applies to parts that are
//! only in another completion of an upload, however young.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    PAGE, damaged,
    offload::keys,
    pace::Slice,
    repair, scan_local,
    sync::{WITNESS_KEY, Witness, is_witnessed},
};
use crate::{
    effect::PeerError,
    id::{NodeId, Position, VersionId},
    node::pace::Work,
    quorum,
    store::{
        Answer, Batch, Guard, Op, Outcome, Read, StoreError, Table,
        digest::{self, FULL_COPY, Fingerprint, FullRow, Question, RowHash, RowKey, SHARDED},
    },
    table::{
        self, key, merge,
        object::{Content, ObjectRow},
        upload::{IntentRow, ManifestRow, PartRow},
    },
    task::Cx,
    time::Timestamp,
    view::{Replicas, View},
};

/// Partitions whose fingerprints are compared at a time: a question of 1 KiB, an answer of 2 KiB.
const PARTITIONS: usize = 64;

/// Rows per batch: at most some 1.3 MiB, with inline payloads or as pages of a manifest.
const SENT: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    #[serde(rename = "t")]
    tables: usize,
    /// The key up to which the next table is finished.
    #[serde(rename = "a", with = "serde_bytes")]
    after: Vec<u8>,
    /// Rows that too few of their holders have yet.
    #[serde(rename = "w")]
    pub waiting: u64,
    /// Objects, uploads and block references that only this node has, and that may have been deleted elsewhere.
    #[serde(rename = "u")]
    pub unconfirmed: u64,
    /// Whether any row had to stay for that reason, including rows that belong to an object or upload.
    #[serde(rename = "p")]
    partial: bool,
    /// Damaged rows that no other node has. Nobody can read them any more, so they need not stay.
    #[serde(rename = "d", default)]
    pub damaged: u64,
}

impl Progress {
    /// Whether the holders have all rows.
    pub(super) fn is_over(&self) -> bool {
        self.tables >= FULL_COPY.len() + SHARDED.len() && (self.waiting, self.unconfirmed) == (0, 0)
    }
}

pub(super) struct HandOver<'a> {
    pub cx: Cx,
    pub view: &'a View,
    pub slice: Slice,
    /// Whether a write quorum was skipped since this node last had no rows to hand over.
    pub forced: bool,
    /// Whether the operator wants all rows on the other nodes, deleted or not.
    pub restore: bool,
    /// See [`is_witnessed`].
    pub compared: Timestamp,
}

type Positions = (Position, Position);

impl HandOver<'_> {
    /// Continues table by table, first those that others refer to. Returns false if the time slice ends first.
    pub(super) async fn run(&self, progress: &mut Progress) -> Result<bool, PeerError> {
        let tables = [&FULL_COPY[..], &SHARDED[..]].concat();
        while let Some(table) = tables.get(progress.tables).copied() {
            for some in self.released(table).chunks(PARTITIONS) {
                let left = |positions: &&Positions| {
                    let (_, until) = range(table, **positions);
                    until.is_none_or(|until| until > progress.after)
                };
                let left: Vec<Positions> = some.iter().filter(left).copied().collect();
                for positions in self.differing(table, left).await? {
                    if !self.partition(table, positions, progress).await? {
                        return Ok(false);
                    }
                }
            }
            progress.tables += 1;
            progress.after.clear();
        }
        Ok(true)
    }

    /// The partitions that this node no longer holds. Nodes with a role compare full copies among each other. A node
    /// without a role has to hand them over.
    fn released(&self, table: Table) -> Vec<Positions> {
        let (ring, me) = (&self.view.ring, self.view.node);
        if FULL_COPY.contains(&table) {
            let member = ring.everyone().contains(&me);
            return if member { Vec::new() } else { vec![(Position(0), Position(0))] };
        }
        ring.partitions().filter(|(first, _)| !ring.holds(me, *first)).collect()
    }

    fn sets(&self, table: Table, (first, _): Positions) -> Vec<Replicas<'_>> {
        let ring = &self.view.ring;
        if FULL_COPY.contains(&table) {
            ring.full_copy_write_sets()
        } else {
            ring.write_sets(first)
        }
    }

    /// The partitions whose rows on this node are not the same as on a write quorum.
    async fn differing(
        &self,
        table: Table,
        partitions: Vec<Positions>,
    ) -> Result<Vec<Positions>, PeerError> {
        let question = |of: &[Positions]| {
            let ranges = of.iter().map(|(first, last)| (table, *first, *last));
            Read::Compare(Question::Positions(ranges.collect()))
        };
        let ours = quorum::read_local(self.cx, self.view, question(&partitions)).await?;
        let ours = partitions.into_iter().zip(fingerprints(ours).unwrap_or_default());
        let (partitions, ours): (Vec<Positions>, Vec<Fingerprint>) =
            ours.filter(|(_, ours)| ours.rows > 0).unzip();
        if partitions.is_empty() {
            return Ok(partitions);
        }
        let sets: Vec<_> = partitions.iter().map(|each| self.sets(table, *each)).collect();
        let theirs = self.ask(sets.iter().flatten(), &question(&partitions), fingerprints).await;
        let same = |at: usize| {
            let has = |node: &NodeId| theirs.get(node).and_then(|all| all.get(at)) == ours.get(at);
            is_held(&sets[at], has)
        };
        let differing = partitions.iter().enumerate().filter(|(at, _)| !same(*at));
        Ok(differing.map(|(_, positions)| *positions).collect())
    }

    /// Compares the rows of a partition, page by page.
    async fn partition(
        &self,
        table: Table,
        positions: Positions,
        progress: &mut Progress,
    ) -> Result<bool, PeerError> {
        let (first, until) = range(table, positions);
        let sets = self.sets(table, positions);
        let mut from = first.max(progress.after.clone());
        loop {
            let began = self.cx.now().mono;
            let page = scan_local(self.cx, self.view, table, from, until.clone(), PAGE).await?;
            for some in self.lacking(table, &sets, page.rows).await.chunks(SENT) {
                self.send(table, &sets, some, progress).await?;
            }
            let Some(next) = page.next.or_else(|| until.clone()) else { return Ok(true) };
            progress.after.clone_from(&next);
            if self.slice.is_over(self.cx) {
                return Ok(false);
            }
            if until.as_ref() == Some(&next) {
                return Ok(true);
            }
            from = next;
            self.slice.rest(self.cx, Work::Upkeep, began).await;
        }
    }

    /// The rows that are not the same on a write quorum.
    async fn lacking(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        rows: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> Vec<(Vec<u8>, Vec<u8>)> {
        if rows.is_empty() {
            return rows;
        }
        let hash = |(key, value): &(Vec<u8>, Vec<u8>)| {
            (RowKey::from(key.clone()), RowHash::of(key, value))
        };
        let hashes = rows.iter().map(hash).collect();
        let question = Read::Compare(Question::Same { table, rows: hashes });
        let same = self.ask(sets, &question, |answer| answer.into_compared().flags()).await;
        let has = |node: &NodeId, at: usize| {
            same.get(node).and_then(|flags| flags.get(at)).copied().unwrap_or(false)
        };
        let rows = rows.into_iter().enumerate();
        let lacking = rows.filter(|(at, _)| !is_held(sets, |node| has(node, *at)));
        lacking.map(|(_, row)| row).collect()
    }

    /// Sends rows to those of their holders that have neither them nor something later, and counts the rows that have
    /// to stay here.
    async fn send(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        rows: &[(Vec<u8>, Vec<u8>)],
        progress: &mut Progress,
    ) -> Result<(), PeerError> {
        let keys = rows.iter().map(|(key, _)| (table, key.clone()));
        let keys = [(Table::Meta, WITNESS_KEY.to_vec())].into_iter().chain(keys).collect();
        let parse = |answer: Answer| {
            let mut values = answer.into_values().into_iter();
            Some((Witness::decode(values.next()?.as_ref()), values.collect::<Vec<_>>()))
        };
        let answers = self.ask(sets, &Read::Get(keys), parse).await;
        let witnesses: Vec<_> =
            answers.iter().map(|(node, (witness, _))| (*node, *witness)).collect();
        let there = answers.into_iter().map(|(node, (_, values))| (node, values)).collect();
        let mut whole = self.whole(table, rows, progress).await?;
        self.omit_void(sets, &mut whole).await;
        find_unnamed(table, &mut whole, &there);
        let has = self.deliver(table, &whole, &there).await;
        let all_heard = sets.iter().flat_map(|set| set.nodes).all(|node| there.contains_key(node));
        for (at, row) in whole.iter().enumerate() {
            let nowhere = there.values().all(|values| values.get(at).is_some_and(Option::is_none));
            let Some(row) = row else {
                if nowhere && self.is_damaged(table, &rows[at].0).await {
                    if all_heard {
                        log::error!(
                            "cannot hand over damaged row {}, and no present holder has it; upload the object again, or restore a snapshot",
                            repair::name(table, &rows[at].0)
                        );
                        progress.damaged += 1;
                    } else {
                        progress.waiting += 1;
                    }
                }
                continue;
            };
            if is_held(sets, |node| has.contains(&(*node, at))) {
                continue;
            }
            if !all_heard || (row.is_whole && (row.is_young || !nowhere)) {
                progress.waiting += 1;
            } else if (self.forced || !self.is_witnessed(row, &witnesses))
                && !digest::is_tombstone(table, &row.value).unwrap_or(false)
            {
                // A new part belongs to an upload that is counted.
                let leads = matches!(table, Table::Object | Table::Upload | Table::BlockRef)
                    || (table == Table::Part && !nowhere);
                progress.unconfirmed += u64::from(leads);
                progress.partial = true;
            }
        }
        Ok(())
    }

    /// Whether the holders would have the row if it were acknowledged and not deleted.
    fn is_witnessed(&self, row: &Row, witnesses: &[(NodeId, Option<Witness>)]) -> bool {
        row.position().zip(row.written).is_some_and(|(position, written)| {
            is_witnessed(self.view, position, witnesses, written, self.compared)
        })
    }

    /// Leaves out rows whose data the holders have dropped. Their writes were not acknowledged: otherwise, a holder would
    /// have had the row, and kept the data.
    async fn omit_void(&self, sets: &[Replicas<'_>], rows: &mut [Option<Row>]) {
        let data = |row: &Row| Some(key::intent(row.position()?, row.data?));
        let named = rows.iter().enumerate();
        let named = named.filter_map(|(at, row)| Some((at, data(row.as_ref()?)?)));
        let (at, keys): (Vec<_>, Vec<_>) = named.unzip();
        if keys.is_empty() {
            return;
        }
        let keys = keys.into_iter().map(|key| (Table::Intent, key)).collect();
        let fates = self.ask(sets, &Read::Get(keys), |answer| Some(answer.into_values())).await;
        for (at, fate) in fates.values().flat_map(|values| at.iter().zip(values)) {
            let row = fate.as_ref().and_then(|fate| table::decode(Table::Intent, fate).ok());
            if row == Some(IntentRow::Dropped) {
                rows[*at] = None;
            }
        }
    }

    /// Sends each holder the rows that it lacks. Returns which holders then have which rows, or something later.
    async fn deliver(
        &self,
        table: Table,
        rows: &[Option<Row>],
        there: &BTreeMap<NodeId, Vec<Option<Vec<u8>>>>,
    ) -> BTreeSet<(NodeId, usize)> {
        let (mut has, mut calls) = (BTreeSet::new(), Vec::new());
        for (node, values) in there {
            let (mut batch, mut sent) = (Batch::new(self.cx.now().wall, Vec::new()), Vec::new());
            for (at, (row, theirs)) in rows.iter().zip(values).enumerate() {
                let Some(row) = row else { continue };
                match row.sent_upon(table, theirs.as_ref()) {
                    Sent::Needless => {
                        has.insert((*node, at));
                    }
                    Sent::If(guard, op) => {
                        batch.guards.extend(guard);
                        let data = row.position().zip(row.data);
                        let wanted = data.map(|(position, data)| Guard::Wanted { position, data });
                        batch.guards.extend(wanted);
                        batch.ops.push(op);
                        sent.push(at);
                    }
                    Sent::Never => {}
                }
            }
            if !sent.is_empty() {
                calls.push((*node, sent, self.cx.commit(*node, batch)));
            }
        }
        for (node, sent, call) in calls {
            match call.await {
                Ok(Outcome::Applied(_)) => has.extend(sent.into_iter().map(|at| (node, at))),
                // The row has changed there. The next run compares again.
                Ok(Outcome::Refused { .. }) => {}
                Err(error) => log::debug!("cannot hand over rows to {node}: {error}"),
            }
        }
        has
    }

    async fn is_damaged(&self, table: Table, row_key: &[u8]) -> bool {
        let key = row_key.to_vec();
        let read = if table == Table::Object {
            Read::Object { key, payload: true }
        } else {
            Read::Get(vec![(table, key)])
        };
        let row = quorum::read_local(self.cx, self.view, read).await;
        matches!(row, Err(PeerError::Store(StoreError::Damaged { .. })))
    }

    /// The current rows on this node, with their payloads. `None` for damaged rows, and for those that were removed
    /// meanwhile.
    async fn whole(
        &self,
        table: Table,
        rows: &[(Vec<u8>, Vec<u8>)],
        progress: &mut Progress,
    ) -> Result<Vec<Option<Row>>, PeerError> {
        let keys: Vec<RowKey> = rows.iter().map(|(key, _)| RowKey::from(key.clone())).collect();
        let question = Question::Rows { table, keys, bytes: usize::MAX };
        let found = quorum::read_local(self.cx, self.view, Read::Compare(question)).await?;
        let found = found.into_compared().rows().unwrap_or_default();
        let mut whole = Vec::with_capacity(rows.len());
        for ((key, _), row) in rows.iter().zip(found) {
            let Some((value, inline)) = row else {
                whole.push(None);
                continue;
            };
            let row = self.row(table, key, (value, inline), progress.partial);
            if let Err(error) = &row {
                log::error!("cannot hand over a row, keeping it: {error}");
                progress.unconfirmed += 1;
            }
            whole.push(row.ok());
        }
        Ok(whole)
    }

    fn row(
        &self,
        table: Table,
        key: &[u8],
        (value, inline): FullRow,
        partial: bool,
    ) -> Result<Row, PeerError> {
        let delay = self.view.config.tombstone_delay;
        // An eighth less, because clocks differ.
        let now = self.view.by_most_clocks(self.cx.now());
        let is_young = |made: Timestamp| made.after(delay - delay / 8) > now;
        let Made { row, data, completion } = made(table, key, &value)?;
        let is_row_young = row.is_none_or(is_young);
        let is_data_young = data.is_none_or(|data| is_young(data.stamp().wall()));
        Ok(Row {
            key: key.to_vec(),
            value: value.into_vec(),
            inline,
            is_young: self.restore || is_row_young,
            is_whole: self.restore || !partial || is_data_young,
            may_lack_data: !(self.restore || (self.forced && is_row_young)),
            is_data_young,
            written: row,
            data,
            completion,
        })
    }

    /// The answers of the members of these sets. Members that do not answer are omitted, and so are those whose clocks the
    /// view lacks: without them, old rows might look young.
    async fn ask<'s, T>(
        &self,
        sets: impl IntoIterator<Item = &'s Replicas<'s>>,
        read: &Read,
        parse: impl Fn(Answer) -> Option<T>,
    ) -> BTreeMap<NodeId, T> {
        let View { node: me, peers, .. } = self.view;
        let has_clock =
            |node: &NodeId| node == me || peers.get(node).is_some_and(|peer| peer.clock.is_some());
        let nodes = sets.into_iter().flat_map(|set| set.nodes.iter().copied());
        let nodes: BTreeSet<NodeId> = nodes.filter(has_clock).collect();
        let calls: Vec<_> =
            nodes.into_iter().map(|node| (node, self.cx.read(node, read.clone()))).collect();
        let mut answers = BTreeMap::new();
        for (node, call) in calls {
            match call.await {
                Ok(answer) => answers.extend(parse(answer).map(|answer| (node, answer))),
                Err(error) => log::debug!("cannot compare rows with {node}: {error}"),
            }
        }
        answers
    }
}

/// Marks rows as incomplete if their data may have been dropped, because no holder refers to it.
fn find_unnamed(
    table: Table,
    rows: &mut [Option<Row>],
    there: &BTreeMap<NodeId, Vec<Option<Vec<u8>>>>,
) {
    for (at, row) in rows.iter_mut().enumerate() {
        let Some(row) = row.as_mut().filter(|row| row.may_lack_data) else { continue };
        let theirs = there.values().filter_map(|values| values.get(at)?.as_ref());
        let theirs: Vec<_> = theirs.map(|theirs| made(table, &row.key, theirs)).collect();
        let is_completed_otherwise = theirs
            .iter()
            .flatten()
            .any(|theirs| theirs.data == row.data && theirs.completion != row.completion);
        if !row.is_data_young || is_completed_otherwise {
            row.is_whole = theirs.iter().any(|theirs| match theirs {
                Ok(theirs) => (theirs.data, theirs.completion) == (row.data, row.completion),
                // A damaged row may have named it.
                Err(_) => true,
            });
        }
    }
}

/// A row that too few of its holders have.
struct Row {
    key: Vec<u8>,
    value: Vec<u8>,
    inline: Option<serde_bytes::ByteBuf>,
    /// No tombstone that deletes it can have been collected yet.
    is_young: bool,
    /// The holders have the rows that it refers to.
    is_whole: bool,
    /// The holders may have dropped its data, unless one of them names the data. If a write quorum was skipped, a young
    /// row can complete an old upload whose parts they have.
    may_lack_data: bool,
    /// If the holders have dropped its data, they remember that.
    is_data_young: bool,
    /// `None` for rows whose tombstones are never collected.
    written: Option<Timestamp>,
    /// The data that the row names, or the upload.
    data: Option<VersionId>,
    /// The completion that has selected the upload's parts.
    completion: Option<VersionId>,
}

enum Sent {
    /// The holder has it, or something later.
    Needless,
    /// The holder applies it only if the guard holds.
    If(Option<Guard>, Op),
    /// The row might revive a deleted one, or lack rows that it refers to.
    Never,
}

impl Row {
    fn position(&self) -> Option<Position> {
        let bytes = self.key.get(..2)?.try_into().ok()?;
        Some(Position(u16::from_be_bytes(bytes)))
    }

    /// Decides about a holder that has `theirs` at the row's key.
    fn sent_upon(&self, table: Table, theirs: Option<&Vec<u8>>) -> Sent {
        let Self { key, value, inline, is_young, is_whole, .. } = self;
        let merged = theirs.map(|theirs| merge::encoded(table, theirs.clone(), value.clone()));
        if let (Some(theirs), Some(Ok(merged))) = (theirs, merged)
            && *theirs == merged
        {
            return Sent::Needless;
        }
        // A row that exists there has not been deleted. The guard covers a deletion at this moment.
        let unchanged = theirs.filter(|_| !is_young).map(|theirs| Guard::Unchanged {
            table,
            key: key.clone(),
            value: theirs.clone(),
        });
        if !is_whole || (!is_young && unchanged.is_none()) {
            return Sent::Never;
        }
        let (key, value, inline) = (key.clone(), value.clone(), digest::payload(inline.clone()));
        Sent::If(unchanged, Op::Merge { table, key, value, inline })
    }
}

/// When a row was written, and the data that it names.
struct Made {
    /// `None` for rows whose tombstones are never collected.
    row: Option<Timestamp>,
    /// The data of an object or a part, or the upload with its parts.
    data: Option<VersionId>,
    /// The completion that has selected the upload's parts.
    completion: Option<VersionId>,
}

/// When a row was written. `None` for rows that do not decode.
pub(super) fn written(table: Table, row_key: &[u8], value: &[u8]) -> Option<Timestamp> {
    made(table, row_key, value).ok()?.row
}

#[allow(clippy::wildcard_enum_match_arm)]
fn made(table: Table, row_key: &[u8], value: &[u8]) -> Result<Made, PeerError> {
    // A row that the holders cannot merge is damaged, too.
    merge::encoded(table, value.to_vec(), value.to_vec()).map_err(PeerError::Store)?;
    let made = |row, data| Made { row, data, completion: None };
    if FULL_COPY.contains(&table) {
        return Ok(made(None, None));
    }
    if table == Table::Object {
        let row: ObjectRow = decode(table, value)?;
        let written = Some(row.written());
        return Ok(match row.content {
            Content::Blocks(_, data) => made(written, Some(data.data)),
            Content::Parts(_, parts) => {
                Made { completion: parts.completion, ..made(written, Some(parts.upload)) }
            }
            Content::Inline(_) | Content::Deleted | Content::Marker => made(written, None),
        });
    }
    if table == Table::Part {
        let data = decode::<PartRow>(table, value)?.data;
        return Ok(made(Some(data.stamp().wall()), Some(data)));
    }
    let id = match table {
        Table::Upload => key::upload_parts(row_key).map(|parts| parts.1),
        Table::BlockRef => row_key.get(32..48).and_then(VersionId::from_slice),
        // The id follows the position.
        _ => row_key.get(2..18).and_then(VersionId::from_slice),
    };
    let id = id.ok_or_else(|| damaged(table, row_key))?;
    if table == Table::Manifest {
        let completion = decode::<ManifestRow>(table, value)?.completion;
        let written = completion.unwrap_or(id).stamp().wall();
        return Ok(Made { completion, ..made(Some(written), Some(id)) });
    }
    Ok(made(Some(id.stamp().wall()), None))
}

fn decode<R: serde::de::DeserializeOwned>(table: Table, value: &[u8]) -> Result<R, PeerError> {
    table::decode(table, value).map_err(PeerError::Store)
}

/// The first key, and the first key after these positions.
fn range(table: Table, positions: Positions) -> (Vec<u8>, Option<Vec<u8>>) {
    if FULL_COPY.contains(&table) { (Vec::new(), None) } else { keys(positions) }
}

/// Whether a write quorum of each set has it. In every consistency mode, this means the quorum that overlaps with that
/// of reads.
fn is_held(sets: &[Replicas<'_>], has: impl Fn(&NodeId) -> bool) -> bool {
    sets.iter().all(|set| {
        let holders = set.nodes.iter().filter(|node| has(node)).count();
        holders + set.sync_quorum() > set.nodes.len()
    })
}

fn fingerprints(answer: Answer) -> Option<Vec<Fingerprint>> {
    answer.into_compared().fingerprints()
}
