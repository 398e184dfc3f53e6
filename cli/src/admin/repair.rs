//! `mews repair`.

use std::mem::discriminant;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    advice::warn_of_lost_nodes,
    api::{PerNode, Refusal, RepairRequest, RepairType, ScrubAction},
    call,
    node_names::NodeNames,
};
use serde_json::{Value, json};

use super::{
    Client, Failure, Json, Output, confirm, find, format_node_errors, value::parse_answer, wait,
};
use crate::{page::Page, terminal};

/// Start a repair: tables, blocks, versions, uploads, block-refs, counters, objects, encryption,
/// rebalance, hand-over, or scrub.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "repair",
    note = "The versions, uploads and block-refs repairs free unclaimed (orphaned) data that no \
            object references. Run them with --node '*'. If a node has ever been declared lost, \
            or has left without being drained, they only count that data unless you confirm at \
            the prompt or pass --yes.",
    example = "  {command_name} tables --node '*' --wait\n  {command_name} scrub pause"
)]
pub struct RepairArgs {
    /// kind of repair
    #[argh(positional, arg_name = "repair")]
    pub repair: String,
    /// start (default) or cancel; a scrub also accepts pause and resume
    #[argh(positional)]
    pub action: Option<String>,
    /// target node: a host name, an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    pub node: String,
    /// show progress and wait until the repair is complete; Ctrl-C does not stop the repair
    #[argh(switch)]
    pub wait: bool,
    /// free unclaimed data even if nodes were declared lost
    #[argh(switch)]
    pub yes: bool,
}

/// The kinds of repairs, by their names on the command line.
pub const KINDS: [(&str, RepairType); 11] = [
    ("tables", RepairType::Tables),
    ("blocks", RepairType::Blocks),
    ("versions", RepairType::Versions),
    ("uploads", RepairType::MultipartUploads),
    ("block-refs", RepairType::BlockRefs),
    ("counters", RepairType::BlockRc),
    ("objects", RepairType::Objects),
    ("encryption", RepairType::Encryption),
    ("rebalance", RepairType::Rebalance),
    ("hand-over", RepairType::HandOver),
    ("scrub", RepairType::Scrub(ScrubAction::Start)),
];

/// The name of a repair on the command line and in the list of workers.
pub(super) fn name_repair(repair: RepairType) -> &'static str {
    let same = KINDS.iter().find(|(_, kind)| discriminant(kind) == discriminant(&repair));
    same.map_or("", |(name, _)| name)
}

/// `mews repair`.
pub fn run_repair(client: &Client, args: &RepairArgs) -> Result<Output, Failure> {
    let action = args.action.as_deref().unwrap_or("start");
    let repair = args.repair.as_str();
    let Some((_, kind)) = KINDS.iter().find(|(name, _)| *name == repair) else {
        let names: Vec<&str> = KINDS.iter().map(|(name, _)| *name).collect();
        return Err(Failure::Usage(format!(
            "unknown repair `{repair}`; available: {}",
            names.join(", ")
        )));
    };
    let (repair_type, cancel) = match (repair, action) {
        (_, "start") => (*kind, false),
        ("scrub", "pause") => (RepairType::Scrub(ScrubAction::Pause), false),
        ("scrub", "resume") => (RepairType::Scrub(ScrubAction::Resume), false),
        ("scrub", "cancel") => (RepairType::Scrub(ScrubAction::Cancel), false),
        (_, "cancel") => (*kind, true),
        (repair, other) => {
            return Err(Failure::Usage(format!("{repair} does not support {other}")));
        }
    };
    if args.wait && action != "start" {
        return Err(Failure::Usage("--wait requires start".to_owned()));
    }
    if args.wait && *kind == RepairType::HandOver {
        let message = "hand-over does not support --wait; see `mews worker info offload`";
        return Err(Failure::Usage(message.to_owned()));
    }
    let mut body = RepairRequest { cancel, ..RepairRequest::start(repair_type) };
    if RepairType::FREEING.contains(kind) && !cancel {
        body.free_unclaimed = if args.yes { Some(true) } else { ask_about_lost_nodes(client) };
    } else if args.yes {
        return Err(Failure::usage("--yes requires the start of versions, uploads or block-refs"));
    }
    let mut json = find::call_nodes(client, call::LaunchRepairOperation, &args.node, &body)?;
    if *kind == RepairType::HandOver {
        // With `--node '*'`, only some nodes need to have rows.
        let mut answers: PerNode<Value> = parse_answer(json.raw())?;
        if !answers.success.is_empty() {
            answers
                .error
                .retain(|_, error| Refusal::from_message(error) != Some(Refusal::NothingHeld));
            json = Json::new(json!(answers));
        }
    }
    let message = match (repair, action) {
        ("hand-over", _) => {
            "The held objects are being published. `mews status` shows when all nodes have them."
        }
        ("scrub", "pause") => "Scrub paused for one day. To resume: mews repair scrub resume",
        ("scrub", "resume") => "Scrub resumed.",
        ("scrub", "cancel") => "Scrub cancelled. The next one starts on schedule.",
        (_, "cancel") => "Repair cancelled. Finished repairs are kept.",
        (_, _) => "Repair started. See `mews worker list`.",
    };
    if args.wait && format_node_errors(&json.parse()?).is_none() {
        let words = wait::for_repair(client, &args.node, *kind)?;
        return Ok(Output::with_page(json, client.name_nodes(&words)));
    }
    Output::per_node(json, |_| Page::new().line(message))
}

/// The operator's answer. `None` leaves the decision to the nodes, which free nothing after a
/// declared loss.
fn ask_about_lost_nodes(client: &Client) -> Option<bool> {
    let status = match find::fetch_status(client) {
        Ok(status) => status,
        // The token of a script may permit only the repair.
        Err(failure) => {
            terminal::print_warning(&format!(
                "cannot tell whether nodes were declared lost ({failure}); if so, the repair \
                 frees nothing without --yes"
            ));
            return None;
        }
    };
    let Some(lost) = &status.lost_nodes else { return None };
    terminal::print_message(&warn_of_lost_nodes(&NodeNames::from_answer(&status), lost));
    if confirm::can_ask() && confirm::ask_yes_or_no("Free the unclaimed data anyway?") {
        return Some(true);
    }
    terminal::print_message(
        "The repair frees nothing, and only counts. To free the data, add --yes.",
    );
    Some(false)
}
