//! Decides when a node restarts to [salvage](mews_store::redb::salvage) its damaged database.
//!
//! A salvage discards nothing, but the node answers no reads until it has compared its rows with
//! the others. So it waits while they could not serve without it. It also waits for another node's
//! salvage and recovery, unless its own damage keeps that one from ending.

use std::time::Duration;

use mews_base::{id::NodeId, time::Now};

use super::Health;
use crate::{
    node::{
        state::ClusterState,
        status::{NodeStatus, Status},
    },
    problem::{Code, Subject, code, format_id},
};

/// Longer than a silent connection lasts, so that two damaged nodes learn of each other first.
const SALVAGE_DELAY: Duration = Duration::from_secs(20);

/// The longest wait for a node that recovers, or whose turn comes first.
const TURN_WAIT_MAX: Duration = Duration::from_mins(10);

/// The wait after a salvage that has failed. Each attempt interrupts the node.
const RETRY_DELAY: Duration = Duration::from_mins(10);

/// The host's findings about the database and the process.
#[derive(Clone, Debug, Default)]
pub struct DatabaseReport {
    /// The metadata directory.
    pub dir: String,
    pub is_damaged: bool,
    /// Whether its disk takes a second database.
    pub has_room: bool,
    /// Why the salvage at this start has failed.
    pub salvage_failure: Option<String>,
    /// The name of a file that an earlier salvage has kept.
    pub kept_file: Option<String>,
    /// Panics since the start.
    pub panics: u64,
    /// Whether a panic has ended the previous process.
    pub has_aborted: bool,
}

impl Health {
    /// Reports the findings as problems, except for present damage.
    pub(in crate::node) fn record_database(
        &mut self,
        now: Now,
        report: &DatabaseReport,
        cluster: &mut ClusterState,
    ) {
        self.report_panics(now, report, cluster);
        let dir = &report.dir;
        let rebuilt = report.kept_file.as_ref().map(|file| {
            let seen = format!(
                "Its metadata database was damaged and has been replaced. The damaged file is \
                 {dir}/{file}."
            );
            code::DATABASE_REBUILT.report(Subject::Disk(dir.clone()), seen)
        });
        self.problems.set(now, code::DATABASE_REBUILT, rebuilt, cluster);
        if !report.is_damaged {
            self.may_salvage_since = None;
        }
    }

    /// Reports the damage as a problem. Returns whether to restart for a salvage now.
    pub(in crate::node) fn decide_salvage(
        &mut self,
        status: &Status,
        report: &DatabaseReport,
        cluster: &mut ClusterState,
    ) -> bool {
        let now = status.now;
        let dir = &report.dir;
        let obstacle = find_obstacle(status, report);
        self.may_salvage_since = match obstacle {
            Some(_) => None,
            None => self.may_salvage_since.or(Some(now.mono)),
        };
        let seen = format!("Part of the metadata database in {dir} is unreadable.");
        let damaged = code::DATABASE_DAMAGED.report(Subject::Disk(dir.clone()), seen);
        let damaged = damaged.with_step(describe_remedy(obstacle, report));
        self.problems.set(now, code::DATABASE_DAMAGED, [damaged], cluster);
        let delay = choose_delay(status, report);
        self.may_salvage_since.is_some_and(|since| now.mono >= since.after(delay))
    }

    fn report_panics(&mut self, now: Now, report: &DatabaseReport, cluster: &mut ClusterState) {
        let seen = match report.panics {
            // Each read of a damaged page panics, and a restart does not help.
            _ if report.is_damaged => None,
            0 => report.has_aborted.then(|| "Its previous run ended in a panic.".to_owned()),
            count => Some(format!("Panics (internal errors) since it started: {count}.")),
        };
        let problem = seen.map(|seen| code::PANIC.report(Subject::Node, seen));
        self.problems.set(now, code::PANIC, problem, cluster);
    }
}

/// Why a node does not salvage its database by itself. Each needs the operator, or the end of a
/// fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    /// No replica makes up for the unreadable rows, and the operator may prefer a snapshot.
    OnlyCopy,
    FaultyDisk,
    NoRoom,
    /// Without this node and that one, some data would lack a read quorum.
    NodeDown(NodeId),
    /// The same, but that node has stopped for its own salvage.
    NodeSalvaging(NodeId),
}

