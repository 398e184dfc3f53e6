//! The date formats of S3.

use std::{
    ops::Range,
    time::{Duration, UNIX_EPOCH},
};

use time::{Date, OffsetDateTime};

use crate::time::Timestamp;

const DAY: Duration = Duration::from_hours(24);

/// The last millisecond of the year 9999, the limit of all formats.
const MAX_MILLIS: u64 = 253_402_300_799_999;

/// For XML documents: `2009-10-12T17:50:30.000Z`.
pub fn to_iso8601(at: Timestamp) -> String {
    let mut text = String::with_capacity(24);
    push_iso8601(&mut text, at);
    text
}

/// Rounds down. Documents show times of objects, uploads and buckets this way, so that they equal
/// those in headers.
pub fn round_to_second(at: Timestamp) -> Timestamp {
    Timestamp(at.seconds() * 1000)
}

/// Appends an ISO 8601 date. Formats the digits by hand, because a listing has a thousand dates.
pub fn push_iso8601(text: &mut String, at: Timestamp) {
    text.push_str(str::from_utf8(&iso8601_bytes(at)).expect("ASCII"));
}

fn iso8601_bytes(at: Timestamp) -> [u8; 24] {
    const EPOCH: i32 = OffsetDateTime::UNIX_EPOCH.to_julian_day();
    let days = at.0.min(MAX_MILLIS) / 86_400_000;
    let millis = (at.0.min(MAX_MILLIS) % 86_400_000) as u32;
    let day =
        Date::from_julian_day(EPOCH + days as i32).expect("years up to 9999 are in its range");
    let (year, month, day) = day.to_calendar_date();
    let mut date = *b"0000-00-00T00:00:00.000Z";
    let mut put = |digits: Range<usize>, mut number: u32| {
        for digit in date[digits].iter_mut().rev() {
            *digit += (number % 10) as u8;
            number /= 10;
        }
    };
    put(0..4, year.unsigned_abs());
    put(5..7, u8::from(month).into());
    put(8..10, day.into());
    put(11..13, millis / 3_600_000);
    put(14..16, millis / 60_000 % 60);
    put(17..19, millis / 1000 % 60);
    put(20..23, millis % 1000);
    date
}

/// For HTTP headers (RFC 9110, 5.6.7): `Mon, 12 Oct 2009 17:50:30 GMT`. Rounded down to whole
/// seconds.
pub fn to_http(at: Timestamp) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(at.0.min(MAX_MILLIS) / 1000))
}

/// For `x-amz-date` and strings to sign: `20091012T175030Z`.
pub fn to_amz(at: Timestamp) -> String {
    let [a, b, c, d, _, e, f, _, g, h, _, i, j, _, k, l, _, m, n, ..] = iso8601_bytes(at);
    let date = [a, b, c, d, e, f, g, h, b'T', i, j, k, l, m, n, b'Z'];
    str::from_utf8(&date).expect("ASCII").to_owned()
}

/// Parses the three date formats that RFC 9110 requires. `None` for dates before 1970.
pub fn parse_http(text: &[u8]) -> Option<Timestamp> {
    let at = httpdate::parse_http_date(std::str::from_utf8(text).ok()?).ok()?;
    let since = at.duration_since(UNIX_EPOCH).ok()?;
    Some(Timestamp(since.as_secs().checked_mul(1000)?))
}

/// Like [`parse_http`], but also accepts the zones of RFC 5322, such as `+0100`, and `UTC`, which
/// Go writes.
pub fn parse_mail(text: &[u8]) -> Option<Timestamp> {
    if let Some(start) = text.strip_suffix(b"UTC") {
        return parse_http(&[start, b"GMT"].concat());
    }
    parse_http(text).or_else(|| {
        let text = std::str::from_utf8(text).ok()?;
        let at =
            OffsetDateTime::parse(text, &time::format_description::well_known::Rfc2822).ok()?;
        u64::try_from(at.unix_timestamp()).ok()?.checked_mul(1000).map(Timestamp)
    })
}

