//! Commands of tasks to the node's state machine, most of them from an operator through the Admin API.

use std::{sync::Arc, time::Duration};

use mews_base::{
    id::{ClusterId, Hash, NodeId, RequestId, Tenant},
    level::{Feature, LevelTooLow},
    time::Now,
};
use mews_store::block::status::ErrorRecord;

use super::{
    Contact, Growth, Node, TrustCommand, TrustReport, WatchReport,
    deliveries::DeliveryStep,
    gossip::CertificateInfo,
    loads::SourceQuery,
    lookups::LookupDecision,
    metrics_history::MetricsSample,
    pace::{RestAdvice, RestQuery},
    peers::PeerState,
    status::{Status, format_node_name},
    turnover::Allowance,
    uplink::{Admission, UplinkTurn},
};
use crate::{
    alert::AlertMemory,
    job::{FetchProgress, Job},
    placement::{
        explain::LayoutPlan,
        history::{ApplyError, Draft, History, Resolution, StageError},
        layout::{Parameters, ParametersChange, Role},
    },
    problem::{Code, Problem},
    rpc::Origin,
    view::{Config, Tuning, View},
};

/// How long an unnamed node must have been disconnected to count as dead. Longer than a reboot, and longer than an
/// unstable line takes to recover.
pub(super) const DEAD_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Report the node's state → [`Report::Status`].
    Status,
    /// Return the metrics of the last day → [`Report::History`].
    History,
    /// Look for nodes at these addresses from now on → [`Report::Done`].
    Connect(Vec<Contact>),
    /// Stage roles (`None` removes a node) and parameters, either all or none of them → [`Report::Done`].
    Stage {
        roles: Vec<(NodeId, Option<Role>)>,
        /// Changes of the staged parameters, or else of those in force, or else of the configured ones.
        parameters: Option<ParametersChange>,
        /// Accept nodes that no node has ever met.
        force: bool,
    },
    /// Stage that a node hands its data over to the others and leaves → [`Report::Done`].
    Drain(NodeId),
    /// Stage the replacement of one node by another → [`Report::Done`].
    Replace { old: NodeId, new: NodeId },
    /// Forget a node without a role → [`Report::Done`].
    Forget(NodeId),
    /// Make this draft the next version → [`Report::Applied`]. The caller has computed it, so that this node can serve
    /// others meanwhile.
    Apply(Box<Draft>),
    /// End a fork → [`Report::Done`]. The caller has [computed](crate::placement::history::Fork::resolve) this from
    /// [`Status::fork`].
    Continue(Box<Resolution>),
    /// Give a store that has one copy by default three, if the staged nodes can hold these bytes → [`Report::Growth`].
    Grow { stored_bytes: Option<u64> },
    /// → [`Report::Trust`].
    Trust(TrustCommand),
    /// Discard all staged changes → [`Report::Done`].
    Revert,
    /// Stop waiting for dead nodes → [`Report::Skipped`].
    SkipDead {
        version: u64,
        /// The nodes that the operator declares dead. If empty: all nodes with a role that have been disconnected for a
        /// while.
        nodes: Vec<NodeId>,
        /// Also give up the data that only these nodes have.
        missing_data: bool,
    },
    /// Apply these settings to background work → [`Report::Done`]. Present runs continue at the new pace.
    Tune(Tuning),
    /// Run a job as soon as its slot is free → [`Report::Done`].
    Start(Job),
    /// Tell the other members that they lack rows of this node → [`Report::Done`].
    AskPeersToSync,
    /// This node has failed to commit rows of the full-copy tables → [`Report::Done`].
    DistrustFullCopies,
    /// Return how long a job has to rest now → [`Report::Rest`].
    Rest(RestQuery),
    /// Return whether a request may run on a crowded node → [`Report::Admission`].
    TakeShare(RequestId, Tenant),
    /// Record a step of a block on a slow line → [`Report::Stalled`].
    Deliver(DeliveryStep),
    /// Return whether an upload should ask its client for the body → [`Report::Admission`].
    AdmitUpload(UplinkTurn),
    /// Return whether an upload may send its next block over a slow line → [`Report::Admission`].
    TakeTurn(UplinkTurn),
    /// That block has arrived, or has failed → [`Report::Done`].
    EndTurn(UplinkTurn),
    /// Return the newest view, only to learn the state of the lines from it → [`Report::View`].
    View,
    /// Return the holder that a load should ask next → [`Report::Source`].
    ChooseSource(SourceQuery),
    /// That holder has answered → [`Report::Done`].
    EndLoad { block: Hash, from: NodeId, has_arrived: bool },
    /// Show this count of the running [`Job::Fetch`] in the status → [`Report::Done`].
    Missing(FetchProgress),
    /// Return whether to ask the other nodes about an unknown access key, or about a request without a key →
    /// [`Report::Lookup`].
    LookUp(Option<String>),
    /// Remember that a majority of the nodes has no access key with this id → [`Report::Done`].
    Absent(String),
    /// Take bytes from the allowances of quotas → [`Report::Done`] or [`Report::UsedUp`].
    Charge(Vec<(Allowance, u64)>),
    /// Return the names for whose TLS certificates clients wait → [`Report::Names`].
    WantedCertificates,
    /// No client needs to wait for the certificate of this name any more → [`Report::Done`].
    SettleCertificate(String),
    /// Show this certificate in the status → [`Report::Done`].
    Certificate(Option<CertificateInfo>),
    /// Show these findings in the status → [`Report::Done`].
    Watched(WatchReport),
    /// Replace this node's problems of this code → [`Report::Done`].
    Problems(Code, Vec<Problem>),
    /// Return the state of [`Job::Alerts`] → [`Report::Alerts`].
    RecallAlerts,
    /// Keep that state for the next run → [`Report::Done`].
    RememberAlerts(Box<AlertMemory>),
    /// Return the disk errors to store, given the stored ones → [`Report::DiskErrors`].
    DiskErrors(ErrorRecord),
    /// Forget the errors of these directories → [`Report::Done`]. The node must know the stored ones by then.
    ClearDiskErrors(Vec<String>),
    /// Give a client's request the newest view → [`Report::Renewed`]. From now on, the request only reads an object's
    /// data, which is immutable, and writes nothing. So no new layout has to wait for its end.
    Renew(Origin),
}

