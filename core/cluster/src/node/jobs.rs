//! Runs background jobs: each is a task, started when due, and aborted when it would delay a new layout.

use std::{sync::Arc, time::Duration};

use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};

use super::{CatchUpState, Node, NodeEffect, gossip::MissingBlocks};
use crate::{
    effect::EffectId,
    job::{self, BlockCheck, FetchProgress, Job, JobOutcome, JobResult, OffloadProgress},
    rpc::{ACK_LIFETIME, Origin},
};

/// How long a job may continue with an outdated view before it is aborted. The whole cluster waits for it, several
/// times in each layout change. An aborted job repeats its last step.
pub(super) const STALE_JOB_GRACE: Duration = Duration::from_secs(2);

/// The minimum time between syncs that are started because of a missed write. A sync costs every replica a fingerprint
/// for each partition, and an unstable line must not keep the node busy with nothing else.
const SYNC_INTERVAL_MIN: Duration = Duration::from_secs(30);

/// The error in the status for a run that has finished with work remaining.
const INCOMPLETE_MESSAGE: &str = "incomplete; see the log of the node";

/// A job in progress.
pub(super) struct RunningJob {
    job: Job,
    slot: job::ResultSlot,
    pub(super) origin: Origin,
    /// The layout that all nodes had acknowledged at the start.
    acknowledged: u64,
    /// Whether the job knew that rows were lost.
    lacked_rows: bool,
    /// The layout that this node had synced at the start.
    synced: u64,
    /// [`View::dir_changes`](crate::view::View::dir_changes) at the start.
    dir_changes: u64,
    pub(super) stopped: bool,
}

impl Node {
    /// Starts the jobs that are due.
    pub(super) fn start_due_jobs(&mut self, now: Now) {
        while let Some(job) = self.schedule.start_due_job(now.mono) {
            // Tasks with an older layout may acknowledge writes here after the comparison with the new holders.
            if job == Job::Offload && self.layouts.count_stale_tasks() > 0 {
                self.schedule.end_run(now.mono, job, JobOutcome::Done);
                continue;
            }
            if job == Job::Access && !self.is_access_job_due(now.mono) {
                self.schedule.end_run(now.mono, job, JobOutcome::Done);
                continue;
            }
            if job == Job::Sync
                && let Some(due) = self.find_recovery_start().filter(|due| now.mono < *due)
            {
                self.schedule.postpone_run(due, job);
                continue;
            }
            if job == Job::Sync && std::mem::take(&mut self.membership.needs_sync) {
                self.catch_up = CatchUpState::NeedsSync;
            }
            if job == Job::Access {
                self.membership.full_copy_sync.record_start();
            }
            self.catch_up = self.catch_up.after_start(job);
            let (task, slot) =
                self.service.create_job_task(job, Arc::clone(&self.view), self.seed.child());
            let origin = self.layouts.begin_task(true);
            let task = self.prepare_task(task, origin);
            // These lines would appear every second.
            let level = if matches!(
                job,
                Job::Queue | Job::Events | Job::Reshard | Job::Watch | Job::Alerts
            ) {
                log::Level::Trace
            } else {
                log::Level::Debug
            };
            log::log!(level, "{} started", job.name());
            let id = self.effects.push(NodeEffect::Run(task));
            let running = RunningJob {
                job,
                slot,
                origin,
                acknowledged: self.layouts.acknowledged_version(),
                lacked_rows: self.membership.lacks_rows(),
                synced: self.layouts.synced_version(),
                dir_changes: self.view.dir_changes,
                stopped: false,
            };
            self.running_jobs.insert(id, running);
        }
    }

    /// The earliest time for a sync that recovers lost rows. Until then, a writer may count an acknowledgement of the previous
    /// process, and the other replicas may still lack that write.
    fn find_recovery_start(&self) -> Option<Instant> {
        let has_lost_rows = self.layouts.is_recovering() || self.membership.lacks_rows();
        let has_peers = self.layouts.summary().members.len() > 1;
        (has_lost_rows && has_peers).then(|| self.membership.started_at.after(ACK_LIFETIME))
    }

    /// Starts a sync early in two cases. A layout that all nodes have acknowledged waits only for the nodes that fetch
    /// its data. And a node that was disconnected lacks the writes made meanwhile.
    pub(super) fn start_sync_early(&mut self, now: Now) {
        if self.membership.is_peer_report_pending(now) {
            // The sync would consider all rows lost.
            return;
        }
        let now = now.mono;
        let wanted = self.layouts.version_to_sync();
        if wanted.is_some_and(|version| self.early_sync_version < version) {
            self.early_sync_version = wanted.unwrap_or(0);
            self.schedule.make_due(now, Job::Sync);
        }
        if self.membership.needs_sync && self.synced_at.after(SYNC_INTERVAL_MIN) <= now {
            self.membership.needs_sync = false;
            self.catch_up = CatchUpState::NeedsSync;
            self.schedule.make_due(now, Job::Sync);
            // Fetching pauses while the peers are down.
            self.schedule.make_due(now, Job::Fetch);
        }
    }

