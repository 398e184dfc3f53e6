//! Serves requests for pages: finds the website and sends the page.

use std::sync::Arc;

use super::{
    page::{self, Page},
    site::Site,
    visitor::Visitor,
};
use crate::{
    http::{RequestHead, ResponseHead},
    s3::{
        call::{Body, Response},
        cors::{self, CorsRequest},
        error::{Code, S3Error},
        serve::{deliver, log_error},
    },
    task::Cx,
    view::{Consistency, View},
    visit::Visit,
};

/// The methods of websites.
const METHODS: &str = "GET, HEAD, OPTIONS";

/// Marks a response that was made without a quorum.
const STALE: &str = "x-mews-stale";

/// Every path through it responds exactly once.
pub async fn serve(cx: Cx, view: Arc<View>, head: RequestHead) {
    let (visit, method) = begin(cx, &head);
    let may_be_stale =
        view.config.web.serve_stale && view.config.consistency == Consistency::Consistent;
    let again = may_be_stale.then(|| head.clone());
    let mut response = find_response(cx, &view, head, &visit).await;
    let mut view = view;
    if let Some(head) = again.filter(|_| response.head.status == Code::ServiceUnavailable.status())
    {
        view = Arc::new(view.for_stale_reads());
        response = find_response(cx, &view, head, &visit).await.header(STALE, "true");
    }
    finish(cx, &view, visit, method, response).await;
}

async fn find_response(cx: Cx, view: &Arc<View>, head: RequestHead, visit: &Visit) -> Response {
    let answered = Box::pin(answer(cx, view, head, visit)).await;
    answered.unwrap_or_else(|error| refusal(cx, &error, visit))
}

/// Responds with an error, without reading the request.
pub async fn refuse(cx: Cx, view: Arc<View>, head: RequestHead, error: S3Error) {
    let (visit, method) = begin(cx, &head);
    let response = refusal(cx, &error, &visit);
    finish(cx, &view, visit, method, response).await;
}

fn refusal(cx: Cx, error: &S3Error, visit: &Visit) -> Response {
    log_error(cx, error, visit);
    error_page(error, None, visit)
}

async fn finish(cx: Cx, view: &Arc<View>, visit: Visit, method: &'static str, response: Response) {
    let status = response.head.status;
    let broken = deliver(cx, view, &visit, response).await;
    visit.end(cx, &view.metrics.web, method, status, broken);
}

/// Also returns the method for the metrics.
fn begin(cx: Cx, head: &RequestHead) -> (Visit, &'static str) {
    let method = match head.method.as_str() {
        "GET" => "GET",
        "HEAD" => "HEAD",
        "OPTIONS" => "OPTIONS",
        _ => "other",
    };
    (Visit::begin(cx, head).at_host(&host(head)), method)
}

/// The requested host. [`crate::http::check`] requires one, except from HTTP/1.0 clients.
fn host(head: &RequestHead) -> String {
    String::from_utf8_lossy(head.get("host").unwrap_or_default()).into_owned()
}

async fn answer(
    cx: Cx,
    view: &Arc<View>,
    head: RequestHead,
    visit: &Visit,
) -> Result<Response, S3Error> {
    match head.method.as_str() {
        "GET" | "HEAD" => {}
        "OPTIONS" if CorsRequest::is_preflight(&head) => {
            return Box::pin(preflight(cx, view, &head)).await;
        }
        "OPTIONS" => return Ok(Response::empty(200).header("allow", METHODS)),
        method => {
            let message = format!("A website does not support {method}.");
            return Err(S3Error::new(Code::MethodNotAllowed, message).header("allow", METHODS));
        }
    }
    let host = host(&head);
    let site = Site::of(cx, view, &host).await?.ok_or_else(|| no_site(&host))?;
    let fields = cors::fields(&site.bucket.row.cors.value, CorsRequest::of(&head).as_ref());
    Ok(cors::tell(Visitor::new(view, head, host, site).answer(cx, visit).await, &fields))
}

/// Answers a CORS preflight. The error does not reveal which websites exist.
async fn preflight(cx: Cx, view: &View, head: &RequestHead) -> Result<Response, S3Error> {
    let asked = cors::request::preflight(head)?;
    let site = Site::asked(cx, view, &host(head), &asked).await?;
    let fields = site.and_then(|site| cors::granted(&site.bucket.row.cors.value, &asked));
    let fields = fields.ok_or_else(|| cors::request::forbidden(&asked, "OBJECT"))?;
    Ok(cors::tell(Response::empty(200), &fields))
}

/// The 404 for a host without a website. It does not reveal whether a bucket of that name exists.
fn no_site(host: &str) -> S3Error {
    let message = format!(
        "No website exists for \"{host}\". Create a bucket with this name, then run: mews bucket website BUCKET --allow"
    );
    S3Error::new(Code::NoSuchBucket, message)
}

/// The built-in page for an error.
pub(super) fn error_page(error: &S3Error, note: Option<&str>, visit: &Visit) -> Response {
    let status = error.code.status();
    let message = if error.code == Code::NoSuchKey {
        format!("{} does not exist.", visit.path)
    } else {
        error.message.clone()
    };
    let code = error.code.name();
    let html = Page { status, code, message: &message, note, request: &visit.id }.to_html();
    let head = ResponseHead::new(status, html.len() as u64).header("content-type", page::TYPE);
    let body = if visit.method == "HEAD" { Body::Empty } else { Body::Full(html) };
    tell(Response { head, body }, error)
}

/// Adds the error's header fields, like AWS.
pub(super) fn tell(mut response: Response, error: &S3Error) -> Response {
    for (name, value) in &error.headers {
        response = response.header(name, value);
    }
    response
        .header("x-amz-error-code", error.code.name())
        .header("x-amz-error-message", &error.message)
}
