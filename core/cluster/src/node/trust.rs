//! Decides who may connect, answers joins, and executes the operator's commands about
//! [trust](crate::trust).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use mews_base::{
    id::{ClusterId, NodeId},
    time::{Instant, Now},
};
use mews_wire::Message;

use super::{
    Contact, LinkId, Node, NodeEffect,
    control::{Command, CommandError},
    membership::{KeyringState, MarkState, Membership},
    state::ClusterState,
    status::format_node_name,
};
use crate::{
    address::is_loopback,
    effect::PeerError,
    rpc::{self, Reply, Request},
    trust::{
        Invitation, JoinRequest, KeyringFile, Secret, Welcome, check_node_name,
        explain_unfinished_upgrade,
    },
    view::EncryptionKey,
};

/// Each handshake compares all of them. Closed ones stay until their place is needed, to explain
/// refusals.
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
    /// Change nothing, but fail if an invitation cannot have this address.
    CheckAddress(String),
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

impl Command for TrustCommand {
    type Answer = Result<TrustReport, CommandError>;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.trust.change_keyring(now, self, &mut node.cluster).map_err(CommandError::Trust)?;
        node.reconcile(now);
        let state = &node.cluster.membership.keyring;
        let port = node.cluster.membership.info.port;
        let configured_address = node.trust.configured_address.clone();
        let file = state.file().clone();
        let creates_store = node.trust.creates_store;
        Ok(TrustReport {
            file,
            is_saved: state.is_saved(),
            port,
            configured_address,
            creates_store,
        })
    }
}

/// The state after a [`TrustCommand`].
#[derive(Clone, Debug)]
pub struct TrustReport {
    pub file: KeyringFile,
    pub is_saved: bool,
    /// The port at which this node listens for others.
    pub port: Option<u16>,
    /// `rpc_public_addr`.
    pub configured_address: Option<String>,
    /// See [`Node::record_store_creation`].
    pub creates_store: bool,
}

struct Guest {
    node: NodeId,
    invitation: Secret,
    deadline: Instant,
}

/// The configured keys and address, and the connections of joining nodes. The keyring is in the
/// membership.
#[derive(Default)]
pub(super) struct Trust {
    configured_keys: Vec<EncryptionKey>,
    configured_address: Option<String>,
    /// The option that binds the node to loopback, if any.
    pub(super) loopback_option: Option<&'static str>,
    pub(super) creates_store: bool,
    /// See [`WatchReport::restored_from`](super::health::WatchReport::restored_from).
    pub(super) restored_from: Option<ClusterId>,
    guests: BTreeMap<LinkId, Guest>,
}

impl Trust {
    pub(super) fn load(
        now: Now,
        mut file: KeyringFile,
        ban_marks: &[Vec<u8>],
        rpc_secret: Secret,
        cluster: &mut ClusterState,
    ) -> Self {
        if file.keyring.ban.is_none() {
            file.first_secret = rpc_secret;
        } else if file.first_secret != rpc_secret {
            log::warn!(
                "ignoring the rpc_secret of this node: a ban has replaced it. A node that was off \
                 during the ban needs the old rpc_secret to return, or `mews node invite`"
            );
        }
        let mark = MarkState::load(ban_marks, &file, rpc_secret);
        if mark.lost.is_some() {
            // The lost ban has revoked them.
            file.invitations.clear();
        }
        let info = &mut cluster.membership.info;
        let trust = Self {
            configured_keys: cluster.view.config.encryption_keys.clone(),
            configured_address: info.address.clone(),
            ..Self::default()
        };
        info.address = info.address.take().or_else(|| file.find_announced_address());
        if let Some(name) = &file.name {
            info.hostname.clone_from(name);
        }
        if let Some((id, address)) =
            file.inviter.clone().filter(|_| cluster.membership.peers.is_empty())
        {
            cluster.membership.add_contact(Contact { id: Some(id), address }, now);
        }
        cluster.membership.keyring = KeyringState::new(cluster.view.node, file, mark);
        trust.publish_encryption_keys(cluster);
        trust
    }

    pub(super) fn screen_peer(
        &mut self,
        now: Now,
        node: NodeId,
        proven: Option<[u8; 32]>,
        cluster: &mut ClusterState,
    ) -> PeerAccess {
        match proven.map(Secret) {
            None => {}
            // It has joined at another node a moment ago.
            secret if secret == cluster.keyring().secret() => {
                cluster.change_keyring(now, |file| file.keyring.add_member(node));
            }
            Some(invitation)
                if find_invitation(cluster.membership.keyring.file(), invitation).is_some() =>
            {
                let link = cluster.membership.links.allocate_id();
                let deadline = now.mono.after(GUEST_TIMEOUT);
                self.guests.insert(link, Guest { node, invitation, deadline });
                self.close_old_guests(now, cluster);
                return PeerAccess::Guest(link);
            }
            // It was revoked during the handshake.
            Some(_) => return PeerAccess::LockedOut,
        }
        if !cluster.membership.is_locked_out(node) {
            return PeerAccess::Member;
        }
        let reason = match cluster.keyring().is_banned(node) {
            true => "it is banned",
            false => {
                "a ban has replaced its rpc_secret. If the node is yours, add it with `mews node \
                 invite`"
            }
        };
        let name = name_peer(&cluster.membership, node);
        cluster.membership.log_refusal(now, true, format_args!("refused node {name}: {reason}"));
        PeerAccess::LockedOut
    }

