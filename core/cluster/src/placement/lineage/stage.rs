//! Computes the next version from staged changes.

use std::{collections::BTreeMap, sync::Arc};

use mews_base::{
    id::{ClusterId, NodeId},
    time::Timestamp,
};

use super::{ACTIVE_MAX, Lineage, stored::LAYOUTS_MAX, wish::Occasion};
use crate::placement::{
    explain::{self, LayoutPlan},
    layout::{Layout, LayoutError, NODES_MAX, Parameters, Role},
    solve::{self, SolveError},
    staging::Staged,
};

/// The next version, computed but not applied yet.
///
/// With many nodes, the computation takes seconds, so it runs in the background. The draft keeps
/// its inputs, and is applied only if they have not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    pub(super) base: Option<Arc<Layout>>,
    /// The staged changes that it ends. `None` for a [`Change`](super::Change), which leaves those
    /// of other nodes staged.
    pub(super) staged: Option<Staged>,
    /// Permanently lost nodes that the layout does without.
    pub lost: Vec<NodeId>,
    /// They may have had the only copies of acknowledged writes; see [`Lineage::forced_version`].
    pub is_forced: bool,
    pub layout: Layout,
    /// The consequences of the layout.
    pub plan: LayoutPlan,
}

/// The reason for which staged changes cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("no staged changes")]
    NothingStaged,
    /// The requested version is not the next one: another node has applied a layout, or the number
    /// is a mistake.
    #[error("the next version is {next}; check `mews layout plan`, then apply version {next}")]
    WrongVersion {
        /// The correct number.
        next: u64,
    },
    /// Too many versions are in force; see [`ACTIVE_MAX`].
    #[error(
        "{ACTIVE_MAX} layout versions are already active; wait for the layout change, or run `mews \
         fix`"
    )]
    InTransition,
    /// The staged changes or the present layout have changed since the draft was computed.
    #[error("the staged changes were modified concurrently; check `mews layout plan`")]
    Changed,
    /// No layout satisfies the staged changes.
    #[error("{0}")]
    Unsolvable(#[from] SolveError),
}

/// The reason for which a change cannot be staged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StageError {
    /// The node has no role that could be removed.
    #[error("node {0} has no role in the layout")]
    NoRole(NodeId),
    /// The node has a role in a version in force. Drain or replace it first.
    #[error(
        "node {0} has a role in an active layout; drain or replace it first, and wait until this \
         is complete"
    )]
    InUse(NodeId),
    /// The number of partitions cannot change after the first layout.
    #[error("the number of partitions cannot change after the first layout")]
    BitsAreFixed,
    /// Parameters that are invalid in any layout.
    #[error("{0}")]
    Invalid(#[from] LayoutError),
}

impl Lineage {
    /// Stages a role for `node`, or its removal.
    pub fn stage_role(
        &mut self,
        node: NodeId,
        role: Option<Role>,
        now: Timestamp,
    ) -> Result<(), StageError> {
        if role.is_none() && self.role(node).is_none() && !self.staged.has_change_for(node) {
            return Err(StageError::NoRole(node));
        }
        role.as_ref().map_or(Ok(()), Role::check)?;
        if self.staged.len() >= NODES_MAX && !self.staged.has_change_for(node) {
            return Err(StageError::Invalid(LayoutError::Nodes(self.staged.len() + 1)));
        }
        self.staged.stage(node, role, now);
        Ok(())
    }

    pub fn stage_parameters(&mut self, new: Parameters, now: Timestamp) -> Result<(), StageError> {
        new.check()?;
        if self.current().is_some_and(|layout| layout.parameters.bits != new.bits) {
            return Err(StageError::BitsAreFixed);
        }
        self.staged.stage_parameters(new, now);
        Ok(())
    }

    /// Stages that `node` hands its data over to the others and leaves.
    pub fn stage_drain(&mut self, node: NodeId, now: Timestamp) -> Result<(), StageError> {
        if self.role(node).is_none() {
            return Err(StageError::NoRole(node));
        }
        self.stage_role(node, None, now)
    }

    /// Stages the replacement of `old` by `new`, which takes over its zone, capacity, tags, and
    /// thus its partitions.
    pub fn stage_replacement(
        &mut self,
        old: NodeId,
        new: NodeId,
        now: Timestamp,
    ) -> Result<(), StageError> {
        let role = self.role(old).cloned().ok_or(StageError::NoRole(old))?;
        if self.role(new).is_some() {
            return Err(StageError::InUse(new));
        }
        self.stage_role(old, None, now)?;
        self.stage_role(new, Some(role), now)
    }

