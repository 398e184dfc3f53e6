//! Serves one request to a website: an object, a redirect or an error page.

use std::{borrow::Cow, sync::Arc};

use super::{
    rule::{self, Action},
    serve::{error_page, tell},
    site::Site,
};
use crate::{
    http::RequestHead,
    s3::{
        access::Allowed,
        call::{Call, Response},
        error::{Code, S3Error},
        moving,
        object::{get, meta::REDIRECT, row::Stored},
        request::{KEY_MAX, Operation, Request, path_bytes},
        serve::log_error,
    },
    table::access::Website,
    task::Cx,
    view::View,
    visit::Visit,
};

const MOVED: u16 = 301;

/// The status of the redirect from a folder's name to the same path with a slash.
const FOUND: u16 = 302;

/// Header fields of an object that do not apply when it serves as an error page.
const OF_THE_OBJECT: [&str; 3] = ["etag", "last-modified", "accept-ranges"];

/// A request to a website.
pub(super) struct Visitor {
    /// The S3 call that reads the current object.
    call: Call,
    website: Website,
    /// The requested key: the decoded path without its first slash.
    asked: Vec<u8>,
    /// The requested host, with its port.
    host: String,
}

impl Visitor {
    pub(super) fn new(view: &Arc<View>, head: RequestHead, host: String, site: Site) -> Self {
        let Site { bucket, website } = site;
        let op = if head.method == "HEAD" { Operation::HeadObject } else { Operation::GetObject };
        let request = Request::read(head, &bucket.name, Vec::new(), op);
        let (view, bucket) = (Arc::clone(view), Some(bucket));
        let call = Call { view, request, signer: None, bucket, allowed: Allowed::Website };
        Self { call, website, asked: Vec::new(), host }
    }

    pub(super) async fn answer(mut self, cx: Cx, visit: &Visit) -> Response {
        match self.page(cx).await {
            Ok(response) => response,
            Err(error) => self.failed(cx, error, visit).await,
        }
    }

    async fn page(&mut self, cx: Cx) -> Result<Response, S3Error> {
        let (path, _) = self.call.request.head.path_and_query();
        self.asked = path_bytes(path)?.split_off(1);
        match rule::before(&self.website, &self.asked, &self.host) {
            Some(Action::Redirect { status, location }) => Ok(to(status, location)),
            Some(Action::Serve { status, key }) => self.instead(cx, status, key).await,
            None => self.shown(cx).await,
        }
    }

    /// Returns the object at the path.
    async fn shown(&mut self, cx: Cx) -> Result<Response, S3Error> {
        let key = self.document(self.asked.clone());
        let is_folder = key != self.asked;
        match self.object(cx, key).await {
            Err(error) if error.code == Code::NoSuchKey && !is_folder => {
                let index = self.document([&self.asked, &b"/"[..]].concat());
                if self.is_there(cx, index).await? { Ok(self.to_folder()) } else { Err(error) }
            }
            other => other,
        }
    }

    /// Returns another object, which a rule has selected.
    async fn instead(&mut self, cx: Cx, status: u16, key: Vec<u8>) -> Result<Response, S3Error> {
        if status >= 400 {
            self.call.request.unconditional();
        }
        let key = self.document(key);
        Ok(with_status(self.object(cx, key).await?, status))
    }

    /// The key of the object to serve: for a folder, its index document.
    fn document(&self, mut key: Vec<u8>) -> Vec<u8> {
        if key.is_empty() || key.ends_with(b"/") {
            key.extend_from_slice(self.website.index.as_bytes());
        }
        key
    }

    async fn object(&mut self, cx: Cx, key: Vec<u8>) -> Result<Response, S3Error> {
        if key.len() > KEY_MAX {
            return Err(S3Error::new(Code::KeyTooLongError, "The path is too long."));
        }
        self.call.request.key = Some(key);
        let answered = Box::pin(moving::run(cx, &self.call)).await;
        // A redirect has precedence over ranges and conditions.
        let elsewhere = match &answered {
            Ok(response) if response.head.status == 304 => self.elsewhere(cx).await?,
            Ok(response) => redirect_of(&response.head.headers),
            Err(error) if is_about_bytes(error) => self.elsewhere(cx).await?,
            Err(_) => None,
        };
        elsewhere.map_or(answered, |location| Ok(to(MOVED, location)))
    }

