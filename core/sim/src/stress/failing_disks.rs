//! Injects [disk faults](DiskFault) into a run of a cluster.
//!
//! **Invariant:** these faults never destroy the last copy, so the checkers excuse no loss. Outages
//! strike any host. Lasting damage strikes only the *victims*, which are fewer than the copies. The
//! first victim may lose any row, because a write quorum has another host. Every other row or block
//! is damaged only if a host that is no victim has it.
//!
//! The checkers allow for three effects of damage:
//!
//! * Once two databases are damaged, a request may get the 500 that names damaged metadata wherever
//!   it may get a 503.
//! * A listing may show a placeholder for an object whose sound rows it cannot reach
//!   (`rotten_listings`).
//! * The payload of a small object may outlive its damaged row, because the write that replaces the
//!   row cannot find the payload.
//!
//! Bits flip only in the values of rows, and not in their keys. The header of the database and its
//! list of tables stay sound.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_core::{
    id::Hash,
    store::{
        StoreError, Table,
        digest::{FULL_COPY_TABLES, SHARDED_TABLES},
    },
};

use super::{NEMESIS_WAKE, Stress, rotten_listings::ListingEvidence};
use crate::{
    disk_faults::{self, DiskFault},
    host::{Crash, Host, HttpResponse, PlannedDamage},
    pages::LocatedRow,
    rng::Rng,
    swarm::{Disruption, RunPlan},
};

// Wake-up numbers, after those of the nemesis. The index of a host is added.
pub(crate) const WAKE_END_OUTAGE: u64 = 5 * NEMESIS_WAKE;
pub(crate) const WAKE_CHECK_COPY: u64 = 6 * NEMESIS_WAKE;

/// The average number of disk faults in a run.
const FAULTS_PER_RUN: u64 = 8;

/// The pause between two checks of a host whose directory is an incomplete copy.
const COPY_CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct FailingDisks {
    pub(super) rng: Rng,
    /// They have redb. With one copy, the only one suffers no lasting damage.
    pub(super) victims: Vec<usize>,
    /// The hosts whose data disk will return partly.
    returning_hosts: BTreeSet<usize>,
    /// The blocks that hosts have lost with a copy of a directory, until they know it.
    pub(super) uncopied_blocks: Vec<(usize, Hash)>,
    /// The hosts whose database has had lasting damage.
    damaged_hosts: BTreeSet<usize>,
    /// The host of each request for a listing, and the evidence at its start.
    pub(super) listings: BTreeMap<u64, (usize, ListingEvidence)>,
    /// Whether queued cleanup may be lost. Only the operator's repairs find its garbage.
    pub(super) has_damaged_queue: bool,
    /// Whether the run has waited for daily or monthly jobs.
    pub(super) have_days_passed: bool,
}

impl FailingDisks {
    pub(super) fn new(seed: u64, plan: &RunPlan) -> Self {
        let mut rng = disk_faults::create_rng(seed);
        let mut hosts: Vec<usize> = (0..plan.zones.len() - plan.gateways).collect();
        let count = usize::from(plan.replication - 1).clamp(1, 2).min(hosts.len());
        let count = if plan.disk_faults.is_empty() { 0 } else { count };
        let victims = (0..count).map(|_| hosts.swap_remove(rng.index(hosts.len()))).collect();
        Self {
            rng,
            victims,
            returning_hosts: BTreeSet::new(),
            uncopied_blocks: Vec::new(),
            damaged_hosts: BTreeSet::new(),
            listings: BTreeMap::new(),
            has_damaged_queue: false,
            have_days_passed: false,
        }
    }

    /// Whether queued work may be due only in hours. A job that meets a damaged row waits for one.
    pub(super) fn may_have_postponed_work(&self) -> bool {
        self.have_days_passed || !self.damaged_hosts.is_empty()
    }
}

impl Stress {
    pub(crate) fn list_victims(&self) -> Vec<usize> {
        self.disks.victims.clone()
    }

