//! Plants faults to test the checkers: a checker that never fails checks nothing.
//!
//! The faults that prove each checker:
//!
//! | checker | where | proven by |
//! |---|---|---|
//! | each key is linearizable, and each write takes effect once | `KeyTimeline::find_violations` | quorum-of-one, recovering, starts, outdated, read-repair, copy-place, freeze |
//! | a write that was refused before sending is never read | `host::isolation`, `KeyTimeline::find_violations` | hidden-isolation |
//! | no acknowledged change of tags lost | `TagTimeline::find_violations` | marks |
//! | no acknowledged object lost, nothing broken | `Stress::read_all` | fencing |
//! | no resurrection | `KeyTimeline::find_violations` | early-forget |
//! | replicas equal, byte for byte | `convergence::check_convergence` | sync |
//! | no data is dropped while a write quorum names it | `drop_check` | twin-version, used-part, hidden-completion, old-intents, old-drops |
//! | a purge deletes nothing while a node has the block | `stress::aimed` | denied-block |
//! | references equal to blocks | `check_references`, `check_local_state` | references, fetch |
//! | counters equal to a recount | `check_counters` | counters |
//! | each acknowledged write has an event | `Stress::check_events` | deliveries |
//! | two releases stay apart while the level is outdated | `scripts::upgrades` | levels |
//! | a promotion hides no acknowledged conditional write | `stacks` | blind-promotion |
//! | a banned node gets no row | `scripts::theft` | forgotten-ban, hearing |
//! | no side of a cut serves a key whose deletion was confirmed | `scripts::revocations` | cut-off-keys |
//! | a healthy cluster has all copies | `copies::check_copies` | health |
//! | the status claims only copies that exist | `Stress::check_copy_claims` | copies |
//! | [`KEEPS_LAST_COPY`] | `operator::last_copies` | origin, blind-searches |
//! | [`KEEPS_FILES_IN_DOUBT`] | `drop_check::wrong_drops` | no-pause |
//! | [`NAMES_RETURNED_WRITES`] | `operator::stranded` | hand-over |
//! | [`STAYS_DELETED`] | `operator::deletions` | tombstones |
//! | [`CONVERGES_AFTER_REMEDIES`] | `operator::ending` | sync |
//! | [`KEEPS_REFERENCES`] | `reference_check` | restoration |
//! | [`REACHES_THE_GOAL`] | `operator::careful` | forgotten-copies |
//! | [`ADVISED_AGAIN`] | `operator::careful` | idle-remedy |
//! | [`NAMES_ITS_LOSSES`] | `operator::careful` | silent-loss |
//! | [`KEEPS_PROMISES`] | `operator::careful::promises` | assumed-survival |
//! | [`NAMES_FAILURES`] | `operator::careful::promises` | hidden-full-disk |
//! | [`DOES_NO_HARM`] | `operator::careful::promises` | unchecked-change, forgotten-relay |
//! | one bucket per name; its deletion loses no object | `bucket_timeline::find_order` | promises, seal |
//! | [`KEEPS_READABLE`] | `Host::check_salvage`, `Host::check_removal` | empty-salvage, unverified-snapshot |
//! | [`EXPORTS_WHOLE`] | `host::offers` | early-release |
//! | [`FITS_WITH_HOLDS`] | `scripts::holds` | endless-hold |
//! | [`FREES_HELD_BLOCKS`] | `stress::holds` | endless-hold |
//! | [`UNDO_RETURNS`] | `scripts::undo` | stale-snapshot, stale-trash, silent-gap, redated-deletion, ignored-as-deleted |
//! | [`UNDO_HAS_A_START`] | `scripts::undo` | silent-rotation |
//! | [`UNDO_HAS_AN_END`] | `scripts::undo` | ignored-until |
//! | [`UNDO_COUNTS_OVERWRITES`] | `scripts::undo` | short-sighted-trash |
//! | [`UNDO_RECOVERS_FROM_ATTACKS`] | `scripts::undo` | ignored-overwrite |
//! | [`UNDO_HAS_NO_GAP`] | `scripts::undo` | needless-gap |
//! | [`BOUNDS_TRASH`] | `stress::trash` | stubborn-trash |
//! | [`UNDO_KEEPS_WRITES`] | `scripts::undo` | late-undo, flooded-snapshot |
//! | [`UNDO_GIVES_NO_ACCESS`] | `scripts::undo` | forged-audience |
//! | [`BECOMES_WHOLE`] | `Stress::wait_until_whole` | endless-wait |
//! | [`COUNTS_ON_EVIDENCE`] | `Stress::find_false_claim`, `Stress::check_copied_dir` | unchecked-copy |
//!
//! Bugs that have lost acknowledged data, and the faults that reproduce them:
//!
//! | bug | caught with |
//! |---|---|
//! | a wrong or empty database made every block an orphan | orphans |
//! | an old intent that came back dropped the data of a live object | old-intents |
//! | data was deleted after asking only one replica | proofs |
//! | writes acknowledged by a partitioned quorum were lost with its removal | hand-over |
//! | a node that was cut off took the cluster from the others | fork |
//! | a copy of an object onto itself undid a concurrent write | copy-place |
//! | two clients created a bucket with the same name | promises, and `tests/simulations/first_start.rs` |
//! | a superseded write was written again over a later one | superseded |
//! | a read gave a row older than an acknowledged one | replaced, read-repair |
//! | a read brought a deleted object back | collected, early-forget |
//! | a layout change ended before its blocks had moved | offload, fetch |
//! | a replaced data disk stayed empty | fetch, and `losses-one-after-another.txt` |
//! | a copy was acknowledged while only one replica had its blocks | copied-blocks |
//! | the loss of the primary zone also lost old data | kept |
//! | a snapshot that was restored into a new cluster lost its objects | origin |
//! | after a growth, the repair removed a damaged reference, and with it the only block | rotten-row |
//! | a file system ignored the sync of block files | file-sync, directory-sync |
//! | a flipped bit in a small object was served | checksums |
//! | a restored database served reads although it lacked rows | starts, recovering |
//!
//! The time that reads take is not simulated. So the core's own tests cover large buckets that
//! never converged (`job/src/tests/sync.rs`).

