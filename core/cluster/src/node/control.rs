//! Commands of tasks to the node's state machine, most of them from an operator through the Admin API.

use std::{sync::Arc, time::Duration};

use mews_base::{
    id::{ClusterId, NodeId},
    level::{Item, LevelTooLow},
    time::Now,
};
use mews_wire::Rates;

use super::{
    Contact, Node, Watched,
    gossip::CertificateInfo,
    history::Sample,
    lookups::Lookup,
    pace::{Ask, Backoff},
    status::Status,
    uplink::{Admission, Turn},
};
use crate::{
    job::{Job, Resync},
    placement::{
        explain::Plan,
        history::{ApplyError, Draft, History, StageError},
        layout::{Parameters, ParametersChange, Role},
    },
    rpc::Origin,
    view::{Config, Tuning, View},
};

/// How long an unnamed node must have been disconnected to count as dead. Longer than a reboot, and longer than an
/// unstable line takes to recover.
const DEAD_AFTER: Duration = Duration::from_secs(60);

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
    /// Return how long a job has to rest now → [`Report::Rest`].
    Rest(Ask),
    /// Return whether an upload may send its next block over a slow line → [`Report::Admission`].
    TakeTurn(Turn),
    /// That block has arrived, or has failed → [`Report::Done`].
    EndTurn(Turn),
    /// Return when to send a block of this size for another node's background job → [`Report::Admission`].
    AdmitBackground(u64),
    /// Return the latest measurements of the line to a peer → [`Report::Rates`].
    Rates(NodeId),
    /// Show this count of the running [`Job::Fetch`] in the status → [`Report::Done`].
    Missing(Resync),
    /// Return whether to ask the other nodes about an unknown access key, or about a request without a key →
    /// [`Report::Lookup`].
    LookUp(Option<String>),
    /// Remember that a majority of the nodes has no access key with this id → [`Report::Done`].
    Absent(String),
    /// Return the names for whose TLS certificates clients wait → [`Report::Names`].
    WantedCertificates,
    /// No client needs to wait for the certificate of this name any more → [`Report::Done`].
    SettleCertificate(String),
    /// Show this certificate in the status → [`Report::Done`].
    Certificate(Option<CertificateInfo>),
    /// Show these findings in the status → [`Report::Done`].
    Watched(Watched),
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
    History(Vec<Sample>),
    /// A layout was applied, with these consequences.
    Applied(Box<Plan>),
    /// These nodes are no longer waited for.
    Skipped(Vec<NodeId>),
    Rest(Backoff),
    Admission(Admission),
    Rates(Rates),
    Lookup(Lookup),
    Names(Vec<String>),
    /// The request's new view, and the new origin of its calls to other nodes.
    Renewed(Arc<View>, Origin),
}

/// The reason for which a command fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    Stage(StageError),
    Apply(ApplyError),
    /// No such version is in force.
    NoSuchVersion(u64),
    /// The command names this node itself, which is invalid.
    Myself,
    /// This node has never heard of that one. The id may be mistyped.
    Unknown(NodeId),
    /// A node below the level of the cluster is to get a role, or would not understand the change. The text says what
    /// to do.
    BelowLevel(String),
    /// No version in force names that node, so nothing waits for it.
    NoMember(NodeId),
    /// These nodes are not dead: this node is connected to them, or was until recently.
    Alive(Vec<NodeId>),
    /// This node may be the one that is partitioned from the others.
    Minority {
        /// The number of reachable nodes with a role, including this one.
        reached: usize,
        /// The number of all nodes with a role.
        members: usize,
    },
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Stage(error) => error.fmt(f),
            Self::Apply(error) => error.fmt(f),
            Self::NoSuchVersion(version) => {
                write!(f, "layout version {version} is not active")
            }
            Self::Myself => {
                write!(f, "a node cannot do this to itself; use --admin with another node")
            }
            Self::Unknown(node) => write!(
                f,
                "node {node} has never connected, and layout changes would wait for it; connect it first, or use --force"
            ),
            Self::BelowLevel(reason) => f.write_str(reason),
            Self::NoMember(node) => write!(f, "node {node} has no role in an active layout"),
            Self::Alive(nodes) => {
                let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
                write!(
                    f,
                    "nodes that are up or down for less than {} seconds: {}. Wait, or name the permanently lost nodes",
                    DEAD_AFTER.as_secs(),
                    ids.join(", ")
                )
            }
            Self::Minority { reached, members } => write!(
                f,
                "this node reaches only {reached} of {members} nodes, so it may be partitioned itself; use another node, or name the permanently lost nodes"
            ),
        }
    }
}

