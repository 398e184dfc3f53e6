//! Object lock.

use std::time::Duration;

use super::{bytes, delete::many, get, put};
use crate::{
    s3::date,
    table::access::Permissions,
    testing::{Ask, Host, KEY_ID, Reply},
    time::Timestamp,
};

const DAY: Duration = Duration::from_secs(86_400);

fn host() -> Host {
    let mut host = Host::new();
    assert_eq!(host.ask(super::versions::set("Enabled")).outcome(), "200");
    assert_eq!(host.ask(rules("")).outcome(), "200");
    host
}

fn rules(rule: &str) -> Ask {
    let enabled = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>";
    let document = format!("<ObjectLockConfiguration>{enabled}{rule}</ObjectLockConfiguration>");
    Ask::put("/bucket?object-lock", document).digested()
}

fn default(rest: &str) -> Ask {
    rules(&format!("<Rule><DefaultRetention>{rest}</DefaultRetention></Rule>"))
}

fn date(host: &Host, days: u32) -> String {
    date::iso8601(host.now.wall.after(DAY * days))
}

fn retention(target: &str, mode: &str, until: &str) -> Ask {
    let inside = format!("<Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate>");
    let document = format!("<Retention>{inside}</Retention>");
    Ask::put(&with(target, "retention"), document).digested()
}

fn hold(target: &str, status: &str) -> Ask {
    let document = format!("<LegalHold><Status>{status}</Status></LegalHold>");
    Ask::put(&with(target, "legal-hold"), document).digested()
}

fn with(target: &str, parameter: &str) -> String {
    let sign = if target.contains('?') { '&' } else { '?' };
    format!("{target}{sign}{parameter}")
}

/// Writes an object with these headers, and returns the target of its version.
fn write(host: &mut Host, headers: &[(&str, &str)]) -> String {
    let ask = Ask::put("/bucket/k", "x").digested();
    let ask = headers.iter().fold(ask, |ask, (name, value)| ask.header(name, value));
    let reply = host.ask(ask);
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    format!("/bucket/k?versionId={}", reply.header("x-amz-version-id").expect("an id"))
}

fn delete(host: &mut Host, target: &str) -> String {
    host.ask(Ask::new("DELETE", target)).outcome()
}

fn bypass(ask: Ask) -> Ask {
    ask.header("x-amz-bypass-governance-retention", "true")
}

/// The lock in the response to a HEAD.
fn shown(reply: &Reply) -> [Option<&str>; 3] {
    ["mode", "retain-until-date", "legal-hold"]
        .map(|name| reply.header(&format!("x-amz-object-lock-{name}")))
}

#[test]
fn a_bucket_needs_versioning_for_object_lock_and_keeps_both() {
    let mut host = Host::new();
    assert_eq!(host.ask(rules("")).outcome(), "409 InvalidBucketState");
    host.ask(super::versions::set("Suspended"));
    assert_eq!(host.ask(rules("")).outcome(), "409 InvalidBucketState");
    host.ask(super::versions::set("Enabled"));
    assert_eq!(host.ask(rules("")).outcome(), "200");
    assert_eq!(host.ask(super::versions::set("Suspended")).outcome(), "409 InvalidBucketState");
    assert_eq!(host.ask(super::versions::set("Enabled")).outcome(), "200");
    let create = Ask::new("PUT", "/locked").header("x-amz-bucket-object-lock-enabled", "True");
    assert_eq!(host.ask(create).outcome(), "200");
    assert_eq!(host.ask(Ask::get("/locked?versioning")).element("Status"), Some("Enabled"));
    let reply = host.ask(Ask::get("/locked?object-lock"));
    assert_eq!(reply.element("ObjectLockEnabled"), Some("Enabled"));
}

#[test]
fn the_default_retention_is_checked_and_kept() {
    let mut host = host();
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
        assert_eq!(host.ask(default(&rest)).outcome(), expected, "{rest}");
    }
    let wrong = Ask::put("/bucket?object-lock", "<ObjectLockConfiguration/>").digested();
    assert_eq!(host.ask(wrong).outcome(), "400 MalformedXML");
    let reply = host.ask(Ask::get("/bucket?object-lock"));
    mews_golden::check("testdata/s3/object-lock.xml", reply.text());
    let target = write(&mut host, &[]);
    let head = host.ask(Ask::new("HEAD", &target));
    let [mode, until, hold] = shown(&head);
    assert_eq!((mode, hold), (Some("COMPLIANCE"), None));
    let (until, expected) = (until.expect("a date"), date(&host, 3));
    assert_eq!(
        until.split_once('.').map(|(seconds, _)| seconds),
        expected.split_once('.').map(|(seconds, _)| seconds)
    );
    let without_digest = host.ask(Ask::put("/bucket/k", "x"));
    assert_eq!(without_digest.outcome(), "400 InvalidRequest");
}

