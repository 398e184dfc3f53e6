//! Buckets and their contents.

use std::{path::Path, time::Duration};

use serde_json::{Value, json};

use super::CliRunner;
use crate::{daemon::BUCKET, signed, wire::RawConnection};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

test_both_daemons! {
    buckets_are_created_and_aliased,
    permissions_are_allowed_and_denied,
    versioning_quotas_and_websites_are_configured,
    website_changes_keep_other_settings,
    public_buckets_allow_only_anonymous_reads,
    bucket_is_shown_as_public_while_a_policy_or_website_exposes_it,
    objects_are_inspected_and_uploads_aborted,
    only_empty_buckets_are_deleted_after_confirmation,
    a_new_bucket_is_granted_to_a_key_and_listed_with_its_size,
    forced_deletion_removes_versions_markers_and_uploads,
}

fn buckets_are_created_and_aliased(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["key", "create", "phone"]);
    cli.expect(&["bucket", "create", "photos"], "mews bucket allow photos --key KEY");
    cli.expect_err(&["bucket", "create", "photos"], 1, "photos");
    cli.expect(&["bucket", "list"], "photos");
    cli.expect(&["bucket", "info", "photos"], "usage       0 objects");
    cli.expect(
        &["bucket", "alias", "photos", "pictures"],
        "Added alias pictures to bucket photos.",
    );
    cli.expect(&["bucket", "alias", "photos", "mine", "--local", "phone"], "for the key");
    cli.expect(&["bucket", "list"], "pictures, mine (key ");
    cli.expect(&["bucket", "info", "pictures"], "photos, pictures");
    cli.expect(&["bucket", "unalias", "pictures"], "Removed alias pictures");
    cli.expect(&["bucket", "unalias", "mine", "--local", "phone"], "Removed alias mine");
    cli.expect_err(&["bucket", "unalias", "pictures"], 1, "no bucket has the alias pictures");
    cli.expect_err(&["bucket", "info", "fotos"], 1, "Did you mean photos?");
}

fn permissions_are_allowed_and_denied(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["bucket", "create", "photos"]);
    cli.run_ok(&["key", "create", "phone"]);
    let allow = ["bucket", "allow", "photos", "--key", "phone"];
    cli.expect_err(&allow, 2, "missing permission: --read");
    cli.expect(&[&allow[..], &["--read", "--write"]].concat(), "(phone): read, write.");
    cli.expect(&["key", "info", "phone"], "photos  read, write");
    let deny = ["bucket", "deny", "photos", "--key", "phone", "--write"];
    cli.expect(&deny, "(phone): read.");
    cli.expect(&["bucket", "info", "photos"], "phone  read");
    let in_part = ["bucket", "allow", "photos", "--key", "phone", "--write", "--prefix", "in/"];
    cli.expect(&in_part, "(phone): read; write in in/.");
    let no_more = ["bucket", "deny", "photos", "--key", "phone", "--write", "--prefix", "in/"];
    cli.expect(&no_more, "(phone): read.");
    let nobody = ["bucket", "allow", "photos", "--key", "nobody", "--read"];
    cli.expect_err(&nobody, 1, "no access key matches nobody. See `mews key list`");
}

