//! Reads of unsupported settings.

use mews_core::testing::{Host, Req};
use mews_store::table::access::Permissions;

use super::{access::set_permissions, put_ok};

/// Returns the response of each target as a client sees it: the outcome, and the content of the
/// document if any.
fn format_responses(host: &mut Host, targets: &[&str]) -> String {
    let mut text = String::new();
    for target in targets {
        let reply = host.send(Req::get(target));
        let shown = reply.text();
        let inside = shown.split_once("/\">").map_or("", |(_, inside)| inside);
        text.push_str(format!("{target}: {} {inside}", reply.outcome()).trim_end());
        text.push('\n');
    }
    text
}

#[test]
fn unset_bucket_settings_get_the_responses_of_aws() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    let found = format_responses(
        &mut host,
        &[
            "/bucket?accelerate",
            "/bucket?analytics",
            "/bucket?analytics&id=a",
            "/bucket?encryption",
            "/bucket?intelligent-tiering",
            "/bucket?inventory",
            "/bucket?lifecycle",
            "/bucket?logging",
            "/bucket?metrics",
            "/bucket?notification",
            "/bucket?object-lock",
            "/bucket?ownershipControls",
            "/bucket?policy",
            "/bucket?policyStatus",
            "/bucket?publicAccessBlock",
            "/bucket?replication",
            "/bucket?requestPayment",
            "/bucket?tagging",
            "/bucket/k?legal-hold",
            "/bucket/k?retention",
            "/bucket/k?tagging",
            "/bucket/none?tagging",
            "/none?policy",
        ],
    );
    mews_golden::check("testdata/s3/unset.txt", &found);
    let acl = host.send(Req::get("/bucket?acl"));
    mews_golden::check("testdata/s3/acl.xml", acl.text());
    assert_eq!(host.send(Req::get("/bucket/k?acl")).text(), acl.text());
}

#[test]
fn read_permission_allows_tags_and_acl_but_not_the_policy() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    host.add_key("reader", "reader's secret", false);
    set_permissions(&mut host, "reader", Permissions { read: true, ..Permissions::default() });
    let mut outcome =
        |target| host.send(Req::get(target).key("reader", "reader's secret")).outcome();
    assert_eq!(outcome("/bucket/k?tagging"), "200");
    assert_eq!(outcome("/bucket?acl"), "200");
    assert_eq!(outcome("/bucket?policy"), "403 AccessDenied");
}

#[test]
fn refusals_name_their_likely_cause() {
    let mut host = Host::new();
    let signature =
        "AWS4-HMAC-SHA256 Credential=k/20231114//s3/aws4_request, SignedHeaders=host, Signature=0";
    let admin = Req::get("/minio/admin/v3/info");
    assert_eq!(host.send(admin.clone()).outcome(), "404 NoSuchBucket");
    assert!(
        host.send(admin.anonymous().header("authorization", signature))
            .text()
            .contains("`mews status`")
    );
    let wrong = Req::get("/bucket/k").key(mews_core::testing::KEY_ID, "another secret");
    assert!(!host.send(wrong.clone()).text().contains("proxy"));
    assert!(host.send(wrong.header("x-real-ip", "192.0.2.1")).text().contains("through a proxy"));
}
