//! Relayed connections in the status.

use std::collections::BTreeSet;

use mews_base::id::NodeId;

use super::Status;
use crate::problem::{Problem, Subject, code, format_id};

impl Status {
    /// The pairs of nodes that talk through a third, with that relay.
    pub fn list_relayed_pairs(&self) -> BTreeSet<([NodeId; 2], NodeId)> {
        let nodes = self.nodes.iter().filter(|node| node.up);
        let lines = nodes.flat_map(|node| node.network.lines.iter().map(|line| (node.id, line)));
        lines
            .filter_map(|(id, line)| Some(([id.min(line.peer), id.max(line.peer)], line.relay?)))
            .collect()
    }

    /// The present relay of a pair, and the nodes that are known to have direct connections to both.
    pub fn list_possible_relays(&self, pair: [NodeId; 2], present: NodeId) -> BTreeSet<NodeId> {
        let others = self.nodes.iter().filter(|node| {
            let reaches =
                |end| node.network.lines.iter().any(|it| it.peer == end && it.is_direct());
            node.up && pair.into_iter().all(reaches)
        });
        others.map(|node| node.id).chain([present]).collect()
    }

    /// One problem for each node that has a relay to a later node of its zone.
    pub(crate) fn find_relayed_neighbours(&self) -> Vec<Problem> {
        let find_zone = |node| Some(&self.history.role(node)?.zone);
        let found = self.list_relayed_pairs().into_iter().filter_map(|([first, second], relay)| {
            let zone = find_zone(first).filter(|zone| Some(*zone) == find_zone(second))?;
            let [one, other, relay] = [first, second, relay].map(format_id);
            Some(code::RELAYED_IN_ZONE.report(
                Subject::Node,
                format!("{one} and {other} are both in zone {zone}, but talk through {relay}, and \
                         lose each other without it."),
                format!("On {one}, run `mews node connect HOST:PORT` with the local address of \
                         {other}. For a container, that is the address of its machine and the \
                         published port."),
            ).on(first))
        });
        let mut problems: Vec<Problem> = found.collect();
        problems.dedup_by_key(|problem| problem.node);
        problems
    }
}
