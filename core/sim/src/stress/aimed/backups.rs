//! Copies a database at the moment at which its restore is most dangerous.

use mews_core::{
    id::NodeId,
    store::{Snapshot, StoreError, Table},
    table::{decode, upload::IntentRow},
};

use crate::{host::Host, stress::Stress};

impl Stress {
    /// Copies the database of a host that is writing an object, unless the run has its copy. After
    /// the restore, that host finds an intent of an earlier process.
    pub(super) fn back_up_open_intent(&mut self) {
        if self.has_lost_copy || self.cluster.hosts.iter().any(Host::has_backup) {
            return;
        }
        for host in &mut self.cluster.hosts {
            let Some((db, _)) = host.stores() else { continue };
            match db.read(|rows| has_open_intent(rows, host.node)) {
                Ok(true) => return host.back_up_database(),
                Ok(false) => {}
                Err(error) => self.clients.errors.push(format!("host {}: {error}", host.number)),
            }
        }
    }
}

pub(crate) fn has_open_intent(rows: &dyn Snapshot, writer: NodeId) -> Result<bool, StoreError> {
    let mut cursor = rows.cursor(Table::Intent, &[], None)?;
    while cursor.advance()? {
        let intent = decode(Table::Intent, cursor.value())?;
        if matches!(intent, IntentRow::Writing { node, .. } if node == writer) {
            return Ok(true);
        }
    }
    Ok(false)
}
