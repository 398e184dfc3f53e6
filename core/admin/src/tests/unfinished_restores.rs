//! The warning about a bucket with the marks of a restore, and the answer that keeps the bucket.

use mews_core::testing::{Req, cluster::Cluster};
use mews_domain::bucket::mark;
use serde_json::{Value, json};

fn list_warnings(cluster: &mut Cluster, at: usize) -> Vec<Value> {
    let status = cluster.admin(at, "GetClusterStatus", &Value::Null).ok();
    let mut problems = status["problems"].as_array().unwrap().clone();
    problems.retain(|problem| problem["code"] == "unfinished-restore");
    problems
}

/// Returns the ID of the new bucket.
fn create_bucket(cluster: &mut Cluster, name: &str) -> String {
    let created = cluster.admin(0, "CreateBucket", &json!({ "globalAlias": name })).ok();
    created["id"].as_str().unwrap().to_owned()
}

fn add_alias(cluster: &mut Cluster, id: &str, alias: &str) {
    cluster.admin(0, "AddBucketAlias", &json!({ "bucketId": id, "globalAlias": alias })).ok();
}

#[test]
fn a_marked_bucket_is_a_warning_until_the_operator_keeps_it() {
    for nodes in [1, 3] {
        let cluster = &mut Cluster::replicated(nodes);
        let id = create_bucket(cluster, "videos");
        add_alias(cluster, &id, &mark::build_creation_mark("videos"));
        let [problem] = &list_warnings(cluster, nodes - 1)[..] else { panic!("one warning") };
        assert_eq!(problem["severity"], "warning");
        assert!(problem["seen"].as_str().unwrap().contains("bucket videos"), "{problem}");
        assert_eq!(problem["remedy"]["choices"][0]["command"], "mews restore FOLDER OPTIONS");
        let records = cluster.admin(0, "ListBucketRecords", &Value::Null).ok();
        assert_eq!(records["doubts"], json!([]));

        let problem = &list_warnings(cluster, 0)[0]["remedy"]["problem"];
        let mut answer = json!({ "problem": problem, "choice": "keepBucket" });
        answer["state"] = cluster.admin(0, "ApplyRemedy", &answer).ok()["state"].clone();
        // Another restore begins after the plan was shown.
        add_alias(cluster, &id, &mark::build_copy_mark(&id, "all"));
        assert_eq!(cluster.admin(0, "ApplyRemedy", &answer).status, 409);
        answer["state"] = Value::Null;
        answer["state"] = cluster.admin(0, "ApplyRemedy", &answer).ok()["state"].clone();
        cluster.admin(0, "ApplyRemedy", &answer).ok();
        assert_eq!(list_warnings(cluster, nodes - 1), [Value::Null; 0]);
        let info = cluster.admin(0, &format!("GetBucketInfo?id={id}"), &Value::Null).ok();
        assert_eq!(info["globalAliases"], json!(["videos"]));
    }
}

#[test]
fn the_repetition_names_the_folder_of_the_only_reported_backup() {
    let cluster = &mut Cluster::replicated(1);
    let id = create_bucket(cluster, "videos");
    add_alias(cluster, &id, &mark::build_copy_mark(&id, "all"));
    for (name, folder, known) in [
        ("nas:/my usb", "'/my usb'", "/my usb on nas)"),
        ("nas:/my usb for videos", "'/my usb'", "/my usb on nas)"),
        ("pc:/other", "FOLDER", "/my usb on nas, /other on pc)"),
    ] {
        cluster.admin(0, "ReportBackup", &json!({ "name": name, "objects": 1, "bytes": 1 })).ok();
        let choice = &list_warnings(cluster, 0)[0]["remedy"]["choices"][0];
        assert_eq!(choice["command"], format!("mews restore {folder} OPTIONS"));
        assert!(choice["label"].as_str().unwrap().ends_with(known), "{choice}");
    }
}

#[test]
fn a_bucket_without_a_name_cannot_be_kept() {
    let cluster = &mut Cluster::replicated(1);
    let id = create_bucket(cluster, &mark::build_access_mark("videos"));
    add_alias(cluster, &id, &mark::build_creation_mark("videos"));
    let problem = &list_warnings(cluster, 0)[0]["remedy"]["problem"];
    let answer = json!({ "problem": problem, "choice": "keepBucket" });
    assert_eq!(cluster.admin(0, "ApplyRemedy", &answer).status, 400);
}

#[test]
fn clients_neither_see_marks_nor_raise_the_warning() {
    let cluster = &mut Cluster::replicated(1);
    let name = mark::build_creation_mark("videos");
    assert_eq!(cluster.send(0, Req::put(&format!("/{name}"), "")).status, 200);
    assert_eq!(list_warnings(cluster, 0), [Value::Null; 0]);

    let info = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let id = info["id"].as_str().unwrap();
    add_alias(cluster, id, &mark::build_copy_mark(id, "all"));
    assert_eq!(cluster.send(0, Req::get("/")).elements("Name"), ["bucket", &name]);
}
