//! Keeps the file `credentials` of a quickstart in step with its key. The daemon writes it only at
//! a start.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use mews_admin_api::{api::GetKeyInfoResponse, call};
use mews_daemon::{identity::KeyPair, messages::format_credentials, plan};

use super::Client;
use crate::{client::parse_credentials, terminal};

/// The file, and its key.
fn read_file(dir: &Path) -> Option<(PathBuf, KeyPair)> {
    let path = dir.join(plan::CREDENTIALS);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            terminal::print_warning(&format!("{} may be outdated: {error}", path.display()));
            return None;
        }
    };
    let (id, secret) = parse_credentials(&text)?;
    Some((path, KeyPair { id, secret }))
}

fn find_file(client: &Client, id: &str) -> Option<(PathBuf, KeyPair)> {
    read_file(client.node_dir()?).filter(|(_, saved)| saved.id == id)
}

/// Catches up with a rotation in the console or at another node. `client` is for the node in `dir`.
pub fn refresh_secret(client: &Client, dir: &Path) {
    let Some((path, saved)) = read_file(dir) else { return };
    let query = [("id", &*saved.id), ("showSecretKey", "true")];
    match client.call(call::GetKeyInfo, &query).and_then(|json| json.parse()) {
        Ok(key) => write_secret(&path, saved, &key),
        Err(failure) => {
            terminal::print_warning(&format!("{} may be outdated: {failure}", path.display()));
        }
    }
}

/// A failure is only a warning, because the command must still print the secret.
pub fn update_secret(client: &Client, key: &GetKeyInfoResponse) {
    let Some((path, saved)) = find_file(client, &key.access_key_id) else { return };
    write_secret(&path, saved, key);
}

fn write_secret(path: &Path, saved: KeyPair, key: &GetKeyInfoResponse) {
    let Some(secret) = key.secret_access_key.clone().filter(|it| *it != saved.secret) else {
        return;
    };
    let new = format_credentials(&KeyPair { secret, ..saved });
    let name = path.display();
    // In place, so that the file keeps its owner and its mode under sudo.
    match fs::write(path, new) {
        Ok(()) => terminal::print_message(&format!("note: {name} now has the new secret")),
        Err(error) => terminal::print_warning(&format!(
            "cannot write the new secret to {name}: {error}. The node's next start writes it"
        )),
    }
}

pub fn remove_key(client: &Client, id: &str) {
    let Some((path, _)) = find_file(client, id) else { return };
    let name = path.display();
    match fs::remove_file(&path) {
        Ok(()) => terminal::print_message(&format!(
            "note: removed {name}, which had this key. `mews key create` makes another one"
        )),
        Err(error) => terminal::print_warning(&format!("{name} still has this key: {error}")),
    }
}
