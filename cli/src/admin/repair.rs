//! `mews repair`.

use argh::{ArgsInfo, FromArgs};
use serde_json::{Value, json};

use super::{Client, Failure, Output, find, format_node_errors, value::read, wait};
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
    pub what: String,
    /// start (default) or cancel; for scrub also pause or resume
    #[argh(positional)]
    pub action: Option<String>,
    /// node: an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    pub node: String,
    /// wait until the repair is complete, and show progress; Ctrl-C does not stop the repair
    #[argh(switch)]
    pub wait: bool,
}

/// The kinds of repairs, with their names in the Admin API.
pub const KINDS: [(&str, &str); 11] = [
    ("tables", "tables"),
    ("blocks", "blocks"),
    ("versions", "versions"),
    ("uploads", "multipartUploads"),
    ("block-refs", "blockRefs"),
    ("counters", "blockRc"),
    ("objects", "objects"),
    ("encryption", "encryption"),
    ("rebalance", "rebalance"),
    ("hand-over", "handOver"),
    ("scrub", "scrub"),
];

/// `mews repair`.
pub fn run_repair(client: &Client, args: &RepairArgs) -> Result<Output, Failure> {
    let action = args.action.as_deref().unwrap_or("start");
    let what = args.what.as_str();
    let Some((_, kind)) = KINDS.iter().find(|(name, _)| *name == what) else {
        let names: Vec<&str> = KINDS.iter().map(|(name, _)| *name).collect();
        return Err(Failure::Usage(format!(
            "unknown repair `{what}`; available: {}",
            names.join(", ")
        )));
    };
    let kind = if what == "scrub" { json!({ "scrub": action }) } else { json!(kind) };
    let cancel = match (what, action) {
        ("scrub", "start" | "pause" | "resume" | "cancel") | (_, "start") => false,
        (_, "cancel") => true,
        (what, other) => return Err(Failure::Usage(format!("{what} does not support {other}"))),
    };
    if args.wait && (matches!(what, "scrub" | "hand-over") || action != "start") {
        let worker = if what == "hand-over" { "offload" } else { "scrub" };
        return Err(Failure::Usage(format!(
            "--wait requires start; see `mews worker info {worker}`"
        )));
    }
    let body = json!({ "repairType": kind, "cancel": cancel });
    let json = find::call_nodes(client, "LaunchRepairOperation", &args.node, Some(&body))?;
    let message = match (what, action) {
        ("hand-over", _) => "The other nodes get the rows within about ten minutes.",
        ("scrub", "pause") => "Scrub paused for one day. To resume: mews repair scrub resume",
        ("scrub", "resume") => "Scrub resumed.",
        ("scrub", "cancel") => "Scrub cancelled. The next one starts on schedule.",
        (_, "cancel") => "Repair cancelled. Finished repairs are kept.",
        (_, _) => "Repair started. See `mews worker list`.",
    };
    if args.wait && format_node_errors::<Value>(&read(&json)?).is_none() {
        let words = wait::for_repair(client, &args.node, what)?;
        return Ok(Output::with_page(json, words));
    }
    Output::per_node(json, |_: Value| Page::new().line(message))
}
