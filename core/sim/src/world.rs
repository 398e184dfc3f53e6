//! Virtual time, with one queue of events for all hosts and the network between them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use mews_core::time::{Instant, Timestamp};

use crate::{
    drop_check::{DropCheck, Removal},
    host::{self, ClientEvent},
    net::{self, NetOutput},
    operator::LastCopies,
    rng::Rng,
    trace::Trace,
};

/// The start of virtual time: 2025-06-15.
const EPOCH_MS: u64 = 1_750_000_000_000;

pub enum WorldEvent {
    /// An event in the process on this host. Removed when the process ends.
    Host(usize, host::HostEvent),
    Net(net::NetEvent),
    /// A requested wake-up.
    Wake(u64),
}

/// Counts of the events and faults of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunStats {
    pub effects: u64,
    /// Transactions.
    pub commits: u64,
    /// Clients that disconnected.
    pub disconnects: u64,
    pub kills: u64,
    pub power_failures: u64,
    /// Messages between nodes.
    pub messages: u64,
    /// Broken connections between nodes.
    pub resets: u64,
    /// Connections through a relay.
    pub relayed: u64,
    /// Network partitions.
    pub partitions: u64,
    /// Links and disks that became slow.
    pub slowdowns: u64,
    /// Failed disk operations.
    pub disk_errors: u64,
    /// Damaged block files.
    pub corruptions: u64,
    /// Disks that hung, vanished or failed as a whole for a while.
    pub outages: u64,
    /// Damaged pages of databases.
    pub bad_pages: u64,
    /// Data directories that were replaced by an incomplete copy.
    pub partial_copies: u64,
    pub salvages: u64,
    pub snapshots: u64,
    /// Objects that were exported from daily snapshots.
    pub exports: u64,
    /// Nodes that lost all their disks.
    pub wipes: u64,
    /// Databases that were restored from a copy.
    pub restores: u64,
    /// Single losses of a database or a data disk, and hosts rolled back.
    pub losses: u64,
    /// Hosts that were off for days.
    pub absences: u64,
    /// Clocks that were set wrong.
    pub skews: u64,
    pub layouts: u64,
    /// Live data that was dropped on purpose during a recovery.
    pub wrong_drops: u64,
    /// Writes and deletions that only nodes which were declared lost had.
    pub stranded_writes: u64,
    /// Hosts that got another release.
    pub upgrades: u64,
    /// Buckets that had moved to more shards when the faults ended.
    pub reshards: u64,
    /// Answers with a temporary error.
    pub unavailable: u64,
    /// Searches for leftovers before the operator's repairs, and their findings.
    pub leak_checks: u64,
    pub unclaimed_rows: u64,
    pub quarantined_files: u64,
}

impl RunStats {
    /// Whether a machine, a line, a disk or a clock has failed. A client that disconnects is no
    /// fault.
    pub(crate) fn has_faults(&self) -> bool {
        let machines = self.kills + self.power_failures + self.wipes + self.restores + self.losses;
        let lines = self.resets + self.partitions + self.slowdowns;
        let disks = self.disk_errors + self.corruptions + self.outages + self.bad_pages;
        machines + lines + disks + self.skews > 0
    }
}

impl std::ops::AddAssign for RunStats {
    fn add_assign(&mut self, more: Self) {
        self.effects += more.effects;
        self.commits += more.commits;
        self.disconnects += more.disconnects;
        self.kills += more.kills;
        self.power_failures += more.power_failures;
        self.messages += more.messages;
        self.resets += more.resets;
        self.relayed += more.relayed;
        self.partitions += more.partitions;
        self.slowdowns += more.slowdowns;
        self.disk_errors += more.disk_errors;
        self.corruptions += more.corruptions;
        self.outages += more.outages;
        self.bad_pages += more.bad_pages;
        self.partial_copies += more.partial_copies;
        self.salvages += more.salvages;
        self.snapshots += more.snapshots;
        self.exports += more.exports;
        self.wipes += more.wipes;
        self.restores += more.restores;
        self.losses += more.losses;
        self.absences += more.absences;
        self.skews += more.skews;
        self.layouts += more.layouts;
        self.wrong_drops += more.wrong_drops;
        self.stranded_writes += more.stranded_writes;
        self.upgrades += more.upgrades;
        self.reshards += more.reshards;
        self.unavailable += more.unavailable;
        self.leak_checks += more.leak_checks;
        self.unclaimed_rows += more.unclaimed_rows;
        self.quarantined_files += more.quarantined_files;
    }
}

