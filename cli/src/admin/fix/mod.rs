//! `mews fix`: renders the remedies of the daemon, and passes on the operator's answers. It decides
//! nothing itself.

mod agenda;
mod backup;
mod dialog;
#[cfg(test)]
mod tests;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{ChoiceKind, ChoiceResp, GetClusterStatusResponse, NodeResp, RemedyKind, StepResp},
    call,
    node_names::NodeNames,
};
use mews_base::plural::format_count;
use serde_json::{Value, json};

use super::{
    Client, Failure, Json, Output, address, confirm, held,
    plan::{Action, Plan, require_destroyed, show_result},
    status::{Cause, describe_accepted, is_deliberate, list_causes},
    trust,
    value::as_list,
};
use crate::page::Page;

/// Resolve problems interactively, the worst first, showing a plan before each change.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "fix",
    note = "Without a terminal, or with --json, it changes nothing and prints the command for each \
        answer. It is safe to press Ctrl-C: the next run continues where this one stopped.",
    error_code(0, "No problem is left, or the given answer was carried out."),
    error_code(1, "A problem is left."),
    error_code(2, "Usage error, or a missing confirmation.")
)]
pub struct FixArgs {
    /// for scripts: a problem and one of its choices, as printed by `mews fix`
    #[argh(positional, arg_name = "answer")]
    words: Vec<String>,
    /// confirm that the machines named in the answer are gone for good
    #[argh(switch)]
    destroyed: bool,
    /// HOST or HOST:PORT at which a new machine reaches this node (default: as for an invitation),
    /// or the new address of a node
    #[argh(option)]
    address: Option<String>,
    /// accept plans without confirmation; does not answer questions
    #[argh(switch)]
    yes: bool,
}

/// `mews fix`.
pub fn run_fix(client: &Client, args: &FixArgs, as_json: bool) -> Result<Output, Failure> {
    let answer = match &args.words[..] {
        [] if !args.destroyed => None,
        [problem, choice] => Some((problem, choice)),
        _ => {
            return Err(Failure::usage(
                "an answer needs a problem and a choice; `mews fix` prints the commands",
            ));
        }
    };
    let json = client.call(call::GetClusterStatus, &[])?;
    match answer {
        Some((problem, choice)) => apply_answer(client, &json.parse()?, problem, choice, args),
        None if confirm::can_ask() && !as_json => dialog::run(client, args),
        None => report_problems(&json, &|node| held::show_export(client, node)),
    }
}

/// The causes that need attention.
fn list_open_causes(status: &GetClusterStatusResponse) -> impl Iterator<Item = Cause<'_>> {
    list_causes(status).filter(|cause| !is_deliberate(cause.problem))
}

/// Whether the nodes have yet to finish a change of the layout, or to count the copies that they
/// lack after one.
fn is_change_under_way(status: &GetClusterStatusResponse) -> bool {
    let is_counting = |node: &NodeResp| node.is_up && status.copying.unknown.contains(&node.id);
    !status.waiting_for.is_empty()
        || (status.layout_version > 1 && status.nodes.iter().any(is_counting))
}

/// Prints the problems with their commands, and changes nothing.
fn report_problems(
    json: &Json<GetClusterStatusResponse>,
    show_export: &dyn Fn(&str) -> Result<Output, Failure>,
) -> Result<Output, Failure> {
    let status = json.parse()?;
    let is_cause = |problem: &&Value| problem["remedy"]["causedBy"].is_null();
    let causes: Vec<&Value> = as_list(&json.raw()["problems"]).iter().filter(is_cause).collect();
    let document = json!({ "problems": causes });
    let page = list_open_causes(&status).fold(Page::new(), |page, cause| {
        let page = page.append(explain_cause(cause)).append(show_commands(&cause.remedy.choices));
        match find_node_to_export(&cause.remedy.choices).map(show_export) {
            Some(Ok(commands)) => page.blank_line().append(commands.page).blank_line(),
            Some(Err(failure)) => page.line(format!("Cannot list them: {failure}")).blank_line(),
            None => page.blank_line(),
        }
    });
    let has_question = list_open_causes(&status).any(|it| it.remedy.kind == RemedyKind::Question);
    let hint = has_question.then_some(
        "Nothing was changed. Run one of these commands, or run `mews fix` in a terminal.",
    );
    Ok(finish_output(&status, document, page.lines(hint)))
}

