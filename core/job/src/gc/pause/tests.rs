//! The rule of the pause, day by day.

use super::*;

const DAY: Duration = Duration::from_hours(24);

fn day(number: u32) -> Timestamp {
    Timestamp(1_700_000_000_000).after(DAY * number)
}

fn clear(number: u32) -> Facts {
    Facts { now: Some(day(number)), loss_version: Some(0), ..Facts::default() }
}

fn doubt(number: u32) -> Facts {
    Facts { problems: vec![code::DATA_LOSS.name.to_owned()], ..clear(number) }
}

/// Each review comes with whether data may expire afterwards.
#[track_caller]
fn check_reviews(reviews: &[(Facts, bool)]) {
    let mut row = PauseRow::default();
    for (index, (facts, may_expire)) in reviews.iter().enumerate() {
        assert_eq!(row.advance(facts), *may_expire, "review {index}: {row:?}");
    }
}

#[test]
fn second_pause_needs_a_whole_day_without_doubt() {
    check_reviews(&[
        (doubt(0), false),
        (doubt(13), false),
        (doubt(14), true),
        (clear(15), true),
        (doubt(15), true),
        (clear(16), true),
        (doubt(17), false),
        (clear(18), false),
        (clear(19), true),
    ]);
}

#[test]
fn new_loss_begins_another_pause_once() {
    let dated = |number| Facts { loss_dates: vec![day(20)], ..doubt(number) };
    let declared = |number| Facts { loss_version: Some(7), ..doubt(number) };
    let unreadable = |number| Facts {
        problems: vec![code::UNREADABLE_OBJECTS.name.to_owned()],
        ..clear(number)
    };
    let losses: [fn(u32) -> Facts; 3] = [dated, declared, unreadable];
    for loss in losses {
        let before = [(doubt(0), false), (doubt(19), true)];
        let after = [(loss(20), false), (loss(33), false), (loss(34), true), (loss(60), true)];
        check_reviews(&[&before[..], &after[..]].concat());
    }
    // Neither a finding during the pause nor a date in the future extends it.
    check_reviews(&[(doubt(0), false), (unreadable(5), false), (unreadable(14), true)]);
    check_reviews(&[(dated(0), false), (dated(5), false), (dated(14), true)]);
}

#[test]
fn declaration_that_brings_the_agreed_time_back_pauses_before_any_problem_is_reported() {
    let declared = |version, now| Facts { now, loss_version: Some(version), ..Facts::default() };
    check_reviews(&[
        (clear(0), true),
        (declared(2, None), false),
        (declared(3, Some(day(7))), false),
        (declared(3, Some(day(8))), true),
    ]);
    // A loss from before the first review is no news.
    check_reviews(&[(Facts::default(), false), (declared(3, Some(day(7))), true)]);
}

#[test]
fn pause_counts_only_agreed_time() {
    let undated = Facts { now: None, ..doubt(0) };
    check_reviews(&[(undated, false), (doubt(30), false), (doubt(43), false), (doubt(44), true)]);
    // The clocks were a year ahead at first.
    check_reviews(&[(doubt(365), false), (doubt(1), false), (doubt(15), true)]);
}

#[test]
fn recovery_stops_expiry_at_any_time_but_adds_none() {
    let recovering = |facts| Facts { is_recovering: true, ..facts };
    check_reviews(&[(recovering(clear(0)), false), (clear(0), true)]);
    check_reviews(&[(doubt(0), false), (recovering(doubt(20)), false), (doubt(20), true)]);
}

#[test]
fn pause_of_a_peer_binds_only_a_node_that_has_missed_the_doubt() {
    let beside_pause = |facts| Facts { is_peer_paused: true, ..facts };
    check_reviews(&[(beside_pause(clear(0)), false), (clear(0), true)]);
    check_reviews(&[(doubt(0), false), (beside_pause(doubt(14)), true)]);
}

fn handing_over(number: u32) -> Facts {
    Facts { recovery_seen_at: Some(day(number)), ..clear(number) }
}

fn fetching(number: u32) -> Facts {
    Facts { is_recovering: true, ..handing_over(number) }
}

#[test]
fn long_recovery_or_hand_over_keeps_data_for_a_day_after_its_end() {
    for end in [7, 30] {
        let during = [(fetching(0), false), (fetching(1), false), (fetching(end), false)];
        let after = [(clear(end), false), (clear(end + 1), true)];
        check_reviews(&[&during[..], &after[..]].concat());
    }
    check_reviews(&[
        (handing_over(0), true),
        (handing_over(1), false),
        (handing_over(14), false),
        (handing_over(15), true),
        (clear(20), false),
        (clear(21), true),
    ]);
}

#[test]
fn short_recovery_adds_no_time_even_before_an_outage() {
    let started = |number| Facts { is_recovering: true, ..clear(number) };
    check_reviews(&[(fetching(0), false), (clear(0), true)]);
    check_reviews(&[(fetching(0), false), (started(7), false), (clear(7), true)]);
}

#[test]
fn late_check_keeps_data_although_an_outage_has_outlasted_the_pause() {
    let late = |number| Facts { is_check_late: true, ..clear(number) };
    check_reviews(&[
        (doubt(0), false),
        (clear(0), false),
        (Facts { now: None, ..late(20) }, false),
        (late(20), false),
        (clear(20), false),
        (clear(21), true),
    ]);
}

#[test]
fn late_check_does_not_renew_the_pause_of_an_unanswered_warning() {
    let late = |number| Facts { is_check_late: true, ..doubt(number) };
    check_reviews(&[(doubt(0), false), (late(5), false), (doubt(13), false), (doubt(14), true)]);
    check_reviews(&[(doubt(0), false), (late(20), false), (doubt(20), false), (doubt(21), true)]);
    check_reviews(&[(late(0), false), (late(13), false), (late(14), true)]);
}

#[test]
fn restart_does_not_forget_the_age_of_a_recovery() {
    let started = Facts { is_recovering: true, ..clear(3) };
    check_reviews(&[
        (handing_over(0), true),
        (started, false),
        (handing_over(3), false),
        (clear(3), false),
        (clear(4), true),
    ]);
}

#[test]
fn second_finding_of_unreadable_objects_pauses_beside_an_old_warning() {
    let unreadable = |number| {
        let mut facts = doubt(number);
        facts.problems.push(code::UNREADABLE_OBJECTS.name.to_owned());
        facts
    };
    check_reviews(&[
        (unreadable(0), false),
        (unreadable(20), true),
        // The reporting node restarts.
        (doubt(21), true),
        (unreadable(21), true),
        (doubt(30), true),
        (doubt(31), true),
        (unreadable(90), false),
    ]);
}
