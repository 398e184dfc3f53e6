//! Plans an import anew, with the facts that only the comparison of its objects can show.

use super::{
    model::{census::Census, inventory::InventoryBucket},
    plan::{changes::plan_with_final_policies, deletion::find_refusal},
    session::Session,
    survey::BucketSurvey,
};

/// `surveys` has the comparison of each bucket of the source. That of a refused bucket is removed.
pub fn revise_import(session: &mut Session<'_>, surveys: &mut [Option<BucketSurvey>]) {
    for (bucket, slot) in session.source.buckets.iter_mut().zip(&mut *surveys) {
        let Some(BucketSurvey { objects, .. }) = slot else { continue };
        if let Some(census) = &objects.census {
            note_hidden_keys(bucket, census, session.options.verify);
        }
        // A refused bucket gets no copies either. With those of a wrong source, it would have
        // objects in common, and a repetition of the command would delete all others.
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
