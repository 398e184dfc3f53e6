//! ListLostObjects for one bucket, and for a prefix in it.

use mews_admin_api::api::ListLostObjectsResponse;
use mews_core::testing::Req;

use super::{
    undo::{Store, build_body},
    *,
};

/// The names of the lost objects on all pages, and the number of checked versions.
fn list_lost_objects(store: &mut Store, mut request: Value) -> (Vec<String>, u64) {
    let mut names = Vec::new();
    let mut checked = 0;
    loop {
        let answer = store.cluster.admin(0, "ListLostObjects", &request).ok();
        let page: ListLostObjectsResponse = serde_json::from_value(answer).unwrap();
        names.extend(page.objects.iter().map(|it| format!("{}/{}", it.bucket, it.key)));
        checked += page.checked;
        let Some(next) = page.next else { break };
        request["after"] = json!(next);
    }
    names.sort();
    (names, checked)
}

#[test]
fn search_checks_only_the_objects_and_versions_of_its_bucket_and_prefix() {
    let mut store = Store::new(3);
    store.send_ok(Req::put("/other", ""));
    store.lose_blocks_of(|store| {
        store.send_ok(Req::put("/other/a/plain", build_body(1, 3000)));
        store.put("a/plain", build_body(2, 3000));
        store.put("b", build_body(3, 3000));
        store.set_versioning("Enabled");
        store.put("a/versioned", build_body(4, 3000));
    });
    store.put("a/versioned", build_body(5, 3000));
    store.put("a0", "sound");

    let all = ["bucket/a/plain", "bucket/a/versioned", "bucket/b", "other/a/plain"];
    let id = store.id.clone();
    for (request, names, checked) in [
        (json!({}), &all[..], 6),
        (json!({ "bucketId": id }), &all[..3], 5),
        (json!({ "bucketId": id, "prefix": "a/" }), &all[..2], 3),
        (json!({ "bucketId": id, "prefix": "a/versioned" }), &all[1..2], 2),
        (json!({ "bucketId": id, "prefix": "c" }), &[], 0),
    ] {
        let found = list_lost_objects(&mut store, request.clone());
        assert!(found.0 == names && found.1 == checked, "{request}: {found:?}");
    }
}

#[test]
fn search_refuses_an_unknown_bucket_and_a_prefix_without_a_bucket() {
    let mut store = Store::new(1);
    for (request, error) in [
        (json!({ "prefix": "a" }), "400 InvalidRequest"),
        (json!({ "bucketId": store.id, "prefix": "a".repeat(1025) }), "400 InvalidRequest"),
        (json!({ "bucketId": "0".repeat(store.id.len()) }), "404 NoSuchBucket"),
    ] {
        assert_eq!(store.cluster.admin(0, "ListLostObjects", &request).error(), error);
    }
}
