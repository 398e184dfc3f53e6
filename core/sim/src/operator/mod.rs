//! An operator who uses every remedy at the wrong moment, on the wrong side of a cut and in the
//! wrong order, and follows whatever the status advises. All commands go through the Admin API. A
//! [`careful`] one shares its tools.
//!
//! **The property:** no command destroys the last copy of acknowledged data, unless it has named
//! that data. So at the end, when the operator has brought all machines back and has done what the
//! status asks for, each key must have its last acknowledged contents. A loss of disks and a
//! confirmed deletion excuse only the writes whose last copy they have destroyed (`last_copies`).
//! Deleted objects stay deleted (`deletions`), and the replicas converge (`ending`). What only lost
//! nodes had is readable or named (`stranded`).
//!
//! With `operator = yes`, this operator replaces the random faults. `moves = cut, recover, mend`
//! fixes its moves, `operator_client` chooses the requests of its client, and `recoveries = yes`
//! adds the moves of `recoveries`.

pub mod careful;
mod client;
mod commands;
mod days;
mod deletions;
mod ending;
mod last_copies;
mod ledger;
mod moves;
mod recoveries;
mod rejoining;
mod remains;
mod remedies;
pub(crate) mod scripts;
mod stranded;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

pub use client::OperatorClient;
pub(crate) use client::set_client;
use ending::{Convergence, Queues};
pub(crate) use last_copies::LastCopies;
use ledger::Ledger;
use mews_core::{id::NodeId, placement::layout::Layout};
pub use moves::Move;
use remains::HostRemains;
use stranded::Fire;

use crate::{
    host::{DatabaseSnapshot, HostSnapshot},
    planted::CONVERGES_AFTER_REMEDIES,
    reference_check,
    rng::Rng,
    stress::{SYNC_TIME, Stress},
};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

/// After this time, each periodic job has run, and each hold has ended.
const MONTH: Duration = Duration::from_hours(32 * 24);

/// The size of each data disk, and the capacity of its node.
const DISK_SIZE: u64 = 1 << 40;

/// How often the operator looks at the status at the end, before the cluster must have settled.
const ROUNDS_MAX: usize = 20;

/// After this many of those looks, connections no longer break at random. Each break makes two
/// nodes sync, whose messages break further connections, so some node may always be catching up.
const ROUNDS_WITH_RESETS: usize = ROUNDS_MAX / 2;

struct Operator<'a> {
    stress: &'a mut Stress,
    rng: Rng,
    ledger: Ledger,
    /// The last snapshot of each host's database, and its rows.
    snapshots: Vec<Option<(DatabaseSnapshot, HostRemains)>>,
    /// The last backup of all disks of each host.
    images: Vec<Option<HostSnapshot>>,
    /// The host whose image was last taken during an upload.
    imaged_host: Option<usize>,
    /// Whether that upload is still going on.
    is_imaging: bool,
    /// The last backup of the objects: for each key, an index among its writes in the ledger.
    backup: BTreeMap<String, usize>,
    /// The last fire, for as long as its writes must become readable or be named.
    fire: Option<Fire>,
    /// The nodes that the operator has skipped since the cluster last settled.
    skipped: BTreeSet<NodeId>,
    /// The oldest layout in force on each node at the last look, with its version.
    oldest_layouts: BTreeMap<NodeId, (u64, Arc<Layout>)>,
    /// The most copies that any layout has had.
    copies_max: u16,
    /// Only then is a new `rpc_secret` the remedy for a lost ban.
    has_lost_all_metadata: bool,
}

/// Makes the moves of the plan, with requests of clients and random waits between them. Then checks
/// the property.
pub(crate) fn run(stress: &mut Stress) -> Result<(), String> {
    stress.create_empty_cluster(|_| DISK_SIZE)?;
    let moves = stress.plan.moves.clone();
    let mut operator = Operator::new(stress);
    operator.prepare_bucket()?;
    operator.write_objects(8)?;
    operator.wait(MINUTE)?;
    if operator.stress.plan.options.drops_during_recovery {
        return operator.suffer_wrong_drops(&moves);
    }
    for next in moves {
        operator.make_move(next)?;
        operator.repair_at_random();
        operator.wait_at_random()?;
        operator.check_if_settled()?;
        let count = operator.rng.below(4);
        operator.write_objects(count)?;
    }
    operator.record("sets everything right");
    operator.set_everything_right()?;
    operator.skipped.clear();
    operator.check_objects()?;
    operator.converge_with_advice(Queues::Ignored)?;
    operator.check_stranded_writes()?;
    operator.check_objects_in_a_month()?;
    operator.converge_with_advice(Queues::Empty)
}

impl<'a> Operator<'a> {
    fn new(stress: &'a mut Stress) -> Self {
        let rng = stress.rng.child();
        let hosts = stress.cluster.hosts.len();
        let snapshots = vec![None; hosts];
        let images = (0..hosts).map(|_| None).collect();
        Self {
            stress,
            rng,
            ledger: Ledger::default(),
            snapshots,
            images,
            imaged_host: None,
            is_imaging: false,
            backup: BTreeMap::new(),
            fire: None,
            skipped: BTreeSet::new(),
            oldest_layouts: BTreeMap::new(),
            copies_max: 0,
            has_lost_all_metadata: false,
        }
    }

    /// Makes the moves, and then does nothing for five times the undo period.
    /// No remedy brings the victims of wrong drops back, so only the checks of deletions apply.
    fn suffer_wrong_drops(&mut self, moves: &[Move]) -> Result<(), String> {
        for next in moves {
            self.make_move(*next)?;
            let time = self.rng.pick(&[20 * SECOND, 2 * MINUTE]);
            self.wait(time)?;
            let count = self.rng.below(3);
            self.write_objects(count)?;
        }
        self.pass_days(20 * DAY)
    }

