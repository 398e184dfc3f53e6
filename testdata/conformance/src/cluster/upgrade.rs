//! A rolling upgrade from the real programs of the previous release.

use std::{fs, path::Path, process::Command};

use mews_core::{daemon::plan, level::Level, placement::lineage::Lineage, release::VERSION};
use serde_json::Value;

use super::{ADMIN_TOKEN, Cluster, ExtraConfig, restarts::keep_clients_busy};
use crate::{
    daemon::Daemon,
    programs, signed,
    upgrade::{PREVIOUS_RELEASE, features},
};

/// Commands that each `mews` must be able to run with the daemon of the other release.
const COMMANDS: [&str; 22] = [
    "status",
    "health",
    "stats",
    "layout show",
    "layout history",
    "worker list",
    "block list-errors",
    "token list",
    "bucket create other",
    "key create other",
    "bucket allow other --key other --read --write",
    "bucket allow other --key other --read --prefix in/",
    "bucket deny other --key other --write",
    "bucket website other --allow",
    "bucket public other --read",
    "bucket set-quotas other --max-size 1G",
    "bucket versioning other --enable",
    "bucket info other",
    "bucket list",
    "key info other",
    "key delete other --yes",
    "bucket delete other --yes",
];

impl Cluster {
    /// Stops a node, and starts it with another daemon.
    pub(super) fn restart_with_binary(&mut self, node: usize, binary: &Path) {
        let daemon = &mut self.nodes[node];
        assert!(daemon.terminate().success(), "{}", daemon.output());
        daemon.set_binary(binary);
        self.start_again(node);
    }

    fn run_commands(&self, mews: &Path, node: usize) {
        let admin = format!("http://{}", self.nodes[node].admin());
        for line in COMMANDS {
            let mut command = Command::new(mews);
            command.args(["--admin", &admin, "--token", ADMIN_TOKEN]).args(line.split(' '));
            let output = command.output().expect("mews runs");
            assert!(output.status.success(), "{} {line}: {output:?}", mews.display());
        }
    }

    /// Below the level of the undo, `mews undo` fails, and names the export.
    fn expect_refused_undo(&self, node: usize) {
        let admin = format!("http://{}", self.nodes[node].admin());
        let mut command = Command::new(programs::mews());
        command.args(["--admin", &admin, "--token", ADMIN_TOKEN]);
        let output = command.args(["undo", "before-objects", "--since", "1h", "--yes"]).output();
        let output = output.expect("mews runs");
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains("(501)") && text.contains("mewsd export DIR --at"), "{text}");
    }

    fn read_level(&self, node: usize) -> Value {
        self.call_admin(node, "GetClusterStatus")["level"].clone()
    }

    pub(super) fn wait_for_level(&self, expected: Level) {
        for node in 0..3 {
            self.wait_until(|| {
                let level = self.read_level(node);
                (level["current"] == expected.0).ok_or_else(|| level.to_string())
            });
        }
    }

    /// Waits until the status names this node as one of too early a release.
    fn wait_for_refusal(&self, node: usize) {
        let version = PREVIOUS_RELEASE.version();
        let id = self.id(node);
        let is_refusal = |line: &str| {
            line.contains(&id[..16])
                && line.contains(&format!("runs {version}, but this cluster needs"))
        };
        self.wait_until(|| {
            let status = self.run_cli(0, &["status", "--verbose"]);
            status.lines().any(is_refusal).ok_or(status)
        });
    }

    fn store_features(&self, node: usize, prefix: &str, level: Level) {
        features::store_all(&self.nodes[node], ADMIN_TOKEN, prefix, level);
    }

    /// Checks at each node what was stored under these prefixes.
    fn verify_everywhere(&self, prefixes: &[&str], level: Level) {
        for node in &self.nodes[..3] {
            prefixes
                .iter()
                .for_each(|prefix| features::verify_all(node, ADMIN_TOKEN, prefix, level));
        }
    }
}

/// Three nodes with this daemon.
fn start_cluster(daemon: &Path) -> Cluster {
    let key = ("MEWS_ENCRYPTION_KEY".to_owned(), "12".repeat(32));
    let nodes = ["a", "b", "c"].map(|zone| (daemon.to_owned(), zone));
    Cluster::start_with(&nodes, ExtraConfig { env_vars: vec![key], ..ExtraConfig::default() })
}

