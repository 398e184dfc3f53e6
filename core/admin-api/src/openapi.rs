//! The OpenAPI 3.1 document of this API, from which clients and tests are generated.
//!
//! Calls, methods and parameters come from [`Call`], and the schemas are derived from the types of
//! its bodies and answers.

mod reference;
mod tests;

use schemars::{Schema, SchemaGenerator, generate::SchemaSettings, transform::RecursiveTransform};
use serde_json::{Map, Value, json};

use crate::{
    api::ErrorResponse,
    call::{Call, Method},
};

pub(super) fn document() -> Value {
    let mut settings =
        SchemaSettings::draft2020_12().with_transform(RecursiveTransform(normalize_schema));
    settings.definitions_path = "/components/schemas".into();
    let mut bodies = settings.clone().for_deserialize().into_generator();
    let mut answers = settings.for_serialize().into_generator();
    answers.subschema_for::<ErrorResponse>();
    let mut paths = Map::new();
    for call in Call::ALL {
        let operation = describe_operation(*call, &mut bodies, &mut answers);
        let method = call.method().name().to_lowercase();
        paths.insert(format!("/v2/{}", call.name()), json!({ method: operation }));
    }
    for (path, operation) in describe_unversioned_routes() {
        paths.insert(path.to_owned(), json!({ "get": operation }));
    }
    // A type of both bodies and answers is described as a body, in which more fields are optional.
    let mut schemas = answers.take_definitions(true);
    schemas.extend(bodies.take_definitions(true));
    // The doc comments of types are for developers.
    for schema in schemas.values_mut().filter_map(Value::as_object_mut) {
        schema.remove("description");
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Mews Admin API",
            "description": "Manage the nodes, layout, access keys, buckets and tokens of a Mews \
                 cluster. With the header `Prefer: return=minimal`, calls that change a bucket, \
                 its aliases or its permissions answer only its `id`. If a failed call may have \
                 taken effect, its message says so, and it has `x-mews-outcome: unknown`.",
            "version": env!("CARGO_PKG_VERSION"),
        },
        "servers": [{ "url": "http://localhost:3903" }],
        "security": [{ "bearerAuth": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": { "bearerAuth": { "type": "http", "scheme": "bearer" } },
            "schemas": schemas,
        },
    })
}

/// Converts a derived schema to the forms that generators of clients understand.
fn normalize_schema(schema: &mut Schema) {
    let Some(schema) = schema.as_object_mut() else { return };
    schema.retain(|keyword, value| {
        keyword != "default" && !(keyword == "additionalProperties" && *value == true)
    });
    if let Some(Value::String(description)) = schema.get_mut("description") {
        // A doc comment breaks its lines for the width of the source file.
        *description = description.replace('\n', " ");
    }
    match schema.get("format").and_then(Value::as_str) {
        Some("int32" | "double") => schema.remove("format"),
        Some(format) if format.starts_with("uint") => {
            schema.insert("format".to_owned(), json!("int64"))
        }
        _ => None,
    };
    if let Some(Value::Array(mut variants)) = schema.remove("anyOf") {
        variants.sort_by_key(|variant| variant["type"] != "null");
        schema.insert("oneOf".to_owned(), Value::Array(variants));
    }
}

fn schema_reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Names a list or a map after its call, so that generated clients have a type for it.
fn name_collection(
    call: Call,
    suffix: &str,
    mut schema: Schema,
    generator: &mut SchemaGenerator,
) -> Value {
    normalize_schema(&mut schema);
    if schema.get("type").is_none() {
        return schema.to_value();
    }
    let name = format!("{}{}{suffix}", if call.is_per_node() { "Local" } else { "" }, call.name());
    generator.definitions_mut().insert(name.clone(), schema.to_value());
    schema_reference(&name)
}

fn json_content(schema: Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}

fn error_response(description: &str) -> Value {
    json!({ "description": description, "content": json_content(schema_reference("Error")) })
}

fn describe_operation(
    call: Call,
    bodies: &mut SchemaGenerator,
    answers: &mut SchemaGenerator,
) -> Value {
    let answer = name_collection(call, "Response", call.answer_schema(answers), answers);
    let answer = if call.is_per_node() { by_node(answer) } else { answer };
    let parameters = call.parameters().iter().map(|name| describe_parameter(call, name));
    let mut operation = json!({
        "operationId": call.name(),
        "tags": [call.tag()],
        "summary": call.summary(),
        "parameters": parameters.collect::<Vec<_>>(),
        "responses": {
            "200": { "description": "Success.", "content": json_content(answer) },
            "4XX": error_response("Client error: invalid request, missing permission or unknown \
                 resource."),
            "5XX": error_response("Server error: this node or the cluster is unavailable."),
        },
    });
    if let Some(body) = call.body_schema(bodies) {
        let body = name_collection(call, "Request", body, bodies);
        let required = body.get("oneOf").is_none();
        operation["requestBody"] = json!({ "required": required, "content": json_content(body) });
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

fn describe_parameter(call: Call, name: &str) -> Value {
    let (description, kind) = match name {
        "node" => ("Node ID prefix, `self`, or `*` for all nodes.", "string"),
        "search" => ("ID prefix or name.", "string"),
        "offset" => ("Number of items to skip, or else the ID of the first item.", "string"),
        "limit" => ("Maximum number of items.", "integer"),
        "skipDamaged" => ("Name the keys with a damaged record, instead of failing.", "boolean"),
        "showOrigins" => ("Include the origins of imported buckets.", "boolean"),
        "showSecretKey" => ("Include the secret key.", "boolean"),
        "showWays" => ("Search all buckets for access that needs no permission.", "boolean"),
        "showUsage" => ("Ask the nodes what uses their space.", "boolean"),
        "globalAlias" => ("Global alias.", "string"),
        "bucketId" => ("Bucket ID.", "string"),
        "key" => ("Object key.", "string"),
        "prefix" => ("Prefix of the object keys.", "string"),
        "after" => ("The value of `next` in the last answer.", "string"),
        "versionId" => ("Version ID, or `null` for the null version.", "string"),
        "name" => ("Name of the backup.", "string"),
        _ => ("ID.", "string"),
    };
    let schema = match kind {
        "string" => json!({ "type": kind, "minLength": 1 }),
        "integer" => json!({ "type": kind, "minimum": 0 }),
        _ => json!({ "type": kind }),
    };
    let required = match name {
        "id" => call.method() == Method::Post || call == Call::GetBackupFolder,
        other => matches!(other, "bucketId" | "key" | "versionId" | "name"),
    };
    json!({
        "name": name,
        "in": "query",
        "description": description,
        "required": required,
        "schema": schema,
    })
}

/// Paths that are not calls: for monitoring, load balancers, proxies that request certificates, and
/// this document.
fn describe_unversioned_routes() -> [(&'static str, Value); 4] {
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
        "5XX": error_response("Unknown: this node is unavailable."),
    });
    let check = json!({
        "200": text("The domain belongs to a public bucket or a website."),
        "400": error_response("The domain belongs to no public bucket and no website."),
        "5XX": error_response("Unknown: this node is unavailable."),
    });
    let document = json!({ "200": { "description": "OpenAPI document.", "content": json_content(json!({ "type": "object" })) } });
    let counts = json!({ "200": text("Prometheus text format."), "4XX": error_response("Missing or invalid token.") });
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
        (crate::OPENAPI_PATH, open("OpenApi", "Get this document.", document, Vec::new())),
    ]
}
