//! Data that merely lacks a row stays until the operator frees it.

use std::assert_matches;

use mews_cluster::node::status::NodeStatus;

use super::{
    repair::order_repair,
    tombstones::data_ops,
    veto::{
        build_status_with_forgotten_holders, build_status_with_leaving_node, clean_up,
        cluster_with_deletion, cluster_with_orphan, count_live_references, part_ops, run_in_doubt,
    },
    *,
};
use crate::{
    facts::references::request_restoration_op,
    gc::{blocks::quarantine::read_quarantined_bytes, veto::Doubt},
    repair::{
        Repair, RepairRow, list_failures, list_running,
        unclaimed::{ABSENT_NODES, Freeing, SearchRow, launch_search, list_searches},
    },
};

const DAY: Duration = Duration::from_hours(24);

/// For each repair, a cluster with two references that only this repair frees.
fn list_clusters_with_unclaimed_data() -> [(Repair, Cluster); 3] {
    let mut references = data_ops(5);
    references.retain(|op| matches!(op, Op::Merge { table: Table::BlockRef, .. }));
    let kinds = [
        (Repair::Versions, data_ops(5)),
        (Repair::Uploads, part_ops()),
        (Repair::BlockRefs, references),
    ];
    kinds.map(|(repair, rows)| {
        let mut cluster = three_replicas();
        cluster.apply_on_replicas(rows);
        (repair, cluster)
    })
}

fn launch_with(cluster: &mut Cluster, repair: Repair, freeing: Freeing) {
    let launch = move |cx| async move { launch_search(&cx, repair, freeing).await };
    assert_eq!(cluster.run_flow(0, launch), Ok(true));
}

/// The findings of the only search of node 0, which must have ended.
fn read_ended_search(cluster: &mut Cluster) -> SearchRow {
    let running = cluster.run_flow(0, |cx| async move { list_running(&cx).await }).unwrap();
    assert!(!running.iter().any(|(repair, _)| repair.searches_unclaimed_data()), "{running:?}");
    cluster.run_flow(0, |cx| async move { list_searches(&cx).await }).unwrap().remove(0).1
}

fn declare_node_lost(cluster: &mut Cluster) {
    let mut status = build_status_with_leaving_node(cluster);
    status.nodes.clear();
    cluster.hosts[0].status = Some(status);
}

pub(super) fn count_quarantined(host: &Host) -> usize {
    host.disk.list_files().iter().filter(|path| path.ends_with(".orphan")).count()
}

/// Node 0 has had the file of block 20 in quarantine for over a week.
pub(super) fn cluster_with_quarantined_file() -> Cluster {
    let mut cluster = cluster_with_orphan();
    cluster.run(0, Job::Orphans);
    cluster.elapse(8 * DAY);
    cluster
}

pub(super) fn free_quarantined_files(cluster: &mut Cluster) {
    order_repair(cluster, 0, Repair::BlockRefs);
    for at in [0, 1, 2, 0] {
        while cluster.run(at, Job::Repair) == JobOutcome::Paused {}
    }
}

#[test]
fn no_schedule_frees_unclaimed_data() {
    for (repair, mut cluster) in list_clusters_with_unclaimed_data() {
        for _ in 0..2 {
            clean_up(&mut cluster, Job::Repair);
            cluster.elapse(31 * DAY);
        }
        assert_eq!(count_live_references(&cluster), 2, "{repair:?}");
    }
}

#[test]
fn a_running_repair_without_a_search_row_only_counts() {
    for (repair, mut cluster) in list_clusters_with_unclaimed_data() {
        let row = table::encode(&RepairRow::new(cluster.now.wall));
        cluster.hosts[0].merge(Table::Meta, format!("repair/{}", repair.name()).as_bytes(), row);
        clean_up(&mut cluster, Job::Repair);
        assert_eq!(count_live_references(&cluster), 2, "{repair:?}");
        assert!(read_ended_search(&mut cluster).kept > 0);
    }
}

