//! Disasters: losses and absences that take hours or days to recover from. They follow the quick
//! faults of a run, one after the other. Clients work before, during and after each of them, and
//! the cluster must be healthy again within an hour of its end.

use std::time::Duration;

use mews_core::{node::control, placement::layout::Role};

use crate::{
    consistency, convergence,
    host::Crash,
    stress::{SYNC_TIME, Stress},
};

/// The kinds of disasters that can affect a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disaster {
    /// It is off for longer than tombstones live.
    Absence,
    /// It is off, and is replaced or removed meanwhile. Days later, it is switched on and gets a
    /// role again.
    Replacement,
    /// It loses its database, but not its data disk.
    DatabaseLoss,
    /// Its data disk is replaced by an empty one.
    DataLoss,
    /// Its database is restored from a copy that is younger than the life of tombstones.
    DatabaseRestore,
    /// All its disks are restored from a snapshot that is younger than the life of tombstones.
    HostRestore,
    /// Its database is restored from a copy that is older than the life of tombstones.
    OldRestore,
    /// It runs for a day with an empty database, as if the metadata disk were not mounted. Then it
    /// gets the right one back.
    WrongDatabase,
    /// It and another host have each other's data disks, until an operator corrects that.
    DiskSwap,
    /// Its data disk is full for a while.
    DiskFull,
    /// All writes to its data disk fail for a while.
    DiskReadOnly,
    /// Its clock is days off for a while.
    ClockJump,
    /// A write quorum is partitioned from the others and continues to serve clients, while the
    /// others skip it as dead.
    CutOffSide,
    /// Bits of small objects flip in its database.
    RowRot,
    /// It is replaced, and gets its role back before the replacement is complete.
    OverlappingLayouts,
    /// It is cut off and still serves clients for a while. Then it is replaced, and gets a role
    /// again days later.
    CutOffReplacement,
    /// It is off, and is replaced. It has no hardware clock, so days later it starts with the time
    /// of its stop.
    StoppedClock,
    /// It goes down, and its journal is lost or damaged.
    JournalLoss,
    /// It starts with a database of an earlier format.
    Migration,
    /// It starts with full disks.
    FullDiskAtStart,
}

/// The number of requests in each phase of a disaster: before it, during an absence, and after it.
pub(crate) const PHASE_OPS: u64 = 60;

/// The maximum number of days for completing the work that a disaster has left.
const WORK_DAYS_MAX: u32 = 5;

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

impl Disaster {
    pub const ALL: [Self; 20] = [
        Self::Absence,
        Self::Replacement,
        Self::DatabaseLoss,
        Self::DataLoss,
        Self::DatabaseRestore,
        Self::HostRestore,
        Self::OldRestore,
        Self::WrongDatabase,
        Self::DiskSwap,
        Self::DiskFull,
        Self::DiskReadOnly,
        Self::ClockJump,
        Self::CutOffSide,
        Self::RowRot,
        Self::OverlappingLayouts,
        Self::CutOffReplacement,
        Self::StoppedClock,
        Self::JournalLoss,
        Self::Migration,
        Self::FullDiskAtStart,
    ];

    /// The disasters at a start. They need redb: the in-memory tables have no journal and no
    /// format.
    pub const AT_START: [Self; 3] = [Self::JournalLoss, Self::Migration, Self::FullDiskAtStart];

