//! Runs `mews doctor s3` against a small server that lies: it accepts everything and verifies
//! nothing.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    process::{Command, Output},
    sync::{Arc, Mutex},
};

use mews_http::RequestHead;
use serde_json::Value;

use crate::server::{reserve_refusing_addr, serve};

/// The faults of the server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    /// It stores objects, and accepts everything.
    AcceptsAll,
    /// It refuses requests with unknown headers or queries.
    RefusesUnknown,
    /// It checks `If-None-Match: *`, but then delays the write.
    RacyConditions,
}

type Objects = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

fn start_server(behaviour: Behaviour) -> (SocketAddr, Objects) {
    let objects = Objects::default();
    let kept = objects.clone();
    (serve(move |head, body| handle_request(&head, body, &objects, behaviour)), kept)
}

fn error_xml(code: &str) -> Vec<u8> {
    format!("<Error><Code>{code}</Code></Error>").into_bytes()
}

fn handle_request(
    head: &RequestHead,
    body: Vec<u8>,
    objects: &Objects,
    behaviour: Behaviour,
) -> (u16, Vec<u8>) {
    let RequestHead { method, target, headers, .. } = head;
    let target = std::str::from_utf8(target).unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    assert!(headers.iter().any(|(name, _)| name == "content-length"));
    let plain = ["host", "content-length", "x-amz-date", "x-amz-content-sha256", "authorization"];
    let known = headers.iter().all(|(name, _)| plain.contains(&name.as_str()));
    let listing = query.starts_with("list-type=2");
    if behaviour == Behaviour::RefusesUnknown && !(known && (query.is_empty() || listing)) {
        return (501, error_xml("NotImplemented"));
    }
    let key = path.splitn(3, '/').nth(2).map(percent_decode);
    if behaviour == Behaviour::RacyConditions
        && headers.iter().any(|(name, value)| name == "if-none-match" && value == "*")
    {
        if objects.lock().unwrap().contains_key(key.as_ref().unwrap()) {
            return (412, error_xml("PreconditionFailed"));
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    let mut objects = objects.lock().unwrap();
    match (method.as_str(), key) {
        ("GET", None) if listing => (200, list_objects(query, &objects)),
        (_, None) => (200, vec![]),
        ("PUT", Some(key)) => {
            objects.insert(key, body);
            (200, vec![])
        }
        ("DELETE", Some(key)) => {
            objects.remove(&key);
            (204, vec![])
        }
        ("GET" | "HEAD", Some(key)) => {
            objects.get(&key).map_or((404, error_xml("NoSuchKey")), |body| (200, body.clone()))
        }
        (_, Some(_)) => (200, vec![]),
    }
}

fn list_objects(query: &str, objects: &BTreeMap<String, Vec<u8>>) -> Vec<u8> {
    let prefix = query.split('&').find_map(|pair| pair.strip_prefix("prefix="));
    let prefix = prefix.map_or_default(percent_decode);
    let keys = objects.keys().filter(|key| key.starts_with(&prefix));
    let escaped = |key: &String| key.replace('&', "&amp;").replace('<', "&lt;");
    keys.map(|key| format!("<Contents><Key>{}</Key></Contents>", escaped(key)))
        .collect::<String>()
        .into_bytes()
}

fn percent_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8().unwrap().into_owned()
}

fn run_doctor(addr: SocketAddr, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mews"));
    command.env_clear().current_dir(env!("CARGO_TARGET_TMPDIR"));
    command.env("AWS_ACCESS_KEY_ID", "key").env("AWS_SECRET_ACCESS_KEY", "secret");
    command.args(["doctor", "s3", "--endpoint", &format!("http://{addr}")]).args(args);
    command.output().unwrap()
}

/// The verdict on each feature.
fn parse_verdicts(output: &Output) -> BTreeMap<String, String> {
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    let features = document["features"].as_array().unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    features.iter().map(|line| (text(&line["feature"]), text(&line["verdict"]))).collect()
}

#[test]
fn features_of_an_accept_all_server_are_reported_as_ignored() {
    let (addr, objects) = start_server(Behaviour::AcceptsAll);
    let output = run_doctor(addr, &["--json"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let verdicts = parse_verdicts(&output);
    let of = |verdict: &str| -> Vec<&str> {
        let all = verdicts.iter().filter(|(_, each)| *each == verdict);
        all.map(|(feature, _)| feature.as_str()).collect()
    };
    let honoured = [
        "errors",
        "keys-with-any-character",
        "keys-with-dots",
        "keys-with-empty-segments",
        "list-after-write",
        "presigned-get",
        "presigned-put",
        "read-after-delete",
        "read-after-overwrite",
        "read-after-write",
    ];
    assert_eq!(of("honoured"), honoured);
    assert_eq!(of("refused"), [""; 0]);
    for ignored in [
        "put-if-none-match",
        "put-if-none-match-race",
        "put-if-match",
        "get-if-none-match",
        "range",
        "signature",
        "no-signature",
        "payload-hash",
        "content-md5",
        "checksum-crc32",
        "chunked",
        "chunk-signature",
        "trailer",
        "trailer-checksum",
        "presigned-expired",
        "presigned-for-another",
        "acl",
        "object-lock",
        "encryption-with-own-key",
        "lifecycle",
        "unknown-operation",
        "copy",
        "metadata",
    ] {
        assert_eq!(verdicts.get(ignored).map(String::as_str), Some("ignored"), "{ignored}");
    }
    assert_eq!(verdicts["tagging"], "wrong", "the document has overwritten the object");
    assert!(objects.lock().unwrap().is_empty(), "nothing is left behind");
}

#[test]
fn refused_features_are_reported_and_ignored_signatures_still_fail() {
    let (addr, objects) = start_server(Behaviour::RefusesUnknown);
    let output = run_doctor(addr, &["--json"]);
    let verdicts = parse_verdicts(&output);
    for refused in ["put-if-none-match-race", "range", "trailer", "acl", "policy", "multipart"] {
        assert_eq!(verdicts[refused], "refused", "{refused}");
    }
    assert_eq!(verdicts["signature"], "ignored", "signatures are no matter of choice");
    assert_eq!(output.status.code(), Some(1));
    assert!(objects.lock().unwrap().is_empty());
}

#[test]
fn non_atomic_conditional_put_is_detected() {
    let (addr, _) = start_server(Behaviour::RacyConditions);
    let output = run_doctor(addr, &["--json"]);
    let verdicts = parse_verdicts(&output);
    assert_eq!(verdicts["put-if-none-match"], "honoured");
    assert!(["ignored", "wrong"].contains(&verdicts["put-if-none-match-race"].as_str()));
}

#[test]
fn doctor_prints_each_feature_and_keeps_existing_objects() {
    let (addr, objects) = start_server(Behaviour::AcceptsAll);
    objects.lock().unwrap().insert("mine".to_owned(), b"untouched".to_vec());
    let output = run_doctor(addr, &["--bucket", "photos"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.starts_with(&format!("http://{addr}\nhonoured  read-after-write")), "{text}");
    assert!(text.contains("\nIGNORED   range "), "{text}");
    assert!(text.lines().last().unwrap().contains("silently ignored"), "{text}");
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("features are silently ignored or wrong"), "{stderr}");
    let objects = objects.lock().unwrap();
    assert_eq!(objects.keys().collect::<Vec<_>>(), ["mine"]);
}

#[test]
fn unreachable_server_is_an_error() {
    let (nobody, _sockets) = reserve_refusing_addr();
    let output = run_doctor(nobody, &[]);
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("Check that the server runs"), "{stderr}");
}
