//! Passes over all files or rows of a node, which take many time slices.

mod files;
mod rows;

use std::collections::BTreeMap;

use mews_cluster::{node::control, task::Cx};
use mews_store::block::chore::FileList;

use crate::JobOutcome;

pub(crate) use files::FilePass;
pub(crate) use rows::RowPass;

/// The state that passes keep between their slices. Their positions are in rows, so a restart only
/// repeats some work.
///
/// Only jobs of one slot use it, so no two edits overlap.
#[derive(Clone, Debug, Default)]
pub struct PassMemory {
    lists: BTreeMap<FilePass, FileList>,
    /// The outcome so far of each paused [`RowPass`] that this process has begun.
    verdicts: BTreeMap<&'static str, JobOutcome>,
    /// The names of the repairs that have used up their last slice, in the order of these slices.
    pub(crate) paused_repairs: Vec<&'static str>,
    /// While the search for orphans is paused: the view's `dir_changes` when it retried the pending
    /// unlinks.
    pub(crate) unlinked_at: Option<u64>,
}

impl PassMemory {
    pub(crate) async fn recall(cx: &Cx) -> Self {
        cx.ask(control::Recall::<Self>::default()).await
    }

    pub(crate) async fn edit<T>(cx: &Cx, change: impl FnOnce(&mut Self) -> T) -> T {
        let mut memory = Self::recall(cx).await;
        let result = change(&mut memory);
        cx.ask(control::Remember(memory)).await;
        result
    }

    /// Frees the state of the repairs that have ended, or were cancelled.
    pub(crate) fn retain_repairs(&mut self, running: &[&str]) {
        self.paused_repairs.retain(|repair| running.contains(repair));
        self.lists.retain(|pass, _| match pass {
            FilePass::Repair(repair) => running.contains(repair),
            FilePass::Scrub | FilePass::Orphans => true,
        });
    }
}
