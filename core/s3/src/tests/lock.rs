//! Object lock.

use std::time::Duration;

use mews_base::{date, time::Timestamp};
use mews_core::testing::{Host, KEY_ID, Reply, Req};
use mews_store::table::access::Permissions;

use super::{delete::delete_many, get_ok, put_ok, test_data};

const DAY: Duration = Duration::from_hours(24);

pub(super) fn host_with_lock() -> Host {
    let mut host = Host::new();
    assert_eq!(host.send(super::versions::put_versioning("Enabled")).outcome(), "200");
    assert_eq!(host.send(put_lock_config("")).outcome(), "200");
    host
}

fn put_lock_config(rule: &str) -> Req {
    let enabled = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>";
    let document = format!("<ObjectLockConfiguration>{enabled}{rule}</ObjectLockConfiguration>");
    Req::put("/bucket?object-lock", document).with_md5()
}

fn put_default_retention(rest: &str) -> Req {
    put_lock_config(&format!("<Rule><DefaultRetention>{rest}</DefaultRetention></Rule>"))
}

pub(super) fn date_in_days(host: &Host, days: u32) -> String {
    date::to_iso8601(host.now.wall.after(DAY * days))
}

pub(super) fn put_retention(target: &str, mode: &str, until: &str) -> Req {
    let inside = format!("<Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate>");
    let document = format!("<Retention>{inside}</Retention>");
    Req::put(&add_parameter(target, "retention"), document).with_md5()
}

pub(super) fn put_hold(target: &str, status: &str) -> Req {
    let document = format!("<LegalHold><Status>{status}</Status></LegalHold>");
    Req::put(&add_parameter(target, "legal-hold"), document).with_md5()
}

fn add_parameter(target: &str, parameter: &str) -> String {
    let sign = if target.contains('?') { '&' } else { '?' };
    format!("{target}{sign}{parameter}")
}

/// Writes an object with these headers, and returns the target of its version.
fn put_version(host: &mut Host, headers: &[(&str, &str)]) -> String {
    let req = Req::put("/bucket/k", "x").with_md5();
    let req = headers.iter().fold(req, |req, (name, value)| req.header(name, value));
    let reply = host.send(req);
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    format!("/bucket/k?versionId={}", reply.header("x-amz-version-id").expect("an id"))
}

fn send_delete(host: &mut Host, target: &str) -> String {
    host.send(Req::new("DELETE", target)).outcome()
}

fn with_bypass(req: Req) -> Req {
    req.header("x-amz-bypass-governance-retention", "true")
}

/// The lock in the response to a HEAD.
fn lock_headers(reply: &Reply) -> [Option<&str>; 3] {
    ["mode", "retain-until-date", "legal-hold"]
        .map(|name| reply.header(&format!("x-amz-object-lock-{name}")))
}

#[test]
fn object_lock_requires_versioning_and_prevents_suspending_it() {
    let mut host = Host::new();
    assert_eq!(host.send(put_lock_config("")).outcome(), "409 InvalidBucketState");
    host.send(super::versions::put_versioning("Suspended"));
    assert_eq!(host.send(put_lock_config("")).outcome(), "409 InvalidBucketState");
    host.send(super::versions::put_versioning("Enabled"));
    assert_eq!(host.send(put_lock_config("")).outcome(), "200");
    assert_eq!(
        host.send(super::versions::put_versioning("Suspended")).outcome(),
        "409 InvalidBucketState"
    );
    assert_eq!(host.send(super::versions::put_versioning("Enabled")).outcome(), "200");
    let create = Req::new("PUT", "/locked").header("x-amz-bucket-object-lock-enabled", "True");
    assert_eq!(host.send(create).outcome(), "200");
    assert_eq!(host.send(Req::get("/locked?versioning")).element("Status"), Some("Enabled"));
    let reply = host.send(Req::get("/locked?object-lock"));
    assert_eq!(reply.element("ObjectLockEnabled"), Some("Enabled"));
}

