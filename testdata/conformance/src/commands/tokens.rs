//! Admin tokens.

use std::path::Path;

use super::CliRunner;

test_both_daemons! {
    tokens_are_created_changed_and_deleted,
}

fn tokens_are_created_changed_and_deleted(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let args = ["token", "create", "monitoring", "--scope", "GetClusterHealth,Metrics"];
    let created = cli.json(&args);
    let secret = created["secretToken"].as_str().expect("a secret").to_owned();
    let id = created["id"].as_str().expect("an id").to_owned();
    cli.expect(&["token", "list"], "monitoring");
    cli.expect(&["console"], "/console/#token=");
    for name in [&id[..], &id[..6], "monitoring", "moni"] {
        let info = cli.run_ok(&["token", "info", name]);
        assert!(info.contains("GetClusterHealth") && !info.contains(&secret), "{info}");
    }
    // The token allows the calls in its scope, and no others.
    cli.expect(&["health", "--token", &secret], "healthy: ");
    cli.expect_err(&["node", "id", "--token", &secret], 1, "GetClusterStatus");
    let scope =
        ["token", "set", "monitoring", "--scope", "GetClusterStatus,GetCurrentAdminTokenInfo"];
    cli.expect(&scope, "GetClusterStatus");
    cli.expect(&["node", "id", "--token", &secret], "@");
    cli.expect(&["token", "info", "--token", &secret], "monitoring");
    cli.expect(&["token", "set", "monitoring", "--name", "m", "--expires-in", "1h"], "expires  20");
    cli.expect(&["token", "set", "m", "--never-expires"], "expires  never");
    cli.expect_err(&["token", "set", "m"], 2, "nothing to change");
    cli.expect_err(&["token", "create", "x", "--scope", "GetClusterHeath"], 1, "GetClusterHealth");
    cli.expect_err(&["token", "delete", "m"], 2, "add --yes to confirm");
    cli.expect(&["token", "delete", "m", "--yes"], "Deleted ");
    cli.expect_err(&["node", "id", "--token", &secret], 1, "token");
}
