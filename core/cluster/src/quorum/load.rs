//! Loads a block, or pieces of it, from the holder that the node's [scheduler](crate::node::loads)
//! chooses.

use std::{ops::Range, time::Duration};

use mews_base::id::{Hash, NodeId, Position};
use mews_store::block::{
    LoadForm, Payload,
    pieces::{LoadTarget, LoadedRange, PieceRange},
};
use mews_wire::limits::MEDIUM_MESSAGE_MAX;

use super::{
    hedged::{PendingCalls, order_for_read},
    prefer_temporary, queue_block_repair,
};
use crate::{
    effect::PeerError,
    flow::{Either, either},
    node::{
        control,
        loads::{Lane, SourceChoice, SourceQuery},
    },
    task::{Cx, Reason},
    view::{FAST_RATE, LOCAL_RTT, View},
};

/// How often a load asks whether another holder would overtake: for a client, and for a job.
const REVIEW_INTERVAL: Duration = Duration::from_millis(120);
const BACKGROUND_REVIEW_INTERVAL: Duration = Duration::from_millis(500);

/// A holder's window is what its line carries in this many seconds, and two blocks at least.
const WINDOW_SECONDS: u64 = 2;

/// The windows of one task together. A connection's window is larger, so rows pass.
const WINDOWS_BYTES_MAX: u64 = 12 << 20;

/// The scheduler chooses among the sources of the lowest cost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SourceCost {
    /// It needs no uplink.
    Nearby,
    Distant,
    /// Its relay has the block too, or it probably lacks the block.
    Detour,
    Down,
}

fn is_nearby(view: &View, node: NodeId) -> bool {
    node == view.node
        || view.peers.get(&node).is_some_and(|peer| {
            peer.slow_rates.incoming.is_none() && peer.rtt.is_none_or(|rtt| rtt < LOCAL_RTT)
        })
}

fn assess_source(view: &View, holders: &[NodeId], node: NodeId) -> SourceCost {
    let is_unlikely = !holders.contains(&node) || (node == view.node && view.recovering);
    if !view.is_up(node) {
        SourceCost::Down
    } else if is_unlikely || view.is_relayed_by(node, holders) {
        SourceCost::Detour
    } else if is_nearby(view, node) {
        SourceCost::Nearby
    } else {
        SourceCost::Distant
    }
}

/// How many blocks of `len` bytes keep the lines from these holders busy. 0 if one of them is
/// nearby.
pub fn size_load_window(view: &View, holders: &[NodeId], len: u32) -> usize {
    let holders = holders.iter().filter(|node| view.is_up(**node));
    let len = u64::from(len.max(1));
    if holders.clone().any(|node| is_nearby(view, *node)) {
        return 0;
    }
    let rates = holders.map(|node| view.slow_rates(*node).incoming.unwrap_or(FAST_RATE));
    let bytes: u64 = rates.map(|rate| (rate * WINDOW_SECONDS).max(2 * len)).sum();
    usize::try_from(bytes.min(WINDOWS_BYTES_MAX) / len).unwrap_or(usize::MAX)
}

/// Loads a block of about `bytes` bytes. Asks another source in place of one that fails, and beside
/// one that it would overtake. `None` once all have failed.
///
/// [`Lane::Background`] copies blocks between disks, so its result is in [`LoadForm::Stored`].
pub async fn load_from_sources(
    cx: &Cx,
    (block, bytes, lane): (Hash, u32, Lane),
    sources: Vec<NodeId>,
    on_failure: impl FnMut(NodeId, PeerError),
) -> Option<Payload> {
    let form = if lane == Lane::Background { LoadForm::Stored } else { LoadForm::Plain };
    let load = |node| cx.load_block_as(node, block, form);
    race_sources(cx, (LoadTarget::Block(block), bytes, lane), sources, load, on_failure).await
}

