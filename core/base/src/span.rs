//! Parses and prints durations such as `30d`, `1d 12h`, `90 min`.

use std::time::Duration;

use crate::plural::format_count;

const DAY: u64 = 24 * 3600;

struct Unit {
    short: &'static str,
    one: &'static str,
    several: &'static str,
    /// A further name, which is only parsed.
    alias: Option<&'static str>,
    seconds: u64,
}

impl Unit {
    fn has_name(&self, name: &str) -> bool {
        [self.short, self.one, self.several].contains(&name) || self.alias == Some(name)
    }
}

const UNITS: [Unit; 6] = [
    Unit { short: "y", one: "year", several: "years", alias: None, seconds: 365 * DAY },
    Unit { short: "w", one: "week", several: "weeks", alias: None, seconds: 7 * DAY },
    Unit { short: "d", one: "day", several: "days", alias: None, seconds: DAY },
    Unit { short: "h", one: "hour", several: "hours", alias: Some("hr"), seconds: 3600 },
    Unit { short: "min", one: "minute", several: "minutes", alias: Some("m"), seconds: 60 },
    Unit { short: "s", one: "second", several: "seconds", alias: Some("sec"), seconds: 1 },
];

/// Parses a duration; a number alone is in seconds. `None` if the text is invalid.
pub fn parse(text: &str) -> Option<Duration> {
    let mut seconds = 0_u64;
    let mut rest = text.trim();
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let is_first = rest.len() == text.trim().len();
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let (number, after) = rest.split_at(digits);
        let after = after.trim_start();
        let letters = after.bytes().take_while(u8::is_ascii_alphabetic).count();
        let (unit, after) = after.split_at(letters);
        let unit_secs = match UNITS.iter().find(|known| known.has_name(unit)) {
            Some(known) => known.seconds,
            None if unit.is_empty() && after.is_empty() && is_first => 1,
            None => return None,
        };
        seconds = seconds.checked_add(number.parse::<u64>().ok()?.checked_mul(unit_secs)?)?;
        rest = after.trim_start();
    }
    Some(Duration::from_secs(seconds))
}

/// The shortest text for a duration, to the second: `1h 30min`. It is for settings, because
/// [`parse`] reads it back.
pub fn format_duration(span: Duration) -> String {
    join_units(span, |count, unit| format!("{count}{}", unit.short))
}

fn join_units(span: Duration, format_unit: impl Fn(u64, &Unit) -> String) -> String {
    let mut left = span.as_secs();
    let mut parts = Vec::new();
    // Years and weeks are parsed only, because days are easier to compare.
    for unit in UNITS.iter().filter(|unit| unit.seconds <= DAY) {
        let is_last = unit.seconds == 1;
        if left >= unit.seconds || (is_last && parts.is_empty()) {
            parts.push(format_unit(left / unit.seconds, unit));
            left %= unit.seconds;
        }
    }
    parts.join(" ")
}

/// A measured time in one suitable unit, rounded: `90 min`.
pub fn format_seconds(seconds: u64) -> String {
    let (unit, name) = match seconds {
        0..120 => (1, "s"),
        120..7200 => (60, "min"),
        7200..172_800 => (3600, "h"),
        _ => (86_400, "d"),
    };
    format!("{} {name}", seconds.saturating_add(unit / 2) / unit)
}

/// The distance of a time that a person has typed, precise enough to reveal a mistaken time zone:
/// `2 h 5 min`.
pub fn format_two_units(seconds: u64) -> String {
    match (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, minutes) => format!("{minutes} min"),
        (0, hours, minutes) => format!("{hours} h {minutes} min"),
        (days, hours, _) => format!("{days} d {hours} h"),
    }
}

/// A duration in whole words, so that nobody takes `6m` for months: `1 hour 30 minutes`.
pub fn spell_duration(span: Duration) -> String {
    join_units(span, |count, unit| format_count(count, unit.one, unit.several))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_round_trip() {
        for (text, seconds, shown) in [
            ("30d", 30 * DAY, "30d"),
            ("1d 12h", 36 * 3600, "1d 12h"),
            ("1d12h", 36 * 3600, "1d 12h"),
            ("90 min", 5400, "1h 30min"),
            ("2 weeks", 14 * DAY, "14d"),
            ("1y", 365 * DAY, "365d"),
            ("45", 45, "45s"),
            (" 0 ", 0, "0s"),
        ] {
            let span = parse(text).expect(text);
            assert_eq!(
                (span.as_secs(), format_duration(span).as_str()),
                (seconds, shown),
                "{text}"
            );
            assert_eq!(parse(&format_duration(span)), Some(span));
        }
    }

    #[test]
    fn invalid_durations_are_rejected() {
        for text in
            ["", "d", "-1d", "1.5h", "3 parsecs", "5 6", "1h 30", "99999999999999999999s", "1d,2h"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn durations_are_rounded_to_a_suitable_unit() {
        let texts = [119, 599, 86_305, 200_000].map(format_seconds);
        assert_eq!(texts, ["119 s", "10 min", "24 h", "2 d"]);
    }
}
