//! Imports from a mock store that behaves in ways that Mews does not.

use super::{
    assert_omitted,
    mock::{MockImport, MockObject, format_bucket_list},
    parse_incomplete, parse_summary,
};
use crate::{daemon::BUCKET, signed};

#[test]
fn unreadable_objects_are_named_in_the_preview_and_stop_no_others() {
    let import = MockImport::start();
    for number in 0..150 {
        let object = MockObject { refusal: 400, ..MockObject::with_parts(&["x"]) };
        import.put_object(&format!("archive/{number}"), object);
    }
    let fields = (0..90).map(|number| format!("x-amz-meta-{number}: v\r\n")).collect();
    import.put_object("photo", MockObject { fields, ..MockObject::with_parts(&["photo"]) });
    for mode in ["--diff", "--yes"] {
        assert_omitted(&parse_incomplete(&import.run_import(&[mode])), &["SSE-C: 150 objects"]);
    }
    assert_eq!(signed::get(&import.target, "photo").header("x-amz-meta-89"), Some("v"));
    let folder = format!("{BUCKET}/archive/");
    let output = import.run_import(&["--yes", "--exclude", &folder, "--exclude", "typo"]);
    let notes = parse_summary(&output)["notes"].to_string();
    assert!(notes.contains("typo matches no") && !notes.contains("/ matches no"), "{notes}");
}

#[test]
fn upload_that_is_older_than_the_copy_replaces_it_and_keeps_its_small_parts() {
    let import = MockImport::start();
    import.put_object("dump", MockObject::with_parts(&["before"]));
    parse_summary(&import.run_import(&["--yes"]));
    let completed = MockObject::with_parts(&["a", "ft", "er!"]);
    import.put_object("dump", completed.clone());
    assert_eq!(parse_summary(&import.run_import(&["--yes"]))["objects"], 1);
    let copy = signed::get(&import.target, "dump");
    assert_eq!(copy.header("etag"), Some(&*format!("\"{}\"", completed.etag())));
    assert_eq!(copy.body, b"after!");
}

#[test]
fn object_with_kms_stays_encrypted_and_verify_reads_its_content() {
    let import = MockImport::start();
    let opaque = |content| {
        let fields = "x-amz-server-side-encryption: aws:kms\r\n".to_owned();
        MockObject { fields, etag: Some("0".repeat(32)), ..MockObject::with_parts(&[content]) }
    };
    import.put_object("secret", opaque("one"));
    assert_omitted(&parse_incomplete(&import.run_import(&["--yes"])), &["instead of KMS"]);
    let copy = signed::get(&import.target, "secret");
    assert_eq!(copy.header("x-amz-server-side-encryption"), Some("AES256"));
    assert_eq!(parse_incomplete(&import.run_import(&["--yes"]))["objects"], 0);
    import.put_object("secret", opaque("two"));
    let verified = parse_incomplete(&import.run_import(&["--verify"]));
    assert_omitted(&verified, &["instead of KMS", "another content"]);
}

#[test]
fn website_is_imported_only_with_a_policy_that_limits_it() {
    let import = MockImport::start();
    let index = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";
    import
        .put_setting("website=", &format!("<WebsiteConfiguration>{index}</WebsiteConfiguration>"));
    let policy = serde_json::json!({ "Statement": [{
        "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{BUCKET}/site/*"),
    }] });
    assert_omitted(&parse_incomplete(&import.run_import(&["--yes"])), &["website: not imported"]);
    assert_eq!(signed::get(&import.target, "?website=").status, 404);
    import.put_setting("policy=", &policy.to_string());
    parse_summary(&import.run_import(&["--yes"]));
    for setting in ["?website=", "?policy="] {
        assert_eq!(signed::get(&import.target, setting).status, 200, "{setting}");
    }
}

#[test]
fn unreadable_bucket_stops_no_other() {
    let import = MockImport::start();
    import.put_answer("GET / ", "", &format_bucket_list(&["a-bad", BUCKET]));
    // Unlike a broken connection, an oversized answer is not retried.
    import.put_answer("GET /a-bad?", "", &"x".repeat(9 << 20));
    let args = ["--yes", "--bucket", "a-bad", "--bucket", BUCKET];
    for kind in ["minio", "s3"] {
        import.put_object(kind, MockObject::with_parts(&["copied"]));
        let summary = parse_incomplete(&import.import_from(kind, &args));
        assert!(summary["omissions"].to_string().contains("It is not imported"), "{summary}");
        assert_eq!(signed::get(&import.target, kind).body, b"copied");
    }
}

