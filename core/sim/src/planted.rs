//! Plants faults to test the checkers: a checker that never fails checks nothing.
//!
//! The faults that prove each checker:
//!
//! | checker | where | proven by |
//! |---|---|---|
//! | each key is linearizable, and each write takes effect once | `KeyHistory::find_violations` | quorum-of-one, recovering, starts, outdated, read-repair, copy-place, freeze |
//! | no acknowledged change of tags lost | `TagHistory::find_violations` | marks |
//! | no acknowledged object lost, nothing broken | `Stress::read_all` | fencing |
//! | no resurrection | `KeyHistory::find_violations` | early-forget |
//! | replicas equal, byte for byte | `agree::check_convergence` | sync |
//! | references equal to blocks | `check_references`, `check_local_state` | references, fetch |
//! | counters equal to a recount | `check_counters` | counters |
//! | each acknowledged write has an event | `Stress::check_events` | deliveries |
//! | a node of the previous release gets no newer encoding | `level_check` | levels |
//! | a healthy cluster has all copies | `copies::check_copies` | health |
//! | one bucket per name; its deletion loses no object | `name_history::find_order` | promises, seal |
//!
//! Bugs that have lost acknowledged data, and the faults that reproduce them:
//!
//! | bug | caught with |
//! |---|---|
//! | a wrong or empty database made every block an orphan | orphans |
//! | an old intent that came back dropped the data of a live object | old-intents |
//! | data was deleted after asking only one replica | proofs |
//! | writes acknowledged by a partitioned quorum were lost with its removal | hand-over |
//! | a copy of an object onto itself undid a concurrent write | copy-place |
//! | two clients created a bucket with the same name | promises, and `tests/simulations/first_start.rs` |
//! | a superseded write was written again over a later one | superseded |
//! | a read gave a row older than an acknowledged one | replaced, read-repair |
//! | a read brought a deleted object back | collected, early-forget |
//! | a layout change ended before its blocks had moved | offload, fetch |
//! | a replaced data disk stayed empty | fetch, and `losses-one-after-another.txt` |
//! | a copy was acknowledged while only one replica had its blocks | copied-blocks |
//! | a file system ignored the sync of block files | file-sync, directory-sync |
//! | a flipped bit in a small object was served | checksums |
//! | a restored database served reads although it lacked rows | starts, recovering |
//!
//! The time that reads take is not simulated. So the core's own tests cover large buckets that never converged
//! (`job/tests/sync.rs`).

use crate::{
    disaster::Disaster,
    fault::Fault,
    race,
    scenario::Fixed,
    scripts::{self, Script},
    stress,
    workload::{self, Scenario},
};

/// The maximum number of seeds to try for each fault.
const SEEDS: u64 = 40;

#[derive(Clone, Debug)]
pub struct Caught {
    pub seed: u64,
    /// The first error found.
    pub by: String,
}

/// A fault, and the setting in which a checker must catch it.
#[derive(Clone, Copy, Debug)]
pub struct Planted {
    pub fault: Fault,
    setting: Setting,
}

