//! Problems and statements about copies, for statuses that are made up.

use mews_cluster::{
    placement::trackers::Step,
    problem::{Subject, code},
    testing::create_disk,
};
use mews_store::block::status::{DiskState, DiskStatus};

use super::*;
use crate::metric_labels::Labels;
use crate::{health, kept, metrics, recovery};

const IDS: [NodeId; 3] = [ME, NodeId([8; 32]), NodeId([9; 32])];

/// Three nodes in zones of their own, each with all its blocks.
pub(super) fn three_nodes() -> Status {
    let (_, mut status) = single_node();
    let names = ["attic", "cellar", "shed"];
    let role = |zone: &str| Role { zone: zone.to_owned(), ..default_role(1 << 30) };
    let roles = IDS.into_iter().zip(names.map(role)).collect();
    let layout = compute_layout(None, 1, roles, Parameters::default()).expect("a layout");
    let mut lineage = Lineage::new(ClusterId([1; 16]), layout);
    for step in [Step::Ack, Step::Sync, Step::Read] {
        for id in IDS {
            lineage.record_step(step, id, 1);
        }
    }
    status.lineage = lineage.into();
    status.parameters = Parameters::default();
    let node = |(id, name): (NodeId, &str)| NodeStatus {
        id,
        up: true,
        hostname: Some(name.to_owned()),
        version: Some("0.4.0".to_owned()),
        missing: lacking(0),
        ..NodeStatus::default()
    };
    status.nodes = IDS.into_iter().zip(names).map(node).collect();
    status
}

#[test]
fn free_space_follows_the_tightest_resource() {
    let mut status = three_nodes();
    let free = |gib: u64| Some(Space { total: 100 << 30, available: gib << 30 });
    let limit = |status: &Status| {
        let answer = crate::space::describe_free_space(status);
        (answer.data_avail >> 30, answer.limited_by.expect("a limit").text)
    };
    status.nodes[0].disk = free(90);
    status.nodes[1].disk = free(3);
    assert_eq!(limit(&status), (2, "the data disk of cellar, with 3.0 GiB free".to_owned()));
    assert!(crate::space::describe_free_space(&status).freeform.contains("shed is unknown"));
    status.nodes[0].condition.metadata = free(1);
    assert_eq!(limit(&status), (0, "the metadata disk of attic, with 1.0 GiB free".to_owned()));
    status.nodes[0].disk = free(0);
    status.nodes[0].condition.unwritable = 1;
    assert_eq!(limit(&status), (0, "an unwritable data disk of attic".to_owned()));
}

#[test]
fn data_of_daily_snapshots_counts_as_free() {
    let mut status = three_nodes();
    status.nodes[0].disk = Some(Space { total: 100 << 30, available: 20 << 30 });
    status.nodes[0].notices.holds.bytes = 30 << 30;
    assert_eq!(crate::space::describe_free_space(&status).data_avail >> 30, 49);
}

#[test]
fn undo_reaches_as_far_as_the_snapshots_of_running_nodes() {
    let mut status = three_nodes();
    let reach = |status: &Status| {
        let undo = crate::undo::describe_reach(status);
        (undo.since, undo.nodes)
    };
    assert_eq!(reach(&status), (None, Vec::new()));
    for (node, seconds) in [(1, 1), (2, 2)] {
        status.nodes[node].notices.holds.since = Some(mews_base::time::Timestamp(seconds * 1000));
    }
    for node in [1, 2] {
        let since = format!("1970-01-01T00:00:0{node}.000Z");
        assert_eq!(reach(&status), (Some(since), vec![IDS[node].to_string()]));
        status.nodes[node].up = false;
    }
}

#[test]
fn status_shows_the_trash_of_running_nodes() {
    let mut status = three_nodes();
    for (node, seconds) in status.nodes.iter_mut().zip([3, 2, 1]) {
        node.notices.holds.trash_since = Some(mews_base::time::Timestamp(seconds * 1000));
        node.notices.holds.trash_bytes = 100;
    }
    status.nodes[2].up = false;
    let undo = crate::undo::describe_reach(&status);
    assert_eq!(undo.trash_since.as_deref(), Some("1970-01-01T00:00:02.000Z"));
    assert_eq!(undo.trash_bytes, 200);
    // Only the last of these nodes limits the undo.
    for (node, is_shown) in [(2, false), (0, false), (1, true)] {
        status.nodes[node].notices.holds.has_dropped_early = true;
        assert_eq!(crate::undo::describe_reach(&status).has_dropped_early, is_shown, "{node}");
    }
}

