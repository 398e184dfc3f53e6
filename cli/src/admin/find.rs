//! Finds an item by its id, a prefix of its id, or its name.

use mews_admin_api::{
    api::{GetClusterStatusResponse, ListBucketsResponseItem, PerNode, Refusal},
    call::{self, Call, NoBody, TypedCall},
    node_names::NodeNames,
};
use mews_base::spelling;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    Client, Failure, Json, LIST_PAGE_SIZE, Output,
    confirm::{confirm_or_warn, require_confirmation},
    format_node_errors,
    status::describe_state_and_use,
    value::{as_list, parse_answer, shorten_id},
};
use crate::terminal;

/// An item that a user can name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct NamedItem {
    /// The id in the Admin API.
    pub id: String,
    pub names: Vec<String>,
}

/// A kind of items.
#[derive(Clone, Copy, Debug)]
pub struct ItemKind {
    /// The singular, for sentences.
    pub singular: &'static str,
    /// The plural, for sentences.
    pub plural: &'static str,
    pub list_command: &'static str,
}

pub const KEYS: ItemKind =
    ItemKind { singular: "access key", plural: "access keys", list_command: "mews key list" };
pub const BUCKETS: ItemKind =
    ItemKind { singular: "bucket", plural: "buckets", list_command: "mews bucket list" };
pub const NODES: ItemKind =
    ItemKind { singular: "node", plural: "nodes", list_command: "mews node list" };
pub const TOKENS: ItemKind =
    ItemKind { singular: "admin token", plural: "admin tokens", list_command: "mews token list" };

/// The item with this id or else this name. Otherwise, the only one whose id or name has this prefix.
pub fn by_prefix<'a>(
    kind: ItemKind,
    all: &'a [NamedItem],
    wanted: &str,
) -> Result<&'a NamedItem, Failure> {
    if let Some(found) = all.iter().find(|it| it.id == wanted) {
        return Ok(found);
    }
    let by_name = |it: &&NamedItem| it.names.iter().any(|name| name == wanted);
    let has_prefix = |it: &&NamedItem| {
        let name = it.names.iter().any(|name| name.starts_with(wanted));
        !wanted.is_empty() && (name || has_id_prefix(&it.id, wanted))
    };
    let mut found: Vec<&NamedItem> = all.iter().filter(by_name).collect();
    if found.is_empty() {
        found = all.iter().filter(has_prefix).collect();
    }
    require_unique(kind, all, &found, wanted)
}

/// As [`by_prefix`], for destructive commands: a name must be complete, but a prefix of an id suffices.
pub fn by_full_name<'a>(
    kind: ItemKind,
    all: &'a [NamedItem],
    wanted: &str,
) -> Result<&'a NamedItem, Failure> {
    let found = by_prefix(kind, all, wanted)?;
    let whole = found.names.iter().any(|name| name == wanted) || has_id_prefix(&found.id, wanted);
    if whole {
        return Ok(found);
    }
    let name = found.names.first().map_or(found.id.as_str(), String::as_str);
    Err(Failure::Failed(format!(
        "no {} has the exact name {wanted}. Destructive commands need the full name; did you mean \
         {name}?",
        kind.singular
    )))
}

/// A shorter prefix of an ID may be the beginning of a name, or a mistyped one.
const ID_PREFIX_MIN: usize = 8;

/// As [`by_prefix`], for commands that grant access or abort uploads. An abbreviation needs a confirmation.
pub fn by_confirmed_prefix<'a>(
    kind: ItemKind,
    all: &'a [NamedItem],
    wanted: &str,
) -> Result<&'a NamedItem, Failure> {
    let found = by_prefix(kind, all, wanted)?;
    let is_id =
        found.id == wanted || (wanted.len() >= ID_PREFIX_MIN && has_id_prefix(&found.id, wanted));
    if !is_id && !found.names.iter().any(|name| name == wanted) {
        let name = terminal::escape(found.names.first().unwrap_or(&found.id));
        confirm_or_warn(&format!(
            "no {} is named {wanted}; this applies to {name}",
            kind.singular
        ))?;
    }
    Ok(found)
}

pub fn bucket_id_for_grant(client: &Client, wanted: &str) -> Result<String, Failure> {
    Ok(by_confirmed_prefix(BUCKETS, &search_buckets(client, wanted)?, wanted)?.id.clone())
}

