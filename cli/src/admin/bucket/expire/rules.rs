//! Finds, changes and describes an expiry among the lifecycle rules of a bucket.

use mews_base::{date, plural::format_count, shell};
use mews_store::table::lifecycle::{Expiration, LifecycleRule, Noncurrent, RuleFilter};

/// The objects or versions that an expiry deletes. It identifies the expiry, whichever program has
/// written the rule.
pub struct Scope {
    /// Empty for the whole bucket.
    pub prefix: String,
    pub is_old_versions: bool,
}

impl Scope {
    pub fn build_rule(&self, id: String, days: u32) -> LifecycleRule {
        let filter = vec![RuleFilter::Prefix(self.prefix.clone())];
        let mut rule = LifecycleRule { id, enabled: true, filter, ..LifecycleRule::default() };
        self.set_action(&mut rule, Some(days));
        rule
    }

    /// `None` unless the rule has an expiry in days for exactly this scope, without further
    /// conditions.
    pub fn find_days(&self, rule: &LifecycleRule) -> Option<u32> {
        let is_own_prefix =
            |it: &RuleFilter| matches!(it, RuleFilter::Prefix(prefix) if *prefix == self.prefix);
        if !rule.enabled
            || find_prefix(rule) != self.prefix
            || !rule.predicates().all(is_own_prefix)
        {
            return None;
        }
        match (self.is_old_versions, rule.expiration, rule.noncurrent) {
            (false, Some(Expiration::Days(days)), _)
            | (true, _, Some(Noncurrent { days, versions_kept: None })) => Some(days),
            (true | false, _, _) => None,
        }
    }

    /// Sets the expiry, or removes it with `None`. A rule keeps its other actions.
    pub fn edit_rules(&self, rules: &[LifecycleRule], days: Option<u32>) -> Vec<LifecycleRule> {
        let mut rules = rules.to_vec();
        let mut is_found = false;
        for rule in rules.iter_mut().filter(|rule| self.find_days(rule).is_some()) {
            if self.is_old_versions && expires_objects(rule) {
                // The removal of delete markers needs the same element, so the expiry moves to a
                // rule of its own.
                rule.noncurrent = None;
            } else {
                self.set_action(rule, days);
                is_found = true;
            }
        }
        if !is_found && let Some(days) = days {
            rules.push(self.build_rule(choose_id(&rules), days));
        }
        rules.retain(|rule| {
            rule.expiration.is_some() || rule.noncurrent.is_some() || rule.abort_days.is_some()
        });
        rules
    }

    fn set_action(&self, rule: &mut LifecycleRule, days: Option<u32>) {
        if self.is_old_versions {
            rule.noncurrent = days.map(|days| Noncurrent { days, versions_kept: None });
            rule.expiration = days.and(Some(Expiration::Marker(true)));
        } else {
            rule.expiration = days.map(Expiration::Days);
        }
    }

    /// The other rules that delete data under some of the same keys. Both kinds count, because an
    /// expired object becomes an old version.
    pub fn list_overlaps(&self, rules: &[LifecycleRule]) -> Vec<LifecycleRule> {
        let mut others = self.edit_rules(rules, None);
        others.retain(|rule| {
            let prefix = find_prefix(rule);
            let shares_keys = prefix.starts_with(&self.prefix) || self.prefix.starts_with(prefix);
            rule.enabled && shares_keys && (expires_objects(rule) || rule.noncurrent.is_some())
        });
        others
    }

    /// The other rules that can delete data of this scope before it is `days` old.
    pub fn list_shorter_rules(&self, rules: &[LifecycleRule], days: u32) -> Vec<LifecycleRule> {
        let mut others = self.list_overlaps(rules);
        others.retain(|rule| match (self.is_old_versions, rule.expiration) {
            (true, _) => rule.noncurrent.is_some_and(|other| other.days < days),
            (false, Some(Expiration::Days(other))) => other < days,
            // From its date on, the rule deletes objects of any age.
            (false, Some(Expiration::Date(_))) => true,
            (false, Some(Expiration::Marker(_)) | None) => false,
        });
        others
    }

    pub fn describe(&self) -> String {
        let noun = if self.is_old_versions { "old versions" } else { "objects" };
        match self.prefix.as_str() {
            "" => format!("all {noun}"),
            prefix => format!("the {noun} with the prefix {}", shell::quote(prefix)),
        }
    }

    pub fn format_options(&self) -> String {
        let kind = if self.is_old_versions { " --old-versions" } else { "" };
        match self.prefix.as_str() {
            "" => format!("--all{kind}"),
            prefix => format!("--prefix {}{kind}", shell::quote(prefix)),
        }
    }
}

fn expires_objects(rule: &LifecycleRule) -> bool {
    matches!(rule.expiration, Some(Expiration::Days(_) | Expiration::Date(_)))
}

pub fn has_tag_filter(rule: &LifecycleRule) -> bool {
    rule.predicates().any(|predicate| matches!(predicate, RuleFilter::Tag(..)))
}

fn choose_id(rules: &[LifecycleRule]) -> String {
    let mut ids = (1..=rules.len() + 1).map(|number| format!("expire-{number}"));
    ids.find(|id| rules.iter().all(|rule| rule.id != *id)).unwrap_or_default()
}