    /// The name in scenarios.
    pub fn name(self) -> &'static str {
        match self {
            Self::Absence => "absence",
            Self::Replacement => "replacement",
            Self::DatabaseLoss => "database-loss",
            Self::DataLoss => "data-loss",
            Self::DatabaseRestore => "database-restore",
            Self::HostRestore => "host-restore",
            Self::OldRestore => "old-restore",
            Self::WrongDatabase => "wrong-database",
            Self::DiskSwap => "disk-swap",
            Self::DiskFull => "disk-full",
            Self::DiskReadOnly => "disk-read-only",
            Self::ClockJump => "clock-jump",
            Self::CutOffSide => "cut-off-side",
            Self::RowRot => "row-rot",
            Self::OverlappingLayouts => "overlapping-layouts",
            Self::CutOffReplacement => "cut-off-replacement",
            Self::StoppedClock => "stopped-clock",
            Self::JournalLoss => "journal-loss",
            Self::Migration => "migration",
            Self::FullDiskAtStart => "full-disk-at-start",
        }
    }

    /// Whether the host loses all data that only it had.
    fn loses_data(self) -> bool {
        match self {
            Self::Replacement
            | Self::DatabaseLoss
            | Self::DataLoss
            | Self::DatabaseRestore
            | Self::HostRestore
            | Self::OldRestore
            | Self::CutOffSide
            | Self::CutOffReplacement
            | Self::StoppedClock
            | Self::JournalLoss
            | Self::RowRot => true,
            Self::Absence
            | Self::WrongDatabase
            | Self::DiskSwap
            | Self::DiskFull
            | Self::DiskReadOnly
            | Self::ClockJump
            | Self::Migration
            | Self::FullDiskAtStart
            | Self::OverlappingLayouts => false,
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|disaster| disaster.name() == name)
    }
}

impl Stress {
    /// Executes the planned disasters.
    pub(crate) fn run_disasters(&mut self) -> Result<(), String> {
        for disaster in self.plan.disasters.clone() {
            if disaster.loses_data() && self.plan.replication == 1 {
                continue;
            }
            let result = self.run_disaster(disaster);
            result.map_err(|error| format!("{}: {error}", disaster.name()))?;
            if !self.clients.errors.is_empty() {
                break;
            }
        }
        Ok(())
    }

    fn run_disaster(&mut self, disaster: Disaster) -> Result<(), String> {
        let storage = self.members.len() - self.plan.gateways;
        let host = self.members[self.rng.index(storage)];
        self.in_disaster = true;
        self.bucket_clients.mark_diverged();
        self.clients.timeline.reads_may_flicker = self.plan.replication.is_multiple_of(2);
        self.clients.timeline.degraded = self.plan.is_degraded();
        self.allow_requests(PHASE_OPS);
        self.serve_some(PHASE_OPS / 4)?;
        // A copy or a crash should happen during an upload.
        let latest = self.sent() + PHASE_OPS / 2;
        self.serve_until(|stress| {
            stress.sent() >= latest
                || consistency::has_write_in_progress(&stress.cluster.hosts[host])
        })?;
        self.inject_disaster(disaster, host)?;
        self.allow_requests(PHASE_OPS);
        self.serve_all()?;
        self.in_disaster = false;
        self.wait_for_equal_replicas()?;
        self.abort_uploads()?;
        self.converge_within_days()?;
        self.read_listed_versions()?;
        self.read_all()
    }

    /// [`Stress::converge`] for a cluster whose queued work may be days old.
    pub(crate) fn converge_within_days(&mut self) -> Result<(), String> {
        // Work that waits for a missing holder, or for the end of an upload, is retried less and
        // less often, finally daily.
        for _ in 0..WORK_DAYS_MAX {
            self.run_until(self.cluster.world.now.after(SYNC_TIME))?;
            if !convergence::has_queued_work(&self.cluster) {
                break;
            }
            self.cluster.skip_time(DAY);
        }
        let woke = self.cluster.world.now;
        if let Err(error) = self.converge() {
            if !convergence::has_queued_work(&self.cluster) {
                return Err(error);
            }
            // A retry that falls due in skipped time runs before the hosts have connected again,
            // and fails. So be awake for the next hourly one, and for the next daily one.
            self.run_until(self.cluster.world.now.after(SYNC_TIME))?;
            self.cluster.skip_time(woke.after(DAY - SYNC_TIME).since(self.cluster.world.now));
            // The connections have timed out.
            self.run_until(self.cluster.world.now.after(MINUTE))?;
            self.converge_despite_obsolete_jobs()?;
        }
        Ok(())
    }

