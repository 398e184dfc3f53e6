//! Joins, bans and the rotation of the encryption key, with both daemons in one cluster.

use std::{
    path::Path,
    process::Command,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use mews_core::{id::NodeId, trust::JoinToken};

use super::CliRunner;
use crate::{
    daemon::Daemon,
    metrics::read_metric,
    programs,
    signed::{self, SignedSession},
};

/// A node that was declared gone may wait two minutes before it rejoins, and then hands over its
/// writes.
pub(super) const TIMEOUT: Duration = Duration::from_mins(5);

pub(super) fn wait_until(what: &str, is_done: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < TIMEOUT, "it has not happened: {what}");
        thread::sleep(Duration::from_millis(200));
    }
}

pub(super) fn build_args(dir: &Path, words: &[&str]) -> Vec<String> {
    let ports =
        ["--s3-addr", "--rpc-addr", "--web-addr", "--admin-addr"].map(|it| [it, "127.0.0.1:0"]);
    let words = [words, ports.as_flattened(), &["--dir"]].concat().into_iter().map(str::to_owned);
    words.chain([dir.display().to_string()]).collect()
}

pub(super) fn launch_node(binary: &Path, words: &[&str], variables: &[(&str, &str)]) -> CliRunner {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let args = build_args(dir.path(), words);
    let variables = variables.iter().map(|(name, value)| ((*name).into(), (*value).into()));
    CliRunner { daemon: Daemon::launch_with(binary, Arc::new(dir), args, variables.collect()) }
}

impl CliRunner {
    pub(super) fn create_token(&self) -> String {
        let answer = self.json(&["node", "invite", "--address", "127.0.0.1"]);
        answer["token"].as_str().expect("a token").to_owned()
    }

    fn put_encrypted(&self, key: &str) {
        let mut connection = SignedSession::open(&self.daemon).expect("a connection");
        let headers = [("x-amz-server-side-encryption", "AES256")];
        let response = connection.send("PUT", key, &headers, key.as_bytes(), TIMEOUT);
        assert_eq!(response.expect("a response").status, 200);
    }

