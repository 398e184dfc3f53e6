//! Reads a range of rows page by page, so that memory stays bounded however large a table is.

use mews_base::{
    id::{NodeId, Position},
    time::Instant,
};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    Answer, Read, Rows, Stored, Table,
    filter::{FilterQuery, FilteredPage},
    table::key::{self, RowRange},
};

/// The default size of a page. The commit of as many rows occupies the writer for some ten
/// milliseconds, which bounds the delay of a request.
pub const PAGE_ROWS: usize = 256;

/// The page size for scans that decode the rows of any table. A page of a manifest has 500 parts
/// and about 40 KiB.
pub fn page_limit(table: Table) -> usize {
    if table == Table::Manifest { 2 } else { PAGE_ROWS }
}

/// One page of a filtered scan of a [holder](quorum::read_holder).
pub async fn read_filtered(
    cx: &Cx,
    holder: NodeId,
    query: &FilterQuery,
) -> Result<FilteredPage, PeerError> {
    let answer = quorum::read_holder(cx, holder, Read::Filter(query.clone())).await?;
    let Answer::Filtered(page) = answer else { return Err(PeerError::Malformed) };
    Ok(page)
}

/// The nodes that answer a scan.
#[derive(Clone, Copy)]
pub enum ScanSource {
    Node(NodeId),
    /// One node, whose missing rows count as proof: see [`quorum::read_holder`].
    Holder(NodeId),
    /// A read quorum of the position's replicas.
    Quorum(Position),
    /// A quorum of all nodes, for a full-copy table.
    Majority,
}

/// Where the next page begins, and which page is the last.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Paging {
    /// After the previous page. A page that is not full is the last.
    UntilShort,
    /// After the previous page. An empty page is the last.
    UntilEmpty,
    /// At the start of the range, because the caller removes the rows. A page that is not full is
    /// the last.
    Draining,
}

pub struct RowPage {
    pub rows: Rows,
    /// The first key of the next page; `None` after the last page.
    pub next: Option<Vec<u8>>,
}

impl RowPage {
    pub fn new(rows: Rows, limit: usize) -> Self {
        let next =
            rows.last().filter(|_| rows.len() >= limit).map(|(last, _)| key::successor(last));
        Self { rows, next }
    }
}

/// A scan in progress. Each page is a read of its own, so the pages are no snapshot.
pub struct Pager<'a> {
    pub cx: &'a Cx,
    source: ScanSource,
    table: Table,
    /// The first key of the next page; `None` after the last page.
    pub next: Option<Vec<u8>>,
    until: Option<Vec<u8>>,
    limit: usize,
    paging: Paging,
    /// When the read of the latest page began.
    pub began: Instant,
    /// The rest of the page that [`Self::next_row`] has read.
    unread: std::vec::IntoIter<(Vec<u8>, Stored)>,
}

impl<'a> Pager<'a> {
    pub fn new(cx: &'a Cx, source: ScanSource, table: Table, (from, until): RowRange) -> Self {
        let limit = PAGE_ROWS.min(cx.view().config.page_rows_max);
        let paging = Paging::UntilShort;
        let began = cx.now().mono;
        let unread = Rows::new().into_iter();
        Self { cx, source, table, next: Some(from), until, limit, paging, began, unread }
    }

    pub fn local(cx: &'a Cx, table: Table, range: RowRange) -> Self {
        Self::new(cx, ScanSource::Node(cx.view().node), table, range)
    }

    pub fn holder(cx: &'a Cx, node: NodeId, table: Table, range: RowRange) -> Self {
        Self::new(cx, ScanSource::Holder(node), table, range)
    }

    pub fn quorum(cx: &'a Cx, at: Position, table: Table, range: RowRange) -> Self {
        Self::new(cx, ScanSource::Quorum(at), table, range)
    }

    /// Sets the exact number of rows in a page, for a caller that relies on this number.
    pub fn limit(self, limit: usize) -> Self {
        Self { limit, ..self }
    }

    /// Like [`Self::limit`], but tests may make the pages smaller.
    pub fn limit_at_most(self, limit: usize) -> Self {
        let rows_max = self.cx.view().config.page_rows_max;
        self.limit(limit.min(rows_max))
    }

    pub fn paging(self, paging: Paging) -> Self {
        Self { paging, ..self }
    }

    pub fn has_more(&self) -> bool {
        self.next.is_some()
    }

    /// The rows of the next page, which may be empty; `None` after the last page.
    pub async fn next_page(&mut self) -> Result<Option<Rows>, PeerError> {
        let Self { cx, table, limit, paging, .. } = *self;
        let Some(from) = self.next.take() else { return Ok(None) };
        let start = (paging == Paging::Draining).then(|| from.clone());
        self.began = cx.now().mono;
        let scan = |from| Read::Scan { table, from, until: self.until.clone(), limit };
        let rows = match self.source {
            ScanSource::Node(node) => cx.read(node, scan(from)).await?.into_rows(),
            ScanSource::Holder(node) => {
                quorum::read_holder(cx, node, scan(from)).await?.into_rows()
            }
            // Boxed, so that the futures of local scans stay small.
            ScanSource::Quorum(at) => Box::pin(quorum::read(cx, at, scan(from))).await?.into_rows(),
            ScanSource::Majority => {
                Box::pin(quorum::scan_confirmed(cx, table, (from, self.until.clone()), limit))
                    .await?
            }
        };
        let page = RowPage::new(rows, if paging == Paging::UntilEmpty { 1 } else { limit });
        self.next = page.next.map(|next| start.unwrap_or(next));
        Ok(Some(page.rows))
    }

    /// The next row, for callers that do nothing between pages. Do not mix it with
    /// [`Self::next_page`].
    pub async fn next_row(&mut self) -> Result<Option<(Vec<u8>, Stored)>, PeerError> {
        while self.unread.len() == 0 {
            let Some(rows) = self.next_page().await? else { break };
            self.unread = rows.into_iter();
        }
        Ok(self.unread.next())
    }

    /// Reads a single page, for callers that store or choose the start of the next one.
    pub async fn first_page(mut self) -> Result<RowPage, PeerError> {
        let rows = self.next_page().await?.unwrap_or_default();
        Ok(RowPage { rows, next: self.next })
    }

    /// Whether the range has a row. Reads only one.
    pub async fn has_rows(self) -> Result<bool, PeerError> {
        Ok(!self.limit(1).first_page().await?.rows.is_empty())
    }
}
