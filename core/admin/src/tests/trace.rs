//! The trace of requests, and the traffic of access keys.

use std::time::Duration;

use mews_base::date;
use mews_cluster::trace::Trace;
use mews_core::testing::{Req, cluster::Delivery};

use super::{backup_access::create_token, *};

/// Three nodes without a request. The status of the first lists all.
fn create_cluster() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    let mut status = single_node().1;
    let own = status.nodes.remove(0);
    for host in &mut cluster.hosts {
        host.requests = Trace::new(1, cluster.now);
        status.nodes.push(NodeStatus { id: host.view.node, ..own.clone() });
    }
    status.node = status.nodes[0].id;
    cluster.hosts[0].status = Some(status);
    cluster
}

fn edit_node(cluster: &mut Cluster, at: usize) -> &mut NodeStatus {
    &mut cluster.hosts[0].status.as_mut().unwrap().nodes[at]
}

fn list_requests(cluster: &mut Cluster, filter: Value) -> Value {
    cluster.admin(0, "ListRequests", &filter).ok()
}

fn list_field(answer: &Value, field: &str) -> Value {
    answer["requests"].as_array().unwrap().iter().map(|request| request[field].clone()).collect()
}

#[test]
fn the_trace_merges_and_filters_the_requests_of_all_nodes() {
    let cluster = &mut create_cluster();
    cluster.hosts[2].view_mut().config.trusted_proxies = Some(vec!["10.0.0.1/32".parse().unwrap()]);
    let upload = Req::put("/bucket/large", vec![7; 2500]).header("x-forwarded-for", "192.0.2.7");
    for (at, req) in [
        (2, upload.peer("10.0.0.1:1")),
        (0, Req::get("/bucket/large")),
        (1, Req::get("/other/a").key("MKtest", "wrong")),
        (1, Req::get("/bucket/b%3FX-Amz-Signature=5ec2e7").anonymous()),
    ] {
        cluster.send(at, req);
        cluster.elapse(Duration::from_secs(1));
    }
    let all = list_requests(cluster, json!({}));
    assert_eq!(list_field(&all, "status"), json!([200, 200, 403, 403]));
    assert!(!all.to_string().contains("5ec2e7"), "{all}");
    assert_eq!(all["requests"][0]["client"], "192.0.2.7");
    assert_eq!(all["requests"][0]["bytesReceived"], 2500);
    assert!(all["requests"][0]["durationMicros"].as_u64() >= Some(10_000));
    assert_eq!(all["requests"][1]["bytesSent"], 2500);
    assert_eq!(all["requests"][2]["error"], "SignatureDoesNotMatch");
    for (filter, objects) in [
        (json!({ "accessKey": "MKtest" }), json!(["large", "large", "a"])),
        (json!({ "accessKey": "key MKtest", "failed": true }), json!(["a"])),
        (json!({ "bucket": "bucket", "failed": true }), json!([all["requests"][3]["object"]])),
    ] {
        assert_eq!(list_field(&list_requests(cluster, filter), "object"), objects);
    }
    for invalid in [json!({ "after": "x" }), json!({ "limit": 0 })] {
        assert_eq!(cluster.admin(0, "ListRequests", &invalid).status, 400);
    }
}

#[test]
fn the_trace_of_a_bucket_has_the_copies_from_it_under_any_of_its_names() {
    let cluster = &mut create_cluster();
    assert_eq!(cluster.send(0, Req::put("/bucket/a%20b", "x")).status, 200);
    assert_eq!(cluster.send(0, Req::put("/other", "")).status, 200);
    let id = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["id"].take();
    cluster.admin(0, "AddBucketAlias", &json!({ "bucketId": id, "globalAlias": "alias" })).ok();
    let cursor = list_requests(cluster, json!({}))["cursor"].take();
    for source in ["alias/a%20b", "bucket/b?X-Amz-Signature=5ec2e7", "absent/a"] {
        cluster.send(1, Req::put("/other/copy", "").header("x-amz-copy-source", source));
        cluster.elapse(Duration::from_secs(1));
    }
    let copies = list_requests(cluster, json!({ "bucket": "bucket", "after": cursor }));
    assert_eq!(list_field(&copies, "status"), json!([200, 404]));
    assert_eq!(copies["requests"][0]["source"], "alias/a b");
    assert!(!copies.to_string().contains("5ec2e7"), "{copies}");
    let all = list_requests(cluster, json!({ "bucket": "other", "after": cursor }));
    assert_eq!(all["requests"][2]["source"], "absent/a");
}

#[test]
fn an_unknown_key_is_found_by_its_id_but_shown_shortened() {
    let cluster = &mut create_cluster();
    let id = "GK31c2f218a2e44f485b94239e";
    cluster.send(1, Req::get("/bucket/a").key(id, "secret"));
    let found = list_requests(cluster, json!({ "accessKey": id }));
    assert_eq!(list_field(&found, "accessKeyId"), json!(["GK31c2..."]));
    assert!(!found.to_string().contains(id), "{found}");
}

