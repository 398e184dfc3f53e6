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

/// While a holder sends, its rate is measured more often than this.
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(500);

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
    /// The holder in `asked` that the load has asked without the scheduler, because it seemed
    /// nearby.
    pub unscheduled: Option<NodeId>,
    /// Of equal ones, the first is chosen.
    pub candidates: Vec<NodeId>,
}

/// The answer to a [`SourceQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceChoice {
    Wait,
    Ask(NodeId),
    /// Cancel the request to this holder, which becomes a candidate again.
    Release(NodeId),
}

struct QueuedLoad {
    target: LoadTarget,
    bytes: u32,
    queued_at: Instant,
    /// The earliest arrival of its first byte.
    begins: Instant,
    passed_by: u8,
    expires: Instant,
}

/// The blocks that each holder has been asked for, in order.
#[derive(Default)]
pub struct LoadScheduler(BTreeMap<(NodeId, Lane), Vec<QueuedLoad>>);

impl LoadScheduler {
    /// Chooses the candidate that would finish first. If holders are asked already, a candidate is
    /// chosen only if it needs at most half of their time.
    ///
    /// Beside an unscheduled holder, a second one is asked at once, unless the line to the first is
    /// known to be slow: its disk may hang, and a client should not wait for a measurement. If the
    /// line turns out to be slow, the unscheduled holder is released, because both would otherwise
    /// send each block of a long queue.
    pub fn choose_source(
        &mut self,
        now: Instant,
        view: &View,
        measured: impl Fn(NodeId) -> Option<Rate>,
        query: &SourceQuery,
    ) -> SourceChoice {
        self.renew_leases(now, query);
        if let Some(first) = query.unscheduled
            && query.asked == [first]
            && self.find_load(first, query).is_none()
        {
            self.push_load(now, first, now, query);
        }
        let forecast = Forecast { loads: self, now, view, measured, query };
        if let Some(first) = query.unscheduled.filter(|first| forecast.is_superfluous(*first)) {
            self.remove_load(now, first, query);
            return SourceChoice::Release(first);
        }
        // Readers of one block, or of the same pieces, share the load.
        if let Some(node) = query.candidates.iter().find(|it| self.find_load(**it, query).is_some())
        {
            return SourceChoice::Ask(*node);
        }
        let Some(best) = forecast.choose_candidate() else { return SourceChoice::Wait };
        self.push_load(now, best, now.after(find_rtt(view, best)), query);
        SourceChoice::Ask(best)
    }

    fn renew_leases(&mut self, now: Instant, query: &SourceQuery) {
        self.0.retain(|(node, _), queue| {
            let is_asked = query.asked.contains(node);
            let own = queue.iter_mut().filter(|load| is_asked && load.target == query.target);
            own.for_each(|load| load.expires = now.after(LEASE));
            queue.retain(|load| now < load.expires);
            !queue.is_empty()
        });
    }

    fn queue(&self, node: NodeId, lane: Lane) -> &[QueuedLoad] {
        self.0.get(&(node, lane)).map_or(&[], Vec::as_slice)
    }

    fn find_load(&self, node: NodeId, query: &SourceQuery) -> Option<&QueuedLoad> {
        self.queue(node, query.lane).iter().find(|load| load.target == query.target)
    }

    fn push_load(&mut self, now: Instant, node: NodeId, begins: Instant, query: &SourceQuery) {
        let SourceQuery { target, bytes, lane, .. } = *query;
        let expires = now.after(LEASE);
        let load = QueuedLoad { target, bytes, queued_at: now, begins, passed_by: 0, expires };
        self.0.entry((node, lane)).or_default().push(load);
    }

    fn remove_load(&mut self, now: Instant, node: NodeId, query: &SourceQuery) {
        let Some(queue) = self.0.get_mut(&(node, query.lane)) else { return };
        if let [first, next, ..] = &mut queue[..]
            && first.target == query.target
        {
            next.begins = next.begins.max(now);
        }
        queue.retain(|load| load.target != query.target);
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

/// The prospects of one load at each holder.
struct Forecast<'a, M> {
    loads: &'a LoadScheduler,
    now: Instant,
    view: &'a View,
    measured: M,
    query: &'a SourceQuery,
}

impl<M: Fn(NodeId) -> Option<Rate>> Forecast<'_, M> {
    fn queue(&self, node: NodeId) -> &[QueuedLoad] {
        self.loads.queue(node, self.query.lane)
    }

