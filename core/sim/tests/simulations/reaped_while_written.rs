//! A block that is written again while it is being reaped survives.

use mews_sim::{host::HostOptions, race};

#[test]
#[ignore = "slow without `--profile sim`"]
fn block_rewritten_during_garbage_collection_survives() {
    for seed in 1..=4 {
        match race::rewrite_while_reaped(seed, &HostOptions::default()) {
            Ok(runs) => assert!(runs > 30, "seed {seed}: only {runs} orders"),
            Err(wrong) => panic!("seed {seed}: {wrong}"),
        }
    }
}
