//! Finds the problems in a node's status.

mod cluster;
mod node;
mod relays;

use std::cmp::Reverse;

use mews_base::sort;

use super::{Problem, Severity, code};
use crate::node::{layouts::spare, status::Status};

impl Status {
    /// The problems that need attention, the most severe first.
    pub fn list_problems(&self) -> Vec<Problem> {
        let mut problems = self.list_all_problems();
        problems.retain(|problem| !self.is_accepted(problem));
        problems
    }

    /// Whether the operator has accepted a problem, at its present extent.
    pub fn is_accepted(&self, problem: &Problem) -> bool {
        let Some(extent) = &problem.extent else { return false };
        let accepted = self.accepted_problems.get(&problem.name());
        let rest = accepted.and_then(|accepted| accepted.strip_prefix(extent.as_str()));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('+'))
    }

    /// All problems of the cluster that the queried node knows of, accepted ones included.
    pub fn list_all_problems(&self) -> Vec<Problem> {
        let availability = self.assess();
        let storage = self.list_storage_nodes();
        let former = self.former_holders();
        let candidates = spare::list_candidates(self);
        let mut problems = cluster::find_problems(self, availability);
        // The last reports of a banned node are those of the thief.
        for node in self.nodes.iter().filter(|node| !self.is_locked_out(node.id)) {
            let checked = node::CheckedNode {
                status: self,
                node,
                name: super::format_id(node.id),
                is_storage: storage.contains(&node.id),
                is_former_holder: former.contains(&node.id),
                is_candidate: candidates.contains(&node.id),
            };
            // The last report of a node that has left must not degrade the cluster for ever.
            let is_needed = node.up || checked.is_storage;
            for mut problem in checked.find_problems() {
                // A full disk that is not in use yet stops no request.
                if !is_needed || (problem.is(code::DISK_FULL) && !checked.is_storage) {
                    problem.severity = Severity::Warning;
                }
                problems.push(problem.on(node.id));
            }
        }
        problems.extend(self.list_external_problems());
        problems.extend(self.quota_problems.iter().cloned());
        problems.extend(relays::find_problems(self));
        problems.extend(crate::options::find_problem(self));
        problems.extend(super::ban::find_problems(self));
        problems.extend(super::fork::find_problems(self));
        for problem in &mut problems {
            let first_seen = || self.first_seen.get(&problem.key()).copied();
            let since = problem.since.or_else(first_seen).unwrap_or(self.now.wall);
            // Another node's clock may be ahead.
            problem.since = Some(since.min(self.now.wall));
        }
        // A new machine stores nothing while another node is down, so the question about that node
        // comes before the invitation.
        sort::by_key(&mut problems, |it| (Reverse(it.severity), it.is(code::MISSING_COPIES)));
        problems
    }

    /// Of equal reports, the oldest counts. Those of a node that is down may be outdated.
    fn list_external_problems(&self) -> Vec<Problem> {
        let running = self.nodes.iter().filter(|node| node.up && !self.is_locked_out(node.id));
        let reported = running.flat_map(|node| &node.problems).filter(|it| it.is_external());
        let mut problems = Vec::from_iter(reported.map(|it| Problem { node: None, ..it.clone() }));
        sort::by_key(&mut problems, |problem| (problem.key(), problem.since));
        problems.dedup_by_key(|problem| problem.key());
        problems
    }
}

/// A sentence to append, with the errors of attempts to connect.
fn describe_attempts(errors: &[String]) -> String {
    match errors {
        [] => String::new(),
        _ => format!(" Last attempt to connect: {}.", super::join_some(errors)),
    }
}
