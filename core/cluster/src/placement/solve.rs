//! Computes the best assignment of partitions to nodes.
//!
//! Objectives, in order: the most usable capacity, then the least movement from the previous
//! layout, then balance: nodes are filled equally, which minimises the sum of load²/capacity. The
//! first two are those of Garage (Auvolat, Bouzidi: "An algorithm for geo-distributed and redundant
//! storage in Garage", arXiv 2302.13798). All arithmetic is in integers, and nodes and partitions
//! are visited in order. So the same input gives the same layout on every machine.
//!
//! *Capacity.* A partition size s is possible if the nodes' quotas ⌊capacity/s⌋ admit an
//! assignment. All partitions are alike, so the paper's network has a minimum cut that treats them
//! alike, and max-flow reduces to two sums; see `AssignmentProblem::is_feasible`. Bisection finds
//! the greatest s.
//!
//! For *movement and balance*, see `assign`.

mod assign;
mod exchange;
mod primary;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use mews_base::id::NodeId;

use super::layout::{Layout, LayoutError, NODES_MAX, Parameters, Redundancy, Role};
pub use primary::{PrimaryZoneError, propose_primary_zone};

/// The reason for which no layout exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SolveError {
    /// Fewer storage nodes than copies.
    #[error(
        "the replication factor {replication} needs {replication} storage nodes, but there are \
         {nodes}; add nodes, or lower the replication factor"
    )]
    TooFewNodes {
        /// Existing storage nodes.
        nodes: usize,
        /// Requested copies.
        replication: u16,
    },
    /// Fewer zones with storage nodes than the redundancy requires.
    #[error(
        "the zone redundancy {redundancy} needs storage nodes in {redundancy} zones, but there are \
         {zones}; add nodes in other zones, or lower the redundancy"
    )]
    TooFewZones {
        /// Existing zones with storage nodes.
        zones: usize,
        /// Required zones.
        redundancy: u16,
    },
    /// The capacities are so small, or so unequal, that a partition could not hold a byte.
    #[error("the capacities of the storage nodes are too small")]
    NoCapacity,
    /// The primary zone is impossible.
    #[error("`{0}` cannot be the primary zone: {1}, or run `mews layout config --no-primary-zone`")]
    Primary(String, PrimaryZoneError),
    /// Roles or parameters that are invalid in any layout.
    #[error("{0}")]
    Invalid(LayoutError),
}

/// The best layout for these roles and parameters, with the number `version`, given the `previous`
/// one.
pub fn compute_layout(
    previous: Option<&Layout>,
    version: u64,
    roles: BTreeMap<NodeId, Role>,
    parameters: Parameters,
) -> Result<Layout, SolveError> {
    parameters.check().map_err(SolveError::Invalid)?;
    roles.values().try_for_each(Role::check).map_err(SolveError::Invalid)?;
    if roles.len() > NODES_MAX {
        return Err(SolveError::Invalid(LayoutError::Nodes(roles.len())));
    }
    let stores = |(node, role): (&NodeId, &Role)| role.capacity.map(|bytes| (*node, bytes));
    let (storage, capacities): (Vec<NodeId>, Vec<u64>) = roles.iter().filter_map(stores).unzip();
    let names: Vec<&str> = storage.iter().map(|node| roles[node].zone.as_str()).collect();
    let mut zones = names.clone();
    zones.sort_unstable();
    zones.dedup();
    let zone_of = names.iter().map(|name| zones.partition_point(|zone| zone < name)).collect();
    let previous = previous.filter(|layout| layout.parameters.bits == parameters.bits);
    let index = |node: &NodeId| storage.binary_search(node).ok();
    let before = |partition| {
        let nodes = previous.map_or_default(|layout| layout.replicas(partition));
        nodes.iter().filter_map(index).collect()
    };
    let problem = AssignmentProblem {
        replication: usize::from(parameters.replication),
        redundancy: zone_redundancy(&parameters, zones.len()),
        zones: zones.len(),
        zone_of,
        capacities,
        previous: (0..1 << parameters.bits).map(before).collect(),
    };
    let assignment = match &parameters.primary_zone {
        Some(name) => {
            let zone = zones.iter().position(|zone| zone == name);
            primary::assign_with_primary(&problem, name, zone)?
        }
        None => problem.solve()?,
    };
    let assignment = assignment.iter().flatten();
    let assignment = assignment.map(|n| u16::try_from(*n).expect("fewer nodes than 65536"));
    Ok(Layout {
        version,
        parameters,
        roles,
        storage,
        assignment: assignment.collect(),
        wanted_zones: None,
        is_one_copy_unchosen: false,
    })
}

