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

fn unreadable(number: u32) -> Facts {
    let mut facts = doubt(number);
    facts.problems.push(code::UNREADABLE_OBJECTS.name.to_owned());
    facts
}

/// The day of the boundary after these reviews, whose epochs are their days.
fn find_boundary_day(reviews: &[Facts]) -> Option<u64> {
    let mut row = PauseRow::default();
    for facts in reviews {
        let epoch = facts.now.map_or(0, |now| (now.0 - day(0).0) / (day(1).0 - day(0).0));
        row.advance(&Facts { epoch, ..facts.clone() });
    }
    row.find_boundary().map(|boundary| boundary.epoch)
}

const ALL_SPARED: Option<u64> = Some(Boundary::END.epoch);

#[test]
fn pause_ends_only_a_day_after_the_doubt() {
    let during = [(doubt(0), false), (doubt(400), false), (clear(401), false), (doubt(401), false)];
    check_reviews(&[&during[..], &[(clear(402), false), (clear(403), true)]].concat());
}

#[test]
fn boundary_is_stored_once_a_day_after_the_pause_has_begun() {
    let undated = Facts { now: None, ..doubt(0) };
    let behind = |number| Facts { first_due: Some(day(0)), ..doubt(number) };
    let following = |number| Facts { is_peer_paused: true, ..clear(number) };
    for (reviews, expected) in [
        (vec![clear(0)], None),
        (vec![doubt(0), doubt(0)], ALL_SPARED),
        (vec![undated.clone()], ALL_SPARED),
        (vec![undated, doubt(7)], ALL_SPARED),
        (vec![doubt(0), doubt(1), doubt(9)], Some(1)),
        (vec![doubt(0), behind(7), doubt(8)], Some(8)),
        (vec![doubt(0), Facts { is_catching_up: true, ..doubt(7) }, doubt(8)], Some(8)),
        (vec![doubt(365), doubt(1), doubt(2)], Some(2)),
        (vec![following(0), following(1), following(9)], Some(1)),
        (vec![following(0), following(1), clear(2)], None),
        (vec![doubt(0), doubt(1), clear(2), clear(3)], None),
    ] {
        assert_eq!(find_boundary_day(&reviews), expected, "{reviews:?}");
    }
}

#[test]
fn jump_of_the_clocks_does_not_shorten_the_spared_first_day() {
    let mut row = PauseRow::default();
    for (epoch, number) in (0..).zip([0, 365, 0, 1, 2]) {
        row.advance(&Facts { epoch, ..doubt(number) });
    }
    assert_eq!(row.find_boundary(), Some(Boundary { epoch: 2, time: day(365) }));
}

#[test]
fn new_loss_spares_everything_for_a_day_and_moves_the_boundary_once() {
    let dated = |number| Facts { loss_dates: vec![day(20)], ..doubt(number) };
    let declared = |number| Facts { loss_version: Some(7), ..doubt(number) };
    let losses: [fn(u32) -> Facts; 3] = [dated, declared, unreadable];
    for loss in losses {
        let reviews = [doubt(0), doubt(1), loss(20), loss(21), loss(60), loss(61)];
        assert_eq!(find_boundary_day(&reviews[..3]), ALL_SPARED);
        assert_eq!(find_boundary_day(&reviews), Some(21));
    }
    assert_eq!(find_boundary_day(&[dated(0), dated(1), dated(5)]), Some(1), "a future date");
    let recovery = [fetching(0), fetching(1), fetching(2), doubt(30), doubt(31)];
    assert_eq!(find_boundary_day(&recovery), Some(31));
}

#[test]
fn gossiped_end_stays_within_two_days_and_changes_once_an_hour() {
    let mut row = PauseRow::default();
    for number in [0, 13, 100] {
        let later = Facts { now: Some(day(number).after(Duration::from_mins(1))), ..doubt(0) };
        row.advance(&doubt(number));
        let summary = row.summarize_pause(&doubt(number), day(number)).unwrap();
        assert!((day(number + 1)..day(number + 2)).contains(&summary.until.unwrap()));
        assert_eq!(row.summarize_pause(&later, day(number)).as_ref(), Some(&summary));
        let undated = Facts { now: None, ..doubt(number) };
        assert_eq!(row.summarize_pause(&undated, day(number)), Some(summary));
    }
}

#[test]
fn stored_pause_without_a_boundary_spares_everything_and_continues() {
    let period = || Some(DoubtPeriod { since: Some(day(0)), ..DoubtPeriod::default() });
    let with_doubt = PauseRow { doubt: period(), ..PauseRow::default() };
    let with_late_check = PauseRow { late_check: period(), ..PauseRow::default() };
    for mut row in [with_doubt, with_late_check] {
        assert_eq!(row.find_boundary(), Some(Boundary::END));
        assert!(!row.advance(&clear(9)));
        assert_eq!(row.find_boundary(), Some(Boundary::END));
        assert!(row.advance(&clear(10)));
    }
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
    check_reviews(&[(undated, false), (clear(30), false), (clear(31), true)]);
    // The clocks were a year ahead at first.
    check_reviews(&[(doubt(365), false), (clear(365), false), (clear(1), false), (clear(2), true)]);
}

#[test]
fn recovery_stops_expiry_at_any_time_but_adds_none() {
    let recovering = |facts| Facts { is_recovering: true, ..facts };
    check_reviews(&[(recovering(clear(0)), false), (clear(0), true)]);
}

#[test]
fn pause_of_a_peer_stops_expiry_but_adds_no_time() {
    let beside_pause = |facts| Facts { is_peer_paused: true, ..facts };
    check_reviews(&[(beside_pause(clear(0)), false), (clear(0), true)]);
    let mut row = PauseRow::default();
    row.advance(&beside_pause(clear(0)));
    assert_eq!(
        row.summarize_pause(&clear(0), day(0)),
        None,
        "two nodes would follow each other for ever"
    );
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
        (handing_over(15), false),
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
    let late = |number| Facts { awaits_check: true, ..clear(number) };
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
fn second_finding_of_unreadable_objects_is_a_new_loss_only_after_a_day_without_one() {
    // The reporting node restarts on day 21.
    let first = [unreadable(0), unreadable(20), doubt(21), unreadable(21), unreadable(22)];
    assert_eq!(find_boundary_day(&first), Some(20));
    let second = [doubt(30), doubt(31), unreadable(90), unreadable(91)];
    assert_eq!(find_boundary_day(&[&first[..], &second].concat()), Some(91));
}
