//! The OpenAPI document: compared with the daemon's behaviour, and used to generate a client and requests.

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
    admin::{call, get, root},
    clients::{finish, python_for},
    daemon::Daemon,
};

/// The requirements of the Python programs.
const REQUIREMENTS: &str = include_str!("../../../admin/requirements.txt");
const PROGRAM_MAX: Duration = Duration::from_secs(480);

test_both_daemons! {
    the_domain_check_hides_private_buckets,
    calls_require_the_documented_parameters,
    calls_accept_the_documented_fields,
    #[ignore = "needs Python"]
    a_generated_client_works,
    #[ignore = "needs Python"]
    generated_requests_get_documented_answers,
}

fn fetch_document(daemon: &Daemon) -> Value {
    let (status, document) = get(daemon, "/v2/openapi.json");
    assert_eq!(status, 200, "{document}");
    document
}

fn a_generated_client_works(binary: &Path) {
    run_python_program(binary, "generated_client.py");
}

fn generated_requests_get_documented_answers(binary: &Path) {
    run_python_program(binary, "described.py");
}

fn run_python_program(binary: &Path, name: &str) {
    let python = python_for("python-admin", REQUIREMENTS);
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
    command.env("ADMIN", format!("http://{}", daemon.admin())).env("TOKEN", root(daemon));
    command.stdin(Stdio::null()).stdout(out).stderr(err);
    let child = command.spawn().expect("Python runs");
    let status = finish(child, PROGRAM_MAX).expect("a child can be waited for");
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
fn message(daemon: &Daemon, path: &str, body: Option<Value>) -> String {
    let (_, answer) = call(daemon, Some(&root(daemon)), path, body);
    answer["message"].as_str().unwrap_or_default().to_owned()
}

/// The method and the description of each call in the document.
fn operations(document: &Value) -> Vec<(String, Value)> {
    let paths = document["paths"].as_object().into_iter().flatten();
    let calls = paths.filter(|(_, path)| {
        path.as_object().is_some_and(|path| path.values().all(|of| of["security"].is_null()))
    });
    let each = calls.filter_map(|(_, path)| path.as_object()).flatten();
    each.map(|(method, operation)| (method.to_uppercase(), operation.clone())).collect()
}

fn schema_of(document: &Value, schema: &Value) -> Value {
    match schema["$ref"].as_str() {
        Some(name) => {
            document.pointer(name.trim_start_matches('#')).expect("a schema of that name").clone()
        }
        None => schema.clone(),
    }
}

/// The path of a call with all required parameters.
fn path(operation: &Value) -> String {
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    let needed = parameters.filter(|parameter| parameter["required"] == true);
    let pairs: Vec<String> =
        needed.filter_map(|parameter| Some(format!("{}=x", parameter["name"].as_str()?))).collect();
    let name = operation["operationId"].as_str().expect("a name");
    if pairs.is_empty() { name.to_owned() } else { format!("{name}?{}", pairs.join("&")) }
}

/// The calls require exactly the parameters that the document says are required.
fn calls_require_the_documented_parameters(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let document = &fetch_document(daemon);
    for (method, operation) in operations(document) {
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let needed: Vec<&str> = parameters
            .filter(|parameter| parameter["required"] == true)
            .filter_map(|parameter| parameter["name"].as_str())
            .collect();
        let name = operation["operationId"].as_str().expect("a name");
        let message = message(daemon, &format!("{method} {name}"), None);
        let missing = message.starts_with("missing parameter");
        assert_eq!(missing, !needed.is_empty(), "{}: {message}", name);
        let refused = message.starts_with("invalid body: ");
        let body = &operation["requestBody"];
        if needed.is_empty() && body.is_object() {
            assert_eq!(refused, body["required"] == true, "{}: {message}", name);
        }
    }
}

/// The fields that a call accepts at some place in its body, as listed in the error for an unknown one.
fn fields_taken(daemon: &Daemon, path: &str, at: &dyn Fn(Value) -> Value) -> BTreeSet<String> {
    let message = message(daemon, path, Some(at(json!({ "noSuchField": 1 }))));
    let (_, expected) = message
        .split_once("unknown field `noSuchField`, expected ")
        .unwrap_or_else(|| panic!("{path}: {message}"));
    expected.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Compares a schema and its nested schemas with the fields that the call accepts. `at` puts a value at the schema's
/// place.
fn compare(
    daemon: &Daemon,
    document: &Value,
    path: &str,
    schema: &Value,
    at: &dyn Fn(Value) -> Value,
) {
    let schema = schema_of(document, schema);
    if let Some(choices) = schema["oneOf"].as_array() {
        // For a choice between objects, the error does not list the fields.
        let [_, one] = &choices[..] else { return };
        if choices[0]["type"] == "null" {
            compare(daemon, document, path, one, at);
        }
        return;
    }
    if schema["items"].is_object() {
        compare(daemon, document, path, &schema["items"], &|value| at(json!([value])));
        return;
    }
    let Some(properties) = schema["properties"].as_object() else { return };
    assert_eq!(schema["additionalProperties"], false, "{path}");
    let described: BTreeSet<String> = properties.keys().cloned().collect();
    assert_eq!(fields_taken(daemon, path, at), described, "{path}");
    for (name, property) in properties {
        compare(daemon, document, path, property, &|value| at(json!({ name: value })));
    }
}

/// The request bodies in the document have the fields that the calls accept.
fn calls_accept_the_documented_fields(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let document = &fetch_document(daemon);
    for (method, operation) in operations(document) {
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        if schema.is_object() {
            let path = format!("{method} {}", path(&operation));
            compare(daemon, document, &path, schema, &|value| value);
        }
    }
}
