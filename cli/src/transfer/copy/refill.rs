//! Gives the lost versions of one object key their data back, from a backup or an ordinary folder.
//!
//! A *lost* version is still listed in the cluster, but some blocks of its data are gone. Blocks
//! are identified by their hash. So uploading the same content again, and aborting that upload,
//! heals the version in place: even an old or locked one, which keeps its ID and time.
//!
//! Healing in place does not work for an encrypted version, or if the list of its blocks is lost,
//! too. A current version is then *rewritten*: it is replaced by a new version with the same
//! content.

use super::{
    content::compare_plain_file, copier::CopyTask, object::copy_version, pair::HealStep, parts,
    worker::KeyWorker,
};
use crate::{
    client::{S3Bucket, S3Request},
    transfer::{
        model::version::{KeyVersions, ListedVersion, ObjectFeatures, VersionInfo},
        read::{
            error::CopyError,
            inspect::{Inspection, Inspector, select_version},
            listing::look_up_key,
        },
    },
};

/// The argument of `look_up_key` that lists older versions and delete markers, too.
const WITH_ALL_VERSIONS: bool = true;

/// The result of a step for one lost version.
enum Healing {
    Healed,
    /// The version stays lost, for this reason.
    StillLost(&'static str),
}

/// Performs one step for each lost version of a key. `listed.source` has all contents that the
/// folder has for the key. `listed.target` has only the IDs of the lost versions; `None` means the
/// current one.
pub async fn heal_key(
    worker: &mut KeyWorker<'_>,
    listed: &KeyVersions,
    step: HealStep,
) -> Result<(), CopyError> {
    let pair = worker.pair;
    let key = &listed.key;
    let Some(target) = &pair.target else { return Ok(()) };
    let versions = look_up_key(&mut worker.copier.target, target, key, WITH_ALL_VERSIONS).await?;
    for id in listed.target.iter().map(|lost| &lost.id) {
        let lost = versions.iter().rfind(|version| id.is_none() || version.id == *id);
        // A client may have deleted the version since the cluster has reported it.
        let Some(lost) = lost.filter(|lost| !lost.is_marker) else { continue };
        let Some(content) = find_content(worker, key, &listed.source, lost).await? else {
            if step == HealStep::Find {
                worker.record_difference("lost, and this folder lacks the content", key);
            }
            continue;
        };
        let healing = match step {
            HealStep::Find => Healing::Healed,
            // Each upload is encrypted with a new salt, so it would not produce the lost blocks.
            HealStep::Refill if content.encryption.is_some() => continue,
            HealStep::Refill => {
                let task =
                    CopyTask { key, version: &content, target, headers: &[], replaces: None };
                parts::store_blocks(&mut worker.copier, task).await?;
                Healing::Healed
            }
            HealStep::Rewrite => {
                rewrite_version(worker, target, key, content, lost, &versions).await?
            }
        };
        match healing {
            Healing::Healed => worker.record_finding(|tally| tally.healed.add(key)),
            Healing::StillLost(reason) => {
                worker.record_difference(format!("still lost: {reason}"), key)
            }
        }
    }
    Ok(())
}

/// Among the `contents` that the folder has for a key, finds the newest with the bytes of `lost`.
async fn find_content(
    worker: &mut KeyWorker<'_>,
    key: &str,
    contents: &[ListedVersion],
    lost: &ListedVersion,
) -> Result<Option<VersionInfo>, CopyError> {
    let features = worker.pair.source_features;
    for listed in contents.iter().rev().filter(|content| content.size == lost.size) {
        let inspected = worker.copier.source.inspect_version(key, listed, features).await?;
        let Inspection::Found(mut content) = inspected else { continue };
        // The file of an ordinary folder has no ETag. If it has the right bytes, this sets
        // `equal_etag`.
        compare_plain_file(&mut worker.copier, key, &mut content, lost).await?;
        if content.listed.etag == lost.etag || content.equal_etag.is_some() {
            return Ok(Some(*content));
        }
    }
    Ok(None)
}

/// Whether this is the *null version*, which a write creates or replaces while versioning is off.
fn is_null_version(version: &ListedVersion) -> bool {
    version.id.as_deref() == Some("null")
}

/// Replaces the version `lost` by a new one with this content. The new one gets the tags, the lock
/// and the ACL that the lost one has now. `versions` are all versions of the key, the oldest first.
async fn rewrite_version(
    worker: &mut KeyWorker<'_>,
    bucket: &S3Bucket,
    key: &str,
    content: VersionInfo,
    lost: &ListedVersion,
    versions: &[ListedVersion],
) -> Result<Healing, CopyError> {
    // A new version always becomes the current one, so it cannot stand in for an older one.
    if versions.last() != Some(lost) {
        return Ok(Healing::StillLost("an older version that cannot be healed in place; see --to"));
    }
    let writes_null_version = !worker.pair.target_features.keeps_versions;
    if writes_null_version && !is_null_version(lost) && versions.iter().any(is_null_version) {
        return Ok(Healing::StillLost(
            "it would replace an older version. Enable versioning first",
        ));
    }
    let features = ObjectFeatures { has_acls: true, ..ObjectFeatures::default() };
    let mut inspector = Inspector { connection: &mut worker.copier.target, bucket, features, key };
    let present = match inspector.inspect_version(lost).await? {
        Inspection::Found(present)
            if content.has_data_of(&present) && !present.lacks_attributes =>
        {
            *present
        }
        Inspection::Found(_) | Inspection::Unreadable(_) => {
            return Ok(Healing::StillLost(
                "it has other metadata than in this folder. Delete it first",
            ));
        }
        Inspection::Missing => return Err(CopyError::TargetChanged),
    };
    let version =
        VersionInfo { attributes: present.attributes, encryption: present.encryption, ..content };
    copy_version(&mut worker.copier, key, &version, Some(&lost.etag), None).await?;
    if writes_null_version && is_null_version(lost) {
        // The write itself has replaced the lost version.
        return Ok(Healing::Healed);
    }
    delete_replaced_version(worker, bucket, key, lost).await
}

/// Deletes the version `lost`, but only after a listing has shown that its replacement is current.
async fn delete_replaced_version(
    worker: &mut KeyWorker<'_>,
    bucket: &S3Bucket,
    key: &str,
    lost: &ListedVersion,
) -> Result<Healing, CopyError> {
    let versions = look_up_key(&mut worker.copier.target, bucket, key, WITH_ALL_VERSIONS).await?;
    if !versions.last().is_some_and(|current| current.id != lost.id && current.size == lost.size) {
        return Err(CopyError::TargetChanged);
    }
    let delete = S3Request::object("DELETE", key).query(select_version("", lost.id.as_deref()));
    let response = worker.copier.target.send(bucket, &delete).await?;
    match response.status {
        200 | 204 | 404 => Ok(Healing::Healed),
        403 => Ok(Healing::StillLost("a locked version. A new one has its content")),
        _ => Err(CopyError::from_response("cannot remove its lost version", &response)),
    }
}
