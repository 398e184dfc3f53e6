//! [`UnprovenConnections`] connections, shared by the tasks that accept and serve them.

use std::{net::IpAddr, sync::Arc, time::Duration};

use mews_core::{daemon::unproven::UnprovenConnections, id::Tenant};

use crate::mutex::Mutex;

/// Admits new connections.
pub struct UnprovenLimiter<C>(Arc<Mutex<UnprovenConnections<C>>>);

impl<C> UnprovenLimiter<C> {
    /// Admits at most `max` unproven connections.
    pub fn new(max: usize) -> Self {
        Self(Arc::new(Mutex::new(UnprovenConnections::new(max))))
    }

    /// The same for a port with so many connections, which tenants share.
    pub fn with_shares(max: usize, connections: usize) -> Self {
        Self(Arc::new(Mutex::new(UnprovenConnections::new(max).with_shares(connections))))
    }

    /// See [`UnprovenConnections::evict_idle`].
    pub fn evict_idle(
        &self,
        places: usize,
        idle_min: Duration,
        idle_time: impl Fn(&C) -> Duration,
    ) -> Option<C> {
        self.0.lock().evict_idle(places, idle_min, idle_time)
    }

    /// Admits a connection. Drop its entry once the connection has proven itself, or has ended.
    /// Also returns a connection to close, if there are too many: see [`UnprovenConnections::add`].
    pub fn admit(
        &self,
        from: IpAddr,
        connection: C,
        stall_time: impl Fn(&C) -> Duration,
    ) -> (UnprovenEntry<C>, Option<C>) {
        let (id, closed) = self.0.lock().add(from, connection, stall_time);
        (UnprovenEntry { all: Arc::clone(&self.0), id }, closed)
    }
}

/// The entry of an unproven connection.
pub struct UnprovenEntry<C> {
    all: Arc<Mutex<UnprovenConnections<C>>>,
    id: u64,
}

impl<C> UnprovenEntry<C> {
    /// Marks the connection as proven, within the tenant's share. The first tenant keeps it.
    pub fn mark_proven(&self, tenant: Tenant) {
        self.all.lock().prove(self.id, tenant);
    }
}

impl<C> Drop for UnprovenEntry<C> {
    fn drop(&mut self) {
        let connection = self.all.lock().remove(self.id);
        // Dropped without the lock, because that may run arbitrary code.
        drop(connection);
    }
}