fn find_obstacle(status: &Status, report: &DatabaseReport) -> Option<Obstacle> {
    let copies = status.lineage.active().map(|layout| layout.parameters.replication).min();
    let own = status.nodes.iter().find(|node| node.id == status.node);
    if copies.is_none_or(|copies| copies < 2) {
        Some(Obstacle::OnlyCopy)
    } else if own.is_some_and(|own| own.find_faulty_metadata_disk().is_some()) {
        Some(Obstacle::FaultyDisk)
    } else if !report.has_room {
        Some(Obstacle::NoRoom)
    } else {
        let id = status.find_node_awaited_by_recovery()?;
        let is_damaged =
            |node: &NodeStatus| node.id == id && has_problem(node, code::DATABASE_DAMAGED);
        let is_salvaging = status.nodes.iter().any(is_damaged);
        Some(if is_salvaging { Obstacle::NodeSalvaging(id) } else { Obstacle::NodeDown(id) })
    }
}

fn choose_delay(status: &Status, report: &DatabaseReport) -> Duration {
    let comes_first = |node: &NodeStatus| {
        let recovers = node.recovering && !has_problem(node, code::JOB_STALLED);
        let is_next = node.id < status.node && has_problem(node, code::DATABASE_DAMAGED);
        node.id != status.node && (recovers || is_next)
    };
    if report.salvage_failure.is_some() {
        RETRY_DELAY
    } else if status.nodes.iter().any(|node| node.up && comes_first(node)) {
        TURN_WAIT_MAX
    } else {
        SALVAGE_DELAY
    }
}

fn has_problem(node: &NodeStatus, code: Code) -> bool {
    node.problems.iter().any(|problem| problem.is(code))
}

