//! The node: the long-lived state machine of a process. It decides which requests may begin and when background jobs
//! run, and gives both their randomness. It waits for nothing and moves no data; the [`Task`]s that it starts do.

mod certificates;
mod condition;
mod connections;
pub mod control;
mod effects;
pub mod gossip;
pub mod history;
mod jobs;
mod lag;
pub mod layouts;
mod links;
pub mod lookups;
mod membership;
pub mod pace;
mod peers;
mod publish;
mod ready;
mod schedule;
mod service;
mod setup;
pub mod status;
#[cfg(test)]
mod tests;
mod upgrade;
pub mod uplink;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mews_base::{
    id::{NodeId, Position},
    release::Build,
    seed::Seed,
    time::{Instant, Now, Timestamp},
};
use mews_http::RequestHead;
use mews_wire::{Message, Priority};

use crate::{
    effect::{EffectId, PeerError},
    job::Job,
    placement::history::History,
    rpc::{self, Origin, Reply, Request},
    task::{Reason, Task},
    view::{PeerClock, View},
};
use certificates::Certificates;
use effects::Effects;
use gossip::NodeInfo;
use history::MetricsHistory;
use jobs::{JOB_GRACE, Running};
use lag::Lag;
use layouts::Layouts;
use lookups::Lookups;
use membership::{Heard, Membership};
use pace::Pacer;
use schedule::Schedule;
use upgrade::Upgrade;
use uplink::Uplink;

pub use condition::Watched;
pub use links::LinkId;
pub use membership::{Leg, Meeting, Ticket};
pub use service::{Service, Unserved};
pub use setup::{Contact, Saved, Setup, SetupError, StateFile};
pub use upgrade::Obstacle;

/// The maximum number of client requests in flight. The next one gets 503 SlowDown, upon which S3 clients retry more
/// slowly. At 10 ms each, this many are 200,000 per second, more than a node can serve: further ones would only wait
/// and hold memory. Each holds about 16 KiB beside the host's pooled buffers, so at most 32 MiB in total.
pub const REQUESTS_MAX: usize = 2048;

/// The maximum number of peers' requests in flight. The next one gets [`PeerError::Busy`]. A client request causes a
/// little more than one request to each node, so this is twice their number. The credit windows of the connections
/// bound their memory.
pub const SERVED_MAX: usize = 4096;

/// Work for the host on behalf of the node.
pub enum NodeEffect {
    /// Drive this task to its end, then report [`NodeEvent::Done`], also after a panic. It has no client: it never
    /// emits effects about a request or its response.
    Run(Task),
    /// Abort the task of the [`NodeEffect::Run`] with this id, as a crash would, and report [`NodeEvent::Done`] for it.
    Stop(EffectId),
    /// Connect to this address, and report [`Node::link_up`] or [`Node::link_down`].
    Dial {
        /// The id of the new connection.
        link: LinkId,
        /// `HOST:PORT`.
        address: String,
        /// The node that must answer there, if known.
        expected: Option<NodeId>,
        /// The address is that of a relay, and the node answers through it.
        leg: Option<Leg>,
    },
    /// Close a connection, or stop dialling it. The node has already forgotten it, so [`Node::link_down`] is
    /// unnecessary, but harmless.
    Close { link: LinkId },
    /// Send a request → [`NodeEvent::Answered`].
    Call {
        link: LinkId,
        priority: Priority,
        message: Message,
        /// The timeout of the answer.
        patience: Duration,
    },
    /// Replace a state file durably → [`NodeEvent::Saved`]. Saves of one file happen in order.
    Save { file: StateFile, bytes: Vec<u8> },
}

impl std::fmt::Debug for NodeEffect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Run(task) => write!(f, "Run({})", task.name()),
            Self::Stop(run) => write!(f, "Stop({})", run.0),
            Self::Dial { link, address, .. } => write!(f, "Dial({}, {address})", link.0),
            Self::Close { link } => write!(f, "Close({})", link.0),
            Self::Call { link, message, .. } => {
                let len = message.head.len() + message.payload.len();
                write!(f, "Call({}, {len} B)", link.0)
            }
            Self::Save { file, bytes } => write!(f, "Save({file:?}, {} B)", bytes.len()),
        }
    }
}

/// The result of one of the node's effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// The task of a [`NodeEffect::Run`] has ended.
    Done,
    Answered(Result<Message, PeerError>),
    /// With the operating system's error message.
    Saved(Result<(), String>),
}

pub use mews_base::api::Api;

