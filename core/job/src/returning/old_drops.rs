//! Forgets [the drops of an old database](crate::gc::own_drops) before a recovery fetches rows.
//!
//! A dropped intent would refuse the fetched rows under its ID, and a queued drop would write that
//! intent again without a check. The fetch brings back the drops that other nodes have.
//!
//! The local rows of a forgotten drop go only if the other holders lack them too. Otherwise, a
//! repair would restore their references, and report rightly deleted blocks as lost. If no other
//! holder answers, the data gets an open intent again, so that the intents job asks them later.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{Position, VersionId};
use mews_cluster::{
    effect::PeerError,
    node::{control, pace::WorkKind},
    task::Cx,
};
use mews_domain::{
    data::intent_op,
    pager::{Pager, page_limit},
};
use mews_store::{
    Op, Rows, Table,
    filter::list_named_ids,
    table::{self, key, queue::QueueItem, upload::IntentRow},
};

use super::judge::Testimony;
use crate::{
    facts::recheck::record_recovery_op,
    gc::own_drops::forget_drops,
    pacing::{rest_after_page, run_concurrently},
    rows::{commit_local, remove_op},
};

/// Drops whose rows are judged concurrently.
const CONCURRENT_CHECKS: usize = 16;

/// Needs no other node to answer.
pub(crate) async fn forget_all(cx: &Cx) -> Result<(), PeerError> {
    // Commits are applied in order, so the scans also see the last commit of a cancelled job.
    commit_local(cx, vec![record_recovery_op(cx)]).await?;
    // The queue comes first: a drop that a peer writes meanwhile is proven, and needs its cleanup.
    let mut count = forget_queued_drops(cx).await?;
    for table in [Table::Intent, Table::BlockRef] {
        let mut pager = Pager::local(cx, table, key::ALL);
        while let Some(mut rows) = pager.next_page().await? {
            count += rows.len();
            if table == Table::Intent {
                // A salvage may have lost the queued cleanup.
                let checks = list_dropped(cx, &rows).map(ForgottenDrop::remove_data_or_reopen);
                let reopened = run_concurrently(CONCURRENT_CHECKS, checks.collect()).await?;
                let reopened: BTreeSet<_> = reopened.into_iter().flatten().collect();
                rows.retain(|(row_key, _)| !reopened.contains(row_key));
            }
            count -= forget_drops(cx, table, rows).await?.len();
            rest_after_page(&pager, WorkKind::Recovery).await;
        }
    }
    if count > 0 {
        log::info!(
            "sync: forgot {count} records of dropped data, because this database may be older \
             than the cluster"
        );
    }
    cx.ask(control::ReportForgottenDrops).await;
    Ok(())
}

/// Returns their number. All other entries stay, because each asks the present holders before it
/// drops data.
async fn forget_queued_drops(cx: &Cx) -> Result<usize, PeerError> {
    let mut count = 0;
    let entries = (Vec::new(), Some(key::queue_from(key::TRASHED_FROM)));
    let mut pager = Pager::local(cx, Table::Queue, entries);
    while let Some(rows) = pager.next_page().await? {
        let mut checks = Vec::new();
        let mut removals = Vec::new();
        for (row_key, value) in rows {
            if let Ok(QueueItem::DropData { position, data, unless: None }) =
                table::decode(Table::Queue, &value)
            {
                checks.push(ForgottenDrop { cx, position, id: data }.remove_erased_data());
                removals.push(remove_op(Table::Queue, row_key));
            }
        }
        run_concurrently(CONCURRENT_CHECKS, checks).await?;
        count += removals.len();
        commit_local(cx, removals).await?;
        rest_after_page(&pager, WorkKind::Recovery).await;
    }
    Ok(count)
}

/// For a left-out node that is about to forget the dropped ones among these intents. Removes the
/// lists that their cleanup has not reached, and that no holder has. A hand-over would send such a
/// list without its intent, and the holders would report the blocks of a failed write as lost.
pub(crate) async fn remove_dropped_lists(cx: &Cx, intents: &Rows) -> Result<(), PeerError> {
    let checks = list_dropped(cx, intents).map(ForgottenDrop::remove_erased_list);
    run_concurrently(CONCURRENT_CHECKS, checks.collect()).await?;
    Ok(())
}

