//! The targets of alerts.

use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddAlertTargetRequest {
    /// Replaces a target with the same URL.
    pub url: String,
    /// `ntfy`, `gotify`, `slack`, `discord`, `json` or `heartbeat`. Default: by the URL, or else
    /// `json`.
    pub format: Option<String>,
    /// A bearer token. A value with a space is the whole `Authorization` header.
    pub auth: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AlertTargetResp {
    pub id: String,
    /// `command` for the `alert_command` of the node that answers.
    pub format: String,
    /// The URL without its path and query, which are secrets. For a command, its program.
    pub address: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AlertTestResp {
    pub target: AlertTargetResp,
    /// Null if the target has accepted the message.
    pub error: Option<String>,
}
