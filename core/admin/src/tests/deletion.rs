//! Deletion of buckets through the Admin API.

use mews_admin_api::{
    api::Refusal,
    call::{Call, Target},
    refusal,
};
use mews_cluster::job::Job;
use mews_core::testing::{Host, KEY_ID, Req, cluster::Cluster};
use mews_job::block::{inspect, purge::preview_purge};
use serde_json::{Value, json};

use super::buckets::get_bucket_id;
use crate::{per_node::run_locally, typed_call::NodeAnswer};

#[test]
fn deleting_a_non_empty_bucket_fails_with_its_object_count() {
    let mut host = Host::new();
    let delete = format!("DeleteBucket?id={}", get_bucket_id(&mut host, "bucket"));
    for key in ["a", "b", "c"] {
        assert_eq!(host.send(Req::put(&format!("/bucket/{key}"), "x")).status, 200);
    }
    let refused = host.admin(&delete, &Value::Null);
    assert_eq!(refused.error(), "409 BucketNotEmpty");
    assert!(refused.json["message"].as_str().is_some_and(|text| text.contains("3 objects")));
    for key in ["a", "b", "c"] {
        assert_eq!(host.send(Req::new("DELETE", &format!("/bucket/{key}"))).status, 204);
    }
    assert_eq!(host.admin(&delete, &Value::Null).ok(), Value::Null);
    assert_eq!(host.admin(&delete, &Value::Null).error(), "404 NoSuchBucket");
    assert_eq!(host.send(Req::get("/bucket/a")).outcome(), "404 NoSuchBucket");
    assert_eq!(host.send(Req::put("/bucket", "")).outcome(), "200");
}

#[test]
fn non_empty_bucket_cannot_be_deleted_through_another_node() {
    let mut cluster = Cluster::replicated(3);
    let info = cluster.admin(0, "GetBucketInfo?search=bucket", &Value::Null).ok();
    let delete = format!("DeleteBucket?id={}", info["id"].as_str().expect("an id"));
    assert_eq!(cluster.send(1, Req::put("/bucket/k", "x")).status, 200);
    let refused = cluster.admin(2, &delete, &Value::Null);
    assert_eq!(refused.error(), "409 BucketNotEmpty");
    assert!(refused.json["message"].as_str().is_some_and(|text| text.contains("1 object;")));
    assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket/k")).status, 204);
    cluster.admin(2, &delete, &Value::Null).ok();
    for at in 0..3 {
        assert_eq!(cluster.send(at, Req::put("/bucket/k", "x")).outcome(), "404 NoSuchBucket");
    }
}

#[test]
fn bucket_without_global_alias_accepts_writes_until_deleted() {
    for nodes in [1, 2, 3] {
        let mut cluster = Cluster::replicated(nodes);
        let all = json!({ "read": true, "write": true, "owner": true });
        let local = json!({ "accessKeyId": KEY_ID, "alias": "mine", "allow": all });
        let info = cluster.admin(0, "CreateBucket", &json!({ "localAlias": local })).ok();
        let delete = format!("DeleteBucket?id={}", info["id"].as_str().expect("an id"));
        let last = nodes - 1;
        assert_eq!(cluster.send(last, Req::put("/mine/k", "x")).outcome(), "200");
        assert_eq!(cluster.admin(0, &delete, &Value::Null).error(), "409 BucketNotEmpty");
        assert_eq!(cluster.send(0, Req::put("/mine/l", "x")).outcome(), "200", "it is not sealed");
        for key in ["k", "l"] {
            assert_eq!(cluster.send(last, Req::new("DELETE", &format!("/mine/{key}"))).status, 204);
        }
        assert_eq!(cluster.send(last, Req::new("DELETE", "/mine")).outcome(), "204");
        for at in 0..nodes {
            assert_eq!(cluster.send(at, Req::put("/mine/k", "x")).outcome(), "404 NoSuchBucket");
            let list = cluster.admin(at, "ListBuckets", &Value::Null).ok();
            assert_eq!(list.as_array().map(Vec::len), Some(1), "{list}");
        }
    }
}

