//! What a backup and a restore tell their owner to do, and what happens if the owner does it.

use std::{fs, path::Path};

use serde_json::json;

use super::{Site, continued::copy_folder, last_copies::change_stopped_node};
use crate::daemon::BUCKET;

fn save_image(site: &mut Site) {
    let image = site.path("image");
    change_stopped_node(site, |dir| copy_folder(dir, Path::new(&image)));
}

fn roll_back(site: &mut Site) {
    let image = site.path("image");
    change_stopped_node(site, |dir| {
        fs::remove_dir_all(dir).expect("a folder");
        fs::rename(&image, dir).expect("a copy");
    });
}

#[test]
fn question_names_three_keys_and_answers_with_flags_instead_of_commands() {
    let site = Site::start();
    let backup = site.path("backup");
    let keys = ["a.sql", "b.sql", "c.sql", "d.sql"];
    keys.iter().for_each(|key| site.bucket(BUCKET).put(key, b"dump"));
    site.run_ok(&["backup", &backup]);
    for key in keys {
        site.bucket(BUCKET).send_ok("DELETE", (key, ""), &[], b"");
    }
    let output = site.expect(&["backup", &backup], 0, "4 objects, such as a.sql, b.sql, c.sql.");
    let answers = ["mews restore ", "add --confirm-deletion", "add --turns-over"];
    let places = answers.map(|answer| output.find(answer).expect(answer));
    assert!(places.is_sorted() && !output.contains("mews backup"), "{output}");
    assert!(!site.json(&["status"]).to_string().contains("a.sql"));
}

#[test]
fn printed_restore_after_a_rollback_to_before_the_first_run_brings_the_key_back() {
    let mut site = Site::start();
    let backup = site.path("backup");
    save_image(&mut site);
    site.run_ok(&["key", "create", "app"]);
    site.run_ok(&["bucket", "allow", BUCKET, "--key", "app", "--read"]);
    site.bucket(BUCKET).put("thesis", b"text");
    site.run_ok(&["backup", &backup, "--keys"]);
    roll_back(&mut site);
    for _ in 0..2 {
        site.expect(&["backup", &backup], 1, &format!("`mews restore {backup} --at 1 --keys`"));
    }
    site.run_ok(&["restore", &backup, "--at", "1", "--keys", "--allow-access", "--yes"]);
    site.expect(&["key", "info", "app"], 0, BUCKET);
    assert_eq!(site.bucket(BUCKET).get("thesis"), "text");
    site.expect(&["backup", &backup], 0, "may be valid again");
}

#[test]
fn disk_that_was_copied_from_another_notices_a_rollback_after_a_run_of_its_twin() {
    let mut site = Site::start();
    let [first, twin] = ["first", "twin"].map(|name| site.path(name));
    let back_up = |site: &Site, dir, code| site.expect(&["backup", dir, "--name", "usb"], code, "");
    back_up(&site, &first, 0);
    copy_folder(Path::new(&first), Path::new(&twin));
    back_up(&site, &first, 0);
    back_up(&site, &twin, 0);
    save_image(&mut site);
    site.bucket(BUCKET).put("photo", b"new");
    back_up(&site, &twin, 0);
    roll_back(&mut site);
    back_up(&site, &first, 0);
    assert!(back_up(&site, &twin, 1).contains("rolled back"));
}

#[test]
fn token_that_may_not_ask_for_the_last_run_neither_raises_an_alarm_nor_erases_the_proof() {
    let mut site = Site::start();
    let backup = site.path("backup");
    let scopes = "ListBucketRecords,ListObjectRecords,ReportBackup";
    let token = site.json(&["token", "create", "blind", "--scope", scopes])["secretToken"].take();
    let blind = ["--token", token.as_str().expect("a token"), "backup", &backup];
    save_image(&mut site);
    site.run_ok(&["backup", &backup]);
    roll_back(&mut site);
    site.expect(&blind, 0, "may not notice a rollback");
    site.expect(&["backup", &backup], 1, "rolled back");
}

