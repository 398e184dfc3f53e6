//! What questions and plans say about the snapshots of an earlier cluster.

use mews_cluster::{
    effect::SnapshotId,
    node::gossip::EarlierSnapshots,
    problem::{Subject, code},
};

use super::{
    problems::three_nodes,
    remedies::{change_lineage, list_causes},
    *,
};
use crate::{recovery, remedy::removal::assess_loss};

const CELLAR: &str = "cellar (1970-01-01T00-00-00.030Z-daily)";
const SHED: &str = "shed (1970-01-01T00-00-00.010Z-daily)";

fn report(restored_at: Option<u64>, unrestored: Option<u64>) -> EarlierSnapshots {
    EarlierSnapshots {
        restored_at: restored_at.map(Timestamp),
        unrestored: unrestored.map(|at| SnapshotId { at: Timestamp(at), is_daily: true }),
        is_complete: true,
    }
}

/// Attic has founded the cluster from its snapshot. Cellar has a newer one, and shed an older one.
fn build_new_cluster() -> Status {
    let mut status = three_nodes();
    let reports = [report(Some(20), None), report(None, Some(30)), report(None, Some(10))];
    for (node, report) in status.nodes.iter_mut().zip(reports) {
        node.notices.snapshots = report;
    }
    status.nodes[0].problems.push(code::DATA_LOSS.report(Subject::Node, "Restored."));
    status
}

/// Which of [`CELLAR`] and [`SHED`] the question names.
fn list_named(status: &Status) -> Vec<&'static str> {
    let causes = list_causes(status);
    let loss = causes.iter().find(|it| it.problem.starts_with("data-loss")).expect("a loss");
    let question = loss.question.as_deref().expect("a question");
    let named: Vec<_> = [CELLAR, SHED].into_iter().filter(|it| question.contains(it)).collect();
    assert!(named.iter().all(|name| loss.step.contains(name)), "{loss:?}");
    assert_eq!(question.contains("mewsd restore --force"), !named.is_empty(), "{question}");
    named
}

/// The lines about the loss of a node, from `mews node remove` and from `mews layout recover`.
fn describe_loss(status: &Status, index: usize) -> [String; 2] {
    let node = status.nodes[index].id;
    let draft = status.lineage.draft_without(vec![node]).expect("a layout");
    let survivors = recovery::count_survivors(status, &draft.lost);
    let recovery = recovery::describe_recovery(status, &draft, &survivors);
    [assess_loss(status, node).lines.join("\n"), recovery.join("\n")]
}

#[test]
fn question_names_each_node_with_a_newer_snapshot() {
    let mut status = build_new_cluster();
    assert_eq!(list_named(&status), [CELLAR]);
    status.nodes[0].notices.snapshots = report(Some(5), None);
    assert_eq!(list_named(&status), [CELLAR, SHED]);
    status.nodes[1].notices.snapshots = report(Some(30), None);
    assert_eq!(list_named(&status), [SHED]);
}

#[test]
fn question_names_older_snapshots_too_with_more_nodes_than_copies() {
    let mut status = build_new_cluster();
    change_lineage(&mut status, |lineage| {
        let roles = lineage.current().expect("a layout").roles.clone();
        let parameters = Parameters { replication: 2, ..Parameters::default() };
        let layout = compute_layout(None, 1, roles, parameters).expect("a layout");
        *lineage = Lineage::new(ClusterId([1; 16]), layout);
    });
    assert_eq!(list_named(&status), [CELLAR, SHED]);
}

#[test]
fn later_loss_does_not_recommend_the_snapshots_of_an_accepted_one() {
    let mut status = build_new_cluster();
    status.nodes[0].notices.snapshots = report(None, None);
    status.nodes[2].notices.snapshots = EarlierSnapshots::default();
    assert_eq!(list_named(&status), [""; 0]);
    for index in [1, 2] {
        assert_eq!(describe_loss(&status, index)[0], "");
    }
}

#[test]
fn loss_of_a_node_with_an_unrestored_snapshot_is_not_called_harmless() {
    let mut status = build_new_cluster();
    let [removal, recovery] = describe_loss(&status, 2);
    assert!(removal.is_empty() && recovery.contains("No acknowledged write is lost"), "{recovery}");
    // The node is down, and has not reported since the start of the queried one.
    status.nodes[2].notices.snapshots = EarlierSnapshots::default();
    for (index, warning) in [(1, "has an unrestored"), (2, "may have an unrestored")] {
        for text in describe_loss(&status, index) {
            assert!(text.contains(warning) && !text.contains("No acknowledged write"), "{text}");
        }
    }
    assert_eq!(list_named(&status), [CELLAR]);
}
