//! Sends a batch of rows that a [hand-over](super::hand_over) has found on too few holders, and
//! carries out the verdict on each row.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{id::NodeId, time::Timestamp};
use mews_cluster::{effect::PeerError, quorum, view::Replicas};
use mews_store::{
    Batch, Guard, Op, Outcome, Read, Stored, Table,
    digest::{CompareQuery, FullRow, RowKey},
    table::{self, key, queue::QueueItem, upload::IntentRow},
    tombstone,
};

use super::hand_over::{HandOver, has_write_quorum};
use crate::{
    facts::{damage, offload_progress::HandOverProgress, references::request_restoration_op},
    gc::remains::is_listed,
    repair,
    returning::{
        held_rows,
        judge::{self, Judge, Testimony, Verdict},
        pending_row::{
            HolderFacts, PendingRow, RowVerdict, SendDecision, judge_damaged_row,
            mark_foreign_promotions, mark_unreferenced,
        },
    },
    row_origin::{RowOrigin, parse_origin},
    rows::commit_local,
};

impl HandOver<'_> {
    /// Sends rows to those of their holders that have neither them nor something later. Counts the
    /// rows that have to wait, and has the others judged.
    pub(super) async fn hand_over_rows(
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
        if table == Table::Object {
            mark_foreign_promotions(&mut full_rows, &answers);
        }
        self.mark_dropped(sets, &mut full_rows).await;
        if table == Table::BlockRef {
            self.mark_listed(&mut full_rows, &answers).await?;
        }
        let completions = self.plan_completions(table, rows).await?;
        let has = self.send_rows(table, &completions, &full_rows, &answers).await;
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
        held_rows::hold_back(self.cx, table, &doubtful).await?;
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

    /// A write that began under the old layout can arrive after the earlier pass, which then proves
    /// nothing about its row. An eighth of the tombstone delay is for clocks that differ.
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
            let is_tombstone = tombstone::is_tombstone(table, &row.value).unwrap_or(false);
            row.may_be_deleted = mark.is_none() && is_old && !is_tombstone;
        }
        Ok(())
    }

    /// Lets old references in doubt be sent if the holders list their data. Its object lives, and
    /// may lack just this block.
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

    /// Sends each holder the rows that it lacks, after `first_ops`. Returns which holders then have
    /// which rows, or something later.
    async fn send_rows(
        &self,
        table: Table,
        first_ops: &[Op],
        rows: &[Option<PendingRow>],
        answers: &BTreeMap<NodeId, Testimony>,
    ) -> BTreeSet<(NodeId, usize)> {
        let mut has = BTreeSet::new();
        let mut calls = Vec::new();
        for (node, Testimony { values, .. }) in answers {
            let mut batch = Batch::new(self.cx.now().wall, first_ops.to_vec());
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
                        batch.ops.extend(row.plan_version_row(table));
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

    /// The current rows on this node, with their payloads. `None` for damaged rows, and for those
    /// that were removed meanwhile.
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
}
