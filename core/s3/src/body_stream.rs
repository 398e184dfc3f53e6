//! Streams the blocks of a range to a response's body, and prefetches them.

mod regrowth;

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
        slices::{BlockSlice, BlockSlices, load_slice, load_slice_start},
    },
};
use mews_store::Table;

use crate::error::S3Error;
use regrowth::Regrowth;

/// Prefetched blocks: while one is sent to the client, the next is read from disk. Only
/// [distant](mews_domain::object::in_flight) nodes need more.
const PREFETCH_BLOCKS: usize = 2;

/// A response renews its view after this time. Most responses end earlier, and need no renewal.
const VIEW_MAX_AGE: Duration = Duration::from_secs(1);

/// The body of a response. Its first slice is already loaded, so that errors before the first byte
/// result in an error response.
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

    /// Sends the whole body after the shell has received the head. An error ends the response
    /// before its declared length, and the shell closes the connection, so that the client notices.
    ///
    /// Prefetching uses only spare memory. A response never waits for memory while it holds a block
    /// that is not being sent: otherwise, responses could deadlock.
    pub async fn send(self, cx: &Cx) -> Result<(), S3Error> {
        let Self { first: (mut current, mut ready), mut rest, is_unsigned, decryptor } = self;
        let decryptor = decryptor.as_ref();
        let mut window = Window::new(PREFETCH_BLOCKS);
        let mut min_window = PREFETCH_BLOCKS;
        let mut renewing =
            RenewingView { cx: cx.clone(), renewed_at: cx.now().mono, renewed: false };
        // The slices after the current one. The window loads the first of them; the others have no
        // memory yet.
        let mut ahead = VecDeque::new();
        // Set from a shrinking until the loads are back at whole blocks.
        let mut regrowth: Option<Regrowth> = None;
        let mut load_time = Duration::ZERO;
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
                if regrowth.is_some() {
                    break;
                }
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
            let loaded = ready.len();
            let mut missing = current.take as usize - loaded;
            let mut has_shrunk = false;
            let send_began = cx.now().mono;
            // The kept bytes may shrink again, because shares fall as further downloads begin.
            while let Some(unsent) =
                window.run_during(renewing.wait_for_send(cx.send(ready))).await?
            {
                window = Window::new(PREFETCH_BLOCKS);
                has_shrunk = true;
                missing += unsent.dropped;
                ready = unsent.kept;
            }
            if has_shrunk {
                regrowth = Some(Regrowth::default());
            } else if let Some(regrowth) = &mut regrowth {
                regrowth.record_send(loaded, load_time, cx.now().mono.since(send_began));
            }
            if missing > 0 {
                ahead.push_front(current.keep_last(missing));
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
                let limit = limit_next_load(cx, &mut regrowth, &slice).await;
                let load_began = cx.now().mono;
                let bytes = load_slice_start(&renewing.cx, slice, limit, decryptor).await?;
                load_time = cx.now().mono.since(load_began);
                bytes
            };
        }
    }
}

/// The bytes that a download may load at once. Ends its regrowth once these are a whole block.
async fn limit_next_load(cx: &Cx, regrowth: &mut Option<Regrowth>, slice: &BlockSlice) -> u32 {
    let Some(growing) = regrowth else { return u32::MAX };
    let limit = growing.limit_load(cx.ask_memory_share().await);
    // The last block of a part may be short, but the next one is not.
    if limit < slice.block_len.max(cx.view().config.block_size) {
        return limit;
    }
    *regrowth = None;
    u32::MAX
}

/// Reserves memory for the block of a slice.
async fn reserve_memory(cx: &Cx, slice: &BlockSlice, is_unsigned: bool) -> Result<(), S3Error> {
    match either(cx.reserve_memory(slice.block_len, false, is_unsigned), cx.wait_for_disconnect())
        .await
    {
        Either::Left(true) => Ok(()),
        Either::Left(false) => Err(crate::error::too_many_downloads()),
        Either::Right(()) => Err(ClientGone.into()),
    }
}

/// The view of a response. Long responses renew it: an old view would delay new layouts, and would
/// not find blocks that have moved.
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
