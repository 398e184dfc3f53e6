//! Websites of buckets whose policy publishes only some objects.

use mews_core::testing::{Host, Req};
use serde_json::{Value, json};

use super::{SITE, create_site, get_page, get_redirect, get_text, put_object, set_website_access};

const REFUSED: &str = "409 InvalidBucketState";

fn build_statement(effect: &str, keys: &str) -> Value {
    let resource = format!("arn:aws:s3:::bucket/{keys}");
    json!({ "Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": resource })
}

fn put_policy(host: &mut Host, statements: &[Value]) -> String {
    host.send(Req::put("/bucket?policy", json!({ "Statement": statements }).to_string())).outcome()
}

fn delete_policy(host: &mut Host) -> String {
    host.send(Req::new("DELETE", "/bucket?policy")).outcome()
}

fn update_bucket(host: &mut Host, change: &Value) -> Value {
    let found = host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    host.admin(&format!("UpdateBucket?id={}", found["id"].as_str().unwrap()), change).ok()
}

/// A website whose policy publishes the folder `public`.
fn create_limited_site(error: Option<&str>) -> Host {
    let keys = ["public/index.html", "public/404.html", "private/index.html", "secret"];
    let mut host = create_site(error, &keys);
    assert_eq!(put_policy(&mut host, &[build_statement("Allow", "public/*")]), "204");
    host
}

#[test]
fn object_that_nothing_publishes_is_answered_like_a_missing_one() {
    let mut host = create_limited_site(Some("public/404.html"));
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    put_object(&mut host, Req::put("/bucket?versioning", versioning).with_md5());
    assert_eq!(host.send(Req::new("DELETE", "/bucket/deleted")).status, 204);
    let moved = Req::put("/bucket/moved", "").header("x-amz-website-redirect-location", "/secret");
    put_object(&mut host, moved);
    assert_eq!(get_text(&mut host, "/public/"), (200, "public/index.html".to_owned()));
    assert_eq!(get_text(&mut host, "/missing"), (404, "public/404.html".to_owned()));
    for (method, header, value) in [
        ("GET", "accept", "*/*"),
        ("HEAD", "accept", "*/*"),
        ("GET", "if-none-match", "*"),
        ("GET", "range", "bytes=999-"),
    ] {
        let mut visit = |path| {
            let mut reply = host.send_web(Req::new(method, path).host(SITE).header(header, value));
            reply.headers.retain(|(name, _)| name != "x-amz-request-id");
            (reply.status, reply.headers, reply.body)
        };
        let missing = visit("/missing");
        for path in ["/secret", "/private", "/private/", "/moved", "/deleted"] {
            assert_eq!(visit(path), missing, "{method} {path} with {header}");
        }
    }
}

#[test]
fn public_prefixes_and_acls_add_to_the_policy_and_a_deny_stays_403() {
    let mut host = create_limited_site(None);
    let prefix = json!({ "publicRead": { "enabled": true, "prefixes": ["private/"] } });
    update_bucket(&mut host, &prefix);
    for acl in ["public-read", "authenticated-read"] {
        put_object(&mut host, Req::put(&format!("/bucket/{acl}"), "").header("x-amz-acl", acl));
    }
    let paths = ["/private/", "/public-read", "/authenticated-read", "/secret"];
    assert_eq!(paths.map(|path| get_page(&mut host, path).status), [200, 200, 404, 404]);
    let statements = [build_statement("Allow", "public/*"), build_statement("Deny", "*")];
    assert_eq!(put_policy(&mut host, &statements), "204");
    assert_eq!(paths.map(|path| get_page(&mut host, path).status), [403; 4]);
}

#[test]
fn limited_website_redirects_to_folders_and_rewrites_only_to_published_objects() {
    let mut host = create_limited_site(Some("secret"));
    assert_eq!(get_redirect(&mut host, "/public"), (302, Some("/public/".to_owned())));
    let (status, page) = get_text(&mut host, "/missing");
    assert!(status == 404 && page.contains("is unavailable"), "{page}");
    for (target, expected) in [("public/index.html", 200), ("secret", 404)] {
        let rule = json!({
            "Condition": { "HttpErrorCodeReturnedEquals": 404 },
            "Redirect": { "ReplaceKeyWith": target, "HttpRedirectCode": 200 },
        });
        set_website_access(&mut host, &json!({ "enabled": true, "routingRules": [rule] }));
        assert_eq!(get_page(&mut host, "/users/42").status, expected, "{target}");
    }
}

