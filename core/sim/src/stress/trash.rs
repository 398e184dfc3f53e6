//! The checks of [`BOUNDS_TRASH`]. They weigh the stored rows, and trust no count of a node.

use std::time::Duration;

use mews_core::{
    store::{Snapshot, StoreError, Table, trash},
    table::key,
};

use super::Stress;
use crate::planted::BOUNDS_TRASH;

/// A full disk has room again after this time.
const EMPTYING_TIME_MAX: Duration = Duration::from_mins(20);
const CHECK_INTERVAL: Duration = Duration::from_secs(20);

impl Stress {
    pub(crate) fn check_trash_budgets(&self) -> Result<(), String> {
        let budget = self.plan.options.config.trash_budget;
        self.check_trash_weights(budget).map_err(|error| format!("{BOUNDS_TRASH}: {error}"))
    }

    /// Call when the trash is switched off, or has no room.
    pub(crate) fn wait_for_empty_trash(&mut self) -> Result<(), String> {
        self.wait_until(BOUNDS_TRASH, EMPTYING_TIME_MAX, CHECK_INTERVAL, |stress| {
            stress.check_trash_weights(0)
        })
    }

    fn check_trash_weights(&self, weight_max: u64) -> Result<(), String> {
        for host in self.cluster.hosts.iter().filter(|host| host.is_up()) {
            let weight = host.inspect(weigh_entries)?;
            if weight > weight_max {
                return Err(format!("host {} has {weight} bytes, not {weight_max}", host.number));
            }
        }
        Ok(())
    }
}

fn weigh_entries(rows: &dyn Snapshot) -> Result<u64, StoreError> {
    let end = key::after_prefix(trash::PREFIX);
    let mut cursor = rows.cursor(Table::Meta, trash::PREFIX, end.as_deref())?;
    let mut weight = 0;
    while cursor.advance()? {
        if !cursor.key().starts_with(trash::GAP_PREFIX) {
            weight += trash::weigh(cursor.key(), cursor.value().sound().unwrap_or_default());
        }
    }
    Ok(weight)
}
