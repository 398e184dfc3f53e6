//! Each node's progress with the layouts.

use std::collections::BTreeMap;

use mews_base::id::NodeId;
use serde::{Deserialize, Serialize};

/// A step that every node takes with each new layout, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// No operation in flight at the node writes by older layouts alone.
    Ack,
    /// The node has all data that the layout assigns to it.
    Sync,
    /// The node reads by this layout, and no operation in flight there reads by an older one.
    Read,
    /// The node has no rows left that only older layouts assign to it. The layout change does not
    /// wait for this.
    Offload,
}

impl Step {
    const ALL: [Self; 4] = [Self::Ack, Self::Sync, Self::Read, Self::Offload];
}

/// For each node and step, the newest version for which the node has done it. Versions only
/// increase, so a merge takes the greater one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trackers {
    #[serde(rename = "a")]
    ack: BTreeMap<NodeId, u64>,
    #[serde(rename = "s")]
    sync: BTreeMap<NodeId, u64>,
    #[serde(rename = "r")]
    read: BTreeMap<NodeId, u64>,
    #[serde(rename = "o", default, skip_serializing_if = "BTreeMap::is_empty")]
    offload: BTreeMap<NodeId, u64>,
}

impl Trackers {
    /// The version that `node` has reached with `step`; 0 if unknown.
    pub fn get(&self, step: Step, node: NodeId) -> u64 {
        self.of_step(step).get(&node).copied().unwrap_or(0)
    }

    /// The version that each node has reached with `step`.
    pub fn of_step(&self, step: Step) -> &BTreeMap<NodeId, u64> {
        match step {
            Step::Ack => &self.ack,
            Step::Sync => &self.sync,
            Step::Read => &self.read,
            Step::Offload => &self.offload,
        }
    }

    /// A tracker beyond version `last`, if there is one.
    pub(super) fn find_above(&self, last: u64) -> Option<u64> {
        let claims = Step::ALL.into_iter().flat_map(|step| self.of_step(step).values());
        claims.copied().find(|version| *version > last)
    }

    /// The number of nodes with a tracker, at the step with the most.
    pub(super) fn len(&self) -> usize {
        Step::ALL.into_iter().map(|step| self.of_step(step).len()).max().unwrap_or(0)
    }

    /// Raises a tracker. Returns whether it has changed.
    pub(super) fn raise(&mut self, step: Step, node: NodeId, version: u64) -> bool {
        // An entry of zero would make two equal lineages differ.
        if version == 0 {
            return false;
        }
        let entry = self.of_step_mut(step).entry(node).or_insert(0);
        let changed = *entry < version;
        *entry = version.max(*entry);
        changed
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for step in Step::ALL {
            for (node, version) in other.of_step(step) {
                self.raise(step, *node, *version);
            }
        }
    }

    /// These trackers, capped below `version`: the claims from there on were made for other
    /// layouts.
    pub(super) fn capped_below(&self, version: u64) -> Self {
        let mut capped = self.clone();
        for step in Step::ALL {
            capped.of_step_mut(step).values_mut().for_each(|at| *at = (*at).min(version - 1));
        }
        capped
    }

    /// Drops trackers that say nothing about `version` and later ones.
    pub(super) fn forget_before(&mut self, version: u64) {
        for step in Step::ALL {
            self.of_step_mut(step).retain(|_, at| *at >= version.max(1));
        }
    }

    fn of_step_mut(&mut self, step: Step) -> &mut BTreeMap<NodeId, u64> {
        match step {
            Step::Ack => &mut self.ack,
            Step::Sync => &mut self.sync,
            Step::Read => &mut self.read,
            Step::Offload => &mut self.offload,
        }
    }
}