    fn record(&mut self, what: &str) {
        let world = &mut self.stress.cluster.world;
        world.trace.record(world.now, format_args!("operator: {what}"));
    }

    /// Lets time pass. The machines sleep through most of a long wait, and run all their jobs
    /// before and after it.
    fn wait(&mut self, time: Duration) -> Result<(), String> {
        self.follow_layouts();
        let run_for =
            |stress: &mut Stress, time| stress.run_until(stress.cluster.world.now.after(time));
        if time < DAY {
            return run_for(self.stress, time);
        }
        run_for(self.stress, SYNC_TIME)?;
        self.stress.cluster.skip_time(time);
        run_for(self.stress, SYNC_TIME)
    }

    fn wait_at_random(&mut self) -> Result<(), String> {
        let waits = [
            SECOND / 10,
            2 * SECOND,
            20 * SECOND,
            20 * SECOND,
            2 * MINUTE,
            2 * MINUTE,
            SYNC_TIME,
            2 * DAY,
        ];
        let time = if self.rng.one_in(30) { MONTH } else { self.rng.pick(&waits) };
        self.wait(time)
    }

    /// Launches the freeing repairs at a bad moment, but without `--yes`.
    fn repair_at_random(&mut self) {
        if !self.stress.plan.frees_unclaimed || !self.stress.rng.one_in(6) {
            return;
        }
        for host in self.list_running() {
            if let Err(refusal) = self.stress.launch_repairs(host, None) {
                self.record(&refusal);
            }
        }
    }

    fn check_if_settled(&mut self) -> Result<(), String> {
        if self.list_running() != self.list_hosts() || self.find_obstacle() != Ok(None) {
            return Ok(());
        }
        self.skipped.clear();
        self.check_references()?;
        self.check_deletions()
    }

    /// No status shows the restoring of references, which begins some seconds after its cause.
    fn check_references(&mut self) -> Result<(), String> {
        let at_first = reference_check::list_missing_references(&self.stress.cluster)?;
        if at_first.is_empty() {
            return Ok(());
        }
        self.wait(MINUTE)?;
        let still_missing = reference_check::list_missing_references(&self.stress.cluster)?;
        if still_missing.is_empty() {
            return Ok(());
        }
        for missing in &still_missing {
            let was_dropped = at_first.iter().any(|it| it.is_dropped && it.is_same(missing));
            if !was_dropped && !missing.is_dropped {
                return Err(missing.describe());
            }
        }
        // The operator has restored a deleted object. Its references return after the collection of
        // their tombstones.
        self.wait(2 * self.stress.plan.options.config.tombstone_delay)?;
        for missing in &still_missing {
            missing.check_file_is_kept(&self.stress.cluster)?;
        }
        reference_check::check_references(&self.stress.cluster)
    }

    /// Neither time nor the operator's repairs may take an object from a settled cluster.
    fn check_objects_in_a_month(&mut self) -> Result<(), String> {
        self.abort_uploads()?;
        self.wait(MONTH)?;
        if self.stress.plan.frees_unclaimed {
            // The hand-over after the last layout change may have held rows back, and the repairs
            // wait for a decision on those.
            if self.are_rows_held() {
                self.set_everything_right()?;
            }
            self.stress.free_unclaimed_data()?;
        }
        // The queues must empty next. After the skipped days, one broken connection would postpone
        // the collection of a tombstone by a day.
        self.stress.cluster.net.conditions.reset_every = 0;
        // Longer than a quarantine, and than the holds on the blocks of dropped data.
        self.wait(8 * DAY)?;
        self.check_objects().map_err(|error| format!("a month later, {error}"))
    }

    fn converge_with_advice(&mut self, queues: Queues) -> Result<(), String> {
        for _ in 0..ROUNDS_MAX {
            if self.converge(queues)? == Convergence::Reached {
                return Ok(());
            }
            self.set_everything_right()?;
        }
        Err(format!("{CONVERGES_AFTER_REMEDIES}: rows are held again and again"))
    }

    fn are_rows_held(&self) -> bool {
        let mut views = self.stress.cluster.hosts.iter().filter_map(|host| host.view());
        views.any(|view| view.peers.values().any(|peer| peer.holds_rows_back))
    }

    fn list_hosts(&self) -> Vec<usize> {
        (0..self.stress.cluster.hosts.len()).collect()
    }

    fn list_running(&self) -> Vec<usize> {
        let hosts = self.stress.cluster.hosts.iter();
        hosts.filter(|host| host.is_up()).map(|host| host.number).collect()
    }

    fn pick_running(&mut self) -> Option<usize> {
        let running = self.list_running();
        (!running.is_empty()).then(|| self.rng.pick(&running))
    }

    /// Brings all machines back, and does what their status asks for. Then gives each a role.
    fn set_everything_right(&mut self) -> Result<(), String> {
        self.stress.cluster.net.heal(&mut self.stress.cluster.world);
        self.start_all()?;
        let mut obstacle = String::new();
        for round in 0..ROUNDS_MAX {
            if round == ROUNDS_WITH_RESETS {
                self.stress.cluster.net.conditions.reset_every = 0;
            }
            self.lift_bans();
            self.wait(3 * MINUTE)?;
            for host in self.list_hosts() {
                self.follow_advice(host)?;
            }
            match self.find_obstacle()? {
                Some(found) => obstacle = found,
                None if self.assign_all(0) => {}
                None if self.has_queued_promotion()? => {
                    obstacle = "a promotion is queued".to_owned();
                }
                None => match self.find_failed_fetch()? {
                    Some(found) => obstacle = found,
                    None => return Ok(()),
                },
            }
        }
        Err(format!("the advice of the status does not settle the cluster: {obstacle}"))
    }
}
