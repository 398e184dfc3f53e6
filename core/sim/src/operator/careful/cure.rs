//! `mews fix`, again and again, at any node.

use std::{collections::BTreeSet, time::Duration};

use mews_core::{
    admin_api::api::{
        ChoiceKind, ChoiceResp, GetClusterStatusResponse, NodeResp, ProblemResp, Refusal,
        RemedyKind, RemedyResp,
    },
    id::NodeId,
    problem::code,
    time::Instant,
};

use super::{CarefulOperator, Machine};
use crate::{
    fault::PlantedFault,
    operator::{MINUTE, SECOND, remedies::Plan},
    planted::{ADVISED_AGAIN, NAMES_ITS_LOSSES, REACHES_THE_GOAL},
    stress::SYNC_TIME,
};

/// The most answers, joins and repairs of one cure. Five mishaps may each destroy several machines.
const STEPS_MAX: usize = 40;

/// The longest time without a step: some rounds of anti-entropy, and an hourly retry.
const IDLE_TIME_MAX: Duration = Duration::from_secs(2 * 3600);

/// The time for gossip and background work after a step, in which its problem may still be listed.
const GRACE_TIME: Duration = Duration::from_secs(120);

/// A choice that the operator has made.
pub(super) struct Attempt {
    problem: String,
    choice: String,
    host: usize,
    at: Instant,
    /// `None` if it has reported success.
    refusal: Option<String>,
}

/// What the operator does about a problem.
enum Answer<'a> {
    Choose(&'a ChoiceResp),
    /// The operator has done something to the machines.
    Acted,
    Wait,
}

/// The layout version and the running nodes, as a node sees them.
type Situation = Option<(u64, BTreeSet<NodeId>)>;

fn describe_problem(host: usize, problem: &ProblemResp) -> String {
    let remedy = problem.remedy.clone().unwrap_or_default();
    let choices: Vec<&str> = remedy.choices.iter().map(|choice| choice.id.as_str()).collect();
    let RemedyResp { kind, caused_by, step, .. } = &remedy;
    let ProblemResp { code, seen, .. } = problem;
    format!("host {host} has {code} ({kind} {choices:?}, cause {caused_by:?}): {seen} {step}")
}

