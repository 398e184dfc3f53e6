//! Decides when this node must forget its drops of data, because its database is older than the
//! cluster. [`Job::Sync`](crate::job::Job::Sync) forgets them before it fetches rows.
//!
//! The state is kept in memory, because restoring a disk image would also restore an outdated row
//! with that state. Each cause is on disk or is reported again by peers, so a crash only repeats
//! the forgetting.

use mews_base::time::Now;

use super::Jobs;
use crate::node::state::ClusterState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DropState {
    Trusted,
    /// The drops must be forgotten. Only a sync's report that it has done so ends this state,
    /// because a sync that began earlier ends without forgetting them.
    Suspect,
    /// The old drops are forgotten, and the recovery goes on. A retry of its sync must not forget
    /// the drops that it has since fetched from peers.
    Forgotten,
}

impl Jobs {
    /// Sets [`View::must_forget_drops`](crate::view::View::must_forget_drops), once for each
    /// recovery.
    pub(in crate::node) fn watch_drops(&mut self, now: Now, cluster: &mut ClusterState) {
        match (self.drops, self.has_old_database(cluster)) {
            (DropState::Trusted, true) => {
                self.drops = DropState::Suspect;
                cluster.view_mut().must_forget_drops = true;
                self.cancel_stale_jobs(now, cluster);
            }
            (DropState::Forgotten, false) => self.drops = DropState::Trusted,
            (DropState::Trusted, false)
            | (DropState::Forgotten, true)
            | (DropState::Suspect, _) => {}
        }
    }

    pub(super) fn record_forgotten_drops(&mut self, cluster: &mut ClusterState) {
        self.drops = DropState::Forgotten;
        cluster.view_mut().must_forget_drops = false;
    }

    /// Unlike [`View::recovering`](crate::view::View::recovering), this is false after an ordinary
    /// restart.
    fn has_old_database(&self, cluster: &ClusterState) -> bool {
        let layouts = &cluster.layouts;
        let has_peers = layouts.summary().members.iter().any(|id| *id != cluster.view.node);
        let is_old =
            self.began_with_lost_rows || layouts.is_recovering() || layouts.is_back_after_loss();
        // Lacking rows count even without `has_peers`. Only a peer reports them, so one exists,
        // although the layouts of an old database may not list it.
        cluster.membership.lacks_rows() || (has_peers && is_old)
    }

    /// Whether a cancelled job could still write a drop that the forgetting would miss.
    pub(super) fn may_write_old_drop(&self) -> bool {
        self.drops == DropState::Suspect && self.running.values().any(|job| job.stopped)
    }
}
