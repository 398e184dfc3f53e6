//! The sizes of pages of random rows. They belong to the task, so that all its concurrent
//! and successive steps learn from each other, and each run starts small.

use std::time::Duration;

use mews_base::id::NodeId;

use super::{Cx, with_context};

/// Pages that take similar times for each row. Each kind has a size of its own, because the rows
/// of one may be cached while those of another are not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PageKind {
    pub work: &'static str,
    /// The node that does the work; `None` for a quorum.
    pub node: Option<NodeId>,
}

impl PageKind {
    pub fn at(node: NodeId, work: &'static str) -> Self {
        Self { work, node: Some(node) }
    }

    pub fn at_quorum(work: &'static str) -> Self {
        Self { work, node: None }
    }
}

impl Cx {
    /// The number of rows for the next page of this kind.
    pub fn page_rows(&self, kind: PageKind) -> usize {
        with_context(|a| a.page_limits.get(&kind).copied().unwrap_or_default().rows(a.now.mono))
    }

    /// Reports a page that has just ended.
    pub fn record_page(&self, kind: PageKind, rows: usize, took: Duration) {
        with_context(|a| {
            a.page_limits.entry(kind).or_default().record_step(a.now.mono, rows, took);
        });
    }
}