#[derive(Clone, Copy, Debug)]
enum Setting {
    /// A single node.
    Alone,
    /// A cluster with these lines of a scenario. The seed chooses the rest.
    Cluster(&'static [(&'static str, &'static str)]),
    /// A cluster without other faults before this disaster.
    Struck(Disaster, &'static [(&'static str, &'static str)]),
    /// A cluster in which a script forces the necessary coincidence.
    Scripted(Script),
}

const fn alone(fault: Fault) -> Planted {
    Planted { fault, setting: Setting::Alone }
}

const fn cluster(fault: Fault, lines: &'static [(&'static str, &'static str)]) -> Planted {
    Planted { fault, setting: Setting::Cluster(lines) }
}

const fn struck(
    fault: Fault,
    by: Disaster,
    lines: &'static [(&'static str, &'static str)],
) -> Planted {
    Planted { fault, setting: Setting::Struck(by, lines) }
}

const fn scripted(fault: Fault, script: Script) -> Planted {
    Planted { fault, setting: Setting::Scripted(script) }
}

/// Every fault, in every setting in which it must be caught.
pub const ALL: [Planted; 51] = [
    alone(Fault::DatabaseSync),
    alone(Fault::JournalSync),
    alone(Fault::FileSync),
    alone(Fault::DirectorySync),
    alone(Fault::EarlyAnswer),
    alone(Fault::EarlyBlockAnswer),
    alone(Fault::RowsBeforeFile),
    alone(Fault::Pin),
    alone(Fault::BlockDelay),
    alone(Fault::Guards),
    alone(Fault::References),
    alone(Fault::Tombstones),
    alone(Fault::Intents),
    alone(Fault::Payloads),
    alone(Fault::StaleReads),
    alone(Fault::Counters),
    alone(Fault::Queue),
    alone(Fault::CopyPlace),
    cluster(Fault::QuorumOfOne, &[("faults", "cut, kill"), ("night", "no")]),
    cluster(Fault::EarlyAnswer, &[("faults", "power"), ("night", "no")]),
    cluster(Fault::Sync, &[("faults", "kill"), ("night", "no")]),
    cluster(Fault::EarlyForget, &[("faults", "kill"), ("keys", "3"), ("night", "no")]),
    cluster(Fault::Fetch, &[("faults", "kill"), ("small_only", "no"), ("night", "yes")]),
    scripted(Fault::Fencing, scripts::NAMED_TOO_LATE),
    cluster(
        Fault::Seal,
        &[("faults", "kill"), ("founders", "6"), ("clients", "1"), ("night", "no")],
    ),
    // Two clients must create the same bucket at the same moment, and their messages must cross.
    cluster(
        Fault::Promises,
        &[
            ("faults", "kill"),
            ("founders", "16"),
            ("clients", "1"),
            ("pause_ms", "5"),
            ("late_every", "4"),
            ("night", "no"),
        ],
    ),
    cluster(Fault::Claims, CLAIMED),
    cluster(
        Fault::ReadRepair,
        &[
            ("faults", "cut, kill, one-way"),
            ("ops", "400"),
            ("keys", "1"),
            ("small_only", "yes"),
            ("clients", "10"),
            ("pause_ms", "5"),
            ("all_operations", "no"),
            ("late_every", "2"),
            ("far_us", "10000"),
            ("zones", "3"),
            ("night", "no"),
        ],
    ),
    scripted(Fault::Outdated, scripts::SLEPT_THROUGH_A_CHANGE),
    scripted(Fault::Offload, scripts::SLOW_TO_FETCH),
    // Recoveries are short, so this needs a slow network and many clients.
    cluster(
        Fault::Recovering,
        &[
            ("faults", "wipe, kill, kill"),
            ("fault_every_ms", "400"),
            ("down_ms", "400"),
            ("ops", "600"),
            ("keys", "40"),
            ("small_only", "yes"),
            ("clients", "10"),
            ("pause_ms", "20"),
            ("all_operations", "no"),
            ("far_us", "50000"),
            ("zones", "3"),
            ("night", "no"),
        ],
    ),
    cluster(
        Fault::Starts,
        &[
            ("faults", "put-back, kill"),
            ("fault_every_ms", "150"),
            ("down_ms", "150"),
            ("ops", "300"),
            ("keys", "40"),
            ("small_only", "yes"),
            ("night", "no"),
        ],
    ),
    cluster(
        Fault::Starts,
        &[
            ("disasters", "old-restore"),
            ("faults", ""),
            ("ops", "60"),
            ("keys", "6"),
            ("small_only", "yes"),
            ("night", "no"),
        ],
    ),
    cluster(
        Fault::CopyPlace,
        &[("faults", "kill"), ("keys", "1"), ("all_operations", "yes"), ("night", "no")],
    ),
    cluster(Fault::Marks, MARKED),
    cluster(Fault::Versions, VERSIONED),
    cluster(Fault::DeletedVersions, VERSIONED),
    cluster(
        Fault::Locks,
        &[("faults", ""), ("versions", "yes"), ("holds", "yes"), ("tags", "no"), ("keys", "3")],
    ),
    cluster(Fault::Superseded, CONTEST),
    cluster(Fault::Replaced, CONTEST),
    scripted(Fault::Collected, scripts::REVIVED_BY_A_READ),
    struck(
        Fault::Orphans,
        Disaster::WrongDatabase,
        &[("replication", "1"), ("hosts", "1"), ("small_only", "no")],
    ),
    scripted(Fault::OldIntents, scripts::OLD_INTENT),
    cluster(
        Fault::Proofs,
        &[
            ("faults", "cut, kill"),
            ("small_only", "no"),
            ("night", "no"),
            ("versions", "no"),
            ("ops", "1000"),
        ],
    ),
    scripted(Fault::HandOver, scripts::LEFT_OUT_AND_ALIVE),
    scripted(Fault::CopiedBlocks, scripts::COPIED_FROM_ONE_FILE),
    struck(Fault::Checksums, Disaster::RowRot, &[("small_only", "yes")]),
    cluster(Fault::Deliveries, &[("faults", "kill"), ("events", "yes"), ("night", "no")]),
    cluster(
        Fault::Freeze,
        &[
            ("reshard", "yes"),
            ("faults", ""),
            ("pause_ms", "5"),
            ("clients", "10"),
            ("keys", "3"),
            ("ops", "400"),
            ("night", "no"),
        ],
    ),
    cluster(Fault::Levels, &[("faults", ""), ("upgrade", "yes"), ("night", "no")]),
    cluster(
        Fault::Health,
        &[
            ("faults", "cut, disk, wipe"),
            ("small_only", "no"),
            ("down_ms", "30000"),
            ("night", "no"),
        ],
    ),
];

/// Many clients create and delete one object concurrently.
const CLAIMED: &[(&str, &str)] = &[
    ("faults", ""),
    ("conditional", "yes"),
    ("ops", "300"),
    ("clients", "10"),
    ("pause_ms", "5"),
    ("keys", "1"),
    ("all_operations", "no"),
    ("leave_every", "0"),
    ("far_us", "10000"),
    ("zones", "3"),
    ("night", "no"),
];

/// Clients overwrite a few objects and delete older versions.
const VERSIONED: &[(&str, &str)] =
    &[("faults", ""), ("versions", "yes"), ("tags", "no"), ("keys", "3"), ("small_only", "yes")];

/// A few clients tag one object and copy it onto itself concurrently.
const MARKED: &[(&str, &str)] = &[
    ("faults", ""),
    ("tags", "yes"),
    ("conditional", "no"),
    ("ops", "500"),
    ("clients", "3"),
    ("pause_ms", "50"),
    ("keys", "1"),
    ("all_operations", "yes"),
    ("small_only", "yes"),
    ("leave_every", "0"),
    ("far_us", "50000"),
    ("zones", "3"),
    ("reset_every", "0"),
    ("night", "no"),
];

/// Many clients write and read one key concurrently. Clocks differ, and the network is slow and loses connections.
const CONTEST: &[(&str, &str)] = &[
    ("faults", "skew, one-way"),
    ("fault_every_ms", "100"),
    ("skew_ms", "50"),
    ("ops", "300"),
    ("clients", "10"),
    ("pause_ms", "5"),
    ("keys", "1"),
    ("all_operations", "no"),
    ("small_only", "yes"),
    ("leave_every", "0"),
    ("late_every", "2"),
    ("far_us", "10000"),
    ("zones", "3"),
    ("reset_every", "0"),
    ("night", "no"),
];

impl Planted {
    /// The setting, in words.
    pub fn place(&self) -> &'static str {
        match self.setting {
            Setting::Alone => "alone",
            Setting::Cluster(_) | Setting::Struck(..) | Setting::Scripted(_) => "cluster",
        }
    }

    /// Plants the fault and runs seeds until a checker finds an error that does not occur without the fault. `None` if
    /// none does.
    pub fn catch(&self) -> Option<Caught> {
        (1..=SEEDS).find_map(|seed| {
            let by = self.wrong(seed, Some(self.fault))?;
            self.wrong(seed, None).is_none().then_some(Caught { seed, by })
        })
    }

    /// The errors of a seed, with the fault and without it.
    pub fn about(&self, seed: u64) -> String {
        let [with, without] = [Some(self.fault), None].map(|fault| self.wrong(seed, fault));
        let text = |wrong: Option<String>| wrong.unwrap_or_else(|| "nothing".to_owned());
        format!("{} is wrong, and without it {}", text(with), text(without))
    }

    /// The first error in a run.
    fn wrong(&self, seed: u64, fault: Option<Fault>) -> Option<String> {
        match self.setting {
            Setting::Alone => alone_with(seed, self.fault, fault),
            Setting::Scripted(script) => scripts::play(script, seed, fault),
            Setting::Cluster(lines) => run(&with(small(), lines), seed, fault),
            Setting::Struck(by, lines) => {
                let quiet = with(small(), QUIET).with("disasters", by.name());
                run(&with(quiet, lines), seed, fault)
            }
        }
    }
}

const QUIET: &[(&str, &str)] = &[
    ("ops", "40"),
    ("faults", ""),
    ("leave_every", "0"),
    ("reset_every", "0"),
    ("late_every", "0"),
    ("night", "no"),
];

fn with(fixed: Fixed, lines: &[(&str, &str)]) -> Fixed {
    lines.iter().fold(fixed, |all, (name, value)| all.with(name, value))
}

/// The first error in a run of a cluster.
fn run(fixed: &Fixed, seed: u64, fault: Option<Fault>) -> Option<String> {
    match fixed.plan(seed) {
        Ok(plan) => stress::run(seed, &plan.with(fault)).wrong.into_iter().next(),
        Err(error) => panic!("a scenario of this file: {error}"),
    }
}

/// A cluster of three nodes with a small workload.
fn small() -> Fixed {
    let lines = [
        ("ops", "150"),
        ("replication", "3"),
        ("hosts", "3"),
        ("gateways", "0"),
        ("spare", "0"),
        ("founders", "0"),
        ("tags", "no"),
        ("fault_every_ms", "500"),
        ("down_ms", "2000"),
        ("disasters", ""),
    ];
    with(Fixed::default(), &lines)
}

/// Most faults show in any run. Some need rare events to happen often.
fn alone_with(seed: u64, shown: Fault, fault: Option<Fault>) -> Option<String> {
    let mut scenario = Scenario { ops: 120, ..Scenario::default() };
    scenario.options.fault = fault;
    if shown == Fault::Pin {
        // Needs a coincidence within milliseconds, so the test forces it.
        return race::reaped_and_written(seed, &scenario.options).err();
    }
    if shown == Fault::BlockDelay {
        scenario = Scenario { ops: 300, keys: 2, crash_every: 0, slow_every: 2, ..scenario };
    }
    if shown == Fault::Guards {
        return race::aborted_when_complete(seed, &scenario.options).err();
    }
    if shown == Fault::CopyPlace {
        scenario = Scenario { keys: 1, crash_every: 0, ..scenario };
    }
    workload::run(seed, &scenario).wrong.into_iter().next()
}
