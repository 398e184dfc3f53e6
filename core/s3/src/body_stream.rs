//! Streams the blocks of a range to a response's body, and prefetches them.

use std::{collections::VecDeque, pin::pin, time::Duration};

use bytes::Bytes;
use mews_base::{id::Position, time::Instant};
use mews_cluster::{
    effect::{ClientGone, PeerError, Unsent},
    flow::{Either, Window, either},
    quorum,
    task::{Cx, Reason},
};
use mews_domain::{
    encryption::Decryptor,
    object::{
        in_flight::{BLOCKS_IN_FLIGHT_MAX, BlockTiming},
        row::damaged_error,
        slices::{BlockSlice, BlockSlices, load_slice},
    },
};
use mews_store::Table;

use crate::error::S3Error;

/// Prefetched blocks: while one is sent to the client, the next is read from disk. Only [distant](mews_domain::object::in_flight) nodes
/// need more.
const PREFETCH_BLOCKS: usize = 2;

/// A response renews its view after this time. Most responses end earlier, and need no renewal.
const VIEW_MAX_AGE: Duration = Duration::from_secs(1);

/// The body of a response. Its first piece is already loaded, so that errors before the first byte result in an error
/// response.
#[derive(Debug)]
pub struct BodyStream {
    first: (BlockSlice, Bytes),
    rest: BlockSlices,
    is_unsigned: bool,
    /// For encrypted data.
    decryptor: Option<Decryptor>,
}

impl BodyStream {
    /// Loads the first block of a non-empty range.
    pub(crate) async fn start(
        cx: &Cx,
        mut slices: BlockSlices,
        is_unsigned: bool,
        decryptor: Option<Decryptor>,
    ) -> Result<Self, S3Error> {
        let first = slices.next(cx).await?;
        let first = first.ok_or_else(|| damaged_error(Table::BlockList, "nothing to send"))?;
        reserve_memory(cx, &first, is_unsigned).await?;
        let first = (first, load_slice(cx, first, decryptor.as_ref()).await?);
        Ok(Self { first, rest: slices, is_unsigned, decryptor })
    }

    /// Sends the whole body after the shell has received the head. An error ends the response before its declared
    /// length, and the shell closes the connection, so that the client notices.
    ///
    /// Prefetching uses only spare memory. A response never waits for memory while it holds a block that is not being
    /// sent: otherwise, responses could deadlock.
    pub async fn send(self, cx: &Cx) -> Result<(), S3Error> {
        let Self { first: (mut current, mut ready), mut rest, is_unsigned, decryptor } = self;
        let decryptor = decryptor.as_ref();
        let mut window = Window::new(PREFETCH_BLOCKS);
        let mut min_window = PREFETCH_BLOCKS;
        let mut renewing =
            RenewingView { cx: cx.clone(), renewed_at: cx.now().mono, renewed: false };
        // The pieces after the current one. The window loads the first of them; the others have no memory yet.
        let mut ahead = VecDeque::new();
        loop {
            while !window.is_full() {
                if renewing.is_old() {
                    window.run_during(renewing.renew()).await;
                }
                let cx = renewing.cx.clone();
                if ahead.len() == window.len() {
                    let next = match window.run_during(rest.next(&cx)).await {
                        // The layout has changed since the last renewal of the view.
                        Err(PeerError::Outdated) => {
                            window.run_during(renewing.renew()).await;
                            window.run_during(rest.next(&renewing.cx)).await?
                        }
                        found => found?,
                    };
                    ahead.extend(next);
                }
                let Some(&slice) = ahead.get(window.len()) else { break };
                if !window.run_during(cx.reserve_memory(slice.block_len, true, is_unsigned)).await {
                    break;
                }
                let view = cx.view();
                let holders = view.ring.replicas(Position::of_block(slice.block)).nodes;
                let for_lines = quorum::size_load_window(view, holders, view.config.block_size);
                // Shrinks slowly, because the next block may have other holders.
                min_window =
                    for_lines.max(min_window - 1).clamp(PREFETCH_BLOCKS, BLOCKS_IN_FLIGHT_MAX);
                window.resize(window.max().max(min_window));
                let timing = BlockTiming::begin(&cx, quorum::load_rtt(view, slice.block));
                window.push(async move { (timing, load_slice(&cx, slice, decryptor).await) });
            }
            let mut dropped = 0;
            // The kept bytes may shrink again, because shares fall as further downloads begin.
            while let Some(unsent) =
                window.run_during(renewing.wait_for_send(cx.send(ready))).await?
            {
                window = Window::new(PREFETCH_BLOCKS);
                dropped += unsent.dropped;
                ready = unsent.kept;
            }
            if dropped > 0 {
                ahead.push_front(current.keep_last(dropped));
            }
            let Some(slice) = ahead.pop_front() else { return Ok(()) };
            current = slice;
            ready = if let Some((timing, bytes)) = window.next().await {
                timing.adapt_window(&renewing.cx, &mut window, min_window);
                bytes?
            } else {
                reserve_memory(cx, &slice, is_unsigned).await?;
                if renewing.is_old() {
                    renewing.renew().await;
                }
                load_slice(&renewing.cx, slice, decryptor).await?
            };
        }
    }
}

/// Reserves memory for the block of a piece.
async fn reserve_memory(cx: &Cx, slice: &BlockSlice, is_unsigned: bool) -> Result<(), S3Error> {
    match either(cx.reserve_memory(slice.block_len, false, is_unsigned), cx.wait_for_disconnect())
        .await
    {
        Either::Left(_) => Ok(()),
        Either::Right(()) => Err(ClientGone.into()),
    }
}

/// The view of a response. Long responses renew it: an old view would delay new layouts, and would not find blocks that
/// have moved.
struct RenewingView {
    cx: Cx,
    renewed_at: Instant,
    /// Whether new layouts no longer wait for this request.
    renewed: bool,
}

impl RenewingView {
    async fn renew(&mut self) {
        let newest = self.cx.renew_view().await;
        self.cx =
            if self.cx.view().is_for_stale_reads() { newest.for_stale_reads() } else { newest };
        self.renewed_at = self.cx.now().mono;
        self.renewed = true;
    }

    fn is_old(&self) -> bool {
        self.cx.now().mono.since(self.renewed_at) >= VIEW_MAX_AGE
    }

    /// Waits even for a slow client. Returns the unsent rest.
    async fn wait_for_send(
        &mut self,
        sent: impl Future<Output = Result<Option<Unsent>, ClientGone>>,
    ) -> Result<Option<Unsent>, ClientGone> {
        let mut sent = pin!(sent);
        if !self.renewed {
            let slow = self.cx.sleep(VIEW_MAX_AGE, Reason("a client that reads slowly"));
            match either(sent.as_mut(), slow).await {
                Either::Left(sent) => return sent,
                Either::Right(()) => self.renew().await,
            }
        }
        sent.await
    }
}
