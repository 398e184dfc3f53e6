//! The records of buckets and objects that backups read.

use std::collections::BTreeSet;

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_admin_api::api::{
    BucketRecord, HeaderRecord, ListBucketRecordsResponse, ListObjectRecordsResponse, ObjectRecord,
};
use mews_cluster::view::EncryptionKey;
use mews_core::testing::{Host, KEY_ID, Reply, Req, cluster::Cluster};
use mews_domain::{bucket::setting::BucketSetting, digest::md5};
use mews_store::{
    Table, Writer,
    table::{self, key, object::ObjectRow},
};
use serde_json::{Value, from_value, json};

use crate::record::{describe_object, order_versions};

const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></\
     ObjectLockConfiguration>";

fn send_ok(host: &mut Host, req: Req) -> Reply {
    let reply = host.send(req.with_md5());
    assert!(reply.status < 300, "{}", reply.text());
    reply
}

fn set_versioning(host: &mut Host, status: &str) {
    let body =
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    send_ok(host, Req::put("/bucket?versioning", body));
}

fn format_tags(value: &str) -> String {
    format!("<Tagging><TagSet><Tag><Key>k</Key><Value>{value}</Value></Tag></TagSet></Tagging>")
}

fn list_buckets(host: &mut Host, query: &str) -> ListBucketRecordsResponse {
    from_value(host.admin(&format!("ListBucketRecords{query}"), &Value::Null).ok()).unwrap()
}

fn only_bucket(host: &mut Host) -> BucketRecord {
    list_buckets(host, "").buckets.remove(0)
}

fn list_pages(host: &mut Host, query: &str) -> Vec<Vec<ObjectRecord>> {
    let first = format!("ListObjectRecords?bucketId={}{query}", only_bucket(host).id);
    let mut pages = Vec::new();
    let mut call = first.clone();
    loop {
        let page: ListObjectRecordsResponse =
            from_value(host.admin(&call, &Value::Null).ok()).unwrap();
        pages.push(page.versions);
        let Some(next) = page.next else { return pages };
        call = format!("{first}&after={next}");
    }
}

fn list_objects(host: &mut Host) -> Vec<ObjectRecord> {
    list_pages(host, "").concat()
}

#[test]
fn bucket_record_has_each_setting_as_s3_returns_it() {
    let mut host = Host::new();
    let config = &mut host.view_mut().config;
    config.encryption_keys = vec![EncryptionKey::new([9; 32])];
    config.webhooks = vec!["hook".to_owned()];
    assert!(only_bucket(&mut host).settings.is_empty());
    set_versioning(&mut host, "Enabled");
    let tags = format_tags("v");
    let documents = [
        ("object-lock", LOCK),
        ("tagging", &tags),
        (
            "cors",
            "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</\
             AllowedOrigin></CORSRule></CORSConfiguration>",
        ),
        (
            "lifecycle",
            "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>9</\
             Days></Expiration></Rule></LifecycleConfiguration>",
        ),
        (
            "encryption",
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
             <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></\
             ServerSideEncryptionConfiguration>",
        ),
        (
            "ownershipControls",
            "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></\
             OwnershipControls>",
        ),
        (
            "policy",
            r#"{"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::bucket/*"}]}"#,
        ),
        (
            "publicAccessBlock",
            "<PublicAccessBlockConfiguration><BlockPublicPolicy>true</BlockPublicPolicy></\
             PublicAccessBlockConfiguration>",
        ),
        (
            "website",
            "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></\
             WebsiteConfiguration>",
        ),
        (
            "notification",
            "<NotificationConfiguration><QueueConfiguration><Queue>arn:mews:webhook:::hook</Queue>\
             <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>",
        ),
    ];
    for (name, document) in documents {
        send_ok(&mut host, Req::put(&format!("/bucket?{name}"), document.to_owned()));
    }
    send_ok(&mut host, Req::put("/bucket?acl", "").header("x-amz-acl", "public-read"));
    let record = only_bucket(&mut host);
    assert_eq!(record.settings.len(), BucketSetting::list_documents().count());
    assert_eq!(record.settings["acl"], "public-read");
    for (name, document) in record.settings.iter().filter(|(name, _)| *name != "acl") {
        let target = format!("/bucket?{name}");
        assert_eq!(host.send(Req::get(&target)).text(), document, "{name}");
        send_ok(&mut host, Req::put(&target, document.clone()));
    }
    assert_eq!(only_bucket(&mut host), record);
}

