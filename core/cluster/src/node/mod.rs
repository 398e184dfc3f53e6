//! The node: the long-lived state machine of a process. It decides which requests may begin and when background jobs
//! run, and gives both their randomness. It waits for nothing and moves no data; the [`Task`]s that it starts do.

mod block_check;
mod certificates;
mod commits;
mod condition;
mod connections;
pub mod control;
pub mod copies;
pub mod deliveries;
mod disk_report;
mod disks;
mod effects;
mod fork;
pub mod gossip;
mod growth;
mod jobs;
mod lag;
pub mod layouts;
mod line_watch;
mod links;
pub mod loads;
pub mod lookups;
mod membership;
pub mod metrics_history;
pub mod pace;
mod peers;
mod problems;
mod publish;
mod ready;
mod relayed;
mod revocations;
pub mod salvage;
mod schedule;
mod service;
mod setup;
mod shares;
mod slowness;
pub mod status;
#[cfg(test)]
mod tests;
mod traffic;
mod trust;
pub mod turnover;
mod upgrade;
pub mod uplink;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mews_base::{
    id::{NodeId, Position},
    release::Build,
    seed::Seed,
    time::{Instant, Now, Timestamp},
};
use mews_http::RequestHead;
use mews_wire::Message;

use crate::{
    effect::{EffectId, PeerError},
    job::Job,
    placement::history::History,
    rpc::{self, Origin, Reply, Request},
    task::{Reason, Task},
    trust::KeyringFile,
    view::{PeerClock, View},
};
use certificates::Certificates;
use commits::CommitWatch;
use disks::Disks;
use effects::Effects;
use gossip::NodeInfo;
use jobs::{RunningJob, STALE_JOB_GRACE};
use lag::CatchUpState;
use layouts::Layouts;
use lookups::LookupLimiter;
use membership::{Membership, ReceivedGossip};
use metrics_history::MetricsHistory;
use pace::Pacer;
use problems::Problems;
use schedule::Schedule;
use slowness::Slowness;
use upgrade::Upgrade;
use uplink::Uplink;

pub use condition::WatchReport;
pub use effects::{NodeEffect, NodeEvent};
pub use growth::Growth;
pub use links::LinkId;
pub use membership::{Meeting, RelayLeg, SMALL_SEGMENT, Ticket};
pub use service::{RefusalReason, Service};
pub use setup::{Contact, SavedState, Setup, StateFile};
pub use trust::{PeerAccess, TrustCommand, TrustReport};
pub use upgrade::UpgradeObstacle;

/// The maximum number of client requests in flight. The next one gets 503 SlowDown, upon which S3 clients retry more
/// slowly. At 10 ms each, this many are 200,000 per second, more than a node can serve: further ones would only wait
/// and hold memory. Each holds about 16 KiB beside the host's pooled buffers, so at most 32 MiB in total.
pub const REQUESTS_MAX: usize = 2048;

/// The maximum number of peers' requests in flight. The next one gets [`PeerError::Busy`]. A client request causes a
/// little more than one request to each node, so this is twice their number. The credit windows of the connections
/// bound their memory.
pub const PEER_REQUESTS_MAX: usize = 4096;

pub use mews_base::api::Api;

/// The maximum number of connections to the Admin API. Tokens and the console's access keys share them.
pub const ADMIN_CONNECTIONS_MAX: usize = 64;

/// The response to a peer's request.
pub enum PeerResponse {
    /// Send this answer.
    Reply(Message),
    /// Drive this task to its end, without a client. Then answer with the contents of the slot ([`PeerError::Busy`] if
    /// it is empty after a panic), and call [`Node::end_peer_request`].
    Run(Task, rpc::ReplySlot),
}