#[test]
fn join_reports_the_room_that_is_free_after_the_copies() {
    let mut status = three_nodes();
    for (node, free_gib) in status.nodes.iter_mut().zip([200, 100, 74]) {
        node.disk = Some(Space { total: 251 << 30, available: free_gib << 30 });
    }
    let mut plan = status.lineage.draft_change(&Default::default()).unwrap().plan;
    plan.stored_bytes = Some(10 << 30);
    let newcomer = plan.nodes.iter_mut().find(|it| it.node == IDS[2]).unwrap();
    newcomer.gained = std::mem::take(&mut newcomer.kept);
    for (reusing, room) in [(None, "room for 63"), (Some(IDS[2]), "room for 73")] {
        let lines = crate::remedy::describe_outcome(&status, &plan, reusing);
        assert!(lines[0].contains(room), "{lines:?}");
    }
    status.nodes[2].disk = None;
    assert!(
        crate::remedy::describe_outcome(&status, &plan, None)[0].contains("`mews stats` shows")
    );
}

pub(super) fn lacking(queued: u64) -> Option<MissingBlocks> {
    Some(MissingBlocks { version: 1, queued, failed: 0, bytes: queued << 20 })
}

fn list_codes(status: &Status) -> Vec<String> {
    status.list_problems().into_iter().map(|problem| problem.code).collect()
}

pub(super) fn join_advice(status: &Status) -> String {
    cluster::get_status(status).advice.into_iter().map(|advice| advice.text + "\n").collect()
}

#[test]
fn a_node_with_restorable_objects_keeps_its_role() {
    let mut status = three_nodes();
    let roles = [(IDS[0], default_role(1 << 30))].into();
    let parameters = single_node().1.parameters;
    let alone = compute_layout(None, 2, roles, parameters).expect("a layout");
    let offer = code::RESTORABLE_OBJECTS.report(Subject::Node, "Seen.");
    status.nodes[0].problems.push(offer.clone());
    assert!(kept::check_offers_stay(&status, &alone).is_ok());
    status.nodes[1].problems.push(offer);
    let refusal = kept::check_offers_stay(&status, &alone).unwrap_err();
    assert!(format!("{refusal:?}").contains("`mews kept restore`"), "{refusal:?}");
    // A dead node can be replaced.
    status.nodes[1].up = false;
    assert!(kept::check_offers_stay(&status, &alone).is_ok());
}

#[test]
fn each_finding_is_one_problem_whose_severity_decides_the_health() {
    type Change = fn(&mut NodeStatus);
    let cases: [(Change, _, &str); 11] = [
        (
            |node| node.notices.doubt = mews_cluster::node::gossip::DoubtState::Growing,
            code::PENDING_SEARCH,
            "cellar is searching for objects",
        ),
        (|node| node.up = false, code::NODE_DOWN, "cellar is down"),
        (|node| node.unconfirmed_rows = 9, code::HELD_ROWS, "cellar has 9 rows"),
        (|node| node.damaged_rows = 2, code::DAMAGED_ROWS, "cellar has 2 damaged rows"),
        (
            |node| node.missing = lacking(7),
            code::MISSING_BLOCKS,
            "7 missing blocks (about 7.0 MiB)",
        ),
        (|node| node.condition.failed = 7, code::FAILED_REQUESTS, "7 recent requests to cellar"),
        (|node| node.clock_skew = Some(-5200), code::CLOCK_SKEW, "cellar is 5 s behind"),
        (|node| node.refusal = Some("it is old".to_owned()), code::NODE_REFUSED, "Refused: it is"),
        (
            |node| node.condition.metadata = Some(Space { total: 100, available: 5 }),
            code::DISK_FULL,
            "The metadata disk of cellar is full",
        ),
        (
            |node| {
                (node.disk, node.condition.unwritable) = (Some(Space { total: 9, available: 0 }), 2)
            },
            code::DISK_UNWRITABLE,
            "2 directories of cellar are not writable",
        ),
        (
            |node| node.problems = vec![code::NO_FSYNC.report(Subject::Node, "Seen.")],
            code::NO_FSYNC,
            "cellar: Seen. Remove the setting",
        ),
    ];
    assert_eq!(list_codes(&three_nodes()), [""; 0]);
    for (change, code, text) in cases {
        let mut status = three_nodes();
        change(&mut status.nodes[1]);
        assert_eq!(list_codes(&status), [code.name]);
        assert!(join_advice(&status).contains(text), "{}", join_advice(&status));
        let is_harmless = code.severity == mews_cluster::problem::Severity::Warning;
        assert_eq!(health::is_healthy(&status, Consistency::Consistent), is_harmless, "{text}");
    }
}

