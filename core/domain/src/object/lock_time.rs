//! The time by which a retention ends.
//!
//! In a cluster, the replicas check the end against their own clocks. The only storage node has
//! nobody to ask, so after a jump of its clock, a retention also lasts until the last trusted time
//! has passed it. On a machine that sleeps, the time of the previous start must have passed it.

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, task::Cx, view::AgreedTime};
use mews_store::table::lock::{Lock, Retention, RetentionMode};

use crate::clock::read_lock_time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockTime {
    clock: Timestamp,
    /// The last trusted time, if the clock has jumped or slept since and no other node can confirm
    /// the clock.
    trusted: Option<Timestamp>,
}

impl LockTime {
    /// The time by which to judge this lock. Reads a row only on a single node, and only if the
    /// retention seems to have ended.
    pub async fn read(cx: &Cx, lock: Option<Lock>) -> Result<Self, PeerError> {
        let by_clock = Self { clock: cx.now().wall, trusted: None };
        let retention = lock.and_then(|lock| lock.retention);
        let seems_ended = retention.is_some_and(|retention| by_clock.has_ended(retention));
        if !seems_ended || cx.view().ring.full_copy().nodes.len() > 1 {
            return Ok(by_clock);
        }
        Ok(Self { trusted: read_lock_time(cx).await?, ..by_clock })
    }

    #[cfg(test)]
    pub(super) fn assume(clock: Timestamp) -> Self {
        Self { clock, trusted: None }
    }

    /// The time after a confirmation of the clock, which tells whether only the doubt causes a
    /// refusal.
    pub fn without_doubt(self) -> Self {
        Self { trusted: None, ..self }
    }

    pub fn has_ended(self, retention: Retention) -> bool {
        retention.until <= self.clock && self.trusted.is_none_or(|time| retention.until <= time)
    }

    /// The retention of the lock, if it is still in force.
    pub fn find_retention(self, lock: Lock) -> Option<Retention> {
        lock.retention.filter(|retention| !self.has_ended(*retention))
    }

    /// Whether the version must not be deleted now. `bypass` ignores the governance mode.
    pub fn forbids_deletion(self, lock: Lock, bypass: bool) -> bool {
        let is_bypassed =
            |retention: Retention| bypass && retention.mode == RetentionMode::Governance;
        lock.legal_hold == Some(true)
            || self.find_retention(lock).is_some_and(|retention| !is_bypassed(retention))
    }
}

/// Use this only to choose the candidates of a deletion, which then reads its own lock time. On a
/// machine that sleeps, a lock can last beyond the agreed time, so this time must not end one.
impl From<AgreedTime> for LockTime {
    fn from(time: AgreedTime) -> Self {
        Self { clock: time.date(), trusted: None }
    }
}
