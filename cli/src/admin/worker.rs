//! `mews worker`.

use argh::{ArgsInfo, FromArgs};
use serde_json::{Value, json};

use super::{
    Client, Failure, Output, find,
    value::{as_list, format_duration, object_fields, to_text},
};
use crate::page::{Page, to_row};

/// Manage background workers.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "worker",
    example = "  {command_name} list --node '*'\n  {command_name} get\n  {command_name} set pace idle"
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
    /// only busy workers
    #[argh(switch, short = 'b')]
    busy: bool,
    /// only failing workers
    #[argh(switch, short = 'e')]
    errors: bool,
    /// node: an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    node: String,
}

/// Show a worker.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "info")]
struct WorkerInfo {
    /// worker name or number
    #[argh(positional)]
    worker: String,
    /// node: an ID prefix, or self
    #[argh(option, default = "String::from(\"self\")")]
    node: String,
}

/// Show worker settings.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "get")]
struct WorkerGet {
    /// setting (default: all)
    #[argh(positional)]
    variable: Option<String>,
    /// node: an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    node: String,
}

/// Change a worker setting.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "set")]
struct WorkerSet {
    /// setting
    #[argh(positional)]
    variable: String,
    /// new value
    #[argh(positional)]
    value: String,
    /// node: an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    node: String,
}

/// `mews worker`.
pub fn run_worker(client: &Client, args: WorkerArgs) -> Result<Output, Failure> {
    match args.command {
        WorkerCommand::List(args) => {
            let filter = json!({ "busyOnly": args.busy, "errorOnly": args.errors });
            let json = find::call_nodes(client, "ListWorkers", &args.node, Some(&filter))?;
            Ok(Output::per_node(json, show_workers))
        }
        WorkerCommand::Info(args) => {
            if args.node == "*" {
                return Err(Failure::Usage(
                    "--node must name one node: worker numbers differ between nodes".to_owned(),
                ));
            }
            let all = find::call_nodes(client, "ListWorkers", &args.node, Some(&json!({})))?;
            let id = find_worker_id(&all, &args.worker)?;
            let body = json!({ "id": id });
            let json = find::call_nodes(client, "GetWorkerInfo", &args.node, Some(&body))?;
            Ok(Output::per_node(json, show_worker))
        }
        WorkerCommand::Get(args) => {
            let body = json!({ "variable": args.variable });
            let json = find::call_nodes(client, "GetWorkerVariable", &args.node, Some(&body))?;
            Ok(Output::per_node(json, show_variables))
        }
        WorkerCommand::Set(args) => {
            let body = json!({ "variable": args.variable, "value": args.value });
            let json = find::call_nodes(client, "SetWorkerVariable", &args.node, Some(&body))?;
            Ok(Output::per_node(json, |set| {
                let is =
                    format!("Set {} to {}.", to_text(&set["variable"]), to_text(&set["value"]));
                Page::new().line(is)
            }))
        }
    }
}

fn find_worker_id(answer: &Value, wanted: &str) -> Result<Value, Failure> {
    let nodes = object_fields(&answer["success"]);
    let mut all = nodes.values().flat_map(as_list);
    let meant = |worker: &&Value| worker["name"] == wanted || to_text(&worker["id"]) == wanted;
    let found = all.find(meant).map(|worker| worker["id"].clone());
    found.ok_or_else(|| {
        Failure::Failed(format!("no worker matches {wanted}. See `mews worker list`"))
    })
}

/// Formats a node's answer to `ListWorkers`.
pub(super) fn show_workers(workers: &Value) -> Page {
    if as_list(workers).is_empty() {
        return Page::new().line("None.");
    }
    let mut rows = vec![to_row(&["worker", "state", "errors", "queue", "progress", "more"])];
    for worker in as_list(workers) {
        rows.push(vec![
            to_text(&worker["name"]),
            format_state(worker),
            to_text(&worker["consecutiveErrors"]),
            to_text(&worker["queueLength"]),
            to_text(&worker["progress"]),
            list_notes(worker).join(", "),
        ]);
    }
    Page::new().table(rows)
}

/// Garage's state can be an object that also tells when a throttled worker continues.
fn format_state(worker: &Value) -> String {
    match &worker["state"] {
        Value::Object(throttled) => throttled.keys().next().cloned().unwrap_or_default(),
        other @ (Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)) => to_text(other),
    }
}

/// The worker's own messages, and its last error.
fn list_notes(worker: &Value) -> Vec<String> {
    let mut more: Vec<String> = as_list(&worker["freeform"]).iter().map(to_text).collect();
    let error = &worker["lastError"];
    if !error.is_null() {
        let ago = format_duration(error["secsAgo"].as_u64().unwrap_or(0));
        more.push(format!("failed {ago} ago: {}", to_text(&error["message"])));
    }
    more
}

/// Formats a node's answer to `GetWorkerInfo`.
fn show_worker(worker: &Value) -> Page {
    let mut rows = vec![
        vec!["worker".to_owned(), to_text(&worker["name"])],
        vec!["number".to_owned(), to_text(&worker["id"])],
        vec!["state".to_owned(), format_state(worker)],
        vec!["consecutive errors".to_owned(), to_text(&worker["consecutiveErrors"])],
        vec!["total errors".to_owned(), to_text(&worker["errors"])],
        vec!["queue".to_owned(), to_text(&worker["queueLength"])],
        vec!["progress".to_owned(), to_text(&worker["progress"])],
    ];
    if let Some(left) = worker["secsLeft"].as_u64() {
        rows.push(vec!["time left".to_owned(), format_duration(left)]);
    }
    rows.extend(list_notes(worker).into_iter().map(|line| vec!["also".to_owned(), line]));
    Page::new().pairs(rows)
}

/// Formats a node's answer to `GetWorkerVariable`.
fn show_variables(variables: &Value) -> Page {
    let rows =
        object_fields(variables).into_iter().map(|(name, value)| vec![name, to_text(&value)]);
    Page::new().pairs(rows.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::page::Screen;

    #[test]
    fn a_worker_is_found_by_name_or_number_and_shown() {
        let worker = json!({
            "id": 2, "name": "scrub", "state": "busy", "errors": 3, "consecutiveErrors": 0,
            "lastError": null, "queueLength": null, "progress": "4.2 %", "freeform": ["12 checked"],
            "secsLeft": 300,
        });
        let answer = json!({ "success": { "aa": [{ "id": 1, "name": "queue" }, worker] } });
        for wanted in ["scrub", "2"] {
            assert_eq!(find_worker_id(&answer, wanted).ok(), Some(json!(2)));
        }
        assert!(find_worker_id(&answer, "frob").is_err());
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
        assert_eq!(show_worker(&worker).render(Screen::default()), expected);
    }

    #[test]
    fn worker_variables_are_shown_as_pairs() {
        let answer = json!({ "pace": "normal", "snapshots-kept": "2" });
        let expected = "pace            normal\nsnapshots-kept  2\n";
        assert_eq!(show_variables(&answer).render(Screen::default()), expected);
    }
}
