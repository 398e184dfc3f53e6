//! Makes the versions of one object key in the cluster equal to those at the source. In a preview,
//! it only counts the work that this would take.
//!
//! The `worker` has the connections, and the *tally* that counts what was found and done.
//!
//! 1. Read the metadata of all versions on both sides. The *target* is the cluster.
//! 2. Match the versions, and update the tags, locks and ACLs of those that are copied already.
//! 3. Append the missing versions, unless that would hide a newer write, or publish the object.

use super::{
    consent::{
        ConsentedAttributes, find_present_attributes, limit_existing_copy, limit_new_copy,
        remove_new_acls,
    },
    content::{check_backup_file, compare_plain_file, has_equal_content},
    describe::{complete_description, describe_source, describe_target, is_equal_in_listings},
    object::copy_version,
    only_missing,
    pair::SyncMode,
    unlisted::count_unlisted_key,
    worker::KeyWorker,
};
use crate::transfer::{
    model::{
        attributes::Attributes,
        version::{KeyVersions, ListedVersion, VersionInfo},
    },
    plan::{
        attributes::{AttributePlan, plan_updates},
        decision::Step,
        versions::{Conflict, VersionMatch, find_conflict, match_versions},
    },
    read::error::CopyError,
};

/// How often the work on a key begins anew because the source has changed it meanwhile.
const SOURCE_CHANGES_MAX: u32 = 5;

const WITHOUT_OLDER_VERSIONS: &str = "without older versions, because versioning is not enabled";

/// Handles one key, whose versions in both listings are given.
pub async fn sync_key(worker: &mut KeyWorker<'_>, listed: &KeyVersions) -> Result<(), CopyError> {
    let pair = worker.pair;
    if is_equal_in_listings(worker, listed) {
        worker.count_equal_version();
        return Ok(());
    }
    let seems_deleted = listed.source.is_empty() && pair.source.as_store().is_some();
    if seems_deleted && count_unlisted_key(worker, listed).await? {
        return Ok(());
    }
    let mut listed = listed.clone();
    // The listing hides a delete marker if the backup's bucket had no versioning, and the preview
    // has not seen a marker that was written during the confirmation.
    if worker.options.only_missing && listed.target.is_empty() {
        listed.target = look_up_target(worker, &listed.key).await?;
    }
    for _ in 0..SOURCE_CHANGES_MAX {
        match try_sync(worker, &listed).await {
            Err(CopyError::SourceChanged) => {}
            result => return result,
        }
        listed.source = worker.look_up_source(&listed.key).await?;
        listed.target = look_up_target(worker, &listed.key).await?;
    }
    Err(CopyError::SourceChanged)
}

/// The versions that the cluster has for a key right now. A restore of only the missing keys also
/// gets those behind a delete marker.
async fn look_up_target(
    worker: &mut KeyWorker<'_>,
    key: &str,
) -> Result<Vec<ListedVersion>, String> {
    let lists_versions = worker.pair.lists_versions;
    if !worker.options.only_missing || lists_versions {
        return worker.copier.look_up_target(key, lists_versions).await;
    }
    let mut versions = worker.copier.look_up_target(key, true).await?;
    Ok(match versions.pop_if(|current| !current.is_marker) {
        Some(current) => vec![current],
        None => versions,
    })
}