fn versioning_quotas_and_websites_are_configured(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["bucket", "create", "photos"]);
    let versioning = ["bucket", "versioning", "photos"];
    cli.expect_err(&versioning, 2, "use either --enable or --suspend");
    cli.expect(&[&versioning[..], &["--enable"]].concat(), "photos: enabled.");
    cli.expect(&[&versioning[..], &["--suspend"]].concat(), "photos: suspended.");
    let quotas = ["bucket", "set-quotas", "photos"];
    cli.expect(&[&quotas[..], &["--max-size", "10GiB"]].concat(), ": at most 10 GiB.");
    let both = ": at most 10 GiB and 5 objects.";
    cli.expect(&[&quotas[..], &["--max-objects", "5"]].concat(), both);
    let size = ["--max-size", "none"];
    cli.expect(&[&quotas[..], &size].concat(), ": at most 5 objects.");
    cli.expect_err(&quotas, 2, "add --max-size or --max-objects");
    let website = ["bucket", "website", "photos"];
    let with_slash = [&website[..], &["--allow", "--error", "/404.html"]].concat();
    cli.expect_err(&with_slash, 2, "without the leading slash: 404.html");
    let allow = ["--allow", "--error", "404.html"];
    cli.expect(&[&website[..], &allow].concat(), "for bucket photos: enabled.");
    cli.expect(&["bucket", "info", "photos"], "yes, index index.html, error document 404.html");
    cli.expect(&[&website[..], &["--deny"]].concat(), "for bucket photos: disabled.");
    cli.expect_err(&website, 2, "use either --allow");
}

fn website_changes_keep_other_settings(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["bucket", "create", "photos"]);
    let website = ["bucket", "website", "photos"];
    let info = cli.json(&["bucket", "info", "photos"]);
    let set = |access: Value| {
        let change = json!({ "id": info["id"], "body": { "websiteAccess": access } });
        cli.json(&["json-api", "UpdateBucket", &change.to_string()])
    };
    set(json!({
        "enabled": true, "indexDocument": "main.html", "errorDocument": "oops.html",
        "routingRules": [{
            "Condition": { "KeyPrefixEquals": "old/" },
            "Redirect": { "ReplaceKeyPrefixWith": "new/" },
        }],
    }));
    let rule = "rule 1      old/...: redirect to /new/... (302)";
    cli.expect(&["bucket", "info", "photos"], rule);
    let index = ["--allow", "--index", "start.html"];
    cli.expect(&[&website[..], &index].concat(), "enabled, 1 routing rule kept.");
    cli.expect(&["bucket", "info", "photos"], "yes, index start.html, error document oops.html");
    cli.expect(&["bucket", "info", "photos"], rule);
    let error = ["--allow", "--error", "none"];
    cli.expect(&[&website[..], &error].concat(), "for bucket photos: enabled");
    cli.expect(&["bucket", "info", "photos"], "yes, index start.html\n");
    cli.expect(&[&website[..], &["--deny"]].concat(), "disabled, 1 routing rule deleted.");
    set(json!({ "enabled": true, "redirectAllRequestsTo": { "HostName": "www.o.example" } }));
    cli.expect(&["bucket", "info", "photos"], "yes, redirects all requests to www.o.example");
    let allow = [&website[..], &["--allow"]].concat();
    cli.expect_err(&allow, 1, "mews bucket website photos --deny");
    cli.expect(&[&website[..], &["--deny"]].concat(), "for bucket photos: disabled.");
}

/// The status of an unsigned request.
fn anonymous_status(cli: &CliRunner, method: &str, target: &str) -> u16 {
    let mut conn = RawConnection::connect(cli.daemon.s3());
    let host = cli.daemon.s3();
    let head = format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n");
    conn.send(head.as_bytes());
    conn.response(method == "HEAD", RESPONSE_TIMEOUT).expect("a response").status
}

