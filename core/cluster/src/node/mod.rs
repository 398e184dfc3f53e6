//! The node: the long-lived state machine of a process. It decides which requests may begin and
//! when background jobs run, and gives both their randomness. It waits for nothing and moves no
//! data; the [`Task`]s that it starts do.

mod connections;
pub mod control;
mod effects;
mod flow;
mod health;
mod jobs;
pub mod layouts;
mod membership;
mod peer_requests;
mod reports;
mod service;
mod setup;
mod state;
pub mod status;
#[cfg(test)]
mod tests;
mod trust;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mews_base::{
    id::NodeId,
    time::{Instant, Now, Timestamp},
};
use mews_http::RequestHead;

use crate::{
    effect::EffectId,
    job::Job,
    options::{Differences, StoreOptions},
    placement::lineage::Lineage,
    problem::code,
    rpc::Origin,
    task::{Reason, Task},
    trace::Trace,
    trust::KeyringFile,
    view::{Config, PeerClock, View},
};
use control::Command;
use flow::FlowControl;
use gossip::NodeInfo;
use health::Health;
use jobs::Jobs;
use layouts::{Layouts, upgrade::Upgrade};
use membership::{Membership, links, peers, revocations::watch_access_rows};
use state::ClusterState;
use status::{NodeStatus, Status};
use trust::Trust;

pub use effects::{NodeEffect, NodeEvent};
pub use flow::{
    PEER_REQUESTS_MAX, REQUESTS_MAX, deliveries, edit_turns, loads, lookups, pace, turnover, uplink,
};
pub use health::{WatchReport, metrics_series, quota_watch, salvage};
pub use layouts::upgrade::UpgradeObstacle;
pub use links::LinkId;
pub use membership::{Meeting, RelayLeg, SMALL_SEGMENT, Ticket, gossip};
pub use peer_requests::PeerResponse;
pub use service::{RefusalReason, Service};
pub use setup::{Contact, SavedState, Setup, StateFile};
pub use status::copies;
pub use trust::{PeerAccess, TrustCommand, TrustReport};

pub use mews_base::api::Api;

/// The maximum number of connections to the Admin API. Tokens and the console's access keys share
/// them.
pub const ADMIN_CONNECTIONS_MAX: usize = 64;

/// The node's state machine. It never ends. The page of `mews-core` shows its run loop.
///
/// It only connects its parts. Each owns its state, and gets the other parts that it needs as
/// arguments.
pub struct Node {
    cluster: ClusterState,
    trust: Trust,
    upgrade: Upgrade,
    flow: FlowControl,
    health: Health,
    jobs: Jobs,
    trace: Trace,
    service: Arc<dyn Service>,
}

impl Node {
    /// The state of a node at the start of its process.
    ///
    /// # Errors
    /// The layout or keyring saved by an earlier run is damaged. The text says why.
    pub fn new(mut setup: Setup, service: Arc<dyn Service>, now: Now) -> Result<Self, String> {
        let SavedState {
            layout,
            peers,
            keyring,
            ban_marks,
            synced_version,
            has_lost_rows,
            has_blocks,
        } = setup.saved;
        let keyring = keyring.as_deref().map(KeyringFile::decode).transpose()?.unwrap_or_default();
        let layouts =
            Layouts::load(setup.id, setup.level, layout.as_deref(), synced_version, has_lost_rows)?;
        let mut info = NodeInfo {
            boot: setup.boot,
            hostname: setup.hostname,
            version: setup.config.build.to_semver(),
            address: setup.public_address,
            port: setup.listen_port,
            disk: setup.disk,
            handed_over: Some(0),
            ..NodeInfo::default()
        };
        info.set_options(StoreOptions::from_config(&setup.config));
        let peers = peers.as_deref();
        let seed = setup.seed.child();
        let membership = Membership::new(setup.id, info, setup.bootstrap, peers, seed, now);
        let jobs = Jobs::new(now.mono, &setup.config, has_lost_rows);
        // Until the stored time is known, any time is a jump ahead.
        let trusted_clock = Some(PeerClock::new(Timestamp(0), now.mono));
        let view = View { trusted_clock, ..View::single(setup.id, setup.boot, setup.config) };
        let mut cluster = ClusterState::new(now, membership, layouts, view, setup.seed);
        let trust = Trust::load(now, keyring, &ban_marks, setup.rpc_secret, &mut cluster);
        let members = cluster.layouts.summary().members.clone();
        cluster.membership.begin_hearing(now, members);
        let mut this = Self {
            cluster,
            trust,
            upgrade: Upgrade { own_level: setup.level, exempt: BTreeSet::new() },
            flow: FlowControl::new(now.mono),
            health: Health::new(now.mono),
            jobs,
            trace: Trace::new(setup.boot, now),
            service,
        };
        this.use_saved_lineage(now);
        this.health.problems.report_settings(now, &[], &mut this.cluster);
        if has_blocks {
            this.jobs.require_block_check(now, &mut this.cluster, &mut this.health.problems);
        }
        Ok(this)
    }

