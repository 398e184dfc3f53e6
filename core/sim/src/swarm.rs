//! The random setup of a run of a cluster. Each seed chooses a subset of features and faults, and
//! their frequency. Runs that lack most faults find bugs that runs with all of them hide (Groce et
//! al., Swarm Testing, 2012).

mod bad_day;
mod independent;
mod recoveries;

use std::time::Duration;

use mews_core::{
    level::Level,
    view::{Config, Consistency, Resharding, SyncLimits},
};

use crate::{
    clients::Workload,
    database::Engine,
    disaster::Disaster,
    disk_faults::{DiskFault, DiskFaultChoice},
    fault::PlantedFault,
    host::HostOptions,
    net::{NetConditions, ZoneLine},
    operator::{Move, careful::BadDay},
    rng::Rng,
    scripts::ScriptFn,
    stress::aimed::Aim,
};

#[derive(Clone, Debug)]
pub struct RunPlan {
    /// The configuration of the machines.
    pub options: HostOptions,
    /// The zone of each host with an initial role.
    pub zones: Vec<usize>,
    /// The number of hosts without an initial role, for later layouts.
    pub spare_hosts: usize,
    /// The number of gateways: the last hosts.
    pub gateways: usize,
    /// The replication factor.
    pub replication: u16,
    pub network: NetConditions,
    /// The parameters of the workload.
    pub workload: Workload,
    /// The number of clients.
    pub clients: u64,
    /// The number of additional clients that create and delete buckets.
    pub bucket_clients: u64,
    /// The total number of requests.
    pub ops: u64,
    /// The longest pause of a client between two requests.
    pub pause_max: Duration,
    /// One client in this many disconnects before its answer; 0 for none.
    pub disconnect_every: u64,
    /// One client in this many reads its answer slowly; 0 for none.
    pub slow_every: u64,
    /// The approximate time between two faults; zero for none at all.
    pub fault_every: Duration,
    /// The possible faults. Repetition makes a fault more frequent.
    pub faults: Vec<Disruption>,
    /// The faults of disks, which come on top of the others.
    pub disk_faults: Vec<DiskFault>,
    /// The disasters that follow, one after the other.
    pub disasters: Vec<Disaster>,
    /// The maximum error of wall clocks, in milliseconds.
    pub skew_ms: u64,
    /// The maximum time that a host stays down.
    pub downtime_max: Duration,
    /// The maximum number of hosts that are down or partitioned at a time.
    pub down_hosts_max: usize,
    /// If not zero, the run is of another kind, without clients and faults: it writes this many
    /// blocks into each partition, and applies a layout that moves some of them. See
    /// `rebalance::run`.
    pub fill_blocks: usize,
    /// Whether the run ends with a month of downtime and a full check. These cost as much as some
    /// hundred requests.
    pub ends_with_downtime: bool,
    /// Whether the operator runs the repairs that free unclaimed data. The checks against leaks
    /// need them.
    pub frees_unclaimed: bool,
    /// Whether the bucket encrypts its objects with the cluster's key.
    pub encrypts: bool,
    /// Whether idle machines are suspended for minutes at a time during a long wait.
    pub sleeps_long: bool,
    /// If not empty, an [operator](crate::operator) makes these moves, in place of the clients and
    /// faults.
    pub moves: Vec<Move>,
    /// If set, a [careful operator](crate::operator::careful) has this day, in place of the clients
    /// and faults.
    pub bad_day: Option<BadDay>,
    /// Whether the careful operator sometimes waits for a week before acting.
    pub waits_a_week: bool,
    /// The kinds of rounds of the [aimed clients](crate::stress::aimed), which work beside the
    /// others.
    pub(crate) aims: Vec<Aim>,
    /// The requests of either operator's client.
    pub operator_client: crate::operator::OperatorClient,
    /// Replaces the clients and faults.
    pub(crate) script: Option<ScriptFn>,
}

/// The kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disruption {
    Kill,
    PowerFailure,
    /// Some hosts are partitioned from the others.
    Partition,
    /// A host cannot reach another one, which can reach it.
    OneWayPartition,
    ConnectionReset,
    SlowLink,
    SlowDisk,
    DiskError,
    ClockSkew,
    /// A block's file is damaged.
    BitRot,
    Wipe,
    LayoutChange,
    /// A host's database is restored from a copy.
    RestoreBackup,
    /// A host is upgraded or downgraded. Only by [`RunPlan::enable_upgrade`].
    Upgrade,
}

