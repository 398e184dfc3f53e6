//! A quota of the source arrives, and stops no import.

use std::{
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use super::{
    mock::{MockImport, MockObject},
    parse_incomplete, parse_summary,
};
use crate::{daemon::BUCKET, signed};

const QUOTA: u64 = 10_000;

/// Imports a bucket that is above its quota.
fn import_full_bucket() -> MockImport {
    let import = MockImport::start_minio();
    import.put_answer(
        "GET /minio/admin/v3/get-bucket-quota",
        "",
        &format!(r#"{{"size": {QUOTA}}}"#),
    );
    import.put_object("monday", build_large_object());
    parse_summary(&import.run_minio_import(&["--yes"]));
    assert_eq!(read_quota(&import), Some(QUOTA));
    import.put_object("tuesday", build_large_object());
    import
}

fn build_large_object() -> MockObject {
    MockObject::with_parts(&["x".repeat(2 * QUOTA as usize).leak()])
}

fn read_quota(import: &MockImport) -> Option<u64> {
    import.run_at_target(&["bucket", "info", BUCKET])["quotas"]["maxSize"].as_u64()
}

#[test]
fn quota_of_the_source_stops_no_repeated_import() {
    let import = import_full_bucket();
    assert_eq!(parse_summary(&import.run_minio_import(&["--yes"]))["objects"], 1);
    assert_eq!(read_quota(&import), Some(QUOTA));
}

#[test]
fn other_quota_of_the_cluster_is_lifted_only_with_overwrite() {
    let import = import_full_bucket();
    import.run_at_target(&["bucket", "set-quotas", BUCKET, "--max-size", "5000"]);
    assert_eq!(parse_incomplete(&import.run_minio_import(&["--yes"]))["failed"], 1);
    assert_eq!(read_quota(&import), Some(5000));
    assert_eq!(parse_summary(&import.run_minio_import(&["--yes", "--overwrite"]))["objects"], 1);
    assert_eq!(read_quota(&import), Some(QUOTA));
}

#[test]
fn killed_import_ends_with_its_quota_when_it_is_repeated() {
    let import = import_full_bucket();
    import.lock_bucket().stalled_request = Some("GET /conformance/tuesday");
    let mut command = import.build_minio_import(&["--yes"]);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it runs");
    let began = Instant::now();
    while read_quota(&import).is_some() && began.elapsed() < Duration::from_mins(1) {
        thread::sleep(Duration::from_millis(20));
    }
    child.kill().expect("the child is ours");
    child.wait().expect("the child can be waited for");
    assert_eq!(read_quota(&import), None);

    import.lock_bucket().stalled_request = None;
    parse_summary(&import.run_minio_import(&["--yes"]));
    assert_eq!(read_quota(&import), Some(QUOTA));
    assert_eq!(signed::get(&import.target, "tuesday").status, 200);
}
