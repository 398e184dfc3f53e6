//! Objects for the web console: requests of the S3 API below `/s3/BUCKET_ID`, authorized by a token
//! instead of a signature. Requests that are signed with an access key name their bucket instead;
//! see [`key_session`].
//!
//! The key is a query parameter, because browsers normalise paths such as `a/../b`. Browsers
//! request images, videos and downloads without headers of the page, so these URLs carry a
//! [`ticket`].
//!
//! Backups and restores use `/backup/BUCKET_ID` in the same way. There, only tokens count, and the
//! bucket's policy does not.
//!
//! The writers of a bucket choose the content of its objects. So no response may run as a page of
//! this origin, where the operator's token is.

use std::sync::Arc;

use mews_base::{api::Api, id::BucketId};
use mews_cluster::{task::Cx, view::View};
use mews_domain::request_log::RequestLog;
use mews_http::{RequestHead, ResponseHead};
use mews_s3::{
    auth::canonical,
    call::Response,
    early_answer::{AnswerState, Handled, run_with_keep_alive},
    error::{Code, S3Error},
    operator::{self, OperatorGrant},
    request::{self, Operation, Request, Requirement},
    serve::answer::{error_response, send_response, trace_error},
};
use mews_store::table::access::Permissions;
use percent_encoding::percent_decode;

use crate::{
    auth::Tokens,
    authorize::{
        BACKUP_SCOPE, READ_OBJECTS, READ_OR_WRITE_OBJECTS, WRITE_OBJECTS, authorize_request,
    },
    error::AdminError,
    history::change::set_actor,
    key_session,
    ticket::{self, TicketSubject},
};

/// The paths below which this API serves requests of the S3 API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObjectPath {
    Console,
    Backup,
}

impl ObjectPath {
    /// The path of a request, if it is one of these and enabled.
    pub(super) fn find(view: &View, head: &RequestHead) -> Option<Self> {
        let mut enabled =
            view.config.console.then_some(Self::Console).into_iter().chain([Self::Backup]);
        enabled.find(|path| head.target.starts_with(path.prefix().as_bytes()))
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Console => "/s3/",
            Self::Backup => "/backup/",
        }
    }

    /// Its name in metrics and logs.
    fn operation(self) -> &'static str {
        match self {
            Self::Console => "Objects",
            Self::Backup => "BackupObjects",
        }
    }
}

/// Header fields that mean something else to the S3 API than to this one.
const STRIPPED_HEADERS: [&str; 5] =
    ["authorization", "cookie", "host", "origin", "x-forwarded-host"];

/// Serves a request to an object or to a bucket. Errors are XML documents, as in the S3 API.
pub(super) async fn serve(cx: &Cx, path: ObjectPath, head: RequestHead, tokens: Arc<Tokens>) {
    let mut visit = RequestLog::begin(cx, &head);
    visit.path = mews_base::secret::hide_secrets(&visit.path, |_| false);
    let request = Box::pin(handle_request(cx, path, head, &tokens, &mut visit.traced_operation));
    let Handled { result, answer } = run_with_keep_alive(cx, request, sandbox_response).await;
    let response = match result {
        Ok(response) => response,
        Err(error) => {
            // A browser shows nothing of a broken response, so only the log has its cause.
            let level =
                if answer == AnswerState::Broken { log::Level::Info } else { log::Level::Debug };
            log::log!(level, "{} {}: {}", visit.method, visit.path, error.code.name());
            trace_error(cx, &error);
            error_response(&error, &visit, "")
        }
    };
    // A HEAD response has no body that could run, so it keeps the stored content type.
    let is_head = visit.method == "HEAD";
    let head = if is_head { response.head } else { sandbox_response(response.head) };
    let response = Response { head, ..response };
    let status = response.head.status;
    let is_aborted = match answer {
        AnswerState::Unsent => send_response(cx, &visit, response).await,
        AnswerState::Complete => false,
        AnswerState::Broken => true,
    };
    visit.end(cx, Api::Admin, path.operation(), status, is_aborted);
}

