//! Lifecycle configuration, and the header fields about it.

use mews_core::testing::{Host, Req};
use mews_store::{
    Op, Table,
    table::{self, access::BucketRow, lifecycle::RuleFilter},
};

use super::put_ok;

const RULES: &str = "<Rule><ID>old logs_v1.0-a</ID><Filter><Prefix>logs/</Prefix></Filter>\
     <Status>Enabled</Status><Expiration><Days>1</Days></Expiration>\
     <AbortIncompleteMultipartUpload><DaysAfterInitiation>3</DaysAfterInitiation></\
     AbortIncompleteMultipartUpload></Rule>";

fn host_with_rules() -> Host {
    let mut host = Host::new();
    let reply = host.send(Req::put_lifecycle(RULES));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    host
}

#[test]
fn lifecycle_configuration_is_set_read_and_deleted() {
    let mut host = host_with_rules();
    let read = host.send(Req::get("/bucket?lifecycle"));
    assert_eq!((read.outcome().as_str(), read.element("ID")), ("200", Some("old logs_v1.0-a")));
    // Terraform waits for it.
    let header = "x-amz-transition-default-minimum-object-size";
    assert_eq!(read.header(header), Some("all_storage_classes_128K"));
    for _ in 0..2 {
        assert_eq!(host.send(Req::new("DELETE", "/bucket?lifecycle")).outcome(), "204");
        let outcome = host.send(Req::get("/bucket?lifecycle")).outcome();
        assert_eq!(outcome, "404 NoSuchLifecycleConfiguration");
    }
}

/// Requests are on 14 November 2023 at 22:13.
#[test]
fn responses_have_the_expiration_header() {
    let mut host = host_with_rules();
    let expected =
        Some("expiry-date=\"Thu, 16 Nov 2023 00:00:00 GMT\", rule-id=\"old%20logs_v1.0-a\"");
    let copy = Req::put("/bucket/logs/b", "").header("x-amz-copy-source", "/bucket/logs/a");
    for req in [
        Req::put("/bucket/logs/a", "x"),
        Req::get("/bucket/logs/a"),
        Req::new("HEAD", "/bucket/logs/a"),
        copy,
    ] {
        let reply = host.send(req.clone());
        assert_eq!((reply.status, reply.header("x-amz-expiration")), (200, expected), "{req:?}");
    }
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(host.send(Req::get("/bucket/k")).header("x-amz-expiration"), None);
}

#[test]
fn upload_responses_have_the_abort_date_header() {
    let mut host = host_with_rules();
    let created = host.send(Req::new("POST", "/bucket/logs/a?uploads"));
    let upload = created.element("UploadId").expect("an id").to_owned();
    let listed = host.send(Req::get(&format!("/bucket/logs/a?uploadId={upload}")));
    for reply in [created, listed] {
        assert_eq!(reply.header("x-amz-abort-date"), Some("Sat, 18 Nov 2023 00:00:00 GMT"));
        assert_eq!(reply.header("x-amz-abort-rule-id"), Some("old%20logs_v1.0-a"));
    }
}

#[test]
fn filters_are_limited_but_stored_ones_stay_until_the_bucket_is_deleted() {
    let mut host = host_with_rules();
    for (rules, elements, status) in [(1, 17, 400), (313, 16, 400), (1, 16, 200)] {
        let filter = format!("<Filter><And>{}</And></Filter>", "<Prefix/>".repeat(elements - 1));
        let rule = format!(
            "<Rule>{filter}<Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>"
        );
        assert_eq!(host.send(Req::put_lifecycle(&rule.repeat(rules))).status, status);
    }
    let read_row = |host: &Host| {
        let (id, value) = host.store.rows(Table::Bucket).next().expect("a bucket");
        (id.to_vec(), table::decode::<BucketRow>(Table::Bucket, value).expect("a row"))
    };
    let (id, mut row) = read_row(&host);
    let mut rules = row.lifecycle.value.clone();
    rules[0].filter = vec![RuleFilter::Prefix("p".to_owned()); 20];
    row.lifecycle.set(rules, host.now.wall);
    host.apply_ops(vec![Op::merge(id, &row)]);
    assert_eq!(host.send(Req::get("/bucket?lifecycle")).elements("Prefix").len(), 20);
    assert_eq!(host.send(Req::new("DELETE", "/bucket")).status, 204);
    assert_eq!(read_row(&host).1.lifecycle.value, []);
}
