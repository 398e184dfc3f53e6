//! Serves S3 requests in five stages: parse, resolve key and bucket, authorise, run, answer.

pub mod answer;
mod resolve;

use std::{borrow::Cow, convert::identity, sync::Arc};

use mews_base::{api::Api, time::Timestamp};
use mews_cluster::{
    flow::BoxFuture,
    node::{control, uplink::Admission},
    task::Cx,
};
use mews_domain::{bucket::find::find_bucket_locally, request_log::RequestLog};
use mews_http::RequestHead;
use mews_store::table::{access::BucketRow, object::MutableAttrs};

use crate::{
    access::{self, AccessGrant},
    acl, auth,
    call::{CheckedObject, Response, S3Call},
    cors::{self, CorsRequest},
    dispatch::run_operation,
    early_answer::{AnswerState, Handled, run_with_keep_alive},
    error::{Code, S3Error},
    event,
    health::{self, HealthCheck},
    history, minio,
    object::{attributes, get},
    post,
    refusal::{Refusal, cors::trace_blocked_response, diagnose::diagnose_error},
    request::{self, Operation, Request},
    serve::{
        answer::{
            error_response, host_id, log_error, log_uncounted_error, refuse_request, send_response,
        },
        resolve::Resolver,
    },
    sse,
};

/// The operation in metrics and logs if a request cannot be parsed.
const INVALID_LABEL: &str = "Invalid";

/// The operation in metrics and logs of a health check.
const HEALTH_LABEL: &str = "Health";

/// Responds exactly once on every path. Errors are XML documents, and responses to HEAD have no
/// body.
pub async fn serve_request(cx: Cx, head: RequestHead) {
    let cx = &cx;
    let visit = RequestLog::begin(cx, &head);
    let mut context = RequestContext::new(&head);
    let request = Box::pin(handle_request(cx, head, &mut context));
    let Handled { result, answer } = run_with_keep_alive(cx, request, identity).await;
    let response = match result {
        Ok(response) => response,
        Err(error) => {
            if context.operation == HEALTH_LABEL {
                log_uncounted_error(cx, &error, &visit);
            } else {
                log_error(cx, &error, &visit);
            }
            error_response(&error, &visit, &host_id(cx.view()))
        }
    };
    if context.bucket.is_some() {
        Box::pin(context.load_bucket_row(cx, &visit)).await;
    }
    let response = context.add_cors_headers(response);
    let status = response.head.status;
    let is_aborted = match answer {
        AnswerState::Unsent => send_response(cx, &visit, response).await,
        AnswerState::Complete => false,
        AnswerState::Broken => true,
    };
    visit.end(cx, Api::S3, context.operation, status, is_aborted);
}

/// Refuses a browser's request at an overloaded node. Its page sees the status and the pause only
/// with CORS headers, and after a successful preflight. Reads only this node's copy of the rules.
pub(crate) async fn refuse_cors_request(cx: Cx, head: RequestHead, mut error: S3Error) {
    let cx = &cx;
    let headers = find_allow_headers(cx, &head).await.unwrap_or_default();
    if CorsRequest::is_preflight(&head) && !headers.is_empty() {
        let visit = RequestLog::begin(cx, &head);
        let is_aborted = send_response(cx, &visit, Response::empty(200).headers(&headers)).await;
        visit.end(cx, Api::S3, Operation::Options.name(), 200, is_aborted);
        return;
    }
    for (name, value) in headers {
        error = error.header(name, value);
    }
    refuse_request(cx, &head, &error);
}

/// `None` unless a rule in this node's copy of the bucket allows the request.
async fn find_allow_headers(cx: &Cx, head: &RequestHead) -> Option<cors::CorsHeaders> {
    let cors_request = CorsRequest::parse(head)?;
    let name = request::parse_unchecked(head.clone(), &cx.view().config).ok()?.bucket?;
    match find_bucket_locally(cx, &name).await {
        Ok(bucket) => cors::allow_headers(&bucket?.row.cors.value, &cors_request),
        Err(error) => {
            log::debug!("cannot read the CORS rules for a refused request: {error}");
            None
        }
    }
}

