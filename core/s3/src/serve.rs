//! Serves S3 requests: parsing, authentication, access control, the operation and the response.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_cluster::{
    effect::{PeerError, ResponseBody},
    node::{
        control::{Command, Report},
        lookups::LookupDecision,
    },
    quorum,
    task::Cx,
    view::View,
};
use mews_domain::{
    bucket::find::{
        ResolvedBucket,
        RowSource::{self, Local, Quorum},
        decode_live_key, find_bucket_locally, resolve_alias, resolve_global_alias,
    },
    request_log::{self, RequestLog},
};
use mews_http::RequestHead;
use mews_store::{Table, table::access::AccessKeyRow};

use crate::{
    access::{self, AccessGrant},
    acl, auth,
    body_stream::BodyStream,
    call::{Body, Response, S3Call, Signer},
    cors::{self, CorsRequest},
    dispatch::run_operation,
    error::{Code, S3Error},
    event, health, post,
    request::{self, Operation, Request},
    sse,
};

/// The operation in metrics and logs if a request cannot be parsed.
const INVALID_LABEL: &str = "Invalid";

/// The operation in metrics and logs of a health check.
const HEALTH_LABEL: &str = "Health";

/// The operation in metrics and logs if a request is refused unread.
const REFUSED_LABEL: &str = "Refused";

/// Responds exactly once on every path. Errors are XML documents, and responses to HEAD have no body.
pub async fn serve_request(cx: Cx, view: Arc<View>, head: RequestHead) {
    let visit = RequestLog::begin(cx, &head);
    let mut context = RequestContext::new(&head);
    let response = match Box::pin(handle_request(cx, view.clone(), head, &mut context)).await {
        Ok(response) => response,
        Err(error) => {
            log_error(cx, &error, &visit);
            error_response(&error, &visit, &host_id(&view))
        }
    };
    let fields = match context.cors_headers.take() {
        Some(fields) => fields,
        None => Box::pin(context.load_cors_headers(cx, &view, &visit)).await,
    };
    let response = response.headers(&fields);
    let status = response.head.status;
    let is_aborted = send_response(cx, &view, &visit, response).await;
    visit.end(cx, &view.metrics.s3, context.operation, status, is_aborted);
}

/// Facts about a request for its response, its metrics and its logs, whatever the outcome.
struct RequestContext {
    operation: &'static str,
    /// The CORS fields of the request, if any.
    cors_request: Option<CorsRequest>,
    /// The bucket's name, for requests with an `Origin`.
    bucket: Option<String>,
    /// The CORS fields of the response; `None` until the bucket's rules were read.
    cors_headers: Option<cors::CorsHeaders>,
}

impl RequestContext {
    fn new(head: &RequestHead) -> Self {
        Self {
            operation: INVALID_LABEL,
            cors_request: CorsRequest::parse(head),
            bucket: None,
            cors_headers: None,
        }
    }

    /// Applies the CORS rules of the bucket. As on AWS, only a rule that allows the request adds fields.
    fn set_cors_headers(&mut self, bucket: Option<&ResolvedBucket>) {
        let granted = bucket.zip(self.cors_request.as_ref());
        let granted = granted
            .and_then(|(found, request)| cors::allow_headers(&found.row.cors.value, request));
        self.cors_headers = Some(granted.unwrap_or_default());
    }

    /// Returns the CORS fields for an error that occurred before the bucket was resolved. Reads this node's copy only,
    /// so that no error response waits for other nodes.
    async fn load_cors_headers(
        &self,
        cx: Cx,
        view: &View,
        visit: &RequestLog,
    ) -> cors::CorsHeaders {
        let (Some(request), Some(name)) = (&self.cors_request, &self.bucket) else {
            return cors::CorsHeaders::new();
        };
        match find_bucket_locally(cx, view, name).await {
            Ok(bucket) => bucket
                .and_then(|bucket| cors::allow_headers(&bucket.row.cors.value, request))
                .unwrap_or_default(),
            Err(error) => {
                log_error(cx, &error.into(), visit);
                cors::CorsHeaders::new()
            }
        }
    }
}

/// Sends a complete response. Returns true if it was aborted midway.
pub async fn send_response(
    cx: Cx,
    view: &Arc<View>,
    visit: &RequestLog,
    response: Response,
) -> bool {
    let Some(stream) = start_response(cx, view, &visit.id, response) else { return false };
    // Too late for a status: the response ends before its declared length, and the shell closes the connection.
    let sent = Box::pin(stream.send(cx, view)).await;
    sent.inspect_err(|error| log_error(cx, error, visit)).is_err()
}

