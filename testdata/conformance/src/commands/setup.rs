//! `mews-setup`, which makes a node of the `.deb` or the `.rpm` ready for objects.

use std::{env, fs, os::unix::fs::PermissionsExt, path::Path, process::Command, sync::Arc};

use crate::{daemon::Daemon, programs, signed::BucketAccess};

/// A node as a package leaves it, and its `mews-setup`. Programs in its directory replace those of
/// the system.
fn start_packaged_node() -> (Daemon, Command) {
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shell-tokio/packaging");
    let dir = tempfile::Builder::new().prefix("mews-").tempdir().expect("a temporary directory");
    let config = fs::read_to_string(packaging.join("mews.toml")).expect("the packaged file");
    // Free ports, and a token that the daemon creates.
    let config = config
        .replace("/var/lib/mews", &dir.path().to_string_lossy())
        .replace("# rpc_bind_addr", "rpc_bind_addr")
        .replace("admin_token_file", "# admin_token_file");
    let config = ["[::]:3900", "[::]:3901", "[::]:3902", "127.0.0.1:3903"]
        .iter()
        .fold(config, |config, address| config.replace(address, "127.0.0.1:0"));
    let file = dir.path().join("mews.toml");
    fs::write(&file, config).expect("written");
    let args = vec!["serve".to_owned(), "--config".to_owned(), file.display().to_string()];
    let daemon = Daemon::launch(&programs::mewsd(), Arc::new(dir), args);

    let mews = programs::mews();
    let folder = mews.parent().expect("a folder").display();
    let mut setup = Command::new(packaging.join("mews-setup"));
    let path = env::var("PATH").expect("a PATH");
    setup.env("PATH", format!("{}:{folder}:{path}", daemon.dir().display()));
    (daemon, setup)
}

#[test]
fn packaged_node_joins_with_one_command() {
    let home = super::CliRunner::start(&programs::mewsd());
    let (mut daemon, mut setup) = start_packaged_node();
    daemon.terminate();
    let runuser = r#"shift 7; exec mewsd join --config "${0%/*}/mews.toml" "$@""#;
    for (name, script) in [("id", "echo 0"), ("systemctl", r#"echo "$@""#), ("runuser", runuser)] {
        let path = daemon.dir().join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("written");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("executable");
    }
    setup.args(["--join", &home.create_token(), "--name", "cabin", "--capacity", "5G"]);
    let output = setup.output().expect("the script runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("Zone: cabin. Capacity: 5 GB"), "{output:?}");
    assert!(text.starts_with("stop mewsd") && text.ends_with("start mewsd\n"), "{text}");
    daemon.start_again();
    home.run_ok(&["layout", "apply", "--wait"]);
    assert!(!home.run_ok(&["status", "--verbose"]).contains("encryption_key"));
}

#[test]
#[ignore = "left to .ci/run"]
fn packaged_node_stores_objects_after_one_command() {
    let (daemon, mut setup) = start_packaged_node();
    assert!(daemon.output().contains("Metadata directory: "), "{}", daemon.output());
    setup.arg(daemon.dir());
    let output = setup.output().expect("the script runs");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    let find = |prefix| text.lines().find_map(|line| line.strip_prefix(prefix)).expect(prefix);
    let id = find("export AWS_ACCESS_KEY_ID=");
    let secret = find("export AWS_SECRET_ACCESS_KEY=");
    let owner = BucketAccess { id, secret, bucket: "default" };
    assert_eq!(owner.send(&daemon, "PUT", "first", b"object").status, 200);

    let again = setup.output().expect("the script runs");
    let error = String::from_utf8_lossy(&again.stderr);
    assert!(!again.status.success() && error.contains("already has a layout"), "{again:?}");
    assert_eq!(super::CliRunner { daemon }.json(&["encryption", "status"])[0]["encrypts"], true);
}
