//! An operator who only follows remedies, answers truthfully about machines, and plugs in what the
//! remedies ask for. Each decision rests on the types in the status, never on its words.
//!
//! **The property:** after any mishaps, a bounded number of steps leads to the wanted copies and
//! zones, and no problem. Nothing is lost that was not named first. No step reports success and is
//! then advised again. On the way, the operator tries out what the status promises (`promises`).
//!
//! A *mishap* is an accident that the operator must cure. With `bad_day = yes`, the seed chooses
//! the cluster and its mishaps. A scenario can fix them:
//!
//! ```text
//! sites = aabC           # a node for each letter, at that site; capitals are gateways
//! open_sites = c         # the other sites are behind NAT
//! mishaps = destroy, cut
//! ```
//!
//! These cases are not simulated:
//!
//! * One storage node always survives, because otherwise only a backup helps.
//! * A run has either a theft or a wrong `mews layout recover`, because a ban locks out the nodes
//!   that were wrongly called lost.
//! * A join obeys NAT and cuts, but its first request does not use the wire protocol.
//! * The operator makes the calls of `mews fix` without running its loop, which has its own tests.

mod answers;
mod attempts;
mod cure;
mod joins;
mod machines;
mod mishaps;
mod probes;
mod promises;
mod verdict;
mod wish;

use std::collections::{BTreeMap, BTreeSet};

use attempts::Attempt;
use joins::Invitation;
use machines::Machine;
use mews_core::{admin_api::call::Call, id::NodeId, time::Instant};
pub use mishaps::Mishap;
use serde_json::{Value, json};
use verdict::Readability;
use wish::Wish;

use super::{DISK_SIZE, MINUTE, Operator, SECOND, ending::Queues};
use crate::{host::Installation, rng::Rng, stress::Stress};

/// A store that has grown by joins has this many copies.
const GROWN_COPIES: u16 = 3;

/// What happens to the careful operator.
#[derive(Clone, Debug)]
pub struct BadDay {
    /// The nodes that join a store from `mewsd quickstart`. `None` if the nodes have a common
    /// secret, and the first layout is made by hand.
    pub joins: Option<usize>,
    pub has_primary_zone: bool,
    /// Whether the operator runs all remedies at one node, as long as that exists.
    pub stays_at_one_node: bool,
    pub mishaps: Vec<Mishap>,
    /// Those in the middle of the cure.
    pub later_mishaps: Vec<Mishap>,
}

impl BadDay {
    pub(crate) fn choose(rng: &mut Rng, joins: Option<usize>) -> Self {
        let mishaps = (0..rng.range(1, 3)).map(|_| Mishap::choose(rng)).collect();
        let later_mishaps = (0..rng.pick(&[0, 0, 1, 1, 2])).map(|_| Mishap::choose(rng)).collect();
        let has_primary_zone = rng.one_in(3);
        let stays_at_one_node = rng.one_in(2);
        Self { joins, has_primary_zone, stays_at_one_node, mishaps, later_mishaps }
    }
}

struct CarefulOperator<'a> {
    operator: Operator<'a>,
    day: BadDay,
    /// By host.
    machines: Vec<Machine>,
    /// The hosts on one side of a cut. Empty if the network is whole.
    cut_off: BTreeSet<usize>,
    /// The hosts whose data disks have been filled.
    small_disks: BTreeSet<usize>,
    /// When a machine, a line or a disk last failed or returned.
    disturbed_at: Instant,
    stolen: BTreeSet<NodeId>,
    /// The stolen nodes that a remedy has promised to lock out.
    banned: BTreeSet<NodeId>,
    /// For each node whose machine was installed anew, the node that runs there now.
    reinstalled: BTreeMap<NodeId, NodeId>,
    /// For each node that has joined as a replacement, the node that its invitation named.
    predecessors: BTreeMap<NodeId, NodeId>,
    /// The host of each node that has run.
    former_hosts: BTreeMap<NodeId, usize>,
    /// The join lines that no machine has run yet.
    invitations: Vec<Invitation>,
    wish: Wish,
    /// Whether somebody has declared nodes lost that were only cut off.
    may_have_forked: bool,
    /// Whether a problem or a plan has told of a loss.
    knows_of_loss: bool,
    /// A node has reported held rows during the trial of a promise.
    has_late_question: bool,
    /// The keys that a plan has called unreadable, and whose loss the operator has accepted.
    given_up: BTreeSet<String>,
    /// See [`BadDay::stays_at_one_node`].
    desk: Option<NodeId>,
    /// The choices since the machines or the layouts last changed.
    attempts: Vec<Attempt>,
}

