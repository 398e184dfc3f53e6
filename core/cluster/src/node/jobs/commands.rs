//! The commands of tasks about background jobs.

use std::{any::TypeId, fmt::Debug, marker::PhantomData};

use mews_base::time::Now;

use crate::{
    job::{FetchProgress, Job},
    node::{Node, control::Command},
    view::Tuning,
};

/// Runs a job as soon as its slot is free.
#[derive(Debug)]
pub struct StartJob(pub Job);

impl Command for StartJob {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.jobs.schedule.make_due(now.mono, self.0);
    }
}

/// Applies these settings to background work. Present runs continue at the new pace.
#[derive(Debug)]
pub struct Tune(pub Tuning);

impl Command for Tune {
    type Answer = ();

    fn execute(self, node: &mut Node, _: Now) {
        node.cluster.view_mut().config.tuning = self.0;
    }
}

/// Shows this count of the running [`Job::Fetch`] in the status.
#[derive(Debug)]
pub struct ReportMissing(pub FetchProgress);

impl Command for ReportMissing {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.jobs.record_interim_count(now, self.0, &mut node.cluster, &mut node.health.problems);
    }
}

/// Gossips at once that this node withholds a damaged row. The next count of a job replaces the
/// number.
#[derive(Debug)]
pub struct ReportWithheldRow;

impl Command for ReportWithheldRow {
    type Answer = ();

    fn execute(self, node: &mut Node, _: Now) {
        let info = &mut node.cluster.membership.info;
        info.damaged = info.damaged.max(1);
    }
}

/// Says that the running [`Job::Sync`] has compared each partition of this node with a read quorum.
#[derive(Debug)]
pub struct ReportQuorumSync;

impl Command for ReportQuorumSync {
    type Answer = ();

    fn execute(self, node: &mut Node, _: Now) {
        node.cluster.membership.missed_writes.record_quorum_sync();
    }
}

/// Says that the running [`Job::Sync`] has forgotten the drops of an old database.
#[derive(Debug)]
pub struct ReportForgottenDrops;

impl Command for ReportForgottenDrops {
    type Answer = ();

    fn execute(self, node: &mut Node, _: Now) {
        node.jobs.record_forgotten_drops(&mut node.cluster);
    }
}

/// Asks whether this node was cut off or has missed a write, and no later sync has reached read
/// quorums.
#[derive(Debug)]
pub struct MayLackWrites;

impl Command for MayLackWrites {
    type Answer = bool;

    fn execute(self, node: &mut Node, now: Now) -> bool {
        let block_delay = node.view().config.block_delay;
        node.cluster.membership.missed_writes.may_need_due_block(now.mono, block_delay)
    }
}

/// Asks whether this node has synced since its start, and is not recovering lost rows.
#[derive(Debug)]
pub struct HasCurrentRows;

impl Command for HasCurrentRows {
    type Answer = bool;

    fn execute(self, node: &mut Node, _: Now) -> bool {
        node.jobs.has_current_rows(&node.cluster)
    }
}

/// Keeps the state of a job in memory for its next run. The node keeps one value of each type.
#[derive(Debug)]
pub struct Remember<T>(pub T);

impl<T: Debug + Send + 'static> Command for Remember<T> {
    type Answer = ();

    fn execute(self, node: &mut Node, _: Now) {
        node.jobs.memories.insert(TypeId::of::<T>(), Box::new(self.0));
    }
}

/// Asks for the last value that [`Remember`] has kept, or else the default one.
#[derive(Debug, Default)]
pub struct Recall<T>(PhantomData<T>);

impl<T: Clone + Debug + Default + Send + 'static> Command for Recall<T> {
    type Answer = T;

    fn execute(self, node: &mut Node, _: Now) -> T {
        let kept = node.jobs.memories.get(&TypeId::of::<T>());
        kept.and_then(|kept| kept.downcast_ref::<T>()).cloned().unwrap_or_default()
    }
}

/// Takes back the value that [`Remember`] has kept, for a state that is too large to copy.
#[derive(Debug)]
pub struct TakeRemembered<T>(PhantomData<T>);

impl<T> Default for TakeRemembered<T> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Debug + Send + 'static> Command for TakeRemembered<T> {
    type Answer = Option<T>;

    fn execute(self, node: &mut Node, _: Now) -> Option<T> {
        let kept = node.jobs.memories.remove(&TypeId::of::<T>())?;
        kept.downcast().ok().map(|kept| *kept)
    }
}
