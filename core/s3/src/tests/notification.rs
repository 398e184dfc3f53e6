//! Notification configuration, and the events of each operation.

use mews_core::testing::{Host, Req};
use mews_job::{Job, events};
use mews_store::{
    Table,
    events::{QUEUE_MAX, QueueRow, queue_key},
    table,
};
use serde_json::{Value, json};

use super::put_ok;

pub(super) fn setup_host() -> Host {
    let mut host = Host::new();
    host.view_mut().config.webhooks = vec!["photos".to_owned(), "other".to_owned()];
    host
}

pub(super) fn put_rules(host: &mut Host, rules: &str) -> String {
    let document = format!("<NotificationConfiguration>{rules}</NotificationConfiguration>");
    host.send(Req::put("/bucket?notification", document)).outcome()
}

pub(super) fn rule_xml(arn: &str, events: &[&str], filter: &str) -> String {
    let events: String = events.iter().map(|event| format!("<Event>{event}</Event>")).collect();
    format!("<QueueConfiguration><Queue>{arn}</Queue>{events}{filter}</QueueConfiguration>")
}

pub(super) fn filter_xml(prefix: &str, suffix: &str) -> String {
    format!(
        "<Filter><S3Key><FilterRule><Name>Prefix</Name><Value>{prefix}</Value></FilterRule>\
         <FilterRule><Name>suffix</Name><Value>{suffix}</Value></FilterRule></S3Key></Filter>"
    )
}

const ARN: &str = "arn:mews:webhook:::photos";
pub(super) const MINIO_ARN: &str = "arn:minio:sqs::photos:webhook";
pub(super) const CREATED: &str = "s3:ObjectCreated:*";
const ALL_EVENTS: [&str; 3] = [CREATED, "s3:ObjectRemoved:*", "s3:LifecycleExpiration:*"];

/// Delivers all events, and returns their documents.
fn deliver_events(host: &mut Host) -> Vec<Value> {
    host.run(Job::Events);
    assert_eq!(host.count(Table::Event), 0);
    let all = std::mem::take(&mut host.webhook_events);
    all.iter().map(|text| serde_json::from_str(text).expect("JSON")).collect()
}

/// The names and keys of all events.
fn deliver_event_names(host: &mut Host) -> Vec<String> {
    let mut events: Vec<String> = deliver_events(host)
        .iter()
        .map(|event| {
            let record = &event["Records"][0];
            let text = |value: &Value| value.as_str().unwrap_or("none").to_owned();
            format!("{} {}", text(&record["eventName"]), text(&record["s3"]["object"]["key"]))
        })
        .collect();
    events.sort_unstable();
    events
}

#[test]
fn notification_configuration_is_set_read_and_deleted() {
    let mut host = setup_host();
    let rules = "<TopicConfiguration><Id>a</Id><Topic>arn:aws:sns:eu-west-1:123456789012:other</\
                 Topic><Event>s3:ObjectRemoved:Delete</Event></TopicConfiguration>";
    let second = rule_xml(MINIO_ARN, &[CREATED], &filter_xml("a/", ".jpg"));
    assert_eq!(put_rules(&mut host, &format!("{rules}{second}")), "200");
    let read = host.send(Req::get("/bucket?notification")).text().to_owned();
    assert!(read.contains(rules), "{read}");
    assert!(
        read.contains(
            "<Queue>arn:minio:sqs::photos:webhook</Queue><Event>s3:ObjectCreated:*</Event><Filter>\
             <S3Key><FilterRule><Name>prefix</Name><Value>a/</Value></FilterRule><FilterRule>\
             <Name>suffix</Name><Value>.jpg</Value>"
        ),
        "{read}"
    );
    assert_eq!(put_rules(&mut host, &rule_xml(ARN, &[CREATED; 33], "")), "400 MalformedXML");
    assert_eq!(put_rules(&mut host, ""), "200");
    let read = host.send(Req::get("/bucket?notification")).text().to_owned();
    assert!(read.ends_with("/doc/2006-03-01/\"/>"), "{read}");
    let tests = deliver_events(&mut host);
    let tests: Vec<_> = tests.iter().map(|test| &test["Event"]).collect();
    assert_eq!(tests, ["s3:TestEvent"], "none for the ARN of MinIO");
}

