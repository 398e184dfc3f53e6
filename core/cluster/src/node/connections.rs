//! Connection events that the host reports.

use std::time::Duration;

use mews_base::{api::Api, id::NodeId, time::Now};
use mews_wire::{Rates, WireError};

use super::{Contact, LinkId, Node, Ticket};
use crate::problem::code;

impl Node {
    /// Reports a dialled connection to `address` whose handshake is done, with this peer at the other end.
    /// `protocol` is the version that the handshake has agreed on.
    pub fn handle_link_up(
        &mut self,
        now: Now,
        link: LinkId,
        peer: NodeId,
        protocol: u8,
        address: String,
    ) {
        self.membership.handle_link_up(now, link, peer, protocol, address, &mut self.effects);
        self.reconcile(now);
    }

    /// Reports a connection from a peer whose handshake is done. `address` is its source, `HOST:PORT`.
    pub fn accept_link(&mut self, now: Now, peer: NodeId, protocol: u8, address: String) -> LinkId {
        let link = self.membership.accept_link(now, peer, protocol, &address, &mut self.effects);
        self.reconcile(now);
        link
    }

    /// Reports a connection that has ended or failed. `reason` is for the log.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId, reason: &str) {
        self.membership.handle_link_down(now, link, reason);
        self.reconcile(now);
    }

    /// Reports an incoming connection that ended before the other node had proven that it belongs to the cluster.
    pub fn record_refused_link(&mut self, now: Now, address: &str, error: &WireError) {
        self.view.metrics.refused.handshakes.increment();
        self.membership.log_refused_link(now, address, error);
    }

    /// Reports that a connection from this address exceeded the limit. The host has closed either that connection
    /// or one without a finished handshake.
    pub fn record_link_overload(&self, address: &str) {
        self.view.metrics.refused.rpc.increment();
        log::debug!("refused a connection from {address}: too many connections from other nodes");
    }

    /// Reports a refused connection to an API, because there are too many.
    pub fn record_api_overload(&self, api: Api) {
        self.view.metrics.refused.for_api(api).increment();
    }

    /// Reports the smoothed round-trip time of a connection, as measured by pings. Call this after each change.
    pub fn record_rtt(&mut self, now: Now, link: LinkId, rtt: Duration) {
        self.membership.record_rtt(now.mono, link, rtt);
        self.reconcile(now);
    }

    /// Reports the rates of a connection. Call this after each change.
    pub fn record_rates(&mut self, now: Now, link: LinkId, rates: Rates) {
        self.membership.record_rates(now.mono, link, rates);
        self.membership.seek_better_path(now.mono, link);
        self.reconcile(now);
    }

    pub(super) fn report_black_holes(&mut self, now: Now) {
        self.set_problems(now, code::MTU_BLACK_HOLE, self.membership.find_black_holes());
    }

    /// Reports a `HOST:PORT` at which other machines in this node's network reach it.
    pub fn record_local_address(&mut self, address: String) {
        self.membership.record_local_address(address);
    }

    /// Whether this node, as a relay, may join an incoming connection to the other one with the same ticket.
    pub fn admit_relay_leg(&mut self, now: Now, ticket: Ticket) -> bool {
        self.membership.admit_relay_leg(now, ticket)
    }

    /// The connection for requests to `peer`.
    pub fn link_to(&self, peer: NodeId) -> Option<LinkId> {
        self.membership.link_to(peer).filter(|_| self.membership.is_up(peer))
    }

    /// Looks for a node at this address from now on.
    pub fn connect(&mut self, now: Now, contact: Contact) {
        self.membership.add_contact(contact, now);
        self.reconcile(now);
    }
}
