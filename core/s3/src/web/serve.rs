//! Serves requests for pages: finds the website and sends the page.

use mews_base::api::Api;
use mews_cluster::{task::Cx, view::Consistency};
use mews_domain::{
    bucket::{
        find::find_bucket_locally,
        name,
        public::{PublicSetting, list_overridden},
    },
    request_log::RequestLog,
    site::{Site, bucket_name_of_host},
};
use mews_http::{RequestHead, ResponseHead};

use super::{
    page::{self, ErrorPage},
    page_request::{PageRequest, resolve_index},
};
use crate::{
    call::{Body, Response},
    cors::{self, CorsRequest},
    error::{Code, S3Error, limit_text},
    refusal::{Refusal, cors::trace_blocked_response},
    serve::answer::{log_error, send_response},
};

/// The methods of websites.
const METHODS: &str = "GET, HEAD, OPTIONS";

/// Marks a response that was made without a quorum.
const STALE_HEADER: &str = "x-mews-stale";

/// Every path through it responds exactly once.
pub async fn serve(mut cx: Cx, head: RequestHead) {
    let (visit, method) = begin_request(&cx, &head);
    let config = &cx.view().config;
    let may_be_stale = config.web.serve_stale && config.consistency == Consistency::Consistent;
    let retry_head = may_be_stale.then(|| head.clone());
    let mut response = build_response(&cx, head, &visit).await;
    if let Some(head) =
        retry_head.filter(|_| response.head.status == Code::ServiceUnavailable.status())
    {
        forget_failure(&cx);
        cx = cx.for_stale_reads();
        response = build_response(&cx, head, &visit).await.header(STALE_HEADER, "true");
    }
    respond_and_log(&cx, visit, method, response).await;
}

async fn build_response(cx: &Cx, head: RequestHead, visit: &RequestLog) -> Response {
    let result = Box::pin(handle_request(cx, head, visit)).await;
    result.unwrap_or_else(|error| log_error_page(cx, &error, visit))
}

/// Responds with an error, without reading the request.
pub async fn refuse_request(cx: Cx, head: RequestHead, error: S3Error) {
    let cx = &cx;
    let (visit, method) = begin_request(cx, &head);
    let response = log_error_page(cx, &error, &visit);
    respond_and_log(cx, visit, method, response).await;
}

fn log_error_page(cx: &Cx, error: &S3Error, visit: &RequestLog) -> Response {
    log_error(cx, error, visit);
    error_page(error, None, visit)
}

async fn respond_and_log(cx: &Cx, visit: RequestLog, method: &'static str, response: Response) {
    let status = response.head.status;
    let is_aborted = send_response(cx, &visit, response).await;
    visit.end(cx, Api::Web, method, status, is_aborted);
}

/// Also returns the method for the metrics.
fn begin_request(cx: &Cx, head: &RequestHead) -> (RequestLog, &'static str) {
    let method = match head.method.as_str() {
        "GET" => "GET",
        "HEAD" => "HEAD",
        "OPTIONS" => "OPTIONS",
        _ => "other",
    };
    (RequestLog::begin(cx, head).with_host(&request_host(head)), method)
}

/// The requested host. [`mews_http::check::check_head`] requires one, except from HTTP/1.0 clients.
fn request_host(head: &RequestHead) -> String {
    String::from_utf8_lossy(head.get("host").unwrap_or_default()).into_owned()
}

async fn handle_request(
    cx: &Cx,
    head: RequestHead,
    visit: &RequestLog,
) -> Result<Response, S3Error> {
    match head.method.as_str() {
        "GET" | "HEAD" => {}
        "OPTIONS" if CorsRequest::is_preflight(&head) => {
            return Box::pin(handle_preflight(cx, &head, visit)).await;
        }
        "OPTIONS" => return Ok(Response::empty(200).header("allow", METHODS)),
        method => {
            let message = format!("A website does not support {method}.");
            return Err(S3Error::new(Code::MethodNotAllowed, message).header("allow", METHODS));
        }
    }
    let host = request_host(&head);
    let Some(site) = Site::find(cx, &host).await? else {
        return Err(Box::pin(explain_missing_website(cx, &host)).await);
    };
    record_target(cx, &site, visit);
    let cors_request = CorsRequest::parse(&head);
    let fields = cors::response_headers(&site.bucket.row.cors.value, cors_request.as_ref());
    let cors_check = cors_request.map(|request| (request, site.bucket.clone()));
    let response = PageRequest::new(head, host, site).respond(cx, visit).await;
    if response.head.status < 400 {
        forget_failure(cx);
        if let Some((request, bucket)) = &cors_check {
            trace_blocked_response(cx, request, bucket);
        }
    }
    Ok(response.headers(&fields))
}

