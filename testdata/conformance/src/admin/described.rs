//! The OpenAPI document: compared with the daemon's behaviour, and used to generate a client and
//! requests.

use std::{
    collections::BTreeSet,
    fs::File,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    admin::{call_admin, get, root_token},
    clients::{python_venv, wait_for_exit},
    daemon::Daemon,
};

/// The requirements of the Python programs.
const REQUIREMENTS: &str = include_str!("../../../admin/requirements.txt");
const PROGRAM_TIMEOUT: Duration = Duration::from_mins(8);

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    the_domain_check_hides_private_buckets,
    #[ignore = "left to .ci/run"]
    admin_calls_require_the_documented_parameters,
    #[ignore = "left to .ci/run"]
    admin_calls_accept_the_documented_fields,
    #[ignore = "needs Python"]
    client_generated_from_openapi_works,
    #[ignore = "needs Python"]
    generated_requests_get_responses_that_match_openapi,
}

fn fetch_openapi(daemon: &Daemon) -> Value {
    let (status, document) = get(daemon, "/v2/openapi.json");
    assert_eq!(status, 200, "{document}");
    document
}

fn client_generated_from_openapi_works(binary: &Path) {
    run_python_program(binary, "generated_client.py");
}

fn generated_requests_get_responses_that_match_openapi(binary: &Path) {
    run_python_program(binary, "described.py");
}

fn run_python_program(binary: &Path, name: &str) {
    let python = python_venv("python-admin", REQUIREMENTS);
    let daemon = &Daemon::start(binary);
    let work = TempDir::with_prefix("mews-admin-").expect("a temporary directory");
    let log = work.path().join("log");
    let out = File::create(&log).expect("a file in a directory of ours");
    let err = out.try_clone().expect("a file can be had twice");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../admin").join(name);
    let mut command = Command::new(python.join("bin/python"));
    command.arg(script).current_dir(work.path());
    // Without the machine's configuration: no proxy, no credentials.
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.env("LANG", "C.UTF-8").env("HOME", work.path()).env("WORK", work.path());
    command.env("TMPDIR", work.path()).env("PYTHONDONTWRITEBYTECODE", "1");
    command.env("ADMIN", format!("http://{}", daemon.admin())).env("TOKEN", root_token(daemon));
    command.stdin(Stdio::null()).stdout(out).stderr(err);
    let child = command.spawn().expect("Python runs");
    let status = wait_for_exit(child, PROGRAM_TIMEOUT).expect("a child can be waited for");
    let text = std::fs::read_to_string(&log).unwrap_or_default();
    let done = status.is_some_and(|status| status.success());
    assert!(done, "{name}: {status:?}\n{text}\nThe daemon:\n{}", daemon.output());
}

/// `/check` must not distinguish private buckets from absent ones.
fn the_domain_check_hides_private_buckets(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let ask = |query: &str| get(daemon, &format!("/check{query}")).0;
    let root = mews_core::daemon::quickstart::ROOT_DOMAIN;
    for name in [&format!("{}.", crate::daemon::BUCKET), "nosuchbucket.", ""] {
        assert_eq!(ask(&format!("?domain={name}{root}")), 400, "{name}");
    }
    for query in ["", "?domain=", "?domain=example.org", "?host=x"] {
        assert_eq!(ask(query), 400, "{query}");
    }
}

/// The error message of a refused request.
fn get_error_message(daemon: &Daemon, path: &str, body: Option<Value>) -> String {
    let (_, response) = call_admin(daemon, Some(&root_token(daemon)), path, body);
    response["message"].as_str().unwrap_or_default().to_owned()
}

/// The method and the description of each call in the document.
fn list_operations(document: &Value) -> Vec<(String, Value)> {
    let paths = document["paths"].as_object().into_iter().flatten();
    let calls = paths.filter(|(_, path)| {
        path.as_object().is_some_and(|path| path.values().all(|of| of["security"].is_null()))
    });
    let each = calls.filter_map(|(_, path)| path.as_object()).flatten();
    each.map(|(method, operation)| (method.to_uppercase(), operation.clone())).collect()
}

