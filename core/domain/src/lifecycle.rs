//! Evaluates lifecycle rules: which items expire, and when.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/intro-lifecycle-rules.html>

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_store::table::{
    lifecycle::{Expiration, LifecycleRule, RuleFilter},
    object::Tags,
};

pub const DAY_MILLIS: u64 = 24 * 3600 * 1000;

/// Longer than a write takes, and than clocks differ. The tombstone of an expiry is dated back by
/// this time.
pub const TOMBSTONE_BACKDATING: Duration = Duration::from_mins(10);

/// An object version, delete marker or upload that a rule may remove.
#[derive(Clone, Copy, Debug)]
pub struct LifecycleItem<'a> {
    pub kind: ItemKind,
    pub key: &'a [u8],
    /// `None` for delete markers and uploads.
    pub size: Option<u64>,
    /// `None` for delete markers and uploads.
    pub tags: Option<&'a Tags>,
    /// The start of a rule's days: the write or replacement of the version, or the creation of the
    /// upload.
    pub since: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemKind {
    /// The current version of an object.
    Current,
    Noncurrent {
        /// The number of newer noncurrent versions.
        newer: u32,
    },
    /// A delete marker that is the only version.
    Marker,
    /// An unfinished multipart upload.
    Upload,
}

/// A matching rule, and the time at which it removes the item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueRule<'a> {
    pub at: Timestamp,
    pub rule: &'a LifecycleRule,
}

/// The rule that removes the item first.
pub fn find_due_rule<'a>(
    rules: &'a [LifecycleRule],
    item: &LifecycleItem<'_>,
) -> Option<DueRule<'a>> {
    let applies = |rule: &&LifecycleRule| rule.enabled && filter_matches(rule, item);
    let due = rules.iter().filter(applies).filter_map(|rule| {
        let at = due_time(rule, item.kind, item.since)?;
        Some(DueRule { at, rule })
    });
    due.min_by_key(|due| due.at)
}

fn due_time(rule: &LifecycleRule, kind: ItemKind, since: Timestamp) -> Option<Timestamp> {
    match (kind, rule.expiration) {
        (ItemKind::Current | ItemKind::Marker, Some(Expiration::Days(days))) => {
            Some(midnight_after(since, days))
        }
        (ItemKind::Current, Some(Expiration::Date(at))) => Some(at),
        (ItemKind::Marker, Some(Expiration::Marker(true))) => Some(since),
        (ItemKind::Current | ItemKind::Marker, _) => None,
        (ItemKind::Noncurrent { newer }, _) => {
            let noncurrent =
                rule.noncurrent.filter(|rule| newer >= rule.versions_kept.unwrap_or(0))?;
            Some(midnight_after(since, noncurrent.days))
        }
        (ItemKind::Upload, _) => rule.abort_days.map(|days| midnight_after(since, days)),
    }
}

/// The first midnight UTC at which this number of days has passed.
fn midnight_after(since: Timestamp, days: u32) -> Timestamp {
    Timestamp((since.0.div_ceil(DAY_MILLIS) + u64::from(days)) * DAY_MILLIS)
}

fn filter_matches(rule: &LifecycleRule, item: &LifecycleItem<'_>) -> bool {
    let begins = |prefix: &String| item.key.starts_with(prefix.as_bytes());
    let holds = |predicate: &RuleFilter| match predicate {
        RuleFilter::Prefix(prefix) => begins(prefix),
        RuleFilter::Tag(key, value) => item.tags.and_then(|tags| tags.get(key)) == Some(value),
        RuleFilter::Larger(than) => item.size.is_some_and(|size| size > *than),
        RuleFilter::Smaller(than) => item.size.is_some_and(|size| size < *than),
        // Never occurs: `predicates` flattens it.
        RuleFilter::And(_) => false,
    };
    rule.prefix.as_ref().is_none_or(begins) && rule.predicates().all(holds)
}

