//! `mews layout`.

use argh::{ArgsInfo, FromArgs};
use mews_core::admin::advice;
use serde_json::{Value, json};

use super::{
    Client, Failure, Output,
    confirm::require_confirmation,
    find,
    value::{as_list, format_capacity, object_fields, short_id, shorten_id, to_text},
    wait,
};
use crate::{
    page::{Page, to_row},
    terminal,
};

/// Manage the cluster layout: roles, capacities and replication.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "layout",
    example = "  {command_name} assign 1f3a --zone attic --capacity 2T\n  {command_name} plan\n  {command_name} apply --version 2 --wait"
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
    /// storage capacity: 500G, 2T, 1TiB
    #[argh(option, short = 'c')]
    pub capacity: Option<String>,
    /// gateway: serve requests, but store no objects
    #[argh(switch, short = 'g')]
    pub gateway: bool,
    /// accept a node that the cluster does not know
    #[argh(switch)]
    pub force: bool,
    /// label; can be repeated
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

/// Stage the replication factor, the zone redundancy and the primary zone.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "config")]
pub struct LayoutConfig {
    /// minimum number of zones for each object, or max
    #[argh(option, short = 'r')]
    pub redundancy: Option<String>,
    /// replicas of each object
    #[argh(option)]
    pub replication_factor: Option<u16>,
    /// number of partitions, 256 to 4096; fixed after the first layout
    #[argh(option)]
    pub partitions: Option<u16>,
    /// the zone that holds a majority of all copies, and so works alone
    #[argh(option)]
    pub primary_zone: Option<String>,
    /// let no zone be the primary one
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
    /// wait until all data is rebalanced, and show progress; Ctrl-C does not stop the change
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

/// Stop waiting for permanently lost nodes (default: all nodes that are down for a minute).
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "skip-dead-nodes")]
pub struct LayoutSkip {
    /// lost node: ID prefix or host name; can be repeated
    #[argh(option)]
    pub node: Vec<String>,
    /// layout version (default: the newest)
    #[argh(option)]
    pub version: Option<u64>,
    /// accept the loss of data that only these nodes have
    #[argh(switch)]
    pub allow_missing_data: bool,
    /// skip the confirmation
    #[argh(switch)]
    pub yes: bool,
}

/// Recover a cluster that lost its quorum: remove permanently lost nodes.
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

/// Shows the staged changes.
pub(super) fn output_staged(json: Value) -> Result<Output, Failure> {
    Ok(Output::new(json, show_layout))
}

/// `mews layout`.
pub fn run_layout(client: &Client, args: LayoutArgs) -> Result<Output, Failure> {
    match args.command {
        LayoutCommand::Show(_) => {
            Ok(Output::new(client.get("GetClusterLayout", &[])?, show_layout))
        }
        LayoutCommand::Assign(args) => assign_role(client, args),
        LayoutCommand::Remove(args) => {
            let id = find::node_id(client, &args.node)?;
            let roles = json!({ "roles": [{ "id": id, "remove": true }] });
            output_staged(client.post("UpdateClusterLayout", &roles)?)
        }
        LayoutCommand::Config(args) => {
            let parameters = build_parameters(&args)?;
            output_staged(client.post("UpdateClusterLayout", &json!({ "parameters": parameters }))?)
        }
        LayoutCommand::Plan(_) => {
            let json = client.post("PreviewClusterLayoutChanges", &json!({}))?;
            if let Some(error) = json["error"].as_str() {
                return Err(Failure::Failed(error.to_owned()));
            }
            let apply = format!(
                "\nTo apply these changes: mews layout apply --version {}\n",
                json["newLayout"]["version"]
            );
            Ok(Output::new(json, |json| show_plan(json).text(apply.as_str())))
        }
        LayoutCommand::Apply(args) => apply_layout(client, &args),
        LayoutCommand::Revert(_) => output_staged(client.post("RevertClusterLayout", &json!({}))?),
        LayoutCommand::History(_) => {
            Ok(Output::new(client.get("GetClusterLayoutHistory", &[])?, show_history))
        }
        LayoutCommand::SkipDeadNodes(args) => skip_dead_nodes(client, &args),
        LayoutCommand::Recover(args) => recover_layout(client, &args),
    }
}