fn list_dropped<'a>(cx: &'a Cx, intents: &Rows) -> impl Iterator<Item = ForgottenDrop<'a>> {
    intents
        .iter()
        .filter(|(_, value)| matches!(table::decode(Table::Intent, value), Ok(IntentRow::Dropped)))
        .filter_map(|(row_key, _)| key::parse_intent(row_key))
        .map(move |(position, id)| ForgottenDrop { cx, position, id })
}

/// Data or an upload whose cleanup may not have ended.
#[derive(Clone, Copy)]
struct ForgottenDrop<'a> {
    cx: &'a Cx,
    position: Position,
    id: VersionId,
}

impl ForgottenDrop<'_> {
    /// If the list has to stay, replaces the dropped intent by that of an interrupted write, and
    /// returns its key. An abandoned intent would not do: if the data is in use, that would refuse
    /// its copies, and keep its lost references from being restored.
    async fn remove_data_or_reopen(self) -> Result<Option<Vec<u8>>, PeerError> {
        let Self { cx, position, id } = self;
        if self.remove_erased_data().await? {
            return Ok(None);
        }
        let row_key = key::intent(position, id);
        let earlier_boot = cx.view().boot.wrapping_sub(1);
        let intent = IntentRow::writing(earlier_boot, cx.view().node, None);
        let forget = Op::Forget { table: Table::Intent, key: row_key.clone() };
        commit_local(cx, vec![forget, intent_op(position, id, intent)]).await?;
        Ok(Some(row_key))
    }

    /// Removes the local rows under the ID that the other holders have erased, and likewise the
    /// lists of the parts. The recovery judges their references later. Returns false if a list
    /// under the ID itself stays because no other holder answers.
    async fn remove_erased_data(self) -> Result<bool, PeerError> {
        let Self { cx, position, id } = self;
        if !cx.view().ring.holds(cx.view().node, position) {
            // The recovery and the hand-over judge each row there.
            return Ok(true);
        }
        for table in [Table::Part, Table::Manifest] {
            let pager = Pager::local(cx, table, key::data_range(position, id));
            let mut pager = pager.limit_at_most(page_limit(table));
            while let Some(rows) = pager.next_page().await? {
                for (row_key, value) in &rows {
                    // The repair of tables replaces a damaged row.
                    for part in list_named_ids(table, row_key, value).unwrap_or_default() {
                        Self { id: part, ..self }.remove_erased_list().await?;
                    }
                }
                self.remove_erased_rows(table, rows).await?;
            }
        }
        self.remove_erased_list().await
    }

    /// Returns false if rows stay because no other holder answers.
    async fn remove_erased_list(self) -> Result<bool, PeerError> {
        let list = key::data_range(self.position, self.id);
        let mut pager = Pager::local(self.cx, Table::BlockList, list);
        let mut is_judged = true;
        while let Some(rows) = pager.next_page().await? {
            is_judged &= self.remove_erased_rows(Table::BlockList, rows).await?;
        }
        Ok(is_judged)
    }

    /// Returns false if the rows stay because no other holder answers.
    async fn remove_erased_rows(self, table: Table, mut rows: Rows) -> Result<bool, PeerError> {
        let Self { cx, position, id } = self;
        let view = cx.view();
        rows.retain(|(_, value)| !value.is_damaged());
        if rows.is_empty() {
            return Ok(true);
        }
        let read = Testimony::ask_about(table, rows.iter().map(|(row_key, _)| row_key.clone()));
        let mut holders = view.ring.holders(position);
        holders.retain(|node| *node != view.node);
        let has_other_holders = !holders.is_empty();
        holders.retain(|node| view.is_up(*node));
        let calls: Vec<_> =
            holders.into_iter().map(|node| (node, cx.read(node, read.clone()))).collect();
        let mut answers = BTreeMap::new();
        for (node, call) in calls {
            match call.await {
                Ok(answer) => drop(answers.insert(node, Testimony::from_answer(answer))),
                Err(error) => log::debug!("sync: node {node} does not answer about {id}: {error}"),
            }
        }
        // A left-out node would send the rows later, and its queued cleanup asks no holder either.
        let is_handing_over = !view.ring.holds(view.node, position);
        if has_other_holders && answers.is_empty() && !is_handing_over {
            return Ok(false);
        }
        let mut ops = Vec::new();
        for (at, (row_key, _)) in rows.into_iter().enumerate() {
            if answers.values().all(|answer| answer.values.get(at) == Some(&None)) {
                ops.push(remove_op(table, row_key));
            }
        }
        commit_local(cx, ops).await?;
        Ok(true)
    }
}