    /// The present cluster and configuration.
    pub fn view(&self) -> &Arc<View> {
        &self.cluster.view
    }

    /// Changes the configuration of later tasks.
    pub fn change_config<T>(&mut self, change: impl FnOnce(&mut Config) -> T) -> T {
        let result = change(&mut self.cluster.view_mut().config);
        let options = StoreOptions::from_config(&self.cluster.view.config);
        self.cluster.membership.info.set_options(options);
        result
    }

    /// Executes a command. Then drain [`Node::poll_effect`].
    pub fn control<C: Command>(&mut self, now: Now, command: C) -> C::Answer {
        command.execute(self, now)
    }

    /// Whether to accept requests to the S3 API and to websites. Once true, it stays true.
    ///
    /// Until a node is connected to the others, it could only answer with 503. Meanwhile, the
    /// operating system holds the clients' connections. So they wait a moment, but no request
    /// fails.
    pub fn is_ready(&self, now: Now) -> bool {
        self.cluster.is_ready(now)
    }

    pub fn status(&self, now: Now) -> Status {
        let cluster = &self.cluster;
        let (pending_save, last_save) = cluster.layouts.save_numbers();
        let current = cluster.lineage().current().map(|layout| layout.parameters.clone());
        let nodes = status::list_nodes(cluster, self.upgrade.own_level);
        let (gone_nodes, nodes) = nodes.into_iter().partition(|node| cluster.is_gone(node.id));
        let invitations = &cluster.membership.keyring.file().invitations;
        let mut status = Status {
            node: cluster.view.node,
            lineage: Arc::new(cluster.lineage().clone()),
            parameters: current.unwrap_or_else(|| cluster.configured_parameters()),
            pending_save,
            last_save,
            nodes,
            gone_nodes,
            invited_nodes: invitations.iter().map(|it| it.count_open_places(now.wall)).sum(),
            fork: cluster.layouts.find_fork(&cluster.membership),
            ban: cluster.membership.keyring.find_ban(),
            undecided_rivals: cluster.membership.keyring.file().rivals.clone(),
            obstacles: Vec::new(),
            contacts: cluster.membership.list_contacts().collect(),
            jobs: self.jobs.schedule.list_statuses().collect(),
            pace: self.flow.pacer.status(now.mono, cluster.view.config.tuning.pace),
            requests: self.flow.requests(),
            peer_requests: self.flow.peer_requests(),
            consistency: cluster.view.config.consistency,
            accepted_differences: Differences::new(),
            accepted_problems: BTreeMap::new(),
            quota_problems: Vec::new(),
            away_times: BTreeMap::new(),
            first_seen: self.health.problems.list_first_seen(now),
            now,
        };
        status.obstacles = self.upgrade.find_obstacles(&status);
        status
    }

    /// The layouts, as known to this node.
    pub fn lineage(&self) -> &Lineage {
        self.cluster.lineage()
    }

    /// The layout's replication factor, if it differs from the configured one. The layout's is in
    /// effect.
    pub fn find_replication_mismatch(&self) -> Option<u16> {
        let replication = self.lineage().current()?.parameters.replication;
        (replication != self.view().config.replication_factor).then_some(replication)
    }

    /// Applies an operator's change to the layouts. The change takes effect, and is sent to others,
    /// once it is saved.
    ///
    /// # Errors
    /// Errors of `change`; nothing is changed then.
    pub fn change_layout<T, E>(
        &mut self,
        now: Now,
        change: impl FnOnce(&mut Lineage) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut changed = self.lineage().clone();
        let result = change(&mut changed);
        if result.is_ok() {
            if self.lineage().version() == 0 {
                self.upgrade.set_first_level(
                    &mut changed,
                    self.view().node,
                    &self.cluster.membership,
                );
            }
            self.cluster.layouts.replace(changed);
        }
        self.reconcile(now);
        result
    }

    /// Forgets a peer without a role. If it is still running, it reconnects by itself.
    fn forget_peer(&mut self, now: Now, peer: NodeId) {
        // A node that is up comes back at once, and may still have data to hand over.
        if !self.cluster.membership.is_up(peer) {
            self.upgrade.exempt.insert(peer);
        }
        self.cluster.membership.forget_peer(peer, now, &mut self.cluster.effects);
        self.try_raise_level(now);
        self.reconcile(now);
    }