    /// Updates the gossiped flags for missed writes. Writes may be missing while any storage node is unreachable.
    pub(super) fn report_lag(&mut self) {
        let me = self.view.node;
        let members = &self.layouts.summary().members;
        let is_out_of_reach = |id: &NodeId| *id != me && !self.membership.is_up(*id);
        let storage = self.view.ring.full_copy().nodes;
        let is_comparing = self.catch_up != CatchUpState::CaughtUp || self.membership.needs_sync;
        let may_lack = is_comparing || storage.iter().any(is_out_of_reach);
        self.membership.info.network.is_comparing = is_comparing;
        self.membership.info.notices.may_lack_writes =
            (self.has_unchecked_blocks || (may_lack && members.len() > 1)) && storage.contains(&me);
    }

    /// Aborts jobs with an outdated view, because a job that takes hours must not delay the layout. Also aborts jobs
    /// that delete once this node has found out that it lacks rows.
    pub(super) fn cancel_stale_jobs(&mut self, now: Now) {
        let is_late = now.mono >= self.epoch.1.after(STALE_JOB_GRACE);
        let recovering = self.layouts.is_recovering();
        for (id, running) in &mut self.running_jobs {
            let reason = if is_late && self.layouts.is_stale(running.origin) {
                "the layout changed"
            } else if recovering && running.job.may_delete() {
                "this node is fetching lost rows"
            } else {
                continue;
            };
            if !running.stopped {
                log::info!("{} cancelled, because {reason}", running.job.name());
                running.stopped = true;
                self.effects.push(NodeEffect::Stop(*id));
            }
        }
    }

    /// Records that the database has all rows that it should have under layout `version`.
    pub(super) fn record_sync(&mut self, now: Now, version: u64, acknowledged: u64) {
        self.membership.mark_recovered(now);
        self.layouts.record_sync(version, acknowledged);
        // If a later layout was acknowledged meanwhile, another run is due for it.
        self.synced_at = now.mono;
        self.early_sync_version = 0;
        self.has_synced = true;
    }

    pub(super) fn record_interim_count(&mut self, now: Now, missing: FetchProgress) {
        if let Some(running) = self.running_jobs.values().find(|running| running.job == Job::Fetch)
        {
            self.record_missing(now, missing, running.synced, running.dir_changes);
        }
    }

    /// `version` is the layout that this node had synced before it counted, and `dir_changes` is of that time, too.
    fn record_missing(&mut self, now: Now, missing: FetchProgress, version: u64, dir_changes: u64) {
        let is_current = dir_changes == self.view.dir_changes;
        let check = if is_current { missing.check } else { BlockCheck::Due };
        let FetchProgress { queued, errors, bytes_left, time_left, .. } = missing;
        let info = &mut self.membership.info;
        info.missing = Some(MissingBlocks { version, queued, failed: errors, bytes: bytes_left });
        if queued == 0 && errors == 0 && !info.recovering && check == BlockCheck::Passed {
            info.filled_version = version;
        }
        info.damaged = missing.damaged_rows;
        info.network.fetch_seconds = time_left.filter(|_| queued > 0).map(|time| time.as_secs());
        self.record_block_check(now, check);
    }

    pub(super) fn handle_job_done(&mut self, now: Now, id: EffectId) {
        let Some(ended) = self.running_jobs.remove(&id) else { return };
        let RunningJob {
            job,
            slot,
            origin,
            acknowledged,
            synced,
            dir_changes,
            lacked_rows,
            stopped,
        } = ended;
        self.layouts.end_task(origin);
        let ended = slot.get().cloned();
        self.catch_up = self
            .catch_up
            .after_end(job, ended.as_ref().map_or(JobOutcome::Failed, |ended| ended.outcome));
        if ended.is_none() && stopped {
            if job == Job::Access {
                self.membership.full_copy_sync.distrust_rows();
            }
            return self.schedule.record_cancel(now.mono, job);
        }
        let JobResult { outcome, error, missing, offloaded } = ended.unwrap_or_else(|| {
            log::error!("{} panicked", job.name());
            let error = Some("the job panicked".to_owned());
            JobResult { outcome: JobOutcome::Failed, error, missing: None, offloaded: None }
        });
        if let Some(missing) = missing {
            self.record_missing(now, missing, synced, dir_changes);
        }
        // A run that began before the loss of rows was known has relied on them. Another run is due.
        if let JobOutcome::Synced { version } | JobOutcome::SyncedByQuorum { version } = outcome
            && (lacked_rows || !self.membership.lacks_rows())
        {
            self.record_sync(now, version, acknowledged);
        }
        if let Some(OffloadProgress { handed_over, completed }) = offloaded {
            self.layouts.record_offload(completed);
            self.membership.info.handed_over = Some(handed_over);
        }
        let wait = self.schedule.end_run(now.mono, job, outcome);
        if job == Job::Access {
            self.membership.full_copy_sync.record_end(now.mono, outcome, wait);
        }
        if matches!(outcome, JobOutcome::Failed | JobOutcome::SyncedByQuorum { .. }) {
            let reason = error.unwrap_or_else(|| INCOMPLETE_MESSAGE.to_owned());
            self.schedule.record_error(now.mono, job, reason);
            log::warn!(
                "{} failed; retrying in {}",
                job.name(),
                crate::problem::format_duration(wait.as_secs())
            );
        }
    }
}
