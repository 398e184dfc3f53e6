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
//! A thief could also set a rule that is due so far ahead that all kept runs have stored it by
//! then. So a rule excuses only objects that were written after the backup first saw it. A rule
//! with a `Date` excuses nothing, because it wipes the whole bucket at once.
//!
//! A rule for noncurrent versions excuses purged versions in the same way.

use std::{collections::BTreeMap, ops::Range};

use mews_base::{date, time::Timestamp};
use mews_domain::lifecycle::{ItemKind, LifecycleItem, find_due_rule};
use mews_s3::bucket::document::parse_lifecycle_rules;
use mews_store::table::lifecycle::{Expiration, LifecycleRule};

use super::spans::{Span, Succession};
use crate::kept::LifecyclePeriod;

/// The lifecycle rules that the runs have stored for one bucket. The default has none.
#[derive(Clone, Default)]
pub struct StoredRules {
    /// The oldest first.
    periods: Vec<RulePeriod>,
    /// When each run has ended, by its number.
    end_times: BTreeMap<u64, Timestamp>,
}

/// The runs that have stored one configuration.
#[derive(Clone)]
struct RulePeriod {
    runs: Range<u64>,
    rules: Vec<LifecycleRule>,
    /// When the backup first saw the rules. `None` if the bucket had them from the beginning.
    since: Option<Timestamp>,
}

impl StoredRules {
    /// Parses the stored documents. A document that this release cannot parse counts as having no
    /// rules, so it excuses nothing.
    pub fn parse(stored: &[LifecyclePeriod], end_times: BTreeMap<u64, Timestamp>) -> Self {
        let mut periods = Vec::new();
        for (index, period) in stored.iter().enumerate() {
            let end = stored.get(index + 1).map_or(u64::MAX, |next| next.first_run);
            if let Some(mut rules) = period.document.as_deref().and_then(parse_lifecycle_rules) {
                for rule in &mut rules {
                    rule.expiration.take_if(|it| matches!(it, Expiration::Date(_)));
                }
                let runs = period.first_run..end;
                periods.push(RulePeriod { runs, rules, since: period.since });
            }
        }
        Self { periods, end_times }
    }

    /// Takes the `runs` that had the vanished version of a span, and returns those whose rules do
    /// not excuse it. `gone_in_run` is the run that has found the version gone.
    pub fn list_unexcused_runs(
        &self,
        span: &Span<'_>,
        runs: Range<u64>,
        gone_in_run: u64,
    ) -> Vec<Range<u64>> {
        let mut unexcused = Vec::new();
        let mut start = runs.start;
        for period in &self.periods {
            let overlaps = period.runs.start < runs.end && start < period.runs.end;
            if overlaps && self.excuses(period, span, gone_in_run) {
                unexcused.push(start..period.runs.start);
                start = period.runs.end;
            }
        }
        unexcused.push(start..runs.end);
        unexcused.retain(|range| !range.is_empty());
        unexcused
    }

    /// Whether the version of a span was written under these rules, and was due when it vanished.
    fn excuses(&self, period: &RulePeriod, span: &Span<'_>, gone_in_run: u64) -> bool {
        let object = &span.entry.object;
        let Some(written) = date::parse_iso8601(object.modified.as_bytes()) else { return false };
        if period.since.is_some_and(|since| written < since) {
            return false;
        }
        let (kind, since) = match span.succession {
            None => (ItemKind::Current, written),
            Some(Succession { replaced, newer }) => {
                // Without a known successor, the version was still current in the run before.
                let last_seen = || self.find_end_time(gone_in_run.saturating_sub(1));
                let Some(replaced) = replaced.or_else(last_seen) else { return false };
                // `newer` includes the current version, but the rule counts only noncurrent ones.
                (ItemKind::Noncurrent { newer: newer.saturating_sub(1) }, replaced.max(written))
            }
        };
        let item = LifecycleItem {
            kind,
            key: object.key.as_bytes(),
            size: Some(object.size),
            tags: Some(&object.tags),
            since,
        };
        let due = find_due_rule(&period.rules, &item);
        due.zip(self.find_end_time(gone_in_run)).is_some_and(|(due, noticed)| due.at <= noticed)
    }

    /// If the file of the run is lost, the end of the run before it counts.
    fn find_end_time(&self, run: u64) -> Option<Timestamp> {
        self.end_times.range(..=run).next_back().map(|(_, end)| *end)
    }
}

#[cfg(test)]
mod tests {
    use mews_admin_api::api::ObjectRecord;
    use mews_domain::lifecycle::DAY_MILLIS;

    use super::*;
    use crate::format::Entry;

    #[test]
    fn rule_excuses_only_due_objects_and_only_in_the_runs_that_have_stored_it() {
        let rule = "<LifecycleConfiguration><Rule><Filter><Prefix>tmp/</Prefix></Filter><Status>\
                    Enabled</Status><Expiration><Days>2</Days></Expiration></Rule>\
                    </LifecycleConfiguration>";
        // Only the runs 3 and 4 have the rule. The object is from day 10, and was in the runs 1 to
        // 6.
        let stored = [(1, None), (3, Some(rule)), (5, None)].map(|(first_run, document)| {
            LifecyclePeriod { first_run, document: document.map(str::to_owned), since: None }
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
            let entry = &Entry { object, ..Entry::default() };
            let span = Span { entry, from: 1, until: Some(7), vanishing: None, succession: None };
            let found = rules.list_unexcused_runs(&span, 1..7, 7);
            let found: Vec<_> = found.into_iter().map(|runs| (runs.start, runs.end)).collect();
            assert_eq!(found, unexcused, "{key} on day {day_of_run_7}");
        }
    }
}
