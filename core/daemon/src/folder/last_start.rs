//! What a start leaves for the next one without a command.

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{args::Quickstart, setup::Setup};

/// Their values are no secrets.
const KEPT_VARIABLES: [&str; 7] = [
    "MEWS_ADDRESS",
    "MEWS_RPC_SECRET_FILE",
    "MEWS_ENCRYPTION_KEY_FILE",
    "MEWS_ADMIN_TOKEN_FILE",
    "MEWS_METRICS_TOKEN_FILE",
    "MEWS_ALLOW_WORLD_READABLE_SECRETS",
    "MEWS_MEMORY_LIMIT",
];

/// Without them, a node loses its cluster, cannot decrypt objects, or shows its metrics to all. The
/// operator has kept their values off the disk.
const SECRET_VARIABLES: [&str; 3] =
    ["MEWS_RPC_SECRET", "MEWS_ENCRYPTION_KEY", "MEWS_METRICS_TOKEN"];

/// The file [`LAST_START_FILE`](crate::plan::LAST_START_FILE), as JSON. An address that is `None`
/// has its default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LastStart {
    pub s3_addr: Option<SocketAddr>,
    pub rpc_addr: Option<SocketAddr>,
    pub web_addr: Option<SocketAddr>,
    pub admin_addr: Option<SocketAddr>,
    /// Whether `quickstart` and `join` keep these addresses. A stored record may lack this mark.
    /// They then do not, because an upgrade must not make the same command open a port.
    pub applies_to_commands: bool,
    /// The absolute path of a complete configuration, which replaces the addresses.
    pub config: Option<String>,
    pub variables: BTreeMap<String, String>,
    /// The names of the variables that had secrets.
    pub secret_variables: BTreeSet<String>,
}

fn is_set(variables: &[(String, String)], wanted: &str) -> bool {
    variables.iter().any(|(name, value)| name == wanted && !value.is_empty())
}

impl LastStart {
    pub(crate) fn from_args(args: &Quickstart) -> Self {
        Self {
            s3_addr: Some(args.s3_address()),
            rpc_addr: args.rpc_addr,
            web_addr: args.web_addr,
            admin_addr: Some(args.admin_address()),
            applies_to_commands: true,
            ..Self::default()
        }
    }

    /// Adds the addresses that `quickstart` or `join` was not given.
    pub(super) fn fill_addresses(&self, args: &mut Quickstart) {
        args.s3_addr = args.s3_addr.or(self.s3_addr);
        args.rpc_addr = args.rpc_addr.or(self.rpc_addr);
        args.web_addr = args.web_addr.or(self.web_addr);
        // These commands neither restore nor demand the token, so the open port could show the
        // metrics to all.
        let had_metrics_token = self.secret_variables.contains("MEWS_METRICS_TOKEN")
            || self.variables.contains_key("MEWS_METRICS_TOKEN_FILE");
        if !had_metrics_token {
            args.admin_addr = args.admin_addr.or(self.admin_addr);
        }
    }

    /// `None` if the file is damaged.
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// The file for a start with this environment.
    pub fn to_text(&self, environment: &[(String, String)]) -> String {
        let is_kept = |(name, value): &&(String, String)| {
            KEPT_VARIABLES.contains(&name.as_str()) && !value.is_empty()
        };
        let variables = environment.iter().filter(is_kept).cloned().collect();
        let secrets = SECRET_VARIABLES.into_iter().filter(|name| is_set(environment, name));
        let secret_variables = secrets.map(str::to_owned).collect();
        format!("{:#}\n", serde_json::json!(Self { variables, secret_variables, ..self.clone() }))
    }

    /// Adds the variables of the last start that `environment` does not mention. An empty one ends
    /// that.
    pub fn restore_variables(&self, environment: &mut Vec<(String, String)>) {
        for (name, value) in &self.variables {
            let is_replaced = is_set(environment, name.trim_end_matches("_FILE"));
            if !is_replaced && environment.iter().all(|(other, _)| other != name) {
                environment.push((name.clone(), value.clone()));
            }
        }
    }

    /// Fails if `setup` lacks a secret that the last start had in a variable.
    pub(super) fn check_secrets(&self, setup: &Setup) -> Result<(), String> {
        let present = [
            setup.rpc_secret.is_some(),
            !setup.config.encryption_keys.is_empty(),
            setup.metrics_token.is_some(),
        ];
        let all = SECRET_VARIABLES.into_iter().zip(present);
        let missing = all.filter(|(name, has)| !has && self.secret_variables.contains(*name));
        let missing: Vec<_> = missing.map(|(name, _)| name).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the last start had {}. Set the same again. To do without, start once with this \
             node's first command",
            missing.join(" and ")
        ))
    }
}
