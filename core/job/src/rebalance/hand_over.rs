//! Hands rows over to their new holders before this node removes them.
//!
//! Rows may go once a write quorum of their present holders has each of them, or something later. After an ordinary
//! change of the layout, that is already so. The comparison then costs a fingerprint for each partition, or the hashes
//! of its rows where something was written since. After `skip-dead-nodes`, it may not be so: a side that was only cut
//! off has continued to acknowledge writes.
//!
//! *Tombstones.* The present holders collect tombstones without asking this node. So a row that all of them lack either
//! never reached them, or was deleted. A young one never reached them, and is sent to them. An older one is not sent,
//! because that might revive a deleted object. The [judge] decides whether it goes, or is
//! [held back](doubtful_rows).
//!
//! *Unreferenced data.* Where a holder has an earlier row at the same key, nothing was deleted, and even an old row is
//! sent. But then its data must be there. If no holder's row names old data, the write was not acknowledged by a write
//! quorum of the holders. They may have dropped the data, and forgotten that they did. The same applies to parts that are
//! only in another completion of an upload, however young.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_base::{
    id::{NodeId, Position},
    time::Timestamp,
};
use mews_cluster::{
    effect::PeerError,
    node::{control, pace::WorkKind},
    quorum,
    task::{Cx, Reason},
    view::{AgreedTime, Replicas, View},
};
use mews_domain::pager::Pager;
use mews_store::{
    Answer, Batch, Guard, Op, Outcome, Read, Rows, Stored, Table,
    digest::{
        self, CompareQuery, FULL_COPY_TABLES, Fingerprint, FullRow, RowHash, RowKey, SHARDED_TABLES,
    },
    table::{
        self,
        key::{self, RowRange},
        queue::QueueItem,
        upload::IntentRow,
    },
};

use super::pending_row::{
    HolderFacts, PendingRow, RowVerdict, SendDecision, judge_damaged_row, mark_unreferenced,
};
use crate::{
    facts::{
        damage,
        offload_progress::{HandOverProgress, ResumePoint},
        references::request_restoration_op,
    },
    gc::own_drops::forget_drops,
    gc::remains::is_listed,
    pacing::{TimeSlice, rest_after_page},
    repair,
    row_origin::{RowOrigin, parse_origin},
    rows::commit_local,
    sync::{
        doubtful_rows,
        judge::{self, Judge, Testimony, Verdict},
    },
};

/// Partitions whose fingerprints are compared at a time: a question of 1 KiB, an answer of 2 KiB.
const PARTITIONS_PER_READ: usize = 64;

/// Rows per batch: at most some 1.3 MiB, with inline payloads or as pages of a manifest.
pub(super) const ROWS_PER_BATCH: usize = 32;

/// A node dials again soon after a connection has broken.
const RECONNECT_TIME: Duration = Duration::from_secs(2);

pub(super) struct HandOver<'a> {
    pub cx: &'a Cx,
    pub slice: TimeSlice,
    pub judge: Judge,
    /// Whether the operator has published the held rows: they go to the other nodes, deleted or
    /// not, and so does all data.
    pub restore: bool,
    /// The beginning of an earlier pass over all rows, which held none back, or only discarded ones. The holders then had each
    /// remaining row, or a later one. So a row that they lack now was deleted, and needs no second question.
    pub judged_since: Option<Timestamp>,
    /// Set while a node that returns after a skipped write quorum looks for
    /// [hidden writes](super::hidden_writes). The holders had all writes before this time.
    pub received: Option<Timestamp>,
}

type PartitionBounds = (Position, Position);

