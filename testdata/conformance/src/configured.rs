//! `serve --config` and `check`.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use rustix::process::Signal;

use crate::{
    daemon::Daemon,
    lifecycle::{expect_exit, run_to_exit},
    signed,
    wire::RawConnection,
};

test_both_daemons! {
    serve_opens_a_store_created_by_quickstart,
    #[ignore = "left to .ci/run"]
    a_killed_process_loses_no_change,
    hangup_reloads_the_configuration,
    config_reference_matches_the_documentation,
    invalid_config_reports_all_errors_and_prevents_the_start,
    check_reports_unusable_directories,
    config_placeholders_fail_the_check_and_the_first_start,
    an_existing_store_starts_with_its_placeholder_token_disabled,
}

#[test]
fn ignored_variables_of_minio_get_a_warning_that_names_their_replacement() {
    let cases = [
        ("MINIO_DEFAULT_BUCKETS", "uploads,assets:download", "MEWS_BUCKETS"),
        ("MINIO_ACCESS_KEY", "root", "MEWS_ACCESS_KEY"),
        ("MINIO_SECRET_KEY", "of-minio", "MEWS_SECRET_KEY"),
        ("MINIO_CONFIG_ENV_FILE", "/etc/config.env", "MINIO_ROOT_USER"),
    ];
    let variables = cases.map(|(name, value, _)| (name, value));
    let daemon = Daemon::start_with(crate::programs::mewsd(), &variables);
    for (name, _, replacement) in cases {
        let is_warning = |line: &str| line.contains(name) && line.contains(replacement);
        crate::busy_board::wait_until(name, || daemon.output().lines().any(is_warning));
    }
    assert!(!daemon.output().contains("of-minio"));
}

fn write_with_mode(path: &Path, text: &str, mode: u32) {
    fs::write(path, text).expect("a file");
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("its mode");
}

fn serve_opens_a_store_created_by_quickstart(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    assert_eq!(signed::put(&daemon, "kept", b"from quickstart").status, 200);
    let dir = daemon.dir().display().to_string();
    let text = format!(
        r#"
        metadata_dir = "{dir}/meta"
        data_dir = [{{ path = "{dir}/data", capacity = "1G" }}]
        rpc_bind_addr = "127.0.0.1:0"
        [s3_api]
        api_bind_addr = "127.0.0.1:0"
        [admin]
        api_bind_addr = "127.0.0.1:0"
        admin_token_file = "{dir}/admin.token"
        "#
    );
    let config = daemon.dir().join("mews.toml");
    write_with_mode(&config, &text, 0o644);
    let named = config.display().to_string();
    let checked = run_to_exit(binary, &["check", "--config", &named]);
    let message = String::from_utf8_lossy(&checked.stdout).into_owned();
    assert!(checked.status.success() && message.contains("is valid"), "{checked:?}");
    daemon.restart_as_configured(&config);
    assert_eq!(signed::get(&daemon, "kept").body, b"from quickstart");
    assert_eq!(signed::put(&daemon, "more", b"from serve").status, 200);
    daemon.restart();
    assert_eq!(signed::get(&daemon, "more").body, b"from serve");
}

/// With and without `metadata_fsync`, a kill loses nothing, and a clean stop leaves a complete
/// database without a journal.
fn a_killed_process_loses_no_change(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    let journal = daemon.dir().join("meta/journal");
    for (round, fsync) in [true, true, false, false].into_iter().enumerate() {
        daemon.restart_with(&format!("metadata_fsync = {fsync}"), "");
        let warns = daemon.output().contains("metadata_fsync = false: a power failure");
        assert_eq!(warns, !fsync, "{}", daemon.output());
        for number in 0..20 {
            let response = signed::put(&daemon, &format!("{round}-{number}"), b"acknowledged");
            assert_eq!(response.status, 200);
        }
        assert!(journal.exists());
        daemon.kill_and_restart();
        for number in 0..20 {
            let response = signed::get(&daemon, &format!("{round}-{number}"));
            assert_eq!(response.body, b"acknowledged", "object {number} of round {round}");
        }
    }
    assert!(daemon.terminate().success(), "{}", daemon.output());
    assert!(!journal.exists(), "the database is complete");
    daemon.start_again();
    assert_eq!(signed::get(&daemon, "3-19").body, b"acknowledged");
}

fn config_reference_matches_the_documentation(binary: &Path) {
    let printed = run_to_exit(binary, &["config-reference"]);
    let reference = include_str!("../../../core/CONFIGURATION.md");
    assert!(printed.status.success() && String::from_utf8_lossy(&printed.stdout) == reference);
}

