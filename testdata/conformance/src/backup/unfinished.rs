//! A restore that is interrupted, or cannot copy all objects.

use super::{Site, lost::wait_for_question};
use crate::daemon::BUCKET;

const WARNING: &str = "has not finished";

#[test]
fn an_interrupted_restore_is_a_warning_until_it_is_repeated() {
    let old = Site::start();
    let site = Site::start();
    let backup = old.path("backup");
    let keys = ["a-first", "b-second", "c-third", "d-fourth"];
    let videos = old.create_bucket("videos");
    keys.iter().for_each(|key| videos.put(key, key.as_bytes()));
    old.run_ok(&["backup", &backup]);
    site.interrupt_command(&["restore", &backup, "--yes"], ("PUT", "c-third"));
    site.expect(&["fix"], 1, "The restore of the bucket videos has not finished");
    site.expect(&["backup", &backup, "--adopt"], 1, "--adopt is refused");

    let part = ["restore", &backup, "--bucket", "videos", "--prefix", "d", "--yes"];
    site.expect(&part, 0, WARNING);
    site.expect(&["fix"], 1, WARNING);
    site.expect(&["restore", &backup, "--yes"], 0, "Copied 1 object");
    assert!(!site.run_ok(&["status"]).contains(WARNING));
    assert_eq!(site.json(&["backup", &backup, "--adopt"])["objects"], keys.len());
}

#[test]
fn failed_objects_stay_in_the_backup_until_the_bucket_is_kept() {
    let site = Site::start();
    let backup = site.path("backup");
    let bucket = site.bucket(BUCKET);
    ["a", "b", "c"].iter().for_each(|key| bucket.put(key, b"content"));
    site.run_ok(&["backup", &backup]);
    bucket.send_ok("DELETE", ("c", ""), &[], b"");
    site.run_ok(&["bucket", "set-quotas", BUCKET, "--max-objects", "1"]);
    site.expect(&["restore", &backup, "--objects-only", "--yes"], 1, "stays unfinished");
    site.run_ok(&["bucket", "set-quotas", BUCKET, "--max-objects", "3"]);
    bucket.put("new", b"content");
    let report = site.json(&["backup", &backup]);
    assert_eq!([&report["retired"], &report["retained"], &report["copied"]], [0, 1, 1]);

    let remedy = wait_for_question(&site, "unfinished-restore");
    assert_eq!(remedy["choices"][0]["command"], format!("mews restore {backup} OPTIONS"));
    let problem = remedy["problem"].as_str().expect("a name");
    site.expect(&["fix", problem, "keepBucket"], 2, "erases them");
    site.run_ok(&["fix", problem, "keepBucket", "--yes"]);
    assert_eq!(site.json(&["backup", &backup])["retired"], 1);
}

#[test]
fn restore_that_was_killed_before_naming_its_bucket_continues_after_a_backup() {
    let site = Site::start();
    let backup = site.path("backup");
    site.create_bucket("videos").put("a", b"content");
    site.run_ok(&["backup", &backup]);
    site.run_ok(&["bucket", "delete", "videos", "--force", "--yes"]);
    let restore = ["restore", &backup, "--yes", "--allow-access"];
    site.interrupt_command(&restore, ("POST", "AddBucketAlias"));
    site.run_ok(&["backup", &backup]);
    site.expect(&restore, 0, "Copied 1 object");
    assert_eq!(site.json(&["bucket", "list"]).as_array().map(Vec::len), Some(2));
}
