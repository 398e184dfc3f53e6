//! Searches positions with many rows for the pieces that differ from a peer's.

use std::time::Duration;

use mews_base::id::NodeId;
use mews_store::{
    Table,
    digest::{CompareQuery, Fingerprint, KeyRange, RowKey},
};

use super::{
    SyncError, SyncRun,
    compare::{
        DifferingRange, PositionRange, SmallRange, append_range, key_range, take_group,
        unexpected_response,
    },
};
use crate::pacing::run_concurrently;

const PIECES_PER_SPLIT: usize = 64;

/// Rows that a peer hashes for the first question about a position. With cold caches on a busy hard
/// disk, each page of some 16 rows takes a seek. That makes 64 seeks, far below
/// [`RPC_TIMEOUT`](mews_cluster::rpc::RPC_TIMEOUT).
pub(super) const FIRST_WINDOW: u64 = 1024;

/// Maximum rows per question. A peer with twice as many still reads them all.
const WINDOW_MAX: u64 = CompareQuery::HASHED_ROWS_MAX / 2;

/// After a faster answer, the next question to a peer is larger. After an answer that takes four
/// times as long, it is smaller.
pub(super) const FAST_RESPONSE: Duration = Duration::from_secs(1);

/// The rows of all positions that are searched concurrently. The least is as many as concurrent
/// pages of hashes have. A position beyond the most fills its round trips alone.
const GROUP_ROWS_MIN: u64 = 4 * FIRST_WINDOW;
const GROUP_ROWS_MAX: u64 = 16 * FIRST_WINDOW;

/// A range of rows, and its fingerprint on this node.
type HashedRange = (KeyRange, Fingerprint);

/// The rows in each piece of a range. The last split then has as many leaves as one question takes.
fn choose_piece_rows(range_rows: u64, leaf_rows: u64) -> u64 {
    let mut rows = leaf_rows.max(1);
    while rows < range_rows.div_ceil(PIECES_PER_SPLIT as u64) {
        rows *= PIECES_PER_SPLIT as u64;
    }
    rows
}

