//! Backups over several runs: those that earlier releases have begun, access keys, and the question
//! about a deletion.

use std::{fs, path::Path, process::Command};

use mews_core::level::Level;

use super::Site;
use crate::{
    daemon::{ACCESS_KEY, BUCKET},
    upgrade::{RELEASES, Release},
};

/// Lets the programs of a release write a backup in two runs. The second one asks about a bucket.
fn record_sample(release: Release, sample: &Path) {
    let site = Site::start_with(&release.build().join("mewsd"));
    let [photos, plain, emptied] = ["photos", "plain", "emptied"].map(|it| site.create_bucket(it));
    site.run_ok(&["key", "create", "sample"]);
    site.run_ok(&["bucket", "allow", "photos", "--key", "sample", "--read"]);
    photos.set_versioning("Enabled");
    photos.configure(
        "lifecycle",
        "<LifecycleConfiguration><Rule><ID>tmp</ID><Filter><Prefix>tmp/</Prefix></Filter>\
         <Status>Enabled</Status><Expiration><Days>2</Days></Expiration></Rule>\
         </LifecycleConfiguration>",
    );
    photos.put("cat.txt", b"old");
    let headers = [
        ("content-type", "text/plain"),
        ("x-amz-meta-place", "home"),
        ("x-amz-tagging", "pet=cat"),
    ];
    photos.send_ok("PUT", ("cat.txt", ""), &headers, b"new");
    photos.put("hidden", b"hidden");
    photos.send_ok("DELETE", ("hidden", ""), &[], b"");
    plain.put("a", b"file");
    plain.put("a/b", b"substitute");
    plain.put("deleted", b"deleted");
    plain.upload_parts("parts", &[], &[b"one part".to_vec()]);
    emptied.put("only", b"only copy");

    // The deleted objects must not expire, however old the sample gets.
    let backup = site.path("backup");
    site.run_ok(&["backup", &backup, "--keys", "--keep", "36500d"]);
    plain.send_ok("DELETE", ("deleted", ""), &[], b"");
    emptied.send_ok("DELETE", ("only", ""), &[], b"");
    site.run_ok(&["backup", &backup]);
    copy_folder(Path::new(&backup), sample);
}

pub(super) fn copy_folder(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-r").args([from, to]).status().expect("cp runs").success());
}

/// Copies the stored backup of a release to the site. Returns the path of the copy.
fn copy_sample(site: &Site, release: Release) -> String {
    let sample = release.find_sample("backup-", |sample| record_sample(release, sample));
    let backup = site.path("backup");
    copy_folder(&sample, Path::new(&backup));
    backup
}

#[test]
#[ignore = "left to .ci/run"]
fn backup_of_0_4_0_is_restored_searched_and_continued() {
    let site = Site::start();
    let backup = copy_sample(&site, Release::find("0.4.0"));
    site.expect(&["backup", "verify", &backup], 0, "Read 7 files");
    let restore =
        ["restore", &backup, "--bucket", "photos", "--bucket", "plain", "--keys", "--yes"];
    // Only the first of its two runs had `--keys`.
    site.expect(&restore, 1, "may have been changed or deleted since run 1");
    site.run_ok(&[&restore[..], &["--allow-access"]].concat());
    check_and_continue_sample(&site, backup);
}

#[test]
#[ignore = "left to .ci/run"]
fn backups_from_0_5_0_on_are_restored_searched_and_continued_with_their_open_question() {
    for release in RELEASES.into_iter().filter(|release| release.level >= Level(5)) {
        println!("the backup of {}", release.version());
        check_sample_with_open_question(release);
    }
}

fn check_sample_with_open_question(release: Release) {
    let site = Site::start();
    let backup = copy_sample(&site, release);
    site.expect(&["backup", "verify", &backup], 0, "Read 8 files");
    site.run_ok(&[
        "restore", &backup, "--bucket", "photos", "--bucket", "plain", "--keys", "--yes",
    ]);
    check_and_continue_sample(&site, backup.clone());

    // The release has asked about this bucket in its second run.
    let deletions = site.json(&["backup", &backup])["deletions"].take();
    assert!(deletions[0]["bucket"] == "emptied" && deletions[1].is_null(), "{deletions}");
    site.expect(
        &["restore", &backup, "--bucket", "emptied", "--at", "1", "--diff"],
        1,
        "copy 1 object",
    );
    let confirmed = site.json(&["backup", &backup, "--confirm-deletion", "emptied"]);
    assert_eq!(confirmed["deletions"], serde_json::json!([]));
}

