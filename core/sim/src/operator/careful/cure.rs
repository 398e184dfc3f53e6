//! `mews fix`, again and again, at any node.

use std::time::Duration;

use mews_core::{
    admin_api::api::{GetClusterStatusResponse, NodeResp, ProblemResp, RemedyKind, RemedyResp},
    problem::code,
};

use super::{CarefulOperator, Machine, answers::Answer};
use crate::{
    fault::PlantedFault,
    operator::{DAY, MINUTE, SECOND},
    planted::REACHES_THE_GOAL,
    reference_check::has_listed_tombstone,
    stress::SYNC_TIME,
};

/// The most answers, joins and repairs of one cure. Five mishaps may each destroy several machines.
const STEPS_MAX: usize = 40;

/// How often new problems may appear after a cure.
pub(super) const LOOKS_MAX: usize = 5;

/// The longest time without a step: some rounds of anti-entropy, and an hourly retry.
pub(super) const IDLE_TIME_MAX: Duration = Duration::from_hours(2);

/// The time for gossip and background work after a step, in which its problem may still be listed.
pub(super) const GRACE_TIME: Duration = Duration::from_mins(2);

/// The result of a look at the status.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// The operator has done anything, or something has happened.
    Step,
    Wait,
    NoProblem,
}

pub(super) fn describe_problem(host: usize, problem: &ProblemResp) -> String {
    let remedy = problem.remedy.clone().unwrap_or_default();
    let choices: Vec<&str> = remedy.choices.iter().map(|choice| choice.id.as_str()).collect();
    let RemedyResp { kind, caused_by, step, .. } = &remedy;
    let ProblemResp { code, seen, .. } = problem;
    format!("host {host} has {code} ({kind} {choices:?}, cause {caused_by:?}): {seen} {step}")
}

