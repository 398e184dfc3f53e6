//! Times and durations on the command lines of all programs.

use std::time::Duration;

use mews_base::{date, span, time::Timestamp};

use crate::plan;

/// One example of each form that [`parse_moment`] accepts, as typed in a shell.
pub const TIME_EXAMPLES: &str =
    "90min, 2d, 2026-01-31, 2026-01-31T12:00:00Z, '2026-01-31 13:00 +0100'";

/// A time as the operator has given it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Ago(Duration),
    /// Seconds ago, given without a unit. See [`check_bare_number`].
    Number(u64),
    /// A day, a minute, a second or a millisecond.
    Period {
        first: Timestamp,
        last: Timestamp,
    },
}

/// Parses an age such as `2d` or `2 days ago`, the name of a snapshot, or a time in ISO 8601. A
/// time may lack its last parts, and is in UTC unless it has a zone.
pub fn parse_moment(text: &str) -> Result<Moment, String> {
    let text = text.trim();
    if let Some(number) = find_bare_number(text) {
        return Ok(Moment::Number(number));
    }
    let age = || span::parse(text.trim_end_matches("ago")).map(Moment::Ago);
    let period = parse_period(text).map(|(first, last)| Moment::Period { first, last });
    period.or_else(age).ok_or_else(|| format!("invalid time; examples: {TIME_EXAMPLES}"))
}

/// Parses a day, or a time with its zone. For files, where no note tells the author how the time is
/// understood.
pub fn parse_fixed_time(text: &str) -> Option<Timestamp> {
    if lacks_zone(text) {
        return None;
    }
    parse_period(text).map(|(first, _)| first)
}

/// Whether the text has a time of day without a zone, which its author may have meant as local
/// time.
pub fn lacks_zone(text: &str) -> bool {
    let (local, zone) = split_zone(text.trim());
    local.contains(':') && zone.is_empty()
}

/// The first and the last millisecond.
fn parse_period(text: &str) -> Option<(Timestamp, Timestamp)> {
    if let Some(time) = plan::find_snapshot_time(text) {
        return Some((time, time));
    }
    let (local, zone) = split_zone(text);
    let local = local.trim_end().replacen(' ', "T", 1);
    let offset = complete_offset(zone.trim_prefix("UTC"));
    let second = if local.contains('.') { 1 } else { 1000 };
    let endings = [("", second), (":00", 60_000), ("T00:00:00", 86_400_000)];
    endings.into_iter().find_map(|(ending, millis)| {
        let first = date::parse_iso8601(format!("{local}{ending}{offset}").as_bytes())?;
        Some((first, Timestamp(first.0 + millis - 1)))
    })
}

/// RFC 3339 has only `+01:00`, but `date` and git print `+0100`, and PostgreSQL `+01`.
fn complete_offset(offset: &str) -> String {
    match offset.split_at_checked("+01".len()) {
        Some((hours, "")) => format!("{hours}:00"),
        Some((hours, minutes)) if minutes.len() == 2 => format!("{hours}:{minutes}"),
        None if offset.is_empty() => "Z".to_owned(),
        Some(_) | None => offset.to_owned(),
    }
}

/// Splits a time before `Z`, `UTC` or an offset.
fn split_zone(text: &str) -> (&str, &str) {
    let mut starts = text.match_indices(['Z', 'z', 'U', '+', '-']).map(|(at, _)| at);
    text.split_at(starts.find(|at| *at > "2026-12-24".len()).unwrap_or(text.len()))
}

impl Moment {
    /// The time for "since".
    pub fn to_first(self, now: Timestamp) -> Timestamp {
        match self {
            Self::Ago(age) => now.before(age),
            Self::Number(seconds) => now.before(Duration::from_secs(seconds)),
            Self::Period { first, .. } => first,
        }
    }

    /// The time for "until" and "as of". So `2026-12-24` includes that evening.
    pub fn to_last(self, now: Timestamp) -> Timestamp {
        match self {
            Self::Ago(_) | Self::Number(_) => self.to_first(now),
            Self::Period { last, .. } => last,
        }
    }
}