/// One attempt at the three steps of this module.
async fn try_sync(worker: &mut KeyWorker<'_>, listed: &KeyVersions) -> Result<(), CopyError> {
    let key = &listed.key;
    let mut target = describe_target(worker.pair, &listed.target)?;
    let Some(mut source) = describe_source(worker, listed, &target).await? else { return Ok(()) };
    compare_current_file(worker, key, &mut source, &target).await?;
    // The listing may be hours old, and a change of attributes has no condition. Without a second
    // look, an object that a client has written since could get the public ACL of its predecessor.
    if worker.mode == SyncMode::Copy && may_change_versions(&source, &target) {
        let present = look_up_target(worker, key).await?;
        if present != listed.target {
            target = describe_target(worker.pair, &present)?;
            compare_current_file(worker, key, &mut source, &target).await?;
        }
    }

    let mut found = match_versions(&source, &target);
    let missing = &source[found.first_missing..];
    let needs_versioning = missing.len() > 1 || missing.iter().any(|it| it.listed.is_marker);
    let features = worker.pair.target_features;
    let is_suspended_deletion = features.suspends_versioning
        && worker.pair.source.as_store().is_some()
        && missing.last().is_some_and(|current| current.listed.is_marker);
    if is_suspended_deletion {
        if missing.len() > 1 {
            worker.record_difference(WITHOUT_OLDER_VERSIONS, key);
            source.drain(found.first_missing..source.len() - 1);
            found = match_versions(&source, &target);
        }
    } else if needs_versioning && !features.keeps_versions {
        worker.record_difference(WITHOUT_OLDER_VERSIONS, key);
        let current = source.pop().filter(|current| !current.listed.is_marker);
        source = Vec::from_iter(current);
        found = match_versions(&source, &target);
    }
    if worker.pair.source_features.gives_no_acls {
        remove_new_acls(&mut source, &target, &found);
    }
    for loss in source.iter().flat_map(|version| &version.losses) {
        worker.record_difference(loss, key);
    }
    for (original, copy) in &found.matched {
        worker.tally.borrow_mut().has_found_copies = true;
        sync_copy(worker, key, &source[*original], &target[*copy]).await?;
    }

    // With suspended versioning, a new delete marker destroys the version `null`.
    let is_null = |version: &VersionInfo| {
        !version.listed.is_marker && version.listed.id.as_deref() == Some("null")
    };
    let adds_marker = is_suspended_deletion && found.first_missing < source.len();
    let destroyed = if adds_marker { target.iter().position(is_null) } else { None };
    if adds_marker && !admit_suspended_deletion(worker, key, &target, destroyed) {
        return Ok(());
    }
    if admit_missing_versions(worker, key, &source, &target, &found) {
        let missing = source.split_off(found.first_missing);
        found.extra.retain(|position| Some(*position) != destroyed);
        count_extra_versions(worker, key, &found, &target, !missing.is_empty());
        append_versions(worker, key, missing, &target).await?;
        if destroyed.is_some() {
            worker.record_finding(|tally| tally.deleted.add(key));
        }
    }
    Ok(())
}

/// Returns whether an import may add a delete marker while versioning is suspended. `destroyed` is
/// the position of the version that this destroys. If not, the tally gets the reason.
fn admit_suspended_deletion(
    worker: &mut KeyWorker<'_>,
    key: &str,
    target: &[VersionInfo],
    destroyed: Option<usize>,
) -> bool {
    let mut affected = target.last().into_iter().chain(destroyed.map(|position| &target[position]));
    if affected.any(|version| !version.listed.is_marker && version.origin.is_none()) {
        worker.record_difference("deleted at the source, but a client has written it", key);
        false
    } else if destroyed.is_some() && !worker.pair.verdicts.allows(Step::Delete) {
        worker.count_orphan(key);
        false
    } else {
        true
    }
}

/// If `source` is the file of an ordinary folder, finds out whether the current version of the
/// `target` has its content.
async fn compare_current_file(
    worker: &mut KeyWorker<'_>,
    key: &str,
    source: &mut [VersionInfo],
    target: &[VersionInfo],
) -> Result<(), CopyError> {
    let (Some(file), Some(current)) = (source.last_mut(), target.last()) else { return Ok(()) };
    file.equal_etag = None;
    compare_plain_file(&mut worker.copier, key, file, &current.listed).await
}

/// Whether the cluster has versions of a key, and these lack a version or an attribute.
fn may_change_versions(source: &[VersionInfo], target: &[VersionInfo]) -> bool {
    let found = match_versions(source, target);
    let differs = |(original, copy): &(usize, usize)| {
        source[*original].attributes != target[*copy].attributes
    };
    !target.is_empty() && (found.first_missing < source.len() || found.matched.iter().any(differs))
}

