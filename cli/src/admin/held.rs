//! `mews node held`: the objects that nodes hold back, until the operator publishes or discards
//! them.

use std::collections::BTreeMap;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{HeldListRequest, HeldObject, HeldObstacle, LocalListHeldObjectsResponse, PerNode},
    call,
};
use mews_base::{id::BucketId, plural::format_count, shell::quote};
use serde::Serialize;
use serde_json::json;

use super::{
    Client, Failure, Output, find, format_node_errors,
    value::{or_dash, shorten_id},
};
use crate::page::Page;

/// The objects of each node that a confirmation names.
const NAMED_MAX: usize = 5;

/// List the objects that nodes are holding back because they were deleted elsewhere or are the last
/// remaining copies.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "held")]
pub struct NodeHeld {
    /// target node: a host name, an ID prefix, self, or * for all nodes (default)
    #[argh(option, default = "String::from(\"*\")")]
    pub node: String,
}

#[derive(Serialize)]
struct HeldAtNode {
    /// Includes references to blocks.
    rows: u64,
    objects: Vec<HeldObject>,
    /// The objects that are not listed, because the store has the same contents.
    present: u64,
}

/// The answers of the selected nodes, each with at least `enough` objects if it has so many.
fn fetch_held(client: &Client, nodes: &str, enough: usize) -> Result<PerNode<HeldAtNode>, Failure> {
    let ask = |nodes: &str, after| {
        let json =
            find::call_nodes(client, call::ListHeldObjects, nodes, &HeldListRequest { after })?;
        json.parse()
    };
    let PerNode { success: first_pages, mut error } = ask(nodes, None)?;
    let mut success = BTreeMap::new();
    for (node, first_page) in first_pages {
        let LocalListHeldObjectsResponse { rows, mut objects, mut present, mut next } = first_page;
        while next.is_some() && objects.len() < enough {
            let answer = ask(&node, next.take())?;
            error.extend(answer.error);
            for page in answer.success.into_values() {
                objects.extend(page.objects);
                present += page.present;
                next = page.next;
            }
        }
        objects.sort_by(|a, b| (&a.bucket, &a.key).cmp(&(&b.bucket, &b.key)));
        success.insert(node, HeldAtNode { rows, objects, present });
    }
    Ok(PerNode { success, error })
}

pub fn list_held(client: &Client, args: &NodeHeld) -> Result<Output, Failure> {
    let held = fetch_held(client, &args.node, usize::MAX)?;
    let json = json!(held);
    let failure = format_node_errors(&held);
    let mut table = Vec::new();
    let mut notes = Page::new();
    for (node, HeldAtNode { rows, objects, present }) in held.success {
        let node = shorten_id(&node);
        let others = rows.saturating_sub(objects.len() as u64 + present);
        if others > 0 {
            notes = notes.line(format!(
                "{node} holds back {others} rows without a name: blocks and parts of held objects, \
                 also of other nodes."
            ));
        }
        if present > 0 {
            notes = notes.line(format!(
                "{node} holds back {} that the store already has with the same contents.",
                format_count(present, "object", "objects")
            ));
        }
        if let Some(commands) = describe_export(&node, &objects) {
            notes = notes.blank_line().append(commands);
        }
        table.extend(objects.into_iter().map(|it| {
            let state = describe_obstacle(it.obstacle.as_ref()).to_owned();
            [node.clone(), it.bucket, it.key, or_dash(it.version_id), or_dash(it.upload_id), state]
        }));
    }
    let page = match table.len() {
        0 if notes == Page::new() => {
            Page::new().line("No node that has answered holds anything back.")
        }
        0 => notes,
        _ => Page::new()
            .table(["node", "bucket", "object", "version", "upload", "obstacle"], table)
            .append(notes),
    };
    Ok(Output::with_page(json, page).with_failure(failure))
}

fn describe_obstacle(obstacle: Option<&HeldObstacle>) -> &str {
    match obstacle {
        None => "-",
        Some(HeldObstacle::Replaced) => "replaced",
        Some(HeldObstacle::Deleted) => "deleted",
        Some(HeldObstacle::BucketDeleted) => "bucket deleted",
        Some(HeldObstacle::BucketResharded) => "bucket resharded",
        Some(HeldObstacle::DataDeleted) => "data deleted",
        Some(HeldObstacle::Other(word)) => word,
    }
}

/// The answer `export` of `mews fix`: the commands for the held objects of one node.
pub fn show_export(client: &Client, node: &str) -> Result<Output, Failure> {
    let held = fetch_held(client, node, usize::MAX)?;
    if let Some(reason) = format_node_errors(&held) {
        return Err(Failure::failed(reason));
    }
    let page = held.success.values().fold(Page::new(), |page, held| {
        match describe_export(&shorten_id(node), &held.objects) {
            Some(commands) => page.append(commands),
            None if held.present > 0 => page.line(
                "The store has all objects of this node now. Discard its held copies, once you \
                 have also exported the held objects of any other node.",
            ),
            None => page.line(
                "This node has no object to export. Its held data may belong to the held objects \
                 of other nodes, so export those first.",
            ),
        }
    });
    Ok(Output::with_page(json!(held), page))
}

/// The restore of one bucket of an export.
struct BucketRestore<'a> {
    /// The name of the bucket in the store, or its ID if it has no global name.
    target: &'a str,
    is_deleted: bool,
    /// The store may have newer contents under some of the keys.
    may_conflict: bool,
}