#[test]
fn invalid_notification_configurations_are_refused() {
    let mut host = setup_host();
    let one = |arn: &str, event: &str| rule_xml(arn, &[event], "");
    let two = |a: &str, b: &str| {
        format!("{}{}", rule_xml(ARN, &[CREATED], a), rule_xml(ARN, &["s3:ObjectCreated:Put"], b))
    };
    for (rules, outcome) in [
        (one("arn:mews:webhook:::unknown", CREATED), "400 InvalidArgument"),
        (one("photos", CREATED), "400 InvalidArgument"),
        (one("https://example.org/", CREATED), "400 InvalidArgument"),
        (one(ARN, "s3:ObjectAccessed:*"), "400 InvalidArgument"),
        (one(ARN, "s3:ObjectTagging:Put"), "400 InvalidArgument"),
        (one(ARN, "s3:*"), "400 InvalidArgument"),
        (rule_xml(ARN, &[], ""), "400 MalformedXML"),
        (
            "<QueueConfiguration><Event>s3:ObjectCreated:*</Event></QueueConfiguration>".to_owned(),
            "400 MalformedXML",
        ),
        ("<EventBridgeConfiguration/>".to_owned(), "501 NotImplemented"),
        ("<Unknown/>".to_owned(), "501 NotImplemented"),
        (
            rule_xml(ARN, &[CREATED], &filter_xml("a", "b").replace("Prefix", "Tag")),
            "400 InvalidArgument",
        ),
        (
            rule_xml(ARN, &[CREATED], &filter_xml("a", "b").replace("Prefix", "Suffix")),
            "400 InvalidArgument",
        ),
        (two("", ""), "400 InvalidArgument"),
        (two(&filter_xml("a", ".jpg"), &filter_xml("ab", "g")), "400 InvalidArgument"),
        (two(&filter_xml("a+b", ""), &filter_xml("a%20", "")), "400 InvalidArgument"),
        (two(&filter_xml("a", ".jpg"), &filter_xml("ab", ".png")), "200"),
        (two(&filter_xml("a", ""), &filter_xml("b", "")), "200"),
    ] {
        assert_eq!(put_rules(&mut host, &rules), outcome, "{rules}");
    }
}

#[test]
fn each_create_and_delete_operation_emits_its_event() {
    let mut host = setup_host();
    assert_eq!(put_rules(&mut host, &rule_xml(ARN, &ALL_EVENTS, &filter_xml("a", ""))), "200");
    deliver_events(&mut host);
    let after = |host: &mut Host, req: Req, outcome: &str| {
        let reply = host.send(req);
        assert_eq!(reply.outcome(), outcome, "{}", reply.text());
        deliver_event_names(host).join(", ")
    };
    let host = &mut host;
    let copy = |to: &str| Req::put(to, "").header("x-amz-copy-source", "/bucket/a");
    assert_eq!(after(host, Req::put("/bucket/a", "x"), "200"), "ObjectCreated:Put a");
    assert_eq!(after(host, Req::put("/bucket/b", "x"), "200"), "", "another prefix");
    let blocks = Req::put("/bucket/a%20b/%C3%BC+", vec![7; 3500]);
    assert_eq!(after(host, blocks, "200"), "ObjectCreated:Put a+b/%C3%BC%2B");
    let only_new = |key: &str| Req::put(key, "x").header("if-none-match", "*");
    assert_eq!(after(host, only_new("/bucket/ac"), "200"), "ObjectCreated:Put ac");
    assert_eq!(after(host, only_new("/bucket/ac"), "412 PreconditionFailed"), "");
    assert_eq!(after(host, copy("/bucket/ad"), "200"), "ObjectCreated:Copy ad");
    let onto_itself = copy("/bucket/a").header("x-amz-metadata-directive", "REPLACE");
    assert_eq!(after(host, onto_itself, "200"), "ObjectCreated:Copy a");
    assert_eq!(after(host, Req::new("DELETE", "/bucket/ad"), "204"), "ObjectRemoved:Delete ad");
    assert_eq!(after(host, Req::new("DELETE", "/bucket/ad"), "204"), "", "it was gone");
    let keys =
        "<Object><Key>ac</Key></Object><Object><Key>b</Key></Object><Object><Key>ax</Key></Object>";
    let many =
        Req::new("POST", "/bucket?delete").body(format!("<Delete>{keys}</Delete>")).with_md5();
    assert_eq!(after(host, many, "200"), "ObjectRemoved:Delete ac");
    let upload = host
        .send(Req::new("POST", "/bucket/am?uploads"))
        .element("UploadId")
        .expect("an ID")
        .to_owned();
    let part = host.send(Req::put(&format!("/bucket/am?partNumber=1&uploadId={upload}"), "x"));
    let etag = part.header("etag").expect("a tag").to_owned();
    let listed = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></\
         CompleteMultipartUpload>"
    );
    let complete = Req::new("POST", &format!("/bucket/am?uploadId={upload}")).body(listed);
    let created = "ObjectCreated:CompleteMultipartUpload am";
    assert_eq!(after(host, complete.clone(), "200"), created);
    assert_eq!(after(host, complete, "200"), "", "the answer is repeated, the event is not");
}

