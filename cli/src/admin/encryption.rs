//! `mews encryption`.

use std::collections::BTreeSet;

use argh::{ArgsInfo, FromArgs};
use serde_json::{Value, json};

use super::{
    Client, Failure, Output, find, format_node_errors,
    value::{as_list, object_fields, short_id, to_text},
    wait,
};
use crate::page::{Page, to_row};

/// Show the keys of encrypted objects, and replace old ones.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "encryption",
    example = "  {command_name} status\n  {command_name} rewrite"
)]
pub struct EncryptionArgs {
    #[argh(subcommand)]
    command: EncryptionCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum EncryptionCommand {
    Status(EncryptionStatus),
    List(EncryptionList),
    Rewrite(EncryptionRewrite),
}

/// Show which keys are in use, and which nodes have them.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "status")]
struct EncryptionStatus {}

/// List the objects, versions and uploads that need another key than the first one of encryption_key.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
struct EncryptionList {}

/// Encrypt all current objects with the first key of encryption_key. With versioning, each gets another version.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "rewrite")]
struct EncryptionRewrite {}

/// `mews encryption`.
pub fn run_encryption(client: &Client, args: EncryptionArgs) -> Result<Output, Failure> {
    match args.command {
        EncryptionCommand::Status(_) => Ok(Output::new(fetch_keys(client)?, show_keys)),
        EncryptionCommand::List(_) => Ok(Output::new(fetch_objects(client)?, show_objects)),
        EncryptionCommand::Rewrite(_) => rewrite_objects(client),
    }
}

/// The nodes with a role, or with data that they still hand over.
fn fetch_members(client: &Client) -> Result<Vec<Value>, Failure> {
    let status = client.get("GetClusterStatus", &[])?;
    if status["level"].is_null() {
        return Err(Failure::Failed(
            "this command needs a daemon of 0.3.0 or later; upgrade it".to_owned(),
        ));
    }
    let nodes = as_list(&status["nodes"]).iter();
    Ok(nodes.filter(|node| node["role"].is_object() || node["draining"] == true).cloned().collect())
}

fn fetch_keys(client: &Client) -> Result<Value, Failure> {
    Ok(summarize_keys(&fetch_members(client)?))
}

fn summarize_keys(nodes: &[Value]) -> Value {
    let keys_of = |node: &Value, field: &str| as_list(&node["encryptionKeys"][field]).to_vec();
    let all = nodes
        .iter()
        .flat_map(|node| [keys_of(node, "configured"), keys_of(node, "inUse")].concat());
    let all: BTreeSet<String> = all.map(|key| to_text(&key)).collect();
    let is_counted = nodes
        .iter()
        .all(|node| node["isUp"] == true && node["encryptionKeys"]["isCounted"] == true);
    let describe = |key: String| {
        let key = json!(key);
        let is_used = nodes.iter().any(|node| keys_of(node, "inUse").contains(&key));
        let holders = nodes.iter().filter(|node| keys_of(node, "configured").contains(&key));
        json!({
            "id": key,
            "encrypts": nodes.iter().any(|node| keys_of(node, "configured").first() == Some(&key)),
            "inUse": (is_used || is_counted).then_some(is_used),
            "nodes": holders.map(|node| &node["id"]).collect::<Vec<_>>(),
        })
    };
    all.into_iter().map(describe).collect()
}

fn show_keys(keys: &Value) -> Page {
    if as_list(keys).is_empty() {
        return Page::new().line("No node has an encryption_key.");
    }
    let mut rows = vec![to_row(&["key", "encrypts new objects", "in use", "nodes with the key"])];
    for key in as_list(keys) {
        let word =
            |flag: &Value| flag.as_bool().map_or("unknown", |flag| if flag { "yes" } else { "no" });
        let nodes: Vec<String> = as_list(&key["nodes"]).iter().map(short_id).collect();
        let nodes = if nodes.is_empty() { "none".to_owned() } else { nodes.join(", ") };
        rows.push(vec![
            to_text(&key["id"]),
            word(&key["encrypts"]).to_owned(),
            word(&key["inUse"]).to_owned(),
            nodes,
        ]);
    }
    Page::new().table(rows)
}

/// Makes a call about one node, and returns its answer.
fn call_node(client: &Client, call: &str, node: &Value, body: &Value) -> Result<Value, Failure> {
    let answer = find::call_nodes(client, call, &to_text(&node["id"]), Some(body))?;
    match format_node_errors(&answer) {
        Some(errors) => Err(Failure::Failed(errors)),
        None => Ok(object_fields(&answer["success"]).values().next().cloned().unwrap_or_default()),
    }
}

fn fetch_objects(client: &Client) -> Result<Value, Failure> {
    let mut objects = Vec::new();
    for node in fetch_members(client)? {
        let mut after = Value::Null;
        loop {
            let page =
                call_node(client, "ListObjectsWithOldKey", &node, &json!({ "after": after }))?;
            objects.extend_from_slice(as_list(&page["objects"]));
            after = page["next"].clone();
            if after.is_null() {
                break;
            }
        }
    }
    objects.sort_by_cached_key(|object| (to_text(&object["bucket"]), to_text(&object["key"])));
    Ok(Value::Array(objects))
}

fn show_objects(objects: &Value) -> Page {
    if as_list(objects).is_empty() {
        return Page::new().line("No object needs an old key.");
    }
    let columns = ["bucket", "key", "versionId", "uploadId", "encryptionKey"];
    let rows = as_list(objects)
        .iter()
        .map(|object| columns.map(|column| to_text(&object[column])).to_vec());
    let head = to_row(&["bucket", "object", "version", "upload", "key"]);
    Page::new().table([head].into_iter().chain(rows).collect())
}

/// Runs a repair on all members, and waits for its end.
fn run_repair(client: &Client, repair: &str) -> Result<(), Failure> {
    let members = fetch_members(client)?;
    for node in &members {
        match call_node(client, "LaunchRepairOperation", node, &json!({ "repairType": repair })) {
            // An earlier call was interrupted.
            Err(Failure::Failed(reason)) if reason.contains("already running") => {}
            launched => drop(launched?),
        }
    }
    members
        .iter()
        .try_for_each(|node| wait::for_repair(client, &to_text(&node["id"]), repair).map(drop))
}

fn rewrite_objects(client: &Client) -> Result<Output, Failure> {
    run_repair(client, "encryption")?;
    let left = fetch_objects(client)?;
    let count = as_list(&left).len();
    if count > 0 {
        let reason = format!(
            "{count} older versions and open uploads still need an old key; see `mews encryption list`. Keep that key until they are deleted, then run this command again"
        );
        return Ok(Output::with_page(left, Page::new()).with_failure(Some(reason)));
    }
    // Only this repair lets the nodes forget a key.
    run_repair(client, "objects")?;
    Ok(Output::with_page(
        left,
        "No object needs an old key. Remove it from encryption_key once `mews encryption status` shows it as not in use. Snapshots of the metadata may still need it.\n",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_unused_only_if_all_nodes_are_up_and_have_counted() {
        for (is_up, is_counted, in_use) in
            [(true, true, json!(false)), (false, true, Value::Null), (true, false, Value::Null)]
        {
            let keys = json!({ "configured": ["new", "old"], "inUse": ["new", "lost"], "isCounted": is_counted });
            let nodes = [json!({ "id": "aa", "isUp": is_up, "encryptionKeys": keys })];
            let expected = json!([
                { "id": "lost", "encrypts": false, "inUse": true, "nodes": [] },
                { "id": "new", "encrypts": true, "inUse": true, "nodes": ["aa"] },
                { "id": "old", "encrypts": false, "inUse": in_use, "nodes": ["aa"] },
            ]);
            assert_eq!(summarize_keys(&nodes), expected);
        }
    }
}