fn resolve_schema(document: &Value, schema: &Value) -> Value {
    match schema["$ref"].as_str() {
        Some(name) => {
            document.pointer(name.trim_start_matches('#')).expect("a schema of that name").clone()
        }
        None => schema.clone(),
    }
}

/// The path of a call with all required parameters.
fn build_call_path(operation: &Value) -> String {
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    let needed = parameters.filter(|parameter| parameter["required"] == true);
    let pairs: Vec<String> =
        needed.filter_map(|parameter| Some(format!("{}=x", parameter["name"].as_str()?))).collect();
    let name = operation["operationId"].as_str().expect("a name");
    if pairs.is_empty() { name.to_owned() } else { format!("{name}?{}", pairs.join("&")) }
}

/// The calls require exactly the parameters that the document says are required.
fn admin_calls_require_the_documented_parameters(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let document = &fetch_openapi(daemon);
    for (method, operation) in list_operations(document) {
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let needed: Vec<&str> = parameters
            .filter(|parameter| parameter["required"] == true)
            .filter_map(|parameter| parameter["name"].as_str())
            .collect();
        let name = operation["operationId"].as_str().expect("a name");
        let message = get_error_message(daemon, &format!("{method} {name}"), None);
        let missing = message.starts_with("missing parameter");
        assert_eq!(missing, !needed.is_empty(), "{}: {message}", name);
        let refused = message.starts_with("invalid body: ");
        let body = &operation["requestBody"];
        if needed.is_empty() && body.is_object() {
            assert_eq!(refused, body["required"] == true, "{}: {message}", name);
        }
    }
}

/// The fields that a call accepts at some place in its body, as listed in the error for an unknown
/// one.
fn list_accepted_fields(
    daemon: &Daemon,
    path: &str,
    at: &dyn Fn(Value) -> Value,
) -> BTreeSet<String> {
    let message = get_error_message(daemon, path, Some(at(json!({ "noSuchField": 1 }))));
    let (_, expected) = message
        .split_once("unknown field `noSuchField`, expected ")
        .unwrap_or_else(|| panic!("{path}: {message}"));
    expected.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Compares a schema and its nested schemas with the fields that the call accepts. `at` puts a
/// value at the schema's place.
fn assert_schema_matches(
    daemon: &Daemon,
    document: &Value,
    path: &str,
    schema: &Value,
    at: &dyn Fn(Value) -> Value,
) {
    let schema = resolve_schema(document, schema);
    if let Some(choices) = schema["oneOf"].as_array() {
        // For a choice between objects, the error does not list the fields.
        let [_, one] = &choices[..] else { return };
        if choices[0]["type"] == "null" {
            assert_schema_matches(daemon, document, path, one, at);
        }
        return;
    }
    if schema["items"].is_object() {
        assert_schema_matches(daemon, document, path, &schema["items"], &|value| {
            at(json!([value]))
        });
        return;
    }
    let Some(properties) = schema["properties"].as_object() else { return };
    assert_eq!(schema["additionalProperties"], false, "{path}");
    let described: BTreeSet<String> = properties.keys().cloned().collect();
    assert_eq!(list_accepted_fields(daemon, path, at), described, "{path}");
    for (name, property) in properties {
        assert_schema_matches(daemon, document, path, property, &|value| {
            at(json!({ name: value }))
        });
    }
}

/// The request bodies in the document have the fields that the calls accept.
fn admin_calls_accept_the_documented_fields(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let document = &fetch_openapi(daemon);
    for (method, operation) in list_operations(document) {
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        if schema.is_object() {
            let path = format!("{method} {}", build_call_path(&operation));
            assert_schema_matches(daemon, document, &path, schema, &|value| value);
        }
    }
}