#[test]
fn only_an_allow_of_reads_for_everybody_limits_a_website() {
    let mut host = create_site(None, &["secret"]);
    host.view_mut().config.trusted_proxies = Some(Vec::new());
    let for_network = |network| json!({ "IpAddress": { "aws:SourceIp": network } });
    for (keys, member, value, expected) in [
        ("public/*", "Action", json!("s3:PutObject"), 200),
        ("public/*", "Principal", json!({ "AWS": "arn:aws:iam:::root" }), 200),
        ("public/*", "Effect", json!("Deny"), 200),
        ("public/*", "Action", json!("s3:Get*"), 404),
        ("*", "Condition", for_network("10.0.0.0/8"), 404),
        ("*", "Condition", for_network("192.0.2.0/24"), 200),
    ] {
        let mut statement = build_statement("Allow", keys);
        statement[member] = value;
        assert_eq!(put_policy(&mut host, std::slice::from_ref(&statement)), "204");
        assert_eq!(get_page(&mut host, "/secret").status, expected, "{statement}");
    }
}

#[test]
fn edit_that_would_lift_the_limit_of_a_website_is_refused() {
    let mut host = create_limited_site(None);
    assert_eq!(delete_policy(&mut host), REFUSED);
    assert_eq!(put_policy(&mut host, &[build_statement("Deny", "other")]), REFUSED);
    assert_eq!(get_page(&mut host, "/secret").status, 404);
    // The website is closed now, but would serve everything once the block is removed.
    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true\
                 </RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    put_object(&mut host, Req::put("/bucket?publicAccessBlock", block));
    assert_eq!(delete_policy(&mut host), REFUSED);
}

#[test]
fn policy_can_be_deleted_after_the_website_or_once_it_allows_all_objects() {
    let mut host = create_limited_site(None);
    assert_eq!(put_policy(&mut host, &[build_statement("Allow", "*")]), "204");
    assert_eq!(delete_policy(&mut host), "204");
    assert_eq!(get_page(&mut host, "/secret").status, 200);

    let mut host = create_limited_site(None);
    set_website_access(&mut host, &json!({ "enabled": false }));
    assert_eq!(delete_policy(&mut host), "204");

    let mut host = create_limited_site(None);
    update_bucket(&mut host, &json!({ "closePublicAccess": true }));
    assert_eq!(host.send(Req::get("/bucket?policy")).outcome(), "404 NoSuchBucketPolicy");
    assert_eq!(get_page(&mut host, "/secret").status, 404);
}

#[test]
fn admin_api_shows_whether_a_website_is_limited() {
    let mut host = create_limited_site(None);
    for (is_all_public, text) in [(false, "only the objects"), (true, "all objects")] {
        let info = update_bucket(&mut host, &json!({ "publicRead": { "enabled": is_all_public } }));
        let website = info["publicAccess"]["openings"].as_array().unwrap().last().unwrap();
        assert!(website["text"].as_str().unwrap().contains(text), "{website}");
        assert_eq!(website["isLimited"] == true, !is_all_public, "{website}");
    }
}

/// The manual's recipe for a password.
#[test]
fn secret_referer_closes_a_website_to_visitors_who_bypass_the_proxy() {
    let mut host = create_site(Some("404.html"), &["index.html", "404.html"]);
    let manual = include_str!("../../../../docs/websites.md");
    let policy = manual.split_once("--policy '").unwrap().1.split_once('\'').unwrap().0;
    let policy = policy.replace("www.example.org", "bucket");
    assert_eq!(host.send(Req::put("/bucket?policy", policy)).status, 204);
    let mut visit = |path, referer| {
        let reply = host.send_web(Req::get(path).host(SITE).header("referer", referer));
        (reply.status, reply.text().len() == "index.html".len())
    };
    assert_eq!(visit("/", "SECRET"), (200, true));
    assert_eq!(visit("/", "https://example.org/"), (403, false));
    assert_eq!(get_page(&mut host, "/").status, 403);
    assert_eq!(host.send(Req::get("/bucket/index.html")).status, 200);
    let anonymous = Req::get("/bucket/index.html").anonymous().header("referer", "SECRET");
    assert_eq!(host.send(anonymous).status, 403);
}
