//! The page `core/docs/admin-api.md`, from the OpenAPI document.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::openapi::{self, tests::collect_schema_refs};

const INTRODUCTION: &str = r#"# Admin API

The HTTP API behind `mews` and the web console, on [port](ports.md) 3903. It has the calls of Garage's Admin API v2, and some more.

This page lists the calls and names the types of their bodies and answers. The fields of each type are in the OpenAPI document, under
`components.schemas`. Each node serves that document at `/v2/openapi.json`, and the repository has it in `core/admin-api/openapi.json`. A test creates this
page from it.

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
* **Bodies and answers** are JSON. A `?` marks a parameter that may be absent. Unknown parameters and fields are refused.
* **Omitted fields** of a request mean what their description in the OpenAPI document says. Otherwise, an omitted flag is false, an omitted filter
  matches everything, and a list without a cursor or an offset begins with its first page. Where a field may be `null`, that counts as omitted, except for
  `primaryZone`.
* **Errors** have a status of 400 or above, and a body of the type `Error`, with a `code` and a `message`.
* **Calls with the parameter `node`** go to the nodes that it selects: an ID prefix, `self`, or `*` for all. They answer
  `{"success": {ID: ANSWER}, "error": {ID: MESSAGE}}`.
* **Differences from Garage 2.6.** `UpdateBucket` accepts only an empty `lifecycleRules`; set the rules through S3. An `offset` that consists of digits is a
  position in the list, not an ID. Some optional fields are missing from `GetNodeInfo`, `GetNodeStatistics`, `GetClusterStatistics`, `GetClusterStatus`,
  `GetBlockInfo` and the layout's answers.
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

/// The type of a body or an answer. A body that may be omitted is a choice between `null` and its
/// type.
fn format_type(schema: &Value) -> String {
    if let Some(path) = schema["$ref"].as_str() {
        format!("`{}`", path.trim_start_matches("#/components/schemas/"))
    } else if let Some(variants) = schema["oneOf"].as_array() {
        variants.iter().map(format_type).collect::<Vec<_>>().join(" or ")
    } else {
        as_text(&schema["type"]).to_owned()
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
    let page = [INTRODUCTION, &format_calls(&document)].concat();
    mews_golden::check("core/docs/admin-api.md", &page);
}

/// The page sends its readers to these descriptions for the meaning of an omitted field.
#[test]
fn optional_fields_of_requests_have_a_description() {
    let document = openapi::document();
    for title in list_request_types(&document) {
        let schema = &document["components"]["schemas"][&title];
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let is_required = as_list(&schema["required"]).iter().any(|required| required == name);
            let is_described = field["description"].is_string();
            assert!(is_required || is_described, "say what {title} means without {name}");
        }
    }
}
