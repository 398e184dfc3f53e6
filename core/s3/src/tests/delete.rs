//! DeleteObject and DeleteObjects.

use mews_cluster::effect::PeerError;
use mews_core::testing::{CommitFault, Host, Req};
use mews_store::Table;

use super::{get_ok, put_ok, take_trace};

fn delete_req(target: &str) -> Req {
    Req::new("DELETE", target)
}

pub(super) fn delete_many(document: &str) -> Req {
    Req::new("POST", "/bucket?delete").body(document.to_owned()).with_md5()
}

#[test]
fn an_object_is_deleted_in_one_commit() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    take_trace(&mut host);
    let reply = host.send(delete_req("/bucket/k"));
    assert_eq!((reply.status, reply.len), (204, 0));
    assert_eq!(
        take_trace(&mut host),
        "Read object\nCommit: object if same rules\nRespond 204 empty"
    );
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
    assert_eq!(host.count(Table::Inline), 0);
}

#[test]
fn deleting_a_missing_object_writes_nothing() {
    let mut host = Host::new();
    assert_eq!(host.send(delete_req("/bucket/k")).status, 204);
    assert_eq!(take_trace(&mut host), "Read object\nRespond 204 empty");
    put_ok(&mut host, "/bucket/k", "x");
    host.send(delete_req("/bucket/k"));
    take_trace(&mut host);
    assert_eq!(host.send(delete_req("/bucket/k")).status, 204);
    assert_eq!(take_trace(&mut host), "Read object\nRespond 204 empty");
}

#[test]
fn delete_acknowledged_after_a_concurrent_put_wins() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "one");
    let mut running = host.begin(delete_req("/bucket/k"));
    running.run_until(&mut host, "Commit");
    host.elapse(std::time::Duration::from_millis(5));
    put_ok(&mut host, "/bucket/k", "two");
    while running.step(&mut host) {}
    assert_eq!(running.reply.status, 204);
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
}

#[test]
fn conditional_delete_needs_a_matching_etag() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "hello");
    let req = |tag| delete_req("/bucket/k").header("if-match", tag);
    assert_eq!(host.send(req("\"other\"")).outcome(), "412 PreconditionFailed");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"hello");
    assert_eq!(host.send(req("\"5d41402abc4b2a76b9719d911017c592\"")).outcome(), "204");
    assert_eq!(host.send(req("*")).outcome(), "404 NoSuchKey");
}

#[test]
fn delete_objects_takes_one_commit() {
    let mut host = Host::new();
    for key in ["a", "b&c", "d"] {
        put_ok(&mut host, &format!("/bucket/{}", key.replace('&', "%26")), "x");
    }
    take_trace(&mut host);
    let document = "<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
        <Object><Key>a</Key></Object><Object><Key>b&amp;c</Key><VersionId>null</VersionId></Object>\
        <Object><Key>none</Key></Object></Delete>";
    let reply = host.send(delete_many(document));
    mews_golden::check("testdata/s3/delete-result.xml", reply.text());
    let effects = take_trace(&mut host);
    assert!(effects.contains("Commit: object, object if same rules\n"), "{effects}");
    assert_eq!(host.send(Req::get("/bucket")).elements("Key"), ["d"]);
}

#[test]
fn quiet_delete_objects_reports_only_errors() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/a", "x");
    let long = "k".repeat(1025);
    let document = format!(
        "<Delete><Quiet>true</Quiet><Object><Key>a</Key></Object><Object><Key>{long}</Key></Object>\
         <Object><Key>b</Key><VersionId>7</VersionId></Object>\
         <Object><Key>c</Key><ETag>\"x\"</ETag></Object></Delete>"
    );
    let reply = host.send(delete_many(&document));
    assert_eq!(reply.status, 200);
    assert_eq!(reply.elements("Deleted").len(), 0);
    assert_eq!(reply.elements("Code"), ["KeyTooLongError", "NoSuchVersion", "NoSuchKey"]);
    assert_eq!(host.send(Req::get("/bucket/a")).outcome(), "404 NoSuchKey");
}

#[test]
fn delete_objects_repeats_valid_keys_whole_and_cuts_overlong_input() {
    let mut host = Host::new();
    let longest = "k".repeat(1024);
    let overlong = "k".repeat(5000);
    let document = format!(
        "<Delete><Object><Key>{longest}</Key></Object><Object><Key>{overlong}</Key></Object>\
         <Object><Key>b</Key><VersionId>{overlong}</VersionId></Object></Delete>"
    );
    let reply = host.send(delete_many(&document));
    assert_eq!(reply.elements("Key")[0], longest);
    assert!(reply.text().len() < 3000, "{} bytes", reply.text().len());
}

#[test]
fn failed_commit_deletes_nothing_and_returns_503() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/a", "x");
    host.faults.commit = Some((0, CommitFault::NotApplied(PeerError::TimedOut)));
    let reply = host.send(delete_many("<Delete><Object><Key>a</Key></Object></Delete>"));
    assert_eq!(reply.outcome(), "503 ServiceUnavailable");
    assert_eq!(get_ok(&mut host, "/bucket/a"), b"x");
}

#[test]
fn a_key_may_have_characters_that_xml_does_not_allow() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/%01", "x");
    let reply = host.send(delete_many("<Delete><Object><Key>\u{1}</Key></Object></Delete>"));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert!(reply.text().contains("<Deleted><Key>\u{fffd}</Key></Deleted>"), "{}", reply.text());
    assert_eq!(host.send(Req::get("/bucket/%01")).outcome(), "404 NoSuchKey");
}

#[test]
fn delete_objects_does_not_trim_keys() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/%20k%20", "x");
    put_ok(&mut host, "/bucket/k", "y");
    let reply = host.send(delete_many("<Delete><Object><Key> k </Key></Object></Delete>"));
    assert_eq!(reply.elements("Key"), [" k "]);
    assert_eq!(host.send(Req::get("/bucket/%20k%20")).outcome(), "404 NoSuchKey");
    assert_eq!(get_ok(&mut host, "/bucket/k"), b"y");
}

#[test]
fn delete_objects_needs_no_digest_but_checks_one_that_is_sent() {
    let mut host = Host::new();
    let document = "<Delete><Object><Key>a</Key></Object></Delete>";
    let req = || Req::new("POST", "/bucket?delete").body(document);
    assert_eq!(host.send(req()).outcome(), "200");
    let checksum = req().header("x-amz-checksum-crc32", "AAAAAA==");
    assert_eq!(host.send(checksum).outcome(), "400 BadDigest");
}

#[test]
fn delete_objects_accepts_1_to_1000_keys() {
    let mut host = Host::new();
    let document = |n: usize| {
        let keys: String = (0..n).map(|i| format!("<Object><Key>{i}</Key></Object>")).collect();
        format!("<Delete>{keys}</Delete>")
    };
    assert_eq!(host.send(delete_many(&document(0))).outcome(), "400 MalformedXML");
    assert_eq!(host.send(delete_many(&document(1000))).outcome(), "200");
    assert_eq!(host.send(delete_many(&document(1001))).outcome(), "400 MalformedXML");
    assert_eq!(host.send(delete_many("<Delete>")).outcome(), "400 MalformedXML");
    let huge = " ".repeat(3 << 20);
    assert_eq!(host.send(delete_many(&huge)).outcome(), "400 MaxMessageLengthExceeded");
}
