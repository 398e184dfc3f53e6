//! ListObjects and ListObjectsV2.

use mews_core::testing::{Host, Req};

use super::put_ok;

fn host_with(keys: &[&str]) -> Host {
    let mut host = Host::new();
    for key in keys {
        put_ok(&mut host, &format!("/bucket/{key}"), "x");
    }
    host
}

/// Reads a V2 listing page by page. Returns the keys of each page, then its common prefixes.
fn list_pages(host: &mut Host, query: &str, max: usize) -> Vec<String> {
    let mut found = Vec::new();
    let mut token = String::new();
    for _ in 0..100 {
        let target = format!("/bucket?list-type=2&max-keys={max}{query}{token}");
        let reply = host.send(Req::get(&target));
        assert_eq!(reply.outcome(), "200", "{target}");
        let mut page: Vec<String> = reply.elements("Key").into_iter().map(str::to_owned).collect();
        let prefixes = reply.elements("CommonPrefixes");
        page.extend(
            prefixes.iter().map(|prefix| prefix.replace("<Prefix>", "").replace("</Prefix>", "")),
        );
        assert_eq!(reply.element("KeyCount"), Some(page.len().to_string().as_str()));
        assert!(page.len() <= max);
        page.sort();
        found.extend(page);
        match reply.element("NextContinuationToken") {
            Some(next) => {
                assert_eq!(reply.element("IsTruncated"), Some("true"));
                token = format!("&continuation-token={next}");
            }
            None => {
                assert_eq!(reply.element("IsTruncated"), Some("false"));
                return found;
            }
        }
    }
    panic!("the listing never ends");
}

#[test]
fn list_objects_v1_matches_the_golden_file() {
    let mut host = host_with(&["a", "b/1", "b/2", "c"]);
    let reply = host.send(Req::get("/bucket?delimiter=/&max-keys=2&marker=A"));
    mews_golden::check("testdata/s3/list-v1.xml", reply.text());
    let rest = host.send(Req::get("/bucket?delimiter=/&marker=b/"));
    assert_eq!(rest.elements("Key"), ["c"]);
    assert_eq!(rest.element("NextMarker"), None);
}

#[test]
fn list_objects_v2_matches_the_golden_file() {
    let mut host = host_with(&["a", "b/1", "b/2", "c"]);
    let target = "/bucket?list-type=2&delimiter=/&max-keys=2&start-after=A&fetch-owner=true";
    let reply = host.send(Req::get(target));
    mews_golden::check("testdata/s3/list-v2.xml", reply.text());
}

#[test]
fn listing_is_independent_of_page_size() {
    let keys = ["a", "a/", "a/b", "a/c/d", "a0", "b/x", "b/y", "c", "%C3%A9", "%F0%9F%90%88/1"];
    let mut host = host_with(&keys);
    let plain = ["a", "a/", "a/b", "a/c/d", "a0", "b/x", "b/y", "c", "é", "🐈/1"];
    let rolled = ["a", "a/", "a0", "b/", "c", "é", "🐈/"];
    for max in 1..=11 {
        assert_eq!(list_pages(&mut host, "", max), plain, "{max} a page");
        assert_eq!(list_pages(&mut host, "&delimiter=/", max), rolled, "{max} a page");
        let below = list_pages(&mut host, "&delimiter=/&prefix=a/", max);
        assert_eq!(below, ["a/", "a/b", "a/c/"], "{max} a page");
    }
}

#[test]
fn deleted_objects_are_not_listed() {
    let mut host = host_with(&["a", "b", "c"]);
    host.send(Req::new("DELETE", "/bucket/b"));
    assert_eq!(list_pages(&mut host, "", 1), ["a", "c"]);
}

#[test]
fn a_delimiter_may_have_any_length() {
    let mut host = host_with(&["one--two--three", "one--two", "one-x"]);
    assert_eq!(list_pages(&mut host, "&delimiter=--", 10), ["one--", "one-x"]);
    assert_eq!(list_pages(&mut host, "&delimiter=--two", 10), ["one--two", "one-x"]);
}

#[test]
fn max_keys_0_returns_an_empty_page() {
    let mut host = host_with(&["a"]);
    let reply = host.send(Req::get("/bucket?list-type=2&max-keys=0"));
    assert_eq!(reply.element("IsTruncated"), Some("false"));
    assert_eq!(reply.element("KeyCount"), Some("0"));
    assert_eq!(reply.element("MaxKeys"), Some("0"));
}

#[test]
fn max_keys_is_capped_at_1000() {
    let mut host = host_with(&["a"]);
    let reply = host.send(Req::get("/bucket?list-type=2&max-keys=5000"));
    assert_eq!(reply.element("MaxKeys"), Some("1000"));
    for max in ["-1", "x", "99999999999"] {
        let reply = host.send(Req::get(&format!("/bucket?max-keys={max}")));
        assert_eq!(reply.outcome(), "400 InvalidArgument", "{max}");
    }
}

