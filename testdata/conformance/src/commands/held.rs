//! A lost node returns with writes that the survivor has overwritten or deleted.

use std::{
    path::Path,
    process::{Command, Output},
};

use mews_core::admin_api::api::ChoiceKind;

use super::{CliRunner, bad_days::start_three_homes, trust::wait_until};
use crate::{daemon::BUCKET, programs, signed};

/// Runs a command that `mews fix` has printed. Only the place of the node is added.
fn run_printed(line: &str, survivor: &CliRunner, returned: &CliRunner, folder: &Path) -> Output {
    let words = Vec::from_iter(line.split_whitespace());
    let mut command = if words[0] == "mewsd" {
        let mut command = Command::new(programs::mewsd());
        command.args(&words[1..]).arg("--dir").arg(returned.daemon.dir());
        command
    } else {
        survivor.command(&words[1..])
    };
    if words[1] == "restore" {
        command.arg("--yes");
    }
    command.current_dir(folder).output().expect("the program runs")
}

#[test]
#[ignore = "runs a cluster"]
fn printed_export_brings_back_the_hidden_writes_of_a_returned_node() {
    let [mut home, mut parents, mut office] = start_three_homes();
    let film = [9; 300_000];
    home.run_ok(&["bucket", "create", "scans"]);
    assert_eq!(signed::put(&home.daemon, "letter", b"draft").status, 200);
    wait_until("the bucket is everywhere", || office.run_ok(&["bucket", "list"]).contains("scans"));
    home.daemon.kill();
    assert_eq!(signed::put(&office.daemon, "letter", b"final").status, 200);
    assert_eq!(signed::put(&office.daemon, "film", &film).status, 200);
    let folder = tempfile::tempdir().unwrap();
    let scan = folder.path().join("scans");
    std::fs::create_dir(&scan).unwrap();
    std::fs::write(scan.join("passport"), b"scan").unwrap();
    office.run_ok(&["restore", scan.to_str().unwrap(), "--to", "scans", "--yes"]);
    parents.daemon.kill();
    office.daemon.kill();

    home.daemon.start_again();
    for name in ["parents", "office"] {
        let status = home.read_status();
        let down = status.nodes.iter().find(|it| !it.is_up && it.role.is_some());
        let remove = ["node", "remove", &down.expect(name).id, "--destroyed", "--yes"];
        wait_until("the declaration", || home.output(&remove).status.success());
    }
    wait_until("writes work", || signed::put(&home.daemon, "letter", b"backup").status == 200);
    assert_eq!(signed::put(&home.daemon, "film", b"trailer").status, 200);
    home.run_ok(&["bucket", "delete", "scans", "--yes"]);

    office.daemon.start_again();
    // Connect the nodes by hand, because both have new ports.
    let address = home.daemon.rpc().to_string();
    wait_until("the connection", || office.output(&["node", "connect", &address]).status.success());
    wait_until("the question", || !home.list_choices(&[ChoiceKind::Export]).is_empty());
    let export = home.list_choices(&[ChoiceKind::Export]).remove(0);
    let words = Vec::from_iter(export.command.as_deref().unwrap().split(' ').skip(1));
    let text = home.run_ok(&words);
    assert!(text.contains("bucket deleted") && text.contains("replaced"), "{text}");
    assert!(!String::from_utf8_lossy(&home.output(&["fix"]).stdout).contains("cannot be restored"));
    for line in text.lines().filter(|line| line.starts_with("  mews")) {
        let output = run_printed(line, &home, &office, folder.path());
        if line.ends_with(&format!("--to {BUCKET} --objects-only")) {
            assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
            assert_eq!(signed::get(&home.daemon, "letter").body, b"backup");
        } else {
            assert!(output.status.success(), "{line}: {output:?}");
        }
    }
    assert_eq!(signed::get(&home.daemon, "letter").body, b"final");
    assert!(signed::get(&home.daemon, "film").body == film);
    home.expect(&words, "3 objects that the store already has with the same contents");
}