impl CarefulOperator<'_> {
    /// Goes on until no node has a problem, all machines are back, and the disks have the wanted
    /// copies.
    pub(super) fn cure(&mut self) -> Result<(), String> {
        let mut steps = 0;
        let mut idle_time = Duration::ZERO;
        let mut has_awaited_collection = false;
        loop {
            self.wait_for_restarts()?;
            let turn = self.take_next_step()?;
            if turn == Turn::Step {
                steps += 1;
                idle_time = Duration::ZERO;
            }
            // The others know nothing of a node without a role that has lost them.
            if turn == Turn::NoProblem && idle_time > GRACE_TIME {
                self.move_to_next_desk();
            }
            if idle_time > IDLE_TIME_MAX
                && !has_awaited_collection
                && has_listed_tombstone(&self.operator.stress.cluster)?
            {
                // A node that was lost is drained only once this reference is back. That needs the
                // collection of the tombstone, whose next retry may be a day away.
                self.operator.wait(DAY)?;
                has_awaited_collection = true;
                idle_time = Duration::ZERO;
            }
            let is_overdue = steps > STEPS_MAX || idle_time > IDLE_TIME_MAX;
            if turn == Turn::NoProblem || is_overdue {
                let Some(obstacle) = self.find_obstacle()? else { return Ok(()) };
                if is_overdue {
                    return Err(format!("{REACHES_THE_GOAL}: after {steps} steps, {obstacle}"));
                }
            }
            let pause = (idle_time / 2).clamp(2 * SECOND, SYNC_TIME);
            self.operator.wait(pause)?;
            if idle_time < MINUTE && idle_time + pause >= MINUTE {
                self.check_failures_are_named()?;
            }
            idle_time += pause;
            if self.operator.rng.one_in(8) {
                self.operator.write_objects(1)?;
            }
        }
    }

    /// Looks again after two minutes, until nothing has happened to the machines since. A node that
    /// has just started has yet to look at its disks and for rows that only it has, and the nodes
    /// have yet to notice that a relay was switched off.
    pub(super) fn cure_until_calm(&mut self) -> Result<(), String> {
        for _ in 0..LOOKS_MAX {
            let began = self.now();
            self.operator.wait(GRACE_TIME)?;
            self.cure()?;
            if self.disturbed_at <= began {
                return Ok(());
            }
        }
        Err(format!("{REACHES_THE_GOAL}: each look at the status finds more to do"))
    }

    fn take_next_step(&mut self) -> Result<Turn, String> {
        if self.operator.rng.one_in(6) && self.suffer_later_mishap()? {
            return Ok(Turn::Step);
        }
        if !self.invitations.is_empty() {
            match self.operator.rng.below(32) {
                0 => self.let_invitations_expire()?,
                1..=3 => {
                    self.operator.record("loses the join line");
                    self.invitations.clear();
                    self.attempts.clear();
                }
                _ => self.plug_in_machines()?,
            }
            return Ok(Turn::Step);
        }
        let mut hosts = self.list_visited_hosts();
        let mut has_problems = false;
        while !hosts.is_empty() {
            let host = hosts.swap_remove(self.operator.rng.index(hosts.len()));
            let Some(status) = self.read_problems(host)? else { return Ok(Turn::Wait) };
            has_problems |= !status.problems.is_empty();
            if self.take_away_machine(&status)? || self.fix_first_problem(host, &status)? {
                return Ok(Turn::Step);
            }
        }
        if has_problems {
            return Ok(Turn::Wait);
        }
        if !self.is_whole() || !self.small_disks.is_empty() {
            // No node misses them, but machines that were only off or cut off return some day.
            return self.bring_all_back().map(|()| Turn::Step);
        }
        Ok(if self.suffer_later_mishap()? { Turn::Step } else { Turn::NoProblem })
    }

    fn list_visited_hosts(&mut self) -> Vec<usize> {
        let running = self.operator.list_running();
        if !self.day.stays_at_one_node || running.is_empty() {
            return running;
        }
        let desk = running.iter().copied().find(|host| Some(self.node_of(*host)) == self.desk);
        let desk = desk.unwrap_or_else(|| self.operator.rng.pick(&running));
        self.desk = Some(self.node_of(desk));
        vec![desk]
    }

    /// Goes round the running hosts. Random visits may miss one for hours.
    fn move_to_next_desk(&mut self) {
        let running = self.operator.list_running();
        let present = running.iter().position(|host| Some(self.node_of(*host)) == self.desk);
        self.desk = present.map(|at| self.node_of(running[(at + 1) % running.len()]));
    }

    pub(super) fn suffer_later_mishap(&mut self) -> Result<bool, String> {
        let Some(mishap) = self.day.later_mishaps.pop() else { return Ok(false) };
        self.suffer(mishap).map(|()| true)
    }

    /// The status of a host, in which each problem must have a remedy. `None` while it restarts.
    pub(super) fn read_problems(
        &mut self,
        host: usize,
    ) -> Result<Option<GetClusterStatusResponse>, String> {
        let Some(mut status) = self.operator.read_status(host) else { return Ok(None) };
        if self.operator.stress.plan.options.fault == Some(PlantedFault::ForgottenCopies) {
            status.problems.retain(|problem| problem.code != code::MISSING_COPIES.name);
        }
        self.note_growth(&status);
        self.note_end_of_fork();
        let losses = [code::DATA_LOSS, code::RECENT_WRITES_LOST, code::UNREADABLE_OBJECTS];
        for problem in &status.problems {
            let world = &mut self.operator.stress.cluster.world;
            world.trace.record_unhashed(world.now, || describe_problem(host, problem));
            let is_usable = problem.remedy.as_ref().is_some_and(|remedy| match remedy.kind {
                RemedyKind::Wait | RemedyKind::Outside => !remedy.step.is_empty(),
                RemedyKind::Question => remedy.question.is_some() && !remedy.choices.is_empty(),
                RemedyKind::Other(_) => false,
            });
            if !is_usable {
                return Err(format!("no remedy: {}", describe_problem(host, problem)));
            }
            self.forget_explained_refusal(problem);
            if losses.iter().any(|loss| loss.name == problem.code) {
                self.announce_losses();
            }
            // Its remedy names the other nodes at which to run `mews fix`.
            if problem.code == code::RIVAL_BAN.name {
                self.desk = None;
            }
        }
        Ok(Some(status))
    }

    /// The reason why the cure is not complete, if there is one.
    fn find_obstacle(&mut self) -> Result<Option<String>, String> {
        let mut problems = Vec::new();
        for host in self.list_machines(Machine::Running) {
            let Some(status) = self.read_problems(host)? else {
                return Ok(Some(format!("host {host} has no status")));
            };
            problems.extend(status.problems.iter().map(|it| describe_problem(host, it)));
        }
        if !problems.is_empty() {
            return Ok(Some(problems.join("\n      ")));
        }
        if !self.is_whole() || !self.invitations.is_empty() || !self.day.later_mishaps.is_empty() {
            return Ok(Some("the operator has more to do".to_owned()));
        }
        Ok(self.check_wish().err().map(|lack| format!("no node has a problem, but {lack}")))
    }

    /// Erases all machines that the status allows to switch off, or one that a ban has locked out.
    /// That excuses no loss.
    fn take_away_machine(&mut self, status: &GetClusterStatusResponse) -> Result<bool, String> {
        let running = self.operator.list_running();
        if let Some(host) = running.into_iter().find(|host| self.is_locked_out(*host)) {
            self.operator.record(&format!("takes the locked-out host {host} away"));
            self.erase(host);
            self.operator.check_last_copies(&format!("the ban of host {host}"))?;
            return Ok(true);
        }
        let ignores_relays =
            self.operator.stress.plan.options.fault == Some(PlantedFault::ForgottenRelay);
        let may_go = |node: &&NodeResp| {
            node.may_be_switched_off == Some(true) || (ignores_relays && node.is_needed_as_relay)
        };
        // Leave a machine alone that runs out of this node's reach: it may still serve clients or
        // relay, beyond a cut or on another side of a fork. Mews says "switch it off" only of a
        // node that is up.
        let find_released_machine = |node: &NodeResp| {
            let host = self.find_machine(&node.id)?;
            (node.is_up || self.machines[host] == Machine::Off).then_some(host)
        };
        let drained = status.nodes.iter().filter(may_go).filter_map(find_released_machine);
        let drained: Vec<usize> = drained.collect();
        if drained.is_empty() {
            return Ok(false);
        }
        let mut before = self.probe_before_step();
        before.exclude_hosts(&drained);
        for host in &drained {
            self.operator.record(&format!("takes host {host} away"));
            self.erase(*host);
        }
        self.operator.check_last_copies(&format!("the wiping of the drained hosts {drained:?}"))?;
        self.check_no_harm(before, &format!("the hosts {drained:?} are switched off"))
            .map(|()| true)
    }

    /// A node that has joined after a ban knows that ban. A host that is cut off does not list the
    /// node yet, which locks out nobody.
    fn is_locked_out(&self, host: usize) -> bool {
        let hosts = &self.operator.stress.cluster.hosts;
        let node = hosts[host].node;
        let own = hosts[host].keyring().filter(|own| !own.locks_out(node));
        let mut keyrings = hosts.iter().filter_map(|other| other.keyring());
        keyrings.any(|other| other.locks_out(node) && own.is_none_or(|own| own.lacks_ban_of(other)))
    }

    fn fix_first_problem(
        &mut self,
        host: usize,
        status: &GetClusterStatusResponse,
    ) -> Result<bool, String> {
        for problem in &status.problems {
            let remedy = problem.remedy.as_ref().filter(|remedy| remedy.caused_by.is_none());
            let Some(remedy) = remedy else { continue };
            let answer = match remedy.kind {
                RemedyKind::Question => self.answer_question(host, status, problem, remedy)?,
                RemedyKind::Outside => self.act_outside(host, problem, remedy)?,
                RemedyKind::Wait | RemedyKind::Other(_) => Answer::Wait,
            };
            match answer {
                Answer::Choose(choice) if !self.has_just_tried(host, problem, choice)? => {
                    return self.follow_choice(host, status, remedy, choice).map(|()| true);
                }
                Answer::Acted => return Ok(true),
                Answer::Choose(_) | Answer::Wait => {}
            }
        }
        Ok(false)
    }
}