    /// Begins a client's request. Drive the task to its end, then call [`Node::end_request`].
    ///
    /// Requests to the Admin API are not refused under load, when they may be needed most. Nor are
    /// they refused without a layout, because they create the first one.
    pub fn admit(&mut self, api: Api, now: Now, head: RequestHead) -> Task {
        self.cluster.membership.progress.has_writes = true;
        self.flow.begin_request(now, &mut self.cluster);
        let refusal = if api == Api::Admin {
            None
        } else {
            self.health.count_request();
            self.flow.find_refusal(&self.cluster.view)
        };
        let view = self.cluster.build_request_view(self.flow.is_crowded());
        let seed = self.cluster.seed.child();
        let is_administrative = self.service.is_administrative(api, &view, &head);
        if !is_administrative {
            self.flow.pacer.begin_client_request();
        }
        let task = self.service.create_request_task(api, view, seed, head, refusal);
        self.cluster.begin_task(task.with_request_id(is_administrative), false)
    }

    /// Reports the end of a request. Call this once for each [`Node::admit`], with its
    /// [`Task::origin`].
    pub fn end_request(&mut self, now: Now, origin: Origin) {
        self.flow.end_request(now, origin);
        self.end_task(now, origin);
    }

    fn end_task(&mut self, now: Now, origin: Origin) {
        let was_stale = self.cluster.layouts.is_stale(origin);
        self.cluster.layouts.end_task(origin);
        self.acknowledge_if_caught_up(now, was_stale);
    }

    /// Acknowledges the newest layout once no task delays it any more.
    fn acknowledge_if_caught_up(&mut self, now: Now, was_stale: bool) {
        if was_stale && self.cluster.layouts.count_stale_tasks() == 0 {
            self.reconcile(now);
        }
    }

    /// Reports how many requests in flight are downloads. The host limits these itself, so they do
    /// not count towards [`REQUESTS_MAX`]: paused ones would lock out the requests that could
    /// replace them.
    pub fn record_downloads(&mut self, count: usize) {
        self.flow.record_downloads(count);
    }

    /// The number of client requests in flight.
    pub fn requests(&self) -> usize {
        self.flow.requests()
    }

    /// Notifies the node that time has passed. Spurious calls are harmless. Then drain
    /// [`Node::poll_effect`].
    pub fn handle_timeout(&mut self, now: Now) {
        self.end_hearing_if_due(now);
        if self.cluster.membership.is_round_due(now) {
            self.cluster.membership.record_outlasted(self.cluster.layouts.working(), now);
            let black_holes = self.cluster.membership.find_black_holes();
            self.health.problems.set(now, code::MTU_BLACK_HOLE, black_holes, &mut self.cluster);
        }
        self.cluster.membership.handle_timeout(
            now,
            self.cluster.layouts.summary(),
            &mut self.cluster.effects,
        );
        self.health.metrics_series.handle_timeout(now, &self.cluster.view.metrics);
        self.reconcile(now);
        self.trust.close_old_guests(now, &mut self.cluster);
        self.health.report_slowness_if_due(now, &mut self.cluster);
        self.jobs.cancel_stale_jobs(now, &mut self.cluster);
        self.jobs.start_sync_early(now, &mut self.cluster);
        self.jobs.start_due_jobs(now, &mut self.cluster, &*self.service);
        if self.health.problems.begin_tracking_if_due(now) {
            let status = self.status(now);
            self.health.problems.track(&status);
            self.record_drained_nodes(&status);
        }
    }

    /// Records the proof that removed nodes have handed over everything, so that nobody misses them
    /// later.
    fn record_drained_nodes(&mut self, status: &Status) {
        let lineage = &status.lineage;
        let is_due = |node: &&NodeStatus| {
            !lineage.is_gone(node.id) && status.has_finished_leaving(node) == Some(true)
        };
        for node in status.nodes.iter().filter(is_due) {
            let mut changed = self.lineage().clone();
            changed.record_drained(node.id);
            self.cluster.layouts.replace(changed);
            self.reconcile(status.now);
        }
    }

