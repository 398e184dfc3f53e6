//! Runs background jobs: each is a task, started when due, and aborted when it would delay a new
//! layout.

mod block_check;
pub mod commands;
mod failing;
mod lag;
mod old_drops;
mod schedule;

use std::{
    any::{Any, TypeId},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};

use mews_base::{
    id::NodeId,
    span::format_seconds,
    time::{Instant, Now},
};

use super::{
    NodeEffect, Service, gossip::MissingBlocks, health::Problems,
    membership::revocations::is_access_job_due, state::ClusterState,
};
use crate::{
    effect::EffectId,
    job::{self, BlockCheck, FetchProgress, Job, JobOutcome, JobResult, OffloadProgress},
    problem::code,
    rpc::{ACK_LIFETIME, Origin},
    view::Config,
};
use failing::FailingJobs;
pub(super) use lag::CatchUpState;
use old_drops::DropState;
pub(super) use schedule::Schedule;

/// How long a job may continue with an outdated view before it is aborted. The whole cluster waits
/// for it, several times in each layout change. An aborted job repeats its last step.
pub(super) const STALE_JOB_GRACE: Duration = Duration::from_secs(2);

/// The minimum time between syncs that are started because of a missed write. A sync costs every
/// replica a fingerprint for each partition, and an unstable line must not keep the node busy with
/// nothing else.
const SYNC_INTERVAL_MIN: Duration = Duration::from_secs(30);

/// How often a sync checks whether the cancelled jobs have ended.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reason for a failed run that ends a pass, whose failure was in an earlier run.
const EARLIER_FAILURE: &str = "an earlier part of its work has failed";

/// A job in progress.
struct RunningJob {
    job: Job,
    slot: job::ResultSlot,
    origin: Origin,
    /// The layout that all nodes had acknowledged at the start.
    acknowledged: u64,
    /// Whether the job knew that rows were lost.
    lacked_rows: bool,
    /// The layout that this node had synced at the start.
    synced: u64,
    /// [`View::dir_changes`](crate::view::View::dir_changes) at the start.
    dir_changes: u64,
    began: Instant,
    stopped: bool,
}

pub(super) struct Jobs {
    pub(super) schedule: Schedule,
    running: BTreeMap<EffectId, RunningJob>,
    failing: FailingJobs,
    /// The layout for which a sync was last started early.
    early_sync_version: u64,
    /// The end of the last sync.
    synced_at: Instant,
    /// Whether a sync has ended since the start of the process.
    pub(super) has_synced: bool,
    pub(super) catch_up: CatchUpState,
    drops: DropState,
    /// The start has found a restored database, and no sync has ended since. Without a role, such a
    /// node does not count as recovering.
    began_with_lost_rows: bool,
    has_unchecked_blocks: bool,
    /// See [`FetchProgress::owes_references`].
    owes_references: bool,
    /// See [`commands::Remember`].
    memories: BTreeMap<TypeId, Box<dyn Any + Send>>,
}

impl Jobs {
    pub(super) fn new(now: Instant, config: &Config, has_lost_rows: bool) -> Self {
        Self {
            schedule: Schedule::new(now, config),
            running: BTreeMap::new(),
            failing: FailingJobs::default(),
            early_sync_version: 0,
            synced_at: now,
            has_synced: false,
            catch_up: CatchUpState::default(),
            drops: DropState::Trusted,
            began_with_lost_rows: has_lost_rows,
            has_unchecked_blocks: false,
            owes_references: false,
            memories: BTreeMap::new(),
        }
    }

    pub(super) fn start_due_jobs(
        &mut self,
        now: Now,
        cluster: &mut ClusterState,
        service: &dyn Service,
    ) {
        while let Some(job) = self.schedule.start_due_job(now.mono) {
            // Tasks with an older layout may acknowledge writes here after the comparison with the
            // new holders.
            if job == Job::Offload && cluster.layouts.count_stale_tasks() > 0 {
                self.schedule.end_run(now.mono, job, JobOutcome::Done);
                continue;
            }
            if job == Job::Access && !is_access_job_due(now, cluster) {
                self.schedule.end_run(now.mono, job, JobOutcome::Done);
                continue;
            }
            if job == Job::Sync
                && let Some(due) = find_recovery_start(cluster).filter(|due| now.mono < *due)
            {
                self.schedule.postpone_run(due, job);
                continue;
            }
            if job == Job::Sync && self.may_write_old_drop() {
                self.schedule.postpone_run(now.mono.after(CANCEL_POLL_INTERVAL), job);
                continue;
            }
            if job == Job::Sync && std::mem::take(&mut cluster.membership.needs_sync) {
                self.catch_up = CatchUpState::NeedsSync;
            }
            if job == Job::Sync {
                cluster.membership.missed_writes.record_sync_start(now.mono);
            }
            let view = if job == Job::Access {
                cluster.membership.full_copy_sync.record_start();
                // This job gets the view of a request, whose `access_rows` tells it whether to
                // compare with a quorum or with this node's side.
                cluster.build_request_view(false)
            } else {
                Arc::clone(&cluster.view)
            };
            self.catch_up = self.catch_up.after_start(job);
            let (task, slot) = service.create_job_task(job, view, cluster.seed.child());
            let task = cluster.begin_task(task, true);
            let origin = task.origin();
            log::log!(job.traits().start_log_level, "{} started", job.name());
            let id = cluster.effects.push(NodeEffect::Run(task));
            let running = RunningJob {
                job,
                slot,
                origin,
                acknowledged: cluster.layouts.acknowledged_version(),
                lacked_rows: cluster.membership.lacks_rows(),
                synced: cluster.layouts.synced_version(),
                dir_changes: cluster.view.dir_changes,
                began: now.mono,
                stopped: false,
            };
            self.running.insert(id, running);
        }
    }

