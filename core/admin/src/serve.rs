//! Serves a request to the Admin API: authorization, parsing, the call, the response.

use std::sync::Arc;

use bytes::Bytes;
use mews_admin_api::{
    OPENAPI_DOCUMENT, OPENAPI_PATH,
    call::{Call, Method},
};
use mews_base::{api::Api, id::BucketId, metrics::page::CONTENT_TYPE, seed::Seed};
use mews_cluster::{
    effect::ResponseBody,
    task::{Cx, Task},
    view::View,
};
use mews_domain::request_log::RequestLog;
use mews_http::{RequestHead, ResponseHead};
use mews_s3::{body::S3BodyDecoder, error::S3Error};
use serde_json::{Value, json};

use crate::{
    alert, alias,
    auth::Tokens,
    authorize::{AdminPrincipal, METRICS_SCOPE, authorize_request},
    backup, browser, bucket, certificate, check_domain, cluster, console,
    error::AdminError,
    fork, health,
    history::{
        self,
        change::{PendingChange, set_actor},
    },
    inspect,
    json_body::{encode_answer, parse_body},
    key, layout, metrics, objects, per_node, permission,
    query::AdminQuery,
    record_pages, recovery, share, ticket, token, upload,
};

/// The largest body. A role has some 200 bytes, and a body may have one for each of a thousand nodes.
const BODY_MAX: u32 = 1 << 20;

/// The value of `Allow` and `Access-Control-Allow-Methods`.
const METHODS: &str = "OPTIONS, GET, HEAD, POST";

pub fn create_task(view: Arc<View>, seed: Seed, head: RequestHead, tokens: Arc<Tokens>) -> Task {
    Task::new("admin", seed, view, |cx| serve(cx, head, tokens))
}

