//! An old snapshot or image returns after the cluster has moved on. It must neither repeat a
//! deletion that the operator has undone, nor lose the writes that it has acknowledged since.

use mews_core::testing::Req;

use super::{old_drops::recover, returning_node::inline_object_op, *};
use crate::returning::origin;

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

fn send(cluster: &mut Cluster, request: Req) -> Option<String> {
    cluster.elapse(Duration::from_secs(1));
    let reply = cluster.send(0, request);
    assert!(reply.status < 300, "{}", reply.text());
    reply.header("x-amz-version-id").map(str::to_owned)
}

/// A client deletes an object, and days later the operator publishes it from an old database of
/// node 2. Returns the path that has deleted it, and the database of node 1 just after that.
fn publish_deleted_object(is_versioned: bool) -> (Cluster, String, MapStore) {
    let mut cluster = Cluster::replicated(3);
    if is_versioned {
        send(&mut cluster, Req::put("/bucket?versioning", VERSIONING));
    }
    let path = match send(&mut cluster, Req::put("/bucket/key", "contents")) {
        Some(version) => format!("/bucket/key?versionId={version}"),
        None => "/bucket/key".to_owned(),
    };
    cluster.sync_all();
    let before_deletion = cluster.hosts[2].store.clone();
    send(&mut cluster, Req::new("DELETE", &path));
    cluster.sync_all();
    let snapshot = cluster.hosts[1].store.clone();
    cluster.run_jobs_for_days();
    cluster.assert_rows(Table::Object, 0);

    cluster.hosts[2].store = before_deletion;
    let mark = cluster.run_flow(2, |cx| async move { origin::mark_foreign_op(&cx) });
    cluster.hosts[2].apply_ops(vec![mark]);
    recover(&mut cluster, 2);
    cluster.publish_held(2);
    cluster.run_jobs_for_days();
    assert_eq!(cluster.send(0, Req::get("/bucket/key")).text(), "contents");
    (cluster, path, snapshot)
}

fn assert_status(cluster: &mut Cluster, paths: [&str; 2], status: u16) {
    for (at, path) in (0..3).flat_map(|at| paths.map(|path| (at, path))) {
        assert_eq!(cluster.send(at, Req::get(path)).status, status, "{path} at node {at}");
    }
}

#[test]
fn old_snapshot_does_not_delete_a_published_object_again() {
    for is_versioned in [false, true] {
        let (mut cluster, path, snapshot) = publish_deleted_object(is_versioned);
        cluster.hosts[1].store = snapshot;
        recover(&mut cluster, 1);
        cluster.run_jobs_for_days();
        assert_status(&mut cluster, ["/bucket/key", &path], 200);
        assert_eq!(cluster.count_held(1), 0);
    }
}

#[test]
fn deletion_after_a_publication_stays_in_force_if_only_a_restored_node_has_it() {
    let (mut cluster, path, _) = publish_deleted_object(false);
    let published = [0, 2].map(|at| (at, cluster.hosts[at].store.clone()));
    send(&mut cluster, Req::new("DELETE", &path));
    cluster.sync_all();
    for (at, store) in published {
        cluster.hosts[at].store = store;
    }
    cluster.elapse(PAST_ALL_DELAYS);
    recover(&mut cluster, 1);
    cluster.run_jobs_for_days();
    assert_status(&mut cluster, ["/bucket/key", &path], 404);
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
