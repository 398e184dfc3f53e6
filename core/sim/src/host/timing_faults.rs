//! Faults at the moments that random timing seldom hits: a late commit on one replica, and a crash
//! between two steps of a job.

use std::time::Duration;

use mews_core::{
    effect::{Completion, Effect, PeerEffect},
    rpc::RPC_TIMEOUT,
    store::Outcome,
};

use super::{ClientEvent, Host, TaskKind};
use crate::{nemesis::WAKE_CRASH, world::World};

/// One commit in this many is late.
const DELAY_EVERY: u64 = 24;

/// The longest time by which a commit is late.
pub(crate) const COMMIT_DELAY_MAX: Duration = Duration::from_secs(RPC_TIMEOUT.as_secs() / 2);

/// One commit of a job in this many ends its process.
const CRASH_EVERY: u64 = 64;

impl Host {
    /// The time by which this host puts off the effect, if it is one of its late commits. Other
    /// commits overtake it.
    ///
    /// The delay stays within half of [`RPC_TIMEOUT`], so it excuses no failed request and may go
    /// on after the other faults.
    pub(super) fn draw_commit_delay(&self, world: &mut World, effect: &Effect) -> Option<Duration> {
        let Effect::At(node, PeerEffect::Commit(_) | PeerEffect::StoreBlock { .. }) = effect else {
            return None;
        };
        if !self.options.delays_commits || *node != self.node || !world.rng.one_in(DELAY_EVERY) {
            return None;
        }
        world.stats.slowdowns += 1;
        let share = u32::try_from(world.rng.range(20, 500)).unwrap_or(0);
        Some(COMMIT_DELAY_MAX * share / 500)
    }

    /// Sometimes asks for a crash when a job learns that its batch is applied, on any node. The
    /// crash comes before the job's next effect.
    pub(super) fn draw_crash(&mut self, world: &mut World, task: u64, completion: &Completion) {
        if !self.options.crashes_after_jobs {
            return;
        }
        let is_applied = matches!(completion, Completion::Committed(Ok(Outcome::Applied(_))));
        let is_job = self.find_task(task).is_some_and(|it| matches!(it.kind, TaskKind::Job(_)));
        if is_applied && is_job && world.rng.one_in(CRASH_EVERY) {
            world.client_events.push_back(ClientEvent::Wake(WAKE_CRASH + self.number as u64));
        }
    }
}
