//! `mews fix` at a terminal.

use std::{
    thread,
    time::{Duration, Instant},
};

use mews_admin_api::api::{
    ChoiceKind, ChoiceResp, GetClusterStatusResponse, Refusal, RemedyKind, RemedyResp,
};
use serde_json::Value;

use super::{
    FixArgs,
    agenda::{Agenda, Turn},
    backup, explain_cause, finish_output, list_open_causes, plan_choice, show_commands,
    show_outcome,
};
use crate::{
    admin::{
        Client, Failure, Output,
        address::ask_for_new_address,
        confirm, fetch_status, held,
        node_change::{parse_away_time, set_away_time},
        status::Cause,
        trust::describe_invited_machine,
        wait::{WaitStatus, format_bytes_left, poll_until_complete},
    },
    page::Page,
    terminal,
};

const RESTART_POLL_INTERVAL: Duration = Duration::from_millis(500);

struct Dialog<'a> {
    client: &'a Client,
    args: &'a FixArgs,
    agenda: Agenda,
    /// The machines for which this run has printed a join command.
    invited: Vec<String>,
    has_waited: bool,
}

pub(super) fn run(client: &Client, args: &FixArgs) -> Result<Output, Failure> {
    let mut dialog =
        Dialog { client, args, agenda: Agenda::default(), invited: Vec::new(), has_waited: false };
    loop {
        let status = dialog.fetch_status()?;
        match dialog.agenda.choose_turn(&status, Instant::now()) {
            Turn::Present(cause) => dialog.present(cause),
            Turn::Wait(_) | Turn::Settle => dialog.wait_for_change()?,
            Turn::End => return Ok(dialog.end_run(&status)),
        }
    }
}

