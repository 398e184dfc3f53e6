//! Parses the times and durations in arguments, and tells a person at a terminal how they are understood.

use std::time::Duration;

use mews_base::{date, time::Timestamp};
use mews_daemon::moment::{self, Moment};

use crate::{admin::confirm::can_ask, client::wall_clock, terminal};

/// The variables of `mews worker` and `mews settings` whose values are durations.
const DURATION_VARIABLES: [&str; 2] = ["scrub-interval", "metadata-snapshot-hold"];

pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = moment::parse_duration(text)?;
    check_unit(text)?;
    report_meaning(text, &moment::spell_duration(duration));
    Ok(duration)
}

/// The beginning of a time that lacks its last parts.
pub fn parse_since(text: &str) -> Result<Timestamp, String> {
    parse_time(text, Moment::to_first)
}

/// The end of a time that lacks its last parts.
pub fn parse_until(text: &str) -> Result<Timestamp, String> {
    parse_time(text, Moment::to_last)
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

/// The node parses the value of a variable, and answers with its meaning. But it cannot tell a person from a script.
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
