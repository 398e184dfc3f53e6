//! Serves a request to the Admin API: authorization, parsing, the call, the response.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};

use super::{
    admit::{Holder, METRICS, admit},
    alias,
    auth::Tokens,
    browser, bucket,
    call::{Call, Method},
    check, cluster, console,
    document::document,
    each,
    error::Error,
    health, inspect, key, layout, metrics, objects, openapi, permission,
    query::Query,
    recovery, share, ticket, token, upload,
};
use crate::{
    effect::ResponseBody,
    http::{RequestHead, ResponseHead},
    id::BucketId,
    level::Item,
    metrics::page::CONTENT_TYPE,
    s3::{body::S3BodyDecoder, error::S3Error},
    task::Cx,
    view::View,
    visit::Visit,
};

/// The largest body. A role has some 200 bytes, and a body may have one for each of a thousand nodes.
const BODY_MAX: u32 = 1 << 20;

/// The value of `Allow` and `Access-Control-Allow-Methods`.
const METHODS: &str = "OPTIONS, GET, HEAD, POST";

/// Serves one request. Every path through it responds exactly once.
pub async fn serve(cx: Cx, view: Arc<View>, head: RequestHead, tokens: Arc<Tokens>) {
    if view.config.console && objects::is_path(&head) {
        return Box::pin(objects::serve(cx, view, head, tokens)).await;
    }
    let visit = Visit::begin(cx, &head);
    if let Some((response, content)) = console::answer(&head).filter(|_| view.config.console) {
        let (status, is_empty) = (response.status, head.method == "HEAD" || content.is_empty());
        let content = Bytes::from_static(content.as_bytes());
        let body = if is_empty { ResponseBody::Empty } else { ResponseBody::Full(content) };
        cx.respond(response.header("server", "Mews"), body);
        return visit.end(cx, &view.metrics.admin, "Console", status, false);
    }
    let path = &visit.path;
    let operation = operation(&head.method, path);
    let answered = match Box::pin(answer(cx, &view, &head, path, &tokens)).await {
        Ok(answered) => answered,
        Err(mut error) => {
            if error.status == 503 && view.ring.version() == 0 {
                error.message = "no node has a role yet; assign roles with `mews layout assign` or on the console's page Layout, then apply them".to_owned();
            }
            if error.status >= 500 && error.status != 501 {
                log::warn!("{} {path}: {error}", head.method);
            } else {
                log::debug!("{} {path}: {error}", head.method);
            }
            Answered::Json(error.status, error.to_json(&view.config.region, path))
        }
    };
    let (status, kind, body) = match answered {
        Answered::Json(status, value) => (status, "application/json", value.to_string()),
        Answered::Text(status, text) => (status, "text/plain; charset=utf-8", text),
        Answered::Metrics(page) => (200, CONTENT_TYPE, page),
    };
    let mut response = response(&head, status, body.len() as u64)
        .header("content-type", kind)
        .header("x-request-id", &visit.id);
    if let Some(allowed) = allowed(status, path) {
        response = response.header("allow", allowed);
    }
    let empty = head.method == "HEAD" || body.is_empty();
    let body = if empty { ResponseBody::Empty } else { ResponseBody::Full(Bytes::from(body)) };
    cx.respond(response, body);
    visit.end(cx, &view.metrics.admin, operation, status, false);
}

/// The name of a request in metrics and logs.
fn operation(method: &str, path: &str) -> &'static str {
    match (method, path) {
        ("OPTIONS", _) => "Options",
        (_, HEALTH) => "Health",
        (_, metrics::PATH) => "Metrics",
        (_, check::PATH) => "CheckDomain",
        (_, openapi::PATH) => "OpenApi",
        _ => path.strip_prefix("/v2/").and_then(Call::from_name).map_or("Invalid", Call::name),
    }
}

/// The value of `Allow` in a response with status 405.
fn allowed(status: u16, path: &str) -> Option<&'static str> {
    let call = path.strip_prefix("/v2/").and_then(Call::from_name);
    (status == 405).then(|| match call.map(Call::method) {
        Some(Method::Get) => "OPTIONS, GET",
        Some(Method::Post) => "OPTIONS, POST",
        None => "OPTIONS, GET, HEAD",
    })
}

