//! The Admin API, as seen by its clients.

mod described;
mod secrets;
mod snapshots;
mod tokens;
mod workers;

use std::{fs, time::Duration};

use serde_json::Value;

use crate::{daemon::Daemon, wire::RawConnection};

const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

/// The token created by quickstart.
pub fn root_token(daemon: &Daemon) -> String {
    let token = fs::read_to_string(daemon.dir().join("admin.token")).expect("quickstart left it");
    token.trim().to_owned()
}

/// Makes a call `METHOD CALL?QUERY` with this token and an optional body. Returns the status and
/// the answer.
pub fn call_admin(
    daemon: &Daemon,
    token: Option<&str>,
    call: &str,
    body: Option<Value>,
) -> (u16, Value) {
    let (method, name) = call.split_once(' ').expect("a method and a call");
    send_request(daemon, token, method, &format!("/v2/{name}"), body)
}

/// Requests a path that needs no token.
pub(crate) fn get(daemon: &Daemon, path: &str) -> (u16, Value) {
    send_request(daemon, None, "GET", path, None)
}

fn send_request(
    daemon: &Daemon,
    token: Option<&str>,
    method: &str,
    target: &str,
    body: Option<Value>,
) -> (u16, Value) {
    let body = body.map_or_default(|body| body.to_string());
    let token = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
    let request = format!(
        "{method} {target} HTTP/1.1\r\n\
         Host: {}\r\n{}Content-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        daemon.admin(),
        token.unwrap_or_default(),
        body.len()
    );
    let mut conn = RawConnection::connect(daemon.admin());
    conn.send(request.as_bytes());
    let response = conn.response(false, RESPONSE_TIMEOUT);
    let response = response.unwrap_or_else(|error| panic!("{target}: {error:?}"));
    assert!(response.complete, "{target}: the response was cut short");
    let text = String::from_utf8_lossy(&response.body);
    (response.status, serde_json::from_str(&text).unwrap_or_else(|_| Value::from(text)))
}

/// The single node's part of an answer that contains one part per node.
pub fn single_node_result(response: &Value) -> Value {
    let nodes = response["success"].as_object().expect("answers by node");
    assert_eq!(nodes.len(), 1, "{response}");
    nodes.values().next().expect("one").clone()
}

/// Makes a call with quickstart's token; panics if it fails.
pub fn call_ok(daemon: &Daemon, text: &str, body: Option<Value>) -> Value {
    let (status, response) = call_admin(daemon, Some(&root_token(daemon)), text, body);
    assert_eq!(status, 200, "{text}: {response}");
    response
}
