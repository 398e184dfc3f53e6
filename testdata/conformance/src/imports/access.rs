//! Nobody gains access by an import.

use std::time::Duration;

use serde_json::{Value, json};

use super::{mock::MockImport, parse_incomplete, parse_summary};
use crate::{
    daemon::{BUCKET, Daemon},
    signed,
    wire::RawConnection,
};

/// A statement about everybody's reading of the objects that match `keys`.
fn build_statement(effect: &str, keys: &str) -> Value {
    let resource = format!("arn:aws:s3:::{BUCKET}/{keys}");
    json!({ "Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": resource })
}

fn build_policy(statements: &[Value]) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

/// The status of an unsigned GET.
fn read_anonymously(daemon: &Daemon, key: &str) -> u16 {
    let host = daemon.s3();
    let mut connection = RawConnection::try_connect(host).expect("the daemon listens");
    connection.send(format!("GET /{BUCKET}/{key} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes());
    connection.response(false, Duration::from_secs(20)).expect("a response").status
}

#[test]
fn leading_slash_does_not_escape_a_denied_folder_of_minio() {
    let import = MockImport::start_minio();
    let statements = [build_statement("Allow", "*"), build_statement("Deny", "private/*")];
    import.put_setting("policy=", &build_policy(&statements));
    let summary = parse_summary(&import.run_minio_import(&["--yes"]));
    assert!(summary["notes"].to_string().contains("also denies conformance//*"), "{summary}");
    for (key, status) in [("/private/x", 403), ("private/x", 403), ("a//b", 200)] {
        assert_eq!(signed::put(&import.target, key, b"content").status, 200);
        assert_eq!(read_anonymously(&import.target, key), status, "{key}");
    }
}

#[test]
fn deny_that_a_generated_policy_loses_is_named_in_advance() {
    let import = MockImport::start_minio();
    let set_denials = |folders: &[&str]| {
        let mut statements = vec![build_statement("Allow", "*")];
        statements.extend(folders.iter().map(|keys| build_statement("Deny", keys)));
        import.put_setting("policy=", &build_policy(&statements));
    };
    set_denials(&["private/*"]);
    parse_summary(&import.run_minio_import(&["--yes"]));
    set_denials(&["private/*", "drafts/*"]);
    let notes = parse_summary(&import.run_minio_import(&["--yes"]))["notes"].to_string();
    assert!(!notes.contains("Deny is removed"), "{notes}");
    set_denials(&["private/*"]);
    let notes = parse_incomplete(&import.run_minio_import(&["--diff"]))["notes"].to_string();
    assert!(notes.contains("Deny is removed") && notes.contains("drafts/*"), "{notes}");
}