pub fn key_id_for_grant(client: &Client, wanted: &str) -> Result<String, Failure> {
    Ok(by_confirmed_prefix(KEYS, &search_keys(client, wanted)?, wanted)?.id.clone())
}

/// Deletes a key or a token with this call, after a confirmation.
pub fn delete_item(
    client: &Client,
    kind: ItemKind,
    call: impl TypedCall<Body = NoBody>,
    item: &NamedItem,
    yes: bool,
) -> Result<Output, Failure> {
    let shown = format_item(item);
    require_confirmation(yes, &format!("this permanently deletes the {} {shown}", kind.singular))?;
    let json = client.call(call, &[("id", &item.id)])?;
    Ok(Output::with_line(json, format!("Deleted {shown}.")))
}

/// Hexadecimal ids are case-insensitive.
fn has_id_prefix(id: &str, wanted: &str) -> bool {
    id.get(..wanted.len()).is_some_and(|start| start.eq_ignore_ascii_case(wanted))
}

fn require_unique<'a>(
    kind: ItemKind,
    all: &[NamedItem],
    found: &[&'a NamedItem],
    wanted: &str,
) -> Result<&'a NamedItem, Failure> {
    match found {
        [one] => Ok(one),
        [] => {
            let names = all.iter().flat_map(|it| it.names.iter().map(String::as_str));
            let meant = spelling::find_suggestion(names, wanted);
            let meant =
                meant.map_or_default(|name| format!(" Did you mean {}?", terminal::escape(name)));
            Err(Failure::Failed(format!(
                "no {} matches {wanted}.{meant} See `{}`",
                kind.singular, kind.list_command
            )))
        }
        several => {
            let names: Vec<String> =
                several.iter().map(|it| terminal::escape(&format_item(it))).collect();
            let is_full_name = several.iter().all(|it| it.names.iter().any(|name| name == wanted));
            let remedy = if is_full_name { "one of these IDs" } else { "a longer prefix" };
            Err(Failure::Failed(format!(
                "{wanted} is ambiguous: {} {} match: {}. Use {remedy}",
                several.len(),
                kind.plural,
                names.join(", ")
            )))
        }
    }
}

fn format_item(it: &NamedItem) -> String {
    match it.names.first() {
        Some(name) => format!("{} ({name})", it.id),
        None => it.id.clone(),
    }
}

impl NamedItem {
    fn new(id: String, name: Option<String>) -> Self {
        Self { id, names: Vec::from_iter(name.filter(|name| !name.is_empty())) }
    }
}

/// The candidates for a name. A token that may not list them searches with `lookup`, or else needs the full ID.
fn search_items(
    client: &Client,
    listed: Result<Vec<NamedItem>, Failure>,
    lookup: Call,
    wanted: &str,
) -> Result<Vec<NamedItem>, Failure> {
    let is_out_of_scope = |failure: &Failure| failure.is_refusal(Refusal::OutOfScope);
    if !listed.as_ref().is_err_and(is_out_of_scope) {
        return listed;
    }
    let found = match client.send(lookup, &[("search", wanted)], None) {
        Err(failure) if is_out_of_scope(&failure) => {
            let wanted_text = terminal::escape(wanted);
            terminal::print_warning(&format!(
                "this token may not look up names, so {wanted_text} must be a full ID"
            ));
            return Ok(vec![NamedItem::new(wanted.to_owned(), None)]);
        }
        found => found?,
    };
    let id = parse_answer(found.get("accessKeyId").unwrap_or(&found["id"]))?;
    let names = as_list(&found["globalAliases"]).iter().chain(found.get("name"));
    Ok(vec![NamedItem { id, names: names.filter_map(Value::as_str).map(str::to_owned).collect() }])
}

pub fn search_keys(client: &Client, wanted: &str) -> Result<Vec<NamedItem>, Failure> {
    search_items(client, list_keys(client), Call::GetKeyInfo, wanted)
}

pub fn search_buckets(client: &Client, wanted: &str) -> Result<Vec<NamedItem>, Failure> {
    search_items(client, list_buckets(client), Call::GetBucketInfo, wanted)
}

pub fn search_tokens(client: &Client, wanted: &str) -> Result<Vec<NamedItem>, Failure> {
    search_items(client, list_tokens(client), Call::GetAdminTokenInfo, wanted)
}

