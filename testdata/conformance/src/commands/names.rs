//! Names and flags that can mean two things.

use serde_json::json;

use super::CliRunner;
use crate::{daemon::BUCKET, programs, signed};

#[test]
fn second_key_of_a_name_is_created_with_a_warning() {
    let cli = &CliRunner::start(&programs::mewsd());
    assert_eq!(cli.output(&["key", "create", "app"]).stderr, b"");
    cli.run_ok(&["key", "create", "other"]);
    for command in [
        &["key", "create", "app", "--env"][..],
        &["key", "rename", "other", "app"],
        &["key", "import", "IMPORTEDKEY", "an-imported-secret", "--name", "app"],
    ] {
        cli.expect_err(command, 0, "already has the name app");
    }
    assert!(!cli.run_ok(&["key", "create", "app"]).contains("--key app"));
    cli.expect_err(&["key", "info", "app"], 1, "Use one of these IDs");
}

#[test]
fn history_tells_an_object_from_an_access_key() {
    let cli = &CliRunner::start(&programs::mewsd());
    assert_eq!(signed::put(&cli.daemon, "letter", b"x").status, 200);
    assert_eq!(signed::send(&cli.daemon, "DELETE", "letter", b"").status, 204);
    cli.expect(&["history", "--key", "laptop"], "--by laptop");
    cli.expect(&["history", "--object", "letter"], "DeleteObject");
    assert_eq!(cli.run_ok(&["history", "--object", "other"]), "No entries match.\n");
    cli.expect_err(&["history", "--object", "letter", "--key", "laptop"], 2, "use --by");
}

#[test]
fn new_alias_does_not_rename_a_bucket_in_lists() {
    let cli = &CliRunner::start(&programs::mewsd());
    cli.run_ok(&["bucket", "alias", BUCKET, "a.example"]);
    assert_eq!(cli.json(&["bucket", "list"])[0]["globalAliases"], json!([BUCKET, "a.example"]));
    cli.expect(&["bucket", "cors", "a.example"], &format!("Bucket {BUCKET} "));
}
