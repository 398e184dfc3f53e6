//! Tries out what the status says. It reads only the answers of the Admin API, and never calls the
//! code behind them.
//!
//! * **A. Promises are true.** A node or zone that `survival` does not name loses power. Within a
//!   minute, each object must be read, and each remaining node must take a write. The disks must
//!   have each object in the promised number of zones.
//! * **B. What fails is a problem.** A request that fails for a minute must have a problem as its
//!   cause. If the remedy is to wait, waiting must cure it.
//! * **C. No step does harm.** Requests that were served before a join, a removal, a change of the
//!   copies or the advice to switch a node off must be served within a minute after it.
//! * **D. No fault, no problem.** A new cluster has only the problems of its setup. A month after
//!   the cure, only lost objects may be a problem.
//!
//! The checks excuse the limits that the manual names:
//!
//! * A removed node may stop serving.
//! * For 20 s after a failure, no node knows of it, so A and C are not tried then.
//! * C does not apply to `mews layout apply`, which only warns.
//! * B skips the objects whose loss the operator has accepted by name. A reported loss counts as a
//!   cause, but only of failed reads.
//! * `held-rows` may first appear during a trial of A. The operator then answers it.
//! * A skips the objects that only the other side of a fork has, until that side has handed them
//!   over.

use std::{collections::BTreeMap, time::Duration};

use mews_core::{
    admin_api::{
        api::{GetClusterHealthResponse, ProblemResp, RemedyKind, SurvivalResp, WeakPointsResp},
        call::Call,
    },
    problem::{Code, code},
};
use serde_json::Value;

use super::{
    CarefulOperator,
    cure::{IDLE_TIME_MAX, describe_problem},
    probes::{Outcome, Probe},
};
use crate::{
    fault::PlantedFault,
    operator::{MINUTE, SECOND},
    planted::{DOES_NO_HARM, IS_SILENT, KEEPS_PROMISES, NAMES_FAILURES},
    stress::SYNC_TIME,
};

/// After this time, the nodes know of a failure: a silent connection times out after 15 s.
pub(super) const NOTICE_TIME: Duration = Duration::from_secs(20);

/// The objects that are read around a step or after a mishap. A promise is tried with all.
const SAMPLED_READS: usize = 3;

/// The problems that can explain why requests fail. `failed-requests` only repeats that they do.
const CAUSES: [Code; 9] = [
    code::NO_QUORUM,
    code::NODE_DOWN,
    code::RELAY_DOWN,
    code::NODE_BANNED,
    code::RIVAL_BAN,
    code::FORK,
    code::DISK_FULL,
    code::DISK_MISSING,
    code::NODE_DRAINING,
];

/// Missing data explains only why reads fail.
const CAUSES_OF_READS: [Code; 6] = [
    code::UNREACHABLE_BLOCKS,
    code::FAILED_BLOCKS,
    code::UNREADABLE_OBJECTS,
    code::DATA_LOSS,
    code::RECENT_WRITES_LOST,
    code::HELD_ROWS,
];

/// The requests that a host has served before a step.
pub(super) struct Baseline(Vec<(usize, Probe)>);

impl Baseline {
    /// Expects no further service of the machines that the step itself switches off. They may be in
    /// the baseline, because a removed node looks like a serving one until it learns that its last
    /// layout has retired.
    pub(super) fn exclude_hosts(&mut self, hosts: &[usize]) {
        self.0.retain(|(host, _)| !hosts.contains(host));
    }
}

/// A node or a zone that may fail.
struct Dispensable {
    name: String,
    hosts: Vec<usize>,
    keeps_bucket_changes: bool,
}

