//! Feeds the queue into a window of fetches. No block waits for a slow one, in its own page or in
//! an earlier one.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use mews_base::{
    id::{Hash, Position},
    time::Instant,
};
use mews_cluster::{
    effect::PeerError,
    flow::{BoxFuture, Either, Window, either},
    node::pace::WorkKind,
    quorum,
    task::{Cx, Reason},
    view::Pace,
};
use mews_domain::pager::Pager;
use mews_store::{Table, table::key};

use super::{FetchOutcome, FetchRun, FetchedRow, PROGRESS_ROW, load_progress};
use crate::{
    block::presence,
    facts::catch_up,
    pacing::rest_after_page,
    rows::{commit_local, parse_block},
};

/// Blocks between two rests.
const PAGE_BLOCKS: usize = 64;

/// The most fetches at a time. A size is known only on arrival, so the memory is bounded for full
/// blocks, too.
const FETCHES_MAX: usize = 128;
const FULL_BLOCKS_BYTES_MAX: usize = 128 << 20;

/// How soon new blocks join those in flight.
const RESCAN_INTERVAL: Duration = Duration::from_millis(250);

const SAVE_INTERVAL: Duration = Duration::from_secs(1);

struct QueueFeed<'a> {
    run: &'a FetchRun<'a>,
    window: Window<BoxFuture<'a, Result<(Hash, FetchOutcome), PeerError>>>,
    in_flight: BTreeSet<Hash>,
    /// The mean size of the last blocks on the line. The queue is in order of hash, so the next
    /// ones are alike.
    mean_bytes: u32,
    /// With newer rates in its view.
    refreshed: Option<Cx>,
    has_postponed: bool,
    progress: FetchedRow,
    saved_progress: FetchedRow,
    saved_at: Instant,
    round: catch_up::Step,
    /// The blocks of each page that the round has not passed, and the first key of the next page.
    open_pages: VecDeque<(Vec<Hash>, Option<Vec<u8>>)>,
}

/// Ends with the queue, or with the time slice.
pub(super) async fn process_queue(run: &FetchRun<'_>) -> Result<(), PeerError> {
    let FetchRun { cx, slice, .. } = *run;
    let progress = load_progress(cx).await?;
    let since = if progress.checked == 0 { cx.own_time().date() } else { progress.since };
    let progress = FetchedRow { since, ..progress };
    let mut feed = QueueFeed {
        run,
        window: Window::new(slice.blocks_in_flight()),
        in_flight: BTreeSet::new(),
        mean_bytes: cx.view().config.block_size,
        refreshed: None,
        has_postponed: false,
        progress,
        saved_progress: progress,
        saved_at: cx.now().mono,
        round: catch_up::Step::begin_fetch(cx).await?,
        open_pages: VecDeque::new(),
    };
    let mut from = feed.round.first_key();
    loop {
        let fetched = feed.progress.bytes;
        feed.scan_queue(std::mem::take(&mut from)).await?;
        let rescan = cx.now().mono.after(RESCAN_INTERVAL);
        while !feed.window.is_empty() && cx.now().mono < rescan {
            feed.wait_for_block().await?;
        }
        let is_idle = feed.window.is_empty() && feed.progress.bytes == fetched;
        if is_idle || feed.has_postponed || slice.is_over(cx) {
            break;
        }
    }
    while !feed.window.is_empty() {
        feed.wait_for_block().await?;
    }
    feed.save_progress().await
}

