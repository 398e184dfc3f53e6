//! Layout changes under load.

use super::{Cluster, load::WrittenObjects};
use crate::{lifecycle::expect_exit, programs};

/// Five nodes in three zones. One loses its disks, and a new one replaces it. Then a zone is added.
/// Clients continue meanwhile, and afterwards every node has all data.
#[test]
#[ignore = "runs a cluster"]
fn nodes_are_replaced_and_added_under_load() {
    let tokio = programs::mewsd;
    let smol = programs::mewsd_smol;
    let nodes = [(tokio(), "a"), (smol(), "b"), (tokio(), "c"), (smol(), "a"), (tokio(), "b")];
    let mut cluster = Cluster::start(&nodes);
    let mut written = WrittenObjects::default();
    written.write(&cluster, "calm", &[0, 1, 2, 3, 4]);

    cluster.kill(4);
    let emptied = cluster.nodes[4].dir().to_owned();
    for entry in std::fs::read_dir(&emptied).expect("it is there").flatten() {
        let path = entry.path();
        let removed =
            if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
        removed.expect("it can be removed");
    }
    let new = cluster.add_node(&smol());
    cluster.wait_for_peers(&[0, 1, 2, 3, new]);
    let load = [&cluster.nodes[0], &cluster.nodes[1], &cluster.nodes[2]];
    written.run_under_load(&load, "replaced", || {
        cluster.run_cli(0, &["node", "replace", &cluster.id(4), &cluster.id(new)]);
        cluster.run_cli(0, &["layout", "apply"]);
        // The old node will never acknowledge the new layout.
        let dead = cluster.id(4);
        cluster.run_cli(0, &["layout", "skip-dead-nodes", "--node", &dead, "--yes"]);
        cluster.wait_for_layout(3);
    });
    written.check(&cluster, &[0, 3, new]);

    let added = cluster.add_node(&tokio());
    cluster.wait_for_peers(&[0, 1, 2, 3, new, added]);
    let load = [&cluster.nodes[0], &cluster.nodes[1], &cluster.nodes[new]];
    written.run_under_load(&load, "added", || {
        cluster.assign_role(added, "d");
        cluster.run_cli(0, &["layout", "apply", "--wait"]);
        cluster.wait_for_layout(4);
    });
    written.check(&cluster, &[0, 1, 2, 3, new, added]);
}

#[test]
#[ignore = "runs a cluster"]
fn node_serves_without_its_data_disk_and_takes_a_new_one() {
    let mut cluster = Cluster::start(&super::mixed_nodes());
    let mut written = WrittenObjects::default();
    written.write(&cluster, "before", &[0, 1]);
    cluster.kill(1);
    let data = cluster.nodes[1].dir().join("data");
    std::fs::remove_dir_all(&data).expect("it can be removed");
    cluster.start_again(1);
    cluster.wait_for_peers(&[0, 1, 2]);
    written.write(&cluster, "without", &[1]);
    written.check(&cluster, &[1]);

    std::fs::create_dir(&data).expect("the node has not created it");
    expect_exit(&programs::mewsd(), &["init-disk", "--force", &data.display().to_string()], 0);
    cluster.wait_until(|| {
        let has_blocks = std::fs::read_dir(data.join("blocks")).is_ok_and(|it| it.count() > 0);
        has_blocks.ok_or_else(|| cluster.nodes[1].output())
    });
}

#[test]
#[ignore = "runs a cluster"]
fn running_node_fills_a_wiped_data_disk_again() {
    let cluster = Cluster::start(&super::mixed_nodes());
    let mut written = WrittenObjects::default();
    written.write(&cluster, "before", &[0, 1]);
    let data = cluster.nodes[1].dir().join("data");
    // Unlike a deletion, this cannot collide with a late write.
    std::fs::rename(&data, data.with_file_name("wiped")).expect("it can be moved");
    std::fs::create_dir(&data).expect("the node has not created it");
    expect_exit(&programs::mewsd(), &["init-disk", "--force", &data.display().to_string()], 0);
    cluster.wait_until(|| {
        let has_blocks = std::fs::read_dir(data.join("blocks")).is_ok_and(|it| it.count() > 0);
        has_blocks.ok_or_else(|| cluster.nodes[1].output())
    });
    let output = cluster.nodes[1].output();
    assert!(!output.contains("tmp is gone") && !output.contains("may be damaged"), "{output}");
}
