//! Commands for the cluster: status, nodes, layout, repairs, workers, blocks, snapshots.

use std::{
    io::Write,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use super::Keeper;
use crate::signed;

test_both_daemons! {
    status_and_health_report_a_healthy_node,
    nodes_are_managed,
    layout_changes_are_staged_and_applied,
    workers_and_repairs_are_controlled,
    blocks_are_inspected_and_purged,
    json_api_makes_any_call,
    connection_errors_name_the_option_to_check,
}

fn id(keeper: &Keeper) -> String {
    keeper.json(&["node", "id"])["id"].as_str().expect("an id").to_owned()
}

fn status_and_health_report_a_healthy_node(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.hears(&["status"], "All data can be read and written");
    keeper.hears(&["status"], "Layout version 1.\n");
    keeper.hears(&["status"], "Each object has 1 copy");
    assert_eq!(keeper.json(&["status"])["layoutVersion"], 1);
    keeper.hears(&["health"], "healthy: ");
    assert_eq!(keeper.says(&["health", "-q"]), "");
    assert_eq!(keeper.json(&["health"])["status"], "healthy");
    assert!(!keeper.says(&["stats"]).is_empty());
}

fn nodes_are_managed(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let id = id(keeper);
    keeper.hears(&["node", "id"], &format!("{id}@127.0.0.1:"));
    let asked = Instant::now();
    keeper.is_refused(&["node", "connect", "127.0.0.1:1"], 1, "127.0.0.1:1: Connection refused");
    assert!(asked.elapsed() < Duration::from_secs(4), "it waits for what has failed");
    let unknown = "0".repeat(64);
    keeper.is_refused(&["node", "replace", &id[..8], &unknown], 1, "0000");
    keeper.is_refused(&["node", "forget", &id[..8]], 1, "use --admin with another node");
    keeper.hears(&["node", "drain", &id[..8]], "leaves");
    keeper.hears(&["layout", "revert"], "No staged changes.");
    keeper.is_refused(&["node", "drain", "nobody"], 1, "no node matches nobody");
}

fn layout_changes_are_staged_and_applied(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let id = id(keeper);
    let node = &id[..8];
    keeper.hears(&["layout", "show"], "Layout version 1: 1 copy");
    keeper.hears(&["layout", "assign", node, "--zone", "attic", "--tag", "ssd"], "Staged:");
    keeper.hears(&["layout", "config", "--redundancy", "1"], "at least 1 zone");
    keeper.hears(&["layout", "plan"], "mews layout apply --version 2");
    keeper.is_refused(&["layout", "apply", "--version", "7"], 1, "then apply version 2");
    keeper.hears(&["layout", "apply", "--version", "2", "--wait"], "Layout change complete.");
    keeper.hears(&["layout", "history"], "Current");
    keeper.hears(&["layout", "config", "--primary-zone", "attic"], "primary zone attic");
    keeper.is_refused(&["layout", "plan"], 1, "`attic` cannot be the primary zone");
    keeper.hears(&["layout", "config", "--no-primary-zone"], "256 partitions\n");
    keeper.hears(&["layout", "remove", node], "leaves");
    keeper.hears(&["layout", "revert"], "No staged changes.");
    keeper.is_refused(&["layout", "skip-dead-nodes"], 1, "no node with a role is down");
    let dead = "1".repeat(64);
    let skip = ["layout", "skip-dead-nodes", "--node", &dead];
    keeper.is_refused(&skip, 2, "add --yes to confirm");
    keeper.is_refused(&["layout", "recover"], 2, "missing lost nodes");
    keeper.is_refused(
        &["layout", "recover", node, "--yes"],
        1,
        "is up, so it cannot be removed as lost",
    );
    keeper.is_refused(&["layout", "config"], 2, "nothing to change");
}

fn workers_and_repairs_are_controlled(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.hears(&["worker", "list"], "scrub");
    keeper.hears(&["worker", "list", "--errors"], "None.");
    keeper.hears(&["worker", "info", "scrub"], "progress");
    keeper.is_refused(&["worker", "info", "frob"], 1, "no worker matches frob");
    keeper.hears(&["worker", "get"], "pace ");
    keeper.hears(&["worker", "set", "pace", "fast"], "Set pace to fast.");
    keeper.hears(&["worker", "get", "pace"], "fast");
    keeper.is_refused(&["worker", "set", "pace", "breakneck"], 1, "idle, normal, fast");
    keeper.hears(&["meta", "snapshot"], "snapshot");
    // Before there is other work that it would wait for.
    keeper.hears(&["repair", "uploads", "--node", "*", "--wait"], "Repair complete.");
    for what in ["tables", "blocks", "versions", "block-refs", "counters", "rebalance"] {
        keeper.hears(&["repair", what], "Repair started. See `mews worker list`.");
    }
    keeper.is_refused(&["repair", "hand-over"], 1, "no rows to hand over");
    keeper.hears(&["repair", "scrub", "start"], "Repair started.");
    keeper.hears(&["repair", "scrub", "pause"], "Scrub paused");
    keeper.hears(&["repair", "scrub", "resume"], "Scrub resumed");
    keeper.is_refused(&["repair", "everything"], 2, "available: tables, blocks");
    keeper.is_refused(&["repair", "tables", "pause"], 2, "does not support pause");
}

fn blocks_are_inspected_and_purged(binary: &Path) {
    let keeper = &Keeper::start(binary);
    assert_eq!(signed::put(&keeper.daemon, "commands", &[7; 100_000]).status, 200);
    keeper.hears(&["block", "list-errors"], "No block errors.");
    keeper.hears(&["block", "retry-now", "--all"], "Retrying 0 blocks.");
    keeper.is_refused(&["block", "retry-now"], 2, "missing block hashes, or --all");
    let hash = "ab".repeat(32);
    keeper.is_refused(&["block", "info", &hash], 1, &hash);
    let purge = ["block", "purge", &hash];
    keeper.is_refused(&purge, 2, "add --yes to confirm");
    keeper.hears(&["block", "purge", &hash, "--yes"], "0 objects deleted");
}

fn json_api_makes_any_call(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let health = keeper.says(&["json-api", "GetClusterHealth"]);
    let health: serde_json::Value =
        serde_json::from_str(&health).expect("JSON, also without --json");
    assert_eq!(health["status"], "healthy");
    keeper.hears(&["json-api", "GetNodeInfo", "{\"node\": \"*\"}"], "\"success\"");
    keeper.hears(&["json-api", "GetNodeInfo", "--node", "self"], "\"success\"");
    keeper.is_refused(&["json-api", "GetClusterHeath"], 2, "did you mean GetClusterHealth?");
    let mut command = keeper.command(&["json-api", "ListWorkers", "-", "--node=self"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("mews runs");
    let mut stdin = child.stdin.take().expect("it is piped");
    stdin.write_all(b"{\"busyOnly\": false}").expect("it reads");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("\"scrub\""), "{text}");
}

fn connection_errors_name_the_option_to_check(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let nowhere = ["status", "--admin", "http://127.0.0.1:1", "--token", "t"];
    keeper.is_refused(&nowhere, 1, "set --admin or MEWS_ADMIN_URL");
    let s3 = format!("http://{}", keeper.daemon.s3());
    keeper.is_refused(&["status", "--admin", &s3], 1, "not the S3 API");
    keeper.is_refused(&["status", "--admin", "h:1"], 2, "not a URL of the form http://HOST:PORT");
    let wrong = ["status", "--token", "wrong"];
    keeper.is_refused(&wrong, 1, "Check the admin token: --token, MEWS_ADMIN_TOKEN or --dir");
}