/// The node whose held objects only an export can bring back.
fn find_node_to_export(choices: &[ChoiceResp]) -> Option<&str> {
    if choices.iter().any(|it| it.kind == ChoiceKind::Restore) {
        return None;
    }
    let export = choices.iter().find(|it| it.kind == ChoiceKind::Export)?;
    export.nodes.first().map(String::as_str)
}

/// Ends a run: it fails if a problem is left.
fn finish_output(status: &GetClusterStatusResponse, document: Value, page: Page) -> Output {
    if status.problems.iter().all(is_deliberate) {
        let chosen = list_causes(status).map(|it| format!("By your choice: {}", it.remedy.summary));
        let verdict = match is_change_under_way(status) {
            true => {
                "No problem is known, but a change is under way. Keep all nodes running and run \
                 `mews fix` again later."
            }
            false => "No problem is left.",
        };
        return Output::with_page(
            document,
            page.line(verdict).lines(chosen).lines(describe_accepted(status)),
        );
    }
    let count = list_open_causes(status).count().max(1) as u64;
    let failure = format!("{} left", format_count(count, "problem is", "problems are"));
    Output::with_page(document, page).with_failure(Some(failure))
}

/// The problem, then its question or its next step.
fn explain_cause(Cause { remedy, .. }: Cause<'_>) -> Page {
    let page = Page::new().warning(&remedy.summary);
    match remedy.kind {
        RemedyKind::Question => page.lines(&remedy.question),
        RemedyKind::Wait | RemedyKind::Outside | RemedyKind::Other(_) => page.line(&remedy.step),
    }
}

fn show_commands(choices: &[ChoiceResp]) -> Page {
    choices.iter().fold(Page::new(), |page, choice| {
        let command = choice.command.iter().map(|command| format!("      {command}"));
        page.line(format!("  - {}", choice.label)).lines(command)
    })
}

/// `mews fix PROBLEM CHOICE`.
fn apply_answer(
    client: &Client,
    status: &GetClusterStatusResponse,
    problem: &str,
    choice: &str,
    args: &FixArgs,
) -> Result<Output, Failure> {
    let mut remedies = status.problems.iter().filter_map(|it| Some((it, it.remedy.as_ref()?)));
    let (found, remedy) = remedies.find(|(_, it)| it.problem == problem).ok_or_else(|| {
        Failure::failed(format!(
            "there is no problem {problem}; it may have been resolved. See `mews fix`"
        ))
    })?;
    let choice = remedy.choices.iter().find(|it| it.id == choice).ok_or_else(|| {
        Failure::failed(format!("{problem} has no choice {choice} now. See `mews fix`"))
    })?;
    if choice.kind == ChoiceKind::Leave {
        return Ok(Output::with_line(
            json!(StepResp::default()),
            "Nothing was changed.".to_owned(),
        ));
    }
    if choice.kind == ChoiceKind::RestoreBackup {
        return backup::restore_from_backup(client, found, choice, args.yes);
    }
    if let (ChoiceKind::Export, [node]) = (&choice.kind, &choice.nodes[..]) {
        return held::show_export(client, node);
    }
    if let (ChoiceKind::NewAddress, [node]) = (&choice.kind, &choice.nodes[..]) {
        let missing = || Failure::usage("give the node's new address with --address HOST");
        return address::connect_at(client, node, args.address.as_deref().ok_or_else(missing)?);
    }
    let gives_up_nodes =
        matches!(choice.kind, ChoiceKind::Replace | ChoiceKind::Remove | ChoiceKind::Ban);
    if gives_up_nodes && !args.destroyed {
        let names = NodeNames::from_answer(status);
        let names: Vec<String> = choice.nodes.iter().map(|id| names.get(id)).collect();
        require_destroyed(&names.join(", "))?;
    }
    let json = plan_choice(client, problem, choice, args)?.confirm_and_apply(client, args.yes)?;
    Output::parse(json, |step| show_outcome(client, choice, step))
}

fn plan_choice(
    client: &Client,
    problem: &str,
    choice: &ChoiceResp,
    args: &FixArgs,
) -> Result<Plan, Failure> {
    let action = Action::ApplyRemedy { problem: problem.to_owned(), choice: choice.id.clone() };
    Plan::show(client, action, args.address.clone())
}

fn show_outcome(client: &Client, choice: &ChoiceResp, step: StepResp) -> Page {
    let page = show_result(step);
    if choice.kind != ChoiceKind::Ban {
        return page;
    }
    page.blank_line().append(trust::list_exposed_secrets(client, &choice.nodes))
}
