//! The rows of alerts. They are settings of the cluster, so every node has them.

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, problem::Problem};
use mews_store::{StoreError, Table, table::access::SettingRow};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::certificate::row_key;

mews_base::named_enum! {
    /// The form of the requests to a target.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum AlertFormat {
        Ntfy = "ntfy",
        Gotify = "gotify",
        Slack = "slack",
        Discord = "discord",
        Json = "json",
        Heartbeat = "heartbeat",
    }
}

/// An address for alerts. Its URL is a secret, too.
#[derive(Clone, Serialize, Deserialize)]
pub struct AlertTarget {
    pub id: String,
    pub format: AlertFormat,
    pub url: String,
    /// The value of the `Authorization` header.
    pub authorization: Option<String>,
}

/// A problem of which a target has received the beginning, but not the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SentAlert {
    pub problem: Problem,
    /// The node of the problem, which its own encoding omits.
    pub node: Option<String>,
    /// The node that has last seen the problem and sent it.
    pub sender: String,
    pub sent_at: Timestamp,
}

/// The key of the list of [`AlertTarget`]s.
pub fn targets_key() -> Vec<u8> {
    row_key("alert/targets", "")
}

/// The key of a target's list of [`SentAlert`]s.
pub fn sent_key(target: &str) -> Vec<u8> {
    row_key("alert/sent/", target)
}

pub fn parse_list<T: DeserializeOwned>(row: &SettingRow) -> Result<Vec<T>, PeerError> {
    serde_json::from_str(row.document.value.as_deref().unwrap_or("[]")).map_err(|error| {
        let reason = format!("alerts: {error}");
        PeerError::Store(StoreError::Damaged { table: Table::Setting, reason })
    })
}