pub fn list_keys(client: &Client) -> Result<Vec<NamedItem>, Failure> {
    let keys = client.get_all(call::ListKeys, LIST_PAGE_SIZE)?.parse()?;
    Ok(keys.into_iter().map(|key| NamedItem::new(key.id, Some(key.name))).collect())
}

pub fn key_id(client: &Client, wanted: &str) -> Result<String, Failure> {
    Ok(by_prefix(KEYS, &search_keys(client, wanted)?, wanted)?.id.clone())
}

/// All admin tokens, except those in configuration files.
pub fn list_tokens(client: &Client) -> Result<Vec<NamedItem>, Failure> {
    let tokens = client.fetch(call::ListAdminTokens, &[])?;
    Ok(tokens.into_iter().filter_map(|it| Some(NamedItem::new(it.id?, Some(it.name)))).collect())
}

pub fn fetch_buckets(client: &Client) -> Result<Vec<ListBucketsResponseItem>, Failure> {
    client.get_all(call::ListBuckets, LIST_PAGE_SIZE)?.parse()
}

/// All buckets. Their names are the global aliases, or else the local ones.
pub fn list_buckets(client: &Client) -> Result<Vec<NamedItem>, Failure> {
    let items = fetch_buckets(client)?.into_iter().map(|bucket| {
        let global = bucket.global_aliases;
        let local = bucket.local_aliases.into_iter();
        let names = if global.is_empty() { local.map(|it| it.alias).collect() } else { global };
        NamedItem { id: bucket.id, names }
    });
    Ok(items.collect())
}

pub fn bucket_id(client: &Client, wanted: &str) -> Result<String, Failure> {
    Ok(by_prefix(BUCKETS, &search_buckets(client, wanted)?, wanted)?.id.clone())
}

pub fn fetch_status(client: &Client) -> Result<GetClusterStatusResponse, Failure> {
    client.fetch(call::GetClusterStatus, &[])
}

pub fn list_nodes(status: GetClusterStatusResponse) -> Vec<NamedItem> {
    status.nodes.into_iter().map(|node| NamedItem::new(node.id, node.hostname)).collect()
}

pub fn node_id(client: &Client, wanted: &str) -> Result<String, Failure> {
    if let Some(id) = parse_node_id(wanted) {
        return Ok(id);
    }
    let status = GetClusterStatusResponse { gone_nodes: Vec::new(), ..fetch_status(client)? };
    Ok(by_prefix(NODES, &list_node_candidates(&status, wanted)?, wanted)?.id.clone())
}

/// As [`node_id`], but also finds a node that is gone for good.
pub fn present_or_gone_node_id(client: &Client, wanted: &str) -> Result<String, Failure> {
    if let Some(id) = parse_node_id(wanted) {
        return Ok(id);
    }
    let candidates = list_node_candidates(&fetch_status(client)?, wanted)?;
    Ok(by_prefix(NODES, &candidates, wanted)?.id.clone())
}

/// As [`present_or_gone_node_id`], but a name must be complete.
pub fn node_id_for_removal(
    status: &GetClusterStatusResponse,
    wanted: &str,
) -> Result<String, Failure> {
    if let Some(id) = parse_node_id(wanted) {
        return Ok(id);
    }
    Ok(by_full_name(NODES, &list_node_candidates(status, wanted)?, wanted)?.id.clone())
}

/// A full ID is accepted even if the queried node does not know it.
fn parse_node_id(text: &str) -> Option<String> {
    let is_id = text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit());
    is_id.then(|| text.to_ascii_lowercase())
}

/// All nodes, unless several have the wanted name. A gone node keeps its name only until another takes it.
fn list_node_candidates(
    status: &GetClusterStatusResponse,
    wanted: &str,
) -> Result<Vec<NamedItem>, Failure> {
    let present =
        status.nodes.iter().map(|it| (&it.id, it.hostname.clone(), describe_state_and_use(it)));
    let gone = status.gone_nodes.iter().map(|it| {
        let is_taken = status.nodes.iter().any(|other| other.hostname == it.hostname);
        (&it.id, it.hostname.clone().filter(|_| !is_taken), "gone for good".to_owned())
    });
    let all: Vec<_> = present.chain(gone).collect();
    let namesakes = all.iter().filter(|(_, name, _)| name.as_deref() == Some(wanted));
    let names = NodeNames::from_answer(status);
    let describe = |id: &str, state: &str| {
        let name = names.get(id);
        let id = shorten_id(id);
        // In parentheses, the ID is not replaced by a name later.
        let id = format!("({id})");
        let name = name.trim_end_matches(&id).trim_end();
        format!("  {name} {id}: {state}")
    };
    let namesakes: Vec<String> = namesakes.map(|(id, _, state)| describe(id, state)).collect();
    if namesakes.len() > 1 {
        return Err(Failure::Failed(format!(
            "{} is ambiguous: {} nodes have this name. Use one of their IDs:\n{}",
            terminal::escape(wanted),
            namesakes.len(),
            namesakes.join("\n")
        )));
    }
    Ok(all.into_iter().map(|(id, name, _)| NamedItem::new(id.clone(), name)).collect())
}

