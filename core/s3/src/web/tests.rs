//! Website requests to a node in memory.

mod cors;
mod policy;

use std::sync::Arc;

use mews_base::time::Stamp;
use mews_cluster::view::{Ports, WebConfig};
use mews_core::testing::{Host, Reply, Req};
use mews_store::{
    Snapshot, Table,
    table::{
        self,
        access::{
            AliasRow, BucketRow, KeyRewrite, Lww, Protocol, RedirectAll, RoutingRule, Website,
        },
    },
};
use serde_json::json;

const SITE: &str = "bucket.web.example.org";

/// A node with a website of these objects. The content of each is its key.
fn create_site(error: Option<&str>, keys: &[&str]) -> Host {
    let mut host = Host::new();
    let view = Arc::make_mut(&mut host.view);
    view.config.web =
        WebConfig { root_domain: Some("web.example.org".to_owned()), ..WebConfig::default() };
    let document =
        json!({ "enabled": true, "indexDocument": "index.html", "errorDocument": error });
    set_website_access(&mut host, &document);
    for key in keys {
        put_object(&mut host, Req::put(&format!("/bucket/{key}"), (*key).to_owned()));
    }
    host
}

fn set_website_access(host: &mut Host, website: &serde_json::Value) {
    let found = host.admin("GetBucketInfo?globalAlias=bucket", &json!(null)).ok();
    let id = found["id"].as_str().expect("an id");
    host.admin(&format!("UpdateBucket?id={id}"), &json!({ "websiteAccess": website })).ok();
}

/// Sets the website configuration.
fn store_website(host: &mut Host, website: Website) {
    let row = |table, key: &[u8]| host.store.get(table, key).expect("a map").expect("a row");
    let alias: AliasRow =
        table::decode(Table::Alias, row(Table::Alias, b"bucket")).expect("a name");
    let id = alias.bucket.value.expect("a bucket");
    let mut bucket: BucketRow =
        table::decode(Table::Bucket, row(Table::Bucket, &id.0)).expect("a bucket");
    bucket.website =
        Lww { at: Stamp::later_than(host.now.wall, bucket.website.at), value: Some(website) };
    host.merge(Table::Bucket, &id.0, table::encode(&bucket));
}

fn website_with_rules(rules: Vec<RoutingRule>) -> Website {
    let index = "index.html".to_owned();
    let error = Some("404.html".to_owned());
    Website { index, error, rules, redirect_all: None }
}

fn put_object(host: &mut Host, ask: Req) {
    assert_eq!(host.send(ask).status, 200);
}

fn get_page(host: &mut Host, path: &str) -> Reply {
    host.send_web(Req::get(path).host(SITE))
}

/// Returns status and body.
fn get_text(host: &mut Host, path: &str) -> (u16, String) {
    let reply = get_page(host, path);
    assert_eq!(reply.response_count, 1);
    assert_eq!(reply.body.len() as u64, reply.len);
    (reply.status, reply.text().to_owned())
}

/// Returns status and redirect.
fn get_redirect(host: &mut Host, path: &str) -> (u16, Option<String>) {
    let reply = get_page(host, path);
    (reply.status, reply.header("location").map(str::to_owned))
}

#[test]
fn website_ends_when_a_reload_forbids_public_access() {
    let mut host = create_site(None, &["page"]);
    assert_eq!(get_page(&mut host, "/page").status, 200);
    host.view_mut().config.allow_public_access = false;
    assert_eq!(get_page(&mut host, "/page").status, 404);
    assert_eq!(host.send(Req::get("/bucket/page")).status, 200);
    host.view_mut().config.allow_public_access = true;
    assert_eq!(get_page(&mut host, "/page").status, 200);
}

