//! `mewsd` without a command, and what else a node's directory decides.

use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::Path,
    process::Command,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use mews_core::daemon::plan;
use serde_json::json;
use tempfile::TempDir;

use crate::{
    admin::call_ok,
    daemon::{ACCESS_KEY, BUCKET, Daemon, SECRET_KEY},
    lifecycle::{expect_exit, run_to_exit},
    programs, signed,
};

const ANY_PORT: &str = "127.0.0.1:0";

test_both_daemons! {
    start_without_a_command_creates_no_store,
    start_without_a_command_has_the_last_addresses_and_reads_the_file,
}

fn find_free_address() -> SocketAddr {
    TcpListener::bind(ANY_PORT).and_then(|it| it.local_addr()).expect("a free port")
}

fn create_dir() -> Arc<TempDir> {
    Arc::new(tempfile::tempdir().expect("a temporary directory"))
}

fn build_args(dir: &TempDir, words: &[&str]) -> Vec<String> {
    let words = words.iter().chain(&["--dir"]).map(|word| (*word).to_owned());
    words.chain([dir.path().display().to_string()]).collect()
}

fn launch_daemon(binary: &Path, dir: &Arc<TempDir>, words: &[&str]) -> Daemon {
    Daemon::launch(binary, Arc::clone(dir), build_args(dir, words))
}

/// Adds free ports for all but other nodes.
fn add_ports<'a>(words: &[&'a str]) -> Vec<&'a str> {
    [words, &["--s3-addr", ANY_PORT, "--web-addr", ANY_PORT, "--admin-addr", ANY_PORT]].concat()
}

fn create_invitation(daemon: &Daemon) -> String {
    let body = json!({ "address": "127.0.0.1" });
    let answer = call_ok(daemon, "POST CreateInvitation", Some(body));
    answer["token"].as_str().expect("a token").to_owned()
}

fn wait_until(daemon: &Daemon, is_done: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < Duration::from_mins(2), "{}", daemon.output());
        thread::sleep(Duration::from_millis(100));
    }
}

fn start_without_a_command_creates_no_store(binary: &Path) {
    let dir = create_dir();
    // Without this folder, the command would use a node that the machine has.
    let folder = dir.path().join(plan::DEFAULT_DIR);
    fs::create_dir(&folder).expect("created");
    let output = Command::new(binary).current_dir(dir.path()).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert!(text.contains("mewsd quickstart") && text.contains("mewsd join"), "{text}");
    assert_eq!(fs::read_dir(folder).expect("it exists").count(), 0);
}