/// The answer to a [`Command`].
#[derive(Clone, Debug)]
pub enum Report {
    /// The command is done, or has been started.
    Done,
    Status(Box<Status>),
    History(Vec<MetricsSample>),
    /// A layout was applied, with these consequences.
    Applied(Box<LayoutPlan>),
    /// These nodes are no longer waited for.
    Skipped(Vec<NodeId>),
    Growth(Growth),
    Trust(Box<TrustReport>),
    Rest(RestAdvice),
    Stalled(Vec<NodeId>),
    Admission(Admission),
    View(Arc<View>),
    Source(Option<NodeId>),
    Lookup(LookupDecision),
    UsedUp(Allowance),
    Names(Vec<String>),
    Alerts(Box<AlertMemory>),
    DiskErrors(ErrorRecord),
    /// The request's new view, and the new origin of its calls to other nodes.
    Renewed(Arc<View>, Origin),
}

/// The reason for which a command fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    #[error("{0}")]
    Stage(#[from] StageError),
    #[error("{0}")]
    Apply(#[from] ApplyError),
    /// A [`TrustCommand`] is refused. The text says what to do.
    #[error("{0}")]
    Trust(String),
    #[error("a ban has locked out node {0}, so it cannot get a role; run `mews node forget {0}`")]
    LockedOut(NodeId),
    /// No such version is in force.
    #[error("layout version {0} is not active")]
    NoSuchVersion(u64),
    /// The command names this node itself, which is invalid.
    #[error("a node cannot do this to itself; use --admin with another node")]
    Myself,
    /// This node has never heard of that one. The id may be mistyped.
    #[error(
        "node {0} has never connected, and layout changes would wait for it; connect it first, or \
         use --force"
    )]
    Unknown(NodeId),
    /// A node below the level of the cluster is to get a role, or would not understand the change. The text says what
    /// to do.
    #[error("{0}")]
    BelowLevel(String),
    /// That node would get a role before it has handed over its writes.
    #[error("node {0} is on the other side of a fork; end that first, as `mews status` says")]
    OtherSide(NodeId),
    /// No version in force names that node, so nothing waits for it.
    #[error("node {0} has no role in an active layout")]
    NoMember(NodeId),
    /// These nodes are not dead: this node is connected to them, or was until recently.
    #[error(
        "nodes that are up or down for less than {seconds} seconds: {ids}. Wait, or name the \
         permanently lost nodes",
        seconds = DEAD_AFTER.as_secs(),
        ids = .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    Alive(Vec<NodeId>),
    /// This node may be the one that is partitioned from the others.
    #[error(
        "this node reaches only {reached} of {members} nodes, so it may be partitioned itself; use \
         another node, or name the permanently lost nodes"
    )]
    Minority {
        /// The number of reachable nodes with a role, including this one.
        reached: usize,
        /// The number of all nodes with a role.
        members: usize,
    },
}

