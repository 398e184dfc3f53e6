//! `mews worker`.

use std::collections::BTreeMap;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{self, LocalSetWorkerVariableResponse, PerNode, WorkerInfoResp},
    call,
};
use mews_base::span::{self, format_seconds};

use super::{
    Client, Failure, Output,
    confirm::require_confirmation,
    find,
    settings::undo,
    value::{labelled_row, or_dash},
};
use crate::{page::Page, times};

/// Manage background workers.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "worker",
    example = "  {command_name} list --node '*'\n  {command_name} get\n  {command_name} set pace \
               idle"
)]
pub struct WorkerArgs {
    #[argh(subcommand)]
    command: WorkerCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum WorkerCommand {
    List(WorkerList),
    Info(WorkerInfo),
    Get(WorkerGet),
    Set(WorkerSet),
}

/// List workers and their errors.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
struct WorkerList {
    /// show only busy workers
    #[argh(switch, short = 'b')]
    busy: bool,
    /// show only failing workers
    #[argh(switch, short = 'e')]
    errors: bool,
    /// target node: a host name, an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    node: String,
}

/// Show details of a worker.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "info")]
struct WorkerInfo {
    /// worker name or number
    #[argh(positional)]
    worker: String,
    /// target node: a host name, an ID prefix, or self
    #[argh(option, default = "String::from(\"self\")")]
    node: String,
}

/// Show worker settings.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "get")]
struct WorkerGet {
    /// name of the setting (default: all)
    #[argh(positional)]
    variable: Option<String>,
    /// target node: a host name, an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    node: String,
}

/// Change a worker setting.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "set")]
struct WorkerSet {
    /// name of the setting
    #[argh(positional)]
    variable: String,
    /// new value
    #[argh(positional)]
    value: String,
    /// target node: a host name, an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    node: String,
    /// skip the confirmation before removing snapshots or shortening the undo
    #[argh(switch)]
    yes: bool,
}

/// `mews worker`.
pub fn run_worker(client: &Client, args: WorkerArgs) -> Result<Output, Failure> {
    match args.command {
        WorkerCommand::List(args) => {
            let filter = api::WorkerFilter { busy_only: args.busy, error_only: args.errors };
            let json = find::call_nodes(client, call::ListWorkers, &args.node, &filter)?;
            Output::per_node(json, show_workers)
        }
        WorkerCommand::Info(args) => {
            if args.node == "*" {
                return Err(Failure::Usage(
                    "--node must name one node: worker numbers differ between nodes".to_owned(),
                ));
            }
            let id = find_worker_id(&fetch_workers(client, &args.node)?, &args.worker)?;
            let body = api::WorkerRequest { id };
            let json = find::call_nodes(client, call::GetWorkerInfo, &args.node, &body)?;
            Output::per_node(json, show_worker)
        }
        WorkerCommand::Get(args) => {
            let body = api::GetVariableRequest { variable: args.variable };
            let json = find::call_nodes(client, call::GetWorkerVariable, &args.node, &body)?;
            Output::per_node(json, show_variables)
        }
        WorkerCommand::Set(args) => {
            times::check_variable(&args.variable, &args.value).map_err(Failure::Usage)?;
            if !args.yes {
                confirm_shorter_undo(client, &args)?;
            }
            let body = api::SetVariableRequest { variable: args.variable, value: args.value };
            let json = find::call_nodes(client, call::SetWorkerVariable, &args.node, &body)?;
            Output::per_node(json, |set: LocalSetWorkerVariableResponse| {
                let page = Page::new().line(format!("Set {} to {}.", set.variable, set.value));
                let removed = set.removed_snapshots.iter();
                page.lines(removed.map(|name| format!("Removed snapshot {name}.")))
            })
        }
    }
}

/// Asks before a new value removes snapshots, or the data that they keep. These may be the only way
/// to undo a deletion. An invalid value passes, because the node refuses it.
fn confirm_shorter_undo(client: &Client, args: &WorkerSet) -> Result<(), Failure> {
    match args.variable.as_str() {
        "metadata-daily-snapshot" if args.value == "off" => require_confirmation(
            false,
            "this removes the daily snapshots, which may be the only copy of the metadata, and \
             empties the trash. `mews undo` needs both",
        ),
        "metadata-snapshots-kept" if let Ok(kept) = args.value.parse() => {
            confirm_fewer_snapshots(client, args, kept)
        }
        undo::HOLD if let Some(hold) = span::parse(&args.value) => {
            undo::confirm_hold(client, &args.node, hold)
        }
        _ => Ok(()),
    }
}

fn confirm_fewer_snapshots(client: &Client, args: &WorkerSet, kept: u32) -> Result<(), Failure> {
    let body = api::GetVariableRequest { variable: Some(args.variable.clone()) };
    match find::call_nodes(client, call::GetWorkerVariable, &args.node, &body) {
        Ok(json) => {
            let present = json.parse()?;
            let mut values = present.success.values().flat_map(BTreeMap::values);
            let is_enough = |value: &String| value.parse().is_ok_and(|before: u32| before <= kept);
            // The question is skipped only if all nodes have answered. A node that is down may keep
            // more snapshots, and would remove them when it adopts the value.
            if present.error.is_empty() && values.all(is_enough) {
                return Ok(());
            }
        }
        // A token that may only set variables cannot tell, so it is asked in any case.
        Err(failure) if failure.is_refusal(api::Refusal::OutOfScope) => {}
        Err(failure) => return Err(failure),
    }
    let effect = match kept {
        0 => "this removes the snapshots of the metadata, also the daily one".to_owned(),
        _ => format!("this removes all snapshots of the metadata but the newest {kept}"),
    };
    require_confirmation(false, &effect)
}

pub(super) type WorkersByNode = PerNode<Vec<WorkerInfoResp>>;

pub(super) fn fetch_workers(client: &Client, node: &str) -> Result<WorkersByNode, Failure> {
    find::call_nodes(client, call::ListWorkers, node, &api::WorkerFilter::default())?.parse()
}

fn find_worker_id(answer: &WorkersByNode, wanted: &str) -> Result<u64, Failure> {
    let mut all = answer.success.values().flatten();
    let found = all.find(|worker| worker.name == wanted || worker.id.to_string() == wanted);
    found.map(|worker| worker.id).ok_or_else(|| {
        Failure::Failed(format!("no worker matches {wanted}. See `mews worker list`"))
    })
}

pub(super) fn show_workers(workers: Vec<WorkerInfoResp>) -> Page {
    if workers.is_empty() {
        return Page::new().line("None.");
    }
    let rows = workers.into_iter().map(|worker| {
        let errors = worker.consecutive_errors.to_string();
        let notes = list_notes(&worker).join(", ");
        let queue = or_dash(worker.queue_length);
        let progress = or_dash(worker.progress);
        [worker.name, worker.state.to_string(), errors, queue, progress, notes]
    });
    Page::new().table(["worker", "state", "errors", "queue", "progress", "more"], rows)
}

/// The worker's own messages, and its last error.
fn list_notes(worker: &WorkerInfoResp) -> Vec<String> {
    let error = worker.last_error.as_ref();
    let error =
        error.map(|it| format!("failed {} ago: {}", format_seconds(it.secs_ago), it.message));
    worker.freeform.iter().cloned().chain(error).collect()
}

fn show_worker(worker: WorkerInfoResp) -> Page {
    let mut rows = vec![
        labelled_row("worker", &worker.name),
        labelled_row("number", worker.id),
        labelled_row("state", &worker.state),
        labelled_row("consecutive errors", worker.consecutive_errors),
        labelled_row("total errors", worker.errors),
        labelled_row("queue", or_dash(worker.queue_length)),
        labelled_row("progress", or_dash(worker.progress.as_ref())),
    ];
    rows.extend(worker.secs_left.map(|left| labelled_row("time left", format_seconds(left))));
    rows.extend(list_notes(&worker).into_iter().map(|line| labelled_row("also", line)));
    Page::new().pairs(rows)
}

fn show_variables(variables: BTreeMap<String, String>) -> Page {
    Page::new().pairs(variables.into_iter().map(|(name, value)| vec![name, value]).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    #[test]
    fn a_worker_is_found_by_name_or_number_and_shown() {
        let worker = json!({
            "id": 2, "name": "scrub", "state": "busy", "errors": 3, "consecutiveErrors": 0,
            "lastError": null, "queueLength": null, "progress": "4.2 %", "freeform": ["12 checked"],
            "secsLeft": 300,
        });
        let answer = json!({ "success": { "aa": [{ "id": 1, "name": "queue" }, worker] } });
        for wanted in ["scrub", "2"] {
            assert_eq!(find_worker_id(&sample(&answer), wanted).ok(), Some(2));
        }
        assert!(find_worker_id(&sample(&answer), "frob").is_err());
        let expected = "\
worker              scrub
number              2
state               busy
consecutive errors  0
total errors        3
queue               -
progress            4.2 %
time left           5 min
also                12 checked
";
        assert_eq!(show_worker(sample(&worker)).render(Screen::default()), expected);
    }

    #[test]
    fn worker_variables_are_shown_as_pairs() {
        let answer = json!({ "pace": "normal", "snapshots-kept": "2" });
        let expected = "pace            normal\nsnapshots-kept  2\n";
        assert_eq!(show_variables(sample(&answer)).render(Screen::default()), expected);
    }
}
