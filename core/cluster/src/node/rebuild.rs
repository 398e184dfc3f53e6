//! Decides when a node replaces its damaged database by an empty one, which the recovery of lost rows then fills.
//!
//! Each acknowledged row is on a write quorum. If that has two nodes, and no other node has lost rows, the others together
//! have all rows of this one.

use std::time::Duration;

use mews_base::{level::Feature, time::Now};

use super::{
    Node,
    status::{NodeStatus, Status},
};
use crate::{
    job::Job,
    problem::{Code, Subject, code, format_id},
};

/// How long nothing may speak against a rebuild. Longer than a silent connection lasts, so that two damaged nodes learn of
/// each other first.
const REBUILD_DELAY: Duration = Duration::from_secs(20);

/// The host's findings about the database and the process.
#[derive(Clone, Debug, Default)]
pub struct DatabaseReport {
    /// The metadata directory.
    pub dir: String,
    pub is_damaged: bool,
    /// Whether its disk takes a second database.
    pub has_room: bool,
    /// The name of a file that an earlier rebuild has kept.
    pub kept_file: Option<String>,
    /// Panics since the start.
    pub panics: u64,
    /// Whether a panic has ended the previous process.
    pub has_aborted: bool,
}

impl Node {
    /// Reports the findings as problems. Returns whether to rebuild the database now. Call this every few seconds.
    pub fn record_database(&mut self, now: Now, report: &DatabaseReport) -> bool {
        self.report_panics(now, report);
        let dir = &report.dir;
        let rebuilt = report.kept_file.as_ref().map(|file| code::DATABASE_REBUILT.report(
            Subject::Disk(dir.clone()),
            format!("Its metadata database was damaged, and was replaced. The damaged file is {dir}/{file}."),
            "Check that disk. Delete the file once the node has recovered and `mews lost` lists nothing.",
        ));
        self.set_problems(now, code::DATABASE_REBUILT, rebuilt);
        if !report.is_damaged {
            return false;
        }
        let obstacle = find_obstacle(&self.status(now), report).or_else(|| {
            // That job counts the held rows.
            let is_watched = self.problems.has_report_of(Job::Watch.name());
            (!is_watched).then(|| "it cannot tell whether it has the only copy of a record".into())
        });
        self.rebuild_at = match obstacle {
            Some(_) => None,
            None => self.rebuild_at.or(Some(now.mono.after(REBUILD_DELAY))),
        };
        let advice = match obstacle {
            Some(obstacle) => format!("It does not rebuild the database from other nodes, because {obstacle}. Keep the file, and check the disk. If that reason lasts, see \"A damaged database\" in the manual."),
            None => "It is about to restart, and to rebuild the database from the other nodes. Keep them running, and check the disk.".to_owned(),
        };
        let seen = format!("A part of the metadata database in {dir} is unreadable.");
        let damaged = code::DATABASE_DAMAGED.report(Subject::Disk(dir.clone()), seen, advice);
        self.set_problems(now, code::DATABASE_DAMAGED, [damaged]);
        self.rebuild_at.is_some_and(|at| now.mono >= at)
    }

    fn report_panics(&mut self, now: Now, report: &DatabaseReport) {
        let seen = match report.panics {
            // Each read of a damaged page panics, and a restart does not help.
            _ if report.is_damaged => None,
            0 => report.has_aborted.then(|| "A panic has ended its previous run.".to_owned()),
            count => Some(format!("Panics (internal errors) since its start: {count}.")),
        };
        let advice = "Please report the lines with \"panic\" in its log. A restart of the node clears this problem.";
        let problem = seen.map(|seen| code::PANIC.report(Subject::Node, seen, advice));
        self.set_problems(now, code::PANIC, problem);
    }
}

/// The reason for which a rebuild could lose data, or fail.
fn find_obstacle(status: &Status, report: &DatabaseReport) -> Option<String> {
    let history = &status.history;
    let Some(layout) = history.current().filter(|_| history.role(status.node).is_some()) else {
        return Some("it has no role".to_owned());
    };
    let is_only_copy = |partition| {
        let set = history.replicas(layout, partition);
        let quorums = status.consistency.quorums(set.len(), layout.parameters.replication.into());
        set.contains(&status.node) && quorums.write < 2
    };
    if (0..layout.partitions()).any(is_only_copy) {
        return Some("it may have the only copy of some objects".to_owned());
    }
    if history.active().count() > 1 || status.fork.is_some() {
        return Some("the layout is changing".to_owned());
    }
    let found = status.nodes.iter().find_map(|node| {
        if node.id == status.node {
            return find_own_obstacle(status, node).map(str::to_owned);
        }
        let reason = find_peer_obstacle(node).filter(|_| layout.storage.contains(&node.id))?;
        Some(format!("{} {reason}", format_id(node.id)))
    });
    found.or_else(|| (!report.has_room).then(|| "the disk has no room for a second one".into()))
}

