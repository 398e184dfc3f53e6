//! Measures relays, and moves relayed connections to a faster one.
//!
//! Of two nodes, the one with the lesser ID decides, because both ends use its newest connection.
//! If it has a choice, it downloads probes from each relay: the uplink is the thin side of a home's
//! line. The rates of blocks would not do, because a gateway sends none, and background blocks
//! yield.

use std::{collections::BTreeSet, time::Duration};

use mews_base::{
    backoff::Backoff,
    id::NodeId,
    time::{Instant, Now},
};
use mews_wire::{Message, Rates};

use super::{
    LineageSummary, Membership,
    probe::{PROBE_BYTES_MAX, send_probe},
};
use crate::{
    effect::{EffectId, PeerError},
    node::{
        effects::Effects,
        gossip::{LINES_MAX, Line},
        links::LinkId,
    },
};

/// Probes double from this size, until one takes [`PROBE_TIME`] beyond TCP's slow start. A relay
/// sends 2 MiB at most.
const FIRST_PROBE_BYTES: u32 = 64 << 10;
const PROBE_TIME: Duration = Duration::from_millis(400);
const SLOW_START_ROUND_TRIPS: u32 = 3;

/// A relay must be this many times as fast as the present one.
const GAIN_MIN: u64 = 2;

/// The pause after each attempt to move, against relays that come and go, or accept no connections.
const MOVE_BACKOFF: Backoff = Backoff::from_secs(5, 600);

/// Relays are measured again after this time, but only while blocks pass one.
const SURVEY_INTERVAL: Duration = Duration::from_mins(10);

/// While blocks pass a relay, direct attempts are made this often.
const BUSY_DIAL_INTERVAL: Duration = Duration::from_secs(5);

/// The measurement of relays: one at a time, because they share this node's downlink.
#[derive(Default)]
pub(super) struct RelaySurvey {
    waiting: BTreeSet<NodeId>,
    running: Option<RateProbe>,
    expires_at: Instant,
    next_dials_at: Instant,
}

struct RateProbe {
    effect: EffectId,
    relay: NodeId,
    bytes: u32,
    sent_at: Instant,
}

impl Membership {
    /// Asks for a faster relay for each relayed peer that has one, or measures them first.
    pub(super) fn improve_relays(
        &mut self,
        now: Now,
        summary: &LineageSummary,
        effects: &mut Effects,
    ) {
        if self.survey.running.is_some() {
            return;
        }
        let due = self.up_peers().filter(|(id, peer)| self.me < *id && peer.move_at <= now.mono);
        let due: Vec<_> = due.filter_map(|(id, peer)| Some((id, peer.relay?))).collect();
        for (id, present) in due {
            let mut others =
                self.rank_relays(summary, |it| it != present && self.may_reach(it, id));
            if others.is_empty() || self.is_relay_pending(id) {
                continue;
            }
            let rate = |relay: &NodeId| self.peers.get(relay)?.relay_rate;
            let all = others.iter().map(|(relay, _)| *relay).chain([present]);
            let unmeasured: Vec<_> = all
                .filter(|it| rate(it).is_none() && self.find_link_for_meetings(*it).is_some())
                .collect();
            if !unmeasured.is_empty() {
                // The line of the present relay may have changed, too.
                self.survey.waiting.extend(unmeasured.into_iter().chain([present]));
                continue;
            }
            let Some(needed) = rate(&present).map(|it| it.saturating_mul(GAIN_MIN)) else {
                continue;
            };
            others.retain(|(relay, _)| rate(relay) > Some(needed));
            let Some(peer) = self.peers.get_mut(&id).filter(|_| !others.is_empty()) else {
                continue;
            };
            if now.mono > peer.move_at.after(MOVE_BACKOFF.max) {
                peer.moves = 0;
            }
            let relay = others[peer.relays_asked % others.len()];
            peer.move_at = now.mono.after(MOVE_BACKOFF.delay(peer.moves));
            peer.moves += 1;
            peer.relays_asked += 1;
            self.ask_relay(relay, id, effects);
        }
        self.probe_next_relay(now, effects);
    }

