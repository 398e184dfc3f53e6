//! Serves a request to the Admin API: authorization, parsing, the call, the response.

use std::sync::Arc;

use bytes::Bytes;
use mews_admin_api::{
    OPENAPI_DOCUMENT, OPENAPI_PATH,
    api::ErrorCode,
    call::{Call, Method, Target},
    outcome, refusal,
};
use mews_base::{api::Api, metrics::page::CONTENT_TYPE, secret::hide_secrets, seed::Seed};
use mews_cluster::{
    effect::ResponseBody,
    task::{Cx, Task},
    view::View,
};
use mews_domain::request_log::RequestLog;
use mews_http::{RequestHead, ResponseHead};
use mews_s3::{body::S3BodyDecoder, error::S3Error};
use serde_json::json;

use crate::{
    auth::Tokens,
    authorize::{METRICS_SCOPE, authorize_request},
    browser, check_domain, cluster, console,
    dispatch::{ClusterRequest, dispatch_call},
    error::AdminError,
    health,
    history::change::{PendingChange, set_actor},
    json_body::parse_body,
    metrics, objects, per_node,
    query::AdminQuery,
    trace,
    typed_call::Answer,
};

/// The largest body. A role has some 200 bytes, and a body may have one for each of a thousand
/// nodes.
const BODY_MAX: u32 = 1 << 20;

/// The value of `Allow` and `Access-Control-Allow-Methods`.
const METHODS: &str = "OPTIONS, GET, HEAD, POST";

pub fn create_task(view: Arc<View>, seed: Seed, head: RequestHead, tokens: Arc<Tokens>) -> Task {
    Task::new("admin", seed, view, |cx| serve(cx, head, tokens))
}

/// Whether a request is an S3 request that the console or a backup sends through the Admin API.
pub fn is_object_request(view: &View, head: &RequestHead) -> bool {
    objects::ObjectPath::find(view, head).is_some()
}

/// Serves one request. Every path through it responds exactly once.
pub async fn serve(cx: Cx, head: RequestHead, tokens: Arc<Tokens>) {
    let cx = &cx;
    let view = cx.view();
    if let Some(path) = objects::ObjectPath::find(view, &head) {
        return Box::pin(objects::serve(cx, path, head, tokens)).await;
    }
    let mut visit = RequestLog::begin(cx, &head);
    // Only the client gets the whole path back.
    let path = &std::mem::take(&mut visit.path);
    visit.path = hide_secrets(path, |_| false);
    if let Some((response, content)) = console::serve_file(&head).filter(|_| view.config.console) {
        let status = response.status;
        let is_empty = head.method == "HEAD" || content.is_empty();
        let content = Bytes::from_static(content.as_bytes());
        let body = if is_empty { ResponseBody::Empty } else { ResponseBody::Full(content) };
        cx.respond(response.header("server", "Mews"), body);
        return visit.end(cx, Api::Admin, "Console", status, false);
    }
    let operation = operation_name(&head.method, path);
    let mut refused = None;
    let mut outcome = None;
    let result = match Box::pin(handle_request(cx, &head, path, &tokens)).await {
        Ok(result) => result,
        Err(mut error) => {
            if error.status == 503 && view.ring.version() == 0 {
                error.message =
                    "no node has a role yet; assign roles with `mews layout assign` or on the \
                     console's page Nodes, then apply them"
                        .to_owned();
            }
            if error.status >= 500 && error.status != 501 {
                log::warn!("{} {}: {error}", head.method, visit.path);
            } else {
                // The message of a refusal quotes the wrong argument, which may be a secret.
                log::debug!("{} {}: {}", head.method, visit.path, error.code);
            }
            outcome = Some(error.outcome);
            refused = error.refusal.take().filter(|_| has_preference(&head, refusal::PREFERENCE));
            let response = json!(error.to_response(&view.config.region, path));
            AdminBody::Json(error.status, response.to_string())
        }
    };
    let (status, content_type, body) = match result {
        AdminBody::Json(status, text) => (status, "application/json", text),
        AdminBody::Text(status, text) => (status, "text/plain; charset=utf-8", text),
        AdminBody::Metrics(page) => (200, CONTENT_TYPE, page),
        AdminBody::OpenApi => (200, "application/json", OPENAPI_DOCUMENT.to_owned()),
    };
    let mut response = build_response_head(&head, status, body.len() as u64)
        .header("content-type", content_type)
        .header("x-request-id", &visit.id);
    if let Some(allowed) = allowed_methods(status, path) {
        response = response.header("allow", allowed);
    }
    if let Some(outcome) = outcome {
        response = response.header(outcome::HEADER, outcome.name());
    }
    if let Some(refused) = refused {
        response = response.header(refusal::HEADER, refused.as_str());
    }
    let empty = head.method == "HEAD" || body.is_empty();
    let body = if empty { ResponseBody::Empty } else { ResponseBody::Full(Bytes::from(body)) };
    cx.respond(response, body);
    visit.end(cx, Api::Admin, operation, status, false);
}