impl std::error::Error for Refusal {}

impl Node {
    /// Executes a command. Then drain [`Node::poll_effect`].
    ///
    /// # Errors
    /// The command is invalid in the present state; nothing has changed.
    pub fn control(&mut self, now: Now, command: Command) -> Result<Report, Refusal> {
        let wall = now.wall;
        match command {
            Command::Status => return Ok(Report::Status(Box::new(self.status(now)))),
            Command::History => return Ok(Report::History(self.history.samples())),
            Command::Rest(ask) => return Ok(Report::Rest(self.rest(now, ask))),
            Command::TakeTurn(turn) => {
                return Ok(Report::Admission(self.uplink.take_turn(now.mono, turn)));
            }
            Command::EndTurn(turn) => self.uplink.end_turn(turn),
            Command::AdmitBackground(bytes) => {
                let tuning = &self.view.config.tuning;
                return Ok(Report::Admission(self.uplink.admit_background(now, tuning, bytes)));
            }
            Command::Rates(peer) => {
                let rates = self.membership.peers.get(&peer).map(|peer| peer.rates);
                return Ok(Report::Rates(rates.unwrap_or_default()));
            }
            Command::Missing(missing) => self.record_interim_count(missing),
            Command::LookUp(key) => {
                let key = key.as_deref().map(str::as_bytes);
                return Ok(Report::Lookup(self.lookups.begin(now.mono, key)));
            }
            Command::Absent(key) => self.lookups.absent(now.mono, key.as_bytes()),
            Command::WantedCertificates => {
                return Ok(Report::Names(self.wanted_certificates()));
            }
            Command::SettleCertificate(name) => self.settle_certificate(&name),
            Command::Certificate(info) => self.certificate(now, info),
            Command::Watched(watched) => self.record_watched(watched),
            Command::Renew(origin) => {
                let origin = self.renew(now, origin);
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
                        self.is_known(*node)?;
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
                let parameters = parameters.map(|change| change.upon(old)).or(first);
                self.change_layout(now, |history| {
                    roles
                        .into_iter()
                        .try_for_each(|(node, role)| history.stage(node, role, wall))?;
                    parameters.map_or(Ok(()), |new| history.stage_parameters(new, wall))
                })
                .map_err(Refusal::Stage)?;
            }
            Command::Drain(node) => self.stage(now, |history| history.drain(node, wall))?,
            Command::Replace { old, new } => {
                self.is_known(new)?;
                self.check_may_get_role(new)?;
                self.stage(now, |history| history.replace(old, new, wall))?;
            }
            Command::Forget(node) if node == self.view.node => return Err(Refusal::Myself),
            Command::Forget(node) => {
                self.stage(now, |history| history.forget_node(node, wall))?;
                self.forget(now, node);
            }
            Command::Apply(draft) => {
                self.are_gone(&draft.lost)?;
                // The level may have risen since the roles were staged.
                draft.layout.roles.keys().try_for_each(|node| self.check_may_get_role(*node))?;
                let fresh = ClusterId(self.seed.bytes());
                let plan = self.change_layout(now, |history| history.apply(*draft, fresh, wall));
                return plan.map(|plan| Report::Applied(Box::new(plan))).map_err(Refusal::Apply);
            }
            Command::Revert => self.stage(now, |history| {
                history.revert(wall);
                Ok(())
            })?,
            Command::SkipDead { version, nodes, missing_data } => {
                let dead = self.dead(now, version, nodes)?;
                let members = self.history().members().into_iter();
                let away = members.filter(|node| !self.is_here(*node)).collect::<Vec<_>>();
                self.stage(now, |history| {
                    history.skip_dead(version, &dead, &away, missing_data);
                    Ok(())
                })?;
                return Ok(Report::Skipped(dead));
            }
            Command::Tune(tuning) => {
                let config = Config { tuning, ..self.view.config.clone() };
                self.view = Arc::new(View { config, ..View::clone(&self.view) });
            }
            Command::Start(job) => self.schedule.hasten(now.mono, job),
        }
        Ok(Report::Done)
    }

