//! Checks the node's own secrets: that of the cluster, the encryption keys, and the tokens of the
//! Admin API.

use mews_cluster::view::EncryptionKey;

use super::{
    placeholders,
    reader::{ConfigError, ConfigReader, Table},
    secrets::SecretReader,
};
use crate::identity;

/// The secrets that the environment may also set.
pub(super) struct NodeSecrets {
    pub rpc_secret: Option<[u8; 32]>,
    pub encryption_keys: Vec<EncryptionKey>,
    pub admin_token: Option<String>,
    pub metrics_token: Option<String>,
}

pub(super) fn read_node_secrets(
    reader: &mut ConfigReader<'_>,
    secrets: &SecretReader<'_>,
    top: Option<Table<'_, '_>>,
    admin: Option<Table<'_, '_>>,
) -> NodeSecrets {
    let rpc_secret = secrets.read(reader, top, "rpc_secret").and_then(|text| {
        let secret = identity::parse_secret(&text);
        if secret.is_none() {
            let name = secrets.name_secret("rpc_secret");
            reader.error(format!(
                "{name} must be 64 hexadecimal digits; create one with `openssl rand -hex 32`"
            ));
        }
        secret
    });
    let encryption_keys = secrets.read(reader, top, "encryption_key").and_then(|text| {
        let keys = identity::parse_encryption_keys(&text);
        if keys.is_none() {
            let name = secrets.name_secret("encryption_key");
            reader.error(format!(
                "{name} must be 64 hexadecimal digits, or several such keys separated by \
                 spaces; create one with `openssl rand -hex 32`"
            ));
        }
        keys
    });
    let encryption_keys = encryption_keys.unwrap_or_default();
    let admin_token = read_token(reader, secrets, admin, "admin_token");
    let metrics_token = read_token(reader, secrets, admin, "metrics_token");
    if metrics_token.is_some() && metrics_token == admin_token {
        let admin = secrets.name_secret("admin_token");
        let metrics = secrets.name_secret("metrics_token");
        reader.error(format!(
            "{admin} and {metrics} are equal, which gives metrics readers full access; use \
             different tokens"
        ));
    }
    NodeSecrets { rpc_secret, encryption_keys, admin_token, metrics_token }
}

fn read_token(
    reader: &mut ConfigReader<'_>,
    secrets: &SecretReader<'_>,
    admin: Option<Table<'_, '_>>,
    key: &str,
) -> Option<String> {
    let token = secrets.read(reader, admin, key)?;
    // The token must fit into an `Authorization` header, and must be hard to guess.
    let is_valid = token.len() >= 16 && token.bytes().all(|b| b.is_ascii_graphic());
    if !is_valid && !placeholders::is_placeholder(&token) {
        let name = secrets.name_secret(key);
        reader.error(format!(
            "{name} must be at least 16 visible ASCII characters; create one with `openssl rand \
             -hex 32`"
        ));
    }
    Some(token)
}

/// Anybody could guess a token such as `${TOKEN}`.
pub(super) fn disable_placeholder(
    reader: &mut ConfigReader<'_>,
    key: &str,
    token: Option<String>,
) -> Option<String> {
    if !token.as_deref().is_some_and(placeholders::is_placeholder) {
        return token;
    }
    let text = format!(
        "{key} looks like a variable, which is not expanded, so this token is disabled; remove it \
         and set the environment variable MEWS_{}, or write the token itself",
        key.to_ascii_uppercase()
    );
    reader.mistakes.push(ConfigError { line: None, text });
    None
}
