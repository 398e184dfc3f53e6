//! Writes the planned settings of a bucket to the cluster.
//!
//! The cluster may still refuse a setting. Usually, the refusal is reported, and the transfer goes
//! on without that setting. But without its versioning, object lock or public access block, a
//! bucket would lose versions, leave them unprotected or publish them. Such a bucket must get no
//! objects.

use crate::{
    client::{S3Bucket, S3Connection, S3Request},
    transfer::{
        model::{
            setting::{ACCESS_BLOCK, ACL, OBJECT_LOCK, POLICY, SettingKind, VERSIONING},
            statement::has_deny,
        },
        plan::{policy::remove_connection_conditions, settings::SettingsPlan},
    },
};

/// Writes the settings that come before the objects, and notes each refusal in `plan`. Fails if the
/// bucket must not get objects.
pub fn write_settings(plan: &mut SettingsPlan, target: &S3Bucket) -> Result<(), String> {
    let mut connection = S3Connection::new(&target.store);
    for (kind, document) in std::mem::take(&mut plan.writes) {
        // An earlier round of this loop may have failed to write the policy. A public ACL or a
        // website could then publish the objects which that policy protects.
        if document.is_some() && plan.features.would_bypass_policy(kind) {
            let name = kind.title();
            plan.notes.report_omission(format!("{name}: not set, because the policy is missing"));
            continue;
        }
        let mut write =
            |document: Option<&str>| write_setting(&mut connection, target, kind, document);
        let Err(refusal) = write(document.as_deref()) else { continue };
        if matches!(kind, VERSIONING | OBJECT_LOCK | ACCESS_BLOCK) {
            return Err(refusal);
        }
        plan.notes.report_omission(refusal);
        let (POLICY, Some(policy)) = (kind, &document) else { continue };
        plan.features.lacks_website_limit = plan.has_limited_website;
        // The policy was refused, perhaps for a condition on the client's IP address or on TLS.
        // Behind a reverse proxy, a node cannot judge these, so it accepts such conditions only if
        // its option `trusted_proxies` says which proxies exist. The second attempt therefore uses
        // a stricter policy without those conditions.
        let stricter = remove_connection_conditions(policy);
        if stricter.is_some_and(|stricter| write(Some(&stricter)).is_ok()) {
            plan.notes.report_omission(
                "policy: imported without the access that depends on the client's address or TLS",
            );
        } else if has_deny(policy) {
            plan.notes.report_omission("no key gets permissions, because a Deny is not in force");
            plan.features.lacks_denial = true;
        }
    }
    Ok(())
}

/// Writes the settings that had to wait until the objects were copied, such as a suspended
/// versioning.
pub fn write_deferred_settings(plan: &SettingsPlan, target: &S3Bucket) -> Result<(), String> {
    let mut connection = S3Connection::new(&target.store);
    for (kind, document) in &plan.deferred {
        write_setting(&mut connection, target, *kind, Some(document))?;
    }
    Ok(())
}

/// Sets or removes one setting. The "document" of an ACL is only its name, which goes into a
/// header.
fn write_setting(
    connection: &mut S3Connection,
    target: &S3Bucket,
    kind: SettingKind,
    document: Option<&str>,
) -> Result<(), String> {
    let request = match (kind, document) {
        (ACL, _) => S3Request::bucket("PUT").header("x-amz-acl", document.unwrap_or("private")),
        (_, Some(document)) => S3Request::bucket("PUT").body_with_md5(document.as_bytes()),
        (_, None) => S3Request::bucket("DELETE"),
    };
    let request = request.query(format!("{}=", kind.name()));
    let response = smol::block_on(connection.send(target, &request));
    match response.and_then(|response| response.require_success()) {
        Ok(_) => Ok(()),
        Err(reason) => Err(format!("{}: refused by the cluster: {reason}", kind.title())),
    }
}