/// The header fields of every response, and of answers to CORS preflight requests. Pages of other websites may only read
/// answers to calls with a token, and the description of the calls.
pub(super) fn response(request: &RequestHead, status: u16, len: u64) -> ResponseHead {
    let path = request.path_and_query().0;
    let is_preflight = request.method == "OPTIONS";
    let head = ResponseHead::new(status, len).header("server", "Mews");
    let has_token = is_preflight || request.get("authorization").is_some();
    if path != openapi::PATH.as_bytes() && !(has_token && path.starts_with(b"/v2/")) {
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

enum Answered {
    Json(u16, Value),
    Text(u16, String),
    Metrics(String),
}

async fn answer(
    cx: Cx,
    view: &View,
    head: &RequestHead,
    path: &str,
    tokens: &Tokens,
) -> Result<Answered, Error> {
    match (head.method.as_str(), path) {
        ("OPTIONS", _) => return Ok(Answered::Text(200, String::new())),
        ("GET" | "HEAD", HEALTH) => {
            let mode = view.config.consistency;
            let (well, text) = health::health_line(&cluster::status(cx).await?, mode);
            return Ok(Answered::Text(if well { 200 } else { 503 }, text));
        }
        ("GET" | "HEAD", metrics::PATH) => {
            browser::check(head)?;
            admit(cx, view, tokens, head.get("authorization"), METRICS).await?;
            return metrics::page(cx, view).await.map(Answered::Metrics);
        }
        ("GET" | "HEAD", check::PATH) => {
            browser::check(head)?;
            let query = head.path_and_query().1.unwrap_or_default();
            return Ok(Answered::Text(200, check::domain(cx, view, query).await?));
        }
        ("GET" | "HEAD", openapi::PATH) => {
            let document = openapi::document();
            let document = document.map_err(|error| Error::internal(error.to_string()))?;
            return Ok(Answered::Json(200, document));
        }
        _ => {}
    }
    let call = call(&head.method, path)?;
    let holder = admit(cx, view, tokens, head.get("authorization"), call.name()).await?;
    view.check_level(Item::Call(call.name())).map_err(S3Error::from)?;
    let query = Query::parse(call, head.path_and_query().1.unwrap_or_default())?;
    let body = match head.body_len {
        Some(0) => Bytes::new(),
        len => {
            cx.open(S3BodyDecoder::plain(len));
            cx.collect(BODY_MAX).await?
        }
    };
    if !call.takes_body() {
        nothing(call, &body)?;
    }
    let answer = if call.is_about_nodes() {
        each::fan_out(cx, view, call, query.get("node"), &body).await?
    } else {
        let asked =
            ClusterRequest { query, body, holder, tokens, is_minimal: prefers_minimal(head) };
        Box::pin(dispatch(cx, view, call, &asked)).await?
    };
    Ok(Answered::Json(200, answer))
}

/// For load balancers: whether to send requests to this node.
const HEALTH: &str = "/health";

/// Paths that are not calls. They are read with GET.
pub(super) const SPECIAL: [&str; 4] = [HEALTH, metrics::PATH, check::PATH, openapi::PATH];

pub(super) fn call(method: &str, path: &str) -> Result<Call, Error> {
    if SPECIAL.contains(&path) {
        let message = format!("{path} requires GET");
        return Err(Error { status: 405, code: "MethodNotAllowed", message });
    }
    let Some(name) = path.strip_prefix("/v2/") else {
        return Err(Error::not_found("NoSuchCall", format!("unknown path {path}")));
    };
    let Some(call) = Call::from_name(name) else {
        return Err(Error::not_found("NoSuchCall", format!("unknown call {name}")));
    };
    if call.method().name() != method {
        let message = format!("{name} requires {}", call.method().name());
        return Err(Error { status: 405, code: "MethodNotAllowed", message });
    }
    Ok(call)
}

/// Checks that a call without parameters in its body got none.
pub(super) fn nothing(call: Call, body: &[u8]) -> Result<(), Error> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Nothing {}
    let document = document::<Option<Nothing>>(body);
    document.map(|_| ()).map_err(|_| Error::bad(format!("{} takes no body", call.name())))
}

/// The inputs of a call about the cluster.
struct ClusterRequest<'a> {
    query: Query,
    body: Bytes,
    holder: Holder,
    tokens: &'a Tokens,
    is_minimal: bool,
}

/// Whether the request has `Prefer: return=minimal` (RFC 7240).
fn prefers_minimal(head: &RequestHead) -> bool {
    let mut preferences = head.all("prefer").flat_map(|value| value.split(|byte| *byte == b','));
    preferences.any(|each| each.trim_ascii().eq_ignore_ascii_case(b"return=minimal"))
}

