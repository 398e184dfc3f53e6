//! Which run a restore uses.

use super::Site;
use crate::daemon::BUCKET;

#[test]
fn time_selects_the_last_run_that_had_ended_and_each_printed_time_its_own() {
    let site = Site::start();
    let backup = site.path("backup");
    let back_up = ["backup", &backup];
    let interrupt_run = |key| {
        site.bucket(BUCKET).put(key, b"content");
        site.interrupt_command(&back_up, ("GET", key));
    };
    site.run_ok(&back_up);
    interrupt_run("first-letter");
    site.run_ok(&back_up);
    site.run_ok(&back_up);
    interrupt_run("second-letter");
    let expect_plan = |time: &str, part: &str| {
        let output = site.command(&["restore", &backup, "--diff", "--at", time]).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(text.contains(part), "--at {time}: {text}");
    };

    let table = site.run_ok(&["backup", "runs", &backup]);
    let rows: Vec<_> =
        table.lines().skip(1).map(|row| Vec::from_iter(row.split_whitespace())).collect();
    for row in &rows[..4] {
        let number = row[0];
        let end = row[1];
        expect_plan(end, &format!("as of run {number}, which ended at {end}"));
    }
    assert_eq!(rows[4][1], "-", "{table}");
    expect_plan("0s", "to repeat this, use --at 4");

    let runs = site.json(&["backup", "runs", &backup]);
    for (number, part) in [(1, "--at 1 selects it"), (2, "as of run 1,"), (3, "as of run 2,")] {
        expect_plan(runs[number - 1]["started"].as_str().unwrap(), part);
    }
}

#[test]
fn overwrite_from_a_run_during_an_unfinished_restore_needs_its_number() {
    let site = Site::start();
    let backup = site.path("backup");
    let bucket = site.bucket(BUCKET);
    let keys = ["a-first", "b-second"];
    site.create_bucket("other");
    keys.iter().for_each(|key| bucket.put(key, b"original"));
    site.run_ok(&["backup", &backup]);
    keys.iter().for_each(|key| bucket.put(key, b"encrypted"));
    let restore = ["restore", &backup, "--overwrite", "--objects-only", "--yes"];
    site.interrupt_command(&restore, ("PUT", "b-second"));
    // A marked bucket's new uploads are still backed up.
    bucket.put("upload", b"new");
    assert_eq!(site.json(&["backup", &backup])["objects"], 3);
    site.run_ok(&["backup", &backup, "--bucket", "other"]);

    let advice = format!("mews restore {backup} --at 1 --overwrite --objects-only");
    site.expect(&restore, 1, &advice);
    site.expect(&[&restore[..], &["--at", "0s"]].concat(), 1, &advice);
    site.run_ok(&[&restore[..], &["--bucket", "other"]].concat());
    site.expect(&[&restore[..], &["--at", "3"]].concat(), 0, "Copied 0 objects");
    site.run_ok(&[&restore[..], &["--at", "1"]].concat());
    assert_eq!(keys.map(|key| bucket.get(key)), ["original", "original"]);
}
