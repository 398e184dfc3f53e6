//! Cuts the power of daemons and their disks. Unlike a kill, that also loses what the kernel and
//! the disks have not flushed.
//!
//! After each cut, a node must start unaided, and each key must have its last acknowledged write or
//! a whole unanswered one.
//!
//! The disks honour each flush, and never tear a sector of 4 KiB. The first start of a store and
//! the file system's own recovery are not cut. The timing is real, so no seed repeats a run.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    slice,
    sync::atomic::Ordering,
    thread,
    time::Duration,
};

use mews_core::daemon::plan;
use rustix::process::Signal;

use super::{
    WriteCounts, check_listing, create_writers,
    model::{KeyModel, XorShift},
    read_seed, verify_keys,
    volatile_disk::{VolatileDisk, isolate_mounts},
    writer,
};
use crate::{
    cluster::{Cluster, mixed_nodes},
    daemon::Daemon,
    programs,
};

/// The cuts under load in each test.
const ROUNDS: usize = 12;

/// In each round of this many, the recovery is cut as well.
const ROUNDS_PER_CUT_RECOVERY: usize = 4;

const WRITERS: usize = 4;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The disks of some nodes, and the writes that they must keep.
struct Trial {
    /// For each node.
    disks: Vec<Vec<VolatileDisk>>,
    writers: Vec<Vec<KeyModel>>,
    random: XorShift,
    writes: WriteCounts,
    recovery_cuts: usize,
    lost_sectors: u64,
}

impl Trial {
    fn new(disks: Vec<Vec<VolatileDisk>>) -> Self {
        Self {
            disks,
            writers: create_writers(WRITERS),
            random: XorShift::new(read_seed()),
            writes: WriteCounts::default(),
            recovery_cuts: 0,
            lost_sectors: 0,
        }
    }

    /// Writes through one node, and cuts the power of all nodes after a random number of answers.
    fn cut_under_load(&mut self, nodes: &mut [Daemon], round: usize) {
        let target = &nodes[round % nodes.len()];
        let writes = &self.writes;
        let count_answers = || writes.acknowledged.load(Ordering::Relaxed) as u64;
        let goal = count_answers() + self.random.range(1, 60);
        // With several writers, the sync of one could hide that another lacks its own.
        let active = if round.is_multiple_of(2) { WRITERS } else { 1 };
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for keys in &mut self.writers[..active] {
                let random = XorShift::new(self.random.next());
                threads.push(
                    scope.spawn(move || writer::write_until_killed(target, keys, random, writes)),
                );
            }
            while count_answers() < goal && !threads.iter().any(|thread| thread.is_finished()) {
                thread::sleep(POLL_INTERVAL);
            }
            for disk in self.disks.iter_mut().flatten() {
                disk.stall_after(self.random.range(0, 3));
            }
            // The caches fill, and a daemon that does not wait for its flush goes on answering.
            thread::sleep(Duration::from_millis(self.random.range(0, 200)));
            // The target dies first, so that no writer gets a 503 for lack of a quorum.
            target.signal(Signal::KILL);
            nodes.iter().for_each(|node| node.signal(Signal::KILL));
            for disk in self.disks.iter_mut().flatten() {
                self.lost_sectors += disk.cut_power(self.random.next());
            }
        });
        assert!(count_answers() >= goal, "the daemon has stopped answering:\n{}", target.output());
        nodes.iter_mut().for_each(Daemon::kill);
        self.disks.iter_mut().flatten().for_each(VolatileDisk::restore_power);
    }

    /// Cuts the power in one start after another, each time at a later flush, until a start is
    /// complete.
    fn cut_recovery(&mut self, node: usize, daemon: &Daemon) {
        let disks = &mut self.disks[node];
        let mut flushes = self.random.range(0, 3);
        loop {
            disks.iter_mut().for_each(|disk| disk.stall_after(flushes));
            let mut child = daemon.spawn_again();
            let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
            let banner =
                thread::spawn(|| lines.map_while(Result::ok).any(|line| line.contains("endpoint")));
            let mut is_stalled = false;
            while !is_stalled && !banner.is_finished() {
                thread::sleep(POLL_INTERVAL);
                is_stalled = disks.iter_mut().any(VolatileDisk::is_stalled);
            }
            child.kill().expect("the child is ours");
            for disk in disks.iter_mut() {
                self.lost_sectors += disk.cut_power(self.random.next());
            }
            let output = child.wait_with_output().expect("the child can be waited for");
            disks.iter_mut().for_each(VolatileDisk::restore_power);
            if banner.join().expect("it only reads") {
                return;
            }
            assert!(is_stalled, "no start after a cut: {output:?}");
            self.recovery_cuts += 1;
            flushes += self.random.range(1, 6);
        }
    }

    /// Leaves the nodes stopped, and their disks mounted.
    fn play_round(&mut self, nodes: &mut [Daemon], round: usize) {
        self.cut_under_load(nodes, round);
        if round.is_multiple_of(ROUNDS_PER_CUT_RECOVERY) {
            for (node, daemon) in nodes.iter().enumerate() {
                self.cut_recovery(node, daemon);
            }
        }
    }

    /// Prints the figures, and fails if the cuts were too harmless to prove anything.
    fn finish(&self) {
        let Self { writes, recovery_cuts, lost_sectors, .. } = self;
        println!(
            "{ROUNDS} cuts under load, {recovery_cuts} in recoveries, {lost_sectors} lost sectors, {writes:?}"
        );
        assert!(*recovery_cuts > 0 && *lost_sectors > 0);
    }
}

