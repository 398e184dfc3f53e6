//! After a crash at any moment of a start, including the first one, the store starts again.

use mews_sim::{
    cluster::Cluster,
    host::{Crash, HostOptions},
    sim::SingleNodeSim,
};

use crate::search;

/// Starts the host, with a power failure at this step of either disk. Returns whether the start was
/// complete before.
fn crash_during_boot(cluster: &mut Cluster, step: u64) -> bool {
    let disk_image = cluster.hosts[0].disk_image();
    let disk = cluster.hosts[0].disk();
    disk_image.stop_at(disk_image.steps() + step);
    let database = disk_image.steps();
    let files = disk.mem.steps();
    disk.mem.fail_at_step(files + step, true);
    let started = cluster.boot(0).is_ok();
    let whole = disk_image.steps() < database + step && disk.mem.steps() < files + step;
    cluster.crash(0, Crash::Power);
    started && whole
}

#[test]
fn node_boots_after_a_crash_at_any_step_of_its_first_start() {
    for seed in 0..search::size(1, 6) {
        for step in 0.. {
            let mut cluster = Cluster::single(seed, &HostOptions::default());
            let whole = crash_during_boot(&mut cluster, step);
            cluster.boot(0).unwrap_or_else(|error| panic!("seed {seed}, step {step}: {error}"));
            assert!(step < 1000, "a start of {step} steps?");
            if whole {
                assert!(step > 10, "a start of {step} steps?");
                break;
            }
        }
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn node_is_consistent_after_a_crash_during_a_restart() {
    for seed in 0..search::size(1, 6) {
        for step in (0..60).step_by(search::size(6, 2)) {
            let mut sim = SingleNodeSim::new(seed, HostOptions::default()).expect("it starts");
            sim.cluster.crash(0, Crash::Power);
            crash_during_boot(&mut sim.cluster, step);
            sim.boot().unwrap_or_else(|error| panic!("seed {seed}, step {step}: {error}"));
            sim.run_until_idle().expect("it comes to rest");
            assert_eq!(sim.check_consistency(), Vec::<String>::new());
        }
    }
}
