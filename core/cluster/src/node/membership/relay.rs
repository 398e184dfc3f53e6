//! Connections through a third node, for two nodes that cannot reach each other.
//!
//! 1. A node sends a random ticket to a relay, and names the peer that it lacks.
//! 2. If the relay has a direct connection to that peer, it remembers the ticket and forwards it.
//! 3. Both nodes open a TCP connection to the relay, a *leg*, and show the ticket. The relay's host
//!    joins the two.
//!
//! The handshake is between the two ends, so the relay can neither read nor forge anything. Direct
//! attempts go on, and a direct connection replaces the relayed one.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use bytes::Bytes;
use mews_base::{
    id::NodeId,
    sort,
    time::{Instant, Now},
};
use mews_wire::{Message, limits::HANDSHAKE_TIMEOUT};
use serde::{Deserialize, Serialize};

use super::{DialTarget, LineageSummary, Membership, dial::DIALS_MAX, exchange::GOSSIP_TIMEOUT};
use crate::{
    effect::{EffectId, PeerError},
    node::{
        effects::Effects,
        links::LinkId,
        peers::{DIAL_BACKOFF, PeerState},
    },
    rpc::{self, Reply, Request},
};

/// The time for direct attempts before a relay is asked. The node with the greater ID waits twice
/// as long, so that usually only one asks.
const RELAY_DELAY: Duration = Duration::from_secs(2);

/// Relays that are asked for one peer, one each second, before a pause.
const RELAYS_PER_ROUND: usize = 8;

/// 20 Mbit/s: the rank of a relay without a measurement.
const UNMEASURED_RATE: u64 = 2_500_000;

/// Tickets that wait for their legs.
const TICKETS_MAX: usize = 256;

/// Admits two legs to a relay, once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ticket(#[serde(with = "serde_bytes")] pub [u8; 16]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meeting {
    #[serde(rename = "t")]
    pub ticket: Ticket,
    /// The node that the sender looks for. Once forwarded, the node that has asked.
    #[serde(rename = "p")]
    pub peer: NodeId,
    #[serde(rename = "f")]
    pub is_forwarded: bool,
}

/// One of the two connections to a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RelayLeg {
    pub ticket: Ticket,
    /// Whether this end begins the handshake.
    pub is_dialer: bool,
}

#[derive(Default)]
pub(super) struct Relays {
    /// Own meetings without an answer, each with its relay.
    pending: BTreeMap<EffectId, (NodeId, Meeting)>,
    /// As a relay: the end of each ticket, and the legs that may still come.
    tickets: BTreeMap<Ticket, (Instant, u8)>,
}

impl Membership {
    /// Asks the next relay for each peer that is out of reach.
    pub(super) fn search_relays(
        &mut self,
        now: Now,
        summary: &LineageSummary,
        effects: &mut Effects,
    ) {
        self.relays.tickets.retain(|_, (until, _)| now.mono < *until);
        let is_due = |(id, peer): &(&NodeId, &PeerState)| {
            let wait = RELAY_DELAY * if self.me < **id { 1 } else { 2 };
            !peer.is_admitted
                && !self.links.is_up(**id)
                && peer.foreign_cluster.is_none()
                && now.mono >= peer.relay_at.max(peer.down_since.after(wait))
                && !self.is_relay_pending(**id)
                && !self.is_locked_out(**id)
        };
        let due = self.peers.iter().filter(is_due).take(DIALS_MAX);
        let due: Vec<NodeId> = due.map(|(id, _)| *id).collect();
        if due.is_empty() {
            return;
        }
        let relays = self.rank_relays(summary, |_| true);
        for id in due {
            let peer = self.peers.get_mut(&id).expect("it is due");
            let Some(relay) = relays.get(peer.relays_asked).or(relays.first()) else {
                return;
            };
            peer.relays_asked += 1;
            if peer.relays_asked >= relays.len() {
                peer.relays_asked = 0;
                peer.relay_at = now.mono.after(DIAL_BACKOFF.max);
            }
            self.ask_relay(*relay, id, effects);
        }
    }

    /// The best relays first. Without a measurement, a gateway usually has the best line.
    pub(super) fn rank_relays(
        &self,
        summary: &LineageSummary,
        is_wanted: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, LinkId)> {
        let mut peers: Vec<_> = self.up_peers().filter(|(id, _)| is_wanted(*id)).collect();
        sort::by_key(&mut peers, |(id, peer)| {
            (
                Reverse(peer.relay_rate.unwrap_or(UNMEASURED_RATE)),
                !summary.gateways.contains(id),
                peer.rtt,
            )
        });
        let relays =
            peers.iter().filter_map(|(id, _)| Some((*id, self.find_link_for_meetings(*id)?)));
        relays.take(RELAYS_PER_ROUND).collect()
    }

