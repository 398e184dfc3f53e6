//! A request to one of the APIs: its ID, its log lines and its metrics.

use mews_base::{metrics::ApiMetrics, time::Instant};
use mews_cluster::task::Cx;
use mews_http::RequestHead;

/// The log target of the access log.
pub const ACCESS_LOG: &str = "access";

/// The log target of refused and failed requests. Logs one line per `kind` and minute, or all at the level `debug`.
pub const REFUSED_LOG: &str = "refused";

#[derive(Debug)]
pub struct RequestLog {
    /// The request ID, which the response and all log lines contain.
    pub id: String,
    /// As sent.
    pub method: String,
    /// As sent, but without the query: that of a presigned URL contains its signature.
    pub path: String,
    /// The requested host, for APIs where it selects the resource.
    host: String,
    peer: String,
    began: Instant,
}

impl RequestLog {
    /// Begins a request. From now on, all log lines of the task contain its ID.
    pub fn begin(cx: Cx, head: &RequestHead) -> Self {
        Self {
            id: cx.request_id().to_text(),
            method: head.method.clone(),
            path: String::from_utf8_lossy(head.path_and_query().0).into_owned(),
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

    /// Ends a request whose response had this status. `is_aborted`: the response was aborted midway.
    pub fn end(
        self,
        cx: Cx,
        api: &ApiMetrics,
        operation: &'static str,
        status: u16,
        is_aborted: bool,
    ) {
        let elapsed = cx.now().mono.since(self.began);
        let moved = cx.transferred();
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
            "{} {}{} {status}{}", self.method, self.host, self.path, if is_aborted { ", broken off" } else { "" }
        );
    }
}
