//! `mews undo`, and the advice that names it.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use mews_core::{daemon::plan, date, time::Timestamp};

use super::{CliRunner, terminal::converse, trust::wait_until};
use crate::{
    daemon::{ACCESS_KEY, BUCKET},
    signed::{self, BucketAccess},
};

test_both_daemons! {
    first_try_lists_and_brings_back_new_objects,
    generous_time_names_a_time_that_works,
    plan_warns_of_a_small_quota,
    #[ignore = "left to .ci/run"]
    deleted_bucket_comes_back_by_the_advised_command,
    #[ignore = "left to .ci/run"]
    history_advises_the_largest_deletion_and_new_objects_are_named,
    #[ignore = "left to .ci/run"]
    second_undo_reverses_an_overwrite,
    #[ignore = "left to .ci/run"]
    new_readers_need_a_confirmation_that_yes_does_not_give,
}

/// The keys and sizes of the objects. The first is stored in the metadata, the others in blocks.
const PHOTOS: [(&str, usize); 3] = [("tiny.jpg", 100), ("cat.jpg", 50_000), ("big.jpg", 1_500_000)];

fn make_content(size: usize) -> Vec<u8> {
    (0..size).map(|at| (at % 251 + at / 1000).to_le_bytes()[0]).collect()
}

/// A daily snapshot would come at a moment that the test does not choose. The trash is then off,
/// too.
fn start_without_daily_snapshots(binary: &Path) -> CliRunner {
    let cli = CliRunner::start(binary);
    cli.run_ok(&["worker", "set", "metadata-daily-snapshot", "off", "--yes"]);
    wait_until("the trash is off", || cli.json(&["status"])["undo"]["trashSince"].is_null());
    cli
}

/// Runs an undo that fails only because no trash covers its period. Returns its output.
fn run_without_trash(cli: &CliRunner, args: &[&str]) -> String {
    let output = cli.output(args);
    let reasons = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(reasons.contains("no running node has a complete trash"), "{output:?}");
    assert!(!reasons.contains("skipped"), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn store_photos(cli: &CliRunner) {
    for (key, size) in PHOTOS {
        assert_eq!(signed::put(&cli.daemon, key, &make_content(size)).status, 200);
    }
}

fn store_photos_in_a_snapshot(cli: &CliRunner) {
    store_photos(cli);
    cli.run_ok(&["meta", "snapshot"]);
}

fn delete_photos(cli: &CliRunner) {
    for (key, _) in PHOTOS {
        assert_eq!(signed::send(&cli.daemon, "DELETE", key, b"").status, 204);
    }
}

fn assert_photos_are_back(cli: &CliRunner) {
    for (key, size) in PHOTOS {
        let response = signed::get(&cli.daemon, key);
        assert!(response.body == make_content(size), "{key} differs: {}", response.status);
    }
}

/// The arguments of the first printed command that begins with `mews NAME`, without its comment.
pub(super) fn find_command<'a>(output: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let start = output.find(&format!("mews {name} "))?;
    let line = output[start..].split(['\n', '#']).next()?;
    Some(line.split_whitespace().skip(1).collect())
}

/// The contents of all files below a folder, in the order of their paths.
fn read_tree(path: &Path) -> Vec<Vec<u8>> {
    if path.is_file() {
        return vec![fs::read(path).expect("a readable file")];
    }
    let entries = fs::read_dir(path).expect("a folder");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths.iter().flat_map(|path| read_tree(path)).collect()
}

fn first_try_lists_and_brings_back_new_objects(binary: &Path) {
    let cli = &CliRunner::start(binary);
    store_photos(cli);
    delete_photos(cli);
    let plan = cli.run_ok(&["undo", BUCKET, "--since", "2h", "--dry-run"]);
    for (key, _) in PHOTOS {
        assert!(plan.contains(&format!("+ {key} (")), "{plan}");
        assert_eq!(signed::get(&cli.daemon, key).status, 404);
    }
    assert!(plan.contains("3 objects were also created in this period"), "{plan}");
    let report = cli.json(&["undo", BUCKET, "--since", "2h", "--dry-run"]);
    assert_eq!(report["plan"]["returning"][0]["key"], "big.jpg", "{report}");
    cli.expect(&["undo", BUCKET, "--since", "2h", "--yes"], "Restored 3 objects.");
    assert_photos_are_back(cli);
}

fn generous_time_names_a_time_that_works(binary: &Path) {
    let cli = &CliRunner::start(binary);
    store_photos(cli);
    // The advice has whole milliseconds.
    thread::sleep(Duration::from_millis(10));
    for (key, _) in PHOTOS {
        assert_eq!(signed::put(&cli.daemon, key, b"encrypted").status, 200);
    }
    let output = cli.run_ok(&["undo", BUCKET, "--since", "7d", "--overwrite", "--yes"]);
    assert!(output.contains("3 objects will keep contents"), "{output}");
    let advised = find_command(&output, "undo").expect(&output);
    cli.expect(&[&advised[..], &["--yes"]].concat(), "Restored 3 objects.");
    assert_photos_are_back(cli);
}

fn plan_warns_of_a_small_quota(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["bucket", "versioning", BUCKET, "--enable"]);
    store_photos(cli);
    delete_photos(cli);
    for (quota, is_small) in [("2M", true), ("4M", false)] {
        cli.run_ok(&["bucket", "set-quotas", BUCKET, "--max-size", quota]);
        let dry_run = cli.output(&["undo", BUCKET, "--since", "2h", "--dry-run"]);
        let plan = String::from_utf8_lossy(&dry_run.stdout);
        assert_eq!(dry_run.status.success(), !is_small, "{plan}");
        assert_eq!(plan.contains("A quota is too small"), is_small, "{plan}");
    }
    cli.run_ok(&["undo", BUCKET, "--since", "2h", "--yes"]);
    assert_photos_are_back(cli);
}