    /// If two hosts collect a tombstone at the same moment, the slower host learns only at its next
    /// daily retry that its job is done.
    fn converge_despite_obsolete_jobs(&mut self) -> Result<(), String> {
        let Err(error) = self.converge() else { return Ok(()) };
        if !convergence::compare_replicas(&self.cluster).is_empty() {
            return Err(error);
        }
        self.cluster.skip_time(DAY);
        self.run_until(self.cluster.world.now.after(MINUTE))?;
        self.converge()
    }

    /// From the first loss until all hosts are running again.
    fn inject_disaster(&mut self, disaster: Disaster, host: usize) -> Result<(), String> {
        match disaster {
            Disaster::Absence => {
                self.stop_host(host, Crash::Power);
                self.run_for_days()?;
                self.boot(host)?;
            }
            Disaster::Replacement => {
                self.stop_host(host, Crash::Power);
                self.run_replacement(host, true)?;
            }
            Disaster::DatabaseLoss => {
                self.stop_host(host, Crash::Power);
                self.cluster.hosts[host].lose_database(&mut self.cluster.world);
                self.boot(host)?;
            }
            Disaster::DataLoss => {
                self.stop_host(host, Crash::Power);
                self.cluster.hosts[host].lose_data_disk(&mut self.cluster.world);
                self.boot(host)?;
            }
            Disaster::DatabaseRestore => {
                self.cluster.hosts[host].back_up_database();
                self.allow_requests(PHASE_OPS);
                self.serve_all()?;
                self.stop_host(host, Crash::Power);
                self.cluster.hosts[host].restore_backup(&mut self.cluster.world);
                self.boot(host)?;
            }
            Disaster::HostRestore => {
                let image = self.cluster.hosts[host].snapshot_disks();
                self.allow_requests(PHASE_OPS);
                self.serve_all()?;
                // A host does not notice a restore to a state of the same process that is younger
                // than 30 s.
                self.run_until(self.cluster.world.now.after(MINUTE))?;
                self.stop_host(host, Crash::Power);
                self.cluster.hosts[host].roll_back(&mut self.cluster.world, image);
                self.boot(host)?;
            }
            Disaster::OldRestore => {
                self.cluster.hosts[host].back_up_database();
                self.run_for_days()?;
                self.stop_host(host, Crash::Power);
                self.cluster.hosts[host].restore_backup(&mut self.cluster.world);
                self.boot(host)?;
            }
            Disaster::WrongDatabase => self.run_wrong_database(host)?,
            Disaster::DiskSwap => self.run_disk_swap(host)?,
            Disaster::DiskFull => {
                let disk = self.cluster.hosts[host].disk();
                disk.mem.set_capacity(0);
                self.cluster.world.stats.disk_errors += 1;
                self.run_for_days()?;
                disk.mem.set_capacity(u64::MAX);
            }
            Disaster::DiskReadOnly => {
                let disk = self.cluster.hosts[host].disk();
                disk.mem.fail_at_step(disk.mem.steps(), true);
                self.cluster.world.stats.disk_errors += 1;
                self.run_for_days()?;
                disk.mem.kill();
            }
            Disaster::ClockJump => self.run_clock_jump(host)?,
            Disaster::CutOffSide => self.run_cut_off_side()?,
            Disaster::RowRot => {
                let seed = self.rng.next_u64();
                self.cluster.hosts[host].corrupt_rows(&mut self.cluster.world, seed);
                self.allow_requests(PHASE_OPS);
                self.serve_all()?;
                // The scrub reads everything once a month.
                self.cluster.skip_time(32 * DAY);
                self.run_until(self.cluster.world.now.after(SYNC_TIME))?;
            }
            Disaster::OverlappingLayouts => self.overlap_layouts(host)?,
            Disaster::CutOffReplacement => {
                self.serve_cut_off(host)?;
                self.run_replacement(host, false)?;
            }
            Disaster::StoppedClock => self.run_stopped_clock(host)?,
            Disaster::JournalLoss => self.run_journal_loss(host)?,
            Disaster::Migration => self.run_migration(host)?,
            Disaster::FullDiskAtStart => self.run_full_disk_at_start(host)?,
        }
        Ok(())
    }