    /// Delivers the answer to an effect. Then drain [`Node::poll_effect`].
    pub fn handle_event(&mut self, now: Now, id: EffectId, event: NodeEvent) {
        match event {
            NodeEvent::Done => {
                self.jobs.handle_job_done(now, id, &mut self.cluster, &mut self.health.problems)
            }
            NodeEvent::Answered(answer) => {
                let summary = self.cluster.layouts.summary();
                let effects = &mut self.cluster.effects;
                self.cluster.membership.handle_meeting_reply(now, id, &answer, effects);
                self.cluster.membership.handle_probe_reply(now, id, &answer, effects);
                let received =
                    self.cluster.membership.handle_gossip_reply(now, id, answer, summary, effects);
                if let Some(received) = received {
                    self.merge_gossip(now, received);
                }
            }
            NodeEvent::Saved(result) => match self.cluster.layouts.handle_saved(now, id, &result) {
                Some(true) => {
                    self.use_saved_lineage(now);
                    self.cluster.membership.broadcast_lineage(now, self.cluster.layouts.summary());
                }
                Some(false) => {}
                None => {
                    self.cluster.membership.handle_saved(now, id, result, &mut self.cluster.effects)
                }
            },
        }
        self.handle_timeout(now);
    }

    /// Puts the saved lineage into force.
    fn use_saved_lineage(&mut self, now: Now) {
        let required = self.upgrade.choose_requirement(self.cluster.layouts.saved());
        self.cluster.membership.require_level(required, now, &mut self.cluster.effects);
        self.cluster.membership.has_recovery = self.cluster.layouts.saved().has_recovery();
        self.cluster.membership.suspects = self.cluster.layouts.saved().list_lost_by_force();
        self.publish_view(now);
        self.try_raise_level(now);
    }

    fn try_raise_level(&mut self, now: Now) {
        if self.upgrade.is_pending(self.lineage()) {
            let status = self.status(now);
            self.upgrade.try_raise_level(&status, &mut self.cluster);
        }
    }

    fn publish_view(&mut self, now: Now) {
        let version = self.view().ring.version();
        let was_recovering = self.view().recovering;
        let list_trash_inputs =
            |view: &View| (view.ring.version(), view.ring.oldest(), view.recovering);
        let trash_inputs = list_trash_inputs(self.view());
        let absent: Vec<NodeId> = self.view().iter_absent_members().collect();
        self.cluster.publish_view(now);
        // A node has returned, or has left the cluster.
        if absent.iter().any(|node| self.view().iter_absent_members().all(|it| it != *node)) {
            self.jobs.schedule.retry_waiting_jobs(now.mono);
        }
        if list_trash_inputs(self.view()) != trash_inputs {
            self.jobs.schedule.make_due(now.mono, Job::Trash);
        }
        if self.view().ring.version() != version {
            // A node may have left, and with it the only record of a key's use.
            self.trace.traffic.complete_since = now.mono;
        }
        let has_recovered = was_recovering && !self.view().recovering;
        if self.view().ring.version() != version || has_recovered {
            self.jobs.schedule.make_due(now.mono, Job::Keep);
        }
    }

    /// Brings the trackers, the view and the schedule up to date. Call this after every change.
    fn reconcile(&mut self, now: Now) {
        self.cluster.layouts.advance(now, &mut self.cluster.effects);
        self.trust.publish_encryption_keys(&mut self.cluster);
        if self.cluster.publish_ban_mark() {
            self.jobs.schedule.make_due(now.mono, Job::Watch);
        }
        if self.cluster.is_view_outdated(now) {
            self.publish_view(now);
        }
        self.jobs.report_lag(&mut self.cluster);
        if watch_access_rows(now, &mut self.cluster) {
            self.jobs.schedule.make_due(now.mono, Job::Access);
        }
        self.jobs.watch_drops(now, &mut self.cluster);
        let has_current_rows = self.jobs.has_current_rows(&self.cluster);
        self.jobs.schedule.set_rows_current(has_current_rows);
    }

    /// The next effect to perform. Poll until `None` after every call that changes the node.
    #[must_use]
    pub fn poll_effect(&mut self) -> Option<(EffectId, NodeEffect)> {
        self.cluster.effects.pop()
    }

    /// When the node needs [`Node::handle_timeout`], and why.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        let mut next = (self.cluster.membership.next_timeout(), Reason("peers"));
        let mut sooner = |at: Option<Instant>, reason: &'static str| {
            if let Some(at) = at.filter(|at| *at < next.0) {
                next = (at, Reason(reason));
            }
        };
        sooner(self.cluster.layouts.next_timeout(), "saving the layout");
        sooner(Some(self.health.metrics_series.next_timeout()), "history of metrics");
        sooner(self.jobs.find_stale_deadline(&self.cluster), "jobs of an older layout");
        if let Some((at, job)) = self.jobs.schedule.find_next_job() {
            sooner(Some(at), job.name());
        }
        Some(next)
    }
}
