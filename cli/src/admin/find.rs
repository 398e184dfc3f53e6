//! Finds an item by its ID or name. [`mews_admin_api::lookup`] has the rule.

pub use mews_admin_api::lookup::NamedItem;
use mews_admin_api::{
    api::{GetClusterStatusResponse, ListBucketsResponseItem, PerNode, Refusal},
    call::{self, Call, NoBody, TypedCall},
    lookup::{self, IdFormat, LookupError},
    node_names::NodeNames,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    Client, Failure, Json, LIST_PAGE_SIZE, Output,
    confirm::require_confirmation,
    format_node_errors,
    status::describe_state_and_use,
    value::{as_list, parse_answer, shorten_id},
};
use crate::terminal;

/// A kind of items.
#[derive(Clone, Copy, Debug)]
pub struct ItemKind {
    /// The singular, for sentences.
    pub singular: &'static str,
    /// The plural, for sentences.
    pub plural: &'static str,
    pub list_command: &'static str,
    pub id_format: IdFormat,
}

pub const KEYS: ItemKind = ItemKind {
    singular: "access key",
    plural: "access keys",
    list_command: "mews key list",
    id_format: IdFormat::KEY,
};
pub const BUCKETS: ItemKind = ItemKind {
    singular: "bucket",
    plural: "buckets",
    list_command: "mews bucket list",
    id_format: IdFormat::BUCKET,
};
pub const NODES: ItemKind = ItemKind {
    singular: "node",
    plural: "nodes",
    list_command: "mews node list",
    id_format: IdFormat::NODE,
};
pub const TOKENS: ItemKind = ItemKind {
    singular: "admin token",
    plural: "admin tokens",
    list_command: "mews token list",
    id_format: IdFormat::TOKEN,
};

/// The one item that `wanted` selects.
pub fn select_item<'a>(
    kind: ItemKind,
    all: &'a [NamedItem],
    wanted: &str,
) -> Result<&'a NamedItem, Failure> {
    let ItemKind { singular, plural, list_command, id_format } = kind;
    lookup::find_item(id_format, all, wanted).map_err(|error| {
        let reason = match error {
            LookupError::Unknown(meant) => {
                let meant = meant.map_or_default(|name| format!(" Did you mean {name}?"));
                format!("no {singular} matches {wanted}.{meant} See `{list_command}`")
            }
            LookupError::Ambiguous(several) => {
                let items: Vec<String> = several.into_iter().map(format_item).collect();
                format!(
                    "{wanted} is ambiguous: {} {plural} match: {}. Use one of these IDs",
                    items.len(),
                    items.join(", ")
                )
            }
        };
        Failure::Failed(terminal::escape(&reason))
    })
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

fn format_item(it: &NamedItem) -> String {
    match it.names.first() {
        Some(name) => format!("{} ({name})", it.id),
        None => it.id.clone(),
    }
}

/// Finds an item among the `listed` ones. A token that may not list them searches with `lookup`, or
/// else needs the full ID.
fn search_item(
    client: &Client,
    kind: ItemKind,
    listed: Result<Vec<NamedItem>, Failure>,
    lookup: Call,
    wanted: &str,
) -> Result<NamedItem, Failure> {
    let is_out_of_scope = |failure: &Failure| failure.is_refusal(Refusal::OutOfScope);
    if !listed.as_ref().is_err_and(is_out_of_scope) {
        return select_item(kind, &listed?, wanted).cloned();
    }
    match client.send(lookup, &[("search", wanted)], None) {
        Err(failure) if is_out_of_scope(&failure) => {
            let wanted_text = terminal::escape(wanted);
            terminal::print_warning(&format!(
                "this token may not look up names, so {wanted_text} must be a full ID"
            ));
            Ok(NamedItem::new(wanted.to_owned(), None))
        }
        // The search also accepts abbreviations, so its result is only a candidate.
        found => select_item(kind, &[parse_item(lookup, &found?)?], wanted).cloned(),
    }
}

/// Converts the answer of `GetBucketInfo`, `GetKeyInfo` or `GetAdminTokenInfo`.
fn parse_item(lookup: Call, info: &Value) -> Result<NamedItem, Failure> {
    let id = parse_answer(info.get("accessKeyId").unwrap_or(&info["id"]))?;
    if lookup != Call::GetBucketInfo {
        return Ok(NamedItem::new(id, parse_answer(&info["name"])?));
    }
    let local = as_list(&info["keys"]).iter().flat_map(|key| as_list(&key["bucketLocalAliases"]));
    let local = local.map(parse_answer).collect::<Result<_, _>>()?;
    Ok(NamedItem::from_bucket(id, parse_answer(&info["globalAliases"])?, local))
}

