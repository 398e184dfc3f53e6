//! `mews encryption`.

use std::collections::BTreeSet;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{self, NodeResp, ObjectWithOldKey, RepairType},
    call,
};
use serde::Serialize;
use serde_json::json;

use super::{
    Client, Failure, Output, find, follow_pages,
    value::{or_dash, shorten_id},
    wait,
};
use crate::page::Page;

/// Show and rotate the keys used to encrypt objects.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "encryption",
    example = "  {command_name} status\n  {command_name} rotate\n  {command_name} rewrite"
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
    Rotate(EncryptionRotate),
    Rewrite(EncryptionRewrite),
}

/// Show which keys are in use and which nodes hold them.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "status")]
struct EncryptionStatus {}

/// List the objects, versions and uploads that still depend on an old key.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
struct EncryptionList {}

/// Create a key and use it to encrypt new objects on all nodes. Earlier keys remain available for
/// decryption.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "rotate")]
struct EncryptionRotate {}

/// Encrypt all current objects with the key used for new objects. In a versioned bucket, this adds
/// a version to each object.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "rewrite")]
struct EncryptionRewrite {}

/// `mews encryption`.
pub fn run_encryption(client: &Client, args: EncryptionArgs) -> Result<Output, Failure> {
    match args.command {
        EncryptionCommand::Status(_) => {
            let keys = summarize_keys(&fetch_members(client)?);
            Ok(Output::with_page(
                json!(keys),
                show_keys(keys).map_texts(|text| client.name_nodes(text)),
            ))
        }
        EncryptionCommand::List(_) => {
            let objects = fetch_objects(client)?;
            Ok(Output::with_page(json!(objects), show_objects(objects)))
        }
        EncryptionCommand::Rotate(it) => super::run_with_node_names(client, rotate_key, it),
        EncryptionCommand::Rewrite(it) => super::run_with_node_names(client, rewrite_objects, it),
    }
}

fn rotate_key(client: &Client, _: EncryptionRotate) -> Result<Output, Failure> {
    let json = client.call(call::RotateEncryptionKey, &[])?;
    Output::parse(json, |it: api::RotateEncryptionKeyResponse| {
        Page::new()
            .line(format!(
                "The key {} now encrypts new objects. It is shown only once; keep a copy outside \
                 the cluster:",
                it.id
            ))
            .text(format!("\n  {}\n\n", it.key))
            .lines(
                it.pending
                    .iter()
                    .map(|node| format!("{node} switches to it once it is connected.")),
            )
            .line("Existing objects keep their key until you run `mews encryption rewrite`.")
    })
}

/// The nodes with a role, or with data that they still hand over.
fn fetch_members(client: &Client) -> Result<Vec<NodeResp>, Failure> {
    let status = find::fetch_status(client)?;
    Ok(status.nodes.into_iter().filter(|node| node.role.is_some() || node.draining).collect())
}

/// An encryption key of the cluster.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct KeySummary {
    id: String,
    encrypts: bool,
    /// `None` if a node has not counted its objects.
    in_use: Option<bool>,
    /// The IDs of the nodes with this key.
    nodes: Vec<String>,
}

fn summarize_keys(nodes: &[NodeResp]) -> Vec<KeySummary> {
    let keys = || nodes.iter().map(|node| &node.encryption_keys);
    let all: BTreeSet<&String> =
        keys().flat_map(|it| it.configured.iter().chain(&it.in_use)).collect();
    let is_counted = nodes.iter().all(|node| node.is_up && node.encryption_keys.is_counted);
    let describe = |key: &String| {
        let is_used = keys().any(|it| it.in_use.contains(key));
        let holders = nodes.iter().filter(|node| node.encryption_keys.configured.contains(key));
        KeySummary {
            id: key.clone(),
            encrypts: keys().any(|it| it.configured.first() == Some(key)),
            in_use: (is_used || is_counted).then_some(is_used),
            nodes: holders.map(|node| node.id.clone()).collect(),
        }
    };
    all.into_iter().map(describe).collect()
}

