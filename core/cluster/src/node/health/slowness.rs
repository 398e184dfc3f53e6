//! Concludes that one disk or one other node holds this node's requests up, or that a disk is slow
//! by itself.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use mews_base::{
    rate,
    time::{Instant, Now},
};
use mews_store::block::status::SyncCounts;

use crate::{
    history::WaitCause,
    problem::{Problem, Subject, code, format_id, join_some},
    view::{Peer, View},
};

const PERIOD: Duration = Duration::from_secs(10);

/// The conclusion covers five minutes.
const PERIODS_MAX: usize = 30;

/// Fewer requests are chance, such as the spin-up of a disk.
const HELD_UP_MIN: u64 = 10;

/// One in this many requests must be held up. Not half of them: clients send fast requests more
/// often than slow ones.
const SHARE_DIVISOR: u64 = 10;

/// With such a round trip, a request of a few steps is slow.
const SLOW_RTT: Duration = Duration::from_millis(200);

/// Below these bytes per second, each transfer is slow. The rate that is assumed before a
/// measurement is higher.
pub(super) const SLOW_RATE: u64 = 1 << 20;

/// Syncs are judged over a minute.
const SYNC_PERIODS: usize = 6;

/// Fewer slow syncs are chance, too.
const SLOW_SYNCS_MIN: u64 = 3;

#[derive(Default)]
struct PeriodCounts {
    all: u64,
    held_up: BTreeMap<WaitCause, u64>,
    /// By directory.
    syncs: BTreeMap<String, SyncCounts>,
}

#[derive(Default)]
pub(super) struct Slowness {
    current: PeriodCounts,
    began: Instant,
    past: VecDeque<PeriodCounts>,
}

impl Slowness {
    pub(super) fn count_request(&mut self) {
        self.current.all += 1;
    }

    pub(super) fn count_slow_request(&mut self, cause: WaitCause) {
        // A slow client must neither raise a problem nor hide one.
        if cause != WaitCause::Client {
            *self.current.held_up.entry(cause).or_default() += 1;
        }
    }

    pub(super) fn count_syncs(&mut self, syncs: Vec<(String, SyncCounts)>) {
        for (dir, counts) in syncs {
            self.current.syncs.entry(dir).or_default().merge(counts);
        }
    }

    /// Begins the next period, if it is time. The conclusions change only then.
    pub(super) fn try_end_period(&mut self, now: Now) -> bool {
        if now.mono < self.began.after(PERIOD) {
            return false;
        }
        self.began = now.mono;
        self.past.push_front(std::mem::take(&mut self.current));
        self.past.truncate(PERIODS_MAX);
        true
    }

    /// One problem for all directories, because they often share a disk.
    pub(super) fn find_slow_disks(&self) -> Option<Problem> {
        let mut sums: BTreeMap<&String, SyncCounts> = BTreeMap::new();
        for (dir, counts) in self.past.iter().take(SYNC_PERIODS).flat_map(|period| &period.syncs) {
            sums.entry(dir).or_default().merge(*counts);
        }
        sums.retain(|_, sum| sum.slow >= SLOW_SYNCS_MIN && 3 * sum.slow >= 2 * sum.all);
        let dirs: Vec<String> = sums.into_keys().cloned().collect();
        (!dirs.is_empty()).then(|| {
            code::DISK_SLOW.report(
                Subject::Disk(String::new()),
                format!(
                    "A disk is slow: most writes to {} take about a second or more.",
                    join_some(&dirs)
                ),
            )
        })
    }