/// Parses the format of `x-amz-date`.
pub fn parse_amz(text: &[u8]) -> Option<Timestamp> {
    // By hand, because each signed request has one, and the general parser is slow.
    let [date @ .., b'T', h0, h1, m0, m1, s0, s1, b'Z'] = text else { return None };
    let [y0, y1, y2, y3, mo0, mo1, d0, d1] = date else { return None };
    let parse_pair = |high: &u8, low: &u8| {
        (high.is_ascii_digit() && low.is_ascii_digit()).then(|| (high - b'0') * 10 + (low - b'0'))
    };
    let year = i32::from(parse_pair(y0, y1)?) * 100 + i32::from(parse_pair(y2, y3)?);
    let month = parse_pair(mo0, mo1)?.try_into().ok()?;
    let day = Date::from_calendar_date(year, month, parse_pair(d0, d1)?).ok()?;
    let at = day.with_hms(parse_pair(h0, h1)?, parse_pair(m0, m1)?, parse_pair(s0, s1)?).ok()?;
    let seconds = u64::try_from(at.assume_utc().unix_timestamp()).ok()?;
    Some(Timestamp(seconds.checked_mul(1000)?))
}

/// Parses an ISO 8601 (RFC 3339) text such as `2009-10-12T17:50:30.000Z`.
pub fn parse_iso8601(text: &[u8]) -> Option<Timestamp> {
    let text = std::str::from_utf8(text).ok()?;
    let at = OffsetDateTime::parse(text, &time::format_description::well_known::Rfc3339).ok()?;
    u64::try_from(at.unix_timestamp_nanos() / 1_000_000).ok().map(Timestamp)
}

/// The same time of day so many days later, but no later than the formats allow.
pub fn days_after(at: Timestamp, days: u32) -> Timestamp {
    Timestamp(at.after(DAY * days).0.min(MAX_MILLIS))
}

/// The same date so many years later. The 29th of February may become the 1st of March.
pub fn years_after(at: Timestamp, years: u32) -> Timestamp {
    let before = to_utc(at);
    let year = i32::try_from(years).map_or(i32::MAX, |years| before.year().saturating_add(years));
    let after = before.replace_year(year).or_else(|_| (before + DAY).replace_year(year));
    let after = after.map(|after| u64::try_from(after.unix_timestamp_nanos() / 1_000_000));
    Timestamp(after.ok().and_then(Result::ok).unwrap_or(MAX_MILLIS).min(MAX_MILLIS))
}

fn to_utc(at: Timestamp) -> OffsetDateTime {
    let nanos = i128::from(at.0.min(MAX_MILLIS)) * 1_000_000;
    OffsetDateTime::from_unix_timestamp_nanos(nanos).expect("years up to 9999 are within its range")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_TIME: Timestamp = Timestamp(1_255_369_830_123);

    #[test]
    fn timestamp_is_formatted_as_iso8601_http_and_amz_date() {
        assert_eq!(to_iso8601(SAMPLE_TIME), "2009-10-12T17:50:30.123Z");
        assert_eq!(to_http(SAMPLE_TIME), "Mon, 12 Oct 2009 17:50:30 GMT");
        let second = Some(Timestamp(1_255_369_830_000));
        assert_eq!(parse_mail(b"Mon, 12 Oct 2009 17:50:30 GMT"), second);
        assert_eq!(parse_mail(b"Mon, 12 Oct 2009 17:50:30 -0000"), second);
        assert_eq!(parse_mail(b"Mon, 12 Oct 2009 17:50:30 UTC"), second);
        assert_eq!(parse_mail(b"Mon, 12 Oct 2009 19:50:30 +0200"), second);
        assert_eq!(to_amz(SAMPLE_TIME), "20091012T175030Z");
        assert_eq!(to_iso8601(Timestamp(u64::MAX)), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn date_formats_round_trip() {
        let second = Timestamp(SAMPLE_TIME.0 / 1000 * 1000);
        assert_eq!(parse_http(to_http(SAMPLE_TIME).as_bytes()), Some(second));
        assert_eq!(parse_http(b"Monday, 12-Oct-09 17:50:30 GMT"), Some(second));
        assert_eq!(parse_http(b"Mon Oct 12 17:50:30 2009"), Some(second));
        assert_eq!(parse_amz(to_amz(SAMPLE_TIME).as_bytes()), Some(second));
        assert_eq!(parse_iso8601(to_iso8601(SAMPLE_TIME).as_bytes()), Some(SAMPLE_TIME));
        assert_eq!(parse_iso8601(b"2009-10-12T19:50:30+02:00"), Some(second));
    }

    #[test]
    fn invalid_dates_parse_to_none() {
        for text in [
            "",
            "20091012",
            "20091312T175030Z",
            "20091012T175030",
            "+2009101T175030Z",
            "2009-10-12T17:50Z",
        ] {
            assert_eq!(parse_amz(text.as_bytes()), None, "{text}");
        }
        assert_eq!(parse_http(b"yesterday"), None);
        assert_eq!(parse_http(b"\xFF"), None);
        assert_eq!(parse_iso8601(b"1960-01-01T00:00:00Z"), None);
    }
}
