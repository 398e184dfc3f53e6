//! The secrets in a host's handshakes, and its part in a join.

use mews_core::{
    daemon::{
        join::{Origin, find_origin},
        restore,
    },
    effect::EffectId,
    id::NodeId,
    node::{LinkId, NodeEvent, PeerAccess, PeerResponse},
    rpc::{self, Reply, Request},
    trust::{JoinRequest, JoinToken, Keyring, KeyringFile, Secret, Welcome},
};

use super::Host;
use crate::world::World;

impl Host {
    /// `None` while the host is down.
    pub(crate) fn keyring(&self) -> Option<&Keyring> {
        self.process.as_ref().map(|process| process.node.keyring())
    }

    /// Whether the node takes a peer for a member. All hosts know the first secret, as a thief
    /// does.
    pub(crate) fn admit_peer(
        &mut self,
        world: &World,
        peer: NodeId,
        proven: Option<[u8; 32]>,
    ) -> bool {
        let now = self.now(world);
        self.process().node.screen_peer(now, peer, proven) == PeerAccess::Member
    }

    /// Changes the configuration of a host that is off. Handshakes do not compare this secret, so
    /// give all hosts the same.
    pub(crate) fn set_rpc_secret(&mut self, secret: Secret) {
        assert!(self.process.is_none(), "it is running");
        self.rpc_secret = secret;
    }

    /// Reports that no process listens at the address of an attempt.
    pub(crate) fn record_refused_dial(&mut self, link: LinkId) {
        self.process().node.record_refused_dial(link);
    }

    pub(super) fn save_ban_mark(&mut self, world: &mut World, id: EffectId, mark: &[u8]) {
        self.disk.set_ban_mark(mark.to_vec());
        let now = self.now(world);
        self.process().node.handle_event(now, id, NodeEvent::Saved(Ok(())));
        self.drain_node(world);
    }

    /// As after the restore of a metadata directory from before all bans.
    pub(crate) fn lose_keyring(&mut self) {
        self.state_files.keyring = None;
    }

    /// One request of a joining node without a database. `None` if it must ask again.
    pub(crate) fn serve_join(
        &mut self,
        world: &mut World,
        guest: NodeId,
        name: &str,
        token: &JoinToken,
    ) -> Result<Option<Welcome>, String> {
        self.serve_join_from(world, guest, name, token, Origin::default())
    }

    /// The same for a node whose database has this origin.
    pub(crate) fn serve_join_from(
        &mut self,
        world: &mut World,
        guest: NodeId,
        name: &str,
        token: &JoinToken,
        origin: Origin,
    ) -> Result<Option<Welcome>, String> {
        let now = self.now(world);
        let node = &mut self.process.as_mut().ok_or("the inviting node is down")?.node;
        let PeerAccess::Guest(link) = node.screen_peer(now, guest, Some(token.secret.0)) else {
            return Err("the inviting node does not know the token".to_owned());
        };
        let request = JoinRequest {
            name: name.to_owned(),
            is_name_chosen: false,
            clock: now.wall,
            cluster: origin.cluster,
            is_restored: origin.is_restored,
        };
        let message = rpc::encode_request(&Request::Join(request), Default::default());
        let response = node.serve_peer(now, link, message);
        self.drain_node(world);
        let PeerResponse::Reply(reply) = response else {
            panic!("a guest is served like a member")
        };
        let Ok(Reply::Join(answer)) = rpc::decode_reply(&reply) else { return Ok(None) };
        answer.map(|welcome| Some(*welcome))
    }

    /// What `mewsd join` finds in the database of a host without a layout.
    pub(crate) fn read_origin(&self) -> Result<Origin, String> {
        self.database_disk.read_copy(self.deletion_delays(), |rows| Ok(find_origin(rows)))?
    }

    /// What `mewsd restore` adds to the snapshot that it has restored on a host without a layout.
    pub(crate) fn record_restore(&mut self, world: &World) -> Result<(), String> {
        let cluster = self.read_origin()?.cluster.ok_or("the snapshot names no cluster")?;
        let planned = restore::plan_restore(cluster, Some(self.now(world).wall), None, false);
        self.database_disk.mark_as_copy(planned.map_err(|error| error.to_string())?.as_ref())
    }

    /// What `mewsd join` saves before the node starts.
    pub(crate) fn save_welcome(
        &mut self,
        token: &JoinToken,
        welcome: &Welcome,
        name: Option<String>,
    ) {
        let saved = self.state_files.keyring.as_deref().map(KeyringFile::decode);
        let mut file = saved.transpose().expect("state files are intact").unwrap_or_default();
        file.accept_welcome(token, welcome);
        file.name = welcome.predecessor.as_ref().and_then(|it| it.name.clone()).or(name);
        self.state_files.keyring = Some(file.encode());
    }
}