impl QueueFeed<'_> {
    async fn scan_queue(&mut self, from: Vec<u8>) -> Result<(), PeerError> {
        let run @ &FetchRun { cx, slice, .. } = self.run;
        let mut pager = Pager::local(cx, Table::Fetch, (from, None)).limit_at_most(PAGE_BLOCKS);
        while let Some(rows) = self.window.run_during(pager.next_page()).await? {
            let mut blocks = Vec::new();
            let begun = self.in_flight.clone();
            for (row_key, value) in rows {
                let block = parse_block(Table::Fetch, &row_key)?;
                blocks.push(block);
                if begun.contains(&block) {
                    continue;
                }
                while self.window.is_full() {
                    self.wait_for_block().await?;
                }
                if !slice.is_over(cx) {
                    let fetch = run.process_block(block, value, self.mean_bytes);
                    self.window.push(Box::pin(async move { Ok((block, fetch.await?)) }));
                    self.in_flight.insert(block);
                }
            }
            self.open_pages.push_back((blocks, pager.next.clone()));
            if slice.is_over(cx) {
                break;
            }
            // While slow lines set the pace, the disk rests anyway.
            let has_slow_line =
                cx.view().peers.values().any(|peer| peer.slow_rates.incoming.is_some());
            if !has_slow_line || self.window.max() == slice.blocks_in_flight() {
                self.window.run_during(rest_after_page(&pager, WorkKind::Recovery)).await;
            }
        }
        Ok(())
    }

    /// Counts the next block that ends, if one does so soon.
    async fn wait_for_block(&mut self) -> Result<(), PeerError> {
        let FetchRun { cx, slice, .. } = *self.run;
        let pause = cx.sleep(RESCAN_INTERVAL, Reason("blocks are on their way"));
        let Either::Left(Some(ended)) = either(self.window.next_ready(), pause).await else {
            return Ok(());
        };
        let (block, outcome) = ended?;
        self.in_flight.remove(&block);
        let is_postponed = matches!(outcome, FetchOutcome::Postponed);
        self.has_postponed |= is_postponed;
        self.progress.checked += u64::from(!is_postponed);
        let mut wanted = 0;
        if let FetchOutcome::Fetched { len, received } = outcome {
            self.progress.fetched += 1;
            self.progress.bytes += u64::from(len);
            let weight = u32::try_from(self.window.max()).unwrap_or(1).div_ceil(8).max(2);
            self.mean_bytes = self.mean_bytes - self.mean_bytes / weight + received / weight;
            wanted = self.size_window(block);
        }
        // In small steps, so that it follows the usual block, and only while it is used.
        let least = self.window.max() - 1;
        let most = self.window.len() + 4;
        self.window.resize(wanted.min(most).max(least).max(slice.blocks_in_flight()));
        if cx.now().mono.since(self.saved_at) >= SAVE_INTERVAL {
            self.refreshed = self.window.run_during(quorum::refresh_line_rates(cx)).await;
            self.save_progress().await?;
        }
        Ok(())
    }

    fn size_window(&self, block: Hash) -> usize {
        let view = self.refreshed.as_ref().unwrap_or(self.run.cx).view();
        if view.config.tuning.pace == Pace::Idle {
            return 0;
        }
        let mut holders = view.ring.replicas(Position::of_block(block)).nodes.to_vec();
        holders.retain(|node| *node != view.node);
        let most = FETCHES_MAX.min(FULL_BLOCKS_BYTES_MAX / view.config.block_size as usize);
        quorum::size_load_window(view, &holders, self.mean_bytes).min(most)
    }

    async fn save_progress(&mut self) -> Result<(), PeerError> {
        let FetchRun { cx, .. } = *self.run;
        self.saved_at = cx.now().mono;
        if self.saved_progress != self.progress {
            self.saved_progress = self.progress;
            let ops = vec![PROGRESS_ROW.set_op(&self.progress), presence::request_check_op()];
            self.window.run_during(commit_local(cx, ops)).await?;
        }
        let is_open = |blocks: &[Hash]| blocks.iter().any(|block| self.in_flight.contains(block));
        let ended = self.open_pages.iter().take_while(|(blocks, _)| !is_open(blocks)).count();
        for (blocks, next) in self.open_pages.drain(..ended) {
            let keys = blocks.into_iter().map(key::block_count).collect();
            self.window.run_during(self.round.end_page(cx, keys, next)).await?;
        }
        Ok(())
    }
}
