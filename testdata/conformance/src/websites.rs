//! Buckets as websites, as seen by a browser.

mod cors;
mod rules;

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    admin::{self, call_ok},
    daemon::{BUCKET, Daemon},
    signed,
    wire::{RawConnection, Response},
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

test_both_daemons! {
    only_enabled_websites_are_served,
    pages_and_folder_indexes_are_served,
    connections_are_kept_alive,
    website_errors_return_an_html_or_custom_error_page,
    a_large_page_is_served_whole_and_in_ranges,
    the_domain_check_accepts_only_websites,
    website_requests_are_counted,
    root_domain_and_index_follow_the_configuration,
    a_node_without_s3_web_serves_no_websites,
}

/// The host of the website in the common bucket.
pub(crate) fn site_host() -> String {
    format!("{BUCKET}.web.localhost")
}

/// Requests a page from a host. `fields` are further header lines.
pub(crate) fn request_page(
    daemon: &Daemon,
    method: &str,
    host: &str,
    path: &str,
    fields: &str,
) -> Response {
    let mut conn = RawConnection::connect(web_address(daemon));
    let head = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n");
    conn.send(head.as_bytes());
    conn.response(method == "HEAD", RESPONSE_TIMEOUT).expect("a response")
}

pub(crate) fn web_address(daemon: &Daemon) -> SocketAddr {
    daemon.web().unwrap_or_else(|| panic!("no websites:\n{}", daemon.output()))
}

fn get_page(daemon: &Daemon, path: &str) -> Response {
    request_page(daemon, "GET", &site_host(), path, "")
}

/// Changes the website settings of the bucket.
fn set_website_access(daemon: &Daemon, website: Value) {
    let found = call_ok(daemon, &format!("GET GetBucketInfo?globalAlias={BUCKET}"), None);
    let id = found["id"].as_str().expect("an id");
    call_ok(
        daemon,
        &format!("POST UpdateBucket?id={id}"),
        Some(json!({ "websiteAccess": website })),
    );
}

fn put_object(daemon: &Daemon, key: &str, body: &[u8]) {
    assert_eq!(signed::put(daemon, key, body).status, 200);
}

pub(crate) fn enable_website(daemon: &Daemon) {
    set_website_access(
        daemon,
        json!({ "enabled": true, "indexDocument": "index.html", "errorDocument": "404.html" }),
    );
}

/// Starts a daemon whose bucket is a website with the pages `/` and `/blog/`. Its error document
/// does not exist yet.
fn start_website(binary: &Path) -> Daemon {
    let daemon = Daemon::start(binary);
    put_object(&daemon, "index.html", b"<h1>home</h1>");
    put_object(&daemon, "blog/index.html", b"blog");
    enable_website(&daemon);
    daemon
}

fn only_enabled_websites_are_served(binary: &Path) {
    let daemon = &Daemon::start(binary);
    put_object(daemon, "index.html", b"<h1>home</h1>");
    assert_eq!(get_page(daemon, "/").status, 404);
    enable_website(daemon);
    assert_eq!(get_page(daemon, "/").body, b"<h1>home</h1>");
    for host in ["none.web.localhost", "localhost", "127.0.0.1:3902", "conformance"] {
        let shown = request_page(daemon, "GET", host, "/", "").status;
        // The bucket's name alone is a host, too.
        assert_eq!(shown, if host == BUCKET { 200 } else { 404 }, "{host}");
    }
}

fn pages_and_folder_indexes_are_served(binary: &Path) {
    let daemon = &start_website(binary);
    put_object(daemon, "blog/a page.html", b"page");
    assert_eq!(get_page(daemon, "/blog/").body, b"blog");
    assert_eq!(get_page(daemon, "/blog/a%20page.html").body, b"page");
    let sent = get_page(daemon, "/blog?x=1");
    assert_eq!((sent.status, sent.header("location")), (302, Some("/blog/?x=1")));
    let head = request_page(daemon, "HEAD", &site_host(), "/blog/", "");
    assert_eq!((head.status, head.header("content-length")), (200, Some("4")));
    let tag = head.header("etag").expect("a tag");
    let again =
        request_page(daemon, "GET", &site_host(), "/blog/", &format!("If-None-Match: {tag}\r\n"));
    assert_eq!(again.status, 304);
}

fn connections_are_kept_alive(binary: &Path) {
    let daemon = &start_website(binary);
    let mut conn = RawConnection::connect(web_address(daemon));
    let host = site_host();
    for path in ["/", "/none", "/blog/", "/blog"] {
        conn.send(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes());
        let shown = conn.response(false, RESPONSE_TIMEOUT).expect("a response");
        assert!(shown.complete && shown.header("connection") != Some("close"), "{path}: {shown:?}");
    }
}