    fn choose_candidate(&self) -> Option<NodeId> {
        let SourceQuery { lane, unscheduled, asked, candidates, .. } = self.query;
        let candidates = candidates.iter().copied();
        // An unscheduled holder counts only if a slow line explains its delay. Otherwise its disk
        // may hang, and its estimate means nothing.
        let is_promising = |node: &NodeId| match *unscheduled {
            Some(first) if first == *node => self.is_sending_slowly(first),
            Some(_) | None => self.loads.find_load(*node, self.query).is_some(),
        };
        let pending = asked.iter().copied().filter(is_promising).map(|it| self.estimate(it)).min();
        if pending.is_none() && unscheduled.is_some() {
            // Prefer a holder that is not late. If this one hung too, no further nearby holder
            // would be asked.
            return candidates.min_by_key(|node| (self.view.is_late(*node), self.estimate(*node)));
        }
        let best = candidates.clone().min_by_key(|node| self.estimate(*node))?;
        if let Some(pending) = pending {
            return (self.estimate(best) * 2 + GAIN_MIN <= pending).then_some(best);
        }
        if *lane == Lane::Short || self.queue(best).len() <= 1 {
            return Some(best);
        }
        let age_max = if *lane == Lane::Long { RATE_AGE_MAX } else { BACKGROUND_RATE_AGE_MAX };
        let is_stale =
            |node| (self.measured)(node).is_none_or(|it| self.now.since(it.at) > age_max);
        let mut untried = candidates.filter(|node| self.queue(*node).is_empty() && is_stale(*node));
        Some(untried.next().unwrap_or(best))
    }

    /// Whether the request to the unscheduled holder should be cancelled, because it occupies a
    /// slow line while another holder sends the block as fast. Both must be sending: a silent
    /// holder occupies no line, and a silent rival may never deliver.
    fn is_superfluous(&self, first: NodeId) -> bool {
        let mut rivals = self.query.asked.iter().copied().filter(|node| *node != first);
        if self.loads.find_load(first, self.query).is_none() {
            // Another reader of the block has released it.
            return rivals.any(|node| self.is_sending(node));
        }
        let is_as_fast = |node| self.estimate(node) <= self.estimate(first) + GAIN_MIN;
        self.is_sending_slowly(first) && rivals.any(|it| self.is_sending(it) && is_as_fast(it))
    }

    /// Whether a holder is sending on a line that has turned out to be slow. On a fast line, a late
    /// block waits for a disk, and a release would only cost its place there.
    fn is_sending_slowly(&self, node: NodeId) -> bool {
        self.view.slow_rates(node).incoming.is_some() && self.find_recent_sample(node).is_some()
    }

    /// Whether a holder has this load in its queue, and has kept sending since.
    fn is_sending(&self, node: NodeId) -> bool {
        let sample = self.loads.find_load(node, self.query).zip(self.find_recent_sample(node));
        sample.is_some_and(|(load, rate)| rate.at > load.queued_at)
    }

    fn find_recent_sample(&self, node: NodeId) -> Option<Rate> {
        (self.measured)(node).filter(|rate| self.now.since(rate.at) <= SAMPLE_AGE_MAX)
    }

    /// The time until a holder would have sent the block.
    fn estimate(&self, node: NodeId) -> Duration {
        let Self { now, view, query, .. } = *self;
        let queue = self.queue(node);
        let measured = (self.measured)(node);
        let is_trial = query.lane == Lane::Long && !query.asked.is_empty() && queue.is_empty();
        let guess = view.slow_rates(node).guess_incoming().unwrap_or(ASSUMED_FAST_RATE);
        let guess = if is_trial { guess.max(TRIAL_RATE_MIN) } else { guess };
        let rate = measured.map_or(guess, |rate| rate.bytes_per_second);
        let heard_at = measured.map_or_default(|rate| rate.at);
        let is_silent = |first: &QueuedLoad| now.since(first.begins.max(heard_at)) > SILENCE_MAX;
        if query.lane != Lane::Background && queue.first().is_some_and(is_silent) {
            return SILENT_ESTIMATE;
        }
        // Jobs only guess the size.
        let bytes_max = if query.lane == Lane::Background { view.config.block_size } else { 0 };
        estimate_arrival(now, queue, (rate, find_rtt(view, node), bytes_max), query)
    }
}

fn find_rtt(view: &View, node: NodeId) -> Duration {
    view.peers.get(&node).and_then(|peer| peer.rtt).unwrap_or_default()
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
