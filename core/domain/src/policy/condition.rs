//! Conditions of statements.
//!
//! <https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_policies_elements_condition_operators.html>

use core::net::IpAddr;

use base64::{Engine, engine::general_purpose::STANDARD};
use ipnet::IpNet;
use mews_base::{date, time::Timestamp};

use super::{
    Truth,
    key::{ConditionKey, KeyValues, RequestValues, TLS_VERSION_MAX, TLS_VERSION_MIN},
    pattern::{Pattern, Wildcards},
};

/// One key with an operator and the values that it is compared with.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PolicyCondition {
    key: ConditionKey,
    matcher: ValueMatcher,
    /// Whether the operator is negated, such as `StringNotEquals`.
    is_negated: bool,
    /// Whether it holds for requests without the key.
    if_exists: bool,
    quantifier: Option<Quantifier>,
}

/// How the values of a key with several are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quantifier {
    Any,
    All,
}

#[derive(Clone, Debug, PartialEq)]
enum ValueMatcher {
    Text(Vec<Pattern>),
    TextAnyCase(Vec<Pattern>),
    /// Each of the six parts, separated by colons, must match.
    Arn(Vec<Vec<Pattern>>),
    Number(Relation, Vec<f64>),
    Date(Relation, Vec<Timestamp>),
    Bool(Vec<bool>),
    Binary(Vec<Vec<u8>>),
    Address(Vec<IpNet>),
    /// Whether the key is absent.
    Null(bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relation {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Relation {
    fn holds<T: PartialOrd>(self, found: &T, wanted: &T) -> bool {
        match self {
            Self::Equal => found == wanted,
            Self::Less => found < wanted,
            Self::LessOrEqual => found <= wanted,
            Self::Greater => found > wanted,
            Self::GreaterOrEqual => found >= wanted,
        }
    }

    /// Parses the end of an operator, such as `LessThan`.
    fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "Equals" => Self::Equal,
            "LessThan" => Self::Less,
            "LessThanEquals" => Self::LessOrEqual,
            "GreaterThan" => Self::Greater,
            "GreaterThanEquals" => Self::GreaterOrEqual,
            _ => return None,
        })
    }
}

impl PolicyCondition {
    pub(super) fn parse(
        operator: &str,
        key: &str,
        values: &[String],
        has_variables: bool,
    ) -> Result<Self, String> {
        let (quantifier, name) = match operator.split_once(':') {
            Some(("ForAnyValue", name)) => (Some(Quantifier::Any), name),
            Some(("ForAllValues", name)) => (Some(Quantifier::All), name),
            Some(_) | None => (None, operator),
        };
        let (name, if_exists) = match name.strip_suffix("IfExists") {
            Some(name) if name != "Null" => (name, true),
            Some(_) | None => (name, false),
        };
        let key_name = key;
        let key = ConditionKey::parse(key)?;
        if key.has_many_values() && quantifier.is_none() && name != "Null" {
            return Err(format!("{key_name} needs ForAnyValue or ForAllValues"));
        }
        // Keys of this store belong to no account.
        let without_account = |value: &String| match value.strip_prefix("arn:aws:iam::") {
            Some(rest) if key == ConditionKey::PrincipalArn => {
                let rest = rest.trim_start_matches(|c: char| c.is_ascii_digit());
                format!("arn:aws:iam::{rest}")
            }
            Some(_) | None => value.clone(),
        };
        let values = &values.iter().map(without_account).collect::<Vec<_>>();
        if values.is_empty() {
            return Err(format!("{operator} of {key_name} has no value"));
        }
        let (plain, is_negated) = split_negation(name);
        let matcher = ValueMatcher::parse(plain, values, has_variables)
            .ok_or_else(|| format!("the condition operator {operator} is unknown"))??;
        if matches!(matcher, ValueMatcher::Address(_)) != (key == ConditionKey::SourceIp)
            && !matches!(matcher, ValueMatcher::Null(_))
        {
            return Err(format!("{operator} cannot be used with {key_name}"));
        }
        if key == ConditionKey::TlsVersion && !matcher.treats_tls_versions_alike() {
            return Err(format!(
                "{key_name} needs a numeric condition that treats {TLS_VERSION_MIN} and \
                 {TLS_VERSION_MAX} alike, such as NumericLessThan {TLS_VERSION_MIN}"
            ));
        }
        Ok(Self { key, matcher, is_negated, if_exists, quantifier })
    }

    pub(super) fn key(&self) -> &ConditionKey {
        &self.key
    }

    /// Whether its key, or a variable in one of its values, passes `predicate`.
    pub(super) fn refers_to(&self, predicate: impl Fn(&ConditionKey) -> bool) -> bool {
        let has_variable = |pattern: &Pattern| pattern.has_variable(&predicate);
        predicate(&self.key)
            || match &self.matcher {
                ValueMatcher::Text(values) | ValueMatcher::TextAnyCase(values) => {
                    values.iter().any(has_variable)
                }
                ValueMatcher::Arn(values) => values.iter().flatten().any(has_variable),
                ValueMatcher::Number(..)
                | ValueMatcher::Date(..)
                | ValueMatcher::Bool(_)
                | ValueMatcher::Binary(_)
                | ValueMatcher::Address(_)
                | ValueMatcher::Null(_) => false,
            }
    }

