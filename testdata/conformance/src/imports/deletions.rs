//! `mews import --delete` removes what the source has deleted, and nothing else.

use serde_json::Value;

use super::{
    ImportPair, assert_omitted,
    differences::{enable_versioning, list_elements, read_text, send_with, start_empty},
    mock::{MockImport, MockObject},
    parse_incomplete, parse_summary,
};
use crate::{
    daemon::{BUCKET, Daemon},
    signed,
};

const DELETE: [&str; 2] = ["--delete", "--yes"];

/// Imports objects with these keys from a mock of MinIO. Each has its key as its content.
fn import_objects(keys: &[&'static str]) -> MockImport {
    let import = MockImport::start_minio();
    for key in keys {
        import.put_object(key, MockObject::with_parts(&[key]));
    }
    parse_summary(&import.run_minio_import(&["--yes"]));
    import
}

/// The key of each version and delete marker.
fn list_keys(daemon: &Daemon) -> Vec<String> {
    list_elements(&read_text(daemon, "?versions="), "Key")
}

#[test]
fn deleted_objects_go_after_a_confirmation_unless_they_are_excluded() {
    let import = import_objects(&["excluded", "kept", "withdrawn"]);
    import.delete_object("excluded");
    import.delete_object("withdrawn");
    let run = |mode: &[&str]| {
        import.run_minio_import(&[&["--delete", "--exclude", "*/excluded"], mode].concat())
    };
    assert_eq!(parse_incomplete(&run(&["--diff"]))["buckets"][0]["deleted"], 1);
    for unconfirmed in [run(&[]), run(&["--verify"])] {
        assert_eq!(unconfirmed.status.code(), Some(2), "{unconfirmed:?}");
    }
    assert_eq!(list_keys(&import.target).len(), 3);
    assert_eq!(parse_summary(&run(&["--yes"]))["deleted"], 1);
    assert_eq!(list_keys(&import.target), ["excluded", "kept"]);
}

#[test]
fn key_that_the_source_only_hides_is_not_deleted() {
    let import = import_objects(&["cat", "cat/marker", "cat/refused", "cat/small"]);
    import
        .put_object("cat/small", MockObject { is_hidden: true, ..MockObject::with_parts(&["x"]) });
    import.delete_object("cat/refused");
    import.refuse_request("HEAD /conformance/cat/refused");
    import.delete_object("cat/marker");
    let marker = (404, "x-amz-delete-marker: true\r\n".to_owned(), String::new());
    import.lock_bucket().answers.insert("HEAD /conformance/cat/marker", marker);
    let summary = parse_incomplete(&import.run_minio_import(&DELETE));
    assert_omitted(&summary, &["2 objects (cat/marker, cat/small)", "unreadable there (403)"]);
    assert_eq!(list_keys(&import.target).len(), 4);
}

#[test]
fn emptied_source_deletes_nothing() {
    let import = import_objects(&["photo"]);
    import.put_object("folder/", MockObject::with_parts(&[""]));
    parse_summary(&import.run_minio_import(&DELETE));
    import.delete_object("photo");
    assert_omitted(&parse_incomplete(&import.run_minio_import(&DELETE)), &["no object in common"]);
    assert_eq!(list_keys(&import.target), ["folder/", "photo"]);
}

#[test]
fn second_source_deletes_nothing_even_if_the_command_is_repeated() {
    let import = import_objects(&["index", "of-first"]);
    import.delete_object("of-first");
    for key in ["index", "of-second"] {
        import.put_object(key, MockObject::with_parts(&["other"]));
    }
    for _ in 0..2 {
        let summary = parse_incomplete(&import.run_minio_import(&DELETE));
        assert_omitted(&summary, &["no object in common"]);
    }
    assert_eq!(list_keys(&import.target), ["index", "of-first"]);
    assert_eq!(signed::get(&import.target, "index").body, b"index");
}

#[test]
fn write_of_a_client_stops_all_deletions_even_behind_a_delete_marker() {
    let import = import_objects(&["expired", "kept"]);
    import.delete_object("expired");
    enable_versioning(&import.target);
    for request in ["PUT new", "DELETE new"] {
        send_with(&import.target, request, &[], "");
        let summary = parse_incomplete(&import.run_minio_import(&DELETE));
        assert_omitted(&summary, &["not deleted: 1 object (expired)"]);
        assert!(summary["notes"].to_string().contains("client has written conformance/new"));
        assert_eq!(signed::get(&import.target, "expired").status, 200);
    }
}

/// Permanently deletes all versions of a key.
fn purge_key(daemon: &Daemon, key: &str) {
    for id in list_elements(&read_text(daemon, &format!("?prefix={key}&versions=")), "VersionId") {
        send_with(daemon, &format!("DELETE {key}?versionId={id}"), &[], "");
    }
}

fn import_with_deletions(stores: &ImportPair) -> Value {
    parse_incomplete(&stores.import_s3(&["--bucket", BUCKET, "--delete", "--yes", "--json"]))
}

#[test]
fn all_versions_of_a_purged_key_go_except_for_locked_ones() {
    let stores = start_empty();
    let ImportPair { source, target } = &stores;
    enable_versioning(source);
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
                </ObjectLockConfiguration>";
    send_with(source, "PUT ?object-lock=", &[], lock);
    for key in ["held", "kept", "marked", "purged", "purged"] {
        send_with(source, &format!("PUT {key}"), &[], key);
    }
    for key in ["marked", "purged"] {
        send_with(source, &format!("DELETE {key}"), &[], "");
    }
    stores.import_all();
    send_with(target, "PUT held?legal-hold=", &[], "<LegalHold><Status>ON</Status></LegalHold>");
    purge_key(source, "held");
    purge_key(source, "purged");
    let summary = import_with_deletions(&stores);
    assert_omitted(&summary, &["locked in the cluster: 1 object (held)"]);
    assert_eq!(summary["deleted"], 3, "{summary}");
    assert_eq!(list_keys(target), ["held", "kept", "marked", "marked"]);
}

#[test]
fn deletion_under_suspended_versioning_destroys_a_version_only_with_delete() {
    let stores = start_empty();
    let ImportPair { source, target } = &stores;
    enable_versioning(source);
    send_with(source, "PUT versioned", &[], "has an ID");
    let suspended = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    send_with(source, "PUT ?versioning=", &[], suspended);
    stores.import_all();
    send_with(source, "PUT null", &[], "has none");
    stores.import_all();
    for key in ["null", "versioned"] {
        send_with(source, &format!("DELETE {key}"), &[], "");
    }
    let read_both = || ["null", "versioned"].map(|key| signed::get(target, key).status);
    let import = ["--bucket", BUCKET, "--yes", "--json"];
    assert_omitted(&parse_incomplete(&stores.import_s3(&import)), &["1 object (null)"]);
    assert_eq!(read_both(), [200, 404]);
    parse_summary(&stores.import_s3(&[&import[..], &["--delete"]].concat()));
    assert_eq!(read_both(), [404, 404]);
    assert_eq!(list_keys(target), list_keys(source));
}
