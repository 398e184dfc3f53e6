//! Sends responses and errors, and logs the errors.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_base::{api::Api, release::UNOPTIMISED_SERVER, secret::hide_signature};
use mews_cluster::{effect::ResponseBody, task::Cx, trace::REFUSED_LABEL, view::View};
use mews_domain::request_log::{self, RequestLog};
use mews_http::{RequestHead, ResponseHead};

use crate::{
    body_stream::BodyStream,
    call::{Body, Response},
    error::{Code, S3Error},
    health::HealthCheck,
    refusal,
};

/// Sends a complete response. Returns true if it was aborted midway.
pub async fn send_response(cx: &Cx, visit: &RequestLog, response: Response) -> bool {
    let Some(stream) = start_response(cx, &visit.id, response) else { return false };
    // Too late for a status: the response ends before its declared length, and the shell closes the
    // connection.
    let sent = Box::pin(stream.send(cx)).await;
    sent.inspect_err(|error| log_error(cx, error, visit)).is_err()
}

/// Responds with an error, without reading the request.
pub fn refuse_request(cx: &Cx, head: &RequestHead, error: &S3Error) {
    let visit = RequestLog::begin(cx, head);
    match HealthCheck::parse(head) {
        Some(_) => log_uncounted_error(cx, error, &visit),
        None => log_error(cx, error, &visit),
    }
    let response = error_response(error, &visit, &host_id(cx.view()));
    let status = response.head.status;
    let streamed = start_response(cx, &visit.id, response);
    assert!(streamed.is_none(), "error documents are not streamed");
    visit.end(cx, Api::S3, REFUSED_LABEL, status, false);
}

pub(super) fn host_id(view: &View) -> String {
    STANDARD.encode(view.node.0)
}

pub(crate) fn add_common_headers(cx: &Cx, id: &str, head: ResponseHead) -> ResponseHead {
    let server = if cx.view().config.build.is_unoptimised { UNOPTIMISED_SERVER } else { "Mews" };
    head.header("x-amz-request-id", id)
        .header("x-amz-id-2", host_id(cx.view()))
        .header("server", server)
}

/// Sends the head and the body, except a streamed body, which it returns.
fn start_response(cx: &Cx, id: &str, Response { head, body }: Response) -> Option<Box<BodyStream>> {
    let head = add_common_headers(cx, id, head);
    match body {
        Body::Empty => cx.respond(head, ResponseBody::Empty),
        Body::Full(bytes) => cx.respond(head, ResponseBody::Full(bytes)),
        Body::Stream(stream) => {
            cx.respond(head, ResponseBody::Stream);
            return Some(stream);
        }
    }
    None
}

/// Logs an error response, and keeps its reason for the trace. If the store is at fault, the line
/// is a warning, and the node's status counts a failed request.
pub(crate) fn log_error(cx: &Cx, error: &S3Error, visit: &RequestLog) {
    if error.code.is_server_fault() {
        cx.record_failure();
    }
    log_uncounted_error(cx, error, visit);
}

/// Like [`log_error`], but without an effect on the node's status. "Not ready" is a correct answer
/// to a health check.
pub(super) fn log_uncounted_error(cx: &Cx, error: &S3Error, visit: &RequestLog) {
    if error.code == Code::NotModified {
        return;
    }
    let request = format!("{} {}", visit.method, hide_signature(&visit.path));
    let failure = refusal::describe_failure(error);
    if error.code.is_server_fault() {
        // These messages are written for this store, and say more than the code.
        let kind = error.message.as_str();
        let cause = error.cause.as_deref().unwrap_or_default();
        log::warn!(target: request_log::REFUSED_LOG, kind = kind; "{request}: {error} {cause}");
    } else {
        refusal::log_refusal(cx, &request, error, &failure);
    }
    refusal::record_failure(cx, failure);
}

/// Keeps the reason of an error for the trace, for a port that has its own log lines.
pub fn trace_error(cx: &Cx, error: &S3Error) {
    if error.code != Code::NotModified {
        refusal::record_failure(cx, refusal::describe_failure(error));
    }
}

pub fn error_response(error: &S3Error, visit: &RequestLog, host: &str) -> Response {
    let RequestLog { id, method, path, .. } = visit;
    let response = if method == "HEAD" || error.code == Code::NotModified {
        Response::empty(error.code.status())
    } else {
        Response::xml(error.code.status(), error.to_xml(path, id, host))
    };
    response.headers(&error.headers)
}