async fn dispatch(
    cx: Cx,
    view: &View,
    call: Call,
    asked: &ClusterRequest<'_>,
) -> Result<Value, Error> {
    let (query, body) = (&asked.query, &*asked.body);
    // The whole answer needs every access key, so many changes in a row would be quadratic.
    let changed = async |id: BucketId| match asked.is_minimal {
        true => Ok(json!({ "id": id.to_string() })),
        false => bucket::info(cx, view, id).await,
    };
    match call {
        Call::GetClusterStatus => cluster::get_status_with_policies(cx, view).await,
        Call::GetClusterHealth => {
            Ok(health::get_health(&cluster::status(cx).await?, view.config.consistency))
        }
        Call::GetClusterStatistics => Ok(cluster::get_statistics(&cluster::status(cx).await?)),
        Call::ConnectClusterNodes => cluster::connect(cx, document(body)?).await,
        Call::GetClusterLayout => Ok(layout::get(&cluster::status(cx).await?)),
        Call::UpdateClusterLayout => layout::update(cx, document(body)?).await,
        Call::PreviewClusterLayoutChanges => layout::preview(cx, view).await,
        Call::ApplyClusterLayout => layout::apply(cx, view, document(body)?).await,
        Call::RevertClusterLayout => layout::revert(cx).await,
        Call::GetClusterLayoutHistory => Ok(layout::history(&cluster::status(cx).await?)),
        Call::ClusterLayoutSkipDeadNodes => layout::skip_dead(cx, document(body)?).await,
        Call::RecoverClusterLayout => recovery::recover(cx, document(body)?).await,
        Call::DrainNode => layout::drain(cx, document(body)?).await,
        Call::ReplaceNode => layout::replace(cx, document(body)?).await,
        Call::ForgetNode => cluster::forget(cx, document(body)?).await,
        Call::ListAdminTokens => token::list(cx, view, asked.tokens).await,
        Call::GetAdminTokenInfo => token::get(cx, view, query).await,
        Call::GetCurrentAdminTokenInfo => Ok(token::current(cx, &asked.holder)),
        Call::CreateAdminToken => token::create(cx, view, document(body)?).await,
        Call::UpdateAdminToken => token::update(cx, view, query.need("id")?, document(body)?).await,
        Call::DeleteAdminToken => token::delete(cx, view, query).await,
        Call::ListKeys => key::list(cx, view, query.page(key::LIST_MAX)?).await,
        Call::ListKeysInfo => key::list_info(cx, view, query.page(key::INFO_MAX)?).await,
        Call::GetKeyInfo => key::get(cx, view, &asked.holder, query).await,
        Call::CreateKey => key::create(cx, view, document(body)?).await,
        Call::ImportKey => key::import(cx, view, document(body)?).await,
        Call::UpdateKey => key::update(cx, view, query.need("id")?, document(body)?).await,
        Call::DeleteKey => key::delete(cx, view, query.need("id")?).await,
        Call::ListBuckets => bucket::list(cx, view, query.page(key::LIST_MAX)?).await,
        Call::ListBucketsInfo => bucket::list_info(cx, view, query.page(key::INFO_MAX)?).await,
        Call::GetBucketInfo => bucket::get(cx, view, query).await,
        Call::CreateBucket => changed(bucket::create(cx, view, document(body)?).await?).await,
        Call::UpdateBucket => {
            changed(bucket::update(cx, view, query.need("id")?, document(body)?).await?).await
        }
        Call::DeleteBucket => bucket::delete(cx, view, query.need("id")?).await,
        Call::AllowBucketKey => changed(permission::allow(cx, view, document(body)?).await?).await,
        Call::DenyBucketKey => changed(permission::deny(cx, view, document(body)?).await?).await,
        Call::AddBucketAlias => changed(alias::add(cx, view, document(body)?).await?).await,
        Call::RemoveBucketAlias => changed(alias::remove(cx, view, document(body)?).await?).await,
        Call::CleanupIncompleteUploads => upload::cleanup(cx, view, document(body)?).await,
        Call::InspectObject => {
            inspect::get(cx, view, query.need("bucketId")?, query.need("key")?).await
        }
        Call::CreateObjectTicket => ticket::create(cx, &asked.holder, document(body)?),
        Call::CreateShareLink => share::create(cx, view, &asked.holder, document(body)?).await,
        Call::GetNodeInfo
        | Call::GetNodeHistory
        | Call::GetNodeStatistics
        | Call::LaunchRepairOperation
        | Call::ListWorkers
        | Call::GetWorkerInfo
        | Call::GetWorkerVariable
        | Call::SetWorkerVariable
        | Call::CreateMetadataSnapshot
        | Call::ConfirmNodeWarning
        | Call::ListObjectsWithOldKey
        | Call::ListBlockErrors
        | Call::GetBlockInfo
        | Call::RetryBlockResync
        | Call::PurgeBlocks => each::here(cx, view, call, body).await,
    }
}

/// The answer of a call that returns nothing.
pub(super) fn done() -> Value {
    json!({})
}
