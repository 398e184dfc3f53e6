//! Whether a bucket is public, and how to close it.

use std::time::Duration;

use mews_cluster::job::Job;
use mews_core::testing::{Host, Req, cluster::Cluster};
use serde_json::{Value, json};

use super::buckets::get_bucket_id;

fn update_bucket(host: &mut Host, change: Value) -> Value {
    let call = format!("UpdateBucket?id={}", get_bucket_id(host, "bucket"));
    host.admin(&call, &change).ok()
}

/// The settings that open the bucket, on which GetBucketInfo and ListBuckets agree.
fn list_public_settings(host: &mut Host) -> Vec<String> {
    let public =
        host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["publicAccess"].take();
    assert_eq!(host.admin("ListBuckets", &Value::Null).ok()[0]["publicAccess"], public);
    let openings = public["openings"].as_array().expect("a list");
    assert_eq!(public["isPublic"], !openings.is_empty());
    openings.iter().map(|each| each["setting"].as_str().expect("a name").to_owned()).collect()
}

fn policy_statement(effect: &str, action: &str) -> Value {
    json!({ "Effect": effect, "Principal": "*", "Action": action, "Resource": "arn:aws:s3:::bucket/*" })
}

fn fully_public_host() -> Host {
    let mut host = Host::new();
    assert_eq!(list_public_settings(&mut host), [""; 0]);
    assert_eq!(
        host.send(Req::put("/bucket/k", "x").header("x-amz-acl", "public-read")).status,
        200
    );
    update_bucket(
        &mut host,
        json!({ "publicRead": { "enabled": true }, "websiteAccess": { "enabled": true } }),
    );
    assert_eq!(
        host.send(Req::put("/bucket?acl", "").header("x-amz-acl", "public-read")).status,
        200
    );
    let statements =
        [policy_statement("Allow", "s3:GetObject"), policy_statement("Deny", "s3:DeleteObject")];
    let policy = json!({ "Statement": statements }).to_string();
    assert_eq!(host.send(Req::put("/bucket?policy", policy)).status, 204);
    assert_eq!(list_public_settings(&mut host), ["prefixes", "policy", "acl", "website"]);
    host
}

#[test]
fn answer_names_the_option_that_overrides_a_public_setting() {
    let mut cluster = Cluster::replicated(1);
    cluster.hosts[0].view_mut().config.allow_public_access = true;
    let query = "GetBucketInfo?globalAlias=bucket";
    let id = cluster.admin(0, query, &Value::Null).ok()["id"].as_str().unwrap().to_owned();
    let change = json!({ "publicRead": { "enabled": true }, "websiteAccess": { "enabled": true } });
    let saved = cluster.admin(0, &format!("UpdateBucket?id={id}"), &change).ok();
    assert_eq!(saved["publicAccess"]["overridden"], Value::Null);
    cluster.hosts[0].view_mut().config.allow_public_access = false;
    let reason = "the configuration of this node has allow_public_access = false";
    assert_eq!(
        cluster.admin(0, query, &Value::Null).ok()["publicAccess"]["overridden"],
        json!([
            { "setting": "prefixes", "reason": format!("{reason}; but every access key has this access") },
            { "setting": "website", "reason": reason },
        ])
    );
}

#[test]
fn closing_a_bucket_ends_every_public_access_and_keeps_denials() {
    let mut host = fully_public_host();
    let info = update_bucket(&mut host, json!({ "closePublicAccess": true }));
    assert_eq!(
        info["publicAccess"],
        json!({ "isPublic": false, "openings": [], "objectAcls": false })
    );
    for target in ["/bucket", "/bucket/k"] {
        assert_eq!(host.send(Req::get(target).anonymous()).status, 403, "{target}");
    }
    assert_eq!(host.send_web(Req::get("/k").host("bucket")).status, 404);
    let policy: Value =
        serde_json::from_slice(&host.send(Req::get("/bucket?policy")).body).expect("JSON");
    assert_eq!(policy, json!({ "Statement": [policy_statement("Deny", "s3:DeleteObject")] }));
}

#[test]
fn settings_without_an_effect_do_not_make_a_bucket_public() {
    let mut host = fully_public_host();
    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</\
                 RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    assert_eq!(host.send(Req::put("/bucket?publicAccessBlock", block)).status, 200);
    assert_eq!(list_public_settings(&mut host), ["acl"]);
    host.view_mut().config.allow_public_access = false;
    assert_eq!(list_public_settings(&mut host), [""; 0]);
}

/// The texts of the bucket's ways, on which the three calls about buckets agree.
fn list_ways(host: &mut Host) -> Vec<String> {
    let ways = host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["ways"].take();
    for call in ["ListBuckets", "ListBucketsInfo"] {
        assert_eq!(host.admin(call, &Value::Null).ok()[0]["ways"], ways, "{call}");
    }
    let ways = ways.as_array().expect("a list").iter().filter(|it| it["setting"] != "objectAcl");
    ways.map(|way| way["text"].as_str().expect("a text").to_owned()).collect()
}

fn list_ways_of_key(host: &mut Host, id: &str) -> Vec<String> {
    let key = host.admin(&format!("GetKeyInfo?id={id}&showWays=true"), &Value::Null).ok();
    assert_eq!(key["buckets"], json!([]), "a way is no permission");
    let ways = key["ways"].as_array().expect("a list").iter();
    ways.map(|it| format!("{}: {}", it["globalAliases"][0], it["way"]["text"]).replace('"', ""))
        .collect()
}

fn put_policy(host: &mut Host, statements: &[Value]) {
    let policy = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
    assert_eq!(host.send(Req::put("/bucket?policy", policy)).status, 204);
}