    /// Starts a sync early in two cases. A layout that all nodes have acknowledged waits only for
    /// the nodes that fetch its data. And a node that was disconnected lacks the writes made
    /// meanwhile.
    pub(super) fn start_sync_early(&mut self, now: Now, cluster: &mut ClusterState) {
        if cluster.membership.is_peer_report_pending(now) {
            // The sync would consider all rows lost.
            return;
        }
        let now = now.mono;
        let wanted = cluster.layouts.version_to_sync();
        if wanted.is_some_and(|version| self.early_sync_version < version) {
            self.early_sync_version = wanted.unwrap_or(0);
            self.schedule.make_due(now, Job::Sync);
        }
        if cluster.membership.needs_sync && self.synced_at.after(SYNC_INTERVAL_MIN) <= now {
            cluster.membership.needs_sync = false;
            self.catch_up = CatchUpState::NeedsSync;
            self.schedule.make_due(now, Job::Sync);
            // Fetching pauses while the peers are down.
            self.schedule.make_due(now, Job::Fetch);
        }
    }

    /// Updates the gossiped flags for missed writes. Writes may be missing while any storage node
    /// is unreachable.
    pub(super) fn report_lag(&self, cluster: &mut ClusterState) {
        let me = cluster.view.node;
        let members = &cluster.layouts.summary().members;
        let is_out_of_reach = |id: &NodeId| *id != me && !cluster.membership.is_up(*id);
        let storage = cluster.view.ring.full_copy().nodes;
        let is_comparing = self.catch_up != CatchUpState::CaughtUp || cluster.membership.needs_sync;
        let may_lack = is_comparing || storage.iter().any(is_out_of_reach);
        cluster.membership.info.network.is_comparing = is_comparing;
        let is_incomplete = self.has_unchecked_blocks || (may_lack && members.len() > 1);
        cluster.membership.info.notices.may_lack_writes =
            (is_incomplete && storage.contains(&me)) || self.owes_references;
    }

    /// When the jobs with an outdated view are aborted, if there are any.
    pub(super) fn find_stale_deadline(&self, cluster: &ClusterState) -> Option<Instant> {
        let is_stale = |job: &RunningJob| !job.stopped && cluster.layouts.is_stale(job.origin);
        self.running.values().any(is_stale).then(|| cluster.epoch_start().after(STALE_JOB_GRACE))
    }

    /// Aborts jobs with an outdated view, because a job that takes hours must not delay the layout.
    /// Also aborts jobs that delete once this node has found out that it lacks rows.
    pub(super) fn cancel_stale_jobs(&mut self, now: Now, cluster: &mut ClusterState) {
        let is_late = now.mono >= cluster.epoch_start().after(STALE_JOB_GRACE);
        let recovering = cluster.layouts.is_recovering() || cluster.view.must_forget_drops;
        for (id, running) in &mut self.running {
            let reason = if is_late && cluster.layouts.is_stale(running.origin) {
                "the layout changed"
            } else if recovering && running.job.traits().awaits_first_sync {
                "this node is fetching lost rows"
            } else {
                continue;
            };
            if !running.stopped {
                log::info!("{} cancelled, because {reason}", running.job.name());
                running.stopped = true;
                cluster.effects.push(NodeEffect::Stop(*id));
            }
        }
    }

    /// Records that the database has all rows that it should have under layout `version`.
    pub(super) fn record_sync(
        &mut self,
        now: Now,
        version: u64,
        acknowledged: u64,
        cluster: &mut ClusterState,
    ) {
        cluster.membership.mark_recovered(now);
        cluster.layouts.record_sync(version, acknowledged);
        // If a later layout was acknowledged meanwhile, another run is due for it.
        self.synced_at = now.mono;
        self.early_sync_version = 0;
        self.has_synced = true;
        self.began_with_lost_rows = false;
    }

    /// Whether the jobs that await the first sync may run.
    pub(super) fn has_current_rows(&self, cluster: &ClusterState) -> bool {
        self.has_synced && !cluster.layouts.is_recovering() && !cluster.view.must_forget_drops
    }

