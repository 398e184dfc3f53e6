//! The host's reports and questions about connections.

use std::{net::SocketAddr, time::Duration};

use mews_base::{api::Api, id::NodeId, time::Now};
use mews_wire::{Identity, RateLimits, Rates, WireError};

use super::{Contact, LinkId, Node, PeerAccess, Ticket, flow::traffic, status::format_node_name};
use crate::trust::Keyring;

impl Node {
    /// Reports a dialled connection to `address` whose handshake is done, with this peer at the
    /// other end. `protocol` is the version that the handshake has agreed on.
    pub fn handle_link_up(
        &mut self,
        now: Now,
        link: LinkId,
        peer: NodeId,
        protocol: u8,
        address: String,
    ) {
        self.cluster.membership.handle_link_up(
            now,
            link,
            peer,
            protocol,
            address,
            &mut self.cluster.effects,
        );
        self.reconcile(now);
    }

    /// Reports a connection from a peer whose handshake is done. `address` is its source,
    /// `HOST:PORT`.
    pub fn accept_link(&mut self, now: Now, peer: NodeId, protocol: u8, address: String) -> LinkId {
        let link = self.cluster.membership.accept_link(
            now,
            peer,
            protocol,
            &address,
            &mut self.cluster.effects,
        );
        self.reconcile(now);
        link
    }

    /// Reports a connection that has ended or failed. `reason` is for the log.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId, reason: &str) {
        self.cluster.membership.handle_link_down(now, link, reason);
        self.end_hearing_if_due(now);
        self.reconcile(now);
    }

    /// Reports the IP address that has accepted a dialled connection. Call this before
    /// [`Node::handle_link_up`].
    pub fn record_reached_address(&mut self, link: LinkId, reached: SocketAddr) {
        self.cluster.membership.record_reached_address(link, reached);
    }

    /// Reports that no process listens at a dialled address. Call this before
    /// [`Node::handle_link_down`].
    pub fn record_refused_dial(&mut self, link: LinkId) {
        self.cluster.membership.record_refused_dial(link);
    }

    /// Reports that another node than the expected one answers at a dialled address. Call this
    /// before [`Node::handle_link_down`].
    pub fn record_wrong_peer(&mut self, link: LinkId, found: NodeId) {
        self.cluster.membership.record_wrong_peer(link, found);
    }

    /// Reports an incoming connection that ended before the other node had proven that it belongs
    /// to the cluster.
    pub fn record_refused_link(&mut self, now: Now, address: &str, error: &WireError) {
        self.cluster.view.metrics.refused.handshakes.increment();
        self.cluster.membership.log_refused_link(now, address, error);
        if *error == WireError::Abandoned {
            self.health.record_seeker(now, address, &mut self.cluster);
        }
    }

    /// Reports that a connection from this address exceeded the limit. The host has closed either
    /// that connection or one without a finished handshake.
    pub fn record_link_overload(&self, address: &str) {
        self.cluster.view.metrics.refused.rpc.increment();
        log::debug!("refused a connection from {address}: too many connections from other nodes");
    }

    /// Reports a refused connection to an API, because there are too many.
    pub fn record_api_overload(&self, api: Api) {
        self.cluster.view.metrics.refused.for_api(api).increment();
    }

    /// Reports the smoothed round-trip time of a connection, as measured by pings. Call this after
    /// each change.
    pub fn record_rtt(&mut self, now: Now, link: LinkId, rtt: Duration) {
        self.cluster.membership.record_rtt(now.mono, link, rtt);
        self.reconcile(now);
    }

    /// Reports the rates of a connection. Call this after each change.
    pub fn record_rates(&mut self, now: Now, link: LinkId, rates: Rates) {
        self.cluster.membership.record_rates(now.mono, link, rates);
        self.cluster.membership.seek_better_path(now.mono, link);
        self.reconcile(now);
    }

    /// Reports a `HOST:PORT` at which other machines in this node's network reach it.
    pub fn record_local_address(&mut self, address: String) {
        self.cluster.membership.record_local_address(address);
    }

    /// Whether this node, as a relay, may join an incoming connection to the other one with the
    /// same ticket.
    pub fn admit_relay_leg(&mut self, now: Now, ticket: Ticket) -> bool {
        self.cluster.membership.admit_relay_leg(now, ticket)
    }

    /// The connection for requests to `peer`.
    pub fn link_to(&self, peer: NodeId) -> Option<LinkId> {
        self.cluster.membership.link_to(peer).filter(|_| self.cluster.membership.is_up(peer))
    }

    /// Looks for a node at this address from now on.
    pub fn connect(&mut self, now: Now, contact: Contact) {
        self.cluster.membership.add_contact(contact, now);
        self.reconcile(now);
    }

    /// Sets the `HOST:PORT` at which this node accepts peers, as seen from this machine. Other
    /// nodes do not get it.
    pub fn set_listen_address(&mut self, address: String) {
        self.cluster.membership.listen_address = Some(address);
    }

    /// Reports that the attempt of a [`NodeEffect::Dial`](super::NodeEffect::Dial) has reached this
    /// node itself.
    pub fn handle_self_dial(&mut self, now: Now, link: LinkId, address: String) {
        let me = self.cluster.view.node;
        self.handle_link_up(now, link, me, self.upgrade.own_level.protocol(), address);
    }

    /// The limits for what is sent to `peer`, or relayed if there is none. Ask again each second
    /// while bytes move.
    pub fn find_rate_limits(&self, now: Now, peer: Option<NodeId>) -> RateLimits {
        traffic::find_rate_limits(now, peer, &self.cluster)
    }

    /// The peers whose host names are known, as the status names them.
    pub fn list_peer_names(&self) -> Vec<(NodeId, String)> {
        let peers =
            self.cluster.membership.peers.iter().filter(|(_, peer)| peer.hostname.is_some());
        peers.map(|(id, peer)| (*id, format_node_name(*id, peer.hostname.as_deref()))).collect()
    }

    pub fn keyring(&self) -> &Keyring {
        self.cluster.keyring()
    }

    /// Whether an invitation has named an address for other machines.
    pub fn expects_other_machines(&self) -> bool {
        self.cluster.membership.keyring.file().public_address.is_some()
    }

    /// Reports that this option keeps other machines from connecting.
    pub fn record_loopback_option(&mut self, option: &'static str) {
        self.trust.loopback_option = Some(option);
    }

    /// Reports that this node would create a new store if it started with an empty volume.
    pub fn record_store_creation(&mut self) {
        self.trust.creates_store = true;
    }

    /// The node's keys, with its present secrets: see [`Identity::preferred_secrets`].
    pub fn complete_identity(&self, keys: &Identity, is_incoming: bool) -> Identity {
        let file = self.cluster.membership.keyring.file();
        let invitations = file.invitations.iter().filter(|_| is_incoming);
        let secrets = file.keyring.secret().into_iter().chain(invitations.map(|it| it.secret));
        let preferred_secrets = secrets.map(|secret| secret.0).collect();
        Identity { secret: file.first_secret.0, preferred_secrets, ..keys.clone() }
    }

    /// Call this after each handshake, with its
    /// [`proven_secret`](mews_wire::Connection::proven_secret).
    pub fn screen_peer(&mut self, now: Now, node: NodeId, proven: Option<[u8; 32]>) -> PeerAccess {
        self.trust.screen_peer(now, node, proven, &mut self.cluster)
    }
}
