//! Bootstrap addresses, at which this node looks for the cluster.

use mews_base::{id::NodeId, time::Now};

use super::{Membership, OWN_ADDRESS_ERROR};
use crate::node::{
    Contact,
    gossip::Known,
    peers::{DialBackoff, canonicalize_address},
    status::ContactStatus,
};

/// An address at which to look for the cluster.
#[derive(Default)]
pub(super) struct Bootstrap {
    pub(super) address: String,
    /// The node that must answer there, if known.
    pub(super) expected: Option<NodeId>,
    /// The node that last answered there. May be this node itself.
    pub(super) last_peer: Option<NodeId>,
    pub(super) backoff: DialBackoff,
    /// The error of the last attempt since a caller asked for one.
    pub(super) error: Option<String>,
    pub(super) dialling: bool,
}

impl ContactStatus {
    /// Its error, unless the address is that of this node: all nodes may have the same list.
    pub(crate) fn failure(&self) -> Option<String> {
        self.error.clone().filter(|error| error != OWN_ADDRESS_ERROR)
    }
}

impl Membership {
    /// Looks for a node at this address from now on. The first attempt is made at once, even during
    /// a backoff.
    pub(in crate::node) fn add_contact(&mut self, contact: Contact, now: Now) {
        let Contact { id: expected, address } = contact;
        if let Some(id) = expected {
            let addresses = vec![address.clone()];
            self.merge_peer(&Known { id, addresses, ..Known::default() }, now);
            self.peers.entry(id).and_modify(|peer| peer.try_next(&canonicalize_address(&address)));
        }
        let same =
            |other: &&mut Bootstrap| (&other.address, other.expected) == (&address, expected);
        match self.bootstrap.iter_mut().find(same) {
            Some(bootstrap) => {
                // Earlier results do not answer the new request.
                bootstrap.backoff = DialBackoff::default();
                bootstrap.error = None;
                bootstrap.last_peer = bootstrap.last_peer.filter(|met| *met != self.me);
            }
            None => self.bootstrap.push(Bootstrap { address, expected, ..Bootstrap::default() }),
        }
    }

    /// All configured addresses, and the results of looking there.
    pub(in crate::node) fn list_contacts(&self) -> impl Iterator<Item = ContactStatus> {
        self.bootstrap.iter().map(|bootstrap| {
            let peer = bootstrap.expected.or(bootstrap.last_peer).filter(|id| self.is_up(*id));
            let error = match self.is_own_address(&bootstrap.address)
                || bootstrap.last_peer == Some(self.me)
            {
                true => Some(OWN_ADDRESS_ERROR.to_owned()),
                false => bootstrap.error.clone(),
            };
            let contact = Contact { id: bootstrap.expected, address: bootstrap.address.clone() };
            ContactStatus { contact, peer, error: error.filter(|_| peer.is_none()) }
        })
    }

    /// Records a failed attempt at a peer, if this node was told to look for it at the same
    /// address.
    pub(super) fn record_contact_error(&mut self, peer: NodeId, address: &str, reason: &str) {
        let is_match = |bootstrap: &&mut Bootstrap| {
            bootstrap.expected == Some(peer) && canonicalize_address(&bootstrap.address) == address
        };
        for bootstrap in self.bootstrap.iter_mut().filter(is_match) {
            bootstrap.error = Some(reason.to_owned());
        }
    }

    pub(super) fn should_dial(&self, bootstrap: &Bootstrap) -> bool {
        // The node last met there is looked for at its own addresses. If it stays away, another may
        // be there by now. An expected node that is known as a peer is dialled as such.
        let peer = bootstrap.expected.and_then(|id| self.peers.get(&id));
        let known = peer.is_some_and(|peer| peer.addresses.contains(&bootstrap.address));
        let is_connected =
            bootstrap.expected.or(bootstrap.last_peer).is_some_and(|id| self.links.is_up(id));
        !bootstrap.dialling && !self.is_own_address(&bootstrap.address) && !known && !is_connected
    }

    /// Whether this node is known to listen at this address itself.
    fn is_own_address(&self, address: &str) -> bool {
        let own = |known: &Option<String>| known.as_deref() == Some(address);
        own(&self.info.address) || own(&self.listen_address)
    }
}