fn apply_layout(client: &Client, args: &LayoutApply) -> Result<Output, Failure> {
    let version = match args.version {
        Some(version) => version,
        None => client.get("GetClusterLayout", &[])?["version"].as_u64().unwrap_or(0) + 1,
    };
    let json = client.post("ApplyClusterLayout", &json!({ "version": version }))?;
    let end = if args.wait {
        wait::for_layout_change(client)?
    } else {
        "Layout applied; the nodes are rebalancing. See `mews layout history`.\n".to_owned()
    };
    Ok(Output::new(json, |json| show_plan(json).blank_line().text(end.as_str())))
}

fn skip_dead_nodes(client: &Client, args: &LayoutSkip) -> Result<Output, Failure> {
    let status = client.get("GetClusterStatus", &[])?;
    let dead = args.node.iter().map(|name| find::node_id(client, name));
    let dead: Vec<String> = dead.collect::<Result<_, _>>()?;
    let down = if dead.is_empty() { list_down_nodes(&status) } else { dead.clone() };
    if down.is_empty() && !args.yes {
        return Err(Failure::Failed("no node with a role is down".to_owned()));
    }
    require_confirmation(
        args.yes,
        &format!(
            "this stops waiting for {}. If one of these nodes returns, its unfinished writes may be lost",
            down.join(", ")
        ),
    )?;
    let version = match args.version {
        Some(version) => json!(version),
        None => status["layoutVersion"].clone(),
    };
    let missing = args.allow_missing_data;
    let body = json!({ "version": version, "allowMissingData": missing, "nodes": dead });
    let json = client.post("ClusterLayoutSkipDeadNodes", &body)?;
    Ok(Output::new(json, |json| {
        let nodes = as_list(&json["ackUpdated"]);
        if nodes.is_empty() {
            return Page::new().line("No node is down.");
        }
        nodes.iter().fold(Page::new(), |page, id| page.line(format!("Skipped {}.", to_text(id))))
    }))
}

fn recover_layout(client: &Client, args: &LayoutRecover) -> Result<Output, Failure> {
    if args.node.is_empty() {
        let down = list_down_nodes(&client.get("GetClusterStatus", &[])?);
        let down = if down.is_empty() { "none".to_owned() } else { down.join(", ") };
        return Err(Failure::Usage(format!("missing lost nodes; these are down: {down}")));
    }
    let lost = args.node.iter().map(|name| find::node_id(client, name));
    let lost: Vec<String> = lost.collect::<Result<_, _>>()?;
    let plan = client.post("RecoverClusterLayout", &json!({ "lostNodes": lost }))?;
    let page = as_list(&plan["message"]).iter().map(to_text).fold(Page::new(), Page::line);
    // The plan goes to stderr, because the operator needs it before the question. Only the result goes to stdout.
    terminal::print_to_stderr(&page);
    let warning = "this removes the given nodes and loses all data that only they have. Make sure that they are shut down";
    require_confirmation(args.yes, warning)?;
    let body = json!({ "lostNodes": lost, "version": plan["version"] });
    let json = client.post("RecoverClusterLayout", &body)?;
    Ok(Output::new(json, |json| {
        Page::new().line(format!(
            "Layout version {} applied. To restore the replication factor, assign new nodes, then run `mews layout config --replication-factor`.",
            json["version"]
        ))
    }))
}

/// The ids of nodes with a role that the queried node is not connected to.
pub(super) fn list_down_nodes(status: &Value) -> Vec<String> {
    let down = as_list(&status["nodes"]).iter().filter(|node| {
        node["isUp"] == false && (!node["role"].is_null() || node["draining"] == true)
    });
    down.filter_map(|node| node["id"].as_str().map(str::to_owned)).collect()
}