#[test]
fn default_retention_is_validated_and_applied() {
    let mut host = host_with_lock();
    let mode = "<Mode>GOVERNANCE</Mode>";
    for (rest, expected) in [
        (format!("{mode}<Days>1</Days>"), "200"),
        (format!("{mode}<Years>100</Years>"), "200"),
        (format!("{mode}<Days>1</Days><Years>1</Years>"), "400 MalformedXML"),
        (mode.to_owned(), "400 MalformedXML"),
        ("<Days>1</Days>".to_owned(), "400 MalformedXML"),
        ("<Mode>governance</Mode><Days>1</Days>".to_owned(), "400 MalformedXML"),
        (format!("{mode}<Days>0</Days>"), "400 InvalidRetentionPeriod"),
        (format!("{mode}<Years>-1</Years>"), "400 InvalidRetentionPeriod"),
        (format!("{mode}<Years>101</Years>"), "400 InvalidRetentionPeriod"),
        ("<Mode>COMPLIANCE</Mode><Days>3</Days>".to_owned(), "200"),
    ] {
        assert_eq!(host.send(put_default_retention(&rest)).outcome(), expected, "{rest}");
    }
    let wrong = Req::put("/bucket?object-lock", "<ObjectLockConfiguration/>").with_md5();
    assert_eq!(host.send(wrong).outcome(), "400 MalformedXML");
    let reply = host.send(Req::get("/bucket?object-lock"));
    mews_golden::check("testdata/s3/object-lock.xml", reply.text());
    let target = put_version(&mut host, &[]);
    let head = host.send(Req::new("HEAD", &target));
    let [mode, until, hold] = lock_headers(&head);
    assert_eq!((mode, hold), (Some("COMPLIANCE"), None));
    let until = until.expect("a date");
    let expected = date_in_days(&host, 3);
    assert_eq!(
        until.split_once('.').map(|(seconds, _)| seconds),
        expected.split_once('.').map(|(seconds, _)| seconds)
    );
    let without_digest = host.send(Req::put("/bucket/k", "x"));
    assert_eq!(without_digest.outcome(), "400 InvalidRequest");
}

#[test]
fn version_cannot_be_deleted_until_its_retention_ends() {
    for (mode, bypassed) in [("GOVERNANCE", "204"), ("COMPLIANCE", "403 AccessDenied")] {
        let mut host = host_with_lock();
        let until = date_in_days(&host, 2);
        let headers =
            [("x-amz-object-lock-mode", mode), ("x-amz-object-lock-retain-until-date", &until)];
        let locked = [0; 3].map(|_| put_version(&mut host, &headers));
        assert_eq!(send_delete(&mut host, &locked[0]), "403 AccessDenied");
        let (_, id) = locked[1].split_once('=').expect("an id");
        let entry = format!("<Object><Key>k</Key><VersionId>{id}</VersionId></Object>");
        let reply = host.send(delete_many(&format!("<Delete>{entry}</Delete>")));
        assert_eq!(reply.elements("Code"), ["AccessDenied"]);
        assert_eq!(host.send(with_bypass(Req::new("DELETE", &locked[2]))).outcome(), bypassed);
        // A delete marker is not locked, so it can be deleted.
        let reply = host.send(Req::new("DELETE", "/bucket/k"));
        assert_eq!(reply.outcome(), "204");
        let marker = reply.header("x-amz-version-id").expect("an id").to_owned();
        assert_eq!(get_ok(&mut host, &locked[0]), b"x");
        assert_eq!(send_delete(&mut host, &format!("/bucket/k?versionId={marker}")), "204");
        host.elapse(DAY * 2);
        assert_eq!(send_delete(&mut host, &locked[0]), "204");
        assert_eq!(host.send(Req::get(&locked[0])).outcome(), "404 NoSuchVersion");
        assert_eq!(get_ok(&mut host, &locked[1]), b"x");
    }
}

#[test]
fn only_owners_bypass_retention_and_end_legal_holds() {
    let mut host = host_with_lock();
    super::access::set_permissions(
        &mut host,
        KEY_ID,
        Permissions { read: true, write: true, owner: false },
    );
    let until = date_in_days(&host, 2);
    let target = put_version(&mut host, &[]);
    assert_eq!(host.send(put_retention(&target, "GOVERNANCE", &until)).outcome(), "200");
    assert_eq!(host.send(with_bypass(Req::new("DELETE", &target))).outcome(), "403 AccessDenied");
    assert_eq!(host.send(put_hold(&target, "OFF")).outcome(), "200", "there is none");
    assert_eq!(host.send(put_hold(&target, "ON")).outcome(), "200");
    assert_eq!(host.send(put_hold(&target, "OFF")).outcome(), "403 AccessDenied");
}