fn public_buckets_allow_only_anonymous_reads(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let object = format!("/{BUCKET}/img/cat");
    let other = format!("/{BUCKET}/cat");
    assert_eq!(signed::put(&cli.daemon, "img/cat", b"miaow").status, 200);
    assert_eq!(signed::put(&cli.daemon, "cat", b"miaow").status, 200);
    assert_eq!(anonymous_status(cli, "GET", &object), 403);
    let public = ["bucket", "public", BUCKET];
    cli.expect_err(&public, 2, "use either --read, with optional --prefix, or --off");
    let prefix = ["--read", "--prefix", "img/"];
    cli.expect(&[&public[..], &prefix].concat(), ": objects with the prefix img/");
    cli.expect(
        &["bucket", "info", BUCKET],
        "public      yes: everybody can read objects with the prefix img/",
    );
    assert_eq!(anonymous_status(cli, "GET", &object), 200);
    assert_eq!(anonymous_status(cli, "HEAD", &object), 200);
    assert_eq!(anonymous_status(cli, "GET", &format!("{object}?response-content-type=a")), 400);
    assert_eq!(anonymous_status(cli, "GET", &other), 403);
    assert_eq!(anonymous_status(cli, "GET", &format!("/{BUCKET}?list-type=2&prefix=img/")), 403);
    assert_eq!(anonymous_status(cli, "PUT", &object), 403);
    assert_eq!(anonymous_status(cli, "DELETE", &object), 403);
    cli.expect(&[&public[..], &["--read"]].concat(), ": all objects.");
    assert_eq!(anonymous_status(cli, "GET", &other), 200);
    cli.expect(&[&public[..], &["--off"]].concat(), ": no objects.");
    assert_eq!(anonymous_status(cli, "GET", &object), 403);
    for key in ["img/cat", "cat"] {
        assert_eq!(signed::send(&cli.daemon, "DELETE", key, b"").status, 204);
    }
}

fn bucket_is_shown_as_public_while_a_policy_or_website_exposes_it(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let policy = json!({ "Statement": [
        { "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{BUCKET}/*") },
        { "Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": format!("arn:aws:s3:::{BUCKET}/*") },
    ]});
    assert_eq!(signed::put(&cli.daemon, "cat", b"miaow").status, 200);
    assert_eq!(signed::put(&cli.daemon, "?policy=", policy.to_string().as_bytes()).status, 204);
    cli.run_ok(&["bucket", "website", BUCKET, "--allow"]);
    cli.run_ok(&["bucket", "public", BUCKET, "--read"]);
    cli.expect(&["bucket", "public", BUCKET, "--off"], "The bucket is still public: ");
    cli.expect(&["bucket", "list"], "yes (policy, website)");
    assert_eq!(anonymous_status(cli, "GET", &format!("/{BUCKET}/cat")), 200);

    cli.run_ok(&["bucket", "public", BUCKET, "--read", "--prefix", "img/"]);
    let changes = format!(
        "Removed public read access to objects with the prefix img/.\n\
         Removed the public statements of the policy.\n\
         Disabled the website.\n\
         Bucket {BUCKET} is private."
    );
    cli.expect(&["bucket", "public", BUCKET, "--off", "--all"], &changes);
    cli.expect(&["bucket", "info", BUCKET], "public      no\n");
    assert_eq!(anonymous_status(cli, "GET", &format!("/{BUCKET}/cat")), 403);
    assert_eq!(signed::send(&cli.daemon, "DELETE", "cat", b"").status, 403);
}

fn objects_are_inspected_and_uploads_aborted(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["bucket", "create", "photos"]);
    assert_eq!(signed::put(&cli.daemon, "a//b", &[3; 1 << 20]).status, 200);
    let object = ["bucket", "inspect-object", BUCKET, "a//b"];
    cli.expect(&object, "1.0 MiB");
    let json = cli.json(&object);
    let block = json["versions"][0]["blocks"][0]["hash"].as_str().expect("a block").to_owned();
    cli.expect(&object, &block);
    cli.expect(&["block", "info", &block], "on disk");
    cli.expect_err(&["bucket", "inspect-object", BUCKET, "none"], 1, "none");
    let begun = signed::send(&cli.daemon, "POST", "begun?uploads=", b"");
    assert_eq!(begun.status, 200);
    let clean_up = ["bucket", "cleanup-incomplete-uploads", BUCKET, "photos"];
    cli.expect(&clean_up, "conformance: 0 uploads aborted.\nphotos: 0 uploads aborted.\n");
    cli.expect(&[&clean_up[..], &["--older-than", "0s"]].concat(), ": 1 uploads aborted.\n");
}

