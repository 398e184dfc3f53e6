//! Carries out a confirmed plan, in an order that is safe wherever the command is interrupted:
//!
//! 1. Create the access keys and the buckets. Nobody has access to a new bucket yet. An import
//!    records the origin of each bucket.
//! 2. For each bucket, write its settings, and only then its permissions and public access. So a
//!    `Deny` in its policy is in force before anybody can use the bucket. An import then records
//!    the access that it has given.
//! 3. With `--delete`, delete objects in all buckets. Then copy the objects of each bucket, and
//!    write the settings that would have hindered the copy. An import lifts a bucket's quota
//!    during its copy.
//! 4. Set the quotas, and for a restore the creators, whose quotas apply too. They come last,
//!    because a bucket may have exceeded its quota.
//!
//! In step 1, a restore gives its buckets *marks*, aliases that tell the cluster and a repeated
//! restore what is left to do. The access mark is removed after step 2, and the others after step
//! 4. If one bucket fails, the transfer goes on with the others.

use std::{cell::Cell, collections::BTreeSet};

use mews_admin_api::{
    api::{NewCreator, UpdateBucketRequest},
    call,
};
use mews_domain::bucket::mark;

use super::{
    census::{find_overlap, take_census},
    copy::{
        pair::{BucketPair, SyncMode},
        progress::Progress,
        settings::{write_deferred_settings, write_settings},
        walk::{BucketDiff, BucketWalk, WalkEnd},
    },
    model::{census::Overlap, placement::Treatment, version::KeyVersions},
    plan::{
        decision::{Reason, Verdicts},
        marks,
        settings::SettingsPlan,
    },
    provenance::record_origins,
    read::cluster::fetch_inventory,
    report::Summary,
    session::Session,
    survey::BucketSurvey,
};
use crate::{
    admin::{
        bucket::build_alias_request,
        change::{Change, ChangeApplier},
    },
    client::{S3Bucket, S3Connection},
    failure::Failure,
};

/// A bucket that has its settings and permissions, and is ready for its objects.
struct ReadyBucket {
    /// Its position in the inventory of the source.
    position: usize,
    /// Its ID in the cluster.
    id: String,
    target: S3Bucket,
    settings: SettingsPlan,
    /// The object keys that need work, if the preview has found them all. With `None`, all objects
    /// are compared again.
    pending: Option<Vec<KeyVersions>>,
    verdicts: Verdicts,
    /// Whether the preview has announced deletions.
    has_deletions: bool,
    /// Whether the bucket's quota is lifted during the copy.
    lifts_quota: bool,
    /// After step 3: whether a repetition would find nothing more to copy.
    has_all_objects: bool,
}

