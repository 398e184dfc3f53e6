//! Parses and prints durations such as `30d`, `1d 12h`, `90 min`.

use std::time::Duration;

const DAY: u64 = 24 * 3600;

/// The names of each unit, the first of which is printed, and its seconds.
const UNITS: [(&[&str], u64); 6] = [
    (&["y", "year", "years"], 365 * DAY),
    (&["w", "week", "weeks"], 7 * DAY),
    (&["d", "day", "days"], DAY),
    (&["h", "hr", "hour", "hours"], 3600),
    (&["min", "m", "minute", "minutes"], 60),
    (&["s", "sec", "second", "seconds"], 1),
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
        let unit_secs = match UNITS.iter().find(|(names, _)| names.contains(&unit)) {
            Some((_, unit_secs)) => *unit_secs,
            None if unit.is_empty() && after.is_empty() && is_first => 1,
            None => return None,
        };
        seconds = seconds.checked_add(number.parse::<u64>().ok()?.checked_mul(unit_secs)?)?;
        rest = after.trim_start();
    }
    Some(Duration::from_secs(seconds))
}

/// The shortest text for a duration, to the second.
pub fn format_duration(span: Duration) -> String {
    let mut left = span.as_secs();
    if left == 0 {
        return "0s".to_owned();
    }
    let mut parts = Vec::new();
    // Years and weeks are parsed only, because days are easier to compare.
    for (names, unit_secs) in UNITS.iter().skip(2) {
        if left >= *unit_secs {
            parts.push(format!("{}{}", left / unit_secs, names[0]));
            left %= unit_secs;
        }
    }
    parts.join(" ")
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
}