/// The maximum number of connections to the Admin API; the next one gets 503. It serves operators and monitoring, which
/// cause little load.
pub const ADMIN_CONNECTIONS: usize = 64;

/// The response to a peer's request.
pub enum Served {
    /// Send this answer.
    Reply(Message),
    /// Drive this task to its end, without a client. Then answer with the contents of the slot ([`PeerError::Busy`] if
    /// it is empty after a panic), and call [`Node::served`].
    Run(Task, rpc::Slot),
}

/// The node's state machine. See the [crate's run loop](crate#the-run-loop); it never ends.
pub struct Node {
    view: Arc<View>,
    /// The epoch of the view, and its start.
    epoch: (u64, Instant),
    seed: Seed,
    requests: usize,
    served: usize,
    membership: Membership,
    layouts: Layouts,
    upgrade: Upgrade,
    schedule: Schedule,
    pacer: Pacer,
    uplink: Uplink,
    service: Arc<dyn Service>,
    lookups: Lookups,
    history: MetricsHistory,
    /// The layout for which a sync was last started early.
    hastened: u64,
    /// The end of the last sync.
    synced_at: Instant,
    /// Whether a sync has ended since the start of the process.
    has_synced: bool,
    lag: Lag,
    /// The numbers of rows that may have been deleted elsewhere: those that the offload keeps, and those held back.
    unconfirmed: (u64, u64),
    running: BTreeMap<EffectId, Running>,
    certificates: Certificates,
    /// The time of the last failed client request.
    failed_at: Instant,
    effects: Effects,
}

impl Node {
    /// The state of a node at the start of its process.
    ///
    /// # Errors
    /// The layout saved by an earlier run is damaged.
    pub fn new(mut setup: Setup, service: Arc<dyn Service>, now: Now) -> Result<Self, SetupError> {
        let Saved { layout, peers, synced, lost } = setup.saved;
        let layouts = Layouts::load(setup.id, setup.level, layout.as_deref(), synced, lost)
            .map_err(|reason| SetupError::Damaged(StateFile::Layout, reason))?;
        let card = NodeInfo {
            boot: setup.boot,
            hostname: setup.hostname,
            version: Build::current(setup.config.commit).to_semver(),
            address: setup.public,
            port: setup.listen,
            disk: setup.disk,
            handed_over: Some(0),
            encryption_keys: {
                let keys = setup.config.encryption_keys.iter();
                keys.map(|key| u64::from_be_bytes(key.id())).collect()
            },
            ..NodeInfo::default()
        };
        let (peers, seed) = (peers.as_deref(), setup.seed.child());
        let membership = Membership::new(setup.id, card, setup.bootstrap, peers, seed, now);
        let schedule = Schedule::new(now.mono, &setup.config);
        // Until the stored time is known, any time is a jump ahead.
        let trusted_clock = Some(PeerClock::new(Timestamp(0), now.mono));
        let view = View { trusted_clock, ..View::single(setup.id, setup.boot, setup.config) };
        let mut this = Self {
            view: Arc::new(view),
            epoch: (0, now.mono),
            seed: setup.seed,
            requests: 0,
            served: 0,
            membership,
            layouts,
            upgrade: Upgrade { own_level: setup.level, exempt: BTreeSet::new() },
            schedule,
            pacer: Pacer::new(now.mono),
            uplink: Uplink::default(),
            service,
            lookups: Lookups::default(),
            history: MetricsHistory::new(now.mono),
            hastened: 0,
            synced_at: now.mono,
            has_synced: false,
            lag: Lag::default(),
            unconfirmed: (0, 0),
            running: BTreeMap::new(),
            certificates: Certificates::default(),
            failed_at: now.mono,
            effects: Effects::default(),
        };
        this.use_saved_history(now);
        Ok(this)
    }

    /// The present cluster and configuration.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Handles a peer's request that came through `link`.
    pub fn serve(&mut self, now: Now, link: LinkId, message: Message) -> Served {
        let Some(peer) = self.membership.peer_of(link) else {
            return Served::Reply(rpc::failed(PeerError::Unreachable));
        };
        self.membership.links.heard(link, now.mono);
        if rpc::is_for_node(&message) {
            return Served::Reply(self.hear(now, link, peer, &message));
        }
        // A peer that is not admitted yet retries after this error. After `Unreachable`, it would wait for a new
        // connection.
        if !self.membership.is_up(peer) || self.served >= SERVED_MAX {
            return Served::Reply(rpc::failed(PeerError::Busy));
        }
        self.served += 1;
        self.membership.progress.used = true;
        let (task, slot) =
            self.service.peer(Arc::clone(&self.view), peer, message, self.seed.child());
        // Counted like own tasks. So requests accepted with an older layout end before this node claims to have left
        // that layout.
        let origin = self.layouts.begin(false);
        Served::Run(self.task(task, origin), slot)
    }