#[test]
fn a_version_stays_until_its_retention_ends() {
    for (mode, bypassed) in [("GOVERNANCE", "204"), ("COMPLIANCE", "403 AccessDenied")] {
        let mut host = host();
        let until = date(&host, 2);
        let headers =
            [("x-amz-object-lock-mode", mode), ("x-amz-object-lock-retain-until-date", &until)];
        let locked = [0; 3].map(|_| write(&mut host, &headers));
        assert_eq!(delete(&mut host, &locked[0]), "403 AccessDenied");
        let (_, id) = locked[1].split_once('=').expect("an id");
        let entry = format!("<Object><Key>k</Key><VersionId>{id}</VersionId></Object>");
        let reply = host.ask(many(&format!("<Delete>{entry}</Delete>")));
        assert_eq!(reply.elements("Code"), ["AccessDenied"]);
        assert_eq!(host.ask(bypass(Ask::new("DELETE", &locked[2]))).outcome(), bypassed);
        // A delete marker is not locked, so it can be deleted.
        let reply = host.ask(Ask::new("DELETE", "/bucket/k"));
        assert_eq!(reply.outcome(), "204");
        let marker = reply.header("x-amz-version-id").expect("an id").to_owned();
        assert_eq!(get(&mut host, &locked[0]), b"x");
        assert_eq!(delete(&mut host, &format!("/bucket/k?versionId={marker}")), "204");
        host.pass(DAY * 2);
        assert_eq!(delete(&mut host, &locked[0]), "204");
        assert_eq!(host.ask(Ask::get(&locked[0])).outcome(), "404 NoSuchVersion");
        assert_eq!(get(&mut host, &locked[1]), b"x");
    }
}

#[test]
fn only_owners_bypass_retention_and_end_legal_holds() {
    let mut host = host();
    super::access::permit(&mut host, KEY_ID, Permissions { read: true, write: true, owner: false });
    let until = date(&host, 2);
    let target = write(&mut host, &[]);
    assert_eq!(host.ask(retention(&target, "GOVERNANCE", &until)).outcome(), "200");
    assert_eq!(host.ask(bypass(Ask::new("DELETE", &target))).outcome(), "403 AccessDenied");
    assert_eq!(host.ask(hold(&target, "OFF")).outcome(), "200", "there is none");
    assert_eq!(host.ask(hold(&target, "ON")).outcome(), "200");
    assert_eq!(host.ask(hold(&target, "OFF")).outcome(), "403 AccessDenied");
}

#[test]
fn a_policy_lets_others_bypass_retention_and_end_legal_holds() {
    let mut host = host();
    let policy = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:*",
        "Resource": ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"]}]}"#;
    assert_eq!(host.ask(Ask::put("/bucket?policy", policy)).outcome(), "204");
    host.add_key("other", "other secret", false);
    let until = date(&host, 2);
    let target = write(&mut host, &[("x-amz-object-lock-legal-hold", "ON")]);
    assert_eq!(host.ask(retention(&target, "GOVERNANCE", &until)).outcome(), "200");
    let mut other = |ask: Ask| host.ask(ask.key("other", "other secret")).outcome();
    assert_eq!(other(hold(&target, "OFF")), "200");
    assert_eq!(other(Ask::new("DELETE", &target)), "403 AccessDenied");
    assert_eq!(other(bypass(Ask::new("DELETE", &target))), "204");
}

/// The release may have read the version before the hold was set.
#[test]
fn a_legal_hold_outlasts_a_simultaneous_request_of_another_key() {
    for steps in 0..20 {
        let mut host = host();
        let permissions = Permissions { read: true, write: true, owner: false };
        super::access::permit(&mut host, KEY_ID, permissions);
        let target = write(&mut host, &[]);
        let mut ending = host.begin(hold(&target, "OFF"));
        for _ in 0..steps {
            ending.step(&mut host);
        }
        assert_eq!(host.ask(hold(&target, "ON")).outcome(), "200");
        while ending.step(&mut host) {}
        assert_eq!(delete(&mut host, &target), "403 AccessDenied", "{steps}");
    }
}