#[test]
fn bucket_record_has_grants_quotas_and_no_secret() {
    let mut host = Host::new();
    let id = only_bucket(&mut host).id;
    host.add_key("MKother", "the secret of another key", false);
    host.add_key("MKstranger", "the secret of a stranger", false);
    let alias = json!({ "bucketId": id, "accessKeyId": "MKother", "localAlias": "mine" });
    host.admin("AddBucketAlias", &alias).ok();
    let grant = json!({ "bucketId": id, "accessKeyId": "MKother", "prefix": "a/", "permissions": { "read": true } });
    host.admin("AllowBucketKey", &grant).ok();
    let update = json!({ "quotas": { "maxSize": 7, "maxObjects": null }, "publicRead": { "enabled": true, "prefixes": ["p/"] } });
    host.admin(&format!("UpdateBucket?id={id}"), &update).ok();
    let expected = json!({
        "id": id, "globalAliases": ["bucket"], "maxSize": 7, "maxObjects": null,
        "publicPrefixes": ["p/"], "settings": {},
        "creator": { "accessKeyId": KEY_ID, "name": format!("key {KEY_ID}") },
        "grants": [
            {
                "accessKeyId": "MKother", "read": false, "write": false, "owner": false,
                "prefixes": [{ "prefix": "a/", "read": true, "write": false }], "localAliases": ["mine"],
            },
            { "accessKeyId": KEY_ID, "read": true, "write": true, "owner": true, "prefixes": [], "localAliases": [] },
        ],
    });
    assert_eq!(json!(only_bucket(&mut host)), expected);
}

#[test]
fn bucket_gets_only_one_creator() {
    let mut host = Host::new();
    let created = host.admin("CreateBucket", &json!({ "globalAlias": "restored" })).ok();
    let call = format!("UpdateBucket?id={}", created["id"].as_str().unwrap());
    let mut set_creator = |id: &str| {
        host.admin(&call, &json!({ "creator": { "accessKeyId": id, "name": "friend" } }))
    };
    assert!(set_creator(&"x".repeat(5000)).error().starts_with("400"));
    set_creator("MKfriend").ok();
    set_creator("MKfriend").ok();
    assert_eq!(set_creator("MKother").error(), "409 InvalidBucketState");
}

#[test]
fn bucket_records_come_in_pages_without_deleted_buckets() {
    let mut host = Host::new();
    let (_, row) = host.store.rows(Table::Bucket).next().unwrap();
    let row = row.to_vec();
    for number in 1..=1001_u128 {
        host.merge(Table::Bucket, &number.to_be_bytes(), row.clone());
    }
    send_ok(&mut host, Req::new("DELETE", "/bucket"));
    let first = list_buckets(&mut host, "");
    let second = list_buckets(&mut host, &format!("?after={}", first.next.unwrap()));
    assert_eq!((first.buckets.len(), second.buckets.len(), second.next), (1000, 1, None));
    assert_eq!(second.buckets[0].id, format!("{:032x}", 1001));
    assert_eq!(first.cluster_id.len(), 32);
}