fn deleted_bucket_comes_back_by_the_advised_command(binary: &Path) {
    let cli = &start_without_daily_snapshots(binary);
    cli.run_ok(&["bucket", "create", "young", "--key", ACCESS_KEY]);
    let young = BucketAccess { bucket: "young", ..signed::DEFAULT_ACCESS };
    assert_eq!(young.send(&cli.daemon, "PUT", "k", b"in no snapshot").status, 200);
    let output = cli.run_ok(&["bucket", "delete", "young", "--force", "--yes"]);
    assert_eq!(output, "Deleted bucket young.\n");

    store_photos_in_a_snapshot(cli);
    let snapshots = cli.daemon.dir().join(plan::META_DIR).join(plan::SNAPSHOTS_DIR);
    let files = read_tree(&snapshots);
    assert!(!files.is_empty());
    let output = cli.run_ok(&["bucket", "delete", BUCKET, "--force", "--yes"]);
    let undo = find_command(&output, "undo").expect(&output);
    cli.expect_err(&undo, 2, "add --yes to confirm");
    let plan = run_without_trash(cli, &[&undo[..], &["--dry-run"]].concat());
    assert!(plan.contains("3 objects"), "{plan}");
    cli.expect(&["bucket", "list"], "No buckets.");

    let undo = [&undo[..], &["--yes"]].concat();
    let output = run_without_trash(cli, &undo);
    assert!(output.contains("Restored 3 objects."), "{output}");
    assert_eq!(signed::get(&cli.daemon, "cat.jpg").status, 403);
    cli.run_ok(&find_command(&output, "bucket allow").expect(&output));
    assert_photos_are_back(cli);
    let repeated = run_without_trash(cli, &undo);
    assert!(repeated.contains("There is nothing to restore."), "{repeated}");
    assert!(read_tree(&snapshots) == files, "the undo has changed the snapshot");
}

