//! Refuses the start of a stranger with the disks or the snapshot of a node that has known a ban.

use mews_base::id::NodeId;
use mews_cluster::{
    node::SavedState,
    trust::{BanMark, KeyringFile, Secret},
};

use crate::startup::StartupError;

/// Call this before the node starts. A member that has lost its ban passes: it gets that again from
/// the others. They would refuse any other node, which could only reach the thief.
pub fn check_lost_ban(
    node: NodeId,
    saved: &SavedState,
    rpc_secret: Secret,
) -> Result<(), StartupError> {
    let file = saved.keyring.as_deref().map(KeyringFile::decode).transpose();
    let file = file.map_err(StartupError::explained)?.unwrap_or_default();
    let lost = BanMark::find_lost(&saved.ban_marks, &file, rpc_secret);
    if !lost.is_some_and(|mark| mark.locks_out(node)) {
        return Ok(());
    }
    Err(StartupError::LostBan)
}