    pub(super) fn find_problem(&self, view: &View) -> Option<Problem> {
        let mut held_up: BTreeMap<WaitCause, u64> = BTreeMap::new();
        for (cause, count) in self.past.iter().flat_map(|period| &period.held_up) {
            *held_up.entry(*cause).or_default() += count;
        }
        let slow: u64 = held_up.values().sum();
        let all = self.past.iter().map(|period| period.all).sum::<u64>().max(slow);
        let needed = HELD_UP_MIN.max(slow / 2 + 1).max(all / SHARE_DIVISOR);
        let (cause, count) = held_up.into_iter().find(|(_, count)| *count >= needed)?;
        let disk = |kind: &str| (Subject::Disk(kind.to_owned()), format!("its {kind} disk"));
        let (subject, culprit) = match cause {
            WaitCause::Client | WaitCause::Queue => return None,
            WaitCause::MetadataDisk => disk("metadata"),
            WaitCause::DataDisk => disk("data"),
            // A node that is down has a problem of its own.
            WaitCause::Peer(id) => {
                match describe_slow_line(view.peers.get(&id).filter(|peer| peer.up)?) {
                    Some(line) => {
                        (Subject::Node, format!("the connection to {} ({line})", format_id(id)))
                    }
                    None => (Subject::Node, format_id(id)),
                }
            }
        };
        Some(code::SLOW_REQUESTS.report(
            subject,
            format!(
                "{count} of {all} requests in the last 5 min were slow, and mostly waited for \
                 {culprit}."
            ),
        ))
    }
}

fn describe_slow_line(peer: &Peer) -> Option<String> {
    let rates = [peer.slow_rates.incoming, peer.slow_rates.outgoing].into_iter().flatten();
    let rtt = peer.rtt.filter(|rtt| *rtt >= SLOW_RTT);
    rates
        .min()
        .filter(|rate| *rate < SLOW_RATE)
        .map(rate::format_rounded)
        .or(rtt.map(|rtt| format!("round trip {} ms", rtt.as_millis())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        node::pace::Waits,
        testing::{create_single_node, node_id},
    };

    #[test]
    fn only_a_frequent_main_cause_is_named() {
        let mut view = View::clone(create_single_node(Now::default()).view());
        for (id, up, millis) in [(2, true, 900), (3, true, 1), (4, false, 900)] {
            let rtt = Some(Duration::from_millis(millis));
            view.peers.insert(
                node_id(id),
                Peer {
                    up,
                    rtt,
                    clock: None,
                    boot: 0,
                    slow_rates: crate::view::SlowRates {
                        uplink: None,
                        incoming: None,
                        outgoing: Some(2_500_000),
                    },
                    holds_rows_back: false,
                    relay: None,
                },
            );
        }
        let conclude = |all, held_up: &[(WaitCause, u64)]| {
            let held_up = held_up.iter().copied().collect();
            let past = [PeriodCounts { all, held_up, ..PeriodCounts::default() }].into();
            Slowness { past, ..Slowness::default() }.find_problem(&view).map(|it| it.text())
        };
        let disk = WaitCause::DataDisk;
        let peer = |id| WaitCause::Peer(node_id(id));
        let other = format!("waited for {}.", format_id(node_id(3)));
        for (cause, part) in
            [(disk, "its data disk"), (peer(2), "round trip 900 ms"), (peer(3), &other)]
        {
            assert!(conclude(100, &[(cause, 10)]).unwrap().contains(part), "{part}");
        }
        assert_eq!(conclude(9, &[(disk, 9)]), None);
        assert_eq!(conclude(1000, &[(disk, 99)]), None);
        assert_eq!(conclude(40, &[(disk, 20), (peer(2), 20)]), None);
        assert_eq!(conclude(40, &[(peer(4), 40)]), None);
    }

    #[test]
    fn the_status_shows_slow_requests_for_five_minutes() {
        let mut node = create_single_node(Now::default());
        for cause in [WaitCause::MetadataDisk, WaitCause::Client].repeat(10) {
            let mut waits = Waits::default();
            waits.held_up_by = Some(cause);
            node.record_waits(Now::default(), &waits);
        }
        for period in 1..=31 {
            let now = Now { mono: Instant(0).after(PERIOD * period), ..Now::default() };
            node.handle_timeout(now);
            let problems = node.status(now).list_problems();
            assert_eq!(problems.iter().any(|it| it.is(code::SLOW_REQUESTS)), period <= 30);
        }
    }
}
