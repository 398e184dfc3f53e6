//! The rows of alerts. They are settings of the cluster, so every node has them.

use mews_base::time::Timestamp;
use mews_cluster::problem::Problem;
use mews_store::table::names::SettingPrefix;
use serde::{Deserialize, Serialize};

use crate::setting::ClusterSetting;

/// A single row, whose name is empty.
pub const ALERT_TARGETS: ClusterSetting<Vec<AlertTarget>> =
    ClusterSetting::new(SettingPrefix::AlertTargets, "alerts");
pub const SENT_ALERTS: ClusterSetting<Vec<SentAlert>> =
    ClusterSetting::new(SettingPrefix::SentAlerts, "alerts");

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