/// Returns whether the versions that the target lacks may be appended. If not, the tally gets the
/// reason.
fn admit_missing_versions(
    worker: &mut KeyWorker<'_>,
    key: &str,
    source: &[VersionInfo],
    target: &[VersionInfo],
    found: &VersionMatch,
) -> bool {
    if worker.options.only_missing && !only_missing::admit_key(worker, key, source, target, found) {
        return false;
    }
    let conflict = find_conflict(source, target, found, worker.pair.is_unfinished);
    if let Some(conflict) = conflict
        && !worker.pair.verdicts.allows(Step::ReplaceClientObject)
    {
        match conflict {
            Conflict::NewerInCluster => worker.record_finding(|tally| tally.newer.add(key)),
            Conflict::LacksOlderVersions => {
                worker
                    .record_difference("without older versions; --overwrite appends them all", key);
            }
        }
        return false;
    }
    let missing = &source[found.first_missing..];
    if !missing.is_empty() && !worker.pair.verdicts.allows(Step::CopyObject) {
        for _ in missing {
            worker.record_finding(|tally| tally.withheld_copies.add(key));
        }
        return false;
    }
    let review = &worker.pair.access_review;
    let present = find_present_attributes(target);
    if missing.iter().any(|version| review.withholds_version(key, version, &present)) {
        if review.is_limit_final {
            worker.record_difference("not copied, because it would become public; see --to", key);
        } else {
            worker.record_finding(|tally| tally.withheld_objects.add(key));
        }
        return false;
    }
    if worker.options.only_missing && !missing.is_empty() {
        only_missing::name_key(worker, "missing", key);
    }
    if conflict.is_some() && !missing.is_empty() {
        worker.record_finding(|tally| tally.overwritten.add(key));
    }
    true
}

/// Copies the `missing` versions on top of the `target`'s versions, the oldest first.
async fn append_versions(
    worker: &mut KeyWorker<'_>,
    key: &str,
    missing: Vec<VersionInfo>,
    target: &[VersionInfo],
) -> Result<(), CopyError> {
    // Each write is conditional on the ETag of the key's current object; `None` if it has none.
    let current = target.last().filter(|current| !current.listed.is_marker);
    let mut current_etag = current.map(|current| current.listed.etag.clone());
    // The backup's file of the newest version is checked before any version is copied. If only that
    // copy failed, an older version would stay current, and might be public.
    if let (SyncMode::Copy, [_, .., last]) = (worker.mode, &missing[..]) {
        check_backup_file(&mut worker.copier.source, key, last).await?;
    }
    let count = missing.len();
    for (number, mut version) in (1..).zip(missing) {
        let mut opened = None;
        if worker.mode == SyncMode::Copy && version.is_provisional {
            let Some(complete) = complete_description(worker, key, &version).await? else {
                continue;
            };
            (version, opened) = complete;
        }
        // The tags of a provisional version are known only now.
        if !limit_new_copy(worker, key, &mut version, target) {
            return Ok(());
        }
        if worker.mode == SyncMode::Copy {
            let replaces = current_etag.as_deref();
            match copy_version(&mut worker.copier, key, &version, replaces, opened).await {
                Ok(etag) => current_etag = etag,
                // A damaged older version must not keep the later ones from being restored.
                Err(error @ CopyError::BadFile(_)) if number < count => {
                    let text = format!("{}/{key}: an older version: {error}", worker.pair.name);
                    worker.record_finding(|tally| tally.record_failure(text));
                    continue;
                }
                Err(error) => return Err(error),
            }
            let has_new_etag =
                current_etag.as_ref().is_some_and(|etag| *etag != version.listed.etag);
            if has_new_etag && !version.is_plain_file() {
                worker.record_finding(|tally| tally.new_etags.add(key));
            }
        }
        worker.record_finding(|tally| {
            tally.copied.add(key);
            tally.bytes += version.listed.size;
        });
        if !version.listed.is_marker {
            count_public_version(worker, key, &version.attributes);
        }
    }
    Ok(())
}

/// Counts a restored version if the public has access to it afterwards, so that the preview can
/// list the version.
fn count_public_version(worker: &mut KeyWorker<'_>, key: &str, attributes: &Attributes) {
    if worker.pair.access_review.is_public_afterwards(key, attributes) {
        worker.record_finding(|tally| tally.public_afterwards.add(key));
    }
}

