//! Commands for the cluster: status, nodes, layout, repairs, workers, blocks, snapshots.

use std::{
    io::Write,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use super::{CliRunner, trust::wait_until};
use crate::{daemon::BUCKET, signed};

test_both_daemons! {
    status_and_health_report_a_healthy_node,
    node_commands_stage_changes_and_refuse_bad_targets,
    #[ignore = "left to .ci/run"]
    layout_changes_are_staged_and_applied,
    node_set_applies_only_its_own_change,
    settings_are_listed_and_changed,
    deleted_data_has_one_figure_and_one_setting,
    #[ignore = "left to .ci/run"]
    workers_and_repairs_are_controlled,
    blocks_are_inspected_and_purged,
    json_api_command_sends_raw_admin_calls,
    connection_errors_name_the_option_to_check,
    commands_name_nodes_by_their_host_names,
    a_single_node_is_healthy_right_after_a_restart,
}

fn node_id(cli: &CliRunner) -> String {
    cli.json(&["node", "id"])["id"].as_str().expect("an id").to_owned()
}

fn status_and_health_report_a_healthy_node(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.expect(&["status"], "Everything works. Each object has 1 copy");
    cli.expect(&["status", "--verbose"], "Layout version 1.\n");
    cli.expect(&["status", "--verbose"], "Each object has 1 copy, so");
    assert_eq!(cli.json(&["status"])["layoutVersion"], 1);
    cli.expect(&["status"], "No backup yet.");
    assert!(!cli.run_ok(&["status"]).contains("Layout"));
    cli.expect(&["fix"], "No problem is left.");
    cli.expect_err(&["fix", "node-down"], 2, "needs a problem and a choice");
    cli.expect_err(&["fix", "node-down", "remove"], 1, "there is no problem node-down");
    cli.expect(&["health"], "healthy: ");
    assert_eq!(cli.run_ok(&["health", "-q"]), "");
    assert_eq!(cli.json(&["health"])["status"], "healthy");
    assert!(!cli.run_ok(&["stats"]).is_empty());
}

fn node_commands_stage_changes_and_refuse_bad_targets(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let id = node_id(cli);
    cli.expect(&["node", "id"], &format!("{id}@127.0.0.1:"));
    let asked = Instant::now();
    cli.expect_err(
        &["node", "connect", ":1"],
        1,
        "no TCP connection to 127.0.0.1:1: Connection refused",
    );
    assert!(asked.elapsed() < Duration::from_secs(4), "it waits for what has failed");
    let unknown = "0".repeat(64);
    cli.expect_err(&["node", "replace", &id[..8], &unknown], 1, "0000");
    cli.expect_err(&["node", "forget", &id[..8]], 1, "use --admin with another node");
    cli.expect(&["node", "drain", &id[..8]], "leaves");
    cli.expect(&["layout", "revert"], "No staged changes.");
    cli.expect_err(&["node", "drain", "nobody"], 1, "no node matches nobody");
}

fn layout_changes_are_staged_and_applied(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let id = node_id(cli);
    let node = &id[..8];
    cli.expect(&["layout", "show"], "Layout version 1: 1 copy");
    cli.expect(&["layout", "assign", node, "--zone", "attic", "--tag", "ssd"], "Staged:");
    cli.expect(&["layout", "config", "--redundancy", "1"], "at least 1 zone");
    let staged = format!("no effect yet: roles of {}; parameters. Run `mews fix`", cli.node_name());
    cli.expect(&["status", "--verbose"], &staged);
    cli.expect(&["layout", "plan"], "mews layout apply --version 2");
    cli.expect_err(&["layout", "apply", "--version", "7"], 1, "then apply version 2");
    cli.expect(&["layout", "apply", "--version", "2", "--wait"], "Layout change complete.");
    cli.expect(&["layout", "history"], "Current");
    assert!(!cli.run_ok(&["status", "--verbose"]).contains("Staged"));
    cli.expect(&["layout", "config", "--primary-zone", "attic"], "primary zone attic");
    cli.expect_err(&["layout", "plan"], 1, "`attic` cannot be the primary zone");
    cli.expect(&["layout", "config", "--no-primary-zone"], "256 partitions\n");
    cli.expect(&["layout", "remove", node], "leaves");
    cli.expect(&["layout", "revert"], "No staged changes.");
    cli.expect_err(&["layout", "skip-dead-nodes"], 1, "no node with a role is down");
    let dead = "1".repeat(64);
    let skip = ["layout", "skip-dead-nodes", "--node", &dead];
    cli.expect_err(&skip, 2, "add --yes to confirm");
    cli.expect_err(&["layout", "recover"], 2, "missing lost nodes");
    cli.expect_err(
        &["layout", "recover", node, "--yes"],
        1,
        "is up, so it cannot be removed as lost",
    );
    cli.expect_err(&["layout", "continue", node, "--yes"], 1, "sees no fork");
    cli.expect_err(&["layout", "config"], 2, "nothing to change");
}

fn node_set_applies_only_its_own_change(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let id = node_id(cli);
    cli.expect(&["node", "list"], &id[..16]);
    cli.expect_err(&["node", "set", &id], 2, "nothing to change");
    cli.expect_err(&["node", "set", &id, "--zone", "attic"], 2, "add --yes to confirm");
    let set = ["node", "set", &id, "--zone", "attic", "--yes"];
    cli.run_ok(&["layout", "config", "--redundancy", "1"]);
    cli.expect_err(&set, 1, "other changes");
    assert_eq!(cli.json(&["status"])["layoutVersion"], 1);
    cli.run_ok(&["layout", "revert"]);
    cli.expect(&set, "to zone attic");
    assert_eq!(cli.json(&["node", "list"])[0]["role"]["zone"], "attic");
    cli.expect(&["layout", "show"], "No staged changes.");
}

fn settings_are_listed_and_changed(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let id = node_id(cli);
    let listed = cli.json(&["settings"]);
    let mut variables = listed.as_object().expect("an object").iter().filter(|it| it.0 != "copies");
    assert!(variables.all(|(_, values)| values[&id].is_string()), "{listed}");
    cli.expect(&["settings", "background-rate", "5Mbit"], "Set background-rate to 5Mbit");
    cli.expect(&["settings", "background-rate"], "5Mbit");
    cli.expect_err(&["settings", "pace", "breakneck"], 1, "idle, normal, fast");
    cli.expect_err(&["settings", "copie", "2"], 2, "did you mean copies?");
    cli.expect_err(&["settings", "copies", "many"], 2, "must be a number");
    cli.expect_err(&["settings", "copies", "2"], 2, "add --yes to confirm");
    cli.run_ok(&["settings", "copies", "2", "--yes"]);
    assert_eq!(cli.json(&["settings"])["copies"], 2);
}

fn deleted_data_has_one_figure_and_one_setting(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let hold = ["worker", "get", "metadata-snapshot-hold"];
    cli.expect(&["settings", "undo"], "4d");
    // This command starts the first snapshot at once.
    cli.run_ok(&["worker", "set", "metadata-daily-snapshot", "on"]);
    wait_until("the size of a snapshot", || {
        cli.run_ok(&["settings", "undo", "7d"]).contains("8 daily snapshots of its metadata: about")
    });
    wait_until("the trash", || cli.json(&["status"])["undo"]["trashSince"].is_string());
    for byte in [1, 2] {
        assert_eq!(signed::put(&cli.daemon, "replaced", &vec![byte; 1 << 20]).status, 200);
    }
    let figure = "kept for the undo: up to 1.0 MiB";
    cli.expect(&["stats"], figure);
    wait_until("the figure in the status", || cli.run_ok(&["status"]).contains(figure));
    for shorter in ["6d", "off"] {
        cli.expect_err(&["settings", "undo", shorter], 2, "add --yes to confirm");
    }
    cli.expect(&hold, "8d");
    cli.expect(&["settings", "undo", "off", "--yes"], "Set undo to off");
    cli.expect(&hold, "0s");
    let off = "The undo is off. Turn it on with: mews settings undo 4d";
    wait_until("the line in the status", || cli.run_ok(&["status"]).contains(off));
    cli.expect_err(&["undo", BUCKET, "--since", "1h", "--yes"], 1, "the undo is off");
    cli.run_ok(&["settings", "undo", "4d"]);
    assert!(!cli.run_ok(&["status"]).contains(off));
    cli.run_ok(&["worker", "set", "metadata-daily-snapshot", "off", "--yes"]);
    assert_eq!(cli.json(&["settings"])["undo"][node_id(cli)], "off");
    cli.expect_err(&["settings", "undo", "7d"], 1, "metadata-daily-snapshot on");
}

#[test]
fn each_variable_that_shortens_the_undo_needs_a_confirmation() {
    let cli = &CliRunner::start(&crate::programs::mewsd());
    let before = cli.json(&["worker", "get"]);
    for (variable, value) in [
        ("metadata-daily-snapshot", "off"),
        ("metadata-snapshots-kept", "0"),
        ("metadata-snapshots-kept", "1"),
        ("metadata-snapshot-hold", "0"),
        ("metadata-snapshot-hold", "2d"),
    ] {
        cli.expect_err(&["worker", "set", variable, value], 2, "add --yes to confirm");
    }
    assert_eq!(cli.json(&["worker", "get"]), before);
    cli.run_ok(&["worker", "set", "metadata-snapshots-kept", "3"]);
    cli.run_ok(&["worker", "set", "metadata-snapshot-hold", "9d"]);
    cli.expect(&["worker", "set", "metadata-snapshot-hold", "0", "--yes"], "to 0.");
}

fn workers_and_repairs_are_controlled(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.expect(&["worker", "list"], "scrub");
    let list = cli.run_ok(&["worker", "list"]);
    let seconds = list.split(" s").filter_map(|text| text.rsplit(' ').next()?.parse::<u64>().ok());
    assert!(list.contains("next run in") && seconds.max() < Some(120), "{list}");
    cli.expect(&["worker", "list", "--errors"], "None.");
    cli.expect(&["worker", "info", "scrub"], "progress");
    cli.expect_err(&["worker", "info", "frob"], 1, "no worker matches frob");
    cli.expect(&["worker", "get"], "pace ");
    cli.expect(&["worker", "set", "pace", "fast"], "Set pace to fast.");
    cli.expect(&["worker", "get", "pace"], "fast");
    cli.expect_err(&["worker", "set", "pace", "breakneck"], 1, "idle, normal, fast");
    cli.expect(&["meta", "snapshot"], "snapshot");
    cli.expect(&["meta", "snapshot", "--all"], "Created snapshot");
    cli.expect(&["worker", "set", "metadata-snapshots-kept", "1", "--yes"], "Removed snapshot 2");
    // Before there is other work that it would wait for.
    cli.expect(&["repair", "uploads", "--node", "*", "--wait"], "Repair complete.");
    for what in ["tables", "blocks", "versions", "block-refs", "counters", "rebalance"] {
        cli.expect(&["repair", what], "Repair started. See `mews worker list`.");
    }
    cli.expect_err(&["repair", "hand-over"], 1, "no rows to hand over");
    cli.expect(&["repair", "scrub", "start"], "Repair started.");
    cli.expect(&["repair", "scrub", "pause"], "Scrub paused");
    cli.expect(&["repair", "scrub", "resume"], "Scrub resumed");
    cli.expect_err(&["repair", "everything"], 2, "available: tables, blocks");
    cli.expect_err(&["repair", "tables", "pause"], 2, "does not support pause");
}

fn blocks_are_inspected_and_purged(binary: &Path) {
    let cli = &CliRunner::start(binary);
    assert_eq!(signed::put(&cli.daemon, "commands", &[7; 100_000]).status, 200);
    cli.expect(&["repair", "scrub", "--wait"], "blocks checked; none is damaged.");
    cli.expect(&["stats"], "current objects: 97.");
    cli.expect(&["block", "list-errors"], "No block errors.");
    cli.expect(&["lost"], "No object is lost. Objects and versions checked: 1.");
    assert_eq!(cli.json(&["lost"])["checked"], 1);
    cli.expect(&["block", "retry-now", "--all"], "Retrying 0 blocks.");
    cli.expect_err(&["block", "retry-now"], 2, "missing block hashes, or --all");
    let hash = "ab".repeat(32);
    cli.expect_err(&["block", "info", &hash], 1, &hash);
    let purge = ["block", "purge", &hash];
    cli.expect_err(&purge, 2, "add --yes to confirm");
    cli.expect(&["block", "purge", &hash, "--yes"], "0 objects deleted");
}

fn json_api_command_sends_raw_admin_calls(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let health = cli.run_ok(&["json-api", "GetClusterHealth"]);
    let health: serde_json::Value =
        serde_json::from_str(&health).expect("JSON, also without --json");
    assert_eq!(health["status"], "healthy");
    cli.expect(&["json-api", "GetNodeInfo", "{\"node\": \"*\"}"], "\"success\"");
    cli.expect(&["json-api", "GetNodeInfo", "--node", "self"], "\"success\"");
    cli.expect_err(&["json-api", "GetClusterHeath"], 2, "did you mean GetClusterHealth?");
    let mut command = cli.command(&["json-api", "ListWorkers", "-", "--node=self"]);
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
    let cli = &CliRunner::start(binary);
    let nowhere = ["status", "--admin", "http://127.0.0.1:1", "--token", "t"];
    cli.expect_err(&nowhere, 1, "set --admin or MEWS_ADMIN_URL");
    let s3 = format!("http://{}", cli.daemon.s3());
    cli.expect_err(&["status", "--admin", &s3], 1, "not the S3 API");
    cli.expect_err(&["status", "--admin", "h:1"], 2, "not a URL of the form http://HOST:PORT");
    let wrong = ["status", "--token", "wrong"];
    cli.expect_err(&wrong, 1, "Check the admin token: --token, MEWS_ADMIN_TOKEN or --dir");
}

fn commands_name_nodes_by_their_host_names(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let name = &cli.node_name();
    cli.expect(&["layout", "assign", name, "--zone", "attic"], &format!("Staged:\n{name}  attic"));
    for command in ["show", "plan", "history"] {
        cli.expect(&["layout", command], &format!("\n{name} "));
    }
    cli.expect(&["worker", "list", "--node", name], "scrub");
    cli.expect_err(&["layout", "recover", name, "--yes"], 1, &format!("node {name}"));
    assert_eq!(cli.json(&["layout", "show"])["roles"][0]["id"], node_id(cli));
}

fn a_single_node_is_healthy_right_after_a_restart(binary: &Path) {
    let cli = &mut CliRunner::start(binary);
    assert_eq!(signed::put(&cli.daemon, "kept", b"x").status, 200);
    cli.daemon.restart();
    assert_eq!(signed::get(&cli.daemon, "kept").status, 200);
    cli.expect(&["health"], "healthy: ");
}
