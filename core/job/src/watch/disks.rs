//! Stores the errors of this node's disks, so that they survive a restart.

use mews_cluster::{effect::PeerError, node::control, task::Cx};
use mews_store::block::status::ErrorRecord;

use crate::{read_meta, save_meta};

/// The key of the [`ErrorRecord`] in [`Table::Meta`](mews_store::Table::Meta).
const ERRORS_KEY: &[u8] = b"disk-errors";

/// The first call of a process also gives the stored errors to the node.
pub(super) async fn store_errors(cx: &Cx) -> Result<(), PeerError> {
    let row = read_meta::<ErrorRecord>(cx, ERRORS_KEY).await?;
    let is_damaged = row == Some(None);
    if is_damaged {
        log::warn!("the stored counts of disk errors are damaged, and are replaced");
    }
    let stored = row.flatten().unwrap_or_default();
    let record = cx.ask(control::MergeDiskErrors(stored.clone())).await;
    if is_damaged || record != stored {
        save_meta(cx, ERRORS_KEY, &record).await?;
    }
    Ok(())
}

/// Forgets the errors of these directories.
pub async fn clear_disk_errors(cx: &Cx, paths: Vec<String>) -> Result<(), PeerError> {
    store_errors(cx).await?;
    cx.ask(control::ClearDiskErrors(paths)).await;
    store_errors(cx).await
}
