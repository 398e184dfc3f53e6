//! CORS requests and rules of buckets.

use mews_base::seed::Seed;
use mews_cluster::node::RefusalReason;
use mews_core::testing::{Host, Reply, Req, cluster::Cluster};
use serde_json::json;

use super::put_ok;
use crate::task::create_api_task;

const ORIGIN: &str = "https://app.example";

const VARY: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";

const RULES: &str = "<CORSConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">
  <CORSRule>
    <ID>app</ID>
    <AllowedOrigin>https://app.example</AllowedOrigin>
    <AllowedMethod>GET</AllowedMethod><AllowedMethod>PUT</AllowedMethod>
    <AllowedHeader>content-*</AllowedHeader>
    <MaxAgeSeconds>600</MaxAgeSeconds>
    <ExposeHeader>ETag</ExposeHeader>
  </CORSRule>
  <CORSRule><AllowedMethod>HEAD</AllowedMethod><AllowedOrigin>*</AllowedOrigin></CORSRule>
</CORSConfiguration>";

fn put_cors(document: &str) -> Req {
    Req::put("/bucket?cors", document.to_owned()).with_md5()
}

fn host_with_rules() -> Host {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    assert_eq!(host.send(put_cors(RULES)).outcome(), "200");
    host
}

fn preflight_req(target: &str, origin: &str, method: &str) -> Req {
    let req = Req::new("OPTIONS", target).anonymous();
    req.header("origin", origin).header("access-control-request-method", method)
}

fn allowed_origin(reply: &Reply) -> Option<&str> {
    reply.header("access-control-allow-origin")
}

#[test]
fn cors_rules_are_set_read_and_deleted() {
    let mut host = host_with_rules();
    let shown = host.send(Req::get("/bucket?cors"));
    assert_eq!(shown.outcome(), "200");
    assert_eq!(shown.elements("AllowedOrigin"), [ORIGIN, "*"]);
    assert_eq!(shown.elements("AllowedMethod"), ["GET", "PUT", "HEAD"]);
    assert_eq!(shown.elements("MaxAgeSeconds"), ["600"]);
    assert_eq!((shown.element("ID"), shown.element("ExposeHeader")), (Some("app"), Some("ETag")));
    let again = host.send(put_cors(shown.text()));
    assert_eq!(
        (again.outcome(), host.send(Req::get("/bucket?cors")).text()),
        ("200".to_owned(), shown.text())
    );
    for _ in 0..2 {
        assert_eq!(host.send(Req::new("DELETE", "/bucket?cors")).outcome(), "204");
        let none = host.send(Req::get("/bucket?cors"));
        assert_eq!(none.outcome(), "404 NoSuchCORSConfiguration");
    }
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "200");
}

#[test]
fn invalid_cors_documents_are_refused() {
    let mut host = Host::new();
    let rule = |inside: &str| {
        format!("<CORSConfiguration><CORSRule>{inside}</CORSRule></CORSConfiguration>")
    };
    let read = "<AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>";
    for (document, outcome) in [
        (String::new(), "400 MissingRequestBodyError"),
        ("<CORSConfiguration/>".to_owned(), "400 MalformedXML"),
        ("<CORSRule/>".to_owned(), "400 MalformedXML"),
        ("<CORSConfiguration><Rule/></CORSConfiguration>".to_owned(), "501 NotImplemented"),
        (rule("<AllowedOrigin>*</AllowedOrigin>"), "400 MalformedXML"),
        (rule("<AllowedMethod>GET</AllowedMethod>"), "400 MalformedXML"),
        (rule(&format!("{read}<Allow>x</Allow>")), "501 NotImplemented"),
        (rule(&format!("{read}<MaxAgeSeconds>soon</MaxAgeSeconds>")), "400 MalformedXML"),
        (rule(&format!("{read}<AllowedMethod>PATCH</AllowedMethod>")), "400 InvalidRequest"),
        (rule(&format!("{read}<ExposeHeader>*</ExposeHeader>")), "400 InvalidRequest"),
        (rule(&format!("{read}<AllowedOrigin>*a*</AllowedOrigin>")), "400 InvalidRequest"),
        (rule(&format!("{read}<ID>{}</ID>", "a".repeat(256))), "400 InvalidRequest"),
        (rule(&format!("{read}<ID>{}</ID>", "a".repeat(64 << 10))), "400 MaxMessageLengthExceeded"),
    ] {
        let reply = host.send(put_cors(&document));
        assert_eq!(
            reply.outcome(),
            outcome,
            "{}: {}",
            &document[..document.len().min(200)],
            reply.text()
        );
    }
    let many = format!("<CORSRule>{read}</CORSRule>").repeat(101);
    let many = host.send(put_cors(&format!("<CORSConfiguration>{many}</CORSConfiguration>")));
    assert_eq!(many.outcome(), "400 InvalidRequest");
    let none = host.send(Req::get("/bucket?cors"));
    assert_eq!(none.outcome(), "404 NoSuchCORSConfiguration");
}

