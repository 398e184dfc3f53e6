//! How a node notices that it lacks rows.

use mews_base::level::Level;
use std::time::Duration;

use mews_base::{api::Api, id::ClusterId, time::Timestamp};

use super::{
    layouts::{
        apply_layout, request_head, role_in_zone, run_checked_until, start_quickstart_mesh,
        use_only_version,
    },
    net::{Net, host_id},
};
use crate::{
    job::Job,
    node::{SavedState, layouts::Layouts},
    placement::{layout::Layout, lineage::Lineage, trackers::Step},
    rpc::ACK_LIFETIME,
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn member_with_lost_rows_recovers_even_before_its_first_sync() {
    let first =
        Lineage::new(ClusterId([7; 16]), Layout::single(host_id(1), role_in_zone(1))).encode();
    let recovers = |node, lost| {
        let loaded = Layouts::load(node, Level::CURRENT, Some(&first), 0, lost);
        loaded.map(|layouts| layouts.is_recovering())
    };
    assert_eq!(recovers(host_id(1), true), Ok(true));
    assert_eq!(recovers(host_id(1), false), Ok(false), "nothing was there when the layout began");
    assert_eq!(recovers(host_id(2), true), Ok(false), "it is not a member, and holds nothing");
}

/// Node 1 has a role by versions 2 and 4, and none by version 3.
#[test]
fn member_that_regains_a_role_recovers_before_it_serves_reads() {
    let mut lineage = Lineage::new(ClusterId([7; 16]), Layout::single(host_id(0), role_in_zone(0)));
    let recovers = |lineage: &Lineage, node, complete| {
        let loaded = Layouts::load(node, Level::CURRENT, Some(&lineage.encode()), complete, false);
        loaded.map(|layouts| layouts.is_recovering())
    };
    for version in 2..=4 {
        for step in [Step::Ack, Step::Sync, Step::Read] {
            lineage.members().into_iter().for_each(|node| {
                lineage.record_step(step, node, version - 1);
            });
        }
        lineage.retire_versions();
        if version == 4 {
            let mut layouts =
                Layouts::load(host_id(1), Level::CURRENT, Some(&lineage.encode()), 3, false)
                    .unwrap();
            layouts.record_sync(9, 9);
            assert_eq!(layouts.complete_version(), 3, "it holds nothing by a layout without it");
        }
        let new = (version != 3).then(|| role_in_zone(1));
        lineage.stage_role(host_id(1), new, Timestamp(version)).unwrap();
        let draft = lineage.draft().unwrap();
        lineage.apply(draft, ClusterId([7; 16]), Timestamp(version)).unwrap();
        if version == 2 {
            assert_eq!(recovers(&lineage, host_id(1), 0), Ok(false), "it is new");
        }
    }
    assert_eq!(lineage.oldest(), 3);
    for (node, complete, expected) in [(1, 2, true), (1, 3, true), (1, 4, false), (0, 3, false)] {
        assert_eq!(recovers(&lineage, host_id(node), complete), Ok(expected), "{node} {complete}");
    }
}

fn lose_disk_and_recover(net: &mut Net, host: usize) {
    net.stop(host);
    net.machines[host].saved = SavedState::default();
    net.start(host);
    net.run_until(SECOND * 10, |net| net.node(host).view().ring.version() > 0);
    assert!(net.node(host).view().recovering);
    net.run_until(SECOND * 20, |net| !net.node(host).view().recovering);
}

/// The node has never claimed a sync: the first layout had no data to fetch, so reads used the node
/// at once.
#[test]
fn disk_loss_before_the_first_sync_starts_recovery() {
    let mut net = Net::running(3);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1, 2]));
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    let acked = |net: &Net| net.node(0).lineage().trackers().get(Step::Ack, host_id(1)) == 1;
    net.run_until(SECOND, |net| use_only_version(net, &[0, 1, 2], 1) && acked(net));
    assert_eq!(net.node(0).lineage().trackers().get(Step::Sync, host_id(1)), 0);
    lose_disk_and_recover(&mut net, 1);
    assert_eq!(net.node(1).lineage().trackers().get(Step::Sync, host_id(1)), 1);
}

