//! The questions of `mews restore` at a terminal.

use super::{CliRunner, terminal::converse};
use crate::{daemon::BUCKET, programs, signed};

#[test]
fn overwrite_at_a_terminal_asks_about_access_separately() {
    let cli = &CliRunner::start(&programs::mewsd());
    let scratch = tempfile::tempdir().expect("a folder");
    let backup = scratch.path().join("backup").display().to_string();
    let overwrite_letter =
        |content| assert_eq!(signed::put(&cli.daemon, "letter", content).status, 200);
    overwrite_letter(b"original");
    cli.run_ok(&["key", "create", "leaked"]);
    cli.run_ok(&["bucket", "allow", BUCKET, "--key", "leaked", "--write"]);
    cli.run_ok(&["backup", &backup]);
    cli.run_ok(&["bucket", "deny", BUCKET, "--key", "leaked", "--write"]);
    let may_write = || {
        let info = cli.json(&["bucket", "info", BUCKET]);
        let mut keys = info["keys"].as_array().expect("a list").iter();
        keys.any(|key| key["name"] == "leaked" && key["permissions"]["write"] == true)
    };

    // The answer about access, and whether the key may write afterwards. The last time, it has that
    // permission already, so there is no such question.
    for (answer, has_access) in [(Some("n"), false), (Some("y"), true), (None, true)] {
        overwrite_letter(b"encrypted");
        let reply = |shown: &str| {
            if shown.ends_with("Restore this access, too? [y/N] ") {
                Some(answer.expect("no question about access").to_owned())
            } else if shown.ends_with("Continue? [y/N] ") {
                Some("y".to_owned())
            } else {
                None
            }
        };
        let (code, shown) = converse(cli, &["restore", &backup, "--overwrite"], reply);
        assert!(
            code == Some(i32::from(!has_access)) && shown.contains("Copied 1 object"),
            "{answer:?}: {shown}"
        );
        assert_eq!(may_write(), has_access, "{answer:?}: {shown}");
    }
}

#[test]
fn question_about_access_names_the_key_and_a_no_still_removes_a_new_website() {
    let cli = &CliRunner::start(&programs::mewsd());
    let scratch = tempfile::tempdir().expect("a folder");
    let backup = scratch.path().join("backup").display().to_string();
    cli.run_ok(&["key", "create", "leaked"]);
    cli.run_ok(&["bucket", "allow", BUCKET, "--key", "leaked", "--write"]);
    cli.run_ok(&["backup", &backup]);
    cli.run_ok(&["bucket", "deny", BUCKET, "--key", "leaked", "--write"]);
    cli.run_ok(&["bucket", "website", BUCKET, "--allow"]);

    let reply = |shown: &str| {
        let answer = if shown.ends_with("Continue? [y/N] ") { "y" } else { "n" };
        shown.ends_with("[y/N] ").then(|| answer.to_owned())
    };
    let (code, shown) = converse(cli, &["restore", &backup, "--overwrite"], reply);
    let (question, _) = shown.split_once("Restore this access").expect(&shown);
    assert!(question.contains("(leaked) to write") && !question.contains("website"), "{shown}");
    assert_eq!(code, Some(1), "{shown}");
    assert_eq!(cli.json(&["bucket", "info", BUCKET])["websiteAccess"], false);
}
