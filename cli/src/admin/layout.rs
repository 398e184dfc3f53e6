//! `mews layout`.

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    advice,
    api::{
        self, GetClusterLayoutResponse, GetClusterStatusResponse, ParametersChange, RoleChange,
        UpdateLayoutRequest, ZoneRedundancy,
    },
    call,
};
use mews_base::{plural::format_count, size::RoundSize};
use serde::Deserialize;

use super::{
    Client, Failure, Json, Output,
    confirm::require_confirmation,
    find,
    value::{or_dash, parse_answer, shorten_id},
    wait,
};
use crate::{page::Page, terminal};

/// Manage the cluster layout: roles, capacities and replication.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "layout",
    example = "  {command_name} assign 1f3a --zone attic --capacity 2T\n  {command_name} plan\n  \
               {command_name} apply --version 2 --wait"
)]
pub struct LayoutArgs {
    #[argh(subcommand)]
    pub command: LayoutCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
pub enum LayoutCommand {
    Show(LayoutShow),
    Assign(LayoutAssign),
    Remove(LayoutRemove),
    Config(LayoutConfig),
    Plan(LayoutPlan),
    Apply(LayoutApply),
    Revert(LayoutRevert),
    History(LayoutHistory),
    SkipDeadNodes(LayoutSkip),
    Recover(LayoutRecover),
    Continue(LayoutContinue),
}

/// Show the current layout and staged changes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "show")]
pub struct LayoutShow {}

/// Stage a role for a node.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "assign")]
pub struct LayoutAssign {
    /// node ID prefix or host name
    #[argh(positional)]
    pub node: String,
    /// failure domain, for example a site or a rack (default: unchanged)
    #[argh(option, short = 'z')]
    pub zone: Option<String>,
    /// relative share of the data, not a limit: 500G, 2T, 1TiB
    #[argh(option, short = 'c')]
    pub capacity: Option<String>,
    /// make the node a gateway, which serves requests but stores no objects
    #[argh(switch, short = 'g')]
    pub gateway: bool,
    /// allow an unknown node, or a lost one with unseen writes
    #[argh(switch)]
    pub force: bool,
    /// label for the node; can be repeated
    #[argh(option, short = 't')]
    pub tag: Vec<String>,
}

/// Stage the removal of a node.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "remove")]
pub struct LayoutRemove {
    /// node ID prefix or host name
    #[argh(positional)]
    pub node: String,
}

/// Stage a change to the replication factor, zone redundancy or primary zone.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "config")]
pub struct LayoutConfig {
    /// minimum number of zones to store each object in, or max
    #[argh(option, short = 'r')]
    pub redundancy: Option<String>,
    /// number of copies of each object
    #[argh(option)]
    pub replication_factor: Option<u16>,
    /// number of partitions, 256 to 4096; cannot be changed after the first layout
    #[argh(option)]
    pub partitions: Option<u16>,
    /// zone that holds a majority of the copies and can therefore operate on its own
    #[argh(option)]
    pub primary_zone: Option<String>,
    /// unset the primary zone
    #[argh(switch)]
    pub no_primary_zone: bool,
}

/// Preview the staged changes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "plan")]
pub struct LayoutPlan {}

/// Apply the staged changes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "apply")]
pub struct LayoutApply {
    /// expected version, as printed by `mews layout plan` (default: the next)
    #[argh(option)]
    pub version: Option<u64>,
    /// show progress and wait until all data is rebalanced; Ctrl-C does not cancel the change
    #[argh(switch)]
    pub wait: bool,
}

/// Discard the staged changes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "revert")]
pub struct LayoutRevert {}

/// Show layout versions and the progress of each node.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "history")]
pub struct LayoutHistory {}

/// Stop waiting for permanently lost nodes. By default, this applies to all nodes that have been
/// down for at least a minute.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "skip-dead-nodes")]
pub struct LayoutSkip {
    /// lost node: ID prefix or host name; can be repeated
    #[argh(option)]
    pub node: Vec<String>,
    /// layout version (default: the newest)
    #[argh(option)]
    pub version: Option<u64>,
    /// accept the loss of data stored only on these nodes
    #[argh(switch)]
    pub allow_missing_data: bool,
    /// skip the confirmation
    #[argh(switch)]
    pub yes: bool,
}

/// Recover a cluster that has lost its quorum by removing permanently lost nodes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "recover", example = "  {command_name} 9011 fbb9")]
pub struct LayoutRecover {
    /// lost node: ID prefix or host name
    #[argh(positional)]
    pub node: Vec<String>,
    /// skip the confirmation
    #[argh(switch)]
    pub yes: bool,
}

/// Resolve a fork (split brain): one side continues, and the other hands over its writes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "continue", example = "  {command_name} home")]
pub struct LayoutContinue {
    /// any node on the side that should continue: ID prefix or host name
    #[argh(positional)]
    pub node: String,
    /// skip the confirmation
    #[argh(switch)]
    pub yes: bool,
}

/// Shows the staged changes.
pub(super) fn show_staged_layout(json: Json<GetClusterLayoutResponse>) -> Result<Output, Failure> {
    Output::parse(json, show_layout)
}

/// `mews layout`.
pub fn run_layout(client: &Client, args: LayoutArgs) -> Result<Output, Failure> {
    match args.command {
        LayoutCommand::Show(_) => {
            Output::parse(client.call(call::GetClusterLayout, &[])?, show_layout)
        }
        LayoutCommand::Assign(args) => assign_role(client, args),
        LayoutCommand::Remove(args) => {
            let id = find::node_id(client, &args.node)?;
            let roles = vec![RoleChange { id, remove: true, ..Default::default() }];
            stage_changes(client, &UpdateLayoutRequest { roles, ..Default::default() })
        }
        LayoutCommand::Config(args) => {
            let parameters = Some(build_parameters(args)?);
            stage_changes(client, &UpdateLayoutRequest { parameters, ..Default::default() })
        }
        LayoutCommand::Plan(_) => preview_layout(client),
        LayoutCommand::Apply(args) => apply_layout(client, &args),
        LayoutCommand::Revert(_) => {
            show_staged_layout(client.call(call::RevertClusterLayout, &[])?)
        }
        LayoutCommand::History(_) => {
            Output::parse(client.call(call::GetClusterLayoutHistory, &[])?, show_history)
        }
        LayoutCommand::SkipDeadNodes(args) => skip_dead_nodes(client, &args),
        LayoutCommand::Recover(args) => recover_layout(client, &args),
        LayoutCommand::Continue(args) => continue_layout(client, &args),
    }
}

fn stage_changes(client: &Client, changes: &UpdateLayoutRequest) -> Result<Output, Failure> {
    show_staged_layout(client.post(call::UpdateClusterLayout, changes)?)
}

/// Both variants of [`api::PreviewClusterLayoutChangesResponse`]. As an untagged enum, it would
/// tolerate no missing field.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LayoutPreview {
    error: Option<String>,
    message: Vec<String>,
    new_layout: GetClusterLayoutResponse,
}

