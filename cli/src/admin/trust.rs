//! `mews node invite`, `invitations`, `revoke` and `ban`.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{self, BanNodesResponse, BanRequest, InvitationResp, PerNode},
    call,
};
use mews_base::{plural::format_count, shell};

use super::{
    Client, Failure, Json, NamedItem, Output,
    address::ask_for_own_address,
    confirm, find, format_node_errors,
    value::{format_time, join_or_dash, or_dash, parse_duration, shorten_id},
};
use crate::{page::Page, terminal};

/// Print a token that lets other machines join this cluster.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "invite", example = "  {command_name} --address home.example.org")]
pub struct NodeInvite {
    /// HOST or HOST:PORT at which new machines can reach this node (default: rpc_public_addr, or
    /// the address used last time)
    #[argh(option)]
    address: Option<String>,
    /// number of nodes that may join (default: 2 for a single node, otherwise 1)
    #[argh(option)]
    nodes: Option<u16>,
    /// lifetime of the token, up to 30d (default: 1d)
    #[argh(option, from_str_fn(parse_duration))]
    expires_in: Option<Duration>,
}

/// List the invitations issued by all nodes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "invitations")]
pub struct NodeInvitations {}

/// Revoke an invitation. Nodes that have already joined are not affected.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "revoke")]
pub struct NodeRevoke {
    /// ID of the invitation
    #[argh(positional)]
    id: String,
}

/// Permanently lock out stolen nodes and change the cluster secret.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "ban", example = "  {command_name} office\n  {command_name} --unknown")]
pub struct NodeBan {
    /// node ID prefixes or host names
    #[argh(positional)]
    nodes: Vec<String>,
    /// ban without naming a node; use if the stolen node is already forgotten or rpc_secret has
    /// leaked
    #[argh(switch)]
    unknown: bool,
    /// keep this node in the cluster even though it is not in use or was banned by mistake; can be
    /// repeated
    #[argh(option)]
    keep: Vec<String>,
    /// skip the confirmation
    #[argh(switch)]
    yes: bool,
}

pub fn create_invitation(client: &Client, args: NodeInvite) -> Result<Output, Failure> {
    let expires_in_secs = args.expires_in.map(|time| time.as_secs());
    let mut request =
        api::InvitationRequest { address: args.address, nodes: args.nodes, expires_in_secs };
    let mut answer = client.post(call::CreateInvitation, &request);
    let lacks_address = answer.as_ref().is_err_and(|it| it.is_refusal(api::Refusal::NoAddress));
    if lacks_address && confirm::can_ask() {
        request.address = Some(ask_for_own_address(client)?);
        answer = client.post(call::CreateInvitation, &request);
    }
    Output::parse(answer?, |it| show_invitation(&it))
}

pub(super) fn show_invitation(created: &api::CreateInvitationResponse) -> Page {
    let InvitationResp { id, expiration, nodes, .. } = &created.invitation;
    let nodes = format_count(*nodes, "node", "nodes");
    let until = format_time(expiration);
    let machine = describe_invited_machine(created);
    Page::new()
        .line(format!("This token admits {nodes} until {until}. On {machine}, run:"))
        .blank_line()
        .line(format!("  mewsd join {}", shell::quote(&created.token)))
        .blank_line()
        .line("With a package, run `sudo mews-setup --join TOKEN`. In a container, set MEWS_JOIN.")
        .line(format!(
            "They connect to {}. Behind a router, forward that TCP port to this machine.",
            created.address
        ))
        .lines(created.warning.clone())
        .line(format!(
            "Keep the token secret: each node can read and delete all data. `mews node revoke \
             {id}` ends it."
        ))
}

/// Where a join line belongs. On another machine, that of a replacement would take the wrong name
/// and zone.
pub(super) fn describe_invited_machine(created: &api::CreateInvitationResponse) -> String {
    match &created.replaces {
        Some(old) => format!("the machine that replaces {}", old.name),
        None if created.invitation.nodes == 1 => "the new machine".to_owned(),
        None => "each new machine".to_owned(),
    }
}

fn fetch_invitations(client: &Client) -> Result<Json<PerNode<Vec<InvitationResp>>>, Failure> {
    client.call(call::ListInvitations, &[("node", "*")])
}

pub fn list_invitations(client: &Client) -> Result<Output, Failure> {
    let json = fetch_invitations(client)?;
    let answers = json.parse()?;
    let rows = answers.success.iter().flat_map(|(node, invitations)| {
        invitations.iter().map(|it| {
            let left =
                if it.open { usize::from(it.nodes).saturating_sub(it.joined.len()) } else { 0 };
            [
                it.id.clone(),
                shorten_id(node),
                format_time(&it.expiration),
                left.to_string(),
                join_or_dash(&it.joined),
            ]
        })
    });
    let page = match Vec::from_iter(rows) {
        rows if rows.is_empty() => Page::new().line("No invitations."),
        rows => {
            Page::new().table(["invitation", "at node", "expires", "still admits", "joined"], rows)
        }
    };
    Ok(Output::with_page(json, page).with_failure(format_node_errors(&answers)))
}

