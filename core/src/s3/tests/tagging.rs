//! Tags of objects and buckets.

use super::{access::permit, bytes, get, put};
use crate::{
    store::Table,
    table::access::Permissions,
    testing::{Ask, Host, Reply},
};

/// The target may name a version.
fn at(target: &str) -> String {
    format!("{target}{}tagging", if target.contains('?') { '&' } else { '?' })
}

pub(super) fn set(target: &str, tags: &[(&str, &str)]) -> Ask {
    let tag =
        |(key, value): &(&str, &str)| format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>");
    let tags: String = tags.iter().map(tag).collect();
    let document = format!("<Tagging><TagSet>{tags}</TagSet></Tagging>");
    Ask::put(&at(target), document).digested()
}

/// Returns the tags as `key=value`, or the error.
pub(super) fn tags(host: &mut Host, target: &str) -> String {
    let reply = host.ask(Ask::get(&at(target)));
    if reply.status != 200 {
        return reply.outcome();
    }
    let pairs = reply.elements("Key").into_iter().zip(reply.elements("Value"));
    pairs.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join("&")
}

fn head(host: &mut Host, target: &str) -> Reply {
    host.ask(Ask::new("HEAD", target))
}

#[test]
fn tags_change_and_the_object_stays() {
    for len in [5, 4500] {
        let mut host = Host::new();
        let ask = Ask::put("/bucket/k", bytes(len)).header("x-amz-tagging", "b=2&a=1");
        assert_eq!(host.ask(ask).outcome(), "200");
        assert_eq!(tags(&mut host, "/bucket/k"), "a=1&b=2");
        let before = head(&mut host, "/bucket/k");
        assert_eq!(before.header("x-amz-tagging-count"), Some("2"));
        host.pass(std::time::Duration::from_secs(5));
        assert_eq!(host.ask(set("/bucket/k", &[("c", "3")])).outcome(), "200");
        assert_eq!(tags(&mut host, "/bucket/k"), "c=3");
        let after = head(&mut host, "/bucket/k");
        assert_eq!(after.header("x-amz-tagging-count"), Some("1"));
        for name in ["last-modified", "etag"] {
            assert_eq!(after.header(name), before.header(name), "{name}");
        }
        for _ in 0..2 {
            assert_eq!(host.ask(Ask::new("DELETE", "/bucket/k?tagging")).outcome(), "204");
        }
        assert_eq!(tags(&mut host, "/bucket/k"), "");
        assert_eq!(head(&mut host, "/bucket/k").header("x-amz-tagging-count"), None);
        assert_eq!(get(&mut host, "/bucket/k"), bytes(len));
        assert_eq!(host.count(Table::Inline), usize::from(len == 5));
        put(&mut host, "/bucket/k", "new");
        assert_eq!(tags(&mut host, "/bucket/k"), "");
    }
}

#[test]
fn refused_tags_leave_the_old_ones() {
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    assert_eq!(host.ask(set("/bucket/k", &[("a", "1")])).outcome(), "200");
    let many: Vec<String> = (0..51).map(|n| format!("k{n}")).collect();
    let many: Vec<(&str, &str)> = many.iter().map(|key| (key.as_str(), "")).collect();
    for (ask, outcome) in [
        (set("/bucket/k", &many[..11]), "400 InvalidTag"),
        (set("/bucket/k", &[("aws:a", "")]), "400 InvalidTag"),
        (set("/bucket/none", &[]), "404 NoSuchKey"),
        (Ask::new("DELETE", "/bucket/none?tagging"), "404 NoSuchKey"),
        (Ask::put("/bucket/k?tagging", "<Tagging/>"), "400 InvalidRequest"),
        (Ask::put("/bucket/k", "").header("x-amz-tagging", "a=1&a=2"), "400 InvalidArgument"),
        (Ask::put("/bucket?tagging", "<Tagging/>"), "400 InvalidRequest"),
        (set("/bucket", &many), "400 InvalidTag"),
        (set("/none", &[("a", "1")]), "404 NoSuchBucket"),
        (Ask::new("DELETE", "/bucket/k").header("x-amz-tagging", "a=1"), "501 NotImplemented"),
    ] {
        assert_eq!(host.ask(ask).outcome(), outcome);
    }
    assert_eq!(tags(&mut host, "/bucket/k"), "a=1");
}