fn allow_reads(principal: &str, keys: &str) -> Value {
    let principal = json!({ "AWS": format!("arn:aws:iam:::{principal}") });
    let resource = format!("arn:aws:s3:::bucket/{keys}");
    json!({
        "Effect": "Allow", "Principal": principal, "Action": "s3:GetObject", "Resource": resource,
    })
}

#[test]
fn key_that_reads_by_a_policy_is_shown_with_its_bucket() {
    let mut host = Host::new();
    for id in ["developer", "lawyer", "leaver"] {
        let key =
            json!({ "accessKeyId": id, "secretAccessKey": "a-long-enough-secret", "name": id });
        host.admin("ImportKey", &key).ok();
    }
    let home = allow_reads("root", "home/${aws:username}/*");
    put_policy(
        &mut host,
        &[allow_reads("user/developer", "src/*"), allow_reads("user/leaver", "*"), home],
    );
    host.admin("DeleteKey?id=leaver", &Value::Null).ok();
    let homes = "the policy lets every access key read home/${aws:username}/*";
    assert_eq!(
        list_ways(&mut host),
        [homes, "the policy lets key developer (developer) read src/*"]
    );
    let homes = format!("bucket: {homes}");
    assert_eq!(
        list_ways_of_key(&mut host, "developer"),
        [&homes, "bucket: the policy lets this key read src/*"]
    );
    assert_eq!(list_ways_of_key(&mut host, "lawyer"), [homes]);
    let plain = host.admin("GetKeyInfo?id=developer", &Value::Null).ok();
    assert_eq!(plain.get("ways"), None, "only `showWays` reads all buckets");
}

#[test]
fn ways_show_the_access_of_a_bucket_that_is_not_public() {
    let mut host = Host::new();
    host.view_mut().config.trusted_proxies = Some(Vec::new());
    let mut office = policy_statement("Allow", "s3:GetObject");
    office["Condition"] = json!({ "IpAddress": { "aws:SourceIp": "10.0.0.0/8" } });
    put_policy(&mut host, &[office]);
    update_bucket(&mut host, json!({ "closePublicAccess": true }));
    assert_eq!(list_public_settings(&mut host), [""; 0]);
    assert_eq!(
        list_ways(&mut host),
        ["the policy lets everybody read all objects, with conditions or exceptions"]
    );

    assert_eq!(host.send(Req::new("DELETE", "/bucket?policy")).status, 204);
    update_bucket(&mut host, json!({ "publicRead": { "enabled": true, "prefixes": ["web/"] } }));
    host.view_mut().config.allow_public_access = false;
    assert_eq!(list_public_settings(&mut host), [""; 0]);
    assert_eq!(list_ways(&mut host), ["public read access lets every access key read web/*"]);
}

#[test]
fn bucket_info_has_the_default_retention() {
    let mut host = Host::new();
    update_bucket(&mut host, json!({ "versioning": "Enabled" }));
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
                <DefaultRetention><Mode>GOVERNANCE</Mode><Years>10</Years></DefaultRetention>\
                </Rule></ObjectLockConfiguration>";
    assert_eq!(host.send(Req::put("/bucket?object-lock", lock).with_md5()).status, 200);
    let info = host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    assert_eq!(
        info["defaultRetention"],
        json!({ "mode": "GOVERNANCE", "days": null, "years": 10 })
    );
}

#[test]
fn public_read_without_prefixes_keeps_the_present_ones() {
    let mut host = Host::new();
    for (change, prefixes) in [
        (json!({ "enabled": true, "prefixes": ["open/"] }), json!(["open/"])),
        (json!({ "enabled": true }), json!(["open/"])),
        (json!({ "enabled": true, "prefixes": null }), json!(["open/"])),
        (json!({ "enabled": true, "prefixes": [] }), json!([])),
    ] {
        let bucket = update_bucket(&mut host, json!({ "publicRead": change }));
        assert_eq!(bucket["publicRead"], json!({ "enabled": true, "prefixes": prefixes }));
    }
}

#[test]
fn node_without_trusted_proxies_soon_reports_a_policy_that_needs_the_address() {
    let mut cluster = Cluster::replicated(2);
    let list_reports = |cluster: &mut Cluster, node: usize| {
        cluster.elapse(Duration::from_mins(1));
        cluster.run(node, Job::Watch);
        let problems = cluster.hosts[node].problems.iter();
        let reports = problems.filter(|problem| problem.code == "unknown-client-address");
        reports.cloned().collect::<Vec<_>>()
    };
    cluster.hosts[0].view_mut().config.trusted_proxies = Some(Vec::new());
    assert_eq!(list_reports(&mut cluster, 1), []);

    let mut statement = policy_statement("Allow", "s3:GetObject");
    statement["Condition"] = json!({ "IpAddress": { "aws:SourceIp": "10.0.0.0/8" } });
    let policy = json!({ "Statement": statement }).to_string();
    assert_eq!(cluster.send(0, Req::put("/bucket?policy", policy)).status, 204);
    assert_eq!(list_reports(&mut cluster, 0), []);
    let reports = list_reports(&mut cluster, 1);
    let [report] = &reports[..] else { panic!("{reports:?}") };
    assert!(!report.is_local, "the status of other nodes must name this one");
    assert!(report.seen.ends_with(": bucket.") && report.advice.contains("trusted_proxies"));

    cluster.hosts[1].view_mut().config.trusted_proxies = Some(Vec::new());
    assert_eq!(list_reports(&mut cluster, 1), []);
}
