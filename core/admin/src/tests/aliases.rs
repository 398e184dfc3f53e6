//! Aliases of buckets, through the Admin API and in S3 requests.

use mews_core::testing::{
    Host, KEY_ID, Req,
    cluster::{Cluster, build_layout},
};
use serde_json::{Value, json};

use super::buckets::get_bucket_id;

fn global_alias(id: &str, name: &str) -> Value {
    json!({ "bucketId": id, "globalAlias": name })
}

fn local_alias(id: &str, key: &str, name: &str) -> Value {
    json!({ "bucketId": id, "localAlias": name, "accessKeyId": key })
}

#[test]
fn global_aliases_can_be_added_and_removed() {
    let mut host = Host::new();
    let id = get_bucket_id(&mut host, "bucket");
    let info = host.admin("AddBucketAlias", &global_alias(&id, "photos")).ok();
    assert_eq!(info["globalAliases"], json!(["bucket", "photos"]));
    host.admin("AddBucketAlias", &global_alias(&id, "photos")).ok();
    assert_eq!(host.send(Req::put("/photos/k", "x")).outcome(), "200");
    assert_eq!(host.send(Req::get("/bucket/k")).text(), "x");
    assert_eq!(host.send(Req::get("/")).elements("Name"), ["bucket", "photos"]);
    let info = host.admin("RemoveBucketAlias", &global_alias(&id, "bucket")).ok();
    assert_eq!(info["globalAliases"], json!(["photos"]));
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchBucket");
    let last = host.admin("RemoveBucketAlias", &global_alias(&id, "photos"));
    assert_eq!(last.error(), "400 InvalidRequest");
    let other = host.admin("CreateBucket", &json!({ "globalAlias": "bucket" })).ok();
    assert_ne!(other["id"], id.as_str());
    let taken = host.admin("AddBucketAlias", &global_alias(&id, "bucket"));
    assert_eq!(taken.error(), "409 BucketAlreadyExists");
}

#[test]
fn local_alias_shadows_the_global_alias_for_its_key() {
    let mut host = Host::new();
    host.add_key("other", "other secret", true);
    let other = |ask: Req| ask.key("other", "other secret");
    assert_eq!(host.send(other(Req::put("/shared", ""))).status, 200);
    let mine = get_bucket_id(&mut host, "bucket");
    let shared = get_bucket_id(&mut host, "shared");
    let allow = json!({
        "bucketId": shared, "accessKeyId": KEY_ID, "permissions": { "read": true, "write": true },
    });
    host.admin("AllowBucketKey", &allow).ok();
    // For one key, `bucket` is now another bucket than for all others.
    let info = host.admin("AddBucketAlias", &local_alias(&shared, KEY_ID, "bucket")).ok();
    let keys = info["keys"].as_array().expect("a list");
    let key = keys.iter().find(|key| key["accessKeyId"] == KEY_ID).expect("listed");
    assert_eq!(key["bucketLocalAliases"], json!(["bucket"]));
    assert_eq!(host.send(Req::put("/bucket/k", "through my name")).outcome(), "200");
    assert_eq!(host.send(other(Req::get("/shared/k"))).text(), "through my name");
    assert_eq!(host.send(other(Req::get("/bucket/k"))).outcome(), "403 AccessDenied");
    assert_eq!(host.send(Req::get("/")).elements("Name"), ["bucket", "shared"]);
    let source = Req::new("PUT", "/shared/copy").header("x-amz-copy-source", "bucket/k");
    assert_eq!(host.send(source).outcome(), "200");
    assert_eq!(host.send(Req::get("/shared/copy")).text(), "through my name");
    // Without the local alias, `bucket` is the bucket with the global alias again.
    host.admin("RemoveBucketAlias", &local_alias(&shared, KEY_ID, "bucket")).ok();
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
    let not = host.admin("RemoveBucketAlias", &local_alias(&mine, KEY_ID, "bucket"));
    assert_eq!(not.error(), "400 InvalidRequest");
}

#[test]
fn invalid_alias_requests_are_refused() {
    let mut host = Host::new();
    let id = get_bucket_id(&mut host, "bucket");
    for body in [
        json!({ "bucketId": id }),
        json!({ "bucketId": id, "localAlias": "mine" }),
        json!({ "bucketId": id, "globalAlias": "mine", "accessKeyId": KEY_ID }),
        json!({ "bucketId": id, "globalAlias": "mine", "localAlias": "mine", "accessKeyId": KEY_ID }),
    ] {
        assert_eq!(host.admin("AddBucketAlias", &body).error(), "400 InvalidRequest", "{body}");
    }
    let bad = host.admin("AddBucketAlias", &global_alias(&id, "id:00"));
    assert_eq!(bad.error(), "400 InvalidBucketName");
    let nobody = host.admin("AddBucketAlias", &local_alias(&id, "nobody", "mine"));
    assert_eq!(nobody.error(), "404 NoSuchAccessKey");
    let none = host.admin("AddBucketAlias", &global_alias(&"0".repeat(32), "photos"));
    assert_eq!(none.error(), "404 NoSuchBucket");
}

