//! `mews settings`.

pub(super) mod undo;

use std::collections::{BTreeMap, BTreeSet};

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{self, PerNode},
    call,
};
use mews_base::spelling;
use serde_json::{Map, json};

use super::{
    Client, Failure, Json, Output, find, format_node_errors,
    plan::{Action, Plan, show_result},
    value::{or_dash, shorten_id},
};
use crate::{page::Page, terminal, times};

/// The variables of one node, by name.
type Variables = BTreeMap<String, String>;

const COPIES: &str = "copies";

/// Names and meanings. All but the first two are variables of `mews worker`, under the same names.
pub const SETTINGS: [(&str, &str); 9] = [
    (COPIES, "wanted copies of each object"),
    (undo::NAME, "how long deleted data is kept for the undo, or off"),
    ("traffic-rate", "limit for all that a node sends to other zones"),
    ("traffic-hours", "hours without that limit"),
    ("background-rate", "limit for copies that no client waits for"),
    ("background-hours", "hours without that limit"),
    ("scrub-interval", "time in which all stored data is checked"),
    ("scrub-hours", "hours in which that check runs"),
    ("pace", "speed of background work: idle, normal, fast"),
];

/// List or change the settings for copies, undo, and background rates and hours.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "settings",
    example = "  {command_name}\n  {command_name} copies 3\n  {command_name} undo 7d\n  \
               {command_name} background-rate 5Mbit --node cabin\n  \
               {command_name} background-hours '01:00-07:00 UTC+02:00'"
)]
pub struct SettingsArgs {
    /// name of a setting, followed by its new value (default: list all settings)
    #[argh(positional, arg_name = "setting")]
    words: Vec<String>,
    /// apply only to this node: a name, an ID prefix, or self (default: all nodes)
    #[argh(option)]
    node: Option<String>,
    /// skip the confirmation when changing the number of copies or shortening the undo period
    #[argh(switch)]
    yes: bool,
}

/// `mews settings`.
pub fn run_settings(client: &Client, args: &SettingsArgs) -> Result<Output, Failure> {
    let node = args.node.as_deref().unwrap_or("*");
    match &args.words[..] {
        [] => list_settings(client, node, &SETTINGS),
        [name] => list_settings(client, node, &[find_setting(name)?]),
        [name, value] if name == COPIES => set_copies(client, value, args),
        [name, value] if name == undo::NAME => undo::set_undo(client, node, value, args.yes),
        [name, value] => set_variable(client, node, find_setting(name)?.0, value),
        _ => Err(Failure::usage("give one name and one value; quote a value with a space")),
    }
}

fn find_setting(wanted: &str) -> Result<(&'static str, &'static str), Failure> {
    SETTINGS.into_iter().find(|(name, _)| *name == wanted).ok_or_else(|| {
        let names = SETTINGS.map(|(name, _)| name);
        let hint = match spelling::find_suggestion(names, wanted) {
            Some(name) => format!("did you mean {name}?"),
            None => format!("available: {}", names.join(", ")),
        };
        Failure::usage(format!("unknown setting `{wanted}`; {hint}"))
    })
}

fn list_settings(
    client: &Client,
    node: &str,
    settings: &[(&str, &str)],
) -> Result<Output, Failure> {
    let status = find::fetch_status(client)?;
    let copies = status.wanted_copies.or(status.copies);
    let mut answers = fetch_variables(client, node)?;
    for variables in answers.success.values_mut() {
        let value = undo::format_value(variables);
        variables.extend(value.map(|value| (undo::NAME.to_owned(), value)));
    }
    let mut document = Map::new();
    let mut rows = Vec::new();
    for &(name, meaning) in settings {
        let (value, text) = if name == COPIES {
            (json!(copies), or_dash(copies))
        } else {
            let values = collect_values(&answers, name);
            (json!(values), format_values(&values))
        };
        document.insert(name.to_owned(), value);
        rows.push([name.to_owned(), text, meaning.to_owned()]);
    }
    // A node that is down does not hide the settings of the others.
    if let Some(errors) = format_node_errors(&answers) {
        if answers.success.is_empty() {
            return Err(Failure::Failed(errors));
        }
        terminal::print_warning(&client.name_nodes(&errors));
    }
    let page = Page::new().table(["setting", "value", "meaning"], rows).blank_line();
    Ok(Output::with_page(document, page.line("Change one with: mews settings NAME VALUE")))
}

/// The values of a variable by node.
fn collect_values<'a>(answers: &'a PerNode<Variables>, name: &str) -> BTreeMap<&'a str, &'a str> {
    let nodes = answers.success.iter();
    nodes.filter_map(|(node, all)| Some((node.as_str(), all.get(name)?.as_str()))).collect()
}

/// One value if the nodes agree, or else that of each.
fn format_values(values: &BTreeMap<&str, &str>) -> String {
    let distinct: BTreeSet<&str> = values.values().copied().collect();
    if distinct.len() <= 1 {
        return or_dash(distinct.first());
    }
    let each = values.iter().map(|(node, value)| format!("{}: {value}", shorten_id(node)));
    each.collect::<Vec<_>>().join(", ")
}

fn set_copies(client: &Client, value: &str, args: &SettingsArgs) -> Result<Output, Failure> {
    if args.node.is_some() {
        return Err(Failure::usage("copies is a setting of the whole cluster; omit --node"));
    }
    let copies = value.parse().map_err(|_| Failure::usage("copies must be a number, such as 3"))?;
    let plan = Plan::show(client, Action::SetCopies(copies), None)?;
    Output::parse(plan.confirm_and_apply(client, args.yes)?, show_result)
}

fn set_variable(client: &Client, node: &str, name: &str, value: &str) -> Result<Output, Failure> {
    times::check_variable(name, value).map_err(Failure::Usage)?;
    let json = send_variable(client, node, name, value)?;
    let answers = json.parse()?;
    let nodes: Vec<String> = answers.success.keys().map(|id| shorten_id(id)).collect();
    let line = answers.success.values().next();
    let line = line.map(|set| format!("Set {name} to {} at {}.", set.value, nodes.join(", ")));
    Ok(Output::with_page(json, Page::new().lines(line)).with_failure(format_node_errors(&answers)))
}

fn fetch_variables(client: &Client, node: &str) -> Result<PerNode<Variables>, Failure> {
    let request = api::GetVariableRequest { variable: None };
    find::call_nodes(client, call::GetWorkerVariable, node, &request)?.parse()
}

fn send_variable(
    client: &Client,
    node: &str,
    name: &str,
    value: &str,
) -> Result<Json<PerNode<api::LocalSetWorkerVariableResponse>>, Failure> {
    let request = api::SetVariableRequest { variable: name.to_owned(), value: value.to_owned() };
    find::call_nodes(client, call::SetWorkerVariable, node, &request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_named_only_if_their_values_differ() {
        assert_eq!(format_values(&[("aa", "fast"), ("bb", "fast")].into()), "fast");
        assert_eq!(format_values(&[("aa", "fast"), ("bb", "idle")].into()), "aa: fast, bb: idle");
        assert_eq!(format_values(&BTreeMap::new()), "-");
    }
}
