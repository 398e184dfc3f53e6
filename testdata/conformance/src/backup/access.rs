//! A restore gives access only with consent, and shows no object to readers who never had it.

use serde_json::{Value, json};

use super::{Site, dump_store, restore::is_public};
use crate::{
    daemon::{ACCESS_KEY, BUCKET},
    signed,
};

const WITHHELD: &str = "only with --allow-access";
const PUBLIC_ACL: [(&str, &str); 1] = [("x-amz-acl", "public-read")];

/// Creates the bucket `share` with each kind of access, and backs the store up. Returns the path of
/// the backup.
fn back_up_shared_bucket(site: &Site) -> String {
    let share = site.create_bucket("share");
    share.put("a-photo", b"photo");
    share.send_ok("PUT", ("b-flyer", ""), &PUBLIC_ACL, b"flyer");
    let statement = json!({
        "Effect": "Allow", "Principal": "*",
        "Action": "s3:GetObject", "Resource": "arn:aws:s3:::share/*",
    });
    share.configure("policy", &json!({ "Statement": statement }).to_string());
    share.send_ok("PUT", ("", "acl="), &PUBLIC_ACL, b"");
    site.run_ok(&["bucket", "public", "share", "--read"]);
    site.run_ok(&["bucket", "website", "share", "--allow"]);
    let backup = site.path("backup");
    site.run_ok(&["backup", &backup]);
    backup
}

/// The bucket `share` has both objects, but neither the application's key nor the public has any
/// access to it. The key is an owner while this function reads the settings.
fn assert_closed(site: &Site) {
    let info = site.json(&["bucket", "info", "share"]);
    assert_eq!((&info["keys"], &info["websiteAccess"]), (&json!([]), &json!(false)));
    assert!(!is_public(site, "share"));
    let share = site.bucket("share");
    assert_eq!(share.get("a-photo"), "403");

    let permissions = ["share", "--key", ACCESS_KEY, "--read", "--owner"];
    site.run_ok(&[&["bucket", "allow"], &permissions[..]].concat());
    assert_eq!(["a-photo", "b-flyer"].map(|key| share.get(key)), ["photo", "flyer"]);
    let dump = dump_store(site, &["share"]).join("\n");
    assert!(!dump.contains("AllUsers") && !dump.contains("Principal"), "{dump}");
    site.run_ok(&[&["bucket", "deny"], &permissions[..]].concat());
}

#[test]
fn emptied_store_is_not_new_and_consent_alone_adds_the_withheld_access() {
    let site = Site::start();
    let backup = back_up_shared_bucket(&site);
    let before = dump_store(&site, &["share"]);
    site.run_ok(&["bucket", "delete", "share", "--force", "--yes"]);
    for _ in 0..2 {
        site.expect(&["restore", &backup, "--overwrite", "--yes"], 1, WITHHELD);
        assert_closed(&site);
    }
    site.run_ok(&["restore", &backup, "--allow-access", "--yes"]);
    assert_eq!(dump_store(&site, &["share"]), before);

    site.bucket("share").put("a-photo", b"newer");
    site.expect(&["restore", &backup, "--allow-access", "--yes"], 1, "newer in the cluster");
    assert_eq!(site.bucket("share").get("a-photo"), "newer");
}

#[test]
#[ignore = "left to .ci/run"]
fn new_store_gets_access_unasked_only_from_the_last_run_and_without_objects() {
    let old = Site::start();
    let backup = back_up_shared_bucket(&old);
    old.run_ok(&["backup", &backup]);

    let new = Site::start();
    new.run_ok(&["restore", &backup, "--yes"]);
    assert_eq!(dump_store(&new, &["share"]), dump_store(&old, &["share"]));

    let rebuilt = Site::start();
    rebuilt.expect(&["restore", &backup, "--at", "1", "--yes"], 1, WITHHELD);
    assert_closed(&rebuilt);

    let used = Site::start();
    used.bucket(BUCKET).put("first", b"upload");
    used.expect(&["restore", &backup, "--yes"], 1, WITHHELD);
    assert_closed(&used);
}

#[test]
fn repetition_of_an_interrupted_restore_gains_no_access() {
    let site = Site::start();
    let backup = back_up_shared_bucket(&site);
    let restore = ["restore", &backup, "--yes"];
    // Interrupt at two requests: before the first of them, the bucket still has its access mark.
    for request in [("POST", "RemoveBucketAlias"), ("PUT", "b-flyer")] {
        site.run_ok(&["bucket", "delete", "share", "--force", "--yes"]);
        site.interrupt_command(&restore, request);
        site.expect(&restore, 1, WITHHELD);
        assert_closed(&site);
    }
}

#[test]
fn restores_that_want_no_access_succeed_and_advise_no_consent() {
    let site = Site::start();
    let backup = back_up_shared_bucket(&site);
    site.run_ok(&["bucket", "delete", "share", "--force", "--yes"]);
    for options in [&["--lost"][..], &["--bucket", "share", "--to", "trial"], &["--objects-only"]] {
        let text = site.run_ok(&[&["restore", &backup, "--yes"], options].concat());
        assert!(!text.contains("--allow-access"), "{text}");
    }
    assert_closed(&site);
    site.expect(&["restore", &backup, "--objects-only", "--allow-access"], 2, "cannot be used");
}