#[test]
fn a_legal_hold_lasts_until_it_is_ended() {
    let mut host = host();
    let target = write(&mut host, &[("x-amz-object-lock-legal-hold", "ON")]);
    let status = |host: &mut Host| {
        let reply = host.ask(Ask::get(&with(&target, "legal-hold")));
        reply.element("Status").unwrap_or(&reply.outcome()).to_owned()
    };
    assert_eq!(status(&mut host), "ON");
    host.pass(DAY * 1000);
    assert_eq!(host.ask(bypass(Ask::new("DELETE", &target))).outcome(), "403 AccessDenied");
    let head = host.ask(Ask::new("HEAD", "/bucket/k"));
    assert_eq!(shown(&head), [None, None, Some("ON")]);
    assert_eq!(host.ask(hold("/bucket/k", "OFF")).outcome(), "200");
    assert_eq!(status(&mut host), "OFF");
    assert_eq!(delete(&mut host, &target), "204");
    let target = write(&mut host, &[]);
    let reply = host.ask(Ask::get(&with(&target, "legal-hold")));
    assert_eq!(reply.outcome(), "404 NoSuchObjectLockConfiguration");
}

#[test]
fn wrong_locks_are_refused() {
    let mut host = host();
    let (past, future) = (date::iso8601(Timestamp(0)), date(&host, 1));
    let target = write(&mut host, &[]);
    for (ask, expected) in [
        (retention(&target, "GOVERNANCE", &past), "400 InvalidArgument"),
        (retention(&target, "governance", &future), "400 MalformedXML"),
        (retention(&target, "GOVERNANCE", "tomorrow"), "400 MalformedXML"),
        (hold(&target, "on"), "400 MalformedXML"),
        (hold("/bucket/none", "ON"), "404 NoSuchKey"),
        (retention(&target, "GOVERNANCE", &future), "200"),
    ] {
        assert_eq!(host.ask(ask.clone()).outcome(), expected, "{ask:?}");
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
        let ask = Ask::put("/bucket/k", "x").digested();
        let ask = headers.iter().fold(ask, |ask, (name, value)| ask.header(name, value));
        assert_eq!(host.ask(ask).outcome(), "400 InvalidArgument", "{headers:?}");
    }
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    let locked = Ask::put("/bucket/k", "x").digested().header("x-amz-object-lock-legal-hold", "ON");
    let asks = [
        locked,
        hold("/bucket/k", "ON"),
        retention("/bucket/k", "GOVERNANCE", &future),
        Ask::get("/bucket/k?retention"),
        Ask::get("/bucket/k?legal-hold"),
    ];
    for ask in asks {
        assert_eq!(host.ask(ask.clone()).outcome(), "400 InvalidRequest", "{ask:?}");
    }
}

#[test]
fn copies_and_uploads_have_the_locks_of_their_own_requests() {
    let mut host = host();
    let until = date(&host, 5);
    let hold = ("x-amz-object-lock-legal-hold", "ON");
    write(&mut host, &[hold]);
    let copy = |target| Ask::new("PUT", target).header("x-amz-copy-source", "/bucket/k");
    assert_eq!(host.ask(copy("/bucket/free")).outcome(), "200");
    let locked = copy("/bucket/locked")
        .header("x-amz-object-lock-mode", "COMPLIANCE")
        .header("x-amz-object-lock-retain-until-date", &until);
    assert_eq!(host.ask(locked).outcome(), "200");
    let create = Ask::new("POST", "/bucket/parts?uploads").header(hold.0, hold.1);
    let upload = host.ask(create).element("UploadId").expect("an id").to_owned();
    let etag = super::multipart::part(&mut host, "/bucket/parts", &upload, 1, b"x");
    let done = super::multipart::complete(&mut host, "/bucket/parts", &upload, &[(1, &etag)]);
    assert_eq!(done.outcome(), "200");
    let mut shown = |target| {
        let reply = host.ask(Ask::new("HEAD", target));
        shown(&reply).map(|value| value.map(str::to_owned))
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
        put(&mut host, "/bucket/k", bytes(len));
        host.ask(super::versions::set("Enabled"));
        host.ask(rules(""));
        assert_eq!(host.ask(hold("/bucket/k", "ON")).outcome(), "200");
        let null = "/bucket/k?versionId=null";
        assert_eq!(delete(&mut host, null), "403 AccessDenied");
        assert_eq!(host.ask(Ask::get("/bucket?versions")).elements("VersionId"), ["null"]);
        write(&mut host, &[]);
        assert_eq!(delete(&mut host, null), "403 AccessDenied");
        assert_eq!(get(&mut host, null), bytes(len));
        assert_eq!(host.ask(hold(null, "OFF")).outcome(), "200");
        assert_eq!(delete(&mut host, null), "204");
        assert_eq!(get(&mut host, "/bucket/k"), b"x");
    }
}