pub(super) fn set_only_disk(node: &mut NodeStatus, state: DiskState) {
    node.disks = vec![DiskStatus { state, seen: Some("cause".to_owned()), ..create_disk("/a") }];
    node.disk = Some(Space { total: 9, available: 0 });
    node.condition.unwritable = state.is_faulty().into();
}

#[test]
fn a_node_that_cannot_store_blocks_is_not_said_to_fetch_them() {
    for state in DiskState::ALL.into_iter().filter(|state| *state != DiskState::Ok) {
        let mut status = three_nodes();
        set_only_disk(&mut status.nodes[0], state);
        status.nodes[0].missing = lacking(7);
        let obstacle = if state.is_faulty() { "has no working data disk" } else { "has no space" };
        let advice = join_advice(&status);
        let expected = format!("attic is missing 7 blocks (about 7.0 MiB) and {obstacle}");
        assert!(advice.contains(&expected) && !advice.contains("fetching"), "{advice}");
    }
}

#[test]
fn all_views_show_the_same_state_of_a_disk() {
    for state in DiskState::ALL.into_iter().filter(|state| *state != DiskState::Ok) {
        let mut status = three_nodes();
        let name = state.name();
        set_only_disk(&mut status.nodes[0], state);
        assert_eq!(list_codes(&status), [format!("disk-{name}").replace("failing", "unwritable")]);
        assert_eq!(cluster::get_status(&status).nodes[0].disks[0].state.as_str(), name);
        let health = health::get_health(&status);
        let advice = join_advice(&status);
        assert!(advice.contains(&format!("The data disk /a of attic is {name}")), "{advice}");
        assert!(
            health.status.as_str() == "degraded" && health.message.contains(name),
            "{health:?}"
        );
        assert_eq!(health.storage_nodes_full == 0, state.is_faulty());
        assert_ne!((advice + &health.message).contains("full"), state.is_faulty());
        let page = metrics::format_page(
            single_node().0.view(),
            &status,
            &[],
            &[],
            &[],
            &Labels::default(),
        );
        assert!(page.contains(&format!("path=\"/a\",state=\"{name}\"}} 1\n")), "{page}");
    }
}

#[test]
fn a_missing_disk_is_no_copy() {
    let mut status = three_nodes();
    set_only_disk(&mut status.nodes[0], DiskState::Missing);
    assert_eq!(cluster::get_status(&status).complete_copies, Some(2));
    status.nodes.iter_mut().for_each(|node| set_only_disk(node, DiskState::Missing));
    assert_eq!(list_codes(&status)[0], code::UNREACHABLE_BLOCKS.name);
}

#[test]
fn errors_of_a_healed_disk_leave_the_cluster_healthy() {
    let mut status = three_nodes();
    let mut disk = create_disk("/a");
    disk.errors.checksum = 40;
    status.nodes[1].disks.push(disk);
    assert!(join_advice(&status).contains("40 checksum errors"));
    assert!(health::is_healthy(&status, Consistency::Consistent));
}

