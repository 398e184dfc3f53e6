//! Checks that each acknowledged write has reached the webhook of its bucket.

use std::time::Duration;

use mews_core::store::{Snapshot, Table};

use super::Stress;
use crate::host::Host;

/// The time in which all events are delivered: a few turns of the replicas, and the pauses after
/// failures.
const DELIVERY_TIMEOUT: Duration = Duration::from_hours(1);

impl Stress {
    /// Waits until no event is queued, and compares those that were delivered with the acknowledged
    /// requests. Later ones are not checked, because disasters destroy disks.
    pub(super) fn check_events(&mut self) -> Result<(), String> {
        if !self.plan.emits_events() {
            return Ok(());
        }
        let has_events = |rows: &dyn Snapshot| rows.cursor(Table::Event, &[], None)?.advance();
        let waiting =
            |host: &&Host| host.stores().is_none_or(|(db, _)| db.read(has_events).unwrap_or(true));
        let every = Duration::from_secs(10);
        self.wait_until("events were not delivered", DELIVERY_TIMEOUT, every, |stress| {
            let waiting = stress.cluster.hosts.iter().find(waiting);
            waiting.map_or(Ok(()), |host| Err(format!("some wait on host {}", host.number)))
        })?;
        let notified = &self.cluster.world.webhook_events;
        let acknowledged = std::mem::take(&mut self.clients.acknowledged);
        let missing = acknowledged.iter().find(|(id, _)| !notified.contains(*id));
        if let Some((id, s3_op)) = missing {
            self.clients.errors.push(format!("{s3_op} ({id}) was acknowledged, and has no event"));
        }
        Ok(())
    }
}
