//! A rolling upgrade from the real programs of the previous release.

use std::path::Path;

use mews_core::{level::Level, release::VERSION};
use serde_json::Value;

use super::{ADMIN_TOKEN, Cluster, ExtraConfig, restarts::keep_clients_busy};
use crate::{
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
        for line in COMMANDS {
            let output = self.run_program(mews, node, &Vec::from_iter(line.split(' ')));
            assert!(output.status.success(), "{} {line}: {output:?}", mews.display());
        }
    }

    fn read_level(&self, node: usize) -> Value {
        self.call_admin(node, "GetClusterStatus")["level"].clone()
    }

    pub(super) fn wait_for_level(&self, expected: Level) {
        for node in self.list_running() {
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

    pub(super) fn store_features(&self, node: usize, prefix: &str, level: Level) {
        features::store_all(&self.nodes[node], ADMIN_TOKEN, prefix, level);
    }

    /// Checks at each node what was stored under these prefixes.
    pub(super) fn verify_everywhere(&self, prefixes: &[&str], level: Level) {
        for node in &self.nodes[..3] {
            prefixes
                .iter()
                .for_each(|prefix| features::verify_all(node, ADMIN_TOKEN, prefix, level));
        }
    }
}

/// The configuration that [`features`] needs.
pub(super) fn configure_features() -> ExtraConfig {
    let key = ("MEWS_ENCRYPTION_KEY".to_owned(), "12".repeat(32));
    ExtraConfig { env_vars: vec![key], ..ExtraConfig::default() }
}

/// Three nodes with this daemon.
pub(super) fn start_cluster(daemon: &Path) -> Cluster {
    let nodes = ["a", "b", "c"].map(|zone| (daemon.to_owned(), zone));
    Cluster::start_with(&nodes, configure_features())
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
