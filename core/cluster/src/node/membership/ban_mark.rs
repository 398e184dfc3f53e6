//! Keeps the [mark](BanMark) of this node's ban on its other disks, and enforces one whose keyring
//! is lost.

use std::time::Duration;

use bytes::Bytes;
use mews_base::{
    id::NodeId,
    time::{Instant, Now},
};

use crate::{
    effect::EffectId,
    node::{NodeEffect, effects::Effects},
    trust::{BanMark, KeyringFile, Secret},
};

/// The wait after a failed save.
const SAVE_RETRY_DELAY: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(in crate::node) struct MarkState {
    rpc_secret: Secret,
    /// The mark of a ban that the keyring lacks. Only its members may connect.
    pub(in crate::node) lost: Option<BanMark>,
    /// The mark that the disks should have.
    pub(in crate::node) encoded: Option<Bytes>,
    is_dirty: bool,
    saving: Option<EffectId>,
    retry_at: Instant,
}

impl MarkState {
    /// Each start saves the mark, because a disk may lack it, for example a new one.
    pub(in crate::node) fn load(saved: &[Vec<u8>], file: &KeyringFile, rpc_secret: Secret) -> Self {
        let lost = BanMark::find_lost(saved, file, rpc_secret);
        if lost.is_some() {
            log::warn!(
                "this node has lost its last ban. Until a member sends it again, only the nodes \
                 that the ban has kept can connect"
            );
        }
        let mut this = Self { rpc_secret, lost, ..Self::default() };
        this.follow_keyring(file);
        this
    }

    pub(super) fn locks_out(&self, node: NodeId) -> bool {
        self.lost.as_ref().is_some_and(|mark| mark.locks_out(node))
    }

    /// Call this after each change of the keyring.
    pub(super) fn follow_keyring(&mut self, file: &KeyringFile) {
        self.lost.take_if(|mark| !mark.is_ahead_of(file));
        let mark = self.lost.clone().or_else(|| BanMark::describe_file(file, self.rpc_secret));
        let encoded = mark.map(|mark| Bytes::from(mark.encode()));
        self.is_dirty |= encoded != self.encoded;
        self.encoded = encoded;
    }

    pub(super) fn save_if_due(&mut self, now: Now, effects: &mut Effects) {
        let is_due = self.is_dirty && self.saving.is_none() && self.retry_at <= now.mono;
        if is_due && let Some(bytes) = self.encoded.clone() {
            self.saving = Some(effects.push(NodeEffect::SaveBanMark { bytes }));
            self.is_dirty = false;
        }
    }

    /// Handles the end of a save. False if it was of another file.
    pub(super) fn handle_saved(
        &mut self,
        now: Now,
        save: EffectId,
        result: &Result<(), String>,
    ) -> bool {
        if self.saving.take_if(|id| *id == save).is_none() {
            return false;
        }
        if let Err(reason) = result {
            log::warn!("cannot record the ban in a data directory: {reason}; retrying");
            self.is_dirty = true;
            self.retry_at = now.mono.after(SAVE_RETRY_DELAY);
        }
        true
    }
}
