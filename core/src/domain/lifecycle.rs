//! Evaluates lifecycle rules: which items expire, and when.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/intro-lifecycle-rules.html>

use crate::{
    table::{
        lifecycle::{Expiration, LifecycleRule, Predicate},
        object::Tags,
    },
    time::Timestamp,
};

pub const DAY: u64 = 24 * 3600 * 1000;

/// An object version, delete marker or upload that a rule may remove.
#[derive(Clone, Copy, Debug)]
pub struct Item<'a> {
    pub kind: Kind,
    pub key: &'a [u8],
    /// `None` for delete markers and uploads.
    pub size: Option<u64>,
    /// `None` for delete markers and uploads.
    pub tags: Option<&'a Tags>,
    /// The start of a rule's days: the write or replacement of the version, or the creation of the upload.
    pub since: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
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
pub struct Due<'a> {
    pub at: Timestamp,
    pub rule: &'a LifecycleRule,
}

/// The rule that removes the item first.
pub fn due<'a>(rules: &'a [LifecycleRule], item: &Item<'_>) -> Option<Due<'a>> {
    let applies = |rule: &&LifecycleRule| rule.enabled && covers(rule, item);
    let due = rules.iter().filter(applies).filter_map(|rule| {
        let at = moment(rule, item.kind, item.since)?;
        Some(Due { at, rule })
    });
    due.min_by_key(|due| due.at)
}

fn moment(rule: &LifecycleRule, kind: Kind, since: Timestamp) -> Option<Timestamp> {
    match (kind, rule.expiration) {
        (Kind::Current | Kind::Marker, Some(Expiration::Days(days))) => Some(after(since, days)),
        (Kind::Current, Some(Expiration::Date(at))) => Some(at),
        (Kind::Marker, Some(Expiration::Marker(true))) => Some(since),
        (Kind::Current | Kind::Marker, _) => None,
        (Kind::Noncurrent { newer }, _) => {
            let noncurrent = rule.noncurrent.filter(|rule| newer >= rule.kept.unwrap_or(0))?;
            Some(after(since, noncurrent.days))
        }
        (Kind::Upload, _) => rule.abort_days.map(|days| after(since, days)),
    }
}

/// The first midnight UTC at which this number of days has passed.
fn after(since: Timestamp, days: u32) -> Timestamp {
    Timestamp((since.0.div_ceil(DAY) + u64::from(days)) * DAY)
}

fn covers(rule: &LifecycleRule, item: &Item<'_>) -> bool {
    let begins = |prefix: &String| item.key.starts_with(prefix.as_bytes());
    let holds = |predicate: &Predicate| match predicate {
        Predicate::Prefix(prefix) => begins(prefix),
        Predicate::Tag(key, value) => item.tags.and_then(|tags| tags.get(key)) == Some(value),
        Predicate::Larger(than) => item.size.is_some_and(|size| size > *than),
        Predicate::Smaller(than) => item.size.is_some_and(|size| size < *than),
        // Never occurs: `predicates` flattens it.
        Predicate::And(_) => false,
    };
    rule.prefix.as_ref().is_none_or(begins) && rule.predicates().all(holds)
}