/// Starts a node with these options. Each pair is a folder of the node, and the file system of its
/// disk.
fn start_on_disks(
    binary: &Path,
    folders: &[(&str, &'static str)],
    options: &str,
) -> (Daemon, Trial) {
    isolate_mounts();
    let mut daemon = Daemon::start(binary);
    assert!(daemon.terminate().success(), "{}", daemon.output());
    fs::write(daemon.dir().join(plan::CONFIG_FILE), options).expect("a writable folder");
    let mut disks = Vec::new();
    for (folder, file_system) in folders {
        disks.push(VolatileDisk::mount_over(&daemon.dir().join(folder), file_system));
    }
    daemon.start_again();
    (daemon, Trial::new(vec![disks]))
}

fn check_single_node(binary: &Path, folders: &[(&str, &'static str)]) {
    let (mut daemon, mut trial) = start_on_disks(binary, folders, "");
    for round in 0..ROUNDS {
        trial.play_round(slice::from_mut(&mut daemon), round);
        daemon.start_again();
        let errors = verify_keys(&daemon, &mut trial.writers, true);
        assert!(errors.is_empty(), "round {round}: {errors:#?}\n{}", daemon.output());
        check_listing(&daemon, &trial.writers);
    }
    daemon.kill();
    trial.finish();
}

#[test]
#[ignore = "needs root"]
fn node_on_ext4_loses_no_acknowledged_write() {
    check_single_node(&programs::mewsd(), &[("", "ext4")]);
}

#[test]
#[ignore = "needs root"]
fn node_on_xfs_loses_no_acknowledged_write() {
    check_single_node(&programs::mewsd_smol(), &[("", "xfs")]);
}

#[test]
#[ignore = "needs root"]
fn node_on_btrfs_loses_no_acknowledged_write() {
    check_single_node(&programs::mewsd(), &[("", "btrfs")]);
}

/// Here, a sync of the metadata flushes no block by the way.
#[test]
#[ignore = "needs root"]
fn node_on_two_disks_loses_no_acknowledged_write() {
    check_single_node(
        &programs::mewsd_smol(),
        &[(plan::META_DIR, "ext4"), (plan::DATA_DIR, "ext4")],
    );
}

#[test]
#[ignore = "needs root"]
fn three_nodes_that_are_cut_at_once_lose_no_acknowledged_write() {
    isolate_mounts();
    let mut cluster = Cluster::start(&mixed_nodes());
    let mut disks = Vec::new();
    for node in &mut cluster.nodes {
        assert!(node.terminate().success(), "{}", node.output());
        disks.push(vec![VolatileDisk::mount_over(node.dir(), "ext4")]);
    }
    let start_all = |cluster: &mut Cluster| {
        (0..3).for_each(|node| cluster.start_again(node));
        cluster.wait_until_healthy();
    };
    let mut trial = Trial::new(disks);
    start_all(&mut cluster);
    for round in 0..ROUNDS {
        trial.play_round(&mut cluster.nodes, round);
        start_all(&mut cluster);
        for node in &cluster.nodes {
            // A copy of the model, because an unanswered write on a single node may still appear
            // after this read.
            let errors = verify_keys(node, &mut trial.writers.clone(), true);
            assert!(errors.is_empty(), "round {round}: {errors:#?}");
        }
    }
    (0..3).for_each(|node| cluster.kill(node));
    trial.finish();
}

/// The control: the other tests would also pass on disks that lose nothing.
#[test]
#[ignore = "needs root"]
fn node_without_syncs_loses_acknowledged_writes() {
    let options = "metadata_fsync = false\ndata_fsync = 'off'";
    let (mut daemon, mut trial) = start_on_disks(&programs::mewsd(), &[("", "ext4")], options);
    for round in 0..ROUNDS {
        // Only the writes are at stake, not the files of the start.
        trial.disks[0][0].sync();
        trial.cut_under_load(slice::from_mut(&mut daemon), round);
        daemon.start_again();
        let errors = verify_keys(&daemon, &mut trial.writers, true);
        if !errors.is_empty() {
            println!("round {round}, {:?}: {errors:#?}", trial.writes);
            daemon.kill();
            return;
        }
    }
    panic!("{ROUNDS} cuts have lost no write: {:?}", trial.writes);
}
