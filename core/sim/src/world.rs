//! Virtual time, with one queue of events for all hosts and the network between them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use mews_core::time::{Instant, Timestamp};

use crate::{
    host::{self, Happened},
    net::{self, Out},
    proof::Listed,
    rng::Rng,
    trace::Trace,
};

/// The start of virtual time: 2025-06-15.
const EPOCH: u64 = 1_750_000_000_000;

pub enum Event {
    /// An event in the process on this host. Removed when the process ends.
    Host(usize, host::Event),
    Net(net::Event),
    /// A requested wake-up.
    Wake(u64),
}

/// Counts of the events and faults of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Met {
    pub effects: u64,
    /// Transactions.
    pub commits: u64,
    /// Clients that disconnected.
    pub gone: u64,
    pub kills: u64,
    pub power: u64,
    /// Messages between nodes.
    pub messages: u64,
    /// Broken connections between nodes.
    pub resets: u64,
    /// Connections through a relay.
    pub relayed: u64,
    /// Network partitions.
    pub partitions: u64,
    /// Links and disks that became slow.
    pub slow: u64,
    /// Failed disk operations.
    pub disk: u64,
    /// Damaged block files.
    pub rot: u64,
    /// Nodes that lost all their disks.
    pub wipes: u64,
    /// Databases that were restored from a copy.
    pub put_back: u64,
    /// Single losses of a database or a data disk, and hosts rolled back.
    pub losses: u64,
    /// Hosts that were off for days.
    pub absences: u64,
    /// Clocks that were set wrong.
    pub skews: u64,
    pub layouts: u64,
    /// Hosts that got another release.
    pub upgrades: u64,
    /// Buckets that had moved to more shards when the faults ended.
    pub moves: u64,
    /// Answers with a temporary error.
    pub unavailable: u64,
}

impl std::ops::AddAssign for Met {
    fn add_assign(&mut self, more: Self) {
        self.effects += more.effects;
        self.commits += more.commits;
        self.gone += more.gone;
        self.kills += more.kills;
        self.power += more.power;
        self.messages += more.messages;
        self.resets += more.resets;
        self.relayed += more.relayed;
        self.partitions += more.partitions;
        self.slow += more.slow;
        self.disk += more.disk;
        self.rot += more.rot;
        self.wipes += more.wipes;
        self.put_back += more.put_back;
        self.losses += more.losses;
        self.absences += more.absences;
        self.skews += more.skews;
        self.layouts += more.layouts;
        self.upgrades += more.upgrades;
        self.moves += more.moves;
        self.unavailable += more.unavailable;
    }
}

/// Virtual time, and the state shared by all hosts.
pub struct World {
    pub now: Instant,
    pub trace: Trace,
    pub rng: Rng,
    pub met: Met,
    pub happened: VecDeque<Happened>,
    /// The hosts' output to the network.
    pub out: VecDeque<Out>,
    /// The events that a webhook has received: the IDs of the requests that have caused them.
    pub(crate) notified: BTreeSet<String>,
    /// Data dropped since the last check, each with its host.
    pub(crate) dropped: Vec<(usize, Listed)>,
    /// Two partitioned sides acknowledge writes independently, so a quorum of one does not know what the other has
    /// replaced.
    pub(crate) split: bool,
    /// Errors: data that was dropped without proof.
    pub wrong: Vec<String>,
    /// Boxed, because the map moves its values.
    events: BTreeMap<(Instant, u64), Box<Event>>,
    next_event: u64,
    handled: u64,
}

impl World {
    /// The start of virtual time.
    pub fn new(rng: Rng, keep_trace: bool) -> Self {
        Self {
            now: Instant(0),
            trace: Trace::new(keep_trace),
            rng,
            met: Met::default(),
            happened: VecDeque::new(),
            out: VecDeque::new(),
            notified: BTreeSet::new(),
            dropped: Vec::new(),
            split: false,
            wrong: Vec::new(),
            events: BTreeMap::new(),
            next_event: 0,
            handled: 0,
        }
    }

    /// True time, as used by clients.
    pub fn true_time(&self) -> Timestamp {
        Timestamp(EPOCH + self.now.0 / 1_000_000)
    }

    /// Schedules an event after this time.
    pub fn schedule(&mut self, wait: Duration, event: Event) {
        let at = self.now.after(wait);
        self.events.insert((at, self.next_event), Box::new(event));
        self.next_event += 1;
    }

    /// Takes the next event, and advances the time to it.
    pub fn pop(&mut self) -> Option<Event> {
        let ((at, _), event) = self.events.pop_first()?;
        self.now = self.now.max(at);
        self.handled += 1;
        Some(*event)
    }

    /// Removes all scheduled events of a host's process.
    pub fn forget(&mut self, host: usize) {
        self.events.retain(|_, event| !matches!(**event, Event::Host(of, _) if of == host));
    }

    /// The number of handled events. Each is a possible place for a crash.
    pub fn handled(&self) -> u64 {
        self.handled
    }

    pub fn next_at(&self) -> Option<Instant> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// A random duration: usually short, sometimes long enough for all other events to overtake it.
    pub fn delay(&mut self) -> Duration {
        let micros = match self.rng.below(16) {
            0..4 => 1,
            4..15 => 50 + self.rng.below(3_000),
            _ => 5_000 + self.rng.below(200_000),
        };
        Duration::from_micros(micros)
    }
}
