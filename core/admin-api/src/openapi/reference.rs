//! The page `core/docs/admin-api.md`, from the OpenAPI document.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::openapi::{self, tests::collect_schema_refs};

const INTRODUCTION: &str = r#"# Admin API

The HTTP API behind `mews` and the web console, on [port](ports.md) 3903. It has the calls of Garage's Admin API v2, and some more. A test creates this
page from the OpenAPI document, which each node serves at `/v2/openapi.json`.

```sh
curl --header "Authorization: Bearer $(cat mews-data/admin.token)" http://127.0.0.1:3903/v2/GetClusterHealth
mews json-api GetClusterHealth               # the same call
mews token create monitoring --scope GetClusterHealth,Metrics
```

* **Tokens.** The admin token of a node permits every call. A token of `mews token create` permits the calls that its scope names. A scope that can
  create or change tokens can grant itself everything.
* **The scope `Backup`** permits the calls of the section [Backup](#backup), except `ForgetBackup`. It also permits S3's GetObject and HeadObject at
  `/backup/BUCKET_ID?key=KEY`. The scope `*` permits the other operations on a bucket and its objects there. The bucket's policy does not apply to
  this path. There, a PutObject with the header `x-mews-etag` stores that multipart ETag, and answers with the MD5 of its body.
* **Bodies and answers** are JSON. A `?` marks a parameter or field that may be absent. Unknown parameters and fields are refused.
* **Omitted fields** of a request mean what their [type](#types) says. Otherwise, an omitted flag is false, an omitted filter matches everything, and a
  list without a cursor or an offset begins with its first page. Where a field may be `null`, that counts as omitted, except for `primaryZone`.
* **Errors** have a status of 400 or above, and an [Error](#error) as their body.
* **Calls with the parameter `node`** go to the nodes that it selects: an ID prefix, `self`, or `*` for all. They answer
  `{"success": {ID: ANSWER}, "error": {ID: MESSAGE}}`.
"#;

fn as_text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or_default(Vec::as_slice)
}

fn format_name(name: &str, is_required: bool) -> String {
    format!("`{name}`{}", if is_required { "" } else { "?" })
}

/// The names and the types of an object's fields.
fn list_fields(schema: &Value) -> Vec<(String, String)> {
    let fields = schema["properties"].as_object().into_iter().flatten();
    let describe = |(name, field): (&String, &Value)| {
        let is_required = as_list(&schema["required"]).iter().any(|required| required == name);
        (format_name(name, is_required), format_type(field))
    };
    fields.map(describe).collect()
}

fn format_type(schema: &Value) -> String {
    if let Some(path) = schema["$ref"].as_str() {
        let name = path.trim_start_matches("#/components/schemas/");
        return format!("[{name}](#{})", name.to_lowercase().replace('.', ""));
    }
    let choices: Vec<String> = if let Some(variants) = schema["oneOf"].as_array() {
        variants.iter().map(format_type).collect()
    } else if let Some(values) = schema["enum"].as_array() {
        values.iter().map(|value| format!("`{value}`")).collect()
    } else if let Some(kinds) = schema["type"].as_array() {
        kinds.iter().map(|kind| format_kind(as_text(kind), schema)).collect()
    } else {
        vec![format_kind(as_text(&schema["type"]), schema)]
    };
    choices.join(" or ")
}

/// The type of a collection's members. Parentheses tell members that may be null from a collection
/// that may be.
fn format_member(schema: &Value) -> String {
    let text = format_type(schema);
    if text.contains(" or ") { format!("({text})") } else { text }
}

fn format_kind(kind: &str, schema: &Value) -> String {
    match kind {
        "array" => format!("list of {}", format_member(&schema["items"])),
        "object" if schema["properties"].is_object() => {
            let fields = list_fields(schema).into_iter();
            let fields = fields.map(|(name, kind)| format!("{name}: {kind}"));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}", format_member(&schema["additionalProperties"]))
        }
        other => other.to_owned(),
    }
}

/// The row of a call in the table of its section.
fn format_call(path: &str, method: &str, call: &Value) -> String {
    let parameters = as_list(&call["parameters"]).iter();
    let parameters =
        parameters.map(|each| format_name(as_text(&each["name"]), each["required"] == true));
    let body = call["requestBody"].pointer("/content/application~1json/schema");
    let answer = call["responses"]["200"].pointer("/content/application~1json/schema");
    let answer = match answer.map(|all| all.pointer("/properties/success/additionalProperties")) {
        Some(Some(of_node)) => format!("for each node, {}", format_type(of_node)),
        Some(None) | None => answer.map_or_else(|| "text".to_owned(), format_type),
    };
    format!(
        "| `{} {path}` | {} | {} | {} | {answer} |\n",
        method.to_uppercase(),
        as_text(&call["summary"]),
        parameters.collect::<Vec<_>>().join(", "),
        body.map_or_default(format_type),
    )
}

fn format_calls(document: &Value) -> String {
    let mut sections: BTreeMap<&str, String> = BTreeMap::new();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        for (method, call) in methods.as_object().expect("methods") {
            let rows = sections.entry(as_text(&call["tags"][0])).or_default();
            rows.push_str(&format_call(path, method, call));
        }
    }
    let mut text = "\n## Calls\n".to_owned();
    for (title, rows) in sections {
        text += &format!("\n### {title}\n\n| request | purpose | query | body | answer |\n");
        text += &format!("|---|---|---|---|---|\n{rows}");
    }
    text
}

fn format_types(document: &Value) -> String {
    let mut text = "\n## Types\n".to_owned();
    let request_types = list_request_types(document);
    for (title, schema) in document["components"]["schemas"].as_object().expect("schemas") {
        text += &format!("\n### {title}\n\n");
        let fields = list_fields(schema);
        if fields.is_empty() {
            text += &format!("{}\n", format_type(schema));
        }
        let properties = schema["properties"].as_object().into_iter().flatten();
        for ((name, kind), (_, field)) in fields.into_iter().zip(properties) {
            text += &format!("* {name}: {kind}");
            if name.ends_with('?') && request_types.contains(title) {
                let meaning = field["description"].as_str();
                let meaning =
                    meaning.unwrap_or_else(|| panic!("say what {title} means without {name}"));
                text += &format!(". {}", meaning.replace('\n', " "));
            }
            text.push('\n');
        }
    }
    text
}

/// The names of the types that occur in the body of a request, at any depth.
fn list_request_types(document: &Value) -> BTreeSet<String> {
    let paths = document["paths"].as_object().expect("paths").values();
    let calls = paths.flat_map(|methods| methods.as_object().expect("methods").values());
    let mut names = BTreeSet::new();
    calls.for_each(|call| collect_schema_refs(&call["requestBody"], &mut names));
    loop {
        let known = names.clone();
        for name in &known {
            collect_schema_refs(&document["components"]["schemas"][name], &mut names);
        }
        if names == known {
            return names;
        }
    }
}

#[test]
fn admin_api_reference_matches_golden_file() {
    let document = openapi::document();
    let page = [INTRODUCTION, &format_calls(&document), &format_types(&document)].concat();
    mews_golden::check("core/docs/admin-api.md", &page);
}