async fn handle_request(
    cx: &Cx,
    path: ObjectPath,
    head: RequestHead,
    tokens: &Tokens,
    traced_operation: &mut Option<&'static str>,
) -> Result<Response, S3Error> {
    let authorization = head.get("authorization").map(<[u8]>::to_vec);
    let ObjectTarget { bucket, ticket, head } = ObjectTarget::parse(path, head);
    let is_backup = path == ObjectPath::Backup;
    if !is_backup && key_session::is_signed(&head, authorization.as_deref()) {
        return key_session::handle_request(cx, head, authorization, traced_operation).await;
    }
    let bucket = BucketId::from_hex(&bucket).ok_or_else(|| {
        let message = format!("The path must be {} and the ID of a bucket.", path.prefix());
        S3Error::new(Code::NoSuchBucket, message)
    })?;
    let request = request::parse_unchecked(head, &cx.view().config)?;
    let denied = |error: AdminError| match error.status {
        403 => S3Error::new(Code::AccessDenied, error.message),
        _ => S3Error::new(Code::ServiceUnavailable, error.message),
    };
    let permissions = match ticket {
        Some(_) if is_backup => {
            return Err(S3Error::new(Code::AccessDenied, "This path needs a token, not a ticket."));
        }
        Some(ticket) if is_read(&request) => {
            let subject = TicketSubject::of(bucket, &request);
            let principal = ticket::check(cx, tokens, &ticket, &subject).await.map_err(denied)?;
            set_actor(cx, &principal).await;
            Permissions { read: true, ..Permissions::default() }
        }
        Some(_) => return Err(S3Error::new(Code::AccessDenied, "A ticket only reads its object.")),
        None => {
            let scope = required_scope(path, &request);
            let principal = authorize_request(cx, tokens, authorization.as_deref(), scope).await;
            let principal = principal.map_err(denied)?;
            set_actor(cx, &principal).await;
            let owner = principal.has_full_access();
            let read = is_backup || principal.covers(READ_OBJECTS);
            Permissions { read, write: principal.covers(WRITE_OBJECTS), owner }
        }
    };
    let grant = OperatorGrant { permissions, ignores_policy: is_backup };
    operator::handle_request(cx, bucket, grant, request).await
}

fn is_read(request: &Request) -> bool {
    matches!(request.op, Operation::GetObject | Operation::HeadObject)
}

/// The name that the scope of a token must contain. For settings of buckets, only `*` does: no
/// other scope can contain the names of S3's operations.
fn required_scope(path: ObjectPath, request: &Request) -> &'static str {
    let op = request.op;
    if path == ObjectPath::Backup {
        return if is_read(request) { BACKUP_SCOPE } else { op.name() };
    }
    match op.needs() {
        Requirement::Signature | Requirement::CreateBucket | Requirement::Owner => op.name(),
        Requirement::Any | Requirement::ReadOrWrite => READ_OR_WRITE_OBJECTS,
        Requirement::Read => READ_OBJECTS,
        Requirement::Write => WRITE_OBJECTS,
    }
}

/// The parts of a target `/s3/BUCKET?key=KEY&...`.
struct ObjectTarget {
    /// An ID or a name, as in the path.
    bucket: String,
    ticket: Option<Vec<u8>>,
    /// The request as the S3 API expects it.
    head: RequestHead,
}

impl ObjectTarget {
    fn parse(below: ObjectPath, mut head: RequestHead) -> Self {
        let (path, query) = head.path_and_query();
        let bucket = String::from_utf8_lossy(&path[below.prefix().len()..]).into_owned();
        let mut key = None;
        let mut ticket = None;
        let mut rest = Vec::new();
        for pair in query.unwrap_or_default().split(|byte| *byte == b'&') {
            let value = |name: &[u8]| {
                let value = pair.strip_prefix(name)?.strip_prefix(b"=")?;
                Some(percent_decode(value).collect::<Vec<u8>>())
            };
            if let Some(value) = value(b"key") {
                key = Some(value);
            } else if let Some(value) = value(b"ticket") {
                ticket = Some(value);
            } else if !pair.is_empty() {
                rest.push(pair);
            }
        }
        let mut target = format!("/{bucket}");
        if let Some(key) = &key {
            target.push('/');
            canonical::uri_encode(&mut target, key, false);
        }
        let rest = rest.join(&b'&');
        head.target = match rest.is_empty() {
            true => target.into_bytes(),
            false => [target.as_bytes(), b"?", &rest].concat(),
        };
        head.headers.retain(|(name, _)| !STRIPPED_HEADERS.contains(&name.as_str()));
        Self { bucket, ticket, head }
    }
}

/// Images that browsers show without running anything.
const SAFE_IMAGE_TYPES: [&str; 5] = ["png", "jpeg", "gif", "webp", "avif"];

/// The type under which a browser gets an object: media and plain text. `None` for everything else.
fn safe_content_type(stored: &[u8]) -> Option<String> {
    let stored = std::str::from_utf8(stored).ok()?.to_ascii_lowercase();
    let essence = stored.split(';').next().unwrap_or_default().trim();
    let (kind, subtype) = essence.split_once('/')?;
    // Rejects lists such as `video/x,text/html`: a browser may use another entry.
    let is_plain = subtype.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.+".contains(&b));
    match kind {
        "image" if SAFE_IMAGE_TYPES.contains(&subtype) => Some(essence.to_owned()),
        "audio" | "video" if is_plain && !subtype.ends_with("xml") => Some(essence.to_owned()),
        "text" => Some("text/plain; charset=utf-8".to_owned()),
        "application" if subtype == "json" => Some("text/plain; charset=utf-8".to_owned()),
        _ => None,
    }
}