#[test]
fn after_a_declared_loss_a_repair_frees_only_with_a_confirmation() {
    for (has_loss, freeing, frees) in [
        (false, Freeing::Never, false),
        (false, Freeing::UnlessNodesWereLost, true),
        (true, Freeing::UnlessNodesWereLost, false),
        (true, Freeing::Confirmed, true),
    ] {
        for (repair, mut cluster) in list_clusters_with_unclaimed_data() {
            if has_loss {
                declare_node_lost(&mut cluster);
            }
            launch_with(&mut cluster, repair, freeing);
            clean_up(&mut cluster, Job::Repair);
            assert_eq!(count_live_references(&cluster) == 0, frees, "{repair:?} {freeing:?}");
            let search = read_ended_search(&mut cluster);
            assert_eq!((search.freed > 0, search.kept > 0), (frees, !frees));
        }
    }
}

#[test]
fn freeing_waits_for_an_absent_node_and_ends_when_a_node_is_declared_lost() {
    for (repair, mut cluster) in list_clusters_with_unclaimed_data() {
        cluster.set_down(&[2]);
        launch_with(&mut cluster, repair, Freeing::Confirmed);
        assert_eq!(cluster.run(0, Job::Repair), JobOutcome::Stalled(ABSENT_NODES));
        declare_node_lost(&mut cluster);
        cluster.set_down(&[]);
        clean_up(&mut cluster, Job::Repair);
        assert_eq!(count_live_references(&cluster), 2, "{repair:?}");
        assert!(!read_ended_search(&mut cluster).may_free());
    }
}

#[test]
fn a_holder_that_is_forgotten_before_its_hand_over_counts_as_lost() {
    for (is_launched_before, freeing, frees) in [
        (true, Freeing::Confirmed, false),
        (false, Freeing::UnlessNodesWereLost, false),
        (false, Freeing::Confirmed, true),
    ] {
        for (repair, mut cluster) in list_clusters_with_unclaimed_data() {
            if is_launched_before {
                launch_with(&mut cluster, repair, freeing);
            }
            cluster.hosts[0].status = Some(build_status_with_forgotten_holders(&cluster, &[3]));
            if !is_launched_before {
                launch_with(&mut cluster, repair, freeing);
            }
            clean_up(&mut cluster, Job::Repair);
            assert_eq!(count_live_references(&cluster) == 0, frees, "{repair:?} {freeing:?}");
        }
    }
}

#[test]
fn a_consent_ends_when_a_second_holder_of_the_same_layout_is_forgotten() {
    for (repair, mut cluster) in list_clusters_with_unclaimed_data() {
        let mut status = build_status_with_forgotten_holders(&cluster, &[3, 4]);
        status.nodes = vec![NodeStatus { id: node_id(4), ..NodeStatus::default() }];
        cluster.hosts[0].status = Some(status);
        launch_with(&mut cluster, repair, Freeing::Confirmed);
        cluster.hosts[0].status = Some(build_status_with_forgotten_holders(&cluster, &[3, 4]));
        clean_up(&mut cluster, Job::Repair);
        assert_ne!(count_live_references(&cluster), 0, "{repair:?}");
    }
}

#[test]
fn accepting_a_loss_frees_nothing() {
    for (repair, mut cluster) in list_clusters_with_unclaimed_data() {
        run_in_doubt(&mut cluster, 1, Doubt::Loss, |cluster| {
            launch_with(cluster, repair, Freeing::UnlessNodesWereLost);
            cluster.run(0, Job::Repair);
        });
        clean_up(&mut cluster, Job::Repair);
        assert_eq!(count_live_references(&cluster), 2, "{repair:?}");
    }
}

#[test]
fn a_count_waits_for_no_absent_node() {
    for (repair, mut cluster) in list_clusters_with_unclaimed_data() {
        cluster.set_down(&[2]);
        launch_with(&mut cluster, repair, Freeing::Never);
        cluster.run(0, Job::Repair);
        assert!(read_ended_search(&mut cluster).is_partial, "{repair:?}");
    }
}

#[test]
fn freeing_waits_for_a_doubt_on_a_node_that_holds_none_of_the_data() {
    let layout = build_layout(1, 4, |at| vec![0, 1, if at == 0 { 3 } else { 2 }]);
    let mut cluster = cluster_with_layouts(&[layout]);
    cluster.apply_on_replicas(data_ops(5));
    order_repair(&mut cluster, 0, Repair::Versions);
    run_in_doubt(&mut cluster, 3, Doubt::Salvage, |cluster| clean_up(cluster, Job::Repair));
    assert_eq!(count_live_references(&cluster), 2);
    clean_up(&mut cluster, Job::Repair);
    assert_eq!(count_live_references(&cluster), 0);
}

