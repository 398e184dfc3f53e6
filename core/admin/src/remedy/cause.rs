//! Finds the problem that explains another one, so that one fault is reported once.

use mews_base::id::NodeId;
use mews_cluster::{
    job::Job,
    node::{layouts::growth, status::Status},
    problem::{Cause, Problem, Severity, Subject, code},
};

use super::wish::{count_missing_nodes, is_ban_unconfirmed};

/// No chain of causes is longer.
const CHAIN_MAX: usize = 4;

/// Nothing explains a code of a later release, apart from the absence of its node.
fn look_up_cause(problem: &Problem) -> Cause {
    problem.kind().map_or(Cause::Own, |code| code.cause)
}

fn is_disk_outage(problem: &Problem) -> bool {
    matches!(problem.subject, Subject::Disk(_)) && problem.severity > Severity::Warning
}

/// Whether a node lacks copies, and cannot fetch them because its disks are full.
pub(super) fn lacks_room_for_copies(status: &Status, node: Option<NodeId>) -> bool {
    let Some(node) = node.and_then(|id| status.find_node(id)) else { return false };
    node.has_full_data_disks() && node.missing.is_some_and(|missing| missing.blocks() > 0)
}

/// Whether a problem is only a symptom of another one, and so needs no alert.
pub(crate) fn follows_from(status: &Status, problem: &Problem, cause: &Problem) -> bool {
    let follows_by_table = match look_up_cause(problem) {
        Cause::Outage => {
            is_disk_outage(cause) || cause.is_any(&[code::NODE_DOWN, code::NODE_BANNED])
        }
        Cause::OwnDisk | Cause::OwnDiskOrAbsence => {
            is_disk_outage(cause) && problem.node == cause.node
        }
        Cause::Own | Cause::External | Cause::Separation | Cause::Absence => false,
    };
    follows_by_table
        || is_cleanup_in_doubt(problem, cause)
        || is_behind_relay(status, problem, cause)
        || (problem.is(code::SLOW_REQUESTS) && cause.is_any(&[code::DISK_SLOW, code::LINE_SLOW]))
        || (problem.is(code::LINE_CUT) && cause.is(code::ONLY_RELAY))
}

/// Whether a job keeps unused data until the other problem has ended.
fn is_cleanup_in_doubt(problem: &Problem, cause: &Problem) -> bool {
    let Subject::Job(name) = &problem.subject else { return false };
    let doubts = [code::HELD_ROWS, code::NODE_DRAINING, code::DAMAGED_ROWS, code::DATA_LOSS];
    problem.is(code::JOB_STALLED)
        && Job::ALL.iter().any(|job| job.name() == name && job.traits().waits_for_doubts)
        && cause.is_any(&doubts)
}

/// Whether a node seems to be down only because its relay is.
fn is_behind_relay(status: &Status, problem: &Problem, cause: &Problem) -> bool {
    if !problem.is(code::NODE_DOWN) || !is_absence(status, cause) {
        return false;
    }
    problem.node.and_then(|node| status.find_lost_relay(node)) == cause.node
}

/// Whether it says that a node is not connected.
fn is_absence(status: &Status, problem: &Problem) -> bool {
    problem.is_any(&[code::NODE_DOWN, code::RELAY_DOWN, code::NODE_BANNED, code::NODE_DRAINING])
        && problem.node.is_some_and(|node| !status.is_up(node))
}

/// Whether the remedy of `cause` comes first, and may end `problem`, too.
fn is_explained_by(status: &Status, problem: &Problem, cause: &Problem) -> bool {
    let is_same_node = problem.node.is_some() && problem.node == cause.node;
    let is_separation = look_up_cause(cause) == Cause::Separation;
    if look_up_cause(problem) == Cause::Separation {
        return false;
    }
    // No answer reaches a node of the other side, although its gossip still brings its problems.
    let is_out_of_reach = problem.node.is_some_and(|node| !status.is_up(node));
    if cause.is(code::FORK) && (is_out_of_reach || problem.is(code::MISSING_COPIES)) {
        return true;
    }
    if is_absence(status, problem) {
        return (is_same_node && is_separation) || is_behind_relay(status, problem, cause);
    }
    if is_separation || is_absence(status, cause) {
        // Otherwise, new machines can be invited meanwhile.
        let is_waiting = problem.is(code::MISSING_COPIES)
            && (count_missing_nodes(status) == 0 || is_ban_unconfirmed(status));
        let needs_all_nodes = matches!(
            look_up_cause(problem),
            Cause::Absence | Cause::Outage | Cause::OwnDiskOrAbsence
        );
        return is_same_node || is_waiting || needs_all_nodes;
    }
    let follows_blocks = [code::UNREACHABLE_BLOCKS, code::NODE_DRAINING, code::JOB_FAILING];
    let has_newcomers =
        problem.is(code::STAGED_LAYOUT) && growth::has_only_newcomers_staged(&status.lineage);
    let is_gap = |it: &Problem| it.is_any(&[code::MISSING_COPIES, code::MISSING_ZONES]);
    // That node can take copies again afterwards.
    let is_return = cause.is(code::NODE_DRAINING)
        && cause.node.is_some_and(|node| status.lineage.is_left_out(node));
    follows_from(status, problem, cause)
        || (is_gap(problem) && is_return)
        || (problem.is(code::NODE_DRAINING)
            && cause.is(code::DISK_FULL)
            && lacks_room_for_copies(status, cause.node))
        || (problem.is(code::UNREACHABLE_BLOCKS) && is_disk_outage(cause))
        || (problem.is(code::FAILED_BLOCKS) && cause.is_any(&[code::DISK_MISSING, code::DISK_HUNG]))
        || (problem.is_any(&follows_blocks) && cause.is(code::FAILED_BLOCKS))
        || (problem.is(code::STAGED_LAYOUT)
            && cause.is_any(&[code::NO_LAYOUT, code::RESTORABLE_OBJECTS]))
        || (has_newcomers && is_gap(cause))
        || (problem.is_any(&[code::SPARE_COPIES, code::MISSING_ZONES])
            && cause.is(code::MISSING_COPIES))
}

/// The problem at the beginning of the chain that leads to this one.
pub(super) fn find_cause<'a>(
    status: &Status,
    problem: &Problem,
    all: &'a [Problem],
) -> Option<&'a Problem> {
    let find_direct = |problem: &Problem| {
        let causes = all.iter().filter(|cause| is_explained_by(status, problem, cause));
        causes.min_by_key(|cause| cause.node != problem.node)
    };
    let chain = std::iter::successors(find_direct(problem), |cause| find_direct(cause));
    chain.take(CHAIN_MAX).last()
}
