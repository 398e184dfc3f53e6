//! CORS rules, expiries, and the quota of a key.

use serde_json::{Value, json};

use super::{CliRunner, terminal::converse};
use crate::{daemon::BUCKET, programs, signed};

fn build_expire<'a>(options: &[&'a str]) -> Vec<&'a str> {
    [&["bucket", "expire", BUCKET], options].concat()
}

fn read_lifecycle(cli: &CliRunner) -> Value {
    cli.json(&build_expire(&[]))["lifecycleRules"].take()
}

#[test]
fn origin_is_allowed_and_removed_beside_other_rules() {
    let cli = &CliRunner::start(&programs::mewsd());
    let show = ["bucket", "cors", BUCKET];
    let change = |option, origin| ["bucket", "cors", BUCKET, option, origin];
    cli.expect(&show, "no CORS rules");
    cli.expect_err(&change("--allow", "ORIGIN"), 2, "is no origin");
    let mut foreign = json!({
        "ID": "foreign", "AllowedOrigin": ["https://*.example", "https://typo.org/"],
        "AllowedMethod": ["PUT"], "AllowedHeader": ["a"], "ExposeHeader": ["b"], "MaxAgeSeconds": 5,
    });
    let update = json!({ "id": cli.json(&show)["id"], "body": { "corsRules": [foreign] } });
    cli.run_ok(&["json-api", "UpdateBucket", &update.to_string()]);

    cli.expect(&change("--allow", "app.example/upload"), "POST, DELETE from https://app.example;");
    cli.expect(&change("--allow", "https://app.example/"), "does not expose ETag");
    assert_eq!(cli.json(&show)["corsRules"].as_array().map(Vec::len), Some(2));
    cli.expect(&change("--remove", "app.example"), "still allows https://app.example");
    cli.expect_err(&change("--remove", "app.example"), 1, "no rule names");
    foreign["AllowedOrigin"] = json!(["https://*.example"]);
    assert_eq!(cli.json(&change("--remove", "https://typo.org/"))["corsRules"], json!([foreign]));
    cli.expect(&change("--remove", "*.example"), "no CORS rules");
}

#[test]
fn expiry_needs_a_scope_a_full_name_and_a_confirmation() {
    let cli = &CliRunner::start(&programs::mewsd());
    for (options, reason) in [
        (&["--days", "1", "--yes"][..], "either --prefix"),
        (&["--days", "1", "--yes", "--prefix", ""], "--prefix is empty"),
        (&["--days", "1", "--yes", "--prefix", "a/", "--all"], "either --prefix"),
        (&["--days", "1", "--yes", "--prefix", "a/\r"], "control character"),
        (&["--days", "0", "--yes", "--all"], "whole number"),
        (&["--days", "1", "--all", "--remove"], "either --days"),
        (&["--days", "1", "--all"], "remove the rule first"),
        (&["--days", "1", "--all", "--json"], "add --yes"),
    ] {
        cli.expect_err(&build_expire(options), 2, reason);
    }
    let info = cli.json(&build_expire(&[]));
    for short in [&BUCKET[..3], &info["id"].as_str().expect("an ID")[..6]] {
        cli.expect_err(
            &["bucket", "expire", short, "--all", "--days", "1", "--yes"],
            1,
            "full name",
        );
    }
    let decline = |text: &str| text.ends_with("[y/N] ").then(|| "n".to_owned());
    assert_eq!(converse(cli, &build_expire(&["--all", "--days", "1"]), decline).0, Some(1));
    assert_eq!(read_lifecycle(cli), Value::Null);
}

#[test]
fn expiry_counts_its_objects_and_keeps_odd_prefixes_exactly() {
    let cli = &CliRunner::start(&programs::mewsd());
    cli.run_ok(&["bucket", "versioning", BUCKET, "--enable"]);
    for key in [" a", " a", "b+&< c", "gone"] {
        assert_eq!(signed::put(&cli.daemon, key, b"x").status, 200);
    }
    assert_eq!(signed::send(&cli.daemon, "DELETE", "gone", b"").status, 204);
    let old = cli.json(&build_expire(&["--all", "--old-versions", "--days", "9", "--yes"]));
    assert_eq!(old["covered"], json!({ "count": 2, "bytes": 2, "examples": [" a", "gone"] }));
    let before = read_lifecycle(cli);
    assert_eq!(before[0]["Expiration"], Value::Null);

    for prefix in [" ", "b+&< "] {
        let set = cli.json(&build_expire(&["--prefix", prefix, "--days", "1", "--yes"]));
        assert_eq!([&set["covered"]["count"], &set["due"]["count"]], [1, 0]);
        assert_eq!(set["overlappingRules"], json!(["expire-1"]));
        assert_eq!(read_lifecycle(cli)[1]["Filter"]["Prefix"], prefix);
        cli.expect(&build_expire(&["--prefix", prefix, "--remove"]), "old versions after 9 days");
        assert_eq!(read_lifecycle(cli), before);
    }
    cli.expect_err(&build_expire(&["--all", "--remove"]), 1, "nothing was removed");
}

#[test]
fn rule_that_is_removed_during_the_question_stays_removed() {
    let cli = &CliRunner::start(&programs::mewsd());
    cli.run_ok(&build_expire(&["--all", "--days", "1", "--yes"]));
    let reply = |text: &str| {
        text.strip_suffix("[y/N] ")?;
        cli.run_ok(&build_expire(&["--all", "--remove"]));
        Some("y".to_owned())
    };
    assert_eq!(converse(cli, &build_expire(&["--prefix", "a/", "--days", "2"]), reply).0, Some(0));
    assert_eq!(read_lifecycle(cli).as_array().map(Vec::len), Some(1));
    cli.expect(&build_expire(&[]), "prefix a/: delete objects after 2 days");
}

#[test]
fn quota_of_a_key_names_the_writable_buckets_that_it_does_not_cover() {
    let cli = &CliRunner::start(&programs::mewsd());
    let set_quota = ["key", "set-quotas", "friend", "--max-size", "1M"];
    cli.run_ok(&["key", "create", "friend"]);
    cli.run_ok(&["bucket", "allow", BUCKET, "--key", "friend", "--read"]);
    cli.expect(&set_quota, "owns no bucket");
    cli.run_ok(&["bucket", "create", "holiday", "--key", "friend"]);
    cli.expect(&set_quota, "does not cover holiday, which");
    cli.expect(&["key", "info", "friend"], "mews bucket set-quotas holiday");
    cli.run_ok(&["bucket", "allow", "holiday", "--key", "friend", "--owner"]);
    assert_eq!(cli.run_ok(&set_quota).lines().count(), 1);
}