    pub(super) fn close_old_guests(&mut self, now: Now, cluster: &mut ClusterState) {
        let guests = &mut self.guests;
        while let Some((&link, oldest)) = guests.first_key_value()
            && (oldest.deadline <= now.mono || guests.len() > GUESTS_MAX)
        {
            guests.remove(&link);
            cluster.effects.push(NodeEffect::Close { link });
        }
    }

    /// Answers a request through a connection of no member.
    pub(super) fn serve_guest(
        &self,
        now: Now,
        link: LinkId,
        message: &Message,
        cluster: &mut ClusterState,
    ) -> Message {
        let Some(&Guest { node, invitation, .. }) = self.guests.get(&link) else {
            return rpc::encode_error(PeerError::Unreachable);
        };
        let Ok(Request::Join(request)) = rpc::decode_request(message) else {
            return rpc::encode_error(PeerError::Malformed);
        };
        if cluster.membership.is_hearing() {
            // A ban may have revoked the invitation.
            return rpc::encode_error(PeerError::Busy);
        }
        let admitted = self.admit_guest(now, node, invitation, request, cluster);
        if admitted.is_ok() && !cluster.membership.keyring.is_saved() {
            // The guest asks again. After a crash, the token would otherwise admit one more.
            return rpc::encode_error(PeerError::Busy);
        }
        let welcome = admitted.map(|()| {
            Box::new(Welcome {
                options: Some(cluster.membership.info.options.clone()),
                first_secret: cluster.membership.keyring.file().first_secret,
                keyring: cluster.keyring().clone(),
                configured_keys: self
                    .configured_keys
                    .iter()
                    .map(|key| Secret(key.bytes()))
                    .collect(),
                predecessor: find_invitation(cluster.membership.keyring.file(), invitation)
                    .and_then(|it| it.predecessor.clone()),
            })
        });
        rpc::encode_reply(&Reply::Join(welcome), Bytes::new())
    }

