//! No secret reaches the log or the history, wherever a request has it.

use std::{fs, path::Path};

use mews_core::admin_api::{
    OPENAPI_DOCUMENT,
    call::{Call, Effect},
};
use serde_json::{Value, json};

use super::{call_admin, call_ok, root_token, send_request};
use crate::daemon::Daemon;

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    no_call_records_a_secret_in_any_argument,
}

/// Bodies of this schema with `text` in each string: one with the required fields, and one for each
/// further field.
fn build_bodies(document: &Value, schema: &Value, text: &str) -> Vec<Value> {
    let build = |schema: &Value| build_bodies(document, schema, text);
    if let Some(path) = schema["$ref"].as_str() {
        return build(document.pointer(&path[1..]).expect("a schema"));
    }
    if let Some(all) = ["oneOf", "anyOf", "allOf"].iter().find_map(|it| schema[*it].as_array()) {
        return all.iter().flat_map(build).collect();
    }
    let has_type = |name: &str| schema["type"] == name || schema["type"][0] == name;
    if let Some(fields) = schema["properties"].as_object() {
        let mut least = json!({});
        for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            least[name] = build(&schema["properties"][name]).into_iter().next().unwrap_or_default();
        }
        let mut bodies = vec![least.clone()];
        for (name, field) in fields {
            for value in build(field).into_iter().filter(|it| it.to_string().contains(text)) {
                let mut body = least.clone();
                body[name] = value;
                bodies.extend((body != least).then_some(body));
            }
        }
        bodies
    } else if has_type("array") {
        build(&schema["items"]).into_iter().map(|item| json!([item])).collect()
    } else if has_type("string") {
        vec![json!(text)]
    } else if has_type("integer") {
        vec![json!(0)]
    } else if has_type("boolean") {
        vec![json!(false)]
    } else {
        Vec::new()
    }
}

fn no_call_records_a_secret_in_any_argument(binary: &Path) {
    let daemon = &Daemon::start_with(binary, &[("MEWS_LOG", "debug")]);
    let token = root_token(daemon);
    let create = |call: &str, body: Value, field: &str| {
        let answer = call_ok(daemon, &format!("POST {call}"), Some(body));
        answer[field].as_str().expect(field).to_owned()
    };
    let rpc_secret = fs::read_to_string(daemon.dir().join("meta/rpc_secret")).expect("a file");
    let topic = "unguessable-topic";
    let secrets = [
        // The secrets of access keys and the encryption keys have the same form.
        rpc_secret.trim().to_owned(),
        create("CreateAdminToken", json!({ "name": "t" }), "secretToken"),
        create("CreateInvitation", json!({ "address": daemon.rpc().to_string() }), "token"),
        format!("http://{}/{topic}", daemon.admin()),
    ];
    let document: Value = serde_json::from_str(OPENAPI_DOCUMENT).expect("JSON");
    for call in Call::ALL {
        let method = call.method().name();
        let name = call.name();
        let operation = &document["paths"][format!("/v2/{name}")][method.to_lowercase()];
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        // A test message would request the path of the alert's URL from this node.
        if *call == Call::TestAlertTargets {
            continue;
        }
        let send = |query: &str, body| {
            call_admin(daemon, Some(&token), &format!("{method} {name}{query}"), body);
        };
        // One form shows whether a text is logged. All forms go to the bodies of changes, which are
        // recorded.
        let secret = &secrets[0];
        let bodies = build_bodies(&document, schema, secret);
        assert_eq!(bodies.is_empty(), !call.takes_body(), "{name}");
        for parameter in call.parameters() {
            send(&format!("?{parameter}={secret}"), bodies.first().cloned());
        }
        let others = secrets[1..].iter().filter(|_| call.effect() != Effect::Reads);
        let others = others.flat_map(|secret| build_bodies(&document, schema, secret));
        bodies.into_iter().chain(others).for_each(|body| send("", Some(body)));
    }
    for secret in &secrets {
        call_admin(daemon, Some(&token), &format!("POST DeleteKey?{secret}={secret}"), None);
        call_admin(daemon, Some(&token), &format!("POST DeleteAdminToken?id={secret}"), None);
    }
    for secret in &secrets[..3] {
        for folder in ["", "/v2", "/s3", "/backup", "/console"] {
            send_request(daemon, Some(secret.as_str()), "GET", &format!("{folder}/{secret}"), None);
        }
    }
    let history = call_ok(daemon, "POST ListHistory", Some(json!({ "limit": 2000 }))).to_string();
    assert!(history.contains("ConnectClusterNodes") && history.contains("CreateInvitation"));
    let log = daemon.output();
    assert!(log.contains("ForgetBackup"), "the log has the refused calls");
    for secret in secrets[..3].iter().map(|it| &it[it.len() - 32..]).chain([topic]) {
        assert!(!history.contains(secret), "{secret} is in the history: {history}");
        assert_eq!(log.lines().find(|line| line.contains(secret)), None);
    }
}