    /// The redirect of the object, if any.
    async fn elsewhere(&self, cx: Cx) -> Result<Option<Vec<u8>>, S3Error> {
        let stored = Box::pin(self.current(cx, self.call.target().key())).await?;
        let meta = stored.row.content.meta().expect("not a tombstone");
        Ok(redirect_of(&meta.headers))
    }

    /// Reads the row of an object, also while its bucket is resharded.
    async fn current(&self, cx: Cx, key: &[u8]) -> Result<Stored, S3Error> {
        let mut call = Cow::Borrowed(&self.call);
        loop {
            moving::wait(cx, &mut call, key).await?;
            let stored = get::current(cx, &call, &call.bucket().target(key), false).await;
            if moving::counts(cx, &mut call, key).await? {
                return stored;
            }
        }
    }

    async fn is_there(&self, cx: Cx, key: Vec<u8>) -> Result<bool, S3Error> {
        if key.len() > KEY_MAX {
            return Ok(false);
        }
        match Box::pin(self.current(cx, &key)).await {
            Ok(_) => Ok(true),
            Err(error) if error.code == Code::NoSuchKey => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Redirects to the same path with a trailing slash, so that relative links in the folder's index document work.
    fn to_folder(&self) -> Response {
        let (path, query) = self.call.request.head.path_and_query();
        // Browsers would read a path with two leading slashes as a host (RFC 3986, section 4.2).
        let same_host: &[u8] = if path.starts_with(b"//") { b"/." } else { b"" };
        let query = query.map(|query| [&b"?"[..], query].concat()).unwrap_or_default();
        to(FOUND, [same_host, path, b"/", &query].concat())
    }

    /// Handles an error: applies the matching rule, or returns an error page.
    async fn failed(mut self, cx: Cx, error: S3Error, visit: &Visit) -> Response {
        log_error(cx, &error, visit);
        let status = error.code.status();
        match rule::after(&self.website, &self.asked, status, &self.host) {
            Some(Action::Redirect { status, location }) => to(status, location),
            Some(Action::Serve { status, key }) => match self.instead(cx, status, key).await {
                Ok(response) => response,
                Err(error) => self.explained(cx, error, visit).await,
            },
            None => self.explained(cx, error, visit).await,
        }
    }

    /// Returns the website's own error page if possible, otherwise the built-in one.
    async fn explained(&mut self, cx: Cx, error: S3Error, visit: &Visit) -> Response {
        let status = error.code.status();
        let is_for = (400..500).contains(&status);
        let Some(document) = self.website.error.clone().filter(|_| is_for) else {
            return error_page(&error, None, visit);
        };
        self.call.request.unconditional();
        match self.object(cx, document.clone().into_bytes()).await {
            Ok(response) => tell(with_status(response, status), &error),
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

fn redirect_of<V: AsRef<[u8]>>(headers: &[(String, V)]) -> Option<Vec<u8>> {
    let found = headers.iter().find(|(name, _)| name == REDIRECT);
    found.map(|(_, location)| location.as_ref().to_vec())
}

/// Whether the object exists, but the range or a condition of the request failed.
fn is_about_bytes(error: &S3Error) -> bool {
    matches!(error.code, Code::InvalidRange | Code::PreconditionFailed)
}

fn to(status: u16, location: impl AsRef<[u8]>) -> Response {
    Response::empty(status).header("location", location)
}

/// Sets the status of an object that replaces another one or an error page. Redirects of the object stay.
fn with_status(mut response: Response, status: u16) -> Response {
    let head = &mut response.head;
    if head.status == 200 && status != 200 {
        head.status = status;
        head.headers.retain(|(name, _)| !OF_THE_OBJECT.contains(&name.as_str()));
    }
    response
}
