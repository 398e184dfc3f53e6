//! `mews repair`.

use std::mem::discriminant;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{PerNode, Refusal, RepairRequest, RepairType, ScrubAction},
    call,
};
use serde_json::{Value, json};

use super::{Client, Failure, Json, Output, find, format_node_errors, value::parse_answer, wait};
use crate::page::Page;

/// Start a repair: tables, blocks, versions, uploads, block-refs, counters, objects, encryption, rebalance, hand-over, or scrub.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "repair",
    example = "  {command_name} tables --node '*' --wait\n  {command_name} scrub pause"
)]
pub struct RepairArgs {
    /// kind of repair
    #[argh(positional, arg_name = "repair")]
    pub repair: String,
    /// start (default) or cancel; for scrub also pause or resume
    #[argh(positional)]
    pub action: Option<String>,
    /// node: a host name, an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    pub node: String,
    /// wait until the repair is complete, and show progress; Ctrl-C does not stop the repair
    #[argh(switch)]
    pub wait: bool,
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
    let body = RepairRequest { repair_type, cancel, pause_secs: None };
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
        return Ok(Output::with_page(json, words));
    }
    Output::per_node(json, |_| Page::new().line(message))
}