/// The commands that bring the held objects of a node back. `None` if it has only uploads.
fn describe_export(node: &str, held: &[HeldObject]) -> Option<Page> {
    const FOLDER: &str = "held-objects";
    let mut buckets = BTreeMap::<&str, BucketRestore<'_>>::new();
    for object in held {
        let Some(name) = &object.export_bucket else { continue };
        let new = BucketRestore { target: &object.bucket, is_deleted: false, may_conflict: false };
        let restore = buckets.entry(name).or_insert(new);
        restore.is_deleted |= object.obstacle == Some(HeldObstacle::BucketDeleted);
        restore.may_conflict |= !matches!(object.obstacle, None | Some(HeldObstacle::DataDeleted));
    }
    if buckets.is_empty() {
        return None;
    }
    let selection: String = buckets.keys().map(|it| format!(" --bucket {}", quote(it))).collect();
    let mut page = Page::new()
        .line(format!("To bring back the objects of {node}, take a snapshot:"))
        .line(format!("  mews meta snapshot --node {node}"))
        .line(format!(
            "Export them on {node}, to a new folder. Add --dir or --config unless the node uses \
             the default folder:"
        ))
        .line(format!("  mewsd export {FOLDER} --at 0s{selection}"))
        .line("Check the files, and restore them:");
    let mut overwrites = Vec::new();
    for (name, restore) in &buckets {
        let name = quote(name);
        let mut target = quote(restore.target);
        // A restore finds its target only by a global name. A bucket without one therefore gets the
        // name that it has in the export.
        if BucketId::from_hex(restore.target).is_some() {
            if !restore.is_deleted {
                page = page.line(format!("  mews bucket alias {target} {name}"));
            }
            target.clone_from(&name);
        }
        let command =
            format!("  mews restore {FOLDER} --bucket {name} --to {target} --objects-only");
        if restore.may_conflict {
            overwrites.push(format!("{command} --overwrite"));
        }
        page = page.line(command);
    }
    if buckets.values().any(|restore| restore.is_deleted) {
        page = page.line(
            "A bucket that the restore creates is private until you run `mews bucket allow`.",
        );
    }
    if !overwrites.is_empty() {
        page = page
            .line(
                "If the store has newer contents, the restore keeps and names them. Clients may \
                 have written these on purpose. To replace them all, or only some with --prefix:",
            )
            .lines(overwrites);
    }
    Some(page.line("Once you have all that you need, run `mews fix` and discard the held copies."))
}

/// Names the data that `mews node confirm deletion` destroys, in sentences without the last full
/// stop.
pub fn describe_deletion(client: &Client, nodes: &str) -> String {
    let held = match fetch_held(client, nodes, NAMED_MAX) {
        Ok(held) => held,
        // The token may lack the scope for the list, so the warning goes without the names.
        Err(reason) => {
            return format!(
                "This deletes the objects and uploads that the node holds back, which may be the \
                 last copies. They cannot be listed: {reason}"
            );
        }
    };
    let describe = |(node, held): (&String, &HeldAtNode)| {
        let names = held.objects.iter().take(NAMED_MAX);
        let names: Vec<_> =
            names.map(|it| format!("{:?}", format!("{}/{}", it.bucket, it.key))).collect();
        let such = if names.is_empty() {
            "of blocks that held objects may need".to_owned()
        } else {
            format!("such as {}", names.join(", "))
        };
        format!("{} rows of {}, {such}", held.rows, shorten_id(node))
    };
    let known = held.success.iter().filter(|(_, held)| held.rows > 0).map(describe);
    let unknown = held
        .error
        .keys()
        .map(|node| format!("the rows of {}, which has not listed them", shorten_id(node)));
    let all: Vec<String> = known.chain(unknown).collect();
    if all.is_empty() {
        return "This deletes the objects and uploads that the node holds back; at present, it has \
                none".to_owned();
    }
    let all = client.name_nodes(&all.join("; "));
    format!(
        "This deletes {all}. They may be the last copies, also of blocks of objects that other \
         nodes hold back; `mews node held` lists all"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::page::Screen;

    fn build_held(bucket: &str, obstacle: Option<HeldObstacle>) -> HeldObject {
        HeldObject {
            bucket: bucket.to_owned(),
            key: "k".to_owned(),
            version_id: None,
            upload_id: None,
            obstacle,
            export_bucket: Some(format!("{bucket}-held-1")),
        }
    }

    fn render_export(held: &[HeldObject]) -> String {
        describe_export("office", held).expect("a page").render(Screen::default())
    }

    #[test]
    fn overwrite_is_a_second_step_for_buckets_that_may_have_newer_contents() {
        let text = render_export(&[
            build_held("films", Some(HeldObstacle::DataDeleted)),
            build_held("photos", None),
            build_held("photos", Some(HeldObstacle::Replaced)),
            build_held("scans", Some(HeldObstacle::BucketDeleted)),
        ]);
        assert!(text.contains("--at 0s --bucket films-held-1 --bucket photos-held-1 "), "{text}");
        let (first, second) = text.split_once("To replace them all").expect("two steps");
        assert_eq!(first.matches(" --objects-only\n").count(), 3, "{text}");
        assert_eq!(second.matches(" --objects-only --overwrite\n").count(), 2, "{text}");
        assert!(!second.contains("films"), "{text}");
    }

    #[test]
    fn bucket_without_a_global_name_gets_one_before_the_restore() {
        let id = "1a".repeat(16);
        let text = render_export(&[HeldObject { bucket: id.clone(), ..build_held("b", None) }]);
        assert!(text.contains(&format!("  mews bucket alias {id} b-held-1\n")), "{text}");
        assert!(text.contains("--bucket b-held-1 --to b-held-1 --objects-only\n"), "{text}");
    }

    #[test]
    fn export_is_not_advised_for_uploads() {
        let upload_id = Some("1".to_owned());
        let upload = HeldObject { upload_id, export_bucket: None, ..build_held("photos", None) };
        assert!(describe_export("office", &[upload]).is_none());
    }
}
