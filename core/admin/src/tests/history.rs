//! The history, and the metrics of buckets.

use std::time::Duration;

use mews_admin_api::{api, node_names::NodeNames};
use mews_base::{id::BucketId, metrics::BUCKETS_MAX};
use mews_cluster::{effect::PeerError, job::Job};
use mews_core::testing::{CommitFault, Host, Req};

use super::*;

/// These fields of each matching entry.
fn list_fields(host: &mut Host, filter: Value, fields: &str) -> Vec<String> {
    let answer = host.admin("ListHistory", &filter).ok();
    let describe = |entry: &Value| {
        fields.split(' ').filter_map(|field| entry[field].as_str()).collect::<Vec<_>>().join(" ")
    };
    answer["entries"].as_array().unwrap().iter().map(describe).collect()
}

fn delete_quietly(keys: &[&str]) -> Req {
    let objects = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>"));
    let body =
        format!("<Delete><Quiet>true</Quiet>{}</Delete>", objects.collect::<Vec<_>>().concat());
    Req::new("POST", "/bucket?delete").body(body).with_md5()
}

#[test]
fn deletions_name_the_access_key_and_the_real_client() {
    let host = &mut Host::new();
    host.view_mut().config.trusted_proxies = Some(vec!["10.0.0.1/32".parse().unwrap()]);
    let forward = |req: Req, peer| req.peer(peer).header("x-forwarded-for", "192.0.2.7");
    host.send(forward(delete_quietly(&["a", "b"]), "10.0.0.1:1"));
    host.send(forward(Req::new("DELETE", "/bucket/c"), "10.0.0.2:1"));
    host.send(Req::new("DELETE", "/bucket/d?versionId=null").peer("[::ffff:10.0.0.3]:1"));
    host.send(Req::new("DELETE", "/bucket/refused").anonymous());
    assert_eq!(
        list_fields(host, json!({ "kind": "deletion" }), "key actorId client detail"),
        [
            "a MKtest 192.0.2.7",
            "b MKtest 192.0.2.7",
            "c MKtest 10.0.0.2",
            "d MKtest 10.0.0.3 version null"
        ]
    );
    assert_eq!(list_fields(host, json!({ "prefix": "b", "actor": "key MKtest" }), "key"), ["b"]);
    assert!(list_fields(host, json!({ "bucket": "other" }), "key").is_empty());
}

#[test]
#[ignore = "left to .ci/run"]
fn pages_continue_within_a_batch_of_long_keys() {
    let host = &mut Host::new();
    let keys: Vec<_> = (0..600).map(|number| format!("{number:01000}")).collect();
    host.send(delete_quietly(&keys.iter().map(String::as_str).collect::<Vec<_>>()));
    let mut list = |before: Option<&str>, field| {
        list_fields(host, json!({ "kind": "deletion", "limit": 2000, "before": before }), field)
    };
    let cursor = list(None, "cursor").remove(0);
    let newer = list(None, "key");
    let older = list(Some(&cursor), "key");
    // Each page of the deletion is a batch with one time. The cursor of a lesser node skips the
    // whole batch, and that of a greater node includes it.
    let time = cursor.split('/').next().unwrap();
    assert!(list(Some(&format!("{time}/0/ffffffff")), "key").last() < older.last());
    assert!(list(Some(&format!("{time}/g/0")), "key").last() >= newer.first());
    assert!(newer.len() < keys.len());
    assert_eq!([older, newer].concat(), keys);
}

#[test]
fn a_failed_deletion_is_recorded_because_it_may_have_taken_effect() {
    for req in [delete_quietly(&["a"]), Req::new("DELETE", "/bucket/a")] {
        let host = &mut Host::new();
        host.send(Req::put("/bucket/a", "x"));
        host.faults.commit = Some((0, CommitFault::Applied(PeerError::TimedOut)));
        assert_eq!(host.send(req).status, 503);
        assert_eq!(list_fields(host, json!({ "key": "a" }), "failure"), ["ServiceUnavailable"]);
    }
}

#[test]
fn only_a_change_with_an_unknown_outcome_is_recorded_as_failed() {
    let host = &mut Host::new();
    let refused = host.admin_with_headers("DeleteKey?id=none", &Value::Null, &[]);
    assert_eq!(refused.header("x-mews-outcome"), Some("unchanged"));
    host.faults.commit = Some((0, CommitFault::Applied(PeerError::TimedOut)));
    let failed = host.admin_with_headers("CreateKey", &Value::Null, &[]);
    assert_eq!(failed.header("x-mews-outcome"), Some("unknown"));
    assert_eq!(
        list_fields(host, json!({ "actor": "config" }), "operation failure"),
        ["CreateKey ServiceUnavailable"]
    );
}

