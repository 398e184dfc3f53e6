//! Keeps this node's keyring: enforces, saves and gossips it.

use std::time::Duration;

use mews_base::{
    id::{Hash, NodeId},
    time::{Instant, Now},
};

use super::Membership;
use crate::{
    effect::EffectId,
    node::{NodeEffect, StateFile, effects::Effects, gossip::Gossip},
    trust::{Keyring, KeyringFile},
};

/// The wait after a failed save.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(in crate::node) struct KeyringState {
    /// In force even before it is saved, so that a full disk does not keep a thief connected.
    file: KeyringFile,
    pub(super) digest: Option<Hash>,
    is_dirty: bool,
    saving: Option<(EffectId, Keyring)>,
    retry_at: Instant,
    /// The view may lack an encryption key.
    pub(in crate::node) has_news: bool,
}

impl KeyringState {
    pub(in crate::node) fn new(me: NodeId, mut file: KeyringFile) -> Self {
        file.keyring.record_saved(me, &file.keyring.clone());
        Self { digest: file.keyring.digest(), file, has_news: true, ..Self::default() }
    }

    pub(in crate::node) fn file(&self) -> &KeyringFile {
        &self.file
    }

    pub(in crate::node) fn is_saved(&self) -> bool {
        !self.is_dirty && self.saving.is_none()
    }

    pub(super) fn save_if_due(&mut self, now: Now, effects: &mut Effects) {
        if self.is_dirty && self.saving.is_none() && self.retry_at <= now.mono {
            let save = NodeEffect::Save { file: StateFile::Keyring, bytes: self.file.encode() };
            self.saving = Some((effects.push(save), self.file.keyring.clone()));
            self.is_dirty = false;
        }
    }
}

impl Membership {
    pub(in crate::node) fn is_locked_out(&self, node: NodeId) -> bool {
        self.keyring.file.keyring.locks_out(node)
    }

    /// The only way to change the file, so that no connection or invitation outlasts a ban.
    pub(in crate::node) fn change_keyring<T>(
        &mut self,
        now: Now,
        effects: &mut Effects,
        change: impl FnOnce(&mut KeyringFile) -> T,
    ) -> T {
        let before = self.keyring.file.clone();
        let result = change(&mut self.keyring.file);
        if self.keyring.file.keyring.secret() != before.keyring.secret() {
            log::warn!("a ban has changed the secret of the cluster, and revoked all invitations");
            self.keyring.file.invitations.clear();
            let outsiders = self.links.list_peers().filter(|id| self.is_locked_out(*id));
            for id in outsiders.collect::<Vec<_>>() {
                self.close_links_to(id, now, effects);
            }
        }
        if self.keyring.file.keyring != before.keyring {
            self.keyring.digest = self.keyring.file.keyring.digest();
            self.keyring.has_news = true;
            self.urgent_peers.extend(self.links.list_peers());
        }
        self.keyring.is_dirty |= self.keyring.file != before;
        self.keyring.save_if_due(now, effects);
        result
    }

    /// Handles the end of a save. False if it was of another file.
    pub(super) fn handle_keyring_saved(
        &mut self,
        now: Now,
        save: EffectId,
        result: &Result<(), String>,
        effects: &mut Effects,
    ) -> bool {
        let Some((_, saved)) = self.keyring.saving.take_if(|(id, _)| *id == save) else {
            return false;
        };
        if let Err(reason) = result {
            log::error!("cannot save the keyring: {reason}; retrying");
            self.keyring.is_dirty = true;
            self.keyring.retry_at = now.mono.after(SAVE_RETRY_DELAY);
        } else {
            let me = self.me;
            self.change_keyring(now, effects, |file| file.keyring.record_saved(me, &saved));
        }
        true
    }

    /// Merges the keyring in a peer's gossip. False if the peer follows a rival ban.
    pub(super) fn receive_keyring(
        &mut self,
        now: Now,
        id: NodeId,
        gossip: &Gossip,
        effects: &mut Effects,
    ) -> bool {
        let is_rival = gossip.keyring.as_ref().is_some_and(|theirs| {
            // A thief who bans himself would know the secret that the operator takes for safe.
            theirs.locks_out(id)
                || theirs.locks_out(self.me)
                || self.change_keyring(now, effects, |file| file.keyring.merge(theirs)).is_err()
        });
        let Some(peer) = self.peers.get_mut(&id) else { return false };
        peer.keyring_digest = gossip.keyring_digest;
        peer.has_rival_ban = is_rival;
        if is_rival {
            self.update_admission(id, now);
        }
        !is_rival
    }

    /// The keyring, unless the peer has the same.
    pub(super) fn find_keyring_for(&self, id: NodeId) -> Option<Keyring> {
        let lacks_it = self.peers.get(&id)?.keyring_digest != Some(self.keyring.digest?);
        lacks_it.then(|| self.keyring.file.keyring.clone())
    }
}