    /// Reports the end of a task of [`Served::Run`]. Call this once for each, with its [`Task::origin`].
    pub fn served(&mut self, now: Now, origin: Origin) {
        self.served = self.served.checked_sub(1).expect("each is reported once");
        self.task_ended(now, origin);
    }

    fn hear(&mut self, now: Now, link: LinkId, peer: NodeId, message: &Message) -> Message {
        let gossip = match rpc::decode_request(message) {
            Ok(Request::Gossip(gossip)) => *gossip,
            Ok(Request::Meet(meeting)) => {
                let served = self.membership.serve_meeting(now, peer, meeting, &mut self.effects);
                let reply = served.map_or_else(Reply::Failed, |()| Reply::Agreed);
                return rpc::encode_reply(&reply, bytes::Bytes::new());
            }
            Ok(_) => return rpc::failed(PeerError::Malformed),
            Err(error) => return rpc::failed(error),
        };
        let (brief, effects) = (self.layouts.brief(), &mut self.effects);
        let history = message.payload.clone();
        let heard = self.membership.hear(now, link, gossip, history, brief, effects);
        if let Some(heard) = heard {
            self.take_in(now, heard);
        }
        self.report_lag();
        let reply = match self.membership.peer_of(link) {
            Some(_) => self.membership.reply(peer, now, self.layouts.brief()),
            // A refused peer gets no layouts.
            None => rpc::failed(PeerError::Unreachable),
        };
        self.settle(now);
        reply
    }

    fn take_in(&mut self, now: Now, heard: Heard) {
        if let Err(other) = self.layouts.merge(&heard.history, heard.peer) {
            log::error!("node {}: {other}", heard.peer);
            return;
        }
        if heard.lost {
            log::warn!(
                "according to node {}, all directories of this node were restored from an older backup. This node serves no rows until it has fetched later writes and deletions from other nodes",
                heard.peer
            );
            self.layouts.lose_rows();
            self.schedule.hasten(now.mono, Job::Sync);
        }
        self.review_level(now);
        self.layouts.advance(now, &mut self.effects);
        self.membership.answer_back(heard.peer, self.layouts.brief());
    }

    /// Reports that another node has failed a task's call. Call this for every such error.
    pub fn note_failure(&mut self, now: Now, peer: NodeId, error: &PeerError) {
        if *error == PeerError::Outdated {
            self.membership.ask(peer);
            self.settle(now);
        }
    }

    /// Reports a write that has not reached `peer`. That node now lacks something, and learns of it when it is
    /// connected again.
    pub fn note_missed(&mut self, peer: NodeId, bytes: usize) {
        self.membership.missed(peer, bytes);
    }

    /// Reports a block or a [replicated](mews_store::Batch::is_replicated) batch that this node has refused or failed
    /// to store. A quorum of the other replicas may have it.
    pub fn note_unstored(&mut self) {
        let sets = self.view.ring.write_sets(Position(0));
        // The only replica refuses every conditional write that fails.
        self.membership.behind |= sets.len() > 1 || sets.iter().any(|set| set.nodes.len() > 1);
    }

    /// The layouts, as known to this node.
    pub fn history(&self) -> &History {
        self.layouts.known()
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
        self.settle(now);
        result
    }

    /// Forgets a peer without a role. If it is still running, it reconnects by itself.
    pub fn forget(&mut self, now: Now, peer: NodeId) {
        // A node that is up comes back at once, and may still have data to hand over.
        if !self.membership.is_up(peer) {
            self.upgrade.exempt.insert(peer);
        }
        self.membership.forget(peer, now, &mut self.effects);
        self.review_level(now);
        self.settle(now);
    }

    /// Begins a client's request. Drive the task to its end, then call [`Node::released`].
    ///
    /// Requests to the Admin API are not refused under load, when they may be needed most. Nor are they refused without
    /// a layout, because they create the first one.
    pub fn admit(&mut self, api: Api, now: Now, head: RequestHead) -> Task {
        self.membership.progress.used = true;
        self.requests += 1;
        let refusal = if api == Api::Admin { None } else { self.refusal(now) };
        let (view, seed) = (Arc::clone(&self.view), self.seed.child());
        let task = self.service.request(api, view, seed, head, refusal);
        let origin = self.layouts.begin(false);
        self.task(task.serving(), origin)
    }

