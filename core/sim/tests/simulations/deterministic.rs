//! The same seed gives the same run, down to the last byte of the database.

use mews_sim::{
    host::HostOptions,
    sim::SingleNodeSim,
    workload::{self, SingleNodeScenario},
};

use crate::search;

#[test]
fn same_seed_gives_the_same_trace() {
    let scenario = SingleNodeScenario { ops: 80, ..SingleNodeScenario::default() };
    for seed in 3..=search::size(3, 4) {
        let a = workload::run(seed, &scenario);
        let b = workload::run(seed, &scenario);
        assert_eq!(a.errors, Vec::<String>::new());
        assert!(a.ops == 80 && a.stats.effects > 300, "{a:?}");
        assert_eq!(a.trace_hash, b.trace_hash);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn different_seeds_give_different_traces() {
    let scenario = SingleNodeScenario { ops: 20, ..SingleNodeScenario::default() };
    assert_ne!(workload::run(1, &scenario).trace_hash, workload::run(2, &scenario).trace_hash);
}

#[test]
#[ignore = "left to .ci/run"]
fn same_seed_gives_an_identical_database() {
    let run_once = || {
        let mut sim = SingleNodeSim::new(7, HostOptions::default()).expect("it starts");
        sim.run_until_idle().expect("it comes to rest");
        (
            sim.host().disk_image().fingerprint(),
            sim.cluster.world.trace.hash(),
            sim.host().disk().mem.list_files(),
        )
    };
    assert_eq!(run_once(), run_once());
}