#[test]
fn internal_deletion_alias_is_invisible_to_clients() {
    let mut cluster = Cluster::replicated(3);
    let local =
        json!({ "accessKeyId": KEY_ID, "alias": "mine", "allow": { "read": true, "write": true } });
    let info = cluster.admin(0, "CreateBucket", &json!({ "localAlias": local })).ok();
    let id = info["id"].as_str().expect("an id").to_owned();
    assert_eq!(cluster.send(0, Req::put("/mine/k", "x")).status, 200);
    // The attempt gives the bucket an alias for its ballot.
    cluster.set_down(&[]);
    let refused = cluster.admin(0, &format!("DeleteBucket?id={id}"), &Value::Null);
    assert_eq!(refused.error(), "409 BucketNotEmpty");
    let info = cluster.admin(1, &format!("GetBucketInfo?id={id}"), &Value::Null).ok();
    assert_eq!(info["globalAliases"], json!([]));
    let get = Req::get(&format!("/id%3A{id}/k"));
    assert!(cluster.send(1, get).outcome().starts_with('4'));
}

#[test]
fn purge_is_refused_while_a_node_may_have_the_block_and_names_its_objects() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "x".repeat(500))).status, 200);
    let block = *cluster.hosts[0].blocks().first().expect("a block");
    let call = |cluster: &mut Cluster, call: Call| {
        cluster.run_flow(0, move |cx| async move {
            let body = json!([block.to_string()]).to_string();
            let Target::Nodes(call) = call.target() else { panic!("it is about nodes") };
            let answer = run_locally(&cx, call, body.as_bytes()).await;
            answer.map(NodeAnswer::into_value).map_err(|error| error.message)
        })
    };
    cluster.hosts[..2].iter().for_each(|host| host.lose_block(block));
    for (down, reason) in [(&[][..], "has a sound copy"), (&[2], "cannot be asked")] {
        cluster.set_down(down);
        let refusal = call(&mut cluster, Call::PurgeBlocks).expect_err(reason);
        assert!(refusal.contains(reason), "{refusal}");
    }
    cluster.set_down(&[]);
    cluster.hosts[2].damage_block(block);
    let preview = call(&mut cluster, Call::PreviewPurgeBlocks);
    assert_eq!(preview, Ok(json!({ "names": ["\"bucket/k\""], "more": false, "locked": [] })));
    let purged = call(&mut cluster, Call::PurgeBlocks).expect("it is lost");
    assert_eq!([&purged["objectsDeleted"], &purged["blockRefsPurged"]], [1, 1]);
}

#[test]
fn a_refusal_is_named_only_to_a_client_that_asks_for_it() {
    let mut host = mews_core::testing::Host::new();
    assert_eq!(host.send(mews_core::testing::Req::put("/bucket/key", "body")).status, 200);
    let bucket = host.admin("GetBucketInfo?globalAlias=bucket", &json!(null)).ok();
    let call = format!("DeleteBucket?id={}", bucket["id"].as_str().unwrap());
    let asked = [("prefer", "return=minimal, refusal")];
    let named = host.admin_with_headers(&call, &json!(null), &asked);
    let refusal = named.header(refusal::HEADER).map(Refusal::from);
    assert_eq!(refusal, Some(Refusal::HasObjects));
    let plain = host.admin_with_headers(&call, &json!(null), &[]);
    assert_eq!((plain.header(refusal::HEADER), plain.status), (None, named.status));
}

#[test]
fn purge_gives_up_a_block_of_a_locked_version_and_leaves_the_version() {
    let mut cluster = Cluster::replicated(1);
    let create = Req::put("/vault", "").header("x-amz-bucket-object-lock-enabled", "true");
    assert_eq!(cluster.send(0, create).status, 200);
    let put = Req::put("/vault/k", "x".repeat(500)).header("x-amz-object-lock-legal-hold", "ON");
    assert_eq!(cluster.send(0, put.with_md5()).status, 200);
    let block = *cluster.hosts[0].blocks().first().expect("a block");
    cluster.hosts[0].lose_block(block);
    cluster
        .run_flow(0, move |cx| async move { inspect::queue_retry(&cx, &[block]).await })
        .unwrap();
    cluster.run(0, Job::Fetch);
    let count_errors = |cluster: &mut Cluster| {
        cluster
            .run_flow(0, |cx| async move { inspect::list_errors(&cx, None).await })
            .unwrap()
            .len()
    };
    assert_eq!(count_errors(&mut cluster), 1);

    let preview = cluster.run_flow(0, move |cx| async move { preview_purge(&cx, &[block]).await });
    assert_eq!(preview.unwrap().locked_names.len(), 1);
    cluster.admin(0, "PurgeBlocks?node=self", &json!([block.to_string()])).ok();
    assert_eq!(count_errors(&mut cluster), 0);
    assert_eq!(cluster.send(0, Req::new("HEAD", "/vault/k")).status, 200);
}