/// The name of a request in metrics and logs.
fn operation_name(method: &str, path: &str) -> &'static str {
    match (method, path) {
        ("OPTIONS", _) => "Options",
        (_, HEALTH_PATH) => "Health",
        (_, metrics::PATH) => "Metrics",
        (_, check_domain::PATH) => "CheckDomain",
        (_, OPENAPI_PATH) => "OpenApi",
        _ => path.strip_prefix("/v2/").and_then(Call::from_name).map_or("Invalid", Call::name),
    }
}

/// The value of `Allow` in a response with status 405.
fn allowed_methods(status: u16, path: &str) -> Option<&'static str> {
    let call = path.strip_prefix("/v2/").and_then(Call::from_name);
    (status == 405).then(|| match call.map(Call::method) {
        Some(Method::Get) => "OPTIONS, GET",
        Some(Method::Post) => "OPTIONS, POST",
        None => "OPTIONS, GET, HEAD",
    })
}

/// The header fields of every response, and of answers to CORS preflight requests. Pages of other
/// websites may only read answers to calls with a token, and the description of the calls.
pub(super) fn build_response_head(request: &RequestHead, status: u16, len: u64) -> ResponseHead {
    let path = request.path_and_query().0;
    let is_preflight = request.method == "OPTIONS";
    let head = ResponseHead::new(status, len).header("server", "Mews");
    let has_token = is_preflight || request.get("authorization").is_some();
    if path != OPENAPI_PATH.as_bytes() && !(has_token && path.starts_with(b"/v2/")) {
        return head;
    }
    let head = head.header("access-control-allow-origin", "*");
    if !is_preflight {
        return head;
    }
    head.header("allow", METHODS)
        .header("access-control-allow-methods", METHODS)
        .header("access-control-allow-headers", "authorization, content-type, prefer")
}

enum AdminBody {
    Json(u16, String),
    Text(u16, String),
    Metrics(String),
    OpenApi,
}

