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
    /// The time that a page spends on the network, if its caller knows that.
    network_time: Option<Duration>,
}

impl<'a> PageTimer<'a> {
    pub fn begin(cx: &'a Cx, kind: PageKind) -> Self {
        Self { cx, kind, began: cx.now().mono, network_time: None }
    }

    /// Adapts the size of the next page. Round trips do not count, because they say nothing
    /// about a disk.
    pub fn end(self, rows: usize) {
        let Self { cx, kind, began, network_time } = self;
        let is_asked = |node: &NodeId| kind.node.is_none_or(|asked| asked == *node);
        let peers = cx.view().peers.iter().filter(|(node, peer)| peer.up && is_asked(node));
        let rtt = peers.filter_map(|(_, peer)| peer.rtt).max().unwrap_or(Duration::ZERO);
        cx.record_page(
            kind,
            rows,
            cx.now().mono.since(began).saturating_sub(network_time.unwrap_or(rtt)),
        );
    }
}

/// Splits `items` into pages. The time until the request for the next page counts as the duration
/// of a page, so the body of the loop should contain nothing but its read or commit.
pub fn split_into_pages<'a, T>(cx: &'a Cx, kind: PageKind, items: &'a [T]) -> Pages<'a, T> {
    Pages { cx, kind, rest: items, network_time: None, last: None }
}

/// See [`split_into_pages`].
pub struct Pages<'a, T> {
    cx: &'a Cx,
    kind: PageKind,
    rest: &'a [T],
    network_time: Option<Duration>,
    /// The page in progress, and its length.
    last: Option<(PageTimer<'a>, usize)>,
}

impl<T> Pages<'_, T> {
    /// For pages that do not take one round trip to the farthest node.
    #[must_use]
    pub fn with_network_time(self, time: Duration) -> Self {
        Self { network_time: Some(time), ..self }
    }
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
        let timer =
            PageTimer { network_time: self.network_time, ..PageTimer::begin(self.cx, self.kind) };
        self.last = Some((timer, page.len()));
        Some(page)
    }
}