fn preview_layout(client: &Client) -> Result<Output, Failure> {
    let json = client.call(call::PreviewClusterLayoutChanges, &[])?;
    let LayoutPreview { error, message, new_layout } = parse_answer(json.raw())?;
    if let Some(error) = error {
        return Err(Failure::Failed(error));
    }
    let hint =
        format!("To apply these changes: mews layout apply --version {}", new_layout.version);
    Ok(Output::with_page(json, Page::new().lines(message).blank_line().line(hint)))
}

fn apply_layout(client: &Client, args: &LayoutApply) -> Result<Output, Failure> {
    let version = match args.version {
        Some(version) => version,
        None => fetch_layout(client)?.version + 1,
    };
    let json = client.post(call::ApplyClusterLayout, &api::ApplyLayoutRequest { version })?;
    let end = if args.wait {
        wait::for_layout_change(client)?
    } else {
        "Layout applied; the nodes are rebalancing. See `mews layout history`.\n".to_owned()
    };
    Output::parse(json, |applied: api::ApplyClusterLayoutResponse| {
        Page::new().lines(applied.message).blank_line().text(end)
    })
}

fn skip_dead_nodes(client: &Client, args: &LayoutSkip) -> Result<Output, Failure> {
    let status = find::fetch_status(client)?;
    let dead = args.node.iter().map(|name| find::node_id(client, name));
    let dead: Vec<String> = dead.collect::<Result<_, _>>()?;
    let down = if dead.is_empty() { list_down_nodes(&status) } else { dead.clone() };
    if down.is_empty() && !args.yes {
        return Err(Failure::Failed("no node with a role is down".to_owned()));
    }
    // The operator needs to know before the question whether these nodes may have the only copies.
    let critical =
        status.problems.iter().filter(|it| it.severity == api::ProblemSeverity::Critical);
    terminal::print_to_stderr(&critical.fold(Page::new(), |page, it| page.warning(it.text())));
    let loss = match args.allow_missing_data {
        true => ", and gives up all objects and changes that only these nodes have",
        false => "",
    };
    require_confirmation(
        args.yes,
        &format!(
            "this stops waiting for {}{loss}. If one of these nodes returns, its unfinished writes \
             may be lost. Keep their disks until `mews lost` finds nothing",
            client.name_nodes(&down.join(", "))
        ),
    )?;
    let version = args.version.unwrap_or(status.layout_version);
    let body =
        api::SkipDeadRequest { version, allow_missing_data: args.allow_missing_data, nodes: dead };
    let json = client.post(call::ClusterLayoutSkipDeadNodes, &body)?;
    Output::parse(json, |skipped: api::ClusterLayoutSkipDeadNodesResponse| {
        if skipped.ack_updated.is_empty() {
            return Page::new().line("No node is down.");
        }
        Page::new().lines(skipped.ack_updated.iter().map(|id| format!("Skipped {id}.")))
    })
}