#[test]
fn redirect_to_https_keeps_the_target_and_does_not_loop() {
    let mut host = create_site(None, &["a b"]);
    let secure = || Req::get("/a%20b").host(SITE).header("x-forwarded-proto", "https, http");
    let rule = RoutingRule { protocol: Some(Protocol::Https), ..RoutingRule::default() };
    store_website(&mut host, website_with_rules(vec![rule]));
    assert_eq!(get_redirect(&mut host, "/a"), (301, Some(format!("https://{SITE}/a"))));
    assert_eq!(host.send_web(secure()).status, 200);
    store_website(&mut host, website_with_rules(Vec::new()));
    host.view_mut().config.web.redirect_to_https = true;
    host.view_mut().config.web_ports = Ports { http: Some(3902), tls: Some(3943) };
    for (from, to) in [("", ""), (":80", ""), (":3902", ":3943")] {
        let reply = host.send_web(Req::get("/a%20b?c=d").host(&format!("{SITE}{from}")));
        assert_eq!(reply.header("location"), Some(&*format!("https://{SITE}{to}/a%20b?c=d")));
    }
    assert_eq!(host.send_web(secure()).status, 200);
    assert_eq!(host.send_web(Req::get("/").host("other.example")).status, 404);
}

#[test]
fn website_serves_the_object_at_the_request_path() {
    let mut host = create_site(None, &["a.html", "dir/b c.html", "+.html"]);
    put_object(
        &mut host,
        Req::put("/bucket/styled.css", "body {}").header("content-type", "text/css"),
    );
    assert_eq!(get_text(&mut host, "/a.html"), (200, "a.html".to_owned()));
    assert_eq!(get_text(&mut host, "/dir/b%20c.html"), (200, "dir/b c.html".to_owned()));
    assert_eq!(get_text(&mut host, "/+.html").0, 200, "a plus is a plus");
    let reply = get_page(&mut host, "/styled.css");
    assert_eq!(reply.header("content-type"), Some("text/css"));
    assert!(reply.header("x-amz-request-id").is_some() && reply.header("etag").is_some());
}

#[test]
fn website_ignores_the_query_string() {
    let mut host = create_site(None, &["a.html"]);
    for query in
        ["uploads", "partNumber=7", "response-content-type=text/html", "X-Amz-Signature=0", "%"]
    {
        let reply = get_page(&mut host, &format!("/a.html?{query}"));
        assert_eq!((reply.status, reply.text()), (200, "a.html"), "{query}");
        assert_eq!(reply.header("content-type"), Some("binary/octet-stream"), "{query}");
    }
}

#[test]
fn folder_path_serves_its_index_document() {
    let mut host = create_site(None, &["index.html", "dir/index.html", "dir/sub/index.html"]);
    assert_eq!(get_text(&mut host, "/"), (200, "index.html".to_owned()));
    assert_eq!(get_text(&mut host, "/dir/"), (200, "dir/index.html".to_owned()));
    assert_eq!(get_redirect(&mut host, "/dir"), (302, Some("/dir/".to_owned())));
    assert_eq!(get_redirect(&mut host, "/dir/sub?q=1"), (302, Some("/dir/sub/?q=1".to_owned())));
    assert_eq!(get_redirect(&mut host, "/none"), (404, None));
    assert_eq!(get_redirect(&mut host, "/none/"), (404, None));
}

#[test]
fn object_takes_precedence_over_a_folder_of_the_same_name() {
    let mut host = create_site(None, &["dir", "dir/index.html"]);
    assert_eq!(get_text(&mut host, "/dir"), (200, "dir".to_owned()));
}

#[test]
fn folder_redirect_never_leaves_the_host() {
    let mut host = create_site(None, &["/evil.example/index.html"]);
    assert_eq!(
        get_redirect(&mut host, "//evil.example"),
        (302, Some("/.//evil.example/".to_owned()))
    );
}

