//! InspectObject: how an object is stored.

use mews_core::testing::{Host, Req};
use serde_json::{Value, json};

use super::buckets::get_bucket_id;

fn inspect_versions(host: &mut Host, key: &str) -> Value {
    let id = get_bucket_id(host, "bucket");
    let info = host.admin(&format!("InspectObject?bucketId={id}&key={key}"), &Value::Null).ok();
    assert_eq!((&info["bucketId"], &info["key"]), (&json!(id), &json!(key)));
    info["versions"].clone()
}

fn random_bytes(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

#[test]
fn a_small_object_is_inline() {
    let mut host = Host::new();
    let put = Req::put("/bucket/small", "hello").header("content-type", "text/plain");
    assert_eq!(host.send(put).status, 200);
    let mut versions = inspect_versions(&mut host, "small");
    let uuid = versions[0]["uuid"].take();
    assert_eq!(uuid.as_str().map(str::len), Some(32));
    assert!(
        versions[0]["timestamp"].take().as_str().is_some_and(|at| at.starts_with("2023-11-14T"))
    );
    let expected = json!([{
        "uuid": null, "timestamp": null, "encrypted": false, "uploading": false, "aborted": false,
        "deleteMarker": false, "inline": true, "size": 5, "etag": "5d41402abc4b2a76b9719d911017c592",
        "headers": [["content-type", "text/plain"]], "blocks": [],
    }]);
    assert_eq!(versions, expected);
}

#[test]
fn a_large_object_has_blocks() {
    let mut host = Host::new();
    let body = random_bytes(2500);
    assert_eq!(host.send(Req::put("/bucket/large", body.clone())).status, 200);
    let versions = inspect_versions(&mut host, "large");
    let blocks: Vec<Value> = [(0, 1000), (1000, 2000), (2000, 2500)]
        .into_iter()
        .map(|(from, to)| {
            let hash = mews_base::id::Hash::of(&body[from..to]).to_string();
            json!({ "partNumber": 0, "offset": from, "hash": hash, "size": to - from })
        })
        .collect();
    assert_eq!(versions[0]["blocks"], json!(blocks));
    assert_eq!((&versions[0]["inline"], &versions[0]["size"]), (&json!(false), &json!(2500)));
}

#[test]
fn inspect_lists_tombstones_and_open_uploads() {
    let mut host = Host::new();
    let id = get_bucket_id(&mut host, "bucket");
    let none = host.admin(&format!("InspectObject?bucketId={id}&key=k"), &Value::Null);
    assert_eq!(none.error(), "404 NoSuchKey");
    assert_eq!(host.send(Req::put("/bucket/k", "x")).status, 200);
    assert_eq!(host.send(Req::new("DELETE", "/bucket/k")).status, 204);
    assert_eq!(host.send(Req::new("POST", "/bucket/k?uploads")).status, 200);
    assert_eq!(host.send(Req::new("POST", "/bucket/k2?uploads")).status, 200);
    let versions = inspect_versions(&mut host, "k");
    assert_eq!(versions.as_array().map(Vec::len), Some(2));
    let flags = |at: usize| (&versions[at]["deleteMarker"], &versions[at]["uploading"]);
    assert_eq!(flags(0), (&json!(true), &json!(false)));
    assert_eq!(flags(1), (&json!(false), &json!(true)));
}

#[test]
fn inspect_shows_part_numbers_of_multipart_blocks() {
    let mut host = Host::new();
    let reply = host.send(Req::new("POST", "/bucket/multi?uploads"));
    let upload = reply.element("UploadId").expect("an id").to_owned();
    let target = format!("/bucket/multi?uploadId={upload}&partNumber=7");
    let part = host.send(Req::put(&target, random_bytes(1500)));
    let etag = part.header("etag").expect("an etag");
    let listed = format!("<Part><PartNumber>7</PartNumber><ETag>{etag}</ETag></Part>");
    let body = format!("<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>");
    let complete = Req::new("POST", &format!("/bucket/multi?uploadId={upload}")).body(body);
    assert_eq!(host.send(complete).outcome(), "200");
    let versions = inspect_versions(&mut host, "multi");
    let blocks = versions[0]["blocks"].as_array().expect("a list");
    let position = |block: &Value| (block["partNumber"].as_u64(), block["offset"].as_u64());
    let expected = [(Some(7), Some(0)), (Some(7), Some(1000))];
    assert_eq!(blocks.iter().map(position).collect::<Vec<_>>(), expected);
}
