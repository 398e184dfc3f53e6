//! [`Visitors`], shared by all ports.

use std::sync::Arc;

use mews_core::{
    daemon::{
        setup::max_unproven,
        visitors::{VisitorAdmission, Visitors},
    },
    time::Instant,
};

use super::{request_client::ConnectionHandle, unproven::UnprovenLimiter};
use crate::mutex::Mutex;

type SharedVisitors = Arc<Mutex<Visitors<ConnectionHandle>>>;

pub struct VisitorLimiter {
    visitors: SharedVisitors,
    /// The connections of the ports for websites. Idle ones of one port also yield to the newcomers of the other.
    pub unproven: UnprovenLimiter<ConnectionHandle>,
}

impl VisitorLimiter {
    pub fn new(places: usize) -> Self {
        Self {
            visitors: Arc::new(Mutex::new(Visitors::new(places))),
            unproven: UnprovenLimiter::new(max_unproven(places)),
        }
    }

    /// A place for a connection to websites or, on the port of the S3 API, for one request.
    pub fn take_place(&self, now: Instant) -> Option<VisitorPlace> {
        let admission = self.visitors.lock().take_place(|it| it.idle.silent_time(now));
        match admission {
            VisitorAdmission::Admitted => {}
            VisitorAdmission::Replacing(silent) => silent.close.notify_one(),
            VisitorAdmission::Refused => return None,
        }
        Some(VisitorPlace(Arc::clone(&self.visitors)))
    }

    pub fn begin_download(
        &self,
        connection: ConnectionHandle,
        has_place: bool,
    ) -> AnonymousDownload {
        let id = self.visitors.lock().begin_download(connection, has_place);
        AnonymousDownload { visitors: Arc::clone(&self.visitors), id }
    }

    /// See [`Visitors::evict_download`].
    pub fn evict_download(&self, now: Instant) {
        let silent = self.visitors.lock().evict_download(|it| it.idle.silent_time(now));
        if let Some(silent) = silent {
            silent.close.notify_one();
        }
    }
}

pub struct VisitorPlace(SharedVisitors);

impl Drop for VisitorPlace {
    fn drop(&mut self) {
        self.0.lock().release_place();
    }
}

/// Lets newcomers replace a download, until this is dropped.
pub struct AnonymousDownload {
    visitors: SharedVisitors,
    id: u64,
}

impl Drop for AnonymousDownload {
    fn drop(&mut self) {
        self.visitors.lock().end_download(self.id);
    }
}