#[test]
fn a_bucket_keeps_its_history_after_its_deletion() {
    let host = &mut Host::new();
    let rule =
        "<Rule><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>";
    for req in [
        Req::put_lifecycle(rule),
        Req::get("/bucket?lifecycle"),
        Req::put("/bucket/a", "x"),
        Req::new("DELETE", "/bucket/a?tagging"),
    ] {
        assert!(host.send(req).status < 300);
    }
    host.elapse(Duration::from_hours(3 * 24));
    host.run(Job::Lifecycle);
    let id = host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["id"].take();
    host.admin("AddBucketAlias", &json!({ "bucketId": id, "globalAlias": "second" })).ok();
    assert_eq!(list_fields(host, json!({ "bucket": "second", "kind": "deletion" }), "key"), ["a"]);
    host.admin(&format!("DeleteBucket?id={}", id.as_str().unwrap()), &Value::Null).ok();
    assert_eq!(
        list_fields(host, json!({ "bucket": "bucket" }), "actorKind kind operation key"),
        [
            "client change CreateBucket",
            "client change PutBucketLifecycleConfiguration",
            "client object-setting DeleteObjectTagging a",
            "lifecycle deletion Expiration a",
            "admin change AddBucketAlias",
            "admin change DeleteBucket",
        ]
    );
}