#[test]
fn object_record_has_headers_tags_acl_and_encryption() {
    let mut host = Host::new();
    host.view_mut().config.encryption_keys = vec![EncryptionKey::new([9; 32])];
    let plain = Req::put("/bucket/a", "hello").header("content-type", "text/plain");
    let plain = plain.header("x-amz-meta-raw", b"\xff").header("x-amz-tagging", "k=v");
    send_ok(&mut host, plain.header("x-amz-acl", "public-read"));
    send_ok(&mut host, Req::put("/bucket/b", "x").header("x-amz-server-side-encryption", "AES256"));
    let prefix = "x-amz-server-side-encryption-customer";
    let hidden = Req::put("/bucket/c", "x")
        .header(&format!("{prefix}-algorithm"), "AES256")
        .header(&format!("{prefix}-key"), STANDARD.encode([5; 32]))
        .header(&format!("{prefix}-key-md5"), STANDARD.encode(md5(&[5; 32])));
    send_ok(&mut host, hidden);
    let [a, b, c] = &list_objects(&mut host)[..] else { panic!("three objects") };
    assert_eq!((a.size, &a.etag, &a.version_id), (5, &hex::encode(md5(b"hello")), &None));
    assert_eq!(a.headers["content-type"], HeaderRecord::Text("text/plain".to_owned()));
    assert_eq!(a.headers["x-amz-meta-raw"], HeaderRecord::Bytes(vec![0xff]));
    assert_eq!((&*a.tags["k"], a.acl.as_deref()), ("v", Some("public-read")));
    let checksum = a.checksum.as_ref().unwrap();
    let head = host.send(Req::get("/bucket/a").header("x-amz-checksum-mode", "ENABLED"));
    let name = format!("x-amz-checksum-{}", checksum.algorithm.to_lowercase());
    assert_eq!(head.header(&name), Some(&*checksum.value));
    assert_eq!((b.encryption.as_deref(), b.checksum.is_some()), (Some("SSE-S3"), true));
    assert_eq!((c.encryption.as_deref(), c.checksum.is_some()), (Some("SSE-C"), false));

    let block = "<PublicAccessBlockConfiguration><IgnorePublicAcls>true</IgnorePublicAcls></\
                 PublicAccessBlockConfiguration>";
    send_ok(&mut host, Req::put("/bucket?publicAccessBlock", block));
    assert_eq!(list_objects(&mut host)[0].acl, None);
}

/// Null versions that are current, oldest and in the middle, delete markers, and a deleted version.
fn host_with_versions() -> Host {
    let mut host = Host::new();
    let put = |host: &mut Host, keys: &[&str]| {
        let mut replies: Vec<_> = keys
            .iter()
            .map(|key| send_ok(host, Req::put(&format!("/bucket/{key}"), "x")))
            .collect();
        replies.pop().unwrap()
    };
    put(&mut host, &["a", "b", "d/1", "gone"]);
    send_ok(&mut host, Req::new("DELETE", "/bucket/gone"));
    set_versioning(&mut host, "Enabled");
    put(&mut host, &["b", "b", "c", "c", "c", "c", "c", "d/2", "e"]);
    set_versioning(&mut host, "Suspended");
    put(&mut host, &["c", "e"]);
    set_versioning(&mut host, "Enabled");
    let id = put(&mut host, &["c", "b"]).header("x-amz-version-id").unwrap().to_owned();
    send_ok(&mut host, Req::new("DELETE", &format!("/bucket/b?versionId={id}")));
    send_ok(&mut host, Req::new("DELETE", "/bucket/d/1"));
    host
}

#[test]
fn pages_of_any_size_have_the_versions_that_s3_lists() {
    let mut host = host_with_versions();
    let all = list_objects(&mut host);
    let listed = host.send(Req::get("/bucket?versions"));
    let keys: Vec<_> = all.iter().map(|record| &*record.key).collect();
    let ids: Vec<_> = all.iter().map(|it| it.version_id.as_deref().unwrap_or("null")).collect();
    assert_eq!((keys, ids), (listed.elements("Key"), listed.elements("VersionId")));
    assert_eq!((all.len(), all.iter().filter(|record| record.delete_marker).count()), (16, 1));
    for limit in 1..=all.len() {
        let pages = list_pages(&mut host, &format!("&limit={limit}"));
        assert!(pages.iter().all(|page| page.len() <= limit));
        assert_eq!(pages.concat(), all, "in pages of {limit}");
    }
    assert_eq!(list_pages(&mut host, "&prefix=d/&limit=1").concat(), all[11..14]);
}

#[test]
fn rows_in_memory_give_the_same_records_as_the_call() {
    let mut host = host_with_versions();
    let listed = list_objects(&mut host);
    let mut records = Vec::new();
    let (_, bucket) = host.store.rows(Table::Bucket).next().unwrap();
    let bucket = table::decode(Table::Bucket, bucket).unwrap();
    let rows: Vec<(Vec<u8>, bool, ObjectRow)> = (host.store.rows(Table::Object))
        .map(|(row_key, value)| {
            let current = key::current_of_version(row_key).filter(|_| key::is_version(row_key));
            let name = key::parse_object_key(current.as_deref().unwrap_or(row_key)).to_vec();
            (name, current.is_some(), table::decode(Table::Object, value).unwrap())
        })
        .collect();
    for name in rows.iter().map(|(name, ..)| name).collect::<BTreeSet<_>>() {
        let select = |wanted: bool| {
            let own = rows.iter().filter(move |row| (&row.0, row.1) == (name, wanted));
            own.map(|(.., row)| row)
        };
        let ordered = order_versions(select(false).next(), select(true).cloned().collect());
        records.extend(ordered.iter().map(|row| describe_object(name, row, &bucket)));
    }
    assert_eq!(records, listed);
}

