//! The expiry of keys and tokens.

use std::time::{Duration, SystemTime};

use time::{UtcDateTime, format_description::well_known::Rfc3339};

use super::Failure;

/// The field `expiration` of a request, from `--expires-in` and `--never-expires`.
pub fn to_expiration(
    expires_in: Option<Duration>,
    never_expires: bool,
) -> Result<Option<String>, Failure> {
    if expires_in.is_some() && never_expires {
        return Err(Failure::usage("--expires-in and --never-expires are mutually exclusive"));
    }
    expires_in.map(|valid| format_expiry_time(SystemTime::now(), valid)).transpose()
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
    use std::assert_matches;

    use super::*;

    #[test]
    fn expiry_time_is_now_plus_lifetime_and_rejects_overflow() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_hours(20454 * 24);
        let day = Duration::from_hours(24);
        assert_eq!(format_expiry_time(now, 30 * day).ok().as_deref(), Some("2026-01-31T00:00:00Z"));
        assert!(format_expiry_time(now, Duration::from_secs(u64::MAX)).is_err());
        assert!(format_expiry_time(now, 366 * 10_000 * day).is_err());
    }

    #[test]
    fn expires_in_and_never_expires_are_exclusive() {
        assert_matches!(to_expiration(None, true), Ok(None));
        assert!(to_expiration(Some(Duration::from_secs(1)), true).is_err());
    }
}