    /// Clients continue, and then the cluster is idle for a day. At the end, tombstones of the
    /// running hosts are collected.
    fn run_for_days(&mut self) -> Result<(), String> {
        self.cluster.world.stats.absences += 1;
        // If the host is the only one, clients wait until it is back.
        if !self.list_usable_hosts().is_empty() {
            self.allow_requests(PHASE_OPS);
            self.serve_all()?;
        }
        self.idle_for_days()
    }

    pub(crate) fn idle_for_days(&mut self) -> Result<(), String> {
        // Twice the maximum life of tombstones, and the anti-entropy run that finds them on all
        // holders.
        self.run_until(self.cluster.world.now.after(20 * MINUTE + SYNC_TIME))?;
        self.cluster.skip_time(DAY);
        self.run_until(self.cluster.world.now.after(SYNC_TIME))
    }

    /// No client uses the host while it has no rows: with one copy, it would report that nothing
    /// exists.
    fn run_wrong_database(&mut self, host: usize) -> Result<(), String> {
        self.serve_all()?;
        self.stop_host(host, Crash::Power);
        let right = self.cluster.hosts[host].move_database_away(&mut self.cluster.world);
        if let Err(refused) = self.cluster.boot(host) {
            self.add_trace_line(&format!("host {host} does not start: {refused}"));
        } else {
            // Long enough for a search for orphaned files.
            self.run_until(self.cluster.world.now.after(SYNC_TIME))?;
            self.cluster.skip_time(DAY);
            self.run_until(self.cluster.world.now.after(SYNC_TIME))?;
            self.stop_host(host, Crash::Kill);
        }
        self.cluster.hosts[host].move_database_back(right);
        self.boot(host)
    }

    /// Two hosts are off, and start with each other's data disk.
    fn run_disk_swap(&mut self, host: usize) -> Result<(), String> {
        let storage = self.members.len() - self.plan.gateways;
        let others: Vec<usize> =
            self.members[..storage].iter().copied().filter(|other| *other != host).collect();
        if others.is_empty() {
            return Ok(());
        }
        let other = self.rng.pick(&others);
        self.serve_all()?;
        for is_swapped in [true, false] {
            for host in [host, other] {
                if self.cluster.hosts[host].is_up() {
                    self.stop_host(host, Crash::Power);
                }
            }
            let [one, two] = self
                .cluster
                .hosts
                .get_disjoint_mut([host, other])
                .map_err(|error| error.to_string())?;
            one.swap_data_disks(two);
            let mut refused = 0;
            for host in [host, other] {
                match self.cluster.boot(host) {
                    Err(error) if is_swapped => {
                        self.add_trace_line(&format!("host {host} does not start: {error}"));
                        refused += 1;
                    }
                    booted => booted?,
                }
            }
            if is_swapped && refused == 0 {
                self.run_until(self.cluster.world.now.after(SYNC_TIME))?;
                self.cluster.skip_time(DAY);
                self.run_until(self.cluster.world.now.after(SYNC_TIME))?;
            }
        }
        Ok(())
    }

    /// Clients avoid the host meanwhile, because it takes their signatures for expired ones.
    fn run_clock_jump(&mut self, host: usize) -> Result<(), String> {
        let days = i64::try_from(self.rng.range(1, 40)).unwrap_or(1);
        let sign = if self.rng.one_in(2) { 1 } else { -1 };
        let days = if sign > 0 { days + self.days_beyond_rules() } else { days };
        self.serve_all()?;
        self.avoided_hosts = vec![host];
        self.cluster.world.stats.skews += 1;
        self.cluster.hosts[host].set_skew(sign * days * 24 * 3_600_000);
        self.run_for_days()?;
        self.cluster.hosts[host].set_skew(0);
        self.avoided_hosts = Vec::new();
        Ok(())
    }

