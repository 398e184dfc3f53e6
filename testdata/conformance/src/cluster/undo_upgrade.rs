//! `mews undo` for deletions under the previous release.

use std::path::Path;

use mews_core::level::Level;
use serde_json::Value;

use super::Cluster;
use crate::{daemon::BUCKET, programs, signed, upgrade::PREVIOUS_RELEASE};

/// The objects of a folder. The first is stored in the metadata, the second in a block.
pub(super) fn list_objects(folder: &str) -> [(String, Vec<u8>); 2] {
    [10, 10_000].map(|count| (format!("{folder}/{count}"), folder.repeat(count).into_bytes()))
}

pub(super) fn upload(cluster: &Cluster, folder: &str) {
    for (key, body) in list_objects(folder) {
        assert_eq!(signed::put(&cluster.nodes[0], &key, &body).status, 200, "{key}");
    }
}

pub(super) fn delete(cluster: &Cluster, folder: &str) {
    for (key, _) in list_objects(folder) {
        assert_eq!(signed::send(&cluster.nodes[0], "DELETE", &key, b"").status, 204, "{key}");
    }
}

fn make_snapshots(cluster: &Cluster) {
    for node in 0..cluster.nodes.len() {
        cluster.run_cli(node, &["meta", "snapshot"]);
    }
}

pub(super) fn wait_for_trash(cluster: &Cluster) {
    cluster.wait_until(|| {
        let undo = &cluster.call_admin(0, "GetClusterStatus")["undo"];
        if undo["trashSince"].is_string() { Ok(()) } else { Err(undo.to_string()) }
    });
}

/// Undoes the deletion of a folder, which must come back with an exit code of 0. Returns the plan.
fn undo(cluster: &Cluster, mews: &Path, node: usize, folder: &str) -> Value {
    let daemon = &cluster.nodes[node];
    let args = ["undo", BUCKET, "--since", "1d", "--prefix", folder, "--yes", "--json"];
    let output = cluster.run_program(mews, node, &args);
    assert!(output.status.success(), "{folder}: {output:?}");
    for (key, body) in list_objects(folder) {
        assert!(signed::get(daemon, &key).body == body, "{key} is not back: {output:?}");
    }
    let mut report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    report["plan"].take()
}

#[test]
#[ignore = "builds the release before, and runs a cluster"]
fn undo_works_during_and_after_a_rolling_upgrade() {
    let built = PREVIOUS_RELEASE.build();
    let old_mews = built.join("mews");
    let mews = programs::mews();
    let cluster = &mut Cluster::start(&["a", "b", "c"].map(|zone| (built.join("mewsd"), zone)));
    let folders = ["at-new", "at-old", "old-command", "upgraded"];
    wait_for_trash(cluster);
    upload(cluster, "in-snapshot");
    make_snapshots(cluster);
    delete(cluster, "in-snapshot");
    folders.iter().for_each(|folder| upload(cluster, folder));
    folders.iter().for_each(|folder| delete(cluster, folder));

    cluster.restart_with_binary(0, &programs::mewsd());
    cluster.wait_until_healthy();
    assert_eq!(undo(cluster, &mews, 0, "at-new")["hasTrash"], true);
    assert_eq!(undo(cluster, &mews, 1, "at-old")["hasTrash"], true);
    undo(cluster, &old_mews, 0, "old-command");

    for (node, daemon) in [(1, programs::mewsd_smol()), (2, programs::mewsd())] {
        cluster.restart_with_binary(node, &daemon);
        cluster.wait_until_healthy();
    }
    cluster.wait_for_level(Level::CURRENT);
    undo(cluster, &mews, 2, "upgraded");
    undo(cluster, &mews, 2, "in-snapshot");

    wait_for_trash(cluster);
    for (mews, folder) in [(&mews, "young"), (&old_mews, "also-young")] {
        upload(cluster, folder);
        delete(cluster, folder);
        undo(cluster, mews, 1, folder);
    }
}

#[test]
#[ignore = "builds the release before"]
fn undo_survives_a_downgrade() {
    let old = PREVIOUS_RELEASE.build().join("mewsd");
    let mews = programs::mews();
    let cluster = &mut Cluster::start(&[(programs::mewsd(), "a")]);
    wait_for_trash(cluster);
    upload(cluster, "in-snapshot");
    make_snapshots(cluster);
    upload(cluster, "in-trash");
    delete(cluster, "in-trash");

    cluster.restart_with_binary(0, &old);
    assert_eq!(signed::get(&cluster.nodes[0], "in-trash/10").status, 404);
    delete(cluster, "in-snapshot");
    wait_for_trash(cluster);
    upload(cluster, "downgraded");
    delete(cluster, "downgraded");
    assert!(!cluster.nodes[0].output().contains("ERROR"), "{}", cluster.nodes[0].output());

    cluster.restart_with_binary(0, &programs::mewsd());
    wait_for_trash(cluster);
    for folder in ["in-snapshot", "in-trash", "downgraded"] {
        undo(cluster, &mews, 0, folder);
    }
}
