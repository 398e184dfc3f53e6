//! The targets of an undo, and who can read what comes back.

use std::{cell::Cell, rc::Rc};

use mews_admin_api::api::{OmissionReason, UndoTargetState};
use mews_core::testing::{KEY_ID, Req, cluster::Delivery};

use super::{
    undo::{HOUR, Store, build_body, omit_one},
    *,
};

pub(super) fn publish_bucket(store: &mut Store) {
    let public = json!({ "publicRead": { "enabled": true } });
    store.cluster.admin(0, &format!("UpdateBucket?id={}", store.id), &public).ok();
}

pub(super) fn read_unsigned(store: &mut Store, path: &str) -> u16 {
    store.cluster.send(0, Req::get(path).anonymous()).status
}

pub(super) fn allow_key(store: &mut Store, bucket: Option<&String>) {
    let grant =
        json!({ "bucketId": bucket, "accessKeyId": KEY_ID, "permissions": { "read": true } });
    store.cluster.admin(0, "AllowBucketKey", &grant).ok();
}

fn delete_object() -> Store {
    let mut store = Store::new(3);
    store.put("key", build_body(1, 3000));
    store.prepare_accident();
    store.delete("key");
    store
}

#[test]
fn a_deleted_bucket_returns_private_and_without_permissions() {
    for nodes in [1, 3] {
        let mut store = Store::new(nodes);
        store.put("key", build_body(1, 3000));
        publish_bucket(&mut store);
        let quota = json!({ "quotas": { "maxObjects": 7 } });
        store.cluster.admin(0, &format!("UpdateBucket?id={}", store.id), &quota).ok();
        store.prepare_accident();
        store.put("new", "young");
        store.delete("new");
        store.delete("key");
        store.send_ok(Req::new("DELETE", "/bucket"));
        store.collect_garbage();

        let plan = store.run_page(json!({ "bucket": "bucket", "dryRun": true }));
        assert_eq!((&plan.bucket_id, plan.deleted.objects), (&store.id, 1));
        assert_eq!((plan.target.state, plan.target.id), (UndoTargetState::New, None));
        assert_eq!(plan.former_bucket.unwrap().grants[0].access_key_id, KEY_ID);
        assert_eq!(store.undo(json!({})), (1, omit_one("new", OmissionReason::TooNew)));
        let info = store.cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
        assert_eq!((&info["keys"], &info["quotas"]["maxObjects"]), (&json!([]), &json!(7)));
        assert_eq!(read_unsigned(&mut store, "/bucket/key"), 403);

        // The name still leads to the deleted bucket, and the repetition to the same target.
        let again = store.run_page(json!({ "bucket": "bucket", "dryRun": true }));
        assert_eq!((&again.bucket_id, again.deleted.objects), (&store.id, 0));
        allow_key(&mut store, again.target.id.as_ref());
        assert!(store.get("/bucket/key") == Some(build_body(1, 3000)));
    }
}

#[test]
fn a_taken_name_needs_another_target() {
    let mut store = delete_object();
    store.send_ok(Req::new("DELETE", "/bucket"));
    store.cluster.elapse(HOUR);
    store.send_ok(Req::put("/bucket", ""));
    assert_eq!(store.call_undo(json!({})).error(), "409 BucketAlreadyExists");
    let page = store.run_page(json!({ "to": "rescued" }));
    allow_key(&mut store, page.target.id.as_ref());
    assert!(store.get("/rescued/key") == Some(build_body(1, 3000)));
    assert_eq!(store.get("/bucket/key"), None);
}

#[test]
fn an_existing_target_needs_the_confirmation_of_access_and_loses_nothing() {
    let mut store = Store::new(1);
    ["free", "taken"].into_iter().for_each(|key| store.put(key, "deleted"));
    store.prepare_accident();
    ["free", "taken"].into_iter().for_each(|key| store.delete(key));
    store.send_ok(Req::put("/other", ""));
    store.send_ok(Req::put("/other/taken", "present"));
    let occupied = omit_one("taken", OmissionReason::Occupied);
    let both = [omit_one("free", OmissionReason::Exposed), occupied.clone()].concat();
    assert_eq!(store.undo(json!({ "to": "other" })), (0, both));
    let options = json!({ "to": "other", "allowAccess": true, "overwrite": true });
    assert_eq!(store.undo(options), (1, occupied));
    assert_eq!(store.get("/other/taken"), Some(b"present".to_vec()));
}

#[test]
fn the_keys_that_another_target_lacks_need_no_read_each() {
    let mut store = Store::new(3);
    let keys: Vec<String> = (0..100).map(|number| format!("key-{number}")).collect();
    keys.iter().for_each(|key| store.put(key, "deleted"));
    store.prepare_accident();
    keys.iter().for_each(|key| store.delete(key));
    store.send_ok(Req::put("/other", ""));
    store.send_ok(Req::put("/other/key-99", "present"));
    let calls = Rc::new(Cell::new(0_usize));
    let counter = Rc::clone(&calls);
    store.cluster.set_network(move |_| {
        counter.set(counter.get() + 1);
        Delivery::Answered
    });
    let plan = store.run_page(json!({ "to": "other", "allowAccess": true, "dryRun": true }));
    assert_eq!((plan.deleted.objects, plan.omitted.len()), (99, 1));
    assert!(calls.get() < 50, "{} calls", calls.get());
}

