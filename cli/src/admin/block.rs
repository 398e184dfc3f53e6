//! `mews block`.

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{self, BlockErrorResp},
    call,
};
use mews_base::span::format_seconds;

use super::{Client, Failure, Output, confirm::require_confirmation, find, value::labelled_row};
use crate::{page::Page, terminal};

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
    /// target node: a host name, an ID prefix, self, or * for all nodes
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
    /// target node: a host name, an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    pub node: String,
}

/// Retry fetching blocks immediately.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "retry-now")]
pub struct BlockRetry {
    /// block hashes
    #[argh(positional)]
    pub hashes: Vec<String>,
    /// retry all blocks with errors
    #[argh(switch)]
    pub all: bool,
    /// target node: a host name, an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    pub node: String,
}

/// Delete all objects and uploads that reference lost blocks. The command refuses if a node may
/// still hold one of the blocks.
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
            let json = client.call(
                call::ListBlockErrors,
                &[("node", &find::node_selector(client, &args.node)?)],
            )?;
            Output::per_node(json, show_block_errors)
        }
        BlockCommand::Info(args) => {
            let body = api::BlockRequest { block_hash: args.hash };
            let json = find::call_nodes(client, call::GetBlockInfo, &args.node, &body)?;
            Output::per_node(json, show_block)
        }
        BlockCommand::RetryNow(args) => {
            if args.all != args.hashes.is_empty() {
                return Err(Failure::Usage("missing block hashes, or --all".to_owned()));
            }
            let body = api::RetryRequest { all: args.all, block_hashes: args.hashes };
            let json = find::call_nodes(client, call::RetryBlockResync, &args.node, &body)?;
            Output::per_node(json, |retried: api::LocalRetryBlockResyncResponse| {
                Page::new().line(format!("Retrying {} blocks.", retried.count))
            })
        }
        BlockCommand::Purge(args) => {
            if args.hashes.is_empty() {
                return Err(Failure::Usage("missing block hashes".to_owned()));
            }
            let body = api::PurgeRequest(args.hashes);
            require_confirmation(args.yes, &describe_purge(client, &body)?)?;
            let json = find::call_nodes(client, call::PurgeBlocks, "self", &body)?;
            let answers = json.parse()?;
            let failure = answers.success.values().find_map(|it| describe_rest(&body, it));
            let mut output = Output::per_node(json, show_purge_result)?;
            output.failure = output.failure.or(failure);
            Ok(output)
        }
    }
}

/// Says why a purge is incomplete. `None` if no object contains one of its blocks any more.
fn describe_rest(
    api::PurgeRequest(hashes): &api::PurgeRequest,
    purged: &api::LocalPurgeBlocksResponse,
) -> Option<String> {
    let advice = if purged.more || purged.refs_without_owner != 0 {
        "repeat this command"
    } else if purged.blocks_purged + purged.blocks_given_up < hashes.len() {
        "some objects have changed meanwhile. `mews lost` lists them. Repeat this command"
    } else {
        return None;
    };
    Some(format!("the purge is incomplete; {advice}"))
}

/// Prints the objects that a purge would delete, and returns its effect for the question.
fn describe_purge(client: &Client, body: &api::PurgeRequest) -> Result<String, Failure> {
    let revival = "In a bucket with versioning, the previous version of such an object becomes the \
         current one";
    let json = match find::call_nodes(client, call::PreviewPurgeBlocks, "self", body) {
        Ok(json) => json,
        Err(failure) if failure.has_code(api::ErrorCode::BlockNotLost) => return Err(failure),
        // The token may lack the scope for the preview, so the question is asked without the list.
        Err(reason) => {
            terminal::print_warning(&format!("cannot list the objects: {reason}"));
            return Ok(format!(
                "this deletes every object that refers to one of these blocks. {revival}"
            ));
        }
    };
    let previews = json.parse()?;
    let mut count = 0;
    let mut more = "";
    for preview in previews.success.values() {
        preview.names.iter().for_each(|name| terminal::print_message(&terminal::escape(name)));
        for name in &preview.locked {
            let name = terminal::escape(name);
            terminal::print_warning(&format!(
                "{name} is locked and stays, but its data is given up"
            ));
        }
        count += preview.names.len();
        if preview.more {
            more = ", and all others that refer to one of these blocks";
        }
    }
    Ok(format!(
        "this deletes the objects and uploads that are listed above ({count}){more}. {revival}"
    ))
}

fn show_block_errors(errors: Vec<BlockErrorResp>) -> Page {
    if errors.is_empty() {
        return Page::new().line("No block errors.");
    }
    let headings = ["block", "references", "errors", "last try", "next try", "reason"];
    let rows = errors.into_iter().map(|error| {
        [
            error.block_hash,
            error.refcount.to_string(),
            error.error_count.to_string(),
            format!("{} ago", format_seconds(error.last_try_secs_ago)),
            format!("in {}", format_seconds(error.next_try_in_secs)),
            error.reason,
        ]
    });
    Page::new().table(headings, rows)
}

fn show_block(block: api::LocalGetBlockInfoResponse) -> Page {
    let yes = |flag: bool| if flag { "yes" } else { "no" };
    let mut rows = vec![
        labelled_row("block", block.block_hash),
        labelled_row("references", block.refcount),
        labelled_row("on disk", yes(block.held)),
        labelled_row("missing", yes(block.queued)),
    ];
    rows.extend(block.error.map(|error| labelled_row("error", error.reason)));
    for version in block.versions {
        let deleted = if version.ref_deleted { " (dropped)" } else { "" };
        rows.push(labelled_row("part of", format!("{}{deleted}", version.version_id)));
    }
    Page::new().pairs(rows)
}

fn show_purge_result(purged: api::LocalPurgeBlocksResponse) -> Page {
    let mut page = Page::new().line(format!(
        "{} objects deleted, {} uploads aborted.",
        purged.objects_deleted, purged.uploads_deleted
    ));
    if purged.blocks_given_up > 0 {
        page = page.line("Locked versions stay, but their data is given up; see `mews lost`.");
    }
    if purged.refs_without_owner != 0 {
        page = page.warning(format!(
            "{} references have no known owner. Run `mews repair block-refs`, then repeat this \
             command.",
            purged.refs_without_owner
        ));
    }
    if purged.more {
        page = page.warning("More objects remain. Repeat this command.");
    }
    page
}