fn assign_role(client: &Client, args: LayoutAssign) -> Result<Output, Failure> {
    let id = find::node_id(client, &args.node)?;
    let layout = client.get("GetClusterLayout", &[])?;
    // Staged roles take precedence over those in force, because each of two commands may change a part.
    let lists = [&layout["stagedRoleChanges"], &layout["roles"]];
    let roles = lists.iter().filter_map(|list| list.as_array()).flatten();
    let old = roles.into_iter().find(|role| role["id"] == id.as_str() && role["remove"] != true);
    let old = old.cloned().unwrap_or_default();
    let zone = args.zone.map(Value::from).unwrap_or_else(|| old["zone"].clone());
    if zone.is_null() {
        return Err(Failure::Usage("a node without a role needs --zone".to_owned()));
    }
    let capacity = match (args.gateway, args.capacity) {
        (true, None) => Value::Null,
        (false, Some(text)) => json!(mews_core::size::parse(&text).map_err(Failure::Usage)?),
        (false, None) if !old.is_null() => old["capacity"].clone(),
        (true, Some(_)) | (false, None) => {
            let reason = "--capacity and --gateway are mutually exclusive";
            return Err(Failure::Usage(reason.to_owned()));
        }
    };
    let old_tags = if old.is_null() { json!([]) } else { old["tags"].clone() };
    let tags = if args.tag.is_empty() { old_tags } else { json!(args.tag) };
    let role = json!({ "id": id, "zone": zone, "capacity": capacity, "tags": tags });
    output_staged(
        client.post("UpdateClusterLayout", &json!({ "roles": [role], "force": args.force }))?,
    )
}

fn build_parameters(args: &LayoutConfig) -> Result<Value, Failure> {
    let mut parameters = serde_json::Map::new();
    if let Some(zones) = &args.redundancy {
        let value = match (zones.as_str(), zones.parse::<u16>()) {
            ("max" | "maximum", _) => json!("maximum"),
            (_, Ok(zones)) => json!({ "atLeast": zones }),
            (_, Err(_)) => {
                let reason = format!("--redundancy {zones}: must be a number or max");
                return Err(Failure::Usage(reason));
            }
        };
        parameters.insert("zoneRedundancy".to_owned(), value);
    }
    if let Some(copies) = args.replication_factor {
        parameters.insert("replicationFactor".to_owned(), json!(copies));
    }
    if let Some(partitions) = args.partitions {
        parameters.insert("partitions".to_owned(), json!(partitions));
    }
    if args.primary_zone.is_some() && args.no_primary_zone {
        return Err(Failure::Usage("give either --primary-zone or --no-primary-zone".to_owned()));
    }
    if args.primary_zone.is_some() || args.no_primary_zone {
        parameters.insert("primaryZone".to_owned(), json!(args.primary_zone));
    }
    if parameters.is_empty() {
        return Err(Failure::Usage(
            "nothing to change; add an option, for example --redundancy 2".to_owned(),
        ));
    }
    Ok(Value::Object(parameters))
}

/// Formats the answer of `GetClusterLayout`.
pub(super) fn show_layout(layout: &Value) -> Page {
    let page = match layout["version"].as_u64() {
        Some(0) | None => Page::new().line("No layout exists."),
        Some(version) => {
            let mut rows =
                vec![to_row(&["node", "zone", "capacity", "partitions", "usable", "tags"])];
            for role in as_list(&layout["roles"]) {
                rows.push(vec![
                    short_id(&role["id"]),
                    to_text(&role["zone"]),
                    format_role_capacity(role),
                    to_text(&role["storedPartitions"]),
                    format_capacity(&role["usableCapacity"]),
                    format_tags(role),
                ]);
            }
            let parameters = format_parameters(&layout["parameters"]);
            Page::new()
                .line(format!("Layout version {version}: {parameters}."))
                .blank_line()
                .table(rows)
        }
    };
    let staged = as_list(&layout["stagedRoleChanges"]);
    if staged.is_empty() && layout["stagedParameters"].is_null() {
        return page.blank_line().line("No staged changes.");
    }
    let rows: Vec<Vec<String>> = staged
        .iter()
        .map(|role| {
            if role["remove"] == true {
                return vec![short_id(&role["id"]), "leaves".to_owned()];
            }
            vec![
                short_id(&role["id"]),
                to_text(&role["zone"]),
                format_role_capacity(role),
                format_tags(role),
            ]
        })
        .collect();
    let mut page = page.blank_line().line("Staged:").pairs(rows);
    if !layout["stagedParameters"].is_null() {
        page = page.line(format_parameters(&layout["stagedParameters"]));
    }
    page.blank_line().line("Preview with `mews layout plan`; discard with `mews layout revert`.")
}