#[test]
fn events_in_versioned_buckets_carry_version_ids() {
    let mut host = setup_host();
    let status = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    put_ok(&mut host, "/bucket?versioning", status);
    assert_eq!(put_rules(&mut host, &rule_xml(ARN, &ALL_EVENTS, "")), "200");
    deliver_events(&mut host);
    let first = host.send(Req::put("/bucket/k", "x"));
    let first = first.header("x-amz-version-id").expect("an ID").to_owned();
    let marker = host.send(Req::new("DELETE", "/bucket/k"));
    let marker = marker.header("x-amz-version-id").expect("an ID").to_owned();
    for id in [&marker, &first] {
        let target = format!("/bucket/k?versionId={id}");
        assert_eq!(host.send(Req::new("DELETE", &target)).outcome(), "204");
    }
    let mut found = deliver_events(&mut host);
    found.sort_by_key(|event| event["Records"][0]["s3"]["object"]["sequencer"].to_string());
    let found: Vec<_> = found
        .iter()
        .map(|event| {
            let record = &event["Records"][0];
            let version = record["s3"]["object"]["versionId"].as_str().unwrap_or_default();
            (record["eventName"].as_str().unwrap_or_default(), version)
        })
        .collect();
    let expected = [
        ("ObjectCreated:Put", &first[..]),
        ("ObjectRemoved:DeleteMarkerCreated", &marker),
        ("ObjectRemoved:Delete", &marker),
        ("ObjectRemoved:Delete", &first),
    ];
    assert_eq!(found, expected);
}

#[test]
fn lifecycle_expiration_emits_an_event() {
    let mut host = setup_host();
    let rules =
        "<Rule><Prefix/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>";
    assert_eq!(host.send(Req::put_lifecycle(rules)).outcome(), "200");
    assert_eq!(put_rules(&mut host, &rule_xml(ARN, &ALL_EVENTS, "")), "200");
    put_ok(&mut host, "/bucket/k", "x");
    deliver_events(&mut host);
    host.elapse(std::time::Duration::from_hours(3 * 24));
    host.run(Job::Lifecycle);
    assert_eq!(deliver_event_names(&mut host), ["LifecycleExpiration:Delete k"]);
}

#[test]
fn event_json_matches_the_golden_file() {
    let mut host = setup_host();
    let rules = rule_xml(ARN, &ALL_EVENTS, "").replace("<Queue>", "<Id>rule</Id><Queue>");
    assert_eq!(put_rules(&mut host, &rules), "200");
    deliver_events(&mut host);
    put_ok(&mut host, "/bucket/red%20flower.jpg", "x");
    let mut found = deliver_events(&mut host).remove(0);
    // These depend on what else the node has done.
    for path in [
        "eventTime",
        "responseElements/x-amz-request-id",
        "s3/bucket/ownerIdentity/principalId",
        "s3/object/sequencer",
    ] {
        let value = found.pointer_mut(&format!("/Records/0/{path}")).expect("it is there");
        let text = value.as_str().expect("a text");
        *value = format!("{} characters", text.len()).into();
    }
    let found = serde_json::to_string_pretty(&found).expect("JSON");
    mews_golden::check("testdata/s3/event.json", &format!("{found}\n"));
}

/// The number of dropped events.
fn count_dropped(host: &mut Host) -> u64 {
    let state = |cx| async move { events::read_state(&cx, "photos").await };
    let (queue, state) = host.run_flow(state).expect("the database answers");
    queue.dropped + state.expired
}

#[test]
fn unreachable_webhook_does_not_block_writes() {
    let mut host = setup_host();
    assert_eq!(put_rules(&mut host, &rule_xml(ARN, &ALL_EVENTS, "")), "200");
    deliver_events(&mut host);
    host.faults.webhook = Some("connection refused".to_owned());
    put_ok(&mut host, "/bucket/old", "x");
    host.run(Job::Events);
    assert_eq!((host.count(Table::Event), count_dropped(&mut host)), (1, 0));
    host.elapse(std::time::Duration::from_hours(4 * 24));
    // The first round begins behind the event that has failed.
    host.run(Job::Events);
    host.run(Job::Events);
    assert_eq!((host.count(Table::Event), count_dropped(&mut host)), (0, 1), "too old");
    let full = QueueRow { waiting: QUEUE_MAX, dropped: 0 };
    host.merge(Table::Meta, &queue_key("photos"), table::encode(&full));
    put_ok(&mut host, "/bucket/new", "x");
    assert_eq!((host.count(Table::Event), count_dropped(&mut host)), (0, 2), "no room");
}

