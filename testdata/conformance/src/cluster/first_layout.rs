//! A cluster that is founded by its first layout, without a quickstart.

use std::path::Path;

use super::{
    Cluster, ExtraConfig,
    undo_upgrade::{delete, list_objects, upload, wait_for_trash},
};
use crate::{
    daemon::{ACCESS_KEY, BUCKET, SECRET_KEY},
    signed,
};

test_both_daemons! {
    undo_works_if_a_node_was_off_at_the_first_layout,
}

fn undo_works_if_a_node_was_off_at_the_first_layout(binary: &Path) {
    let mut cluster = Cluster::new(ExtraConfig::default());
    let nodes = [(); 3].map(|()| cluster.add_node(binary));
    cluster.wait_for_peers(&nodes);
    for (node, zone) in nodes.into_iter().zip(["a", "b", "c"]) {
        cluster.assign_role(node, zone);
    }
    cluster.kill(2);
    cluster.wait_until(|| {
        let health = cluster.call_admin(0, "GetClusterHealth");
        (health["connectedNodes"] == 2).ok_or_else(|| health.to_string())
    });
    cluster.run_cli(0, &["layout", "apply"]);

    cluster.wait_until(|| {
        let health = cluster.call_admin(0, "GetClusterHealth");
        (health["status"] == "degraded").ok_or_else(|| health.to_string())
    });
    cluster.run_cli(0, &["bucket", "create", BUCKET]);
    cluster.run_cli(0, &["key", "import", ACCESS_KEY, SECRET_KEY]);
    cluster.run_cli(0, &["bucket", "allow", BUCKET, "--key", ACCESS_KEY, "--read", "--write"]);
    wait_for_trash(&cluster);
    upload(&cluster, "photos");
    delete(&cluster, "photos");

    // The exit code is 1, because the absent node might know of further deletions.
    let undo = ["undo", BUCKET, "--since", "1h", "--yes"];
    let output = cluster.run_program(&cluster.nodes[0].mews(), 0, &undo);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for (key, body) in list_objects("photos") {
        assert!(signed::get(&cluster.nodes[1], &key).body == body, "{key} is not back: {output:?}");
    }
}
