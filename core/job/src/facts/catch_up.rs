//! Proves that this node has all rows and blocks that were written before a round began.
//!
//! One row goes from job to job. A sync that begins later pulls the rows from a read quorum. Then
//! the fetch makes one pass over its queue, in order of hash. That pass ends even if the queue
//! never becomes empty.

use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::meta::MetaRow;
use mews_store::{
    Op, Stored, Table,
    table::{self, names::MetaKey},
};
use serde::{Deserialize, Serialize};

use crate::rows::commit_if_unchanged;

pub(crate) const CATCH_UP_ROW: MetaRow<CatchUp> = MetaRow::new(MetaKey::KeepCatchUp);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CatchUp {
    /// Tells the row from that of an earlier round, which a running job may have read.
    #[serde(rename = "r")]
    round: u64,
    /// The key in [`Table::Fetch`] at which the pass continues. `None` until the sync has ended.
    #[serde(rename = "n", with = "serde_bytes")]
    next: Option<Vec<u8>>,
}

mews_store::impl_decode!(CatchUp);

pub(crate) fn begin_op(round: u64) -> Op {
    CATCH_UP_ROW.set_op(&CatchUp { round, next: None })
}

/// The row as a job has read it, if a round waits for that job.
pub(crate) struct Step(Option<(Stored, CatchUp)>);

impl Step {
    async fn read(cx: &Cx, is_fetch: bool) -> Result<Self, PeerError> {
        // After damage, the proof begins again.
        let decode = |value: Stored| {
            let row = CATCH_UP_ROW.decode(&value).unwrap_or_default();
            (row.next.is_some() == is_fetch).then_some((value, row))
        };
        Ok(Self(CATCH_UP_ROW.read_encoded(cx).await?.and_then(decode)))
    }

    pub(crate) async fn begin_sync(cx: &Cx) -> Result<Self, PeerError> {
        Self::read(cx, false).await
    }

    /// Records that the sync has pulled each partition from a read quorum.
    pub(crate) async fn end_sync(mut self, cx: &Cx) -> Result<(), PeerError> {
        self.save(cx, Some(Vec::new())).await
    }

    pub(crate) async fn begin_fetch(cx: &Cx) -> Result<Self, PeerError> {
        Self::read(cx, true).await
    }

    /// The key at which the fetch begins. From the first key, it would never reach the last ones
    /// while the queue is long.
    pub(crate) fn first_key(&self) -> Vec<u8> {
        self.0.as_ref().and_then(|(_, row)| row.next.clone()).unwrap_or_default()
    }

    /// Records the end of a page of the fetch. If one of its blocks is still queued, the next run
    /// begins there.
    pub(crate) async fn end_page(
        &mut self,
        cx: &Cx,
        keys: Vec<Vec<u8>>,
        next: Option<Vec<u8>>,
    ) -> Result<(), PeerError> {
        if self.0.is_none() {
            return Ok(());
        }
        let lookups = keys.iter().map(|key| (Table::Fetch, key.clone())).collect();
        let queued = keys.into_iter().zip(quorum::get_local(cx, lookups).await?);
        let left = queued.filter(|(_, row)| row.is_some()).map(|(key, _)| key).next();
        let is_left = left.is_some();
        self.save(cx, left.or(next)).await?;
        if is_left {
            self.0 = None;
        }
        Ok(())
    }

    /// Stores the key at which the fetch continues. Without `next`, removes the row, which means
    /// that the node has caught up.
    async fn save(&mut self, cx: &Cx, next: Option<Vec<u8>>) -> Result<(), PeerError> {
        let Some((value, before)) = self.0.take() else { return Ok(()) };
        let row = next.map(|next| CatchUp { next: Some(next), ..before.clone() });
        let op = match &row {
            Some(row) if *row == before => None,
            Some(row) => Some(CATCH_UP_ROW.set_op(row)),
            None => Some(CATCH_UP_ROW.remove_op()),
        };
        let stored = vec![(CATCH_UP_ROW.key().to_vec(), value)];
        if commit_if_unchanged(cx, stored, Vec::from_iter(op)).await? {
            self.0 = row.map(|row| (Stored::Sound(table::encode(&row)), row));
        }
        Ok(())
    }
}