/// Responds with an error, without reading the request.
pub fn refuse_request(cx: Cx, view: &View, head: &RequestHead, error: &S3Error) {
    let visit = RequestLog::begin(cx, head);
    log_error(cx, error, &visit);
    let response = error_response(error, &visit, &host_id(view));
    let status = response.head.status;
    let streamed = start_response(cx, view, &visit.id, response);
    assert!(streamed.is_none(), "error documents are not streamed");
    visit.end(cx, &view.metrics.s3, REFUSED_LABEL, status, false);
}

fn host_id(view: &View) -> String {
    STANDARD.encode(view.node.0)
}

/// Sends the head and the body, except a streamed body, which it returns.
fn start_response(
    cx: Cx,
    view: &View,
    id: &str,
    Response { head, body }: Response,
) -> Option<Box<BodyStream>> {
    let head = head
        .header("x-amz-request-id", id)
        .header("x-amz-id-2", host_id(view))
        .header("server", "Mews");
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
pub(crate) fn log_error(cx: Cx, error: &S3Error, visit: &RequestLog) {
    let RequestLog { method, path, .. } = visit;
    let cause = error.cause.as_deref().unwrap_or_default();
    if error.code.is_server_fault() {
        cx.record_failure();
        // These messages are written for this store, and say more than the code.
        let kind = error.message.as_str();
        log::warn!(target: request_log::REFUSED_LOG, kind = kind; "{method} {path}: {error} {cause}");
    } else if let Some(advice) = operator_advice(error.code) {
        let kind = error.code.name();
        log::info!(target: request_log::REFUSED_LOG, kind = kind; "{method} {path}: {error} {cause} {advice}");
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
            "Check the permissions with `mews key info KEY`; grant more with `mews bucket allow BUCKET --key KEY --read --write`.",
        ),
        Code::InvalidAccessKeyId => Some("List the access keys with `mews key list`."),
        Code::SignatureDoesNotMatch => Some(
            "The client uses a wrong secret key, or a proxy modifies its requests. Show the secret with `mews key info KEY --show-secret`.",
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
    let mut response = if method == "HEAD" || error.code == Code::NotModified {
        Response::empty(error.code.status())
    } else {
        Response::xml(error.code.status(), error.to_xml(path, id, host))
    };
    for (name, value) in &error.headers {
        response = response.header(name, value);
    }
    response
}

/// Runs a request that the console has signed with an access key, like one of any other client. Refuses requests
/// without a signature. Also returns the ID of the key.
pub async fn handle_signed_request(
    cx: Cx,
    view: &Arc<View>,
    head: RequestHead,
) -> Result<(String, Response), S3Error> {
    let request = request::parse_unchecked(head.clone(), &view.config)?;
    // These run without a check of the signature in their head.
    if matches!(request.op, Operation::PostObject | Operation::Options) {
        let message = format!("{} is not available here.", request.op.name());
        return Err(S3Error::new(Code::MethodNotAllowed, message));
    }
    let key_id = auth::parse_claim(&request, cx.now().wall, &view.config)?.key_id().to_owned();
    let mut context = RequestContext::new(&head);
    let response = Box::pin(handle_request(cx, Arc::clone(view), head, &mut context)).await?;
    Ok((key_id, response))
}

async fn handle_request(
    cx: Cx,
    view: Arc<View>,
    head: RequestHead,
    context: &mut RequestContext,
) -> Result<Response, S3Error> {
    if let Some(response) = health::handle_check(cx, &view, &head).await {
        context.operation = HEALTH_LABEL;
        return response;
    }
    let mut request = request::parse_unchecked(head, &view.config)?;
    context.operation = request.op.name();
    if context.cors_request.is_some() {
        context.bucket.clone_from(&request.bucket);
    }
    if request.op == Operation::PostObject {
        request = Box::pin(post::read_form(cx, request)).await?;
    }
    request::check_duplicates(&request)?;
    if let Operation::Unsupported { name } = request.op {
        return Err(S3Error::not_implemented(name));
    }
    // Browsers do not sign preflights, but these have the parameters of the presigned request that follows.
    let unsigned = request.op == Operation::Options || auth::is_unsigned(&request);
    let (claim, key_id) = if unsigned {
        let is_of_service = request.bucket.is_none() && request.op != Operation::Options;
        if is_of_service || request.op == Operation::CreateBucket {
            return Err(auth::unsigned_error());
        }
        (None, None)
    } else {
        let claim = auth::parse_claim(&request, cx.now().wall, &view.config)?;
        let key_id = claim.key_id().as_bytes().to_vec();
        (Some(claim), Some(key_id))
    };
    let alias = request.bucket.iter().map(|name| (Table::Alias, name.as_bytes().to_vec()));
    let key = key_id.map(|id| (Table::AccessKey, id));
    let keys: Vec<_> = key.into_iter().chain(alias).collect();
    let rows = quorum::get_local(cx, &view, keys.clone()).await?;
    if quorum::has_single_full_copy(&view) {
        let call = authorize(cx, &view, request, claim, &rows, Local, context).await?;
        return run_call(cx, &call).await;
    }
    let local = authorize(cx, &view, request.clone(), claim.clone(), &rows, Local, context).await;
    // This node's copy may lag behind, so a refusal needs confirmation by other nodes.
    let refusal = match local {
        Ok(call) if call.allowed == AccessGrant::Everything => {
            return run_call(cx, &call).await;
        }
        // The body can be read only once, so confirm the permissions before the operation runs.
        Ok(call) if call.request.op.document_is_read() => {
            call.signer.is_none().then(auth::unsigned_error)
        }
        Ok(call) => match run_call(cx, &call).await {
            Err(error) if may_be_stale_refusal(error.code) => Some(error),
            answered => return answered,
        },
        Err(error) if may_be_stale_refusal(error.code) => Some(error),
        Err(error) => return Err(error),
    };
    let key = claim.as_ref().map(|claim| claim.key_id().to_owned());
    if let Some(error) = refusal
        && (key.is_none() || error.code == Code::InvalidAccessKeyId)
    {
        check_lookup_limit(cx, key.clone(), error).await?;
    }
    // Boxed to keep this rarely needed future out of every request's task.
    let call =
        match Box::pin(authorize_by_quorum(cx, &view, &request, &claim, &keys, context)).await {
            Err(error)
                if error.code == Code::NoSuchBucket
                    && claim.is_some()
                    && Box::pin(finish_bucket_creation(cx, &view, &request)).await? =>
            {
                Box::pin(authorize_by_quorum(cx, &view, &request, &claim, &keys, context)).await
            }
            call if claim.is_some()
                && may_be_denied(&call)
                && Box::pin(may_have_new_grant(cx, &view, &request, &keys, &rows)).await? =>
            {
                Box::pin(authorize_by_quorum(cx, &view, &request, &claim, &keys, context)).await
            }
            call => call,
        };
    if let (Err(error), Some(key)) = (&call, key)
        && error.code == Code::InvalidAccessKeyId
    {
        cx.control(Command::Absent(key)).detach();
    }
    run_call(cx, &call?).await
}

fn may_be_denied(call: &Result<S3Call, S3Error>) -> bool {
    match call {
        Ok(call) => call.allowed != AccessGrant::Everything,
        Err(error) => error.code == Code::AccessDenied,
    }
}

/// Runs the operation of an allowed request.
async fn run_call(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    call.view.check_level(call.request.op.level())?;
    run_operation(cx, call).await
}

/// Finishes an interrupted creation of the request's bucket.
async fn finish_bucket_creation(cx: Cx, view: &View, request: &Request) -> Result<bool, PeerError> {
    match &request.bucket {
        Some(name) => quorum::finish_alias_change(cx, view, name).await,
        None => Ok(false),
    }
}

/// Whether the creation of the request's bucket may have granted permissions that a quorum did not have yet. Anti-entropy
/// can deliver a bucket's name before them. `rows` are those at `keys` when the request began.
async fn may_have_new_grant(
    cx: Cx,
    view: &View,
    request: &Request,
    keys: &[(Table, Vec<u8>)],
    rows: &[Option<Vec<u8>>],
) -> Result<bool, PeerError> {
    match finish_bucket_creation(cx, view, request).await {
        Ok(true) => return Ok(true),
        Ok(false) => {}
        // This needs a majority. The verdict of a read quorum stands without one.
        Err(error) => log::debug!("cannot look for an interrupted creation of a bucket: {error}"),
    }
    Ok(quorum::get_local(cx, view, keys.to_vec()).await? != rows)
}

/// Like [`authorize`], with the rows of a quorum.
async fn authorize_by_quorum(
    cx: Cx,
    view: &Arc<View>,
    request: &Request,
    claim: &Option<auth::SignatureClaim>,
    keys: &[(Table, Vec<u8>)],
    context: &mut RequestContext,
) -> Result<S3Call, S3Error> {
    let rows = quorum::get_confirmed(cx, view, keys.to_vec()).await?;
    authorize(cx, view, request.clone(), claim.clone(), &rows, Quorum, context).await
}

/// Limits how often other nodes are asked on behalf of unauthenticated clients. This node has refused the request with
/// `error`. See [`lookups`](mews_cluster::node::lookups).
async fn check_lookup_limit(cx: Cx, key: Option<String>, error: S3Error) -> Result<(), S3Error> {
    let is_signed = key.is_some();
    let Ok(Report::Lookup(lookup)) = cx.control(Command::LookUp(key)).await else {
        return Err(S3Error::new(
            Code::InternalError,
            "Unexpected answer of the node to a lookup.",
        ));
    };
    match lookup {
        LookupDecision::Ask => Ok(()),
        LookupDecision::Later if is_signed => Err(S3Error::new(
            Code::SlowDown,
            "This node does not know the access key, and the limit of lookups on other nodes is reached. Please try again.",
        )),
        LookupDecision::Absent | LookupDecision::Later => Err(error),
    }
}

/// Whether a refusal may be due to a key, a permission or a bucket that is too new for this node's copy.
fn may_be_stale_refusal(code: Code) -> bool {
    matches!(
        code,
        Code::InvalidAccessKeyId
            | Code::NoSuchBucket
            | Code::AccessDenied
            | Code::AccessForbidden
            | Code::InvalidBucketOwnerAWSAccountID
    )
}

/// Authenticates and authorises a request. `rows` are those of its access key, if signed, and of its bucket's alias, if
/// any.
async fn authorize(
    cx: Cx,
    view: &Arc<View>,
    mut request: Request,
    claim: Option<auth::SignatureClaim>,
    rows: &[Option<Vec<u8>>],
    row_source: RowSource,
    context: &mut RequestContext,
) -> Result<S3Call, S3Error> {
    let mut rows = rows.iter().map(Option::as_deref);
    let Some(claim) = claim else {
        let name = request.bucket.as_deref().unwrap_or_default();
        let alias = rows.next().flatten();
        let mut bucket = resolve_global_alias(cx, view, None, name, alias, row_source).await?;
        context.set_cors_headers(bucket.as_ref());
        let allowed =
            authorize_and_validate(cx, view, &mut request, None, bucket.as_ref(), row_source)
                .await?;
        if let Some(bucket) = &mut bucket {
            bucket.event_context = event::build_context(cx, view, &request, None, bucket);
        }
        return Ok(S3Call { view: Arc::clone(view), request, signer: None, bucket, allowed });
    };
    let key = decode_live_key(rows.next().flatten())?.ok_or_else(|| {
        S3Error::new(
            Code::InvalidAccessKeyId,
            "The AWS Access Key Id you provided does not exist in our records.",
        )
        .detail("AWSAccessKeyId", claim.key_id())
    })?;
    let verified = claim.verify(&key.secret, &request)?;
    if let Some(form) = &request.form {
        form.check_policy()?;
    }
    access::check_expiration(&key, cx.now().wall)?;
    let mut bucket = match &request.bucket {
        Some(name) => {
            resolve_alias(cx, view, &key, name, rows.next().flatten(), row_source).await?
        }
        None => None,
    };
    context.set_cors_headers(bucket.as_ref());
    let sender = Some((verified.key_id(), &*key));
    let allowed =
        authorize_and_validate(cx, view, &mut request, sender, bucket.as_ref(), row_source).await?;
    if let Some(bucket) = &mut bucket {
        bucket.event_context =
            event::build_context(cx, view, &request, Some(verified.key_id()), bucket);
    }
    let signer = Some(Signer { id: verified.key_id().to_owned(), verified, key });
    Ok(S3Call { view: Arc::clone(view), request, signer, bucket, allowed })
}

/// Authorises a request, and then checks its headers and parameters, in this order, as AWS does.
pub(super) async fn authorize_and_validate(
    cx: Cx,
    view: &View,
    request: &mut Request,
    sender: Option<(&str, &AccessKeyRow)>,
    bucket: Option<&ResolvedBucket>,
    row_source: RowSource,
) -> Result<AccessGrant, S3Error> {
    access::check_owner(cx, view, (request, "x-amz-expected-bucket-owner"), bucket, row_source)
        .await?;
    request.is_upload_encrypted = sse::has_encrypted_upload(cx, view, request, bucket).await?;
    let grants = acl::translate_grant_headers(request, sender.map(|(id, _)| id), bucket);
    let allowed = access::authorize_request(view, cx.now().wall, request, sender, bucket)?;
    grants?;
    request::check_supported(request)?;
    Ok(allowed)
}
