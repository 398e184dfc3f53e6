//! A pass over local rows that pauses after a time slice. A pass that fits into one slice writes
//! nothing.
//!
//! After a restart, the pass continues, so that frequent restarts starve no row. A whole pass
//! follows, because the previous process may have left work in the earlier rows.

use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::meta::{MetaRow, MetaRows};
use mews_store::{
    Stored,
    table::{key::RowRange, names::MetaPrefix},
};
use serde::{Deserialize, Serialize};

use super::PassMemory;
use crate::{JobOutcome, pacing::TimeSlice, rows::commit_local};

#[derive(Serialize, Deserialize)]
struct PassRow {
    #[serde(rename = "n", with = "serde_bytes")]
    next: Vec<u8>,
}

mews_store::impl_decode!(PassRow);

fn progress_row(name: &str) -> MetaRow<PassRow> {
    MetaRows::new(MetaPrefix::Pass).named(name)
}

/// One slice of a pass.
pub(crate) struct RowPass<'a> {
    cx: &'a Cx,
    name: &'static str,
    slice: TimeSlice,
    stored: Option<Stored<PassRow>>,
    /// The outcome of the earlier slices; `None` if another process has begun the pass.
    earlier: Option<JobOutcome>,
}

impl<'a> RowPass<'a> {
    pub(crate) async fn resume(cx: &'a Cx, name: &'static str) -> Result<Self, PeerError> {
        let stored = progress_row(name).read(cx).await?;
        let earlier = match stored {
            Some(Stored::Sound(_)) => PassMemory::recall(cx).await.verdicts.remove(name),
            Some(Stored::Damaged) | None => Some(JobOutcome::Done),
        };
        Ok(Self { cx, name, slice: TimeSlice::begin(cx), stored, earlier })
    }

    /// The encoded row of the pass with this name, while the pass is paused.
    pub(crate) async fn read_position(cx: &Cx, name: &str) -> Result<Option<Stored>, PeerError> {
        progress_row(name).read_encoded(cx).await
    }

    /// The part of the range that the earlier slices have left.
    pub(crate) fn trim_range(&self, (from, until): RowRange) -> RowRange {
        match &self.stored {
            Some(Stored::Sound(row)) => (row.next.clone(), until),
            Some(Stored::Damaged) | None => (from, until),
        }
    }

    pub(crate) fn is_slice_over(&self) -> bool {
        self.slice.is_over(self.cx)
    }

    /// `next` is the first key of the next slice. Without one, returns the outcome of the whole
    /// pass.
    pub(crate) async fn end_slice(
        self,
        next: Option<Vec<u8>>,
        verdict: JobOutcome,
    ) -> Result<JobOutcome, PeerError> {
        let Self { cx, name, .. } = self;
        let verdict = self.earlier.map(|earlier| earlier.and(verdict));
        if let Some(next) = next {
            if let Some(verdict) = verdict {
                PassMemory::edit(cx, |memory| memory.verdicts.insert(name, verdict)).await;
            }
            progress_row(name).save(cx, &PassRow { next }).await?;
            return Ok(JobOutcome::Paused);
        }
        if self.stored.is_some() {
            commit_local(cx, vec![progress_row(name).remove_op()]).await?;
        }
        Ok(verdict.unwrap_or(JobOutcome::Paused))
    }
}