#[test]
fn an_object_stays_deleted_in_a_bucket_that_has_become_public() {
    let mut store = delete_object();
    publish_bucket(&mut store);
    let page = store.run_page(json!({}));
    assert_eq!((page.exposed, page.deleted.objects, page.restored.objects), (1, 0, 0));
    assert_eq!(page.public_settings, ["public read access lets everybody read the object"]);
    assert_eq!(store.undo(json!({ "allowAccess": true })), (1, Vec::new()));
    assert_eq!(read_unsigned(&mut store, "/bucket/key"), 200);
}

#[test]
fn a_later_snapshot_does_not_vouch_for_a_version_below_a_marker() {
    let mut store = Store::new(1);
    store.set_versioning("Enabled");
    store.prepare_accident();
    store.put("key", "private");
    store.delete("key");
    publish_bucket(&mut store);
    store.cluster.elapse(24 * HOUR);
    store.take_snapshots();
    assert_eq!(store.undo(json!({})), (0, omit_one("key", OmissionReason::Exposed)));
}

#[test]
fn a_public_acl_returns_only_with_the_confirmation_of_access() {
    for (allow_access, status) in [(false, 403), (true, 200)] {
        let mut store = Store::new(1);
        store.send_ok(Req::put("/bucket/key", "text").header("x-amz-acl", "public-read"));
        store.prepare_accident();
        store.delete("key");
        let page = store.run_page(json!({ "allowAccess": allow_access }));
        assert_eq!((page.restored.objects, page.public_acls), (1, u64::from(!allow_access)));
        assert_eq!(read_unsigned(&mut store, "/bucket/key"), status);
    }
}

#[test]
fn access_and_new_buckets_need_scopes_of_their_own() {
    let mut store = delete_object();
    let cases = [
        (json!(["UpdateBucket", "Backup"]), json!({ "dryRun": true }), 403),
        (json!(["UndoDeletions"]), json!({ "allowAccess": true }), 403),
        (json!(["UndoDeletions"]), json!({ "to": "new" }), 403),
        (json!(["UndoDeletions", "CreateBucket"]), json!({ "to": "new" }), 200),
        (json!(["UndoDeletions", "UpdateBucket"]), json!({ "allowAccess": true }), 200),
    ];
    for (scope, options, status) in cases {
        let token = json!({ "name": "undo", "scope": scope });
        let token = store.cluster.admin(0, "CreateAdminToken", &token).ok();
        let request = store.build_request(options);
        let secret = token["secretToken"].as_str().unwrap();
        let answer = store.cluster.admin_as(secret, "UndoDeletions", &request);
        assert_eq!(answer.status, status, "{scope}: {}", answer.json);
    }
}

#[test]
fn a_deleted_bucket_returns_with_its_tags_and_its_creator() {
    const TAGS: &str =
        "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    let read_record = |store: &mut Store| {
        store.cluster.admin(0, "ListBucketRecords", &Value::Null).ok()["buckets"][0].clone()
    };
    for has_snapshot in [false, true] {
        let mut store = Store::with_trash(3);
        store.put("key", "contents");
        store.send_ok(Req::put("/bucket?tagging", TAGS).with_md5());
        let before = read_record(&mut store);
        if has_snapshot {
            store.take_snapshots();
        }
        store.mark_time();
        store.delete("key");
        store.send_ok(Req::new("DELETE", "/bucket"));
        store.undo(json!({}));
        let after = read_record(&mut store);
        assert_eq!(after["settings"], before["settings"]);
        assert_eq!(after["creator"]["accessKeyId"], KEY_ID);

        let grant = json!({ "bucketId": after["id"], "accessKeyId": KEY_ID, "permissions": { "owner": true } });
        store.cluster.admin(0, "AllowBucketKey", &grant).ok();
        store.send_ok(Req::new("DELETE", "/bucket?tagging"));
        store.undo(json!({}));
        assert_eq!(read_record(&mut store)["settings"], json!({}), "a later change stays");
    }
}

#[test]
fn a_deleted_bucket_does_not_return_under_the_mark_of_a_restore() {
    let mut store = delete_object();
    let mark = mews_domain::bucket::mark::build_copy_mark(&store.id, "all");
    let marked = json!({ "bucketId": store.id, "globalAlias": mark });
    let renamed = json!({ "bucketId": store.id, "globalAlias": "videos" });
    store.cluster.admin(0, "AddBucketAlias", &marked).ok();
    store.cluster.admin(0, "AddBucketAlias", &renamed).ok();
    let former = json!({ "bucketId": store.id, "globalAlias": "bucket" });
    store.cluster.admin(0, "RemoveBucketAlias", &former).ok();
    store.cluster.elapse(HOUR);
    store.send_ok(Req::new("DELETE", "/videos"));
    assert_eq!(store.run_page(json!({ "bucket": "videos", "dryRun": true })).target.name, "videos");
}
