//! Sends a batch of rows that a [hand-over](super::hand_over) has found on too few holders, and
//! carries out the [answer](crate::returning::decision) for each row.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{id::NodeId, time::Timestamp};
use mews_cluster::{effect::PeerError, quorum, view::Replicas};
use mews_store::{
    Batch, Op, Outcome, Read, Stored, Table,
    digest::{CompareQuery, FullRow, RowKey},
    table::{self, key, upload::IntentRow},
    tombstone,
};

use super::hand_over::{HandOver, has_write_quorum};
use crate::{
    facts::{damage, offload_progress::HandOverProgress, references::request_restoration_op},
    gc::remains::is_listed,
    repair,
    report::{NEXT_RUN, fail, note},
    returning::{
        decision::{Answer, LeftTo, decide_after_sending, decide_before_sending, may_be_deleted},
        evidence::{Evidence, HolderRow, Occasion, Purpose, RowState},
        held_rows,
        judge::{self, Judge, Testimony, Verdict},
        pending_row::PendingRow,
        plan_part_cleanup,
    },
    row_origin::parse_origin,
    rows::commit_local,
};

/// What each holder that has answered has at the keys of a batch.
struct Answers {
    by_holder: BTreeMap<NodeId, Testimony>,
    are_complete: bool,
}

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
        let by_holder =
            self.read_from_all(sets, &question, |it| Some(Testimony::from_answer(it))).await;
        let mut holders = sets.iter().flat_map(|set| set.nodes);
        let are_complete = holders.all(|node| by_holder.contains_key(node));
        let answers = Answers { by_holder, are_complete };
        let mut pending = self.load_full_rows(table, rows, &answers, progress).await?;
        if self.purpose == Purpose::Publication && matches!(table, Table::Object | Table::Upload) {
            Box::pin(self.ask_if_published(table, &mut pending)).await?;
        }
        self.ask_if_dropped(sets, &mut pending).await;
        if table == Table::BlockRef {
            self.ask_if_listed(&mut pending, &answers).await?;
        }

        let completions = self.plan_completions(table, rows).await?;
        let has = self.send_rows(table, &completions, &pending, &answers).await;
        for (at, row) in pending.iter_mut().enumerate() {
            let Some(row) = row else { continue };
            row.evidence.has_quorum = has_write_quorum(sets, |node| has.contains(&(*node, at)));
        }
        self.ask_if_void(table, sets, &mut pending).await;

        let mut forgotten = Vec::new();
        let mut doubtful = Vec::new();
        for (at, ((row_key, _), row)) in rows.iter().zip(&pending).enumerate() {
            let evidence = match row {
                Some(row) => row.evidence,
                None if damage::is_damaged_here(self.cx, table, row_key).await => {
                    let state = RowState::Damaged;
                    Evidence { state, ..self.compare_with_holders(table, &[], &answers, at) }
                }
                // The row was removed meanwhile, or counts as waiting because it does not decode.
                None => continue,
            };
            match (decide_after_sending(&evidence), row) {
                (Answer::Leave(LeftTo::Offload), _) => {}
                (Answer::Leave(LeftTo::Owner), _) => progress.has_kept_rows = true,
                (Answer::Spread | Answer::Wait, _) => progress.waiting += 1,
                (Answer::Forget, _) => {
                    forgotten.push(Op::Forget { table, key: row_key.clone() });
                    // A layout may return the position before an offload has removed the parts.
                    forgotten.extend(plan_part_cleanup(table, row_key, self.cx.own_time().date()));
                }
                (Answer::Hold, Some(row)) => {
                    progress.has_kept_rows = true;
                    doubtful.push((&row.key[..], &row.value[..]));
                }
                (Answer::Hold, None) => {
                    note!(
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

    /// A write that began under the old layout can arrive after the earlier pass, which then proves
    /// nothing about its row. An eighth of the tombstone delay is for clocks that differ.
    fn choose_judge(&self, row: &PendingRow) -> Judge {
        let margin = self.cx.view().config.tombstone_delay / 8;
        match (self.judged_since, row.origin.written) {
            (Some(since), Some(written)) if written.after(margin) <= since => {
                self.judge.after_hand_over(since)
            }
            _ => self.judge,
        }
    }

    fn judge_row(&self, judge: Judge, row: &PendingRow, answers: &Answers) -> Verdict {
        row.position().zip(row.origin.written).map_or(Verdict::InDoubt, |(position, written)| {
            judge.judge_missing_row(self.cx.view(), position, written, &answers.by_holder)
        })
    }

    async fn ask_if_published(
        &self,
        table: Table,
        rows: &mut [Option<PendingRow>],
    ) -> Result<(), PeerError> {
        let keys = rows.iter().flatten().map(|row| key::published_mark(table, &row.key));
        let keys: Vec<_> = keys.map(|mark| (Table::Meta, mark)).collect();
        let marks = quorum::get_local(self.cx, keys).await?;
        for (row, mark) in rows.iter_mut().flatten().zip(marks) {
            row.evidence.is_published = mark.is_some().into();
        }
        Ok(())
    }

    /// Asks about the old references that are in doubt without the proof of an earlier pass,
    /// because another node may have published their object since.
    async fn ask_if_listed(
        &self,
        references: &mut [Option<PendingRow>],
        answers: &Answers,
    ) -> Result<(), PeerError> {
        for row in references.iter_mut().flatten() {
            if may_be_deleted(&row.evidence)
                && row.evidence.holders_row == HolderRow::Missing
                && self.judge_row(self.judge, row, answers) == Verdict::InDoubt
            {
                row.evidence.is_listed = is_listed(self.cx, &row.key, &row.value).await?.into();
            }
        }
        Ok(())
    }

    /// A holder that does not answer here still refuses a row of dropped data, by its guard.
    async fn ask_if_dropped(&self, sets: &[Replicas<'_>], rows: &mut [Option<PendingRow>]) {
        let named = rows.iter_mut().flatten().filter_map(|row| {
            let intent = key::intent(row.position()?, row.origin.data?);
            Some(((Table::Intent, intent), &mut row.evidence))
        });
        let (keys, evidence): (Vec<_>, Vec<_>) = named.unzip();
        if keys.is_empty() {
            return;
        }
        let intents =
            self.read_from_all(sets, &Read::Get(keys), |answer| Some(answer.into_values())).await;
        for (at, evidence) in evidence.into_iter().enumerate() {
            let intents = intents.values().filter_map(|values| values.get(at)?.as_ref());
            let mut intents = intents.flat_map(|it| table::decode::<IntentRow>(Table::Intent, it));
            evidence.is_dropped = intents.any(|it| it == IntentRow::Dropped).into();
        }
    }

    /// Sends each holder the rows that it lacks, after `first_ops`. Returns which holders then have
    /// which rows, or something later.
    async fn send_rows(
        &self,
        table: Table,
        first_ops: &[Op],
        rows: &[Option<PendingRow>],
        answers: &Answers,
    ) -> BTreeSet<(NodeId, usize)> {
        let mut has = BTreeSet::new();
        let mut calls = Vec::new();
        for (node, testimony) in &answers.by_holder {
            let mut batch = Batch::new(self.cx.now().wall, first_ops.to_vec());
            let mut sent = Vec::new();
            for (at, (row, theirs)) in rows.iter().zip(&testimony.values).enumerate() {
                let Some(row) = row else { continue };
                if HolderRow::compare(table, &row.value, testimony, at) == HolderRow::SameOrLater {
                    has.insert((*node, at));
                } else if decide_before_sending(&row.evidence) == Some(Answer::Spread)
                    && row.add_to_batch(&mut batch, theirs.as_ref())
                {
                    sent.push(at);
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
        answers: &Answers,
        progress: &mut HandOverProgress,
    ) -> Result<Vec<Option<PendingRow>>, PeerError> {
        let keys: Vec<RowKey> = rows.iter().map(|(key, _)| RowKey::from(key.clone())).collect();
        let question = CompareQuery::Rows { table, keys, bytes: usize::MAX };
        let found = quorum::read_local(self.cx, Read::Compare(question)).await?;
        let found = found.into_compared().into_rows().unwrap_or_default();
        let mut full_rows = Vec::with_capacity(rows.len());
        for (at, ((key, _), row)) in rows.iter().zip(found).enumerate() {
            let Some(row) = row else {
                full_rows.push(None);
                continue;
            };
            let row = self.examine_row(table, (key, row), answers, at, progress.has_kept_rows);
            if let Err(error) = &row {
                fail!(self.cx, NEXT_RUN, "cannot hand over a row, keeping it: {error}");
                progress.waiting += 1;
            }
            full_rows.push(row.ok());
        }
        Ok(full_rows)
    }

    /// Collects the evidence that needs no further read. `at` is the row's index in the answers.
    fn examine_row(
        &self,
        table: Table,
        (key, (value, inline)): (&[u8], FullRow),
        answers: &Answers,
        at: usize,
        follows_doubt: bool,
    ) -> Result<PendingRow, PeerError> {
        let is_young = |made: Timestamp| judge::is_young(self.cx, made);
        let value = value.into_vec();
        let origin = parse_origin(table, key, &value)?;
        let is_tombstone = tombstone::is_tombstone(table, &value).unwrap_or(false);
        let evidence = Evidence {
            state: if is_tombstone { RowState::Tombstone } else { RowState::Live },
            is_young: origin.written.is_none_or(is_young),
            has_skipped_quorum: self.judge.has_skipped_quorum,
            follows_doubt,
            is_data_young: origin.data.is_none_or(|data| is_young(data.stamp().wall())),
            ..self.compare_with_holders(table, &value, answers, at)
        };
        let mut row = PendingRow { key: key.to_vec(), value, inline, origin, evidence };
        row.evidence.verdict = self.judge_row(self.choose_judge(&row), &row, answers);
        let theirs = answers.by_holder.values().filter_map(|it| it.values.get(at)?.as_ref());
        row.compare_contents(&Vec::from_iter(theirs));
        Ok(row)
    }

    fn compare_with_holders(
        &self,
        table: Table,
        value: &[u8],
        answers: &Answers,
        at: usize,
    ) -> Evidence {
        Evidence {
            holders_row: HolderRow::compare_all(table, value, answers.by_holder.values(), at),
            all_answered: answers.are_complete,
            ..Evidence::new(Occasion::HandOver(self.purpose), table)
        }
    }
}