    /// Whether it compares a value only with texts that contain the ID of the sender's access key,
    /// such as `home/${aws:username}/*`.
    pub(super) fn needs_username(&self) -> bool {
        let ValueMatcher::Text(values) = &self.matcher else { return false };
        !self.is_negated
            && !self.if_exists
            && self.quantifier.is_none()
            && values.iter().all(Pattern::needs_username)
    }

    /// Decides a condition on the sender's ID for all access keys that [`Self::list_senders`] does
    /// not name. It is unknown if these may differ, as for a value with a wildcard.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the others name no key exactly")]
    pub(super) fn evaluate_for_other_keys(&self) -> Truth {
        match &self.matcher {
            ValueMatcher::Null(wants_absence) => Truth::from(!wants_absence),
            ValueMatcher::Text(values) if values.iter().all(Pattern::is_fixed) => {
                Truth::from(self.is_negated)
            }
            ValueMatcher::Arn(values) if values.iter().flatten().all(Pattern::is_fixed) => {
                Truth::from(self.is_negated)
            }
            _ => Truth::Unknown,
        }
    }

    /// Whether the condition holds only for senders that its values name, so that a statement with
    /// it is not public.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the others name no sender")]
    pub(super) fn restricts_sender(&self) -> bool {
        let holds_for_others = self.if_exists || self.quantifier == Some(Quantifier::All);
        if self.is_negated || holds_for_others || !self.key.is_sender_key() {
            return false;
        }
        match &self.matcher {
            ValueMatcher::Text(values) | ValueMatcher::TextAnyCase(values) => {
                values.iter().all(Pattern::is_fixed)
            }
            ValueMatcher::Arn(values) => values.iter().flatten().all(Pattern::is_fixed),
            ValueMatcher::Address(networks) => networks.iter().all(|network| match network {
                IpNet::V4(network) => network.prefix_len() >= 8,
                IpNet::V6(network) => network.prefix_len() >= 32,
            }),
            _ => false,
        }
    }

    /// The senders that the condition names exactly, as IDs or ARNs, if it holds for them (`holds`)
    /// or for all others.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the others name no sender")]
    pub(super) fn list_senders(&self, holds: bool) -> Vec<String> {
        if !self.key.has_key_id() || self.is_negated == holds {
            return Vec::new();
        }
        let read_arn = |parts: &Vec<Pattern>| {
            // A wildcard before the last part may stand for what this store has there.
            let own = ["arn", "aws", "iam", "", ""].map(Some).into_iter().chain([None]);
            let texts = parts.iter().zip(own).map(|(part, own)| part.fixed_text().or(own));
            Some(texts.collect::<Option<Vec<_>>>()?.join(":"))
        };
        match &self.matcher {
            ValueMatcher::Text(values) | ValueMatcher::TextAnyCase(values) => {
                values.iter().filter_map(Pattern::fixed_text).map(str::to_owned).collect()
            }
            ValueMatcher::Arn(values) => values.iter().filter_map(read_arn).collect(),
            _ => Vec::new(),
        }
    }

    pub(super) fn evaluate(&self, context: &dyn RequestValues) -> Truth {
        let KeyValues::Known(values) = context.values(&self.key) else { return Truth::Unknown };
        if let ValueMatcher::Null(wanted) = self.matcher {
            return Truth::from(values.is_empty() == wanted);
        }
        if values.is_empty() {
            let holds =
                self.is_negated || self.if_exists || self.quantifier == Some(Quantifier::All);
            return Truth::from(holds && self.quantifier != Some(Quantifier::Any));
        }
        let fits = |value: &String| self.matcher.matches(value, context) != self.is_negated;
        Truth::from(match self.quantifier {
            Some(Quantifier::Any) => values.iter().any(fits),
            Some(Quantifier::All) | None => values.iter().all(fits),
        })
    }
}