#[test]
fn permission_whose_key_is_missing_fails_a_restore_with_keys() {
    let old = Site::start();
    let backup = old.path("backup");
    old.run_ok(&["backup", &backup, "--keys"]);
    old.run_ok(&["key", "create", "app"]);
    old.run_ok(&["bucket", "allow", BUCKET, "--key", "app", "--read"]);
    let token = old.json(&["token", "create", "timer", "--scope", "Backup"])["secretToken"].take();
    old.run_ok(&["--token", token.as_str().expect("a token"), "backup", &backup]);
    let restore = ["restore", &backup, "--keys", "--allow-access", "--yes"];
    Site::start().expect(&restore, 1, "lack 1 access key that had permissions");
}

#[test]
fn deleted_bucket_gets_the_command_for_its_largest_run() {
    let site = Site::start();
    let backup = site.path("backup");
    let photos = site.create_bucket("photos");
    ["a", "b"].iter().for_each(|key| photos.put(key, b"photo"));
    site.run_ok(&["backup", &backup]);
    for key in ["a", "b"] {
        photos.send_ok("DELETE", (key, ""), &[], b"");
    }
    site.run_ok(&["backup", &backup]);
    site.run_ok(&["bucket", "delete", "photos", "--yes"]);
    site.run_ok(&["backup", &backup]);
    let advice = format!("with 2 objects: mews restore {backup} --at 1 --bucket photos");
    site.expect(&["restore", &backup, "--bucket", "photos"], 1, &advice);
}

#[test]
fn policy_with_a_former_or_a_local_name_is_restored_and_then_counts_as_equal() {
    let old = Site::start();
    let backup = old.path("backup");
    let allow = json!({ "read": true, "write": true, "owner": true });
    let alias =
        json!({ "accessKeyId": crate::daemon::ACCESS_KEY, "alias": "mine", "allow": allow });
    old.run_ok(&["json-api", "CreateBucket", &json!({ "localAlias": alias }).to_string()]);
    for bucket in [old.create_bucket("old-name"), old.bucket("mine")] {
        let statement = json!({
            "Effect": "Deny", "Principal": "*", "Action": "s3:GetObject",
            "Resource": format!("arn:aws:s3:::{}/secret", bucket.name),
        });
        ["page", "secret"].iter().for_each(|key| bucket.put(key, b"text"));
        bucket.configure("policy", &json!({ "Statement": statement }).to_string());
    }
    old.run_ok(&["bucket", "alias", "old-name", "new-name"]);
    old.run_ok(&["bucket", "unalias", "old-name"]);
    old.run_ok(&["backup", &backup, "--keys"]);
    let new = Site::start();
    new.run_ok(&["restore", &backup, "--keys", "--yes"]);
    for site in [&old, &new] {
        for name in ["new-name", "mine"] {
            assert_eq!(["page", "secret"].map(|key| site.bucket(name).get(key)), ["text", "403"]);
        }
        site.run_ok(&["restore", &backup, "--diff"]);
    }
}

#[test]
fn copy_that_has_kept_an_expired_catalog_is_damaged_and_publishes_nothing() {
    let old = Site::start();
    let [backup, copy] = ["backup", "copy"].map(|name| old.path(name));
    let pages = old.create_bucket("pages");
    pages.put("draft", b"private");
    old.run_ok(&["bucket", "public", "pages", "--read"]);
    old.run_ok(&["backup", &backup]);
    copy_folder(Path::new(&backup), Path::new(&copy));
    pages.send_ok("DELETE", ("draft", ""), &[], b"");
    for _ in 0..2 {
        old.run_ok(&["backup", &backup, "--keep", "0", "--turns-over", "pages"]);
    }
    // Like `rsync -a`, this deletes nothing in the copy.
    copy_folder(&Path::new(&backup).join("."), Path::new(&copy));

    old.expect(&["backup", "verify", &copy], 1, "rsync --delete");
    let new = Site::start();
    new.expect(&["restore", &copy, "--allow-access", "--yes"], 1, "deleted before this run");
    assert_ne!(new.json(&["bucket", "info", "pages"])["publicRead"]["enabled"], true);
}
