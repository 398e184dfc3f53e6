//! Tags of objects and buckets.

use mews_core::testing::{Host, Reply, Req};
use mews_store::{Table, table::access::Permissions};

use super::{access::set_permissions, get_ok, put_ok, test_data};

/// The target may name a version.
fn tagging_url(target: &str) -> String {
    format!("{target}{}tagging", if target.contains('?') { '&' } else { '?' })
}

pub(super) fn put_tags(target: &str, tags: &[(&str, &str)]) -> Req {
    let tag =
        |(key, value): &(&str, &str)| format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>");
    let tags: String = tags.iter().map(tag).collect();
    let document = format!("<Tagging><TagSet>{tags}</TagSet></Tagging>");
    Req::put(&tagging_url(target), document).with_md5()
}

/// Returns the tags as `key=value`, or the error.
pub(super) fn get_tags(host: &mut Host, target: &str) -> String {
    let reply = host.send(Req::get(&tagging_url(target)));
    if reply.status != 200 {
        return reply.outcome();
    }
    let pairs = reply.elements("Key").into_iter().zip(reply.elements("Value"));
    pairs.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join("&")
}

fn send_head(host: &mut Host, target: &str) -> Reply {
    host.send(Req::new("HEAD", target))
}

#[test]
fn changing_tags_leaves_the_object_unchanged() {
    for len in [5, 4500] {
        let mut host = Host::new();
        let req = Req::put("/bucket/k", test_data(len)).header("x-amz-tagging", "b=2&a=1");
        assert_eq!(host.send(req).outcome(), "200");
        assert_eq!(get_tags(&mut host, "/bucket/k"), "a=1&b=2");
        let before = send_head(&mut host, "/bucket/k");
        assert_eq!(before.header("x-amz-tagging-count"), Some("2"));
        host.elapse(std::time::Duration::from_secs(5));
        assert_eq!(host.send(put_tags("/bucket/k", &[("c", "3")])).outcome(), "200");
        assert_eq!(get_tags(&mut host, "/bucket/k"), "c=3");
        let after = send_head(&mut host, "/bucket/k");
        assert_eq!(after.header("x-amz-tagging-count"), Some("1"));
        for name in ["last-modified", "etag"] {
            assert_eq!(after.header(name), before.header(name), "{name}");
        }
        for _ in 0..2 {
            assert_eq!(host.send(Req::new("DELETE", "/bucket/k?tagging")).outcome(), "204");
        }
        assert_eq!(get_tags(&mut host, "/bucket/k"), "");
        assert_eq!(send_head(&mut host, "/bucket/k").header("x-amz-tagging-count"), None);
        assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(len));
        assert_eq!(host.count(Table::Inline), usize::from(len == 5));
        put_ok(&mut host, "/bucket/k", "new");
        assert_eq!(get_tags(&mut host, "/bucket/k"), "");
    }
}

#[test]
fn invalid_tagging_requests_keep_the_old_tags() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(host.send(put_tags("/bucket/k", &[("a", "1")])).outcome(), "200");
    let many: Vec<String> = (0..51).map(|n| format!("k{n}")).collect();
    let many: Vec<(&str, &str)> = many.iter().map(|key| (key.as_str(), "")).collect();
    for (req, outcome) in [
        (put_tags("/bucket/k", &many[..11]), "400 InvalidTag"),
        (put_tags("/bucket/k", &[("aws:a", "")]), "400 InvalidTag"),
        (put_tags("/bucket/none", &[]), "404 NoSuchKey"),
        (Req::new("DELETE", "/bucket/none?tagging"), "404 NoSuchKey"),
        (Req::put("/bucket/k", "").header("x-amz-tagging", "a=1&a=2"), "400 InvalidArgument"),
        (put_tags("/bucket", &many), "400 InvalidTag"),
        (put_tags("/none", &[("a", "1")]), "404 NoSuchBucket"),
        (Req::new("DELETE", "/bucket/k").header("x-amz-tagging", "a=1"), "501 NotImplemented"),
    ] {
        assert_eq!(host.send(req).outcome(), outcome);
    }
    assert_eq!(get_tags(&mut host, "/bucket/k"), "a=1");
}

