//! The remedy of each problem, and the calls that carry it out. `architecture/remedies.md` has the
//! design.

mod action;
mod backups;
mod cause;
pub(crate) mod copies;
mod held;
mod machine;
#[cfg(test)]
mod manual_tests;
mod objects;
mod question;
pub(crate) mod removal;
pub(crate) mod snapshots;
mod wish;

use std::time::Duration;

use mews_admin_api::{
    api::{self, ChoiceKind, RemedyKind},
    node_names::NodeNames,
};
use mews_base::id::NodeId;
use mews_cluster::{
    node::status::Status,
    problem::{Problem, Way, code, format_id, format_ids},
    task::{Cx, Reason},
};

use self::{
    action::{Action, Step},
    removal::Removal,
};
use crate::{
    authorize::AdminPrincipal,
    backup,
    cluster::{self, parse_node_id},
    error::AdminError,
};
pub(crate) use action::{Operation, Plan};
pub(crate) use backups::offer_restores;
pub(crate) use cause::follows_from;
pub(crate) use copies::describe_outcome;
pub(crate) use objects::NodeRequest;

/// How long a call waits for the end of the problem, which its node must notice and report.
const END_WAIT: Duration = Duration::from_secs(8);

/// What to do about one problem. Its texts name nodes by their IDs.
struct Remedy {
    kind: RemedyKind,
    summary: String,
    step: String,
    question: Option<String>,
    choices: Vec<Choice>,
}

/// The texts of a problem, from its row of the table.
struct Texts {
    summary: String,
    step: String,
}

struct Choice {
    id: String,
    kind: ChoiceKind,
    label: String,
    nodes: Vec<NodeId>,
    /// `None` if only `mews fix` does it.
    command: Option<String>,
    /// `None` if the operator acts.
    action: Option<Action>,
}

impl Remedy {
    fn wait(summary: String, step: impl Into<String>) -> Self {
        let step = step.into();
        Self { kind: RemedyKind::Wait, summary, step, question: None, choices: Vec::new() }
    }

    fn outside(summary: String, step: impl Into<String>) -> Self {
        Self { kind: RemedyKind::Outside, ..Self::wait(summary, step) }
    }
}

fn build_remedy(status: &Status, problem: &Problem) -> Remedy {
    let Some(code) = problem.kind() else {
        // A node of a later release has reported it.
        return Remedy::outside(problem.seen.clone(), problem.advice.clone());
    };
    // The report of a node that is down may be out of date, and no call would reach it.
    if let Some(node) = problem.node.filter(|node| machine::is_away(status, *node)) {
        return machine::ask_about_machine(status, node);
    }
    if problem.is(code::MISSING_BLOCKS) && cause::lacks_room_for_copies(status, problem.node) {
        let step = problem.fill_text(code::DISK_FULL.way.step());
        return Remedy::outside(problem.fill_text("{node} has no room for its copies."), step);
    }
    let summary = code.summary.map_or(problem.seen.clone(), |text| problem.fill_text(text));
    let step = problem.fill_text(code.way.step());
    if let Some(node) = problem.node.filter(|_| problem.is(code::NODE_REFUSED)) {
        return machine::advise_upgrade(status, node, Texts { summary, step });
    }
    match code.way {
        Way::Wait(_) => Remedy::wait(summary, step),
        Way::ByFinder(_) if problem.is(code::DISK_FULL) => {
            let choices = question::list_freeing_choices(status);
            Remedy { choices, ..Remedy::outside(summary, problem.advice.clone()) }
        }
        Way::Outside(_) => Remedy::outside(summary, step),
        Way::Restart(_) => {
            let node = problem.node.unwrap_or(status.node);
            Remedy::outside(summary, check_restart(status, node, step))
        }
        Way::ByFinder(_) => Remedy::outside(summary, problem.advice.clone()),
        Way::Ask(question, _) => {
            let remedy = question::ask(question, status, problem, Texts { summary, step });
            let remedy = snapshots::name_snapshots(status, problem, remedy);
            wish::withhold_harmful_choices(status, remedy)
        }
    }
}

