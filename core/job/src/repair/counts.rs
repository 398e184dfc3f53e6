//! Repairs of counts: the contents of buckets, the references of blocks, and the fingerprints by which replicas compare
//! rows.

use mews_base::id::{BucketId, Position};
use mews_cluster::{effect::PeerError, quorum};
use mews_domain::pager::Pager;
use mews_store::{
    Op, Read, Table,
    recount::{RecountQuery, RecountResult},
    table::{self, access::BucketRow, key},
};

use super::{Repair, RepairRun, launch};
use crate::{commit_local, malformed_key};

const BLOCKS_PER_RECOUNT: usize = 64;

const POSITIONS_PER_STEP: usize = 256;

impl RepairRun<'_> {
    /// Recounts the next bucket. After the last bucket, recounts the next blocks.
    pub(super) async fn repair_counters(&mut self) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        if self.row.pass == 0 {
            let pager = Pager::local(cx, Table::Bucket, (self.row.after.clone(), None));
            let page = pager.limit(1).first_page().await?;
            if let Some((row_key, value)) = page.rows.first() {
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

    /// Verifies the next rows. After the last, recomputes the fingerprints of the next positions, for the comparisons of
    /// the next sync.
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
        if !more && self.row.repaired > 0 {
            // The replacement of a damaged row may count for more or less than the original did.
            launch(self.cx, Repair::Counters).await?;
        }
        Ok(more)
    }

    async fn recount_and_correct(
        &mut self,
        question: RecountQuery,
    ) -> Result<RecountResult, PeerError> {
        let Self { cx, .. } = *self;
        let answer = quorum::read_local(cx, Read::Recount(question)).await?;
        let recounted = answer.into_recounted();
        self.row.checked += recounted.counts;
        self.row.repaired += recounted.corrections.len() as u64;
        if !recounted.corrections.is_empty() {
            log::warn!("corrected the counters of {:?}", recounted.corrections);
            let ops = recounted.corrections.iter().cloned().map(Op::Correct);
            commit_local(cx, ops.collect()).await?;
        }
        Ok(recounted)
    }
}