impl CarefulOperator<'_> {
    pub(super) fn is_quiet(&self) -> bool {
        self.now().since(self.disturbed_at) >= NOTICE_TIME
    }

    fn pick_serving(&mut self) -> Option<usize> {
        let hosts = self.operator.list_serving();
        if hosts.is_empty() { None } else { Some(self.operator.rng.pick(&hosts)) }
    }

    fn read_health(&mut self, host: usize) -> Option<GetClusterHealthResponse> {
        let mut health: GetClusterHealthResponse =
            self.operator.call(host, Call::GetClusterHealth, "", &Value::Null)?;
        if self.operator.stress.plan.options.fault == Some(PlantedFault::AssumedSurvival)
            && let Some(survival) = &mut health.survival
        {
            survival.needed_for_objects = WeakPointsResp { nodes: Vec::new(), zones: Vec::new() };
        }
        Some(health)
    }

    /// Property A. Usually tries one of the failures that a node says the cluster survives, and
    /// sometimes all.
    pub(super) fn try_promises(&mut self) -> Result<(), String> {
        // The trial's own writes would fill a small disk.
        if !self.is_quiet() || !self.small_disks.is_empty() {
            return Ok(());
        }
        let Some(host) = self.pick_serving() else { return Ok(()) };
        let Some(survival) = self.read_health(host).and_then(|health| health.survival) else {
            return Ok(());
        };
        self.check_promised_zones(host, &survival)?;
        let mut untried = self.list_dispensable(host, &survival)?;
        let count = if self.operator.rng.one_in(8) { untried.len() } else { untried.len().min(1) };
        for _ in 0..count {
            let next = untried.swap_remove(self.operator.rng.index(untried.len()));
            self.try_without(host, &next, &survival)?;
            if !self.wait_for_same_promise(host, &survival)? {
                break;
            }
        }
        Ok(())
    }

    fn check_promised_zones(&mut self, host: usize, survival: &SurvivalResp) -> Result<(), String> {
        let layout = self.read_layout(host).ok_or("a healthy node has no layout")?;
        let zones = if survival.is_safe { survival.zones.max(2) } else { survival.zones };
        match self.find_short_of_zones(&layout, zones)? {
            Some(key) => Err(format!("{KEEPS_PROMISES}: {key} is in fewer than {zones} zones")),
            None => Ok(()),
        }
    }

    /// The running nodes, with or without a role, and the zones with several nodes, that `survival`
    /// does not name.
    fn list_dispensable(
        &mut self,
        host: usize,
        survival: &SurvivalResp,
    ) -> Result<Vec<Dispensable>, String> {
        let status = self.operator.read_status(host).ok_or("a healthy node has no status")?;
        let mut units = Vec::new();
        let mut zones: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
        for node in status.nodes.iter().filter(|node| node.is_up) {
            units.push((None, vec![&node.id]));
            if let Some(role) = &node.role {
                zones.entry(&role.zone).or_default().push(&node.id);
            }
        }
        zones.retain(|_, nodes| nodes.len() > 1);
        units.extend(zones.into_iter().map(|(zone, nodes)| (Some(zone), nodes)));
        let mut dispensable = Vec::new();
        for (zone, nodes) in units {
            let is_among = |points: &WeakPointsResp| {
                nodes.iter().any(|node| points.nodes.contains(node))
                    || points.zones.iter().any(|it| Some(it.as_str()) == zone)
            };
            if survival.is_safe || !is_among(&survival.needed_for_objects) {
                let hosts: Vec<usize> =
                    nodes.iter().filter_map(|id| self.find_machine(id)).collect();
                let name = format!("hosts {hosts:?} (zone {zone:?})");
                let keeps_bucket_changes = !is_among(&survival.needed_for_buckets);
                dispensable.push(Dispensable { name, hosts, keeps_bucket_changes });
            }
        }
        Ok(dispensable)
    }

    /// Cuts the power, reads each object, and writes at each remaining node.
    fn try_without(
        &mut self,
        promiser: usize,
        unit: &Dispensable,
        survival: &SurvivalResp,
    ) -> Result<(), String> {
        let name = &unit.name;
        self.operator.record(&format!("tries without {name}"));
        let mut remaining = self.operator.list_serving();
        remaining.retain(|host| {
            let id = self.node_of(*host).to_string();
            !unit.hosts.contains(host) && !survival.cut_off_nodes.contains(&id)
        });
        // Beside a fork or a cut, the promise is only about this side.
        let layout = self.read_layout(promiser).ok_or("a healthy node has no layout")?;
        remaining.retain(|host| layout.roles.contains_key(&self.node_of(*host)));
        remaining.retain(|host| unit.hosts.iter().all(|other| self.has_route(*host, *other)));
        if remaining.is_empty() && survival.is_safe {
            return Err(format!("{KEEPS_PROMISES}: no node is left without {name}"));
        }
        let Some(first) = remaining.first().copied() else { return Ok(()) };
        unit.hosts.iter().for_each(|host| self.switch_off(*host));
        let mut probes = Vec::new();
        for host in &remaining {
            probes.push((*host, self.choose_write()));
        }
        let mut reads = self.choose_reads(usize::MAX);
        let ledger = &self.operator.ledger;
        reads.retain(|read| !matches!(read, Probe::Read(key, _) if ledger.may_differ_by_side(key)));
        for read in reads {
            probes.push((self.operator.rng.pick(&remaining), read));
        }
        if unit.keeps_bucket_changes {
            probes.push((first, Probe::CreateAccessKey));
        }
        if let Some(failure) = self.find_lasting_failure(probes)? {
            return Err(format!("{KEEPS_PROMISES}: without {name}, {failure}"));
        }
        unit.hosts.iter().try_for_each(|host| self.switch_on(*host))
    }

    /// Returns whether the host names the same weak points again, once the cluster has recovered
    /// from a trial.
    fn wait_for_same_promise(&mut self, host: usize, old: &SurvivalResp) -> Result<bool, String> {
        let list_weak_points = |it: &SurvivalResp| {
            format!("{:?}", (&it.cut_off_nodes, &it.needed_for_objects, &it.needed_for_buckets))
        };
        let end = self.now().after(SYNC_TIME);
        while self.now() < end {
            self.operator.wait(NOTICE_TIME)?;
            if let Some(new) = self.read_health(host).and_then(|health| health.survival) {
                return Ok(list_weak_points(&new) == list_weak_points(old));
            }
        }
        let problems = self.read_problems(host)?.map_or_default(|status| status.problems);
        // A node looks for such rows up to five minutes after a change. They are from the bad day,
        // not from the trial. So are a staged change that the operator has left, and late messages.
        let is_held = |problem: &ProblemResp| problem.code == code::HELD_ROWS.name;
        let is_from_bad_day = |problem: &ProblemResp| {
            is_held(problem)
                || problem.code == code::STAGED_LAYOUT.name
                || self.is_due_to_late_messages(problem)
        };
        if problems.iter().any(is_held) && problems.iter().all(is_from_bad_day) {
            self.has_late_question = true;
            return Ok(false);
        }
        let problems = Vec::from_iter(problems.iter().map(|it| describe_problem(host, it)));
        let problems = problems.join("; ");
        Err(format!("{IS_SILENT}: host {host} does not become healthy after a restart: {problems}"))
    }

    /// Property B. A request that fails for a minute has a problem as its cause, whose remedy is
    /// not to wait in vain.
    pub(super) fn check_failures_are_named(&mut self) -> Result<(), String> {
        let Some(host) = self.pick_serving() else { return Ok(()) };
        let mut reads = self.choose_reads(SAMPLED_READS);
        reads.retain(|read| !matches!(read, Probe::Read(key, _) if self.given_up.contains(key)));
        let began = self.now();
        loop {
            let waited = self.now().since(began);
            let Some(status) = self.read_problems(host)? else { return Ok(()) };
            let Some(health) = self.read_health(host) else { return Ok(()) };
            let mut probes = reads.iter().cloned().chain([self.choose_write()]);
            let Some(failed) = probes.find(|it| self.send_probe(host, it) == Outcome::Failed)
            else {
                return Ok(());
            };
            // It has left meanwhile.
            if !self.operator.list_serving().contains(&host) {
                return Ok(());
            }
            let mut codes = CAUSES.to_vec();
            if matches!(failed, Probe::Read(..)) {
                codes.extend(CAUSES_OF_READS);
            }
            let is_cause = |it: &&ProblemResp| codes.iter().any(|code| code.name == it.code);
            let causes: Vec<&ProblemResp> = status.problems.iter().filter(is_cause).collect();
            let claims_writes = health.partitions_writable == health.partitions;
            let is_denied = claims_writes && matches!(failed, Probe::Write(..));
            let needs_operator = |problem: &&ProblemResp| {
                let mut remedies = problem.remedy.iter();
                remedies.any(|it| it.kind != RemedyKind::Wait || it.caused_by.is_some())
            };
            if !is_denied && causes.iter().any(needs_operator) {
                return Ok(());
            }
            let is_named = !is_denied && !causes.is_empty();
            if waited >= if is_named { IDLE_TIME_MAX } else { MINUTE } {
                let problems = status.problems.iter().map(|it| describe_problem(host, it));
                return Err(format!(
                    "{NAMES_FAILURES}: {failed:?} has failed for {} s. {} {}",
                    waited.as_secs(),
                    health.message,
                    Vec::from_iter(problems).join("\n      ")
                ));
            }
            self.operator.wait(waited.clamp(10 * SECOND, SYNC_TIME))?;
        }
    }

    /// Empty just after a failure, of which no plan can know yet.
    pub(super) fn probe_before_step(&mut self) -> Baseline {
        let host = self.pick_serving();
        let Some(host) = host.filter(|_| self.is_quiet()) else { return Baseline(Vec::new()) };
        let mut probes = self.choose_reads(SAMPLED_READS);
        // A nearly full disk refuses a later write, with or without the step.
        if self.small_disks.iter().all(|host| !self.has_room_for_block(*host)) {
            // The write after the step replaces a recent object, which needs more replicas during a
            // layout change. So the write before the step must do the same.
            let write = self.choose_write();
            if self.send_probe(host, &write) == Outcome::Served {
                probes.push(write);
            }
        }
        probes.retain(|probe| self.send_probe(host, probe) == Outcome::Served);
        Baseline(probes.into_iter().map(|probe| (host, probe)).collect())
    }

    /// Property C. Mews refuses a voluntary change that would stop requests, so no plan excuses
    /// one.
    pub(super) fn check_no_harm(&mut self, before: Baseline, step: &str) -> Result<(), String> {
        let Baseline(probes) = before;
        if probes.is_empty() {
            return Ok(());
        }
        // The step must reach the other nodes.
        self.operator.wait(2 * SECOND)?;
        match self.find_lasting_failure(probes)? {
            Some(failure) => Err(format!("{DOES_NO_HARM}: after {step}, {failure}")),
            None => Ok(()),
        }
    }

    /// Property D for a new cluster. Its only problems are those that its setup really has.
    pub(super) fn check_new_cluster_is_silent(&mut self) -> Result<(), String> {
        let mut expected = Vec::new();
        if self.day.joins == Some(1) {
            expected.push(code::STAGED_LAYOUT);
        }
        if self.count_open_sites() == Some(1) {
            expected.push(code::ONLY_RELAY);
        }
        if self.check_silence(&expected).is_ok() {
            return Ok(());
        }
        // The machines may have been suspended between a new direct connection and its gossip, so
        // `relayed-in-zone` gets two more seconds to end.
        self.check_silence(&[&expected[..], &[code::RELAYED_IN_ZONE]].concat())?;
        self.operator.wait(2 * SECOND)?;
        self.check_silence(&expected)
    }

    /// The same after the cure. The monthly repair finds the lost objects that the operator has not
    /// deleted.
    pub(super) fn check_cured_cluster_is_silent(&mut self) -> Result<(), String> {
        let of_lost_objects =
            [code::FAILED_BLOCKS, code::UNREACHABLE_BLOCKS, code::UNREADABLE_OBJECTS];
        self.check_silence(if self.knows_of_loss { &of_lost_objects } else { &[] })
    }

    fn is_due_to_late_messages(&self, problem: &ProblemResp) -> bool {
        problem.code == code::LINE_SLOW.name
            && self.operator.stress.cluster.net.conditions.late_every > 0
    }

    fn check_silence(&mut self, expected: &[Code]) -> Result<(), String> {
        for host in self.operator.list_running() {
            let status = self.read_problems(host)?.ok_or(format!("host {host} has no status"))?;
            let is_expected = |problem: &ProblemResp| {
                expected.iter().any(|code| code.name == problem.code)
                    || self.is_due_to_late_messages(problem)
            };
            if let Some(problem) = status.problems.iter().find(|it| !is_expected(it)) {
                return Err(format!("{IS_SILENT}: {}", describe_problem(host, problem)));
            }
        }
        Ok(())
    }
}
