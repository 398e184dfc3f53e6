//! Repairs of counts: the contents of buckets, the references of blocks, and the fingerprints by
//! which replicas compare rows.

use mews_base::id::{BucketId, Position};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::{meta, pager::Pager};
use mews_store::{
    Op, Read, Stored, Table,
    recount::{Correction, RecountQuery, RecountResult},
    table::{self, access::BucketRow, key},
};

use super::{Repair, RepairRow, RepairRun, is_running};
use crate::{
    gc::veto::{self, Deletion, Scope},
    pass::PassMemory,
    report::note,
    rows::{commit_local, malformed_key},
};

const BLOCKS_PER_RECOUNT: usize = 64;

const POSITIONS_PER_STEP: usize = 256;

/// Launches the repair of counters if a count may be wrong. A running repair may have passed that
/// count, so a new one follows.
pub(super) async fn launch_due_recount(cx: &Cx) -> Result<(), PeerError> {
    if !meta::RECOUNT_DUE.exists(cx).await?
        || is_running(cx, Repair::Counters).await?
        || is_replacing_rows(cx).await?
    {
        return Ok(());
    }
    let begin = Repair::Counters.progress_row().set_op(&RepairRow::new(cx.own_time().date()));
    commit_local(cx, vec![begin, meta::RECOUNT_DUE.remove_op()]).await
}

/// Each row that the repair of tables replaces requests a recount, and one at its end serves all.
/// The recount does not wait for a repair that fails, because a replica may be away for weeks.
async fn is_replacing_rows(cx: &Cx) -> Result<bool, PeerError> {
    let row = Repair::Tables.progress_row().read_sound(cx).await?;
    Ok(row.is_some_and(|row| row.repaired > 0)
        && PassMemory::recall(cx).await.paused_repairs.contains(&Repair::Tables.name()))
}

impl RepairRun<'_> {
    /// Recounts the next bucket. After the last bucket, recounts the next blocks.
    pub(super) async fn repair_counters(&mut self) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        if self.row.pass == 0 {
            let pager = Pager::local(cx, Table::Bucket, (self.row.after.clone(), None));
            let page = pager.limit(1).first_page().await?;
            // The replacement of a damaged bucket row requests another recount.
            if let Some((row_key, Stored::Sound(value))) = page.rows.first() {
                let bucket = BucketId::from_slice(row_key);
                let bucket = bucket.ok_or_else(|| malformed_key(Table::Bucket, row_key))?;
                let shards = table::decode::<BucketRow>(Table::Bucket, value)?.all_shards();
                let shards = shards.last().map_or(0, |last| last + 1);
                self.recount_and_correct(RecountQuery::Bucket { bucket, shards }).await?;
            }
            if !self.row.advance_to(page.next) {
                self.row.pass = 1;
            }
            return Ok(true);
        }
        let question =
            RecountQuery::Blocks { from: self.row.after.clone(), limit: BLOCKS_PER_RECOUNT };
        let next = self.recount_and_correct(question).await?.next;
        Ok(self.row.advance_to(next))
    }

    /// Verifies the next rows. After the last, recomputes the fingerprints of the next positions,
    /// for the comparisons of the next sync.
    pub(super) async fn repair_tables(&mut self) -> Result<bool, PeerError> {
        if self.verify_rows().await? {
            return Ok(true);
        }
        for _ in 0..POSITIONS_PER_STEP {
            let position = key::position_of(&self.row.after).unwrap_or(Position(0));
            let next = self.recount_and_correct(RecountQuery::Position(position)).await?.next;
            if !self.row.advance_to(next) {
                break;
            }
        }
        let more = !self.row.after.is_empty();
        if !more && (self.row.repaired > 0 || meta::DAMAGED_COUNT.exists(self.cx).await?) {
            // Counts may be damaged themselves, or include damaged rows that are gone by now.
            meta::RECOUNT_DUE.save(self.cx, &()).await?;
        }
        Ok(more)
    }

    async fn recount_and_correct(
        &mut self,
        question: RecountQuery,
    ) -> Result<RecountResult, PeerError> {
        let Self { cx, .. } = *self;
        let answer = quorum::read_local(cx, Read::Recount(question)).await?;
        let mut recounted = answer.into_recounted();
        let frees_block = |it: &Correction| matches!(it, Correction::Block { refs: ..0, .. });
        if recounted.corrections.iter().any(frees_block)
            && veto::find_permit(cx, Deletion::SurplusCount, Scope::Node).await?.is_none()
        {
            recounted.corrections.retain(|it| !frees_block(it));
        }
        self.row.checked += recounted.counts;
        self.row.repaired += recounted.corrections.len() as u64;
        if !recounted.corrections.is_empty() {
            note!("corrected the counters of {:?}", recounted.corrections);
            let ops = recounted.corrections.iter().cloned().map(Op::Correct);
            commit_local(cx, ops.collect()).await?;
        }
        Ok(recounted)
    }
}
