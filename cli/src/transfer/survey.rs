//! Compares the settings and the objects of each bucket with the cluster, for the preview.
//!
//! The comparison reads the cluster's records with the admin token. So an import needs its
//! temporary access key before the user has agreed only for `--verify`, which reads the contents.

use std::cell::Cell;

use super::{
    copy::{
        pair::SyncMode,
        progress::Progress,
        walk::{BucketDiff, BucketWalk, CACHED_VERSIONS_MAX, WalkEnd},
    },
    model::placement::Destination,
    plan::{decision::Reason, settings::SettingsPlan},
    session::Session,
};
use crate::{client::S3Bucket, failure::Failure};

/// What a transfer will do to one bucket.
pub struct BucketSurvey {
    pub settings: SettingsPlan,
    pub objects: BucketDiff,
}

/// Compares all buckets of the source. The result has `None` for each that is not transferred.
pub fn survey_buckets(session: &mut Session<'_>) -> Result<Vec<Option<BucketSurvey>>, Failure> {
    let progress = Progress::new("compared ", None);
    let cache_space = Cell::new(CACHED_VERSIONS_MAX);
    let mut surveys = Vec::new();
    for position in 0..session.source.buckets.len() {
        if session.plan.buckets[position].placement.destination == Destination::Nowhere {
            surveys.push(None);
            continue;
        }
        surveys.push(match open_contents(session, position) {
            Ok(target) => Some(survey_bucket(session, position, target, &progress, &cache_space)?),
            // If the temporary key exists, only its permission for this one bucket has failed.
            Err(failure) if session.has_temporary_key() => {
                let name = session.name_bucket(position);
                session.plan.notes.report_omission(format!("bucket {name}: {failure}"));
                None
            }
            Err(failure) => return Err(failure),
        });
    }
    Ok(surveys)
}

/// Opens the cluster's bucket that receives the source's bucket at `position`. Returns `None` if
/// the bucket is new, or if the comparison needs only its records.
fn open_contents(session: &mut Session<'_>, position: usize) -> Result<Option<S3Bucket>, Failure> {
    let reads_contents = session.source.purpose.is_restore() || session.options.verify;
    let existing = session.find_target_bucket(position).filter(|_| reads_contents);
    let id = existing.map(|existing| existing.id.clone());
    id.map(|id| session.open_target(position, &id)).transpose()
}

/// Compares one bucket. Fails only if a whole store has stopped answering.
fn survey_bucket(
    session: &mut Session<'_>,
    position: usize,
    target: Option<S3Bucket>,
    progress: &Progress,
    cache_space: &Cell<usize>,
) -> Result<BucketSurvey, Failure> {
    let existing = session.find_target_bucket(position);
    let settings = session.plan_settings(position, existing.map_or(&[], |it| &it.settings));
    let id = existing.map(|it| it.id.as_str());
    let mut objects = match session.pair_buckets(position, id, target, settings.features) {
        // There are no objects to copy.
        None => BucketDiff::default(),
        Some(_) if session.source.purpose.only_heals() => BucketDiff::default(),
        Some(pair) => {
            let options = &session.options;
            let mode = if options.verify { SyncMode::Verify } else { SyncMode::Preview };
            BucketWalk { pair: &pair, options, mode, progress, cache_space }.walk_keys(None)
        }
    };
    if objects.end == WalkEnd::StoreDown {
        return Err(Failure::Failed(objects.tally.failures.join("\n")));
    }
    if objects.source_keys.is_none() && objects.tally.deleted.count > 0 {
        let plan = &mut session.plan.buckets[position];
        plan.verdicts = plan.verdicts.forbid_deletions(Reason::IncompleteListing);
        objects.tally.orphaned = std::mem::take(&mut objects.tally.deleted);
        objects.tally.deletion_bar = Some(Reason::IncompleteListing);
    }
    Ok(BucketSurvey { settings, objects })
}