/// Performs the four steps. `surveys` are the preview's findings for each bucket. `total` is the
/// number and the size of the objects to copy.
pub fn apply_plan(
    session: &mut Session<'_>,
    surveys: Vec<Option<BucketSurvey>>,
    total: (u64, u64),
) -> Summary {
    let progress = Progress::new("", Some(total));
    let mut summary = Summary::new(session.plan.notes.clone());
    let mut applier = ChangeApplier::new(session.client);
    create_keys_and_buckets(session, &mut applier);
    // A bucket without its origin counts as one whose creation has failed, and so gets nothing.
    for (name, failure) in record_origins(session, &session.target, &applier.bucket_ids) {
        applier.bucket_ids.remove(&name);
        summary.record_failure(format!("bucket {name}: {failure}"));
    }
    let marked = add_copy_marks(session, &surveys, &mut applier);

    let mut ready = Vec::new();
    let mut lacks_bucket = false;
    let changes_settings = surveys.iter().flatten().any(|it| !it.settings.writes.is_empty());
    for (position, survey) in surveys.into_iter().enumerate() {
        let name = session.name_bucket(position);
        let Some(survey) = survey else { continue };
        if is_imported_already(session, &name, &survey) {
            summary.notes.append(format_args!("bucket {name}"), &survey.settings.notes);
            continue;
        }
        // A bucket has no ID if its creation has failed. The applier reports that.
        let Some(id) = applier.bucket_ids.get(&name).cloned() else {
            lacks_bucket = true;
            continue;
        };
        match configure_bucket(session, position, id, survey) {
            Ok(bucket) => {
                summary.notes.append(format_args!("bucket {name}"), &bucket.settings.notes);
                give_access(session, &bucket, &mut applier, &mut summary);
                ready.push(bucket);
            }
            Err(reason) => summary.record_failure(format!("bucket {name}: {reason}")),
        }
    }

    if !session.source.purpose.is_restore()
        && (changes_settings || !session.plan.changes.is_empty())
    {
        record_given_access(session, &applier, &mut summary);
    }

    for bucket in ready.iter_mut().filter(|bucket| bucket.has_deletions) {
        let name = session.name_bucket(bucket.position);
        if let Some(reason) = find_deletion_bar(session, bucket) {
            bucket.verdicts = bucket.verdicts.forbid_deletions(reason);
            let reason = reason.describe();
            summary.record_failure(format!("bucket {name}: nothing deleted, because {reason}"));
        } else {
            summary.add_tally(&name, delete_objects(session, bucket).tally);
        }
    }
    let filled = fill_buckets(session, ready, &progress, &mut applier, &mut summary);
    applier.apply_each(session.plan.changes.iter().filter(|change| is_last_change(change)));
    for mut bucket in filled {
        // A bucket whose creation has failed cannot carry a mark. The other buckets therefore keep
        // theirs, because a backup keeps a missing bucket only while some restore is unfinished.
        bucket.has_all_objects &= !lacks_bucket;
        if let Err(failure) = finish_bucket(session, &bucket, &marked, &mut summary) {
            let name = session.name_bucket(bucket.position);
            summary.record_failure(format!("bucket {name}: {failure}"));
        }
    }
    for failure in applier.failures {
        summary.record_failure(failure);
    }
    summary
}

/// The end of step 2 of an import. The record comes after the access, because an interrupted import
/// must still give that unasked. The cluster is read again, because it may have refused a change.
fn record_given_access(session: &Session<'_>, applier: &ChangeApplier<'_>, summary: &mut Summary) {
    match fetch_inventory(session.client, session.source.purpose) {
        Ok(cluster) => {
            for (name, failure) in record_origins(session, &cluster, &applier.bucket_ids) {
                summary.record_failure(format!("bucket {name}: {failure}"));
            }
        }
        Err(failure) => {
            summary.record_failure(format!("cannot record the given access: {failure}"))
        }
    }
}

/// Whether the preview of an import has found nothing to do or to report among a bucket's objects,
/// and no change of the bucket. The temporary key then needs no access to it.
fn is_imported_already(session: &Session<'_>, name: &String, survey: &BucketSurvey) -> bool {
    !session.source.purpose.is_restore()
        && survey.objects.pending.as_ref().is_some_and(Vec::is_empty)
        && survey.settings.writes.is_empty()
        && survey.settings.deferred.is_empty()
        && session.plan.changes.iter().all(|change| change.find_bucket() != Some(name))
}

/// Whether a change must wait until the objects are copied.
fn is_last_change(change: &Change) -> bool {
    matches!(change, Change::Quotas { .. } | Change::KeyQuotas { .. })
}

