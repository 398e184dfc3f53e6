//! The operator's commands about layouts. A refused command has changed nothing.

use std::time::Duration;

use mews_base::{
    id::{ClusterId, NodeId},
    time::Now,
};

use crate::{
    node::{Node, control::Command, peers::PeerState, state::ClusterState},
    placement::{
        explain::LayoutPlan,
        layout::{Parameters, ParametersChange, Role},
        lineage::{ApplyError, Draft, Resolution, StageError},
    },
};

/// How long an unnamed node must have been disconnected to count as dead. Longer than a reboot, and
/// longer than an unstable line takes to recover.
pub(in crate::node) const DEAD_AFTER: Duration = Duration::from_mins(1);

/// The reason for which a command fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    #[error("{0}")]
    Stage(#[from] StageError),
    #[error("{0}")]
    Apply(#[from] ApplyError),
    /// A [`TrustCommand`](crate::node::TrustCommand) is refused. The text says what to do.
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
    /// A node below the level of the cluster is to get a role. The text says what to do.
    #[error("{0}")]
    BelowLevel(String),
    /// A node would be declared lost although a peer is only refused for its release.
    #[error("{0}. Declaring a node lost before that could split the cluster")]
    RefusedMember(String),
    /// That node would get a role before it has handed over its writes.
    #[error("node {0} is on the other side of a fork; end that first, as `mews status` says")]
    OtherSide(NodeId),
    #[error(
        "node {0} was declared lost, and a role could destroy the writes that only it has; keep it \
         running until `mews fix` offers to use it again, or use `mews layout assign --force`"
    )]
    NotHandedOver(NodeId),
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

/// Stages roles and parameters, either all or none of them.
#[derive(Debug)]
pub struct Stage {
    /// `None` removes a node.
    pub roles: Vec<(NodeId, Option<Role>)>,
    /// Changes of the staged parameters, or else of those in force, or else of the configured ones.
    pub parameters: Option<ParametersChange>,
    /// Accept nodes that no node has ever met, and lost ones before their hand-over.
    pub force: bool,
}

impl Command for Stage {
    type Answer = Result<(), CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let Self { roles, parameters, force } = self;
        let cluster = &node.cluster;
        for (id, _) in roles.iter().filter(|(_, role)| role.is_some()) {
            check_may_get_role(cluster, *id)?;
            if !force {
                check_known(cluster, *id)?;
                check_handed_over(node, now, *id)?;
            }
        }
        let first = first_parameters(cluster);
        let old = first.clone().unwrap_or_else(|| cluster.lineage().proposed().1);
        let parameters = parameters.map(|change| change.apply_to(old)).or(first);
        Ok(node.change_layout(now, |lineage| {
            roles.into_iter().try_for_each(|(id, role)| lineage.stage_role(id, role, now.wall))?;
            parameters.map_or(Ok(()), |new| lineage.stage_parameters(new, now.wall))
        })?)
    }
}

/// Stages that a node hands its data over to the others and leaves.
#[derive(Debug)]
pub struct Drain(pub NodeId);

impl Command for Drain {
    type Answer = Result<(), CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        Ok(node.change_layout(now, |lineage| lineage.stage_drain(self.0, now.wall))?)
    }
}

/// Stages the replacement of one node by another.
#[derive(Debug)]
pub struct Replace {
    pub old: NodeId,
    pub new: NodeId,
}

impl Command for Replace {
    type Answer = Result<(), CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let Self { old, new } = self;
        check_known(&node.cluster, new)?;
        check_may_get_role(&node.cluster, new)?;
        check_handed_over(node, now, new)?;
        Ok(node.change_layout(now, |lineage| lineage.stage_replacement(old, new, now.wall))?)
    }
}

/// Forgets a node without a role.
#[derive(Debug)]
pub struct Forget(pub NodeId);

impl Command for Forget {
    type Answer = Result<(), CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let Self(id) = self;
        if id == node.view().node {
            return Err(CommandError::Myself);
        }
        node.change_layout(now, |lineage| lineage.forget_node(id, now.wall))?;
        node.forget_peer(now, id);
        Ok(())
    }
}

/// Discards all staged changes.
#[derive(Debug)]
pub struct Revert;

impl Command for Revert {
    type Answer = Result<(), CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.change_layout(now, |lineage| {
            lineage.revert(now.wall);
            Ok(())
        })
    }
}

/// Makes this draft the next version. The caller has computed it, so that this node can serve
/// others meanwhile.
#[derive(Debug)]
pub struct Apply(pub Draft);

impl Command for Apply {
    type Answer = Result<LayoutPlan, CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let Self(draft) = self;
        check_draft(node, now, &draft)?;
        let new_cluster = ClusterId(node.cluster.seed.bytes());
        Ok(node.change_layout(now, |lineage| lineage.apply(draft, new_cluster, now.wall))?)
    }
}

/// Fails if [`Apply`] would refuse this draft now. It changes nothing.
#[derive(Debug)]
pub struct CheckApply(pub Draft);

impl Command for CheckApply {
    type Answer = Result<(), CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let Self(draft) = self;
        check_draft(node, now, &draft)?;
        node.lineage().clone().apply(draft, ClusterId::default(), now.wall)?;
        Ok(())
    }
}

