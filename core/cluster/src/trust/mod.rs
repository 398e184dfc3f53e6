//! Who belongs to the cluster: invitations, bans, and the secrets that change with them.
//! `architecture/trust.md` has the protocol.

mod invitation;
mod keyring;
mod mark;

use std::collections::BTreeSet;

use mews_base::id::{Hash, NodeId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use invitation::{
    Invitation, JoinRequest, JoinToken, Predecessor, Welcome, check_node_name,
    explain_unfinished_upgrade,
};
pub use keyring::{Ban, Keyring, RivalBan};
pub use mark::BanMark;

use crate::{address::is_local, cbor};

/// The first byte of the file.
const FORMAT: u8 = 1;

/// Random bytes that are never printed.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(#[serde(with = "serde_bytes")] pub [u8; 32]);

impl Secret {
    /// Recognizes it, without revealing it.
    fn to_fingerprint(self) -> Hash {
        Hash(blake3::derive_key("Mews 2026 fingerprint of a secret", &self.0))
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// The contents of [`StateFile::Keyring`](crate::node::StateFile::Keyring). Peers get only the
/// keyring itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyringFile {
    pub keyring: Keyring,
    /// The `rpc_secret` before the first ban, for handshakes with members that lack the present
    /// secret.
    pub first_secret: Secret,
    pub invitations: Vec<Invitation>,
    /// The address in this node's latest invitation for other machines, or of `join --address`.
    pub public_address: Option<String>,
    /// While `public_address` is a local one: the last one that works from elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outside_address: Option<String>,
    /// `mewsd join --name`, which replaces the host name.
    pub name: Option<String>,
    /// The node that has invited this one, with its address.
    pub inviter: Option<(NodeId, String)>,
    /// The nodes whose rival bans a start has found. This node obeys nobody until the operator's
    /// ban, or a join.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub rivals: BTreeSet<NodeId>,
    /// The fingerprints of the shares that a join has dropped, so that no [`BanMark`] brings their
    /// ban back.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub given_up: BTreeSet<Hash>,
}

/// The format, the CBOR, and a hash of both: a damaged secret would look like a valid one.
fn encode_file(contents: &impl Serialize) -> Vec<u8> {
    let mut bytes = cbor::append_encoded(vec![FORMAT], contents);
    bytes.extend(*blake3::hash(&bytes).as_bytes());
    bytes
}

fn decode_file<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let intact = bytes.split_last_chunk::<32>().filter(|(body, hash)| blake3::hash(body) == **hash);
    match intact {
        Some(([FORMAT, body @ ..], _)) => {
            ciborium::from_reader(body).map_err(|error| error.to_string())
        }
        Some(_) => Err("it is from a newer version of Mews".to_owned()),
        None => Err("it is damaged".to_owned()),
    }
}

impl KeyringFile {
    pub fn encode(&self) -> Vec<u8> {
        encode_file(self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        decode_file(bytes)
    }

    /// Takes the ban of the cluster that this node joins. The operator has chosen that cluster, so
    /// a rival ban yields.
    pub fn accept_welcome(&mut self, token: &JoinToken, welcome: &Welcome) {
        let own = std::mem::replace(&mut self.keyring, welcome.keyring.clone());
        self.keyring.add_keys_of(&own);
        // The inviting node may have missed the ban, and then gets it from this one.
        if own.ban.as_ref().is_some_and(|ban| ban.members.contains(&token.node)) {
            self.keyring.merge(&own).unwrap_or_else(|RivalBan| log::warn!("giving up a rival ban"));
        }
        self.given_up.extend(&own.list_fingerprints() - &self.keyring.list_fingerprints());
        self.rivals.clear();
        self.invitations.clear();
        self.first_secret = welcome.first_secret;
        self.inviter = Some((token.node, token.address.clone()));
    }

    /// Records the address of an invitation. A local one must not replace the name by which other
    /// homes find this node.
    pub fn record_invitation_address(&mut self, address: String) {
        let before = self.find_announced_address().filter(|before| !is_local(before));
        self.outside_address = if is_local(&address) { before } else { None };
        self.public_address = Some(address);
    }

    /// The address that this node tells its peers, unless its configuration has one.
    pub fn find_announced_address(&self) -> Option<String> {
        self.outside_address.as_ref().or(self.public_address.as_ref()).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyring_file_detects_each_damaged_byte() {
        let mut file = KeyringFile::default();
        file.keyring.keys.entry(Secret([1; 32])).or_default();
        assert_eq!(KeyringFile::decode(&file.encode()).as_ref(), Ok(&file));
        for at in 0..file.encode().len() {
            let mut bytes = file.encode();
            bytes[at] ^= 1;
            assert!(
                KeyringFile::decode(&bytes).is_err() && KeyringFile::decode(&bytes[..at]).is_err()
            );
        }
    }
}
