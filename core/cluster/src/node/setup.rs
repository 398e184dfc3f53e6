//! The inputs for starting a node.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use mews_base::{
    id::{ClusterId, NodeId},
    level::Level,
    seed::Seed,
};

use super::{gossip::Space, layouts, peers::is_address};
use crate::{trust::Secret, view::Config};

/// The inputs for starting a [`Node`](super::Node).
#[derive(Clone, Debug)]
pub struct Setup {
    pub id: NodeId,
    /// The number of this start of the process.
    pub boot: u64,
    /// The level of this node: [`Level::CURRENT`], except where a test imitates the previous
    /// release.
    pub level: Level,
    pub config: Config,
    /// The configured secret of the cluster, which a ban replaces.
    pub rpc_secret: Secret,
    /// New at every start, because version ids come from it.
    pub seed: Seed,
    /// The machine's name, for people.
    pub hostname: String,
    /// The port for connections from peers, if any.
    pub listen_port: Option<u16>,
    /// The `HOST:PORT` at which peers reach this node, if the operator has set one. Otherwise they
    /// try the address that they see.
    pub public_address: Option<String>,
    /// The space of all data directories together.
    pub disk: Option<Space>,
    /// Addresses at which to find the cluster.
    pub bootstrap: Vec<Contact>,
    /// State that an earlier run saved.
    pub saved: SavedState,
}

impl Setup {
    /// A single-node cluster that accepts no connections from other nodes.
    pub fn single_node(id: NodeId, boot: u64, config: Config, seed: Seed) -> Self {
        let layout =
            Some(layouts::encode_first_layout(id, layouts::default_role(1), ClusterId::default()));
        Self {
            id,
            boot,
            level: Level::CURRENT,
            config,
            rpc_secret: Secret::default(),
            seed,
            hostname: String::new(),
            listen_port: None,
            public_address: None,
            disk: None,
            bootstrap: Vec::new(),
            saved: SavedState { layout, synced_version: 1, ..SavedState::default() },
        }
    }
}

/// The small files that a node keeps beside its database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateFile {
    /// The layouts, and each node's progress with them.
    Layout,
    /// The peers, and their last addresses.
    Peers,
    /// See [`KeyringFile`](crate::trust::KeyringFile).
    Keyring,
}

/// The contents of the [`StateFile`]s at the start; `None` for a file that does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedState {
    pub layout: Option<Vec<u8>>,
    pub peers: Option<Vec<u8>>,
    pub keyring: Option<Vec<u8>>,
    /// Each [`BanMark`](crate::trust::BanMark) in the database and the data directories.
    pub ban_marks: Vec<Vec<u8>>,
    /// The layout version for which the database is complete: the result of
    /// [`mews_store::read::read_synced_layout`]; 1 in a cluster that was just founded.
    pub synced_version: u64,
    /// The database has lost rows: the result of [`mews_store::read::has_lost_rows`].
    pub has_lost_rows: bool,
    /// The database counts blocks. Their files are checked before the node counts as complete.
    pub has_blocks: bool,
}

/// The address of a node, and perhaps its id: `ID@HOST:PORT` or `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Contact {
    /// The node that must answer there, if known.
    pub id: Option<NodeId>,
    /// `HOST:PORT`.
    pub address: String,
}

impl Contact {
    /// The `HOST:PORT` for what an operator has typed, with this port if the text has none. `None`
    /// if no node can have it.
    pub fn complete_address(text: &str, port: u16) -> Option<String> {
        let address = match text.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) if text.contains(':') => text.to_owned(),
            Err(_) => format!("{text}:{port}"),
        };
        let is_wildcard = address.parse().is_ok_and(|it: SocketAddr| it.ip().is_unspecified());
        if is_address(&address) && !address.contains('/') && !is_wildcard {
            Some(address)
        } else {
            None
        }
    }
}

impl FromStr for Contact {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (id, address) = match text.split_once('@') {
            None => (None, text),
            Some((id, address)) => {
                let invalid = "expected a node ID of 64 hexadecimal digits before the @";
                (Some(NodeId::from_hex(id).ok_or(invalid)?), address)
            }
        };
        if !address.contains(':') {
            return Err("missing port; use HOST:PORT".to_owned());
        }
        if !is_address(address) {
            return Err(format!("`{address}` is not HOST:PORT (write non-ASCII names as xn--...)"));
        }
        Ok(Self { id, address: address.to_owned() })
    }
}

impl fmt::Display for Contact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(id) => write!(f, "{id}@{}", self.address),
            None => f.write_str(&self.address),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contact_parses_only_valid_host_and_port() {
        let id = NodeId([0xab; 32]);
        for good in
            ["host:3901", "10.0.0.1:1", "[2001:db8::1]:3901", "xn--huschen-5wa.example:3901"]
        {
            let contact = Contact { id: None, address: good.to_owned() };
            assert_eq!(good.parse(), Ok(contact.clone()));
            let named = format!("{id}@{good}");
            assert_eq!(named.parse(), Ok(Contact { id: Some(id), ..contact }));
        }
        let long = format!("{}:1", "a".repeat(300));
        for bad in
            ["host", "host:0", "host:65536", ":1", " h:1", "h :1", "häuschen:1", "a@b:1", &long]
        {
            assert!(bad.parse::<Contact>().is_err(), "{bad}");
            assert!(format!("{id}@{bad}").parse::<Contact>().is_err(), "{id}@{bad}");
        }
    }
}
