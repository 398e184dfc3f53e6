//! Crashes at every effect boundary of every kind of write. No acknowledged write is lost, no other write is half done,
//! and after a long downtime every row and block is either referenced or gone.

use mews_sim::{
    host::Options,
    matrix::{Case, sweep},
};

/// The number of seeds per case. Each has other delays, groups and remains of unsynced data. `MEWS_SIM_SEEDS` sets
/// more.
const SEEDS: u64 = 1;

fn holds(case: Case) {
    let seeds = std::env::var("MEWS_SIM_SEEDS").map(|seeds| seeds.parse().expect("a number"));
    let mut options = Options::default();
    if case == Case::Complete {
        // Its parts have 5 MiB. With blocks of the usual size, their preparation would take nearly all the time.
        options.config.block_size = 1 << 20;
    }
    for seed in 1..=seeds.unwrap_or(SEEDS) {
        match sweep(case, seed, &options) {
            Ok(crashes) => assert!(crashes > 10, "{case:?}: only {crashes} places to crash at"),
            Err(wrong) => panic!("{}", wrong.join("\n")),
        }
    }
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn put_small_survives_every_crash() {
    holds(Case::PutSmall);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn put_one_block_survives_every_crash() {
    holds(Case::PutBlock);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn put_large_survives_every_crash() {
    holds(Case::PutLarge);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn overwrite_survives_every_crash() {
    holds(Case::Overwrite);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn overwrite_small_survives_every_crash() {
    holds(Case::OverwriteSmall);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn delete_survives_every_crash() {
    holds(Case::Delete);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn delete_small_survives_every_crash() {
    holds(Case::DeleteSmall);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn copy_survives_every_crash() {
    holds(Case::Copy);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn copy_small_survives_every_crash() {
    holds(Case::CopySmall);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn upload_part_survives_every_crash() {
    holds(Case::Part);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn complete_multipart_upload_survives_every_crash() {
    holds(Case::Complete);
}

#[test]
#[ignore = "slow without `--profile sim`"]
fn abort_multipart_upload_survives_every_crash() {
    holds(Case::Abort);
}
