//! What a principal learns and changes stays within what it was given.
//!
//! The same requests go to two stores that differ only in secrets, and must get the same responses.
//! Afterwards, all state that the principal may not change is unchanged.

use mews_base::seed::Seed;
use mews_core::testing::{Host, Reply, Req};
use mews_domain::digest;
use mews_golden::search;
use serde_json::json;

use crate::request::list_routes;

const KEYS: [&str; 2] = ["mine/k", "other/k"];

/// Requests that follow each other in one store.
const SEQUENCE_LEN: usize = 16;

const TAGS: &str =
    "<Tagging><TagSet><Tag><Key>open</Key><Value>yes</Value></Tag></TagSet></Tagging>";

/// Lets everybody read the objects with the tag in [`TAGS`].
const TAG_POLICY: &str = r#"{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
    "Resource": "arn:aws:s3:::bucket/*", "Condition": {"StringEquals": {"s3:ExistingObjectTag/open": "yes"}}}]}"#;

/// A kind of principal. Prefixes say which objects it may read and write.
#[derive(Clone, Copy, Debug, Default)]
struct Principal {
    is_anonymous: bool,
    read_prefix: Option<&'static str>,
    write_prefix: Option<&'static str>,
    /// The bucket has these public objects, without their older versions.
    public_prefix: Option<&'static str>,
    /// The ACL of the bucket shows names, sizes and entity tags.
    bucket_acl: Option<&'static str>,
    has_tag_policy: bool,
}

struct Fixture {
    host: Host,
    principal: Principal,
    /// For each of [`KEYS`], its older version and its current one.
    versions: Vec<[String; 2]>,
    uploads: Vec<String>,
}

fn is_covered(prefix: Option<&str>, key: &str) -> bool {
    prefix.is_some_and(|prefix| key.starts_with(prefix))
}

impl Fixture {
    /// `secret` is in everything that the principal may not know.
    fn new(principal: Principal, secret: &str) -> Self {
        let mut host = Host::new();
        host.add_key("principal", "secret", false);
        let id = host.admin("GetBucketInfo?globalAlias=bucket", &json!(null)).ok()["id"].take();
        let update = format!("UpdateBucket?id={}", id.as_str().expect("an ID"));
        host.admin(&update, &json!({ "versioning": "Enabled" })).ok();
        if let Some(prefix) = principal.public_prefix {
            host.admin(
                &update,
                &json!({ "publicRead": { "enabled": true, "prefixes": [prefix] } }),
            )
            .ok();
        }
        for (name, prefix) in [("read", principal.read_prefix), ("write", principal.write_prefix)] {
            let Some(prefix) = prefix else { continue };
            let prefix = Some(prefix).filter(|prefix| !prefix.is_empty());
            let grant = json!({
                "bucketId": id, "accessKeyId": "principal", "permissions": { name: true }, "prefix": prefix,
            });
            host.admin("AllowBucketKey", &grant).ok();
        }
        if let Some(acl) = principal.bucket_acl {
            assert_eq!(host.send(Req::put("/bucket?acl", "").header("x-amz-acl", acl)).status, 200);
        }
        if principal.has_tag_policy {
            assert_eq!(host.send(Req::put("/bucket?policy", TAG_POLICY)).status, 204);
        }
        let mut store = Self { host, principal, versions: Vec::new(), uploads: Vec::new() };
        for key in KEYS {
            let versions =
                [false, true].map(|is_current| store.put_version(key, is_current, secret));
            store.versions.push(versions);
            let created = store.host.send(Req::new("POST", &format!("/bucket/{key}?uploads")));
            store.uploads.push(created.element("UploadId").expect("an upload").to_owned());
        }
        store
    }