#[test]
fn restore_of_a_prefix_gets_its_withheld_access_later() {
    let site = Site::start();
    let backup = back_up_shared_bucket(&site);
    site.run_ok(&["bucket", "delete", "share", "--force", "--yes"]);
    let restore = ["restore", &backup, "--bucket", "share", "--prefix", "a-", "--yes"];
    site.expect(&restore, 1, WITHHELD);
    site.run_ok(&[&restore[..], &["--allow-access"]].concat());
    assert_eq!(["a-photo", "b-flyer"].map(|key| site.bucket("share").get(key)), ["photo", "404"]);
}

#[test]
#[ignore = "left to .ci/run"]
fn overwrite_neither_revives_a_doubtful_secret_nor_publishes_a_private_object() {
    let old = Site::start();
    let backup = old.path("backup");
    old.bucket(BUCKET).put("passport", b"private");
    old.run_ok(&["key", "create", "phone"]);
    old.run_ok(&["backup", &backup, "--keys"]);
    // This token may not read secrets, so the last run cannot confirm them.
    let token = old.json(&["token", "create", "timer", "--scope", "Backup"]);
    old.run_ok(&["backup", &backup, "--token", token["secretToken"].as_str().unwrap()]);

    let new = Site::start();
    new.run_ok(&["bucket", "public", BUCKET, "--read"]);
    new.expect(&["restore", &backup, "--keys", "--yes"], 1, "which would become public");
    let forceful = ["restore", &backup, "--keys", "--overwrite", "--prefix", "pass", "--yes"];
    new.expect(&forceful, 1, "although it may have been changed or deleted since run 1");
    new.expect(&["key", "info", "phone"], 1, "phone");
    assert_eq!(new.bucket(BUCKET).get("passport"), "404");

    new.run_ok(&[&forceful[..], &["--allow-access"]].concat());
    new.run_ok(&["key", "info", "phone"]);
    assert_eq!(new.bucket(BUCKET).get("passport"), "private");
}

#[test]
#[ignore = "left to .ci/run"]
fn bucket_of_a_withheld_key_gets_no_twin_when_the_key_returns() {
    let old = Site::start();
    let backup = old.path("backup");
    let key = old.json(&["key", "create", "app"]);
    let alias =
        json!({ "accessKeyId": key["accessKeyId"], "alias": "mine", "allow": { "read": true } });
    old.run_ok(&["json-api", "CreateBucket", &json!({ "localAlias": alias }).to_string()]);
    old.run_ok(&["backup", &backup, "--keys"]);

    let new = Site::start();
    new.bucket(BUCKET).put("first", b"upload");
    new.expect(&["restore", &backup, "--keys", "--yes"], 1, "(app) with its permissions");
    let buckets = new.json(&["bucket", "list"]).as_array().unwrap().len();
    new.run_ok(&["restore", &backup, "--keys", "--allow-access", "--yes"]);
    assert_eq!(new.json(&["bucket", "list"]).as_array().unwrap().len(), buckets);
    assert_eq!(new.json(&["key", "info", "app"])["buckets"][0]["localAliases"], json!(["mine"]));
}

#[test]
fn interrupted_run_publishes_no_object_that_was_deleted_before_the_publication() {
    let site = Site::start();
    let backup = site.path("backup");
    let album = site.create_bucket("album");
    album.put("passport", b"private");
    site.create_bucket("website").put("page", b"page");
    site.run_ok(&["bucket", "public", "website", "--read"]);
    site.run_ok(&["backup", &backup]);
    album.send_ok("DELETE", ("passport", ""), &[], b"");
    site.run_ok(&["bucket", "public", "album", "--read"]);
    album.put("a-photo", b"photo");
    site.interrupt_command(&["backup", &backup], ("GET", "a-photo"));

    let restore = ["restore", &backup, "--allow-access", "--yes"];
    site.expect(&restore, 1, "not copied, because it would become public");
    assert_eq!(album.get("passport"), "404");

    let new = Site::start();
    let text = new.expect(&restore, 1, "select it with --at 1");
    assert!(text.contains("mews bucket public"), "{text}");
    assert_eq!(["album", "website"].map(|name| is_public(&new, name)), [false, true]);
    assert_eq!(new.bucket("album").get("passport"), "private");
}

/// Creates a bucket as a new access key does with S3, so that this key is its creator and owner.
fn create_bucket_of_key(site: &Site, bucket: &str, key: &str) {
    let id = &site.json(&["key", "create", key])["accessKeyId"];
    let allow = json!({ "read": true, "write": true, "owner": true });
    let alias = json!({ "accessKeyId": id, "alias": "mine", "allow": allow });
    let request = json!({ "globalAlias": bucket, "localAlias": alias });
    site.run_ok(&["json-api", "CreateBucket", &request.to_string()]);
}