impl Node {
    /// Changes the configuration of later tasks.
    pub fn change_config<T>(&mut self, change: impl FnOnce(&mut Config) -> T) -> T {
        change(&mut Arc::make_mut(&mut self.view).config)
    }

    /// The peers whose host names are known, as the status names them.
    pub fn list_peer_names(&self) -> Vec<(NodeId, String)> {
        let peers = self.membership.peers.iter().filter(|(_, peer)| peer.hostname.is_some());
        peers.map(|(id, peer)| (*id, format_node_name(*id, peer.hostname.as_deref()))).collect()
    }

    /// Executes a command. Then drain [`Node::poll_effect`].
    ///
    /// # Errors
    /// The command is invalid in the present state; nothing has changed.
    pub fn control(&mut self, now: Now, command: Command) -> Result<Report, CommandError> {
        let wall = now.wall;
        match command {
            Command::Status => {
                let status = self.status(now);
                self.track_problems(&status);
                return Ok(Report::Status(Box::new(status)));
            }
            Command::History => return Ok(Report::History(self.metrics_history.samples())),
            Command::Rest(query) => return Ok(Report::Rest(self.compute_rest(now, query))),
            Command::TakeShare(request, tenant) => {
                let admission = self.shares.admit_request(request, tenant, self.requests);
                return Ok(Report::Admission(admission));
            }
            Command::Deliver(step) => return Ok(Report::Stalled(self.record_delivery(now, step))),
            Command::AdmitUpload(turn) => {
                return Ok(Report::Admission(self.uplink.admit_upload(now.mono, turn)));
            }
            Command::TakeTurn(turn) => {
                return Ok(Report::Admission(self.uplink.take_turn(now.mono, turn)));
            }
            Command::EndTurn(turn) => self.uplink.end_turn(turn),
            Command::View => return Ok(Report::View(Arc::clone(&self.view))),
            Command::Missing(missing) => self.record_interim_count(now, missing),
            Command::ChooseSource(query) => {
                let measured =
                    |peer| query.lane.select_rate(self.membership.peers.get(&peer)?.rates);
                let chosen = self.loads.choose_source(now.mono, &self.view, measured, &query);
                return Ok(Report::Source(chosen));
            }
            Command::EndLoad { block, from, has_arrived } => {
                self.loads.end_load(now.mono, block, from, has_arrived);
                return Ok(Report::Done);
            }
            Command::LookUp(key) => {
                let key = key.as_deref().map(str::as_bytes);
                return Ok(Report::Lookup(self.lookups.admit_lookup(now.mono, key)));
            }
            Command::Absent(key) => self.lookups.record_absent(now.mono, key.as_bytes()),
            Command::Charge(charges) => {
                return Ok(self
                    .turnover
                    .charge(now.mono, charges)
                    .map_or(Report::Done, Report::UsedUp));
            }
            Command::WantedCertificates => return Ok(Report::Names(self.wanted_certificates())),
            Command::SettleCertificate(name) => self.end_certificate_wait(&name),
            Command::Certificate(info) => self.report_certificate(now, info),
            Command::Watched(watched) => self.record_watch_report(now, watched),
            Command::Problems(code, problems) => self.set_problems(now, code, problems),
            Command::RecallAlerts => return Ok(Report::Alerts(self.problems.alerts.clone())),
            Command::RememberAlerts(memory) => self.problems.alerts = memory,
            Command::DiskErrors(stored) => {
                return Ok(Report::DiskErrors(self.merge_disk_errors(now, stored)));
            }
            Command::ClearDiskErrors(paths) => self.clear_disk_errors(now, &paths),
            Command::Renew(origin) => {
                let origin = self.renew_origin(now, origin);
                return Ok(Report::Renewed(Arc::clone(&self.view), origin));
            }
            Command::Connect(contacts) => {
                for contact in contacts {
                    self.connect(now, contact);
                }
            }
            Command::Stage { roles, parameters, force } => {
                for (node, _) in roles.iter().filter(|(_, role)| role.is_some()) {
                    self.check_may_get_role(*node)?;
                    if !force {
                        self.check_known(*node)?;
                    }
                }
                if parameters
                    .as_ref()
                    .is_some_and(|change| matches!(change.primary_zone, Some(Some(_))))
                {
                    self.check_primary_zone_level()?;
                }
                let first = self.first_parameters();
                let old = first.clone().unwrap_or_else(|| self.history().proposed().1);
                let parameters = parameters.map(|change| change.apply_to(old)).or(first);
                self.change_layout(now, |history| {
                    roles
                        .into_iter()
                        .try_for_each(|(node, role)| history.stage_role(node, role, wall))?;
                    parameters.map_or(Ok(()), |new| history.stage_parameters(new, wall))
                })?;
            }
            Command::Drain(node) => {
                self.stage_change(now, |history| history.stage_drain(node, wall))?
            }
            Command::Replace { old, new } => {
                self.check_known(new)?;
                self.check_may_get_role(new)?;
                self.stage_change(now, |history| history.stage_replacement(old, new, wall))?;
            }
            Command::Forget(node) if node == self.view.node => return Err(CommandError::Myself),
            Command::Forget(node) => {
                self.stage_change(now, |history| history.forget_node(node, wall))?;
                self.forget_peer(now, node);
            }
            Command::Apply(draft) => {
                self.check_unreachable(&draft.lost)?;
                // The level may have risen since the roles were staged.
                draft.layout.roles.keys().try_for_each(|node| self.check_may_get_role(*node))?;
                let new_cluster = ClusterId(self.seed.bytes());
                let plan =
                    self.change_layout(now, |history| history.apply(*draft, new_cluster, wall));
                return Ok(Report::Applied(Box::new(plan?)));
            }
            Command::Continue(resolution) => self.end_fork(now, &resolution)?,
            Command::Grow { stored_bytes } => {
                return self.grow_to_three_copies(now, stored_bytes).map(Report::Growth);
            }
            Command::Trust(command) => {
                let report = self.control_trust(now, command).map_err(CommandError::Trust)?;
                return Ok(Report::Trust(Box::new(report)));
            }
            Command::Revert => self.stage_change(now, |history| {
                history.revert(wall);
                Ok(())
            })?,
            Command::SkipDead { version, nodes, missing_data } => {
                let dead = self.select_dead_nodes(now, version, nodes)?;
                let members = self.history().members().into_iter();
                let unreachable_nodes =
                    members.filter(|node| !self.is_reachable(*node)).collect::<Vec<_>>();
                self.stage_change(now, |history| {
                    history.skip_dead(version, &dead, &unreachable_nodes, missing_data);
                    Ok(())
                })?;
                return Ok(Report::Skipped(dead));
            }
            Command::Tune(tuning) => self.change_config(|config| config.tuning = tuning),
            Command::AskPeersToSync => {
                for member in self.history().members() {
                    self.membership.record_missed_write(member, 0);
                }
            }
            Command::DistrustFullCopies => {
                self.membership.full_copy_sync.record_failed_commit(now.mono)
            }
            Command::Start(job) => self.schedule.make_due(now.mono, job),
        }
        Ok(Report::Done)
    }

