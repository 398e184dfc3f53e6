//! Machines die or leave, and the operator uses only the visible commands.

use std::{collections::BTreeSet, fs, process::Command};

use mews_core::admin_api::api::{
    ChoiceKind, ChoiceResp, GetClusterStatusResponse, RemedyKind, read_answer,
};

use super::{
    CliRunner,
    terminal::converse,
    trust::{build_args, launch_node, wait_until},
};
use crate::{daemon::Daemon, metrics::read_metric, programs, signed};

const KEY: &str = "cat.jpg";
static BODY: [u8; 100_000] = [7; 100_000];

/// The nodes `home`, `parents` and `office`, as the tutorial makes them, with three copies of an
/// object.
pub(super) fn start_three_homes() -> [CliRunner; 3] {
    let home = CliRunner::start(&programs::mewsd());
    assert_eq!(signed::put(&home.daemon, KEY, &BODY).status, 200);
    let token = home.create_token();
    let parents = launch_node(&programs::mewsd_smol(), &["join", &token, "--name", "parents"], &[]);
    let office = run_join(&[&token, "--name", "office"]);
    wait_for_copies(3, &[&home, &parents, &office]);
    [home, parents, office]
}

fn run_join(words: &[&str]) -> CliRunner {
    launch_node(&programs::mewsd(), &[&["join"], words].concat(), &[])
}

/// Runs a join line in the directory of a node that is off.
fn run_join_on_disk_of(old: &CliRunner, token: &str) -> CliRunner {
    let args = build_args(old.daemon.dir(), &["join", token]);
    CliRunner { daemon: Daemon::launch(&programs::mewsd(), old.daemon.shared_dir(), args) }
}

/// Waits until each of these nodes sees the copies and no problem, and serves the object.
fn wait_for_copies(copies: u64, nodes: &[&CliRunner]) {
    for node in nodes {
        wait_until("all copies, and no problem", || node.is_sound(copies));
        node.expect(&["fix"], "No problem is left.");
        assert!(signed::get(&node.daemon, KEY).body == BODY);
    }
}

/// The token of the last join line.
fn find_token(text: &str) -> &str {
    let token = text.split_whitespace().rfind(|word| word.starts_with("mews1-"));
    token.unwrap_or_else(|| panic!("no join line in:\n{text}"))
}

impl CliRunner {
    pub(super) fn read_status(&self) -> GetClusterStatusResponse {
        read_answer(&self.json(&["status"])).expect("a status")
    }

    fn is_sound(&self, copies: u64) -> bool {
        let status = self.read_status();
        status.complete_copies == Some(copies)
            && status.waiting_for.is_empty()
            && status.problems.is_empty()
    }

    pub(super) fn wait_until_down(&self, name: &str) {
        wait_until("the node is down", || {
            let nodes = self.read_status().nodes;
            nodes.iter().any(|it| it.hostname.as_deref() == Some(name) && !it.is_up)
        });
    }

    /// The choices of these kinds in the open questions, the preferred kind first.
    pub(super) fn list_choices(&self, kinds: &[ChoiceKind]) -> Vec<ChoiceResp> {
        let remedies = self.read_status().problems.into_iter().filter_map(|it| it.remedy);
        let questions =
            remedies.filter(|it| it.kind == RemedyKind::Question && it.caused_by.is_none());
        let all: Vec<ChoiceResp> = questions.flat_map(|it| it.choices).collect();
        kinds
            .iter()
            .flat_map(|kind| all.iter().filter(move |it| it.kind == *kind))
            .cloned()
            .collect()
    }

    /// Runs a command at a terminal. The operator accepts each plan, and takes choices of these
    /// kinds.
    fn answer_at_terminal(&self, args: &[&str], kinds: &[ChoiceKind]) -> (Option<i32>, String) {
        converse(self, args, |shown| {
            if shown.ends_with("[y/N] ") {
                return Some("y".to_owned());
            }
            if shown.ends_with("reach this one? ") {
                return Some("127.0.0.1".to_owned());
            }
            shown.ends_with("decide later: ").then(|| {
                let number = self.list_choices(kinds).iter().find_map(|choice| {
                    let line = shown.lines().find(|line| line.ends_with(&choice.label))?;
                    line.split_whitespace().next()
                });
                number.unwrap_or_default().to_owned()
            })
        })
    }
}

