//! The expiry of keys and tokens.

use std::time::{Duration, SystemTime};

use serde_json::{Map, Value, json};
use time::{UtcDateTime, format_description::well_known::Rfc3339};

use super::Failure;

/// The expiry fields for a call; empty if nothing should change.
pub fn build_expiry_fields(
    expires_in: Option<Duration>,
    never_expires: bool,
) -> Result<Option<Map<String, Value>>, Failure> {
    let field = match (expires_in, never_expires) {
        (Some(_), true) => {
            let reason = "--expires-in and --never-expires are mutually exclusive";
            return Err(Failure::Usage(reason.to_owned()));
        }
        (None, false) => return Ok(None),
        (None, true) => ("neverExpires", json!(true)),
        (Some(valid), false) => {
            ("expiration", json!(format_expiry_time(SystemTime::now(), valid)?))
        }
    };
    Ok(Some(Map::from_iter([(field.0.to_owned(), field.1)])))
}

/// The time `valid` after `now`, to the second.
fn format_expiry_time(now: SystemTime, valid: Duration) -> Result<String, Failure> {
    let too_long = || Failure::Usage("--expires-in: duration too long".to_owned());
    let since = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let seconds = since.as_secs().checked_add(valid.as_secs()).ok_or_else(too_long)?;
    let seconds = i64::try_from(seconds).map_err(|_| too_long())?;
    let at = UtcDateTime::from_unix_timestamp(seconds).map_err(|_| too_long())?;
    at.format(&Rfc3339).map_err(|_| too_long())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_time_is_now_plus_lifetime_and_rejects_overflow() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_767_225_600);
        let day = Duration::from_secs(86_400);
        assert_eq!(format_expiry_time(now, 30 * day).ok().as_deref(), Some("2026-01-31T00:00:00Z"));
        assert!(format_expiry_time(now, Duration::from_secs(u64::MAX)).is_err());
        assert!(format_expiry_time(now, 366 * 10_000 * day).is_err());
    }

    #[test]
    fn expires_in_and_never_expires_are_exclusive() {
        assert!(matches!(build_expiry_fields(None, false), Ok(None)));
        let never = build_expiry_fields(None, true).expect("it makes sense");
        assert_eq!(never.map(Value::Object), Some(json!({ "neverExpires": true })));
        assert!(build_expiry_fields(Some(Duration::from_secs(1)), true).is_err());
    }
}
