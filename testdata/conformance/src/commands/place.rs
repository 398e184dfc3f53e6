//! `mews` finds the Admin API at the address that the daemon has saved in its directory.

use std::{fs, path::Path, process::Command};

use super::CliRunner;
use crate::programs;

test_both_daemons! {
    mews_uses_the_saved_admin_address,
}

fn mews_uses_the_saved_admin_address(binary: &Path) {
    let mut cli = CliRunner::start(binary);
    let dir = cli.daemon.dir().to_owned();
    let url_file = dir.join("meta/admin.url");
    let message = fs::read_to_string(&url_file).expect("the daemon left it");
    assert_eq!(message, format!("http://{}\n", cli.daemon.admin()));
    // Arguments take precedence over the saved address.
    cli.expect_err(&["status", "--admin", "http://127.0.0.1:1"], 1, "at http://127.0.0.1:1: ");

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
    cli.daemon.restart_as_configured(&config);
    assert!(cli.daemon.admin().is_ipv6());
    cli.expect(&["status", "--verbose"], "Layout version 1.\n");
    let mut by_config = Command::new(programs::mews());
    by_config.env_remove("MEWS_ADMIN_TOKEN").args(["health", "--config"]).arg(&config);
    let output = by_config.output().expect("mews runs");
    assert!(output.status.success(), "{output:?}");
    cli.expect_err(&["status", "--config", "mews.toml"], 2, "use either --config or --dir");
    let port = cli.daemon.admin().port();

    cli.daemon.kill();
    let stale = format!("at http://[::1]:{port} (from {}): ", url_file.display());
    cli.expect_err(&["status"], 1, &stale);
    cli.expect_err(&["status"], 1, "set --admin or MEWS_ADMIN_URL");

    text = text.replace("[admin]", "").replace("admin_token_file", "#");
    fs::write(&config, text).expect("written");
    cli.daemon.start_again();
    assert!(!url_file.exists(), "there is no Admin API any more");
    cli.expect_err(&["status"], 1, "admin.url does not exist");
}

#[test]
fn dir_beats_a_store_that_the_environment_names() {
    let [real, test] = [(); 2].map(|()| CliRunner::start(&programs::mewsd()));
    let token_file = |cli: &CliRunner| cli.daemon.dir().join("admin.token");
    let read_token = |cli| fs::read_to_string(token_file(cli)).expect("a token");
    let real_url = format!("http://{}", real.daemon.admin());
    let create_bucket = |name: &str, token: &str| {
        let mut command = test.command(&["bucket", "create", name]);
        command.env("MEWS_ADMIN_URL", &real_url).env("MEWS_ADMIN_TOKEN", token);
        let output = command.output().expect("mews runs");
        assert!(output.status.success(), "{output:?}");
    };
    create_bucket("photos", &read_token(&real));
    test.expect(&["bucket", "list"], "photos");

    // The health check of a container whose node has its token in the variable.
    let own_token = read_token(&test);
    fs::remove_file(token_file(&test)).expect("it exists");
    create_bucket("music", &own_token);
    test.expect(&["bucket", "list", "--token", &own_token], "music");
    assert_eq!(real.json(&["bucket", "list"]).as_array().map(Vec::len), Some(1));
}
