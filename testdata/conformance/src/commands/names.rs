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

#[test]
fn local_alias_finds_a_bucket_but_deletes_nothing() {
    let cli = &CliRunner::start(&programs::mewsd());
    let key = cli.json(&["key", "create", "tenant"])["accessKeyId"].take();
    let request = json!({ "localAlias": { "accessKeyId": key, "alias": "cache" } });
    let id = cli.json(&["json-api", "CreateBucket", &request.to_string()])["id"].take();
    let operators_id = cli.json(&["bucket", "create", "cache"])["id"].take();
    assert_eq!(cli.json(&["bucket", "info", "cache"])["id"], operators_id);
    cli.run_ok(&["bucket", "alias", "cache", "renamed"]);
    cli.run_ok(&["bucket", "unalias", "cache"]);

    let id = id.as_str().expect("an ID");
    let narrow = cli.json(&["token", "create", "t", "--scope", "GetBucketInfo,DeleteBucket"]);
    let narrow = narrow["secretToken"].as_str().expect("a token");
    cli.expect(&["bucket", "info", "cache"], id);
    cli.expect(&["bucket", "info", "cache", "--token", narrow], id);
    for command in [
        &["bucket", "delete", "cache", "--force", "--yes"][..],
        &["bucket", "delete", "cache", "--yes", "--token", narrow],
        &["bucket", "expire", "cache", "--all", "--days", "1", "--yes"],
        &["bucket", "cleanup-incomplete-uploads", "cache"],
        &["undo", "cache", "--since", "1h", "--overwrite", "--yes"],
    ] {
        cli.expect_err(command, 1, &format!("local alias of the bucket {id}"));
    }
    cli.expect(&["bucket", "delete", id, "--yes"], "Deleted bucket");
}

#[test]
fn search_of_a_narrow_token_abbreviates_nothing() {
    let cli = &CliRunner::start(&programs::mewsd());
    cli.run_ok(&["key", "import", "user12", "an-imported-secret", "--name", "Alice"]);
    let narrow = cli.json(&["token", "create", "t", "--scope", "GetKeyInfo"]);
    let narrow = narrow["secretToken"].as_str().expect("a token");
    cli.expect(&["key", "info", "Alice", "--token", narrow], "user12");
    for name in ["user1", "alice"] {
        cli.expect_err(&["key", "info", name, "--token", narrow], 1, "no access key matches");
    }
}