fn show_keys(keys: Vec<KeySummary>) -> Page {
    if keys.is_empty() {
        return Page::new()
            .line("No node has an encryption key. Create one with `mews encryption rotate`.");
    }
    let headings = ["key", "encrypts new objects", "in use", "nodes with the key"];
    let word = |flag: bool| if flag { "yes" } else { "no" }.to_owned();
    let rows = keys.into_iter().map(|key| {
        let nodes: Vec<String> = key.nodes.iter().map(|id| shorten_id(id)).collect();
        let nodes = if nodes.is_empty() { "none".to_owned() } else { nodes.join(", ") };
        let in_use = key.in_use.map_or("unknown".to_owned(), word);
        [key.id, word(key.encrypts), in_use, nodes]
    });
    Page::new().table(headings, rows)
}

fn fetch_objects(client: &Client) -> Result<Vec<ObjectWithOldKey>, Failure> {
    let mut objects = Vec::new();
    for node in fetch_members(client)? {
        follow_pages(|after| {
            let request = api::OldKeyListRequest { after };
            let page = find::call_node(client, call::ListObjectsWithOldKey, &node.id, &request)?;
            objects.extend(page.objects);
            Ok(page.next)
        })?;
    }
    objects.sort_by(|a, b| (&a.bucket, &a.key).cmp(&(&b.bucket, &b.key)));
    Ok(objects)
}

fn show_objects(objects: Vec<ObjectWithOldKey>) -> Page {
    if objects.is_empty() {
        return Page::new().line("No object needs an old key.");
    }
    let rows = objects.into_iter().map(|it| {
        [it.bucket, it.key, or_dash(it.version_id), or_dash(it.upload_id), it.encryption_key]
    });
    Page::new().table(["bucket", "object", "version", "upload", "key"], rows)
}

/// Runs a repair on all members, and waits for its end.
fn run_repair(client: &Client, repair_type: RepairType) -> Result<(), Failure> {
    let request = api::RepairRequest::start(repair_type);
    let members = fetch_members(client)?;
    for node in &members {
        match find::call_node(client, call::LaunchRepairOperation, &node.id, &request) {
            // An earlier call was interrupted.
            Err(failure) if failure.is_refusal(api::Refusal::RepairRunning) => {}
            launched => launched.map(|api::Nothing| ())?,
        }
    }
    members.iter().try_for_each(|node| wait::for_repair(client, &node.id, repair_type).map(drop))
}

fn rewrite_objects(client: &Client, _: EncryptionRewrite) -> Result<Output, Failure> {
    run_repair(client, RepairType::Encryption)?;
    let left = fetch_objects(client)?;
    let count = left.len();
    let left = json!(left);
    if count > 0 {
        let reason = format!(
            "{count} older versions and open uploads still need an old key; see `mews encryption \
             list`. Keep that key until they are deleted, then run this command again"
        );
        return Ok(Output::with_page(left, Page::new()).with_failure(Some(reason)));
    }
    // Only this repair lets the nodes forget a key.
    run_repair(client, RepairType::Objects)?;
    Ok(Output::with_page(
        left,
        "No object needs an old key. Remove it from encryption_key once `mews encryption status` \
         shows it as not in use. Snapshots of the metadata may still need it.\n",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn a_key_is_unused_only_if_all_nodes_are_up_and_have_counted() {
        for (is_up, is_counted, in_use) in
            [(true, true, json!(false)), (false, true, json!(null)), (true, false, json!(null))]
        {
            let keys = json!({ "configured": ["new", "old"], "inUse": ["new", "lost"], "isCounted": is_counted });
            let nodes = [sample(&json!({ "id": "aa", "isUp": is_up, "encryptionKeys": keys }))];
            let expected = json!([
                { "id": "lost", "encrypts": false, "inUse": true, "nodes": [] },
                { "id": "new", "encrypts": true, "inUse": true, "nodes": ["aa"] },
                { "id": "old", "encrypts": false, "inUse": in_use, "nodes": ["aa"] },
            ]);
            assert_eq!(json!(summarize_keys(&nodes)), expected);
        }
    }
}