#[test]
#[ignore = "runs a cluster"]
fn dead_node_is_replaced_by_one_command_and_one_join() {
    let [home, mut parents, mut office] = start_three_homes();
    office.daemon.kill();
    home.wait_until_down("office");
    let replace = ["node", "replace", "office", "--yes", "--address", "127.0.0.1"];
    home.expect_err(&replace, 2, "--destroyed");
    home.expect_err(&["node", "remove", "office", "--yes"], 2, "--destroyed");
    let text = home.run_ok(&[&replace[..], &["--destroyed"]].concat());
    assert!(text.contains("On the machine that replaces office, run:"), "{text}");
    let office = run_join(&[find_token(&text)]);
    wait_for_copies(3, &[&home, &parents, &office]);
    assert_eq!(office.node_name(), "office");
    assert_eq!(home.read_status().nodes.len(), 3);

    // Another node loses only its metadata.
    parents.daemon.kill();
    fs::remove_dir_all(parents.daemon.dir().join("meta")).expect("it can be removed");
    home.wait_until_down("parents");
    let (code, shown) = home.answer_at_terminal(&["node", "replace", "parents"], &[]);
    assert!(code == Some(0) && shown.contains("gone for good? [y/N]"), "{shown}");
    let parents = run_join_on_disk_of(&parents, find_token(&shown));
    wait_for_copies(3, &[&home, &parents, &office]);
    assert_eq!(parents.node_name(), "parents");
    let fetched = read_metric(&parents.daemon, "block_resync_recv_counter");
    assert!(fetched < 1.0, "it has fetched {fetched} blocks, and lacked none");
}