fn website_errors_return_an_html_or_custom_error_page(binary: &Path) {
    let daemon = &start_website(binary);
    let ours = get_page(daemon, "/%3Cscript%3E");
    let text = String::from_utf8(ours.body.clone()).expect("UTF-8");
    assert_eq!((ours.status, ours.header("content-type")), (404, Some("text/html; charset=utf-8")));
    assert!(text.contains("404 Not Found") && !text.contains("<script>"), "{text}");
    put_object(daemon, "404.html", b"nothing here");
    let theirs = get_page(daemon, "/none");
    assert_eq!((theirs.status, &theirs.body[..]), (404, &b"nothing here"[..]));
    for method in ["PUT", "POST", "DELETE"] {
        let refused =
            request_page(daemon, method, &site_host(), "/index.html", "Content-Length: 0\r\n");
        assert_eq!((refused.status, refused.header("allow")), (405, Some("GET, HEAD, OPTIONS")));
    }
    assert_eq!(get_page(daemon, "/").status, 200);
}

fn a_large_page_is_served_whole_and_in_ranges(binary: &Path) {
    let daemon = &start_website(binary);
    let page: Vec<u8> = (0..3 << 20).map(|i: u32| u8::try_from(i % 251).expect("small")).collect();
    put_object(daemon, "large", &page);
    let whole = get_page(daemon, "/large");
    assert!(whole.complete && whole.body == page);
    let part =
        request_page(daemon, "GET", &site_host(), "/large", "Range: bytes=1048570-1048589\r\n");
    assert_eq!((part.status, &part.body[..]), (206, &page[1_048_570..1_048_590]));
}

fn the_domain_check_accepts_only_websites(binary: &Path) {
    let daemon = &start_website(binary);
    let ask = |domain: &str| admin::get(daemon, &format!("/check?domain={domain}")).0;
    assert_eq!(ask(&site_host()), 200);
    assert_eq!(ask("none.web.localhost"), 400);
}

fn website_requests_are_counted(binary: &Path) {
    let daemon = &start_website(binary);
    assert_eq!(get_page(daemon, "/none").status, 404);
    assert_eq!(request_page(daemon, "HEAD", &site_host(), "/", "").status, 200);
    let samples = [
        "web_error_counter{method=\"GET\",status_code=\"404\"}",
        "web_request_counter{method=\"HEAD\"} 1\n",
        "web_request_duration_count{method=\"GET\"}",
    ];
    // Requests are counted after their answers.
    let began = Instant::now();
    loop {
        let (_, page) = admin::get(daemon, "/metrics");
        let page = page.as_str().expect("text");
        let Some(missing) = samples.iter().find(|sample| !page.contains(**sample)) else { return };
        assert!(began.elapsed() < RESPONSE_TIMEOUT, "{missing} is not in\n{page}");
        thread::sleep(Duration::from_millis(20));
    }
}

fn root_domain_and_index_follow_the_configuration(binary: &Path) {
    let daemon = &mut start_website(binary);
    let dir = daemon.dir().display().to_string();
    let config = daemon.dir().join("web.toml");
    let text = format!(
        "metadata_dir = \"{dir}/meta\"\n\
         data_dir = \"{dir}/data\"\nrpc_bind_addr = \"127.0.0.1:0\"\n\
         [s3_api]\napi_bind_addr = \"127.0.0.1:0\"\n\
         [admin]\napi_bind_addr = \"127.0.0.1:0\"\n\
         admin_token_file = \"{dir}/admin.token\"\n\
         [s3_web]\nbind_addr = \"127.0.0.1:0\"\n\
         root_domain = \".sites.example.org\"\n\
         index = \"start.html\"\n"
    );
    fs::write(&config, text).expect("a file");
    daemon.restart_as_configured(&config);
    let of = |daemon: &Daemon, host: &str, path: &str| {
        request_page(daemon, "GET", host, path, "").status
    };
    let host = format!("{BUCKET}.sites.example.org");
    assert_eq!(of(daemon, &host, "/"), 200);
    assert_eq!(of(daemon, &site_host(), "/"), 404, "another root domain");
    // Without its own index document, it uses the configured one.
    put_object(daemon, "start.html", b"start");
    set_website_access(daemon, json!({ "enabled": true }));
    let shown = request_page(daemon, "GET", &host, "/", "");
    assert_eq!((shown.status, &shown.body[..]), (200, &b"start"[..]));
}

fn a_node_without_s3_web_serves_no_websites(binary: &Path) {
    let daemon = &mut start_website(binary);
    let dir = daemon.dir().display().to_string();
    let config = daemon.dir().join("bare.toml");
    let text = format!(
        "metadata_dir = \"{dir}/meta\"\n\
         data_dir = \"{dir}/data\"\nrpc_bind_addr = \"127.0.0.1:0\"\n\
         [s3_api]\napi_bind_addr = \"127.0.0.1:0\"\n"
    );
    fs::write(&config, text).expect("a file");
    daemon.restart_as_configured(&config);
    assert_eq!(daemon.web(), None);
    assert!(daemon.terminate().success(), "{}", daemon.output());
}