fn format_parameters(parameters: &Value) -> String {
    let zones = match parameters["zoneRedundancy"].get("atLeast") {
        Some(least) => format!("at least {} zones", to_text(least)),
        None => "as many zones as possible".to_owned(),
    };
    let copies = &parameters["replicationFactor"];
    let copies = if copies == 1 { "1 copy".to_owned() } else { format!("{copies} copies") };
    let primary = parameters["primaryZone"].as_str().map(|zone| format!(", primary zone {zone}"));
    format!(
        "{copies} in {zones}, {} partitions{}",
        parameters["partitions"],
        primary.unwrap_or_default()
    )
}

/// Formats the answers of `PreviewClusterLayoutChanges` and `ApplyClusterLayout`.
pub(super) fn show_plan(plan: &Value) -> Page {
    as_list(&plan["message"]).iter().fold(Page::new(), |page, line| page.line(to_text(line)))
}

/// Formats the answer of `GetClusterLayoutHistory`.
pub(super) fn show_history(history: &Value) -> Page {
    let mut rows = vec![to_row(&["version", "state", "storage nodes", "gateways"])];
    for version in as_list(&history["versions"]) {
        let cells = ["version", "status", "storageNodes", "gatewayNodes"];
        rows.push(cells.iter().map(|cell| to_text(&version[*cell])).collect());
    }
    let page = Page::new().table(rows).blank_line();
    let mut rows = vec![to_row(&["node", "acknowledged", "synced", "reads by"])];
    for (node, trackers) in object_fields(&history["updateTrackers"]) {
        let node = shorten_id(&node);
        let at = |step: &str| to_text(&trackers[step]);
        rows.push(vec![node, at("ack"), at("sync"), at("syncAck")]);
    }
    let page = page
        .table(rows)
        .blank_line()
        .text(format_pending_steps(history))
        .text(format_missing_blocks(history));
    as_list(&history["conflicts"]).iter().fold(page, |page, version| {
        page.warning(format!(
            "Conflict: two different layouts were applied as version {version}. One is active; apply a new version to resolve the conflict."
        ))
    })
}

/// The steps that a layout change waits for, one per line; a single line if there is no change.
pub(super) fn format_pending_steps(history: &Value) -> String {
    let steps = advice::describe_waiting(history);
    if steps.is_empty() {
        return "All nodes use the newest version.\n".to_owned();
    }
    join_lines(&steps)
}

/// The blocks that the newest layout's nodes still lack, in sentences; empty if there are none.
pub(super) fn format_missing_blocks(answer: &Value) -> String {
    join_lines(&advice::describe_copying(answer))
}

fn join_lines(all: &[String]) -> String {
    all.iter().map(|line| format!("{line}\n")).collect()
}

/// The capacity of a role.
pub(super) fn format_role_capacity(role: &Value) -> String {
    let capacity = &role["capacity"];
    if capacity.is_null() { "gateway".to_owned() } else { format_capacity(capacity) }
}

fn format_tags(role: &Value) -> String {
    as_list(&role["tags"]).iter().map(to_text).collect::<Vec<_>>().join(",")
}
