//! Disks that fill up: what the status says, and what load balancers get.

use mews_admin_api::api::ChoiceKind;
use mews_cluster::{
    node::gossip::PauseSummary,
    problem::{Subject, code},
    testing::create_disk,
};
use mews_store::{
    block::{
        checks::{CommitState, FileSystemInfo, describe_metadata_dir, offer_compaction},
        disk,
        status::{DiskState, DiskStatus},
    },
    redb::Compaction,
};

use super::{
    problems::{lacking, three_nodes},
    *,
};
use crate::health::{get_health, health_line};

const TOTAL: u64 = 100 << 30;
const RESERVE: u64 = 1 << 30;

/// Gives a node data disks, each with its state and its free bytes.
fn set_disks(node: &mut NodeStatus, disks: &[(DiskState, u64)]) {
    let describe = |(number, (state, available)): (usize, &(DiskState, u64))| DiskStatus {
        state: *state,
        total: TOTAL,
        available: *available,
        ..create_disk(&format!("/{number}"))
    };
    node.disks = disks.iter().enumerate().map(describe).collect();
    let available = disks.iter().map(|(_, available)| available).sum();
    node.disk = Some(Space { total: TOTAL * disks.len() as u64, available });
}

/// A disk on which uploads have left less than a block.
const FILLED: (DiskState, u64) = (DiskState::Full, RESERVE + (300 << 10));

#[test]
fn disks_that_uploads_have_filled_stop_writes_in_all_views() {
    for disks in [&[FILLED][..], &[FILLED, FILLED]] {
        let (_, mut status) = single_node();
        set_disks(&mut status.nodes[0], disks);
        let health = get_health(&status);
        assert_eq!((health.partitions_writable, health.storage_nodes_full), (0, 1));
        assert!(health.message.starts_with("Objects can be read, but not written"), "{health:?}");
        assert_eq!(status.list_problems()[0].code, "disk-full");
    }
}

#[test]
fn advice_names_quotas_and_pools_only_if_nothing_else_explains_a_full_disk() {
    let roomy = (DiskState::Full, TOTAL / 2);
    for (disk, lacks_inodes, is_hidden) in
        [(roomy, false, true), (roomy, true, false), (FILLED, false, false)]
    {
        let mut status = three_nodes();
        set_disks(&mut status.nodes[1], &[disk]);
        if lacks_inodes {
            let problem = code::NO_INODES.report(Subject::Disk(String::new()), "Seen.");
            status.nodes[1].problems = vec![problem];
        }
        let problems = cluster::get_status(&status).problems;
        let advice = &problems.iter().find(|it| it.code == "disk-full").expect("a problem").advice;
        assert_eq!(advice.contains("quota") && advice.contains("pool"), is_hidden, "{advice}");
        assert!(advice.contains(" on cellar"), "{advice}");
    }
}

#[test]
fn advice_names_the_restart_at_each_full_disk_that_has_a_mostly_free_database() {
    for (available, device, is_named) in
        [(RESERVE, 1, true), (TOTAL / 2, 1, true), (RESERVE, 2, false)]
    {
        let mut status = three_nodes();
        set_disks(&mut status.nodes[1], &[(DiskState::Full, available)]);
        let info = FileSystemInfo {
            device: 1,
            change_stamp: 0,
            space: disk::Space { total: TOTAL, available },
            used: TOTAL - available,
            writable: true,
            lacks_inodes: false,
            has_few_inodes: false,
        };
        let mut disks = [
            (status.nodes[1].disks.remove(0), Some(FileSystemInfo { device, ..info })),
            (DiskStatus { is_metadata: true, ..create_disk("/m") }, Some(info)),
        ];
        offer_compaction(&mut disks, Compaction { freed_bytes: 49 << 20, needed_bytes: 1 << 20 });
        status.nodes[1].disks = disks.into_iter().map(|(disk, _)| disk).collect();
        let problems = cluster::get_status(&status).problems;
        let advice = &problems.iter().find(|it| it.code == "disk-full").expect("a problem").advice;
        assert_eq!(advice.contains("restarting cellar"), is_named, "{advice}");
        assert_eq!(advice.contains("frees about 49"), is_named, "{advice}");
    }
}

#[test]
fn advice_for_a_hidden_limit_of_the_metadata_disk_promises_no_room_from_deletions() {
    for is_metadata in [false, true] {
        let mut status = three_nodes();
        set_disks(&mut status.nodes[1], &[(DiskState::Full, TOTAL / 2)]);
        status.nodes[1].disks[0].is_metadata = is_metadata;
        let problems = cluster::get_status(&status).problems;
        let advice = &problems.iter().find(|it| it.advice.contains("pool")).expect("advice").advice;
        assert_eq!(advice.contains("free up space"), !is_metadata, "{advice}");
        assert_eq!(advice.contains("files of other programs"), is_metadata, "{advice}");
    }
}