#[test]
fn only_the_operator_ends_a_quarantine_and_only_after_a_week() {
    let read_bytes = |cluster: &mut Cluster| {
        cluster.run_flow(0, |cx| async move { read_quarantined_bytes(&cx).await }).unwrap()
    };
    let mut cluster = cluster_with_orphan();
    cluster.run(0, Job::Orphans);
    cluster.elapse(6 * DAY);
    free_quarantined_files(&mut cluster);
    cluster.elapse(400 * DAY);
    assert_eq!(cluster.run(0, Job::Orphans), JobOutcome::Done);
    clean_up(&mut cluster, Job::Repair);
    assert_eq!((count_quarantined(&cluster.hosts[0]), read_bytes(&mut cluster)), (1, 8));
    free_quarantined_files(&mut cluster);
    assert_eq!((count_quarantined(&cluster.hosts[0]), read_bytes(&mut cluster)), (0, 0));
}

#[test]
fn a_quarantined_file_stays_if_only_another_node_lists_its_block() {
    let mut cluster = cluster_with_quarantined_file();
    cluster.hosts[2].apply_ops(vec![block_list_op(POSITION, test_id(9), 0, &test_block(20))]);
    // The restored reference does not reach the node with the file.
    cluster.set_network(|call| match call.to == 0 && call.from == 2 {
        true => Delivery::Unreachable,
        false => Delivery::Answered,
    });
    free_quarantined_files(&mut cluster);
    assert_eq!(read_ended_search(&mut cluster).files.deleted, 0);
    assert_eq!(count_quarantined(&cluster.hosts[0]), 1);
}

#[test]
fn too_many_quarantined_files_stay_and_fail_the_repair() {
    let mut cluster = cluster_with_quarantined_file();
    cluster.hosts[0].view_mut().config.tuning.orphans_max = 1;
    free_quarantined_files(&mut cluster);
    assert_eq!(count_quarantined(&cluster.hosts[0]), 1);
    let failures = cluster.run_flow(0, |cx| async move { list_failures(&cx).await }).unwrap();
    assert_matches!(&failures[..], [(Repair::BlockRefs, left)] if left.count == 1);
}

#[test]
fn a_dropped_reference_of_listed_data_returns_once_its_tombstone_is_collected() {
    let mut cluster = three_replicas();
    let block = test_block(1);
    cluster.apply_on_replicas(vec![
        block_list_op(POSITION, test_id(1), 0, &block),
        Op::merge(key::block_ref(block.hash(), test_id(1)), &BlockRefRow::Dropped),
        request_restoration_op(),
    ]);
    // Each round takes ten hours.
    for expected in [0, 0, 0, 1] {
        clean_up(&mut cluster, Job::Repair);
        assert_eq!(count_live_references(&cluster), expected);
    }
}

#[test]
fn references_of_a_write_in_progress_are_left_to_its_writer() {
    let mut cluster = three_replicas();
    let data = VersionId::new(Stamp::from_wall(cluster.now.wall), [1; 8]);
    cluster.apply_on_replicas(vec![
        intent_op(POSITION, data, IntentRow::writing(1, node_id(0), None)),
        block_list_op(POSITION, data, 0, &test_block(1)),
        request_restoration_op(),
    ]);
    assert_eq!(cluster.run(0, Job::Repair), JobOutcome::Done);
    assert_eq!(count_live_references(&cluster), 0);
}

#[test]
fn a_node_that_has_missed_writes_deletes_blocks_only_after_a_sync_with_quorums() {
    let mut cluster = cluster_with_deletion();
    cluster.hosts[0].faults.has_missed_writes = true;
    clean_up(&mut cluster, Job::Queue);
    cluster.set_down(&[1, 2]);
    clean_up(&mut cluster, Job::Sync);
    assert_eq!(cluster.hosts[0].blocks().len(), 1, "a sync succeeds alone, too");
    cluster.set_down(&[2]);
    clean_up(&mut cluster, Job::Sync);
    assert_eq!(cluster.hosts[0].blocks().len(), 0);
}

#[test]
fn a_full_disk_frees_blocks_despite_missed_writes() {
    let mut cluster = cluster_with_deletion();
    cluster.hosts[0].faults.has_missed_writes = true;
    cluster.hosts[0].faults.shortage.bytes = 1 << 20;
    clean_up(&mut cluster, Job::Queue);
    assert_eq!(cluster.hosts[0].blocks().len(), 0);
}