#[test]
fn object_with_redirect_location_returns_301() {
    let mut host = create_site(None, &[]);
    for (key, location) in [("old", "/new.html"), ("away", "https://example.com/")] {
        let object = Req::put(&format!("/bucket/{key}"), "never shown");
        put_object(&mut host, object.header("x-amz-website-redirect-location", location));
        let reply = get_page(&mut host, &format!("/{key}"));
        assert_eq!((reply.status, reply.header("location")), (301, Some(location)));
        assert_eq!((reply.len, reply.header("etag")), (0, None));
    }
}

#[test]
fn object_redirect_overrides_ranges_and_conditions() {
    let mut host = create_site(None, &[]);
    put_object(&mut host, Req::put("/bucket/page", "text"));
    let tag = get_page(&mut host, "/page").header("etag").expect("a tag").to_owned();
    for (key, body) in [("page", "text"), ("nothing", "")] {
        let object = Req::put(&format!("/bucket/{key}"), body);
        put_object(&mut host, object.header("x-amz-website-redirect-location", "/new"));
        for (name, value) in [
            ("range", "bytes=0-"),
            ("range", "bytes=7-"),
            ("if-none-match", &*tag),
            ("if-none-match", "*"),
            ("if-match", "\"other\""),
        ] {
            for method in ["GET", "HEAD"] {
                let ask = Req::new(method, &format!("/{key}")).host(SITE).header(name, value);
                let reply = host.send_web(ask);
                assert_eq!(
                    (reply.status, reply.header("location")),
                    (301, Some("/new")),
                    "{key} {name}"
                );
            }
        }
    }
}

#[test]
fn website_supports_range_and_conditional_requests() {
    let mut host = create_site(Some("404.html"), &["page.html", "404.html"]);
    let tag = get_page(&mut host, "/page.html").header("etag").expect("a tag").to_owned();
    let with = |name: &str, value: &str| Req::get("/page.html").host(SITE).header(name, value);
    let part = host.send_web(with("range", "bytes=0-3"));
    assert_eq!((part.status, part.text()), (206, "page"));
    assert_eq!(part.header("content-range"), Some("bytes 0-3/9"));
    let same = host.send_web(with("if-none-match", &tag));
    assert_eq!((same.status, same.len, same.header("etag")), (304, 0, Some(&*tag)));
    assert_eq!(host.send_web(with("range", "bytes=9-")).status, 416);
    assert_eq!(host.send_web(with("if-match", "\"other\"")).status, 412);
}

#[test]
fn missing_page_serves_the_error_document() {
    let mut host = create_site(Some("errors/404.html"), &["errors/404.html"]);
    let reply = host.send_web(
        Req::get("/none").host(SITE).header("range", "bytes=0-1").header("if-none-match", "*"),
    );
    assert_eq!((reply.status, reply.text()), (404, "errors/404.html"));
    let document = host.send_web(Req::get("/errors/404.html").host(SITE));
    assert_eq!(reply.header("etag"), Some(document.header("etag").expect("a tag")));
    for none in ["last-modified", "accept-ranges"] {
        assert_eq!(reply.header(none), None, "that of another page than was asked for");
    }
    assert_eq!(reply.header("x-amz-error-code"), Some("NoSuchKey"));
    let reply = host.send_web(Req::new("HEAD", "/none").host(SITE));
    assert_eq!((reply.status, reply.len, reply.body.len()), (404, 15, 0));
    assert_eq!(get_text(&mut host, "/errors/404.html").0, 200, "it is a page like others");
}

#[test]
fn built_in_error_page_reports_a_missing_error_document() {
    let mut host = create_site(Some("404.html"), &[]);
    let (status, html) = get_text(&mut host, "/none");
    assert_eq!(status, 404);
    assert!(html.contains("/none does not exist."), "{html}");
    assert!(
        html.contains("error document of this website, 404.html, is unavailable: NoSuchKey"),
        "{html}"
    );
}

