//! An old snapshot or image returns after the cluster has moved on. It must neither repeat a
//! deletion that the operator has undone, nor lose the writes that it has acknowledged since.

use mews_core::testing::Req;

use super::{
    objects::{ENABLE_VERSIONING, send_expecting_success},
    old_drops::recover,
    returning_node::inline_object_op,
    *,
};
use crate::returning::origin;

struct Published {
    cluster: Cluster,
    /// The path that has deleted the object.
    path: String,
    /// The databases of nodes 0 and 1, just after that deletion.
    snapshots: [MapStore; 2],
}

/// A client deletes an object, and days later the operator publishes it from an old image of node
/// 2, whose clock is `lead` ahead.
fn publish_deleted_object(is_versioned: bool, size: usize, lead: Duration) -> Published {
    let mut cluster = Cluster::replicated(3);
    if is_versioned {
        send_expecting_success(&mut cluster, Req::put("/bucket?versioning", ENABLE_VERSIONING));
    }
    let path = match send_expecting_success(&mut cluster, Req::put("/bucket/key", vec![7; size])) {
        Some(version) => format!("/bucket/key?versionId={version}"),
        None => "/bucket/key".to_owned(),
    };
    cluster.sync_all();
    let image = cluster.fork().hosts.swap_remove(2);
    send_expecting_success(&mut cluster, Req::new("DELETE", &path));
    cluster.sync_all();
    let snapshots = [0, 1].map(|at| cluster.hosts[at].store.clone());
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 0);

    cluster.hosts[2] = image;
    cluster.elapse(Duration::ZERO);
    let mark = cluster.run_flow(2, |cx| async move { origin::mark_foreign_op(&cx) });
    cluster.hosts[2].apply_ops(vec![mark]);
    recover(&mut cluster, 2);
    cluster.skew[2] = u64::try_from(lead.as_millis()).unwrap();
    cluster.gossip_clocks();
    cluster.publish_held(2);
    cluster.skew[2] = 0;
    cluster.gossip_clocks();
    cluster.run_jobs_for_days();
    assert_status(&mut cluster, ["/bucket/key", &path], 200);
    Published { cluster, path, snapshots }
}

fn assert_status(cluster: &mut Cluster, paths: [&str; 2], status: u16) {
    for (at, path) in (0..3).flat_map(|at| paths.map(|path| (at, path))) {
        assert_eq!(cluster.send(at, Req::get(path)).status, status, "{path} at node {at}");
    }
}

#[test]
fn old_snapshot_does_not_delete_a_published_object_again() {
    for (is_versioned, size) in [(false, 10), (true, 10), (false, 9000)] {
        let Published { mut cluster, path, snapshots: [_, snapshot] } =
            publish_deleted_object(is_versioned, size, Duration::ZERO);
        let lists = cluster.hosts[2].count(Table::BlockList);
        cluster.hosts[1].store = snapshot;
        recover(&mut cluster, 1);
        cluster.run_jobs_for_days();
        assert_status(&mut cluster, ["/bucket/key", &path], 200);
        cluster.assert_rows(Table::BlockList, lists);
        assert_eq!(cluster.count_held(1), 0);
    }
}

#[test]
fn two_old_snapshots_do_not_delete_a_published_object_again() {
    let Published { mut cluster, path, snapshots } =
        publish_deleted_object(false, 10, Duration::ZERO);
    for (at, snapshot) in snapshots.into_iter().enumerate() {
        cluster.hosts[at].store = snapshot;
    }
    cluster.set_recovering(&[0, 1]);
    for at in [0, 1] {
        recover(&mut cluster, at);
    }
    cluster.run_jobs_for_days();
    assert_status(&mut cluster, ["/bucket/key", &path], 200);
}

#[test]
fn deletion_after_a_publication_stays_in_force_if_only_a_restored_node_has_it() {
    for lead in [Duration::ZERO, Duration::from_hours(30 * 24)] {
        let Published { mut cluster, path, .. } = publish_deleted_object(false, 10, lead);
        let published = [0, 2].map(|at| (at, cluster.hosts[at].store.clone()));
        send_expecting_success(&mut cluster, Req::new("DELETE", &path));
        cluster.sync_all();
        for (at, store) in published {
            cluster.hosts[at].store = store;
        }
        cluster.elapse(PAST_ALL_DELAYS);
        recover(&mut cluster, 1);
        cluster.run_jobs_for_days();
        assert_status(&mut cluster, ["/bucket/key", &path], 404);
    }
}

/// Nodes 0 and 1 are restored from before their removal, and reach only each other for a day.
#[test]
fn write_that_old_images_have_acknowledged_together_is_held_back() {
    let (old, new) = (layout_held_by(1, &[0, 1, 2]), layout_held_by(2, &[2, 3, 4]));
    let mut cluster = three_replicas();
    cluster.elapse(PAST_ALL_DELAYS);
    cluster.apply_on_replicas(vec![inline_object_op(b"deleted", cluster.now.wall)]);
    cluster.sync_all();
    let image = cluster.hosts[0].store.clone();
    cluster.activate_layouts(&[old, new.clone()]);
    cluster.sync_all();
    cluster.activate_layouts(&[new]);
    for host in &mut cluster.hosts[2..5] {
        let keys = host.store.rows(Table::Object).map(|(key, _)| key.to_vec());
        let removals = keys.map(|key| remove_op(Table::Object, key)).collect();
        host.apply_ops(removals);
    }
    cluster.run_jobs_for_days();

    cluster.hosts[0].store = image;
    cluster.hosts[0].apply_ops(vec![inline_object_op(b"acknowledged", cluster.now.wall)]);
    cluster.elapse(PAST_ALL_DELAYS);
    cluster.set_recovering(&[0]);
    assert_matches!(cluster.run(0, Job::Sync), JobOutcome::Synced { .. });
    cluster.set_recovering(&[]);
    assert_eq!((cluster.count_held(0), cluster.hosts[0].count(Table::Object)), (1, 0));

    cluster.publish_held(0);
    assert_eq!([2, 3, 4].map(|at| cluster.hosts[at].count(Table::Object)), [1; 3]);
}
