//! The clusters in `testdata/clusters`: three nodes of an earlier release, which were killed. The
//! last node was killed first, and has missed writes and deletions that the others acknowledged.
//!
//! `BLESS=1` writes a missing cluster with the release's own programs.

use std::{fs, path::Path};

use mews_core::{daemon::plan, id::Hash, level::Level};

use super::{
    Cluster, ExtraConfig,
    load::retry_until_status,
    mixed_nodes,
    upgrade::{configure_features, start_cluster},
};
use crate::{
    backup::find_elements,
    daemon::Daemon,
    upgrade::{
        Release,
        features::make_content,
        packed::{list_files, pack_folder, unpack_folder},
    },
};

/// The node that has missed writes.
const STALE_NODE: usize = 2;

/// The features up to this level are stored again without the stale node. Some later ones need an
/// answer of each node.
const MISSED_LEVEL: Level = Level(2);

/// An object's key, its size when the stale node was killed, and its size in the end. The size
/// determines the content.
type History = (&'static str, Option<usize>, Option<usize>);

/// In the order of a listing. A small object is stored in its row, a large one in a block.
const OBJECTS: [History; 8] = [
    ("added/large", None, Some(21_000)),
    ("added/small", None, Some(21)),
    ("deleted/large", Some(22_000), None),
    ("deleted/small", Some(22), None),
    ("kept/large", Some(23_000), Some(23_000)),
    ("kept/small", Some(23), Some(23)),
    ("replaced/large", Some(24_000), Some(25_000)),
    ("replaced/small", Some(24), Some(25)),
];

fn record_cluster(release: Release, packed: &Path) {
    let mut cluster = start_cluster(&release.build().join("mewsd"));
    cluster.store_features(0, "old", release.level);
    // Write through the node that will be stale, so that it is sure to have these objects.
    for (key, before, _) in OBJECTS {
        let Some(size) = before else { continue };
        retry_until_status(&cluster.nodes[STALE_NODE], "PUT", key, &make_content(size), 200);
    }
    cluster.verify_everywhere(&["old"], release.level);

    cluster.kill(STALE_NODE);
    cluster.store_features(1, "missed", MISSED_LEVEL);
    for (key, _, after) in OBJECTS.into_iter().filter(|(_, before, after)| before != after) {
        match after {
            Some(size) => {
                retry_until_status(&cluster.nodes[0], "PUT", key, &make_content(size), 200)
            }
            None => retry_until_status(&cluster.nodes[0], "DELETE", key, b"", 204),
        };
    }
    cluster.kill(0);
    cluster.kill(1);
    for (number, node) in cluster.nodes.iter().enumerate() {
        // Leave the configuration out of the sample, because its paths and ports are those of this
        // run.
        fs::remove_file(node.dir().join(plan::CONFIG_FILE)).expect("a configuration");
        pack_folder(node.dir(), &packed.join(format!("node-{number}")));
    }
}

/// Removes the addresses from a node's file of peers, because other programs may have their ports
/// by now. The rest stays, since the peers' counters in it tell a node whether it has lost rows.
fn forget_addresses(dir: &Path) {
    let path = dir.join(plan::META_DIR).join(plan::PEERS_FILE);
    let recorded = fs::read(&path).expect("a file of peers");
    let (format, body) = recorded.split_first().expect("a format");
    let mut peers: Vec<ciborium::Value> = ciborium::from_reader(body).expect("a list");
    for (name, value) in peers.iter_mut().flat_map(|peer| peer.as_map_mut().expect("a peer")) {
        if name.as_text() == Some("a") {
            value.as_array_mut().expect("a list of addresses").clear();
        }
    }
    let mut bytes = vec![*format];
    ciborium::into_writer(&peers, &mut bytes).expect("bytes in memory");
    assert!(!String::from_utf8_lossy(&bytes).contains("127."), "an address is left: {peers:?}");
    fs::write(path, bytes).expect("a writable file");
}

fn has_block(dir: &Path, size: usize) -> bool {
    let name = Hash::of(&make_content(size)).to_string();
    let files = list_files(&dir.join(plan::DATA_DIR).join("blocks"));
    files.iter().any(|file| file.to_string_lossy().contains(&name))
}

/// Starts the first `count` nodes of a release's recorded cluster with the daemons of this one.
fn start_upgraded(release: Release, count: usize) -> Cluster {
    let packed = release.find_sample("clusters/", |packed| record_cluster(release, packed));
    // The sample's open uploads get older with each day, and the nodes would abort them as idle.
    let options = r#"abort_idle_uploads_after = "never""#.to_owned();
    let mut cluster = Cluster::new(ExtraConfig { options, ..configure_features() });
    for (number, (binary, _)) in mixed_nodes()[..count].iter().enumerate() {
        let dir = unpack_folder(&packed.join(format!("node-{number}")));
        assert!(has_block(dir.path(), 22_000), "node {number} lacks the deleted object");
        assert_eq!(has_block(dir.path(), 21_000), number != STALE_NODE, "node {number}");
        forget_addresses(dir.path());
        cluster.launch(binary, dir);
    }
    cluster
}

fn check_objects(node: &Daemon) {
    for (key, _, after) in OBJECTS {
        let status = if after.is_some() { 200 } else { 404 };
        let body = retry_until_status(node, "GET", key, b"", status).body;
        assert!(after.is_none_or(|size| body == make_content(size)), "{key} differs");
    }
    let listing = retry_until_status(node, "GET", "?list-type=2", b"", 200).body;
    let expected = OBJECTS.iter().filter_map(|(key, _, after)| after.and(Some(*key)));
    assert_eq!(find_elements(&String::from_utf8_lossy(&listing), "Key"), Vec::from_iter(expected));
}

fn check_acknowledged_writes(release: Release) {
    let cluster = start_upgraded(release, 3);
    // The stale node first, so that no read at another node has repaired it.
    cluster.nodes.iter().rev().for_each(check_objects);
    cluster.verify_everywhere(&["old"], release.level);
    cluster.verify_everywhere(&["missed"], MISSED_LEVEL);
    cluster.wait_for_level(Level::CURRENT);
    for node in &cluster.nodes {
        assert!(!node.output().contains("ERROR"), "{}", node.output());
    }
}

/// No client reads before the stale node is alone, because a read would repair its rows.
fn check_own_copies(release: Release) {
    let mut cluster = start_upgraded(release, 3);
    cluster.wait_for_level(Level::CURRENT);
    cluster.wait_until_healed(STALE_NODE);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.start_again_in_mode(STALE_NODE, "degraded");
    check_objects(&cluster.nodes[STALE_NODE]);
}

#[test]
#[ignore = "left to .ci/run"]
fn cluster_of_0_2_0_serves_all_acknowledged_writes_at_each_node() {
    check_acknowledged_writes(Release::find("0.2.0"));
}

#[test]
#[ignore = "left to .ci/run"]
fn cluster_of_0_7_0_serves_all_acknowledged_writes_at_each_node() {
    check_acknowledged_writes(Release::find("0.7.0"));
}

#[test]
#[ignore = "left to .ci/run"]
fn stale_node_of_0_2_0_gets_its_own_copies() {
    check_own_copies(Release::find("0.2.0"));
}

#[test]
#[ignore = "left to .ci/run"]
fn stale_node_of_0_7_0_gets_its_own_copies() {
    check_own_copies(Release::find("0.7.0"));
}

#[test]
#[ignore = "left to .ci/run"]
fn node_that_never_returns_can_be_removed_after_the_upgrade() {
    let cluster = start_upgraded(Release::find("0.7.0"), 2);
    cluster.nodes.iter().for_each(check_objects);
    let status = cluster.call_admin(0, "GetClusterStatus");
    let mut nodes = status["nodes"].as_array().unwrap().iter();
    let absent = nodes.find(|node| node["isUp"] == false).unwrap()["id"].as_str().unwrap();
    cluster.run_cli(0, &["node", "remove", absent, "--destroyed", "--yes", "--no-wait"]);
    cluster.wait_for_level(Level::CURRENT);
    cluster.nodes.iter().for_each(check_objects);
}