/// Checks the buckets `photos` and `plain`, which each sample has, after their restore. Then the
/// site continues the backup.
fn check_and_continue_sample(site: &Site, backup: String) {
    site.run_ok(&["key", "info", "sample"]);
    for bucket in ["photos", "plain"] {
        site.run_ok(&["bucket", "allow", bucket, "--key", ACCESS_KEY, "--read"]);
    }
    assert_eq!(["cat.txt", "hidden"].map(|key| site.bucket("photos").get(key)), ["new", "404"]);
    assert_eq!(site.bucket("photos").list_versions().len(), 4);
    assert_eq!(
        ["a", "a/b", "parts", "deleted"].map(|key| site.bucket("plain").get(key)),
        ["file", "substitute", "one part", "404"]
    );

    assert_eq!(site.json(&["backup", &backup, "--adopt"])["copiedBytes"], 0);
    site.run_ok(&["backup", "verify", &backup]);
    let found = site.json(&["backup", "find", &backup, "deleted"]);
    assert_eq!(found["versions"][0]["lastRun"], 1);
    let file = found["versions"][0]["file"].as_str().expect("a path");
    assert_eq!(fs::read(file).expect("a readable file"), b"deleted");
    site.expect(&["backup", "find", &backup, "dog"], 1, "no object in the backup matches");
}

#[test]
fn backup_remembers_its_keys_until_it_is_told_to_forget_them() {
    let site = Site::start();
    let backup = site.path("backup");
    let has_keys = |run| Path::new(&format!("{backup}/.mews/runs/00000{run}.keys.json")).exists();
    let created = site.json(&["token", "create", "timer", "--scope", "Backup"]);
    let token = created["secretToken"].as_str().unwrap();
    assert_eq!(site.json(&["backup", &backup, "--keys"])["lacksKeys"], false);
    assert!(!site.run_ok(&["backup", &backup]).contains("left out"));
    site.expect(&["backup", &backup, "--token", token], 0, "--forget-keys");
    assert_eq!([1, 2, 3].map(has_keys), [true, true, false]);
    assert_eq!(site.json(&["backup", &backup, "--forget-keys"])["lacksKeys"], true);
    site.expect(&["backup", &backup], 0, "The access keys are left out; add --keys");
    assert_eq!([1, 2, 3, 4, 5].map(has_keys), [false; 5]);
}

#[test]
fn emptied_bucket_expires_only_after_the_answer_in_mews_fix() {
    let site = Site::start();
    let bucket = site.bucket(BUCKET);
    let backup = site.path("backup");
    let keys = Vec::from_iter((0..10).map(|at| at.to_string()));
    keys.iter().for_each(|key| bucket.put(key, b"photo"));
    site.run_ok(&["backup", &backup, "--keep", "0"]);
    keys.iter().for_each(|key| drop(bucket.send_ok("DELETE", (key, ""), &[], b"")));
    site.expect(&["backup", &backup], 0, &format!("--bucket {BUCKET} --at 1"));
    assert_eq!(site.json(&["backup", &backup])["expired"]["objects"], 0);

    let status = site.json(&["status"]);
    let mut problems = status["problems"].as_array().unwrap().iter();
    let problem = problems.find(|it| it["code"] == "backup-deletion").unwrap();
    let name = problem["remedy"]["problem"].as_str().unwrap();
    site.run_ok(&["fix", name, "confirmDeletion", "--yes"]);
    assert_eq!(site.json(&["backup", &backup])["expired"]["objects"], 10);
    assert!(site.json(&["backup", "list"])[0]["deletions"].is_null());
}

#[test]
#[ignore = "left to .ci/run"]
fn restore_of_a_run_that_stays_for_a_question_names_the_expired_buckets() {
    let site = Site::start();
    let backup = site.path("backup");
    let test = site.create_bucket("test");
    test.put("hello", b"hello");
    site.bucket(BUCKET).put("recording", b"first");
    site.run_ok(&["backup", &backup, "--keep", "0"]);
    test.send_ok("DELETE", ("hello", ""), &[], b"");
    site.bucket(BUCKET).put("recording", b"second");
    site.run_ok(&["backup", &backup]);
    assert_eq!(site.json(&["backup", &backup])["expired"]["objects"], 1);
    site.run_ok(&["backup", "verify", &backup]);

    site.expect(&["backup", "runs", &backup], 0, "partly expired");
    let restore = ["restore", &backup, "--at", "1", "--yes"];
    site.expect(&[&restore[..], &["--bucket", BUCKET]].concat(), 1, "--at 3 --bucket");
    site.expect(&restore, 1, &format!("bucket {BUCKET}: it has expired from run 1"));
    site.run_ok(&[&restore[..], &["--bucket", "test"]].concat());
    assert_eq!(test.get("hello"), "hello");
}