#[test]
fn bucket_in_an_unreachable_region_stops_no_other() {
    let import = MockImport::start();
    let list = format_bucket_list(&["abroad", BUCKET]).replace("ListAllMyBucketsResult", "List");
    import.put_answer("GET / ", "", &list);
    let fields = "x-amz-bucket-region: far-away\r\n".to_owned();
    let redirect = (301, fields, "<Error><Code>PermanentRedirect</Code></Error>".to_owned());
    import.lock_bucket().answers.insert("GET /abroad?", redirect);
    import.put_object("photo", MockObject::with_parts(&["copied"]));
    let args = ["--yes", "--region", "far-away"];
    let summary = parse_incomplete(&import.import_from("s3", &args));
    assert_omitted(&summary, &["bucket abroad: cannot list it: 301 PermanentRedirect"]);
    assert_eq!(signed::get(&import.target, "photo").body, b"copied");
}

#[test]
fn abandoned_bucket_keeps_versioning_enabled() {
    let import = MockImport::start();
    let suspended = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    import.put_setting("versioning=", suspended);
    // The mock cannot list versions.
    parse_incomplete(&import.run_import(&["--yes"]));
    let versioning = signed::get(&import.target, "?versioning=").body;
    assert!(String::from_utf8_lossy(&versioning).contains("Enabled"));
}

#[test]
fn old_versions_are_copied_from_a_store_that_checks_conditions_against_the_newest() {
    let import = MockImport::start();
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    import.put_setting("versioning=", enabled);
    import.put_object("draft", MockObject::with_parts(&["new"]));
    let mut list = String::new();
    for (id, requests) in [
        ("new", ["HEAD /conformance/draft?versionId=new", "GET /conformance/draft?versionId=new"]),
        ("old", ["HEAD /conformance/draft?versionId=old", "GET /conformance/draft?versionId=old"]),
    ] {
        let etag = MockObject::with_parts(&[id]).etag();
        for request in requests {
            import.put_answer(request, &format!("etag: \"{etag}\"\r\n"), id);
        }
        list += &format!(
            "<Version><Key>draft</Key><VersionId>{id}</VersionId><IsLatest>{}</IsLatest>\
             <ETag>{etag}</ETag><Size>3</Size></Version>",
            id == "new"
        );
    }
    let list = format!("<ListVersionsResult>{list}</ListVersionsResult>");
    import.put_answer("GET /conformance?versions=", "", &list);
    parse_summary(&import.run_import(&["--yes"]));
    let copies = String::from_utf8(signed::get(&import.target, "?versions=").body).expect("XML");
    assert_eq!(copies.matches("<Version>").count(), 2, "{copies}");
    assert_eq!(signed::get(&import.target, "draft").body, b"new");
}

#[test]
fn server_settings_of_minio_become_bucket_settings() {
    let import = MockImport::start();
    import.put_answer("GET / ", "", &format_bucket_list(&[BUCKET]));
    // The mock has no users, so each import is incomplete.
    let run = || parse_incomplete(&import.import_from("minio", &["--yes", "--overwrite"]));
    let read = |query| String::from_utf8(signed::get(&import.target, query).body).expect("XML");
    import.refuse_request("GET /minio/admin/v3/info");
    let summary = run();
    assert!(summary["notes"].to_string().contains("admin:ServerInfo"), "{summary}");
    assert!(summary["omissions"][1].is_null(), "{summary}");
    import.put_answer("GET /minio/admin/v3/info", "", "{}");
    assert!(run()["omissions"].to_string().contains("add a CORS rule"));
    assert!(read("?cors=").contains("NoSuchCORS"));
    let info = r#"{"domain": ["s3.example"], "servers": [{"minio_env_vars":
        {"MINIO_API_CORS_ALLOW_ORIGIN": "https://a.example", "MINIO_KMS_AUTO_ENCRYPTION": "on"}}]}"#;
    import.put_answer("GET /minio/admin/v3/info", "", info);
    assert!(run()["notes"].to_string().contains("root_domain"));
    assert!(read("?encryption=").contains("AES256"));
    assert!(read("?cors=").contains(">https://a.example<") && !read("?cors=").contains("Origin>*"));
    import.put_answer("OPTIONS ", "access-control-allow-origin: *\r\n", "");
    assert!(!run()["omissions"].to_string().contains("CORS"));
    assert!(!read("?cors=").contains("Origin>*"), "an existing rule stays");
    assert_eq!(signed::send(&import.target, "DELETE", "?cors=", b"").status, 204);
    run();
    assert!(read("?cors=").contains("Origin>*") && read("?cors=").contains(">ETag<"));
}

