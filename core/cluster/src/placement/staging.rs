//! Staged changes: proposed, but not applied yet.

use std::collections::BTreeMap;

use mews_base::{
    id::NodeId,
    time::{Stamp, Timestamp},
};
use mews_store::table::access::Lww;
use serde::{Deserialize, Serialize};

use super::layout::{NODES_MAX, Parameters, Role};

/// The maximum number of nodes with staged changes in a message. A single node stages no more than
/// a layout may have, but several nodes may have staged changes at once.
const STAGED_MAX: usize = 4 * NODES_MAX;

/// The latest stamp to accept. After it, there would be no later stamp for the next change.
const STAMP_MAX: Stamp = Stamp(u64::MAX >> 1);

/// Changes for the next layout. A CRDT: a register for each node, and one for the parameters. The
/// later of two writes to a register wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staged {
    /// Everything staged up to this stamp was applied or reverted.
    #[serde(rename = "x")]
    cleared: Stamp,
    /// The new role of each node; `None` removes the node.
    #[serde(rename = "n", default)]
    roles: BTreeMap<NodeId, Lww<Option<Role>>>,
    /// Changes staged for a node up to this stamp were unstaged.
    #[serde(rename = "u", default, skip_serializing_if = "BTreeMap::is_empty")]
    unstaged: BTreeMap<NodeId, Stamp>,
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    parameters: Option<Lww<Parameters>>,
}

impl Staged {
    pub fn is_empty(&self) -> bool {
        self.roles.is_empty() && self.parameters.is_none()
    }

    /// The staged roles; `None` for nodes to remove.
    pub fn roles(&self) -> impl Iterator<Item = (NodeId, Option<&Role>)> {
        self.roles.iter().map(|(node, role)| (*node, role.value.as_ref()))
    }

    pub fn parameters(&self) -> Option<Parameters> {
        self.parameters.as_ref().map(|parameters| parameters.value.clone())
    }

    pub fn has_change_for(&self, node: NodeId) -> bool {
        self.roles.contains_key(&node)
    }

    /// The number of nodes with staged changes.
    pub(super) fn len(&self) -> usize {
        self.roles.len()
    }

    /// Checks that these changes could have been staged: a peer or a disk may return anything.
    pub(super) fn check(&self) -> Result<(), String> {
        let nodes = self.roles.len().max(self.unstaged.len());
        if nodes > STAGED_MAX {
            return Err(format!("roles are staged for {nodes} nodes"));
        }
        let roles = self.roles.values().filter_map(|role| role.value.as_ref());
        roles.map(Role::check).find(Result::is_err).unwrap_or(Ok(())).map_err(|e| e.to_string())?;
        if let Some(parameters) = self.parameters() {
            parameters.check().map_err(|error| error.to_string())?;
        }
        if self.next_stamp(Timestamp(0)) > STAMP_MAX {
            return Err("it was staged by a clock that is thousands of years ahead".to_owned());
        }
        Ok(())
    }

    pub(super) fn stage(&mut self, node: NodeId, role: Option<Role>, now: Timestamp) {
        let at = self.next_stamp(now);
        self.roles.insert(node, Lww { at, value: role });
    }

    /// Discards the changes staged for `node`. Staging its removal is something else: a change.
    pub(super) fn unstage(&mut self, node: NodeId, now: Timestamp) {
        let at = self.next_stamp(now);
        self.unstaged.insert(node, at);
        self.forget_cleared();
    }

    pub(super) fn stage_parameters(&mut self, parameters: Parameters, now: Timestamp) {
        let at = self.next_stamp(now);
        self.parameters = Some(Lww { at, value: parameters });
    }

    pub(super) fn clear(&mut self, now: Timestamp) {
        self.cleared = self.next_stamp(now);
        self.forget_cleared();
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.cleared = self.cleared.max(other.cleared);
        for (node, theirs) in &other.roles {
            let ours = self.roles.entry(*node).or_insert_with(|| theirs.clone());
            *ours = ours.clone().merge(theirs.clone());
        }
        for (node, theirs) in &other.unstaged {
            let ours = self.unstaged.entry(*node).or_insert(*theirs);
            *ours = (*theirs).max(*ours);
        }
        let both = self.parameters.take().into_iter().chain(other.parameters.clone());
        self.parameters = both.reduce(|ours, theirs| ours.merge(theirs));
        self.forget_cleared();
    }

    fn forget_cleared(&mut self) {
        let cleared = self.cleared;
        self.unstaged.retain(|_, at| *at > cleared);
        let unstaged = &self.unstaged;
        let until = |node: &NodeId| unstaged.get(node).copied().unwrap_or(cleared);
        self.roles.retain(|node, role| role.at > until(node));
        self.parameters = self.parameters.take().filter(|parameters| parameters.at > cleared);
    }

    /// A stamp later than all others in here. So commands at one node keep their order, whatever
    /// its clock does.
    fn next_stamp(&self, now: Timestamp) -> Stamp {
        let roles = self.roles.values().map(|role| role.at);
        let parameters = self.parameters.as_ref().map(|parameters| parameters.at);
        let unstaged = self.unstaged.values().copied();
        let seen = roles.chain(parameters).chain(unstaged).fold(self.cleared, Stamp::max);
        Stamp::later_than(now, seen)
    }
}