/// Runs a request that the console has signed with an access key, like one of any other client.
/// Refuses requests without a signature. Also returns the ID of the key, and names the request in
/// `operation`.
pub fn handle_signed_request<'a>(
    cx: &'a Cx,
    head: RequestHead,
    operation: &'a mut Option<&'static str>,
) -> BoxFuture<'a, Result<(String, Response), S3Error>> {
    Box::pin(async move {
        let request = request::parse_unchecked(head.clone(), &cx.view().config)?;
        *operation = Some(request.op.name());
        // These run without a check of the signature in their head.
        if matches!(request.op, Operation::PostObject | Operation::Options) {
            let message = format!("{} is not available here.", request.op.name());
            return Err(S3Error::new(Code::MethodNotAllowed, message));
        }
        let key_id =
            auth::parse_claim(&request, cx.now().wall, &cx.view().config)?.key_id().to_owned();
        // CORS rules do not apply to the console.
        let mut context =
            RequestContext { cors_request: None, is_console: true, ..RequestContext::new(&head) };
        match Box::pin(handle_request(cx, head, &mut context)).await {
            Ok(response) => Ok((key_id, response)),
            // The console signs a fixed host, so advice about proxies and Host would mislead.
            Err(error) if error.code == Code::SignatureDoesNotMatch => {
                Err(error.because(Refusal::ConsoleSignature { key_id }))
            }
            Err(error) => Err(error),
        }
    })
}

/// The stages before the answer.
async fn handle_request(
    cx: &Cx,
    mut head: RequestHead,
    context: &mut RequestContext,
) -> Result<Response, S3Error> {
    if let Some(check) = HealthCheck::parse(&head) {
        context.operation = HEALTH_LABEL;
        return health::run_check(cx, &head, check).await;
    }
    let parsed = health::refuse_minio_admin(&head)
        .and_then(|()| request::take_request(&mut head, &cx.view().config));
    let mut call = match parsed {
        Ok(request) => S3Call::new(request),
        Err(error) => return Err(Box::pin(diagnose_error(cx, &head, None, error)).await),
    };
    let result = match admit_call(cx, &mut call, context).await {
        Ok(()) => run_call(cx, &call).await,
        Err(error) => Err(error),
    };
    if let (Ok(_), Some(cors), Some(bucket)) = (&result, &context.cors_request, &call.bucket) {
        trace_blocked_response(cx, cors, bucket);
    }
    match result {
        Err(error) if call.bucket.is_none() => {
            let request = &call.request;
            Err(Box::pin(diagnose_error(cx, &request.head, Some(request), error)).await)
        }
        result => result,
    }
}

/// Authenticates and authorises a request.
async fn admit_call(
    cx: &Cx,
    call: &mut S3Call,
    context: &mut RequestContext,
) -> Result<(), S3Error> {
    let claim = read_claim(cx, &mut call.request, context).await?;
    let mut resolver = Resolver::new(claim);
    loop {
        let verdict = match resolver.resolve_call(cx, call).await {
            Ok(()) => {
                context.bucket = None;
                authorize_call(cx, call).await
            }
            Err(error) => Err(error),
        };
        context.bucket_row = call.bucket.as_ref().map(|bucket| Arc::clone(&bucket.row));
        if resolver.is_final(cx, call, &verdict).await? {
            break verdict?;
        }
    }
    if cx.view().is_crowded {
        Box::pin(take_share(cx)).await?;
    }
    Ok(())
}

async fn take_share(cx: &Cx) -> Result<(), S3Error> {
    match cx.ask(control::TakeShare(cx.request_id(), cx.tenant())).await {
        Admission::Now => Ok(()),
        Admission::After(_) | Admission::Refused => Err(S3Error::new(
            Code::SlowDown,
            "You have too many requests in flight. Please reduce your request rate.",
        )),
    }
}

/// Reads the form of a request, if any, and returns the unverified signature. Reads no rows.
async fn read_claim(
    cx: &Cx,
    request: &mut Request,
    context: &mut RequestContext,
) -> Result<Option<auth::SignatureClaim>, S3Error> {
    context.operation = request.op.name();
    if context.cors_request.is_some() {
        context.bucket.clone_from(&request.bucket);
    }
    if request.op == Operation::PostObject {
        Box::pin(post::read_form(cx, request)).await?;
    }
    request::check_duplicates(request)?;
    if let Operation::Unsupported { name } = request.op {
        return Err(S3Error::not_implemented(name));
    }
    let claim = if request.op == Operation::Options {
        // Browsers do not sign preflights, but these have the parameters of the presigned request
        // that follows.
        None
    } else if !auth::is_unsigned(request) {
        let claim = auth::parse_claim(
            request,
            choose_signature_time(cx, request, context),
            &cx.view().config,
        );
        Some(claim.map_err(|error| error.or_because(|| Refusal::MalformedSignature))?)
    } else if request.bucket.is_none() || request.op == Operation::CreateBucket {
        return Err(auth::unsigned_error());
    } else {
        None
    };
    Ok(claim)
}

/// A link expires like an access key. A signature in a header must match this node's own clock,
/// which clients adopt from its responses. The console signs its download links by that clock too.
fn choose_signature_time(cx: &Cx, request: &Request, context: &RequestContext) -> Timestamp {
    let is_link = request.query.is_presigned() || request.query.is_sigv2();
    if is_link && !context.is_console { cx.expiry_time().date() } else { cx.now().wall }
}