#[test]
fn a_copy_has_the_tags_of_its_source_or_new_ones() {
    let mut host = Host::new();
    let source = Req::put("/bucket/k", test_data(4500)).header("x-amz-tagging", "a=1");
    assert_eq!(host.send(source).outcome(), "200");
    let copy = |target| Req::put(target, "").header("x-amz-copy-source", "bucket/k");
    let replaces = |req: Req| req.header("x-amz-tagging-directive", "REPLACE");
    let onto_itself = || copy("/bucket/k").header("x-amz-metadata-directive", "REPLACE");
    let with = |req: Req| req.header("x-amz-tagging", "b=2");
    for (target, req, expected) in [
        ("/bucket/copy", copy("/bucket/copy"), "a=1"),
        ("/bucket/copy", with(copy("/bucket/copy")), "a=1"),
        ("/bucket/copy", replaces(with(copy("/bucket/copy"))), "b=2"),
        ("/bucket/copy", replaces(copy("/bucket/copy")), ""),
        ("/bucket/k", onto_itself(), "a=1"),
        ("/bucket/k", replaces(with(onto_itself())), "b=2"),
    ] {
        let reply = host.send(req);
        assert_eq!(reply.outcome(), "200", "{}", reply.text());
        assert_eq!(get_tags(&mut host, target), expected);
    }
    let unknown = copy("/bucket/copy").header("x-amz-tagging-directive", "MERGE");
    assert_eq!(host.send(unknown).outcome(), "400 InvalidArgument");
}

#[test]
fn a_multipart_object_has_the_tags_of_its_upload() {
    let mut host = Host::new();
    let create = Req::new("POST", "/bucket/k?uploads").header("x-amz-tagging", "a=1");
    let upload = host.send(create).element("UploadId").expect("an id").to_owned();
    let part =
        host.send(Req::put(&format!("/bucket/k?partNumber=1&uploadId={upload}"), test_data(3)));
    let etag = part.header("etag").expect("a tag").to_owned();
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></\
         CompleteMultipartUpload>"
    );
    let complete = Req::new("POST", &format!("/bucket/k?uploadId={upload}")).body(list);
    assert_eq!(host.send(complete).outcome(), "200");
    assert_eq!(get_tags(&mut host, "/bucket/k"), "a=1");
    assert_eq!(host.send(put_tags("/bucket/k", &[("b", "2")])).outcome(), "200");
    assert_eq!(get_tags(&mut host, "/bucket/k"), "b=2");
    assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(3));
}

/// The copy reads the object before its tags change, and writes it afterwards.
#[test]
fn concurrent_tag_change_and_self_copy_both_apply() {
    for len in [5, 4500] {
        let mut host = Host::new();
        put_ok(&mut host, "/bucket/k", test_data(len));
        let copy = Req::put("/bucket/k", "")
            .header("x-amz-copy-source", "bucket/k")
            .header("x-amz-metadata-directive", "REPLACE")
            .header("x-amz-meta-colour", "blue");
        let mut copy = host.begin(copy);
        copy.run_until(&mut host, "Commit: object");
        assert_eq!(host.send(put_tags("/bucket/k", &[("a", "1")])).outcome(), "200");
        while copy.step(&mut host) {}
        assert_eq!(copy.reply.outcome(), "200");
        assert_eq!(get_tags(&mut host, "/bucket/k"), "a=1");
        assert_eq!(send_head(&mut host, "/bucket/k").header("x-amz-meta-colour"), Some("blue"));
        assert_eq!(get_ok(&mut host, "/bucket/k"), test_data(len));
    }
}

#[test]
fn bucket_tags_are_set_read_and_deleted() {
    let mut host = Host::new();
    assert_eq!(get_tags(&mut host, "/bucket"), "404 NoSuchTagSet");
    assert_eq!(host.send(put_tags("/bucket", &[("b", "2"), ("a", "1")])).outcome(), "204");
    assert_eq!(get_tags(&mut host, "/bucket"), "a=1&b=2");
    for _ in 0..2 {
        assert_eq!(host.send(Req::new("DELETE", "/bucket?tagging")).outcome(), "204");
        assert_eq!(get_tags(&mut host, "/bucket"), "404 NoSuchTagSet");
    }
}

#[test]
fn object_tags_need_read_or_write_and_bucket_tags_need_owner() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    host.add_key("other", "secret", false);
    let read = Permissions { read: true, ..Permissions::default() };
    let write = true;
    let mut outcomes = |permissions| {
        set_permissions(&mut host, "other", permissions);
        let reqs = [
            put_tags("/bucket/k", &[("a", "1")]),
            Req::get("/bucket/k?tagging"),
            Req::get("/bucket?tagging"),
            put_tags("/bucket", &[("a", "1")]),
        ];
        reqs.map(|req| host.send(req.key("other", "secret")).status)
    };
    assert_eq!(outcomes(read), [403, 200, 403, 403]);
    assert_eq!(outcomes(Permissions { write, ..Permissions::default() }), [200, 403, 403, 403]);
    assert_eq!(
        outcomes(Permissions { owner: true, ..Permissions::default() }),
        [403, 403, 404, 204]
    );
}

#[test]
fn document_without_a_tag_set_removes_the_tags() {
    let mut host = Host::new();
    assert_eq!(host.send(Req::put("/bucket/k", "x").header("x-amz-tagging", "a=b")).status, 200);
    assert_eq!(host.send(Req::put("/bucket/k?tagging", "<Tagging/>").with_md5()).outcome(), "200");
    assert_eq!(get_tags(&mut host, "/bucket/k"), "");
}