#[test]
fn name_that_another_key_has_taken_gets_objects_only_with_consent_or_to() {
    let site = Site::start();
    let backup = site.path("backup");
    site.create_bucket("photos").put("private", b"private");
    site.run_ok(&["backup", &backup]);
    for consent in [&["--allow-access"][..], &["--to", "photos"]] {
        site.run_ok(&["bucket", "delete", "photos", "--force", "--yes"]);
        create_bucket_of_key(&site, "photos", &format!("stranger{}", consent.len()));
        site.run_ok(&["bucket", "allow", "photos", "--key", ACCESS_KEY, "--read"]);
        let restore = ["restore", &backup, "--bucket", "photos", "--yes"];
        site.expect(&[&restore[..], &["--overwrite"]].concat(), 1, WITHHELD);
        let objects_only = [&restore[..], &["--objects-only"]].concat();
        let text = site.expect(&objects_only, 1, "has created another bucket of this name");
        assert!(!text.contains("--allow-access"), "{text}");
        assert_eq!(site.bucket("photos").get("private"), "404");
        site.run_ok(&[&restore[..], consent].concat());
        assert_eq!(site.bucket("photos").get("private"), "private");
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn interrupted_restore_into_a_new_store_with_another_first_key_is_finished() {
    let old = Site::start();
    let backup = old.path("backup");
    create_bucket_of_key(&old, "default", "old-first");
    old.run_ok(&["bucket", "allow", "default", "--key", ACCESS_KEY, "--read", "--write"]);
    ["a-first", "b-second"].iter().for_each(|key| old.bucket("default").put(key, b"content"));
    old.run_ok(&["backup", &backup, "--keys"]);

    let new = Site::start();
    create_bucket_of_key(&new, "default", "new-first");
    let restore = ["restore", &backup, "--keys", "--yes"];
    new.interrupt_command(&restore, ("PUT", "b-second"));
    new.expect(&restore, 0, "Copied 1 object");
    assert_eq!(new.bucket("default").get("b-second"), "content");
    new.run_ok(&["backup", &backup, "--adopt"]);
    new.run_ok(&["restore", &backup, "--at", "1", "--yes"]);
}

fn build_public_policy(keys: &str, condition: Option<Value>) -> String {
    let mut statement = json!({
        "Effect": "Allow", "Principal": "*",
        "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::album/{keys}"),
    });
    if let Some(condition) = condition {
        statement["Condition"] = condition;
    }
    json!({ "Statement": statement }).to_string()
}

fn is_readable(site: &Site, key: &str) -> bool {
    signed::read_anonymously(&site.daemon, &format!("album/{key}")) == 200
}

#[test]
fn private_file_of_a_limited_website_is_not_restored_into_a_public_bucket() {
    let site = Site::start();
    let album = site.create_bucket("album");
    album.put("public/page", b"page");
    album.put("passport", b"private");
    album.configure("policy", &build_public_policy("public/*", None));
    site.run_ok(&["bucket", "website", "album", "--allow"]);
    let backup = site.path("backup");
    site.run_ok(&["backup", &backup]);
    for key in ["public/page", "passport"] {
        album.send_ok("DELETE", (key, ""), &[], b"");
    }
    album.configure("policy", &build_public_policy("*", None));

    site.expect(&["restore", &backup, "--yes"], 1, "(passport), which would become public");
    assert_eq!(["public/page", "passport"].map(|key| album.get(key)), ["page", "404"]);
}

#[test]
fn tags_that_publish_an_object_return_only_with_consent() {
    let site = Site::start();
    let album = site.create_bucket("album");
    let condition = json!({ "StringEquals": { "s3:ExistingObjectTag/public": "yes" } });
    album.configure("policy", &build_public_policy("*", Some(condition)));
    let keys = ["deleted", "overwritten", "untagged", "public"];
    for key in keys {
        album.send_ok("PUT", (key, ""), &[("x-amz-tagging", "public=yes&year=2026")], b"photo");
    }
    let backup = site.path("backup");
    site.run_ok(&["backup", &backup]);
    album.send_ok("DELETE", ("deleted", ""), &[], b"");
    album.put("overwritten", b"encrypted");
    album.send_ok("DELETE", ("untagged", "tagging="), &[], b"");

    let restore = ["restore", &backup, "--yes"];
    let attack = [&restore[..], &["--overwrite", "--objects-only"]].concat();
    site.expect(&attack, 1, "without the tags that give access");
    site.expect(&restore, 1, "the tags that give access to 3 objects");
    assert_eq!(keys.map(|key| album.get(key)), ["photo"; 4]);
    assert_eq!(keys.map(|key| is_readable(&site, key)), [false, false, false, true]);
    for key in keys {
        let tags = album.send_ok("GET", (key, "tagging="), &[], b"");
        assert!(tags.contains("2026"), "{key} lacks its other tag");
    }

    site.expect(&[&restore[..], &["--allow-access"]].concat(), 0, "make public 3 objects");
    assert_eq!(keys.map(|key| is_readable(&site, key)), [true; 4]);
}
