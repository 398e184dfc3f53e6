//! Injects faults into a run of a cluster.

use std::time::Duration;

use mews_core::{
    id::{ClusterId, NodeId},
    placement::layout::Role,
};

use crate::{
    host::{Crash, Host},
    stress::{
        NEMESIS_WAKE, Stress,
        aimed::WAKE_AIMED,
        failing_disks::{WAKE_CHECK_COPY, WAKE_END_OUTAGE},
    },
    swarm::Disruption,
};

// Wake-up numbers. Those for one host have its index added.
const WAKE_NEXT_FAULT: u64 = NEMESIS_WAKE;
const WAKE_HEAL_NET: u64 = 2 * NEMESIS_WAKE;
const WAKE_BOOT: u64 = 3 * NEMESIS_WAKE;
const WAKE_FAST_DISK: u64 = 4 * NEMESIS_WAKE;
/// A host asks for its own crash.
pub(crate) const WAKE_CRASH: u64 = 16 * NEMESIS_WAKE;

/// The pause after which the supervisor starts a process that has ended by itself.
const RESTART_DELAY: Duration = Duration::from_secs(2);

impl Stress {
    pub(crate) fn schedule_fault(&mut self) {
        if self.faults_stopped || self.plan.faults.is_empty() {
            return;
        }
        let every = u64::try_from(self.plan.fault_every.as_millis()).unwrap_or(1);
        let wait = Duration::from_millis(1 + self.rng.below(2 * every));
        self.cluster.wake_in(wait, WAKE_NEXT_FAULT);
    }

    /// Executes a scheduled action.
    pub(crate) fn handle_nemesis_wake(&mut self, number: u64) -> Result<(), String> {
        let host = usize::try_from(number % NEMESIS_WAKE).unwrap_or(0);
        match number - number % NEMESIS_WAKE {
            WAKE_BOOT if !self.cluster.hosts[host].is_up() => self.boot(host)?,
            WAKE_FAST_DISK => self.cluster.hosts[host].set_slowdown(1),
            WAKE_CRASH if !self.faults_stopped && self.may_crash(host) => {
                let how = self.rng.pick(&[Crash::Kill, Crash::Power]);
                self.crash_and_reboot(host, how);
            }
            WAKE_AIMED => self.handle_aimed_wake(number % NEMESIS_WAKE),
            WAKE_END_OUTAGE => self.end_outage(host)?,
            WAKE_CHECK_COPY => self.watch_copied_dir(host)?,
            WAKE_HEAL_NET => self.cluster.net.heal(&mut self.cluster.world),
            WAKE_NEXT_FAULT if !self.faults_stopped => {
                let disruption = self.rng.pick(&self.plan.faults.clone());
                self.inject_fault(disruption)?;
                self.schedule_fault();
            }
            _ => {}
        }
        Ok(())
    }

    fn random_downtime(&mut self) -> Duration {
        let most = u64::try_from(self.plan.downtime_max.as_millis()).unwrap_or(1);
        Duration::from_millis(10 + self.rng.below(most))
    }

    fn random_host(&mut self) -> usize {
        self.rng.index(self.cluster.hosts.len())
    }

    pub(crate) fn inject_fault(&mut self, disruption: Disruption) -> Result<(), String> {
        match disruption {
            Disruption::Kill => self.inject_crash(Crash::Kill),
            Disruption::PowerFailure => self.inject_crash(Crash::Power),
            Disruption::Partition => self.partition_randomly(),
            Disruption::OneWayPartition => {
                let from = self.random_host();
                let to = self.random_host();
                self.cluster.world.stats.partitions += 1;
                self.cluster.net.cut(&mut self.cluster.world, &[from], &[to]);
                self.schedule_heal();
            }
            Disruption::ConnectionReset => {
                let world = &mut self.cluster.world;
                let hosts = &mut self.cluster.hosts;
                self.cluster.net.reset_random_connection(world, hosts);
                self.cluster.flush();
            }
            Disruption::SlowLink => {
                let a = self.random_host();
                let b = self.random_host();
                let times = u32::try_from(self.rng.range(5, 100)).unwrap_or(5);
                self.cluster.world.stats.slowdowns += 1;
                self.cluster.net.slow_down(&mut self.cluster.world, a, b, times);
                self.schedule_heal();
            }
            Disruption::SlowDisk => {
                let host = self.random_host();
                let wait = self.random_downtime();
                let times = u32::try_from(self.rng.range(5, 100)).unwrap_or(5);
                self.cluster.world.stats.slowdowns += 1;
                self.cluster.hosts[host].set_slowdown(times);
                self.cluster.wake_in(wait, WAKE_FAST_DISK + host as u64);
            }
            Disruption::DiskError => {
                let host = self.random_host();
                let disk = self.cluster.hosts[host].disk();
                disk.mem.fail_at_step(disk.mem.steps() + self.rng.below(20), false);
                self.cluster.world.stats.disk_errors += 1;
            }
            Disruption::ClockSkew => {
                let host = self.random_host();
                let skew = i64::try_from(self.rng.below(2 * self.plan.skew_ms + 1)).unwrap_or(0);
                let skew = skew - i64::try_from(self.plan.skew_ms).unwrap_or(0);
                self.cluster.world.stats.skews += 1;
                self.cluster.hosts[host].set_skew(skew);
            }
            Disruption::BitRot => self.corrupt_block_file(),
            Disruption::Wipe => self.wipe_random_host(),
            Disruption::LayoutChange => self.change_layout(),
            Disruption::RestoreBackup => self.back_up_or_restore(),
            Disruption::Upgrade => self.change_release(),
        }
        Ok(())
    }

