//! Removes rows that were deleted without this node.
//!
//! A tombstone is collected once all holders have it. But a database that was restored from a copy
//! lacks the tombstones that came after it, and a node without a role does not delay their
//! collection. Such a database may contain objects that were deleted long ago. Other nodes do not
//! fetch rows of a recovering node. At the end of its recovery, it removes what was deleted.
//!
//! The [judge] decides about each old row that none of its other holders has, nor a later one at
//! its key. Among [foreign](origin) rows, it also decides about the young ones.
//!
//! The others may have an earlier row at the key: that of the last acknowledged write, or its
//! tombstone. This node had it too, or would have fetched it, but the later row replaced it here.
//! So it fetches theirs before it vouches. Otherwise, the others would fetch a row whose data they
//! have dropped, and lose the acknowledged one.
//!
//! References to blocks are removed only if no holder lists their data either, so that no remaining
//! object loses its blocks.
//!
//! An object or upload that is in doubt is [held back](held_rows) for the operator.
//!
//! The judge knows only the history of this database, but recovering nodes fetch each other's rows.
//! After such a fetch, an object is also held back if another holder holds it back, or does not
//! answer and may yet do so. Removing the object would drop its data on that holder too.
//!
//! Only a replica that reads rely on keeps and spreads a row that too few others have reported
//! missing. It may be one of those that have acknowledged it. With
//! `consistency_mode = "dangerous"`, it may have done so alone.

use std::collections::BTreeMap;

use mews_base::{
    id::{NodeId, Position},
    time::Timestamp,
};
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    rpc::{RPC_TIMEOUT, RPC_TIMEOUT_MAX},
    task::{PageKind, Reason},
    view::{Consistency, View},
};
use mews_domain::{
    pager::{PAGE_ROWS, Pager},
    pages::split_into_pages,
};
use mews_store::{
    Batch, Guard, Op, Outcome, Rows, Stored, Table,
    digest::{CompareQuery, RowHash, RowKey, SHARDED_TABLES},
    table::{
        self,
        block::BlockRefRow,
        key, merge,
        object::{Content, ObjectRow},
        queue::QueueItem,
        upload::UploadRow,
    },
};

use super::{
    SyncError, SyncRun,
    compare::{PositionRange, key_range, split_positions},
    pending_markers::is_pending_marker,
};
use crate::{
    gc::{
        drop_replicated::DataRef,
        remains::{DataRemains, read_remains},
    },
    pacing::{rest_after_page, run_concurrently},
    returning::{
        held_rows,
        judge::{self, Judge, Testimony, Verdict},
        origin,
    },
    row_origin,
    rows::{commit_local, remove_op},
};

/// Rows that objects and uploads refer to at their own position are removed with them. References
/// to blocks are at other positions. Where this node is no holder, each row is compared by itself.
const HOLDER_TABLES: [Table; 5] =
    [Table::Object, Table::Upload, Table::BlockRef, Table::Part, Table::Manifest];

/// References whose data is checked concurrently.
const CONCURRENT_CHECKS: usize = 16;

/// Bytes of rows per check, some 50,000 rows. Each check waits as long as writes may be in flight.
const SUSPECT_BYTES_MAX: usize = 16 << 20;

/// Suspect rows, sorted by the responses of the other holders.
#[derive(Default)]
struct SuspectVerdicts<'s> {
    /// Deleted, or never acknowledged.
    deleted: Vec<&'s SuspectRow>,
    /// The keys of the rows that leave their table, at which other holders have earlier ones.
    earlier: BTreeMap<NodeId, Vec<RowKey>>,
    /// Deleted, or the only copies.
    doubtful: Vec<&'s SuspectRow>,
}

/// A row that another holder lacks.
struct SuspectRow {
    range: PositionRange,
    key: Vec<u8>,
    value: Vec<u8>,
    written: Timestamp,
}

impl SuspectRow {
    fn size(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.value.len()
    }

    /// Whether a holder has neither this row nor a later one, but `theirs`.
    fn is_unknown_to(&self, theirs: Option<&Stored>) -> bool {
        let Some(theirs) = theirs else { return true };
        let Stored::Sound(theirs) = theirs else { return false };
        // In the other tables, all rows at a key are of one write.
        matches!(self.range.0, Table::Object | Table::Part | Table::Manifest)
            && merge::merge_encoded(self.range.0, theirs.clone(), self.value.clone())
                .is_ok_and(|merged| merged != *theirs)
    }