impl Disruption {
    pub const ALL: [Self; 13] = [
        Self::Kill,
        Self::PowerFailure,
        Self::Partition,
        Self::OneWayPartition,
        Self::ConnectionReset,
        Self::SlowLink,
        Self::SlowDisk,
        Self::DiskError,
        Self::ClockSkew,
        Self::BitRot,
        Self::Wipe,
        Self::LayoutChange,
        Self::RestoreBackup,
    ];

    /// The name in scenarios.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::PowerFailure => "power",
            Self::Partition => "cut",
            Self::OneWayPartition => "one-way",
            Self::ConnectionReset => "reset",
            Self::SlowLink => "slow-link",
            Self::SlowDisk => "slow-disk",
            Self::DiskError => "disk",
            Self::ClockSkew => "skew",
            Self::BitRot => "rot",
            Self::Wipe => "wipe",
            Self::LayoutChange => "layout",
            Self::RestoreBackup => "put-back",
            Self::Upgrade => "upgrade",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|disruption| disruption.name() == name)
    }
}

/// See [`Workload::duplicate_every`].
const DUPLICATE_EVERY: u64 = 4;

// The remainders below exclude the seeds that scenarios had recorded before each feature existed,
// so that those seeds still reproduce their bugs.

/// Whether a seed restores databases.
fn restores_backups(seed: u64) -> bool {
    [6, 7, 11].contains(&(seed % 13))
}

/// Whether a seed's clients use conditional writes.
fn is_conditional(seed: u64) -> bool {
    [0, 9].contains(&(seed % 10))
}

/// Whether a seed's clients use tags.
fn has_tags(seed: u64) -> bool {
    [0, 9, 16].contains(&(seed % 17))
}

/// Whether a seed's bucket has versioning.
fn keeps_versions(seed: u64) -> bool {
    [10, 13, 17].contains(&(seed % 25))
}

/// Whether a seed's versions have legal holds.
fn has_holds(seed: u64) -> bool {
    keeps_versions(seed) && seed % 25 == 17
}

/// Whether a seed's clients increment a counter.
fn uses_counter(seed: u64) -> bool {
    [9, 21].contains(&(seed % 29))
}

/// Whether a seed's bucket reports its events.
fn emits_events(seed: u64) -> bool {
    [10, 11, 18].contains(&(seed % 19))
}

/// Whether a seed's buckets move to more shards.
fn has_resharding(seed: u64) -> bool {
    seed > 40 && seed % 11 == 9
}

/// Whether a seed's cluster is upgraded.
fn has_upgrade(seed: u64) -> bool {
    seed > 40 && [2, 14].contains(&(seed % 23))
}

/// Whether a seed's clients enable and suspend versioning.
fn has_null_versions(seed: u64) -> bool {
    seed > 40 && seed % 25 == 13
}

/// Whether a seed's bucket has lifecycle rules.
fn has_lifecycle(seed: u64) -> bool {
    seed > 40 && seed % 7 == 3
}

/// Whether a seed's clients send requests twice.
fn sends_twice(seed: u64) -> bool {
    seed > 40 && seed % 6 == 1
}

/// Whether a seed's zones have slow lines and relays.
fn has_household_lines(seed: u64) -> bool {
    seed > 40 && seed % 9 == 4
}

/// Whether a seed has a disaster at a start. Few do, because redb makes a run slow.
fn has_bad_start(seed: u64) -> bool {
    seed > 40 && [0, 1].contains(&(seed % 31))
}

/// Whether a seed without a scenario is a bad day of the careful operator.
pub(crate) fn has_bad_day(seed: u64) -> bool {
    seed > 40 && seed % 8 == 5
}

/// Whether a seed without a scenario has blocks of several pieces.
pub(crate) fn has_partial_reads(seed: u64) -> bool {
    seed > 40 && seed % 37 < 4
}