#[test]
fn count_of_minio_fails_only_the_verification_unless_it_proves_the_listing() {
    let import = MockImport::start_minio();
    for key in ["cat.jpg", "excluded"] {
        import.put_object(key, MockObject::with_parts(&["content"]));
    }
    let run = |mode| import.run_minio_import(&[mode, "--exclude", "*/excluded"]);
    let set_count = |keys: u64| {
        let usage = serde_json::json!({
            "lastUpdate": "2026-05-01T10:00:00.5Z",
            "bucketsUsageInfo": { BUCKET: { "objectsCount": keys } },
        });
        import.put_answer("GET /minio/admin/v3/datausageinfo", "", &usage.to_string());
    };
    let set_drives = |count: usize| {
        let info = serde_json::json!({ "servers": [{ "drives": vec![(); count] }] });
        import.put_answer("GET /minio/admin/v3/info", "", &info.to_string());
    };
    set_drives(1);
    assert!(parse_summary(&run("--yes"))["notes"].to_string().contains("go unnoticed"));
    assert_omitted(&parse_incomplete(&run("--verify")), &["would go unnoticed"]);
    set_count(2);
    set_drives(4);
    assert_omitted(&parse_incomplete(&run("--verify")), &["xl.meta"]);
    set_drives(1);
    assert!(!parse_summary(&run("--verify"))["notes"].to_string().contains("MinIO"));
    set_count(3);
    let surplus = "lists 2 of the 3 keys that it counted at 2026-05-01T10:00:00Z";
    assert!(parse_summary(&run("--yes"))["notes"].to_string().contains(surplus));
    assert_omitted(&parse_incomplete(&run("--verify")), &[surplus]);
}

#[test]
fn event_hold_becomes_a_legal_hold_whether_a_header_or_a_document_shows_it() {
    let import = MockImport::start();
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    import.put_setting("versioning=", enabled);
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
                </ObjectLockConfiguration>";
    import.put_setting("object-lock=", lock);
    let etag = MockObject::with_parts(&["x"]).etag();
    let fields = format!("etag: \"{etag}\"\r\n");
    let held = format!(
        "{fields}x-amz-object-lock-mode: GOVERNANCE\r\nx-amz-object-lock-event-hold: ON\r\n\
         x-amz-object-lock-retain-until-date: 2100-01-01T00:00:00Z\r\n"
    );
    import.put_answer("GET /conformance/header?versionId=1", &held, "x");
    import.put_answer("GET /conformance/document?versionId=1", &fields, "x");
    let retention = "<Retention><Mode>GOVERNANCE</Mode><EventHold>ON</EventHold></Retention>";
    import.put_answer("GET /conformance/document?retention=", "", retention);
    let keys = ["document", "header"];
    let list =
        keys.map(|key| format!("<Version><Key>{key}</Key><VersionId>1</VersionId></Version>"));
    let list = format!("<ListVersionsResult>{}</ListVersionsResult>", list.concat());
    import.put_answer("GET /conformance?versions=", "", &list);
    let summary = parse_incomplete(&import.run_import(&["--yes"]));
    assert_omitted(&summary, &["in place of its event hold: 2 objects"]);
    for key in keys {
        let copy = signed::get(&import.target, key);
        assert_eq!(copy.header("x-amz-object-lock-legal-hold"), Some("ON"), "{key}");
    }
}