#[test]
fn local_alias_is_reusable_after_bucket_deletion() {
    let mut host = Host::new();
    let body = json!({ "localAlias": { "accessKeyId": KEY_ID, "alias": "mine", "allow": { "owner": true } } });
    let first = host.admin("CreateBucket", &body).ok();
    let delete = format!("DeleteBucket?id={}", first["id"].as_str().expect("an id"));
    host.admin(&delete, &Value::Null).ok();
    assert_eq!(host.send(Req::get("/mine")).outcome(), "404 NoSuchBucket");
    let second = host.admin("CreateBucket", &body).ok();
    assert_ne!(first["id"], second["id"]);
    host.admin(&format!("DeleteBucket?id={}", second["id"].as_str().expect("an id")), &Value::Null)
        .ok();
    let id = get_bucket_id(&mut host, "bucket");
    host.admin("AddBucketAlias", &local_alias(&id, KEY_ID, "mine")).ok();
    assert_eq!(host.send(Req::put("/mine/k", "x")).outcome(), "200");
}

#[test]
fn alias_changes_are_visible_on_every_node() {
    for nodes in [2, 3] {
        let mut cluster = Cluster::replicated(nodes);
        let info = cluster.admin(0, "GetBucketInfo?search=bucket", &Value::Null).ok();
        let id = info["id"].as_str().expect("an id").to_owned();
        cluster.admin(0, "AddBucketAlias", &global_alias(&id, "photos")).ok();
        cluster.admin(1, "AddBucketAlias", &local_alias(&id, KEY_ID, "mine")).ok();
        for at in 0..nodes {
            for name in ["bucket", "photos", "mine"] {
                let put = Req::put(&format!("/{name}/k"), "x");
                assert_eq!(cluster.send(at, put).outcome(), "200", "{name} at {at}");
            }
            let names = cluster.send(at, Req::get("/"));
            assert_eq!(names.elements("Name"), ["bucket", "mine", "photos"]);
        }
        cluster.admin(1, "RemoveBucketAlias", &global_alias(&id, "bucket")).ok();
        cluster.admin(0, "RemoveBucketAlias", &global_alias(&id, "photos")).ok();
        for at in 0..nodes {
            for name in ["bucket", "photos"] {
                let get = Req::get(&format!("/{name}/k"));
                assert_eq!(cluster.send(at, get).outcome(), "404 NoSuchBucket", "{name} at {at}");
            }
            assert_eq!(cluster.send(at, Req::get("/mine/k")).outcome(), "200");
        }
        let last = cluster.admin(0, "RemoveBucketAlias", &local_alias(&id, KEY_ID, "mine"));
        assert_eq!(last.error(), "400 InvalidRequest");
        assert_eq!(cluster.send(1, Req::put("/photos", "")).outcome(), "200");
        let taken = cluster.admin(0, "AddBucketAlias", &global_alias(&id, "photos"));
        assert_eq!(taken.error(), "409 BucketAlreadyExists");
    }
}

/// The alias was added during the deletion of the bucket, and the node that added it crashed before
/// it noticed.
#[test]
fn dangling_alias_of_a_deleted_bucket_is_reusable() {
    use mews_base::{id::BucketId, time::Stamp};
    use mews_cluster::quorum;
    use mews_store::table::access::{AliasRow, Lww};
    let mut cluster = Cluster::new(3, &build_layout(1, 3, |_| vec![0, 1, 2]));
    let info = cluster.admin(0, "CreateBucket", &json!({ "globalAlias": "photos" })).ok();
    let id = info["id"].as_str().expect("an id").to_owned();
    cluster.admin(0, &format!("DeleteBucket?id={id}"), &Value::Null).ok();
    let bucket = BucketId::from_hex(&id).expect("an id");
    let settled = cluster.run_flow(0, |cx| async move {
        quorum::change_alias(&cx, "photos", |current| {
            let at = Stamp(current.bucket.at.0 + 1);
            let alias = AliasRow { bucket: Lww { at, value: Some(bucket) } };
            Some(quorum::NameChange { alias, rows: Vec::new() })
        })
        .await
    });
    assert!(settled.is_ok());
    assert_eq!(cluster.send(1, Req::get("/photos/k")).outcome(), "404 NoSuchBucket");
    assert_eq!(cluster.send(1, Req::put("/photos", "")).outcome(), "200");
    assert_eq!(cluster.send(2, Req::put("/photos/k", "x")).outcome(), "200");
}