    /// Forgets `node`, which must not have a role in any version in force. Unstages the changes
    /// staged for it.
    pub fn forget_node(&mut self, node: NodeId, now: Timestamp) -> Result<(), StageError> {
        if self.members().contains(&node) {
            return Err(StageError::InUse(node));
        }
        if self.staged.has_change_for(node) {
            self.staged.unstage(node, now);
        }
        Ok(())
    }

    pub fn revert(&mut self, now: Timestamp) {
        self.staged.clear(now);
    }

    /// The roles and parameters of the next version.
    pub fn proposed(&self) -> (BTreeMap<NodeId, Role>, Parameters) {
        let mut roles = self.current().map_or_default(|layout| layout.roles.clone());
        for (node, role) in self.staged.roles() {
            match role {
                Some(role) => roles.insert(node, role.clone()),
                None => roles.remove(&node),
            };
        }
        let current = self.current().map(|layout| &layout.parameters);
        let mut parameters =
            self.staged.parameters().or_else(|| current.cloned()).unwrap_or_default();
        // Parameters may have been staged on a node that did not know the first layout.
        parameters.bits = current.map_or(parameters.bits, |current| current.bits);
        (roles, parameters)
    }

    /// Computes the next version and its consequences. Nodes with the same lineage get the same
    /// result. Takes seconds with many nodes and partitions.
    pub fn draft(&self) -> Result<Draft, ApplyError> {
        if self.staged.is_empty() && self.conflicts().next().is_none() {
            return Err(ApplyError::NothingStaged);
        }
        let (roles, parameters) = self.proposed();
        let base = self.current().cloned();
        let version = self.version() + 1;
        // Staged parameters are a demand, so the draft fails if its nodes cannot meet them.
        let mut layout = solve::compute_layout(base.as_deref(), version, roles, parameters)?;
        if layout.parameters.wanted.is_some() {
            let wanted = layout.parameters.to_wanted();
            let copies = layout.parameters.replication;
            layout = self.solve_towards_wish(base.as_deref(), &layout.roles, &wanted, copies)?;
        }
        let has_chosen_copies = self.staged.parameters().is_some();
        self.pass_on_wish(&mut layout, Occasion { is_loss: false, has_chosen_copies });
        let plan = explain::compare_layouts(base.as_deref(), &layout);
        let staged = Some(self.staged.clone());
        Ok(Draft { base, staged, lost: Vec::new(), is_forced: false, layout, plan })
    }

    /// Checks whether the staged changes can become version `version`.
    pub fn check_can_apply(&self, version: u64) -> Result<(), ApplyError> {
        self.check_next_version(version)?;
        if self.active().count() >= ACTIVE_MAX {
            return Err(ApplyError::InTransition);
        }
        Ok(())
    }

    /// Checks that `version` is the next one.
    pub fn check_next_version(&self, version: u64) -> Result<(), ApplyError> {
        let next = self.version() + 1;
        if version == next { Ok(()) } else { Err(ApplyError::WrongVersion { next }) }
    }

    /// Makes the draft the current layout, if its inputs have not changed. `new_cluster` is the id
    /// of the cluster if this is its first layout. Returns the consequences.
    pub fn apply(
        &mut self,
        draft: Draft,
        new_cluster: ClusterId,
        now: Timestamp,
    ) -> Result<LayoutPlan, ApplyError> {
        let Draft { base, staged, lost, is_forced, layout, plan } = draft;
        let version = layout.version;
        // Versions in force may be waiting for the lost nodes.
        if lost.is_empty() || self.layouts.len() >= LAYOUTS_MAX {
            self.check_can_apply(version)?
        } else {
            self.check_next_version(version)?
        }
        if base.as_ref() != self.current() || staged.as_ref().is_some_and(|it| *it != self.staged) {
            return Err(ApplyError::Changed);
        }
        if staged.is_some() {
            self.staged.clear(now);
        }
        let changed = plan.nodes.iter().filter(|it| it.before != it.after).map(|it| it.node);
        for node in changed.chain(lost.iter().copied()) {
            if self.staged.has_change_for(node) {
                self.staged.unstage(node, now);
            }
        }
        self.cluster.get_or_insert(new_cluster);
        self.layouts.insert(version, Arc::new(layout));
        if self.oldest_active == 0 {
            self.oldest_active = version;
            self.oldest_kept = version;
        }
        if is_forced {
            self.forced_version = version;
        } else if !lost.is_empty() {
            self.loss_version = version;
        }
        self.lost_nodes.extend(lost.into_iter().map(|node| (node, version)));
        Ok(plan)
    }
}
