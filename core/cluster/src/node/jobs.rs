//! Runs background jobs: each is a task, started when due, and aborted when it would delay a new layout.

use std::{sync::Arc, time::Duration};

use mews_base::{id::NodeId, time::Now};

use super::{Lag, Node, NodeEffect, gossip::MissingBlocks};
use crate::{
    effect::EffectId,
    job::{self, Ended, Job, Offloaded, Resync, Verdict},
    rpc::Origin,
};

/// How long a job may continue with an outdated view before it is aborted. The whole cluster waits for it, several
/// times in each layout change. An aborted job repeats its last step.
pub(super) const JOB_GRACE: Duration = Duration::from_secs(2);

/// The minimum time between syncs that are started because of a missed write. A sync costs every replica a fingerprint
/// for each partition, and an unstable line must not keep the node busy with nothing else.
const SYNC_GAP: Duration = Duration::from_secs(30);

/// The error in the status for a run that has finished with work remaining.
const LEFT: &str = "incomplete; see the log of the node";

/// A job in progress.
pub(super) struct Running {
    job: Job,
    slot: job::Slot,
    pub(super) origin: Origin,
    /// The layout that all nodes had acknowledged at the start.
    acknowledged: u64,
    /// Whether the job knew that rows were lost.
    lacked_rows: bool,
    /// The layout that this node had synced at the start.
    synced: u64,
    pub(super) stopped: bool,
}

impl Node {
    /// Starts the jobs that are due.
    pub(super) fn begin_jobs(&mut self, now: Now) {
        while let Some(job) = self.schedule.begin(now.mono) {
            // Tasks with an older layout may acknowledge writes here after the comparison with the new holders.
            if job == Job::Offload && self.layouts.behind() > 0 {
                self.schedule.end(now.mono, job, Verdict::Done);
                continue;
            }
            if job == Job::Sync && std::mem::take(&mut self.membership.behind) {
                self.lag = Lag::NeedsSync;
            }
            self.lag = self.lag.after_start(job);
            let (task, slot) = self.service.job(job, Arc::clone(&self.view), self.seed.child());
            let origin = self.layouts.begin(true);
            let task = self.task(task, origin);
            // These lines would appear every second.
            let level = if matches!(job, Job::Queue | Job::Events | Job::Reshard | Job::Watch) {
                log::Level::Trace
            } else {
                log::Level::Debug
            };
            log::log!(level, "{} started", job.name());
            let id = self.effects.push(NodeEffect::Run(task));
            self.running.insert(
                id,
                Running {
                    job,
                    slot,
                    origin,
                    acknowledged: self.layouts.acknowledged(),
                    lacked_rows: self.membership.lacks_rows(),
                    synced: self.layouts.synced_version(),
                    stopped: false,
                },
            );
        }
    }

    /// Starts a sync early in two cases. A layout that all nodes have acknowledged waits only for the nodes that fetch
    /// its data. And a node that was disconnected lacks the writes made meanwhile.
    pub(super) fn hasten_sync(&mut self, now: Now) {
        if self.membership.is_unheard(now) {
            // The sync would consider all rows lost.
            return;
        }
        let now = now.mono;
        let wanted = self.layouts.to_sync();
        if wanted.is_some_and(|version| self.hastened < version) {
            self.hastened = wanted.unwrap_or(0);
            self.schedule.hasten(now, Job::Sync);
        }
        if self.membership.behind && self.synced_at.after(SYNC_GAP) <= now {
            (self.membership.behind, self.lag) = (false, Lag::NeedsSync);
            self.schedule.hasten(now, Job::Sync);
            // Fetching pauses while the peers are down.
            self.schedule.hasten(now, Job::Fetch);
        }
    }