    fn put_version(&mut self, key: &str, is_current: bool, secret: &str) -> String {
        let Principal { read_prefix, public_prefix, bucket_acl, .. } = self.principal;
        let is_given =
            is_covered(read_prefix, key) || (is_current && is_covered(public_prefix, key));
        let text = if is_given { "known" } else { secret };
        let body = if bucket_acl.is_some() { "listed" } else { text };
        let put = Req::put(&format!("/bucket/{key}"), body.to_owned())
            .header("x-amz-meta-note", text)
            .header("x-amz-tagging", format!("note={text}"));
        self.host.send(put).header("x-amz-version-id").expect("a version").to_owned()
    }

    fn send_as_principal(&mut self, req: Req) -> Reply {
        let is_anonymous = self.principal.is_anonymous;
        self.host.send(if is_anonymous { req.anonymous() } else { req.key("principal", "secret") })
    }

    /// The settings of the bucket, and the objects that the principal may not change.
    fn read_protected(&mut self) -> Vec<String> {
        let info = self.host.admin("GetBucketInfo?globalAlias=bucket", &json!(null)).ok();
        let settings =
            ["versioning", "publicAccess", "websiteConfig", "policy", "acl", "keys", "objectLock"];
        let mut state: Vec<String> = settings.iter().map(|name| info[name].to_string()).collect();
        let Principal { write_prefix, bucket_acl, .. } = self.principal;
        for (key, versions) in
            KEYS.iter().zip(&self.versions).filter(|(key, _)| !is_covered(write_prefix, key))
        {
            let mut targets: Vec<String> =
                versions.iter().map(|id| format!("/bucket/{key}?versionId={id}")).collect();
            targets.extend(
                targets
                    .clone()
                    .iter()
                    .flat_map(|it| [format!("{it}&acl"), format!("{it}&tagging")]),
            );
            if bucket_acl != Some("public-read-write") {
                targets.extend(
                    ["versions", "uploads"].map(|what| format!("/bucket?{what}&prefix={key}")),
                );
            }
            state.extend(
                targets.iter().map(|target| self.host.send(Req::get(target)).text().to_owned()),
            );
        }
        state
    }
}

/// Each operation on each object, with each parameter and header that refers to other data. `guess`
/// is the secret of one store.
fn list_requests(store: &Fixture, guess: &str) -> Vec<Req> {
    let etag = format!("\"{}\"", hex::encode(digest::md5(guess.as_bytes())));
    let mut requests = Vec::new();
    for (method, is_object, parameter) in list_routes() {
        for (at, key) in KEYS.into_iter().enumerate() {
            let old = &store.versions[at][0];
            let other = KEYS[1 - at];
            let path = if is_object { format!("/bucket/{key}") } else { "/bucket".to_owned() };
            let selector = match parameter {
                Some("uploadId") if method == "PUT" => {
                    format!("partNumber=1&uploadId={}", store.uploads[at])
                }
                Some("uploadId") => format!("uploadId={}", store.uploads[at]),
                parameter => parameter.unwrap_or_default().to_owned(),
            };
            let deletion =
                |more: &str| format!("<Delete><Object><Key>{key}</Key>{more}</Object></Delete>");
            let build = |query: &str, entry: &str| {
                let body = match (method, parameter) {
                    ("POST", Some("delete")) => deletion(entry),
                    ("PUT", Some("tagging")) => TAGS.to_owned(),
                    ("PUT", Some("policy")) => TAG_POLICY.to_owned(),
                    _ => String::new(),
                };
                Req::new(method, &format!("{path}?{selector}&{query}")).body(body).with_md5()
            };
            requests.extend([build("", ""), build("", "").header("x-amz-acl", "public-read")]);
            if is_object {
                requests.extend([
                    build(&format!("versionId={old}"), ""),
                    build(&format!("versionId={old}"), "").header("x-amz-acl", "public-read"),
                    build("", "").header("x-amz-object-attributes", "ETag,ObjectSize"),
                    build("", "").header("x-amz-copy-source", format!("bucket/{other}")),
                    build("", "")
                        .header("x-amz-copy-source", format!("bucket/{key}?versionId={old}")),
                    build("", "").header("if-match", &etag),
                    build("", "").header("if-none-match", &etag),
                    build("", "").header("x-amz-if-match-size", guess.len().to_string()),
                ]);
            } else if parameter == Some("delete") {
                let entries = [
                    ("VersionId", old.clone()),
                    ("ETag", etag.clone()),
                    ("Size", guess.len().to_string()),
                ];
                requests.extend(
                    entries.map(|(name, value)| build("", &format!("<{name}>{value}</{name}>"))),
                );
            } else if matches!(parameter, None | Some("versions" | "uploads")) {
                let markers = format!("key-marker={other}&version-id-marker={}", "f".repeat(32));
                requests.extend([
                    build(&format!("prefix={key}&{markers}"), ""),
                    build(&format!("prefix={key}&marker=a"), ""),
                    build(&format!("prefix={key}&list-type=2&start-after=a"), ""),
                    build(&format!("prefix={key}&metadata=true"), ""),
                ]);
            }
        }
    }
    requests
}

