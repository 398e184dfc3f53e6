//! A request to one of the APIs: its ID, its log lines, its metrics and its entries in the history
//! and the trace.

use std::time::Duration;

use log::Level;
use mews_base::{api::Api, secret::hide_signature, time::Instant};
use mews_cluster::{
    history::{self, Action, ActorKind, EntryKind, RequestFacts, RequestFailure},
    task::Cx,
    trace::RequestOutcome,
};
use mews_http::RequestHead;

use crate::client::format_client;

/// The log target of the access log.
pub const ACCESS_LOG: &str = "access";

/// The log target of refused and failed requests. Logs one line per `kind` and minute, or all at
/// the level `debug`.
pub const REFUSED_LOG: &str = "refused";

/// The log target of changes of buckets, and by the Admin API.
const CHANGE_LOG: &str = "changes";

/// The log fields that name objects. Clients choose their values, so a line of text quotes them.
pub const QUOTED_FIELDS: [&str; 3] = ["bucket", "object", "source"];

/// The log fields of a request's facts. A line omits those that are `None`.
struct AuditFields {
    bucket: Option<String>,
    object: Option<String>,
    source: Option<String>,
    previous_secret: Option<bool>,
}

impl AuditFields {
    fn from_facts(facts: &RequestFacts) -> Self {
        let bucket = if facts.bucket.is_empty() {
            facts.bucket_id.map(|id| id.to_string())
        } else {
            Some(facts.bucket.clone())
        };
        let object = String::from_utf8_lossy(&facts.key);
        Self {
            bucket,
            object: if object.is_empty() { None } else { Some(object.into_owned()) },
            source: facts.source.as_ref().map(|source| source.format_path()),
            previous_secret: if facts.has_previous_secret { Some(true) } else { None },
        }
    }
}

/// Adds a change to the history and to the log.
pub fn record_change(cx: &Cx, action: Action<'_>) {
    cx.record_action(action);
    let Action { kind, operation, key, detail, failure } = action;
    let (target, level) = if kind == EntryKind::Change {
        (CHANGE_LOG, Level::Info)
    } else {
        (ACCESS_LOG, Level::Debug)
    };
    if !log::log_enabled!(target: target, level) {
        return;
    }
    let AuditFields { bucket, previous_secret, .. } =
        cx.with_facts(|facts| AuditFields::from_facts(facts));
    // The facts have one key, but a batch deletes many.
    let object = if key.is_empty() { None } else { Some(key) };
    let quoted_key = object.map_or_default(|key| format!("{key:?}"));
    let parts = [operation, bucket.as_deref().unwrap_or_default(), &quoted_key, detail, failure];
    let parts = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty()));
    log::log!(
        target: target, level, bucket = bucket.as_deref(), object, previous_secret;
        "{}", parts.join(" ")
    );
}

/// Logs that the request has revealed the secret of an access key.
pub fn log_shown_secret(key_id: &str) {
    log::debug!(target: ACCESS_LOG, "showed the secret of access key {key_id}");
}

/// A client that encodes the `?` of a presigned URL sends the query as a part of the path. Such a
/// request counts as unsigned, and can still succeed, for example as a redirect.
fn hide_signature_in_target(cx: &Cx) {
    cx.with_facts(|facts| {
        if !facts.is_verified || facts.failure.is_some() {
            hide_signature_in_names(&mut facts.bucket, &mut facts.key);
            if let Some(source) = &mut facts.source {
                hide_signature_in_names(&mut source.bucket, &mut source.key);
            }
        }
    });
}

fn hide_signature_in_names(bucket: &mut String, key: &mut Vec<u8>) {
    *bucket = hide_signature(bucket);
    *key = hide_signature(&String::from_utf8_lossy(key)).into_bytes();
}

fn record_slow_request(cx: &Cx, operation: &str, status: u16, elapsed: Duration) {
    let key = &cx.with_facts(|facts| String::from_utf8_lossy(&facts.key).into_owned());
    let failure = &if status >= 400 { format!("status {status}") } else { String::new() };
    let detail = &cx.report_slowness(elapsed);
    cx.record_action(Action { kind: EntryKind::Slow, operation, key, detail, failure });
}