impl CarefulOperator<'_> {
    /// Goes on until no node has a problem, all machines are back, and the disks have the wanted copies.
    pub(super) fn cure(&mut self) -> Result<(), String> {
        let mut steps = 0;
        let mut idle_time = Duration::ZERO;
        loop {
            self.wait_for_restarts()?;
            if self.take_next_step()? {
                steps += 1;
                idle_time = Duration::ZERO;
            }
            let Some(obstacle) = self.find_obstacle()? else { return Ok(()) };
            if steps > STEPS_MAX || idle_time > IDLE_TIME_MAX {
                return Err(format!("{REACHES_THE_GOAL}: after {steps} steps, {obstacle}"));
            }
            let pause = (idle_time / 2).clamp(2 * SECOND, SYNC_TIME);
            self.operator.wait(pause)?;
            idle_time += pause;
            if self.operator.rng.one_in(8) {
                self.operator.write_objects(1)?;
            }
        }
    }

    /// Returns whether the operator has done anything, or something has happened.
    fn take_next_step(&mut self) -> Result<bool, String> {
        if self.operator.rng.one_in(6) && self.suffer_later_mishap()? {
            return Ok(true);
        }
        if !self.invitations.is_empty() {
            if self.operator.rng.one_in(10) {
                self.operator.record("loses the join line");
                self.invitations.clear();
                self.attempts.clear();
            }
            return self.plug_in_machines().map(|()| true);
        }
        let mut hosts = self.operator.list_running();
        let mut has_problems = false;
        while !hosts.is_empty() {
            let host = hosts.swap_remove(self.operator.rng.index(hosts.len()));
            let Some(status) = self.read_problems(host)? else { return Ok(false) };
            has_problems |= !status.problems.is_empty();
            if self.take_away_machine(&status) || self.fix_first_problem(host, &status)? {
                return Ok(true);
            }
        }
        if has_problems {
            return Ok(false);
        }
        if self.is_whole() {
            return self.suffer_later_mishap();
        }
        // No node misses them, but machines that were only off or cut off return some day.
        self.bring_all_back().map(|()| true)
    }

    fn suffer_later_mishap(&mut self) -> Result<bool, String> {
        let Some(mishap) = self.day.later_mishaps.pop() else { return Ok(false) };
        self.suffer(mishap).map(|()| true)
    }

    /// The status of a host, in which each problem must have a remedy. `None` while it restarts.
    fn read_problems(&mut self, host: usize) -> Result<Option<GetClusterStatusResponse>, String> {
        let Some(mut status) = self.operator.read_status(host) else { return Ok(None) };
        if self.operator.stress.plan.options.fault == Some(PlantedFault::ForgottenCopies) {
            status.problems.retain(|problem| problem.code != code::MISSING_COPIES.name);
        }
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
            if losses.iter().any(|loss| loss.name == problem.code) {
                self.operator.ledger.announce_losses();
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
        Ok(self.check_copies().err().map(|lack| format!("no node has a problem, but {lack}")))
    }

    /// Erases a machine that the status allows to switch off, or that a ban has locked out. That excuses no loss.
    fn take_away_machine(&mut self, status: &GetClusterStatusResponse) -> bool {
        let drained = status.nodes.iter().filter(|it| it.may_be_switched_off == Some(true));
        let drained = drained.filter_map(|node| self.find_machine(&node.id)).next();
        let hosts = &self.operator.stress.cluster.hosts;
        let is_locked_out = |host: &usize| {
            let mut keyrings = hosts.iter().filter_map(|other| other.keyring());
            keyrings.any(|keyring| keyring.locks_out(hosts[*host].node))
        };
        let locked_out = self.operator.list_running().into_iter().find(is_locked_out);
        let found = locked_out.or(drained.filter(|_| self.operator.rng.one_in(3)));
        let Some(host) = found else { return false };
        self.operator.record(&format!("takes host {host} away"));
        self.erase(host);
        true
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
                RemedyKind::Question => self.answer_question(host, status, remedy)?,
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

    fn act_outside<'a>(
        &mut self,
        host: usize,
        problem: &ProblemResp,
        remedy: &'a RemedyResp,
    ) -> Result<Answer<'a>, String> {
        // It waits for a join line, which the operator no longer has.
        if let Some(invite) = remedy.choices.iter().find(|it| it.kind == ChoiceKind::Invite) {
            return Ok(Answer::Choose(invite));
        }
        let conditions = &mut self.operator.stress.cluster.net.conditions;
        if problem.code == code::LINE_SLOW.name && std::mem::take(&mut conditions.late_every) > 0 {
            return Ok(Answer::Acted);
        }
        match problem.subject.node.as_ref().and_then(|id| self.find_machine(id)) {
            Some(subject) if self.bring_back(subject, host)? => Ok(Answer::Acted),
            None if !self.is_whole() => self.bring_all_back().map(|()| Answer::Acted),
            Some(_) | None => Ok(Answer::Wait),
        }
    }

    fn answer_question<'a>(
        &mut self,
        host: usize,
        status: &GetClusterStatusResponse,
        remedy: &'a RemedyResp,
    ) -> Result<Answer<'a>, String> {
        for id in remedy.choices.iter().flat_map(|choice| &choice.nodes) {
            if let Some(machine) = self.find_machine(id)
                && self.bring_back(machine, host)?
            {
                return Ok(Answer::Acted);
            }
        }
        let mut answers = Vec::new();
        for choice in &remedy.choices {
            answers.extend(vec![choice; self.weigh_choice(status, remedy, choice)]);
        }
        if answers.is_empty() {
            return Ok(Answer::Wait);
        }
        Ok(Answer::Choose(self.operator.rng.pick(&answers)))
    }

    /// How likely the operator gives this answer; 0 if it is not true, or not wanted.
    fn weigh_choice(
        &self,
        status: &GetClusterStatusResponse,
        remedy: &RemedyResp,
        choice: &ChoiceResp,
    ) -> usize {
        let is_stolen = |id: &String| self.stolen.iter().any(|node| node.to_string() == *id);
        let are_gone = choice.nodes.iter().all(|id| self.find_machine(id).is_none());
        let needs_ban = choice.nodes.iter().any(is_stolen)
            && remedy.choices.iter().any(|it| it.kind == ChoiceKind::Ban);
        // Otherwise, a side that has never heard of the new wish may continue.
        let may_wish = self.is_whole() && !self.may_have_forked;
        let stages_wish = status.staged.as_ref().is_some_and(|staged| staged.copies.is_some());
        match choice.kind {
            ChoiceKind::Replace if are_gone && !needs_ban => 3,
            ChoiceKind::Remove if are_gone && !needs_ban => 1,
            ChoiceKind::Ban if are_gone && needs_ban => 1,
            ChoiceKind::KeepCopies if may_wish => 1,
            ChoiceKind::Apply if may_wish || !stages_wish => 2,
            ChoiceKind::Invite if !choice.nodes.is_empty() => 0,
            ChoiceKind::Invite | ChoiceKind::Grow => 8,
            ChoiceKind::Restore => 3,
            ChoiceKind::Revert
            | ChoiceKind::TakeBack
            | ChoiceKind::Continue
            | ChoiceKind::RepeatBan
            | ChoiceKind::Discard
            | ChoiceKind::AcceptLoss
            | ChoiceKind::DeleteObjects
            | ChoiceKind::ConfirmClock
            | ChoiceKind::AcceptDifference
            | ChoiceKind::ClearErrors
            | ChoiceKind::NewDisk
            | ChoiceKind::ConfirmDeletion
            | ChoiceKind::TurnsOver
            | ChoiceKind::ForgetBackup => 1,
            ChoiceKind::Replace
            | ChoiceKind::Remove
            | ChoiceKind::Ban
            | ChoiceKind::KeepCopies
            | ChoiceKind::Apply
            | ChoiceKind::Leave
            | ChoiceKind::Accept
            | ChoiceKind::Away
            | ChoiceKind::RestoreBackup
            | ChoiceKind::Other(_) => 0,
        }
    }

    /// Whether the operator still waits for the effect of an answer to this problem. Fails if the choice has had its time.
    fn has_just_tried(
        &self,
        host: usize,
        problem: &ProblemResp,
        choice: &ChoiceResp,
    ) -> Result<bool, String> {
        let now = self.operator.stress.cluster.world.now;
        let is_same = |attempt: &&Attempt| {
            problem.remedy.as_ref().is_some_and(|remedy| remedy.problem == attempt.problem)
                && self.cut_off.contains(&host) == self.cut_off.contains(&attempt.host)
        };
        let mut attempts = self.attempts.iter().filter(is_same);
        if attempts.clone().any(|attempt| now.since(attempt.at) < GRACE_TIME) {
            return Ok(true);
        }
        let Some(attempt) = attempts.find(|it| it.choice == choice.id) else { return Ok(false) };
        let outcome = attempt.refusal.as_deref().unwrap_or("success");
        let problem = describe_problem(host, problem);
        Err(format!("{ADVISED_AGAIN}: `{}` has answered {outcome}, and {problem}", choice.id))
    }

    fn read_situation(&self, host: usize) -> Situation {
        let cluster = &self.operator.stress.cluster;
        let status = cluster.hosts[host].status(&cluster.world)?;
        let running = status.nodes.iter().filter(|node| node.up).map(|node| node.id).collect();
        Some((status.history.version(), running))
    }

    /// Reads the plan, and acts on it, unless the operator is called away.
    fn follow_choice(
        &mut self,
        host: usize,
        status: &GetClusterStatusResponse,
        remedy: &RemedyResp,
        choice: &ChoiceResp,
    ) -> Result<(), String> {
        let before = self.read_situation(host);
        let node = self.node_of(host);
        let outcome = match self.operator.plan_choice(host, remedy, choice) {
            Ok(plan) => {
                let planned = self.read_situation(host);
                if !self.hesitate()? || self.node_of(host) != node {
                    return Ok(());
                }
                let is_stale = before == planned && planned != self.read_situation(host);
                let outcome = self.operator.take_step(&plan);
                if is_stale && outcome.is_ok() {
                    return Err(format!("host {host} has acted on a stale plan: {choice:?}"));
                }
                outcome.map(|step| (plan, step))
            }
            Err(refused) => Err(refused),
        };
        let refusal = match outcome {
            Ok((plan, step)) => {
                step.invitation.iter().for_each(|shown| self.note_invitation(shown));
                self.note_success(status, choice, &plan)?;
                self.note_returned_node(host, status, remedy);
                None
            }
            Err(refused) if refused.refusal == Some(Refusal::Outdated) => return Ok(()),
            Err(_) if !self.operator.list_running().contains(&host) => return Ok(()),
            Err(refused) => Some(refused.message),
        };
        let problem = remedy.problem.clone();
        let at = self.operator.stress.cluster.world.now;
        self.attempts.push(Attempt { problem, choice: choice.id.clone(), host, at, refusal });
        Ok(())
    }

    /// Sometimes lets things happen between a plan and its action. Returns whether the operator goes on.
    fn hesitate(&mut self) -> Result<bool, String> {
        match self.operator.rng.below(12) {
            0 => return Ok(false),
            1 => self.operator.wait(MINUTE)?,
            2 | 3 => _ = self.suffer_later_mishap()?,
            _ => {}
        }
        Ok(true)
    }

    fn note_success(
        &mut self,
        status: &GetClusterStatusResponse,
        choice: &ChoiceResp,
        plan: &Plan,
    ) -> Result<(), String> {
        let wish = if choice.kind == ChoiceKind::Apply {
            status.staged.as_ref().and_then(|staged| staged.copies)
        } else {
            let stores = |node: &&NodeResp| {
                let has_capacity = node.role.as_ref().is_some_and(|role| role.capacity.is_some());
                has_capacity || choice.nodes.contains(&node.id)
            };
            let present = status.nodes.iter().filter(stores).count() as u64;
            (choice.kind == ChoiceKind::KeepCopies).then_some(present)
        };
        if let Some(wish) = wish.and_then(|copies| u16::try_from(copies).ok()) {
            self.wanted_copies = wish;
            // The wish must leave its machine before the next mishap.
            self.operator.wait(20 * SECOND)?;
        }
        if choice.kind == ChoiceKind::Ban {
            let named = self.stolen.iter().filter(|it| choice.nodes.contains(&it.to_string()));
            self.banned.extend(named);
        }
        // Other layouts may bring a problem back.
        let version = self.read_situation(plan.host).map(|(version, _)| version);
        if version != Some(status.layout_version) {
            self.operator.stress.cluster.world.stats.layouts += 1;
            self.attempts.clear();
        }
        if plan.shown.loses_data {
            self.check_named_losses(choice, plan)?;
            self.operator.ledger.announce_losses();
        }
        Ok(())
    }

    /// Putting a returned node to use is a wish for the copies that there were before its loss, as the choice says.
    fn note_returned_node(
        &mut self,
        host: usize,
        before: &GetClusterStatusResponse,
        remedy: &RemedyResp,
    ) {
        let mut answered = before.problems.iter().filter(|it| it.remedy.as_ref() == Some(remedy));
        if answered.any(|problem| problem.code == code::SPARE_COPIES.name) {
            let cluster = &self.operator.stress.cluster;
            let status = cluster.hosts[host].status(&cluster.world);
            let raised = status.map_or(0, |status| status.history.wanted_copies());
            self.wanted_copies = self.wanted_copies.max(raised);
        }
    }

    /// Excuses the keys whose last copy the step has destroyed, if its plan has named them.
    fn check_named_losses(&mut self, choice: &ChoiceResp, plan: &Plan) -> Result<(), String> {
        let text = plan.shown.message.join(" ");
        let is_named =
            |key: &String| text.split(|c: char| !c.is_alphanumeric()).any(|it| it == key);
        if choice.kind == ChoiceKind::DeleteObjects && self.may_have_forked {
            // The other side may have copies, which the deletion reaches later.
            self.operator.ledger.excuse_keys(is_named);
        }
        match self.operator.excuse_lost()?.into_iter().find(|key| !is_named(key)) {
            Some(key) => Err(format!("{NAMES_ITS_LOSSES}: {key} is destroyed after: {text}")),
            None => Ok(()),
        }
    }
}