#[test]
fn preflight_response_follows_the_cors_rules() {
    let mut host = host_with_rules();
    let req = preflight_req("/bucket/none", ORIGIN, "PUT")
        .header("access-control-request-headers", "Content-Type,content-md5")
        .header("access-control-request-headers", "");
    let reply = host.send(req);
    assert_eq!((reply.outcome(), reply.len), ("200".to_owned(), 0));
    for (name, value) in [
        ("access-control-allow-origin", ORIGIN),
        ("access-control-allow-methods", "GET, PUT"),
        ("access-control-allow-headers", "content-type, content-md5"),
        ("access-control-allow-credentials", "true"),
        ("access-control-expose-headers", "ETag"),
        ("access-control-max-age", "600"),
        ("vary", VARY),
    ] {
        assert_eq!(reply.header(name), Some(value), "{name}");
    }
    let any = host.send(preflight_req("/bucket", "https://other.example", "HEAD"));
    assert_eq!((any.outcome(), allowed_origin(&any)), ("200".to_owned(), Some("*")));
    assert_eq!(any.header("access-control-allow-credentials"), None);
    // The other parameters of the following request do not matter.
    let signed = "/bucket/k?X-Amz-Signature=0&x-amz-tagging=a&uploadId=1&partNumber=2&versionId=3";
    assert_eq!(host.send(preflight_req(signed, ORIGIN, "PUT")).outcome(), "200");
}

#[test]
fn refused_preflight_does_not_reveal_bucket_existence() {
    let mut host = host_with_rules();
    host.admin("CreateBucket", &json!({ "globalAlias": "bare" })).ok();
    let mut seen = Vec::new();
    for (target, origin, method) in [
        ("/bucket/k", "https://other.example", "GET"),
        ("/bucket/k", ORIGIN, "DELETE"),
        ("/bare/k", ORIGIN, "GET"),
        ("/none/k", ORIGIN, "GET"),
    ] {
        let reply = host.send(preflight_req(target, origin, method));
        assert_eq!(reply.outcome(), "403 AccessForbidden", "{target}");
        let message = reply.element("Message").unwrap_or_default().to_owned();
        assert!(message.starts_with("CORSResponse: "), "{message}");
        assert_eq!(
            (reply.element("Method"), reply.element("ResourceType")),
            (Some(method), Some("OBJECT"))
        );
        let own = ["x-amz-request-id", "content-length"];
        let mut headers = reply.headers.clone();
        headers.retain(|(name, _)| !own.contains(&name.as_str()));
        headers.sort_unstable();
        seen.push((message, headers));
    }
    assert!(seen.array_windows().all(|[one, next]| one == next), "{seen:?}");
    let header =
        preflight_req("/bucket/k", ORIGIN, "PUT").header("access-control-request-headers", "x-a");
    assert_eq!(host.send(header).outcome(), "403 AccessForbidden");
    let service = host.send(preflight_req("/", ORIGIN, "GET"));
    assert_eq!(
        (service.outcome(), service.element("ResourceType")),
        ("403 AccessForbidden".to_owned(), Some("SERVICE"))
    );
}

#[test]
fn preflight_needs_an_origin_and_a_valid_method() {
    let mut host = host_with_rules();
    let bare = || Req::new("OPTIONS", "/bucket/k").anonymous();
    for (req, says) in [
        (bare(), "Origin request header needed"),
        (bare().header("access-control-request-method", "GET"), "Origin request header needed"),
        (
            preflight_req("/bucket/k", ORIGIN, "PATCH"),
            "Invalid Access-Control-Request-Method: PATCH",
        ),
        (preflight_req("/none/k", ORIGIN, "x"), "Invalid Access-Control-Request-Method: x"),
    ] {
        let reply = host.send(req);
        assert_eq!(reply.outcome(), "400 BadRequest");
        assert!(reply.text().contains(says), "{}", reply.text());
    }
    assert_eq!(host.send(bare().header("origin", ORIGIN)).outcome(), "403 AccessForbidden");
}

