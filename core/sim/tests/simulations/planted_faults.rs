//! Each fault has a setting in which it must be caught. Continuous integration plants them all with `mews-sim faults`,
//! because without optimisation that would take ten times as long.

use mews_sim::{fault::Fault, planted};

#[test]
fn no_fault_is_left_out() {
    let listed = |place| -> Vec<_> {
        let all = planted::ALL.iter().filter(|planted| planted.place() == place);
        let mut all: Vec<_> = all.map(|planted| planted.fault).collect();
        // Some have two settings.
        all.dedup();
        all
    };
    assert_eq!(listed("alone"), Fault::ALONE);
    assert_eq!(listed("cluster"), Fault::CLUSTER);
}
