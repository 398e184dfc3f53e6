//! Sends responses and errors, and logs the errors.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_base::api::Api;
use mews_cluster::{effect::ResponseBody, task::Cx, view::View};
use mews_domain::request_log::{self, RequestLog};
use mews_http::{RequestHead, ResponseHead};

use crate::{
    body_stream::BodyStream,
    call::{Body, Response},
    error::{Code, S3Error},
};

/// The operation in metrics and logs if a request is refused unread.
const REFUSED_LABEL: &str = "Refused";

/// Sends a complete response. Returns true if it was aborted midway.
pub async fn send_response(cx: &Cx, visit: &RequestLog, response: Response) -> bool {
    let Some(stream) = start_response(cx, &visit.id, response) else { return false };
    // Too late for a status: the response ends before its declared length, and the shell closes the connection.
    let sent = Box::pin(stream.send(cx)).await;
    sent.inspect_err(|error| log_error(cx, error, visit)).is_err()
}

/// Responds with an error, without reading the request.
pub fn refuse_request(cx: &Cx, head: &RequestHead, error: &S3Error) {
    let visit = RequestLog::begin(cx, head);
    log_error(cx, error, &visit);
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
    head.header("x-amz-request-id", id)
        .header("x-amz-id-2", host_id(cx.view()))
        .header("server", "Mews")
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

/// Logs an error response, as a warning if the store is at fault.
pub(crate) fn log_error(cx: &Cx, error: &S3Error, visit: &RequestLog) {
    let RequestLog { method, path, .. } = visit;
    let cause = error.cause.as_deref().unwrap_or_default();
    if error.code.is_server_fault() {
        cx.record_failure();
        // These messages are written for this store, and say more than the code.
        let kind = error.message.as_str();
        log::warn!(
            target: request_log::REFUSED_LOG, kind = kind;
            "{method} {path}: {error} {cause}"
        );
    } else if let Some(advice) = operator_advice(error.code) {
        let kind = error.code.name();
        log::info!(
            target: request_log::REFUSED_LOG, kind = kind;
            "{method} {path}: {error} {cause} {advice}"
        );
    } else {
        log::debug!("{method} {path}: {error} {cause}");
    }
}

/// The operator's remedy for a refusal; `None` if only the client can solve it.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "most codes are about what a client has asked for"
)]
fn operator_advice(code: Code) -> Option<&'static str> {
    match code {
        Code::AccessDenied => Some(
            "Check the permissions with `mews key info KEY`; grant more with `mews bucket allow \
             BUCKET --key KEY --read --write`.",
        ),
        Code::InvalidAccessKeyId => Some("List the access keys with `mews key list`."),
        Code::SignatureDoesNotMatch => Some(
            "The client uses a wrong secret key, or a proxy modifies its requests. Show the secret \
             with `mews key info KEY --show-secret`.",
        ),
        Code::RequestTimeTooSkewed => {
            Some("Synchronise the clocks of the client and of this machine.")
        }
        Code::NotImplemented => Some("The client needs an unsupported feature."),
        _ => None,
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