fn record_target(cx: &Cx, site: &Site, visit: &RequestLog) {
    let path = visit.path.strip_prefix('/').unwrap_or(&visit.path);
    let key = resolve_index(&site.website, percent_encoding::percent_decode_str(path).collect());
    cx.with_facts(|facts| {
        facts.bucket_id = Some(site.bucket.id);
        facts.bucket = site.bucket.name.clone();
        facts.key = key;
        // A stale read repeats the request.
        facts.source = None;
    });
}

/// Keeps an error out of the trace, because a routing rule or a stale read replaces it.
fn forget_failure(cx: &Cx) {
    cx.with_facts(|facts| facts.failure = None);
}

/// Answers a CORS preflight. The error does not reveal which websites exist.
async fn handle_preflight(
    cx: &Cx,
    head: &RequestHead,
    visit: &RequestLog,
) -> Result<Response, S3Error> {
    let cors_request = cors::request::parse_preflight(head)?;
    let site = Site::find_matching(cx, &request_host(head), |bucket| {
        cors::find_rule(&bucket.row.cors.value, &cors_request).is_some()
    })
    .await?;
    let refuse = |bucket| cors::request::forbidden_error(&cors_request, "OBJECT", bucket);
    let Some(site) = &site else { return Err(refuse(None)) };
    record_target(cx, site, visit);
    let fields = cors::allow_headers(&site.bucket.row.cors.value, &cors_request);
    let fields = fields.ok_or_else(|| refuse(Some(&site.bucket)))?;
    Ok(Response::empty(200).headers(&fields))
}

/// Tells the trace, but not the visitor, if the host names a bucket that serves no website.
async fn explain_missing_website(cx: &Cx, host: &str) -> S3Error {
    let error = no_such_website(host);
    let bucket = bucket_name_of_host(host, &cx.view().config.web);
    if name::check(&bucket).is_err() {
        return error;
    }
    match find_bucket_locally(cx, &bucket).await {
        Ok(Some(found)) => {
            cx.with_facts(|facts| facts.bucket.clone_from(&bucket));
            if found.row.website.value.is_none() {
                return error.because(Refusal::WebsiteOff { bucket });
            }
            let overridden = list_overridden(&found.row, cx.view().config.allow_public_access);
            match overridden.into_iter().find(|(name, _)| *name == PublicSetting::Website.name()) {
                Some((_, cause)) => error.because(Refusal::WebsiteOverridden { bucket, cause }),
                None => error,
            }
        }
        Ok(None) => error,
        Err(failure) => {
            log::debug!("cannot look for the bucket of a website: {failure}");
            error
        }
    }
}

/// The 404 for a host without a website. It does not reveal whether a bucket of that name exists.
fn no_such_website(host: &str) -> S3Error {
    let message = format!(
        "No website exists for \"{host}\". Create a bucket with this name, then run: mews bucket \
         website BUCKET --allow"
    );
    S3Error::new(Code::NoSuchBucket, message)
}

/// The built-in page for an error.
pub(super) fn error_page(error: &S3Error, note: Option<&str>, visit: &RequestLog) -> Response {
    let status = error.code.status();
    let message = if error.code == Code::NoSuchKey {
        format!("{} does not exist.", limit_text(&visit.path))
    } else {
        error.message.clone()
    };
    let code = error.code.name();
    let html = ErrorPage { status, code, message: &message, note, request_id: &visit.id }.to_html();
    let head =
        ResponseHead::new(status, html.len() as u64).header("content-type", page::CONTENT_TYPE);
    let body = if visit.method == "HEAD" { Body::Empty } else { Body::Full(html) };
    add_error_headers(Response { head, body }, error)
}

/// Adds the error's header fields, like AWS.
pub(super) fn add_error_headers(mut response: Response, error: &S3Error) -> Response {
    for (name, value) in &error.headers {
        response = response.header(name.clone(), value);
    }
    response
        .header("x-amz-error-code", error.code.name())
        .header("x-amz-error-message", &error.message)
}
