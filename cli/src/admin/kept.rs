//! `mews kept`.

use std::{thread, time::Duration};

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{self, KeptObjectResp},
    call::{self, NoBody},
};
use mews_base::{plural::format_count, size::BinarySize};
use serde_json::json;

use super::{
    Client, Failure, Output,
    confirm::require_confirmation,
    find, follow_pages,
    value::{format_time, shorten_id},
};
use crate::{page::Page, terminal};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// List, restore or discard the old data that a site retains while it lags behind the primary zone.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "kept",
    example = "  {command_name} list\n  {command_name} restore backups"
)]
pub struct KeptArgs {
    #[argh(subcommand)]
    command: KeptCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum KeptCommand {
    List(KeptList),
    Restore(KeptRestore),
    Discard(KeptDiscard),
}

/// List the overwritten and deleted objects whose previous contents are retained.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
struct KeptList {}

/// Restore the retained objects after losing a zone. Objects that are still readable are left
/// unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "restore")]
struct KeptRestore {
    /// restore only the objects in this bucket
    #[argh(positional)]
    bucket: Option<String>,
    /// skip the confirmation
    #[argh(switch)]
    yes: bool,
}

/// Delete all retained data to free up space. If the primary zone is lost before the site catches
/// up, the contents of these objects may be lost entirely.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "discard")]
struct KeptDiscard {
    /// skip the confirmation
    #[argh(switch)]
    yes: bool,
}

/// `mews kept`.
pub fn run_kept(client: &Client, args: KeptArgs) -> Result<Output, Failure> {
    let nodes = list_storage_nodes(client)?;
    match args.command {
        KeptCommand::List(_) => {
            let objects = merge_lists(fetch_lists(client, &nodes)?);
            Ok(Output::with_page(json!(objects), show_objects(&objects)))
        }
        KeptCommand::Restore(args) => restore_objects(client, &nodes, &args),
        KeptCommand::Discard(args) => discard_objects(client, &nodes, &args),
    }
}

/// The IDs of the storage nodes that are up. The primary zone may be gone, so the others are only
/// named.
fn list_storage_nodes(client: &Client) -> Result<Vec<String>, Failure> {
    let stores = |node: &api::NodeResp| {
        node.draining || node.role.as_ref().is_some_and(|role| role.capacity.is_some())
    };
    let nodes = find::fetch_status(client)?.nodes.into_iter().filter(stores);
    let (up, down): (Vec<_>, Vec<_>) = nodes.partition(|node| node.is_up);
    for node in down {
        let text = format!("{} is down, and is left out", shorten_id(&node.id));
        terminal::print_warning(&client.name_nodes(&text));
    }
    Ok(up.into_iter().map(|node| node.id).collect())
}

fn fetch_page(
    client: &Client,
    node: &str,
    after: Option<String>,
) -> Result<api::LocalListKeptObjectsResponse, Failure> {
    find::call_node(client, call::ListKeptObjects, node, &api::KeptListRequest { after })
}

/// The objects of each node.
fn fetch_lists(client: &Client, nodes: &[String]) -> Result<Vec<Vec<KeptObjectResp>>, Failure> {
    let fetch = |node: &String| {
        let mut objects = Vec::new();
        follow_pages(|after| {
            let page = fetch_page(client, node, after)?;
            objects.extend(page.objects);
            Ok(page.next)
        })?;
        Ok(objects)
    };
    nodes.iter().map(fetch).collect()
}

/// Several nodes of a site may keep the same object.
fn merge_lists(lists: Vec<Vec<KeptObjectResp>>) -> Vec<KeptObjectResp> {
    let mut objects: Vec<_> = lists.into_iter().flatten().collect();
    objects
        .sort_by(|a, b| (&a.bucket, &a.bucket_id, &a.key).cmp(&(&b.bucket, &b.bucket_id, &b.key)));
    objects.dedup_by(|a, b| (&a.bucket_id, &a.key) == (&b.bucket_id, &b.key));
    objects
}

fn show_objects(objects: &[KeptObjectResp]) -> Page {
    if objects.is_empty() {
        return Page::new().line("No object is kept.");
    }
    let rows = objects.iter().map(|it| {
        [
            it.bucket.clone().unwrap_or_else(|| "(deleted)".to_owned()),
            it.key.clone(),
            if it.is_deleted { "deleted" } else { "overwritten" }.to_owned(),
            format_time(&it.last_modified),
            BinarySize(it.bytes).to_string(),
        ]
    });
    Page::new().table(["bucket", "object", "change", "written", "size"], rows)
}

/// The number and the size of these objects in each bucket. They are in the order of their buckets.
fn summarize_buckets(objects: &[KeptObjectResp]) -> String {
    let describe = |objects: &[KeptObjectResp]| {
        let count = format_count(objects.len(), "object", "objects");
        let size = BinarySize(objects.iter().map(|it| it.bytes).sum());
        format!(
            "{count} ({size}) of {}",
            objects[0].bucket.as_deref().unwrap_or("a deleted bucket")
        )
    };
    let buckets: Vec<String> =
        objects.chunk_by(|a, b| a.bucket == b.bucket).map(describe).collect();
    buckets.join(", ")
}

fn wait_for_nodes(client: &Client, nodes: &[String]) -> Result<(), Failure> {
    terminal::print_message("Waiting for the nodes. Ctrl-C does not stop them.");
    for node in nodes {
        while fetch_page(client, node, None)?.is_busy {
            thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

/// The objects that a restoration covers, and their nodes. After a loss, these are the objects from
/// before it.
fn select_restorable(
    nodes: &[String],
    mut lists: Vec<Vec<KeptObjectResp>>,
    bucket: Option<&str>,
) -> (Vec<String>, Vec<KeptObjectResp>) {
    let has_offers = lists.iter().flatten().any(|it| it.is_offered);
    for list in &mut lists {
        list.retain(|it| {
            it.is_offered == has_offers
                && it.bucket.is_some()
                && bucket.is_none_or(|id| id == it.bucket_id)
        });
    }
    let nodes = nodes.iter().zip(&lists).filter(|(_, list)| !list.is_empty());
    (nodes.map(|(node, _)| node.clone()).collect(), merge_lists(lists))
}

fn restore_objects(
    client: &Client,
    nodes: &[String],
    args: &KeptRestore,
) -> Result<Output, Failure> {
    let bucket_id = args.bucket.as_ref().map(|name| find::bucket_id(client, name)).transpose()?;
    let (nodes, wanted) =
        select_restorable(nodes, fetch_lists(client, nodes)?, bucket_id.as_deref());
    if wanted.is_empty() {
        return Ok(Output::with_page(json!([]), "No object is left to restore.\n"));
    }
    let effect = format!(
        "this restores up to {}, even if they were deleted on purpose; `mews kept list` names them",
        summarize_buckets(&wanted)
    );
    require_confirmation(args.yes, &effect)?;
    let request = api::KeptRestoreRequest { bucket_id };
    for node in &nodes {
        find::call_node(client, call::RestoreKeptObjects, node, &request)?;
    }
    wait_for_nodes(client, &nodes)?;
    let mut left = merge_lists(fetch_lists(client, &nodes)?);
    let order = |it: &KeptObjectResp| (it.bucket.clone(), it.bucket_id.clone(), it.key.clone());
    left.retain(|it| it.is_offered && wanted.binary_search_by_key(&order(it), order).is_ok());
    let readable = format_count((wanted.len() - left.len()) as u64, "object", "objects");
    let failure = (!left.is_empty()).then(|| {
        let left = summarize_buckets(&left);
        format!(
            "did not restore {left}: no kept version is complete, or another zone has newer \
             contents; see `mews kept list`"
        )
    });
    Ok(Output::with_page(json!(left), format!("{readable} can be read now.\n"))
        .with_failure(failure))
}

fn discard_objects(
    client: &Client,
    nodes: &[String],
    args: &KeptDiscard,
) -> Result<Output, Failure> {
    let objects = merge_lists(fetch_lists(client, nodes)?);
    let named =
        if objects.is_empty() { "no object".to_owned() } else { summarize_buckets(&objects) };
    let effect = format!(
        "this deletes all kept data for good, with the earlier contents of {named}; `mews kept \
         list` names them"
    );
    require_confirmation(args.yes, &effect)?;
    for node in nodes {
        find::call_node(client, call::DiscardKeptObjects, node, &NoBody {})?;
    }
    wait_for_nodes(client, nodes)?;
    Ok(Output::with_page(
        json!(objects),
        "Kept data discarded. Its space is free once no snapshot keeps it.\n",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn a_restoration_leaves_out_deletions_after_the_loss_and_other_buckets() {
        let object = |bucket: &str, key: &str, is_offered: bool| {
            sample(
                &json!({ "bucketId": bucket, "bucket": bucket, "key": key, "bytes": 1024, "isOffered": is_offered }),
            )
        };
        let lists = vec![
            vec![object("a", "pack", true), object("b", "photo", true)],
            vec![object("a", "pack", true), object("a", "later", false)],
            vec![object("a", "latest", false)],
        ];
        let (nodes, objects) =
            select_restorable(&["1", "2", "3"].map(str::to_owned), lists, Some("a"));
        assert_eq!(nodes, ["1", "2"]);
        assert_eq!(summarize_buckets(&objects), format!("1 object ({}) of a", BinarySize(1024)));
    }
}
