//! Decides whether a bucket's own lifecycle rule explains that an object has vanished.
//!
//! A cache whose objects expire after two days loses most of them all the time, as its owner wants.
//! But a thief can add such a rule, too. So when the present is compared with an earlier run of the
//! backup, only the rules count that this run has stored. A rule from day 10 excuses nothing that
//! the bucket had on day 9.
//!
//! An object is excused once its rule would have removed it by now, whoever has removed it.

use std::ops::Range;

use mews_admin_api::api::ObjectRecord;
use mews_base::time::Timestamp;
use mews_domain::lifecycle::{ItemKind, LifecycleItem, find_due_rule};
use mews_s3::bucket::document::parse_lifecycle_rules;
use mews_store::table::lifecycle::LifecycleRule;

use crate::kept::LifecyclePeriod;

/// The lifecycle rules that the runs have stored for one bucket. The default has none.
#[derive(Default)]
pub struct StoredRules {
    /// Ranges of run numbers, the oldest first, each with the rules of those runs.
    periods: Vec<(Range<u64>, Vec<LifecycleRule>)>,
    now: Timestamp,
}

impl StoredRules {
    /// Parses the stored documents. One that this release cannot parse has no rules, so it excuses
    /// nothing.
    pub fn parse(stored: &[LifecyclePeriod], now: Timestamp) -> Self {
        let mut periods = Vec::new();
        for (index, period) in stored.iter().enumerate() {
            let end = stored.get(index + 1).map_or(u64::MAX, |next| next.first_run);
            if let Some(rules) = period.document.as_deref().and_then(parse_lifecycle_rules) {
                periods.push((period.first_run..end, rules));
            }
        }
        Self { periods, now }
    }

    /// Takes the `runs` that had a vanished object, and returns those whose rules do not excuse it.
    pub fn list_unexcused_runs(&self, object: &ObjectRecord, runs: Range<u64>) -> Vec<Range<u64>> {
        let mut unexcused = Vec::new();
        let mut start = runs.start;
        for (period, rules) in &self.periods {
            let overlaps = period.start < runs.end && start < period.end;
            if overlaps && self.is_due(object, rules) {
                unexcused.push(start..period.start);
                start = period.end;
            }
        }
        unexcused.push(start..runs.end);
        unexcused.retain(|range| !range.is_empty());
        unexcused
    }

    /// Whether one of these rules lets an object expire at or before the present time.
    fn is_due(&self, object: &ObjectRecord, rules: &[LifecycleRule]) -> bool {
        let Some(since) = mews_base::date::parse_iso8601(object.modified.as_bytes()) else {
            return false;
        };
        let item = LifecycleItem {
            kind: ItemKind::Current,
            key: object.key.as_bytes(),
            size: Some(object.size),
            tags: Some(&object.tags),
            since,
        };
        find_due_rule(rules, &item).is_some_and(|due| due.at <= self.now)
    }
}

#[cfg(test)]
mod tests {
    use mews_base::date;
    use mews_domain::lifecycle::DAY_MILLIS;

    use super::*;

    #[test]
    fn rule_excuses_only_due_objects_and_only_in_the_runs_that_have_stored_it() {
        let rule = "<LifecycleConfiguration><Rule><Filter><Prefix>tmp/</Prefix></Filter><Status>\
                    Enabled</Status><Expiration><Days>2</Days></Expiration></Rule>\
                    </LifecycleConfiguration>";
        // Only the runs 3 and 4 have the rule. The object is from day 10, and was in the runs 1 to
        // 6.
        let stored = [(1, None), (3, Some(rule)), (5, None)].map(|(first_run, document)| {
            LifecyclePeriod { first_run, document: document.map(str::to_owned) }
        });
        let modified = date::to_iso8601(Timestamp(10 * DAY_MILLIS));
        for (key, today, unexcused) in [
            ("tmp/a", 12, vec![(1, 3), (5, 7)]),
            ("tmp/a", 11, vec![(1, 7)]),
            ("photo", 12, vec![(1, 7)]),
        ] {
            let object = ObjectRecord {
                key: key.to_owned(),
                modified: modified.clone(),
                ..Default::default()
            };
            let rules = StoredRules::parse(&stored, Timestamp(today * DAY_MILLIS));
            let found = rules.list_unexcused_runs(&object, 1..7);
            let found: Vec<_> = found.into_iter().map(|runs| (runs.start, runs.end)).collect();
            assert_eq!(found, unexcused, "{key} on day {today}");
        }
    }
}
