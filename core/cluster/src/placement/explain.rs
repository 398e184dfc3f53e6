//! The consequences of a new layout, before it is applied.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{
    id::NodeId,
    plural::format_count,
    size::{BinarySize, RoundSize},
};

use super::{
    layout::{Layout, Role},
    solve,
};
use crate::view::Consistency;

/// The differences between a layout and the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayoutPlan {
    pub version: u64,
    /// The replication factor.
    pub replication: u16,
    /// Whether that is lower than before.
    pub has_fewer_copies: bool,
    /// The number of zones over which each partition is spread.
    pub zones: usize,
    pub primary_zone: Option<String>,
    pub partitions: u64,
    /// Bytes that a partition can hold, in the old layout and in the new one.
    pub partition_size: (Option<u64>, u64),
    /// All nodes with a role in either layout, in order of id.
    pub nodes: Vec<NodePlan>,
    /// The failures that the new layout survives.
    pub tolerance: FaultTolerance,
    /// Bytes of stored objects, each counted once; `None` if unknown.
    pub stored_bytes: Option<u64>,
    /// Sentences from [`Status::review_draft`](crate::node::status::Status::review_draft).
    pub cautions: Vec<String>,
}

/// The change for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePlan {
    pub node: NodeId,
    pub before: Option<Role>,
    pub after: Option<Role>,
    /// Partitions that the node keeps.
    pub kept: u64,
    /// Partitions that the node must fetch.
    pub gained: u64,
    /// Partitions that the node gives away.
    pub lost: u64,
}

impl NodePlan {
    pub fn partitions(&self) -> u64 {
        self.kept + self.gained
    }
}

/// The number of whole zones, or of nodes, that may fail at once, in any combination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultTolerance {
    /// Writes still succeed.
    pub writes: ToleratedFailures,
    /// Reads still succeed.
    pub reads: ToleratedFailures,
    /// No data is lost.
    pub data: ToleratedFailures,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ToleratedFailures {
    pub zones: usize,
    pub nodes: usize,
}

impl LayoutPlan {
    /// Bytes of objects that the cluster can hold, each counted once.
    pub fn usable_capacity(&self) -> u64 {
        self.partition_size.1.saturating_mul(self.partitions)
    }

    /// The same for the previous layout.
    pub fn old_usable_capacity(&self) -> Option<u64> {
        self.partition_size.0.map(|size| size.saturating_mul(self.partitions))
    }

    /// Copies of partitions to fetch over the network.
    pub fn copies_moved(&self) -> u64 {
        self.nodes.iter().map(|node| node.gained).sum()
    }

    /// Bytes to fetch over the network if objects of `stored` bytes are stored, each counted once.
    /// Partitions fill evenly, because keys are hashed.
    pub fn bytes_moved(&self, stored: u64) -> u64 {
        self.bytes_in_copies(stored, self.copies_moved())
    }

    /// Bytes in this number of partition copies; `None` if the stored bytes are unknown.
    pub fn estimate_bytes(&self, copies: u64) -> Option<u64> {
        self.stored_bytes.map(|stored| self.bytes_in_copies(stored, copies))
    }

    fn bytes_in_copies(&self, stored: u64, copies: u64) -> u64 {
        let bytes = u128::from(stored) * u128::from(copies) / u128::from(self.partitions.max(1));
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }
}