#[test]
#[ignore = "runs a cluster"]
fn container_that_would_create_a_second_store_invites_nobody_until_it_is_in_a_cluster() {
    let binary = programs::mewsd();
    let mut home = Daemon::start_with(&binary, &[("MEWS_CREATE_STORE", "true")]);
    let invite = |home: &Daemon, status| {
        let dir = home.dir().display().to_string();
        let words = ["--dir", &dir, "node", "invite", "--address", "127.0.0.1"];
        let output = run_to_exit(&programs::mews(), &words);
        assert_eq!(output.status.code(), Some(status), "{output:?}");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let edit = "`MEWS_CREATE_STORE: \"false\"`";
    assert!(invite(&home, 1).contains(edit));

    home.set_env(&[("MEWS_CREATE_STORE", "")]);
    home.restart();
    assert!(!invite(&home, 0).contains(edit));
    let _others = ["parents", "office"].map(|name| {
        let token = create_invitation(&home);
        let words = add_ports(&["join", &token, "--name", name, "--rpc-addr", ANY_PORT]);
        launch_daemon(&binary, &create_dir(), &words)
    });
    wait_until(&home, || call_ok(&home, "GET GetClusterStatus", None)["completeCopies"] == 3);
    home.set_env(&[("MEWS_CREATE_STORE", "true")]);
    home.restart();
    let warned = invite(&home, 0);
    assert!(warned.contains(edit) && warned.contains("mewsd join"), "{warned}");
}

#[test]
fn refused_first_start_leaves_no_folder() {
    let binary = programs::mewsd();
    let mut home = Daemon::start(&binary);
    let parent = create_dir();
    let dir = parent.path().join("new/node").display().to_string();
    let expect_refusal = |words: &[&str], reason: &str| {
        let ports = ["--rpc-addr", ANY_PORT, "--web-addr", ANY_PORT, "--admin-addr", ANY_PORT];
        let text = expect_exit(&binary, &[words, &ports, &["--dir", &dir]].concat(), 1);
        assert!(text.contains(reason), "{text}");
        assert_eq!(fs::read_dir(parent.path()).expect("it exists").count(), 0, "{words:?}");
    };
    expect_refusal(&["quickstart", "--s3-addr", &home.s3().to_string()], "in use");
    let token = create_invitation(&home);
    let status = call_ok(&home, "GET GetClusterStatus", None);
    let taken = status["nodes"][0]["hostname"].as_str().expect("a name");
    expect_refusal(&["join", &token, "--name", taken, "--s3-addr", ANY_PORT], "already has a node");
    home.kill();
    expect_refusal(&["join", &token, "--s3-addr", ANY_PORT], "is not reachable");
}

fn start_without_a_command_has_the_last_addresses_and_reads_the_file(binary: &Path) {
    let mut first = Daemon::start(binary);
    assert_eq!(signed::put(&first, "kept", b"stored").status, 200);
    first.kill();
    let dir = first.shared_dir();
    let address = find_free_address();
    launch_daemon(binary, &dir, &["--s3-addr", &address.to_string()]).kill();
    let mut again = launch_daemon(binary, &dir, &[]);
    assert_eq!(again.s3(), address);
    assert_eq!(signed::get(&again, "kept").body, b"stored");

    let file = dir.path().join(plan::CONFIG_FILE);
    fs::write(file, "[s3_api]\ns3_region = \"attic\"\n").expect("written");
    again.restart();
    assert_eq!(again.s3(), address);
    wait_until(&again, || again.output().contains("region      attic"));
}

#[test]
fn joined_node_keeps_its_port_for_nodes_with_each_command() {
    let binary = programs::mewsd();
    let home = Daemon::start(&binary);
    let token = create_invitation(&home);
    let dir = create_dir();
    // No command has this address by default.
    let address = find_free_address();
    let rpc = address.to_string();
    let join = add_ports(&["join", &token, "--name", "parents", "--rpc-addr", &rpc]);
    for words in [join, Vec::new(), add_ports(&["quickstart"]), add_ports(&["join"]), Vec::new()] {
        let mut node = launch_daemon(&binary, &dir, &words);
        assert_eq!(node.rpc(), address, "{words:?}");
        std::net::TcpStream::connect(address).expect("the port is open");
        wait_until(&node, || dir.path().join(plan::META_DIR).join(plan::LAYOUT_FILE).exists());
        assert!(node.terminate().success(), "{}", node.output());
    }
}

#[test]
fn joined_node_has_the_options_of_the_store_from_its_first_request() {
    let binary = programs::mewsd();
    let mut home = Daemon::start(&binary);
    home.kill();
    let rules = "max_retention_days = 30\nallow_public_access = false\nalert_command = ['true']\n";
    fs::write(home.dir().join(plan::CONFIG_FILE), rules).expect("written");
    let home = launch_daemon(&binary, &home.shared_dir(), &[]);
    let token = create_invitation(&home);
    let dir = create_dir();
    let join = add_ports(&["join", &token, "--name", "parents", "--rpc-addr", ANY_PORT]);
    for words in [join, Vec::new()] {
        let mut node = launch_daemon(&binary, &dir, &words);
        let info = call_ok(&node, "GET GetNodeInfo?node=self", None);
        assert!(info.to_string().contains("\"allowPublicAccess\":false"), "{info}");
        let is_named = || node.output().contains("alert_command is set at the inviting node");
        wait_until(&node, || words.is_empty() || is_named());
        assert!(node.terminate().success(), "{}", node.output());
    }
    let text = fs::read_to_string(dir.path().join(plan::CONFIG_FILE)).expect("a file");
    assert_eq!(text.matches("max_retention_days = 30\n").count(), 1, "{text}");
    assert!(!text.contains("alert_command"), "{text}");
}

/// Returns the inviting node, and the directory of a node that has the secrets but no role.
fn interrupt_join(binary: &Path) -> (Daemon, Arc<TempDir>) {
    let home = Daemon::start(binary);
    assert_eq!(signed::put(&home, "large", &[7; 500_000]).status, 200);
    let dir = create_dir();
    let copied = Command::new("cp").arg("-a").arg(home.dir().join("data")).arg(dir.path()).status();
    assert!(copied.expect("it runs").success());
    let token = create_invitation(&home);
    let join = add_ports(&["join", &token, "--name", "parents", "--rpc-addr", ANY_PORT]);
    let join = build_args(&dir, &join);
    // The foreign blocks end the join after the token is used up.
    let text = expect_exit(binary, &join.iter().map(String::as_str).collect::<Vec<_>>(), 1);
    assert!(text.contains("has no metadata"), "{text}");
    (home, dir)
}

#[test]
#[ignore = "waits until a join gives up"]
fn resumed_join_without_serving_fails_if_it_gets_no_role() {
    let binary = programs::mewsd();
    let (mut home, dir) = interrupt_join(&binary);
    home.kill();
    let join = add_ports(&["join", "--no-serve", "--adopt-data", "--rpc-addr", ANY_PORT]);
    let join = build_args(&dir, &join);
    let text = expect_exit(&binary, &join.iter().map(String::as_str).collect::<Vec<_>>(), 1);
    assert!(text.contains("has not confirmed a role"), "{text}");
}

#[test]
fn start_without_a_command_finishes_a_join() {
    let binary = programs::mewsd();
    let (_home, dir) = interrupt_join(&binary);
    let node = launch_daemon(&binary, &dir, &["--adopt-data"]);
    assert!(node.output().contains("This node has joined the cluster"), "{}", node.output());
    assert!(!dir.path().join(plan::META_DIR).join(plan::JOINING_FILE).exists());
}

#[test]
#[ignore = "runs a cluster"]
fn cluster_without_any_metadata_returns_without_configuration_files() {
    let binary = programs::mewsd();
    let dirs = [create_dir(), create_dir()];
    let join_others = |home: &Daemon, options: &[&str]| {
        let join = |(dir, name): (&Arc<TempDir>, &str)| {
            let token = create_invitation(home);
            let words = add_ports(&["join", &token, "--name", name, "--rpc-addr", ANY_PORT]);
            launch_daemon(&binary, dir, &[&words[..], options].concat())
        };
        let others: Vec<_> = dirs.iter().zip(["parents", "office"]).map(join).collect();
        wait_until(home, || call_ok(home, "GET GetClusterStatus", None)["completeCopies"] == 3);
        others
    };
    let mut home = Daemon::start(&binary);
    let content = b"content".repeat(100_000);
    assert_eq!(signed::put(&home, "kept", &content).status, 200);
    let others = join_others(&home, &[]);
    call_ok(&home, "POST CreateMetadataSnapshot?node=self", None);
    home.kill();
    drop(others);
    let kept = create_dir();
    let snapshots = kept.path().join(plan::SNAPSHOTS_DIR);
    fs::rename(home.dir().join(plan::META_DIR).join(plan::SNAPSHOTS_DIR), &snapshots)
        .expect("moved");
    for dir in [home.dir(), dirs[0].path(), dirs[1].path()] {
        fs::remove_dir_all(dir.join(plan::META_DIR)).expect("removed");
    }

    let snapshot = fs::read_dir(snapshots).expect("it exists").flatten().next().expect("one");
    let from = snapshot.path().display().to_string();
    let dir = home.dir().display().to_string();
    let restored = run_to_exit(&binary, &["restore", "--dir", &dir, "--from", &from]);
    assert!(restored.status.success(), "{restored:?}");
    let words = add_ports(&["--adopt-data", "--rpc-addr", ANY_PORT]);
    let home = launch_daemon(&binary, &home.shared_dir(), &words);
    for node in join_others(&home, &["--adopt-data"]) {
        wait_until(&node, || signed::get(&node, "kept").body == content);
    }
}

#[test]
#[ignore = "runs a cluster"]
fn snapshots_are_restored_before_the_join_and_only_by_force_afterwards() {
    let binary = programs::mewsd();
    let dirs = [create_dir(), create_dir(), create_dir()];
    let read_status = |home: &Daemon| call_ok(home, "GET GetClusterStatus", None);
    let start_cluster = |command: &[&str], options: &[&str]| {
        let launch = |dir, words: &[&str]| {
            let words = [words, options, &["--rpc-addr", ANY_PORT]].concat();
            launch_daemon(&binary, dir, &add_ports(&words))
        };
        let home = launch(&dirs[0], command);
        let parents = launch(&dirs[1], &["join", &create_invitation(&home), "--name", "parents"]);
        let office = launch(&dirs[2], &["join", &create_invitation(&home), "--name", "office"]);
        wait_until(&home, || read_status(&home)["completeCopies"] == 3);
        [home, parents, office]
    };
    let locate = |node: usize, name: &str| dirs[node].path().join(plan::META_DIR).join(name);
    let restore = |node: usize, options: &[&str], status: i32| {
        let snapshots = fs::read_dir(locate(node, plan::SNAPSHOTS_DIR)).expect("it exists");
        let from = snapshots.flatten().next().expect("one").path().display().to_string();
        let dir = dirs[node].path().display().to_string();
        let words = [&["restore", "--dir", &dir, "--from", &from], options].concat();
        expect_exit(&binary, &words, status)
    };

    let key = ["--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY];
    let nodes = start_cluster(&[&["quickstart", "--bucket", BUCKET], &key[..]].concat(), &[]);
    for node in &nodes {
        call_ok(node, "POST CreateMetadataSnapshot?node=self", None);
    }
    drop(nodes);
    for (node, dir) in dirs.iter().enumerate() {
        let snapshots = dir.path().join(plan::SNAPSHOTS_DIR);
        fs::rename(locate(node, plan::SNAPSHOTS_DIR), &snapshots).expect("moved");
        fs::remove_dir_all(locate(node, "")).expect("removed");
        fs::create_dir(locate(node, "")).expect("created");
        fs::rename(snapshots, locate(node, plan::SNAPSHOTS_DIR)).expect("moved");
    }
    restore(0, &[], 0);
    restore(1, &[], 0);
    let [home, parents, mut office] = start_cluster(&[], &["--adopt-data"]);
    assert_eq!(signed::put(&home, "new", b"after the loss").status, 200);
    let wait_for_names = |names: [bool; 2]| {
        wait_until(&home, || {
            let problems = read_status(&home)["problems"].to_string();
            ["parents (2", "office (2"].map(|name| problems.contains(name)) == names
        });
    };
    wait_for_names([false, true]);

    wait_until(&parents, || read_status(&parents)["completeCopies"] == 3);
    assert!(office.terminate().success());
    let database = fs::read(locate(2, plan::DATABASE)).expect("it exists");
    let refusal = restore(2, &[], 1);
    assert!(refusal.contains("another cluster") && refusal.contains("--force"), "{refusal}");
    assert!(fs::read(locate(2, plan::DATABASE)).expect("it exists") == database);
    restore(2, &["--force"], 0);
    office = launch_daemon(&binary, &dirs[2], &["--adopt-data"]);
    wait_for_names([false, false]);
    wait_until(&office, || signed::get(&office, "new").body == b"after the loss");
}