/// The node's state machine. It never ends. The page of `mews-core` shows its run loop.
pub struct Node {
    view: Arc<View>,
    /// The epoch of the view, and its start.
    epoch: (u64, Instant),
    seed: Seed,
    requests: usize,
    peer_requests: usize,
    membership: Membership,
    layouts: Layouts,
    upgrade: Upgrade,
    trust: trust::Trust,
    schedule: Schedule,
    loads: loads::LoadScheduler,
    pacer: Pacer,
    uplink: Uplink,
    deliveries: deliveries::Deliveries,
    shares: shares::RequestShares,
    commits: CommitWatch,
    slowness: Slowness,
    service: Arc<dyn Service>,
    lookups: LookupLimiter,
    turnover: turnover::TurnoverLimiter,
    metrics_history: MetricsHistory,
    /// The layout for which a sync was last started early.
    early_sync_version: u64,
    /// The end of the last sync.
    synced_at: Instant,
    /// Whether a sync has ended since the start of the process.
    has_synced: bool,
    catch_up: CatchUpState,
    has_unchecked_blocks: bool,
    running_jobs: BTreeMap<EffectId, RunningJob>,
    certificates: Certificates,
    problems: Problems,
    disks: Disks,
    /// The time of the last failed client request.
    failed_at: Instant,
    /// Since when nothing speaks against a salvage of the damaged database.
    may_salvage_since: Option<Instant>,
    effects: Effects,
}

impl Node {
    /// The state of a node at the start of its process.
    ///
    /// # Errors
    /// The layout or keyring saved by an earlier run is damaged. The text says why.
    pub fn new(mut setup: Setup, service: Arc<dyn Service>, now: Now) -> Result<Self, String> {
        let SavedState { layout, peers, keyring, synced_version, has_lost_rows, has_blocks } =
            setup.saved;
        let keyring = keyring.as_deref().map(KeyringFile::decode).transpose()?;
        let layouts =
            Layouts::load(setup.id, setup.level, layout.as_deref(), synced_version, has_lost_rows)?;
        let info = NodeInfo {
            boot: setup.boot,
            hostname: setup.hostname,
            version: Build::current(setup.config.commit).to_semver(),
            address: setup.public_address,
            port: setup.listen_port,
            disk: setup.disk,
            handed_over: Some(0),
            ..NodeInfo::default()
        };
        let peers = peers.as_deref();
        let seed = setup.seed.child();
        let membership = Membership::new(setup.id, info, setup.bootstrap, peers, seed, now);
        let schedule = Schedule::new(now.mono, &setup.config);
        // Until the stored time is known, any time is a jump ahead.
        let trusted_clock = Some(PeerClock::new(Timestamp(0), now.mono));
        let view = View { trusted_clock, ..View::single(setup.id, setup.boot, setup.config) };
        let mut this = Self {
            view: Arc::new(view),
            epoch: (0, now.mono),
            seed: setup.seed,
            requests: 0,
            peer_requests: 0,
            membership,
            layouts,
            upgrade: Upgrade { own_level: setup.level, exempt: BTreeSet::new() },
            trust: trust::Trust::default(),
            schedule,
            loads: loads::LoadScheduler::default(),
            pacer: Pacer::new(now.mono),
            uplink: Uplink::default(),
            deliveries: deliveries::Deliveries::default(),
            shares: shares::RequestShares::default(),
            commits: CommitWatch::default(),
            slowness: Slowness::default(),
            service,
            lookups: LookupLimiter::default(),
            turnover: turnover::TurnoverLimiter::default(),
            metrics_history: MetricsHistory::new(now.mono),
            early_sync_version: 0,
            synced_at: now.mono,
            has_synced: false,
            catch_up: CatchUpState::default(),
            has_unchecked_blocks: false,
            running_jobs: BTreeMap::new(),
            certificates: Certificates::default(),
            problems: Problems::default(),
            disks: Disks::default(),
            may_salvage_since: None,
            failed_at: now.mono,
            effects: Effects::default(),
        };
        this.load_keyring(now, keyring.unwrap_or_default(), setup.rpc_secret);
        this.use_saved_history(now);
        this.report_settings(now);
        if has_blocks {
            this.require_block_check(now);
        }
        Ok(this)
    }