/// The number of zones over which each partition is spread, if `zones` have storage.
pub fn zone_redundancy(parameters: &Parameters, zones: usize) -> usize {
    let copies = usize::from(parameters.replication);
    let in_one_zone =
        if parameters.primary_zone.is_some() { primary::write_quorum_size(copies) } else { 1 };
    match parameters.redundancy {
        Redundancy::AtLeast(zones) => usize::from(zones),
        Redundancy::Maximum => zones.min(copies + 1 - in_one_zone),
    }
}

/// The problem in numbers: nodes, zones and partitions are indices from 0.
#[derive(Clone, Debug)]
struct AssignmentProblem {
    replication: usize,
    /// The minimum number of zones for each partition.
    redundancy: usize,
    zones: usize,
    zone_of: Vec<usize>,
    capacities: Vec<u64>,
    /// For each partition, the nodes that had it.
    previous: Vec<Vec<usize>>,
}

impl AssignmentProblem {
    fn partitions(&self) -> usize {
        self.previous.len()
    }

    /// The nodes of each partition, in order.
    fn solve(&self) -> Result<Vec<Vec<usize>>, SolveError> {
        let size = self.max_partition_size()?;
        Ok(assign::assign_partitions(self, &self.quotas(size)))
    }

    /// Whether `node` may join a partition on these nodes, so that the partition can still get its
    /// other nodes.
    fn can_add(&self, nodes: &[usize], node: usize) -> bool {
        nodes.len() < self.replication
            && !nodes.contains(&node)
            && self.can_span_zones(nodes.iter().chain([&node]))
    }

    /// Whether these nodes can be among those of a partition.
    fn is_valid_set(&self, nodes: &[usize]) -> bool {
        let distinct = nodes.iter().enumerate().all(|(n, node)| !nodes[..n].contains(node));
        distinct && nodes.len() <= self.replication && self.can_span_zones(nodes.iter())
    }

    /// Whether the zones of these nodes, and those of the missing copies, can satisfy the
    /// redundancy.
    fn can_span_zones<'n>(&self, nodes: impl Iterator<Item = &'n usize> + Clone) -> bool {
        let mut zones = 0;
        let mut count = 0;
        for (n, node) in nodes.clone().enumerate() {
            let zone = self.zone_of[*node];
            count += 1;
            zones += usize::from(nodes.clone().take(n).all(|other| self.zone_of[*other] != zone));
        }
        zones + (self.replication - count) >= self.redundancy
    }

    /// The number of partitions of `size` bytes that fit on each node, at most all partitions.
    fn quotas(&self, size: u64) -> Vec<usize> {
        let most = self.partitions();
        let quota = |bytes: &u64| usize::try_from(bytes / size).map_or(most, |q| q.min(most));
        self.capacities.iter().map(quota).collect()
    }

    /// Whether all partitions find `replication` nodes in `redundancy` zones within these quotas.
    ///
    /// Each partition sends `redundancy` units through different zones, and the rest through any
    /// zone. A zone takes at most one unit of the first kind from each partition, and in total no
    /// more than its nodes' quotas. By max-flow min-cut, these conditions suffice.
    fn is_feasible(&self, quotas: &[usize]) -> bool {
        let mut room = vec![0; self.zones];
        for (node, quota) in quotas.iter().enumerate() {
            room[self.zone_of[node]] += quota;
        }
        let spread: usize = room.iter().map(|zone| (*zone).min(self.partitions())).sum();
        let all: usize = room.iter().sum();
        spread >= self.partitions() * self.redundancy && all >= self.partitions() * self.replication
    }

    /// The greatest possible size of a partition, in bytes.
    fn max_partition_size(&self) -> Result<u64, SolveError> {
        if self.capacities.len() < self.replication {
            let replication = u16::try_from(self.replication).expect("it was a u16");
            return Err(SolveError::TooFewNodes { nodes: self.capacities.len(), replication });
        }
        if self.zones < self.redundancy {
            let redundancy = u16::try_from(self.redundancy).expect("it was a u16");
            return Err(SolveError::TooFewZones { zones: self.zones, redundancy });
        }
        let mut possible = 0;
        let mut impossible = self.capacities.iter().max().map_or(1, |most| most.saturating_add(1));
        while impossible - possible > 1 {
            let size = possible + (impossible - possible) / 2;
            if self.is_feasible(&self.quotas(size)) {
                possible = size;
            } else {
                impossible = size;
            }
        }
        if possible == 0 { Err(SolveError::NoCapacity) } else { Ok(possible) }
    }
}