fn find_own_obstacle(status: &Status, node: &NodeStatus) -> Option<&'static str> {
    let local_records = [code::RESTORABLE_OBJECTS, code::DATA_LOSS, code::RECENT_WRITES_LOST];
    if node.recovering
        || node.unconfirmed_rows > 0
        || node.handed_over < status.history.lost_since(node.id)
        || has_problem(node, &local_records)
    {
        Some("it may have records that no other node has")
    } else {
        // With an empty database, a start cannot tell an unmounted disk from a new one.
        (node.condition.unwritable > 0).then_some("one of its disks does not work")
    }
}

fn find_peer_obstacle(node: &NodeStatus) -> Option<&'static str> {
    if !node.up {
        Some("is down")
    } else if node.level < Some(Feature::TypedProblems.level()) {
        Some("runs an earlier release, which reports no damage")
    } else if node.damaged_rows > 0 || has_problem(node, &[code::DATABASE_DAMAGED]) {
        Some("has damaged metadata, too")
    } else if node.recovering
        || node.missing.is_none_or(|missing| missing.failed > 0)
        || has_problem(node, &[code::DATA_LOSS])
    {
        Some("may lack data")
    } else {
        None
    }
}

fn has_problem(node: &NodeStatus, codes: &[Code]) -> bool {
    codes.iter().any(|code| node.problems.iter().any(|problem| problem.is(*code)))
}

#[cfg(test)]
mod tests {
    use mews_base::{id::ClusterId, level::Level, time::Instant};

    use super::*;
    use crate::{
        node::gossip::MissingBlocks,
        placement::history::History,
        testing::{build_layout, create_single_node, node_id},
        view::Consistency,
    };

    fn report_damage() -> DatabaseReport {
        DatabaseReport { is_damaged: true, has_room: true, ..DatabaseReport::default() }
    }

    #[test]
    fn a_rebuild_needs_complete_peers() {
        let node = |index| NodeStatus {
            id: node_id(index),
            up: true,
            level: Some(Level::CURRENT),
            missing: Some(MissingBlocks { version: 1, queued: 0, failed: 0, bytes: 0 }),
            ..NodeStatus::default()
        };
        let complete = Status {
            node: node_id(0),
            nodes: (0..3).map(node).collect(),
            history: History::new(ClusterId([7; 16]), build_layout(1, 3, |_| vec![0, 1, 2])).into(),
            ..create_single_node(Now::default()).status(Now::default())
        };
        assert_eq!(find_obstacle(&complete, &report_damage()), None);
        assert!(find_obstacle(&complete, &DatabaseReport::default()).is_some(), "no room");
        let changes: [fn(&mut Status); _] = [
            |it| it.consistency = Consistency::Dangerous,
            |it| it.nodes[0].recovering = true,
            |it| it.nodes[0].unconfirmed_rows = 1,
            |it| it.nodes[0].condition.unwritable = 1,
            |it| it.nodes[1].up = false,
            |it| it.nodes[1].recovering = true,
            |it| it.nodes[1].level = Some(Level(3)),
            |it| it.nodes[2].damaged_rows = 1,
            |it| it.nodes[2].problems = vec![code::DATABASE_DAMAGED.report(Subject::Node, "", "")],
        ];
        for (case, change) in changes.iter().enumerate() {
            let mut status = complete.clone();
            change(&mut status);
            assert!(find_obstacle(&status, &report_damage()).is_some(), "case {case}");
        }
    }

    #[test]
    fn a_single_node_reports_its_findings_and_never_rebuilds() {
        let sound = DatabaseReport::default;
        for (report, code) in [
            (report_damage(), code::DATABASE_DAMAGED),
            (DatabaseReport { panics: 1, ..sound() }, code::PANIC),
            (DatabaseReport { has_aborted: true, ..sound() }, code::PANIC),
            (DatabaseReport { kept_file: Some("db".into()), ..sound() }, code::DATABASE_REBUILT),
        ] {
            let mut node = create_single_node(Now::default());
            for mono in [Instant(0), Instant(0).after(2 * REBUILD_DELAY)] {
                let now = Now { mono, ..Now::default() };
                assert!(!node.record_database(now, &report));
                assert!(node.status(now).list_problems().iter().any(|it| it.is(code)));
            }
        }
    }
}