/// Authorises a request, and then checks its headers and parameters, in this order, as AWS does.
/// Reads no body, and can be repeated.
pub(crate) async fn authorize_call(cx: &Cx, call: &mut S3Call) -> Result<(), S3Error> {
    history::set_target(cx, call);
    let S3Call { request, signer, bucket, .. } = call;
    let key = signer.as_ref().map(|signer| (&*signer.id, &*signer.key));
    let sender = key.map(|(id, _)| id);
    let found = bucket.as_ref();
    request.is_upload_encrypted = sse::has_encrypted_upload(cx, request, found).await?;
    let grants = acl::translate_grant_headers(request, sender, found);
    let allowed = access::authorize_request(cx.view(), cx.now().wall, request, key, found)?;
    grants?;
    request::check_supported(request)?;
    minio::check_archives(request, found)?;
    if let Some(bucket) = bucket {
        let mut context = event::build_context(cx, request, sender, bucket);
        if let Some(context) = &mut context {
            context.bucket = Box::pin(event::choose_bucket_name(cx, bucket)).await?;
        }
        bucket.event_context = context.map(Arc::new);
    }
    call.allowed = allowed;
    if allowed == AccessGrant::ByObject && !call.awaits_document() {
        Box::pin(authorize_object(cx, call)).await?;
    }
    Ok(())
}

/// Decides by the ACL and the tags of the object. The call keeps its row, so the operation needs no
/// second read.
async fn authorize_object(cx: &Cx, call: &mut S3Call) -> Result<(), S3Error> {
    let op = call.request.op;
    let read_at = cx.now().wall;
    if op == Operation::GetObjectAttributes {
        attributes::parse_attribute_names(call)?;
    }
    let key = call.request.key.as_deref().expect("an operation on an object has a key");
    let payload = matches!(op, Operation::GetObject | Operation::DeleteObjectTagging);
    let mut moved = Cow::Borrowed(&*call);
    let stored = get::read_in_any_shard(cx, &mut moved, key, payload).await?;
    if let Cow::Owned(moved) = moved {
        *call = moved;
    }
    if op == Operation::DeleteObjectTagging {
        call.access(cx).check_may_share(&stored.row.attrs, &MutableAttrs::default())?;
    }
    call.object = Some(Box::new(CheckedObject { stored, read_at }));
    Ok(())
}

/// Runs the operation of an allowed request.
pub(crate) async fn run_call(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    assert_ne!(call.allowed, AccessGrant::Nothing, "only authorised calls run");
    let result = run_operation(cx, call).await;
    history::record_call(cx, call, &result);
    match result {
        // The operation had to read the object again. A retry is authorised by its new state.
        Err(error) if error.code == Code::AccessDenied && call.object.is_some() => {
            Err(S3Error::new(Code::SlowDown, "The object has just changed. Please try again."))
        }
        result => result,
    }
}

/// Facts about a request for its response, its metrics and its logs, whatever the outcome.
struct RequestContext {
    operation: &'static str,
    is_console: bool,
    /// The CORS fields of the request, if any.
    cors_request: Option<CorsRequest>,
    /// The bucket's name, for requests with an `Origin`, until it is resolved.
    bucket: Option<String>,
    /// `None` until the bucket is resolved.
    bucket_row: Option<Arc<BucketRow>>,
}

impl RequestContext {
    fn new(head: &RequestHead) -> Self {
        let cors_request = CorsRequest::parse(head);
        Self {
            operation: INVALID_LABEL,
            is_console: false,
            cors_request,
            bucket: None,
            bucket_row: None,
        }
    }

    /// Finds the CORS rules for a request that has failed before its bucket was resolved. Reads
    /// this node's copy only, so that no error response waits for other nodes.
    async fn load_bucket_row(&mut self, cx: &Cx, visit: &RequestLog) {
        let (None, Some(name)) = (&self.bucket_row, &self.bucket) else { return };
        match find_bucket_locally(cx, name).await {
            Ok(bucket) => self.bucket_row = bucket.map(|bucket| bucket.row),
            Err(error) => log_error(cx, &error.into(), visit),
        }
    }

    fn add_cors_headers(&self, response: Response) -> Response {
        let Some(row) = &self.bucket_row else { return response };
        // A refused preflight must not reveal that its bucket exists. Nobody caches that response.
        if response.head.status >= 400 && self.operation == Operation::Options.name() {
            return response;
        }
        response.headers(&cors::response_headers(&row.cors.value, self.cors_request.as_ref()))
    }
}
