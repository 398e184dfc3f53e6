//! Serves one request to a website: an object, a redirect or an error page.

use std::borrow::Cow;

use mews_cluster::task::Cx;
use mews_domain::{object::row::StoredObject, request_log::RequestLog, site::Site};
use mews_http::RequestHead;
use mews_store::table::access::Website;

use super::{
    rule::{self, RoutingAction},
    serve::{add_error_headers, error_page},
};
use crate::{
    access::AccessGrant,
    call::{Response, S3Call},
    dispatch::run_operation,
    error::{Code, S3Error},
    history,
    object::{get, meta::REDIRECT_HEADER},
    request::{KEY_MAX, Operation, Request, decode_path},
    serve::answer::log_error,
};

const OBJECT_REDIRECT_STATUS: u16 = 301;

/// The status of the redirect from a folder's name to the same path with a slash.
const FOLDER_REDIRECT_STATUS: u16 = 302;

/// Header fields of an object that do not apply when it serves as an error page.
const OBJECT_ONLY_HEADERS: [&str; 2] = ["last-modified", "accept-ranges"];

/// A request to a website.
pub(super) struct PageRequest {
    /// The S3 call that reads the current object.
    call: S3Call,
    website: Website,
    /// The requested key: the decoded path without its first slash.
    requested_key: Vec<u8>,
    /// The requested host, with its port.
    host: String,
}

impl PageRequest {
    pub(super) fn new(head: RequestHead, host: String, site: Site) -> Self {
        let Site { bucket, website } = site;
        let op = if head.method == "HEAD" { Operation::HeadObject } else { Operation::GetObject };
        let request = Request::for_object_read(head, &bucket.name, Vec::new(), op);
        let bucket = Some(bucket);
        let call = S3Call { bucket, allowed: AccessGrant::Website, ..S3Call::new(request) };
        Self { call, website, requested_key: Vec::new(), host }
    }

    pub(super) async fn respond(mut self, cx: &Cx, visit: &RequestLog) -> Response {
        let head = &self.call.request.head;
        let config = &cx.view().config;
        if head.client_scheme() == "https" {
            self.website.rules.retain(|rule| !rule::is_https_upgrade(rule, &self.host));
        } else if config.web.redirect_to_https {
            let origin = rule::build_https_origin(&self.host, config.web_ports);
            return redirect_to(rule::DEFAULT_REDIRECT, [origin.as_bytes(), &head.target].concat());
        }
        match self.serve_page(cx).await {
            Ok(response) => response,
            Err(error) => self.handle_error(cx, error, visit).await,
        }
    }

