//! CORS, through the S3 API and on the website.

use std::path::Path;

use serde_json::json;

use super::{RESPONSE_TIMEOUT, request_page, site_host, start_website};
use crate::{
    admin::call_ok,
    daemon::{BUCKET, Daemon},
    wire::{RawConnection, Response},
};

const ORIGIN: &str = "https://app.example";

test_both_daemons! {
    cors_rules_apply_to_s3_and_to_the_website,
}

fn cors_rules_apply_to_s3_and_to_the_website(binary: &Path) {
    let daemon = &start_website(binary);
    let found = call_ok(daemon, &format!("GET GetBucketInfo?globalAlias={BUCKET}"), None);
    let update = format!("POST UpdateBucket?id={}", found["id"].as_str().expect("an id"));
    let before = send_preflight(daemon, "/k");
    assert_eq!(before.status, 403, "{before:?}");
    let rules = json!([{ "AllowedOrigin": [ORIGIN], "AllowedMethod": ["GET"] }]);
    call_ok(daemon, &update, Some(json!({ "corsRules": rules })));
    let allowed =
        |response: &Response| response.header("access-control-allow-origin").map(str::to_owned);
    let page = Some(ORIGIN.to_owned());
    let origin = format!("Origin: {ORIGIN}\r\n");
    for (answer, status) in [
        (send_preflight(daemon, "/k"), 200),
        (send_unsigned(daemon, "GET", "/k", &origin), 403),
        (request_page(daemon, "GET", &site_host(), "/index.html", &origin), 200),
        (
            request_page(
                daemon,
                "OPTIONS",
                &site_host(),
                "/",
                &format!("{origin}{REQUEST_METHOD_HEADER}"),
            ),
            200,
        ),
    ] {
        assert_eq!((answer.status, allowed(&answer)), (status, page.clone()), "{answer:?}");
    }
    call_ok(daemon, &update, Some(json!({ "corsRules": [] })));
    assert_eq!(send_preflight(daemon, "/k").status, 403);
}

const REQUEST_METHOD_HEADER: &str = "Access-Control-Request-Method: GET\r\n";

fn send_preflight(daemon: &Daemon, key: &str) -> Response {
    send_unsigned(daemon, "OPTIONS", key, &format!("Origin: {ORIGIN}\r\n{REQUEST_METHOD_HEADER}"))
}

/// An unsigned request.
fn send_unsigned(daemon: &Daemon, method: &str, key: &str, fields: &str) -> Response {
    let mut conn = RawConnection::connect(daemon.s3());
    let head = format!("{method} /{BUCKET}{key} HTTP/1.1\r\nHost: localhost\r\n{fields}\r\n");
    conn.send(head.as_bytes());
    conn.response(false, RESPONSE_TIMEOUT).expect("a response")
}
