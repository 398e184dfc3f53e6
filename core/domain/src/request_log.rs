//! A request to one of the APIs: its ID, its log lines, its metrics and its entries in the history
//! and the trace.

use std::time::Duration;

use mews_base::{api::Api, secret::hide_signature, time::Instant};
use mews_cluster::{
    history::{self, Action, ActorKind, EntryKind, RequestFailure},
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

/// Adds a change to the history and to the log.
pub fn record_change(cx: &Cx, action: Action<'_>) {
    cx.record_action(action);
    let describe = || {
        let Action { operation, key, detail, failure, .. } = action;
        let bucket = cx.with_facts(|facts| match facts.bucket_id {
            Some(id) if facts.bucket.is_empty() => id.to_string(),
            Some(_) | None => facts.bucket.clone(),
        });
        let key = if key.is_empty() { String::new() } else { format!("{key:?}") };
        let parts = [operation, &bucket, &key, detail, failure].into_iter();
        parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
    };
    if action.kind == EntryKind::Change {
        log::info!(target: CHANGE_LOG, "{}", describe());
    } else {
        log::debug!(target: ACCESS_LOG, "{}", describe());
    }
}

/// A client that encodes the `?` of a presigned URL sends the query as a part of the path. Such a
/// request counts as unsigned, and can still succeed, for example as a redirect.
fn hide_signature_in_target(cx: &Cx) {
    cx.with_facts(|facts| {
        if !facts.is_verified || facts.failure.is_some() {
            facts.bucket = hide_signature(&facts.bucket);
            facts.key = hide_signature(&String::from_utf8_lossy(&facts.key)).into_bytes();
        }
    });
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
        log::debug!(
            target: ACCESS_LOG,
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