    fn to_url(&self) -> rule::PageUrl<'_> {
        let (_, query) = self.call.request.head.path_and_query();
        rule::PageUrl { host: &self.host, key: &self.requested_key, query }
    }

    async fn serve_page(&mut self, cx: &Cx) -> Result<Response, S3Error> {
        let (path, _) = self.call.request.head.path_and_query();
        self.requested_key = decode_path(path)?.split_off(1);
        match rule::route_request(&self.website, self.to_url()) {
            Some(RoutingAction::Redirect { status, location }) => Ok(redirect_to(status, location)),
            Some(RoutingAction::Serve { status, key }) => {
                self.serve_rewritten(cx, status, key).await
            }
            None => self.serve_requested_key(cx).await,
        }
    }

    /// Returns the object at the path.
    async fn serve_requested_key(&mut self, cx: &Cx) -> Result<Response, S3Error> {
        let key = resolve_index(&self.website, self.requested_key.clone());
        let is_folder = key != self.requested_key;
        match self.serve_object(cx, key).await {
            Err(error) if error.code == Code::NoSuchKey && !is_folder => {
                let index = resolve_index(&self.website, [&self.requested_key, &b"/"[..]].concat());
                if self.has_object(cx, index).await? {
                    Ok(self.redirect_to_folder())
                } else {
                    Err(error)
                }
            }
            other => other,
        }
    }

    /// Returns another object, which a rule has selected.
    async fn serve_rewritten(
        &mut self,
        cx: &Cx,
        status: u16,
        key: Vec<u8>,
    ) -> Result<Response, S3Error> {
        if status >= 400 {
            self.call.request.remove_conditions();
        }
        let key = resolve_index(&self.website, key);
        Ok(with_status(self.serve_object(cx, key).await?, status))
    }

    async fn serve_object(&mut self, cx: &Cx, key: Vec<u8>) -> Result<Response, S3Error> {
        if key.len() > KEY_MAX {
            return Err(S3Error::new(Code::KeyTooLongError, "The path is too long."));
        }
        if cx.with_facts(|facts| facts.key != key) {
            let bucket = self.call.bucket();
            history::set_source(cx, Some(bucket.id), &bucket.name, &key);
        }
        self.call.request.key = Some(key);
        let result = Box::pin(run_operation(cx, &self.call)).await;
        // A redirect has precedence over ranges and conditions.
        let redirect = match &result {
            Ok(response) if response.head.status == 304 => self.read_redirect(cx).await?,
            Ok(response) => find_redirect(&response.head.headers),
            Err(error) if is_range_or_condition_error(error) => self.read_redirect(cx).await?,
            Err(_) => None,
        };
        redirect.map_or(result, Ok)
    }

    /// The redirect of the object, if any.
    async fn read_redirect(&self, cx: &Cx) -> Result<Option<Response>, S3Error> {
        let stored = Box::pin(self.read_current_row(cx, self.call.target().key())).await?;
        let meta = stored.row.content.meta().expect("not a tombstone");
        Ok(find_redirect(&meta.headers))
    }

    /// Reads the row of an object, also while its bucket is resharded.
    async fn read_current_row(&self, cx: &Cx, key: &[u8]) -> Result<StoredObject, S3Error> {
        get::read_in_any_shard(cx, &mut Cow::Borrowed(&self.call), key, false).await
    }

    /// Whether the website would serve this object.
    async fn has_object(&mut self, cx: &Cx, key: Vec<u8>) -> Result<bool, S3Error> {
        if key.len() > KEY_MAX {
            return Ok(false);
        }
        // Access is decided by the key of the call.
        self.call.request.key = Some(key.clone());
        match Box::pin(self.read_current_row(cx, &key)).await {
            Ok(_) => Ok(true),
            Err(error) if error.code == Code::NoSuchKey => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Redirects to the same path with a trailing slash, so that relative links in the folder's
    /// index document work.
    fn redirect_to_folder(&self) -> Response {
        let (path, query) = self.call.request.head.path_and_query();
        // Browsers would read a path with two leading slashes as a host (RFC 3986, section 4.2).
        let same_host: &[u8] = if path.starts_with(b"//") { b"/." } else { b"" };
        let query = query.map_or_default(|query| [&b"?"[..], query].concat());
        redirect_to(FOLDER_REDIRECT_STATUS, [same_host, path, b"/", &query].concat())
    }

    /// Handles an error: applies the matching rule, or returns an error page.
    async fn handle_error(mut self, cx: &Cx, error: S3Error, visit: &RequestLog) -> Response {
        log_error(cx, &error, visit);
        let status = error.code.status();
        match rule::route_error(&self.website, self.to_url(), status) {
            Some(RoutingAction::Redirect { status, location }) => redirect_to(status, location),
            Some(RoutingAction::Serve { status, key }) => {
                match self.serve_rewritten(cx, status, key).await {
                    Ok(response) => response,
                    Err(error) => self.serve_error_document(cx, error, visit).await,
                }
            }
            None => self.serve_error_document(cx, error, visit).await,
        }
    }

    /// Returns the website's own error page if possible, otherwise the built-in one.
    async fn serve_error_document(
        &mut self,
        cx: &Cx,
        error: S3Error,
        visit: &RequestLog,
    ) -> Response {
        let status = error.code.status();
        let is_client_error = (400..500).contains(&status);
        let Some(document) = self.website.error.clone().filter(|_| is_client_error) else {
            return error_page(&error, None, visit);
        };
        self.call.request.remove_conditions();
        match self.serve_object(cx, document.clone().into_bytes()).await {
            Ok(response) => add_error_headers(with_status(response, status), &error),
            Err(missing) => {
                log_error(cx, &missing, visit);
                let note = format!(
                    "The error document of this website, {document}, is unavailable: {missing}"
                );
                error_page(&error, Some(&note), visit)
            }
        }
    }
}

/// The key of the object to serve: for a folder, its index document.
pub(super) fn resolve_index(website: &Website, mut key: Vec<u8>) -> Vec<u8> {
    if key.is_empty() || key.ends_with(b"/") {
        key.extend_from_slice(website.index.as_bytes());
    }
    key
}

/// The redirect of an object with these headers. It keeps their rules for caches, because a browser
/// otherwise remembers the redirect for good.
fn find_redirect<V: AsRef<[u8]>>(headers: &[(impl AsRef<str>, V)]) -> Option<Response> {
    let find = |wanted| headers.iter().find(|(name, _)| name.as_ref() == wanted).map(|it| &it.1);
    let mut response = redirect_to(OBJECT_REDIRECT_STATUS, find(REDIRECT_HEADER)?);
    for name in ["cache-control", "expires"] {
        if let Some(value) = find(name) {
            response = response.header(name, value);
        }
    }
    Some(response)
}

/// Whether the object exists, but the range or a condition of the request failed.
fn is_range_or_condition_error(error: &S3Error) -> bool {
    matches!(error.code, Code::InvalidRange | Code::PreconditionFailed)
}

fn redirect_to(status: u16, location: impl AsRef<[u8]>) -> Response {
    Response::empty(status).header("location", location)
}

/// Sets the status of an object that replaces another one or an error page. Redirects of the object
/// stay.
fn with_status(mut response: Response, status: u16) -> Response {
    let head = &mut response.head;
    if head.status == 200 && status != 200 {
        head.status = status;
        head.headers.retain(|(name, _)| !OBJECT_ONLY_HEADERS.contains(&name.as_ref()));
    }
    response
}
