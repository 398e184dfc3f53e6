//! Decides whether a bucket's own lifecycle rule explains that an object has vanished.
//!
//! A cache whose objects expire after two days loses most of them all the time, as its owner wants.
//! But a thief can add such a rule, too. So when the present is compared with an earlier run of the
//! backup, only the rules count that the earlier run has stored. A rule from day 10 excuses nothing
//! that the bucket had on day 9.
//!
//! A rule *excuses* an object if the object was due at the end of the run that found it gone. The
//! present time does not count: a stolen object would otherwise be excused some weeks later, and
//! its last copy would expire although the owner has never answered.
//!
//! A rule with a `Date` excuses nothing. A thief could set a date so far ahead that all kept runs
//! have stored the rule by then, and that date would wipe the whole bucket at once.

use std::{collections::BTreeMap, ops::Range};

use mews_admin_api::api::ObjectRecord;
use mews_base::time::Timestamp;
use mews_domain::lifecycle::{ItemKind, LifecycleItem, find_due_rule};
use mews_s3::bucket::document::parse_lifecycle_rules;
use mews_store::table::lifecycle::{Expiration, LifecycleRule};

use crate::kept::LifecyclePeriod;

/// The lifecycle rules that the runs have stored for one bucket. The default has none.
#[derive(Default)]
pub struct StoredRules {
    /// Ranges of run numbers, the oldest first, each with the rules of those runs.
    periods: Vec<(Range<u64>, Vec<LifecycleRule>)>,
    /// When each run has ended, by its number.
    end_times: BTreeMap<u64, Timestamp>,
}

impl StoredRules {
    /// Parses the stored documents. A document that this release cannot parse counts as having no
    /// rules, so it excuses nothing.
    pub fn parse(stored: &[LifecyclePeriod], end_times: BTreeMap<u64, Timestamp>) -> Self {
        let mut periods = Vec::new();
        for (index, period) in stored.iter().enumerate() {
            let end = stored.get(index + 1).map_or(u64::MAX, |next| next.first_run);
            if let Some(mut rules) = period.document.as_deref().and_then(parse_lifecycle_rules) {
                rules.retain(|rule| matches!(rule.expiration, Some(Expiration::Days(_))));
                periods.push((period.first_run..end, rules));
            }
        }
        Self { periods, end_times }
    }

    /// Takes the `runs` that had a vanished object, and returns those whose rules do not excuse it.
    /// `gone_in_run` is the run that has found the object gone.
    pub fn list_unexcused_runs(
        &self,
        object: &ObjectRecord,
        runs: Range<u64>,
        gone_in_run: u64,
    ) -> Vec<Range<u64>> {
        // If the file of that run is lost, the end of the run before it counts, which excuses less.
        let noticed = self.end_times.range(..=gone_in_run).next_back().map(|(_, end)| *end);
        let mut unexcused = Vec::new();
        let mut start = runs.start;
        for (period, rules) in &self.periods {
            let overlaps = period.start < runs.end && start < period.end;
            if overlaps && noticed.is_some_and(|time| is_due(object, rules, time)) {
                unexcused.push(start..period.start);
                start = period.end;
            }
        }
        unexcused.push(start..runs.end);
        unexcused.retain(|range| !range.is_empty());
        unexcused
    }
}

/// Whether one of these rules lets an object expire at or before `time`.
fn is_due(object: &ObjectRecord, rules: &[LifecycleRule], time: Timestamp) -> bool {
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
    find_due_rule(rules, &item).is_some_and(|due| due.at <= time)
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
        for (key, day_of_run_7, unexcused) in [
            ("tmp/a", 12, vec![(1, 3), (5, 7)]),
            ("tmp/a", 11, vec![(1, 7)]),
            ("photo", 12, vec![(1, 7)]),
        ] {
            let object = ObjectRecord {
                key: key.to_owned(),
                modified: modified.clone(),
                ..Default::default()
            };
            let end_times =
                [(7, day_of_run_7), (8, 99)].map(|(run, day)| (run, Timestamp(day * DAY_MILLIS)));
            let rules = StoredRules::parse(&stored, end_times.into());
            let found = rules.list_unexcused_runs(&object, 1..7, 7);
            let found: Vec<_> = found.into_iter().map(|runs| (runs.start, runs.end)).collect();
            assert_eq!(found, unexcused, "{key} on day {day_of_run_7}");
        }
    }
}