fn recover_layout(client: &Client, args: &LayoutRecover) -> Result<Output, Failure> {
    if args.node.is_empty() {
        let down = list_down_nodes(&find::fetch_status(client)?);
        let down = if down.is_empty() { "none".to_owned() } else { down.join(", ") };
        return Err(Failure::Usage(format!("missing lost nodes; these are down: {down}")));
    }
    let lost = args.node.iter().map(|name| find::node_id(client, name));
    let mut body =
        api::RecoverRequest { lost_nodes: lost.collect::<Result<_, _>>()?, version: None };
    let plan = client.post(call::RecoverClusterLayout, &body)?.parse()?;
    // The plan goes to stderr, because the operator needs it before the question. Only the result
    // goes to stdout.
    terminal::print_to_stderr(&Page::new().lines(plan.message));
    let warning = "this removes the given nodes and loses all data that only they have. Make sure \
         that they are shut down: if they are only cut off, the cluster forks, and both sides \
         serve different data";
    require_confirmation(args.yes, warning)?;
    body.version = Some(plan.version);
    let json = client.post(call::RecoverClusterLayout, &body)?;
    Output::parse(json, |recovered: api::RecoverClusterLayoutResponse| {
        Page::new().line(format!(
            "Layout version {} applied. To restore the replication factor, assign new nodes, then \
             run `mews layout config --replication-factor`.",
            recovered.version
        ))
    })
}

fn continue_layout(client: &Client, args: &LayoutContinue) -> Result<Output, Failure> {
    let mut body = api::ContinueRequest { node: find::node_id(client, &args.node)?, version: None };
    let plan = client.post(call::ContinueClusterLayout, &body)?.parse()?;
    terminal::print_to_stderr(&Page::new().lines(plan.message));
    let yielding: Vec<String> = plan.yielding_nodes.iter().map(|id| shorten_id(id)).collect();
    let yielding = client.name_nodes(&yielding.join(", "));
    require_confirmation(
        args.yes,
        &format!("this ends the fork, and removes {yielding} from the layout"),
    )?;
    body.version = Some(plan.version);
    let json = client.post(call::ContinueClusterLayout, &body)?;
    Output::parse(json, |ended: api::ContinueClusterLayoutResponse| {
        Page::new().line(format!(
            "Layout version {} applied. Keep {yielding} running: `mews status` shows the \
             hand-over, and says when to assign roles again.",
            ended.version
        ))
    })
}

/// The ids of nodes with a role that the queried node is not connected to.
pub(super) fn list_down_nodes(status: &GetClusterStatusResponse) -> Vec<String> {
    let members = status.nodes.iter().filter(|node| node.role.is_some() || node.draining);
    members.filter(|node| !node.is_up).map(|node| node.id.clone()).collect()
}

fn fetch_layout(client: &Client) -> Result<GetClusterLayoutResponse, Failure> {
    client.fetch(call::GetClusterLayout, &[])
}

fn assign_role(client: &Client, args: LayoutAssign) -> Result<Output, Failure> {
    let id = find::node_id(client, &args.node)?;
    let layout = fetch_layout(client)?;
    // Staged roles take precedence over those in force, because each of two commands may change a
    // part.
    let staged =
        layout.staged_role_changes.into_iter().filter(|it| it.id == id).find_map(|it| it.role);
    let current = layout.roles.into_iter().find(|role| role.id == id);
    let old = staged
        .map(|it| (it.zone, it.capacity, it.tags))
        .or(current.map(|it| (it.zone, it.capacity, it.tags)));
    let Some(zone) = args.zone.as_ref().or(old.as_ref().map(|(zone, ..)| zone)) else {
        return Err(Failure::Usage("a node without a role needs --zone".to_owned()));
    };
    let capacity = match (args.gateway, args.capacity, &old) {
        (true, None, _) => None,
        (false, Some(text), _) => Some(mews_base::size::parse(&text).map_err(Failure::Usage)?),
        (false, None, Some((_, capacity, _))) => *capacity,
        (true, Some(_), _) | (false, None, None) => {
            return Err(Failure::usage("--capacity and --gateway are mutually exclusive"));
        }
    };
    let tags = old.as_ref().filter(|_| args.tag.is_empty()).map_or(&args.tag, |(.., tags)| tags);
    let role =
        RoleChange { id, remove: false, zone: Some(zone.clone()), capacity, tags: tags.clone() };
    stage_changes(
        client,
        &UpdateLayoutRequest { roles: vec![role], parameters: None, force: args.force },
    )
}

