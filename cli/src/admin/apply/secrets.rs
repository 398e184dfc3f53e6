//! Finds the imported keys whose secret differs from their `secret_file`.
//!
//! The cluster cannot tell a rotated key from a file with a new secret, and has no call to set a
//! secret. So `mews apply` changes neither side, and fails with advice for both cases.

use std::path::Path;

use mews_admin_api::{api::Refusal, call};
use mews_base::shell::quote;

use super::{file::DesiredState, plan::CurrentState};
use crate::admin::{Client, change::read_secret};

/// Returns an error message for each imported key whose secret differs from its file, or cannot be
/// compared. `dir` is the base of relative paths.
pub fn find_differences(
    client: &Client,
    wanted: &DesiredState,
    current: &CurrentState,
    dir: &Path,
) -> Vec<String> {
    let existing = wanted.keys.iter().filter(|(name, _)| current.keys.contains_key(*name));
    let differences = existing.filter_map(|(name, key)| {
        let (id, file) = key.import.as_ref()?;
        let reason = compare_secret(client, id, &dir.join(file)).err()?;
        Some(format!("key {name}: {reason}"))
    });
    differences.collect()
}

fn compare_secret(client: &Client, id: &str, file: &Path) -> Result<(), String> {
    // Only the import needs the file, so its owner may have deleted it since.
    if !mews_local::may_exist(file) {
        return Ok(());
    }
    let key = match client.fetch(call::GetKeyInfo, &[("id", id), ("showSecretKey", "true")]) {
        Ok(key) => key,
        // The token of an automatic job may lack access to secrets on purpose.
        Err(failure) if failure.is_refusal(Refusal::OutOfScope) => return Ok(()),
        Err(failure) => return Err(format!("cannot compare its secret: {failure}")),
    };
    if key.secret_access_key == Some(read_secret(file)?) {
        return Ok(());
    }
    let id = quote(id);
    Err(format!(
        "its secret differs from {}, and was not changed. If the key was rotated, update the file \
         from `mews key info {id} --show-secret`. To end the present secret, run `mews key rotate \
         {id}` first, or give the key a new id and delete the old one",
        file.display()
    ))
}
