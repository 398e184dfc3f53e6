//! Bootstrap addresses, at which this node looks for the cluster.

use mews_base::{id::NodeId, time::Now};

use super::{Membership, OWN_ADDRESS};
use crate::node::{
    Contact,
    gossip::Known,
    peers::{Backoff, canonical},
    status::PlaceStatus,
};

/// An address at which to look for the cluster.
#[derive(Default)]
pub(super) struct Bootstrap {
    pub(super) address: String,
    /// The node that must answer there, if known.
    pub(super) expected: Option<NodeId>,
    /// The node that last answered there. May be this node itself.
    pub(super) met: Option<NodeId>,
    pub(super) backoff: Backoff,
    /// The error of the last attempt since a caller asked for one.
    pub(super) trouble: Option<String>,
    pub(super) dialling: bool,
}

impl Membership {
    /// Looks for a node at this address from now on. The first attempt is made at once, even during a backoff.
    pub(in crate::node) fn contact(&mut self, contact: Contact, now: Now) {
        let Contact { id: expected, address } = contact;
        if let Some(id) = expected {
            self.learn(&Known { id, addresses: vec![address.clone()], progress: 0 }, now);
            self.peers.entry(id).and_modify(|peer| peer.try_next(&canonical(&address)));
        }
        let same =
            |other: &&mut Bootstrap| (&other.address, other.expected) == (&address, expected);
        match self.bootstrap.iter_mut().find(same) {
            Some(place) => {
                // Earlier results do not answer the new request.
                (place.backoff, place.trouble) = (Backoff::default(), None);
                place.met = place.met.filter(|met| *met != self.me);
            }
            None => self.bootstrap.push(Bootstrap { address, expected, ..Bootstrap::default() }),
        }
    }

    /// All configured addresses, and the results of looking there.
    pub(in crate::node) fn places(&self) -> impl Iterator<Item = PlaceStatus> {
        self.bootstrap.iter().map(|place| {
            let met = place.expected.or(place.met).filter(|id| self.is_up(*id));
            let trouble = match self.is_own(&place.address) || place.met == Some(self.me) {
                true => Some(OWN_ADDRESS.to_owned()),
                false => place.trouble.clone(),
            };
            let contact = Contact { id: place.expected, address: place.address.clone() };
            PlaceStatus { contact, met, trouble: trouble.filter(|_| met.is_none()) }
        })
    }

    /// Records a failed attempt at a peer, if this node was told to look for it at the same address.
    pub(super) fn failed_at(&mut self, peer: NodeId, address: &str, reason: &str) {
        let there = |place: &&mut Bootstrap| {
            place.expected == Some(peer) && canonical(&place.address) == address
        };
        for place in self.bootstrap.iter_mut().filter(there) {
            place.trouble = Some(reason.to_owned());
        }
    }

    pub(super) fn wants_bootstrap(&self, place: &Bootstrap) -> bool {
        // The node last met there is looked for at its own addresses. If it stays away, another may be there by now. An
        // expected node that is known as a peer is dialled as such.
        let peer = place.expected.and_then(|id| self.peers.get(&id));
        let known = peer.is_some_and(|peer| peer.addresses.contains(&place.address));
        let there = place.expected.or(place.met).is_some_and(|id| self.links.is_up(id));
        !place.dialling && !self.is_own(&place.address) && !known && !there
    }

    /// Whether this node is known to listen at this address itself.
    fn is_own(&self, address: &str) -> bool {
        let own = |known: &Option<String>| known.as_deref() == Some(address);
        own(&self.card.address) || own(&self.listens_at)
    }
}