pub fn parse_duration(text: &str) -> Result<Duration, String> {
    span::parse(text)
        .ok_or_else(|| format!("invalid duration `{text}`; examples: 45s, 90min, 12h, 30d, 6w, 1y"))
}

/// The number, if a duration is nothing else. Zero needs no unit.
pub fn find_bare_number(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|number| *number > 0)
}

/// People who leave out the unit mean days, but scripts have always got seconds. Returns the
/// warning for a script, and fails at a terminal.
pub fn check_bare_number(number: u64, is_terminal: bool) -> Result<String, String> {
    if is_terminal {
        return Err(format!("{number} needs a unit, such as {number}d, {number}h or {number}s"));
    }
    Ok(format!("{number} has no unit, and counts as seconds; write {number}s"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_its_last_parts_is_a_period() {
        let now = date::parse_iso8601(b"2026-12-28T12:00:00Z").unwrap();
        for (text, first, last) in [
            ("2026-12-24", "24T00:00:00.000", "24T23:59:59.999"),
            ("2026-12-24 18:00", "24T18:00:00.000", "24T18:00:59.999"),
            ("2026-12-24T18:00:05", "24T18:00:05.000", "24T18:00:05.999"),
            ("2026-12-24T18:00:05+01:00", "24T17:00:05.000", "24T17:00:05.999"),
            ("2026-12-24T18:00:05.250Z", "24T18:00:05.250", "24T18:00:05.250"),
            ("2026-12-24T18-00-05.250Z-daily", "24T18:00:05.250", "24T18:00:05.250"),
            ("2026-12-24 18:00:05 UTC", "24T18:00:05.000", "24T18:00:05.999"),
            ("2026-12-24T18:00+01:00", "24T17:00:00.000", "24T17:00:59.999"),
            ("2026-12-24 UTC-02:00", "24T02:00:00.000", "25T01:59:59.999"),
            ("2026-12-24 18:00:05 +0100", "24T17:00:05.000", "24T17:00:05.999"),
            ("2026-12-24T18:00-0330", "24T21:30:00.000", "24T21:30:59.999"),
            ("2026-12-24 18:00+01", "24T17:00:00.000", "24T17:00:59.999"),
            ("2 days ago", "26T12:00:00.000", "26T12:00:00.000"),
            ("7", "28T11:59:53.000", "28T11:59:53.000"),
        ] {
            let moment = parse_moment(text).expect(text);
            let found = [moment.to_first(now), moment.to_last(now)].map(date::to_iso8601);
            assert_eq!(found, [first, last].map(|time| format!("2026-12-{time}Z")), "{text}");
        }
        for text in [
            "24.12.2026",
            "",
            "2026-12-24 18:00 CET",
            "2026-12-24 18:00+100",
            "2026-12-24T18-00",
            "2026-12-24 18:00+0é",
        ] {
            assert!(parse_moment(text).is_err(), "{text}");
        }
    }

    #[test]
    fn mistyped_zone_gets_valid_examples_with_an_offset() {
        for text in
            ["2026-01-31 13:00 UTC+1", "2026-01-31 13:00 +1", "2026-01-31 13:00 CET", "9:05"]
        {
            let reason = parse_moment(text).expect_err(text);
            assert!(reason.contains("'2026-01-31 13:00 +0100'"), "{reason}");
        }
        for example in TIME_EXAMPLES.split(", ") {
            assert!(parse_moment(example.trim_matches('\'')).is_ok(), "{example}");
        }
    }

    #[test]
    fn only_scripts_may_leave_out_the_unit() {
        assert_eq!(["7", " 0 ", "7d"].map(find_bare_number), [Some(7), None, None]);
        assert!(check_bare_number(7, true).unwrap_err().contains("such as 7d"));
        assert!(check_bare_number(7, false).unwrap().contains("counts as seconds"));
    }

    #[test]
    fn durations_are_spelled_in_words() {
        let spell = |text| mews_base::span::spell_duration(parse_duration(text).unwrap());
        assert_eq!(["6m", "25h", "0"].map(spell), ["6 minutes", "1 day 1 hour", "0 seconds"]);
    }
}