    /// Whether `relay` has a direct connection to `peer`, as far as its gossip tells.
    fn may_reach(&self, relay: NodeId, peer: NodeId) -> bool {
        self.peers.get(&relay).and_then(|relay| relay.info.as_ref()).is_some_and(|info| {
            let lines = &info.network.lines;
            let line = lines.iter().find(|line| line.peer == peer);
            line.map_or(lines.len() >= LINES_MAX, Line::is_direct)
        })
    }

    fn probe_next_relay(&mut self, now: Now, effects: &mut Effects) {
        while self.survey.running.is_none()
            && let Some(relay) = self.survey.waiting.pop_first()
        {
            self.probe_relay(now, relay, FIRST_PROBE_BYTES, effects);
        }
    }

    fn probe_relay(&mut self, now: Now, relay: NodeId, bytes: u32, effects: &mut Effects) {
        self.survey.running = self.find_link_for_meetings(relay).map(|link| {
            let effect = send_probe(link, 0, bytes, effects);
            RateProbe { effect, relay, bytes, sent_at: now.mono }
        });
    }

    pub(super) fn handle_rate_probe_reply(
        &mut self,
        now: Now,
        effect: EffectId,
        answer: &Result<Message, PeerError>,
        effects: &mut Effects,
    ) {
        let Some(probe) = self.survey.running.take_if(|it| it.effect == effect) else { return };
        let RateProbe { relay, bytes, sent_at, .. } = probe;
        let took = now.mono.since(sent_at);
        let received = answer.as_ref().map_or(0, |message| message.payload.len());
        let rate = received as u128 * 1_000_000 / took.as_micros().max(1);
        // The probe has shared the line with relayed blocks. Without them, an idle relay would
        // always look faster.
        let relayed = self.peers.values().filter(|peer| peer.relay == Some(relay));
        let beside = relayed.flat_map(|peer| [peer.rates.incoming, peer.rates.outgoing]).flatten();
        let beside = beside.filter(|rate| rate.at > sent_at).map(|rate| rate.bytes_per_second);
        let rate = beside.fold(u64::try_from(rate).unwrap_or(u64::MAX), u64::saturating_add);
        if let Some(peer) = self.peers.get_mut(&relay) {
            peer.relay_rate = peer.relay_rate.filter(|_| bytes > FIRST_PROBE_BYTES).max(Some(rate));
            let enough = PROBE_TIME + peer.rtt.unwrap_or_default() * SLOW_START_ROUND_TRIPS;
            if received > 0 && took < enough && bytes < PROBE_BYTES_MAX {
                self.probe_relay(now, relay, bytes * 2, effects);
            }
        }
        self.probe_next_relay(now, effects);
    }

    /// Call this when blocks pass a connection. If that is relayed, a better path is worth some
    /// traffic.
    pub(in crate::node) fn seek_better_path(&mut self, now: Instant, link: LinkId) {
        if !self.links.record_relayed_blocks(link, now) || now < self.survey.next_dials_at {
            return;
        }
        self.survey.next_dials_at = now.after(BUSY_DIAL_INTERVAL);
        for peer in self.peers.values_mut().filter(|peer| peer.is_admitted && peer.relay.is_some())
        {
            peer.backoff.retry_at = peer.backoff.retry_at.min(now);
        }
        if now >= self.survey.expires_at {
            self.survey.expires_at = now.after(SURVEY_INTERVAL);
            self.peers.values_mut().for_each(|peer| peer.relay_rate = None);
        }
    }

    /// Call this after each change of a peer's connections.
    pub(super) fn track_relay(&mut self, id: NodeId) {
        let Some(link) = self.link_to(id).and_then(|link| self.links.get(link)) else { return };
        let Some(peer) = self.peers.get_mut(&id).filter(|it| it.relay != link.relay) else {
            return;
        };
        // The rates were those of the old path.
        peer.relay = link.relay;
        peer.rates = Rates::default();
        match link.relay {
            Some(relay) => log::info!("node {id} is reached through node {relay}"),
            None => log::info!("node {id} is reached directly"),
        }
    }
}
