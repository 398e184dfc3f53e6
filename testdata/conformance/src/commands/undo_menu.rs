//! The menu of `mews undo`, and the answers to its plans.

use std::fs;

use mews_core::daemon::plan;
use tempfile::TempDir;

use super::{
    CliRunner,
    terminal::converse,
    trust::wait_until,
    undo::find_command,
    undo_accidents::{delete_object, has_object, put_object},
};
use crate::{
    backup::random::clock::Clock,
    daemon::{BUCKET, Daemon},
    programs, signed,
};

pub(super) fn start_with_clock() -> (CliRunner, Clock, TempDir) {
    let folder = tempfile::tempdir().expect("a folder");
    let clock = Clock::build(folder.path());
    let daemon = Daemon::start_with(programs::mewsd(), &clock.list_env_vars());
    (CliRunner { daemon }, clock, folder)
}

/// Takes the first choice, and gives these answers to the plans. Returns the output.
pub(super) fn run_menu(
    cli: &CliRunner,
    flags: &[&str],
    answers: &[&str],
    expected_code: i32,
) -> String {
    let (code, shown) = converse(cli, &[&["undo", BUCKET], flags].concat(), |shown| {
        if shown.ends_with("which one? ") {
            Some([&["1"], answers].concat().join("\n"))
        } else {
            None
        }
    });
    assert_eq!(code, Some(expected_code), "{answers:?}: {shown}");
    shown
}

fn overwrite_and_delete(cli: &CliRunner, clock: &mut Clock, count: usize) {
    let keys: Vec<String> = (0..count).map(|number| format!("doc/{number}")).collect();
    keys.iter().for_each(|key| put_object(cli, key, "original"));
    clock.set_lead_minutes(3);
    for key in &keys {
        put_object(cli, key, "newest");
        delete_object(cli, key);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn menu_brings_back_the_last_save_and_its_command_resumes_that() {
    let (cli, clock, _folder) = &mut start_with_clock();
    overwrite_and_delete(cli, clock, 10);
    let shown = run_menu(cli, &[], &["y"], 0);
    // An interruption would also leave some objects missing.
    delete_object(cli, "doc/9");
    let (_, equivalent) = shown.split_once("Equivalent command").expect(&shown);
    let resumed =
        cli.run_ok(&[&find_command(equivalent, "undo").expect(&shown)[..], &["--yes"]].concat());
    for number in 0..10 {
        assert_eq!(signed::get(&cli.daemon, &format!("doc/{number}")).body, b"newest", "{shown}");
    }
    for part in ["then deleted: 10 objects", "\"doc/4\"", "and 5 more", "min ago)", "/original]"] {
        assert!(shown.contains(part), "`{part}` is missing: {shown}");
    }
    assert!(!resumed.contains("Overwritten"), "{resumed}");
}

#[test]
#[ignore = "left to .ci/run"]
fn eleven_overwritten_objects_need_a_choice_of_contents() {
    for (flags, answers, contents) in [
        (&[][..], &["original", "y"][..], "original"),
        (&[], &["newest"], "newest"),
        (&["--as-deleted", "--yes"], &[], "newest"),
        (&["--overwrite"], &["y"], "original"),
    ] {
        let (cli, clock, _folder) = &mut start_with_clock();
        overwrite_and_delete(cli, clock, 11);
        run_menu(cli, &[], &["y"], 2);
        run_menu(cli, &["--yes"], &[], 2);
        run_menu(cli, &[], &["n"], 1);
        assert!(!has_object(cli, "doc/0"));
        let shown = run_menu(cli, flags, answers, 0);
        assert_eq!(signed::get(&cli.daemon, "doc/0").body, contents.as_bytes(), "{shown}");
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn burst_without_its_start_fails_until_the_answer_earlier() {
    let (cli, clock, _folder) = &mut start_with_clock();
    let keys = ["withdrawn", "first", "second", "third", "last"];
    keys.into_iter().for_each(|key| put_object(cli, key, "text"));
    for (key, seconds) in keys.into_iter().zip([0, 200, 231, 262, 293]) {
        clock.set_lead_seconds(seconds);
        delete_object(cli, key);
    }
    // A rotation leaves only the last entry.
    let file =
        cli.daemon.dir().join(plan::META_DIR).join(plan::HISTORY_DIR).join("client-deletion.log");
    wait_until("the history is written", || {
        fs::read_to_string(&file).is_ok_and(|text| text.matches('\n').count() == keys.len())
    });
    let text = fs::read_to_string(&file).expect("the history");
    fs::write(file.with_extension("old"), text.lines().last().expect("a line")).expect("room");
    fs::remove_file(file).expect("the history");

    let shown = run_menu(cli, &[], &["y"], 1);
    assert!(shown.contains("(start no longer in the history)"), "{shown}");
    assert!(has_object(cli, "last") && !has_object(cli, "second"), "{shown}");
    let shown = run_menu(cli, &[], &["earlier", "y"], 0);
    assert_eq!(keys.map(|key| has_object(cli, key)), [false, true, true, true, true], "{shown}");
}
