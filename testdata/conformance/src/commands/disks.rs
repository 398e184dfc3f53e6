//! `mews disk add`.

use std::{fs, os::unix::fs::symlink};

use mews_core::daemon::plan;

use super::{CliRunner, trust::wait_until};
use crate::{programs, signed};

#[test]
#[ignore = "left to .ci/run"]
fn disk_is_added_by_one_command_which_names_the_further_ones() {
    let mut cli = CliRunner::start(&programs::mewsd());
    let body = [7; 100_000];
    assert_eq!(signed::put(&cli.daemon, "kept", &body).status, 200);
    wait_until("the node reports its disks", || cli.run_ok(&["disk", "list"]).contains("iB"));
    let disk = tempfile::tempdir().expect("a temporary directory");
    fs::write(disk.path().join("notes.txt"), "").expect("written");
    let whole = disk.path().display().to_string();
    let folder = format!("{whole}/mews");
    cli.expect_err(&["disk", "add", &folder], 1, "or add --force");
    cli.expect_err(&["disk", "add", &whole, "--force"], 1, "is not empty");
    assert!(!cli.daemon.dir().join(plan::CONFIG_FILE).exists(), "a refusal changes nothing");

    let text = cli.run_ok(&["disk", "add", &folder, "--force"]);
    cli.expect_err(&["disk", "add", &folder, "--force"], 1, "already");
    let config = fs::read_to_string(cli.daemon.dir().join(plan::CONFIG_FILE)).expect("written");
    assert_eq!(config.matches("path =").count(), 1, "`data` follows its folder: {config}");
    cli.daemon.restart();
    wait_until("the node has the disk", || cli.run_ok(&["disk", "list"]).contains(&folder));
    let commands: Vec<&str> = text.lines().filter_map(|it| it.strip_prefix("  mews ")).collect();
    let [capacity, rebalance] = commands[..] else { panic!("{text}") };
    cli.run_ok(&Vec::from_iter(capacity.split(' ').chain(["--yes"])));
    cli.expect(&Vec::from_iter(rebalance.split(' ')), "complete");
    assert!(signed::get(&cli.daemon, "kept").body == body);
}

#[test]
fn disk_is_refused_within_a_node_and_if_the_restart_would_lose_another() {
    let mut cli = CliRunner::start(&programs::mewsd());
    wait_until("the node reports its disks", || cli.run_ok(&["disk", "list"]).contains("iB"));
    let disks = tempfile::tempdir().expect("a temporary directory");
    let root = disks.path().canonicalize().expect("it exists");
    let locate = |name: &str| format!("{}/{name}", root.display());
    symlink(cli.daemon.dir(), locate("node")).expect("a link");
    for nested in ["node/data/more", "node/meta/more"] {
        cli.expect_err(&["disk", "add", &locate(nested), "--force"], 1, "has the files of a node");
    }

    fs::create_dir(locate("here")).expect("created");
    let added = cli.json(&["disk", "add", &locate("here/../second"), "--force"]);
    assert_eq!(added["path"], locate("second"));
    cli.daemon.restart();
    wait_until("the node has the disk", || cli.run_ok(&["disk", "list"]).contains("/second"));
    cli.run_ok(&["disk", "add", &locate("further"), "--force"]);
    fs::remove_file(cli.daemon.dir().join(plan::CONFIG_FILE)).expect("removed");
    cli.expect_err(&["disk", "add", &locate("third"), "--force"], 1, "/second, but would not");
}