/// A snapshot of its virtual machine is restored: the node's state is consistent, but a minute old.
#[test]
fn node_detects_a_restored_backup_through_its_peers() {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    net.run_for(SECOND * 60);
    let restart = |net: &mut Net| {
        net.stop(1);
        net.start(1);
        assert!(net.node(1).view().recovering, "it has not heard what its peers know");
        net.run_for(SECOND);
    };
    restart(&mut net);
    assert!(!net.node(1).view().recovering, "it lacks nothing");
    let copy = net.machines[1].saved.clone();
    for _ in 0..3 {
        let task = net.with_node(1, |node, now| node.admit(Api::S3, now, request_head()));
        net.with_node(1, |node, now| node.end_request(now, task.origin()));
        net.run_for(SECOND * 30);
    }
    restart(&mut net);
    assert!(!net.node(1).view().recovering, "it lacks nothing");
    net.machines[1].saved = copy;
    restart(&mut net);
    assert!(net.node(1).view().recovering, "it lacks what was written since");
    // It stops before it has fetched that.
    restart(&mut net);
    assert!(net.node(1).view().recovering);
    net.run_until(SECOND * 20, |net| !net.node(1).view().recovering);
    net.run_for(SECOND * 10);
    restart(&mut net);
    assert!(!net.node(1).view().recovering, "it has fetched all");
}

#[test]
fn peers_save_the_progress_counter_of_a_start_at_once() {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    net.run_for(SECOND * 60);
    net.stop(2);
    let backup = net.machines[2].saved.clone();
    net.start(2);
    net.run_for(SECOND * 2);
    (0..3).for_each(|host| net.stop(host));
    net.machines[2].saved = backup;
    [1, 2].into_iter().for_each(|host| net.start(host));
    net.run_for(SECOND * 2);
    assert!(net.node(2).view().peers[&host_id(1)].up && net.node(2).view().recovering);
}

#[test]
fn isolated_node_trusts_its_rows_after_a_timeout() {
    let mut net = start_quickstart_mesh(2);
    apply_layout(&mut net, 0, &[0, 1], 2);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1], 2));
    (0..2).for_each(|host| net.stop(host));
    net.start(1);
    assert!(net.node(1).view().recovering);
    net.run_for(SECOND * 6);
    assert!(!net.node(1).view().recovering);
}

#[test]
fn recovery_begins_only_after_the_acknowledgements_of_the_last_process_have_expired() {
    let mut net = start_quickstart_mesh(3);
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    run_checked_until(&mut net, SECOND * 20, |net| use_only_version(net, &[0, 1, 2], 2));
    net.run_for(SECOND * 60);
    for has_lost_rows in [false, true] {
        net.stop(1);
        net.machines[1].saved.has_lost_rows = has_lost_rows;
        if has_lost_rows {
            net.machines[1].saved.synced_version = 0;
        }
        // Only the node's own job counts here.
        net.machines[1].sync_hangs = true;
        net.machines[1].jobs_hang = true;
        net.start(1);
        let started_at = net.now;
        let is_syncing = |net: &Net| {
            let mut jobs = net.node(1).jobs.schedule.list_statuses();
            jobs.any(|status| status.job == Job::Sync && status.due.is_none())
        };
        net.run_until(ACK_LIFETIME + SECOND, is_syncing);
        assert_eq!(net.now.since(started_at) >= ACK_LIFETIME, has_lost_rows);
    }
}

/// After the loss of a zone, overwritten objects are unreadable until this job has run.
#[test]
fn end_of_recovery_starts_the_job_that_restores_kept_objects() {
    let mut net = Net::running(3);
    net.run_until(SECOND * 10, |net| net.is_mesh(&[0, 1, 2]));
    apply_layout(&mut net, 0, &[0, 1, 2], 3);
    net.run_for(SECOND * 10);
    lose_disk_and_recover(&mut net, 1);
    let now = net.clock(1);
    let keep = net.node(1).status(now).jobs.into_iter().find(|it| it.job == Job::Keep).unwrap();
    assert!(keep.due.is_none_or(|due| due <= now.mono), "{keep:?} at {now:?}");
}
