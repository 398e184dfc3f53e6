//! The file of peers: their addresses, host names and counters of progress.

use std::time::Duration;

use mews_base::time::{Instant, Now};

use super::{Membership, Separation};
use crate::{
    cbor,
    effect::EffectId,
    node::{effects::Effects, gossip::Known},
};

/// The delay before changed addresses are saved, to save several at once.
const SAVE_DELAY: Duration = Duration::from_secs(5);

/// The wait after a failed save.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The first byte of the file.
const FORMAT: u8 = 1;

impl Membership {
    pub(super) fn save_soon(&mut self, now: Now) {
        self.save_by(now.mono.after(SAVE_DELAY));
    }

    pub(super) fn save_by(&mut self, at: Instant) {
        self.peers_changed_at = self.peers_changed_at.max(at);
        self.save_at = Some(self.save_at.map_or(at, |planned| planned.min(at)));
    }

    /// Handles the end of a save.
    pub(in crate::node) fn handle_saved(
        &mut self,
        now: Now,
        save: EffectId,
        result: Result<(), String>,
        effects: &mut Effects,
    ) {
        if self.handle_keyring_saved(now, save, &result, effects) {
            return;
        }
        self.handle_progress_saved(save, result.is_ok());
        if let Err(reason) = result {
            log::warn!("cannot save the peer list: {reason}");
            self.save_at = Some(now.mono.after(SAVE_RETRY_DELAY));
        }
    }

    pub(super) fn encode_peers(&self) -> Vec<u8> {
        let known = self
            .peers
            .iter()
            .filter(|(_, peer)| !peer.addresses.is_empty() || peer.hostname.is_some());
        let known = known.map(|(id, peer)| Known {
            id: *id,
            addresses: peer.addresses.clone(),
            progress: peer.progress,
            hostname: peer.hostname.clone(),
            is_forked: peer.separation == Separation::Forked,
        });
        let me = Known { id: self.me, progress: self.progress.count(), ..Known::default() };
        let me = Some(me).filter(|me| me.progress > 0);
        cbor::append_encoded(vec![FORMAT], &known.chain(me).collect::<Vec<_>>())
    }
}

pub(super) fn decode_peers(bytes: &[u8]) -> Result<Vec<Known>, String> {
    let Some((&FORMAT, mut body)) = bytes.split_first() else {
        return Err("unknown format; it may be from a newer version of Mews".to_owned());
    };
    ciborium::from_reader(&mut body).map_err(|error| error.to_string())
}
