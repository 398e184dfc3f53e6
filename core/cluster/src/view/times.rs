//! One type for each way to ask for the time, so that code can require the right one.
//!
//! Only a [`View`](super::View) or a task's [`Cx`](crate::task::Cx) makes these values. None
//! converts into another, and none compares with a [`Timestamp`]. Each has a method for the
//! question that it can answer:
//!
//! ```
//! # use mews_base::time::Timestamp;
//! # use mews_cluster::{task::Cx, view::AgreedTime};
//! fn has_expired(end: Timestamp, now: AgreedTime) -> bool {
//!     now.has_reached(end)
//! }
//! fn may_delete(cx: &Cx, end: Timestamp) -> bool {
//!     cx.view().agreed_time(cx.now()).is_some_and(|now| has_expired(end, now))
//! }
//! ```
//!
//! With the node's own clock, the same call does not compile:
//!
//! ```compile_fail,E0308
//! # use mews_base::time::Timestamp;
//! # use mews_cluster::{task::Cx, view::AgreedTime};
//! # fn has_expired(end: Timestamp, now: AgreedTime) -> bool { now.has_reached(end) }
//! fn may_delete(cx: &Cx, end: Timestamp) -> bool {
//!     has_expired(end, cx.own_time())
//! }
//! ```

use std::time::Duration;

use mews_base::time::{Now, Timestamp};

/// This node's own clock, which may be wrong. It suits waits that the same clock has begun, such as
/// those of the queue, and deletions for which each holder also asks its own clock, such as those
/// of tombstones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnTime(Timestamp);

impl OwnTime {
    pub(crate) fn read(now: Now) -> Self {
        Self(now.wall)
    }

    /// The end of a wait that begins now.
    pub fn after(self, wait: Duration) -> Timestamp {
        self.0.after(wait)
    }

    /// The date to store or to show.
    pub fn date(self) -> Timestamp {
        self.0
    }
}

/// The latest time that the clocks of this node and of a majority of the storage nodes have
/// reached. It decides whether data is old enough to delete, so one wrong clock deletes nothing
/// early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AgreedTime(pub(super) Timestamp);

impl AgreedTime {
    pub fn has_reached(self, time: Timestamp) -> bool {
        time <= self.0
    }

    /// The date that has this age now.
    pub fn before(self, age: Duration) -> Timestamp {
        self.0.before(age)
    }

    /// The date to store.
    pub fn date(self) -> Timestamp {
        self.0
    }
}

/// The time of this node's clock, or the time that a majority of the storage nodes has reached if
/// that is later. Access keys and signed links expire by it, and a default retention begins at it.
/// Admin tokens do not, or two fast clocks would lock the operator out of the node that is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryTime(pub(super) Timestamp);

impl ExpiryTime {
    /// The date to compare with the end of a period, or to begin one at.
    pub fn date(self) -> Timestamp {
        self.0
    }
}

/// The present time for a date that begins a delay before a deletion. It is later than this node's
/// clock if that is behind, because the delay would otherwise end with the correction of the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorrectedTime(pub(super) Timestamp);

impl CorrectedTime {
    /// The date to store.
    pub fn date(self) -> Timestamp {
        self.0
    }

    /// Whether this date in a local row is from a clock that was ahead.
    pub fn is_misdated(self, date: Timestamp) -> bool {
        date.is_ahead_of(self.0)
    }
}

/// The time by the clocks of most running nodes, or by this node's own, whichever is later. It
/// decides whether a row is so old that its tombstone may have been collected, and dates the
/// evidence for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MedianTime(pub(super) Timestamp);

impl MedianTime {
    /// Whether most nodes may have reached this time. That is no permission to delete: one fast
    /// clock is enough for it.
    pub fn may_have_reached(self, time: Timestamp) -> bool {
        time <= self.0
    }

    /// The date to store.
    pub fn date(self) -> Timestamp {
        self.0
    }
}

/// The time of the fastest clock among the running nodes. It only tells which dates in shared rows
/// are wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatestTime(pub(super) Timestamp);

impl LatestTime {
    /// Whether this date is from a clock that has been corrected since. Nodes must not overrule any
    /// other date, or two of them would do so in turn.
    pub fn is_misdated(self, date: Timestamp) -> bool {
        date.is_ahead_of(self.0)
    }
}
