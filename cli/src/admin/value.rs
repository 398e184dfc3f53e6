//! Formats fields of the Admin API's answers.

use std::time::Duration;

pub use mews_core::admin::value::{
    as_list, format_bytes, format_capacity, short_id, shorten_id, to_text,
};
use serde_json::{Map, Value};

/// The fields; none if it is no object.
pub fn object_fields(value: &Value) -> Map<String, Value> {
    value.as_object().cloned().unwrap_or_default()
}

/// The elements of a list, separated by commas.
pub fn join_list(value: &Value) -> String {
    as_list(value).iter().map(to_text).collect::<Vec<_>>().join(", ")
}

/// A time without fractions of a second; `-` if it is missing.
pub fn format_time(value: &Value) -> String {
    let text = to_text(value);
    match (text.find('.'), text.ends_with('Z')) {
        (Some(dot), true) => format!("{}Z", &text[..dot]),
        _ => text,
    }
}

/// The expiry; `never` if there is none.
pub fn format_expiry(value: &Value) -> String {
    match (&value["expiration"], &value["expired"]) {
        (Value::Null, _) => "never".to_owned(),
        (_, Value::Bool(true)) => "expired".to_owned(),
        (at, _) => format_time(at),
    }
}

/// A duration in a suitable unit.
pub fn format_duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} d", seconds / 86_400),
    }
}

/// A number with its noun.
pub fn format_count(number: &Value, one: &str, several: &str) -> String {
    if *number == 1 { format!("1 {one}") } else { format!("{} {several}", to_text(number)) }
}

/// Parses a duration in a command-line argument.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    mews_core::span::parse(text)
        .ok_or_else(|| format!("invalid duration `{text}`; examples: 45s, 90min, 12h, 30d, 6w, 1y"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn invalid_duration_error_gives_examples() {
        assert_eq!(parse_duration("1d 12h"), Ok(Duration::from_secs(36 * 3600)));
        assert!(
            parse_duration("soon")
                .is_err_and(|reason| reason.contains("invalid duration `soon`; examples"))
        );
    }

    #[test]
    fn times_drop_fractions_and_expiry_shows_never_or_expired() {
        assert_eq!(format_time(&json!("2026-11-30T01:02:03.456Z")), "2026-11-30T01:02:03Z");
        assert_eq!(format_time(&Value::Null), "-");
        assert_eq!(format_expiry(&json!({ "expiration": null, "expired": false })), "never");
        let past = json!({ "expiration": "2020-01-01T00:00:00Z", "expired": true });
        assert_eq!(format_expiry(&past), "expired");
    }
}
