//! Layouts with a primary zone, which holds a write quorum of every partition.
//!
//! The copies in that zone and those in the others are two independent problems, apart from the
//! size of a partition.

use std::collections::BTreeSet;

use mews_base::id::NodeId;

use super::{AssignmentProblem, SolveError, assign};
use crate::{
    placement::layout::{Layout, Parameters},
    view::Consistency,
};

/// Why a zone cannot be the primary one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrimaryZoneError {
    /// A write quorum would be all copies.
    #[error("it would hold all copies; raise the replication factor to 3")]
    TooFewCopies,
    #[error("it needs {needed} storage nodes, but has {nodes}; check its name, add nodes")]
    TooFewInside { nodes: usize, needed: usize },
    #[error("the other zones have {nodes} storage nodes, but need {needed}; add nodes there")]
    TooFewOutside { nodes: usize, needed: usize },
    /// The other copies reach at most this zone redundancy.
    #[error("the copies then reach at most {0} zones; lower the zone redundancy")]
    Redundancy(usize),
}

pub(super) fn write_quorum_size(copies: usize) -> usize {
    Consistency::Consistent.quorums(copies, copies).write
}

/// The nodes of each partition. `zone` is the index of the primary zone, if that has storage nodes.
pub(super) fn assign_with_primary(
    whole: &AssignmentProblem,
    name: &str,
    zone: Option<usize>,
) -> Result<Vec<Vec<usize>>, SolveError> {
    let (inside, outside): (Vec<usize>, Vec<usize>) =
        (0..whole.capacities.len()).partition(|node| Some(whole.zone_of[*node]) == zone);
    let quorum = write_quorum_size(whole.replication);
    let rest = whole.replication - quorum;
    let refuse = |error| Err(SolveError::Primary(name.to_owned(), error));
    if rest == 0 {
        return refuse(PrimaryZoneError::TooFewCopies);
    } else if inside.len() < quorum {
        return refuse(PrimaryZoneError::TooFewInside { nodes: inside.len(), needed: quorum });
    } else if outside.len() < rest {
        return refuse(PrimaryZoneError::TooFewOutside { nodes: outside.len(), needed: rest });
    } else if whole.redundancy > whole.zones.min(rest + 1) {
        return refuse(PrimaryZoneError::Redundancy(whole.zones.min(rest + 1)));
    }
    let parts = [
        (restrict_problem(whole, &inside, quorum, 1), inside),
        (restrict_problem(whole, &outside, rest, (whole.redundancy - 1).max(1)), outside),
    ];
    let size = parts[0].0.max_partition_size()?.min(parts[1].0.max_partition_size()?);
    let mut assignment = vec![Vec::new(); whole.partitions()];
    for (part, nodes) in &parts {
        for (all, some) in
            assignment.iter_mut().zip(assign::assign_partitions(part, &part.quotas(size)))
        {
            all.extend(some.into_iter().map(|node| nodes[node]));
            all.sort_unstable();
        }
    }
    Ok(assignment)
}

/// The problem of placing some of the copies on some of the nodes.
fn restrict_problem(
    whole: &AssignmentProblem,
    nodes: &[usize],
    replication: usize,
    redundancy: usize,
) -> AssignmentProblem {
    let renumber =
        |had: &Vec<usize>| had.iter().filter_map(|node| nodes.binary_search(node).ok()).collect();
    AssignmentProblem {
        replication,
        redundancy,
        zones: whole.zones,
        zone_of: nodes.iter().map(|node| whole.zone_of[*node]).collect(),
        capacities: nodes.iter().map(|node| whole.capacities[*node]).collect(),
        previous: whole.previous.iter().map(renumber).collect(),
    }
}