    fn wait_for_object(&self, key: &str) {
        wait_until(key, || {
            let response = signed::get(&self.daemon, key);
            assert_ne!(response.status, 500, "{}", self.daemon.output());
            response.body == key.as_bytes()
        });
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn two_joins_give_three_copies_and_a_ban_locks_one_out() {
    let home = CliRunner::start(&programs::mewsd());
    home.put_encrypted("first");
    let token = home.create_token();
    let mut parents =
        launch_node(&programs::mewsd_smol(), &["join", &token, "--name", "parents"], &[]);
    assert!(parents.daemon.output().contains("still has one copy"));
    let variables = [("MEWS_JOIN", token.as_str()), ("MEWS_NAME", "office")];
    let mut office = launch_node(&programs::mewsd(), &["quickstart"], &variables);
    assert!(office.daemon.output().contains("three copies"), "{}", office.daemon.output());
    assert!(office.daemon.output().contains("with room for"), "{}", office.daemon.output());
    wait_until("three copies", || {
        let status = home.json(&["status"]);
        status["completeCopies"] == 3 && status["waitingFor"][0].is_null()
    });
    office.wait_for_object("first");
    home.expect(&["node", "invitations"], "office");

    parents.daemon.kill();
    home.expect_err(&["node", "ban", "office"], 2, "Some data becomes unavailable");
    home.expect(&["encryption", "rotate"], "parents switches to it");
    home.put_encrypted("rotated");
    office.wait_for_object("rotated");
    home.expect_err(&["node", "ban", "office", "--yes"], 1, "no majority");
    parents.daemon.start_again();
    parents.wait_for_object("rotated");
    assert_eq!(home.json(&["status"])["layoutVersion"], 2, "a repeated join changes nothing");
    let advice = home.run_ok(&["node", "ban", "office", "--yes"]);
    assert!(advice.contains("mews key rotate conformance-key"), "{advice}");
    let repeated = advice.lines().find_map(|line| line.strip_prefix("  mews node ban "));
    assert_eq!(repeated.map(str::len), Some(64), "a replacement inherits the name: {advice}");

    let secret = home.json(&["key", "create", "later"])["secretAccessKey"].clone();
    office.daemon.set_env(&[("MEWS_JOIN", &parents.create_token())]);
    office.daemon.restart();
    wait_until("the refusal", || office.daemon.output().contains("banned for good"));
    let address = home.daemon.rpc().to_string();
    office.expect_err(&["node", "connect", &address], 1, "cannot connect");
    let shown = office.output(&["key", "info", "later", "--show-secret"]).stdout;
    assert!(!String::from_utf8_lossy(&shown).contains(secret.as_str().expect("a secret")));
    let old_secret = office.daemon.dir().join("meta/rpc_secret").display().to_string();
    let stranger =
        launch_node(&programs::mewsd(), &["quickstart"], &[("MEWS_RPC_SECRET_FILE", &old_secret)]);
    stranger.expect_err(&["node", "connect", &address], 1, "cannot connect");
    assert!(home.json(&["status"])["nodes"][3].is_null());

    let cabin =
        launch_node(&programs::mewsd(), &["join", &parents.create_token(), "--name", "cabin"], &[]);
    parents.run_ok(&["layout", "remove", "office"]);
    parents.run_ok(&["layout", "apply"]);
    parents.run_ok(&["layout", "skip-dead-nodes", "--node", "office", "--yes"]);
    cabin.wait_for_object("rotated");
    wait_until("no problem is left", || home.json(&["status"])["problems"][0].is_null());
}

#[test]
#[ignore = "left to .ci/run"]
fn a_copied_data_directory_fills_a_new_node() {
    let home = CliRunner::start(&programs::mewsd());
    let put = |key: &str| signed::put(&home.daemon, key, key.repeat(100_000).as_bytes()).status;
    assert_eq!([put("first"), put("second")], [200; 2]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let copied =
        Command::new("cp").arg("-a").arg(home.daemon.dir().join("data")).arg(dir.path()).status();
    assert!(copied.expect("it runs").success());
    assert_eq!(put("later"), 200);

    let token = home.create_token();
    let join = |flag| build_args(dir.path(), &["join", &token, "--name", "parents", flag]);
    let refused =
        Command::new(programs::mewsd()).args(join("--no-serve")).output().expect("it runs");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && error.contains("to fill a new node"), "{error}");
    let args = join("--adopt-data");
    let parents = CliRunner {
        daemon: Daemon::launch_with(&programs::mewsd(), Arc::new(dir), args, Vec::new()),
    };
    let _office = launch_node(&programs::mewsd(), &["join", &token, "--name", "office"], &[]);
    wait_until("three copies", || home.json(&["status"])["completeCopies"] == 3);
    let fetched = read_metric(&parents.daemon, "block_resync_recv_counter");
    assert!(fetched < 2.0, "it has fetched {fetched} blocks, and lacked one");
}

#[test]
fn joined_node_keeps_its_address_across_restarts() {
    let home = CliRunner::start(&programs::mewsd());
    let token = home.create_token();
    let dir = Arc::new(tempfile::tempdir().expect("a temporary directory"));
    let join = |words: &[&str]| {
        let args = build_args(dir.path(), &[&["join", "--no-serve"], words].concat());
        let output = Command::new(programs::mewsd()).args(args).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    };
    join(&[&token, "--name", "office", "--address", "127.0.0.1:1"]);
    for address in ["127.0.0.1:1", "127.0.0.1:2"] {
        let args = vec!["--dir".to_owned(), dir.path().display().to_string()];
        let daemon = Daemon::launch_with(&programs::mewsd(), Arc::clone(&dir), args, Vec::new());
        let mut office = CliRunner { daemon };
        let status = office.json(&["status"]);
        let mut nodes = status["nodes"].as_array().expect("the nodes").iter();
        assert!(nodes.any(|it| it["hostname"] == "office" && it["addr"] == address), "{status}");
        office.daemon.kill();
        join(&["--address", "127.0.0.1:2"]);
    }
}

#[test]
fn failed_join_names_its_cause() {
    let mut home = CliRunner::start(&programs::mewsd());
    let fresh = tempfile::tempdir().expect("a temporary directory");
    let expect_refusal = |dir: &Path, words: &[&str], cause: &str| {
        let args = build_args(dir, &[&["join", "--no-serve"], words].concat());
        let output = Command::new(programs::mewsd()).args(args).output().expect("it runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(cause), "{cause}: {output:?}");
    };
    home.expect_err(&["node", "invite"], 1, "--address");
    home.expect_err(&["node", "invite", "--address", "home.example.org"], 1, "set --rpc-addr");
    let text = home.create_token();
    let token: JoinToken = text.parse().expect("a token");
    expect_refusal(fresh.path(), &[], "missing token");
    expect_refusal(fresh.path(), &[&text[..60]], "incomplete");
    expect_refusal(fresh.path(), &[&text, "--address", "http://office"], "invalid --address");
    expect_refusal(fresh.path(), &[&text], "already has a node named");
    let pinned = JoinToken { node: NodeId([9; 32]), ..token.clone() };
    expect_refusal(fresh.path(), &[&pinned.encode()], "another node");
    let mut other = Daemon::start(programs::mewsd());
    other.kill();
    expect_refusal(other.dir(), &[&text, "--name", "other"], "store of its own");
    std::fs::remove_file(other.dir().join("meta/cluster_layout")).expect("it has a layout");
    expect_refusal(other.dir(), &[&text, "--name", "other"], "stores cannot be merged");
    home.run_ok(&["node", "revoke", &token.id()]);
    expect_refusal(fresh.path(), &[&text], "revoked");
    home.daemon.kill();
    expect_refusal(fresh.path(), &[&text], "is not reachable");
}

#[test]
#[ignore = "left to .ci/run"]
fn gateway_serves_after_one_join_and_leaves_the_store_to_grow() {
    let home = CliRunner::start(&programs::mewsd());
    home.put_encrypted("first");
    let join = ["join", &home.create_token(), "--name", "app", "--gateway"];
    let gateway = launch_node(&programs::mewsd(), &join, &[]);
    assert!(gateway.daemon.output().contains("stores no copies"), "{}", gateway.daemon.output());
    gateway.wait_for_object("first");
    home.expect(&["node", "list"], "up, gateway");

    let join_storage = |name| {
        wait_until("no change is under way", || home.json(&["status"])["waitingFor"][0].is_null());
        launch_node(&programs::mewsd(), &["join", &home.create_token(), "--name", name], &[])
    };
    let _others = ["parents", "office"].map(join_storage);
    wait_until("three copies", || home.json(&["status"])["completeCopies"] == 3);
}