#[test]
fn empty_allowed_origin_is_kept_and_allows_nothing() {
    let mut host = Host::new();
    let rule = "<AllowedOrigin></AllowedOrigin><AllowedMethod>GET</AllowedMethod>";
    let document = format!("<CORSConfiguration><CORSRule>{rule}</CORSRule></CORSConfiguration>");
    assert_eq!(host.send(Req::put("/bucket?cors", document).with_md5()).outcome(), "200");
    assert!(host.send(Req::get("/bucket?cors")).text().contains("<AllowedOrigin/>"));
    assert_eq!(host.send(preflight_req("/bucket/k", ORIGIN, "GET")).status, 403);
}

#[test]
fn cors_rules_apply_to_virtual_hosted_requests() {
    let mut host = host_with_rules();
    let view = std::sync::Arc::make_mut(&mut host.view);
    view.config.root_domain = Some("s3.example.org".to_owned());
    let reply = host.send(preflight_req("/k", ORIGIN, "GET").host("bucket.s3.example.org"));
    assert_eq!((reply.outcome(), allowed_origin(&reply)), ("200".to_owned(), Some(ORIGIN)));
    let reply = host.send(Req::get("/k").host("bucket.s3.example.org").header("origin", ORIGIN));
    assert_eq!((reply.outcome(), allowed_origin(&reply)), ("200".to_owned(), Some(ORIGIN)));
}

#[test]
fn responses_have_cors_headers_for_allowed_origins() {
    let mut host = host_with_rules();
    let reply = host.send(Req::get("/bucket/k").header("origin", ORIGIN));
    assert_eq!((reply.outcome(), allowed_origin(&reply)), ("200".to_owned(), Some(ORIGIN)));
    assert_eq!(reply.header("access-control-expose-headers"), Some("ETag"));
    assert_eq!(reply.header("access-control-max-age"), Some("600"));
    let reply = host.send(Req::put("/bucket/k", "y").header("origin", ORIGIN));
    assert_eq!((reply.outcome(), allowed_origin(&reply)), ("200".to_owned(), Some(ORIGIN)));
    let reply = host.send(Req::new("HEAD", "/bucket/k").header("origin", ORIGIN));
    assert_eq!(allowed_origin(&reply), Some("*"), "the rule for everybody");
    let etag = reply.header("etag").expect("a tag").to_owned();
    let same = Req::get("/bucket/k").header("origin", ORIGIN).header("if-none-match", etag);
    let reply = host.send(same);
    assert_eq!((reply.status, allowed_origin(&reply)), (304, Some(ORIGIN)));
    for req in [Req::get("/bucket/k"), Req::get("/bucket/k").header("origin", "https://o.example")]
    {
        let reply = host.send(req);
        assert_eq!((reply.outcome(), allowed_origin(&reply)), ("200".to_owned(), None));
        assert_eq!(reply.header("vary"), Some(VARY));
    }
    assert_eq!(host.send(Req::new("DELETE", "/bucket?cors")).outcome(), "204");
    let reply = host.send(Req::get("/bucket/k").header("origin", ORIGIN));
    assert_eq!(
        (reply.outcome(), allowed_origin(&reply), reply.header("vary")),
        ("200".to_owned(), None, None)
    );
}

#[test]
fn cacheable_responses_vary_by_origin_also_without_one() {
    let mut host = host_with_rules();
    host.send(Req::put("/bucket/cat.png", "picture").header("x-amz-acl", "public-read"));
    let picture = || Req::get("/bucket/cat.png").anonymous();
    for (req, status) in [
        (picture(), 200),
        (picture().header("range", "bytes=1-"), 206),
        (picture().header("if-none-match", "*"), 304),
        (Req::get("/bucket/none"), 404),
    ] {
        let reply = host.send(req);
        assert_eq!((reply.status, reply.header("vary")), (status, Some(VARY)));
    }
}