fn only_empty_buckets_are_deleted_after_confirmation(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["bucket", "create", "photos"]);
    for key in ["one", "two"] {
        assert_eq!(signed::put(&cli.daemon, key, b"x").status, 200);
    }
    cli.expect_err(&["bucket", "delete", "photos"], 2, "permanently deletes the bucket photos");
    cli.expect_err(&["bucket", "delete", "phot", "--yes"], 1, "Did you mean photos?");
    cli.expect_err(&["bucket", "delete", BUCKET, "--yes"], 1, "2 objects");
    cli.expect(&["bucket", "delete", "photos", "--yes"], "Deleted bucket photos.");
    cli.expect_err(&["bucket", "info", "photos"], 1, "no bucket matches photos");
}

fn a_new_bucket_is_granted_to_a_key_and_listed_with_its_size(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["key", "create", "phone"]);
    cli.expect_err(&["bucket", "create", "albums", "--key", "nobody"], 1, "no access key matches");
    cli.expect(&["bucket", "create", "albums", "--key", "phone"], "(phone) may read and write");
    cli.expect(&["key", "info", "phone"], "albums  read, write ");
    assert_eq!(signed::put(&cli.daemon, "one", &[1; 2048]).status, 200);
    let list = cli.run_ok(&["bucket", "ls"]);
    let rows: Vec<Vec<&str>> = list.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!((rows[1][0], &rows[2][2..5]), ("albums", &["1", "2.0", "KiB"][..]), "{list}");
    let json = cli.json(&["bucket", "list"]);
    assert!(json[0]["bytes"] == 2048 || json[1]["bytes"] == 2048, "{json}");
    let token = cli.json(&["token", "create", "names", "--scope", "ListBuckets"]);
    let token = token["secretToken"].as_str().expect("a secret");
    cli.expect(&["bucket", "list", "--token", token], "albums");
}

fn forced_deletion_removes_versions_markers_and_uploads(binary: &Path) {
    let cli = &CliRunner::start(binary);
    assert_eq!(signed::put(&cli.daemon, "unversioned", b"x").status, 200);
    cli.run_ok(&["bucket", "versioning", BUCKET, "--enable"]);
    for key in ["a", "a", " a+b &< ", "line\r\n\x01"] {
        assert_eq!(signed::put(&cli.daemon, key, b"x").status, 200, "{key}");
    }
    assert_eq!(signed::send(&cli.daemon, "DELETE", "a", b"").status, 204);
    assert_eq!(signed::send(&cli.daemon, "POST", "begun?uploads=", b"").status, 200);
    cli.expect_err(&["bucket", "delete", BUCKET, "--yes"], 1, "add --force");
    cli.expect_err(&["bucket", "delete", BUCKET, "--force"], 2, "with all its contents (");
    let id = cli.json(&["bucket", "info", BUCKET])["id"].as_str().expect("an ID")[..6].to_owned();
    cli.expect_err(&["bucket", "delete", &id, "--force", "--yes"], 1, "no bucket matches");
    assert_eq!(signed::get(&cli.daemon, "unversioned").status, 200);
    cli.expect(&["bucket", "rm", BUCKET, "--force", "--yes"], "Deleted bucket");
    cli.expect(&["bucket", "list"], "No buckets.");
}

#[test]
fn website_names_its_url_or_the_missing_listener() {
    let mut cli = CliRunner::start(&crate::programs::mewsd());
    cli.run_ok(&["bucket", "create", "blog"]);
    let publish = ["bucket", "website", "blog", "--allow"];
    let port = cli.daemon.web().expect("it serves websites").port();
    cli.expect(&publish, &format!("http://blog.web.localhost:{port}/"));
    cli.daemon.restart_with("", "[admin]\napi_bind_addr = '127.0.0.1:0'");
    cli.expect(&publish, "No running node serves websites");
}