/// Virtual time, and the state shared by all hosts.
pub struct World {
    pub now: Instant,
    pub trace: Trace,
    pub rng: Rng,
    pub stats: RunStats,
    pub client_events: VecDeque<ClientEvent>,
    /// The hosts' output to the network.
    pub net_output: VecDeque<NetOutput>,
    /// The events that a webhook has received: the IDs of the requests that have caused them.
    pub(crate) webhook_events: BTreeSet<String>,
    /// The alerts and heartbeats that have arrived.
    pub(crate) alerts: Vec<mews_core::alert::Delivery>,
    /// The hosts whose alerts do not arrive.
    pub(crate) offline_hosts: Vec<usize>,
    /// The orders that the certificate authority refuses before it issues again. With `None`, it
    /// never issues a certificate.
    pub(crate) refused_orders: Option<u32>,
    pub(crate) issued_certificates: u32,
    /// The deletions since the last check, each with its host.
    pub(crate) removals: Vec<(usize, Removal)>,
    pub(crate) drop_check: DropCheck,
    pub(crate) last_copies: LastCopies,
    /// Two partitioned sides acknowledge writes independently, so a quorum of one does not know
    /// what the other has replaced.
    pub(crate) is_split_brain: bool,
    /// Effects take no time, and each message takes exactly its latency. Time then counts round
    /// trips.
    pub(crate) has_exact_timing: bool,
    /// The time that each transaction adds, as on a hard disk.
    pub(crate) flush_time: Duration,
    /// A banned host that no other one may admit.
    pub(crate) thief: Option<usize>,
    /// When the network has last broken a connection.
    pub(crate) last_reset: Option<Instant>,
    /// Errors: data that was dropped without proof.
    pub errors: Vec<String>,
    /// Boxed, because the map moves its values.
    events: BTreeMap<(Instant, u64), Box<WorldEvent>>,
    next_event: u64,
    event_count: u64,
}

impl World {
    /// The start of virtual time.
    pub fn new(rng: Rng, keep_trace: bool) -> Self {
        Self {
            now: Instant(0),
            trace: Trace::new(keep_trace),
            rng,
            stats: RunStats::default(),
            client_events: VecDeque::new(),
            net_output: VecDeque::new(),
            webhook_events: BTreeSet::new(),
            alerts: Vec::new(),
            offline_hosts: Vec::new(),
            refused_orders: None,
            issued_certificates: 0,
            removals: Vec::new(),
            drop_check: DropCheck::default(),
            last_copies: LastCopies::default(),
            is_split_brain: false,
            has_exact_timing: false,
            flush_time: Duration::ZERO,
            thief: None,
            last_reset: None,
            errors: Vec::new(),
            events: BTreeMap::new(),
            next_event: 0,
            event_count: 0,
        }
    }

    /// True time, as used by clients.
    pub fn true_time(&self) -> Timestamp {
        Timestamp(EPOCH_MS + self.now.0 / 1_000_000)
    }

    /// Schedules an event after this time.
    pub fn schedule(&mut self, wait: Duration, event: WorldEvent) {
        let at = self.now.after(wait);
        self.events.insert((at, self.next_event), Box::new(event));
        self.next_event += 1;
    }

    /// Takes the next event, and advances the time to it.
    pub fn pop_event(&mut self) -> Option<WorldEvent> {
        let ((at, _), event) = self.events.pop_first()?;
        self.now = self.now.max(at);
        self.event_count += 1;
        Some(*event)
    }

    /// Removes all scheduled events of a host's process.
    pub fn drop_host_events(&mut self, host: usize) {
        self.events.retain(|_, event| !matches!(**event, WorldEvent::Host(of, _) if of == host));
    }

    /// The number of handled events. Each is a possible place for a crash.
    pub fn event_count(&self) -> u64 {
        self.event_count
    }

    pub fn next_event_at(&self) -> Option<Instant> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// A random duration: usually short, sometimes long enough for all other events to overtake it.
    pub fn random_delay(&mut self) -> Duration {
        if self.has_exact_timing {
            return Duration::ZERO;
        }
        let micros = match self.rng.below(16) {
            0..4 => 1,
            4..15 => 50 + self.rng.below(3_000),
            _ => 5_000 + self.rng.below(200_000),
        };
        Duration::from_micros(micros)
    }
}