#[test]
#[ignore = "runs a cluster"]
fn lost_node_makes_repairs_ask_and_keeps_its_data_after_its_return() {
    let [home, parents, mut office] = start_three_homes();
    let repair = ["repair", "block-refs", "--node", "*", "--wait"];
    let counted = "has only counted";
    assert!(!home.run_ok(&repair).contains(counted));
    home.expect(&["stats"], "Quarantined files");
    office.daemon.kill();
    home.wait_until_down("office");
    let replace = ["node", "replace", "office", "--yes", "--destroyed", "--address", "127.0.0.1"];
    let successor = run_join(&[find_token(&home.run_ok(&replace))]);
    wait_for_copies(3, &[&home, &parents, &successor]);

    home.expect(&repair, counted);
    assert!(!home.run_ok(&[&repair[..], &["--yes"]].concat()).contains(counted));
    let (code, shown) = home.answer_at_terminal(&repair, &[]);
    assert!(shown.contains("declared lost: the old office"), "{shown}");
    assert!(code == Some(0) && !shown.contains(counted), "{shown}");

    office.daemon.start_again();
    // The first hand-over begins a minute after the start.
    std::thread::sleep(std::time::Duration::from_mins(1));
    let read_text = || String::from_utf8_lossy(&home.output(&["status"]).stdout).into_owned();
    wait_until("the advice", || read_text().contains("wipe its disks"));
    let answer = office.json(&["json-api", "GetNodeStatistics", r#"{"node": "self"}"#]);
    assert_eq!(answer["success"][office.read_status().node]["objects"], 1);
}

#[test]
#[ignore = "runs a cluster"]
fn second_store_at_the_address_of_a_node_is_reported_by_both_sides() {
    let [mut home, parents, _office] = start_three_homes();
    let address = home.daemon.rpc().to_string();
    home.daemon.kill();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut args = build_args(dir.path(), &["quickstart"]);
    let option = args.iter().position(|word| word == "--rpc-addr").expect("that option");
    args[option + 1] = address;
    let second = CliRunner { daemon: Daemon::launch(&programs::mewsd(), dir.into(), args) };
    wait_until("the new store warns", || {
        second.read_status().problems.iter().any(|it| it.code == "second-store")
    });
    second.run_ok(&["health"]);
    second.expect_err(&["health", "--strict"], 1, "needs attention");
    let read_text = || String::from_utf8_lossy(&parents.output(&["status"]).stdout).into_owned();
    wait_until("the cluster names it", || read_text().contains("Another store is responding"));
    assert!(!read_text().contains("Start or reconnect"), "{}", read_text());

    drop(second);
    wait_until("the node is only down", || read_text().contains("Start or reconnect"));
}

#[test]
fn invitation_asks_again_for_an_address_that_is_none() {
    let home = CliRunner::start(&programs::mewsd());
    let (code, shown) = converse(&home, &["node", "invite"], |shown| {
        let answer = if shown.contains("is not an address") { "127.0.0.1" } else { "y" };
        shown.ends_with("reach this one? ").then(|| answer.to_owned())
    });
    assert!(code == Some(0) && shown.contains("They connect to 127.0.0.1:"), "{shown}");
}

#[test]
#[ignore = "runs a cluster"]
fn fix_finds_nodes_whose_addresses_have_all_changed() {
    let mut nodes = start_three_homes();
    for node in &mut nodes {
        node.daemon.kill();
    }
    // Each start has other ports.
    for node in &mut nodes {
        node.daemon.start_again();
    }
    let [home, parents, office] = &nodes;
    wait_until("the question", || !home.list_choices(&[ChoiceKind::NewAddress]).is_empty());
    let (_, shown) = converse(home, &["fix"], |shown| {
        if shown.ends_with("decide later: ") {
            let line = shown.lines().find(|line| line.ends_with("Its address has changed"));
            return Some(line.and_then(|it| it.split_whitespace().next()).unwrap_or("").to_owned());
        }
        let moved = if shown.contains("address of parents") { parents } else { office };
        shown.ends_with("(Enter skips): ").then(|| moved.daemon.rpc().to_string())
    });
    assert!(shown.contains("Connected to office at"), "{shown}");
    wait_for_copies(3, &[home, parents, office]);
    // The other two may talk through home until they have learnt each other's addresses.
    wait_until("no problem", || home.output(&["health", "--strict"]).status.success());
}

#[test]
#[ignore = "runs a cluster"]
fn dead_node_stays_if_its_replacement_could_not_connect() {
    let [home, _parents, mut office] = start_three_homes();
    office.daemon.kill();
    home.wait_until_down("office");
    let before = home.read_status();
    let mut remedies = before.problems.iter().filter_map(|it| it.remedy.as_ref());
    let remedy = remedies.find(|it| it.choices.iter().any(|it| it.kind == ChoiceKind::Replace));
    let problem = remedy.expect("a question about the node").problem.as_str();
    for command in [["node", "replace", "office"], ["fix", problem, "replace"]] {
        // The node listens only on loopback.
        let options = ["--destroyed", "--yes", "--address", "home.example.org"];
        home.expect_err(&[&command[..], &options].concat(), 1, "set --rpc-addr");
        let after = home.read_status();
        assert_eq!(after.layout_version, before.layout_version, "{command:?}");
        assert!(after.gone_nodes.is_empty(), "{command:?}");
    }
}

#[test]
#[ignore = "runs a cluster"]
fn advice_for_a_dead_node_leads_to_three_copies() {
    let [home, parents, mut office] = start_three_homes();
    office.daemon.kill();
    home.wait_until_down("office");
    let mut cellar = run_join(&[&home.create_token(), "--name", "cellar"]);
    let kinds = [ChoiceKind::Remove, ChoiceKind::Grow, ChoiceKind::Apply];
    let mut ran = BTreeSet::new();
    loop {
        wait_until("a question", || home.is_sound(3) || !home.list_choices(&kinds).is_empty());
        let Some(choice) = home.list_choices(&kinds).into_iter().next() else { break };
        let command = choice.command.clone().expect("a command for scripts");
        let advice = home.output(&["fix", "--yes"]);
        assert_eq!(advice.status.code(), Some(1), "{advice:?}");
        assert!(String::from_utf8_lossy(&advice.stdout).contains(&command), "{advice:?}");
        assert!(ran.insert(command.clone()), "`{command}` is advised again");
        let words = command.split(' ').skip(1).filter(|word| *word != "--yes");
        let words: Vec<&str> = words.map(|word| word.trim_matches('\'')).chain(["--yes"]).collect();
        home.run_ok(&words);
        wait_until("the question ends", || !home.list_choices(&kinds).contains(&choice));
    }
    wait_for_copies(3, &[&home, &parents, &cellar]);

    // A new machine with the name of a dead one joins, or is told how.
    cellar.daemon.kill();
    home.wait_until_down("cellar");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let words = ["join", &home.create_token(), "--name", "cellar", "--no-serve"];
    let mut command = Command::new(programs::mewsd());
    let output = command.args(build_args(dir.path(), &words)).output().expect("it runs");
    let names_the_way = String::from_utf8_lossy(&output.stderr).contains("mews node replace");
    assert!(output.status.success() || names_the_way, "{output:?}");
}

#[test]
#[ignore = "runs a cluster"]
fn fix_and_two_joins_restore_three_copies_after_two_nodes_are_lost() {
    let [home, mut parents, mut office] = start_three_homes();
    let created = home.json(&["token", "create", "laptop", "--scope", "*"]);
    let stored = created["secretToken"].as_str().expect("a token");
    parents.daemon.kill();
    office.daemon.kill();
    home.wait_until_down("parents");
    home.wait_until_down("office");
    // The survivor must refuse this token, because the lost nodes may have revoked it.
    home.expect_err(&["--token", stored, "node", "invite"], 1, "mews fix");
    let kinds = [ChoiceKind::Replace, ChoiceKind::AcceptLoss, ChoiceKind::Invite];
    wait_until("the question", || !home.list_choices(&kinds).is_empty());
    let version = home.read_status().layout_version;
    let (code, shown) = home.answer_at_terminal(&["fix", "--yes"], &[ChoiceKind::Leave]);
    assert_eq!(code, Some(1), "{shown}");
    assert_eq!(home.read_status().layout_version, version, "--yes has answered:\n{shown}");

    let (code, shown) = home.answer_at_terminal(&["fix"], &kinds);
    assert_eq!(code, Some(1), "one copy is a problem:\n{shown}");
    assert_eq!(shown.matches("mews1-").count(), 2, "each join line is printed once:\n{shown}");
    let [one, other] = ["office", "parents"].map(|name| {
        let heading = format!("On the machine that replaces {name}, run:");
        let (_, rest) = shown.split_once(&heading).unwrap_or_else(|| panic!("{shown}"));
        rest.split_whitespace().find(|word| word.starts_with("mews1-")).expect("a token")
    });
    let first = run_join(&[one]);
    home.expect_err(&["health", "--strict"], 1, "needs attention");
    let second = run_join(&[other]);
    wait_for_copies(3, &[&home, &first, &second]);
    assert_eq!([first.node_name(), second.node_name()], ["office", "parents"]);
}

#[test]
#[ignore = "runs a cluster"]
fn join_line_on_the_surviving_disk_starts_that_node() {
    let [home, parents, mut office] = start_three_homes();
    let id = office.read_status().node;
    office.daemon.kill();
    home.wait_until_down("office");
    let replace = ["node", "replace", "office", "--destroyed", "--yes", "--address", "127.0.0.1"];
    let text = home.run_ok(&replace);
    let office = run_join_on_disk_of(&office, find_token(&text));
    let said = office.daemon.output();
    assert!(said.contains("That node starts again") && said.contains("`mews fix`"), "{said}");
    wait_until("home notices the return", || {
        let status = home.read_status();
        status.nodes.len() == 3 || status.problems.iter().any(|it| it.code == "fork")
    });
    let (code, shown) = home.answer_at_terminal(&["fix"], &[ChoiceKind::Grow]);
    assert_eq!(code, Some(0), "{shown}");
    wait_for_copies(3, &[&home, &parents, &office]);
    assert_eq!(office.read_status().node, id);
    assert_eq!(office.node_name(), "office");
}

#[test]
#[ignore = "runs a cluster"]
fn join_line_on_a_stolen_disk_is_refused_and_stays_valid() {
    let [home, parents, mut office] = start_three_homes();
    office.daemon.kill();
    home.wait_until_down("office");
    home.run_ok(&["node", "ban", "office", "--yes"]);
    let replace = ["node", "replace", "office", "--destroyed", "--yes", "--address", "127.0.0.1"];
    let text = home.run_ok(&replace);
    let words = ["join", find_token(&text), "--no-serve"];
    let mut command = Command::new(programs::mewsd());
    let output = command.args(build_args(office.daemon.dir(), &words)).output().expect("it runs");
    let is_banned = String::from_utf8_lossy(&output.stderr).contains("banned for good");
    assert!(!output.status.success() && is_banned, "{output:?}");
    let successor = run_join(&[find_token(&text)]);
    wait_for_copies(3, &[&home, &parents, &successor]);
}

#[test]
#[ignore = "runs a cluster"]
fn running_node_is_called_the_old_one_while_it_is_replaced() {
    let [home, _parents, office] = start_three_homes();
    let id = office.read_status().node;
    let text = home.run_ok(&["node", "replace", "office", "--yes", "--address", "127.0.0.1"]);
    let _successor = run_join(&[find_token(&text)]);
    wait_until("the old node may be switched off", || {
        let status = home.run_ok(&["status"]);
        assert!(!status.contains(&id[..16]), "{status}");
        status.contains("no longer needs the old office")
    });
    let remove = ["node", "remove", "office", "--yes"];
    home.expect_err(&remove, 1, &format!("the old office ({id:.16}): up"));
    let remove = ["node", "remove", &id[..16], "--yes"];
    home.expect(&remove, "The cluster no longer needs the old office: switch it off.");
}

#[test]
#[ignore = "runs a cluster"]
fn answer_to_a_fork_returns_once_the_hand_over_has_begun() {
    let [home, mut parents, mut office] = start_three_homes();
    parents.daemon.kill();
    office.daemon.kill();
    for name in ["parents", "office"] {
        home.wait_until_down(name);
        home.run_ok(&["node", "remove", name, "--destroyed", "--yes"]);
    }
    parents.daemon.start_again();
    office.daemon.start_again();
    let own = home.read_status().node;
    let find_choice = || {
        let choices = home.list_choices(&[ChoiceKind::Continue]);
        let has_both = choices.iter().any(|it| it.nodes.len() == 2);
        choices.into_iter().find(|it| has_both && it.nodes.contains(&own))
    };
    wait_until("a fork of all three nodes", || find_choice().is_some());
    let choice = find_choice().expect("the fork lasts");
    home.run_ok(&["fix", "fork", &choice.id, "--yes"]);
    let status = home.read_status();
    assert!(status.gone_nodes.is_empty() && status.nodes.iter().all(|it| it.is_up), "{status:?}");
}

#[test]
#[ignore = "runs a cluster"]
fn running_node_is_removed_by_one_command() {
    let [home, parents, mut office] = start_three_homes();
    home.expect_err(&["node", "remove", "office"], 2, "copies");
    home.expect_err(&["node", "remove", "off", "--yes"], 1, "Did you mean office?");
    assert!(!home.output(&["node", "remove", "office", "--destroyed", "--yes"]).status.success());
    let (code, shown) = home.answer_at_terminal(&["node", "remove", "office"], &[]);
    assert!(code == Some(0) && shown.trim_end().ends_with("office: switch it off."), "{shown}");
    home.expect(&["status"], "office: switch it off.");
    office.daemon.kill();
    wait_until("the node is gone", || home.read_status().nodes.len() == 2);
    home.expect(&["node", "forget", "office"], "Node forgotten");

    wait_until("the gap is a problem", || !home.list_choices(&[ChoiceKind::KeepCopies]).is_empty());
    let (code, shown) = home.answer_at_terminal(&["fix"], &[ChoiceKind::KeepCopies]);
    assert_eq!(code, Some(0), "{shown}");
    wait_for_copies(2, &[&home, &parents]);
}

#[test]
#[ignore = "runs a cluster"]
fn declaration_that_cannot_be_saved_still_raises_its_warning() {
    let [home, mut parents, mut office] = start_three_homes();
    parents.daemon.kill();
    office.daemon.kill();
    home.wait_until_down("parents");
    home.wait_until_down("office");
    home.run_ok(&["node", "remove", "parents", "--destroyed", "--yes"]);
    // No file can replace a directory, so each save fails as on a full disk.
    let layout = home.daemon.dir().join("meta/cluster_layout");
    wait_until("the directory is in place", || {
        fs::remove_file(&layout).is_ok() && fs::create_dir(&layout).is_ok()
    });
    home.expect_err(&["node", "remove", "office", "--destroyed", "--yes"], 1, "cannot be saved");
    home.expect_err(&["node", "confirm", "loss"], 1, "has not yet saved");
    fs::remove_dir(&layout).expect("it can be removed");
    wait_until("requests work", || signed::get(&home.daemon, KEY).status == 200);
    wait_until("the warning is raised", || {
        home.read_status().problems.iter().any(|problem| problem.code == "recent-writes-lost")
    });
    home.expect(&["node", "confirm", "loss"], "no longer reports the loss");
}