mod cases;

pub use cases::ALL;

use crate::{
    disaster::Disaster,
    disk_faults::{DiskFault, DiskFaultChoice},
    fault::PlantedFault,
    race,
    scenario::PlanOverrides,
    scripts::{self, Script},
    stress,
    workload::{self, SingleNodeScenario},
};

// The properties of self-repair. An error begins with the one that it violates.

/// An automatic remedy discards nothing that can still be read.
pub const KEEPS_READABLE: &str = "a remedy discards readable data";

/// When faults end, the cluster becomes whole by itself, or a problem names what the operator must
/// do.
pub const BECOMES_WHOLE: &str = "it does not become whole";

/// A copy counts only on evidence that fits the way in which it can be wrong.
pub const COUNTS_ON_EVIDENCE: &str = "a copy counts without evidence";

/// No commit, unlink or wiping takes the last copy of a write that an operator's ledger owes.
pub const KEEPS_LAST_COPY: &str = "a last copy is deleted";

/// An object whose data a recovery has dropped keeps a file of each block while expiry pauses.
pub const KEEPS_FILES_IN_DOUBT: &str = "a last file expires while data is in doubt";

/// A write that only lost nodes had becomes readable when they return, or they name it.
pub const NAMES_RETURNED_WRITES: &str = "a returned write is neither readable nor named";

/// A deleted object returns only after the loss of the nodes that knew of its deletion, or on
/// request.
pub const STAYS_DELETED: &str = "a deleted object returns";

/// After an operator's remedies, the replicas become equal, and each object has all its copies.
pub const CONVERGES_AFTER_REMEDIES: &str = "the remedies leave the replicas different";

/// In a settled cluster, each block of a readable object has a live reference.
pub const KEEPS_REFERENCES: &str = "a readable object lacks a reference";

/// The remedies lead to the wanted copies and no problem, in a bounded number of steps.
pub const REACHES_THE_GOAL: &str = "the remedies do not cure the cluster";

/// No step is advised again after it has reported success, or has been refused.
pub const ADVISED_AGAIN: &str = "a step is advised again";

/// Nothing is lost that a plan or a problem has not named.
pub const NAMES_ITS_LOSSES: &str = "a loss was not named";

/// The cluster survives each failure of which its status says so.
pub const KEEPS_PROMISES: &str = "the status promises too much";

/// Requests that fail for a minute have a problem as their cause.
pub const NAMES_FAILURES: &str = "requests fail without a problem";

/// No voluntary step stops requests that worked before.
pub const DOES_NO_HARM: &str = "a step has made things worse";

/// A cluster without a fault has no problem.
pub const IS_SILENT: &str = "a cluster without a fault has a problem";

/// While the status offers a daily snapshot, its node keeps each block that it had for it.
pub const EXPORTS_WHOLE: &str = "a snapshot does not export whole";

/// A workload that fits without holds also ends with them.
pub const FITS_WITH_HOLDS: &str = "holds fill the disk";

/// After the last hold, no block is left over.
pub const FREES_HELD_BLOCKS: &str = "a held block is left over";

/// The trash stays within its budget. It is empty on a full metadata disk, and when it is switched
/// off.
pub const BOUNDS_TRASH: &str = "the trash takes too much room";

/// Only pressure, changed nodes and a wrong clock leave a gap in the trash.
pub const UNDO_HAS_NO_GAP: &str = "the trash has a gap without a cause";

