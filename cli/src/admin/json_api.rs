//! `mews json-api`.

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::PerNode,
    call::{self, Call},
};
use mews_base::spelling;
use serde_json::{Map, Value};

use super::{
    Client, Failure, Output, find, format_node_errors,
    value::{parse_answer, to_text},
};
use crate::terminal;

/// Call the Admin API and print the response.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "json-api",
    example = "  {command_name} GetClusterHealth\n  {command_name} GetKeyInfo '{{\"search\": \
               \"backup\"}}'\n  {command_name} UpdateBucket '{{\"id\": \"8e1a...\", \"body\": \
               {{\"quotas\": {{\"maxSize\": null, \"maxObjects\": 10}}}}}}'\n  {command_name} \
               ApplyClusterLayout - < version.json",
    note = "Query parameters and the request body share one JSON document. If a field could be \
            either, use {{\"id\": ..., \"body\": {{...}}}}.",
    note = "The exit code is 1 if the call fails, or if any node that it addresses fails."
)]
pub struct JsonApiArgs {
    /// name of the API call
    #[argh(positional)]
    pub call: String,
    /// parameters and body as JSON, or - to read them from standard input
    #[argh(positional)]
    pub body: Option<String>,
    /// target node, for calls that require one: an ID prefix, self, or * for all nodes
    #[argh(option)]
    pub node: Option<String>,
}

/// A request's query and body.
#[derive(Debug, PartialEq, Eq)]
struct RequestParts {
    query: Vec<(String, String)>,
    body: Option<Value>,
}

/// `mews json-api`.
pub fn run_json_api(client: &Client, args: &JsonApiArgs) -> Result<Output, Failure> {
    let names = || Call::ALL.iter().map(|call| call.name());
    let call = Call::from_name(&args.call).ok_or_else(|| {
        let meant = spelling::find_nearest(names(), &args.call).unwrap_or_default();
        Failure::Usage(format!("unknown call {}; did you mean {meant}?", args.call))
    })?;
    if args.node.is_some() && !call.is_per_node() {
        let reason = format!("{} takes no --node", call.name());
        return Err(Failure::Usage(reason));
    }
    let mut sent = split_query_and_body(call, read_document(args.body.as_deref())?)?;
    if let Some(node) = &args.node {
        sent.query.push(("node".to_owned(), find::node_selector(client, node)?));
    }
    let query: Vec<(&str, &str)> =
        sent.query.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let json = client.send(call, &query, sent.body.as_ref())?;
    let text = terminal::escape_json(&format!("{json:#}\n"));
    let mut failure = None;
    if call.is_per_node() {
        failure = format_node_errors(&parse_answer::<PerNode<Value>>(&json)?);
    }
    Ok(Output::with_page(json, text).with_failure(failure))
}

fn read_document(given: Option<&str>) -> Result<Option<Value>, Failure> {
    let text = match given {
        None => return Ok(None),
        Some("-") => &super::read_stdin()?,
        Some(text) => text,
    };
    let document = serde_json::from_str(text);
    document.map(Some).map_err(|error| Failure::Usage(format!("the body is not JSON: {error}")))
}

/// Splits the fields between the query and the body.
fn split_query_and_body(call: Call, document: Option<Value>) -> Result<RequestParts, Failure> {
    let name = call.name();
    let usage = |reason: &str| Err(Failure::Usage(format!("{name} {reason}")));
    let is_get = call.method() == call::Method::Get;
    let mut fields = match document {
        None => Map::new(),
        Some(Value::Object(fields)) => fields,
        Some(_) if is_get || !call.takes_body() => return usage("does not accept this body"),
        // A list, as some calls take one.
        Some(body) => return Ok(RequestParts { query: Vec::new(), body: Some(body) }),
    };
    let has_body_field = fields.get("body").is_some_and(Value::is_object);
    let inner = if has_body_field { fields.remove("body") } else { None };
    let is_in_query = |field: &str| {
        let node = call.is_per_node() && field == "node";
        is_get || has_body_field || node || call.parameters().contains(&field)
    };
    let (query, rest): (Vec<_>, Vec<_>) =
        fields.into_iter().partition(|(field, _)| is_in_query(field));
    let query = query.into_iter().filter(|(_, value)| !value.is_null());
    let query = query.map(|(field, value)| (field, to_text(&value))).collect();
    let rest = inner.unwrap_or_else(|| Value::Object(rest.into_iter().collect()));
    let empty = rest.as_object().is_some_and(Map::is_empty);
    if !empty && (is_get || !call.takes_body()) {
        return usage("takes no body");
    }
    let body = (!is_get && call.takes_body()).then_some(rest);
    Ok(RequestParts { query, body })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::json;

    use super::*;
    use crate::{
        client::tests::{response_with_body, start_server},
        page::Screen,
    };

    fn split_to_text(call: Call, document: Value) -> (String, Option<Value>) {
        let sent = split_query_and_body(call, Some(document)).expect("it makes sense");
        let query: Vec<String> =
            sent.query.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
        (query.join("&"), sent.body)
    }

    #[test]
    fn fields_are_split_between_query_and_body() {
        let is = |call, document, query: &str, body| {
            assert_eq!(split_to_text(call, document), (query.to_owned(), body));
        };
        is(Call::GetNodeInfo, json!({ "node": "*" }), "node=*", None);
        is(Call::ConnectClusterNodes, json!(["h:1"]), "", Some(json!(["h:1"])));
        is(
            Call::ListWorkers,
            json!({ "node": "self", "busyOnly": true }),
            "node=self",
            Some(json!({ "busyOnly": true })),
        );
        is(
            Call::ListWorkers,
            json!({ "node": "self", "body": { "busyOnly": true } }),
            "node=self",
            Some(json!({ "busyOnly": true })),
        );
        is(Call::DrainNode, json!({ "node": "1f" }), "", Some(json!({ "node": "1f" })));
        is(Call::RevertClusterLayout, json!({}), "", None);
        is(
            Call::UpdateKey,
            json!({ "id": "GK1", "name": "n" }),
            "id=GK1",
            Some(json!({ "name": "n" })),
        );
        is(Call::DeleteKey, json!({ "id": "GK1" }), "id=GK1", None);
    }

    #[test]
    fn body_for_a_call_without_one_is_a_usage_error() {
        let refused =
            split_query_and_body(Call::RevertClusterLayout, Some(json!({ "version": 2 })));
        assert_matches!(refused, Err(Failure::Usage(text)) if text.contains("takes no body"));
        let refused = split_query_and_body(Call::GetClusterStatus, Some(json!([])));
        assert_matches!(refused, Err(Failure::Usage(text)) if text.contains("does not accept this body"));
    }

    #[test]
    fn error_of_a_node_fails_the_command_but_the_answer_is_printed() {
        for (errors, expected) in
            [(json!({}), None), (json!({ "bb": "down" }), Some("node bb: down"))]
        {
            let answer = json!({ "success": { "aa": {} }, "error": errors });
            let (addr, _server) = start_server(vec![vec![response_with_body(&answer.to_string())]]);
            let client = Client::for_import_source(&format!("http://{addr}"), "t".into()).unwrap();
            let args =
                JsonApiArgs { call: "GetNodeInfo".into(), body: None, node: Some("*".into()) };
            let output = run_json_api(&client, &args).unwrap();
            let (text, failure) = output.render(false, Screen::default());
            assert_eq!((text, failure.as_deref()), (format!("{answer:#}\n"), expected));
        }
    }
}
