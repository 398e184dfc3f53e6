//! Revokes access that a file denies, although the cluster does not show it. A node that is down
//! may have stored a grant whose command has failed, and would spread it on its return. A later
//! revocation overrides that grant.

use super::{
    file::DesiredState,
    plan::{CurrentState, compare_permissions, find_grant},
};
use crate::admin::{
    Client, Failure,
    change::{Change, ChangeApplier, KeyAccess},
    find,
};

/// The revocations that the file declares for existing keys and buckets, unless the plan has them.
pub fn list_closures(wanted: &DesiredState, current: &CurrentState) -> Vec<Change> {
    let mut closures = Vec::new();
    for (name, key) in &wanted.keys {
        let Some(existing) = current.keys.get(name) else { continue };
        if key.create_bucket == Some(false) && !existing.permissions.create_bucket {
            closures.push(Change::CreateBucket { key: name.clone(), allow: false });
        }
    }
    for (name, bucket) in &wanted.buckets {
        let Some(existing) = current.buckets.get(name) else { continue };
        if bucket.website == Some(None) && existing.website_config.is_none() {
            closures.push(Change::Website { bucket: name.clone(), site: None, rules: 0 });
        }
        if bucket.public == Some(None) && !existing.public_read.enabled {
            closures.push(Change::Public { bucket: name.clone(), prefixes: None });
        }
        for (key, desired) in bucket.allow.iter().flatten() {
            let Some(info) = current.keys.get(key) else { continue };
            let [_, planned] = compare_permissions(*desired, find_grant(existing, Some(info)));
            let permissions = desired.map(|is_allowed| !is_allowed);
            if permissions != planned {
                let bucket = name.clone();
                let access = KeyAccess { bucket, key: key.clone(), permissions, prefix: None };
                closures.push(Change::Revoke(access));
            }
        }
    }
    closures
}

/// Sends the revocations if a member is down. Returns the lines of the error message, if any.
pub fn send_closures(
    client: &Client,
    mut applier: ChangeApplier<'_>,
    closures: &[Change],
) -> Vec<String> {
    if closures.is_empty() {
        return Vec::new();
    }
    match is_member_down(client) {
        Ok(true) => applier.apply_each(closures.iter()),
        Ok(false) => {}
        Err(failure) => return vec![format!("cannot tell whether a node is down: {failure}")],
    }
    if !applier.failures.is_empty() {
        let advice = "A node is down, and may have access that the file denies. Fix the problem, \
                      then repeat the command";
        applier.failures.push(advice.to_owned());
    }
    applier.failures
}

/// False if the token may not read the status, which a file without a layout does not require.
fn is_member_down(client: &Client) -> Result<bool, Failure> {
    let nodes = match find::fetch_status(client) {
        Err(Failure::Api { status: 403, .. }) => return Ok(false),
        status => status?.nodes,
    };
    Ok(nodes.iter().any(|node| !node.is_up && (node.role.is_some() || node.draining)))
}
