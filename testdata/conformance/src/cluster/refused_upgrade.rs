//! Clusters that must be stopped for their upgrade, and are upgraded node by node anyway.
//!
//! The upgraded nodes refuse the others, which keep running. An operator who declared those
//! destroyed would split the cluster, so no upgraded node may accept or suggest that.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Output,
};

use mews_core::{daemon::plan, level::Level, placement::lineage::Lineage};

use super::{
    Cluster,
    load::{UNCERTAIN_KEY, WrittenObjects},
    upgrade::start_cluster,
};
use crate::{
    daemon::Daemon,
    lifecycle::run_to_exit,
    programs, signed,
    upgrade::{PREVIOUS_RELEASE, Release},
};

const INSTRUCTION: &str = "stop all nodes, upgrade them, and start them";

/// The saved level of the cluster that is held back.
const HELD_LEVEL: Level = Level(7);

/// The commands with which an operator looks for the cause of a problem.
const REPORTS: [&str; 7] = [
    "status",
    "status --verbose",
    "health",
    "node list",
    "fix",
    "fix --json",
    "json-api GetClusterStatus",
];

fn join_output(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

impl Cluster {
    /// Runs the `mews` of this release. Returns whether it has succeeded, and all that it printed.
    fn try_command(&self, node: usize, line: &str) -> (bool, String) {
        let output = self.run_program(&programs::mews(), node, &Vec::from_iter(line.split(' ')));
        let text = join_output(&output);
        println!("node {node}: mews {line}: {}\n{text}", output.status);
        (output.status.success(), text)
    }

    /// Waits until an upgraded node has met these nodes of an earlier release, and refuses them.
    fn wait_for_refusals(&self, node: usize, refused: &[usize], release: Release) {
        let cause = format!("runs {}, ", release.version());
        self.wait_until(|| {
            let status = self.run_cli(node, &["status", "--verbose"]);
            let is_named = |other: &usize| {
                let id = self.id(*other);
                status.lines().any(|line| line.contains(&id[..16]) && line.contains(&cause))
            };
            refused.iter().all(is_named).ok_or(status)
        });
    }

    /// Checks that an upgraded node names the way out, and no other one.
    fn check_advice(&self, node: usize, release: Release) {
        for line in REPORTS {
            let (_, text) = self.try_command(node, line);
            assert!(!text.contains("--destroyed"), "mews {line}: {text}");
        }
        let status = self.run_cli(node, &["status"]).to_lowercase();
        assert!(status.contains(release.version()) && status.contains(INSTRUCTION), "{status}");
    }

    /// Checks that an upgraded node gives up none of the nodes that it refuses.
    fn check_no_loss_is_accepted(&self, node: usize, refused: &[usize]) {
        let read_version = || self.call_admin(node, "GetClusterStatus")["layoutVersion"].take();
        let version = read_version();
        for id in refused.iter().map(|other| self.id(*other)) {
            for line in [
                format!("node remove {id} --yes"),
                format!("node remove {id} --destroyed --yes"),
                format!("node replace {id} --destroyed --yes"),
                format!("layout recover {id} --yes"),
            ] {
                let (is_accepted, text) = self.try_command(node, &line);
                let is_explained = text.contains(INSTRUCTION) && !text.contains("--destroyed");
                assert!(!is_accepted && is_explained, "mews {line}: {text}");
            }
        }
        assert_eq!(read_version(), version);
    }

    /// Upgrades a node. Afterwards, all upgraded nodes must refuse the later ones of the first
    /// `count` nodes, which still run `release`.
    fn upgrade_apart(&mut self, node: usize, count: usize, release: Release) {
        self.restart_with_binary(node, &programs::mewsd());
        let refused = Vec::from_iter(node + 1..count);
        for upgraded in 0..=node {
            self.wait_for_refusals(upgraded, &refused, release);
            self.check_advice(upgraded, release);
            self.check_no_loss_is_accepted(upgraded, &refused);
        }
    }

    fn assert_write_is_refused(&self, node: usize) {
        assert_eq!(signed::put(&self.nodes[node], UNCERTAIN_KEY, b"x").status, 503, "node {node}");
    }
}

#[test]
#[ignore = "builds an earlier release, and runs a cluster"]
fn three_nodes_of_0_9_0_lose_no_write_when_upgraded_one_by_one() {
    let release = Release::find("0.9.0");
    let mut cluster = start_cluster(&release.build().join("mewsd"));
    let mut written = WrittenObjects::default();
    cluster.store_features(0, "before", release.level);
    written.write(&cluster, "before", &[0, 1, 2]);

    cluster.upgrade_apart(0, 3, release);
    cluster.assert_write_is_refused(0);
    written.write(&cluster, "at-old", &[1, 2]);
    written.check(&cluster, &[1, 2]);

    cluster.upgrade_apart(1, 3, release);
    cluster.assert_write_is_refused(2);
    written.write(&cluster, "at-new", &[0, 1]);
    written.check(&cluster, &[0, 1]);

    cluster.restart_with_binary(2, &programs::mewsd_smol());
    cluster.wait_for_level(Level::CURRENT);
    written.write(&cluster, "after", &[0, 1, 2]);
    written.check(&cluster, &[0, 1, 2]);
    cluster.verify_everywhere(&["before"], release.level);
}

#[test]
#[ignore = "builds an earlier release, and runs a cluster"]
fn two_nodes_of_0_9_0_lose_no_write_when_upgraded_one_by_one() {
    let release = Release::find("0.9.0");
    let old = release.build().join("mewsd");
    let mut cluster = Cluster::start(&[(old.clone(), "a"), (old, "b")]);
    let mut written = WrittenObjects::default();
    written.write(&cluster, "before", &[0, 1]);

    // With two copies, a read needs one node, and a write both.
    cluster.upgrade_apart(0, 2, release);
    (0..2).for_each(|node| cluster.assert_write_is_refused(node));
    written.check(&cluster, &[0, 1]);

    cluster.restart_with_binary(1, &programs::mewsd());
    cluster.wait_for_level(Level::CURRENT);
    written.write(&cluster, "after", &[0, 1]);
    written.check(&cluster, &[0, 1]);
}

fn find_layout_file(node: &Daemon) -> PathBuf {
    node.dir().join(plan::META_DIR).join(plan::LAYOUT_FILE)
}

fn read_lineage(node: &Daemon) -> Lineage {
    Lineage::decode(&fs::read(find_layout_file(node)).expect("a file")).expect("a layout")
}

fn assert_level_is_held(nodes: &[Daemon]) {
    for lineage in nodes.iter().map(read_lineage) {
        assert_eq!([lineage.level(), lineage.required_level()], [HELD_LEVEL; 2]);
    }
}

/// Three nodes of the previous release, and a gateway that is down and so keeps their level low.
fn start_held_back_cluster() -> Cluster {
    let old = PREVIOUS_RELEASE.build().join("mewsd");
    let mut cluster = start_cluster(&old);
    let gateway = cluster.add_node(&old);
    cluster.wait_for_peers(&[0, 1, 2, gateway]);
    cluster.run_cli(0, &["layout", "assign", &cluster.id(gateway), "--zone", "a", "--gateway"]);
    cluster.run_cli(0, &["layout", "apply", "--wait"]);
    cluster.wait_for_layout(3);
    for node in &mut cluster.nodes {
        assert!(node.terminate().success(), "{}", node.output());
    }
    cluster.net.set_pid(gateway, None);
    for node in &cluster.nodes {
        let mut lineage = read_lineage(node);
        lineage.cap_levels(HELD_LEVEL);
        fs::write(find_layout_file(node), lineage.encode()).expect("a writable file");
    }
    (0..3).for_each(|node| cluster.start_again(node));
    cluster.wait_until_healthy();
    cluster.wait_for_level(HELD_LEVEL);
    cluster
}

#[test]
#[ignore = "builds the release before, and runs a cluster"]
fn held_back_cluster_keeps_its_level_and_its_writes_when_upgraded_one_by_one() {
    let mut cluster = start_held_back_cluster();
    let mut written = WrittenObjects::default();
    cluster.store_features(0, "before", HELD_LEVEL);
    written.write(&cluster, "before", &[0, 1, 2]);

    cluster.upgrade_apart(0, 3, PREVIOUS_RELEASE);
    cluster.assert_write_is_refused(0);
    written.write(&cluster, "at-old", &[1, 2]);
    assert_level_is_held(&cluster.nodes);

    cluster.upgrade_apart(1, 3, PREVIOUS_RELEASE);
    cluster.assert_write_is_refused(2);
    written.write(&cluster, "at-new", &[0, 1]);
    assert_level_is_held(&cluster.nodes);

    // The features of the previous release work, although the gateway still holds the level back.
    cluster.restart_with_binary(2, &programs::mewsd_smol());
    cluster.wait_until_healthy();
    written.check(&cluster, &[0, 1, 2]);
    cluster.verify_everywhere(&["before"], HELD_LEVEL);
    cluster.store_features(2, "after", PREVIOUS_RELEASE.level);
    assert_level_is_held(&cluster.nodes);

    cluster.nodes[3].set_binary(&programs::mewsd());
    cluster.start_again(3);
    cluster.wait_for_level(Level::CURRENT);
    written.check(&cluster, &[0, 1, 2, 3]);
    cluster.verify_everywhere(&["after"], PREVIOUS_RELEASE.level);
}

/// Lets a machine of this release join, without running it afterwards.
fn join_machine(dir: &Path, token: &str) -> Output {
    let dir = dir.display().to_string();
    let mut args = vec!["join", token, "--no-serve", "--name", "newcomer", "--dir", &dir];
    for address in ["--s3-addr", "--rpc-addr", "--web-addr", "--admin-addr"] {
        args.extend([address, "127.0.0.1:0"]);
    }
    run_to_exit(&programs::mewsd(), &args)
}

#[test]
#[ignore = "builds the release before, and runs a cluster"]
fn join_to_a_held_back_cluster_gives_no_role_until_that_is_upgraded() {
    let mut cluster = start_held_back_cluster();
    // Invite to the node's own address, because the proxy passes only connections of the cluster's
    // nodes.
    let address = cluster.configs[0].rpc.to_string();
    let invitation = cluster.run_cli(0, &["node", "invite", "--address", &address, "--json"]);
    let invitation: serde_json::Value = serde_json::from_str(&invitation).expect("JSON");
    let token = invitation["token"].as_str().expect("a token");
    let layout = cluster.call_admin(0, "GetClusterLayout");
    let machine = tempfile::tempdir().expect("a folder");

    let refused = join_machine(machine.path(), token);
    let text = join_output(&refused);
    println!("{text}");
    assert!(!refused.status.success() && text.to_lowercase().contains(INSTRUCTION), "{text}");
    assert_eq!(cluster.call_admin(0, "GetClusterLayout"), layout);
    assert_level_is_held(&cluster.nodes);

    for node in &mut cluster.nodes[..3] {
        assert!(node.terminate().success(), "{}", node.output());
    }
    for node in 0..4 {
        cluster.nodes[node].set_binary(&programs::mewsd());
        cluster.start_again(node);
    }
    cluster.wait_for_level(Level::CURRENT);
    let joined = join_machine(machine.path(), token);
    assert!(joined.status.success(), "{}", join_output(&joined));
    assert_ne!(cluster.call_admin(0, "GetClusterLayout"), layout);
}
