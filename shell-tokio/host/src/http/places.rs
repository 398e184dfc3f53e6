//! The places of [`Visitors`] and [`Downloads`], shared by all ports.

use std::{net::IpAddr, sync::Arc};

use mews_core::{
    daemon::{
        cuts,
        downloads::{DownloadId, Downloads},
        visitors::{VisitorKind, Visitors},
    },
    id::Tenant,
    time::Instant,
};

use super::connection::ConnectionHandle;
use crate::mutex::Mutex;

#[derive(Clone)]
pub struct VisitorLimiter(Arc<Mutex<Visitors<ConnectionHandle>>>);

impl VisitorLimiter {
    pub fn new(places: usize) -> Self {
        Self(Arc::new(Mutex::new(Visitors::new(places))))
    }

    /// At the limit, closes another visitor or returns `None`.
    pub fn take_place(
        &self,
        now: Instant,
        kind: VisitorKind,
        from: IpAddr,
        connection: ConnectionHandle,
    ) -> Option<VisitorPlace> {
        let activity = |other: &ConnectionHandle| other.idle.find_activity(now);
        let (id, replaced) = self.0.lock().take_place(kind, from, connection, activity)?;
        if let Some(replaced) = replaced {
            replaced.request_close(cuts::VISITOR_LIMIT);
        }
        Some(VisitorPlace { limiter: self.clone(), id })
    }
}

pub struct VisitorPlace {
    limiter: VisitorLimiter,
    id: u64,
}

impl Drop for VisitorPlace {
    fn drop(&mut self) {
        self.limiter.0.lock().release_place(self.id);
    }
}

#[derive(Clone)]
pub struct DownloadLimiter(Arc<Mutex<Downloads<ConnectionHandle>>>);

impl DownloadLimiter {
    pub fn new(places: usize) -> Self {
        Self(Arc::new(Mutex::new(Downloads::new(places))))
    }

    /// At the limit, closes a silent download or returns `None`.
    pub fn take_place(
        &self,
        now: Instant,
        tenant: Tenant,
        connection: ConnectionHandle,
    ) -> Option<DownloadPlace> {
        let silence = |other: &ConnectionHandle| other.idle.silent_time(now);
        let (id, replaced) = self.0.lock().take_place(tenant, connection, silence)?;
        if let Some(replaced) = replaced {
            replaced.request_close(cuts::DOWNLOAD_LIMIT);
        }
        Some(DownloadPlace { limiter: self.clone(), id })
    }

    pub fn count_taken_places(&self) -> usize {
        self.0.lock().count_taken_places()
    }
}

pub struct DownloadPlace {
    limiter: DownloadLimiter,
    id: DownloadId,
}

impl Drop for DownloadPlace {
    fn drop(&mut self) {
        self.limiter.0.lock().release_place(self.id);
    }
}