/// The disasters of a seed: none for three of four seeds, one or two for the others. One at a start
/// may follow.
fn choose_disasters(seed: u64) -> Vec<Disaster> {
    let mut rng = Rng::new(seed ^ 0x6469_7361_7374);
    let count = if rng.one_in(4) { rng.range(1, 2) } else { 0 };
    let mut disasters: Vec<_> = (0..count).map(|_| rng.pick(&Disaster::ALL[..15])).collect();
    disasters.extend(has_bad_start(seed).then(|| rng.pick(&Disaster::AT_START)));
    disasters
}

/// The number of clients that create and delete buckets.
fn count_bucket_clients(seed: u64) -> u64 {
    if [2, 6].contains(&(seed % 7)) { 3 } else { 0 }
}

impl RunPlan {
    /// The plan of a seed.
    pub fn from_seed(seed: u64, ops: u64) -> Self {
        let mut plan = Self::base_plan(seed, ops);
        if has_resharding(seed) {
            plan.enable_resharding(seed);
        }
        if has_upgrade(seed) {
            plan.enable_upgrade();
        }
        if has_null_versions(seed) {
            plan.toggle_versioning();
        }
        if has_household_lines(seed) {
            plan.use_household_lines(seed);
        }
        plan
    }

    /// Gives each zone a line of its own, and puts all but the first behind NAT.
    pub fn use_household_lines(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ 0x006c_696e_6573);
        self.network.uplink_rate = Some(rng.pick(&[1, 5, 20]) * 125_000);
        self.network.far_us = self.network.far_us.max(2_000);
        self.network.lines = (0..3).map(|zone| (zone, ZoneLine::draw(&mut rng))).collect();
        self.network.has_nat = true;
        if self.zones.iter().all(|zone| *zone == 0) {
            self.zones = (0..self.zones.len()).map(|host| host % 3).collect();
        }
    }

    /// Gives an operator three to five hosts, of which one, three or all have a role.
    pub fn enable_operator(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ 0x6f70_6572_6174);
        *self = Self { options: self.options.clone(), ..Self::base_plan(seed, 0) };
        let (members, spare) = rng.pick(&[(3, 0), (3, 0), (3, 1), (3, 2), (4, 0), (5, 0), (1, 2)]);
        let zones = rng.pick(&[2, 3, 3]);
        self.zones = (0..members).map(|host| host % zones).collect();
        self.spare_hosts = spare;
        self.gateways = 0;
        self.replication = if members == 1 { 1 } else { rng.pick(&[3, 3, 3, 3, 2]) };
        self.options.engine = Engine::Map;
        self.options.level = Level::CURRENT;
        self.options.config.resharding = None;
        self.disasters = Vec::new();
        self.moves = Move::choose_moves(&mut rng);
    }

    /// Lets disks fail, if the choice has any faults for this seed. They replace the other losses
    /// of data, with which they could destroy a last copy.
    pub fn enable_disk_faults(&mut self, seed: u64, choice: &DiskFaultChoice) {
        self.disk_faults = choice.list_faults(seed);
        if self.disk_faults.is_empty() {
            return;
        }
        let mut rng = Rng::new(seed ^ 0x6661_696c_696e);
        let losses = [Disruption::BitRot, Disruption::Wipe, Disruption::RestoreBackup];
        self.faults.retain(|fault| !losses.contains(fault));
        self.disasters.clear();
        self.options.has_failing_disks = true;
        self.options.data_dirs = Some(1 + rng.index(2));
        // redb is slow, so there are fewer requests. They last for minutes, because remedies take
        // that long.
        self.ops /= 2;
        self.pause_max = self.pause_max.max(Duration::from_millis(rng.pick(&[200, 2_000, 5_000])));
        self.fault_every = self.fault_every.max(self.pause_max * 2);
        // With two zones, one of them keeps old data.
        if rng.one_in(3) && self.network.lines.is_empty() {
            self.zones = (0..self.zones.len()).map(|host| host % 2).collect();
        }
    }

    /// Gives blocks several pieces, so that ranges and shrunk downloads load parts of them.
    pub fn enable_partial_reads(&mut self, seed: u64) {
        let block_size = Rng::new(seed ^ 0x7069_6563_6573).pick(&[20_000, 48 << 10, 70_000]);
        self.options.config.block_size = block_size;
        self.options.shrinks_downloads = true;
        self.workload.block_size = block_size.into();
        self.workload.blocks_max = self.workload.blocks_max.min(4);
        self.workload.small_only = false;
        self.workload.all_operations = true;
    }

    /// Lets clients enable and suspend versioning.
    pub fn toggle_versioning(&mut self) {
        self.workload.versions = true;
        self.workload.null_versions = true;
        self.workload.legal_holds = false;
    }

    /// Turns on every feature. Object lock excludes null versions, so a seed has one of them.
    pub fn enable_all_features(&mut self, seed: u64) {
        self.workload = Workload {
            all_operations: true,
            conditional: true,
            tags: true,
            versions: true,
            null_versions: false,
            legal_holds: true,
            uses_counter: true,
            events: true,
            lifecycle: true,
            duplicate_every: DUPLICATE_EVERY,
            ..self.workload
        };
        if seed.is_multiple_of(2) {
            self.toggle_versioning();
        }
        self.enable_resharding(seed);
    }

    /// Starts all hosts with the previous release, and upgrades them while clients and faults go
    /// on.
    pub fn enable_upgrade(&mut self) {
        self.options.level = Level::OLDEST_PEER;
        // About every third fault, so that most runs upgrade their last host before the faults end.
        self.faults.extend(vec![Disruption::Upgrade; 1 + self.faults.len() / 2]);
    }

    /// Lets every bucket with an object move to more shards, a few keys at a time, while clients
    /// and faults go on.
    pub fn enable_resharding(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ 0x7368_6172_6473);
        let config = &mut self.options.config;
        config.index_shards = rng.pick(&[1, 1, 3]);
        config.resharding = Some(Resharding {
            objects_min: 1,
            shards: 4,
            page_rows: rng.pick(&[1, 2, 64]),
            interval: Duration::from_millis(rng.pick(&[300, 1_000])),
        });
    }

    /// The plan of a seed, without resharding, upgrade, null versions and household lines.
    pub(crate) fn base_plan(seed: u64, ops: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x7377_6172_6d00);
        let replication = rng.pick(&[3, 3, 3, 3, 3, 3, 2, 1, 5]);
        let least = usize::from(replication);
        let storage = least + rng.index(3);
        let gateways = if rng.one_in(4) { 1 } else { 0 };
        let spare_hosts = if rng.one_in(3) { 1 } else { 0 };
        let zones = match rng.below(3) {
            0 => 1,
            1 => least.min(3),
            _ => storage,
        };
        let hosts = storage + gateways;
        let zones: Vec<usize> = (0..hosts).map(|host| host % zones).collect();
        let mut faults: Vec<Disruption> = Disruption::ALL
            .into_iter()
            .filter(|disruption| *disruption != Disruption::RestoreBackup && rng.one_in(2))
            .collect();
        faults.extend(restores_backups(seed).then_some(Disruption::RestoreBackup));
        let quiet = rng.one_in(10);
        let config = Config { sync: choose_sync_limits(seed), ..random_config(&mut rng) };
        let workload = Workload {
            keys: rng.pick(&[1, 3, 6, 12, 40]),
            repeat_every: rng.pick(&[0, 3, 10]),
            pool_size: rng.range(1, 3),
            blocks_max: rng.pick(&[2, 4, 8]),
            small_only: rng.one_in(3),
            block_size: u64::from(config.block_size),
            inline_max: u64::from(config.inline_max),
            all_operations: Rng::new(seed ^ 0x0061_6c6c).below(4) > 0,
            conditional: is_conditional(seed),
            tags: has_tags(seed),
            versions: keeps_versions(seed),
            null_versions: false,
            deletes_current_versions: false,
            uses_counter: uses_counter(seed),
            legal_holds: has_holds(seed),
            events: emits_events(seed),
            lifecycle: has_lifecycle(seed),
            duplicate_every: if sends_twice(seed) { DUPLICATE_EVERY } else { 0 },
        };
        let engine = if rng.one_in(24) { Engine::Redb } else { Engine::Map };
        let far_us = rng.pick(&[500, 2_000, 10_000, 50_000]);
        // Some runs are so long that tombstones from their start are collected before their end.
        let slow = Rng::new(seed ^ 0x736c_6f77).one_in(10);
        Self {
            options: HostOptions {
                config,
                engine,
                is_single_node: false,
                ..HostOptions::default()
            },
            zones,
            spare_hosts,
            gateways,
            replication,
            network: NetConditions {
                far_us,
                near_us: 200,
                late_every: rng.pick(&[0, 16, 200]),
                reset_every: rng.pick(&[0, 0, 200, 2_000]),
                ..NetConditions::default()
            },
            workload,
            clients: rng.range(3, 10),
            bucket_clients: count_bucket_clients(seed),
            ops,
            pause_max: Duration::from_millis(rng.pick(&[5, 30, 200]) * if slow { 100 } else { 1 }),
            disconnect_every: rng.pick(&[0, 12, 40]),
            slow_every: rng.pick(&[0, 0, 30]),
            fault_every: if quiet {
                Duration::ZERO
            } else {
                Duration::from_millis(rng.pick(&[300, 1_000, 4_000]) * if slow { 20 } else { 1 })
            },
            faults,
            disk_faults: Vec::new(),
            disasters: choose_disasters(seed),
            skew_ms: rng.pick(&[0, 50, 3_000, 60_000]),
            downtime_max: Duration::from_millis(rng.pick(&[500, 5_000, 30_000])),
            down_hosts_max: (least - 1).div_ceil(2).max(1) + rng.index(2),
            fill_blocks: 0,
            ends_with_downtime: rng.one_in(4),
            frees_unclaimed: true,
            encrypts: false,
            sleeps_long: false,
            moves: Vec::new(),
            bad_day: None,
            waits_a_week: false,
            aims: Vec::new(),
            operator_client: crate::operator::OperatorClient::Plain,
            script: None,
        }
    }

    /// Whether reads may miss the latest writes.
    pub fn is_degraded(&self) -> bool {
        self.options.config.consistency != Consistency::Consistent
    }

    /// Whether the bucket reports its events. Not where nodes lose their rows faster than events
    /// are delivered: no other node replaces an event.
    pub fn emits_events(&self) -> bool {
        let loses =
            |fault: &Disruption| matches!(fault, Disruption::Wipe | Disruption::RestoreBackup);
        let loses_rows = self.faults.iter().any(loses)
            || self.disk_faults.iter().any(|fault| fault.damages_database());
        self.workload.events && self.fill_blocks == 0 && !loses_rows
    }

    pub fn host_count(&self) -> usize {
        self.zones.len() + self.spare_hosts
    }

    /// Plants a fault.
    #[must_use]
    pub fn with_fault(mut self, fault: Option<PlantedFault>) -> Self {
        self.options.fault = fault;
        self
    }
}

