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

use crate::{
    domain::pager::Pager,
    effect::PeerError,
    id::{NodeId, Position, VersionId},
    job::{
        TimeSlice, full_row_read, malformed_key, repair,
        sync::{WITNESS_KEY, Witness, is_witnessed},
    },
    node::pace::WorkKind,
    quorum,
    store::{
        Answer, Batch, Guard, Op, Outcome, Read, StoreError, Table,
        digest::{
            self, CompareQuery, FULL_COPY_TABLES, Fingerprint, FullRow, RowHash, RowKey,
            SHARDED_TABLES,
        },
    },
    table::{
        self,
        key::{self, RowRange},
        merge,
        object::{Content, ObjectRow},
        upload::{IntentRow, ManifestRow, PartRow},
    },
    task::Cx,
    time::Timestamp,
    view::{Replicas, View},
};

/// Partitions whose fingerprints are compared at a time: a question of 1 KiB, an answer of 2 KiB.
const PARTITIONS_PER_READ: usize = 64;

/// Rows per batch: at most some 1.3 MiB, with inline payloads or as pages of a manifest.
const ROWS_PER_BATCH: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HandOverProgress {
    #[serde(rename = "t")]
    tables_done: usize,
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
    has_kept_rows: bool,
    /// Damaged rows that no other node has. Nobody can read them any more, so they need not stay.
    #[serde(rename = "d", default)]
    pub damaged: u64,
}

impl HandOverProgress {
    /// Whether the holders have all rows.
    pub(crate) fn is_complete(&self) -> bool {
        self.tables_done >= FULL_COPY_TABLES.len() + SHARDED_TABLES.len()
            && (self.waiting, self.unconfirmed) == (0, 0)
    }
}

pub(crate) struct HandOver<'a> {
    pub cx: Cx,
    pub view: &'a View,
    pub slice: TimeSlice,
    /// Whether a write quorum was skipped since this node last had no rows to hand over.
    pub has_skipped_quorum: bool,
    /// Whether the operator wants all rows on the other nodes, deleted or not.
    pub restore: bool,
    /// See [`is_witnessed`].
    pub compared: Timestamp,
}

type PartitionBounds = (Position, Position);