#[test]
fn disabled_website_looks_like_a_missing_bucket() {
    let mut host = create_site(Some("index.html"), &["index.html"]);
    set_website_access(&mut host, &json!({ "enabled": false }));
    let (status, no_more) = get_text(&mut host, "/index.html");
    assert_eq!(status, 404);
    // The response must not reveal whether the bucket exists.
    let never = host.send_web(Req::get("/index.html").host("none.web.example.org"));
    let text = |html: &str| {
        let start = html.split("request").next().expect("a beginning");
        start.replace("bucket.web", "X.web").replace("none.web", "X.web")
    };
    assert_eq!((never.status, text(never.text())), (404, text(&no_more)));
}

#[test]
fn host_without_a_website_gets_404() {
    let mut host = create_site(None, &["index.html"]);
    for to in ["127.0.0.1:3902", "", "web.example.org", "id:0", "a b", "<b>"] {
        let reply = host.send_web(Req::get("/").host(to));
        assert_eq!(reply.status, 404, "{to}");
        assert!(reply.text().contains("No website exists for"), "{to}: {}", reply.text());
        assert!(!reply.text().contains("<b>"), "{}", reply.text());
    }
}

#[test]
fn global_alias_serves_the_website_of_that_domain() {
    let mut host = create_site(None, &["index.html"]);
    let found = host.admin("GetBucketInfo?globalAlias=bucket", &json!(null)).ok();
    let alias = json!({ "bucketId": found["id"], "globalAlias": "www.example.com" });
    host.admin("AddBucketAlias", &alias).ok();
    for to in ["www.example.com", "WWW.example.com:3902", "www.example.com."] {
        assert_eq!(host.send_web(Req::get("/").host(to)).text(), "index.html", "{to}");
    }
    // Local aliases do not work for browsers.
    let local = json!({ "bucketId": found["id"], "accessKeyId": "MKtest", "localAlias": "mine" });
    host.admin("AddBucketAlias", &local).ok();
    assert_eq!(host.send_web(Req::get("/").host("mine.web.example.org")).status, 404);
}

#[test]
fn website_refuses_write_methods() {
    let mut host = create_site(None, &["a.html"]);
    for method in ["PUT", "POST", "DELETE", "PATCH"] {
        let reply = host.send_web(Req::new(method, "/a.html").host(SITE));
        assert_eq!((reply.status, reply.header("allow")), (405, Some("GET, HEAD, OPTIONS")));
    }
    let reply = host.send_web(Req::new("OPTIONS", "/a.html").host(SITE));
    assert_eq!((reply.status, reply.header("allow")), (200, Some("GET, HEAD, OPTIONS")));
    assert_eq!(get_text(&mut host, "/a.html").0, 200);
}

#[test]
fn head_returns_the_same_headers_as_get() {
    let mut host = create_site(None, &["index.html"]);
    for path in ["/", "/none"] {
        let asked = get_page(&mut host, path);
        let reply = host.send_web(Req::new("HEAD", path).host(SITE));
        assert_eq!((reply.status, reply.len, reply.body.len()), (asked.status, asked.len, 0));
        let names =
            |reply: &Reply| reply.headers.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>();
        assert_eq!(names(&reply), names(&asked), "{path}");
    }
}

#[test]
fn overlong_or_non_utf8_path_is_refused() {
    let mut host = create_site(None, &["index.html"]);
    assert_eq!(get_text(&mut host, "/%ff").0, 400);
    assert_eq!(get_text(&mut host, &format!("/{}", "a".repeat(1025))).0, 400);
    assert_eq!(
        get_text(&mut host, &format!("/{}", "a".repeat(1024))).0,
        404,
        "no folder can be so long"
    );
}

#[test]
fn page_of_several_blocks_is_served_completely() {
    let mut host = create_site(None, &[]);
    let page = "x".repeat(2500);
    put_object(&mut host, Req::put("/bucket/large", page.clone()));
    assert_eq!(get_text(&mut host, "/large"), (200, page));
}