fn build_parameters(args: LayoutConfig) -> Result<ParametersChange, Failure> {
    let parse_redundancy = |zones: String| match (zones.as_str(), zones.parse()) {
        ("max" | "maximum", _) => Ok(ZoneRedundancy::Maximum),
        (_, Ok(zones)) => Ok(ZoneRedundancy::AtLeast(zones)),
        (_, Err(_)) => {
            Err(Failure::usage(format!("--redundancy {zones}: must be a number or max")))
        }
    };
    let zone_redundancy = args.redundancy.map(parse_redundancy).transpose()?;
    let primary_zone = match (args.primary_zone, args.no_primary_zone) {
        (None, false) => None,
        (Some(_), true) => {
            return Err(Failure::usage("give either --primary-zone or --no-primary-zone"));
        }
        (zone, _) => Some(zone),
    };
    let LayoutConfig { replication_factor, partitions, .. } = args;
    let change = ParametersChange { zone_redundancy, replication_factor, partitions, primary_zone };
    if change == ParametersChange::default() {
        return Err(Failure::usage("nothing to change; add an option, for example --redundancy 2"));
    }
    Ok(change)
}

pub(super) fn show_layout(layout: GetClusterLayoutResponse) -> Page {
    let page = if layout.version == 0 {
        Page::new().line("No layout exists.")
    } else {
        let headings = ["node", "zone", "capacity", "partitions", "usable", "tags"];
        let rows = layout.roles.into_iter().map(|role| {
            [
                shorten_id(&role.id),
                role.zone,
                format_role_capacity(role.capacity),
                or_dash(role.stored_partitions),
                or_dash(role.usable_capacity.map(RoundSize)),
                role.tags.join(","),
            ]
        });
        let version = layout.version;
        let parameters = format_parameters(layout.parameters);
        Page::new()
            .line(format!("Layout version {version}: {parameters}."))
            .blank_line()
            .table(headings, rows)
    };
    if layout.staged_role_changes.is_empty() && layout.staged_parameters.is_none() {
        return page.blank_line().line("No staged changes.");
    }
    let rows = layout.staged_role_changes.into_iter().map(|staged| {
        let id = shorten_id(&staged.id);
        match staged.role {
            Some(role) => {
                vec![id, role.zone, format_role_capacity(role.capacity), role.tags.join(",")]
            }
            None => vec![id, "leaves".to_owned()],
        }
    });
    let page = page.blank_line().line("Staged:").pairs(rows.collect());
    let page = page.lines(layout.staged_parameters.map(format_parameters));
    page.blank_line().line("Preview with `mews layout plan`; discard with `mews layout revert`.")
}

pub(super) fn format_zones(redundancy: ZoneRedundancy) -> String {
    match redundancy {
        ZoneRedundancy::AtLeast(least) => format!("in at least {least} zones"),
        ZoneRedundancy::Maximum => "in as many zones as possible".to_owned(),
    }
}

fn format_parameters(parameters: api::LayoutParameters) -> String {
    let zones = format_zones(parameters.zone_redundancy);
    let partitions = parameters.partitions;
    let copies = format_count(parameters.replication_factor, "copy", "copies");
    let primary = parameters.primary_zone.map(|zone| format!(", primary zone {zone}"));
    format!("{copies} {zones}, {partitions} partitions{}", primary.unwrap_or_default())
}

pub(super) fn show_history(history: api::GetClusterLayoutHistoryResponse) -> Page {
    let rows = history.versions.into_iter().map(|it| {
        let storage = it.storage_nodes.to_string();
        let gateways = it.gateway_nodes.to_string();
        [it.version.to_string(), it.status.to_string(), storage, gateways]
    });
    let page =
        Page::new().table(["version", "state", "storage nodes", "gateways"], rows).blank_line();
    let rows = history.update_trackers.into_iter().map(|(node, at)| {
        let [ack, sync, read] = [at.ack, at.sync, at.sync_ack].map(|version| version.to_string());
        [shorten_id(&node), ack, sync, read]
    });
    let mut lines = advice::describe_waiting(&history.waiting_for);
    if lines.is_empty() {
        lines.push("All nodes use the newest version.".to_owned());
    }
    lines.extend(advice::describe_copying(&history.copying));
    let page =
        page.table(["node", "acknowledged", "synced", "reads by"], rows).blank_line().lines(lines);
    history.conflicts.iter().fold(page, |page, version| {
        page.warning(format!(
            "Conflict: two different layouts were applied as version {version}. One is active; \
             apply a new version to resolve the conflict."
        ))
    })
}

pub(super) fn format_role_capacity(capacity: Option<u64>) -> String {
    capacity.map_or("gateway".to_owned(), |bytes| RoundSize(bytes).to_string())
}