    /// Clients are on the side that is skipped. All writes acknowledged there must exist once both
    /// sides are connected again.
    fn run_cut_off_side(&mut self) -> Result<(), String> {
        let replication = usize::from(self.plan.replication);
        let lost = replication / 2 + 1;
        let all: Vec<usize> = (0..self.cluster.hosts.len()).collect();
        let storage = self.members.len() - self.plan.gateways;
        if all.len() - self.plan.gateways < lost + replication {
            return Ok(());
        }
        self.serve_all()?;
        let side: Vec<usize> = self.members[..storage].iter().copied().take(lost).collect();
        let rest: Vec<usize> = all.into_iter().filter(|host| !side.contains(host)).collect();
        let net = &mut self.cluster.net;
        let world = &mut self.cluster.world;
        net.cut(world, &side, &rest);
        net.cut(world, &rest, &side);
        world.stats.partitions += 1;
        world.is_split_brain = true;
        self.avoided_hosts.clone_from(&rest);
        // Waits for hanging connections to time out.
        self.run_until(self.cluster.world.now.after(MINUTE))?;
        self.allow_requests(PHASE_OPS);
        self.serve_all()?;
        let mut roles: Vec<_> =
            side.iter().map(|host| (self.cluster.hosts[*host].node, None)).collect();
        let spare: Vec<usize> =
            rest.iter().copied().filter(|host| !self.members.contains(host)).collect();
        for host in spare {
            roles.push((self.cluster.hosts[host].node, Some(self.random_role(host, false))));
        }
        let version = self.apply_roles(rest[0], roles, false)?;
        let nodes = side.iter().map(|host| self.cluster.hosts[*host].node).collect();
        self.cluster.control(rest[0], control::SkipDead { version, nodes, missing_data: true })?;
        self.run_until(self.cluster.world.now.after(MINUTE))?;
        self.cluster.net.heal(&mut self.cluster.world);
        self.wait_for_one_layout()?;
        self.reload_members()?;
        self.wait_for_equal_replicas()?;
        self.cluster.world.is_split_brain = false;
        self.avoided_hosts = Vec::new();
        Ok(())
    }

    /// A host continues to serve clients without the others. Their writes reach only its own
    /// database.
    fn serve_cut_off(&mut self, host: usize) -> Result<(), String> {
        let rest: Vec<usize> =
            (0..self.cluster.hosts.len()).filter(|other| *other != host).collect();
        let net = &mut self.cluster.net;
        let world = &mut self.cluster.world;
        net.cut(world, &[host], &rest);
        net.cut(world, &rest, &[host]);
        world.stats.partitions += 1;
        self.avoided_hosts = rest;
        self.allow_requests(PHASE_OPS);
        self.serve_all()?;
        self.avoided_hosts = Vec::new();
        self.stop_host(host, Crash::Power);
        self.cluster.net.heal(&mut self.cluster.world);
        Ok(())
    }

    /// A host leaves, and gets a role again while its data is still being moved.
    fn overlap_layouts(&mut self, host: usize) -> Result<(), String> {
        let storage = self.members.len() - self.plan.gateways;
        if storage <= usize::from(self.plan.replication) {
            return Ok(());
        }
        let node = self.cluster.hosts[host].node;
        let role = self.random_role(host, false);
        let at = self.members.iter().copied().find(|member| *member != host);
        let at = at.ok_or("there is no other host")?;
        self.apply_roles(at, vec![(node, None)], false)?;
        self.allow_requests(PHASE_OPS);
        self.serve_some(PHASE_OPS / 4)?;
        let second = self.apply_roles(at, vec![(node, Some(role))], true);
        if let Err(refused) = second {
            self.add_trace_line(&format!("no second layout: {refused}"));
            self.members.retain(|member| *member != host);
        }
        self.serve_all()?;
        self.wait_for_one_layout()
    }

