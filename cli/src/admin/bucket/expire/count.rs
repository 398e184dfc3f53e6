//! Counts the objects or versions that a new rule covers, one page of the listing at a time.

use std::{cmp::Reverse, slice};

use mews_base::{date, time::Timestamp};
use mews_domain::lifecycle::{DAY_MILLIS, ItemKind, LifecycleItem, find_due_rule};
use mews_store::table::lifecycle::LifecycleRule;
use serde::Serialize;

use crate::admin::{
    Failure,
    bucket::requests::{VersionXml, decode_key},
};

const EXAMPLES_MAX: usize = 3;

#[derive(Default, Serialize)]
pub struct Tally {
    pub count: u64,
    pub bytes: u64,
    /// The first keys.
    pub examples: Vec<String>,
}

impl Tally {
    fn add_version(&mut self, key: &str, size: u64) {
        self.count += 1;
        self.bytes = self.bytes.saturating_add(size);
        if self.examples.len() < EXAMPLES_MAX && self.examples.last().is_none_or(|last| last != key)
        {
            self.examples.push(key.to_owned());
        }
    }
}

pub struct Coverage {
    rule: LifecycleRule,
    /// The bucket's other rules that can delete the same data earlier.
    shorter_rules: Vec<LifecycleRule>,
    next_run: Timestamp,
    /// The date of the last listed version. The next one has been an old version since then.
    last_written: Timestamp,
    /// The old versions of the last listed key so far.
    old_versions: u32,
    pub covered: Tally,
    /// The part that the next daily run deletes, by any rule.
    pub due: Tally,
}

impl Coverage {
    pub fn new(rule: LifecycleRule, shorter_rules: Vec<LifecycleRule>, now: Timestamp) -> Self {
        Self {
            rule,
            shorter_rules,
            next_run: Timestamp(now.0.next_multiple_of(DAY_MILLIS)),
            last_written: now,
            old_versions: 0,
            covered: Tally::default(),
            due: Tally::default(),
        }
    }

    /// Takes the versions and delete markers of a page, in any order.
    pub fn add_page(&mut self, mut versions: Vec<VersionXml>) -> Result<(), Failure> {
        versions.sort_by_cached_key(|it| {
            (decode_key(&it.key), !it.is_latest, Reverse(it.last_modified.clone()))
        });
        versions.iter().try_for_each(|version| self.add_version(version))
    }

    fn add_version(&mut self, version: &VersionXml) -> Result<(), Failure> {
        let written = date::parse_iso8601(version.last_modified.as_bytes())
            .ok_or_else(|| Failure::failed("the listing has an invalid date"))?;
        let (kind, since) = match version.is_latest {
            true => (ItemKind::Current, written),
            false => (ItemKind::Noncurrent { newer: self.old_versions }, self.last_written),
        };
        self.last_written = written;
        self.old_versions = if version.is_latest { 0 } else { self.old_versions.saturating_add(1) };
        let Some(size) = version.size else { return Ok(()) };
        let key = decode_key(&version.key);
        let item = LifecycleItem { kind, key: key.as_bytes(), size: Some(size), tags: None, since };
        if let Some(due) = find_due_rule(slice::from_ref(&self.rule), &item) {
            self.covered.add_version(&key, size);
            let other = find_due_rule(&self.shorter_rules, &item);
            if other.map_or(due.at, |other| other.at.min(due.at)) <= self.next_run {
                self.due.add_version(&key, size);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mews_store::table::lifecycle::Noncurrent;

    use super::{super::rules::Scope, *};

    fn to_noon(day: u64) -> Timestamp {
        Timestamp(day * DAY_MILLIS + DAY_MILLIS / 2)
    }

    #[test]
    fn objects_age_from_their_upload_and_old_versions_from_their_replacement() {
        let listing = [
            ("deleted", true, 95, None),
            ("deleted", false, 20, Some(1)),
            ("deleted", false, 10, Some(2)),
            ("tomorrow", true, 91, Some(4)),
            ("tonight", true, 90, Some(8)),
            ("tonight", false, 5, Some(16)),
        ];
        let listing = listing.map(|(key, is_latest, day, size)| VersionXml {
            key: key.to_owned(),
            is_latest,
            last_modified: date::to_iso8601(to_noon(day)),
            size,
            ..VersionXml::default()
        });
        for (is_old_versions, covered, due) in [(false, 4 + 8, 8), (true, 1 + 2 + 16, 2 + 16)] {
            let scope = Scope { prefix: String::new(), is_old_versions };
            for page_size in 1..=listing.len() {
                let mut coverage =
                    Coverage::new(scope.build_rule(String::new(), 10), Vec::new(), to_noon(100));
                for page in listing.chunks(page_size) {
                    coverage.add_page(page.iter().rev().cloned().collect()).unwrap();
                }
                assert_eq!((coverage.covered.bytes, coverage.due.bytes), (covered, due));
            }
        }
    }

    #[test]
    fn shorter_rule_makes_data_due_except_for_the_versions_that_it_keeps() {
        let versions = [(40, 1), (30, 2), (20, 4)];
        let listing = ["a", "b"].map(|key| {
            versions.map(|(day, size)| VersionXml {
                key: key.to_owned(),
                is_latest: day == 40,
                last_modified: date::to_iso8601(to_noon(day)),
                size: Some(size),
                ..VersionXml::default()
            })
        });
        let mut shorter =
            Scope { prefix: "b".to_owned(), is_old_versions: false }.build_rule(String::new(), 30);
        shorter.noncurrent = Some(Noncurrent { days: 30, versions_kept: Some(1) });
        for (is_old_versions, due) in [(false, 1), (true, 4)] {
            let scope = Scope { prefix: String::new(), is_old_versions };
            let others = scope.list_shorter_rules(slice::from_ref(&shorter), 3650);
            let mut coverage =
                Coverage::new(scope.build_rule(String::new(), 3650), others, to_noon(100));
            coverage.add_page(listing.concat()).unwrap();
            assert_eq!(coverage.due.bytes, due);
        }
    }
}
