//! Tokens of the Admin API.

use std::{path::Path, thread, time::Duration};

use mews_core::{date, time::Timestamp};
use serde_json::{Value, json};

use super::{call_admin, call_ok, root_token};
use crate::daemon::Daemon;

test_both_daemons! {
    missing_and_wrong_tokens_are_refused,
    a_token_allows_exactly_its_scope,
    an_expired_token_is_refused,
    a_deleted_token_is_refused_and_unknown,
}

/// The status of a call that is in the scope of the token made here.
fn health_status(daemon: &Daemon, token: &str) -> u16 {
    call_admin(daemon, Some(token), "GET GetClusterHealth", None).0
}

fn missing_and_wrong_tokens_are_refused(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let root = root_token(daemon);
    let altered = format!("{}x", &root[..root.len() - 1]);
    let unknown = format!("{}.{}", "0".repeat(24), "x".repeat(43));
    for token in [None, Some(""), Some("x"), Some(&altered), Some(&unknown)] {
        for text in ["GET ListAdminTokens", "GET GetClusterHealth", "POST CreateAdminToken"] {
            let (status, response) = call_admin(daemon, token, text, None);
            assert_eq!(
                (status, &response["code"]),
                (403, &json!("AccessDenied")),
                "{token:?} {text}"
            );
        }
    }
}

fn a_token_allows_exactly_its_scope(binary: &Path) {
    let daemon = &mut Daemon::start(binary);
    let scope =
        json!({ "name": "probe", "scope": ["GetClusterHealth", "GetCurrentAdminTokenInfo"] });
    let created = call_ok(daemon, "POST CreateAdminToken", Some(scope));
    let token = created["secretToken"].as_str().expect("it is told once").to_owned();
    let id = created["id"].as_str().expect("it has one").to_owned();
    assert!(token.starts_with(&format!("{id}.")), "the id begins the token");
    let mut info = created;
    info.as_object_mut().expect("an object").remove("secretToken");
    assert_eq!(call_ok(daemon, &format!("GET GetAdminTokenInfo?id={id}"), None), info);
    assert_eq!(call_ok(daemon, "GET GetAdminTokenInfo?search=prob", None), info);
    assert_eq!(health_status(daemon, &token), 200);
    let own = call_admin(daemon, Some(&token), "GET GetCurrentAdminTokenInfo", None);
    assert_eq!(own, (200, info.clone()));
    for text in ["GET ListAdminTokens", "GET GetClusterStatus", "POST CreateAdminToken"] {
        let (status, response) = call_admin(daemon, Some(&token), text, None);
        assert_eq!(status, 403, "{text}: {response}");
    }
    let listed = call_ok(daemon, "GET ListAdminTokens", None);
    assert_eq!(listed[0]["scope"], json!(["*"]), "the configured one: {listed}");
    assert_eq!(listed[1], info, "{listed}");
    let stored = std::fs::read(daemon.dir().join("meta/db.redb")).expect("the database");
    let secret = token.as_bytes().split(|b| *b == b'.').nth(1).expect("a secret");
    assert!(!stored.windows(secret.len()).any(|part| part == secret), "a secret is on disk");

    let update = |change: Value| {
        let target = format!("POST UpdateAdminToken?id={id}");
        call_admin(daemon, Some(&root_token(daemon)), &target, Some(change))
    };
    let (status, response) = update(json!({ "scope": ["GetClusterStats"] }));
    assert_eq!(status, 400, "{response}");
    assert!(response["message"].as_str().is_some_and(|m| m.contains("did you mean")), "{response}");
    let (status, response) = update(json!({ "name": "renamed", "scope": ["GetClusterStatus"] }));
    assert_eq!((status, &response["name"]), (200, &json!("renamed")));
    assert_eq!(health_status(daemon, &token), 403, "its scope has changed");
    assert_eq!(update(json!({ "scope": ["*"] })).0, 200);
    assert_eq!(health_status(daemon, &token), 200);
    daemon.kill_and_restart();
    assert_eq!(health_status(daemon, &token), 200, "a token outlives the process");
}

fn an_expired_token_is_refused(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = u64::try_from(now.expect("it is past 1970").as_millis()).expect("before 9999");
    let at = |wait: u64| date::to_iso8601(Timestamp(now + wait));
    let create = |expiration: String| {
        let body = json!({ "name": "brief", "expiration": expiration });
        call_admin(daemon, Some(&root_token(daemon)), "POST CreateAdminToken", Some(body))
    };
    assert_eq!(create(date::to_iso8601(Timestamp(now - 1000))).0, 400, "it would be of no use");
    let (status, created) = create(at(3_600_000));
    assert_eq!((status, &created["expired"]), (200, &json!(false)));
    let token = created["secretToken"].as_str().expect("it is told once");
    assert_eq!(health_status(daemon, token), 200);
    let target = format!("POST UpdateAdminToken?id={}", created["id"].as_str().expect("an id"));
    let soon = json!({ "expiration": at(0) });
    assert_eq!(call_ok(daemon, &target, Some(soon))["expired"], true);
    thread::sleep(Duration::from_millis(5));
    let (status, response) = call_admin(daemon, Some(token), "GET GetClusterHealth", None);
    assert_eq!(status, 403, "{response}");
    assert!(response["message"].as_str().is_some_and(|m| m.contains("expired")), "{response}");
    assert_eq!(call_ok(daemon, &target, Some(json!({ "neverExpires": true })))["expired"], false);
    assert_eq!(health_status(daemon, token), 200);
}

fn a_deleted_token_is_refused_and_unknown(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let created =
        call_ok(daemon, "POST CreateAdminToken", Some(json!({ "name": "probe", "scope": ["*"] })));
    let token = created["secretToken"].as_str().expect("it is told once");
    assert_eq!(health_status(daemon, token), 200);
    let id = token.split('.').next().expect("an id");
    call_ok(daemon, &format!("POST DeleteAdminToken?id={id}"), None);
    assert_eq!(health_status(daemon, token), 403);
    for text in ["POST DeleteAdminToken", "POST UpdateAdminToken", "GET GetAdminTokenInfo"] {
        let body = text.contains("Update").then(|| json!({ "neverExpires": true }));
        let text = format!("{text}?id={id}");
        let (status, response) = call_admin(daemon, Some(&root_token(daemon)), &text, body);
        assert_eq!((status, &response["code"]), (404, &json!("NoSuchAdminToken")), "{text}");
    }
    let listed = call_ok(daemon, "GET ListAdminTokens", None);
    let ids = listed.as_array().expect("a list").iter().map(|token| &token["id"]);
    assert!(!ids.into_iter().any(|other| other == id), "{listed}");
}
