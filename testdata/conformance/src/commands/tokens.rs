//! Admin tokens.

use std::path::Path;

use super::Keeper;

test_both_daemons! {
    tokens_are_created_changed_and_deleted,
}

fn tokens_are_created_changed_and_deleted(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let words = ["token", "create", "monitoring", "--scope", "GetClusterHealth,Metrics"];
    let made = keeper.json(&words);
    let secret = made["secretToken"].as_str().expect("a secret").to_owned();
    let id = made["id"].as_str().expect("an id").to_owned();
    keeper.hears(&["token", "list"], "monitoring");
    keeper.hears(&["console"], "/console/#token=");
    for name in [&id[..], &id[..6], "monitoring", "moni"] {
        let info = keeper.says(&["token", "info", name]);
        assert!(info.contains("GetClusterHealth") && !info.contains(&secret), "{info}");
    }
    // The token allows the calls in its scope, and no others.
    keeper.hears(&["health", "--token", &secret], "healthy: ");
    keeper.is_refused(&["node", "id", "--token", &secret], 1, "GetClusterStatus");
    let scope =
        ["token", "set", "monitoring", "--scope", "GetClusterStatus,GetCurrentAdminTokenInfo"];
    keeper.hears(&scope, "GetClusterStatus");
    keeper.hears(&["node", "id", "--token", &secret], "@");
    keeper.hears(&["token", "info", "--token", &secret], "monitoring");
    keeper
        .hears(&["token", "set", "monitoring", "--name", "m", "--expires-in", "1h"], "expires  20");
    keeper.hears(&["token", "set", "m", "--never-expires"], "expires  never");
    keeper.is_refused(&["token", "set", "m"], 2, "nothing to change");
    keeper.is_refused(
        &["token", "create", "x", "--scope", "GetClusterHeath"],
        1,
        "GetClusterHealth",
    );
    keeper.is_refused(&["token", "delete", "m"], 2, "add --yes to confirm");
    keeper.hears(&["token", "delete", "m", "--yes"], "Deleted ");
    keeper.is_refused(&["node", "id", "--token", &secret], 1, "token");
}