async fn handle_request(
    cx: &Cx,
    head: &RequestHead,
    path: &str,
    tokens: &Tokens,
) -> Result<AdminBody, AdminError> {
    match (head.method.as_str(), path) {
        ("OPTIONS", _) => return Ok(AdminBody::Text(200, String::new())),
        ("GET" | "HEAD", HEALTH_PATH) => {
            let (is_available, text) =
                health::answer_probe(cx.view(), &cluster::read_status(cx).await);
            return Ok(AdminBody::Text(if is_available { 200 } else { 503 }, text));
        }
        ("GET" | "HEAD", metrics::PATH) => {
            browser::check_origin(head)?;
            authorize_request(cx, tokens, head.get("authorization"), METRICS_SCOPE).await?;
            let is_private = !tokens.allows_metrics(None);
            return metrics::get_page(cx, is_private).await.map(AdminBody::Metrics);
        }
        ("GET" | "HEAD", check_domain::PATH) => {
            browser::check_origin(head)?;
            let query = head.path_and_query().1.unwrap_or_default();
            return Ok(AdminBody::Text(200, check_domain::check_domain(cx, query).await?));
        }
        ("GET" | "HEAD", OPENAPI_PATH) => return Ok(AdminBody::OpenApi),
        _ => {}
    }
    let call = route_call(&head.method, path)?;
    let principal = authorize_request(cx, tokens, head.get("authorization"), call.name()).await?;
    set_actor(cx, &principal).await;
    trace::check_access(call, &principal)?;
    check_call_level(cx, call)?;
    let query = AdminQuery::parse(call, head.path_and_query().1.unwrap_or_default())?;
    let body = match head.body_len {
        Some(0) => Bytes::new(),
        len => {
            cx.open_body(S3BodyDecoder::plain(len));
            cx.collect_body(BODY_MAX).await?
        }
    };
    if !call.takes_body() {
        check_empty_body(call, &body)?;
    }
    let change = PendingChange::begin(cx, call, &principal, &query, &body).await;
    // The reads until here may have repaired rows, which is no change of this call.
    cx.take_progress();
    let answer = match call.target() {
        Target::Nodes(call) => {
            let answers = per_node::fan_out(cx, call, query.get("node"), &body).await;
            answers.map(|all| Answer::from_nodes(&all))
        }
        Target::Cluster(call) => {
            let is_minimal = has_preference(head, "return=minimal");
            let request = ClusterRequest { query, body, principal, tokens, is_minimal };
            Box::pin(dispatch_call(cx, call, &request)).await
        }
    };
    let answer = match change {
        Some(_) => answer.map_err(|error| error.judge_outcome(cx, call)),
        None => answer,
    };
    if let Some(change) = change {
        change.record(cx, answer.as_ref().map(Answer::fields));
    }
    Ok(AdminBody::Json(200, answer?.into_text()))
}

/// For load balancers: whether to send requests to this node.
const HEALTH_PATH: &str = "/health";

/// Paths that are not calls. They are read with GET.
pub const SPECIAL_PATHS: [&str; 4] = [HEALTH_PATH, metrics::PATH, check_domain::PATH, OPENAPI_PATH];

pub(super) fn route_call(method: &str, path: &str) -> Result<Call, AdminError> {
    if SPECIAL_PATHS.contains(&path) {
        let message = format!("{path} requires GET");
        return Err(AdminError::new(405, ErrorCode::MethodNotAllowed, message));
    }
    let Some(name) = path.strip_prefix("/v2/") else {
        return Err(AdminError::not_found(ErrorCode::NoSuchCall, format!("unknown path {path}")));
    };
    let Some(call) = Call::from_name(name) else {
        return Err(AdminError::not_found(ErrorCode::NoSuchCall, format!("unknown call {name}")));
    };
    if call.method().name() != method {
        let message = format!("{name} requires {}", call.method().name());
        return Err(AdminError::new(405, ErrorCode::MethodNotAllowed, message));
    }
    Ok(call)
}

/// Checks that a call without parameters in its body got none.
pub(super) fn check_empty_body(call: Call, body: &[u8]) -> Result<(), AdminError> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct EmptyBody {}
    let document = parse_body::<Option<EmptyBody>>(body);
    document.map(|_| ()).map_err(|_| AdminError::invalid(format!("{} takes no body", call.name())))
}

/// Whether the request has this value in `Prefer` (RFC 7240).
fn has_preference(head: &RequestHead, wanted: &str) -> bool {
    let mut preferences =
        head.get_all("prefer").flat_map(|value| value.split(|byte| *byte == b','));
    preferences.any(|each| each.trim_ascii().eq_ignore_ascii_case(wanted.as_bytes()))
}

pub(crate) fn check_call_level(cx: &Cx, call: Call) -> Result<(), AdminError> {
    let Some(needed) = call.level() else { return Ok(()) };
    Ok(cx.view().check_level(needed).map_err(S3Error::from)?)
}
