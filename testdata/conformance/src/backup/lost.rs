//! Lost objects, and the answers of `mews fix` that bring them back.

use std::{fs, thread, time::Duration};

use serde_json::Value;

use super::Site;
use crate::{daemon::BUCKET, upgrade::packed::list_files};

/// Returns the remedy of the problem with this code, once it has answers.
pub(super) fn wait_for_question(site: &Site, code: &str) -> Value {
    for _ in 0..600 {
        let output = site.command(&["--json", "fix"]).output().expect("mews runs");
        let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        let mut problems = report["problems"].as_array().expect("a list").iter();
        let is_asked = |it: &&Value| it["code"] == code && it["remedy"]["question"].is_string();
        if let Some(problem) = problems.find(is_asked) {
            return problem["remedy"].clone();
        }
        thread::sleep(Duration::from_millis(200));
    }
    panic!("no question about {code}: {}", site.daemon.output());
}

#[test]
#[ignore = "left to .ci/run"]
fn lost_and_fix_offer_an_undo_before_the_deletion() {
    let mut site = Site::start();
    let blocks = site.daemon.dir().join("data/blocks");
    let old = "old".repeat(10_000);
    site.bucket(BUCKET).put("diary", old.as_bytes());
    site.run_ok(&["meta", "snapshot"]);
    let old_files = list_files(&blocks);
    site.bucket(BUCKET).put("diary", "new".repeat(10_000).as_bytes());
    // The second start empties the journal, which has small blocks.
    site.daemon.terminate();
    site.daemon.start_again();
    site.daemon.terminate();
    for file in list_files(&blocks).iter().filter(|file| !old_files.contains(file)) {
        fs::remove_file(blocks.join(file)).expect("a writable folder");
    }
    site.daemon.start_again();

    let text = site.expect(&["lost"], 1, "An undo can restore earlier contents");
    let command =
        text.lines().find_map(|line| line.trim().strip_prefix("mews ")).expect("a command");
    // A failed read reports the block.
    assert_ne!(site.bucket(BUCKET).get("diary"), old);
    let remedy = wait_for_question(&site, "failed-blocks");
    site.expect(&["fix"], 1, "`mews undo`");
    let problem = remedy["problem"].as_str().expect("a name");
    site.expect(&["fix", problem, "deleteObjects"], 2, command);

    site.run_ok(&Vec::from_iter(command.split(' ').chain(["--yes"])));
    assert_eq!(site.bucket(BUCKET).get("diary"), old);
    site.expect(&["lost"], 0, "No object is lost");
}

#[test]
fn after_a_loss_of_metadata_fix_restores_only_the_missing_objects() {
    let mut site = Site::start();
    let backup = site.path("backup");
    let missing: Vec<String> = (0..12).map(|number| format!("new-{number}")).collect();
    site.bucket(BUCKET).put("edited", b"old");
    // The restored snapshot must know the backup.
    site.run_ok(&["backup", &backup]);
    site.run_ok(&["meta", "snapshot"]);
    let snapshots = site.daemon.dir().join("meta/snapshots");
    let entry = fs::read_dir(snapshots).expect("a folder").flatten().last();
    let snapshot = entry.expect("a snapshot").path();
    for key in missing.iter().map(String::as_str).chain(["edited", "hidden"]) {
        site.bucket(BUCKET).put(key, b"new");
    }
    site.create_bucket("public").put("page", b"new");
    site.run_ok(&["bucket", "public", "public", "--read"]);
    site.run_ok(&["backup", &backup]);
    site.daemon.terminate();
    let mut restore = std::process::Command::new(crate::programs::mewsd());
    restore.args(["restore", "--dir"]).arg(site.daemon.dir()).arg("--from").arg(snapshot);
    let output = restore.output().expect("mewsd runs");
    assert!(output.status.success(), "{output:?}");
    site.daemon.start_again();

    let remedy = wait_for_question(&site, "data-loss");
    let bucket = site.bucket(BUCKET);
    bucket.set_versioning("Enabled");
    bucket.send_ok("DELETE", ("hidden", ""), &[], b"");
    let answer = ["fix", remedy["problem"].as_str().expect("a name"), "restoreBackup-1"];
    let deleted = format!("deleted: {BUCKET}/hidden");
    let differs = format!("differs: {BUCKET}/edited");
    let plan = site.expect(&answer, 2, &deleted);
    assert!(missing.iter().all(|key| plan.contains(&format!("missing: {BUCKET}/{key}"))), "{plan}");
    assert_eq!(bucket.get("new-0"), "404");

    site.expect(&[&answer[..], &["--yes"]].concat(), 1, &differs);
    assert!(missing.iter().all(|key| bucket.get(key) == "new"));
    assert_eq!(["edited", "hidden"].map(|key| bucket.get(key)), ["old", "404"]);
    let info = site.json(&["bucket", "info", "public"]);
    assert_eq!(info["objects"], 1);
    assert_eq!(info["keys"], serde_json::json!([]));
    assert_ne!(info["publicRead"]["enabled"], true);
    assert!(!site.run_ok(&["bucket", "list"]).contains("unfinished"));

    // The nightly run keeps the edit that the store has lost.
    site.expect(&["backup", &backup], 1, "left in place");
    assert_eq!(fs::read(format!("{backup}/{BUCKET}/edited")).expect("a file"), b"new");
}