async fn race_sources<T, F: Future<Output = Result<T, PeerError>> + Unpin>(
    cx: &Cx,
    (target, bytes, lane): (LoadTarget, u32, Lane),
    mut sources: Vec<NodeId>,
    load: impl Fn(NodeId) -> F,
    mut on_failure: impl FnMut(NodeId, PeerError),
) -> Option<T> {
    let holders = cx.view().ring.replicas(Position::of_block(target.block())).nodes;
    let cost = |node: &NodeId| assess_source(cx.view(), holders, *node);
    let is_job = lane == Lane::Background;
    let interval = if is_job { BACKGROUND_REVIEW_INTERVAL } else { REVIEW_INTERVAL };
    let mut pending = PendingCalls::new();
    let mut is_scheduled = false;
    let mut unscheduled = None;
    while !sources.is_empty() || !pending.is_empty() {
        // Each load holds memory. But the first two lines may both turn out to be thin.
        let lowest = sources.iter().map(cost).min().filter(|cost| match pending.len() {
            0 => true,
            1 => !is_job || *cost < SourceCost::Detour,
            2 => !is_job && *cost == SourceCost::Distant,
            _ => false,
        });
        let mut candidates = sources.iter().copied().filter(|node| Some(cost(node)) == lowest);
        // Most loads of clients end before they would need the scheduler.
        let is_first = !is_job && !is_scheduled && pending.is_empty();
        let choice = if is_first && lowest == Some(SourceCost::Nearby) {
            unscheduled = candidates.next();
            unscheduled.map_or(SourceChoice::Wait, SourceChoice::Ask)
        } else {
            is_scheduled = true;
            let asked = pending.keys().copied().collect();
            let candidates = candidates.collect();
            let query = SourceQuery { target, bytes, lane, asked, unscheduled, candidates };
            cx.ask(control::ChooseSource(query)).await
        };
        match choice {
            SourceChoice::Wait => {}
            SourceChoice::Ask(node) => {
                sources.retain(|other| *other != node);
                pending.push(node, load(node));
            }
            SourceChoice::Release(node) => {
                pending.cancel(&node);
                sources.push(node);
                unscheduled = None;
            }
        }
        let review = cx.sleep(interval, Reason("a block is on its way"));
        let Either::Left((from, loaded)) = either(pending.next(), review).await else { continue };
        unscheduled.take_if(|node| *node == from);
        if is_scheduled {
            cx.ask(control::EndLoad { target, from, has_arrived: loaded.is_ok() }).detach();
        }
        match loaded {
            Ok(payload) => return Some(payload),
            Err(error) => on_failure(from, error),
        }
    }
    None
}

/// Loads a block of `len` bytes from a replica of any layout in force, or of a past one.
///
/// # Errors
/// [`PeerError`] of the sources, once all have failed. A temporary error takes precedence over a
/// permanent one.
pub async fn load_block(cx: &Cx, hash: Hash, len: u32) -> Result<Payload, PeerError> {
    load_from_holders(cx, LoadTarget::Block(hash), len, |node| cx.load_block(node, hash)).await
}

/// Like [`load_block`], but loads only the pieces with these `bytes` if it can. `demand` is the
/// number of the block's bytes that the reader will need in all, or 0 if an earlier load has
/// reported them.
///
/// # Errors
/// As [`load_block`]'s.
pub async fn load_range(
    cx: &Cx,
    (block, block_len): (Hash, u32),
    bytes: Range<u32>,
    demand: u32,
) -> Result<LoadedRange, PeerError> {
    let view = cx.view();
    let Some(range) = PieceRange::cover_bytes(block, block_len, bytes) else {
        return load_block(cx, block, block_len).await.map(LoadedRange::Block);
    };
    let is_worth_caching = demand > 0
        && is_cache_in_use(view, block, block_len)
        && cx.ask(control::CountDemand { block, block_len, bytes: demand }).await;
    let load = |node| {
        Box::pin(async move {
            let fills_cache = is_worth_caching && view.slow_rates(node).incoming.is_some();
            cx.load_pieces(node, range, LoadForm::Plain, fills_cache).await
        })
    };
    let (target, len) = if is_worth_caching {
        (LoadTarget::Block(block), block_len)
    } else {
        (LoadTarget::Pieces(range), range.count_bytes())
    };
    load_from_holders(cx, target, len, load).await
}

/// Whether a block may come over a slow line, and would fit into the block cache.
fn is_cache_in_use(view: &View, block: Hash, len: u32) -> bool {
    let holders = view.ring.replicas(Position::of_block(block)).nodes;
    view.config.block_cache_size >= u64::from(len)
        && holders.iter().any(|node| view.slow_rates(*node).incoming.is_some())
}

async fn load_from_holders<T, F: Future<Output = Result<T, PeerError>> + Unpin>(
    cx: &Cx,
    target: LoadTarget,
    len: u32,
    load: impl Fn(NodeId) -> F,
) -> Result<T, PeerError> {
    let view = cx.view();
    let hash = target.block();
    let sources = view.ring.sources(Position::of_block(hash));
    let mut failure = None;
    let mut is_lost_here = false;
    let mut on_failure = |node, error| {
        let is_lost = matches!(error, PeerError::Missing | PeerError::Corrupt | PeerError::Disk(_));
        is_lost_here |= is_lost && node == view.node;
        failure = Some(prefer_temporary(failure.take(), error));
    };
    let loaded = if let [node] = sources[..] {
        load(node).await.map_err(|error| on_failure(node, error)).ok()
    } else {
        let mut order = order_for_read(view, &sources);
        // A node that is recovering its metadata may well have the file.
        order.extend(sources.iter().filter(|node| **node == view.node && view.recovering));
        // A node that is cut off skips those that are down. They may have the block, so it is not
        // proven lost.
        for node in sources.iter().filter(|node| !order.contains(node)) {
            on_failure(*node, PeerError::Unreachable);
        }
        let lane = if len as usize <= MEDIUM_MESSAGE_MAX { Lane::Short } else { Lane::Long };
        race_sources(cx, (target, len, lane), order, load, on_failure).await
    };
    if is_lost_here {
        queue_block_repair(cx, hash).await;
    }
    loaded.ok_or_else(|| failure.unwrap_or(PeerError::Unreachable))
}

#[cfg(test)]
mod tests;
