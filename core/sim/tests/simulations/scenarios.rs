//! Regression tests: runs each file in `testdata/scenarios` with its seeds.

use std::fs;

use mews_sim::scenario;

const SCENARIO_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../testdata/scenarios");

/// Makes a test of each scenario. Its name is that of the file, with underscores.
macro_rules! test_scenarios {
    ($($name:ident,)+) => {
        const LISTED: &[&str] = &[$(stringify!($name)),+];
        $(
            #[test]
            #[ignore = "slow without `--profile sim`"]
            fn $name() {
                run_scenario(stringify!($name));
            }
        )+
    };
}

test_scenarios! {
    address_behind_a_failed_name,
    address_changes_behind_a_name,
    address_changes_in_a_lan,
    address_changes_without_a_name,
    alerts_despite_obstacles,
    alerts_of_a_month,
    alerts_of_each_fault,
    alerts_stay_silent,
    all_features,
    all_features_on_household_lines,
    asked_of_the_other_copy,
    bad_days,
    bad_days_after_a_week,
    bad_days_with_full_client,
    bad_days_with_defaults,
    bad_starts,
    banned_under_faults,
    blind_searches,
    blind_searches_under_faults,
    closed_while_used_at_the_other_end,
    completed_twice,
    damaged_row_of_two_copies,
    damaged_row_on_a_slow_disk,
    damaged_row_repair_timed_out,
    declared_a_week_late,
    degraded_reads,
    deleted_at_a_replaced_node,
    deleted_before_a_long_cut,
    deleted_current_versions,
    deleted_under_a_fast_clock,
    deleted_while_a_clock_stood_still,
    dialled_by_a_process_that_is_gone,
    disk_full_for_a_day,
    dropped_by_a_former_holder,
    dropped_by_a_side_that_yields,
    dropped_by_the_new_holder,
    expired_behind_locked_versions,
    expired_by_a_fast_clock,
    failed_writes_of_a_replaced_node,
    first_of_three_dies_early,
    forgot_that_its_data_was_dropped,
    grown_after_rot,
    grown_with_a_rotten_reference,
    half_created_bucket,
    hasty_purges,
    healed_and_left_over,
    held_and_unrestorable,
    held_for_a_month,
    hidden_quota,
    hidden_quota_under_faults,
    holds_on_small_disks,
    holds_on_the_only_disk,
    holds_under_faults,
    independent_features,
    kept_restore,
    join_between_two_answers,
    keys_deleted_during_cuts,
    keys_lost_after_a_ban,
    killed_between_block_and_line,
    killed_during_a_conditional_write,
    killed_during_an_undelete,
    last_on_a_new_disk,
    left_behind_by_a_layout,
    line_without_its_intent,
    lines_behind_nat,
    lines_chosen_disk_hangs,
    lines_chosen_holder_hangs,
    lines_crowded_uplink,
    lines_download_at_a_gateway,
    lines_heal,
    lines_heal_of_small_objects,
    lines_idle,
    lines_shared_home,
    lines_two_sites,
    lines_unequal,
    lines_upload_once,
    listed_without_the_sound_row,
    liveness,
    locked_while_layouts_change,
    losses_one_after_another,
    lost_nodes_return_together,
    lost_primary_zone,
    manifest_without_an_object,
    many_bad_pages,
    many_rotten_rows,
    metadata_lost_after_a_ban,
    missing_bucket_during_a_recovery,
    moved_with_a_rotten_reference,
    named_on_a_lost_disk_alone,
    names_of_a_saved_bucket,
    nothing_left_without_faults,
    one_bad_disk_of_three,
    only_data_disk_is_bad,
    only_host_away,
    operator,
    operator_in_recoveries,
    operator_with_full_client,
    operator_with_defaults,
    orphan_dated_by_a_fast_clock,
    orphans_without_a_role,
    overwritten_by_the_chosen_side,
    overwritten_while_read,
    partial_reads,
    partial_restoration,
    proposed_before_a_collected_tombstone,
    put_back_after_tombstones,
    put_back_before_the_first_sync,
    quarantined_among_the_newest,
    raced_completions,
    read_while_its_bucket_is_deleted,
    rebalance_of_20_gib,
    recovered_during_a_cut,
    referred_to_and_not_listed,
    removed_soon_after_joining,
    removed_while_away,
    removed_with_the_only_key,
    repaired_during_a_hand_over,
    replaced_on_one_of_two_copies,
    resent_parts_on_two_copies,
    restored_before_joining,
    restored_intents,
    retention_set_by_a_slow_clock,
    rolled_back_soon_after_a_start,
    rotten_block_of_a_failed_copy,
    started_with_a_fast_clock,
    status_of_each_fault,
    status_of_each_split,
    thief_keeps_trying,
    timer_not_looked_at,
    twin_versions,
    undo,
    undo_attacks,
    undo_menu,
    undo_speed,
    undo_until,
    undo_with_four_hosts,
    undone_from_a_snapshot,
    upgraded_during_faults,
    upgraded_from_an_outdated_level,
    versioning_enabled_during_writes,
    wiped_in_the_first_seconds,
    written_again_after_a_copy,
    written_over_a_damaged_row,
    wrong_drops,
}

fn to_file_name(test: &str) -> String {
    format!("{}.txt", test.replace('_', "-"))
}

fn run_scenario(test: &str) {
    let file = to_file_name(test);
    let text = fs::read_to_string(format!("{SCENARIO_DIR}/{file}")).expect("a readable file");
    let parsed = scenario::parse(&text).unwrap_or_else(|error| panic!("{file}: {error}"));
    for seed in parsed.seeds {
        let report = parsed.setup.run(seed);
        assert!(report.errors.is_empty(), "{file}, seed {seed}: {}", report.errors.join("\n"));
    }
}

#[test]
fn every_scenario_has_a_test() {
    for entry in fs::read_dir(SCENARIO_DIR).expect("the scenarios are in the repository") {
        let file = entry.expect("a readable folder").file_name();
        let is_listed = LISTED.iter().any(|test| file == *to_file_name(test));
        assert!(is_listed, "{file:?} has no test; add it to `test_scenarios!`");
    }
}
