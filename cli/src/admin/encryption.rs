//! `mews encryption`.

use std::collections::BTreeSet;

use argh::{ArgsInfo, FromArgs};
use mews_core::admin::api::{NodeResp, ObjectWithOldKey, PerNode};
use serde_json::{Value, json};

use super::{
    Client, Failure, Output, find, format_node_errors,
    value::{as_list, or_dash, read, shorten_id, to_text},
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
        EncryptionCommand::List(_) => Output::parse(fetch_objects(client)?, show_objects),
        EncryptionCommand::Rewrite(_) => rewrite_objects(client),
    }
}

/// The nodes with a role, or with data that they still hand over.
fn fetch_members(client: &Client) -> Result<Vec<NodeResp>, Failure> {
    let status = find::fetch_status(client)?;
    if status.level.release.is_empty() {
        return Err(Failure::Failed(
            "this command needs a daemon of 0.3.0 or later; upgrade it".to_owned(),
        ));
    }
    Ok(status.nodes.into_iter().filter(|node| node.role.is_some() || node.draining).collect())
}

fn fetch_keys(client: &Client) -> Result<Value, Failure> {
    Ok(summarize_keys(&fetch_members(client)?))
}

fn summarize_keys(nodes: &[NodeResp]) -> Value {
    let keys = || nodes.iter().map(|node| &node.encryption_keys);
    let all: BTreeSet<&String> =
        keys().flat_map(|it| it.configured.iter().chain(&it.in_use)).collect();
    let is_counted = nodes.iter().all(|node| node.is_up && node.encryption_keys.is_counted);
    let describe = |key: &String| {
        let is_used = keys().any(|it| it.in_use.contains(key));
        let holders = nodes.iter().filter(|node| node.encryption_keys.configured.contains(key));
        json!({
            "id": key,
            "encrypts": keys().any(|it| it.configured.first() == Some(key)),
            "inUse": (is_used || is_counted).then_some(is_used),
            "nodes": holders.map(|node| &node.id).collect::<Vec<_>>(),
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
        let nodes: Vec<String> =
            as_list(&key["nodes"]).iter().map(|id| shorten_id(&to_text(id))).collect();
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
fn call_node(client: &Client, call: &str, node: &NodeResp, body: &Value) -> Result<Value, Failure> {
    let answer: PerNode<Value> = read(&find::call_nodes(client, call, &node.id, Some(body))?)?;
    match format_node_errors(&answer) {
        Some(errors) => Err(Failure::Failed(errors)),
        None => Ok(answer.success.into_values().next().unwrap_or_default()),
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

fn show_objects(objects: Vec<ObjectWithOldKey>) -> Page {
    if objects.is_empty() {
        return Page::new().line("No object needs an old key.");
    }
    let rows = objects.into_iter().map(|it| {
        vec![it.bucket, it.key, or_dash(it.version_id), or_dash(it.upload_id), it.encryption_key]
    });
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
    members.iter().try_for_each(|node| wait::for_repair(client, &node.id, repair).map(drop))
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
    use crate::admin::value::sample;

    #[test]
    fn a_key_is_unused_only_if_all_nodes_are_up_and_have_counted() {
        for (is_up, is_counted, in_use) in
            [(true, true, json!(false)), (false, true, Value::Null), (true, false, Value::Null)]
        {
            let keys = json!({ "configured": ["new", "old"], "inUse": ["new", "lost"], "isCounted": is_counted });
            let nodes = [sample(&json!({ "id": "aa", "isUp": is_up, "encryptionKeys": keys }))];
            let expected = json!([
                { "id": "lost", "encrypts": false, "inUse": true, "nodes": [] },
                { "id": "new", "encrypts": true, "inUse": true, "nodes": ["aa"] },
                { "id": "old", "encrypts": false, "inUse": in_use, "nodes": ["aa"] },
            ]);
            assert_eq!(summarize_keys(&nodes), expected);
        }
    }
}
