//! Finds the problems in a node's status.

use std::cmp::Reverse;

use super::{Problem, Subject, code, format_id};
use crate::node::status::{NodeStatus, Status};

impl Status {
    /// All problems of the cluster that the queried node knows of, the most severe first.
    pub fn list_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for node in &self.nodes {
            let found = list_reported(node).chain(find_held_rows(node));
            problems.extend(found.map(|problem| problem.on(node.id)));
        }
        for problem in &mut problems {
            let first_seen = || self.first_seen.get(&problem.key()).copied();
            let since = problem.since.or_else(first_seen).unwrap_or(self.now.wall);
            // Another node's clock may be ahead.
            problem.since = Some(since.min(self.now.wall));
        }
        problems.sort_by_key(|problem| Reverse(problem.severity));
        problems
    }
}

fn list_reported(node: &NodeStatus) -> impl Iterator<Item = Problem> {
    node.problems.iter().map(|problem| Problem {
        seen: format!("{}: {}", format_id(node.id), problem.seen),
        ..problem.clone()
    })
}

fn find_held_rows(node: &NodeStatus) -> Option<Problem> {
    let (name, rows) = (format_id(node.id), node.unconfirmed_rows);
    (rows > 0).then(|| code::HELD_ROWS.report(
        Subject::Node,
        format!("{name} has {rows} rows that exist on no other node: written during a network partition, or lost or deleted elsewhere since."),
        format!("`mews repair hand-over --node {name}` publishes them; `mews node confirm deletion --node {name}` discards them."),
    ))
}
