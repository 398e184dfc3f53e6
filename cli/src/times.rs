//! Parses the times and durations in arguments, and tells a person at a terminal how they are
//! understood.

use std::time::Duration;

use mews_base::{
    date,
    span::{self, spell_duration},
    time::Timestamp,
};
use mews_daemon::moment::{self, Moment};

use crate::{
    admin::{confirm::can_ask, value::format_time},
    client::wall_clock,
    terminal,
};

/// The variables of `mews worker` and `mews settings` whose values are durations.
const DURATION_VARIABLES: [&str; 2] = ["scrub-interval", "metadata-snapshot-hold"];

pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = moment::parse_duration(text)?;
    check_unit(text)?;
    report_meaning(text, &spell_duration(duration));
    Ok(duration)
}

/// Parses the start of a period. An incomplete time, such as a date alone, means its first moment.
///
/// A time in the future causes only a warning, because the node's clock decides.
pub fn parse_since(text: &str) -> Result<Timestamp, String> {
    let now = wall_clock();
    if moment::lacks_zone(text) && moment::parse_moment(text)?.to_first(now) > now {
        terminal::print_warning(&advise_zone(text, now));
    }
    parse_time(text, Moment::to_first)
}

/// The end of a time that lacks its last parts.
pub fn parse_until(text: &str) -> Result<Timestamp, String> {
    parse_time(text, Moment::to_last)
}

/// The `--until` of an undo. East of UTC, a local time without its zone lies in the future, and
/// would limit nothing.
pub fn parse_accident_end(text: &str) -> Result<Timestamp, String> {
    check_zone(text, wall_clock())?;
    parse_until(text)
}

fn check_zone(text: &str, now: Timestamp) -> Result<(), String> {
    let time = moment::parse_moment(text)?.to_first(now);
    if !moment::lacks_zone(text) || !time.is_ahead_of(now) {
        return Ok(());
    }
    Err(advise_zone(text, now))
}

fn advise_zone(text: &str, now: Timestamp) -> String {
    format!(
        "a time without a zone is in UTC, and this one is still to come: it is {} now. Add your \
         offset, as in '{} +0100', or give an age such as 1h",
        spell_time(now),
        text.trim()
    )
}

/// Such as `2 h 5 min ago`, or `in 40 s`.
fn format_age(time: Timestamp, now: Timestamp) -> String {
    let seconds = time.0.abs_diff(now.0) / 1000;
    let length = span::format_two_units(seconds);
    if time > now { format!("in {length}") } else { format!("{length} ago") }
}

/// A time of the Admin API with its age, which reveals a mistaken zone.
pub fn format_with_age(text: &str, now: Option<Timestamp>) -> String {
    match date::parse_iso8601(text.as_bytes()).zip(now) {
        Some((time, now)) => format!("{} ({})", format_time(text), format_age(time, now)),
        None => format_time(text),
    }
}

fn parse_time(text: &str, choose: fn(Moment, Timestamp) -> Timestamp) -> Result<Timestamp, String> {
    let time = choose(moment::parse_moment(text)?, wall_clock());
    check_unit(text)?;
    report_meaning(text, &spell_time(time));
    Ok(time)
}

pub fn spell_time(time: Timestamp) -> String {
    format!("{:.19} UTC", date::to_iso8601(time).replace('T', " "))
}

/// The node parses the value of a variable, and answers with its meaning. But it cannot tell a
/// person from a script.
pub fn check_variable(name: &str, value: &str) -> Result<(), String> {
    if DURATION_VARIABLES.contains(&name) { check_unit(value) } else { Ok(()) }
}

fn check_unit(text: &str) -> Result<(), String> {
    if let Some(number) = moment::find_bare_number(text) {
        terminal::print_warning(&moment::check_bare_number(number, can_ask())?);
    }
    Ok(())
}

fn report_meaning(text: &str, meaning: &str) {
    if can_ask() {
        terminal::print_message(&format!("note: {text} means {meaning}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_without_a_zone_may_be_at_most_15_minutes_ahead() {
        let now = date::parse_iso8601(b"2026-12-24T12:00:00Z").unwrap();
        for text in
            ["2026-12-24 12:15", "2026-12-24 13:00Z", "2026-12-24 15:00 +0100", "2026-12-25", "1h"]
        {
            assert_eq!(check_zone(text, now), Ok(()), "{text}");
        }
        assert!(check_zone("2026-12-24 12:15:01", now).unwrap_err().contains("12:15:01 +0100"));
    }

    #[test]
    fn ages_have_at_most_two_units() {
        let ages = [59, 60, 7530, 97_200].map(|it| format_age(Timestamp(0), Timestamp(it * 1000)));
        assert_eq!(ages, ["59 s ago", "1 min ago", "2 h 5 min ago", "1 d 3 h ago"]);
        assert_eq!(format_age(Timestamp(40_000), Timestamp(0)), "in 40 s");
    }
}
