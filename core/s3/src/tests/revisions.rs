//! A write of a setting that names a revision never replaces another one.

use mews_base::seed::Seed;
use mews_core::testing::{Req, cluster::Cluster};
use serde_json::{Value, json};

const IF_REVISION: &str = "x-mews-if-revision";

fn read_info(cluster: &mut Cluster) -> Value {
    cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok()
}

fn read_revision(cluster: &mut Cluster, setting: &str) -> String {
    let line = format!("GET {}?{setting}", read_info(cluster)["id"].as_str().unwrap());
    let reply = cluster.object_request(0, &line, "token", b"");
    reply.header("x-mews-revision").expect("a revision").to_owned()
}

fn put_expiry(days: usize) -> Req {
    let expiry = format!("<Expiration><Days>{days}</Days></Expiration>");
    Req::put_lifecycle(&format!("<Rule><Filter/><Status>Enabled</Status>{expiry}</Rule>"))
}

fn put_policy(number: usize) -> Req {
    let resource = format!("arn:aws:s3:::bucket/{number}");
    let statement = json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource });
    Req::put(
        "/bucket?policy",
        json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string(),
    )
}

#[test]
fn outdated_document_is_refused_even_by_a_node_that_missed_the_change() {
    for (setting, [first, second]) in
        [("lifecycle", [1, 2].map(put_expiry)), ("policy", [1, 2].map(put_policy))]
    {
        let mut cluster = Cluster::replicated(3);
        let unset = read_revision(&mut cluster, setting);
        cluster.set_down(&[2]);
        assert!(cluster.send(0, first.header(IF_REVISION, &unset)).status < 300);
        cluster.set_down(&[]);
        let delete = Req::new("DELETE", &format!("/bucket?{setting}"));
        for req in [second, delete.clone()] {
            assert_eq!(
                cluster.send(2, req.header(IF_REVISION, &unset)).outcome(),
                "412 PreconditionFailed"
            );
        }
        let present = read_revision(&mut cluster, setting);
        assert_eq!(cluster.send(2, delete.header(IF_REVISION, present)).status, 204);
        assert_eq!(read_revision(&mut cluster, setting), unset);
    }
}

#[test]
fn exactly_one_of_concurrent_editors_succeeds_on_a_single_node() {
    for number in 0..20 {
        let mut seed = Seed::new([number; 32]);
        let mut cluster = Cluster::replicated(1);
        let revision = read_revision(&mut cluster, "lifecycle");
        let host = &mut cluster.hosts[0];
        let mut editors =
            [1, 2, 3].map(|days| host.begin(put_expiry(days).header(IF_REVISION, &revision)));
        while editors.iter().any(|editor| !editor.is_done()) {
            editors[seed.below(3) as usize].step(host);
        }
        // A finished task may still have its response in the queue.
        for editor in &mut editors {
            while editor.step(host) {}
        }
        let stored = host.send(Req::get("/bucket?lifecycle"));
        let expected = ["1", "2", "3"]
            .map(|days| if stored.element("Days") == Some(days) { 200 } else { 412 });
        assert!(expected.contains(&200));
        assert_eq!(editors.map(|editor| editor.reply.status), expected, "seed {number}");
    }
}

#[test]
fn edit_that_is_replaced_right_after_its_commit_succeeds_on_a_single_node() {
    let mut cluster = Cluster::replicated(1);
    let revision = read_revision(&mut cluster, "lifecycle");
    let host = &mut cluster.hosts[0];
    let mut editor = host.begin(put_expiry(1).header(IF_REVISION, revision));
    editor.run_until(host, "Commit");
    editor.step(host);
    assert_eq!(host.send(put_expiry(2)).status, 200);
    while editor.step(host) {}
    assert_eq!(editor.reply.status, 200);
    assert_eq!(host.send(Req::get("/bucket?lifecycle")).element("Days"), Some("2"));
}

#[test]
fn update_of_a_bucket_with_an_outdated_revision_changes_nothing() {
    let mut cluster = Cluster::replicated(3);
    for mut change in [
        json!({ "corsRules": [{ "AllowedOrigin": ["*"], "AllowedMethod": ["GET"] }] }),
        json!({ "publicRead": { "enabled": true } }),
        json!({ "websiteAccess": { "enabled": true } }),
        json!({ "quotas": { "maxSize": 5 } }),
    ] {
        let before = read_info(&mut cluster);
        let update = format!("UpdateBucket?id={}", before["id"].as_str().unwrap());
        change["ifRevision"] = before["revision"].clone();
        let after = cluster.admin(1, &update, &change).ok();
        let outdated = json!({ "corsRules": [], "ifRevision": before["revision"] });
        assert_eq!(cluster.admin(2, &update, &outdated).error(), "409 OperationAborted");
        assert_eq!(read_info(&mut cluster), after);
    }
}
