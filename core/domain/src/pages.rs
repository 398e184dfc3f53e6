//! Pages of random rows, whose size follows the speed of the disk: see [`RowLimit`].
//!
//! The writer never splits a batch. So a job or a request with many rows must keep each batch
//! short, or other requests would wait for it.
//!
//! [`RowLimit`]: mews_store::row_limit::RowLimit

use std::time::Duration;

use mews_base::{id::NodeId, time::Instant};
use mews_cluster::task::{Cx, PageKind};

/// Sizes and times one page.
#[derive(Clone, Copy)]
pub struct PageTimer<'a> {
    cx: &'a Cx,
    kind: PageKind,
    began: Instant,
}

impl<'a> PageTimer<'a> {
    pub fn begin(cx: &'a Cx, kind: PageKind) -> Self {
        Self { cx, kind, began: cx.now().mono }
    }

    /// Adapts the size of the next page. The round trip does not count, because it says nothing
    /// about a disk.
    pub fn end(self, rows: usize) {
        let Self { cx, kind, began } = self;
        let is_asked = |node: &NodeId| kind.node.is_none_or(|asked| asked == *node);
        let peers = cx.view().peers.iter().filter(|(node, peer)| peer.up && is_asked(node));
        let rtt = peers.filter_map(|(_, peer)| peer.rtt).max().unwrap_or(Duration::ZERO);
        cx.record_page(kind, rows, cx.now().mono.since(began).saturating_sub(rtt));
    }
}

/// Splits `items` into pages. The time until the request for the next page counts as the duration
/// of a page, so the body of the loop should contain nothing but its read or commit.
pub fn split_into_pages<'a, T>(cx: &'a Cx, kind: PageKind, items: &'a [T]) -> Pages<'a, T> {
    Pages { cx, kind, rest: items, last: None }
}

/// See [`split_into_pages`].
pub struct Pages<'a, T> {
    cx: &'a Cx,
    kind: PageKind,
    rest: &'a [T],
    /// The page in progress, and its length.
    last: Option<(PageTimer<'a>, usize)>,
}

impl<'a, T> Iterator for Pages<'a, T> {
    type Item = &'a [T];

    fn next(&mut self) -> Option<&'a [T]> {
        if let Some((timer, rows)) = self.last.take() {
            timer.end(rows);
        }
        if self.rest.is_empty() {
            return None;
        }
        let (page, rest) = self.rest.split_at(self.cx.page_rows(self.kind).min(self.rest.len()));
        self.rest = rest;
        self.last = Some((PageTimer::begin(self.cx, self.kind), page.len()));
        Some(page)
    }
}
