//! A rolling upgrade from the real programs of the previous release.

use std::{path::Path, process::Command};

use mews_core::{level::Level, release::VERSION, store::redb::Format};
use serde_json::Value;

use super::{ADMIN_TOKEN, Cluster, ExtraConfig, restarts::keep_clients_busy};
use crate::{
    lifecycle::run_to_exit,
    programs,
    upgrade::{PREVIOUS_RELEASE, features, stores::list_upgrade_snapshots},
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
    /// Stops a node, and starts it with another daemon. `meanwhile` runs while it is down.
    fn restart_with_binary(&mut self, node: usize, binary: &Path, meanwhile: impl FnOnce(&Path)) {
        let daemon = &mut self.nodes[node];
        assert!(daemon.terminate().success(), "{}", daemon.output());
        meanwhile(daemon.dir());
        daemon.set_binary(binary);
        self.start_again(node);
    }

    /// Waits as the documentation says before the next node is stopped.
    fn wait_until_healthy(&self) {
        for node in 0..3 {
            self.wait_until(|| {
                let health = self.call_admin(node, "GetClusterHealth");
                let is_whole = health["partitionsAllOk"] == health["partitions"];
                is_whole.then_some(()).ok_or_else(|| health.to_string())
            });
        }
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

    fn read_level(&self, node: usize) -> Value {
        self.call_admin(node, "GetClusterStatus")["level"].clone()
    }

    /// Checks at each node what was stored under these prefixes.
    fn verify_everywhere(&self, prefixes: &[&str], level: Level) {
        for node in &self.nodes[..3] {
            prefixes.iter().for_each(|prefix| features::verify_all(node.s3(), prefix, level));
        }
    }
}

/// Downgrades node 0 by the steps in the documentation.
fn downgrade_first_node(cluster: &mut Cluster, old: &Path) {
    cluster.restart_with_binary(0, old, |dir| {
        let (config, snapshots) = (dir.join("mews.toml"), list_upgrade_snapshots(dir));
        let config = config.to_str().expect("a plain path");
        let started = run_to_exit(old, &["serve", "--config", config]);
        let refusal = format!("has format {}", Format::CURRENT);
        assert!(String::from_utf8_lossy(&started.stderr).contains(&refusal), "{started:?}");
        let restored = run_to_exit(old, &["restore", "--config", config, "--from", &snapshots[0]]);
        assert!(restored.status.success(), "{restored:?}");
    });
}

#[test]
#[ignore = "builds the release before, and runs a cluster"]
fn a_rolling_upgrade_fails_no_request() {
    let built = PREVIOUS_RELEASE.build();
    let (old, old_level) = (built.join("mewsd"), PREVIOUS_RELEASE.level);
    let key = ("MEWS_ENCRYPTION_KEY".to_owned(), "12".repeat(32));
    let nodes = ["a", "b", "c"].map(|zone| (old.clone(), zone));
    let mut cluster =
        Cluster::start_with(&nodes, ExtraConfig { env_vars: vec![key], ..ExtraConfig::default() });
    features::store_all(cluster.nodes[0].s3(), "before", old_level);

    keep_clients_busy(&mut cluster, |cluster| {
        cluster.restart_with_binary(0, &programs::mewsd(), |_| {});
        cluster.wait_until_healthy();
        features::store_all(cluster.nodes[0].s3(), "at-new", old_level);
        downgrade_first_node(cluster, &old);
        cluster.wait_until_healthy();
        for (node, daemon) in [(2, programs::mewsd_smol()), (0, programs::mewsd())] {
            cluster.restart_with_binary(node, &daemon, |_| {});
            cluster.wait_until_healthy();
        }
    });
    features::store_all(cluster.nodes[1].s3(), "at-old", old_level);
    let prefixes = ["before", "at-new", "at-old"];
    cluster.verify_everywhere(&prefixes, old_level);
    cluster.run_commands(&programs::mews(), 1);
    cluster.run_commands(&built.join("mews"), 0);
    assert_eq!(cluster.read_level(0)["current"], old_level.0);
    let status = cluster.run_cli(0, &["status"]);
    let waits =
        format!("({:.16}) runs {}; upgrade it first", cluster.id(1), PREVIOUS_RELEASE.version());
    assert!(status.contains(&waits) && status.contains(VERSION), "{status}");

    keep_clients_busy(&mut cluster, |cluster| {
        cluster.restart_with_binary(1, &programs::mewsd(), |_| {});
        for node in 0..3 {
            cluster.wait_until(|| {
                let level = cluster.read_level(node);
                (level["current"] == Level::CURRENT.0)
                    .then_some(())
                    .ok_or_else(|| level.to_string())
            });
        }
    });
    cluster.verify_everywhere(&prefixes, old_level);
    features::store_all(cluster.nodes[1].s3(), "after", Level::CURRENT);
    cluster.verify_everywhere(&["after"], Level::CURRENT);

    let late = cluster.add_node(&old);
    cluster.wait_until(|| {
        let status = cluster.run_cli(0, &["status"]);
        status.contains("but this cluster needs").then_some(()).ok_or(status)
    });
    assert_eq!(cluster.call_admin(late, "GetClusterStatus")["layoutVersion"], 0);
}