    pub(crate) fn add_trace_line(&mut self, what: &str) {
        let world = &mut self.cluster.world;
        world.trace.record(world.now, format_args!("{what}"));
    }

    /// Removes a host that is off from the layout. Days later it boots and gets a role again, at
    /// once or after it has removed its old rows.
    fn run_replacement(&mut self, host: usize, is_idle: bool) -> Result<(), String> {
        let role = self.remove_dead_host(host)?;
        self.run_for_days()?;
        self.boot(host)?;
        if is_idle {
            self.allow_requests(PHASE_OPS);
            self.serve_all()?;
            self.run_until(self.cluster.world.now.after(SYNC_TIME))?;
        }
        self.restore_role(host, role)
    }

    /// Gives a removed host its role back.
    fn restore_role(&mut self, host: usize, role: Option<Role>) -> Result<(), String> {
        let Some(role) = role else { return Ok(()) };
        let node = self.cluster.hosts[host].node;
        self.apply_roles(self.members[0], vec![(node, Some(role))], false)?;
        self.members.insert(0, host);
        self.wait_for_one_layout()
    }

    /// The clock is right again once the host has been idle for a while.
    fn run_stopped_clock(&mut self, host: usize) -> Result<(), String> {
        let end = self.cluster.world.now;
        self.stop_host(host, Crash::Power);
        let role = self.remove_dead_host(host)?;
        self.run_for_days()?;
        let behind = self.cluster.world.now.since(end).as_millis();
        self.cluster.hosts[host].set_skew(-i64::try_from(behind).unwrap_or(i64::MAX));
        self.cluster.world.stats.skews += 1;
        self.avoided_hosts = vec![host];
        self.boot(host)?;
        self.run_until(self.cluster.world.now.after(SYNC_TIME))?;
        self.cluster.hosts[host].set_skew(0);
        self.avoided_hosts = Vec::new();
        self.restore_role(host, role)
    }

    /// Removes a host that is down from the layout. A spare host replaces it, if there is one.
    /// `None` if it has to stay.
    fn remove_dead_host(&mut self, host: usize) -> Result<Option<Role>, String> {
        let storage = self.members.len() - self.plan.gateways;
        let spare = (0..self.cluster.hosts.len()).find(|spare| !self.members.contains(spare));
        if spare.is_none() && storage <= usize::from(self.plan.replication) {
            return Ok(None);
        }
        let at = self.members.iter().copied().find(|member| *member != host);
        let at = at.ok_or("there is no other host")?;
        let role = self.random_role(host, false);
        let mut roles = vec![(self.cluster.hosts[host].node, None)];
        if let Some(spare) = spare {
            roles.push((self.cluster.hosts[spare].node, Some(self.random_role(spare, false))));
        }
        let version = self.apply_roles(at, roles, false)?;
        self.members.retain(|member| *member != host);
        if let Some(spare) = spare {
            self.members.insert(0, spare);
        }
        // A node counts as dead only after this long.
        self.run_until(self.cluster.world.now.after(2 * MINUTE))?;
        let nodes = vec![self.cluster.hosts[host].node];
        self.cluster.control(at, control::SkipDead { version, nodes, missing_data: false })?;
        self.wait_for_one_layout()?;
        Ok(Some(role))
    }

    /// Waits for the end of a layout change.
    pub(crate) fn wait_for_one_layout(&mut self) -> Result<(), String> {
        // The change may not have begun yet.
        self.run_until(self.cluster.world.now.after(MINUTE))?;
        self.wait_until("a change of the layout was not over", HOUR, MINUTE, |stress| {
            let views = stress.cluster.hosts.iter().filter_map(|host| host.view());
            let versions: Vec<(u64, u64)> =
                views.map(|view| (view.ring.oldest(), view.ring.version())).collect();
            let same = versions.iter().all(|(oldest, newest)| {
                oldest == newest && Some(newest) == versions.first().map(|(_, newest)| newest)
            });
            if same { Ok(()) } else { Err(format!("hosts go by layouts {versions:?}")) }
        })
    }
}
