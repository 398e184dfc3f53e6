//! Removes rows that were deleted without this node.
//!
//! A tombstone is collected once all holders have it. But a database that was restored from a copy
//! lacks the tombstones that came after it, and a node without a role does not delay their
//! collection. Such a database may contain objects that were deleted long ago. Other nodes do not
//! fetch rows of a recovering node. At the end of its recovery, it removes what was deleted.
//!
//! This pass finds each old row that a peer lacks, and among [foreign](origin) rows also the young
//! ones. It asks the other holders about them, and carries out the
//! [answer](crate::returning::decision).
//!
//! The others may have an earlier row at the key: that of the last acknowledged write, or its
//! tombstone. This node had it too, or would have fetched it, but the later row replaced it here.
//! So it fetches theirs before it vouches. Otherwise, the others would fetch a row whose data they
//! have dropped, and lose the acknowledged one.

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
    table::{self, block::BlockRefRow, key, object::ObjectRow},
    tombstone,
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
    report::note,
    returning::{
        decision::{Answer, decide_after_sending},
        evidence::{Evidence, Finding, HolderRow, Occasion, Reports, Role, RowState},
        held_rows,
        judge::{self, Judge, Testimony},
        origin, plan_part_cleanup,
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

/// A suspect row, after the other holders have answered.
struct ExaminedRow<'s> {
    row: &'s SuspectRow,
    evidence: Evidence,
    /// The holders that have an earlier row at its key.
    earlier: Vec<NodeId>,
}

/// A row that another holder lacks.
struct SuspectRow {
    range: PositionRange,
    key: Vec<u8>,
    value: Vec<u8>,
    written: Timestamp,
    state: RowState,
}

impl SuspectRow {
    fn size(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.value.len()
    }

    /// Removes the row. If this node is its holder, also queues the cleanup of what it refers to.
    fn removal_ops(&self, view: &View, now: Timestamp) -> Vec<Op> {
        let table = self.range.0;
        let key = self.key.clone();
        if !view.ring.holds(view.node, self.range.1) {
            return vec![Op::Forget { table, key }];
        }
        match plan_part_cleanup(table, &key, now) {
            // A plain removal would drop the parts, but the upload's object may exist.
            Some(cleanup) => vec![Op::Forget { table, key }, cleanup],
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
        let judge = Judge::load_for_recovery(self.cx).await?;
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
        if all && judge.may_have_written_alone {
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
            let (written, state) = classify_row(range.0, &key, &value)?;
            let is_suspect = judge.has_foreign_rows || !judge::is_young(self.cx, written);
            is_suspect.then_some(SuspectRow { range, key, value, written, state })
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
            let mut deleted = Vec::new();
            let mut doubtful = Vec::new();
            let mut refetched: BTreeMap<NodeId, Vec<RowKey>> = BTreeMap::new();
            for ExaminedRow { row, evidence, earlier } in self.examine_rows(judge, chunk).await? {
                match decide_after_sending(&evidence) {
                    Answer::Spread | Answer::Leave(_) => continue,
                    Answer::Wait => return Err(SyncError::Peer(PeerError::Unreachable)),
                    Answer::Hold => doubtful.push((&row.key[..], &row.value[..])),
                    Answer::Forget => deleted.push(row),
                }
                if evidence.occasion != Occasion::Recovery(Role::FormerHolder) {
                    for node in earlier {
                        refetched.entry(node).or_default().push(row.key.clone().into());
                    }
                }
            }
            removed += deleted.len();
            let kind = PageKind::at(self.cx.view().node, "remove deleted rows");
            for page in split_into_pages(self.cx, kind, &deleted) {
                self.remove_rows(page).await?;
            }
            held_rows::hold_back(self.cx, table, &doubtful).await?;
            held += doubtful.len();
            for (node, keys) in refetched {
                self.fetch_rows(node, table, keys, 1).await?;
            }
        }
        if removed > 0 {
            log::info!("sync: removed {removed} rows that were deleted while this node was down");
        }
        if held > 0 {
            note!(
                "sync: holding back {held} objects and uploads that no other node has; see `mews \
                 status`"
            );
        }
        Ok(())
    }

    /// Asks the other holders about rows of one position.
    async fn examine_rows<'s>(
        &self,
        judge: Judge,
        rows: &'s [SuspectRow],
    ) -> Result<Vec<ExaminedRow<'s>>, SyncError> {
        let Some((table, position, _)) = rows.first().map(|row| row.range) else {
            return Ok(Vec::new());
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
        let responders: Vec<NodeId> = answers.keys().copied().collect();
        let shared = describe_position(self.cx.view(), judge, table, position, &responders);
        let may_be_fetched = shared.occasion != Occasion::Recovery(Role::FormerHolder)
            && table == Table::Object
            && origin::UNJUDGED_ROWS.exists(self.cx).await?;
        let mut examined = Vec::new();
        for (at, row) in rows.iter().enumerate() {
            let mut theirs = answers.values().filter_map(|it| it.values.get(at)?.as_ref());
            let mut evidence = Evidence {
                state: row.state,
                is_overruled: row.state == RowState::Tombstone
                    && theirs.any(|it| judge::overrules_deletion(self.cx.view(), it, row.written)),
                is_young: judge::is_young(self.cx, row.written),
                holders_row: HolderRow::compare_all(table, &row.value, answers.values(), at),
                verdict: judge.judge_missing_row(self.cx.view(), position, row.written, &answers),
                postdates_layout: judge.postdates_layout(
                    self.cx.view(),
                    row.written,
                    answers.values(),
                ),
                ..shared
            };
            if may_be_fetched {
                let lacks_held_row = |it: &Testimony| it.values.get(rows.len() + at) == Some(&None);
                evidence.is_held_elsewhere = match answers.values().all(lacks_held_row) {
                    true if answers.len() < other_holders => Finding::Unanswered,
                    is_held_nowhere => (!is_held_nowhere).into(),
                };
            }
            if table == Table::Object && decide_after_sending(&evidence) == Answer::Wait {
                let is_pending = is_pending_marker(self.cx, &row.key, &row.value, &responders);
                evidence.is_pending_marker = is_pending.await?.into();
            }
            let has_earlier = |node: &&NodeId| {
                HolderRow::compare(table, &row.value, &answers[node], at) == HolderRow::Earlier
            };
            let earlier = responders.iter().filter(has_earlier).copied().collect();
            examined.push(ExaminedRow { row, evidence, earlier });
        }
        if table == Table::BlockRef {
            self.ask_if_listed(&mut examined).await;
        }
        Ok(examined)
    }