#[test]
fn a_problem_of_a_later_release_reaches_status_health_and_metrics() {
    let (node, _) = single_node();
    let mut status = three_nodes();
    let mut problem = code::NO_INODES.report(Subject::Disk("/a".to_owned()), "Seen.");
    problem.code = "new".to_owned();
    problem.advice = "Do.".to_owned();
    status.nodes[1].problems.push(problem.since(Timestamp(1000)));
    let expected = json!([{
        "code": "new", "severity": "error", "since": "1970-01-01T00:00:01.000Z",
        "subject": { "kind": "disk", "node": IDS[1].to_string(), "name": "/a" },
        "seen": "cellar: Seen.", "advice": "Do.",
        "remedy": {
            "problem": "new:0808080808080808:/a", "causedBy": null, "kind": "outside",
            "summary": "cellar: Seen.", "step": "Do.", "question": null, "choices": [],
        },
    }]);
    assert_eq!(json!(cluster::get_status(&status).problems), expected);
    assert_eq!(health::get_health(&status).nodes_with_problems, 1);
    let page = metrics::format_page(node.view(), &status, &[], &[], &[], &Labels::default());
    assert!(page.contains("mews_problems{code=\"new\",severity=\"error\"} 1\n"), "{page}");
    assert!(page.contains("mews_problems{code=\"no-quorum\",severity=\"critical\"} 0\n"), "{page}");
}

#[test]
fn a_cut_off_node_advises_neither_recovery_nor_replacement() {
    let mut status = three_nodes();
    let last_seen = Some(status.now.wall.before(std::time::Duration::from_hours(49)));
    status.nodes[1].up = false;
    status.nodes[1].last_seen = last_seen;
    assert_eq!(status.list_problems()[0].since, last_seen);
    status.nodes[2].up = false;
    let advice = join_advice(&status);
    assert!(advice.contains("Start or reconnect cellar. If it is gone for good"), "{advice}");
    assert!(!advice.contains("node replace"), "{advice}");
}

#[test]
fn a_node_that_lacks_blocks_or_writes_is_no_copy() {
    type Change = fn(&mut NodeStatus);
    let changes: [Change; 4] = [
        |node| node.missing = lacking(1),
        |node| node.missing = None,
        |node| node.recovering = true,
        |node| (node.notices.may_lack_writes, node.network.is_comparing) = (true, true),
    ];
    assert!(join_advice(&three_nodes()).contains("Each object has 3 copies."));
    for change in changes {
        let mut status = three_nodes();
        change(&mut status.nodes[1]);
        assert_eq!(cluster::get_status(&status).complete_copies, Some(2));
        assert!(!join_advice(&status).contains("Each object has"));
    }
}

#[test]
fn the_loss_of_the_only_complete_node_is_not_called_harmless() {
    let report = |status: &Status| {
        let draft = status.lineage.draft_without(vec![IDS[2]]).expect("a layout");
        let survivors = recovery::count_survivors(status, &draft.lost);
        recovery::describe_recovery(status, &draft, &survivors).join("\n")
    };
    let mut status = three_nodes();
    status.nodes[0].missing = lacking(40);
    status.nodes[2].up = false;
    assert!(report(&status).contains("No acknowledged write is lost"));
    assert!(health::get_health(&status).message.contains("with 1 of 3 copies"));
    status.nodes[1].missing = lacking(40);
    let health = health::get_health(&status);
    assert_eq!(health.partitions_lacking_blocks, 256);
    assert!(health.message.starts_with("Some objects may be unreadable"), "{}", health.message);
    assert_eq!(list_codes(&status)[0], code::UNREACHABLE_BLOCKS.name);
    assert!(report(&status).contains("may be lost. `mews lost`"), "{}", report(&status));
    // While clients write, each node may lack some block that another one has.
    status.nodes[2].up = true;
    status.nodes[2].missing = lacking(1);
    assert_eq!(health::get_health(&status).partitions_lacking_blocks, 0);
}

#[test]
fn cleanup_that_waits_for_a_loss_causes_no_alert_of_its_own() {
    let loss = code::DATA_LOSS.report(Subject::Node, "Seen.");
    for (job, is_symptom) in [("intents", true), ("scrub", false)] {
        let stall = code::JOB_STALLED.report(Subject::Job(job.to_owned()), "Seen.");
        assert_eq!(crate::remedy::follows_from(&three_nodes(), &stall, &loss), is_symptom, "{job}");
    }
}
