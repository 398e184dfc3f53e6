//! Handles an object key that the cluster has, but that the listing of an import's source lacks.
//!
//! A listing alone proves no deletion: MinIO hides `cat.jpg/small` once `cat.jpg` exists, and other
//! stores list keys out of order. So a key counts as deleted only if a listing of that very key
//! lacks it too, and a HEAD finds neither an object nor a delete marker.

use super::{describe::describe_target, pair::SyncMode, worker::KeyWorker};
use crate::{
    client::S3Request,
    transfer::{
        model::version::{KeyVersions, ListedVersion, VersionInfo},
        plan::{
            decision::Step,
            deletion::{is_locked, select_deletions},
        },
        read::{error::CopyError, inspect::select_version, records::may_be_from_client},
    },
};

enum Verdict {
    /// Either the source lists the key after all, or the cluster no longer has it.
    Settled,
    /// No import is known to have written all versions in the cluster.
    Foreign,
    /// The source does not confirm a deletion, for this reason.
    Unconfirmed(String),
    /// The source has deleted the key, of which the cluster has these versions.
    Deleted(Vec<VersionInfo>),
}

async fn judge_key(worker: &mut KeyWorker<'_>, listed: &KeyVersions) -> Result<Verdict, CopyError> {
    let key = &listed.key;
    // A deletion must know all versions, as they are now. The listing may be hours old.
    let versions = match worker.pair.verdicts.allows(Step::Delete) {
        true => worker.copier.look_up_target(key, true).await?,
        false => listed.target.clone(),
    };
    // If a store lists out of order, its listing brings the key later, and it is handled then.
    if versions.is_empty() || !worker.look_up_source(key).await?.is_empty() {
        return Ok(Verdict::Settled);
    }
    if versions.iter().any(|version| may_be_from_client(version.record.as_deref())) {
        return Ok(Verdict::Foreign);
    }
    let Some(head) = worker.copier.source.probe_key(key).await? else {
        return Ok(Verdict::Foreign);
    };
    let reason = match (head.status, head.header("x-amz-delete-marker")) {
        (404, None | Some("false")) => {
            return Ok(Verdict::Deleted(describe_target(worker.pair, &versions)?));
        }
        (200 | 404, _) => "hidden from the source's listing".to_owned(),
        (status, _) => format!("not listed at the source, and unreadable there ({status})"),
    };
    Ok(Verdict::Unconfirmed(format!("{reason}, so neither compared nor deleted")))
}

/// Counts a key for the preview or the summary, and changes nothing. Returns false if its versions
/// are still to be counted as those that only the cluster has.
pub async fn count_unlisted_key(
    worker: &mut KeyWorker<'_>,
    listed: &KeyVersions,
) -> Result<bool, CopyError> {
    let key = &listed.key;
    match judge_key(worker, listed).await? {
        Verdict::Settled => {}
        Verdict::Unconfirmed(reason) => worker.record_difference(reason, key),
        Verdict::Deleted(versions) if worker.pair.verdicts.allows(Step::Delete) => {
            count_deletions(worker, key, &versions)
        }
        Verdict::Deleted(_) | Verdict::Foreign => return Ok(false),
    }
    Ok(true)
}

fn count_deletions(worker: &mut KeyWorker<'_>, key: &str, versions: &[VersionInfo]) {
    let (deleted, kept) = select_deletions(versions);
    for _ in deleted {
        if worker.mode == SyncMode::Preview {
            worker.record_finding(|tally| tally.deleted.add(key));
        } else {
            // The deletions precede the copy. If the copy still finds this version, its deletion
            // has failed, or was not in the preview.
            worker.count_orphan(key);
        }
    }
    let has_lock = versions.iter().any(is_locked);
    for _ in kept {
        if has_lock {
            worker.record_difference("deleted at the source, but locked in the cluster", key);
        } else {
            worker.record_finding(|tally| tally.added.add(key));
        }
    }
}

/// Deletes the versions of a key, if the source has deleted it. The versions that stay are not
/// reported here, because the copy that follows reports them.
pub async fn delete_unlisted_key(
    worker: &mut KeyWorker<'_>,
    listed: &KeyVersions,
) -> Result<(), CopyError> {
    if !listed.source.is_empty() {
        return Ok(());
    }
    let Verdict::Deleted(versions) = judge_key(worker, listed).await? else { return Ok(()) };
    let (deleted, _) = select_deletions(&versions);
    for version in deleted {
        delete_version(worker, &listed.key, &version.listed).await?;
        worker.record_finding(|tally| tally.deleted.add(&listed.key));
    }
    Ok(())
}

async fn delete_version(
    worker: &mut KeyWorker<'_>,
    key: &str,
    version: &ListedVersion,
) -> Result<(), CopyError> {
    let query = select_version("", version.id.as_deref());
    let mut request = S3Request::object("DELETE", key).query(query);
    // The ETag is a condition, because the ID alone could delete a client's new write: without
    // versioning, each write has the ID `null`.
    if !version.is_marker {
        request = request.header("if-match", format!("\"{}\"", version.etag));
    }
    let bucket = worker.copier.require_target()?;
    let response = worker.copier.target.send(bucket, &request).await?;
    match response.status {
        // 404 answers a repeated request whose first attempt has succeeded.
        204 | 404 => Ok(()),
        409 | 412 => Err(CopyError::TargetChanged),
        _ => Err(CopyError::from_response("cannot delete it", &response)),
    }
}
