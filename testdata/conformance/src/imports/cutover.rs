//! An import tells its user when the cutover seems to be over, and how to go on.

use super::{
    ImportPair, assert_omitted,
    differences::{send_with, start_empty},
    mock::MockImport,
    parse_incomplete, parse_summary,
};
use crate::{daemon::BUCKET, signed};

#[test]
fn withheld_copy_exits_with_2_and_names_the_witness_and_the_ways_on() {
    let stores = start_empty();
    let ImportPair { source, target } = &stores;
    send_with(source, "PUT early", &[], "early");
    stores.import_all();
    send_with(target, "PUT probe", &[], "a test");
    send_with(source, "PUT late", &[], "late");
    let output = stores.import_garage(&["--yes"]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let text = String::from_utf8_lossy(&output.stderr);
    let last_line = text.lines().last().expect("a message");
    for part in ["1 object", "conformance/probe", "delete them", "--bucket", "--after-cutover"] {
        assert!(last_line.contains(part), "`{part}` is missing: {last_line}");
    }
    assert_eq!(signed::get(target, "late").status, 404);
    send_with(target, "DELETE probe", &[], "");
    assert_eq!(stores.import_all()["objects"], 1);
}

#[test]
fn key_that_was_deleted_in_the_cluster_is_a_note_and_does_not_return() {
    let stores = start_empty();
    stores.run_at_source(&["key", "import", "LEAVER", "secret-of-the-leaver"]);
    stores.import_all();
    let mut delete =
        stores.command(&stores.target, &["key", "delete", "LEAVER", "--yes", "--json"]);
    parse_summary(&delete.output().expect("it runs"));
    let summary = stores.import_all();
    assert!(summary["notes"].to_string().contains("LEAVER"), "{summary}");
}

#[test]
fn closing_the_old_store_after_the_cutover_takes_no_access_away() {
    let import = MockImport::start_minio();
    let policy = serde_json::json!({ "Statement": [{
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": format!("arn:aws:s3:::{BUCKET}/*"),
    }] });
    import.put_setting("policy=", &policy.to_string());
    parse_summary(&import.run_minio_import(&["--yes"]));
    send_with(&import.target, "PUT new", &[], "after the cutover");
    import.put_setting("policy=", &policy.to_string().replace("/*", "/nothing"));
    parse_incomplete(&import.run_minio_import(&["--yes"]));
    assert_eq!(signed::read_anonymously(&import.target, &format!("{BUCKET}/new")), 200);
}

#[test]
fn later_import_brings_back_neither_a_removed_quota_nor_the_right_of_a_key() {
    let stores = start_empty();
    let run_at_target = |args: &[&str]| {
        parse_summary(
            &stores.command(&stores.target, args).arg("--json").output().expect("it runs"),
        )
    };
    let import =
        |bucket| stores.import_garage(&["--yes", "--json", "--overwrite", "--bucket", bucket]);
    stores.run_at_source(&["key", "import", "BOSS", "secret-of-the-boss"]);
    stores.run_at_source(&["bucket", "create", "second"]);
    stores.run_at_source(&["bucket", "set-quotas", BUCKET, "--max-objects", "5"]);
    for bucket in [BUCKET, "second"] {
        stores.run_at_source(&[
            "bucket", "allow", bucket, "--key", "BOSS", "--read", "--write", "--owner",
        ]);
    }
    parse_summary(&import(BUCKET).output().expect("it runs"));
    send_with(&stores.target, "PUT new", &[], "after the cutover");
    run_at_target(&["key", "set", "BOSS", "--expires-in", "1d"]);
    run_at_target(&["bucket", "set-quotas", BUCKET, "--max-objects", "none"]);
    assert_omitted(&parse_incomplete(&import("second").output().expect("it runs")), &["no expiry"]);
    let output = stores.import_garage(&["--yes", "--json"]).output().expect("it runs");
    assert_omitted(&parse_incomplete(&output), &["no expiry", "at most 5 objects"]);
}
