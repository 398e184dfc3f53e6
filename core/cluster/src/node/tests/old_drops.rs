//! When a node must forget its drops of data.

use std::time::Duration;

use mews_base::id::ClusterId;

use super::{
    forks::{continue_with, start_cluster, start_fork},
    layouts::{role_in_zone, start_quickstart_mesh, use_only_version},
    net::{Net, host_id},
};
use crate::{node::control, placement::layout::Role};

const SECOND: Duration = Duration::from_secs(1);

fn must_forget(net: &Net, host: usize) -> bool {
    net.node(host).view().must_forget_drops
}

/// Returns whether the node must forget its drops before its first sync.
fn restart_and_ask(net: &mut Net, host: usize, has_lost_rows: bool) -> bool {
    net.stop(host);
    net.machines[host].sync_hangs = true;
    net.machines[host].saved.has_lost_rows = has_lost_rows;
    if has_lost_rows {
        net.machines[host].saved.synced_version = 0;
    }
    net.start(host);
    net.run_for(SECOND * 2);
    must_forget(net, host)
}

#[test]
fn only_a_start_with_lost_rows_makes_a_node_forget_its_drops() {
    let mut net = start_cluster(3, 3);
    net.run_for(SECOND * 60);
    assert!(!restart_and_ask(&mut net, 1, false));
    assert!(restart_and_ask(&mut net, 1, true));
}

#[test]
fn a_node_without_peers_forgets_no_drop() {
    let mut net = start_quickstart_mesh(1);
    assert!(!restart_and_ask(&mut net, 0, true));
}

#[test]
fn a_restored_image_forgets_its_drops_once_in_a_recovery() {
    let mut net = start_cluster(3, 3);
    net.run_for(SECOND * 60);
    net.stop(1);
    let image = net.machines[1].saved.clone();
    net.start(1);
    net.run_for(SECOND * 10);
    net.stop(1);
    net.machines[1].saved = image;
    net.machines[1].sync_hangs = true;
    net.start(1);
    net.run_for(SECOND * 2);
    assert!(must_forget(&net, 1));
    net.with_node(1, |node, now| node.control(now, control::ReportForgottenDrops));
    net.run_for(SECOND * 2);
    assert!(net.node(1).view().recovering && !must_forget(&net, 1));
}

#[test]
fn a_node_that_yields_forgets_its_drops_under_any_new_role() {
    for capacity in [role_in_zone(0).capacity, None] {
        let mut net = start_fork();
        continue_with(&mut net, 0, 2);
        net.run_until(SECOND * 120, |net| use_only_version(net, &[0, 1, 2], 4));
        assert!(!must_forget(&net, 0), "a left-out node forgets them in its hand-over");
        net.machines[0].sync_hangs = true;
        let role = Role { capacity, ..role_in_zone(0) };
        let applied = net.with_node(2, |node, now| {
            node.change_layout(now, |lineage| {
                lineage.stage_role(host_id(0), Some(role), now.wall).unwrap();
                lineage.apply(lineage.draft().unwrap(), ClusterId([7; 16]), now.wall)
            })
        });
        applied.unwrap();
        net.run_until(SECOND * 10, |net| net.node(0).view().ring.version() == 5);
        assert!(must_forget(&net, 0), "{capacity:?}");
        assert!(!net.with_node(0, |node, now| node.control(now, control::HasCurrentRows)));
    }
}
