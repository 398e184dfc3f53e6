//! `mews block`.

use argh::{ArgsInfo, FromArgs};
use serde_json::{Value, json};

use super::{
    Client, Failure, Output,
    confirm::require_confirmation,
    find,
    value::{as_list, format_duration, to_text},
};
use crate::page::{Page, to_row};

/// Manage blocks: list errors, retry, purge.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "block")]
pub struct BlockArgs {
    #[argh(subcommand)]
    pub command: BlockCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
pub enum BlockCommand {
    ListErrors(BlockErrors),
    Info(BlockInfo),
    RetryNow(BlockRetry),
    Purge(BlockPurge),
}

/// List blocks that a node failed to fetch.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list-errors")]
pub struct BlockErrors {
    /// node: an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    pub node: String,
}

/// Show a block and its references.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "info")]
pub struct BlockInfo {
    /// block hash
    #[argh(positional)]
    pub hash: String,
    /// node: an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    pub node: String,
}

/// Retry fetching blocks now.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "retry-now")]
pub struct BlockRetry {
    /// block hashes
    #[argh(positional)]
    pub hashes: Vec<String>,
    /// retry all blocks with errors
    #[argh(switch)]
    pub all: bool,
    /// node: an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    pub node: String,
}

/// Delete all objects and uploads that refer to lost blocks.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "purge")]
pub struct BlockPurge {
    /// block hashes
    #[argh(positional)]
    pub hashes: Vec<String>,
    /// skip the confirmation
    #[argh(switch)]
    pub yes: bool,
}

/// `mews block`.
pub fn run_block(client: &Client, args: BlockArgs) -> Result<Output, Failure> {
    match args.command {
        BlockCommand::ListErrors(args) => {
            let json = find::call_nodes(client, "ListBlockErrors", &args.node, None)?;
            Ok(Output::per_node(json, show_block_errors))
        }
        BlockCommand::Info(args) => {
            let body = json!({ "blockHash": args.hash });
            let json = find::call_nodes(client, "GetBlockInfo", &args.node, Some(&body))?;
            Ok(Output::per_node(json, show_block))
        }
        BlockCommand::RetryNow(args) => {
            let body = match (args.all, args.hashes.is_empty()) {
                (true, true) => json!({ "all": true }),
                (false, false) => json!({ "blockHashes": args.hashes }),
                (true, false) | (false, true) => {
                    return Err(Failure::Usage("missing block hashes, or --all".to_owned()));
                }
            };
            let json = find::call_nodes(client, "RetryBlockResync", &args.node, Some(&body))?;
            Ok(Output::per_node(json, |json| {
                Page::new().line(format!("Retrying {} blocks.", json["count"]))
            }))
        }
        BlockCommand::Purge(args) => {
            if args.hashes.is_empty() {
                return Err(Failure::Usage("missing block hashes".to_owned()));
            }
            require_confirmation(
                args.yes,
                "this deletes every object that refers to one of these blocks",
            )?;
            let json = find::call_nodes(client, "PurgeBlocks", "self", Some(&json!(args.hashes)))?;
            Ok(Output::per_node(json, show_purge_result))
        }
    }
}

/// Formats a node's answer to `ListBlockErrors`.
fn show_block_errors(errors: &Value) -> Page {
    if as_list(errors).is_empty() {
        return Page::new().line("No block errors.");
    }
    let mut rows =
        vec![to_row(&["block", "references", "errors", "last try", "next try", "reason"])];
    for error in as_list(errors) {
        let ago = |field: &str| format_duration(error[field].as_u64().unwrap_or(0));
        rows.push(vec![
            to_text(&error["blockHash"]),
            to_text(&error["refcount"]),
            to_text(&error["errorCount"]),
            format!("{} ago", ago("lastTrySecsAgo")),
            format!("in {}", ago("nextTryInSecs")),
            to_text(&error["reason"]),
        ]);
    }
    Page::new().table(rows)
}

/// Formats a node's answer to `GetBlockInfo`.
fn show_block(block: &Value) -> Page {
    let yes = |field: &str| if block[field] == true { "yes" } else { "no" };
    let mut rows = vec![
        vec!["block".to_owned(), to_text(&block["blockHash"])],
        vec!["references".to_owned(), to_text(&block["refcount"])],
        to_row(&["on disk", yes("held")]),
        to_row(&["missing", yes("queued")]),
    ];
    if !block["error"].is_null() {
        rows.push(vec!["error".to_owned(), to_text(&block["error"]["reason"])]);
    }
    for version in as_list(&block["versions"]) {
        let deleted = if version["refDeleted"] == true { " (dropped)" } else { "" };
        rows.push(vec![
            "part of".to_owned(),
            format!("{}{deleted}", to_text(&version["versionId"])),
        ]);
    }
    Page::new().pairs(rows)
}

/// Formats the answer of `PurgeBlocks`.
fn show_purge_result(purged: &Value) -> Page {
    let mut page = Page::new().line(format!(
        "{} objects deleted, {} uploads aborted.",
        purged["objectsDeleted"], purged["uploadsDeleted"]
    ));
    if purged["refsWithoutOwner"] != 0 {
        page = page.warning(format!(
            "{} references have no known owner. Run `mews repair block-refs`, then repeat this command.",
            purged["refsWithoutOwner"]
        ));
    }
    if purged["more"] == true {
        page = page.warning("More objects remain. Repeat this command.");
    }
    page
}