#[test]
#[ignore = "builds the release before, and runs a cluster"]
fn a_rolling_upgrade_fails_no_request() {
    let built = PREVIOUS_RELEASE.build();
    let old = built.join("mewsd");
    let old_level = PREVIOUS_RELEASE.level;
    let mut cluster = start_cluster(&old);
    cluster.store_features(0, "before", old_level);

    keep_clients_busy(&mut cluster, |cluster| {
        cluster.restart_with_binary(0, &programs::mewsd());
        cluster.wait_until_healthy();
        cluster.store_features(0, "at-new", old_level);
        // Both releases have the same storage format, so the way back needs no restore.
        for (node, daemon) in [(0, &old), (2, &programs::mewsd_smol()), (0, &programs::mewsd())] {
            cluster.restart_with_binary(node, daemon);
            cluster.wait_until_healthy();
        }
    });
    cluster.store_features(1, "at-old", old_level);
    let prefixes = ["before", "at-new", "at-old"];
    cluster.verify_everywhere(&prefixes, old_level);
    cluster.run_commands(&programs::mews(), 1);
    cluster.run_commands(&built.join("mews"), 0);
    assert_eq!(cluster.read_level(0)["current"], old_level.0);
    let status = cluster.run_cli(0, &["status", "--verbose"]);
    let waits =
        format!("({:.16}) runs {}; upgrade it first", cluster.id(1), PREVIOUS_RELEASE.version());
    assert!(status.contains(&waits) && status.contains(VERSION), "{status}");

    keep_clients_busy(&mut cluster, |cluster| {
        cluster.restart_with_binary(1, &programs::mewsd());
        cluster.wait_for_level(Level::CURRENT);
    });
    cluster.verify_everywhere(&prefixes, old_level);
    cluster.store_features(1, "after", Level::CURRENT);
    cluster.verify_everywhere(&["after"], Level::CURRENT);

    // A node that goes back too late is refused. It takes no write, and loses nothing.
    assert!(cluster.nodes[2].terminate().success());
    cluster.nodes[2].set_binary(&old);
    cluster.nodes[2].start_again();
    cluster.wait_for_refusal(2);
    assert_eq!(signed::send(&cluster.nodes[2], "PUT", "too-late", b"x").status, 503);
    cluster.restart_with_binary(2, &programs::mewsd());
    cluster.wait_until_healthy();
    cluster.wait_for_level(Level::CURRENT);
    cluster.verify_everywhere(&["after"], Level::CURRENT);

    let late = cluster.add_node(&old);
    cluster.wait_for_refusal(late);
    assert_eq!(cluster.call_admin(late, "GetClusterStatus")["layoutVersion"], 0);
}

/// Sets the level in the saved layout of a stopped node, as if its cluster had never had a higher one.
fn lower_level(node: &Daemon, level: Level) {
    let file = node.dir().join(plan::META_DIR).join(plan::LAYOUT_FILE);
    let mut history = Lineage::decode(&fs::read(&file).expect("a file")).expect("a layout");
    history.cap_levels(level);
    fs::write(file, history.encode()).expect("a writable file");
}

#[test]
#[ignore = "builds the release before, and runs a cluster"]
fn a_rolling_upgrade_from_a_lower_level_fails_no_request() {
    let old = PREVIOUS_RELEASE.build().join("mewsd");
    for level in (Level::OLDEST_PEER.0..PREVIOUS_RELEASE.level.0).map(Level) {
        // A gateway that stays down keeps the level from rising.
        let mut cluster = start_cluster(&old);
        let gateway = cluster.add_node(&old);
        cluster.wait_for_peers(&[0, 1, 2, gateway]);
        let id = cluster.id(gateway);
        cluster.run_cli(0, &["layout", "assign", &id, "--zone", "a", "--gateway"]);
        cluster.run_cli(0, &["layout", "apply", "--wait"]);
        for node in &mut cluster.nodes {
            assert!(node.terminate().success(), "{}", node.output());
            lower_level(node, level);
        }
        let mut gateway = cluster.nodes.pop().expect("the gateway");
        (0..3).for_each(|node| cluster.start_again(node));
        cluster.wait_until_healthy();
        cluster.wait_for_level(level);
        cluster.store_features(0, "before", level);

        keep_clients_busy(&mut cluster, |cluster| {
            for node in 0..3 {
                cluster.restart_with_binary(node, &programs::mewsd());
                cluster.wait_until_healthy();
                cluster.store_features(node, &format!("at-{node}"), level);
            }
            cluster.wait_for_level(level);
            if level < Level(6) {
                cluster.expect_refused_undo(0);
            }
            gateway.set_binary(&programs::mewsd());
            cluster.nodes.push(gateway);
            cluster.start_again(3);
            cluster.wait_for_level(Level::CURRENT);
        });
        cluster.verify_everywhere(&["before", "at-0", "at-1", "at-2"], level);
        cluster.store_features(1, "after", Level::CURRENT);
        cluster.verify_everywhere(&["after"], Level::CURRENT);
    }
}