    fn check_known(&self, node: NodeId) -> Result<(), CommandError> {
        let known = node == self.view.node
            || self.membership.peers.contains_key(&node)
            || self.history().members().contains(&node);
        if known { Ok(()) } else { Err(CommandError::Unknown(node)) }
    }

    /// Checks that a node may get a role. One that has a role already may keep it until its upgrade.
    fn check_may_get_role(&self, node: NodeId) -> Result<(), CommandError> {
        if self.membership.is_locked_out(node) && self.history().role(node).is_none() {
            return Err(CommandError::LockedOut(node));
        }
        let is_forked = self.membership.peers.get(&node).is_some_and(PeerState::is_on_other_side);
        if is_forked && self.history().role(node).is_none() {
            return Err(CommandError::OtherSide(node));
        }
        match self.membership.explain_refusal(node) {
            Some(reason) if self.history().role(node).is_none() => {
                Err(CommandError::BelowLevel(reason))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Nodes of release 0.2.0 would drop the primary zone from the layouts.
    fn check_primary_zone_level(&self) -> Result<(), CommandError> {
        let needed = Feature::PrimaryZone.level();
        if self.history().version() > 0 {
            return self
                .view
                .check_level(needed)
                .map_err(|error| CommandError::BelowLevel(error.to_string()));
        }
        // A cluster has no level before its first layout.
        let mut peers = self.membership.peers.iter();
        match peers.find(|(_, peer)| peer.level.is_some_and(|level| level < needed)) {
            Some((id, _)) => {
                let error = LevelTooLow { needed, obstacle: format!("upgrade node {id} first") };
                Err(CommandError::BelowLevel(error.to_string()))
            }
            None => Ok(()),
        }
    }

    /// The configured parameters, if the cluster's first layout is being staged. They are staged too, so that all nodes
    /// see them: the layout must not depend on the node that computes it.
    fn first_parameters(&self) -> Option<Parameters> {
        let history = self.history();
        let first = history.current().is_none() && history.staged().parameters().is_none();
        first.then(|| self.configured_parameters())
    }

    /// The configured parameters of a cluster's first layout.
    pub(super) fn configured_parameters(&self) -> Parameters {
        let replication = self.view.config.replication_factor;
        Parameters { replication, ..Parameters::default() }
    }

    /// The layout's replication factor, if it differs from the configured one. The layout's is in effect.
    pub fn find_replication_mismatch(&self) -> Option<u16> {
        let layout = self.history().current()?;
        let replication = layout.parameters.replication;
        (replication != self.view.config.replication_factor).then_some(replication)
    }

    fn stage_change(
        &mut self,
        now: Now,
        change: impl FnOnce(&mut History) -> Result<(), StageError>,
    ) -> Result<(), CommandError> {
        self.change_layout(now, change).map_err(CommandError::Stage)
    }

    /// Whether this is the own node or a connected one.
    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.view.node || self.membership.is_up(node)
    }

    /// Checks that these are members, and that this node is not connected to them.
    fn check_unreachable(&self, named: &[NodeId]) -> Result<(), CommandError> {
        let members = self.history().members();
        if let Some(non_member) = named.iter().find(|node| !members.contains(node)) {
            return Err(CommandError::NoMember(*non_member));
        }
        let alive: Vec<NodeId> =
            named.iter().copied().filter(|node| self.is_reachable(*node)).collect();
        if alive.is_empty() { Ok(()) } else { Err(CommandError::Alive(alive)) }
    }

    /// The nodes for [`Command::SkipDead`]. A missing connection proves little: a line may be cut, this node may be the
    /// partitioned one, or the other may be restarting. So either the operator names the dead nodes, or this node must
    /// reach a majority.
    fn select_dead_nodes(
        &self,
        now: Now,
        version: u64,
        named: Vec<NodeId>,
    ) -> Result<Vec<NodeId>, CommandError> {
        if !self.history().active().any(|layout| layout.version == version) {
            return Err(CommandError::NoSuchVersion(version));
        }
        if !named.is_empty() {
            return self.check_unreachable(&named).map(|()| named);
        }
        let members = self.history().members();
        let (up, down): (Vec<NodeId>, Vec<NodeId>) =
            members.iter().copied().partition(|node| self.is_reachable(*node));
        if up.len() * 2 <= members.len() {
            return Err(CommandError::Minority { reached: up.len(), members: members.len() });
        }
        let is_recent = |node: &NodeId| self.membership.downtime(*node, now) < DEAD_AFTER;
        let alive: Vec<NodeId> = down.iter().copied().filter(is_recent).collect();
        if alive.is_empty() { Ok(down) } else { Err(CommandError::Alive(alive)) }
    }
}
