//! Tests `.ci/seeds` with the output of the real simulator. In `fresh_seeds.sh`, clusters fail,
//! single nodes crash, and scenarios pass.

use std::process::{Command, Output};

fn run_script(arguments: &[&str]) -> Output {
    let folder = env!("CARGO_MANIFEST_DIR");
    Command::new(format!("{folder}/../../.ci/seeds"))
        .args(arguments)
        .env("MEWS_SIM", format!("{folder}/tests/simulations/fresh_seeds.sh"))
        .env("REAL_SIM", env!("CARGO_BIN_EXE_mews-sim"))
        .output()
        .expect("the script runs")
}

/// The cells after the name, in the row of the table that begins with this name.
fn find_row<'a>(text: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let cells = text.lines().rev().find_map(|line| line.strip_prefix(name))?;
    Some(cells.split_whitespace().collect())
}

#[test]
fn fresh_seeds_go_on_after_failures_and_report_each() {
    let output = run_script(&["3600", "500"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let (table, replays) = text.split_once("To repeat the failures:\n").expect("failures");

    let failed = replays.matches(" -- replay ").count();
    assert!(failed > 0, "{text}");
    let failed = failed.to_string();
    assert_eq!(find_row(table, "clusters"), Some(vec!["500", "2", failed.as_str()]), "{text}");
    assert_eq!(find_row(table, "single nodes"), Some(vec!["502", "?", "1"]), "{text}");
    assert!(replays.contains("--single    # a crash or a hang"), "{text}");

    let scenario = find_row(table, "operator.txt").expect("a scenario for any seed");
    assert_eq!(scenario[1..], ["2", "0"], "{text}");
    assert_eq!(find_row(table, "undo-speed.txt"), None, "{text}");
    let total = find_row(table, "all ").expect("the totals");
    assert_eq!(total[2], replays.lines().count().to_string(), "{text}");
}

#[test]
fn fresh_seeds_run_only_the_chosen_setups() {
    let output = run_script(&["--only", "^operator.txt", "60", "500"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!(find_row(&text, "all "), Some(vec!["500", "2", "0"]), "{text}");
    assert_eq!(text.matches("== ").count(), 1, "{text}");
    assert_eq!(run_script(&["--only", "no-such-setup"]).status.code(), Some(2));
}

#[test]
fn fresh_seeds_refuse_a_time_that_is_no_number() {
    assert_eq!(run_script(&["1h"]).status.code(), Some(2));
}