pub fn revoke_invitation(
    client: &Client,
    NodeRevoke { id }: NodeRevoke,
) -> Result<Output, Failure> {
    let answers = fetch_invitations(client)?.parse()?;
    let Some((node, _)) = answers.success.iter().find(|(_, all)| all.iter().any(|it| it.id == id))
    else {
        return Err(Failure::failed(
            "no reachable node has an invitation with this ID; see `mews node invitations`",
        ));
    };
    let answer = find::call_node(
        client,
        call::RevokeInvitation,
        node,
        &api::RevokeInvitationRequest { id },
    )?;
    Ok(Output::with_page(
        serde_json::json!(answer),
        "Invitation revoked. Nodes that have joined stay.\n",
    ))
}

pub fn ban_nodes(client: &Client, args: &NodeBan) -> Result<Output, Failure> {
    if args.nodes.is_empty() != args.unknown {
        return Err(Failure::usage("either name the stolen nodes, or use --unknown"));
    }
    let find_ids = |names: &[String]| {
        let ids = names.iter().map(|name| find::present_or_gone_node_id(client, name));
        ids.collect::<Result<Vec<_>, _>>()
    };
    let request =
        BanRequest { nodes: find_ids(&args.nodes)?, members: find_ids(&args.keep)?, dry_run: true };
    let preview = client.post(call::BanNodes, &request)?.parse()?;
    let status = find::fetch_status(client)?;
    let present = status.nodes.into_iter().map(|node| (node.id, node.hostname, node.addr));
    let gone = status.gone_nodes.into_iter().map(|node| (node.id, node.hostname, None));
    let rows = present.chain(gone).map(|(id, name, address)| {
        let result =
            if preview.members.contains(&id) { "gets the new secret" } else { "is locked out" };
        [shorten_id(&id), or_dash(name), or_dash(address), result.to_owned()]
    });
    let page = Page::new().table(["node", "host", "address", "result"], rows).blank_line();
    terminal::print_to_stderr(&preview.message.iter().fold(page, Page::warning));
    confirm::require_confirmation(
        args.yes,
        "A thief can add nodes, so check that each one with the new secret is yours",
    )?;
    let banned = request.nodes.clone();
    // The confirmed list: a node that got a role meanwhile is not in it.
    let json = client.post(
        call::BanNodes,
        &BanRequest { members: preview.members, dry_run: false, ..request },
    )?;
    let BanNodesResponse { holds, message, .. } = json.parse()?;
    let page = Page::new()
        .lines(holds.then_some(
            "The ban holds. The cluster has a new secret, and all invitations are revoked.",
        ))
        .lines(message.iter().map(|line| client.name_nodes(line)))
        .blank_line()
        .append(list_exposed_secrets(client, &banned));
    let failure = "this node enforces the ban, but no majority has stored it yet. It spreads by \
         itself; see `mews status`";
    Ok(Output::with_page(json, page).with_failure((!holds).then(|| failure.to_owned())))
}

/// `banned` are the IDs of the stolen nodes. The command to repeat the ban must keep these IDs,
/// because a replacement inherits the name.
pub(super) fn list_exposed_secrets(client: &Client, banned: &[String]) -> Page {
    let nodes = if banned.is_empty() { "--unknown".to_owned() } else { banned.join(" ") };
    let list_commands = |command: &str, items: Result<Vec<NamedItem>, Failure>| match items {
        Ok(items) => Vec::from_iter(items.iter().map(|it| {
            format!(
                "  {command} {}  # {}",
                shell::quote(&it.id),
                terminal::escape(&it.names.join(", "))
            )
        })),
        Err(error) => vec![format!("  {command} ID  # cannot list them now: {error}")],
    };
    Page::new()
        .line(
            "The thief can read the objects on the stolen disks, and knows these secrets. Replace \
             them now.",
        )
        .line(
            "Admin tokens. Change admin_token and metrics_token wherever the stolen node had the \
             same. Replace stored ones:",
        )
        .line("  mews token list")
        .lines(list_commands("mews token delete", find::list_tokens(client)))
        .line(
            "If the thief can reach an Admin API, repeat the ban after that, because an admin \
             token can invite nodes:",
        )
        .line(format!("  mews node ban {nodes}"))
        .line(
            "Access keys. Delete those that you do not know, and give your applications the new \
             secrets:",
        )
        .lines(list_commands("mews key rotate", find::list_keys(client)))
        .line(
            "Keys of TLS certificates. Replace files that the stolen node had. With Let's \
             Encrypt:",
        )
        .line("  mews tls renew --new-keys")
        .line("The encryption key:")
        .line("  mews encryption rotate")
        .line("The addresses and tokens of webhooks and alerts: change them at their receivers.")
}