#[test]
fn error_responses_have_cors_headers_for_allowed_origins() {
    let mut host = host_with_rules();
    host.add_key("stranger", "secret", false);
    let cases = |origin: &str| {
        let get = |target: &str| Req::get(target).header("origin", origin);
        [
            (get("/bucket/none"), "404 NoSuchKey"),
            (get("/bucket/k").header("if-match", "\"x\""), "412 PreconditionFailed"),
            (get("/bucket/k").header("range", "bytes=9-"), "416 InvalidRange"),
            (get("/bucket/k").key("stranger", "secret"), "403 AccessDenied"),
            (get("/bucket/k").key("stranger", "wrong"), "403 SignatureDoesNotMatch"),
            (get("/bucket/k").key("nobody", "secret"), "403 InvalidAccessKeyId"),
            (get("/bucket/k").anonymous(), "403 AccessDenied"),
            (get("/bucket").anonymous(), "403 AccessDenied"),
            (get("/bucket?session"), "501 NotImplemented"),
            (
                get("/bucket/k?uploadId=u").header("authorization", "Basic eDp5").anonymous(),
                "400 InvalidArgument",
            ),
        ]
    };
    for (req, outcome) in cases(ORIGIN) {
        let reply = host.send(req);
        assert_eq!((reply.outcome().as_str(), allowed_origin(&reply)), (outcome, Some(ORIGIN)));
    }
    for (req, outcome) in cases("https://other.example") {
        let reply = host.send(req);
        assert_eq!((reply.outcome().as_str(), allowed_origin(&reply)), (outcome, None));
        assert_eq!(reply.header("vary"), Some(VARY));
    }
    let nowhere = host.send(Req::get("/none/k").header("origin", ORIGIN));
    assert_eq!((nowhere.outcome().as_str(), allowed_origin(&nowhere)), ("404 NoSuchBucket", None));
}

#[test]
fn only_owners_read_and_change_cors_rules() {
    let mut host = host_with_rules();
    host.add_key("stranger", "secret", true);
    for method in ["GET", "PUT", "DELETE"] {
        let req = Req::new(method, "/bucket?cors").key("stranger", "secret");
        assert_eq!(host.send(req).outcome(), "403 AccessDenied", "{method}");
        assert_eq!(
            host.send(Req::new(method, "/bucket?cors").anonymous()).outcome(),
            "403 AccessDenied"
        );
    }
    assert_eq!(host.send(Req::get("/bucket?cors")).outcome(), "200");
}

#[test]
fn metrics_count_preflights_as_options() {
    let mut host = host_with_rules();
    host.send(preflight_req("/bucket/k", ORIGIN, "GET"));
    host.send(preflight_req("/bucket/k", "https://other.example", "GET"));
    let counted: Vec<_> = host.view.metrics.s3.operations.iter().collect();
    let options = counted.iter().find(|(name, _)| *name == Some("Options"));
    assert_eq!(options.map(|(_, requests)| requests.count.get()), Some(2));
}

/// The node was down while the rules were set.
#[test]
fn stale_node_asks_peers_before_refusing_a_preflight() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[2]);
    assert_eq!(cluster.send(0, put_cors(RULES)).outcome(), "200");
    cluster.set_down(&[]);
    let reply = cluster.send(2, preflight_req("/bucket/k", ORIGIN, "PUT"));
    assert_eq!((reply.outcome(), allowed_origin(&reply)), ("200".to_owned(), Some(ORIGIN)));
    assert_eq!(cluster.send(2, Req::get("/bucket?cors")).outcome(), "200");
    let other = cluster.send(2, preflight_req("/bucket/k", "https://other.example", "PUT"));
    assert_eq!(other.outcome(), "403 AccessForbidden");
}

#[test]
fn last_cors_change_wins_on_all_nodes() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.send(0, put_cors(RULES)).outcome(), "200");
    assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket?cors")).outcome(), "204");
    for at in 0..3 {
        let none = cluster.send(at, Req::get("/bucket?cors"));
        assert_eq!(none.outcome(), "404 NoSuchCORSConfiguration", "at {at}");
    }
}

#[test]
fn only_an_allowed_page_sees_the_refusal_of_an_overloaded_node() {
    let mut host = host_with_rules();
    let get = |origin| Req::get("/bucket/k").header("origin", origin);
    for (req, status, origin) in [
        (get(ORIGIN), 503, Some(ORIGIN)),
        (get("https://other.example"), 503, None),
        (preflight_req("/bucket/k", ORIGIN, "PUT"), 200, Some(ORIGIN)),
        (preflight_req("/bucket/k", ORIGIN, "DELETE"), 503, None),
        (preflight_req("/absent/k", ORIGIN, "PUT"), 503, None),
    ] {
        let (head, ..) = req.into_head(host.now.wall);
        let task =
            create_api_task(host.view.clone(), Seed::new([0; 32]), head, Some(RefusalReason::Busy));
        let mut running = host.start_task(task.with_request_id(false));
        while running.step(&mut host) {}
        assert_eq!((running.reply.status, allowed_origin(&running.reply)), (status, origin));
    }
}