    fn record_interim_count(
        &mut self,
        now: Now,
        missing: FetchProgress,
        cluster: &mut ClusterState,
        problems: &mut Problems,
    ) {
        if let Some(running) = self.running.values().find(|running| running.job == Job::Fetch) {
            self.record_missing(
                now,
                missing,
                running.synced,
                running.dir_changes,
                cluster,
                problems,
            );
        }
    }

    /// `version` is the layout that this node had synced before it counted, and `dir_changes` is of
    /// that time, too.
    fn record_missing(
        &mut self,
        now: Now,
        missing: FetchProgress,
        version: u64,
        dir_changes: u64,
        cluster: &mut ClusterState,
        problems: &mut Problems,
    ) {
        let is_current = dir_changes == cluster.view.dir_changes;
        let check = if is_current { missing.check } else { BlockCheck::Due };
        let FetchProgress { queued, errors, bytes_left, time_left, .. } = missing;
        let info = &mut cluster.membership.info;
        info.missing = Some(MissingBlocks { version, queued, failed: errors, bytes: bytes_left });
        if queued == 0 && errors == 0 && !info.recovering && check == BlockCheck::Passed {
            info.filled_version = version;
        }
        info.damaged = missing.damaged_rows;
        self.owes_references = missing.owes_references;
        info.network.fetch_seconds = time_left.filter(|_| queued > 0).map(|time| time.as_secs());
        self.record_block_check(now, check, cluster, problems);
    }

    pub(super) fn handle_job_done(
        &mut self,
        now: Now,
        id: EffectId,
        cluster: &mut ClusterState,
        problems: &mut Problems,
    ) {
        let Some(ended) = self.running.remove(&id) else { return };
        let RunningJob {
            job,
            slot,
            origin,
            acknowledged,
            synced,
            dir_changes,
            lacked_rows,
            began,
            stopped,
        } = ended;
        cluster.layouts.end_task(origin);
        let ended = slot.get().cloned();
        self.catch_up = self
            .catch_up
            .after_end(job, ended.as_ref().map_or(JobOutcome::Failed, |ended| ended.outcome));
        if ended.is_none() && stopped {
            if job == Job::Access {
                cluster.membership.full_copy_sync.distrust_rows();
            }
            return self.schedule.record_cancel(now.mono, job);
        }
        let has_panicked = ended.is_none();
        let JobResult { outcome, error, left, missing, offloaded } = ended.unwrap_or_else(|| {
            log::error!("{} panicked", job.name());
            JobResult::new(JobOutcome::Failed, Some("the job panicked".to_owned()))
        });
        if let Some(missing) = missing {
            self.record_missing(now, missing, synced, dir_changes, cluster, problems);
        }
        // A run that began before the loss of rows was known has relied on them. Another run is
        // due.
        if let JobOutcome::Synced { version } | JobOutcome::SyncedByQuorum { version } = outcome
            && (lacked_rows || !cluster.membership.lacks_rows())
        {
            self.record_sync(now, version, acknowledged, cluster);
        }
        if let Some(OffloadProgress { handed_over, completed }) = offloaded {
            cluster.layouts.record_offload(completed);
            cluster.membership.info.handed_over = Some(handed_over);
        }
        let wait = self.schedule.end_run(now.mono, job, outcome);
        if job == Job::Access {
            cluster.membership.full_copy_sync.record_end(now.mono, outcome, wait);
        }
        if outcome.is_failure() {
            let reason = error.or_else(|| left.as_ref().map(|left| left.text.clone()));
            let reason = reason.unwrap_or_else(|| EARLIER_FAILURE.to_owned());
            // A peer that has just connected is busy for a moment. The next run is then due at
            // once, and shows whether the failure lasts.
            let level = if wait.as_secs() == 0 { log::Level::Info } else { log::Level::Warn };
            let wait = format_seconds(wait.as_secs());
            log::log!(level, "{} failed; retrying in {wait}: {reason}", job.name());
            self.schedule.record_error(now.mono, job, reason);
        }
        let run = failing::EndedRun { began, ended: now.mono, outcome, left };
        // A panic is a problem of its own.
        if !has_panicked && self.failing.record_run(self.schedule.find_status(job), run) {
            problems.set(now, code::JOB_FAILING, self.failing.list_problems(), cluster);
        }
    }
}

/// The earliest time for a sync that recovers lost rows. Until then, a writer may count an
/// acknowledgement of the previous process, and the other replicas may still lack that write.
fn find_recovery_start(cluster: &ClusterState) -> Option<Instant> {
    let has_lost_rows = cluster.layouts.is_recovering() || cluster.membership.lacks_rows();
    let has_peers = cluster.layouts.summary().members.len() > 1;
    (has_lost_rows && has_peers).then(|| cluster.membership.started_at.after(ACK_LIFETIME))
}
