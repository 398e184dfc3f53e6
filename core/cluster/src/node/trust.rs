//! Decides who may connect, answers joins, and executes the operator's commands about [trust](crate::trust).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use mews_base::{
    id::NodeId,
    level::Feature,
    time::{Instant, Now},
};
use mews_wire::{Identity, Message};

use super::{
    Contact, LinkId, Node, NodeEffect, membership::KeyringState, status::format_node_name,
};
use crate::{
    effect::PeerError,
    rpc::{self, Reply, Request},
    trust::{Invitation, JoinRequest, Keyring, KeyringFile, Secret, Welcome, check_node_name},
    view::{Config, EncryptionKey, View},
};

/// Each handshake compares all of them. Closed ones stay until their place is needed, to explain refusals.
const INVITATIONS_MAX: usize = 32;

/// Connections of joining nodes. One more closes the oldest.
const GUESTS_MAX: usize = 16;

/// How long a joining node may stay connected.
const GUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The decision about a peer whose handshake is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAccess {
    /// Report the connection.
    Member,
    /// It asks to join. Pass its requests to [`Node::serve_peer`], with this ID.
    Guest(LinkId),
    /// Close the connection.
    LockedOut,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrustCommand {
    /// Change nothing.
    Read,
    /// Add an invitation whose token has this address.
    Invite(Invitation, String),
    /// Delete the invitation with this ID.
    Revoke(String),
    /// Change the secret, and lock out all nodes but the members.
    Ban { banned: BTreeSet<NodeId>, members: BTreeSet<NodeId> },
    /// Spread an encryption key, without using it.
    AddKey(Secret),
    /// Encrypt new objects with this key.
    ActivateKey(Secret),
}

/// The state after a [`TrustCommand`].
#[derive(Clone, Debug)]
pub struct TrustReport {
    pub file: KeyringFile,
    pub is_saved: bool,
    /// The port at which this node listens for others.
    pub port: Option<u16>,
}

struct Guest {
    node: NodeId,
    invitation: Secret,
    deadline: Instant,
}

/// The inputs of the node that belong to no file.
#[derive(Default)]
pub(super) struct Trust {
    configured_keys: Vec<EncryptionKey>,
    configured_address: Option<String>,
    /// The option that binds the node to loopback, if any.
    loopback_option: Option<&'static str>,
    guests: BTreeMap<LinkId, Guest>,
}

impl Node {
    pub(super) fn load_keyring(&mut self, now: Now, mut file: KeyringFile, rpc_secret: Secret) {
        if file.keyring.ban.is_none() {
            file.first_secret = rpc_secret;
        }
        let info = &mut self.membership.info;
        self.trust = Trust {
            configured_keys: self.view.config.encryption_keys.clone(),
            configured_address: info.address.clone(),
            ..Trust::default()
        };
        info.address = info.address.take().or_else(|| file.public_address.clone());
        if let Some(name) = &file.name {
            info.hostname.clone_from(name);
        }
        if let Some((id, address)) =
            file.inviter.clone().filter(|_| self.membership.peers.is_empty())
        {
            self.membership.add_contact(Contact { id: Some(id), address }, now);
        }
        self.membership.keyring = KeyringState::new(self.view.node, file);
        self.publish_encryption_keys();
    }

    pub fn keyring(&self) -> &Keyring {
        &self.membership.keyring.file().keyring
    }

    /// Whether an invitation has named an address for other machines.
    pub fn expects_other_machines(&self) -> bool {
        self.membership.keyring.file().public_address.is_some()
    }

    /// Reports that this option keeps other machines from connecting.
    pub fn record_loopback_option(&mut self, option: &'static str) {
        self.trust.loopback_option = Some(option);
    }

    /// The secrets for a new connection: see [`Identity::preferred_secrets`].
    pub fn list_preferred_secrets(&self, is_incoming: bool) -> Vec<[u8; 32]> {
        let invitations = self.membership.keyring.file().invitations.iter().filter(|_| is_incoming);
        let secrets = self.keyring().secret().into_iter().chain(invitations.map(|it| it.secret));
        secrets.map(|secret| secret.0).collect()
    }

    /// The node's keys, with its present secrets.
    pub fn complete_identity(&self, keys: &Identity, is_incoming: bool) -> Identity {
        let preferred_secrets = self.list_preferred_secrets(is_incoming);
        Identity { secret: self.find_first_secret().0, preferred_secrets, ..keys.clone() }
    }

    fn find_first_secret(&self) -> Secret {
        self.membership.keyring.file().first_secret
    }

    /// Call this after each handshake, with its [`proven_secret`](mews_wire::Connection::proven_secret).
    pub fn screen_peer(&mut self, now: Now, node: NodeId, proven: Option<[u8; 32]>) -> PeerAccess {
        match proven.map(Secret) {
            None => {}
            // It has joined at another node a moment ago.
            secret if secret == self.keyring().secret() => {
                self.change_keyring(now, |file| file.keyring.add_member(node));
            }
            Some(invitation) if self.find_invitation(invitation).is_some() => {
                let link = self.membership.links.allocate_id();
                let deadline = now.mono.after(GUEST_TIMEOUT);
                self.trust.guests.insert(link, Guest { node, invitation, deadline });
                self.close_old_guests(now);
                return PeerAccess::Guest(link);
            }
            // It was revoked during the handshake.
            Some(_) => return PeerAccess::LockedOut,
        }
        if !self.membership.is_locked_out(node) {
            return PeerAccess::Member;
        }
        let reason = match self.keyring().is_banned(node) {
            true => "it is banned",
            false => {
                "a ban has replaced its rpc_secret. If the node is yours, add it with `mews node \
                 invite`"
            }
        };
        let name = self.name_peer(node);
        self.membership.log_refusal(now, true, format_args!("refused node {name}: {reason}"));
        PeerAccess::LockedOut
    }

    fn name_peer(&self, node: NodeId) -> String {
        format_node_name(
            node,
            self.membership.peers.get(&node).and_then(|it| it.hostname.as_deref()),
        )
    }

    fn find_invitation(&self, secret: Secret) -> Option<&Invitation> {
        self.membership.keyring.file().invitations.iter().find(|it| it.secret == secret)
    }

    fn change_keyring<T>(&mut self, now: Now, change: impl FnOnce(&mut KeyringFile) -> T) -> T {
        self.membership.change_keyring(now, &mut self.effects, change)
    }

    pub(super) fn close_old_guests(&mut self, now: Now) {
        let guests = &mut self.trust.guests;
        while let Some((&link, oldest)) = guests.first_key_value()
            && (oldest.deadline <= now.mono || guests.len() > GUESTS_MAX)
        {
            guests.remove(&link);
            self.effects.push(NodeEffect::Close { link });
        }
    }

    /// Answers a request through a connection of no member.
    pub(super) fn serve_guest(&mut self, now: Now, link: LinkId, message: &Message) -> Message {
        let Some(&Guest { node, invitation, .. }) = self.trust.guests.get(&link) else {
            return rpc::encode_error(PeerError::Unreachable);
        };
        let Ok(Request::Join(request)) = rpc::decode_request(message) else {
            return rpc::encode_error(PeerError::Malformed);
        };
        let admitted = self.admit_guest(now, node, invitation, request);
        if admitted.is_ok() && !self.membership.keyring.is_saved() {
            // The guest asks again. After a crash, the token would otherwise admit one more.
            return rpc::encode_error(PeerError::Busy);
        }
        let welcome = admitted.map(|()| {
            Box::new(Welcome {
                first_secret: self.find_first_secret(),
                keyring: self.keyring().clone(),
                configured_keys: self
                    .trust
                    .configured_keys
                    .iter()
                    .map(|key| Secret(key.bytes()))
                    .collect(),
            })
        });
        rpc::encode_reply(&Reply::Join(welcome), Bytes::new())
    }

    fn admit_guest(
        &mut self,
        now: Now,
        node: NodeId,
        secret: Secret,
        request: JoinRequest,
    ) -> Result<(), String> {
        let JoinRequest { name, clock, cluster } = request;
        let invitation = self.find_invitation(secret).ok_or("the token was revoked")?;
        if !invitation.guests.contains_key(&node) {
            invitation.check_open(now.wall, clock)?;
        }
        if self.keyring().is_banned(node) {
            return Err("this node is banned for good. To use the machine again, join with empty \
                        directories"
                .to_owned());
        }
        if cluster.is_some() && cluster != self.history().cluster() {
            return Err(
                "this node has a store of its own, and stores cannot be merged. Join with an empty \
                 directory; `mews import s3` can copy its objects later"
                    .to_owned(),
            );
        }
        check_node_name(&name)?;
        let peers = self.membership.peers.iter();
        let is_taken = peers
            .filter_map(|(id, peer)| Some((id, peer.hostname.as_ref()?)))
            .chain(&invitation.guests)
            .chain([(&self.view.node, &self.membership.info.hostname)])
            .any(|(id, other)| *id != node && other.eq_ignore_ascii_case(&name));
        if is_taken {
            return Err(format!(
                "the cluster already has a node named {name}; choose another name with --name"
            ));
        }
        if self.history().role(node).is_some() && !self.membership.is_locked_out(node) {
            // Containers may share the variable with the token of a further node, whose place this is.
            return Ok(());
        }
        self.change_keyring(now, |file| {
            file.keyring.add_member(node);
            for invitation in file.invitations.iter_mut().filter(|it| it.secret == secret) {
                if invitation.guests.insert(node, name.clone()).is_none() {
                    let name = format_node_name(node, Some(&name));
                    let id = invitation.id();
                    log::info!("node {name} joins with invitation {id}");
                }
            }
        });
        Ok(())
    }

    pub(super) fn control_trust(
        &mut self,
        now: Now,
        command: TrustCommand,
    ) -> Result<TrustReport, String> {
        match command {
            TrustCommand::Read => {}
            TrustCommand::Invite(invitation, address) => {
                self.add_invitation(now, invitation, address)?
            }
            TrustCommand::Revoke(id) => {
                self.change_keyring(now, |file| file.invitations.retain(|it| it.id() != id));
            }
            TrustCommand::Ban { banned, members } => self.ban_nodes(now, &banned, members)?,
            TrustCommand::AddKey(key) => self.change_keyring(now, |file| {
                file.keyring.keys.entry(key).or_default();
            }),
            TrustCommand::ActivateKey(key) => {
                self.change_keyring(now, |file| file.keyring.activate_key(key))
            }
        }
        self.reconcile(now);
        let state = &self.membership.keyring;
        let port = self.membership.info.port;
        Ok(TrustReport { file: state.file().clone(), is_saved: state.is_saved(), port })
    }

    fn add_invitation(
        &mut self,
        now: Now,
        invitation: Invitation,
        address: String,
    ) -> Result<(), String> {
        let is_local = address.starts_with("localhost:")
            || address.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback());
        if let Some(option) = self.trust.loopback_option.filter(|_| !is_local) {
            let port = self.membership.info.port.unwrap_or_default();
            return Err(format!(
                "this node listens for other nodes only on this machine; set {option} to \
                 \"[::]:{port}\", and restart it"
            ));
        }
        // A further member would keep this ban from merging with the same one at another node.
        if self.keyring().ban.as_ref().is_some_and(|ban| !ban.holds(&self.history().members())) {
            return Err("the last ban does not hold yet; start the nodes that `mews status` names"
                .to_owned());
        }
        let public = self.change_keyring(now, |file| {
            if file.invitations.len() >= INVITATIONS_MAX {
                file.invitations.retain(|it| it.is_open(now.wall));
            }
            if file.invitations.len() >= INVITATIONS_MAX {
                return Err(format!(
                    "this node has {INVITATIONS_MAX} open invitations; end one with `mews node \
                     revoke`"
                ));
            }
            file.invitations.push(invitation);
            if !is_local {
                file.public_address = Some(address);
            }
            Ok(file.public_address.clone())
        })?;
        self.membership.info.address = self.trust.configured_address.clone().or(public);
        Ok(())
    }

    fn ban_nodes(
        &mut self,
        now: Now,
        banned: &BTreeSet<NodeId>,
        members: BTreeSet<NodeId>,
    ) -> Result<(), String> {
        if !members.contains(&self.view.node) || !members.is_disjoint(banned) {
            return Err("the nodes that stay must include this one, and no banned one".to_owned());
        }
        let needed = Feature::Keyring.level();
        let old = self
            .membership
            .up_peers()
            .find(|(id, it)| members.contains(id) && it.level < Some(needed));
        if let Some((old, _)) = old {
            let name = self.name_peer(old);
            let release = needed.release();
            return Err(format!(
                "node {name} would ignore the ban; upgrade it to {release} first, or stop it"
            ));
        }
        let share = Secret(self.seed.bytes());
        self.change_keyring(now, |file| file.keyring.add_ban(banned, members, share));
        Ok(())
    }

    /// Puts new keys into the view, and into gossip.
    pub(super) fn publish_encryption_keys(&mut self) {
        if !std::mem::take(&mut self.membership.keyring.has_news) {
            return;
        }
        let encryption_keys = self.keyring().list_encryption_keys(&self.trust.configured_keys);
        self.membership.info.encryption_keys =
            encryption_keys.iter().map(|key| u64::from_be_bytes(key.id())).collect();
        let config = Config { encryption_keys, ..self.view.config.clone() };
        self.view = Arc::new(View { config, ..View::clone(&self.view) });
    }
}
