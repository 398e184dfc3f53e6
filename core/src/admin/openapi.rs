//! The OpenAPI 3.1 document of this API, from which clients and tests are generated.
//!
//! Calls, methods and parameters come from [`Call`], bodies and answers from the JSON schemas in `openapi/`. The
//! document contains no secret, so it needs no token.

use serde_json::{Map, Value, json};

use super::call::{Call, Method};

pub(super) const PATH: &str = "/v2/openapi.json";

/// The schemas of each call's body and answer, by name.
const CALLS: &str = include_str!("openapi/calls.json");

const SCHEMAS: [&str; 7] = [
    include_str!("openapi/common.json"),
    include_str!("openapi/cluster.json"),
    include_str!("openapi/layout.json"),
    include_str!("openapi/token.json"),
    include_str!("openapi/key.json"),
    include_str!("openapi/bucket.json"),
    include_str!("openapi/node.json"),
];

pub(super) fn document() -> Result<Value, serde_json::Error> {
    let calls: Map<String, Value> = serde_json::from_str(CALLS)?;
    let mut paths = Map::new();
    for call in Call::ALL {
        let operation = operation(*call, &calls[call.name()]);
        let method = call.method().name().to_lowercase();
        paths.insert(format!("/v2/{}", call.name()), json!({ method: operation }));
    }
    for (path, operation) in special() {
        paths.insert(path.to_owned(), json!({ "get": operation }));
    }
    let mut schemas = Map::new();
    for text in SCHEMAS {
        schemas.extend(serde_json::from_str::<Map<String, Value>>(text)?);
    }
    Ok(json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Mews Admin API",
            "description": "Manage the nodes, layout, access keys, buckets and tokens of a Mews cluster. With the header `Prefer: return=minimal`, calls that change a bucket, its aliases or its permissions answer only its `id`.",
            "version": env!("CARGO_PKG_VERSION"),
        },
        "servers": [{ "url": "http://localhost:3903" }],
        "security": [{ "bearerAuth": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": { "bearerAuth": { "type": "http", "scheme": "bearer" } },
            "schemas": schemas,
        },
    }))
}

fn schema(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

fn content(schema: Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}

fn error(description: &str) -> Value {
    json!({ "description": description, "content": content(schema("Error")) })
}

/// `about` is the entry of the call in `calls.json`.
fn operation(call: Call, about: &Value) -> Value {
    let name = |of: &str| about[of].as_str();
    let answer = schema(name("answer").unwrap_or_default());
    let answer = if call.is_per_node() { by_node(answer) } else { answer };
    let parameters = call.parameters().iter().map(|name| parameter(call, name));
    let mut operation = json!({
        "operationId": call.name(),
        "tags": [about["tag"]],
        "summary": call.summary(),
        "parameters": parameters.collect::<Vec<_>>(),
        "responses": {
            "200": { "description": "Success.", "content": content(answer) },
            "4XX": error("Client error: invalid request, missing permission or unknown resource."),
            "5XX": error("Server error: this node or the cluster is unavailable."),
        },
    });
    let needed = name("body").map(schema);
    let optional =
        name("optionalBody").map(|name| json!({ "oneOf": [{ "type": "null" }, schema(name)] }));
    let required = needed.is_some();
    if let Some(body) = needed.or(optional) {
        operation["requestBody"] = json!({ "required": required, "content": content(body) });
    }
    operation
}

/// The answer of a call about nodes, from the answer of a single node.
fn by_node(answer: Value) -> Value {
    json!({
        "type": "object",
        "required": ["success", "error"],
        "properties": {
            "success": { "type": "object", "additionalProperties": answer },
            "error": { "type": "object", "additionalProperties": { "type": "string" } },
        },
    })
}

fn parameter(call: Call, name: &str) -> Value {
    let (description, kind) = match name {
        "node" => ("Node ID prefix, `self`, or `*` for all nodes.", "string"),
        "search" => ("ID prefix or name.", "string"),
        "offset" => ("Number of items to skip.", "integer"),
        "limit" => ("Maximum number of items.", "integer"),
        "showSecretKey" => ("Include the secret key.", "boolean"),
        "globalAlias" => ("Global alias.", "string"),
        "bucketId" => ("Bucket ID.", "string"),
        "key" => ("Object key.", "string"),
        _ => ("ID.", "string"),
    };
    let schema = match kind {
        "string" => json!({ "type": kind, "minLength": 1 }),
        "integer" => json!({ "type": kind, "minimum": 0 }),
        _ => json!({ "type": kind }),
    };
    let required = match name {
        "id" => call.method() == Method::Post,
        other => call == Call::InspectObject && matches!(other, "bucketId" | "key"),
    };
    json!({
        "name": name,
        "in": "query",
        "description": description,
        "required": required,
        "schema": schema,
    })
}

/// Paths that are not calls: for monitoring, load balancers, proxies that request certificates, and this document.
fn special() -> [(&'static str, Value); 4] {
    let text = |description: &str| {
        json!({
            "description": description,
            "content": { "text/plain": { "schema": { "type": "string" } } },
        })
    };
    let domain = json!({
        "name": "domain",
        "in": "query",
        "description": "Host name.",
        "required": true,
        "schema": { "type": "string", "minLength": 1 },
    });
    let open = |id: &str, summary: &str, responses: Value, parameters: Vec<Value>| {
        json!({
            "operationId": id,
            "tags": ["Special"],
            "summary": summary,
            "security": [],
            "parameters": parameters,
            "responses": responses,
        })
    };
    let health = json!({
        "200": text("Available."),
        "503": text("Unavailable: too few nodes are up."),
        "5XX": error("Unknown: this node is unavailable."),
    });
    let check = json!({
        "200": text("The domain belongs to a public bucket or a website."),
        "400": error("The domain belongs to no public bucket and no website."),
        "5XX": error("Unknown: this node is unavailable."),
    });
    let document = json!({ "200": { "description": "OpenAPI document.", "content": content(json!({ "type": "object" })) } });
    let counts = json!({ "200": text("Prometheus text format."), "4XX": error("Missing or invalid token.") });
    let mut metrics = open("Metrics", "Get the metrics of this node.", counts, Vec::new());
    // Whether a token is needed, the configuration says.
    metrics["security"] = json!([{}, { "bearerAuth": [] }]);
    [
        ("/metrics", metrics),
        (
            "/health",
            open("Health", "Check whether the cluster can serve requests.", health, Vec::new()),
        ),
        (
            "/check",
            open(
                "CheckDomain",
                "Check whether a domain belongs to a public bucket or a website.",
                check,
                vec![domain],
            ),
        ),
        (PATH, open("OpenApi", "Get this document.", document, Vec::new())),
    ]
}
