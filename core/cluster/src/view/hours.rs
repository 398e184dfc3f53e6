//! A time of each day, such as `01:00-07:00`.

use std::fmt;

use mews_base::time::Timestamp;

const MINUTES_PER_DAY: i64 = 24 * 60;

/// In minutes. It may reach over midnight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DailyHours {
    from: i64,
    until: i64,
    /// How far the local time is ahead of UTC.
    offset: i64,
}

impl DailyHours {
    /// Reads `01:00-07:00`, which is in UTC, or `01:00-07:00 UTC+02:00`. Minutes are optional.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_uppercase().replace(' ', "").replace('–', "-");
        let (span, zone) = text.split_once("UTC").unwrap_or((&text, ""));
        let offset = match zone.split_at_checked(1) {
            None if zone.is_empty() => 0,
            Some(("+", ahead)) => parse_minutes(ahead)?,
            Some(("-", behind)) => -parse_minutes(behind)?,
            Some(_) | None => return None,
        };
        let (from, until) = span.split_once('-')?;
        let from = parse_minutes(from)?;
        let until = parse_minutes(until)?;
        (from % MINUTES_PER_DAY != until % MINUTES_PER_DAY && offset.abs() <= 14 * 60)
            .then_some(Self { from, until, offset })
    }

    pub fn contains(self, time: Timestamp) -> bool {
        let minute = (time.seconds() / 60 % MINUTES_PER_DAY as u64) as i64 + self.offset;
        (minute - self.from).rem_euclid(MINUTES_PER_DAY)
            < (self.until - self.from).rem_euclid(MINUTES_PER_DAY)
    }

    /// The end of the hours that contain this time.
    pub fn find_end(self, time: Timestamp) -> Option<Timestamp> {
        let minutes = time.seconds() / 60;
        let minute = (minutes % MINUTES_PER_DAY as u64) as i64 + self.offset;
        let left = (self.until - minute).rem_euclid(MINUTES_PER_DAY).unsigned_abs();
        self.contains(time).then(|| Timestamp((minutes + left).saturating_mul(60_000)))
    }
}

fn parse_minutes(text: &str) -> Option<i64> {
    let (hours, minutes) = text.split_once(':').unwrap_or((text, "0"));
    let hours: u8 = hours.parse().ok()?;
    let minutes: u8 = minutes.parse().ok()?;
    let total = i64::from(hours) * 60 + i64::from(minutes);
    (minutes < 60 && total <= MINUTES_PER_DAY).then_some(total)
}

impl fmt::Display for DailyHours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |minutes: i64| format!("{:02}:{:02}", minutes / 60, minutes % 60);
        write!(f, "{}-{} UTC", show(self.from), show(self.until))?;
        match self.offset {
            0 => Ok(()),
            1.. => write!(f, "+{}", show(self.offset)),
            _ => write!(f, "-{}", show(-self.offset)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daily_hours_span_midnight_and_apply_the_utc_offset() {
        for (text, shown, hours_in_utc) in [
            ("01:00-03:00", "01:00-03:00 UTC", vec![1, 2]),
            ("23-1", "23:00-01:00 UTC", vec![0, 23]),
            ("22:00 – 24:00", "22:00-24:00 UTC", vec![22, 23]),
            ("1:00-3:00 utc+2", "01:00-03:00 UTC+02:00", vec![0, 23]),
            ("01:00-03:00 UTC-05:30", "01:00-03:00 UTC-05:30", vec![7, 8]),
        ] {
            let hours = DailyHours::parse(text).expect(text);
            let inside = (0..24).filter(|hour| hours.contains(Timestamp((48 + hour) * 3_600_000)));
            assert_eq!((hours.to_string().as_str(), inside.collect()), (shown, hours_in_utc));
            assert_eq!(DailyHours::parse(shown), Some(hours));
        }
        for wrong in ["", "1", "1-1", "1-25", "1:60-2", "1-2 CET", "1-2 UTC+15", "1-2 UTCé"] {
            assert_eq!(DailyHours::parse(wrong), None, "{wrong}");
        }
    }
}