impl Dialog<'_> {
    /// A step may make the daemon restart itself, as it does for a new disk.
    fn fetch_status(&self) -> Result<GetClusterStatusResponse, Failure> {
        loop {
            match fetch_status(self.client) {
                Err(Failure::Failed(_)) if self.agenda.may_cause_restart(Instant::now()) => {
                    thread::sleep(RESTART_POLL_INTERVAL);
                }
                status => return status,
            }
        }
    }

    fn present(&mut self, cause: Cause<'_>) {
        let remedy = cause.remedy;
        if remedy.kind == RemedyKind::Question {
            terminal::print_to_stderr(&explain_cause(cause));
            self.ask_and_act(cause);
            terminal::print_to_stderr(&Page::new().blank_line());
            return;
        }
        // The run has printed its own join command, and need not offer another.
        if self.invited.is_empty() || !awaits_join(remedy) {
            let page = explain_cause(cause).append(show_commands(&remedy.choices));
            terminal::print_to_stderr(&page.blank_line());
        }
        self.agenda.record(remedy, None);
    }

    fn ask_and_act(&mut self, cause: Cause<'_>) {
        let remedy = cause.remedy;
        let choice = ask_for_choice(&remedy.choices).filter(|it| it.kind != ChoiceKind::Leave);
        if let Some(choice) = choice.filter(|it| it.kind == ChoiceKind::RestoreBackup) {
            return self.restore_backup(cause, choice);
        }
        let applied = match choice {
            // The problem stays, so the run must not wait for its end.
            Some(choice) if choice.kind == ChoiceKind::Away => {
                self.ask_for_away_time(choice).map(|()| false)
            }
            Some(choice) if choice.kind == ChoiceKind::NewAddress => {
                Ok(self.find_moved_node(choice))
            }
            Some(choice) if choice.kind == ChoiceKind::Export => {
                self.show_export(choice).map(|()| false)
            }
            // The repairs may take hours, and may free too little to end the problem.
            Some(choice) if choice.kind == ChoiceKind::FreeUnclaimed => {
                self.apply_choice(remedy, choice).map(|_| false)
            }
            Some(choice) => self.apply_choice(remedy, choice),
            None => Ok(false),
        };
        match applied {
            Ok(is_applied) => self.agenda.record(remedy, is_applied.then(Instant::now)),
            Err(failure) if failure.is_refusal(Refusal::Outdated) => {
                terminal::print_message(
                    "The cluster has changed in the meantime, so nothing was done.",
                );
            }
            // The other problems may still be solved. This one is named at the end.
            Err(failure) => {
                terminal::print_message(&format!("mews: {failure}"));
                self.agenda.record(remedy, None);
            }
        }
    }

    fn ask_for_away_time(&self, choice: &ChoiceResp) -> Result<(), Failure> {
        let Some(node) = choice.nodes.first() else { return Ok(()) };
        let question = "How long may it be away at a time (for example, 12h or 3w)? ";
        while let Some(answer) = confirm::ask_for_line(question) {
            match parse_away_time(&answer) {
                Ok(time) => {
                    terminal::print_to_stderr(
                        &set_away_time(self.client, node.clone(), time)?.page,
                    );
                    break;
                }
                Err(failure) => terminal::print_message(&format!("mews: {failure}")),
            }
        }
        Ok(())
    }

    fn show_export(&self, choice: &ChoiceResp) -> Result<(), Failure> {
        for node in &choice.nodes {
            terminal::print_to_stderr(&held::show_export(self.client, node)?.page);
        }
        Ok(())
    }

    /// Returns whether the node is connected.
    fn find_moved_node(&self, choice: &ChoiceResp) -> bool {
        let found = choice.nodes.first().and_then(|node| ask_for_new_address(self.client, node));
        found.inspect(|output| terminal::print_to_stderr(&output.page)).is_some()
    }

    fn restore_backup(&mut self, Cause { problem, remedy }: Cause<'_>, choice: &ChoiceResp) {
        let restored = backup::restore_from_backup(self.client, problem, choice, self.args.yes);
        let failure = match restored {
            Ok(output) => {
                terminal::print_to_stderr(&output.page);
                output.failure
            }
            Err(failure) => Some(failure.to_string()),
        };
        // The question comes again after a failure, since another backup may have the rest. So does
        // that of a loss, whose warning only the operator ends.
        let needs_answer = remedy.choices.iter().any(|it| it.kind == ChoiceKind::AcceptLoss);
        if let Some(reason) = failure {
            terminal::print_message(&format!("mews: {reason}"));
        } else if !needs_answer {
            self.agenda.record(remedy, Some(Instant::now()));
        }
    }

    /// Returns whether the operator has accepted the plan.
    fn apply_choice(&mut self, remedy: &RemedyResp, choice: &ChoiceResp) -> Result<bool, Failure> {
        let plan = plan_choice(self.client, &remedy.problem, choice, self.args)?;
        // `--yes` was typed before the question, so it cannot have meant this loss.
        let is_accepted = (self.args.yes && !plan.loses_data)
            || confirm::ask_yes_or_no(&format!("{}. Continue?", plan.describe_effect()));
        if !is_accepted {
            return Ok(false);
        }
        let step = plan.apply(self.client)?.parse()?;
        if choice.kind == ChoiceKind::Ban {
            for machine in self.invited.drain(..) {
                terminal::print_message(&format!(
                    "The ban has revoked the join command for {machine}."
                ));
            }
        }
        self.invited.extend(step.invitation.iter().map(describe_invited_machine));
        terminal::print_to_stderr(&show_outcome(self.client, choice, step));
        Ok(true)
    }

    /// Shows the progress until there is something to present, or nothing to wait for.
    fn wait_for_change(&mut self) -> Result<(), Failure> {
        if !std::mem::replace(&mut self.has_waited, true) {
            terminal::print_message(
                "Waiting. It is safe to press Ctrl-C: the nodes continue in the background.",
            );
        }
        let poll = || {
            let status = self.fetch_status()?;
            Ok(match self.agenda.choose_turn(&status, Instant::now()) {
                Turn::Wait(cause) => {
                    let left = format_bytes_left(&status);
                    WaitStatus::Running(format!("{}{left}", cause.remedy.summary))
                }
                Turn::Settle => WaitStatus::Running("The last step is taking effect.".to_owned()),
                Turn::Present(_) | Turn::End => WaitStatus::Complete(String::new()),
            })
        };
        poll_until_complete(poll, str::to_owned).map(drop)
    }

    /// Ends with the problems that are left, and with the machines that have yet to join.
    fn end_run(&self, status: &GetClusterStatusResponse) -> Output {
        let is_invited = |cause: &Cause<'_>| !self.invited.is_empty() && awaits_join(cause.remedy);
        let (invited, left): (Vec<_>, Vec<_>) = list_open_causes(status).partition(is_invited);
        let page = left.iter().fold(Page::new(), |page, cause| {
            page.warning(format!("Unresolved: {}", cause.remedy.summary))
        });
        if invited.is_empty() {
            return finish_output(status, Value::Null, page);
        }
        let page = page.line(match &self.invited[..] {
            [machine] => {
                format!("Mews does the rest once you run the join command above on {machine}.")
            }
            machines => format!(
                "Mews does the rest once you run each join command above on its own machine: {}.",
                machines.join(", and ")
            ),
        });
        // The copies are still missing, but nothing has failed.
        let output = finish_output(status, Value::Null, page);
        if left.is_empty() { output.without_reason() } else { output }
    }
}

/// Whether an invitation is open, and only its join is missing.
fn awaits_join(remedy: &RemedyResp) -> bool {
    remedy.kind == RemedyKind::Outside
        && remedy.choices.iter().any(|it| it.kind == ChoiceKind::Invite)
}

/// `None` if the operator gives no answer.
fn ask_for_choice(choices: &[ChoiceResp]) -> Option<&ChoiceResp> {
    let lines = choices.iter().zip(1..).map(|(it, number)| format!("  {number}  {}", it.label));
    terminal::print_to_stderr(&Page::new().lines(lines));
    loop {
        let answer = confirm::ask_for_line("Number, or Enter to decide later: ")?;
        let index = answer.parse().ok().and_then(|number: usize| number.checked_sub(1));
        if let Some(choice) = index.and_then(|index| choices.get(index)) {
            return Some(choice);
        }
    }
}
