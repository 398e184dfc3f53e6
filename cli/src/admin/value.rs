//! Formats fields of the Admin API's answers.

use mews_admin_api::api;
pub use mews_admin_api::value::{format_time, shorten_id};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::Failure;
pub use crate::times::parse_duration;

/// Converts a part of an answer, which may come from a daemon of another release. For a whole
/// answer, use [`Json`](super::Json), which knows its type.
pub(super) fn parse_answer<T: DeserializeOwned>(answer: &Value) -> Result<T, Failure> {
    api::read_answer(answer)
        .map_err(|error| Failure::Failed(format!("invalid answer of the Admin API: {error}")))
}

#[cfg(test)]
pub fn sample<T: DeserializeOwned>(answer: &Value) -> T {
    parse_answer(answer).expect("it is an answer")
}

/// A field as text; `-` if it is missing.
pub fn to_text(value: &Value) -> String {
    value.as_str().map_or_else(|| or_dash((!value.is_null()).then_some(value)), str::to_owned)
}

pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

/// The elements; none if it is no list.
pub fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The fields; none if it is no object.
pub fn object_fields(value: &Value) -> Map<String, Value> {
    value.as_object().cloned().unwrap_or_default()
}

/// The names, separated by commas; `-` if there are none.
pub fn join_or_dash(names: &[String]) -> String {
    if names.is_empty() { "-".to_owned() } else { names.join(", ") }
}

/// A row with a name and its value.
pub fn labelled_row(name: &str, value: impl ToString) -> Vec<String> {
    vec![name.to_owned(), value.to_string()]
}

/// The expiry; `never` if there is none.
pub fn format_expiry(expiration: &Option<String>, is_expired: bool) -> String {
    match expiration {
        None => "never".to_owned(),
        Some(_) if is_expired => "expired".to_owned(),
        Some(at) => format_time(at),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn invalid_duration_error_gives_examples() {
        assert_eq!(parse_duration("1d 12h"), Ok(Duration::from_hours(36)));
        assert!(
            parse_duration("soon")
                .is_err_and(|reason| reason.contains("invalid duration `soon`; examples"))
        );
    }

    #[test]
    fn times_drop_fractions_and_expiry_shows_never_or_expired() {
        assert_eq!(format_time("2026-11-30T01:02:03.456Z"), "2026-11-30T01:02:03Z");
        assert_eq!(format_time(""), "-");
        assert_eq!(format_expiry(&None, false), "never");
        let past = Some("2020-01-01T00:00:00Z".to_owned());
        assert_eq!(format_expiry(&past, true), "expired");
    }
}