    fn schedule_heal(&mut self) {
        let wait = self.random_downtime();
        self.cluster.wake_in(wait, WAKE_HEAL_NET);
    }

    pub(crate) fn count_down_hosts(&self) -> usize {
        self.cluster.hosts.iter().filter(|host| !host.is_up()).count()
    }

    fn may_crash(&self, host: usize) -> bool {
        self.count_down_hosts() < self.plan.down_hosts_max && self.cluster.hosts[host].is_up()
    }

    /// Ends the process of a random host. Returns the host, if one may go down.
    fn crash_random_host(&mut self, how: Crash) -> Option<usize> {
        let host = self.random_host();
        if !self.may_crash(host) {
            return None;
        }
        self.crash_and_reboot(host, how);
        Some(host)
    }

    /// Ends the process of a host, which starts again after some time.
    pub(crate) fn crash_and_reboot(&mut self, host: usize, how: Crash) {
        self.stop_host(host, how);
        let wait = self.random_downtime();
        self.cluster.wake_in(wait, WAKE_BOOT + host as u64);
    }

    /// Ends the process of a host. The answers to its requests in flight may be broken off.
    pub(crate) fn stop_host(&mut self, host: usize, how: Crash) {
        let broken: Vec<u64> = self
            .request_hosts
            .iter()
            .filter(|(_, at)| **at == host)
            .map(|(request, _)| *request)
            .collect();
        for request in broken {
            self.allow_to_break(request);
        }
        self.cluster.crash(host, how);
    }

    pub(crate) fn handle_exit(&mut self, host: usize) {
        if self.cluster.hosts[host].is_up() {
            self.stop_host(host, Crash::Kill);
            self.schedule_restart(host);
        }
    }

    pub(crate) fn schedule_restart(&mut self, host: usize) {
        self.cluster.wake_in(RESTART_DELAY, WAKE_BOOT + host as u64);
    }

    fn inject_crash(&mut self, how: Crash) {
        self.crash_random_host(how);
    }

    /// Partitions some hosts from the others.
    fn partition_randomly(&mut self) {
        let hosts = self.cluster.hosts.len();
        let off: Vec<usize> = (0..hosts).filter(|_| self.rng.one_in(3)).collect();
        let rest: Vec<usize> = (0..hosts).filter(|host| !off.contains(host)).collect();
        if off.is_empty() || rest.is_empty() {
            return;
        }
        self.cluster.world.stats.partitions += 1;
        self.cluster.net.cut(&mut self.cluster.world, &off, &rest);
        self.cluster.net.cut(&mut self.cluster.world, &rest, &off);
        self.schedule_heal();
    }

    /// Whether a copy may be lost. Only one may be, until all replicas are complete again.
    fn reserve_damage(&mut self) -> bool {
        self.plan.replication > 1 && !std::mem::replace(&mut self.has_lost_copy, true)
    }

