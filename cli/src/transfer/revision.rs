//! Plans an import anew, with the facts that only the comparison of its objects can show.

use super::{
    model::{census::Census, inventory::InventoryBucket},
    plan::{access::review_import, changes::plan_with_final_policies, deletion::find_refusal},
    session::Session,
    survey::{BucketSurvey, repeat_survey},
};
use crate::failure::Failure;

/// Updates the plan and the `surveys`, which have the comparison of each bucket of the source. If
/// `--delete` is unsafe in a bucket, its survey is removed, so that the import skips it.
pub fn revise_import(
    session: &mut Session<'_>,
    surveys: &mut [Option<BucketSurvey>],
) -> Result<(), Failure> {
    for (position, slot) in surveys.iter_mut().enumerate() {
        let Some(BucketSurvey { objects, .. }) = slot else { continue };
        let has_objects =
            session.find_target_bucket(position).is_some_and(InventoryBucket::may_have_objects);
        let bucket = &mut session.source.buckets[position];
        match &objects.census {
            Some(census) => {
                bucket.has_client_writes = census.client_write.is_some();
                note_hidden_keys(bucket, census, session.options.verify);
            }
            // Without complete listings, any object may be from a client.
            None => bucket.has_client_writes = has_objects,
        }
        // A refused bucket gets no copies either. After a copy from a wrong source, both would have
        // objects in common, and a repeated command would delete all other objects.
        if objects.tally.deleted.count > 0
            && let Some(reason) = find_refusal(bucket, objects.census.as_ref())
        {
            bucket.is_refused = true;
            bucket.notes.report_omission(format!(
                "not imported with --delete, because {reason}. Check the source, and import this \
                 bucket without --delete"
            ));
            session.source.notes.omissions.append(&mut objects.tally.failures);
            *slot = None;
        }
    }
    session.plan =
        plan_with_final_policies(&session.source, &session.target, session.plan.overwrites);
    session.plan.consent = session.options.consent;
    session.reviews = review_import(&mut session.plan, &session.source, &session.target);
    for (position, slot) in surveys.iter_mut().enumerate() {
        if let Some(survey) = slot
            && session.source.buckets[position].has_client_writes
        {
            revise_survey(session, position, survey)?;
        }
    }
    Ok(())
}

/// Adapts the `survey` of a bucket to the finding that its access needs consent. The objects are
/// compared again only if that can change the result.
fn revise_survey(
    session: &mut Session<'_>,
    position: usize,
    survey: &mut BucketSurvey,
) -> Result<(), Failure> {
    let existing = session.find_target_bucket(position).map_or(&[][..], |it| &it.settings);
    let settings = session.plan_settings(position, existing);
    let tally = &survey.objects.tally;
    let has_access_attributes = session.source.buckets[position].features.has_acls
        || session.reviews[position].has_deciding_tags();
    let may_give_access = has_access_attributes
        && (tally.copied.count > 0 || tally.updated.count > 0 || !tally.omitted.is_empty());
    if may_give_access || settings.features != survey.settings.features {
        *survey = repeat_survey(session, position)?;
    } else {
        survey.settings = settings;
    }
    Ok(())
}

/// Notes that MinIO counts more keys than it lists. That count lags behind deletions, so a surplus
/// is normal while applications run, and is a difference only if the command `verifies`.
fn note_hidden_keys(bucket: &mut InventoryBucket, census: &Census, verifies: bool) {
    let listed = census.source_keys;
    let Some(count) = bucket.key_count.as_ref().filter(|count| count.keys > listed) else { return };
    let note = format!(
        "MinIO lists {listed} of the {} keys that it counted at {}. After deletions, wait for its \
         next count. Otherwise, it hides keys such as a/b below an object or delete marker a: \
         after your last import with --delete, remove those parents from MinIO, and import again \
         without --delete",
        count.keys, count.time
    );
    if verifies { bucket.notes.report_omission(note) } else { bucket.notes.hint(note) }
}