/// An undo brings each deleted object back, unless a tight disk or a reported gap excuses that.
pub const UNDO_RETURNS: &str = "an undo does not bring the right object back";

/// A change after `until` stays, unless the undo reports a gap and names the object.
pub const UNDO_HAS_AN_END: &str = "an undo reverts a change after the accident";

/// The period of the menu begins with its burst, unless the menu reports that start as unknown.
pub const UNDO_HAS_A_START: &str = "the menu mistakes the start of an accident";

/// A plan counts each key whose contents will have replaced others, unless it reports a gap.
pub const UNDO_COUNTS_OVERWRITES: &str = "a plan miscounts the overwrites";

/// After ransomware, the printed times bring every object back, unless a plan reports a gap.
pub const UNDO_RECOVERS_FROM_ATTACKS: &str = "the printed times do not undo an attack";

/// An acknowledged write stays current. If an undo was told to overwrite it, a second one brings it
/// back.
pub const UNDO_KEEPS_WRITES: &str = "an undo loses a write";

/// Without a confirmation, a returned object has no reader that it did not have before.
pub const UNDO_GIVES_NO_ACCESS: &str = "an undo gives access";

/// The maximum number of seeds to try for each fault. Some need more than 100.
const SEEDS_MAX: u64 = 200;

/// The seeds at which the searches for rare faults begin, to save time. If one no longer shows its
/// fault, the others follow.
const FIRST_SEEDS: [(PlantedFault, u64); 5] = [
    (PlantedFault::EarlyTombstoneGc, 58),
    (PlantedFault::IgnoredPromises, 171),
    (PlantedFault::SilentGap, 25),
    (PlantedFault::FloodedSnapshot, 24),
    (PlantedFault::StubbornTrash, 11),
];

#[derive(Clone, Debug)]
pub struct Detection {
    pub seed: u64,
    /// The first error found.
    pub error: String,
}

/// A fault, and the setting in which a checker must catch it.
#[derive(Clone, Copy, Debug)]
pub struct FaultCase {
    pub fault: PlantedFault,
    setting: FaultSetting,
}

