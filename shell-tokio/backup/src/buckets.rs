//! Decides which buckets a *run*, one execution of the backup, copies, and how often it lists each
//! of them. Each bucket has a folder of its own in the backup, and is identified by that folder's
//! name.
//!
//! A listing is no snapshot. If a client renames `z` to `a` while the listing is at `m`, the
//! listing has neither key, and the backup would take the object for deleted. So a run repeats its
//! *pass* over a bucket until one pass finds no change. An object can also move to another bucket,
//! so a change in one bucket makes the run pass over the earlier buckets again.
//!
//! The *coverage* says what the absence of a bucket or an object means. With `Whole`, a client has
//! deleted it. With `AfterLoss`, the store reports lost data or was rolled back, and may have lost
//! it. With `Partial`, the source is an export from only some nodes, so the absence means nothing.
//! An unfinished restore is treated like a loss, because the store has yet to get the missing
//! objects.

use std::collections::BTreeSet;

use mews_admin_api::api::BucketRecord;
use mews_base::{date, time::Timestamp};
use mews_domain::bucket::setting::BucketSetting;

use crate::{
    catalog,
    context::RunContext,
    durable::Root,
    error::BackupError,
    format::BucketState,
    names::{PathChooser, fit_bucket_name, name_bucket},
    report::RunReport,
    run::RunOptions,
    source::{Coverage, Source},
    walk::{PassEnd, PassKind, walk_bucket},
};

/// After this many passes over a bucket that keeps changing, the run gives up repeating. It warns
/// about the bucket in its report, and goes on with the next bucket.
const PASSES_MAX: u32 = 4;

/// The buckets of one run.
pub struct BucketPlan {
    /// All buckets that the backup has after the run, sorted by the names of their folders.
    pub states: Vec<BucketState>,
    /// The folders of the buckets that the run copies. The other buckets stay as an earlier run has
    /// left them.
    pub selected: BTreeSet<String>,
    /// After a loss, or during a restore: the folders of the copied buckets in which an object
    /// stays in the backup, although the store does not list it.
    pub keeping_vanished_keys: BTreeSet<String>,
    /// After a loss, or during a restore: the number of objects in the buckets that the store does
    /// not list, and that stay in the backup.
    pub objects_left_in_place: u64,
    /// The folders of the buckets that a restore has not finished, selected or not.
    pub unfinished: BTreeSet<String>,
    /// The folders of the incomplete buckets that the run cannot copy. Their missing objects must
    /// neither count as deleted, nor become part of a run with other access settings.
    pub left_out: Vec<String>,
    /// The buckets of the previous run that were deleted, renamed or excluded since. They stay in
    /// the run's file until [`retire_buckets`] has marked their objects as gone, because the run
    /// has these objects until then.
    pub vanished: Vec<BucketState>,
}

/// Gives each selected bucket of the store a folder, and decides which other buckets of the
/// previous run stay in the backup.
///
/// `previous` has the buckets of the previous run.
pub fn plan_buckets(
    root: &Root,
    source: &dyn Source,
    options: &RunOptions,
    previous: Vec<BucketState>,
) -> Result<BucketPlan, BackupError> {
    let RunOptions { buckets, selection, .. } = options;
    let coverage = options.coverage;
    let to_state = |bucket: &BucketRecord| {
        let folder = fit_bucket_name(root, name_bucket(bucket, &previous), &previous);
        let earlier = previous.iter().find(|old| old.folder == folder);
        let earlier = earlier.or_else(|| previous.iter().find(|old| old.bucket.id == bucket.id));
        let lifecycle_since = date_lifecycle(bucket, earlier, options.find_start_time());
        BucketState { folder, bucket: bucket.clone(), lifecycle_since, ..BucketState::default() }
    };
    let mut states: Vec<_> = buckets.iter().map(to_state).collect();
    let is_unfinished = |state: &BucketState| options.unfinished.contains(&state.bucket.id);
    // The folders of the previous run count, too, because the backup has the objects of a renamed
    // bucket under its former name.
    let unfinished = states.iter().chain(&previous).filter(|state| is_unfinished(state));
    let unfinished = unfinished.map(|state| state.folder.clone()).collect();
    for name in selection {
        if !states.iter().any(|state| state.is_named(name)) {
            return Err(BackupError::UnknownBucket(name.clone()));
        }
    }
    if !selection.is_empty() {
        states.retain(|state| selection.iter().any(|name| state.is_named(name)));
    }
    let mut selected = BTreeSet::new();
    for state in &mut states {
        // While an alias moves between two buckets, both buckets may have the alias. The second
        // bucket then gets a folder name that is made of its ID.
        if selected.contains(&state.folder) {
            let nameless = BucketRecord { global_aliases: Vec::new(), ..state.bucket.clone() };
            state.folder = name_bucket(&nameless, &[]);
        }
        selected.insert(state.folder.clone());
    }
    let mut plan = BucketPlan {
        states,
        selected,
        keeping_vanished_keys: BTreeSet::new(),
        objects_left_in_place: 0,
        unfinished,
        left_out: Vec::new(),
        vanished: Vec::new(),
    };
    for old in previous {
        if let Some(new) = plan.states.iter_mut().find(|state| state.folder == old.folder) {
            let may_lack_objects = coverage == Coverage::AfterLoss || is_unfinished(new);
            let keeps_objects = may_lack_objects || coverage == Coverage::Partial;
            let has_same_readers = is_equally_public(&old.bucket, &new.bucket)
                && !is_taken_by_stranger(&old.bucket, &new.bucket);
            if may_lack_objects && has_same_readers {
                plan.keeping_vanished_keys.insert(old.folder);
            } else if keeps_objects && !has_same_readers {
                plan.selected.remove(&old.folder);
                plan.left_out.push(old.folder.clone());
                *new = old;
            }
        } else if coverage == Coverage::Partial || !selection.is_empty() {
            // Only a run over the whole store may conclude that a bucket was deleted.
            plan.states.push(old);
        } else if (coverage == Coverage::AfterLoss || !options.unfinished.is_empty())
            && !source.excludes_bucket(&old.bucket)
            && !buckets.iter().any(|it| it.id == old.bucket.id)
        {
            // The bucket was neither excluded nor renamed, so the store may have lost it, or the
            // restore may have yet to create it.
            plan.objects_left_in_place += old.objects.unwrap_or(0);
            plan.states.push(old);
        } else {
            // The bucket's size is cleared, because an interrupted run marks an unknown number of
            // its objects as gone.
            plan.vanished.push(BucketState { objects: None, bytes: 0, ..old });
        }
    }
    plan.states.sort_by(|one, other| one.folder.cmp(&other.folder));
    Ok(plan)
}