    async fn ask_if_listed(&self, references: &mut [ExaminedRow<'_>]) {
        let mut checks = Vec::new();
        for ExaminedRow { row, evidence, .. } in references {
            if decide_after_sending(evidence) != Answer::Wait {
                continue;
            }
            checks.push(async move {
                evidence.is_listed = self.find_list(row).await.unwrap_or_else(|error| {
                    log::debug!("sync: keeping a reference whose data may be in use: {error}");
                    Finding::Unanswered
                });
                Ok::<_, !>(())
            });
        }
        let Ok(_) = run_concurrently(CONCURRENT_CHECKS, checks).await;
    }

    /// Unlike a hand-over, this also asks former holders and counts an unfinished write, because a
    /// "no" removes the reference at once.
    async fn find_list(&self, row: &SuspectRow) -> Result<Finding, PeerError> {
        let cx = self.cx;
        let view = self.cx.view();
        let reference = table::decode(Table::BlockRef, &row.value)?;
        let (BlockRefRow::Live { owner: Some(owner) }, Some((_, data))) =
            (reference, key::parse_block_ref(&row.key))
        else {
            return Ok(Finding::Unanswered);
        };
        let list = Pager::local(cx, Table::BlockList, key::data_range(owner, data));
        if view.ring.holds(view.node, owner) && list.has_rows().await? {
            // This node lists the data, and the reference is removed with it.
            return Ok(Finding::Yes);
        }
        let mut holders = view.ring.possible_holders(owner);
        holders.retain(|node| *node != view.node);
        let data = DataRef { cx, position: owner, id: data };
        Ok((read_remains(data, &holders).await? != DataRemains::Nothing).into())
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

/// The evidence that all rows of a position share, after these other holders have answered.
fn describe_position(
    view: &View,
    judge: Judge,
    table: Table,
    position: Position,
    responders: &[NodeId],
) -> Evidence {
    let replicas = view.ring.replicas(position);
    let role = if replicas.nodes.contains(&view.node) {
        Role::Replica
    } else if view.ring.holds(view.node, position) {
        Role::Holder
    } else {
        Role::FormerHolder
    };
    Evidence {
        has_foreign_rows: judge.has_foreign_rows,
        is_dangerous: view.config.consistency == Consistency::Dangerous,
        reports: match responders.iter().filter(|node| replicas.nodes.contains(node)).count() {
            0 => Reports::None,
            count if count < replicas.sync_quorum() => Reports::Some,
            _ => Reports::ReadQuorum,
        },
        ..Evidence::new(Occasion::Recovery(role), table)
    }
}

/// When a row was written, and whether it is live. `None` for rows that do not decode, and for
/// tombstones that always spread.
fn classify_row(table: Table, row_key: &[u8], value: &[u8]) -> Option<(Timestamp, RowState)> {
    let written = row_origin::find_write_time(table, row_key, value)?;
    if table == Table::Intent || !tombstone::is_tombstone(table, value).ok()? {
        return Some((written, RowState::Live));
    }
    let row: ObjectRow = table::decode(table, value).ok().filter(|_| table == Table::Object)?;
    // The two rows of a delete marker must share one fate, but would be judged separately.
    let is_marker = row.to_version_row(row_key, false).is_some();
    (!is_marker).then_some((written, RowState::Tombstone))
}
