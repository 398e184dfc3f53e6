//! `mews node`.

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{self, NodeRequest, Warning},
    call,
};
use serde_json::json;

use super::{
    Client, Failure, Output, confirm, find, held, layout::show_staged_layout, node_change,
    run_with_node_names, status, trust,
};
use crate::{client::complete_address, page::Page, terminal};

/// Manage nodes: invite, replace, remove, set, list, ban.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "node")]
pub struct NodeArgs {
    #[argh(subcommand)]
    pub command: NodeCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
pub enum NodeCommand {
    Invite(trust::NodeInvite),
    Replace(node_change::NodeReplace),
    Remove(node_change::NodeRemove),
    Set(node_change::NodeSet),
    List(NodeList),
    Ban(trust::NodeBan),
    Id(NodeId),
    Invitations(trust::NodeInvitations),
    Revoke(trust::NodeRevoke),
    Connect(NodeConnect),
    Drain(NodeDrain),
    Forget(NodeForget),
    Held(held::NodeHeld),
    Confirm(NodeConfirm),
}

/// List the nodes with their IDs, addresses and versions.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
pub struct NodeList {}

/// Print this node's ID@ADDRESS, to pass to `mews node connect` on another node.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "id")]
pub struct NodeId {}

/// Connect to a node.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "connect")]
pub struct NodeConnect {
    /// ID@HOST:PORT or HOST:PORT
    #[argh(positional)]
    pub place: String,
}

/// Stage the removal of a node, which first hands over its data.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "drain")]
pub struct NodeDrain {
    /// node ID prefix or host name
    #[argh(positional)]
    pub node: String,
}

/// Forget a node that has no role in the layout.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "forget")]
pub struct NodeForget {
    /// node ID prefix or host name
    #[argh(positional)]
    pub node: String,
}

/// Acknowledge a `mews status` warning that does not clear by itself.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "confirm",
    example = "  {command_name} clock\n  {command_name} loss --node 9011"
)]
pub struct NodeConfirm {
    /// clock (the node's clock is correct), loss (you are aware of the loss), or deletion (delete
    /// the data that the node is holding back)
    #[argh(positional)]
    pub warning: String,
    /// target node: a host name, an ID prefix, self, or * for all nodes
    #[argh(option, default = "String::from(\"self\")")]
    pub node: String,
    /// skip the confirmation before deleting
    #[argh(switch)]
    pub yes: bool,
}

fn confirm_warning(client: &Client, args: &NodeConfirm) -> Result<Output, Failure> {
    let warning = match args.warning.as_str() {
        "clock" => Warning::Clock,
        "loss" => Warning::Loss,
        "deletion" => {
            if !args.yes {
                confirm::require_confirmation(false, &held::describe_deletion(client, &args.node))?;
            }
            Warning::Deletion
        }
        other => {
            let reason = format!("unknown warning `{other}`; available: clock, loss, deletion");
            return Err(Failure::Usage(reason));
        }
    };
    let body = api::Confirmation { warning };
    let json = find::call_nodes(client, call::ConfirmNodeWarning, &args.node, &body)?;
    Output::per_node(json, |it: api::LocalConfirmNodeWarningResponse| Page::new().line(it.message))
}

/// `mews node`.
pub fn run_node(client: &Client, NodeArgs { command }: NodeArgs) -> Result<Output, Failure> {
    if matches!(command, NodeCommand::Id(_) | NodeCommand::Connect(_) | NodeCommand::List(_)) {
        // Here, the ID is part of an address, or has its own column.
        return run_node_command(client, command);
    }
    if matches!(command, NodeCommand::Ban(_)) {
        // The advice after a ban has a command that needs the IDs of the nodes, so IDs are replaced
        // by names only in an error.
        let output = run_node_command(client, command);
        return output.map_err(|failure| failure.map_reason(|reason| client.name_nodes(reason)));
    }
    run_with_node_names(client, run_node_command, command)
}

fn run_node_command(client: &Client, command: NodeCommand) -> Result<Output, Failure> {
    match command {
        NodeCommand::Id(_) => {
            let status = find::fetch_status(client)?;
            let id = status.node;
            let address =
                status.nodes.into_iter().find(|node| node.id == id).and_then(|me| me.addr);
            let text = match &address {
                Some(address) => format!("{id}@{address}\n"),
                None => format!("{id}\n"),
            };
            let local = address.as_deref().is_some_and(|address| {
                let address: Option<std::net::SocketAddr> = address.parse().ok();
                address.is_some_and(|address| address.ip().is_loopback())
            });
            if local {
                terminal::print_warning(
                    "other machines cannot reach this address; set rpc_bind_addr and \
                     rpc_public_addr",
                );
            }
            Ok(Output::with_page(json!({ "id": id, "addr": address }), text))
        }
        NodeCommand::Connect(args) => {
            let json = client.post(call::ConnectClusterNodes, &[complete_address(&args.place)])?;
            let answers = json.parse()?;
            let failed = answers.into_iter().find_map(|answer| answer.error);
            let page = match failed {
                Some(_) => Page::new(),
                None => {
                    Page::new().line(format!("Connected to {}. See `mews status`.", args.place))
                }
            };
            Ok(Output::with_page(json, page).with_failure(failed))
        }
        NodeCommand::Drain(args) => {
            let node = find::node_id(client, &args.node)?;
            show_staged_layout(client.post(call::DrainNode, &NodeRequest { node })?)
        }
        NodeCommand::Replace(args) => node_change::replace_node(client, args),
        NodeCommand::Remove(args) => node_change::remove_node(client, &args),
        NodeCommand::Set(args) => node_change::set_node(client, args),
        NodeCommand::List(_) => status::run_node_list(client),
        NodeCommand::Invite(args) => trust::create_invitation(client, args),
        NodeCommand::Invitations(_) => trust::list_invitations(client),
        NodeCommand::Revoke(args) => trust::revoke_invitation(client, args),
        NodeCommand::Ban(args) => trust::ban_nodes(client, &args),
        NodeCommand::Held(args) => held::list_held(client, &args),
        NodeCommand::Confirm(args) => confirm_warning(client, &args),
        NodeCommand::Forget(args) => {
            let node = find::present_or_gone_node_id(client, &args.node)?;
            let json = client.post(call::ForgetNode, &NodeRequest { node })?;
            Ok(Output::with_page(
                json,
                "Node forgotten. It reappears if it still runs, unless you lock it out with `mews \
                 node ban`.\n",
            ))
        }
    }
}
