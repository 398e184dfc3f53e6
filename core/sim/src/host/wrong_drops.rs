//! The moments at which a host with [`HostOptions::drops_during_recovery`] drops live data: at the
//! end of the first run of a job that recovers lost rows, or that hands over after a loss. An
//! earlier drop could be forgotten with the drops of the old database.
//!
//! [`HostOptions::drops_during_recovery`]: super::HostOptions::drops_during_recovery

use mews_core::{effect::EffectId, job::Job};

use super::Host;
use crate::world::World;

/// A reason for one wrong drop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DropOccasion {
    /// The recovery of lost rows in the process with this number.
    Recovery(u64),
    /// The hand-over of a lost node. It causes one drop in a run, because only the first hand-over
    /// is followed by checks of the objects.
    HandOver,
}

#[derive(Default)]
pub(super) struct DropSchedule {
    /// The number of a process, and its run of a job that ends with a drop.
    planned: Option<(u64, EffectId, DropOccasion)>,
    due: Option<DropOccasion>,
    used: Vec<DropOccasion>,
}

impl DropSchedule {
    pub(super) fn note_job_end(&mut self, process: u64, run: EffectId) {
        if let Some((.., occasion)) = self.planned.take_if(|it| (it.0, it.1) == (process, run)) {
            self.due = Some(occasion);
        }
    }
}

impl Host {
    /// Call when a run of a job begins.
    pub(super) fn plan_wrong_drop(&mut self, world: &World, job: &str, run: EffectId) {
        if !self.options.drops_during_recovery {
            return;
        }
        let Some(view) = self.view() else { return };
        // Unlike `View::recovering`, which each start sets, the status shows only a real recovery.
        let is_recovering = || {
            let status = self.status(world);
            status.is_some_and(|it| it.find_node(self.node).is_some_and(|node| node.recovering))
        };
        let occasion = if job == Job::Sync.name() && view.complete_version == 0 && is_recovering() {
            DropOccasion::Recovery(self.boots)
        } else if job == Job::Offload.name() && view.is_left_out {
            DropOccasion::HandOver
        } else {
            return;
        };
        if !self.wrong_drops.used.contains(&occasion) {
            self.wrong_drops.planned = Some((self.boots, run, occasion));
        }
    }

    pub(crate) fn take_due_drop(&mut self) -> Option<DropOccasion> {
        self.wrong_drops.due.take()
    }

    /// Records that this occasion has had its drop. Until then, each run of the job tries again,
    /// because the first one may find no live data.
    pub(crate) fn note_wrong_drop(&mut self, occasion: DropOccasion) {
        self.wrong_drops.used.push(occasion);
    }
}