/// A step that stops a node, with its effect on requests. It is withheld while the stop of a second
/// node would do harm.
fn check_restart(status: &Status, node: NodeId, step: String) -> String {
    let Some(outage) = status.assess_without(&[node]).find_outage() else { return step };
    let name = format_id(node);
    let down: Vec<NodeId> =
        status.list_storage_nodes().into_iter().filter(|id| !status.is_up(*id)).collect();
    if down.is_empty() {
        return format!("{step} While {name} is off, {outage}.");
    }
    format!("Keep {name} running and start {} first: without both, {outage}.", format_ids(&down))
}

/// The remedy of a problem, among `all` problems of the status.
pub(crate) fn describe_remedy(
    status: &Status,
    names: &NodeNames,
    problem: &Problem,
    all: &[Problem],
) -> api::RemedyResp {
    let Remedy { kind, summary, step, question, choices } = build_remedy(status, problem);
    let name = problem.name();
    let describe_choice = |choice: Choice| {
        let calls = choice.action.iter().flat_map(Action::list_calls);
        let by_fix = || format!("mews fix {} {}", mews_base::shell::quote(&name), choice.id);
        let command = choice.command.as_deref().map(|command| names.replace_ids(command));
        api::ChoiceResp {
            command: command.or_else(|| choice.action.is_some().then(by_fix)),
            calls: calls.map(|call| call.name().to_owned()).collect(),
            label: names.replace_ids(&choice.label),
            nodes: choice.nodes.iter().map(ToString::to_string).collect(),
            id: choice.id,
            kind: choice.kind,
            backup: None,
        }
    };
    api::RemedyResp {
        caused_by: cause::find_cause(status, problem, all).map(Problem::name),
        kind,
        summary: names.replace_ids(&summary),
        step: names.replace_ids(&step),
        question: question.map(|text| names.replace_ids(&text)),
        choices: choices.into_iter().map(describe_choice).collect(),
        problem: name,
    }
}

async fn find_problem(cx: &Cx, name: &str) -> Result<(Status, Option<Problem>), AdminError> {
    let (status, _) = backup::read_status_with_backups(cx).await?;
    let problem = status.list_problems().into_iter().find(|it| it.name() == name);
    Ok((status, problem))
}

pub(crate) async fn apply_remedy(
    cx: &Cx,
    principal: &AdminPrincipal,
    request: api::ApplyRemedyRequest,
) -> Result<api::StepResp, AdminError> {
    let api::ApplyRemedyRequest { problem: name, choice, address, state } = request;
    let (status, problem) = find_problem(cx, &name).await?;
    let problem = problem.ok_or_else(|| action::refuse_outdated("there is no such problem now"))?;
    let all = status.list_problems();
    if cause::find_cause(&status, &problem, &all).is_some_and(|cause| cause.is(code::FORK)) {
        return Err(action::refuse_outdated("two groups of nodes are now running separately"));
    }
    let mut choices = build_remedy(&status, &problem).choices.into_iter();
    let chosen = choices.find(|it| it.id == choice).and_then(|it| it.action);
    let action =
        chosen.ok_or_else(|| action::refuse_outdated("the problem has no such choice now"))?;
    // A new layout waits for this request.
    let waits = action.works_in_background();
    let answer = Step { action, address, state }.take(cx, principal, &status).await?;
    let end = cx.now().mono.after(END_WAIT);
    while answer.applied
        && waits
        && cx.now().mono < end
        && find_problem(cx, &name).await?.1.is_some()
    {
        cx.sleep(Duration::from_millis(200), Reason("the end of a problem")).await;
    }
    Ok(answer)
}

pub(crate) async fn remove_node(
    cx: &Cx,
    principal: &AdminPrincipal,
    request: api::RemoveNodeRequest,
) -> Result<api::StepResp, AdminError> {
    let api::RemoveNodeRequest { node, is_destroyed, is_replaced, address, state } = request;
    if address.is_some() && !is_replaced {
        return Err(AdminError::invalid("`address` is only for the invitation of a replacement"));
    }
    let node = parse_node_id(&node)?;
    let action = Action::Remove(Removal { node, is_destroyed, is_replaced, is_stolen: false });
    Step { action, address, state }.take(cx, principal, &cluster::read_status(cx).await).await
}

pub(crate) async fn set_copies(
    cx: &Cx,
    principal: &AdminPrincipal,
    api::SetCopiesRequest { copies, state }: api::SetCopiesRequest,
) -> Result<api::StepResp, AdminError> {
    let step = Step { action: Action::SetCopies(copies), address: None, state };
    step.take(cx, principal, &cluster::read_status(cx).await).await
}
