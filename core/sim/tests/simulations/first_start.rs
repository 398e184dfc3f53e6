//! After a crash at any moment of a start, including the first one, the store starts again.

use mews_sim::{
    cluster::Cluster,
    host::{Crash, Options},
    sim::Sim,
};

/// Starts the host, with a power failure at this step of either disk. Returns whether the start was complete before.
fn broken_start(cluster: &mut Cluster, step: u64) -> bool {
    let (disk_image, disk) = (cluster.hosts[0].disk_image(), cluster.hosts[0].disk());
    disk_image.stop_at(disk_image.steps() + step);
    let (database, files) = (disk_image.steps(), disk.mem.steps());
    disk.mem.fail_at(files + step, true);
    let started = cluster.boot(0).is_ok();
    let whole = disk_image.steps() < database + step && disk.mem.steps() < files + step;
    cluster.crash(0, Crash::Power);
    started && whole
}

#[test]
fn a_crash_in_the_first_start() {
    for seed in 0..6 {
        for step in 0.. {
            let mut cluster = Cluster::single(seed, &Options::default());
            let whole = broken_start(&mut cluster, step);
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
fn a_crash_in_a_later_start() {
    for seed in 0..6 {
        for step in (0..60).step_by(2) {
            let mut sim = Sim::new(seed, Options::default()).expect("it starts");
            sim.cluster.crash(0, Crash::Power);
            broken_start(&mut sim.cluster, step);
            sim.boot().unwrap_or_else(|error| panic!("seed {seed}, step {step}: {error}"));
            sim.rest().expect("it comes to rest");
            assert_eq!(sim.check(), Vec::<String>::new());
        }
    }
}