/// Step 1: applies all changes that give no access to a bucket, and need not wait for the objects.
/// Afterwards, `applier` knows the ID of each bucket.
fn create_keys_and_buckets(session: &Session<'_>, applier: &mut ChangeApplier<'_>) {
    for (position, bucket) in session.source.buckets.iter().enumerate() {
        let Some(existing) = session.find_target_bucket(position) else { continue };
        let name = bucket.name();
        applier.bucket_ids.insert(name.clone(), existing.id.clone());
        // A restore may take over an unused bucket, which then needs the marks of a new one.
        let due_marks = match session.find_treatment(position) {
            Treatment::Create => {
                vec![mark::build_access_mark(&name), mark::build_creation_mark(&name)]
            }
            Treatment::Finish => vec![mark::build_creation_mark(&name)],
            Treatment::Compare | Treatment::ObjectsOnly => Vec::new(),
        };
        for mark in due_marks.into_iter().filter(|mark| !existing.aliases.contains(mark)) {
            applier.apply_each([marks::add_mark(&name, mark)].iter());
        }
    }
    // Only a restore from a backup marks its new buckets; an import and an upload do not. Such a
    // restore is recognised by its buckets' treatment, which is "unfinished" for each new one.
    let marks_new_buckets =
        session.plan.buckets.iter().any(|it| it.placement.treatment.is_unfinished());
    for change in &session.plan.changes {
        if change.find_opened_bucket().is_some() || is_last_change(change) {
            continue;
        }
        if marks_new_buckets {
            applier.apply_each(marks::mark_creation(change).iter());
        } else {
            applier.apply_each([change].into_iter());
        }
    }
}

/// The end of step 1: marks each bucket that is to get objects, before the first of them is filled.
/// Returns the IDs of the buckets that were to be marked. A restore with nothing to do marks none.
fn add_copy_marks(
    session: &Session<'_>,
    surveys: &[Option<BucketSurvey>],
    applier: &mut ChangeApplier<'_>,
) -> BTreeSet<String> {
    let mut marked = BTreeSet::new();
    let Some(scope) = &session.source.scope else { return marked };
    for (position, survey) in surveys.iter().enumerate() {
        let name = session.name_bucket(position);
        let (Some(id), Some(survey)) = (applier.bucket_ids.get(&name).cloned(), survey) else {
            continue;
        };
        let tally = &survey.objects.tally;
        let has_work = tally.copied.count > 0 || tally.updated.count > 0 || tally.needs_repeat();
        if has_work || session.find_treatment(position).is_unfinished() {
            let alias = mark::build_copy_mark(&id, &scope.to_string());
            applier.apply_each([marks::add_mark(&name, alias)].iter());
            marked.insert(id);
        }
    }
    marked
}

/// Step 2, first half: writes the settings of the bucket with this ID. The settings are planned
/// anew, because those of the cluster may have changed during the confirmation. Fails if the
/// bucket must not get objects.
fn configure_bucket(
    session: &mut Session<'_>,
    position: usize,
    id: String,
    survey: BucketSurvey,
) -> Result<ReadyBucket, String> {
    let target = session.open_target(position, &id).map_err(|failure| failure.to_string())?;
    let existing = session.read_settings(&id)?;
    let mut settings = session.plan_settings(position, &existing);
    write_settings(&mut settings, &target)?;
    // The preview's list of differing keys holds only if the bucket behaves as the preview has
    // assumed.
    let pending = survey.objects.pending.filter(|_| survey.settings.features == settings.features);
    let tally = &survey.objects.tally;
    let has_deletions = tally.deleted.count > 0;
    let lifts_quota = session.lifts_quota(position) && (tally.copied.count > 0 || tally.failed > 0);
    Ok(ReadyBucket {
        position,
        id,
        target,
        settings,
        pending,
        verdicts: session.plan.buckets[position].verdicts,
        has_deletions,
        lifts_quota,
        has_all_objects: false,
    })
}

/// Step 2, second half: gives a bucket its permissions and public access, unless the source's
/// policy has a `Deny` that the cluster's bucket did not get. Without that `Deny`, the same
/// permissions would allow more than at the source.
fn give_access(
    session: &Session<'_>,
    bucket: &ReadyBucket,
    applier: &mut ChangeApplier<'_>,
    summary: &mut Summary,
) {
    let name = session.name_bucket(bucket.position);
    if !bucket.settings.features.lacks_denial {
        let changes = session.plan.changes.iter();
        applier.apply_each(changes.filter(|change| change.find_opened_bucket() == Some(&name)));
    }
    if session.find_treatment(bucket.position) == Treatment::Create {
        remove_mark(session, bucket, &mark::build_access_mark(&name), summary);
    }
}