/// Serves one request. Every path through it responds exactly once.
pub async fn serve(cx: Cx, head: RequestHead, tokens: Arc<Tokens>) {
    let cx = &cx;
    let view = cx.view();
    if let Some(path) = objects::ObjectPath::find(&view, &head) {
        return Box::pin(objects::serve(cx, path, head, tokens)).await;
    }
    let visit = RequestLog::begin(cx, &head);
    if let Some((response, content)) = console::serve_file(&head).filter(|_| view.config.console) {
        let status = response.status;
        let is_empty = head.method == "HEAD" || content.is_empty();
        let content = Bytes::from_static(content.as_bytes());
        let body = if is_empty { ResponseBody::Empty } else { ResponseBody::Full(content) };
        cx.respond(response.header("server", "Mews"), body);
        return visit.end(cx, Api::Admin, "Console", status, false);
    }
    let path = &visit.path;
    let operation = operation_name(&head.method, path);
    let result = match Box::pin(handle_request(cx, &head, path, &tokens)).await {
        Ok(result) => result,
        Err(mut error) => {
            if error.status == 503 && view.ring.version() == 0 {
                error.message =
                    "no node has a role yet; assign roles with `mews layout assign` or on the \
                     console's page Layout, then apply them"
                        .to_owned();
            }
            if error.status >= 500 && error.status != 501 {
                log::warn!("{} {path}: {error}", head.method);
            } else {
                log::debug!("{} {path}: {error}", head.method);
            }
            AdminBody::Json(error.status, json!(error.to_response(&view.config.region, path)))
        }
    };
    let (status, content_type, body) = match result {
        AdminBody::Json(status, value) => (status, "application/json", value.to_string()),
        AdminBody::EncodedJson(text) => (200, "application/json", text),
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

/// The header fields of every response, and of answers to CORS preflight requests. Pages of other websites may only read
/// answers to calls with a token, and the description of the calls.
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
    Json(u16, Value),
    EncodedJson(String),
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
            let (is_available, text) = health::health_line(&cluster::read_status(cx).await?);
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
    set_actor(cx, &principal);
    cx.view().check_level(call.level()).map_err(S3Error::from)?;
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
    if call == Call::ListObjectRecords {
        // A backup without changes consists of these pages. A `Value` would allocate for each field of each record.
        let page = Box::pin(record_pages::list_objects(cx, &query)).await?;
        return encode_answer(&page).map(AdminBody::EncodedJson);
    }
    let change = PendingChange::begin(cx, call, &query, &body).await;
    let answer = if call.is_per_node() {
        per_node::fan_out(cx, call, query.get("node"), &body).await.map(|all| json!(all))
    } else {
        let request =
            ClusterRequest { query, body, principal, tokens, is_minimal: prefers_minimal(head) };
        Box::pin(dispatch_call(cx, call, &request)).await
    };
    if let Some(change) = change {
        change.record(cx, &answer);
    }
    Ok(AdminBody::Json(200, answer?))
}

/// For load balancers: whether to send requests to this node.
const HEALTH_PATH: &str = "/health";

/// Paths that are not calls. They are read with GET.
pub(super) const SPECIAL_PATHS: [&str; 4] =
    [HEALTH_PATH, metrics::PATH, check_domain::PATH, OPENAPI_PATH];

pub(super) fn route_call(method: &str, path: &str) -> Result<Call, AdminError> {
    if SPECIAL_PATHS.contains(&path) {
        let message = format!("{path} requires GET");
        return Err(AdminError { status: 405, code: "MethodNotAllowed", message });
    }
    let Some(name) = path.strip_prefix("/v2/") else {
        return Err(AdminError::not_found("NoSuchCall", format!("unknown path {path}")));
    };
    let Some(call) = Call::from_name(name) else {
        return Err(AdminError::not_found("NoSuchCall", format!("unknown call {name}")));
    };
    if call.method().name() != method {
        let message = format!("{name} requires {}", call.method().name());
        return Err(AdminError { status: 405, code: "MethodNotAllowed", message });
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

/// The inputs of a call about the cluster.
struct ClusterRequest<'a> {
    query: AdminQuery,
    body: Bytes,
    principal: AdminPrincipal,
    tokens: &'a Tokens,
    is_minimal: bool,
}

/// Whether the request has `Prefer: return=minimal` (RFC 7240).
fn prefers_minimal(head: &RequestHead) -> bool {
    let mut preferences =
        head.get_all("prefer").flat_map(|value| value.split(|byte| *byte == b','));
    preferences.any(|each| each.trim_ascii().eq_ignore_ascii_case(b"return=minimal"))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "`run_locally` has the calls about nodes")]
async fn dispatch_call(
    cx: &Cx,
    call: Call,
    request: &ClusterRequest<'_>,
) -> Result<Value, AdminError> {
    let query = &request.query;
    let body = &*request.body;
    // The whole answer needs every access key, so many changes in a row would be quadratic.
    let changed = async |id: BucketId| match request.is_minimal {
        true => Ok(json!({ "id": id.to_string() })),
        false => bucket::read_info(cx, id).await.map(|info| json!(info)),
    };
    let status = || cluster::read_status(cx);
    let id = || query.require("id");
    Ok(match call {
        Call::GetClusterStatus => json!(cluster::get_status_with_policies(cx).await?),
        Call::GetClusterHealth => {
            json!(health::get_health(&backup::read_status_with_backups(cx).await?.0))
        }
        Call::GetClusterStatistics => {
            json!(crate::space::get_statistics(cx, query.is_set("showUsage")?).await?)
        }
        Call::ConnectClusterNodes => json!(cluster::connect_nodes(cx, parse_body(body)?).await?),
        Call::GetClusterLayout => json!(layout::get(&status().await?)),
        Call::UpdateClusterLayout => json!(layout::update(cx, parse_body(body)?).await?),
        Call::PreviewClusterLayoutChanges => json!(layout::preview(cx).await?),
        Call::ApplyClusterLayout => json!(layout::apply(cx, parse_body(body)?).await?),
        Call::RevertClusterLayout => json!(layout::revert(cx).await?),
        Call::GetClusterLayoutHistory => json!(layout::get_history(&status().await?)),
        Call::ClusterLayoutSkipDeadNodes => json!(layout::skip_dead(cx, parse_body(body)?).await?),
        Call::RecoverClusterLayout => {
            json!(recovery::recover_layout(cx, parse_body(body)?).await?)
        }
        Call::ContinueClusterLayout => json!(fork::continue_layout(cx, parse_body(body)?).await?),
        Call::DrainNode => json!(layout::drain_node(cx, parse_body(body)?).await?),
        Call::ReplaceNode => json!(layout::replace_node(cx, parse_body(body)?).await?),
        Call::ForgetNode => json!(cluster::forget_node(cx, parse_body(body)?).await?),
        Call::CreateInvitation => json!(crate::invitation::create(cx, parse_body(body)?).await?),
        Call::BanNodes => json!(crate::keyring::ban_nodes(cx, parse_body(body)?).await?),
        Call::RotateEncryptionKey => json!(crate::keyring::rotate_encryption_key(cx).await?),
        Call::ListLostObjects => {
            json!(crate::lost::list_objects(cx, parse_body(body)?).await?)
        }
        Call::ListHistory => json!(history::list_entries(cx, body).await?),
        Call::ListCertificates => json!(certificate::list(cx).await?),
        Call::RenewCertificate => json!(certificate::renew(cx, parse_body(body)?).await?),
        Call::ReplaceCertificateKeys => json!(certificate::replace_keys(cx).await?),
        Call::ListAlertTargets => json!(alert::list(cx).await?),
        Call::AddAlertTarget => {
            json!(alert::add(cx, &request.principal, parse_body(body)?).await?)
        }
        Call::RemoveAlertTarget => json!(alert::remove(cx, &request.principal, id()?).await?),
        Call::ListAdminTokens => json!(token::list(cx, request.tokens).await?),
        Call::GetAdminTokenInfo => json!(token::get(cx, query).await?),
        Call::GetCurrentAdminTokenInfo => json!(token::get_current(cx, &request.principal)),
        Call::CreateAdminToken => {
            json!(token::create(cx, request.tokens, &request.principal, parse_body(body)?).await?)
        }
        Call::UpdateAdminToken => json!(token::update(cx, id()?, parse_body(body)?).await?),
        Call::DeleteAdminToken => json!(token::delete(cx, query).await?),
        Call::ListKeys => json!(key::list(cx, query.page(key::LIST_MAX)?).await?),
        Call::ListKeysInfo => {
            json!(key::list_info(cx, query.page(key::INFO_LIST_MAX)?).await?)
        }
        Call::GetKeyInfo => json!(key::get(cx, &request.principal, query).await?),
        Call::CreateKey => json!(key::create(cx, parse_body(body)?).await?),
        Call::ImportKey => json!(key::import(cx, parse_body(body)?).await?),
        Call::UpdateKey => json!(key::update(cx, id()?, parse_body(body)?).await?),
        Call::RotateKey => json!(key::rotate(cx, id()?, parse_body(body)?).await?),
        Call::DeleteKey => json!(key::delete(cx, id()?).await?),
        Call::ListBuckets => json!(bucket::list(cx, query.page(key::LIST_MAX)?).await?),
        Call::ListBucketsInfo => {
            json!(bucket::list_info(cx, query.page(key::INFO_LIST_MAX)?).await?)
        }
        Call::GetBucketInfo => json!(bucket::get(cx, query).await?),
        Call::CreateBucket => changed(bucket::create(cx, parse_body(body)?).await?).await?,
        Call::UpdateBucket => changed(bucket::update(cx, id()?, parse_body(body)?).await?).await?,
        Call::DeleteBucket => json!(bucket::delete(cx, id()?).await?),
        Call::AllowBucketKey => changed(permission::allow(cx, parse_body(body)?).await?).await?,
        Call::DenyBucketKey => changed(permission::deny(cx, parse_body(body)?).await?).await?,
        Call::AddBucketAlias => changed(alias::add(cx, parse_body(body)?).await?).await?,
        Call::RemoveBucketAlias => changed(alias::remove(cx, parse_body(body)?).await?).await?,
        Call::CleanupIncompleteUploads => {
            json!(upload::abort_incomplete(cx, parse_body(body)?).await?)
        }
        Call::InspectObject => json!(
            inspect::inspect_object(cx, query.require("bucketId")?, query.require("key")?).await?
        ),
        Call::CreateObjectTicket => {
            json!(ticket::create(cx, &request.principal, parse_body(body)?)?)
        }
        Call::CreateShareLink => {
            json!(share::create_link(cx, &request.principal, parse_body(body)?).await?)
        }
        Call::ListBucketRecords => json!(record_pages::list_buckets(cx, query).await?),
        Call::ListObjectParts => json!(record_pages::list_parts(cx, query).await?),
        Call::ReportBackup => {
            json!(backup::report(cx, &request.principal, parse_body(body)?).await?)
        }
        Call::ListBackups => json!(backup::list(cx).await?),
        Call::ForgetBackup => json!(backup::forget(cx, query.require("name")?).await?),
        _ => per_node::run_locally(cx, call, body).await?,
    })
}
