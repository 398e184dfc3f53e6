//! `mews` finds the Admin API at the address that the daemon has saved in its directory.

use std::{fs, path::Path};

use super::Keeper;

test_both_daemons! {
    mews_uses_the_saved_admin_address,
}

fn mews_uses_the_saved_admin_address(binary: &Path) {
    let mut keeper = Keeper::start(binary);
    let dir = keeper.daemon.dir().to_owned();
    let left = dir.join("meta/admin.url");
    let said = fs::read_to_string(&left).expect("the daemon left it");
    assert_eq!(said, format!("http://{}\n", keeper.daemon.admin()));
    // Arguments take precedence over the saved address.
    keeper.is_refused(&["status", "--admin", "http://127.0.0.1:1"], 1, "at http://127.0.0.1:1: ");

    // The store of quickstart continues with a configuration file and another address.
    let config = dir.join("mews.toml");
    let at = dir.display();
    let mut text = format!(
        r#"
        metadata_dir = "{at}/meta"
        data_dir = "{at}/data"
        rpc_bind_addr = "127.0.0.1:0"
        [s3_api]
        api_bind_addr = "127.0.0.1:0"
        [admin]
        admin_token_file = "{at}/admin.token"
        "#
    );
    fs::write(&config, format!("{text}api_bind_addr = \"[::1]:0\"\n")).expect("written");
    keeper.daemon.restart_as_configured(&config);
    assert!(keeper.daemon.admin().is_ipv6());
    keeper.hears(&["status"], "Layout version 1.\n");
    let port = keeper.daemon.admin().port();

    keeper.daemon.kill();
    let stale = format!("at http://[::1]:{port} (from {}): ", left.display());
    keeper.is_refused(&["status"], 1, &stale);
    keeper.is_refused(&["status"], 1, "set --admin or MEWS_ADMIN_URL");

    text = text.replace("[admin]", "").replace("admin_token_file", "#");
    fs::write(&config, text).expect("written");
    keeper.daemon.start_again();
    assert!(!left.exists(), "there is no Admin API any more");
}