    /// Call for each request, so that runs of any pace have the same number of faults.
    pub(super) fn fail_disks_at_random(&mut self) -> Result<(), String> {
        let mut faults = self.plan.disk_faults.clone();
        faults.retain(|fault| *fault != DiskFault::FewerCopies);
        faults.retain(|fault| fault.is_outage() || self.plan.replication > 1);
        let rng = &mut self.disks.rng;
        if self.faults_stopped || faults.is_empty() || !rng.one_in(self.plan.ops / FAULTS_PER_RUN) {
            return Ok(());
        }
        let fault = rng.pick(&faults);
        let is_for_any = fault.is_outage() && fault != DiskFault::MetadataFails;
        let mut hosts = if is_for_any { self.members.clone() } else { self.disks.victims.clone() };
        let count = hosts.len().min(1 + rng.index(2));
        let hosts: Vec<usize> =
            (0..count).map(|_| hosts.swap_remove(rng.index(hosts.len()))).collect();
        let companion =
            rng.pick(&[None, None, Some(Disruption::Partition), Some(Disruption::LayoutChange)]);
        for host in hosts {
            self.take_snapshot_at_random(host);
            self.inject_disk_fault(host, fault)?;
        }
        companion.map_or(Ok(()), |companion| self.inject_fault(companion))
    }

    fn take_snapshot_at_random(&mut self, host: usize) {
        let rng = &mut self.disks.rng;
        if self.disks.victims.contains(&host)
            && rng.one_in(2)
            && let Some(task) = self.cluster.hosts[host].create_snapshot_task(rng.one_in(2), rng)
        {
            self.cluster.start_task(host, task);
        }
    }

    fn inject_disk_fault(&mut self, host: usize, fault: DiskFault) -> Result<(), String> {
        if self.cluster.hosts[host].find_outage().is_some() {
            return Ok(());
        }
        if fault.damages_database() {
            return self.damage_database(host, fault);
        }
        if !fault.is_outage() && fault != DiskFault::PartialReturn {
            return self.damage_block_files(host, fault);
        }
        if fault == DiskFault::PartialReturn {
            self.disks.returning_hosts.insert(host);
        }
        self.cluster.hosts[host].begin_outage(&mut self.cluster.world, fault, &mut self.disks.rng);
        let duration = disk_faults::choose_duration(&mut self.disks.rng);
        self.cluster.wake_in(duration, WAKE_END_OUTAGE + host as u64);
        if self.disks.rng.one_in(3) {
            self.restart_host(host)?;
        }
        Ok(())
    }

    pub(crate) fn restart_host(&mut self, host: usize) -> Result<(), String> {
        if self.cluster.hosts[host].is_up() {
            let how = self.disks.rng.pick(&[Crash::Kill, Crash::Power]);
            self.stop_host(host, how);
        }
        self.boot(host)
    }

    pub(crate) fn end_outage(&mut self, host: usize) -> Result<(), String> {
        let Some(dir) = self.cluster.hosts[host].find_outage().map(str::to_owned) else {
            return Ok(());
        };
        self.cluster.hosts[host].end_outage(&mut self.cluster.world);
        if !self.disks.returning_hosts.remove(&host) {
            return Ok(());
        }
        let files = self.choose_replaceable_files(host, Some(&dir))?;
        let paths = files.iter().map(|(_, path)| path.clone()).collect();
        self.cluster.hosts[host].copy_partly(&mut self.cluster.world, &dir, &paths);
        self.disks.uncopied_blocks.extend(files.iter().map(|(block, _)| (host, *block)));
        self.cluster.wake_in(COPY_CHECK_INTERVAL, WAKE_CHECK_COPY + host as u64);
        // No disk is exchanged so fast that a running node has not missed it.
        if self.cluster.hosts[host].is_up() && !self.cluster.hosts[host].misses_data_dir() {
            self.restart_host(host)?;
        }
        Ok(())
    }

    /// Checks the claims of a host for as long as it has not noticed all gaps in its copied
    /// directory.
    pub(crate) fn watch_copied_dir(&mut self, host: usize) -> Result<(), String> {
        self.check_copied_dir(host)?;
        if self.disks.uncopied_blocks.iter().any(|(of, _)| *of == host) {
            self.cluster.wake_in(COPY_CHECK_INTERVAL, WAKE_CHECK_COPY + host as u64);
        }
        Ok(())
    }

