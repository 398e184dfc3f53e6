//! `mews disk`.

mod add;
mod service;

use std::collections::BTreeMap;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{api, call, node_names::NodeNames};
use mews_base::size::BinarySize;
use serde_json::json;

use super::{
    Client, Failure, Output, find, run_with_node_names,
    value::{format_time, join_or_dash, or_dash},
};
use crate::page::Page;

/// Add a disk, show the state of disks, or clear their errors.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "disk",
    example = "  {command_name} add /mnt/disk2\n  {command_name} list\n  {command_name} clear /mnt/disk2 --node attic"
)]
pub struct DiskArgs {
    #[argh(subcommand)]
    command: DiskCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum DiskCommand {
    Add(add::DiskAdd),
    List(DiskList),
    Clear(DiskClear),
}

/// List the disks of all nodes with their state, space, and read, write and checksum errors.
/// Sleeping disks are not woken up.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
struct DiskList {}

/// Reset disk error counters. Stored data is not affected.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "clear")]
struct DiskClear {
    /// directory, as shown by `mews disk list` (default: all of the node's directories)
    #[argh(positional)]
    directory: Option<String>,
    /// target node: a host name, an ID prefix, self (default), or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    node: String,
}

/// `mews disk`.
pub fn run_disk(client: &Client, args: DiskArgs) -> Result<Output, Failure> {
    match args.command {
        DiskCommand::Add(args) => run_with_node_names(client, add::add_disk, &args),
        DiskCommand::List(_) => {
            let status = find::fetch_status(client)?;
            let disks: BTreeMap<_, _> = status.nodes.iter().map(|it| (&it.id, &it.disks)).collect();
            Ok(Output::with_page(json!(disks), show_disks(&status)))
        }
        DiskCommand::Clear(args) => run_with_node_names(client, clear_errors, args),
    }
}

fn clear_errors(client: &Client, args: DiskClear) -> Result<Output, Failure> {
    let body = api::DiskClearRequest { path: args.directory };
    let json = find::call_nodes(client, call::ClearDiskErrors, &args.node, &body)?;
    Output::per_node(json, |cleared: api::LocalClearDiskErrorsResponse| {
        Page::new().line(format!("Cleared the errors of {}.", join_or_dash(&cleared.paths)))
    })
}

fn show_disks(status: &api::GetClusterStatusResponse) -> Page {
    let names = NodeNames::from_answer(status);
    let mut rows = Vec::new();
    let mut notes = Page::new();
    for node in &status.nodes {
        let name = names.get(&node.id);
        if !node.is_up {
            notes = notes.line(format!("{name} is down, so the state of its disks is unknown."));
        } else if node.disks.is_empty() {
            notes = notes.line(format!("{name} has not reported any disks."));
        }
        rows.extend(node.disks.iter().map(|disk| {
            [
                name.clone(),
                disk.path.clone(),
                format!("{}{}", disk.kind, if disk.read_only { ", read-only" } else { "" }),
                disk.state.to_string(),
                disk.read_errors.to_string(),
                disk.write_errors.to_string(),
                disk.checksum_errors.to_string(),
                or_dash(disk.space.as_ref().map(|space| BinarySize(space.available))),
                or_dash(disk.space.as_ref().map(|space| BinarySize(space.total))),
                or_dash(disk.verified_at.as_deref().map(format_time)),
            ]
        }));
    }
    let problems = status.problems.iter().filter(|problem| problem.subject.kind == "disk");
    let notes = problems.fold(notes, |page, problem| page.warning(problem.text()));
    let headings = [
        "node",
        "directory",
        "use",
        "state",
        "read",
        "write",
        "checksum",
        "free",
        "size",
        "verified",
    ];
    let table = Page::new().table(headings, rows);
    if notes == Page::new() { table } else { table.blank_line().append(notes) }
}