#[test]
fn records_have_the_present_tags_and_lock_of_each_version() {
    let mut host = Host::new();
    send_ok(&mut host, Req::put("/bucket/null", "x"));
    set_versioning(&mut host, "Enabled");
    send_ok(&mut host, Req::put("/bucket?object-lock", LOCK));
    let old = send_ok(&mut host, Req::put("/bucket/a", "old"));
    let old = format!("/bucket/a?versionId={}&", old.header("x-amz-version-id").unwrap());
    send_ok(&mut host, Req::put("/bucket/a", "new").header("x-amz-object-lock-legal-hold", "ON"));
    let changes = [("/bucket/a?", "OFF"), (&old, "ON"), ("/bucket/null?", "ON")];
    for (year, (target, hold)) in (2040..).zip(changes) {
        let retention = format!(
            "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{year}-01-01T00:00:00Z</\
             RetainUntilDate></Retention>"
        );
        let hold = format!("<LegalHold><Status>{hold}</Status></LegalHold>");
        let tags = format_tags(&year.to_string());
        for (name, document) in [("retention", retention), ("legal-hold", hold), ("tagging", tags)]
        {
            send_ok(&mut host, Req::put(&format!("{target}{name}"), document));
        }
    }
    let describe = |record: &ObjectRecord| {
        let retention = record.retention.as_ref().unwrap();
        format!(
            "{} {:.4} {} {}",
            retention.mode, retention.until, record.legal_hold, record.tags["k"]
        )
    };
    let expected =
        ["GOVERNANCE 2040 false 2040", "GOVERNANCE 2041 true 2041", "GOVERNANCE 2042 true 2042"];
    for query in ["", "&limit=1"] {
        let records = list_pages(&mut host, query).concat();
        assert_eq!(records.iter().map(describe).collect::<Vec<_>>(), expected);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn a_page_needs_no_read_for_each_object_and_stays_small() {
    let mut host = Host::new();
    for number in 0..120 {
        let put = Req::put(&format!("/bucket/{number}"), "x");
        // Not UTF-8, so each byte takes four in JSON.
        send_ok(&mut host, put.header("content-disposition", [0xff; 8000]));
    }
    let pages = list_pages(&mut host, "");
    assert_eq!((pages.len(), pages.concat().len()), (2, 120));
    assert!(json!(pages[0]).to_string().len() < 4 << 20);
    let call = format!("ListObjectRecords?bucketId={}", only_bucket(&mut host).id);
    host.trace.clear();
    host.admin(&call, &Value::Null).ok();
    let reads = host.trace.iter().filter(|line| line.starts_with("Read"));
    assert_eq!(reads.count(), 3, "the bucket, its objects and its versions: {:?}", host.trace);
}

#[test]
fn a_damaged_row_fails_the_page_instead_of_looking_empty() {
    let mut host = Host::new();
    send_ok(&mut host, Req::put("/bucket/photo", "x"));
    let row_key = host.store.rows(Table::Object).next().unwrap().0.to_vec();
    host.store.put(Table::Object, &row_key, b"").unwrap();
    let call = format!("ListObjectRecords?bucketId={}", only_bucket(&mut host).id);
    let refused = host.admin(&call, &Value::Null);
    assert_eq!(refused.error(), "503 ServiceUnavailable");
    assert!(refused.json["message"].as_str().unwrap().contains("\"photo\""));
}

#[test]
fn pages_of_any_size_continue_past_a_damaged_row_on_request() {
    let mut host = Host::new();
    send_ok(&mut host, Req::put("/bucket/b", "x"));
    let row_key = host.store.rows(Table::Object).next().unwrap().0.to_vec();
    host.store.put(Table::Object, &row_key, b"").unwrap();
    send_ok(&mut host, Req::put("/bucket/a", "x"));
    send_ok(&mut host, Req::put("/bucket/c", "x"));
    for limit in 1..=3 {
        let listed = list_pages(&mut host, &format!("&skipDamaged=true&limit={limit}")).concat();
        assert_eq!(Vec::from_iter(listed.iter().map(|it| &it.key)), ["a", "c"]);
    }
    let first =
        format!("ListObjectRecords?skipDamaged=true&bucketId={}", only_bucket(&mut host).id);
    let amid_its_versions = format!("{first}&after={}.{}", hex::encode("b"), "ff".repeat(16));
    for call in [first, amid_its_versions] {
        assert_eq!(host.admin(&call, &Value::Null).ok()["damaged"], json!(["b"]));
    }
}

#[test]
fn records_need_a_quorum_and_include_writes_that_the_node_missed() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[2]);
    assert_eq!(cluster.send(0, Req::put("/bucket/a", "x")).status, 200);
    assert_eq!(
        cluster.send(0, Req::put("/bucket?tagging", format_tags("v")).with_md5()).status,
        204
    );
    cluster.set_down(&[0]);
    let bucket = cluster.admin(2, "ListBucketRecords", &Value::Null).ok()["buckets"][0].take();
    assert!(bucket["settings"]["tagging"].is_string());
    let call = format!("ListObjectRecords?bucketId={}", bucket["id"].as_str().unwrap());
    assert_eq!(cluster.admin(2, &call, &Value::Null).ok()["versions"][0]["key"], "a");
    cluster.set_down(&[0, 1]);
    for call in ["ListBucketRecords", &call] {
        assert_eq!(cluster.admin(2, call, &Value::Null).error(), "503 ServiceUnavailable");
    }
}

