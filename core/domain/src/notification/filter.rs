//! The prefix and the suffix by which a notification rule selects keys.
//!
//! AWS demands URL-encoded filters, while most clients send plain ones, so both spellings match.
//! The filter is decoded instead of encoding the key, because an encoded `é` would end with `9`.

use std::borrow::Cow;

use mews_store::table::event::NotificationRule;
use percent_encoding::percent_decode_str;

use super::is_minio_arn;

/// The texts between the wildcards of a filter. There is at least one.
type Segments<'a> = Vec<Cow<'a, str>>;

/// The first rule that selects a key. Stored rules may overlap in their decoded spelling or by a
/// wildcard, and these must not take an event from a rule that names the key literally.
pub(super) fn find_rule<'a>(
    mut rules: impl Iterator<Item = &'a NotificationRule> + Clone,
    key: &str,
) -> Option<&'a NotificationRule> {
    let is_literal_match = |rule: &&NotificationRule| {
        key.starts_with(rule.prefix.as_deref().unwrap_or_default())
            && key.ends_with(rule.suffix.as_deref().unwrap_or_default())
    };
    let literal = rules.clone().find(is_literal_match);
    literal.or_else(|| rules.find(|rule| KeyFilter::of(rule).matches(key)))
}

/// A rule's prefix and suffix, each in all its spellings.
#[derive(Debug)]
pub struct KeyFilter<'a> {
    prefixes: Vec<Segments<'a>>,
    suffixes: Vec<Segments<'a>>,
}

impl<'a> KeyFilter<'a> {
    pub fn of(rule: &'a NotificationRule) -> Self {
        let has_wildcards = is_minio_arn(&rule.arn);
        let spell = |text: Option<&'a str>| list_spellings(text.unwrap_or_default(), has_wildcards);
        Self { prefixes: spell(rule.prefix.as_deref()), suffixes: spell(rule.suffix.as_deref()) }
    }

    fn matches(&self, key: &str) -> bool {
        self.prefixes.iter().any(|prefix| strip_prefix(key, prefix).is_some())
            && self.suffixes.iter().any(|suffix| strip_suffix(key, suffix).is_some())
    }

    /// Whether some key matches both filters. Only the texts at the key's ends decide, because its
    /// middle can contain all other segments of both.
    pub fn overlaps(&self, other: &Self) -> bool {
        let share_a_start = |a: &Segments<'_>, b: &Segments<'_>| {
            a.first()
                .zip(b.first())
                .is_some_and(|(a, b)| a.starts_with(&**b) || b.starts_with(&**a))
        };
        let share_an_end = |a: &Segments<'_>, b: &Segments<'_>| {
            a.last().zip(b.last()).is_some_and(|(a, b)| a.ends_with(&**b) || b.ends_with(&**a))
        };
        self.prefixes.iter().any(|a| other.prefixes.iter().any(|b| share_a_start(a, b)))
            && self.suffixes.iter().any(|a| other.suffixes.iter().any(|b| share_an_end(a, b)))
    }
}

/// The filter as it is written, and decoded if that differs and is UTF-8.
fn list_spellings(filter: &str, has_wildcards: bool) -> Vec<Segments<'_>> {
    let is_wildcard = |character: char| has_wildcards && character == '*';
    let written: Segments<'_> = filter.split(is_wildcard).map(Cow::Borrowed).collect();
    if !filter.contains(['%', '+']) {
        return vec![written];
    }
    let decoded = written.iter().map(|segment| decode_form(segment).map(Cow::Owned)).collect();
    [Some(written), decoded].into_iter().flatten().collect()
}

fn decode_form(text: &str) -> Option<String> {
    String::from_utf8(percent_decode_str(&text.replace('+', " ")).collect()).ok()
}

/// The earliest occurrence of each segment leaves the most room for the others, so nothing
/// backtracks.
fn strip_prefix<'k>(key: &'k str, segments: &[Cow<'_, str>]) -> Option<&'k str> {
    let (first, others) = segments.split_first()?;
    let rest = key.strip_prefix(&**first)?;
    others.iter().try_fold(rest, |rest, segment| Some(rest.split_once(&**segment)?.1))
}

fn strip_suffix<'k>(key: &'k str, segments: &[Cow<'_, str>]) -> Option<&'k str> {
    let (last, others) = segments.split_last()?;
    let rest = key.strip_suffix(&**last)?;
    others.iter().try_rfold(rest, |rest, segment| Some(rest.rsplit_once(&**segment)?.0))
}

#[cfg(test)]
mod tests {
    use mews_store::table::event::Destination;

    use super::*;

    const MEWS: &str = "arn:mews:webhook:::photos";
    const MINIO: &str = "arn:minio:sqs::photos:webhook";

    fn build_rule(arn: &str, prefix: &str, suffix: &str) -> NotificationRule {
        NotificationRule {
            id: String::new(),
            kind: Destination::Queue,
            arn: arn.to_owned(),
            events: Vec::new(),
            prefix: Some(prefix.to_owned()),
            suffix: Some(suffix.to_owned()),
        }
    }

    #[test]
    fn filter_matches_as_written_and_decoded() {
        for (prefix, suffix, key, is_match) in [
            ("year%3D2026/", "", "year=2026/a", true),
            ("year%3D2026/", "", "year%3D2026/a", true),
            ("my+photos/", "%C3%A9", "my photos/café", true),
            ("c++/", "", "c++/a", true),
            ("100%", "", "100%/a", true),
            ("year=2026/", "", "year%3D2026/a", false),
            ("", "9", "café", false),
            ("", "%A9", "café", false),
        ] {
            let rule = build_rule(MEWS, prefix, suffix);
            assert_eq!(KeyFilter::of(&rule).matches(key), is_match, "{prefix} {suffix} {key}");
        }
    }

    #[test]
    fn star_is_a_wildcard_only_with_the_arn_of_minio() {
        for (arn, prefix, suffix, key, is_match) in [
            (MINIO, "", "*.jpg", "a/b.jpg", true),
            (MINIO, "in/*", "", "in/a", true),
            (MINIO, "users/*/avatars/", "", "users/7/avatars/a", true),
            (MINIO, "users/*/avatars/", "", "users/avatars/a", false),
            (MINIO, "", "/small*.jpg", "a/small-1.jpg", true),
            (MINIO, "", "/small*.jpg", "a/large.jpg", false),
            (MINIO, "%2A/", "", "a/b", false),
            (MEWS, "", "*.jpg", "b.jpg", false),
            (MEWS, "", "*.jpg", "*.jpg", true),
        ] {
            let rule = build_rule(arn, prefix, suffix);
            assert_eq!(KeyFilter::of(&rule).matches(key), is_match, "{prefix} {suffix} {key}");
        }
    }

    #[test]
    fn literal_match_wins_among_stored_rules_that_overlap() {
        let rules = [build_rule(MINIO, "*", ""), build_rule(MEWS, "a b/", "")];
        assert_eq!(find_rule(rules.iter(), "a b/c"), Some(&rules[1]));
        assert_eq!(find_rule(rules.iter(), "d"), Some(&rules[0]));
    }

    proptest::proptest! {
        #[test]
        fn filters_that_match_one_key_overlap(
            texts in proptest::array::uniform4("[a +*]{0,2}"),
            key in "[a +]{0,4}",
        ) {
            let rules = [0, 2].map(|at| build_rule(MINIO, &texts[at], &texts[at + 1]));
            let [one, other] = rules.each_ref().map(KeyFilter::of);
            assert!(one.overlaps(&other) || !one.matches(&key) || !other.matches(&key));
        }
    }
}
