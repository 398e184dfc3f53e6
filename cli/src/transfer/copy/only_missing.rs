//! The rules of the restore that `mews fix` runs after a loss of metadata.
//!
//! Any version in the cluster may be a client's decision after the loss, so a key is only written
//! if the cluster has no version of it at all. The preview names each key that it would write or
//! must leave alone. These lines are printed at once, because their number has no bound.

use super::{pair::SyncMode, worker::KeyWorker};
use crate::{
    terminal,
    transfer::{model::version::VersionInfo, plan::versions::VersionMatch},
};

/// Returns whether the versions that the cluster lacks may be appended. If not, the tally gets the
/// reason.
pub fn admit_key(
    worker: &mut KeyWorker<'_>,
    key: &str,
    source: &[VersionInfo],
    target: &[VersionInfo],
    found: &VersionMatch,
) -> bool {
    let (Some(original), Some(current)) = (source.last(), target.last()) else { return true };
    if found.first_missing == source.len() {
        return true;
    }
    if original.has_data_of(current) {
        worker.record_difference("without some of the backup's versions", key);
    } else if current.listed.is_marker {
        name_key(worker, "deleted", key);
        worker.record_difference("deleted in the cluster, not restored", key);
    } else {
        name_key(worker, "differs", key);
        worker.record_difference("with other contents than in the backup, not replaced", key);
    }
    false
}

/// Prints a line such as `missing: photos/cat.jpg`, but only in the preview.
pub fn name_key(worker: &KeyWorker<'_>, state: &str, key: &str) {
    if worker.mode == SyncMode::Preview {
        terminal::clear_status_line();
        terminal::print_message(&terminal::escape(&format!("{state}: {}/{key}", worker.pair.name)));
    }
}