    fn admit_guest(
        &self,
        now: Now,
        node: NodeId,
        secret: Secret,
        request: JoinRequest,
        cluster: &mut ClusterState,
    ) -> Result<(), String> {
        let JoinRequest { name, is_name_chosen, clock, cluster: theirs, is_restored } = request;
        let invitation = find_invitation(cluster.membership.keyring.file(), secret)
            .ok_or("the token was revoked")?;
        if cluster.membership.obeys_nobody() {
            return Err("the inviting node has found rival bans; run `mews fix` there".to_owned());
        }
        if !invitation.guests.contains_key(&node) {
            invitation.check_open(now.wall, clock)?;
        }
        if cluster.keyring().is_banned(node) {
            return Err("this node is banned for good. To use the machine again, join with empty \
                        directories"
                .to_owned());
        }
        if let Some(theirs) = theirs.filter(|theirs| Some(*theirs) != cluster.lineage().cluster()) {
            self.check_foreign_guest(theirs, is_restored)?;
        }
        let predecessor = invitation.predecessor.as_ref();
        let inherited = predecessor.and_then(|it| it.name.clone()).filter(|_| !is_name_chosen);
        let name = inherited.map_or_else(|| check_node_name(&name).map(|()| name), Ok)?;
        check_name_is_free(cluster, invitation, node, &name)?;
        if cluster.lineage().role(node).is_some() && !cluster.membership.is_locked_out(node) {
            // Containers may share the variable with the token of a further node, whose place this
            // is.
            return Ok(());
        }
        if cluster.lineage().is_level_outdated() {
            return Err(explain_unfinished_upgrade());
        }
        cluster.change_keyring(now, |file| {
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

    /// Refuses a guest with the rows of another cluster, except for a snapshot of the one that this
    /// cluster continues. A member of that one has a layout, and would not accept this cluster's.
    fn check_foreign_guest(&self, theirs: ClusterId, is_restored: bool) -> Result<(), String> {
        if !is_restored {
            return Err(
                "this node has a store of its own, and stores cannot be merged. Join with an empty \
                 directory; `mews import s3` can copy its objects later"
                    .to_owned(),
            );
        }
        if self.restored_from != Some(theirs) {
            return Err("this node has restored a snapshot of another cluster, and stores cannot \
                        be merged. After the loss of all metadata, invite at a node that was \
                        restored from the same cluster. If you have already accepted that loss, \
                        move db.redb out of the metadata directory, and join without it. Free no \
                        unclaimed data until you have restored the snapshot on the new member, as \
                        in \"All metadata is lost\" in the manual"
                .to_owned());
        }
        Ok(())
    }

    fn change_keyring(
        &self,
        now: Now,
        command: TrustCommand,
        cluster: &mut ClusterState,
    ) -> Result<(), String> {
        match command {
            TrustCommand::Read => {}
            TrustCommand::CheckAddress(address) => self.check_address(&address, cluster)?,
            TrustCommand::Invite(invitation, address) => {
                self.add_invitation(now, invitation, address, cluster)?
            }
            TrustCommand::Revoke(id) => {
                cluster.change_keyring(now, |file| file.invitations.retain(|it| it.id() != id));
            }
            TrustCommand::Ban { banned, members } => {
                Self::ban_nodes(now, &banned, members, cluster)?
            }
            TrustCommand::AddKey(key) => cluster.change_keyring(now, |file| {
                file.keyring.keys.entry(key).or_default();
            }),
            TrustCommand::ActivateKey(key) => {
                cluster.change_keyring(now, |file| file.keyring.activate_key(key))
            }
        }
        Ok(())
    }

    fn check_address(&self, address: &str, cluster: &ClusterState) -> Result<(), String> {
        if let Some(option) = self.loopback_option.filter(|_| !is_loopback(address)) {
            let port = cluster.membership.info.port.unwrap_or_default();
            return Err(format!(
                "this node listens for other nodes only on this machine; set {option} to \
                 \"[::]:{port}\", and restart it"
            ));
        }
        Ok(())
    }

    fn add_invitation(
        &self,
        now: Now,
        invitation: Invitation,
        address: String,
        cluster: &mut ClusterState,
    ) -> Result<(), String> {
        self.check_address(&address, cluster)?;
        let keyring = &cluster.membership.keyring;
        if keyring.mark.lost.is_some() || !keyring.file().rivals.is_empty() {
            return Err("this node lacks the last ban; invite at a node that has it, or first \
                        repeat your `mews node ban` here"
                .to_owned());
        }
        // A further member would keep this ban from merging with the same one at another node.
        if cluster
            .keyring()
            .ban
            .as_ref()
            .is_some_and(|ban| !ban.holds(&cluster.lineage().members()))
        {
            return Err("the last ban does not hold yet; start the nodes that `mews status` names"
                .to_owned());
        }
        let public = cluster.change_keyring(now, |file| {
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
            if !is_loopback(&address) {
                file.record_invitation_address(address);
            }
            Ok(file.find_announced_address())
        })?;
        cluster.membership.info.address = self.configured_address.clone().or(public);
        Ok(())
    }

    fn ban_nodes(
        now: Now,
        banned: &BTreeSet<NodeId>,
        members: BTreeSet<NodeId>,
        cluster: &mut ClusterState,
    ) -> Result<(), String> {
        if !members.contains(&cluster.view.node) || !members.is_disjoint(banned) {
            return Err("the nodes that stay must include this one, and no banned one".to_owned());
        }
        let share = Secret(cluster.seed.bytes());
        let earlier = cluster.membership.keyring.find_ban().unwrap_or_default();
        cluster.change_keyring(now, |file| {
            file.keyring.add_ban(&(banned | &earlier.banned), members, share);
            file.rivals.clear();
        });
        Ok(())
    }

    /// Puts new keys into the view, and into gossip.
    pub(super) fn publish_encryption_keys(&self, cluster: &mut ClusterState) {
        if !std::mem::take(&mut cluster.membership.keyring.has_news) {
            return;
        }
        let encryption_keys = cluster.keyring().list_encryption_keys(&self.configured_keys);
        cluster.membership.info.encryption_keys =
            encryption_keys.iter().map(|key| u64::from_be_bytes(key.id())).collect();
        cluster.view_mut().config.encryption_keys = encryption_keys;
    }
}

/// Nodes that are gone have no name any more, and a successor shares that of all its predecessors.
fn check_name_is_free(
    cluster: &ClusterState,
    invitation: &Invitation,
    guest: NodeId,
    name: &str,
) -> Result<(), String> {
    if invitation.predecessor.iter().any(|it| it.name.as_deref() == Some(name)) {
        return Ok(());
    }
    let counts = |id: NodeId| id != guest && !cluster.is_gone(id);
    let peers = cluster.membership.peers.iter();
    let bearer = peers
        .filter_map(|(id, peer)| Some((id, peer.hostname.as_ref()?)))
        .chain(&invitation.guests)
        .chain([(&cluster.view.node, &cluster.membership.info.hostname)])
        .find(|(id, other)| counts(**id) && other.eq_ignore_ascii_case(name));
    match bearer {
        None => Ok(()),
        Some(_) => Err(format!(
            "the cluster already has a node named {name}; choose another name with --name. To take \
             its place, run `mews node replace {}` at a running node, and use its join command",
            mews_base::shell::quote(name)
        )),
    }
}

fn name_peer(membership: &Membership, node: NodeId) -> String {
    format_node_name(node, membership.peers.get(&node).and_then(|it| it.hostname.as_deref()))
}

fn find_invitation(file: &KeyringFile, secret: Secret) -> Option<&Invitation> {
    file.invitations.iter().find(|it| it.secret == secret)
}