/// The [`BucketState::lifecycle_since`] of a bucket in a run that starts `now`. `earlier` is the
/// bucket's state in the previous run.
fn date_lifecycle(
    bucket: &BucketRecord,
    earlier: Option<&BucketState>,
    now: Timestamp,
) -> Option<String> {
    let name = BucketSetting::Lifecycle.name();
    let document = bucket.settings.get(name)?;
    let earlier = earlier?;
    if earlier.bucket.settings.get(name) == Some(document) {
        earlier.lifecycle_since.clone()
    } else {
        Some(date::to_iso8601(now))
    }
}

/// Whether two states of a bucket have the same public prefixes and settings of access.
///
/// Only then may the new run keep an object that the store no longer lists. Say that the owner has
/// deleted a private object, and then published the bucket. If the run still had the object, a
/// restore would take it for a public one.
fn is_equally_public(one: &BucketRecord, other: &BucketRecord) -> bool {
    let is_equal = |setting: BucketSetting| {
        one.settings.get(setting.name()) == other.settings.get(setting.name())
    };
    one.public_prefixes == other.public_prefixes
        && BucketSetting::list_access_documents().all(is_equal)
}

/// Whether `new` has only the name of `old`, and was created by a key that had no permission on
/// `old`. A restore of a run with both the old objects and the new permissions would give that key
/// the objects.
pub fn is_taken_by_stranger(old: &BucketRecord, new: &BucketRecord) -> bool {
    let Some(key) = new.creator.as_ref().map(|creator| &creator.access_key_id) else {
        return false;
    };
    new.id != old.id
        && old.creator.as_ref().is_none_or(|creator| creator.access_key_id != *key)
        && !old.grants.iter().any(|grant| grant.access_key_id == *key && grant.read)
}

/// Marks the objects of all buckets that are not in `kept` as deleted, and removes each such bucket
/// from `vanished` once that is done.
///
/// The search covers all catalogs, because the file of the previous run may be lost, or lack a
/// bucket.
pub fn retire_buckets(
    run: &mut RunContext<'_>,
    kept: &[BucketState],
    vanished: &mut Vec<BucketState>,
    report: &mut RunReport,
) -> Result<(), BackupError> {
    if run.coverage == Coverage::Partial {
        return Ok(());
    }
    let mut folders = BTreeSet::from_iter(catalog::list_buckets(run.folder)?);
    // An empty bucket has no catalog, but must be retired, too.
    folders.extend(vanished.iter().map(|state| state.folder.clone()));
    folders.retain(|folder| !kept.iter().any(|state| state.folder == *folder));
    for folder in folders {
        let omissions = report.omissions.count;
        let result = mark_bucket_deleted(run, &folder, report);
        end_bucket(run, &folder, result, report)?;
        if report.omissions.count == omissions {
            vanished.retain(|state| state.folder != folder);
        }
    }
    Ok(())
}

