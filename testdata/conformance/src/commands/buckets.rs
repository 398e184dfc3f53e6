//! Buckets and their contents.

use std::{path::Path, time::Duration};

use serde_json::{Value, json};

use super::Keeper;
use crate::{daemon::BUCKET, signed, wire::Wire};

const PATIENCE: Duration = Duration::from_secs(20);

test_both_daemons! {
    buckets_are_created_and_aliased,
    permissions_are_allowed_and_denied,
    versioning_quotas_and_websites_are_configured,
    website_changes_keep_other_settings,
    public_buckets_allow_only_anonymous_reads,
    a_bucket_is_called_public_until_every_way_is_closed,
    objects_are_inspected_and_uploads_aborted,
    only_empty_buckets_are_deleted_after_confirmation,
}

fn buckets_are_created_and_aliased(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.says(&["key", "create", "phone"]);
    keeper.hears(&["bucket", "create", "photos"], "mews bucket allow photos --key KEY");
    keeper.is_refused(&["bucket", "create", "photos"], 1, "photos");
    keeper.hears(&["bucket", "list"], "photos");
    keeper.hears(&["bucket", "info", "pho"], "usage       0 objects");
    keeper.hears(
        &["bucket", "alias", "photos", "pictures"],
        "Added alias pictures to bucket photos.",
    );
    keeper.hears(&["bucket", "alias", "photos", "mine", "--local", "phone"], "for the key");
    keeper.hears(&["bucket", "list"], "pictures, mine (key ");
    keeper.hears(&["bucket", "info", "pictures"], "photos, pictures");
    keeper.hears(&["bucket", "unalias", "pictures"], "Removed alias pictures");
    keeper.hears(&["bucket", "unalias", "mine", "--local", "phone"], "Removed alias mine");
    keeper.is_refused(&["bucket", "unalias", "pictures"], 1, "no bucket has the alias pictures");
    keeper.is_refused(&["bucket", "info", "fotos"], 1, "Did you mean photos?");
}

fn permissions_are_allowed_and_denied(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.says(&["bucket", "create", "photos"]);
    keeper.says(&["key", "create", "phone"]);
    let allow = ["bucket", "allow", "photos", "--key", "phone"];
    keeper.is_refused(&allow, 2, "missing permission: --read");
    keeper.hears(&[&allow[..], &["--read", "--write"]].concat(), "(phone): read, write.");
    keeper.hears(&["key", "info", "phone"], "photos  read, write");
    let deny = ["bucket", "deny", "photos", "--key", "phone", "--write"];
    keeper.hears(&deny, "(phone): read.");
    keeper.hears(&["bucket", "info", "photos"], "phone  read");
    let in_part = ["bucket", "allow", "photos", "--key", "phone", "--write", "--prefix", "in/"];
    keeper.hears(&in_part, "(phone): read; write in in/.");
    let no_more = ["bucket", "deny", "photos", "--key", "phone", "--write", "--prefix", "in/"];
    keeper.hears(&no_more, "(phone): read.");
    let nobody = ["bucket", "allow", "photos", "--key", "nobody", "--read"];
    keeper.is_refused(&nobody, 1, "no access key matches nobody. See `mews key list`");
}

fn versioning_quotas_and_websites_are_configured(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.says(&["bucket", "create", "photos"]);
    let versioning = ["bucket", "versioning", "photos"];
    keeper.is_refused(&versioning, 2, "use either --enable or --suspend");
    keeper.hears(&[&versioning[..], &["--enable"]].concat(), "photos: enabled.");
    keeper.hears(&[&versioning[..], &["--suspend"]].concat(), "photos: suspended.");
    let quotas = ["bucket", "set-quotas", "photos"];
    keeper.hears(&[&quotas[..], &["--max-size", "10GiB"]].concat(), ": at most 10 GiB.");
    let both = ": at most 10 GiB and 5 objects.";
    keeper.hears(&[&quotas[..], &["--max-objects", "5"]].concat(), both);
    let size = ["--max-size", "none"];
    keeper.hears(&[&quotas[..], &size].concat(), ": at most 5 objects.");
    keeper.is_refused(&quotas, 2, "add --max-size or --max-objects");
    let website = ["bucket", "website", "photos"];
    let allow = ["--allow", "--error", "404.html"];
    keeper.hears(&[&website[..], &allow].concat(), "for bucket photos: enabled.");
    keeper.hears(&["bucket", "info", "photos"], "yes, index index.html, error document 404.html");
    keeper.hears(&[&website[..], &["--deny"]].concat(), "for bucket photos: disabled.");
    keeper.is_refused(&website, 2, "use either --allow");
}