#[derive(Clone, Copy, Debug)]
enum FaultSetting {
    /// A single node.
    SingleNode,
    /// A cluster with these lines of a scenario. The seed chooses the rest.
    Cluster(&'static [(&'static str, &'static str)]),
    /// A cluster without other faults before this disaster.
    Disaster(Disaster, &'static [(&'static str, &'static str)]),
    /// A cluster with late commits, in which aimed clients do most of the work.
    Aimed(&'static [(&'static str, &'static str)]),
    /// A cluster in which a script forces the necessary coincidence.
    Scripted(Script),
    /// Disks fail in this way, and the check of this property must catch the fault.
    FailingDisks { by: DiskFault, property: &'static str, is_alone: bool },
    /// The careful operator has the day of these lines, and the check of this property must catch
    /// the fault.
    BadDay { property: &'static str, lines: &'static [(&'static str, &'static str)] },
    /// The careless operator makes these moves, in the setup of these lines, and the check of this
    /// property must catch the fault.
    Operator {
        property: &'static str,
        lines: &'static [(&'static str, &'static str)],
        moves: &'static str,
    },
    /// The operator undoes an accident, and the check of this property must catch the fault.
    Undo { script: &'static str, property: &'static str },
}

impl FaultCase {
    /// The setting, in words.
    pub fn setting_name(&self) -> &'static str {
        match self.setting {
            FaultSetting::SingleNode | FaultSetting::FailingDisks { is_alone: true, .. } => "alone",
            FaultSetting::Cluster(_)
            | FaultSetting::Disaster(..)
            | FaultSetting::Aimed(_)
            | FaultSetting::Scripted(_)
            | FaultSetting::BadDay { .. }
            | FaultSetting::Operator { .. }
            | FaultSetting::Undo { .. }
            | FaultSetting::FailingDisks { .. } => "cluster",
        }
    }

    /// Plants the fault and runs seeds until a checker finds an error that does not occur without
    /// the fault. `None` if none does.
    pub fn detect(&self) -> Option<Detection> {
        let known = FIRST_SEEDS.iter().find(|(fault, _)| *fault == self.fault);
        let first = known.map_or(1, |(_, seed)| *seed);
        (first..=SEEDS_MAX).chain(1..first).find_map(|seed| {
            let error = self.find_first_error(seed, Some(self.fault))?;
            if let FaultSetting::FailingDisks { property, .. }
            | FaultSetting::BadDay { property, .. }
            | FaultSetting::Operator { property, .. }
            | FaultSetting::Undo { property, .. } = self.setting
                && !error.starts_with(property)
            {
                return None;
            }
            self.find_first_error(seed, None).is_none().then_some(Detection { seed, error })
        })
    }

    /// The errors of a seed, with the fault and without it.
    pub fn describe_seed(&self, seed: u64) -> String {
        let [with, without] =
            [Some(self.fault), None].map(|fault| self.find_first_error(seed, fault));
        let text = |error: Option<String>| error.unwrap_or_else(|| "nothing".to_owned());
        format!("{} is wrong, and without it {}", text(with), text(without))
    }

    /// The first error in a run.
    fn find_first_error(&self, seed: u64, fault: Option<PlantedFault>) -> Option<String> {
        match self.setting {
            FaultSetting::SingleNode => run_single_node(seed, self.fault, fault),
            FaultSetting::Scripted(script) => scripts::run_script(script, seed, fault),
            FaultSetting::Cluster(lines) => {
                run_cluster(&with_lines(small_cluster(), lines), seed, fault)
            }
            FaultSetting::FailingDisks { by, is_alone: true, .. } => {
                let disk_faults = DiskFaultChoice::Listed(vec![by]);
                let mut scenario =
                    SingleNodeScenario { ops: 60, disk_faults, ..SingleNodeScenario::default() };
                scenario.options.fault = fault;
                workload::run(seed, &scenario).errors.into_iter().next()
            }
            FaultSetting::FailingDisks { by, .. } => {
                let lines = [
                    ("faults", ""),
                    ("small_only", "no"),
                    ("night", "no"),
                    ("disk_faults", by.name()),
                ];
                run_cluster(&with_lines(small_cluster(), &lines), seed, fault)
            }
            FaultSetting::BadDay { lines, .. } => {
                let day = PlanOverrides::default().with("bad_day", "yes");
                run_cluster(&with_lines(day, lines), seed, fault)
            }
            FaultSetting::Operator { lines, moves, .. } => {
                let setup = with_lines(PlanOverrides::default().with("operator", "yes"), lines);
                run_cluster(&setup.with("moves", moves), seed, fault)
            }
            FaultSetting::Undo { script, .. } => {
                run_cluster(&PlanOverrides::default().with("undo", script), seed, fault)
            }
            FaultSetting::Aimed(lines) => {
                let quiet = with_lines(with_lines(small_cluster(), NO_FAULTS), AIMED_RUN);
                run_cluster(&with_lines(quiet, lines), seed, fault)
            }
            FaultSetting::Disaster(by, lines) => {
                let quiet = with_lines(small_cluster(), NO_FAULTS).with("disasters", by.name());
                run_cluster(&with_lines(quiet, lines), seed, fault)
            }
        }
    }
}

const NO_FAULTS: &[(&str, &str)] = &[
    ("ops", "40"),
    ("faults", ""),
    ("leave_every", "0"),
    ("reset_every", "0"),
    ("late_every", "0"),
    ("night", "no"),
];

/// The two ordinary clients only set the duration: about a minute.
const AIMED_RUN: &[(&str, &str)] = &[
    ("clients", "2"),
    ("pause_ms", "4000"),
    ("small_only", "no"),
    ("slow_every", "0"),
    ("zones", "3"),
    ("far_us", "50000"),
    ("delayed_commits", "yes"),
];

fn with_lines(fixed: PlanOverrides, lines: &[(&str, &str)]) -> PlanOverrides {
    lines.iter().fold(fixed, |all, (name, value)| all.with(name, value))
}

/// The first error in a run of a cluster.
fn run_cluster(fixed: &PlanOverrides, seed: u64, fault: Option<PlantedFault>) -> Option<String> {
    match fixed.build_plan(seed) {
        Ok(plan) => stress::run(seed, &plan.with_fault(fault)).errors.into_iter().next(),
        Err(error) => panic!("a scenario of this file: {error}"),
    }
}

/// A cluster of three nodes with a small workload.
fn small_cluster() -> PlanOverrides {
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
    with_lines(PlanOverrides::default(), &lines)
}

/// Most faults show in any run. Some need rare events to happen often.
fn run_single_node(seed: u64, target: PlantedFault, fault: Option<PlantedFault>) -> Option<String> {
    let mut scenario = SingleNodeScenario { ops: 120, ..SingleNodeScenario::default() };
    scenario.options.fault = fault;
    if target == PlantedFault::NoBlockPin {
        // Needs a coincidence within milliseconds, so the test forces it.
        return race::rewrite_while_reaped(seed, &scenario.options).err();
    }
    if target == PlantedFault::NoBlockDelay {
        scenario =
            SingleNodeScenario { ops: 300, keys: 2, crash_every: 0, slow_every: 2, ..scenario };
    }
    if target == PlantedFault::NoGuards {
        return race::abort_after_completion(seed, &scenario.options).err();
    }
    if target == PlantedFault::SelfCopyWins {
        scenario = SingleNodeScenario { keys: 1, crash_every: 0, ..scenario };
    }
    workload::run(seed, &scenario).errors.into_iter().next()
}