fn invalid_config_reports_all_errors_and_prevents_the_start(binary: &Path) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = dir.path().join("mews.toml");
    let named = config.display().to_string();
    let meta = dir.path().join("meta").display().to_string();
    let text = format!("metadata_dir = \"{meta}\"\ndata_dirs = \"d\"\nrpc_secret = \"5ec4e7\"\n");
    write_with_mode(&config, &text, 0o644);
    for command in ["check", "serve"] {
        let message = expect_exit(binary, &[command, "--config", &named], 1);
        for part in [
            &format!("{named}: data_dir is missing"),
            &format!("{named}:2: unknown key data_dirs; did you mean data_dir?"),
            "rpc_secret must be 64 hexadecimal digits",
            &format!("{named}:3: {named} contains rpc_secret and is world-readable (mode 0644)"),
        ] {
            assert!(message.contains(part), "{command}: no {part:?} in\n{message}");
        }
        assert!(!message.contains("5ec4e7"), "{command} tells the secret:\n{message}");
        assert!(!Path::new(&meta).exists(), "{command} has begun to start");
    }
    let message = expect_exit(binary, &["check", "--config", "/nowhere/mews.toml"], 1);
    assert!(message.contains("/nowhere/mews.toml"), "{message}");
}

fn check_reports_unusable_directories(binary: &Path) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = dir.path().join("mews.toml");
    let file = dir.path().join("file");
    write_with_mode(&file, "not a directory", 0o600);
    let named = config.display().to_string();
    let file = file.display().to_string();
    let text = format!(
        "metadata_dir = \"{file}\"\ndata_dir = [\n\
         {{ path = \"{file}/below\", capacity = 1 }},\n\
         {{ path = \"{named}.d\", read_only = true }},\n\
         ]\n"
    );
    write_with_mode(&config, &text, 0o600);
    let message = expect_exit(binary, &["check", "--config", &named], 1);
    for part in [
        format!("metadata_dir: {file} is not a directory"),
        format!("data_dir: {file}/below is not a directory"),
        format!("data_dir: {named}.d is read-only and does not exist"),
    ] {
        assert!(message.contains(&part), "no {part:?} in\n{message}");
    }
}

fn config_placeholders_fail_the_check_and_the_first_start(binary: &Path) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = dir.path().join("mews.toml");
    let meta = dir.path().join("meta");
    let text = format!(
        r#"
        metadata_dir = "{}"
        data_dir = "~/mews"
        bootstrap_peers = ["http://127.0.0.1:1"]
        rpc_secret = "{}"
        [admin]
        api_bind_addr = "127.0.0.1:0"
        admin_token = "${{MEWS_ADMIN_TOKEN}}"
        "#,
        meta.display(),
        "5e".repeat(32),
    );
    write_with_mode(&config, &text, 0o600);
    for command in ["check", "serve"] {
        let message = expect_exit(binary, &[command, "--config", &config.display().to_string()], 1);
        for part in ["`~` is not expanded", "remove http://", "admin_token looks like a variable"] {
            assert!(message.contains(part), "{command}: no {part:?} in\n{message}");
        }
        assert!(!meta.exists(), "{command} has begun to start");
    }
}

fn an_existing_store_starts_with_its_placeholder_token_disabled(binary: &Path) {
    const TOKEN: &str = "${MEWS_ADMIN_TOKEN}";
    let mut daemon = Daemon::start(binary);
    assert_eq!(signed::put(&daemon, "kept", b"bytes").status, 200);
    let dir = daemon.dir().display().to_string();
    let text = format!(
        r#"
        metadata_dir = "{dir}/meta"
        data_dir = "{dir}/data"
        rpc_bind_addr = "127.0.0.1:0"
        [s3_api]
        api_bind_addr = "127.0.0.1:0"
        [admin]
        api_bind_addr = "127.0.0.1:0"
        admin_token = "{TOKEN}"
        "#
    );
    let config = daemon.dir().join("mews.toml");
    write_with_mode(&config, &text, 0o600);
    let warned = expect_exit(binary, &["check", "--config", &config.display().to_string()], 0);
    assert!(warned.contains("this token is disabled"), "{warned}");
    daemon.restart_as_configured(&config);
    assert_eq!(signed::get(&daemon, "kept").body, b"bytes");
    assert!(daemon.output().contains("this token is disabled"), "{}", daemon.output());
    let mut conn = RawConnection::connect(daemon.admin());
    let head =
        format!("GET /v2/ListKeys HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {TOKEN}\r\n\r\n");
    conn.send(head.as_bytes());
    assert_eq!(conn.response(false, Duration::from_secs(20)).expect("a response").status, 403);
}

fn hangup_reloads_the_configuration(binary: &Path) {
    let hang_up = |daemon: &Daemon, line: &str| {
        daemon.signal(Signal::HUP);
        let is_logged = (0..6000).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            daemon.output().contains(line)
        });
        assert!(is_logged, "no {line:?} in {}", daemon.output());
    };
    let mut daemon = Daemon::start(binary);
    hang_up(&daemon, "has no configuration file");
    let config = daemon.restart_with("", "s3_region = \"elsewhere\"");
    let text = fs::read_to_string(&config).expect("a file") + "s3_region_strict = true\n";
    write_with_mode(&config, &format!("block_sise = 1\n{text}"), 0o600);
    hang_up(&daemon, "the previous configuration stays");
    assert_eq!(signed::put(&daemon, "k", b"").status, 200);
    write_with_mode(&config, &format!("rpc_secret = \"{}\"\n{text}", "5e".repeat(32)), 0o600);
    hang_up(&daemon, "need a restart: rpc_secret");
    assert!(daemon.output().contains("applied s3_region_strict"), "{}", daemon.output());
    assert_eq!(signed::put(&daemon, "k", b"").status, 400);
}