    /// Updates the gossiped flags for missed writes. Writes may be missing while any storage node is unreachable.
    pub(super) fn report_lag(&mut self) {
        let (me, members) = (self.view.node, &self.layouts.brief().members);
        let is_out_of_reach = |id: &NodeId| *id != me && !self.membership.is_up(*id);
        let storage = self.view.ring.full_copy().nodes;
        let is_comparing = self.lag != Lag::None || self.membership.behind;
        let may_lack = is_comparing || storage.iter().any(is_out_of_reach);
        self.membership.card.network.is_comparing = is_comparing;
        self.membership.card.notices.may_lack_writes =
            may_lack && members.len() > 1 && storage.contains(&me);
    }

    /// Aborts jobs with an outdated view, because a job that takes hours must not delay the layout. Also aborts jobs
    /// that delete once this node has found out that it lacks rows.
    pub(super) fn stop_late_jobs(&mut self, now: Now) {
        let is_late = now.mono >= self.epoch.1.after(JOB_GRACE);
        let recovering = self.layouts.is_recovering();
        for (id, running) in &mut self.running {
            let reason = if is_late && self.layouts.is_behind(running.origin) {
                "the layout changed"
            } else if recovering && running.job.deletes() {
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
    pub(super) fn synced(&mut self, now: Now, version: u64, acknowledged: u64) {
        self.membership.recovered(now);
        self.layouts.synced(version, acknowledged);
        // If a later layout was acknowledged meanwhile, another run is due for it.
        (self.synced_at, self.hastened) = (now.mono, 0);
        self.has_synced = true;
    }

    pub(super) fn record_interim_count(&mut self, missing: Resync) {
        if let Some(running) = self.running.values().find(|running| running.job == Job::Fetch) {
            self.record_missing(missing, running.synced);
        }
    }

    /// `version` is the layout that this node had synced before it counted.
    fn record_missing(&mut self, missing: Resync, version: u64) {
        let Resync { queued, errors: failed, bytes_left: bytes, damaged_rows, time_left, .. } =
            missing;
        let card = &mut self.membership.card;
        card.missing = Some(MissingBlocks { version, queued, failed, bytes });
        card.damaged = damaged_rows;
        card.network.fetch_seconds = time_left.filter(|_| queued > 0).map(|time| time.as_secs());
    }

    pub(super) fn job_done(&mut self, now: Now, id: EffectId) {
        let Some(ended) = self.running.remove(&id) else { return };
        let Running { job, slot, origin, acknowledged, synced, lacked_rows, stopped } = ended;
        self.layouts.end(origin);
        let ended = slot.get().cloned();
        self.lag =
            self.lag.after_end(job, ended.as_ref().map_or(Verdict::Failed, |ended| ended.verdict));
        if ended.is_none() && stopped {
            return self.schedule.stopped(now.mono, job);
        }
        let Ended { verdict, error, missing, offloaded } = ended.unwrap_or_else(|| {
            log::error!("{} panicked", job.name());
            let error = Some("the job panicked".to_owned());
            Ended { verdict: Verdict::Failed, error, missing: None, offloaded: None }
        });
        if let Some(missing) = missing {
            self.record_missing(missing, synced);
        }
        // A run that began before the loss of rows was known has relied on them. Another run is due.
        if let Verdict::Synced { version } | Verdict::Vouched { version } = verdict
            && (lacked_rows || !self.membership.lacks_rows())
        {
            self.synced(now, version, acknowledged);
        }
        if let Some(Offloaded { handed_over, settled }) = offloaded {
            self.layouts.offloaded(settled);
            self.membership.card.handed_over = Some(handed_over);
        }
        if job == Job::Offload {
            let rows = if let Verdict::Kept { rows } = verdict { rows } else { 0 };
            self.count_unconfirmed((rows, self.unconfirmed.1));
        }
        let wait = self.schedule.end(now.mono, job, verdict);
        if matches!(verdict, Verdict::Failed | Verdict::Vouched { .. }) {
            self.schedule.note(now.mono, job, error.unwrap_or_else(|| LEFT.to_owned()));
            log::warn!("{} failed; retrying in {} s", job.name(), wait.as_secs());
        }
    }
}
