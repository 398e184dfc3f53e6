//! Limits how fast clients write under a quota, which bounds their garbage.
//!
//! No counter of a bucket has the data of replaced objects and failed uploads, or tombstones. But
//! all garbage was written recently, or was within the quota. So a leaky bucket that drains during
//! the life of the garbage bounds it.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{id::BucketId, time::Instant};

/// The bucket or the access key that has a quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaHolder {
    Bucket(BucketId),
    Key(String),
}

/// An allowance of `bytes` in each `period`. A changed quota has a new one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Allowance {
    pub holder: QuotaHolder,
    pub bytes: u64,
    pub period: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct TurnoverLimiter {
    /// When each allowance is whole again. Only the operator sets quotas, which bounds their
    /// number.
    restored_at: BTreeMap<Allowance, Instant>,
    next_sweep: Instant,
}

impl TurnoverLimiter {
    /// Takes bytes from allowances. If one of them is used up, takes nothing and returns it.
    pub fn charge(&mut self, now: Instant, charges: Vec<(Allowance, u64)>) -> Option<Allowance> {
        if self.next_sweep <= now {
            self.restored_at.retain(|_, at| *at > now);
            self.next_sweep = now.after(Duration::from_hours(1));
        }
        let is_used_up =
            |it: &Allowance| self.restored_at.get(it).is_some_and(|at| at.since(now) > it.period);
        if let Some((allowance, _)) = charges.iter().find(|(it, _)| is_used_up(it)) {
            return Some(allowance.clone());
        }
        for (allowance, bytes) in charges {
            let share = bytes.min(allowance.bytes) as f64 / allowance.bytes.max(1) as f64;
            let time = allowance.period.mul_f64(share);
            let at = self.restored_at.entry(allowance).or_insert(now);
            *at = now.max(*at).after(time);
        }
        None
    }
}
