//! Checks the OpenAPI document against the code.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{call::Call, openapi};

#[test]
fn openapi_document_matches_golden_file() {
    let document = openapi::document();
    let text = serde_json::to_string_pretty(&document).expect("JSON");
    mews_golden::check("core/admin-api/openapi.json", &text);
}

#[test]
fn openapi_describes_method_and_parameters_of_every_call() {
    let document = openapi::document();
    let paths = document["paths"].as_object().expect("paths");
    for call in Call::ALL {
        let path = &paths[&format!("/v2/{}", call.name())];
        let methods: Vec<&String> = path.as_object().expect("methods").keys().collect();
        assert_eq!(methods, [&call.method().name().to_lowercase()], "{}", call.name());
        let operation = &path[methods[0]];
        let parameters = operation["parameters"].as_array().expect("parameters");
        let names: Vec<&str> =
            parameters.iter().filter_map(|parameter| parameter["name"].as_str()).collect();
        assert_eq!(names, call.parameters(), "{}", call.name());
        assert_eq!(names == ["node"], call.is_per_node(), "{}", call.name());
        assert_eq!(operation["requestBody"].is_object(), call.takes_body(), "{}", call.name());
    }
}

/// The names of all schemas that something refers to.
pub(super) fn collect_schema_refs(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            let name = fields.get("$ref").and_then(Value::as_str);
            found.extend(name.and_then(|name| name.rsplit('/').next()).map(str::to_owned));
            fields.values().for_each(|value| collect_schema_refs(value, found));
        }
        Value::Array(values) => values.iter().for_each(|value| collect_schema_refs(value, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn openapi_schemas_are_all_defined_and_referenced() {
    let document = openapi::document();
    let mut needed = BTreeSet::new();
    collect_schema_refs(&document, &mut needed);
    let schemas = document["components"]["schemas"].as_object().expect("schemas");
    assert_eq!(needed, schemas.keys().cloned().collect());
}
