//! Chooses the holder that would deliver a block first, for all downloads and fetches of this node
//! together.
//!
//! `core/architecture/blocks.md` has the picture.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{id::NodeId, time::Instant};
use mews_store::block::pieces::LoadTarget;
use mews_wire::{Rate, Rates};

use crate::view::View;

/// A load that has not asked for this long is forgotten: its task has ended.
const LEASE: Duration = Duration::from_millis(1500);

/// If a holder sends nothing to a client for this long, even the thinnest line is worth a try.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const SILENT_ESTIMATE: Duration = Duration::from_mins(2);

/// An older rate is measured again as soon as there are enough blocks for that.
const RATE_AGE_MAX: Duration = Duration::from_secs(10);

/// The rate of background blocks may only show that they have yielded to an upload, which can end
/// at any time.
const BACKGROUND_RATE_AGE_MAX: Duration = Duration::from_secs(4);

/// 1 Gbit/s, for a fast line without a measurement.
const ASSUMED_FAST_RATE: u64 = 125_000_000;

/// 4 Mbit/s. A lower report may only show the reporter's own downlink, so a waiting client tries
/// that holder anyway.
const TRIAL_RATE_MIN: u64 = 500_000;

/// A second holder must gain this much at least. Less is a disk's seek.
const GAIN_MIN: Duration = Duration::from_millis(100);

/// A holder sends blocks as its disks deliver them. If more than these pass one, its disk probably
/// hangs.
const PASSED_BY_MAX: u8 = 8;

/// Blocks that a connection sends one after the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Short,
    Long,
    Background,
}

impl Lane {
    pub fn select_rate(self, rates: Rates) -> Option<Rate> {
        if self == Self::Background { rates.find_latest_incoming() } else { rates.incoming }
    }
}

/// Whom should a load ask, if anyone? It repeats the question until it ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceQuery {
    pub target: LoadTarget,
    pub bytes: u32,
    pub lane: Lane,
    /// The holders that it waits for.
    pub asked: Vec<NodeId>,
    /// Of equal ones, the first is chosen.
    pub candidates: Vec<NodeId>,
}

struct QueuedLoad {
    target: LoadTarget,
    bytes: u32,
    /// The earliest arrival of its first byte.
    begins: Instant,
    passed_by: u8,
    expires: Instant,
}

/// The blocks that each holder has been asked for, in order.
#[derive(Default)]
pub struct LoadScheduler(BTreeMap<(NodeId, Lane), Vec<QueuedLoad>>);

impl LoadScheduler {
    /// The candidate that would finish first. If holders are asked already, only one that needs
    /// half of their time.
    pub fn choose_source(
        &mut self,
        now: Instant,
        view: &View,
        measured: impl Fn(NodeId) -> Option<Rate>,
        query: &SourceQuery,
    ) -> Option<NodeId> {
        let SourceQuery { target, bytes, lane, ref asked, ref candidates } = *query;
        let expires = now.after(LEASE);
        self.0.retain(|(node, _), queue| {
            let own = queue.iter_mut().filter(|load| load.target == target && asked.contains(node));
            own.for_each(|load| load.expires = expires);
            queue.retain(|load| now < load.expires);
            !queue.is_empty()
        });
        let queue = |node: &NodeId| self.0.get(&(*node, lane)).map_or(&[][..], Vec::as_slice);
        let rtt = |node: &NodeId| view.peers.get(node).and_then(|it| it.rtt).unwrap_or_default();
        let estimate = |node: &NodeId| {
            let rate = measured(*node).map(|rate| rate.bytes_per_second);
            let is_trial = lane == Lane::Long && !asked.is_empty() && queue(node).is_empty();
            let guess = view.slow_rates(*node).guess_incoming().unwrap_or(ASSUMED_FAST_RATE);
            let rate = rate.unwrap_or(if is_trial { guess.max(TRIAL_RATE_MIN) } else { guess });
            let heard_at = measured(*node).map_or_default(|rate| rate.at);
            let is_silent =
                |first: &QueuedLoad| now.since(first.begins.max(heard_at)) > SILENCE_MAX;
            if lane != Lane::Background && queue(node).first().is_some_and(is_silent) {
                return SILENT_ESTIMATE;
            }
            // Jobs only guess the size.
            let bytes_max = if lane == Lane::Background { view.config.block_size } else { 0 };
            estimate_arrival(now, queue(node), (rate, rtt(node), bytes_max), query)
        };
        // Readers of one block, or of the same pieces, share the load.
        let has_load = |node: &&NodeId| queue(node).iter().any(|load| load.target == target);
        if let Some(node) = candidates.iter().find(has_load) {
            return Some(*node);
        }
        let mut best = candidates.iter().min_by_key(|node| estimate(node))?;
        if let Some(pending) = asked.iter().filter(has_load).map(estimate).min() {
            if estimate(best) * 2 + GAIN_MIN > pending {
                return None;
            }
        } else if lane != Lane::Short && queue(best).len() > 1 {
            let age_max = if lane == Lane::Long { RATE_AGE_MAX } else { BACKGROUND_RATE_AGE_MAX };
            let is_stale = |node| measured(node).is_none_or(|it| now.since(it.at) > age_max);
            let untried = candidates.iter().find(|it| queue(it).is_empty() && is_stale(**it));
            best = untried.unwrap_or(best);
        }
        let load =
            QueuedLoad { target, bytes, begins: now.after(rtt(best)), passed_by: 0, expires };
        self.0.entry((*best, lane)).or_default().push(load);
        Some(*best)
    }

    /// Records a holder's answer. If that was the block, the other holders need not send it.
    pub fn end_load(&mut self, now: Instant, target: LoadTarget, from: NodeId, has_arrived: bool) {
        for ((node, _), queue) in self.0.iter_mut().filter(|it| has_arrived || it.0.0 == from) {
            let Some(at) = queue.iter().position(|load| load.target == target) else { continue };
            let ended = queue.remove(at);
            let Some(first) = queue.first_mut() else { continue };
            if at == 0 {
                // A holder that was overtaken stays overdue.
                first.begins = first.begins.max(if *node == from { now } else { ended.begins });
            } else if *node == from && first.passed_by < PASSED_BY_MAX {
                first.begins = now;
                first.passed_by += 1;
            }
        }
    }
}

/// The time until a holder has sent a block, which is in its queue or would join it.
fn estimate_arrival(
    now: Instant,
    queue: &[QueuedLoad],
    (rate, rtt, bytes_max): (u64, Duration, u32),
    query: &SourceQuery,
) -> Duration {
    let transfer =
        |bytes: u32| Duration::from_nanos(u64::from(bytes) * 1_000_000_000 / rate.max(1));
    let mut wait = Duration::ZERO;
    for (at, load) in queue.iter().enumerate() {
        wait += if at == 0 {
            // The longer a holder is overdue, the longer it will take: its disk hangs, or its
            // uploads go first.
            let overdue = now.since(load.begins.after(transfer(load.bytes.max(bytes_max))));
            load.begins.after(transfer(load.bytes)).since(now) + overdue * 2
        } else {
            transfer(load.bytes)
        };
        if load.target == query.target {
            return wait;
        }
    }
    wait.max(rtt) + transfer(query.bytes)
}

#[cfg(test)]
mod tests;