    /// The present cluster and configuration.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Handles a peer's request that came through `link`.
    pub fn serve_peer(&mut self, now: Now, link: LinkId, message: Message) -> PeerResponse {
        let Some(peer) = self.membership.peer_of(link) else {
            return PeerResponse::Reply(self.serve_guest(now, link, &message));
        };
        self.membership.links.record_request(link, now.mono);
        if rpc::is_for_node(&message) {
            return PeerResponse::Reply(self.handle_node_request(now, link, peer, &message));
        }
        // A peer that is not admitted yet retries after this error. After `Unreachable`, it would wait for a new
        // connection.
        if !self.membership.is_up(peer) || self.peer_requests >= PEER_REQUESTS_MAX {
            return PeerResponse::Reply(rpc::encode_error(PeerError::Busy));
        }
        self.peer_requests += 1;
        self.membership.progress.has_writes = true;
        let (task, slot) =
            self.service.create_peer_task(Arc::clone(&self.view), peer, message, self.seed.child());
        // Counted like own tasks. So requests accepted with an older layout end before this node claims to have left
        // that layout.
        let origin = self.layouts.begin_task(false);
        PeerResponse::Run(self.prepare_task(task, origin), slot)
    }

    /// Reports the end of a task of [`PeerResponse::Run`]. Call this once for each, with its [`Task::origin`].
    pub fn end_peer_request(&mut self, now: Now, origin: Origin) {
        self.peer_requests = self.peer_requests.checked_sub(1).expect("each is reported once");
        self.end_task(now, origin);
    }

    fn handle_node_request(
        &mut self,
        now: Now,
        link: LinkId,
        peer: NodeId,
        message: &Message,
    ) -> Message {
        let gossip = match rpc::decode_request(message) {
            Ok(Request::Gossip(gossip)) => *gossip,
            Ok(Request::Meet(meeting)) => {
                let served = self.membership.serve_meeting(now, peer, meeting, &mut self.effects);
                let reply = served.map_or_else(Reply::Failed, |()| Reply::Agreed);
                return rpc::encode_reply(&reply, bytes::Bytes::new());
            }
            Ok(Request::Probe(bytes)) => return membership::answer_probe(bytes),
            Ok(_) => return rpc::encode_error(PeerError::Malformed),
            Err(error) => return rpc::encode_error(error),
        };
        let summary = self.layouts.summary();
        let effects = &mut self.effects;
        let history = message.payload.clone();
        let received = self.membership.handle_gossip(now, link, gossip, history, summary, effects);
        if let Some(received) = received {
            self.merge_gossip(now, received);
        }
        self.report_lag();
        let reply = match self.membership.peer_of(link) {
            Some(_) => self.membership.build_gossip_reply(peer, now, self.layouts.summary()),
            // A refused peer gets no layouts.
            None => rpc::encode_error(PeerError::Unreachable),
        };
        self.reconcile(now);
        reply
    }

    fn merge_gossip(&mut self, now: Now, received: ReceivedGossip) {
        if let Err(other) = self.receive_history(now, received.peer, &received.history) {
            log::error!("node {}: {other}", received.peer);
            return;
        }
        if received.has_lost_rows {
            log::warn!(
                "according to node {}, all directories of this node were restored from an older \
                 backup. This node serves no rows until it has fetched later writes and deletions \
                 from other nodes",
                received.peer
            );
            self.layouts.mark_rows_lost();
            self.schedule.make_due(now.mono, Job::Sync);
        }
        self.try_raise_level(now);
        self.layouts.advance(now, &mut self.effects);
        self.membership.push_history_if_behind(received.peer, self.layouts.summary());
    }

    /// Reports that another node has failed a task's call. Call this for every such error.
    pub fn record_peer_failure(&mut self, now: Now, peer: NodeId, error: &PeerError) {
        if *error == PeerError::Outdated {
            self.membership.schedule_gossip(peer);
            self.reconcile(now);
        }
    }

    /// Reports a write that has not reached `peer`. That node now lacks something, and learns of it when it is
    /// connected again.
    pub fn record_missed_write(&mut self, peer: NodeId, bytes: usize) {
        self.membership.record_missed_write(peer, bytes);
    }