pub fn search_key(client: &Client, wanted: &str) -> Result<NamedItem, Failure> {
    search_item(client, KEYS, list_keys(client), Call::GetKeyInfo, wanted)
}

fn search_bucket(client: &Client, wanted: &str) -> Result<NamedItem, Failure> {
    search_item(client, BUCKETS, list_buckets(client), Call::GetBucketInfo, wanted)
}

/// Finds the bucket of a command that deletes it, or data in it. A local alias does not suffice.
pub fn search_bucket_for_deletion(client: &Client, wanted: &str) -> Result<NamedItem, Failure> {
    let bucket = search_bucket(client, wanted)?;
    if bucket.has_local_name(wanted) {
        return Err(Failure::Failed(terminal::escape(&format!(
            "no bucket has the global name {wanted}. It is a local alias of the bucket {}; to \
             delete data there, use that ID",
            bucket.id
        ))));
    }
    Ok(bucket)
}

pub fn search_token(client: &Client, wanted: &str) -> Result<NamedItem, Failure> {
    search_item(client, TOKENS, list_tokens(client), Call::GetAdminTokenInfo, wanted)
}

pub fn list_keys(client: &Client) -> Result<Vec<NamedItem>, Failure> {
    let keys = client.get_all(call::ListKeys, LIST_PAGE_SIZE)?.parse()?;
    Ok(keys.into_iter().map(|key| NamedItem::new(key.id, Some(key.name))).collect())
}

pub fn key_id(client: &Client, wanted: &str) -> Result<String, Failure> {
    Ok(search_key(client, wanted)?.id)
}

/// All admin tokens, except those in configuration files.
pub fn list_tokens(client: &Client) -> Result<Vec<NamedItem>, Failure> {
    let tokens = client.fetch(call::ListAdminTokens, &[])?;
    Ok(tokens.into_iter().filter_map(|it| Some(NamedItem::new(it.id?, Some(it.name)))).collect())
}

pub fn fetch_buckets(client: &Client) -> Result<Vec<ListBucketsResponseItem>, Failure> {
    client.get_all(call::ListBuckets, LIST_PAGE_SIZE)?.parse()
}

pub fn list_buckets(client: &Client) -> Result<Vec<NamedItem>, Failure> {
    let items = fetch_buckets(client)?.into_iter().map(|bucket| {
        let local = bucket.local_aliases.into_iter().map(|it| it.alias).collect();
        NamedItem::from_bucket(bucket.id, bucket.global_aliases, local)
    });
    Ok(items.collect())
}

pub fn bucket_id(client: &Client, wanted: &str) -> Result<String, Failure> {
    Ok(search_bucket(client, wanted)?.id)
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
    node_id_in_status(&status, wanted)
}

/// As [`node_id`], but also finds a node that is gone for good.
pub fn present_or_gone_node_id(client: &Client, wanted: &str) -> Result<String, Failure> {
    if let Some(id) = parse_node_id(wanted) {
        return Ok(id);
    }
    node_id_in_status(&fetch_status(client)?, wanted)
}

/// As [`present_or_gone_node_id`], in a status that the caller has fetched.
pub fn node_id_in_status(
    status: &GetClusterStatusResponse,
    wanted: &str,
) -> Result<String, Failure> {
    if let Some(id) = parse_node_id(wanted) {
        return Ok(id);
    }
    Ok(select_item(NODES, &list_node_candidates(status, wanted)?, wanted)?.id.clone())
}

/// A full ID is accepted even if the queried node does not know it.
fn parse_node_id(text: &str) -> Option<String> {
    let is_id = text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit());
    is_id.then(|| text.to_ascii_lowercase())
}

/// All nodes, unless several have the wanted name. A gone node keeps its name only until another
/// takes it.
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
    use super::*;

    #[test]
    fn ambiguous_and_unknown_names_give_helpful_errors() {
        let all = [("11aa", "photos"), ("33dd", "twin"), ("44ee", "twin")]
            .map(|(id, name)| NamedItem::new(id.to_owned(), Some(name.to_owned())));
        for (wanted, reason) in [
            ("twin", "twin is ambiguous: 2 buckets match: 33dd (twin), 44ee (twin). Use one"),
            ("phtos", "no bucket matches phtos. Did you mean photos? See `mews bucket list`"),
            ("zzz", "no bucket matches zzz. See `mews bucket list`"),
        ] {
            let text = select_item(BUCKETS, &all, wanted).expect_err(wanted).to_string();
            assert!(text.starts_with(reason), "{text}");
        }
    }
}
