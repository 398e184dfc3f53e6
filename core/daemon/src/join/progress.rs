//! The state of an unfinished join, with which any start can continue it.

use mews_base::id::NodeId;
use mews_cluster::trust::{JoinToken, Welcome};
use serde_json::{Value, json};

use super::JoinOptions;
use crate::start::{DataDirFacts, has_dirs_of};

/// The file [`JOINING_FILE`](crate::plan::JOINING_FILE), as JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinProgress {
    pub token: JoinToken,
    /// The name that the operator has chosen.
    pub name: Option<String>,
    pub zone: Option<String>,
    pub capacity: Option<u64>,
    pub address: Option<String>,
    pub is_gateway: bool,
    /// Whether the node has stored the secrets of the cluster.
    pub is_admitted: bool,
    /// The node that this one replaces.
    pub predecessor: Option<NodeId>,
    /// Whether it has had the data directories of that node. The start gives them another owner.
    pub has_blocks: bool,
}

impl JoinProgress {
    /// `None` without a token. `saved` is the file of an earlier attempt.
    pub fn begin(options: &JoinOptions, saved: Option<&Self>) -> Option<Self> {
        let token = options.token.clone()?;
        Some(Self {
            name: options.name.clone(),
            zone: options.zone.clone(),
            capacity: options.capacity,
            address: options.address.clone(),
            is_gateway: options.is_gateway,
            is_admitted: false,
            predecessor: saved.and_then(|saved| saved.predecessor),
            has_blocks: saved.is_some_and(|saved| saved.has_blocks),
            token,
        })
    }

    /// Records the answer of the inviting node to `node`, which has these data directories.
    pub fn accept_welcome(&mut self, welcome: &Welcome, node: NodeId, dirs: &[DataDirFacts]) {
        let predecessor = welcome.predecessor.as_ref().map(|it| it.node);
        let had_blocks = self.has_blocks && self.predecessor == predecessor;
        self.has_blocks = had_blocks || predecessor.is_some_and(|it| has_dirs_of(it, node, dirs));
        self.predecessor = predecessor;
        self.is_admitted = true;
    }

    pub fn to_text(&self) -> String {
        let file = json!({
            "token": self.token.encode(),
            "name": self.name,
            "zone": self.zone,
            "capacity": self.capacity,
            "address": self.address,
            "is_gateway": self.is_gateway,
            "is_admitted": self.is_admitted,
            "predecessor": self.predecessor.map(|node| node.to_string()),
            "has_blocks": self.has_blocks,
        });
        format!("{file:#}\n")
    }

    /// `None` if the file is damaged.
    pub fn parse(text: &str) -> Option<Self> {
        let file: Value = serde_json::from_str(text).ok()?;
        Some(Self {
            token: file["token"].as_str()?.parse().ok()?,
            name: file["name"].as_str().map(str::to_owned),
            zone: file["zone"].as_str().map(str::to_owned),
            capacity: file["capacity"].as_u64(),
            address: file["address"].as_str().map(str::to_owned),
            // A stored file may lack this field. The node is then no gateway.
            is_gateway: file["is_gateway"] == true,
            is_admitted: file["is_admitted"].as_bool()?,
            predecessor: file["predecessor"].as_str().and_then(NodeId::from_hex),
            has_blocks: file["has_blocks"].as_bool()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use mews_cluster::{
        node::layouts,
        trust::{Keyring, Predecessor, Secret},
    };

    use super::*;
    use crate::owner::DataDirOwner;

    #[test]
    fn repeated_join_still_reports_the_blocks_of_the_predecessor() {
        let [old, new] = [NodeId([1; 32]), NodeId([2; 32])];
        let address = "home:3901".to_owned();
        let options = JoinOptions {
            token: Some(JoinToken { node: NodeId([3; 32]), address, secret: Secret([4; 32]) }),
            name: None,
            zone: Some("attic".to_owned()),
            capacity: Some(5),
            address: Some("attic.example.org".to_owned()),
            is_gateway: true,
            exits: false,
        };
        let role = layouts::default_role(1);
        let welcome = Welcome {
            first_secret: Secret([5; 32]),
            keyring: Keyring::default(),
            configured_keys: Vec::new(),
            options: None,
            predecessor: Some(Predecessor { node: old, name: None, role }),
        };
        let join = |saved: Option<&JoinProgress>, node| {
            let owner = Some(DataDirOwner { node, start_count: 1, database: None });
            let dirs = [DataDirFacts { owner, has_blocks: true, ..DataDirFacts::unknown("data") }];
            let mut progress = JoinProgress::begin(&options, saved).unwrap();
            progress.accept_welcome(&welcome, new, &dirs);
            progress
        };
        let first = join(None, old);
        assert!(first.has_blocks && first.predecessor == Some(old));
        assert_eq!(JoinProgress::parse(&first.to_text()).as_ref(), Some(&first));
        assert_eq!(join(Some(&first), new), first);
        assert!(!join(None, new).has_blocks);
    }
}
