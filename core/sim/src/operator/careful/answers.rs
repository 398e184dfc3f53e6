//! The operator's truthful answers to questions, and the steps outside Mews.

use mews_core::{
    admin_api::api::{ChoiceKind, ChoiceResp, GetClusterStatusResponse, ProblemResp, RemedyResp},
    problem::code,
};

use super::{CarefulOperator, Machine, promises::NOTICE_TIME};

/// What the operator does about a problem.
pub(super) enum Answer<'a> {
    Choose(&'a ChoiceResp),
    /// The operator has done something to the machines.
    Acted,
    Wait,
}

impl CarefulOperator<'_> {
    pub(super) fn act_outside<'a>(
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
        if self.remove_cause(problem)? {
            return Ok(Answer::Acted);
        }
        let absences = [code::NODE_DOWN, code::RELAY_DOWN, code::NODE_BANNED];
        let is_absence = absences.iter().any(|code| code.name == problem.code);
        match problem.subject.node.as_ref().and_then(|id| self.find_machine(id)) {
            Some(subject) if self.bring_back(subject, host)? => Ok(Answer::Acted),
            None if !self.is_whole() => self.bring_all_back().map(|()| Answer::Acted),
            Some(_) | None if is_absence => self.connect_stranded_node(host, remedy),
            Some(_) | None => Ok(Answer::Wait),
        }
    }

    /// Gives a node that stores nothing the address of a member.
    fn connect_stranded_node<'a>(
        &mut self,
        host: usize,
        remedy: &RemedyResp,
    ) -> Result<Answer<'a>, String> {
        let mut members = self.operator.list_serving();
        // The host may have a role in a layout that the cluster has never seen, so its remedy
        // decides whether it counts as a member.
        if remedy.step.contains("This node stores nothing") {
            members.retain(|member| *member != host);
        }
        if members.is_empty() || members.contains(&host) || !self.is_quiet() {
            return Ok(Answer::Wait);
        }
        let member = self.operator.rng.pick(&members);
        self.forward_port(member);
        self.connect(host, member);
        self.operator.wait(NOTICE_TIME).map(|()| Answer::Acted)
    }

    /// Whether the machine that a host was set up to dial is gone for good. While that machine
    /// exists, the host must connect without help.
    fn has_lost_contact(&self, host: usize) -> bool {
        let contact = self.operator.stress.cluster.hosts[host].contact();
        contact.is_some_and(|it| !matches!(self.machines[it], Machine::Running | Machine::Off))
    }

    /// Does what the step of a problem with lines or disks says. Returns whether there was anything
    /// to do.
    fn remove_cause(&mut self, problem: &ProblemResp) -> Result<bool, String> {
        // A new node cannot reach the others.
        if problem.code == code::NO_LAYOUT.name && !self.is_whole() {
            return self.bring_all_back().map(|()| true);
        }
        if problem.code == code::ONLY_RELAY.name {
            return Ok(self.forward_another_port());
        }
        let subject = problem.subject.node.as_ref().and_then(|id| self.find_machine(id));
        let Some(subject) = subject else { return Ok(false) };
        if problem.code == code::RELAYED_IN_ZONE.name {
            // The zone has machines at several sites, so no local address helps.
            return Ok(self.forward_port(subject));
        }
        if problem.code == code::LINE_CUT.name && self.is_whole() && self.is_quiet() {
            self.switch_off(subject);
            return self.switch_on(subject).map(|()| true);
        }
        // The disk is full, or nearly so. On a node without a role, only its snapshots show that.
        let codes = [code::DISK_FULL.name, code::SNAPSHOT_FAILING.name];
        let lacks_room = codes.contains(&problem.code.as_str()) || problem.subject.kind == "disk";
        Ok(lacks_room && self.enlarge_disk(subject))
    }

    pub(super) fn answer_question<'a>(
        &mut self,
        host: usize,
        status: &GetClusterStatusResponse,
        problem: &ProblemResp,
        remedy: &'a RemedyResp,
    ) -> Result<Answer<'a>, String> {
        if self.operator.rng.one_in(2) && self.remove_cause(problem)? {
            return Ok(Answer::Acted);
        }
        if problem.code == code::NO_LAYOUT.name
            && self.is_whole()
            && self.has_lost_contact(host)
            && remedy.choices.iter().any(|it| it.label.contains("mews node connect"))
        {
            return self.connect_stranded_node(host, remedy);
        }
        for id in remedy.choices.iter().flat_map(|choice| &choice.nodes) {
            if let Some(machine) = self.find_machine(id)
                && self.bring_back(machine, host)?
            {
                return Ok(Answer::Acted);
            }
        }
        self.visit_running_absentee(problem);
        let mut answers = Vec::new();
        for choice in &remedy.choices {
            answers.extend(vec![choice; self.weigh_choice(status, remedy, choice)]);
        }
        if answers.is_empty() {
            return Ok(Answer::Wait);
        }
        Ok(Answer::Choose(self.operator.rng.pick(&answers)))
    }

    /// No node relays between the sides of a fork, so a node behind NAT may only see that a member
    /// is down. As the manual says, the operator then goes to the machine that runs all the same.
    fn visit_running_absentee(&mut self, problem: &ProblemResp) {
        let subject = problem.subject.node.as_ref().and_then(|id| self.find_machine(id));
        let Some(subject) = subject else { return };
        let is_running = self.operator.list_running().contains(&subject);
        let may_be_on_other_side = self.may_have_forked || self.sees_fork(subject);
        if problem.code == code::NODE_DOWN.name && is_running && may_be_on_other_side {
            self.desk = Some(self.node_of(subject));
        }
    }

    /// Whether this host's status shows a fork. Even a true declaration of a loss makes one if a
    /// node out of reach has other layouts, so `may_have_forked` does not suffice.
    fn sees_fork(&self, host: usize) -> bool {
        let cluster = &self.operator.stress.cluster;
        cluster.hosts[host].status(&cluster.world).is_some_and(|status| status.fork.is_some())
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
            // The successor of a node that keeps its place meanwhile.
            ChoiceKind::Invite if !choice.nodes.is_empty() => {
                2 * usize::from(are_gone && !needs_ban)
            }
            ChoiceKind::Invite | ChoiceKind::Grow => 8,
            ChoiceKind::TakeBack => 6,
            ChoiceKind::Restore | ChoiceKind::Accept => 3,
            ChoiceKind::Revert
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
            | ChoiceKind::KeepBucket
            | ChoiceKind::ForgetBackup => 1,
            ChoiceKind::Replace
            | ChoiceKind::Remove
            | ChoiceKind::Ban
            | ChoiceKind::KeepCopies
            | ChoiceKind::Apply
            | ChoiceKind::Leave
            | ChoiceKind::Away
            | ChoiceKind::NewAddress
            | ChoiceKind::RestoreBackup
            | ChoiceKind::FreeUnclaimed
            | ChoiceKind::Export
            | ChoiceKind::Other(_) => 0,
        }
    }
}
