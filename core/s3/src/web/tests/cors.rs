//! CORS requests to websites.

use mews_core::testing::cluster::Cluster;
use serde_json::json;

use super::*;

const ORIGIN: &str = "https://app.example";

const VARY: Option<&str> =
    Some("Origin, Access-Control-Request-Headers, Access-Control-Request-Method");

fn cors_rules() -> serde_json::Value {
    json!({ "corsRules": [{
        "AllowedOrigin": [ORIGIN], "AllowedMethod": ["GET", "HEAD"], "AllowedHeader": ["range"],
        "MaxAgeSeconds": 60,
    }] })
}

fn create_cors_site(error: Option<&str>, keys: &[&str]) -> Host {
    let mut host = create_site(error, keys);
    let found = host.admin("GetBucketInfo?globalAlias=bucket", &json!(null)).ok();
    let id = found["id"].as_str().expect("an id");
    host.admin(&format!("UpdateBucket?id={id}"), &cors_rules()).ok();
    host
}

fn allowed_origin(reply: &Reply) -> Option<&str> {
    reply.header("access-control-allow-origin")
}

fn build_preflight(host: &str, method: &str) -> Req {
    let ask = Req::new("OPTIONS", "/a.html").host(host).header("origin", ORIGIN);
    ask.header("access-control-request-method", method)
}

#[test]
fn pages_redirects_and_errors_have_cors_headers() {
    let mut host = create_cors_site(Some("404.html"), &["a.html", "dir/index.html", "404.html"]);
    put_object(
        &mut host,
        Req::put("/bucket/moved", "").header("x-amz-website-redirect-location", "/a.html"),
    );
    for (path, status) in [
        ("/a.html", 200),
        ("/dir/", 200),
        ("/dir", 302),
        ("/moved", 301),
        ("/none", 404),
        ("/%ff", 400),
    ] {
        for method in ["GET", "HEAD"] {
            let reply = host.send_web(Req::new(method, path).host(SITE).header("origin", ORIGIN));
            assert_eq!(
                (reply.status, allowed_origin(&reply)),
                (status, Some(ORIGIN)),
                "{method} {path}"
            );
            assert_eq!(reply.header("access-control-allow-credentials"), Some("true"));
        }
        let other = host.send_web(Req::get(path).host(SITE).header("origin", "https://o.example"));
        assert_eq!(
            (other.status, allowed_origin(&other), other.header("vary")),
            (status, None, VARY)
        );
        let none = get_page(&mut host, path);
        assert_eq!((none.status, allowed_origin(&none), none.header("vary")), (status, None, VARY));
    }
}

#[test]
fn website_without_cors_rules_sends_no_cors_headers() {
    let mut host = create_site(None, &["a.html"]);
    let reply = host.send_web(Req::get("/a.html").host(SITE).header("origin", ORIGIN));
    assert_eq!((reply.status, allowed_origin(&reply), reply.header("vary")), (200, None, None));
}

#[test]
fn a_preflight_is_answered_by_the_rules() {
    let mut host = create_cors_site(None, &["a.html"]);
    let reply = host
        .send_web(build_preflight(SITE, "GET").header("access-control-request-headers", "Range"));
    assert_eq!((reply.status, allowed_origin(&reply), reply.len), (200, Some(ORIGIN), 0));
    assert_eq!(reply.header("access-control-allow-headers"), Some("range"));
    assert_eq!(reply.header("access-control-max-age"), Some("60"));
    let bare = host.send_web(Req::new("OPTIONS", "/a.html").host(SITE).header("origin", ORIGIN));
    assert_eq!((bare.status, bare.header("allow")), (200, Some("GET, HEAD, OPTIONS")));
    assert_eq!(allowed_origin(&bare), None, "that asks for nothing");
}

#[test]
fn refused_preflight_does_not_reveal_whether_a_website_exists() {
    let mut host = create_cors_site(None, &["a.html"]);
    // Everything but the request ID.
    let text = |reply: &Reply| reply.text().split("&middot; request").next().map(str::to_owned);
    let refused = host.send_web(build_preflight(SITE, "PUT"));
    let nowhere = host.send_web(build_preflight("none.web.example.org", "PUT"));
    for reply in [&refused, &nowhere] {
        assert_eq!((reply.status, allowed_origin(reply), reply.header("vary")), (403, None, None));
        assert_eq!(reply.header("x-amz-error-code"), Some("AccessForbidden"));
    }
    assert_eq!(text(&refused), text(&nowhere));
    let message = |reply: &Reply| reply.header("x-amz-error-message").map(str::to_owned);
    assert_eq!(message(&refused), message(&nowhere));
    set_website_access(&mut host, &json!({ "enabled": false }));
    let hidden = host.send_web(build_preflight(SITE, "GET"));
    assert_eq!(
        (hidden.status, allowed_origin(&hidden), message(&hidden)),
        (403, None, message(&nowhere))
    );
}

#[test]
fn stale_node_consults_peers_before_refusing_a_preflight() {
    let mut cluster = Cluster::replicated(3);
    let found = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &json!(null)).ok();
    let update = format!("UpdateBucket?id={}", found["id"].as_str().expect("an id"));
    cluster.admin(0, &update, &json!({ "websiteAccess": { "enabled": true } })).ok();
    cluster.set_down(&[2]);
    cluster.admin(0, &update, &cors_rules()).ok();
    cluster.set_down(&[]);
    let reply = cluster.send_web(2, build_preflight("bucket", "GET"));
    assert_eq!((reply.status, allowed_origin(&reply)), (200, Some(ORIGIN)));
    assert_eq!(cluster.send_web(2, build_preflight("bucket", "PUT")).status, 403);
}

#[test]
fn trace_explains_the_cors_errors_of_a_website() {
    let mut host = create_cors_site(None, &["a.html"]);
    for origin in [ORIGIN, "https://other.example"] {
        let reply = host.send_web(Req::get("/a.html").host("bucket").header("origin", origin));
        assert_eq!(reply.status, 200);
    }
    host.send_web(build_preflight("bucket", "PUT"));
    let found = host.admin("ListRequests", &json!({ "failed": true, "bucket": "bucket" })).ok();
    assert_eq!(found["requests"].as_array().unwrap().len(), 2, "{found}");
    for part in ["https://other.example", "Allowed methods"] {
        assert!(found.to_string().contains(part), "{found}");
    }
}