    /// Reports a block or a [replicated](mews_store::Batch::is_replicated) batch that this node has refused or failed
    /// to store. A quorum of the other replicas may have it.
    pub fn record_failed_store(&mut self) {
        let sets = self.view.ring.write_sets(Position(0));
        // The only replica refuses every conditional write that fails.
        self.membership.needs_sync |= sets.len() > 1 || sets.iter().any(|set| set.nodes.len() > 1);
    }

    /// The layouts, as known to this node.
    pub fn history(&self) -> &History {
        self.layouts.working()
    }

    /// Applies an operator's change to the layouts. The change takes effect, and is sent to others, once it is saved.
    ///
    /// # Errors
    /// Errors of `change`; nothing is changed then.
    pub fn change_layout<T, E>(
        &mut self,
        now: Now,
        change: impl FnOnce(&mut History) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut changed = self.history().clone();
        let result = change(&mut changed);
        if result.is_ok() {
            if self.history().version() == 0 {
                self.set_first_level(&mut changed);
            }
            self.layouts.replace(changed);
        }
        self.reconcile(now);
        result
    }

    /// Forgets a peer without a role. If it is still running, it reconnects by itself.
    pub fn forget_peer(&mut self, now: Now, peer: NodeId) {
        // A node that is up comes back at once, and may still have data to hand over.
        if !self.membership.is_up(peer) {
            self.upgrade.exempt.insert(peer);
        }
        self.membership.forget_peer(peer, now, &mut self.effects);
        self.try_raise_level(now);
        self.reconcile(now);
    }

    /// Begins a client's request. Drive the task to its end, then call [`Node::end_request`].
    ///
    /// Requests to the Admin API are not refused under load, when they may be needed most. Nor are they refused without
    /// a layout, because they create the first one.
    pub fn admit(&mut self, api: Api, now: Now, head: RequestHead) -> Task {
        self.membership.progress.has_writes = true;
        self.requests += 1;
        self.publish_late_nodes(now);
        let refusal = if api == Api::Admin { None } else { self.find_refusal(now) };
        let view = self.build_request_view();
        let seed = self.seed.child();
        let task = self.service.create_request_task(api, view, seed, head, refusal);
        let origin = self.layouts.begin_task(false);
        self.prepare_task(task.with_request_id(), origin)
    }

    /// The reason for refusing a new client request, if any.
    fn find_refusal(&mut self, now: Now) -> Option<RefusalReason> {
        self.pacer.record_request(now.mono);
        self.slowness.count_request();
        if self.requests > REQUESTS_MAX {
            Some(RefusalReason::Busy)
        } else if self.view.ring.version() == 0 {
            Some(RefusalReason::NoCluster)
        } else if !self.view.has_role() {
            Some(RefusalReason::NoRole)
        } else {
            None
        }
    }

    /// Completes a task with its origin and this node's metrics.
    fn prepare_task(&self, task: Task, origin: Origin) -> Task {
        task.with_origin(origin).with_metrics(self.view.node, Arc::clone(&self.view.metrics))
    }

    /// Reports the end of a request. Call this once for each [`Node::admit`], with its [`Task::origin`].
    pub fn end_request(&mut self, now: Now, origin: Origin) {
        self.requests = self.requests.checked_sub(1).expect("each request is released once");
        if let Some(request) = origin.request {
            self.uplink.forget_request(request);
            self.shares.forget_request(request);
        }
        self.pacer.record_request(now.mono);
        self.end_task(now, origin);
    }

    fn end_task(&mut self, now: Now, origin: Origin) {
        let was_stale = self.layouts.is_stale(origin);
        self.layouts.end_task(origin);
        self.acknowledge_if_caught_up(now, was_stale);
    }

    /// See [`control::Command::Renew`].
    fn renew_origin(&mut self, now: Now, origin: Origin) -> Origin {
        let was_stale = self.layouts.is_stale(origin);
        let renewed = self.layouts.renew_origin(origin);
        self.acknowledge_if_caught_up(now, was_stale);
        renewed
    }