fn website_changes_keep_other_settings(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.says(&["bucket", "create", "photos"]);
    let website = ["bucket", "website", "photos"];
    let info = keeper.json(&["bucket", "info", "photos"]);
    let set = |access: Value| {
        let change = json!({ "id": info["id"], "body": { "websiteAccess": access } });
        keeper.json(&["json-api", "UpdateBucket", &change.to_string()])
    };
    set(json!({
        "enabled": true, "indexDocument": "main.html", "errorDocument": "oops.html",
        "routingRules": [{
            "Condition": { "KeyPrefixEquals": "old/" },
            "Redirect": { "ReplaceKeyPrefixWith": "new/" },
        }],
    }));
    let rule = "rule 1      old/...: redirect to /new/... (302)";
    keeper.hears(&["bucket", "info", "photos"], rule);
    let index = ["--allow", "--index", "start.html"];
    keeper.hears(&[&website[..], &index].concat(), "enabled, 1 routing rule kept.");
    keeper.hears(&["bucket", "info", "photos"], "yes, index start.html, error document oops.html");
    keeper.hears(&["bucket", "info", "photos"], rule);
    let error = ["--allow", "--error", "none"];
    keeper.hears(&[&website[..], &error].concat(), "for bucket photos: enabled");
    keeper.hears(&["bucket", "info", "photos"], "yes, index start.html\n");
    keeper.hears(&[&website[..], &["--deny"]].concat(), "disabled, 1 routing rule deleted.");
    set(json!({ "enabled": true, "redirectAllRequestsTo": { "HostName": "www.o.example" } }));
    keeper.hears(&["bucket", "info", "photos"], "yes, redirects all requests to www.o.example");
    let allow = [&website[..], &["--allow"]].concat();
    keeper.is_refused(&allow, 1, "mews bucket website photos --deny");
    keeper.hears(&[&website[..], &["--deny"]].concat(), "for bucket photos: disabled.");
}

/// The status of an unsigned request.
fn unsigned(keeper: &Keeper, method: &str, target: &str) -> u16 {
    let mut wire = Wire::connect(keeper.daemon.s3());
    let host = keeper.daemon.s3();
    let head = format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n");
    wire.send(head.as_bytes());
    wire.response(method == "HEAD", PATIENCE).expect("a response").status
}

fn public_buckets_allow_only_anonymous_reads(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let (object, other) = (format!("/{BUCKET}/img/cat"), format!("/{BUCKET}/cat"));
    assert_eq!(signed::put(&keeper.daemon, "img/cat", b"miaow").status, 200);
    assert_eq!(signed::put(&keeper.daemon, "cat", b"miaow").status, 200);
    assert_eq!(unsigned(keeper, "GET", &object), 403);
    let public = ["bucket", "public", BUCKET];
    keeper.is_refused(&public, 2, "use either --read, with optional --prefix, or --off");
    let prefix = ["--read", "--prefix", "img/"];
    keeper.hears(&[&public[..], &prefix].concat(), ": objects with the prefix img/");
    keeper.hears(
        &["bucket", "info", BUCKET],
        "public      yes: everybody can read objects with the prefix img/",
    );
    assert_eq!(unsigned(keeper, "GET", &object), 200);
    assert_eq!(unsigned(keeper, "HEAD", &object), 200);
    assert_eq!(unsigned(keeper, "GET", &format!("{object}?response-content-type=a")), 400);
    assert_eq!(unsigned(keeper, "GET", &other), 403);
    assert_eq!(unsigned(keeper, "GET", &format!("/{BUCKET}?list-type=2&prefix=img/")), 403);
    assert_eq!(unsigned(keeper, "PUT", &object), 403);
    assert_eq!(unsigned(keeper, "DELETE", &object), 403);
    keeper.hears(&[&public[..], &["--read"]].concat(), ": all objects.");
    assert_eq!(unsigned(keeper, "GET", &other), 200);
    keeper.hears(&[&public[..], &["--off"]].concat(), ": no objects.");
    assert_eq!(unsigned(keeper, "GET", &object), 403);
    for key in ["img/cat", "cat"] {
        assert_eq!(signed::send(&keeper.daemon, "DELETE", key, b"").status, 204);
    }
}

