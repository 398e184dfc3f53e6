//! CORS rules, expiries, and the quota of a key.

use std::{fs, thread, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::domain::digest::md5;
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
            "no bucket matches",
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
    assert_eq!(before[0]["Expiration"], json!({ "ExpiredObjectDeleteMarker": true }));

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

fn read_cors(cli: &CliRunner) -> Vec<Value> {
    cli.json(&["bucket", "cors", BUCKET])["corsRules"].as_array().cloned().unwrap_or_default()
}

#[test]
fn allowed_page_reads_ranges_and_locations_also_after_a_rule_of_0_8_0() {
    let cli = &CliRunner::start(&programs::mewsd());
    let allow = ["bucket", "cors", BUCKET, "--allow", "https://app.example"];
    let id = cli.json(&allow)["id"].take();
    let rules = read_cors(cli);
    for header in ["ETag", "Accept-Ranges", "Content-Range", "Location", "x-amz-retry-after"] {
        assert!(rules[0]["ExposeHeader"].as_array().unwrap().contains(&json!(header)), "{header}");
    }
    let mut earlier = rules.clone();
    earlier[0]["ExposeHeader"] = json!(["ETag"]);
    let update = json!({ "id": id, "body": { "corsRules": earlier } });
    cli.run_ok(&["json-api", "UpdateBucket", &update.to_string()]);
    cli.run_ok(&allow);
    assert_eq!(read_cors(cli), rules);
    cli.expect_err(&["bucket", "cors", BUCKET, "--allow", "null"], 2, "allow '*'");
}

#[test]
fn parallel_commands_lose_no_rule_and_no_removal() {
    let cli = &CliRunner::start(&programs::mewsd());
    let run_in_parallel = |command: &[&str]| {
        thread::scope(|scope| {
            for number in 0..8 {
                scope.spawn(move || {
                    cli.run_ok(&[command, &[&format!("a{number}.example/")]].concat())
                });
            }
        });
    };
    run_in_parallel(&["bucket", "cors", BUCKET, "--allow"]);
    assert_eq!(read_cors(cli).len(), 8);
    run_in_parallel(&["bucket", "cors", BUCKET, "--remove"]);
    assert_eq!(read_cors(cli).len(), 0);
    run_in_parallel(&build_expire(&["--days", "1", "--yes", "--prefix"]));
    assert_eq!(read_lifecycle(cli).as_array().map(Vec::len), Some(8));
    run_in_parallel(&build_expire(&["--remove", "--prefix"]));
    assert_eq!(read_lifecycle(cli), Value::Null);
}

fn put_lifecycle(cli: &CliRunner, rules: &str) {
    let document = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
    let digest = STANDARD.encode(md5(document.as_bytes()));
    let mut connection = signed::SignedSession::open(&cli.daemon).expect("a connection");
    let response = connection.send(
        "PUT",
        "?lifecycle=",
        &[("content-md5", &digest)],
        document.as_bytes(),
        Duration::from_mins(2),
    );
    assert_eq!(response.expect("a response").status, 200);
}

#[test]
fn expiry_counts_with_a_shorter_rule_and_names_it() {
    let cli = &CliRunner::start(&programs::mewsd());
    cli.run_ok(&build_expire(&["--all", "--days", "30", "--yes"]));
    let keep = |days| build_expire(&["--prefix", "keep/", "--days", days, "--yes"]);
    cli.expect(&keep("31"), "A shorter rule wins");
    assert_eq!(cli.json(&keep("30"))["shorterRules"], json!([]));

    let action = "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>";
    put_lifecycle(
        cli,
        &format!("<Rule><ID>dated</ID><Filter/><Status>Enabled</Status>{action}</Rule>"),
    );
    assert_eq!(signed::put(&cli.daemon, "keep/a", b"x").status, 200);
    let set = cli.json(&keep("3650"));
    assert_eq!(set["shorterRules"], json!(["dated"]));
    assert_eq!(set["due"], set["covered"]);
}

#[test]
fn expiry_beyond_the_limit_of_rules_is_refused_before_the_question() {
    let cli = &CliRunner::start(&programs::mewsd());
    let action = "<Status>Enabled</Status><Expiration><Days>9</Days></Expiration>";
    let rules =
        (0..1000).map(|it| format!("<Rule><ID>{it}</ID><Prefix>{it}/</Prefix>{action}</Rule>"));
    put_lifecycle(cli, &Vec::from_iter(rules).concat());
    cli.expect_err(
        &build_expire(&["--prefix", "new/", "--days", "1"]),
        1,
        "too many lifecycle rules",
    );
    cli.run_ok(&build_expire(&["--prefix", "7/", "--days", "1", "--yes"]));
}

#[test]
fn commands_recognise_a_url_as_prefix() {
    let cli = &CliRunner::start(&programs::mewsd());
    cli.run_ok(&["key", "create", "app"]);
    let url = format!("s3://{BUCKET}/logs/");
    for command in [
        &["bucket", "expire", BUCKET, "--days", "1", "--yes"][..],
        &["bucket", "public", BUCKET, "--read"],
        &["bucket", "allow", BUCKET, "--key", "app", "--read"],
        &["history", "--bucket", BUCKET],
    ] {
        cli.expect_err(&[command, &["--prefix", &url]].concat(), 0, "Did you mean logs/?");
    }
}

#[test]
fn apply_declares_cors_origins_beside_other_rules_but_no_expiry() {
    let cli = &CliRunner::start(&programs::mewsd());
    cli.run_ok(&["bucket", "cors", BUCKET, "--allow", "other.example"]);
    let others = read_cors(cli);
    let file = cli.daemon.dir().join("cluster.toml");
    let apply = ["apply", "-f", file.to_str().unwrap()];
    let declare = |line: &str| {
        fs::write(&file, format!("[buckets.{BUCKET}]\n{line}\n[buckets.new]\n{line}")).unwrap()
    };
    for (line, origins) in [
        (
            "cors_origins = ['b.example/', 'a.example']",
            json!(["https://a.example", "https://b.example"]),
        ),
        ("cors_origins = ['b.example']", json!(["https://b.example"])),
        ("", json!(["https://b.example"])),
    ] {
        declare(line);
        cli.run_ok(&apply);
        cli.expect(&apply, "No changes");
        let mut declared = others[0].clone();
        declared["ID"] = json!("mews-apply");
        declared["AllowedOrigin"] = origins;
        assert_eq!(read_cors(cli), [others[0].clone(), declared]);
    }
    for (line, mistake) in [
        ("cors_origins = ['ORIGIN']", "line 2: \"ORIGIN\" is no origin"),
        ("cors_origins = ['*.*.example']", "more than one *"),
        ("expire = { days = 1 }", "never deletes objects"),
    ] {
        declare(line);
        cli.expect_err(&apply, 2, mistake);
    }
    declare("cors_origins = []");
    cli.run_ok(&apply);
    assert_eq!(read_cors(cli), others);
}

#[test]
fn disabled_website_is_restored_by_the_printed_command() {
    let cli = &CliRunner::start(&programs::mewsd());
    let read_info = || cli.json(&["bucket", "info", BUCKET]);
    let deny = ["bucket", "website", BUCKET, "--deny"];
    let rule = json!({
        "Condition": { "KeyPrefixEquals": "old/" }, "Redirect": { "ReplaceKeyPrefixWith": "new/" },
    });
    for (access, shown) in [
        (
            json!({ "enabled": true, "indexDocument": "a.html", "errorDocument": "b.html" }),
            "b.html",
        ),
        (json!({ "enabled": true, "routingRules": [rule] }), "old/...: redirect to /new/..."),
        (
            json!({ "enabled": true, "redirectAllRequestsTo": { "HostName": "o.example" } }),
            "o.example",
        ),
    ] {
        let update = json!({ "id": read_info()["id"], "body": { "websiteAccess": access } });
        cli.run_ok(&["json-api", "UpdateBucket", &update.to_string()]);
        let before = read_info()["websiteConfig"].take();
        let output = cli.run_ok(&deny);
        let (deleted, command) = output.split_once("To restore the website: mews ").unwrap();
        assert!(deleted.contains(shown), "{output}");
        assert_eq!(read_info()["websiteConfig"], Value::Null);
        let words = command.lines().next().unwrap().split(' ').map(|word| word.trim_matches('\''));
        cli.run_ok(&Vec::from_iter(words));
        assert_eq!(read_info()["websiteConfig"], before);
        assert!(cli.json(&deny)["restoreCommand"].is_string());
    }
    assert!(!cli.run_ok(&deny).contains("restore"));
}
