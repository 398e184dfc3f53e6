//! The Admin calls behind the console's pages, and requests for one object.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    Checker,
    Traffic::{Flat, Linear},
    store::{HOUR, Item, Store, VERSIONED},
};
use crate::{
    admin_api::call::{Call, Effect},
    date,
    node::control::ReadStatus,
    testing::{
        KEY_ID, Req,
        cluster::{Cluster, node_id},
    },
};

pub(super) fn check_calls(checker: &mut Checker) {
    let calls = list_reads_of_console(&mut checker.stores[0].cluster);
    assert!(calls.contains(&Call::ListBucketsInfo) && calls.contains(&Call::GetClusterStatus));
    for call in calls {
        checker.compare(call.name(), |store| read_page(store, call));
    }
    checker.compare("console", manage_user);
    checker.compare("console", undo_deletions);
    checker.compare("S3", use_one_object);
}

/// Follows the imports of the console's scripts, so that the calls of a new page are checked, too.
fn list_reads_of_console(cluster: &mut Cluster) -> Vec<Call> {
    let mut seen = BTreeSet::new();
    let mut unread = vec!["app.js".to_owned()];
    let mut names = BTreeSet::new();
    let list_strings = |script: &str, opening: &str| -> Vec<String> {
        let rests = script.split(opening).skip(1);
        rests.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect()
    };
    while let Some(file) = unread.pop() {
        if seen.insert(file.clone()) {
            let script = cluster.object_request(0, &format!("GET /console/{file}"), "", b"");
            unread.extend(list_strings(script.text(), "\"./"));
            names.extend(list_strings(script.text(), "(\""));
        }
    }
    let calls = names.iter().filter_map(|name| Call::from_name(name));
    calls.filter(|call| call.effect() == Effect::Reads).collect()
}

/// A call for all nodes asks those that the status names.
fn list_nodes_in_status(store: &mut Store) {
    for host in &mut store.cluster.hosts {
        let mut status = host.run_flow(|cx| async move { cx.ask(ReadStatus).await });
        status.nodes = vec![status.nodes[0].clone(); store.nodes];
        status.nodes.iter_mut().enumerate().for_each(|(at, node)| node.id = node_id(at));
        host.status = Some(status);
    }
}

fn read_page(store: &mut Store, call: Call) {
    list_nodes_in_status(store);
    let bucket = store.find_bucket_id("bucket");
    let query = match call {
        Call::GetBucketInfo => format!("?id={bucket}"),
        Call::GetKeyInfo => format!("?id={KEY_ID}"),
        Call::GetClusterStatistics => "?showUsage=true".to_owned(),
        _ if call.is_per_node() => "?node=*".to_owned(),
        _ => String::new(),
    };
    let body = match call {
        Call::CreateObjectTicket => {
            json!({ "bucketId": bucket, "key": "0000" })
        }
        _ if call.takes_body() => json!({}),
        _ => Value::Null,
    };
    // These show the usage of each bucket, which only its holders know.
    let has_usage = matches!(call, Call::ListBucketsInfo | Call::GetClusterStatistics);
    let traffic = if has_usage { Linear } else { Flat };
    let target = format!("{}{query}", call.name());
    store.call("AddAlertTarget", &json!({ "url": "http://a.test" }));
    let token = store.call("CreateAdminToken", &json!({ "name": "console", "scope": ["*"] }));
    let token = token["secretToken"].as_str().unwrap();
    let answer = store
        .measure("a call", traffic, |store| store.cluster.admin_as(token, &target, &body).ok());
    let listed = answer.as_array().map(Vec::len);
    match call {
        Call::ListBuckets | Call::ListBucketsInfo => {
            assert_eq!(listed, Some(store.contents.buckets.len()))
        }
        Call::ListKeys | Call::ListKeysInfo => {
            assert_eq!(listed, Some(store.contents.access_keys.len() + 1))
        }
        _ if call.is_per_node() => {
            assert_eq!(answer["success"].as_object().unwrap().len(), store.nodes, "{answer}")
        }
        _ => {}
    }
}

fn manage_user(store: &mut Store) {
    let mut change = |target: &str, body: &Value| {
        let name = target.split('?').next().unwrap();
        store.measure(name, Flat, |store| store.call(target, body))
    };
    let key = change("CreateKey", &json!({ "name": "new" }));
    let key = key["accessKeyId"].as_str().unwrap();
    let bucket = change("CreateBucket", &json!({ "globalAlias": "new" }));
    let bucket = bucket["id"].as_str().unwrap();
    let grant = json!({ "bucketId": bucket, "accessKeyId": key, "permissions": { "read": true } });
    let alias = json!({ "bucketId": bucket, "globalAlias": "other" });
    let quotas = json!({ "quotas": { "maxObjects": 10 } });
    change("AllowBucketKey", &grant);
    change("AddBucketAlias", &alias);
    change(&format!("UpdateBucket?id={bucket}"), &quotas);
    change(&format!("UpdateKey?id={key}"), &quotas);
    change("CleanupIncompleteUploads", &json!({ "bucketId": bucket, "olderThanSecs": 86_400 }));
    change("RemoveBucketAlias", &alias);
    change("DenyBucketKey", &grant);
    change(&format!("DeleteBucket?id={bucket}"), &Value::Null);
    change(&format!("DeleteKey?id={key}"), &Value::Null);
}

fn undo_deletions(store: &mut Store) {
    list_nodes_in_status(store);
    let bucket = store.find_bucket_id("bucket");
    let since = date::to_iso8601(store.cluster.now.wall);
    let objects = store.send(Req::get("/bucket")).elements("Key").len() as u64;
    store.cluster.elapse(HOUR);
    store.delete_all();
    store.cluster.elapse(HOUR);
    for (name, is_plan, field) in
        [("an undo's plan", true, "deleted"), ("an undo", false, "restored")]
    {
        let mut request = json!({ "bucketId": bucket, "since": since, "dryRun": is_plan });
        let mut found = 0;
        store.measure(name, Linear, |store| {
            for _ in 0..100 {
                let page = store.call("UndoDeletions", &request);
                found += page[field]["objects"].as_u64().unwrap();
                request["cursor"] = page["next"].clone();
                if page["next"].is_null() {
                    break;
                }
            }
        });
        assert_eq!(found, objects, "{name}");
    }
}

fn use_one_object(store: &mut Store) {
    let bucket = store.find_bucket_id("bucket");
    store.call(&format!("UpdateBucket?id={bucket}"), &json!({ "quotas": { "maxObjects": 9999 } }));
    for object in ["/bucket/under-quota", VERSIONED].map(Item::new) {
        store.measure(&format!("PUT {}", object.path), Flat, |store| store.put_blocks(&object, 1));
        for method in ["GET", "DELETE"] {
            let request = object.build_request(method, "");
            store.measure(&format!("{method} {}", object.path), Flat, |store| store.send(request));
        }
    }
    store.measure("ListBuckets", Flat, |store| store.send(Req::get("/")));
}