impl std::fmt::Display for LayoutPlan {
    /// The plan for people, in several lines: capacity, movement, failures survived, and a line for
    /// each node.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let copies = self.partitions * u64::from(self.replication);
        let copy = if self.replication == 1 { "replica" } else { "replicas" };
        writeln!(
            f,
            "Version {}: {} {copy} in {}; {} partitions of up to {}.",
            self.version,
            self.replication,
            format_count(self.zones, "zone", "zones"),
            self.partitions,
            BinarySize(self.partition_size.1),
        )?;
        write!(f, "Usable capacity: {}", RoundSize(self.usable_capacity()))?;
        match self.old_usable_capacity() {
            Some(before) => writeln!(f, " (before: {}).", RoundSize(before))?,
            None => writeln!(f, ".")?,
        }
        let moved = self.copies_moved();
        // In tenths of a percent, rounded.
        let share = (moved * 1000 + copies / 2) / copies.max(1);
        let bytes =
            self.estimate_bytes(moved).map(|bytes| format!(", about {}", BinarySize(bytes)));
        writeln!(
            f,
            "Data to move: {moved} of {copies} partition replicas ({}.{} %){}.",
            share / 10,
            share % 10,
            bytes.unwrap_or_default(),
        )?;
        let kinds = [
            (self.tolerance.writes, "all data is writable", "makes some data read-only"),
            (self.tolerance.reads, "all data is readable", "makes some data unavailable"),
            (self.tolerance.data, "no data is lost", "loses some data"),
        ];
        for (ToleratedFailures { zones, nodes }, still, or_else) in kinds {
            let any_zones = format_count(zones, "zone", "zones");
            let any_nodes = format_count(nodes, "node", "nodes");
            match (zones, nodes) {
                (0, 0) => writeln!(f, "The failure of one node {or_else}.")?,
                (0, _) => writeln!(f, "With any {any_nodes} down, but no whole zone, {still}.")?,
                (_, _) => writeln!(f, "With any {any_zones} or any {any_nodes} down, {still}.")?,
            }
        }
        if self.has_fewer_copies {
            writeln!(f, "The surplus copies are deleted once the remaining ones are verified.")?;
        }
        if let Some(zone) = &self.primary_zone {
            writeln!(
                f,
                "The primary zone {zone} works alone, and the other zones follow it. If it is \
                 lost, so are the writes that they still lack."
            )?;
        }
        writeln!(f)?;
        write!(
            f,
            "{:16}  {:12}  {:>10}  {:>10}  {:>6}  {:>6}  {:>6}",
            "node", "zone", "capacity", "partitions", "keeps", "gets", "gives"
        )?;
        if self.stored_bytes.is_some() {
            write!(f, "  {:>9}", "to fetch")?;
        }
        writeln!(f)?;
        for node in &self.nodes {
            let role = node.after.as_ref().or(node.before.as_ref());
            let zone = role.map_or("", |role| role.zone.as_str());
            let capacity = match &node.after {
                None => "leaves".to_owned(),
                Some(Role { capacity: None, .. }) => "gateway".to_owned(),
                Some(Role { capacity: Some(bytes), .. }) => RoundSize(*bytes).to_string(),
            };
            let id = node.node.to_string();
            write!(
                f,
                "{:16}  {zone:12}  {capacity:>10}  {:>10}  {:>6}  {:>6}  {:>6}",
                &id[..16],
                node.partitions(),
                node.kept,
                node.gained,
                node.lost
            )?;
            if let Some(bytes) = self.estimate_bytes(node.gained) {
                write!(f, "  {:>9}", BinarySize(bytes))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

/// The consequences of replacing `old` with `new`.
pub fn compare_layouts(old: Option<&Layout>, new: &Layout) -> LayoutPlan {
    let mut nodes = BTreeMap::new();
    let roles = |layout: &Layout| layout.roles.keys().copied().collect::<Vec<_>>();
    for node in old.map(roles).into_iter().flatten().chain(roles(new)) {
        nodes.entry(node).or_insert_with(|| NodePlan {
            node,
            before: old.and_then(|layout| layout.roles.get(&node)).cloned(),
            after: new.roles.get(&node).cloned(),
            kept: 0,
            gained: 0,
            lost: 0,
        });
    }
    for partition in 0..new.partitions() {
        let before = old.map_or_default(|layout| layout.replicas(partition));
        let after = new.replicas(partition);
        for node in before.iter().chain(&after).collect::<BTreeSet<_>>() {
            let Some(plan) = nodes.get_mut(node) else { continue };
            match (before.contains(node), after.contains(node)) {
                (true, true) => plan.kept += 1,
                (true, false) => plan.lost += 1,
                (false, true) => plan.gained += 1,
                (false, false) => {}
            }
        }
    }
    LayoutPlan {
        version: new.version,
        replication: new.parameters.replication,
        has_fewer_copies: old
            .is_some_and(|old| old.parameters.replication > new.parameters.replication),
        zones: solve::zone_redundancy(&new.parameters, new.list_storage_zones().len()),
        primary_zone: new.parameters.primary_zone.clone(),
        partitions: new.partitions() as u64,
        partition_size: (old.map(Layout::partition_size), new.partition_size()),
        nodes: nodes.into_values().collect(),
        tolerance: compute_fault_tolerance(new),
        stored_bytes: None,
        cautions: Vec::new(),
    }
}

fn compute_fault_tolerance(layout: &Layout) -> FaultTolerance {
    let copies = usize::from(layout.parameters.replication);
    let quorums = Consistency::Consistent.quorums(copies, copies);
    // The number of copies in each zone, largest first. For each partition, these are the worst
    // zone failures.
    let spreads: BTreeSet<Vec<usize>> = (0..layout.partitions())
        .map(|partition| {
            let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
            for node in layout.replicas(partition) {
                let zone = layout.roles.get(&node).map_or("", |role| role.zone.as_str());
                *zones.entry(zone).or_default() += 1;
            }
            let mut spread: Vec<usize> = zones.into_values().collect();
            spread.sort_unstable_by(|a, b| b.cmp(a));
            spread
        })
        .collect();
    let failures = |needed: usize| {
        let spare = copies.saturating_sub(needed);
        let zones = spreads.iter().map(|spread| {
            (1..=spread.len())
                .take_while(|lost| spread[..*lost].iter().sum::<usize>() <= spare)
                .count()
        });
        ToleratedFailures { zones: zones.min().unwrap_or(0), nodes: spare }
    };
    FaultTolerance {
        writes: failures(quorums.write),
        reads: failures(quorums.read),
        data: failures(1),
    }
}