    /// Damages a block's file on one host, but never the only one: its write was not acknowledged,
    /// and no replica could replace it.
    fn corrupt_block_file(&mut self) {
        let host = self.random_host();
        let disk = self.cluster.hosts[host].disk();
        let files: Vec<String> =
            disk.mem.list_files().into_iter().filter(|path| path.contains("/blocks/")).collect();
        if files.is_empty() || !self.reserve_damage() {
            return;
        }
        let path = &files[self.rng.index(files.len())];
        let at = self.rng.next_u64();
        let mut others = self.cluster.hosts.iter().enumerate().filter(|(other, _)| *other != host);
        if !others.any(|(_, other)| other.disk().mem.list_files().contains(path)) {
            return;
        }
        disk.mem.damage_file(path, |bytes| {
            if !bytes.is_empty() {
                let at = usize::try_from(at % bytes.len() as u64).unwrap_or(0);
                bytes[at] ^= 0x40;
            }
        });
        self.cluster.hosts[host].excuse_lost_file(path);
        self.cluster.world.stats.corruptions += 1;
        let world = &mut self.cluster.world;
        world.trace.record(world.now, format_args!("host {host}: {path} rots"));
    }

    /// Destroys the disks of a host.
    fn wipe_random_host(&mut self) {
        if self.plan.replication > 1
            && !self.has_lost_copy
            && let Some(host) = self.crash_random_host(Crash::Power)
        {
            self.has_lost_copy = true;
            self.cluster.hosts[host].wipe(&mut self.cluster.world);
        }
    }

    /// Replaces a host's database by an earlier copy, or makes that copy.
    fn back_up_or_restore(&mut self) {
        let Some(with_copy) = self.cluster.hosts.iter().position(Host::has_backup) else {
            let host = self.random_host();
            return self.cluster.hosts[host].back_up_database();
        };
        if self.plan.replication > 1
            && !self.has_lost_copy
            && self.count_down_hosts() < self.plan.down_hosts_max
            && self.cluster.hosts[with_copy].is_up()
        {
            self.has_lost_copy = true;
            self.crash_and_reboot(with_copy, Crash::Power);
            self.cluster.hosts[with_copy].restore_backup(&mut self.cluster.world);
        }
    }

    /// Applies a layout in which a host joins, leaves, is replaced, or changes its capacity.
    fn change_layout(&mut self) {
        let at = self.rng.pick(&self.members);
        if !self.cluster.hosts[at].is_up() {
            return;
        }
        let members = self.members.clone();
        let storage: Vec<usize> = members[..members.len() - self.plan.gateways].to_vec();
        let spare: Vec<usize> =
            (0..self.cluster.hosts.len()).filter(|host| !members.contains(host)).collect();
        let joins = (!spare.is_empty()).then(|| self.rng.pick(&spare));
        let may_leave = storage.len() > usize::from(self.plan.replication) || joins.is_some();
        let leaves = (may_leave && self.rng.one_in(2)).then(|| self.rng.pick(&storage));
        let resized = self.rng.pick(&storage);
        let mut roles = vec![(resized, Some(self.random_role(resized, false)))];
        roles.extend(joins.map(|host| (host, Some(self.random_role(host, false)))));
        roles.extend(leaves.map(|host| (host, None)));
        let names = roles.into_iter().map(|(host, role)| (self.cluster.hosts[host].node, role));
        match self.apply_roles(at, names.collect(), false) {
            Ok(version) => {
                self.cluster.world.stats.layouts += 1;
                let gateways = self.members.split_off(storage.len());
                self.members.retain(|host| Some(*host) != leaves);
                self.members.extend(joins);
                self.members.extend(gateways);
                let world = &mut self.cluster.world;
                let members = &self.members;
                let now = world.now;
                world.trace.record(now, format_args!("layout {version}: hosts {members:?}"));
            }
            Err(error) => {
                let world = &mut self.cluster.world;
                world.trace.record(world.now, format_args!("no layout: {error}"));
            }
        }
    }

    /// Applies a layout with these changed roles. Returns its version. It may only overlap with
    /// another change if requested.
    pub(crate) fn apply_roles(
        &mut self,
        at: usize,
        roles: Vec<(NodeId, Option<Role>)>,
        overlaps: bool,
    ) -> Result<u64, String> {
        let now = self.cluster.world.true_time();
        self.cluster.change_layout(at, |lineage| {
            if lineage.active().count() > 1 && !overlaps {
                return Err("one is under way".to_owned());
            }
            for (node, role) in roles {
                lineage.stage_role(node, role, now).map_err(|error| error.to_string())?;
            }
            let applied =
                lineage.draft().and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
            applied.map(|plan| plan.version).map_err(|error| error.to_string())
        })
    }
}