impl ReadyBucket {
    /// `None` if nobody may read the objects at the source.
    fn pair_with_source(&self, session: &Session<'_>) -> Option<BucketPair> {
        let target = Some(self.target.clone());
        let pair =
            session.pair_buckets(self.position, Some(&self.id), target, self.settings.features);
        Some(BucketPair { verdicts: self.verdicts, ..pair? })
    }
}

/// Why the deletions of the preview are no longer safe. Without the preview's keys, the walk
/// deletes all that the source lacks by now. But the source may have been emptied, or the
/// applications may have started, while the command waited for its confirmation.
fn find_deletion_bar(session: &Session<'_>, bucket: &ReadyBucket) -> Option<Reason> {
    if bucket.pending.is_some() {
        return None;
    }
    let records = session.admin.bucket(&bucket.id);
    if take_census(&mut S3Connection::new(&session.admin), &records).evidence.is_some() {
        return Some(Reason::ClientsWrite);
    }
    match find_overlap(&session.source.buckets[bucket.position], &records, &session.options.exclude)
    {
        Overlap::Common => None,
        Overlap::Disjoint { .. } => Some(Reason::NoCommonObject),
        Overlap::Unknown(_) => Some(Reason::IncompleteListing),
    }
}

/// The beginning of step 3: deletes the objects of one bucket that the source no longer has.
fn delete_objects(session: &Session<'_>, bucket: &ReadyBucket) -> BucketDiff {
    let Some(pair) = bucket.pair_with_source(session) else { return BucketDiff::default() };
    let is_unlisted = |listed: &&KeyVersions| listed.source.is_empty();
    let keys =
        bucket.pending.as_ref().map(|keys| keys.iter().filter(is_unlisted).cloned().collect());
    let walk = BucketWalk {
        pair: &pair,
        options: &session.options,
        mode: SyncMode::Delete,
        progress: &Progress::new("deleting: checked ", None),
        cache_space: &Cell::new(0),
    };
    walk.walk_keys(keys)
}

/// Step 3: copies the objects of each bucket. Returns the buckets in which each object was tried,
/// and which have their last settings.
fn fill_buckets(
    session: &Session<'_>,
    ready: Vec<ReadyBucket>,
    progress: &Progress,
    applier: &mut ChangeApplier<'_>,
    summary: &mut Summary,
) -> Vec<ReadyBucket> {
    let mut filled = Vec::new();
    for mut bucket in ready {
        let name = session.name_bucket(bucket.position);
        let mut set_quotas = |(max_size, max_objects)| {
            let change = Change::Quotas { bucket: name.clone(), max_size, max_objects };
            applier.apply_each([change].iter());
        };
        // The quota could stop the copy: outdated copies still count against it, and the source
        // itself may be above its quota.
        if bucket.lifts_quota {
            set_quotas((None, None));
        }
        let diff = copy_objects(session, &mut bucket, progress);
        if bucket.lifts_quota {
            set_quotas(session.source.buckets[bucket.position].quotas());
        }
        bucket.has_all_objects = !diff.tally.needs_repeat();
        summary.add_tally(&name, diff.tally);
        match diff.end {
            WalkEnd::StoreDown => break,
            // The last settings must wait. If versioning were suspended now, the repeated command
            // could not copy the remaining older versions.
            WalkEnd::Aborted => {}
            WalkEnd::Complete => match write_deferred_settings(&bucket.settings, &bucket.target) {
                Ok(()) => filled.push(bucket),
                Err(reason) => summary.record_failure(format!("bucket {name}: {reason}")),
            },
        }
    }
    filled
}

/// Copies the objects of one bucket. `mews restore --lost` copies no objects here. It uploads the
/// lost data in a later step.
fn copy_objects(
    session: &Session<'_>,
    bucket: &mut ReadyBucket,
    progress: &Progress,
) -> BucketDiff {
    if session.source.purpose.only_heals() {
        return BucketDiff::default();
    }
    let Some(pair) = bucket.pair_with_source(session) else { return BucketDiff::default() };
    let walk = BucketWalk {
        pair: &pair,
        options: &session.options,
        mode: SyncMode::Copy,
        progress,
        // Only a preview remembers the keys that differ.
        cache_space: &Cell::new(0),
    };
    walk.walk_keys(bucket.pending.take())
}