fn describe_remedy(obstacle: Option<Obstacle>, report: &DatabaseReport) -> String {
    const THEN: &str = "The node then salvages the database automatically.";
    match (obstacle, &report.salvage_failure) {
        (Some(Obstacle::OnlyCopy), _) => "Check the disk. Then stop the node, run `mewsd salvage` \
            with its --dir or --config, and start it again. This preserves everything that is \
            still readable."
            .to_owned(),
        (Some(Obstacle::FaultyDisk), _) => format!("Repair that disk. {THEN}"),
        (Some(Obstacle::NoRoom), _) => {
            format!("Free up as much space on that disk as the database occupies. {THEN}")
        }
        (Some(Obstacle::NodeDown(id)), _) => {
            format!(
                "Start {}, or remove it if it is gone for good: this node cannot pause without it. \
                 {THEN}",
                format_id(id)
            )
        }
        (Some(Obstacle::NodeSalvaging(id)), _) => {
            format!(
                "It is waiting for {}, whose database is also damaged. If that node stays down for \
                 long, check its log. {THEN}",
                format_id(id)
            )
        }
        (None, Some(reason)) => format!(
            "The salvage failed: {}. The node tries again in ten minutes.",
            reason.trim_end_matches('.')
        ),
        (None, None) => "It is about to restart, after any other node that is recovering. It then \
            salvages everything that is readable and fetches the rest from the other nodes. Keep \
            them running, and check the disk."
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use mews_base::{id::ClusterId, time::Instant};

    use super::*;
    use crate::{
        placement::lineage::{Change, Lineage},
        testing::{build_layout, create_single_node, node_id},
    };

    fn report_damage() -> DatabaseReport {
        DatabaseReport { is_damaged: true, has_room: true, ..DatabaseReport::default() }
    }

    /// The status at the second of three nodes.
    fn describe_cluster() -> Status {
        let node = |index| NodeStatus { id: node_id(index), up: true, ..NodeStatus::default() };
        Status {
            node: node_id(1),
            nodes: (0..3).map(node).collect(),
            lineage: Lineage::new(ClusterId([7; 16]), build_layout(1, 3, |_| vec![0, 1, 2])).into(),
            ..create_single_node(Now::default()).status(Now::default())
        }
    }

    #[test]
    fn a_salvage_waits_for_room_and_for_a_quorum() {
        let mut status = describe_cluster();
        assert_eq!(find_obstacle(&status, &report_damage()), None);
        assert_eq!(find_obstacle(&status, &DatabaseReport::default()), Some(Obstacle::NoRoom));
        status.nodes[2].up = false;
        assert_eq!(find_obstacle(&status, &report_damage()), Some(Obstacle::NodeDown(node_id(2))));
    }

    #[test]
    fn a_salvage_waits_for_a_node_that_only_an_earlier_layout_in_force_needs() {
        let mut status = describe_cluster();
        let leaving = node_id(2);
        let role = status.lineage.role(leaving).cloned();
        let roles = [(leaving, None), (node_id(3), role)].into();
        let lineage = std::sync::Arc::make_mut(&mut status.lineage);
        let draft = lineage.draft_change(&Change { roles, ..Change::default() }).expect("a layout");
        lineage.apply(draft, ClusterId::default(), status.now.wall).expect("the next version");
        status.nodes.push(NodeStatus { id: node_id(3), up: true, ..NodeStatus::default() });
        assert_eq!(find_obstacle(&status, &report_damage()), None);
        status.nodes[2].up = false;
        assert_eq!(find_obstacle(&status, &report_damage()), Some(Obstacle::NodeDown(leaving)));
    }

    #[test]
    fn another_remedy_only_delays_a_salvage() {
        fn damage(node: &mut NodeStatus) {
            node.problems = vec![code::DATABASE_DAMAGED.report(Subject::Node, "")];
        }
        fn block_recovery(node: &mut NodeStatus) {
            node.recovering = true;
            node.problems = vec![code::JOB_STALLED.report(Subject::Node, "")];
        }
        type Event = fn(&mut Status);
        let cases: [(Event, Duration); _] = [
            (|it| it.nodes[2].recovering = true, TURN_WAIT_MAX),
            (|it| block_recovery(&mut it.nodes[2]), SALVAGE_DELAY),
            (|it| damage(&mut it.nodes[0]), TURN_WAIT_MAX),
            (|it| damage(&mut it.nodes[2]), SALVAGE_DELAY),
            (|it| it.nodes[1].recovering = true, SALVAGE_DELAY),
            (|it| it.nodes[1].unconfirmed_rows = 1, SALVAGE_DELAY),
        ];
        for (case, (change, delay)) in cases.into_iter().enumerate() {
            let mut status = describe_cluster();
            change(&mut status);
            assert_eq!(find_obstacle(&status, &report_damage()), None, "case {case}");
            assert_eq!(choose_delay(&status, &report_damage()), delay, "case {case}");
        }
    }

    #[test]
    fn the_wait_for_a_salvage_ends_with_the_damage() {
        let now = Now::default();
        let mut node = create_single_node(now);
        node.health.may_salvage_since = Some(now.mono);
        assert!(!node.record_database(now, &DatabaseReport::default()));
        assert_eq!(node.health.may_salvage_since, None);
    }

    #[test]
    fn a_failed_salvage_is_not_repeated_at_once() {
        let report = DatabaseReport { salvage_failure: Some("no space".into()), ..report_damage() };
        assert_eq!(choose_delay(&describe_cluster(), &report), RETRY_DELAY);
        assert!(describe_remedy(None, &report).contains("no space"));
    }

    #[test]
    fn a_single_node_reports_its_findings_and_never_salvages_by_itself() {
        let sound = DatabaseReport::default;
        for (report, code) in [
            (report_damage(), code::DATABASE_DAMAGED),
            (DatabaseReport { panics: 1, ..sound() }, code::PANIC),
            (DatabaseReport { has_aborted: true, ..sound() }, code::PANIC),
            (DatabaseReport { kept_file: Some("db".into()), ..sound() }, code::DATABASE_REBUILT),
        ] {
            let mut node = create_single_node(Now::default());
            for mono in [Instant(0), Instant(0).after(2 * RETRY_DELAY)] {
                let now = Now { mono, ..Now::default() };
                assert!(!node.record_database(now, &report));
                assert!(node.status(now).list_problems().iter().any(|it| it.is(code)));
            }
        }
    }
}
