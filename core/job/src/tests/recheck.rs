//! After a loss, and again an hour after a recovery, the nodes report objects without their lists.

use mews_core::testing::Req;

use super::{
    objects::{list_unreadable, lose_rows, send_expecting_success},
    old_drops::recover,
    repair::{finish_repairs, run_repair},
    *,
};
use crate::{facts::recheck::LAST_RECOVERY_ROW, repair::Repair};

const MINUTE: Duration = Duration::from_mins(1);

/// The object has three blocks. The checks after the first start have ended.
fn cluster_with_object() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    cluster.hosts[0].view_mut().config.block_size = 4096;
    let content = [[1; 4096], [2; 4096], [3; 4096]].concat();
    send_expecting_success(&mut cluster, Req::put("/bucket/film", content));
    for _ in 0..2 {
        assert_eq!(count_reports(&mut cluster), 0);
        cluster.elapse(MINUTE);
    }
    cluster
}

/// Syncs the running nodes and ends their repairs. Returns how many report unreadable objects.
fn count_reports(cluster: &mut Cluster) -> usize {
    for at in cluster.list_up_nodes() {
        cluster.run(at, Job::Sync);
        cluster.run(at, Job::Watch);
        finish_repairs(cluster, at);
    }
    list_unreadable(cluster).len()
}

pub(super) fn read_last_recovery(cluster: &mut Cluster, at: usize) -> Option<Timestamp> {
    cluster.run_flow(at, |cx| async move { LAST_RECOVERY_ROW.get(&cx).await }).unwrap()
}

#[test]
fn objects_without_lists_are_reported_after_a_loss() {
    let mut cluster = cluster_with_object();
    lose_rows(&mut cluster, Table::BlockList, |_, _| true);
    cluster.elapse(MINUTE);
    assert_eq!(count_reports(&mut cluster), 0);
    for host in &mut cluster.hosts {
        let view = host.view_mut();
        view.ring = view.ring.clone().with_forced(1);
    }
    assert_eq!(count_reports(&mut cluster), 1);
}

#[test]
fn a_list_with_a_missing_line_is_reported() {
    let mut cluster = cluster_with_object();
    let is_last = |row_key: &[u8], _: &[u8]| key::parse_block_list_offset(row_key) == Some(8192);
    lose_rows(&mut cluster, Table::BlockList, is_last);
    cluster.assert_rows(Table::BlockList, 2);
    run_repair(&mut cluster, 0, Repair::Objects);
    assert_eq!(list_unreadable(&mut cluster).len(), 1);
}

#[test]
fn objects_are_checked_while_their_first_holder_is_down() {
    let mut cluster = cluster_with_object();
    lose_rows(&mut cluster, Table::BlockList, |_, _| true);
    cluster.set_down(&[0]);
    cluster.hosts[1].view_mut().peers.entry(node_id(0)).and_modify(|peer| peer.up = false);
    run_repair(&mut cluster, 1, Repair::Objects);
    cluster.set_down(&[]);
    assert_eq!(list_unreadable(&mut cluster).len(), 1);
}

#[test]
fn all_nodes_check_once_more_an_hour_after_a_recovery() {
    let mut cluster = cluster_with_object();
    recover(&mut cluster, 2);
    assert_eq!(count_reports(&mut cluster), 0);
    lose_rows(&mut cluster, Table::BlockList, |_, _| true);
    lose_rows(&mut cluster, Table::BlockRef, |_, _| true);
    cluster.elapse(50 * MINUTE);
    assert_eq!(count_reports(&mut cluster), 0);
    cluster.elapse(20 * MINUTE);
    assert_eq!(count_reports(&mut cluster), 1);
    let confirmed = cluster.run_flow(0, |cx| async move { watch::confirm_loss(&cx).await });
    assert_eq!(confirmed, Ok(true));
    cluster.elapse(120 * MINUTE);
    assert_eq!(count_reports(&mut cluster), 0, "no third check follows");
}

#[test]
fn references_are_restored_an_hour_after_a_recovery() {
    let mut cluster = cluster_with_object();
    recover(&mut cluster, 2);
    assert_eq!(count_reports(&mut cluster), 0);
    lose_rows(&mut cluster, Table::BlockRef, |_, _| true);
    cluster.elapse(70 * MINUTE);
    assert_eq!(count_reports(&mut cluster), 0);
    cluster.assert_rows(Table::BlockRef, 3);
}

#[test]
fn a_restart_causes_no_check() {
    let mut cluster = cluster_with_object();
    cluster.set_recovering(&[2]);
    cluster.sync_all();
    assert_eq!(read_last_recovery(&mut cluster, 2), None);
}

#[test]
fn a_time_from_a_clock_that_was_ahead_hides_no_later_recovery() {
    let mut cluster = cluster_with_object();
    let wrong = cluster.now.wall.after(100 * PAST_ALL_DELAYS);
    cluster.hosts[0].apply_ops(vec![LAST_RECOVERY_ROW.set_op(&wrong)]);
    recover(&mut cluster, 2);
    cluster.sync_all();
    let [first, second, third] = [0, 1, 2].map(|at| read_last_recovery(&mut cluster, at));
    assert!(third.is_some_and(|time| time < wrong));
    assert_eq!([first, second], [third; 2]);
}