fn history_advises_the_largest_deletion_and_new_objects_are_named(binary: &Path) {
    let cli = &start_without_daily_snapshots(binary);
    store_photos_in_a_snapshot(cli);
    delete_photos(cli);
    let wait_for_history = |key: &str| {
        wait_until("the history has the deletion", || cli.run_ok(&["history"]).contains(key));
        cli.run_ok(&["history"])
    };
    let before = wait_for_history("big.jpg");
    let undo = find_command(&before, "undo").expect(&before);

    let key = cli.json(&["key", "create", "restic"]);
    let [id, secret] =
        ["accessKeyId", "secretAccessKey"].map(|field| key[field].as_str().expect("a text"));
    cli.run_ok(&["bucket", "allow", BUCKET, "--key", id, "--write"]);
    let restic = BucketAccess { id, secret, bucket: BUCKET };
    assert_eq!(restic.send(&cli.daemon, "PUT", "restic.lock", b"").status, 200);
    assert_eq!(restic.send(&cli.daemon, "DELETE", "restic.lock", b"").status, 204);
    let after = wait_for_history("restic.lock");
    assert_eq!(find_command(&after, "undo").as_ref(), Some(&undo), "{after}");

    let done = cli.output(&[&undo[..], &["--yes"]].concat());
    let output = String::from_utf8_lossy(&done.stdout);
    assert_eq!(done.status.code(), Some(1), "{done:?}");
    assert_eq!(output.matches("! restic.lock: ").count(), 1, "{output}");
    assert_photos_are_back(cli);
}

/// A time after all earlier requests, and before all later ones.
pub(super) fn mark_time() -> String {
    thread::sleep(Duration::from_millis(20));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is past 1970");
    thread::sleep(Duration::from_millis(20));
    date::to_iso8601(Timestamp(0).after(now))
}

fn second_undo_reverses_an_overwrite(binary: &Path) {
    let cli = &CliRunner::start(binary);
    store_photos_in_a_snapshot(cli);
    let since = mark_time();
    let encrypted = make_content(40_000);
    assert_eq!(signed::put(&cli.daemon, "cat.jpg", &encrypted).status, 200);

    let report = cli.json(&["undo", BUCKET, "--since", &since, "--yes"]);
    assert!(report["plan"]["overwritten"]["objects"] == 1 && report["work"].is_null(), "{report}");
    assert!(signed::get(&cli.daemon, "cat.jpg").body == encrypted);

    let output = cli.run_ok(&["undo", BUCKET, "--since", &since, "--overwrite", "--yes"]);
    assert_photos_are_back(cli);
    let reversal = find_command(&output, "undo").expect(&output);
    cli.expect(&[&reversal[..], &["--yes"]].concat(), "Restored 1 object.");
    assert!(signed::get(&cli.daemon, "cat.jpg").body == encrypted);
}

fn new_readers_need_a_confirmation_that_yes_does_not_give(binary: &Path) {
    let cli = &CliRunner::start(binary);
    store_photos_in_a_snapshot(cli);
    delete_photos(cli);
    cli.run_ok(&["bucket", "public", BUCKET, "--read"]);
    cli.expect_err(&["undo", BUCKET], 2, "add --since");
    cli.expect_err(&["undo", BUCKET, "--since", "1h", "--yes"], 1, "3 objects are skipped");

    for (answer, quota, expected_code, status) in
        [("n", "9MiB", 1, 404), ("y", "1KiB", 1, 404), ("y", "9MiB", 0, 200)]
    {
        cli.run_ok(&["bucket", "set-quotas", BUCKET, "--max-size", quota]);
        let reply = |shown: &str| {
            if shown.ends_with("Undo which one? ") {
                Some("1".to_owned())
            } else if shown.ends_with(" objects to new readers? [y/N] ") {
                Some(answer.to_owned())
            } else {
                None
            }
        };
        let (code, shown) = converse(cli, &["undo", BUCKET, "--yes"], reply);
        assert_eq!(code, Some(expected_code), "{answer}: {shown}");
        assert_eq!(shown.contains("A quota is too small"), quota == "1KiB", "{shown}");
        assert_eq!(signed::get(&cli.daemon, "cat.jpg").status, status, "{answer}: {shown}");
    }
    assert_photos_are_back(cli);
}
