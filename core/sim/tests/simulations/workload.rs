//! Random work with crashes: all acknowledged writes last, and the data on the disks is consistent.

use mews_sim::{
    disk_faults::{DiskFault, DiskFaultChoice},
    workload::{self, SingleNodeScenario},
};

use crate::search;

#[test]
fn random_single_node_workloads_survive_crashes() {
    let scenario = SingleNodeScenario::default();
    let mut kills = 0;
    let mut power = 0;
    for seed in 1..=search::size(2, 12) {
        let report = workload::run(seed, &scenario);
        assert!(report.errors.is_empty(), "seed {seed}: {}", report.errors.join("\n"));
        kills += report.stats.kills;
        power += report.stats.power_failures;
    }
    assert!(
        search::is_quick() || (kills > 5 && power > 20),
        "{kills} kills, {power} power failures: too few to tell"
    );
}

#[test]
#[ignore = "left to .ci/run"]
fn single_node_becomes_healthy_by_its_remedies_after_a_salvage() {
    let disk_faults = DiskFaultChoice::Listed(vec![DiskFault::ZeroedPage]);
    let scenario = SingleNodeScenario { ops: 60, disk_faults, ..SingleNodeScenario::default() };
    let mut salvages = 0;
    for seed in 1..=search::size(3, 20) {
        let report = workload::run(seed, &scenario);
        assert!(report.errors.is_empty(), "seed {seed}: {}", report.errors.join("\n"));
        salvages += report.stats.salvages;
    }
    assert!(salvages > 0, "no seed has damaged a page that the node reads");
}