#[test]
fn the_trace_has_websites_and_broken_uploads() {
    let cluster = &mut create_cluster();
    cluster.send(1, Req::put("/bucket/a", vec![7; 5000]).disconnect_at(2500));
    cluster.send_web(1, Req::get("/").host("example.org").anonymous());
    let failed = list_requests(cluster, json!({ "failed": true }));
    assert_eq!(list_field(&failed, "api"), json!(["s3", "web"]));
    assert_eq!(failed["requests"][0]["bytesReceived"], 2000);
}

#[test]
fn a_shortened_trace_keeps_the_last_refusal_of_a_key() {
    let cluster = &mut create_cluster();
    cluster.send(1, Req::get("/bucket/a").key("MKtest", "wrong"));
    // JSON needs six bytes for each of these characters.
    let missing = format!("/bucket/{}", "%01".repeat(1000));
    (0..200).for_each(|_| drop(cluster.send(1, Req::get(&missing))));
    let short = list_requests(cluster, json!({ "limit": 4 }));
    assert_eq!(list_field(&short, "status"), json!([403, 404, 404, 404]));
    let long = list_requests(cluster, json!({ "limit": 2000 }));
    assert_eq!(long["requests"][0]["status"], 403);
    assert_eq!(long["hasMore"], true);
}

#[test]
fn following_the_trace_names_missing_nodes_and_repeats_nothing() {
    let cluster = &mut create_cluster();
    let mut cursor = Value::Null;
    let mut follow = |cluster: &mut Cluster| {
        let answer = list_requests(cluster, json!({ "after": cursor }));
        cursor = answer["cursor"].clone();
        (list_field(&answer, "object"), answer["warnings"].to_string())
    };
    cluster.send(1, Req::get("/bucket/a"));
    assert_eq!(follow(cluster), (json!(["a"]), "[]".to_owned()));

    cluster.send(1, Req::get("/bucket/b"));
    edit_node(cluster, 1).up = false;
    let (objects, warnings) = follow(cluster);
    assert_eq!(objects, json!([]));
    assert!(warnings.contains("it is down"), "{warnings}");

    edit_node(cluster, 1).up = true;
    assert_eq!(follow(cluster).0, json!(["b"]));

    cluster.hosts[1].requests = Trace::new(2, cluster.now);
    cluster.send(1, Req::get("/bucket/c"));
    let (objects, warnings) = follow(cluster);
    assert_eq!(objects, json!(["c"]));
    assert!(warnings.contains("has restarted"), "{warnings}");
}

#[test]
fn the_trace_hides_an_encoded_signature_also_without_a_failure() {
    let cluster = &mut create_cluster();
    let redirect = "<WebsiteConfiguration><RedirectAllRequestsTo><HostName>example.org</HostName>\
                    </RedirectAllRequestsTo></WebsiteConfiguration>";
    cluster.send(0, Req::put("/bucket?website", redirect));
    cluster.send(0, Req::put("/bucket/signature%3Dname", "signed"));
    cluster.send_web(0, Req::get("/a%3FX-Amz-Signature=5ec2e7").host("bucket"));
    let all = list_requests(cluster, json!({}));
    assert_eq!(list_field(&all, "status"), json!([200, 200, 301]));
    let objects = json!([null, "signature=name", "a?X-Amz-Signature=(hidden)"]);
    assert_eq!(list_field(&all, "object"), objects);
}

#[test]
fn key_traffic_sums_valid_signatures_and_does_not_wait_for_a_hung_node() {
    let cluster = &mut create_cluster();
    cluster.send(0, Req::put("/bucket/a", "hello"));
    cluster.elapse(Duration::from_mins(1));
    let restart = date::to_iso8601(cluster.now.wall);
    cluster.hosts[2].requests = Trace::new(2, cluster.now);
    cluster.send(2, Req::get("/bucket/a"));
    cluster.send(1, Req::get("/bucket/a").key("MKtest", "wrong"));
    let late = Delivery::Slow(Duration::from_secs(2));
    cluster.set_network(move |call| if call.to == 1 { late } else { Delivery::Answered });
    let partial = cluster.admin(0, "ListKeyTraffic", &Value::Null).ok();
    assert_eq!(partial["missingNodes"].as_object().unwrap().len(), 1);

    cluster.set_network(|_| Delivery::Answered);
    let answer = cluster.admin(0, "ListKeyTraffic", &Value::Null).ok();
    let key = &answer["keys"]["MKtest"];
    assert_eq!([&key["requests"], &key["bytesReceived"], &key["bytesSent"]], [2, 5, 5]);
    let is_recent = |time: &Value| time.as_str() >= Some(&restart);
    assert!(is_recent(&answer["since"]) && is_recent(&key["lastUsed"]), "{answer}");
    assert!(!is_recent(&key["since"]), "{answer}");
}

#[test]
fn only_a_token_with_full_access_gets_the_trace() {
    let cluster = &mut create_cluster();
    let calls = ["ListRequests", "ListNodeRequests", "ListKeyTraffic", "ListNodeKeyTraffic"];
    for (scope, status) in [(json!(calls), 403), (json!(["*"]), 200)] {
        let token = create_token(cluster, &json!({ "scope": scope }));
        for call in calls {
            assert_eq!(cluster.admin_as(&token, call, &Value::Null).status, status, "{call}");
        }
    }
}