#[test]
fn changes_of_keys_and_tokens_are_recorded_without_secrets() {
    let host = &mut Host::new();
    let imported = json!({ "accessKeyId": "GK0123456789", "secretAccessKey": "ab".repeat(32) });
    host.admin("ImportKey", &imported).ok();
    assert_eq!(host.admin("DeleteKey?id=none", &Value::Null).status, 404);
    let key = host.admin("CreateKey", &Value::Null).ok();
    let token = host.admin("CreateAdminToken", &json!({ "name": "t", "scope": ["*"] })).ok();
    assert_eq!(
        list_fields(host, json!({ "actor": "config" }), "detail"),
        [
            r#"accessKeyId="GK0123456789" secretAccessKey=(hidden)"#.to_owned(),
            format!("accessKeyId={}", key["accessKeyId"]),
            format!(r#"name="t" scope="*" id={}"#, token["id"]),
        ]
    );
}

#[test]
fn deleted_keys_and_tokens_are_listed_with_their_names() {
    let host = &mut Host::new();
    let key = host.admin("CreateKey", &json!({ "name": "my \"tablet\"" })).ok();
    let key_id = key["accessKeyId"].as_str().unwrap();
    let token = host.admin("CreateAdminToken", &json!({ "name": "ci", "scope": ["*"] })).ok();
    let token_id = token["id"].as_str().unwrap();
    host.admin(&format!("DeleteKey?id={key_id}"), &Value::Null).ok();
    host.admin(&format!("DeleteAdminToken?id={token_id}"), &Value::Null).ok();
    assert_eq!(
        list_fields(host, json!({ "actor": "config", "limit": 2 }), "detail"),
        [
            format!(r#"keyName="my \"tablet\"" id="{key_id}""#),
            format!(r#"tokenName="ci" id="{token_id}""#),
        ]
    );
}

#[test]
fn a_bucket_without_a_global_alias_is_listed_by_its_local_or_last_name() {
    let host = &mut Host::new();
    let own = json!({ "localAlias": { "accessKeyId": "MKtest", "alias": "own" } });
    let bucket = host.admin("CreateBucket", &own).ok();
    let id = bucket["id"].as_str().unwrap();
    let quotas = json!({ "quotas": { "maxSize": null, "maxObjects": 5 } });
    host.admin(&format!("UpdateBucket?id={id}"), &quotas).ok();
    let filter = json!({ "bucket": id });
    assert_eq!(list_fields(host, filter.clone(), "bucket"), ["own", "own"]);
    host.admin("AddBucketAlias", &json!({ "bucketId": id, "globalAlias": "last" })).ok();
    host.admin(&format!("DeleteBucket?id={id}"), &Value::Null).ok();
    assert_eq!(list_fields(host, filter, "bucket"), ["own", "last", "last", "last"]);
}

#[test]
fn hashes_of_blocks_and_objects_are_not_taken_for_secrets() {
    let host = &mut Host::new();
    let name = "cd".repeat(32);
    assert_eq!(host.send(Req::put(&format!("/bucket/{name}"), "x".repeat(9000))).status, 200);
    let block = host.blocks().first().expect("a block").to_string();
    let hashes = json!({ "blockHashes": [block, "ab".repeat(32)] });
    host.admin("RetryBlockResync?node=self", &hashes).ok();
    let details = list_fields(host, json!({ "actor": "config" }), "detail").concat();
    assert!(details.contains(&format!(r#""{block}" blockHashes="abababab...""#)), "{details}");
    let link = json!({
        "bucketId": host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["id"],
        "key": name,
        "accessKeyId": "MKtest",
        "expiresInSecs": 60,
        "endpoint": "https://s3.example.org",
    });
    host.admin("CreateShareLink", &link).ok();
    assert_eq!(list_fields(host, json!({ "key": name }), "operation"), ["CreateShareLink"]);
}

#[test]
fn only_slow_uploads_are_recorded() {
    let host = &mut Host::new();
    host.send(Req::put("/bucket/fast", "x"));
    let mut put = host.begin(Req::put("/bucket/slow", "x"));
    put.run_until(host, "Commit");
    host.elapse(Duration::from_secs(2));
    while put.step(host) {}
    assert_eq!(
        list_fields(host, json!({ "kind": "slow" }), "operation bucket key actorId"),
        ["PutObject bucket slow MKtest"]
    );
}

#[test]
fn a_merged_history_has_no_holes_and_names_missing_nodes() {
    let answer = |times: [&str; 2], has_more| {
        let entries =
            times.map(|time| api::HistoryEntry { cursor: time.to_owned(), ..Default::default() });
        json!(api::ListHistoryResponse { entries: entries.into(), has_more, ..Default::default() })
    };
    let names = NodeNames::from_status(&single_node().1);
    for (is_shortened, limit, expected) in [(false, 4, "1234"), (false, 2, "34"), (true, 4, "234")]
    {
        let success = [
            ("a".into(), answer(["1", "3"], false)),
            ("b".into(), answer(["2", "4"], is_shortened)),
        ];
        let answers =
            api::PerNode { success: success.into(), error: [("c".into(), "down".into())].into() };
        let merged = crate::history::merge_answers(answers, limit, &names);
        let times: String = merged.entries.iter().map(|entry| &*entry.cursor).collect();
        assert_eq!((&*times, merged.has_more), (expected, expected.len() < 4));
        assert_eq!(merged.warnings, ["The entries of c are missing: down."]);
    }
}

#[test]
fn bucket_metrics_are_bounded_and_hide_names_from_strangers() {
    let host = &mut Host::new();
    host.send(Req::put("/bucket/a", "12345"));
    host.send(Req::get("/bucket/a").header("range", "bytes=0-2"));
    for number in 0..1000_u32 {
        let id = BucketId::from_slice(&mews_base::id::Hash::of(&number.to_be_bytes()).0[..16]);
        host.view.metrics.bucket(id.unwrap()).requests.increment();
    }
    let mut scrape = |shows_names| {
        let view = Arc::clone(&host.view);
        let page = Arc::new(std::sync::OnceLock::new());
        let slot = Arc::clone(&page);
        let mut task = host.start_task(mews_cluster::task::Task::new(
            "metrics",
            Seed::new([0; 32]),
            view,
            |cx| async move {
                let labels = crate::metric_labels::Labels { shows_names, ..Default::default() };
                slot.set(crate::bucket_metrics::format_samples(&cx, &labels).await.unwrap())
                    .unwrap();
            },
        ));
        while task.step(host) {}
        page.get().unwrap().clone()
    };
    let page = scrape(true);
    let values = page.lines().filter_map(|line| line.split_once("name=\"bucket\"} "));
    assert!(values.map(|(_, value)| value).eq(["5", "1", "2", "5", "3"]), "{page}");
    assert!(
        page.contains(&format!("{{id=\"other\",name=\"\"}} {}\n", 1001 - BUCKETS_MAX)),
        "{page}"
    );
    assert!(!scrape(false).contains("\"bucket\""));
}

#[test]
fn steps_record_the_names_of_their_nodes() {
    let id = ME.to_string();
    let choice = api::ChoiceResp {
        id: "second".to_owned(),
        kind: api::ChoiceKind::Replace,
        label: "Replace it".to_owned(),
        nodes: vec![id.clone(), "b".repeat(64)],
        ..Default::default()
    };
    let remedy = api::RemedyResp {
        problem: "down".to_owned(),
        summary: "office is down.".to_owned(),
        choices: vec![choice],
        ..Default::default()
    };
    let problem = json!({
        "code": "", "severity": "error", "subject": { "kind": "node" },
        "since": "", "seen": "", "advice": "", "remedy": remedy,
    });
    let mut status = cluster::get_status(&single_node().1);
    status.nodes[0].hostname = Some("office".to_owned());
    status.problems = vec![serde_json::from_value(problem).unwrap()];
    let describe = |body| crate::history::change::describe_step(&status, &body);
    assert_eq!(describe(json!({ "node": id })), [r#"nodeName="office""#]);
    assert_eq!(
        describe(json!({ "problem": "down", "choice": "second" })),
        [
            r#"choiceKind="replace""#,
            r#"nodeName="office""#,
            r#"nodeName="bbbbbbbbbbbbbbbb""#,
            r#"answer="Replace it""#,
            r#"summary="office is down.""#,
        ]
    );
}