/// A bucket whose passes have left nothing out.
struct FinishedBucket<'a> {
    state: &'a mut BucketState,
    /// The number of its versions that the report counts as deleted or changed.
    newly_gone: u64,
    /// The number of its keys that the report counts as left in place.
    left_in_place: u64,
}

/// Copies the `selected` buckets, and records their sizes in `states`.
pub fn copy_buckets(
    run: &mut RunContext<'_>,
    states: &mut [BucketState],
    selected: &BTreeSet<String>,
    report: &mut RunReport,
) -> Result<(), BackupError> {
    let mut finished = Vec::new();
    // The number of buckets that were finished before the last bucket with a change.
    let mut finished_too_early = 0;
    for state in states.iter_mut().filter(|state| selected.contains(&state.folder)) {
        let before = report.take_checkpoint();
        let copied = copy_bucket(run, state, PassKind::First, report);
        if matches!(copied, Ok(PassEnd::Changed)) && run.coverage != Coverage::Partial {
            finished_too_early = finished.len();
        }
        end_bucket(run, &state.folder, copied.map(drop), report)?;
        if report.omissions.count == before.omissions {
            let newly_gone = report.newly_gone - before.newly_gone;
            let left_in_place = report.left_in_place - before.left_in_place;
            finished.push(FinishedBucket { state, newly_gone, left_in_place });
        }
    }
    // An object that has left the changed bucket may have moved into a bucket that was finished
    // earlier, so those buckets get another pass.
    for FinishedBucket { state, newly_gone, left_in_place } in
        finished.into_iter().take(finished_too_early)
    {
        // The new pass counts the whole bucket again.
        report.progress.objects -= state.objects.take().unwrap_or(0);
        report.progress.bytes -= state.bytes;
        report.newly_gone -= newly_gone;
        report.left_in_place -= left_in_place;
        let copied = copy_bucket(run, state, PassKind::Repeated, report);
        end_bucket(run, &state.folder, copied.map(drop), report)?;
    }
    Ok(())
}

/// Passes over a bucket until a pass finds no change, and records its size in `state`. Returns
/// `Changed` if any pass has found a change.
///
/// A bucket that the report already names as changing gets a single pass, because each pass keeps
/// another copy of each object that has changed.
fn copy_bucket(
    run: &RunContext<'_>,
    state: &mut BucketState,
    mut kind: PassKind,
    report: &mut RunReport,
) -> Result<PassEnd, BackupError> {
    // Even an empty bucket gets its folder.
    PathChooser::new(&run.folder.root, &state.folder, report.run)?.create_folder("")?;
    let before = report.take_checkpoint();
    let is_busy = report.changing.contains(&state.folder);
    let mut end = PassEnd::Unchanged;
    for pass in 1..=PASSES_MAX {
        // Each pass counts the whole bucket, so only the counts of the last pass may stay.
        report.return_to(before);
        let listing = run.source.list_keys(&state.bucket);
        match walk_bucket(run, state, listing, kind, report)? {
            PassEnd::Incomplete => return Ok(PassEnd::Incomplete),
            PassEnd::Unchanged => break,
            PassEnd::Changed => end = PassEnd::Changed,
        }
        // An export reads the disks of stopped nodes. No client changes those, so one pass is
        // enough.
        if run.coverage == Coverage::Partial || is_busy {
            break;
        } else if pass == PASSES_MAX {
            report.changing.push(state.folder.clone());
        } else {
            // Deletes the temporary files of this pass, which would otherwise keep the next pass
            // from using the same file names.
            run.folder.recover()?;
        }
        kind = PassKind::Repeated;
    }
    state.objects = Some(report.progress.objects - before.objects);
    state.bytes = report.progress.bytes - before.bytes;
    Ok(end)
}

/// Handles a bucket that the store no longer has, like a bucket with an empty listing. Its contents
/// stay in the backup until they expire.
fn mark_bucket_deleted(
    run: &RunContext<'_>,
    folder: &str,
    report: &mut RunReport,
) -> Result<(), BackupError> {
    let state = BucketState { folder: folder.to_owned(), ..BucketState::default() };
    walk_bucket(run, &state, Box::new(std::iter::empty()), PassKind::First, report)?;
    run.folder.root.remove_empty_folder(folder).map(drop)
}

/// Cleans up after a bucket, so that the next one can begin. An error that concerns only this
/// bucket is noted in the report. Any other error is returned, and ends the run.
fn end_bucket(
    run: &mut RunContext<'_>,
    name: &str,
    result: Result<(), BackupError>,
    report: &mut RunReport,
) -> Result<(), BackupError> {
    report.contain_error(name, result)?;
    run.transfer.abort.take();
    run.folder.recover()
}