    /// Removes the row. If this node is its holder, also queues the cleanup of what it refers to.
    fn removal_ops(&self, view: &View, now: Timestamp) -> Vec<Op> {
        let table = self.range.0;
        let key = self.key.clone();
        if !view.ring.holds(view.node, self.range.1) {
            return vec![Op::Forget { table, key }];
        }
        match key::parse_key_and_id(&key).filter(|_| table == Table::Upload) {
            // The upload was aborted or completed: its object may exist.
            Some((_, upload)) => {
                let job = QueueItem::TidyUpload { position: self.range.1, upload };
                vec![Op::Forget { table, key }, Op::Enqueue { due: now, job }]
            }
            None => vec![remove_op(table, key)],
        }
    }
}

impl SyncRun<'_> {
    /// Removes rows that were deleted without this node, once it has fetched those of the others.
    /// Returns false if a peer has stopped answering, and this has to be retried: once this node
    /// counts as complete, the others fetch all its rows.
    pub(super) async fn remove_deleted(
        &self,
        partitions: impl Iterator<Item = (Position, Position)>,
    ) -> Result<bool, PeerError> {
        let may_have_written_alone = origin::may_have_written_alone(self.cx).await?;
        let mut judge = Judge::load(self.cx).await?;
        judge.has_skipped_quorum |= may_have_written_alone;
        let mut all = true;
        let mut by_peer: BTreeMap<NodeId, Vec<PositionRange>> = BTreeMap::new();
        for (first, last) in partitions {
            let ring = &self.cx.view().ring;
            let holds = ring.holds(self.cx.view().node, first);
            let tables = if holds { &HOLDER_TABLES[..] } else { &SHARDED_TABLES[..] };
            let readers = ring.replicas(first).nodes;
            // All members have been asked about the tables of which each has a full copy.
            if let Some(peer) = readers.iter().find(|node| self.complete_peers.contains_key(node)) {
                let ranges = by_peer.entry(*peer).or_default();
                ranges.extend(tables.iter().map(|table| (*table, first, last)));
            }
        }
        for (peer, ranges) in by_peer {
            match self.check_against_peer(judge, peer, ranges).await {
                Err(SyncError::Local(error)) => return Err(error),
                Err(SyncError::Peer(error)) => {
                    log::info!("sync: cannot get the deletions of node {peer}: {error}");
                    all = false;
                }
                Ok(()) => {}
            }
        }
        if all && may_have_written_alone {
            // The remaining rows stay in doubt for a hand-over, or for another recovery. An earlier
            // mark would hold back the young rows too, which the others can simply fetch.
            commit_local(self.cx, vec![origin::mark_foreign_op(self.cx)]).await?;
        }
        Ok(all)
    }

    /// Finds old rows that `peer` lacks in these ranges, and checks them.
    async fn check_against_peer(
        &self,
        judge: Judge,
        peer: NodeId,
        ranges: Vec<PositionRange>,
    ) -> Result<(), SyncError> {
        let mut level = ranges;
        let mut positions = Vec::new();
        while !level.is_empty() {
            let differs =
                self.find_differing(peer, &level, |theirs, ours| ours.rows > 0 && theirs != ours);
            let differs = differs.await?;
            level = Vec::new();
            for (range, _) in differs {
                match split_positions(range) {
                    Some(parts) => level.extend(parts),
                    None => positions.push(range),
                }
            }
        }
        let mut suspects = Vec::new();
        for at in positions {
            let (table, position, _) = at;
            let (from, until) = key_range(table, position);
            let range = (from.into_vec(), until.map(RowKey::into_vec));
            let mut pager = Pager::local(self.cx, table, range);
            while let Some(rows) = pager.next_page().await? {
                suspects.extend(self.find_suspects(judge, peer, at, rows).await?);
                if suspects.iter().map(SuspectRow::size).sum::<usize>() >= SUSPECT_BYTES_MAX {
                    self.resolve_suspects(judge, std::mem::take(&mut suspects)).await?;
                }
                rest_after_page(&pager, WorkKind::Backlog).await;
            }
        }
        self.resolve_suspects(judge, suspects).await
    }

    /// The rows that `peer` lacks or has differently, and that are foreign, or so old that their
    /// tombstones may have been collected.
    async fn find_suspects(
        &self,
        judge: Judge,
        peer: NodeId,
        range: PositionRange,
        rows: Rows,
    ) -> Result<Vec<SuspectRow>, SyncError> {
        let suspect = |(key, value): (Vec<u8>, Stored)| {
            let value = value.sound()?;
            let written = find_live_write_time(range.0, &key, &value)?;
            let is_suspect = judge.has_foreign_rows || !judge::is_young(self.cx, written);
            is_suspect.then_some(SuspectRow { range, key, value, written })
        };
        let old: Vec<SuspectRow> = rows.into_iter().filter_map(suspect).collect();
        if old.is_empty() {
            return Ok(old);
        }
        let hash =
            |row: &SuspectRow| (RowKey::from(row.key.clone()), RowHash::of(&row.key, &row.value));
        let question = CompareQuery::Same { table: range.0, rows: old.iter().map(hash).collect() };
        let same = self.send_question(peer, question).await?.into_flags().unwrap_or_default();
        Ok(old.into_iter().zip(same).filter(|(_, is_same)| !is_same).map(|(row, _)| row).collect())
    }

    /// Removes the rows that were deleted.
    async fn resolve_suspects(
        &self,
        judge: Judge,
        suspects: Vec<SuspectRow>,
    ) -> Result<(), SyncError> {
        if suspects.is_empty() {
            return Ok(());
        }
        // A write in flight may have reached this node first.
        self.cx.sleep(RPC_TIMEOUT_MAX + RPC_TIMEOUT, Reason("writes under way")).await;
        let mut removed = 0;
        let mut held = 0;
        for chunk in
            suspects.chunk_by(|a, b| a.range == b.range).flat_map(|rows| rows.chunks(PAGE_ROWS))
        {
            let Some((table, ..)) = chunk.first().map(|row| row.range) else { continue };
            let SuspectVerdicts { mut deleted, earlier, doubtful } =
                self.judge_rows(judge, chunk).await?;
            if table == Table::BlockRef {
                deleted = self.filter_unlisted(deleted).await;
            }
            removed += deleted.len();
            let kind = PageKind::at(self.cx.view().node, "remove deleted rows");
            for page in split_into_pages(self.cx, kind, &deleted) {
                self.remove_rows(page).await?;
            }
            let doubtful: Vec<_> =
                doubtful.iter().map(|row| (&row.key[..], &row.value[..])).collect();
            held_rows::hold_back(self.cx, table, &doubtful).await?;
            held += doubtful.len();
            for (node, keys) in earlier {
                self.fetch_rows(node, table, keys, 1).await?;
            }
        }
        if removed > 0 {
            log::info!("sync: removed {removed} rows that were deleted while this node was down");
        }
        if held > 0 {
            log::warn!(
                "sync: holding back {held} objects and uploads that no other node has; see `mews \
                 status`"
            );
        }
        Ok(())
    }

    /// Asks the other holders about rows of one position.
    async fn judge_rows<'s>(
        &self,
        judge: Judge,
        rows: &'s [SuspectRow],
    ) -> Result<SuspectVerdicts<'s>, SyncError> {
        let mut judged = SuspectVerdicts::default();
        let Some((table, position, _)) = rows.first().map(|row| row.range) else {
            return Ok(judged);
        };
        let ring = &self.cx.view().ring;
        // One read, because a row moves between its table and the held rows.
        let keys = rows.iter().map(|row| (table, row.key.clone()));
        let held_keys = rows.iter().map(|row| (Table::Meta, key::held_row(table, &row.key)));
        let read = Testimony::ask_about_rows(keys.chain(held_keys));
        let holders =
            ring.holders(position).into_iter().filter(|node| *node != self.cx.view().node);
        let calls: Vec<_> = holders.map(|node| (node, self.cx.read(node, read.clone()))).collect();
        let other_holders = calls.len();
        let mut answers = BTreeMap::new();
        for (node, call) in calls {
            let answer = match call.await {
                Ok(answer) => answer,
                // A retry would find the same damaged row. It is no evidence for either case.
                Err(PeerError::Store(_)) => continue,
                Err(error) if self.complete_peers.contains_key(&node) => {
                    return Err(SyncError::Peer(error));
                }
                Err(_) => continue,
            };
            answers.insert(node, Testimony::from_answer(answer));
        }
        let holds = ring.holds(self.cx.view().node, position);
        let may_drop_fetched_data =
            holds && table == Table::Object && origin::UNJUDGED_ROWS.exists(self.cx).await?;
        let is_dangerous = self.cx.view().config.consistency == Consistency::Dangerous;
        let replicas = ring.replicas(position);
        let reports = answers.keys().filter(|node| replicas.nodes.contains(node)).count();
        let may_hold_back = matches!(table, Table::Object | Table::Upload)
            && if replicas.nodes.contains(&self.cx.view().node) {
                !is_dangerous && reports >= replicas.sync_quorum()
            } else {
                reports > 0
            };
        for (at, row) in rows.iter().enumerate() {
            let is_unknown = answers.values().all(|answer| {
                answer.values.get(at).is_some_and(|theirs| row.is_unknown_to(theirs.as_ref()))
            });
            let earlier =
                answers.iter().filter(|(_, it)| it.values.get(at).is_some_and(Option::is_some));
            let earlier: Vec<NodeId> = earlier.map(|(node, _)| *node).collect();
            // A holder removes parts and manifests with their object or upload, unless a peer has
            // an earlier row.
            let is_alone =
                !holds || !matches!(table, Table::Part | Table::Manifest) || !earlier.is_empty();
            if !is_unknown || !is_alone {
                continue;
            }
            if judge.judge_missing_row(self.cx.view(), position, row.written, &answers)
                == Verdict::Deleted
            {
                let others: Vec<NodeId> = answers.keys().copied().collect();
                if table == Table::Object
                    && is_pending_marker(self.cx, &row.key, &row.value, &others).await?
                {
                    continue;
                }
                let lacks_held_row = |answer: &Testimony| {
                    answer.values.get(rows.len() + at).is_some_and(Option::is_none)
                };
                let may_be_held_elsewhere =
                    answers.len() < other_holders || !answers.values().all(lacks_held_row);
                if may_drop_fetched_data && may_be_held_elsewhere {
                    judged.doubtful.push(row);
                } else {
                    judged.deleted.push(row);
                }
                for node in earlier.into_iter().filter(|_| holds) {
                    judged.earlier.entry(node).or_default().push(row.key.clone().into());
                }
            } else if may_hold_back && earlier.is_empty() {
                judged.doubtful.push(row);
            }
        }
        Ok(judged)
    }

    /// The references whose data no holder lists.
    async fn filter_unlisted<'s>(&self, rows: Vec<&'s SuspectRow>) -> Vec<&'s SuspectRow> {
        let mut checks = Vec::new();
        for row in rows {
            checks.push(async move {
                let is_gone = self.is_unlisted(row).await.inspect_err(|error| {
                    log::debug!(
                        "sync: keeping a reference whose data may still be in use: {error}"
                    );
                });
                Ok::<_, !>((is_gone == Ok(true)).then_some(row))
            });
        }
        let Ok(unlisted) = run_concurrently(CONCURRENT_CHECKS, checks).await;
        unlisted.into_iter().flatten().collect()
    }

    async fn is_unlisted(&self, row: &SuspectRow) -> Result<bool, PeerError> {
        let cx = self.cx;
        let view = self.cx.view();
        let reference = table::decode(Table::BlockRef, &row.value)?;
        let (BlockRefRow::Live { owner: Some(owner) }, Some((_, data))) =
            (reference, key::parse_block_ref(&row.key))
        else {
            return Ok(false);
        };
        let list = Pager::local(cx, Table::BlockList, key::data_range(owner, data));
        if view.ring.holds(view.node, owner) && list.has_rows().await? {
            // This node lists the data, and the reference is removed with it.
            return Ok(false);
        }
        let mut holders = view.ring.possible_holders(owner);
        holders.retain(|node| *node != view.node);
        let data = DataRef { cx, position: owner, id: data };
        Ok(read_remains(data, &holders).await? == DataRemains::Nothing)
    }

    /// Removes rows, unless they were written again.
    async fn remove_rows(&self, rows: &[&SuspectRow]) -> Result<(), PeerError> {
        let now = self.cx.own_time().date();
        let batch = |rows: &[&SuspectRow]| {
            let ops: Vec<Op> =
                rows.iter().flat_map(|row| row.removal_ops(self.cx.view(), now)).collect();
            let unchanged = rows.iter().map(|row| Guard::Unchanged {
                table: row.range.0,
                key: row.key.clone(),
                value: Stored::Sound(row.value.clone()),
            });
            Batch { guards: unchanged.collect(), ..Batch::new(now, ops) }
        };
        if let Outcome::Refused { .. } = self.cx.commit(self.cx.view().node, batch(rows)).await? {
            for row in rows {
                self.cx.commit(self.cx.view().node, batch(&[row])).await?;
            }
        }
        Ok(())
    }
}

/// When a row was written. `None` for tombstones, and for rows that do not decode.
fn find_live_write_time(table: Table, row_key: &[u8], value: &[u8]) -> Option<Timestamp> {
    let id = if table == Table::Object {
        let row: ObjectRow = table::decode(table, value).ok()?;
        return (row.content != Content::Deleted).then(|| row.stamped_at());
    } else if table == Table::Upload {
        let row: UploadRow = table::decode(table, value).ok()?;
        key::parse_key_and_id(row_key).filter(|_| row.is_open()).map(|parts| parts.1)
    } else if table == Table::BlockRef {
        let row: BlockRefRow = table::decode(table, value).ok()?;
        key::parse_block_ref(row_key).filter(|_| row.is_live()).map(|parts| parts.1)
    } else {
        return row_origin::find_write_time(table, row_key, value);
    };
    id.map(|id| id.stamp().wall())
}