/// Counts the versions that only the cluster has, and that stay there. `appends` tells whether the
/// key gets a new version; without versioning, the new version replaces the current one, so the
/// current one is not counted.
fn count_extra_versions(
    worker: &mut KeyWorker<'_>,
    key: &str,
    found: &VersionMatch,
    target: &[VersionInfo],
    appends: bool,
) {
    let pair = worker.pair;
    let keeps_versions = pair.lists_versions && pair.target_features.keeps_versions;
    for &position in &found.extra {
        let is_current = position + 1 == target.len();
        // Under suspended versioning, only the version `null` is replaced.
        let has_id = target[position].listed.id.as_deref().is_some_and(|id| id != "null");
        let stays = keeps_versions || (has_id && pair.target_features.suspends_versioning);
        if is_current && appends && !stays {
            continue;
        }
        // If an earlier import has written this version, the source has deleted it since.
        if target[position].origin.is_some() && pair.source.as_store().is_some() {
            worker.count_orphan(key);
        } else {
            worker.record_finding(|tally| tally.added.add(key));
        }
    }
}

/// The attributes that an existing copy gets from a source that shows the past. The tally gets the
/// reason if they are not the wanted ones.
fn choose_past_attributes<'a>(
    worker: &mut KeyWorker<'_>,
    key: &str,
    ConsentedAttributes { wanted, granted }: &'a ConsentedAttributes,
) -> &'a Attributes {
    // A restore uploads an unlocked version with a short lock, so that the version escapes the
    // bucket's default retention, and then removes that lock. An interrupted restore may have left
    // the short lock behind. So in a bucket that a restore has not finished, the attributes are
    // corrected even without `--overwrite`. The exception is a copy with an ACL that the restore
    // has not given it, because the owner must have changed that copy since.
    let is_half_restored = worker.pair.is_unfinished && wanted.acl == granted.acl;
    if worker.pair.verdicts.allows(Step::AddAttribute) || is_half_restored || wanted == granted {
        return wanted;
    }
    worker.record_difference("with other tags, locks or ACL in the cluster; see --overwrite", key);
    granted
}

/// Handles a version that the cluster has already: updates the tags, the lock and the ACL of its
/// `copy`. With `--verify`, it also compares the contents.
async fn sync_copy(
    worker: &mut KeyWorker<'_>,
    key: &str,
    source: &VersionInfo,
    copy: &VersionInfo,
) -> Result<(), CopyError> {
    let pair = worker.pair;
    let mut plan = AttributePlan::default();
    let mut is_as_source = true;
    let present = &copy.attributes;
    let has_attributes = source.is_from_backup()
        || (pair.source_features.has_attributes && !source.lacks_attributes);
    if has_attributes && pair.verdicts.guards(Step::AddAttribute) {
        let consented = limit_existing_copy(worker, key, &source.attributes, present);
        let chosen = choose_past_attributes(worker, key, &consented);
        is_as_source = *chosen == source.attributes;
        plan = plan_updates(chosen, present, true);
        if consented.granted != *present {
            count_public_version(worker, key, chosen);
        }
    } else if has_attributes {
        plan =
            plan_updates(&source.attributes, present, pair.verdicts.allows(Step::RemoveAttribute));
    }
    if plan.stays_different {
        let reason = "with more tags or locks in the cluster, or another ACL; see --overwrite";
        worker.record_difference(reason, key);
    }
    if worker.mode == SyncMode::Copy {
        for update in &plan.updates {
            worker.copier.update_attribute(key, copy.listed.id.as_deref(), update).await?;
        }
    }
    let reads_content = worker.mode == SyncMode::Verify && !source.listed.is_marker;
    if reads_content && !has_equal_content(&mut worker.copier, key, source, copy).await? {
        worker.record_difference("with another content in the cluster", key);
    } else if !plan.updates.is_empty() {
        worker.record_finding(|tally| tally.updated.add(key));
    } else if is_as_source && !plan.stays_different {
        worker.count_equal_version();
    }
    Ok(())
}