/// The first key from `key` on that a rule may apply to.
pub fn next_key(rules: &[LifecycleRule], key: &[u8]) -> Option<Vec<u8>> {
    let prefix = |rule: &'_ LifecycleRule| {
        let of_filter = rule.predicates().filter_map(|predicate| match predicate {
            Predicate::Prefix(prefix) => Some(prefix.clone()),
            Predicate::Tag(..)
            | Predicate::Larger(_)
            | Predicate::Smaller(_)
            | Predicate::And(_) => None,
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
    use super::*;
    use crate::table::lifecycle::Noncurrent;

    /// A time in January 2014, the month of AWS's examples.
    fn january(day: u64, hour: u64, minute: u64) -> Timestamp {
        Timestamp((16_070 + day) * DAY + (hour * 60 + minute) * 60_000)
    }

    fn rule() -> LifecycleRule {
        let expiration = Some(Expiration::Days(3));
        LifecycleRule { enabled: true, expiration, ..LifecycleRule::default() }
    }

    /// An item as old as in AWS's examples.
    fn item(kind: Kind, key: &str) -> Item<'_> {
        let since = january(15, 10, 30);
        Item { kind, key: key.as_bytes(), size: None, tags: None, since }
    }

    fn when(rule: LifecycleRule, item: &Item<'_>) -> Option<Timestamp> {
        due(&[rule], item).map(|due| due.at)
    }

    /// <https://docs.aws.amazon.com/AmazonS3/latest/userguide/intro-lifecycle-rules.html#intro-lifecycle-rules-actions>
    #[test]
    fn days_end_at_the_next_midnight_as_in_the_examples_of_aws() {
        let midnight = Some(january(19, 0, 0));
        assert_eq!(when(rule(), &item(Kind::Current, "k")), midnight);
        // Created on 1 January, and replaced on the 15th.
        let noncurrent = Some(Noncurrent { days: 3, kept: None });
        let old = LifecycleRule { noncurrent, expiration: None, ..rule() };
        assert_eq!(when(old, &item(Kind::Noncurrent { newer: 0 }, "k")), midnight);
        let unfinished = LifecycleRule { abort_days: Some(3), ..rule() };
        assert_eq!(when(unfinished, &item(Kind::Upload, "k")), midnight);
        let early = Item { since: january(16, 0, 0), ..item(Kind::Current, "k") };
        assert_eq!(when(rule(), &early), midnight);
    }

    #[test]
    fn each_action_applies_to_its_kind() {
        let days = rule();
        let (date, marker) = (Expiration::Date(january(1, 0, 0)), Expiration::Marker(true));
        let of = |expiration| LifecycleRule { expiration: Some(expiration), ..rule() };
        let versions = LifecycleRule {
            expiration: None,
            noncurrent: Some(Noncurrent { days: 1, kept: Some(2) }),
            ..rule()
        };
        let uploads = LifecycleRule { expiration: None, abort_days: Some(1), ..rule() };
        let kinds = [
            Kind::Current,
            Kind::Noncurrent { newer: 1 },
            Kind::Noncurrent { newer: 2 },
            Kind::Marker,
            Kind::Upload,
        ];
        for (rule, applies) in [
            (days, [true, false, false, true, false]),
            (of(date), [true, false, false, false, false]),
            (of(marker), [false, false, false, true, false]),
            (of(Expiration::Marker(false)), [false; 5]),
            (versions, [false, false, true, false, false]),
            (uploads, [false, false, false, false, true]),
            (LifecycleRule { enabled: false, ..rule() }, [false; 5]),
        ] {
            let found = kinds.map(|kind| when(rule.clone(), &item(kind, "k")).is_some());
            assert_eq!(found, applies, "{rule:?}");
        }
    }

    #[test]
    fn all_predicates_of_a_filter_must_hold() {
        let prefix = |prefix: &str| Predicate::Prefix(prefix.to_owned());
        let tag = |key: &str, value: &str| Predicate::Tag(key.to_owned(), value.to_owned());
        let tags = Tags::from([("k".to_owned(), "v".to_owned()), ("l".to_owned(), String::new())]);
        let object = Item { size: Some(500), tags: Some(&tags), ..item(Kind::Current, "tax/2014") };
        for (filter, covered) in [
            (vec![], true),
            (vec![prefix("")], true),
            (vec![prefix("tax/")], true),
            (vec![prefix("logs/")], false),
            (vec![tag("k", "v")], true),
            (vec![tag("k", "w")], false),
            (vec![tag("m", "v")], false),
            (vec![Predicate::Larger(499), Predicate::Smaller(501)], true),
            (vec![Predicate::Larger(500)], false),
            (vec![Predicate::Smaller(500)], false),
            (vec![Predicate::And(vec![prefix("tax/"), tag("k", "v"), tag("l", "")])], true),
            (vec![Predicate::And(vec![prefix("tax/"), tag("k", "v"), tag("l", "v")])], false),
            (vec![prefix("logs/"), Predicate::And(vec![tag("k", "v")])], false),
        ] {
            let found = when(LifecycleRule { filter: filter.clone(), ..rule() }, &object);
            assert_eq!(found.is_some(), covered, "{filter:?}");
        }
        let old = |prefix: &str| LifecycleRule { prefix: Some(prefix.to_owned()), ..rule() };
        assert!(when(old("tax/"), &object).is_some() && when(old("taxi"), &object).is_none());
        // A delete marker has neither size nor tags.
        let small = LifecycleRule { filter: vec![Predicate::Smaller(1)], ..rule() };
        assert_eq!(when(small, &item(Kind::Marker, "k")), None);
    }

    #[test]
    fn the_first_of_several_rules_counts() {
        let later = LifecycleRule { id: "later".to_owned(), ..rule() };
        let first = LifecycleRule {
            id: "first".to_owned(),
            expiration: Some(Expiration::Days(1)),
            ..rule()
        };
        let rules = [later, first];
        let due = due(&rules, &item(Kind::Current, "k")).expect("both apply");
        assert_eq!((&due.rule.id[..], due.at), ("first", january(17, 0, 0)));
    }

    #[test]
    fn only_keys_under_the_prefixes_are_read() {
        let old = LifecycleRule { prefix: Some("c/".to_owned()), ..rule() };
        let filter = vec![Predicate::Prefix("a/".to_owned()), Predicate::Larger(1)];
        let new = LifecycleRule { filter, ..rule() };
        let rules = [old, new, LifecycleRule { enabled: false, ..rule() }];
        let next = |key: &str| {
            next_key(&rules, key.as_bytes()).map(|key| String::from_utf8(key).expect("text"))
        };
        assert_eq!(next("").as_deref(), Some("a/"));
        assert_eq!(next("a/x").as_deref(), Some("a/x"));
        assert_eq!(next("b").as_deref(), Some("c/"));
        assert_eq!(next("d"), None);
        assert_eq!(next_key(&[rule()], b"b"), Some(b"b".to_vec()));
    }
}