    pub(super) fn ask_relay(
        &mut self,
        (relay, link): (NodeId, LinkId),
        peer: NodeId,
        effects: &mut Effects,
    ) {
        let meeting = Meeting { ticket: Ticket(self.seed.bytes()), peer, is_forwarded: false };
        self.relays.pending.insert(send_meeting(link, meeting, effects), (relay, meeting));
    }

    /// A new connection may lead to the missing peers.
    pub(super) fn restart_relay_search(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.relay_at = Instant(0));
    }

    pub(super) fn is_relay_pending(&self, id: NodeId) -> bool {
        let mut attempts = self.attempts.values();
        attempts
            .any(|attempt| matches!(attempt.target, DialTarget::Relayed { peer, .. } if peer == id))
            || self.relays.pending.values().any(|(_, meeting)| meeting.peer == id)
    }

    /// The connection to a peer, if it is direct.
    pub(super) fn find_link_for_meetings(&self, peer: NodeId) -> Option<LinkId> {
        let id = self.link_to(peer).filter(|_| self.is_up(peer))?;
        self.links.get(id)?.relay.is_none().then_some(id)
    }

    /// Handles a meeting from `sender`: as the relay, or as the node that is looked for.
    pub(in crate::node) fn serve_meeting(
        &mut self,
        now: Now,
        sender: NodeId,
        meeting: Meeting,
        effects: &mut Effects,
    ) -> Result<(), PeerError> {
        if !self.is_up(sender) || self.relays.tickets.len() >= TICKETS_MAX {
            return Err(PeerError::Busy);
        }
        if meeting.is_forwarded {
            return self.open_leg(now, sender, meeting, effects);
        }
        let link = self.find_link_for_meetings(meeting.peer).ok_or(PeerError::Unreachable)?;
        self.relays.tickets.insert(meeting.ticket, (now.mono.after(HANDSHAKE_TIMEOUT), 2));
        // Without the second leg, the first one times out. So the answer does not matter.
        send_meeting(link, Meeting { peer: sender, is_forwarded: true, ..meeting }, effects);
        Ok(())
    }

    /// Handles the answer to an effect, if that was a meeting of this node.
    pub(in crate::node) fn handle_meeting_reply(
        &mut self,
        now: Now,
        effect: EffectId,
        answer: &Result<Message, PeerError>,
        effects: &mut Effects,
    ) {
        let Some((relay, meeting)) = self.relays.pending.remove(&effect) else { return };
        let opened = match answer.as_ref().map_err(Clone::clone).and_then(rpc::decode_reply) {
            Ok(Reply::Agreed) => self.open_leg(now, relay, meeting, effects),
            Ok(Reply::Failed(error)) | Err(error) => Err(error),
            Ok(_) => Err(PeerError::Malformed),
        };
        if let Err(error) = opened {
            log::debug!("node {relay} does not relay to node {}: {error}", meeting.peer);
        }
    }

    fn open_leg(
        &mut self,
        now: Now,
        relay: NodeId,
        meeting: Meeting,
        effects: &mut Effects,
    ) -> Result<(), PeerError> {
        if self.attempts.len() >= 2 * DIALS_MAX {
            return Err(PeerError::Busy);
        }
        let address = self.find_relay_address(relay).ok_or(PeerError::Unreachable)?;
        let Meeting { ticket, peer, is_forwarded } = meeting;
        let target =
            DialTarget::Relayed { peer, relay, leg: RelayLeg { ticket, is_dialer: !is_forwarded } };
        self.start_dial(target, address, Some(peer), now, effects);
        Ok(())
    }

    pub(in crate::node) fn admit_relay_leg(&mut self, now: Now, ticket: Ticket) -> bool {
        let valid = self.relays.tickets.get_mut(&ticket);
        let valid = valid.filter(|(until, legs)| now.mono < *until && *legs > 0);
        valid.map(|(_, legs)| *legs -= 1).is_some()
    }
}

fn send_meeting(link: LinkId, meeting: Meeting, effects: &mut Effects) -> EffectId {
    let message = rpc::encode_request(&Request::Meet(meeting), Bytes::new());
    effects.call(link, message, GOSSIP_TIMEOUT)
}