pub(crate) fn run(stress: &mut Stress, day: BadDay) -> Result<(), String> {
    let mut careful = CarefulOperator {
        machines: vec![Machine::Running; stress.cluster.hosts.len()],
        operator: Operator::new(stress),
        day,
        cut_off: BTreeSet::new(),
        small_disks: BTreeSet::new(),
        disturbed_at: Instant(0),
        stolen: BTreeSet::new(),
        banned: BTreeSet::new(),
        reinstalled: BTreeMap::new(),
        predecessors: BTreeMap::new(),
        former_hosts: BTreeMap::new(),
        invitations: Vec::new(),
        wish: Wish::default(),
        may_have_forked: false,
        knows_of_loss: false,
        has_late_question: false,
        given_up: BTreeSet::new(),
        desk: None,
        attempts: Vec::new(),
    };
    careful.found_cluster()?;
    careful.check_new_cluster_is_silent()?;
    for mishap in careful.day.mishaps.clone() {
        careful.suffer(mishap)?;
    }
    careful.cure()?;
    careful.cure_until_calm()?;
    if careful.check_outcome()? == Readability::SomeLost {
        // A failed read raises a problem, if none has named its block yet.
        careful.cure_until_calm()?;
    }
    careful.try_promises()?;
    if careful.has_late_question {
        careful.cure()?;
    }
    careful.converge(Queues::Ignored)?;
    if careful.operator.rng.one_in(16) {
        careful.operator.check_objects_in_a_month()?;
        careful.check_cured_cluster_is_silent()?;
        careful.converge(Queues::Empty)?;
    }
    Ok(())
}

impl CarefulOperator<'_> {
    fn now(&self) -> Instant {
        self.operator.stress.cluster.world.now
    }

    fn found_cluster(&mut self) -> Result<(), String> {
        let contact = self.find_open_host();
        for host in &mut self.operator.stress.cluster.hosts {
            host.disk().mem.set_capacity(DISK_SIZE);
            host.set_contact(contact.filter(|contact| *contact != host.number));
        }
        match self.day.joins {
            Some(joins) => self.grow_store(joins)?,
            None => {
                self.operator.stress.create_empty_cluster(|_| DISK_SIZE)?;
                self.operator.prepare_bucket()?;
            }
        }
        if self.day.has_primary_zone {
            self.choose_primary_zone();
        }
        self.operator.write_objects(6)?;
        self.operator.wait(MINUTE)?;
        self.record_first_wish()
    }

    /// As in the tutorial.
    fn grow_store(&mut self, joins: usize) -> Result<(), String> {
        self.operator.stress.cluster.hosts[0].install(Installation::Quickstart(DISK_SIZE));
        self.operator.start(0)?;
        self.operator.stress.create_bucket()?;
        self.operator.prepare_bucket()?;
        self.operator.write_objects(3)?;
        for _ in 0..joins {
            self.invite_by_hand(0);
            self.plug_in_machines()?;
        }
        if joins >= GROWN_COPIES.into() {
            self.operator.wait(20 * SECOND)?;
            self.apply_by_hand(0, &Value::Null);
        }
        Ok(())
    }

    /// The first zone with several storage nodes, if the cluster has others, too.
    fn choose_primary_zone(&mut self) {
        let zones = self.list_storage_zones(0);
        let is_shared = |zone: &&String| zones.iter().filter(|it| it == zone).count() > 1;
        let Some(zone) = zones.iter().find(is_shared) else { return };
        if !self.apply_by_hand(0, &json!({ "parameters": { "primaryZone": zone } })) {
            self.operator.command(0, Call::RevertClusterLayout, &Value::Null);
        }
    }

    /// `mews layout apply`, after staging this change, if any. Returns whether that was done.
    fn apply_by_hand(&mut self, host: usize, change: &Value) -> bool {
        let Some(status) = self.operator.read_status(host) else { return false };
        let version = json!({ "version": status.layout_version + 1 });
        (change.is_null() || self.operator.command(host, Call::UpdateClusterLayout, change))
            && self.operator.command(host, Call::ApplyClusterLayout, &version)
    }
}