    /// The reason for refusing a new client request, if any.
    fn refusal(&mut self, now: Now) -> Option<Unserved> {
        self.pacer.request(now.mono);
        if self.requests > REQUESTS_MAX {
            Some(Unserved::Busy)
        } else if self.view.ring.version() == 0 {
            Some(Unserved::NoCluster)
        } else if !self.view.ring.everyone().contains(&self.view.node) {
            Some(Unserved::NoRole)
        } else {
            None
        }
    }

    /// Completes a task with its origin and this node's metrics.
    fn task(&self, task: Task, origin: Origin) -> Task {
        task.of(origin).metered(self.view.node, Arc::clone(&self.view.metrics))
    }

    /// Reports the end of a request. Call this once for each [`Node::admit`], with its [`Task::origin`].
    pub fn released(&mut self, now: Now, origin: Origin) {
        self.requests = self.requests.checked_sub(1).expect("each request is released once");
        if let Some(request) = origin.request {
            self.uplink.forget_request(request);
        }
        self.pacer.request(now.mono);
        self.task_ended(now, origin);
    }

    fn task_ended(&mut self, now: Now, origin: Origin) {
        let was_behind = self.layouts.is_behind(origin);
        self.layouts.end(origin);
        self.caught_up(now, was_behind);
    }

    /// See [`control::Command::Renew`].
    fn renew(&mut self, now: Now, origin: Origin) -> Origin {
        let was_behind = self.layouts.is_behind(origin);
        let renewed = self.layouts.renew(origin);
        self.caught_up(now, was_behind);
        renewed
    }

    /// Acknowledges the newest layout once no task delays it any more.
    fn caught_up(&mut self, now: Now, was_behind: bool) {
        if was_behind && self.layouts.behind() == 0 {
            self.settle(now);
        }
    }

    /// The number of client requests in flight.
    pub fn requests(&self) -> usize {
        self.requests
    }

    /// Notifies the node that time has passed. Spurious calls are harmless. Then drain [`Node::poll_effect`].
    pub fn handle_timeout(&mut self, now: Now) {
        self.membership.handle_timeout(now, self.layouts.brief(), &mut self.effects);
        self.history.handle_timeout(now, &self.view.metrics);
        self.settle(now);
        self.stop_late_jobs(now);
        self.hasten_sync(now);
        self.begin_jobs(now);
    }

    /// Delivers the answer to an effect. Then drain [`Node::poll_effect`].
    pub fn handle_event(&mut self, now: Now, id: EffectId, event: NodeEvent) {
        match event {
            NodeEvent::Done => self.job_done(now, id),
            NodeEvent::Answered(answer) => {
                let (brief, effects) = (self.layouts.brief(), &mut self.effects);
                self.membership.handle_meeting_answer(now, id, &answer, effects);
                let heard = self.membership.answered(now, id, answer, brief, effects);
                if let Some(heard) = heard {
                    self.take_in(now, heard);
                }
            }
            NodeEvent::Saved(result) => match self.layouts.handle_saved(now, id, &result) {
                Some(changed) => {
                    if changed {
                        self.use_saved_history(now);
                        self.membership.tell_all(now, self.layouts.brief());
                    }
                }
                None => self.membership.handle_saved(now, id, result),
            },
        }
        self.handle_timeout(now);
    }

    /// Puts the saved history into force.
    fn use_saved_history(&mut self, now: Now) {
        let required = self.layouts.saved().required_level();
        self.membership.require_level(required, now, &mut self.effects);
        self.publish(now);
        self.review_level(now);
    }

    /// Brings the trackers, the view and the schedule up to date. Call this after every change.
    fn settle(&mut self, now: Now) {
        self.layouts.advance(now, &mut self.effects);
        if self.peers_changed() || self.database_changed(now) {
            self.publish(now);
        }
        self.report_lag();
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
        sooner(Some(self.history.next_timeout()), "history of metrics");
        let late = self.running.values().any(|r| !r.stopped && self.layouts.is_behind(r.origin));
        sooner(late.then(|| self.epoch.1.after(JOB_GRACE)), "jobs of an older layout");
        if let Some((at, job)) = self.schedule.next() {
            sooner(Some(at), job.name());
        }
        Some(next)
    }
}