    fn is_known(&self, node: NodeId) -> Result<(), Refusal> {
        let known = node == self.view.node
            || self.membership.peers.contains_key(&node)
            || self.history().members().contains(&node);
        if known { Ok(()) } else { Err(Refusal::Unknown(node)) }
    }

    /// Checks that a node may get a role. One that has a role already may keep it until its upgrade.
    fn check_may_get_role(&self, node: NodeId) -> Result<(), Refusal> {
        match self.membership.explain_refusal(node) {
            Some(reason) if self.history().role(node).is_none() => Err(Refusal::BelowLevel(reason)),
            Some(_) | None => Ok(()),
        }
    }

    /// Nodes of release 0.2.0 would drop the primary zone from the layouts.
    fn check_primary_zone_level(&self) -> Result<(), Refusal> {
        let item = Item::Field { of: "Parameters", name: "p" };
        if self.history().version() > 0 {
            return self
                .view
                .check_level(item)
                .map_err(|error| Refusal::BelowLevel(error.to_string()));
        }
        // A cluster has no level before its first layout.
        let mut peers = self.membership.peers.iter();
        match peers.find(|(_, peer)| peer.level.is_some_and(|level| level < item.level())) {
            Some((id, _)) => {
                let error = LevelTooLow {
                    needed: item.level(),
                    obstacle: format!("upgrade node {id} first"),
                };
                Err(Refusal::BelowLevel(error.to_string()))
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
    pub fn other_replication(&self) -> Option<u16> {
        let layout = self.history().current()?;
        let replication = layout.parameters.replication;
        (replication != self.view.config.replication_factor).then_some(replication)
    }

    fn stage(
        &mut self,
        now: Now,
        change: impl FnOnce(&mut History) -> Result<(), StageError>,
    ) -> Result<(), Refusal> {
        self.change_layout(now, change).map_err(Refusal::Stage)
    }

    /// Whether this is the own node or a connected one.
    fn is_here(&self, node: NodeId) -> bool {
        node == self.view.node || self.membership.is_up(node)
    }

    /// Checks that these are members, and that this node is not connected to them.
    fn are_gone(&self, named: &[NodeId]) -> Result<(), Refusal> {
        let members = self.history().members();
        if let Some(stranger) = named.iter().find(|node| !members.contains(node)) {
            return Err(Refusal::NoMember(*stranger));
        }
        let alive: Vec<NodeId> = named.iter().copied().filter(|node| self.is_here(*node)).collect();
        if alive.is_empty() { Ok(()) } else { Err(Refusal::Alive(alive)) }
    }

    /// The nodes for [`Command::SkipDead`]. A missing connection proves little: a line may be cut, this node may be the
    /// partitioned one, or the other may be restarting. So either the operator names the dead nodes, or this node must
    /// reach a majority.
    fn dead(&self, now: Now, version: u64, named: Vec<NodeId>) -> Result<Vec<NodeId>, Refusal> {
        if !self.history().active().any(|layout| layout.version == version) {
            return Err(Refusal::NoSuchVersion(version));
        }
        if !named.is_empty() {
            return self.are_gone(&named).map(|()| named);
        }
        let members = self.history().members();
        let (up, down): (Vec<NodeId>, Vec<NodeId>) =
            members.iter().copied().partition(|node| self.is_here(*node));
        if up.len() * 2 <= members.len() {
            return Err(Refusal::Minority { reached: up.len(), members: members.len() });
        }
        let just_now = |node: &NodeId| self.membership.away(*node, now) < DEAD_AFTER;
        let alive: Vec<NodeId> = down.iter().copied().filter(just_now).collect();
        if alive.is_empty() { Ok(down) } else { Err(Refusal::Alive(alive)) }
    }
}
