//! The file of peers: their addresses, host names, counters of progress and absences.

use std::time::Duration;

use mews_base::time::{Instant, Now, Timestamp};

use super::{LineageSummary, Membership, PeerState, Separation};
use crate::{
    cbor,
    effect::EffectId,
    node::{effects::Effects, gossip::Known},
};

/// The delay before changed addresses are saved, to save several at once.
const SAVE_DELAY: Duration = Duration::from_secs(5);

/// The wait after a failed save.
const SAVE_RETRY_DELAY: Duration = Duration::from_mins(1);

/// After a start, peers need a moment to connect, and a board without a battery needs one to set
/// its clock.
const START_GRACE: Duration = Duration::from_mins(2);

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

    /// Saves the beginning and the end of each member's absence, so that restarts do not extend a
    /// planned one.
    pub(super) fn record_absences(&mut self, now: Now, summary: &LineageSummary) {
        for (id, peer) in &mut self.peers {
            let is_absent = !peer.is_admitted && summary.members.contains(id);
            let since = if is_absent { date_absence(peer, now) } else { None };
            if since != peer.absent_since {
                peer.absent_since = since;
                self.save_at = Some(now.mono);
            }
        }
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
            absent_since: peer.absent_since,
            memory: peer.memory.clone(),
        });
        let me = Known { id: self.me, progress: self.progress.count(), ..Known::default() };
        let me = Some(me).filter(|me| me.progress > 0);
        cbor::append_encoded(vec![FORMAT], &known.chain(me).collect::<Vec<_>>())
    }
}

/// The beginning of a peer's absence; `None` while this node cannot tell.
fn date_absence(peer: &PeerState, now: Now) -> Option<Timestamp> {
    let is_plausible = |at: &Timestamp| at.is_set() && !at.is_ahead_of(now.wall);
    let downtime = now.mono.since(peer.down_since);
    if !now.wall.is_set() || peer.absent_since.as_ref().is_some_and(is_plausible) {
        peer.absent_since
    } else if peer.info.is_some() && is_plausible(&peer.last_seen) {
        Some(peer.last_seen)
    } else if downtime >= START_GRACE {
        Some(now.wall.before(downtime)).filter(is_plausible)
    } else {
        peer.absent_since
    }
}

pub(super) fn decode_peers(bytes: &[u8]) -> Result<Vec<Known>, String> {
    let Some((&FORMAT, mut body)) = bytes.split_first() else {
        return Err("unknown format; it may be from a newer version of Mews".to_owned());
    };
    ciborium::from_reader(&mut body).map_err(|error| error.to_string())
}