#[test]
fn a_policy_lets_others_bypass_retention_and_end_legal_holds() {
    let mut host = host_with_lock();
    let policy = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:*",
        "Resource": ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"]}]}"#;
    assert_eq!(host.send(Req::put("/bucket?policy", policy)).outcome(), "204");
    host.add_key("other", "other secret", false);
    let until = date_in_days(&host, 2);
    let target = put_version(&mut host, &[("x-amz-object-lock-legal-hold", "ON")]);
    assert_eq!(host.send(put_retention(&target, "GOVERNANCE", &until)).outcome(), "200");
    let mut other = |req: Req| host.send(req.key("other", "other secret")).outcome();
    assert_eq!(other(put_hold(&target, "OFF")), "200");
    assert_eq!(other(Req::new("DELETE", &target)), "403 AccessDenied");
    assert_eq!(other(with_bypass(Req::new("DELETE", &target))), "204");
}

/// The release may have read the version before the hold was set.
#[test]
fn legal_hold_survives_a_concurrent_release_by_a_non_owner() {
    for steps in 0..20 {
        let mut host = host_with_lock();
        let permissions = Permissions { read: true, write: true, owner: false };
        super::access::set_permissions(&mut host, KEY_ID, permissions);
        let target = put_version(&mut host, &[]);
        let mut ending = host.begin(put_hold(&target, "OFF"));
        for _ in 0..steps {
            ending.step(&mut host);
        }
        assert_eq!(host.send(put_hold(&target, "ON")).outcome(), "200");
        while ending.step(&mut host) {}
        assert_eq!(send_delete(&mut host, &target), "403 AccessDenied", "{steps}");
    }
}

#[test]
fn legal_hold_blocks_deletion_until_released() {
    let mut host = host_with_lock();
    let target = put_version(&mut host, &[("x-amz-object-lock-legal-hold", "ON")]);
    let status = |host: &mut Host| {
        let reply = host.send(Req::get(&add_parameter(&target, "legal-hold")));
        reply.element("Status").unwrap_or(&reply.outcome()).to_owned()
    };
    assert_eq!(status(&mut host), "ON");
    host.elapse(DAY * 1000);
    assert_eq!(host.send(with_bypass(Req::new("DELETE", &target))).outcome(), "403 AccessDenied");
    let head = host.send(Req::new("HEAD", "/bucket/k"));
    assert_eq!(lock_headers(&head), [None, None, Some("ON")]);
    assert_eq!(host.send(put_hold("/bucket/k", "OFF")).outcome(), "200");
    assert_eq!(status(&mut host), "OFF");
    assert_eq!(send_delete(&mut host, &target), "204");
    let target = put_version(&mut host, &[]);
    let reply = host.send(Req::get(&add_parameter(&target, "legal-hold")));
    assert_eq!(reply.outcome(), "404 NoSuchObjectLockConfiguration");
}

#[test]
fn empty_lock_headers_request_no_lock() {
    let names = ["mode", "retain-until-date", "legal-hold"];
    let req = names.iter().fold(Req::put("/bucket/k", "x"), |req, name| {
        req.header(&format!("x-amz-object-lock-{name}"), "")
    });
    assert_eq!(Host::new().send(req).outcome(), "200");
}

#[test]
fn invalid_lock_requests_are_refused() {
    let mut host = host_with_lock();
    let past = date::to_iso8601(Timestamp(0));
    let future = date_in_days(&host, 1);
    let target = put_version(&mut host, &[]);
    for (req, expected) in [
        (put_retention(&target, "GOVERNANCE", &past), "400 InvalidArgument"),
        (put_retention(&target, "governance", &future), "400 MalformedXML"),
        (put_retention(&target, "GOVERNANCE", "tomorrow"), "400 MalformedXML"),
        (put_hold(&target, "on"), "400 MalformedXML"),
        (put_hold("/bucket/none", "ON"), "404 NoSuchKey"),
        (put_retention(&target, "GOVERNANCE", &future), "200"),
    ] {
        assert_eq!(host.send(req.clone()).outcome(), expected, "{req:?}");
    }
    let mode = ("x-amz-object-lock-mode", "GOVERNANCE".to_owned());
    let until = |until: &str| ("x-amz-object-lock-retain-until-date", until.to_owned());
    for headers in [
        vec![mode.clone()],
        vec![until(&future)],
        vec![mode, until(&past)],
        vec![("x-amz-object-lock-mode", "NONE".to_owned()), until(&future)],
        vec![("x-amz-object-lock-legal-hold", "on".to_owned())],
    ] {
        let req = Req::put("/bucket/k", "x").with_md5();
        let req = headers.iter().fold(req, |req, (name, value)| req.header(name, value));
        assert_eq!(host.send(req).outcome(), "400 InvalidArgument", "{headers:?}");
    }
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    let locked = Req::put("/bucket/k", "x").with_md5().header("x-amz-object-lock-legal-hold", "ON");
    let reqs = [
        locked,
        put_hold("/bucket/k", "ON"),
        put_retention("/bucket/k", "GOVERNANCE", &future),
        Req::get("/bucket/k?retention"),
        Req::get("/bucket/k?legal-hold"),
    ];
    for req in reqs {
        assert_eq!(host.send(req.clone()).outcome(), "400 InvalidRequest", "{req:?}");
    }
}