impl ValueMatcher {
    /// Parses the values of an operator without negation. `None`: it is unknown.
    fn parse(
        operator: &str,
        values: &[String],
        has_variables: bool,
    ) -> Option<Result<Self, String>> {
        let patterns = |wildcards| -> Result<Vec<Pattern>, String> {
            values.iter().map(|text| Pattern::parse(text, wildcards, has_variables)).collect()
        };
        let order = |family| operator.strip_prefix(family).and_then(Relation::parse);
        let parsed =
            match operator {
                "StringEquals" => patterns(Wildcards::No).map(Self::Text),
                "StringLike" => patterns(Wildcards::Yes).map(Self::Text),
                "StringEqualsIgnoreCase" => patterns(Wildcards::No).map(Self::TextAnyCase),
                "ArnEquals" | "ArnLike" => values
                    .iter()
                    .map(|text| parse_arn(text, has_variables))
                    .collect::<Result<_, _>>()
                    .map(Self::Arn),
                "Bool" => {
                    parse_values(values, "true or false", |text| text.parse().ok()).map(Self::Bool)
                }
                "BinaryEquals" => parse_values(values, "Base64", |text| STANDARD.decode(text).ok())
                    .map(Self::Binary),
                "IpAddress" => parse_values(values, "an IP address or a network", parse_network)
                    .map(Self::Address),
                "Null" => match values {
                    [value] => value
                        .parse()
                        .map(Self::Null)
                        .map_err(|_| format!("{value} is not true or false")),
                    _ => Err("Null needs one value".to_owned()),
                },
                _ => match (order("Numeric"), order("Date")) {
                    (Some(order), _) => parse_values(values, "a number", |text| text.parse().ok())
                        .map(|all| Self::Number(order, all)),
                    (_, Some(order)) => parse_values(values, "a date", parse_timestamp)
                        .map(|all| Self::Date(order, all)),
                    (None, None) => return None,
                },
            };
        Some(parsed)
    }

    fn treats_tls_versions_alike(&self) -> bool {
        let Self::Number(order, wanted) = self else { return matches!(self, Self::Null(_)) };
        let holds = |version| wanted.iter().any(|wanted| order.holds(&version, wanted));
        holds(TLS_VERSION_MIN) == holds(TLS_VERSION_MAX)
    }

    /// Whether a value of the request matches at least one of the condition's values.
    fn matches(&self, found: &str, context: &dyn RequestValues) -> bool {
        match self {
            Self::Text(wanted) => wanted.iter().any(|pattern| pattern.matches(found, context)),
            Self::TextAnyCase(wanted) => {
                wanted.iter().any(|pattern| pattern.matches_any_case(found, context))
            }
            Self::Arn(wanted) => {
                let found: Vec<&str> = found.splitn(6, ':').collect();
                wanted.iter().any(|parts| {
                    found.len() == parts.len()
                        && parts
                            .iter()
                            .zip(&found)
                            .all(|(part, found)| part.matches(found, context))
                })
            }
            Self::Number(order, wanted) => {
                let found = found.parse::<f64>();
                found.is_ok_and(|found| wanted.iter().any(|wanted| order.holds(&found, wanted)))
            }
            Self::Date(order, wanted) => parse_timestamp(found)
                .is_some_and(|found| wanted.iter().any(|at| order.holds(&found, at))),
            Self::Bool(wanted) => wanted.iter().any(|wanted| wanted.to_string() == found),
            Self::Binary(wanted) => wanted.iter().any(|wanted| wanted == found.as_bytes()),
            Self::Address(wanted) => found
                .parse::<IpAddr>()
                .is_ok_and(|found| wanted.iter().any(|network| network.contains(&found))),
            Self::Null(_) => false,
        }
    }
}

/// Splits a negated operator, such as `StringNotEquals`, from its negation.
fn split_negation(name: &str) -> (&str, bool) {
    let negated = [
        ("NotIpAddress", "IpAddress"),
        ("StringNotEquals", "StringEquals"),
        ("StringNotEqualsIgnoreCase", "StringEqualsIgnoreCase"),
        ("StringNotLike", "StringLike"),
        ("NumericNotEquals", "NumericEquals"),
        ("DateNotEquals", "DateEquals"),
        ("ArnNotEquals", "ArnEquals"),
        ("ArnNotLike", "ArnLike"),
    ];
    let found = negated.into_iter().find(|(each, _)| *each == name);
    found.map_or((name, false), |(_, plain)| (plain, true))
}

/// Parses all values with the same function. `expected` describes a valid one.
fn parse_values<T>(
    values: &[String],
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, String> {
    let each = |text: &String| parse(text).ok_or_else(|| format!("{text} is not {expected}"));
    values.iter().map(each).collect()
}

fn parse_arn(text: &str, has_variables: bool) -> Result<Vec<Pattern>, String> {
    let parts: Vec<&str> = text.splitn(6, ':').collect();
    if parts.len() != 6 && text != "*" {
        return Err(format!("{text} is not an ARN"));
    }
    let parts = if text == "*" { vec!["*"; 6] } else { parts };
    parts.into_iter().map(|part| Pattern::parse(part, Wildcards::Yes, has_variables)).collect()
}

/// Parses an address or a network. IPv4 addresses in IPv6 notation are IPv4 addresses.
pub fn parse_network(text: &str) -> Option<IpNet> {
    let address = text.parse::<IpAddr>().map(|address| IpNet::from(address.to_canonical()));
    address.ok().or_else(|| text.parse().ok())
}

/// Parses a date, or a number of seconds since 1970.
fn parse_timestamp(text: &str) -> Option<Timestamp> {
    let seconds = text.parse::<u64>().ok().and_then(|seconds| seconds.checked_mul(1000));
    seconds.map(Timestamp).or_else(|| date::parse_iso8601(text.as_bytes()))
}
