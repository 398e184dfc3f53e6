//! The time according to the cluster. A node cannot tell whether its own clock is right.

use std::time::Duration;

use mews_base::{
    id::NodeId,
    time::{Instant, Now, Stamp, Timestamp},
};

use super::{AgreedTime, CorrectedTime, ExpiryTime, LatestTime, MedianTime, View};

/// A node whose clock is further ahead of the majority cannot tell who is wrong. Its deletions
/// would also get dates that are too early by this much.
const CLOCK_LEAD_MAX: Duration = Duration::from_hours(1);

/// The only storage node doubts its clock if that is further from its
/// [trusted](View::trusted_clock) one.
pub const CLOCK_JUMP_MAX: Duration = Duration::from_hours(24);

/// The clock of a peer must jump or drift by this much before the view changes. So the view knows
/// that clock no more exactly.
pub(crate) const CLOCK_CHANGE_MIN: Duration = Duration::from_mins(1);

/// No connected storage node's clock is known to agree with this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockMismatch {
    /// A node has just connected, and its clock is not compared yet.
    Unknown,
    /// `peer` is the storage node whose clock differs least.
    Differs { node: NodeId, time: Timestamp, peer: NodeId, peer_time: Timestamp },
}

/// The wall clock of another node. It is continued by this node's monotonic clock, so a jump of
/// this node's wall clock does not move it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerClock {
    /// Its time at the origin of the monotonic clock.
    origin: Timestamp,
}

impl PeerClock {
    /// The clock that showed `time` at the instant `at`.
    pub fn new(time: Timestamp, at: Instant) -> Self {
        Self { origin: time.before(at.since(Instant(0))) }
    }

    fn time_at(self, at: Instant) -> Timestamp {
        self.origin.after(at.since(Instant(0)))
    }

    pub(crate) fn distance_to(self, other: Self) -> Duration {
        Duration::from_millis(self.origin.0.abs_diff(other.origin.0))
    }
}

impl View {
    /// `None` if the majority's time is long ago by this node's clock, or if too few clocks are
    /// known: a node that is down agrees to nothing. Also `None` while the only storage node doubts
    /// its clock.
    pub fn agreed_time(&self, now: Now) -> Option<AgreedTime> {
        let storage = &self.ring.writes.last()?.storage.nodes;
        let has_jumped =
            |trusted: PeerClock| now.wall > trusted.time_at(now.mono).after(CLOCK_JUMP_MAX);
        if storage.len() == 1 && self.trusted_clock.is_some_and(has_jumped) {
            return None;
        }
        let majority = self.find_majority_time(now)?;
        (now.wall <= majority.after(CLOCK_LEAD_MAX)).then(|| AgreedTime(now.wall.min(majority)))
    }

    /// Whether this node's clock is known to be far ahead of the majority of the storage nodes.
    pub fn is_clock_ahead(&self, now: Now) -> bool {
        self.find_majority_time(now).is_some_and(|time| now.wall > time.after(CLOCK_LEAD_MAX))
    }

    /// Checks that the clock of another storage node agrees with this node's within 15 minutes,
    /// unless none is connected. Of two clocks that differ, either may be the wrong one.
    ///
    /// # Errors
    /// Also before the first comparison, because a clock is most often wrong just after a start.
    pub fn check_clock(&self, now: Now) -> Result<(), ClockMismatch> {
        let storage = self.ring.writes.last().into_iter().flat_map(|sets| &sets.storage.nodes);
        let mut others = storage.filter(|node| **node != self.node && self.is_up(**node));
        let clocks = others.clone().filter_map(|node| Some((*node, self.read_clock(*node, now)?)));
        match clocks.min_by_key(|(_, time)| time.0.abs_diff(now.wall.0)) {
            Some((peer, time)) if time.is_ahead_of(now.wall) || now.wall.is_ahead_of(time) => {
                Err(ClockMismatch::Differs {
                    node: self.node,
                    time: now.wall,
                    peer,
                    peer_time: time,
                })
            }
            None if others.next().is_some() => Err(ClockMismatch::Unknown),
            Some(_) | None => Ok(()),
        }
    }

    pub fn expiry_time(&self, now: Now) -> ExpiryTime {
        let is_later = |time: &Timestamp| *time > now.wall.after(CLOCK_CHANGE_MIN);
        ExpiryTime(self.find_majority_time(now).filter(is_later).unwrap_or(now.wall))
    }

    fn find_majority_time(&self, now: Now) -> Option<Timestamp> {
        let storage = &self.ring.writes.last()?.storage.nodes;
        let mut times: Vec<Timestamp> =
            storage.iter().filter_map(|node| self.read_clock(*node, now)).collect();
        times.sort_unstable();
        times.into_iter().rev().nth(storage.len() / 2)
    }

    pub fn median_time(&self, now: Now) -> MedianTime {
        let others = self.peers.keys().filter_map(|node| self.read_clock(*node, now));
        let mut times: Vec<Timestamp> = others.chain([now.wall]).collect();
        times.sort_unstable();
        MedianTime(times[times.len() / 2].max(now.wall))
    }

    /// The time of most nodes, or this node's last known time if that is later.
    pub fn corrected_time(&self, now: Now) -> CorrectedTime {
        let trusted = self.trusted_clock.map(|clock| clock.time_at(now.mono));
        CorrectedTime(self.median_time(now).0.max(trusted.unwrap_or_default()))
    }

    /// The `date` for an object row with this new stamp: the present time if the stamp is far from
    /// it. A clock that is itself behind must not make an object old, so the clocks of most nodes
    /// count too.
    pub fn choose_date(&self, stamp: Stamp, now: Now) -> Option<Timestamp> {
        let majority = self.find_majority_time(now);
        if majority.is_some_and(|time| time.is_ahead_of(stamp.wall())) {
            return majority;
        }
        if !stamp.wall().is_ahead_of(now.wall) {
            return None;
        }
        Some(self.median_time(now).0)
            .filter(|date| stamp.wall().is_ahead_of(*date) && date.is_set())
    }

    /// Whether to keep waiting for a time in a shared row: [`Timestamp::is_pending`], by
    /// [`Self::latest_time`].
    pub fn is_pending(&self, time: Timestamp, now: Now, wait_max: Duration) -> bool {
        now.wall < time && !time.is_ahead_of(self.latest_time(now).0.after(wait_max))
    }

    /// How many milliseconds the slowest clock of this node and its connected peers is behind.
    pub fn find_clock_lag(&self, agreed: AgreedTime, now: Now) -> u64 {
        let others = self.peers.keys().filter_map(|node| self.read_clock(*node, now));
        agreed.0.0.saturating_sub(others.fold(now.wall, Timestamp::min).0)
    }

    pub fn latest_time(&self, now: Now) -> LatestTime {
        let others = self.peers.keys().filter_map(|node| self.read_clock(*node, now));
        LatestTime(others.fold(now.wall, Timestamp::max))
    }

    /// Whether the clocks of half of the nodes that are up are still unknown, a moment after a
    /// start.
    pub fn lacks_clocks(&self) -> bool {
        let up = || self.peers.values().filter(|peer| peer.up);
        let unknown = up().filter(|peer| peer.clock.is_none()).count();
        unknown > 0 && unknown * 2 >= up().count()
    }

    fn read_clock(&self, node: NodeId, now: Now) -> Option<Timestamp> {
        if node == self.node {
            return Some(now.wall);
        }
        let peer = self.peers.get(&node).filter(|peer| peer.up)?;
        Some(peer.clock?.time_at(now.mono))
    }
}