#[test]
fn copies_and_uploads_take_locks_only_from_their_own_headers() {
    let mut host = host_with_lock();
    let until = date_in_days(&host, 5);
    let hold = ("x-amz-object-lock-legal-hold", "ON");
    put_version(&mut host, &[hold]);
    let copy = |target| Req::new("PUT", target).header("x-amz-copy-source", "/bucket/k");
    assert_eq!(host.send(copy("/bucket/free")).outcome(), "200");
    let locked = copy("/bucket/locked")
        .header("x-amz-object-lock-mode", "COMPLIANCE")
        .header("x-amz-object-lock-retain-until-date", &until);
    assert_eq!(host.send(locked).outcome(), "200");
    let create = Req::new("POST", "/bucket/parts?uploads").header(hold.0, hold.1);
    let upload = host.send(create).element("UploadId").expect("an id").to_owned();
    let etag = super::multipart::put_part(&mut host, "/bucket/parts", &upload, 1, b"x");
    let done =
        super::multipart::complete_upload(&mut host, "/bucket/parts", &upload, &[(1, &etag)]);
    assert_eq!(done.outcome(), "200");
    let mut shown = |target| {
        let reply = host.send(Req::new("HEAD", target));
        lock_headers(&reply).map(|value| value.map(str::to_owned))
    };
    let text = |text: &str| Some(text.to_owned());
    assert_eq!(shown("/bucket/free"), [None, None, None]);
    assert_eq!(shown("/bucket/locked"), [text("COMPLIANCE"), text(&until), None]);
    assert_eq!(shown("/bucket/parts"), [None, None, text("ON")]);
}

#[test]
fn an_object_from_before_versioning_can_be_locked() {
    for len in [5, 9000] {
        let mut host = Host::new();
        put_ok(&mut host, "/bucket/k", test_data(len));
        host.send(super::versions::put_versioning("Enabled"));
        host.send(put_lock_config(""));
        assert_eq!(host.send(put_hold("/bucket/k", "ON")).outcome(), "200");
        let null = "/bucket/k?versionId=null";
        assert_eq!(send_delete(&mut host, null), "403 AccessDenied");
        assert_eq!(host.send(Req::get("/bucket?versions")).elements("VersionId"), ["null"]);
        put_version(&mut host, &[]);
        assert_eq!(send_delete(&mut host, null), "403 AccessDenied");
        assert_eq!(get_ok(&mut host, null), test_data(len));
        assert_eq!(host.send(put_hold(null, "OFF")).outcome(), "200");
        assert_eq!(send_delete(&mut host, null), "204");
        assert_eq!(get_ok(&mut host, "/bucket/k"), b"x");
    }
}

#[test]
fn operator_caps_retention() {
    let mut host = host_with_lock();
    let default =
        |years| put_default_retention(&format!("<Mode>COMPLIANCE</Mode><Years>{years}</Years>"));
    assert_eq!(host.send(default(2)).status, 200);
    host.view_mut().config.retention_days_max = Some(365);
    for (years, days, outcome) in [(2, 366, "400 InvalidRetentionPeriod"), (1, 365, "200")] {
        let until = date_in_days(&host, days);
        let locked = |req: Req| {
            req.header("x-amz-object-lock-mode", "COMPLIANCE")
                .header("x-amz-object-lock-retain-until-date", &until)
        };
        for req in [
            default(years),
            Req::put("/bucket/by-default", "x").with_md5(),
            locked(Req::put("/bucket/k", "x").with_md5()),
            locked(Req::new("POST", "/bucket/k?uploads")),
            put_retention("/bucket/k", "COMPLIANCE", &until),
        ] {
            assert_eq!(host.send(req.clone()).outcome(), outcome, "{req:?}");
        }
    }
}