#[test]
fn last_free_pages_of_a_full_database_promise_no_room() {
    for (spare, state, promised) in
        [(60 << 10, DiskState::Full, 0), (3 << 20, DiskState::Ok, 2 << 30)]
    {
        let available = RESERVE + spare;
        let info = FileSystemInfo {
            device: 0,
            change_stamp: 0,
            space: disk::Space { total: TOTAL, available },
            used: TOTAL - available,
            writable: true,
            lacks_inodes: false,
            has_few_inodes: false,
        };
        let metadata =
            describe_metadata_dir("/m", &Ok(info), Default::default(), CommitState::Flowing, None);
        assert_eq!(metadata.state, state);
        let (_, mut status) = single_node();
        set_disks(&mut status.nodes[0], &[(DiskState::Ok, TOTAL)]);
        status.nodes[0].condition.metadata = Some(Space { total: TOTAL, available });
        status.nodes[0].disks.push(metadata);
        let health = get_health(&status);
        assert_eq!(health.partitions_writable > 0, promised > 0);
        assert_eq!(health.is_serving, Some(true), "deletions must reach the node");
        let answer = crate::space::describe_free_space(&status);
        assert_eq!(answer.data_avail, promised);
        assert_eq!(answer.freeform.contains("small objects"), promised > 0);
    }
}

#[test]
fn a_node_is_writable_while_one_of_its_disks_has_room() {
    let (_, mut status) = single_node();
    set_disks(&mut status.nodes[0], &[FILLED, (DiskState::Ok, TOTAL / 2)]);
    assert_eq!(get_health(&status).partitions_writable, 256);
}

#[test]
fn health_checks_count_a_disk_as_full_only_at_its_reserve() {
    let at_reserve = (DiskState::Full, RESERVE);
    for (disks, word, full, is_serving) in [
        (&[FILLED][..], "healthy", 0, true),
        (&[at_reserve], "degraded", 1, false),
        (&[at_reserve, at_reserve], "degraded", 0, true),
    ] {
        let (_, mut status) = single_node();
        set_disks(&mut status.nodes[0], disks);
        let line = format!(
            "Mews is {word}: 256 of 256 partitions have a quorum, 1 of 1 storage nodes are up, \
             {full} are full, 0 directories are not writable, 0 blocks lack a replica, 0 recent \
             requests failed.\n"
        );
        assert_eq!(health_line(&status), (true, line));
        assert_eq!(get_health(&status).is_serving, Some(is_serving), "{disks:?}");
    }
}

#[test]
fn lack_of_room_is_the_cause_of_missing_copies() {
    let mut status = three_nodes();
    set_disks(&mut status.nodes[1], &[FILLED]);
    status.nodes[1].missing = lacking(7);
    let problems = cluster::get_status(&status).problems;
    let missing = problems.iter().find(|it| it.code == "missing-blocks").expect("a problem");
    let cause = missing.remedy.as_ref().and_then(|remedy| remedy.caused_by.as_deref());
    assert!(cause.is_some_and(|cause| cause.starts_with("disk-full:")), "{missing:?}");
    assert_eq!(missing.advice, "Free up space on cellar, or add a disk or a node.");
}

#[test]
fn a_full_or_nearly_full_disk_has_an_answer_that_frees_unclaimed_data() {
    let has_answer = |status: &Status| {
        let problems = cluster::get_status(status).problems.into_iter();
        let mut choices = problems.filter_map(|it| it.remedy).flat_map(|it| it.choices);
        choices.any(|it| it.kind == ChoiceKind::FreeUnclaimed)
    };
    let mut status = three_nodes();
    status.nodes[1].problems =
        vec![code::NEARLY_FULL.report(Subject::Disk("data".into()), "Seen.")];
    assert!(has_answer(&status));
    assert_eq!(crate::unclaimed::plan_freeing(&status).operations.len(), 9);
    status.nodes[1].problems.clear();
    set_disks(&mut status.nodes[1], &[FILLED]);
    assert!(has_answer(&status));
    status.nodes[2].up = false;
    assert!(!has_answer(&status), "the repairs would only wait");
}

#[test]
fn no_answer_frees_unclaimed_data_while_a_problem_puts_data_in_doubt() {
    for (problem, count) in [(None, 2), (Some("data-loss".to_owned()), 0)] {
        let mut nearly_full = three_nodes();
        nearly_full.nodes[2].notices.holds.pause = Some(PauseSummary { until: None, problem });
        let mut full = nearly_full.clone();
        nearly_full.nodes[1].problems =
            vec![code::NEARLY_FULL.report(Subject::Disk("data".into()), "Seen.")];
        set_disks(&mut full.nodes[1], &[FILLED]);
        let has_answer = |status: &&Status| {
            let problems = cluster::get_status(status).problems.into_iter();
            let mut choices = problems.filter_map(|it| it.remedy).flat_map(|it| it.choices);
            choices.any(|it| it.kind == ChoiceKind::FreeUnclaimed)
        };
        assert_eq!([nearly_full, full].iter().filter(has_answer).count(), count);
    }
}