fn find_prefix(rule: &LifecycleRule) -> &str {
    let of_filter = rule.predicates().filter_map(|predicate| {
        if let RuleFilter::Prefix(prefix) = predicate { Some(prefix) } else { None }
    });
    of_filter.chain(&rule.prefix).max_by_key(|prefix| prefix.len()).map_or("", String::as_str)
}

pub fn format_days(days: u32) -> String {
    format_count(days, "day", "days")
}

pub fn describe_rule(rule: &LifecycleRule) -> String {
    let state = if rule.enabled { "" } else { ", disabled" };
    format!("{}: {} (rule {}{state})", describe_filter(rule), describe_actions(rule), rule.id)
}

fn describe_filter(rule: &LifecycleRule) -> String {
    let mut parts = vec![match find_prefix(rule) {
        "" => "whole bucket".to_owned(),
        prefix => format!("prefix {}", shell::quote(prefix)),
    }];
    parts.extend(rule.predicates().filter_map(|predicate| match predicate {
        RuleFilter::Tag(key, value) => Some(format!("with the tag {key}={value}")),
        RuleFilter::Larger(size) => Some(format!("above {size} bytes")),
        RuleFilter::Smaller(size) => Some(format!("below {size} bytes")),
        RuleFilter::Prefix(_) | RuleFilter::And(_) => None,
    }));
    parts.join(", ")
}

fn describe_actions(rule: &LifecycleRule) -> String {
    let current = rule.expiration.map(|expiration| match expiration {
        Expiration::Days(days) => format!("delete objects after {}", format_days(days)),
        Expiration::Date(at) => format!("delete objects from {:.10} on", date::to_iso8601(at)),
        Expiration::Marker(true) => "remove expired delete markers".to_owned(),
        Expiration::Marker(false) => "keep expired delete markers".to_owned(),
    });
    let old = rule.noncurrent.map(|Noncurrent { days, versions_kept }| {
        let kept = versions_kept.map(|kept| format!(", except the newest {kept}"));
        format!("delete old versions after {}{}", format_days(days), kept.unwrap_or_default())
    });
    let uploads =
        rule.abort_days.map(|days| format!("abort incomplete uploads after {}", format_days(days)));
    let actions =
        if expires_objects(rule) { [current, old, uploads] } else { [old, current, uploads] };
    actions.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_scope(prefix: &str, is_old_versions: bool) -> Scope {
        Scope { prefix: prefix.to_owned(), is_old_versions }
    }

    #[test]
    fn rules_with_another_scope_or_condition_stay_and_are_named_if_they_overlap() {
        let scope = build_scope("logs/", true);
        let same = |id: &str| scope.build_rule(id.to_owned(), 5);
        let mut tagged = same("tagged");
        tagged.filter.push(RuleFilter::Tag("a".to_owned(), "b".to_owned()));
        let noncurrent = Some(Noncurrent { days: 5, versions_kept: Some(3) });
        let others = [
            tagged,
            LifecycleRule { noncurrent, ..same("keeping") },
            LifecycleRule { enabled: false, ..same("disabled") },
            LifecycleRule { filter: Vec::new(), ..same("wider") },
            build_scope("logs/", false).build_rule("current".to_owned(), 5),
            build_scope("logs/a", true).build_rule("narrower".to_owned(), 5),
            build_scope("mail/", true).build_rule("expire-1".to_owned(), 5),
        ];
        let rules = scope.edit_rules(&others, Some(5));
        assert_eq!(rules, [&others[..], &[same("expire-2")]].concat());
        assert_eq!(scope.edit_rules(&rules, None), others);
        let ids: Vec<_> = scope.list_overlaps(&rules).into_iter().map(|rule| rule.id).collect();
        assert_eq!(ids, ["tagged", "keeping", "wider", "current", "narrower"]);
    }

    #[test]
    fn rule_of_another_program_keeps_its_id_and_its_other_actions() {
        let build_rules = |days: Option<u32>| {
            [LifecycleRule {
                id: "foreign".to_owned(),
                enabled: true,
                prefix: Some("logs/".to_owned()),
                expiration: days.map(Expiration::Days),
                abort_days: Some(2),
                ..LifecycleRule::default()
            }]
        };
        for days in [Some(90), None] {
            let edited = build_scope("logs/", false).edit_rules(&build_rules(Some(30)), days);
            assert_eq!(edited, build_rules(days));
        }
    }

    #[test]
    fn removal_of_markers_comes_and_goes_with_old_versions_and_spares_an_expiry_of_objects() {
        let scope = build_scope("logs/", true);
        let own = scope.build_rule("expire-1".to_owned(), 5);
        let earlier = LifecycleRule { expiration: None, ..own.clone() };
        let updated = scope.edit_rules(&[earlier], Some(5));
        assert_eq!(updated[0].expiration, Some(Expiration::Marker(true)));
        assert_eq!(scope.edit_rules(&updated, None), []);

        let current = build_scope("logs/", false).build_rule("both".to_owned(), 90);
        let both = [LifecycleRule { noncurrent: own.noncurrent, ..current.clone() }];
        assert_eq!(scope.edit_rules(&both, Some(5)), [current.clone(), own]);
        assert_eq!(scope.edit_rules(&both, None), [current]);
    }
}
