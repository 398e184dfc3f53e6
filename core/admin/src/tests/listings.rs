//! Lists of keys and buckets.

use mews_core::testing::{Host, KEY_ID};
use serde_json::{Value, json};

use super::keys::create_key;

fn collect_ids(list: &Value, field: &str) -> Vec<String> {
    let text = |each: &Value| each[field].as_str().expect("a text").to_owned();
    list.as_array().expect("a list").iter().map(text).collect()
}

#[test]
fn key_listing_is_sorted_and_paginated() {
    let mut host = Host::new();
    let mut all: Vec<String> = (0..5).map(|_| create_key(&mut host, &Value::Null).0).collect();
    all.push(KEY_ID.to_owned());
    all.sort();
    let list = host.admin("ListKeys", &Value::Null).ok();
    assert_eq!(collect_ids(&list, "id"), all);
    let line = json!({
        "id": KEY_ID, "name": "key MKtest", "created": "2023-11-14T22:13:20.000Z", "expiration": null,
        "expired": false,
    });
    assert_eq!(list[5], line);
    let part = host.admin("ListKeys?offset=1&limit=2", &Value::Null).ok();
    assert_eq!(collect_ids(&part, "id"), all[1..3]);
    let from_id = host.admin(&format!("ListKeys?offset={}&limit=2", all[1]), &Value::Null).ok();
    assert_eq!(from_id, part);
    let infos = host.admin("ListKeysInfo?offset=5", &Value::Null).ok();
    assert_eq!(collect_ids(&infos, "accessKeyId"), [KEY_ID]);
    assert_eq!(infos[0]["buckets"][0]["globalAliases"], json!(["bucket"]));
    for query in ["limit=-1", "limit=x", "offset=", "limit=1000000", "page=1"] {
        let answer = host.admin(&format!("ListKeys?{query}"), &Value::Null);
        assert_eq!(answer.error(), "400 InvalidRequest", "{query}");
    }
}

#[test]
fn bucket_listing_includes_global_and_local_aliases() {
    let mut host = Host::new();
    let body = json!({
        "globalAlias": "photos",
        "localAlias": { "accessKeyId": KEY_ID, "alias": "mine" },
    });
    let photos = host.admin("CreateBucket", &body).ok();
    let list = host.admin("ListBuckets", &Value::Null).ok();
    assert_eq!(list.as_array().map(Vec::len), Some(2));
    let line = json!({
        "id": photos["id"],
        "created": photos["created"],
        "globalAliases": ["photos"],
        "localAliases": [{ "accessKeyId": KEY_ID, "alias": "mine" }],
        "publicAccess": photos["publicAccess"],
        "ways": photos["ways"],
    });
    assert!(list.as_array().is_some_and(|list| list.contains(&line)), "{list}");
    let infos = host.admin("ListBucketsInfo", &Value::Null).ok();
    assert!(infos.as_array().is_some_and(|list| list.contains(&photos)), "{infos}");
    assert_eq!(
        host.admin("ListBuckets?limit=1", &Value::Null).ok().as_array().map(Vec::len),
        Some(1)
    );
}
