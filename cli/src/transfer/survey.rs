//! Compares the settings and the objects of each bucket with the cluster, for the preview.
//!
//! Reading a bucket of the cluster needs an access key. An import creates a temporary access key,
//! but it must not change the cluster before the user has agreed. Until then, the import borrows an
//! access key that the cluster has already. If no such key may read a bucket, the comparison waits
//! for the transfer itself.

use std::cell::Cell;

use super::{
    copy::{
        pair::SyncMode,
        progress::Progress,
        walk::{BucketDiff, BucketWalk, CACHED_VERSIONS_MAX, WalkEnd},
    },
    model::{setting::Setting, source::ObjectSource},
    plan::{Destination, settings::SettingsPlan},
    read::settings::read_from_cluster,
    session::Session,
};
use crate::{client::S3Bucket, failure::Failure};

/// What a transfer will do to one bucket. A field is `None` if it could not be compared yet.
pub struct BucketSurvey {
    pub settings: Option<SettingsPlan>,
    pub objects: Option<BucketDiff>,
}

/// How much of the cluster's bucket the preview can see.
struct TargetView {
    /// S3 access to the bucket. `None` if the bucket is new, or if no key may read it.
    s3_bucket: Option<S3Bucket>,
    /// The settings of the bucket. `None` if they could not be read.
    settings: Option<Vec<Setting>>,
}

/// Compares all buckets of the source. The result has `None` for each that is not transferred.
pub fn survey_buckets(session: &mut Session<'_>) -> Result<Vec<Option<BucketSurvey>>, Failure> {
    let progress = Progress::new("compared ", None);
    let cache_space = Cell::new(CACHED_VERSIONS_MAX);
    let mut surveys = Vec::new();
    for position in 0..session.source.buckets.len() {
        surveys.push(match view_target(session, position)? {
            Some(view) => Some(survey_bucket(session, position, view, &progress, &cache_space)?),
            None => None,
        });
    }
    Ok(surveys)
}

/// Opens the cluster's bucket that receives the source's bucket at `position`, as far as that is
/// allowed now. Returns `None` if the bucket is not transferred.
fn view_target(session: &mut Session<'_>, position: usize) -> Result<Option<TargetView>, Failure> {
    if session.plan.destinations[position] == Destination::Nowhere {
        return Ok(None);
    }
    let Some(existing) = session.find_target_bucket(position).cloned() else {
        return Ok(Some(TargetView { s3_bucket: None, settings: Some(Vec::new()) }));
    };
    let purpose = session.source.purpose;
    let may_create_key = session.options.verify || (session.options.yes && !session.options.diff);
    // A restore needs no key, because it uses the admin token.
    let has_full_access = purpose.is_restore() || may_create_key;
    let s3_bucket = if has_full_access {
        match session.open_target(position, &existing.id) {
            Ok(s3_bucket) => Some(s3_bucket),
            // If the temporary key exists, only its permission for this one bucket has failed.
            Err(failure) if session.has_temporary_key() => {
                session
                    .plan
                    .notes
                    .report_omission(format!("bucket {}: {failure}", existing.name()));
                return Ok(None);
            }
            Err(failure) => return Err(failure),
        }
    } else {
        existing.object_source.as_ref().and_then(ObjectSource::as_store).cloned()
    };
    // An error is not reported here. The transfer reads the settings again, and reports it then.
    let settings = match &s3_bucket {
        Some(s3_bucket) if has_full_access || existing.has_owner_access => {
            read_from_cluster(s3_bucket, purpose).ok()
        }
        Some(_) | None => None,
    };
    Ok(Some(TargetView { s3_bucket, settings }))
}

/// Compares one bucket, as far as `view` allows. Fails only if a whole store has stopped answering.
fn survey_bucket(
    session: &Session<'_>,
    position: usize,
    view: TargetView,
    progress: &Progress,
    cache_space: &Cell<usize>,
) -> Result<BucketSurvey, Failure> {
    let settings = view.settings.map(|existing| session.plan_settings(position, &existing));
    let features = match &settings {
        Some(plan) => plan.features,
        None => session.plan_settings(position, &[]).features,
    };
    let has_objects = session.find_target_bucket(position).is_some_and(|it| it.may_have_objects());
    let can_compare = view.s3_bucket.is_some() || !has_objects;
    let objects = match session.pair_buckets(position, view.s3_bucket, features) {
        // There are no objects to copy.
        None => Some(BucketDiff::default()),
        Some(_) if session.source.purpose.only_heals() => Some(BucketDiff::default()),
        Some(_) if !can_compare => None,
        Some(pair) => {
            let options = &session.options;
            let mode = if options.verify { SyncMode::Verify } else { SyncMode::Preview };
            let diff =
                BucketWalk { pair: &pair, options, mode, progress, cache_space }.walk_keys(None);
            if diff.end == WalkEnd::StoreDown {
                return Err(Failure::Failed(diff.tally.failures.join("\n")));
            }
            Some(diff)
        }
    };
    Ok(BucketSurvey { settings, objects })
}