/// With the usual limits, the few rows of a run would always fit into one page of hashes.
fn choose_sync_limits(seed: u64) -> SyncLimits {
    if seed > 40 && Rng::new(seed ^ 0x7379_6e63).one_in(3) {
        SyncLimits { leaf_rows: 2, page_rows: 2, waiting_bytes: 1000 }
    } else {
        SyncLimits::default()
    }
}

fn random_config(rng: &mut Rng) -> Config {
    // Small blocks, so that objects have many.
    let block_size = rng.pick(&[1 << 10, 4 << 10]);
    Config {
        block_size,
        // In half of the runs, pages end among tombstones.
        list_skips_max: if block_size == 1 << 10 { 2 } else { Config::default().list_skips_max },
        inline_max: rng.pick(&[64, 512]),
        part_min: 1,
        index_shards: rng.pick(&[1, 4, 16]),
        resharding: None,
        // Only runs that check snapshots pay for them.
        tuning: mews_core::view::Tuning { daily_snapshot: false, ..Default::default() },
        compression: rng.pick(&[None, None, Some(1)]),
        // Longer than a slow client takes for an object.
        block_delay: Duration::from_secs(rng.pick(&[30, 60])),
        // A write may be a minute old when it arrives, and the clocks at both ends may be a minute
        // off. Tombstones must outlive that, as they do with their usual life of a day.
        tombstone_delay: Duration::from_secs(rng.pick(&[300, 600])),
        // Clients go on with their uploads after disasters that take weeks.
        upload_idle_max: None,
        ..Config::default()
    }
}