fn check_draft(node: &Node, now: Now, draft: &Draft) -> Result<(), CommandError> {
    let cluster = &node.cluster;
    check_unreachable(cluster, &draft.lost)?;
    node.status(now).check_may_be_lost(&draft.lost)?;
    // The level may have risen since the roles were staged.
    draft.layout.roles.keys().try_for_each(|id| check_may_get_role(cluster, *id))
}

/// Ends a fork. The caller has [computed](crate::placement::lineage::Fork::resolve) this from the
/// status.
#[derive(Debug)]
pub struct EndFork(pub Resolution);

impl Command for EndFork {
    type Answer = Result<(), CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.cluster.layouts.end_fork(&self.0)?;
        node.reconcile(now);
        Ok(())
    }
}

/// Stops waiting for dead nodes. The answer lists them.
#[derive(Debug)]
pub struct SkipDead {
    pub version: u64,
    /// The nodes that the operator declares dead. If empty: all nodes with a role that have been
    /// disconnected for a while.
    pub nodes: Vec<NodeId>,
    /// Also give up the data that only these nodes have.
    pub missing_data: bool,
}

impl Command for SkipDead {
    type Answer = Result<Vec<NodeId>, CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let Self { version, nodes, missing_data } = self;
        let dead = select_dead_nodes(&node.cluster, now, version, nodes)?;
        node.status(now).check_may_be_lost(&dead)?;
        let members = node.lineage().members().into_iter();
        let unreachable: Vec<NodeId> =
            members.filter(|id| !node.cluster.membership.is_reachable(*id)).collect();
        node.change_layout(now, |lineage| {
            lineage.skip_dead(version, &dead, &unreachable, missing_data);
            Ok(dead)
        })
    }
}

fn check_known(cluster: &ClusterState, node: NodeId) -> Result<(), CommandError> {
    let known = node == cluster.view.node
        || cluster.membership.peers.contains_key(&node)
        || cluster.lineage().members().contains(&node);
    if known { Ok(()) } else { Err(CommandError::Unknown(node)) }
}

fn check_handed_over(node: &Node, now: Now, id: NodeId) -> Result<(), CommandError> {
    // The lineage comes first, because the status of a hundred nodes is costly.
    let is_early = node.lineage().is_left_out(id) && node.status(now).may_have_unseen_writes(id);
    if is_early { Err(CommandError::NotHandedOver(id)) } else { Ok(()) }
}

/// Checks that a node may get a role. One that has a role already may keep it until its upgrade.
fn check_may_get_role(cluster: &ClusterState, node: NodeId) -> Result<(), CommandError> {
    if cluster.membership.is_locked_out(node) && cluster.lineage().role(node).is_none() {
        return Err(CommandError::LockedOut(node));
    }
    let is_forked = cluster.membership.peers.get(&node).is_some_and(PeerState::is_on_other_side);
    if is_forked && cluster.lineage().role(node).is_none() {
        return Err(CommandError::OtherSide(node));
    }
    match cluster.membership.explain_refusal(node) {
        Some(reason) if cluster.lineage().role(node).is_none() => {
            Err(CommandError::BelowLevel(reason))
        }
        Some(_) | None => Ok(()),
    }
}

/// The configured parameters, if the cluster's first layout is being staged. They are staged too,
/// so that all nodes see them: the layout must not depend on the node that computes it.
fn first_parameters(cluster: &ClusterState) -> Option<Parameters> {
    let lineage = cluster.lineage();
    let first = lineage.current().is_none() && lineage.staged().parameters().is_none();
    first.then(|| cluster.configured_parameters())
}

/// Checks that this node is not connected to these.
fn check_unreachable(cluster: &ClusterState, named: &[NodeId]) -> Result<(), CommandError> {
    let alive: Vec<NodeId> =
        named.iter().copied().filter(|node| cluster.membership.is_reachable(*node)).collect();
    if alive.is_empty() { Ok(()) } else { Err(CommandError::Alive(alive)) }
}

/// The nodes for [`SkipDead`]. A missing connection proves little: a line may be cut, this node may
/// be the partitioned one, or the other may be restarting. So either the operator names the dead
/// nodes, or this node must reach a majority.
fn select_dead_nodes(
    cluster: &ClusterState,
    now: Now,
    version: u64,
    named: Vec<NodeId>,
) -> Result<Vec<NodeId>, CommandError> {
    if !cluster.lineage().active().any(|layout| layout.version == version) {
        return Err(CommandError::NoSuchVersion(version));
    }
    let members = cluster.lineage().members();
    if let Some(non_member) = named.iter().find(|node| !members.contains(node)) {
        return Err(CommandError::NoMember(*non_member));
    }
    if !named.is_empty() {
        return check_unreachable(cluster, &named).map(|()| named);
    }
    let (up, down): (Vec<NodeId>, Vec<NodeId>) =
        members.iter().copied().partition(|node| cluster.membership.is_reachable(*node));
    if up.len() * 2 <= members.len() {
        return Err(CommandError::Minority { reached: up.len(), members: members.len() });
    }
    let is_recent = |node: &NodeId| cluster.membership.downtime(*node, now) < DEAD_AFTER;
    let alive: Vec<NodeId> = down.iter().copied().filter(is_recent).collect();
    if alive.is_empty() { Ok(down) } else { Err(CommandError::Alive(alive)) }
}
