//! The operator finds the cause of each refusal at another node, and the advice works.

use std::time::Duration;

use mews_base::{date, time::Timestamp};
use mews_cluster::node::{control::ReadStatus, status::NodeStatus};
use mews_core::testing::{HOST, KEY_ID, Req, cluster::Cluster};
use serde_json::{Value, json};

use super::{build_head, post};
use crate::sign::{PayloadSigning, RequestSigner};

const APP: &str = "MKapp";
const APP_SECRET: &str = "correct-horse";
const HOUR: Duration = Duration::from_hours(1);

/// Clients use the first node, and the operator uses the second.
struct Store {
    cluster: Cluster,
    bucket_id: Value,
}

#[derive(Debug)]
struct Traced {
    reason: String,
    advice: String,
    entry: Value,
}

impl Traced {
    /// The first text of the advice in backticks.
    fn command(&self) -> &str {
        self.advice.split('`').nth(1).unwrap_or_default()
    }
}

impl Store {
    /// The object `in/k` exists, and the key `APP` has no permission.
    fn new() -> Self {
        let mut cluster = Cluster::replicated(2);
        cluster.hosts.iter_mut().for_each(|host| host.add_key(APP, APP_SECRET, false));
        let mut status = cluster.run_flow(1, |cx| async move { cx.ask(ReadStatus).await });
        status.nodes.push(NodeStatus { id: cluster.hosts[0].view.node, ..status.nodes[0].clone() });
        cluster.hosts[1].status = Some(status);
        let mut info = cluster.admin(1, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
        let mut store = Self { cluster, bucket_id: info["id"].take() };
        store.expect_success(Req::put("/bucket/in/k", "x"));
        store
    }

    fn with_grant(options: &str) -> Self {
        let mut store = Self::new();
        store.run_command(&format!("mews bucket allow bucket --key {APP} {options}"));
        store
    }

    /// Makes the call that `mews` makes for a grant.
    fn run_command(&mut self, command: &str) {
        let words: Vec<&str> = command.split(' ').collect();
        match &words[..] {
            ["mews", "key", "allow", APP, "--create-bucket"] => {
                self.update_key(&json!({ "allow": { "createBucket": true } }));
            }
            ["mews", "bucket", "allow", "bucket", "--key", APP, options @ ..] => {
                let [read, write, owner] =
                    ["--read", "--write", "--owner"].map(|it| options.contains(&it));
                let change = json!({
                    "bucketId": self.bucket_id, "accessKeyId": APP,
                    "permissions": { "read": read, "write": write, "owner": owner },
                    "prefix": command.split_once("--prefix ").map(|(_, prefix)| prefix),
                });
                self.cluster.admin(1, "AllowBucketKey", &change).ok();
            }
            _ => panic!("no grant: {command}"),
        }
    }

    fn update_key(&mut self, change: &Value) {
        self.cluster.admin(1, &format!("UpdateKey?id={APP}"), change).ok();
    }

    /// Each statement is an effect and an action for `APP`, below `in/`.
    fn set_policy(&mut self, statements: &[(&str, &str)]) {
        let statements = statements.iter().map(|(effect, action)| {
            json!({
                "Effect": effect, "Action": action,
                "Principal": { "AWS": format!("arn:aws:iam:::user/{APP}") },
                "Resource": "arn:aws:s3:::bucket/in/*",
            })
        });
        let policy = json!({ "Version": "2012-10-17", "Statement": Vec::from_iter(statements) });
        self.expect_success(Req::put("/bucket?policy", policy.to_string()));
    }

    #[track_caller]
    fn expect_success(&mut self, req: Req) {
        let reply = self.cluster.send(0, req);
        assert!(reply.status < 300 && reply.element("Code").is_none(), "{}", reply.text());
    }

    /// The trace of `key`, or of all keys, must have the request with this part of a reason.
    #[track_caller]
    fn expect_refusal_of(&mut self, key: Option<&str>, req: Req, part: &str) -> Traced {
        let reply = self.cluster.send(0, req);
        let filter = json!({ "accessKey": key, "failed": true });
        let found = self.cluster.admin(1, "ListRequests", &filter).ok();
        let id = reply.header("x-amz-request-id").unwrap();
        let entry = found["requests"].as_array().unwrap().iter().find(|it| it["requestId"] == id);
        let entry = entry.unwrap_or_else(|| panic!("{} is not in {found}", reply.text())).clone();
        let [reason, advice] =
            ["reason", "advice"].map(|name| entry[name].as_str().unwrap_or_default().to_owned());
        assert!(reason.contains(part), "{reason}");
        assert!(!entry.to_string().contains(APP_SECRET), "{entry}");
        assert!(advice.is_empty() || !reply.text().contains(&advice), "{}", reply.text());
        Traced { reason, advice, entry }
    }

    #[track_caller]
    fn expect_refusal(&mut self, req: Req, part: &str) -> Traced {
        self.expect_refusal_of(Some(APP), req, part)
    }
}

fn app_req(method: &str, target: &str) -> Req {
    Req::new(method, target).key(APP, APP_SECRET)
}

/// A HEAD of `in/k` that is signed already, so that a test can change it as a proxy does.
fn signed_head(secret: &str, region: &str, at: Timestamp) -> Req {
    let mut head = build_head("HEAD", b"/bucket/in/k", &[("host", HOST)]);
    RequestSigner::new(APP, secret, region).sign(&mut head, PayloadSigning::Unsigned, at).unwrap();
    let req = Req::new("HEAD", "/bucket/in/k").anonymous();
    head.headers[1..].iter().fold(req, |req, (name, value)| req.header(name, value))
}

#[test]
fn wrong_secret_gets_no_grant_and_the_shown_secret_works() {
    let mut store = Store::with_grant("--read");
    let now = store.cluster.now.wall;
    let traced = store.expect_refusal(signed_head("wrong", "mews", now), "no sign of a proxy");
    assert_eq!(traced.command(), "mews key info MKapp --show-secret");
    assert!(!traced.advice.contains("allow"));
    let key = store.cluster.admin(1, "GetKeyInfo?id=MKapp&showSecretKey=true", &Value::Null).ok();
    store.expect_success(signed_head(key["secretAccessKey"].as_str().unwrap(), "mews", now));
}

#[test]
fn wrong_region_names_the_right_one() {
    let mut store = Store::with_grant("--read");
    store.cluster.hosts[0].view_mut().config.region_strict = true;
    let now = store.cluster.now.wall;
    let traced = store.expect_refusal(signed_head(APP_SECRET, "mars", now), "the region mars");
    assert_eq!([&traced.entry["bucket"], &traced.entry["object"]], ["bucket", "in/k"]);
    store.expect_success(signed_head(APP_SECRET, traced.command(), now));
}

#[test]
fn wrong_clock_names_the_difference() {
    let mut store = Store::with_grant("--read");
    let now = store.cluster.now.wall;
    store.expect_refusal(signed_head(APP_SECRET, "mews", now.before(HOUR)), "60 min behind");
    store.expect_refusal(signed_head(APP_SECRET, "mews", now.after(HOUR)), "60 min ahead");
    store.expect_success(signed_head(APP_SECRET, "mews", now));
}

#[test]
fn wrong_addressing_style_names_the_root_domain_and_gets_no_grant() {
    for (method, target) in
        [("GET", "/?list-type=2"), ("HEAD", "/in/k"), ("PUT", "/new"), ("POST", "/new?uploads")]
    {
        let mut store = Store::with_grant("--read --write");
        let req = app_req(method, target).host("bucket.s3.example.org:3900");
        let traced = store.expect_refusal(req.clone(), "virtual-hosted style");
        assert!(traced.advice.contains("path style") && !traced.advice.contains("allow"));
        store.expect_success(app_req(method, &format!("/bucket{target}")));
        let domain = traced.command().split('"').nth(1).map(str::to_owned);
        store.cluster.hosts[0].view_mut().config.root_domain = domain;
        store.expect_success(req);
    }
}

#[test]
fn virtual_hosted_listing_is_refused_instead_of_looking_empty() {
    let mut store = Store::with_grant("--read");
    for query in ["prefix=in/", "prefix=", "delimiter=/", "marker=a", "encoding-type=url"] {
        let req = app_req("GET", &format!("/?{query}")).host("Bucket.s3.example.org:3900");
        let traced = store.expect_refusal(req.clone(), "virtual-hosted style");
        assert_eq!(traced.command(), "root_domain = \"s3.example.org\"");
        let reply = store.cluster.send(0, req);
        assert_eq!(reply.outcome(), "400 InvalidRequest");
        assert!(["root_domain", "public_url"].iter().all(|name| reply.text().contains(name)));
    }
}

#[test]
fn buckets_are_listed_at_a_host_that_only_resembles_one_of_them() {
    const HOME: &str = "bucket.example.org";
    let list = |query: &str, host: &str| app_req("GET", &format!("/?{query}")).host(host);
    // The answer must not reveal the buckets of other keys.
    Store::new().expect_success(list("prefix=b", HOME));
    let mut store = Store::with_grant("--read");
    store.expect_success(app_req("GET", "/").host(HOME));
    for sign in ["max-buckets=5", "bucket-region=mews", "x-id=ListBuckets"] {
        store.expect_success(list(&format!("prefix=b&{sign}"), HOME));
    }
    for host in ["bucket", "buckets.example.org", "s3.bucket.example.org"] {
        store.expect_success(list("prefix=b", host));
    }
    store.cluster.hosts[0].view_mut().config.public_url = Some(format!("https://{HOME}"));
    store.expect_success(list("prefix=b", HOME));
    let config = &mut store.cluster.hosts[0].view_mut().config;
    config.public_url = None;
    config.root_domain = Some(HOME.to_owned());
    store.expect_success(list("prefix=b", HOME));
}

#[test]
fn missing_bucket_is_blamed_on_the_host_only_with_evidence() {
    let mut store = Store::new();
    assert_eq!(store.expect_refusal(app_req("GET", "/typo/k"), "does not exist").advice, "");
    store.cluster.hosts[0].view_mut().config.root_domain = Some("example.org".to_owned());
    store.expect_refusal(app_req("GET", "/bucket/k"), "names the bucket s3,");
}

#[test]
fn changed_host_is_claimed_only_if_the_signature_proves_it() {
    let mut store = Store::with_grant("--read");
    let now = store.cluster.now.wall;
    let via_nginx = |secret| signed_head(secret, "mews", now).host("127.0.0.1:3900").http_1_0();
    let guess = store.expect_refusal(via_nginx(APP_SECRET), "seems to come through a proxy");
    assert!(guess.reason.contains("Host 127.0.0.1:3900"), "{guess:?}");
    assert_eq!(guess.command(), "proxy_set_header Host $http_host;");
    let proof = "The secret is right, but the request is signed for the Host s3.example.org";
    store.expect_refusal(via_nginx(APP_SECRET).header("x-forwarded-host", HOST), proof);
    store.cluster.hosts[0].view_mut().config.public_url = Some(format!("https://{HOST}"));
    store.expect_refusal(via_nginx(APP_SECRET), proof);
    store.expect_refusal(via_nginx("wrong"), "The signature does not match");
    store.expect_success(via_nginx(APP_SECRET).host(HOST));
}

#[test]
fn suggested_grant_has_only_the_missing_permission_and_works() {
    let copy = app_req("PUT", "/bucket/in/copy").header("x-amz-copy-source", "bucket/in/k");
    let deletion = app_req("POST", "/bucket?delete")
        .body("<Delete><Object><Key>in/k</Key></Object></Delete>")
        .with_md5();
    let conditional = app_req("DELETE", "/bucket/in/k").header("x-amz-if-match-size", "1");
    for (granted, req, missing) in [
        ("--write", app_req("HEAD", "/bucket/in/k"), "--read"),
        ("--read", app_req("PUT", "/bucket/k"), "--write"),
        ("--read", app_req("PUT", "/bucket"), "--write"),
        ("--read --write", app_req("PUT", "/new"), "--create-bucket"),
        ("--write", conditional.clone(), "--read"),
        ("--owner", conditional, "--read --write"),
        ("--write --prefix in/", copy, "--read --prefix in/"),
        ("--write --prefix in/", app_req("GET", "/bucket?prefix=in/a"), "--read --prefix in/"),
        ("--read --prefix in/", deletion, "--write --prefix in/"),
    ] {
        let mut store = Store::with_grant(granted);
        let traced = store.expect_refusal(req.clone(), "lacks the permission");
        assert!(traced.command().ends_with(&format!("{APP} {missing}")), "{traced:?}");
        store.run_command(traced.command());
        store.expect_success(req);
    }
}

#[test]
fn no_grant_reaches_beyond_the_prefixes_or_the_policy_of_a_key() {
    let mut store = Store::with_grant("--read --write --prefix in/");
    for target in ["/bucket/out/k", "/bucket", "/bucket?policy"] {
        let traced = store.expect_refusal(app_req("GET", target), "outside the key's prefixes");
        assert_eq!(traced.command(), "mews key info MKapp");
    }
    let mut store = Store::new();
    store.set_policy(&[("Allow", "s3:GetObject")]);
    for (target, reason) in [("/bucket/out/k", "policy"), ("/bucket/in/no", "does not exist")] {
        assert_eq!(store.expect_refusal(app_req("GET", target), reason).command(), "");
    }
}

#[test]
fn suggested_grant_quotes_its_prefix_and_avoids_local_aliases() {
    let mut store = Store::with_grant("--read --prefix $(a)'");
    let alias = json!({ "bucketId": store.bucket_id, "accessKeyId": APP, "localAlias": "mine" });
    store.cluster.admin(1, "AddBucketAlias", &alias).ok();
    let traced = store.expect_refusal(app_req("PUT", "/mine/%24%28a%29%27k"), "write");
    let id = store.bucket_id.as_str().unwrap();
    let expected = format!(r"mews bucket allow {id} --key MKapp --write --prefix '$(a)'\'''");
    assert_eq!(traced.command(), expected);
}

#[test]
fn policy_deny_names_its_statement_and_gets_no_command() {
    let mut store = Store::with_grant("--read");
    let statements = [("Deny", "s3:PutObject"), ("Deny", "s3:Get*")];
    store.set_policy(&statements);
    let req = app_req("HEAD", "/bucket/in/k");
    let reason = "Statement 2 of the policy of bucket bucket denies s3:GetObject";
    assert_eq!(store.expect_refusal(req.clone(), reason).command(), "");
    store.set_policy(&statements[..1]);
    store.expect_success(req);
}

#[test]
fn expired_key_names_its_date_and_gets_no_command() {
    let mut store = Store::with_grant("--read");
    let now = store.cluster.now.wall;
    store.update_key(&json!({ "expiration": date::to_iso8601(now.after(HOUR)) }));
    store.cluster.elapse(2 * HOUR);
    let req = app_req("HEAD", "/bucket/in/k");
    assert_eq!(store.expect_refusal(req.clone(), "key expired on 2023-11-14T23").command(), "");
    store.update_key(&json!({ "expiration": date::to_iso8601(now.after(3 * HOUR)) }));
    store.expect_success(req);
}

#[test]
fn unsigned_request_and_swapped_secret_get_no_grant() {
    let mut store = Store::new();
    let req = Req::get("/bucket/in/k");
    let unsigned = store.expect_refusal_of(None, req.clone().anonymous(), "no signature");
    assert!(unsigned.command().is_empty() && !unsigned.advice.contains("public"));
    let swapped = store.expect_refusal_of(None, req.key(APP_SECRET, APP), "the ID cor...");
    assert_eq!(swapped.command(), "mews key list");
}

#[test]
fn presigned_urls_and_forms_get_reasons_without_their_signatures() {
    let mut store = Store::new();
    let mut signer = RequestSigner::new(APP, APP_SECRET, "mews");
    let url = signer.presign("GET", HOST, "/bucket/in/k", HOUR, store.cluster.now.wall).unwrap();
    let denied = store.expect_refusal(Req::get(&url).anonymous(), "lacks the permission read");
    let encoded = Req::get(&url.replace('?', "%3F")).anonymous();
    let encoded = store.expect_refusal_of(None, encoded, "no signature");
    store.cluster.elapse(2 * HOUR);
    let expired = store.expect_refusal(Req::get(&url).anonymous(), "60 min before this request");
    let (_, signature) = url.rsplit_once('=').unwrap();
    for Traced { entry, .. } in [denied, encoded, expired] {
        assert!(!entry.to_string().contains(&signature[..8]), "{entry}");
    }
    let form = post::signed_form(&post::encode_policy(""), &[("key", "out/k")], b"x");
    let traced = store.expect_refusal_of(Some(KEY_ID), form, "starts-with $key");
    assert_eq!(traced.entry["object"], "out/k");
}

#[test]
fn no_advice_makes_a_key_an_owner() {
    for granted in ["--read", "--read --write", "--read --prefix in/"] {
        let mut store = Store::with_grant(granted);
        for req in [app_req("GET", "/bucket?policy"), app_req("DELETE", "/bucket?cors")] {
            let Traced { advice, .. } = store.expect_refusal(req, "lacks the permission owner");
            assert!(!advice.contains("--owner") && !advice.contains("allow"), "{advice}");
        }
    }
}

const CORS_COMMAND: &str = "mews bucket cors bucket --allow ORIGIN";

fn preflight_req(target: &str, origin: &str, method: &str) -> Req {
    let req = Req::new("OPTIONS", target).anonymous();
    req.header("origin", origin).header("access-control-request-method", method)
}

#[test]
fn refused_preflight_names_the_sent_and_the_allowed_values() {
    let mut store = Store::new();
    let ask = |origin: &str, method: &str| preflight_req("/bucket/k", origin, method);
    store.expect_refusal_of(None, ask("http://a", "PUT"), "no CORS rules");
    let rules = json!({ "corsRules": [
        { "AllowedOrigin": ["http://a"], "AllowedMethod": ["PUT"] },
        { "AllowedOrigin": ["http://a"], "AllowedMethod": ["PUT"], "AllowedHeader": ["x-a"] },
        { "AllowedOrigin": ["http://b/"], "AllowedMethod": ["POST"] },
    ] });
    let call = format!("UpdateBucket?id={}", store.bucket_id.as_str().unwrap());
    store.cluster.admin(1, &call, &rules).ok();
    let with_headers = ask("http://a", "PUT").header("access-control-request-headers", "x-a, x-b");
    for (req, reason) in [
        (ask("http://b", "POST"), r#""http://b". Allowed origins: "http://a", "http://b/"."#),
        (ask("http://a", "POST"), r#""POST" for the origin "http://a". Allowed methods: "PUT"."#),
        (with_headers, r#"these headers: "x-b". Allowed headers: "x-a"."#),
        (ask("\"`\u{202e}", "PUT"), r#"origin "\"\u{60}\u{202e}". Allowed"#),
        (ask(&"z.".repeat(1000), "PUT"), r#"z.".... Allowed origins: "http://a""#),
    ] {
        let traced = store.expect_refusal_of(None, req, reason);
        assert_eq!(traced.command(), CORS_COMMAND);
        assert_eq!(traced.entry["cause"], "AccessForbidden");
    }
    let elsewhere = preflight_req("/typo/k", "http://a", "PUT");
    store.expect_refusal_of(None, elsewhere.clone(), "no known bucket");
    store.expect_refusal_of(None, elsewhere.host("bucket.s3.example.org"), "virtual-hosted");
}

#[test]
fn success_is_traced_as_a_failure_only_if_a_browser_hides_it() {
    let mut store = Store::new();
    let get = |origin: &str| Req::get("/bucket/in/k").header("origin", origin);
    let fetch = |site: &str, mode: &str| {
        get("http://a").header("sec-fetch-site", site).header("sec-fetch-mode", mode)
    };
    store.expect_success(get(&format!("http://{HOST}")));
    store.expect_success(get("http://a").header("upgrade-insecure-requests", "1"));
    store.expect_success(fetch("same-origin", "cors"));
    store.expect_success(fetch("cross-site", "navigate"));
    let found = store.cluster.admin(1, "ListRequests", &json!({ "failed": true })).ok();
    assert_eq!(found["requests"], json!([]));
    for req in [get("http://a"), fetch("cross-site", "cors")] {
        let traced = store.expect_refusal_of(None, req, r#"the origin "http://a" is not allowed"#);
        assert_eq!(traced.entry["status"], 200);
        assert_eq!(traced.command(), CORS_COMMAND);
    }
}

#[test]
fn signature_mismatch_names_the_method_and_the_path_as_causes() {
    let mut store = Store::with_grant("--read");
    let mut signer = RequestSigner::new(APP, APP_SECRET, "mews");
    let link = signer.presign("GET", HOST, "/bucket//k", HOUR, store.cluster.now.wall).unwrap();
    let merged = Req::get(&link.replace("//", "/")).header("x-forwarded-for", "192.0.2.1");
    for (req, cause) in [(Req::new("HEAD", &link), "the method"), (merged, "merge slashes")] {
        let traced = store.expect_refusal(req.anonymous(), "does not match");
        assert!(traced.advice.contains(cause), "{traced:?}");
    }
}

#[test]
fn null_origin_is_advised_to_allow_all_sites() {
    let mut store = Store::with_grant("--read");
    let preflight = Req::new("OPTIONS", "/bucket/in/k")
        .anonymous()
        .header("access-control-request-method", "GET");
    for req in [preflight, app_req("GET", "/bucket/in/k")] {
        let traced = store.expect_refusal_of(None, req.header("origin", "null"), "\"null\"");
        assert_eq!(traced.command(), "mews bucket cors bucket --allow '*'");
    }
}

#[test]
fn quota_refusal_tells_the_usage_to_the_trace_and_to_keys_that_see_it_in_the_console() {
    const USAGE: &str = "it has 1 bytes";
    let quotas = json!({ "quotas": { "maxSize": 2 } });
    let upload = || app_req("PUT", "/bucket/in/new").body("xx");
    for (grant, is_told) in
        [("--write", false), ("--read --write --prefix in/", false), ("--read --write", true)]
    {
        let mut store = Store::with_grant(grant);
        let update = format!("UpdateBucket?id={}", store.bucket_id.as_str().unwrap());
        store.cluster.admin(1, &update, &quotas).ok();
        store.expect_refusal(upload(), USAGE);
        assert_eq!(store.cluster.send(0, upload()).text().contains(USAGE), is_told, "{grant}");
    }

    // The quota of the bucket's creator also counts that key's other buckets.
    let mut store = Store::new();
    store.expect_success(Req::put("/created", ""));
    store.bucket_id =
        store.cluster.admin(1, "GetBucketInfo?globalAlias=created", &Value::Null).ok()["id"].take();
    store.run_command(&format!("mews bucket allow bucket --key {APP} --read --write --owner"));
    store.cluster.admin(1, &format!("UpdateKey?id={KEY_ID}"), &quotas).ok();
    let own = Req::put("/created/k", "xx");
    for (req, is_told) in [(own.clone().key(APP, APP_SECRET), false), (own, true)] {
        let reply = store.cluster.send(0, req);
        assert_eq!(reply.outcome(), "403 QuotaExceeded");
        assert_eq!(reply.text().contains(USAGE), is_told, "{}", reply.text());
    }
}

#[test]
fn missing_key_with_a_leading_slash_gets_a_hint() {
    let mut store = Store::with_grant("--read");
    let traced = store.expect_refusal(app_req("GET", "/bucket//in/k"), "begins with a slash");
    assert!(traced.advice.contains("drop the slash"), "{traced:?}");
    assert_eq!(store.expect_refusal(app_req("GET", "/bucket/in//k"), "not exist").advice, "");

    let mut store = Store::new();
    let statement = json!({
        "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::bucket/*",
    });
    store.expect_success(Req::put("/bucket?policy", json!({ "Statement": statement }).to_string()));
    let traced = store.expect_refusal(app_req("GET", "/bucket//in/k"), "403, not 404");
    assert!(traced.advice.contains("drop the slash"), "{traced:?}");
}