/// The first key from `key` on that a rule may apply to.
pub fn next_key(rules: &[LifecycleRule], key: &[u8]) -> Option<Vec<u8>> {
    let prefix = |rule: &'_ LifecycleRule| {
        let of_filter = rule.predicates().filter_map(|predicate| {
            if let RuleFilter::Prefix(prefix) = predicate { Some(prefix.clone()) } else { None }
        });
        let longest = of_filter.chain(rule.prefix.clone()).max_by_key(String::len);
        longest.unwrap_or_default().into_bytes()
    };
    let prefixes = rules.iter().filter(|rule| rule.enabled).map(prefix);
    let next = prefixes.filter_map(|prefix| {
        if key.starts_with(&prefix) {
            Some(key.to_vec())
        } else {
            Some(prefix).filter(|prefix| &prefix[..] > key)
        }
    });
    next.min()
}

#[cfg(test)]
mod tests {
    use mews_store::table::lifecycle::Noncurrent;

    use super::*;

    /// A time in January 2014, the month of AWS's examples.
    fn january_2014(day: u64, hour: u64, minute: u64) -> Timestamp {
        Timestamp((16_070 + day) * DAY_MILLIS + (hour * 60 + minute) * 60_000)
    }

    fn three_day_rule() -> LifecycleRule {
        let expiration = Some(Expiration::Days(3));
        LifecycleRule { enabled: true, expiration, ..LifecycleRule::default() }
    }

