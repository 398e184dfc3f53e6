//! Picks out the parts of a planned restore that give somebody access, so that the user can be
//! asked about them separately. In the whole plan, one line about a stolen key is easily
//! overlooked.

use std::collections::BTreeSet;

use super::{model::setting::ACCESS_KINDS, session::Session, survey::BucketSurvey};
use crate::admin::change::{Change, Dialect};

/// A line for each planned change that may give access. `surveys` has the comparison of each bucket
/// of the source, or `None` for a bucket that is left out.
pub fn describe_access(session: &Session<'_>, surveys: &[Option<BucketSurvey>]) -> Vec<String> {
    let existing_buckets: BTreeSet<String> = (0..surveys.len())
        .filter(|position| session.find_target_bucket(*position).is_some())
        .map(|position| session.name_bucket(position))
        .collect();
    let changes =
        session.plan.changes.iter().filter(|change| gives_access(change, &existing_buckets));
    let mut lines: Vec<_> = changes.map(|change| change.describe(Dialect::Import)).collect();
    for (position, survey) in surveys.iter().enumerate() {
        let Some(survey) = survey else { continue };
        let name = session.name_bucket(position);
        for (kind, _) in survey.settings.iter().flat_map(|settings| &settings.writes) {
            if ACCESS_KINDS.contains(kind) {
                lines.push(format!("~ bucket {name}: {} as in the backup", kind.name));
            }
        }
        if let Some(diff) = &survey.objects
            && diff.tally.exposed.count > 0
        {
            lines.push(format!("~ bucket {name}: make public {}", diff.tally.exposed));
        }
    }
    lines
}

/// Whether a change lets a key or the public do more. A global alias is a further public address,
/// which matters only for one of the `existing_buckets`.
fn gives_access(change: &Change, existing_buckets: &BTreeSet<String>) -> bool {
    if let Change::Alias { bucket, key: None, .. } = change {
        return existing_buckets.contains(bucket);
    }
    matches!(
        change,
        Change::Allow(_)
            | Change::ImportKey { .. }
            | Change::Expiry { .. }
            | Change::CreateBucket { allow: true, .. }
            | Change::Public { prefixes: Some(_), .. }
    )
}