/// Selects nodes for calls: `self`, `*` or an id.
pub fn node_selector(client: &Client, wanted: &str) -> Result<String, Failure> {
    if wanted == "self" || wanted == "*" { Ok(wanted.to_owned()) } else { node_id(client, wanted) }
}

/// The answers of the selected nodes to a call with a body.
pub fn call_nodes<C: TypedCall<Answer = PerNode<T>>, T>(
    client: &Client,
    call: C,
    wanted: &str,
    body: &(impl Serialize + Into<C::Body>),
) -> Result<Json<PerNode<T>>, Failure> {
    client.post_with_query(call, &[("node", &node_selector(client, wanted)?)], body)
}

/// The answer of one node. Its error fails the call.
pub fn call_node<C: TypedCall<Answer = PerNode<T>>, T: DeserializeOwned>(
    client: &Client,
    call: C,
    id: &str,
    body: &(impl Serialize + Into<C::Body>),
) -> Result<T, Failure> {
    parse_answer(&take_only_answer(client, call_nodes(client, call, id, body)?.raw())?)
}

fn take_only_answer(client: &Client, answers: &Value) -> Result<Value, Failure> {
    let answer: PerNode<Value> = parse_answer(answers)?;
    match format_node_errors(&answer) {
        Some(errors) => Err(Failure::Node {
            refusal: Refusal::from_message(&errors),
            message: client.name_nodes(&errors),
        }),
        None => Ok(answer.success.into_values().next().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn sample_items() -> Vec<NamedItem> {
        let one = |id: &str, names: &[&str]| NamedItem {
            id: id.to_owned(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        };
        vec![
            one("11aa", &["photos", "pictures"]),
            one("11bb", &["photos-old"]),
            one("22cc", &["music"]),
            one("33dd", &["twin"]),
            one("44ee", &["twin"]),
        ]
    }

    #[test]
    fn item_is_found_by_id_name_or_prefix() {
        for (wanted, id) in [
            ("11aa", "11aa"),
            ("photos", "11aa"),
            ("pict", "11aa"),
            ("photos-", "11bb"),
            ("22", "22cc"),
            ("22C", "22cc"),
            ("m", "22cc"),
        ] {
            let found = by_prefix(BUCKETS, &sample_items(), wanted).map(|it| it.id.clone());
            assert_matches!(&found, Ok(found) if found == id, "{wanted}: {found:?}");
        }
    }

    #[test]
    fn ambiguous_and_unknown_names_give_helpful_errors() {
        for (wanted, reason) in [
            ("11", "11 is ambiguous: 2 buckets match: 11aa (photos), 11bb (photos-old). Use"),
            ("twin", "twin is ambiguous: 2 buckets match: 33dd (twin), 44ee (twin)"),
            ("phtos", "no bucket matches phtos. Did you mean photos? See `mews bucket list`"),
            ("zzz", "no bucket matches zzz. See `mews bucket list`"),
            ("", "no bucket matches . See"),
        ] {
            let Err(Failure::Failed(text)) = by_prefix(BUCKETS, &sample_items(), wanted) else {
                panic!("{wanted}")
            };
            assert!(text.starts_with(reason), "{text}");
        }
    }

    #[test]
    fn destructive_commands_need_a_full_name_or_id_prefix() {
        for (wanted, id) in [("music", "22cc"), ("22", "22cc"), ("pictures", "11aa")] {
            let found = by_full_name(BUCKETS, &sample_items(), wanted).map(|it| it.id.clone());
            assert_matches!(&found, Ok(found) if found == id, "{wanted}: {found:?}");
        }
        let Err(Failure::Failed(text)) = by_full_name(BUCKETS, &sample_items(), "mus") else {
            panic!("found")
        };
        assert!(text.contains("did you mean music?"), "{text}");
    }
}
