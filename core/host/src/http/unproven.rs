//! [`UnprovenConnections`] connections, shared by the tasks that accept and serve them.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use mews_core::daemon::unproven::UnprovenConnections;

use crate::mutex::Mutex;

/// Admits new connections.
pub struct UnprovenLimiter<C>(Arc<Mutex<UnprovenConnections<C>>>);

impl<C> UnprovenLimiter<C> {
    /// Admits at most `max` unproven connections.
    pub fn new(max: usize) -> Self {
        Self(Arc::new(Mutex::new(UnprovenConnections::new(max))))
    }

    /// Admits a connection. Drop its entry once the connection has proven itself, or has ended. Also returns a
    /// connection to close, if there are too many.
    pub fn admit(&self, from: IpAddr, connection: C) -> (UnprovenEntry<C>, Option<C>) {
        let (id, closed) = self.0.lock().add(from, connection);
        (UnprovenEntry { all: Arc::clone(&self.0), id, proven: AtomicBool::new(false) }, closed)
    }
}

/// The entry of an unproven connection.
pub struct UnprovenEntry<C> {
    all: Arc<Mutex<UnprovenConnections<C>>>,
    id: u64,
    proven: AtomicBool,
}

impl<C> UnprovenEntry<C> {
    /// Marks the connection as proven. Repeated calls cost nothing.
    pub fn mark_proven(&self) {
        if !self.proven.swap(true, Ordering::Relaxed) {
            let connection = self.all.lock().remove(self.id);
            // Dropped without the lock, because that may run arbitrary code.
            drop(connection);
        }
    }
}

impl<C> Drop for UnprovenEntry<C> {
    fn drop(&mut self) {
        self.mark_proven();
    }
}