#[test]
fn failed_test_event_is_not_repeated_and_delays_nothing() {
    let mut host = setup_host();
    assert_eq!(put_rules(&mut host, &rule_xml(ARN, &ALL_EVENTS, "")), "200");
    host.faults.webhook = Some("connection reset".to_owned());
    assert!(deliver_events(&mut host).is_empty());
    host.faults.webhook = None;
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(deliver_event_names(&mut host), ["ObjectCreated:Put k"]);
}

#[test]
fn arn_of_minio_gives_its_names_and_fields() {
    let mut host = setup_host();
    let rule = rule_xml(MINIO_ARN, &ALL_EVENTS, "");
    assert_eq!(put_rules(&mut host, &rule), "200");
    let put = Req::put("/bucket/k", "x").header("content-type", "image/png");
    assert_eq!(host.send(put.header("x-amz-meta-my-owner", "a")).status, 200);
    assert_eq!(host.send(Req::new("DELETE", "/bucket/k")).status, 204);
    let events = deliver_events(&mut host);
    assert!(events.iter().all(|event| event["Records"][0]["eventSource"] == "minio:s3"));
    let find_object = |name: &str| {
        let mut records = events.iter().map(|event| &event["Records"][0]);
        &records.find(|record| record["eventName"] == name).expect(name)["s3"]["object"]
    };
    let created = find_object("s3:ObjectCreated:Put");
    assert_eq!(created["contentType"], "image/png");
    let metadata = json!({ "content-type": "image/png", "X-Amz-Meta-My-Owner": "a" });
    assert_eq!(created["userMetadata"], metadata);
    assert!(find_object("s3:ObjectRemoved:Delete").get("userMetadata").is_none());
}

#[test]
fn encoded_filters_and_wildcards_select_their_keys() {
    let mut host = setup_host();
    let encoded = rule_xml(MINIO_ARN, &[CREATED], &filter_xml("year%3D2026/", ""));
    let wildcard = rule_xml(MINIO_ARN, &[CREATED], &filter_xml("users/*/avatars/", "*.jpg"));
    assert_eq!(put_rules(&mut host, &format!("{encoded}{wildcard}")), "200");
    for key in ["year=2026/a", "year=2027/a", "users/7/avatars/a.jpg", "users/7/a.jpg"] {
        put_ok(&mut host, &format!("/bucket/{key}"), "x");
    }
    assert_eq!(
        deliver_event_names(&mut host),
        ["s3:ObjectCreated:Put users/7/avatars/a.jpg", "s3:ObjectCreated:Put year%3D2026/a"]
    );
}

#[test]
fn only_a_repeated_rule_is_refused_in_the_words_that_mc_ignores() {
    let mut host = setup_host();
    let first = rule_xml(MINIO_ARN, &[CREATED], &filter_xml("a/", ""));
    for (second, is_ignored) in [
        (first.clone(), true),
        (rule_xml(MINIO_ARN, &["s3:ObjectCreated:Put"], &filter_xml("a/", "")), true),
        (rule_xml(MINIO_ARN, &ALL_EVENTS, &filter_xml("a/", "")), false),
        (rule_xml(MINIO_ARN, &[CREATED], &filter_xml("*/b", "")), false),
        (first.replace("photos", "other"), false),
    ] {
        let rules =
            format!("<NotificationConfiguration>{first}{second}</NotificationConfiguration>");
        let reply = host.send(Req::put("/bucket?notification", rules));
        assert_eq!(reply.outcome(), "400 InvalidArgument", "{second}");
        let words = "An object key name filtering rule defined with overlapping prefixes";
        assert_eq!(reply.text().contains(words), is_ignored, "{second}");
    }
}

#[test]
fn event_has_a_local_alias_unless_another_bucket_has_that_name() {
    let mut host = setup_host();
    assert_eq!(put_rules(&mut host, &rule_xml(MINIO_ARN, &[CREATED], "")), "200");
    let id = host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["id"].clone();
    host.admin("CreateBucket", &json!({ "globalAlias": "foreign" })).ok();
    for (alias, name) in [("mine", "mine"), ("foreign", "bucket")] {
        let key = mews_core::testing::KEY_ID;
        let body = json!({ "bucketId": id, "accessKeyId": key, "localAlias": alias });
        host.admin("AddBucketAlias", &body).ok();
        put_ok(&mut host, &format!("/{alias}/k"), "x");
        assert_eq!(deliver_events(&mut host)[0]["Records"][0]["s3"]["bucket"]["name"], name);
    }
}