impl HandOver<'_> {
    /// Continues table by table, first those that others refer to. Returns false if the time slice ends first.
    pub(crate) async fn run(&self, progress: &mut HandOverProgress) -> Result<bool, PeerError> {
        let tables = [&FULL_COPY_TABLES[..], &SHARDED_TABLES[..]].concat();
        while let Some(table) = tables.get(progress.tables_done).copied() {
            for chunk in self.list_released(table).chunks(PARTITIONS_PER_READ) {
                let left = |positions: &&PartitionBounds| {
                    let (_, until) = key_range(table, **positions);
                    until.is_none_or(|until| until > progress.after)
                };
                let left: Vec<PartitionBounds> = chunk.iter().filter(left).copied().collect();
                for positions in self.find_differing(table, left).await? {
                    if !self.hand_over_partition(table, positions, progress).await? {
                        return Ok(false);
                    }
                }
            }
            progress.tables_done += 1;
            progress.after.clear();
        }
        Ok(true)
    }

    /// The partitions that this node no longer holds. Nodes with a role compare full copies among each other. A node
    /// without a role has to hand them over.
    fn list_released(&self, table: Table) -> Vec<PartitionBounds> {
        let (ring, me) = (&self.view.ring, self.view.node);
        if FULL_COPY_TABLES.contains(&table) {
            let member = ring.members().contains(&me);
            return if member { Vec::new() } else { vec![(Position(0), Position(0))] };
        }
        ring.partitions().filter(|(first, _)| !ring.holds(me, *first)).collect()
    }

    fn replica_sets(&self, table: Table, (first, _): PartitionBounds) -> Vec<Replicas<'_>> {
        let ring = &self.view.ring;
        if FULL_COPY_TABLES.contains(&table) {
            ring.full_copy_write_sets()
        } else {
            ring.write_sets(first)
        }
    }

    /// The partitions whose rows on this node are not the same as on a write quorum.
    async fn find_differing(
        &self,
        table: Table,
        partitions: Vec<PartitionBounds>,
    ) -> Result<Vec<PartitionBounds>, PeerError> {
        let question = |of: &[PartitionBounds]| {
            let ranges = of.iter().map(|(first, last)| (table, *first, *last));
            Read::Compare(CompareQuery::Positions(ranges.collect()))
        };
        let ours = quorum::read_local(self.cx, self.view, question(&partitions)).await?;
        let ours = partitions.into_iter().zip(into_fingerprints(ours).unwrap_or_default());
        let (partitions, ours): (Vec<PartitionBounds>, Vec<Fingerprint>) =
            ours.filter(|(_, ours)| ours.rows > 0).unzip();
        if partitions.is_empty() {
            return Ok(partitions);
        }
        let sets: Vec<_> = partitions.iter().map(|each| self.replica_sets(table, *each)).collect();
        let theirs = self
            .read_from_all(sets.iter().flatten(), &question(&partitions), into_fingerprints)
            .await;
        let same = |at: usize| {
            let has = |node: &NodeId| theirs.get(node).and_then(|all| all.get(at)) == ours.get(at);
            has_write_quorum(&sets[at], has)
        };
        let differing = partitions.iter().enumerate().filter(|(at, _)| !same(*at));
        Ok(differing.map(|(_, positions)| *positions).collect())
    }

    /// Compares the rows of a partition, page by page.
    async fn hand_over_partition(
        &self,
        table: Table,
        positions: PartitionBounds,
        progress: &mut HandOverProgress,
    ) -> Result<bool, PeerError> {
        let (first, until) = key_range(table, positions);
        let sets = self.replica_sets(table, positions);
        let range = (first.max(progress.after.clone()), until.clone());
        let mut pager = Pager::local(self.cx, self.view, table, range);
        while let Some(rows) = pager.next_page().await? {
            for chunk in self.find_underreplicated(table, &sets, rows).await.chunks(ROWS_PER_BATCH)
            {
                self.hand_over_rows(table, &sets, chunk, progress).await?;
            }
            let Some(next) = pager.next.clone().or_else(|| until.clone()) else { break };
            progress.after.clone_from(&next);
            if self.slice.is_over(self.cx) {
                return Ok(false);
            }
            pager.rest(WorkKind::Maintenance).await;
        }
        Ok(true)
    }

    /// The rows that are not the same on a write quorum.
    async fn find_underreplicated(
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
        let question = Read::Compare(CompareQuery::Same { table, rows: hashes });
        let same =
            self.read_from_all(sets, &question, |answer| answer.into_compared().into_flags()).await;
        let has = |node: &NodeId, at: usize| {
            same.get(node).and_then(|flags| flags.get(at)).copied().unwrap_or(false)
        };
        let rows = rows.into_iter().enumerate();
        let lacking = rows.filter(|(at, _)| !has_write_quorum(sets, |node| has(node, *at)));
        lacking.map(|(_, row)| row).collect()
    }

    /// Sends rows to those of their holders that have neither them nor something later, and counts the rows that have
    /// to stay here.
    async fn hand_over_rows(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        rows: &[(Vec<u8>, Vec<u8>)],
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        let keys = rows.iter().map(|(key, _)| (table, key.clone()));
        let keys = [(Table::Meta, WITNESS_KEY.to_vec())].into_iter().chain(keys).collect();
        let parse = |answer: Answer| {
            let mut values = answer.into_values().into_iter();
            Some((Witness::decode(values.next()?.as_ref()), values.collect::<Vec<_>>()))
        };
        let answers = self.read_from_all(sets, &Read::Get(keys), parse).await;
        let witnesses: Vec<_> =
            answers.iter().map(|(node, (witness, _))| (*node, *witness)).collect();
        let remote_rows = answers.into_iter().map(|(node, (_, values))| (node, values)).collect();
        let mut full_rows = self.load_full_rows(table, rows, progress).await?;
        self.omit_dropped(sets, &mut full_rows).await;
        mark_unreferenced(table, &mut full_rows, &remote_rows);
        let has = self.send_rows(table, &full_rows, &remote_rows).await;
        let all_answered =
            sets.iter().flat_map(|set| set.nodes).all(|node| remote_rows.contains_key(node));
        for (at, row) in full_rows.iter().enumerate() {
            let nowhere =
                remote_rows.values().all(|values| values.get(at).is_some_and(Option::is_none));
            let Some(row) = row else {
                if nowhere && self.is_damaged(table, &rows[at].0).await {
                    if all_answered {
                        log::error!(
                            "cannot hand over damaged row {}, and no present holder has it; upload the object again, or restore a snapshot",
                            repair::describe_row(table, &rows[at].0)
                        );
                        progress.damaged += 1;
                    } else {
                        progress.waiting += 1;
                    }
                }
                continue;
            };
            if has_write_quorum(sets, |node| has.contains(&(*node, at))) {
                continue;
            }
            if !all_answered || (row.is_complete && (row.is_young || !nowhere)) {
                progress.waiting += 1;
            } else if (self.has_skipped_quorum || !self.is_witnessed(row, &witnesses))
                && !digest::is_tombstone(table, &row.value).unwrap_or(false)
            {
                // A new part belongs to an upload that is counted.
                let is_counted = matches!(table, Table::Object | Table::Upload | Table::BlockRef)
                    || (table == Table::Part && !nowhere);
                progress.unconfirmed += u64::from(is_counted);
                progress.has_kept_rows = true;
            }
        }
        Ok(())
    }

    /// Whether the holders would have the row if it were acknowledged and not deleted.
    fn is_witnessed(&self, row: &PendingRow, witnesses: &[(NodeId, Option<Witness>)]) -> bool {
        row.position().zip(row.written).is_some_and(|(position, written)| {
            is_witnessed(self.view, position, witnesses, written, self.compared)
        })
    }

    /// Leaves out rows whose data the holders have dropped. Their writes were not acknowledged: otherwise, a holder would
    /// have had the row, and kept the data.
    async fn omit_dropped(&self, sets: &[Replicas<'_>], rows: &mut [Option<PendingRow>]) {
        let data = |row: &PendingRow| Some(key::intent(row.position()?, row.data?));
        let named = rows.iter().enumerate();
        let named = named.filter_map(|(at, row)| Some((at, data(row.as_ref()?)?)));
        let (at, keys): (Vec<_>, Vec<_>) = named.unzip();
        if keys.is_empty() {
            return;
        }
        let keys = keys.into_iter().map(|key| (Table::Intent, key)).collect();
        let intents =
            self.read_from_all(sets, &Read::Get(keys), |answer| Some(answer.into_values())).await;
        for (at, intent) in intents.values().flat_map(|values| at.iter().zip(values)) {
            let row = intent.as_ref().and_then(|intent| table::decode(Table::Intent, intent).ok());
            if row == Some(IntentRow::Dropped) {
                rows[*at] = None;
            }
        }
    }

    /// Sends each holder the rows that it lacks. Returns which holders then have which rows, or something later.
    async fn send_rows(
        &self,
        table: Table,
        rows: &[Option<PendingRow>],
        remote_rows: &BTreeMap<NodeId, Vec<Option<Vec<u8>>>>,
    ) -> BTreeSet<(NodeId, usize)> {
        let (mut has, mut calls) = (BTreeSet::new(), Vec::new());
        for (node, values) in remote_rows {
            let (mut batch, mut sent) = (Batch::new(self.cx.now().wall, Vec::new()), Vec::new());
            for (at, (row, theirs)) in rows.iter().zip(values).enumerate() {
                let Some(row) = row else { continue };
                match row.decide_send(table, theirs.as_ref()) {
                    SendDecision::AlreadyThere => {
                        has.insert((*node, at));
                    }
                    SendDecision::Send(guard, op) => {
                        batch.guards.extend(guard);
                        let data = row.position().zip(row.data);
                        let wanted = data.map(|(position, data)| Guard::Wanted { position, data });
                        batch.guards.extend(wanted);
                        batch.ops.push(op);
                        sent.push(at);
                    }
                    SendDecision::Never => {}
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
        let row = quorum::read_local(self.cx, self.view, full_row_read(table, row_key)).await;
        matches!(row, Err(PeerError::Store(StoreError::Damaged { .. })))
    }

    /// The current rows on this node, with their payloads. `None` for damaged rows, and for those that were removed
    /// meanwhile.
    async fn load_full_rows(
        &self,
        table: Table,
        rows: &[(Vec<u8>, Vec<u8>)],
        progress: &mut HandOverProgress,
    ) -> Result<Vec<Option<PendingRow>>, PeerError> {
        let keys: Vec<RowKey> = rows.iter().map(|(key, _)| RowKey::from(key.clone())).collect();
        let question = CompareQuery::Rows { table, keys, bytes: usize::MAX };
        let found = quorum::read_local(self.cx, self.view, Read::Compare(question)).await?;
        let found = found.into_compared().into_rows().unwrap_or_default();
        let mut full_rows = Vec::with_capacity(rows.len());
        for ((key, _), row) in rows.iter().zip(found) {
            let Some((value, inline)) = row else {
                full_rows.push(None);
                continue;
            };
            let row = self.classify_row(table, key, (value, inline), progress.has_kept_rows);
            if let Err(error) = &row {
                log::error!("cannot hand over a row, keeping it: {error}");
                progress.unconfirmed += 1;
            }
            full_rows.push(row.ok());
        }
        Ok(full_rows)
    }

    fn classify_row(
        &self,
        table: Table,
        key: &[u8],
        (value, inline): FullRow,
        partial: bool,
    ) -> Result<PendingRow, PeerError> {
        let delay = self.view.config.tombstone_delay;
        // An eighth less, because clocks differ.
        let now = self.view.median_time(self.cx.now());
        let is_young = |made: Timestamp| made.after(delay - delay / 8) > now;
        let RowOrigin { written, data, completion } = parse_origin(table, key, &value)?;
        let is_row_young = written.is_none_or(is_young);
        let is_data_young = data.is_none_or(|data| is_young(data.stamp().wall()));
        Ok(PendingRow {
            key: key.to_vec(),
            value: value.into_vec(),
            inline,
            is_young: self.restore || is_row_young,
            is_complete: self.restore || !partial || is_data_young,
            may_lack_data: !(self.restore || (self.has_skipped_quorum && is_row_young)),
            is_data_young,
            written,
            data,
            completion,
        })
    }

    /// The answers of the members of these sets. Members that do not answer are omitted, and so are those whose clocks the
    /// view lacks: without them, old rows might look young.
    async fn read_from_all<'s, T>(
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
fn mark_unreferenced(
    table: Table,
    rows: &mut [Option<PendingRow>],
    remote_rows: &BTreeMap<NodeId, Vec<Option<Vec<u8>>>>,
) {
    for (at, row) in rows.iter_mut().enumerate() {
        let Some(row) = row.as_mut().filter(|row| row.may_lack_data) else { continue };
        let theirs = remote_rows.values().filter_map(|values| values.get(at)?.as_ref());
        let theirs: Vec<_> = theirs.map(|theirs| parse_origin(table, &row.key, theirs)).collect();
        let is_completed_otherwise = theirs
            .iter()
            .flatten()
            .any(|theirs| theirs.data == row.data && theirs.completion != row.completion);
        if !row.is_data_young || is_completed_otherwise {
            row.is_complete = theirs.iter().any(|theirs| match theirs {
                Ok(theirs) => (theirs.data, theirs.completion) == (row.data, row.completion),
                // A damaged row may have named it.
                Err(_) => true,
            });
        }
    }
}

/// A row that too few of its holders have.
struct PendingRow {
    key: Vec<u8>,
    value: Vec<u8>,
    inline: Option<serde_bytes::ByteBuf>,
    /// No tombstone that deletes it can have been collected yet.
    is_young: bool,
    /// The holders have the rows that it refers to.
    is_complete: bool,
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

enum SendDecision {
    /// The holder has it, or something later.
    AlreadyThere,
    /// The holder applies it only if the guard holds.
    Send(Option<Guard>, Op),
    /// The row might revive a deleted one, or lack rows that it refers to.
    Never,
}

impl PendingRow {
    fn position(&self) -> Option<Position> {
        key::position_of(&self.key)
    }

    /// Decides about a holder that has `theirs` at the row's key.
    fn decide_send(&self, table: Table, theirs: Option<&Vec<u8>>) -> SendDecision {
        let Self { key, value, inline, is_young, is_complete, .. } = self;
        let merged =
            theirs.map(|theirs| merge::merge_encoded(table, theirs.clone(), value.clone()));
        if let (Some(theirs), Some(Ok(merged))) = (theirs, merged)
            && *theirs == merged
        {
            return SendDecision::AlreadyThere;
        }
        // A row that exists there has not been deleted. The guard covers a deletion at this moment.
        let unchanged = theirs.filter(|_| !is_young).map(|theirs| Guard::Unchanged {
            table,
            key: key.clone(),
            value: theirs.clone(),
        });
        if !is_complete || (!is_young && unchanged.is_none()) {
            return SendDecision::Never;
        }
        let (key, value, inline) =
            (key.clone(), value.clone(), digest::to_inline_bytes(inline.clone()));
        SendDecision::Send(unchanged, Op::Merge { table, key, value, inline })
    }
}

/// When a row was written, and the data that it names.
struct RowOrigin {
    /// `None` for rows whose tombstones are never collected.
    written: Option<Timestamp>,
    /// The data of an object or a part, or the upload with its parts.
    data: Option<VersionId>,
    /// The completion that has selected the upload's parts.
    completion: Option<VersionId>,
}

/// When a row was written. `None` for rows that do not decode.
pub(crate) fn find_write_time(table: Table, row_key: &[u8], value: &[u8]) -> Option<Timestamp> {
    parse_origin(table, row_key, value).ok()?.written
}

#[allow(clippy::wildcard_enum_match_arm)]
fn parse_origin(table: Table, row_key: &[u8], value: &[u8]) -> Result<RowOrigin, PeerError> {
    // A row that the holders cannot merge is damaged, too.
    merge::merge_encoded(table, value.to_vec(), value.to_vec())?;
    let made = |row, data| RowOrigin { written: row, data, completion: None };
    if FULL_COPY_TABLES.contains(&table) {
        return Ok(made(None, None));
    }
    if table == Table::Object {
        let row: ObjectRow = table::decode(table, value)?;
        let written = Some(row.last_modified());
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

/// The first key, and the first key after these positions.
fn key_range(table: Table, positions: PartitionBounds) -> RowRange {
    if FULL_COPY_TABLES.contains(&table) { key::ALL } else { key::partition_range(positions) }
}

/// Whether a write quorum of each set has it. In every consistency mode, this means the quorum that overlaps with that
/// of reads.
fn has_write_quorum(sets: &[Replicas<'_>], has: impl Fn(&NodeId) -> bool) -> bool {
    sets.iter().all(|set| {
        let holders = set.nodes.iter().filter(|node| has(node)).count();
        holders + set.sync_quorum() > set.nodes.len()
    })
}

fn into_fingerprints(answer: Answer) -> Option<Vec<Fingerprint>> {
    answer.into_compared().into_fingerprints()
}
