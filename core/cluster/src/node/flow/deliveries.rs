//! Tells a holder that has stalled from one behind a saturated line. A needless second copy makes
//! such a line worse.
//!
//! Moving bytes prove only that the line works: a holder whose disk hangs goes on receiving. So it
//! must also store a block now and then. Any block counts, because they arrive one after the other.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{id::NodeId, time::Instant};
use mews_wire::Rate;

/// The bytes in the kernels' buffers, behind which a report of progress may wait, and the longest
/// such wait.
const BUFFERED_BYTES: u64 = 256 << 10;
const BUFFERED_TIME_MAX: Duration = Duration::from_secs(5);

/// The blocks that may cross a line for each stored one: it also carries those that the holder
/// fetches.
const BLOCKS_PER_ANSWER: u64 = 3;

/// A holder whose line is this many times slower than that of a spare one gets no further time for
/// it.
const RATE_RATIO_MAX: u64 = 4;

/// How long a holder is the last choice after a stall or a failure. Each new attempt wastes a few
/// blocks.
const AVOIDANCE_PERIOD: Duration = Duration::from_secs(15);

/// A step of a block on its way to a write quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryStep {
    /// Returns the holders to avoid.
    Begin,
    /// These holders got the block at these times, and have not answered. Returns those that have
    /// stalled for longer than `timeout`, beside the time that their lines need. `spare` could take
    /// their place.
    Wait { holders: Vec<(NodeId, Instant)>, spare: Vec<NodeId>, timeout: Duration },
    /// A holder has answered. Returns no holder.
    End { holder: NodeId, has_failed: bool },
}

#[derive(Default)]
struct HolderState {
    stored_at: Instant,
    avoided_until: Instant,
}

#[derive(Default)]
pub(super) struct Deliveries {
    holders: BTreeMap<NodeId, HolderState>,
}

impl Deliveries {
    pub(super) fn record_step(
        &mut self,
        now: Instant,
        step: DeliveryStep,
        block_size: u32,
        find_rate: impl Fn(NodeId) -> Option<Rate>,
    ) -> Vec<NodeId> {
        let mut stalled = Vec::new();
        match step {
            DeliveryStep::Begin => {
                let avoided = self.holders.iter().filter(|(_, state)| now < state.avoided_until);
                stalled.extend(avoided.map(|(holder, _)| *holder));
            }
            DeliveryStep::Wait { holders, mut spare, timeout } => {
                spare
                    .retain(|node| self.holders.get(node).is_none_or(|it| now >= it.avoided_until));
                let rates = spare.into_iter().filter_map(&find_rate);
                let least =
                    rates.map(|rate| rate.bytes_per_second / RATE_RATIO_MAX).fold(0, u64::max);
                for (holder, sent_at) in holders {
                    let state = self.holders.entry(holder).or_default();
                    let since = sent_at.max(state.stored_at);
                    let rate = find_rate(holder).map(|rate| Rate {
                        bytes_per_second: rate.bytes_per_second.max(least),
                        ..rate
                    });
                    if now >= find_due_time(since, rate, block_size).after(timeout) {
                        state.avoided_until = now.after(AVOIDANCE_PERIOD);
                        stalled.push(holder);
                    }
                }
            }
            DeliveryStep::End { holder, has_failed: true } => {
                self.holders.entry(holder).or_default().avoided_until = now.after(AVOIDANCE_PERIOD);
            }
            DeliveryStep::End { holder, has_failed: false } => {
                self.holders.insert(holder, HolderState { stored_at: now, avoided_until: now });
            }
        }
        stalled
    }
}

/// When a holder's next answer is due, or its next report of progress if that is earlier.
fn find_due_time(since: Instant, rate: Option<Rate>, block_size: u32) -> Instant {
    let Some(rate) = rate else { return since };
    let time = |bytes: u64| Duration::from_millis(bytes * 1000 / rate.bytes_per_second.max(1));
    let report = since.max(rate.at).after(time(BUFFERED_BYTES).min(BUFFERED_TIME_MAX));
    report.min(since.after(time(BUFFERED_BYTES + BLOCKS_PER_ANSWER * u64::from(block_size))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLDER: NodeId = NodeId([1; 32]);

    fn at(second: u64) -> Instant {
        Instant(0).after(Duration::from_secs(second))
    }

    #[test]
    fn a_working_holder_is_given_up_only_for_a_far_faster_one() {
        for (spare_rate, is_stalled) in [(250_000, false), (6_000_000, true)] {
            let holders = vec![(HOLDER, at(0))];
            let spare = vec![NodeId([2; 32])];
            let step = DeliveryStep::Wait { holders, spare, timeout: Duration::from_secs(1) };
            let stalled = Deliveries::default().record_step(at(4), step, 1 << 20, |node| {
                let bytes_per_second = if node == HOLDER { 125_000 } else { spare_rate };
                Some(Rate { bytes_per_second, at: at(4) })
            });
            assert_eq!(stalled == [HOLDER], is_stalled);
        }
    }

    #[test]
    fn a_holder_stalls_if_it_stops_to_receive_or_to_store() {
        // Mbit/s; the last seconds in which it receives, and stores other blocks; the second of the
        // stall.
        for (mbit, receives, stores, expected) in
            [(20, 0, 0, 2), (20, 99, 0, 3), (20, 99, 50, 53), (1, 5, 0, 9), (1, 99, 0, 29)]
        {
            let mut deliveries = Deliveries::default();
            let mut names_holder = |second: u64, step| {
                let rate = Rate { bytes_per_second: mbit * 125_000, at: at(second.min(receives)) };
                deliveries.record_step(at(second), step, 1 << 20, |_| Some(rate)) == [HOLDER]
            };
            let stall = (0..99).find(|second| {
                if *second <= stores {
                    names_holder(*second, DeliveryStep::End { holder: HOLDER, has_failed: false });
                }
                let holders = vec![(HOLDER, at(0))];
                let timeout = Duration::from_secs(1);
                names_holder(*second, DeliveryStep::Wait { holders, spare: Vec::new(), timeout })
            });
            assert_eq!(stall, Some(expected));
            let avoided = [14, 15].map(|later| names_holder(expected + later, DeliveryStep::Begin));
            assert_eq!(avoided, [true, false]);
        }
    }
}
