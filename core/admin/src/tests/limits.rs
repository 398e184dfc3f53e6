//! Limits on names, aliases, prefixes and buckets per key. They apply to new writes only.

use mews_base::id::BucketId;
use mews_core::testing::{Host, KEY_ID, Req};
use mews_domain::limits::{ALIASES_MAX, BUCKETS_PER_KEY_MAX, GRANTED_PREFIXES_MAX, NAME_MAX};
use mews_store::{
    Op, Snapshot, Table,
    table::{
        self,
        access::{AccessKeyRow, BucketRow, Permissions},
    },
};
use serde_json::{Value, json};

use super::buckets::get_bucket_id;

const REFUSED: &str = "400 InvalidRequest";

fn change_key(host: &mut Host, change: impl FnOnce(&mut AccessKeyRow)) {
    let value = host.store.get(Table::AccessKey, KEY_ID.as_bytes()).expect("a map").expect("a key");
    let mut key = table::decode(Table::AccessKey, &value).expect("a row");
    change(&mut key);
    host.apply_ops(vec![Op::merge(KEY_ID, &key)]);
}

#[test]
fn names_of_keys_and_tokens_are_limited() {
    let mut host = Host::new();
    for call in ["CreateKey", &format!("UpdateKey?id={KEY_ID}"), "CreateAdminToken"] {
        host.admin(call, &json!({ "name": "n".repeat(NAME_MAX) })).ok();
        assert_eq!(host.admin(call, &json!({ "name": "n".repeat(NAME_MAX + 1) })).error(), REFUSED);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn aliases_of_a_bucket_are_limited() {
    let mut host = Host::new();
    let id = get_bucket_id(&mut host, "bucket");
    for (field, key, first) in [("globalAlias", Value::Null, 1), ("localAlias", json!(KEY_ID), 0)] {
        let mut add = |n: usize| {
            host.admin(
                "AddBucketAlias",
                &json!({ "bucketId": id, field: format!("name-{n}"), "accessKeyId": key }),
            )
        };
        (first..ALIASES_MAX).for_each(|n| drop(add(n).ok()));
        assert_eq!(add(ALIASES_MAX).error(), REFUSED);
        add(first).ok();
    }
}

#[test]
fn key_over_the_prefix_limit_can_only_lose_prefixes() {
    let mut host = Host::new();
    let id = get_bucket_id(&mut host, "bucket");
    let now = host.now.wall;
    let granted = Permissions { read: true, ..Permissions::default() };
    let prefixes = (0..=GRANTED_PREFIXES_MAX).map(|n| (format!("{n}/"), granted)).collect();
    let bucket = BucketId::from_hex(&id).expect("an ID");
    change_key(&mut host, |key| key.prefixes.entry(bucket).or_default().set(prefixes, now));
    let mut change = |call, prefix: Option<&str>| {
        let permissions = json!({ "read": true });
        host.admin(call, &json!({ "bucketId": id, "accessKeyId": KEY_ID, "permissions": permissions, "prefix": prefix }))
    };
    assert_eq!(change("AllowBucketKey", Some("new/")).error(), REFUSED);
    change("AllowBucketKey", Some("0/")).ok();
    change("DenyBucketKey", None).ok();
    change("AllowBucketKey", Some("new/")).ok();
}

#[test]
#[ignore = "left to .ci/run"]
fn buckets_of_a_key_are_limited_and_deleted_ones_do_not_count() {
    let mut host = Host::new();
    let ids: Vec<_> = (1..BUCKETS_PER_KEY_MAX as u128).map(|n| BucketId(n.to_be_bytes())).collect();
    let now = host.now.wall;
    host.apply_ops(ids.iter().map(|id| Op::merge(id.0, &BucketRow::default())).collect());
    change_key(&mut host, |key| {
        ids.iter().for_each(|id| key.buckets.entry(*id).or_default().set(Permissions::ALL, now));
    });
    assert_eq!(host.send(Req::put("/another", "")).outcome(), "400 TooManyBuckets");
    assert_eq!(host.send(Req::new("DELETE", "/bucket")).outcome(), "204");
    assert_eq!(host.send(Req::put("/another", "")).outcome(), "200");
}

#[test]
fn error_does_not_repeat_a_long_value_of_the_body() {
    let change = json!({ "allow": "x".repeat(20_000) });
    let reply = Host::new().admin_with_headers("CreateKey", &change, &[]);
    assert_eq!(reply.status, 400);
    assert!(reply.body.len() < 5000, "the error has {} bytes", reply.body.len());
}