#[test]
fn requests_are_counted_by_method() {
    let mut host = create_site(None, &["a.html"]);
    for (method, path) in
        [("GET", "/a.html"), ("HEAD", "/a.html"), ("GET", "/none"), ("PATCH", "/")]
    {
        host.send_web(Req::new(method, path).host(SITE));
    }
    let counted: Vec<_> = host.view.metrics.web.operations.iter().collect();
    let counted =
        counted.iter().map(|(name, requests)| (name.unwrap_or_default(), requests.count.get()));
    let mut counted: Vec<_> = counted.collect();
    counted.sort_unstable();
    assert_eq!(counted, [("GET", 2), ("HEAD", 1), ("other", 1)]);
}

#[test]
fn redirect_all_applies_to_every_path() {
    let mut host = create_site(None, &["a.html"]);
    let redirect_all = Some(RedirectAll { host: "new.example.org".to_owned(), protocol: None });
    store_website(&mut host, Website { redirect_all, ..Website::default() });
    for path in ["a.html", "none/", ""] {
        let location = format!("//new.example.org/{path}");
        assert_eq!(get_redirect(&mut host, &format!("/{path}")), (301, Some(location)));
    }
}

#[test]
fn routing_rules_override_objects_and_the_error_document() {
    let mut host = create_site(None, &["docs/a", "new/a", "404.html"]);
    let rule = |prefix: &str, error, to: &str| RoutingRule {
        prefix: Some(prefix.to_owned()),
        error,
        replace: Some(KeyRewrite::Prefix(to.to_owned())),
        ..RoutingRule::default()
    };
    store_website(
        &mut host,
        website_with_rules(vec![rule("docs/", None, "new/"), rule("new/", Some(404), "docs/")]),
    );
    assert_eq!(get_redirect(&mut host, "/docs/a"), (301, Some("/new/a".to_owned())));
    assert_eq!(get_text(&mut host, "/new/a"), (200, "new/a".to_owned()));
    assert_eq!(get_redirect(&mut host, "/new/b"), (301, Some("/docs/b".to_owned())));
    assert_eq!(get_text(&mut host, "/other"), (404, "404.html".to_owned()));
}

#[test]
fn rewrite_rule_serves_another_object() {
    let mut host = create_site(None, &["app/index.html", "sorry.html", "404.html"]);
    let rule = |prefix: &str, status, to: &str| RoutingRule {
        prefix: Some(prefix.to_owned()),
        error: Some(404),
        status: Some(status),
        replace: Some(KeyRewrite::Key(to.to_owned())),
        ..RoutingRule::default()
    };
    let rules = vec![
        rule("app/", 200, "app/"),
        rule("gone/", 404, "sorry.html"),
        rule("lost/", 200, "missing.html"),
    ];
    store_website(&mut host, website_with_rules(rules));
    assert_eq!(get_text(&mut host, "/app/deep/link"), (200, "app/index.html".to_owned()));
    assert_eq!(get_text(&mut host, "/gone/x"), (404, "sorry.html".to_owned()));
    assert_eq!(
        get_text(&mut host, "/lost/x"),
        (404, "404.html".to_owned()),
        "the rule leads nowhere"
    );
    let part = host.send_web(Req::get("/gone/x").host(SITE).header("range", "bytes=0-1"));
    assert_eq!((part.status, part.text(), part.header("last-modified")), (404, "sorry.html", None));
}

#[test]
fn redirect_object_keeps_its_rules_for_caches_also_for_a_conditional_request() {
    let mut host = create_site(None, &[]);
    let put = Req::put("/bucket/latest", "").header("x-amz-website-redirect-location", "/v2");
    put_object(&mut host, put.header("cache-control", "no-cache").header("expires", "0"));
    let get = Req::get("/latest").host(SITE);
    for request in [get.clone(), get.header("if-none-match", "*")] {
        let reply = host.send_web(request);
        let fields = ["location", "cache-control", "expires"].map(|name| reply.header(name));
        assert_eq!((reply.status, fields), (301, ["/v2", "no-cache", "0"].map(Some)));
    }
}
