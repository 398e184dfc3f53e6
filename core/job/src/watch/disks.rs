//! Stores the errors of this node's disks, so that they survive a restart.

use mews_cluster::{effect::PeerError, node::control, task::Cx};
use mews_domain::meta::MetaRow;
use mews_store::{Stored, block::status::ErrorRecord, table::names::MetaKey};

use crate::report::note;

const ERRORS_ROW: MetaRow<ErrorRecord> = MetaRow::new(MetaKey::DiskErrors);

/// The first call of a process also gives the stored errors to the node.
pub(super) async fn store_errors(cx: &Cx) -> Result<(), PeerError> {
    let row = ERRORS_ROW.read(cx).await?;
    let is_damaged = row == Some(Stored::Damaged);
    if is_damaged {
        note!("the stored counts of disk errors are damaged, and are replaced");
    }
    let stored = row.and_then(Stored::sound).unwrap_or_default();
    let record = cx.ask(control::MergeDiskErrors(stored.clone())).await;
    if is_damaged || record != stored {
        ERRORS_ROW.save(cx, &record).await?;
    }
    Ok(())
}

/// Forgets the errors of these directories.
pub async fn clear_disk_errors(cx: &Cx, paths: Vec<String>) -> Result<(), PeerError> {
    store_errors(cx).await?;
    cx.ask(control::ClearDiskErrors(paths)).await;
    store_errors(cx).await
}
