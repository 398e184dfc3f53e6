//! Each fault has a setting in which it must be caught. Continuous integration plants them all with
//! `mews-sim faults`, because without optimisation that would take ten times as long.

use mews_sim::{fault::PlantedFault, planted};

#[test]
fn every_fault_has_a_test_setting() {
    let listed = |place| -> Vec<_> {
        let all = planted::ALL.iter().filter(|planted| planted.setting_name() == place);
        let mut all: Vec<_> = all.map(|planted| planted.fault).collect();
        // Some have two settings.
        all.dedup();
        all
    };
    assert_eq!(listed("alone"), PlantedFault::SINGLE_NODE);
    assert_eq!(listed("cluster"), PlantedFault::CLUSTER);
}