/// Makes a response harmless: a browser shows media and plain text, and downloads everything else.
fn sandbox_response(mut head: ResponseHead) -> ResponseHead {
    // Only objects have `last-modified`; XML responses of the S3 API do not.
    let is_object = head.headers.iter().any(|(name, _)| name == "last-modified");
    let take = |head: &mut ResponseHead, name: &str| {
        let at = head.headers.iter().position(|(other, _)| other == name)?;
        Some(head.headers.remove(at).1)
    };
    take(&mut head, "cache-control");
    let stored = take(&mut head, "content-type").unwrap_or_default();
    let disposition = take(&mut head, "content-disposition").unwrap_or_default();
    let shown = if is_object {
        safe_content_type(&stored)
    } else {
        Some(String::from_utf8_lossy(&stored).into_owned())
    };
    let is_attached = disposition
        .split(|b| *b == b';')
        .next()
        .is_some_and(|kind| kind.trim_ascii().eq_ignore_ascii_case(b"attachment"));
    if is_attached {
        head = head.header("content-disposition", disposition);
    } else if shown.is_none() {
        head = head.header("content-disposition", "attachment");
    }
    head.header("content-type", shown.as_deref().unwrap_or("application/octet-stream"))
        .header("content-security-policy", "sandbox; default-src 'none'")
        .header("x-content-type-options", "nosniff")
        .header("cache-control", "no-store")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn request_head(target: &str) -> RequestHead {
        let header = |name: &str| (name.to_owned(), Bytes::from_static(b"x"));
        RequestHead {
            method: "GET".to_owned(),
            target: target.as_bytes().to_vec(),
            headers: ["host", "origin", "authorization", "range"].map(header).to_vec(),
            body_len: Some(0),
            peer: String::new(),
            is_secure: false,
            is_http_1_0: false,
        }
    }

    #[test]
    fn object_key_is_taken_from_the_query() {
        let id = "0b".repeat(16);
        let path = format!("/s3/{id}?list-type=2&key=a%2F..%2Fb%20%26c&prefix=x%2F&ticket=1.2");
        let target = ObjectTarget::parse(ObjectPath::Console, request_head(&path));
        let expected = format!("/{id}/a%2F..%2Fb%20%26c?list-type=2&prefix=x%2F");
        assert_eq!(String::from_utf8(target.head.target), Ok(expected));
        assert_eq!(target.ticket.as_deref(), Some(&b"1.2"[..]));
        let kept: Vec<_> = target.head.headers.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(kept, ["range"]);
    }

    #[test]
    fn active_content_is_served_as_text_or_attachment() {
        let of = |kind: &str, disposition: &str| {
            let head = ResponseHead::new(200, 1).header("content-type", kind);
            let head = head.header("last-modified", "Thu, 24 Dec 2026 00:00:00 GMT");
            let head = match disposition {
                "" => head,
                _ => head.header("content-disposition", disposition),
            };
            let head = sandbox_response(head);
            let get = |name: &str| {
                let mut found = head.headers.iter().filter(|(other, _)| other == name);
                let value = found.next().map(|(_, v)| String::from_utf8_lossy(v).into_owned());
                assert!(found.next().is_none(), "two {name}");
                value.unwrap_or_default()
            };
            assert!(get("content-security-policy").starts_with("sandbox"));
            (get("content-type"), get("content-disposition"))
        };
        let shown = |kind: &str| (kind.to_owned(), String::new());
        let attached = ("application/octet-stream".to_owned(), "attachment".to_owned());
        let text = "text/plain; charset=utf-8";
        assert_eq!(of("image/png", "inline"), shown("image/png"));
        assert_eq!(of("Text/HTML", ""), shown(text));
        assert_eq!(of("text/javascript", "inline; filename=a"), shown(text));
        assert_eq!(of("Video/MP4; codecs=x", ""), shown("video/mp4"));
        let pages =
            ["image/svg+xml", "application/pdf", "image/png, text/html", "video/x,text/html"];
        for kind in pages.into_iter().chain(["audio/x+xml", "application/javascript", "x", ""]) {
            assert_eq!(of(kind, "inline"), attached, "{kind}");
            assert_eq!(of(kind, "attachment=x").1, "attachment", "{kind}");
        }
        let named = "attachment; filename=a.png";
        assert_eq!(of("image/png", named), ("image/png".to_owned(), named.to_owned()));
    }
}