#[test]
fn a_copy_has_the_tags_of_its_source_or_new_ones() {
    let mut host = Host::new();
    let source = Ask::put("/bucket/k", bytes(4500)).header("x-amz-tagging", "a=1");
    assert_eq!(host.ask(source).outcome(), "200");
    let copy = |target| Ask::put(target, "").header("x-amz-copy-source", "bucket/k");
    let replaces = |ask: Ask| ask.header("x-amz-tagging-directive", "REPLACE");
    let onto_itself = || copy("/bucket/k").header("x-amz-metadata-directive", "REPLACE");
    let with = |ask: Ask| ask.header("x-amz-tagging", "b=2");
    for (target, ask, expected) in [
        ("/bucket/copy", copy("/bucket/copy"), "a=1"),
        ("/bucket/copy", with(copy("/bucket/copy")), "a=1"),
        ("/bucket/copy", replaces(with(copy("/bucket/copy"))), "b=2"),
        ("/bucket/copy", replaces(copy("/bucket/copy")), ""),
        ("/bucket/k", onto_itself(), "a=1"),
        ("/bucket/k", replaces(with(onto_itself())), "b=2"),
    ] {
        let reply = host.ask(ask);
        assert_eq!(reply.outcome(), "200", "{}", reply.text());
        assert_eq!(tags(&mut host, target), expected);
    }
    let unknown = copy("/bucket/copy").header("x-amz-tagging-directive", "MERGE");
    assert_eq!(host.ask(unknown).outcome(), "400 InvalidArgument");
}

#[test]
fn a_multipart_object_has_the_tags_of_its_upload() {
    let mut host = Host::new();
    let create = Ask::new("POST", "/bucket/k?uploads").header("x-amz-tagging", "a=1");
    let upload = host.ask(create).element("UploadId").expect("an id").to_owned();
    let part = host.ask(Ask::put(&format!("/bucket/k?partNumber=1&uploadId={upload}"), bytes(3)));
    let etag = part.header("etag").expect("a tag").to_owned();
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    let complete = Ask::new("POST", &format!("/bucket/k?uploadId={upload}")).body(list);
    assert_eq!(host.ask(complete).outcome(), "200");
    assert_eq!(tags(&mut host, "/bucket/k"), "a=1");
    assert_eq!(host.ask(set("/bucket/k", &[("b", "2")])).outcome(), "200");
    assert_eq!(tags(&mut host, "/bucket/k"), "b=2");
    assert_eq!(get(&mut host, "/bucket/k"), bytes(3));
}

/// The copy reads the object before its tags change, and writes it afterwards.
#[test]
fn a_change_of_tags_and_a_copy_onto_itself_both_last() {
    for len in [5, 4500] {
        let mut host = Host::new();
        put(&mut host, "/bucket/k", bytes(len));
        let copy = Ask::put("/bucket/k", "")
            .header("x-amz-copy-source", "bucket/k")
            .header("x-amz-metadata-directive", "REPLACE")
            .header("x-amz-meta-colour", "blue");
        let mut copy = host.begin(copy);
        copy.run_until(&mut host, "Commit: object");
        assert_eq!(host.ask(set("/bucket/k", &[("a", "1")])).outcome(), "200");
        while copy.step(&mut host) {}
        assert_eq!(copy.reply.outcome(), "200");
        assert_eq!(tags(&mut host, "/bucket/k"), "a=1");
        assert_eq!(head(&mut host, "/bucket/k").header("x-amz-meta-colour"), Some("blue"));
        assert_eq!(get(&mut host, "/bucket/k"), bytes(len));
    }
}

#[test]
fn a_bucket_has_tags_of_its_own() {
    let mut host = Host::new();
    assert_eq!(tags(&mut host, "/bucket"), "404 NoSuchTagSet");
    assert_eq!(host.ask(set("/bucket", &[("b", "2"), ("a", "1")])).outcome(), "204");
    assert_eq!(tags(&mut host, "/bucket"), "a=1&b=2");
    for _ in 0..2 {
        assert_eq!(host.ask(Ask::new("DELETE", "/bucket?tagging")).outcome(), "204");
        assert_eq!(tags(&mut host, "/bucket"), "404 NoSuchTagSet");
    }
}

#[test]
fn who_reads_or_writes_objects_does_so_with_their_tags() {
    let mut host = Host::new();
    put(&mut host, "/bucket/k", "x");
    host.add_key("other", "secret", false);
    let (read, write) = (Permissions { read: true, ..Permissions::default() }, true);
    let mut outcomes = |permissions| {
        permit(&mut host, "other", permissions);
        let asks = [
            set("/bucket/k", &[("a", "1")]),
            Ask::get("/bucket/k?tagging"),
            Ask::get("/bucket?tagging"),
            set("/bucket", &[("a", "1")]),
        ];
        asks.map(|ask| host.ask(ask.key("other", "secret")).status)
    };
    assert_eq!(outcomes(read), [403, 200, 403, 403]);
    assert_eq!(outcomes(Permissions { write, ..Permissions::default() }), [200, 403, 403, 403]);
    assert_eq!(
        outcomes(Permissions { owner: true, ..Permissions::default() }),
        [403, 403, 404, 204]
    );
}