/// The end of step 4: gives a new bucket its creator, and removes the marks whose work is done.
/// `marked` is the result of [`add_copy_marks`].
fn finish_bucket(
    session: &Session<'_>,
    bucket: &ReadyBucket,
    marked: &BTreeSet<String>,
    summary: &mut Summary,
) -> Result<(), Failure> {
    let Some(scope) = &session.source.scope else { return Ok(()) };
    let name = session.name_bucket(bucket.position);
    let before = session.find_target_bucket(bucket.position).map_or(&[][..], |it| &it.aliases);
    let mut added = Vec::new();
    if session.find_treatment(bucket.position).is_unfinished() {
        restore_creator(session, bucket, summary)?;
        added.push(mark::build_creation_mark(&name));
    }
    if marked.contains(&bucket.id) {
        added.push(mark::build_copy_mark(&bucket.id, &scope.to_string()));
    }
    added.retain(|alias| !before.contains(alias));
    let removal =
        marks::plan_removal((&bucket.id, &name), scope, before, &added, bucket.has_all_objects);
    for alias in &removal.finished {
        remove_mark(session, bucket, alias, summary);
    }
    if removal.leaves_other_restore {
        summary.notes.hint(format!(
            "bucket {name}: a restore with other options has not finished; see `mews fix`"
        ));
    } else if !bucket.has_all_objects {
        summary.notes.hint(format!(
            "bucket {name}: its restore stays unfinished. Repeat this command, or see `mews fix`"
        ));
    }
    Ok(())
}

/// Gives a bucket the creator that it had in the backup. Fails only if a repetition may succeed.
fn restore_creator(
    session: &Session<'_>,
    bucket: &ReadyBucket,
    summary: &mut Summary,
) -> Result<(), Failure> {
    let Some(creator) = &session.source.buckets[bucket.position].creator else { return Ok(()) };
    let wanted =
        NewCreator { access_key_id: creator.access_key_id.clone(), name: creator.name.clone() };
    let request = UpdateBucketRequest { creator: Some(wanted), ..Default::default() };
    let query = [("id", bucket.id.as_str())];
    let reason = match session.client.post_with_query(call::UpdateBucket, &query, &request) {
        Ok(_) => return Ok(()),
        Err(Failure::Api { status: 403, .. }) => "the token lacks the scope UpdateBucket",
        Err(Failure::Api { status: 409, .. }) => "another key has created this bucket",
        Err(failure) => return Err(failure),
    };
    // Without a quota, the creator is only a name in listings.
    let id = &creator.access_key_id;
    if session.source.keys.iter().any(|key| key.id == *id && key.quotas != (None, None)) {
        let name = session.name_bucket(bucket.position);
        summary.notes.report_omission(format!(
            "bucket {name}: the quota of key {id} no longer limits the writes of others, because \
             {reason}. See `mews bucket set-quotas`"
        ));
    }
    Ok(())
}

/// Removes the alias `mark` from a bucket. A failure goes into the summary.
fn remove_mark(session: &Session<'_>, bucket: &ReadyBucket, mark: &str, summary: &mut Summary) {
    let request = build_alias_request(&bucket.id, mark, None);
    let Err(failure) = session.client.post(call::RemoveBucketAlias, &request) else { return };
    // The owner may have kept the bucket in `mews fix` meanwhile, which removes all marks.
    let info = session.client.fetch(call::GetBucketInfo, &[("id", &bucket.id)]);
    if !info.is_ok_and(|info| info.global_aliases.iter().all(|alias| alias != mark)) {
        let name = session.name_bucket(bucket.position);
        summary.record_failure(format!("bucket {name}: {failure}"));
    }
}
