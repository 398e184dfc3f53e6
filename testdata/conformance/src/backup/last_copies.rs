//! Accidents after which the backup has the last copies: a rollback of the store, a purged history,
//! and a run that lacks a deleted bucket.

use std::{fs, path::Path, thread, time::Duration};

use super::{Site, continued::copy_folder};
use crate::daemon::{ACCESS_KEY, BUCKET};

/// Lets `change` work on the node's directory while the node is stopped.
pub(super) fn change_stopped_node(site: &mut Site, change: impl FnOnce(&Path)) {
    assert!(site.daemon.terminate().success());
    change(site.daemon.dir());
    site.daemon.start_again();
}

/// A store that has forgotten the second of two runs, with the object `new` and an edit of `a`.
fn roll_back_store() -> Site {
    let mut site = Site::start();
    let backup = site.path("backup");
    let image = site.path("image");
    ["a", "b", "c"].iter().for_each(|key| site.bucket(BUCKET).put(key, b"first"));
    site.run_ok(&["backup", &backup]);
    change_stopped_node(&mut site, |dir| copy_folder(dir, Path::new(&image)));
    // A restore compares whole seconds, and leaves an object of the same second alone.
    thread::sleep(Duration::from_secs(1));
    ["a", "new"].iter().for_each(|key| site.bucket(BUCKET).put(key, b"second"));
    site.run_ok(&["backup", &backup]);
    change_stopped_node(&mut site, |dir| {
        fs::remove_dir_all(dir).expect("a folder");
        fs::rename(&image, dir).expect("a copy");
    });
    site
}

#[test]
fn runs_fail_after_a_rollback_until_the_objects_are_restored() {
    let site = roll_back_store();
    let backup = site.path("backup");
    let unplugged = site.path("unplugged");
    fs::rename(&backup, &unplugged).unwrap();
    site.expect(&["backup", &backup], 1, "Check that its disk is mounted");
    fs::rename(&unplugged, &backup).unwrap();
    let run = ["backup", &backup, "--keep", "0", "--turns-over", BUCKET];
    site.expect(&run, 1, &format!("`mews restore {backup} --at 2`"));
    site.expect(&run, 1, "left in place: 2 objects");
    site.run_ok(&["restore", &backup, "--at", "2", "--yes"]);
    assert_eq!(["a", "new"].map(|key| site.bucket(BUCKET).get(key)), ["second"; 2]);
    site.expect(&run, 0, "The backup is complete: 4 objects");
}

#[test]
fn adoption_ends_a_rollback_that_a_new_name_does_not_hide() {
    let site = roll_back_store();
    let backup = site.path("backup");
    site.expect(&["backup", &backup, "--name", "other"], 1, "--adopt");
    assert_eq!(site.json(&["backup", &backup, "--adopt"])["retired"], 2);
    site.run_ok(&["backup", &backup]);
}

#[test]
fn forgotten_report_and_new_name_are_no_rollback() {
    let site = Site::start();
    let backup = site.path("backup");
    let bucket = site.bucket(BUCKET);
    ["a", "b", "c", "d", "e"].iter().for_each(|key| bucket.put(key, b"content"));
    site.run_ok(&["backup", &backup, "--name", "first"]);
    site.run_ok(&["backup", "forget", "first"]);
    for (deleted, name) in [("a", "first"), ("b", "second")] {
        bucket.send_ok("DELETE", (deleted, ""), &[], b"");
        assert_eq!(site.json(&["backup", &backup, "--name", name])["retired"], 1);
    }
}

#[test]
fn printed_command_restores_a_purged_history_into_a_new_bucket() {
    let site = Site::start();
    let backup = site.path("backup");
    let dumps = site.create_bucket("dumps");
    dumps.set_versioning("Enabled");
    (0..12).for_each(|day| dumps.put("dump.sql", format!("day {day}").as_bytes()));
    site.run_ok(&["backup", &backup, "--keep", "0"]);
    let history = dumps.list_versions();
    dumps.put("dump.sql", b"pay");
    for (key, id, _) in &history {
        dumps.send_ok("DELETE", (key, &format!("versionId={id}")), &[], b"");
    }
    site.run_ok(&["backup", &backup]);
    let text = site.expect(&["backup", &backup], 0, "Most versions in the bucket dumps");
    let (_, command) = text.lines().find_map(|line| line.split_once(" mews restore ")).unwrap();
    site.expect(&["fix"], 1, "Most versions in the bucket dumps");

    site.run_ok(&Vec::from_iter(["restore", "--yes"].into_iter().chain(command.split(' '))));
    site.run_ok(&["bucket", "allow", "dumps-run-1", "--key", ACCESS_KEY, "--read"]);
    assert_eq!(site.bucket("dumps-run-1").list_versions().len(), 12);
    assert_eq!(dumps.get("dump.sql"), "pay");
}

#[test]
fn bucket_that_the_file_of_its_run_lacks_is_restored_by_its_name() {
    let site = Site::start();
    let backup = site.path("backup");
    let other = site.path("other");
    site.create_bucket("family").put("photo", b"last copy");
    site.run_ok(&["backup", &backup]);
    site.run_ok(&["bucket", "delete", "family", "--force", "--yes"]);
    site.run_ok(&["backup", &other]);
    for file in [".mews/runs/000001.json", ".mews/last-run.json"] {
        fs::copy(format!("{other}/{file}"), format!("{backup}/{file}")).unwrap();
    }
    site.expect(&["backup", &backup], 0, "--bucket family --at 1");

    let restore = ["restore", &backup, "--at", "1", "--yes", "--bucket"];
    site.expect(&[&restore[..], &["unknown"]].concat(), 1, "run 1 has no bucket unknown");
    site.expect(&[&restore[..], &["family"]].concat(), 1, "not its settings and permissions");
    site.run_ok(&["bucket", "allow", "family", "--key", ACCESS_KEY, "--read"]);
    assert_eq!(site.bucket("family").get("photo"), "last copy");
}