impl SyncRun<'_> {
    /// Fetches the missing rows at these single positions. Each search takes several round trips,
    /// so the positions of a table are searched concurrently, as far as the peer's disk and line
    /// allow.
    pub(super) async fn pull_positions(
        &mut self,
        peer: NodeId,
        positions: &[DifferingRange],
    ) -> Result<(), SyncError> {
        for mut rest in positions.chunk_by(|((table, ..), _), ((next, ..), _)| table == next) {
            while !rest.is_empty() {
                let rows_max = self.window_rows.clamp(GROUP_ROWS_MIN, GROUP_ROWS_MAX);
                let group =
                    take_group(&mut rest, self.limit_pages(peer), rows_max, |(_, (theirs, _))| {
                        *theirs
                    });
                self.pull_group(peer, group).await?;
            }
        }
        Ok(())
    }

    async fn pull_group(
        &mut self,
        peer: NodeId,
        group: &[DifferingRange],
    ) -> Result<(), SyncError> {
        let mut searches = Vec::new();
        for &(position, (theirs, ours)) in group {
            let mut search = SyncRun::new(self.cx);
            search.window_rows = self.window_rows;
            search.concurrent_searches = group.len();
            searches.push(async move {
                if !search.pull_changes(peer, position, theirs, ours).await? {
                    search.pull_position(peer, position).await?;
                }
                Ok::<_, SyncError>(search)
            });
        }
        let searches = run_concurrently(group.len(), searches).await?;
        let windows = searches.iter().map(|search| search.window_rows);
        self.window_rows = windows.min().unwrap_or(self.window_rows);
        for search in searches {
            self.pulled += search.pulled;
            self.damaged_peers.extend(search.damaged_peers);
        }
        Ok(())
    }

    /// Compares the rows of a table at one position, in windows that a peer hashes in about a
    /// second.
    async fn pull_position(
        &mut self,
        peer: NodeId,
        (table, position, _): PositionRange,
    ) -> Result<(), SyncError> {
        let (mut from, until) = key_range(table, position);
        loop {
            let began = self.cx.now().mono;
            let window = self.split_rows(table, (from, until.clone()), self.window_rows, 1).await?;
            let end = window.last().and_then(|((_, end), _)| end.clone());
            let mut open = self.compare_pieces(peer, table, window).await?;
            // Depth first, which bounds `open`: a range has at most PIECES parts, and 64³ rows are
            // more than a window.
            while let Some((range, rows)) = open.pop() {
                let rows = choose_piece_rows(rows, self.limits().leaf_rows);
                let range_end = range.1.clone();
                let pieces = self.split_rows(table, range, rows, PIECES_PER_SPLIT).await?;
                // Clients have added rows since the range was counted, so the pieces do not reach
                // its end.
                if let Some(((_, Some(reached)), _)) = pieces.last()
                    && range_end.as_ref() != Some(reached)
                {
                    open.push(((reached.clone(), range_end), rows));
                }
                open.extend(self.compare_pieces(peer, table, pieces).await?);
            }
            self.rest_after_page(peer, began).await;
            match end {
                Some(end) if until.as_ref() != Some(&end) => from = end,
                Some(_) | None => return Ok(()),
            }
        }
    }

    /// Splits the beginning of a range of this node's rows into pieces, with their fingerprints.
    async fn split_rows(
        &self,
        table: Table,
        range: KeyRange,
        rows: u64,
        pieces: usize,
    ) -> Result<Vec<HashedRange>, SyncError> {
        let mut from = range.0.clone();
        let question = CompareQuery::Cut { table, range, rows, pieces };
        let cut = self.send_question(self.cx.view().node, question).await?.into_pieces();
        let cut = cut.ok_or_else(|| SyncError::Local(unexpected_response()))?;
        let piece = |(until, ours): (Option<RowKey>, Fingerprint)| {
            let next = until.clone().unwrap_or_default();
            ((std::mem::replace(&mut from, next), until), ours)
        };
        Ok(cut.into_iter().map(piece).collect())
    }

    /// Compares pieces with those of a peer. Fetches missing rows in small pieces. Returns the
    /// larger pieces that differ, with this node's number of rows.
    async fn compare_pieces(
        &mut self,
        peer: NodeId,
        table: Table,
        mut pieces: Vec<HashedRange>,
    ) -> Result<Vec<(KeyRange, u64)>, SyncError> {
        let page_rows = self.limits().page_rows;
        let mut differing = Vec::new();
        let mut leaves = Vec::new();
        while !pieces.is_empty() {
            let theirs = match &pieces[..] {
                [(_, ours)] if ours.rows <= self.limits().leaf_rows => Vec::new(),
                _ => self.read_fingerprints(peer, table, &pieces).await?,
            };
            if theirs.is_empty() {
                // This node has few rows, or the peer more than twice as many: all of its hashes
                // are needed.
                let (range, _) = pieces.remove(0);
                self.pull_range(peer, table, range).await?;
                continue;
            }
            let compared: Vec<HashedRange> = pieces.drain(..theirs.len()).collect();
            for ((range, ours), theirs) in compared.into_iter().zip(theirs) {
                if theirs.rows == 0 || theirs == ours {
                    continue;
                }
                let is_leaf = ours.rows <= self.limits().leaf_rows;
                if is_leaf && theirs.rows <= page_rows as u64 {
                    let leaf = SmallRange { table, keys: range, rows: theirs.rows };
                    append_range(&mut leaves, leaf, page_rows);
                } else if is_leaf || ours.rows <= theirs.rows / 2 {
                    // Narrowing down saves nothing where most rows are missing.
                    self.pull_range(peer, table, range).await?;
                } else {
                    differing.push((range, ours.rows));
                }
            }
        }
        self.pull_small_ranges(peer, &leaves).await?;
        Ok(differing)
    }

    /// A peer's fingerprints of these pieces. If the peer has more than twice as many rows as this
    /// node, only those of the first pieces.
    async fn read_fingerprints(
        &mut self,
        peer: NodeId,
        table: Table,
        pieces: &[HashedRange],
    ) -> Result<Vec<Fingerprint>, SyncError> {
        let ranges = pieces.iter().map(|(range, _)| range.clone()).collect();
        let rows: u64 = pieces.iter().map(|(_, ours)| ours.rows).sum();
        let rows = Some(rows.saturating_mul(2).min(CompareQuery::HASHED_ROWS_MAX));
        let asked = self.cx.now().mono;
        let findings =
            self.send_question(peer, CompareQuery::Ranges { table, ranges, rows }).await?;
        // Only a whole window is timed. For its parts, the peer still has the rows in memory.
        if let [_] = pieces {
            let took = self.cx.now().mono.since(asked);
            if took <= FAST_RESPONSE {
                self.window_rows = (self.window_rows * 2).min(WINDOW_MAX);
            } else if took > FAST_RESPONSE * 4 {
                self.window_rows = (self.window_rows / 2).max(self.limits().leaf_rows);
            }
        }
        let each = findings.into_fingerprints().filter(|each| each.len() <= pieces.len());
        each.ok_or_else(|| SyncError::Peer(unexpected_response()))
    }
}