fn trace_request(cx: &Cx, outcome: RequestOutcome, is_aborted: bool) {
    let has_access_key = cx.with_facts(|facts| {
        if is_aborted || outcome.status >= 400 {
            let code = if is_aborted { "BrokenOff" } else { "Failed" };
            facts.failure.get_or_insert_with(|| RequestFailure::with_reason(code, ""));
        }
        facts.actor == ActorKind::Client && !facts.actor_id.is_empty()
    });
    // An access key that signs in to the console is in use, too.
    if outcome.api != Api::Admin || has_access_key {
        cx.trace_request(outcome);
    }
}

#[derive(Debug)]
pub struct RequestLog {
    /// The request ID, which the response and all log lines contain.
    pub id: String,
    /// As sent.
    pub method: String,
    /// As sent, but without the query: that of a presigned URL contains its signature.
    pub path: String,
    /// Replaces the operation in the trace, if that of the metrics stands for several.
    pub traced_operation: Option<&'static str>,
    /// The requested host, for APIs where it selects the resource.
    host: String,
    peer: String,
    began: Instant,
}

impl RequestLog {
    /// Begins a request. From now on, all log lines of the task contain its ID and its client.
    pub fn begin(cx: &Cx, head: &RequestHead) -> Self {
        cx.with_facts(|facts| facts.client = format_client(head, &cx.view().config));
        Self {
            id: cx.request_id().to_text(),
            method: head.method.clone(),
            path: String::from_utf8_lossy(head.path_and_query().0).into_owned(),
            traced_operation: None,
            host: String::new(),
            peer: head.peer.clone(),
            began: cx.now().mono,
        }
    }

    /// Adds the host to the log line.
    #[must_use]
    pub fn with_host(mut self, host: &str) -> Self {
        host.clone_into(&mut self.host);
        self
    }

    /// Ends a request whose response had this status. `is_aborted`: the response was aborted
    /// midway.
    pub fn end(self, cx: &Cx, api: Api, operation: &'static str, status: u16, is_aborted: bool) {
        let view = cx.view();
        let elapsed = cx.now().mono.since(self.began);
        let moved = cx.transferred();
        let bucket = cx.with_facts(|facts| facts.bucket_id).map(|id| view.metrics.bucket(id));
        if let Some(bucket) = bucket {
            bucket.requests.increment();
            bucket.received.add(moved.received);
            bucket.sent.add(moved.sent);
        }
        hide_signature_in_target(cx);
        // Calls of the Admin API may take long by design. A denied request may name a key that is
        // not its sender's.
        if history::is_slow(elapsed, moved.received + moved.sent)
            && (api != Api::Admin || bucket.is_some())
            && status != 403
            && (api != Api::S3 || cx.with_facts(|it| it.is_verified || it.actor_id.is_empty()))
        {
            record_slow_request(cx, operation, status, elapsed);
        }
        let traced = self.traced_operation.unwrap_or(operation);
        trace_request(cx, RequestOutcome { api, operation: traced, status }, is_aborted);
        let api = match api {
            Api::S3 => &view.metrics.s3,
            Api::Web => &view.metrics.web,
            Api::Admin => &view.metrics.admin,
        };
        api.record_response(operation, status, elapsed);
        api.received.add(moved.received);
        api.sent.add(moved.sent);
        if !log::log_enabled!(target: ACCESS_LOG, Level::Debug) {
            return;
        }
        let AuditFields { bucket, object, source, previous_secret } =
            cx.with_facts(|facts| AuditFields::from_facts(facts));
        log::debug!(
            target: ACCESS_LOG,
            bucket = bucket.as_deref(),
            object = object.as_deref(),
            source = source.as_deref(),
            previous_secret,
            operation = operation,
            status = status,
            millis = elapsed.as_secs_f64() * 1000.0,
            received = moved.received,
            sent = moved.sent,
            peer = self.peer.as_str();
            "{} {}{} {status}{}", self.method, self.host, hide_signature(&self.path),
            if is_aborted { ", broken off" } else { "" }
        );
    }
}