    /// Acknowledges the newest layout once no task delays it any more.
    fn acknowledge_if_caught_up(&mut self, now: Now, was_stale: bool) {
        if was_stale && self.layouts.count_stale_tasks() == 0 {
            self.reconcile(now);
        }
    }

    /// The number of client requests in flight.
    pub fn requests(&self) -> usize {
        self.requests
    }

    /// Notifies the node that time has passed. Spurious calls are harmless. Then drain [`Node::poll_effect`].
    pub fn handle_timeout(&mut self, now: Now) {
        if self.membership.is_round_due(now) {
            self.membership.record_outlasted(self.layouts.working(), now);
            self.report_black_holes(now);
        }
        self.membership.handle_timeout(now, self.layouts.summary(), &mut self.effects);
        self.metrics_history.handle_timeout(now, &self.view.metrics);
        self.reconcile(now);
        self.close_old_guests(now);
        self.report_slowness_if_due(now);
        self.cancel_stale_jobs(now);
        self.start_sync_early(now);
        self.start_due_jobs(now);
        self.track_problems_if_due(now);
    }

    /// Delivers the answer to an effect. Then drain [`Node::poll_effect`].
    pub fn handle_event(&mut self, now: Now, id: EffectId, event: NodeEvent) {
        match event {
            NodeEvent::Done => self.handle_job_done(now, id),
            NodeEvent::Answered(answer) => {
                let summary = self.layouts.summary();
                let effects = &mut self.effects;
                self.membership.handle_meeting_reply(now, id, &answer, effects);
                self.membership.handle_probe_reply(now, id, &answer, effects);
                let received =
                    self.membership.handle_gossip_reply(now, id, answer, summary, effects);
                if let Some(received) = received {
                    self.merge_gossip(now, received);
                }
            }
            NodeEvent::Saved(result) => match self.layouts.handle_saved(now, id, &result) {
                Some(true) => {
                    self.use_saved_history(now);
                    self.membership.broadcast_history(now, self.layouts.summary());
                }
                Some(false) => {}
                None => self.membership.handle_saved(now, id, result, &mut self.effects),
            },
        }
        self.handle_timeout(now);
    }

    /// Puts the saved history into force.
    fn use_saved_history(&mut self, now: Now) {
        let required = self.layouts.saved().required_level();
        self.membership.require_level(required, now, &mut self.effects);
        self.membership.has_recovery = self.layouts.saved().has_recovery();
        self.publish_view(now);
        self.try_raise_level(now);
    }

    /// Brings the trackers, the view and the schedule up to date. Call this after every change.
    fn reconcile(&mut self, now: Now) {
        self.layouts.advance(now, &mut self.effects);
        self.publish_encryption_keys();
        if self.have_peers_changed() || self.has_database_changed(now) {
            self.publish_view(now);
        }
        self.report_lag();
        self.watch_access_rows(now.mono);
        self.schedule.allow_deletion(self.has_synced && !self.layouts.is_recovering());
    }

    /// The next effect to perform. Poll until `None` after every call that changes the node.
    #[must_use]
    pub fn poll_effect(&mut self) -> Option<(EffectId, NodeEffect)> {
        self.effects.pop()
    }

    /// When the node needs [`Node::handle_timeout`], and why.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        let mut next = (self.membership.next_timeout(), Reason("peers"));
        let mut sooner = |at: Option<Instant>, reason: &'static str| {
            if let Some(at) = at.filter(|at| *at < next.0) {
                next = (at, Reason(reason));
            }
        };
        sooner(self.layouts.next_timeout(), "saving the layout");
        sooner(Some(self.metrics_history.next_timeout()), "history of metrics");
        let late =
            self.running_jobs.values().any(|r| !r.stopped && self.layouts.is_stale(r.origin));
        sooner(late.then(|| self.epoch.1.after(STALE_JOB_GRACE)), "jobs of an older layout");
        if let Some((at, job)) = self.schedule.find_next_job() {
            sooner(Some(at), job.name());
        }
        Some(next)
    }
}