fn a_bucket_is_called_public_until_every_way_is_closed(binary: &Path) {
    let keeper = &Keeper::start(binary);
    let policy = json!({ "Statement": [
        { "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{BUCKET}/*") },
        { "Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": format!("arn:aws:s3:::{BUCKET}/*") },
    ]});
    assert_eq!(signed::put(&keeper.daemon, "cat", b"miaow").status, 200);
    assert_eq!(signed::put(&keeper.daemon, "?policy=", policy.to_string().as_bytes()).status, 204);
    keeper.says(&["bucket", "website", BUCKET, "--allow"]);
    keeper.says(&["bucket", "public", BUCKET, "--read"]);
    keeper.hears(&["bucket", "public", BUCKET, "--off"], "The bucket is still public: ");
    keeper.hears(&["bucket", "list"], "yes (policy, website)");
    assert_eq!(unsigned(keeper, "GET", &format!("/{BUCKET}/cat")), 200);

    keeper.hears(&["bucket", "public", BUCKET, "--off", "--all"], "is private.");
    keeper.hears(&["bucket", "info", BUCKET], "public      no\n");
    assert_eq!(unsigned(keeper, "GET", &format!("/{BUCKET}/cat")), 403);
    assert_eq!(signed::send(&keeper.daemon, "DELETE", "cat", b"").status, 403);
}

fn objects_are_inspected_and_uploads_aborted(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.says(&["bucket", "create", "photos"]);
    assert_eq!(signed::put(&keeper.daemon, "a//b", &[3; 1 << 20]).status, 200);
    let object = ["bucket", "inspect-object", BUCKET, "a//b"];
    keeper.hears(&object, "1.0 MiB");
    let json = keeper.json(&object);
    let block = json["versions"][0]["blocks"][0]["hash"].as_str().expect("a block").to_owned();
    keeper.hears(&object, &block);
    keeper.hears(&["block", "info", &block], "on disk");
    keeper.is_refused(&["bucket", "inspect-object", BUCKET, "none"], 1, "none");
    let begun = signed::send(&keeper.daemon, "POST", "begun?uploads=", b"");
    assert_eq!(begun.status, 200);
    let clean_up = ["bucket", "cleanup-incomplete-uploads", BUCKET, "photos"];
    keeper.hears(&clean_up, "conformance: 0 uploads aborted.\nphotos: 0 uploads aborted.\n");
    keeper.hears(&[&clean_up[..], &["--older-than", "0s"]].concat(), ": 1 uploads aborted.\n");
}

fn only_empty_buckets_are_deleted_after_confirmation(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.says(&["bucket", "create", "photos"]);
    for key in ["one", "two"] {
        assert_eq!(signed::put(&keeper.daemon, key, b"x").status, 200);
    }
    keeper.is_refused(&["bucket", "delete", "photos"], 2, "permanently deletes the bucket photos");
    keeper.is_refused(&["bucket", "delete", "phot", "--yes"], 1, "need the full name");
    keeper.is_refused(&["bucket", "delete", BUCKET, "--yes"], 1, "2 objects");
    keeper.hears(&["bucket", "delete", "photos", "--yes"], "Deleted bucket photos.");
    keeper.is_refused(&["bucket", "info", "photos"], 1, "no bucket matches photos");
}