    /// A read whose replicas answer with damage fails with 500. That is as true as a 503 once two
    /// databases have been damaged.
    pub(super) fn excuse_damaged_quorum(&self, mut response: HttpResponse) -> HttpResponse {
        if response.head.status != 500 || self.disks.damaged_hosts.len() < 2 {
            return response;
        }
        let damage = StoreError::Damaged { table: Table::Object, reason: String::new() };
        // The response to a HEAD has no document that could name the cause.
        let is_damaged_head = response.body.is_empty() && response.damaged_reads >= 2;
        if is_damaged_head || response.is_error(damage) {
            response.head.status = 503;
        }
        response
    }

    /// The running hosts that never suffer lasting damage.
    fn list_sound_hosts(&self) -> impl Iterator<Item = &Host> {
        let is_sound = |host: &&Host| host.is_up() && !self.disks.victims.contains(&host.number);
        self.cluster.hosts.iter().filter(is_sound)
    }

    /// Some block files of a victim of which a sound host has an acknowledged copy.
    fn choose_replaceable_files(
        &mut self,
        host: usize,
        dir: Option<&str>,
    ) -> Result<Vec<(Hash, String)>, String> {
        let mut files = self.cluster.hosts[host].list_block_files(dir);
        let every = self.disks.rng.pick(&[1, 3, 10]);
        files.retain(|_| self.disks.rng.one_in(every));
        let blocks: Vec<Hash> = files.iter().map(|(block, _)| *block).collect();
        let mut safe = BTreeSet::new();
        for other in self.list_sound_hosts() {
            let accepted = other.select_accepted(&blocks)?.into_iter();
            safe.extend(accepted.filter(|block| other.has_sound_file(*block)));
        }
        files.retain(|(block, _)| safe.contains(block));
        Ok(files)
    }

    pub(super) fn damage_block_files(
        &mut self,
        host: usize,
        fault: DiskFault,
    ) -> Result<(), String> {
        for (_, path) in self.choose_replaceable_files(host, None)? {
            self.cluster.hosts[host].damage_block_file(&mut self.cluster.world, &path, fault);
        }
        Ok(())
    }

    fn damage_database(&mut self, host: usize, fault: DiskFault) -> Result<(), String> {
        let is_first = self.disks.victims.first() == Some(&host);
        let mut tables = Table::ALL.to_vec();
        if self.disks.rng.one_in(3) {
            tables = vec![Table::Object, Table::Inline];
        }
        // Some of its rows exist nowhere else, such as stashed blocks.
        tables.retain(|table| is_first || *table != Table::Meta);
        let planned = self.cluster.hosts[host].plan_damage(fault, &tables, &mut self.disks.rng)?;
        let Some(planned) = planned else { return Ok(()) };
        if !is_first && !self.are_replaceable(&planned.rows)? {
            return Ok(());
        }
        self.inflict_damage(host, planned);
        // The cache of the running process may hide the damage until the page is written again.
        if self.disks.rng.one_in(4) { Ok(()) } else { self.restart_host(host) }
    }

    pub(crate) fn inflict_damage(&mut self, host: usize, planned: PlannedDamage) {
        self.disks.damaged_hosts.insert(host);
        self.disks.has_damaged_queue |= planned.rows[0].table == Table::Queue;
        self.cluster.hosts[host].damage_database(&mut self.cluster.world, planned);
    }

    /// Whether each of these rows, which are of one table, is local or on a sound host.
    fn are_replaceable(&self, rows: &[LocatedRow]) -> Result<bool, String> {
        let table = rows[0].table;
        let is_replicated = SHARDED_TABLES.contains(&table) || FULL_COPY_TABLES.contains(&table);
        if !is_replicated && table != Table::Inline {
            // The replicas of a conditional write rely on each other's promises.
            return Ok(![Table::Ballot, Table::Claim].contains(&table));
        }
        let others = self.list_sound_hosts().map(|host| host.read_rows(table));
        let others = others.collect::<Result<Vec<_>, _>>()?;
        Ok(rows.iter().all(|row| {
            others.iter().any(|other| other.get(&row.key).is_some_and(|it| it == row.value()))
        }))
    }
}
