//! Mews accepts each size, rate, duration and time that it prints. A new printer belongs into these
//! lists.
//!
//! `testdata/clients/console_client.mjs` tests the console's own printers and its parser.

use std::time::Duration;

use mews_base::{
    date, rate,
    size::{self, BinarySize, RoundSize},
    span::{self, format_seconds, spell_duration},
    time::Timestamp,
};
use mews_cluster::view::DailyHours;
use mews_daemon::{
    config::reader::{ConfigReader, Table},
    moment::{self, Moment},
    plan,
};
use proptest::prelude::*;

use crate::{admin::value, bench, times};

/// Numbers of all magnitudes, and round ones, which have forms of their own.
fn any_amount() -> impl Strategy<Value = u64> {
    let round = (1..102_400_u64, prop_oneof![Just(1000_u64), Just(1024)], 1..=6_u32);
    prop_oneof![
        (any::<u64>(), 0..64_u32).prop_map(|(number, shift)| number >> shift),
        round
            .prop_map(|(hundredths, base, power)| hundredths.saturating_mul(base.pow(power) / 100)),
    ]
}

fn read_option<T>(
    text: &str,
    read: impl Fn(&mut ConfigReader<'_>, Table<'_, '_>) -> Option<T>,
) -> Option<T> {
    let document = format!("option = \"{text}\"");
    let mut reader = ConfigReader::new(&document);
    let file = reader.parse()?;
    read(&mut reader, Table::new(&file))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn printed_sizes_are_accepted(bytes in any_amount()) {
        let binary = BinarySize(bytes).to_string();
        let parsed = size::parse(&binary).expect(&binary);
        prop_assert_eq!(&BinarySize(parsed).to_string(), &binary);
        let round = RoundSize(bytes).to_string();
        for (text, error) in [(binary, bytes / 10), (round, bytes / 10), (size::format_exact(bytes), 0)] {
            let parsed = size::parse(&text).expect(&text);
            prop_assert!(parsed.abs_diff(bytes) <= error, "{text}");
            let option = read_option(&text, |reader, table| reader.size(table, "option"));
            prop_assert_eq!(option.map(|it| it.value), Some(parsed));
        }
    }

    #[test]
    fn printed_rates_are_accepted(bits in any_amount()) {
        let bytes = bits / 8;
        for (text, error) in [
            (rate::format_exact(bytes), 0),
            (rate::format_rounded(bytes), (bytes / 10).max(1000 / 8)),
            (format!("{}/s", BinarySize(bytes)), bytes / 10),
        ] {
            prop_assert!(rate::parse(&text).expect(&text).abs_diff(bytes) <= error, "{text}");
        }
    }

    #[test]
    fn printed_durations_are_accepted(number in any::<u32>(), shift in 0..32_u32) {
        let duration = Duration::from_secs((number >> shift).into());
        for (text, error) in [
            (span::format_duration(duration), Duration::ZERO),
            (span::format_duration(duration).replace(' ', ""), Duration::ZERO),
            (spell_duration(duration), Duration::ZERO),
            (format_seconds(duration.as_secs()), duration / 4),
        ] {
            let parsed = moment::parse_duration(&text).expect(&text);
            prop_assert!(parsed.abs_diff(duration) <= error, "{text}");
            prop_assert_eq!(moment::parse_moment(&format!("{text} ago")), Ok(Moment::Ago(parsed)));
            let range = (Duration::ZERO, Duration::MAX);
            let option = read_option(&text, |reader, table| reader.duration(table, "option", range));
            prop_assert_eq!(option, Some(parsed));
            if (1..=86_400).contains(&parsed.as_secs()) {
                prop_assert_eq!(bench::parse_duration(&text), Ok(parsed));
            }
        }
    }

    #[test]
    fn printed_times_are_accepted(millis in 86_400_000..250_000_000_000_000_u64, zone in -12..=14_i64) {
        let time = Timestamp(millis);
        let local = Timestamp(millis.saturating_add_signed(zone * 3_600_000));
        for (text, precision) in [
            (date::to_iso8601(time), 1),
            (plan::snapshot_name(time), 1),
            (plan::upgrade_snapshot_name(time), 1),
            (value::format_time(&date::to_iso8601(time)), 1000),
            (times::spell_time(time), 1000),
            // The history in the console, and the refusal of an invitation.
            (format!("{:.19} {zone:+03}:00", times::spell_time(local)), 1000),
            (format!("{:.16} UTC", times::spell_time(time)), 60_000),
        ] {
            let first = Timestamp(millis - millis % precision);
            let last = Timestamp(first.0 + precision - 1);
            prop_assert_eq!(moment::parse_moment(&text), Ok(Moment::Period { first, last }));
            prop_assert_eq!(moment::parse_fixed_time(&text), Some(first));
        }
    }

    #[test]
    fn printed_daily_hours_are_accepted(text in "[0-9]:[0-5][0-9]-(1[0-9]|24)( UTC[+-][0-9]:[03]0)?") {
        let hours = DailyHours::parse(&text);
        prop_assume!(hours.is_some());
        prop_assert_eq!(DailyHours::parse(&hours.unwrap().to_string()), hours);
    }
}