impl HandOver<'_> {
    /// Continues table by table, first those that others refer to. Returns false if the time slice ends first.
    pub(super) async fn run(&self, progress: &mut HandOverProgress) -> Result<bool, PeerError> {
        if progress.tables_done == 0 && progress.after.is_empty() {
            // A time in the future would vouch for holders that lose rows until then.
            progress.began = self.cx.view().agreed_time(self.cx.now()).map(AgreedTime::date);
            if let Some(received) = self.received {
                Box::pin(super::returned_buckets::settle_buckets(self.cx, received)).await?;
            }
        }
        let tables = [&FULL_COPY_TABLES[..], &SHARDED_TABLES[..]].concat();
        while let Some(table) = tables.get(progress.tables_done).copied() {
            for chunk in self.list_released(table).chunks(PARTITIONS_PER_READ) {
                let left = |positions: &&PartitionBounds| {
                    let (_, until) = key_range(table, **positions);
                    until.is_none_or(|until| until > progress.after)
                };
                let left: Vec<PartitionBounds> = chunk.iter().filter(left).copied().collect();
                let incomplete = self.find_incomplete(table, &left, progress).await?;
                let differing = BTreeSet::from_iter(self.find_differing(table, left).await?);
                for positions in differing.union(&incomplete).copied() {
                    let is_incomplete = incomplete.contains(&positions);
                    if !self.hand_over_partition(table, positions, is_incomplete, progress).await? {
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
        let ring = &self.cx.view().ring;
        let me = self.cx.view().node;
        if FULL_COPY_TABLES.contains(&table) {
            let member = ring.members().contains(&me);
            return if member { Vec::new() } else { vec![(Position(0), Position(0))] };
        }
        ring.partitions().filter(|(first, _)| !ring.holds(me, *first)).collect()
    }

    fn replica_sets(&self, table: Table, (first, _): PartitionBounds) -> Vec<Replicas<'_>> {
        let ring = &self.cx.view().ring;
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
        let ours = quorum::read_local(self.cx, question(&partitions)).await?;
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

    /// The partitions in which the holders' rows of this table may [name data](super::named_data) that the pass has not sent.
    async fn find_incomplete(
        &self,
        table: Table,
        partitions: &[PartitionBounds],
        progress: &HandOverProgress,
    ) -> Result<BTreeSet<PartitionBounds>, PeerError> {
        let mut incomplete = BTreeSet::new();
        // After a discard, missing rows count as deleted. But another node may have published their object meanwhile.
        let has_met_doubt = progress.has_kept_rows || self.judged_since.is_some();
        if has_met_doubt {
            for named in super::named_data::list_named_tables(table) {
                incomplete.extend(self.find_differing(*named, partitions.to_vec()).await?);
            }
        }
        Ok(incomplete)
    }

    /// Compares the rows of a partition, page by page.
    async fn hand_over_partition(
        &self,
        table: Table,
        positions: PartitionBounds,
        is_incomplete: bool,
        progress: &mut HandOverProgress,
    ) -> Result<bool, PeerError> {
        let (first, until) = key_range(table, positions);
        let sets = self.replica_sets(table, positions);
        debug_assert!(
            sets.iter().all(|set| !set.nodes.contains(&self.cx.view().node)),
            "the own copy proves nothing"
        );
        let mut page_start = first.max(progress.after.clone());
        let mut pager = Pager::local(self.cx, table, (page_start.clone(), until.clone()));
        while let Some(mut rows) = pager.next_page().await? {
            if self.cx.view().is_left_out {
                rows = forget_drops(self.cx, table, rows).await?;
            }
            self.hand_over_page(table, &sets, rows, progress).await?;
            let page_end = pager.next.clone().or_else(|| until.clone());
            if is_incomplete {
                let range = (page_start, page_end.clone());
                self.complete_owners(table, positions.0, range, progress).await?;
            }
            let Some(next) = page_end else { break };
            progress.after.clone_from(&next);
            page_start = next;
            if self.slice.is_over(self.cx) {
                return Ok(false);
            }
            rest_after_page(&pager, WorkKind::Maintenance).await;
        }
        Ok(true)
    }

    pub(super) async fn hand_over_page(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        rows: Rows,
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        for chunk in self.find_underreplicated(table, sets, rows).await.chunks(ROWS_PER_BATCH) {
            self.hand_over_with_retry(table, sets, chunk, progress).await?;
        }
        Ok(())
    }

    /// [`Self::hand_over_rows`]. The first rows of a pass that have to wait get a second try, and then mark its [`ResumePoint`].
    async fn hand_over_with_retry(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        rows: &[(Vec<u8>, Stored)],
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        let before = progress.clone();
        let mut result = self.hand_over_rows(table, sets, rows, progress).await;
        if before.waiting > 0 {
            return result;
        }
        if progress.waiting > 0 || result == Err(PeerError::Unreachable) {
            self.cx.sleep(RECONNECT_TIME, Reason("waiting for a new connection")).await;
            progress.waiting = 0;
            result = self.hand_over_rows(table, sets, rows, progress).await;
        }
        // Also after an error, because the number of waiting rows is stored then, too.
        if progress.waiting > 0 {
            self.mark_resume_point(before).await;
        }
        result
    }

    pub(super) async fn mark_resume_point(&self, before: HandOverProgress) {
        let mut point = self.cx.ask(control::Recall::<ResumePoint>::default()).await;
        point.record_wait(self.cx.view(), before);
        self.cx.ask(control::Remember(point)).await;
    }

    /// The rows that are not the same on a write quorum.
    async fn find_underreplicated(&self, table: Table, sets: &[Replicas<'_>], rows: Rows) -> Rows {
        if rows.is_empty() {
            return rows;
        }
        let hash =
            |(key, value): &(Vec<u8>, Stored)| (RowKey::from(key.clone()), RowHash::of(key, value));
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

    /// Sends rows to those of their holders that have neither them nor something later. Counts the rows that have to wait,
    /// and has the others judged.
    async fn hand_over_rows(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        rows: &[(Vec<u8>, Stored)],
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        let rows = &Box::pin(self.hold_hidden_writes(table, rows, progress)).await?;
        if rows.is_empty() {
            return Ok(());
        }
        let question = Testimony::ask_about(table, rows.iter().map(|(key, _)| key.clone()));
        let answers =
            self.read_from_all(sets, &question, |it| Some(Testimony::from_answer(it))).await;
        let mut full_rows = self.load_full_rows(table, rows, progress).await?;
        if self.restore && matches!(table, Table::Object | Table::Upload) {
            Box::pin(self.mark_unpublished(table, &mut full_rows)).await?;
        }
        mark_unreferenced(table, &mut full_rows, &answers);
        self.mark_dropped(sets, &mut full_rows).await;
        if table == Table::BlockRef {
            self.mark_listed(&mut full_rows, &answers).await?;
        }
        let has = self.send_rows(table, &full_rows, &answers).await;
        let all_answered =
            sets.iter().flat_map(|set| set.nodes).all(|node| answers.contains_key(node));
        let describe_holders = |at: usize| {
            let is_missing = |it: &Testimony| it.values.get(at).is_some_and(Option::is_none);
            HolderFacts {
                has_quorum: has_write_quorum(sets, |node| has.contains(&(*node, at))),
                all_answered,
                all_lack_key: answers.values().all(is_missing),
                void_cause: None,
            }
        };
        let mut facts: Vec<_> = (0..full_rows.len()).map(describe_holders).collect();
        self.mark_void(table, sets, &full_rows, &mut facts).await;
        let mut forgotten = Vec::new();
        let mut doubtful = Vec::new();
        for (((row_key, _), row), holders) in rows.iter().zip(&full_rows).zip(facts) {
            let verdict = match row {
                Some(row) => {
                    let if_missing = self.judge_row(self.choose_judge(row), row, &answers);
                    row.judge(table, holders, if_missing)
                }
                None if damage::is_damaged_here(self.cx, table, row_key).await => {
                    judge_damaged_row(holders)
                }
                // The row was removed meanwhile, or counts as waiting because it does not decode.
                None => continue,
            };
            debug_assert!(
                all_answered || matches!(verdict, RowVerdict::Delivered | RowVerdict::Wait),
                "{verdict:?} needs the answer of each holder"
            );
            match verdict {
                RowVerdict::Delivered | RowVerdict::Obsolete => {}
                RowVerdict::Wait => progress.waiting += 1,
                RowVerdict::Forget => {
                    forgotten.push(Op::Forget { table, key: row_key.clone() });
                    forgotten.extend(self.plan_part_cleanup(table, row_key));
                }
                RowVerdict::Hold => {
                    progress.has_kept_rows = true;
                    doubtful.extend(row.as_ref().map(|row| (&row.key[..], &row.value[..])));
                }
                RowVerdict::FollowOwner => progress.has_kept_rows = true,
                RowVerdict::Withhold => {
                    log::error!(
                        "cannot hand over damaged row {}, and no present holder has it; `mews \
                         status` shows what to do",
                        repair::describe_row(table, row_key)
                    );
                    damage::record_withholding(self.cx).await?;
                    progress.damaged += 1;
                }
            }
        }
        commit_local(self.cx, forgotten).await?;
        doubtful_rows::hold_back(self.cx, table, &doubtful).await?;
        progress.held = progress.held.max(doubtful.len() as u64);
        Ok(())
    }

    /// Queues the cleanup of a forgotten upload's parts. A layout may return their position to this
    /// node before an offload has removed the parts, which would then stay on all holders for good.
    fn plan_part_cleanup(&self, table: Table, row_key: &[u8]) -> Option<Op> {
        if table != Table::Upload {
            return None;
        }
        let position = key::position_of(row_key)?;
        let (_, upload) = key::parse_key_and_id(row_key)?;
        let job = QueueItem::TidyUpload { position, upload };
        Some(Op::Enqueue { due: self.cx.own_time().date(), job })
    }

    /// A write that began under the old layout can arrive after the earlier pass, which then proves nothing about its row.
    /// An eighth of the tombstone delay is for clocks that differ.
    fn choose_judge(&self, row: &PendingRow) -> Judge {
        let margin = self.cx.view().config.tombstone_delay / 8;
        match (self.judged_since, row.written) {
            (Some(since), Some(written)) if written.after(margin) <= since => {
                self.judge.after_hand_over(since)
            }
            _ => self.judge,
        }
    }

    fn judge_row(
        &self,
        judge: Judge,
        row: &PendingRow,
        answers: &BTreeMap<NodeId, Testimony>,
    ) -> Verdict {
        row.position().zip(row.written).map_or(Verdict::InDoubt, |(position, written)| {
            judge.judge_missing_row(self.cx.view(), position, written, answers)
        })
    }

    /// Keeps a restoration from sending old objects and uploads that the operator was not asked
    /// about. Clients may have deleted them on the holders while other rows were held.
    async fn mark_unpublished(
        &self,
        table: Table,
        rows: &mut [Option<PendingRow>],
    ) -> Result<(), PeerError> {
        let keys = rows.iter().flatten().map(|row| key::published_mark(table, &row.key));
        let keys: Vec<_> = keys.map(|mark| (Table::Meta, mark)).collect();
        let marks = quorum::get_local(self.cx, keys).await?;
        for (row, mark) in rows.iter_mut().flatten().zip(marks) {
            let is_old = row.written.is_some_and(|written| !judge::is_young(self.cx, written));
            let is_tombstone = digest::is_tombstone(table, &row.value).unwrap_or(false);
            row.may_be_deleted = mark.is_none() && is_old && !is_tombstone;
        }
        Ok(())
    }

    /// Lets old references in doubt be sent if the holders list their data. Its object lives, and may lack just this block.
    async fn mark_listed(
        &self,
        references: &mut [Option<PendingRow>],
        answers: &BTreeMap<NodeId, Testimony>,
    ) -> Result<(), PeerError> {
        for (at, row) in references.iter_mut().enumerate() {
            let is_missing = |it: &Testimony| it.values.get(at).is_some_and(Option::is_none);
            if let Some(row) = row.as_mut().filter(|row| row.may_be_deleted)
                && answers.values().all(is_missing)
                && self.judge_row(self.judge, row, answers) == Verdict::InDoubt
            {
                row.may_be_deleted = !is_listed(self.cx, &row.key, &row.value).await?;
            }
        }
        Ok(())
    }

    /// Marks rows as incomplete if the holders have dropped their data.
    async fn mark_dropped(&self, sets: &[Replicas<'_>], rows: &mut [Option<PendingRow>]) {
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
            let intent = intent.as_ref().and_then(|it| table::decode(Table::Intent, it).ok());
            if let (Some(IntentRow::Dropped), Some(row)) = (intent, &mut rows[*at]) {
                row.is_complete = false;
            }
        }
    }

    /// Sends each holder the rows that it lacks. Returns which holders then have which rows, or something later.
    async fn send_rows(
        &self,
        table: Table,
        rows: &[Option<PendingRow>],
        answers: &BTreeMap<NodeId, Testimony>,
    ) -> BTreeSet<(NodeId, usize)> {
        let mut has = BTreeSet::new();
        let mut calls = Vec::new();
        for (node, Testimony { values, .. }) in answers {
            let mut batch = Batch::new(self.cx.now().wall, Vec::new());
            let mut sent = Vec::new();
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
                        batch.ops.extend(row.plan_delete_marker(table));
                        sent.push(at);
                    }
                    SendDecision::Never => {}
                }
            }
            if !sent.is_empty() {
                if table == Table::BlockList {
                    // The references of a list that its holders lacked may be lost or dropped.
                    batch.ops.push(request_restoration_op());
                }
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

    /// The current rows on this node, with their payloads. `None` for damaged rows, and for those that were removed
    /// meanwhile.
    async fn load_full_rows(
        &self,
        table: Table,
        rows: &[(Vec<u8>, Stored)],
        progress: &mut HandOverProgress,
    ) -> Result<Vec<Option<PendingRow>>, PeerError> {
        let keys: Vec<RowKey> = rows.iter().map(|(key, _)| RowKey::from(key.clone())).collect();
        let question = CompareQuery::Rows { table, keys, bytes: usize::MAX };
        let found = quorum::read_local(self.cx, Read::Compare(question)).await?;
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
                progress.waiting += 1;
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
        let is_young = |made: Timestamp| judge::is_young(self.cx, made);
        let RowOrigin { written, data, completion } = parse_origin(table, key, &value)?;
        let is_row_young = written.is_none_or(is_young);
        let is_data_young = data.is_none_or(|data| is_young(data.stamp().wall()));
        Ok(PendingRow {
            key: key.to_vec(),
            value: value.into_vec(),
            inline,
            may_be_deleted: !self.restore && !is_row_young,
            is_complete: self.restore || !partial || is_data_young,
            may_lack_data: !(self.restore || (self.judge.has_skipped_quorum && is_row_young)),
            is_data_young,
            written,
            data,
            completion,
        })
    }

    /// The answers of the members of these sets. Members that do not answer are omitted, and so are those whose clocks the
    /// view lacks: without them, old rows might look young.
    pub(super) async fn read_from_all<'s, T>(
        &self,
        sets: impl IntoIterator<Item = &'s Replicas<'s>>,
        read: &Read,
        parse: impl Fn(Answer) -> Option<T>,
    ) -> BTreeMap<NodeId, T> {
        let View { node: me, peers, .. } = self.cx.view();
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

/// The first key, and the first key after these positions.
fn key_range(table: Table, positions: PartitionBounds) -> RowRange {
    if FULL_COPY_TABLES.contains(&table) { key::ALL } else { key::partition_range(positions) }
}

/// Whether a write quorum of each set has it. In every consistency mode, this means the quorum that overlaps with that
/// of reads.
pub(super) fn has_write_quorum(sets: &[Replicas<'_>], has: impl Fn(&NodeId) -> bool) -> bool {
    sets.iter().all(|set| {
        let holders = set.nodes.iter().filter(|node| has(node)).count();
        holders + set.sync_quorum() > set.nodes.len()
    })
}

fn into_fingerprints(answer: Answer) -> Option<Vec<Fingerprint>> {
    answer.into_compared().into_fingerprints()
}