/// If a layout has two zones and neither works alone: the same with the primary zone that leaves
/// the most capacity.
pub fn propose_primary_zone(layout: &Layout) -> Option<Layout> {
    let zone_of = |node| layout.roles.get(&node).map(|role| role.zone.as_str());
    let zones: BTreeSet<&str> = layout.storage.iter().copied().filter_map(zone_of).collect();
    let quorum = write_quorum_size(usize::from(layout.parameters.replication));
    let works_alone = |zone: &&str| {
        let is_inside = |node: &NodeId| zone_of(*node) == Some(zone);
        let count = |partition| layout.replicas(partition).into_iter().filter(is_inside).count();
        (0..layout.partitions()).all(|partition| count(partition) >= quorum)
    };
    if zones.len() != 2 || zones.iter().any(works_alone) {
        return None;
    }
    let solved = zones.into_iter().rev().filter_map(|zone| {
        let parameters =
            Parameters { primary_zone: Some(zone.to_owned()), ..layout.parameters.clone() };
        super::compute_layout(Some(layout), layout.version, layout.roles.clone(), parameters).ok()
    });
    solved.max_by_key(Layout::partition_size)
}

#[cfg(test)]
mod tests {
    use mews_base::id::NodeId;

    use super::*;
    use crate::placement::{layout::Role, solve::compute_layout};

    /// One node for each letter, which is its zone. The first one has twice the capacity.
    fn solve_zones(
        before: Option<&Layout>,
        zones: &str,
        replication: u16,
        primary: Option<&str>,
    ) -> Result<Layout, SolveError> {
        let roles = (0..).zip(zones.chars()).map(|(id, zone)| {
            let capacity = Some(if id == 0 { 2 << 30 } else { 1 << 30 });
            (NodeId([id; 32]), Role { zone: zone.to_string(), capacity, tags: Vec::new() })
        });
        let parameters = Parameters {
            replication,
            primary_zone: primary.map(str::to_owned),
            ..Parameters::default()
        };
        compute_layout(before, 1, roles.collect(), parameters)
    }

    #[test]
    fn primary_zone_holds_exactly_a_write_quorum_of_each_partition() {
        for (zones, copies, spread) in
            [("aabb", 3, 2), ("babac", 3, 2), ("aaab", 4, 2), ("aaaabbc", 5, 3)]
        {
            let before = solve_zones(None, zones, copies, None).expect("enough nodes");
            let layout = solve_zones(Some(&before), zones, copies, Some("a")).expect(zones);
            assert_eq!(layout.check(), Ok(()));
            for partition in 0..layout.partitions() {
                let of: Vec<_> = layout
                    .replicas(partition)
                    .iter()
                    .map(|node| layout.roles[node].zone.clone())
                    .collect();
                assert_eq!(
                    of.iter().filter(|zone| *zone == "a").count(),
                    write_quorum_size(copies.into())
                );
                assert_eq!(of.iter().collect::<BTreeSet<_>>().len(), spread, "{zones}");
            }
            assert_eq!(
                solve_zones(Some(&layout), zones, copies, Some("a")),
                Ok(layout),
                "nothing moves again"
            );
        }
    }

    #[test]
    fn an_impossible_primary_zone_is_refused_with_its_reason() {
        for (zones, copies, reason) in [
            ("aabb", 2, "raise the replication factor"),
            ("abb", 3, "needs 2 storage nodes, but has 1"),
            ("bbcc", 3, "check its name"),
            ("aaa", 3, "the other zones have 0"),
        ] {
            let error = solve_zones(None, zones, copies, Some("a")).expect_err(zones).to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_primary_zone_is_proposed_only_if_neither_of_two_zones_works_alone() {
        for (zones, proposed) in [("aabb", Some("a")), ("aab", None), ("aabc", None)] {
            let layout = solve_zones(None, zones, 3, None).expect("enough nodes");
            let proposal =
                propose_primary_zone(&layout).and_then(|layout| layout.parameters.primary_zone);
            assert_eq!(proposal.as_deref(), proposed, "{zones}");
        }
    }
}
