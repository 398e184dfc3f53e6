//! Nobody gains access by an import.

use serde_json::{Value, json};

use super::{
    ImportPair, assert_omitted,
    differences::{send_with, start_empty},
    mock::MockImport,
    parse_incomplete, parse_summary,
};
use crate::{
    daemon::{BUCKET, Daemon},
    signed::{self, BucketAccess},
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
    signed::read_anonymously(daemon, &format!("{BUCKET}/{key}"))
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

#[test]
fn access_to_a_bucket_that_clients_have_written_to_returns_only_with_consent() {
    let stores = start_empty();
    let ImportPair { source, target } = &stores;
    let reader = BucketAccess { id: "READER", secret: "secret-of-the-reader", bucket: BUCKET };
    stores.run_at_source(&["key", "import", reader.id, reader.secret]);
    send_with(source, "PUT shared", &[("x-amz-acl", "public-read")], "old");
    for key in ["by-policy", "by-prefix", "edited"] {
        send_with(source, &format!("PUT {key}"), &[], "old");
    }
    stores.import_all();
    send_with(target, "PUT new", &[], "after the cutover");
    send_with(target, "PUT shared?acl=", &[("x-amz-acl", "private")], "");
    stores.run_at_source(&["bucket", "allow", BUCKET, "--key", reader.id, "--read"]);
    stores.run_at_source(&["bucket", "alias", BUCKET, "second-name"]);
    stores.run_at_source(&["bucket", "public", BUCKET, "--read", "--prefix", "by-prefix"]);
    send_with(source, "PUT ?policy=", &[], &build_policy(&[build_statement("Allow", "by-policy")]));
    let read_all = || {
        let public = ["shared", "by-policy", "by-prefix"].map(|key| read_anonymously(target, key));
        (public, reader.send(target, "GET", "new", b"").status)
    };

    let withheld =
        ["allow READER", "alias second-name", "public read", "policy as at", "public ACL"];
    for args in [&["--diff"][..], &["--yes"], &["--yes", "--overwrite"]] {
        let output = stores.import_garage(args).arg("--json").output().expect("it runs");
        assert_omitted(&parse_incomplete(&output), &withheld);
        assert_eq!(read_all(), ([403; 3], 403), "{args:?}");
    }

    // Consent alone suffices, so no newer object needs to be replaced for it.
    send_with(target, "PUT edited", &[], "newer");
    let output = stores.import_garage(&["--yes", "--allow-access", "--json"]).output();
    assert_omitted(&parse_incomplete(&output.expect("it runs")), &["newer in the cluster"]);
    assert_eq!(read_all(), ([200; 3], 200));
}

#[test]
fn tags_that_publish_an_object_need_consent_only_after_the_cutover() {
    let stores = start_empty();
    let ImportPair { source, target } = &stores;
    let mut statement = build_statement("Allow", "*");
    statement["Condition"] = json!({ "StringEquals": { "s3:ExistingObjectTag/public": "yes" } });
    send_with(source, "PUT ?policy=", &[], &build_policy(&[statement]));
    send_with(source, "PUT photo", &[("x-amz-tagging", "public=yes")], "photo");
    stores.import_all();
    assert_eq!(read_anonymously(target, "photo"), 200);

    send_with(target, "PUT new", &[], "after the cutover");
    let private =
        "<Tagging><TagSet><Tag><Key>public</Key><Value>no</Value></Tag></TagSet></Tagging>";
    send_with(target, "PUT photo?tagging=", &[], private);
    for args in [&["--diff"][..], &["--yes"], &["--yes", "--overwrite"]] {
        let output = stores.import_garage(args).arg("--json").output().expect("it runs");
        assert_omitted(&parse_incomplete(&output), &["the tags that give access to 1 object"]);
        assert_eq!(read_anonymously(target, "photo"), 403, "{args:?}");
    }
    parse_summary(
        &stores.import_garage(&["--yes", "--allow-access", "--json"]).output().expect("it runs"),
    );
    assert_eq!(read_anonymously(target, "photo"), 200);
}
