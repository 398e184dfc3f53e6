//! The table of round trips.

#[test]
#[ignore = "slow without `--profile sim`"]
fn no_request_makes_round_trips_in_a_loop() {
    let report = mews_sim::round_trips::run("").expect("the table runs");
    assert!(report.violations.is_empty(), "{}", report.violations.join("\n"));
}
