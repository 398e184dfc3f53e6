//! Errors quote only the beginning of a client's input.

use mews_core::testing::{Host, Reply, Req};

/// Room for a message, some details and the resource, each with a few hundred bytes.
const ERROR_BYTES_MAX: usize = 3000;

#[track_caller]
fn assert_short_error(reply: &Reply, status: u16) {
    let headers: usize = reply.headers.iter().map(|(_, value)| value.len()).sum();
    let len = headers + reply.body.len();
    assert_eq!(reply.status, status);
    assert!(len < ERROR_BYTES_MAX, "the error {status} has {len} bytes");
}

#[test]
fn error_does_not_repeat_a_long_name_in_a_document() {
    let mut host = Host::new();
    let created = host.send(Req::new("POST", "/bucket/k?uploads"));
    let completion = format!("/bucket/k?uploadId={}", created.element("UploadId").unwrap());
    let name = "é".repeat(20_000);
    for (method, target, root) in [
        ("POST", completion.as_str(), "CompleteMultipartUpload><Part"),
        ("POST", "/bucket?delete", "Delete><Object"),
        ("PUT", "/bucket?lifecycle", "LifecycleConfiguration><Rule"),
    ] {
        let request = Req::new(method, target).body(format!("<{root}></{name}>")).with_md5();
        assert_short_error(&host.send(request), 400);
    }
}

#[test]
fn error_does_not_repeat_a_long_header_parameter_or_path() {
    let mut host = Host::new();
    let long = "x".repeat(10_000);
    for request in [
        Req::put("/bucket/k", "x").header("x-amz-storage-class", &long),
        Req::get(&format!("/bucket?max-keys={long}")),
        Req::get(&format!("/bucket/{long}")),
    ] {
        assert_short_error(&host.send(request), 400);
    }
    assert_short_error(&host.send_web(Req::get("/").host(&long)), 404);
}