    /// An item as old as in AWS's examples.
    fn sample_item(kind: ItemKind, key: &str) -> LifecycleItem<'_> {
        let since = january_2014(15, 10, 30);
        LifecycleItem { kind, key: key.as_bytes(), size: None, tags: None, since }
    }

    fn due_at(rule: LifecycleRule, item: &LifecycleItem<'_>) -> Option<Timestamp> {
        find_due_rule(&[rule], item).map(|due| due.at)
    }

    /// <https://docs.aws.amazon.com/AmazonS3/latest/userguide/intro-lifecycle-rules.html#intro-lifecycle-rules-actions>
    #[test]
    fn expiry_is_rounded_up_to_midnight_as_on_aws() {
        let midnight = Some(january_2014(19, 0, 0));
        assert_eq!(due_at(three_day_rule(), &sample_item(ItemKind::Current, "k")), midnight);
        // Created on 1 January, and replaced on the 15th.
        let noncurrent = Some(Noncurrent { days: 3, versions_kept: None });
        let old = LifecycleRule { noncurrent, expiration: None, ..three_day_rule() };
        assert_eq!(due_at(old, &sample_item(ItemKind::Noncurrent { newer: 0 }, "k")), midnight);
        let unfinished = LifecycleRule { abort_days: Some(3), ..three_day_rule() };
        assert_eq!(due_at(unfinished, &sample_item(ItemKind::Upload, "k")), midnight);
        let early =
            LifecycleItem { since: january_2014(16, 0, 0), ..sample_item(ItemKind::Current, "k") };
        assert_eq!(due_at(three_day_rule(), &early), midnight);
    }

    #[test]
    fn lifecycle_actions_apply_only_to_their_item_kind() {
        let days = three_day_rule();
        let date = Expiration::Date(january_2014(1, 0, 0));
        let marker = Expiration::Marker(true);
        let of = |expiration| LifecycleRule { expiration: Some(expiration), ..three_day_rule() };
        let versions = LifecycleRule {
            expiration: None,
            noncurrent: Some(Noncurrent { days: 1, versions_kept: Some(2) }),
            ..three_day_rule()
        };
        let uploads = LifecycleRule { expiration: None, abort_days: Some(1), ..three_day_rule() };
        let kinds = [
            ItemKind::Current,
            ItemKind::Noncurrent { newer: 1 },
            ItemKind::Noncurrent { newer: 2 },
            ItemKind::Marker,
            ItemKind::Upload,
        ];
        for (rule, applies) in [
            (days, [true, false, false, true, false]),
            (of(date), [true, false, false, false, false]),
            (of(marker), [false, false, false, true, false]),
            (of(Expiration::Marker(false)), [false; 5]),
            (versions, [false, false, true, false, false]),
            (uploads, [false, false, false, false, true]),
            (LifecycleRule { enabled: false, ..three_day_rule() }, [false; 5]),
        ] {
            let found = kinds.map(|kind| due_at(rule.clone(), &sample_item(kind, "k")).is_some());
            assert_eq!(found, applies, "{rule:?}");
        }
    }

    #[test]
    fn all_predicates_of_a_filter_must_hold() {
        let prefix = |prefix: &str| RuleFilter::Prefix(prefix.to_owned());
        let tag = |key: &str, value: &str| RuleFilter::Tag(key.to_owned(), value.to_owned());
        let tags = Tags::from([("k".to_owned(), "v".to_owned()), ("l".to_owned(), String::new())]);
        let object = LifecycleItem {
            size: Some(500),
            tags: Some(&tags),
            ..sample_item(ItemKind::Current, "tax/2014")
        };
        for (filter, covered) in [
            (vec![], true),
            (vec![prefix("")], true),
            (vec![prefix("tax/")], true),
            (vec![prefix("logs/")], false),
            (vec![tag("k", "v")], true),
            (vec![tag("k", "w")], false),
            (vec![tag("m", "v")], false),
            (vec![RuleFilter::Larger(499), RuleFilter::Smaller(501)], true),
            (vec![RuleFilter::Larger(500)], false),
            (vec![RuleFilter::Smaller(500)], false),
            (vec![RuleFilter::And(vec![prefix("tax/"), tag("k", "v"), tag("l", "")])], true),
            (vec![RuleFilter::And(vec![prefix("tax/"), tag("k", "v"), tag("l", "v")])], false),
            (vec![prefix("logs/"), RuleFilter::And(vec![tag("k", "v")])], false),
        ] {
            let found =
                due_at(LifecycleRule { filter: filter.clone(), ..three_day_rule() }, &object);
            assert_eq!(found.is_some(), covered, "{filter:?}");
        }
        let old =
            |prefix: &str| LifecycleRule { prefix: Some(prefix.to_owned()), ..three_day_rule() };
        assert!(due_at(old("tax/"), &object).is_some() && due_at(old("taxi"), &object).is_none());
        // A delete marker has neither size nor tags.
        let small = LifecycleRule { filter: vec![RuleFilter::Smaller(1)], ..three_day_rule() };
        assert_eq!(due_at(small, &sample_item(ItemKind::Marker, "k")), None);
    }

    #[test]
    fn earliest_due_rule_wins() {
        let later = LifecycleRule { id: "later".to_owned(), ..three_day_rule() };
        let first = LifecycleRule {
            id: "first".to_owned(),
            expiration: Some(Expiration::Days(1)),
            ..three_day_rule()
        };
        let rules = [later, first];
        let due = find_due_rule(&rules, &sample_item(ItemKind::Current, "k")).expect("both apply");
        assert_eq!((&due.rule.id[..], due.at), ("first", january_2014(17, 0, 0)));
    }

    #[test]
    fn next_key_skips_keys_outside_rule_prefixes() {
        let old = LifecycleRule { prefix: Some("c/".to_owned()), ..three_day_rule() };
        let filter = vec![RuleFilter::Prefix("a/".to_owned()), RuleFilter::Larger(1)];
        let new = LifecycleRule { filter, ..three_day_rule() };
        let rules = [old, new, LifecycleRule { enabled: false, ..three_day_rule() }];
        let next = |key: &str| {
            next_key(&rules, key.as_bytes()).map(|key| String::from_utf8(key).expect("text"))
        };
        assert_eq!(next("").as_deref(), Some("a/"));
        assert_eq!(next("a/x").as_deref(), Some("a/x"));
        assert_eq!(next("b").as_deref(), Some("c/"));
        assert_eq!(next("d"), None);
        assert_eq!(next_key(&[three_day_rule()], b"b"), Some(b"b".to_vec()));
    }
}