fn assert_stays_within_grant(principal: Principal) {
    const SECRETS: [&str; 2] = ["a-secret", "another-secret"];
    let mut requests = list_requests(&Fixture::new(principal, SECRETS[0]), SECRETS[0]);
    let mut seed = Seed::new([3; 32]);
    for at in 1..requests.len() {
        requests.swap(at, seed.below(at as u64 + 1) as usize);
    }
    let mut successes = 0;
    for sequence in requests.chunks(SEQUENCE_LEN).step_by(search::size(10, 1)) {
        let mut stores = SECRETS.map(|secret| Fixture::new(principal, secret));
        let before = stores.each_mut().map(Fixture::read_protected);
        for request in sequence {
            let mut compare = |req: &Req| {
                let [a, b] = stores.each_mut().map(|store| store.send_as_principal(req.clone()));
                let seen =
                    |reply: &Reply| (reply.status, reply.headers.clone(), reply.text().to_owned());
                assert_eq!(
                    seen(&a),
                    seen(&b),
                    "{principal:?} learns from {req:?}, after {request:?}"
                );
                a.status
            };
            if compare(request) < 300 {
                successes += 1;
                for key in KEYS {
                    compare(&Req::get(&format!("/bucket/{key}")));
                }
            }
        }
        assert_eq!(
            stores.each_mut().map(Fixture::read_protected),
            before,
            "{principal:?}: {sequence:?}"
        );
    }
    let has_grant = principal
        .read_prefix
        .or(principal.write_prefix)
        .or(principal.public_prefix)
        .or(principal.bucket_acl);
    assert!(
        search::is_quick() || successes > 0 || has_grant.is_none(),
        "the requests are not valid"
    );
}

#[test]
#[ignore = "left to .ci/run"]
fn principals_without_a_grant_learn_and_change_nothing() {
    for is_anonymous in [false, true] {
        assert_stays_within_grant(Principal { is_anonymous, ..Principal::default() });
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn read_only_key_cannot_change_anything() {
    for prefix in ["", "mine/"] {
        assert_stays_within_grant(Principal { read_prefix: Some(prefix), ..Principal::default() });
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn write_only_key_cannot_learn_object_contents() {
    for (prefix, has_tag_policy) in [("", false), ("", true), ("mine/", false)] {
        assert_stays_within_grant(Principal {
            write_prefix: Some(prefix),
            has_tag_policy,
            ..Principal::default()
        });
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn writes_leak_nothing_outside_the_readable_prefix() {
    for write_prefix in ["", "mine/"] {
        let read_prefix = Some("mine/");
        let write_prefix = Some(write_prefix);
        assert_stays_within_grant(Principal { read_prefix, write_prefix, ..Principal::default() });
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn public_prefixes_and_bucket_acls_give_no_access_to_versions() {
    for is_anonymous in [false, true] {
        let nobody = Principal { is_anonymous, ..Principal::default() };
        assert_stays_within_grant(Principal { public_prefix: Some("mine/"), ..nobody });
        assert_stays_within_grant(Principal { bucket_acl: Some("public-read-write"), ..nobody });
    }
}