#[test]
fn invalid_continuation_token_is_refused() {
    let mut host = host_with(&["a", "b"]);
    let reply = host.send(Req::get("/bucket?list-type=2&continuation-token=abc"));
    assert_eq!(reply.outcome(), "400 InvalidArgument");
    let reply = host.send(Req::get("/bucket?list-type=2&continuation-token="));
    assert_eq!(reply.outcome(), "400 InvalidArgument");
}

#[test]
fn encoding_type_url_encodes_listed_keys() {
    let mut host = host_with(&["a%20b%2Bc/%C3%A9", "x%01y"]);
    let reply = host.send(Req::get("/bucket?list-type=2"));
    assert!(reply.text().contains("<Key>x&#1;y</Key>"), "{}", reply.text());
    let reply = host.send(Req::get("/bucket?list-type=2&encoding-type=url&prefix=a%20"));
    assert_eq!(reply.elements("Key"), ["a%20b%2Bc/%C3%A9"]);
    assert_eq!(reply.element("Prefix"), Some("a%20"));
    assert_eq!(reply.element("EncodingType"), Some("url"));
    let first = host.send(Req::get("/bucket?encoding-type=url&prefix=a%20"));
    assert_eq!(first.element("Prefix"), Some("a "), "SDKs do not decode it");
    let reply = host.send(Req::get("/bucket?list-type=2&encoding-type=url"));
    assert_eq!(reply.elements("Key"), ["a%20b%2Bc/%C3%A9", "x%01y"]);
    let reply = host.send(Req::get("/bucket?encoding-type=base64"));
    assert_eq!(reply.outcome(), "400 InvalidArgument");
}

#[test]
fn start_after_need_not_exist() {
    let mut host = host_with(&["a", "b/1", "b/2", "c"]);
    assert_eq!(list_pages(&mut host, "&start-after=b", 10), ["b/1", "b/2", "c"]);
    assert_eq!(list_pages(&mut host, "&start-after=b/1", 10), ["b/2", "c"]);
    assert_eq!(list_pages(&mut host, "&start-after=b&delimiter=/", 10), ["b/", "c"]);
    assert_eq!(
        list_pages(&mut host, "&start-after=b/1&delimiter=/", 10),
        ["c"],
        "AWS leaves b/ out"
    );
    assert_eq!(list_pages(&mut host, "&start-after=z", 10), Vec::<String>::new());
    assert_eq!(list_pages(&mut host, "&start-after=a&prefix=b/", 1), ["b/1", "b/2"]);
}

#[test]
fn listed_times_are_whole_seconds_as_in_headers() {
    let mut host = Host::new();
    host.elapse(std::time::Duration::from_millis(700));
    let upload = super::multipart::create_upload(&mut host, "/bucket/k");
    super::multipart::put_part(&mut host, "/bucket/k", &upload, 1, b"x");
    super::put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(host.send(Req::put("/another", "")).status, 200);
    let head = host.send(Req::new("HEAD", "/bucket/k"));
    assert_eq!(head.header("last-modified"), Some("Tue, 14 Nov 2023 22:13:20 GMT"));
    for (req, element) in [
        (Req::get("/bucket"), "LastModified"),
        (Req::get("/bucket?versions"), "LastModified"),
        (Req::get("/bucket?uploads"), "Initiated"),
        (Req::get(&format!("/bucket/k?uploadId={upload}")), "LastModified"),
        (Req::put("/bucket/copy", "").header("x-amz-copy-source", "bucket/k"), "LastModified"),
        (Req::get("/"), "CreationDate"),
    ] {
        let reply = host.send(req);
        assert_eq!(reply.element(element), Some("2023-11-14T22:13:20.000Z"), "{}", reply.text());
    }
}

#[test]
fn start_after_is_left_out_beside_a_continuation_token() {
    let mut host = host_with(&["a", "b", "c"]);
    let target = "/bucket?list-type=2&max-keys=1&start-after=a";
    let first = host.send(Req::get(target));
    assert_eq!(first.element("StartAfter"), Some("a"));
    let token = first.element("NextContinuationToken").expect("a token");
    let next = host.send(Req::get(&format!("{target}&continuation-token={token}")));
    assert_eq!((next.element("Key"), next.element("StartAfter")), (Some("c"), None));
}

#[test]
fn prefix_that_xml_cannot_represent_is_url_encoded() {
    let mut host = Host::new();
    for (prefix, expected) in [("a%01%20", "a%01%20"), ("a%20", "a ")] {
        let reply = host.send(Req::get(&format!("/bucket?encoding-type=url&prefix={prefix}")));
        assert_eq!(reply.element("Prefix"), Some(expected));
    }
}
