//! Closes a client's connection from outside, and passes the reason of a cut to the trace.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use mews_core::{daemon::visitors::Activity, http::reject::Reject, time::Instant};
use tokio::sync::Notify;

use super::timed_stream::IdleTracker;
use crate::mutex::Mutex;

/// Lets a limiter choose a connection to close.
#[derive(Clone)]
pub struct ConnectionHandle {
    close: Arc<CloseSignal>,
    pub(super) idle: IdleTracker,
}

#[derive(Default)]
struct CloseSignal {
    reason: OnceLock<Reject>,
    requested: Notify,
    is_counted: AtomicBool,
}

impl ConnectionHandle {
    pub fn new(now: Instant) -> Self {
        Self { close: Arc::default(), idle: IdleTracker::new(now) }
    }

    /// The first reason counts.
    pub fn request_close(&self, reason: Reject) {
        self.close.reason.get_or_init(|| reason);
        self.close.requested.notify_one();
    }

    /// Returns true only at the first call, so that the metric counts a connection once.
    pub fn mark_counted(&self) -> bool {
        !self.close.is_counted.swap(true, Ordering::Relaxed)
    }

    pub async fn wait_for_close_request(&self) -> Reject {
        self.close.requested.notified().await;
        *self.close.reason.get().expect("set before the notification")
    }
}

/// The reason for which the node has cut a connection, until the trace has it. A running request
/// puts the reason into its own entry, which names the key and the object.
#[derive(Default)]
pub struct PendingCut(Mutex<CutState>);

#[derive(Default)]
struct CutState {
    running_requests: usize,
    reason: Option<Reject>,
}

impl PendingCut {
    /// Returns false for an idle connection, whose client loses nothing.
    pub fn record_reason(&self, activity: Activity, reason: Reject) -> bool {
        let is_cut = !matches!(activity, Activity::Idle(_));
        if is_cut {
            self.0.lock().reason = Some(reason);
        }
        is_cut
    }

    pub fn begin_request(&self) {
        self.0.lock().running_requests += 1;
    }

    /// Returns the reason for the request's entry.
    pub fn end_request(&self) -> Option<Reject> {
        let mut state = self.0.lock();
        state.running_requests -= 1;
        state.reason.take()
    }

    /// Returns the reason if no request will trace it.
    pub fn end_connection(&self) -> Option<Reject> {
        let mut state = self.0.lock();
        if state.running_requests == 0 { state.reason.take() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use mews_core::daemon::cuts::WRITE_TIMEOUT;

    use super::*;

    #[test]
    fn cut_is_traced_once_and_by_the_running_request_if_there_is_one() {
        let cut = PendingCut::default();
        cut.begin_request();
        cut.record_reason(Activity::Busy, WRITE_TIMEOUT);
        let traced = [cut.end_connection(), cut.end_request(), cut.end_connection()];
        assert_eq!(traced, [None, Some(WRITE_TIMEOUT), None]);
        cut.record_reason(Activity::Busy, WRITE_TIMEOUT);
        assert_eq!(cut.end_connection(), Some(WRITE_TIMEOUT));
    }
}
