//! Invitations, bans, and the rotation of the encryption key.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct InvitationRequest {
    /// `HOST` or `HOST:PORT` at which the new nodes reach this one. The default is its public
    /// address.
    pub address: Option<String>,
    /// The number of nodes that may join. The default is 2 for a single node, and otherwise 1.
    pub nodes: Option<u16>,
    /// The default is a day.
    pub expires_in_secs: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct CreateInvitationResponse {
    /// For `mewsd join`. It is shown only once.
    pub token: String,
    pub address: String,
    pub invitation: InvitationResp,
    /// The node whose name and zone the new machine inherits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<ReplacedNodeResp>,
    /// Set if `address` works only in the local network, or with `MEWS_CREATE_STORE=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ReplacedNode"))]
pub struct ReplacedNodeResp {
    pub id: String,
    /// Its host name, or else the beginning of its ID.
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct InvitationResp {
    pub id: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub expiration: String,
    pub nodes: u16,
    /// The names of the nodes that it has admitted.
    pub joined: Vec<String>,
    /// Whether it admits a further node.
    pub open: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RevokeInvitationRequest {
    pub id: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JoinedNodeRequest {
    pub id: String,
    /// The default is the node's name.
    pub zone: Option<String>,
    /// The default is the size of its data disks.
    pub capacity: Option<u64>,
    /// It serves requests, and stores no copies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_gateway: bool,
    /// Its data disks have the blocks of the node that it replaces, so it needs no further room for
    /// these.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_blocks: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BanRequest {
    /// The IDs of the nodes to ban.
    pub nodes: Vec<String>,
    /// The IDs of the nodes that get the new secret. All others are locked out.
    #[serde(default)]
    pub members: Vec<String>,
    /// Change nothing, and propose as members also this node and those with a role.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct BanNodesResponse {
    pub members: Vec<String>,
    /// Whether a majority has stored the ban.
    pub holds: bool,
    /// The consequences, and the next steps.
    pub message: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct RotateEncryptionKeyResponse {
    pub id: String,
    /// In the form of `encryption_key`. It is shown only once.
    pub key: String,
    /// The nodes that switch to it when they are connected again.
    pub pending: Vec<String>,
}