#[test]
fn parts_are_listed_while_their_version_exists() {
    let mut host = Host::new();
    host.view_mut().config.part_min = 1;
    let created = send_ok(&mut host, Req::new("POST", "/bucket/m?uploads"));
    let upload = format!("/bucket/m?uploadId={}", created.element("UploadId").unwrap());
    let parts = [(2, 1500), (7, 3)].map(|(number, len)| {
        let put = Req::put(&format!("{upload}&partNumber={number}"), vec![1; len]);
        let etag = send_ok(&mut host, put).header("etag").unwrap().to_owned();
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
    });
    let body = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.concat());
    send_ok(&mut host, Req::new("POST", &upload).body(body));
    set_versioning(&mut host, "Enabled");
    send_ok(&mut host, Req::put("/bucket/m", "whole"));
    let [whole, parted] = &list_objects(&mut host)[..] else { panic!("two versions") };
    let call = format!("ListObjectParts?bucketId={}&key=m&versionId=", only_bucket(&mut host).id);
    let list = |host: &mut Host, id: &str| host.admin(&format!("{call}{id}"), &Value::Null);
    assert_eq!(list(&mut host, "null").ok(), json!({ "etag": parted.etag, "sizes": [1500, 3] }));
    let id = whole.version_id.as_deref().unwrap();
    assert_eq!(list(&mut host, id).ok(), json!({ "etag": whole.etag, "sizes": [] }));
    send_ok(&mut host, Req::new("DELETE", "/bucket/m?versionId=null"));
    assert_eq!(list(&mut host, "null").error(), "404 NoSuchVersion");
    assert_eq!(list(&mut host, "x").error(), "400 InvalidRequest");
}

#[test]
fn wrong_parameters_and_deleted_buckets_are_refused() {
    let mut host = Host::new();
    let id = only_bucket(&mut host).id;
    let objects = format!("ListObjectRecords?bucketId={id}");
    let long = format!("prefix={}", "p".repeat(1025));
    for wrong in ["limit=0", "limit=1001", "limit=x", "after=x", "after=61.62", "after=.", &long] {
        let refused = host.admin(&format!("{objects}&{wrong}"), &Value::Null);
        assert_eq!(refused.error(), "400 InvalidRequest", "{wrong}");
    }
    assert_eq!(host.admin("ListBucketRecords?after=x", &Value::Null).error(), "400 InvalidRequest");
    send_ok(&mut host, Req::new("DELETE", "/bucket"));
    for call in [objects, format!("ListObjectParts?bucketId={id}&key=k&versionId=null")] {
        assert_eq!(host.admin(&call, &Value::Null).error(), "404 NoSuchBucket");
    }
}
