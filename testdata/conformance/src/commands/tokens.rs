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
    for name in [&id[..], &id[..8], "monitoring"] {
        let info = cli.run_ok(&["token", "info", name]);
        assert!(info.contains("GetClusterHealth") && !info.contains(&secret), "{info}");
    }
    // The token allows the calls in its scope, and no others.
    cli.expect(&["health", "--token", &secret], "healthy: ");
    cli.expect_err(&["node", "id", "--token", &secret], 1, "GetClusterStatus");
    // A command needs no list to find its subject.
    cli.run_ok(&["key", "import", "GKtablet", "a-long-secret", "--name", "tablet"]);
    cli.run_ok(&["token", "set", "monitoring", "--scope", "GetKeyInfoWithoutSecret,RotateKey"]);
    cli.expect(&["key", "rotate", "tablet", "--overlap", "1h", "--token", &secret], "end at 20");
    cli.run_ok(&["token", "set", "monitoring", "--scope", "DeleteKey"]);
    cli.expect(&["key", "delete", "GKtablet", "--yes", "--token", &secret], "Deleted");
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
