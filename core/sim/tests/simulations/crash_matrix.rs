//! Crashes at every effect boundary of every kind of write. No acknowledged write is lost, no other
//! write is half done, and after a long downtime every row and block is either referenced or gone.

use mews_sim::{
    crash_matrix::{CrashCase, sweep_crash_points},
    host::HostOptions,
};

/// The number of seeds per case. Each has other delays, groups and remains of unsynced data.
/// `MEWS_SIM_SEEDS` sets more.
const SEEDS: u64 = 1;

fn assert_survives_crashes(case: CrashCase) {
    let seeds = std::env::var("MEWS_SIM_SEEDS").map(|seeds| seeds.parse().expect("a number"));
    let mut options = HostOptions::default();
    if case == CrashCase::Complete {
        // Its parts have 5 MiB. With blocks of the usual size, their preparation would take nearly
        // all the time.
        options.config.block_size = 1 << 20;
    }
    for seed in 1..=seeds.unwrap_or(SEEDS) {
        match sweep_crash_points(case, seed, &options) {
            Ok(crashes) => assert!(crashes > 10, "{case:?}: only {crashes} places to crash at"),
            Err(errors) => panic!("{}", errors.join("\n")),
        }
    }
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn put_small_survives_every_crash() {
    assert_survives_crashes(CrashCase::PutSmall);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn put_one_block_survives_every_crash() {
    assert_survives_crashes(CrashCase::PutBlock);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn put_large_survives_every_crash() {
    assert_survives_crashes(CrashCase::PutLarge);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn overwrite_survives_every_crash() {
    assert_survives_crashes(CrashCase::Overwrite);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn overwrite_small_survives_every_crash() {
    assert_survives_crashes(CrashCase::OverwriteSmall);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn delete_survives_every_crash() {
    assert_survives_crashes(CrashCase::Delete);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn delete_small_survives_every_crash() {
    assert_survives_crashes(CrashCase::DeleteSmall);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn copy_survives_every_crash() {
    assert_survives_crashes(CrashCase::Copy);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn copy_small_survives_every_crash() {
    assert_survives_crashes(CrashCase::CopySmall);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn upload_part_survives_every_crash() {
    assert_survives_crashes(CrashCase::Part);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn complete_multipart_upload_survives_every_crash() {
    assert_survives_crashes(CrashCase::Complete);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn abort_multipart_upload_survives_every_crash() {
    assert_survives_crashes(CrashCase::Abort);
}
